//! Makes a backup from the folders of nodes that do not run. It opens copies of their replicas.

use std::{
    fs::{self, File},
    io::{self, Seek},
    path::Path,
};

use actinic_actors_base::{
    error::sentence,
    sorted::{SortedMap, SortedSet},
    store::files,
};
use actinic_actors_wire::protocol::ExecutableHash;
use actinic_gcs::{
    replica::{salvage, Addresses, ReplicaId, Salvaged},
    store::{Column, RocksOptions, RocksStore, StoreIdentity, View},
};
use rustix::{
    fs::{fcntl_lock, FlockOperation},
    io::Errno,
};

use super::{
    file::{BackupPart, BackupWriter},
    unusable, BackupError,
};
use crate::node::{
    restart::{replica_folders, EXECUTABLES},
    GcsMembers,
};

/// The replicas of one shard in the folders.
struct FoundShard {
    latest: Salvaged,
    replicas: SortedSet<ReplicaId>,
}

/// A backup with the most recent replica of each shard among these folders, and the executables of all folders.
pub(super) fn backup_of(folders: &[&Path], scratch: &Path) -> Result<File, BackupError> {
    let mut cluster = None;
    let mut shards: SortedMap<usize, FoundShard> = SortedMap::new();
    let mut exes = SortedMap::new();
    for (number, folder) in folders.iter().enumerate() {
        let copies = scratch.join(number.to_string());
        let salvaged = replicas_in(folder, &copies).map_err(|error| unusable(folder, sentence(&*error)))?;
        for (identity, replica) in salvaged {
            let first_cluster = *cluster.get_or_insert(identity.cluster);
            if first_cluster != identity.cluster {
                return Err(unusable(folder, "it belongs to another cluster than the folders before it"));
            }
            let shard = identity.shard as usize;
            let mut replicas = SortedSet::from_iter([ReplicaId(identity.replica)]);
            let mut latest = replica;
            if let Some(earlier) = shards.remove(&shard) {
                replicas.extend(earlier.replicas);
                latest = std::cmp::max_by_key(earlier.latest, latest, |replica| replica.last);
            }
            shards.insert(shard, FoundShard { latest, replicas });
        }
        let Ok(entries) = fs::read_dir(folder.join(EXECUTABLES)) else { continue };
        for entry in entries.flatten() {
            if let Ok(hash) = blake3::Hash::from_hex(entry.file_name().as_encoded_bytes()) {
                exes.insert(ExecutableHash(hash.into()), entry.path());
            }
        }
    }
    let first_folder = folders.first().unwrap_or(&scratch);
    let Some(cluster) = cluster else {
        let why = "it has no replica of a control store; name the `--gcs-folder` of a node that had one";
        return Err(unusable(first_folder, why));
    };
    let listed_by_shard = match shards.get(&0) {
        Some(first) => listed_voters(&*first.latest.rows).map_err(|error| unusable(first_folder, sentence(&*error)))?,
        None => Vec::new(),
    };
    let shard_count = listed_by_shard.len().max(1);
    if let Some(missing) = (0..shard_count).find(|shard| !shards.contains_key(shard)) {
        let why = format!("no given folder has a replica of shard {missing}; add a folder with `shard-{missing}`");
        return Err(unusable(first_folder, why));
    }
    let mut file = files::create_private(&scratch.join("backup"))?;
    let mut writer = BackupWriter::new(&file)?;
    let taken_at = shards.values().filter_map(|shard| shard.latest.written_at).max();
    writer.part(&BackupPart::Origin { cluster: format!("{cluster:032x}"), taken_at })?;
    for (shard, FoundShard { latest, replicas }) in &shards {
        let voters = latest.voters.len();
        let found = latest.voters.iter().filter(|voter| replicas.contains(voter)).count();
        // A replica that has moved away leaves its files behind. Its old rows beside current shards would form a state that never existed.
        if shard_count > 1
            && let Some(listed) = listed_by_shard.get(*shard)
        {
            let is_current = found > 0 && listed.keys().any(|voter| replicas.contains(voter));
            if !is_current {
                let nodes = listed.values().map(String::as_str).collect::<Vec<_>>().join(" or ");
                let why = format!(
                    "shard {shard} has moved away from the given folders; add the folder of the node at {nodes}"
                );
                return Err(unusable(first_folder, why));
            }
        }
        let has_majority = found > voters / 2;
        if !has_majority {
            let of_shard = if shard_count > 1 { format!(" of shard {shard}") } else { String::new() };
            writer.part(&BackupPart::Warning(format!(
                "these folders have {found} of {voters} replicas{of_shard}, so writes that reached only the others are missing"
            )))?;
        }
        writer.rows(*shard, &*latest.rows)?;
    }
    for (exe, path) in &exes {
        writer.executable(*exe, path)?;
    }
    writer.finish()?;
    file.rewind()?;
    Ok(file)
}

/// The voters of each shard, as the rows of the first shard list them.
fn listed_voters(first_shard: &dyn View) -> Result<Vec<Addresses>, Box<dyn std::error::Error>> {
    let wanted = GcsMembers::row_key();
    // A view returns only the rows after a key. So the search starts at a prefix of the wanted key, which sorts before that key.
    let prefix_of_wanted = wanted.slice(..wanted.len() - 1);
    let mut after = (Column::KeyValue, prefix_of_wanted);
    loop {
        let rows = first_shard.rows(Some(&after), 1)?;
        match rows.into_iter().next() {
            Some((Column::KeyValue, key, row)) if key == wanted => {
                let members = GcsMembers::decode(&row)?;
                return Ok(members.voters);
            }
            Some((Column::KeyValue, key, _)) if key < wanted => after = (Column::KeyValue, key),
            _ => return Ok(Vec::new()),
        }
    }
}

/// Opens copies of the replicas in a node's folder.
fn replicas_in(folder: &Path, copies: &Path) -> Result<Vec<(StoreIdentity, Salvaged)>, Box<dyn std::error::Error>> {
    let metadata = folder.metadata()?;
    if !metadata.is_dir() {
        return Err("a restore reads one backup, or folders of nodes".into());
    }
    // This fails for a folder of another user. Without the check, such a folder would look empty.
    fs::read_dir(folder)?;
    fs::create_dir(copies)?;
    let mut replicas = Vec::new();
    for (number, replica) in replica_folders(folder).iter().enumerate() {
        let copy = copies.join(number.to_string());
        copy_store(replica, &copy)?;
        let identity = RocksStore::identity_of(&copy)?;
        let store = RocksStore::open(&copy, identity, RocksOptions::default())?;
        let salvaged = salvage(store)?;
        if let Some(salvaged) = salvaged {
            replicas.push((identity, salvaged));
        }
    }
    Ok(replicas)
}

fn copy_store(from: &Path, to: &Path) -> io::Result<()> {
    // RocksDB locks this file while the store is open.
    const LOCK: &str = "LOCK";
    let lock = File::open(from.join(LOCK));
    if let Ok(lock) = &lock {
        let locked = fcntl_lock(lock, FlockOperation::NonBlockingLockShared);
        if matches!(locked, Err(Errno::AGAIN | Errno::ACCESS)) {
            return Err(io::Error::other("its node runs; stop it first, or use `actinic backup`"));
        }
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().is_file() && entry.file_name() != LOCK {
            // Not `fs::copy`, which would keep the mode of a file that is read-only.
            let mut original = File::open(entry.path())?;
            let mut copy = File::create(to.join(entry.file_name()))?;
            io::copy(&mut original, &mut copy)?;
        }
    }
    Ok(())
}
