//! Reads and subscriptions that wait at the leader.
//!
//! A read passes three stages:
//! 1. It waits for the next round of confirmation.
//! 2. A majority confirms that the leader still leads (ReadIndex), unless the leader has a [lease](super::read_lease).
//! 3. It waits until the rows include every entry that was committed when the read arrived, and all earlier writes of the same
//!    client.
//!
//! Invariants: reads of one round move on together; no read is lost; a replica that loses the leadership returns all waiting reads.

use std::collections::VecDeque;

use super::{read_lease::ReadLease, value_cache::ValueCache};
use crate::{
    replica::DiskJob,
    shard::{ClientId, Filter, RequestId, SubscriptionId},
    sorted::SortedMap,
    tables::Read,
};

/// The maximum number of concurrent rounds.
const ROUNDS_MAX: usize = 4;

/// A request that only a leader may answer.
#[derive(Debug)]
pub(super) enum PendingRead {
    Read { client: ClientId, request: RequestId, read: Read },
    Subscribe { client: ClientId, subscription: SubscriptionId, filter: Filter, from: Option<u64> },
}

impl PendingRead {
    pub(super) fn into_job(self) -> DiskJob {
        match self {
            Self::Read { client, request, read } => DiskJob::Read { client, request, read },
            Self::Subscribe { client, subscription, filter, from } => {
                DiskJob::Subscribe { client, subscription, filter, from }
            }
        }
    }

    fn client(&self) -> ClientId {
        match self {
            Self::Read { client, .. } | Self::Subscribe { client, .. } => *client,
        }
    }
}

/// A log entry that contains writes.
struct ProposedEntry {
    index: u64,
    /// The number of the last write in the entry.
    last_write: u64,
}

/// A read that waits for a round.
struct WaitingRead {
    read: PendingRead,
    /// The number of the last write that the client sent before the read. Zero if no write of the client is pending.
    last_write: u64,
}

/// The reads of one round.
struct RoundReads {
    reads: Vec<PendingRead>,
    /// The highest log index that the reads need.
    needed_index: u64,
}

/// Writes, numbered from 1 in the order of arrival, and the entries that contain them.
#[derive(Default)]
struct Written {
    /// The number of accepted writes.
    taken: u64,
    /// The number of writes that went into entries.
    proposed: u64,
    /// Entries that were not passed to the disk yet.
    entries: VecDeque<ProposedEntry>,
    /// The last write of each client that may not have been passed to the disk yet.
    last_of: SortedMap<ClientId, u64>,
}

/// All waiting reads of a replica, and the means to answer them sooner.
#[derive(Default)]
pub(super) struct Reads {
    pub(super) lease: ReadLease,
    pub(super) cache: ValueCache,
    /// The number of subscriptions that the disk has not answered. No cached value may overtake a subscription: the value's reader
    /// would rely on that subscription to report later changes.
    pub(super) subscribing: usize,
    written: Written,
    waiting: Vec<WaitingRead>,
    /// The rounds that wait for a majority, by their numbers.
    confirming: SortedMap<u64, RoundReads>,
    confirmed: VecDeque<RoundReads>,
    rounds: u64,
    len: usize,
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn ask(&mut self, read: PendingRead) {
        self.len += 1;
        let last_write = self.written.last_of.get(&read.client()).copied().unwrap_or(0);
        self.waiting.push(WaitingRead { read, last_write });
    }

    /// Whether a write of this client may not have been passed to the disk yet.
    pub(super) fn has_write_of(&self, client: ClientId) -> bool {
        self.written.last_of.contains_key(&client)
    }

    /// Whether a subscription waits for its confirmation.
    pub(super) fn is_confirming_subscription(&self) -> bool {
        let mut confirming = self.confirming.values().flat_map(|round| &round.reads);
        confirming.any(|read| matches!(read, PendingRead::Subscribe { .. }))
    }

    /// A write was accepted.
    pub(super) fn on_write(&mut self, client: ClientId) {
        self.written.taken += 1;
        self.written.last_of.insert(client, self.written.taken);
    }

    /// The `writes` oldest writes went into the entry at `index`.
    pub(super) fn on_proposed(&mut self, writes: u64, index: u64) {
        self.written.proposed += writes;
        self.written.entries.push_back(ProposedEntry { index, last_write: self.written.proposed });
    }

    /// The disk was told to apply entries up to `index`.
    pub(super) fn on_handed(&mut self, index: u64) {
        while self.written.entries.front().is_some_and(|entry| entry.index <= index) {
            self.written.entries.pop_front();
        }
        if self.written.entries.is_empty() && self.written.proposed == self.written.taken {
            self.written.last_of.clear();
        }
    }

    /// Starts a round for the waiting reads, and returns its number. A read is left out until its client's earlier writes are in entries.
    pub(super) fn begin_round(&mut self) -> Option<u64> {
        let proposed = self.written.proposed;
        let can_join = |waiting: &WaitingRead| waiting.last_write <= proposed;
        if self.confirming.len() >= ROUNDS_MAX || !self.waiting.iter().any(can_join) {
            return None;
        }
        let (joining, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.waiting).into_iter().partition(can_join);
        self.waiting = later;
        let last_write = joining.iter().map(|waiting| waiting.last_write).max().unwrap_or(0);
        let mut needed_index = 0;
        if last_write > 0
            && let Some(entry) = self.written.entries.iter().find(|entry| entry.last_write >= last_write)
        {
            needed_index = entry.index;
        }
        let reads = joining.into_iter().map(|waiting| waiting.read).collect();
        self.rounds += 1;
        self.confirming.insert(self.rounds, RoundReads { reads, needed_index });
        Some(self.rounds)
    }

    /// A majority has confirmed a round. Its reads need rows that include the entries up to `index`.
    pub(super) fn on_confirmed(&mut self, round: u64, index: u64) {
        if let Some(RoundReads { reads, needed_index }) = self.confirming.remove(&round) {
            self.confirmed.push_back(RoundReads { reads, needed_index: needed_index.max(index) });
        }
    }

    /// A lease confirms all rounds, in their order.
    pub(super) fn confirm_all(&mut self, index: u64) {
        for RoundReads { reads, needed_index } in std::mem::take(&mut self.confirming).into_values() {
            self.confirmed.push_back(RoundReads { reads, needed_index: needed_index.max(index) });
        }
    }

    /// Removes and returns the reads that the rows can answer, once the disk was told to apply up to `index`.
    pub(super) fn take_ready(&mut self, index: u64) -> Vec<PendingRead> {
        let mut ready = Vec::new();
        while let Some(round) = self.confirmed.pop_front_if(|round| round.needed_index <= index) {
            ready.extend(round.reads);
        }
        self.len -= ready.len();
        ready
    }

    /// Removes and returns all reads.
    pub(super) fn take_all(&mut self) -> Vec<PendingRead> {
        let mut all: Vec<PendingRead> = self.confirmed.drain(..).flat_map(|round| round.reads).collect();
        let confirming = std::mem::take(&mut self.confirming);
        all.extend(confirming.into_values().flat_map(|round| round.reads));
        all.extend(self.waiting.drain(..).map(|waiting| waiting.read));
        self.len = 0;
        self.written = Written::default();
        all
    }

    fn retain(&mut self, keep: impl Fn(&PendingRead) -> bool) {
        self.waiting.retain(|waiting| keep(&waiting.read));
        for round in self.confirming.values_mut() {
            round.reads.retain(&keep);
        }
        for round in &mut self.confirmed {
            round.reads.retain(&keep);
        }
        let confirming: usize = self.confirming.values().map(|round| round.reads.len()).sum();
        let confirmed: usize = self.confirmed.iter().map(|round| round.reads.len()).sum();
        self.len = self.waiting.len() + confirming + confirmed;
    }

    pub(super) fn forget(&mut self, client: ClientId) {
        self.retain(|read| read.client() != client);
    }

    pub(super) fn forget_subscription(&mut self, client: ClientId, subscription: SubscriptionId) {
        let ended = (client, subscription);
        self.retain(|read| match read {
            PendingRead::Subscribe { client, subscription, .. } => (*client, *subscription) != ended,
            PendingRead::Read { .. } => true,
        });
    }
}
