//! The driver's side of PPO with a module of PyTorch. The module `ppo` describes the behaviour.
//!
//! The [`Learner`] in the driver does all that needs no network: statistics, advantages, schedules and shuffling. The learner actor
//! takes the gradient steps.
//!
//! Invariants:
//! - The `Learner` changes only when an update is complete. It is then all that a new learner actor needs.
//! - After any error, the learner actor and the running rollouts are given up. So no update continues from a part of another.

mod actor;
mod simulator;

use actinic::prelude::*;
use actinic_python::Python;
use fastrand::Rng;

use self::{
    actor::{Key, Learned, Minibatch, TorchLearner, TorchLearnerHandle},
    simulator::{RolloutRequest, Sampled, TorchSimulator, TorchSimulatorHandle},
};
use super::{
    learn_from,
    learner::{Minibatches, Sample},
    model::output_count,
    Learner, Model, PpoOptions, PpoSettings, Rollout,
};
use crate::{
    env::{ActionSpace, Spaces},
    gather::{is_loss, Gather, Gathered},
    network::{torch::Describe, Layout, NamedNetwork, NetworkRequest},
    Error, Failure, Iteration, Metrics, Result,
};

/// The number of learner actors that one iteration tries.
const ATTEMPTS_MAX: usize = 3;

/// What is needed to start a learner actor.
struct Recipe {
    python: Python,
    request: NetworkRequest,
    num_gpus: f64,
    seed: u64,
}

/// Kills the learner actor when it is dropped. Running rollouts have handles of the actor, and would keep its GPU.
struct Owned(TorchLearnerHandle);

impl Drop for Owned {
    fn drop(&mut self) {
        self.0.kill();
    }
}

impl Recipe {
    /// Starts an actor, and the call that creates its module.
    fn start(&self) -> (Owned, ObjectRef<Layout>) {
        let actor = TorchLearner::options().num_gpus(self.num_gpus).remote(self.request.clone());
        let layout = actor.create(self.python.clone(), self.seed);
        (Owned(actor), layout)
    }
}

pub(super) struct TorchActors {
    recipe: Recipe,
    /// `None` after an error.
    actor: Option<Owned>,
    /// Whether `actor` has the state of the driver's learner.
    is_loaded: bool,
    simulators: Gather<TorchSimulatorHandle, Sampled>,
}

impl TorchActors {
    /// Starts the actors. The returned learner has the parameters that the constructor of the module has chosen.
    pub(super) fn start(
        settings: &PpoSettings,
        options: &PpoOptions,
        name: &str,
        describe: Describe,
    ) -> Result<(Self, Learner)> {
        settings.check()?;
        options.check()?;
        if options.is_repeatable {
            let reason = "a module of PyTorch learns with the timing of its simulators; set `repeatable(false)`";
            return Err(Error::Invalid(reason.to_owned()));
        }
        let spaces = Spaces::of(&settings.env)?;
        let request = NetworkRequest::new(name, &spaces.shape, output_count(&spaces));
        let python = describe(&request).map_err(Error::Network)?;
        let mut recipe = Recipe { python, request, num_gpus: options.num_gpus, seed: settings.seed };
        let (actor, layout) = recipe.start();
        recipe.request.module_layout = Some(layout.get()?);
        let network = NamedNetwork::try_from(recipe.request.clone())?;
        let mut rng = Rng::with_seed(settings.seed);
        let mut model = Model::without_critic(settings, &spaces, Some(network), &mut rng)?;
        model.policy.parameters = actor.0.parameters().get()?;
        let learner = Learner::of_model(model, settings, options, &spaces, rng.u64(..));

        let start_simulator =
            |_| TorchSimulator::options().scheduling_strategy(SchedulingStrategy::Spread).remote(settings.clone());
        let simulators = Gather::new((0..settings.actors).map(start_simulator).collect(), options.age_max, false);
        Ok((Self { recipe, actor: Some(actor), is_loaded: false, simulators }, learner))
    }

    /// Prepares for another learner in the driver.
    pub(super) fn expire(&mut self) {
        self.simulators.expire();
        self.is_loaded = false;
    }

    pub(super) fn iterate(
        &mut self,
        settings: &PpoSettings,
        options: &PpoOptions,
        learner: &mut Learner,
        seeds: &mut Rng,
    ) -> Result<(Iteration, Metrics)> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut updated = learner.clone();
            let error = match self.attempt(settings, options, &mut updated, seeds) {
                Ok(results) => {
                    *learner = updated;
                    return Ok(results);
                }
                Err(error) => error,
            };
            let is_running = self.actor.take().is_some_and(|actor| actor.0.is_running().get().unwrap_or(false));
            self.is_loaded = false;
            self.simulators.abandon();
            let is_lost = !is_running || matches!(&error, Error::Task(error) if is_loss(error));
            if !is_lost || attempts == ATTEMPTS_MAX {
                return Err(error);
            }
            actinic::library::warn(&format!("PPO has lost its learner actor, and starts another: {error}"));
        }
    }

    /// A learner actor with the state of `learner`.
    fn loaded_actor(&mut self, learner: &Learner) -> Result<TorchLearnerHandle> {
        let actor = match &self.actor {
            Some(actor) => actor,
            None => {
                let (actor, layout) = self.recipe.start();
                layout.get()?;
                self.actor.insert(actor)
            }
        };
        if !self.is_loaded {
            let Model { policy, log_deviations, .. } = learner.model();
            let learned = Learned {
                parameters: policy.parameters.clone(),
                log_deviations: log_deviations.clone(),
                optimizer: learner.module_optimizer.clone(),
            };
            actor.0.load(learned, policy.scaling()).get()?;
            self.is_loaded = true;
        }
        Ok(actor.0.clone())
    }

    fn attempt(
        &mut self,
        settings: &PpoSettings,
        options: &PpoOptions,
        learner: &mut Learner,
        seeds: &mut Rng,
    ) -> Result<(Iteration, Metrics)> {
        let actor = self.loaded_actor(learner)?;
        let mut model = learner.model().clone();
        model.policy.parameters = Vec::new().into();
        let [needs_observations, _rewards] = learner.normalizations();
        let request =
            RolloutRequest { learner: actor.clone(), model, round: self.simulators.round(), needs_observations };
        let Gathered { fresh, stale, age } =
            self.simulators.take(settings.rollouts, |simulator| simulator.rollout(request.clone(), seeds.u64(..)))?;
        let (keys, fresh) = match fresh.into_iter().map(|Sampled(rollout)| rollout).collect() {
            Ok(keys_and_rollouts) => keys_and_rollouts,
            Err(reason) => {
                self.actor = None;
                return Err(Error::Network(Failure::from(reason)));
            }
        };
        let stale =
            stale.into_iter().filter_map(|Sampled(rollout)| rollout.ok()).map(|(_key, rollout)| rollout).collect();
        let results = learn_from(Gathered { fresh, stale, age }, |fresh| {
            update(&actor, learner, settings, options, keys, fresh)
        })?;

        let oldest_fresh_round = self.simulators.round().saturating_sub(options.age_max.into());
        let learned = actor.end_update(oldest_fresh_round).get()?;
        learner.model.policy.parameters = learned.parameters;
        learner.model.log_deviations = learned.log_deviations;
        learner.module_optimizer = learned.optimizer;
        Ok(results)
    }
}

/// Updates the module in `actor`, and all of `learner` but its parameters. The actor has the observations under `keys`.
fn update(
    actor: &TorchLearnerHandle,
    learner: &mut Learner,
    settings: &PpoSettings,
    options: &PpoOptions,
    keys: Vec<Key>,
    rollouts: &[Rollout],
) -> Result<(Iteration, Metrics)> {
    let mut keys = Some(keys);
    learner.update_by(settings, options, rollouts, &mut |learner, minibatches: Minibatches<'_>, rates| {
        let policy = &learner.model().policy;
        // At the first epoch, the policy has the new normalisation.
        if let Some(keys) = keys.take() {
            let found = actor.begin_update(keys, policy.scaling()).get()?;
            let wanted: usize = rollouts.iter().map(|rollout| rollout.rewards.len()).sum();
            assert_eq!(found, wanted, "invariant: the learner actor keeps all observations of fresh rollouts");
        }
        for samples in minibatches {
            actor.learn(minibatch(samples, policy.actions()), rates).get()?;
        }
        Ok(actor.end_epoch().get()?)
    })
}

fn minibatch(samples: &[Sample<'_>], space: ActionSpace) -> Minibatch {
    let width = space.width();
    let choices = space.outputs();
    let actions = samples.iter().flat_map(|sample| &sample.rollout.actions[sample.at * width..][..width]);
    let has_masks = samples.iter().any(|sample| !sample.rollout.masks.is_empty());
    let masks = samples.iter().flat_map(|sample| {
        // A sample beyond the masks allows all actions.
        let is_allowed = move |choice| sample.rollout.masks.get(sample.at * choices + choice) != Some(&false);
        (0..choices).map(is_allowed).map(u8::from)
    });
    Minibatch {
        rows: samples.iter().map(|sample| sample.row as i64).collect(),
        actions: actions.copied().collect(),
        log_probabilities: samples.iter().map(|sample| sample.rollout.log_probabilities[sample.at]).collect(),
        advantages: samples.iter().map(|sample| sample.advantage).collect(),
        targets: samples.iter().map(|sample| sample.target).collect(),
        masks: has_masks.then(|| masks.collect()),
    }
}
