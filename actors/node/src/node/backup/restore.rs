//! Prepares the folder of a new cluster's head from a backup, and unpacks it when that node starts.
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
/// `sources` is one backup, or folders of nodes of one cluster that do not run. Of those, the most recent replica of each shard is taken. With the
/// folders of most voters, it has every acknowledged write. The sources do not change.
///
/// # Errors
/// [`BackupError`]. The restore can then be repeated with the same folder.
pub fn restore(sources: &[impl AsRef<Path>], folder: impl AsRef<Path>) -> Result<BackupSummary, BackupError> {
    let sources: Vec<&Path> = sources.iter().map(AsRef::as_ref).collect();
    let folder = folder.as_ref();
    let _lock = restart::claim(folder).map_err(|error| unusable(folder, error))?;
    let scratch = folder.join(RESTORING);
    let left_over: &[&str] = if scratch.exists() { &[RESTORING, IDENTITY, "identity.draft", RESTORED] } else { &[] };
    if let Some(name) = restart::entry_besides(folder, left_over)? {
        return Err(unusable(folder, format!("it contains {name:?}; restore into a new folder")));
    }
    fs::create_dir_all(&scratch)?;
    let work = scratch.join("work");
    restart::remove(&work)?;
    fs::create_dir(&work)?;
    // A new certificate, so that a key beside the folder is not used again.
    Identity::make().map_err(|error| unusable(folder, error))?.keep(&folder.join(IDENTITY))?;
    let summary = file::publish(&work.join(RESTORED), &folder.join(RESTORED), |to| copy(&sources, &work, to));
    // After an error the scratch folder stays. Otherwise a script would go on to found an empty cluster.
    restart::remove(if summary.is_ok() { &scratch } else { &work })?;
    summary
}

fn copy(sources: &[&Path], scratch: &Path, to: &File) -> Result<BackupSummary, BackupError> {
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
fn open(folder: &Path, store: &ShardStore) -> Result<Box<dyn Store>, BackupError> {
    match store {
        ShardStore::Memory => Err(unusable(folder, "this program was built without the feature `rocksdb`")),
        #[cfg(feature = "rocksdb")]
        ShardStore::Rocks { path, identity, options } => {
            let store = actinic_gcs::store::RocksStore::open(path, *identity, options.clone());
            Ok(Box::new(store.map_err(|error| unusable(folder, sentence(&error)))?))
        }
    }
}

/// Fills the empty replicas and the executables of a restored folder.
pub(in crate::node) fn unpack(folder: &Path, shards: &[ShardSpec]) -> Result<(), BackupError> {
    let failed = |error: StoreError| unusable(folder, sentence(&error));
    let mut stores = shards.iter().map(|shard| open(folder, &shard.store)).collect::<Result<Vec<_>, _>>()?;
    let exes = ExecutableStore::open_durable(&folder.join(EXECUTABLES))?;
    let mut incoming = None;
    stores.iter_mut().try_for_each(|store| store.clear_stage()).map_err(failed)?;
    let old_voters = GcsMembers::row_key();
    let summary = file::read(file::open(&folder.join(RESTORED))?, std::io::sink(), |part| match part {
        BackupPart::Rows(rows) => {
            let mut by_shard = vec![Vec::new(); stores.len()];
            for (name, key, value) in rows {
                let column = Column::named(&name).ok_or(BackupError::NoBackup)?;
                let shard = shard_of(keys::hash_row(column, &key).unwrap_or(DIRECTORY), stores.len());
                if (column, &key) != (Column::KeyValue, &old_voters) {
                    by_shard[shard].push((column, key, value));
                }
            }
            stores.iter_mut().zip(by_shard).try_for_each(|(store, rows)| store.stage(&rows)).map_err(failed)
        }
        BackupPart::Executable(exe, chunk) => {
            let mut file = incoming.take().map_or_else(|| exes.arriving(exe), Ok)?;
            let offset = file.offset();
            incoming = (!exes.on_part(&mut file, offset, &chunk)?).then_some(file);
            Ok(())
        }
        _ => Ok(()),
    })?;
    actinic_actors_base::log!(info, cluster = summary.cluster, rows = summary.rows, "founding a cluster from a backup");
    stores.iter_mut().try_for_each(|store| store.install(Batch::new())).map_err(failed)?;
    Ok(File::open(folder.join(EXECUTABLES))?.sync_all()?)
}
