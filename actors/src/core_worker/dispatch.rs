//! Dispatches messages from the node and from other processes.
//!
//! Messages from the node arrive on the engine's arbiter. Messages from another process arrive on the thread that polls its
//! connection, or on a worker thread if the nodes relay them.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_gcs::{ActorId, NodeId, ObjectId, TaskId};
use bytes::Bytes;
use tokio::net::{UnixListener, UnixStream};

use super::{
    actor_client::PendingCall,
    idle_monitor::REST_TICK,
    next_work::{self, NextWork, TaskResults},
    relayed::Relayed,
    remote_connections::DeferredEvent,
    task_replies::ReplyTo,
    user_code::mark_node_reader,
    CoreWorker, ReceivedArgs,
};
use crate::{
    core_worker::poller::{
        connection::{ConnectionHandler, PeerConnection},
        ring_channel,
    },
    error::{TaskError, TaskErrorKind},
    net::{
        connection::{read_hello, FrameHandler},
        frame::{decode, FrameError},
        pending_handshakes::PendingHandshakes,
    },
    panics,
    protocol::{
        ActorRequest, ActorStatus, Caller, CancelMode, ClassId, Hello, LeaseEnd, LeaseId, NodeToWorker, ProcessId,
        RunTask, StateMessage, WireOutcome, WorkerToNode, WorkerToWorker,
    },
    runtime::{
        cancel, context,
        engine::Engine,
        task::{Grant, RunMark},
        task_registry, WireForm,
    },
    state::Want,
};

/// Pause after a failed `accept`.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

impl CoreWorker {
    /// Connects this process to its engine and starts to send and receive. Must run on the arbiter that is to read from the node.
    pub fn attach(self: &Arc<Self>, node: &Arc<Engine>) {
        mark_node_reader(node);
        let _ = self.engine.set(Arc::downgrade(node));
        self.peers.attach();
        self.peers.poller().serve(node);
        match self.link.open(NodeHandler { core: self.clone() }) {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return self.node_died(&error.to_string()),
        }
        let _ = std::fs::remove_file(&self.hello.listen);
        match UnixListener::bind(&self.hello.listen) {
            Ok(listener) => drop(actix_rt::spawn(listen(self.clone(), listener))),
            // Other processes then send through the node.
            Err(error) => tracing::warn!(%error, "cannot open the socket for other processes"),
        }
        self.open_listener();
        node.observer.start_timer();
        actix_rt::spawn(tick(self.clone()));
    }

    /// Handles a message of another process, on any thread. It may drop the last reference to a user value, and that may panic.
    pub(super) fn on_message(self: &Arc<Self>, from: ProcessId, frame: WorkerToWorker) {
        if let Err(panic) = panics::catch(|| self.dispatch(from, frame)) {
            let (at, message) = (panic.location, panic.message);
            tracing::error!(%at, message, "a value that came with a task or result panicked in its destructor");
        }
    }

    fn dispatch(self: &Arc<Self>, from: ProcessId, frame: WorkerToWorker) {
        match frame {
            WorkerToWorker::Run(lease, run) => self.run(from, lease, *run),
            WorkerToWorker::Done { lease, task, ran_us, outcomes } => self.done(from, lease, task, ran_us, outcomes),
            WorkerToWorker::Credit(task, credit) => self.on_credit(from, task, credit),
            WorkerToWorker::Item { task, index, outcome } => self.on_item(from, task, index, outcome),
            // The owner has settled the result, if that is due.
            WorkerToWorker::Cancel(task) => self.cancel_here(from, task, CancelMode::Interrupt),
            WorkerToWorker::ForceCancel(task) => self.cancel_here(from, task, CancelMode::Force),
            WorkerToWorker::NotStarted(actor, calls) => {
                _ = self.actors.find(actor).map(|actor| actor.on_not_started(calls))
            }
            WorkerToWorker::HasChildren(task) => self.on_has_children(task, from),
            WorkerToWorker::Call(actor, run) => self.run_call(from, actor, *run),
            WorkerToWorker::Answer { actor, task, outcomes } => {
                let task = self.actors.on_answer(actor, task).map(PendingCall::into_task);
                self.store_results(TaskResults { from, task, outcomes });
            }
            WorkerToWorker::ActorDied { actor, task, reason } => {
                if let Some(actor) = self.actors.find(actor) {
                    actor.on_not_run(task, &reason);
                }
            }
            WorkerToWorker::RestartActor(actor, reason) => self.restart_hosted(actor, reason),
            WorkerToWorker::WithdrawCalls(actor, calls) => self.on_calls_withdrawn(actor, &calls),
            WorkerToWorker::StealTasks { lease, tasks } => self.give_back(from, lease, tasks),
            WorkerToWorker::TasksStolen { lease, tasks } => {
                self.carry_out(self.submitter.on_tasks_stolen(lease, &tasks));
                self.submitter.wake();
            }
            WorkerToWorker::KeepLease(lease) => self.receiver.on_lease_kept(lease),
            WorkerToWorker::LongLoan(lease) => self.carry_out(self.submitter.on_long_loan(lease)),
            WorkerToWorker::WaitingTasks { lease, count } => {
                self.carry_out(self.submitter.on_waiting_tasks(lease, count as usize));
            }
            WorkerToWorker::ConnectionsClosed(names) => self.on_connections_closed(from, &names),
            WorkerToWorker::Fetch(object) => self.asked(from, object),
            WorkerToWorker::Borrow(object) => {
                if !self.references.on_borrow(object, from) {
                    tracing::warn!(%object, %from, "a borrower asks for an object that is already freed");
                }
            }
            WorkerToWorker::Release { object, count } => {
                self.carry_out_refs(self.references.on_release(object, from, count));
            }
            WorkerToWorker::Query { number, query } => self.answer_query(from, number, query),
            WorkerToWorker::QueryResult { number, result } => self.query_answered(from, number, result),
            WorkerToWorker::Object { id, outcome } => self.on_object(from, id, outcome),
            WorkerToWorker::Bequest(bequest) => self.on_bequest(from, *bequest),
            WorkerToWorker::FetchOrphan(object) => self.recover_orphan_for(from, object),
            WorkerToWorker::Orphan { id, outcome } => self.on_orphan(from, id, outcome),
            WorkerToWorker::Recover { stored, object } => self.recover_for(from, object, stored),
            WorkerToWorker::Recovered { stored, outcome } => self.on_recovered(from, stored, outcome),
        }
    }

    /// A worker was leased, and a route to it exists.
    pub(super) fn granted(self: &Arc<Self>, class: ClassId, lease: LeaseId, worker: ProcessId, gpus: Vec<u32>) {
        self.carry_out(self.submitter.on_granted(class, lease, worker, gpus));
        self.submitter.wake();
    }

    pub(super) fn recalled(self: &Arc<Self>, lease: LeaseId) {
        self.carry_out(self.submitter.on_recalled(lease));
    }

    /// The tasks of a lease must end. Objects and children of earlier tasks must not be lost with this worker.
    fn revoked(&self, lease: LeaseId) {
        let tasks = self.receiver.tasks_under(lease);
        if self.is_owner() || self.engine().is_some_and(|node| task_registry::has_work_beside(node.tag, &tasks)) {
            tasks.iter().for_each(|task| _ = cancel::cancel(task));
        } else if !tasks.is_empty() {
            self.to_node(&WorkerToNode::Expendable(lease));
        }
    }

    /// The status of an actor has changed. If its host has ended, the status waits until the last answers of the host are read.
    pub(super) fn on_actor_status(self: &Arc<Self>, actor: ActorId, place: ActorStatus) {
        let host = match self.actors.find(actor).map(|known| known.place()) {
            Some(ActorStatus::Alive { process, .. }) => Some(process),
            _ => None,
        };
        let place = self.peers.ends().on_status(actor, host, place);
        if let Some(place) = place {
            self.apply_actor_status(actor, place);
        }
    }

    pub(super) fn apply_actor_status(self: &Arc<Self>, actor: ActorId, place: ActorStatus) {
        self.peers.forget_status(actor);
        let there = match &place {
            ActorStatus::Alive { process, endpoints } => {
                self.reach(*process, endpoints, || DeferredEvent::Actor(actor, place.clone()))
            }
            _ => true,
        };
        if there {
            self.update_actor(actor, place);
        }
    }

    /// Runs a task of another process.
    fn run(self: &Arc<Self>, from: ProcessId, lease: LeaseId, mut run: RunTask) {
        let inputs = run.large_inputs();
        let args = ReceivedArgs::new(self, from, std::mem::take(&mut run.args));
        let Some(node) = self.engine() else { return };
        let (id, function, has_cpu, is_additional) = (run.id, run.function, run.has_cpu, run.is_additional);
        if !self.receiver.serve(lease, Some(from), has_cpu) {
            drop(args);
            let _ = self.to_process(from, &WorkerToWorker::TasksStolen { lease, tasks: vec![id] });
            return;
        }
        let imported = match self.receiver.importer(function) {
            Some(import) => import(args, run),
            None => Err(unknown_function(&node)),
        };
        match imported {
            Ok(imported) => {
                imported.task.head().keep_here();
                if is_additional {
                    imported.task.head().set_grant(Grant::beside_others());
                }
                self.objects.check_inputs(&imported.task, &inputs);
                let _ = context::with_thread(|thread| node.submit_here(&imported.task, thread));
                self.answer_when_done(from, ReplyTo::Task(lease), imported);
            }
            Err(error) => {
                let _ = self
                    .to_process(from, &WorkerToWorker::Done { lease, task: id, ran_us: 0, outcomes: vec![Err(error)] });
            }
        }
    }

    /// A task of this process has ended at a worker.
    fn done(self: &Arc<Self>, from: ProcessId, lease: LeaseId, task: TaskId, ran_us: u64, outcomes: Vec<WireOutcome>) {
        let (ended, effects) = self.submitter.on_done(lease, task, ran_us);
        let mut results = TaskResults { from, task: ended, outcomes };
        if !effects.is_empty() {
            // First, so that the worker soon has its next task. If an argument of that task waits for these results, another thread
            // stores them.
            let next = next_work::run_before(NextWork::Store(self.clone(), results), || self.carry_out(effects));
            let Some(NextWork::Store(_, kept)) = next else { return };
            results = kept;
        }
        self.store_results(results);
    }

    /// Stores the results of a task or call of this process.
    pub(super) fn store_results(self: &Arc<Self>, results: TaskResults) {
        let TaskResults { from, task, outcomes } = results;
        let new_refs = self.new_refs(&outcomes, task.as_ref().map(|task| task.head().id));
        // The references in a result are imported even if the task is no longer awaited, so that they are released.
        let outcomes: Vec<_> =
            outcomes.into_iter().map(|outcome| outcome.map(|value| self.import(from, value))).collect();
        if let (Some(task), Some(node)) = (task, self.engine()) {
            if matches!(&outcomes[..], [Err(error)] if self.runs_stream_here(&task, error)) {
                return;
            }
            for outcome in &outcomes {
                if let Ok(WireForm::Remote(object)) = outcome {
                    node.observer.on_object_made(object.locator().object, task.head().name().to_owned());
                }
            }
            let entered = self.enter_lineage(&*task, &outcomes, &new_refs).then(|| task.clone());
            task.settle(&node, outcomes);
            if let Some(task) = entered {
                self.on_worker_thread(move |core| core.encode_recipe(&task, from));
            }
        }
    }

    /// The owner takes back tasks that have not started. Claiming a task decides whether it runs here or returns.
    fn give_back(self: &Arc<Self>, to: ProcessId, lease: LeaseId, mut tasks: Vec<TaskId>) {
        let Some(node) = self.engine() else { return };
        tasks.retain(|id| {
            let Some(task) = self.receiver.task(*id, ReplyTo::Task(lease)) else { return false };
            // Large arguments may still be on their way to this node.
            task.head().mark_queued();
            if task.head().is_inflight() || !task.head().claim() {
                return false;
            }
            if task.head().is_inflight() {
                // An async task that has started and was queued for its next poll.
                task.head().unclaim();
                node.enqueue(task, None);
                return false;
            }
            // The completion handler does not find the task and sends nothing.
            self.receiver.on_stolen(*id, ReplyTo::Task(lease));
            task.head().set_run_mark(RunMark::Elsewhere);
            task.fail(task.head().cancelled_error());
            true
        });
        if !tasks.is_empty() {
            let _ = self.to_process_soon(to, &WorkerToWorker::TasksStolen { lease, tasks }, true);
        }
    }

    /// Answers a request for state, on a thread that may block.
    fn report(self: &Arc<Self>, number: u64, want: &[u8]) {
        let (core, Some(engine), Some(want)) = (self.clone(), self.engine(), Want::decode(want)) else { return };
        engine.io.clone().spawn_blocking(move || {
            let report = engine.report(&want).encode();
            let _ = core.link.sender().send(&WorkerToNode::State(StateMessage::Report { number, report }));
        });
    }

    fn cancel_here(self: &Arc<Self>, owner: ProcessId, task: TaskId, mode: CancelMode) {
        // Together with all tasks that they have submitted, in any process.
        for task in self.receiver.executions(task) {
            cancel::cancel_as(&task, mode);
        }
        self.cancel_children_here(owner, task, mode);
    }

    /// A process has ended.
    pub(super) fn process_died(self: &Arc<Self>, process: ProcessId, reason: &str) {
        self.peers.on_process_died(process);
        let (leases, effects) = self.submitter.on_worker_lost(process);
        let (ref_effects, lent) = self.references.on_process_died(process);
        if !lent.is_empty() {
            // Processes with references from the lost one register with the owners meanwhile.
            let (core, delivery) = (Arc::downgrade(self), self.link.delivery());
            self.peers.spawn(async move {
                delivery.await;
                if let Some(core) = core.upgrade() {
                    core.carry_out_refs(core.references.on_lost_over(&lent));
                }
            });
        }
        self.carry_out_loss(effects, reason);
        // A lost node may be connected again by now. Then its workers live, and it does not know that these leases have ended.
        self.abandon_leases(leases);
        self.carry_out_refs(ref_effects);
        self.queries.on_lost(|_, to| to == process);
        self.actors.on_process_died(process);
        self.forget_unreceived(process);
        let owner_died = |object: ObjectId| -> TaskError {
            TaskErrorKind::OwnerDied { object: object.to_string(), reason: reason.to_owned() }.into()
        };
        self.fail_recoveries(|owner| owner == process, owner_died);
        for object in self.references.requested_from(process) {
            let core = self.clone();
            let then = move |outcome| core.references.on_value(object, &outcome);
            self.recover_orphan(object, None, reason.to_owned(), Box::new(then));
        }
        // No process reads their results. A worker that has lent objects could otherwise run them for ever.
        let orphans = self.receiver.take_tasks(process);
        self.remember_orphans(&orphans);
        for task in orphans.into_iter().chain(self.receiver.streams_of(process)) {
            cancel::cancel(&task);
        }
        self.submitter.wake();
    }

    /// Returns the leases of a lost worker. Their tasks run again elsewhere, but it may live and run them, too.
    pub(super) fn abandon_leases(&self, leases: Vec<LeaseId>) {
        for lease in leases {
            self.submitter.on_returned(lease);
            self.to_node(&WorkerToNode::Return(lease, LeaseEnd::Abandoned));
        }
    }

    fn on_actor_unschedulable(&self, actor: actinic_gcs::ActorId, reason: String) {
        tracing::warn!("{reason}");
        self.log_output.say(format!("(actinic) {reason}\n"));
        if let Some(actor) = self.actors.find(actor) {
            actor.on_unschedulable(reason);
        }
        self.actors.on_start_over(actor);
    }

    fn processes_of_node_died(self: &Arc<Self>, node: NodeId, reason: &str) {
        self.submitter.on_node_died(node);
        self.objects.node_died(node);
        self.link.on_node_died(node, self.me().node);
        let mut all = self.peers.on_node_died(node);
        all.extend(self.submitter.workers_on(node));
        all.extend(self.references.processes_on(node));
        all.extend(self.receiver.owners_on(node));
        all.sort_unstable();
        all.dedup();
        for process in all {
            self.on_end_reported(process, format!("its node was lost: {reason}"), true);
        }
        self.managing_node_died(node, reason);
        // Only this process may have lost the node, so that other nodes report no change of their actors.
        for actor in self.actors.uncertain(node) {
            if matches!(actor.place(), ActorStatus::Alive { .. }) {
                let reason = format!("the connection to its node was lost: {reason}");
                self.on_actor_status(actor.id(), ActorStatus::Unavailable { reason });
            }
            self.to_manager_of(actor.id(), actor.owner(), ActorRequest::Watch(actor.id()));
        }
    }
}

pub(super) fn unknown_function(node: &Engine) -> TaskError {
    TaskErrorKind::Failed {
        task: "a task".to_owned(),
        node: node.name.clone(),
        message: "the worker's executable has no such remote function".to_owned(),
        causes: Vec::new(),
    }
    .into()
}

/// Receives from the node.
struct NodeHandler {
    core: Arc<CoreWorker>,
}

impl FrameHandler for NodeHandler {
    fn frames(&mut self, frames: Vec<Bytes>) -> Result<(), FrameError> {
        let core = &self.core;
        for (at, frame) in frames.iter().enumerate() {
            // The node repeats a loss for each message to the lost process, and each report causes a search of all references.
            let is_repeated = || frames.get(at + 1) == Some(frame);
            match decode::<NodeToWorker>(frame)? {
                NodeToWorker::ProcessDied { .. } if is_repeated() => {}
                NodeToWorker::NodeDied { node, .. } if is_repeated() => {
                    core.to_node(&WorkerToNode::LossConfirmed(node))
                }
                NodeToWorker::Granted { class, lease, worker, endpoints, gpus, are_cpus_lent } => {
                    core.submitter.on_cpus_lent(class, are_cpus_lent);
                    let later = || DeferredEvent::Granted { class, lease, gpus: gpus.clone() };
                    if core.reach(worker, &endpoints, later) {
                        core.granted(class, lease, worker, gpus);
                    }
                }
                NodeToWorker::MayExit { question, retired } => {
                    core.to_node(&WorkerToNode::MayExit { question, may: core.may_exit(retired) });
                }
                NodeToWorker::Recall(lease) => {
                    if !core.peers.defer_recall(lease) {
                        core.recalled(lease);
                    }
                }
                NodeToWorker::Probe(lease) => {
                    core.receiver.on_probe(lease).iter().for_each(|reply| core.to_node(reply))
                }
                NodeToWorker::ProbeOwner { lease, worker } => {
                    _ = core.to_process(worker, &WorkerToWorker::KeepLease(lease))
                }
                NodeToWorker::Yield(lease) => core.receiver.on_yield(lease),
                NodeToWorker::Revoked(lease) => core.run_user_code(move |core| core.revoked(lease)),
                NodeToWorker::ResourceShortage { class, node, lacking } => {
                    core.carry_out(core.submitter.on_resource_shortage(class, node, lacking));
                }
                NodeToWorker::SpreadNodes { class, nodes } => {
                    core.carry_out(core.submitter.on_spread_nodes(class, &nodes));
                    core.submitter.wake();
                }
                NodeToWorker::Infeasible { class, reason } => {
                    core.carry_out(core.submitter.on_infeasible(class, &reason));
                }
                NodeToWorker::Group(group, news) => core.on_group(group, news),
                NodeToWorker::Unschedulable { class, reason } => {
                    tracing::warn!("{reason}");
                    core.log_output.say(format!("(actinic) {reason}\n"));
                    core.submitter.on_unschedulable(class, reason);
                }
                NodeToWorker::ActorUnschedulable { actor, reason } => core.on_actor_unschedulable(actor, reason),
                NodeToWorker::ProcessDied { process, reason } => {
                    core.references.on_ended(process);
                    core.on_end_reported(process, reason, false);
                }
                NodeToWorker::SessionSuspended => core.link.on_session_suspended(),
                NodeToWorker::NodeDied { node, reason } => {
                    core.log_output.on_flushed(node, None);
                    core.processes_of_node_died(node, &reason);
                    core.to_node(&WorkerToNode::LossConfirmed(node));
                }
                NodeToWorker::Relay { from, body, .. } => core.on_relayed_message(from, decode(&body)?),
                NodeToWorker::Segment { from, session, segment } => core.on_segment(from, session, &segment),
                NodeToWorker::NotRelayed { to, body } => core.on_not_relayed(to, decode(&body)?),
                NodeToWorker::Object(news) => core.objects.on_message(news),
                NodeToWorker::Output(output) => core.log_output.print(&output),
                NodeToWorker::LogsFlushed { by, others } => core.log_output.on_flushed(by, others),
                NodeToWorker::Host(host) => core.host(*host),
                NodeToWorker::CheckpointSaved { actor, calls } => core.hosted_checkpoint_done(actor, calls),
                NodeToWorker::EndActor { actor, reason, drain } => core.end_hosted(actor, &reason, drain),
                NodeToWorker::Actor { actor, place } => core.on_actor_status(actor, place),
                NodeToWorker::TakeOver { actor, lease } => core.on_taken_over(actor, lease),
                NodeToWorker::AbandonActor(lease) => core.abandon_actor(lease),
                NodeToWorker::ActorNotice(actor, notice) => core.on_actor_notice(actor, notice),
                NodeToWorker::State(StateMessage::Request { number, want }) => core.report(number, &want),
                NodeToWorker::Accepted(_)
                | NodeToWorker::State(_)
                | NodeToWorker::Refused(_)
                | NodeToWorker::Status(_)
                | NodeToWorker::Vacate(_) => {}
            }
        }
        core.peers.poller().flush();
        if let Some(node) = core.engine() {
            node.rouse();
        }
        Ok(())
    }

    fn closed(&mut self, reason: &str) {
        self.core.node_died(reason);
    }
}

/// Receives from another process.
pub(super) struct PeerHandler {
    core: Weak<CoreWorker>,
    from: ProcessId,
    peer: Weak<PeerConnection>,
}

impl PeerHandler {
    pub(super) fn handler(
        core: &Weak<CoreWorker>,
        from: ProcessId,
        peer: &Weak<PeerConnection>,
    ) -> Box<dyn ConnectionHandler> {
        Box::new(Self { core: core.clone(), from, peer: peer.clone() })
    }
}

impl ConnectionHandler for PeerHandler {
    fn on_message(&self, message: WorkerToWorker) {
        if let Some(core) = self.core.upgrade() {
            core.on_message(self.from, message);
        }
    }

    fn on_closed(&self, reason: &str) {
        tracing::debug!(process = %self.from, reason, "a process has closed its connection");
        // The node reports whether the process has ended.
        if let Some(core) = self.core.upgrade() {
            let hung_up = panics::catch(|| {
                if !core.remote_connection_ended(self.from, &self.peer, reason) {
                    core.peers.on_closed(self.from, &self.peer);
                }
                if let Some(reason) = core.peers.on_read_to_end(self.from, &self.peer) {
                    core.on_relayed(self.from, Relayed::End(reason));
                }
            });
            if let Err(panic) = hung_up {
                tracing::error!(at = %panic.location, message = panic.message, "panic while a closed connection was handled");
            }
        }
    }
}

async fn listen(core: Arc<CoreWorker>, listener: UnixListener) {
    let mut pending_handshakes = PendingHandshakes::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_AGAIN).await;
            continue;
        };
        if pending_handshakes.admit((), greet(core.clone(), stream)).is_some() {
            tracing::warn!("too many unauthenticated connections: closed the oldest one");
        }
    }
}

async fn greet(core: Arc<CoreWorker>, mut stream: UnixStream) {
    let from = match read_hello::<Hello>(&mut stream).await.map(|hello| hello.caller) {
        Ok(Caller::Process(from)) => from,
        Ok(_) => return tracing::warn!("connection refused: the caller is not a process of this node"),
        Err(why) => return tracing::warn!(why, "connection refused: invalid handshake"),
    };
    let peer = ring_channel::accept(stream).await.and_then(|channel| core.peers.add(from, channel));
    match peer {
        Ok(peer) => core.peers.on_connected(from, &peer),
        Err(error) => tracing::error!(%error, "cannot register an accepted connection"),
    }
}

/// Sends changed demands to the node, and returns idle leases.
async fn tick(core: Arc<CoreWorker>) {
    loop {
        core.submitter.woken().await;
        loop {
            let (effects, pause) = core.submitter.on_tick();
            core.carry_out(effects);
            let next_check = core.engine().and_then(|node| core.check_blocked(&node));
            let Some(pause) = pause.into_iter().chain(next_check).min() else { break };
            if pause == REST_TICK {
                let _ = tokio::time::timeout(pause, core.submitter.woken()).await;
            } else {
                tokio::time::sleep(pause).await;
            }
        }
    }
}
