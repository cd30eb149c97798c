//! Supervision of actors: the core of `actinic-actors-supervision`, the phases of an actor's life, and dead letters.

pub mod dead_letters;
pub mod effect;
pub mod life;

pub use actinic_actors_supervision::{
    core, policy, ActorSpec, Backoff, Exit, MemberId, Refusal, RestartCounter, RestartLimit, RestartPolicy,
    RestartStreak, Role, Strategy, SupervisionCore, SupervisorSpec,
};

pub use self::{
    dead_letters::{DeadLetter, DeadLetterReason, DeadLetters},
    effect::{Cause, Effect, SupervisionError, SupervisorId},
};
