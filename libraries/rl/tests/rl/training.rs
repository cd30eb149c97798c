//! The loop around an algorithm, and the pace of PPO's rollouts.

use std::{
    fs,
    sync::{
        atomic::{AtomicU64, Ordering::SeqCst},
        Mutex,
    },
};

use actinic::{cluster::Cluster, prelude::*};
use actinic_rl::{
    env::{ActionSpace, Env, EnvSpec},
    ppo::{Ppo, PpoOptions, PpoSettings},
    register_env, Algorithm, Iteration, Policy, Rng, Training,
};
use actinic_train::nn::Activation;

/// Four arms. The right one follows from a one-hot observation of 500 numbers.
#[derive(Default)]
struct Bandit(usize);

impl Env for Bandit {
    fn reset(&mut self, rng: &mut Rng) {
        self.0 = rng.usize(..500);
    }

    fn step(&mut self, action: &[f32], _: &mut Rng) -> (f32, bool) {
        (f32::from(action[0] as usize == self.0 % 4), true)
    }

    fn observe(&self, observation: &mut [f32]) {
        observation[self.0] = 1.0;
    }
}

register_env!(EnvSpec::of::<Bandit>("Bandit", &[(0.0, 1.0); 500], ActionSpace::Discrete(4), 1));

#[test]
fn sparse_observations_are_learned_with_their_true_ranges() {
    let _rt = Runtime::init().unwrap();
    crate::games::learn("Bandit", PpoOptions::default(), 0.9, 12_000);
    // These are the features of ES and DQN.
    crate::games::learn("Bandit", PpoOptions::default().normalize_observations(false), 0.9, 12_000);
}

/// For each kind of [`Walk`], its instances and its steps.
static COUNTS: [[AtomicU64; 2]; 3] = [const { [const { AtomicU64::new(0) }; 2] }; 3];

/// The reward is the action. Kind 1 panics once.
struct Walk<const KIND: usize>;

impl<const KIND: usize> Default for Walk<KIND> {
    fn default() -> Self {
        COUNTS[KIND][0].fetch_add(1, SeqCst);
        Self
    }
}

impl<const KIND: usize> Env for Walk<KIND> {
    fn reset(&mut self, _: &mut Rng) {}

    fn step(&mut self, action: &[f32], _: &mut Rng) -> (f32, bool) {
        assert!((KIND, COUNTS[KIND][1].fetch_add(1, SeqCst)) != (1, 500), "the simulator stumbles");
        (action[0], false)
    }

    fn observe(&self, _: &mut [f32]) {}
}

const PUSH: ActionSpace = ActionSpace::Continuous { width: 1, limit: 1.0 };
register_env!(EnvSpec::of::<Walk<0>>("Walk", &[(-1.0, 1.0)], PUSH, 1_000));
register_env!(EnvSpec::of::<Walk<1>>("Stumble", &[(-1.0, 1.0)], PUSH, 1_000));
register_env!(EnvSpec::of::<Walk<2>>("Stroll", &[(-1.0, 1.0)], PUSH, 8));

/// Simulates nothing. After iteration `i` of 4,000 steps, its action is `actions[i]`, or the last one.
struct Scripted {
    policy: Policy,
    actions: Vec<f32>,
    iterations: usize,
}

fn scripted(env: &str, actions: &[f32]) -> Scripted {
    let policy = Policy::new(env, &[], Activation::Tanh, &mut Rng::with_seed(0)).unwrap();
    Scripted { policy, actions: actions.to_vec(), iterations: 0 }
}

impl Algorithm for Scripted {
    const NAME: &'static str = "script";
    type State = usize;

    fn iterate(&mut self) -> actinic_rl::Result<Iteration> {
        self.policy.parameters = vec![0.0, self.actions[self.iterations.min(self.actions.len() - 1)]].into();
        self.iterations += 1;
        Ok(Iteration { steps: 4_000, returns: Vec::new() })
    }

    fn policy(&self) -> &Policy {
        &self.policy
    }

    fn save(&self) -> usize {
        self.iterations
    }

    fn restore(&mut self, iterations: usize) {
        self.iterations = iterations;
    }
}

// Guarantee: Evaluations have a bounded share, and survive a panic of their simulator.
// Also tested by `an_evaluation_survives_a_panic_of_its_simulator`.
#[test]
fn evaluations_keep_their_share_and_their_instances() {
    let _rt = Runtime::init().unwrap();
    let training = Training { steps_max: 160_000, ..Training::until(1_000.0) };
    let outcome = training.run(&mut scripted("Walk", &[0.5]), |_| ()).unwrap();
    // A quarter of the training's steps, and the round at the end.
    let counts = || COUNTS[0].each_ref().map(|count| count.swap(0, SeqCst));
    assert_eq!((counts(), outcome.curve.points.len()), ([4, 44_000], 11));

    // Only all episodes can confirm the target.
    let training = Training { episodes: 20, ..Training::until(500.0) };
    assert!(training.run(&mut scripted("Walk", &[0.5]), |_| ()).unwrap().is_solved);
    assert_eq!(counts(), [4, 20_000]);
}

#[test]
fn an_evaluation_survives_a_panic_of_its_simulator() {
    let _rt = Runtime::init().unwrap();
    let training = Training { steps_max: 1, ..Training::until(1_000.0) };
    let outcome = training.run(&mut scripted("Stumble", &[0.25]), |_| ()).unwrap();
    assert_eq!((outcome.curve.points[0].mean_return, COUNTS[1][0].load(SeqCst)), (250.0, 8));
}

// Guarantee: The best policy is kept.
#[test]
fn the_best_policy_is_kept_also_through_a_resume() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    for (steps_max, best) in [(12_000, 0.5), (16_000, 0.5), (24_000, 0.75)] {
        let training = Training { steps_max, folder: Some(folder.path().to_owned()), ..Training::until(8.0) };
        let outcome = training.run(&mut scripted("Stroll", &[0.0, 0.5, -1.0, 0.25, 0.75, 0.0]), |_| ()).unwrap();
        assert_eq!(outcome.policy.act_once(&[0.0]).unwrap(), [best]);
        assert!(outcome.policy.act_once(&[f32::NAN]).unwrap_err().to_string().contains("is NaN"));
        assert_eq!(Policy::load(folder.path().join("policy.safetensors")).unwrap(), outcome.policy);
    }
}

#[test]
fn ppo_resumes_with_its_normalisation_and_metrics() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let run = |steps_max: u64, network: &str| {
        let options = PpoOptions::for_control(4_096).network(network);
        let mut ppo = Ppo::with_options(PpoSettings::for_env("game:unscaled"), options).unwrap();
        let folder = Some(folder.path().to_owned());
        let training = Training { steps_max, folder, evaluate_every: 1, ..Training::until(f32::MAX) };
        training.run(&mut ppo, |_| ()).map(|_| rmp_serde::to_vec(&ppo.save()).unwrap())
    };
    assert_eq!(run(2_048, "mlp").unwrap(), run(2_048, "mlp").unwrap());
    run(3_072, "mlp").unwrap();
    let text = fs::read_to_string(folder.path().join("metrics.csv")).unwrap();
    let column = text.lines().next().unwrap().split(',').position(|name| name == "learning_rate").unwrap();
    let rates: Vec<f32> =
        text.lines().skip(1).map(|line| line.split(',').nth(column).unwrap().parse().unwrap()).collect();
    assert_eq!(rates, [2e-3, 0.75 * 2e-3, 0.5 * 2e-3]);
    assert!(run(4_096, r#"mlp{"hidden":[3]}"#).unwrap_err().to_string().contains("choose another folder"));

    let options = PpoOptions::for_control(4_096).network("mlp").normalize_observations(false);
    let mut ppo =
        Ppo::with_options(PpoSettings { actors: 1, ..PpoSettings::for_env("game:unscaled") }, options).unwrap();
    let training = Training { steps_max: 1, folder: Some(folder.path().to_owned()), ..Training::until(f32::MAX) };
    let error = training.run(&mut ppo, |_| ()).unwrap_err().to_string();
    assert!(error.contains("differs in `normalizes_observations` of the options. "), "{error}");
    Training { resume_unchecked: true, ..training }.run(&mut ppo, |_| ()).unwrap();
}

#[test]
fn many_actors_need_no_more_steps_than_few() {
    let _rt = Runtime::init().unwrap();
    let settings = PpoSettings { actors: 32, ..PpoSettings::for_env("Pendulum-v1") };
    let mut ppo = Ppo::with_options(settings, PpoOptions::default().repeatable(true)).unwrap();
    let outcome = Training { steps_max: 110_000, ..Training::until(-200.0) }.run(&mut ppo, |_| ()).unwrap();
    assert!(outcome.is_solved, "{}", outcome.curve.csv());
    assert_eq!((ppo.metrics()["rollout_age"], ppo.metrics()["dropped_rollouts"]), (2.0, 0.0));
}

static GATE: Mutex<()> = Mutex::new(());
static STUCK_STEPS: AtomicU64 = AtomicU64::new(0);

/// The first step of all waits at the gate.
#[derive(Default)]
struct Stuck;

impl Env for Stuck {
    fn reset(&mut self, _: &mut Rng) {}

    fn step(&mut self, _: &[f32], _: &mut Rng) -> (f32, bool) {
        if STUCK_STEPS.fetch_add(1, SeqCst) == 0 {
            drop(GATE.lock());
        }
        (0.0, true)
    }

    fn observe(&self, _: &mut [f32]) {}
}

register_env!(EnvSpec::of::<Stuck>("Stuck", &[(-1.0, 1.0)], PUSH, 1));

// Guarantee: PPO drops old rollouts, and can repeat its result.
// Also tested by `repeatable_ppo_is_the_same_embedded_and_on_a_cluster`.
#[test]
fn a_late_rollout_delays_no_update_and_is_dropped() {
    let _rt = Runtime::builder().num_cpus(4).init().unwrap();
    let closed = GATE.lock().unwrap();
    let mut ppo = Ppo::new(PpoSettings { envs: 1, horizon: 4, ..PpoSettings::for_env("Stuck") }).unwrap();
    for _ in 0..6 {
        drop(ppo.iterate().unwrap());
    }
    drop(closed);
    let is_dropped = (0..100_000).any(|_| {
        let steps = ppo.iterate().unwrap().steps;
        let metrics = ppo.metrics();
        assert!(metrics["rollout_age"] <= 4.0 && steps as f32 == 4.0 * (2.0 + metrics["dropped_rollouts"]));
        metrics["dropped_rollouts"] > 0.0
    });
    assert!(is_dropped);
}

#[test]
fn repeatable_ppo_is_the_same_embedded_and_on_a_cluster() {
    let train = |seed: u64| {
        let settings = PpoSettings { seed, actors: 3, epochs: 2, ..PpoSettings::for_env("Pendulum-v1") };
        let mut ppo = Ppo::with_options(settings, PpoOptions::default().network("mlp").repeatable(true)).unwrap();
        let outcome = Training { steps_max: 10_000, ..Training::until(0.0) }.run(&mut ppo, |_| ()).unwrap();
        (ppo.policy().clone(), outcome.curve.points.iter().map(|point| point.mean_return).collect::<Vec<_>>())
    };
    let on_cluster = {
        let cluster = Cluster::local(2).unwrap();
        let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
        train(1)
    };
    let _rt = Runtime::init().unwrap();
    assert_eq!(train(1), on_cluster);
    assert_ne!(train(2), on_cluster);
}
