//! The core of the [`LocalScheduler`](super::LocalScheduler): grants leases of this node's workers.
//!
//! Tasks do not pass through it. An owner states how many leases it needs for a scheduling class, and sends the tasks to the leased
//! workers itself. The life of a lease:
//!
//! 1. The owner sends a demand ([`on_demand`](LocalSchedulerCore::on_demand)), or a global scheduler places one on this node
//!    ([`on_place`](LocalSchedulerCore::on_place)).
//! 2. A pass ([`dispatch`](LocalSchedulerCore::dispatch)) allocates resources and requests a worker
//!    ([`LocalSchedulerEffect::NeedWorker`]).
//! 3. The worker pool provides one ([`on_worker`](LocalSchedulerCore::on_worker)); the owner receives the lease.
//! 4. The owner returns the lease, or the owner or the worker ends. If the owner is lost, its tasks may run on, so the worker is not
//!    used again ([`LeaseEnd::Abandoned`]).
//!
//! # Rules
//!
//! - Free resources go to the job with the best claim ([`fair_share`]). Within a job, they go to the unmet demand with the fewest
//!   leases; of several, to the oldest.
//! - A demand **spills** to a global scheduler if it stays unmet for [`SPILL_AFTER_MS`], if this node can never serve it, if it
//!   uses the spread strategy, or if most of its inputs are elsewhere. A demand that is bound to another node goes there directly.
//!   Both are repeated every [`REFRESH_MS`]; a placed demand that is not repeated for [`PLACED_MS_MAX`] expires.
//! - On CPUs that blocked leases lend, leases that need another process are granted slower the more there are ([`LENT_PAUSE_MS`]).
//!   On a busy machine even short waits take long, and without a pause the processes would multiply. The pause is longest while
//!   blocked tasks continue by themselves, so that none of them needs a task without a worker, and while the machine is busy.
//! - A demand is *blocking* if it has no lease and its owner lends CPUs. The newest one comes first within its job, and only the shortest pause
//!   applies to it. So a recursion runs depth-first, and needs about one process for each level and CPU.
//! - A demand has at most [`AWAITED_MAX`] leases without a worker for each CPU. Leases get workers in their order, and resources do
//!   not limit a demand without CPUs. So thousands of its leases would delay all others, even after its tasks have ended.
//! - If a demand has no lease after [`RECALL_AFTER_MS`], the node recalls one from the demand with the most leases. An owner returns a
//!   lease when its task has ended, which can take hours. So the node recalls another one every [`RECALL_AGAIN_MS`], and each lease
//!   once. If one lease is not enough, the node keeps the returned resources for that demand ([`room`]).
//! - The lease of a **blocked** worker lends its CPUs and keeps its other resources. When the worker continues, it gets the next
//!   free CPUs. Until then, more CPUs are in use than the node has, as in Ray. After [`OWED_MS_MAX`] a recall ends that with the
//!   running task. So nested tasks that wait for each other need more processes, but not more CPUs.
//!
//! # Invariants
//!
//! - The resources of a lease were free before, and are free again after it.
//! - The core never grants a demand more leases than it requests.
//! - A process that has ended holds no lease and has no demand, even if a message from it arrives late.

mod admission;
mod bundle_choice;
mod bundle_room;
mod bundles;
mod demands;
mod drain;
mod expiry;
mod fair_share;
mod grant;
mod group_removal;
mod loans;
mod past_use;
mod patience;
mod peers;
mod room;
mod spill;
mod start_failures;
mod stats;

use std::collections::BTreeMap;

use actinic_gcs::{
    resources::{CPU, GPU},
    JobId, Millis, NodeId, PlacementGroupId, Quantity, ResourceSet,
};

use self::{
    bundles::Groups,
    demands::Demands,
    loans::{CpuLoans, Recalls},
    peers::Peers,
    spill::SpillRecord,
};
use crate::{
    options::SchedulingStrategy,
    placement::{Lease, NodeResources, PlacementCore},
    protocol::{
        placement_groups::PlacementGroupMessage, workload::Workload, ClassId, ClassSpec, DeadProcesses, Demand,
        JobCode, LeaseEnd, LeaseFor, LeaseId, NodeLoad, ProcessId, SpilledDemand,
    },
    sorted::{SortedMap, SortedSet},
};

/// An unmet demand spills to a global scheduler after this time.
pub const SPILL_AFTER_MS: u64 = 10;
/// A demand with its inputs or preferred labels on another node is served here after this time.
pub const LOCALITY_MS: u64 = 100;
/// Interval at which spilled demands are repeated while they do not change.
pub const REFRESH_MS: u64 = 1_000;
/// Minimum interval between updates of a spilled demand that changes.
pub const TELL_EVERY_MS: u64 = 20;
/// A placed demand expires if it is not repeated within this time.
pub const PLACED_MS_MAX: u64 = 3_500;
/// Demands bound to a node without a connection fail after this time.
pub const LOST_MS_MAX: u64 = 10_000;
/// If a demand has no lease after this time, the node recalls one from another demand.
pub const RECALL_AFTER_MS: u64 = 100;
/// If a recalled lease is not returned within this time, the node recalls another one.
pub const RECALL_AGAIN_MS: u64 = 500;
/// Interval between resource shortage notices for the same demand. Another owner may have taken what was free in the meantime.
pub const SHORT_AGAIN_MS: u64 = 10;
/// Scheduling classes per owner; demands for more are ignored.
pub const CLASSES_MAX: usize = 4_096;
/// The pause after a lease was granted on lent CPUs, for each lending lease and divided by the number of CPUs.
pub const LENT_PAUSE_MS: u64 = 5;
/// The maximum of this pause. It is shorter than [`RECALL_AFTER_MS`].
pub const LENT_PAUSE_MS_MAX: u64 = 50;
/// The maximum of the pause while blocked tasks continue or the machine is busy. It grows with the square of the number of lending leases.
pub const MOVING_PAUSE_MS_MAX: u64 = 1_000;
/// The pause ends early if no blocked lease has continued for this time. Then they probably wait for tasks without a worker.
pub const STILL_MS: u64 = 200;
/// If a lease has continued without its CPUs for this time, the node recalls a lease.
pub const OWED_MS_MAX: u64 = 100;
/// Leases that lend their CPUs at the same time. Each is a worker process that waits for others.
pub const LENT_MAX: usize = 1_024;

/// Leases of one demand that wait for a worker, for each CPU of the node. As many workers start at the same time.
pub const AWAITED_MAX: u64 = super::super::worker_pool::core::STARTING_MAX as u64;

/// Effects for the shell.
#[derive(Debug, PartialEq, Eq)]
pub enum LocalSchedulerEffect {
    /// Find or start a worker for a lease.
    NeedWorker { lease: LeaseId, purpose: LeaseFor, code: Box<JobCode> },
    /// The lease has a worker; send it to the owner.
    Grant {
        owner: ProcessId,
        class: ClassId,
        lease: LeaseId,
        worker: ProcessId,
        /// Indices of the GPUs assigned to the lease.
        gpus: Vec<u32>,
        /// Whether its CPUs are lent by other leases, so that none is free.
        are_cpus_lent: bool,
    },
    /// The lease has ended; the worker pool can reuse its worker or end it.
    Ended(LeaseId, LeaseEnd),
    /// Request a lease back from its owner.
    Recall(ProcessId, LeaseId),
    /// Request the worker of a lease to run no more of its own tasks under it.
    Yield(ProcessId, LeaseId),
    /// Probe the worker of a lease. It may answer with [`LocalSchedulerCore::on_quiet`] or [`LocalSchedulerCore::on_expired`].
    Probe(ProcessId, LeaseId),
    /// Probe the owner of a quiet lease.
    ProbeOwner { owner: ProcessId, worker: ProcessId, lease: LeaseId },
    /// Request an actor manager to move the actor of a lease to another node.
    Vacate(ProcessId, LeaseId),
    /// Notify an owner that these resources are missing for one of its classes, while its other leases hold some of them.
    ResourceShortage(ProcessId, ClassId, ResourceSet),
    /// Notify a worker that the tasks of this lease must end. It may answer with [`LocalSchedulerCore::on_expendable`].
    Revoke(ProcessId, LeaseId),
    /// End a worker with all that it runs, for this reason.
    Kill(ProcessId, String),
    /// Send the demand to the global scheduler in charge.
    Spill(Box<SpilledDemand>),
    /// Send the demand to this node.
    Place(NodeId, Box<SpilledDemand>),
    /// Send a message about a placement group to a node, possibly this one.
    Group(NodeId, PlacementGroupMessage),
    /// Notify the node that placed a demand here that workers of its job fail to start here.
    CannotRunJob(NodeId, JobId),
    /// Notify the owner that no node can ever serve this class.
    Infeasible(ProcessId, ClassId, String),
    /// This lease of a detached actor remains without its managing node, until it is returned.
    Orphaned(LeaseId, ProcessId),
}

/// Identifies a demand and its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DemandKey {
    owner: ProcessId,
    class: ClassId,
    /// Placed by a global scheduler or by the owner's node, not received from a process of this node.
    placed: bool,
}

struct ClassDemand {
    code: JobCode,
    spec: ClassSpec,
    want: u32,
    /// Leases that the owner holds from other nodes.
    elsewhere: u32,
    work: Workload,
    revision: u64,
    held: u32,
    /// Those of the held leases that have no worker yet.
    awaited: u32,
    ticket: u64,
    /// `None` while the demand is met.
    unmet_since: Option<Millis>,
    /// Whether it has waited so long without a lease that another node should serve it.
    is_unserved: bool,
    /// What was last requested from other nodes.
    spilled: SpillRecord,
    /// Expiry of a placed demand.
    until: Option<Millis>,
    recalled: bool,
    /// Time of the last shortage notice since the demand last held a lease.
    shortage_sent_at: Option<Millis>,
}

impl ClassDemand {
    fn unmet(&self) -> u32 {
        self.want.saturating_sub(self.held).saturating_sub(self.elsewhere)
    }
}

/// A worker with a lease, for the memory monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Served {
    pub worker: ProcessId,
    pub owner: ProcessId,
    /// Whether its tasks can run again.
    pub retriable: bool,
    /// The number of the lease; newer leases have greater numbers.
    pub lease: u64,
}

struct GrantedLease {
    key: DemandKey,
    /// All resources except CPUs.
    rest: Lease,
    /// `None` while the lease lends its CPUs, or waits to get them back.
    cpus: Option<Lease>,
    cpu_demand: ResourceSet,
    lends: bool,
    /// Whether all tasks of its worker wait. A lease without CPUs lends none then.
    is_blocked: bool,
    group: Option<PlacementGroupId>,
    /// The bundle's id in the placement core.
    bundle: Option<PlacementGroupId>,
    worker: Option<ProcessId>,
    since: Millis,
    /// The time of the recall.
    recalled: Option<Millis>,
    /// Whether it was recalled for another job ([`LocalSchedulerEffect::Yield`]).
    yields: bool,
}

impl GrantedLease {
    /// Until this time, the lease need not give way to a job with an equal share.
    fn turn_ends(&self) -> Millis {
        self.since.after(RECALL_AFTER_MS)
    }

    /// Whether it has resources, and not from a bundle.
    fn has_node_resources(&self) -> bool {
        self.bundle.is_none() && (!self.cpu_demand.is_empty() || !self.rest.demand().is_empty())
    }

    /// The CPUs of the node that the lease can lend. Those of a bundle return to the bundle.
    fn lendable_cpus(&self) -> Quantity {
        if self.bundle.is_some() {
            Quantity::default()
        } else {
            self.cpu_demand.of(CPU)
        }
    }
}

pub struct LocalSchedulerCore {
    node: NodeId,
    labels: BTreeMap<String, String>,
    placement: PlacementCore,
    wanted: Demands,
    leases: SortedMap<u64, GrantedLease>,
    /// Leases by owner and by worker.
    of_process: SortedSet<(ProcessId, u64)>,
    loans: CpuLoans,
    recalls: Recalls,
    peers: Peers,
    gone: DeadProcesses,
    groups: Groups,
    /// Jobs with workers that fail to start on this node, with the reason.
    start_failures: SortedMap<JobId, String>,
    next: u64,
    revision: u64,
    /// The next deadline, as of the last pass.
    due: Option<Millis>,
}

impl LocalSchedulerCore {
    /// A node without labels and without connections to other nodes.
    #[must_use]
    pub fn new(node: NodeId, resources: NodeResources) -> Self {
        let mut placement = PlacementCore::new();
        placement.add_node(node, resources, &mut Vec::new());
        Self {
            node,
            labels: Default::default(),
            placement,
            wanted: Demands::default(),
            leases: SortedMap::new(),
            of_process: SortedSet::new(),
            loans: CpuLoans::default(),
            recalls: Recalls::default(),
            peers: Peers::default(),
            gone: DeadProcesses::default(),
            groups: Groups::default(),
            start_failures: SortedMap::new(),
            next: 0,
            revision: 0,
            due: None,
        }
    }

    #[must_use]
    pub fn with_labels(mut self, labels: BTreeMap<String, String>) -> Self {
        self.labels = labels;
        self
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A process of this node sends a demand. Call [`LocalSchedulerCore::dispatch`] after a batch of events.
    pub fn on_demand(
        &mut self,
        now: Millis,
        owner: ProcessId,
        code: &JobCode,
        demand: Demand,
        effects: &mut Vec<LocalSchedulerEffect>,
    ) {
        let Demand { class, spec, want, elsewhere, work, revision } = demand;
        if self.gone.contains(&owner) {
            return;
        }
        if let SchedulingStrategy::NodeAffinity { node, soft: false } = spec.strategy {
            if node != self.node && want > 0 {
                self.peers.on_bound(now, node);
            }
        }
        if let Some(why) = self.nowhere(now, &code.job, &spec) {
            return effects.push(LocalSchedulerEffect::Infeasible(owner, class, why));
        }
        let wanted = SpilledDemand {
            owner,
            code: code.clone(),
            class,
            spec,
            want,
            elsewhere,
            work,
            revision,
            inherited_priority: None,
        };
        self.want(now, false, wanted);
    }

    /// A demand was placed on this node, or is repeated.
    pub fn on_place(&mut self, now: Millis, placed: SpilledDemand) {
        let from_nowhere = placed.owner.node != self.node && !self.peers.is_connected(placed.owner.node);
        // The owner's node is not connected, so a lease could never be returned.
        if !from_nowhere && !self.gone.contains(&placed.owner) {
            self.want(now, true, SpilledDemand { elsewhere: 0, ..placed });
        }
    }

    fn want(&mut self, now: Millis, placed: bool, demand: SpilledDemand) {
        let SpilledDemand { owner, code, class, spec, want, elsewhere, work, revision, inherited_priority } = demand;
        let key = DemandKey { owner, class, placed };
        // An actor manager has one class for each actor.
        let full = self.wanted.of_owner(owner) >= CLASSES_MAX && !owner.is_manager();
        if self.wanted.get(&key).is_none() && (want == 0 || full) {
            return;
        }
        let until = placed.then_some(Millis(now.0 + PLACED_MS_MAX));
        let ticket = self.number();
        let wanted = self.wanted.change_or(key, || ClassDemand {
            code,
            spec,
            want: 0,
            elsewhere: 0,
            work: Workload::default(),
            revision: 0,
            held: 0,
            awaited: 0,
            ticket,
            unmet_since: None,
            is_unserved: false,
            spilled: SpillRecord::new(now),
            until,
            recalled: false,
            shortage_sent_at: None,
        });
        if revision >= wanted.revision {
            (wanted.want, wanted.elsewhere, wanted.revision, wanted.until) = (want, elsewhere, revision, until);
            self.wanted.set_work(&key, work);
            self.wanted.set_inherited_priority(key, inherited_priority);
        }
    }

    /// The worker pool has found a worker for a lease.
    pub fn on_worker(&mut self, lease: LeaseId, worker: ProcessId, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get_mut(&lease.number) else {
            return effects.push(LocalSchedulerEffect::Ended(lease, LeaseEnd::Idle));
        };
        self.of_process.insert((worker, lease.number));
        // An actor keeps its lease for life.
        if granted.recalled.is_none() && !granted.key.owner.is_manager() {
            self.recalls.add(lease.number);
        }
        granted.worker = Some(worker);
        // A lease without a worker cannot be recalled. So the time limit for a lease without CPUs begins now.
        if granted.cpus.is_none() && !granted.cpu_demand.is_empty() && !granted.lends {
            self.loans.wait_for_cpus(lease.number);
        }
        let key = granted.key;
        let is_in_bundle = granted.bundle.is_some();
        let gpus = granted.rest.devices(GPU).iter().map(|share| share.index).collect();
        let DemandKey { owner, class, .. } = key;
        self.on_served(&key, Some(worker));
        let are_cpus_lent = !is_in_bundle && self.needs_loan(Quantity::default());
        effects.push(LocalSchedulerEffect::Grant { owner, class, lease, worker, gpus, are_cpus_lent });
    }

    /// An owner returns a lease.
    pub fn on_return(&mut self, lease: LeaseId, end: LeaseEnd, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some((key, worker)) = self.leases.get(&lease.number).map(|granted| (granted.key, granted.worker)) else {
            return self.end_expired(|number, _, _| (number == lease.number).then_some(end), effects);
        };
        self.end_in_use(lease.number, worker.filter(|_| key.owner.is_manager() || end == LeaseEnd::Abandoned));
        // The reduced demand may arrive later, by way of other nodes. Until then, other demands come first.
        let last_in_line = self.number();
        if let Some(wanted) = self.wanted.change(&key) {
            wanted.ticket = last_in_line;
            if let Some(worker) = worker.filter(|_| end == LeaseEnd::Idle && !key.owner.is_manager()) {
                self.loans.spare.insert(wanted.code.job, worker);
            }
        }
        effects.push(LocalSchedulerEffect::Ended(lease, end));
    }

    /// All tasks of a lease's worker are blocked: the lease lends its CPUs, including those that it still waits to get back.
    pub fn on_blocked(&mut self, lease: LeaseId) {
        let Some(granted) = self.leases.get_mut(&lease.number) else { return };
        granted.is_blocked = true;
        if !granted.lends && !granted.cpu_demand.is_empty() {
            self.loans.on_blocked(lease.number);
            self.lend();
        }
    }

    /// The worker of a lease continues. It gets its CPUs back as soon as some are free.
    pub fn on_unblocked(&mut self, lease: LeaseId) {
        let Some(granted) = self.leases.get_mut(&lease.number) else { return };
        granted.is_blocked = false;
        let has_lent = std::mem::replace(&mut granted.lends, false);
        self.loans.on_unblocked(lease.number, has_lent.then(|| granted.lendable_cpus()));
        if let Some(recalled) = granted.recalled.filter(|_| has_lent) {
            self.recalls.on_recalled(recalled, lease.number);
        }
    }

    /// Whether any lease lends its CPUs. Then [`LocalSchedulerCore::on_machine`] comes before each pass.
    #[must_use]
    pub fn is_lending(&self) -> bool {
        self.loans.cpus() > Quantity::default()
    }

    /// Whether all CPUs of the machine are in use. Then another process could not run at once.
    pub fn on_machine(&mut self, is_busy: bool) {
        self.loans.set_machine_busy(is_busy);
    }

    /// Input objects of `bytes` arrived from another node in `took_us` microseconds.
    pub fn on_transfer(&mut self, bytes: u64, took_us: u64) {
        self.peers.on_transfer(bytes, took_us);
    }

    /// A process of any node has ended.
    pub fn on_process_died(&mut self, process: ProcessId, effects: &mut Vec<LocalSchedulerEffect>) {
        self.gone.insert(process, ());
        self.loans.spare.remove(process);
        self.forget(process, effects);
        self.on_vacated(process);
    }

    /// Removes the demands of a process, and the leases of which it is the owner or the worker.
    fn forget(&mut self, process: ProcessId, effects: &mut Vec<LocalSchedulerEffect>) {
        let ended = self.of_process.range((process, 0)..=(process, u64::MAX));
        for number in ended.map(|(_, number)| *number).collect::<Vec<u64>>() {
            let lease = LeaseId { node: self.node, number };
            // A lease of an actor manager is for an actor. Only the manager ends it.
            let is_orphaned = |granted: &GrantedLease| granted.key.owner == process && granted.worker.is_some();
            let is_abandoned = !process.is_manager() && self.leases.get(&number).is_some_and(is_orphaned);
            let worker = self.leases.get(&number).and_then(|granted| granted.worker);
            self.end_in_use(number, worker.filter(|_| is_abandoned));
            let end = if is_abandoned { LeaseEnd::Abandoned } else { LeaseEnd::Idle };
            effects.push(LocalSchedulerEffect::Ended(lease, end));
        }
        let end_of = |_, owner, worker| match owner == process {
            true => Some(LeaseEnd::Abandoned),
            false => (worker == process).then_some(LeaseEnd::Idle),
        };
        self.end_expired(end_of, effects);
        self.wanted.remove_owner(process);
    }

    /// Another node connected, with these resources in total.
    pub fn on_peer(&mut self, node: NodeId, has: ResourceSet) {
        self.peers.on_connected(node, has);
    }

    /// Objects of this connected node can be read through shared mappings.
    pub fn on_neighbour(&mut self, node: NodeId) {
        self.peers.set_neighbour(node, true);
    }

    /// Shared mappings of this node's objects have failed.
    pub fn on_stranger(&mut self, node: NodeId) {
        self.peers.set_neighbour(node, false);
    }

    /// The control store lists these nodes as dead.
    pub fn on_declared_dead(&mut self, dead: SortedSet<NodeId>) {
        self.peers.on_declared_dead(dead);
    }

    /// Another node disconnected. Its processes may still run.
    pub fn on_peer_died(&mut self, now: Millis, node: NodeId, effects: &mut Vec<LocalSchedulerEffect>) {
        self.peers.on_died(now, node);
        let holders = self.leases.values().map(|granted| granted.key.owner).chain(self.recalls.expiry.owners());
        let gone: SortedSet<ProcessId> =
            self.wanted.owners().chain(holders).filter(|owner| owner.node == node).collect();
        // They are not recorded as dead: the node can connect again.
        for owner in gone {
            if owner.is_manager() {
                self.forget_manager(owner, effects);
            } else {
                self.forget(owner, effects);
            }
        }
        self.groups_lose_node(now, node, effects);
    }

    /// Withdraws the demands of a lost actor manager, and ends its leases. Detached actors continue, so that this node can take
    /// them over.
    fn forget_manager(&mut self, manager: ProcessId, effects: &mut Vec<LocalSchedulerEffect>) {
        let held = self.of_process.range((manager, 0)..=(manager, u64::MAX));
        for number in held.map(|(_, number)| *number).collect::<Vec<u64>>() {
            let lease = LeaseId { node: self.node, number };
            let is_detached = |granted: &&GrantedLease| {
                self.wanted.get(&granted.key).is_some_and(|wanted| wanted.code.driver.is_manager())
            };
            if let Some(worker) = self.leases.get(&number).filter(is_detached).and_then(|granted| granted.worker) {
                effects.push(LocalSchedulerEffect::Orphaned(lease, worker));
            } else {
                self.end(number);
                effects.push(LocalSchedulerEffect::Ended(lease, LeaseEnd::Idle));
            }
        }
        self.wanted.withdraw_owner(manager);
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    /// One pass over all active demands. Call it once after a batch of events, and at [`LocalSchedulerCore::deadline`].
    pub fn dispatch(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        self.wanted.forget_late(now);
        self.forget_uncommitted(now);
        self.forget_freed_bundles();
        self.recalls.task_use.advance(now);
        self.recalls.total_use.advance(now);
        self.end_revoked(now, effects);
        self.unbind(now, effects);
        self.loans.on_pass(now);
        self.lend();
        self.take_cpus_back(now);
        self.recall_for_debts(now, effects);
        self.recall_from_fallbacks(now, effects);
        self.place_in_groups(now, effects);
        self.groups.choices.on_pass(now, &self.wanted);
        self.check_waiting_groups(now);
        let mut shares = self.job_shares(now);
        self.recalls.pinned_patience.on_pass(now, shares.is_contested());
        self.recalls.task_patience.on_pass(now, true);
        self.record_use(&shares);
        self.make_room(now, effects);
        self.make_room_in_bundles(now, effects);
        self.rebalance(now, &mut shares, effects);
        self.grant_in_turn(now, &mut shares, effects);
        self.record_use(&shares);
        self.spill(now, &shares, effects);
        self.notify_of_shortage(now, effects);
        self.recall(now, &shares, effects);
        self.wanted.settle();
        self.recalls.inheriting = shares.inheriting();
        self.due = self.next_due(now).into_iter().chain(shares.next_due(now)).min();
    }
}

#[cfg(test)]
mod tests;
