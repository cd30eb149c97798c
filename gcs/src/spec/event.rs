//! Events: messages for operators. No decision depends on them, and old events are dropped.

use serde::{Deserialize, Serialize};

use crate::{ActorId, JobId, Millis, NodeId, ObjectId, PlacementGroupId, TaskId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The time, by the clock of the reporting node.
    pub at: Millis,
    /// The reporting node.
    pub node: NodeId,
    pub severity: Severity,
    /// What the event is about.
    pub subject: Subject,
    /// A short stable label, such as `NODE_DIED`.
    pub label: String,
    /// A message of one sentence.
    pub message: String,
}

/// The severity of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Normal operation.
    Info,
    /// Something was lost or delayed; the cluster recovers on its own.
    Warning,
    /// Something failed.
    Error,
}

impl Severity {
    /// The name of the severity in logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "INFO",
            Self::Warning => "WARNING",
            Self::Error => "ERROR",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    Cluster,
    Node(NodeId),
    Job(JobId),
    Task(TaskId),
    Actor(ActorId),
    Object(ObjectId),
    PlacementGroup(PlacementGroupId),
}
