//! Figure 3 of the Ray paper (Moritz et al., OSDI 2018): trains a policy with simulators and updates.
//!
//! Simulators are actors with one GPU each, updates are tasks with two, and a nested task coordinates them. The simulators balance
//! a pole on a cart. The policy weighs the four numbers that describe a simulator's state. It is trained with evolution strategies
//! (Salimans et al., 2017): random changes are tried, and the policy moves towards the successful ones. The GPUs are logical: the
//! runtime assigns them, but this code does not use them.
//!
//! `cargo run --release --example train_policy`

use actinic::prelude::*;
use rand_xoshiro::{
    rand_core::{Rng as _, SeedableRng},
    SplitMix64,
};
use serde::{Deserialize, Serialize};

type Policy = [f64; 4];

const STEPS_MAX: u32 = 500;
const SIMULATORS: u64 = 2;
const ROUNDS: u64 = 51;
const TRIES: u64 = 24; // for each simulator and round

/// The result of one changed policy.
#[derive(Clone, Serialize, Deserialize)]
struct Rollout {
    change: Policy,
    /// The number of steps for which the pole stayed up.
    steps: u32,
}

/// A number from -1 to 1 that depends only on the seed (SplitMix64).
fn random(seed: u64) -> f64 {
    // Skips to the output with the number `seed`: each step adds this constant to the state.
    let state = seed.wrapping_sub(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let upper_53_bits = SplitMix64::seed_from_u64(state).next_u64() >> 11;
    upper_53_bits as f64 / (1_u64 << 52) as f64 - 1.0
}

/// The initial policy.
#[remote]
fn create_policy() -> Policy {
    [0.01, -0.02, -0.03, 0.01]
}

/// A cart with a pole (Barto, Sutton and Anderson, 1983).
#[remote]
struct Simulator {
    seed: u64,
    gpus: Vec<u32>,
}

#[remote]
impl Simulator {
    fn new(seed: u64) -> Self {
        Self { seed, gpus: actinic::gpu_ids() }
    }

    fn gpus(&self) -> Vec<u32> {
        self.gpus.clone()
    }

    /// Tries random changes of the policy, and the opposite of each.
    fn rollouts(&mut self, policy: Policy) -> Vec<Rollout> {
        let mut tried = Vec::new();
        for _ in 0..TRIES / 2 {
            self.seed += 1;
            let change: Policy = std::array::from_fn(|at| random(self.seed * 8 + at as u64));
            for sign in [1.0, -1.0] {
                let change = change.map(|weight| sign * weight);
                let changed_policy = std::array::from_fn(|at| policy[at] + 0.3 * change[at]);
                let steps = balance(changed_policy, self.seed);
                tried.push(Rollout { change, steps });
            }
        }
        tried
    }
}

/// Simulates a cart with a pole. Returns the number of steps for which the pole stays up.
fn balance(policy: Policy, seed: u64) -> u32 {
    const STEP_SECONDS: f64 = 0.02;
    const GRAVITY: f64 = 9.8;
    const TOTAL_MASS: f64 = 1.1;
    const POLE_MASS: f64 = 0.1;
    const POLE_HALF_LENGTH: f64 = 0.5;
    const POLE_MOMENT: f64 = POLE_MASS * POLE_HALF_LENGTH;

    let first_seed = (!seed).wrapping_mul(8);
    let [mut x, mut speed, mut angle, mut turn]: [f64; 4] =
        std::array::from_fn(|at| 0.05 * random(first_seed.wrapping_add(at as u64)));
    for step in 0..STEPS_MAX {
        let score = policy[0] * x + policy[1] * speed + policy[2] * angle + policy[3] * turn;
        let force = if score > 0.0 { 10.0 } else { -10.0 };
        let push = (force + POLE_MOMENT * turn * turn * angle.sin()) / TOTAL_MASS;
        let effective_length = POLE_HALF_LENGTH * (4.0 / 3.0 - POLE_MASS * angle.cos() * angle.cos() / TOTAL_MASS);
        let angular_acceleration = (GRAVITY * angle.sin() - angle.cos() * push) / effective_length;
        let acceleration = push - POLE_MOMENT * angular_acceleration * angle.cos() / TOTAL_MASS;
        x += STEP_SECONDS * speed;
        speed += STEP_SECONDS * acceleration;
        angle += STEP_SECONDS * turn;
        turn += STEP_SECONDS * angular_acceleration;
        if x.abs() > 2.4 || angle.abs() > 12_f64.to_radians() {
            return step;
        }
    }
    STEPS_MAX
}

/// Moves the policy towards the changes with the best results.
#[remote]
fn update_policy(policy: Policy, rollouts: Vec<Vec<Rollout>>) -> Policy {
    assert_eq!(actinic::gpu_ids().len(), 2, "it has two GPUs to itself while it runs");
    let tried: Vec<&Rollout> = rollouts.iter().flatten().collect();
    let mean = tried.iter().map(|rollout| f64::from(rollout.steps)).sum::<f64>() / tried.len() as f64;
    let squares = tried.iter().map(|rollout| (f64::from(rollout.steps) - mean).powi(2)).sum::<f64>();
    let variance = squares / tried.len() as f64;
    let spread = variance.sqrt().max(1.0);
    let mut pull: Policy = [0.0; 4];
    for rollout in &tried {
        let advantage = (f64::from(rollout.steps) - mean) / spread;
        for (sum, change) in pull.iter_mut().zip(rollout.change) {
            *sum += advantage * change;
        }
    }
    std::array::from_fn(|at| policy[at] + 0.2 * pull[at] / tried.len() as f64)
}

/// The function `train_policy` of the paper, line by line.
#[remote]
fn train_policy() -> Result<Policy, TaskError> {
    let mut policy = create_policy.remote();
    let simulators: Vec<_> =
        (0..SIMULATORS).map(|at| Simulator::options().num_gpus(1).remote(1_000_000 * at)).collect();
    for simulator in &simulators {
        let gpus = actinic::get(&simulator.gpus())?;
        println!("a simulator has GPU {gpus:?}");
    }
    for round in 0..ROUNDS {
        let rollouts: Vec<ObjectRef<Vec<Rollout>>> = simulators.iter().map(|sim| sim.rollouts(&policy)).collect();
        policy = update_policy.options().num_gpus(2).remote(&policy, &rollouts);
        if round % 10 == 0 {
            let tried = actinic::get(&rollouts)?;
            let steps: Vec<u32> = tried.iter().flatten().map(|rollout| rollout.steps).collect();
            let mean = f64::from(steps.iter().sum::<u32>()) / steps.len() as f64;
            println!("round {:>3}   the pole stayed up for {mean:>3.0} of {STEPS_MAX} steps", round + 1);
        }
    }
    actinic::get(&policy)
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::builder().num_gpus(4.0).init()?;
    let policy = rt.get(&train_policy.remote())?;
    println!("the policy: {policy:.2?}");
    let steps: Vec<u32> = (0..100).map(|seed| balance(policy, 77_000_000 + seed)).collect();
    let mean = f64::from(steps.iter().sum::<u32>()) / steps.len() as f64;
    println!("in 100 new games: {mean:.0} of {STEPS_MAX} steps");
    assert!(mean > 400.0, "the policy should balance the pole");
    Ok(())
}
