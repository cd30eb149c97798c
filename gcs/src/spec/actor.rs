//! Actors: specification, state machine (Ray's), checkpoints and call log.
//!
//! Invariants:
//! - [`ActorState::Dead`] is final.
//! - The incarnation is the number of restarts, so it only grows. Writes of an older incarnation are refused.

mod layouts;

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Limit;
use crate::{ActorId, FunctionId, JobId, Millis, NodeId, ObjectId, ResourceSet, TaskId, WorkerId};

/// The specification of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ActorSpec {
    /// The id, derived from the creation task.
    pub id: ActorId,
    /// The constructor.
    pub class: FunctionId,
    /// The name of the class, for display.
    pub class_name: Arc<str>,
    /// The task that runs the constructor. Its arguments are in the lineage.
    pub creation_task: TaskId,
    /// The name by which other jobs and tasks find the actor. Unique among the living actors of its namespace.
    pub name: Option<Arc<str>>,
    pub namespace: Arc<str>,
    /// How long the actor lives if it is not killed.
    pub lifetime: Lifetime,
    /// The maximum number of restarts.
    pub max_restarts: Limit,
    /// How often a call may be retried after a restart.
    pub max_task_retries: Limit,
    /// The maximum number of concurrent calls, in all concurrency groups together.
    pub max_concurrency: u32,
    /// The maximum number of waiting calls.
    pub max_pending_calls: Limit,
    /// What happens to calls beyond `max_pending_calls`.
    pub overflow: OverflowPolicy,
    /// The number of calls between two checkpoints. `None` if there are no checkpoints.
    pub checkpoint_every: Option<u32>,
    /// The resources that the actor reserves for its life.
    pub resources: ResourceSet,
    /// The process that created and manages the actor. `None` in an embedded runtime.
    pub owner: Option<ActorLocation>,
}

/// What happens to a call if the mailbox of the actor is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OverflowPolicy {
    /// The call fails at once with `PendingCallsLimitExceeded`, and can safely be retried.
    #[default]
    Fail,
    /// The oldest waiting call fails and becomes a dead letter. The new call is accepted.
    DropOldest,
    /// The caller waits up to this time. Then the call fails.
    ///
    /// On a cluster, each process limits its own unanswered calls. The limit is `max_pending_calls` plus the number of calls that can
    /// run at once. So the mailbox can hold that many calls from each process.
    Block(Duration),
}

/// How long an actor or placement group lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until its job ends, or no reference to it is left.
    Job(JobId),
    /// Until it is killed.
    Detached,
}

/// The state of an actor.
///
/// | from | to |
/// |---|---|
/// | `DependenciesUnready` | `PendingCreation`, `Dead` |
/// | `PendingCreation` | `Alive`, `Restarting` (its node was lost during the start), `Dead` |
/// | `Alive` | `Restarting`, `Dead` |
/// | `Restarting` | `Alive`, `Restarting` (lost again during the start), `Dead` |
/// | `Dead` | nothing |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ActorState {
    /// The constructor waits for arguments.
    DependenciesUnready,
    /// The constructor waits for resources, or runs.
    PendingCreation,
    /// The actor accepts calls.
    Alive,
    /// The actor was lost and is being restarted.
    Restarting,
    /// The actor never accepts calls again.
    Dead,
}

impl ActorState {
    /// Every state.
    pub const ALL: [Self; 5] =
        [Self::DependenciesUnready, Self::PendingCreation, Self::Alive, Self::Restarting, Self::Dead];

    /// The states that may follow this one.
    #[must_use]
    pub fn successors(self) -> &'static [Self] {
        match self {
            Self::DependenciesUnready => &[Self::PendingCreation, Self::Dead],
            Self::PendingCreation => &[Self::Alive, Self::Restarting, Self::Dead],
            Self::Alive => &[Self::Restarting, Self::Dead],
            Self::Restarting => &[Self::Alive, Self::Restarting, Self::Dead],
            Self::Dead => &[],
        }
    }

    /// Whether `next` may follow this state.
    #[must_use]
    pub fn may_become(self, next: Self) -> bool {
        self.successors().contains(&next)
    }
}

impl fmt::Display for ActorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DependenciesUnready => "DEPENDENCIES_UNREADY",
            Self::PendingCreation => "PENDING_CREATION",
            Self::Alive => "ALIVE",
            Self::Restarting => "RESTARTING",
            Self::Dead => "DEAD",
        })
    }
}

/// Why an actor is dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ActorDeath {
    /// The actor was killed.
    Killed,
    /// The actor stopped itself.
    Exited,
    /// No reference to the actor was left.
    OutOfScope,
    /// The job ended.
    JobFinished,
    /// The managing node was lost.
    OwnerDied,
    /// The constructor failed.
    CreationFailed {
        /// The error of the constructor.
        message: String,
    },
    /// The actor failed and has no restarts left.
    RestartsSpent {
        /// The last failure.
        message: String,
    },
}

/// The worker that runs an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActorLocation {
    pub node: NodeId,
    pub worker: WorkerId,
}

/// The row of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorInfo {
    pub spec: ActorSpec,
    /// The current state.
    pub state: ActorState,
    /// The number of restarts. Writes of an earlier incarnation are refused.
    pub incarnation: u32,
    /// The worker that runs the actor, while it is alive.
    pub location: Option<ActorLocation>,
    /// The cause of death, if the actor is dead.
    pub death: Option<ActorDeath>,
    /// The start of the current state.
    pub since: Millis,
}

/// One executed call in the log of an actor. The log is in order of execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallEntry {
    /// The call. Its specification is in the lineage.
    pub task: TaskId,
    /// The task or driver that made the call.
    pub caller: TaskId,
    /// The number of the call among the caller's calls to this actor.
    pub sequence: u64,
}

/// The bounds of an actor's call log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallLogHead {
    /// The position of the first entry.
    pub first: u64,
    /// The position of the next entry.
    pub next: u64,
    /// The newest incarnation that has opened the log.
    pub incarnation: u32,
}

/// The state of an actor after all calls before position `through` of its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The log position of the first call that the state does not include.
    pub through: u64,
    pub state: CheckpointState,
    /// The time of the checkpoint.
    pub at: Millis,
}

/// Where the state of a checkpoint is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckpointState {
    /// In the record itself.
    Inline(Bytes),
    /// In an object.
    Object(ObjectId),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_but_dead_can_die() {
        for state in ActorState::ALL {
            assert_eq!(state.may_become(ActorState::Dead), state != ActorState::Dead, "{state}");
        }
    }

    #[test]
    fn nothing_follows_death() {
        assert!(ActorState::ALL.into_iter().all(|next| !ActorState::Dead.may_become(next)));
    }

    #[test]
    fn an_actor_is_alive_only_after_it_was_pending_or_restarting() {
        let predecessors: Vec<_> =
            ActorState::ALL.into_iter().filter(|state| state.may_become(ActorState::Alive)).collect();
        assert_eq!(predecessors, [ActorState::PendingCreation, ActorState::Restarting]);
    }
}
