//! Transitions: how they are collected, and the buffer that keeps them.

use actinic::data::bulk;
use fastrand::Rng;
use ndarray::ArrayView2;
use serde::{Deserialize, Serialize};

use super::DqnSettings;
use crate::{
    env::{Actions, Envs},
    Error, Policy, Result,
};

/// Recorded steps in an environment. Each has the state before the step, the action, the reward and the state after the step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Transitions {
    /// The length of a row. A row holds the features before and after the step, the action, the reward, and a flag that is 0 for a
    /// terminal state and 1 otherwise.
    row_len: usize,
    #[serde(with = "bulk")]
    rows: Vec<f32>,
}

impl Transitions {
    /// The number of transitions.
    #[must_use]
    pub fn len(&self) -> usize {
        // The default value has no rows, and its `row_len` is 0.
        self.rows.len() / self.row_len.max(1)
    }

    /// Whether there are no transitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn table(&self) -> ArrayView2<'_, f32> {
        ArrayView2::from_shape((self.len(), self.row_len), &self.rows).expect("invariant: all rows are complete")
    }

    fn row(&self, row: usize) -> &[f32] {
        &self.rows[row * self.row_len..][..self.row_len]
    }
}

/// Keeps the latest transitions of one environment, and draws random samples of them. [`Learner`](super::Learner) has an example.
#[derive(Clone, Debug)]
pub struct ReplayBuffer {
    kept: Transitions,
    capacity: usize,
    /// The number of transitions that were ever added, including the replaced ones.
    added: usize,
}

impl ReplayBuffer {
    /// An empty buffer for `capacity` transitions. A capacity of 0 counts as 1.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { kept: Transitions::default(), capacity: capacity.max(1), added: 0 }
    }

    /// Adds transitions. In a full buffer, they replace the oldest ones.
    pub fn add(&mut self, transitions: &Transitions) {
        for index in 0..transitions.len() {
            let row = transitions.row(index);
            self.kept.row_len = row.len();
            if self.added < self.capacity {
                self.kept.rows.extend_from_slice(row);
            } else {
                let oldest = self.added % self.capacity;
                self.kept.rows[oldest * row.len()..][..row.len()].copy_from_slice(row);
            }
            self.added += 1;
        }
    }

    /// Draws `count` transitions uniformly, with repetition. An empty buffer returns none.
    #[must_use]
    pub fn sample(&self, count: usize, seed: u64) -> Transitions {
        let mut rng = Rng::with_seed(seed);
        let len = self.kept.len();
        if len == 0 {
            return Transitions { row_len: self.kept.row_len, rows: Vec::new() };
        }
        let rows: Vec<&[f32]> = (0..count).map(|_| self.kept.row(rng.usize(..len))).collect();
        Transitions { row_len: self.kept.row_len, rows: rows.concat() }
    }
}

/// Plays an environment with a policy, and records the steps as transitions. [`Learner`](super::Learner) has an example.
///
/// Its episodes continue from one call to the next.
pub struct Collector {
    envs: Envs,
    horizon: usize,
    rng: Rng,
}

impl Collector {
    /// Creates the instances of the environment.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: &DqnSettings, seed: u64) -> Result<Self> {
        settings.check()?;
        let mut rng = Rng::with_seed(seed);
        let envs = Envs::new(&settings.env, settings.envs, rng.u64(..))?;
        check_actions(&envs)?;
        Ok(Self { envs, horizon: settings.horizon, rng })
    }

    /// Runs each instance for `horizon` steps. An action is random with the probability `epsilon`. The result holds the transitions, and
    /// the return of each episode that has ended.
    ///
    /// # Panics
    /// If [`Self::try_collect`] fails. An [`Env`](crate::env::Env) never causes such a failure.
    pub fn collect(&mut self, policy: &Policy, epsilon: f32) -> (Transitions, Vec<f32>) {
        self.try_collect(policy, epsilon).unwrap_or_else(|error| panic!("{error}"))
    }

    /// As [`Self::collect`].
    ///
    /// # Errors
    /// If the environment fails, or has action masks. After an error, create another collector.
    pub fn try_collect(&mut self, policy: &Policy, epsilon: f32) -> Result<(Transitions, Vec<f32>)> {
        let mut rows = Vec::new();
        let mut returns = Vec::new();
        let width = policy.observation_width();
        for _ in 0..self.horizon {
            check_actions(&self.envs)?;
            let mut actions = policy.act_in(&self.envs)?;
            let before = policy.features(self.envs.observations().to_array(width).view());
            for action in &mut actions {
                if self.rng.f32() < epsilon {
                    *action = policy.actions().sample(&mut self.rng);
                }
            }
            self.envs.step(&actions)?;
            let step = self.envs.last();
            let mut after = policy.features(step.observations.to_array(width).view());
            let final_features = policy.features(step.final_observations.to_array(width).view());
            for (episode, final_row) in self.envs.episodes().iter().zip(final_features.rows()) {
                after.row_mut(episode.index).assign(&final_row);
                returns.push(episode.total_reward);
            }
            for (instance, action) in actions.into_iter().enumerate() {
                rows.extend(before.row(instance).iter().chain(after.row(instance)));
                let continues = if step.terminated[instance] { 0.0 } else { 1.0 };
                rows.extend([action, step.rewards[instance], continues]);
            }
        }
        let row_len = 2 * width + 3; // the features before and after, the action, the reward and `continues`
        Ok((Transitions { row_len, rows }, returns))
    }
}

fn check_actions(envs: &Envs) -> Result<()> {
    let is_discrete = matches!(envs.spaces().actions, Actions::Discrete(_));
    let has_masks = envs.action_masks().is_some();
    if !is_discrete || has_masks {
        return Err(Error::Invalid(format!("DQN needs discrete actions without masks; use PPO for {}", envs.name())));
    }
    Ok(())
}
