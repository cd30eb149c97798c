//! The update of double DQN, with the Huber loss.

use actinic::Tensor;
use actinic_train::nn::{argmax, Activation, Adam};
use fastrand::Rng;
use ndarray::{Array2, ArrayView2, Axis};
use serde::{Deserialize, Serialize};

use super::{DqnSettings, Transitions};
use crate::{env::ActionSpace, Error, Policy, Result};

const EPSILON_MIN: f32 = 0.05;

/// Improves a Q-network from transitions. It also keeps the target network and the optimiser.
///
/// # Examples
///
/// One round of DQN, without actors:
///
/// ```
/// use actinic_rl::dqn::{Collector, DqnSettings, Learner, ReplayBuffer};
///
/// let settings = DqnSettings { hidden: vec![8], ..DqnSettings::for_env("CartPole-v1") };
/// let mut learner = Learner::new(&settings)?;
/// let mut collector = Collector::new(&settings, 7)?;
/// let mut buffer = ReplayBuffer::new(settings.capacity);
///
/// let (transitions, _returns) = collector.collect(learner.policy(), learner.epsilon(&settings));
/// assert_eq!(transitions.len(), settings.envs * settings.horizon);
/// buffer.add(&transitions);
///
/// let sample = buffer.sample(3 * settings.minibatch, 0);
/// learner.update(&settings, &sample);
/// assert_eq!(learner.updates(), 3);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Learner {
    policy: Policy,
    target: Tensor<f32>,
    optimizer: Adam,
    updates: u64,
}

impl Learner {
    /// Creates a random network.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: &DqnSettings) -> Result<Self> {
        settings.check()?;
        let policy =
            Policy::new(&settings.env, &settings.hidden, Activation::Relu, &mut Rng::with_seed(settings.seed))?;
        if !matches!(policy.actions(), ActionSpace::Discrete(_)) {
            let env = &settings.env;
            return Err(Error::Invalid(format!("DQN needs discrete actions, but those of {env} are not; use PPO")));
        }
        Ok(Self {
            target: policy.parameters.clone(),
            optimizer: Adam::new(policy.parameters.len()),
            policy,
            updates: 0,
        })
    }

    /// The greedy policy.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// The number of gradient steps so far.
    #[must_use]
    pub fn updates(&self) -> u64 {
        self.updates
    }

    /// The current probability of a random action.
    #[must_use]
    pub fn epsilon(&self, settings: &DqnSettings) -> f32 {
        let progress = self.updates as f32 / settings.exploration_updates as f32;
        (1.0 - progress).max(EPSILON_MIN)
    }

    /// Takes one gradient step for each minibatch in the sample.
    pub fn update(&mut self, settings: &DqnSettings, sample: &Transitions) {
        for batch in sample.table().axis_chunks_iter(Axis(0), settings.minibatch) {
            let gradient = self.gradient(settings, batch);
            self.optimizer.step(self.policy.parameters.make_mut(), &gradient, settings.learning_rate);
            self.updates += 1;
            if self.updates.is_multiple_of(settings.target_every as u64) {
                self.target = self.policy.parameters.clone();
            }
        }
    }

    fn gradient(&self, settings: &DqnSettings, batch: ArrayView2<'_, f32>) -> Vec<f32> {
        let network = self.policy.network();
        let parameters = self.policy.parameters.as_slice();
        // A row holds the features before and after a step, and then the step's action, reward and flag.
        let (before, rest) = batch.split_at(Axis(1), self.policy.observation_width());
        let (after, steps) = rest.split_at(Axis(1), self.policy.observation_width());
        let next_values = network.forward(parameters, after);
        let next_target_values = network.forward(self.target.as_slice(), after);
        let forward = network.forward(parameters, before);
        let mut slopes = Array2::zeros(forward.output().raw_dim());
        for (row, step) in steps.rows().into_iter().enumerate() {
            let action = step[0] as usize;
            let reward = step[1];
            let continues = step[2]; // 0 for a terminal state, and 1 otherwise
            let best_next_action = argmax(next_values.output().row(row));
            let future = next_target_values.output()[(row, best_next_action)];
            let target = settings.reward_scale * reward + settings.discount * continues * future;
            let error = forward.output()[(row, action)] - target;
            slopes[(row, action)] = error.clamp(-1.0, 1.0) / batch.nrows() as f32;
        }
        let mut gradient = vec![0.0; parameters.len()];
        network.backward(parameters, before, &forward, slopes, &mut gradient);
        gradient
    }
}
