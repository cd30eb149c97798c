//! A search, a training and a trainer that use the additions of 5ac21ebe.

use std::path::Path;

use actinic::prelude::*;
use actinic_rl::ppo::{Ppo, PpoOptions, PpoSettings};
use actinic_train::{Failure, TrainLoop, Worker};
use actinic_tune::{reporting, Config, Reporter, Results, Space, Tuner};

use crate::BUILD;

pub(crate) const OBSERVATION: [f32; 3] = [0.6, 0.8, -2.0];

#[remote]
fn leap(config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
    reporter.report([("height", config.int("stride") as f64), ("cost", 0.5)], BUILD.as_bytes())
}

/// A search with metrics, a condition and a first point.
pub(crate) fn search(folder: &Path, trials: usize) -> Results {
    let space = Space::new().int("stride", 1, 99).choice("way", ["up"]);
    let space = space.when("way", ["up"], Space::new().choice("rope", [true]));
    let first = Config::default().with("stride", 99).with("way", "up").with("rope", true);
    let tuner = Tuner::maximize(space).try_first(first).trials(trials).steps(1).concurrency(1).show_table(false);
    tuner.folder(folder).run(reporting("height", |config, reporter| leap.remote(config, reporter))).unwrap()
}

pub(crate) fn normalized_ppo() -> Ppo {
    let settings = PpoSettings { hidden: vec![2], actors: 1, ..PpoSettings::for_env("Pendulum-v1") };
    Ppo::with_options(settings, PpoOptions::default().normalize_observations(true).normalize_rewards(true)).unwrap()
}

/// Takes one step, which adds the name of the build to its state.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct OneStep;

impl TrainLoop for OneStep {
    type Output = (Vec<String>, Tensor<f32>);

    fn run(&self, worker: &mut Worker) -> Result<Self::Output, Failure> {
        let mut state: Self::Output = worker.restore()?.unwrap_or_else(|| (Vec::new(), vec![0.5, -2.0].into()));
        state.0.push(BUILD.to_owned());
        worker.save(state.0.len() as u64, &[("loss", 0.25)], &state)?;
        Ok(state)
    }
}

actinic_train::register!(OneStep);
