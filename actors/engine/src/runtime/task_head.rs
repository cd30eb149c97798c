//! [`TaskHead`]: identity, state and edges of a task of any type.
//!
//! A program can queue millions of tasks. So the head has 96 bytes, and the fields that an ordinary task lacks are allocated on
//! demand.
//!
//! ```text
//! Waiting         ── last argument ready ──▶ Queued
//! Queued          ── claim ────────────────▶ Running
//! Running         ── end ──────────────────▶ Done
//! Waiting, Queued ── cancel ───────────────▶ Done
//!
//! Only for an async task:
//! Running         ── poll is pending ──────▶ Suspended
//! Suspended       ── wake ─────────────────▶ Queued
//! Running         ── wake ─────────────────▶ Notified
//! Notified        ── poll is pending ──────▶ Queued
//! ```
//!
//! Invariant: only the thread that changes the state from `Queued` to `Running` may execute a task. So a task runs once, even if it
//! is still in a queue when its waiting caller runs it.

use std::{
    num::NonZeroU64,
    sync::{Arc, Weak},
};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    options::{GroupContext, TaskOptions},
};
use actinic_actors_wire::protocol::TraceContext;
use actinic_gcs::{ActorId, ObjectId, TaskId};
use once_cell::race::OnceBox;

use super::sync::atomic::{fence, AtomicU16, AtomicU32, AtomicU64, AtomicU8, Ordering};
pub use crate::runtime::task_fields::{Grant, RunMark, TaskKind};
use crate::runtime::{
    actor::inflight::Inflight,
    task::Task,
    task_fields::{RareTaskFields, RarestTaskFields, TimeLimitTimer},
    task_registry::{Children, LiveKey},
};

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum TaskState {
    /// Arguments are missing.
    Waiting = 0,
    /// The task can run.
    Queued = 1,
    /// A thread executes the task.
    Running = 2,
    /// The task was woken while it was polled, and needs another poll.
    Notified = 3,
    /// An `async` task between polls.
    Suspended = 4,
    /// The task has its results, or will never run.
    Done = 5,
}

/// A bit beside the [`TaskState`] in its byte: the task has begun, so `Waiting` or `Queued` means that it was put back.
///
/// It shares the byte, so that [`TaskHead::end_unstarted`] tests the bit and ends the task in one atomic step.
const BEGUN: u8 = 1 << 7;

impl TaskState {
    #[inline]
    fn from_raw(raw: u8) -> Self {
        match raw & !BEGUN {
            0 => Self::Waiting,
            1 => Self::Queued,
            2 => Self::Running,
            3 => Self::Notified,
            4 => Self::Suspended,
            _ => Self::Done,
        }
    }
}

/// A flag of a task.
#[derive(Clone, Copy)]
#[repr(u16)]
enum Flag {
    Creation = 1,
    Method = 1 << 1,
    /// The task was requested to end.
    Cancelled = 1 << 2,
    /// The future of this attempt exists.
    Inflight = 1 << 3,
    /// The task must run in this process.
    KeptHere = 1 << 4,
    /// The task was at a worker that has ended, so the task may have caused that end.
    Suspect = 1 << 5,
    /// The parent submitted the task after the parent was cancelled, or after the parent's stream was dropped.
    Cleanup = 1 << 6,
    /// The arguments remain after the end of the task.
    KeepsArgs = 1 << 7,
    /// The arguments may remain after the start of the task.
    SharesArgs = 1 << 8,
    Essential = 1 << 9,
    /// [`TaskHead::set_attempts`] was called.
    AttemptsSet = 1 << 10,
    /// The outcome of the task was counted.
    Counted = 1 << 11,
    /// A cancel may end the process of the task.
    Forced = 1 << 12,
    /// The result is the error `Cancelled`, whatever the function returns.
    Overruled = 1 << 13,
    /// The caller has left. The task must not start, and a later cancel does not interrupt its state changes.
    Withdrawn = 1 << 14,
    /// A waiter was registered with the result of the task.
    Watched = 1 << 15,
}

/// A packed [`RunMark::Timed`] has the thread's number in its lowest bits, and the time in the others.
const THREAD_BITS: u32 = 12;
const THREAD_MASK: u16 = (1 << THREAD_BITS) - 1;

/// Identity, state and edges of a task.
pub struct TaskHead {
    pub id: TaskId,
    /// The task that submitted this one: the control edge.
    pub parent: TaskId,
    /// The actor of a method or constructor. Zero for a function.
    actor: ActorId,
    function: FunctionName,
    /// The options, if they differ from the default.
    pub options: Option<Arc<TaskOptions>>,
    /// For a method: its number among the actor's calls, from 1. The stateful edge comes from the previous call.
    pub sequence: AtomicU64,
    state: AtomicU8,
    /// The variant of the [`RunMark`].
    run_mark: AtomicU8,
    flags: AtomicU16,
    attempts: AtomicU32,
    live: LiveKey,
    rare: OnceBox<RareTaskFields>,
}

actinic_actors_base::thread_safe!(TaskHead {
    id,
    parent,
    actor,
    function,
    options,
    sequence,
    state,
    run_mark,
    flags,
    attempts,
    live,
    rare
});

/// The name of a function, method or class. The double reference has half the size of a `&str`.
pub type FunctionName = &'static &'static str;

impl TaskHead {
    /// The name for display: the name given to this call, if any, and otherwise the name of the function.
    #[must_use]
    pub fn name(&self) -> &str {
        self.options.as_ref().and_then(|options| options.name.as_deref()).unwrap_or(self.function)
    }

    /// The name of the function, method or class.
    #[must_use]
    #[inline]
    pub fn function(&self) -> FunctionName {
        self.function
    }

    /// The head of a new task that waits for `dependencies`.
    #[must_use]
    #[inline(always)] // Returned in place: the struct is large, and each call creates one.
    pub fn new(
        id: TaskId,
        parent: TaskId,
        function: FunctionName,
        kind: TaskKind,
        dependencies: Option<Box<[ObjectId]>>,
        options: Option<Arc<TaskOptions>>,
    ) -> Self {
        let (actor, flags) = match kind {
            TaskKind::Function => (ActorId(0), 0),
            TaskKind::Creation(actor) => (actor, Flag::Creation as u16),
            TaskKind::Method(actor) => (actor, Flag::Method as u16),
        };
        Self {
            id,
            parent,
            actor,
            function,
            options,
            sequence: AtomicU64::new(0),
            state: AtomicU8::new(TaskState::Waiting as u8),
            run_mark: AtomicU8::new(0),
            flags: AtomicU16::new(flags),
            attempts: AtomicU32::new(0),
            live: LiveKey::default(),
            rare: match dependencies {
                None => OnceBox::new(),
                Some(_) => OnceBox::with_value(Box::new(RareTaskFields { dependencies, ..RareTaskFields::default() })),
            },
        }
    }

    /// Sets the data edges, and the span in which the call was made. The head must be fresh from [`TaskHead::new`], without dependencies.
    pub fn set_origins(&self, dependencies: Option<Box<[ObjectId]>>, trace: Option<Box<TraceContext>>) {
        if dependencies.is_some() || trace.is_some() {
            let rarest = match trace {
                None => OnceBox::new(),
                Some(_) => OnceBox::with_value(Box::new(RarestTaskFields { trace, ..RarestTaskFields::default() })),
            };
            let rare = Box::new(RareTaskFields { dependencies, rarest, ..RareTaskFields::default() });
            let is_first = self.rare.set(rare).is_ok();
            assert!(is_first, "invariant: the origins of a task are set first");
        }
    }

    #[must_use]
    #[inline]
    pub fn fairness_key(&self) -> Option<&Arc<str>> {
        self.trace_context()?.fairness_key.as_ref()
    }

    /// What the call has inherited from its caller.
    #[must_use]
    #[inline]
    pub fn trace_context(&self) -> Option<&TraceContext> {
        self.rarest()?.trace.as_deref()
    }

    #[must_use]
    #[inline]
    pub fn kind(&self) -> TaskKind {
        let flags = self.flags.load(Ordering::Relaxed);
        if flags & Flag::Method as u16 != 0 {
            TaskKind::Method(self.actor)
        } else if flags & Flag::Creation as u16 != 0 {
            TaskKind::Creation(self.actor)
        } else {
            TaskKind::Function
        }
    }

    /// Whether it is a call from this process that runs without a future, and is not cancelled.
    #[inline]
    pub(super) fn is_plain_call(&self) -> bool {
        const MASK: u16 = Flag::Method as u16 | Flag::Cancelled as u16 | Flag::Inflight as u16 | Flag::KeptHere as u16;
        let flags = self.flags.load(Ordering::SeqCst);
        (flags & MASK) == Flag::Method as u16
    }

    /// Records that a waiter is about to be registered with the result. This affects only essential calls and calls without other flags.
    #[inline]
    pub fn mark_watched(&self) {
        let flags = self.flags.load(Ordering::Relaxed);
        let is_unflagged_call = flags == Flag::Method as u16;
        let is_essential = flags & Flag::Essential as u16 != 0;
        if is_unflagged_call || is_essential {
            self.set(Flag::Watched);
        }
    }

    /// For an essential call: whether [`TaskHead::mark_watched`] was called.
    pub(super) fn was_watched(&self) -> bool {
        self.has(Flag::Watched)
    }

    /// Keeps the `tracing` span of the caller until the call starts.
    pub fn set_span(&self, span: tracing::Span) {
        *self.rarest_or_default().span.lock() = Some(span);
    }

    #[must_use]
    pub fn take_span(&self) -> Option<tracing::Span> {
        self.rarest()?.span.lock().take()
    }

    /// Whether it is an untimed call that has only been started: it was not cancelled, watched or otherwise flagged.
    #[inline]
    pub(super) fn is_untouched_call(&self) -> bool {
        self.flags.load(Ordering::Relaxed) == Flag::Method as u16 && self.run_mark() == RunMark::Untimed
    }

    /// As [`TaskHead::finish`], for a call that no other thread uses.
    #[inline]
    pub(super) fn finish_alone(&self) {
        self.flags.store(Flag::Method as u16 | Flag::Counted as u16, Ordering::Relaxed);
        self.state.store(TaskState::Done as u8, Ordering::Release);
    }

    /// Whether the arguments are values of this process, which only the first attempt needs.
    #[must_use]
    #[inline]
    pub fn has_plain_args(&self) -> bool {
        const NOT_PLAIN: u16 = Flag::KeptHere as u16 | Flag::SharesArgs as u16;
        let has_plain_flags = (self.flags.load(Ordering::SeqCst) & NOT_PLAIN) == 0;
        has_plain_flags && self.dependencies().is_none()
    }

    #[inline]
    pub(super) fn was_granted(&self) -> bool {
        self.rare.get().is_some_and(|rare| rare.was_granted.load(Ordering::SeqCst))
    }

    /// The actor of a method or constructor.
    #[must_use]
    #[inline]
    pub fn actor(&self) -> ActorId {
        self.actor
    }

    /// The object references among the arguments: the data edges. `None` if there are none.
    #[must_use]
    #[inline]
    pub fn dependencies(&self) -> Option<&[ObjectId]> {
        self.rare.get()?.dependencies.as_deref()
    }

    #[inline]
    fn rarest(&self) -> Option<&RarestTaskFields> {
        self.rare.get()?.rarest.get()
    }

    fn rarest_or_default(&self) -> &RarestTaskFields {
        self.rare_or_default().rarest.get_or_init(Box::default)
    }

    fn rare_or_default(&self) -> &RareTaskFields {
        self.rare.get_or_init(Box::default)
    }

    #[inline]
    fn set(&self, flag: Flag) {
        self.flags.fetch_or(flag as u16, Ordering::SeqCst);
    }

    #[inline]
    fn has(&self, flag: Flag) -> bool {
        self.flags.load(Ordering::SeqCst) & flag as u16 != 0
    }

    /// The slot of the running future; `None` implies that there is no future. A future may have no waker that keeps it alive, so the slot
    /// holds it until the task ends.
    #[must_use]
    #[inline]
    pub fn future(&self) -> Option<&parking_lot::Mutex<Option<Arc<Inflight>>>> {
        self.rare.get().map(|rare| &rare.inflight)
    }

    /// As [`TaskHead::future`], but allocates the slot if it is missing. The slot's lock orders a cancel and a new future.
    #[must_use]
    pub fn future_or_default(&self) -> &parking_lot::Mutex<Option<Arc<Inflight>>> {
        &self.rare_or_default().inflight
    }

    /// Keeps the running future until the task ends.
    pub fn keep_future(&self, future: Arc<Inflight>) {
        let _dropped_after_the_lock = self.future_or_default().lock().replace(future);
    }

    #[must_use]
    pub fn take_future(&self) -> Option<Arc<Inflight>> {
        self.future()?.lock().take()
    }

    /// The grant of the scheduler, if there is one.
    #[must_use]
    #[inline]
    pub fn grant(&self) -> Option<Arc<Grant>> {
        let rare = self.rare.get()?;
        if !rare.was_granted.load(Ordering::SeqCst) {
            return None;
        }
        rare.grant.lock().clone()
    }

    /// Sets the grant, unless the task has one.
    pub fn set_grant(&self, grant: Arc<Grant>) {
        let rare = self.rare_or_default();
        rare.was_granted.store(true, Ordering::SeqCst);
        rare.grant.lock().get_or_insert(grant);
    }

    /// Removes the grant, if the scheduler of this process has made it.
    pub(super) fn take_own_grant(&self) -> Option<Arc<Grant>> {
        let rare = self.rare.get()?;
        rare.grant.lock().take_if(|grant| grant.id != Grant::ELSEWHERE)
    }

    #[must_use]
    #[inline]
    pub fn state(&self) -> TaskState {
        TaskState::from_raw(self.state.load(Ordering::Acquire))
    }

    /// Changes the state to `to` if it is `from`, and returns whether it did. The bit [`BEGUN`] stays as it is.
    #[inline]
    fn exchange(&self, from: TaskState, to: TaskState) -> bool {
        let Err(found) = self.exchange_byte(from as u8, to as u8) else { return true };
        found == from as u8 | BEGUN && self.exchange_byte(found, to as u8 | BEGUN).is_ok()
    }

    #[inline]
    fn exchange_byte(&self, from: u8, to: u8) -> Result<u8, u8> {
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire)
    }

    /// Claims the task for execution. Returns `false` if another thread has it, or it is not ready.
    #[must_use]
    #[inline]
    pub fn claim(&self) -> bool {
        self.exchange(TaskState::Queued, TaskState::Running)
    }

    /// Moves a waiting task to `Queued`, once all its arguments are ready. Returns `false` if the task was not waiting.
    #[inline]
    pub fn mark_queued(&self) -> bool {
        self.exchange(TaskState::Waiting, TaskState::Queued)
    }

    /// Queues the call without a registry entry. `engine` is the number of the engine whose mailbox has accepted the call. No other thread
    /// can reach the call yet.
    #[inline]
    pub(super) fn queue_unlisted(&self, engine: u32, sequence: u64) {
        self.live.set_unlisted(engine);
        self.sequence.store(sequence, Ordering::Relaxed);
        self.state.store(TaskState::Queued as u8, Ordering::Release);
    }

    /// Gives up the claim on a task that has not started.
    pub fn unclaim(&self) {
        // An earlier attempt may have set the bit. Only the thread with the claim can set it now.
        let begun = self.state.load(Ordering::Relaxed) & BEGUN;
        self.state.store(TaskState::Queued as u8 | begun, Ordering::Release);
    }

    /// As [`TaskHead::unclaim`]. If the task was cancelled meanwhile, ends the task and returns `false`.
    #[must_use]
    pub fn put_back(&self) -> bool {
        self.return_to(TaskState::Queued)
    }

    /// As [`TaskHead::put_back`], for a task that has lost an argument. [`TaskHead::mark_queued`] must follow.
    #[must_use]
    pub fn wait_again(&self) -> bool {
        self.return_to(TaskState::Waiting)
    }

    fn return_to(&self, state: TaskState) -> bool {
        if !self.exchange(TaskState::Running, state) {
            return false;
        }
        // Pairs with the fence in `request_cancel`: either this thread sees the request, or the cancelling thread sees the task in
        // the queue.
        fence(Ordering::SeqCst);
        if !self.is_cancelled() {
            return true;
        }
        let has_ended_task = self.exchange(state, TaskState::Done);
        !has_ended_task
    }

    /// Records that the task was lost with its worker, together with other tasks, and may run again. The loss does not count for
    /// `max_retries`, since another task may have ended the worker. From now on the task runs alone at its worker.
    pub fn mark_suspect(&self) {
        self.set(Flag::Suspect);
        self.mark_requeued();
    }

    /// Records that the task was lost by the planned end of a node, and may run again. The loss does not count for `max_retries`.
    pub fn mark_evicted(&self) {
        self.rarest_or_default().evictions.fetch_add(1, Ordering::Relaxed);
        self.mark_requeued();
    }

    /// Whether [`TaskHead::mark_suspect`] was called.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        self.has(Flag::Suspect)
    }

    /// Marks a task that its parent has submitted after being interrupted. The parent may still wait for such a task.
    pub fn mark_cleanup(&self) {
        self.set(Flag::Cleanup);
    }

    #[must_use]
    pub fn is_cleanup(&self) -> bool {
        self.has(Flag::Cleanup)
    }

    /// Makes the coming cancel decide the task's result: the task ends with the cancel's error, whatever its function returns.
    pub fn overrule(&self) {
        self.set(Flag::Overruled);
    }

    #[must_use]
    #[inline]
    pub fn is_overruled(&self) -> bool {
        self.has(Flag::Overruled)
    }

    /// Allows the coming cancel to end the process of the task.
    pub fn mark_forced(&self) {
        self.set(Flag::Forced);
    }

    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.has(Flag::Forced)
    }

    /// The placement group of a function or constructor.
    #[must_use]
    pub fn group(&self) -> Option<GroupContext> {
        self.rarest()?.group.get().cloned()
    }

    pub(super) fn set_group(&self, group: GroupContext) {
        self.rarest_or_default().group.get_or_init(|| Box::new(group));
    }

    /// Keeps the arguments after the end of the task, until [`Task::release_args`](super::task::Task::release_args).
    pub fn keep_args(&self) {
        self.set(Flag::KeepsArgs);
    }

    /// Whether [`TaskHead::keep_args`] was called.
    #[must_use]
    #[inline]
    pub fn keeps_args(&self) -> bool {
        self.has(Flag::KeepsArgs)
    }

    /// Lets the arguments remain after the start of the task, for another attempt or because they are being sent.
    pub fn share_args(&self) {
        self.set(Flag::SharesArgs);
    }

    /// Whether [`TaskHead::share_args`] was called.
    #[must_use]
    #[inline]
    pub fn shares_args(&self) -> bool {
        self.has(Flag::SharesArgs)
    }

    /// Makes this an *essential* call: a full mailbox neither refuses nor drops the call, since no caller would notice the error.
    pub fn mark_essential(&self) {
        self.set(Flag::Essential);
    }

    /// Whether [`TaskHead::mark_essential`] was called.
    #[must_use]
    #[inline]
    pub fn is_essential(&self) -> bool {
        self.has(Flag::Essential)
    }

    /// The hash of the function and its arguments, if the results can be recovered after the loss of this process.
    #[inline]
    #[must_use]
    pub fn call_hash(&self) -> Option<NonZeroU64> {
        let rare = self.rare.get()?;
        NonZeroU64::new(rare.call_hash.load(Ordering::Acquire))
    }

    /// The task that does the work of this task. This task ends after its stand-in.
    #[must_use]
    pub fn stand_in(&self) -> Option<Arc<dyn Task>> {
        let rarest = self.rarest()?;
        rarest.stand_in.lock().as_ref().and_then(Weak::upgrade)
    }

    pub fn set_stand_in(&self, task: Weak<dyn Task>) {
        *self.rarest_or_default().stand_in.lock() = Some(task);
    }

    pub fn set_call_hash(&self, hash: u64) {
        self.rare_or_default().call_hash.store(hash, Ordering::Release);
    }

    /// The lower half of [`TaskHead::call_hash`], or zero.
    #[must_use]
    pub fn arguments_hash(&self) -> u32 {
        self.call_hash().map_or(0, |hash| hash.get() as u32)
    }

    pub fn set_arguments_hash(&self, hash: u32) {
        self.set_call_hash(hash.into());
    }

    #[must_use]
    #[inline]
    pub fn run_mark(&self) -> RunMark {
        match self.run_mark.load(Ordering::Acquire) {
            0 => RunMark::NotStarted,
            1 => RunMark::Untimed,
            2 => RunMark::Elsewhere,
            _ => {
                let packed = self.rare.get().map_or(0, |rare| rare.timed.load(Ordering::Relaxed));
                RunMark::Timed { at_us: packed >> THREAD_BITS, thread: (packed as u16) & THREAD_MASK }
            }
        }
    }

    #[inline]
    pub fn set_run_mark(&self, mark: RunMark) {
        let variant = match mark {
            RunMark::NotStarted => 0,
            RunMark::Untimed => 1,
            RunMark::Elsewhere => 2,
            RunMark::Timed { at_us, thread } => {
                let packed = (at_us << THREAD_BITS) | u64::from(thread & THREAD_MASK);
                self.rare_or_default().timed.store(packed, Ordering::Relaxed);
                3
            }
        };
        self.run_mark.store(variant, Ordering::Release);
    }

    /// Marks the outcome as counted. Returns `false` if it was counted before.
    #[must_use]
    #[inline]
    pub fn mark_counted(&self) -> bool {
        let former_flags = self.flags.fetch_or(Flag::Counted as u16, Ordering::Relaxed);
        former_flags & Flag::Counted as u16 == 0
    }

    /// Moves a task that has failed back to `Queued`, and counts the attempt.
    pub fn mark_requeued(&self) {
        self.set_run_mark(RunMark::NotStarted);
        self.attempts.fetch_add(1, Ordering::Relaxed);
        self.flags.fetch_and(!(Flag::Inflight as u16), Ordering::SeqCst);
        self.state.store(TaskState::Queued as u8 | BEGUN, Ordering::Release);
    }

    /// Suspends an `async` task whose poll returned `Pending`. Returns `false` if the task was woken meanwhile, and must be queued again.
    #[must_use]
    pub fn suspend(&self) -> bool {
        if self.exchange(TaskState::Running, TaskState::Suspended) {
            return true;
        }
        self.exchange(TaskState::Notified, TaskState::Queued);
        false
    }

    /// Wakes an `async` task. Returns whether the caller must queue it.
    #[must_use]
    pub fn wake(&self) -> bool {
        let mut byte = self.state.load(Ordering::Acquire);
        loop {
            let state = TaskState::from_raw(byte);
            let woken = match state {
                TaskState::Suspended => TaskState::Queued,
                TaskState::Running => TaskState::Notified,
                TaskState::Done => return false,
                // Another poll follows anyway. Writing the unchanged state makes the caller's earlier writes visible to that poll.
                TaskState::Waiting | TaskState::Queued | TaskState::Notified => state,
            };
            let begun = byte & BEGUN;
            match self.exchange_byte(byte, woken as u8 | begun) {
                Ok(_) => return state == TaskState::Suspended,
                Err(found) => byte = found,
            }
        }
    }

    /// Ends the task. Returns `true` unless the task had already ended.
    #[inline]
    pub fn finish(&self) -> bool {
        let former = self.state.swap(TaskState::Done as u8, Ordering::AcqRel);
        if self.options.is_some() {
            self.end_time_limit();
        }
        TaskState::from_raw(former) != TaskState::Done
    }

    /// Keeps the timer of this attempt's time limit until the task ends, or until its next attempt.
    pub(super) fn keep_time_limit(&self, timer: tokio::task::AbortHandle) {
        *self.rarest_or_default().time_limit.lock() = Some(TimeLimitTimer(timer));
    }

    #[cold]
    fn end_time_limit(&self) {
        if let Some(rarest) = self.rarest() {
            *rarest.time_limit.lock() = None;
        }
    }

    /// Lets a running method see that it was cancelled, without an interruption.
    pub(super) fn ask_to_end(&self) {
        self.rarest_or_default().is_asked_to_end.store(true, Ordering::Release);
        self.mark_withdrawn();
    }

    #[must_use]
    pub fn is_asked_to_end(&self) -> bool {
        self.rarest().is_some_and(|rarest| rarest.is_asked_to_end.load(Ordering::Acquire))
    }

    /// Requests the task to end, and ends it at once if it has not started. Returns whether it will never run.
    #[must_use]
    pub fn cancel_before_start(&self) -> bool {
        self.request_cancel();
        if self.is_inflight() {
            return false;
        }
        self.exchange(TaskState::Waiting, TaskState::Done) || self.exchange(TaskState::Queued, TaskState::Done)
    }

    /// Records that the caller has left. A later cancel of this task does not interrupt the state changes that the task has started.
    pub fn mark_withdrawn(&self) {
        self.set(Flag::Withdrawn);
    }

    /// Keeps the call from starting; a started call continues. A call that still lacks arguments ends at once, and `true` is returned.
    #[must_use]
    pub fn withdraw(&self) -> bool {
        self.mark_withdrawn();
        let has_ended = self.exchange(TaskState::Waiting, TaskState::Done);
        if has_ended {
            self.request_cancel();
        }
        has_ended
    }

    #[must_use]
    #[inline]
    pub fn is_withdrawn(&self) -> bool {
        self.has(Flag::Withdrawn)
    }

    /// Ends the task if it has not started in any attempt. Returns whether it will never run.
    #[must_use]
    pub fn end_unstarted(&self) -> bool {
        if self.has_begun() {
            return false;
        }
        // The task may have begun and been put back since that check. Its byte then has the bit `BEGUN`, and matches neither state.
        let end_from = |state: TaskState| self.exchange_byte(state as u8, TaskState::Done as u8).is_ok();
        let ended = end_from(TaskState::Waiting) || end_from(TaskState::Queued);
        if ended {
            // The cancel flag ensures that a grant that arrives later is returned.
            self.request_cancel();
        }
        ended
    }

    /// Whether the task has started, in this or an earlier attempt.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        let has_left_queue = !matches!(self.state(), TaskState::Waiting | TaskState::Queued);
        has_left_queue || self.is_inflight() || self.attempts() > 0
    }

    /// Requests the task to end. An `async` task does so at its next `await`.
    pub fn request_cancel(&self) {
        self.set(Flag::Cancelled);
        fence(Ordering::SeqCst);
    }

    /// Marks a task of another process, which must run in this one.
    pub fn keep_here(&self) {
        self.set(Flag::KeptHere);
    }

    /// Whether the task must run in this process.
    #[must_use]
    #[inline]
    pub fn is_kept_here(&self) -> bool {
        self.has(Flag::KeptHere)
    }

    /// Whether the future of this attempt exists.
    #[must_use]
    #[inline]
    pub fn is_inflight(&self) -> bool {
        self.has(Flag::Inflight)
    }

    /// Records that the future of this attempt exists. From then on, only the future can end the task.
    pub fn mark_inflight(&self) {
        self.set(Flag::Inflight);
        self.state.fetch_or(BEGUN, Ordering::Relaxed);
    }

    /// Whether the task was requested to end.
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.has(Flag::Cancelled)
    }

    /// Sets the number of earlier attempts, which other processes have made.
    pub fn set_attempts(&self, attempts: u32) {
        self.attempts.store(attempts, Ordering::Relaxed);
        // Zero is the default, so storing it needs no allocation.
        let rare = if attempts > 0 { Some(self.rare_or_default()) } else { self.rare.get() };
        if let Some(rare) = rare {
            rare.attempts_set.store(attempts, Ordering::Relaxed);
        }
        self.set(Flag::AttemptsSet);
    }

    /// The id from which the ids of the current attempt's children and objects derive.
    ///
    /// Both the owner of a call and the actor's process can run the call again, and neither sees the attempts of the other. So further
    /// attempts in this process have numbers of their own.
    #[must_use]
    #[inline]
    pub fn seed(&self) -> TaskId {
        if self.attempts() == 0 {
            self.id
        } else {
            self.seed_of_retry()
        }
    }

    #[cold]
    fn seed_of_retry(&self) -> TaskId {
        /// This bit marks the numbers of the attempts that this process has added.
        const OF_THIS_PROCESS: u32 = 1 << 31;
        let attempts = self.attempts();
        if attempts > 0 && self.has(Flag::AttemptsSet) {
            let received = self.rare.get().map_or(0, |rare| rare.attempts_set.load(Ordering::Relaxed));
            if attempts > received {
                let own_attempt = OF_THIS_PROCESS | (attempts - received);
                return self.id.attempt(received).attempt(own_attempt);
            }
        }
        self.id.attempt(attempts)
    }

    /// The number of earlier attempts.
    #[must_use]
    #[inline]
    pub fn attempts(&self) -> u32 {
        self.attempts.load(Ordering::Relaxed)
    }

    /// The number of earlier attempts that count for `max_retries`.
    #[must_use]
    pub fn retries(&self) -> u32 {
        let evictions = self.rarest().map_or(0, |rarest| rarest.evictions.load(Ordering::Relaxed));
        let attempts = self.attempts();
        let uncounted = if self.is_suspect() { evictions + 1 } else { evictions };
        attempts.saturating_sub(uncounted)
    }

    /// The key in the registry of living tasks.
    #[must_use]
    pub fn live(&self) -> &LiveKey {
        &self.live
    }

    /// The tasks that this one has submitted.
    #[must_use]
    pub fn children(&self) -> Option<&Children> {
        self.rare.get().map(|rare| &rare.children).filter(|children| !children.is_empty())
    }

    /// The children of a task that has ended, in a list that can be kept without the task.
    #[must_use]
    pub fn final_children(&self) -> Option<Arc<Children>> {
        let children = self.children()?;
        let kept = self.rarest_or_default().final_children.get_or_init(|| Box::new(Arc::new(children.clone())));
        Some(kept.clone())
    }

    /// The list of children, which is created if it is missing. The list's lock orders a cancel and a new child.
    pub(super) fn children_or_default(&self) -> &Children {
        &self.rare_or_default().children
    }

    /// The error of a cancelled task.
    #[must_use]
    pub fn cancelled_error(&self) -> TaskError {
        TaskErrorKind::Cancelled { task: self.name().to_owned() }.into()
    }
}
