//! The part of a driver or worker that takes part in a cluster (Ray: `CoreWorker`).
//!
//! The process runs tasks in its own [`Engine`], as an embedded runtime does. The core worker adds everything between processes:
//! the connections to the node and to other processes, the tasks that this process owns, and the objects that it shares.
//!
//! A task takes this path:
//!
//! 1. [`Engine::enqueue`] passes a task with all its arguments to [`TaskSubmitter::submit`].
//! 2. [`TaskSubmitterCore`] assigns it to a leased worker, or requests more leases from the node.
//! 3. The core worker encodes the task and sends it to that worker: over a direct connection ([`poller`]) or through the nodes.
//! 4. The worker's core worker decodes the task and queues it in its own engine.
//! 5. The results return by the same route. The owner decodes them when they are read.
//!
//! Each part holds the parts that it uses, which are all earlier in this table. It reports to later ones only through [`ports`].
//! `CoreWorker` itself passes each message and each loss to the parts that it concerns. `tests/tidy/layers.rs` checks the order.
//!
//! | part | responsibility |
//! |---|---|
//! | `NodeLink` | the identity of this process, and the connection to its node |
//! | `PeerConnections` | routes and connections to other processes |
//! | `Values` | references and large objects that this process shares with others |
//! | `Queries`, `PlacementGroups` | open requests to other processes, and to the node |
//! | `Lineage` | how lost objects are recovered |
//! | `ChildCancels` | the children of ended tasks |
//! | `TaskSubmitter` | tasks that this process has submitted, and its leases |
//! | `ActorClient` | actors of other processes |
//! | `TaskRunner` | tasks and calls of other processes that run here |
//! | `ActorHost` | actors of this process |
//! | `IdleMonitor` | loans of the CPU, and the exit of a worker |
//!
//! The callers lock the parts, instead of sending messages to an actor: a task that a worker could start at once must not wait for
//! another thread.
//!
//! Invariants:
//!
//! - No user code runs while a lock of this module is held, nor on the thread that reads from the node ([`user_code`]).
//! - The effects of one event are carried out in their order.
//! - When the node ends, every waiting thread gets an error.

pub mod actor_client;

mod actors;
mod blocked_detector;
mod checkpoints;
pub mod connect;
mod dispatch;
mod ended_parents;
mod events;
mod fingerprints;
pub mod held_answers;
mod idle_monitor;
mod job_outcome;
pub mod lineage;
mod links;
mod log_output;
pub mod neighbours;
mod next_work;
mod node_link;
pub mod objects;
mod peer_connections;
mod placement_groups;
pub mod poller;
mod ports;
mod queries;
mod query_answers;
pub mod reference_counter;
mod reference_table;
mod relayed;
pub mod remote_connections;
mod serialize;
mod shard_links;
mod streams;
mod stuck;
mod submitted_task;
mod task_class;
mod task_receiver;
mod task_replies;
mod task_runner;
pub mod task_submitter;
pub mod user_code;
mod withdrawn_calls;

use std::{
    any::Any,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use actinic_actors_base::error::KnownCause;
use actinic_gcs::{spec::JobOutcome, ActorId, FunctionId, ObjectId, Quantity, TaskId};
use bytes::Bytes;

use self::{
    actor_client::ActorClient,
    actors::{host::ActorHost, HostedActors},
    ended_parents::{ChildCancels, EndedParents},
    idle_monitor::IdleMonitor,
    lineage::Lineage,
    node_link::NodeLink,
    objects::ObjectClient,
    peer_connections::PeerConnections,
    placement_groups::PlacementGroups,
    queries::Queries,
    reference_table::ReferenceTable,
    relayed::RelayedMessages,
    remote_connections::RemoteListener,
    serialize::Values,
    task_receiver::TaskReceiver,
    task_runner::TaskRunner,
    task_submitter::TaskSubmitter,
    user_code::RunsUserCode,
};
use crate::{
    data::codec::Parts,
    error::TaskError,
    protocol::{
        waits::WaitPoint, ActorRequest, ExitReport, HostActor, LeaseId, LeftWork, ProcessId, Query, QueryResult,
        StateMessage, StateUpdate, SupervisorCommand, WorkerToNode,
    },
    runtime::{
        actor::AnyActor,
        cluster_port::{ClusterPort, ConnectionPoller},
        engine::Engine,
        received::Importer,
        references::BorrowedRef,
        shutdown,
        slot::Latch,
        task::{Task, TaskHead, TaskKind, TaskState},
        threads::leader::PollerState,
        wait_chain::core::Chains,
    },
    sorted::SortedMap,
    state::Batch,
    supervision::Exit,
};

pub use crate::runtime::cluster_port::disconnected;

pub use self::{
    actors::{Classes, StateSaver},
    connect::{ask, node_of, ConnectError, DriverInfo, NodeConnection},
    fingerprints::FingerprintHasher,
    placement_groups::OnPlaced,
    queries::NoAnswer,
    serialize::PeerEncoder,
};

/// Unsent bytes to the node, beyond which task events are dropped.
const BATCHES_BYTES_MAX: usize = 64 << 20;
/// Decodes an actor of one class and starts it in this process.
pub type ActorImporter = fn(&Arc<CoreWorker>, HostActor) -> Result<(), TaskError>;

pub struct CoreWorker {
    relayed: RelayedMessages,
    pub link: Arc<NodeLink>,
    pub peers: Arc<PeerConnections>,
    pub values: Arc<Values>,
    pub queries: Arc<Queries>,
    pub groups: Arc<PlacementGroups>,
    pub lineage: Arc<Lineage>,
    pub children: Arc<ChildCancels>,
    pub submitter: Arc<TaskSubmitter>,
    pub actors: Arc<ActorClient>,
    runner: Arc<TaskRunner>,
    pub host: Arc<ActorHost>,
    pub idle: Arc<IdleMonitor>,
}

crate::thread_safe!(CoreWorker {
    relayed,
    link,
    peers,
    values,
    queries,
    groups,
    lineage,
    children,
    submitter,
    actors,
    runner,
    host,
    idle
});

impl RunsUserCode for CoreWorker {
    fn link(&self) -> &NodeLink {
        &self.link
    }
}

impl ConnectionPoller for CoreWorker {
    fn flush(&self) {
        self.peers.poller().flush();
    }

    fn tick(&self) -> PollerState {
        self.peers.poller().tick()
    }

    fn wake_poller(&self) {
        self.peers.poller().wake();
    }

    fn close(&self) {
        self.peers.poller().close();
        // A worker must still receive the end of its node, since it ends with it.
        if self.link.is_driver {
            self.link.on_gone();
        }
        self.fail_waits();
        self.actors.drop_watches();
    }

    fn wait(&self, latch: &Arc<Latch>, deadline: Option<Instant>, received: &dyn Fn()) -> bool {
        self.idle.lend_cpu_to_children();
        self.peers.poller().wait(latch, deadline, received)
    }

    fn poll_idle(&self, for_at_most: Duration, asleep: &mut dyn FnMut() -> bool, awake: &mut dyn FnMut()) -> bool {
        self.peers.poller().poll_idle(for_at_most, asleep, awake)
    }
}

impl ClusterPort for CoreWorker {
    fn cluster_id(&self) -> u128 {
        self.link.hello.cluster
    }

    fn me(&self) -> ProcessId {
        self.link.me()
    }

    fn is_driver(&self) -> bool {
        self.link.is_driver()
    }

    fn attach(self: Arc<Self>, engine: &Arc<Engine>) {
        Self::attach(&self, engine);
    }

    fn withdraw_calls(self: Arc<Self>) {
        self.actors.withdraw_calls();
    }

    fn finish_job(&self, until: Instant) {
        Self::finish_job(self, until);
    }

    fn fail_job(&self, message: String) {
        job_outcome::end(&self.link, JobOutcome::Failed { message });
    }

    fn left_in_workers(&self, time_left: std::time::Duration) -> Vec<LeftWork> {
        let Some(job) = self.link.engine().map(|engine| engine.config.job) else { return Vec::new() };
        let mut reports = self.reports_of_others(job, None, self.known_processes());
        reports.retain(|(_, report)| report.as_ref().is_some_and(|report| report.is_busy));
        let queries: Vec<_> = reports.into_iter().map(|(worker, _)| (worker, Query::LastCalls(time_left))).collect();
        let left = |answer| if let Some(QueryResult::LastCalls(left)) = answer { Some(*left) } else { None };
        self.queries.query(&queries).into_iter().filter_map(left).collect()
    }

    fn outlives_job(&self, actor: ActorId) -> bool {
        self.actors.outlives_job(actor)
    }

    fn has_lost_node(&self) -> bool {
        self.link.is_gone()
    }

    fn submit(self: Arc<Self>, task: Arc<dyn Task>) {
        self.submitter.submit(task);
    }

    fn help(&self, engine: &Arc<Engine>) -> bool {
        self.idle.help(engine)
    }

    fn before_wait(&self) {
        poller::step_back();
        self.peers.poller().flush();
    }

    fn work_elsewhere(self: Arc<Self>) -> Option<u64> {
        Self::work_elsewhere(&self)
    }

    fn fetch(self: Arc<Self>, wanted: &Arc<BorrowedRef>) {
        self.lineage.fetch(wanted);
    }

    fn dropped(self: Arc<Self>, object: ObjectId) {
        self.values.dropped(object);
    }

    fn explain(&self, task: &dyn Task) -> Option<String> {
        Self::explain(self, task)
    }

    fn unmet_demand(&self, actor: ActorId) -> Option<actinic_gcs::ResourceSet> {
        self.actors.find(actor).filter(|actor| !actor.is_granted()).map(|actor| actor.demand())
    }

    fn max_concurrency(&self, actor: ActorId) -> Option<usize> {
        Some(self.actors.find(actor)?.wire().max_concurrency)
    }

    fn cpus_of_hosted(&self, actor: ActorId) -> Option<Quantity> {
        self.host.cpus_of_hosted(actor)
    }

    fn runner_of(&self, task: &dyn Task) -> Option<ProcessId> {
        let head = task.head();
        match head.kind() {
            _ if head.is_kept_here() || head.state() != TaskState::Running => None,
            TaskKind::Method(actor) => self.actors.find(task.forwarded_to().unwrap_or(actor))?.process_of(head),
            _ => self.submitter.worker_of(head.id),
        }
    }

    fn received(&self, task: TaskId) -> Option<Arc<dyn Task>> {
        self.runner.receiver.executions(task).pop()
    }

    fn chains_at(self: Arc<Self>, point: WaitPoint) -> Option<Chains> {
        query_answers::chains_at(&self, point)
    }

    fn end_if_stuck(&self, actor: &Arc<dyn AnyActor>) {
        self.host.end_actor_if_stuck(actor);
    }

    fn send_batch(&self, batch: &Batch) -> bool {
        // A node that does not read gets none.
        let (Ok(bytes), false) = (actinic_gcs::msgpack::to_vec(batch), self.link.is_gone()) else { return false };
        let message = WorkerToNode::State(StateMessage::Batch(bytes.into()));
        self.link.sender().send_within(BATCHES_BYTES_MAX, &message).is_ok()
    }

    fn hosts(&self, actor: ActorId) -> bool {
        self.host.hosts(actor)
    }

    fn hosted_up(&self, actor: ActorId) {
        self.host.on_up(actor);
    }

    fn hosted_constructor_failed(&self, actor: ActorId, reason: &str) {
        self.host.on_constructor_failed(actor, reason);
    }

    fn hosted_restarting(&self, actor: ActorId) {
        self.host.on_restarting(actor);
    }

    fn hosted_stopping(&self, actor: ActorId) {
        self.host.tell_actor_manager(actor, |_| ActorRequest::Stopping(actor));
    }

    fn hosted_exited(&self, actor: ActorId, exit: ExitReport) {
        self.host.tell_actor_manager(actor, |lease| ActorRequest::Exited { actor, lease, exit });
    }

    fn supervise(&self, actor: ActorId, command: SupervisorCommand) {
        self.link.to_actor_manager(self.link.me().node, ActorRequest::Supervise(actor, command));
    }

    fn export_checkpoint(self: Arc<Self>, actor: ActorId, state: &Parts) -> Result<Bytes, String> {
        self.host.export_checkpoint(actor, state)
    }

    fn discard_checkpoint(self: Arc<Self>, checkpoint: &Bytes) {
        self.host.discard_checkpoint(checkpoint);
    }

    fn hosted_checkpoint(&self, actor: ActorId, calls: u64, update: StateUpdate) {
        self.host.on_checkpoint(actor, calls, update);
    }

    fn hosted_call_ended(&self, actor: ActorId, call: TaskId, checkpoint: Option<u64>) {
        self.runner.on_call_ended(actor, call, checkpoint);
    }

    fn hosted_ends(&self, actor: ActorId, reason: &str, cause: Option<KnownCause>) -> Option<LeaseId> {
        self.host.on_ending(actor, reason, cause)
    }

    fn hosted_down(&self, actor: ActorId, lease: LeaseId, reason: &str, exit: Exit) {
        self.host.report_down_after_calls(actor, lease, reason, exit);
    }
}

impl CoreWorker {
    /// The core worker of an engine that takes part in a cluster.
    #[must_use]
    pub fn of(engine: &Engine) -> Option<Arc<Self>> {
        engine.config.cluster.clone().and_then(Self::from_port)
    }

    #[must_use]
    pub fn from_port(port: Arc<dyn ClusterPort>) -> Option<Arc<Self>> {
        let port: Arc<dyn Any + Send + Sync> = port;
        port.downcast().ok()
    }

    /// A core worker on an accepted connection. It neither sends nor receives before [`CoreWorker::attach`].
    #[must_use]
    pub fn new(connection: NodeConnection, functions: SortedMap<FunctionId, Importer>, classes: Classes) -> Arc<Self> {
        let NodeConnection { stream, poller, socket, hello, is_driver } = connection;
        let me = hello.process;
        // Other processes connect to workers only: a driver opens its connections itself.
        let listener = hello.host.as_deref().filter(|_| !is_driver).map(RemoteListener::bind).unwrap_or_default();
        let link = Arc::new(NodeLink::new(stream, socket, hello, is_driver));
        Arc::new_cyclic(|port: &Weak<Self>| {
            let peers = Arc::new(PeerConnections::new(port.clone(), link.clone(), poller, listener));
            let objects = ObjectClient::new(port.clone(), me, link.sender().clone(), link.hello.listen.clone().into());
            let references = ReferenceTable::new(me);
            let values =
                Arc::new(Values { link: link.clone(), peers: peers.clone(), port: port.clone(), objects, references });
            let queries = Arc::new(Queries::new(values.clone()));
            let groups = Arc::new(PlacementGroups::new(link.clone()));
            let lineage = Lineage::new(values.clone(), queries.clone(), groups.clone(), port.clone());
            let ended_parents = EndedParents::default();
            let children = Arc::new(ChildCancels { peers: peers.clone(), lineage: lineage.clone(), ended_parents });
            let submitter = Arc::new(TaskSubmitter::new(values.clone(), children.clone()));
            let actors = Arc::new(ActorClient::new(values.clone(), queries.clone(), submitter.clone()));
            let hosted = Arc::new(HostedActors::new(classes));
            let runner = Arc::new(TaskRunner {
                link: link.clone(),
                peers: peers.clone(),
                values: values.clone(),
                lineage: lineage.clone(),
                children: children.clone(),
                submitter: submitter.clone(),
                hosted: hosted.clone(),
                receiver: TaskReceiver::new(functions),
            });
            let host = Arc::new(ActorHost {
                link: link.clone(),
                peers: peers.clone(),
                values: values.clone(),
                queries: queries.clone(),
                lineage: lineage.clone(),
                submitter: submitter.clone(),
                actors: actors.clone(),
                runner: runner.clone(),
                hosted,
            });
            let idle = Arc::new(IdleMonitor {
                link: link.clone(),
                peers: peers.clone(),
                values: values.clone(),
                groups: groups.clone(),
                submitter: submitter.clone(),
                actors: actors.clone(),
                runner: runner.clone(),
            });
            Self {
                relayed: RelayedMessages::default(),
                link,
                peers,
                values,
                queries,
                groups,
                lineage,
                children,
                submitter,
                actors,
                runner,
                host,
                idle,
            }
        })
    }

    /// Why a task has not started.
    #[must_use]
    pub fn explain(&self, task: &dyn Task) -> Option<String> {
        if let TaskKind::Method(actor) = task.head().kind() {
            return self.actors.explain_call(actor);
        }
        self.submitter.explain(task)
    }

    /// Cancels a task at its worker, and the children of its earlier attempts.
    pub fn cancel(&self, head: &TaskHead) {
        if head.is_forced() && head.kind() == TaskKind::Function {
            self.children.ended_parents.on_forced(head.id);
        }
        self.children.cancel_children_of(head.id);
        let is_done = head.state() == TaskState::Done;
        match head.kind() {
            TaskKind::Method(_) if is_done => {}
            TaskKind::Method(actor) => self.actors.cancel_call(head, actor),
            _ if is_done => self.submitter.carry_out(self.submitter.on_cancelled()),
            _ => {
                if let Some(worker) = self.submitter.worker_of(head.id) {
                    self.submitter.send_cancel(worker, head);
                }
            }
        }
    }

    /// As [`CoreWorker::cancel`], for a task that was [forwarded](actor_client::RemoteActor::forward) to `actor`.
    pub fn cancel_forwarded(&self, head: &TaskHead, actor: ActorId) {
        self.children.cancel_children_of(head.id);
        self.actors.cancel_call(head, actor);
    }

    /// Called before a driver exits: waits until its actors have dropped their states, but not after `until`. Then waits until the
    /// output of its workers is printed.
    fn finish_job(&self, until: Instant) {
        if self.link.is_driver {
            // Watchers get the error of a shutdown, as in an embedded runtime.
            self.actors.drop_watches();
            self.actors.end_owned("the runtime was shut down");
            shutdown::wait_until(Some(until), || self.link.is_gone() || !self.actors.owns_any());
            self.link.flush_history(self.link.hello.code.job);
            self.link.log_output.finish(&self.link);
            job_outcome::end(&self.link, actinic_gcs::spec::JobOutcome::Succeeded);
        }
    }

    /// This driver's job counts as lost from now on, unless it ends in order.
    pub fn begin_job(&self) {
        job_outcome::begin(&self.link);
    }

    /// Nothing arrives from other processes any more: each request to them fails.
    fn fail_waits(&self) {
        // Its objects can outlive this runtime, and be read while the process has another one.
        self.values.objects.disconnected();
        self.values.references.fail_requests(&disconnected());
        self.lineage.fail_recoveries(|_| true, |_| disconnected());
        self.lineage.fail_own_recoveries(&disconnected());
        self.queries.on_lost(|_, _| true);
        self.groups.fail_all();
    }

    /// The node has ended: fails everything that depends on the cluster. A worker exits.
    fn node_died(&self, reason: &str) {
        if !self.link.on_gone() {
            return;
        }
        self.link.log_output.on_node_died();
        // After `kill -9` of a node, the processes that outlive it free its shared memory.
        crate::store::reclaim();
        if !self.link.is_driver {
            tracing::info!(reason, "the node has ended; this worker exits");
            crate::worker_process::end_own_group();
            std::process::exit(0);
        }
        tracing::error!(reason, "the node has ended");
        self.link.loss.send_replace(Some(reason.to_owned()));
        self.fail_waits();
        if let Some(node) = self.link.engine() {
            node.end_all("the node that this process was connected to has ended", &disconnected());
        }
        // After the calls: their error says that the node has ended.
        self.actors.all_actors_lost(reason);
    }
}

impl std::fmt::Debug for CoreWorker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CoreWorker").field("me", &self.link.me()).finish_non_exhaustive()
    }
}
