//! The stochastic policy and the value function of PPO.

use actinic::Tensor;
use actinic_train::nn::{normal, softmax, Activation, Mlp};
use fastrand::Rng;
use ndarray::ArrayView2;
use serde::{Deserialize, Serialize};

use super::PpoSettings;
use crate::{env::ActionSpace, Policy, Result};

/// What a simulation actor needs for a rollout.
///
/// Discrete actions have a categorical distribution over the outputs of the policy. Continuous ones are normal around them, with a
/// learned deviation that does not depend on the state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Model {
    /// The most probable action for each observation.
    pub policy: Policy,
    pub(super) log_deviations: Vec<f32>,
    pub(super) critic: Mlp,
    pub(super) critic_parameters: Tensor<f32>,
}

impl Model {
    pub(super) fn new(settings: &PpoSettings, rng: &mut Rng) -> Result<Self> {
        let policy = Policy::new(&settings.env, &settings.hidden, Activation::Tanh, rng)?;
        let critic = Mlp::new(policy.observation_width(), &settings.hidden, 1, Activation::Tanh);
        let log_deviations = match policy.actions() {
            ActionSpace::Discrete(_) => Vec::new(),
            ActionSpace::Continuous { width, .. } => vec![-0.5; width],
        };
        Ok(Self { policy, log_deviations, critic_parameters: critic.initialize(0.5, rng).into(), critic })
    }

    pub(super) fn values(&self, features: ArrayView2<'_, f32>) -> Vec<f32> {
        self.critic.forward(self.critic_parameters.as_slice(), features).output().iter().copied().collect()
    }

    /// Draws an action for one row of outputs, and appends it. Continuous actions are in units of their limit, and not clipped.
    pub(super) fn draw(&self, outputs: &[f32], rng: &mut Rng, actions: &mut Vec<f32>) {
        if self.log_deviations.is_empty() {
            // The Gumbel-max trick.
            let noisy = outputs.iter().map(|logit| logit - (-rng.f32().max(f32::MIN_POSITIVE).ln()).ln()).enumerate();
            actions.push(noisy.max_by(|a, b| a.1.total_cmp(&b.1)).map_or(0.0, |(action, _)| action as f32));
        } else {
            actions.extend(outputs.iter().zip(&self.log_deviations).map(|(mean, log)| mean + log.exp() * normal(rng)));
        }
    }

    /// Returns the logarithm of an action's probability, up to a constant. Replaces `outputs` by its gradient by them, and writes its
    /// gradient by the logarithms of the deviations.
    pub(super) fn log_probability(&self, outputs: &mut [f32], action: &[f32], by_deviations: &mut [f32]) -> f32 {
        if self.log_deviations.is_empty() {
            softmax(outputs);
            let (chosen, probability) = (action[0] as usize, outputs[action[0] as usize]);
            outputs.iter_mut().for_each(|probability| *probability = -*probability);
            outputs[chosen] += 1.0;
            return probability.max(1e-20).ln();
        }
        let mut sum = 0.0;
        for (at, log) in self.log_deviations.iter().enumerate() {
            let inverse = (-log).exp();
            let distance = (action[at] - outputs[at]) * inverse;
            (outputs[at], by_deviations[at]) = (distance * inverse, distance * distance - 1.0);
            sum -= 0.5 * distance * distance + log;
        }
        sum
    }
}
