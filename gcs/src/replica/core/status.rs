//! The observable status of a replica.

use serde::{Deserialize, Serialize};

use super::ReplicaCore;
use crate::replica::{Addresses, ReplicaId};

#[derive(Clone, Debug, PartialEq)]
pub struct ReplicaStatus {
    pub id: ReplicaId,
    pub term: u64,
    /// The leader, if this replica knows it.
    pub leader: Option<ReplicaId>,
    /// Whether this replica leads.
    pub leads: bool,
    /// The last entry in the log.
    pub last: u64,
    /// The last committed entry.
    pub committed: u64,
    /// The last entry that the disk has applied.
    pub applied: u64,
    /// The number of log entries in memory.
    pub log_entries: usize,
    /// The size of the log entries in memory.
    pub log_bytes: usize,
    /// Writes that are not in an entry yet, and reads that wait at the leader.
    pub waiting: usize,
    /// The members with a vote.
    pub voters: Vec<ReplicaId>,
    /// The members without a vote.
    pub learners: Vec<ReplicaId>,
    /// At the leader: the last log index that each replica is known to have.
    pub matched: Vec<(ReplicaId, u64)>,
    /// At the leader: the replicas that do not answer.
    pub silent: Vec<ReplicaId>,
    /// Counters since the replica was opened.
    pub work: ReplicaWork,
}

/// Whether a group stays available without the member `leaving`: most other voters have all committed entries. The other arguments are
/// fields of the leader's [`ReplicaStatus`].
#[must_use]
pub fn can_spare(leaving: ReplicaId, voters: &[ReplicaId], matched: &[(ReplicaId, u64)], committed: u64) -> bool {
    let mut others = 0;
    let mut caught_up = 0;
    for voter in voters.iter().filter(|voter| **voter != leaving) {
        others += 1;
        if matched.iter().any(|(id, index)| id == voter && *index >= committed) {
            caught_up += 1;
        }
    }
    caught_up > others / 2
}

/// Counters of a replica since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaWork {
    /// Syncs of the log.
    pub fsyncs: u64,
    /// Durable log entries.
    pub entries: u64,
    /// Writes of clients that this replica put into entries as the leader.
    pub writes: u64,
}

impl ReplicaCore {
    /// A snapshot of the status.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        let raft = &self.raw.raft;
        let to_replica_ids = |numbers: &[u64]| numbers.iter().copied().map(ReplicaId).collect();
        let mut matched: Vec<_> = raft.prs().iter().map(|(id, progress)| (ReplicaId(*id), progress.matched)).collect();
        matched.sort_unstable();
        let replicas = matched.iter().map(|(id, _)| *id);
        let silent = replicas.filter(|id| self.leadership.is_silent(id.0, self.config.election_ticks)).collect();
        ReplicaStatus {
            silent,
            id: self.config.id,
            term: raft.term,
            leader: self.leadership.leader(),
            leads: self.leadership.leads(),
            last: raft.raft_log.last_index(),
            committed: raft.raft_log.committed,
            applied: self.applied,
            log_entries: self.raw.store().len(),
            log_bytes: self.raw.store().bytes(),
            waiting: self.writes.len() + self.reads.len(),
            voters: to_replica_ids(&self.position.members.voters),
            learners: to_replica_ids(&self.position.members.learners),
            matched: if self.leadership.leads() { matched } else { Vec::new() },
            work: self.work,
        }
    }

    #[must_use]
    pub fn leader(&self) -> Option<ReplicaId> {
        self.leadership.leader()
    }

    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.position.addresses
    }
}
