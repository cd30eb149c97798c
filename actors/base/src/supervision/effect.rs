//! The effects of the supervision core, and its refusals as errors with the ids of actors.

pub use actinic_actors_supervision::effect::{Cause, Effect, SupervisorId};
use actinic_actors_supervision::Refusal;
use actinic_gcs::ActorId;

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

impl From<Refusal> for SupervisionError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::UnknownActor(actor) => Self::UnknownActor(ActorId(actor.0)),
            Refusal::DeadActor(actor) => Self::DeadActor(ActorId(actor.0)),
            Refusal::AlreadySupervised(actor) => Self::AlreadySupervised(ActorId(actor.0)),
            Refusal::StillAlive(actor) => Self::StillAlive(ActorId(actor.0)),
            Refusal::SameActor(actor) => Self::SameActor(ActorId(actor.0)),
            Refusal::UnknownSupervisor(supervisor) => Self::UnknownSupervisor(supervisor),
            Refusal::Closing(supervisor) => Self::Closing(supervisor),
            Refusal::TooDeep { parent, max } => Self::TooDeep { parent, max },
        }
    }
}
