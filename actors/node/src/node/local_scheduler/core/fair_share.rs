//! Divides the resources of this node among jobs, by priority and then by weighted dominant share (Ghodsi et al., *Dominant Resource
//! Fairness*, NSDI 2011).
//!
//! The *dominant share* of a job is the largest fraction that it holds of any resource, divided by its weight. Lent CPUs do not
//! count. The job with the highest priority, then the smallest dominant share, then the least [past use](super::past_use) has the
//! best *claim*.
//!
//! - When tasks compete, a job without a running task counts as holding nothing. So a job's actors cannot starve its tasks.
//! - If a demand has waited for [`RECALL_AFTER_MS`], the node recalls leases of other jobs. Such a job must have a worse claim even
//!   without the recalled leases. The node keeps the freed resources for the waiting demand. No task is interrupted.
//! - The worker of such a lease *yields*: a task that waits for its children lends its CPUs, instead of running the children itself.
//! - A job without a running task can claim even the last lease of a job of equal priority. So the jobs take turns at running tasks.
//!   A lease that is left over after an equal division rotates among the jobs, too ([`ROTATION_MS`]).
//! - While child tasks of a job wait for resources, the job's demands with blocked leases are *deferred*. Otherwise the job's share
//!   would go to further parent tasks, which would block, too. A blocked task may wait for one of these parents, so each deferral ends
//!   after a time ([`DEFERRAL_MS`]).
//! - While another job waits, a demand with more blocked leases than CPUs is deferred for [`STILL_MS`].
//! - If a blocked lease holds resources that a job of higher priority lacks, the job of the lease *inherits* that priority, so that its
//!   child tasks can run. On each node, this applies to one task at a time, and to one new actor per [`INHERITED_ACTOR_MS`]. Global
//!   schedulers pass the priority to other nodes with the job's demands.
//! - A node with one job computes no shares.
//!
//! Without yielding, one recursion could keep its leases for hours. An inherited priority is not broadcast, since that
//! would connect all nodes of a large cluster.
//!
//! # Consequences
//!
//! - **Shares are whole tasks on each node.** Among jobs of equal priority, each runs a task if there is room. So weights of 1 and 3
//!   share two CPUs equally.
//! - **Jobs that do not fit together take turns.** A turn lasts 100 ms to 30 s, depending on past use and weight. The start of a worker
//!   counts as use.
//! - **A wide task keeps resources idle** until enough are free: for up to ten seconds at a time, or a minute if the task has a higher
//!   priority.
//! - **A suspended driver loses its leases** within two seconds after their tasks end. Tasks that wait for the driver's objects keep
//!   their GPUs.
//! - **Priorities are inherited.** If a blocked task or actor holds resources that a job of higher priority lacks, the holder's job gets
//!   that priority. On each node, this covers one task at a time and one new actor a second, but no new placement group.
//! - The node expects an actor to end within ten seconds, and learns longer times, up to an hour, from actors that end. So a stream of
//!   long trials delays a wider group by up to three times the length of a trial.
//! - While a group waits for one resource, the other resources that it needs stay idle. They are used again if the group waits for an
//!   older actor, or has waited a minute for one task.
//! - An actor that loses its worker competes again, unless it is in a placement group. The children of a task in a group run outside
//!   of the group, unless the group captures them.

use std::{cell::LazyCell, cmp::Reverse};

use actinic_actors_base::sorted::{OrderBy, SortedMap, SortedSet};
use actinic_actors_wire::protocol::{JobCode, JobShare};
use actinic_gcs::{JobId, Millis, Quantity, ResourceSet};

use super::{
    bundles::group_of, past_use::Activity, ClassDemand, DemandKey, LocalSchedulerCore, LocalSchedulerEffect,
    RECALL_AFTER_MS, RECALL_AGAIN_MS, STILL_MS,
};

/// The longest time for which the node keeps resources idle while it waits for a recalled lease.
pub(super) const EXPECT_MS_MAX: u64 = 10_000;
/// As `EXPECT_MS_MAX`, if the recalled lease has a lower priority than the waiting demand.
pub(super) const URGENT_EXPECT_MS_MAX: u64 = 60_000;
/// The time between two leases of a deferred demand is this value, times the demand's blocked leases, divided by the node's CPUs.
const DEFERRAL_MS: u64 = 1_000;
/// A job with running tasks takes a leftover lease once its past use trails the holder's by this duration times the job's share.
const ROTATION_MS: u128 = 1_000;
/// The time between two new actors with an inherited priority.
const INHERITED_ACTOR_MS: u64 = 1_000;
/// The number of leases for which one pass makes room.
const PLANNED_MAX: u32 = 64;
/// The number of waiting demands that one pass examines.
const CLAIMANTS_MAX: usize = 8;
/// The number of jobs in a load report.
const HOLDERS_MAX: usize = 32;

/// The claim of a job; the smallest is the best.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    priority: Reverse<i32>,
    share: u128,
    past_use: u128,
}

impl Rank {
    /// Whether this claim justifies a recall from another job. `victim` is the claim of that job without the recalled lease.
    fn beats(self, victim: Self, may_take_turn: bool) -> bool {
        let is_tie = self.priority == victim.priority && self.share == victim.share;
        if is_tie {
            may_take_turn && self.past_use.saturating_add(self.share * ROTATION_MS) <= victim.past_use
        } else {
            self < victim
        }
    }
}

#[derive(Clone, Default)]
struct Usage {
    share: JobShare,
    held: ResourceSet,
    /// The number of the job's task leases that are not blocked.
    running: usize,
    /// Whether any lease of the job is blocked.
    lends: bool,
    has_waiting_tasks: bool,
    /// Whether any task, actor or group of the job waits.
    waits: bool,
    past_use: u128,
    /// Whether an actor has got resources within [`INHERITED_ACTOR_MS`].
    has_new_actor: bool,
    /// The priority that the job inherits through its blocked leases on this node.
    priority_from_holders: Option<i32>,
    /// The priority that the job inherits through demands that other nodes have placed here.
    priority_from_demands: Option<i32>,
}

impl Usage {
    /// The priority of the job's next actor or task.
    fn next_priority(&self, is_actor: bool) -> i32 {
        let may_inherit = if is_actor { !self.has_new_actor } else { self.running == 0 };
        let inherited = self.priority_from_holders.max(self.priority_from_demands);
        match inherited {
            Some(priority) if may_inherit => priority,
            _ => self.share.priority,
        }
    }
}

/// Resources that only `job` and jobs of a higher priority may take.
#[derive(Clone)]
struct Reservation {
    job: JobId,
    priority: i32,
    resources: ResourceSet,
}

/// The resources of each job during one scheduling pass.
#[derive(Clone, Default)]
pub(super) struct Shares {
    total: ResourceSet,
    jobs: SortedMap<JobId, Usage>,
    reserved: Option<Reservation>,
    /// The deferred demands, each with the end of its deferral.
    deferred: SortedMap<DemandKey, Millis>,
}

impl Shares {
    /// The state of each job. If `is_total` is false, a job has a share only while it runs tasks, and only its tasks count as waiting.
    pub(super) fn activities(&self, is_total: bool) -> impl Iterator<Item = (JobId, Activity)> + '_ {
        self.jobs.iter().map(move |(job, usage)| {
            let share_min = if usage.running > 0 { 1 } else { 0 };
            // The rank for an actor counts all that the job holds, even if the job runs no task.
            let share = self.rank(*job, is_total).share.max(share_min);
            let waits = usage.has_waiting_tasks || (is_total && usage.waits);
            let has_tasks = usage.has_waiting_tasks || usage.running > 0;
            (*job, Activity { priority: usage.share.priority, share, waits, has_tasks })
        })
    }

    /// Whether jobs compete.
    pub(super) fn is_contested(&self) -> bool {
        !self.jobs.is_empty()
    }

    fn usage(&mut self, job: JobId, share: JobShare) -> &mut Usage {
        self.jobs.entry(job).or_insert_with(|| Usage { share, ..Usage::default() })
    }

    /// Whether the job competes with others, and has no running or blocked task. Any delay of such a job for lent CPUs would be due
    /// to other jobs.
    pub(super) fn has_no_tasks(&self, job: JobId) -> bool {
        self.jobs.get(&job).is_some_and(|usage| usage.running == 0 && !usage.lends)
    }

    pub(super) fn is_deferred(&self, key: &DemandKey) -> bool {
        self.deferred.contains_key(key)
    }

    /// The earliest end of a deferral, or the next comparison of past use.
    pub(super) fn next_due(&self, now: Millis) -> Option<Millis> {
        let deferral_ends = self.deferred.values().copied();
        let active_jobs = self.activities(true).filter(|(_, activity)| activity.is_active());
        let has_rivals = active_jobs.take(2).count() == 2;
        if has_rivals {
            deferral_ends.chain([now.after(RECALL_AFTER_MS)]).min()
        } else {
            deferral_ends.min()
        }
    }

    /// The priority of the next actor or task of a job that competes with others.
    pub(super) fn next_priority(&self, job: JobId, is_actor: bool) -> i32 {
        self.jobs.get(&job).map_or(0, |usage| usage.next_priority(is_actor))
    }

    /// The priority that a job inherits through its blocked leases on this node.
    pub(super) fn priority_from_holders(&self, job: JobId) -> Option<i32> {
        self.jobs.get(&job)?.priority_from_holders
    }

    /// The priorities that jobs inherit through their blocked leases, for a load report.
    pub(super) fn inheriting(&self) -> Vec<(JobId, i32)> {
        self.jobs
            .iter()
            .filter_map(|(job, usage)| usage.priority_from_holders.map(|priority| (*job, priority)))
            .take(HOLDERS_MAX)
            .collect()
    }

    pub(super) fn rank(&self, job: JobId, is_actor: bool) -> Rank {
        let Some(usage) = self.jobs.get(&job) else { return Rank::default() };
        let share =
            if is_actor || usage.running > 0 { usage.share.dominant_share(&usage.held, &self.total) } else { 0 };
        // For actors, `admission` compares the past use.
        let past_use = if is_actor { 0 } else { usage.past_use };
        Rank { priority: Reverse(usage.next_priority(is_actor)), share, past_use }
    }

    pub(super) fn on_granted(&mut self, job: JobId, demand: &ResourceSet, is_actor: bool) {
        if let Some(usage) = self.jobs.get_mut(&job) {
            usage.held.add(demand);
            if !is_actor {
                usage.running += 1;
            } else if !demand.is_empty() {
                usage.has_new_actor = true;
            }
        }
        if let Some(reserved) = &mut self.reserved
            && reserved.job == job
        {
            // A demand that exceeds the reservation leaves the reservation unchanged.
            let _ = reserved.resources.take(demand);
        }
    }

    fn on_returned(&mut self, job: JobId, demand: &ResourceSet) {
        if let Some(usage) = self.jobs.get_mut(&job) {
            let _ = usage.held.take(demand);
            usage.running = usage.running.saturating_sub(1);
        }
    }

    /// The resources that `job` must leave to another job.
    pub(super) fn reserved_against(&self, job: JobId, is_actor: bool) -> Option<&ResourceSet> {
        let reserved = self.reserved.as_ref()?;
        let must_leave = reserved.job != job && reserved.priority >= self.next_priority(job, is_actor);
        must_leave.then_some(&reserved.resources)
    }
}

/// Sums the resources of each job, for a load report.
pub(super) fn summed_by_job<'a>(
    held: impl Iterator<Item = (JobId, JobShare, &'a ResourceSet)>,
) -> Vec<(JobId, JobShare, ResourceSet)> {
    let mut sums: SortedMap<(JobId, JobShare), ResourceSet> = SortedMap::new();
    for (job, share, resources) in held {
        sums.entry((job, share)).or_default().add(resources);
    }
    sums.into_iter().take(HOLDERS_MAX).map(|((job, share), sum)| (job, share, sum)).collect()
}

/// A lease that can be taken from its job.
struct Victim<'a> {
    number: u64,
    job: JobId,
    demand: &'a ResourceSet,
    /// Whether a job with an equal share may recall this lease: the turn of the lease is over, and its task is not known to be long.
    gives_turn: bool,
}

impl Victim<'_> {
    /// Whether this lease holds a resource of which `demand` needs more than is `available`.
    fn holds_lacking(&self, demand: &ResourceSet, available: &ResourceSet) -> bool {
        self.demand.iter().any(|(name, _)| available.of(name) < demand.of(name))
    }
}

/// How soon a lease will probably end; the smallest is the soonest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ExpectedEnd {
    JustRecalled,
    NotRecalled,
    RecalledLongAgo,
    /// Recalled long ago, and its worker already yields.
    Yielding,
}

impl LocalSchedulerCore {
    pub(super) fn priority_of(&self, key: &DemandKey) -> i32 {
        self.wanted.get(key).map_or(0, |wanted| wanted.code.share.priority)
    }

    /// Whether a demand must wait for the turn of its job.
    pub(super) fn is_ahead(&self, key: &DemandKey) -> bool {
        let Some(ClassDemand { code, spec, .. }) = self.wanted.get(key) else { return false };
        if key.owner.is_manager() {
            self.wanted.has_several_jobs() && !self.may_displace_tasks(code.job, code.share.priority, &spec.demand)
        } else {
            self.recalls.task_use.is_ahead(code.job)
        }
    }

    /// Whether several jobs have demands, bundles or waiting groups here.
    pub(super) fn has_several_jobs(&self) -> bool {
        let with_groups = self.groups.waiting.keys().copied().chain(self.groups.pinned().map(|bundle| bundle.job));
        let mut jobs = self.wanted.jobs().map(|(job, _)| job).chain(with_groups);
        let Some(first) = jobs.next() else { return false };
        jobs.any(|job| job != first)
    }

    pub(super) fn record_use(&mut self, shares: &Shares) {
        self.recalls.task_use.set_active(shares.activities(false));
        self.recalls.total_use.set_active(shares.activities(true));
    }

    /// The usage of each job. The result is empty unless several jobs are present here and one of them waits for resources.
    pub(super) fn job_shares(&self, now: Millis) -> Shares {
        let waiting =
            || self.wanted.active().filter(|(_, wanted)| wanted.unmet() > 0 && !wanted.spec.demand.is_empty());
        let has_waiters = !self.groups.waiting.is_empty() || waiting().next().is_some();
        if !has_waiters || !self.has_several_jobs() {
            return Shares::default();
        }
        let mut shares = Shares {
            total: self.placement.node(self.node).map(|node| node.total().clone()).unwrap_or_default(),
            jobs: self.wanted.jobs().map(|(job, share)| (job, Usage { share, ..Usage::default() })).collect(),
            reserved: None,
            deferred: self.deferred_demands(now),
        };
        for (key, wanted) in waiting().filter(|(_, wanted)| group_of(wanted).is_none()) {
            let usage = shares.usage(wanted.code.job, wanted.code.share);
            usage.waits = true;
            if !key.owner.is_manager() {
                usage.has_waiting_tasks = true;
            }
        }
        for (job, group) in &self.groups.waiting {
            shares.usage(*job, group.share).waits = true;
        }
        for bundle in self.groups.pinned() {
            shares.usage(bundle.job, bundle.share).held.add(bundle.resources);
        }
        for (job, usage) in &mut shares.jobs {
            usage.past_use = self.recalls.task_use.of(*job, usage.share.priority);
        }
        for lease in self.leases.values().filter(|lease| lease.bundle.is_none()) {
            let Some(wanted) = self.wanted.get(&lease.key) else { continue };
            if wanted.spec.demand.is_empty() {
                continue;
            }
            let Some(usage) = shares.jobs.get_mut(&wanted.code.job) else { continue };
            let is_actor = lease.key.owner.is_manager();
            if lease.lends {
                usage.held.add(lease.rest.demand());
                usage.lends = true;
            } else {
                usage.held.add(&wanted.spec.demand);
                if !is_actor {
                    usage.running += 1;
                }
            }
            if is_actor && now.since(lease.since) < INHERITED_ACTOR_MS {
                usage.has_new_actor = true;
            }
        }
        shares
    }

    fn deferred_demands(&self, now: Millis) -> SortedMap<DemandKey, Millis> {
        let mut waiting_jobs = SortedSet::new();
        let mut jobs_with_waiting_children = SortedSet::new();
        let waiting_tasks = self.wanted.active().filter(|(key, wanted)| wanted.unmet() > 0 && !key.owner.is_manager());
        for (key, wanted) in waiting_tasks {
            waiting_jobs.insert(wanted.code.job);
            if self.is_blocking(key, wanted) {
                jobs_with_waiting_children.insert(wanted.code.job);
            }
        }
        // For each demand: the number of its blocked leases, and the end of its newest lease's turn.
        let mut parents: SortedMap<DemandKey, (u64, Millis)> = SortedMap::new();
        for lease in self.leases.values().filter(|lease| lease.bundle.is_none() && !lease.key.owner.is_manager()) {
            let (blocked, turn_ends) = parents.entry(lease.key).or_default();
            if lease.lends {
                *blocked += 1;
            }
            // The leases come in the order of their grants, so the value of the newest lease remains.
            *turn_ends = lease.turn_ends();
        }
        let cpus = (self.total_cpus().0 / Quantity::UNIT).max(1);
        let mut deferred = SortedMap::new();
        for (key, (blocked, turn_ends)) in parents {
            let Some(wanted) = self.wanted.get(&key) else { continue };
            if wanted.unmet() == 0 || blocked == 0 {
                continue;
            }
            let pause_ms = if jobs_with_waiting_children.contains(&wanted.code.job) {
                DEFERRAL_MS * blocked / cpus
            } else if blocked > cpus && waiting_jobs.len() > 1 {
                STILL_MS
            } else {
                continue;
            };
            let until = turn_ends.after(pause_ms);
            if now < until {
                deferred.insert(key, until);
            }
        }
        deferred
    }

    /// The resources of each job that a recall would free, for global schedulers.
    pub(super) fn holders(&self) -> Vec<(JobId, JobShare, ResourceSet)> {
        let held = self.recallable_leases().filter_map(|(_, lease, _)| self.wanted.get(&lease.key));
        summed_by_job(held.map(|wanted| (wanted.code.job, wanted.code.share, &wanted.spec.demand)))
    }

    /// If a blocked lease holds resources that a job of higher priority lacks, recalls the lease. The job of the lease inherits that
    /// priority.
    fn inherit_priorities(&mut self, now: Millis, shares: &mut Shares, effects: &mut Vec<LocalSchedulerEffect>) {
        for (job, inherited) in self.wanted.inherited_priorities(now) {
            shares.jobs.entry(job).and_modify(|usage| usage.priority_from_demands = Some(inherited.priority));
        }
        let waiting_owners: SortedSet<_> =
            self.wanted.active().filter(|(_, wanted)| wanted.unmet() > 0).map(|(key, _)| key.owner).collect();
        let urgency = LazyCell::new(|| self.highest_priorities(now, &shares.total));
        let mut recalled = Vec::new();
        for (number, lease) in &self.leases {
            if lease.rest.demand().is_empty() {
                continue;
            }
            let is_waiting_parent =
                lease.cpu_demand.is_empty() && lease.worker.is_some_and(|worker| waiting_owners.contains(&worker));
            if !lease.is_blocked && !is_waiting_parent {
                continue;
            }
            let priority = lease.rest.demand().iter().filter_map(|(name, _)| urgency.get(name).copied()).max();
            let Some(wanted) = self.wanted.get(&lease.key) else { continue };
            let Some(usage) = shares.jobs.get_mut(&wanted.code.job) else { continue };
            if priority.is_some_and(|priority| priority > usage.share.priority) {
                usage.priority_from_holders = usage.priority_from_holders.max(priority);
                if lease.lends && lease.bundle.is_none() && self.recalls.candidates().contains(number) {
                    recalled.push(*number);
                }
            }
        }
        drop(urgency);
        for number in recalled {
            self.recall_lease(now, number, effects);
            // The lease already lends its CPUs, so its recall does not count as pending.
            self.recalls.on_cpus_lent(number);
        }
    }

    /// For each resource, the highest priority of a demand or group that lacks it.
    fn highest_priorities(&self, now: Millis, total: &ResourceSet) -> SortedMap<String, i32> {
        let demands = self.wanted.active().filter(|(key, wanted)| {
            wanted.unmet() > 0 && group_of(wanted).is_none() && self.is_for_here(now, key, wanted)
        });
        let demands = demands.map(|(_, wanted)| (wanted.code.share, &wanted.spec.demand));
        let groups = self.groups.waiting.values().map(|group| (group.share, &group.resources));
        let mut highest = SortedMap::new();
        for (share, demand) in demands.chain(groups).filter(|(_, demand)| total.covers(demand)) {
            for (name, _) in self.lacking(demand).iter() {
                let priority = highest.entry(name.to_owned()).or_insert(share.priority);
                *priority = share.priority.max(*priority);
            }
        }
        highest
    }

    /// Finds the waiting demand with the best claim that justifies a recall. Recalls leases for it, and reserves their resources.
    pub(super) fn rebalance(&mut self, now: Millis, shares: &mut Shares, effects: &mut Vec<LocalSchedulerEffect>) {
        if !shares.is_contested() {
            return;
        }
        self.inherit_priorities(now, shares, effects);
        let mut claimants = Vec::new();
        for (key, wanted) in self.wanted.active() {
            let has_waited =
                wanted.unmet() > 0 && wanted.unmet_since.is_some_and(|since| now.since(since) >= RECALL_AFTER_MS);
            let waits_here = has_waited && group_of(wanted).is_none() && self.is_for_here(now, key, wanted);
            if !waits_here || shares.is_deferred(key) {
                continue;
            }
            let demand = &wanted.spec.demand;
            if !demand.is_empty() && shares.total.covers(demand) {
                let rank = shares.rank(wanted.code.job, key.owner.is_manager());
                claimants.push((rank, wanted.held, wanted.ticket, *key));
            }
        }
        claimants.order();
        let plan = claimants.iter().take(CLAIMANTS_MAX).find_map(|(.., key)| self.plan(now, key, shares.clone()));
        let Some((reserved, recalled)) = plan else { return };
        shares.reserved = Some(reserved);
        for number in recalled {
            self.recall_for_other_job(now, number, effects);
        }
    }

    /// The resources that a demand can claim, and the leases that must end to free them. `None` if no recall is needed or allowed.
    fn plan(&self, now: Millis, key: &DemandKey, mut shares: Shares) -> Option<(Reservation, Vec<u64>)> {
        let wanted = self.wanted.get(key)?;
        let job = wanted.code.job;
        let demand = &wanted.spec.demand;
        let is_actor = key.owner.is_manager();
        let node = self.placement.node(self.node)?;
        let mut available = node.free().clone();
        let mut victims = self.victims(now, &wanted.code);
        let mut reserved = ResourceSet::new();
        let mut recalled = Vec::new();
        let priority = shares.next_priority(job, is_actor);
        // Recalls beyond this number do not free enough for a further lease.
        let mut useful_recalls = 0;
        'leases: for _ in 0..wanted.unmet().min(PLANNED_MAX) {
            let claim = shares.rank(job, is_actor);
            while !available.covers(demand) {
                let helpful = victims.iter().enumerate().filter(|(_, victim)| victim.holds_lacking(demand, &available));
                // The job with the worst claim loses a lease. Of its leases, the first will probably end soonest.
                let worst = helpful.max_by_key(|(index, victim)| (shares.rank(victim.job, false), Reverse(*index)));
                let Some((index, _)) = worst else { break 'leases };
                let victim = victims.remove(index);
                shares.on_returned(victim.job, victim.demand);
                // An actor cannot claim a turn from a job with an equal share, since the actor would never end that turn.
                let may_take_turn = !is_actor && victim.gives_turn;
                if !claim.beats(shares.rank(victim.job, false), may_take_turn) {
                    // This job keeps its leases, so `on_granted` undoes `on_returned`. A job with a smaller share but more leases may still
                    // be above its share.
                    shares.on_granted(victim.job, victim.demand, false);
                    victims.retain(|other| other.job != victim.job);
                    continue;
                }
                available.add(victim.demand);
                recalled.push(victim.number);
            }
            // `take` succeeds, since `available` covers the demand now.
            available.take(demand).ok()?;
            shares.on_granted(job, demand, is_actor);
            reserved.add(demand);
            useful_recalls = recalled.len();
        }
        if useful_recalls == 0 {
            return None;
        }
        recalled.truncate(useful_recalls);
        Some((Reservation { job, priority, resources: reserved }, recalled))
    }

    /// The leases of other jobs in the order in which they will probably end: just recalled, not recalled, recalled long ago. Within
    /// the last group, leases that already yield come last.
    fn victims(&self, now: Millis, claimant: &JobCode) -> Vec<Victim<'_>> {
        let mut ordered = Vec::new();
        for (number, lease, demand) in self.recallable_leases() {
            let is_urgent = self.priority_of(&lease.key) < claimant.share.priority;
            let expect_ms = if is_urgent { URGENT_EXPECT_MS_MAX } else { EXPECT_MS_MAX };
            let ending = match lease.recalled.map(|at| now.since(at)) {
                None if lease.worker.is_some() => ExpectedEnd::NotRecalled,
                None => continue,
                Some(waited) if waited < RECALL_AGAIN_MS => ExpectedEnd::JustRecalled,
                Some(_) if !lease.yields => ExpectedEnd::RecalledLongAgo,
                Some(waited) if waited < expect_ms => ExpectedEnd::Yielding,
                Some(_) => continue,
            };
            let Some(wanted) = self.wanted.get(&lease.key) else { continue };
            let job = wanted.code.job;
            let gives_turn = now >= lease.turn_ends() && (ending == ExpectedEnd::JustRecalled || !lease.yields);
            if job != claimant.job {
                ordered.push((ending, Victim { number, job, demand, gives_turn }));
            }
        }
        ordered.order_by_key(|(ending, _)| *ending);
        ordered.into_iter().map(|(_, victim)| victim).collect()
    }
}
