//! The part of the wait graph that one process reports to another.

use actinic_gcs::{ObjectId, TaskId};
use serde::{Deserialize, Serialize};

use super::ProcessId;

/// What a task can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Awaited {
    Task(TaskId),
    Object(ObjectId),
}

/// A task in the process that runs it, or an object at its owner.
pub type WaitPoint = (Awaited, ProcessId);

/// Why a task has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hindrance {
    None,
    Arguments,
    Resources,
    Mailbox,
    Get,
    Await,
    /// The task waits in the mailbox of an actor. In that actor, a call on `&mut self` waits for an `async` call on `&self`.
    AsyncRead,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitVertex {
    /// The name of the task. Empty for an object, and for a task whose work is done by another task.
    pub name: String,
    pub hindrance: Hindrance,
    /// Whether all of `next` must end first. Otherwise one may suffice.
    pub needs_all: bool,
    pub next: Vec<WaitPoint>,
}
