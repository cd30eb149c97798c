//! Figure 12a: an in-place sum of `f32` values, with one process for each rank, compared with OpenMPI.

use std::{process::Command, time::Instant};

use actinic::{
    cluster::Cluster,
    collective::{CollectiveError, Communicator, Group, ReduceOp},
    prelude::*,
};
use actinic_bench_harness::{cluster::connect, stats::median};
use actinic_plot::{short, Line, Plot};

use crate::{
    page::Block,
    programs::{output, NOT_MEASURED},
    Options, Outcome,
};

const SIZES: [(usize, &str); 6] = [
    (1 << 10, "1 KiB"),
    (64 << 10, "64 KiB"),
    (1 << 20, "1 MiB"),
    (10 << 20, "10 MiB"),
    (100_000_000, "100 MB"),
    (1 << 30, "1 GiB"),
];

fn repetitions(bytes: usize) -> usize {
    const TOTAL_BYTES: usize = 512 << 20;
    (TOTAL_BYTES / bytes).clamp(3, 200)
}

#[remote]
struct Rank {
    communicator: Communicator,
}

#[remote]
impl Rank {
    fn new(group: Group, rank: usize) -> Self {
        Self { communicator: group.join(rank) }
    }

    /// The median time in milliseconds of the slowest rank, as in `peers/allreduce.c`. The first run does not count.
    fn time(&mut self, bytes: usize, repetitions: usize) -> Result<f64, CollectiveError> {
        let mut tensor = Tensor::<f32>::ones([bytes / size_of::<f32>()]);
        let mut times = Vec::new();
        self.communicator.allreduce(&mut tensor, ReduceOp::Sum)?;
        assert!(tensor.as_slice().iter().all(|sum| *sum == self.communicator.size() as f32), "the sum is wrong");
        for _ in 0..repetitions {
            self.communicator.barrier()?;
            let began = Instant::now();
            self.communicator.allreduce(&mut tensor, ReduceOp::Sum)?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        let mut times = Tensor::from(times);
        self.communicator.allreduce(&mut times, ReduceOp::Max)?;
        Ok(median(times.into_vec()))
    }
}

/// Each rank has a node of its own. With `is_tcp`, the nodes do not map each other's memory.
fn actinic(ranks: usize, is_tcp: bool, sizes: &[usize], repetitions: impl Fn(usize) -> usize) -> Outcome<Vec<f64>> {
    let nodes_sharing_memory = if is_tcp { 1 } else { ranks };
    let mut cluster = Cluster::local(nodes_sharing_memory)?;
    for _ in nodes_sharing_memory..ranks {
        cluster.add_node_apart(&[])?;
    }
    let rt = connect(&cluster)?;
    let group = Group::new(ranks);
    let mut actors = Vec::new();
    for (rank, node) in cluster.nodes().iter().enumerate() {
        let node = node.card.node.parse()?;
        let on_node = SchedulingStrategy::NodeAffinity { node, soft: false };
        actors.push(Rank::options().scheduling_strategy(on_node).remote(group.clone(), rank));
    }
    let mut times = Vec::new();
    for &bytes in sizes {
        let calls: Vec<_> = actors.iter().map(|actor| actor.time(bytes, repetitions(bytes))).collect();
        let times_of_ranks = rt.get(&calls)?;
        // All ranks return the same time.
        times.push(times_of_ranks[0]);
    }
    Ok(times)
}

/// The time for each size. Empty if the program for OpenMPI is missing, and with `--quick`.
fn open_mpi(options: &Options, ranks: usize, is_tcp: bool, sizes: &[usize]) -> Outcome<Vec<f64>> {
    let Some(program) = options.peer("allreduce") else { return Ok(Vec::new()) };
    let mut command = Command::new("mpirun");
    command.args(["--allow-run-as-root", "--oversubscribe", "-n", &ranks.to_string()]);
    command.args(["--mca", "pml", "ob1"]);
    if is_tcp {
        command.args(["--mca", "btl", "self,tcp", "--mca", "btl_tcp_if_include", "lo"]);
    } else {
        command.args(["--mca", "btl", "self,vader"]);
    }
    command.arg(program);
    for &bytes in sizes {
        command.arg(bytes.to_string()).arg(repetitions(bytes).to_string());
    }
    let printed = output(&mut command)?;
    let times = printed.lines().map(str::parse).collect::<Result<_, _>>()?;
    Ok(times)
}

/// A time with its unit.
fn time_text(ms: f64) -> String {
    if ms < 1.0 {
        format!("{} µs", short(ms * 1e3))
    } else {
        format!("{} ms", short(ms))
    }
}

pub(crate) fn figure(options: &Options) -> Outcome {
    let bytes_max = options.size(1 << 20, options.allreduce_bytes_max);
    let sizes: Vec<usize> = SIZES.iter().map(|(bytes, _)| *bytes).filter(|bytes| *bytes <= bytes_max).collect();
    let mut rows = Vec::new();
    let mut lines = Vec::new();
    for (ranks, is_tcp) in [(2, false), (2, true), (4, false), (4, true)] {
        let way = if is_tcp { "TCP" } else { "shared memory" };
        let ours = actinic(ranks, is_tcp, &sizes, |bytes| options.size(3, repetitions(bytes)))?;
        let theirs = open_mpi(options, ranks, is_tcp, &sizes)?;
        for (at, ms) in ours.iter().enumerate() {
            // `SIZES` is ascending, so `sizes` has the same indexes.
            let (_, size) = SIZES[at];
            let mut row = vec![format!("{ranks} ranks, {way}"), size.to_owned(), time_text(*ms)];
            match theirs.get(at) {
                Some(peer_ms) => row.extend([time_text(*peer_ms), short(peer_ms / ms)]),
                None => row.extend([NOT_MEASURED.to_owned(), String::new()]),
            }
            rows.push(row);
        }
        for (name, times) in [("Actinic", ours), ("OpenMPI", theirs)] {
            if ranks == 2 && !times.is_empty() {
                let points = sizes.iter().map(|bytes| *bytes as f64).zip(times).collect();
                lines.push(Line { name: format!("{name}, {way}"), points });
            }
        }
    }
    let has_open_mpi = options.peer("allreduce").is_some();
    let version = if has_open_mpi { output(Command::new("mpirun").arg("--version"))? } else { String::new() };
    let plot = Block::plot(&Plot { title: "Allreduce of two ranks", x: "bytes", y: "ms", lines, log: true })?;
    Ok(vec![
        Block::table(&["", "size", "Actinic", "OpenMPI", "ratio; above 1 is better"], rows),
        plot,
        Block::text(format!(
            "The ranks of both poll each other's memory or socket. TCP is unencrypted loopback for both. {}",
            version.lines().next().unwrap_or_default()
        )),
    ])
}
