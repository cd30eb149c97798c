//! Requests between two drivers or workers, with one answer each.

use actinic_gcs::{ActorId, JobId, ObjectId};
use serde::{Deserialize, Serialize};

use super::{waits, ProcessId};

/// A query to the owner of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// A barrier: the owner first sends the existing values that were requested earlier, and then the answer.
    Ready,
    /// Why an object does not exist yet.
    Explain(ObjectId),
    /// Cancels the task that creates an object, and its child tasks.
    Cancel(ObjectId),
    /// Requests a reference to an actor of the receiver, if a handle to the actor exists.
    HoldActor {
        actor: ActorId,
        /// Whether the sender has sent a handle to another process.
        has_lent: bool,
    },
    /// Requests a reference to an actor of the receiver, if the actor lives. Pending calls keep it alive, even without a handle.
    FindActor(ActorId),
    /// What the process still does for a job. The second field is the step that the drain of the job's driver has reached.
    Work(JobId, Option<DrainStep>),
    /// To the host of an actor: whether the actor has ended there, or will.
    HasEnded(ActorId),
    /// As [`Query::Cancel`], but with the given mode instead of `Settle`.
    CancelAs(ObjectId, CancelMode),
    /// What a task or object waits for within the receiver. Sent only to a process whose [`WorkReport`] names at least one process.
    Waits(waits::Awaited),
    /// The driver is about to end. The receiving worker has this time to complete its work. The answer is the work that is left.
    LastCalls(std::time::Duration),
}

/// The time in which interrupted code can return, before it counts as stuck.
pub const GRACE: std::time::Duration = std::time::Duration::from_millis(500);

/// What a cancel does to a task that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelMode {
    /// The task is interrupted, and what it returns is its result.
    Interrupt,
    /// As `Interrupt`, but a function's result is `Cancelled` at once. A method still answers, which shows its effect on the actor.
    Settle,
    /// As `Settle`, but a method's result is `Cancelled` too. If a function does not end, its process is ended.
    Force,
}

/// The steps of `Runtime::drain` in which workers take part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainStep {
    /// Repeating timers and reminders stop, and subscriptions end.
    StopSources,
    /// Idle entities are passivated, while all hosts still accept the messages that the entities' hooks send.
    Passivate,
}

/// What a process still does for a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkReport {
    /// Whether a task or call has not ended.
    pub is_busy: bool,
    /// The number of tasks and calls that the process has submitted.
    pub submitted: u64,
    /// The other processes known to this process, including the one that asks. A process of another job names only itself. If that
    /// process's build may lack [`Query::Waits`], the list is empty.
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

/// The work of one process that is dropped when its job ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftWork {
    /// The unanswered calls to actors and entities that outlive the job.
    pub lasting: TaskCount,
    /// The other tasks and calls that have not ended.
    pub other: TaskCount,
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
    /// The reference that counts the actor's handles. The receiver must release this reference. `None` if the actor has no handle.
    HeldActor(Option<ObjectId>),
    Work(WorkReport),
    HasEnded(bool),
    Waits(Vec<(waits::WaitPoint, waits::WaitVertex)>),
    LastCalls(Box<LeftWork>),
}
