//! Lends the CPU of a task that only polls for an object.
//!
//! Such a task holds its CPU between its polls, so a few of them could keep the object's producer from running. A task that computes
//! between its polls must keep its CPU. The processor time of the thread distinguishes the two.
//!
//! Invariant: a loan ends when a polled object is ready, `on_attempt` records a success, a later poll finds that the task computes, or the
//! task ends.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use actinic_gcs::TaskId;
use parking_lot::Mutex;

use super::{
    blocking,
    context::{self, Cpu, PendingAwait},
    slot::{Dependent, Waiter, WaiterKey},
    task::Object,
};

/// The minimum length of a window of polls. A decision needs this time, and at least `POLLS_MIN` polls.
const WINDOW_MIN: Duration = Duration::from_millis(50);
const POLLS_MIN: u32 = 3;
/// A task counts as computing if its processor time exceeds the elapsed time divided by this number.
const COMPUTING_PART: u32 = 10;
/// The processor time that a wait with a timeout may itself use.
pub const WAIT_COST: Duration = Duration::from_micros(20);
/// The processor time that a call to an actor may itself use.
const CALL_COST: Duration = Duration::from_micros(100);

/// Consecutive polls of one task.
struct PollWindow {
    task: Option<TaskId>,
    began: Instant,
    /// The processor time of the thread when the window began, plus the cost of the polls since then.
    excused: Duration,
    polls: u32,
}

impl PollWindow {
    /// Counts a poll. At the end of a window, begins the next one and returns whether the task has only polled. `read_used` reads the
    /// processor time of the thread.
    fn on_poll(&mut self, now: Instant, cost: Duration, read_used: impl FnOnce() -> Duration) -> Option<bool> {
        self.polls += 1;
        self.excused += cost;
        if self.polls < POLLS_MIN || now < self.began + WINDOW_MIN {
            return None;
        }
        let used = read_used();
        let tolerated = (now - self.began) / COMPUTING_PART;
        let only_polls = used <= self.excused + tolerated;
        *self = Self { task: self.task, began: now, excused: used, polls: 0 };
        Some(only_polls)
    }
}

/// The loan of a CPU while a task polls objects. Only the polled objects hold the loan, so dropping them also ends it.
struct PollLoan(Mutex<PendingAwait>);

impl Dependent for PollLoan {
    fn dependency_ready(self: Arc<Self>) {
        self.0.lock().end();
    }
}

type Registrations = Vec<(Weak<dyn Object>, WaiterKey)>;

thread_local! {
    static WINDOW: RefCell<Option<PollWindow>> = const { RefCell::new(None) };
    /// The objects with which this thread's latest [`PollLoan`] is registered.
    static REGISTERED: RefCell<Registrations> = const { RefCell::new(Vec::new()) };
/// Keeps the CPU lent while the task polls an actor instead of an object.
    static ATTEMPTS: RefCell<Option<PendingAwait>> = const { RefCell::new(None) };
}

fn processor_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Counts a failed poll. At the end of a window, returns whether the task has only polled.
fn count_poll(cost: Duration) -> Option<bool> {
    if context::cpu() == Cpu::None {
        return None;
    }
    let task = context::current_task().map(|task| task.head().id);
    let now = Instant::now();
    WINDOW.with_borrow_mut(|window| {
        if window.as_ref().is_some_and(|window| window.task != task) {
            *window = None;
        }
        let window = window.get_or_insert_with(|| PollWindow { task, began: now, excused: processor_time(), polls: 0 });
        window.on_poll(now, cost, processor_time)
    })
}

/// Records a failed poll for `objects`. The poll may have used up to `cost` of processor time.
pub fn on_not_ready(objects: &[Arc<dyn Object>], cost: Duration) {
    if let Some(only_polls) = count_poll(cost) {
        let registered = if only_polls { lend_until_ready(objects) } else { Vec::new() };
        replace_loan(registered, None);
    }
}

/// Records the end of an attempt that calls an actor, such as a read of a queue with a timeout.
pub fn on_attempt(has_succeeded: bool) {
    if has_succeeded {
        // Dropping the pending attempt ends the loan.
        let _ = ATTEMPTS.try_with(RefCell::take);
    } else if let Some(only_polls) = count_poll(CALL_COST) {
        let attempts = if only_polls { Some(lend()) } else { None };
        replace_loan(Vec::new(), attempts);
    }
}

/// Replaces this thread's registrations and pending attempt. The new ones exist before the former ones end, so the CPU stays lent without a
/// gap.
fn replace_loan(registered: Registrations, attempts: Option<PendingAwait>) {
    let _ = ATTEMPTS.try_with(|former| former.replace(attempts));
    let former_registered = REGISTERED.try_with(|former| former.replace(registered)).unwrap_or_default();
    for (object, key) in former_registered {
        if let Some(object) = object.upgrade() {
            object.unregister(key);
        }
    }
}

fn lend() -> PendingAwait {
    let mut pending = PendingAwait::default();
    let _ = context::with_thread(|thread| {
        if context::lend_cpu(thread.engine()) {
            blocking::start_submitted(thread);
        }
        // If the former loan has just ended, the next window lends the CPU again.
        let _ = pending.begin();
    });
    pending
}

fn lend_until_ready(objects: &[Arc<dyn Object>]) -> Registrations {
    let loan = Arc::new(PollLoan(Mutex::new(lend())));
    let mut registered = Vec::new();
    for object in objects {
        if let Some(key) = object.register(Waiter::Dependent(loan.clone())) {
            registered.push((Arc::downgrade(object), key));
        }
    }
    registered
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first decision about a task that polls every `interval_us`, and uses `used_us` of processor time for each poll.
    fn only_polls(interval_us: u64, used_us: u64, cost: Duration) -> Option<bool> {
        let began = Instant::now();
        let us = Duration::from_micros;
        let mut window = PollWindow { task: None, began, excused: Duration::ZERO, polls: 0 };
        for poll in 1..100_000 {
            let now = began + us(poll * interval_us);
            let decision = window.on_poll(now, cost, || us(poll * used_us));
            if decision.is_some() {
                return decision;
            }
        }
        None
    }

    #[test]
    fn a_task_that_sleeps_or_repeats_a_wait_only_polls() {
        assert_eq!(only_polls(10_000, 50, Duration::ZERO), Some(true));
        assert_eq!(only_polls(5, 5, WAIT_COST), Some(true));
    }

    #[test]
    fn a_task_that_computes_between_polls_keeps_its_cpu() {
        assert_eq!(only_polls(4_000, 1_000, WAIT_COST), Some(false));
        assert_eq!(only_polls(1, 1, Duration::ZERO), Some(false));
    }
}
