//! Gymnasium's environments, with the real packages.

use actinic_python::{Python, PythonProcess};
use actinic_rl::{
    env::{Actions, Envs, Observations, Step},
    Rng,
};
use serde_json::{json, Value};

use crate::skips;

/// Tests run in the folder of the crate, where Python finds this module.
const PROBES: &str = "tests.gymnasium.probes";

fn is_installed(test: &str) -> bool {
    let source = "from importlib.util import find_spec\n\
        def check(): assert all(map(find_spec, ['gymnasium', 'mujoco', 'ale_py']))";
    let is_installed = PythonProcess::start(&Python::source(source, "check")).is_ok();
    if !is_installed {
        let why = "Gymnasium, MuJoCo or ale-py is not installed; set ACTINIC_PYTHON to the output of scripts/python.sh";
        skips::passed_over(&format!("gymnasium::{test}"), why);
    }
    is_installed
}

fn mirror(settings: &Value, count: usize) -> actinic_rl::Result<Envs> {
    Envs::new(&format!("gymnasium:{PROBES}:Mirror-v0{settings}"), count, 0)
}

fn floats(values: &[f32]) -> Observations {
    values.to_vec().into()
}

/// Returns the numbers of terminated and of truncated episodes.
fn compare(id: &str, settings: Value) -> (usize, usize) {
    let mut envs = Envs::new(&format!("gymnasium:{id}{settings}"), 3, 7).unwrap();
    let reference = Python::module(PROBES, "Reference").args((id.to_owned(), 3, settings));
    let mut reference = PythonProcess::start(&reference).unwrap();
    assert_eq!(*envs.observations(), floats(&reference.call::<Vec<f32>>("reset", (7,)).unwrap()), "{id}");
    let mut rng = Rng::with_seed(1);
    let mut ends = (0, 0);
    for at in 0..100 {
        let actions: Vec<f32> = match &envs.spaces().actions {
            Actions::Discrete(choices) => (0..3).map(|_| rng.usize(..choices) as f32).collect(),
            actions => (0..3 * actions.width()).map(|_| 2.0 * rng.f32() - 1.0).collect(),
        };
        let (observations, rewards, terminated, truncated, finals): (Vec<f32>, _, Vec<bool>, Vec<bool>, Vec<f32>) =
            reference.call("step", (actions.clone(),)).unwrap();
        ends.0 += terminated.iter().filter(|flag| **flag).count();
        ends.1 += truncated.iter().filter(|flag| **flag).count();
        let expected = Step {
            observations: observations.into(),
            rewards,
            terminated,
            truncated,
            final_observations: finals.into(),
        };
        assert_eq!(*envs.step(&actions).unwrap(), expected, "{id}, step {at}");
    }
    envs.reset(9).unwrap();
    assert_eq!(*envs.observations(), floats(&reference.call::<Vec<f32>>("reset", (9,)).unwrap()), "{id}");
    ends
}

// Guarantee: Environments of Gymnasium step as they do there.
#[test]
fn steps_equal_those_of_gymnasiums_vector_environment() {
    if !is_installed("steps_equal_those_of_gymnasiums_vector_environment") {
        return;
    }
    let hopper = compare("Hopper-v5", json!({"max_episode_steps": 20, "healthy_reward": 0.5}));
    let lake = compare("FrozenLake-v1", json!({"max_episode_steps": 6}));
    assert!([hopper.0, hopper.1, lake.0, lake.1].iter().all(|ends| *ends > 0), "{hopper:?}, {lake:?}");
}

#[test]
fn actions_of_each_space_arrive_in_its_form() {
    if !is_installed("actions_of_each_space_arrive_in_its_form") {
        return;
    }
    let mut envs = mirror(&json!({"space": "offset"}), 2).unwrap();
    assert_eq!(envs.spaces().actions, Actions::Discrete(3));
    assert_eq!(envs.step(&[0.0, 2.0]).unwrap().observations, floats(&[1.0, 0.0, 0.0, 0.0, 0.0, 1.0]));
    assert!(envs.step(&[0.0, 3.0]).unwrap_err().to_string().contains("no index of its 3 choices"));

    let mut envs = mirror(&json!({"space": "bounds", "max_episode_steps": 1}), 2).unwrap();
    let bounds = vec![(-1.0, 1.0), (0.0, 5.0), (f32::NEG_INFINITY, f32::INFINITY)];
    assert_eq!((&envs.spaces().ranges, &envs.spaces().actions), (&bounds, &Actions::Continuous(bounds.clone())));
    let step = envs.step(&[3.0, 3.0, 30.0, -3.0, -3.0, -30.0]).unwrap();
    assert_eq!(step.final_observations, floats(&[1.0, 3.0, 30.0, -1.0, 0.0, -30.0]));
    assert_eq!(step.observations, floats(&[0.0; 6]));
    assert!(envs.step(&[f32::NAN; 6]).unwrap_err().to_string().contains("not a number"));

    // 9 is (1, 1, 1) among (2, 3, 2) combinations.
    let mut envs = mirror(&json!({"space": "combinations"}), 1).unwrap();
    assert_eq!(envs.spaces().actions, Actions::Discrete(12));
    assert_eq!(envs.step(&[9.0]).unwrap().observations, floats(&[0.0, 1.0, 0.0, 1.0, 0.0, 1.0]));

    let mut envs = mirror(&json!({"space": "mixed"}), 1).unwrap();
    assert_eq!(envs.spaces().actions, Actions::Continuous(vec![(-2.0, 2.0), (-2.0, 2.0), (1.0, 3.0), (0.0, 1.0)]));
    assert_eq!(envs.step(&[0.5, -9.0, 1.7, 0.8]).unwrap().observations, floats(&[0.5, -2.0, 0.0, 1.0, 0.0, 1.0]));
    let policy =
        actinic_rl::Policy::new(envs.name(), &[], actinic_train::nn::Activation::Tanh, &mut Rng::with_seed(1)).unwrap();
    let action = policy.act_once(&[1.0; 6]).unwrap();
    assert_eq!(action.iter().map(|number| number.fract() == 0.0).collect::<Vec<_>>(), [false, false, true, true]);
}

#[test]
fn images_stay_bytes_and_wrappers_and_masks_apply() {
    if !is_installed("images_stay_bytes_and_wrappers_and_masks_apply") {
        return;
    }
    let settings = json!({
        "obs_type": "grayscale", "max_episode_steps": 2, "wrappers": [["FrameStackObservation", {"stack_size": 2}]],
    });
    let mut envs = Envs::new(&format!("gymnasium:ALE/Pong-v5{settings}"), 1, u64::MAX).unwrap();
    assert_eq!((&envs.spaces().shape[..], &envs.spaces().actions), (&[2, 210, 160][..], &Actions::Discrete(6)));
    let Observations::Bytes(first) = envs.step(&[2.0]).unwrap().observations.clone() else { panic!("no bytes") };
    let Observations::Bytes(last) = &envs.step(&[2.0]).unwrap().final_observations else { panic!("no bytes") };
    assert!(first[210 * 160..] == last[..210 * 160] && first != *last);

    // The taxi cannot drop off a passenger at the start.
    let mut envs = Envs::new(r#"gymnasium:Taxi{"action_masks":true}"#, 4, 0).unwrap();
    let before = envs.action_masks().unwrap().to_vec();
    assert!(before.chunks(6).all(|mask| !mask[5]));
    // Four steps lead to the southern edge.
    for _ in 0..4 {
        envs.step(&[0.0; 4]).unwrap();
    }
    assert!(envs.action_masks().unwrap().chunks(6).all(|mask| !mask[0]) && before.chunks(6).any(|mask| mask[0]));
}

#[test]
fn a_mask_can_be_in_the_observation_and_have_parts() {
    if !is_installed("a_mask_can_be_in_the_observation_and_have_parts") {
        return;
    }
    let masked = |info: Value| {
        Envs::new(&format!("gymnasium:{PROBES}:Masked-v0{}", json!({"action_masks": true, "info": info})), 1, 0)
    };
    for info in [json!(null), json!([[0, 1], [1, 0, 1]]), json!([0, 0, 0, 1, 0, 1])] {
        assert_eq!(masked(info).unwrap().action_masks().unwrap(), [false, false, false, true, false, true]);
    }
    let error = masked(json!([1, 1])).err().unwrap().to_string();
    assert!(error.contains("the action mask has 2 values"), "{error}");
}

#[test]
fn failures_arrive_with_their_reason() {
    if !is_installed("failures_arrive_with_their_reason") {
        return;
    }
    let failures = [
        (Envs::new("gymnasium", 1, 0).err(), "needs an id"),
        (Envs::new("gymnasium:Hoper-v5", 1, 0).err(), "Did you mean: `Hopper`"),
        (mirror(&json!({"space": "offset", "colour": 1}), 1).err(), "unexpected keyword argument 'colour'"),
        (mirror(&json!({"space": "text"}), 1).err(), "is not supported"),
        (
            mirror(&json!({"space": "offset", "fails": true}), 1).unwrap().step(&[0.0]).err(),
            r#"raise RuntimeError("the robot has fallen")"#,
        ),
    ];
    for (error, expected) in failures {
        let text = error.unwrap().to_string();
        assert!(text.contains(expected), "{text}");
    }
}

fn train(env: &str, folder: &std::path::Path) -> actinic_rl::Outcome {
    use actinic_rl::{
        ppo::{Ppo, PpoSettings},
        Training,
    };
    let training = Training { steps_max: 1, folder: Some(folder.to_owned()), ..Training::until(1e9) };
    training.run(&mut Ppo::new(PpoSettings::for_env(env)).unwrap(), |_| ()).unwrap()
}

#[test]
fn numpy_chooses_the_actions_of_an_exported_policy() {
    if !is_installed("numpy_chooses_the_actions_of_an_exported_policy") {
        return;
    }
    let _rt = actinic::Runtime::init().unwrap();
    let bounds = format!("gymnasium:{PROBES}:Mirror-v0{}", json!({"space": "bounds", "max_episode_steps": 5}));
    for env in ["gymnasium:FrozenLake8x8-v1", "Pendulum-v1", &bounds] {
        let folder = tempfile::tempdir().unwrap();
        let mut rng = Rng::with_seed(1);
        let mut policy = train(env, folder.path()).policy;
        let file = folder.path().join("policy.safetensors");
        // The outputs of a young policy are all near zero.
        policy.parameters = policy.parameters.map(|_| rng.f32() - 0.5);
        policy.save(&file).unwrap();
        let loader = Python::source(include_str!("../../examples/policy.py"), "Policy").args((file,));
        let mut loader = PythonProcess::start(&loader).unwrap();
        for _ in 0..50 {
            // Many of these numbers are clipped.
            let observation: Vec<f32> = (0..policy.observation_width()).map(|_| 30.0 * rng.f32() - 15.0).collect();
            let ours = policy.act_once(&observation).unwrap();
            let theirs: Value = loader.call("act", (observation,)).unwrap();
            let theirs = theirs.as_array().map_or(std::slice::from_ref(&theirs), Vec::as_slice);
            let is_close = |(ours, theirs): (&f32, &Value)| (f64::from(*ours) - theirs.as_f64().unwrap()).abs() < 0.02;
            assert!(ours.len() == theirs.len() && ours.iter().zip(theirs).all(is_close), "{env}: {ours:?}, {theirs:?}");
        }
    }
}

#[test]
fn an_evaluation_cuts_episodes_that_never_end() {
    if !is_installed("an_evaluation_cuts_episodes_that_never_end") {
        return;
    }
    let _rt = actinic::Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let outcome = train("gymnasium:CliffWalking-v1", folder.path());
    assert!(outcome.curve.points[0].mean_return <= -30_000.0 && folder.path().join("checkpoint.msgpack").exists());
}
