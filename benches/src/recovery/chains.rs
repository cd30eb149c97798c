//! Chains of tasks that lose nodes: Figure 11a of the paper, and one job with and without a loss.

use std::{
    collections::BTreeSet,
    error::Error,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Instant,
};

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::timing::since_epoch;

use super::{add_node, cluster_of, record, ExecutionLog};
use crate::{plot::Plot, row::Outcome};

const PLOT: &str = "recovery.svg";
const NODES: usize = 6;
const CPUS: usize = 2;
/// The number of tasks in a chain of Figure 11a.
const LINKS: u64 = 10;
/// The duration of a task in Figure 11a.
const LINK_MS: u64 = 100;
/// The number of tasks that one CPU can run per second in Figure 11a.
const RATE_PER_CPU: usize = 1_000 / LINK_MS as usize;
const PHASES: u32 = 8;
/// The length of a result that stays on its node (1 MB).
const LARGE: usize = 125_000;
/// The length of a result that is sent to its owner.
const SMALL: usize = 1;

#[remote(max_retries = 10)]
fn link(
    before: Tensor<u64>,
    log: PathBuf,
    id: u64,
    duration_ms: u64,
) -> Result<Tensor<u64>, Box<dyn Error + Send + Sync>> {
    thread::sleep(Duration::from_millis(duration_ms));
    record(&log, id)?;
    let len = before.as_slice().len();
    Ok(Tensor::from_vec([len], vec![before.as_slice()[0] + 1; len])?)
}

/// Runs a chain whose task ids start at `first`, and checks its result.
fn chain(log: &ExecutionLog, first: u64, links: u64, duration_ms: u64, len: usize) -> Outcome<()> {
    let zeros = Tensor::from_vec([len], vec![0_u64; len])?;
    let mut last = actinic::put(zeros)?;
    for id in first..first + links {
        last = link.remote(last, log.path(), id, duration_ms);
    }
    let counted = last.get()?.as_slice()[0];
    if counted != links {
        return Err(format!("a chain of {links} tasks has counted {counted}").into());
    }
    Ok(())
}

/// Figure 11a in eight phases: a node is killed after each of the phases 1, 2 and 4, and nodes are added after phase 6.
pub(super) fn while_nodes_change(quick: bool) -> Outcome<()> {
    let phase = Duration::from_millis(if quick { 600 } else { 5_000 });
    let (mut cluster, _rt) = cluster_of(NODES, CPUS as f64)?;
    let log = ExecutionLog::new()?;
    let began = Instant::now();
    let began_at = since_epoch();
    let next_id = AtomicU64::new(0);
    let submit = || -> Outcome<()> {
        while began.elapsed() < PHASES * phase {
            let first = next_id.fetch_add(LINKS, Ordering::Relaxed);
            chain(&log, first, LINKS, LINK_MS, LARGE)?;
        }
        Ok(())
    };
    let mut alive = NODES;
    let mut alive_by_phase = vec![alive];
    thread::scope(|scope| -> Outcome<()> {
        // More chains than CPUs, so that no CPU waits for the driver.
        let chains: Vec<_> = (0..NODES * CPUS + 4).map(|_| scope.spawn(submit)).collect();
        for phases_ended in 1..PHASES {
            thread::sleep((phases_ended * phase).saturating_sub(began.elapsed()));
            alive = change_nodes(&mut cluster, phases_ended, alive)?;
            alive_by_phase.push(alive);
        }
        for chain in chains {
            let outcome = chain.join().map_err(|_| "a driver thread panicked")?;
            outcome?;
        }
        Ok(())
    })?;
    report(&log, began_at, phase, &alive_by_phase)
}

/// Kills or adds the nodes that are due at the end of `phase`. Returns the new number of living nodes.
fn change_nodes(cluster: &mut Cluster, phase: u32, alive: usize) -> Outcome<usize> {
    match phase {
        1 | 2 | 4 => {
            // Node 0 is the head, so `alive` is the index of the last living node.
            cluster.nodes()[alive].kill()?;
            Ok(alive - 1)
        }
        6 => {
            for _ in alive..NODES {
                add_node(cluster, CPUS as f64)?;
            }
            Ok(NODES)
        }
        _ => Ok(alive),
    }
}

/// The executions that have ended in one slice of time.
#[derive(Clone, Copy, Default)]
struct Executions {
    original: f64,
    repeated: f64,
}

fn report(log: &ExecutionLog, began_at: Duration, phase: Duration, alive_by_phase: &[usize]) -> Outcome<()> {
    const SLICES_PER_PHASE: usize = 5;
    let slice_s = phase.as_secs_f64() / SLICES_PER_PHASE as f64;
    let mut seen = BTreeSet::new();
    let mut counts = vec![Executions::default(); alive_by_phase.len() * SLICES_PER_PHASE];
    for execution in log.read()? {
        let is_repeated = !seen.insert(execution.id);
        let ended_s = execution.ended.saturating_sub(began_at).as_secs_f64();
        let slice = (ended_s / slice_s) as usize;
        let Some(count) = counts.get_mut(slice) else { continue };
        if is_repeated {
            count.repeated += 1.0;
        } else {
            count.original += 1.0;
        }
    }
    println!(
        "Figure 11a: chains of {LINKS} tasks of 100 ms with results of 1 MB; a node can run {} tasks/s",
        RATE_PER_CPU * CPUS
    );
    println!("  from s  nodes  tasks/s  per node  run again");
    for (at, (slices, nodes)) in counts.chunks(SLICES_PER_PHASE).zip(alive_by_phase).enumerate() {
        let original: f64 = slices.iter().map(|count| count.original).sum();
        let again: f64 = slices.iter().map(|count| count.repeated).sum();
        let from = at as f64 * phase.as_secs_f64();
        let rate = (original + again) / phase.as_secs_f64();
        println!("  {from:6.1}  {nodes:5}  {rate:7.1}  {:8.1}  {again:9}", rate / *nodes as f64);
    }
    println!("  the paper: throughput per node stays stable, and the original throughput returns with the nodes\n");
    let mut repeated = Vec::new();
    let mut original = Vec::new();
    let mut capacity = Vec::new();
    for (slice, count) in counts.iter().enumerate() {
        let end_s = (slice + 1) as f64 * slice_s;
        repeated.push((end_s, count.repeated / slice_s));
        original.push((end_s, count.original / slice_s));
        let nodes = alive_by_phase[slice / SLICES_PER_PHASE];
        capacity.push((end_s, (nodes * CPUS * RATE_PER_CPU) as f64));
    }
    let plot = Plot {
        title: "Chains of 100 ms tasks while nodes are killed and added",
        x_label: "time",
        x_tick: |seconds| format!("{seconds:.0} s"),
        y_tick: |rate| format!("{rate:.0} /s"),
        lines: vec![
            ("tasks that run again", repeated),
            ("original tasks", original),
            ("capacity of the living nodes", capacity),
        ],
    };
    std::fs::write(PLOT, plot.svg())?;
    eprintln!("written: {PLOT}");
    Ok(())
}

/// One chain of 10 ms tasks. Its node is killed half-way.
pub(super) fn one_job(quick: bool) -> Outcome<()> {
    let links = if quick { 50 } else { 1_000 };
    println!(
        "A job of {links} tasks of 10 ms in a chain loses its node half-way (goal: under 1 s more; Ownership: 3 s)"
    );
    for (size, len) in [("8 B", SMALL), ("1 MB", LARGE)] {
        let (calm, _) = job(links, len, Loss::Never)?;
        let (with_loss, again) = job(links, len, Loss::HalfWay)?;
        let more = with_loss - calm;
        println!(
"  results of {size:4}: {calm:5.2} s, with the loss {with_loss:5.2} s ({more:+.2} s); {again} tasks ran again"
);
    }
    println!();
    Ok(())
}

/// When a job loses its node.
#[derive(Clone, Copy, PartialEq)]
enum Loss {
    Never,
    HalfWay,
}

/// Returns the duration in seconds, and the number of repeated executions.
fn job(links: u64, len: usize, loss: Loss) -> Outcome<(f64, u64)> {
    const DURATION_MS: u64 = 10;
    let (mut cluster, _rt) = cluster_of(2, 1.0)?;
    let log = ExecutionLog::new()?;
    let began = Instant::now();
    thread::scope(|scope| -> Outcome<()> {
        let running = scope.spawn(|| chain(&log, 0, links, DURATION_MS, len));
        if loss == Loss::HalfWay {
            while !running.is_finished() {
                thread::sleep(Duration::from_millis(20));
                let executions = log.read()?;
                if let Some(latest) = executions.last()
                    && latest.id >= links / 2
                {
                    for node in cluster.nodes().iter_mut().filter(|node| node.pid() == latest.node) {
                        node.kill()?;
                    }
                    break;
                }
            }
        }
        running.join().map_err(|_| "the driver thread panicked")?
    })?;
    let seconds = began.elapsed().as_secs_f64();
    let executed = log.read()?.len() as u64;
    Ok((seconds, executed - links))
}
