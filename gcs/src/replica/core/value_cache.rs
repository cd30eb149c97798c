//! A cache of recently read, small values of users. The leader answers from it without a round trip to its disk thread.
//!
//! The disk reports each value that it reads, and each key that it changes afterwards, in order.
//!
//! Invariants:
//! - A cached value equals the value in the tables at the last entry that the disk has reported as applied.
//! - The cache has at most [`SETS`] × [`WAYS`] rows of [`ROW_BYTES_MAX`]: 16 MiB.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::tables::{keys, KeyValueRead, Read, Reply};

const SETS: usize = 4_096;
/// The number of rows in a set. A new row replaces the oldest.
const WAYS: usize = 4;
/// The maximum size of a row's key and value.
const ROW_BYTES_MAX: usize = 1_024;

/// A row key, and its value if there is one.
type CachedRow = (Bytes, Option<Bytes>);

#[derive(Default)]
pub(super) struct ValueCache {
    /// Empty until the first value is inserted.
    sets: Vec<Vec<CachedRow>>,
    /// The buffer for the row key of a read.
    key_buffer: Vec<u8>,
}

fn set_of(row: &[u8]) -> usize {
    (xxh3_64(row) % SETS as u64) as usize
}

impl ValueCache {
    /// `None` if the disk must answer.
    pub(super) fn answer(&mut self, read: &Read) -> Option<Reply> {
        let Read::KeyValue(KeyValueRead::Get { namespace, key }) = read else { return None };
        if self.sets.is_empty() || namespace.len() + key.len() > ROW_BYTES_MAX {
            return None;
        }
        self.key_buffer.clear();
        keys::put_scoped(namespace, key, &mut self.key_buffer);
        let set = &self.sets[set_of(&self.key_buffer)];
        let (_, value) = set.iter().find(|(row, _)| *row == self.key_buffer)?;
        Some(Reply::Value(value.clone()))
    }

    pub(super) fn insert(&mut self, row: Bytes, value: Option<Bytes>) {
        self.remove(&row);
        let value_bytes = value.as_ref().map_or(0, Bytes::len);
        if row.len() + value_bytes > ROW_BYTES_MAX {
            return;
        }
        self.sets.resize_with(SETS, Vec::new);
        let set = &mut self.sets[set_of(&row)];
        set.truncate(WAYS - 1);
        set.insert(0, (row, value));
    }

    pub(super) fn remove(&mut self, row: &[u8]) {
        if let Some(set) = self.sets.get_mut(set_of(row)) {
            set.retain(|(cached, _)| cached != row);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(cache: &mut ValueCache, key: &[u8]) -> Option<Reply> {
        cache.answer(&KeyValueRead::Get { namespace: "n".into(), key: Bytes::copy_from_slice(key) }.into())
    }

    #[test]
    fn a_value_is_cached_until_its_removal_unless_it_is_large() {
        let mut cache = ValueCache::default();
        let row = keys::scoped("n", b"k");
        cache.insert(row.clone(), None);
        assert_eq!(answer(&mut cache, b"k"), Some(Reply::Value(None)));
        assert_eq!(answer(&mut cache, b"l"), None);
        cache.remove(&row);
        assert_eq!(answer(&mut cache, b"k"), None);
        cache.insert(row.clone(), None);
        cache.insert(row, Some(vec![0; ROW_BYTES_MAX].into()));
        assert_eq!(answer(&mut cache, b"k"), None);
    }

    #[test]
    fn new_rows_replace_the_oldest() {
        let mut cache = ValueCache::default();
        let rows = 10 * SETS * WAYS;
        for key in 0..rows {
            cache.insert(keys::scoped("n", &key.to_be_bytes()), None);
        }
        assert_eq!(cache.sets.iter().map(Vec::len).sum::<usize>(), SETS * WAYS);
        assert!(answer(&mut cache, &(rows - 1).to_be_bytes()).is_some());
    }
}
