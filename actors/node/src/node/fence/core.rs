//! Decides what a node does while it cannot renew its lease.
//!
//! If a node does not renew its lease, the control store declares it dead when the lease expires, and other nodes take over its
//! work. Its workers must have stopped by then. The node cannot distinguish a network partition from a control store without a majority,
//! so it pauses its workers until the control store answers. The workers keep running only if no unreachable node can lead the control
//! store. That is the case if a majority of the replicas are on nodes that are connected to this node or have provably ended.
//!
//! Invariant: the workers of a node are paused before it can be declared dead, unless the node itself was paused.

use actinic_gcs::Millis;

/// The workers are paused this long before the lease expires.
const MARGIN_MS: u64 = 1_000;
/// A longer gap between two checks means that the node was paused, by Ctrl-Z or a debugger. The excess does not count as waiting time.
const CHECK_MS_MAX: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseHealth {
    /// The lease is valid.
    Good,
    /// The lease has expired, but the control store has no majority to declare the node dead.
    Waits,
    /// The workers must pause: the node may be partitioned.
    CutOff,
    /// The node must end: it has waited too long.
    Abandoned,
}

pub(crate) struct FenceCore {
    lease_ms: u64,
    /// When the last successful renewal was sent.
    renewed: Millis,
    checked: Millis,
    /// How long the node has run since that renewal.
    waited_ms: u64,
    /// Whether the node may have been declared dead since that renewal.
    was_cut_off: bool,
}

impl FenceCore {
    pub(crate) fn new(lease_ms: u64) -> Self {
        Self { lease_ms, renewed: Millis(0), checked: Millis(0), waited_ms: 0, was_cut_off: false }
    }

    /// Records a check at `now`. `renewed` is the time at which the last successful renewal was sent.
    pub(crate) fn on_check(&mut self, now: Millis, renewed: Millis) {
        if renewed != self.renewed {
            self.waited_ms = 0;
        }
        self.waited_ms += now.since(self.checked).min(CHECK_MS_MAX);
        self.checked = now;
        self.renewed = renewed;
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.checked.since(self.renewed) >= self.lease_ms.saturating_sub(MARGIN_MS)
    }

    /// Returns the health of the lease, and records whether the node is cut off. `shards` has, for each shard, the number of voting
    /// replicas and how many of them are on nodes in an unknown state. `shards` matters only if the lease is overdue.
    pub(crate) fn judge(&mut self, wait_ms_max: u64, shards: &[(usize, usize)]) -> LeaseHealth {
        // One shard stores the leases, but this code cannot tell which. So the node is safe only if no shard can have a leader.
        // An empty `shards` means that the voters are unknown, so a leader may exist.
        let may_have_leader = shards.is_empty() || shards.iter().any(|(voters, unknown)| *unknown > voters / 2);
        self.was_cut_off = self.is_overdue() && (self.was_cut_off || may_have_leader);
        if !self.is_overdue() {
            LeaseHealth::Good
        } else if self.waited_ms > wait_ms_max {
            LeaseHealth::Abandoned
        } else if self.was_cut_off {
            LeaseHealth::CutOff
        } else {
            LeaseHealth::Waits
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that has not renewed its lease of 13 s for `seconds`.
    fn after(seconds: u64) -> FenceCore {
        let mut core = FenceCore::new(13_000);
        for second in 0..=seconds {
            core.on_check(Millis(second * 1_000), Millis(0));
        }
        core
    }

    #[test]
    fn an_isolated_node_pauses_before_its_lease_expires() {
        assert_eq!(after(11).judge(60_000, &[(3, 3)]), LeaseHealth::Good);
        for shards in [&[(3, 2)][..], &[(1, 1)], &[(3, 0), (3, 3)]] {
            assert_eq!(after(12).judge(60_000, shards), LeaseHealth::CutOff);
            assert_eq!(after(61).judge(60_000, shards), LeaseHealth::Abandoned);
        }
    }

    #[test]
    fn a_node_that_renews_its_lease_keeps_running() {
        let mut core = after(59);
        core.on_check(Millis(60_000), Millis(59_500));
        assert_eq!(core.judge(60_000, &[]), LeaseHealth::Good);
        for second in 61..100 {
            core.on_check(Millis(second * 1_000), Millis(59_500));
        }
        assert_eq!(core.judge(60_000, &[]), LeaseHealth::CutOff, "the first wait does not count");
    }

    // Guarantee on a cluster: While the control store has provably lost its majority, no node can be declared dead, and workers run on.
    #[test]
    fn a_node_runs_on_for_a_while_if_no_other_can_lead() {
        assert_eq!(after(12).judge(60_000, &[(3, 1)]), LeaseHealth::Waits);
        assert_eq!(after(60).judge(60_000, &[(1, 0)]), LeaseHealth::Waits);
        assert_eq!(after(61).judge(60_000, &[(1, 0)]), LeaseHealth::Abandoned);
    }

    #[test]
    fn a_paused_node_has_time_to_renew_its_lease() {
        let mut core = after(1);
        core.on_check(Millis(3_600_000), Millis(0));
        assert_eq!(core.judge(60_000, &[(1, 0)]), LeaseHealth::Waits);
        assert_eq!(core.judge(60_000, &[(3, 3)]), LeaseHealth::CutOff);
        assert_eq!(core.judge(60_000, &[(3, 0)]), LeaseHealth::CutOff, "only a renewal ends the pause");
    }
}
