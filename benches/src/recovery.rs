//! What the loss of nodes costs: Figures 11a and 11b of Ray's paper, and the lost node of *Ownership* (Wang et al., NSDI 2021).
//!
//! All nodes are processes of this machine, and are killed with SIGKILL. The head has the driver and no CPUs. Tasks sleep, so that
//! the machine's cores do not limit them. Each execution appends a line to a file, and the figures are computed from that file.

mod actors;
mod chains;
mod overhead;

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::{cluster::connect, timing::since_epoch};

pub(crate) use self::overhead::task_events;
use crate::row::Outcome;

pub(crate) fn run(quick: bool) -> Outcome<()> {
    chains::while_nodes_change(quick)?;
    chains::one_job(quick)?;
    actors::run(quick)?;
    overhead::run(quick)?;
    task_events(quick)
}

#[remote]
fn warm_up() {}

/// Starts a head without CPUs, and `nodes` further nodes.
fn cluster_of(nodes: usize, cpus: f64) -> Outcome<(Cluster, Runtime)> {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 0.0)]])?;
    for _ in 0..nodes {
        add_node(&mut cluster, cpus)?;
    }
    let rt = connect(&cluster)?;
    // Each node fetches the executable and starts a worker before the measurement.
    let mut warm_ups = Vec::new();
    let records = actinic::library::node_records(&rt)?;
    for node in records.into_iter().filter(|node| !node.spec.head) {
        let on_node = SchedulingStrategy::NodeAffinity { node: node.spec.id, soft: false };
        warm_ups.push(warm_up.options().scheduling_strategy(on_node).remote());
    }
    rt.get(&warm_ups)?;
    Ok((cluster, rt))
}

/// Adds a node that shares no memory with the others.
fn add_node(cluster: &mut Cluster, cpus: f64) -> Outcome<()> {
    cluster.add_node_apart(&[("CPU", cpus), ("object_store_memory", 2e9)])?;
    Ok(())
}

/// One execution of a task or call.
struct Execution {
    id: u64,
    /// The process id of its node.
    node: u32,
    ended: Duration,
}

impl Execution {
    /// Reads a line that [`record`] has written.
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let id = words.next()?.parse().ok()?;
        let node = words.next()?.parse().ok()?;
        let ended_us = words.next()?.parse().ok()?;
        Some(Self { id, node, ended: Duration::from_micros(ended_us) })
    }
}

/// Records the end of an execution in this worker.
fn record(file: &Path, id: u64) -> std::io::Result<()> {
    let line = format!("{id} {} {}\n", std::os::unix::process::parent_id(), since_epoch().as_micros());
    OpenOptions::new().append(true).open(file)?.write_all(line.as_bytes())
}

/// The file of the executions.
struct ExecutionLog(tempfile::NamedTempFile);

impl ExecutionLog {
    fn new() -> Outcome<Self> {
        let file = tempfile::NamedTempFile::new()?;
        Ok(Self(file))
    }

    fn path(&self) -> PathBuf {
        self.0.path().to_owned()
    }

    fn read(&self) -> Outcome<Vec<Execution>> {
        let text = fs::read_to_string(self.0.path())?;
        Ok(text.lines().filter_map(Execution::parse).collect())
    }
}
