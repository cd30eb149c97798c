//! `BatchEnv`: the interface between algorithms and simulators.

use std::ops::Range;

use actinic::data::bulk;
use ndarray::Array2;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::{name, Failure};

/// The maximum count of numbers in an observation, and of choices of a discrete action.
const COUNT_MAX: usize = 1 << 24;

/// Instances of an environment that step together. [`Envs`](super::Envs) checks its results and counts its episodes.
///
/// After an error or a panic, an algorithm drops the `BatchEnv` and creates another. An episode must end: truncate it at a time limit.
///
/// ```
/// use actinic_rl::{env::*, register_env, Failure};
///
/// #[derive(serde::Deserialize)]
/// struct Settings {
///     goal: f32,
/// }
///
/// /// An episode has one step: guess the goal.
/// struct Guess {
///     goal: f32,
///     instances: usize,
/// }
///
/// impl BatchEnv for Guess {
///     fn create(request: &EnvRequest<'_>) -> Result<Self, Failure> {
///         Ok(Self { goal: request.settings::<Settings>()?.goal, instances: request.instances() })
///     }
///
///     fn spaces(&self) -> Spaces {
///         Spaces::floats([1], Actions::Continuous(vec![(0.0, 10.0)]))
///     }
///
///     fn reset(&mut self, _seed: u64) -> Result<Observations, Failure> {
///         Ok(vec![0.0_f32; self.instances].into())
///     }
///
///     fn step(&mut self, actions: &[f32]) -> Result<Step, Failure> {
///         Ok(Step {
///             observations: vec![0.0_f32; self.instances].into(),
///             rewards: actions.iter().map(|guess| -(guess - self.goal).abs()).collect(),
///             terminated: vec![true; self.instances],
///             truncated: vec![false; self.instances],
///             final_observations: actions.to_vec().into(),
///         })
///     }
/// }
///
/// register_env!(EnvFamily::of::<Guess>("Guess"));
///
/// let mut envs = Envs::new(r#"Guess{"goal":7}"#, 2, 0)?;
/// assert_eq!(envs.step(&[7.0, 4.0])?.rewards, [0.0, -3.0]);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
pub trait BatchEnv: Send + Sync + 'static {
    /// Creates the instances. [`Self::reset`] is called before the first step.
    ///
    /// # Errors
    /// If the id or the settings are invalid, or the simulator cannot start.
    fn create(request: &EnvRequest<'_>) -> Result<Self, Failure>
    where
        Self: Sized;

    /// The observations and actions of one instance. They are the same for all environments created from the same name.
    fn spaces(&self) -> Spaces;

    /// Begins an episode in each instance, and returns their observations. The same seed and actions should give the same results.
    ///
    /// # Errors
    /// If the simulator fails.
    fn reset(&mut self, seed: u64) -> Result<Observations, Failure>;

    /// Applies one action to each instance: `[instances, width of an action]` in row-major order. If an episode ends, its instance
    /// begins the next one in the same step, as with Gymnasium's `AutoresetMode.SAME_STEP`.
    ///
    /// # Errors
    /// If the simulator fails.
    fn step(&mut self, actions: &[f32]) -> Result<Step, Failure>;

    /// Which discrete actions are allowed now: `[instances, choices]`, with at least one in each row. The default allows all.
    fn action_masks(&self) -> Option<&[bool]> {
        None
    }
}

/// The arguments of [`BatchEnv::create`]. They come from a name of the form `FAMILY`, or `FAMILY:ID`, with optional
/// [settings](crate::with_settings).
#[derive(Clone, Copy, Debug)]
pub struct EnvRequest<'a> {
    pub(super) name: &'a str,
    pub(super) instances: usize,
}

impl<'a> EnvRequest<'a> {
    /// The family and the id.
    pub(super) fn parts(&self) -> (&'a str, &'a str) {
        let (bare, _) = name::split(self.name);
        bare.split_once(':').unwrap_or((bare, ""))
    }

    /// The part between the first colon and the settings, such as `Hopper-v5`. It is empty if there is no colon.
    #[must_use]
    pub fn id(&self) -> &'a str {
        let (_family, id) = self.parts();
        id
    }

    /// The number of instances, at least 1.
    #[must_use]
    pub fn instances(&self) -> usize {
        self.instances
    }

    /// The settings in the name. A name without settings is read as if it ended with `{}`.
    ///
    /// # Errors
    /// If the settings are not valid JSON, or do not fit `T`.
    pub fn settings<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        name::settings(self.name)
    }
}

/// A type of [`BatchEnv`] with its name, for [`register_env!`](crate::register_env).
#[derive(Debug)]
pub struct EnvFamily {
    pub(super) name: &'static str,
    pub(super) create: Create,
}

pub(super) type Create = fn(&EnvRequest<'_>) -> Result<Box<dyn BatchEnv>, Failure>;

inventory::collect!(EnvFamily);

impl EnvFamily {
    /// Describes a family in which `E` implements the environments `name` and `name:ID`. The name must contain no `:` or `{`.
    #[must_use]
    pub const fn of<E: BatchEnv>(name: &'static str) -> Self {
        Self { name, create: |request| Ok(Box::new(E::create(request)?)) }
    }
}

/// The actions of a [`BatchEnv`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Actions {
    /// One number: the index of a choice. The field is the number of choices.
    Discrete(usize),
    /// Several numbers, each with its lowest and highest value. A bound may be infinite.
    Continuous(Vec<(f32, f32)>),
}

impl Actions {
    /// The count of numbers in one action.
    #[must_use]
    pub fn width(&self) -> usize {
        match self {
            Self::Discrete(_) => 1,
            Self::Continuous(bounds) => bounds.len(),
        }
    }
}

/// The observations and actions of one instance.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Spaces {
    /// The shape of an observation. It has at most 2²⁴ numbers.
    pub shape: Vec<usize>,
    /// Whether observations are [`Observations::Bytes`].
    pub has_bytes: bool,
    /// The usual range of each number of an observation. The list may be empty, and a bound may be infinite. ES and DQN scale
    /// observations by the finite ranges; PPO measures the observations instead.
    pub ranges: Vec<(f32, f32)>,
    /// The actions.
    pub actions: Actions,
    /// The positions of the numbers of a continuous action that must be integers. A policy rounds them.
    pub integer_actions: Vec<usize>,
}

impl Spaces {
    /// Observations of `f32`.
    #[must_use]
    pub fn floats(shape: impl Into<Vec<usize>>, actions: Actions) -> Self {
        Self { shape: shape.into(), has_bytes: false, ranges: Vec::new(), actions, integer_actions: Vec::new() }
    }

    /// Observations of bytes, such as images. They stay bytes until a network reads them, as numbers from 0 to 1.
    #[must_use]
    pub fn bytes(shape: impl Into<Vec<usize>>, actions: Actions) -> Self {
        Self { has_bytes: true, ..Self::floats(shape, actions) }
    }

    /// Sets [`Self::ranges`].
    #[must_use]
    pub fn with_ranges(self, ranges: Vec<(f32, f32)>) -> Self {
        Self { ranges, ..self }
    }

    /// The count of numbers in an observation.
    #[must_use]
    pub fn width(&self) -> usize {
        crate::network::size(&self.shape)
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        let width = self.width();
        let ranges = self.ranges.len();
        if !(1..=COUNT_MAX).contains(&width) {
            return Err(format!("an observation has the shape {:?}; it needs 1 to 2^24 numbers", self.shape).into());
        }
        if ranges != 0 && ranges != width {
            return Err(format!("it has {ranges} ranges for observations of {width} numbers").into());
        }
        let are_actions_valid = match &self.actions {
            Actions::Discrete(choices) => (1..=COUNT_MAX).contains(choices),
            Actions::Continuous(bounds) => !bounds.is_empty() && bounds.iter().all(|(low, high)| low <= high),
        };
        if !are_actions_valid {
            return Err(format!("its actions {:?} are empty or too many", self.actions).into());
        }
        Ok(())
    }
}

/// The observations of several instances, one after the other, each in row-major order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Observations {
    /// See [`Spaces::floats`].
    Floats(#[serde(with = "bulk")] Vec<f32>),
    /// See [`Spaces::bytes`].
    Bytes(#[serde(with = "bulk")] Vec<u8>),
}

/// No observations. The empty value is valid for spaces of floats and of bytes.
impl Default for Observations {
    fn default() -> Self {
        Self::Floats(Vec::new())
    }
}

impl From<Vec<f32>> for Observations {
    fn from(values: Vec<f32>) -> Self {
        Self::Floats(values)
    }
}

impl From<Vec<u8>> for Observations {
    fn from(values: Vec<u8>) -> Self {
        Self::Bytes(values)
    }
}

impl Observations {
    /// The count of all numbers.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Floats(values) => values.len(),
            Self::Bytes(values) => values.len(),
        }
    }

    /// Whether there are no observations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The observations as `[instances, width]`. Bytes become numbers from 0 to 255.
    ///
    /// # Panics
    /// If `width` is 0.
    #[must_use]
    pub fn to_array(&self, width: usize) -> Array2<f32> {
        let rows = self.len() / width;
        let mut values = Vec::new();
        self.read(0..rows * width, &mut values);
        Array2::from_shape_vec((rows, width), values).expect("invariant: all rows are complete")
    }

    /// Appends the numbers in `range` to `into`.
    pub(crate) fn read(&self, range: Range<usize>, into: &mut Vec<f32>) {
        match self {
            Self::Floats(values) => into.extend_from_slice(&values[range]),
            Self::Bytes(values) => into.extend(values[range].iter().map(|byte| f32::from(*byte))),
        }
    }

    /// Appends the numbers in `range` of `other`. If this value is empty, it takes the type of `other`.
    pub(crate) fn append(&mut self, other: &Self, range: Range<usize>) {
        match (self, other) {
            (Self::Floats(values), Self::Floats(more)) => values.extend_from_slice(&more[range]),
            (Self::Bytes(values), Self::Bytes(more)) => values.extend_from_slice(&more[range]),
            (empty, Self::Floats(more)) => *empty = more[range].to_vec().into(),
            (empty, Self::Bytes(more)) => *empty = more[range].to_vec().into(),
        }
    }
}

/// The result of one step of all instances.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// The observation of each instance. If an instance's episode has ended, this is the first observation of its next episode.
    pub observations: Observations,
    /// The reward of each instance.
    pub rewards: Vec<f32>,
    /// For each instance, whether it has reached a terminal state.
    pub terminated: Vec<bool>,
    /// For each instance, whether its episode was cut off, as by a time limit.
    pub truncated: Vec<bool>,
    /// The last observation of each terminated or truncated episode, in the order of the instances. Other instances have no row.
    pub final_observations: Observations,
}
