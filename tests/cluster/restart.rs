//! Clusters start again from the folders of their nodes: all at once, or one node after another.

use crate::control_tables::Tables;
use std::{path::Path, time::Duration};

use actinic::{
    cluster::{Cluster, NodeTls},
    options::Lifetime,
    prelude::*,
};
use actinic_gcs::spec::{JobOutcome, JobState};

use crate::{
    control::{has_replicas, status},
    processes::wait_until,
};

const PATIENCE: Duration = Duration::from_secs(90);

#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Tally(u64);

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

pub(crate) fn start(folder: &Path, nodes: usize, is_encrypted: bool) -> Cluster {
    let builder = Cluster::builder().gcs_replicas(3).tls(NodeTls { always: is_encrypted, files: None });
    let cluster = builder.gcs_folder(folder).start(&vec![&[("CPU", 1.0)][..]; nodes]).unwrap();
    wait_until("all replicas vote", || has_replicas(cluster.address(), nodes.min(3)));
    cluster
}

pub(crate) fn driver(address: &str) -> Runtime {
    Runtime::builder().address(address).namespace("kept").init().unwrap()
}

pub(crate) fn create_tally(rt: &Runtime) -> TallyHandle {
    rt.kv_put("colour", "green", true).unwrap();
    let options = Tally::options().name("tally").lifetime(Lifetime::Detached);
    options.max_restarts(-1).max_task_retries(-1).checkpoint_every(1).remote()
}

pub(crate) fn count(rt: &Runtime) -> u64 {
    assert_eq!(rt.kv_get("colour").unwrap().unwrap().as_ref(), b"green");
    rt.get_timeout(rt.get_actor::<TallyHandle>("tally").unwrap().count(), PATIENCE).unwrap()
}

pub(crate) fn kill_all(cluster: &mut Cluster) {
    for node in cluster.nodes().iter_mut() {
        node.kill().unwrap();
    }
}

// Guarantee on a cluster: A cluster with folders (`--gcs-folder`) starts again after the end of all its nodes, with its key-values, its
// jobs, and its detached actors that may restart. A majority of the replicas is enough, and the others can return later.
// Also tested by `a_cluster_restarts_after_an_orderly_stop`, `a_majority_restarts_and_the_last_node_returns_later`,
// `the_command_restarts_a_node_by_its_folder_alone`.
#[test]
fn a_cluster_restarts_after_all_nodes_were_killed() {
    let folder = tempfile::tempdir().unwrap();
    for life in 1..=3 {
        let mut cluster = start(folder.path(), 3, true);
        let rt = driver(cluster.address());
        let _first = (life == 1).then(|| create_tally(&rt));
        assert_eq!([count(&rt), count(&rt)], [2 * life - 1, 2 * life]);
        let jobs = rt.list_jobs().unwrap();
        let is_lost = |state: &JobState| matches!(state, JobState::Finished { outcome: JobOutcome::DriverLost, .. });
        assert_eq!((jobs.len() as u64, jobs.iter().filter(|job| is_lost(&job.state)).count() as u64), (life, life - 1));
        assert_eq!(rt.list_nodes().unwrap().iter().filter(|node| node.is_alive()).count(), 3);
        kill_all(&mut cluster);
    }
}

#[test]
fn a_cluster_restarts_after_an_orderly_stop() {
    for nodes in [1, 4] {
        let folder = tempfile::tempdir().unwrap();
        for life in 1..=2 {
            let cluster = start(folder.path(), nodes, false);
            let rt = driver(cluster.address());
            let _first = (life == 1).then(|| create_tally(&rt));
            assert_eq!(count(&rt), life);
        }
    }
}

#[test]
fn a_majority_restarts_and_the_last_node_returns_later() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = start(folder.path(), 3, false);
    let rt = driver(cluster.address());
    assert_eq!(rt.get_timeout(create_tally(&rt).count(), PATIENCE).unwrap(), 1);
    kill_all(&mut cluster);
    drop(rt);
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_folder(folder.path()).start(&[one, one]).unwrap();
    let voters = status(cluster.address()).gcs.shards.concat();
    assert!(voters.len() == 3 && voters.iter().any(|(_, lives)| !lives), "the third keeps its vote: {voters:?}");
    assert_eq!(count(&driver(cluster.address())), 2);
    let last = cluster.add_node(one).unwrap().card.address.clone();
    wait_until("it votes again", || has_replicas(&last, 3));
    cluster.nodes()[0].kill().unwrap();
    assert_eq!(count(&driver(&last)), 3);
}

// Guarantee on a cluster: While its nodes restart one after another, a detached actor with checkpoints and retries runs each call once.
#[test]
fn nodes_restart_in_turn_while_calls_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = start(folder.path(), 4, false);
    let address = cluster.nodes()[3].card.address.clone();
    let rt = driver(&address);
    let tally = create_tally(&rt);
    assert_eq!(count(&rt), 1);
    let mut calls = Vec::new();
    for node in 0..3 {
        calls.extend((0..50).map(|_| tally.count()));
        if node == 1 {
            cluster.nodes()[node].kill().unwrap();
        }
        cluster.restart_node(node).unwrap();
        wait_until("three replicas vote again", || has_replicas(&address, 3));
    }
    assert_eq!(rt.get_timeout(&calls, PATIENCE).unwrap(), (2..152).collect::<Vec<u64>>());
    assert_eq!(count(&rt), 152);
}

#[cfg(feature = "cli")]
#[test]
fn the_command_restarts_a_node_by_its_folder_alone() {
    let machine = crate::cli::machine::Machine::new();
    let folder = format!("--gcs-folder {}", machine.path("gcs").display());
    machine.run(&format!("start {folder}")).fails_with(PATIENCE, &["add --head or --join"]);
    let first = machine.start(&format!("--head {folder}"));
    let token = machine.run("token").text;
    machine.run(&format!("start {folder}")).fails_with(PATIENCE, &["another process uses it"]);
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    machine.run(&format!("start {folder} --listen 127.0.0.1:1")).fails_with(PATIENCE, &["must keep the address"]);
    wait_until("its process has ended", || machine.processes().is_empty());
    let second = machine.start(&folder);
    assert_eq!((second.address, machine.run("token").text), (first.address, token));
    assert_ne!(second.name, first.name);
}
