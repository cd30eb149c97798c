//! The part of a driver or worker that takes part in a cluster (Ray: `CoreWorker`).
//!
//! The process runs tasks in its own [`Engine`], as an embedded runtime does. The core worker adds everything between processes:
//! the connections to the node and to other processes, the tasks that this process owns, and the objects that it shares.
//!
//! A task takes this path:
//!
//! 1. [`Engine::enqueue`] passes a task with all its arguments to [`CoreWorker::submit`].
//! 2. [`TaskSubmitterCore`] assigns it to a leased worker, or requests more leases from the node.
//! 3. The core worker encodes the task and sends it to that worker: over a direct connection ([`poller`]) or through the nodes.
//! 4. The worker's core worker decodes the task and queues it in its own engine.
//! 5. The results return by the same route. The owner decodes them when they are read.
//!
//! Each part guards its state with its own locks, and returns what is to be done. The core worker does it:
//!
//! | part | responsibility |
//! |---|---|
//! | `NodeLink` | the connection to the node |
//! | `PeerConnections` | routes and connections to other processes |
//! | `TaskSubmitter` | tasks that this process has submitted, and its leases |
//! | `TaskReceiver` | tasks of other processes that run here |
//! | `ReferenceTable` | references that this process shares with others |
//! | `Lineage` | how lost objects of this process are computed again |
//! | `ActorClient`, `HostedActors` | actors of other processes, and actors of this one |
//! | [`ObjectClient`] | large objects |
//! | `LogOutput` | the output of a driver's workers |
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
mod checkpoints;
pub mod connect;
mod dispatch;
mod ended_parents;
pub mod held_answers;
mod idle_monitor;
pub mod lineage;
mod links;
mod log_output;
mod next_work;
mod node_link;
pub mod objects;
mod peer_connections;
mod placement_groups;
pub mod poller;
mod queries;
mod received_args;
pub mod reference_counter;
mod reference_table;
mod relayed;
pub mod remote_connections;
mod serialize;
mod streams;
mod stuck;
mod submitted_task;
mod task_receiver;
mod task_replies;
pub mod task_submitter;
pub mod user_code;
mod withdrawn_calls;
pub mod worker_process;

use std::{
    any::Any,
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use actinic_gcs::{ActorId, FunctionId, ObjectId, TaskId};

pub use crate::runtime::cluster_port::disconnected;

use self::{
    actor_client::ActorClient,
    actors::HostedActors,
    ended_parents::EndedParents,
    log_output::LogOutput,
    node_link::NodeLink,
    objects::ObjectClient,
    peer_connections::PeerConnections,
    placement_groups::PlacementGroups,
    queries::Queries,
    reference_counter::ReferenceEffect,
    reference_table::ReferenceTable,
    remote_connections::RemoteListener,
    submitted_task::SubmittedTask,
    task_receiver::TaskReceiver,
    task_submitter::{
        core::{
            losses::{after_loss, AfterLoss},
            TaskSubmitterEffect,
        },
        Effects, TaskSubmitter,
    },
    user_code::{is_node_reader, runs_user_code},
};
pub use self::{
    actors::{ActorImporter, CallImporter, Classes, DirectImporter, StateSaver},
    connect::{ask, node_of, ConnectError, DriverInfo, NodeConnection},
    lineage::fingerprints::FingerprintHasher,
    placement_groups::OnPlaced,
    queries::NoAnswer,
    received_args::{EncodedArg, ReceivedArg, ReceivedArgs},
    serialize::{PeerEncoder, ReceivedTask},
    stuck::{end_task_if_stuck, force_at_worker},
};
use crate::{
    data::codec::Parts,
    error::{TaskError, TaskErrorKind},
    options::MAX_RETRIES_DEFAULT,
    protocol::{
        waits::WaitPoint, ActorRequest, ClusterStatus, ExitReport, HelloReply, LeaseEnd, LeaseId, ProcessId, RunTask,
        StateMessage, StateUpdate, SupervisorCommand, WireArg, WorkerToNode, WorkerToWorker,
    },
    runtime::{
        actor::AnyActor,
        cancel,
        cluster_port::{ClusterPort, ConnectionPoller},
        engine::Engine,
        observer::Ending,
        references::BorrowedRef,
        shutdown,
        slot::Latch,
        task::{Task, TaskHead, TaskKind, TaskState},
        threads::leader::PollerState,
        wait_chain::core::Chains,
        WireForm,
    },
    state::Batch,
    supervision::Exit,
};
use bytes::Bytes;

/// Unsent bytes to the node, beyond which task events are dropped.
const BATCHES_BYTES_MAX: usize = 64 << 20;
/// Decodes a received task of one remote function.
pub type Importer = fn(ReceivedArgs<'_>, RunTask) -> Result<ReceivedTask, TaskError>;

pub struct CoreWorker {
    /// The node's reply to the handshake: the id of this process, and its settings.
    pub hello: HelloReply,
    pub objects: Arc<ObjectClient>,
    is_driver: bool,
    engine: OnceLock<Weak<Engine>>,
    link: NodeLink,
    peers: PeerConnections,
    submitter: TaskSubmitter,
    receiver: TaskReceiver,
    ended_parents: EndedParents,
    references: ReferenceTable,
    actors: ActorClient,
    hosted: HostedActors,
    groups: PlacementGroups,
    queries: Queries,
    log_output: LogOutput,
}

crate::thread_safe!(CoreWorker {
    hello,
    objects,
    is_driver,
    engine,
    link,
    peers,
    submitter,
    receiver,
    ended_parents,
    references,
    actors,
    hosted,
    groups,
    queries,
    log_output
});

impl ConnectionPoller for CoreWorker {
    fn flush(&self) {
        self.peers.poller().flush();
    }

    fn tick(&self) -> PollerState {
        self.peers.poller().tick()
    }

    fn gcs_addresses(&self, shard: usize) -> Vec<String> {
        let replicas = self.link.status().ok().and_then(|status| status.gcs.shards.into_iter().nth(shard));
        replicas.into_iter().flatten().map(|(address, _)| address).collect()
    }

    fn wake_poller(&self) {
        self.peers.poller().wake();
    }

    fn close(&self) {
        self.peers.poller().close();
        // A worker must still receive the end of its node, since it ends with it.
        if self.is_driver {
            self.link.on_gone();
        }
        self.fail_waits();
        self.actors.drop_watches();
    }

    fn wait(&self, latch: &Arc<Latch>, deadline: Option<Instant>, received: &dyn Fn()) -> bool {
        self.lend_cpu_to_children();
        self.peers.poller().wait(latch, deadline, received)
    }

    fn poll_idle(&self, for_at_most: Duration, asleep: &mut dyn FnMut() -> bool, awake: &mut dyn FnMut()) -> bool {
        self.peers.poller().poll_idle(for_at_most, asleep, awake)
    }
}

impl ClusterPort for CoreWorker {
    fn me(&self) -> ProcessId {
        Self::me(self)
    }

    fn is_driver(&self) -> bool {
        Self::is_driver(self)
    }

    fn attach(self: Arc<Self>, engine: &Arc<Engine>) {
        Self::attach(&self, engine);
    }

    fn withdraw_calls(self: Arc<Self>) {
        Self::withdraw_calls(&self);
    }

    fn finish_job(&self, until: Instant) {
        Self::finish_job(self, until);
    }

    fn submit(self: Arc<Self>, task: Arc<dyn Task>) {
        Self::submit(&self, task);
    }

    fn help(&self, engine: &Arc<Engine>) -> bool {
        Self::help(self, engine)
    }

    fn before_wait(&self) {
        poller::step_back();
        self.peers.poller().flush();
    }

    fn work_elsewhere(self: Arc<Self>) -> Option<u64> {
        Self::work_elsewhere(&self)
    }

    fn fetch(self: Arc<Self>, wanted: &Arc<BorrowedRef>) {
        Self::fetch(&self, wanted);
    }

    fn dropped(self: Arc<Self>, object: ObjectId) {
        Self::dropped(&self, object);
    }

    fn explain(&self, task: &dyn Task) -> Option<String> {
        Self::explain(self, task)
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
        self.receiver.executions(task).pop()
    }

    fn chains_at(self: Arc<Self>, point: WaitPoint) -> Option<Chains> {
        queries::chains_at(&self, point)
    }

    fn end_if_stuck(&self, actor: &Arc<dyn AnyActor>) {
        stuck::end_actor(self, actor);
    }

    fn send_batch(&self, batch: &Batch) {
        // A node that does not read gets none.
        if let (Ok(bytes), false) = (rmp_serde::to_vec(batch), self.is_gone()) {
            let _ = self
                .link
                .sender()
                .send_within(BATCHES_BYTES_MAX, &WorkerToNode::State(StateMessage::Batch(bytes.into())));
        }
    }

    fn hosts(&self, actor: ActorId) -> bool {
        Self::hosts(self, actor)
    }

    fn hosted_up(&self, actor: ActorId) {
        Self::hosted_up(self, actor);
    }

    fn hosted_constructor_failed(&self, actor: ActorId, reason: &str) {
        Self::hosted_constructor_failed(self, actor, reason);
    }

    fn hosted_restarting(&self, actor: ActorId) {
        Self::hosted_restarting(self, actor);
    }

    fn hosted_stopping(&self, actor: ActorId) {
        self.tell_actor_manager(actor, |_| ActorRequest::Stopping(actor));
    }

    fn hosted_exited(&self, actor: ActorId, exit: ExitReport) {
        self.tell_actor_manager(actor, |lease| ActorRequest::Exited { actor, lease, exit });
    }

    fn supervise(&self, actor: ActorId, command: SupervisorCommand) {
        self.to_actor_manager(self.me().node, ActorRequest::Supervise(actor, command));
    }

    fn export_checkpoint(self: Arc<Self>, actor: ActorId, state: &Parts) -> Result<Bytes, String> {
        Self::export_checkpoint(&self, actor, state)
    }

    fn discard_checkpoint(self: Arc<Self>, checkpoint: &Bytes) {
        Self::discard_checkpoint(&self, checkpoint);
    }

    fn hosted_checkpoint(&self, actor: ActorId, calls: u64, update: StateUpdate) {
        Self::hosted_checkpoint(self, actor, calls, update);
    }

    fn hosted_call_ended(&self, actor: ActorId, call: TaskId, checkpoint: Option<u64>) {
        Self::hosted_call_ended(self, actor, call, checkpoint);
    }

    fn hosted_checkpoint_done(&self, actor: ActorId, checkpoint: u64) {
        Self::hosted_checkpoint_done(self, actor, checkpoint);
    }

    fn hosted_ends(&self, actor: ActorId, reason: &str) -> Option<LeaseId> {
        Self::hosted_ends(self, actor, reason)
    }

    fn hosted_down(&self, actor: ActorId, lease: LeaseId, reason: &str, exit: Exit) {
        self.report_down_after_calls(actor, lease, reason, exit);
    }
}

impl CoreWorker {
    /// Injects a fault: closes the connections to processes of other machines. Their sessions continue.
    pub fn break_connections(&self) {
        self.peers.poller().break_connections();
    }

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
    pub fn new(connection: NodeConnection, functions: BTreeMap<FunctionId, Importer>, classes: Classes) -> Arc<Self> {
        let NodeConnection { stream, poller, socket, hello, is_driver } = connection;
        let me = hello.process;
        // Other processes connect to workers only: a driver opens its connections itself.
        let listener = hello.host.as_deref().filter(|_| !is_driver).map(RemoteListener::bind).unwrap_or_default();
        let link = NodeLink::new(stream, socket, hello.head);
        Arc::new_cyclic(|core| Self {
            objects: ObjectClient::new(core.clone(), me, link.sender().clone(), hello.listen.clone().into()),
            is_driver,
            engine: OnceLock::new(),
            link,
            peers: PeerConnections::new(core.clone(), me, PathBuf::from(&hello.listen), poller, listener),
            submitter: TaskSubmitter::new(me.node),
            receiver: TaskReceiver::new(functions),
            ended_parents: EndedParents::default(),
            references: ReferenceTable::new(me),
            actors: ActorClient::default(),
            hosted: HostedActors::new(classes),
            groups: PlacementGroups::default(),
            queries: Queries::default(),
            log_output: LogOutput::default(),
            hello,
        })
    }

    /// Whether the node has ended. Then nothing in the cluster can be reached.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.link.is_gone()
    }

    /// Completes with the reason when the node of this driver ends. A shutdown of the runtime does not complete it.
    pub async fn node_lost(&self) -> String {
        let mut loss = self.link.loss.subscribe();
        let reason = loss.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_default()
    }

    #[must_use]
    pub fn me(&self) -> ProcessId {
        self.hello.process
    }

    #[must_use]
    pub fn is_driver(&self) -> bool {
        self.is_driver
    }

    /// Sets whether this driver prints the output of its workers. The default is true.
    pub fn log_to_driver(&self, prints: bool) {
        self.log_output.turn(prints);
    }

    /// The state of the cluster, as this process's node sees it.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub fn status(&self) -> Result<ClusterStatus, ConnectError> {
        self.link.status()
    }

    pub(crate) fn engine(&self) -> Option<Arc<Engine>> {
        self.engine.get().and_then(Weak::upgrade)
    }

    /// Tells the node that this worker can run tasks.
    pub fn ready(&self) {
        self.to_node(&WorkerToNode::Ready { address: self.peers.address() });
    }

    fn to_node(&self, frame: &WorkerToNode) {
        self.link.send(frame);
    }

    // --- tasks -----------------------------------------------------------------------------------------------------

    /// Sends a task with all its arguments to a leased worker, or queues it until there is one.
    pub fn submit(self: &Arc<Self>, task: Arc<dyn Task>) {
        if self.is_gone() {
            return task.fail(disconnected());
        }
        self.carry_out(self.submitter.on_submit(task));
    }

    /// Why a task has not started.
    #[must_use]
    pub fn explain(&self, task: &dyn Task) -> Option<String> {
        if let TaskKind::Method(actor) = task.head().kind() {
            return self.explain_call(actor);
        }
        self.submitter.explain(task)
    }

    /// Cancels a task at its worker, and the children of its earlier attempts.
    pub fn cancel(self: &Arc<Self>, head: &TaskHead) {
        if head.is_forced() && head.kind() == TaskKind::Function {
            self.ended_parents.on_forced(head.id);
        }
        self.cancel_children_of(head.id);
        let is_done = head.state() == TaskState::Done;
        match head.kind() {
            TaskKind::Method(_) if is_done => {}
            TaskKind::Method(actor) => self.cancel_call(head, actor),
            _ if is_done => self.carry_out(self.submitter.on_cancelled()),
            _ => {
                if let Some(worker) = self.submitter.worker_of(head.id) {
                    let _ = self.to_process(worker, &stuck::cancel_of(head));
                }
            }
        }
    }

    /// As [`CoreWorker::cancel`], for a task that was [forwarded](actor_client::RemoteActor::forward) to `actor`.
    pub fn cancel_forwarded(self: &Arc<Self>, head: &TaskHead, actor: ActorId) {
        self.cancel_children_of(head.id);
        self.cancel_call(head, actor);
    }

    fn carry_out(self: &Arc<Self>, effects: Effects) {
        self.carry_out_loss(effects, "it ended");
    }

    /// As [`CoreWorker::carry_out`], with the reason for the loss of a worker.
    fn carry_out_loss(self: &Arc<Self>, effects: Effects, reason: &str) {
        if is_node_reader() && effects.iter().any(runs_user_code) {
            let reason = reason.to_owned();
            self.run_user_code(move |core| core.carry_out_all(effects, &reason));
        } else {
            self.carry_out_all(effects, reason);
        }
    }

    /// A task that cannot be sent makes room for the next one. The effects that follow are carried out in the same loop, since
    /// thousands of such tasks must not nest.
    fn carry_out_all(self: &Arc<Self>, mut effects: Effects, reason: &str) {
        while !effects.is_empty() {
            // Sending a task runs user code, which may wait. The node must not wait for it.
            effects.sort_by_key(|effect| {
                !matches!(effect, TaskSubmitterEffect::Demand(_) | TaskSubmitterEffect::Return(_))
            });
            for effect in std::mem::take(&mut effects) {
                effects.extend(self.carry_out_one(effect, reason));
            }
        }
    }

    /// Returns the effects that follow.
    fn carry_out_one(self: &Arc<Self>, effect: TaskSubmitterEffect<SubmittedTask>, reason: &str) -> Effects {
        match effect {
            TaskSubmitterEffect::Demand(demand) => self.to_node(&WorkerToNode::Demand(*demand)),
            TaskSubmitterEffect::Return(lease) => {
                self.submitter.on_returned(lease);
                self.to_node(&WorkerToNode::Return(lease, LeaseEnd::Idle));
            }
            TaskSubmitterEffect::Send { lease, worker, task, at_once, is_additional } => {
                return self.send((lease, worker), &task.0, at_once, is_additional);
            }
            TaskSubmitterEffect::Infeasible(task, reason) => {
                let head = task.0.head();
                let demand = head.options.as_ref().map_or("1 CPU".to_owned(), |o| o.resources().to_string());
                let task_name = head.name().to_owned();
                task.0.fail(if head.attempts() > 0 || head.is_suspect() {
                    // It may have run in part, so it is not safe to retry.
                    let reason = format!("the task cannot run again: {reason}");
                    TaskErrorKind::WorkerLost { task: task_name, node: String::new(), reason }.into()
                } else {
                    TaskErrorKind::Infeasible { task: task_name, demand, reason }.into()
                });
            }
            TaskSubmitterEffect::Lost { task, worker, was_alone } => self.lost(&task.0, worker, was_alone, reason),
            TaskSubmitterEffect::StealTasks { lease, worker, tasks } => {
                // If the request cannot be sent, the worker runs the tasks, or its loss is reported.
                let _ = self.to_process_soon(worker, &WorkerToWorker::StealTasks { lease, tasks }, true);
            }
            TaskSubmitterEffect::Cancelled(task) => task.0.fail(task.0.head().cancelled_error()),
            TaskSubmitterEffect::Discard(task) => drop(task),
        }
        Effects::new()
    }

    /// Returns the effects that follow if the task does not run there.
    fn send(
        self: &Arc<Self>,
        (lease, worker): (LeaseId, ProcessId),
        task: &Arc<dyn Task>,
        at_once: bool,
        is_additional: bool,
    ) -> Effects {
        if task.head().is_inflight() {
            return self.keep_started(lease, task);
        }
        let lost = self.lost_arguments(&**task);
        if !lost.is_empty() {
            let (taken_back, effects) = self.submitter.on_not_sent(lease, task.head().id);
            if taken_back.is_some() {
                self.submit_after_recovery(task.clone(), &lost);
            }
            return effects;
        }
        if let Some(options) = task.head().options.as_ref().filter(|options| !options.labels.is_empty()) {
            self.carry_out(self.submitter.on_call(lease, options));
            self.engine().inspect(|engine| cancel::limit_time(engine, task));
        }
        let exported = self.export_task(worker, task);
        let refused = match exported {
            Ok(mut run) => {
                (run.gpus, run.is_additional) = (self.submitter.gpus_of(lease), is_additional);
                let sent = self.to_process_soon(worker, &WorkerToWorker::Run(lease, run), at_once);
                sent.err().map(|error| serialize::not_sent(task.head().name(), error))
            }
            Err(error) => Some(error),
        };
        let Some(error) = refused else {
            self.connect_stream(&**task);
            self.repeat_cancel(worker, task.head());
            return Effects::new();
        };
        let (ended, effects) = self.submitter.on_not_sent(lease, task.head().id);
        if ended.is_some() && !self.runs_stream_here(task, &error) {
            task.fail(error);
        }
        effects
    }

    /// A waiting thread of this process has started the task, and the submitter has claimed it between two polls: it continues here.
    fn keep_started(self: &Arc<Self>, lease: LeaseId, task: &Arc<dyn Task>) -> Effects {
        let (_, effects) = self.submitter.on_not_sent(lease, task.head().id);
        task.head().unclaim();
        if let Some(engine) = self.engine() {
            engine.enqueue(task.clone(), None);
        }
        effects
    }

    /// Encodes a task or call for the process that is to run it. A cancelled one is not sent.
    fn export_task(self: &Arc<Self>, to: ProcessId, task: &Arc<dyn Task>) -> Result<Box<RunTask>, TaskError> {
        if task.head().is_cancelled() {
            return Err(task.head().cancelled_error());
        }
        self.submitter.streams.on_send(to, task);
        // The children of the task can depend on references within its arguments.
        let has_fingerprints = !self.is_driver && task.head().kind() == TaskKind::Function;
        self.export_with(to, has_fingerprints, |exporter| {
            let mut run = task.export(exporter).unwrap_or_else(|| Err(disconnected()))?;
            self.make_fit(to, &mut run.args, WireArg::values_mut, Self::argument_id(run.id))?;
            Ok(run)
        })
    }

    /// A task or call was sent. If it was cancelled meanwhile, the first [`WorkerToWorker::Cancel`] may have overtaken it.
    fn repeat_cancel(self: &Arc<Self>, to: ProcessId, head: &TaskHead) {
        if head.is_cancelled() {
            let _ = self.to_process(to, &stuck::cancel_of(head));
        }
    }

    /// The worker of a task was lost: the task runs again, or fails. The first loss together with other tasks does not count as an
    /// attempt.
    fn lost(&self, task: &Arc<dyn Task>, worker: ProcessId, was_alone: bool, reason: &str) {
        let head = task.head();
        let retries = head.options.as_ref().and_then(|options| options.max_retries).unwrap_or(MAX_RETRIES_DEFAULT);
        let next = after_loss(was_alone, head.is_suspect(), head.retries(), retries);
        match (next, self.engine()) {
            _ if head.is_cancelled() => task.fail(head.cancelled_error()),
            (AfterLoss::RunAlone | AfterLoss::RunAgain, Some(node)) => {
                tracing::info!(task = head.name(), %worker, reason, "the task's worker was lost; the task runs again");
                let (name, reason) = (head.name().to_owned(), reason.to_owned());
                let error = TaskErrorKind::WorkerLost { task: name, node: worker.to_string(), reason }.into();
                node.observer.on_end_elsewhere(head, Ending::Retried(&error));
                if next == AfterLoss::RunAlone {
                    head.mark_suspect();
                } else {
                    head.mark_requeued();
                }
                // If only the connection was lost, a later cancel must reach this attempt.
                self.remember_worker(head.id, worker);
                node.enqueue(task.clone(), None);
            }
            _ => {
                let (name, node) = (head.name().to_owned(), worker.to_string());
                let reason = format!("{reason}; no retry is left of `max_retries({retries})`");
                task.fail(TaskErrorKind::WorkerLost { task: name, node, reason }.into());
            }
        }
    }

    // --- references ------------------------------------------------------------------------------------------------

    fn carry_out_refs(self: &Arc<Self>, effects: Vec<ReferenceEffect>) {
        for effect in effects {
            match effect {
                ReferenceEffect::Release { to, object, count } => {
                    let _ = self.to_process(to, &WorkerToWorker::Release { object, count });
                }
                ReferenceEffect::Borrow { owner, object } => {
                    let _ = self.to_process(owner, &WorkerToWorker::Borrow(object));
                }
                ReferenceEffect::Unpin(object) => self.references.unpin(object),
                ReferenceEffect::Forget(object) => self.on_forgotten(object),
            }
        }
    }

    /// The last reference of this process to a borrowed object was dropped.
    pub(crate) fn dropped(self: &Arc<Self>, object: ObjectId) {
        self.carry_out_refs(self.references.on_dropped(object));
    }

    /// Requests a value from its owner.
    pub(crate) fn fetch(self: &Arc<Self>, wanted: &Arc<BorrowedRef>) {
        let wire = wanted.wire();
        let is_first = self.references.await_value(wanted);
        if self.is_gone() {
            // Checked after the insertion: `node_died` fails only the references that were inserted before it.
            self.references.on_value(wire.id, &Err(disconnected()));
        } else if let Some(small) =
            self.inherited_value(wire.id).filter(|value| !matches!(value, Ok(WireForm::Remote(_))))
        {
            self.references.on_value(wire.id, &small);
        } else if is_first {
            if let Err(error) = self.to_process(wire.owner, &WorkerToWorker::Fetch(wire.id)) {
                self.references.on_value(wire.id, &Err(serialize::not_sent("fetch", error)));
            }
        }
    }

    // --- shutdown ----------------------------------------------------------------------------------------------------

    /// Called before a driver exits: waits until its actors have dropped their states, but not after `until`. Then waits until the
    /// output of its workers is printed.
    fn finish_job(&self, until: Instant) {
        if self.is_driver {
            // Watchers get the error of a shutdown, as in an embedded runtime.
            self.actors.drop_watches();
            self.actors.end_owned("the runtime was shut down");
            shutdown::wait_until(Some(until), || self.is_gone() || !self.actors.owns_any());
            self.link.flush_history(self.hello.code.job);
            self.log_output.finish(&self.link);
        }
    }

    /// Nothing arrives from other processes any more: each request to them fails.
    fn fail_waits(&self) {
        // Its objects can outlive this runtime, and be read while the process has another one.
        self.objects.disconnected();
        self.references.fail_requests(&disconnected());
        self.fail_recoveries(|_| true, |_| disconnected());
        self.fail_own_recoveries(&disconnected());
        self.queries.on_lost(|_, _| true);
        self.groups.fail_all();
    }

    /// The node has ended: fails everything that depends on the cluster. A worker exits.
    fn node_died(self: &Arc<Self>, reason: &str) {
        if !self.link.on_gone() {
            return;
        }
        self.log_output.on_node_died();
        // After `kill -9` of a node, the processes that outlive it free its shared memory.
        crate::store::reclaim();
        if !self.is_driver {
            tracing::info!(reason, "the node has ended; this worker exits");
            worker_process::end_own_group();
            std::process::exit(0);
        }
        tracing::error!(reason, "the node has ended");
        self.link.loss.send_replace(Some(reason.to_owned()));
        self.fail_waits();
        if let Some(node) = self.engine() {
            node.end_all("the node that this process was connected to has ended", &disconnected());
        }
        // After the calls: their error says that the node has ended.
        self.all_actors_lost(reason);
    }
}

impl std::fmt::Debug for CoreWorker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CoreWorker").field("me", &self.me()).finish_non_exhaustive()
    }
}
