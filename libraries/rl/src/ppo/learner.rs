//! The update of PPO: normalisation, generalised advantage estimation, and gradient steps on the clipped objective and on the squared
//! error of the value function.
//!
//! The normalisation changes before the gradient steps. So the clipped objective also limits the effect of that change on the policy.

use actinic::Tensor;
use actinic_train::nn::{clip_norm, Adam};
use fastrand::Rng;
use ndarray::{Array1, ArrayView2};
use serde::{Deserialize, Serialize};

use super::{
    moments::Moments,
    sampler::{End, Values},
    Model, PpoOptions, PpoSettings, Rollout,
};
use crate::{
    env::{Observations, Spaces},
    policy::apply_masks,
    Error, Iteration, Metrics, Result,
};

/// A normalised reward has at most this magnitude.
const REWARD_MAX: f32 = 10.0;

/// Improves a [`Model`] from rollouts. It is the learning half of PPO, and needs no runtime.
///
/// # Examples
///
/// ```
/// use actinic_rl::ppo::{Learner, PpoSettings, Sampler};
///
/// let settings = PpoSettings { envs: 4, horizon: 8, epochs: 2, ..PpoSettings::for_env("CartPole-v1") };
/// let mut learner = Learner::new(&settings)?;
/// let mut sampler = Sampler::new(&settings, 7)?;
/// let untrained = learner.model().policy.clone();
///
/// let rollout = sampler.sample(learner.model());
/// let iteration = learner.update(&settings, &[rollout]);
/// assert_eq!(iteration.steps, 4 * 8);
/// assert_ne!(learner.model().policy.parameters, untrained.parameters);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Learner {
    pub(super) model: Model,
    policy_optimizer: Adam,
    deviation_optimizer: Adam,
    critic_optimizer: Adam,
    /// The state of the random generator.
    seed: u64,
    /// A checkpoint of format 1 or 2 has no statistics, so a model restored from it keeps its fixed scales.
    #[serde(default, skip_serializing_if = "Statistics::is_empty")]
    statistics: Statistics,
    /// The state of Adam for a module of PyTorch, after its first update. The other optimisers are empty then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) module_optimizer: Option<Tensor<f32>>,
}

/// Measurements of all rollouts so far. A quantity whose moments are `None` is not normalised.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Statistics {
    steps: u64,
    observations: Option<Moments>,
    discounted_returns: Option<Moments>,
}

impl Statistics {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    pub(super) rollout: &'a Rollout,
    /// The index of the sample in `rollout`.
    pub(super) at: usize,
    /// The index of the sample among those of all rollouts of the update.
    #[cfg(feature = "torch")]
    pub(super) row: usize,
    pub(super) advantage: f32,
    /// The target of the value function.
    pub(super) target: f32,
}

/// The samples of an epoch, in their shuffled order.
pub(super) type Minibatches<'a> = std::slice::Chunks<'a, Sample<'a>>;

/// The settings of one update, with their schedules applied.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Rates {
    learning_rate: f32,
    clip: f32,
    entropy: f32,
    gradient_norm_max: f32,
}

/// Sums over the samples of an epoch.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Losses {
    policy: f32,
    value: f32,
    entropy: f32,
    kl: f32,
    clipped: f32,
}

impl Learner {
    /// Creates a random model, with the default options.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: &PpoSettings) -> Result<Self> {
        Self::with_options(settings, &PpoOptions::default())
    }

    /// Creates a random model.
    ///
    /// # Errors
    /// If a setting or an option is invalid, or the environment fails.
    pub fn with_options(settings: &PpoSettings, options: &PpoOptions) -> Result<Self> {
        settings.check()?;
        options.check()?;
        if options.num_gpus > 0.0 {
            return Err(Error::Invalid("the option `num_gpus` needs `Ppo` with a module of PyTorch".to_owned()));
        }
        let spaces = Spaces::of(&settings.env)?;
        let mut rng = Rng::with_seed(settings.seed);
        let model = Model::new(settings, options, &spaces, &mut rng)?;
        Ok(Self::of_model(model, settings, options, &spaces, rng.u64(..)))
    }

    pub(super) fn of_model(
        model: Model,
        settings: &PpoSettings,
        options: &PpoOptions,
        spaces: &Spaces,
        seed: u64,
    ) -> Self {
        let mut statistics = Statistics::default();
        if options.normalizes_observations && !spaces.has_bytes {
            statistics.observations = Some(Moments::new(spaces.width()));
        }
        let has_default_scale = settings.reward_scale == super::REWARD_SCALE;
        if options.normalizes_rewards.unwrap_or(has_default_scale) {
            statistics.discounted_returns = Some(Moments::new(1));
        }
        let adam = |parameters: usize| Adam::new(if model.policy.has_module() { 0 } else { parameters });
        Self {
            policy_optimizer: adam(model.policy.parameters.len()),
            deviation_optimizer: adam(model.log_deviations.len()),
            critic_optimizer: adam(model.critic_parameters.len()),
            model,
            seed,
            statistics,
            module_optimizer: None,
        }
    }

    /// The current model.
    #[must_use]
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// Whether the learner normalises observations, and whether it normalises rewards.
    pub(super) fn normalizations(&self) -> [bool; 2] {
        [self.statistics.observations.is_some(), self.statistics.discounted_returns.is_some()]
    }

    /// A number that changes with each update.
    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    /// Learns from rollouts of this model or of earlier models, with the default options.
    ///
    /// # Panics
    /// If [`Self::try_update`] fails, which cannot happen with valid settings and a perceptron.
    pub fn update(&mut self, settings: &PpoSettings, rollouts: &[Rollout]) -> Iteration {
        match self.try_update(settings, &PpoOptions::default(), rollouts) {
            Ok((iteration, _metrics)) => iteration,
            Err(error) => panic!("{error}"),
        }
    }

    /// Learns from rollouts of this model or of earlier models. Also returns the [metrics](super#metrics) of the update.
    ///
    /// # Errors
    /// If an option is invalid, or the network fails.
    pub fn try_update(
        &mut self,
        settings: &PpoSettings,
        options: &PpoOptions,
        rollouts: &[Rollout],
    ) -> Result<(Iteration, Metrics)> {
        self.update_by(settings, options, rollouts, &mut Self::run_epoch)
    }

    /// An update in which `run_epoch` takes the gradient steps.
    pub(super) fn update_by(
        &mut self,
        settings: &PpoSettings,
        options: &PpoOptions,
        rollouts: &[Rollout],
        run_epoch: &mut dyn FnMut(&mut Self, Minibatches<'_>, Rates) -> Result<Losses>,
    ) -> Result<(Iteration, Metrics)> {
        options.check()?;
        if rollouts.iter().all(|rollout| rollout.rewards.is_empty()) {
            return Ok((Iteration::default(), Metrics::new()));
        }
        let rates = Rates {
            learning_rate: settings.learning_rate * options.rate_decay.factor(self.statistics.steps),
            clip: settings.clip * options.clip_decay.factor(self.statistics.steps),
            entropy: options.entropy * options.entropy_decay.factor(self.statistics.steps),
            gradient_norm_max: options.gradient_norm_max,
        };
        self.update_statistics(rollouts);
        let mut samples = Vec::new();
        for rollout in rollouts {
            self.estimate_advantages(settings, rollout, &mut samples)?;
        }
        let advantage_deviation = standardize_advantages(&mut samples);
        let explained_variance = explained_variance(&samples, advantage_deviation);
        let count = samples.len() as f32;
        let mut rng = Rng::with_seed(self.seed);
        let mut losses = Losses::default();
        let mut epochs = 0;
        while epochs < settings.epochs {
            // The losses are those of the previous epoch. They start at 0, so the first epoch always runs.
            let is_within_kl_max = options.kl_max.is_none_or(|kl_max| losses.kl / count <= kl_max);
            if !is_within_kl_max {
                break;
            }
            rng.shuffle(&mut samples);
            losses = run_epoch(self, samples.chunks(settings.minibatch), rates)?;
            epochs += 1;
        }
        self.seed = rng.u64(..);
        let metrics = [
            ("policy_loss", losses.policy / count),
            ("value_loss", losses.value / count),
            ("entropy", losses.entropy / count),
            ("kl", losses.kl / count),
            ("clip_fraction", losses.clipped / count),
            ("explained_variance", explained_variance),
            ("learning_rate", rates.learning_rate),
            ("epochs", epochs as f32),
        ];
        let returns = rollouts.iter().flat_map(|rollout| &rollout.returns).copied().collect();
        let metrics = metrics.map(|(name, value)| (name.to_owned(), value)).into();
        Ok((Iteration { steps: samples.len() as u64, returns }, metrics))
    }

    /// Adds the rollouts to the statistics, and updates the policy's normalisation of observations.
    fn update_statistics(&mut self, rollouts: &[Rollout]) {
        let statistics = &mut self.statistics;
        let width = self.model.policy.observation_width();
        for rollout in rollouts {
            statistics.steps += rollout.rewards.len() as u64;
            if let Some(moments) = &mut statistics.observations
                && let Observations::Floats(floats) = &rollout.observations
            {
                // The observations after the last step belong to no sample.
                moments.add(&floats[..rollout.rewards.len() * width]);
            }
            if let Some(moments) = &mut statistics.discounted_returns {
                moments.add(&rollout.discounted);
            }
        }
        if let Some(moments) = &statistics.observations {
            self.model.policy.standardize(moments.columns());
        }
    }

    /// The value of each observation. The network gets at most `batch` observations at a time.
    fn values(&self, observations: &Observations, batch: usize) -> Result<Vec<f32>> {
        let model = &self.model;
        let mut values = Vec::new();
        let batch_len = batch.saturating_mul(model.policy.observation_width());
        for start in (0..observations.len()).step_by(batch_len) {
            let mut rows = Vec::new();
            let end = start.saturating_add(batch_len).min(observations.len());
            observations.read(start..end, &mut rows);
            let features = model.policy.scale(rows);
            let outputs =
                model.critic().outputs(model.critic_parameters.as_slice(), features.view()).map_err(Error::Network)?;
            values.extend(outputs);
        }
        Ok(values)
    }

    fn estimate_advantages<'a>(
        &self,
        settings: &PpoSettings,
        rollout: &'a Rollout,
        samples: &mut Vec<Sample<'a>>,
    ) -> Result<()> {
        let PpoSettings { discount, lambda, minibatch, .. } = *settings;
        let return_moments = self.statistics.discounted_returns.as_ref().and_then(|moments| moments.columns().next());
        let (scale, limit) = match return_moments {
            Some((mean, deviation)) => {
                // Equal returns have no deviation, so their magnitude sets the scale.
                let spread = deviation.max(0.01 * mean.abs()).max(1e-12);
                ((1.0 / spread) as f32, REWARD_MAX)
            }
            None => (settings.reward_scale, f32::INFINITY),
        };
        let Values { steps: values, finals: final_values } = match &rollout.values {
            Some(values) => values.clone(),
            None => Values {
                steps: self.values(&rollout.observations, minibatch)?,
                finals: self.values(&rollout.final_observations, minibatch)?,
            },
        };
        #[cfg(feature = "torch")]
        let first_row = samples.len();
        // The entries beyond the samples stay 0. They belong to the observations after the last step.
        let mut advantages = vec![0.0; values.len()];
        let mut ends = rollout.ends.iter().rev().peekable();
        for (at, reward) in rollout.rewards.iter().enumerate().rev() {
            let end = ends.next_if(|(sample, _)| *sample == at);
            let future_return = match end {
                None => {
                    let next_step = at + rollout.instances;
                    values[next_step] + lambda * advantages[next_step]
                }
                Some((_, End::Terminated)) => 0.0,
                // The episode would have gone on, so the value of its last state counts.
                Some((_, End::Truncated(row))) => final_values[*row],
            };
            let target = (reward * scale).clamp(-limit, limit) + discount * future_return;
            advantages[at] = target - values[at];
            samples.push(Sample {
                rollout,
                at,
                #[cfg(feature = "torch")]
                row: first_row + at,
                advantage: advantages[at],
                target,
            });
        }
        Ok(())
    }

    fn run_epoch(&mut self, batches: Minibatches<'_>, rates: Rates) -> Result<Losses> {
        let width = self.model.policy.observation_width();
        let mut losses = Losses::default();
        for batch in batches {
            let mut rows = Vec::with_capacity(batch.len() * width);
            for Sample { rollout, at, .. } in batch {
                let start = at * width;
                rollout.observations.read(start..start + width, &mut rows);
            }
            let features = self.model.policy.scale(rows);
            self.improve_policy(batch, features.view(), rates, &mut losses)?;
            self.improve_critic(batch, features.view(), rates, &mut losses)?;
        }
        Ok(losses)
    }

    fn improve_policy(
        &mut self,
        batch: &[Sample<'_>],
        features: ArrayView2<'_, f32>,
        rates: Rates,
        losses: &mut Losses,
    ) -> Result<()> {
        let distribution = self.model.distribution();
        let Model { policy, log_deviations, .. } = &mut self.model;
        let choices = policy.actions().outputs();
        let width = policy.actions().width();
        let share = 1.0 / batch.len() as f32;
        let mut by_deviations = vec![0.0; log_deviations.len()];
        let mut loss = |outputs: &mut [f32]| {
            for (row, &Sample { rollout, at, advantage, .. }) in outputs.chunks_exact_mut(choices).zip(batch) {
                // The masks of this sample are the first of the remaining masks. A sample beyond the masks allows all actions.
                if let Some(remaining_masks) = rollout.masks.get(at * choices..) {
                    apply_masks(row, remaining_masks);
                }
                let action = &rollout.actions[at * width..][..width];
                let log_probability = distribution.log_probability(row, action);
                let log_ratio = (log_probability - rollout.log_probabilities[at]).min(2.0);
                let ratio = log_ratio.exp();
                let clipped = ratio.max(1.0 - rates.clip).min(1.0 + rates.clip);
                let is_clip_binding = clipped * advantage < ratio * advantage;
                let weight = if is_clip_binding { 0.0 } else { -ratio * advantage };
                let bonus = share * rates.entropy;
                losses.entropy += distribution.differentiate(row, action, (share * weight, bonus), &mut by_deviations);
                losses.policy -= (ratio * advantage).min(clipped * advantage);
                losses.kl += ratio - 1.0 - log_ratio;
                if clipped != ratio {
                    losses.clipped += 1.0;
                }
            }
        };
        let gradient = policy.function().gradient(policy.parameters.as_slice(), features, &mut loss);
        let mut gradient = gradient.map_err(Error::Network)?;
        gradient.extend(by_deviations);
        clip_norm(&mut gradient, rates.gradient_norm_max);
        let (by_parameters, by_deviations) = gradient.split_at(policy.parameters.len());
        self.policy_optimizer.step(policy.parameters.make_mut(), by_parameters, rates.learning_rate);
        self.deviation_optimizer.step(log_deviations, by_deviations, rates.learning_rate);
        Ok(())
    }

    fn improve_critic(
        &mut self,
        batch: &[Sample<'_>],
        features: ArrayView2<'_, f32>,
        rates: Rates,
        losses: &mut Losses,
    ) -> Result<()> {
        let mut loss = |values: &mut [f32]| {
            for (value, sample) in values.iter_mut().zip(batch) {
                let error = *value - sample.target;
                losses.value += 0.5 * error * error;
                let slope = error / batch.len() as f32;
                *value = slope;
            }
        };
        let gradient = self.model.critic().gradient(self.model.critic_parameters.as_slice(), features, &mut loss);
        let mut gradient = gradient.map_err(Error::Network)?;
        clip_norm(&mut gradient, rates.gradient_norm_max);
        self.critic_optimizer.step(self.model.critic_parameters.make_mut(), &gradient, rates.learning_rate);
        Ok(())
    }
}

/// Gives the advantages the mean 0 and the deviation 1. Returns their former deviation.
fn standardize_advantages(samples: &mut [Sample<'_>]) -> f32 {
    let advantages: Array1<f32> = samples.iter().map(|sample| sample.advantage).collect();
    let mean = advantages.mean().unwrap_or(0.0);
    let deviation = advantages.std(0.0);
    for sample in samples.iter_mut() {
        sample.advantage = (sample.advantage - mean) / (deviation + 1e-8);
    }
    deviation
}

/// The share of the targets' variance that the values explain. `advantage_deviation` is the deviation before the standardisation.
fn explained_variance(samples: &[Sample<'_>], advantage_deviation: f32) -> f32 {
    let targets: Array1<f32> = samples.iter().map(|sample| sample.target).collect();
    1.0 - advantage_deviation * advantage_deviation / (targets.var(0.0) + 1e-8)
}
