//! The life of a cluster on real processes: a rolling restart, a backup, the loss of all machines, and a restore elsewhere.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use actinic::{
    cluster::{Caller, LocalNode, NodeBuilder, NodeTls},
    options::Lifetime,
    prelude::*,
};
use actinic_actors::{core_worker::connect::ask, core_worker::connect::node_of};
use serde::{Deserialize, Serialize};

use crate::processes::{connect, wait_until, PATIENCE};

const SHELVES: u64 = 8;

#[remote]
fn square(n: u64) -> u64 {
    n * n
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Shelf(BTreeSet<u64>);

#[remote]
impl Shelf {
    fn new(_number: u64) -> Self {
        Self(BTreeSet::new())
    }

    fn store(&mut self, value: u64) {
        self.0.insert(value);
    }

    fn values(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Logbook(Vec<u64>);

#[remote]
impl Logbook {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn note(&mut self, value: u64) {
        self.0.push(value);
    }

    fn values(&self) -> Vec<u64> {
        self.0.clone()
    }
}

/// Computes values in tasks while `maintenance` runs, and stores each in an entity, a detached actor and a key. Only then is it added to
/// `acknowledged`.
fn work_during(rt: &Runtime, acknowledged: &mut Vec<u64>, maintenance: impl FnOnce() + Send) {
    let logbook = rt.get_actor::<LogbookHandle>("logbook").unwrap();
    let mut step = || {
        let number = acknowledged.len() as u64;
        let value = rt.get_timeout(square.remote(number), PATIENCE).unwrap();
        // The call fails if its host ends meanwhile.
        wait_until("the entity answers", || rt.get_timeout(Shelf::of(number % SHELVES).store(value), PATIENCE).is_ok());
        rt.get_timeout(logbook.note(value), PATIENCE).unwrap();
        rt.kv_put(number.to_string(), value.to_string(), true).unwrap();
        acknowledged.push(value);
    };
    step();
    std::thread::scope(|scope| {
        let maintenance = scope.spawn(maintenance);
        while !maintenance.is_finished() {
            step();
        }
    });
}

/// Whether the command succeeds.
fn actinic(words: &[&str]) -> bool {
    Command::new(env!("CARGO_BIN_EXE_actinic")).args(words).output().unwrap().status.success()
}

fn head_folder(disks: &Path, number: usize) -> PathBuf {
    disks.join(format!("head-{number}"))
}

/// Starts a node at this IP address. The first three have folders.
fn start(disks: &Path, (ip, shards): (&str, u32), number: usize, others: &[LocalNode]) -> LocalNode {
    let addresses: Vec<&str> = others.iter().map(|node| node.card.address.as_str()).collect();
    let node = match others.first() {
        Some(first) => NodeBuilder::join(addresses.join(",")).token(&first.card.token),
        None => NodeBuilder::head().gcs_shards(shards).tls(NodeTls { always: true, files: None }),
    };
    let node = node.listen(format!("{ip}:0").parse().unwrap()).resource("CPU", 1.0);
    if number < 3 { node.gcs_folder(head_folder(disks, number)) } else { node }.spawn().unwrap()
}

/// Waits as the manual says, and checks that exactly the heads vote.
fn wait_for_heads(nodes: &[LocalNode]) {
    let address = &nodes[0].card.address;
    wait_until("the check passes", || actinic(&["status", "--check", "--address", address]));
    for voters in ask(&node_of(address).unwrap(), Caller::Status).unwrap().gcs.shards {
        let voters: BTreeSet<_> = voters.iter().map(|(address, _)| address).collect();
        assert_eq!(voters, nodes[..3].iter().map(|node| &node.card.address).collect());
    }
}

fn start_all(disks: &Path, site: (&str, u32), count: usize) -> Vec<LocalNode> {
    let mut nodes = Vec::new();
    for number in 0..count {
        nodes.push(start(disks, site, number, &nodes));
    }
    wait_for_heads(&nodes);
    nodes
}

#[test]
fn a_restore_after_restarts_and_a_total_loss_has_every_value() {
    maintain_and_restore(("127.0.9.1", 1), ("127.0.9.2", 1));
}

#[test]
fn four_shards_are_maintained_and_restored_as_two() {
    maintain_and_restore(("127.0.9.3", 4), ("127.0.9.4", 2));
}

/// Each cluster has its IP address and its number of shards.
fn maintain_and_restore(old: (&str, u32), new: (&str, u32)) {
    let [old_disks, new_disks, safe] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut nodes = start_all(old_disks.path(), old, 5);
    let mut acknowledged = Vec::new();
    let mut rt = connect(&nodes[4].card.address);
    let options = Logbook::options().name("logbook").lifetime(Lifetime::Detached);
    let logbook = options.max_restarts(-1).max_task_retries(-1).checkpoint_every(1).remote();
    assert!(rt.get_timeout(logbook.values(), PATIENCE).unwrap().is_empty());
    for number in 0..5 {
        if number == 4 {
            drop(rt);
            rt = connect(&nodes[3].card.address);
        }
        work_during(&rt, &mut acknowledged, || {
            match number % 2 {
                0 => nodes[number].drain(PATIENCE).unwrap(),
                _ => nodes[number].stop(),
            }
            nodes[number] = start(old_disks.path(), old, number, &nodes);
            wait_for_heads(&nodes);
        });
    }

    let before_backup = acknowledged.clone();
    let backup = safe.path().join("cluster.backup").display().to_string();
    work_during(&rt, &mut acknowledged, || assert!(actinic(&["backup", &backup, "--address", &nodes[4].card.address])));
    for node in &mut nodes {
        node.kill().unwrap();
    }
    drop(rt);
    old_disks.close().unwrap();

    assert!(actinic(&["restore", &backup, "--gcs-folder", head_folder(new_disks.path(), 0).to_str().unwrap()]));
    let mut restored = start_all(new_disks.path(), new, 3);
    assert_ne!(restored[0].card.token, nodes[0].card.token);
    let is_alive =
        ["list", "actors", "--filter", "name=logbook", "--filter", "state=alive", "--expect", "some", "--address"];
    wait_until("the actor runs without a driver", || actinic(&[&is_alive[..], &[&restored[0].card.address]].concat()));
    // The other heads have everything, too.
    restored[0].kill().unwrap();
    let rt = connect(&restored[1].card.address);
    let noted = rt.get_timeout(rt.get_actor::<LogbookHandle>("logbook").unwrap().values(), PATIENCE).unwrap();
    assert!(noted.starts_with(&before_backup) && acknowledged.starts_with(&noted), "{noted:?}");
    let shelves =
        rt.get_timeout((0..SHELVES).map(|number| Shelf::of(number).values()).collect::<Vec<_>>(), PATIENCE).unwrap();
    for (number, value) in (0..).zip(&before_backup) {
        assert!(*value == number * number && shelves[(number % SHELVES) as usize].contains(value), "value {number}");
        assert_eq!(rt.kv_get(number.to_string()).unwrap().unwrap().as_ref(), value.to_string().as_bytes());
    }
    println!("all {} values from before the backup are there", before_backup.len());
}
