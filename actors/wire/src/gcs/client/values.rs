//! Typed requests of the port for the users' key-value pairs. All of them wait for an answer.

use std::sync::Arc;

use actinic_gcs::tables::{KeyValueRead, KeyValueWrite, Reply};
use bytes::Bytes;

use super::{directory::expect_reply, GcsError, GcsPort};

impl GcsPort {
    /// Stores a value. Returns false if the key exists and `overwrite` is not set.
    ///
    /// # Errors
    /// [`GcsError`]. A key has at most 1 KiB, a value 1 MiB.
    pub fn kv_put(
        &self,
        namespace: &str,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        overwrite: bool,
    ) -> Result<bool, GcsError> {
        let namespace = Arc::from(namespace);
        let key = key.into();
        let value = value.into();
        let reply = self.write(KeyValueWrite::Put { namespace, key, value, overwrite })?;
        expect_reply!(reply, "put a value", Reply::Stored(stored) => stored)
    }

    /// The value of a key.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn kv_get(&self, namespace: &str, key: impl Into<Bytes>) -> Result<Option<Bytes>, GcsError> {
        let reply = self.read(KeyValueRead::Get { namespace: Arc::from(namespace), key: key.into() })?;
        expect_reply!(reply, "get a value", Reply::Value(value) => value)
    }

    /// Deletes a value. Returns whether it existed.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn kv_delete(&self, namespace: &str, key: impl Into<Bytes>) -> Result<bool, GcsError> {
        let reply = self.write(KeyValueWrite::Delete { namespace: Arc::from(namespace), key: key.into() })?;
        expect_reply!(reply, "delete a value", Reply::Deleted(deleted) => deleted)
    }

    /// Replaces the value by `new` if it equals `expected`; `None` means that the key does not exist. Returns whether it was replaced.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn kv_compare_and_swap(
        &self,
        namespace: &str,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<bool, GcsError> {
        let namespace = Arc::from(namespace);
        let key = key.into();
        let reply = self.write(KeyValueWrite::CompareAndSwap { namespace, key, expected, new })?;
        expect_reply!(reply, "compare and swap a value", Reply::Stored(stored) => stored)
    }

    /// All keys that start with `prefix`, in order.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn kv_keys(&self, namespace: &str, prefix: impl Into<Bytes>) -> Result<Vec<Bytes>, GcsError> {
        let namespace: Arc<str> = Arc::from(namespace);
        let prefix: Bytes = prefix.into();
        let read = |page| KeyValueRead::List { namespace: namespace.clone(), prefix: prefix.clone(), page };
        self.all_pages(read, |reply| expect_reply!(reply, "list keys", Reply::Keys(page) => page))
    }
}
