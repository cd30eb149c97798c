//! The update of PPO: gradient steps on the clipped objective and on the squared error of the value function.

use actinic_train::nn::{clip_norm, Adam};
use fastrand::Rng;
use ndarray::{Array2, ArrayView2};
use serde::{Deserialize, Serialize};

use super::{Model, PpoSettings, Rollout};
use crate::{Iteration, Result};

const GRADIENT_NORM_MAX: f32 = 0.5;

/// A model with its optimisers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Learner {
    model: Model,
    policy_optimizer: Adam,
    deviation_optimizer: Adam,
    critic_optimizer: Adam,
    /// The state of the random generator.
    seed: u64,
}

/// A rollout and a position in it.
type Sample<'a> = (&'a Rollout, usize);

impl Learner {
    /// Creates a random model.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: &PpoSettings) -> Result<Self> {
        settings.check()?;
        let mut rng = Rng::with_seed(settings.seed);
        let model = Model::new(settings, &mut rng)?;
        Ok(Self {
            policy_optimizer: Adam::new(model.policy.parameters.len()),
            deviation_optimizer: Adam::new(model.log_deviations.len()),
            critic_optimizer: Adam::new(model.critic_parameters.len()),
            model,
            seed: rng.u64(..),
        })
    }

    /// The current model.
    #[must_use]
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// A number that changes with each update.
    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    /// Learns from rollouts of this model or of earlier ones.
    pub fn update(&mut self, settings: &PpoSettings, rollouts: &[Rollout]) -> Iteration {
        let mut rng = Rng::with_seed(self.seed);
        let positions = rollouts.iter().flat_map(|rollout| (0..rollout.advantages.len()).map(move |at| (rollout, at)));
        let mut samples: Vec<Sample<'_>> = positions.collect();
        let advantages: ndarray::Array1<f32> = samples.iter().map(|(rollout, at)| rollout.advantages[*at]).collect();
        let Some(mean) = advantages.mean() else { return Iteration::default() };
        let spread = (mean, advantages.std(0.0) + 1e-8);
        let width = self.model.policy.observation_width();
        for _ in 0..settings.epochs {
            rng.shuffle(&mut samples);
            for batch in samples.chunks(settings.minibatch) {
                let feature = |(row, feature): (usize, usize)| batch[row].0.features[batch[row].1 * width + feature];
                let features = Array2::from_shape_fn((batch.len(), width), feature);
                self.improve_policy(settings, batch, features.view(), spread);
                self.improve_critic(settings, batch, features.view());
            }
        }
        self.seed = rng.u64(..);
        let returns = rollouts.iter().flat_map(|rollout| &rollout.returns).copied().collect();
        Iteration { steps: samples.len() as u64, returns }
    }

    fn improve_policy(
        &mut self,
        settings: &PpoSettings,
        batch: &[Sample<'_>],
        features: ArrayView2<'_, f32>,
        (mean, deviation): (f32, f32),
    ) {
        let model = &mut self.model;
        let (deviations, width) = (model.log_deviations.len(), model.policy.actions().width());
        let (network, parameters) = (model.policy.network(), model.policy.parameters.as_slice());
        let forward = network.forward(parameters, features);
        let mut slopes = forward.output().clone();
        let (mut by_deviations, mut of_sample) = (vec![0.0; deviations], vec![0.0; deviations]);
        for (mut row, (rollout, at)) in slopes.rows_mut().into_iter().zip(batch) {
            let row = row.as_slice_mut().expect("invariant: outputs are in row-major order");
            let action = &rollout.actions[at * width..][..width];
            let log_ratio = model.log_probability(row, action, &mut of_sample) - rollout.log_probabilities[*at];
            let (ratio, advantage) = (log_ratio.min(2.0).exp(), (rollout.advantages[*at] - mean) / deviation);
            let is_clipped = if advantage > 0.0 { ratio > 1.0 + settings.clip } else { ratio < 1.0 - settings.clip };
            let weight = if is_clipped { 0.0 } else { -ratio * advantage / batch.len() as f32 };
            row.iter_mut().for_each(|slope| *slope *= weight);
            by_deviations.iter_mut().zip(&of_sample).for_each(|(sum, slope)| *sum += weight * slope);
        }
        let mut gradient = vec![0.0; parameters.len()];
        network.backward(parameters, features, &forward, slopes, &mut gradient);
        clip_norm(&mut gradient, GRADIENT_NORM_MAX);
        self.policy_optimizer.step(model.policy.parameters.make_mut(), &gradient, settings.learning_rate);
        self.deviation_optimizer.step(&mut model.log_deviations, &by_deviations, settings.learning_rate);
    }

    fn improve_critic(&mut self, settings: &PpoSettings, batch: &[Sample<'_>], features: ArrayView2<'_, f32>) {
        let Model { critic, critic_parameters, .. } = &mut self.model;
        let forward = critic.forward(critic_parameters.as_slice(), features);
        let mut slopes = forward.output().clone();
        for (value, (rollout, at)) in slopes.iter_mut().zip(batch) {
            *value = (*value - rollout.targets[*at]) / batch.len() as f32;
        }
        let mut gradient = vec![0.0; critic_parameters.len()];
        critic.backward(critic_parameters.as_slice(), features, &forward, slopes, &mut gradient);
        clip_norm(&mut gradient, GRADIENT_NORM_MAX);
        self.critic_optimizer.step(critic_parameters.make_mut(), &gradient, settings.learning_rate);
    }
}
