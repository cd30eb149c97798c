//! Decides whether a node may leave the cluster, without harm to the control store.
//!
//! One row of the control store has all *permits*, and changes only by compare-and-swap. A node needs a permit to finish its drain, and a
//! leader needs one to add or remove a voter. A permit expires with its node.
//!
//! Invariants:
//! - Each shard has a majority of healthy voters, not counting the nodes that have a permit to leave.
//! - While any node has a permit to leave, no voter is added or removed on a live node.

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
    /// The nodes on which a leader may change voters. Each node keeps its permit until the list of voters shows the change.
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
    /// Whether a node that must end soon in any case makes the majority safer by waiting.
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
    /// The hindrance that is expected to last longest.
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

    /// Grants or confirms the permit to leave. A refusal withdraws an existing permit. `quorums` must be read after this row.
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

    /// Grants the permit to change voters, unless some node has a permit to leave. Returns whether the leaders on `node` may change voters.
    pub fn request_change(&mut self, node: NodeId) -> bool {
        if !self.leaving.is_empty() {
            return false;
        }
        if !self.changing.contains(&node) {
            self.changing.push(node);
        }
        true
    }

    pub fn return_change(&mut self, node: NodeId) {
        self.changing.retain(|other| *other != node);
    }
}

impl Roster<'_> {
    /// Whether `change` could cost a group with these `voters` its majority, once a node with a permit has left.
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
