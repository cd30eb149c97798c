//! Routes messages from this node's processes and from other nodes to the components of the node.

use std::sync::{Arc, Weak};

use actinic_actors_base::{spawn, supervision::Exit};
use actinic_actors_wire::{
    gcs::server::{ConnectionSink, InboundConnection},
    net::{
        connection::{Connection, FrameHandler, FrameSender},
        frame::{decode, FrameError},
        stream::{Reading, Writing},
    },
    protocol::{
        placement_groups::{GroupJob, Requester},
        ActorRequest, ActorStatus, JobCode, NodeToNode, NodeToWorker, ProcessId, WorkerToNode,
    },
};
use actinic_gcs::{spec::NodeSpec, NodeId};
use actix::prelude::*;
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    drainer::DrainerEvent,
    sessions,
    state_server::{Reporter, StateEvent},
    takeover::TakeoverEvent,
    NodeShared,
};
use crate::node::{
    actor_manager::ActorManagerEvent, global_scheduler::GlobalSchedulerEvent, local_scheduler::LocalSchedulerEvent,
    object_manager::BulkCaller, worker_pool::WorkerPoolEvent, ObjectEvent,
};

/// Handles the messages of one process.
pub(super) struct WorkerHandler {
    shared: Arc<NodeShared>,
    process: ProcessId,
    code: Arc<JobCode>,
}

impl WorkerHandler {
    pub(super) fn new(shared: Arc<NodeShared>, process: ProcessId, code: Arc<JobCode>) -> Self {
        Self { shared, process, code }
    }
    fn to_actor_manager(&self, managing_node: NodeId, request: ActorRequest) {
        let shared = &self.shared;
        if managing_node == shared.spec.id {
            shared.actors(ActorManagerEvent::Request(self.process, Some(self.code.clone()), request));
            return;
        }
        if shared.router.has_node(managing_node) {
            let code = match request {
                ActorRequest::Declare(_) => Some(Box::new((*self.code).clone())),
                _ => None,
            };
            shared.router.to_node(managing_node, &NodeToNode::Actor { from: self.process, code, request });
            return;
        }
        let actor = match request {
            ActorRequest::Declare(new) => new.spec.id,
            ActorRequest::Watch(actor) | ActorRequest::Link { actor, .. } => actor,
            _ => return,
        };
        let reason = format!("its managing node {managing_node} is not connected");
        // The process may not know yet that the node is lost. After this notice, it chooses another managing node for new actors.
        shared.router.to_process(self.process, NodeToWorker::NodeDied { node: managing_node, reason: reason.clone() });
        let place = ActorStatus::Dead { exit: Exit::Failed(reason.clone()), reason, cause: None, host_answers: false };
        shared.router.to_process(self.process, NodeToWorker::Actor { actor, place });
    }
}

impl FrameHandler for WorkerHandler {
    fn frames(&mut self, frames: Vec<Bytes>) -> Result<(), FrameError> {
        for frame in frames {
            let message: WorkerToNode = decode(&frame)?;
            match message {
                WorkerToNode::Demand(demand) => {
                    self.shared.local(LocalSchedulerEvent::Demand(self.process, self.code.clone(), Box::new(demand)));
                }
                WorkerToNode::Return(lease, end) if lease.node == self.shared.spec.id => {
                    self.shared.local(LocalSchedulerEvent::Return(lease, end));
                }
                WorkerToNode::Return(lease, end) => {
                    self.shared.router.to_node(lease.node, &NodeToNode::Return(lease, end));
                }
                WorkerToNode::Group(ask) => {
                    let job = GroupJob { id: self.code.job, share: self.code.share };
                    let requester = Requester { process: self.process, job };
                    self.shared.global(GlobalSchedulerEvent::GroupRequest(requester, Box::new(ask)));
                }
                WorkerToNode::Blocked(lease) => self.shared.local(LocalSchedulerEvent::Blocked(lease)),
                WorkerToNode::Unblocked(lease) => self.shared.local(LocalSchedulerEvent::Unblocked(lease)),
                WorkerToNode::Stuck(why) => self.shared.pool(WorkerPoolEvent::Kill(self.process.worker, why)),
                WorkerToNode::Forced(process) => super::worker_pool::enforce(&self.shared, process),
                WorkerToNode::Pong => self.shared.pool(WorkerPoolEvent::Pong(self.process.worker)),
                WorkerToNode::Vacated => self.shared.local(LocalSchedulerEvent::Vacated(self.process)),
                WorkerToNode::Quiet(lease) => self.shared.local(LocalSchedulerEvent::Quiet(lease)),
                WorkerToNode::Expired(lease) => self.shared.local(LocalSchedulerEvent::Expired(lease)),
                WorkerToNode::Expendable(lease) => self.shared.local(LocalSchedulerEvent::Expendable(lease)),
                WorkerToNode::FlushLogs => {
                    let nodes = self.shared.router.nodes();
                    for node in &nodes {
                        self.shared.router.to_node(*node, &NodeToNode::FlushLogs(self.process));
                    }
                    self.shared.pool(WorkerPoolEvent::Flush { driver: self.process, others: Some(nodes) });
                }
                WorkerToNode::MayExit { question, may } => {
                    self.shared.pool(WorkerPoolEvent::MayExit(self.process.worker, question, may));
                }
                WorkerToNode::Ready { address } => {
                    if let Some(address) = address {
                        self.shared.processes.on_listening(self.process.worker, address);
                    }
                    self.shared.pool(WorkerPoolEvent::Ready(self.process.worker));
                }
                WorkerToNode::Actor { managing_node, request } => self.to_actor_manager(managing_node, request),
                WorkerToNode::DetachedActor { actor, managing_node, request } => {
                    if managing_node == self.shared.spec.id || self.shared.router.has_node(managing_node) {
                        self.to_actor_manager(managing_node, request);
                    } else {
                        self.shared.addresses.takeover(TakeoverEvent::Request(self.process, actor, request));
                    }
                }
                WorkerToNode::Relay { to, body, is_refusable } => {
                    let relayed = NodeToWorker::Relay { from: self.process, body, is_refusable };
                    self.shared.router.to_process(to, relayed);
                }
                WorkerToNode::LossConfirmed(node) => self.shared.router.on_loss_confirmed(self.process.worker, node),
                WorkerToNode::Uses(node) => {
                    self.shared.router.use_node(node);
                }
                WorkerToNode::Segment { to, session, segment } => {
                    self.shared.router.to_process(to, NodeToWorker::Segment { from: self.process, session, segment });
                }
                WorkerToNode::State(message) => {
                    self.shared.addresses.state(StateEvent::Received(Reporter::Process(self.process), message))
                }
                WorkerToNode::Object(ask) => self.shared.objects(ObjectEvent::Ask(self.process, ask)),
            }
        }
        Ok(())
    }

    fn closed(&mut self, reason: &str) {
        tracing::debug!(process = %self.process, reason, "the connection to a process has closed");
        // The object manager is notified here, so that the notice arrives after all messages of the ended process.
        self.shared.objects(ObjectEvent::ProcessDied(self.process));
        if self.process != self.code.driver {
            // The worker pool reports the end of the process, with its exit status.
            self.shared.router.remove_process(self.process.worker);
            self.shared.pool(WorkerPoolEvent::Lost(self.process.worker));
            return;
        }
        let outcome = self.shared.processes.take_outcome(self.code.job);
        self.shared.gcs.job_finished(self.code.job, outcome);
        self.shared.process_died(self.process, reason);
    }
}

/// Handles the messages of one other node.
pub(super) struct RemoteNodeHandler {
    shared: Arc<NodeShared>,
    spec: NodeSpec,
    sender: FrameSender,
}

impl RemoteNodeHandler {
    /// Sends and handles the messages of a session on the current arbiter.
    pub(super) fn start(self, session: (Reading, Writing)) {
        let Self { shared, spec, sender } = &self;
        shared.router.on_session_started(spec.id);
        for message in &shared.processes.first_messages() {
            shared.router.to_node(spec.id, message);
        }
        shared.send_replica_reports(spec.id);
        Connection::start_on(session, sender.clone(), self);
    }

    fn on_message(&self, received: NodeToNode) {
        let shared = &self.shared;
        match received {
            NodeToNode::Hello(_) => {}
            NodeToNode::Uses => {
                shared.router.use_node(self.spec.id);
            }
            NodeToNode::Load(load) => shared.global(GlobalSchedulerEvent::Load(self.spec.id, load)),
            NodeToNode::LoadsAfter(after) => {
                shared.global(GlobalSchedulerEvent::LoadsAfter { from: self.spec.id, after })
            }
            NodeToNode::Loads(loads) => shared.global(GlobalSchedulerEvent::Loads(loads)),
            NodeToNode::Unreachable { from, to } if to == shared.spec.id => {
                shared.router.to_all_processes(&NodeToWorker::SessionSuspended);
                shared.sessions.wake(from);
            }
            NodeToNode::Unreachable { to, .. } => shared.router.to_node(to, &received),
            NodeToNode::Spilled(spilled) => shared.global(GlobalSchedulerEvent::Spilled(spilled)),
            NodeToNode::Group(frame) => shared.group_frame(self.spec.id, frame),
            NodeToNode::Place(placed) => shared.local(LocalSchedulerEvent::Place(placed)),
            // A message for a process of a third node is dropped, not forwarded.
            NodeToNode::ForProcess { to, frame } if to.node == shared.spec.id => shared.router.to_process(to, *frame),
            NodeToNode::ForProcess { .. } => {}
            NodeToNode::CannotRunJob(job) => shared.local(LocalSchedulerEvent::NodeCannotRunJob(self.spec.id, job)),
            NodeToNode::Return(lease, end) => shared.local(LocalSchedulerEvent::Return(lease, end)),
            NodeToNode::ProcessDied { process, reason } => {
                shared.local(LocalSchedulerEvent::ProcessDied(process));
                shared.global(GlobalSchedulerEvent::ProcessDied(process));
                shared.objects(ObjectEvent::ProcessDied(process));
                // The end of the process is reported before the new statuses of its actors, so that callers first read its last answers.
                shared.router.to_all_processes(&NodeToWorker::ProcessDied { process, reason: reason.clone() });
                shared.actors(ActorManagerEvent::ProcessDied(process, reason));
            }
            NodeToNode::Actor { from, code, request } => {
                shared.actors(ActorManagerEvent::Request(from, code.map(Arc::from), request));
            }
            NodeToNode::DetachedActorsChanged => shared.addresses.takeover(TakeoverEvent::ActorsChanged),
            NodeToNode::HostReplica { shard } => super::gcs_membership::hold(shared, shard),
            NodeToNode::JobEnded(job) => {
                shared.pool(WorkerPoolEvent::JobEnded(job));
                shared.global(GlobalSchedulerEvent::JobEnded(job));
            }
            NodeToNode::Forced(process) => shared.pool(WorkerPoolEvent::Forced(process.worker)),
            NodeToNode::FlushLogs(driver) => shared.pool(WorkerPoolEvent::Flush { driver, others: None }),
            NodeToNode::Spread(exe, message) => shared.pool(WorkerPoolEvent::Spread(self.spec.id, exe, message)),
            NodeToNode::FetchExecutable { exe, offset } => {
                let shared = shared.clone();
                let sender = self.sender.clone();
                spawn::blocking(move || {
                    let bytes = shared.exes.part(exe, offset).map_err(|error| error.to_string());
                    let _ = sender.send(&NodeToNode::ExecutableChunk { exe, offset, bytes });
                });
            }
            NodeToNode::ExecutableChunk { exe, offset, bytes } => {
                shared.pool(WorkerPoolEvent::Part(exe, offset, bytes))
            }
            NodeToNode::Drain(message) => shared.addresses.drainer(DrainerEvent(self.spec.id, message)),
            NodeToNode::Replicas(reports) => shared.cluster.on_replica_reports(self.spec.id, reports),
            NodeToNode::State(message) => {
                shared.addresses.state(StateEvent::Received(Reporter::Node(self.spec.id), message))
            }
            NodeToNode::Object(frame) => shared.objects(ObjectEvent::Frame(self.spec.id, frame)),
        }
    }
}

impl FrameHandler for RemoteNodeHandler {
    fn frames(&mut self, frames: Vec<Bytes>) -> Result<(), FrameError> {
        for frame in frames {
            let message = decode(&frame)?;
            self.on_message(message);
        }
        Ok(())
    }

    fn closed(&mut self, reason: &str) {
        let node = self.spec.id;
        let has_left = self.shared.sessions.has_left(node);
        let reason = self.shared.sessions.on_ended(node).unwrap_or_else(|| reason.to_owned());
        if has_left {
            tracing::info!(%node, reason, "the session with a node has ended");
        } else {
            tracing::warn!(%node, reason, "the session with a node has ended");
        }
        self.shared.router.remove_node(node);
        self.shared.cluster.on_closed(node);
        self.shared.addresses.state(StateEvent::Ended(Reporter::Node(node)));
        self.shared.local(LocalSchedulerEvent::NodeDied(node));
        self.shared.global(GlobalSchedulerEvent::NodeDied(node));
        self.shared.pool(WorkerPoolEvent::NodeDied(node));
        self.shared.objects(ObjectEvent::NodeDied(node));
        self.shared.actors(ActorManagerEvent::NodeDied(node, reason.clone()));
        self.shared.router.to_all_processes(&NodeToWorker::NodeDied { node, reason });
    }
}

/// A session with a node has opened. Messages to that node wait until the returned handler is started.
pub(super) fn add_node(shared: &Arc<NodeShared>, spec: NodeSpec) -> RemoteNodeHandler {
    let sender = FrameSender::new();
    shared.router.add_node(spec.id, sender.clone());
    shared.cluster.on_connected(spec.clone());
    shared.local(LocalSchedulerEvent::Peer(spec.id, spec.resources.clone()));
    if spec.shares_memory_with(&shared.spec) {
        shared.local(LocalSchedulerEvent::Neighbour(spec.id));
        shared.objects(ObjectEvent::Neighbour(spec.id));
    }
    shared.global(GlobalSchedulerEvent::Node(Box::new(spec.clone())));
    shared.pool(WorkerPoolEvent::Node(spec.id));
    shared.actors(ActorManagerEvent::Node(spec.id));
    RemoteNodeHandler { shared: shared.clone(), spec, sender }
}

/// Accepts inbound connections from other nodes. Until this node is ready, such connections are closed, and their callers try again.
#[derive(Clone, Default)]
pub(super) struct Callers(Arc<Mutex<Option<LetIn>>>);

/// The node that accepts the connections, and the arbiter for them.
type LetIn = (Weak<NodeShared>, ArbiterHandle);

impl Callers {
    /// Accepts connections from now on, on the given arbiter.
    pub(super) fn open(&self, shared: &Arc<NodeShared>, arbiter: ArbiterHandle) {
        *self.0.lock() = Some((Arc::downgrade(shared), arbiter));
    }

    /// The callback for the listener.
    pub(super) fn connection_sink(&self) -> ConnectionSink {
        let callers = self.clone();
        ConnectionSink::new(move |inbound, stream| {
            let Some((shared, arbiter)) = callers.0.lock().clone() else { return };
            match inbound {
                InboundConnection::Node(request) => {
                    arbiter.spawn_fn(move || {
                        let Ok(stream) = stream.arrive() else { return };
                        let Some(shared) = shared.upgrade() else { return };
                        sessions::accept(&shared, *request, stream);
                    });
                }
                InboundConnection::Backup => {
                    let Some(shared) = shared.upgrade() else { return };
                    super::backup::serve(shared, stream);
                }
                InboundConnection::BackupShard(shard) => {
                    let Some(shared) = shared.upgrade() else { return };
                    super::backup::serve_shard(shared, shard, stream);
                }
                InboundConnection::Tool => {
                    let Some(shared) = shared.upgrade() else { return };
                    super::tools::serve_remote(shared, stream);
                }
                InboundConnection::Objects(_) => {
                    let Some(shared) = shared.upgrade() else { return };
                    shared.addresses.object_connection(BulkCaller(stream));
                }
            }
        })
    }
}
