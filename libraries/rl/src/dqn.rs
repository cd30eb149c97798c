//! Double DQN (van Hasselt et al., 2016) with a replay actor, arranged as Ape-X (Horgan et al., 2018) without priorities.
//!
//! Collector actors play ε-greedy episodes, and send their transitions to the replay actor. For each finished call of a collector,
//! the driver learns from a sample of the replay buffer, while the next sample is drawn. So the ratio of learned to collected
//! transitions does not depend on the speed of the machines.
//!
//! The buffer is not part of a checkpoint. After a resume, or a loss of the replay actor, the buffer fills again.
//!
//! [`Dqn`] is the whole algorithm. [`Collector`], [`ReplayBuffer`] and [`Learner`] are its parts without any actor, for a loop of your own.

mod learner;
mod replay;

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

pub use self::{
    learner::Learner,
    replay::{Collector, ReplayBuffer, Transitions},
};
use crate::{
    check_fractions, check_positive,
    env::with_instances,
    gather::{is_loss, Gather},
    Algorithm, Iteration, Policy, Result,
};

/// The environment, sizes and rates of [`Dqn`]. Start from [`DqnSettings::for_env`], and change single fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DqnSettings {
    /// The name of the environment. Its actions must be discrete, and have no masks.
    pub env: String,
    /// The seed of the first parameters and of all sampling. Timing also affects the result.
    pub seed: u64,
    /// The number of collector actors.
    pub actors: usize,
    /// The instances of the environment in each actor.
    pub envs: usize,
    /// The steps of each instance in one call.
    pub horizon: usize,
    /// The number of transitions that the replay buffer keeps.
    pub capacity: usize,
    /// The widths of the hidden layers.
    pub hidden: Vec<usize>,
    /// The gradient steps for each call of a collector.
    pub updates: usize,
    /// The transitions in one gradient step.
    pub minibatch: usize,
    /// The gradient steps between two copies of the network to the target network.
    pub target_every: usize,
    /// The number of gradient steps over which ε falls from 1 to 0.05.
    pub exploration_updates: usize,
    /// The learning rate of Adam.
    pub learning_rate: f32,
    /// The discount factor γ, up to 1.
    pub discount: f32,
    /// The factor by which rewards are multiplied. Choose it so that discounted returns are about 1 to 10.
    pub reward_scale: f32,
}

impl DqnSettings {
    /// Settings that solve CartPole, Acrobot and MountainCar. For other environments, they are a starting point.
    #[must_use]
    pub fn for_env(env: &str) -> Self {
        Self {
            env: env.to_owned(),
            seed: 0,
            actors: 2,
            envs: 8,
            horizon: 16,
            capacity: 100_000,
            hidden: vec![64, 64],
            updates: 32,
            minibatch: 64,
            target_every: 100,
            exploration_updates: 4_000,
            learning_rate: 1e-3,
            discount: 0.99,
            reward_scale: 0.1,
        }
    }

    fn check(&self) -> Result<()> {
        let Self { actors, envs, horizon, capacity, updates, minibatch, target_every, .. } = *self;
        check_positive(&[("actors", actors), ("envs", envs), ("horizon", horizon), ("capacity", capacity)], &[])?;
        let counts = [("updates", updates), ("minibatch", minibatch), ("target_every", target_every)];
        check_positive(&counts, &[("learning_rate", self.learning_rate), ("reward_scale", self.reward_scale)])?;
        check_fractions(&[("discount", self.discount)])
    }
}

#[remote(max_restarts = -1, max_task_retries = 2)]
struct DqnReplay {
    buffer: ReplayBuffer,
}

#[remote(id = "actinic_rl::dqn::DqnReplay")]
impl DqnReplay {
    fn new(capacity: usize) -> Self {
        Self { buffer: ReplayBuffer::new(capacity) }
    }

    fn add(&mut self, transitions: Transitions) {
        self.buffer.add(&transitions);
    }

    fn sample(&self, count: usize, seed: u64) -> Transitions {
        self.buffer.sample(count, seed)
    }
}

#[remote(max_restarts = -1, max_task_retries = 2)]
struct DqnCollector {
    settings: DqnSettings,
    replay: DqnReplayHandle,
    collector: Option<Collector>,
}

#[remote(id = "actinic_rl::dqn::DqnCollector")]
impl DqnCollector {
    fn new(settings: DqnSettings, replay: DqnReplayHandle) -> Self {
        Self { settings, replay, collector: None }
    }

    /// Sends new transitions to the replay actor. The result holds the return of each episode that has ended.
    fn collect(&mut self, policy: Policy, epsilon: f32, seed: u64) -> Result<Vec<f32>> {
        let create = || Collector::new(&self.settings, seed);
        let (transitions, returns) =
            with_instances(&mut self.collector, create, |collector| collector.try_collect(&policy, epsilon))?;
        // The wait bounds the mailbox of the replay actor. A loss of that actor is no error, since its buffer fills again.
        match self.replay.add(transitions).get() {
            Err(error) if !is_loss(&error) => Err(error.into()),
            _ => Ok(returns),
        }
    }
}

/// Learns a policy for discrete actions by deep Q-learning. Pass it to [`Training::run`](crate::Training::run).
///
/// Dropping it ends its collectors and its replay actor. A lost actor restarts.
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_rl::{dqn::{Dqn, DqnSettings}, Training};
///
/// let _rt = Runtime::init()?;
/// let settings = DqnSettings { hidden: vec![8], updates: 2, ..DqnSettings::for_env("CartPole-v1") };
/// let mut dqn = Dqn::new(settings)?;
///
/// // A real training needs far more steps, and the default settings.
/// let training = Training { steps_max: 512, episodes: 2, ..Training::until(475.0) };
/// let outcome = training.run(&mut dqn, |point| println!("{point}"))?;
/// assert_eq!(outcome.curve.points[0].steps, 512);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Dqn {
    settings: DqnSettings,
    learner: Learner,
    replay: DqnReplayHandle,
    collectors: Gather<DqnCollectorHandle, Vec<f32>>,
    /// The sample that the next iteration learns from.
    sample: Option<ObjectRef<Transitions>>,
    seeds: fastrand::Rng,
}

impl Dqn {
    /// Creates the actors on the runtime of this thread. On a cluster, the collectors are spread over the nodes.
    ///
    /// # Errors
    /// If a setting is invalid, or the actions are not discrete.
    pub fn new(settings: DqnSettings) -> Result<Self> {
        let learner = Learner::new(&settings)?;
        let driver_node = Runtime::current()?.node_id();
        let near_driver = SchedulingStrategy::NodeAffinity { node: driver_node, soft: true };
        let replay = DqnReplay::options().scheduling_strategy(near_driver).remote(settings.capacity);
        let mut actors = Vec::with_capacity(settings.actors);
        for _ in 0..settings.actors {
            let options = DqnCollector::options().scheduling_strategy(SchedulingStrategy::Spread);
            actors.push(options.remote(settings.clone(), &replay));
        }
        // DQN can learn from the transitions of any earlier policy, in any order.
        let age_max = u32::MAX;
        let is_ordered = false;
        let collectors = Gather::new(actors, age_max, is_ordered);
        Ok(Self {
            learner,
            replay,
            collectors,
            sample: None,
            // The inverted bits give another sequence than the one that has drawn the first parameters.
            seeds: fastrand::Rng::with_seed(!settings.seed),
            settings,
        })
    }
}

impl Algorithm for Dqn {
    const NAME: &'static str = "DQN";
    type State = Learner;

    fn iterate(&mut self) -> Result<Iteration> {
        let settings = &self.settings;
        let policy = self.learner.policy();
        let epsilon = self.learner.epsilon(settings);
        let gathered = self.collectors.take(1, |actor| actor.collect(policy.clone(), epsilon, self.seeds.u64(..)))?;
        let next_sample = self.replay.sample(settings.updates * settings.minibatch, self.seeds.u64(..));
        let previous_sample = self.sample.replace(next_sample);
        match previous_sample.map(|sample| sample.get()) {
            Some(Ok(sample)) => self.learner.update(settings, &sample),
            Some(Err(error)) if !is_loss(&error) => return Err(error.into()),
            // This is the first iteration, or the replay actor was lost.
            _ => {}
        }
        Ok(Iteration { steps: (settings.envs * settings.horizon) as u64, returns: gathered.fresh.concat() })
    }

    fn work(&self) -> actinic::library::Work {
        actinic::library::Work::of_this_build()
            .with_fields("the settings", &DqnSettings { actors: 0, ..self.settings.clone() })
    }

    fn policy(&self) -> &Policy {
        self.learner.policy()
    }

    fn save(&self) -> Learner {
        self.learner.clone()
    }

    fn restore(&mut self, learner: Learner) {
        self.seeds.seed(!self.settings.seed ^ learner.updates());
        self.learner = learner;
    }
}
