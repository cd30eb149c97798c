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

/// Writes, numbered from 1 in the order of arrival, and the entries that contain them.
#[derive(Default)]
struct Written {
    taken: u64,
    proposed: u64,
    /// Entries that were not passed to the disk yet: the number of the last write in each entry, and the entry's index.
    entries: VecDeque<(u64, u64)>,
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
    /// Reads of the next round. Each read is paired with the number of the last write that its client sent before the read.
    waiting: Vec<(u64, PendingRead)>,
    /// By round: the highest log index that its reads need, and the reads.
    confirming: SortedMap<u64, (u64, Vec<PendingRead>)>,
    confirmed: VecDeque<(u64, Vec<PendingRead>)>,
    rounds: u64,
    len: usize,
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn ask(&mut self, asked: PendingRead) {
        self.len += 1;
        let after = self.written.last_of.get(&asked.client()).copied().unwrap_or(0);
        self.waiting.push((after, asked));
    }

    /// Whether a write of this client may not have been passed to the disk yet.
    pub(super) fn has_write_of(&self, client: ClientId) -> bool {
        self.written.last_of.contains_key(&client)
    }

    /// Whether a subscription waits for its confirmation.
    pub(super) fn is_confirming_subscription(&self) -> bool {
        let mut confirming = self.confirming.values().flat_map(|(_, reads)| reads);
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
        self.written.entries.push_back((self.written.proposed, index));
    }

    /// The disk was told to apply entries up to `index`.
    pub(super) fn on_handed(&mut self, index: u64) {
        while self.written.entries.front().is_some_and(|(_, at)| *at <= index) {
            self.written.entries.pop_front();
        }
        if self.written.entries.is_empty() && self.written.proposed == self.written.taken {
            self.written.last_of.clear();
        }
    }

    /// Starts a round for the waiting reads, and returns its number. A read is left out until its client's earlier writes are in entries.
    pub(super) fn begin_round(&mut self) -> Option<u64> {
        let proposed = self.written.proposed;
        if self.confirming.len() >= ROUNDS_MAX || !self.waiting.iter().any(|(after, _)| *after <= proposed) {
            return None;
        }
        let (reads, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(after, _)| *after <= proposed);
        self.waiting = later;
        let last_write = reads.iter().map(|(after, _)| *after).max().unwrap_or(0);
        let mut needed = 0;
        if last_write > 0
            && let Some((_, index)) = self.written.entries.iter().find(|(last, _)| *last >= last_write)
        {
            needed = *index;
        }
        let reads = reads.into_iter().map(|(_, asked)| asked).collect();
        self.rounds += 1;
        self.confirming.insert(self.rounds, (needed, reads));
        Some(self.rounds)
    }

    /// A majority has confirmed a round. Its reads need rows that include the entries up to `index`.
    pub(super) fn on_confirmed(&mut self, round: u64, index: u64) {
        if let Some((needed, asked)) = self.confirming.remove(&round) {
            self.confirmed.push_back((index.max(needed), asked));
        }
    }

    /// A lease confirms all rounds, in their order.
    pub(super) fn confirm_all(&mut self, index: u64) {
        let rounds = std::mem::take(&mut self.confirming).into_values();
        self.confirmed.extend(rounds.map(|(needed, asked)| (index.max(needed), asked)));
    }

    /// Removes and returns the reads that the rows can answer, once the disk was told to apply up to `index`.
    pub(super) fn take_ready(&mut self, index: u64) -> Vec<PendingRead> {
        let mut ready = Vec::new();
        while let Some((_, asked)) = self.confirmed.pop_front_if(|(needed, _)| *needed <= index) {
            ready.extend(asked);
        }
        self.len -= ready.len();
        ready
    }

    /// Removes and returns all reads.
    pub(super) fn take_all(&mut self) -> Vec<PendingRead> {
        let mut all: Vec<PendingRead> = self.confirmed.drain(..).flat_map(|(_, asked)| asked).collect();
        let confirming = std::mem::take(&mut self.confirming);
        all.extend(confirming.into_values().flat_map(|(_, asked)| asked));
        all.extend(self.waiting.drain(..).map(|(_, asked)| asked));
        self.len = 0;
        self.written = Written::default();
        all
    }

    fn retain(&mut self, keep: impl Fn(&PendingRead) -> bool) {
        self.waiting.retain(|(_, asked)| keep(asked));
        for (_, asked) in self.confirming.values_mut() {
            asked.retain(&keep);
        }
        for (_, asked) in &mut self.confirmed {
            asked.retain(&keep);
        }
        let confirming: usize = self.confirming.values().map(|(_, asked)| asked.len()).sum();
        let confirmed: usize = self.confirmed.iter().map(|(_, asked)| asked.len()).sum();
        self.len = self.waiting.len() + confirming + confirmed;
    }

    pub(super) fn forget(&mut self, client: ClientId) {
        self.retain(|asked| asked.client() != client);
    }

    pub(super) fn forget_subscription(&mut self, client: ClientId, subscription: SubscriptionId) {
        let ended = (client, subscription);
        self.retain(|asked| match asked {
            PendingRead::Subscribe { client, subscription, .. } => (*client, *subscription) != ended,
            PendingRead::Read { .. } => true,
        });
    }
}
