//! Counts the worker threads that run or wait for a CPU, by their state in `/proc` (proc_pid_stat(5)).
//!
//! Only the most recently woken workers are examined, so the cost does not grow with the number of blocked workers.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time for which a count is used.
const RECOUNT_AFTER: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct ComputingWorkers {
    /// The ids of the threads that are awake, in the order in which they have woken.
    awake: Mutex<Vec<i32>>,
    /// The time and the result of the last count.
    counted: Mutex<Option<(Instant, usize)>>,
}

impl ComputingWorkers {
    /// Records that the worker with this id has started or woken.
    pub(super) fn on_woken(&self, thread: Option<i32>) {
        let mut awake = self.awake.lock();
        if let Some(thread) = thread {
            awake.push(thread);
        }
    }

    /// Records that the worker with this id sleeps or ends.
    pub(super) fn on_asleep(&self, thread: Option<i32>) {
        let mut awake = self.awake.lock();
        if let Some(at) = awake.iter().rposition(|other| Some(*other) == thread) {
            awake.remove(at);
        }
    }

    /// The number of workers that run or wait for a CPU, up to `enough`.
    pub(super) fn count(&self, enough: usize) -> usize {
        let mut counted = self.counted.lock();
        if let Some((at, count)) = *counted
            && at.elapsed() < RECOUNT_AFTER
        {
            return count;
        }
        let latest: Vec<i32> = self.awake.lock().iter().rev().take(2 * enough).copied().collect();
        let count = latest.into_iter().filter(|thread| is_computing(*thread)).take(enough).count();
        *counted = Some((Instant::now(), count));
        count
    }
}

fn is_computing(thread: i32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")) else { return false };
    // The state follows the thread's name, which is in parentheses. `R` means running or runnable.
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('R'))
}

/// The id of this thread in `/proc`.
pub(super) fn thread_id() -> Option<i32> {
    let path = std::fs::read_link("/proc/thread-self").ok()?;
    let name = path.file_name()?;
    name.to_str()?.parse().ok()
}
