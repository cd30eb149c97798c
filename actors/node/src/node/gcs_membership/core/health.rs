//! Judges which replicas of the control store are healthy. The status, the checks, the metrics and each drain use this one judgement.
//!
//! Each replica reports whether it works, and the leader reports the replicas that do not keep up. A voter is *healthy* if its node is
//! connected and neither report shows a problem. So a replica with a full disk or a frozen process counts as lost, even if connected.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::ReplicaReport;
use actinic_gcs::replica::{ReplicaId, ReplicaStatus};

/// The rounds for which a replica may lack a leader or committed entries: 2 s. An election or a slow write takes less.
const PATIENCE_ROUNDS: u32 = 10;
/// The rounds for which a replica must stay open after a failure: 5 s. A replica with a full disk opens, and fails again a second later.
const RECOVERY_ROUNDS: u32 = 25;

/// The log index that a follower must reach next, and the number of rounds for which the follower has failed to reach it.
#[derive(Default)]
struct Goal {
    index: u64,
    rounds: u32,
}

/// Follows one replica from round to round.
#[derive(Default)]
pub struct ProgressWatch {
    leaderless_rounds: u32,
    recovery_rounds_left: u32,
    /// The goal of each follower. Empty unless this replica leads.
    goals: SortedMap<ReplicaId, Goal>,
}

impl ProgressWatch {
    /// The report of this round. A replica that is not open has no `status`.
    pub fn report(&mut self, shard: usize, status: Option<&ReplicaStatus>, has_failed: bool) -> ReplicaReport {
        let is_closed = has_failed && status.is_none();
        self.recovery_rounds_left =
            if is_closed { RECOVERY_ROUNDS } else { self.recovery_rounds_left.saturating_sub(1) };
        let has_leader = status.is_some_and(|status| status.leader.is_some());
        self.leaderless_rounds = if has_leader { 0 } else { self.leaderless_rounds.saturating_add(1) };
        let leading = if let Some(status) = status
            && status.leads
        {
            let lagging = self.track_followers(status);
            Some((status.term, lagging))
        } else {
            self.goals.clear();
            None
        };
        let is_working = self.recovery_rounds_left == 0 && self.leaderless_rounds < PATIENCE_ROUNDS;
        ReplicaReport { shard, is_working, leading }
    }

    /// Updates the goal of each follower for this round. Returns the followers that have missed their goal for too many rounds.
    fn track_followers(&mut self, leader: &ReplicaStatus) -> Vec<ReplicaId> {
        self.goals.retain(|replica, _| leader.voters.contains(replica));
        let mut lagging = Vec::new();
        for (replica, matched) in &leader.matched {
            if *replica == leader.id || !leader.voters.contains(replica) {
                continue;
            }
            let goal = self.goals.entry(*replica).or_default();
            let is_silent = leader.silent.contains(replica);
            let has_reached = !is_silent && *matched >= goal.index;
            goal.rounds = if has_reached { 0 } else { goal.rounds.saturating_add(1) };
            // A silent follower that answers again must get all entries that were committed meanwhile.
            if has_reached || is_silent {
                goal.index = leader.committed;
            }
            if goal.rounds >= PATIENCE_ROUNDS {
                lagging.push(*replica);
            }
        }
        lagging
    }
}

/// The healthy replicas of a shard. `connected` has the latest reports of this node, and of each live node that this node can reach.
#[must_use]
pub fn healthy_replicas(shard: usize, connected: &[(ReplicaId, &[ReplicaReport])]) -> SortedSet<ReplicaId> {
    let of_shard = connected.iter().flat_map(|(_, reports)| *reports).filter(|report| report.shard == shard);
    let latest_leader = of_shard.filter_map(|report| report.leading.as_ref()).max_by_key(|(term, _)| *term);
    let mut healthy = SortedSet::new();
    for (replica, reports) in connected {
        let has_failed = reports.iter().any(|report| report.shard == shard && !report.is_working);
        let lags = latest_leader.is_some_and(|(_, lagging)| lagging.contains(replica));
        if !has_failed && !lags {
            healthy.insert(*replica);
        }
    }
    healthy
}
