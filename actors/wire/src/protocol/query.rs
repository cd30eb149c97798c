//! Requests between two drivers or workers, with one answer each.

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
    /// What a task or object waits for within the receiver. Only for a process with a [`WorkReport`] that names any process.
    Waits(waits::Awaited),
    /// The driver returns. Its worker delivers the calls to actors and entities that outlive the job, and reports what is left.
    LastCalls,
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
    /// The other processes that it knows, including the one that asks. A process of another job names only itself. A build of
    /// another job that may lack [`Query::Waits`] names none.
    pub known: Vec<ProcessId>,
}

/// A number of tasks or calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCount {
    pub count: u64,
    /// The name of one of them.
    pub example: String,
}

impl TaskCount {
    pub fn add(&mut self, other: Self) {
        if self.count == 0 {
            self.example = other.example;
        }
        self.count = self.count.saturating_add(other.count);
    }
}

/// The work of one process that the end of its job drops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftWork {
    /// The unanswered calls to actors and entities that outlive the job.
    pub lasting: TaskCount,
    /// The other tasks and calls that have not started.
    pub unstarted: TaskCount,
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
    LastCalls(Box<LeftWork>),
}
