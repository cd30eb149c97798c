//! The rows that belong to one replica alone: their keys and encodings, initialization, and the checks when the replica is opened.
//!
//! A log that lacks acknowledged entries is an error. Tables that lag behind the log are no error: the entries are applied again.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};
use serde::{Deserialize, Serialize};

use super::Recovered;
use crate::{
    record,
    replica::{entry, message::parse, Addresses, Bootstrap, Position, ReplicaFailed},
    sorted::SortedSet,
    store::{Batch, Column, Store},
    tables::limits::COUNT_MAX,
};

pub(super) const HARD_STATE: &[u8] = b"hard_state";
pub(super) const POSITION: &[u8] = b"position";
pub(super) const TRUNCATED: &[u8] = b"truncated";
/// The number of log rows that are read, or deleted, at once.
pub(super) const PAGE: usize = 1_024;

/// The encoded form of a [`Position`].
#[derive(Serialize, Deserialize)]
pub(crate) struct PositionRow {
    index: u64,
    term: u64,
    members: Bytes,
    addresses: Addresses,
}

/// The last entry that was dropped from the log.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Truncated {
    pub(super) index: u64,
    pub(super) term: u64,
}

record::records! { PositionRow = "replica position", Truncated = "log start" }

pub(super) fn damaged(what: impl Into<String>) -> ReplicaFailed {
    ReplicaFailed::Log(what.into())
}

pub(super) fn encode<R: record::Record>(row: &R) -> Result<Bytes, ReplicaFailed> {
    record::encode(row).map_err(|error| damaged(error.to_string()))
}

pub(super) fn hard_state_row(hard_state: &HardState) -> Result<Bytes, ReplicaFailed> {
    let bytes = hard_state.write_to_bytes().map_err(|error| damaged(error.to_string()))?;
    Ok(Bytes::from(bytes))
}

pub(super) fn position_row(position: &Position) -> Result<Bytes, ReplicaFailed> {
    let members = position.members.write_to_bytes().map_err(|error| damaged(error.to_string()))?;
    let index = position.index;
    let term = position.term;
    let addresses = position.addresses.clone();
    encode(&PositionRow { index, term, members: Bytes::from(members), addresses })
}

/// Initializes a replica. The log of the founders starts after entry 1 of term 1. A replica that joins later starts at 0, so it
/// always gets a snapshot, which contains the membership.
pub(super) fn begin<S: Store>(store: &mut S, bootstrap: &Bootstrap) -> Result<(), ReplicaFailed> {
    let mut hard_state = HardState::default();
    let mut members = ConfState::default();
    // `start` is both an index and a term.
    let (start, addresses) = match bootstrap {
        Bootstrap::Found(addresses) => {
            members.voters = addresses.keys().map(|id| id.0).collect();
            (1, addresses.clone())
        }
        Bootstrap::Join => (0, Addresses::new()),
    };
    hard_state.term = start;
    hard_state.commit = start;
    let hard_state = hard_state_row(&hard_state)?;
    let truncated = encode(&Truncated { index: start, term: start })?;
    let position = position_row(&Position { index: start, term: start, members, addresses })?;
    let mut batch = Batch::new();
    batch.put(Column::Raft, HARD_STATE, hard_state);
    batch.put(Column::Raft, TRUNCATED, truncated);
    batch.put(Column::Raft, POSITION, position);
    store.apply(batch)?;
    store.sync()?;
    Ok(())
}

fn required_row<S: Store>(store: &S, key: &[u8], name: &str) -> Result<Bytes, ReplicaFailed> {
    store.get(Column::Raft, key)?.ok_or_else(|| damaged(format!("the row '{name}' is missing")))
}

pub(super) fn recover<S: Store>(store: &S) -> Result<Recovered, ReplicaFailed> {
    let unreadable = |error: record::RecordError| damaged(error.to_string());
    let bytes = required_row(store, POSITION, "position")?;
    let row: PositionRow = record::decode(&bytes).map_err(unreadable)?;
    let bytes = required_row(store, TRUNCATED, "truncated")?;
    let truncated: Truncated = record::decode(&bytes).map_err(unreadable)?;
    let bytes = required_row(store, HARD_STATE, "hard_state")?;
    let mut hard_state = parse::<HardState>(&bytes).map_err(|error| damaged(error.to_string()))?;
    let members = parse::<ConfState>(&row.members).map_err(|error| damaged(error.to_string()))?;
    if !is_valid_membership(&members) {
        return Err(damaged(format!("invalid members: {members:?}")));
    }
    let position = Position { index: row.index, term: row.term, members, addresses: row.addresses };
    if truncated.index > COUNT_MAX {
        return Err(damaged(format!("invalid start of the log: after entry {}", truncated.index)));
    }
    let entries = log_after(store, truncated.index)?;
    let last = truncated.index + entries.len() as u64;
    if position.index > last || hard_state.commit > last {
        let needed = position.index.max(hard_state.commit);
        return Err(damaged(format!("it ends at entry {last}, but entry {needed} was acknowledged")));
    }
    if position.index < truncated.index {
        let at = position.index;
        let gone = truncated.index;
        return Err(damaged(format!("it starts after entry {gone}, but the tables are at entry {at}")));
    }
    // The commit index is not always stored, but applied entries are committed.
    hard_state.commit = hard_state.commit.max(position.index);
    let term_max = entries.last().map_or(truncated.term, |entry| entry.term);
    if hard_state.term < term_max {
        return Err(damaged(format!(
            "its vote is of term {}, but it has an entry of term {term_max}",
            hard_state.term
        )));
    }
    Ok(Recovered { hard_state, truncated: (truncated.index, truncated.term), entries, position })
}

/// Whether these members are possible in a group that changes by one replica at a time. Raft panics otherwise.
fn is_valid_membership(members: &ConfState) -> bool {
    let voters = &members.voters;
    let learners = &members.learners;
    let ids: SortedSet<u64> = voters.iter().chain(learners).copied().collect();
    let is_joint = members.auto_leave || !members.voters_outgoing.is_empty() || !members.learners_next.is_empty();
    let are_distinct = ids.len() == voters.len() + learners.len();
    !is_joint && !ids.contains(&raft::INVALID_ID) && are_distinct
}

/// Removes the rows up to entry `index`, which were dropped from the log. A crash can interrupt their removal.
pub(super) fn remove_dropped<S: Store>(store: &mut S, index: u64) -> Result<(), ReplicaFailed> {
    let last = entry::row_key(index);
    loop {
        let mut rows = store.scan(Column::Log, b"", b"", PAGE)?;
        rows.retain(|(key, _)| *key <= last);
        if rows.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        for (key, _) in rows {
            batch.delete(Column::Log, key);
        }
        store.apply(batch)?;
    }
}

/// All entries after `index`. A gap is an error.
fn log_after<S: Store>(store: &S, index: u64) -> Result<Vec<Entry>, ReplicaFailed> {
    let mut entries: Vec<Entry> = Vec::new();
    loop {
        let first_of_page = index + 1 + entries.len() as u64;
        let rows = store.scan(Column::Log, b"", &entry::row_key(first_of_page), PAGE)?;
        let is_full_page = rows.len() == PAGE;
        for (key, row) in rows {
            let next = index + 1 + entries.len() as u64;
            if key != entry::row_key(next) {
                return Err(damaged(format!("entry {next} is missing")));
            }
            let entry = entry::parse_row(next, &row)?;
            entries.push(entry);
        }
        if !is_full_page {
            return Ok(entries);
        }
    }
}
