//! Thread-local state: the engine of the current thread, the tasks on its stack, and the CPU that it holds.
//!
//! The stack has one [`Frame`] for each task that runs on the thread. If a waiting caller runs the awaited task itself, the frame of
//! that task lies above the caller's frame. Frames are pushed and popped in pairs, also when a task panics.
//!
//! A thread of the program that has no running engine joins the first of these that exists, so that parallel tests stay apart:
//!
//! 1. The latest engine that was started within the thread's Tokio runtime.
//! 2. The latest engine that was started by an ancestor of the thread.
//! 3. The latest engine of the process.
//!
//! Invariant: the tasks and threads of an ended engine never join another one.

mod cpu;
pub mod group;
pub mod seat;
pub mod variables;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc, Weak,
    },
    task::Waker,
};

use actinic_actors_base::error::{TaskError, TaskErrorKind};
use actinic_gcs::{ActorId, NodeId, ObjectId, PlacementGroupId, TaskId};
use parking_lot::RwLock;

pub(super) use self::cpu::has_no_cpu;
use self::cpu::Suspended;
pub use self::cpu::{cpu, cpu_of, is_polled_with, lend_cpu, poll_with, with_cpu, with_permit, Cpu, PendingAwait};
use crate::runtime::{
    await_streak::AwaitStreak,
    counters::Counters,
    engine::Engine,
    log_label,
    run_queue::LifoSlot,
    task::{Task, TaskHead, TaskKind},
    thread_origin::{self, Origin},
};

/// A task that runs on a thread, with the counters from which the ids of its children are derived.
pub struct Frame {
    pub id: TaskId,
    /// The name of its function.
    pub name: &'static str,
    pub task: Option<Arc<dyn Task>>,
    /// The indices of its GPUs.
    pub gpus: Option<Arc<[u32]>>,
    /// The ids of children, objects and groups derive from this id ([`TaskId::attempt`]).
    seed: TaskId,
    children: u64,
    puts: u32,
    groups: u32,
    /// Whether the task is a call of a batch. The calls that such a task makes become its children only when a thread waits for them.
    is_in_batch: bool,
}

impl Frame {
    /// A frame for a callback, which is not a task. `id` is the parent of the tasks that it submits.
    #[must_use]
    #[inline]
    pub fn of_callback(id: TaskId, name: &'static str) -> Self {
        Self { id, name, task: None, gpus: None, seed: id, children: 0, puts: 0, groups: 0, is_in_batch: false }
    }

    /// The actor of a method or constructor.
    fn actor(&self) -> Option<ActorId> {
        let head = self.task.as_ref()?.head();
        if head.kind() == TaskKind::Function {
            return None;
        }
        Some(head.actor())
    }

    /// See [`ThreadState::caller`].
    fn caller(&self) -> TaskId {
        self.actor().map_or(self.id, |actor| TaskId(actor.0))
    }

    #[inline]
    fn is_cancelled(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.head().is_cancelled())
    }

    /// A frame for a new run of `task`.
    #[must_use]
    #[inline(always)] // Built in place: the struct is large, and each task creates one.
    pub fn of(task: Arc<dyn Task>, gpus: Option<Arc<[u32]>>) -> Self {
        let head = task.head();
        let id = head.id;
        let name = head.function();
        let seed = head.seed();
        Self { id, name, seed, task: Some(task), gpus, children: 0, puts: 0, groups: 0, is_in_batch: false }
    }
}

/// The state of a thread that uses an engine.
pub struct ThreadState {
    /// See [`ThreadState::engine`].
    pub node: Arc<Engine>,
    /// The slot for the task that this thread submitted last.
    pub lifo_slot: Arc<LifoSlot>,
    /// The counters of this thread.
    pub counters: Arc<Counters>,
    /// The id under which the thread calls actors outside of any task.
    caller: TaskId,
    /// Whether a task of this engine has started the thread. Then the thread uses the CPU of that task.
    is_of_task: bool,
    /// The number of tasks that `count_helped` has counted, and has not yet reported to the shared queue.
    helped: Cell<usize>,
    /// Whether the thread belongs to the program, and not to the engine or one of its tasks.
    is_of_program: Cell<bool>,
    /// The callback on this thread that makes essential calls.
    essential_parent: Cell<Option<TaskId>>,
    /// Woken instead of a worker when a future of this thread begins to wait. The waker's task calls `blocking::start_round`.
    pub deferred_start: RefCell<Option<Waker>>,
    pub(super) await_streak: RefCell<AwaitStreak>,
}

/// The number of tasks in `ThreadState::helped` at which a thread reports them to the run queue.
const HELPED_BATCH: usize = 256;

impl ThreadState {
    /// The engine that the thread uses.
    #[inline]
    pub fn engine(&self) -> &Arc<Engine> {
        &self.node
    }

    fn new(engine: &Arc<Engine>, is_of_task: bool) -> Self {
        let caller = engine.driver.id().child(NEXT_CALLER.fetch_sub(1, Ordering::Relaxed));
        let lifo_slot = engine.run_queue.add_lifo_slot();
        let counters = engine.add_counters();
        Self {
            node: engine.clone(),
            deferred_start: RefCell::default(),
            await_streak: RefCell::default(),
            lifo_slot,
            counters,
            caller,
            is_of_task,
            helped: Cell::new(0),
            is_of_program: Cell::new(false),
            essential_parent: Cell::new(None),
        }
    }

    /// Counts a task that is still in the shared queue but need not be run from there. This thread has cancelled the task, or runs the
    /// task itself while waiting for it.
    pub fn count_helped(&self) {
        let helped = self.helped.get() + 1;
        self.helped.set(helped % HELPED_BATCH);
        if helped == HELPED_BATCH {
            self.node.run_queue.on_helped(helped);
        }
    }

    /// Whether a new call of `parent` is essential ([`with_essential_calls`]).
    #[must_use]
    #[inline]
    pub fn is_essential(&self, parent: TaskId) -> bool {
        self.essential_parent.get() == Some(parent)
    }

    /// Whether a drain refuses a new task or call of `parent`. A drain accepts the tasks and calls that running work needs.
    #[must_use]
    #[inline]
    pub fn is_refused_by_drain(&self, parent: TaskId) -> bool {
        self.is_refused_by(&self.node, parent)
    }

    /// As [`ThreadState::is_refused_by_drain`], for a call to an actor of `engine`.
    #[must_use]
    #[inline]
    pub fn is_refused_by(&self, engine: &Engine, parent: TaskId) -> bool {
        let port = &engine.actors.port;
        port.is_draining() && self.is_of_program.get() && parent == self.node.driver.id() && !port.admits_this_task()
    }

    /// Sets whether a drain refuses the work of this thread. Returns the former setting.
    pub fn set_of_program(&self, is_of_program: bool) -> bool {
        self.is_of_program.replace(is_of_program)
    }

    /// Marks the thread as belonging to the program, unless the engine or a task has started it.
    fn check_origin(&self) {
        self.is_of_program.set(!is_engine_thread() && !Origin::current().is_task_of(self.node.tag));
    }

    /// The caller id of a call that `parent` makes. Each actor counts as one caller, and so does each thread outside of tasks.
    #[must_use]
    #[inline]
    pub fn caller(&self, parent: TaskId) -> TaskId {
        if parent == self.node.driver.id() {
            self.caller
        } else {
            let of_frame = with_stack(|stack| match stack.last() {
                Some(frame) if frame.id == parent => Some(frame.caller()),
                _ => None,
            });
            of_frame.unwrap_or(parent)
        }
    }
}

impl Drop for ThreadState {
    fn drop(&mut self) {
        // The thread ends or leaves the engine, so no thread will look into this slot again.
        self.node.run_queue.flush(&self.lifo_slot);
        if self.is_of_task {
            cpu::replace(Cpu::None);
        }
    }
}

/// Caller ids of threads. They count down from the maximum, so they never equal the id of a driver's task.
static NEXT_CALLER: AtomicU64 = AtomicU64::new(u64::MAX);

thread_local! {
    static THREAD: RefCell<Option<Rc<ThreadState>>> = const { RefCell::new(None) };
    static STACK: RefCell<Vec<Frame>> = const { RefCell::new(Vec::new()) };
/// The tag of the engine whose I/O runtime this thread has entered, or zero.
    static IO: Cell<u32> = const { Cell::new(0) };
    /// See [`with_gpus`].
    static GPUS: RefCell<Option<Arc<[u32]>>> = const { RefCell::new(None) };
    /// The engine that has started this thread.
    static HOME: Cell<Option<NodeId>> = const { Cell::new(None) };
}

/// Runs `f` within the engine's I/O runtime, so user code can call `tokio::spawn` on any thread. If the thread is already inside,
/// this costs one load.
#[inline]
pub fn with_io<R>(engine: &Engine, f: impl FnOnce() -> R) -> R {
    struct Restore(u32);
    impl Drop for Restore {
        #[inline]
        fn drop(&mut self) {
            IO.replace(self.0);
        }
    }
    if IO.get() == engine.tag {
        return f();
    }
    let _io = engine.io.enter();
    let former_tag = IO.replace(engine.tag);
    let _restore = Restore(former_tag);
    f()
}

/// Whether this thread runs async code of the program or of the engine's I/O runtime. On such a thread, a task that starts an executor
/// of its own would panic.
pub fn is_in_executor(engine: &Engine) -> bool {
    let is_in_tokio = IO.get() != engine.tag && tokio::runtime::Handle::try_current().is_ok();
    // `enter` fails only inside an executor of `futures`. If it succeeds, its guard is dropped at once.
    is_in_tokio || futures::executor::enter().is_err()
}

/// Whether an engine has started this thread.
#[must_use]
pub fn is_engine_thread() -> bool {
    std::thread::current().name().is_some_and(|name| name.starts_with("actinic-"))
}

/// The engines that were started in this process, the latest last. Each entry has the Tokio runtime of the thread that started the engine.
static STARTED: RwLock<Vec<(Weak<Engine>, Option<tokio::runtime::Id>)>> = RwLock::new(Vec::new());

fn executor() -> Option<tokio::runtime::Id> {
    tokio::runtime::Handle::try_current().ok().map(|executor| executor.id())
}

/// Makes `engine` the engine of all threads that have none.
pub fn set_latest(engine: &Arc<Engine>) {
    let mut started = STARTED.write();
    started.retain(|(engine, _)| engine.strong_count() > 0);
    started.push((Arc::downgrade(engine), executor()));
    thread_origin::mark_program(engine.tag);
}

/// Marks this thread as started by `engine`. The thread then joins no other engine automatically.
pub(super) fn set_home(engine: NodeId) {
    HOME.set(Some(engine));
}

/// Joins this thread to `engine`, which has started the thread.
pub fn attach(engine: &Arc<Engine>) {
    set_home(engine.id);
    keep(Rc::new(ThreadState::new(engine, false)));
}

/// Joins any thread to `engine`. Work in the LIFO slot of its former engine is moved to that engine's queue.
fn join(engine: &Arc<Engine>) {
    let state = ThreadState::new(engine, false);
    state.check_origin();
    keep(Rc::new(state));
}

/// Joins this thread to the engine that was just started, unless a task runs on the thread: a task keeps its engine.
pub fn attach_driver(engine: &Arc<Engine>) {
    if depth() == 0 {
        join(engine);
    }
}

/// A guard that joins its thread to another engine until it is dropped. A task keeps its CPU meanwhile.
pub struct Entered {
    former: Option<Rc<ThreadState>>,
    /// The CPU that the thread held before it joined this engine. `None` if it was already joined.
    cpu: Option<Suspended>,
}

/// Joins this thread to `engine` until the result is dropped.
#[must_use]
pub fn enter(engine: &Arc<Engine>) -> Entered {
    let former = state();
    if let Some(former) = &former {
        former.node.run_queue.flush(&former.lifo_slot);
    }
    let is_joined = former.as_ref().is_some_and(|former| Arc::ptr_eq(&former.node, engine));
    if !is_joined {
        join(engine);
    }
    let cpu = if is_joined { None } else { Some(cpu::suspend()) };
    Entered { former, cpu }
}

/// As [`enter`], unless this thread uses `engine` anyway.
#[must_use]
#[inline]
pub fn enter_if_other(engine: &Arc<Engine>) -> Option<Entered> {
    let is_other = with_thread(|thread| !Arc::ptr_eq(thread.engine(), engine)).unwrap_or(true);
    if is_other {
        Some(enter(engine))
    } else {
        None
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        drop(self.cpu.take());
        let entered = THREAD.try_with(|thread| thread.replace(self.former.take()));
        drop(entered);
    }
}

/// Keeps the state until the thread ends. If the thread is already ending, the state is dropped with its last user.
fn keep(state: Rc<ThreadState>) {
    let former = THREAD.try_with(|thread| thread.replace(Some(state)));
    drop(former);
}

/// The state of this thread, if it has one.
#[inline(always)]
pub(super) fn state() -> Option<Rc<ThreadState>> {
    THREAD.try_with(|thread| thread.borrow().clone()).unwrap_or_default()
}

/// Runs `f` with the frames of this thread. A thread that is ending may have lost its thread-local state; then the result is the
/// default.
#[inline(always)]
fn with_stack<R: Default>(f: impl FnOnce(&mut Vec<Frame>) -> R) -> R {
    STACK
        .try_with(
            #[inline(always)]
            |stack| f(&mut stack.borrow_mut()),
        )
        .unwrap_or_default()
}

/// Moves work from this thread's LIFO slot to the shared queue.
pub fn hand_over() {
    if let Some(state) = state() {
        state.node.run_queue.flush(&state.lifo_slot);
    }
}

/// Leaves the engine. Work in the LIFO slot is moved to the shared queue.
pub fn detach() {
    let former = THREAD.try_with(|thread| thread.take());
    drop(former);
}

/// Leaves `engine`, which has ended, so that this thread does not keep its memory. A task keeps its engine.
pub fn leave(engine: &Arc<Engine>) {
    if depth() == 0 {
        let is_joined = |state: &mut Rc<ThreadState>| Arc::ptr_eq(&state.node, engine);
        let former = THREAD.try_with(|thread| thread.borrow_mut().take_if(is_joined));
        drop(former);
    }
}

/// Runs `f` with the state of this thread.
///
/// # Errors
/// `NoRuntime` if no runtime is running.
#[inline(always)]
pub fn with_thread<R>(f: impl FnOnce(&ThreadState) -> R) -> Result<R, TaskError> {
    match running_state() {
        Ok(state) => Ok(f(&state)),
        Err(error) => Err(error),
    }
}

/// The state of this thread.
///
/// # Errors
/// As [`with_thread`].
#[inline(always)]
pub fn running_state() -> Result<Rc<ThreadState>, TaskError> {
    if let Some(state) = state()
        && !state.node.is_down()
    {
        return Ok(state);
    }
    join_latest()
}

/// The engine of `task` or, if `task` has none, the engine of this thread. `None` if that engine is down. Unlike [`with_thread`], this
/// never joins the thread to an engine.
#[must_use]
pub fn engine_of(task: &TaskHead) -> Option<Arc<Engine>> {
    let tag = task.live().engine();
    let engine = if let Some(state) = state()
        && tag.is_none_or(|tag| state.node.tag == tag)
    {
        Some(state.node.clone())
    } else {
        let engines: Vec<_> = STARTED.read().iter().filter_map(|(engine, _)| engine.upgrade()).collect();
        engines.into_iter().find(|engine| Some(engine.tag) == tag)
    };
    engine.filter(|engine| !engine.is_down())
}

#[cold]
fn join_latest() -> Result<Rc<ThreadState>, TaskError> {
    let home = match state() {
        Some(state) if depth() > 0 => Some(state.node.id),
        _ => HOME.get(),
    };
    // The engines are filtered after the lock is released, so that none is dropped under the lock.
    let mut running = Vec::new();
    for (engine, its_executor) in STARTED.read().iter().rev() {
        if let Some(engine) = engine.upgrade() {
            running.push((engine, *its_executor));
        }
    }
    running.retain(|(engine, _)| !engine.is_down());
    if let Some(home) = home {
        running.retain(|(engine, _)| engine.id == home);
    }
    let origin = Origin::current();
    let of_task = running.iter().find(|(engine, _)| depth() == 0 && origin.is_task_of(engine.tag));
    let of_executor = || running.iter().find(|(_, its_executor)| its_executor.is_some() && *its_executor == executor());
    let of_ancestor = || running.iter().find(|(engine, _)| origin.is_program_of(engine.tag));
    let related = of_task.or_else(of_executor).or_else(of_ancestor);
    if related.is_none() && running.len() > 1 {
        actinic_actors_base::report::warn_once(
            "a thread uses the latest of several runtimes; call `rt.enter()` on it to choose one",
        );
    }
    let Some((engine, _)) = related.or(running.first()) else {
        let hint = match home {
            None => "call actinic::Runtime::init() first and keep its value alive",
            Some(seat::NO_HOME) => seat::OUTSIDE_OF_SEATS,
            Some(_) => "it was shut down",
        };
        let hint = hint.to_owned();
        return Err(TaskErrorKind::NoRuntime { hint }.into());
    };
    let state = Rc::new(ThreadState::new(engine, of_task.is_some()));
    state.check_origin();
    keep(state.clone());
    // Any CPU that the thread held belonged to an engine that has ended.
    cpu::replace(if state.is_of_task { Cpu::Permit } else { Cpu::None });
    Ok(state)
}

#[inline(always)] // As `Frame::of`.
pub fn push_frame(frame: Frame) {
    log_label::begins(&frame);
    with_stack(|stack| stack.push(frame));
}

/// Pops the frame of the task that has ended or was suspended.
#[inline]
pub fn pop_frame() -> Option<Frame> {
    let frame = with_stack(Vec::pop);
    log_label::ends();
    frame
}

/// Pushes the frame that `frame` creates. The frame is built in place, which saves several copies for each task.
#[inline(always)]
fn push_new_frame(frame: impl FnOnce() -> Frame) {
    with_stack(
        #[inline(always)]
        |stack| {
            stack.reserve(1);
            // The check always holds after `reserve`. With it, the compiler needs no copy of the frame for a `push` that allocates.
            if stack.len() < stack.capacity() {
                stack.push(frame());
            }
            if let Some(pushed) = stack.last() {
                log_label::begins(pushed);
            }
        },
    );
}

/// Pushes the frame for a new run of `task`.
#[inline]
pub fn begin_task(task: Arc<dyn Task>, gpus: Option<Arc<[u32]>>) {
    push_new_frame(|| Frame::of(task, gpus));
}

/// As [`begin_task`], for a caller that has the head of `task`.
#[inline(always)]
pub(super) fn begin_run(head: &TaskHead, is_in_batch: bool, task: Arc<dyn Task>, gpus: Option<Arc<[u32]>>) {
    let seed = head.seed();
    push_new_frame(
        #[inline(always)]
        || Frame { seed, is_in_batch, task: Some(task), gpus, ..Frame::of_callback(head.id, head.function()) },
    );
}

/// As [`pop_frame`], for a task that has ended.
#[inline(always)]
pub fn end_task() {
    // The task is dropped after the stack is released, since dropping the last reference to a task runs user code.
    let mut task = None;
    with_stack(|stack| task = stack.pop().and_then(|frame| frame.task));
    log_label::ends();
    drop(task);
}

/// A callback that runs in many short steps, such as the handler of a web request. This struct is smaller than a [`Frame`].
pub struct Callback {
    id: TaskId,
    children: u64,
    puts: u32,
    groups: u32,
}

impl Callback {
    /// `id` is the parent of the tasks that it submits.
    #[must_use]
    pub fn new(id: TaskId) -> Self {
        Self { id, children: 0, puts: 0, groups: 0 }
    }

    /// Begins a step in a frame with this name. The step ends when the returned guard is dropped.
    #[must_use]
    #[inline]
    pub fn enter(&mut self, name: &'static str) -> impl Drop + '_ {
        struct Pop<'a>(&'a mut Callback);
        impl Drop for Pop<'_> {
            #[inline]
            fn drop(&mut self) {
                with_stack(|stack| {
                    if let Some(frame) = stack.pop() {
                        self.0.children = frame.children;
                        self.0.puts = frame.puts;
                        self.0.groups = frame.groups;
                    }
                });
                log_label::ends();
            }
        }
        let Self { id, children, puts, groups } = *self;
        push_new_frame(|| Frame { children, puts, groups, ..Frame::of_callback(id, name) });
        Pop(self)
    }

    /// Whether this thread is in a step of a callback with this name.
    #[must_use]
    #[inline]
    pub fn is_entered(name: &str) -> bool {
        with_stack(|stack| stack.last().is_some_and(|frame| frame.task.is_none() && frame.name == name))
    }
}

/// The ids and names of the tasks on this thread, the outermost first.
#[must_use]
pub fn frames() -> Vec<(TaskId, &'static str)> {
    with_stack(|stack| stack.iter().map(|frame| (frame.id, frame.name)).collect())
}

/// The methods and constructors on this thread, with their actors.
pub(super) fn calls() -> Vec<(TaskId, ActorId)> {
    map_frames(|frame| {
        let actor = frame.actor()?;
        Some((frame.id, actor))
    })
}

/// The values that `value_of` returns for the frames of this thread. `value_of` must not run user code.
pub(super) fn map_frames<T>(value_of: impl Fn(&Frame) -> Option<T>) -> Vec<T> {
    with_stack(|stack| stack.iter().filter_map(value_of).collect())
}

/// Whether this thread runs a task of this function.
pub(super) fn runs_function(name: &str) -> bool {
    with_stack(|stack| stack.iter().rev().any(|frame| frame.name == name))
}

/// Whether this thread runs the code that calls actors under the id `caller`.
#[must_use]
pub fn runs_caller(caller: TaskId) -> bool {
    let is_thread = state().is_some_and(|state| state.caller == caller);
    is_thread || with_stack(|stack| stack.iter().any(|frame| frame.caller() == caller))
}

/// The number of tasks on this thread. `usize::MAX` if the thread is ending, so that it starts no further task.
#[must_use]
#[inline]
pub fn depth() -> usize {
    STACK.try_with(|stack| stack.borrow().len()).unwrap_or(usize::MAX)
}

/// The current task, if there is one.
#[must_use]
pub fn current_task() -> Option<Arc<dyn Task>> {
    with_stack(|stack| stack.last()?.task.clone())
}

/// Whether the current task was cancelled. `false` outside of tasks.
#[must_use]
#[inline]
pub fn is_cancelled() -> bool {
    with_stack(|stack| stack.last().is_some_and(Frame::is_cancelled))
}

/// Whether this thread runs a cancelled task for which `is_meant` holds.
pub(super) fn runs_cancelled(is_meant: impl Fn(TaskId) -> bool) -> bool {
    with_stack(|stack| stack.iter().any(|frame| frame.is_cancelled() && is_meant(frame.id)))
}

/// The id of the current task, or of the driver outside of tasks.
#[must_use]
pub fn current_id(engine: &Engine) -> TaskId {
    with_stack(|stack| stack.last().map(|frame| frame.id)).unwrap_or(engine.driver.id())
}

/// Runs a callback of the runtime. Its calls are [essential](super::task::TaskHead::mark_essential).
pub fn with_essential_calls<R>(callback: impl FnOnce() -> R) -> R {
    struct Restore(Option<TaskId>);
    impl Drop for Restore {
        fn drop(&mut self) {
            let _ = with_thread(|thread| thread.essential_parent.set(self.0));
        }
    }
    let _restore = with_thread(|thread| {
        let parent = current_id(thread.engine());
        let former = thread.essential_parent.replace(Some(parent));
        Restore(former)
    });
    callback()
}

/// The GPUs of the current task.
#[must_use]
pub fn current_gpus() -> Arc<[u32]> {
    let of_task = with_stack(|stack| stack.last().map(|frame| frame.gpus.clone()));
    let gpus = match of_task {
        Some(gpus) => gpus,
        None => GPUS.try_with(|gpus| gpus.borrow().clone()).unwrap_or_default(),
    };
    gpus.unwrap_or_default()
}

/// Runs `f` with the GPUs of an actor. For actor code that runs outside of tasks, such as a hook or an Actix handler.
#[inline]
pub fn with_gpus<R>(gpus: Option<Arc<[u32]>>, f: impl FnOnce() -> R) -> R {
    struct Restore(Option<Arc<[u32]>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            GPUS.set(self.0.take());
        }
    }
    let _restore = match gpus {
        Some(gpus) => {
            let former = GPUS.try_with(|current| current.replace(Some(gpus)));
            former.ok().map(Restore)
        }
        None => None,
    };
    f()
}

/// The ids of the current task and of its next child.
#[must_use]
#[inline]
pub fn next_child(engine: &Engine) -> (TaskId, TaskId) {
    let of_task = with_stack(|stack| {
        let frame = stack.last_mut()?;
        frame.children += 1;
        Some((frame.id, frame.seed.child(frame.children)))
    });
    of_task.unwrap_or_else(|| (engine.driver.id(), engine.driver.next_child()))
}

/// The identity of a new call to an actor.
pub struct NewCall {
    pub id: TaskId,
    pub parent: TaskId,
    /// See [`ThreadState::caller`].
    pub caller: TaskId,
    pub link: ParentLink,
}

/// When a call becomes a child of its parent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ParentLink {
    /// The parent is not a task.
    Never,
    /// When a thread waits for the call. The parent is a call of a batch.
    OnWait,
    AtOnce,
}

/// As [`next_child`], for a call.
#[must_use]
pub fn next_call(thread: &ThreadState) -> NewCall {
    let driver = &thread.engine().driver;
    // Both `TaskId(0)` are placeholders: `call.id` is always replaced, and `seed` is read only after a frame has set it.
    let mut call = NewCall { id: TaskId(0), parent: driver.id(), caller: thread.caller, link: ParentLink::Never };
    let mut seed = TaskId(0);
    let number = with_stack(|stack| {
        let frame = stack.last_mut()?;
        frame.children += 1;
        seed = frame.seed;
        call.parent = frame.id;
        match frame.task.as_ref().map(|task| task.head()) {
            Some(head) if frame.is_in_batch && head.is_plain_call() => {
                call.caller = TaskId(head.actor().0);
                call.link = ParentLink::OnWait;
            }
            Some(_) => {
                call.caller = frame.caller();
                call.link = ParentLink::AtOnce;
            }
            None if frame.id != driver.id() => call.caller = frame.id,
            None => {}
        }
        Some(frame.children)
    });
    call.id = match number {
        Some(number) => seed.child(number),
        None => driver.next_child(),
    };
    call
}

/// Adds a child to the current task, if there is one. Calls that a task makes after it was cancelled are not added, so no later cancel
/// reaches them.
#[inline]
pub fn add_child(child: &TaskHead) {
    with_stack(|stack| {
        let Some(parent) = stack.last().and_then(|frame| frame.task.as_ref()) else { return };
        let is_cancelled = parent.head().is_cancelled();
        let is_abandoned_function = || parent.head().kind() == TaskKind::Function && parent.is_abandoned();
        if is_cancelled || is_abandoned_function() {
            child.mark_cleanup();
        }
        if child.kind() == TaskKind::Function || !is_cancelled {
            parent.head().children_or_default().add(child.live());
        }
    });
}

/// The ids of the current task and of its next `put` object.
#[must_use]
pub fn next_put(engine: &Engine) -> (TaskId, ObjectId) {
    let of_task = with_stack(|stack| {
        let frame = stack.last_mut()?;
        frame.puts += 1;
        Some((frame.id, ObjectId::of_put(frame.seed, frame.puts)))
    });
    of_task.unwrap_or_else(|| (engine.driver.id(), engine.driver.next_put()))
}

/// The id of the current task's next placement group.
#[must_use]
pub fn next_group(engine: &Engine) -> PlacementGroupId {
    let of_task = with_stack(|stack| {
        let frame = stack.last_mut()?;
        frame.groups += 1;
        Some(PlacementGroupId::of_task(frame.seed, frame.groups.into()))
    });
    of_task.unwrap_or_else(|| engine.driver.next_group())
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{JobId, TaskId};

    use crate::runtime::task::{TaskHead, TaskKind};
    use actinic_actors_base::sorted::SortedSet;

    #[test]
    fn attempts_of_the_owner_and_of_the_actor_s_process_have_different_ids() {
        let seed = |received_attempts: Option<u32>, local_retries: u32| {
            let driver = TaskId::driver(JobId(1));
            let head = TaskHead::new(driver.child(1), driver, &"f", TaskKind::Function, None, None);
            if let Some(attempts) = received_attempts {
                head.set_attempts(attempts);
            }
            for _ in 0..local_retries {
                head.mark_requeued();
            }
            head.seed()
        };
        let seeds = [
            seed(Some(0), 0),
            seed(Some(0), 1),
            seed(Some(0), 2),
            seed(Some(1), 0),
            seed(Some(1), 1),
            seed(Some(2), 0),
        ];
        assert_eq!(seeds.iter().collect::<SortedSet<_>>().len(), seeds.len());
        assert_eq!((seed(None, 0), seed(None, 1)), (seeds[0], seeds[3]));
    }
}
