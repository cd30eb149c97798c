//! Decides which task gets which resources of this process, and how many CPUs the run queue has.
//!
//! Tasks that need anything other than one CPU wait here, in classes of equal demand. `T` is the task as the shell knows it.
//!
//! Rules:
//! - A pass starts the oldest task that fits, then the next one. A task that does not fit is skipped, so one with a smaller demand
//!   may start earlier. If that goes on, resources are reserved for the skipped task ([`reservation`]).
//! - CPUs that no waiting task can use are lent to the run queue.
//! - If a task lacks only CPUs that the run queue has, the run queue must return them: a worker thread returns its permit after its
//!   current task. A task that waits for other resources as well takes nothing from the run queue, since that could be for ever.
//! - When a grant ends while the run queue has work but no CPU, it gets one CPU first. So neither kind of task starves.
//! - A task that blocks returns its CPU, but keeps its GPUs.
//! - A thread that waits for a queued task can run it on its own CPU. The task then needs only its other resources.
//! - If a task in a bundle blocks while the run queue has no CPU, the run queue gets a spare one. The task may wait for an ordinary one.
//! - A child in the group of its parent does not wait for the CPUs of actors ([`children`]).
//!
//! Invariants: other CPUs that are lent to the run queue are grants like any other, so no CPU is granted twice. The cost of a pass is
//! proportional to the tasks that it starts, and logarithmic in those that wait.

mod children;
mod reservation;

use actinic_gcs::{
    resources::{CPU, GPU},
    NodeId, PlacementGroupId, Quantity, ResourceSet,
};

use self::reservation::Reservations;
use super::waiting::Waiting;
use crate::{
    options::SchedulingStrategy,
    placement::{GroupError, GroupRequest, Lease, NodeResources, PlacementCore, PlacementEffect, Refusal},
    sorted::{SortedMap, SortedSet},
};

#[derive(Debug, PartialEq, Eq)]
pub enum SchedulerEffect<T> {
    /// Start the task with this grant.
    Start {
        task: T,
        /// The number of the grant.
        grant: u64,
        /// The indices of the assigned GPUs.
        gpus: Vec<u32>,
    },
    /// The task can never start.
    Fail { task: T, reason: String },
    /// Drop tasks that were cancelled.
    Discard(Vec<T>),
    /// Lend this many more CPUs to the run queue.
    Lend(u32),
    /// Reclaim this many CPUs from the run queue.
    Reclaim(u32),
    /// The bundles of a group are reserved.
    Placed(PlacementGroupId),
}

/// The maximum number of grants that are tried to get their CPUs back in a pass.
const LACKING_MAX: usize = 64;

/// The kinds of work that a placement group treats differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Actor,
    Task,
    /// A task in the group of its parent.
    Child,
}

/// Where the resources of a task come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Node,
    /// A placement group: one bundle, or any.
    Group(PlacementGroupId, Option<u32>, Role),
}

impl Pool {
    fn of(strategy: &SchedulingStrategy, role: Role) -> Self {
        match strategy {
            SchedulingStrategy::PlacementGroup { group, bundle } => Self::Group(*group, *bundle, role),
            _ => Self::Node,
        }
    }
}

struct Granted {
    /// `None` while any call or task under this grant waits.
    cpu: Option<Lease>,
    /// The number of calls and tasks that wait. An actor can have several.
    waiting: u32,
    cpu_demand: ResourceSet,
    pool: Pool,
    rest: Lease,
}

/// The CPU that the run queue has in place of those of blocked tasks in bundles.
#[derive(Default)]
struct SpareCpu {
    /// The blocked grants in bundles that have CPUs.
    blocked: SortedSet<u64>,
    is_lent: bool,
    is_reclaimed: bool,
}

pub struct SchedulerCore<T> {
    node: NodeId,
    placement: PlacementCore,
    waiting: SortedMap<Pool, Waiting<T>>,
    /// The number of tasks that were cancelled since `waiting` was last searched for them.
    cancelled: usize,
    /// Tasks that were submitted since the last pass. Each is tried once, which finds those that can never start.
    fresh: SortedMap<u64, Pool>,
    /// Groups with resources that were freed since the last pass.
    due: SortedSet<PlacementGroupId>,
    grants: SortedMap<u64, Granted>,
    /// Grants with tasks that run again, and that have not got their CPUs back.
    lacking: SortedSet<u64>,
    /// The grants of tasks that use CPUs of a bundle and do not wait, after their group and bundle.
    computing: SortedSet<(PlacementGroupId, u32, u64)>,
    lent: Vec<Lease>,
    reclaiming: u32,
    next: u64,
    /// The waiting groups, with their tickets and the sums of their bundles.
    groups: SortedMap<PlacementGroupId, (u64, ResourceSet)>,
    reservations: Reservations,
    spare: SpareCpu,
}

impl<T> SchedulerCore<T> {
    /// Creates the scheduler of a node. The run queue has all whole CPUs at first.
    #[must_use]
    pub fn new(node: NodeId, resources: NodeResources) -> Self {
        let mut placement = PlacementCore::new();
        let whole = resources.total().of(CPU).0 / Quantity::UNIT;
        placement.add_node(node, resources, &mut Vec::new());
        let mut core = Self {
            node,
            placement,
            waiting: SortedMap::new(),
            cancelled: 0,
            fresh: SortedMap::new(),
            due: SortedSet::new(),
            grants: SortedMap::new(),
            lacking: SortedSet::new(),
            computing: SortedSet::new(),
            lent: Vec::new(),
            reclaiming: 0,
            next: 0,
            groups: SortedMap::new(),
            reservations: Reservations::default(),
            spare: SpareCpu::default(),
        };
        for _ in 0..whole {
            let lease = core.placement.allocate_on(node, &one_cpu());
            core.lent.extend(lease);
        }
        core
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A task needs resources.
    pub fn on_submit(
        &mut self,
        task: T,
        demand: ResourceSet,
        strategy: SchedulingStrategy,
        effects: &mut Vec<SchedulerEffect<T>>,
    ) {
        self.on_submit_as(Role::Task, task, demand, strategy, effects);
    }

    /// As [`SchedulerCore::on_submit`], for any kind of work.
    pub fn on_submit_as(
        &mut self,
        role: Role,
        task: T,
        demand: ResourceSet,
        strategy: SchedulingStrategy,
        effects: &mut Vec<SchedulerEffect<T>>,
    ) {
        if let SchedulingStrategy::NodeAffinity { node, soft: false } = &strategy {
            if *node != self.node {
                return effects.push(SchedulerEffect::Fail { task, reason: format!("there is no node {node}") });
            }
        }
        let (ticket, pool) = (self.number(), Pool::of(&strategy, role));
        self.fresh.insert(ticket, pool);
        self.waiting.entry(pool).or_default().push(ticket, demand, task);
    }

    /// A thread waits for the task that `is_it` selects, and holds the grant `holder` or else a permit of the run queue.
    ///
    /// If the thread's CPUs cover those of `demand` and the rest is free, the task leaves its queue. Returns its grant and its GPUs then.
    pub fn on_help(
        &mut self,
        is_it: impl Fn(&T) -> bool,
        demand: &ResourceSet,
        holder: Option<u64>,
        effects: &mut Vec<SchedulerEffect<T>>,
    ) -> Option<(u64, Vec<u32>)> {
        let cpus = match holder {
            Some(holder) => self.grants.get(&holder).filter(|held| held.pool == Pool::Node)?.cpu_demand.of(CPU),
            None => Quantity::ONE,
        };
        // Earlier tasks get the free resources first.
        self.dispatch(effects);
        let (place, ticket) = self.waiting.get(&Pool::Node)?.find_near_ends(demand, is_it)?;
        let mut rest = demand.clone();
        rest.set(CPU, Quantity::default());
        if cpus < demand.of(CPU) || self.is_held_back(ticket, &rest) {
            return None;
        }
        let granted = self.grant(&rest, Pool::Node).ok()?;
        self.reservations.on_served(ticket);
        let waiting = self.waiting.get_mut(&Pool::Node)?;
        waiting.remove_at(demand, place);
        if waiting.is_empty() {
            self.waiting.remove(&Pool::Node);
        }
        Some(granted)
    }

    /// A task was cancelled, and may still wait here. `is_over` tells whether a task has ended.
    pub fn on_cancelled(&mut self, is_over: impl Fn(&T) -> bool, effects: &mut Vec<SchedulerEffect<T>>) {
        self.cancelled += 1;
        // So the cost is constant on average, and a short queue is searched at once.
        if 2 * self.cancelled < self.waiting.values().map(Waiting::len).sum::<usize>() {
            return;
        }
        self.cancelled = 0;
        let over: Vec<T> = self.waiting.values_mut().flat_map(|waiting| waiting.remove(&is_over)).collect();
        self.waiting.retain(|_, waiting| !waiting.is_empty());
        if !over.is_empty() {
            effects.push(SchedulerEffect::Discard(over));
        }
    }

    /// A grant has ended. `tasks_wait` tells whether the run queue has work.
    pub fn on_finished(&mut self, grant: u64, tasks_wait: bool, effects: &mut Vec<SchedulerEffect<T>>) {
        self.end_computing(grant);
        let Some(granted) = self.grants.remove(&grant) else { return };
        self.lacking.remove(&grant);
        self.spare.blocked.remove(&grant);
        for lease in granted.cpu.into_iter().chain([granted.rest]) {
            self.release(lease, effects);
        }
        if tasks_wait && self.lent.is_empty() {
            self.lend(1, effects);
        }
    }

    /// The task of a grant blocks. It returns its CPU, but keeps its GPUs.
    pub fn on_blocked(&mut self, grant: u64, effects: &mut Vec<SchedulerEffect<T>>) {
        self.end_computing(grant);
        let Some(granted) = self.grants.get_mut(&grant) else { return };
        granted.waiting += 1;
        if granted.pool != Pool::Node && !granted.cpu_demand.is_empty() {
            self.spare.blocked.insert(grant);
        }
        self.lacking.remove(&grant);
        if let Some(lease) = granted.cpu.take() {
            self.release(lease, effects);
        }
    }

    /// The task of a grant continues, even if no CPU is free. For a while more CPUs may be in use than exist (as in Ray). The next free
    /// ones belong to the grant.
    pub fn on_unblocked(&mut self, grant: u64) {
        let Some(granted) = self.grants.get_mut(&grant) else { return };
        granted.waiting = granted.waiting.saturating_sub(1);
        if granted.waiting > 0 || granted.cpu.is_some() || granted.cpu_demand.is_empty() {
            return;
        }
        self.computing.extend(granted.as_computing(grant));
        self.spare.blocked.remove(&grant);
        self.lacking.insert(grant);
        self.return_cpus(grant);
    }

    /// Allocates the CPUs of a grant again. Returns `false` if they are not free.
    fn return_cpus(&mut self, grant: u64) -> bool {
        let Some(granted) = self.grants.get(&grant) else { return true };
        let (demand, pool) = (granted.cpu_demand.clone(), granted.pool);
        let lease = self.allocate(&demand, pool).ok();
        let has_cpus = lease.is_some();
        if let Some(granted) = self.grants.get_mut(&grant) {
            granted.cpu = lease;
        }
        if has_cpus {
            self.lacking.remove(&grant);
        }
        has_cpus
    }

    /// The run queue has returned CPUs.
    pub fn on_permits_returned(&mut self, mut count: u32, effects: &mut Vec<SchedulerEffect<T>>) {
        if count > 0 && std::mem::take(&mut self.spare.is_reclaimed) {
            self.spare.is_lent = false;
            count -= 1;
        }
        self.reclaiming = self.reclaiming.saturating_sub(count);
        for _ in 0..count {
            if let Some(lease) = self.lent.pop() {
                self.release(lease, effects);
            }
        }
    }

    /// Creates a placement group.
    ///
    /// # Errors
    /// Why the group can never be placed.
    pub fn on_create_group(
        &mut self,
        request: GroupRequest,
        effects: &mut Vec<SchedulerEffect<T>>,
    ) -> Result<(), GroupError> {
        let id = request.id;
        let mut sum = ResourceSet::new();
        request.bundles.iter().for_each(|bundle| sum.add(bundle));
        let mut placed = Vec::new();
        self.placement.create(request, &mut placed)?;
        let ticket = self.number();
        self.groups.insert(id, (ticket, sum));
        self.pass_on(placed, effects);
        Ok(())
    }

    /// Removes a placement group.
    pub fn on_remove_group(&mut self, group: PlacementGroupId, effects: &mut Vec<SchedulerEffect<T>>) {
        self.end_wait_of(group);
        let mut placed = Vec::new();
        self.placement.remove_group(group, false, &mut placed);
        self.pass_on(placed, effects);
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    /// One pass over all waiting tasks. Called once after a batch of events.
    pub fn dispatch(&mut self, effects: &mut Vec<SchedulerEffect<T>>) {
        let lacking: Vec<u64> = self.lacking.iter().copied().take(LACKING_MAX).collect();
        for grant in lacking {
            self.return_cpus(grant);
        }
        let mut placed = Vec::new();
        self.placement.retry(&mut placed);
        self.pass_on(placed, effects);
        // Groups share no resources with the node or each other, so the order matters only within each.
        let mut next = std::mem::take(&mut self.fresh);
        let of_groups = std::mem::take(&mut self.due).into_iter().flat_map(|group| {
            let all = Pool::Group(group, None, Role::Actor)..=Pool::Group(group, Some(u32::MAX), Role::Child);
            self.waiting.range(all).map(|(pool, _)| *pool).collect::<Vec<_>>()
        });
        for pool in of_groups.chain([Pool::Node]).collect::<Vec<_>>() {
            next.extend(self.first_from(0, pool).map(|ticket| (ticket, pool)));
        }
        while let Some((ticket, pool)) = next.pop_first() {
            self.try_start(ticket, pool, effects);
            // A task that was skipped before does not fit now either, because a pass frees nothing.
            next.extend(self.first_from(ticket, pool).map(|ticket| (ticket, pool)));
        }
        let cpus_lacking = self.cpus_that_grants_lack() + self.cpus_that_groups_lack() + self.cpus_that_tasks_lack();
        self.balance(cpus_lacking, effects);
        self.balance_spare(effects);
    }

    /// The oldest task of a pool after `ticket` that may fit.
    fn first_from(&self, ticket: u64, pool: Pool) -> Option<u64> {
        let free = match pool {
            Pool::Node => self.placement.node(self.node).map(|node| node.free().clone()),
            Pool::Group(group, bundle, _) => self.placement.free_in_group(group, bundle).map(|mut free| {
                self.idle_bundles(pool).for_each(|(_, idle)| free.set(CPU, free.of(CPU).max(idle.of(CPU))));
                free
            }),
        };
        let waiting = self.waiting.get(&pool)?;
        let first = waiting.first_within(ticket + 1, free.as_ref())?;
        match free.filter(|_| pool == Pool::Node).and_then(|free| self.reservations.limit(&free)) {
            Some((starving, left)) if first > starving => waiting.first_within(first, Some(&left)),
            _ => Some(first),
        }
    }

    /// Starts the task with this ticket, if it is the oldest of its class and fits.
    fn try_start(&mut self, ticket: u64, pool: Pool, effects: &mut Vec<SchedulerEffect<T>>) {
        let demand = self.waiting.get(&pool).and_then(|waiting| waiting.demand(ticket)).cloned();
        let Some(demand) = demand.filter(|demand| pool != Pool::Node || !self.is_held_back(ticket, demand)) else {
            return;
        };
        if self.reservations.is_bundle_kept(ticket, pool) {
            // Tried again, since it may be a task that can never start.
            self.fresh.insert(ticket, pool);
            return;
        }
        let granted = self.grant(&demand, pool).or_else(|busy| self.grant_beside_actors(&demand, pool).ok_or(busy));
        let Some(waiting) = self.waiting.get_mut(&pool) else { return };
        match granted {
            Ok((grant, gpus)) => {
                self.reservations.on_served(ticket);
                effects.extend(waiting.pop(ticket).map(|task| SchedulerEffect::Start { task, grant, gpus }));
            }
            Err(Refusal::Busy { .. } | Refusal::NotPlaced(_)) => {}
            Err(never) => {
                let fail = |task| SchedulerEffect::Fail { task, reason: never.to_string() };
                effects.extend(waiting.pop_class(ticket).map(fail));
            }
        }
        if waiting.is_empty() {
            self.waiting.remove(&pool);
        }
    }

    /// CPUs are allocated separately, since a blocked task returns only them.
    fn grant(&mut self, demand: &ResourceSet, pool: Pool) -> Result<(u64, Vec<u32>), Refusal> {
        let mut cpu_demand = ResourceSet::new();
        cpu_demand.set(CPU, demand.of(CPU));
        let mut rest_demand = demand.clone();
        rest_demand.set(CPU, Quantity::default());
        // The first allocation finds the place for the whole demand. It is then repeated in two parts.
        let whole = self.allocate(demand, pool)?;
        let pool = match (pool, whole.bundle()) {
            (Pool::Group(.., role), Some((group, bundle))) => Pool::Group(group, Some(bundle), role),
            _ => Pool::Node,
        };
        self.placement.undo(whole);
        let rest = self.allocate(&rest_demand, pool)?;
        let cpu = match cpu_demand.is_empty() {
            true => None,
            false => match self.allocate(&cpu_demand, pool) {
                Ok(lease) => Some(lease),
                Err(refusal) => {
                    self.placement.undo(rest);
                    return Err(refusal);
                }
            },
        };
        let gpus = rest.devices(GPU).iter().map(|share| share.index).collect();
        let grant = self.number();
        let granted = Granted { cpu, waiting: 0, cpu_demand, pool, rest };
        self.computing.extend(granted.as_computing(grant));
        self.grants.insert(grant, granted);
        Ok((grant, gpus))
    }

    fn allocate(&mut self, demand: &ResourceSet, pool: Pool) -> Result<Lease, Refusal> {
        match pool {
            Pool::Node => self.placement.allocate_on(self.node, demand),
            Pool::Group(group, bundle, _) => self.placement.allocate_in_group(group, bundle, demand),
        }
    }

    fn release(&mut self, lease: Lease, effects: &mut Vec<SchedulerEffect<T>>) {
        self.due.extend(lease.bundle().map(|(group, _)| group));
        let mut placed = Vec::new();
        self.placement.release(lease, &mut placed);
        self.pass_on(placed, effects);
    }

    fn pass_on(&mut self, placed: Vec<PlacementEffect>, effects: &mut Vec<SchedulerEffect<T>>) {
        for effect in placed {
            if let PlacementEffect::Placed { group, .. } = effect {
                self.end_wait_of(group);
                effects.push(SchedulerEffect::Placed(group));
            }
        }
    }

    /// A group was placed or removed.
    fn end_wait_of(&mut self, group: PlacementGroupId) {
        if let Some((ticket, _)) = self.groups.remove(&group) {
            self.reservations.on_served(ticket);
        }
        self.due.insert(group);
    }

    fn free_cpus(&self) -> Quantity {
        self.placement.node(self.node).map_or(Quantity::default(), |node| node.free().of(CPU))
    }

    /// The number of whole CPUs that the run queue must return to grants with tasks that run again.
    fn cpus_that_grants_lack(&self) -> u32 {
        let of_node = |grant| self.grants.get(grant).filter(|granted| granted.pool == Pool::Node);
        let granted = self.lacking.iter().take(LACKING_MAX).filter_map(of_node);
        let sum = granted.fold(Quantity::default(), |sum, granted| Quantity(sum.0 + granted.cpu_demand.of(CPU).0));
        if sum.is_zero() {
            0
        } else {
            lacking(sum, self.free_cpus())
        }
    }

    /// The number of whole CPUs that the run queue must return so that waiting tasks can start.
    fn cpus_that_tasks_lack(&self) -> u32 {
        let Some(waiting) = self.waiting.get(&Pool::Node) else { return 0 };
        let (mut left, free) = (self.free(), self.free_cpus());
        // Free fractions of several GPUs do not add up.
        let gpus_max = self.placement.node(self.node).and_then(|node| node.largest_free(GPU));
        gpus_max.into_iter().for_each(|largest| left.set(GPU, largest));
        let (mut ticket, mut asked) = (0, Quantity::default());
        while let Some(next) = waiting.first_within(ticket + 1, Some(&left)) {
            let Some(demand) = waiting.demand(next) else { break };
            let _ = left.take(demand);
            asked.0 += demand.of(CPU).0;
            if lacking(asked, free) as usize >= self.lent.len().max(1) {
                break;
            }
            ticket = next;
        }
        lacking(asked, free)
    }

    /// As [`SchedulerCore::cpus_that_tasks_lack`], for placement groups. The placement core also tries the oldest ones only.
    fn cpus_that_groups_lack(&self) -> u32 {
        if self.groups.is_empty() {
            return 0;
        }
        let (available, free) = (self.free(), self.free_cpus());
        let oldest = self.placement.waiting_groups().take(PlacementCore::TRIES_MAX);
        let fitting = oldest.filter_map(|group| self.groups.get(&group)).filter(|(_, sum)| available.covers(sum));
        fitting.map(|(_, sum)| lacking(sum.of(CPU), free)).max().unwrap_or(0)
    }

    /// Lends unused CPUs to the run queue, and reclaims missing ones.
    fn balance(&mut self, cpus_lacking: u32, effects: &mut Vec<SchedulerEffect<T>>) {
        if cpus_lacking == 0 {
            let free = (self.free_cpus().0 / Quantity::UNIT) as u32;
            self.lend(free, effects);
        } else {
            let could = (self.lent.len() as u32).saturating_sub(self.reclaiming);
            let more = cpus_lacking.saturating_sub(self.reclaiming).min(could);
            if more > 0 {
                self.reclaiming += more;
                effects.push(SchedulerEffect::Reclaim(more));
            }
        }
    }

    fn balance_spare(&mut self, effects: &mut Vec<SchedulerEffect<T>>) {
        let is_needed = !self.spare.blocked.is_empty() && self.lent.is_empty();
        if is_needed && !std::mem::replace(&mut self.spare.is_lent, true) {
            effects.push(SchedulerEffect::Lend(1));
        } else if !is_needed && self.spare.is_lent && !std::mem::replace(&mut self.spare.is_reclaimed, true) {
            effects.push(SchedulerEffect::Reclaim(1));
        }
    }

    fn lend(&mut self, count: u32, effects: &mut Vec<SchedulerEffect<T>>) {
        let mut lent = 0;
        for _ in 0..count {
            match self.placement.allocate_on(self.node, &one_cpu()) {
                Ok(lease) => {
                    self.lent.push(lease);
                    lent += 1;
                }
                Err(_) => break,
            }
        }
        if lent > 0 {
            effects.push(SchedulerEffect::Lend(lent));
        }
    }

    // --- getters ---------------------------------------------------------------------------------------------------

    /// Explains why the task that `is_it` selects has not started. `None` if it does not wait here.
    #[must_use]
    pub fn explain(&self, is_it: impl Fn(&T) -> bool) -> Option<String> {
        let (pool, (demand, before)) =
            self.waiting.iter().find_map(|(pool, waiting)| Some((*pool, waiting.find(&is_it)?)))?;
        let mut text = format!("it waits for {demand}");
        if let Pool::Group(group, bundle, _) = pool {
            match bundle {
                Some(bundle) => text += &format!(" in bundle {bundle} of placement group {group}"),
                None => text += &format!(" in placement group {group}"),
            }
            if let Some(status) = self.placement.explain(group) {
                text += &format!(" ({status})");
            }
        } else {
            text += &format!("; free are {}", self.free());
            if !self.lent.is_empty() && self.free().covers(demand) {
                text += &format!(", of which {} CPU run ordinary tasks and come back one by one", self.lent.len());
            }
        }
        if before > 0 {
            text += &format!("; {before} tasks of the same demand are before it");
        }
        Some(text)
    }

    /// The free resources. CPUs that are lent to the run queue count as free.
    #[must_use]
    pub fn free(&self) -> ResourceSet {
        let mut free = self.placement.node(self.node).map(|node| node.free().clone()).unwrap_or_default();
        for lease in &self.lent {
            free.add(lease.demand());
        }
        free
    }

    /// The free resources, but fractions of several GPUs do not add up.
    #[must_use]
    pub fn largest_demand(&self) -> ResourceSet {
        let (mut free, node) = (self.free(), self.placement.node(self.node));
        node.and_then(|node| node.largest_free(GPU)).into_iter().for_each(|largest| free.set(GPU, largest));
        free
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn sanity_check(&self) {
        self.placement.sanity_check();
        assert!(self.reclaiming as usize <= self.lent.len(), "more is reclaimed than lent");
        assert!(self.waiting.values().all(|waiting| !waiting.is_empty()), "an empty pool is kept");
        self.waiting.values().for_each(Waiting::sanity_check);
        let running = self.grants.iter().filter(|(_, granted)| granted.waiting == 0);
        assert_eq!(self.computing, running.filter_map(|(grant, granted)| granted.as_computing(*grant)).collect());
    }
}

fn one_cpu() -> ResourceSet {
    ResourceSet::new().with(CPU, 1.0)
}

fn lacking(asked: Quantity, free: Quantity) -> u32 {
    asked.0.saturating_sub(free.0).div_ceil(Quantity::UNIT) as u32
}

#[cfg(test)]
mod tests;
