//! Remote actors that this process calls, and actors that it hosts.
//!
//! An actor lives in a worker, and a node *manages* it: the node of the process that created it, or the head for a detached actor.
//! Another node takes over a detached actor if its managing node is lost. The node's actor manager
//!
//! 1. takes a lease for the actor's whole life;
//! 2. has the leased worker host it; there it runs as in an embedded runtime, with supervision;
//! 3. sends the address of the actor to all processes with a handle;
//! 4. starts the actor again in another worker when its worker is lost, from its last checkpoint if there is one.
//!
//! Callers send calls directly to the hosting worker. Handles are counted like references to objects, by an object id that belongs
//! to the actor. When the owner's last handle is dropped, the actor answers its pending calls and ends. The arguments of the
//! constructor stay with the owner as long as a restart can need them again.
//!
//! Invariants:
//!
//! - A process has one [`RemoteActor`] for each actor, so all its calls have one order.
//! - A host reports the death of each of its actors exactly once.

mod hosted;

use std::{
    any::Any,
    sync::{Arc, Weak},
    time::Instant,
};

use actinic_gcs::{
    spec::{ActorDeath, ActorInfo, ActorState},
    tables::{ActorStep, ActorWrite},
    ActorId, FunctionId, NodeId, ObjectId, TaskId,
};

use self::hosted::Hosted;
pub(super) use self::hosted::{Departure, HostedActors};
use super::{held_answers::core::HeldAnswers, task_replies::ReplyTo, CoreWorker, NoAnswer, ReceivedArgs, ReceivedTask};
use crate::{
    core_worker::actor_client::{RemoteActor, WeakRemoteActor},
    data::codec::Parts,
    error::{TaskError, TaskErrorKind},
    gcs::client::{GcsError, GcsPort},
    net::connection::SendError,
    options::Lifetime,
    protocol::{
        ActorRequest, ActorStatus, HostActor, LeaseId, NewActor, ProcessId, Query, QueryResult, RunTask, SavedAnswers,
        WireActor, WireArg, WireRef, WireValue, WorkerToNode, WorkerToWorker,
    },
    runtime::{
        actor::{is_dropping_here, AnyActor},
        blocking, log_label, shutdown,
        task::{Task, TaskEncoder, TaskHead},
        RemoteObject,
    },
    supervision::Exit,
};

/// Smaller calls through the nodes are not counted, since very many would be needed to fill a queue.
const RELAYED_BYTES_MIN: usize = 1 << 10;

/// Decodes an actor of one class and starts it in this process.
pub type ActorImporter = fn(&Arc<CoreWorker>, HostActor) -> Result<(), TaskError>;
/// Decodes a received call of one method and offers it to the actor.
pub type CallImporter = fn(ReceivedArgs<'_>, Arc<dyn AnyActor>, RunTask) -> Result<ReceivedTask, TaskError>;

/// Decodes a received call that bypasses the mailbox of the actor to which it was sent, and offers it to another actor.
pub type DirectImporter = fn(ReceivedArgs<'_>, ActorId, &RunTask) -> Result<ReceivedTask, TaskError>;

/// Encodes the state of an actor of one class for a move.
pub type StateSaver = fn(Arc<dyn AnyActor>) -> Result<Parts, String>;

/// The actor classes of this executable.
#[derive(Default)]
pub struct Classes {
    /// By constructor.
    pub actors: std::collections::BTreeMap<FunctionId, ActorImporter>,
    /// By method.
    pub methods: std::collections::BTreeMap<FunctionId, CallImporter>,
    /// The function of direct calls to entities.
    pub direct: Option<(FunctionId, DirectImporter)>,
}

/// The object id by which the handles to an actor are counted.
fn object_of(actor: ActorId) -> ObjectId {
    ObjectId::of_return(TaskId(actor.0), 0)
}

/// The status of every remote actor after the node of this process has ended.
fn node_ended(reason: &str) -> ActorStatus {
    let reason = format!("the node that this process was connected to has ended: {reason}");
    ActorStatus::Dead { exit: Exit::Failed(reason.clone()), reason, host_answers: false }
}

fn record_death(gcs: &GcsPort, info: &ActorInfo, death: ActorDeath) -> Result<(), GcsError> {
    let (actor, step) = (info.spec.id, ActorStep::Dead(death));
    match gcs.write(ActorWrite::Step { actor, incarnation: info.incarnation, step }) {
        // The managing node was faster.
        Ok(_) | Err(GcsError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// References that were sent to the managing node with a constructor's arguments or a checkpoint. Hosts register with the owners of these objects
/// themselves. So the actor's owner, which is this process, releases the managing node's references.
pub(super) struct KeptRefs {
    core: Weak<CoreWorker>,
    managing_node: ProcessId,
    objects: Vec<ObjectId>,
    /// The arguments, and those of their values that were moved to the object store.
    _kept: (Arc<dyn Any + Send + Sync>, Vec<Arc<RemoteObject>>),
}

impl KeptRefs {
    /// `objects` were registered for the managing node, and `kept` holds them.
    pub(super) fn of(core: &Arc<CoreWorker>, objects: Vec<ObjectId>, kept: Arc<dyn Any + Send + Sync>) -> Self {
        let managing_node = ProcessId::manager(core.me().node);
        Self { core: Arc::downgrade(core), managing_node, objects, _kept: (kept, Vec::new()) }
    }
}

impl Drop for KeptRefs {
    fn drop(&mut self) {
        let Some(core) = self.core.upgrade() else { return };
        let effects = core.references.on_release_all(&self.objects, self.managing_node);
        core.carry_out_refs(effects);
    }
}

impl CoreWorker {
    pub(crate) fn to_actor_manager(&self, managing_node: NodeId, request: ActorRequest) {
        self.to_node(&WorkerToNode::Actor { managing_node, request });
    }

    /// Sends a request of a caller to the node that manages the actor now.
    pub(super) fn to_manager_of(&self, actor: ActorId, owner: ProcessId, request: ActorRequest) {
        if owner.is_manager() {
            self.to_node(&WorkerToNode::DetachedActor { actor, managing_node: owner.node, request });
        } else {
            self.to_actor_manager(owner.node, request);
        }
    }

    // --- remote actors -----------------------------------------------------------------------------------------------

    /// The owner of an actor that this process creates.
    #[must_use]
    pub fn owner_of_new(&self, detached: bool) -> ProcessId {
        if detached {
            ProcessId::manager(self.link.head())
        } else {
            self.me()
        }
    }

    /// Registers a new actor with its managing node. The arguments follow with [`CoreWorker::construct`].
    pub fn declare(self: &Arc<Self>, new: NewActor, wire: WireActor) -> Arc<RemoteActor> {
        let supervised = new.options.supervisor.map(|_| new.options.clone());
        let (object, owner) = (object_of(new.spec.id), new.owner);
        let actor = RemoteActor::new(wire, (object, owner), new.options.strategy.group(), self);
        actor.on_declared(new.spec.resources.clone());
        self.actors.insert(&actor);
        if owner == self.me() {
            self.actors.on_owned(&actor);
        }
        if supervised.is_some() {
            self.actors.on_supervised(&actor, new.options.lifetime == Lifetime::Detached);
        } else if new.options.restarts.max == Some(0) {
            actor.set_built_once();
        }
        if self.is_gone() {
            // Checked after the insertion: `node_died` informs only the actors that were inserted before it.
            actor.on_place(node_ended("it has ended"));
            self.actors.on_start_over(actor.id());
        } else {
            self.to_actor_manager(actor.managing_node(), ActorRequest::Declare(Box::new(new)));
            // Only now, since commands of the supervisor must follow the declaration.
            if let Some((options, engine)) = supervised.zip(self.engine()) {
                engine.supervisor.added_remote(actor.id(), &options);
            }
        }
        actor
    }

    /// The arguments of the constructor are available: `export` encodes them. `kept` holds the objects that they refer to.
    pub fn construct(
        self: &Arc<Self>,
        actor: &Arc<RemoteActor>,
        export: impl FnOnce(&dyn TaskEncoder) -> Result<Vec<WireArg>, TaskError>,
        kept: Arc<dyn Any + Send + Sync>,
    ) {
        let managing_node = ProcessId::manager(actor.managing_node());
        let exported = self.export(managing_node, |exporter| {
            let mut args = export(exporter)?;
            let stored =
                self.make_fit(managing_node, &mut args, WireArg::values_mut, Self::argument_id(TaskId(actor.id().0)))?;
            let mut values = args.iter().flat_map(WireArg::values);
            let has_refs = values.any(|value| !value.refs.is_empty() || value.remote.is_some());
            if actor.wire().detached && has_refs {
                let message = "a detached actor outlives its creator, which owns the objects that the constructor's \
                               arguments refer to; give it their values";
                let type_name = "an argument".to_owned();
                return Err(TaskErrorKind::Codec { type_name, message: message.to_owned() }.into());
            }
            Ok((args, stored))
        });
        match exported {
            Ok((args, stored)) => {
                let refs = args.iter().flat_map(WireArg::values).flat_map(|value| &value.refs);
                let objects: Vec<ObjectId> = refs.map(|wire| wire.id).collect();
                let (core, has_refs) = (Arc::downgrade(self), !objects.is_empty());
                actor.keep(Arc::new(KeptRefs { core, managing_node, objects, _kept: (kept, stored) }), has_refs);
                self.to_actor_manager(actor.managing_node(), ActorRequest::Construct { actor: actor.id(), args });
            }
            Err(error) => actor.cannot_start(&error),
        }
    }

    /// A handle to an actor that was found by its name.
    ///
    /// `None` if the actor is ending, because no process holds a handle to it.
    #[must_use]
    pub fn found(self: &Arc<Self>, wire: WireActor, owner: ProcessId) -> Option<Arc<RemoteActor>> {
        let object = object_of(wire.id);
        if wire.detached {
            return Some(self.known_or(wire, object, owner).0);
        }
        if let Some(actor) = self.live_actor(wire.id) {
            return Some(actor);
        }
        if owner == self.me() {
            return None;
        }
        // The owner counts this process only once it has answered. Without that, the actor could end meanwhile.
        self.request_actor(Query::FindActor(wire.id), wire, object, owner).ok().flatten()
    }

    /// The actor, if it lives: pending calls keep it alive too.
    fn live_actor(&self, actor: ActorId) -> Option<Arc<RemoteActor>> {
        self.actors.find(actor).filter(|known| !known.is_ended())
    }

    /// Requests a reference to an actor from its owner. `None` if the owner refuses it.
    fn request_actor(
        self: &Arc<Self>,
        query: Query,
        wire: WireActor,
        object: ObjectId,
        owner: ProcessId,
    ) -> Result<Option<Arc<RemoteActor>>, NoAnswer> {
        match self.query(&[(owner, query)]).pop().flatten() {
            Some(QueryResult::HeldActor(Some(_))) => Ok(Some(self.receive_actor(owner, (object, owner), wire))),
            Some(_) => Ok(None),
            None => Err(NoAnswer),
        }
    }

    /// A handle that another process has sent.
    pub(super) fn receive_actor(
        self: &Arc<Self>,
        from: ProcessId,
        (object, owner): (ObjectId, ProcessId),
        wire: WireActor,
    ) -> Arc<RemoteActor> {
        if wire.detached {
            return self.known_or(wire, object, owner).0;
        }
        let mut effects = self.references.on_receive(WireRef::new(object, owner), from);
        let home = (owner == self.me()).then(|| self.references.actor(object)).flatten();
        let actor = home.unwrap_or_else(|| {
            let (actor, new) = self.known_or(wire, object, owner);
            if !new && owner != self.me() {
                // All handles of this process share one reference.
                effects.extend(self.references.on_dropped(object));
            }
            actor
        });
        // Only now: before, no handle would keep the actor alive.
        self.carry_out_refs(effects);
        actor
    }

    fn known_or(self: &Arc<Self>, wire: WireActor, object: ObjectId, owner: ProcessId) -> (Arc<RemoteActor>, bool) {
        let id = wire.id;
        let (actor, new) = self.actors.find_or_insert(id, || RemoteActor::new(wire, (object, owner), None, self));
        if new {
            self.to_manager_of(id, owner, ActorRequest::Watch(id));
        }
        (actor, new)
    }

    /// The actor, if it lives and this process has a handle, or has sent one to another process than `besides`.
    fn held_actor(&self, actor: ActorId, besides: Option<ProcessId>) -> Option<Arc<RemoteActor>> {
        let known = self.live_actor(actor)?;
        let is_held = known.has_handles() || self.references.is_lent(known.object(), besides);
        is_held.then_some(known)
    }

    /// The actor, if it lives and a handle to it exists in any process.
    pub(super) fn upgrade_actor(
        self: &Arc<Self>,
        weak: &WeakRemoteActor,
    ) -> Result<Option<Arc<RemoteActor>>, NoAnswer> {
        let (id, object, owner) = (weak.wire.id, weak.object, weak.owner);
        if self.actors.find(id).is_some_and(|known| known.is_ended()) {
            return Ok(None);
        }
        if let Some(actor) = self.held_actor(id, None) {
            return Ok(Some(actor));
        }
        if weak.wire.detached {
            // It lives without handles.
            return Ok(self.lives(id)?.then(|| self.known_or(weak.wire.clone(), object, owner).0));
        }
        if owner == self.me() {
            return Ok(None);
        }
        let has_lent = self.references.is_lent(object, None);
        self.request_actor(Query::HoldActor { actor: id, has_lent }, weak.wire.clone(), object, owner)
    }

    /// Whether a detached actor lives. Asks the control store if this process receives no status of it.
    fn lives(&self, actor: ActorId) -> Result<bool, NoAnswer> {
        // Timers end with the actor.
        if self.actors.find(actor).is_some() || self.timers_for(actor).is_some() {
            return Ok(true);
        }
        let Some(node) = self.engine().filter(|_| !self.is_gone()) else { return Ok(false) };
        let info = blocking::blocked(&node, || node.gcs.actor(actor)).map_err(|_| NoAnswer)?;
        Ok(info.is_some_and(|info| info.state != ActorState::Dead))
    }

    /// Another process has no handle to an actor of this one, and requests a reference to it. `has_lent`: it has sent a handle to a
    /// third process. Without that, its own reference can only be for calls that it waits for.
    pub(super) fn hold_actor_for(&self, from: ProcessId, actor: ActorId, has_lent: bool) -> Option<ObjectId> {
        let actor = self.held_actor(actor, (!has_lent).then_some(from))?;
        self.references.send_actor(&actor, from);
        Some(actor.object())
    }

    /// Another process has found an actor of this one by its name, and requests a reference to it.
    pub(super) fn find_actor_for(&self, from: ProcessId, actor: ActorId) -> Option<ObjectId> {
        let actor = self.live_actor(actor)?;
        self.references.send_actor(&actor, from);
        Some(actor.object())
    }

    /// The last handle of this process was dropped.
    pub(crate) fn actor_dropped(self: &Arc<Self>, actor: &RemoteActor) {
        self.actors.on_dropped(actor);
        if actor.wire().detached {
            return;
        }
        if actor.owner() == self.me() {
            actor.tell_actor_manager_to_end("no handle to it was left", true);
        } else {
            self.dropped(actor.object());
        }
    }

    /// This process requests the end of an actor.
    pub(super) fn note_end(&self, actor: ActorId, drain: bool) {
        let death = if drain { ActorDeath::OutOfScope } else { ActorDeath::Killed };
        self.actors.on_end_requested(actor, death);
    }

    /// Whether an actor of this process has no handle here, and waits for its constructor. It may end right after that.
    #[must_use]
    pub fn is_starting_unheld(&self, actor: ActorId) -> bool {
        self.actors.is_starting_unheld(actor)
    }

    /// Whether this process has ended the actor.
    #[must_use]
    pub fn has_ended(&self, actor: ActorId) -> bool {
        self.actors.requested_death(actor).is_some()
    }

    /// Lets the managing node of an actor without arguments look whether it exists. Its creator may have ended after it had registered
    /// the name; then the node frees the name.
    ///
    /// # Errors
    /// If the control store does not answer.
    pub fn check_actor(&self, gcs: &GcsPort, actor: ActorId) -> Result<(), GcsError> {
        let info = gcs.actor(actor)?.filter(|info| info.state == ActorState::DependenciesUnready);
        let owner = info.and_then(|info| info.spec.owner);
        owner.iter().for_each(|owner| self.to_actor_manager(owner.node, ActorRequest::Watch(actor)));
        Ok(())
    }

    /// Frees the name of an actor that this process has ended. The managing node writes the same, but possibly later.
    ///
    /// # Errors
    /// If the control store does not answer.
    pub fn free_name(&self, gcs: &GcsPort, actor: ActorId) -> Result<(), GcsError> {
        let Some(death) = self.actors.requested_death(actor) else { return Ok(()) };
        if let (ActorDeath::OutOfScope, Some(engine)) = (&death, self.engine()) {
            // Its `Drop` may save what the next actor with this name loads.
            engine.wait_for_drop(|| self.is_gone() || is_dropping_here(actor) || !self.actors.owns(actor));
        }
        gcs.actor(actor)?.map_or(Ok(()), |info| record_death(gcs, &info, death))
    }

    /// Frees the name of an actor that only drops its state. Returns false if the actor goes on, or does not run in any process.
    ///
    /// # Errors
    /// If the control store does not answer.
    pub fn free_name_during_drop(self: &Arc<Self>, gcs: &GcsPort, actor: ActorId) -> Result<bool, GcsError> {
        let Some(info) = gcs.actor(actor)?.filter(|info| self.has_ended_in_host(info)) else { return Ok(false) };
        record_death(gcs, &info, ActorDeath::OutOfScope).map(|()| true)
    }

    /// Returns the size of the arguments if they are large and the nodes relay them, otherwise 0.
    pub(crate) fn send_call(
        self: &Arc<Self>,
        actor: &RemoteActor,
        to: ProcessId,
        task: &Arc<dyn Task>,
        at_once: bool,
    ) -> Result<usize, TaskError> {
        let run = self.export_task(to, task)?;
        let bytes: usize = run.args.iter().flat_map(WireArg::values).map(WireValue::size_bytes).sum();
        let bytes = bytes + run.payload.len();
        // The method may drop a handle and await the end of that actor. Retries and stored values still need the arguments.
        let values = || run.args.iter().flat_map(WireArg::values);
        let releases_args = task.max_task_retries() == 0
            && values().any(|value| !value.actors.is_empty())
            && values().all(|value| value.remote.is_none());
        let frame = WorkerToWorker::Call(actor.id(), run);
        let sent = self.to_process_soon(to, &frame, at_once);
        sent.map_err(|error| super::serialize::not_sent(task.head().name(), error))?;
        self.connect_stream(&**task);
        self.repeat_cancel(to, task.head());
        if releases_args {
            task.release_args();
        }
        Ok(if bytes >= RELAYED_BYTES_MIN && self.peers.is_relayed(to) { bytes } else { 0 })
    }

    pub(crate) fn restart_at(self: &Arc<Self>, host: ProcessId, actor: ActorId, reason: String) {
        let _ = self.to_process(host, &WorkerToWorker::RestartActor(actor, reason));
    }

    /// Why a call of a remote actor has not ended.
    #[must_use]
    pub fn explain_call(&self, actor: ActorId) -> Option<String> {
        let actor = self.actors.find(actor)?;
        Some(actor.explain())
    }

    /// Asks the host of the actor to cancel a call.
    pub(super) fn cancel_call(self: &Arc<Self>, head: &TaskHead, actor: ActorId) {
        let Some(actor) = self.actors.find(actor) else { return };
        if let Some(process) = actor.process_of(head) {
            let _ = self.to_process(process, &WorkerToWorker::Cancel(head.id));
        }
    }

    /// The status of an actor has changed.
    pub(super) fn update_actor(self: &Arc<Self>, actor: ActorId, place: ActorStatus) {
        let exit = match place {
            ActorStatus::Dead { ref exit, .. } => Some(exit.clone()),
            ActorStatus::Moving { managing_node, round } => return self.pause_calls(actor, managing_node, round),
            _ => None,
        };
        if let Some(actor) = self.actors.find(actor) {
            let before = actor.place();
            actor.on_place(place.clone());
            match (before, &place) {
                (_, ActorStatus::Alive { process, .. }) => self.actors.on_host_alive(*process),
                (ActorStatus::Alive { process, .. }, ActorStatus::Dead { host_answers: true, .. })
                    if actor.load() != (0, 0) && !self.actors.await_answers(&actor, process) =>
                {
                    actor.on_host_ended();
                }
                _ => {}
            }
        }
        if place != ActorStatus::Pending {
            self.actors.on_start_over(actor);
        }

        if let Some(exit) = exit {
            self.notify_of_death(actor, &exit);
            while let Some((engine, owner)) = self.engine().zip(self.timers_for(actor)) {
                engine.actors.timers.end_on_workers(owner, &engine);
            }
            let Some(dependants) = self.actors.take_dependants(actor) else { return };
            if let Some(engine) = self.engine().filter(|_| dependants.is_supervised) {
                engine.supervisor.remote_dead(actor);
            }
            self.run_user_code(move |_| drop(dependants));
        }
    }

    /// An actor is about to move.
    fn pause_calls(self: &Arc<Self>, actor: ActorId, managing_node: NodeId, round: u32) {
        match self.actors.find(actor) {
            Some(actor) => actor.on_moving(managing_node, round),
            None => self.to_actor_manager(managing_node, ActorRequest::Paused { actor, round }),
        }
    }

    /// The own node has ended: no remote actor can be reached or watched.
    pub(super) fn all_actors_lost(self: &Arc<Self>, reason: &str) {
        let mut actors = self.actors.ids();
        actors.extend(self.timed_from(ActorId(0)).map(|(actor, _)| actor));
        for actor in actors {
            self.update_actor(actor, node_ended(reason));
        }
    }

    /// A node was lost, and with it all actors that it managed, unless they are detached.
    pub(super) fn managing_node_died(self: &Arc<Self>, node: NodeId, reason: &str) {
        let reason = format!("its managing node was lost: {reason}");
        self.queries.on_lost(|_, to| to == ProcessId::manager(node));
        let mut owners = self.actors.owners();
        owners.extend(self.timed_from(ActorId(0)));
        for (actor, owner) in owners {
            if owner.is_manager() {
                // The lost node may have taken the actor over, so the last request may be lost.
                if self.has_ended(actor) {
                    let end = ActorRequest::End { actor, reason: "it was killed".to_owned(), drain: false };
                    self.to_manager_of(actor, owner, end);
                }
                self.to_manager_of(actor, owner, ActorRequest::Watch(actor));
            } else if owner.node == node {
                let (reason, exit) = (reason.clone(), Exit::Failed(reason.clone()));
                self.on_actor_status(actor, ActorStatus::Dead { reason, exit, host_answers: false });
            }
        }
        self.abandon_hosted(|hosted| hosted.managing_node == node && !hosted.is_detached, &reason);
    }

    // --- hosted actors -----------------------------------------------------------------------------------------------

    /// Starts an actor in this process.
    pub(super) fn host(self: &Arc<Self>, host: HostActor) {
        let (actor, lease, managing_node) = (host.new.spec.id, host.lease, host.managing_node);
        log_label::hosts(actor, &host.new.spec.class_name, host.new.spec.name.as_deref());
        self.on_constructor_args(host.new.owner, &host.args);

        let held = host.new.spec.checkpoint_every.map(|_| HeldAnswers::new());

        let mut answered = SavedAnswers::default();
        host.answers.iter().cloned().for_each(|answer| answered.add(answer));
        let (is_detached, unsaved) = (host.new.owner.is_manager(), Vec::new());
        let hosted = Hosted {
            managing_node,
            lease,
            is_detached,
            unconfirmed: Default::default(),
            held,

            answered,
            unsaved,
            deferred: None,
            description: None,
        };
        self.hosted.insert(actor, hosted);
        // An actor lends its CPU while its method or constructor waits for a task.
        self.receiver.serve(lease, None, false);
        self.submitter.wake();
        let made = match self.hosted.classes.actors.get(&host.new.spec.class) {
            Some(import) => import(self, host),
            None => Err(TaskErrorKind::codec("an actor", "the worker's executable has no such class".to_owned())),
        };
        if let Err(error) = made {
            let reason = format!("its constructor failed: {error}");
            self.hosted_down(actor, lease, &reason, Exit::Failed(reason.clone()));
        }
    }

    /// The arguments of a constructor, which the managing node has sent, contain references to these objects. From now on this
    /// process has registered with their owners.
    pub fn take_over(self: &Arc<Self>, managing_node: NodeId, objects: &[ObjectId]) {
        let effects = self.references.on_sender_done(objects, ProcessId::manager(managing_node));
        self.carry_out_refs(effects);
    }

    /// The own node has taken over a detached actor. The former managing node may have missed the last reports.
    pub(super) fn on_taken_over(&self, actor: ActorId, lease: LeaseId) {
        let node = self.me().node;
        self.hosted.take_over(actor, lease, node, |request| self.to_actor_manager(node, request));
    }

    /// Ends actors without answers to their callers, which their managing node may send elsewhere.
    fn abandon_hosted(&self, is_abandoned: impl Fn(&Hosted) -> bool, reason: &str) {
        for actor in self.hosted.all_with(is_abandoned) {
            self.hosted.abandon(actor);
            self.end_hosted(actor, reason, false);
        }
    }

    pub(super) fn abandon_actor(&self, lease: LeaseId) {
        self.abandon_hosted(|hosted| hosted.lease == lease, "its managing node was lost");
    }

    /// A hosted actor continues in another process.
    pub(super) fn abandon_moved(&self, actor: ActorId, lease: LeaseId) {
        if self.hosted.lease_of(actor).is_some_and(|(_, own)| own == lease) {
            self.hosted.state.lock().departure = Some(Departure::Moved);
            self.hosted.abandon(actor);
            self.engine().and_then(|node| node.actors.get(actor)).inspect(|cell| cell.on_moved());
            self.end_hosted(actor, "it has moved to another node", false);
        }
    }

    /// Ends an actor of this process.
    pub(super) fn end_hosted(&self, actor: ActorId, reason: &str, drain: bool) {
        let Some(node) = self.engine() else { return };
        match node.actors.get(actor) {
            Some(cell) if drain => cell.handle_gone(),
            Some(cell) => cell.kill(reason),
            // The report of its end, with the cause, follows.
            None if self.hosted.has_ended(actor) => {}
            None => {
                let Some((_, lease)) = self.hosted.lease_of(actor) else { return };
                self.hosted_down(actor, lease, reason, Exit::Killed);
            }
        }
    }

    pub(super) fn restart_hosted(&self, actor: ActorId, reason: String) {
        let Some(node) = self.engine() else { return };
        if let Some(cell) = node.actors.get(actor) {
            cell.crash(reason);
            super::stuck::end_actor(self, &cell);
        }
    }

    /// Runs a call that another process has sent.
    pub(super) fn run_call(self: &Arc<Self>, from: ProcessId, actor: ActorId, mut run: RunTask) {
        let inputs = run.large_inputs();
        let args = ReceivedArgs::new(self, from, std::mem::take(&mut run.args));
        if run.attempt > 0 && self.repeat_answer(from, actor, run.id) {
            return;
        }
        let Some(node) = self.engine() else { return };
        let (id, function, classes) = (run.id, run.function, &self.hosted.classes);
        let direct = classes.direct.filter(|(direct, _)| *direct == function);
        let imported = match direct {
            Some((_, import)) => import(args, actor, &run),
            None => match (node.actors.get(actor), classes.methods.get(&function)) {
                (Some(cell), Some(import)) => import(args, cell, run),
                (None, _) => {
                    let (actor, method) = (actor.to_string(), "a call".to_owned());
                    let reason = "it is no longer in this worker".to_owned();
                    Err(TaskErrorKind::ActorUnavailable { actor, method, reason }.into())
                }
                (_, None) => Err(super::dispatch::unknown_function(&node)),
            },
        };
        match imported {
            // It is in a mailbox already, and has neither large arguments nor checkpoints.
            Ok(imported) if direct.is_some() => self.answer_when_done(from, ReplyTo::Call(actor), imported),
            Ok(imported) => {
                self.objects.check_inputs(&imported.task, &inputs);
                let call = imported.task.clone();
                self.answer_when_done(from, ReplyTo::Call(actor), imported);
                // Only now: a call that ended before would be answered at once, without its checkpoint.
                call.pass_to_actor();
            }
            Err(_) if self.hosted.is_abandoned(actor) => {}
            Err(error) => {
                let answer = match self.hosted.state.lock().ended.get(&actor) {
                    Some(reason) => WorkerToWorker::ActorDied { actor, task: id, reason: reason.to_string() },
                    None => WorkerToWorker::Answer { actor, task: id, outcomes: vec![Err(error)] },
                };
                let _: Result<(), SendError> = self.to_process(from, &answer);
            }
        }
    }

    /// Keeps what other processes need of a hosted actor to have a handle to it.
    pub fn describe_hosted(&self, wire: WireActor, owner: ProcessId, save: StateSaver) {
        if let Some(hosted) = self.hosted.state.lock().hosted.get_mut(&wire.id) {
            hosted.description = Some(Box::new((wire, owner, save)));
        }
    }

    /// A reference to a hosted actor that can leave this process. This may wait for the owner, which counts the handles. `None` if
    /// the actor is not hosted for a managing node.
    #[must_use]
    pub fn share_hosted(self: &Arc<Self>, actor: ActorId) -> Option<Result<Arc<RemoteActor>, TaskError>> {
        let died = |actor, reason: &str| {
            TaskErrorKind::ActorDied { actor, method: "a call".to_owned(), reason: reason.to_owned() }.into()
        };
        let state = self.hosted.state.lock();
        let Some(hosted) = state.hosted.get(&actor) else {
            return state.ended.get(&actor).map(|reason| Err(died(actor.to_string(), reason)));
        };
        let (wire, owner, _) = *hosted.description.clone()?;
        drop(state);
        let label = wire.label.clone();
        Some(self.found(wire, owner).ok_or_else(|| died(label, "no handle to it was left")))
    }

    /// Whether this process hosts the actor for a managing node.
    #[must_use]
    pub fn hosts(&self, actor: ActorId) -> bool {
        self.hosted.contains(actor)
    }

    pub(super) fn tell_actor_manager(&self, actor: ActorId, request: impl FnOnce(LeaseId) -> ActorRequest) {
        if let Some((managing_node, lease)) = self.hosted.lease_of(actor) {
            self.to_actor_manager(managing_node, request(lease));
        }
    }

    /// The state of a hosted actor is built.
    pub fn hosted_up(&self, actor: ActorId) {
        self.hosted.set_starting(actor, false);
        self.tell_actor_manager(actor, |lease| ActorRequest::Up(actor, lease));
    }

    /// The constructor of a hosted actor has failed, and may run again.
    pub fn hosted_constructor_failed(&self, actor: ActorId, reason: &str) {
        let reason = reason.to_owned();
        self.tell_actor_manager(actor, |lease| ActorRequest::ConstructorFailed { actor, lease, reason });
    }

    /// The state of a hosted actor is being built again.
    pub fn hosted_restarting(&self, actor: ActorId) {
        self.hosted.set_starting(actor, true);
        self.submitter.wake();
        self.tell_actor_manager(actor, |lease| ActorRequest::Restarting(actor, lease));
    }

    /// A hosted actor leaves the directory of this process. Returns its lease.
    pub fn hosted_ends(&self, actor: ActorId, reason: &str) -> Option<LeaseId> {
        let mut state = self.hosted.state.lock();
        state.ended.insert(actor, reason.into());
        state.hosted.get(&actor).map(|hosted| hosted.lease)
    }

    /// Answers the calls of a killed actor that still run: nothing interrupts a synchronous method.
    fn answer_running_calls(&self, actor: ActorId, reason: &str) {
        let Some(core) = self.engine().and_then(|node| Self::of(&node)) else { return };
        for (owner, call) in self.receiver.take_calls(actor) {
            let method = call.head().function().to_string();
            let class = method.split_once('.').map_or_else(|| actor.to_string(), |(class, _)| class.to_owned());
            let error = TaskErrorKind::ActorUnavailable { actor: class, method, reason: reason.to_owned() };
            let answer = WorkerToWorker::Answer { actor, task: call.head().id, outcomes: vec![Err(error.into())] };
            let _: Result<(), SendError> = core.to_process(owner, &answer);
        }
    }

    /// A drain stops the next actor after this report. That stop must not overtake the calls of the hook `stopping`.
    pub(super) fn report_down_after_calls(&self, actor: ActorId, lease: LeaseId, reason: &str, exit: Exit) {
        /// This long after the last call has left, those without an answer have probably arrived.
        const ANSWERS_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(3);
        let Some(engine) = self.engine().filter(|engine| exit == Exit::Normal && engine.actors.port.is_draining())
        else {
            return self.hosted_down(actor, lease, reason, exit);
        };
        let reason = reason.to_owned();
        engine.call_back("the end of an actor", move |engine| {
            let Some(core) = Self::of(engine) else { return };
            blocking::blocked(engine, || {
                engine.actors.port.services.get().inspect(|services| services.flush_recipients());
                // The timeout of the drain limits this wait, since the worker ends with its job.
                let mut until = Instant::now() + ANSWERS_WAIT_MAX;
                shutdown::wait_until(None, || {
                    if core.actors.has_unsent_calls(actor) {
                        until = Instant::now() + ANSWERS_WAIT_MAX;
                    }
                    engine.is_down() || !core.has_calls() || Instant::now() > until
                });
            });
            core.hosted_down(actor, lease, &reason, exit);
        });
    }

    /// The actor that this process has hosted under this lease is dead for good.
    pub fn hosted_down(&self, actor: ActorId, lease: LeaseId, reason: &str, exit: Exit) {
        let Some((managing_node, answers)) = self.hosted.remove(actor, lease) else { return };
        self.send_answers(answers);
        log_label::hosts_no_more(actor);
        if exit == Exit::Normal {
            self.hosted.state.lock().departure.get_or_insert(Departure::Ended);
        }
        if exit == Exit::Killed && !self.hosted.is_abandoned(actor) {
            self.answer_running_calls(actor, reason);
        }
        let request = ActorRequest::Down { actor, lease, reason: reason.to_owned(), exit };
        self.to_actor_manager(managing_node, request);
    }
}
