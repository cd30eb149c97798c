//! `AttemptTasks`: the tasks that one part of a call has submitted, such as the attempt of a workflow's step. They end with that part.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};

use actinic_actors::{
    protocol::CancelMode,
    runtime::{
        cancel, context,
        task::{Task, TaskState},
    },
};
use actinic_gcs::TaskId;

type Tasks = Vec<Weak<dyn Task>>;

thread_local! {
    /// The call whose tasks are collected, and those tasks. A blocked thread can run other calls.
    static COLLECTING: RefCell<Option<(TaskId, Tasks)>> = const { RefCell::new(None) };
}

/// Dropping it cancels the tasks by force.
#[derive(Default)]
pub(crate) struct AttemptTasks(Tasks);

fn unfinished(task: &Weak<dyn Task>) -> Option<Arc<dyn Task>> {
    task.upgrade().filter(|task| task.head().state() != TaskState::Done)
}

/// Called for each task that a task or a call submits.
pub(super) fn on_submitted(task: &Arc<dyn Task>) {
    let _ = COLLECTING.try_with(|collecting| {
        if let Some((call, tasks)) = &mut *collecting.borrow_mut()
            && *call == task.head().parent
        {
            tasks.push(Arc::downgrade(task));
        }
    });
}

impl AttemptTasks {
    /// Runs `code`, which must not panic, and adds the tasks that it submits.
    pub(crate) fn collect<R>(&mut self, code: impl FnOnce() -> R) -> R {
        let outer = COLLECTING.replace(context::current_task().map(|call| (call.head().id, Vec::new())));
        let result = code();
        let (_, submitted) = COLLECTING.replace(outer).unzip();
        for task in submitted.into_iter().flatten() {
            if self.0.len() == self.0.capacity() {
                self.0.retain(|task| unfinished(task).is_some());
                // The spare room pays for the next search.
                self.0.reserve(self.0.len());
            }
            self.0.push(task);
        }
        result
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets the tasks run on.
    pub(crate) fn release(&mut self) {
        self.0.clear();
    }
}

impl Drop for AttemptTasks {
    fn drop(&mut self) {
        for task in self.0.iter().filter_map(unfinished) {
            cancel::cancel_as(&task, CancelMode::Force);
        }
    }
}
