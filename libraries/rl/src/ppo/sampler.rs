//! Rollouts. They have raw observations and rewards, so the learner applies its current normalisation and value function.

use actinic::data::bulk;
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{model::Distribution, Model, PpoSettings};
use crate::{
    env::{Envs, Observations},
    Result,
};

/// How an episode has ended.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum End {
    Terminated,
    /// The field is the episode's row in [`Rollout::final_observations`].
    Truncated(usize),
}

/// The samples of one rollout, ordered by step, then by instance.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rollout {
    pub(super) instances: usize,
    /// The observations before each step, followed by the observations after the last step.
    pub(super) observations: Observations,
    /// Whether each action is allowed at each sample. Empty if all actions are allowed.
    pub(super) masks: Vec<bool>,
    #[serde(with = "bulk")]
    pub(super) actions: Vec<f32>,
    #[serde(with = "bulk")]
    pub(super) log_probabilities: Vec<f32>,
    #[serde(with = "bulk")]
    pub(super) rewards: Vec<f32>,
    /// The discounted sum of the episode's rewards so far.
    #[serde(with = "bulk")]
    pub(super) discounted: Vec<f32>,
    /// The samples with which an episode has ended, in their order.
    pub(super) ends: Vec<(usize, End)>,
    pub(super) final_observations: Observations,
    /// The returns of the episodes that have ended.
    pub(super) returns: Vec<f32>,
    /// The values that a module of PyTorch has computed during the rollout. Otherwise the learner computes them.
    #[serde(default)]
    pub(super) values: Option<Values>,
}

/// The outputs of the value function for a rollout.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Values {
    /// The values before each step, followed by the values after the last step.
    #[serde(with = "bulk")]
    pub(super) steps: Vec<f32>,
    /// The values of the final observations.
    #[serde(with = "bulk")]
    pub(super) finals: Vec<f32>,
}

impl Rollout {
    pub(super) fn observe(&mut self, envs: &Envs) {
        self.observations.append(envs.observations(), 0..envs.observations().len());
    }
}

/// Plays an environment with a [`Model`], and records the steps as rollouts. [`Learner`](super::Learner) has an example.
///
/// Its episodes continue from one rollout to the next.
pub struct Sampler {
    horizon: usize,
    discount: f32,
    pub(super) envs: Envs,
    /// The discounted sum of the rewards of each running episode.
    discounted: Vec<f32>,
    rng: Rng,
}

impl Sampler {
    /// Creates the instances of the environment.
    ///
    /// # Errors
    /// If a setting is invalid, or the environment fails.
    pub fn new(settings: &PpoSettings, seed: u64) -> Result<Self> {
        settings.check()?;
        let PpoSettings { horizon, discount, envs: instances, .. } = *settings;
        let mut rng = Rng::with_seed(seed);
        let envs = Envs::new(&settings.env, instances, rng.u64(..))?;
        Ok(Self { horizon, discount, envs, discounted: vec![0.0; instances], rng })
    }

    /// Runs each instance for `horizon` steps.
    ///
    /// # Panics
    /// If [`Self::try_sample`] fails, which cannot happen with an [`Env`](crate::env::Env) and a perceptron.
    pub fn sample(&mut self, model: &Model) -> Rollout {
        self.try_sample(model).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs each instance for `horizon` steps.
    ///
    /// # Errors
    /// If the environment or the network fails. After an error, create another sampler.
    pub fn try_sample(&mut self, model: &Model) -> Result<Rollout> {
        let mut rollout = self.play(model, |envs, rollout| {
            rollout.observe(envs);
            model.policy.outputs_in(envs)
        })?;
        rollout.observe(&self.envs);
        Ok(rollout)
    }

    /// Runs each instance for `horizon` steps, and records all but the observations before each step. `outputs_in` returns the outputs
    /// of the policy for the current observations, with their masks applied.
    pub(super) fn play(
        &mut self,
        model: &Model,
        mut outputs_in: impl FnMut(&Envs, &mut Rollout) -> Result<Vec<f32>>,
    ) -> Result<Rollout> {
        let distribution = model.distribution();
        let mut rollout = Rollout { instances: self.envs.count(), ..Rollout::default() };
        for _ in 0..self.horizon {
            let outputs = outputs_in(&self.envs, &mut rollout)?;
            let actions = self.draw(outputs, &distribution, &mut rollout);
            self.envs.step(&model.policy.bound(actions))?;
            self.record_step(&mut rollout);
        }
        Ok(rollout)
    }

    /// Draws an action for each instance, and records the actions in `rollout`.
    fn draw(&mut self, mut outputs: Vec<f32>, distribution: &Distribution, rollout: &mut Rollout) -> Vec<f32> {
        let step_start = rollout.actions.len();
        let choices = outputs.len() / rollout.instances;
        if let Some(masks) = self.envs.action_masks() {
            // Earlier steps without masks allow all actions.
            rollout.masks.resize(rollout.rewards.len() * choices, true);
            rollout.masks.extend(masks);
        }
        for row in outputs.chunks_exact_mut(choices) {
            let action_start = rollout.actions.len();
            distribution.draw(row, &mut self.rng, &mut rollout.actions);
            let action = &rollout.actions[action_start..];
            rollout.log_probabilities.push(distribution.log_probability(row, action));
        }
        rollout.actions[step_start..].to_vec()
    }

    fn record_step(&mut self, rollout: &mut Rollout) {
        let step = self.envs.last();
        let width = self.envs.spaces().width();
        let first_sample = rollout.rewards.len();
        for (sum, reward) in self.discounted.iter_mut().zip(&step.rewards) {
            *sum = self.discount * *sum + reward;
        }
        rollout.rewards.extend(&step.rewards);
        rollout.discounted.extend(&self.discounted);
        for (row, episode) in self.envs.episodes().iter().enumerate() {
            let end = if step.terminated[episode.index] {
                End::Terminated
            } else {
                let final_row = rollout.final_observations.len() / width;
                let start = row * width;
                rollout.final_observations.append(&step.final_observations, start..start + width);
                End::Truncated(final_row)
            };
            rollout.ends.push((first_sample + episode.index, end));
            rollout.returns.push(episode.total_reward);
            self.discounted[episode.index] = 0.0;
        }
    }
}
