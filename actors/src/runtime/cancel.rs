//! Cancels a task and all tasks that it has submitted. The cost is proportional to their number.
//!
//! Its calls to actors run, because the state of an actor would otherwise depend on how far the task had come. Only a call for which
//! the task waits is cancelled, so that the task can end. Calls that a task makes after it was cancelled are not affected: they
//! clean up.

use std::sync::Arc;

use actinic_gcs::TaskId;

use crate::runtime::{
    context,
    task::{Object, Task, TaskHead, TaskKind, TaskState},
    task_registry::Children,
};

/// Cancels `task` with its direct and indirect children. A task that has not started never runs; a running one is requested to end.
/// Returns `false` if `task` had already ended.
pub fn cancel(task: &Arc<dyn Task>) -> bool {
    let found = cancel_one(task);
    cancel_below(vec![task.clone()]);
    found
}

/// Cancels the direct and indirect children of these tasks.
fn cancel_below(mut parents: Vec<Arc<dyn Task>>) {
    while let Some(parent) = parents.pop() {
        let head = parent.head();
        cancel_children(head.children_or_default(), head.id, head.state() != TaskState::Done, &mut parents);
    }
}

/// Cancels the children of a task that has ended.
pub fn cancel_children_of_ended(children: &Children, parent: TaskId) {
    let mut cancelled = Vec::new();
    cancel_children(children, parent, false, &mut cancelled);
    cancel_below(cancelled);
}

/// Adds the cancelled children to `cancelled`. `may_wait`: the parent may wait for one of its calls.
fn cancel_children(children: &Children, parent: TaskId, may_wait: bool, cancelled: &mut Vec<Arc<dyn Task>>) {
    for child in children.of(parent) {
        if child.head().kind() != TaskKind::Function {
            child.head().abandon();
            // Checked afterwards: a thread that starts to wait now sees the mark.
            if !(may_wait && child.is_awaited()) {
                continue;
            }
        }
        cancel_one(&child);
        cancelled.push(child);
    }
}

/// This thread has registered with an object, and is about to wait for it. If the object is the result of a call that was made by a
/// task on this thread before the task was cancelled, the call is cancelled, too.
pub fn on_wait(object: &Arc<dyn Object>) {
    if !context::runs_cancelled() {
        return;
    }
    let Some(call) = object.clone().producer().filter(|producer| producer.head().is_abandoned()) else { return };
    if context::frames().iter().any(|(task, _)| *task == call.head().parent) {
        cancel(&call);
    }
}

fn cancel_one(task: &Arc<dyn Task>) -> bool {
    let head = task.head();
    let is_done = head.state() == TaskState::Done;
    if !is_done && head.cancel_before_start() {
        task.fail(head.cancelled_error());
        leave_queue(head);
    }
    // Whatever its state: it may have left children in another process.
    task.clone().nudge();
    !is_done
}

/// A cancelled task may still be in a queue, which keeps its memory until the queue is searched for such tasks.
fn leave_queue(head: &TaskHead) {
    let needs_grant = head.options.as_ref().is_some_and(|options| !options.is_plain());
    // Without a runtime there are no queues.
    let _ = context::with_thread(|thread| match head.kind() {
        TaskKind::Function if needs_grant => thread.node.scheduler.cancelled(),
        TaskKind::Function => thread.count_helped(),
        TaskKind::Creation(_) | TaskKind::Method(_) => {}
    });
}
