//! The effects and errors of the supervision core.
//!
//! Invariant: after [`Effect::Dead`] no effect asks to stop, restart or notify that actor.

use std::{fmt, time::Duration};

use super::policy::Exit;

/// The id of an actor in a tree. It has the alignment of a `u64`, since the tables have an entry for each actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(C, packed(8))]
pub struct MemberId(pub u128);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0;
        write!(f, "{number:032x}")
    }
}

/// The id of a supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct SupervisorId(pub u64);

impl SupervisorId {
    /// The root. It always exists, and supervises every actor without a supervisor of its own, one for one.
    pub const ROOT: Self = Self(0);
    /// The number of low bits of an id. The bits above them hold the index of the id's range.
    pub(super) const RANGE_BITS: u32 = 40;

    /// Whether the id is from a core with this [range](super::SupervisionCore::with_id_range).
    #[must_use]
    pub fn is_in_range(self, index: u32) -> bool {
        let own_range_start = (self.0 >> Self::RANGE_BITS) << Self::RANGE_BITS;
        let range_start = u64::from(index) << Self::RANGE_BITS;
        own_range_start == range_start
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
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
    /// Stop the actor, and report its end with `on_exit`, however it ends.
    Stop { actor: MemberId },
    /// Start the actor again, and report `on_restarted`, or `on_exit` if that fails.
    Restart {
        actor: MemberId,
        /// The time at which the restart was due. It is not in the future.
        at: Duration,
    },
    /// The actor will not run again: answer its callers and drop its state.
    Dead {
        actor: MemberId,
        /// Why it is not restarted.
        cause: Cause,
        /// How it ended.
        exit: Exit,
    },
    /// Report the end of a life to another process ([`Role`](super::Role)).
    Report {
        actor: MemberId,
        exit: Exit,
        /// Whether the actor was stopped because of another actor.
        is_requested: bool,
    },
    /// Notify `watcher` of the death of `watched`. Once for each watch.
    Notify {
        /// The watcher. It may be on another node.
        watcher: MemberId,
        watched: MemberId,
        exit: Exit,
    },
    /// Notify `actor`, which traps exits, that a linked actor failed or was stopped.
    LinkFailed {
        /// The actor to notify.
        actor: MemberId,
        failed: MemberId,
        /// How the first actor in the chain of links ended.
        exit: Exit,
    },
    /// A supervisor has exceeded its limit, and its failure has passed to its parent. For logs and events.
    Escalated {
        supervisor: SupervisorId,
        /// The parent, which treats `supervisor` as a failed child.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The actor was never added, or its death is no longer remembered.
    UnknownActor(MemberId),
    /// The actor is dead.
    DeadActor(MemberId),
    /// An actor with this id is supervised already.
    AlreadySupervised(MemberId),
    /// The actor is not dead, so it cannot be removed.
    StillAlive(MemberId),
    /// An actor cannot be linked to itself, or watch itself.
    SameActor(MemberId),
    /// The supervisor does not exist.
    UnknownSupervisor(SupervisorId),
    /// The supervisor is being stopped and accepts no children.
    Closing(SupervisorId),
    /// The tree has its maximum depth.
    TooDeep {
        /// The supervisor on the last level.
        parent: SupervisorId,
        /// The maximum number of levels.
        max: usize,
    },
}
