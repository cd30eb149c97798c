//! Helping: while all tasks that a worker has received wait, the worker runs its own queued tasks instead of lending its CPU.
//!
//! The newest task comes first. So a recursion runs depth-first, and leases get the oldest tasks, which are usually the largest
//! (Blumofe and Leiserson, Scheduling Multithreaded Computations by Work Stealing, JACM 1999).

use actinic_actors_wire::protocol::ClassId;

use super::{QueuedTask, TaskSubmitterCore};

/// The state of the latest task that this process has taken from its queue to run it itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelpedTask {
    /// It has ended, or there was none.
    Ended,
    /// It waits for tasks that it has submitted.
    WaitsForTasks,
    /// It runs, or waits for something else, such as a timer.
    Unfinished,
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// All received tasks wait: takes the newest queued task of a class, which this process runs itself.
    ///
    /// Returns `None` while the previous helped task is [`HelpedTask::Unfinished`], since that task may need the CPU at any time. If this
    /// process started further tasks meanwhile, they would compete for its CPU, and other workers would get no tasks.
    ///
    /// `discarded` receives tasks that will not run. Their destructors run user code, so drop them without a lock.
    pub fn help(&mut self, class: ClassId, former: HelpedTask, discarded: &mut Vec<T>) -> Option<T> {
        if former == HelpedTask::Unfinished || !self.has_queued_of(class) {
            return None;
        }
        let state = self.classes.get_mut(&class)?;
        if state.queue.back().is_some_and(|newest| newest.runs_alone) {
            return None;
        }
        state.touch(class, &mut self.touched);
        while let Some(entry) = state.queue.pop_back() {
            self.queued -= 1;
            state.leave(&entry);
            if entry.task.claim() {
                return Some(entry.task);
            }
            discarded.push(entry.task);
        }
        None
    }

    /// Whether a task of the class is queued.
    #[must_use]
    pub fn has_queued_of(&self, class: ClassId) -> bool {
        self.queued > 0 && self.classes.get(&class).is_some_and(|state| !state.queue.is_empty())
    }
}
