//! Decides whether a job may get a further actor or bundle while other jobs wait.
//!
//! The resources of actors and bundles are *pinned*: no recall frees them. If a new actor or bundle replaced each one that ends, a wider
//! demand would wait for ever. So new actors and bundles leave the free resources to a waiting demand or group of another job. Tasks
//! may still use those resources.
//!
//! - The waiting job must have a higher priority, or an equal priority and less [past use](super::past_use).
//! - An actor may never end, or may wait for a new actor. So the missing resources must belong to tasks, or to *recent* actors and bundles.
//! - Actors and bundles are recent for [`EXPECT_MS_MAX`], or for a longer time that the node has [learned](super::patience). During a
//!   reservation of [`starvation`], all actors and bundles that began since the previous reservation are recent, too.
//! - A group gets free resources only after a round trip to its global scheduler. So even tasks leave these resources free for a moment.
//! - Older work is *lasting*. The node reports lasting work, since a group that waits for such work gains nothing from idle resources
//!   on other nodes.

use actinic_actors_base::placement::starvation;
use actinic_actors_wire::protocol::{
    placement_groups::{GroupJob, Obstacle, Outlook},
    JobShare,
};
use actinic_gcs::{resources::GPU, JobId, Millis, PlacementGroupId, ResourceSet};

use super::{
    bundles::group_of,
    fair_share::{summed_by_job, EXPECT_MS_MAX, URGENT_EXPECT_MS_MAX},
    room::REPEAT_MS_MAX,
    LocalSchedulerCore,
};

/// The number of different waiting demands that are examined.
const WAITERS_MAX: usize = 16;
/// The upper limit of a learned [patience](super::patience).
const PATIENCE_MS_MAX: u64 = 3_600_000;

/// A placement group that waits for resources of this node.
pub(super) struct WaitingGroup {
    pub(super) id: PlacementGroupId,
    pub(super) share: JobShare,
    pub(super) resources: ResourceSet,
    since: Millis,
    /// When the resources were first free. The group may still wait for other nodes.
    fits_since: Option<Millis>,
    is_blocked_elsewhere: bool,
    /// How long resources may be held for the group.
    patience_ms: u64,
    pub(super) expires: Millis,
}

/// The resources of an actor or a bundle.
pub(super) struct Pinned<'a> {
    pub(super) job: JobId,
    pub(super) share: JobShare,
    pub(super) resources: &'a ResourceSet,
    pub(super) since: Millis,
}

/// A demand or group for which a job may have to leave room.
struct Waiter<'a> {
    /// The waiting job and its priority.
    rival: (JobId, i32),
    demand: &'a ResourceSet,
    since: Millis,
}

/// The waiting time at which the reservation before the present one began. `None` between reservations.
fn previous_reservation_ms(waited_ms: u64) -> Option<u64> {
    // The start time doubles from one reservation to the next.
    starvation::reserved_since(waited_ms).map(|start_ms| start_ms / 2)
}

impl LocalSchedulerCore {
    pub(super) fn on_group_waits(
        &mut self,
        now: Millis,
        id: PlacementGroupId,
        job: GroupJob,
        resources: ResourceSet,
        Outlook { obstacle, patience_ms }: Outlook,
    ) {
        let (since, fits_since) = match self.groups.waiting.get(&job.id) {
            Some(known) if known.id == id => (known.since, known.fits_since),
            _ => (now, None),
        };
        // The waiting time starts anew as long as lasting work is in the way.
        let since = if obstacle.is_some() { now } else { since };
        let is_blocked_elsewhere = obstacle == Some(Obstacle::Elsewhere);
        let share = job.share;
        let patience_ms = patience_ms.max(EXPECT_MS_MAX);
        let expires = now.after(REPEAT_MS_MAX);
        let group =
            WaitingGroup { id, share, resources, since, fits_since, is_blocked_elsewhere, patience_ms, expires };
        self.groups.waiting.insert(job.id, group);
    }

    pub(super) fn check_waiting_groups(&mut self, now: Millis) {
        let Some(node) = self.placement.node(self.node) else { return };
        for group in self.groups.waiting.values_mut() {
            let fits = !group.is_blocked_elsewhere && node.free().covers(&group.resources);
            if fits {
                group.fits_since.get_or_insert(now);
            } else {
                group.fits_since = None;
            }
        }
        self.groups.waiting.retain(|_, group| now < group.expires);
    }

    fn pinned(&self) -> impl Iterator<Item = Pinned<'_>> {
        let actor_leases =
            self.leases.values().filter(|lease| lease.key.owner.is_manager() && lease.has_node_resources());
        let actors = actor_leases.filter_map(|lease| {
            let wanted = self.wanted.get(&lease.key)?;
            let job = wanted.code.job;
            let share = wanted.code.share;
            Some(Pinned { job, share, resources: &wanted.spec.demand, since: lease.since })
        });
        actors.chain(self.groups.pinned())
    }

    /// For global schedulers: the pinned resources of each job, plus the resources that its blocked tasks keep.
    pub(super) fn pinned_by_job(&self) -> Vec<(JobId, JobShare, ResourceSet)> {
        let pinned = self.pinned().map(|pinned| (pinned.job, pinned.share, pinned.resources));
        let blocked = self.leases.values().filter(|lease| {
            let is_task_outside_bundle = lease.bundle.is_none() && !lease.key.owner.is_manager();
            lease.lends && !lease.rest.demand().is_empty() && is_task_outside_bundle
        });
        let kept = blocked.filter_map(|lease| {
            let wanted = self.wanted.get(&lease.key)?;
            Some((wanted.code.job, wanted.code.share, lease.rest.demand()))
        });
        summed_by_job(pinned.chain(kept))
    }

    /// The age up to which an actor or a bundle is recent.
    pub(super) fn recent_ms(&self) -> u64 {
        self.recalls.pinned_patience.ms(EXPECT_MS_MAX).min(PATIENCE_MS_MAX)
    }

    /// The resources of lasting work. That includes tasks that still run long after their recall.
    pub(super) fn lasting(&self, now: Millis) -> ResourceSet {
        let mut lasting = ResourceSet::new();
        for pinned in self.pinned() {
            if now.since(pinned.since) > self.recent_ms() {
                lasting.add(pinned.resources);
            }
        }
        for (_, lease, held) in self.recallable_leases() {
            if let Some(recalled_at) = lease.recalled
                && now.since(recalled_at) > self.recalls.task_patience.ms(URGENT_EXPECT_MS_MAX)
            {
                lasting.add(held);
            }
        }
        lasting
    }

    /// Whether `rival` has a better claim than `job`. Each is paired with its priority. `pins` is true if `job` requests a new actor or
    /// bundle.
    fn precedes(&self, (rival, rival_priority): (JobId, i32), (job, priority): (JobId, i32), pins: bool) -> bool {
        rival_priority > priority || (rival_priority == priority && self.recalls.total_use.precedes(rival, job, pins))
    }

    /// The demands and groups of other jobs for which `job` must leave room. `pins` is true for a new actor or bundle, false for tasks.
    pub(super) fn protected_from(&self, now: Millis, job: JobId, priority: i32, pins: bool) -> Vec<ResourceSet> {
        let mut waiters = Vec::new();
        let mut has_urgent_group = false;
        for (group_job, group) in &self.groups.waiting {
            if !self.is_promising(now, *group_job, group) {
                continue;
            }
            let hold_ms = if pins { group.patience_ms } else { REPEAT_MS_MAX };
            let is_held = match group.fits_since {
                Some(since) => now.since(since) < hold_ms,
                // While the group does not fit, only new actors and bundles leave room for it.
                None => pins,
            };
            let rival = (*group_job, group.share.priority);
            if is_held && self.precedes(rival, (job, priority), pins) {
                waiters.push(Waiter { rival, demand: &group.resources, since: group.since });
            }
            let has_just_fitted = group.fits_since.is_some_and(|since| now.since(since) < REPEAT_MS_MAX);
            if group.share.priority > priority && has_just_fitted {
                has_urgent_group = true;
            }
        }
        if pins {
            for (key, wanted) in self.wanted.active() {
                let waits_here = wanted.unmet() > 0 && group_of(wanted).is_none() && self.is_for_here(now, key, wanted);
                let rival = (wanted.code.job, wanted.code.share.priority);
                if waits_here && self.precedes(rival, (job, priority), pins) {
                    let since = wanted.unmet_since.unwrap_or(now);
                    waiters.push(Waiter { rival, demand: &wanted.spec.demand, since });
                }
            }
        }
        waiters.dedup_by_key(|waiter| (waiter.rival, waiter.demand));
        waiters.truncate(WAITERS_MAX);
        waiters.retain(|waiter| {
            let expected = self.expected_by(now, waiter.rival, now.since(waiter.since));
            let stays_fragmented = expected.of(GPU).is_zero() && self.lacks_only_whole_gpus(waiter.demand);
            expected.covers(&self.lacking(waiter.demand)) && !stays_fragmented
        });
        let mut protected: Vec<ResourceSet> = waiters.into_iter().map(|waiter| waiter.demand.clone()).collect();
        // An urgent group protects all free resources, since further groups of a higher priority are announced only after that group.
        if has_urgent_group && let Some(node) = self.placement.node(self.node) {
            protected.push(node.free().clone());
        }
        protected
    }

    /// Whether holding resources may help a group. If the group has waited long and this node has no new actors or bundles, other nodes are
    /// probably the cause of the wait.
    fn is_promising(&self, now: Millis, job: JobId, group: &WaitingGroup) -> bool {
        if group.is_blocked_elsewhere {
            return false;
        }
        let waited_ms = now.since(group.since);
        if waited_ms < group.patience_ms {
            return true;
        }
        let Some(previous_ms) = previous_reservation_ms(waited_ms) else { return false };
        let recent_since = group.since.after(previous_ms);
        self.pinned().any(|pinned| pinned.job != job && pinned.since >= recent_since)
    }

    /// Whether the free fractions of GPUs are enough in sum, but not on one device.
    fn lacks_only_whole_gpus(&self, demand: &ResourceSet) -> bool {
        let Some(node) = self.placement.node(self.node) else { return false };
        node.free().of(GPU) >= demand.of(GPU) && node.largest_free(GPU).is_some_and(|largest| largest < demand.of(GPU))
    }

    /// The resources that other jobs will probably free for a job that has waited for `waited_ms`.
    fn expected_by(&self, now: Millis, (job, priority): (JobId, i32), waited_ms: u64) -> ResourceSet {
        let since_previous_reservation_ms = match previous_reservation_ms(waited_ms) {
            Some(previous_ms) => waited_ms - previous_ms,
            None => 0,
        };
        let recent_ms = since_previous_reservation_ms.max(self.recent_ms());
        let short_ms = self.recalls.task_patience.ms(EXPECT_MS_MAX).min(PATIENCE_MS_MAX);
        let mut expected = ResourceSet::new();
        for ending in self.loans.of_retired.values() {
            expected.add(ending.demand());
        }
        for pinned in self.pinned() {
            let is_recent = now.since(pinned.since) <= recent_ms;
            if is_recent && pinned.job != job && pinned.share.priority <= priority {
                expected.add(pinned.resources);
            }
        }
        for (_, lease, _) in self.recallable_leases() {
            let is_short = lease.recalled.is_none_or(|at| now.since(at) <= short_ms);
            if is_short
                && let Some(wanted) = self.wanted.get(&lease.key)
                && wanted.code.job != job
                && wanted.code.share.priority <= priority
            {
                expected.add(&wanted.spec.demand);
            }
        }
        expected
    }

    /// Whether `demand` would take free resources that `other` needs.
    pub(super) fn takes_from(&self, demand: &ResourceSet, other: &ResourceSet) -> bool {
        let mut both = other.clone();
        both.add(demand);
        self.lacking(&both).iter().any(|(name, _)| !demand.of(name).is_zero() && !other.of(name).is_zero())
    }

    /// Whether a new actor or group may cause recalls. False if only jobs with a better claim run tasks on the missing resources.
    pub(super) fn may_displace_tasks(&self, job: JobId, priority: i32, demand: &ResourceSet) -> bool {
        let lacking = self.lacking(demand);
        let pins = true;
        let mut has_holders = false;
        for (_, lease, held) in self.recallable_leases() {
            let holds_lacking = lacking.iter().any(|(name, _)| !held.of(name).is_zero());
            if holds_lacking && let Some(wanted) = self.wanted.get(&lease.key) {
                let holder = (wanted.code.job, wanted.code.share.priority);
                if !self.precedes(holder, (job, priority), pins) {
                    return true;
                }
                has_holders = true;
            }
        }
        !has_holders
    }
}
