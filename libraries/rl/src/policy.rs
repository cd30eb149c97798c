//! `Policy`: a network that maps observations to actions.

mod export;

use actinic::Tensor;
use actinic_train::nn::{argmax, Activation, Mlp};
use fastrand::Rng;
use ndarray::{Array2, ArrayView2};
use serde::{Deserialize, Serialize};

use crate::{
    env::{ActionSpace, Actions, Envs, Spaces},
    evaluation::play,
    network::{initial_parameters, NamedNetwork, Network},
    Error, Result,
};

/// The largest magnitude of a feature, if features are scaled by measured means and deviations.
const FEATURE_MAX: f32 = 10.0;
/// The factor of the last layer's random weights. It keeps the outputs of a new policy near zero.
const OUTPUT_GAIN: f32 = 0.01;

/// A network that chooses an action for each observation of one environment.
///
/// A [`Training`](crate::Training) returns a learned policy. A policy is deterministic, and acts without a runtime. A clone shares the
/// parameters.
///
/// If the network is a module of PyTorch, the first action starts a Python process, which ends with the policy. The process uses the GPU
/// of the task or actor that starts it, or else the CPU. Each clone starts a process of its own, so keep the policy between requests.
///
/// # Examples
///
/// ```
/// use actinic_rl::{Policy, Rng};
/// use actinic_train::nn::Activation;
///
/// let untrained = Policy::new("CartPole-v1", &[16], Activation::Tanh, &mut Rng::with_seed(1))?;
/// assert_eq!(untrained.observation_width(), 4);
///
/// // Each step in which the pole stays up has the reward 1.
/// let (mean_return, steps) = untrained.evaluate(4, 0)?;
/// assert_eq!(mean_return, steps as f32 / 4.0);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
///
/// # From outputs to actions
///
/// For discrete actions, the largest output is chosen. For continuous actions, the outputs −1 and 1 map to the bounds of the action.
/// If a bound is infinite, the output is the action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    env: String,
    /// For each number of an observation, the two values that become the features −1 and 1.
    ranges: Vec<(f32, f32)>,
    actions: ActionSpace,
    network: Mlp,
    /// The parameters of its network.
    pub parameters: Tensor<f32>,
    #[serde(default, skip_serializing_if = "Extension::is_empty")]
    extension: Extension,
}

/// The fields that a policy in a checkpoint of format 1 or 2 lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Extension {
    feature_max: Option<f32>,
    /// The bounds of each number of an action. Empty if all numbers are bounded by the limit of the [`ActionSpace`].
    bounds: Vec<(f32, f32)>,
    /// Replaces the perceptron.
    network: Option<NamedNetwork>,
    /// See [`Spaces::integer_actions`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    integers: Vec<usize>,
}

impl Extension {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A huge bound counts as infinite, since some simulators write infinity as the largest finite number.
fn is_bounded((low, high): (f32, f32)) -> bool {
    low.abs() < 1e30 && high.abs() < 1e30
}

fn initial_ranges(spaces: &Spaces) -> Vec<(f32, f32)> {
    (0..spaces.width()).map(|at| initial_range(spaces, at)).collect()
}

/// The two values of an observation's number `at` that become the features −1 and 1. They apply until observations are measured.
fn initial_range(spaces: &Spaces, at: usize) -> (f32, f32) {
    if spaces.has_bytes {
        return (-255.0, 255.0);
    }
    let Some(&(low, high)) = spaces.ranges.get(at) else { return (-1.0, 1.0) };
    let is_usable = low < high && is_bounded((low, high));
    if !is_usable {
        return (-1.0, 1.0);
    }
    if low == 0.0 || high == 0.0 {
        // Numbers with a bound of 0 are often sparse, so 0 maps to the feature 0. Many features of −1 would saturate the first layer.
        let extent = high - low;
        return (-extent, extent);
    }
    (low, high)
}

/// Sets the output of each action that a mask forbids to negative infinity.
pub(crate) fn apply_masks(outputs: &mut [f32], masks: &[bool]) {
    for (output, is_allowed) in outputs.iter_mut().zip(masks) {
        if !is_allowed {
            *output = f32::NEG_INFINITY;
        }
    }
}

impl Policy {
    /// A random policy with these widths of hidden layers. Its outputs are near zero.
    ///
    /// # Errors
    /// If the environment is unknown or fails, or a width is zero.
    pub fn new(env: &str, hidden: &[usize], activation: Activation, rng: &mut Rng) -> Result<Self> {
        let spaces = Spaces::of(env)?;
        Self::random(env, &spaces, (hidden, activation), None, rng)
    }

    /// A random policy with the network `named`, or else with a perceptron.
    pub(crate) fn random(
        env: &str,
        spaces: &Spaces,
        (hidden, activation): (&[usize], Activation),
        named: Option<NamedNetwork>,
        rng: &mut Rng,
    ) -> Result<Self> {
        if let Some(&narrowest) = hidden.iter().min() {
            crate::check_positive(&[("hidden", narrowest)], &[])?;
        }
        let (actions, bounds) = match &spaces.actions {
            Actions::Discrete(choices) => (ActionSpace::Discrete(*choices), Vec::new()),
            Actions::Continuous(bounds) => {
                // Infinite bounds become finite, since JSON has no infinity.
                let mut bounds: Vec<_> =
                    bounds.iter().map(|(low, high)| (low.max(f32::MIN), high.min(f32::MAX))).collect();
                let limit = bounds.iter().fold(0.0_f32, |limit, (low, high)| limit.max(-low).max(*high));
                let actions = ActionSpace::Continuous { width: bounds.len(), limit };
                let is_limit_sufficient = bounds.iter().all(|bound| *bound == (-limit, limit) && is_bounded(*bound));
                if is_limit_sufficient {
                    bounds.clear();
                }
                (actions, bounds)
            }
        };
        let mut policy = Self {
            env: env.to_owned(),
            ranges: initial_ranges(spaces),
            actions,
            network: Mlp::new(spaces.width(), hidden, actions.outputs(), activation),
            parameters: Vec::new().into(),
            extension: Extension {
                feature_max: None,
                bounds,
                network: named,
                integers: spaces.integer_actions.clone(),
            },
        };
        let parameters = initial_parameters(policy.function(), OUTPUT_GAIN, rng).map_err(Error::Network)?;
        policy.parameters = parameters.into();
        Ok(policy)
    }

    /// The name of its environment.
    #[must_use]
    pub fn env(&self) -> &str {
        &self.env
    }

    /// The actions of its environment. If the numbers of an action have different bounds, the limit is the largest magnitude of a bound.
    #[must_use]
    pub fn actions(&self) -> ActionSpace {
        self.actions
    }

    /// The count of numbers in an observation.
    #[must_use]
    pub fn observation_width(&self) -> usize {
        self.ranges.len()
    }

    /// The perceptron. Its inputs are [`Self::features`]. A policy with a [named network](crate::network) does not use it.
    #[must_use]
    pub fn network(&self) -> &Mlp {
        &self.network
    }

    /// The network that the policy uses.
    pub(crate) fn function(&self) -> &dyn Network {
        match &self.extension.network {
            Some(named) => named,
            None => &self.network,
        }
    }

    /// Whether the network is a module of PyTorch.
    pub(crate) fn has_module(&self) -> bool {
        self.extension.network.as_ref().is_some_and(|named| named.request.module_layout.is_some())
    }

    /// Takes over the network of `earlier` if it is the same one. A module of PyTorch then keeps its process.
    pub(crate) fn reuse_network_of(&mut self, earlier: Self) {
        if self.extension.network == earlier.extension.network {
            self.extension.network = earlier.extension.network;
        }
    }

    /// The ranges that become the features −1 and 1, as `[width, 2]` in row-major order, and the largest magnitude of a feature.
    #[cfg(feature = "torch")]
    pub(crate) fn scaling(&self) -> (Tensor<f32>, Option<f32>) {
        let ranges = self.ranges.iter().flat_map(|(low, high)| [*low, *high]).collect();
        (ranges, self.extension.feature_max)
    }

    /// The environment and the network, which must not change in a resumed training.
    pub(crate) fn describe(&self) -> String {
        match &self.extension.network {
            Some(named) => format!("{} with {named:?}", self.env),
            None => format!("{} with {:?}", self.env, self.network),
        }
    }

    /// Makes each feature the distance of its observed number from the given mean, in standard deviations.
    pub(crate) fn standardize(&mut self, means_and_deviations: impl Iterator<Item = (f64, f64)>) {
        for (range, (mean, deviation)) in self.ranges.iter_mut().zip(means_and_deviations) {
            // The ends of the range must differ in `f32`, even if the observed number is constant.
            let deviation_min = 1e-6 * mean.abs().max(1.0);
            let deviation = deviation.max(deviation_min);
            *range = ((mean - deviation) as f32, (mean + deviation) as f32);
        }
        self.extension.feature_max = Some(FEATURE_MAX);
    }

    /// Scales observations `[batch, width]` to about −1 to 1, by their usual ranges or their measured deviations. The result is in
    /// row-major order.
    ///
    /// # Panics
    /// If the observations have the wrong width.
    #[must_use]
    pub fn features(&self, observations: ArrayView2<'_, f32>) -> Array2<f32> {
        assert_eq!(observations.ncols(), self.ranges.len(), "the width of an observation of {}", self.env);
        self.scale(observations.iter().copied().collect())
    }

    /// The features of whole observations in row-major order.
    pub(crate) fn scale(&self, mut values: Vec<f32>) -> Array2<f32> {
        let width = self.ranges.len();
        let limit = self.extension.feature_max.unwrap_or(f32::INFINITY);
        for row in values.chunks_exact_mut(width) {
            for (value, (low, high)) in row.iter_mut().zip(&self.ranges) {
                let feature = (2.0 * *value - low - high) / (high - low);
                *value = feature.clamp(-limit, limit);
            }
        }
        Array2::from_shape_vec((values.len() / width, width), values).expect("invariant: all rows are complete")
    }

    /// The outputs of the network for the current observations, with their masks applied.
    pub(crate) fn outputs_in(&self, envs: &Envs) -> Result<Vec<f32>> {
        let spaces = envs.spaces();
        let has_same_actions = match (&spaces.actions, self.actions) {
            (Actions::Discrete(theirs), ActionSpace::Discrete(ours)) => *theirs == ours,
            (Actions::Continuous(bounds), ActionSpace::Continuous { width, .. }) => bounds.len() == width,
            _ => false,
        };
        if !has_same_actions || spaces.width() != self.ranges.len() {
            let ours = &self.env;
            let theirs = envs.name();
            return Err(Error::Invalid(format!("a policy for {ours} does not fit the spaces of {theirs}")));
        }
        let mut values = Vec::new();
        envs.observations().read(0..envs.observations().len(), &mut values);
        self.outputs(self.scale(values).view(), envs.action_masks())
    }

    fn outputs(&self, features: ArrayView2<'_, f32>, masks: Option<&[bool]>) -> Result<Vec<f32>> {
        let outputs = match &self.extension.network {
            Some(named) => named.infer(&self.parameters, features),
            None => self.network.outputs(self.parameters.as_slice(), features),
        };
        let mut outputs = outputs.map_err(Error::Network)?;
        if let Some(masks) = masks {
            apply_masks(&mut outputs, masks);
        }
        Ok(outputs)
    }

    fn choose(&self, outputs: Vec<f32>) -> Vec<f32> {
        match self.actions {
            ActionSpace::Discrete(choices) => outputs.chunks_exact(choices).map(|row| argmax(row) as f32).collect(),
            ActionSpace::Continuous { width, .. } => {
                let mut actions = self.bound(outputs);
                for action in actions.chunks_exact_mut(width) {
                    for at in self.extension.integers.iter().filter(|at| **at < width) {
                        action[*at] = action[*at].round_ties_even();
                    }
                }
                actions
            }
        }
    }

    /// Converts continuous actions from the units of the outputs to the units of the environment. Discrete actions stay as they are.
    pub(crate) fn bound(&self, mut actions: Vec<f32>) -> Vec<f32> {
        let ActionSpace::Continuous { limit, .. } = self.actions else { return actions };
        if self.extension.bounds.is_empty() {
            for action in &mut actions {
                *action = limit * action.clamp(-1.0, 1.0);
            }
            return actions;
        }
        for (action, &(low, high)) in actions.iter_mut().zip(self.extension.bounds.iter().cycle()) {
            let scaled = if is_bounded((low, high)) { 0.5 * (low + high + *action * (high - low)) } else { *action };
            *action = scaled.max(low).min(high);
        }
        actions
    }

    /// The actions for observations `[batch, width]`: `[batch, width of an action]` in row-major order.
    ///
    /// # Panics
    /// If the observations have the wrong width, or a named network fails.
    #[must_use]
    pub fn act(&self, observations: ArrayView2<'_, f32>) -> Vec<f32> {
        let features = self.features(observations);
        let outputs = self.outputs(features.view(), None).unwrap_or_else(|error| panic!("{error}"));
        self.choose(outputs)
    }

    /// The actions for the current observations of all instances. Only actions that the masks allow are chosen.
    ///
    /// # Errors
    /// If the spaces of the instances do not fit the policy, or the network fails.
    pub fn act_in(&self, envs: &Envs) -> Result<Vec<f32>> {
        let outputs = self.outputs_in(envs)?;
        Ok(self.choose(outputs))
    }

    /// Chooses the action for one observation.
    ///
    /// A discrete action is one number, the index of the choice. Pass an observation of bytes as numbers from 0 to 255.
    ///
    /// # Examples
    ///
    /// ```
    /// # use actinic_rl::{Policy, Rng};
    /// # use actinic_train::nn::Activation;
    /// let policy = Policy::new("Pendulum-v1", &[16], Activation::Tanh, &mut Rng::with_seed(1))?;
    /// let action = policy.act_once(&[1.0, 0.0, 0.5])?;
    /// let torque = action[0];
    /// assert!((-2.0..=2.0).contains(&torque));
    ///
    /// assert!(policy.act_once(&[1.0]).is_err()); // an observation of Pendulum has three numbers
    /// # Ok::<(), actinic_rl::Error>(())
    /// ```
    ///
    /// # Errors
    /// If the observation has the wrong length or contains a NaN, or the network fails.
    pub fn act_once(&self, observation: &[f32]) -> Result<Vec<f32>> {
        self.act_on(observation, None)
    }

    /// Chooses the best of the discrete actions that `mask` allows, for one observation.
    ///
    /// # Examples
    ///
    /// ```
    /// # use actinic_rl::{Policy, Rng};
    /// # use actinic_train::nn::Activation;
    /// let policy = Policy::new("MountainCar-v0", &[16], Activation::Tanh, &mut Rng::with_seed(1))?;
    /// let action = policy.act_masked(&[-0.5, 0.0], &[false, false, true])?;
    /// assert_eq!(action, [2.0]);
    /// # Ok::<(), actinic_rl::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Self::act_once`], and if the mask has the wrong length or allows no action.
    pub fn act_masked(&self, observation: &[f32], mask: &[bool]) -> Result<Vec<f32>> {
        if self.actions != ActionSpace::Discrete(mask.len()) || !mask.contains(&true) {
            return Err(Error::Invalid(format!("the mask allows none of the actions {:?}", self.actions)));
        }
        self.act_on(observation, Some(mask))
    }

    fn act_on(&self, observation: &[f32], mask: Option<&[bool]>) -> Result<Vec<f32>> {
        let width = self.ranges.len();
        let found = observation.len();
        if found != width {
            return Err(Error::Invalid(format!("an observation of {} has {width} numbers, not {found}", self.env)));
        }
        if let Some(at) = observation.iter().position(|number| number.is_nan()) {
            return Err(Error::Invalid(format!("number {at} of an observation of {} is NaN", self.env)));
        }
        let features = self.scale(observation.to_vec());
        let outputs = self.outputs(features.view(), mask)?;
        Ok(self.choose(outputs))
    }

    /// Plays one episode in each of `episodes` new instances. Returns their mean return, and the number of their steps.
    ///
    /// # Errors
    /// As [`Envs::new`] and [`Self::evaluate_in`].
    pub fn evaluate(&self, episodes: usize, seed: u64) -> Result<(f32, u64)> {
        let mut envs = Envs::new(&self.env, episodes, seed)?;
        self.evaluate_in(&mut envs)
    }

    /// Plays the current episode of each instance to its end. Returns the mean return of these episodes, and the number of their steps.
    /// Call [`Envs::reset`] before the next evaluation.
    ///
    /// # Errors
    /// If the environment or the network fails, or an episode has more than ten million steps.
    pub fn evaluate_in(&self, envs: &mut Envs) -> Result<(f32, u64)> {
        let episodes = envs.count();
        let score = play(self, envs, episodes, None, |_| true)?;
        Ok((score.mean(), score.episode_steps))
    }
}
