//! `BeatCore`: finds the replicas of a service that have fallen silent. On a cluster, the control store declares a host dead instead.
//!
//! In each *round*, a replica raises its count in the storage, reads the directory, and reads all counts, in this order. Only a whole
//! round renews its lease.
//!
//! A lease must outlast two rounds, and a round takes as long as the storage needs. So a replica chooses the length of its lease from its
//! latest rounds, and announces that length in the upper bits of its count. The longer the lease, the longer the other replicas wait.
//!
//! Invariants:
//! - A replica shortens its lease before it announces a shorter one.
//! - A replica measures the silence of others only in its own rounds. So an outage of the storage or a pause removes no other replica.
//! - After the removal of a replica, its count belongs to the last round that can have renewed its lease.

use std::time::Duration;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{ActorId, JobId};

use super::{
    directory::Directory,
    lease::{with_margin, LEASE},
};

/// The time between two rounds.
pub const ROUND: Duration = Duration::from_millis(250);
/// The time between two rounds while partitions move.
pub const ROUND_OF_MOVES: Duration = Duration::from_millis(50);
const LEASE_MAX: Duration = Duration::from_secs(30);
/// The low bits of a count hold the round. The bits above hold the lease in milliseconds.
const ROUND_BITS: u32 = 48;

fn announced_lease(count: Option<u64>) -> Duration {
    let lease_ms = count.unwrap_or(0) >> ROUND_BITS;
    Duration::from_millis(lease_ms).max(LEASE)
}

/// The id of a host of a replica. A replica that was removed joins again with the next `number`.
#[must_use]
pub fn host_id(replica: JobId, number: u64) -> ActorId {
    ActorId(u128::from(replica.0) << 64 | u128::from(number))
}

fn replica_of(host: ActorId) -> JobId {
    JobId((host.0 >> 64) as u32)
}

struct Seen {
    count: Option<u64>,
    since: Duration,
    silence: Duration,
}

pub struct BeatCore {
    own: JobId,
    seen: SortedMap<JobId, Seen>,
    latest_round: Duration,
    lease: Duration,
}

impl BeatCore {
    #[must_use]
    pub fn new(own: JobId) -> Self {
        Self { own, seen: SortedMap::new(), latest_round: Duration::ZERO, lease: LEASE }
    }

    /// The length of the lease that the next round gives.
    #[must_use]
    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// The count for the round with this number.
    #[must_use]
    pub fn count(&self, round: u64) -> u64 {
        let lease_ms = self.lease.as_millis() as u64;
        (lease_ms << ROUND_BITS) | round
    }

    /// Adapts the length of the lease after [`BeatCore::on_round`]. `taken` is the duration of that round.
    pub fn adapt(&mut self, taken: Duration) {
        let mut counts = self.seen.values().filter_map(|seen| seen.count);
        let all_announce_leases = counts.all(|count| (count >> ROUND_BITS) > 0);
        let longest = if all_announce_leases { LEASE_MAX } else { LEASE };
        let needed = 3 * taken + ROUND;
        self.lease = needed.max(self.lease / 2).clamp(LEASE, longest);
    }

    /// A round has ended. Returns the replicas to remove.
    pub fn on_round(&mut self, now: Duration, directory: &Directory, counts: &SortedMap<JobId, u64>) -> Vec<JobId> {
        let passed = now.saturating_sub(self.latest_round).min(self.lease / 2);
        self.latest_round = now;
        let members = directory.members.iter().map(|member| member.job);
        let present = members.chain(directory.dependents.iter().copied());
        let removed = directory.removed_owners().into_iter().map(replica_of);
        let mut before = std::mem::take(&mut self.seen);
        for replica in present.clone().chain(removed) {
            // A replica can be listed twice.
            if self.seen.contains_key(&replica) {
                continue;
            }
            let count = counts.get(&replica).copied();
            let seen = match before.remove(&replica) {
                Some(seen) if seen.count == count => Seen { silence: seen.silence + passed, ..seen },
                _ => Seen { count, since: now, silence: Duration::ZERO },
            };
            self.seen.insert(replica, seen);
        }
        present.filter(|replica| *replica != self.own && self.is_silent(&self.seen[replica])).collect()
    }

    fn is_silent(&self, seen: &Seen) -> bool {
        let lease = announced_lease(seen.count).max(self.lease);
        seen.silence >= lease * 3 / 2
    }

    /// The time by which the lease of `host` has certainly ended. The latest round must have shown that host as removed.
    #[must_use]
    pub fn end_of_lease(&self, host: ActorId) -> Duration {
        let Some(seen) = self.seen.get(&replica_of(host)) else { return Duration::MAX };
        seen.since + with_margin(announced_lease(seen.count))
    }

    /// Whether the count of this replica can be deleted.
    #[must_use]
    pub fn is_forgotten(&self, replica: JobId) -> bool {
        replica != self.own && !self.seen.contains_key(&replica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(core: &mut BeatCore, times_ms: impl Iterator<Item = u64>, count: u64) -> Vec<JobId> {
        let mut directory = Directory::default();
        directory.dependents.extend([JobId(1), JobId(2)]);
        let counts = [(JobId(2), count)].into();
        times_ms.flat_map(|ms| core.on_round(Duration::from_millis(ms), &directory, &counts)).collect()
    }

    #[test]
    fn a_replica_is_removed_after_its_silence() {
        let mut core = BeatCore::new(JobId(1));
        assert_eq!(rounds(&mut core, (0..=1_250).step_by(250), 7), []);
        assert_eq!(rounds(&mut core, (1_500..=2_750).step_by(250), 8), []);
        assert_eq!(rounds(&mut core, [3_000].into_iter(), 8), [JobId(2)]);
        assert_eq!(core.end_of_lease(host_id(JobId(2), 5)), Duration::from_millis(2_700));
    }

    #[test]
    fn the_others_wait_for_the_lease_that_a_slow_replica_announces() {
        let mut slow = BeatCore::new(JobId(2));
        slow.adapt(Duration::from_millis(1_250));
        let mut core = BeatCore::new(JobId(1));
        assert_eq!(rounds(&mut core, (0..6_000).step_by(250), slow.count(1)), []);
        assert_eq!(rounds(&mut core, [6_000].into_iter(), slow.count(1)), [JobId(2)]);
        assert!(core.end_of_lease(host_id(JobId(2), 5)) > slow.lease());
    }

    #[test]
    fn an_outage_of_the_storage_removes_no_replica() {
        assert_eq!(rounds(&mut BeatCore::new(JobId(1)), [0, 250, 60_000, 60_250].into_iter(), 7), []);
    }
}
