//! `async` tasks that were woken and wait for a CPU.
//!
//! The tasks that hold the CPUs may run until a woken task continues, for instance if the woken task is to cancel them after a timeout.
//! So a task that has waited for [`WAIT_MAX`] is polled without a free CPU, just as a thread continues after a blocking `get`.
//!
//! Invariant: at most one task runs in this way.

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors_base::recent::push_pruned;
use parking_lot::Mutex;

use crate::runtime::{actor::inflight::Inflight, engine::Engine};

const WAIT_MAX: Duration = Duration::from_millis(100);

/// A task that was queued for a poll.
struct WakeUp {
    task: Weak<Inflight>,
    /// The queued task holds the strong reference until its poll begins.
    token: Weak<()>,
}

#[derive(Default)]
struct WakeUps {
    /// The wake-ups since the last check.
    recent: Vec<WakeUp>,
    /// The wake-ups from before the last check.
    older: Vec<WakeUp>,
    checked: Option<Instant>,
}

#[derive(Default)]
pub(super) struct ResumedTasks {
    wake_ups: Mutex<WakeUps>,
    is_polling: AtomicBool,
}

impl ResumedTasks {
    /// Records a task that is about to be queued. The task drops the returned value when its poll begins.
    pub(super) fn on_woken(&self, task: &Arc<Inflight>) -> Arc<()> {
        let token = Arc::new(());
        let wake_up = WakeUp { task: Arc::downgrade(task), token: Arc::downgrade(&token) };
        push_pruned(&mut self.wake_ups.lock().recent, wake_up, |recent| recent.retain(WakeUp::is_waiting));
        token
    }

    /// Polls the overdue tasks in a callback. The monitor calls this at each tick, and ticks as long as tasks are queued.
    pub(super) fn on_tick(&self, engine: &Engine) {
        let overdue = self.take_overdue(Instant::now());
        if overdue.is_empty() {
            return;
        }
        self.is_polling.store(true, Ordering::Release);
        engine.call_back("an async task", move |engine| {
            let tasks = overdue.into_iter().filter(WakeUp::is_waiting).filter_map(|wake_up| wake_up.task.upgrade());
            for task in tasks {
                if engine.is_down() {
                    break;
                }
                task.poll_without_free_cpu();
            }
            engine.threads.resumed.is_polling.store(false, Ordering::Release);
        });
    }

    fn take_overdue(&self, now: Instant) -> Vec<WakeUp> {
        let mut wake_ups = self.wake_ups.lock();
        let WakeUps { recent, older, checked } = &mut *wake_ups;
        if self.is_polling.load(Ordering::Acquire) || checked.is_some_and(|checked| now < checked + WAIT_MAX) {
            return Vec::new();
        }
        *checked = Some(now);
        let mut overdue = std::mem::take(older);
        *older = std::mem::take(recent);
        overdue.retain(WakeUp::is_waiting);
        overdue
    }
}

impl WakeUp {
    fn is_waiting(&self) -> bool {
        self.token.strong_count() > 0
    }
}
