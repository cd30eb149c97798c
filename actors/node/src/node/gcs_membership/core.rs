//! Decides which nodes hold the replicas of a shard. It sees the Raft group as its leader does, and the list of live nodes.
//!
//! A node is *fit* for a replica if it has a folder. While no live node has a folder, every node that is not ending is fit. A voter is
//! *absent* if its node has ended and has left a folder, from which the voter can return.
//!
//! The first rule that applies gives the next change:
//!
//! 1. A voter is removed if its node has ended without a folder.
//! 2. A learner is removed if it is not fit or not needed. It becomes a voter once it has caught up. If it never answers, another
//!    node takes its place.
//! 3. If there are too few fit voters, or if it is the shard's turn to move a voter (`spread`), a fit node without a replica starts one.
//!    The replica is added as a learner. The chosen node is the oldest among those with the fewest votes.
//! 4. A voter on a node that is not fit is removed. So is an absent voter that was replaced, and a surplus voter on a node with the
//!    most votes.
//! 5. The leadership goes to the intended leader (`spread`).
//!
//! The intended number of voters is odd. Two replicas would be less available than one.
//!
//! Invariants:
//! - Once all voters have folders, no node without one gets a vote.
//! - A voter with a folder keeps its vote until another voter has replaced it. So the order in which nodes stop does not matter.
//! - A replica becomes a voter only after it has caught up with the leader.
//! - A voter is removed only if a majority of the other voters have all committed entries.
//! - Without a list of nodes, nothing changes.

mod health;
mod permits;
mod spread;

use actinic_actors_base::sorted::{OrderBy, SortedSet};
use actinic_gcs::{
    replica::{can_spare, MembershipChange, ReplicaId, ReplicaStatus},
    NodeId,
};

pub use self::{
    health::{healthy_replicas, ProgressWatch},
    permits::{Hindrance, Permits, Quorums},
    spread::Spread,
};

/// Entries that a learner may lack when it becomes a voter.
const BEHIND_MAX: u64 = 64;

/// The number of rounds (30 s) after which a silent learner without entries is removed. A replica is also silent while it installs a
/// snapshot.
const SILENT_ROUNDS_MAX: u32 = 150;

/// The number of rounds without a step (2 s) before a leader passes its role on. Within this time, an ending node that has handed its
/// shards over is gone.
const CALM_ROUNDS: u32 = 10;

/// The replica id of a node, the same for all shards. A restarted node takes over the replica of its predecessor, and so has the same id.
pub fn replica_of(node: NodeId) -> ReplicaId {
    ReplicaId((node.0 as u64).max(1))
}

/// The intended number of voters if `nodes` nodes can hold a replica.
#[must_use]
pub fn voters_for(wanted: usize, nodes: usize) -> usize {
    let most = wanted.min(nodes).max(1);
    if most.is_multiple_of(2) {
        most - 1
    } else {
        most
    }
}

/// The nodes of the cluster, as the leader's node has last read them.
pub struct Roster<'a> {
    /// The intended number of voters in a cluster with enough nodes.
    pub wanted: usize,
    /// The live nodes with their addresses, the oldest first.
    pub nodes: &'a [(NodeId, String)],
    /// The replica ids of all nodes with a folder, including dead nodes.
    pub in_folders: &'a SortedSet<ReplicaId>,
    /// Whether the leader's node waits to end.
    pub is_ending: bool,
    /// This shard and the voters of all shards, for spreading votes and leaders over the nodes.
    pub spread: Spread<'a>,
}

/// A step towards the intended group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Request a node to start its replica. No effect if the replica already runs.
    Hold(NodeId),
    /// Change the members of the group.
    Change(MembershipChange),
    /// Transfer the leadership, since a leader cannot remove itself.
    Transfer(ReplicaId),
}

#[derive(Default)]
pub struct GcsMembershipCore {
    requested: SortedSet<NodeId>,
    /// The learner that has no entries and does not answer, and the number of rounds for which it has been silent.
    silent: Option<(ReplicaId, u32)>,
    /// The last log index before the learner was added. A matched index up to this one can be from an earlier membership of that replica.
    added_after: u64,
    /// Nodes that could not start a replica.
    refused: SortedSet<NodeId>,
    /// The number of rounds since the last step.
    calm_rounds: u32,
}

impl GcsMembershipCore {
    /// Resets the state when this node no longer leads the shard.
    pub fn on_lost(&mut self) {
        *self = Self::default();
    }

    /// Counts the rounds in a row in which a learner is silent. Returns whether it has been silent for too long.
    fn track_silence(&mut self, learner: ReplicaId, is_silent: bool) -> bool {
        if !is_silent {
            self.silent = None;
            return false;
        }
        let rounds = match self.silent {
            Some((silent, rounds)) if silent == learner => rounds + 1,
            _ => 1,
        };
        self.silent = Some((learner, rounds));
        rounds >= SILENT_ROUNDS_MAX
    }

    /// The next steps for the leader with this `status`.
    pub fn next(&mut self, status: &ReplicaStatus, roster: &Roster<'_>) -> Vec<MembershipStep> {
        self.requested.retain(|requested| roster.nodes.iter().any(|(node, _)| node == requested));
        self.refused.retain(|refused| roster.nodes.iter().any(|(node, _)| node == refused));
        let group = RaftGroup::new(status, roster);
        if roster.wanted == 0 || !group.lives(status.id) {
            return Vec::new();
        }
        let steps = self.change_members(&group);
        if !steps.is_empty() {
            self.calm_rounds = 0;
            return steps;
        }
        self.calm_rounds += 1;
        if self.calm_rounds < CALM_ROUNDS {
            return Vec::new();
        }
        self.calm_rounds = 0;
        match group.intended_leader() {
            Some(leader) => vec![MembershipStep::Transfer(leader)],
            None => Vec::new(),
        }
    }

    fn change_members(&mut self, group: &RaftGroup<'_>) -> Vec<MembershipStep> {
        let is_gone = |voter: &ReplicaId| !group.lives(*voter) && !group.is_absent(*voter);
        if let Some(step) = group.voters().filter(is_gone).find_map(|voter| group.removal(voter)) {
            return vec![step];
        }
        if let Some(learner) = group.status.learners.first() {
            return vec![self.tend_learner(group, *learner)];
        }
        if group.lacks_voters() && group.free().next().is_some() {
            return self.add_learner(group);
        }
        match group.surplus().into_iter().find_map(|voter| group.removal(voter)) {
            Some(step) => vec![step],
            None => Vec::new(),
        }
    }

    fn tend_learner(&mut self, group: &RaftGroup<'_>, learner: ReplicaId) -> MembershipStep {
        let removal = MembershipStep::Change(MembershipChange::Remove(learner));
        let Some((node, address)) = group.fit_node(learner) else { return removal };
        if !group.lacks_voters() {
            return removal;
        }
        let matched = group.matched(learner);
        if group.keeps_up(learner) && matched > self.added_after {
            return MembershipStep::Change(MembershipChange::AddVoter(learner, address.clone()));
        }
        let is_silent = matched == 0 && !group.answers(learner);
        let is_lost = self.track_silence(learner, is_silent);
        if is_lost && group.free().next().is_some() {
            self.refused.insert(*node);
            self.silent = None;
            return removal;
        }
        // The request is repeated, because the node may not have been connected the first time.
        MembershipStep::Hold(*node)
    }

    /// The steps that add a free node as a learner. Nodes that could not start a replica are the last to be tried again.
    fn add_learner(&mut self, group: &RaftGroup<'_>) -> Vec<MembershipStep> {
        if group.free().all(|(node, _)| self.refused.contains(node)) {
            self.refused.clear();
        }
        let Some((node, address)) = group.free().find(|(node, _)| !self.refused.contains(node)) else {
            return Vec::new();
        };
        let is_first_request = self.requested.insert(*node);
        if is_first_request {
            return vec![MembershipStep::Hold(*node)];
        }
        self.added_after = group.status.last;
        let learner = MembershipChange::AddLearner(replica_of(*node), address.clone());
        vec![MembershipStep::Change(learner), MembershipStep::Hold(*node)]
    }
}

/// The members of a Raft group, together with the nodes of the cluster.
struct RaftGroup<'a> {
    status: &'a ReplicaStatus,
    roster: &'a Roster<'a>,
    has_folders: bool,
    /// The fit nodes, one for each replica id, although a restarted node is briefly listed together with its predecessor. The nodes with
    /// the fewest votes in other shards come first, and among them the oldest.
    fit: Vec<&'a (NodeId, String)>,
}

impl<'a> RaftGroup<'a> {
    fn new(status: &'a ReplicaStatus, roster: &'a Roster<'a>) -> Self {
        let has_folders = roster.nodes.iter().any(|(node, _)| roster.in_folders.contains(&replica_of(*node)));
        let mut seen = SortedSet::new();
        let mut fit = Vec::new();
        for listed in roster.nodes {
            let (node, _) = listed;
            let replica = replica_of(*node);
            let is_ending = roster.is_ending && replica == status.id;
            let is_fit = if has_folders { roster.in_folders.contains(&replica) } else { !is_ending };
            if !is_fit {
                continue;
            }
            let is_new = seen.insert(replica);
            if is_new {
                fit.push(listed);
            }
        }
        fit.order_by_key(|(node, _)| roster.spread.other_votes(replica_of(*node)));
        Self { status, roster, has_folders, fit }
    }

    fn voters(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.status.voters.iter().copied()
    }

    fn lives(&self, replica: ReplicaId) -> bool {
        self.roster.nodes.iter().any(|(node, _)| replica_of(*node) == replica)
    }

    fn answers(&self, replica: ReplicaId) -> bool {
        !self.status.silent.contains(&replica)
    }

    fn matched(&self, replica: ReplicaId) -> u64 {
        self.status.matched.iter().find(|(id, _)| *id == replica).map_or(0, |(_, matched)| *matched)
    }

    fn keeps_up(&self, replica: ReplicaId) -> bool {
        self.answers(replica) && self.status.last.saturating_sub(self.matched(replica)) <= BEHIND_MAX
    }

    /// The other voter that should lead, if it can.
    fn intended_leader(&self) -> Option<ReplicaId> {
        let leader = self.roster.spread.leader()?;
        if !self.roster.spread.lists(&self.status.voters) || leader == self.status.id {
            return None;
        }
        let can_lead = self.fit_node(leader).is_some() && self.keeps_up(leader);
        can_lead.then_some(leader)
    }

    /// Whether one of the voters should move to another node. Only voters with a folder move, since any other voter ends with its node.
    fn moves_a_voter(&self) -> bool {
        let fit: Vec<ReplicaId> = self.fit.iter().map(|(node, _)| replica_of(*node)).collect();
        let Roster { spread, wanted, .. } = self.roster;
        self.has_folders && spread.lists(&self.status.voters) && spread.is_next_to_move(&fit, *wanted)
    }

    fn is_absent(&self, replica: ReplicaId) -> bool {
        self.has_folders && self.roster.in_folders.contains(&replica) && !self.lives(replica)
    }

    fn fit_node(&self, replica: ReplicaId) -> Option<&'a (NodeId, String)> {
        self.fit.iter().copied().find(|(node, _)| replica_of(*node) == replica)
    }

    /// The fit nodes without a member, in the order of preference.
    fn free(&self) -> impl Iterator<Item = &'a (NodeId, String)> + '_ {
        let is_member = |replica| self.status.voters.contains(&replica) || self.status.learners.contains(&replica);
        self.fit.iter().copied().filter(move |(node, _)| !is_member(replica_of(*node)))
    }

    fn intended_voter_count(&self) -> usize {
        let absent_voters = self.voters().filter(|voter| self.is_absent(*voter)).count();
        voters_for(self.roster.wanted, self.fit.len() + absent_voters)
    }

    fn lacks_voters(&self) -> bool {
        let fit_voters = self.voters().filter(|voter| self.fit_node(*voter).is_some()).count();
        fit_voters < self.intended_voter_count() || self.moves_a_voter()
    }

    /// The candidates for removal among the voters, in the order of preference.
    fn surplus(&self) -> Vec<ReplicaId> {
        let is_unfit = |voter: &ReplicaId| self.fit_node(*voter).is_none() && !self.is_absent(*voter);
        let mut surplus: Vec<ReplicaId> = self.voters().filter(is_unfit).collect();
        let fit_or_absent = self.status.voters.len() - surplus.len();
        // A group of two voters keeps both, so that a second copy of the data exists.
        let voters_to_keep = self.intended_voter_count().max(2).min(self.roster.wanted);
        if fit_or_absent > voters_to_keep {
            surplus.extend(self.voters().filter(|voter| self.is_absent(*voter)));
        }
        if fit_or_absent > self.roster.wanted {
            // In reverse order, the nodes with the most votes in other shards come first.
            let fit = self.fit.iter().rev().map(|(node, _)| replica_of(*node));
            let mut busiest: Vec<ReplicaId> = fit.filter(|replica| self.status.voters.contains(replica)).collect();
            let other_votes = |replica: &ReplicaId| self.roster.spread.other_votes(*replica);
            let most_votes = busiest.first().map(other_votes);
            busiest.retain(|replica| Some(other_votes(replica)) == most_votes);
            // The leader is removed only if no other voter is as busy, and never before an absent voter.
            let may_remove_leader = busiest.len() == 1 && surplus.is_empty();
            surplus.extend(busiest.into_iter().filter(|replica| may_remove_leader || *replica != self.status.id));
        }
        surplus
    }

    /// The step towards the removal of a voter; `None` while the majority needs that voter.
    fn removal(&self, voter: ReplicaId) -> Option<MembershipStep> {
        let status = self.status;
        if voter == status.id {
            let is_heir =
                |other: &ReplicaId| *other != voter && self.fit_node(*other).is_some() && self.answers(*other);
            return self.voters().find(is_heir).map(MembershipStep::Transfer);
        }
        let keeps_majority = can_spare(voter, &status.voters, &status.matched, status.committed);
        keeps_majority.then_some(MembershipStep::Change(MembershipChange::Remove(voter)))
    }
}

#[cfg(test)]
mod tests;
