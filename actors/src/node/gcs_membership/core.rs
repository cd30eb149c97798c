//! Decides which nodes hold the replicas of a shard. It sees the Raft group as its leader does, and the list of live nodes.
//!
//! The first rule that applies gives the next change:
//!
//! 1. A member on a dead node is removed.
//! 2. A learner that has caught up becomes a voter.
//! 3. A learner that has never answered is removed if another node could take its place. Its node cannot start a replica.
//! 4. If there are too few members, the oldest node without a replica starts one, which is added as a learner. Nodes that could not
//!    start one are the last to be tried again.
//!
//! The intended number of voters is odd and at most the number of nodes. Two replicas would be less available than one.
//!
//! Invariants:
//! - A voter on a live node is never removed.
//! - A replica becomes a voter only after it has caught up with the leader.
//! - Without a list of nodes, nothing changes.

use std::collections::BTreeSet;

use actinic_gcs::{
    replica::{MembershipChange, ReplicaId, ReplicaStatus},
    NodeId,
};

/// Entries that a learner may lack when it becomes a voter.
const BEHIND_MAX: u64 = 64;

/// Rounds without an answer after which a learner without entries is removed: 30 s. A replica does not answer while it installs a
/// snapshot, either.
const SILENT_ROUNDS_MAX: u32 = 150;

/// The replica id of a node, the same for all shards. A restarted node has that of its predecessor, with its replica.
pub(crate) fn replica_of(node: NodeId) -> ReplicaId {
    ReplicaId((node.0 as u64).max(1))
}

/// A step towards the intended group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipStep {
    /// Request a node to start its replica. No effect if it runs.
    Hold(NodeId),
    /// Change the members of the group.
    Change(MembershipChange),
}

#[derive(Default)]
pub(crate) struct GcsMembershipCore {
    requested: BTreeSet<NodeId>,
    /// The learner that has no entries and does not answer, and the number of rounds for which this is so.
    silent: Option<(ReplicaId, u32)>,
    /// Nodes that could not start a replica.
    refused: BTreeSet<NodeId>,
}

impl GcsMembershipCore {
    /// This node no longer leads the shard.
    pub(crate) fn on_lost(&mut self) {
        *self = Self::default();
    }

    /// Whether a learner does not answer for too long.
    fn is_lost(&mut self, learner: ReplicaId, is_silent: bool) -> bool {
        let before = self.silent.take().filter(|(silent, _)| *silent == learner).map_or(0, |(_, rounds)| rounds);
        self.silent = is_silent.then_some((learner, before + 1));
        is_silent && before + 1 >= SILENT_ROUNDS_MAX
    }

    /// The next steps, for `wanted` voters and the leader's `status`. `nodes` are the live nodes with their addresses, the oldest
    /// first.
    pub(crate) fn next(
        &mut self,
        wanted: usize,
        status: &ReplicaStatus,
        nodes: &[(NodeId, String)],
    ) -> Vec<MembershipStep> {
        self.requested.retain(|requested| nodes.iter().any(|(node, _)| node == requested));
        self.refused.retain(|refused| nodes.iter().any(|(node, _)| node == refused));
        let lives = |replica: &ReplicaId| nodes.iter().any(|(node, _)| replica_of(*node) == *replica);
        if !lives(&status.id) {
            return Vec::new();
        }
        let members: Vec<ReplicaId> = status.voters.iter().chain(&status.learners).copied().collect();
        if let Some(dead) = members.iter().find(|replica| !lives(replica)) {
            return vec![MembershipStep::Change(MembershipChange::Remove(*dead))];
        }
        let is_free = |node: &NodeId| !members.contains(&replica_of(*node));
        let address = |replica: ReplicaId| nodes.iter().find(|(node, _)| replica_of(*node) == replica);
        if let Some((node, address)) = status.learners.first().and_then(|learner| address(*learner)) {
            let replica = replica_of(*node);
            let matched = status.matched.iter().find(|(id, _)| *id == replica).map_or(0, |(_, matched)| *matched);
            if matched > 0 && matched + BEHIND_MAX >= status.last {
                return vec![MembershipStep::Change(MembershipChange::AddVoter(replica, address.clone()))];
            }
            let is_lost = self.is_lost(replica, matched == 0 && status.silent.contains(&replica));
            if is_lost && nodes.iter().any(|(node, _)| is_free(node)) {
                self.refused.insert(*node);
                self.silent = None;
                return vec![MembershipStep::Change(MembershipChange::Remove(replica))];
            }
            // Repeated, because the node may not have been connected at the first request.
            return vec![MembershipStep::Hold(*node)];
        }
        let most = wanted.min(nodes.len()).max(1);
        let aim = most - usize::from(most.is_multiple_of(2));
        if members.len() >= aim {
            return Vec::new();
        }
        if nodes.iter().all(|(node, _)| !is_free(node) || self.refused.contains(node)) {
            self.refused.clear();
        }
        let is_candidate = |node: &NodeId| is_free(node) && !self.refused.contains(node);
        let Some((node, address)) = nodes.iter().find(|(node, _)| is_candidate(node)) else { return Vec::new() };
        if self.requested.insert(*node) {
            return vec![MembershipStep::Hold(*node)];
        }
        let learner = MembershipChange::AddLearner(replica_of(*node), address.clone());
        vec![MembershipStep::Change(learner), MembershipStep::Hold(*node)]
    }
}

#[cfg(test)]
mod tests;
