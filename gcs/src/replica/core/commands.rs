//! Commands to a replica: change the group's membership, transfer the leadership, stand for election.
//!
//! A command only starts the change. A membership change is complete once its entry is committed.
//!
//! Invariants: there is one membership change at a time; the leader is never removed.

use raft::eraftpb::{ConfChange, ConfChangeType};
use thiserror::Error;

use super::{ready, ReplicaCore};
use crate::replica::{MembershipChange, ReplicaId};

/// Why the membership cannot be changed now.
#[derive(Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum MembershipError {
    #[error("this replica does not lead its group; ask {leader:?}")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<ReplicaId>,
    },
    /// Another change is not committed yet.
    #[error("another change of the group's members is under way; try again once it is done")]
    UnderWay,
    /// The leader cannot be removed.
    #[error("the leader cannot be taken out; transfer its leadership first")]
    Leader,
    /// The change would leave no voter, or names no member.
    #[error("invalid membership change: {0}")]
    Invalid(&'static str),
}

impl ReplicaCore {
    /// Starts a membership change. `ReplicaEffect::Members` reports its completion. Until then, a new leader can discard the change.
    ///
    /// # Errors
    /// [`MembershipError`].
    pub fn change_members(&mut self, change: &MembershipChange) -> Result<(), MembershipError> {
        if !self.leads() {
            return Err(MembershipError::NotLeader { leader: self.leadership.leader() });
        }
        if self.raw.raft.has_pending_conf() {
            return Err(MembershipError::UnderWay);
        }
        let mut addresses = self.position.addresses.clone();
        let mut raft_change = ConfChange::default();
        let (kind, id) = match change {
            MembershipChange::AddLearner(id, address) => {
                if self.position.members.voters.contains(&id.0) {
                    return Err(MembershipError::Invalid("it votes already"));
                }
                addresses.insert(*id, address.clone());
                (ConfChangeType::AddLearnerNode, id)
            }
            MembershipChange::AddVoter(id, address) => {
                addresses.insert(*id, address.clone());
                (ConfChangeType::AddNode, id)
            }
            MembershipChange::Remove(id) if *id == self.config.id => return Err(MembershipError::Leader),
            MembershipChange::Remove(id) => {
                let former_address = addresses.remove(id);
                if former_address.is_none() {
                    return Err(MembershipError::Invalid("it is not a member"));
                }
                (ConfChangeType::RemoveNode, id)
            }
        };
        if id.0 == 0 {
            return Err(MembershipError::Invalid("a replica's id is not zero"));
        }
        raft_change.set_change_type(kind);
        raft_change.node_id = id.0;
        let context = ready::pack_addresses(&addresses);
        self.raw.propose_conf_change(context, raft_change).map_err(|_| MembershipError::UnderWay)
    }

    /// Transfers the leadership to `to`, or to the replica with the most complete log. Called before a shutdown, to avoid an
    /// election timeout. Does nothing if this replica does not lead or has no peers.
    pub fn transfer_leadership(&mut self, to: Option<ReplicaId>) {
        if !self.leadership.leads() {
            return;
        }
        let raft = &self.raw.raft;
        let others = self.position.members.voters.iter().copied().filter(|id| *id != self.config.id.0);
        let matched = |id: &u64| raft.prs().get(*id).map_or(0, |progress| progress.matched);
        let successor = match to {
            Some(to) => Some(to.0),
            None => others.max_by_key(matched),
        };
        if let Some(successor) = successor {
            self.raw.transfer_leader(successor);
        }
    }

    /// Stands for election now: for tests, and for callers that know that there is no leader.
    pub fn stand(&mut self) {
        self.campaign();
    }
}
