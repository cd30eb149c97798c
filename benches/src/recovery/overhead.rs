//! The cost of fault tolerance while nothing fails: the throughput with and without fault tolerance, measured in turns.

use std::time::Instant;

use actinic::{cluster::Cluster, prelude::*, RuntimeBuilder};
use actinic_actors::runtime::observer::TASK_EVENTS_DEFAULT;
use actinic_bench_harness::{
    stats::{sorted, Interval},
    timing::in_turns,
};
use serde::{Deserialize, Serialize};

use crate::row::Outcome;

#[remote]
fn nothing() {}

#[remote]
fn zeros() -> Option<Tensor<u8>> {
    Tensor::from_vec([200_000], vec![0; 200_000]).ok()
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Counter(u64);

#[remote]
impl Counter {
    fn new() -> Self {
        Self(0)
    }

    fn count(&mut self) {
        self.0 += 1;
    }
}

/// Runs a number of operations. The flag turns fault tolerance on. Loads of tasks ignore the flag, because the runtime decides on lineage.
type Load = fn(&Runtime, usize, bool) -> Outcome<()>;

fn empty_tasks(rt: &Runtime, count: usize, _recovers: bool) -> Outcome<()> {
    let results: Vec<_> = (0..count).map(|_| nothing.remote()).collect();
    rt.get(&results)?;
    Ok(())
}

fn large_results(rt: &Runtime, count: usize, _recovers: bool) -> Outcome<()> {
    for _ in 0..count.div_ceil(100) {
        let results: Vec<_> = (0..100).map(|_| zeros.remote()).collect();
        rt.wait(&results, results.len(), None)?;
    }
    Ok(())
}

fn calls<const CHECKPOINT_EVERY: u64>(rt: &Runtime, count: usize, recovers: bool) -> Outcome<()> {
    let restarting = Counter::options().max_restarts(-1).max_task_retries(-1);
    let counter = if !recovers {
        Counter::remote()
    } else if CHECKPOINT_EVERY == 0 {
        restarting.remote()
    } else {
        restarting.checkpoint_every(CHECKPOINT_EVERY).remote()
    };
    let answers: Vec<_> = (0..count).map(|_| counter.count()).collect();
    rt.get(&answers)?;
    Ok(())
}

pub(super) fn run(quick: bool) -> Outcome<()> {
    let loads: [(&str, Load, usize); 5] = [
        ("empty tasks, lineage", empty_tasks, 100_000),
        ("results of 200 kB, lineage", large_results, 4_000),
        ("calls, restarts and retries", calls::<0>, 100_000),
        ("and a checkpoint every 1,000", calls::<1_000>, 100_000),
        ("and a checkpoint after each", calls::<1>, 30_000),
    ];
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]])?;
    let builder = || Runtime::builder().address(cluster.address());
    let without_lineage = builder().max_lineage_bytes(0).init()?;
    let with_lineage = builder().init()?;
    let runtimes = [without_lineage, with_lineage];
    let runs = if quick { 1 } else { 9 };
    println!("The cost when nothing fails, medians of {runs} runs in turns (goal: under 5 %)");
    for (name, load, count) in loads {
        let count = if quick { count / 40 } else { count };
        compare(name, load, count, &runtimes, runs)?;
    }
    Ok(())
}

/// Prints the cost of task events under full load.
///
/// The cost of the default budget of events is below the noise of the timings. So a second row uses a larger budget, which costs
/// proportionally more.
pub(crate) fn task_events(quick: bool) -> Outcome<()> {
    // With one cluster, each run would begin with the recall of the other job's leases.
    let first = Cluster::with_resources(&[&[("CPU", 2.0)]])?;
    let second = Cluster::with_resources(&[&[("CPU", 2.0)]])?;
    let clusters = [first, second];
    let on_clusters = clusters.each_ref().map(|cluster| Runtime::builder().address(cluster.address()));
    let (rounds, divisor) = if quick { (1, 1_000) } else { (16, 1) };
    println!("The cost of task events: the median of pairs of runs, and its 95 % interval (goal: under 3 %)");
    let places = [("embedded", [Runtime::builder(), Runtime::builder()], 200_000), ("in workers", on_clusters, 50_000)];
    let budgets = [("the default budget", TASK_EVENTS_DEFAULT), ("20 times that", 20 * TASK_EVENTS_DEFAULT)];
    for (place, builders, count) in places {
        for (budget, events) in budgets {
            let mut costs = Vec::new();
            for round in 0..rounds {
                let recording = round % 2;
                let of_round = costs_of_events(&builders, recording, events / divisor, count / divisor)?;
                costs.extend(of_round);
            }
            let pairs = costs.len();
            let Interval { low, median, high } = Interval::of(costs);
            println!(
                "  empty tasks {place:10}, {budget:18} {median:+5.1} % ({low:+.1} to {high:+.1} %, {pairs} pairs)"
            );
        }
    }
    Ok(())
}

/// The lost throughput in percent, for each pair of runs on two new runtimes. The runtime at index `recording` has a budget of `events`.
///
/// The caller repeats this with many runtimes, and alternates `recording`. So neither chance nor the start order affects the result.
fn costs_of_events(builders: &[RuntimeBuilder; 2], recording: usize, events: usize, count: usize) -> Outcome<Vec<f64>> {
    const PAIRS: usize = 10;
    let start = |at: usize| {
        let budget = if at == recording { events } else { 0 };
        builders[at].clone().task_events(budget).init()
    };
    let first = start(0)?;
    let second = start(1)?;
    let runtimes = [first, second];
    let run_timed = |at: usize, count: usize| -> Outcome<f64> {
        let _entered = runtimes[at].enter();
        let began = Instant::now();
        empty_tasks(&runtimes[at], count, false)?;
        Ok(began.elapsed().as_secs_f64())
    };
    // This warm-up starts the workers, and uses up the initial budgets of events.
    for at in 0..2 {
        run_timed(at, count.max(2 * events))?;
    }
    let mut costs = Vec::new();
    for pair in 0..PAIRS {
        let mut times = [0.0; 2];
        let leading = pair % 2;
        for at in [leading, 1 - leading] {
            times[at] = run_timed(at, count)?;
        }
        let with = times[recording];
        let without = times[1 - recording];
        costs.push(100.0 * (1.0 - without / with));
    }
    Ok(costs)
}

/// Prints the rates of a load on a runtime without fault tolerance, and on a runtime with it.
fn compare(name: &str, load: Load, count: usize, runtimes: &[Runtime; 2], runs: usize) -> Outcome<()> {
    let rate_on = |at: usize| -> Outcome<f64> {
        let rt = &runtimes[at];
        let recovers = at == 1;
        let began = Instant::now();
        let _entered = rt.enter();
        load(rt, count, recovers)?;
        Ok(count as f64 / began.elapsed().as_secs_f64() / 1e3)
    };
    // The first round starts the workers.
    in_turns(1, runtimes.len(), rate_on)?;
    let rates = in_turns(runs, runtimes.len(), rate_on)?;
    let rates_without = sorted(rates[0].clone());
    let rates_with = sorted(rates[1].clone());
    let without = rates_without[runs / 2];
    let with = rates_with[runs / 2];
    let spread = 100.0 * (rates_without[runs - 1] - rates_without[0]) / without;
    let cost = 100.0 * (1.0 - with / without);
    println!("  {name:29} {with:6.1} k/s, without {without:6.1} k/s: {cost:+3.0} % (spread {spread:.0} %)");
    Ok(())
}
