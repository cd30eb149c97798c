//! Kills, pauses, cuts and a full disk at random, under nested tasks, large objects, streams and actors (`make chaos`).
//!
//! `ACTINIC_CHAOS_SECONDS` sets the duration, and `ACTINIC_CHAOS_SEED` the faults. The driver's node is cut off, but not killed.
//! Each node has a replica of the control store. A killed node starts again from its folder.

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    thread,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{Caller, LocalNode},
    prelude::*,
};
use actinic_actors::{core_worker::connect::ask, core_worker::connect::node_of};
use rustix::process::{kill_process, Pid, Signal};
use serde::{Deserialize, Serialize};

use super::{disk::SmallDisk, network::passed_over, start_node_in, Hosts, Network};
use crate::{
    nodes::nothing_is_left,
    processes::{connect, has_ended, wait_until, PATIENCE},
};

/// One megabyte.
const NUMBERS: usize = 125_000;
const LINKS: u64 = 10;
const CALLS: u64 = 20;
const SPREAD: SchedulingStrategy = SchedulingStrategy::Spread;

#[remote(max_retries = -1)]
fn filled(value: u64) -> Tensor<u64> {
    Tensor::full([NUMBERS], value)
}

#[remote(max_retries = -1)]
fn successor(before: Tensor<u64>) -> Tensor<u64> {
    Tensor::full([NUMBERS], before.as_slice()[NUMBERS - 1] + 1)
}

fn chain(first: u64, links: u64) -> ObjectRef<Tensor<u64>> {
    let first = filled.options().scheduling_strategy(SPREAD).remote(first);
    (0..links).fold(first, |before, _| successor.options().scheduling_strategy(SPREAD).remote(before))
}

/// Its worker owns a chain.
#[remote(max_retries = -1)]
fn nested(first: u64) -> Result<u64, TaskError> {
    Ok(chain(first, 2).get()?.as_slice()[0])
}

#[remote]
fn streamed(count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(|first| nested.options().scheduling_strategy(SPREAD).remote(first).get().unwrap())
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Tally(u64);

#[remote]
impl Tally {
    fn new() -> Self {
        Self(0)
    }

    fn count(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Checks rounds of work until `is_over`. Returns their number.
fn work(rt: &Runtime, is_over: impl Fn() -> bool) -> u64 {
    let options = || Tally::options().max_restarts(-1).max_task_retries(-1).checkpoint_every(1);
    let tallies = ["host2", "host3"].map(|host| options().resource(host, 1.0).remote());
    let mut round = 0;
    let mut former = chain(0, LINKS);
    while !is_over() {
        // A chain is read one round after it was computed, so its only copy can be lost.
        let last = std::mem::replace(&mut former, chain(round + 1, LINKS));
        let calls = tallies.each_ref().map(|tally| (0..CALLS).map(|_| tally.count()).collect::<Vec<_>>());
        assert_eq!(streamed.remote(2).map(|item| item.get().unwrap()).collect::<Vec<_>>(), [2, 3]);
        for calls in calls {
            let counts: Vec<u64> = (round * CALLS + 1..=(round + 1) * CALLS).collect();
            assert_eq!(rt.get_timeout(&calls, PATIENCE).unwrap(), counts);
        }
        let last = rt.get_timeout(&last, PATIENCE).unwrap_or_else(|error| panic!("{error}: {}", rt.explain(&last)));
        assert!(last.as_slice().iter().all(|number| *number == round + LINKS));
        round += 1;
    }
    rt.get_timeout(&former, PATIENCE).unwrap();
    round
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillWorker,
    KillNode,
    PauseWorker,
    PauseNode,
    Cut,
    Reset,
    FillDisk,
}

/// The folders of the nodes. That of the second host is on a disk of its own.
struct Folders {
    disk: SmallDisk,
    others: tempfile::TempDir,
}

impl Folders {
    fn start_node(&self, network: &Network, host: u8, head: Option<&LocalNode>) -> LocalNode {
        let folder = if host == 2 { self.disk.path("node") } else { self.others.path().join(host.to_string()) };
        start_node_in(network, host, head, None, Some(folder))
    }
}

fn workers_of(node: &LocalNode) -> Vec<u32> {
    let parent = format!("PPid:\t{}\n", node.pid());
    let is_child = |process: &u32| {
        fs::read_to_string(format!("/proc/{process}/status")).is_ok_and(|status| status.contains(&parent))
    };
    let processes =
        fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    processes.filter(is_child).collect()
}

/// The process may have ended.
fn send(signal: Signal, process: u32) {
    let _ = kill_process(Pid::from_raw(process as i32).unwrap(), signal);
}

/// Causes faults for some time. Returns their number, and the workers that were seen.
fn cause_faults(
    network: &Network,
    folders: &Folders,
    nodes: &mut [LocalNode],
    seed: u64,
    time: Duration,
) -> (usize, Vec<u32>) {
    use Fault::*;
    let mut hasher = DefaultHasher::new();
    let mut below = |bound: usize| {
        seed.hash(&mut hasher);
        hasher.finish() as usize % bound.max(1)
    };
    let began = Instant::now();
    let mut count = 0;
    let mut seen = Vec::new();
    while began.elapsed() < time {
        thread::sleep(Duration::from_millis(1_500 + below(1_000) as u64));
        let fault = [KillWorker, KillNode, KillNode, PauseWorker, PauseNode, Cut, Reset, FillDisk][below(8)];
        let at = match fault {
            KillNode => 1 + below(2),
            FillDisk => 1,
            _ => below(3),
        };
        let host = at as u8 + 1;
        let workers = workers_of(&nodes[at]);
        let worker = workers.get(below(workers.len()));
        let lasts = Duration::from_millis(below(6_000) as u64);
        let pause = |process: &u32| {
            send(Signal::STOP, *process);
            thread::sleep(lasts);
            send(Signal::CONT, *process);
        };
        println!("{:6.1} s: {fault:?} on host {host}", began.elapsed().as_secs_f64());
        match fault {
            KillWorker => {
                if let Some(worker) = worker {
                    send(Signal::KILL, *worker);
                }
            }
            KillNode => {
                nodes[at].kill().unwrap();
                nodes[at] = folders.start_node(network, host, nodes.first());
            }
            PauseWorker => worker.into_iter().for_each(pause),
            PauseNode => pause(&nodes[at].pid()),
            Cut => {
                network.set_link(host, false);
                thread::sleep(lasts);
                network.set_link(host, true);
            }
            FillDisk => folders.disk.fill(|| thread::sleep(lasts)),
            Reset => network.reset_connections(host).unwrap_or_else(|why| println!("not supported: {why}")),
        }
        count += 1;
        seen.extend(workers);
    }
    (count, seen)
}

// Guarantee on a cluster: With retries and checkpoints, nested tasks, chains of large objects and actor calls give the right results
// while workers and other nodes than the driver's are killed, paused and cut off. No object, lease or process remains.
#[test]
fn results_are_right_under_kills_pauses_and_cuts() {
    let setting = |name, default| std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default);
    let seconds = setting("ACTINIC_CHAOS_SECONDS", 15);
    let seed = setting("ACTINIC_CHAOS_SEED", 1);
    let made =
        Network::make(3).and_then(|network| Ok((network, SmallDisk::mount(512).ok_or("no tmpfs can be mounted")?)));
    let (network, disk) = match made {
        Ok(made) => made,
        Err(why) => return passed_over("results_are_right_under_kills_pauses_and_cuts", &why),
    };
    let folders = Folders { disk, others: tempfile::tempdir().unwrap() };
    let mut hosts = Hosts { nodes: Vec::new(), network };
    for host in 1..=3 {
        hosts.nodes.push(folders.start_node(&hosts.network, host, hosts.nodes.first()));
    }
    let head = node_of(&hosts.nodes[0].card.address).unwrap();
    wait_until("there are three replicas", || ask(&head, Caller::Status).unwrap().gcs.survives_a_node);
    let network = &hosts.network;
    let nodes = &mut hosts.nodes;
    let workers = network.at(1, || {
        let rt = connect(&nodes[0].card.address);
        let (rounds, (faults, workers)) = thread::scope(|scope| {
            let faults = scope.spawn(|| cause_faults(network, &folders, nodes, seed, Duration::from_secs(seconds)));
            (work(&rt, || faults.is_finished()), faults.join().unwrap())
        });
        println!("seed {seed}: {rounds} rounds were right under {faults} faults");
        for node in nodes.iter() {
            nothing_is_left(&node.card);
        }
        wait_until("all resources are free", || rt.available_resources() == rt.cluster_resources());
        workers
    });
    wait_until("all workers end with the job", || workers.iter().all(|worker| has_ended(*worker)));
}
