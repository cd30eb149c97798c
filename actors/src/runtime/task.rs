//! The common part of all tasks: identity, state and edges ([`TaskHead`]), and the traits [`Task`] and [`Object`].
//!
//! Queues, waiters and the task graph use these traits for tasks and objects of any type. The typed arguments and results are in
//! the public crate.
//!
//! ```text
//! Waiting ──last argument ready──▶ Queued ──claim──▶ Running ──▶ Done
//!    │                                │  ▲               │ ▲
//!    └────────── cancel ──────────────┘  └── wake ── Suspended      (an async task between polls)
//!                  ▼                         Running ──wake──▶ Notified (woken during a poll)
//!                Done
//! ```
//!
//! Invariant: only the thread that changes the state from `Queued` to `Running` may execute a task. So a task runs once, even if it
//! is still in a queue when its waiting caller runs it.

use std::{any::Any, sync::Arc};

use actinic_gcs::{ActorId, ObjectId, TaskId};

use super::sync::{
    atomic::{fence, AtomicBool, AtomicU32, AtomicU64, AtomicU8, Ordering},
    OnceLock,
};
use crate::{
    error::{TaskError, TaskErrorKind},
    options::TaskOptions,
    protocol::{RunTask, StreamCredit, WireValue},
    runtime::{
        engine::Engine,
        references::BorrowedRef,
        slot::{Waiter, WaiterKey},
        task_registry::{Children, LiveKey},
        RemoteObject, WireForm,
    },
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

impl TaskState {
    #[inline]
    fn of(raw: u8) -> Self {
        match raw {
            0 => Self::Waiting,
            1 => Self::Queued,
            2 => Self::Running,
            3 => Self::Notified,
            4 => Self::Suspended,
            _ => Self::Done,
        }
    }
}

/// The kind of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    /// A remote function.
    Function,
    /// The constructor of an actor.
    Creation(ActorId),
    /// A method of an actor.
    Method(ActorId),
}

/// Whether the current attempt of a task has started in this process, for the state API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunMark {
    NotStarted,
    /// It has started, and gets no event.
    Untimed,
    /// Another process reports it.
    Elsewhere,
    /// It has started at this Unix time. Twelve bits of the thread's number are kept.
    Timed {
        at_us: u64,
        thread: u16,
    },
}

/// What is known of a task beside its state.
struct TaskMarks {
    /// It was requested to end.
    cancelled: AtomicBool,
    /// The future of this attempt exists.
    inflight: AtomicBool,
    /// It must run in this process.
    here: AtomicBool,
    /// It was at a worker that has ended, so it may be the cause.
    suspect: AtomicBool,
    /// It is a call of a task that was cancelled.
    abandoned: AtomicBool,
    /// Its arguments remain after its end.
    keeps_args: AtomicBool,
    is_essential: AtomicBool,
    /// Its outcome was counted.
    counted: AtomicBool,
    arguments_hash: AtomicU32,
    /// A packed [`RunMark`].
    run: AtomicU64,
}

impl TaskMarks {
    fn new() -> Self {
        let unset = || AtomicBool::new(false);
        Self {
            cancelled: unset(),
            inflight: unset(),
            here: unset(),
            suspect: unset(),
            abandoned: unset(),
            keeps_args: unset(),
            is_essential: unset(),
            counted: unset(),
            arguments_hash: AtomicU32::new(0),
            run: AtomicU64::new(0),
        }
    }

    #[inline]
    fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }

    #[inline]
    fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Acquire)
    }

    #[inline]
    fn set_inflight(&self, inflight: bool) {
        self.inflight.store(inflight, Ordering::Release);
    }

    #[inline]
    fn is_inflight(&self) -> bool {
        self.inflight.load(Ordering::Acquire)
    }

    #[inline]
    fn keep_here(&self) {
        self.here.store(true, Ordering::Release);
    }

    #[inline]
    fn is_kept_here(&self) -> bool {
        self.here.load(Ordering::Acquire)
    }

    #[inline]
    fn suspect(&self) {
        self.suspect.store(true, Ordering::Release);
    }

    #[inline]
    fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Acquire)
    }

    fn abandon(&self) {
        self.abandoned.store(true, Ordering::SeqCst);
    }

    fn is_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::SeqCst)
    }
}

/// Identity, state and edges of a task.
pub struct TaskHead {
    pub id: TaskId,
    /// The task that submitted this one: the control edge.
    pub parent: TaskId,
    /// The name of the function. [`TaskHead::name`] is the one for display.
    pub name: &'static str,
    pub kind: TaskKind,
    /// The object references among the arguments: the data edges.
    pub dependencies: Option<Box<[ObjectId]>>,
    /// The options, if they differ from the default.
    pub options: Option<Arc<TaskOptions>>,
    /// For a method: its number among the actor's calls, from 1. The stateful edge comes from the previous one.
    pub sequence: AtomicU64,
    state: AtomicU8,
    marks: TaskMarks,
    attempts: AtomicU32,
    /// One more than the number of attempts that others had made, if they were set.
    begun_at: AtomicU32,
    missing: AtomicU32,
    live: LiveKey,
    /// Boxed, so that an ordinary task takes no lock and stays small.
    rare: OnceLock<Arc<RareFields>>,
}

#[derive(Default)]
struct RareFields {
    children: Children,
    /// A retry gets a new grant.
    grant: parking_lot::Mutex<Option<Arc<Grant>>>,
}

/// The children of a task, which can be kept without the task.
#[derive(Clone)]
pub struct SharedChildren(Arc<RareFields>);

impl AsRef<Children> for SharedChildren {
    fn as_ref(&self) -> &Children {
        &self.0.children
    }
}

/// The resources that were granted to a task.
#[derive(Debug, PartialEq, Eq)]
pub struct Grant {
    pub id: u64,
    /// The indices of the assigned GPUs.
    pub gpus: Arc<[u32]>,
}

impl Grant {
    /// The number of a grant that the scheduler of another process has made.
    pub const ELSEWHERE: u64 = u64::MAX;

    /// The grant of a task that runs beside others of its worker and takes no CPU permit.
    #[must_use]
    pub fn beside_others() -> Arc<Self> {
        Arc::new(Self { id: Self::ELSEWHERE, gpus: Arc::from([]) })
    }
}

impl TaskHead {
    /// The name for display: that of this call if it has one, otherwise that of the function.
    #[must_use]
    pub fn name(&self) -> &str {
        self.options.as_ref().and_then(|options| options.name.as_deref()).unwrap_or(self.name)
    }

    /// The head of a new task that waits for `dependencies`.
    #[must_use]
    #[inline(always)] // Returned in place: the struct is large, and each call creates one.
    pub fn new(
        id: TaskId,
        parent: TaskId,
        name: &'static str,
        kind: TaskKind,
        dependencies: Option<Box<[ObjectId]>>,
        options: Option<Arc<TaskOptions>>,
    ) -> Self {
        Self {
            id,
            parent,
            name,
            kind,
            dependencies,
            options,
            sequence: AtomicU64::new(0),
            state: AtomicU8::new(TaskState::Waiting as u8),
            marks: TaskMarks::new(),
            attempts: AtomicU32::new(0),
            begun_at: AtomicU32::new(0),
            // The submission holds one count, so that an argument that is ready early does not start the task.
            missing: AtomicU32::new(1),
            live: LiveKey::default(),
            rare: OnceLock::new(),
        }
    }

    /// The grant of the scheduler, if there is one.
    #[must_use]
    #[inline]
    pub fn grant(&self) -> Option<Arc<Grant>> {
        self.rare.get()?.grant.lock().clone()
    }

    /// No effect if the task has a grant.
    pub fn set_grant(&self, grant: Arc<Grant>) {
        self.rare.get_or_init(Arc::default).grant.lock().get_or_insert(grant);
    }

    /// Removes the grant, if the scheduler of this process has made it.
    pub(super) fn take_own_grant(&self) -> Option<Arc<Grant>> {
        self.rare.get()?.grant.lock().take_if(|grant| grant.id != Grant::ELSEWHERE)
    }

    #[must_use]
    #[inline]
    pub fn state(&self) -> TaskState {
        TaskState::of(self.state.load(Ordering::Acquire))
    }

    #[inline]
    fn exchange(&self, from: TaskState, to: TaskState) -> bool {
        self.state.compare_exchange(from as u8, to as u8, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Claims the task for execution. Returns `false` if another thread has it, or it is not ready.
    #[must_use]
    #[inline]
    pub fn claim(&self) -> bool {
        self.exchange(TaskState::Queued, TaskState::Running)
    }

    /// All arguments are ready.
    #[inline]
    pub fn mark_queued(&self) -> bool {
        self.exchange(TaskState::Waiting, TaskState::Queued)
    }

    /// Returns the claim, because the task has not started.
    pub fn unclaim(&self) {
        self.state.store(TaskState::Queued as u8, Ordering::Release);
    }

    /// As [`TaskHead::unclaim`]. Returns `false` if the task was cancelled meanwhile; this call has ended it then.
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
        !(self.is_cancelled() && self.exchange(state, TaskState::Done))
    }

    /// The task was lost with its worker, together with others, and may run again. This does not count for `max_retries`, since
    /// another one may have ended the worker. From now on the task runs alone at its worker.
    pub fn mark_suspect(&self) {
        self.marks.suspect();
        self.mark_requeued();
    }

    /// Whether [`TaskHead::mark_suspect`] was called.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        self.marks.is_suspect()
    }

    /// The task that has made this call was cancelled. The call runs, but the task must not wait for it.
    pub fn abandon(&self) {
        self.marks.abandon();
    }

    /// Whether [`TaskHead::abandon`] was called.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.marks.is_abandoned()
    }

    /// The arguments remain after the end of the task, until [`Task::release_args`].
    pub fn keep_args(&self) {
        self.marks.keeps_args.store(true, Ordering::Release);
    }

    /// Whether [`TaskHead::keep_args`] was called.
    #[must_use]
    #[inline]
    pub fn keeps_args(&self) -> bool {
        self.marks.keeps_args.load(Ordering::Acquire)
    }

    /// Makes this an *essential* call: a full mailbox neither refuses nor drops it. No caller would notice its error.
    pub fn mark_essential(&self) {
        self.marks.is_essential.store(true, Ordering::Relaxed);
    }

    /// Whether [`TaskHead::mark_essential`] was called.
    #[must_use]
    #[inline]
    pub fn is_essential(&self) -> bool {
        self.marks.is_essential.load(Ordering::Relaxed)
    }

    /// The hash of the arguments, once a worker has sent the task to another process. Otherwise zero.
    #[must_use]
    pub fn arguments_hash(&self) -> u32 {
        self.marks.arguments_hash.load(Ordering::Acquire)
    }

    pub fn set_arguments_hash(&self, hash: u32) {
        self.marks.arguments_hash.store(hash, Ordering::Release);
    }

    #[must_use]
    #[inline]
    pub fn run_mark(&self) -> RunMark {
        match self.marks.run.load(Ordering::Relaxed) {
            0 => RunMark::NotStarted,
            1 => RunMark::Untimed,
            2 => RunMark::Elsewhere,
            packed => RunMark::Timed { at_us: packed >> 12, thread: packed as u16 & 0xfff },
        }
    }

    #[inline]
    pub fn set_run_mark(&self, mark: RunMark) {
        let packed = match mark {
            RunMark::NotStarted => 0,
            RunMark::Untimed => 1,
            RunMark::Elsewhere => 2,
            RunMark::Timed { at_us, thread } => at_us << 12 | u64::from(thread & 0xfff),
        };
        self.marks.run.store(packed, Ordering::Relaxed);
    }

    /// Returns whether the outcome was not counted before. If a shutdown races with the end of a task, both may count.
    #[must_use]
    #[inline]
    pub fn mark_counted(&self) -> bool {
        let is_first = !self.marks.counted.load(Ordering::Relaxed);
        self.marks.counted.store(true, Ordering::Relaxed);
        is_first
    }

    /// The task failed and may run again.
    pub fn mark_requeued(&self) {
        self.set_run_mark(RunMark::NotStarted);
        self.attempts.fetch_add(1, Ordering::Relaxed);
        self.marks.set_inflight(false);
        self.state.store(TaskState::Queued as u8, Ordering::Release);
    }

    /// The poll of an `async` task returned `Pending`. Returns `false` if the task was woken meanwhile, so that it is queued again.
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
        let mut state = self.state();
        loop {
            let woken = match state {
                TaskState::Suspended => TaskState::Queued,
                TaskState::Running => TaskState::Notified,
                TaskState::Done => return false,
                // Another poll follows. The write makes what the caller has written before visible to it.
                TaskState::Waiting | TaskState::Queued | TaskState::Notified => state,
            };
            match self.state.compare_exchange(state as u8, woken as u8, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return state == TaskState::Suspended,
                Err(now) => state = TaskState::of(now),
            }
        }
    }

    /// Ends the task. Returns `true` for the call that does so.
    #[inline]
    pub fn finish(&self) -> bool {
        self.state.swap(TaskState::Done as u8, Ordering::AcqRel) != TaskState::Done as u8
    }

    /// Ends the task if it has not started. Returns whether it will never run.
    #[must_use]
    pub fn cancel_before_start(&self) -> bool {
        self.request_cancel();
        if self.is_inflight() {
            return false;
        }
        self.exchange(TaskState::Waiting, TaskState::Done) || self.exchange(TaskState::Queued, TaskState::Done)
    }

    /// Ends the task if it has not started in any attempt. Returns whether it will never run.
    #[must_use]
    pub fn end_unstarted(&self) -> bool {
        if self.has_begun() {
            return false;
        }
        let ended =
            self.exchange(TaskState::Waiting, TaskState::Done) || self.exchange(TaskState::Queued, TaskState::Done);
        if ended {
            // Returns a grant that arrives only now.
            self.request_cancel();
        }
        // The task may have started and been put back between the two checks.
        ended && !self.is_inflight() && self.attempts() == 0
    }

    /// Whether the task has started, in this or an earlier attempt.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        let state = self.state();
        !matches!(state, TaskState::Waiting | TaskState::Queued) || self.is_inflight() || self.attempts() > 0
    }

    /// Requests the task to end. An `async` task does so at its next `await`.
    pub fn request_cancel(&self) {
        self.marks.cancel();
        fence(Ordering::SeqCst);
    }

    /// Marks a task of another process, which must run in this one.
    pub fn keep_here(&self) {
        self.marks.keep_here();
    }

    /// Whether the task must run in this process.
    #[must_use]
    #[inline]
    pub fn is_kept_here(&self) -> bool {
        self.marks.is_kept_here()
    }

    /// Whether the future of this attempt exists.
    #[must_use]
    #[inline]
    pub fn is_inflight(&self) -> bool {
        self.marks.is_inflight()
    }

    /// The future of this attempt exists, so only the future can end the task.
    pub fn mark_inflight(&self) {
        self.marks.set_inflight(true);
    }

    /// Whether the task was requested to end.
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.marks.is_cancelled()
    }

    /// Sets the number of earlier attempts, which other processes have made.
    pub fn set_attempts(&self, attempts: u32) {
        self.attempts.store(attempts, Ordering::Relaxed);
        self.begun_at.store(attempts.saturating_add(1), Ordering::Relaxed);
    }

    /// The id from which those of the children and objects of the current attempt derive.
    ///
    /// Both the owner of a call and the actor's process can run it again, and neither knows the attempts of the other one. So the
    /// attempts that follow in this process have numbers of their own.
    #[must_use]
    #[inline]
    pub fn seed(&self) -> TaskId {
        let attempts = self.attempts();
        match self.begun_at.load(Ordering::Relaxed).checked_sub(1) {
            Some(received) if attempts > received => self.id.attempt(received).attempt(1 << 31 | (attempts - received)),
            _ => self.id.attempt(attempts),
        }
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
        self.attempts().saturating_sub(u32::from(self.is_suspect()))
    }

    /// Another argument is missing.
    pub fn add_missing(&self) {
        self.missing.fetch_add(1, Ordering::Relaxed);
    }

    /// An argument is ready. Returns `true` for the last one.
    #[must_use]
    #[inline]
    pub fn one_ready(&self) -> bool {
        self.missing.fetch_sub(1, Ordering::AcqRel) == 1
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

    #[must_use]
    pub fn shared_children(&self) -> Option<SharedChildren> {
        self.children().and(self.rare.get()).cloned().map(SharedChildren)
    }

    /// Creates the list if there is none. Its lock orders a cancel and a new child.
    pub(super) fn children_or_default(&self) -> &Children {
        &self.rare.get_or_init(Arc::default).children
    }

    /// The error of a cancelled task.
    #[must_use]
    pub fn cancelled_error(&self) -> TaskError {
        TaskErrorKind::Cancelled { task: self.name().to_owned() }.into()
    }
}

/// Encodes the arguments of a task for another process.
pub trait TaskEncoder {
    /// Encodes a value.
    ///
    /// # Errors
    /// If the value contains something that cannot leave this process.
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError>;
}

/// The running calls of an actor that a waiting one waits for.
#[derive(Debug)]
pub enum CallsBefore {
    /// Each of them must end.
    Each(Vec<TaskId>),
    /// One of them must end.
    Any(Vec<TaskId>),
}

/// Sends a credit to the worker of a streaming task. It runs no user code.
pub type SendCredit = Arc<dyn Fn(StreamCredit) + Send + Sync>;

/// Sends the item with this index to the owner of a streaming task.
pub type SendItem = Arc<dyn Fn(u32, Arc<dyn Object>) -> Result<(), TaskError> + Send + Sync>;

/// The stream of a task that runs in another process than its consumer.
pub trait RemoteStream {
    /// At the owner: an attempt of the task was sent to a worker.
    fn on_sent(&self, send: SendCredit);
    /// At the owner: an item has arrived.
    fn on_item(&self, index: u32, value: WireForm);
    /// At the worker: a credit has arrived.
    fn on_credit(&self, credit: StreamCredit, send: SendItem);
}

/// A task of any function.
pub trait Task: Send + Sync {
    fn head(&self) -> &TaskHead;

    /// Executes the task. The caller has claimed it.
    fn execute(self: Arc<Self>, node: &Arc<Engine>);

    /// Ends the task with `error` as the value of all its results.
    fn fail(&self, error: TaskError);

    /// A call to another process gets no answer. It fails, unless it has another way to its actor.
    fn on_unanswered(self: Arc<Self>, error: TaskError) {
        self.fail(error);
    }

    /// The actor to which a call is sent in place of its own.
    fn forwarded_to(&self) -> Option<ActorId> {
        None
    }

    /// Passes a received call to its actor.
    fn pass_to_actor(self: Arc<Self>) {}

    /// Drops the arguments of a task that needs them no longer.
    fn release_args(&self) {}

    /// Passes each object reference among the arguments to `visit`, if the task has not started.
    fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>));

    /// Runs the task on this thread if it has not started and may run here. Returns `false` if the caller must wait.
    fn help(self: Arc<Self>, node: &Arc<Engine>) -> bool;

    /// The running calls that this one waits for, if it is a call of an actor.
    fn calls_before(&self) -> CallsBefore {
        CallsBefore::Each(Vec::new())
    }

    /// Whether this is a call or the constructor of an actor of this process that was killed, or has died otherwise. Also true for a
    /// function with a dropped stream.
    fn is_abandoned(&self) -> bool {
        false
    }

    /// Whether this is a call or the constructor of a dead actor of this process.
    fn is_actor_dead(&self) -> bool {
        false
    }

    /// The inputs of a task that runs again from its lineage. They are not among its dependencies.
    fn recovered_inputs(&self) -> &[(ObjectId, WireForm)] {
        &[]
    }

    /// Explains why the task has not started, if its edges are not the reason.
    fn explain(&self) -> Option<String> {
        None
    }

    /// Wakes a suspended `async` task, so that it notices its cancellation. Also notifies a worker that runs or ran the task.
    fn nudge(self: Arc<Self>) {}

    /// Whether a thread or a future waits for a result.
    fn is_awaited(&self) -> bool {
        false
    }

    /// Whether `async` code computes the results. The items of an iterator come from synchronous code. A call of a remote actor counts
    /// only if other calls can run beside it.
    fn is_async(&self) -> bool {
        false
    }

    /// Whether it is a call of a remote actor, beside which no other call runs.
    fn is_exclusive(&self) -> bool {
        false
    }

    /// Whether the task is suspended until the consumer of its stream takes an item.
    fn is_paused(&self) -> bool {
        false
    }

    /// The stream, if the task returns one.
    fn stream(&self) -> Option<&dyn RemoteStream> {
        None
    }

    /// Whether tasks at workers wait for this one.
    fn is_urgent(&self) -> bool {
        false
    }

    /// Whether the task can run in another process.
    fn can_leave(&self) -> bool {
        false
    }

    /// Encodes the task for another process. `None` if it cannot leave this one.
    fn export(&self, _exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        None
    }

    /// The task has run in another process. `_outcomes` has its results in order, or one error for all.
    fn settle(self: Arc<Self>, _node: &Arc<Engine>, _outcomes: Vec<Result<WireForm, TaskError>>) {}
}

/// An object of any type.
pub trait Object: Send + Sync {
    fn id(&self) -> ObjectId;
    /// Whether there is a value or an error.
    fn is_ready(&self) -> bool;
    /// The error, if the object has one.
    fn error(&self) -> Option<TaskError>;
    /// Registers a waiter. `None` if the object is ready.
    fn register(&self, waiter: Waiter) -> Option<WaiterKey>;
    /// Removes a waiter.
    fn unregister(&self, key: WaiterKey);
    /// The task that computes the object. `None` for a `put`.
    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>>;
    /// Cancels the children of a producer that has ended, and that the object no longer keeps.
    fn cancel_children(&self) {}
    /// The value in its wire form, or the error. `None` if the object is not ready, or cannot leave this process.
    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        None
    }
    /// The typed reference of the public API.
    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }
    /// The locator, if the value is large and in the memory of some node.
    fn remote(&self) -> Option<Arc<RemoteObject>> {
        None
    }
    /// The reference, if another process owns the object.
    fn borrowed(&self) -> Option<Arc<BorrowedRef>> {
        None
    }
}
