//! Requests between two drivers or workers that are answered at once.

use actinic_gcs::{ActorId, JobId, ObjectId};
use serde::{Deserialize, Serialize};

use super::{waits, ProcessId};

/// A query to the owner of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// A barrier: the answer follows all existing values that were requested before.
    Ready,
    /// Why an object does not exist yet.
    Explain(ObjectId),
    /// Cancels the task that creates an object, and its child tasks.
    Cancel(ObjectId),
    /// Requests a reference to an actor of the receiver, if a handle to it exists.
    HoldActor {
        actor: ActorId,
        /// Whether the sender has sent a handle to another process.
        has_lent: bool,
    },
    /// Requests a reference to an actor of the receiver, if it lives. Pending calls are enough.
    FindActor(ActorId),
    /// What the process still does for a job, with the step that the drain of its driver has reached.
    Work(JobId, Option<DrainStep>),
    /// To the host of an actor: whether the actor has ended there, or will.
    HasEnded(ActorId),
    /// As [`Query::Cancel`], in another mode than its `Settle`.
    CancelAs(ObjectId, CancelMode),
    /// What a task or object waits for within the receiver. Only for processes of the same job.
    Waits(waits::Awaited),
}

/// What a cancel does to a task that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelMode {
    /// It is interrupted, and what it returns is its result.
    Interrupt,
    /// Also, the result of a function is `Cancelled` at once. The answer of a method tells what it has done to its actor.
    Settle,
    /// Also, a function that does not end loses its process, and the result of a method is `Cancelled`.
    Force,
}

/// The steps of `Runtime::drain` in which workers take part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainStep {
    /// Repeating timers and reminders stop, and subscriptions end.
    StopSources,
    /// Idle entities are passivated, while all hosts still take the messages of their hooks.
    Passivate,
}

/// What a process still does for a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkReport {
    /// Whether a task or call has not ended.
    pub is_busy: bool,
    /// The number of tasks and calls that it has submitted.
    pub submitted: u64,
    /// The other processes that it knows.
    pub known: Vec<ProcessId>,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryResult {
    /// All existing values that were requested before have been sent.
    Ready,
    /// Why the object does not exist yet.
    Explained(String),
    /// Whether there was a task to cancel.
    Cancelled(bool),
    /// The reference that counts the actor's handles, which the receiver must release. None if the actor has no handle.
    HeldActor(Option<ObjectId>),
    Work(WorkReport),
    HasEnded(bool),
    Waits(Vec<(waits::WaitPoint, waits::WaitVertex)>),
}
