//! The schedulers of a node: carries out the effects of their cores like the shells.
//!
//! Simulates the mailboxes, timers and intervals of the local scheduler, the global scheduler and the worker pool.

use std::sync::Arc;

use actinic_actors::{
    node::{
        actor_manager::core::ActorManagerCore,
        global_scheduler::{
            core::{GlobalSchedulerCore, GlobalSchedulerEffect},
            GlobalSchedulerEvent,
        },
        local_scheduler::{
            core::{LocalSchedulerCore, LocalSchedulerEffect},
            LocalSchedulerEvent,
        },
        object_manager::{
            local_objects::core::LocalObjectsCore,
            pull::{
                bandwidth::BandwidthMeter,
                core::{PullCore, PullLimits},
            },
        },
        placement_groups::PlacementGroupCore,
        topology::{skipped_reports_min, Topology, LOADS_EVERY_MS},
        worker_pool::{core::WorkerPoolCore, WorkerPoolEvent},
    },
    placement::NodeResources,
    protocol::{Endpoints, JobCode, NodeLoad, NodeToNode, NodeToWorker, ProcessId, SpilledDemand},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{resources::CPU, spec::NodeSpec, Millis, NodeId, ResourceSet, WorkerId};

use super::{
    actors::ActorManagerMessage,
    events::{Channel, Event},
    Settings, World,
};
use crate::{meter::Core, model::MS, rng::Rng};

/// The arbiter of a node's connections.
pub(super) const MAIN: u8 = 0;
/// The arbiter of its schedulers.
pub(super) const SCHEDULING: u8 = 1;
/// The arbiter of its processes.
pub(super) const PROCESSES: u8 = 2;

/// The number of workers that are started ahead of demand, as in `node/local_listener.rs`.
pub(super) const AHEAD_MAX: usize = 16;
/// The interval of load reports, as in `node/local_scheduler.rs`.
pub(super) const REPORT_NS: u64 = 50 * MS;
/// The maximum number of skipped load reports while nothing changes, as in `node/local_scheduler.rs`.
const SAME_MAX: u32 = 20;
/// The interval of the check for surplus workers, as in `node/worker_pool.rs`.
pub(super) const CHECK_NS: u64 = 1_000 * MS;
/// The size of a piece of an executable, as in `node/executables.rs`.
pub(super) const PART_BYTES: u64 = 4 << 20;

/// The size of a node's object store, which is sufficient for all simulations.
const STORE_BYTES: u64 = 256 << 30;
/// The maximum number of chunks in flight to a node, as in `node/object_manager.rs`.
const CHUNKS_MAX: usize = 16;

/// The nodes to which a node sends its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadTo {
    /// All other nodes.
    All,
    /// The node with the responsible global scheduler.
    Scheduler,
}

/// A node.
pub(super) struct NodeSim {
    pub(super) id: NodeId,
    pub(super) spec: NodeSpec,
    pub(super) epoch_ms: u64,
    pub(super) alive: bool,
    pub(super) local: LocalSchedulerCore,
    pub(super) global: Option<GlobalSchedulerCore>,
    pub(super) pool: WorkerPoolCore,
    pub(super) router: SortedMap<u32, u32>,
    pub(super) procs: SortedMap<WorkerId, u32>,
    pub(super) codes: SortedMap<WorkerId, Arc<JobCode>>,
    pub(super) running: SortedSet<WorkerId>,
    pub(super) drivers: u32,
    /// Whether the node has the drivers' executable.
    pub(super) has_exe: bool,
    /// The received bytes of the executable during its transfer.
    pub(super) exe_arriving: Option<u64>,
    /// The bandwidth of incoming objects.
    pub(super) intake: BandwidthMeter,
    /// The times until which its connections' arbiter and its network card are busy.
    pub(super) main_free: u64,
    pub(super) card_free: u64,
    /// The actor manager for the actors of this node's drivers.
    pub(super) managing_node: Option<ActorManagerCore>,
    pub(super) actor_manager_pass: bool,
    pub(super) groups: PlacementGroupCore,
    pub(super) group_retry_due: bool,
    pub(super) table: LocalObjectsCore,
    pub(super) pulls: PullCore,
    /// The times until which its link is busy with chunks, outgoing and incoming.
    pub(super) bulk_out_free: u64,
    pub(super) bulk_in_free: u64,
    local_pass: bool,
    global_pass: bool,
    timer: Option<(Millis, u64)>,
    timers: u64,
    reported: NodeLoad,
    notified_to: Option<u32>,
    turn: Option<u32>,
    same: u32,
    pub(super) workers: u32,
}

pub(super) fn id_of(at: u32) -> NodeId {
    NodeId(u128::from(at) + 1)
}

impl NodeSim {
    pub(super) fn new(at: u32, settings: &Settings, rng: &mut Rng) -> Self {
        let id = id_of(at);
        let resources = ResourceSet::new().with(CPU, settings.cpus);
        let spec = NodeSpec {
            id,
            address: format!("10.0.{}.{}:6379", at / 250, at % 250),
            hostname: format!("node{at}"),
            head: at == 0,
            resources: resources.clone(),
            labels: Default::default(),
            object_store_bytes: 0,
            shared_memory: settings.one_machine.then_some(1),
        };
        let mut global = (at < settings.globals).then(GlobalSchedulerCore::new);
        if let Some(global) = &mut global {
            global.on_node(spec.clone());
        }
        Self {
            id,
            spec,
            epoch_ms: 10_000 + rng.below(10_000),
            alive: true,
            local: LocalSchedulerCore::new(id, NodeResources::new(resources)),
            global,
            pool: WorkerPoolCore::new(id).with_hosts_max(settings.cpus as usize),
            router: SortedMap::new(),
            procs: SortedMap::new(),
            codes: SortedMap::new(),
            running: SortedSet::new(),
            drivers: 0,
            has_exe: false,
            exe_arriving: None,
            intake: BandwidthMeter::default(),
            main_free: 0,
            card_free: 0,
            managing_node: (at < settings.actor_managers).then(|| ActorManagerCore::new(id)),
            actor_manager_pass: false,
            groups: PlacementGroupCore::new(id),
            group_retry_due: false,
            table: LocalObjectsCore::new(id),
            pulls: PullCore::new(PullLimits { admitted_bytes_max: STORE_BYTES / 2, chunks_max: CHUNKS_MAX }),
            bulk_out_free: 0,
            bulk_in_free: 0,
            local_pass: false,
            global_pass: false,
            timer: None,
            timers: 0,
            reported: NodeLoad::default(),
            notified_to: None,
            turn: None,
            // Real nodes have not started at the same time.
            same: at % (1 + skipped_reports_min(settings.nodes as usize)),
            workers: 0,
        }
    }
}

impl World {
    // --- mailboxes -------------------------------------------------------------------------------------------------

    pub(super) fn mail(&mut self, node: u32, from: u8, to: u8, at: u64, event: Event) {
        let same = from == SCHEDULING && to != PROCESSES || from == to;
        let takes = if same { self.model.same_arbiter_ns } else { self.model.mail_ns };
        self.post(Channel::Mail(node, from, to), at, takes, event);
    }

    pub(super) fn send_to_local_at(&mut self, node: u32, from: u8, at: u64, event: LocalSchedulerEvent) {
        self.mail(node, from, SCHEDULING, at, Event::Local(node, event));
    }

    pub(super) fn send_to_local(&mut self, node: u32, from: u8, event: LocalSchedulerEvent) {
        self.send_to_local_at(node, from, self.now, event);
    }

    pub(super) fn send_to_global_at(&mut self, node: u32, from: u8, at: u64, event: GlobalSchedulerEvent) {
        // The mailbox of an actor on the schedulers' arbiter.
        self.mail(node, from, SCHEDULING + 8, at, Event::Global(node, event));
    }

    pub(super) fn send_to_pool(&mut self, node: u32, from: u8, event: WorkerPoolEvent) {
        self.mail(node, from, PROCESSES, self.now, Event::Pool(node, event));
    }

    // --- the local scheduler ---------------------------------------------------------------------------------------

    pub(super) fn on_local(&mut self, at: u32, event: LocalSchedulerEvent) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        if !node.alive {
            return;
        }
        let core = &mut node.local;
        let notified_to = &mut node.notified_to;
        let mut effects = Vec::new();
        let mut ended = None;
        self.meter.timed(Core::Local, || match event {
            // No simulated node is drained.
            LocalSchedulerEvent::Draining(..) | LocalSchedulerEvent::DrainObstacles(_) => {}
            LocalSchedulerEvent::Demand(owner, code, demand) => {
                core.on_demand(now, owner, &code, *demand, &mut effects)
            }
            LocalSchedulerEvent::Place(placed) => core.on_place(now, *placed),
            LocalSchedulerEvent::Return(lease, end) => core.on_return(lease, end, &mut effects),
            LocalSchedulerEvent::Blocked(lease) => core.on_blocked(lease),
            LocalSchedulerEvent::Unblocked(lease) => core.on_unblocked(lease),
            LocalSchedulerEvent::Quiet(lease) => core.on_quiet(lease, &mut effects),
            LocalSchedulerEvent::Expired(lease) => core.on_expired(now, lease, &mut effects),
            LocalSchedulerEvent::Expendable(lease) => core.on_expendable(lease, &mut effects),
            LocalSchedulerEvent::Transfer(bytes, took_us) => core.on_transfer(bytes, took_us),
            LocalSchedulerEvent::Unserved(node, demands) => core.on_unserved(now, node, &demands),
            LocalSchedulerEvent::Group(from, frame) => core.on_group(now, from, *frame, &mut effects),
            LocalSchedulerEvent::Worker(lease, worker) => core.on_worker(lease, worker, &mut effects),
            LocalSchedulerEvent::NoWorker(lease, reason) => core.on_no_worker(lease, &reason, &mut effects),
            LocalSchedulerEvent::NodeCannotRunJob(peer, job) => core.on_peer_start_failure(now, peer, job),
            LocalSchedulerEvent::CannotRunJob(job, why) => core.on_start_failure(job, why),
            LocalSchedulerEvent::ProcessDied(process) => core.on_process_died(process, &mut effects),
            LocalSchedulerEvent::Ended(process, reason) => {
                core.on_process_died(process, &mut effects);
                ended = Some((process, reason));
            }
            LocalSchedulerEvent::Neighbour(node) => core.on_neighbour(node),
            LocalSchedulerEvent::Stranger(node) => core.on_stranger(node),
            LocalSchedulerEvent::Peer(peer, has) => {
                core.on_peer(peer, has);
                *notified_to = None;
            }
            LocalSchedulerEvent::NodeDied(node) => core.on_peer_died(now, node, &mut effects),
            LocalSchedulerEvent::DeclaredDead(dead) => core.on_declared_dead(dead),
            LocalSchedulerEvent::Vacated(worker) => core.on_vacated(worker),
        });
        self.local_effects(at, effects);
        if let Some((process, reason)) = ended {
            self.notify_of_end(at, process, reason);
        }
        if !std::mem::replace(&mut self.nodes[at as usize].local_pass, true) {
            self.mail(at, SCHEDULING, SCHEDULING, self.now, Event::LocalPass(at));
        }
        self.check_node(at);
    }

    pub(super) fn local_pass(&mut self, at: u32) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        if !node.alive {
            return;
        }
        node.local_pass = false;
        let core = &mut node.local;
        let mut effects = Vec::new();
        self.meter.timed(Core::Local, || core.dispatch(now, &mut effects));
        self.local_effects(at, effects);
        self.check_node(at);
    }

    fn local_effects(&mut self, at: u32, effects: Vec<LocalSchedulerEffect>) {
        for effect in effects {
            match effect {
                LocalSchedulerEffect::Vacate(..) => {}
                LocalSchedulerEffect::NeedWorker { lease, purpose, code } => {
                    let when = self.now + self.model.each_lease_ns;
                    self.mail(
                        at,
                        SCHEDULING,
                        PROCESSES,
                        when,
                        Event::Pool(at, WorkerPoolEvent::Need(lease, purpose.into(), code)),
                    );
                }
                LocalSchedulerEffect::Ended(lease, end) => {
                    self.send_to_pool(at, SCHEDULING, WorkerPoolEvent::Ended(lease, end));
                }
                LocalSchedulerEffect::Grant { owner, class, lease, worker, gpus, are_cpus_lent } => {
                    self.to_process(
                        at,
                        owner,
                        NodeToWorker::Granted {
                            class,
                            lease,
                            worker,
                            endpoints: Endpoints::default(),
                            gpus,
                            are_cpus_lent,
                        },
                    );
                }
                LocalSchedulerEffect::Recall(owner, lease) => self.to_process(at, owner, NodeToWorker::Recall(lease)),
                LocalSchedulerEffect::ResourceShortage(owner, class, lacking) => {
                    let node = self.nodes[at as usize].id;
                    self.to_process(at, owner, NodeToWorker::ResourceShortage { class, node, lacking });
                }
                LocalSchedulerEffect::Revoke(worker, _) | LocalSchedulerEffect::Kill(worker, _) => {
                    self.kill(at, worker.worker)
                }
                // Simulated workers do not run their own tasks.
                LocalSchedulerEffect::Yield(..)
                | LocalSchedulerEffect::Probe(..)
                | LocalSchedulerEffect::ProbeOwner { .. } => {}
                // The simulation has no detached actors.
                LocalSchedulerEffect::Orphaned(..) => {}
                LocalSchedulerEffect::CannotRunJob(node, job) => self.to_node(at, node, NodeToNode::CannotRunJob(job)),
                LocalSchedulerEffect::Infeasible(owner, class, reason) => {
                    self.to_process(at, owner, NodeToWorker::Infeasible { class, reason });
                }
                LocalSchedulerEffect::Spill(spilled) => self.spill(at, spilled),
                LocalSchedulerEffect::Group(node, frame) => self.send_group_frame(at, node, frame),
                LocalSchedulerEffect::Place(node, placed) => self.to_node(at, node, NodeToNode::Place(placed)),
            }
        }
        self.arm(at);
    }

    /// The node with the responsible global scheduler.
    fn scheduler_of(&self, at: u32) -> u32 {
        let has_session = |node| self.nodes[at as usize].router.contains_key(&self.index(node));
        self.index(self.topology.scheduler_of(id_of(at), Some(id_of(0)), has_session))
    }

    fn spill(&mut self, at: u32, spilled: Box<SpilledDemand>) {
        match self.scheduler_of(at) {
            scheduler if scheduler == at => {
                self.send_to_global_at(at, SCHEDULING, self.now, GlobalSchedulerEvent::Spilled(spilled));
            }
            scheduler => {
                let node = self.nodes[scheduler as usize].id;
                self.to_node(at, node, NodeToNode::Spilled(spilled));
            }
        }
    }

    fn arm(&mut self, at: u32) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        let core = &node.local;
        let Some(deadline) = self.meter.timed(Core::Local, || core.deadline()) else { return };
        if node.timer.is_some_and(|(due, _)| due <= deadline) {
            return;
        }
        node.timers += 1;
        node.timer = Some((deadline, node.timers));
        let wait = deadline.0.saturating_sub(now.0).max(5) * MS;
        self.queue.at(self.now + wait, Event::LocalTimer(at, node.timers));
    }

    pub(super) fn local_timer(&mut self, at: u32, number: u64) {
        let node = &mut self.nodes[at as usize];
        if node.timer.is_some_and(|(_, armed)| armed == number) {
            node.timer = None;
            self.local_pass(at);
        }
    }

    pub(super) fn report(&mut self, at: u32) {
        let now = self.millis(at);
        let to = self.scheduler_of(at);
        let all = self.settings.load_to == LoadTo::All;
        let node = &mut self.nodes[at as usize];
        if !node.alive {
            return;
        }
        self.queue.at(self.now + REPORT_NS, Event::Report(at));
        let core = &node.local;
        let load = self.meter.timed(Core::Local, || core.load(now, node.workers, node.reported.revision));
        let known = load == node.reported && (all || node.notified_to == Some(to));
        if (known && node.same < SAME_MAX) || node.same < skipped_reports_min(self.settings.nodes as usize) {
            node.same += 1;
        } else {
            node.same = 0;
            node.notified_to = Some(to);
            node.reported = NodeLoad { revision: load.revision + 1, ..load };
            let reported = node.reported.clone();
            let id = node.id;
            self.send_to_global_at(at, SCHEDULING, self.now, GlobalSchedulerEvent::Load(id, reported.clone()));
            if all {
                return self.to_all_nodes(at, &NodeToNode::Load(reported));
            }
            for receiver in self.topology.clone().load_receivers(&id_of(to)) {
                self.to_node(at, *receiver, NodeToNode::Load(reported.clone()));
            }
        }
        if self.topology != Topology::Mesh {
            if (self.now / REPORT_NS + u64::from(at)).is_multiple_of(LOADS_EVERY_MS * MS / REPORT_NS) {
                self.to_node(at, id_of(to), NodeToNode::LoadsAfter(id_of(at)));
            }
            return;
        }
        let node = &mut self.nodes[at as usize];
        let after = node.turn.and_then(|turn| node.router.range(turn + 1..).next());
        node.turn = after.or_else(|| node.router.iter().next()).map(|(other, _)| *other);
        if let Some(other) = node.turn.filter(|other| *other != to && !all) {
            let reported = node.reported.clone();
            self.to_node(at, self.nodes[other as usize].id, NodeToNode::Load(reported));
        }
    }

    /// Like `LocalScheduler::notify_of_end`.
    fn notify_of_end(&mut self, at: u32, process: ProcessId, reason: String) {
        self.post_to_actor_manager(at, ActorManagerMessage::ProcessDied(process, reason.clone()));
        self.send_to_global_at(at, SCHEDULING, self.now, GlobalSchedulerEvent::ProcessDied(process));
        self.to_all_processes(at, &NodeToWorker::ProcessDied { process, reason: reason.clone() });
        self.to_used_nodes(at, &NodeToNode::ProcessDied { process, reason });
    }

    // --- the global scheduler --------------------------------------------------------------------------------------

    pub(super) fn on_global(&mut self, at: u32, event: GlobalSchedulerEvent) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        let Some(core) = node.global.as_mut().filter(|_| node.alive) else { return };
        if matches!(
            event,
            GlobalSchedulerEvent::GroupRequest(..)
                | GlobalSchedulerEvent::GroupPrepared { .. }
                | GlobalSchedulerEvent::JobEnded(_)
        ) {
            self.on_group(at, event);
            return self.global_pass_soon(at);
        }
        self.meter.timed(Core::Global, || match event {
            GlobalSchedulerEvent::Spilled(spilled) => core.on_spilled(now, *spilled),
            GlobalSchedulerEvent::Load(node, load) => core.on_load(node, load),
            GlobalSchedulerEvent::Node(spec) => core.on_node(*spec),
            GlobalSchedulerEvent::NodeDied(node) => core.on_node_died(node),
            GlobalSchedulerEvent::ProcessDied(process) => core.on_process_died(process),
            _ => {}
        });
        self.global_pass_soon(at);
    }

    fn global_pass_soon(&mut self, at: u32) {
        if !std::mem::replace(&mut self.nodes[at as usize].global_pass, true) {
            self.mail(at, SCHEDULING, SCHEDULING + 8, self.now, Event::GlobalPass(at));
        }
    }

    pub(super) fn global_pass(&mut self, at: u32) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        node.global_pass = false;
        let Some(core) = node.global.as_mut().filter(|_| node.alive) else { return };
        let me = node.id;
        let mut effects = Vec::new();
        self.meter.timed(Core::Global, || core.place(now, &mut effects));
        for effect in effects {
            match effect {
                GlobalSchedulerEffect::Place(node, placed) if node == me => {
                    self.send_to_local(at, SCHEDULING, LocalSchedulerEvent::Place(placed));
                }
                GlobalSchedulerEffect::Place(node, placed) => self.to_node(at, node, NodeToNode::Place(placed)),
                GlobalSchedulerEffect::SpreadNodes(owner, class, nodes) => {
                    self.to_process(at, owner, NodeToWorker::SpreadNodes { class, nodes });
                }
                GlobalSchedulerEffect::Infeasible(owner, class, reason) => {
                    self.to_process(at, owner, NodeToWorker::Infeasible { class, reason });
                }
                GlobalSchedulerEffect::Unschedulable(owner, class, reason) => {
                    self.to_process(at, owner, NodeToWorker::Unschedulable { class, reason });
                }
            }
        }
        self.place_groups(at, false);
    }
}
