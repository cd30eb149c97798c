//! Records of the control store: tasks, actors, nodes, jobs, objects, placement groups and events.
//!
//! A record defines its allowed state transitions. [`crate::tables`] stores the records. Each record is encoded with its version
//! ([`crate::record`]).

mod actor;
mod event;
mod group;
mod job;
mod node;
mod object;
mod task;

use serde::{Deserialize, Serialize};

pub use actor::{
    ActorDeath, ActorInfo, ActorLocation, ActorSpec, ActorState, CallEntry, CallLogHead, Checkpoint, CheckpointState,
    Lifetime, OverflowPolicy,
};
pub use event::{Event, Severity, Subject};
pub use group::{PlacementGroupInfo, PlacementGroupSpec, PlacementGroupState, PlacementStrategy};
pub use job::{Executable, FunctionInfo, FunctionKind, JobInfo, JobOutcome, JobSpec, JobState};
pub use node::{LabelMatch, LabelSelector, NodeDeath, NodeInfo, NodeSpec, NodeState};
pub use object::{ObjectInfo, Owner};
pub use task::{SchedulingStrategy, TaskArg, TaskKind, TaskSpec};

/// A limit on a number of repetitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Limit {
    /// At most this many times. Zero means never.
    AtMost(u32),
    /// No limit (Ray's `-1`).
    Unlimited,
}

impl Limit {
    /// Never.
    pub const NEVER: Self = Self::AtMost(0);

    /// Whether another repetition is allowed after `done` repetitions.
    #[must_use]
    pub fn allows(self, done: u32) -> bool {
        match self {
            Self::AtMost(max) => done < max,
            Self::Unlimited => true,
        }
    }
}

crate::record::records! {
    TaskSpec = "task spec",
    ActorSpec = "actor spec",
    ActorInfo = "actor",
    Checkpoint = "checkpoint",
    CallEntry = "call log entry",
    CallLogHead = "call log head",
    NodeInfo = "node",
    JobInfo = "job",
    FunctionInfo = "function",
    ObjectInfo = "object",
    PlacementGroupInfo = "placement group",
    Event = "event",
}
