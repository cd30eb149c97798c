//! Proximal policy optimisation (Schulman et al., 2017), in the asynchronous form of the Ray paper (section 5.3.2).
//!
//! Simulation actors collect rollouts all the time. The driver takes those that are ready first, with `wait`, and gives each of these
//! actors its next call with the current model. So a slow or lost actor delays no update. A rollout carries the probabilities of its
//! actions, so the clipped objective also covers one from an earlier model.
//!
//! [`Sampler`] and [`Learner`] have the arithmetic without any actor.

mod learner;
mod model;
mod sampler;

use actinic::prelude::*;
use fastrand::Rng;
use serde::{Deserialize, Serialize};

pub use self::{
    learner::Learner,
    model::Model,
    sampler::{Rollout, Sampler},
};
use crate::{check_positive, gather::Gather, Algorithm, Iteration, Policy, Result};

/// The settings of PPO.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PpoSettings {
    /// The name of the environment.
    pub env: String,
    /// The seed of the first parameters and of all sampling. Timing also affects the result.
    pub seed: u64,
    /// The number of simulation actors.
    pub actors: usize,
    /// The instances of the environment in each actor.
    pub envs: usize,
    /// The steps of each instance in one rollout.
    pub horizon: usize,
    /// The rollouts in one update.
    pub rollouts: usize,
    /// The widths of the hidden layers, of the policy and of the value function.
    pub hidden: Vec<usize>,
    /// The passes over the samples of an update.
    pub epochs: usize,
    /// The samples in one gradient step.
    pub minibatch: usize,
    /// The learning rate of Adam.
    pub learning_rate: f32,
    /// The discount factor γ, up to 1.
    pub discount: f32,
    /// λ of generalised advantage estimation (Schulman et al., 2016), up to 1.
    pub lambda: f32,
    /// ε of the clipped objective.
    pub clip: f32,
    /// The factor of rewards. Choose it so that discounted returns are about 1 to 10.
    pub reward_scale: f32,
}

impl PpoSettings {
    /// Settings that solve the environment, if it is CartPole, Pendulum, Acrobot or Crane. For others, they are a start.
    #[must_use]
    pub fn for_env(env: &str) -> Self {
        let settings = Self {
            env: env.to_owned(),
            seed: 0,
            actors: 2,
            envs: 16,
            horizon: 32,
            rollouts: 2,
            hidden: vec![32, 32],
            epochs: 8,
            minibatch: 256,
            learning_rate: 2e-3,
            discount: 0.99,
            lambda: 0.9,
            clip: 0.2,
            reward_scale: 0.1,
        };
        match env {
            "Pendulum-v1" | "Crane-v0" => Self { horizon: 64, discount: 0.95, ..settings },
            _ => settings,
        }
    }

    fn check(&self) -> Result<()> {
        let Self { actors, envs, horizon, rollouts, epochs, minibatch, .. } = *self;
        let counts = [("actors", actors), ("envs", envs), ("horizon", horizon), ("rollouts", rollouts)];
        check_positive(&counts, &[("learning_rate", self.learning_rate), ("reward_scale", self.reward_scale)])?;
        check_positive(&[("epochs", epochs), ("minibatch", minibatch)], &[("clip", self.clip)])?;
        crate::check_fractions(&[("discount", self.discount), ("lambda", self.lambda)])
    }
}

/// A restart begins new episodes. The seed comes with each call, so they do not repeat earlier ones.
#[remote(max_restarts = -1, max_task_retries = 2)]
struct PpoSimulator {
    settings: PpoSettings,
    sampler: Option<Sampler>,
}

#[remote]
impl PpoSimulator {
    fn new(settings: PpoSettings) -> Self {
        Self { settings, sampler: None }
    }

    fn rollout(&mut self, model: Model, seed: u64) -> Result<Rollout> {
        let sampler = self.sampler.take().map_or_else(|| Sampler::new(&self.settings, seed), Ok)?;
        Ok(self.sampler.insert(sampler).sample(&model))
    }
}

/// PPO with its simulation actors. They end when it is dropped.
pub struct Ppo {
    settings: PpoSettings,
    learner: Learner,
    simulators: Gather<PpoSimulatorHandle, Rollout>,
}

impl Ppo {
    /// Creates the actors on the runtime of this thread. On a cluster, they are spread over the nodes.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: PpoSettings) -> Result<Self> {
        let learner = Learner::new(&settings)?;
        let actor =
            |_| PpoSimulator::options().scheduling_strategy(SchedulingStrategy::Spread).remote(settings.clone());
        Ok(Self { learner, simulators: Gather::new((0..settings.actors).map(actor).collect()), settings })
    }
}

impl Algorithm for Ppo {
    const NAME: &'static str = "PPO";
    type State = Learner;

    fn iterate(&mut self) -> Result<Iteration> {
        let (model, mut seeds) = (self.learner.model(), Rng::with_seed(!self.learner.seed()));
        let mut next = |_| self.simulators.next(|actor| actor.rollout(model.clone(), seeds.u64(..)));
        let rollouts = (0..self.settings.rollouts).map(&mut next).collect::<Result<Vec<_>, _>>()?;
        Ok(self.learner.update(&self.settings, &rollouts))
    }

    fn policy(&self) -> &Policy {
        &self.learner.model().policy
    }

    fn save(&self) -> Learner {
        self.learner.clone()
    }

    fn restore(&mut self, learner: Learner) {
        self.learner = learner;
    }
}
