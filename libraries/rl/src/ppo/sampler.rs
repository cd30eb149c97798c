//! Rollouts, with generalised advantage estimation.

use actinic::data::bulk;
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{Model, PpoSettings};
use crate::{
    env::{ActionSpace, VectorEnv},
    Result,
};

/// The samples of one rollout, ordered by step, then by instance.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rollout {
    #[serde(with = "bulk")]
    pub(super) features: Vec<f32>,
    #[serde(with = "bulk")]
    pub(super) actions: Vec<f32>,
    #[serde(with = "bulk")]
    pub(super) log_probabilities: Vec<f32>,
    #[serde(with = "bulk")]
    pub(super) advantages: Vec<f32>,
    /// The targets of the value function.
    #[serde(with = "bulk")]
    pub(super) targets: Vec<f32>,
    /// The returns of the episodes that have ended.
    pub(super) returns: Vec<f32>,
}

/// Instances of an environment that continue from one rollout to the next.
pub struct Sampler {
    settings: PpoSettings,
    envs: VectorEnv,
    rng: Rng,
}

impl Sampler {
    /// Creates the instances.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: &PpoSettings, seed: u64) -> Result<Self> {
        settings.check()?;
        let mut rng = Rng::with_seed(seed);
        Ok(Self { settings: settings.clone(), envs: VectorEnv::new(&settings.env, settings.envs, rng.u64(..))?, rng })
    }

    /// Runs each instance for `horizon` steps.
    pub fn sample(&mut self, model: &Model) -> Rollout {
        let PpoSettings { horizon, envs: count, discount, lambda, reward_scale, .. } = self.settings;
        let (mut rollout, mut values, mut rewards, mut ends) = (Rollout::default(), Vec::new(), Vec::new(), Vec::new());
        for step in 0..horizon {
            values.extend(self.act(model, &mut rollout));
            rewards.extend(self.envs.rewards().iter().map(|reward| reward * reward_scale));
            ends.resize(rewards.len(), false);
            let last_values = model.values(model.policy.features(self.envs.final_observations()).view());
            for (episode, value) in self.envs.episodes().iter().zip(last_values) {
                // A truncated episode would have gone on, so the value of its last state counts.
                if !self.envs.terminated()[episode.index] {
                    rewards[step * count + episode.index] += discount * value;
                }
                ends[step * count + episode.index] = true;
                rollout.returns.push(episode.total_reward);
            }
        }
        values.extend(model.values(model.policy.features(self.envs.observations()).view()));
        let mut advantages = vec![0.0; values.len()];
        for at in (0..rewards.len()).rev() {
            let future = if ends[at] { 0.0 } else { values[at + count] + lambda * advantages[at + count] };
            advantages[at] = rewards[at] + discount * future - values[at];
        }
        advantages.truncate(rewards.len());
        rollout.targets = advantages.iter().zip(values).map(|(advantage, value)| advantage + value).collect();
        Rollout { advantages, ..rollout }
    }

    /// Takes one step with random actions of the model. Returns the values of the states before it.
    fn act(&mut self, model: &Model, rollout: &mut Rollout) -> Vec<f32> {
        let (policy, first) = (&model.policy, rollout.actions.len());
        let features = policy.features(self.envs.observations());
        let forward = policy.network().forward(policy.parameters.as_slice(), features.view());
        let (mut outputs, mut unused): (Vec<f32>, _) =
            (forward.output().iter().copied().collect(), model.log_deviations.clone());
        for outputs in outputs.chunks_exact_mut(policy.actions().outputs()) {
            let start = rollout.actions.len();
            model.draw(outputs, &mut self.rng, &mut rollout.actions);
            rollout.log_probabilities.push(model.log_probability(outputs, &rollout.actions[start..], &mut unused));
        }
        let mut actions = rollout.actions[first..].to_vec();
        if let ActionSpace::Continuous { limit, .. } = policy.actions() {
            actions.iter_mut().for_each(|action| *action = limit * action.clamp(-1.0, 1.0));
        }
        self.envs.step(&actions);
        rollout.features.extend(&features);
        model.values(features.view())
    }
}
