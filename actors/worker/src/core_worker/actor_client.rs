//! Handles to actors of other processes.
//!
//! All handles of a process to one actor share one [`RemoteActor`]. Its [`core`] orders the calls, and this module sends them.
//!
//! Invariants:
//!
//! - Calls leave in the order in which they were made, also when several threads make them: one thread at a time carries out
//!   effects, and it holds no lock meanwhile. If that thread blocks while it encodes a call's arguments, another thread continues
//!   ([`EffectQueue`]).
//! - An actor lives at least as long as any of its [`RemoteActor`]s, unless it is killed. A [`WeakRemoteActor`] does not keep it alive.

pub mod core;
mod kept_args;
mod overflow;
mod placement;
pub(super) mod shared;
mod table;
mod timers;

use std::{
    any::Any,
    num::NonZeroU64,
    sync::{
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        Arc, OnceLock, Weak,
    },
    time::{Duration, UNIX_EPOCH},
};

use actinic_actors_base::{
    error::{KnownCause, TaskError, TaskErrorKind},
    sorted::SortedSet,
    supervision::Exit,
};
use actinic_actors_engine::runtime::{
    actor::caller_queue::CallerQueue,
    blocking, context,
    engine::Engine,
    task::{Task, TaskHead, TaskState},
};
use actinic_actors_wire::protocol::{ActorRequest, ActorStatus, ProcessId, WireActor, WorkerToWorker};
use actinic_gcs::{spec::ActorDeath, ActorId, NodeId, ObjectId, PlacementGroupId, ResourceSet, TaskId};
use parking_lot::{Mutex, MutexGuard};

use self::{
    core::{effect_queue::EffectQueue, ActorCallCore, ActorCallEffect, CallLimits, QueuedCall},
    kept_args::KeptArgs,
    placement::KnownPlacement,
};
use super::{
    next_work,
    ports::ValueEvents,
    user_code::{is_node_reader, RunsUserCode},
    NoAnswer,
};

pub use self::table::ActorClient;

/// A callback for an actor's death. It gets an error if the exit is unknown.
pub(crate) type OnDeath = Box<dyn FnOnce(Result<Exit, TaskError>) + Send>;

#[derive(Clone)]
pub struct PendingCall {
    task: Arc<dyn Task>,
    caller: TaskId,
    /// Keeps the actor alive until the call is answered.
    actor: Arc<RemoteActor>,
    /// Whether the sender of the call has already claimed the task.
    is_claimed: bool,
    /// The time of the call's [stamp](actinic_actors_wire::protocol::CallStamp), once it has one.
    sent_us: Option<NonZeroU64>,
}

/// The time for a stamp. It exceeds all earlier ones of this process, even if the clock goes back.
fn next_stamp_us() -> Option<NonZeroU64> {
    static LATEST_US: AtomicU64 = AtomicU64::new(0);
    let now_us = UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_micros() as u64);
    LATEST_US.fetch_max(now_us, Ordering::Relaxed);
    NonZeroU64::new(LATEST_US.fetch_add(1, Ordering::Relaxed) + 1)
}

impl PendingCall {
    pub(super) fn into_task(self) -> Arc<dyn Task> {
        self.task
    }
}

impl QueuedCall for PendingCall {
    fn id(&self) -> TaskId {
        self.task.head().id
    }

    fn caller(&self) -> TaskId {
        self.caller
    }

    fn ready(&self) {
        if !self.is_claimed {
            self.task.head().mark_queued();
        }
    }

    fn claim(&self) -> bool {
        self.is_claimed || self.task.head().claim()
    }

    fn on_send(&mut self) {
        if self.sent_us.is_none() && self.task.max_task_retries() > 0 && self.is_exclusive() {
            self.sent_us = next_stamp_us();
        }
    }

    fn is_over(&self) -> bool {
        !self.is_claimed && self.task.head().state() == TaskState::Done
    }

    fn lacks_arguments(&self) -> bool {
        self.task.head().state() == TaskState::Waiting
    }

    fn is_exclusive(&self) -> bool {
        self.task.is_exclusive()
    }

    fn is_essential(&self) -> bool {
        self.task.head().is_essential()
    }

    fn put_back(&self) -> bool {
        !self.is_claimed && self.task.head().put_back()
    }

    fn was_lost(&self) -> bool {
        self.task.head().attempts() > 0
    }

    fn try_again(&self, has_started: bool) -> bool {
        let head = self.task.head();
        let has_retry = head.retries() < self.task.max_task_retries() && !head.is_cancelled();
        if !has_retry {
            return false;
        }
        let engine = self.actor.client.upgrade().and_then(|client| client.link.engine());
        if let Some(engine) = engine {
            engine.observer.on_call_retried(head);
        }
        if has_started || self.was_lost() {
            head.mark_requeued();
        } else {
            head.mark_suspect();
        }
        true
    }
}

struct Inner {
    core: ActorCallCore<PendingCall>,
    effects: EffectQueue<PendingCall>,
    /// The calls that were withdrawn because the mailbox had no room for them in time.
    overdue: SortedSet<TaskId>,
}

/// The pause between two checks of whether a process that reads slowly has room for further calls.
const CROWDED_PAUSE: Duration = Duration::from_millis(2);

/// A reference to an actor in another process. It does not keep the actor alive.
#[derive(Clone)]
pub struct WeakRemoteActor {
    pub(super) wire: WireActor,
    pub(super) object: ObjectId,
    pub(super) owner: ProcessId,
    client: Weak<ActorClient>,
}

impl WeakRemoteActor {
    /// The actor, if it lives and a handle to it exists in any process. If this process has no handle, it asks the actor's owner.
    ///
    /// # Errors
    /// If the owner does not answer.
    pub fn upgrade(&self) -> Result<Option<Arc<RemoteActor>>, NoAnswer> {
        let Some(client) = self.client.upgrade() else { return Ok(None) };
        client.upgrade_actor(self)
    }
}

/// An actor that lives in another process.
pub struct RemoteActor {
    wire: WireActor,
    /// The reference that counts the handles to the actor.
    object: ObjectId,
    owner: ProcessId,
    /// The placement group in which the actor was created, if this process is the owner.
    group: Option<PlacementGroupId>,
    client: Weak<ActorClient>,
    /// Identifies the actor's engine by address. The comparison changes no reference count.
    port: Weak<dyn ValueEvents>,
    /// Whether any process reads more slowly than this one sends.
    may_be_crowded: Arc<AtomicBool>,
    /// The cause for the errors of calls, once the actor is dead.
    cause_of_end: OnceLock<KnownCause>,
    /// The number of handles in this process. Unanswered calls also keep the actor alive, but do not count as handles.
    handles: AtomicUsize,
    inner: Mutex<Inner>,
    /// Whether this process has told the actor to stop.
    is_stopping: AtomicBool,
    /// Whether this process has created the actor, or has received the actor's status.
    has_status: AtomicBool,
    /// The threads of this process that wait for room for another call.
    callers: CallerQueue,
    /// The constructor's arguments, if this process is the owner.
    kept: Mutex<KeptArgs>,
    placement: Mutex<KnownPlacement>,
}

actinic_actors_base::thread_safe!(RemoteActor {
    wire,
    object,
    owner,
    group,
    port,
    client,
    may_be_crowded,
    cause_of_end,
    handles,
    inner,
    is_stopping,
    has_status,
    callers,
    kept,
    placement
});

impl RemoteActor {
    pub(crate) fn new(
        wire: WireActor,
        (object, owner): (ObjectId, ProcessId),
        group: Option<PlacementGroupId>,
        client: &Arc<ActorClient>,
    ) -> Arc<Self> {
        let calls = ActorCallCore::new(CallLimits::of(&wire));
        let inner = Inner { core: calls, effects: EffectQueue::default(), overdue: SortedSet::new() };
        Arc::new(Self {
            wire,
            object,
            owner,
            group,
            client: Arc::downgrade(client),
            port: client.values.port.clone(),
            may_be_crowded: client.peers.poller().crowded_flag(),
            cause_of_end: OnceLock::new(),
            handles: AtomicUsize::new(0),
            inner: Mutex::new(inner),
            is_stopping: AtomicBool::new(false),
            has_status: AtomicBool::new(false),
            callers: CallerQueue::default(),
            kept: Mutex::default(),
            placement: Mutex::default(),
        })
    }

    #[must_use]
    pub fn id(&self) -> ActorId {
        self.wire.id
    }

    /// A reference that does not keep the actor alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakRemoteActor {
        WeakRemoteActor { wire: self.wire.clone(), object: self.object, owner: self.owner, client: self.client.clone() }
    }

    /// A handle was created in this process.
    pub fn add_handle(&self) {
        self.handles.fetch_add(1, Ordering::Relaxed);
    }

    /// A handle of this process is about to be dropped.
    pub fn remove_handle(&self) {
        self.handles.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn has_handles(&self) -> bool {
        self.handles.load(Ordering::Relaxed) > 0
    }

    /// The description of the actor that travels with a handle to another process.
    #[must_use]
    pub fn wire(&self) -> &WireActor {
        &self.wire
    }

    /// The client of this process, while it is connected.
    #[must_use]
    pub fn client(&self) -> Option<Arc<ActorClient>> {
        self.client.upgrade()
    }

    /// The engine of this handle, while it runs.
    #[must_use]
    pub fn engine(&self) -> Option<Arc<Engine>> {
        let client = self.client()?;
        let engine = client.link.engine()?;
        if engine.is_down() {
            return None;
        }
        Some(engine)
    }

    /// As [`RemoteActor::engine`], but `None` if the handle belongs to `engine`. A process can have several engines.
    #[must_use]
    #[inline]
    pub fn engine_other_than(&self, engine: &Engine) -> Option<Arc<Engine>> {
        let is_own = engine.config.cluster.as_ref().is_some_and(|port| std::ptr::addr_eq(&**port, self.port.as_ptr()));
        if is_own {
            return None;
        }
        self.engine()
    }

    pub fn object(&self) -> ObjectId {
        self.object
    }

    pub(crate) fn owner(&self) -> ProcessId {
        self.owner
    }

    #[must_use]
    pub fn managing_node(&self) -> NodeId {
        self.owner.node
    }

    /// This process has created the actor, so it need not wait for a status.
    pub(crate) fn on_declared(&self, demand: ResourceSet) {
        self.placement.lock().demand = demand;
        self.has_status.store(true, Ordering::Release);
    }

    /// Records that the actor never restarts.
    pub(crate) fn set_built_once(&self) {
        self.kept.lock().set_built_once();
    }

    /// Keeps the arguments of the constructor as long as a start can need them.
    pub(crate) fn keep(&self, args: Arc<dyn Any + Send + Sync>, has_refs: bool) {
        self.kept.lock().keep(args, has_refs);
    }

    /// Submits a call that the task `caller` made. `ready` tells whether its arguments are available.
    pub fn call(self: &Arc<Self>, task: Arc<dyn Task>, caller: TaskId, ready: bool) {
        self.submit(PendingCall { task, caller, actor: self.clone(), is_claimed: false, sent_us: None }, ready);
    }

    /// Submits a task that this thread has claimed. Later, either [`Task::settle`] or [`Task::on_unanswered`] is called exactly once.
    pub fn forward(self: &Arc<Self>, task: Arc<dyn Task>, caller: TaskId) {
        self.submit(PendingCall { task, caller, actor: self.clone(), is_claimed: true, sent_us: None }, true);
    }

    /// A call of `caller` no longer waits for its arguments: they are available, or it was cancelled.
    pub fn call_ready(self: &Arc<Self>, call: &TaskHead, caller: TaskId) {
        call.mark_queued();
        self.decide(|core, effects| core.on_ready(caller, effects));
    }

    /// Tells the host not to start these calls. Calls that have already started run to their end.
    pub(super) fn withdraw(self: &Arc<Self>, calls: &[TaskId]) {
        self.decide(|core, effects| core.on_withdrawn(calls, effects));
    }

    /// A call of this actor was cancelled, perhaps before it was sent.
    pub fn on_cancelled_call(&self, call: &TaskHead) {
        // The removed calls are dropped without the lock, since their destructors run user code.
        let removed = self.inner.lock().core.on_cancelled(call.id);
        drop(removed);
    }

    /// Ends the actor: at once, or with `drain` after its pending calls.
    pub fn end(self: &Arc<Self>, reason: &str, drain: bool) {
        if !drain {
            self.decide(|core, effects| core.on_kill(reason, effects));
        }
        self.tell_actor_manager_to_end(reason, drain);
    }

    /// This process tells the actor to stop. The managing node then no longer restarts the actor.
    pub fn on_stop(&self) {
        let was_stopping = self.is_stopping.swap(true, Ordering::AcqRel);
        if !was_stopping && let Some(client) = self.client.upgrade() {
            client.link.to_manager_of(self.id(), self.owner, ActorRequest::Stopping(self.id()));
        }
    }

    /// Whether this process has told the actor to stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Fails the unsent and all later calls of this process, since the actor is about to end.
    pub(super) fn refuse_calls(self: &Arc<Self>, reason: &str) {
        self.decide(|core, effects| core.on_kill(reason, effects));
    }

    /// An argument of the constructor is an error, or cannot be encoded.
    pub(super) fn cannot_start(self: &Arc<Self>, error: &TaskError) {
        let actor = self.id();
        let reason = format!("its constructor failed: {error}");
        self.decide(|core, effects| core.on_kill(&reason, effects));
        if let Some(client) = self.client.upgrade() {
            client.on_end_requested(actor, ActorDeath::CreationFailed { message: reason.clone() });
            client.link.to_actor_manager(self.managing_node(), ActorRequest::CannotStart { actor, reason });
        }
    }

    /// Frees the name of the actor, which this process has killed. The managing node also frees the name, but a task that is submitted
    /// now could look the name up before the node has done so.
    pub fn free_name(&self) {
        let Some(client) = self.client.upgrade() else { return };
        if !self.wire.is_named || client.link.is_gone() {
            return;
        }
        let Some(engine) = client.link.engine() else { return };
        let freed = blocking::briefly_blocked(&engine, || client.free_name(&engine.gcs, self.id()));
        if let Err(error) = freed {
            tracing::info!(actor = self.wire.label, %error, "the name of a killed actor is not free yet");
        }
    }

    pub(crate) fn tell_actor_manager_to_end(&self, reason: &str, drain: bool) {
        if let Some(client) = self.client.upgrade() {
            let death = if drain { ActorDeath::OutOfScope } else { ActorDeath::Killed };
            client.on_end_requested(self.id(), death);
            let request = ActorRequest::End { actor: self.id(), reason: reason.to_owned(), drain };
            client.link.to_manager_of(self.id(), self.owner, request);
        }
    }

    /// Restarts the actor: its state is dropped and built again.
    pub fn restart(&self, reason: &str) {
        let Some(client) = self.client.upgrade() else { return };
        match self.place() {
            ActorStatus::Alive { process, .. } => client.restart_at(process, self.id(), reason.to_owned()),
            _ => client.link.to_manager_of(self.id(), self.owner, ActorRequest::Restart(self.id(), reason.to_owned())),
        }
    }

    /// Calls `on_death` once the actor is dead for good.
    pub fn on_death(&self, on_death: OnDeath) {
        let Some(client) = self.client.upgrade() else { return };
        client.watch(self, on_death);
        // Checked after the insertion, since a death or a shutdown handles only the callbacks that are registered at that moment.
        if let ActorStatus::Dead { exit, reason, cause, .. } = self.place() {
            client.notify_of_death(self.id(), exit, reason, cause);
        } else if client.link.engine().is_none_or(|engine| engine.is_down()) {
            client.drop_watches();
        }
    }

    /// Whether the actor is dead, or this process has killed it.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        self.inner.lock().core.is_ended()
    }

    /// Whether calls can be sent to the actor now.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.inner.lock().core.is_alive()
    }

    /// Whether the actor's status is known. It is unknown for a moment after the first handle has arrived in this process.
    #[must_use]
    pub fn has_status(&self) -> bool {
        self.has_status.load(Ordering::Acquire)
    }

    /// Whether the actor has not started yet.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        matches!(self.inner.lock().core.place(), ActorStatus::Pending)
    }

    /// Whether the actor waits for a restart, or its first constructor has failed.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        matches!(self.inner.lock().core.place(), ActorStatus::Unavailable { .. })
    }

    /// The last known status.
    pub(crate) fn place(&self) -> ActorStatus {
        self.inner.lock().core.place().clone()
    }

    /// The numbers of queued calls and of calls in flight.
    #[must_use]
    pub fn load(&self) -> (usize, usize) {
        self.inner.lock().core.load()
    }

    /// Whether any call of this process is queued or in flight.
    pub(super) fn has_calls(&self) -> bool {
        let (waiting, under_way) = self.load();
        waiting > 0 || under_way > 0
    }

    /// Why a call of this actor has not ended.
    #[must_use]
    pub fn explain(&self) -> String {
        let inner = self.inner.lock();
        let (waiting, under_way) = inner.core.load();
        let place = match inner.core.place() {
            ActorStatus::Pending => match &self.placement.lock().unschedulable {
                Some(reason) => format!("it has not started yet ({reason})"),
                None => "it has not started yet".to_owned(),
            },
            ActorStatus::Alive { process, .. } => format!("it is in worker {process}"),
            ActorStatus::Moving { .. } => "it moves to another node".to_owned(),
            ActorStatus::Unavailable { reason } => format!("it is unavailable ({reason}) and is being restarted"),
            ActorStatus::Dead { reason, .. } => format!("it is dead ({reason})"),
        };
        format!("actor `{}`: {place}; {waiting} calls of this process wait, {under_way} are under way", self.wire.label)
    }

    // --- events ------------------------------------------------------------------------------------------------------

    /// No node can take the actor at present.
    pub(super) fn on_unschedulable(&self, reason: String) {
        self.placement.lock().unschedulable = Some(reason);
    }

    /// The actor's status has changed.
    pub(crate) fn on_place(self: &Arc<Self>, place: ActorStatus) {
        if let ActorStatus::Dead { cause: Some(cause), .. } = &place {
            self.cause_of_end.get_or_init(|| cause.clone());
        }
        let kept = self.kept.lock().on_status(&place);
        self.placement.lock().unschedulable = None;
        self.decide(|core, effects| core.on_place(place, effects));
        self.has_status.store(true, Ordering::Release);
        if let Some(kept) = kept
            && let Some(client) = self.client.upgrade()
        {
            client.run_user_code(move |_| drop(kept));
        }
    }

    /// The host of this dead actor has ended.
    pub(super) fn on_host_ended(self: &Arc<Self>) {
        self.decide(ActorCallCore::on_host_ended);
    }

    /// A call was answered. Returns the call if it was in flight. The answer can lead to a report of a pause, or to the next call.
    fn on_answer(self: &Arc<Self>, call: TaskId) -> Option<PendingCall> {
        let mut inner = self.inner.lock();
        let answered = inner.core.on_answer(call);
        let is_next_alone = inner.core.is_next_alone();
        self.report_pause(inner);
        if is_next_alone && let Some(client) = self.client.upgrade() {
            let actor = self.clone();
            client.on_worker_thread(move |_| actor.decide(ActorCallCore::send_alone));
        }
        answered
    }

    /// The actor is about to move.
    pub(super) fn on_moving(&self, managing_node: NodeId, round: u32) {
        self.placement.lock().may_have_moved = true;
        let mut inner = self.inner.lock();
        // The status `Moving` has no effects.
        inner.core.on_place(ActorStatus::Moving { managing_node, round }, &mut Vec::new());
        self.report_pause(inner);
    }

    /// If the actor is about to move and no call is in flight, tells the managing node once that the calls are paused.
    fn report_pause(&self, mut inner: MutexGuard<'_, Inner>) {
        let Some((managing_node, round)) = inner.core.take_pause() else { return };
        drop(inner);
        if let Some(client) = self.client.upgrade() {
            client.link.to_actor_manager(managing_node, ActorRequest::Paused { actor: self.id(), round });
        }
    }

    /// Drops the arguments of a call in flight, which can then never be sent again.
    pub(super) fn release_args(&self, call: &dyn Task) {
        let is_in_flight = self.inner.lock().core.on_args_released(call.head().id);
        if is_in_flight {
            call.release_args();
        }
    }

    /// The host is about to end, and has not started these calls.
    pub(super) fn on_not_started(&self, calls: Vec<TaskId>) {
        self.inner.lock().core.on_not_started(calls);
    }

    /// The host has not run a call, because the actor had ended.
    pub(super) fn on_not_run(self: &Arc<Self>, call: TaskId, reason: &str, cause: Option<KnownCause>) {
        if let Some(cause) = cause {
            self.cause_of_end.get_or_init(|| cause);
        }
        self.decide(|core, effects| core.on_not_run(call, reason, effects));
    }

    /// The process that runs `call`, if the call was sent and has no answer yet.
    pub(crate) fn process_of(&self, call: &TaskHead) -> Option<ProcessId> {
        match self.inner.lock().core.place() {
            ActorStatus::Alive { process, .. } if call.state() == TaskState::Running => Some(*process),
            _ => None,
        }
    }

    // --- effects -----------------------------------------------------------------------------------------------------

    /// Passes an event to the core. This thread or another one then carries out the resulting effects.
    fn decide(
        self: &Arc<Self>,
        event: impl FnOnce(&mut ActorCallCore<PendingCall>, &mut Vec<ActorCallEffect<PendingCall>>),
    ) {
        let mut inner = self.inner.lock();
        let Inner { core, effects, .. } = &mut *inner;
        core.set_crowded(self.is_crowded(core));
        let must_carry_out = effects.push_with(|effects| event(core, effects));
        if !must_carry_out {
            return;
        }
        if is_node_reader()
            && let Some(client) = self.client.upgrade()
        {
            drop(inner);
            let actor = self.clone();
            client.run_user_code(move |_| actor.carry_out_all(actor.inner.lock()));
        } else {
            self.carry_out_all(inner);
        }
    }

    /// Carries out queued effects until none is left, or until another thread takes over.
    fn carry_out_all<'a>(self: &'a Arc<Self>, mut inner: MutexGuard<'a, Inner>) {
        while let Some(effect) = inner.effects.pop() {
            let is_outdated = match &effect {
                ActorCallEffect::Send { number, .. } => !inner.core.is_current(*number),
                _ => false,
            };
            drop(inner);
            if is_outdated {
                drop(effect);
                inner = self.inner.lock();
                continue;
            }
            let caller = match &effect {
                ActorCallEffect::Send { call, .. } => Some(call.caller),
                _ => None,
            };
            let further_work = match effect {
                ActorCallEffect::Send { process, call, at_once, .. } => {
                    let PendingCall { task, actor, sent_us, .. } = call;
                    let further_calls = shared::FurtherCalls(actor, caller);
                    next_work::run_before(further_calls, move || self.send(process, &task, sent_us, at_once))
                }
                other => {
                    let further_calls = shared::FurtherCalls(self.clone(), None);
                    next_work::run_before(further_calls, || self.carry_out(other))
                }
            };
            inner = self.inner.lock();
            // `run_before` returns the further work, unless a wait in the effect has handed that work over.
            let has_waited = further_work.is_none();
            if has_waited {
                let may_continue = inner.effects.on_waited(caller_to_hold(caller));
                if !may_continue {
                    return;
                }
            }
        }
    }

    /// Whether the actor's process reads more slowly than this one sends.
    fn is_crowded(&self, calls: &ActorCallCore<PendingCall>) -> bool {
        if !self.may_be_crowded.load(Ordering::Relaxed) {
            return false;
        }
        let Some(client) = self.client.upgrade() else { return false };
        let ActorStatus::Alive { process, .. } = calls.place() else { return false };
        client.peers.is_crowded(*process)
    }

    /// Sends waiting calls, if the actor's process has room for them.
    fn send_waiting(self: &Arc<Self>) {
        self.decide(|core, effects| core.on_room(effects));
    }

    /// This thread is about to wait in the middle of an effect, so a worker thread continues with the next effects. `caller` is set if
    /// the effect sends a call.
    pub(super) fn leave_to_others(self: &Arc<Self>, caller: Option<TaskId>) {
        let needs_other_thread = self.inner.lock().effects.on_wait(caller_to_hold(caller));
        if !needs_other_thread {
            return;
        }
        let actor = self.clone();
        match self.client.upgrade() {
            Some(client) => client.on_worker_thread(move |_| actor.carry_out_all(actor.inner.lock())),
            None => self.carry_out_all(self.inner.lock()),
        }
    }

    fn send(self: &Arc<Self>, process: ProcessId, task: &Arc<dyn Task>, sent_us: Option<NonZeroU64>, at_once: bool) {
        let sent = match self.client.upgrade() {
            Some(client) => client.send_call(self, process, task, sent_us, at_once),
            None => Err(super::disconnected()),
        };
        match sent {
            Ok(0) => {}
            Ok(relayed_bytes) => self.inner.lock().core.on_relayed(task.head().id, relayed_bytes),
            Err(error) => {
                // No answer comes for a call that was not sent, so the call is removed from the calls in flight here.
                drop(self.on_answer(task.head().id));
                task.clone().on_unanswered(error);
            }
        }
    }

    /// Carries out an effect that sends no call.
    fn carry_out(self: &Arc<Self>, effect: ActorCallEffect<PendingCall>) {
        let label = &self.wire.label;
        match effect {
            ActorCallEffect::Send { .. } => {}
            ActorCallEffect::SendFurther => self.send_waiting(),
            ActorCallEffect::Withdraw(process, calls) => {
                let message = WorkerToWorker::WithdrawCalls(self.id(), calls);
                if let Some(client) = self.client.upgrade() {
                    let at_once = true;
                    let _ = client.peers.send_soon(process, &message, at_once);
                }
            }
            ActorCallEffect::AwaitRoom => {
                let Some(client) = self.client.upgrade() else { return };
                let actor = self.clone();
                client.peers.spawn(async move {
                    tokio::time::sleep(CROWDED_PAUSE).await;
                    actor.send_waiting();
                });
            }
            ActorCallEffect::Dead(call, reason) => {
                let method = call.task.head().name().to_owned();
                let error = match call.task.head().attempts() {
                    0 => TaskErrorKind::ActorDied { actor: label.clone(), method, reason },
                    _ => TaskErrorKind::ActorUnavailable { actor: label.clone(), method, reason },
                };
                call.task.on_unanswered(TaskError::from(error).with_known_cause(self.cause_of_end.get().cloned()));
            }
            ActorCallEffect::Unavailable(call, reason) => {
                let method = call.task.head().name().to_owned();
                let error = TaskErrorKind::ActorUnavailable { actor: label.clone(), method, reason };
                call.task.on_unanswered(error.into());
            }
            ActorCallEffect::Full(call) => {
                let head = call.task.head();
                let limit = self.wire.max_pending_calls;
                let error = no_room(label.clone(), head.name().to_owned(), limit, head.attempts());
                call.task.on_unanswered(error.into());
            }
            ActorCallEffect::AwaitAnswers => {
                let Some(client) = self.client.upgrade() else { return };
                let actor = Arc::downgrade(self);
                let delivery = client.link.delivery();
                client.peers.spawn(async move {
                    delivery.await;
                    if let Some(actor) = actor.upgrade() {
                        actor.decide(|core, effects| core.on_answers_overdue(effects));
                    }
                });
            }
        }
    }
}

/// The error of a call for which the queue has no room. After an earlier attempt, the call may have run in part.
fn no_room(actor: String, method: String, limit: usize, attempts: u32) -> TaskErrorKind {
    if attempts == 0 {
        return TaskErrorKind::PendingCallsLimitExceeded { actor, method, limit };
    }
    let reason = "a newer call took its place in the full mailbox".to_owned();
    TaskErrorKind::ActorUnavailable { actor, method, reason }
}

/// The caller to hold back: its next calls wait until its current call is sent. `None` if this thread runs the caller's own code.
fn caller_to_hold(caller: Option<TaskId>) -> Option<TaskId> {
    caller.filter(|caller| !context::runs_caller(*caller))
}

impl ActorClient {
    /// Runs the callbacks for an actor's death on worker threads. Without an engine they are dropped.
    pub(super) fn notify_of_death(&self, actor: ActorId, exit: Exit, reason: String, cause: Option<KnownCause>) {
        let exit = match cause {
            Some(cause @ KnownCause::ForgottenExit) => {
                Err(cause.of(TaskErrorKind::ActorDied { actor: actor.to_string(), method: "watch".to_owned(), reason }))
            }
            _ => Ok(exit),
        };
        let callbacks = self.on_dead(actor);
        let Some(engine) = self.link.engine() else { return };
        for on_death in callbacks {
            let exit = exit.clone();
            engine.call_program("on_death", move |_| on_death(exit));
        }
    }
}

impl Drop for RemoteActor {
    fn drop(&mut self) {
        let Some(client) = self.client.upgrade() else { return };
        client.actor_dropped(self);
        if let Some(kept) = self.kept.get_mut().take() {
            client.run_user_code(move |_| drop(kept));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_displaced_call_is_safe_to_retry_only_if_it_never_ran() {
        let error_after = |attempts| TaskError::from(no_room("Counter".to_owned(), "add".to_owned(), 1, attempts));
        let never_ran = error_after(0);
        assert!(matches!(never_ran.kind(), TaskErrorKind::PendingCallsLimitExceeded { limit: 1, .. }));
        assert!(never_ran.is_safe_to_retry());
        let may_have_run = error_after(1);
        assert!(matches!(may_have_run.kind(), TaskErrorKind::ActorUnavailable { .. }));
        assert!(!may_have_run.is_safe_to_retry());
    }
}
