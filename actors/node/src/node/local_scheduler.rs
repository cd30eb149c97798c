//! The local scheduler of a node: grants leases of the node's workers. [`core`] decides; this actor has the timer and carries out
//! the effects.
//!
//! Each batch of messages causes one pass over the demands.

pub mod core;

use std::{sync::Arc, time::Duration};

use actinic_actors_base::{
    placement::NodeResources,
    sorted::SortedSet,
    ticks::{Ticking, Ticks, IDLE_PERIOD},
};
use actinic_actors_wire::{
    protocol::{
        placement_groups::PlacementGroupMessage, ClassId, Demand, JobCode, LeaseEnd, LeaseId, NodeLoad, NodeToNode,
        NodeToWorker, ProcessId, SpilledDemand,
    },
    state::demand::NodeDemand,
};
use actinic_gcs::{JobId, Millis, NodeId, ResourceSet};
use actix::prelude::*;

use self::core::{LocalSchedulerCore, LocalSchedulerEffect, Served};
use super::{
    actor_manager::ActorManagerEvent,
    detect::is_machine_busy,
    global_scheduler::GlobalSchedulerEvent,
    topology::{skipped_reports_min, Topology},
    worker_pool::WorkerPoolEvent,
    NodeShared,
};
use crate::node::takeover::TakeoverEvent;

/// Minimum interval between load reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of reports that are skipped while the load does not change.
const SKIPPED_REPORTS_MAX: u32 = 20;

/// Events for the local scheduler.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub enum LocalSchedulerEvent {
    /// A process of this node sends a demand.
    Demand(ProcessId, Arc<JobCode>, Box<Demand>),
    /// A global scheduler or the owner's node placed a demand here.
    Place(Box<SpilledDemand>),
    /// An owner returns a lease.
    Return(LeaseId, LeaseEnd),
    /// A message about a placement group.
    Group(NodeId, Box<PlacementGroupMessage>),
    /// Another node reports that it has no room for these demands.
    Unserved(NodeId, Vec<(ProcessId, ClassId)>),
    /// All tasks of a lease's worker are blocked.
    Blocked(LeaseId),
    /// The worker of a lease continues.
    Unblocked(LeaseId),
    /// A retired worker runs no user code any more.
    Vacated(ProcessId),
    /// The worker of a revoked lease can be ended.
    Expendable(LeaseId),
    Quiet(LeaseId),
    Expired(LeaseId),
    /// Input objects arrived from another node: bytes and microseconds.
    Transfer(u64, u64),
    /// The worker pool has a worker for a lease.
    Worker(LeaseId, ProcessId),
    /// The worker pool has no worker for a lease, for this reason.
    NoWorker(LeaseId, String),
    /// Workers of a job fail to start on this node, for this reason. `None` means that they can start again.
    CannotRunJob(JobId, Option<String>),
    /// Workers of a job fail to start on another node.
    NodeCannotRunJob(NodeId, JobId),
    /// A process of another node has ended.
    ProcessDied(ProcessId),
    /// A process of this node has ended, for this reason.
    Ended(ProcessId, String),
    /// Another node connected, with these resources in total.
    Peer(NodeId, ResourceSet),
    /// Objects of another node can be read through shared mappings.
    Neighbour(NodeId),
    /// Shared mappings of another node's objects have failed.
    Stranger(NodeId),
    /// Another node disconnected.
    NodeDied(NodeId),
    /// All nodes that were declared dead in the control store.
    DeclaredDead(SortedSet<NodeId>),
    /// The drain of a node begins or is cancelled.
    Draining(NodeId, bool),
    /// The obstacles that the drain of this node waits for.
    DrainObstacles(Vec<String>),
}

/// Requests [`LocalSchedulerCore::vacate`].
#[derive(Message, Debug)]
#[rtype(result = "Vec<(Option<LeaseId>, String)>")]
pub struct Vacate;

/// Requests the unmet demands and the leases, as texts for users.
#[derive(Message, Debug)]
#[rtype(result = "(Vec<String>, Vec<String>)")]
pub struct Describe;

/// Requests the workers that serve a lease.
#[derive(Message, Debug)]
#[rtype(result = "Vec<Served>")]
pub struct Leases;

/// Requests the available resources and the missing leases of this node.
#[derive(Message, Debug)]
#[rtype(result = "NodeDemand")]
pub(super) struct GetDemand;

pub struct LocalScheduler {
    shared: Arc<NodeShared>,
    core: LocalSchedulerCore,
    effects: Vec<LocalSchedulerEffect>,
    pass_due: bool,
    ticks: Ticks,
    /// The ticks since the last event.
    quiet_ticks: u32,
    timer: Option<(Millis, SpawnHandle)>,
    reported: NodeLoad,
    reported_to: Option<NodeId>,
    skipped_reports: u32,
    /// In a mesh, the other nodes get the load report in turn. This is the node that had the last turn.
    turn: Option<NodeId>,
    drain_obstacles: Vec<String>,
}

impl LocalScheduler {
    #[must_use]
    pub fn new(shared: Arc<NodeShared>) -> Self {
        let resources = NodeResources::new(shared.spec.resources.clone());
        let core = LocalSchedulerCore::new(shared.spec.id, resources).with_labels(shared.spec.labels.clone());
        let effects = Vec::new();
        let reported = NodeLoad::default();
        Self {
            shared,
            core,
            effects,
            pass_due: false,
            quiet_ticks: 0,
            ticks: Ticks::default(),
            timer: None,
            reported,
            reported_to: None,
            skipped_reports: 0,
            turn: None,
            drain_obstacles: Vec::new(),
        }
    }

    fn carry_out(&mut self) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                LocalSchedulerEffect::NeedWorker { lease, purpose, code } => {
                    let gpu_units = self.shared.spec.resources.of(actinic_gcs::resources::GPU).units();
                    let need = self.core.need_of(lease, purpose, actinic_actors_base::gpus::offered(gpu_units));
                    self.shared.pool(WorkerPoolEvent::Need(lease, need, code));
                }
                LocalSchedulerEffect::Ended(lease, end) => self.shared.pool(WorkerPoolEvent::Ended(lease, end)),
                LocalSchedulerEffect::Grant { owner, class, lease, worker, gpus, are_cpus_lent } => {
                    self.set_cgroup_limits(lease, worker);
                    let endpoints = self.shared.endpoints_of(worker, owner);
                    let granted = NodeToWorker::Granted { class, lease, worker, endpoints, gpus, are_cpus_lent };
                    self.shared.router.to_process(owner, granted);
                }
                LocalSchedulerEffect::Revoke(worker, lease) => {
                    self.shared.router.to_process(worker, NodeToWorker::Revoked(lease))
                }
                LocalSchedulerEffect::Kill(worker, why) => self.shared.pool(WorkerPoolEvent::Kill(worker.worker, why)),
                LocalSchedulerEffect::Recall(owner, lease) => {
                    self.shared.router.to_process(owner, NodeToWorker::Recall(lease))
                }
                LocalSchedulerEffect::Yield(worker, lease) => {
                    self.shared.router.to_process(worker, NodeToWorker::Yield(lease))
                }
                LocalSchedulerEffect::Probe(worker, lease) => {
                    self.shared.router.to_process(worker, NodeToWorker::Probe(lease))
                }
                LocalSchedulerEffect::ProbeOwner { owner, worker, lease } => {
                    self.shared.router.to_process(owner, NodeToWorker::ProbeOwner { lease, worker });
                }
                LocalSchedulerEffect::Vacate(owner, lease) => {
                    // If the actor's manager is lost, the lease still exists only because this node takes the actor over.
                    let is_lost = !self.shared.router.has_node(owner.node);
                    let manager = if is_lost { ProcessId::manager(self.shared.spec.id) } else { owner };
                    self.shared.router.to_process(manager, NodeToWorker::Vacate(lease));
                }
                LocalSchedulerEffect::ResourceShortage(owner, class, lacking) => {
                    let node = self.shared.spec.id;
                    self.shared.router.to_process(owner, NodeToWorker::ResourceShortage { class, node, lacking });
                }
                LocalSchedulerEffect::CannotRunJob(node, job) => {
                    self.shared.router.to_node(node, &NodeToNode::CannotRunJob(job))
                }
                LocalSchedulerEffect::Infeasible(owner, class, reason) => {
                    self.shared.router.to_process(owner, NodeToWorker::Infeasible { class, reason });
                }
                LocalSchedulerEffect::Group(node, frame) => self.shared.to_group_node(node, frame),
                LocalSchedulerEffect::Orphaned(lease, worker) => {
                    self.shared.addresses.takeover(TakeoverEvent::Orphaned(lease, worker));
                }
                LocalSchedulerEffect::Spill(spilled) => self.spill(spilled),
                LocalSchedulerEffect::Place(node, placed) => {
                    self.shared.router.to_node(node, &NodeToNode::Place(placed))
                }
            }
        }
    }

    fn set_cgroup_limits(&self, lease: LeaseId, worker: ProcessId) {
        let Some(cgroups) = &self.shared.processes.cgroups else { return };
        let Some(demand) = self.core.demand_of(lease) else { return };
        if let Err(error) = cgroups.limit(worker.worker, demand) {
            tracing::warn!(%error, %worker, "cannot set the limits of a worker's cgroup");
        }
    }

    fn spill(&self, spilled: Box<SpilledDemand>) {
        let node = self.shared.scheduler_node();
        if node == self.shared.spec.id {
            self.shared.global(GlobalSchedulerEvent::Spilled(spilled));
        } else {
            self.shared.router.to_node(node, &NodeToNode::Spilled(spilled));
        }
    }

    /// Reports the end of a process to all other components and nodes. Only this actor does so, which keeps the order: an owner
    /// receives the end of a worker after the lease of that worker, and a global scheduler receives the end of an owner after the
    /// owner's last demand.
    fn notify_of_end(&self, process: ProcessId, reason: &str) {
        let reason = reason.to_owned();
        self.shared.global(GlobalSchedulerEvent::ProcessDied(process));
        self.shared.router.to_all_processes(&NodeToWorker::ProcessDied { process, reason: reason.clone() });
        self.shared.router.report_end(process, reason);
    }

    fn arm_timer(&mut self, ctx: &mut Context<Self>) {
        let Some(deadline) = self.core.deadline() else { return };
        if self.timer.as_ref().is_some_and(|(at, _)| *at <= deadline) {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let time_left_ms = deadline.0.saturating_sub(self.shared.now().0);
        // The wait is at least 5 ms, so that an overdue deadline cannot cause a busy loop.
        let wait = Duration::from_millis(time_left_ms.max(5));
        let timer = ctx.run_later(wait, |this, ctx| {
            this.timer = None;
            this.pass(ctx);
        });
        self.timer = Some((deadline, timer));
    }

    fn pass(&mut self, ctx: &mut Context<Self>) {
        self.pass_due = false;
        self.quiet_ticks = 0;
        self.hasten_ticks(ctx);
        if self.core.is_lending() {
            self.core.on_machine(is_machine_busy());
        }
        self.core.dispatch(self.shared.now(), &mut self.effects);
        self.carry_out();
        self.arm_timer(ctx);
        if let Some(node) = self.core.urgent_load_receiver(self.shared.now()) {
            self.report_at_once(node);
        }
    }

    fn load(&mut self) -> NodeLoad {
        let mut load = self.core.load(self.shared.now(), self.shared.processes.workers(), self.reported.revision);
        if let Some(obstacles) = &mut load.draining {
            obstacles.clone_from(&self.drain_obstacles);
        }
        load
    }

    /// Reports a change of the free resources to one node. The other nodes get the change with the next regular report.
    fn report_at_once(&mut self, node: NodeId) {
        let load = self.load();
        if load.free == self.reported.free {
            return;
        }
        self.reported = NodeLoad { revision: load.revision + 1, ..load };
        self.reported_to = None;
        if node == self.shared.spec.id {
            self.shared.global(GlobalSchedulerEvent::Load(node, self.reported.clone()));
        } else {
            self.shared.router.to_node(node, &NodeToNode::Load(self.reported.clone()));
        }
    }

    /// Reports the load of this node to the global schedulers in charge, if it has changed. In a mesh, each call also sends the load to one
    /// other node in turn, since any node may have to take over. So the number of messages does not grow with the number of nodes.
    fn report(&mut self) {
        let load = self.load();
        let me = self.shared.spec.id;
        let in_charge = self.shared.scheduler_node();
        let view = self.shared.cluster_view();
        let is_known = load == self.reported && self.reported_to == Some(in_charge);
        let is_redundant = is_known && self.skipped_reports < SKIPPED_REPORTS_MAX;
        if is_redundant || self.skipped_reports < skipped_reports_min(view.nodes.len()) {
            let intervals_per_tick =
                if self.ticks.is_slow() { IDLE_PERIOD.div_duration_f32(REPORT_INTERVAL) as u32 } else { 1 };
            self.skipped_reports += intervals_per_tick;
        } else {
            self.skipped_reports = 0;
            self.reported_to = Some(in_charge);
            self.reported = NodeLoad { revision: load.revision + 1, ..load };
            self.shared.global(GlobalSchedulerEvent::Load(me, self.reported.clone()));
            for node in view.topology.load_receivers(&in_charge).iter().filter(|node| **node != me) {
                self.shared.router.to_node(*node, &NodeToNode::Load(self.reported.clone()));
            }
        }
        self.turn = self.shared.router.node_after(self.turn);
        if let Some(other) = self.turn
            && other != in_charge
            && view.topology == Topology::Mesh
        {
            self.shared.router.to_node(other, &NodeToNode::Load(self.reported.clone()));
        }
    }
}

impl Ticking for LocalScheduler {
    const PERIOD: Duration = REPORT_INTERVAL;

    fn ticks(&mut self) -> &mut Ticks {
        &mut self.ticks
    }

    fn is_busy(&self) -> bool {
        // After an event, the ticks stay fast until each node of a mesh has had its turn to get the latest load.
        self.quiet_ticks <= super::topology::MESH_NODES_MAX
            || self.reported.waiting > 0
            || !self.reported.holders.is_empty()
    }

    fn on_tick(&mut self, _: &mut Context<Self>) {
        self.quiet_ticks = self.quiet_ticks.saturating_add(1);
        self.report();
        self.core.probe(self.shared.now(), &mut self.effects);
        self.carry_out();
    }
}

impl Actor for LocalScheduler {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(1_024);
        self.start_ticks(ctx);
    }
}

/// A message to the actor itself, handled after all messages that have arrived by now.
#[derive(Message)]
#[rtype(result = "()")]
struct Pass;

impl Handler<Pass> for LocalScheduler {
    type Result = ();

    fn handle(&mut self, _: Pass, ctx: &mut Context<Self>) {
        self.pass(ctx);
    }
}

impl Handler<LocalSchedulerEvent> for LocalScheduler {
    type Result = ();

    fn handle(&mut self, event: LocalSchedulerEvent, ctx: &mut Context<Self>) {
        let now = self.shared.now();
        match event {
            LocalSchedulerEvent::Demand(owner, code, demand) => {
                self.core.on_demand(now, owner, &code, *demand, &mut self.effects);
            }
            LocalSchedulerEvent::Place(placed) => self.core.on_place(now, *placed),
            LocalSchedulerEvent::Return(lease, end) => self.core.on_return(lease, end, &mut self.effects),
            LocalSchedulerEvent::Group(from, frame) => self.core.on_group(now, from, *frame, &mut self.effects),
            LocalSchedulerEvent::Unserved(node, demands) => self.core.on_unserved(now, node, &demands),
            LocalSchedulerEvent::Vacated(worker) => self.core.on_vacated(worker),
            LocalSchedulerEvent::Blocked(lease) => self.core.on_blocked(lease),
            LocalSchedulerEvent::Unblocked(lease) => self.core.on_unblocked(lease),
            LocalSchedulerEvent::Quiet(lease) => self.core.on_quiet(lease, &mut self.effects),
            LocalSchedulerEvent::Expired(lease) => self.core.on_expired(self.shared.now(), lease, &mut self.effects),
            LocalSchedulerEvent::Expendable(lease) => self.core.on_expendable(lease, &mut self.effects),
            LocalSchedulerEvent::Transfer(bytes, took_us) => self.core.on_transfer(bytes, took_us),
            LocalSchedulerEvent::Worker(lease, worker) => self.core.on_worker(lease, worker, &mut self.effects),
            LocalSchedulerEvent::NoWorker(lease, reason) => self.core.on_no_worker(lease, &reason, &mut self.effects),
            LocalSchedulerEvent::CannotRunJob(job, why) => self.core.on_start_failure(job, why),
            LocalSchedulerEvent::NodeCannotRunJob(node, job) => self.core.on_peer_start_failure(now, node, job),
            LocalSchedulerEvent::ProcessDied(process) => self.core.on_process_died(process, &mut self.effects),
            LocalSchedulerEvent::Ended(process, reason) => {
                self.core.on_process_died(process, &mut self.effects);
                self.carry_out();
                self.notify_of_end(process, &reason);
                self.shared.actors(ActorManagerEvent::ProcessDied(process, reason));
            }
            LocalSchedulerEvent::Neighbour(node) => self.core.on_neighbour(node),
            LocalSchedulerEvent::Stranger(node) => self.core.on_stranger(node),
            LocalSchedulerEvent::Peer(node, resources) => {
                self.core.on_peer(node, resources);
                // The new node has no load report of this node yet. The condition holds in a mesh, and if the new node is a hub.
                if self.shared.cluster_view().topology.load_receivers(&node).contains(&node) {
                    self.reported_to = None;
                }
            }
            LocalSchedulerEvent::NodeDied(node) => self.core.on_peer_died(now, node, &mut self.effects),
            LocalSchedulerEvent::DeclaredDead(dead) => self.core.on_declared_dead(dead),
            LocalSchedulerEvent::Draining(node, is_draining) => self.core.on_draining(node, is_draining),
            LocalSchedulerEvent::DrainObstacles(obstacles) => self.drain_obstacles = obstacles,
        }
        self.carry_out();
        if !self.pass_due {
            self.pass_due = true;
            ctx.notify(Pass);
        }
    }
}

impl Handler<Leases> for LocalScheduler {
    type Result = Vec<Served>;

    fn handle(&mut self, _: Leases, _: &mut Context<Self>) -> Vec<Served> {
        self.core.served()
    }
}

impl Handler<GetDemand> for LocalScheduler {
    type Result = MessageResult<GetDemand>;

    fn handle(&mut self, _: GetDemand, _: &mut Context<Self>) -> MessageResult<GetDemand> {
        MessageResult(NodeDemand {
            spec: self.shared.spec.clone(),
            free: self.load().free,
            is_draining: self.core.is_draining(),
            is_busy: self.core.is_busy(),
            waiting: self.core.unmet(),
            groups: Vec::new(),
            starting: self.core.starting(),
        })
    }
}

impl Handler<Describe> for LocalScheduler {
    type Result = MessageResult<Describe>;

    fn handle(&mut self, _: Describe, _: &mut Context<Self>) -> MessageResult<Describe> {
        MessageResult((self.core.waiting(), self.core.held()))
    }
}

impl Handler<Vacate> for LocalScheduler {
    type Result = MessageResult<Vacate>;

    fn handle(&mut self, _: Vacate, _: &mut Context<Self>) -> MessageResult<Vacate> {
        let left = self.core.vacate(self.shared.now(), &mut self.effects);
        self.carry_out();
        MessageResult(left)
    }
}
