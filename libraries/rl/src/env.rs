//! Environments, many at a time.
//!
//! | name | observation | action | steps at most | source |
//! |---|---|---|---|---|
//! | `CartPole-v1` | position, velocity, angle, angular velocity | 0 left, 1 right | 500 | Barto, Sutton and Anderson, 1983 |
//! | `Pendulum-v1` | cos, sin, angular velocity | torque, −2 to 2 | 200 | Gymnasium |
//! | `Acrobot-v1` | cos and sin of two angles, two angular velocities | torque: 0, 1, 2 for −1, 0, 1 | 500 | Sutton, 1996 |
//! | `MountainCar-v0` | position, velocity | 0 left, 1 none, 2 right | 200 | Moore, 1990 |
//! | `Crane-v0` | position and velocity of trolley and load | acceleration, −1 to 1 | 100 | a rope of 32 masses, costly to simulate |
//! | `gymnasium:ID` | | | | any environment of Gymnasium, with the feature `gymnasium` |
//!
//! The first four follow Gymnasium step by step, in `f32`; the tests compare them with Gymnasium's trajectories. Their random start states
//! have the same distribution as in Gymnasium, but different values.
//!
//! A name can end with settings as JSON: `gymnasium:Hopper-v5{"healthy_reward":0.5}`. [`with_settings`](crate::with_settings) writes such a
//! name.
//!
//! An environment is found by its name, so every process of a cluster can create it. The algorithms step it through [`Envs`].
//! A simulator with settings, errors, images or shapes that are known only at run time implements [`BatchEnv`]. A simple simulator
//! implements [`Env`], and [`VectorEnv`] turns it into a `BatchEnv`:
//!
//! ```
//! use actinic_rl::{env::{ActionSpace, Env, EnvSpec, VectorEnv}, register_env, Rng};
//!
//! /// Walk to the right end.
//! #[derive(Default)]
//! struct Corridor(f32);
//!
//! impl Env for Corridor {
//!     fn reset(&mut self, _: &mut Rng) {
//!         self.0 = 0.0;
//!     }
//!
//!     fn step(&mut self, action: &[f32], _: &mut Rng) -> (f32, bool) {
//!         self.0 = (self.0 + 2.0 * action[0] - 1.0).max(0.0);
//!         (-1.0, self.0 >= 3.0)
//!     }
//!
//!     fn observe(&self, observation: &mut [f32]) {
//!         observation[0] = self.0;
//!     }
//! }
//!
//! register_env!(EnvSpec::of::<Corridor>("Corridor-v0", &[(0.0, 3.0)], ActionSpace::Discrete(2), 50));
//!
//! let mut envs = VectorEnv::new("Corridor-v0", 2, 0)?;
//! for _ in 0..3 {
//!     envs.step(&[1.0, 0.0]);
//! }
//! assert_eq!(envs.terminated(), [true, false]);
//! assert_eq!(envs.episodes()[0].total_reward, -3.0);
//! # Ok::<(), actinic_rl::Error>(())
//! ```

mod batch;
mod classic;
mod crane;
mod envs;
#[cfg(feature = "gymnasium")]
pub mod gymnasium;
mod vector;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

pub(crate) use self::envs::with_instances;
pub use self::{
    batch::{Actions, BatchEnv, EnvFamily, EnvRequest, Observations, Spaces, Step},
    envs::Envs,
    vector::{Episode, VectorEnv},
};
use crate::{Error, Result};

/// The actions of an environment. An action is a slice of `f32`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum ActionSpace {
    /// One number: the index of a choice. The field is the number of choices.
    Discrete(usize),
    /// Several numbers, each from `-limit` to `limit`.
    Continuous {
        /// The count of numbers.
        width: usize,
        /// The largest magnitude.
        limit: f32,
    },
}

impl ActionSpace {
    /// The count of numbers in one action.
    #[must_use]
    pub fn width(self) -> usize {
        match self {
            Self::Discrete(_) => 1,
            Self::Continuous { width, .. } => width,
        }
    }

    /// The count of outputs of a policy network.
    #[must_use]
    pub fn outputs(self) -> usize {
        match self {
            Self::Discrete(count) | Self::Continuous { width: count, .. } => count,
        }
    }

    /// One number of a uniformly random action.
    pub fn sample(self, rng: &mut Rng) -> f32 {
        match self {
            Self::Discrete(choices) => rng.usize(..choices) as f32,
            Self::Continuous { limit, .. } => limit * (2.0 * rng.f32() - 1.0),
        }
    }
}

/// One instance of an environment. [`VectorEnv`] adds the time limit and starts new episodes.
pub trait Env: Default + Send + Sync + 'static {
    /// Begins an episode.
    fn reset(&mut self, rng: &mut Rng);
    /// Applies an action. Returns the reward, and whether the state is terminal.
    fn step(&mut self, action: &[f32], rng: &mut Rng) -> (f32, bool);
    /// Writes the observation into `observation`, which the caller has filled with zeros.
    fn observe(&self, observation: &mut [f32]);
}

/// The instances of one environment. `observations` has the shape `[width, instances]`: the values of one feature are adjacent.
trait Batch: Send + Sync {
    fn reset(&mut self, index: usize, rng: &mut Rng, observations: &mut [f32]);
    fn step(&mut self, actions: &[f32], rng: &mut Rng, results: StepResults<'_>);
    /// Returns false if the state cannot be set, or has the wrong length.
    fn set_state(&mut self, _index: usize, _state: &[f32], _observations: &mut [f32]) -> bool {
        false
    }
}

struct StepResults<'a> {
    observations: &'a mut [f32],
    rewards: &'a mut [f32],
    terminated: &'a mut [bool],
}

fn write_observation(observations: &mut [f32], instances: usize, index: usize, observation: &[f32]) {
    for (feature, value) in observation.iter().enumerate() {
        observations[feature * instances + index] = *value;
    }
}

struct Instances<E> {
    envs: Vec<E>,
    /// The buffer into which one instance writes its observation.
    observation: Vec<f32>,
}

impl<E: Env> Batch for Instances<E> {
    fn reset(&mut self, index: usize, rng: &mut Rng, observations: &mut [f32]) {
        self.envs[index].reset(rng);
        self.observation.fill(0.0);
        self.envs[index].observe(&mut self.observation);
        write_observation(observations, self.envs.len(), index, &self.observation);
    }

    fn step(&mut self, actions: &[f32], rng: &mut Rng, results: StepResults<'_>) {
        let count = self.envs.len();
        let action_width = actions.len() / count;
        for (index, (env, action)) in self.envs.iter_mut().zip(actions.chunks_exact(action_width)).enumerate() {
            let (reward, is_terminal) = env.step(action, rng);
            results.rewards[index] = reward;
            results.terminated[index] = is_terminal;
            self.observation.fill(0.0);
            env.observe(&mut self.observation);
            write_observation(results.observations, count, index, &self.observation);
        }
    }
}

/// The description of an environment.
#[derive(Debug)]
pub struct EnvSpec {
    /// The name by which it is found.
    pub name: &'static str,
    /// The usual range of each number of an observation. Values may exceed it. See [`Spaces::ranges`].
    pub observation_ranges: &'static [(f32, f32)],
    /// The actions.
    pub actions: ActionSpace,
    /// After this number of steps an episode is truncated.
    pub steps_max: u32,
    create: fn(instances: usize, width: usize) -> Box<dyn Batch>,
}

inventory::collect!(EnvSpec);

/// Makes an [`EnvSpec`](crate::env::EnvSpec) or an [`EnvFamily`](crate::env::EnvFamily) known by its name, in all processes of this
/// program. Use it outside of functions.
#[macro_export]
macro_rules! register_env {
    ($spec:expr) => {
        $crate::inventory::submit!($spec);
    };
}

impl EnvSpec {
    /// Describes the environment `E`, for [`register_env!`].
    ///
    /// # Panics
    /// At compile time, if there are no observations, actions or steps, or a range is empty.
    #[must_use]
    pub const fn of<E: Env>(
        name: &'static str,
        observation_ranges: &'static [(f32, f32)],
        actions: ActionSpace,
        steps_max: u32,
    ) -> Self {
        fn create<E: Env>(instances: usize, width: usize) -> Box<dyn Batch> {
            Box::new(Instances { envs: (0..instances).map(|_| E::default()).collect(), observation: vec![0.0; width] })
        }
        let outputs = match actions {
            ActionSpace::Discrete(choices) => choices,
            ActionSpace::Continuous { width, .. } => width,
        };
        assert!(
            outputs > 0 && steps_max > 0 && !observation_ranges.is_empty(),
            "an environment needs observations, actions and steps"
        );
        let mut ranges = observation_ranges;
        while let [(low, high), rest @ ..] = ranges {
            assert!(*low < *high && (*high - *low).is_finite(), "a range must be finite, with its low end first");
            ranges = rest;
        }
        Self { name, observation_ranges, actions, steps_max, create: create::<E> }
    }

    fn spaces(&self) -> Spaces {
        let actions = match self.actions {
            ActionSpace::Discrete(choices) => Actions::Discrete(choices),
            ActionSpace::Continuous { width, limit } => Actions::Continuous(vec![(-limit, limit); width]),
        };
        Spaces::floats([self.observation_ranges.len()], actions).with_ranges(self.observation_ranges.to_vec())
    }

    /// The registered environment with this name.
    ///
    /// # Errors
    /// [`Error::UnknownEnv`], or [`Error::Invalid`] if several have this name.
    pub fn find(name: &str) -> Result<&'static Self> {
        let specs = || classic::SPECS.iter().chain([&crane::SPEC]).chain(inventory::iter::<Self>);
        let matching: Vec<_> = specs().filter(|spec| spec.name == name).collect();
        match matching[..] {
            [spec] => Ok(spec),
            [] => Err(Error::UnknownEnv { name: name.to_owned(), known: specs().map(|spec| spec.name).collect() }),
            _ => Err(Error::Invalid(format!("several environments are registered as `{name}`; rename yours"))),
        }
    }
}
