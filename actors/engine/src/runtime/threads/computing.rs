//! Counts the worker threads that run or wait for a CPU, by their state in `/proc` (proc_pid_stat(5)).
//!
//! It examines only the workers that have woken last, so the cost does not grow with the number of blocked ones.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The time for which a count is used.
const RECOUNT_AFTER: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct ComputingWorkers {
    /// Thread ids, the latest first.
    woken: Mutex<VecDeque<i32>>,
    counted: Mutex<Option<(Instant, usize)>>,
}

impl ComputingWorkers {
    /// The worker with this id has started or woken.
    pub(super) fn on_woken(&self, thread: Option<i32>, cpus: usize) {
        let Some(thread) = thread else { return };
        let mut woken = self.woken.lock();
        if woken.front() != Some(&thread) {
            woken.retain(|other| *other != thread);
            woken.push_front(thread);
            woken.truncate(2 * cpus + 8);
        }
    }

    /// The number of workers that run or wait for a CPU, up to `enough`.
    pub(super) fn count(&self, enough: usize) -> usize {
        let mut counted = self.counted.lock();
        if let Some((_, count)) = counted.filter(|(at, _)| at.elapsed() < RECOUNT_AFTER) {
            return count;
        }
        let woken = self.woken.lock().clone();
        let count = woken.into_iter().filter(|thread| is_computing(*thread)).take(enough).count();
        *counted = Some((Instant::now(), count));
        count
    }
}

fn is_computing(thread: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('R'))
}

/// The id of this thread in `/proc`.
pub(super) fn thread_id() -> Option<i32> {
    std::fs::read_link("/proc/thread-self").ok()?.file_name()?.to_str()?.parse().ok()
}
