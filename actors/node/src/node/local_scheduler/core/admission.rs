//! Decides whether a job may get a further actor or bundle while other jobs wait.
//!
//! The resources of actors and bundles are *pinned*: no recall frees them. If each new one took the place of an ended one, a wider
//! demand would wait for ever. So new ones leave the free resources to a waiting demand or group of another job. Tasks may still use them.
//!
//! - The waiting job has a higher priority, or an equal one and less [use](super::past_use).
//! - An actor may never end, or may wait for a new one. So the missing resources must belong to tasks, or to *recent* actors and bundles.
//! - These are recent for [`EXPECT_MS_MAX`], or as long as the node has [learned](super::patience). During a reservation of [`starvation`], so are all since the previous one.
//! - A group gets free resources only after a round trip to its global scheduler. So even tasks leave them to it for a moment.
//! - Older work is *lasting*. The node reports it, since a group that waits for it gains nothing from idle resources elsewhere.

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
    GrantedLease, LocalSchedulerCore,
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
    /// How long a hold may help it.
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

impl LocalSchedulerCore {
    pub(super) fn on_group_waits(
        &mut self,
        now: Millis,
        id: PlacementGroupId,
        job: GroupJob,
        resources: ResourceSet,
        Outlook { obstacle, patience_ms }: Outlook,
    ) {
        let known = self.groups.waiting.get(&job.id).filter(|known| known.id == id);
        let (since, fits_since) = known.map_or((now, None), |known| (known.since, known.fits_since));
        // The wait begins again when the lasting work has ended.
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
        self.groups.waiting.retain(|_, group| {
            let fits = !group.is_blocked_elsewhere && node.free().covers(&group.resources);
            group.fits_since = fits.then(|| group.fits_since.unwrap_or(now));
            now < group.expires
        });
    }

    fn pinned(&self) -> impl Iterator<Item = Pinned<'_>> {
        let actors = self.leases.values().filter(|lease| lease.key.owner.is_manager() && lease.has_node_resources());
        let actors = actors.filter_map(|lease| {
            let wanted = self.wanted.get(&lease.key)?;
            let job = wanted.code.job;
            let share = wanted.code.share;
            Some(Pinned { job, share, resources: &wanted.spec.demand, since: lease.since })
        });
        actors.chain(self.groups.pinned())
    }

    /// The pinned resources of each job and those that its blocked tasks keep, for global schedulers.
    pub(super) fn pinned_by_job(&self) -> Vec<(JobId, JobShare, ResourceSet)> {
        let blocked = self.leases.values().filter(|lease| {
            lease.lends && !lease.rest.demand().is_empty() && lease.bundle.is_none() && !lease.key.owner.is_manager()
        });
        let blocked = blocked.filter_map(|lease| {
            self.wanted.get(&lease.key).map(|wanted| (wanted.code.job, wanted.code.share, lease.rest.demand()))
        });
        summed_by_job(self.pinned().map(|pinned| (pinned.job, pinned.share, pinned.resources)).chain(blocked))
    }

    /// The age up to which an actor or a bundle is recent.
    pub(super) fn recent_ms(&self) -> u64 {
        self.recalls.pinned_patience.ms(EXPECT_MS_MAX).min(PATIENCE_MS_MAX)
    }

    /// The resources of lasting work. That includes tasks long after their recall.
    pub(super) fn lasting(&self, now: Millis) -> ResourceSet {
        let pinned = self.pinned().filter(|pinned| now.since(pinned.since) > self.recent_ms());
        let is_long = |at| now.since(at) > self.recalls.task_patience.ms(URGENT_EXPECT_MS_MAX);
        let tasks = self.recallable_leases().filter(|(_, lease, _)| lease.recalled.is_some_and(is_long));
        let mut lasting = ResourceSet::new();
        for held in pinned.map(|pinned| pinned.resources).chain(tasks.map(|(.., held)| held)) {
            lasting.add(held);
        }
        lasting
    }

    /// Whether a rival has a better claim than a job. Both come with their priority.
    fn precedes(&self, (rival, rival_priority): (JobId, i32), (job, priority): (JobId, i32), pins: bool) -> bool {
        rival_priority > priority || (rival_priority == priority && self.recalls.total_use.precedes(rival, job, pins))
    }

    /// The demands and groups of other jobs for which this job must leave room. `pins` is false for its tasks.
    pub(super) fn protected_from(&self, now: Millis, job: JobId, priority: i32, pins: bool) -> Vec<ResourceSet> {
        let waiting_groups =
            || self.groups.waiting.iter().filter(|(rival, group)| self.is_promising(now, **rival, group));
        let groups = waiting_groups().filter_map(|(rival, group)| {
            let hold_ms = if pins { group.patience_ms } else { REPEAT_MS_MAX };
            let is_held = group.fits_since.map_or(pins, |since| now.since(since) < hold_ms);
            is_held.then_some(((*rival, group.share.priority), &group.resources, group.since))
        });
        let demands = self.wanted.active().take_while(|_| pins).filter_map(|(key, wanted)| {
            let is_here = wanted.unmet() > 0 && group_of(wanted).is_none() && self.is_for_here(now, key, wanted);
            let rival = (wanted.code.job, wanted.code.share.priority);
            is_here.then_some((rival, &wanted.spec.demand, wanted.unmet_since.unwrap_or(now)))
        });
        let mut waiters: Vec<_> =
            groups.chain(demands).filter(|(rival, ..)| self.precedes(*rival, (job, priority), pins)).collect();
        waiters.dedup_by_key(|(rival, demand, _)| (*rival, *demand));
        waiters.truncate(WAITERS_MAX);
        waiters.retain(|(rival, demand, since)| {
            let expected = self.expected_by(now, *rival, now.since(*since));
            let stays_fragmented = expected.of(GPU).is_zero() && self.lacks_only_whole_gpus(demand);
            expected.covers(&self.lacking(demand)) && !stays_fragmented
        });
        // Further groups of a higher priority are announced only after this one.
        let is_urgent = |group: &&WaitingGroup| {
            group.share.priority > priority && group.fits_since.is_some_and(|since| now.since(since) < REPEAT_MS_MAX)
        };
        let all_free = waiting_groups()
            .map(|(_, group)| group)
            .find(is_urgent)
            .and(self.placement.node(self.node))
            .map(|node| node.free());
        waiters.into_iter().map(|(_, demand, _)| demand).chain(all_free).cloned().collect()
    }

    /// Whether a hold may help a group. After a long wait without new actors or bundles here, other nodes probably keep it waiting.
    fn is_promising(&self, now: Millis, job: JobId, group: &WaitingGroup) -> bool {
        let waited_ms = now.since(group.since);
        let has_turnover =
            |begin: u64| self.pinned().any(|pinned| pinned.job != job && pinned.since >= group.since.after(begin / 2));
        !group.is_blocked_elsewhere
            && (waited_ms < group.patience_ms || starvation::reserved_since(waited_ms).is_some_and(has_turnover))
    }

    /// Whether the free fractions of GPUs are enough in sum, but not on one device.
    fn lacks_only_whole_gpus(&self, demand: &ResourceSet) -> bool {
        let Some(node) = self.placement.node(self.node) else { return false };
        node.free().of(GPU) >= demand.of(GPU) && node.largest_free(GPU).is_some_and(|largest| largest < demand.of(GPU))
    }

    /// The resources that other jobs will probably free for a job that has waited so long.
    fn expected_by(&self, now: Millis, (job, priority): (JobId, i32), waited_ms: u64) -> ResourceSet {
        let recent_ms =
            starvation::reserved_since(waited_ms).map_or(0, |begin| waited_ms - begin / 2).max(self.recent_ms());
        let recent = self.pinned().filter(|pinned| now.since(pinned.since) <= recent_ms);
        let short_ms = self.recalls.task_patience.ms(EXPECT_MS_MAX).min(PATIENCE_MS_MAX);
        let is_short = |lease: &GrantedLease| lease.recalled.is_none_or(|at| now.since(at) <= short_ms);
        let tasks = self.recallable_leases().filter(|(_, lease, _)| is_short(lease));
        let tasks = tasks.filter_map(|(_, lease, _)| self.wanted.get(&lease.key));
        let mut expected = ResourceSet::new();
        for ending in self.loans.of_retired.values() {
            expected.add(ending.demand());
        }
        let recent = recent.map(|pinned| (pinned.job, pinned.share, pinned.resources));
        let tasks = tasks.map(|wanted| (wanted.code.job, wanted.code.share, &wanted.spec.demand));
        for (other, share, resources) in recent.chain(tasks) {
            if other != job && share.priority <= priority {
                expected.add(resources);
            }
        }
        expected
    }

    /// Whether a demand would take free resources that another one needs.
    pub(super) fn takes_from(&self, demand: &ResourceSet, other: &ResourceSet) -> bool {
        let mut both = other.clone();
        both.add(demand);
        self.lacking(&both).iter().any(|(name, _)| !demand.of(name).is_zero() && !other.of(name).is_zero())
    }

    /// Whether a new actor or group may cause recalls. It may not if only jobs with a better claim run tasks on the missing resources.
    pub(super) fn may_displace_tasks(&self, job: JobId, priority: i32, demand: &ResourceSet) -> bool {
        let lacking = self.lacking(demand);
        let holders =
            self.recallable_leases().filter(|(.., held)| lacking.iter().any(|(name, _)| !held.of(name).is_zero()));
        let mut holders = holders.filter_map(|(_, lease, _)| Some(&self.wanted.get(&lease.key)?.code)).peekable();
        holders.peek().is_none()
            || holders.any(|code| !self.precedes((code.job, code.share.priority), (job, priority), true))
    }
}
