//! The effects and errors of the supervision core.
//!
//! Invariant: after [`Effect::Dead`] no effect asks to stop, restart or notify that actor.

use std::{fmt, time::Duration};

use actinic_gcs::ActorId;
use serde::{Deserialize, Serialize};

use super::policy::Exit;

/// The id of a supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SupervisorId(pub u64);

impl SupervisorId {
    /// The root. It always exists, and supervises every actor without a supervisor of its own, one for one.
    pub const ROOT: Self = Self(0);
    /// The bits of an id below the index of its range.
    pub(super) const RANGE_BITS: u32 = 40;

    /// Whether the id is from a core with this [range](super::SupervisionCore::with_id_range).
    #[must_use]
    pub fn is_in_range(self, index: u32) -> bool {
        self.0 >> Self::RANGE_BITS << Self::RANGE_BITS == u64::from(index) << Self::RANGE_BITS
    }
}

impl fmt::Display for SupervisorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ROOT {
            f.write_str("the root supervisor")
        } else {
            write!(f, "supervisor {}", self.0)
        }
    }
}

/// Why an actor is dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// It ended, and its policy does not restart it after such an end.
    Ended,
    /// It failed more often than its limit allows.
    OverLimit,
    /// It was killed.
    Killed,
    /// It was stopped for the restart of its group, and its policy is `Never`.
    GroupRestart,
    /// Its supervisor, or one above it, was stopped.
    SupervisorStopped,
    /// Its supervisor, or one above it, has exceeded its restart limit and cannot be restarted.
    SupervisorFailed,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ended => "it ended and its policy does not restart it",
            Self::OverLimit => "it failed, and `max_restarts` allows no further restart",
            Self::Killed => "it was killed",
            Self::GroupRestart => "its group was restarted and its policy is to never restart",
            Self::SupervisorStopped => "its supervisor was stopped",
            Self::SupervisorFailed => "its supervisor failed more often than its restart limit allows",
        })
    }
}

/// What the shell must do, in the given order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Stop the actor, and report its end with `on_exit`, whatever it is.
    Stop { actor: ActorId },
    /// Start the actor again, and report `on_restarted`, or `on_exit` if that fails.
    Restart {
        actor: ActorId,
        /// The time at which the restart was due. It is not in the future.
        at: Duration,
    },
    /// The actor will not run again: answer its callers and drop its state.
    Dead {
        actor: ActorId,
        /// Why it is not restarted.
        cause: Cause,
        /// How it ended.
        exit: Exit,
    },
    /// Report the end of a life to another process ([`Role`](super::Role)).
    Report {
        actor: ActorId,
        exit: Exit,
        /// Whether it was stopped because of another actor.
        is_requested: bool,
    },
    /// Notify `watcher` of the death of `watched`. Once for each watch.
    Notify {
        /// The watcher. It may be on another node.
        watcher: ActorId,
        watched: ActorId,
        exit: Exit,
    },
    /// Notify `actor`, which traps exits, that a linked actor failed or was stopped.
    LinkFailed {
        /// The actor to notify.
        actor: ActorId,
        failed: ActorId,
        /// How the first actor in the chain of links ended.
        exit: Exit,
    },
    /// A supervisor has exceeded its limit and failed its parent. For logs and events.
    Escalated {
        supervisor: SupervisorId,
        /// The parent, which treats it as a failed child.
        parent: SupervisorId,
    },
    /// A supervisor directly below the root has exceeded its limit and is not restarted. Its actors are being stopped for ever.
    SupervisorFailed { supervisor: SupervisorId },
    /// A stopped supervisor has no children left and is removed. The root is closed instead.
    SupervisorGone { supervisor: SupervisorId },
    /// Call `on_timer` at or soon after `at`. Only the latest request counts. Additional calls are harmless.
    SetTimer {
        /// The time, on the clock of `now`.
        at: Duration,
    },
}

/// Why a request was refused. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SupervisionError {
    /// The actor was never added, or its death is no longer remembered.
    #[error("no actor {0} is supervised here")]
    UnknownActor(ActorId),
    /// The actor is dead.
    #[error("actor {0} is dead")]
    DeadActor(ActorId),
    /// An actor with this id is supervised already.
    #[error("actor {0} is supervised already")]
    AlreadySupervised(ActorId),
    /// The actor is not dead, so it cannot be removed.
    #[error("actor {0} is alive")]
    StillAlive(ActorId),
    /// An actor cannot be linked to itself, or watch itself.
    #[error("actor {0} cannot be linked to itself, or watch itself")]
    SameActor(ActorId),
    /// The supervisor does not exist.
    #[error("there is no {0}")]
    UnknownSupervisor(SupervisorId),
    /// The supervisor is being stopped and accepts no children.
    #[error("{0} is being stopped")]
    Closing(SupervisorId),
    /// The tree has its maximum depth.
    #[error("a supervision tree may be {max} deep, and {parent} is the last level")]
    TooDeep {
        /// The supervisor on the last level.
        parent: SupervisorId,
        /// The maximum number of levels.
        max: usize,
    },
}

crate::debug_as_sentence!(SupervisionError);
