//! Nested parallelism: a search for settings of PPO, in which each trial runs simulation actors of its own.
//!
//! TPE proposes the settings, and ASHA stops the trials that learn slowly. On a terminal, a table shows the trials while they run.
//! With a folder as its argument, the program writes the results there, and resumes if it is killed and started again.
//!
//! `cargo run --release -p actinic-tune --example tune_ppo [FOLDER]`

use actinic::prelude::*;
use actinic_rl::{
    ppo::{Ppo, PpoSettings},
    Algorithm,
};
use actinic_tune::{actors, Config, Scheduler, Search, Space, Tuner};

const EVALUATION_EPISODES: usize = 20;
const EVALUATION_SEED: u64 = 0;

#[remote]
struct Trainer {
    ppo: Ppo,
}

#[remote]
impl Trainer {
    fn new(config: Config, checkpoint: Bytes) -> actinic_rl::Result<Self> {
        let mut ppo = Ppo::new(PpoSettings {
            learning_rate: config.float("rate") as f32,
            clip: config.float("clip") as f32,
            epochs: config.int("epochs") as usize,
            ..PpoSettings::for_env("CartPole-v1")
        })?;
        // The checkpoint of a new trial is empty.
        if let Ok(state) = rmp_serde::from_slice(&checkpoint) {
            ppo.restore(state);
        }
        Ok(Self { ppo })
    }

    /// One update. The score is the mean return.
    fn step(&mut self) -> actinic_rl::Result<f64> {
        self.ppo.iterate()?;
        let (mean_return, _) = self.ppo.policy().evaluate(EVALUATION_EPISODES, EVALUATION_SEED)?;
        Ok(mean_return.into())
    }

    fn save(&self) -> Result<Bytes, rmp_serde::encode::Error> {
        rmp_serde::to_vec(&self.ppo.save()).map(Bytes::from)
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let _rt = Runtime::init()?;
    let space = Space::new().log_uniform("rate", 1e-5, 1e-1).uniform("clip", 0.05, 0.4).int("epochs", 1, 8);
    let asha = Scheduler::Asha { grace: 2, reduction: 3 };
    let mut tuner = Tuner::maximize(space).search(Search::Tpe).scheduler(asha).trials(40).steps(18).checkpoint_every(4);
    if let Some(folder) = std::env::args_os().nth(1) {
        tuner = tuner.folder(folder);
    }
    let results = tuner.run(actors(Trainer::remote, TrainerHandle::step, TrainerHandle::save))?;
    println!("{results}");
    let best_score = results.best().and_then(|trial| trial.score());
    assert!(best_score.is_some_and(|score| score > 200.0), "some settings should learn");
    Ok(())
}
