//! The simulated cluster: the production cores, the messages between them, and virtual time.
//!
//! The simulation carries out the effects of the cores like the production shells. [`node`] replaces
//! `node/local_scheduler.rs` and `node/global_scheduler.rs`, [`pool`] `node/worker_pool.rs`, [`actors`]
//! `node/actor_manager.rs`, [`groups`] the placement of groups, [`objects`] `node/object_manager.rs`, [`dispatch`]
//! `node/dispatch.rs` and `node/router.rs`, [`faults`] `node/members.rs`, and [`keepalives`] the idle connections.
//! [`owner`], [`worker`], [`refs`] and [`connections`] replace `core_worker.rs`, and [`control`] the requests to the
//! control store.
//!
//! Events happen in the order of virtual time. The same settings always give the same events.

mod actors;
mod checks;
mod connections;
mod control;
mod dispatch;
mod events;
mod exits;
mod faults;
mod groups;
mod keepalives;
mod node;
mod objects;
mod owner;
mod pool;
mod refs;
mod worker;

use std::sync::Arc;

use actinic_actors::{
    node::topology::{Topology, MESH_NODES_MAX},
    protocol::{ExecutableHash, JobCode, ProcessId},
    sorted::SortedMap,
};
use actinic_gcs::{JobId, Millis, NodeId, ResourceSet, TaskId, WorkerId};
use rustc_hash::FxHashMap;

pub(crate) use self::{
    control::GcsRequests,
    events::{Event, Fault},
    node::LoadTo,
    refs::SimRef,
};
use self::{
    events::{Channel, Queue},
    node::NodeSim,
    owner::Proc,
};
use crate::{meter::Meter, model::Model, plan::Plan, rng::Rng};

/// The first number of a driver, as in the shell.
const FIRST_DRIVER: u32 = 1 << 31;

/// The number of hubs of a large cluster: the default number of replicas of the control store.
const HUBS: u32 = 3;

/// The settings of a simulation.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The number of nodes. The first one is the head.
    pub(crate) nodes: u32,
    /// The CPUs of each node.
    pub(crate) cpus: f64,
    /// The seed of all random choices.
    pub(crate) seed: u64,
    pub(crate) model: Model,
    /// Whether to check the invariants of the affected cores after each event.
    pub(crate) check: bool,
    /// Whether the first nodes are hubs.
    pub(crate) has_hubs: bool,
    /// The number of nodes with an active global scheduler. The others would have the same data.
    pub(crate) globals: u32,
    /// The number of nodes with an actor manager.
    pub(crate) actor_managers: u32,
    /// Whether all nodes are processes of one machine.
    pub(crate) one_machine: bool,
    /// Whether programs pass references.
    pub(crate) refs: bool,
    /// Whether processes of different nodes have direct connections.
    pub(crate) peer_connections: bool,
    /// The nodes to which a node sends its load.
    pub(crate) load_to: LoadTo,
}

impl Settings {
    /// This number of nodes with four CPUs each.
    pub(crate) fn nodes(nodes: u32, seed: u64) -> Self {
        let model = Model::default();
        let load_to = LoadTo::Scheduler;
        Self {
            nodes,
            cpus: 4.0,
            seed,
            model,
            check: false,
            has_hubs: nodes > MESH_NODES_MAX,
            globals: if nodes > MESH_NODES_MAX { HUBS } else { 1 },
            actor_managers: 0,
            one_machine: false,
            refs: false,
            peer_connections: false,
            load_to,
        }
    }
}

/// The cluster.
pub(crate) struct World {
    /// The virtual time in nanoseconds.
    pub(crate) now: u64,
    /// The counters.
    pub(crate) meter: Meter,
    settings: Settings,
    topology: Topology,
    model: Model,
    rng: Rng,
    queue: Queue,
    nodes: Vec<NodeSim>,
    procs: Vec<Proc>,
    by_id: FxHashMap<ProcessId, u32>,
    jobs: u32,
    conns: u32,
    digest: u64,
    happened: u64,
    open: u32,
    sizes: dispatch::Sizes,
    /// The requests to the control store.
    pub(crate) gcs_requests: GcsRequests,
    /// The size of a node's row in the control store.
    row_bytes: u64,
    truth: refs::Truth,
    /// The open direct connections: the connecting and the accepting process.
    peer_connections: SortedMap<connections::PeerConnectionId, (u32, u32)>,
    peer_connections_made: connections::PeerConnectionId,
    keepalives: keepalives::Keepalives,
}

impl World {
    /// Idle nodes with their permanent connections.
    pub(crate) fn new(settings: Settings) -> Self {
        let mut rng = Rng::new(settings.seed);
        let nodes = (0..settings.nodes).map(|at| NodeSim::new(at, &settings, &mut rng)).collect();
        let model = settings.model.clone();
        let hubs = (1..=HUBS).map(|number| NodeId(number.into())).collect();
        let mut world = Self {
            topology: if settings.has_hubs { Topology::Hubs(hubs) } else { Topology::Mesh },
            now: 0,
            meter: Meter::default(),
            settings,
            model,
            rng,
            queue: Queue::default(),
            nodes,
            procs: Vec::new(),
            by_id: FxHashMap::default(),
            jobs: 0,
            conns: 0,
            digest: 0xcbf2_9ce4_8422_2325,
            happened: 0,
            open: 0,
            sizes: dispatch::Sizes::measured(),
            gcs_requests: GcsRequests::default(),
            row_bytes: 0,
            truth: refs::Truth::default(),
            peer_connections: SortedMap::new(),
            peer_connections_made: 0,
            keepalives: keepalives::Keepalives::default(),
        };
        world.row_bytes = world.bytes_of_row();
        world.connect_all();
        world.meter.reset();
        world
    }

    /// Connects a driver to a node. It submits its tasks from the time `at` on. Returns its number.
    pub(crate) fn driver(&mut self, node: u32, plan: Plan, at: u64) -> u32 {
        self.jobs += 1;
        let here = &mut self.nodes[node as usize];
        here.drivers += 1;
        let worker = WorkerId(FIRST_DRIVER + here.drivers);
        let process = ProcessId { node: here.id, worker };
        let code = Arc::new(JobCode {
            job: JobId(self.jobs),
            exe: ExecutableHash([7; 32]),
            exe_bytes: self.model.exe_bytes,
            namespace: "default".to_owned(),
            driver: process,
            cwd: "/tmp".to_owned(),
            env: Vec::new(),
            functions: 1,
            share: Default::default(),
        });
        here.has_exe = true;
        self.enter_job(self.jobs, node);
        let number = self.add_process(node, process, code.clone());
        self.open += 1;
        let objects: Vec<(u32, u64)> = plan.objects.clone();
        self.procs[number as usize].begin(TaskId::driver(JobId(self.jobs)), plan);
        let inputs = objects.into_iter().map(|(node, bytes)| self.place_object(number, node, bytes)).collect();
        self.procs[number as usize].has_objects(inputs);
        let ahead = (self.settings.cpus as usize).min(node::AHEAD_MAX);
        self.send_to_pool(
            node,
            node::MAIN,
            actinic_actors::node::worker_pool::WorkerPoolEvent::Job(Box::new((*code).clone()), ahead),
        );
        self.queue.at(at.max(self.now), Event::Drive(number));
        number
    }

    fn add_process(&mut self, node: u32, process: ProcessId, code: Arc<JobCode>) -> u32 {
        let number = self.procs.len() as u32;
        let here = &mut self.nodes[node as usize];
        here.procs.insert(process.worker, number);
        here.codes.insert(process.worker, code.clone());
        self.by_id.insert(process, number);
        let epoch_ms = self.rng.below(1_000);
        self.procs.push(Proc::new(process, node, code, epoch_ms));
        number
    }

    /// Whether all tasks of a driver have ended.
    pub(crate) fn is_over(&self, driver: u32) -> bool {
        self.procs[driver as usize].program().is_none_or(|program| program.progress.is_over())
    }

    /// The drivers with unfinished tasks.
    pub(crate) fn open(&self) -> u32 {
        self.open
    }

    /// The time at which a driver's last task ended.
    pub(crate) fn ended_at(&self, driver: u32) -> u64 {
        self.procs[driver as usize].program().map_or(0, |program| program.ended_at)
    }

    /// Schedules a fault.
    pub(crate) fn plan_fault(&mut self, at: u64, fault: Fault) {
        self.queue.at(at, Event::Fault(fault));
    }

    /// A digest of all events so far.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// The number of events so far.
    pub(crate) fn happened(&self) -> u64 {
        self.happened
    }

    /// Runs until `over` returns true, checked after each event of a process, or until the time `until`. Returns
    /// whether it was true.
    pub(crate) fn run(&mut self, until: u64, mut over: impl FnMut(&mut Self) -> bool) -> bool {
        while self.queue.next_at().is_some_and(|at| at <= until) {
            let Some((at, event)) = self.queue.next() else { break };
            self.now = at;
            let concerns = self.note(&event);
            self.happen(event);
            if concerns && over(self) {
                return true;
            }
        }
        self.now = self.now.max(until);
        over(self)
    }

    /// Adds an event to the digest. Returns whether it belongs to a process.
    fn note(&mut self, event: &Event) -> bool {
        self.happened += 1;
        let (kind, index, also, concerns) = match event {
            Event::Local(node, _) => (1, *node, 0, false),
            Event::LocalPass(node) => (2, *node, 0, false),
            Event::LocalTimer(node, _) => (3, *node, 0, false),
            Event::Report(node) => (4, *node, 0, false),
            Event::Global(node, _) => (5, *node, 0, false),
            Event::GlobalPass(node) => (6, *node, 0, false),
            Event::Pool(node, _) => (7, *node, 0, false),
            Event::PoolCheck(node) => (8, *node, 0, false),
            Event::Started(node, worker) | Event::Exited(node, worker) => (9, *node, worker.0, false),
            Event::Up(node, process, _) => (10, *node, *process, false),
            Event::Between { to, from, .. } => (11, *to, *from, false),
            Event::Down(process, _) => (12, *process, 0, false),
            Event::Decoded(process, _) => (13, *process, 0, true),
            Event::Drive(process) => (14, *process, 0, true),
            Event::Ready(process, tasks) => (15, *process, tasks.len() as u32, true),
            Event::Tick(process) => (16, *process, 0, false),
            Event::Ran(process, done) => (17, *process, done.len() as u32, false),
            Event::CheckMembers => (18, 0, 0, false),
            Event::Fault(_) => (19, 0, 0, true),
            Event::Objects(node, _) => (20, *node, 0, false),
            Event::Rest(process, _) => (21, *process, 0, false),
            Event::ActorManager(node, _) | Event::ActorManagerPass(node) | Event::ActorManagerTimer(node) => {
                (22, *node, 0, false)
            }
            Event::GroupRetry(node) => (23, *node, 0, false),
            Event::Script(process) | Event::NextGroup(process) => (24, *process, 0, true),
            Event::Renew(node) | Event::Members(node) => (25, *node, 0, false),
            Event::PeerConnection(process, connection, _) => (26, *process, *connection, false),
            Event::ConnectionAttempted(process, _) => (27, *process, 0, false),
            Event::ConnectionsDue(process) => (28, *process, 0, false),
        };
        for part in [self.now, kind, u64::from(index) << 32 | u64::from(also)] {
            self.digest = (self.digest ^ part).wrapping_mul(0x0100_0000_01b3);
        }
        concerns
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Local(node, event) => self.on_local(node, event),
            Event::LocalPass(node) => self.local_pass(node),
            Event::LocalTimer(node, number) => self.local_timer(node, number),
            Event::Report(node) => self.report(node),
            Event::Global(node, event) => self.on_global(node, event),
            Event::GlobalPass(node) => self.global_pass(node),
            Event::Pool(node, event) => self.on_pool(node, event),
            Event::PoolCheck(node) => self.check_pool(node),
            Event::Started(node, worker) => self.on_started(node, worker),
            Event::Exited(node, worker) => self.on_exited(node, worker),
            Event::Up(node, process, up) => self.receive_from_process(node, process, up),
            Event::Between { to, from, conn, what } => self.receive_from_node(to, from, conn, what),
            Event::Down(process, down) => self.on_down(process, down),
            Event::Decoded(process, down) => self.on_received(process, down),
            Event::Drive(process) => self.drive(process),
            Event::Ready(process, tasks) => self.submit(process, &tasks),
            Event::Tick(process) => self.tick(process),
            Event::Ran(process, done) => self.on_ran(process, done),
            Event::CheckMembers => self.check_members(),
            Event::Objects(node, request) => self.on_objects(node, request),
            Event::Rest(process, begun) => self.check_blocked(process, begun),
            Event::ActorManager(node, request) => self.on_actor_manager(node, request),
            Event::ActorManagerPass(node) => self.actor_manager_pass(node, false),
            Event::ActorManagerTimer(node) => self.actor_manager_pass(node, true),
            Event::GroupRetry(node) => self.place_groups(node, true),
            Event::Script(process) => self.run_script(process),
            Event::NextGroup(process) => self.next_group(process),
            Event::Renew(node) => self.renew(node),
            Event::Members(node) => self.members(node),
            Event::PeerConnection(process, connection, down) => self.on_connection(process, connection, down),
            Event::ConnectionAttempted(process, worker) => self.on_connection_attempted(process, worker),
            Event::ConnectionsDue(process) => self.on_connections_due(process),
            Event::Fault(fault) => self.on_fault(fault),
        }
    }

    /// The clock of a node.
    fn millis(&self, node: u32) -> Millis {
        Millis(self.nodes[node as usize].epoch_ms + self.now / crate::model::MS)
    }

    fn index(&self, node: NodeId) -> u32 {
        (node.0 - 1) as u32
    }

    fn post(&mut self, channel: Channel, from: u64, takes_ns: u64, event: Event) {
        self.queue.post(channel, from, takes_ns, (self.model.jitter, &mut self.rng), event);
    }

    /// The resources of a node.
    fn resources(&self) -> ResourceSet {
        ResourceSet::new().with(actinic_gcs::resources::CPU, self.settings.cpus)
    }
}
