//! Reads all the data of one replica. No other replica of the group is needed.
//!
//! A follower learns late which entries are committed, so every entry of its log is applied. A write that was not committed was never
//! answered, so either outcome is valid. Among any majority of the voters, the voter with the greatest
//! [`last`](Salvaged::last) has every acknowledged write (Raft's election restriction; Ongaro's thesis, section 3.6.1).

use raft::eraftpb::{ConfChange, ConfChangeType, EntryType};

use super::{entry, parse, Bootstrap, DiskCore, DiskJob, Position, ReplicaFailed, ReplicaId};
use crate::{
    shard::ShardLimits,
    store::{Store, View},
    Millis,
};

/// The state of a replica at the end of its log.
#[non_exhaustive]
pub struct Salvaged {
    pub rows: Box<dyn View>,
    /// The term and the index of the last entry.
    pub last: (u64, u64),
    /// The voters of the group at the last entry.
    pub voters: Vec<ReplicaId>,
    /// The time of the last write, if the log has one.
    pub written_at: Option<Millis>,
}

/// Applies the whole log of a replica. Pass a copy of its store, since the replica must not return to its group afterwards. Returns
/// `None` if the replica has never received any state.
///
/// # Errors
/// As [`DiskCore::open`].
pub fn salvage<S: Store>(store: S) -> Result<Option<Salvaged>, ReplicaFailed> {
    let (mut disk, recovered) = DiskCore::open(store, &Bootstrap::Join, ShardLimits::default())?;
    let mut entries = recovered.entries;
    let (index, term) = match entries.last() {
        Some(last) => (last.index, last.term),
        None => recovered.truncated,
    };
    if index == 0 {
        return Ok(None);
    }
    let written_at = entries.iter().filter_map(entry::time_of).max();
    let mut voters: Vec<ReplicaId> = recovered.position.members.voters.iter().copied().map(ReplicaId).collect();
    for entry in entries.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryConfChange) {
        let change = parse::<ConfChange>(&entry.data).map_err(|error| ReplicaFailed::Log(error.to_string()))?;
        voters.retain(|voter| voter.0 != change.node_id);
        if change.get_change_type() == ConfChangeType::AddNode {
            voters.push(ReplicaId(change.node_id));
        }
    }
    // Only entries with writes have a time.
    entries.retain(|entry| entry.index > recovered.position.index && entry::time_of(entry).is_some());
    let position = Position { index, term, ..recovered.position };
    disk.run([DiskJob::Apply { entries, position, answer: false }], &mut Vec::new())?;
    let rows = disk.shard().store().view()?;
    Ok(Some(Salvaged { rows, last: (term, index), voters, written_at }))
}
