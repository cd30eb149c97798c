//! `Invoke`: the part of a [`TaskCell`] that depends on the kind of its call.

use std::sync::Arc;

use actinic_actors::{
    data::codec::Encoded,
    error::TaskError,
    protocol::RunTask,
    runtime::{
        actor::AnyActor,
        engine::Engine,
        task::{CallsBefore, Task, TaskEncoder},
        WireForm,
    },
};
use actinic_gcs::{ActorId, FunctionId, TaskId};

use super::TaskCell;
use crate::{task::arg::ArgSet, task::output::Output};

/// What follows the outcomes that another process has sent.
pub enum AfterAnswer {
    /// They end the call. These arguments are dropped once the outcomes are stored.
    End(Option<Box<Encoded>>),
    /// The call is sent again.
    Repeat,
}

/// The differences between calls of functions and methods.
pub trait Invoke: Send + Sync + Sized + 'static {
    /// The arguments.
    type Args: ArgSet;
    /// The results.
    type Out: Output;
    /// Executes a claimed call.
    fn execute(cell: Arc<TaskCell<Self>>, node: &Arc<Engine>);
    /// Runs the call on this thread, if possible.
    fn help(cell: Arc<TaskCell<Self>>, node: &Arc<Engine>) -> bool;
    /// Whether every such call can run in another process.
    const CAN_LEAVE: bool = false;
    /// Whether this call can.
    fn can_leave(_cell: &TaskCell<Self>) -> bool {
        Self::CAN_LEAVE
    }
    /// See [`Task::is_async`].
    const IS_ASYNC: bool = false;
    /// See [`Task::is_exclusive`].
    const IS_EXCLUSIVE: bool = false;
    /// See [`Method::IS_INLINE`](crate::actor::method::Method::IS_INLINE).
    const IS_INLINE: bool = false;
    /// See [`Method::HAS_REPLY`](crate::actor::method::Method::HAS_REPLY).
    const HAS_REPLY: bool = false;
    /// The id by which another process finds the function. `None` if the call cannot leave this process.
    fn function() -> Option<FunctionId> {
        None
    }
    /// See [`Task::export`]. For a call without a [`Invoke::function`].
    fn export(_cell: &TaskCell<Self>, _exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        None
    }
    /// Another process has sent these outcomes.
    fn on_answer(_cell: &Arc<TaskCell<Self>>, _outcomes: &[Result<WireForm, TaskError>]) -> AfterAnswer {
        AfterAnswer::End(None)
    }
    /// See [`Task::on_unanswered`].
    fn on_unanswered(cell: Arc<TaskCell<Self>>, error: TaskError) {
        cell.fail(error);
    }
    /// See [`Task::forwarded_to`].
    fn forwarded_to(_cell: &TaskCell<Self>) -> Option<ActorId> {
        None
    }
    /// See [`Task::max_task_retries`].
    fn max_task_retries(_cell: &TaskCell<Self>) -> u32 {
        0
    }
    /// See [`Task::is_saved_change`].
    fn is_saved_change(_cell: &TaskCell<Self>) -> bool {
        false
    }
    /// See [`Task::pass_to_actor`].
    fn pass_to_actor(_cell: &Arc<TaskCell<Self>>) {}
    /// The last missing argument of a method call is ready.
    fn arguments_ready(_cell: &TaskCell<Self>) {}
    /// The call has failed, possibly before its arguments were ready, so later calls no longer wait for it.
    fn failed(_cell: &TaskCell<Self>) {}
    /// The call ends with this error.
    fn on_error(_cell: &TaskCell<Self>, _error: &TaskError) {}
    /// The call begins or ceases to wait for its reply. It may cease several times.
    fn on_deferred(_cell: &TaskCell<Self>, _waits: bool) {}
    /// The call was cancelled after its start. Returns whether this has dealt with it.
    fn on_cancel(_cell: &Arc<TaskCell<Self>>) -> bool {
        false
    }
    /// See [`Task::outlasts_caller`].
    fn outlasts_caller(_cell: &TaskCell<Self>) -> bool {
        false
    }
    /// See [`Task::on_withdrawn`].
    fn on_withdrawn(_cell: &TaskCell<Self>) {}
    /// See [`Task::is_abandoned`].
    fn is_actor_ended(_cell: &TaskCell<Self>) -> bool {
        false
    }
    /// See [`Task::local_actor`].
    fn local_actor(_cell: &TaskCell<Self>) -> Option<Arc<dyn AnyActor>> {
        None
    }
    /// See [`Task::calls_before`].
    fn calls_before(_cell: &TaskCell<Self>) -> CallsBefore {
        CallsBefore::Each(Vec::new())
    }
    /// The caller of a method, if that is not the parent of the call.
    fn caller(_cell: &TaskCell<Self>) -> Option<TaskId> {
        None
    }
    /// Whether the call may run again after `error`.
    fn may_retry(cell: &TaskCell<Self>, error: Option<&TaskError>) -> bool;
}
