//! The loops of the worker threads and of the monitor. [`super::core`] decides how many workers there are.

use std::{
    cell::Cell,
    sync::{
        atomic::{AtomicBool, AtomicUsize, Ordering},
        Arc,
    },
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::log_rate::LogRateLimit;
use crossbeam::deque::Worker as Deque;

use super::{
    computing::{thread_id, ComputingWorkers},
    core::{Tally, ThreadPoolCore, ThreadPoolEffect, ThreadPoolLimits, ThreadPoolView},
    leader::PollerState,
};
use crate::runtime::{
    context,
    engine::Engine,
    resumed::ResumedTasks,
    run_queue::{LifoSlot, Turn, Work},
    task::Task,
    task_registry, thread_origin,
};

/// The time after which a sleeping worker thread ends. A few threads are always kept.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The number of times that a worker searches for work before it sleeps.
const SPIN_SEARCHES: usize = 32;
/// If the searches before a sleep take longer than this, another thread has used the processor.
const SPIN_ALONE_MAX: Duration = Duration::from_micros(100);
/// After such slow searches, the worker goes to sleep this many times without searching first.
const SPINS_SKIPPED: u32 = 256;

/// The size of a worker's stack, the same as for a program's main thread. Only the used part takes memory.
const STACK_BYTES: usize = 8 << 20;

/// The minimum time between two log lines about threads that the operating system refuses. The monitor tries again at each tick.
const REFUSED_LINE_EVERY: Duration = Duration::from_secs(10);

/// Counters of worker threads.
#[derive(Default)]
pub struct Threads {
    next: AtomicUsize,
    alive: AtomicUsize,
    /// Whether a thread has blocked since the last tick while no worker thread could be woken.
    has_blocked: AtomicBool,
    /// See [`ThreadPoolView::has_round`].
    pub(in crate::runtime) has_round: AtomicBool,
    /// Threads that were started and have not run yet.
    starting: AtomicUsize,
    /// Whether one worker is to sleep: [`ThreadPoolEffect::Rest`].
    must_rest: AtomicBool,
    /// Whether all threads end.
    down: AtomicBool,
    computing: ComputingWorkers,
    pub(in crate::runtime) resumed: ResumedTasks,
    /// Whether the engine has no worker threads, since a [seat](context::seat) runs its work.
    pub are_simulated: bool,
}

impl Threads {
    pub(in crate::runtime) fn new(are_simulated: bool) -> Self {
        Self { are_simulated, ..Self::default() }
    }

    /// The number of living worker threads.
    #[must_use]
    pub fn alive(&self) -> usize {
        self.alive.load(Ordering::Acquire)
    }

    /// A thread is about to block, and no worker thread could be woken.
    pub(in crate::runtime) fn note_blocked(&self) {
        self.has_blocked.store(true, Ordering::Release);
    }

    /// Whether [`Threads::note_blocked`] was called since the last call of this function.
    fn take_blocked_note(&self) -> bool {
        self.has_blocked.swap(false, Ordering::AcqRel)
    }

    /// Makes all threads end. Returns `false` if they are already ending.
    pub(in crate::runtime) fn end(&self) -> bool {
        let was_down = self.down.swap(true, Ordering::SeqCst);
        !was_down
    }

    #[inline]
    pub(in crate::runtime) fn are_ending(&self) -> bool {
        self.down.load(Ordering::Relaxed)
    }
}

/// Starts a worker thread.
///
/// # Errors
/// If the operating system refuses the thread.
pub fn spawn_worker(engine: &Arc<Engine>) -> std::io::Result<()> {
    let worker = engine.threads.next.fetch_add(1, Ordering::Relaxed);
    engine.threads.alive.fetch_add(1, Ordering::AcqRel);
    engine.threads.starting.fetch_add(1, Ordering::Relaxed);
    let ours = engine.clone();
    let started =
        thread::Builder::new().name(format!("actinic-worker-{worker}")).stack_size(STACK_BYTES).spawn(move || {
            let _alive = AliveGuard(&ours);
            ours.threads.starting.fetch_sub(1, Ordering::Relaxed);
            run_worker(&ours, worker);
        });
    if let Err(error) = started {
        engine.threads.alive.fetch_sub(1, Ordering::AcqRel);
        engine.threads.starting.fetch_sub(1, Ordering::Relaxed);
        return Err(error);
    }
    Ok(())
}

/// Counts a worker thread as alive until this guard is dropped.
struct AliveGuard<'a>(&'a Arc<Engine>);

impl Drop for AliveGuard<'_> {
    fn drop(&mut self) {
        self.0.threads.alive.fetch_sub(1, Ordering::AcqRel);
    }
}

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

pub(in crate::runtime) fn is_worker_thread() -> bool {
    IS_WORKER.get()
}

fn run_worker(engine: &Arc<Engine>, worker: usize) {
    IS_WORKER.set(true);
    thread_origin::mark_thread(engine.tag);
    context::with_io(engine, || work(engine, worker));
}

fn work(engine: &Arc<Engine>, worker: usize) {
    context::attach(engine);
    let Ok(state) = context::running_state() else { return };
    state.counters.tallied.get_or_init(Default::default);
    let deque = Deque::new_fifo();
    engine.run_queue.add_worker(worker, &deque);
    let mut worker_loop = WorkerLoop {
        engine,
        lifo_slot: &state.lifo_slot,
        worker,
        thread: thread_id(),
        deque: &deque,
        has_permit: false,
        ahead_of_tasks: 0,
        spins_to_skip: 0,
    };
    engine.threads.computing.on_woken(worker_loop.thread);
    while !engine.is_down() {
        let has_worked = worker_loop.work_once();
        if has_worked {
            continue;
        }
        if engine.is_down() {
            break;
        }
        let is_needed = worker_loop.sleep();
        if !is_needed {
            break;
        }
    }
}

struct WorkerLoop<'a> {
    engine: &'a Arc<Engine>,
    lifo_slot: &'a LifoSlot,
    worker: usize,
    /// The id of this thread in `/proc`.
    thread: Option<i32>,
    deque: &'a Deque<Arc<dyn Task>>,
    has_permit: bool,
    /// How many pieces of work in a row have run ahead of the queued tasks, because they were turns or came from the LIFO slot.
    ahead_of_tasks: u32,
    spins_to_skip: u32,
}

/// The maximum of [`WorkerLoop::ahead_of_tasks`]. Without it, two actors that call each other would delay all other actors and all tasks.
const AHEAD_MAX: u32 = 64;

/// Gives the worker's tasks and its permit back, also after a panic. Such a panic would be a fault of the runtime, but must not cost a
/// CPU or a task.
impl Drop for WorkerLoop<'_> {
    fn drop(&mut self) {
        self.leave_permit();
        while let Some(task) = self.deque.pop() {
            self.engine.run_queue.push(task);
        }
        self.engine.run_queue.remove_worker(self.worker);
        self.engine.threads.computing.on_asleep(self.thread);
        context::detach();
    }
}

impl WorkerLoop<'_> {
    /// Runs one piece of work. Returns `false` if there is none.
    fn work_once(&mut self) -> bool {
        if self.engine.threads.must_rest.load(Ordering::Relaxed) {
            self.rest();
        }
        if self.ahead_of_tasks >= AHEAD_MAX {
            self.ahead_of_tasks = 0;
            context::hand_over();

            // Turns can take permits that are not free, and could leave none for tasks. So this worker forces a permit for a task.
            if !self.has_permit && self.engine.run_queue.free_permits() < 0 && self.engine.run_queue.has_tasks() {
                self.engine.run_queue.force_permit();
                self.has_permit = true;
            }
            let has_run_task = self.run_task(&mut None);
            if has_run_task {
                return true;
            }
        }
        self.ahead_of_tasks += 1;
        let mut lifo_task = None;
        match self.lifo_slot.take() {
            Some(Work::Turn(turn)) => {
                self.run_turn(turn);
                return true;
            }
            Some(Work::Task(task)) => lifo_task = Some(task),
            None => {}
        }
        let run_queue = &self.engine.run_queue;
        if let Some(turn) = run_queue.find_turn() {
            if let Some(task) = lifo_task {
                run_queue.push(task);
            }
            self.run_turn(turn);
            return true;
        }
        if lifo_task.is_none() {
            self.ahead_of_tasks = 0;
        }
        let has_run_task = self.run_task(&mut lifo_task);
        if has_run_task {
            return true;
        }
        if let Some(task) = lifo_task {
            run_queue.push(task);
            return false;
        }
        match &self.engine.config.cluster {
            Some(cluster) => cluster.help(self.engine),
            None => false,
        }
    }

    /// Sleeps if the monitor has requested a rest. The monitor wakes this worker again if work stalls.
    #[cold]
    fn rest(&mut self) {
        let must_rest = self.engine.threads.must_rest.swap(false, Ordering::Relaxed);
        if must_rest {
            context::hand_over();
            self.leave_permit();
            self.engine.run_queue.announce_sleep(self.worker, None);
            if !self.engine.is_down() {
                self.park();
            }
            self.engine.run_queue.retract_sleep(self.worker);
        }
    }

    fn park(&self) {
        self.engine.threads.computing.on_asleep(self.thread);
        thread::park_timeout(IDLE_MAX);
        self.engine.threads.computing.on_woken(self.thread);
    }

    /// Takes and runs `lifo_task`, or else a queued task. Returns `false` if there is no permit or no task.
    fn run_task(&mut self, lifo_task: &mut Option<Arc<dyn Task>>) -> bool {
        let run_queue = &self.engine.run_queue;
        if !self.has_permit {
            self.has_permit = run_queue.take_permit();
        }
        if !self.has_permit {
            return false;
        }
        let task = match lifo_task.take() {
            Some(task) => {
                self.wake_another();
                Some(task)
            }
            None => self.next_task(),
        };
        let Some(task) = task else {
            self.leave_permit();
            return false;
        };
        run_queue.note_progress();
        // If another thread has run the task, the task is only dropped here. The drop needs the permit, too: the drop of the result may
        // wait, and a wait lends the permit.
        let engine = self.engine;
        context::with_permit(move || {
            if task.head().claim() {
                task.execute(engine);
            }
        });
        if run_queue.owes_permits() {
            self.leave_permit();
        }
        true
    }

    fn run_turn(&mut self, turn: Arc<dyn Turn>) {
        if turn.is_progress() {
            self.engine.run_queue.note_progress();
        } else {
            self.engine.run_queue.note_tick();
        }
        self.leave_permit();
        turn.run(self.engine);
    }

    fn next_task(&mut self) -> Option<Arc<dyn Task>> {
        if let Some(task) = self.deque.pop() {
            return Some(task);
        }
        let run_queue = &self.engine.run_queue;
        run_queue.start_search();
        let task = run_queue.find_task(self.worker, self.deque);
        run_queue.end_search();
        if task.is_some() {
            self.wake_another();
        }
        task
    }

    /// Wakes another worker if this worker starts a task and leaves other tasks queued: the rest of a batch, or the tasks that its last
    /// task has made ready. The woken worker does the same.
    fn wake_another(&self) {
        let run_queue = &self.engine.run_queue;
        let has_worker_and_permit = run_queue.parked() > 0 && run_queue.free_permits() > 0;
        if has_worker_and_permit && run_queue.searching() == 0 && run_queue.has_tasks() {
            run_queue.wake_one();
        }
    }

    fn leave_permit(&mut self) {
        if self.has_permit {
            self.has_permit = false;
            self.engine.put_permit();
        }
    }

    /// Searches for a moment, and returns whether work has arrived. Work often arrives in quick succession, and a few more searches cost
    /// less than a sleep.
    ///
    /// The searches are skipped on a shared processor. There a thread that yields waits for a whole time slice, while a woken thread runs
    /// at once.
    fn spin(&mut self) -> bool {
        if self.spins_to_skip > 0 {
            self.spins_to_skip -= 1;
            return false;
        }
        let run_queue = &self.engine.run_queue;
        let began = Instant::now();
        run_queue.start_search();
        let mut found = false;
        for _ in 0..SPIN_SEARCHES {
            thread::yield_now();
            if run_queue.has_runnable() {
                found = true;
                break;
            }
        }
        run_queue.end_search();
        if began.elapsed() > SPIN_ALONE_MAX {
            self.spins_to_skip = SPINS_SKIPPED;
        }
        found
    }

    /// Sleeps until woken. Returns `false` if this thread is no longer needed.
    fn sleep(&mut self) -> bool {
        // A worker in a cluster does not spin: messages wake the polling thread, which needs the CPU.
        if self.engine.config.cluster.is_none() {
            let has_work = self.spin();
            if has_work {
                return true;
            }
        }
        let run_queue = &self.engine.run_queue;
        let since = Instant::now();
        let mut woke_by_itself = false;
        let has_polled = self.poll(&mut woke_by_itself);
        if !has_polled {
            // Sends waiting messages now, and not at the next tick of the monitor.
            if let Some(cluster) = &self.engine.config.cluster {
                cluster.flush();
            }
            run_queue.announce_sleep(self.worker, None);
            if self.is_wanted() {
                run_queue.retract_sleep(self.worker);
                return true;
            }
            self.park();
            woke_by_itself = run_queue.retract_sleep(self.worker);
        }
        let has_timed_out = woke_by_itself && since.elapsed() >= IDLE_MAX;
        let is_surplus = has_timed_out && self.engine.threads.alive() > self.engine.cpus_whole();
        !is_surplus
    }

    /// Polls the connections to other processes while this worker sleeps. Returns `false` if there is no cluster, or another thread polls.
    /// Sets `woke_by_itself` if the sleep has ended without a wake-up from another thread.
    fn poll(&self, woke_by_itself: &mut bool) -> bool {
        let Some(cluster) = &self.engine.config.cluster else { return false };
        let run_queue = &self.engine.run_queue;
        let mut before_sleep = || {
            run_queue.announce_sleep(self.worker, Some(cluster));
            !self.is_wanted()
        };
        let mut after_sleep = || *woke_by_itself = run_queue.retract_sleep(self.worker);
        cluster.poll_idle(IDLE_MAX, &mut before_sleep, &mut after_sleep)
    }

    fn is_wanted(&self) -> bool {
        self.engine.run_queue.has_runnable() || self.engine.is_down()
    }
}

/// Starts the monitor, which runs until the engine is shut down.
///
/// # Errors
/// If the operating system refuses the thread.
pub fn spawn_monitor(engine: &Arc<Engine>, limits: ThreadPoolLimits) -> std::io::Result<()> {
    let ours = engine.clone();
    let is_worker_process = engine.config.cluster.as_ref().is_some_and(|cluster| !cluster.is_driver());
    thread::Builder::new().name("actinic-monitor".into()).spawn(move || {
        ours.run_queue.set_monitor(thread::current());
        let mut core = ThreadPoolCore::new(if is_worker_process { limits.for_worker() } else { limits });
        let mut effects = Vec::new();
        let refused = LogRateLimit::new(1, REFUSED_LINE_EVERY);
        let began = Instant::now();
        while !ours.is_down() {
            tick(&ours, began, &mut core, &mut effects, &refused);
        }
    })?;
    Ok(())
}

fn tick(
    engine: &Arc<Engine>,
    began: Instant,
    core: &mut ThreadPoolCore,
    effects: &mut Vec<ThreadPoolEffect>,
    refused: &LogRateLimit,
) {
    let run_queue = &engine.run_queue;
    engine.settle_permits();
    engine.announce_new_actors();
    engine.threads.resumed.on_tick(engine);
    let lifo_slot_moved = run_queue.flush_stale();
    if engine.threads.take_blocked_note() {
        core.on_blocked();
    }
    let is_embedded = engine.config.cluster.is_none();
    let mut view = ThreadPoolView {
        tasks_waiting: run_queue.has_tasks(),
        turns_waiting: run_queue.has_turns(),
        permits_free: run_queue.free_permits(),
        progress: run_queue.starts(),
        threads: engine.threads.alive(),
        cpus: engine.cpus_whole(),
        parked: run_queue.parked(),
        searching: run_queue.searching(),
        awaiting_cpu: run_queue.waking() + engine.threads.starting.load(Ordering::Relaxed),
        computing: 0,
        lifo_slot_moved,
        has_round: engine.threads.has_round.swap(false, Ordering::Relaxed),
        lead: tick_poller(engine),
        tally: None,
        is_embedded,
    };
    if core.wants_tally() && is_embedded {
        view.tally = Some(Tally::of(began.elapsed(), &engine.observer.statistics.tally_workers()));
    }
    let awake_threads = view.threads.saturating_sub(view.parked);
    if view.turns_waiting && awake_threads > view.cpus {
        view.computing = engine.threads.computing.count(view.crowd());
    }
    if view.tally.is_some() {
        engine.threads.must_rest.store(false, Ordering::Relaxed);
    }
    core.on_tick(view, effects);
    if core.is_starved() {
        super::starvation::end_a_wait(engine);
    }
    for effect in effects.drain(..) {
        if matches!(effect, ThreadPoolEffect::Wake | ThreadPoolEffect::Spawn) {
            engine.threads.must_rest.store(false, Ordering::Relaxed);
        }
        match effect {
            ThreadPoolEffect::Wake => {
                run_queue.wake_one();
            }
            ThreadPoolEffect::Spawn => {
                if let Err(error) = spawn_worker(engine)
                    && let Some(omitted) = refused.on_event(Instant::now())
                {
                    tracing::error!(%error, omitted, "cannot start a worker thread; the existing ones continue");
                }
            }
            ThreadPoolEffect::Rest => engine.threads.must_rest.store(true, Ordering::Relaxed),
            ThreadPoolEffect::AtLimit => {
                tracing::error!(
                    threads = view.threads,
                    "all worker threads are blocked, and their maximum number is reached"
                );
            }
            ThreadPoolEffect::TickAgain(after) => thread::park_timeout(after),
            ThreadPoolEffect::Sleep => {
                task_registry::release_spent();
                if run_queue.monitor_sleeps() {
                    // Passes on the pending events once more. Later events wake this thread.
                    engine.announce_new_actors();
                    // The poller is checked again, since a leader that left after the view was made did not wake this thread.
                    if tick_poller(engine) == PollerState::Led {
                        thread::park_timeout(Duration::from_secs(1));
                    }
                    run_queue.monitor_wakes();
                }
            }
        }
    }
}

/// One tick of the poller of the connections. An embedded runtime has none, so it needs no leader.
fn tick_poller(engine: &Engine) -> PollerState {
    match &engine.config.cluster {
        Some(cluster) => cluster.tick(),
        None => PollerState::Led,
    }
}
