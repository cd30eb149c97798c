//! The errors with which calls end.

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    panics::Panic,
    runtime::{
        context,
        engine::Engine,
        task::{TaskHead, TaskKind},
    },
};

use crate::error::{families::QueueError, Error};

type UserError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) fn failed(head: &TaskHead, engine: &Engine, error: UserError) -> TaskError {
    let error = TaskError::failed(head.name(), &engine.name, unwrapped(error));
    if engine.config.cluster.is_some() {
        error.encode_value();
    }
    error
}

/// Extracts the [`TaskError`] from an error of this crate, so that it counts as a propagated error. Returns any other error unchanged.
fn unwrapped(error: UserError) -> UserError {
    #[cfg(feature = "topics")]
    if let Some(crate::error::families::TopicError::Failed(inner)) = error.downcast_ref() {
        return inner.clone().into();
    }
    if let Some(Error::Task(inner)) = error.downcast_ref() {
        return inner.clone().into();
    }
    if let Some(QueueError::Task(inner)) = error.downcast_ref() {
        return inner.clone().into();
    }
    error
}

fn node_name() -> String {
    context::with_thread(|thread| thread.engine().name.clone()).unwrap_or_default()
}

pub(crate) fn panicked(head: &TaskHead, Panic { message, location, is_loss }: Panic) -> TaskError {
    let task = head.name().to_owned();
    let node = node_name();
    if is_loss {
        TaskErrorKind::WorkerLost { task, node, reason: message }.into()
    } else {
        TaskErrorKind::Panicked { task, node, message, location }.into()
    }
}

pub(crate) fn dropped_reply(head: &TaskHead) -> TaskError {
    // The name of a method has the form `Actor.method`.
    let actor = head.function().split('.').next().unwrap_or_default().to_owned();
    let reason = "its `Reply` was dropped, perhaps with the state of the actor".to_owned();
    TaskErrorKind::ActorUnavailable { actor, method: head.function().to_string(), reason }.into()
}

/// If an earlier attempt of the function may have had effects, replaces an error that is safe to retry with an error that is not.
pub(super) fn after_earlier_attempts(head: &TaskHead, error: TaskError) -> TaskError {
    let follows_attempt = head.kind() == TaskKind::Function && head.attempts() > 0;
    if !follows_attempt || !error.is_safe_to_retry() {
        return error;
    }
    let message = "an attempt has failed, and the next one cannot start".to_owned();
    let causes = vec![error.to_string()];
    TaskErrorKind::Failed { task: head.name().to_owned(), node: node_name(), message, causes }.into()
}
