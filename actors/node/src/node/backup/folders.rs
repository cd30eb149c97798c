//! Makes a backup from the folders of nodes that do not run. It opens copies of their replicas.

use std::{
    fs::{self, File},
    io::{self, Seek},
    path::Path,
};

use actinic_gcs::{
    replica::{salvage, ReplicaId, Salvaged},
    store::{RocksOptions, RocksStore, StoreIdentity},
};
use rustix::{
    fs::{fcntl_lock, FlockOperation},
    io::Errno,
};

use super::{
    file::{BackupPart, BackupWriter},
    unusable, BackupError,
};
use crate::{
    error::sentence,
    node::restart::{replica_folder, EXECUTABLES},
    protocol::ExecutableHash,
    sorted::{SortedMap, SortedSet},
    store::files,
};

/// A backup with the most recent replica among these folders, and the executables of all.
pub(super) fn backup_of(folders: &[&Path], scratch: &Path) -> Result<File, BackupError> {
    let mut replicas: Vec<(StoreIdentity, Salvaged)> = Vec::new();
    let mut exes = SortedMap::new();
    for (number, folder) in folders.iter().enumerate() {
        let replica = replica_in(folder, &scratch.join(number.to_string()));
        replicas.extend(replica.map_err(|error| unusable(folder, sentence(&*error)))?);
        if replicas.windows(2).any(|pair| pair[0].0.cluster != pair[1].0.cluster) {
            return Err(unusable(folder, "it belongs to another cluster than the folders before it"));
        }
        for entry in fs::read_dir(folder.join(EXECUTABLES)).into_iter().flatten().flatten() {
            let hash = blake3::Hash::from_hex(entry.file_name().as_encoded_bytes());
            exes.extend(hash.map(|hash| (ExecutableHash(hash.into()), entry.path())));
        }
    }
    let Some((identity, latest)) = replicas.iter().max_by_key(|(_, replica)| replica.last) else {
        let why = "it has no replica of a control store; name the `--gcs-folder` of a node that had one";
        return Err(unusable(folders.first().unwrap_or(&scratch), why));
    };
    let mut file = files::create_private(&scratch.join("backup"))?;
    let mut writer = BackupWriter::new(&file)?;
    writer.part(&BackupPart::Origin { cluster: format!("{:032x}", identity.cluster), taken_at: latest.written_at })?;
    let given: SortedSet<ReplicaId> = replicas.iter().map(|(identity, _)| ReplicaId(identity.replica)).collect();
    let voters = latest.voters.len();
    let found = latest.voters.iter().filter(|voter| given.contains(voter)).count();
    if found <= voters / 2 {
        let warning = format!(
            "these folders have {found} of {voters} replicas, so writes that reached only the others are missing"
        );
        writer.part(&BackupPart::Warning(warning))?;
    }
    writer.rows(&*latest.rows)?;
    exes.iter().try_for_each(|(exe, path)| writer.executable(*exe, path))?;
    writer.finish()?;
    file.rewind()?;
    Ok(file)
}

/// Opens a copy of the replica in a node's folder, if it has one.
fn replica_in(folder: &Path, copy: &Path) -> Result<Option<(StoreIdentity, Salvaged)>, Box<dyn std::error::Error>> {
    if !folder.metadata()?.is_dir() {
        return Err("a restore reads one backup, or folders of nodes".into());
    }
    // Fails for a folder of another user, which would look empty.
    fs::read_dir(folder)?;
    let Some(replica) = replica_folder(folder) else { return Ok(None) };
    copy_store(&replica, copy)?;
    let identity = RocksStore::identity_of(copy)?;
    Ok(salvage(RocksStore::open(copy, identity, RocksOptions::default())?)?.map(|replica| (identity, replica)))
}

fn copy_store(from: &Path, to: &Path) -> io::Result<()> {
    // RocksDB locks this file while the store is open.
    const LOCK: &str = "LOCK";
    let lock = File::open(from.join(LOCK));
    if let Ok(Err(Errno::AGAIN | Errno::ACCESS)) =
        lock.as_ref().map(|lock| fcntl_lock(lock, FlockOperation::NonBlockingLockShared))
    {
        return Err(io::Error::other("its node runs; stop it first, or use `actinic backup`"));
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().is_file() && entry.file_name() != LOCK {
            // Not `fs::copy`, which would keep the mode of a file that is read-only.
            io::copy(&mut File::open(entry.path())?, &mut File::create(to.join(entry.file_name()))?)?;
        }
    }
    Ok(())
}
