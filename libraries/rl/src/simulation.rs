//! Rollouts of different lengths as tasks: Table 4 of the Ray paper.

use std::time::Instant;

use actinic::prelude::*;
use fastrand::Rng;

use crate::{check_positive, env::VectorEnv, Result};

/// When rollouts start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// In rounds of one rollout for each CPU, with a barrier between them, as in an MPI program.
    BulkSynchronous,
    /// Each rollout starts as soon as a CPU is free.
    Asynchronous,
}

/// Steps `instances` instances with random actions. Returns their total number of steps.
#[remote(id = "actinic_rl::simulation::random_rollout")]
fn random_rollout(env: String, instances: usize, steps: u64, seed: u64) -> Result<u64> {
    let mut envs = VectorEnv::new(&env, instances, seed)?;
    let mut rng = Rng::with_seed(!seed);
    let space = envs.spec().actions;
    let mut actions = vec![0.0; instances * space.width()];
    for _ in 0..steps {
        actions.fill_with(|| space.sample(&mut rng));
        envs.step(&actions);
    }
    Ok(steps * instances as u64)
}

/// Runs `rounds` rollouts for each CPU of the runtime, and returns the steps per second. A rollout has 10 to 1,000 steps, as in
/// the paper, in each of `instances` instances. Both schedules get rollouts of the same lengths.
///
/// # Errors
/// If the environment is unknown, a count is zero, or a task fails.
pub fn steps_per_second(env: &str, instances: usize, rounds: usize, schedule: Schedule) -> Result<f64> {
    check_positive(&[("instances", instances), ("rounds", rounds)], &[])?;
    let runtime = Runtime::current()?;
    let cpus = runtime.cluster_resources().of("CPU").units() as usize;
    let cpus = cpus.max(1);
    let (batches, rollouts_per_batch) = match schedule {
        Schedule::BulkSynchronous => (rounds, cpus),
        Schedule::Asynchronous => (1, rounds * cpus),
    };
    let mut rng = Rng::with_seed(1);
    let mut steps = 0;
    let began = Instant::now();
    for _ in 0..batches {
        let mut calls = Vec::with_capacity(rollouts_per_batch);
        for _ in 0..rollouts_per_batch {
            let length = rng.u64(10..=1_000);
            let seed = rng.u64(..);
            calls.push(random_rollout.remote(env, instances, length, seed));
        }
        let steps_of_rollouts = runtime.get(&calls)?;
        steps += steps_of_rollouts.iter().sum::<u64>();
    }
    Ok(steps as f64 / began.elapsed().as_secs_f64())
}
