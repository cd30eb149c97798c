//! The stochastic policy and the value function of PPO.

use actinic::Tensor;
use actinic_train::nn::{normal, softmax, Activation, Mlp};
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{PpoOptions, PpoSettings};
use crate::{
    env::{ActionSpace, Actions, Spaces},
    network::{initial_parameters, NamedNetwork, Network, NetworkRequest},
    Error, Policy, Result,
};

/// The entropy of the standard normal distribution.
const NORMAL_ENTROPY: f32 = 1.418_938_5;

/// What a simulation actor needs for a rollout.
///
/// Discrete actions have a categorical distribution over the outputs of the policy. Continuous actions have a normal distribution around
/// the outputs, with a learned deviation that does not depend on the state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Model {
    /// The policy, which chooses the most probable action for each observation.
    pub policy: Policy,
    pub(super) log_deviations: Vec<f32>,
    critic: Mlp,
    pub(super) critic_parameters: Tensor<f32>,
    /// If present, this network is used in place of `critic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named_critic: Option<NamedNetwork>,
}

impl Model {
    pub(super) fn new(settings: &PpoSettings, options: &PpoOptions, spaces: &Spaces, rng: &mut Rng) -> Result<Self> {
        let named_policy = named_network(options, spaces, output_count(spaces))?;
        let mut model = Self::without_critic(settings, spaces, named_policy, rng)?;
        model.named_critic = named_network(options, spaces, 1)?;
        let critic_parameters = initial_parameters(model.critic(), 0.5, rng).map_err(Error::Network)?;
        model.critic_parameters = critic_parameters.into();
        Ok(model)
    }

    /// A model in which the value function has no parameters. A module of PyTorch needs none, since it also computes the values.
    pub(super) fn without_critic(
        settings: &PpoSettings,
        spaces: &Spaces,
        named_policy: Option<NamedNetwork>,
        rng: &mut Rng,
    ) -> Result<Self> {
        let policy = Policy::random(&settings.env, spaces, (&settings.hidden, Activation::Tanh), named_policy, rng)?;
        let log_deviations = match policy.actions() {
            ActionSpace::Discrete(_) => Vec::new(),
            ActionSpace::Continuous { width, .. } => vec![-0.5; width],
        };
        let critic = Mlp::new(spaces.width(), &settings.hidden, 1, Activation::Tanh);
        Ok(Self { policy, log_deviations, critic, critic_parameters: Vec::new().into(), named_critic: None })
    }

    pub(super) fn critic(&self) -> &dyn Network {
        match &self.named_critic {
            Some(named) => named,
            None => &self.critic,
        }
    }

    pub(super) fn distribution(&self) -> Distribution {
        match &self.log_deviations[..] {
            [] => Distribution::Categorical,
            log_deviations => Distribution::Normal {
                deviations: log_deviations.iter().map(|log_deviation| log_deviation.exp()).collect(),
                log_sum: log_deviations.iter().sum(),
            },
        }
    }
}

/// The count of the policy's outputs for one observation.
pub(super) fn output_count(spaces: &Spaces) -> usize {
    match spaces.actions {
        Actions::Discrete(choices) => choices,
        Actions::Continuous(_) => spaces.actions.width(),
    }
}

/// Creates the network that the options name, if they name one.
fn named_network(options: &PpoOptions, spaces: &Spaces, outputs: usize) -> Result<Option<NamedNetwork>> {
    let Some(name) = &options.network else { return Ok(None) };
    let network = NamedNetwork::try_from(NetworkRequest::new(name, &spaces.shape, outputs))?;
    Ok(Some(network))
}

/// The distribution of actions around one row of outputs. Continuous actions are in the units of outputs, and not clipped.
pub(super) enum Distribution {
    Categorical,
    Normal { deviations: Vec<f32>, log_sum: f32 },
}

impl Distribution {
    /// Draws an action, and appends it to `actions`.
    pub(super) fn draw(&self, outputs: &[f32], rng: &mut Rng, actions: &mut Vec<f32>) {
        match self {
            Self::Categorical => {
                // The Gumbel-max trick.
                let noisy = outputs.iter().map(|logit| {
                    let uniform = rng.f32().max(f32::MIN_POSITIVE);
                    let gumbel_noise = -(-uniform.ln()).ln();
                    logit + gumbel_noise
                });
                let largest = noisy.enumerate().max_by(|(_, a), (_, b)| a.total_cmp(b));
                actions.push(largest.map_or(0.0, |(at, _)| at as f32));
            }
            Self::Normal { deviations, .. } => {
                actions.extend(outputs.iter().zip(deviations).map(|(mean, deviation)| mean + deviation * normal(rng)));
            }
        }
    }

    /// The logarithm of an action's probability, up to a constant. Replaces the outputs in `row` with the input of `differentiate`:
    /// probabilities, or the action's distances from the outputs, measured in deviations.
    pub(super) fn log_probability(&self, row: &mut [f32], action: &[f32]) -> f32 {
        match self {
            Self::Categorical => {
                softmax(row);
                log(row[action[0] as usize])
            }
            Self::Normal { deviations, log_sum } => {
                for ((value, action), deviation) in row.iter_mut().zip(action).zip(deviations) {
                    *value = (action - *value) / deviation;
                }
                -0.5 * row.iter().map(|distance| distance * distance).sum::<f32>() - log_sum
            }
        }
    }

    /// Differentiates `weight × log probability − bonus × entropy`. The gradient with respect to the outputs replaces `row`. The gradient
    /// with respect to the logarithms of the deviations is added to `by_deviations`. Returns the entropy.
    pub(super) fn differentiate(
        &self,
        row: &mut [f32],
        action: &[f32],
        (weight, bonus): (f32, f32),
        by_deviations: &mut [f32],
    ) -> f32 {
        match self {
            Self::Categorical => {
                let entropy = -row.iter().map(|probability| probability * log(*probability)).sum::<f32>();
                for probability in row.iter_mut() {
                    *probability *= bonus * (log(*probability) + entropy) - weight;
                }
                row[action[0] as usize] += weight;
                entropy
            }
            Self::Normal { deviations, log_sum } => {
                for ((distance, deviation), by_deviation) in row.iter_mut().zip(deviations).zip(by_deviations) {
                    *by_deviation += weight * (*distance * *distance - 1.0) - bonus;
                    *distance *= weight / deviation;
                }
                log_sum + NORMAL_ENTROPY * deviations.len() as f32
            }
        }
    }
}

fn log(probability: f32) -> f32 {
    probability.max(1e-20).ln()
}
