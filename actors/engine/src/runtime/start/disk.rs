//! The control store of an embedded runtime on disk.
//!
//! The folder is checked before anything else starts. Jobs and actors that the previous run left behind are marked as ended. When
//! the runtime ends, the folder can be used again, or is removed if it was temporary.

use std::env;

use actinic_actors_base::store::own_folder::{reclaim_folders, OwnFolder};
use actinic_actors_wire::gcs::{
    client::{close_previous_run, FolderError},
    GcsShard, ShardSetup, ShardStore,
};
use actinic_gcs::{
    replica::ReplicaFailed,
    shard::ClientId,
    store::{Durability, RocksOptions, RocksStore, StoreIdentity},
    NodeId,
};
use actix::Arbiter;

use super::{start_on, StartError, StartShards};
use crate::runtime::engine::{Engine, EngineConfig, GcsStorage};

/// The cluster id of every embedded runtime.
const EMBEDDED_CLUSTER: u128 = 0;

/// The folder of a control store.
pub(super) enum Folder {
    /// The user has chosen the folder.
    Named,
    /// The folder is removed when the runtime ends.
    Temporary(OwnFolder),
}

/// The resources of a control store on disk that the shutdown must release.
pub(super) struct OnDisk {
    control: Arbiter,
    folder: Folder,
}

impl OnDisk {
    /// `control` is the arbiter on which the store runs.
    pub(super) fn new(control: Arbiter, folder: Folder) -> Self {
        Self { control, folder }
    }

    /// Waits until all records are written, if the folder is permanent. The last record is the end of the job.
    pub(super) fn keep_all(&self, engine: &Engine) {
        if matches!(self.folder, Folder::Temporary(_)) {
            return;
        }
        if let Err(error) = engine.gcs.flush() {
            tracing::warn!(%error, "the last records of this runtime may be missing from its control store");
        }
    }

    /// Waits until the store is closed, after the system was stopped. On the client's own thread, the wait is impossible and is skipped.
    pub(super) fn end(self, engine: &Engine) {
        if !engine.gcs.is_client_thread() {
            let joined = self.control.join();
            if joined.is_err() {
                tracing::error!("the control store's thread panicked");
            }
        }
        if let Folder::Temporary(folder) = self.folder {
            folder.remove();
        }
    }
}

/// Opens the only replica of the only shard. `None` if the control store is not on disk.
pub(super) fn open(config: &mut EngineConfig, id: NodeId) -> Result<Option<(StartShards, Folder)>, StartError> {
    let identity = StoreIdentity { cluster: EMBEDDED_CLUSTER, shard: 0, replica: ShardSetup::ONLY_REPLICA.0 };
    let (path, durability, folder) = match &config.gcs {
        GcsStorage::Memory | GcsStorage::Cluster => return Ok(None),
        GcsStorage::Folder { path, durability } => (path.clone(), *durability, Folder::Named),
        GcsStorage::Temporary => {
            let folder = temporary()?;
            (folder.path().to_owned(), Durability::Memory, Folder::Temporary(folder))
        }
    };
    let options = RocksOptions { durability, ..RocksOptions::default() };
    let opened = RocksStore::open(&path, identity, options.clone())
        .map_err(|error| FolderError::from(ReplicaFailed::from(error)))?;
    match folder {
        Folder::Named => {
            // Closing the previous run uses a separate client id, because the engine's client numbers its requests from the start again.
            let closing_client = ClientId(!id.0);
            // The job gets a new number.
            config.job = close_previous_run(opened, closing_client)?;
        }
        // A temporary folder is new, so it has no previous run.
        Folder::Temporary(_) => drop(opened),
    }
    let setup = ShardSetup::alone(ShardStore::Rocks { path, identity, options });
    let start: StartShards = Box::new(|arbiter, _| {
        let shard = start_on(arbiter, || GcsShard::new(setup));
        vec![shard.recipient()]
    });
    Ok(Some((start, folder)))
}

fn temporary() -> Result<OwnFolder, FolderError> {
    let base = env::temp_dir();
    reclaim_folders(&base);
    OwnFolder::create(&base).map_err(|source| FolderError::Temporary { base, source })
}
