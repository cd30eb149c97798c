//! Proximal policy optimisation (Schulman et al., 2017), in the asynchronous form of the Ray paper (section 5.3.2).
//!
//! Simulation actors collect rollouts while the driver learns. The driver uses `wait` to take the rollouts that are ready first, and starts
//! new rollouts with the current model. So a slow or lost actor does not delay an update. A rollout carries the probabilities of its
//! actions, so the clipped objective also covers a rollout from an earlier model. [`PpoOptions::age_max`] bounds a rollout's age.
//!
//! [`Ppo`] is the whole algorithm. [`Sampler`] and [`Learner`] are its parts without any actor, for a loop of your own.
//!
//! # Learning in PyTorch
//!
//! If [`PpoOptions::network`] names a module of PyTorch (`NetworkKind::torch`, with the feature `torch`), the module runs in one
//! *learner actor*, on the GPU that [`PpoOptions::num_gpus`] demands. In each step, a simulation actor sends its observations there. The
//! learner actor answers all waiting steps in one batch, also between two gradient steps. It keeps the observations on its device for
//! the update. A simulation actor waits for each answer, so about two of them for each CPU keep the CPUs busy.
//!
//! The parameters of that moment answer a step, so a rollout can have several versions of the policy. The ratio of the clipped
//! objective divides by the probability with which each action was drawn. The values for the advantages come from the same answers.
//! At most [`PpoOptions::age_max`] updates end between the first step of a rollout and the update that uses it.
//!
//! After each update, the driver keeps a copy of the parameters and of Adam's state. If the learner actor is lost, another one continues
//! from that copy, with new rollouts. Three losses within one iteration are an error.
//!
//! # Metrics
//!
//! | name | value in the last update |
//! |---|---|
//! | `policy_loss`, `value_loss`, `entropy` | means over its last epoch |
//! | `kl` | the estimated divergence of the policy from the policy that made the rollouts, in the same epoch |
//! | `clip_fraction` | the share of samples with a clipped ratio of probabilities, in the same epoch |
//! | `explained_variance` | the share of the returns' variance that the value function predicts |
//! | `learning_rate`, `epochs` | the rate with its schedule applied, and the epochs that ran within [`PpoOptions::kl_max`] |
//! | `rollout_age`, `dropped_rollouts` | the age of the oldest rollout used, and the number of rollouts dropped as too old; only [`Ppo`] |

mod learner;
mod model;
mod moments;
mod options;
mod sampler;
#[cfg(feature = "torch")]
mod torch;

use actinic::{library::Work, prelude::*};
use fastrand::Rng;
use serde::{Deserialize, Serialize};

pub use self::{
    learner::Learner,
    model::Model,
    options::{Decay, PpoOptions},
    sampler::{Rollout, Sampler},
};
use crate::{
    check_positive,
    env::with_instances,
    gather::{Gather, Gathered},
    Algorithm, Iteration, Metrics, Policy, Result,
};

/// The environment, sizes and rates of PPO. [`PpoOptions`] has the schedules and the network.
///
/// Start from [`PpoSettings::for_env`] or [`PpoSettings::for_control`], and change single fields. [`Ppo`] has an example.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PpoSettings {
    /// The name of the environment.
    pub env: String,
    /// The seed of the first parameters and of all sampling. Timing also affects the result, unless the training is
    /// [repeatable](PpoOptions::repeatable).
    pub seed: u64,
    /// The number of simulation actors. [`PpoOptions::age_max`] limits how many simulate at a time.
    pub actors: usize,
    /// The instances of the environment in each actor.
    pub envs: usize,
    /// The steps of each instance in one rollout.
    pub horizon: usize,
    /// The rollouts in one update.
    pub rollouts: usize,
    /// The widths of the hidden layers, for both the policy and the value function.
    pub hidden: Vec<usize>,
    /// The passes over the samples of an update.
    pub epochs: usize,
    /// The samples in one gradient step.
    pub minibatch: usize,
    /// The learning rate of Adam.
    pub learning_rate: f32,
    /// The discount factor γ, up to 1.
    pub discount: f32,
    /// λ of generalised advantage estimation (Schulman et al., 2016), up to 1.
    pub lambda: f32,
    /// ε of the clipped objective.
    pub clip: f32,
    /// A fixed factor by which rewards are multiplied, in place of their [normalisation](PpoOptions::normalize_rewards). Choose it so that
    /// discounted returns are about 1 to 10.
    pub reward_scale: f32,
}

/// The default of the setting `reward_scale`.
const REWARD_SCALE: f32 = 0.1;

impl PpoSettings {
    /// Settings that solve CartPole, Pendulum, Acrobot and Crane. For other environments, they are a starting point.
    #[must_use]
    pub fn for_env(env: &str) -> Self {
        let settings = Self {
            env: env.to_owned(),
            seed: 0,
            actors: 2,
            envs: 16,
            horizon: 32,
            rollouts: 2,
            hidden: vec![32, 32],
            epochs: 8,
            minibatch: 256,
            learning_rate: 2e-3,
            discount: 0.99,
            lambda: 0.9,
            clip: 0.2,
            reward_scale: REWARD_SCALE,
        };
        match env {
            "Pendulum-v1" | "Crane-v0" => Self { horizon: 64, discount: 0.95, ..settings },
            _ => settings,
        }
    }

    /// Settings for continuous control, such as MuJoCo's Hopper, HalfCheetah and Humanoid. See [`PpoOptions::for_control`].
    #[must_use]
    pub fn for_control(env: &str) -> Self {
        Self {
            envs: 8,
            horizon: 128,
            hidden: vec![64, 64],
            epochs: 10,
            minibatch: 128,
            learning_rate: 4e-4,
            discount: 0.99,
            lambda: 0.95,
            ..Self::for_env(env)
        }
    }

    fn check(&self) -> Result<()> {
        let Self { actors, envs, horizon, rollouts, epochs, minibatch, .. } = *self;
        let counts = [("actors", actors), ("envs", envs), ("horizon", horizon), ("rollouts", rollouts)];
        check_positive(&counts, &[("learning_rate", self.learning_rate), ("reward_scale", self.reward_scale)])?;
        check_positive(&[("epochs", epochs), ("minibatch", minibatch)], &[("clip", self.clip)])?;
        crate::check_fractions(&[("discount", self.discount), ("lambda", self.lambda)])
    }
}

/// A simulation actor. A restart begins new episodes. They do not repeat earlier episodes, because each call brings a new seed.
#[remote(max_restarts = -1, max_task_retries = 2)]
struct PpoSimulator {
    settings: PpoSettings,
    sampler: Option<Sampler>,
}

#[remote(id = "actinic_rl::ppo::PpoSimulator")]
impl PpoSimulator {
    fn new(settings: PpoSettings) -> Self {
        Self { settings, sampler: None }
    }

    fn rollout(&mut self, model: Model, seed: u64) -> Result<Rollout> {
        let create = || Sampler::new(&self.settings, seed);
        with_instances(&mut self.sampler, create, |sampler| sampler.try_sample(&model))
    }
}

/// Learns a policy by proximal policy optimisation. Pass it to [`Training::run`](crate::Training::run).
///
/// Dropping it ends its simulation actors. A lost actor restarts, and its lost rollouts are skipped.
///
/// # Examples
///
/// You can also call [`Algorithm::iterate`] yourself. Each call is one update:
///
/// ```
/// use actinic::prelude::*;
/// use actinic_rl::{ppo::{Ppo, PpoSettings}, Algorithm};
///
/// let _rt = Runtime::init()?;
/// let settings = PpoSettings { envs: 4, horizon: 8, rollouts: 2, epochs: 2, ..PpoSettings::for_env("CartPole-v1") };
/// let mut ppo = Ppo::new(settings)?;
///
/// let iteration = ppo.iterate()?;
/// assert_eq!(iteration.steps, 4 * 8 * 2);
/// assert_eq!(ppo.metrics()["epochs"], 2.0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Ppo {
    settings: PpoSettings,
    options: PpoOptions,
    learner: Learner,
    actors: Actors,
    metrics: Metrics,
}

enum Actors {
    /// The simulation actors run the network, and the driver learns.
    Simulators(Gather<PpoSimulatorHandle, Rollout>),
    #[cfg(feature = "torch")]
    Torch(Box<torch::TorchActors>),
}

/// Runs `update` on the fresh rollouts, and adds the dropped rollouts to its results.
fn learn_from(
    rollouts: Gathered<Rollout>,
    update: impl FnOnce(&[Rollout]) -> Result<(Iteration, Metrics)>,
) -> Result<(Iteration, Metrics)> {
    let (mut iteration, mut metrics) = update(&rollouts.fresh)?;
    metrics.insert("rollout_age".to_owned(), rollouts.age as f32);
    metrics.insert("dropped_rollouts".to_owned(), rollouts.stale.len() as f32);
    for dropped in rollouts.stale {
        iteration.steps += dropped.rewards.len() as u64;
        iteration.returns.extend(dropped.returns);
    }
    Ok((iteration, metrics))
}

impl Ppo {
    /// Creates the simulation actors, with the default [`PpoOptions`].
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: PpoSettings) -> Result<Self> {
        Self::with_options(settings, PpoOptions::default())
    }

    /// Creates the actors on the runtime of this thread. On a cluster, they are spread over the nodes.
    /// With a module of PyTorch, this waits until the learner actor has its GPU and has created the module.
    ///
    /// # Errors
    /// If a setting or an option is invalid, or the environment or the network fails.
    pub fn with_options(settings: PpoSettings, options: PpoOptions) -> Result<Self> {
        #[cfg(feature = "torch")]
        if let Some(name) = &options.network
            && let Some(describe) = crate::network::torch::find(name)
        {
            let (actors, learner) = torch::TorchActors::start(&settings, &options, name, describe)?;
            let actors = Actors::Torch(Box::new(actors));
            return Ok(Self { settings, options, learner, actors, metrics: Metrics::new() });
        }
        let learner = Learner::with_options(&settings, &options)?;
        let mut actors = Vec::with_capacity(settings.actors);
        for _ in 0..settings.actors {
            let actor_options = PpoSimulator::options().scheduling_strategy(SchedulingStrategy::Spread);
            actors.push(actor_options.remote(settings.clone()));
        }
        let actors = Actors::Simulators(Gather::new(actors, options.age_max, options.is_repeatable));
        Ok(Self { settings, options, learner, actors, metrics: Metrics::new() })
    }
}

impl Algorithm for Ppo {
    const NAME: &'static str = "PPO";
    type State = Learner;

    fn iterate(&mut self) -> Result<Iteration> {
        let Self { settings, options, learner, .. } = self;
        // The learner shuffles with its seed. The rollouts use the complement of that seed, so that they get other random numbers.
        let mut seeds = Rng::with_seed(!learner.seed());
        let (iteration, metrics) = match &mut self.actors {
            Actors::Simulators(simulators) => {
                let model = learner.model();
                let rollouts =
                    simulators.take(settings.rollouts, |actor| actor.rollout(model.clone(), seeds.u64(..)))?;
                learn_from(rollouts, |fresh| learner.try_update(settings, options, fresh))?
            }
            #[cfg(feature = "torch")]
            Actors::Torch(actors) => actors.iterate(settings, options, learner, &mut seeds)?,
        };
        self.metrics = metrics;
        Ok(iteration)
    }

    fn work(&self) -> Work {
        let settings = PpoSettings { actors: 0, ..self.settings.clone() };
        let options = PpoOptions { num_gpus: 0.0, ..self.options.clone() };
        Work::of_this_build().with_fields("the settings", &settings).with_fields("the options", &options)
    }

    fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    fn policy(&self) -> &Policy {
        &self.learner.model().policy
    }

    fn save(&self) -> Learner {
        self.learner.clone()
    }

    fn restore(&mut self, learner: Learner) {
        let [saved_observations, saved_rewards] = learner.normalizations();
        let [wanted_observations, wanted_rewards] = self.learner.normalizations();
        let options = [
            ("normalize_observations", saved_observations, wanted_observations),
            ("normalize_rewards", saved_rewards, wanted_rewards),
        ];
        for (option, saved, wanted) in options {
            if saved != wanted {
                actinic::library::warn(&format!(
                    "PPO resumes with {option}({saved}), since its checkpoint has learned so; for {wanted}, choose another folder"
                ));
            }
        }
        match &mut self.actors {
            Actors::Simulators(simulators) => simulators.expire(),
            #[cfg(feature = "torch")]
            Actors::Torch(actors) => actors.expire(),
        }
        self.learner = learner;
    }
}
