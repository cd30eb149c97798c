//! Values of users, by namespace and key. A listing returns only keys.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{keys, limits, Applied, ApplyError, Bound, Page, PageRequest, Reply, Route, Table, TableError, Txn};
use crate::store::Column;

/// A write of a user's value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum KeyValueWrite {
    /// Stores a value. Returns [`Reply::Stored`]: `false` if there was a value and `overwrite` is not set.
    Put {
        namespace: Arc<str>,
        key: Bytes,
        value: Bytes,
        /// Whether to replace an existing value.
        overwrite: bool,
    },
    /// Deletes a value. Returns [`Reply::Deleted`].
    Delete { namespace: Arc<str>, key: Bytes },
    /// Changes a value if it equals `expected`. `None` means that the key is absent. Returns [`Reply::Stored`].
    CompareAndSwap {
        namespace: Arc<str>,
        key: Bytes,
        /// The expected value.
        expected: Option<Bytes>,
        /// The new value.
        new: Option<Bytes>,
    },
    /// Changes several values at once, if the value of `guard` equals `expected`. Returns [`Reply::Stored`].
    ///
    /// The namespace alone determines the shard, so these values can be read only by [`KeyValueRead::Scan`]. They are not watched.
    Batch {
        namespace: Arc<str>,
        guard: Bytes,
        expected: Option<Bytes>,
        /// Ranges of keys to delete before the puts are applied. A range includes its first key and excludes its second.
        deletes: Vec<(Bytes, Bytes)>,
        puts: Vec<(Bytes, Bytes)>,
    },
}

/// A read of users' values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum KeyValueRead {
    /// One value: [`Reply::Value`].
    Get { namespace: Arc<str>, key: Bytes },
    /// This shard's keys with a prefix: [`Reply::Keys`].
    List {
        namespace: Arc<str>,
        /// The common prefix of the keys.
        prefix: Bytes,
        page: PageRequest,
    },
    /// The values of [`KeyValueWrite::Batch`] with keys in the range `from..to`: [`Reply::Rows`]. Each page except the last has
    /// a `next`.
    Scan { namespace: Arc<str>, from: Bytes, to: Bytes },
}

fn row_key(namespace: &str, key: &[u8]) -> Result<Bytes, ApplyError> {
    Bound::NameBytes.check(namespace.len(), limits::NAME_BYTES_MAX)?;
    Bound::KeyBytes.check(key.len(), limits::KEY_BYTES_MAX)?;
    if key.is_empty() {
        return Err(TableError::EmptyName.into());
    }
    Ok(keys::scoped(namespace, key))
}

impl KeyValueWrite {
    fn namespace_and_key(&self) -> (&str, &Bytes) {
        match self {
            Self::Put { namespace, key, .. }
            | Self::Delete { namespace, key }
            | Self::CompareAndSwap { namespace, key, .. }
            | Self::Batch { namespace, guard: key, .. } => (namespace, key),
        }
    }

    pub(super) fn key_hash(&self) -> u64 {
        let (namespace, key) = self.namespace_and_key();
        match self {
            Self::Batch { .. } => keys::hash_value(namespace, &[]),
            _ => keys::hash_value(namespace, key),
        }
    }

    pub(super) fn apply(&self, txn: &mut Txn<'_>) -> Applied {
        let (namespace, key) = self.namespace_and_key();
        let row = row_key(namespace, key)?;
        match self {
            Self::Put { value, overwrite, .. } => {
                Bound::ValueBytes.check(value.len(), limits::VALUE_BYTES_MAX)?;
                // An overwrite does not read the old value.
                if !overwrite && txn.get(Column::KeyValue, &row)?.is_some() {
                    return Ok(Reply::Stored(false));
                }
                txn.put_bytes(Table::KeyValue, row, value.clone());
                Ok(Reply::Stored(true))
            }
            Self::Delete { .. } => {
                let current = txn.get(Column::KeyValue, &row)?;
                if current.is_some() {
                    txn.delete_row(Table::KeyValue, row);
                }
                Ok(Reply::Deleted(current.is_some()))
            }
            Self::CompareAndSwap { expected, new, .. } => {
                Bound::ValueBytes.check(new.as_ref().map_or(0, Bytes::len), limits::VALUE_BYTES_MAX)?;
                let current = txn.get(Column::KeyValue, &row)?;
                if current != *expected {
                    return Ok(Reply::Stored(false));
                }
                if current != *new {
                    match new {
                        Some(value) => txn.put_bytes(Table::KeyValue, row, value.clone()),
                        None => txn.delete_row(Table::KeyValue, row),
                    }
                }
                Ok(Reply::Stored(true))
            }
            Self::Batch { expected, deletes, puts, .. } => {
                let guard_value = txn.get(Column::KeyValue, &row)?;
                if guard_value != *expected {
                    return Ok(Reply::Stored(false));
                }
                for (from, to) in deletes {
                    delete_range(txn, namespace, from, to)?;
                }
                for (key, value) in puts {
                    Bound::ValueBytes.check(value.len(), limits::VALUE_BYTES_MAX)?;
                    let row = row_key(namespace, key)?;
                    txn.put(Column::KeyValue, row, value.clone());
                }
                Ok(Reply::Stored(true))
            }
        }
    }
}

/// The longest common prefix of the row keys from `from` to `to`. It keeps a scan from reading far beyond the range.
fn common_prefix(from: &Bytes, to: &Bytes) -> Bytes {
    let len = from.iter().zip(to.iter()).take_while(|(one, other)| one == other).count();
    from.slice(..len)
}

fn delete_range(txn: &mut Txn<'_>, namespace: &str, from: &[u8], to: &[u8]) -> Result<(), ApplyError> {
    const CHUNK_LEN: usize = 32;
    let mut from = row_key(namespace, from)?;
    let to = keys::scoped(namespace, to);
    // The smallest key after `from` is `from` with a zero byte appended.
    let is_one_key = to.strip_prefix(&from[..]) == Some(&[0]);
    if is_one_key {
        txn.delete(Column::KeyValue, from);
        return Ok(());
    }
    let prefix = common_prefix(&from, &to);
    loop {
        let rows = txn.scan(Column::KeyValue, &prefix, &from, CHUNK_LEN)?;
        let is_last_chunk = rows.len() < CHUNK_LEN;
        for (key, _) in rows {
            if key >= to {
                return Ok(());
            }
            // The next scan starts at this key, but does not return it: a transaction sees its own deletions.
            from = key.clone();
            txn.delete(Column::KeyValue, key);
        }
        if is_last_chunk {
            return Ok(());
        }
    }
}

/// One page of [`KeyValueRead::Scan`].
fn scan(txn: &Txn<'_>, namespace: &str, from: &[u8], to: &[u8]) -> Applied {
    let scope_len = keys::scoped(namespace, b"").len();
    let from = row_key(namespace, from)?;
    let to = keys::scoped(namespace, to);
    let (rows, next) = txn.page_from(Column::KeyValue, &common_prefix(&from, &to), from, limits::PAGE_LEN_MAX)?;
    let within = rows.into_iter().take_while(|(key, _)| *key < to);
    let items = within.map(|(key, value)| (key.slice(scope_len..), value)).collect();
    let next = next.filter(|key| *key < to).map(|key| key.slice(scope_len..));
    Ok(Reply::Rows(Page { items, next }))
}

impl KeyValueRead {
    pub(super) fn route(&self) -> Route {
        match self {
            Self::Get { namespace, key } => Route::Key(keys::hash_value(namespace, key)),
            Self::List { .. } => Route::Every,
            Self::Scan { namespace, .. } => Route::Key(keys::hash_value(namespace, &[])),
        }
    }

    pub(super) fn answer(&self, txn: &Txn<'_>) -> Applied {
        match self {
            Self::Get { namespace, key } => {
                let row = row_key(namespace, key)?;
                let value = txn.get(Column::KeyValue, &row)?;
                Ok(Reply::Value(value))
            }
            Self::List { namespace, prefix, page } => {
                Bound::NameBytes.check(namespace.len(), limits::NAME_BYTES_MAX)?;
                let scope_len = keys::scoped(namespace, b"").len();
                let (rows, next) = txn.page_of_keys(Column::KeyValue, &keys::scoped(namespace, prefix), page)?;
                let items = rows.into_iter().map(|key| key.slice(scope_len..)).collect();
                Ok(Reply::Keys(Page { items, next }))
            }
            Self::Scan { namespace, from, to } => scan(txn, namespace, from, to),
        }
    }
}

#[cfg(test)]
mod tests;
