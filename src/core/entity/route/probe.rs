//! `StorageProbe`: tests whether the storage of a runtime answers, for readiness probes.
//!
//! Invariant: at most one request is under way at a time, so a stalled storage blocks only one thread.

use std::{sync::Arc, time::Duration};

use actinic_actors::runtime::engine::Engine;

use super::system::local_host;
use crate::{
    entity::record::rows::STATE,
    storage::{successor, Role, Storage, StorageError, StorageUrl},
};

/// The longest wait for an answer. A slower storage counts as unavailable.
const ANSWER_MAX: Duration = Duration::from_secs(5);

pub(super) struct StorageProbe {
    url: StorageUrl,
    /// The storage that the probe has opened itself. A driver of a cluster has no host, so the first test there opens the storage.
    opened: Arc<tokio::sync::Mutex<Option<Arc<dyn Storage>>>>,
}

impl StorageProbe {
    pub(crate) fn new(url: StorageUrl) -> Self {
        Self { url, opened: Arc::default() }
    }

    /// Tests the storage by reading a range of keys that has no rows.
    pub(crate) async fn test(&self, engine: Arc<Engine>) -> Result<(), StorageError> {
        if let Some(reason) = local_host(&engine).and_then(|host| host.standstill(ANSWER_MAX)) {
            return Err(StorageError::new(&self.url, reason));
        }
        let url = self.url.clone();
        let read = async {
            let mut opened = self.opened.clone().lock_owned().await;
            let scan = move || {
                let storage_of_host = local_host(&engine).and_then(|host| host.storage());
                let storage = match storage_of_host.or_else(|| opened.clone()) {
                    Some(storage) => storage,
                    None => {
                        let storage: Arc<dyn Storage> = url.open(&engine, Role::Driver)?.into();
                        *opened = Some(storage.clone());
                        storage
                    }
                };
                let page = storage.scan(0, STATE..&successor(STATE), 1);
                if engine.is_down() {
                    *opened = None;
                }
                page.map(drop)
            };
            tokio::task::spawn_blocking(scan).await.map_err(|error| StorageError::new(&self.url, error))?
        };
        tokio::time::timeout(ANSWER_MAX, read).await.map_err(|_| StorageError::new(&self.url, "it does not answer"))?
    }

    /// Closes the storage once the runtime is down. If a request is under way, that request closes the storage instead.
    pub(crate) fn close(&self) {
        if let Ok(mut opened) = self.opened.try_lock() {
            *opened = None;
        }
    }
}
