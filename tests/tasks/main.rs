//! Tests of tasks and their resources. On a cluster, this executable runs again as nodes and workers.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{Cluster, NodeBuilder},
    prelude::*,
    util::Queue,
    TaskErrorKind,
};

#[path = "../support/cancels.rs"]
mod cancels;
#[cfg(feature = "chaos")]
mod chaos;
mod children;
#[path = "../support/control_tables.rs"]
mod control_tables;
mod demands;
mod embedded;
mod errors;
mod generics;
mod groups;
mod guards;
#[allow(dead_code)]
#[path = "../support/handles.rs"]
mod handles;
#[path = "../support/kit.rs"]
mod kit;
mod losses;
mod map;
#[path = "../support/modes.rs"]
mod modes;
mod names;
#[path = "../support/nodes.rs"]
mod nodes;
#[path = "../support/processes.rs"]
mod processes;
mod references;
mod repetitions;
mod resources;
mod retries;
mod scheduling;
mod stalls;
mod streams;
mod user_code;
mod workers;

use modes::{both, cluster, result};
use processes::{has_ended, here, holds, let_go, node_settings, parent_of, report_here, wait_until};

const MODES: modes::Modes = modes::Modes::FOUR_CPUS;

#[remote]
fn pid() -> u32 {
    std::process::id()
}

/// Reports in `folder` that it runs, and ends once `count` tasks run. So this number of workers must run them at the
/// same time.
#[remote]
fn meets(folder: PathBuf, others: usize) -> u32 {
    let worker = report_here(&folder);
    wait_until("the others run as well", || here(&folder).len() >= others);
    worker
}

#[remote]
fn add(a: i64, b: i64) -> i64 {
    a + b
}

#[remote]
fn sum(numbers: Vec<i64>) -> i64 {
    numbers.iter().sum()
}

#[remote]
fn halves(n: i64) -> (i64, i64) {
    (n / 2, n - n / 2)
}

#[remote]
fn fib(n: u32) -> u64 {
    if n < 2 {
        return u64::from(n);
    }
    let a = fib.remote(n - 1);
    let b = fib.remote(n - 2);
    actinic::get(&a).unwrap() + actinic::get(&b).unwrap()
}

#[remote]
fn fails() -> Result<i64, std::num::ParseIntError> {
    "no number".parse()
}

#[remote]
fn panics() -> i64 {
    panic!("on purpose");
}

#[remote]
fn aborts() -> i64 {
    std::process::abort()
}

#[remote]
fn aborts_once(marker: String) -> u32 {
    if std::fs::OpenOptions::new().write(true).create_new(true).open(marker).is_ok() {
        std::process::abort();
    }
    std::process::id()
}

#[remote]
fn boxed(n: i64) -> Vec<ObjectRef<i64>> {
    vec![actinic::put(n).unwrap(), add.remote(n, 1)]
}

#[remote]
fn open(inner: Vec<ObjectRef<i64>>) -> i64 {
    inner.iter().map(|object| object.get().unwrap()).sum()
}

#[remote]
fn ones(n: usize) -> Tensor<f64> {
    Tensor::from_vec([n], vec![1.0; n]).unwrap()
}

#[remote]
fn total(x: Tensor<f64>) -> f64 {
    x.as_slice().iter().sum()
}

#[remote]
fn hello() -> String {
    std::env::var("GREETING").unwrap_or_default()
}

fn connect(cluster: &Cluster) -> Runtime {
    Runtime::builder().address(cluster.address()).env_var("GREETING", "hello").init().unwrap()
}

// Guarantee on a cluster: A program that runs embedded also runs on a cluster, with the same values, references, tuples, errors and
// panics.
// Also tested by `errors_and_panics_keep_their_type_between_processes`.
#[test]
fn tasks_run_in_other_processes_and_return_their_values() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let other = rt.get(&pid.remote()).unwrap();
    assert_ne!(other, std::process::id());
    let three = add.remote(1, 2);
    assert_eq!(rt.get(&add.remote(&three, 4)).unwrap(), 7);
    let put = rt.put(10).unwrap();
    assert_eq!(rt.get(&sum.remote(vec![three, put])).unwrap(), 13);
    let (a, b) = halves.remote(7);
    assert_eq!((rt.get(&a).unwrap(), rt.get(&b).unwrap()), (3, 4));
    assert_eq!(rt.get(&hello.remote()).unwrap(), "hello");
}

#[test]
fn errors_and_panics_keep_their_type_between_processes() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let failed = rt.get(&fails.remote()).unwrap_err();
    assert!(matches!(failed.kind(), TaskErrorKind::Failed { .. }), "{failed}");
    let panicked = rt.get(&panics.remote()).unwrap_err();
    assert!(panicked.to_string().contains("on purpose"), "{panicked}");
    // Dependent tasks fail with the same error.
    let dependent = rt.get(&add.remote(fails.remote(), 1)).unwrap_err();
    assert_eq!(dependent, failed);
}

#[test]
fn many_tasks_are_spread_over_the_workers_and_all_return() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let sums: Vec<_> = (0..20_000).map(|n| add.remote(n, 1)).collect();
    let sums = rt.get(&sums).unwrap();
    assert!(sums.iter().zip(1..).all(|(found, expected)| *found == expected));
    // A result is available shortly before its task is counted.
    wait_until("all are counted", || rt.stats().tasks_finished == 20_000);
}

// Guarantee on a cluster: Nested tasks do not wait for a worker that waits for them, also on one CPU.
#[test]
fn nested_tasks_never_deadlock_on_blocked_workers() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    assert_eq!(rt.get(&fib.remote(12)).unwrap(), 144);
}

// Guarantee on a cluster: References inside values can be passed to any process. The object lives while any process can reach it.
// Also tested by `no_order_of_messages_frees_early_or_leaks`, `random_faults_lose_no_task_and_no_lease`.
#[test]
fn references_travel_inside_of_values() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let inner = rt.get(&boxed.remote(20)).unwrap();
    assert_eq!(rt.get(&inner).unwrap(), [20, 21]);
    // The references belong to another process, and are passed on to a third.
    assert_eq!(rt.get(&open.remote(inner)).unwrap(), 41);
}

#[test]
fn a_large_value_crosses_processes() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let many = ones.remote(1_000_000);
    assert_eq!(rt.get(&total.remote(&many)).unwrap(), 1e6);
    assert_eq!(rt.get(&many).unwrap().as_slice().len(), 1_000_000);
}

// Guarantee on a cluster: A task that ends its process (a fault, a stack overflow, `exit`, a signal) ends only its worker. The error
// says how the worker ended, and the task is retried within its bound.
// Also tested by `a_task_that_exits_ends_its_worker_only_and_reports_the_exit`, `a_task_that_exits_is_retried_up_to_its_limit`.
#[test]
fn a_task_that_aborts_ends_its_worker_only() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let lost = rt.get(&aborts.options().max_retries(1).remote()).unwrap_err();
    assert!(matches!(lost.kind(), TaskErrorKind::WorkerLost { .. }), "{lost}");
    assert!(lost.to_string().contains("SIGABRT"), "{lost}");
    assert_eq!(rt.get(&add.remote(1, 1)).unwrap(), 2);
}

#[remote]
fn aborts_if(n: i64, fatal: i64) -> i64 {
    if n == fatal {
        std::process::abort()
    }
    n
}

// Guarantee on a cluster: A task that ends its worker harms no other task, except a parent that waits for it in the same worker, and
// the tasks that this worker has submitted. The objects that the worker owns must be recovered. If several tasks were at a lost worker,
// this loss does not count for `max_retries`, and each then runs alone at its worker. Tasks with `max_retries(0)` always do, except
// that they can run in the worker of a waiting parent. A retry of that parent submits them again.
// Also tested by `tasks_that_were_lost_together_run_without_others_behind_them`.
#[test]
fn a_task_that_aborts_harms_no_other_task() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    for retries in [3, 0] {
        let tasks: Vec<_> = (0..200).map(|n| aborts_if.options().max_retries(retries).remote(n, 100)).collect();
        let failed: Vec<usize> = (0..200).filter(|n| rt.get(&tasks[*n]).is_err()).collect();
        assert_eq!(failed, [100]);
    }
}

/// Leaves a task behind in each attempt.
#[remote]
fn leaves_and_panics() -> i64 {
    let _ = add.remote(1, 1);
    panic!("on purpose");
}

// Guarantee on a cluster: What a task creates has other ids in each attempt, so that two attempts do not disturb each other.
#[test]
fn what_the_attempts_of_a_task_leave_behind_ends() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let retried = leaves_and_panics.options().max_retries(20).retry_exceptions(|_| true);
    rt.get(&retried.remote()).unwrap_err();
    wait_until("all CPUs are free", || rt.available_resources() == rt.cluster_resources());
}

// Guarantee on a cluster: If its worker or node is lost, a task runs again, `max_retries` times (3 by default).
// Also tested by `a_killed_node_s_tasks_run_elsewhere`.
#[test]
fn a_task_runs_again_after_the_loss_of_its_worker() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let marker = folder.path().join("been here").to_string_lossy().into_owned();
    assert_ne!(rt.get(&aborts_once.remote(marker)).unwrap(), std::process::id());
}

// Guarantee on a cluster: Tasks that a node cannot run, or cannot run soon, run on another node.
// Also tested by `tasks_beyond_the_capacity_of_a_node_spill_over`, `spread_tasks_run_on_all_nodes`.
#[test]
fn a_task_runs_on_the_only_node_with_its_resource() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0), ("tpu", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let here = rt.get(&pid.remote()).unwrap();
    let there = rt.get(&pid.options().resource("tpu", 1.0).remote()).unwrap();
    assert_ne!(here, there);
}

// Guarantee on a cluster: A task, actor or placement group that the current nodes can never take is reported once, after a second, and
// starts when suitable nodes join.
// Also tested by `an_unschedulable_demand_is_reported_once_to_its_owner`,
// `the_owner_of_a_group_that_no_nodes_can_hold_is_notified_once`.
#[test]
fn an_infeasible_demand_starts_when_a_suitable_node_joins() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let waits = pid.options().resource("tpu", 1.0).remote();
    assert!(rt.get_timeout(&waits, Duration::from_millis(300)).unwrap_err().is_timeout());
    wait_until("explain names the reason", || rt.explain(&waits).contains("which no node has"));
    cluster.add_node(&[("CPU", 1.0), ("tpu", 2.0)]).unwrap();
    rt.get_timeout(&waits, Duration::from_secs(20)).unwrap();
}

#[test]
fn tasks_beyond_the_capacity_of_a_node_spill_over() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let tasks: Vec<_> = (0..3).map(|_| meets.remote(folder.path().to_owned(), 3)).collect();
    let workers: BTreeSet<u32> = rt.get(&tasks).unwrap().into_iter().collect();
    assert_eq!(workers.len(), 3);
}

#[test]
fn spread_tasks_run_on_all_nodes() {
    let cluster = Cluster::with_resources(&[&[("CPU", 4.0)], &[("CPU", 4.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let spread = || meets.options().scheduling_strategy(SchedulingStrategy::Spread);
    let tasks: Vec<_> = (0..4).map(|_| spread().remote(folder.path().to_owned(), 4)).collect();
    let nodes: BTreeSet<u32> = rt.get(&tasks).unwrap().into_iter().map(parent_of).collect();
    assert_eq!(nodes, cluster.pids().into_iter().collect());
}

// Guarantee on a cluster: Tasks that queue on full nodes also run on a node that joins.
// Also tested by `queued_leases_move_to_a_node_that_joins`.
#[test]
fn queued_spread_tasks_run_on_a_node_that_joins() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let spread = || meets.options().scheduling_strategy(SchedulingStrategy::Spread);
    let tasks: Vec<_> = (0..20).map(|_| spread().remote(folder.path().to_owned(), 4)).collect();
    wait_until("the first node is full", || here(folder.path()).len() == 2);
    cluster.add_node(&[("CPU", 2.0)]).unwrap();
    rt.get(&tasks).unwrap();
}

/// Lends its CPU until another task has reported in `folder`, and then continues.
#[remote]
fn lends_once(folder: PathBuf) {
    actinic::block_in_place(|| wait_until("another task runs", || !here(&folder).is_empty()));
}

/// Gives the number of such tasks that run at its end.
#[remote]
fn counts_running(reports: PathBuf, running: PathBuf) -> usize {
    let mark = running.join(report_here(&reports).to_string());
    std::fs::write(&mark, []).unwrap();
    // This is the work of the task. The queue must outlast the 100 ms after which the node recalls a lease.
    std::thread::sleep(Duration::from_millis(20));
    let count = here(&running).len();
    std::fs::remove_file(mark).unwrap();
    count
}

// Guarantee on a cluster: A task that has lent its CPU continues without a free one, as in Ray. After 100 ms the node recalls a lease,
// so the excess ends with the task on that lease. After a long wait, the lease runs only queued tasks of the same function until then.
// A task lends its CPU while it waits for a large argument only after a quarter of a second.
// Also tested by `a_lease_that_has_lent_its_cpus_runs_no_other_function`, `a_worker_keeps_its_cpus_during_a_short_transfer`.
#[test]
fn after_a_loan_a_node_runs_no_more_tasks_than_it_has_cpus() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let reports = tempfile::tempdir().unwrap();
    let running = tempfile::tempdir().unwrap();
    let lender = lends_once.remote(reports.path().to_owned());
    let count = |_| counts_running.remote(reports.path().to_owned(), running.path().to_owned());
    let tasks: Vec<_> = (0..200).map(count).collect();
    rt.get(lender).unwrap();
    assert_eq!(rt.get(&tasks[150..]).unwrap(), [1; 50]);
}

// Guarantee on a cluster: Tasks with `SchedulingStrategy::Spread` go in turn to all nodes with free resources, however short the tasks
// are. They wait up to ten seconds for a worker to start, but not for a full node.
// Also tested by `short_spread_tasks_run_on_all_nodes_though_one_starts_first`, `spread_tasks_one_at_a_time_go_to_each_node_in_turn`,
// `spread_tasks_do_not_wait_for_a_full_node`, `spread_tasks_wait_for_a_worker_no_longer_than_the_limit`.
#[test]
fn short_spread_tasks_run_on_all_nodes_of_a_new_cluster() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let spread = || pid.options().scheduling_strategy(SchedulingStrategy::Spread).remote();
    // On a busy machine the first workers of a node start late, and other nodes run its share.
    wait_until("thirty tasks run on all nodes", || {
        let tasks: Vec<_> = (0..30).map(|_| spread()).collect();
        let nodes = rt.get_timeout(&tasks, Duration::from_secs(60)).unwrap().into_iter().map(parent_of);
        nodes.collect::<BTreeSet<_>>().len() == 3
    });
}

#[test]
fn a_killed_node_s_tasks_run_elsewhere() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let tasks: Vec<_> = (0..8).map(|_| holds.remote(folder.path().to_owned())).collect();
    wait_until("both nodes work", || here(folder.path()).len() >= 3);
    let lost: BTreeSet<u32> =
        here(folder.path()).into_iter().filter(|worker| parent_of(*worker) == cluster.pids()[1]).collect();
    assert_eq!(lost.len(), 2);
    cluster.nodes()[1].kill().unwrap();
    wait_until("its workers end with it", || lost.iter().all(|worker| has_ended(*worker)));
    let_go(folder.path());
    let ran_at = rt.get(&tasks).unwrap();
    assert!(ran_at.iter().all(|worker| !lost.contains(worker)), "{ran_at:?} and {lost:?}");
}

#[test]
fn two_drivers_have_jobs_of_their_own() {
    let cluster = Cluster::local(1).unwrap();
    let first = connect(&cluster);
    let second = connect(&cluster);
    let other = first.clone();
    std::thread::spawn(move || other.get(&add.remote(1, 2)).unwrap()).join().unwrap();
    drop(second);
    assert_eq!(first.get(&first.put(5).unwrap()).unwrap(), 5);
}

// Guarantee on a cluster: A refused process gets an error with the reason and what to do.
#[test]
fn a_refused_driver_receives_the_reason() {
    let cluster = Cluster::local(1).unwrap();
    let nowhere = Runtime::builder().address("127.0.0.1:1").init().err().unwrap().to_string();
    assert!(nowhere.contains("actinic start --join 127.0.0.1:1"), "{nowhere}");
    let refused =
        NodeBuilder::from(node_settings(Some(cluster.address()), Some("wrong"))).spawn().unwrap_err().to_string();
    assert!(refused.contains("token is missing or wrong"), "{refused}");
    let start = Instant::now();
    let unreachable =
        NodeBuilder::from(node_settings(Some("127.0.0.1:1"), Some("any"))).spawn().unwrap_err().to_string();
    assert!(unreachable.contains("127.0.0.1:1") && start.elapsed() < Duration::from_secs(5), "{unreachable}");
    let mut taken = node_settings(None, Some("any"));
    taken.listen = cluster.address().parse().unwrap();
    let taken = NodeBuilder::from(taken).spawn().unwrap_err().to_string();
    assert!(taken.contains("cannot listen on"), "{taken}");
}
