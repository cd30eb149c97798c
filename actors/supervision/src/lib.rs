//! Supervision of actors: restarts, supervision trees, links and watches. The engine and `actinic-supervise` both use this crate.
//!
//! [`SupervisionCore`] is a deterministic state machine. The shell reports events (`on_exit`, `on_restarted`, `on_timer`) and
//! carries out the returned [`Effect`]s. Time is an argument, and jitter is a function of seed, actor and attempt.
//!
//! The model is that of Erlang/OTP: restart strategies, intensity, escalation, links and monitors. One difference comes from Ray:
//! an actor keeps its id through restarts. So links and watches survive a restart, and a watcher is notified only of the final
//! death.
//!
//! ```text
//!              on_exit                     all stopped, back-off over        on_restarted
//!   Running ───────────► Waiting/Stopped ───────────────────────────► Starting ─────────► Running
//!      │  Stop                ▲                                          │ on_exit: counts as a failure again
//!      └──────► Stopping ─────┤
//!                             └──► Dead (final: no later effect names the actor)
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod core;
pub mod effect;
mod links;
pub mod policy;
mod record;
mod restart;
mod stop;
mod tree;

#[cfg(test)]
mod tests;

pub use self::{
    core::SupervisionCore,
    effect::{Cause, Effect, MemberId, Refusal, SupervisorId},
    policy::{ActorSpec, Backoff, Exit, RestartLimit, RestartPolicy, Role, Strategy, SupervisorSpec},
    record::{RestartCounter, RestartStreak},
};
