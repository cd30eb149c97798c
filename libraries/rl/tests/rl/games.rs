//! Small games as a `BatchEnv`: what PPO learns from each part of that interface, and what happens if one breaks it.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use actinic::prelude::*;
use actinic_rl::{
    dqn::{Dqn, DqnSettings},
    env::{Actions, BatchEnv, EnvFamily, EnvRequest, Envs, Observations, Spaces, Step},
    es::{Es, EsSettings},
    ppo::{Decay, Ppo, PpoOptions, PpoSettings},
    register_env, with_settings, Algorithm, Error, Failure, Outcome, Rng, Training,
};
use serde::{Deserialize, Serialize};

/// The side of a picture.
const SIDE: usize = 8;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    goal: [f32; 3],
}

/// An episode has one step. Each instance has a secret from 0 to 3.
struct Game {
    id: String,
    goal: [f32; 3],
    secrets: Vec<usize>,
    masks: Vec<bool>,
    rng: Rng,
}

static FLAKY_STEPS: AtomicUsize = AtomicUsize::new(0);

impl Game {
    fn deal(&mut self) -> Observations {
        self.secrets.fill_with(|| self.rng.usize(..4));
        self.masks = self.secrets.iter().flat_map(|secret| [0, 1, 2, 3].map(|action| action <= *secret)).collect();
        match &*self.id {
            // A bright square in one quarter.
            "picture" => {
                let mut pictures: Vec<u8> = (0..self.secrets.len() * SIDE * SIDE).map(|_| self.rng.u8(..32)).collect();
                for (picture, secret) in pictures.chunks_mut(SIDE * SIDE).zip(&self.secrets) {
                    let corner = (secret / 2 * 4 + self.rng.usize(..3)) * SIDE + secret % 2 * 4 + self.rng.usize(..3);
                    for offset in [0, 1, SIDE, SIDE + 1] {
                        picture[corner + offset] = 255;
                    }
                }
                pictures.into()
            }
            "bytes" => vec![0_u8; self.secrets.len()].into(),
            "masked" | "truncated" | "aim" => vec![0.0_f32; self.secrets.len()].into(),
            _ => self.secrets.iter().map(|secret| 5_000.0 + *secret as f32).collect::<Vec<_>>().into(),
        }
    }

    fn reward(&self, secret: usize, action: &[f32]) -> Result<f32, Failure> {
        Ok(match &*self.id {
            "aim" if !(10.0..=20.0).contains(&action[0]) || !(-0.1..=0.0).contains(&action[1]) => {
                return Err("out of bounds".into())
            }
            "aim" => {
                -[0.2, 20.0, 1.0].iter().enumerate().map(|(at, x)| x * (action[at] - self.goal[at]).abs()).sum::<f32>()
            }
            "masked" if action[0] as usize > secret => return Err("a forbidden action".into()),
            "masked" => action[0],
            "truncated" => 1.0 - 0.5 * action[0].min(1.0),
            "unscaled" => 1e6 * f32::from(action[0] as usize == secret),
            _ => f32::from(action[0] as usize == secret),
        })
    }
}

impl BatchEnv for Game {
    fn create(request: &EnvRequest<'_>) -> Result<Self, Failure> {
        let id = request.id().to_owned();
        let goal = request.settings::<Settings>()?.goal;
        Ok(Self { id, goal, secrets: vec![0; request.instances()], masks: Vec::new(), rng: Rng::with_seed(0) })
    }

    fn spaces(&self) -> Spaces {
        match &*self.id {
            "picture" => Spaces::bytes([SIDE, SIDE], Actions::Discrete(4)),
            "aim" => Spaces::floats([1], Actions::Continuous(vec![(10.0, 20.0), (-0.1, 0.0), (0.0, f32::INFINITY)])),
            "empty" => Spaces::floats([1], Actions::Discrete(0)),
            "wide" => Spaces::floats([2], Actions::Discrete(4)),
            _ => Spaces::floats([1], Actions::Discrete(4)),
        }
    }

    fn reset(&mut self, seed: u64) -> Result<Observations, Failure> {
        self.rng.seed(seed);
        Ok(self.deal())
    }

    fn step(&mut self, actions: &[f32]) -> Result<Step, Failure> {
        if self.id == "down" || (self.id == "flaky" && [3, 100].contains(&FLAKY_STEPS.fetch_add(1, SeqCst))) {
            return Err("the connection is lost".into());
        }
        let rows = || actions.chunks(actions.len() / self.secrets.len());
        let rewards = self.secrets.iter().zip(rows()).map(|(secret, action)| self.reward(*secret, action));
        let rewards = rewards.collect::<Result<_, _>>()?;
        let truncated: Vec<bool> = rows().map(|action| self.id == "truncated" && action[0] > 0.0).collect();
        let terminated = truncated.iter().map(|is_cut| !is_cut).collect();
        let observations = self.deal();
        let final_observations = if self.id == "forgetful" { Observations::default() } else { observations.clone() };
        Ok(Step { observations, rewards, terminated, truncated, final_observations })
    }

    fn action_masks(&self) -> Option<&[bool]> {
        (self.id == "masked").then_some(&self.masks)
    }
}

register_env!(EnvFamily::of::<Game>("game"));

/// Trains until the target, which must take at most `steps_max` steps.
pub(crate) fn learn(env: &str, options: PpoOptions, target: f32, steps_max: u64) -> Outcome {
    let mut ppo = Ppo::with_options(PpoSettings::for_env(env), options.repeatable(true)).unwrap();
    let training = Training { steps_max, evaluate_every: 1, ..Training::until(target) };
    let outcome = training.run(&mut ppo, |_| ()).unwrap();
    assert!(outcome.is_solved, "{env}: {}", outcome.curve.csv());
    outcome
}

fn after_updates(env: &str, options: PpoOptions, updates: usize) -> Ppo {
    let mut ppo = Ppo::with_options(PpoSettings::for_env(env), options.age_max(0).repeatable(true)).unwrap();
    for _ in 0..updates {
        drop(ppo.iterate().unwrap());
    }
    ppo
}

#[test]
fn ppo_learns_from_unscaled_observations_and_rewards() {
    let _rt = Runtime::init().unwrap();
    learn("game:unscaled", PpoOptions::default(), 1e6, 40_000);
    let value_loss = |options| after_updates("game:unscaled", options, 1).metrics()["value_loss"];
    assert!(value_loss(PpoOptions::default()) < 1.0);
    assert!(value_loss(PpoOptions::default().normalize_rewards(false)) > 1e6);
    let scaled = PpoSettings { reward_scale: 1.0, ..PpoSettings::for_env("game:unscaled") };
    let mut scaled = Ppo::new(scaled).unwrap();
    scaled.iterate().unwrap();
    assert!(scaled.metrics()["value_loss"] > 1e6, "a program's `reward_scale` applies");
    let blind = after_updates("game:unscaled", PpoOptions::default().normalize_observations(false), 1);
    assert_eq!(blind.policy().features(ndarray::aview2(&[[5_000.0]]))[(0, 0)], 5_000.0);
}

#[test]
fn each_action_keeps_its_own_bounds() {
    let _rt = Runtime::init().unwrap();
    let env = with_settings("game:aim", &Settings { goal: [18.0, -0.09, 1.5] }).unwrap();
    let action = learn(&env, PpoOptions::default(), -0.2, 60_000).policy.act_once(&[0.0]).unwrap();
    assert!((action[0] - 18.0).abs() < 1.0 && (action[1] + 0.09).abs() < 0.01 && action[2] > 1.3, "{action:?}");
}

#[test]
fn a_truncated_episode_keeps_the_value_of_its_last_state() {
    let _rt = Runtime::init().unwrap();
    // Action 0 earns 1 and terminates. The others earn 0.5, and the game would go on.
    let ppo = after_updates("game:truncated", PpoOptions::default(), 8);
    assert_eq!(ppo.policy().evaluate(4, 0).unwrap(), (0.5, 4));
}

#[test]
fn masked_actions_are_never_taken() {
    let _rt = Runtime::init().unwrap();
    let ppo = after_updates("game:masked", PpoOptions::default().entropy(0.01, Decay::None), 6);
    let masks = [[true, true, true, true], [true, true, true, false], [true, true, false, false]];
    assert_eq!(masks.map(|mask| ppo.policy().act_masked(&[0.0], &mask).unwrap()[0]), [3.0, 2.0, 1.0]);
    assert!(ppo.policy().evaluate(100, 0).unwrap().0 > 1.0);
    assert!(ppo.policy().act_masked(&[0.0], &[false; 4]).is_err());
    let refused = Dqn::new(DqnSettings::for_env("game:masked")).unwrap().iterate().unwrap_err();
    assert!(refused.to_string().contains("without masks"), "{refused}");
}

#[test]
fn entropy_and_limits_restrain_an_update() {
    let _rt = Runtime::init().unwrap();
    let metrics = |env, options| after_updates(env, options, 2).metrics();
    let plain = PpoOptions::default;
    for env in ["game:plain", "game:aim"] {
        let free = metrics(env, plain());
        let exploring = metrics(env, plain().entropy(3.0, Decay::None));
        assert!(exploring["entropy"] > free["entropy"] + 0.02, "{exploring:?} {free:?}");
        assert!(free["kl"] > 1e-3 && free["clip_fraction"] > 0.0 && free["epochs"] == 8.0, "{free:?}");
    }
    assert_eq!(metrics("game:plain", plain().kl_max(1e-6))["epochs"], 1.0);
    assert!(metrics("game:plain", plain().gradient_norm_max(1e-12))["kl"] < 1e-5);
    // The second update begins after 1,024 steps.
    let rate = |decay| metrics("game:plain", plain().learning_rate_decay(decay))["learning_rate"];
    assert_eq!(rate(Decay::Linear { steps: 4_096, end: 0.0 }), 0.75 * 2e-3);
    assert!((rate(Decay::Cosine { steps: 3_072, end: 0.2 }) - 0.8 * 2e-3).abs() < 1e-8);
    assert!(metrics("game:plain", plain().clip_decay(Decay::Linear { steps: 1, end: 0.0 }))["clip_fraction"] > 0.99);
}

#[test]
fn a_failing_environment_is_created_again() {
    let _rt = Runtime::init().unwrap();
    learn("game:flaky", PpoOptions::default(), 1.0, 40_000);
    assert!(FLAKY_STEPS.load(SeqCst) > 100);
    let errors = [
        Ppo::new(PpoSettings::for_env("game:down")).unwrap().iterate().unwrap_err(),
        Es::new(EsSettings::for_env("game:down")).unwrap().iterate().unwrap_err(),
        Dqn::new(DqnSettings::for_env("game:down")).unwrap().iterate().unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("game:down has failed: the connection is lost"), "{error}");
    }
}

#[test]
fn wrong_results_and_names_of_environments_are_errors() {
    for (env, reason) in [
        ("game:wide", "observations have 2 numbers, not 4"),
        ("game:bytes", "another type than its spaces"),
        ("game:forgetful", "final observations have 0 numbers, not 2"),
        ("game:empty", "are empty"),
        (r#"game:aim{"gaol":1}"#, "unknown field `gaol`"),
        ("game:aim{", "settings are invalid"),
        ("game:aim", "needs 6 numbers, not 2"),
        ("gaem:aim", "\"game\""),
    ] {
        let error = Envs::new(env, 2, 0).and_then(|mut envs| envs.step(&[0.0; 2]).map(drop)).unwrap_err();
        assert!(error.to_string().contains(reason), "{env}: {error}");
    }
    assert!(matches!(with_settings("game", &3), Err(Error::Invalid(_))));
    let options = PpoOptions::default;
    for invalid in [
        options().entropy(f32::NAN, Decay::None),
        options().kl_max(0.0),
        options().learning_rate_decay(Decay::Linear { steps: 0, end: 0.0 }),
    ] {
        assert!(matches!(Ppo::with_options(PpoSettings::for_env("game"), invalid), Err(Error::Invalid(_))));
    }
}
