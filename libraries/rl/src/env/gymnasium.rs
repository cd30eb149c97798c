//! Any [Gymnasium](https://gymnasium.farama.org) environment, by the name `gymnasium:ID`.
//!
//! ```no_run
//! use actinic_rl::env::Envs;
//!
//! let mut envs = Envs::new(r#"gymnasium:Hopper-v5{"max_episode_steps":200}"#, 8, 0)?;
//! println!("{:?}", envs.step(&[0.0; 8 * 3])?.rewards);
//! # Ok::<(), actinic_rl::Error>(())
//! ```
//!
//! The instances share one Python process, and one call steps all of them. `ACTINIC_PYTHON` names the interpreter. An id of the
//! form `MODULE:ID` imports the module that registers the id; the Atari games need no such prefix. The instance `i` has the seed
//! `seed + i`, modulo 2³¹.
//!
//! The settings are the keyword arguments of `gymnasium.make`. Set `max_episode_steps` if episodes might not end. Two more settings exist:
//! - `"wrappers": [["FrameStackObservation", {"stack_size": 4}]]` applies classes of `gymnasium.wrappers`, or `MODULE:CLASS`, in order.
//! - `"action_masks": true` reads the allowed discrete actions from `info["action_mask"]`, or from that key of the observation. For an
//!   action with several parts, the mask can consist of the masks of the parts, one after the other.
//!
//! | space | observations | actions |
//! |---|---|---|
//! | `Box` | with its shape; bytes if it has `uint8` up to 255 | continuous, clipped to the bounds of each number |
//! | `Discrete` | one-hot | an index, counted from 0 |
//! | `MultiDiscrete`, `MultiBinary`, `Tuple`, `Dict` | as by `gymnasium.spaces.flatten` | see below |
//!
//! If all parts of an action are discrete and have at most 4,096 combinations, the action is the index of a combination in row-major
//! order. Otherwise the action is continuous, with the numbers of all parts in order, and the numbers of discrete parts are rounded.

use actinic::{data::Element, Tensor};
use actinic_python::{Python, PythonProcess};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Actions, BatchEnv, EnvFamily, EnvRequest, Observations, Spaces, Step};
use crate::Failure;

inventory::submit!(EnvFamily::of::<Gymnasium>("gymnasium"));

struct Gymnasium {
    process: PythonProcess,
    spaces: Spaces,
    masks: Option<Vec<bool>>,
}

/// The lowest and the highest values.
type Bounds = (Tensor<f32>, Tensor<f32>);

#[derive(Deserialize)]
struct Description {
    shape: Vec<usize>,
    /// The range of each number of an observation. `None` if observations are bytes.
    ranges: Option<Bounds>,
    /// The number of choices of a discrete action. `None` for continuous actions.
    choices: Option<usize>,
    /// The range of each number of a continuous action.
    bounds: Bounds,
    /// The positions of the integers in a continuous action.
    integers: Vec<usize>,
}

fn pairs((low, high): &Bounds) -> Vec<(f32, f32)> {
    low.as_slice().iter().copied().zip(high.as_slice().iter().copied()).collect()
}

fn flags(bytes: &[u8]) -> Vec<bool> {
    bytes.iter().map(|byte| *byte != 0).collect()
}

impl Gymnasium {
    fn reset_as<T: Element>(&mut self, seed: u64) -> Result<Vec<T>, Failure> {
        let (observations, masks): (Tensor<T>, Option<Tensor<u8>>) = self.process.try_call("reset", (seed,))?;
        self.masks = masks.map(|masks| flags(masks.as_slice()));
        Ok(observations.into_vec())
    }

    fn step_as<T: Element>(&mut self, actions: Tensor<f32>) -> Result<Step, Failure>
    where
        Vec<T>: Into<Observations>,
    {
        type Answer<T> =
            (Tensor<T>, Tensor<f32>, actinic::Bytes, actinic::Bytes, Option<Tensor<T>>, Option<Tensor<u8>>);
        let (observations, rewards, terminated, truncated, finals, masks): Answer<T> =
            self.process.try_call("step", (actions,))?;
        self.masks = masks.map(|masks| flags(masks.as_slice()));
        Ok(Step {
            observations: observations.into_vec().into(),
            rewards: rewards.into_vec(),
            terminated: flags(&terminated),
            truncated: flags(&truncated),
            final_observations: finals.map(Tensor::into_vec).unwrap_or_default().into(),
        })
    }

    /// Clips continuous actions to their bounds, and checks that discrete actions are valid indices.
    fn within_bounds(&self, actions: &[f32]) -> Result<Tensor<f32>, Failure> {
        match &self.spaces.actions {
            Actions::Discrete(choices) => {
                let is_index = |action: f32| action.fract() == 0.0 && (0.0..*choices as f32).contains(&action);
                if let Some(action) = actions.iter().find(|action| !is_index(**action)) {
                    return Err(format!("the action {action} is no index of its {choices} choices").into());
                }
                Ok(actions.to_vec().into())
            }
            Actions::Continuous(bounds) => {
                if actions.iter().any(|action| action.is_nan()) {
                    return Err("an action is not a number".into());
                }
                let with_bounds = actions.iter().zip(bounds.iter().cycle());
                Ok(with_bounds.map(|(action, (low, high))| action.max(*low).min(*high)).collect())
            }
        }
    }
}

impl BatchEnv for Gymnasium {
    fn create(request: &EnvRequest<'_>) -> Result<Self, Failure> {
        if request.id().is_empty() {
            return Err("its name needs an id, as in `gymnasium:Hopper-v5`".into());
        }
        let settings: Map<String, Value> = request.settings()?;
        let args = (request.id().to_owned(), request.instances(), settings);
        // Each actor has a process, so the threads of NumPy and OpenCV would only compete with other actors.
        let python = Python::source(include_str!("gymnasium/instances.py"), "Gymnasium").args(args).threads(1);
        let mut process = PythonProcess::start(&python.env_var("OPENCV_FOR_THREADS_NUM", "1"))?;
        let Description { shape, ranges, choices, bounds, integers } = process.try_call("describe", ())?;
        let actions = match choices {
            Some(choices) => Actions::Discrete(choices),
            None => Actions::Continuous(pairs(&bounds)),
        };
        let spaces = match ranges {
            Some(ranges) => Spaces::floats(shape, actions).with_ranges(pairs(&ranges)),
            None => Spaces::bytes(shape, actions),
        };
        Ok(Self { process, spaces: Spaces { integer_actions: integers, ..spaces }, masks: None })
    }

    fn spaces(&self) -> Spaces {
        self.spaces.clone()
    }

    fn reset(&mut self, seed: u64) -> Result<Observations, Failure> {
        if self.spaces.has_bytes {
            self.reset_as::<u8>(seed).map(Observations::Bytes)
        } else {
            self.reset_as::<f32>(seed).map(Observations::Floats)
        }
    }

    fn step(&mut self, actions: &[f32]) -> Result<Step, Failure> {
        let actions = self.within_bounds(actions)?;
        if self.spaces.has_bytes {
            self.step_as::<u8>(actions)
        } else {
            self.step_as::<f32>(actions)
        }
    }

    fn action_masks(&self) -> Option<&[bool]> {
        self.masks.as_deref()
    }
}
