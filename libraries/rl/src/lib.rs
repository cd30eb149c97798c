//! Reinforcement learning on Actinic: simulation and training in one program.
//!
//! An *environment* simulates a task, and rewards each action. An [`Algorithm`] plays the environment in many actors, and learns a
//! [`Policy`]: a network that chooses an action for each observation. The sum of an episode's rewards is its *return*.
//! Build with `--release`, since learning is slow without optimisation.
//!
//! | module | contents |
//! |---|---|
//! | [`env`](mod@env) | vectorised environments; Gymnasium's classic control problems; your own |
//! | [`ppo`], [`es`], [`dqn`] | the algorithms, each with its actors |
//! | [`network`] | perceptrons, convolutions, modules of PyTorch and your own networks for PPO |
//! | [`Training`] | runs an algorithm: evaluation, progress, learning curves, checkpoints |
//! | [`simulation`] | rollouts as tasks, in rounds or asynchronously (Table 4 of the Ray paper) |
//!
//! # Examples
//!
//! This program learns to balance a pole on a cart, and then uses the policy:
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_rl::{ppo::{Ppo, PpoSettings}, Training};
//!
//! let _rt = Runtime::init()?;
//! let mut ppo = Ppo::new(PpoSettings::for_env("CartPole-v1"))?;
//! let outcome = Training::until(475.0).run(&mut ppo, |point| println!("{point}"))?;
//! assert!(outcome.is_solved);
//! let push = outcome.policy.act_once(&[0.0, 0.0, 0.1, 0.5])?; // the pole falls to the right
//! assert_eq!(push, [1.0]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod dqn;
pub mod env;
pub mod es;
mod evaluation;
mod file;
mod gather;
mod name;
pub mod network;
mod policy;
pub mod ppo;
pub mod simulation;
mod training;

use std::path::PathBuf;

pub use fastrand::Rng;
#[doc(hidden)]
pub use inventory;

pub use self::{
    name::with_settings,
    policy::Policy,
    training::{Algorithm, Curve, Iteration, Metrics, Outcome, Point, Training},
};

/// An error of this crate.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No environment is registered with this name.
    #[error("there is no environment `{name}`; there are {known:?}, and `register_env!` adds others")]
    UnknownEnv {
        /// The requested name.
        name: String,
        /// The registered names.
        known: Vec<&'static str>,
    },
    /// An environment has returned an error, or a result of a wrong size.
    #[error("the environment {name} has failed: {}", with_causes(&**reason))]
    Env {
        /// Its name.
        name: String,
        /// Its error.
        reason: Failure,
    },
    /// A [network] cannot be created, or has returned an error or a result of a wrong size.
    #[error("the network has failed: {}", with_causes(&**.0))]
    Network(Failure),
    /// A setting or an argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A parameter or a return is not finite.
    #[error("the training has diverged after {0} steps; check that observations and rewards are finite, or lower the learning rate")]
    Diverged(u64),
    /// A checkpoint or a curve cannot be read or written.
    #[error("cannot use {}: {reason}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A task or an actor has failed.
    #[error(transparent)]
    Task(#[from] actinic::TaskError),
}

/// Prints the `Display` message, since `main` prints a returned error with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

// A web client sees why a served policy refuses its observation.
actinic::public_error!(Error, |error| matches!(error, Error::Invalid(_)));

/// Any error of an environment or a network.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Checks named settings: counts must be at least 1, and rates finite and above 0.
fn check_positive(counts: &[(&str, usize)], rates: &[(&str, f32)]) -> Result<()> {
    let counts = counts.iter().map(|(name, count)| (*name, *count as f32));
    for (name, value) in counts.chain(rates.iter().copied()) {
        let is_positive = value > 0.0 && value.is_finite();
        if !is_positive {
            return Err(Error::Invalid(format!("the setting `{name}` is {value}; it must be positive")));
        }
    }
    Ok(())
}

/// Checks that named settings are from 0 to 1.
fn check_fractions(fractions: &[(&str, f32)]) -> Result<()> {
    match fractions.iter().find(|(_, value)| !(0.0..=1.0).contains(value)) {
        Some((name, value)) => Err(Error::Invalid(format!("the setting `{name}` is {value}; it must be from 0 to 1"))),
        None => Ok(()),
    }
}

/// The message of an error, followed by the messages of its causes, such as the traceback of a Python exception.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
