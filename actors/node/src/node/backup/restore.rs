//! Prepares the folder of a new cluster's head from a backup, and unpacks the backup when that node starts.
//!
//! The new cluster's id, address, token and number of shards are chosen at that start, as for any head.

use std::{
    fs::{self, File},
    path::Path,
};

use actinic_actors_base::error::sentence;
use actinic_actors_wire::{
    gcs::{ShardSpec, ShardStore},
    net::tls::Identity,
};
use actinic_gcs::{
    shard::shard_of,
    store::{Batch, Column, Store, StoreError},
    tables::{keys, DIRECTORY},
};

use super::{
    file::{self, BackupPart},
    unusable, BackupError, BackupSummary,
};
use crate::node::{
    executables::ExecutableStore,
    gcs_membership::GcsMembers,
    restart::{self, EXECUTABLES, IDENTITY, RESTORED, RESTORING},
};

/// Prepares `folder`, which must be new or empty, as the `gcs_folder` of a new cluster's head.
///
/// `sources` is one backup, or folders of stopped nodes of one cluster. From folders, the most recent replica of each shard is taken.
/// With the folders of most voters, the result has every acknowledged write. The sources do not change.
///
/// # Errors
/// [`BackupError`]. The restore can then be repeated with the same folder.
pub fn restore(sources: &[impl AsRef<Path>], folder: impl AsRef<Path>) -> Result<BackupSummary, BackupError> {
    let sources: Vec<&Path> = sources.iter().map(AsRef::as_ref).collect();
    let folder = folder.as_ref();
    let _lock = restart::claim(folder).map_err(|error| unusable(folder, error))?;
    let scratch = folder.join(RESTORING);
    // A scratch folder shows that an earlier restore has not finished. The entries of that restore are allowed.
    let left_over: &[&str] = if scratch.exists() { &[RESTORING, IDENTITY, RESTORED] } else { &[] };
    let foreign = restart::entry_besides(folder, left_over)?;
    if let Some(name) = foreign {
        return Err(unusable(folder, format!("it contains {name:?}; restore into a new folder")));
    }
    fs::create_dir_all(&scratch)?;
    let work = scratch.join("work");
    restart::remove(&work)?;
    fs::create_dir(&work)?;
    // The node gets a new certificate, so that a key beside the folder is not used again.
    let identity = Identity::make().map_err(|error| unusable(folder, error))?;
    identity.keep(&folder.join(IDENTITY))?;
    let fill = |to: &File| copy_sources(&sources, &work, to);
    let summary = file::publish(&work.join(RESTORED), &folder.join(RESTORED), fill);
    // After an error the scratch folder stays. Otherwise a script would go on to found an empty cluster.
    let unneeded = if summary.is_ok() { &scratch } else { &work };
    restart::remove(unneeded)?;
    summary
}

fn copy_sources(sources: &[&Path], scratch: &Path, to: &File) -> Result<BackupSummary, BackupError> {
    let from = match sources {
        [backup] if !backup.is_dir() => file::open(backup)?,
        #[cfg(feature = "rocksdb")]
        folders => super::folders::backup_of(folders, scratch)?,
        #[cfg(not(feature = "rocksdb"))]
        _ => return Err(unusable(scratch, "this program was built without the feature `rocksdb`")),
    };
    file::read(from, to, |_| Ok(()))
}

/// Opens the empty store of a replica.
fn open_store(folder: &Path, store: &ShardStore) -> Result<Box<dyn Store>, BackupError> {
    match store {
        ShardStore::Memory => Err(unusable(folder, "this program was built without the feature `rocksdb`")),
        #[cfg(feature = "rocksdb")]
        ShardStore::Rocks { path, identity, options } => {
            let store = actinic_gcs::store::RocksStore::open(path, *identity, options.clone());
            let store = store.map_err(|error| unusable(folder, sentence(&error)))?;
            Ok(Box::new(store))
        }
    }
}

/// Fills the empty replicas and the executables of a restored folder.
pub(in crate::node) fn unpack(folder: &Path, shards: &[ShardSpec]) -> Result<(), BackupError> {
    let failed = |error: StoreError| unusable(folder, sentence(&error));
    let mut stores = shards.iter().map(|shard| open_store(folder, &shard.store)).collect::<Result<Vec<_>, _>>()?;
    let exes = ExecutableStore::open_durable(&folder.join(EXECUTABLES))?;
    let mut incomplete_exe = None;
    for store in &mut stores {
        store.clear_stage().map_err(failed)?;
    }
    let voters_key = GcsMembers::row_key();
    let backup = file::open(&folder.join(RESTORED))?;
    let summary = file::read(backup, std::io::sink(), |part| match part {
        BackupPart::Rows(rows) => {
            let mut by_shard = vec![Vec::new(); stores.len()];
            for (name, key, value) in rows {
                let column = Column::named(&name).ok_or(BackupError::NoBackup)?;
                let hash = keys::hash_row(column, &key).unwrap_or(DIRECTORY);
                let shard = shard_of(hash, stores.len());
                let lists_old_voters = column == Column::KeyValue && key == voters_key;
                if !lists_old_voters {
                    by_shard[shard].push((column, key, value));
                }
            }
            for (store, rows) in stores.iter_mut().zip(by_shard) {
                store.stage(&rows).map_err(failed)?;
            }
            Ok(())
        }
        BackupPart::Executable(exe, chunk) => {
            let mut file = match incomplete_exe.take() {
                Some(file) => file,
                None => exes.arriving(exe)?,
            };
            let offset = file.offset();
            let is_complete = exes.on_part(&mut file, offset, &chunk)?;
            if !is_complete {
                incomplete_exe = Some(file);
            }
            Ok(())
        }
        _ => Ok(()),
    })?;
    tracing::info!(cluster = summary.cluster, rows = summary.rows, "founding a cluster from a backup");
    for store in &mut stores {
        store.install(Batch::new()).map_err(failed)?;
    }
    let exes_folder = File::open(folder.join(EXECUTABLES))?;
    exes_folder.sync_all()?;
    Ok(())
}
