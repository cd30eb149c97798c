//! Decides whether a node may leave the cluster, without harm to the control store.
//!
//! One row of the control store has all *permits*, and changes only by compare-and-swap. A node needs a permit to end its drain, and a
//! leader needs one to give or take a vote. A permit expires with its node.
//!
//! Invariants:
//! - Each shard has a majority of healthy voters without the nodes that may leave.
//! - No vote is given to a living node, or taken from one, while a node may leave.

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::{
    replica::{Addresses, MembershipChange, ReplicaId},
    NodeId,
};
use serde::{Deserialize, Serialize};

use super::{replica_of, Roster};

/// The row of the permits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permits {
    /// The nodes that may leave.
    leaving: Vec<NodeId>,
    /// The nodes with a leader that may change voters. They keep the permit until the list of voters has the change.
    changing: Vec<NodeId>,
}

/// Why a node may not leave now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// A shard has no majority even with the node.
    NoMajority,
    /// A shard has too few voters to spare one.
    TooFewVoters,
    /// Other voters are lost, or not healthy.
    UnhealthyVoters,
    /// This other node leaves first.
    OtherLeaves(NodeId),
    VotersChange,
}

impl Hindrance {
    /// Whether the majority is safer if a node waits that must end soon in any case.
    #[must_use]
    pub fn is_worth_waiting(self) -> bool {
        !matches!(self, Self::NoMajority | Self::TooFewVoters)
    }
}

/// The voters of each shard, and its healthy replicas.
pub struct Quorums<'a> {
    pub voters: &'a [Addresses],
    pub healthy: &'a [SortedSet<ReplicaId>],
}

impl Quorums<'_> {
    /// Whether each shard has a majority of healthy voters without the replicas that are `gone`.
    fn survives_without(&self, gone: &[ReplicaId]) -> bool {
        self.voters.iter().zip(self.healthy).all(|(voters, healthy)| {
            let left = voters.keys().filter(|voter| healthy.contains(*voter) && !gone.contains(voter));
            left.count() > voters.len() / 2
        })
    }

    /// Whether each shard keeps a majority without `node`, and without the `leaving` nodes.
    ///
    /// # Errors
    /// The most lasting hindrance.
    pub fn can_spare(&self, node: NodeId, leaving: &[NodeId]) -> Result<(), Hindrance> {
        let own = replica_of(node);
        // A node that has just started knows no voters yet.
        if self.voters.is_empty() || !self.survives_without(&[]) {
            return Err(Hindrance::NoMajority);
        }
        if self.voters.iter().any(|voters| voters.len() < 3 && voters.contains_key(&own)) {
            return Err(Hindrance::TooFewVoters);
        }
        let mut gone = vec![own];
        if !self.survives_without(&gone) {
            return Err(Hindrance::UnhealthyVoters);
        }
        for other in leaving.iter().filter(|other| **other != node) {
            gone.push(replica_of(*other));
            if !self.survives_without(&gone) {
                return Err(Hindrance::OtherLeaves(*other));
            }
        }
        Ok(())
    }
}

impl Permits {
    /// Removes the permits of the nodes for which `keeps` is false.
    pub fn retain(&mut self, mut keeps: impl FnMut(NodeId) -> bool) {
        self.leaving.retain(|node| keeps(*node));
        self.changing.retain(|node| keeps(*node));
    }

    /// Grants the permit to leave, or confirms it. A refusal ends it. `quorums` must be read after this row.
    ///
    /// # Errors
    /// Why the node must stay.
    pub fn request_leave(&mut self, node: NodeId, quorums: &Quorums<'_>) -> Result<(), Hindrance> {
        let verdict = if self.changing.is_empty() {
            quorums.can_spare(node, &self.leaving)
        } else {
            Err(Hindrance::VotersChange)
        };
        if verdict.is_err() {
            self.return_leave(node);
        } else if !self.leaving.contains(&node) {
            self.leaving.push(node);
        }
        verdict
    }

    pub fn return_leave(&mut self, node: NodeId) {
        self.leaving.retain(|other| *other != node);
    }

    /// Returns whether the leaders on this node may change voters.
    pub fn request_change(&mut self, node: NodeId) -> bool {
        if self.leaving.is_empty() && !self.changing.contains(&node) {
            self.changing.push(node);
        }
        self.leaving.is_empty()
    }

    pub fn return_change(&mut self, node: NodeId) {
        self.changing.retain(|other| *other != node);
    }
}

impl Roster<'_> {
    /// Whether a change of a group with these voters could leave it without a majority once a permitted node has left.
    #[must_use]
    pub fn needs_permit(&self, change: &MembershipChange, voters: &[ReplicaId]) -> bool {
        match change {
            MembershipChange::AddVoter(..) => true,
            MembershipChange::Remove(replica) => {
                voters.contains(replica) && self.nodes.iter().any(|(node, _)| replica_of(*node) == *replica)
            }
            MembershipChange::AddLearner(..) => false,
        }
    }
}
