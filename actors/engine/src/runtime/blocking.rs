//! How a thread waits for an object.
//!
//! *Helping:* if the task that produces the object has not started, the waiting thread runs it. If that task waits for others, the
//! thread runs those first, along the chain of data edges and without recursion. This is the work-first principle of Cilk-5 (Frigo
//! et al., PLDI 1998). It saves a queue and a wake-up, and nested programs do not run out of threads. A wait with a deadline does
//! not help, since the task could take longer than the deadline.
//!
//! *Blocking:* if the task already runs elsewhere, the thread registers as a waiter, returns its CPU permit and [sleeps](wait).
//!
//! *Lists:* a thread inside one task of a list cannot return when another one fails. So it helps only where blocking would take too
//! many threads: in a recursion, or if [`BLOCKED_MAX`] are blocked.
//!
//! Invariant: a thread helps only with tasks of its own engine. The end of that engine does not end a wait for a task of another one.

use std::{
    sync::{atomic::Ordering, Arc},
    task::Waker,
    time::{Duration, Instant},
};

use crate::{
    error::{TaskError, TaskErrorKind},
    runtime::{
        actor,
        context::{self, Cpu, PendingAwait},
        counters::Count,
        engine::Engine,
        polling, recursion, shutdown,
        slot::{Latch, Waiter},
        task::{Object, Task, TaskHead, TaskKind, TaskState},
        thread_origin,
        wait::{self, WaitKind},
    },
};

/// The maximum number of nested tasks on a thread. Beyond it the thread blocks, and another one runs the next task.
const HELP_DEPTH_MAX: usize = 1_000;

/// The minimum stack for a task that its waiting caller runs.
const STACK_LEFT_MIN: usize = 1 << 20;

/// The size of a new stack segment, if less is left.
const STACK_SEGMENT: usize = 8 << 20;

/// The maximum number of tasks that a thread examines to find one that it can run.
const HELP_CHAIN_MAX: usize = 1 << 20;

/// The shortest time for which a waiting task lends its CPU to queued ones.
const LOAN_MIN: Duration = Duration::from_millis(1);

/// The number of blocked threads from which further ones help with lists.
const BLOCKED_MAX: usize = 64;

/// The end of a wait of this length. `None` if it never ends, as for `Duration::MAX`.
#[must_use]
pub fn deadline_after(timeout: Duration) -> Option<Instant> {
    Instant::now().checked_add(timeout)
}

/// Runs an ordinary task on this thread if it has not started and a CPU permit is available. Implements [`Task::help`].
pub fn help_here(node: &Arc<Engine>, task: Arc<dyn Task>) -> bool {
    if context::depth() >= HELP_DEPTH_MAX || task.head().state() != TaskState::Queued || context::is_in_executor(node) {
        return false;
    }
    let borrowed = needs_permit(node);
    if borrowed && !node.run_queue.take_permit() {
        return false;
    }
    let _permit = borrowed.then(|| BorrowedPermit(node));
    // If other permits are free, threads that the task starts need not lend this one.
    let _marked = (borrowed && node.run_queue.free_permits() <= 0).then(|| thread_origin::mark_for_now(node.tag));
    let claimed = task.head().claim();
    if claimed {
        let _ = context::with_thread(|thread| {
            if !thread.lifo_slot.reclaim_task(Arc::as_ptr(&task).cast()) {
                thread.count_helped();
            }
            thread.counters.add(Count::TasksHelped, 1);
        });
        let cpu = if borrowed { Cpu::Permit } else { context::cpu() };
        with_stack(|| context::with_io(node, || context::with_cpu(cpu, || task.execute(node))));
    }
    claimed
}

/// Whether this thread lacks a CPU for an ordinary task.
#[inline]
fn needs_permit(node: &Engine) -> bool {
    let grant = match context::cpu() {
        Cpu::Granted(grant) => grant,
        cpu => return !cpu.is_held(),
    };
    let has_no_cpu = |head: &TaskHead| {
        head.options.as_ref().is_some_and(|options| !options.has_cpu())
            && head.grant().is_some_and(|own| own.id == grant)
    };
    // No resource limits the number of such tasks. If they all blocked, their children might get no thread.
    let has_threads = node.threads.alive() < node.config.pool.threads_max / 2;
    has_threads && context::current_task().is_some_and(|task| has_no_cpu(task.head()))
}

/// Runs a synchronous task with a demand on this thread, if its CPU suffices and the other resources are free. Only in an embedded
/// runtime.
///
/// Otherwise a recursion of such tasks would run breadth-first, and each blocked task would hold a thread and its resources.
pub fn help_with_grant(node: &Arc<Engine>, task: Arc<dyn Task>) -> bool {
    let holder = match context::cpu_of(node) {
        Cpu::Permit => None,
        Cpu::Granted(grant) => Some(grant),
        Cpu::None | Cpu::Lent => return false,
    };
    if node.config.cluster.is_some() || context::depth() >= HELP_DEPTH_MAX || context::is_in_executor(node) {
        return false;
    }
    let Some(grant) = node.scheduler.grant_to_helper(task.clone(), holder) else { return false };
    if !task.head().claim() {
        node.scheduler.finished(grant.id);
        return false;
    }
    task.head().set_grant(Arc::new(grant));
    with_stack(|| context::with_io(node, || task.execute(node)));
    true
}

/// Runs `f`, which calls user code on the thread of a waiting caller, with at least 1 MiB of stack.
pub fn with_stack<R>(f: impl FnOnce() -> R) -> R {
    stacker::maybe_grow(STACK_LEFT_MIN, STACK_SEGMENT, || recursion::outside(f))
}

/// A CPU permit that is returned on drop, also after a panic.
struct BorrowedPermit<'a>(&'a Engine);

impl Drop for BorrowedPermit<'_> {
    fn drop(&mut self) {
        self.0.put_permit();
    }
}

/// The task that produces `object`, unless it belongs to another engine. On this thread, its children and results would belong to `node`.
#[inline]
fn own_producer(node: &Engine, object: Arc<dyn Object>) -> Option<Arc<dyn Task>> {
    object.producer().filter(|task| !task.head().live().is_foreign_to(node.tag))
}

/// A task with the missing inputs that it had when it was examined.
type Examined = (Arc<dyn Task>, Option<Vec<Arc<dyn Object>>>);

/// Runs the tasks that `object` depends on, as far as this thread may.
fn help_toward(node: &Arc<Engine>, object: Arc<dyn Object>) {
    let Some(producer) = own_producer(node, object) else { return };
    if producer.head().state() == TaskState::Queued {
        // The usual case needs no allocation.
        producer.help(node);
        return;
    }
    let mut chain: Vec<Examined> = vec![(producer, None)];
    while let Some((top, missing)) = chain.last_mut() {
        match top.head().state() {
            TaskState::Done => {
                chain.pop();
            }
            TaskState::Queued => {
                if !top.clone().help(node) {
                    return;
                }
                chain.pop();
            }
            TaskState::Waiting => {
                let missing = missing.get_or_insert_with(|| {
                    let mut all = Vec::new();
                    top.each_dependency(&mut |object| all.push(object));
                    all.reverse();
                    all
                });
                let next = std::iter::from_fn(|| missing.pop()).find(|object| !object.is_ready());
                match next.and_then(|object| own_producer(node, object)) {
                    Some(next) if chain.len() < HELP_CHAIN_MAX => chain.push((next, None)),
                    _ => return,
                }
            }
            _ => return,
        }
    }
}

/// As [`wait_here`], with fewer changes of reference counts if this thread runs the task. `object` creates a reference.
///
/// # Errors
/// As [`wait_here`].
#[inline]
pub fn help_or_wait(
    object: impl Fn() -> Arc<dyn Object>,
    is_ready: impl Fn() -> bool,
    deadline: Option<Instant>,
) -> Result<(), TaskError> {
    let waited = context::with_thread(|thread| {
        if deadline.is_none() && !context::is_cancelled() {
            help_toward(&thread.node, object());
        }
        if is_ready() {
            return Ok(());
        }
        block_on(&thread.node, &[object()], deadline)
    });
    waited.unwrap_or_else(|_| wait_here(&object(), deadline))
}

/// As [`wait_ready`], on a thread that may have no runtime.
///
/// # Errors
/// As [`wait_ready`]. If the runtime has ended, the error tells whether the object's task may have run.
pub fn wait_here(object: &Arc<dyn Object>, deadline: Option<Instant>) -> Result<(), TaskError> {
    match context::with_thread(|thread| wait_ready(&thread.node, object, deadline)) {
        Ok(waited) => waited,
        Err(no_runtime) => shutdown::end_wait(object, None, no_runtime),
    }
}

/// Waits until `object` is ready.
///
/// # Errors
/// `Deadlock` if the wait would close a cycle, `TimedOut` after the deadline, `Cancelled` after an interruption.
pub fn wait_ready(node: &Arc<Engine>, object: &Arc<dyn Object>, deadline: Option<Instant>) -> Result<(), TaskError> {
    if object.is_ready() {
        return Ok(());
    }
    if deadline.is_none() && !context::is_cancelled() {
        help_toward(node, object.clone());
        if object.is_ready() {
            return Ok(());
        }
    }
    block_on(node, std::slice::from_ref(object), deadline)
}

/// Waits until all objects are ready.
///
/// # Errors
/// As [`wait_ready`], or the error of an object as soon as it has one.
pub fn wait_all(node: &Arc<Engine>, objects: &[Arc<dyn Object>], deadline: Option<Instant>) -> Result<(), TaskError> {
    // All errors count as read.
    let first_error =
        || objects.iter().filter_map(|object| object.error()).reduce(|first, _| first).map_or(Ok(()), Err);
    if context::depth() > 0 {
        // Before this thread helps or searches for cycles.
        first_error()?;
    }
    if deadline.is_none() && context::depth() > 0 && would_take_threads(node, objects) {
        for object in objects.iter().take_while(|_| !context::is_cancelled()) {
            help_toward(node, object.clone());
            if object.error().is_some() {
                break;
            }
        }
    }
    if !objects.iter().all(|object| object.is_ready()) {
        block_on(node, objects, deadline)?;
    }
    first_error()
}

fn would_take_threads(node: &Engine, objects: &[Arc<dyn Object>]) -> bool {
    let mut producers = objects.iter().filter_map(|object| object.clone().producer());
    let spare = || (node.config.pool.threads_max / 2).saturating_sub(node.cpus_whole());
    producers.any(|task| context::runs_function(task.head().function()))
        || node.waits.lock().blocked >= BLOCKED_MAX.min(spare())
}

/// Sleeps until all objects are ready, or one has failed.
fn block_on(node: &Arc<Engine>, objects: &[Arc<dyn Object>], deadline: Option<Instant>) -> Result<(), TaskError> {
    if let Some(longest) = actor::wait_max().filter(|_| deadline.is_none()) {
        return block_in_hook(node, objects, longest);
    }
    let missing = || objects.iter().filter(|object| !object.is_ready());
    let has_engine = |object: &Arc<dyn Object>| {
        object.clone().producer().is_some_and(|task| context::engine_of(task.head()).is_some())
    };
    if node.is_down() {
        // An object may have been submitted during the shutdown. Its task will not run, and has no error yet.
        for object in missing().filter(|object| !has_engine(object)) {
            shutdown::end_wait(object, Some(node), shutdown::not_run())?;
        }
    }
    if let Some(cycle) =
        (context::depth() > 0).then(|| missing().find_map(|object| cycle_through_own_actor(node, object))).flatten()
    {
        return Err(TaskErrorKind::Deadlock { cycle }.into());
    }
    let began = Instant::now();
    match sleep_for(node, WaitKind::Get, objects, objects.len(), deadline)? {
        true => Ok(()),
        false => Err(TaskErrorKind::TimedOut { waited: began.elapsed() }.into()),
    }
}

/// Waits in the hook `stopping` of an entity, for at most `longest`. A drain starts many hooks at once, and their calls queue. So there the
/// time starts again while other hooks end.
#[cold]
fn block_in_hook(node: &Arc<Engine>, objects: &[Arc<dyn Object>], longest: Duration) -> Result<(), TaskError> {
    let ended = || node.actors.ended_hooks.load(Ordering::Relaxed);
    loop {
        let before = ended();
        match block_on(node, objects, Some(Instant::now() + longest)) {
            Err(error) if error.is_timeout() && node.actors.port.is_draining() && ended() != before => {}
            waited => return waited,
        }
    }
}

/// The cycle of a method or constructor that waits for its own call to its actor. If the call was made through a handle from
/// another process, the wait graph does not contain it.
fn cycle_through_own_actor(node: &Arc<Engine>, object: &Arc<dyn Object>) -> Option<Vec<String>> {
    node.config.cluster.as_ref()?;
    let call = object.clone().producer()?;
    let TaskKind::Method(actor) = call.head().kind() else { return None };
    let actor = node.actors.get(actor)?;
    let frames = context::frames();
    let own = actor.runs_alone_in(&frames)?;
    // An earlier call may have run.
    frames[own..].iter().find(|(id, _)| *id == call.head().parent)?;
    let tasks = frames[own..].iter().map(|(_, name)| *name).chain([call.head().function(), frames[own].1]);
    Some(tasks.map(str::to_owned).collect())
}

/// Sleeps until `count` of `objects` are ready. A `Get` also ends at an error of one. Returns `false` at the deadline.
///
/// # Errors
/// As [`wait::sleep`].
pub fn sleep_for(
    node: &Arc<Engine>,
    kind: WaitKind,
    objects: &[Arc<dyn Object>],
    count: usize,
    deadline: Option<Instant>,
) -> Result<bool, TaskError> {
    let latch = Latch::after(count);
    let waiter = if kind == WaitKind::Get { Waiter::UntilFailure } else { Waiter::Latch };
    let mut registered = Vec::new();
    for object in objects {
        match object.register(waiter(latch.clone())) {
            Some(key) => registered.push((object, key)),
            None if kind == WaitKind::Get && object.error().is_some() => latch.release(),
            None => latch.notify(),
        }
    }
    let missing = || registered.iter().map(|(object, _)| Arc::clone(object)).collect();
    let slept = if latch.is_reached() { Ok(true) } else { wait::sleep(node, kind, missing, &latch, deadline) };
    registered.retain(|(object, _)| !object.is_ready());
    registered.iter().for_each(|(object, key)| object.unregister(*key));
    if objects.len() - registered.len() >= count {
        return Ok(true);
    }
    if slept == Ok(false) {
        polling::on_not_ready(objects, polling::WAIT_COST);
    }
    slept
}

/// Sleeps until the latch is reached or the deadline has passed, and returns whether it was reached. The thread processes messages
/// of other processes meanwhile. Its CPU is available to other threads.
pub fn sleep_on(node: &Arc<Engine>, signal: &Arc<Latch>, deadline: Option<Instant>) -> bool {
    // Otherwise tasks that poll with a timeout of zero could keep all CPUs from the tasks that they wait for.
    let is_cpu_needed = || context::cpu().is_held() && node.run_queue.free_permits() <= 0 && node.run_queue.has_tasks();
    let deadline = deadline.map(|at| if is_cpu_needed() { at.max(Instant::now() + LOAN_MIN) } else { at });
    blocked(node, || match &node.config.cluster {
        // A message may contain a task, but this thread is waiting: another one must run it.
        Some(cluster) => cluster.wait(signal, deadline, &|| {
            let _ = context::with_thread(|thread| node.run_queue.flush(&thread.lifo_slot));
            node.note_blocked();
        }),
        None => signal.wait_until(deadline),
    })
}

/// Called when a future of a reference is not ready, with the waker that it was given. If its thread runs no tasks, or a task that waits
/// with an executor of its own, a worker thread must be awake for the tasks that it has submitted. `is_first` at the first poll of the
/// future.
pub fn leave_to_others(awaited: &mut PendingAwait, waker: &Waker, is_first: bool) {
    recursion::wake_all();
    let _ = context::with_thread(|thread| {
        let mut lends = !context::is_polled_with(waker) && context::lend_cpu(&thread.node);
        while !awaited.begin() {
            lends |= context::lend_cpu(&thread.node);
        }
        if lends || (is_first && !context::cpu().is_held()) {
            match thread.deferred_start.borrow().as_ref().filter(|_| !lends) {
                Some(later) => later.wake_by_ref(),
                None => start_submitted(thread),
            }
        }
    });
}

/// Starts the work that a round of web requests has submitted on this thread.
pub fn start_round(thread: &context::ThreadState) {
    thread.node.threads.has_round.store(true, Ordering::Relaxed);
    start_submitted(thread);
}

/// Sends the calls of this thread, and wakes a worker for its tasks.
pub fn start_submitted(thread: &context::ThreadState) {
    thread.node.run_queue.flush(&thread.lifo_slot);
    thread.node.config.cluster.iter().for_each(|cluster| cluster.before_wait());
    thread.node.note_blocked();
}

/// Runs `sleep` while this thread's CPU is available to others. Counts as blocking.
pub fn blocked<R>(node: &Arc<Engine>, sleep: impl FnOnce() -> R) -> R {
    assert!(
        !node.threads.are_simulated,
        "a simulation has one thread, so its code cannot block; use `await` instead of `get`"
    );
    recursion::wake_all();
    without_cpu(node, || {
        let _ = context::with_thread(|thread| node.run_queue.flush(&thread.lifo_slot));
        if let Some(cluster) = &node.config.cluster {
            cluster.before_wait();
        }
        node.note_blocked();
        sleep()
    })
}

/// Runs `f`, which waits for a short time for another component. The thread keeps its CPU: if it were lent each time, far more tasks
/// than there are CPUs would run.
pub fn briefly_blocked<R>(node: &Arc<Engine>, f: impl FnOnce() -> R) -> R {
    let _ = context::with_thread(|thread| node.run_queue.flush(&thread.lifo_slot));
    if let Some(cluster) = &node.config.cluster {
        cluster.before_wait();
    }
    f()
}

/// Runs `f`, which waits or needs no CPU of this process, while this thread's CPU is available to others.
pub fn without_cpu<R>(node: &Arc<Engine>, f: impl FnOnce() -> R) -> R {
    struct Resume<'a>(&'a Arc<Engine>, Cpu);
    impl Drop for Resume<'_> {
        fn drop(&mut self) {
            match self.1 {
                Cpu::None | Cpu::Lent => {}
                Cpu::Permit => self.0.run_queue.force_permit(),
                Cpu::Granted(grant) => self.0.scheduler.unblocked(grant),
            }
        }
    }
    let cpu = context::cpu_of(node);
    match cpu {
        Cpu::None | Cpu::Lent => {}
        Cpu::Permit => node.put_permit(),
        Cpu::Granted(grant) => node.scheduler.blocked(grant),
    }
    let _resume = Resume(node, cpu);
    context::with_cpu(Cpu::None, f)
}
