//! Writes the checkpoints of three trainings of b8412141 to the working directory. The settings are those of `writers/libraries.rs`.

use actinic::Runtime;
use actinic_rl::{
    dqn::{Dqn, DqnSettings},
    es::{Es, EsSettings},
    ppo::{Ppo, PpoSettings},
    Algorithm, Training,
};

fn train(folder: &str, mut algorithm: impl Algorithm) {
    let training = Training { steps_max: 1, episodes: 1, folder: Some(folder.into()), ..Training::until(f32::MAX) };
    training.run(&mut algorithm, |_| ()).unwrap();
}

fn main() {
    let _rt = Runtime::builder().num_cpus(2).storage("control-store").init().unwrap();
    train("ppo", Ppo::new(PpoSettings { hidden: vec![2], actors: 1, ..PpoSettings::for_env("Pendulum-v1") }).unwrap());
    train("dqn", Dqn::new(DqnSettings { hidden: vec![2], actors: 1, ..DqnSettings::for_env("CartPole-v1") }).unwrap());
    train("es", Es::new(EsSettings { hidden: vec![2], actors: 1, ..EsSettings::for_env("CartPole-v1") }).unwrap());
}
