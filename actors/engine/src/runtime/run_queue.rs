//! The run queue: passes ordinary tasks (one CPU, no constraints) from the submitting thread to worker threads.
//!
//! An empty task costs about as much as a few cache misses, and waking another thread costs far more. So the run queue avoids
//! wake-ups, waits, and writes to shared cache lines.
//!
//! - **LIFO slot.** A submitted task goes into its thread's [`LifoSlot`], which has room for one. The next submission moves the
//!   previous task to the shared queue. A caller that submits a task and then waits for it finds it in its own slot and runs it
//!   itself.
//! - **CPU permits.** A worker thread needs a permit to run tasks, and keeps it from task to task. A thread that blocks returns its
//!   permit. When it continues it takes one in any case, so for a moment more tasks may run than there are CPUs (as in Ray).
//! - **Monitor.** A submission wakes no thread. The monitor usually checks the queues every 100 µs while there is activity. It moves work
//!   out of slots that have not changed since its last tick, and [wakes or adds](crate::runtime::threads::core) a worker thread if
//!   work waits. After a while without activity it sleeps, and the next submission wakes it.
//! - **Search.** A worker that starts a task while other tasks are queued wakes another worker, which does the same. So a large number of
//!   tasks reaches all workers in logarithmic time.
//! - **Fairness.** Tasks with a fairness key wait in a [`FairQueue`] instead of the shared queue. The two take turns.
//!
//! A task may be in a queue after its caller has run or cancelled it. This is harmless, since only one thread can claim a task. Such
//! tasks are removed once their number reaches half the length of the queue.
//!
//! Invariants:
//! - free permits + held permits + permits owed to the scheduler = permits lent by the
//!   [scheduler](crate::runtime::resource_scheduler). The number of free permits can be negative for a while.
//! - Work stays in a LIFO slot for at most two ticks of the monitor.

use std::sync::Arc;

use actinic_actors_base::fair_queue::FairQueue;
use crossbeam::utils::CachePadded;

use super::sync::{
    atomic::{fence, AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering},
    deque::{Injector, Steal, Stealer, Worker as Deque},
    thread::{self, Thread},
    BriefMutex, Mutex, RwLock,
};
use crate::runtime::{
    cluster_port::ClusterPort,
    engine::Engine,
    task::{Task, TaskState},
};

/// Work that needs no CPU permit: a turn of an actor, or a task with granted resources.
pub trait Turn: Send + Sync {
    /// Does a bounded amount of work.
    fn run(self: Arc<Self>, engine: &Arc<Engine>);

    /// Whether the turn continues a task or an actor. A timer's tick does not, since a timer may tick while all tasks and actors wait.
    fn is_progress(&self) -> bool {
        true
    }
}

/// Work for a worker thread.
pub enum Work {
    /// A task that needs a CPU permit.
    Task(Arc<dyn Task>),
    /// A turn, which needs none.
    Turn(Arc<dyn Turn>),
}

/// The slot for the work that a thread submitted last.
#[derive(Default)]
pub struct LifoSlot {
    slot: BriefMutex<Option<Work>>,
    /// The number of submissions to the slot.
    submitted: AtomicU64,
    /// The value of `submitted` at the monitor's last tick.
    seen: AtomicU64,
}

impl LifoSlot {
    #[inline]
    fn replace(&self, work: Work) -> Option<Work> {
        let number = self.submitted.load(Ordering::Relaxed);
        self.submitted.store(number.wrapping_add(1), Ordering::Relaxed);
        self.slot.lock().replace(work)
    }

    /// Removes the work, whatever it is.
    #[inline]
    pub fn take(&self) -> Option<Work> {
        self.slot.lock().take()
    }

    /// Removes the task at `address`, if it is in the slot. Returns whether it was.
    pub fn reclaim_task(&self, address: *const ()) -> bool {
        let mut slot = self.slot.lock();
        let is_there = matches!(&*slot, Some(Work::Task(task)) if Arc::as_ptr(task).cast() == address);
        if is_there {
            *slot = None;
        }
        is_there
    }

    /// Removes the turn at `address`, if it is in the slot. The address alone is ambiguous: an actor is both a turn and its creation task.
    pub fn reclaim_turn(&self, address: *const ()) {
        let mut slot = self.slot.lock();
        if matches!(&*slot, Some(Work::Turn(turn)) if Arc::as_ptr(turn).cast() == address) {
            *slot = None;
        }
    }

    fn has_work(&self) -> bool {
        self.slot.lock().is_some()
    }

    /// Removes the work if it has been in the slot since the last tick.
    fn take_stale(&self) -> Option<Work> {
        let submitted = self.submitted.load(Ordering::Relaxed);
        let submitted_at_last_tick = self.seen.swap(submitted, Ordering::Relaxed);
        if submitted == submitted_at_last_tick {
            self.take()
        } else {
            None
        }
    }
}

/// The permits that the scheduler has reclaimed.
struct PermitDebt {
    permits: AtomicI64,
    /// Whether one task may start before the debt is paid. Otherwise a permit that is lent and reclaimed at once would never be used.
    is_deferred: AtomicBool,
}

/// The tasks with a fairness key. They are announced like other tasks, so this type is not model-checked.
#[derive(Default)]
struct KeyedTasks {
    queue: parking_lot::Mutex<FairQueue<Arc<dyn Task>>>,
    len: std::sync::atomic::AtomicUsize,
}

impl KeyedTasks {
    fn len(&self) -> usize {
        self.len.load(Ordering::SeqCst)
    }

    #[cold]
    fn change<R>(&self, change: impl FnOnce(&mut FairQueue<Arc<dyn Task>>) -> R) -> R {
        let mut queue = self.queue.lock();
        let result = change(&mut queue);
        self.len.store(queue.len(), Ordering::SeqCst);
        result
    }
}

pub struct RunQueue {
    queue: Injector<Arc<dyn Task>>,
    keyed: KeyedTasks,
    turns: Injector<Arc<dyn Turn>>,
    permits: CachePadded<AtomicI64>,
    owed: PermitDebt,
    lifo_slots: RwLock<Vec<std::sync::Weak<LifoSlot>>>,
    stealers: RwLock<Vec<WorkerStealer>>,
    sleepers: Mutex<Vec<Sleeper>>,
    parked: AtomicUsize,
    /// The number of workers that were woken and have not run since. The counter synchronizes nothing, so it is not model-checked.
    waking: std::sync::atomic::AtomicUsize,
    searching: CachePadded<AtomicUsize>,
    monitor_asleep: CachePadded<AtomicBool>,
    monitor: Mutex<Option<Thread>>,
    progress: CachePadded<AtomicU64>,
    /// The number of timer ticks and callbacks that workers have started.
    ticks: AtomicU64,
    /// The number of tasks that their callers have run or cancelled since the queue was last cleaned.
    helped: AtomicUsize,
}

/// The queue is cleaned only after callers have run or cancelled at least this many tasks.
const HELPED_MIN: usize = 4_096;

/// The number of a worker, and access to its local queue.
type WorkerStealer = (usize, Stealer<Arc<dyn Task>>);

struct Sleeper {
    worker: usize,
    state: SleepState,
}

/// How a worker sleeps.
enum SleepState {
    Parked(Thread),
    Polling(Arc<dyn ClusterPort>),
}

impl SleepState {
    fn wake(&self) {
        match self {
            Self::Parked(thread) => thread.unpark(),
            Self::Polling(cluster) => cluster.wake_poller(),
        }
    }
}

impl RunQueue {
    /// Creates a run queue with `permits` CPUs.
    #[must_use]
    pub fn new(permits: u32) -> Self {
        Self {
            queue: Injector::new(),
            keyed: KeyedTasks::default(),
            turns: Injector::new(),
            permits: CachePadded::new(AtomicI64::new(i64::from(permits))),
            owed: PermitDebt { permits: AtomicI64::new(0), is_deferred: AtomicBool::new(false) },
            lifo_slots: RwLock::default(),
            stealers: RwLock::default(),
            sleepers: Mutex::default(),
            waking: std::sync::atomic::AtomicUsize::new(0),
            parked: AtomicUsize::new(0),
            searching: CachePadded::new(AtomicUsize::new(0)),
            monitor_asleep: CachePadded::new(AtomicBool::new(false)),
            monitor: Mutex::default(),
            progress: CachePadded::new(AtomicU64::new(0)),
            ticks: AtomicU64::new(0),
            helped: AtomicUsize::new(0),
        }
    }

    // --- submitting ------------------------------------------------------------------------------------------------

    /// Creates the LIFO slot of a thread.
    #[must_use]
    pub fn add_lifo_slot(&self) -> Arc<LifoSlot> {
        let lifo_slot = Arc::new(LifoSlot::default());
        let mut slots = self.lifo_slots.write();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&lifo_slot));
        lifo_slot
    }

    /// Submits work that can run now.
    #[inline]
    pub fn submit(&self, work: Work, lifo_slot: &LifoSlot) {
        if let Some(former) = lifo_slot.replace(work) {
            self.push_work(former);
            self.announce();
        } else if self.monitor_asleep.load(Ordering::Relaxed) {
            // No fence is needed: `monitor_sleeps` sets this flag, and then takes the lock of the slot.
            self.wake_monitor();
        }
    }

    fn push_work(&self, work: Work) {
        match work {
            Work::Task(task) => self.push_task(task),
            Work::Turn(turn) => self.turns.push(turn),
        }
    }

    #[inline]
    fn push_task(&self, task: Arc<dyn Task>) {
        match task.head().fairness_key().cloned() {
            Some(key) => self.keyed.change(|queue| queue.push(&key, task)),
            None => self.queue.push(task),
        }
    }

    /// Adds a task to the shared queue.
    pub fn push(&self, task: Arc<dyn Task>) {
        self.push_task(task);
        self.announce();
    }

    /// Adds a turn to the shared queue.
    pub fn push_turn(&self, turn: Arc<dyn Turn>) {
        self.turns.push(turn);
        self.announce();
    }

    /// Moves the work of a LIFO slot to the shared queue.
    pub fn flush(&self, lifo_slot: &LifoSlot) {
        if let Some(work) = lifo_slot.take() {
            self.push_work(work);
            self.announce();
        }
    }

    /// Moves work that has been in LIFO slots since the last tick to the shared queue. Returns whether any was moved.
    pub fn flush_stale(&self) -> bool {
        let mut moved = false;
        for lifo_slot in self.lifo_slots.read().iter() {
            if let Some(lifo_slot) = lifo_slot.upgrade()
                && let Some(work) = lifo_slot.take_stale()
            {
                self.push_work(work);
                moved = true;
            }
        }
        moved
    }

    /// Wakes the monitor if it sleeps, so that new work is noticed.
    pub fn announce(&self) {
        // Pairs with the fence in `monitor_sleeps`: either the monitor sees the work, or this thread sees that it sleeps.
        fence(Ordering::SeqCst);
        if self.monitor_asleep.load(Ordering::Relaxed) {
            self.wake_monitor();
        }
    }

    // --- taking work -----------------------------------------------------------------------------------------------

    /// Lets the other workers steal from `deque`.
    pub fn add_worker(&self, worker: usize, deque: &Deque<Arc<dyn Task>>) {
        self.stealers.write().push((worker, deque.stealer()));
    }

    /// Removes a worker that ends.
    pub fn remove_worker(&self, worker: usize) {
        self.stealers.write().retain(|(other, _)| *other != worker);
    }

    /// The next task for a worker.
    pub fn find_task(&self, worker: usize, local: &Deque<Arc<dyn Task>>) -> Option<Arc<dyn Task>> {
        if self.keyed.len() == 0 {
            return self.find_task_without_key(worker, local);
        }
        let due = self.keyed.change(|queue| {
            if queue.is_due() {
                return queue.pop();
            }
            queue.begin_round();
            None
        });
        due.or_else(|| self.find_task_without_key(worker, local)).or_else(|| self.keyed.change(FairQueue::pop))
    }

    /// A task from the worker's local queue, from the shared queue, or stolen from another worker. In the last two cases, a batch of
    /// tasks moves to the local queue.
    #[inline]
    fn find_task_without_key(&self, worker: usize, local: &Deque<Arc<dyn Task>>) -> Option<Arc<dyn Task>> {
        if let Some(task) = local.pop() {
            return Some(task);
        }
        let task = self.steal_task(worker, local);
        if !local.is_empty() {
            // During its transfer the batch was in no queue, and the monitor may have fallen asleep.
            self.announce();
        }
        task
    }

    fn steal_task(&self, worker: usize, local: &Deque<Arc<dyn Task>>) -> Option<Arc<dyn Task>> {
        loop {
            let mut retry = false;
            match self.queue.steal_batch_and_pop(local) {
                Steal::Success(task) => return Some(task),
                Steal::Retry => retry = true,
                Steal::Empty => {}
            }
            for (other, stealer) in self.stealers.read().iter() {
                if *other != worker {
                    match stealer.steal_batch_and_pop(local) {
                        Steal::Success(task) => return Some(task),
                        Steal::Retry => retry = true,
                        Steal::Empty => {}
                    }
                }
            }
            if !retry {
                return None;
            }
        }
    }

    /// Records that callers have run or cancelled `count` tasks that were in the shared queue. Once the total reaches half the length of
    /// the queue, the ended tasks are removed, since they keep their results in memory.
    pub fn on_helped(&self, count: usize) {
        let helped = self.helped.fetch_add(count, Ordering::Relaxed) + count;
        let queued = self.queue.len();
        if helped < HELPED_MIN.max((queued + self.keyed.len()) / 2) {
            return;
        }
        self.helped.store(0, Ordering::Relaxed);
        drop(self.keyed.change(|queue| queue.remove(|task| task.head().state() == TaskState::Done)));
        for _ in 0..queued {
            match self.queue.steal() {
                Steal::Success(task) if task.head().state() == TaskState::Done => drop(task),
                Steal::Success(task) => self.queue.push(task),
                Steal::Retry => {}
                Steal::Empty => break,
            }
        }
        // During the loop, the last task was briefly in no queue, and the monitor may have fallen asleep.
        self.announce();
    }

    pub fn find_turn(&self) -> Option<Arc<dyn Turn>> {
        if self.turns.is_empty() {
            return None;
        }
        loop {
            match self.turns.steal() {
                Steal::Success(turn) => return Some(turn),
                Steal::Retry => {}
                Steal::Empty => return None,
            }
        }
    }

    #[must_use]
    pub fn has_tasks(&self) -> bool {
        !self.queue.is_empty()
            || self.keyed.len() > 0
            || self.stealers.read().iter().any(|(_, stealer)| !stealer.is_empty())
    }

    #[must_use]
    pub fn has_turns(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Whether a worker thread could start something now.
    #[must_use]
    pub fn has_runnable(&self) -> bool {
        self.has_turns() || (self.free_permits() > 0 && self.has_tasks())
    }

    /// The number of tasks in the queues, which may change at any time.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue.len()
            + self.keyed.len()
            + self.stealers.read().iter().map(|(_, stealer)| stealer.len()).sum::<usize>()
    }

    // --- permits ---------------------------------------------------------------------------------------------------

    /// Takes a CPU permit if one is free and none is owed. After a loan from the scheduler, one task may start before the debt is paid.
    pub fn take_permit(&self) -> bool {
        let was_debt_deferred = self.end_deferral();
        if self.owes_permits() && !was_debt_deferred {
            return false;
        }
        let mut free = self.permits.load(Ordering::Relaxed);
        while free > 0 {
            match self.permits.compare_exchange_weak(free, free - 1, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return true,
                Err(actual) => free = actual,
            }
        }
        false
    }

    /// Ends the deferral of the debt. Returns whether the debt was deferred.
    fn end_deferral(&self) -> bool {
        // The load avoids a write to a shared cache line in the usual case.
        if !self.owed.is_deferred.load(Ordering::Relaxed) {
            return false;
        }
        self.owed.is_deferred.swap(false, Ordering::AcqRel)
    }

    /// Takes a permit even if none is free: for a thread that continues after a blocking `get` (as in Ray).
    pub fn force_permit(&self) {
        self.permits.fetch_sub(1, Ordering::AcqRel);
    }

    /// Returns a permit.
    pub fn put_permit(&self) {
        self.permits.fetch_add(1, Ordering::AcqRel);
    }

    /// Adds `count` permits from the scheduler.
    pub fn lend(&self, count: u32) {
        self.owed.is_deferred.store(self.has_tasks(), Ordering::Release);
        self.permits.fetch_add(i64::from(count), Ordering::AcqRel);
        self.announce();
    }

    /// The scheduler reclaims `count` permits. [`RunQueue::settle`] returns them as they become free.
    pub fn reclaim(&self, count: u32) {
        self.owed.permits.fetch_add(i64::from(count), Ordering::AcqRel);
        // This write makes the debt visible to each thread that returns a permit later. `settle` finds the permits returned earlier.
        self.permits.fetch_add(0, Ordering::AcqRel);
    }

    /// Decrements `count` if it is positive. Returns whether it was.
    fn take_one(&self, count: &AtomicI64) -> bool {
        let taken =
            count.try_update(Ordering::AcqRel, Ordering::Relaxed, |left| if left > 0 { Some(left - 1) } else { None });
        taken.is_ok()
    }

    /// Whether the last free permit is kept for the one task that may start before the debt is paid.
    fn keeps_last_permit(&self) -> bool {
        self.owed.is_deferred.load(Ordering::Acquire) && self.free_permits() <= 1 && self.has_tasks()
    }

    /// Whether a worker should return its permit after the current task.
    #[must_use]
    pub fn owes_permits(&self) -> bool {
        self.owed.permits.load(Ordering::Relaxed) > 0
    }

    /// Removes free permits that are owed. Returns their number, which the caller passes to the scheduler.
    pub fn settle(&self) -> u32 {
        let mut settled = 0;
        while self.owes_permits() && !self.keeps_last_permit() {
            let has_permit = self.take_one(&self.permits);
            if !has_permit {
                break;
            }
            let was_owed = self.take_one(&self.owed.permits);
            if was_owed {
                settled += 1;
            } else {
                self.put_permit();
            }
        }
        settled
    }

    /// The number of free permits. Negative while more threads hold one than the scheduler has lent.
    #[must_use]
    pub fn free_permits(&self) -> i64 {
        self.permits.load(Ordering::Relaxed)
    }

    // --- sleeping and waking ---------------------------------------------------------------------------------------

    /// A worker starts to search for work, so no other one needs to be woken.
    pub fn start_search(&self) {
        self.searching.fetch_add(1, Ordering::SeqCst);
    }

    /// The worker has found work, or will sleep.
    pub fn end_search(&self) {
        self.searching.fetch_sub(1, Ordering::SeqCst);
    }

    /// The number of workers that are searching for work.
    #[must_use]
    pub fn searching(&self) -> usize {
        self.searching.load(Ordering::Relaxed)
    }

    /// The number of sleeping workers.
    #[must_use]
    pub fn parked(&self) -> usize {
        self.parked.load(Ordering::Relaxed)
    }

    /// Announces that the calling worker will sleep. The worker must search once more, and then park or poll the connections of `polling`.
    pub fn announce_sleep(&self, worker: usize, polling: Option<&Arc<dyn ClusterPort>>) {
        let state = match polling {
            Some(cluster) => SleepState::Polling(cluster.clone()),
            None => SleepState::Parked(thread::current()),
        };
        self.sleepers.lock().push(Sleeper { worker, state });
        self.parked.fetch_add(1, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// The worker has woken, or does not sleep after all. Returns `false` if another thread has woken it.
    pub fn retract_sleep(&self, worker: usize) -> bool {
        let mut sleepers = self.sleepers.lock();
        let Some(at) = sleepers.iter().position(|sleeper| sleeper.worker == worker) else {
            self.waking.fetch_sub(1, Ordering::Relaxed);
            return false;
        };
        sleepers.swap_remove(at);
        self.parked.fetch_sub(1, Ordering::SeqCst);
        true
    }

    /// Wakes one sleeping worker, if there is one.
    pub fn wake_one(&self) -> bool {
        if self.parked.load(Ordering::SeqCst) == 0 {
            return false;
        }
        let mut sleepers = self.sleepers.lock();
        if sleepers.is_empty() {
            return false;
        }
        let last = sleepers.len() - 1;
        // A parked worker is preferred. If a worker that polls connections were woken, another thread would have to take over the polling.
        let parked = sleepers.iter().rposition(|sleeper| matches!(sleeper.state, SleepState::Parked(_)));
        let sleeper = sleepers.swap_remove(parked.unwrap_or(last));
        self.waking.fetch_add(1, Ordering::Relaxed);
        self.parked.fetch_sub(1, Ordering::SeqCst);
        drop(sleepers);
        sleeper.state.wake();
        true
    }

    /// The number of workers that were woken and have not run since.
    #[must_use]
    pub fn waking(&self) -> usize {
        self.waking.load(Ordering::Relaxed)
    }

    /// Sets the thread of the monitor.
    pub fn set_monitor(&self, thread: Thread) {
        *self.monitor.lock() = Some(thread);
    }

    /// Makes the monitor run its next tick now.
    pub fn wake_monitor(&self) {
        self.monitor_asleep.store(false, Ordering::SeqCst);
        if let Some(thread) = &*self.monitor.lock() {
            thread.unpark();
        }
    }

    /// Announces that the monitor will sleep until it is woken. Returns `false` if there is work, so it must not sleep.
    pub fn monitor_sleeps(&self) -> bool {
        self.monitor_asleep.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        let lifo_slot_used =
            self.lifo_slots.read().iter().filter_map(std::sync::Weak::upgrade).any(|lifo_slot| lifo_slot.has_work());
        // Tasks in the local queue of a worker count, too, since that worker may be busy with a long task.
        if lifo_slot_used || self.has_tasks() || self.has_turns() {
            self.monitor_asleep.store(false, Ordering::SeqCst);
            return false;
        }
        true
    }

    /// The monitor is awake again.
    pub fn monitor_wakes(&self) {
        self.monitor_asleep.store(false, Ordering::SeqCst);
    }

    /// Records that a worker has started a task or turn.
    pub fn note_progress(&self) {
        let so_far = self.progress.load(Ordering::Relaxed);
        self.progress.store(so_far.wrapping_add(1), Ordering::Relaxed);
    }

    /// Records that a worker has started a timer's tick or a callback.
    pub fn note_tick(&self) {
        self.ticks.fetch_add(1, Ordering::Relaxed);
    }

    /// A counter that grows while workers start anything.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.progress().wrapping_add(self.ticks.load(Ordering::Relaxed))
    }

    /// A counter that grows while workers start tasks or turns of actors.
    #[must_use]
    pub fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }
}
