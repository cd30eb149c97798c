//! Remote actors that this process calls, and actors that it hosts.
//!
//! An actor lives in a worker, and a node *manages* it: the node of the process that created it, or the head for a detached actor.
//! Another node takes over a detached actor if its managing node is lost. The node's actor manager
//!
//! 1. takes a lease for the actor's whole life;
//! 2. tells the leased worker to host the actor, which runs there as in an embedded runtime, with supervision;
//! 3. sends the address of the actor to all processes with a handle;
//! 4. starts the actor again in another worker when its worker is lost, from its last checkpoint if there is one.
//!
//! Callers send calls directly to the hosting worker. Handles are counted like references to objects, by an object id that belongs
//! to the actor. When the owner's last handle is dropped, the actor answers its pending calls and ends. The arguments of the
//! constructor stay with the owner as long as a restart can need them again.
//!
//! Invariants:
//!
//! - A process has one [`RemoteActor`] for each actor, so all its calls to that actor have a single order.
//! - A host reports the death of each of its actors exactly once.

pub(super) mod host;
mod hosted;

use std::{any::Any, num::NonZeroU64, sync::Arc};

use actinic_actors_base::{
    data::codec::Parts,
    error::{TaskError, TaskErrorKind},
    options::Lifetime,
    sorted::SortedMap,
    supervision::Exit,
};
use actinic_actors_engine::runtime::{
    actor::{is_dropping_here, AnyActor},
    backlog, blocking,
    received::{CallImporter, DirectImporter},
    task::{Task, TaskEncoder, TaskHead},
};
use actinic_actors_wire::{
    gcs::client::{GcsError, GcsPort},
    protocol::{
        ActorRequest, ActorStatus, NewActor, ProcessId, Query, QueryResult, WireActor, WireArg, WireRef, WireValue,
        WorkerToNode, WorkerToWorker,
    },
};
use actinic_gcs::{
    spec::{ActorDeath, ActorInfo, ActorState},
    tables::{ActorStep, ActorWrite},
    ActorId, FunctionId, NodeId, ObjectId, TaskId,
};

use self::host::ActorHost;
use super::{
    actor_client::{shared::KeptRefs, ActorClient, RemoteActor, WeakRemoteActor},
    remote_connections::DeferredEvent,
    serialize::Values,
    user_code::RunsUserCode,
    ActorImporter, NoAnswer,
};

pub(super) use self::hosted::{Departure, HostedActors};

/// Relayed calls below this size are not counted, since very many of them would be needed to fill a queue.
const RELAYED_BYTES_MIN: usize = 1 << 10;

/// Encodes the state of an actor of one class for a move.
pub type StateSaver = fn(Arc<dyn AnyActor>) -> Result<Parts, String>;

/// The actor classes of this executable.
#[derive(Default)]
pub struct Classes {
    /// The importers of actors, by the id of the constructor.
    pub actors: SortedMap<FunctionId, ActorImporter>,
    /// The importers of calls, by the id of the method.
    pub methods: SortedMap<FunctionId, CallImporter>,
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
    ActorStatus::Dead { exit: Exit::Failed(reason.clone()), reason, cause: None, host_answers: false }
}

fn record_death(gcs: &GcsPort, info: &ActorInfo, death: ActorDeath) -> Result<(), GcsError> {
    let actor = info.spec.id;
    let step = ActorStep::Dead(death);
    match gcs.write(ActorWrite::Step { actor, incarnation: info.incarnation, step }) {
        // A refusal means that the managing node has recorded the death first.
        Ok(_) | Err(GcsError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

impl ActorClient {
    /// Registers a new actor with its managing node. The arguments follow with [`ActorClient::construct`].
    pub fn declare(self: &Arc<Self>, new: NewActor, wire: WireActor) -> Arc<RemoteActor> {
        let supervised_options = if new.options.supervisor.is_some() { Some(new.options.clone()) } else { None };
        let object = object_of(new.spec.id);
        let owner = new.owner;
        let actor = RemoteActor::new(wire, (object, owner), new.options.strategy.group(), self);
        actor.on_declared(new.spec.resources.clone());
        self.insert(&actor);
        if owner == self.link.me() {
            self.on_owned(&actor);
        }
        if supervised_options.is_some() {
            self.on_supervised(&actor, new.options.lifetime == Lifetime::Detached);
        } else if new.options.restarts.max == Some(0) {
            actor.set_built_once();
        }
        if self.link.is_gone() {
            // Checked after the insertion: `node_died` informs only the actors that were inserted before it.
            actor.on_place(node_ended("it has ended"));
            self.on_start_over(actor.id());
        } else {
            self.link.to_actor_manager(actor.managing_node(), ActorRequest::Declare(Box::new(new)));
            // The supervisor is told only now, since its commands must follow the declaration.
            if let Some(options) = supervised_options
                && let Some(engine) = self.link.engine()
            {
                engine.supervisor.added_remote(actor.id(), &options);
            }
        }
        actor
    }

    /// The arguments of the constructor are available. `export` encodes them, and `kept` holds the objects that the arguments refer to.
    pub fn construct(
        self: &Arc<Self>,
        actor: &Arc<RemoteActor>,
        export: impl FnOnce(&dyn TaskEncoder) -> Result<Vec<WireArg>, TaskError>,
        kept: Arc<dyn Any + Send + Sync>,
    ) {
        let managing_node = ProcessId::manager(actor.managing_node());
        let exported = self.values.export(managing_node, |exporter| {
            let mut args = export(exporter)?;
            let argument_id = Values::argument_id(TaskId(actor.id().0));
            let stored = self.values.make_fit(managing_node, &mut args, WireArg::values_mut, argument_id)?;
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
                let client = Arc::downgrade(self);
                let has_refs = !objects.is_empty();
                let kept_refs = KeptRefs { client, managing_node, objects, _kept: (kept, stored) };
                actor.keep(Arc::new(kept_refs), has_refs);
                self.link.to_actor_manager(actor.managing_node(), ActorRequest::Construct { actor: actor.id(), args });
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
            let (actor, _) = self.find_or_watch(wire, object, owner);
            return Some(actor);
        }
        if let Some(actor) = self.live_actor(wire.id) {
            return Some(actor);
        }
        if owner == self.link.me() {
            return None;
        }
        // Wait for the owner's answer: until the owner counts this process, the actor could end at any time.
        let requested = self.request_actor(Query::FindActor(wire.id), wire, object, owner);
        requested.unwrap_or(None)
    }

    /// The actor, if it lives and this process has a handle or an unanswered call to it.
    fn live_actor(&self, actor: ActorId) -> Option<Arc<RemoteActor>> {
        self.find(actor).filter(|known| !known.is_ended())
    }

    /// Requests a reference to an actor from its owner. `None` if the owner refuses it.
    fn request_actor(
        self: &Arc<Self>,
        query: Query,
        wire: WireActor,
        object: ObjectId,
        owner: ProcessId,
    ) -> Result<Option<Arc<RemoteActor>>, NoAnswer> {
        let mut answers = self.queries.query(&[(owner, query)]);
        let Some(answer) = answers.pop().flatten() else { return Err(NoAnswer) };
        let QueryResult::HeldActor(Some(_)) = answer else { return Ok(None) };
        let actor = self.receive_actor(owner, (object, owner), wire);
        Ok(Some(actor))
    }

    /// A handle that another process has sent.
    pub(super) fn receive_actor(
        self: &Arc<Self>,
        from: ProcessId,
        (object, owner): (ObjectId, ProcessId),
        wire: WireActor,
    ) -> Arc<RemoteActor> {
        if wire.detached {
            let (actor, _) = self.find_or_watch(wire, object, owner);
            return actor;
        }
        let mut effects = self.values.references.on_receive(WireRef::new(object, owner), from);
        let is_own = owner == self.link.me();
        let actor = if is_own
            && let Some(shared) = self.values.references.actor(object)
            && let Some(actor) = RemoteActor::of_shared(shared)
        {
            actor
        } else {
            let (actor, is_new) = self.find_or_watch(wire, object, owner);
            if !is_new && !is_own {
                // All handles of this process share one reference.
                effects.extend(self.values.references.on_dropped(object));
            }
            actor
        };
        // The effects are carried out only after the handle exists. Before that, nothing would keep the actor alive.
        self.values.carry_out_refs(effects);
        actor
    }

    /// Returns the actor, and whether it is new to this process. For a new actor, this process subscribes to the status.
    fn find_or_watch(
        self: &Arc<Self>,
        wire: WireActor,
        object: ObjectId,
        owner: ProcessId,
    ) -> (Arc<RemoteActor>, bool) {
        let id = wire.id;
        let (actor, is_new) = self.find_or_insert(id, || RemoteActor::new(wire, (object, owner), None, self));
        if is_new {
            self.link.to_manager_of(id, owner, ActorRequest::Watch(id));
        }
        (actor, is_new)
    }

    /// The actor, if it lives and is held: this process has a handle to it, or has sent a handle to a process other than `besides`.
    fn held_actor(&self, actor: ActorId, besides: Option<ProcessId>) -> Option<Arc<RemoteActor>> {
        let known = self.live_actor(actor)?;
        let is_held = known.has_handles() || self.values.references.is_lent(known.object(), besides);
        if is_held {
            Some(known)
        } else {
            None
        }
    }

    /// The actor, if it lives and a handle to it exists in any process.
    pub(super) fn upgrade_actor(
        self: &Arc<Self>,
        weak: &WeakRemoteActor,
    ) -> Result<Option<Arc<RemoteActor>>, NoAnswer> {
        let id = weak.wire.id;
        let object = weak.object;
        let owner = weak.owner;
        if self.find(id).is_some_and(|known| known.is_ended()) {
            return Ok(None);
        }
        if let Some(actor) = self.held_actor(id, None) {
            return Ok(Some(actor));
        }
        if weak.wire.detached {
            // A detached actor lives without handles.
            let is_alive = self.lives(id)?;
            if !is_alive {
                return Ok(None);
            }
            let (actor, _) = self.find_or_watch(weak.wire.clone(), object, owner);
            return Ok(Some(actor));
        }
        if owner == self.link.me() {
            return Ok(None);
        }
        let has_lent = self.values.references.is_lent(object, None);
        self.request_actor(Query::HoldActor { actor: id, has_lent }, weak.wire.clone(), object, owner)
    }

    /// Whether a detached actor lives. Asks the control store if this process does not receive the actor's status.
    fn lives(&self, actor: ActorId) -> Result<bool, NoAnswer> {
        // A timer shows that the actor lives, since timers end with their actor.
        if self.find(actor).is_some() || self.timers_for(actor).is_some() {
            return Ok(true);
        }
        let Some(engine) = self.link.engine() else { return Ok(false) };
        if self.link.is_gone() {
            return Ok(false);
        }
        let info = blocking::blocked(&engine, || engine.gcs.actor(actor)).map_err(|_| NoAnswer)?;
        Ok(info.is_some_and(|info| info.state != ActorState::Dead))
    }

    /// The process `from` has no handle to an actor of this process, and requests a reference. `has_lent` tells whether `from` has sent a
    /// handle to a third process. If not, any reference that `from` still has serves only its unanswered calls.
    pub(super) fn hold_actor_for(&self, from: ProcessId, actor: ActorId, has_lent: bool) -> Option<ObjectId> {
        let besides = if has_lent { None } else { Some(from) };
        let actor = self.held_actor(actor, besides)?;
        self.values.references.send_actor(&(actor.clone() as _), from);
        Some(actor.object())
    }

    /// Another process has found an actor of this process by name, and requests a reference to the actor.
    pub(super) fn find_actor_for(&self, from: ProcessId, actor: ActorId) -> Option<ObjectId> {
        let actor = self.live_actor(actor)?;
        self.values.references.send_actor(&(actor.clone() as _), from);
        Some(actor.object())
    }

    /// The last handle of this process was dropped.
    pub(crate) fn actor_dropped(&self, actor: &RemoteActor) {
        self.on_dropped(actor);
        if actor.wire().detached {
            return;
        }
        if actor.owner() == self.link.me() {
            let drain = true;
            actor.tell_actor_manager_to_end("no handle to it was left", drain);
        } else {
            self.values.dropped(actor.object());
        }
    }

    /// Whether this process has ended the actor.
    #[must_use]
    pub fn has_ended(&self, actor: ActorId) -> bool {
        self.requested_death(actor).is_some()
    }

    /// Makes the managing node check whether an actor exists, if the constructor's arguments have not arrived. The creator may have
    /// ended after it registered the actor's name. In that case the node frees the name.
    ///
    /// # Errors
    /// If the control store does not answer.
    pub fn check_actor(&self, gcs: &GcsPort, actor: ActorId) -> Result<(), GcsError> {
        let Some(info) = gcs.actor(actor)? else { return Ok(()) };
        if info.state == ActorState::DependenciesUnready
            && let Some(owner) = &info.spec.owner
        {
            self.link.to_actor_manager(owner.node, ActorRequest::Watch(actor));
        }
        Ok(())
    }

    /// Frees the name of an actor that this process has ended. The managing node also records the death, but possibly later.
    ///
    /// # Errors
    /// If the control store does not answer.
    pub fn free_name(&self, gcs: &GcsPort, actor: ActorId) -> Result<(), GcsError> {
        let Some(death) = self.requested_death(actor) else { return Ok(()) };
        if matches!(death, ActorDeath::OutOfScope)
            && let Some(engine) = self.link.engine()
        {
            // Wait for the actor's `Drop`, which may save data that the next actor with this name loads.
            engine.wait_for_drop(|| self.link.is_gone() || is_dropping_here(actor) || !self.owns(actor));
        }
        let Some(info) = gcs.actor(actor)? else { return Ok(()) };
        record_death(gcs, &info, death)
    }

    /// Sends a call. Returns the size of the arguments if they are large and the nodes relay them, otherwise 0.
    pub(crate) fn send_call(
        &self,
        actor: &RemoteActor,
        to: ProcessId,
        task: &Arc<dyn Task>,
        sent_us: Option<NonZeroU64>,
        at_once: bool,
    ) -> Result<usize, TaskError> {
        let run = self.submitter.export_task(to, task)?;
        let values = || run.args.iter().flat_map(WireArg::values);
        let args_bytes: usize = values().map(WireValue::size_bytes).sum();
        let bytes = args_bytes + run.payload.len();
        // A call keeps its arguments, so that it can be sent again if its host ends before starting it. It releases them if they would
        // double a backlog, or contain handles: the method may drop a handle and await the end of that actor. A retry or a stored value
        // needs them in any case.
        let doubles_backlog = args_bytes >= backlog::COUNTED_BYTES_MIN && backlog::is_over_budget();
        let releases_args = (doubles_backlog || values().any(|value| !value.actors.is_empty()))
            && task.max_task_retries() == 0
            && values().all(|value| value.remote.is_none());
        let frame = WorkerToWorker::Call(actor.id(), run, sent_us);
        let sent = self.peers.send_soon(to, &frame, at_once);
        sent.map_err(|error| super::serialize::not_sent(task.head().name(), error))?;
        self.submitter.connect_stream(&**task);
        self.submitter.repeat_cancel(to, task.head());
        if releases_args {
            actor.release_args(&**task);
        }
        let is_counted = bytes >= RELAYED_BYTES_MIN && self.peers.is_relayed(to);
        Ok(if is_counted { bytes } else { 0 })
    }

    pub(crate) fn restart_at(&self, host: ProcessId, actor: ActorId, reason: String) {
        let _ = self.peers.send(host, &WorkerToWorker::RestartActor(actor, reason));
        self.link.send(&WorkerToNode::Forced(host));
    }

    /// Why a call of a remote actor has not ended.
    #[must_use]
    pub fn explain_call(&self, actor: ActorId) -> Option<String> {
        let actor = self.find(actor)?;
        Some(actor.explain())
    }

    /// Asks the host of the actor to cancel a call.
    pub(super) fn cancel_call(&self, head: &TaskHead, actor: ActorId) {
        if head.is_withdrawn() {
            self.withdraw_call(head, actor);
        }
        let Some(actor) = self.find(actor) else { return };
        if let Some(process) = actor.process_of(head) {
            if head.is_withdrawn() {
                // The method must see the withdrawal before the cancel. The withdrawal above may be sent later, by another thread.
                let _ = self.peers.send(process, &WorkerToWorker::WithdrawCalls(actor.id(), vec![head.id]));
            }
            self.submitter.send_cancel(process, head);
        }
    }

    /// The status of an actor has changed.
    pub(super) fn update_actor(self: &Arc<Self>, actor: ActorId, place: ActorStatus) {
        self.end_move(actor, &place);
        if let ActorStatus::Moving { managing_node, round } = place {
            self.pause_calls(actor, managing_node, round);
            return;
        }
        if let Some(actor) = self.find(actor) {
            let previous_place = actor.place();
            actor.on_place(place.clone());
            if let ActorStatus::Alive { process, .. } = place {
                self.on_host_alive(process);
            } else if let ActorStatus::Dead { host_answers: true, .. } = place
                && let ActorStatus::Alive { process: host, .. } = previous_place
                && actor.has_calls()
            {
                let host_lives = self.await_answers(&actor, host);
                if !host_lives {
                    actor.on_host_ended();
                }
            }
        }
        if place != ActorStatus::Pending {
            self.on_start_over(actor);
        }

        if let ActorStatus::Dead { exit, reason, cause, .. } = place {
            self.notify_of_death(actor, exit, reason, cause);
            // An ended timer leaves the table, so this loop stops once the actor has no timers left.
            while let Some(engine) = self.link.engine()
                && let Some(owner) = self.timers_for(actor)
            {
                engine.actors.timers.end_on_workers(owner, &engine);
            }
            let Some(dependants) = self.take_dependants(actor) else { return };
            if dependants.is_supervised
                && let Some(engine) = self.link.engine()
            {
                engine.supervisor.remote_dead(actor);
            }
            self.run_user_code(move |_| drop(dependants));
        }
    }

    /// An actor is about to move.
    fn pause_calls(&self, actor: ActorId, managing_node: NodeId, round: u32) {
        match self.find(actor) {
            Some(actor) => actor.on_moving(managing_node, round),
            None => self.link.to_actor_manager(managing_node, ActorRequest::Paused { actor, round }),
        }
    }

    /// This process's node has ended: no remote actor can be reached or watched.
    pub(super) fn all_actors_lost(self: &Arc<Self>, reason: &str) {
        let mut actors = self.ids();
        actors.extend(self.timed_from(ActorId(0)).map(|(actor, _)| actor));
        for actor in actors {
            self.update_actor(actor, node_ended(reason));
        }
    }

    /// Whether any call of this process to an actor or an entity has no answer.
    pub(super) fn has_any_calls(&self) -> bool {
        if self.has_calls() {
            return true;
        }
        let Some(engine) = self.link.engine() else { return false };
        let Some(services) = engine.actors.port.services.get() else { return false };
        services.has_entity_calls()
    }

    /// The status of an actor has changed. If the actor's host has ended, the status is applied after the host's last answers are read.
    pub(super) fn on_actor_status(self: &Arc<Self>, actor: ActorId, place: ActorStatus) {
        let host = match self.find(actor).map(|known| known.place()) {
            Some(ActorStatus::Alive { process, .. }) => Some(process),
            _ => None,
        };
        let due_status = self.peers.ends().on_status(actor, host, place);
        if let Some(status) = due_status {
            self.apply_actor_status(actor, status);
        }
    }

    pub(super) fn apply_actor_status(self: &Arc<Self>, actor: ActorId, place: ActorStatus) {
        self.peers.forget_status(actor);
        let is_reachable = match &place {
            ActorStatus::Alive { process, endpoints } => {
                self.peers.reach_or_connect(*process, endpoints, || DeferredEvent::Actor(actor, place.clone()))
            }
            _ => true,
        };
        if is_reachable {
            self.update_actor(actor, place);
        }
    }

    pub(super) fn on_actor_unschedulable(&self, actor: ActorId, reason: String) {
        tracing::warn!("{reason}");
        self.link.log_output.say(format!("(actinic) {reason}\n"));
        if let Some(actor) = self.find(actor) {
            actor.on_unschedulable(reason);
        }
        self.on_start_over(actor);
    }
}

impl ActorHost {
    /// Frees the name of an actor that has ended and is only dropping its state. Returns false if the actor still lives, or does not run
    /// in any process.
    ///
    /// # Errors
    /// If the control store does not answer.
    pub fn free_name_during_drop(&self, gcs: &GcsPort, actor: ActorId) -> Result<bool, GcsError> {
        let Some(info) = gcs.actor(actor)? else { return Ok(false) };
        if !self.has_ended_in_host(&info) {
            return Ok(false);
        }
        record_death(gcs, &info, ActorDeath::OutOfScope)?;
        Ok(true)
    }
}
