//! The traits through which a call uses its route to an entity. The module `entity` implements them.

use std::{any::Any, sync::Arc};

use actinic_actors::{
    error::TaskError,
    protocol::RunTask,
    runtime::{
        actor::{cell::StateRef, ActorCell, AnyState, Ran},
        engine::Engine,
        task::{TaskEncoder, TaskHead},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};
use futures::future::BoxFuture;

use super::cell::AnyCall;
use crate::task::task_cell::{AnyValue, Given};

/// The route of a call to an entity that is active in this process.
pub(crate) trait AttemptRoute: Any + Send + Sync {
    fn actor(&self) -> &Arc<ActorCell>;
    fn is_durable(&self) -> bool;
    /// Whether the call comes from a stored message or from a client's request, and not directly from a handle.
    fn is_received(&self) -> bool;
    fn on_error(&self, error: &TaskError);
    /// Runs a synchronous method.
    fn run(&self, call: Arc<dyn AnyCall>, state: StateRef<'_>) -> Ran;
    fn start(&self, call: Arc<dyn AnyCall>, state: Arc<dyn AnyState>) -> BoxFuture<'static, ()>;
    /// The `Reply` of the call was sent.
    fn on_reply(&self, call: Arc<dyn AnyCall>, engine: &Arc<Engine>, given: Given<AnyValue>);
}

/// The route of a call that goes to the entity's host.
pub(crate) trait HostRoute: Any + Send + Sync {
    fn is_durable(&self) -> bool;
    /// The host to which the call was sent directly, as long as the call has no outcome.
    fn direct_host(&self) -> Option<ActorId>;
    /// Sends the ready calls at the front of `caller`'s queue, on a worker thread.
    fn send_ready(&self, caller: TaskId);
    /// Encodes a direct call.
    fn export(&self, call: &dyn AnyCall, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>>;
    fn on_answer(&self, call: &Arc<dyn AnyCall>, engine: &Engine, outcomes: Vec<Result<WireForm, TaskError>>);
    fn on_unanswered(&self, call: &Arc<dyn AnyCall>, error: TaskError);
    fn on_withdrawn(&self);
    /// Returns whether the route has handled the cancel.
    fn on_cancel(&self, call: &dyn AnyCall) -> bool;
}

/// The route of a call that waits while its entity moves to this host.
pub(crate) trait ParkedRoute: Send + Sync {
    fn on_cancel(&self, call: &TaskHead);
}
