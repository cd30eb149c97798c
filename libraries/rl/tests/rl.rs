//! The environments beside Gymnasium, and the algorithms embedded and on clusters.
#![allow(clippy::unwrap_used)]

#[path = "rl/games.rs"]
mod games;
#[cfg(feature = "gymnasium")]
mod gymnasium;
#[path = "rl/networks.rs"]
mod networks;
#[cfg(any(feature = "gymnasium", feature = "torch"))]
#[path = "../../../tests/support/skips.rs"]
mod skips;
#[cfg(feature = "torch")]
mod torch;
#[path = "rl/training.rs"]
mod training;

use actinic::{cluster::Cluster, prelude::*};
use actinic_rl::{
    dqn::{Dqn, DqnSettings},
    env::{ActionSpace, Env, EnvSpec, VectorEnv},
    es::{Es, EsSettings},
    ppo::{Ppo, PpoSettings},
    register_env, Algorithm, Error, Outcome, Rng, Training,
};
use serde::Deserialize;

/// The state before, the action, the observation, the reward, `terminated` and `truncated`.
type Step = (Vec<f32>, Vec<f32>, Vec<f32>, f32, bool, bool);

#[derive(Deserialize)]
struct Recorded {
    env: String,
    steps: Vec<Step>,
}

/// Replays an episode in an instance of a full block and in one of the rest. The state is set before every `set_every` steps.
fn replay(Recorded { env, steps }: &Recorded, set_every: usize, tolerance: f32) {
    let mut envs = VectorEnv::new(env, 2, 1).unwrap();
    let mut many = VectorEnv::new(env, 70, 1).unwrap();
    for (at, (state, action, observation, reward, terminated, truncated)) in steps.iter().enumerate() {
        for (envs, index) in [(&mut envs, 1), (&mut many, 37)] {
            if at % set_every == 0 {
                envs.set_state(index, state).unwrap();
            }
            envs.step(&action.repeat(envs.count()));
            let found = match envs.episodes().iter().position(|episode| episode.index == index) {
                Some(ended) => envs.final_observations().row(ended).to_vec(),
                None => envs.observations().row(index).to_vec(),
            };
            let mut pairs = found.iter().zip(observation).chain([(&envs.rewards()[index], reward)]);
            let is_close = pairs.all(|(ours, theirs)| (ours - theirs).abs() <= tolerance * theirs.abs().max(1.0));
            assert!(is_close, "{env}, step {at}: {found:?}, not {observation:?}");
            assert_eq!(
                (envs.terminated()[index], envs.truncated()[index]),
                (*terminated, *truncated),
                "{env}, step {at}"
            );
        }
    }
}

#[test]
fn environments_follow_gymnasium_step_by_step() {
    let lines = include_str!("data/gymnasium.jsonl").lines();
    let episodes: Vec<Recorded> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(episodes.len(), 8);
    for episode in &episodes {
        replay(episode, 1, 2e-5);
        // These systems are unstable or chaotic, so rounding errors grow from step to step.
        replay(episode, 20, 1e-3);
    }
}

#[test]
fn ended_episodes_are_reported_and_restart_at_once() {
    let mut envs = VectorEnv::new("CartPole-v1", 150, 3).unwrap();
    let mut rng = Rng::with_seed(1);
    let mut steps = [0; 150];
    for _ in 0..200 {
        envs.step(&[0.0; 150].map(|_| envs.spec().actions.sample(&mut rng)));
        for steps in &mut steps {
            *steps += 1;
        }
        let ended: Vec<usize> = (0..150).filter(|index| envs.terminated()[*index]).collect();
        assert_eq!(ended, envs.episodes().iter().map(|episode| episode.index).collect::<Vec<_>>());
        for episode in envs.episodes() {
            let steps = std::mem::take(&mut steps[episode.index]);
            assert_eq!((episode.steps, episode.total_reward), (steps, steps as f32));
            assert!(envs.observations().row(episode.index).iter().all(|value| value.abs() <= 0.05));
        }
    }
}

fn solve(mut algorithm: impl Algorithm, target: f32) -> Outcome {
    let training = Training { steps_max: 5_000_000, ..Training::until(target) };
    let outcome = training.run(&mut algorithm, |_| ()).unwrap();
    assert!(outcome.is_solved, "{}: {}", outcome.policy.env(), outcome.curve.csv());
    outcome
}

#[test]
fn each_algorithm_solves_its_problems() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    for (env, target) in [("CartPole-v1", 475.0), ("Pendulum-v1", -200.0), ("Acrobot-v1", -100.0)] {
        solve(Ppo::new(PpoSettings::for_env(env)).unwrap(), target);
    }
    solve(Es::new(EsSettings::for_env("MountainCar-v0")).unwrap(), -150.0);
    solve(Dqn::new(DqnSettings::for_env("CartPole-v1")).unwrap(), 475.0);
}

/// It has at least three evaluations.
fn with_each_evaluation() -> Training {
    Training { evaluate_every: 1, streak: 3, episodes: 20, ..Training::until(475.0) }
}

/// Trains on three nodes, and kills one after the second evaluation.
fn with_a_lost_node<A: Algorithm>(create: impl Fn() -> A) -> Outcome {
    let mut cluster = Cluster::local(3).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let mut evaluations = 0;
    let kill = |_: &_| {
        evaluations += 1;
        if evaluations == 2 {
            cluster.nodes()[2].kill().unwrap();
        }
    };
    let outcome = with_each_evaluation().run(&mut create(), kill).unwrap();
    assert!(outcome.is_solved && outcome.curve.points.len() > 2, "{}", outcome.curve.csv());
    outcome
}

#[test]
fn a_lost_node_does_not_change_the_curve_of_es() {
    let create =
        || Es::new(EsSettings { actors: 6, learning_rate: 0.005, ..EsSettings::for_env("CartPole-v1") }).unwrap();
    let with_loss = with_a_lost_node(create);
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let embedded = with_each_evaluation().run(&mut create(), |_| ()).unwrap();
    let returns = |outcome: &Outcome| outcome.curve.points.iter().map(|point| point.mean_return).collect::<Vec<_>>();
    assert_eq!((returns(&with_loss), &with_loss.policy), (returns(&embedded), &embedded.policy));
}

#[test]
fn ppo_and_dqn_go_on_after_a_lost_node() {
    with_a_lost_node(|| Ppo::new(PpoSettings { actors: 3, ..PpoSettings::for_env("CartPole-v1") }).unwrap());
    with_a_lost_node(|| {
        Dqn::new(DqnSettings { actors: 3, horizon: 128, updates: 256, ..DqnSettings::for_env("CartPole-v1") }).unwrap()
    });
}

#[test]
fn a_resumed_training_ends_as_an_unbroken_one() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let run = |steps_max: u64, folder: Option<&tempfile::TempDir>| {
        let folder = folder.map(|folder| folder.path().to_owned());
        let training = Training { steps_max, folder, evaluate_every: 1, ..Training::until(0.0) };
        training.run(&mut Es::new(EsSettings::for_env("Pendulum-v1")).unwrap(), |_| ()).unwrap()
    };
    run(100_000, Some(&folder));
    let resumed = run(250_000, Some(&folder));
    let unbroken = run(250_000, None);
    assert_eq!((resumed.policy, resumed.curve.points.len()), (unbroken.policy, unbroken.curve.points.len()));
    assert_eq!(std::fs::read_to_string(folder.path().join("curve.csv")).unwrap(), resumed.curve.csv());
    assert!(std::fs::read_to_string(folder.path().join("curve.svg")).unwrap().contains("ES on Pendulum-v1"));

    let other = Training { folder: Some(folder.path().to_owned()), ..Training::until(0.0) };
    let error = other.run(&mut Ppo::new(PpoSettings::for_env("Pendulum-v1")).unwrap(), |_| ()).unwrap_err();
    assert!(error.to_string().contains("choose another folder"), "{error}");
}

#[derive(Default)]
struct Broken<const PANICS: bool>;

impl<const PANICS: bool> Env for Broken<PANICS> {
    fn reset(&mut self, _: &mut Rng) {}

    fn step(&mut self, _: &[f32], _: &mut Rng) -> (f32, bool) {
        assert!(!PANICS, "the simulator is broken");
        (f32::NAN, false)
    }

    fn observe(&self, _: &mut [f32]) {}
}

register_env!(EnvSpec::of::<Broken<true>>("Panics", &[(0.0, 1.0)], ActionSpace::Discrete(2), 10));
register_env!(EnvSpec::of::<Broken<false>>("NaN", &[(0.0, 1.0)], ActionSpace::Discrete(2), 10));

#[test]
fn broken_environments_and_settings_are_errors() {
    let _rt = Runtime::init().unwrap();
    let errors = |env: &str| {
        let training = Training { steps_max: 20_000, ..Training::until(1.0) };
        [
            training.run(&mut Ppo::new(PpoSettings::for_env(env)).unwrap(), |_| ()).unwrap_err(),
            training.run(&mut Es::new(EsSettings::for_env(env)).unwrap(), |_| ()).unwrap_err(),
            training.run(&mut Dqn::new(DqnSettings::for_env(env)).unwrap(), |_| ()).unwrap_err(),
        ]
    };
    for error in &errors("Panics") {
        assert!(error.to_string().contains("is broken"), "{error}");
    }
    for error in &errors("NaN") {
        assert!(matches!(error, Error::Diverged(_)), "{error}");
    }
    assert!(matches!(Ppo::new(PpoSettings::for_env("CartPole")), Err(Error::UnknownEnv { .. })));
    assert!(matches!(Dqn::new(DqnSettings::for_env("Pendulum-v1")), Err(Error::Invalid(_))));
    assert!(matches!(Es::new(EsSettings { pairs: 0, ..EsSettings::for_env("NaN") }), Err(Error::Invalid(_))));
}
