//! The search for settings of PPO. Each trial is an actor with a simulation actor of its own.

use std::path::Path;

use actinic::prelude::*;
use actinic_rl::{
    ppo::{Ppo, PpoOptions, PpoSettings},
    Algorithm, Failure,
};
use actinic_tune::{actors, Config, Scheduler, Space, Tuner};

use crate::Outcome;

fn configured(settings: &PpoSettings, config: &Config) -> PpoSettings {
    PpoSettings {
        learning_rate: config.float("rate") as f32,
        lambda: config.float("lambda") as f32,
        ..settings.clone()
    }
}

#[remote]
struct PpoTrial {
    ppo: Ppo,
    /// The minimum number of updates in one step of the trial.
    updates_min: usize,
}

#[remote]
impl PpoTrial {
    fn new(settings: PpoSettings, updates_min: usize, checkpoint: Bytes) -> Result<Self, Failure> {
        let settings = PpoSettings { actors: 1, rollouts: 1, envs: settings.rollouts * settings.envs, ..settings };
        let mut ppo = Ppo::with_options(settings, PpoOptions::default().age_max(0))?;
        if !checkpoint.is_empty() {
            let state = rmp_serde::from_slice(&checkpoint)?;
            ppo.restore(state);
        }
        Ok(Self { ppo, updates_min })
    }

    /// Trains, and returns the trial's score. The score is the mean return with exploration, which needs no further simulation.
    fn step(&mut self) -> actinic_rl::Result<f64> {
        let mut returns = Vec::new();
        let mut updates = 0;
        while updates < self.updates_min || returns.is_empty() {
            let iteration = self.ppo.iterate()?;
            returns.extend(iteration.returns);
            updates += 1;
        }
        Ok(f64::from(returns.iter().sum::<f32>()) / returns.len() as f64)
    }

    fn save(&self) -> Result<Bytes, rmp_serde::encode::Error> {
        rmp_serde::to_vec(&self.ppo.save()).map(Bytes::from)
    }
}

/// Short trials favour high learning rates and a low lambda, so the space has only values that also suit a long training.
pub(crate) fn best_settings(settings: PpoSettings, is_quick: bool, folder: &Path) -> Outcome<PpoSettings> {
    let trials = if is_quick { 2 } else { 6 };
    let steps = if is_quick { 2 } else { 4 };
    let updates = if is_quick { 1 } else { 6 };
    let space = Space::new().log_uniform("rate", 1e-4, 6e-4).uniform("lambda", 0.95, 0.97);
    let tuner =
        Tuner::maximize(space).scheduler(Scheduler::Asha { grace: steps / 2, reduction: 2 }).seed(settings.seed);
    let tuner = tuner.trials(trials).steps(steps).checkpoint_every(2).folder(folder);
    let create = |config: Config, checkpoint| PpoTrial::remote(configured(&settings, &config), updates, checkpoint);
    let results = tuner.run(actors(create, PpoTrialHandle::step, PpoTrialHandle::save))?;
    println!("{results}");
    let best = results.best().ok_or("all trials have failed")?;
    Ok(configured(&settings, &best.config))
}
