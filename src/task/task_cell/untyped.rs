//! The parts of a [`TaskCell`](super::TaskCell) that do not depend on its types.
//!
//! A program has up to three cells for each of its remote functions and methods, and compiles their generic code for each.

use std::sync::Arc;

use actinic_actors::{
    core_worker::CoreWorker,
    error::{TaskError, TaskErrorKind},
    panics::{self, Panic},
    protocol::{Payload, RunTask, WireArg},
    runtime::{
        actor::inflight::Inflight,
        context,
        engine::Engine,
        observer::Ending,
        shutdown,
        task::{Task, TaskHead, TaskKind, TaskState},
    },
};
use actinic_gcs::{FunctionId, TaskId};

use crate::{error::Error, runtime::group, task::function, util::QueueError};

type UserError = Box<dyn std::error::Error + Send + Sync>;

/// The error with which a call ends after a failed attempt. `None` if it runs again. `may_retry` runs user code.
pub(super) fn final_error(
    head: &TaskHead,
    node: &Arc<Engine>,
    error: TaskError,
    may_retry: &dyn Fn(&TaskError) -> bool,
) -> Option<TaskError> {
    if head.kind() == TaskKind::Function {
        group::remove_of_failed(node, head.id);
    }
    match node.after_attempt(head, || panics::catch(|| may_retry(&error))) {
        Ok(true) if head.is_cancelled() => Some(head.cancelled_error()),
        Ok(true) if !node.is_down() => {
            tracing::debug!(task = head.name(), %error, "a task runs again");
            node.observer.on_end(head, Ending::Retried(&error));
            None
        }
        Ok(_) => Some(shutdown::after_run(head, node, error)),
        Err(panic) => {
            let message = format!("`retry_exceptions` panicked: {}; it was given the error: {error}", panic.message);
            Some(panicked(head, Panic { message, ..panic }))
        }
    }
}

pub(in crate::task) fn failed(head: &TaskHead, node: &Engine, error: UserError) -> TaskError {
    let error = TaskError::failed(head.name(), &node.name, unwrapped(error));
    if node.config.cluster.is_some() {
        error.encode_value();
    }
    error
}

/// The [`TaskError`] within an error of this crate, so that it counts as passed on. Otherwise `error`.
fn unwrapped(error: UserError) -> UserError {
    #[cfg(feature = "topics")]
    if let Some(crate::topic::TopicError::Failed(inner)) = error.downcast_ref() {
        return inner.clone().into();
    }
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(Error::Task(inner)), _) | (_, Some(QueueError::Task(inner))) => inner.clone().into(),
        _ => error,
    }
}

fn node_name() -> String {
    context::with_thread(|thread| thread.node.name.clone()).unwrap_or_default()
}

pub(in crate::task) fn panicked(head: &TaskHead, Panic { message, location }: Panic) -> TaskError {
    TaskErrorKind::Panicked { task: head.name().to_owned(), node: node_name(), message, location }.into()
}

pub(super) fn dropped_reply(head: &TaskHead) -> TaskError {
    let actor = head.function().split('.').next().unwrap_or_default().to_owned();
    let reason = "its `Reply` was dropped, perhaps with the state of the actor".to_owned();
    TaskErrorKind::ActorUnavailable { actor, method: head.function().to_string(), reason }.into()
}

/// Replaces an error that is safe to retry, if an earlier attempt of the function may have had effects.
pub(super) fn after_earlier_attempts(head: &TaskHead, error: TaskError) -> TaskError {
    if head.kind() != TaskKind::Function || head.attempts() == 0 || !error.is_safe_to_retry() {
        return error;
    }
    let message = "an attempt has failed, and the next one cannot start".to_owned();
    let causes = vec![error.to_string()];
    TaskErrorKind::Failed { task: head.name().to_owned(), node: node_name(), message, causes }.into()
}

pub(super) fn take_future(head: &TaskHead) -> Option<Arc<Inflight>> {
    head.future().and_then(|future| future.lock().take())
}

pub(super) fn is_deferred_and_cancelled(head: &TaskHead) -> bool {
    let is_deferred =
        head.state() == TaskState::Suspended && head.future().is_none_or(|future| future.lock().is_none());
    is_deferred && matches!(head.kind(), TaskKind::Method(_)) && head.is_cancelled()
}

/// The call for another process. `args` runs user code.
pub(super) fn export(
    head: &TaskHead,
    function: FunctionId,
    caller: Option<TaskId>,
    args: &dyn Fn() -> Result<Vec<WireArg>, TaskError>,
) -> Result<Box<RunTask>, TaskError> {
    let args = panics::catch(args).unwrap_or_else(|panic| Err(panicked(head, panic)))?;
    let options = head.options.as_deref();
    let mut run = Box::new(RunTask {
        id: head.id,
        parent: head.parent,
        caller,
        attempt: head.attempts(),
        function,
        num_returns: options.and_then(|options| options.num_returns).unwrap_or(1) as u32,
        args,
        gpus: Vec::new(),
        has_cpu: function::hosts_children(head),
        is_additional: head.is_essential(),
        name: options.and_then(|options| options.name.clone()),
        inputs: head.dependencies().map_or_else(Vec::new, |all| all[..all.len().min(RunTask::INPUTS_MAX)].to_vec()),
        trace: None,
        payload: Payload::new(),
    });
    run.add_trace_context(head.trace_context());
    run.add_surroundings(function::surroundings(head));
    Ok(run)
}

/// Brings a cancel to the place where the call waits or runs. False if it has not ended, and has no future that would end it.
pub(super) fn pass_on_cancel(task: &Arc<dyn Task>) -> bool {
    let head = task.head();
    let cluster = context::engine_of(head).and_then(|node| CoreWorker::of(&node));
    if let (Some(cluster), false) = (&cluster, head.is_kept_here()) {
        cluster.cancel(head);
    }
    if head.state() == TaskState::Done {
        return true;
    }
    group::cancel_unplaced(head);
    if let Some(cluster) = cluster.filter(|_| head.is_forced() && head.kind() == TaskKind::Function) {
        cluster.host.end_task_if_stuck(task);
    }
    // Without a check of `is_inflight`: the lock orders this after a new future, or before its first poll.
    let inflight = head.future_or_default().lock().clone();
    inflight.map(std::task::Wake::wake).is_some()
}
