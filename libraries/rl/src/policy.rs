//! `Policy`: a network that maps observations to actions.

use actinic::Tensor;
use actinic_train::nn::{argmax, Activation, Mlp};
use fastrand::Rng;
use ndarray::{Array2, ArrayView2};
use serde::{Deserialize, Serialize};

use crate::{
    env::{ActionSpace, EnvSpec, VectorEnv},
    Error, Result,
};

/// A deterministic policy for one environment. A clone shares the parameters.
///
/// For discrete actions, the largest output is chosen. For continuous ones, an output of 1 is the limit of the action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    env: String,
    ranges: Vec<(f32, f32)>,
    actions: ActionSpace,
    network: Mlp,
    /// The parameters of [`Self::network`].
    pub parameters: Tensor<f32>,
}

impl Policy {
    /// A random policy with these widths of hidden layers. Its outputs are near zero.
    ///
    /// # Errors
    /// If the environment is unknown, or a width is zero.
    pub fn new(env: &str, hidden: &[usize], activation: Activation, rng: &mut Rng) -> Result<Self> {
        let spec = EnvSpec::find(env)?;
        crate::check_positive(&[("hidden", hidden.iter().copied().min().unwrap_or(1))], &[])?;
        let network = Mlp::new(spec.observation_ranges.len(), hidden, spec.actions.outputs(), activation);
        let parameters = network.initialize(0.01, rng).into();
        Ok(Self {
            env: env.to_owned(),
            ranges: spec.observation_ranges.to_vec(),
            actions: spec.actions,
            network,
            parameters,
        })
    }

    /// The name of its environment.
    #[must_use]
    pub fn env(&self) -> &str {
        &self.env
    }

    /// The actions of its environment.
    #[must_use]
    pub fn actions(&self) -> ActionSpace {
        self.actions
    }

    /// The count of numbers in an observation.
    #[must_use]
    pub fn observation_width(&self) -> usize {
        self.ranges.len()
    }

    /// The network. Its inputs are [`Self::features`].
    #[must_use]
    pub fn network(&self) -> &Mlp {
        &self.network
    }

    /// Scales observations `[batch, width]` from their usual ranges to −1 to 1. The result is in row-major order.
    ///
    /// # Panics
    /// If the observations have another width.
    #[must_use]
    pub fn features(&self, observations: ArrayView2<'_, f32>) -> Array2<f32> {
        assert_eq!(observations.ncols(), self.ranges.len(), "the width of an observation of {}", self.env);
        Array2::from_shape_fn(observations.dim(), |(row, feature)| {
            let (low, high) = self.ranges[feature];
            (2.0 * observations[(row, feature)] - low - high) / (high - low)
        })
    }

    /// The actions for observations `[batch, width]`: `[batch, width of an action]` in row-major order.
    ///
    /// # Panics
    /// If the observations have another width.
    #[must_use]
    pub fn act(&self, observations: ArrayView2<'_, f32>) -> Vec<f32> {
        let forward = self.network.forward(self.parameters.as_slice(), self.features(observations).view());
        match self.actions {
            ActionSpace::Discrete(_) => forward.output().rows().into_iter().map(|row| argmax(row) as f32).collect(),
            ActionSpace::Continuous { limit, .. } => {
                forward.output().iter().map(|x| limit * x.clamp(-1.0, 1.0)).collect()
            }
        }
    }

    /// The action for one observation.
    ///
    /// # Errors
    /// If it has another length.
    pub fn act_once(&self, observation: &[f32]) -> Result<Vec<f32>> {
        let (width, found) = (self.ranges.len(), observation.len());
        let batch = ArrayView2::from_shape((1, width), observation).ok().filter(|_| found == width);
        let wrong = || Error::Invalid(format!("an observation of {} has {width} numbers, not {found}", self.env));
        Ok(self.act(batch.ok_or_else(wrong)?))
    }

    /// Plays one episode in each of `episodes` new instances. Returns their mean return, and the number of their steps.
    ///
    /// # Errors
    /// As [`VectorEnv::new`].
    pub fn evaluate(&self, episodes: usize, seed: u64) -> Result<(f32, u64)> {
        let mut envs = VectorEnv::new(&self.env, episodes, seed)?;
        // Only the first episode of an instance counts. Otherwise short episodes would count more often.
        let (mut has_ended, mut left) = (vec![false; episodes], episodes);
        let (mut sum, mut steps) = (0.0, 0);
        while left > 0 {
            envs.step(&self.act(envs.observations()));
            for episode in envs.episodes().iter().filter(|ended| !std::mem::replace(&mut has_ended[ended.index], true))
            {
                (sum, steps, left) =
                    (sum + f64::from(episode.total_reward), steps + u64::from(episode.steps), left - 1);
            }
        }
        Ok(((sum / episodes as f64) as f32, steps))
    }
}
