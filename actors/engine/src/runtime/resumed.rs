//! `async` tasks that were woken and wait for a CPU.
//!
//! The tasks that hold the CPUs may run until a woken task continues, for instance because that task cancels them after a timeout. So a
//! task that has waited for [`WAIT_MAX`] is polled without a free CPU, just as a thread continues after a blocking `get`.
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
    /// Alive until that poll begins.
    waits: Weak<()>,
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
        let waits = Arc::new(());
        let wake_up = WakeUp { task: Arc::downgrade(task), waits: Arc::downgrade(&waits) };
        push_pruned(&mut self.wake_ups.lock().recent, wake_up, |all| all.retain(WakeUp::is_waiting));
        waits
    }

    /// A tick of the monitor, which ticks as long as tasks are queued.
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
        self.waits.strong_count() > 0
    }
}
