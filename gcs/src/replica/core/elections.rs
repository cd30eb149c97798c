//! Decides when a replica stands for election. Raft itself counts the votes.
//!
//! **When a leader's process ends**, all connections to it are reset at nearly the same time. The replica with the lowest id stands
//! at once, so there is no timeout and no split vote. The other replicas follow in order of their ids, in case the first replica has
//! ended, too. Two cases would delay the election:
//!
//! - *The log of the first candidate lags behind*, because the leader's majority did not include that replica. Raft refuses the
//!   candidate. A replica that refuses a candidate for this reason knows that the leader is gone and that this candidate cannot win.
//!   The refusing replica moves up by one rank, and stands if it is now first. All replicas refuse the same candidate, so only one
//!   replica stands at a time.
//! - *The candidate's request arrives before the voter has noticed the end of the leader.* Raft ignores the request, since the leader's
//!   lease (thesis, 6.4.1) has not expired, and the candidate does not send it again. So the voter keeps such a request for a few ticks
//!   and processes it once the lease is over. To Raft, this looks like a delayed message.
//!
//! *Lease* means the election timeout here. It is independent of the [read lease](super::read_lease).
//!
//! Invariants:
//! - Election timeouts depend on the seed alone.
//! - A replica without a vote never stands.
//! - At most one request for each voter is kept.

use raft::{
    eraftpb::{Message, MessageType},
    StateRole,
};

use super::{read_lease::Promise, ReplicaCore};
use crate::{
    replica::{seed::Seeded, ReplicaConfig, ReplicaId},
    sorted::{SortedMap, SortedSet},
};

/// Ticks between the candidacies of two replicas of neighbouring rank.
const RANK_TICKS: usize = 2;
/// Ticks for which a candidate's request is kept while the leader's lease lasts.
const EARLY_TICKS: usize = 3;

/// A candidate's request that arrived during the leader's lease.
struct EarlyRequest {
    /// Ticks until the request is dropped.
    ticks_left: usize,
    message: Message,
}

/// The state of elections that Raft itself does not keep.
pub(super) struct Elections {
    seeded: Seeded,
    /// The election timeout.
    timeout: usize,
    /// The term and the role for which `timeout` was drawn. `None` before the first draw.
    drawn_for: Option<(u64, StateRole)>,
    /// Ticks until this replica stands. Replicas of lower ids stand before it.
    stands_in: Option<usize>,
    /// Replicas that cannot win: the last leader, and the replicas with a log that lags behind this replica's log.
    cannot_win: SortedSet<u64>,
    /// The newest early request of each candidate.
    early: SortedMap<u64, EarlyRequest>,
    pub(super) promise: Promise,
}

impl Elections {
    pub(super) fn new(config: &ReplicaConfig) -> Self {
        let mut promise = Promise::default();
        promise.give(config.read_lease_ms);
        Self {
            promise,
            seeded: Seeded::new(config.seed, config.id.0),
            timeout: config.election_ticks,
            drawn_for: None,
            stands_in: None,
            cannot_win: SortedSet::new(),
            early: SortedMap::new(),
        }
    }
}

impl ReplicaCore {
    /// The connection to `peer` was reset, so its process or machine has ended. If `peer` was the leader, the next replica in order
    /// stands at once. A false report costs only a new term: a living leader still gets the votes of a majority.
    pub fn on_peer_died(&mut self, peer: ReplicaId) {
        self.raw.report_unreachable(peer.0);
        let raft = &mut self.raw.raft;
        if raft.leader_id != peer.0 || raft.state != StateRole::Follower || !raft.promotable() {
            return;
        }
        // Raft would withhold this replica's vote during the leader's lease.
        raft.leader_id = raft::INVALID_ID;
        self.elections.cannot_win = SortedSet::from([peer.0]);
        self.elections.stands_in = None;
        self.stand_in_turn();
        self.process_early_requests();
    }

    fn process_early_requests(&mut self) {
        let early = std::mem::take(&mut self.elections.early);
        for request in early.into_values() {
            self.on_candidate(request.message);
        }
    }

    /// A candidate requests a vote or a pre-vote.
    pub(super) fn on_candidate(&mut self, message: Message) {
        let raft = &self.raw.raft;
        let from = message.from;
        let is_real_vote = message.get_msg_type() == MessageType::MsgRequestVote;
        let has_newer_term = message.term > raft.term;
        // A candidate by leadership transfer sets the context. Its request is never delayed.
        if has_newer_term && self.in_lease() && message.context.is_empty() {
            if raft.state == StateRole::Follower && self.position.members.voters.contains(&from) {
                self.elections.early.insert(from, EarlyRequest { ticks_left: EARLY_TICKS, message });
            }
            return;
        }
        let leader = raft.leader_id;
        let requested_term = message.term;
        let candidate_lags = !raft.raft_log.is_up_to_date(message.index, message.log_term);
        let stepped = self.raw.step(message);
        if stepped.is_err() || !has_newer_term {
            return;
        }
        let raft = &self.raw.raft;
        let has_granted_vote = is_real_vote && raft.term == requested_term && raft.vote == from;
        if candidate_lags && raft.state == StateRole::Follower {
            for id in [from, leader] {
                if id != raft::INVALID_ID {
                    self.elections.cannot_win.insert(id);
                }
            }
            self.stand_in_turn();
        } else if has_granted_vote {
            // The candidate with this vote goes first. If it neither wins nor ends, the election timeout decides.
            self.elections.stands_in = None;
        }
    }

    /// Stands at once, or after the replicas of lower ids that can win.
    fn stand_in_turn(&mut self) {
        let me = self.config.id.0;
        let voters = &self.position.members.voters;
        let rank = voters.iter().filter(|&&id| id < me && !self.elections.cannot_win.contains(&id)).count();
        let wait_ticks = RANK_TICKS * rank;
        if wait_ticks == 0 {
            self.elections.stands_in = None;
            self.campaign();
        } else {
            let soonest = self.elections.stands_in.map_or(wait_ticks, |planned_ticks| planned_ticks.min(wait_ticks));
            self.elections.stands_in = Some(soonest);
        }
    }

    /// Counts down: stands when it is this replica's turn, and processes delayed requests once the lease is over.
    pub(super) fn on_election_tick(&mut self) {
        if self.in_lease() {
            self.elections.cannot_win.clear();
            self.elections.stands_in = None;
            for request in self.elections.early.values_mut() {
                request.ticks_left -= 1;
            }
            self.elections.early.retain(|_, request| request.ticks_left > 0);
            return;
        }
        match self.elections.stands_in {
            Some(0) => {
                self.campaign();
                self.elections.stands_in = None;
            }
            Some(ticks) => self.elections.stands_in = Some(ticks - 1),
            None => {}
        }
        self.process_early_requests();
    }

    /// Whether Raft still withholds its vote, because it received a message of the leader within the election timeout.
    fn in_lease(&self) -> bool {
        let raft = &self.raw.raft;
        raft.leader_id != raft::INVALID_ID && raft.election_elapsed < self.config.election_ticks
    }

    /// Stands for election. A replica without a vote must not stand: if it knows no other member, Raft would let it win.
    pub(super) fn campaign(&mut self) {
        if self.raw.raft.promotable() && !self.is_installing_snapshot() {
            // Raft refuses while a membership change is not applied. The election timeout tries again.
            let _ = self.raw.campaign();
        }
    }

    /// Draws the election timeout from the seed. The `raft` crate would use a thread-local random generator.
    pub(super) fn draw_timeout(&mut self) {
        let raft = &mut self.raw.raft;
        let elections = &mut self.elections;
        if elections.drawn_for != Some((raft.term, raft.state)) {
            elections.drawn_for = Some((raft.term, raft.state));
            elections.timeout = self.config.election_ticks + elections.seeded.below(self.config.election_ticks);
        }
        raft.set_randomized_election_timeout(elections.timeout);
    }
}

#[cfg(test)]
mod tests;
