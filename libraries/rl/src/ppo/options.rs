//! `PpoOptions`: the network, normalisation, schedules, and the pace of rollouts.

use serde::{Deserialize, Serialize};

use crate::{check_fractions, check_positive, Error, Result};

/// A schedule: a factor that starts at 1, and falls as PPO learns from more steps.
///
/// # Examples
///
/// ```
/// use actinic_rl::ppo::Decay;
///
/// let decay = Decay::Linear { steps: 1_000, end: 0.5 };
/// assert_eq!(decay.factor(0), 1.0);
/// assert_eq!(decay.factor(500), 0.75);
/// assert_eq!(decay.factor(9_000), 0.5);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Decay {
    /// The factor stays 1.
    #[default]
    None,
    /// A straight line.
    Linear {
        /// The steps until the factor is `end`.
        steps: u64,
        /// The last factor, from 0 to 1.
        end: f32,
    },
    /// Half a wave of a cosine.
    Cosine {
        /// The steps until the factor is `end`.
        steps: u64,
        /// The last factor, from 0 to 1.
        end: f32,
    },
}

impl Decay {
    /// The factor after `done` steps.
    #[must_use]
    pub fn factor(self, done: u64) -> f32 {
        let progress = |steps: u64| (done as f32 / steps as f32).min(1.0);
        match self {
            Self::None => 1.0,
            Self::Linear { steps, end } => end + (1.0 - end) * (1.0 - progress(steps)),
            Self::Cosine { steps, end } => {
                let angle = std::f32::consts::PI * progress(steps);
                end + (1.0 - end) * 0.5 * (1.0 + angle.cos())
            }
        }
    }

    fn check(self) -> Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Linear { steps, end } | Self::Cosine { steps, end } => {
                check_positive(&[], &[("steps", steps as f32)])?;
                check_fractions(&[("end", end)])
            }
        }
    }
}

/// The network, the normalisation and the schedules of PPO. Pass them to [`Ppo::with_options`](super::Ppo::with_options).
///
/// The network and the normalisation are part of what a training has learned. A resumed training keeps its normalisation.
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_rl::{ppo::{Decay, Ppo, PpoOptions, PpoSettings}, Algorithm};
///
/// let _rt = Runtime::init()?;
/// let settings = PpoSettings { envs: 2, horizon: 16, learning_rate: 0.01, ..PpoSettings::for_env("CartPole-v1") };
/// let options = PpoOptions::default()
///     .network(r#"mlp{"hidden":[8],"activation":"Relu"}"#)
///     .learning_rate_decay(Decay::Linear { steps: 128, end: 0.0 });
/// let mut ppo = Ppo::with_options(settings, options)?;
///
/// ppo.iterate()?; // learns from 64 steps
/// ppo.iterate()?;
/// assert_eq!(ppo.metrics()["learning_rate"], 0.005);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct PpoOptions {
    pub(super) network: Option<String>,
    pub(super) normalizes_observations: bool,
    pub(super) normalizes_rewards: Option<bool>,
    pub(super) rate_decay: Decay,
    pub(super) clip_decay: Decay,
    pub(super) entropy: f32,
    pub(super) entropy_decay: Decay,
    pub(super) gradient_norm_max: f32,
    pub(super) kl_max: Option<f32>,
    pub(super) age_max: u32,
    pub(super) is_repeatable: bool,
    #[serde(default)]
    pub(super) num_gpus: f64,
}

impl Default for PpoOptions {
    fn default() -> Self {
        Self {
            network: None,
            normalizes_observations: true,
            normalizes_rewards: None,
            rate_decay: Decay::None,
            clip_decay: Decay::None,
            entropy: 0.0,
            entropy_decay: Decay::None,
            gradient_norm_max: 0.5,
            kl_max: None,
            age_max: 4,
            is_repeatable: false,
            num_gpus: 0.0,
        }
    }
}

impl PpoOptions {
    /// The options for [`PpoSettings::for_control`](super::PpoSettings::for_control) and a training of `steps` steps. The learning
    /// rate falls to 0, all rollouts are from the current model, and the training is repeatable.
    pub fn for_control(steps: u64) -> Self {
        Self::default().learning_rate_decay(Decay::Linear { steps, end: 0.0 }).age_max(0).repeatable(true)
    }

    /// The name of a [network](crate::network), in place of the perceptron of the setting `hidden`.
    pub fn network(self, name: impl Into<String>) -> Self {
        Self { network: Some(name.into()), ..self }
    }

    /// The GPUs of the actor in which a [module of PyTorch](super#learning-in-pytorch) learns: 1, or a share of one. The default is 0,
    /// so the module learns on the CPU. Other networks refuse a GPU.
    pub fn num_gpus(self, units: impl Into<f64>) -> Self {
        Self { num_gpus: units.into(), ..self }
    }

    /// Whether observations of `f32` are scaled by their running means and deviations, and clipped to ±10. The default is `true`.
    /// Otherwise the ranges of the environment apply.
    pub fn normalize_observations(self, normalizes_observations: bool) -> Self {
        Self { normalizes_observations, ..self }
    }

    /// Whether rewards are divided by the running deviation of the discounted returns, and clipped to ±10. Otherwise the setting
    /// `reward_scale` applies. By default, rewards are normalised unless the program has changed `reward_scale`.
    pub fn normalize_rewards(self, normalizes_rewards: bool) -> Self {
        Self { normalizes_rewards: Some(normalizes_rewards), ..self }
    }

    /// The schedule of the setting `learning_rate`.
    pub fn learning_rate_decay(self, rate_decay: Decay) -> Self {
        Self { rate_decay, ..self }
    }

    /// The schedule of the setting `clip`.
    pub fn clip_decay(self, clip_decay: Decay) -> Self {
        Self { clip_decay, ..self }
    }

    /// The weight of the policy's entropy in the objective, and its schedule. The default is 0; 0.01 is usual for discrete actions.
    pub fn entropy(self, entropy: f32, entropy_decay: Decay) -> Self {
        Self { entropy, entropy_decay, ..self }
    }

    /// The largest norm of the policy's gradient, and of the value function's gradient. A module of PyTorch has one gradient
    /// for both. The default is 0.5.
    pub fn gradient_norm_max(self, gradient_norm_max: f32) -> Self {
        Self { gradient_norm_max, ..self }
    }

    /// Ends an update after the first epoch in which the metric `kl` exceeds this value.
    pub fn kl_max(self, kl_max: f32) -> Self {
        Self { kl_max: Some(kl_max), ..self }
    }

    /// The number of updates that may happen between the start of a rollout and its use. An older rollout is dropped. The default is 4.
    ///
    /// At most `rollouts × ⌈age_max / 2⌉` actors simulate at a time, so raise `rollouts` together with `actors`. If `age_max` is 0,
    /// `rollouts` actors simulate at a time, and they are idle during an update.
    pub fn age_max(self, age_max: u32) -> Self {
        Self { age_max, ..self }
    }

    /// Whether rollouts are used in the order of their start. The same seed then gives the same result, embedded and on a cluster of
    /// equal machines, unless instances restart. A slow actor delays the updates. The default is `false`.
    ///
    /// A module of PyTorch refuses `true`, since timing decides which parameters and which batch answer a step.
    pub fn repeatable(self, is_repeatable: bool) -> Self {
        Self { is_repeatable, ..self }
    }

    pub(super) fn check(&self) -> Result<()> {
        check_positive(&[], &[("gradient_norm_max", self.gradient_norm_max)])?;
        if let Some(kl_max) = self.kl_max {
            check_positive(&[], &[("kl_max", kl_max)])?;
        }
        if !(0.0..f32::INFINITY).contains(&self.entropy) {
            return Err(Error::Invalid(format!("the setting `entropy` is {}; it must be 0 or more", self.entropy)));
        }
        if !(0.0..=1.0).contains(&self.num_gpus) {
            return Err(Error::Invalid(format!("the option `num_gpus` is {}; it must be from 0 to 1", self.num_gpus)));
        }
        self.rate_decay.check()?;
        self.clip_decay.check()?;
        self.entropy_decay.check()
    }
}
