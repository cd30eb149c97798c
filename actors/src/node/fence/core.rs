//! Decides whether a node that cannot renew its lease may continue.
//!
//! If a node does not renew its lease, the control store declares it dead when the lease expires, and other nodes take over its
//! work. The node must have ended by then. It cannot distinguish a network partition from a control store without a majority. But
//! it can rule out that another node leads the control store: that is so if a majority of replicas are on nodes to which it is
//! connected or that have provably ended. Then no node can be declared dead, and work continues for a while.
//!
//! A process can be paused, by Ctrl-Z or a debugger. When it continues, it gets [`RESUME_MS`] to renew its lease.
//!
//! Invariant: a node that could be declared dead is ended before that can happen, unless it was paused.

use actinic_gcs::Millis;

/// Duration of a lease in milliseconds.
pub(crate) const LEASE_MS: u64 = 13_000;
/// Time since the last successful renewal after which a possibly partitioned node ends. It allows for a cut of eight seconds: the
/// last renewal is a second older than the cut, and the next one needs a new connection and perhaps an election.
pub(crate) const FENCE_MS: u64 = 12_000;
/// Time for which nodes continue without a majority of the control store.
pub(crate) const AWAY_MS_MAX: u64 = 60_000;
/// If a check is late by this time, the process was paused.
const PAUSE_MS_MIN: u64 = 2_000;
/// Time after a pause in which the node is not judged, so that it can renew its lease.
const RESUME_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseHealth {
    /// The lease is valid.
    Good,
    /// The lease has expired, but the control store has no majority to declare the node dead.
    Waits,
    /// The node must end: it may be partitioned.
    CutOff,
    /// The node must end: the control store has been without a majority for too long.
    Abandoned,
}

/// The end of the latest pause. `due` is when this check should have run, `previous` the end of the pause before.
///
/// Only a pause after a successful renewal counts. Otherwise, a node that is cut off and often late would never end.
pub(crate) fn resumed(now: Millis, due: Millis, previous: Millis, renewed: Millis) -> Millis {
    match now.since(due) >= PAUSE_MS_MIN && renewed >= previous {
        true => now,
        false => previous,
    }
}

/// `renewed` is the time at which the last successful renewal was sent, and `resumed` the end of the last pause. `shards` has the
/// number of voting replicas of each shard, and how many of them are on nodes in an unknown state.
pub(crate) fn judge(now: Millis, renewed: Millis, resumed: Millis, shards: &[(usize, usize)]) -> LeaseHealth {
    if now.since(renewed) < FENCE_MS || now.since(resumed) < RESUME_MS {
        return LeaseHealth::Good;
    }
    // One shard stores the leases. Which one is not known here, so all must be without a possible majority.
    if shards.is_empty() || shards.iter().any(|(voters, unknown)| *unknown > voters / 2) {
        return LeaseHealth::CutOff;
    }
    if now.since(renewed.max(resumed)) > AWAY_MS_MAX {
        return LeaseHealth::Abandoned;
    }
    LeaseHealth::Waits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(overdue_ms: u64, shards: &[(usize, usize)]) -> LeaseHealth {
        judge(Millis(1_000_000 + overdue_ms), Millis(1_000_000), Millis(0), shards)
    }

    #[test]
    fn a_node_that_renews_its_lease_keeps_running() {
        assert_eq!(after(FENCE_MS - 1, &[(3, 3)]), LeaseHealth::Good);
    }

    #[test]
    fn an_isolated_node_ends_before_its_lease_expires() {
        assert_eq!(after(FENCE_MS, &[(3, 2)]), LeaseHealth::CutOff);
        assert_eq!(after(FENCE_MS, &[(1, 1)]), LeaseHealth::CutOff);
        assert_eq!(after(FENCE_MS, &[(3, 0), (3, 3)]), LeaseHealth::CutOff);
        const { assert!(FENCE_MS < LEASE_MS && LEASE_MS < crate::net::session::SUSPENDED_MS_MAX) };
    }

    #[test]
    fn a_node_runs_on_for_a_while_if_no_other_can_lead() {
        assert_eq!(after(FENCE_MS, &[(3, 1)]), LeaseHealth::Waits);
        assert_eq!(after(AWAY_MS_MAX, &[(1, 0)]), LeaseHealth::Waits);
        assert_eq!(after(AWAY_MS_MAX + 1, &[(1, 0)]), LeaseHealth::Abandoned);
    }

    #[test]
    fn a_paused_node_has_time_to_renew_its_lease() {
        let (renewed, due, now) = (Millis(1_000), Millis(1_200), Millis(3_600_000));
        assert_eq!(resumed(Millis(due.0 + PAUSE_MS_MIN - 1), due, Millis(0), renewed), Millis(0), "only late");
        let end = resumed(now, due, Millis(0), renewed);
        assert_eq!(end, now);
        let later = |millis: u64, shard| judge(Millis(now.0 + millis), renewed, end, &[shard]);
        assert_eq!(later(0, (1, 0)), LeaseHealth::Good);
        assert_eq!(later(RESUME_MS - 1, (3, 3)), LeaseHealth::Good);
        assert_eq!(later(RESUME_MS, (3, 3)), LeaseHealth::CutOff);
        assert_eq!(later(AWAY_MS_MAX, (1, 0)), LeaseHealth::Waits, "the pause does not count");
        assert_eq!(later(AWAY_MS_MAX + 1, (1, 0)), LeaseHealth::Abandoned);
        let again = Millis(now.0 + 10_000);
        assert_eq!(resumed(again, now, end, renewed), end, "not renewed since the last pause");
    }
}
