//! A control store with several shards: their spread, restarts, backups, and restores with another number.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};

use actinic::{
    cluster::{restore, Backup, Cluster, LocalNode, NodeBuilder},
    prelude::*,
    state::{ShardRow, StateQuery},
};

use crate::{
    cli::machine::Machine,
    control::{has_replicas, status},
    processes::{connect, has_ended, signal, wait_until, PATIENCE},
    restart::{count, create_tally, driver, kill_all},
};

/// Enough keys for each shard to have some.
const KEYS: u64 = 24;

fn start(folder: &Path, nodes: usize) -> Cluster {
    let builder = Cluster::builder().gcs_replicas(3).gcs_shards(4).gcs_folder(folder);
    builder.start(&vec![&[("CPU", 1.0)][..]; nodes]).unwrap()
}

/// For each node with one of these roles, in how many shards it has it.
fn roles(rt: &Runtime, roles: &[&str]) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    let rows = rt.state().list::<ShardRow>(&StateQuery::new()).unwrap().rows;
    for row in rows.into_iter().filter(|row| roles.contains(&row.role.as_str())) {
        *counts.entry(row.address).or_default() += 1;
    }
    counts.into_values().collect()
}

/// Writes 1, 2, 3 and so on to the keys in turn, each after the answer for the previous one.
fn write_in_turn(rt: &Runtime, written: &AtomicU64, is_over: &AtomicBool) {
    for number in (1..).take_while(|_| !is_over.load(SeqCst)) {
        rt.kv_put(format!("key{}", number % KEYS), number.to_string(), true).unwrap();
        written.store(number, SeqCst);
    }
}

/// The last number of `write_in_turn`. No earlier one may be missing.
fn last_in_turn(rt: &Runtime) -> u64 {
    let value = |key| str::from_utf8(&rt.kv_get(key).unwrap().unwrap()).unwrap().parse::<u64>().unwrap();
    let mut numbers: Vec<u64> = rt.kv_keys("key").unwrap().into_iter().map(value).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (numbers[0]..numbers[0] + KEYS).collect::<Vec<_>>());
    numbers[0] + KEYS - 1
}

/// Ends the writes also if the test fails.
struct EndOfLoad<'a>(&'a AtomicBool);

impl Drop for EndOfLoad<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Runs `work` while the keys are written. Returns its result, and the last number.
fn under_load<T>(rt: &Runtime, work: impl FnOnce(&AtomicU64) -> T) -> (T, u64) {
    let written = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let result = std::thread::scope(|scope| {
        let _end = EndOfLoad(&is_over);
        scope.spawn(|| write_in_turn(rt, &written, &is_over));
        wait_until("the load runs", || written.load(SeqCst) > KEYS);
        work(&written)
    });
    (result, written.into_inner())
}

fn found_from(sources: &[impl AsRef<Path>], folder: &Path, shards: u32) -> LocalNode {
    assert_eq!(restore(sources, folder).unwrap().warnings, [""; 0]);
    let head = NodeBuilder::head().gcs_folder(folder).gcs_shards(shards).spawn().unwrap();
    assert_eq!(status(&head.card.address).gcs.shards.len(), shards as usize);
    head
}

#[test]
fn four_shards_spread_and_outlast_restarts_and_a_restore() {
    let root = tempfile::tempdir().unwrap();
    let old = root.path().join("old");
    let mut cluster = start(&old, 4);
    let rt = driver(cluster.address());
    create_tally(&rt);
    assert_eq!(count(&rt), 1);
    let is_spread = || roles(&rt, &["LEADER", "FOLLOWER"]) == [3; 4] && roles(&rt, &["LEADER"]) == [1; 4];
    let ((), written) = under_load(&rt, |_| {
        wait_until("each node votes in three shards, and leads one", is_spread);
        for node in 1..4 {
            cluster.restart_node(node).unwrap();
            wait_until("all replicas vote again", || has_replicas(cluster.address(), 3));
        }
        wait_until("the shards are spread again", is_spread);
    });
    assert_eq!((count(&rt), last_in_turn(&rt)), (2, written));
    kill_all(&mut cluster);
    drop(rt);

    let mut cluster = start(&old, 4);
    let rt = driver(cluster.address());
    assert_eq!((count(&rt), last_in_turn(&rt)), (3, written));
    kill_all(&mut cluster);
    drop(rt);

    let folders: Vec<_> = (0..4).map(|node| old.join(format!("node-{node}"))).collect();
    let head = found_from(&folders, &root.path().join("new"), 2);
    let rt = driver(&head.card.address);
    assert_eq!((count(&rt), last_in_turn(&rt)), (4, written));
}

#[test]
fn a_backup_of_four_shards_has_one_moment() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = start(&root.path().join("old"), 3);
    let card = cluster.nodes()[2].card.clone();
    let rt = driver(cluster.address());
    let save = |shards: u32, written: &AtomicU64| {
        let file = root.path().join(format!("backup-{shards}"));
        let acknowledged = written.load(SeqCst);
        Backup::of(&card.address).token(&card.token).save(&file).unwrap();
        (shards, file, acknowledged)
    };
    let (backups, _) = under_load(&rt, |written| [1, 4, 7].map(|shards| save(shards, written)));
    drop((rt, cluster));
    for (shards, file, acknowledged) in backups {
        let head = found_from(&[file], &root.path().join(format!("new-{shards}")), shards);
        assert!(last_in_turn(&driver(&head.card.address)) >= acknowledged);
    }
}

#[test]
fn nodes_without_folders_hand_all_shards_on() {
    let mut oldest = NodeBuilder::head().gcs_shards(3).spawn().unwrap();
    let ((), written) = under_load(&connect(&oldest.card.address), |_| ());
    for _ in 0..2 {
        let next = NodeBuilder::join(&oldest.card.address).token(&oldest.card.token).spawn().unwrap();
        oldest.stop();
        oldest = next;
    }
    assert_eq!(last_in_turn(&connect(&oldest.card.address)), written);
}

#[test]
fn a_lost_shard_fails_the_check_and_the_restore() {
    let machine = Machine::new();
    let [a, b, new] = ["a", "b", "new"].map(|name| machine.path(name).display().to_string());
    machine.run("start --head --gcs-shards 17").fails_with(PATIENCE, &["from 1 to 16"]);
    let head = machine.start(&format!("--head --gcs-replicas 1 --gcs-shards 2 --gcs-folder {a}"));
    let second = machine.start(&format!("--join {} --gcs-folder {b}", head.address));
    let moved = format!("shard 1: 1 of 1 replicas: {}\n", second.address);
    wait_until("a shard moves to the new folder", || machine.run("status").text.contains(&moved));
    signal("-KILL", second.pid);
    wait_until("it has ended", || has_ended(second.pid));
    machine.run("status --check").fails_with(PATIENCE, &["shard 1 of the control store has no leader"]);
    machine
        .run(&format!("restore {b} --gcs-folder {new}"))
        .fails_with(PATIENCE, &["no given folder has a replica of shard 0"]);
    machine.start(&format!("--gcs-folder {b}"));
    wait_until("the shard is back", || machine.run("status --check").succeeded);
    let third = format!("start --head --join {} --gcs-shards 4", head.address);
    machine.run(&third).succeeds_with(&["--gcs-shards 4 is ignored", "has 2"]);
    machine.run("stop").succeeds_with(&[]);
    machine
        .run(&format!("restore {a} --gcs-folder {new}"))
        .fails_with(PATIENCE, &["shard 1 has moved away", &second.address]);
}
