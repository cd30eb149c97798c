//! A search, three trainings and a data pipeline that end half-way.

use std::{fs, panic, path::Path, sync::Arc};

use actinic::prelude::*;
use actinic_data::{arrow, col, lit, Dataset, RecordBatch};
use actinic_rl::{
    dqn::{Dqn, DqnSettings},
    es::{Es, EsSettings},
    ppo::{Ppo, PpoSettings},
    Training,
};
use actinic_tune::{stepwise, Config, Results, Space, Tuner};

#[remote]
fn climb(config: Config, state: Bytes) -> (f64, Bytes) {
    let height = state.first().unwrap_or(&0) + config.int("stride") as u8;
    (f64::from(height), Bytes::copy_from_slice(&[height]))
}

/// A search of eight steps. It panics if its closure is called more than `steps` times.
pub(crate) fn search(folder: &Path, mut steps: u32) -> actinic_tune::Result<Results> {
    let space = Space::new().int("stride", 1, 9).uniform("rate", 0.0, 1.0).choice("way", ["up"]).choice("rope", [true]);
    let tuner = Tuner::maximize(space).trials(2).steps(4).concurrency(1).checkpoint_every(1).show_table(false);
    tuner.folder(folder).run(stepwise(|config, state| {
        steps = steps.checked_sub(1).expect("on purpose");
        climb.remote(config, state)
    }))
}

/// A training of one iteration.
pub(crate) fn training(folder: &Path) -> Training {
    Training { steps_max: 1, episodes: 1, folder: Some(folder.to_owned()), ..Training::until(f32::MAX) }
}

pub(crate) fn ppo() -> Ppo {
    Ppo::new(PpoSettings { hidden: vec![2], actors: 1, ..PpoSettings::for_env("Pendulum-v1") }).unwrap()
}

pub(crate) fn dqn() -> Dqn {
    Dqn::new(DqnSettings { hidden: vec![2], actors: 1, ..DqnSettings::for_env("CartPole-v1") }).unwrap()
}

pub(crate) fn es() -> Es {
    Es::new(EsSettings { hidden: vec![2], actors: 1, ..EsSettings::for_env("CartPole-v1") }).unwrap()
}

/// Three blocks of two rows.
pub(crate) fn pipeline() -> Dataset {
    let block = |first: i64| {
        let numbers: arrow::array::ArrayRef = Arc::new(arrow::array::Int64Array::from(vec![first, first + 1]));
        actinic::put(RecordBatch::from(arrow::array::RecordBatch::try_from_iter([("n", numbers)]).unwrap())).unwrap()
    };
    Dataset::from_blocks([0, 2, 4].map(block)).with_column("twice", col("n") * lit(2))
}

/// The search ends after six steps. `rehearsed_steps` are the further calls of its closure, by which it sees its arguments.
pub(crate) fn write(folder: &Path, rehearsed_steps: u32) {
    panic::catch_unwind(|| search(&folder.join("tune"), 6 + rehearsed_steps)).unwrap_err();
    training(&folder.join("ppo")).run(&mut ppo(), |_| ()).unwrap();
    training(&folder.join("dqn")).run(&mut dqn(), |_| ()).unwrap();
    training(&folder.join("es")).run(&mut es(), |_| ()).unwrap();
    pipeline().write_csv(folder.join("data")).unwrap();
    for path in fs::read_dir(folder.join("data")).unwrap().map(|entry| entry.unwrap().path()) {
        if ["_SUCCESS", "-00000002.csv"].iter().any(|end| path.to_string_lossy().ends_with(end)) {
            fs::remove_file(path).unwrap();
        }
    }
}
