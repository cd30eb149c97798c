//! Transactions: collect the changes of one or more writes before they are applied.
//!
//! Reads within a transaction see its changes. So several writes can share one batch, with the same result as if they were applied
//! one by one. The caller applies the batch.

use bytes::Bytes;

use super::{limits, ApplyError, Bound, PageRequest, Table};
use crate::{
    record::{self, Record},
    sorted::SortedMap,
    store::{Batch, Column, Row, Store, StoreError},
};

/// The rows of a page, and the key of the last of these rows if another page follows.
pub(super) type Rows = (Vec<Row>, Option<Bytes>);
/// As [`Rows`], without the values.
pub(super) type Keys = (Vec<Bytes>, Option<Bytes>);

/// Pending changes over a store.
pub struct Txn<'a> {
    store: &'a dyn Store,
    /// The new value of each changed row. `None` is a deletion.
    pending: SortedMap<(Column, Bytes), Option<Bytes>>,
    /// The changed rows of the tables that clients can watch, in order.
    changed: Vec<(Table, Bytes)>,
    /// One entry for each change that the current write has made to `pending`.
    undo: Vec<Undo>,
    /// The length of `changed` when the current write began.
    changed_before: usize,
}

/// What restores one entry of `Txn::pending`.
struct Undo {
    row: (Column, Bytes),
    /// The former entry: `None` if there was none, and `Some(None)` for a deletion.
    before: Option<Option<Bytes>>,
}

impl<'a> Txn<'a> {
    #[must_use]
    pub fn new(store: &'a dyn Store) -> Self {
        Self { store, pending: SortedMap::new(), changed: Vec::new(), undo: Vec::new(), changed_before: 0 }
    }

    /// Starts the next write. The changes of earlier writes remain, even if this write is refused.
    pub(crate) fn begin_write(&mut self) {
        self.undo.clear();
        self.changed_before = self.changed.len();
    }

    /// Discards the changes of the current write, because it is refused.
    pub(crate) fn roll_back(&mut self) {
        for Undo { row, before } in self.undo.drain(..).rev() {
            match before {
                Some(value) => self.pending.insert(row, value),
                None => self.pending.remove(&row),
            };
        }
        self.changed.truncate(self.changed_before);
    }

    fn set(&mut self, column: Column, key: Bytes, value: Option<Bytes>) {
        let row = (column, key);
        let before = self.pending.insert(row.clone(), value);
        self.undo.push(Undo { row, before });
    }

    /// The watched rows that the current write has changed, in order.
    pub(crate) fn changed_by_write(&self) -> &[(Table, Bytes)] {
        &self.changed[self.changed_before..]
    }

    /// Returns the changes as a batch, and the changed watched rows in order.
    #[must_use]
    pub fn finish(self) -> (Batch, Vec<(Table, Bytes)>) {
        let mut batch = Batch::new();
        for ((column, key), value) in self.pending {
            match value {
                Some(value) => batch.put(column, key, value),
                None => batch.delete(column, key),
            }
        }
        (batch, self.changed)
    }

    /// The value of `key`, with pending changes.
    pub(crate) fn get(&self, column: Column, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        if !self.pending.is_empty()
            && let Some(value) = self.pending.get(&(column, key.clone()))
        {
            return Ok(value.clone());
        }
        self.store.get(column, key)
    }

    /// As [`Store::scan`], with pending changes.
    pub(super) fn scan(
        &self,
        column: Column,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let start = (column, Bytes::copy_from_slice(prefix.max(from)));
        let pending: Vec<_> = self
            .pending
            .range(start..)
            .take_while(|((other_column, key), _)| *other_column == column && key.starts_with(prefix))
            .map(|((_, key), value)| (key.clone(), value.clone()))
            .collect();
        // Each pending change can hide at most one row of the store.
        let rows = self.store.scan(column, prefix, from, limit.saturating_add(pending.len()))?;
        if pending.is_empty() {
            return Ok(rows);
        }
        let mut merged: SortedMap<Bytes, Bytes> = rows.into_iter().collect();
        for (key, value) in pending {
            match value {
                Some(value) => merged.insert(key, value),
                None => merged.remove(&key),
            };
        }
        Ok(merged.into_iter().take(limit).collect())
    }

    /// One page of the rows with `prefix`, limited in rows and bytes.
    pub(super) fn page(&self, column: Column, prefix: &[u8], page: &PageRequest) -> Result<Rows, StoreError> {
        let (from, limit) = bounds(page);
        self.page_from(column, prefix, from, limit)
    }

    /// As [`Txn::page`], from the key `from` on.
    pub(super) fn page_from(
        &self,
        column: Column,
        prefix: &[u8],
        mut from: Bytes,
        limit: usize,
    ) -> Result<Rows, StoreError> {
        const CHUNK_MAX: usize = 64;
        // The first chunk is short, since each value may fill a quarter of the page.
        let mut chunk_len = 4;
        let mut rows: Vec<Row> = Vec::new();
        let mut bytes = 0;
        loop {
            // One row beyond the limit shows whether there is a next page.
            let wanted = chunk_len.min(limit + 1 - rows.len());
            let chunk = self.scan(column, prefix, &from, wanted)?;
            let is_last_chunk = chunk.len() < wanted;
            for (key, value) in chunk {
                if rows.len() == limit || bytes > limits::PAGE_BYTES_MAX {
                    let next = rows.last().map(|(key, _)| key.clone());
                    return Ok((rows, next));
                }
                bytes += key.len() + value.len();
                from = successor(&key);
                rows.push((key, value));
            }
            if is_last_chunk {
                return Ok((rows, None));
            }
            // The next chunk has as many rows of the average size as still fit into the page.
            let bytes_left = limits::PAGE_BYTES_MAX.saturating_sub(bytes);
            let fitting = bytes_left * rows.len() / bytes.max(1);
            chunk_len = fitting.clamp(1, CHUNK_MAX);
        }
    }

    /// One page of the keys with `prefix`. The values are not copied. For reads only: pending changes are not included.
    pub(super) fn page_of_keys(&self, column: Column, prefix: &[u8], page: &PageRequest) -> Result<Keys, StoreError> {
        debug_assert!(self.pending.is_empty(), "a read has a transaction of its own");
        let (from, limit) = bounds(page);
        let mut keys = self.store.keys(column, prefix, &from, limit + 1)?;
        let has_next_page = keys.len() > limit;
        keys.truncate(limit);
        let next = if has_next_page { keys.last().cloned() } else { None };
        Ok((keys, next))
    }

    /// The record of `key`.
    pub(super) fn record<R: Record>(&self, column: Column, key: &Bytes) -> Result<Option<R>, ApplyError> {
        let Some(bytes) = self.get(column, key)? else { return Ok(None) };
        let record = record::decode(&bytes)?;
        Ok(Some(record))
    }

    pub(super) fn put(&mut self, column: Column, key: Bytes, value: Bytes) {
        self.set(column, key, Some(value));
    }

    pub(super) fn delete(&mut self, column: Column, key: Bytes) {
        self.set(column, key, None);
    }

    pub(super) fn put_record<R: Record>(&mut self, column: Column, key: Bytes, value: &R) -> Result<(), ApplyError> {
        let bytes = record::encode(value)?;
        Bound::RecordBytes.check(bytes.len(), limits::RECORD_BYTES_MAX)?;
        self.put(column, key, bytes);
        Ok(())
    }

    /// Stores a record in a watched table.
    pub(super) fn put_row<R: Record>(&mut self, table: Table, key: Bytes, value: &R) -> Result<(), ApplyError> {
        self.put_record(table.column(), key.clone(), value)?;
        self.changed.push((table, key));
        Ok(())
    }

    /// Stores bytes in a watched table.
    pub(super) fn put_bytes(&mut self, table: Table, key: Bytes, value: Bytes) {
        self.put(table.column(), key.clone(), value);
        self.changed.push((table, key));
    }

    /// Deletes a row of a watched table.
    pub(super) fn delete_row(&mut self, table: Table, key: Bytes) {
        self.delete(table.column(), key.clone());
        self.changed.push((table, key));
    }
}

/// The smallest key of a page, and the maximum number of rows in the page.
fn bounds(page: &PageRequest) -> (Bytes, usize) {
    let from = page.after.as_ref().map(|key| successor(key)).unwrap_or_default();
    let limit = (page.limit as usize).clamp(1, limits::PAGE_LEN_MAX);
    (from, limit)
}

/// The smallest key greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    Bytes::from([key, &[0]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::MemoryStore;

    fn key(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn filled(keys: &[&'static str]) -> MemoryStore {
        let mut store = MemoryStore::new();
        let mut batch = Batch::new();
        for text in keys {
            batch.put(Column::KeyValue, key(text), key(text));
        }
        store.apply(batch).unwrap();
        store
    }

    #[test]
    fn a_transaction_sees_its_own_changes() {
        let store = filled(&["a", "b", "d"]);
        let mut txn = Txn::new(&store);
        txn.put(Column::KeyValue, key("c"), key("new"));
        txn.delete(Column::KeyValue, key("a"));
        assert_eq!(txn.get(Column::KeyValue, &key("a")).unwrap(), None);
        assert_eq!(txn.get(Column::KeyValue, &key("c")).unwrap(), Some(key("new")));
        let rows = txn.scan(Column::KeyValue, b"", b"", 2).unwrap();
        assert_eq!(rows, [(key("b"), key("b")), (key("c"), key("new"))]);
        assert!(store.get(Column::KeyValue, b"a").unwrap().is_some());
    }

    #[test]
    fn pages_follow_on_each_other_until_the_end() {
        let keys: Vec<&'static str> = vec!["a", "b", "c", "d", "e"];
        let store = filled(&keys);
        let txn = Txn::new(&store);
        let mut after = None;
        let mut seen = Vec::new();
        for _ in 0..3 {
            let (rows, next) = txn.page(Column::KeyValue, b"", &PageRequest { after, limit: 2 }).unwrap();
            seen.extend(rows.into_iter().map(|(key, _)| key));
            after = next;
        }
        assert_eq!(after, None);
        assert_eq!(seen, keys);
    }

    #[test]
    fn a_page_ends_when_it_holds_enough_bytes() {
        let mut store = MemoryStore::new();
        let mut batch = Batch::new();
        let value = Bytes::from(vec![0; limits::VALUE_BYTES_MAX]);
        for n in 0..10_u8 {
            batch.put(Column::KeyValue, vec![n], value.clone());
        }
        store.apply(batch).unwrap();
        let page = PageRequest { after: None, limit: 10 };
        let (rows, next) = Txn::new(&store).page(Column::KeyValue, b"", &page).unwrap();
        assert_eq!(rows.len(), 4);
        assert_eq!(next, Some(Bytes::from_static(&[3])));
        // A page of keys is not limited by the size of the values.
        let (keys, next) = Txn::new(&store).page_of_keys(Column::KeyValue, b"", &page).unwrap();
        assert_eq!((keys.len(), next), (10, None));
        let page = PageRequest { after: Some(Bytes::from_static(&[3])), limit: 5 };
        let (keys, next) = Txn::new(&store).page_of_keys(Column::KeyValue, b"", &page).unwrap();
        assert_eq!(keys[0].to_vec(), [4]);
        assert_eq!(keys.len(), 5);
        assert_eq!(next, Some(Bytes::from_static(&[8])));
    }
}
