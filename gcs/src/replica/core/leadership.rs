//! Tracks the leader as last reported to the shell. At a leader, it also tracks which replicas answer, and when to check node leases.

use raft::ProgressTracker;

use crate::{replica::ReplicaId, sorted::SortedMap, Millis};

/// The interval of the checks for expired node leases.
const LEASES_EVERY_MS: u64 = 500;
/// The time for which a leader ignores expired leases after it was elected or paused: until then, nodes could not renew their leases.
const LEASE_GRACE_MS: u64 = 8_000;
/// A gap between two checks that is longer than this counts as a pause.
const PAUSE_MS_MIN: u64 = 3_000;
/// A replica is silent after this number of election timeouts without an answer.
const SILENT_TIMEOUTS: usize = 2;

#[derive(Default)]
pub(super) struct Leadership {
    leader: Option<ReplicaId>,
    leads: bool,
    /// The time of the last check of the node leases. During a grace period, this is the end of that period.
    leases_checked: Millis,
    /// By replica: the ticks since its last answer.
    unanswered: SortedMap<u64, usize>,
}

impl Leadership {
    /// The leader, if it is known.
    pub(super) fn leader(&self) -> Option<ReplicaId> {
        self.leader
    }

    /// Whether this replica leads.
    pub(super) fn leads(&self) -> bool {
        self.leads
    }

    /// Records the leader that Raft reports. Returns `None` if nothing has changed, otherwise whether this replica has lost the leadership.
    pub(super) fn on_leader(&mut self, now: Millis, leader: Option<ReplicaId>, leads: bool) -> Option<bool> {
        if leader == self.leader && leads == self.leads {
            return None;
        }
        let has_lost_leadership = self.leads && !leads;
        self.leader = leader;
        self.leads = leads;
        self.unanswered.clear();
        if leads {
            self.leases_checked = now.after(LEASE_GRACE_MS);
        }
        Some(has_lost_leadership)
    }

    /// A tick at the leader. Raft marks a replica as active when the replica answers, and clears all marks once per election timeout.
    pub(super) fn on_tick(&mut self, replicas: &ProgressTracker) {
        self.unanswered.retain(|id, _| replicas.get(*id).is_some());
        for (id, progress) in replicas.iter() {
            let ticks = self.unanswered.entry(*id).or_default();
            *ticks = if progress.recent_active { 0 } else { *ticks + 1 };
        }
    }

    /// Whether a replica does not answer this leader.
    pub(super) fn is_silent(&self, replica: u64, election_ticks: usize) -> bool {
        self.unanswered.get(&replica).is_some_and(|ticks| *ticks >= SILENT_TIMEOUTS * election_ticks)
    }

    /// Whether to check the leases now. If so, the check counts as done.
    ///
    /// A long gap since the last check starts a grace period. The gap means that this process was paused, or that the clock was set
    /// forward. The nodes are alive then, but their renewals have not been processed yet.
    pub(super) fn is_lease_check_due(&mut self, now: Millis) -> bool {
        let gap = now.since(self.leases_checked);
        if !self.leads || gap < LEASES_EVERY_MS {
            return false;
        }
        let was_paused = gap > PAUSE_MS_MIN;
        self.leases_checked = if was_paused { now.after(LEASE_GRACE_MS) } else { now };
        !was_paused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee on a cluster: No node is declared dead because the leader of the control store was paused, or because the clock of its
    // machine was set.
    // Also tested by `the_clock_follows_forward_steps_and_ignores_backward_steps`.
    #[test]
    fn leases_are_not_checked_right_after_an_election_or_a_pause() {
        const HOUR: u64 = 3_600_000;
        let mut leadership = Leadership::default();
        assert_eq!(leadership.on_leader(Millis(0), Some(ReplicaId(1)), true), Some(false));
        let mut due_at = |now| leadership.is_lease_check_due(Millis(now));
        assert_eq!([8_000, 9_000, 9_100, 9_500].map(&mut due_at), [false, true, false, true]);
        let resumed = 9_500 + HOUR;
        assert_eq!(
            [0, 500, 8_000, 8_500, 9_000].map(|after| due_at(resumed + after)),
            [false, false, false, true, true]
        );
    }
}
