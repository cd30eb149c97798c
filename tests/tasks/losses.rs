//! Tests of tasks that have lost their owner, or the handle to it.

use std::{fs, path::PathBuf, time::Duration};

use actinic::{cluster::Cluster, prelude::*};

use crate::processes::{connect, has_ended, here, holds, let_go, report_here, wait_until};

#[remote]
fn pid() -> u32 {
    std::process::id()
}

/// Ends its process while its task runs in another one.
#[remote]
fn leaves_a_task(folder: PathBuf) -> u32 {
    let _left = holds.remote(folder.clone());
    wait_until("its task runs", || !here(&folder).is_empty());
    std::process::abort()
}

// Guarantee on a cluster: A task of a lost process is cancelled, and its worker gets no other task. The worker ends once its objects,
// and the timers and calls of its earlier tasks, are no longer needed.
// Also tested by `taken_executions_run_until_they_end`, `a_retired_process_exits_when_nothing_needs_it`,
// `the_worker_of_a_lost_owner_is_not_reused`, `a_worker_with_tasks_of_a_lost_owner_gets_no_other`.
#[test]
fn no_task_waits_behind_one_of_a_lost_owner() {
    let cluster = Cluster::builder().start(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let lost = rt.get(&leaves_a_task.options().max_retries(0).remote(folder.path().to_owned()));
    assert!(lost.is_err());
    for _ in 0..3 {
        let tasks: Vec<_> = (0..4).map(|_| pid.remote()).collect();
        rt.get_timeout(&tasks, Duration::from_secs(20)).unwrap();
    }
    let left = here(folder.path());
    wait_until("the process of the lost owner's task ends", || left.iter().all(|process| has_ended(*process)));
}

/// Leaves a file.
#[remote]
fn step(folder: PathBuf, number: u32) {
    fs::write(folder.join(number.to_string()), "").unwrap();
}

#[remote]
struct Starter;

#[remote]
impl Starter {
    fn new() -> Self {
        Self
    }

    fn start(&self, folder: PathBuf, count: u32) {
        for number in 0..count {
            drop(step.remote(folder.clone(), number));
        }
    }

    fn submit_for_ever(&self, folder: PathBuf) {
        report_here(&folder);
        loop {
            actinic::get(&pid.remote()).unwrap();
        }
    }
}

// Guarantee on a cluster: Tasks that an actor has submitted also run after its end. If a method of a killed actor still runs after half
// a second, its worker ends, and these tasks with it. A shared worker continues, and the method keeps its thread.
// Also tested by `an_owner_uses_workers_until_its_leases_are_returned`, `a_killed_actor_that_submits_tasks_for_ever_ends`.
#[test]
fn tasks_of_an_actor_run_after_its_end() {
    let cluster = Cluster::builder().start(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let starter = Starter::options().num_cpus(1.0).remote();
    rt.get(&starter.start(folder.path().to_owned(), 100)).unwrap();
    drop(starter);
    wait_until("all steps have run", || here(folder.path()).len() == 100);
}

#[test]
fn a_killed_actor_that_submits_tasks_for_ever_ends() {
    let cluster = Cluster::builder().start(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let starter = Starter::options().num_cpus(1.0).remote();
    let call = starter.submit_for_ever(folder.path().to_owned());
    wait_until("its method runs", || !here(folder.path()).is_empty());
    starter.kill();
    assert!(rt.get(&call).is_err());
    let process = here(folder.path()).pop_first().unwrap();
    wait_until("its process ends", || has_ended(process));
}

// Guarantee on a cluster: The loss of a node costs a task one retry, however many of its workers were leased.
#[test]
fn the_loss_of_a_node_with_idle_workers_costs_one_retry() {
    let six: &[(&str, f64)] = &[("CPU", 6.0)];
    let mut cluster = Cluster::builder().start(&[&[("CPU", 0.0)], six]).unwrap();
    let rt = connect(cluster.address());
    let [long, short] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let held = |folder: &tempfile::TempDir| holds.options().max_retries(1).remote(folder.path().to_owned());
    let survivor = held(&long);
    let others = [(); 5].map(|()| held(&short)).to_vec();
    wait_until("all run", || here(long.path()).len() == 1 && here(short.path()).len() == 5);
    let_go(short.path());
    rt.get(&others).unwrap();
    cluster.nodes()[1].kill().unwrap();
    cluster.add_node(six).unwrap();
    let_go(long.path());
    rt.get(&survivor).unwrap();
}
