//! The wait of a task for objects. The wait ends when the objects are ready, at its deadline, in a deadlock, or by an *interruption*.
//!
//! A task is interrupted if it is cancelled, its stream is dropped, or its actor is killed or restarted. The task can then wait only for
//! the work that it submits afterwards to clean up. A method of a killed or restarted actor cannot wait at all, since the method keeps
//! the actor's resources.
//!
//! Invariant: a task checks for an interruption after it has entered the [wait graph](super::wait_graph), and [`interrupt`] is called
//! after each change that interrupts a task. So no interruption is missed.

use std::{
    cell::Cell,
    sync::{
        atomic::{AtomicU32, AtomicU64, Ordering},
        Arc, OnceLock, Weak,
    },
    task::Waker,
    time::Instant,
};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    panics,
};
use actinic_gcs::{ActorId, TaskId};

use super::{
    actor, blocking, cancel, context,
    engine::Engine,
    held_resources::{self, Holder},
    slot::Latch,
    task::{Change, Object, Task, TaskKind},
    threads, wait_chain,
    wait_graph::Search,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitKind {
    /// A thread needs all objects.
    Get,
    /// A thread needs some of the objects.
    Some,
    /// A thread needs the next of many objects. Only one of them is listed.
    Next,
    /// A future needs one object. Its task may have other futures.
    Await,
}

static NEXT_PLACE: AtomicU64 = AtomicU64::new(1);

enum Sleeper {
    Thread(Arc<Latch>),
    Future(Waker),
}

pub(super) struct Wait {
    pub(super) kind: WaitKind,
    /// Orders the waits of one task, which has one blocking wait and any number of futures. Ordering by address would differ between
    /// the runs of a simulation.
    pub(super) place: u64,
    pub(super) objects: Vec<Arc<dyn Object>>,
    /// The methods and constructors that wait, with their actors.
    pub(super) calls: Vec<(TaskId, ActorId)>,
    /// The waiting tasks that keep resources other than CPUs. Empty on a cluster, for an `await`, and for a wait with a deadline.
    pub(super) holders: Vec<Holder>,
    /// Whether it blocks a worker thread.
    pub(super) blocks_worker: bool,
    /// The number of searches for deadlocks since the wait began.
    pub(super) age: AtomicU32,
    /// The innermost task.
    task: Option<Weak<dyn Task>>,
    sleeper: Sleeper,
    error: OnceLock<TaskError>,
}

impl Wait {
    /// A `get` of one object.
    #[cfg(test)]
    pub(super) fn of(object: Arc<dyn Object>) -> Arc<Self> {
        let sleeper = Sleeper::Thread(Latch::after(1));
        Arc::new(Self {
            kind: WaitKind::Get,
            place: 0,
            objects: vec![object],
            calls: Vec::new(),
            holders: Vec::new(),
            blocks_worker: false,
            age: AtomicU32::new(0),
            task: None,
            sleeper,
            error: OnceLock::new(),
        })
    }

    pub(super) fn fail(&self, error: TaskError) {
        let _ = self.error.set(error);
        match &self.sleeper {
            Sleeper::Thread(latch) => latch.release(),
            Sleeper::Future(waker) => panics::contain("a waker", || waker.wake_by_ref()),
        }
    }

    fn end_if_interrupted(&self) {
        let Some(task) = self.task.as_ref().and_then(Weak::upgrade) else { return };
        if !is_interrupted(&*task) {
            return;
        }
        if has_life_ended(&*task) || !self.lacks_only_cleanup_of(task.head().id) {
            self.fail(task.head().cancelled_error());
        }
    }

    /// Whether each missing object comes from a child that `task` has submitted to clean up.
    fn lacks_only_cleanup_of(&self, task: TaskId) -> bool {
        let mut missing = self.objects.iter().filter(|object| !object.is_ready());
        missing.all(|object| {
            let Some(child) = object.clone().producer() else { return false };
            child.head().is_cleanup() && child.head().parent == task
        })
    }
}

fn has_life_ended(task: &dyn Task) -> bool {
    task.head().kind() != TaskKind::Function
        && (task.is_abandoned() || task.local_actor().is_some_and(|actor| actor.is_restarted()))
}

#[must_use]
pub fn is_interrupted(task: &dyn Task) -> bool {
    task.head().is_cancelled() || task.is_abandoned() || has_life_ended(task)
}

/// Whether `task` is a method that was cancelled or left by its caller, and that continues to run to keep its actor's state consistent. This is `false`
/// for a durable method, since its result counts.
#[must_use]
pub fn has_lost_caller(task: &dyn Task) -> bool {
    task.head().is_withdrawn() && task.change() == Change::InMemory
}

/// Ends the wait of each interrupted task among those that `tasks` returns. `tasks` is called under the lock of the wait graph.
pub fn interrupt<T: IntoIterator<Item = TaskId>>(engine: &Engine, tasks: impl FnOnce() -> T) {
    let graph = engine.waits.lock();
    let mut waits = Vec::new();
    for task in tasks() {
        // Only a blocking wait can be interrupted, and it comes first among the waits of its task.
        if let Some((_, wait)) = graph.of(task).next() {
            waits.push(wait.clone());
        }
    }
    drop(graph);
    for wait in &waits {
        wait.end_if_interrupted();
    }
}

thread_local! {
    /// The depth of the task that is within [`uninterrupted`].
static SHIELDED_DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// Whether an interruption ends a blocking wait of this thread. The drop of a state belongs to no task.
fn is_interruptible(depth: usize) -> bool {
    SHIELDED_DEPTH.get() != depth && actor::dropping_here().is_none()
}

/// For a wait that is not in the wait graph.
///
/// # Errors
/// `Cancelled` if the current task is interrupted.
pub fn check_interruption() -> Result<(), TaskError> {
    match context::current_task() {
        Some(task) if is_interrupted(&*task) && is_interruptible(context::depth()) => {
            Err(task.head().cancelled_error())
        }
        _ => Ok(()),
    }
}

/// Runs `f`, and lets no interruption end its waits. Use it to wait for an answer that is certain to come, and must not be lost.
pub fn uninterrupted<R>(f: impl FnOnce() -> R) -> R {
    struct Restore(usize);
    impl Drop for Restore {
        fn drop(&mut self) {
            SHIELDED_DEPTH.set(self.0);
        }
    }
    let former_depth = SHIELDED_DEPTH.replace(context::depth());
    let _restore = Restore(former_depth);
    f()
}

/// A guard that keeps a wait in the wait graph until it is dropped.
pub struct OpenWait {
    engine: Weak<Engine>,
    frames: Vec<(TaskId, &'static str)>,
    wait: Arc<Wait>,
}

impl OpenWait {
    fn enter(
        engine: &Arc<Engine>,
        kind: WaitKind,
        objects: Vec<Arc<dyn Object>>,
        sleeper: Sleeper,
        is_endless: bool,
    ) -> Result<Self, TaskError> {
        let is_blocking = kind != WaitKind::Await;
        let mut frames = context::frames();
        if kind == WaitKind::Await {
            // Only the innermost task waits. The tasks below a future on the stack continue when its poll returns.
            let outer_frames = frames.len().saturating_sub(1);
            frames.drain(..outer_frames);
        }
        let mut calls = context::calls();
        if kind == WaitKind::Await
            && let Some(ending) = actor::ending_activation()
        {
            frames = vec![(wait_chain::id_of_stopping(ending), "the hook `stopping`")];
            calls = vec![(wait_chain::id_of_stopping(ending), ending)];
        }
        // An `await` needs no interruption, since an interrupted future is dropped.
        let is_interruptible = is_blocking && is_interruptible(frames.len());
        let task = if is_interruptible { context::current_task().as_ref().map(Arc::downgrade) } else { None };
        let holders = if is_endless && engine.config.cluster.is_none() { held_resources::here() } else { Vec::new() };
        let blocks_worker = is_blocking && threads::worker::is_worker_thread();
        let age = AtomicU32::new(0);
        let error = OnceLock::new();
        let place = if is_blocking { 0 } else { NEXT_PLACE.fetch_add(1, Ordering::Relaxed) };
        let wait = Arc::new(Wait { kind, place, objects, calls, holders, blocks_worker, age, task, sleeper, error });
        let mut search = Search::default();
        let mut graph = engine.waits.lock();
        graph.enter(&frames, &wait, &mut search).map_err(|cycle| TaskErrorKind::Deadlock { cycle })?;
        let needs_watch = !wait.calls.is_empty() || !wait.holders.is_empty();
        let starts_watch = needs_watch && !graph.is_watched;
        if starts_watch {
            graph.is_watched = true;
        }
        drop(graph);
        if starts_watch {
            wait_chain::watch(engine);
        }
        wait.end_if_interrupted();
        Ok(Self { engine: Arc::downgrade(engine), frames, wait })
    }

    /// Records that a future waits for `object`. Returns `None` unless a task or the hook `stopping` of an entity runs.
    #[must_use]
    pub fn of_future(object: &Arc<dyn Object>, waker: &Waker) -> Option<Self> {
        if context::current_task().is_none() && actor::ending_activation().is_none() {
            return None;
        }
        let sleeper = Sleeper::Future(waker.clone());
        let is_endless = false;
        let entered = context::with_thread(|thread| {
            Self::enter(thread.engine(), WaitKind::Await, vec![object.clone()], sleeper, is_endless)
        });
        match entered {
            Ok(Ok(open)) => Some(open),
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// The error that has ended the wait.
    #[must_use]
    pub fn error(&self) -> Option<TaskError> {
        self.wait.error.get().cloned()
    }
}

impl Drop for OpenWait {
    fn drop(&mut self) {
        if let Some(engine) = self.engine.upgrade() {
            engine.waits.lock().leave(&self.frames, &self.wait);
        }
    }
}

/// Sleeps until the objects have counted `latch` down. The caller has registered the latch with them. Returns `false` at the deadline.
///
/// # Errors
/// `Cancelled` after an interruption, or `Deadlock`.
pub fn sleep(
    engine: &Arc<Engine>,
    kind: WaitKind,
    objects: impl FnOnce() -> Vec<Arc<dyn Object>>,
    latch: &Arc<Latch>,
    deadline: Option<Instant>,
) -> Result<bool, TaskError> {
    let depth = context::depth();
    let is_thread_ending = depth == usize::MAX;
    if depth == 0 || is_thread_ending {
        return Ok(blocking::sleep_on(engine, latch, deadline));
    }
    let open = OpenWait::enter(engine, kind, objects(), Sleeper::Thread(latch.clone()), deadline.is_none())?;
    cancel::on_wait(&open.wait.objects);
    let is_reached = blocking::sleep_on(engine, latch, deadline);
    match open.error() {
        Some(error) => Err(error),
        None => Ok(is_reached),
    }
}
