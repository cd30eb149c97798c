//! Read leases: for a few milliseconds after a round of confirmation, the leader answers reads without a new round
//! (Ongaro's thesis, 6.4.1).
//!
//! 1. The heartbeats of a round carry the length of the lease.
//! 2. A replica that receives such a heartbeat gives a *promise*: for a little longer than the lease, it sends no vote and no request
//!    for votes.
//! 3. Once a majority has answered, the leader has a lease. The lease counts from the start of the round.
//!
//! Each later leader needs a vote from that majority, so it is elected only after the lease has ended. The current leader needs no
//! promise: if it votes, its term ends. The thesis uses the election timeout as the lease. The leases here are much shorter, since
//! followers elect a new leader at once when the leader's process ends.
//!
//! Invariants:
//! - A lease ends with its term. A membership change also ends the lease, until a majority of the new members answers a round.
//! - A replica opens with a promise, since it may have given one before a crash.
//! - The leader's clock is at most 20 % slower than the followers' timers. That clock keeps running while the process is paused.

use raft::eraftpb::{Message, MessageType};

use super::ReplicaCore;
use crate::{
    replica::{PeerMessage, ReplicaEffect, ReplicaId},
    sorted::SortedMap,
    Millis,
};

/// The number of a round that only renews the lease.
const RENEWAL_ROUND: u64 = 0;

/// The context of a round's heartbeats. Raft returns it when a majority has answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) term: u64,
    /// Zero if the round only renews the lease.
    pub(super) number: u64,
    pub(super) began: Millis,
    pub(super) lease_ms: u16,
}

impl Round {
    pub(super) fn encode(&self) -> Vec<u8> {
        let numbers = [self.term, self.number, self.began.0].map(u64::to_be_bytes);
        [numbers.as_flattened(), &self.lease_ms.to_be_bytes()].concat()
    }

    pub(super) fn decode(context: &[u8]) -> Option<Self> {
        let (term, rest) = context.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (began, rest) = rest.split_first_chunk()?;
        let lease_ms = rest.first_chunk()?;
        Some(Self {
            term: u64::from_be_bytes(*term),
            number: u64::from_be_bytes(*number),
            began: Millis(u64::from_be_bytes(*began)),
            lease_ms: u16::from_be_bytes(*lease_ms),
        })
    }
}

/// The lease of a leader.
#[derive(Default)]
pub(super) struct ReadLease {
    term: u64,
    until: Millis,
    /// The time from which a read also starts a round to renew the lease.
    renews_at: Millis,
}

impl ReadLease {
    /// A majority has answered this round.
    pub(super) fn on_confirmed(&mut self, round: &Round) {
        let until = round.began.after(round.lease_ms.into());
        let is_later = (round.term, until) > (self.term, self.until);
        if round.lease_ms > 0 && is_later {
            self.term = round.term;
            self.until = until;
        }
    }

    pub(super) fn end(&mut self) {
        self.until = Millis(0);
    }
}

/// The promise of a replica, and the messages that wait until the promise ends.
#[derive(Default)]
pub(super) struct Promise {
    /// The number of promises so far.
    number: u64,
    is_active: bool,
    needs_timer: bool,
    /// The longest lease so far, so that a promise never ends before an earlier one.
    lease_ms: u16,
    /// The latest vote or vote request, by the replica that it is addressed to.
    held: SortedMap<u64, Message>,
}

impl Promise {
    /// Gives a promise for a lease that has already started and lasts `lease_ms`.
    pub(super) fn give(&mut self, lease_ms: u16) {
        if lease_ms > 0 {
            self.number += 1;
            self.is_active = true;
            self.needs_timer = true;
            self.lease_ms = self.lease_ms.max(lease_ms);
        }
    }

    /// Holds a vote or a request for votes while the promise is active. Returns any message that need not wait.
    pub(super) fn hold(&mut self, message: Message) -> Option<Message> {
        let is_about_votes =
            matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestVoteResponse);
        if !self.is_active || !is_about_votes {
            return Some(message);
        }
        self.held.insert(message.to, message);
        None
    }

    /// Returns the timer that ends the newest promise, once for each promise.
    pub(super) fn take_timer(&mut self) -> Option<ReplicaEffect> {
        if !self.needs_timer {
            return None;
        }
        self.needs_timer = false;
        // Add one millisecond for the resolution of the leader's clock, and a quarter of the sum for a leader's clock that runs slow.
        let after_ms = ((u64::from(self.lease_ms) + 1) * 5).div_ceil(4);
        Some(ReplicaEffect::Timer { number: self.number, after_ms })
    }
}

impl ReplicaCore {
    /// The time of a [`ReplicaEffect::Timer`] has passed.
    pub fn on_timer(&mut self, number: u64, effects: &mut Vec<ReplicaEffect>) {
        let promise = &mut self.elections.promise;
        if number != promise.number {
            return;
        }
        promise.is_active = false;
        for (to, message) in std::mem::take(&mut promise.held) {
            effects.push(ReplicaEffect::Send { to: ReplicaId(to), message: PeerMessage::Raft(Box::new(message)) });
        }
    }

    pub(super) fn on_heartbeat(&mut self, message: Message) {
        let gives_promise = message.term >= self.raw.raft.term;
        #[cfg(any(test, feature = "suite"))]
        let gives_promise = gives_promise && !self.has_fault(crate::replica::Fault::VoteDuringLease);
        if gives_promise && let Some(round) = Round::decode(&message.context) {
            self.elections.promise.give(round.lease_ms);
        }
        // A message that Raft refuses counts as lost.
        let _ = self.raw.step(message);
    }

    /// Whether the lease covers all reads that have arrived. Renews the lease once half of its time has passed.
    pub(super) fn use_lease(&mut self) -> bool {
        let lease = &self.reads.lease;
        let now = self.clock.now();
        let is_valid = self.leads() && lease.term == self.raw.raft.term && now < lease.until;
        if is_valid && now >= lease.renews_at {
            self.start_round(RENEWAL_ROUND);
        }
        is_valid
    }

    /// Asks a majority to confirm this leader.
    pub(super) fn start_round(&mut self, number: u64) {
        let began = self.clock.now();
        let lease_ms = self.config.read_lease_ms;
        self.reads.lease.renews_at = began.after(lease_ms.div_ceil(2).into());
        let round = Round { term: self.raw.raft.term, number, began, lease_ms };
        self.raw.read_index(round.encode());
    }
}

#[cfg(test)]
mod tests;
