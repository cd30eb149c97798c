//! The Rust side of PPO with a module of PyTorch. `stand_in.py` replaces PyTorch; `make models` checks the real one.

use std::{fs, path::PathBuf, process::Command};

use actinic::{cluster::Cluster, prelude::*};
use actinic_python::{Python, PythonProcess};
use actinic_rl::{
    network::NetworkKind,
    ppo::{Learner, Ppo, PpoOptions, PpoSettings},
    register_network, with_settings, Algorithm, Policy, Training,
};
use serde::Deserialize;
use serde_json::{json, Value};
use tempfile::TempDir;

use crate::skips;

/// The gradient steps of an update with `settings`.
const STEPS: u64 = 4;

register_network!(NetworkKind::torch("stand-in", |request| {
    let settings: Value = request.settings()?;
    Ok(Python::source(include_str!("stand_in.py"), "Linear").args(settings).threads(1))
}));

#[derive(Debug, Deserialize)]
struct Report {
    /// The gradient steps of the whole training, which the stand-in keeps as the state of its optimiser.
    steps: u64,
    /// The rollouts on the device after the update.
    kept: usize,
    /// The largest difference between a recorded log probability and that of the parameters before the update.
    ratio_error: f64,
    targets: Vec<f64>,
    r#type: String,
    device: String,
}

struct StandIn(TempDir);

impl StandIn {
    fn new(test: &str) -> Option<Self> {
        if PythonProcess::start(&Python::module("numpy", "zeros").args((1,))).is_err() {
            let why = "NumPy is not installed; set ACTINIC_PYTHON to the output of scripts/python.sh";
            skips::passed_over(&format!("torch::{test}"), why);
            return None;
        }
        Some(Self(tempfile::tempdir().unwrap()))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn options(&self) -> PpoOptions {
        PpoOptions::default().network(with_settings("stand-in", &json!({"folder": self.0.path()})).unwrap())
    }

    fn report(&self) -> Report {
        serde_json::from_slice(&fs::read(self.file("report.json")).unwrap()).unwrap()
    }

    /// The ids of all its processes so far.
    fn processes(&self) -> Vec<String> {
        fs::read_to_string(self.file("processes")).unwrap().lines().map(str::to_owned).collect()
    }

    fn kill_newest_process(&self) {
        let kill = format!("kill -9 {}", self.processes().last().unwrap());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }
}

fn settings(env: &str) -> PpoSettings {
    PpoSettings { actors: 3, horizon: 8, epochs: 2, minibatch: 128, learning_rate: 2.0, ..PpoSettings::for_env(env) }
}

#[test]
fn each_sample_meets_its_observation_and_probability() {
    let Some(stand_in) = StandIn::new("each_sample_meets_its_observation_and_probability") else { return };
    let _rt = Runtime::init().unwrap();
    for (env, element) in [("game:picture", "uint8"), ("game:masked", "float32"), ("CartPole-v1", "float32")] {
        let mut ppo = Ppo::with_options(settings(env), stand_in.options().age_max(0)).unwrap();
        for _ in 0..3 {
            assert_eq!(ppo.iterate().unwrap().steps, 2 * 16 * 8);
            let report = stand_in.report();
            assert!(report.ratio_error < 1e-4 && report.r#type == element && report.kept == 0, "{env}: {report:?}");
        }
    }
}

#[test]
fn a_truncated_episode_gets_its_value_from_the_module() {
    let Some(stand_in) = StandIn::new("a_truncated_episode_gets_its_value_from_the_module") else { return };
    let _rt = Runtime::init().unwrap();
    let settings = PpoSettings { reward_scale: 1.0, discount: 0.5, ..settings("game:truncated") };
    Ppo::with_options(settings, stand_in.options()).unwrap().iterate().unwrap();
    // A terminated episode earns 1. A truncated one earns 0.5, and its last state has the value 5.
    assert_eq!(stand_in.report().targets, [1.0, 3.0]);
}

// Guarantee: PPO with a module of PyTorch loses no update with its learner actor or a node.
// Also tested by `a_failed_update_leaves_no_trace`.
#[test]
fn a_module_learns_through_lost_learners_and_nodes() {
    let Some(stand_in) = StandIn::new("a_module_learns_through_lost_learners_and_nodes") else { return };
    let with_gpu: &[_] = &[("CPU", 1.0), ("GPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], with_gpu, &[("CPU", 1.0)]]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let mut ppo = Ppo::with_options(settings("game:picture"), stand_in.options().num_gpus(1)).unwrap();
    for update in 1..=20 {
        match update {
            2 => stand_in.kill_newest_process(),
            4 => fs::write(stand_in.file("exit"), "").unwrap(),
            6 => cluster.nodes()[2].kill().unwrap(),
            14 => {
                cluster.add_node(with_gpu).unwrap();
                cluster.nodes()[1].kill().unwrap();
            }
            _ => {}
        }
        ppo.iterate().unwrap();
        let report = stand_in.report();
        assert_eq!((report.steps, &*report.device), (update * STEPS, "cuda"));
        assert!(ppo.metrics()["rollout_age"] <= 4.0);
        // The rollout of the lost simulator has become stale, so only running rollouts remain.
        assert!(update != 13 || report.kept <= 3, "{report:?}");
    }
    assert!(stand_in.processes().len() >= 4);
    assert!(ppo.policy().evaluate(100, 0).unwrap().0 > 0.9);
}

#[test]
fn a_failed_update_leaves_no_trace() {
    let Some(stand_in) = StandIn::new("a_failed_update_leaves_no_trace") else { return };
    let _rt = Runtime::builder().num_gpus(1).init().unwrap();
    let mut ppo = Ppo::with_options(settings("CartPole-v1"), stand_in.options().num_gpus(1)).unwrap();
    ppo.iterate().unwrap();
    let state = |ppo: &Ppo| rmp_serde::to_vec(&ppo.save()).unwrap();
    let before = state(&ppo);
    fs::write(stand_in.file("raise"), "").unwrap();
    let error = ppo.iterate().unwrap_err();
    assert!(error.to_string().contains("the device is full"), "{error}");
    assert_eq!(stand_in.processes().len(), 1);

    fs::write(stand_in.file("exit"), "always").unwrap();
    assert!(ppo.iterate().is_err());
    assert_eq!((stand_in.processes().len(), state(&ppo)), (4, before));

    fs::remove_file(stand_in.file("exit")).unwrap();
    ppo.iterate().unwrap();
    let report = stand_in.report();
    assert_eq!((report.steps, &*report.device), (2 * STEPS, "cuda"));

    // The drop frees the only GPU.
    drop(ppo);
    Ppo::with_options(settings("CartPole-v1"), stand_in.options().num_gpus(1)).unwrap().iterate().unwrap();
}

#[test]
fn a_module_resumes_and_its_export_acts() {
    let Some(stand_in) = StandIn::new("a_module_resumes_and_its_export_acts") else { return };
    let _rt = Runtime::init().unwrap();
    let run = |updates: u64| {
        let mut ppo = Ppo::with_options(settings("game:picture"), stand_in.options().age_max(0))?;
        let folder = Some(stand_in.file("training"));
        let training = Training { steps_max: updates * 256, folder, evaluate_every: 1, ..Training::until(2.0) };
        training.run(&mut ppo, |_| ())
    };
    run(10).unwrap();
    let best = run(20).unwrap().policy;
    assert_eq!(stand_in.report().steps, 20 * STEPS);
    // Each training has had one learner, and one process for all its evaluations.
    assert_eq!(stand_in.processes().len(), 4);
    assert_eq!(fs::read(stand_in.file("training/checkpoint.msgpack")).unwrap()[0], 4);

    let export = stand_in.file("training/policy.safetensors");
    let mut policy = Policy::load(&export).unwrap();
    assert_eq!(policy, best);
    assert!(policy.evaluate(100, 0).unwrap().0 > 0.9);
    stand_in.kill_newest_process();
    assert!(policy.evaluate(100, 0).unwrap().0 > 0.9);
    policy.parameters.make_mut().fill(0.0);
    assert!(policy.evaluate(100, 0).unwrap().0 < 0.5);

    fs::write(stand_in.file("rename"), "").unwrap();
    let errors = [run(30).unwrap_err(), Policy::load(&export).unwrap().evaluate(1, 0).unwrap_err()];
    for error in errors {
        assert!(error.to_string().contains("renamed"), "{error}");
    }
}

#[test]
fn options_that_a_network_cannot_follow_are_refused() {
    let _rt = Runtime::init().unwrap();
    let settings = settings("CartPole-v1");
    let module = || PpoOptions::default().network("stand-in");
    for (options, reason) in [
        (module().repeatable(true), "repeatable(false)"),
        (module().num_gpus(2), "from 0 to 1"),
        (PpoOptions::default().num_gpus(1), "needs `Ppo` with a module"),
    ] {
        let error = Ppo::with_options(settings.clone(), options).err().unwrap();
        assert!(error.to_string().contains(reason), "{error}");
    }
    let error = Learner::with_options(&settings, &module()).unwrap_err();
    assert!(error.to_string().contains("learns only in the actors of `Ppo`"), "{error}");
}
