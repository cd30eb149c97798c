//! The part of the log in memory: the storage that Raft reads.
//!
//! The cache contains the entries since the last compaction, the vote, the membership and the newest snapshot. Entries are added before
//! they are durable; Raft is informed once they are.
//!
//! Invariants: there are no gaps, neither between entries nor after the last dropped entry; `bytes` is the size of all entries.

use std::{cell::Cell, collections::VecDeque};

use raft::{
    eraftpb::{ConfState, Entry, HardState, Snapshot},
    util::limit_size,
    Error, GetEntriesContext, RaftState, Result, Storage, StorageError,
};

#[derive(Default)]
pub(super) struct LogCache {
    hard_state: HardState,
    members: ConfState,
    /// The index and term of the last entry that was dropped.
    truncated: (u64, u64),
    entries: VecDeque<Entry>,
    bytes: usize,
    snapshot: Option<Snapshot>,
    snapshot_wanted: Cell<bool>,
}

fn bytes_of(entry: &Entry) -> usize {
    const OVERHEAD_BYTES: usize = 64;
    entry.data.len() + entry.context.len() + OVERHEAD_BYTES
}

impl LogCache {
    pub(super) fn new(hard_state: HardState, members: ConfState, truncated: (u64, u64), entries: Vec<Entry>) -> Self {
        let bytes = entries.iter().map(bytes_of).sum();
        Self { hard_state, members, truncated, entries: entries.into(), bytes, ..Self::default() }
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(super) fn set_members(&mut self, members: ConfState) {
        self.members = members;
    }

    pub(super) fn last(&self) -> u64 {
        self.last_dropped() + self.entries.len() as u64
    }

    pub(super) fn first(&self) -> u64 {
        self.last_dropped() + 1
    }

    fn last_dropped(&self) -> u64 {
        let (index, _term) = self.truncated;
        index
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends entries. They replace all existing entries that have the index of the first new entry or a higher one.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.last_dropped(), "an applied entry is not written over");
        assert!(first.index <= self.last() + 1, "the log has no gap");
        while self.last() >= first.index
            && let Some(replaced) = self.entries.pop_back()
        {
            self.bytes -= bytes_of(&replaced);
        }
        self.bytes += entries.iter().map(bytes_of).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Drops entries up to and including `index`. Returns the term of the last dropped entry.
    pub(super) fn compact(&mut self, index: u64) -> Option<u64> {
        let term = self.term_of(index)?;
        while self.last_dropped() < index {
            let entry = self.entries.pop_front()?;
            self.bytes -= bytes_of(&entry);
            self.truncated = (entry.index, entry.term);
        }
        Some(term)
    }

    /// Restarts the log after a snapshot of another replica.
    pub(super) fn restart(&mut self, index: u64, term: u64, members: ConfState) {
        self.entries.clear();
        self.bytes = 0;
        self.truncated = (index, term);
        self.hard_state.commit = self.hard_state.commit.max(index);
        self.members = members;
        self.snapshot = None;
    }

    /// Whether Raft has requested a snapshot that does not exist. Resets the request.
    pub(super) fn take_snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.take()
    }

    /// Sets the newest snapshot. `None` if it was dropped.
    pub(super) fn set_snapshot(&mut self, snapshot: Option<Snapshot>) {
        self.snapshot = snapshot;
    }

    pub(super) fn term_of(&self, index: u64) -> Option<u64> {
        let (dropped_index, dropped_term) = self.truncated;
        if index == dropped_index {
            return Some(dropped_term);
        }
        let offset = index.checked_sub(self.first())?;
        let offset = usize::try_from(offset).ok()?;
        self.entries.get(offset).map(|entry| entry.term)
    }

    pub(super) fn sanity_check(&self) {
        for (at, entry) in self.entries.iter().enumerate() {
            assert_eq!(entry.index, self.first() + at as u64, "entries follow on each other");
        }
        assert_eq!(self.bytes, self.entries.iter().map(bytes_of).sum::<usize>(), "bytes are counted");
    }
}

impl Storage for LogCache {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState { hard_state: self.hard_state.clone(), conf_state: self.members.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low < self.first() {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let from = (low - self.first()) as usize;
        let to = (high - self.first()) as usize;
        let mut entries: Vec<Entry> = self.entries.range(from..to).cloned().collect();
        limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index < self.last_dropped() {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.term_of(index).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        if let Some(snapshot) = &self.snapshot {
            let metadata = snapshot.get_metadata();
            let is_recent = metadata.index >= request_index.max(self.last_dropped());
            // A replica refuses a snapshot that does not list it as a member.
            let members = metadata.get_conf_state();
            let lists_receiver = members.voters.contains(&to) || members.learners.contains(&to);
            if is_recent && lists_receiver {
                return Ok(snapshot.clone());
            }
        }
        self.snapshot_wanted.set(true);
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}
