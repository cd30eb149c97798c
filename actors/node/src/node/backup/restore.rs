//! Prepares the folder of a new cluster's head from a backup, and unpacks it when that node starts.
//!
//! The new cluster's id, address and token are chosen at that start, as for any head.

use std::{
    fs::{self, File},
    path::Path,
};

use actinic_gcs::store::{Batch, Column, Store, StoreError};

use super::{
    file::{self, BackupPart},
    unusable, BackupError, BackupSummary,
};
use crate::{
    error::sentence,
    gcs::ShardStore,
    net::tls::Identity,
    node::{
        executables::ExecutableStore,
        restart::{self, EXECUTABLES, IDENTITY, RESTORED, RESTORING},
    },
};

/// Prepares `folder`, which must be new or empty, as the `gcs_folder` of a new cluster's head.
///
/// `sources` is one backup, or folders of nodes of one cluster that do not run. Of those, the most recent replica is taken. With the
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

/// Fills the empty replica and the executables of a restored folder.
pub(in crate::node) fn unpack(folder: &Path, store: &ShardStore) -> Result<(), BackupError> {
    let failed = |error: StoreError| unusable(folder, sentence(&error));
    let opened: Option<Box<dyn Store>> = match store {
        ShardStore::Memory => None,
        #[cfg(feature = "rocksdb")]
        ShardStore::Rocks { path, identity, options } => {
            Some(Box::new(actinic_gcs::store::RocksStore::open(path, *identity, options.clone()).map_err(failed)?))
        }
    };
    let mut store = opened.ok_or_else(|| unusable(folder, "this program was built without the feature `rocksdb`"))?;
    let exes = ExecutableStore::open_durable(&folder.join(EXECUTABLES))?;
    let mut incoming = None;
    store.clear_stage().map_err(failed)?;
    let summary = file::read(file::open(&folder.join(RESTORED))?, std::io::sink(), |part| match part {
        BackupPart::Rows(rows) => {
            let rows = rows.into_iter().map(|(name, key, value)| Some((Column::named(&name)?, key, value)));
            store.stage(&rows.collect::<Option<Vec<_>>>().ok_or(BackupError::NoBackup)?).map_err(failed)
        }
        BackupPart::Executable(exe, chunk) => {
            let mut file = incoming.take().map_or_else(|| exes.arriving(exe), Ok)?;
            let offset = file.offset();
            incoming = (!exes.on_part(&mut file, offset, &chunk)?).then_some(file);
            Ok(())
        }
        _ => Ok(()),
    })?;
    crate::log!(info, cluster = summary.cluster, rows = summary.rows, "founding a cluster from a backup");
    store.install(Batch::new()).map_err(failed)?;
    Ok(File::open(folder.join(EXECUTABLES))?.sync_all()?)
}
