//! Table 4: the steps of Pendulum simulations for each second, in bulk-synchronous rounds and as independent tasks.
//!
//! As in the paper, there are three rollouts for each CPU, of 10 to 1,000 steps, and a step takes as long as in the paper's Python
//! environment. In the bulk-synchronous form, each round of one rollout for each CPU waits for the whole round before.

use std::error::Error;

use super::Options;
use crate::{
    model::MS,
    plan::{plain, Plan, Step, Tasks},
    rng::Rng,
    show,
    world::{Settings, World},
};

/// The paper measures 22,600 steps for each second on one CPU.
const STEP_NS: u64 = 44_000;
const ROUNDS: u32 = 3;
const BEGIN_NS: u64 = 500 * MS;
const END_NS: u64 = 120_000 * MS;

/// The simulated steps for each second. Rounds before the measured ones start the workers.
///
/// # Errors
/// If the program does not end.
pub(crate) fn measure(cpus: u32, has_barriers: bool, seed: u64) -> Result<f64, String> {
    let mut settings = Settings::nodes(cpus.div_ceil(16), seed);
    settings.cpus = cpus.min(16).into();
    let mut world = World::new(settings);
    let mut rng = Rng::new(seed);
    let mut tasks: Vec<Step> = (0..cpus).map(|_| Step { ran_ns: 2_000 * MS, ..Step::default() }).collect();
    let mut steps = 0;
    for round in 0..ROUNDS {
        let before = if has_barriers { round * cpus } else { 0 };
        for _ in 0..cpus {
            let length = 10 + rng.below(991);
            steps += length;
            tasks.push(Step { ran_ns: length * STEP_NS, after: (before..before + cpus).collect(), ..Step::default() });
        }
    }
    let driver = world.driver(0, Plan::of(vec![plain()], Tasks::Graph(tasks)), BEGIN_NS);
    let mut began = None;
    let is_over = world.run(END_NS, |world| {
        if world.outcome(driver).0 >= cpus {
            began.get_or_insert(world.now);
        }
        world.is_over(driver)
    });
    let began = began.filter(|_| is_over).ok_or_else(|| world.left_of(driver))?;
    Ok(steps as f64 * 1e9 / (world.ended_at(driver) - began) as f64)
}

/// Prints the table.
///
/// # Errors
/// As [`measure`].
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for cpus in [1, 16, 256].into_iter().filter(|cpus| *cpus <= 16 * options.nodes) {
        let mean = |has_barriers| {
            let rates = (0..5).map(|run| measure(cpus, has_barriers, options.seed + run));
            rates.sum::<Result<f64, String>>().map(|sum| sum / 5.0)
        };
        let rounds = mean(true)?;
        let tasks = mean(false)?;
        rows.push(vec![cpus.to_string(), show::short(rounds), show::short(tasks), format!("{:.2}", tasks / rounds)]);
    }
    show::table(
        "Pendulum steps for each second (Table 4)",
        &["CPUs", "bulk-synchronous", "asynchronous", "ratio"],
        &rows,
    );
    Ok(())
}
