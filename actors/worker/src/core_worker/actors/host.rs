//! Starts, calls and ends the actors of this worker, and reports each start, restart and end to the actor's managing node.

use std::{num::NonZeroU64, sync::Arc, time::Instant};

use actinic_actors_base::{
    error::{KnownCause, TaskError, TaskErrorKind},
    supervision::Exit,
};
use actinic_actors_engine::runtime::{blocking, log_label, received::ReceivedArgs, shutdown};
use actinic_actors_wire::{
    net::connection::SendError,
    protocol::{
        ActorRequest, CallStamp, HostActor, LeaseId, LinkedActor, ProcessId, RunTask, SavedAnswers, WireActor,
        WorkerToWorker,
    },
};
use actinic_gcs::{ActorId, Quantity};

use super::{hosted::Hosted, Departure, HostedActors};
use crate::core_worker::{
    actor_client::{ActorClient, RemoteActor},
    held_answers::core::HeldAnswers,
    lineage::Lineage,
    node_link::NodeLink,
    peer_connections::PeerConnections,
    queries::Queries,
    serialize::Values,
    task_replies::ReplyTo,
    task_runner::TaskRunner,
    task_submitter::TaskSubmitter,
    user_code::RunsUserCode,
    ActorImporter, StateSaver,
};

pub struct ActorHost {
    pub(in crate::core_worker) link: Arc<NodeLink>,
    pub(in crate::core_worker) peers: Arc<PeerConnections>,
    pub(in crate::core_worker) values: Arc<Values>,
    pub(in crate::core_worker) queries: Arc<Queries>,
    pub(in crate::core_worker) lineage: Arc<Lineage>,
    pub(in crate::core_worker) submitter: Arc<TaskSubmitter>,
    pub(in crate::core_worker) actors: Arc<ActorClient>,
    pub(in crate::core_worker) runner: Arc<TaskRunner>,
    pub(in crate::core_worker) hosted: Arc<HostedActors>,
}

impl RunsUserCode for ActorHost {
    fn link(&self) -> &NodeLink {
        &self.link
    }
}

impl ActorHost {
    /// Describes a hosted actor as one side of a link between two actors.
    #[must_use]
    pub fn linked_hosted(&self, actor: ActorId) -> Option<LinkedActor> {
        self.hosted.owner_of(actor).map(|owner| LinkedActor { id: actor, owner })
    }

    /// Starts an actor in this process.
    pub(in crate::core_worker) fn start(
        &self,
        request: HostActor,
        run_importer: impl FnOnce(ActorImporter, HostActor) -> Result<(), TaskError>,
    ) {
        let actor = request.new.spec.id;
        let lease = request.lease;
        let managing_node = request.managing_node;
        log_label::hosts(actor, &request.new.spec.class_name, request.new.spec.name.as_deref());
        self.lineage.on_constructor_args(request.new.owner, &request.args);

        let has_checkpoints = request.new.spec.checkpoint_every.is_some();
        let held = if has_checkpoints { Some(HeldAnswers::new()) } else { None };

        let mut answered = SavedAnswers::default();
        answered.append(request.answers.clone());
        let is_detached = request.new.owner.is_manager();
        let hosted = Hosted {
            managing_node,
            lease,
            is_detached,
            unconfirmed: Default::default(),
            held,
            answered,
            unsaved: Vec::new(),
            unsent: SavedAnswers::default(),
            description: None,
        };
        self.hosted.insert(actor, hosted);
        // An actor lends its CPU while its method or constructor waits for a task.
        self.runner.receiver.serve(lease, None, false);
        self.submitter.wake();
        let started = match self.hosted.classes.actors.get(&request.new.spec.class) {
            Some(importer) => run_importer(*importer, request),
            None => Err(TaskErrorKind::codec("an actor", "the worker's executable has no such class".to_owned())),
        };
        if let Err(error) = started {
            let reason = format!("its constructor failed: {error}");
            self.on_down(actor, lease, &reason, Exit::Failed(reason.clone()));
        }
    }

    /// This process's node has taken over a detached actor. The former managing node may have missed the last reports.
    pub(in crate::core_worker) fn on_taken_over(&self, actor: ActorId, lease: LeaseId) {
        let node = self.link.me().node;
        self.hosted.take_over(actor, lease, node, |request| self.link.to_actor_manager(node, request));
    }

    /// Ends actors without answers to their callers, since the managing node may direct those callers to another host.
    pub fn abandon_hosted(&self, is_abandoned: impl Fn(&Hosted) -> bool, reason: &str) {
        for actor in self.hosted.all_with(is_abandoned) {
            self.hosted.abandon(actor);
            let drain = false;
            self.end(actor, reason, drain);
        }
    }

    pub(in crate::core_worker) fn abandon_actor(&self, lease: LeaseId) {
        self.abandon_hosted(|hosted| hosted.lease == lease, "its managing node was lost");
    }

    /// A hosted actor continues in another process.
    pub(in crate::core_worker) fn abandon_moved(&self, actor: ActorId, lease: LeaseId) {
        let has_this_lease = self.hosted.lease_of(actor).is_some_and(|(_, current_lease)| current_lease == lease);
        if !has_this_lease {
            return;
        }
        self.hosted.state.lock().departure = Some(Departure::Moved);
        self.hosted.abandon(actor);
        let cell = self.link.engine().and_then(|engine| engine.actors.get(actor));
        if let Some(cell) = cell {
            cell.on_moved();
        }
        let drain = false;
        self.end(actor, "it has moved to another node", drain);
    }

    /// Ends an actor of this process.
    pub(in crate::core_worker) fn end(&self, actor: ActorId, reason: &str, drain: bool) {
        let Some(engine) = self.link.engine() else { return };
        match engine.actors.get(actor) {
            Some(cell) if drain => cell.handle_gone(),
            Some(cell) => cell.kill(reason),
            // The actor is already ending. The report of its end, with the cause, follows.
            None if self.hosted.has_ended(actor) => {}
            None => {
                let Some((_, lease)) = self.hosted.lease_of(actor) else { return };
                self.on_down(actor, lease, reason, Exit::Killed);
            }
        }
    }

    pub(in crate::core_worker) fn restart(self: &Arc<Self>, actor: ActorId, reason: String) {
        let Some(engine) = self.link.engine() else { return };
        if let Some(cell) = engine.actors.get(actor) {
            cell.crash(reason);
            self.end_actor_if_stuck(&cell);
        }
    }

    /// Runs a call that another process has sent.
    pub(in crate::core_worker) fn run_call(
        &self,
        from: ProcessId,
        actor: ActorId,
        mut run: RunTask,
        sent_us: Option<NonZeroU64>,
    ) {
        let stamp = sent_us.map(|sent_us| CallStamp { caller: from, sent_us: sent_us.get() });
        let inputs = run.large_inputs();
        let wire_args = std::mem::take(&mut run.args);
        let args = ReceivedArgs::of(&*self.values, from, wire_args);
        if run.attempt > 0 {
            let is_answered = self.runner.repeat_answer(from, actor, run.id, stamp);
            if is_answered {
                return;
            }
        }
        let Some(engine) = self.link.engine() else { return };
        let id = run.id;
        let function = run.function;
        let classes = &self.hosted.classes;
        let direct = classes.direct.filter(|(direct_function, _)| *direct_function == function);
        let imported = if let Some((_, import)) = direct {
            import(args, actor, &run)
        } else if let Some(cell) = engine.actors.get(actor) {
            match classes.methods.get(&function) {
                Some(import) => import(args, cell, run),
                None => {
                    const WHY: &str =
                        "the actor runs another build, which lacks this method or has other parameters for it; \
                        to change the code of a detached actor, read its state, kill it, and create it again";
                    Err(TaskError::failed(&format!("a call to {}", cell.label()), &engine.name, WHY.into()))
                }
            }
        } else {
            let actor = actor.to_string();
            let method = "a call".to_owned();
            let reason = "it is no longer in this worker".to_owned();
            Err(TaskErrorKind::ActorUnavailable { actor, method, reason }.into())
        };
        match imported {
            // A direct call is in a mailbox already, and has neither large arguments nor checkpoints.
            Ok(imported) if direct.is_some() => {
                self.runner.answer_when_done(from, ReplyTo::Call(actor), imported, None)
            }
            Ok(imported) => {
                self.values.objects.check_inputs(&imported.task, &inputs);
                let call = imported.task.clone();
                self.runner.answer_when_done(from, ReplyTo::Call(actor), imported, sent_us);
                // The call goes to the actor only after its reply is registered. If the call ended before that, its answer would not wait
                // for its checkpoint.
                call.pass_to_actor();
            }
            Err(_) if self.hosted.is_abandoned(actor) => {}
            Err(error) => {
                let answer = match self.hosted.state.lock().ended.get(&actor).cloned() {
                    Some((reason, cause)) => WorkerToWorker::ActorDied { actor, task: id, reason, cause },
                    None => WorkerToWorker::Answer { actor, task: id, outcomes: vec![Err(error)] },
                };
                let _: Result<(), SendError> = self.peers.send(from, &answer);
            }
        }
    }

    /// Stores the description of a hosted actor. Other processes need the description for a handle to the actor.
    pub fn describe_hosted(&self, wire: WireActor, owner: ProcessId, save: StateSaver, cpus: Quantity) {
        if let Some(hosted) = self.hosted.state.lock().hosted.get_mut(&wire.id) {
            hosted.description = Some(Box::new((wire, owner, save, cpus)));
        }
    }

    /// The CPUs that the lease of a hosted actor has.
    pub(in crate::core_worker) fn cpus_of_hosted(&self, actor: ActorId) -> Option<Quantity> {
        let state = self.hosted.state.lock();
        let hosted = state.hosted.get(&actor)?;
        let (.., cpus) = hosted.description.as_deref()?;
        Some(*cpus)
    }

    /// A reference to a hosted actor that can leave this process. This may wait for the owner, which counts the handles. `None` if
    /// the actor is not hosted for a managing node.
    #[must_use]
    pub fn share_hosted(&self, actor: ActorId) -> Option<Result<Arc<RemoteActor>, TaskError>> {
        let died_error = |actor, reason: &str| {
            TaskErrorKind::ActorDied { actor, method: "a call".to_owned(), reason: reason.to_owned() }.into()
        };
        let state = self.hosted.state.lock();
        let Some(hosted) = state.hosted.get(&actor) else {
            let (reason, _) = state.ended.get(&actor)?;
            return Some(Err(died_error(actor.to_string(), reason)));
        };
        let description = hosted.description.as_deref()?;
        let (wire, owner, ..) = description.clone();
        drop(state);
        let label = wire.label.clone();
        let found = self.actors.found(wire, owner);
        Some(found.ok_or_else(|| died_error(label, "no handle to it was left")))
    }

    /// Whether this process hosts the actor for a managing node.
    #[must_use]
    pub fn hosts(&self, actor: ActorId) -> bool {
        self.hosted.contains(actor)
    }

    pub(in crate::core_worker) fn tell_actor_manager(
        &self,
        actor: ActorId,
        request: impl FnOnce(LeaseId) -> ActorRequest,
    ) {
        if let Some((managing_node, lease)) = self.hosted.lease_of(actor) {
            self.link.to_actor_manager(managing_node, request(lease));
        }
    }

    /// The state of a hosted actor is built.
    pub fn on_up(&self, actor: ActorId) {
        self.hosted.set_starting(actor, false);
        self.tell_actor_manager(actor, |lease| ActorRequest::Up(actor, lease));
    }

    /// The constructor of a hosted actor has failed, and may run again.
    pub fn on_constructor_failed(&self, actor: ActorId, reason: &str) {
        let reason = reason.to_owned();
        self.tell_actor_manager(actor, |lease| ActorRequest::ConstructorFailed { actor, lease, reason });
    }

    /// The state of a hosted actor is being built again.
    pub fn on_restarting(&self, actor: ActorId) {
        self.hosted.set_starting(actor, true);
        self.submitter.wake();
        self.tell_actor_manager(actor, |lease| ActorRequest::Restarting(actor, lease));
    }

    /// A hosted actor leaves the directory of this process. Records the reason, and returns the actor's lease.
    pub fn on_ending(&self, actor: ActorId, reason: &str, cause: Option<KnownCause>) -> Option<LeaseId> {
        let mut state = self.hosted.state.lock();
        state.ended.insert(actor, (reason.to_owned(), cause));
        state.hosted.get(&actor).map(|hosted| hosted.lease)
    }

    /// Answers the still running calls of a killed actor, since nothing interrupts a synchronous method.
    fn answer_running_calls(&self, actor: ActorId, reason: &str) {
        for (owner, call) in self.runner.receiver.take_calls(actor) {
            let method = call.head().function().to_string();
            let class = match method.split_once('.') {
                Some((class, _)) => class.to_owned(),
                None => actor.to_string(),
            };
            let error = TaskErrorKind::ActorUnavailable { actor: class, method, reason: reason.to_owned() };
            let answer = WorkerToWorker::Answer { actor, task: call.head().id, outcomes: vec![Err(error.into())] };
            let _: Result<(), SendError> = self.peers.send(owner, &answer);
        }
    }

    /// Reports the end of an actor. During a drain, first waits for the calls that the actor's `stopping` hook has made. The drain stops
    /// the next actor after this report, and that stop must not overtake those calls.
    pub(in crate::core_worker) fn report_down_after_calls(
        self: &Arc<Self>,
        actor: ActorId,
        lease: LeaseId,
        reason: &str,
        exit: Exit,
    ) {
        /// The time after which a sent call has probably reached its actor, even if no answer has arrived.
        const ANSWERS_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(3);
        let draining_engine = match exit {
            Exit::Normal => self.link.engine().filter(|engine| engine.actors.port.is_draining()),
            _ => None,
        };
        let Some(engine) = draining_engine else {
            self.on_down(actor, lease, reason, exit);
            return;
        };
        let reason = reason.to_owned();
        let host = self.clone();
        engine.call_back("the end of an actor", move |engine| {
            blocking::blocked(engine, || {
                if let Some(services) = engine.actors.port.services.get() {
                    services.flush_recipients();
                }
                // An unsent call postpones the deadline. The drain's timeout still limits the wait, since the worker ends with its job.
                let mut deadline = Instant::now() + ANSWERS_WAIT_MAX;
                shutdown::wait_until(None, || {
                    if host.actors.has_unsent_calls(actor) {
                        deadline = Instant::now() + ANSWERS_WAIT_MAX;
                    }
                    engine.is_down() || !host.actors.has_any_calls() || Instant::now() > deadline
                });
            });
            host.on_down(actor, lease, &reason, exit);
        });
    }

    /// The actor that this process has hosted under this lease is dead for good.
    pub fn on_down(&self, actor: ActorId, lease: LeaseId, reason: &str, exit: Exit) {
        let Some((managing_node, answers)) = self.hosted.remove(actor, lease) else { return };
        self.runner.send_answers(answers);
        log_label::hosts_no_more(actor);
        if exit == Exit::Normal {
            self.hosted.state.lock().departure.get_or_insert(Departure::Ended);
        }
        if exit == Exit::Killed && !self.hosted.is_abandoned(actor) {
            self.answer_running_calls(actor, reason);
        }
        let cause = self.hosted.state.lock().ended.get(&actor).and_then(|(_, cause)| cause.clone());
        let request = ActorRequest::Down { actor, lease, reason: reason.to_owned(), exit, cause };
        self.link.to_actor_manager(managing_node, request);
    }

    /// The owner of a hosted actor. The actor ends when that process ends.
    #[must_use]
    pub fn owner_of_hosted(&self, actor: ActorId) -> Option<ProcessId> {
        self.hosted.owner_of(actor)
    }
}
