//! The key-value pairs of the control store.

use actinic_actors::{gcs::client::GcsError, runtime::blocking};

use crate::{data::Bytes, error::Result, runtime::Runtime};

impl Runtime {
    /// Runs a blocking request to the control store.
    pub(crate) fn ask<R>(&self, request: impl FnOnce() -> Result<R, GcsError>) -> Result<R> {
        Ok(blocking::briefly_blocked(&self.engine, request)?)
    }

    /// Stores a small value under a key, for all tasks and actors in the namespace of the runtime. Returns whether it was stored.
    ///
    /// Without `overwrite`, an existing value stays. The values are in the control store, which by default is in memory.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// let rt = Runtime::init()?;
    /// assert!(rt.kv_put("model", "v1", false)?);
    /// assert!(!rt.kv_put("model", "v2", false)?);
    /// assert_eq!(rt.kv_get("model")?.as_deref(), Some(b"v1".as_slice()));
    /// assert!(rt.kv_delete("model")?);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// If key or value exceed their maximum size, or the control store cannot be reached.
    pub fn kv_put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, overwrite: bool) -> Result<bool> {
        let key = key.into();
        let value = value.into();
        self.ask(|| self.engine.gcs.kv_put(&self.engine.config.kv_namespace, key, value, overwrite))
    }

    /// Returns the value that [`Runtime::kv_put`] has stored under a key, if any.
    ///
    /// # Errors
    /// If the control store cannot be reached.
    pub fn kv_get(&self, key: impl Into<Vec<u8>>) -> Result<Option<Bytes>> {
        let key = key.into();
        let value = self.ask(|| self.engine.gcs.kv_get(&self.engine.config.kv_namespace, key))?;
        Ok(value.map(Bytes::from))
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// If the control store cannot be reached.
    pub fn kv_delete(&self, key: impl Into<Vec<u8>>) -> Result<bool> {
        let key = key.into();
        self.ask(|| self.engine.gcs.kv_delete(&self.engine.config.kv_namespace, key))
    }

    /// Stores `new` under a key if its current value equals `expected`. `None` means that the key does not exist. Returns whether
    /// the value was changed.
    ///
    /// # Errors
    /// If key or value exceed their maximum size, or the control store cannot be reached.
    pub fn kv_compare_and_swap(
        &self,
        key: impl Into<Vec<u8>>,
        expected: Option<Vec<u8>>,
        new: Option<Vec<u8>>,
    ) -> Result<bool> {
        let key = key.into();
        let expected = expected.map(Into::into);
        let new = new.map(Into::into);
        self.ask(|| self.engine.gcs.kv_compare_and_swap(&self.engine.config.kv_namespace, key, expected, new))
    }

    /// The keys that start with `prefix`.
    ///
    /// # Errors
    /// If the control store cannot be reached.
    pub fn kv_keys(&self, prefix: impl Into<Vec<u8>>) -> Result<Vec<Vec<u8>>> {
        let prefix = prefix.into();
        let keys = self.ask(|| self.engine.gcs.kv_keys(&self.engine.config.kv_namespace, prefix))?;
        Ok(keys.into_iter().map(|key| key.to_vec()).collect())
    }
}
