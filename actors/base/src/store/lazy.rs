//! An object store that is opened when it is first needed.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::{ObjectStore, StoreConfig, StoreError};

#[derive(Default)]
pub struct LazyStore {
    store: OnceLock<Arc<ObjectStore>>,
    opening: Mutex<()>,
}

impl LazyStore {
    /// The store. The first call opens it.
    ///
    /// # Errors
    /// As [`ObjectStore::open`].
    pub fn open(&self, config: &StoreConfig) -> Result<&Arc<ObjectStore>, StoreError> {
        if let Some(store) = self.store.get() {
            return Ok(store);
        }
        let _one_at_a_time = self.opening.lock();
        if self.store.get().is_none() {
            let opened = ObjectStore::open(config.clone())?;
            let _ = self.store.set(opened);
        }
        Ok(self.store.get().expect("invariant: it was set under the lock"))
    }

    /// The store, if it is open.
    #[must_use]
    pub fn get(&self) -> Option<&Arc<ObjectStore>> {
        self.store.get()
    }
}
