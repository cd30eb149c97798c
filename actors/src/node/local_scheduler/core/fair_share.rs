//! Divides the resources of this node among jobs, by priority and then by weighted dominant share (Ghodsi et al., *Dominant Resource
//! Fairness*, NSDI 2011).
//!
//! The *dominant share* of a job is the largest fraction that it holds of any resource, divided by its weight. Bundles and lent CPUs do not
//! count. The job with the highest priority and the smallest dominant share has the best *claim*.
//!
//! - For tasks, a job without a running task counts as holding nothing. So its actors cannot starve its tasks.
//! - If a demand has waited for [`RECALL_AFTER_MS`], the node recalls leases of jobs that would have a worse claim even without them. It
//!   keeps their resources for that demand. No task is interrupted.
//! - The worker of such a lease *yields*: a task that waits for its children lends its CPUs, instead of running them itself.
//! - The tasks of a job without a running one can claim even the last lease of a job of equal priority. So the jobs take turns.
//! - While children of a job wait for resources, its demands with blocked leases are *deferred*. Otherwise its share would go to further
//!   parents, which block, too. A blocked task may need one of those, so each deferral ends after a time ([`DEFERRAL_MS`]).
//! - While another job waits, a demand with more blocked leases than CPUs is deferred for [`STILL_MS`].
//! - A node with one job computes no shares.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use actinic_gcs::{resources::CPU, JobId, Millis, Quantity, ResourceSet};

use super::{
    bundles::group_of, ClassDemand, DemandKey, LocalSchedulerCore, LocalSchedulerEffect, RECALL_AFTER_MS,
    RECALL_AGAIN_MS, STILL_MS,
};
use crate::protocol::JobShare;

/// The longest time for which the node keeps resources idle while it waits for a recalled lease.
pub(super) const EXPECT_MS_MAX: u64 = 10_000;
/// The time between two leases of a deferred demand, for each of its blocked leases and divided by the number of CPUs.
const DEFERRAL_MS: u64 = 1_000;
/// The number of leases for which one pass makes room.
const PLANNED_MAX: u32 = 64;
/// The number of waiting demands that one pass examines.
const CLAIMANTS_MAX: usize = 8;
/// The number of jobs in a load report.
const HOLDERS_MAX: usize = 32;

/// The claim of a job; the smallest is the best.
type Rank = (Reverse<i32>, u128);

#[derive(Clone, Default)]
struct Usage {
    share: JobShare,
    held: ResourceSet,
    /// Its leases for tasks that are not blocked.
    running: usize,
    /// Whether any of its leases is blocked.
    lends: bool,
}

/// The resources of each job during one scheduling pass.
#[derive(Clone, Default)]
pub(super) struct Shares {
    total: ResourceSet,
    jobs: BTreeMap<JobId, Usage>,
    /// Resources that only this job and those of higher priority may take.
    reserved: Option<(JobId, ResourceSet)>,
    /// The deferred demands, each with the end of its deferral.
    deferred: BTreeMap<DemandKey, Millis>,
}

impl Shares {
    /// Whether the job competes with others, and has no running task.
    fn is_unserved(&self, job: JobId) -> bool {
        self.jobs.get(&job).is_some_and(|usage| usage.running == 0)
    }

    /// Whether the job is unserved, and has no blocked task either. Then only the loans of other jobs would delay it.
    pub(super) fn has_no_tasks(&self, job: JobId) -> bool {
        self.jobs.get(&job).is_some_and(|usage| usage.running == 0 && !usage.lends)
    }

    pub(super) fn is_deferred(&self, key: &DemandKey) -> bool {
        self.deferred.contains_key(key)
    }

    /// The earliest end of a deferral.
    pub(super) fn next_due(&self) -> Option<Millis> {
        self.deferred.values().min().copied()
    }

    fn priority(&self, job: JobId) -> i32 {
        self.jobs.get(&job).map_or(0, |usage| usage.share.priority)
    }

    pub(super) fn rank(&self, job: JobId, is_actor: bool) -> Rank {
        let Some(usage) = self.jobs.get(&job) else { return Rank::default() };
        let fraction =
            |(name, held): (&str, Quantity)| (u128::from(held.0) << 48) / u128::from(self.total.of(name).0.max(1));
        let dominant = usage.held.iter().map(fraction).max().filter(|_| is_actor || usage.running > 0);
        (Reverse(usage.share.priority), dominant.unwrap_or(0) / u128::from(usage.share.weight.get()))
    }

    pub(super) fn on_granted(&mut self, job: JobId, demand: &ResourceSet, is_actor: bool) {
        if let Some(usage) = self.jobs.get_mut(&job) {
            usage.held.add(demand);
            usage.running += usize::from(!is_actor);
        }
        if let Some((_, reserved)) = self.reserved.as_mut().filter(|(claimant, _)| *claimant == job) {
            let _ = reserved.take(demand);
        }
    }

    fn on_returned(&mut self, job: JobId, demand: &ResourceSet) {
        if let Some(usage) = self.jobs.get_mut(&job) {
            let _ = usage.held.take(demand);
            usage.running = usage.running.saturating_sub(1);
        }
    }

    /// Whether a demand would take resources that are kept for another job. `lacking` gives the part of a set that is not free.
    pub(super) fn is_reserved(
        &self,
        job: JobId,
        demand: &ResourceSet,
        lacking: impl Fn(&ResourceSet) -> ResourceSet,
    ) -> bool {
        let applies = |claimant: JobId| claimant != job && self.priority(claimant) >= self.priority(job);
        let Some((_, reserved)) = self.reserved.as_ref().filter(|(claimant, _)| applies(*claimant)) else {
            return false;
        };
        let mut both = reserved.clone();
        both.add(demand);
        lacking(&both).iter().any(|(name, _)| !demand.of(name).is_zero() && !reserved.of(name).is_zero())
    }
}

/// A lease that can be taken from its job.
struct Victim<'a> {
    number: u64,
    job: JobId,
    demand: &'a ResourceSet,
    /// Whether a job with an equal claim may wait for it: its turn is over, and its task is not known to be long.
    gives_turn: bool,
}

impl LocalSchedulerCore {
    pub(super) fn priority_of(&self, key: &DemandKey) -> i32 {
        self.wanted.get(key).map_or(0, |wanted| wanted.code.share.priority)
    }

    /// The usage of each job, if several have demands here and one waits for resources.
    pub(super) fn job_shares(&self, now: Millis) -> Shares {
        let waits = |(_, wanted): (_, &ClassDemand)| wanted.unmet() > 0 && !wanted.spec.demand.is_empty();
        if !self.wanted.has_several_jobs() || !self.wanted.active().any(waits) {
            return Shares::default();
        }
        let mut shares = Shares {
            total: self.placement.node(self.node).map(|node| node.total().clone()).unwrap_or_default(),
            jobs: self.wanted.jobs().map(|(job, share)| (job, Usage { share, ..Usage::default() })).collect(),
            reserved: None,
            deferred: self.deferred_demands(now),
        };
        for lease in self.leases.values().filter(|lease| lease.bundle.is_none()) {
            let Some(wanted) = self.wanted.get(&lease.key).filter(|wanted| !wanted.spec.demand.is_empty()) else {
                continue;
            };
            let mut held = wanted.spec.demand.clone();
            if lease.lends {
                held.set(CPU, Quantity::default());
                shares.jobs.entry(wanted.code.job).and_modify(|usage| usage.lends = true);
            }
            shares.on_granted(wanted.code.job, &held, lease.lends || lease.key.owner.is_manager());
        }
        shares
    }

    fn deferred_demands(&self, now: Millis) -> BTreeMap<DemandKey, Millis> {
        let (mut waiting, mut with_children) = (BTreeSet::new(), BTreeSet::new());
        for (key, wanted) in self.wanted.active().filter(|(key, wanted)| wanted.unmet() > 0 && !key.owner.is_manager())
        {
            waiting.insert(wanted.code.job);
            with_children.extend(self.is_blocking(key, wanted).then_some(wanted.code.job));
        }
        // The number of blocked leases, and the end of the newest lease's turn.
        let mut parents: BTreeMap<DemandKey, (u64, Millis)> = BTreeMap::new();
        for lease in self.leases.values().filter(|lease| lease.bundle.is_none() && !lease.key.owner.is_manager()) {
            let (blocked, latest) = parents.entry(lease.key).or_default();
            (*blocked, *latest) = (*blocked + u64::from(lease.lends), lease.turn_ends);
        }
        let cpus = (self.total_cpus().0 / Quantity::UNIT).max(1);
        let ends = parents.into_iter().filter_map(|(key, (blocked, latest))| {
            let wanted = self.wanted.get(&key).filter(|wanted| wanted.unmet() > 0 && blocked > 0)?;
            let pause = match with_children.contains(&wanted.code.job) {
                true => DEFERRAL_MS * blocked / cpus,
                false => (blocked > cpus && waiting.len() > 1).then_some(STILL_MS)?,
            };
            Some((key, latest.after(pause)))
        });
        ends.filter(|(_, until)| now < *until).collect()
    }

    /// The resources of each job that a recall would free, for global schedulers.
    pub(super) fn holders(&self) -> Vec<(JobId, JobShare, ResourceSet)> {
        let mut holders: BTreeMap<JobId, (JobShare, ResourceSet)> = BTreeMap::new();
        for wanted in self.recallable_leases().filter_map(|(_, lease, _)| self.wanted.get(&lease.key)) {
            let (_, held) = holders.entry(wanted.code.job).or_insert_with(|| (wanted.code.share, ResourceSet::new()));
            held.add(&wanted.spec.demand);
        }
        holders.into_iter().take(HOLDERS_MAX).map(|(job, (share, held))| (job, share, held)).collect()
    }

    /// Finds the waiting demand with the best claim that justifies a recall. Recalls leases for it, and reserves their resources.
    pub(super) fn rebalance(&mut self, now: Millis, shares: &mut Shares, effects: &mut Vec<LocalSchedulerEffect>) {
        if shares.jobs.is_empty() {
            return;
        }
        let has_waited = |wanted: &ClassDemand| {
            wanted.unmet() > 0 && wanted.unmet_since.is_some_and(|since| now.since(since) >= RECALL_AFTER_MS)
        };
        let mut claimants: Vec<_> = (self.wanted.active())
            .filter(|(key, wanted)| {
                has_waited(wanted) && group_of(wanted).is_none() && self.is_for_here(now, key, wanted)
            })
            .filter(|(key, _)| !shares.is_deferred(key))
            .filter(|(_, wanted)| !wanted.spec.demand.is_empty() && shares.total.covers(&wanted.spec.demand))
            .map(|(key, wanted)| {
                (shares.rank(wanted.code.job, key.owner.is_manager()), wanted.held, wanted.ticket, *key)
            })
            .collect();
        claimants.sort_unstable();
        let plan = claimants.iter().take(CLAIMANTS_MAX).find_map(|(.., key)| self.plan(now, key, shares.clone()));
        let Some((job, reserved, recalled)) = plan else { return };
        shares.reserved = Some((job, reserved));
        recalled.into_iter().for_each(|number| self.recall_for_other_job(now, number, effects));
    }

    /// The resources that a demand can claim, and the leases that must end for it. `None` if no lease must or may.
    fn plan(&self, now: Millis, key: &DemandKey, mut shares: Shares) -> Option<(JobId, ResourceSet, Vec<u64>)> {
        let wanted = self.wanted.get(key)?;
        let (job, demand, is_actor) = (wanted.code.job, &wanted.spec.demand, key.owner.is_manager());
        let mut available = self.placement.node(self.node)?.free().clone();
        let (mut victims, mut reserved, mut recalled) = (self.victims(now, job), ResourceSet::new(), Vec::new());
        let mut needed = 0;
        'leases: for _ in 0..wanted.unmet().min(PLANNED_MAX) {
            let claim = shares.rank(job, is_actor);
            while !available.covers(demand) {
                let lacks = |name| available.of(name) < demand.of(name);
                let helpful =
                    victims.iter().enumerate().filter(|(_, victim)| victim.demand.iter().any(|(name, _)| lacks(name)));
                let worst = helpful.max_by_key(|(at, victim)| (shares.rank(victim.job, false), Reverse(*at)));
                let Some(victim) = worst.map(|(at, _)| at).map(|at| victims.remove(at)) else { break 'leases };
                shares.on_returned(victim.job, victim.demand);
                // An actor would never end its turn.
                let has_turn = !is_actor && shares.is_unserved(job) && victim.gives_turn;
                let left = shares.rank(victim.job, false);
                if left < claim || (left == claim && !has_turn) {
                    break 'leases;
                }
                available.add(victim.demand);
                recalled.push(victim.number);
            }
            available.take(demand).ok()?;
            shares.on_granted(job, demand, is_actor);
            reserved.add(demand);
            needed = recalled.len();
        }
        recalled.truncate(needed);
        (needed > 0).then_some((job, reserved, recalled))
    }

    /// The leases of other jobs in the order in which they will probably end: just recalled, not recalled, recalled long ago. Within
    /// the last group, leases that already yield come last.
    fn victims(&self, now: Millis, claimant: JobId) -> Vec<Victim<'_>> {
        let ordered = self.recallable_leases().filter_map(|(number, lease, demand)| {
            let order = match lease.recalled.map(|at| now.since(at)) {
                Some(waited) if waited < RECALL_AGAIN_MS => 0,
                None if lease.worker.is_some() => 1,
                Some(waited) if waited < EXPECT_MS_MAX || !lease.yields => 2 + u8::from(lease.yields),
                _ => return None,
            };
            let job = self.wanted.get(&lease.key)?.code.job;
            let gives_turn = now >= lease.turn_ends && (order == 0 || !lease.yields);
            (job != claimant).then_some((order, Victim { number, job, demand, gives_turn }))
        });
        let mut ordered: Vec<_> = ordered.collect();
        ordered.sort_by_key(|(order, _)| *order);
        ordered.into_iter().map(|(_, victim)| victim).collect()
    }
}
