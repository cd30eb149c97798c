//! Grants, ends, lends and recalls leases.
//!
//! Invariants:
//! - The CPUs of a lease are allocated separately from its other resources, on the same node or in the same bundle, so that the
//!   lease can lend them.
//! - Leases that wait to get their CPUs back come before new ones.
//! - A lease on a spare CPU, or on the CPUs of actors, waits for a CPU of its own, like a lease after a loan. So the lease is
//!   recalled soon.

use std::{cmp::Reverse, collections::BinaryHeap};

use actinic_actors_base::{
    options::{RunSettings, SchedulingStrategy},
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{LeaseFor, LeaseId, ProcessId};
use actinic_gcs::{resources::CPU, JobId, Millis, PlacementGroupId, Quantity, ResourceSet};

use super::{
    bundles::group_of, fair_share::Shares, room::Claimant, ClassDemand, DemandKey, GrantedLease, LocalSchedulerCore,
    LocalSchedulerEffect, AWAITED_MAX, RECALL_AFTER_MS, SHORT_AGAIN_MS,
};

/// A placement group, and optionally one of its bundles.
type Group = (PlacementGroupId, Option<u32>);

/// The sort key of a demand among the demands of its job; the smallest is served first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    /// The ticket of the demand, if the demand is blocking. The newest blocking demand is the deepest in the recursion, and comes first.
    blocking_ticket: Reverse<Option<u64>>,
    held: u32,
    ticket: u64,
    key: DemandKey,
}

/// Maximum number of different demands that a pass remembers as too large for the free resources.
const KINDS_MAX: usize = 16;

/// Number of an owner's leases that are searched for missing resources.
const HELD_LOOKS_MAX: usize = 256;

/// The limit of waiting parents for each CPU of the node. A waiting parent is a worker that has no CPU, and whose children have no lease.
const WAITING_PARENTS_MAX: u64 = 4;

/// Whether the demand is one CPU outside of any group.
fn is_ordinary(wanted: &ClassDemand) -> bool {
    group_of(wanted).is_none() && wanted.spec.demand.iter().eq([(CPU, Quantity::ONE)])
}

/// Whether a lease is for tasks, needs CPUs, and does not lend its CPUs.
fn computes_tasks(lease: &GrantedLease) -> bool {
    !lease.lends && !lease.cpu_demand.is_empty() && !lease.key.owner.is_manager()
}

impl LocalSchedulerCore {
    /// Blocked leases lend their CPUs, up to [`LENT_MAX`](super::LENT_MAX) at the same time.
    pub(super) fn lend(&mut self) {
        while let Some(number) = self.loans.next_lender() {
            let Some(granted) = self.leases.get_mut(&number) else { continue };
            if let Some(cpus) = granted.cpus.take() {
                self.placement.release(cpus, &mut Vec::new());
            }
            granted.lends = true;
            let cpus = granted.lendable_cpus();
            self.loans.on_lent(number, cpus);
            self.recalls.on_cpus_lent(number);
        }
    }

    /// Whether a lease of `cpus` CPUs would need CPUs that blocked leases have lent. Bundles are not considered.
    pub(super) fn needs_loan(&self, cpus: Quantity) -> bool {
        let free = self.placement.node(self.node).map_or(Quantity::default(), |node| node.free().of(CPU));
        let lent = self.loans.cpus();
        lent > Quantity::default() && free.0 < lent.0 + cpus.0
    }

    /// The highest priority of a demand that waits for the CPUs of running tasks. `None` unless several jobs compete.
    fn top_waiting_priority(&self, now: Millis) -> Option<i32> {
        let node = self.placement.node(self.node)?;
        if !self.wanted.has_several_jobs() {
            return None;
        }
        let mut usable = node.free().clone();
        let usable_cpus = usable.of(CPU).0 + self.recallable().of(CPU).0;
        usable.set(CPU, Quantity(usable_cpus));
        let waiting = self.wanted.active().filter(|(key, wanted)| {
            let demand = &wanted.spec.demand;
            let lacks_cpus = wanted.unmet() > 0 && !demand.of(CPU).is_zero() && usable.covers(demand);
            lacks_cpus && group_of(wanted).is_none() && self.is_for_here(now, key, wanted)
        });
        waiting.map(|(_, wanted)| wanted.code.share.priority).max()
    }

    /// After a loan, leases get their CPUs back before new leases are granted. Only a waiting demand of a higher priority comes first.
    pub(super) fn take_cpus_back(&mut self, now: Millis) {
        let top_priority = if self.loans.has_debts() { self.top_waiting_priority(now) } else { None };
        let Self { leases, loans, placement, node, wanted, .. } = self;
        // The closure returns whether the lease still waits for its CPUs.
        loans.give_back(|number| {
            let Some(granted) = leases.get_mut(&number) else { return false };
            if granted.bundle.is_none()
                && let Some(top_priority) = top_priority
                && let Some(demand) = wanted.get(&granted.key)
                && demand.code.share.priority < top_priority
            {
                return true;
            }
            granted.cpus = match granted.bundle {
                None => placement.allocate_on(*node, &granted.cpu_demand).ok(),
                Some(bundle) => placement.allocate_in_group(bundle, Some(0), &granted.cpu_demand).ok(),
            };
            granted.cpus.is_none()
        });
    }

    /// Ends the excess use of CPUs after a loan. An owner keeps a lease while it has tasks, so only a recall frees a CPU.
    ///
    /// If a lease for tasks runs without its CPUs, that lease is recalled. If an actor runs without its CPUs, a lease for tasks that holds
    /// CPUs is recalled instead.
    pub(super) fn recall_for_debts(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        for number in self.loans.take_overdue(now) {
            let Some(debtor) = self.leases.get(&number) else { continue };
            let candidates = self.recalls.candidates();
            let recalled = if debtor.key.owner.is_manager() {
                candidates.iter().copied().find(|other| self.frees_cpus_for(*other, debtor))
            } else {
                candidates.contains(&number).then_some(number)
            };
            if let Some(recalled) = recalled {
                self.recall_lease(now, recalled, effects);
            }
        }
    }

    /// Whether a lease holds CPUs that `debtor` could use, and has no higher priority.
    fn frees_cpus_for(&self, number: u64, debtor: &GrantedLease) -> bool {
        let Some(lease) = self.leases.get(&number) else { return false };
        let may_yield = self.priority_of(&lease.key) <= self.priority_of(&debtor.key);
        may_yield && lease.cpus.is_some() && lease.bundle == debtor.bundle
    }

    /// Grants free resources to the job with the best claim. Within that job, the unmet demand with the fewest leases is first, then the
    /// oldest demand.
    pub(super) fn grant_in_turn(&mut self, now: Millis, shares: &mut Shares, effects: &mut Vec<LocalSchedulerEffect>) {
        let awaited_max = AWAITED_MAX * self.total_cpus().0.div_ceil(Quantity::UNIT).max(1);
        let needs_more = |wanted: &ClassDemand| wanted.unmet() > 0 && u64::from(wanted.awaited) < awaited_max;
        let unmet =
            self.wanted.active().filter(|(key, wanted)| needs_more(wanted) && self.is_for_here(now, key, wanted));
        // The demands, by their job and by whether they are for actors.
        let mut queues: SortedMap<(JobId, bool), BinaryHeap<Reverse<Turn>>> = SortedMap::new();
        for (key, wanted) in unmet.filter(|(key, _)| !shares.is_deferred(key)) {
            let queue = queues.entry((wanted.code.job, key.owner.is_manager())).or_default();
            let blocking_ticket = if self.is_blocking(key, wanted) { Some(wanted.ticket) } else { None };
            let turn =
                Turn { blocking_ticket: Reverse(blocking_ticket), held: wanted.held, ticket: wanted.ticket, key: *key };
            queue.push(Reverse(turn));
        }
        // If a demand does not fit, an equal demand does not fit either, unless resources are kept for that second demand.
        let mut too_large: Vec<(Option<Group>, ResourceSet)> = Vec::new();
        let mut protected: SortedMap<(JobId, bool), Vec<ResourceSet>> = SortedMap::new();
        loop {
            let waiting = queues.iter_mut().filter(|(_, turns)| !turns.is_empty());
            let best = waiting.min_by_key(|((job, is_actor), turns)| {
                let latest_lease = self.recalls.latest_leases.get(job).copied();
                let next_turn = turns.peek().map(|Reverse(turn)| *turn);
                (shares.rank(*job, *is_actor), latest_lease, next_turn)
            });
            let Some((&(job, is_actor), turns)) = best else { return };
            let Some(Reverse(Turn { ticket, key, .. })) = turns.pop() else { return };
            let Some(wanted) = self.wanted.get(&key) else { continue };
            let group = group_of(wanted);
            let demand = &wanted.spec.demand;
            let for_waiters: &[ResourceSet] = if shares.is_contested() && !self.keeps_room_for(key) {
                protected
                    .entry((job, is_actor))
                    .or_insert_with(|| self.protected_from(now, job, shares.next_priority(job, is_actor), is_actor))
                    .as_slice()
            } else {
                &[]
            };
            let for_other_job = shares.reserved_against(job, is_actor);
            let takes_from = |other: &ResourceSet| self.takes_from(demand, other);
            let is_reserved =
                group.is_none() && (for_waiters.iter().any(takes_from) || for_other_job.is_some_and(takes_from));
            let is_too_large =
                too_large.iter().any(|(other_group, other_demand)| *other_group == group && other_demand == demand);
            let is_refused = is_reserved || (is_too_large && !self.keeps_room_for(key));
            if is_refused {
                let may_borrow = self.has_spare_cpu_for(key) || self.idle_bundle_for(key).is_some();
                if !may_borrow {
                    continue;
                }
            }
            if self.has_enough_parents(key, wanted) {
                continue;
            }
            let is_granted = self.grant(now, key, shares, effects);
            let Some(wanted) = self.wanted.get(&key) else { continue };
            if !is_granted {
                if too_large.len() < KINDS_MAX {
                    too_large.push((group, wanted.spec.demand.clone()));
                }
                continue;
            }
            if group.is_none() {
                shares.on_granted(job, &wanted.spec.demand, is_actor);
                if !wanted.spec.demand.is_empty() {
                    self.recalls.total_use.set_active(shares.activities(true));
                    protected.clear();
                }
            }
            if needs_more(wanted) {
                // The demand holds a lease now, so it is not blocking.
                turns.push(Reverse(Turn { blocking_ticket: Reverse(None), held: wanted.held, ticket, key }));
            }
        }
    }

    /// Whether a demand has no lease on any node, while its owner lends CPUs of this node. A worker that has tasks to spread probably waits
    /// for a lease on each node, so its placed demands count as blocking, too.
    pub(super) fn is_blocking(&self, key: &DemandKey, wanted: &ClassDemand) -> bool {
        if wanted.held > 0 || wanted.elsewhere > 0 || !self.is_lending() {
            return false;
        }
        if key.placed {
            let is_of_worker = key.owner != wanted.code.driver && !key.owner.is_manager();
            return is_of_worker && wanted.spec.strategy == SchedulingStrategy::Spread;
        }
        self.serves_lease(key.owner, |lease| lease.lends)
    }

    /// Whether a process is the worker of a lease that passes `test`; considers at most [`HELD_LOOKS_MAX`] leases.
    fn serves_lease(&self, process: ProcessId, test: impl Fn(&GrantedLease) -> bool) -> bool {
        let numbers = self.of_process.range((process, 0)..=(process, u64::MAX)).take(HELD_LOOKS_MAX);
        let mut leases = numbers.filter_map(|(_, number)| self.leases.get(number));
        leases.any(|lease| test(lease) && lease.worker == Some(process))
    }

    pub(super) fn total_cpus(&self) -> Quantity {
        self.placement.node(self.node).map_or(Quantity::ONE, |node| node.total().of(CPU))
    }

    /// Whether further tasks without a CPU would probably only wait for their children, each in a process of its own.
    fn has_enough_parents(&self, key: DemandKey, wanted: &ClassDemand) -> bool {
        let cpus = self.total_cpus().0.div_ceil(Quantity::UNIT).max(1);
        let limit = (WAITING_PARENTS_MAX * cpus) as usize;
        if key.owner.is_manager() || (wanted.held as usize) < limit {
            return false;
        }
        let needs_cpus = !wanted.spec.demand.of(CPU).is_zero();
        if needs_cpus {
            return false;
        }
        let mut parents = 0;
        for (child_key, child) in self.wanted.active() {
            let has_no_lease = child.want > 0 && child.held + child.elsewhere == 0;
            let is_waiting_child = !child_key.placed && has_no_lease && is_ordinary(child);
            if is_waiting_child && self.serves_lease(child_key.owner, |lease| lease.key == key) {
                parents += 1;
                if parents == limit {
                    return true;
                }
            }
        }
        false
    }

    /// Whether ordinary tasks may run in place of a blocked lease of their job in a bundle, since that lease may wait for them. This is
    /// allowed if no other tasks run outside of bundles. The embedded runtime has the same rule.
    fn has_spare_cpu_for(&self, key: DemandKey) -> bool {
        let may_need = self.loans.has_lenders() && self.groups.bundle_count() > 0 && !key.owner.is_manager();
        if !may_need {
            return false;
        }
        let Some(wanted) = self.wanted.get(&key) else { return false };
        if !is_ordinary(wanted) {
            return false;
        }
        let runs_other_tasks = self.leases.values().any(|lease| lease.bundle.is_none() && computes_tasks(lease));
        if runs_other_tasks {
            return false;
        }
        let mut blocked_in_bundles = self.leases.values().filter(|lease| lease.lends && lease.bundle.is_some());
        blocked_in_bundles.any(|lease| self.job_of(&lease.key) == Some(wanted.code.job))
    }

    /// Finds a bundle for a child task in the group of its parent. No task computes in that bundle, and the child lacks only CPUs there.
    /// The child may use the CPUs of the bundle's actors: see [`Ancestors`](actinic_actors_base::options::Ancestors).
    fn idle_bundle_for(&self, key: DemandKey) -> Option<PlacementGroupId> {
        let wanted = self.wanted.get(&key)?;
        let spec = &wanted.spec;
        let group = group_of(wanted)?;
        if key.owner.is_manager() || RunSettings::of(&spec.labels).ancestors.is_none() {
            return None;
        }
        let busy: SortedSet<_> =
            self.leases.values().filter(|lease| computes_tasks(lease)).filter_map(|lease| lease.bundle).collect();
        for (_, place) in self.groups.places(group, &spec.demand) {
            if busy.contains(&place) {
                continue;
            }
            let is_kept_for_other = self.groups.kept.get(&place).is_some_and(|(starving, _)| *starving != key);
            if is_kept_for_other {
                continue;
            }
            let Some(mut free) = self.placement.free_in_group(place, None) else { continue };
            // In the placement core, `place` is a group with one bundle.
            let Some(total) = self.placement.bundles(place).next() else { continue };
            free.set(CPU, total.of(CPU));
            if free.covers(&spec.demand) {
                return Some(place);
            }
        }
        None
    }

    pub(super) fn job_of(&self, key: &DemandKey) -> Option<JobId> {
        self.wanted.get(key).map(|wanted| wanted.code.job)
    }

    pub(super) fn grant(
        &mut self,
        now: Millis,
        key: DemandKey,
        shares: &Shares,
        effects: &mut Vec<LocalSchedulerEffect>,
    ) -> bool {
        let Some(wanted) = self.wanted.get(&key) else { return false };
        let demand = wanted.spec.demand.clone();
        let group = group_of(wanted);
        let job = wanted.code.job;
        // Only leases for tasks are delayed on lent CPUs, since only these leases are requested again and again.
        let may_be_delayed = !key.owner.is_manager() && group.is_none() && !demand.of(CPU).is_zero();
        let is_on_loan = may_be_delayed && self.needs_loan(demand.of(CPU));
        if is_on_loan {
            let is_blocking = self.is_blocking(&key, wanted) || shares.has_no_tasks(job);
            if !self.loans.may_grant(now, job, is_blocking) {
                return false;
            }
        }
        if group.is_none() && self.is_held_back(now, key, &demand) && !self.has_spare_cpu_for(key) {
            return false;
        }
        // Check that the whole demand fits, then allocate the CPUs and the rest separately: a blocked lease lends only its CPUs.
        let group_id = group.map(|(id, _)| id);
        let trial = match group {
            None => self.placement.allocate_on(self.node, &demand).ok().map(|lease| (None, lease)),
            Some(group) => {
                self.allocate_in_bundle(now, key, group, &demand).map(|(bundle, lease)| (Some(bundle), lease))
            }
        };
        let bundle = match trial {
            Some((bundle, allocation)) => {
                self.placement.release(allocation, &mut Vec::new());
                bundle
            }
            // The demand does not fit, but may run on a spare CPU outside of any bundle.
            None if self.has_spare_cpu_for(key) => None,
            None => match self.idle_bundle_for(key) {
                Some(idle) => Some(idle),
                None => return false,
            },
        };
        let mut cpu_demand = ResourceSet::new();
        let mut rest_demand = demand.clone();
        cpu_demand.set(CPU, demand.of(CPU));
        rest_demand.set(CPU, Quantity::default());
        let mut take = |part: &ResourceSet| match bundle {
            None => self.placement.allocate_on(self.node, part).ok(),
            Some(bundle) => self.placement.allocate_in_group(bundle, Some(0), part).ok(),
        };
        let Some(rest) = take(&rest_demand) else { return false };
        let cpus = if cpu_demand.is_empty() { None } else { take(&cpu_demand) };
        self.groups.room.take_if(|request| request.claimant == Claimant::Demand(key));
        if is_on_loan {
            self.loans.on_grant(now, job, self.total_cpus());
        }
        let Some(wanted) = self.wanted.change(&key) else { return false };
        wanted.held += 1;
        wanted.awaited += 1;
        let code = Box::new(wanted.code.clone());
        let purpose = if !key.owner.is_manager() {
            LeaseFor::Tasks
        } else if demand.is_empty() {
            LeaseFor::LightActor
        } else {
            LeaseFor::Actor
        };
        if !key.owner.is_manager() {
            self.loans.spare.on_awaited(job);
        }
        let number = self.number();
        if cpus.is_none() && !cpu_demand.is_empty() {
            self.loans.wait_for_cpus(number);
        }
        self.of_process.insert((key.owner, number));
        self.recalls.latest_leases.insert(job, number);
        let granted = GrantedLease {
            key,
            rest,
            cpus,
            cpu_demand,
            lends: false,
            is_blocked: false,
            group: group_id,
            bundle,
            worker: None,
            since: now,
            recalled: None,
            yields: false,
        };
        self.leases.insert(number, granted);
        effects.push(LocalSchedulerEffect::NeedWorker { lease: LeaseId { node: self.node, number }, purpose, code });
        true
    }

    /// Ends a lease. Returns whether it existed.
    pub(super) fn end(&mut self, number: u64) -> bool {
        self.end_in_use(number, None)
    }

    /// A retired worker runs no user code any more, or has ended.
    pub fn on_vacated(&mut self, worker: ProcessId) {
        if let Some(rest) = self.loans.of_retired.remove(&worker) {
            self.placement.release(rest, &mut Vec::new());
        }
    }

    /// As [`LocalSchedulerCore::end`], but frees only the CPUs at once. The other resources stay allocated until `retired_worker` has
    /// [vacated](LocalSchedulerCore::on_vacated) them.
    pub(super) fn end_in_use(&mut self, number: u64, retired_worker: Option<ProcessId>) -> bool {
        let Some(granted) = self.leases.remove(&number) else { return false };
        if granted.key.owner.is_manager() && granted.has_node_resources() {
            self.recalls.pinned_patience.on_ended(granted.since);
        }
        if let Some(at) = granted.recalled {
            self.recalls.task_patience.on_ended(at);
        }
        let lent = granted.lends.then(|| granted.lendable_cpus());
        if let Some(cpus) = granted.cpus {
            self.placement.release(cpus, &mut Vec::new());
        }
        if let Some(worker) = retired_worker
            && !granted.rest.demand().is_empty()
        {
            let replaced = self.loans.of_retired.insert(worker, granted.rest);
            if let Some(replaced) = replaced {
                self.placement.release(replaced, &mut Vec::new());
            }
        } else {
            self.placement.release(granted.rest, &mut Vec::new());
        }
        self.of_process.remove(&(granted.key.owner, number));
        match granted.worker {
            Some(worker) => {
                self.of_process.remove(&(worker, number));
            }
            None => self.on_served(&granted.key, None),
        }
        self.loans.remove(number, lent);
        self.recalls.remove(number);
        let last_in_line = self.number();
        if let Some(wanted) = self.wanted.change(&granted.key) {
            wanted.held -= 1;
            if granted.recalled.is_some() {
                // The freed resources are meant for another demand. So this demand goes to the end of the line, and its waiting time starts
                // anew.
                wanted.recalled = false;
                wanted.ticket = last_in_line;
                wanted.unmet_since = None;
            }
        }
        true
    }

    /// A lease has got its worker, or has ended before that.
    pub(super) fn on_served(&mut self, key: &DemandKey, worker: Option<ProcessId>) {
        let Some(wanted) = self.wanted.change(key) else { return };
        wanted.awaited -= 1;
        if !key.owner.is_manager() {
            self.loans.spare.on_served(wanted.code.job, worker);
        }
    }

    /// Notifies the owner of each demand that has no lease and does not fit, if the owner's other leases hold the missing resources. Some
    /// of these leases may be idle.
    pub(super) fn notify_of_shortage(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        let mut ended_shortages = Vec::new();
        let mut shortages = Vec::new();
        let mut held: SortedMap<ProcessId, SortedSet<&str>> = SortedMap::new();
        for (key, wanted) in self.wanted.active().filter(|(key, _)| !key.owner.is_manager()) {
            let waits = wanted.held == 0 && wanted.unmet() > 0;
            if !waits {
                if wanted.shortage_sent_at.is_some() {
                    ended_shortages.push(*key);
                }
                continue;
            }
            let is_due = wanted.shortage_sent_at.is_none_or(|sent_at| now >= sent_at.after(SHORT_AGAIN_MS));
            if is_due && self.is_for_here(now, key, wanted) {
                let demand = &wanted.spec.demand;
                // The free resources of the node say nothing about a bundle, so for a group the whole demand counts as lacking.
                let lacking = if group_of(wanted).is_some() { demand.clone() } else { self.lacking(demand) };
                if lacking.is_empty() {
                    continue;
                }
                let held_by_owner = held.entry(key.owner).or_insert_with(|| self.held_by(key.owner));
                // Tasks that are to be spread do not wait for a node without room.
                let is_spread = wanted.spec.strategy == SchedulingStrategy::Spread;
                if is_spread || lacking.iter().any(|(name, _)| held_by_owner.contains(name)) {
                    shortages.push((*key, lacking));
                }
            }
        }
        for key in ended_shortages {
            if let Some(wanted) = self.wanted.change(&key) {
                wanted.shortage_sent_at = None;
            }
        }
        for (key, lacking) in shortages {
            if let Some(wanted) = self.wanted.change(&key) {
                wanted.shortage_sent_at = Some(now);
            }
            effects.push(LocalSchedulerEffect::ResourceShortage(key.owner, key.class, lacking));
        }
    }

    /// The part of a demand that exceeds the free resources.
    pub(super) fn lacking(&self, demand: &ResourceSet) -> ResourceSet {
        let mut lacking = ResourceSet::new();
        let Some(free) = self.placement.node(self.node).map(|node| node.free()) else { return lacking };
        for (name, asked) in demand.iter() {
            lacking.set(name, Quantity(asked.0.saturating_sub(free.of(name).0)));
        }
        lacking
    }

    /// The resources that an owner's leases on this node hold; considers at most [`HELD_LOOKS_MAX`] leases.
    fn held_by(&self, owner: ProcessId) -> SortedSet<&str> {
        let numbers = self.of_process.range((owner, 0)..=(owner, u64::MAX)).map(|(_, number)| number);
        // `of_process` also lists leases of which the process is the worker.
        let owned = numbers.filter_map(|number| self.leases.get(number)).filter(|granted| granted.key.owner == owner);
        let demands = owned.take(HELD_LOOKS_MAX).filter_map(|granted| self.wanted.get(&granted.key));
        demands.flat_map(|wanted| wanted.spec.demand.iter()).map(|(name, _)| name).collect()
    }

    /// For each demand that has waited too long without a lease, recalls one lease: from the job with the worst claim, and within that job
    /// from the demand with the most leases. Leases that were recalled long ago do not count as pending, since their tasks may be long.
    pub(super) fn recall(&mut self, now: Millis, shares: &Shares, effects: &mut Vec<LocalSchedulerEffect>) {
        if self.recalls.candidates().is_empty() {
            return;
        }
        let starving: Vec<DemandKey> = self
            .wanted
            .active()
            .filter(|(_, wanted)| wanted.held == 0 && wanted.unmet() > 0 && group_of(wanted).is_none())
            .filter(|(_, wanted)| wanted.unmet_since.is_some_and(|since| now >= since.after(RECALL_AFTER_MS)))
            .filter(|(key, wanted)| self.is_for_here(now, key, wanted))
            .filter(|(_, wanted)| self.placement.can_ever_fit(&wanted.spec.demand).is_ok())
            .map(|(key, _)| *key)
            .collect();
        // Each pending recall already serves one of these demands.
        for key in starving.into_iter().skip(self.recalls.pending(now)) {
            if let Some(number) = self.lease_to_recall_for(now, key, shares) {
                self.recall_lease(now, number, effects);
            }
        }
    }

    /// The lease to recall for a starving demand; `None` if no lease may be recalled.
    fn lease_to_recall_for(&self, now: Millis, key: DemandKey, shares: &Shares) -> Option<u64> {
        let starving_job = self.job_of(&key);
        let starving_rank = starving_job.map(|job| shares.rank(job, false));
        let is_ahead = self.is_ahead(&key);
        let mut candidate = None;
        for number in self.recalls.candidates() {
            let Some(granted) = self.leases.get(number) else { continue };
            if granted.key == key || granted.lends {
                continue;
            }
            let holder = self.wanted.get(&granted.key);
            let job = holder.map(|holder| holder.code.job);
            let rank = job.map(|job| shares.rank(job, false));
            // Another job loses a lease only if it has a worse claim. Otherwise that job would get the lease back at once.
            let loses_turn = rank > starving_rank && now >= granted.turn_ends() && !is_ahead;
            if job == starving_job || loses_turn {
                let held = holder.map_or(0, |holder| holder.held);
                // The choice falls on the worst claim, then on the demand with the most leases, then on the oldest lease.
                candidate = candidate.max(Some((rank, held, Reverse(*number))));
            }
        }
        candidate.map(|(.., Reverse(number))| number)
    }

    /// Recalls the leases of withdrawn demands that have a label fallback. A node with better labels may have joined.
    pub(super) fn recall_from_fallbacks(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        let withdrawn = self.wanted.active().filter(|(key, wanted)| {
            let has_fallback = matches!(wanted.spec.strategy, SchedulingStrategy::LabelFallback(_));
            has_fallback && key.placed && !key.owner.is_manager() && wanted.want == 0 && wanted.held > 0
        });
        let mut recalled = Vec::new();
        for (key, _) in withdrawn {
            for number in self.recalls.candidates() {
                if self.leases.get(number).is_some_and(|lease| lease.key == *key) {
                    recalled.push(*number);
                }
            }
        }
        for number in recalled {
            self.recall_lease(now, number, effects);
        }
    }

    /// Recalls a lease in favor of another job, and makes its worker yield: the running task may have thousands of children, which need
    /// leases of their own from now on. Does nothing if the worker already yields.
    pub(super) fn recall_for_other_job(&mut self, now: Millis, number: u64, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get_mut(&number) else { return };
        if granted.yields {
            return;
        }
        let Some(worker) = granted.worker else { return };
        granted.yields = true;
        effects.push(LocalSchedulerEffect::Yield(worker, LeaseId { node: self.node, number }));
        self.recall_lease(now, number, effects);
    }

    pub(super) fn recall_lease(&mut self, now: Millis, number: u64, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get_mut(&number) else { return };
        granted.recalled = Some(now);
        self.recalls.on_recalled(now, number);
        effects.push(LocalSchedulerEffect::Recall(granted.key.owner, LeaseId { node: self.node, number }));
    }
}
