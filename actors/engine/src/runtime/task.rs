//! The traits [`Task`] and [`Object`].
//!
//! Queues, waiters and the task graph use these traits for tasks and objects of any type. The typed arguments and results are in
//! the public crate. The part that all tasks have in common is the [`TaskHead`].

use std::{
    any::Any,
    sync::{atomic::AtomicU64, Arc},
};

use actinic_actors_base::error::TaskError;
use actinic_actors_wire::protocol::{ProcessId, RunTask, StreamCredit, WireValue};
use actinic_gcs::{ActorId, ObjectId, TaskId};

pub use super::task_head::{FunctionName, Grant, RunMark, TaskHead, TaskKind, TaskState};
use crate::runtime::{
    actor::AnyActor,
    engine::Engine,
    references::BorrowedRef,
    slot::{Waiter, WaiterKey},
    RemoteObject, WireForm,
};

/// Each recovery has its own range of attempt numbers, so that the children of each attempt have new ids.
pub const ATTEMPTS_OF_RECOVERY: u32 = 1 << 16;
/// An *heir* is a process that serves an object after the loss of its owner. Each heir has its own range of attempt numbers, too.
pub const ATTEMPTS_OF_HEIR: u32 = 1 << 10;

/// What a call does to the state of its actor, if it runs to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A function, a method on `&self`, or a method that must notice that its caller has left: one with a `Reply` or a stream.
    None,
    /// A method on `&mut self`. If it were interrupted, the state would stay half changed.
    InMemory,
    /// A method on `&mut self` of a durable entity. An interruption undoes it.
    Durable,
}

/// The number of runs before the attempt with this number. Each earlier range of a recovery or an heir counts as one run.
#[must_use]
pub fn runs_before(attempt: u32) -> u32 {
    let recoveries = attempt / ATTEMPTS_OF_RECOVERY;
    let within_recovery = attempt % ATTEMPTS_OF_RECOVERY;
    let heirs = within_recovery / ATTEMPTS_OF_HEIR;
    let retries = attempt % ATTEMPTS_OF_HEIR;
    recoveries + heirs + retries
}

/// Encodes the arguments of a task for another process.
pub trait TaskEncoder {
    /// Encodes a value.
    ///
    /// # Errors
    /// If the value contains something that cannot leave this process.
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError>;

    /// Encodes a reference in place of the value of a data edge. `None` if the value is needed.
    fn dependency(&self, _object: &Arc<dyn Object>) -> Option<Result<WireValue, TaskError>> {
        None
    }

    /// The process that is to run the task.
    fn receiver(&self) -> Option<ProcessId> {
        None
    }
}

/// The running calls of an actor that a waiting call waits for.
#[derive(Debug)]
pub enum CallsBefore {
    /// Each of them must end.
    Each(Vec<TaskId>),
    /// One of them must end.
    Any(Vec<TaskId>),
}

/// Sends a credit to the worker of a streaming task. It runs no user code.
pub type SendCredit = Arc<dyn Fn(StreamCredit) + Send + Sync>;

/// Sends the item with this index to the owner of a streaming task, with the hash of the item.
pub type SendItem = Arc<dyn Fn(u32, Arc<dyn Object>, u64) -> Result<(), TaskError> + Send + Sync>;

/// The stream of a task that does not run in the process of its consumer.
pub trait RemoteStream {
    /// At the owner: an attempt of the task was sent to a worker.
    fn on_sent(&self, send: SendCredit);
    /// At the owner: an item with this hash has arrived.
    fn on_item(&self, index: u32, value: WireForm, hash: u64);
    /// At the worker: a credit has arrived.
    fn on_credit(&self, credit: StreamCredit, send: SendItem);
    /// At the owner: an argument or an item cannot leave its process.
    fn mark_local(&self) {}
    /// Whether `mark_local` was called.
    fn is_local(&self) -> bool {
        false
    }
}

/// A task of any function.
pub trait Task: std::any::Any + Send + Sync {
    fn head(&self) -> &TaskHead;

    /// Executes the task. The caller has claimed it.
    fn execute(self: Arc<Self>, engine: &Arc<Engine>);

    /// Ends the task with `error` as the value of all its results.
    fn fail(&self, error: TaskError);

    /// Stores `error` in all results of a task that continues to run.
    fn fail_results(&self, _error: TaskError) {}

    /// Called when a call to another process gets no answer. The call fails, unless it has another route to its actor.
    fn on_unanswered(self: Arc<Self>, error: TaskError) {
        self.fail(error);
    }

    /// The actor to which the call is sent in place of its original actor.
    fn forwarded_to(&self) -> Option<ActorId> {
        None
    }

    /// How often a call may run again after a crash of its actor. The option of the method applies, or else the option of the actor.
    fn max_task_retries(&self) -> u32 {
        0
    }

    /// For the constructor of an actor: adds that actor's calls to the registry, if they have no entry there yet.
    fn list_calls(&self) {}

    /// The actor that has made this call. `None` unless the call is linked to its parent method lazily, when a thread waits for it.
    fn unlinked_caller(&self) -> Option<Arc<dyn AnyActor>> {
        None
    }

    /// Passes a received call to its actor.
    fn pass_to_actor(self: Arc<Self>) {}

    /// Drops the arguments of a task that needs them no longer.
    fn release_args(&self) {}

    /// Passes each object reference among the arguments to `visit`, if the task has not started.
    fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>));

    /// Runs the task on this thread if it has not started and may run here. Returns `false` if the caller must wait.
    fn help(self: Arc<Self>, engine: &Arc<Engine>) -> bool;

    /// The running calls that this task waits for, if it is a call of an actor.
    fn calls_before(&self) -> CallsBefore {
        CallsBefore::Each(Vec::new())
    }

    /// Whether this is a call or the constructor of an actor of this process that was killed, or has died otherwise. Also true for a
    /// task with a dropped stream.
    fn is_abandoned(&self) -> bool {
        false
    }

    /// The local actor to which this call or constructor belongs, even after the actor's death. `None` for some calls of entities.
    fn local_actor(&self) -> Option<Arc<dyn AnyActor>> {
        None
    }

    /// The inputs of a task that runs again from its lineage. They are not among its dependencies.
    fn recovered_inputs(&self) -> &[(ObjectId, WireForm)] {
        &[]
    }

    /// Explains why the task has not started, if its edges are not the reason.
    fn explain(&self) -> Option<String> {
        None
    }

    /// Wakes a suspended `async` task, so that it notices its cancellation. Also notifies a worker that runs or ran the task.
    fn nudge(self: Arc<Self>) {}

    fn change(&self) -> Change {
        Change::None
    }

    /// After [`TaskHead::withdraw`]: ends the call if it waits here, or notifies the process that has it.
    fn on_withdrawn(&self) {}

    /// Whether it is a call that answers by a `Reply`.
    fn has_reply(&self) -> bool {
        false
    }

    /// Whether it is a call from this process to a durable entity. Unlike a stored message, such a call is lost in a shutdown.
    fn is_durable_call(&self) -> bool {
        false
    }

    /// Whether a thread or a future waits for a result.
    fn is_awaited(&self) -> bool {
        false
    }

    /// Whether `async` code computes the results. The items of an iterator come from synchronous code. A call to a remote actor counts as
    /// `async` only if other calls can run beside it.
    fn is_async(&self) -> bool {
        false
    }

    /// Whether it is a call to a remote actor, and no other call of that actor runs beside it.
    fn is_exclusive(&self) -> bool {
        false
    }

    /// Whether the task is suspended until the consumer of its stream takes an item.
    fn is_paused(&self) -> bool {
        false
    }

    /// The stream, if the task returns one.
    fn stream(&self) -> Option<&dyn RemoteStream> {
        None
    }

    /// Whether tasks at workers wait for this one.
    fn is_urgent(&self) -> bool {
        false
    }

    /// Whether the task can run in another process.
    fn can_leave(&self) -> bool {
        false
    }

    /// Encodes the task for another process. `None` if it cannot leave this one.
    fn export(&self, _exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        None
    }

    /// Stores the results of a task that has run in another process. `_outcomes` has the results in order, or one error for all.
    fn settle(self: Arc<Self>, _engine: &Arc<Engine>, _outcomes: Vec<Result<WireForm, TaskError>>) {}
}

/// An object of any type.
pub trait Object: Send + Sync {
    fn id(&self) -> ObjectId;
    /// Whether there is a value or an error.
    fn is_ready(&self) -> bool;
    /// The error, if the object has one.
    fn error(&self) -> Option<TaskError>;
    /// As [`Object::error`]. For the result of a call, the error does not count as read.
    fn peek_error(&self) -> Option<TaskError> {
        self.error()
    }
    /// Registers a waiter. `None` if the object is ready.
    fn register(&self, waiter: Waiter) -> Option<WaiterKey>;
    /// Removes a waiter.
    fn unregister(&self, key: WaiterKey);
    /// The task that computes the object. `None` for a `put`.
    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>>;
    /// Cancels the children of the producer, if the producer has ended and the object no longer holds it.
    fn cancel_children(&self) {}
    /// The value in its wire form, or the error. `None` if the object is not ready, or cannot leave this process.
    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        None
    }
    /// The typed reference of the public API.
    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }
    /// The locator, if the value is large and in the memory of some node.
    fn remote(&self) -> Option<Arc<RemoteObject>> {
        None
    }
    /// The cell for the hash of the object's fingerprint, which is zero until the hash is known. `None` if the object always keeps its
    /// producer.
    fn kept_hash(&self) -> Option<&AtomicU64> {
        None
    }
    /// The reference, if another process owns the object.
    fn borrowed(&self) -> Option<Arc<BorrowedRef>> {
        None
    }
}
