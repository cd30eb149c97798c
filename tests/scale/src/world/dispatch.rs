//! The messages that a node receives and sends.
//!
//! Replaces `node/dispatch.rs`, `node.rs` and `node/router.rs`: passes each frame to the responsible actor, relays
//! frames between processes, and reports ended processes. Also counts the messages between processes.

#![allow(clippy::wrong_self_convention, reason = "sending a message changes the world")]

use std::sync::Arc;

use actinic_actors::{
    node::{
        global_scheduler::GlobalSchedulerEvent, local_scheduler::LocalSchedulerEvent, worker_pool::WorkerPoolEvent,
        ObjectEvent,
    },
    protocol::{LeaseId, NodeToNode, NodeToWorker, ProcessId, RunTask, WireValue, WorkerToNode, WorkerToWorker},
};
use actinic_gcs::{FunctionId, JobId, NodeId, TaskId};
use bytes::Bytes;
use serde::Serialize;

use super::{
    actors::ActorManagerMessage,
    events::{Between, Channel, Data, Down, Event, Up},
    node::{MAIN, PART_BYTES},
    objects::ObjectManagerMessage,
    World,
};

/// The size of a frame: its length prefix and its body.
pub(super) fn encoded(frame: &impl Serialize) -> u64 {
    rmp_serde::to_vec(frame).map_or(0, |body| body.len() as u64) + 4
}

/// The sizes of messages between processes: real frames about an empty task, encoded once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    run: u64,
    done: u64,
}

impl Sizes {
    /// Encodes the frames.
    pub(super) fn measured() -> Self {
        let lease = LeaseId { node: NodeId(u128::MAX), number: 1_000 };
        let task = TaskId::driver(JobId(1)).child(1);
        let run = RunTask {
            inputs: Vec::new(),
            trace: None,
            surroundings: None,
            payload: Default::default(),
            id: task,
            parent: TaskId::driver(JobId(1)),
            caller: None,
            attempt: 0,
            function: FunctionId(u128::MAX),
            num_returns: 1,
            args: Vec::new(),
            gpus: Vec::new(),
            has_cpu: true,
            is_additional: false,
            name: None,
        };
        let outcomes = vec![Ok(WireValue::default())];
        let done = WorkerToWorker::Done { lease, task, ran_us: 1_000, outcomes };
        Self { run: encoded(&WorkerToWorker::Run(lease, Box::new(run))), done: encoded(&done) }
    }

    fn of(self, data: &Data) -> u64 {
        match data {
            Data::Run(_, task) => self.run + task.bytes + task.input.as_deref().map_or(0, World::locator_bytes),
            Data::Done { .. } => self.done,
            // The ids of tasks, and about the size of the other fields of a result.
            Data::TakeBack(_, tasks) | Data::GivenBack(_, tasks) => self.done + 18 * tasks.len() as u64,
            Data::Release(..) | Data::Borrow(_) | Data::Fetch(_) | Data::Object(..) | Data::GivenUp(_) => self.done,
        }
    }
}

fn name_of_data(data: &Data, between: bool) -> &'static str {
    match (data, between) {
        (Data::Run(..), false) => "run",
        (Data::Run(..), true) => "run, between nodes",
        (Data::Done { .. }, false) => "done",
        (Data::Done { .. }, true) => "done, between nodes",
        (Data::TakeBack(..) | Data::GivenBack(..), _) => "back",
        (Data::Release(..) | Data::Borrow(_), _) => "reference",
        (Data::Fetch(_) | Data::Object(..), _) => "value",
        (Data::GivenUp(_), _) => "given up",
    }
}

fn name_of(frame: &NodeToNode) -> &'static str {
    match frame {
        NodeToNode::Load(_) | NodeToNode::LoadsAfter(_) | NodeToNode::Loads(_) => "load",
        NodeToNode::Spilled(_) => "spilled",
        NodeToNode::Place(_) => "place",
        NodeToNode::Object(_) => "object, to a node",
        NodeToNode::Actor { .. } => "actor, to a node",
        NodeToNode::Group(_) => "group, to a node",
        NodeToNode::ForProcess { .. } => "for a process",
        NodeToNode::Return(..) => "return, to a node",
        NodeToNode::ProcessDied { .. } | NodeToNode::JobEnded(_) => "gone",
        NodeToNode::FetchExecutable { .. } | NodeToNode::ExecutableChunk { .. } | NodeToNode::Spread(..) => {
            "executable"
        }
        _ => "other",
    }
}

impl World {
    // --- sent messages ---------------------------------------------------------------------------------------------

    pub(super) fn send_up(&mut self, process: u32, up: Up) {
        let node = self.procs[process as usize].node;
        match &up {
            Up::Frame(frame) => {
                let name = match frame {
                    WorkerToNode::Demand(_) => "demand",
                    WorkerToNode::Return(..) => "return",
                    WorkerToNode::Blocked(_) | WorkerToNode::Unblocked(_) => "blocked",
                    WorkerToNode::Object(_) => "object",
                    WorkerToNode::Actor { .. } => "actor",
                    WorkerToNode::Group(_) => "group",
                    WorkerToNode::FlushLogs => "flush",
                    _ => "ready",
                };
                self.meter.sent(name, 1, encoded(frame));
            }
            Up::Relay(_, data) => self.count_data(data),
            Up::Closed => {}
        }
        self.post(Channel::Up(process), self.now, self.model.unix_ns, Event::Up(node, process, up));
    }

    pub(super) fn count_data(&mut self, data: &[Data]) {
        for one in data {
            self.meter.sent(name_of_data(one, false), 1, self.sizes.of(one));
        }
    }

    /// Like `Router::to_process`, at the time at which the node's arbiter processes it.
    pub(super) fn to_process(&mut self, at: u32, to: ProcessId, frame: NodeToWorker) {
        let node = &self.nodes[at as usize];
        if to.node != node.id {
            return self.to_node(at, to.node, NodeToNode::ForProcess { to, frame: Box::new(frame) });
        }
        if to.is_manager() {
            return self.post_to_actor_manager(at, ActorManagerMessage::FromNode(frame));
        }
        // The shell drops frames for ended processes.
        if let Some(process) = node.procs.get(&to.worker).copied() {
            self.down(process, self.now, Down::Frame(frame));
        }
    }

    pub(super) fn down(&mut self, process: u32, from: u64, down: Down) {
        if let Down::Frame(frame) = &down {
            let name = match frame {
                NodeToWorker::Granted { .. } => "granted",
                NodeToWorker::Recall(_) => "recall",
                NodeToWorker::ResourceShortage { .. } => "short",
                NodeToWorker::Object(_) => "object, to a process",
                NodeToWorker::ProcessDied { .. } | NodeToWorker::NodeDied { .. } => "gone, to a process",
                _ => "other, to a process",
            };
            self.meter.sent(name, 1, encoded(frame));
        }
        self.post(Channel::Down(process), from, self.model.unix_ns, Event::Down(process, down));
    }

    /// Like `Router::to_node`.
    pub(super) fn to_node(&mut self, at: u32, to: NodeId, frame: NodeToNode) {
        let bytes = match &frame {
            NodeToNode::ExecutableChunk { offset, .. } => PART_BYTES.min(self.model.exe_bytes.saturating_sub(*offset)),
            frame => encoded(frame),
        };
        self.between(at, self.index(to), self.now, bytes, name_of(&frame), Between::Frame(Box::new(frame)));
    }

    pub(super) fn to_all_nodes(&mut self, at: u32, frame: &NodeToNode) {
        for other in 0..self.settings.nodes {
            self.use_session(at, other);
        }
        self.to_used_nodes(at, frame);
    }

    pub(super) fn to_used_nodes(&mut self, at: u32, frame: &NodeToNode) {
        let bytes = encoded(frame);
        let name = name_of(frame);
        let others: Vec<u32> = self.nodes[at as usize].router.keys().copied().collect();
        for to in others {
            self.between(at, to, self.now, bytes, name, Between::Frame(Box::new(frame.clone())));
        }
    }

    pub(super) fn to_all_processes(&mut self, at: u32, frame: &NodeToWorker) {
        let all: Vec<u32> = self.nodes[at as usize].procs.values().copied().collect();
        for process in all {
            self.down(process, self.now, Down::Frame(frame.clone()));
        }
    }

    fn between(&mut self, at: u32, to: u32, from: u64, bytes: u64, name: &'static str, what: Between) {
        self.use_session(at, to);
        let node = &mut self.nodes[at as usize];
        let Some(conn) = node.router.get(&to).copied() else { return };
        node.card_free = node.card_free.max(from) + self.model.wire_ns(bytes);
        let leaves = node.card_free;
        let is_kept = self.keeps_connected(at, to);
        self.keepalives.on_request(from, at, to, is_kept);
        if let Between::Relay { data, .. } = &what {
            for one in data {
                self.meter.sent(name_of_data(one, true), 1, self.sizes.of(one));
            }
        } else {
            self.meter.sent(name, 1, bytes);
        }
        if to == 0 {
            self.meter.at_head.frames += 1;
            self.meter.at_head.bytes += bytes;
            if name == "load" {
                self.meter.load_at_head.frames += 1;
                self.meter.load_at_head.bytes += bytes;
            }
        }
        self.post(Channel::Between(at, to), leaves, self.model.tcp_ns, Event::Between { to, from: at, conn, what });
    }

    /// The time at which the arbiter of a node's connections has processed this number of further frames.
    fn arbiter(&mut self, at: u32, frames: u64) -> u64 {
        let node = &mut self.nodes[at as usize];
        node.main_free = node.main_free.max(self.now) + frames * self.model.frame_ns;
        node.main_free
    }

    // --- received messages -----------------------------------------------------------------------------------------

    pub(super) fn receive_from_process(&mut self, at: u32, process: u32, up: Up) {
        if !self.nodes[at as usize].alive {
            return;
        }
        let id = self.procs[process as usize].id;
        match up {
            Up::Frame(WorkerToNode::Demand(demand)) => {
                let ready = self.arbiter(at, 1);
                let code = self.procs[process as usize].code.clone();
                self.send_to_local_at(at, MAIN, ready, LocalSchedulerEvent::Demand(id, code, Box::new(demand)));
            }
            Up::Frame(WorkerToNode::Return(lease, end)) if lease.node == id.node => {
                let ready = self.arbiter(at, 1);
                self.send_to_local_at(at, MAIN, ready, LocalSchedulerEvent::Return(lease, end));
            }
            Up::Frame(WorkerToNode::Return(lease, end)) => self.to_node(at, lease.node, NodeToNode::Return(lease, end)),
            Up::Frame(WorkerToNode::Ready { .. }) => self.send_to_pool(at, MAIN, WorkerPoolEvent::Ready(id.worker)),
            Up::Frame(WorkerToNode::MayExit { question, may }) => {
                self.send_to_pool(at, MAIN, WorkerPoolEvent::MayExit(id.worker, question, may));
            }
            Up::Frame(WorkerToNode::Blocked(lease)) => {
                self.send_to_local(at, MAIN, LocalSchedulerEvent::Blocked(lease))
            }
            Up::Frame(WorkerToNode::Unblocked(lease)) => {
                self.send_to_local(at, MAIN, LocalSchedulerEvent::Unblocked(lease))
            }
            Up::Frame(WorkerToNode::Object(ask)) => {
                self.send_to_object_manager(at, ObjectManagerMessage::Event(ObjectEvent::Ask(id, ask)))
            }
            Up::Frame(WorkerToNode::Actor { managing_node, request }) => {
                self.route_actor_request(at, process, managing_node, request)
            }
            Up::Frame(WorkerToNode::Group(ask)) => self.request_group(at, process, ask),
            Up::Frame(_) => {}
            Up::Relay(to, data) => self.relay(at, id, to, data),
            Up::Closed if self.procs[process as usize].is_driver => {
                self.process_died(at, MAIN, id, "it closed its connection")
            }
            Up::Closed => {
                self.nodes[at as usize].procs.remove(&id.worker);
                self.send_to_pool(at, MAIN, WorkerPoolEvent::Lost(id.worker));
            }
        }
    }

    fn relay(&mut self, at: u32, from: ProcessId, to: ProcessId, data: Vec<Data>) {
        let ready = self.arbiter(at, data.len() as u64);
        if to.node != self.nodes[at as usize].id {
            let bytes = data.iter().map(|one| self.sizes.of(one)).sum();
            let other = self.index(to.node);
            self.use_session(at, other);
            if !self.nodes[at as usize].router.contains_key(&other) {
                let reason = "its node is not connected".to_owned();
                return self.to_process(at, from, NodeToWorker::NodeDied { node: to.node, reason });
            }
            return self.between(at, other, ready, bytes, "", Between::Relay { to, from, data });
        }
        match self.nodes[at as usize].procs.get(&to.worker).copied() {
            Some(process) => self.down(process, ready, Down::Data(from, data)),
            None => {
                self.to_process(at, from, NodeToWorker::ProcessDied { process: to, reason: "it has ended".to_owned() });
            }
        }
    }

    pub(super) fn receive_from_node(&mut self, at: u32, from: u32, conn: u32, what: Between) {
        let node = &self.nodes[at as usize];
        if !node.alive || node.router.get(&from) != Some(&conn) {
            return;
        }
        match what {
            Between::Closed => self.closed(at, from),
            Between::Relay { to, from, data } => self.relay(at, from, to, data),
            Between::Frame(frame) => self.receive_frame(at, from, *frame),
        }
    }

    fn receive_frame(&mut self, at: u32, from: u32, frame: NodeToNode) {
        let id = self.nodes[from as usize].id;
        let me = self.nodes[at as usize].id;
        let ready = self.arbiter(at, 1);
        match frame {
            NodeToNode::Load(load) => self.send_to_global_at(at, MAIN, ready, GlobalSchedulerEvent::Load(id, load)),
            NodeToNode::LoadsAfter(after) => {
                let loads =
                    self.nodes[at as usize].global.iter().flat_map(|global| global.loads_after(after)).collect();
                self.to_node(at, id, NodeToNode::Loads(loads));
            }
            NodeToNode::Spilled(spilled) => {
                self.send_to_global_at(at, MAIN, ready, GlobalSchedulerEvent::Spilled(spilled))
            }
            NodeToNode::Place(placed) => self.send_to_local_at(at, MAIN, ready, LocalSchedulerEvent::Place(placed)),
            NodeToNode::ForProcess { to, frame } if to.node == me => self.to_process(at, to, *frame),
            NodeToNode::ForProcess { .. } => {}
            NodeToNode::CannotRunJob(job) => {
                let peer = self.nodes[from as usize].id;
                self.send_to_local_at(at, MAIN, ready, LocalSchedulerEvent::NodeCannotRunJob(peer, job));
            }
            NodeToNode::Return(lease, end) => {
                self.send_to_local_at(at, MAIN, ready, LocalSchedulerEvent::Return(lease, end))
            }
            NodeToNode::ProcessDied { process, reason } => {
                self.send_to_local(at, MAIN, LocalSchedulerEvent::ProcessDied(process));
                self.send_to_global_at(at, MAIN, self.now, GlobalSchedulerEvent::ProcessDied(process));
                self.post_to_actor_manager(at, ActorManagerMessage::ProcessDied(process, reason.clone()));
                self.to_all_processes(at, &NodeToWorker::ProcessDied { process, reason });
            }
            NodeToNode::JobEnded(job) => {
                self.send_to_pool(at, MAIN, WorkerPoolEvent::JobEnded(job));
                self.send_to_global_at(at, MAIN, self.now, GlobalSchedulerEvent::JobEnded(job));
            }
            NodeToNode::Spread(exe, message) => {
                if let actinic_actors::protocol::SpreadMessage::Source(source) = message {
                    self.use_session(at, self.index(source));
                }
                self.send_to_pool(at, MAIN, WorkerPoolEvent::Spread(id, exe, message));
            }
            NodeToNode::FetchExecutable { exe, offset } => {
                let bytes = if self.nodes[at as usize].has_exe { Ok(Bytes::new()) } else { Err("not here".to_owned()) };
                self.to_node(at, id, NodeToNode::ExecutableChunk { exe, offset, bytes });
            }
            NodeToNode::ExecutableChunk { exe, offset, bytes } => {
                self.send_to_pool(at, MAIN, WorkerPoolEvent::Part(exe, offset, bytes))
            }
            NodeToNode::Object(frame) => {
                self.send_to_object_manager(at, ObjectManagerMessage::Event(ObjectEvent::Frame(id, frame)));
            }
            NodeToNode::Actor { from, code, request } => {
                self.post_to_actor_manager(at, ActorManagerMessage::Request(from, code.map(Arc::from), request))
            }
            NodeToNode::Group(frame) => self.on_group_frame(at, id, frame),
            // Replicas are not simulated.
            _ => {}
        }
    }

    // --- lost connections and processes ----------------------------------------------------------------------------

    /// The connection to a node has ended.
    fn closed(&mut self, at: u32, other: u32) {
        self.nodes[at as usize].router.remove(&other);
        let node = self.nodes[other as usize].id;
        self.send_to_local(at, MAIN, LocalSchedulerEvent::NodeDied(node));
        self.send_to_global_at(at, MAIN, self.now, GlobalSchedulerEvent::NodeDied(node));
        self.send_to_pool(at, MAIN, WorkerPoolEvent::NodeDied(node));
        self.to_all_processes(at, &NodeToWorker::NodeDied { node, reason: "its connection ended".to_owned() });
    }

    /// Two nodes are connected.
    pub(super) fn connect(&mut self, one: u32, other: u32) {
        self.conns += 1;
        for (at, peer) in [(one, other), (other, one)] {
            self.nodes[at as usize].router.insert(peer, self.conns);
            let spec = self.nodes[peer as usize].spec.clone();
            self.send_to_local(at, MAIN, LocalSchedulerEvent::Peer(spec.id, spec.resources.clone()));
            if spec.shares_memory_with(&self.nodes[at as usize].spec) {
                self.send_to_local(at, MAIN, LocalSchedulerEvent::Neighbour(spec.id));
                self.send_to_object_manager(at, ObjectManagerMessage::Event(ObjectEvent::Neighbour(spec.id)));
            }
            self.send_to_pool(at, MAIN, WorkerPoolEvent::Node(spec.id));
            self.send_to_global_at(at, MAIN, self.now, GlobalSchedulerEvent::Node(Box::new(spec)));
        }
    }

    /// A process of a node has ended. Everything that may depend on it is notified once.
    pub(super) fn process_died(&mut self, at: u32, arbiter: u8, process: ProcessId, reason: &str) {
        let node = &mut self.nodes[at as usize];
        node.procs.remove(&process.worker);
        let Some(code) = node.codes.remove(&process.worker) else { return };
        self.send_to_local(at, arbiter, LocalSchedulerEvent::Ended(process, reason.to_owned()));
        if process == code.driver {
            self.leave_job(code.job);
            self.send_to_pool(at, arbiter, WorkerPoolEvent::JobEnded(code.job));
            self.send_to_global_at(at, arbiter, self.now, GlobalSchedulerEvent::JobEnded(code.job));
            self.to_all_nodes(at, &NodeToNode::JobEnded(code.job));
        } else {
            self.send_to_pool(at, arbiter, WorkerPoolEvent::Lost(process.worker));
        }
    }
}
