//! Tells the attempt in which an error has begun from the attempts that have failed because of it.

use actinic_actors_base::error::{TaskError, TaskErrorKind};

use crate::runtime::task::TaskHead;

/// The function or method in which `error` has begun. `None` if it has begun in the attempt of `head` that ends with it.
pub(super) fn origin_of<'a>(head: &TaskHead, error: &'a TaskError) -> Option<&'a str> {
    let first = error.origin();
    if is_of_argument(head, error) {
        return Some(subject_of(first).or_else(|| subject_of(error)).unwrap_or("an argument"));
    }
    let is_passed_on = !std::ptr::eq(first, error);
    if is_passed_on {
        subject_of(first)
    } else {
        None
    }
}

/// A task with a failed argument ends with the error of that argument. The task has read this error, whereas its own error has no reader
/// before it becomes a result. An error that has arrived with the task from another process has no reader either, but names its function.
fn is_of_argument(head: &TaskHead, error: &TaskError) -> bool {
    let is_of_other_function = error.is_exception() && subject_of(error) != Some(head.name());
    head.dependencies().is_some() && (error.was_read() || is_of_other_function)
}

/// The function or method that the error is about.
fn subject_of(error: &TaskError) -> Option<&str> {
    use TaskErrorKind as K;
    match error.kind() {
        K::Failed { task, .. }
        | K::Panicked { task, .. }
        | K::WorkerLost { task, .. }
        | K::Cancelled { task }
        | K::Infeasible { task, .. } => Some(task),
        K::ActorDied { method, .. }
        | K::ActorUnavailable { method, .. }
        | K::PendingCallsLimitExceeded { method, .. } => Some(method),
        _ => None,
    }
}
