//! Dispatches messages from the node and from other processes.
//!
//! Messages from the node arrive on the engine's arbiter. Messages from another process arrive on the thread that polls its
//! connection, or on a worker thread if the nodes relay them.

use std::{sync::Arc, time::Duration};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    panics,
    sorted::OrderBy,
    spawn,
};
use actinic_actors_engine::runtime::{cancel, engine::Engine};
use actinic_actors_wire::{
    net::{
        connection::{read_hello, FrameHandler},
        frame::{decode, FrameError},
        pending_handshakes::PendingHandshakes,
    },
    protocol::{
        ActorNotice, ActorRequest, ActorStatus, Caller, CancelMode, Hello, NodeToWorker, ProcessId, QueryResult,
        StateMessage, WorkerToNode, WorkerToWorker,
    },
    state::Want,
};
use actinic_gcs::{ActorId, NodeId, ObjectId};
use bytes::Bytes;
use tokio::net::{UnixListener, UnixStream};

use super::{
    actor_client::PendingCall,
    poller::ring_channel,
    remote_connections::DeferredEvent,
    task_submitter::sending::TaskResults,
    task_submitter::REST_TICK,
    user_code::{mark_node_reader, RunsUserCode},
    CoreWorker,
};

/// Pause after a failed `accept`.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

impl CoreWorker {
    /// Connects this process to its engine and starts to send and receive. Must run on the arbiter that is to read from the node.
    pub fn attach(self: &Arc<Self>, engine: &Arc<Engine>) {
        mark_node_reader(engine);
        let _ = self.link.engine.set(Arc::downgrade(engine));
        self.peers.attach();
        self.peers.poller().serve(engine);
        match self.link.open(NodeHandler { core: self.clone() }) {
            Ok(true) => {}
            // An earlier call has opened the link.
            Ok(false) => return,
            Err(error) => {
                self.node_died(&error.to_string());
                return;
            }
        }
        let _ = std::fs::remove_file(&self.link.hello.listen);
        match UnixListener::bind(&self.link.hello.listen) {
            Ok(listener) => {
                spawn::local(listen(self.clone(), listener));
            }
            // Other processes then send through the node.
            Err(error) => tracing::warn!(%error, "cannot open the socket for other processes"),
        }
        self.peers.open_listener();
        engine.observer.start_timer();
        spawn::local(tick(self.clone()));
    }

    /// Handles a message of another process, on any thread. This may drop the last reference to a user value, whose destructor may panic.
    pub(super) fn on_message(self: &Arc<Self>, from: ProcessId, frame: WorkerToWorker) {
        if let Err(panic) = panics::catch(|| self.dispatch(from, frame)) {
            let at = panic.location;
            let message = panic.message;
            tracing::error!(%at, message, "a value that came with a task or result panicked in its destructor");
        }
    }

    fn dispatch(self: &Arc<Self>, from: ProcessId, frame: WorkerToWorker) {
        match frame {
            WorkerToWorker::Run(lease, run) => self.runner.run(from, lease, *run),
            WorkerToWorker::Done { lease, task, ran_us, outcomes } => {
                self.submitter.done(from, lease, task, ran_us, outcomes)
            }
            WorkerToWorker::Credit(task, credit) => self.runner.on_credit(from, task, credit),
            WorkerToWorker::Item { task, index, outcome, digest } => {
                self.submitter.on_item(from, task, index, outcome, digest)
            }
            // `Interrupt` is enough: if the result must be `Cancelled` at once, the owner has already set it.
            WorkerToWorker::Cancel(task) => self.runner.cancel_here(from, task, CancelMode::Interrupt),
            WorkerToWorker::CallerLeft(task) => self.runner.on_caller_left(from, task),
            WorkerToWorker::ForceCancel(task) => self.runner.cancel_here(from, task, CancelMode::Force),
            WorkerToWorker::NotStarted(actor, calls) => {
                if let Some(actor) = self.actors.find(actor) {
                    actor.on_not_started(calls);
                }
            }
            WorkerToWorker::HasChildren(task) => self.children.on_has_children(task, from),
            WorkerToWorker::UnreturnedChildren(parent) => {
                self.children.ended_parents.on_unreturned_children(from, parent)
            }
            WorkerToWorker::Call(actor, run, sent_us) => self.host.run_call(from, actor, *run, sent_us),
            WorkerToWorker::Answer { actor, task, outcomes } => {
                let task = self.actors.on_answer(actor, task).map(PendingCall::into_task);
                self.submitter.store_results(TaskResults { ran_us: 0, from, task, outcomes });
            }
            WorkerToWorker::ActorDied { actor, task, reason, cause } => {
                if let Some(actor) = self.actors.find(actor) {
                    actor.on_not_run(task, &reason, cause);
                }
            }
            WorkerToWorker::RestartActor(actor, reason) => self.host.restart(actor, reason),
            WorkerToWorker::WithdrawCalls(actor, calls) => self.runner.on_calls_withdrawn(actor, &calls),
            WorkerToWorker::StealTasks { lease, tasks } => self.runner.give_back(from, lease, tasks),
            WorkerToWorker::TasksStolen { lease, tasks } => {
                let effects = self.submitter.on_tasks_stolen(lease, &tasks);
                self.submitter.carry_out(effects);
                self.submitter.wake();
            }
            WorkerToWorker::KeepLease(lease) => self.runner.receiver.on_lease_kept(lease),
            WorkerToWorker::LongLoan(lease) => {
                let effects = self.submitter.on_long_loan(lease);
                self.submitter.carry_out(effects);
            }
            WorkerToWorker::WaitingTasks { lease, count } => {
                let effects = self.submitter.on_waiting_tasks(lease, count as usize);
                self.submitter.carry_out(effects);
            }
            WorkerToWorker::ConnectionsClosed(names) => self.peers.on_connections_closed(from, &names),
            WorkerToWorker::Fetch(object) => self.values.asked(from, object),
            WorkerToWorker::Borrow(object) => {
                let is_counted = self.values.references.on_borrow(object, from);
                if !is_counted {
                    tracing::warn!(%object, %from, "a borrower asks for an object that is already freed");
                }
            }
            // A release of zero references means that the sender leaves a draining node and offers the object.
            WorkerToWorker::Offer(object) => self.lineage.on_offered(from, object),
            WorkerToWorker::Release { object, count } => {
                let effects = self.values.references.on_release(object, from, count);
                self.values.carry_out_refs(effects);
            }
            WorkerToWorker::TakenOver { object, count } => self.lineage.on_taken_over(from, object, count),
            WorkerToWorker::Query { number, query } => self.answer_query(from, number, query),
            WorkerToWorker::QueryResult { number, result } => self.queries.query_answered(from, number, result),
            WorkerToWorker::Object { id, outcome } => self.lineage.on_object(from, id, outcome),
            WorkerToWorker::Bequest(bequest) => self.lineage.on_bequest(from, *bequest),
            WorkerToWorker::FetchOrphan(object) => self.lineage.recover_orphan_for(from, object),
            WorkerToWorker::Orphan { id, outcome } => self.lineage.on_orphan(from, id, outcome),
            WorkerToWorker::Recover { stored, object } => self.run_user_code(move |core| {
                core.submitter.steal_tasks_with_lost_arguments(from);
                core.lineage.recover_for(from, object, stored);
            }),
            WorkerToWorker::Recovered { stored, outcome } => self.lineage.on_recovered(from, stored, outcome),
        }
    }

    /// Answers a request for state, on a thread that may block.
    fn report(self: &Arc<Self>, number: u64, want: &[u8]) {
        let Some(engine) = self.link.engine() else { return };
        let Some(want) = Want::decode(want) else { return };
        let core = self.clone();
        engine.io.clone().spawn_blocking(move || {
            let report = engine.report(&want).encode();
            let _ = core.link.sender().send(&WorkerToNode::State(StateMessage::Report { number, report }));
        });
    }

    /// A process has ended.
    pub(super) fn process_died(self: &Arc<Self>, process: ProcessId, reason: &str) {
        self.peers.on_process_died(process);
        self.children.ended_parents.on_process_died(process, reason);
        let (leases, effects) = self.submitter.on_worker_lost(process);
        let (ref_effects, lent) = self.values.references.on_process_died(process);
        if !lent.is_empty() {
            // During this delay, processes that got references from the lost process register with the owners.
            let core = Arc::downgrade(self);
            let delivery = self.link.delivery();
            self.peers.spawn(async move {
                delivery.await;
                if let Some(core) = core.upgrade() {
                    let effects = core.values.references.on_lost_over(&lent);
                    core.values.carry_out_refs(effects);
                }
            });
        }
        self.submitter.carry_out_loss(effects, reason);
        // A lost node may be connected again by now. Then its workers live, and the node does not know that these leases have ended.
        self.submitter.abandon_leases(leases);
        self.values.carry_out_refs(ref_effects);
        self.queries.on_lost(|_, to| to == process);
        self.actors.on_process_died(process);
        self.lineage.forget_unreceived(process);
        let owner_died = |object: ObjectId| -> TaskError {
            TaskErrorKind::OwnerDied { object: object.to_string(), reason: reason.to_owned() }.into()
        };
        self.lineage.fail_recoveries(|owner| owner == process, owner_died);
        for object in self.values.references.requested_from(process) {
            let core = self.clone();
            let on_recovered = move |outcome| core.values.references.on_value(object, &outcome);
            self.lineage.recover_orphan(object, None, reason.to_owned(), Box::new(on_recovered));
        }
        // No process reads the results of the dead owner's tasks, so they are cancelled. A worker that has lent objects could otherwise
        // run these tasks for ever.
        let orphans = self.runner.receiver.take_tasks(process);
        self.children.remember_orphans(&orphans);
        for task in orphans.into_iter().chain(self.runner.receiver.streams_of(process)) {
            cancel::cancel(&task);
        }
        self.submitter.wake();
    }

    fn processes_of_node_died(self: &Arc<Self>, node: NodeId, reason: &str) {
        self.submitter.on_node_died(node);
        self.values.objects.node_died(node);
        self.link.on_node_died(node, self.link.me().node);
        let mut processes = self.peers.on_node_died(node);
        processes.extend(self.submitter.workers_on(node));
        processes.extend(self.values.references.processes_on(node));
        processes.extend(self.runner.receiver.owners_on(node));
        processes.order();
        processes.dedup();
        let is_node_lost = true;
        for process in processes {
            self.on_end_reported(process, format!("its node was lost: {reason}"), is_node_lost);
        }
        self.managing_node_died(node, reason);
        // The node may be lost only from this process's point of view. Then no managing node sends a new status for the actors on
        // that node unless it is asked.
        for actor in self.actors.uncertain(node) {
            if matches!(actor.place(), ActorStatus::Alive { .. }) {
                let reason = format!("the connection to its node was lost: {reason}");
                self.actors.on_actor_status(actor.id(), ActorStatus::Unavailable { reason });
            }
            self.link.to_manager_of(actor.id(), actor.owner(), ActorRequest::Watch(actor.id()));
        }
    }

    /// The connections to a live process were lost, and with them everything in flight. Tasks run again under other leases, calls
    /// follow the options of their actor, and requested values are requested again. References stay counted on both sides: a lost
    /// message frees nothing early, and a count is dropped when its process ends.
    pub(super) fn connection_lost(&self, process: ProcessId, reason: &str) {
        tracing::info!(%process, reason, "lost the connection to a process of another node");
        let reason = format!("the connection to it was lost: {reason}");
        self.peers.reconnect(process, |closed_connections| {
            let _ = self.link.relay(process, closed_connections);
        });
        let (leases, effects) = self.submitter.on_worker_lost(process);
        self.submitter.carry_out_loss(effects, &reason);
        // The process's node does not know that the leases have ended.
        self.submitter.abandon_leases(leases);
        for actor in self.actors.at(process) {
            self.actors.update_actor(actor.id(), ActorStatus::Unavailable { reason: reason.clone() });
            // The managing node reports where the actor is.
            self.link.to_actor_manager(actor.managing_node(), ActorRequest::Watch(actor.id()));
        }
        for object in self.values.references.requested_from(process) {
            let _ = self.peers.send(process, &WorkerToWorker::Fetch(object));
        }
        self.values.references.on_messages_lost(process);
        self.lineage.repeat_recoveries(process);
        self.submitter.wake();
    }

    pub(super) fn on_actor_notice(&self, actor: ActorId, notice: ActorNotice) {
        match notice {
            ActorNotice::Linked(number) => self.queries.query_answered(self.link.me(), number, QueryResult::Ready),
            ActorNotice::Parked { number, obstacle } => {
                let result = obstacle.map_or(QueryResult::Ready, QueryResult::Explained);
                self.queries.query_answered(self.link.me(), number, result);
            }
            ActorNotice::KeepRefs { host, refs, is_current } => self.actors.keep_refs(actor, host, *refs, is_current),
            ActorNotice::Granted(gpus) => {
                if let Some(actor) = self.actors.find(actor) {
                    actor.on_granted(gpus);
                }
            }
            ActorNotice::DelaysDrain(node) => {
                if let Some(actor) = self.actors.find(actor) {
                    actor.on_delays_drain(node);
                }
            }
            ActorNotice::ReleaseRefs => self.actors.release_refs(actor),
            ActorNotice::SaveState { round } => self.host.save_for_move(actor, round),
            ActorNotice::Stay { round } => self.host.stay(actor, round),
            ActorNotice::Moved(lease) => self.host.abandon_moved(actor, lease),
            ActorNotice::Crash(reason) => self.host.restart(actor, reason),
            ActorNotice::Stop(_)
            | ActorNotice::Restart
            | ActorNotice::Exited(_)
            | ActorNotice::Up
            | ActorNotice::EndsNormally => {
                if let Some(engine) = self.link.engine() {
                    engine.supervisor.notice(actor, notice);
                }
            }
        }
    }
}

/// Receives from the node.
struct NodeHandler {
    core: Arc<CoreWorker>,
}

impl FrameHandler for NodeHandler {
    fn frames(&mut self, frames: Vec<Bytes>) -> Result<(), FrameError> {
        let core = &self.core;
        for (at, frame) in frames.iter().enumerate() {
            // Of consecutive equal reports of a loss, only the last is handled, since each causes a search of all references. The node
            // sends one report for each message to the lost process.
            let is_next_equal = || frames.get(at + 1) == Some(frame);
            let message: NodeToWorker = decode(frame)?;
            match message {
                NodeToWorker::ProcessDied { .. } if is_next_equal() => {}
                NodeToWorker::NodeDied { node, .. } if is_next_equal() => {
                    core.link.send(&WorkerToNode::LossConfirmed(node))
                }
                NodeToWorker::Granted { class, lease, worker, endpoints, gpus, are_cpus_lent } => {
                    core.submitter.on_cpus_lent(class, are_cpus_lent);
                    let later = || DeferredEvent::Granted { class, lease, gpus: gpus.clone() };
                    let is_reachable = core.peers.reach_or_connect(worker, &endpoints, later);
                    if is_reachable {
                        core.submitter.granted(class, lease, worker, gpus);
                    }
                }
                NodeToWorker::MayExit { question, retired } => {
                    let may = core.idle.may_exit(retired);
                    core.link.send(&WorkerToNode::MayExit { question, may });
                }
                NodeToWorker::Recall(lease) => {
                    let is_deferred = core.peers.defer_recall(lease);
                    if !is_deferred {
                        core.submitter.recalled(lease);
                    }
                }
                NodeToWorker::Ping => core.link.send(&WorkerToNode::Pong),
                NodeToWorker::Probe(lease) => {
                    if let Some(reply) = core.runner.receiver.on_probe(lease) {
                        core.link.send(&reply);
                    }
                }
                NodeToWorker::ProbeOwner { lease, worker } => {
                    let _ = core.peers.send(worker, &WorkerToWorker::KeepLease(lease));
                }
                NodeToWorker::Yield(lease) => core.runner.receiver.on_yield(lease),
                NodeToWorker::Revoked(lease) => core.run_user_code(move |core| core.idle.revoked(lease)),
                NodeToWorker::ResourceShortage { class, node, lacking } => {
                    let effects = core.submitter.on_resource_shortage(class, node, lacking);
                    core.submitter.carry_out(effects);
                }
                NodeToWorker::SpreadNodes { class, nodes } => {
                    let effects = core.submitter.on_spread_nodes(class, &nodes);
                    core.submitter.carry_out(effects);
                    core.submitter.wake();
                }
                NodeToWorker::Infeasible { class, reason } => {
                    let effects = core.submitter.on_infeasible(class, &reason);
                    core.submitter.carry_out(effects);
                }
                NodeToWorker::Group(group, news) => core.groups.on_group(group, news),
                NodeToWorker::Unschedulable { class, reason } => {
                    tracing::warn!("{reason}");
                    core.link.log_output.say(format!("(actinic) {reason}\n"));
                    core.submitter.on_unschedulable(class, reason);
                }
                NodeToWorker::ActorUnschedulable { actor, reason } => core.actors.on_actor_unschedulable(actor, reason),
                NodeToWorker::ProcessDied { process, reason } => {
                    core.values.references.on_ended(process);
                    let is_node_lost = false;
                    core.on_end_reported(process, reason, is_node_lost);
                }
                NodeToWorker::SessionSuspended => core.link.on_session_suspended(),
                NodeToWorker::NodeDied { node, reason } => {
                    core.link.log_output.on_flushed(node, None);
                    core.processes_of_node_died(node, &reason);
                    core.link.send(&WorkerToNode::LossConfirmed(node));
                }
                NodeToWorker::Relay { from, body, .. } => {
                    let relayed = decode(&body)?;
                    core.on_relayed_message(from, relayed);
                }
                NodeToWorker::Segment { from, session, segment } => core.peers.on_segment(from, session, &segment),
                NodeToWorker::NotRelayed { to, body } => {
                    let refused = decode(&body)?;
                    core.on_not_relayed(to, refused);
                }
                NodeToWorker::Object(news) => core.values.objects.on_message(news),
                NodeToWorker::Output(output) => core.link.log_output.print(&output),
                NodeToWorker::LogsFlushed { by, others } => core.link.log_output.on_flushed(by, others),
                NodeToWorker::Host(request) => core.host.start(*request, |import, request| import(core, request)),
                NodeToWorker::CheckpointSaved { actor, calls } => core.runner.on_checkpoint_done(actor, calls),
                NodeToWorker::EndActor { actor, reason, drain } => core.host.end(actor, &reason, drain),
                NodeToWorker::Actor { actor, place } => core.actors.on_actor_status(actor, place),
                NodeToWorker::TakeOver { actor, lease } => {
                    core.host.abandon_move(actor);
                    core.host.on_taken_over(actor, lease);
                }
                NodeToWorker::AbandonActor(lease) => core.host.abandon_actor(lease),
                NodeToWorker::ActorNotice(actor, notice) => core.on_actor_notice(actor, notice),
                NodeToWorker::State(StateMessage::Request { number, want }) => core.report(number, &want),
                NodeToWorker::HandOver => core.lineage.on_drained(),
                NodeToWorker::Evicted(worker) => core.submitter.on_evicted(worker),
                // Only an actor manager gets this message.
                NodeToWorker::Vacate(_) => {}
                NodeToWorker::Accepted(_)
                | NodeToWorker::State(_)
                | NodeToWorker::Refused(_)
                | NodeToWorker::Status(_) => {}
            }
        }
        core.peers.poller().flush();
        if let Some(engine) = core.link.engine() {
            engine.rouse();
        }
        Ok(())
    }

    fn closed(&mut self, reason: &str) {
        self.core.node_died(reason);
    }
}

async fn listen(core: Arc<CoreWorker>, listener: UnixListener) {
    let mut pending_handshakes = PendingHandshakes::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_AGAIN).await;
            continue;
        };
        let displaced = pending_handshakes.admit((), greet(core.clone(), stream));
        if displaced.is_some() {
            tracing::warn!("too many unauthenticated connections: closed the oldest one");
        }
    }
}

async fn greet(core: Arc<CoreWorker>, mut stream: UnixStream) {
    let from = match read_hello::<Hello>(&mut stream).await.map(|hello| hello.caller) {
        Ok(Caller::Process(from)) => from,
        Ok(_) => {
            tracing::warn!("connection refused: the caller is not a process of this node");
            return;
        }
        Err(why) => {
            tracing::warn!(why, "connection refused: invalid handshake");
            return;
        }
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
            let (effects, submitter_pause) = core.submitter.on_tick();
            core.submitter.carry_out(effects);
            let mut children_pause = None;
            if !core.submitter.has_tasks() {
                let is_settled = core.children.on_none_submitted();
                if !is_settled {
                    children_pause = Some(REST_TICK);
                }
            }
            let monitor_pause = core.link.engine().and_then(|engine| core.idle.check_blocked(&engine));
            let shortest_pause = [submitter_pause, monitor_pause, children_pause].into_iter().flatten().min();
            let Some(pause) = shortest_pause else { break };
            // A request for a tick ends the pause early only if the worker is at rest.
            if pause == REST_TICK {
                let _ = tokio::time::timeout(pause, core.submitter.woken()).await;
            } else {
                tokio::time::sleep(pause).await;
            }
        }
    }
}
