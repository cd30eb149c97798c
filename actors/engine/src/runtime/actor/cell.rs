//! One actor of a class. The cell applies the decisions of the actor's [mailbox](super::mailbox) to the actor's state.
//!
//! Invariants:
//! - The lock of the state is never contended, since the mailbox never starts a call that would wait for the lock. The lock exists only
//!   because the compiler cannot prove this.
//! - The state is built and dropped in turns on worker threads, since both run user code.

mod admission;
mod call_log;
mod checkpoints;
mod constructor;
mod hooks;
mod life;
pub(crate) mod long_reads;
mod overflow;
mod post;
mod running;
mod saving;
mod state;
mod turn;

use std::{
    any::{Any, TypeId},
    cell::RefCell,
    sync::{atomic::Ordering, Arc, Weak},
    time::Duration,
};

use actinic_gcs::{ActorId, FunctionId, TaskId};
use bytes::Bytes;
use futures::future::BoxFuture;

use actinic_actors_base::{
    data::codec::Parts,
    error::{KnownCause, TaskError, TaskErrorKind},
    options::ActorOptions,
    panics::Panic,
    supervision::{DeadLetterReason, Exit},
    sync::BriefMutex,
};
use actinic_actors_wire::protocol::WireArg;
use parking_lot::RwLock;

use self::{
    admission::Admission,
    checkpoints::Checkpoints,
    constructor::Constructor,
    running::{RunningCalls, TurnSignals},
};
pub use self::{
    call_log::{is_replaying, replaying},
    hooks::{Companion, Extras, Hooks, OnChildDeath},
    life::life_of,
    long_reads::BlockedWrite,
    state::{AnyState, StateCodec, StateSlot, OWN_STATE},
};
use super::{
    arbiter::OwnArbiter,
    mailbox::{Access, ActorPhase, MailboxCore, Offer},
    timer::{Tick, TimerHandle, TimerOwner},
};
use crate::runtime::{
    context,
    engine::Engine,
    run_queue::Work,
    task::{Object, Task, TaskHead},
};

/// The maximum number of steps in a turn, after which the worker thread does other work. A step is one call, or a batch of exclusive calls.
const TURN_BUDGET: usize = 256;

/// The maximum number of exclusive calls in a batch.
const TURN_BATCH: usize = 64;

/// The maximum length of the stored text of a constructor's failure.
const FAILURE_CHARS_MAX: usize = 1_024;

/// The reason in the errors of calls to an actor that was stopped.
const STOPPED: &str = "it was stopped";

/// Properties of a method, from the macro.
#[derive(Debug)]
pub struct MethodInfo {
    pub name: &'static str,
    /// The concurrency group.
    pub group: Option<&'static str>,
    /// Whether the method takes `&mut self`.
    pub exclusive: bool,
    /// Whether the method is `async`.
    pub is_async: bool,
}

/// How a call ended.
pub enum Ran {
    /// The call has a result: a value or an error.
    Done,
    /// The call panicked. Its result is still open.
    Crashed(Box<Panic>),
}

/// The state of an actor. `None` while it is not built.
pub type StateLock<A> = Arc<RwLock<Option<A>>>;

/// The state on which a synchronous method runs.
pub enum StateRef<'a> {
    Exclusive(&'a mut dyn Any),
    Shared(&'a dyn Any),
}

impl StateRef<'_> {
    /// The same access, for a shorter time.
    pub fn reborrow(&mut self) -> StateRef<'_> {
        match self {
            Self::Exclusive(state) => StateRef::Exclusive(&mut **state),
            Self::Shared(state) => StateRef::Shared(*state),
        }
    }

    #[must_use]
    pub fn shared(&self) -> &dyn Any {
        match self {
            Self::Exclusive(state) => &**state,
            Self::Shared(state) => *state,
        }
    }
}

/// A call to an actor.
pub trait Call: Task {
    fn method(&self) -> &'static MethodInfo;
    /// The task that made the call.
    fn caller(&self) -> TaskId;
    /// Runs a synchronous method. `this` refers to the same call; the few calls that end later clone it.
    fn run(&self, this: &Arc<dyn Call>, state: StateRef<'_>) -> Ran;
    /// Starts an `async` method. It holds the lock of the state until it ends, and fills its own result slot.
    fn start(self: Arc<Self>, state: Arc<dyn AnyState>) -> BoxFuture<'static, ()>;
}

/// The constructor. Creates the state.
pub type Factory = Box<dyn Fn() -> Result<Box<dyn Any>, TaskError> + Send + Sync>;

/// Functions that save and load the state.
pub struct CheckpointFns<A> {
    /// The number of calls between two checkpoints.
    pub every: u64,
    pub save: fn(&A) -> Result<Parts, String>,
    pub load: fn(&Parts) -> Result<A, String>,
    pub replay: Replay,
}

/// Runs a logged call of this method on the state.
pub type Replay = fn(Arc<dyn AnyState>, FunctionId, Vec<WireArg>) -> Result<(), String>;

/// Reports the end of an actor.
pub type OnGone = Box<dyn FnOnce() + Send>;

/// The part of an [`ActorCell`] that the other components use.
pub trait AnyActor: Send + Sync {
    fn id(&self) -> ActorId;
    /// The class, and the actor's name if it has one.
    fn label(&self) -> &str;
    /// The options of the actor.
    fn options(&self) -> &ActorOptions;
    /// The phase of its life.
    fn phase(&self) -> ActorPhase;
    fn into_cell(self: Arc<Self>) -> Arc<ActorCell>;
    /// Whether a call must wait until all running calls have ended.
    fn awaits_all_calls(&self) -> bool;
    /// The call on `&mut self` that waits for an `async` call on `&self`, if there is one.
    fn blocked_write(&self) -> Option<BlockedWrite> {
        None
    }
    /// The number of the latest call.
    fn latest_call(&self) -> u64;
    /// The number of waiting and of running calls.
    fn load(&self) -> (usize, usize);
    /// The cycle of waits that would arise if this thread waited for room in the full mailbox. `None` if another call can start meanwhile.
    fn cycle_through_mailbox(&self) -> Option<Vec<String>>;
    /// The index in `frames` of the call or constructor that keeps every other call from starting. `frames` holds the tasks of this thread.
    fn runs_alone_in(&self, frames: &[(TaskId, &'static str)]) -> Option<usize>;
    /// The constructor, as a task.
    fn creation(self: Arc<Self>) -> Arc<dyn Task>;
    /// The owner of the timers that the actor's start sets now, for this actor or another one. The owner is the step of the start that
    /// is running: the constructor, or else the replay or the hook `started`.
    fn running_start(&self) -> TimerOwner;
    /// The timers that end with the present life, such as those of the hook `started`. They do not prevent a move.
    fn timers_of_life(&self) -> Vec<TimerHandle>;
    /// Called when a copy of the state continues in another process. The hook `stopping` must then not act on the local state.
    fn on_moved(&self);
    /// Ends the timers that the constructor has started.
    fn end_constructor_timers(&self);
    /// The reason for the constructor's latest failure. `None` after a success.
    fn constructor_failure(&self) -> Option<String>;
    /// Sets the cause for the errors of calls, in case the actor dies of a failure in its present life.
    fn set_cause_of_end(&self, cause: Option<KnownCause>);
    fn cause_of_end(&self) -> Option<KnownCause>;
    /// Records how the actor has ended for good. Its handles can outlive the record of the supervisor.
    fn set_exit(&self, exit: Exit);
    fn exit(&self) -> Option<Exit>;
    /// Drops the state and builds it again, once no call runs.
    fn rebuild(self: Arc<Self>);
    /// Ends the current life without a failed call. Returns `false` if the life has already ended by a crash, which is reported
    /// separately.
    fn take_down(self: Arc<Self>) -> bool;
    /// Ends the current life like a crash, so that the actor restarts by its policy. No effect if there is no state.
    fn crash(&self, reason: String);
    /// Records that the current life has done work outside of calls. This resets the back-off of the next restart.
    fn on_served(&self);
    /// Whether the latest life has completed a call, or has done work outside of calls.
    fn has_served(&self) -> bool;
    /// Ends the actor: every waiting call gets `reason` as its error. [`AnyActor::clear`] drops the state.
    fn die(self: Arc<Self>, reason: &str);
    /// Drops the state of a dead actor once no call runs. This happens on a worker thread, or on this thread if `here` is set. The
    /// caller sets `here` if no worker thread is left.
    fn clear(self: Arc<Self>, here: bool);
    /// Calls `on_gone` once the state of a dead actor is dropped. If a call is still running, `on_gone` is called at once, since that
    /// call may take any amount of time.
    fn when_gone(&self, on_gone: OnGone);
    /// Calls `after_drop` once the actor is dead and its state is dropped, however long that takes. The callback must not run user code.
    fn after_drop(&self, after_drop: OnGone);
    /// Whether a handle to the actor exists.
    fn is_held(&self) -> bool;
    /// Whether the actor is dead or will certainly end: it was killed, or has no handle and no call, or has crashed without restarts.
    fn is_ending(&self) -> bool;
    /// Whether the actor was ended by a kill, rather than by a crash or a clean stop.
    fn is_killed(&self) -> bool;
    /// Whether the actor ends after it has answered all calls: it was stopped, or no handle is left.
    fn ends_in_order(&self) -> bool;
    /// Whether the current life is barred from starting calls, because it has crashed, or is being restarted or ended. Takes no lock.
    fn is_taken_down(&self) -> bool;
    /// Whether [`AnyActor::crash`] has ended the latest life.
    fn is_restarted(&self) -> bool;
    /// The calls that run, or the constructor.
    fn running_calls(&self) -> Vec<TaskId>;
    /// Prevents any further call from starting, since the actor is about to end.
    fn refuse_calls(&self);
    /// Ends the actor now, whatever its restart policy.
    fn kill(&self, reason: &str);
    /// A handle was dropped. After the last handle is gone, the actor answers all waiting calls and then ends.
    fn handle_gone(self: Arc<Self>);
    /// Refuses further calls. The actor ends once it has answered the waiting calls, regardless of its handles and its restart policy.
    fn stop(self: Arc<Self>);
    /// Refuses further calls, unless a call is waiting or running. If the result is `true`, the caller must call [`AnyActor::stop`] next.
    fn close_if_idle(&self) -> bool;
    /// Adds `change` to the backlog: the accepted messages that wait outside of the mailbox. A stop waits for them.
    fn change_backlog(self: Arc<Self>, change: i32);
    /// Lets a stop proceed without waiting for the backlog, since no life will run those messages.
    fn abandon_backlog(self: Arc<Self>);
    /// The callback for the death of an actor that this one has created, if its class has that hook.
    fn child_watcher(self: Arc<Self>) -> Option<OnChildDeath>;
    /// The component that has created the actor for its own purposes.
    fn companion(&self) -> Option<Arc<dyn Companion>>;
    /// Calls `tick` after `period`, and repeatedly if `repeat` is set, until `tick` returns `false` or the actor is dead.
    fn start_timer(self: Arc<Self>, period: Duration, repeat: bool, tick: Tick) -> TimerHandle;
    /// Runs a tick of a timer that the actor has set itself, and returns whether the timer goes on. If the actor is ending or
    /// `must_end` is set, the tick runs only while an accepted call is running.
    fn run_own_tick(&self, must_end: bool, tick: &dyn Fn() -> bool) -> bool;
}

/// How the methods of an actor use its state, and in which order they run.
struct MethodRules {
    /// Whether synchronous `&self` methods run one at a time.
    one_reader: bool,
    /// Whether synchronous `&self` methods without a concurrency group run one at a time, beside other calls.
    separates_synchronous: bool,
    has_async_readers: bool,
}

impl MethodRules {
    fn of(options: &ActorOptions, has_async_readers: bool) -> Self {
        Self {
            // Synchronous `&self` methods run concurrently only if the options set a limit explicitly.
            one_reader: options.max_concurrency.is_none_or(|limit| limit <= 1) && options.concurrency_groups.is_empty(),
            separates_synchronous: options.separates_synchronous(has_async_readers),
            has_async_readers,
        }
    }

    /// Whether a call of this method runs with no other call beside it.
    fn runs_alone(&self, method: &MethodInfo) -> bool {
        method.exclusive || (self.one_reader && !self.has_async_readers)
    }

    #[inline(always)]
    fn access_of(&self, method: &MethodInfo) -> Access {
        if method.exclusive && method.is_async {
            Access::ExclusiveAsync
        } else if method.exclusive {
            Access::Exclusive
        } else if method.is_async {
            Access::Shared
        } else if self.one_reader {
            Access::Reader
        } else if self.separates_synchronous && method.group.is_none() {
            Access::Serial
        } else {
            Access::Shared
        }
    }
}

struct Inner {
    core: MailboxCore<Arc<dyn Call>>,
    /// The first call of the running batch.
    first: Option<Weak<dyn Call>>,
    /// `None` until the first failure, the first tick of a timer, or the actor's end. This keeps an idle actor small.
    life_end: Option<Box<LifeEnd>>,
}

#[derive(Default)]
struct LifeEnd {
    died_of: Option<Box<str>>,
    /// See [`AnyActor::set_cause_of_end`].
    known_cause: Option<KnownCause>,
    exit: Option<Exit>,
    /// How often the constructor has failed since the last success, and the last reason.
    constructor_failures: Option<(u32, String)>,
    /// Called when the state of the dead actor is dropped.
    on_gone: Option<OnGone>,
    /// As `on_gone`, but never called while a call runs.
    after_drop: Vec<OnGone>,
    admission: Admission,
}

impl Inner {
    fn life_end(&mut self) -> &mut LifeEnd {
        self.life_end.get_or_insert_default()
    }

    fn died_of(&self) -> Option<&str> {
        self.life_end.as_ref()?.died_of.as_deref()
    }

    fn on_constructed(&mut self, failure: Option<&str>) {
        // The record is removed after a success, too. Only a failure writes a new one.
        let earlier_record = self.life_end.as_mut().and_then(|life_end| life_end.constructor_failures.take());
        let earlier_failures = earlier_record.map_or(0, |(times, _)| times);
        if let Some(reason) = failure {
            let reason = reason.chars().take(FAILURE_CHARS_MAX).collect();
            self.life_end().constructor_failures = Some((earlier_failures.saturating_add(1), reason));
        }
    }
}

/// An actor of any class.
///
/// A process can have millions of idle actors. So the parts that few actors need are allocated on demand.
///
/// The order of the fields is fixed. A turn writes some fields, and callers only read others. The two groups share no cache line.
#[repr(C)]
pub struct ActorCell {
    /// The constructor, as a task.
    head: TaskHead,
    engine: Arc<Engine>,
    options: Arc<ActorOptions>,
    state: Arc<dyn AnyState>,
    /// `None` if the state is not saved.
    checkpoints: Option<Box<Checkpoints>>,
    extras: Option<Box<Extras>>,
    signals: TurnSignals,
    rules: MethodRules,
    /// `None` for an actor without a name. Such an actor uses its class as its label.
    #[allow(clippy::box_collection)] // Half the size of a `Box<str>`.
    label: Option<Box<String>>,
    /// Kept outside of the mailbox, because the mailbox's lock is contended.
    running: RunningCalls,
    constructor: Constructor,
    myself: Weak<Self>,

    inner: BriefMutex<Inner>,
}

/// The parts of a new actor.
pub struct ActorParts {
    /// The constructor, as a task. It has the id and the class of the actor.
    pub head: TaskHead,
    pub options: ActorOptions,
    /// The constructor.
    pub factory: Factory,
    /// The object references among the constructor's arguments.
    pub dependencies: Vec<Arc<dyn Object>>,
    /// Functions that save and load the state, if checkpoints are enabled.
    pub checkpoints: Option<Box<dyn StateCodec>>,
    /// An empty [`StateLock`] of the class.
    pub state: Arc<dyn AnyState>,
    /// Whether the class has `async` methods on `&self`.
    pub has_async_readers: bool,
    pub extras: Option<Box<Extras>>,
}

/// Shares the options of a new actor, since options are large. Actors that one thread creates with equal options use one copy, even if
/// the thread alternates between classes.
fn share_options(options: ActorOptions) -> Arc<ActorOptions> {
    thread_local! {
        /// The options that this thread has used recently, the latest first.
        static RECENT: RefCell<[Weak<ActorOptions>; 8]> = RefCell::default();
    }
    let found = RECENT.try_with(|recent| {
        let recent = recent.borrow();
        recent.iter().filter_map(Weak::upgrade).find(|candidate| **candidate == options)
    });
    if let Ok(Some(equal)) = found {
        return equal;
    }
    let options = Arc::new(options);
    let _ = RECENT.try_with(|recent| {
        let mut recent = recent.borrow_mut();
        recent.rotate_right(1);
        recent[0] = Arc::downgrade(&options);
    });
    options
}

impl ActorCell {
    /// Creates an actor without starting it.
    #[must_use]
    pub fn new(engine: &Arc<Engine>, parts: ActorParts) -> Arc<Self> {
        let ActorParts { head, options, factory, dependencies, checkpoints, state, has_async_readers, extras } = parts;
        let limits = options.concurrency_limits(has_async_readers);
        Arc::new_cyclic(|myself| Self {
            label: options.name.as_ref().map(|name| Box::new(format!("{} '{name}'", head.function()))),
            head,
            rules: MethodRules::of(&options, has_async_readers),
            engine: engine.clone(),
            inner: BriefMutex::new(Inner {
                core: MailboxCore::new(&limits, options.max_pending_calls, options.overflow),
                first: None,
                life_end: None,
            }),
            running: RunningCalls::default(),
            signals: TurnSignals::default(),
            state,
            constructor: Constructor::new(factory, dependencies),
            checkpoints: checkpoints.map(|functions| Box::new(Checkpoints::new(functions, options.replay_calls))),

            extras,
            myself: myself.clone(),
            options: share_options(options),
        })
    }

    /// The type of the state.
    #[must_use]
    pub fn class(&self) -> TypeId {
        self.state.class()
    }

    /// The engine that the actor belongs to.
    #[must_use]
    #[inline]
    pub fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Whether the actor has a handle, and its life goes on. Unlike [`AnyActor::is_ending`], this check takes no lock, and may lag briefly.
    #[must_use]
    #[inline]
    pub fn is_in_service(&self) -> bool {
        self.signals.is_held() && !self.signals.is_taken_down() && !self.signals.has_successor.load(Ordering::Relaxed)
    }

    /// Records that a call has gone to the successor of this actor. Later calls must not come here, so `is_in_service` becomes `false`.
    pub fn leave_service(&self) {
        self.signals.has_successor.store(true, Ordering::Relaxed);
    }

    /// The index of the concurrency group of a method. The default group is 0, and the named groups follow it.
    #[inline(always)]
    fn group_of(&self, method: &MethodInfo) -> usize {
        let Some(name) = method.group else { return 0 };
        let position = self.options.concurrency_groups.iter().position(|(group, _)| group == name);
        position.map_or(0, |at| at + 1)
    }

    /// How often a call is retried after it crashed the actor.
    #[must_use]
    #[inline]
    pub fn max_task_retries(&self) -> u32 {
        self.options.max_task_retries
    }

    /// Sets a saved state, which replaces the first call of the constructor. `log` holds the calls that have followed that state.
    pub fn begin_with(&self, saved: Option<Parts>, log: Vec<Bytes>) {
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.begin_with(saved, log);
        }
    }

    /// Encodes the state of an actor without calls, so that it can continue in another process. Runs user code.
    ///
    /// # Errors
    /// The reason why the actor cannot move: it has calls, timers or watches that would be lost, or its state cannot be encoded.
    pub fn save_for_move(&self, codec: &dyn StateCodec) -> Result<Parts, String> {
        let busy = || "it has calls from its own process".to_owned();
        // An actor without such timers passes this check, too.
        if !self.engine.actors.timers.are_paused(TimerOwner::Local(self.address())) {
            return Err("it has set timers for itself, which end with its process; set them in `started`".to_owned());
        }
        if self.engine.actors.timers.has(TimerOwner::Constructor(self.address())) {
            return Err("its constructor has set timers, which end with its process; set them in `started`".to_owned());
        }
        if self.engine.actors.open_watches.lock().contains_key(&self.id()) {
            return Err("it waits for `on_death` or `on_child_death`, which end with its process".to_owned());
        }
        let sequence_before = self.next_sequence_if_idle().ok_or_else(busy)?;
        let slot = self.state.slot().try_read().ok_or_else(busy)?;
        let state = slot.state().ok_or_else(busy)?;
        let saved = match actinic_actors_base::panics::catch(|| codec.save(state)) {
            Ok(encoded) => encoded?,
            Err(panic) => return Err(panic.message),
        };
        if self.next_sequence_if_idle() != Some(sequence_before) {
            return Err(busy());
        }
        Ok(saved)
    }

    /// The number that the next call gets, if the actor is alive and has no call.
    fn next_sequence_if_idle(&self) -> Option<u64> {
        let inner = self.inner.lock();
        let is_idle = inner.core.phase() == ActorPhase::Alive && inner.core.pending() + inner.core.running() == 0;
        if is_idle {
            Some(inner.core.next_sequence())
        } else {
            None
        }
    }

    /// Adds a registered call to the mailbox. `ready` says whether all arguments of the call are available.
    pub fn offer(self: &Arc<Self>, call: Arc<dyn Call>, ready: bool, thread: Option<&context::ThreadState>) {
        if self.signals.callers.has_precedence() && !self.may_overtake_callers(&*call, ready) {
            self.on_full(call, ready);
            return;
        }
        if let Some(refused) = self.offer_unless_full(call, ready, thread) {
            self.on_full(refused, ready);
        }
    }

    /// Whether a call may skip the queue of threads that wait for room in the mailbox.
    fn may_overtake_callers(&self, call: &dyn Call, ready: bool) -> bool {
        if call.head().is_essential() || self.cycle_through_mailbox().is_some() {
            return true;
        }
        self.inner.lock().core.may_exceed_limit(call.caller(), ready)
    }

    /// As [`ActorCell::offer`]. Returns the call if the mailbox is full.
    fn offer_unless_full(
        self: &Arc<Self>,
        call: Arc<dyn Call>,
        ready: bool,
        thread: Option<&context::ThreadState>,
    ) -> Option<Arc<dyn Call>> {
        if ready {
            call.head().mark_queued();
        }
        let method = call.method();
        let caller = call.caller();
        let group = self.group_of(method);
        let access = self.rules.access_of(method);
        // Declared before the lock is taken, so that the cancelled calls are dropped after the unlock. Their destructors are user code.
        let _cancelled;
        let mut inner = self.inner.lock();
        let Inner { core, life_end, .. } = &mut *inner;
        let late_or_refused = match life_end {
            Some(life_end) => life_end.admission.on_call(&*call, core.is_held()),
            None => Ok(false),
        };
        let is_late = match late_or_refused {
            Ok(is_late) => is_late,
            Err(error) => {
                drop(inner);
                call.fail(error);
                return None;
            }
        };
        _cancelled = if inner.core.is_full() { self.make_room(&mut inner) } else { Vec::new() };
        // The sequence number is set before the call becomes visible.
        call.head().sequence.store(inner.core.next_sequence(), Ordering::Relaxed);
        let offered = if is_late {
            inner.core.offer_late(call, caller, group, access, ready)
        } else if call.head().is_essential() {
            inner.core.offer_essential(call, caller, group, access, ready)
        } else {
            inner.core.offer(call, caller, group, access, ready)
        };
        if let Offer::Full(call) | Offer::Dead(call) = &offered {
            // The number is cleared because the next accepted call reuses it. Cancelling the refused call must not hit that call.
            call.head().sequence.store(0, Ordering::Relaxed);
        }
        match offered {
            Offer::Accepted { wake } => {
                self.unlock_after_call(inner);
                if wake {
                    self.queue_turn(thread);
                }
            }
            Offer::Displaced { wake, oldest } => {
                post::list(&oldest);
                drop(inner);
                if wake {
                    self.queue_turn(thread);
                }
                self.refuse(oldest.as_ref());
            }
            Offer::Full(call) => return Some(call),
            Offer::Dead(call) => {
                let reason = inner.died_of().unwrap_or(STOPPED).to_owned();
                drop(inner);
                self.fail_dead(call.as_ref(), &reason);
            }
        }
        None
    }

    fn fail_dead(&self, call: &dyn Task, reason: &str) {
        self.engine.supervisor.dead_letter(self.id(), call.head(), DeadLetterReason::ActorDead);
        let actor = self.label().to_owned();
        let method = call.head().function().to_string();
        let reason = reason.to_owned();
        // A retried call has already run in part, so it must not get `ActorDied`, which says that the call did not run.
        let error = match call.head().attempts() {
            0 => TaskErrorKind::ActorDied { actor, method, reason },
            _ => TaskErrorKind::ActorUnavailable { actor, method, reason },
        };
        call.fail(TaskError::from(error).with_known_cause(self.cause_of_end()));
    }

    /// The arguments of a call are ready.
    pub fn call_ready(self: &Arc<Self>, call: &dyn Call) {
        call.head().mark_queued();
        // The sequence number was set before the call could become ready.
        let sequence = call.head().sequence.load(Ordering::Relaxed);
        let wake = self.inner.lock().core.on_ready(sequence, call.caller());
        if wake {
            self.queue_turn(None);
        }
    }

    #[inline]
    fn arbiter(&self) -> Option<&Arc<OwnArbiter>> {
        self.extras.as_ref()?.arbiter.as_ref()
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    #[inline(always)]
    fn queue_turn(self: &Arc<Self>, thread: Option<&context::ThreadState>) {
        if let Some(arbiter) = self.arbiter() {
            arbiter.push_turn(&self.engine, self.clone());
            return;
        }
        // A process can have several engines. The LIFO slot is only used if the thread belongs to this actor's engine.
        if let Some(thread) = thread
            && Arc::ptr_eq(thread.engine(), &self.engine)
        {
            self.engine.run_queue.submit(Work::Turn(self.clone()), &thread.lifo_slot);
        } else {
            self.engine.run_queue.push_turn(self.clone());
        }
    }
}
