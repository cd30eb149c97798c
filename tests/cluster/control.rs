//! A cluster without a single point of failure: the tests kill real processes, including the head.

use crate::control_tables::Tables;
use std::{fs, path::PathBuf, time::Duration};

use actinic::{
    cluster::{Caller, Cluster, ClusterStatus, NodeBuilder},
    prelude::*,
};
use actinic_actors::{core_worker::connect::ask, core_worker::connect::node_of};

use crate::processes::{connect, has_ended, here, hold, holds, let_go, parent_of, signal, wait_until};

#[remote]
fn pid() -> u32 {
    std::process::id()
}

#[remote]
fn add(a: i64, b: i64) -> i64 {
    a + b
}

/// Allocates up to `most` bytes until it is killed, and keeps them until the test releases it.
#[remote]
fn eats(most: usize, folder: PathBuf) -> usize {
    let mut eaten: Vec<Vec<u8>> = Vec::new();
    while eaten.len() << 24 < most {
        eaten.push(vec![1; 1 << 24]);
        std::thread::sleep(Duration::from_millis(5));
    }
    hold(&folder);
    eaten.len()
}

pub(crate) fn status(address: &str) -> ClusterStatus {
    ask(&node_of(address).unwrap(), Caller::Status).unwrap()
}

/// Whether each shard of the control store has this number of replicas on living nodes.
pub(crate) fn has_replicas(address: &str, count: usize) -> bool {
    let gcs = status(address).gcs;
    let is_whole = |voters: &Vec<(String, bool)>| voters.len() == count && voters.iter().all(|(_, lives)| *lives);
    !gcs.shards.is_empty() && gcs.shards.iter().all(is_whole)
}

// Guarantee on a cluster: When the head is lost, tasks complete, rows are kept, new nodes and drivers can join, and another node takes
// over its replica.
#[test]
fn the_cluster_survives_a_killed_head() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[one, one, one]).unwrap();
    let addresses: Vec<String> = cluster.nodes().iter().map(|node| node.card.address.clone()).collect();
    wait_until("three replicas", || has_replicas(&addresses[1], 3));
    assert!(status(&addresses[1]).gcs.survives_a_node);
    // The driver is connected to the second node.
    let rt = connect(&addresses[1]);
    assert!(rt.kv_put("kept", "row", true).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let before: Vec<_> = (0..6).map(|_| holds.remote(folder.path().to_owned())).collect();
    wait_until("all nodes work", || here(folder.path()).len() >= 3);
    let head = cluster.pids()[0];
    let workers = here(folder.path());
    let lost: Vec<u32> = workers.into_iter().filter(|worker| parent_of(*worker) == head).collect();
    cluster.nodes()[0].kill().unwrap();
    // Its workers may complete tasks until they detect the end of their node.
    wait_until("its workers end", || lost.iter().all(|worker| has_ended(*worker)));
    let after: Vec<_> = (0..20).map(|n| add.remote(n, 1)).collect();
    let_go(folder.path());
    let ran_at = rt.get(&before).unwrap();
    assert!(ran_at.iter().all(|worker| !lost.contains(worker)), "{ran_at:?} and {lost:?}");
    assert_eq!(rt.get(&after).unwrap(), (1..=20).collect::<Vec<i64>>());
    assert_eq!(rt.kv_get("kept").unwrap().as_deref(), Some(&b"row"[..]));
    // A new node joins through the remaining ones, and gets the head's replica.
    cluster.add_node(&[("CPU", 1.0), ("tpu", 1.0)]).unwrap();
    rt.get(&pid.options().resource("tpu", 1.0).remote()).unwrap();
    let without_head = || {
        let gcs = status(&addresses[1]).gcs;
        gcs.shards[0].iter().all(|(address, _)| *address != addresses[0])
    };
    wait_until("three replicas again", || without_head() && has_replicas(&addresses[1], 3));
    // Another driver connects with a list of addresses that starts with the lost head.
    let another = connect(&format!("127.0.0.1:1,{}", addresses[2]));
    assert_eq!(another.get(&add.remote(20, 22)).unwrap(), 42);
    assert_eq!(another.kv_get("kept").unwrap().as_deref(), Some(&b"row"[..]));
}

// Guarantee on a cluster: Two nodes have one replica, three have three. A voting replica is removed only when its node is dead or ends,
// and a new one votes only when it has caught up.
// Also tested by `a_dead_node_s_replica_is_removed_before_another_is_added`, `a_learner_votes_once_it_has_caught_up`.
#[test]
fn the_control_store_has_one_replica_below_three_nodes() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[one, one]).unwrap();
    let address = cluster.address().to_owned();
    wait_until("its state is known", || has_replicas(&address, 1));
    assert!(!status(&address).gcs.survives_a_node);
    cluster.add_node(&[("CPU", 1.0)]).unwrap();
    wait_until("three replicas", || has_replicas(&address, 3));
}

// Guarantee on a cluster: A killed node is declared dead after about 4 s, and a silent one (paused, disconnected, without power) after
// about 13 s. The tasks of a killed node run elsewhere at once, those of a silent one when it is declared dead.
// Also tested by `the_cluster_survives_a_killed_head`.
#[test]
fn a_node_paused_for_too_long_ends_itself_and_its_workers() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = crate::processes::with_short_leases(&[one, &[("CPU", 1.0), ("tpu", 1.0)]]);
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let held = holds.options().resource("tpu", 1.0).remote(folder.path().to_owned());
    wait_until("it runs", || here(folder.path()).len() == 1);
    let paused = cluster.nodes()[1].pid();
    let worker = *here(folder.path()).first().unwrap();
    signal("-STOP", paused);
    let address = cluster.address().to_owned();
    wait_until("it is considered lost", || status(&address).nodes.len() == 1);
    let dead = || rt.list_nodes().unwrap().iter().filter(|node| !node.is_alive()).count() == 1;
    wait_until("it is declared dead", dead);
    signal("-CONT", paused);
    wait_until("it ends itself", || has_ended(paused));
    wait_until("its worker ends with it", || has_ended(worker));
    // Its task runs again on a node with the required resource.
    cluster.add_node(&[("CPU", 1.0), ("tpu", 1.0)]).unwrap();
    let_go(folder.path());
    assert_ne!(rt.get(&held).unwrap(), worker);
}

/// The used memory and the total memory of this machine in bytes.
fn memory() -> (f64, f64) {
    let text = fs::read_to_string("/proc/meminfo").unwrap();
    let of = |name: &str| -> f64 {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim_end_matches("kB").trim().parse::<f64>().unwrap() * 1_024.0
    };
    (of("MemTotal:") - of("MemAvailable:"), of("MemTotal:"))
}

// Guarantee on a cluster: Before a node runs out of memory, it kills the worker that most likely caused it. The task is retried by the
// usual rules, or its caller gets an error with the amounts and what to do.
// Also tested by `a_small_worker_is_not_killed_for_a_large_one`.
#[test]
fn a_task_that_uses_too_much_memory_is_killed_alone() {
    let (used, total) = memory();
    let room = 500e6;
    let three: &[(&str, f64)] = &[("CPU", 3.0)];
    let cluster = Cluster::builder().memory_threshold((used + room) / total).start(&[three]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let others: Vec<_> = (0..2).map(|_| holds.options().max_retries(100).remote(folder.path().to_owned())).collect();
    wait_until("the others run", || here(folder.path()).len() >= 2);
    let eater = eats.options().max_retries(0).remote(total as usize, folder.path().to_owned());
    let killed = rt.get(&eater).unwrap_err().to_string();
    assert!(killed.contains("eats") && killed.contains("short of memory") && killed.contains("MiB"), "{killed}");
    assert!(killed.contains("option `memory`"), "{killed}");
    let_go(folder.path());
    rt.get(&others).unwrap();
}

/// The CPUs that two computing threads get.
#[remote]
fn cpus_of_two_threads() -> f64 {
    let began = std::time::Instant::now();
    let compute = || {
        while began.elapsed() < Duration::from_secs(3) {}
        fs::read_to_string("/proc/thread-self/schedstat").unwrap().split(' ').next().unwrap().parse::<f64>().unwrap()
    };
    let threads =
        std::thread::scope(|scope| [scope.spawn(compute), scope.spawn(compute)].map(|thread| thread.join().unwrap()));
    threads.iter().sum::<f64>() / began.elapsed().as_nanos() as f64
}

#[remote]
fn touches(bytes: usize) -> usize {
    std::hint::black_box(vec![1_u8; bytes]).len()
}

#[test]
fn a_cgroup_limits_the_cpus_and_the_memory_of_tasks() {
    let Some(cgroup) = std::env::var_os("ACTINIC_TEST_CGROUP") else {
        let why = "ACTINIC_TEST_CGROUP names no delegated cgroup v2";
        return crate::skips::passed_over("a_cgroup_limits_the_cpus_and_the_memory_of_tasks", why);
    };
    let mut settings = crate::processes::node_settings(None, None);
    settings.limits.cgroup = Some(cgroup.into());
    settings.resources = [("CPU".to_owned(), 1.0)].into();
    let node = NodeBuilder::from(settings).spawn().unwrap();
    let rt = connect(&node.card.address);
    let cpus = rt.get(cpus_of_two_threads.options().num_cpus(0.25).remote()).unwrap();
    println!("a task with 0.25 CPUs has used {cpus:.2}");
    assert!(cpus < 0.35);
    let within_50_mb = |bytes: usize| rt.get(touches.options().memory(50_000_000).max_retries(0).remote(bytes));
    assert_eq!(within_50_mb(20_000_000), Ok(20_000_000));
    let killed = within_50_mb(200_000_000).unwrap_err().to_string();
    println!("{killed}");
    assert!(killed.contains("more than its option `memory`"));
    assert_eq!(rt.get(touches.remote(200_000_000)), Ok(200_000_000));
}
