//! Detached actors outlive their managing node: the tests kill the head, and the nodes that take over.

use std::{sync::mpsc, time::Duration};

use actinic::{cluster::Cluster, options::Lifetime, prelude::*, TaskErrorKind};

use crate::{
    control::has_replicas,
    processes::{connect, has_ended, parent_of, wait_until},
};

const PATIENCE: Duration = Duration::from_secs(60);

#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
struct Account {
    balance: u64,
    padding: String,
}

#[remote]
impl Account {
    fn new(padding_bytes: usize) -> Self {
        Self { balance: 0, padding: "x".repeat(padding_bytes) }
    }

    fn deposit(&mut self) -> u64 {
        self.balance += 1;
        self.balance
    }

    fn padding_bytes(&self) -> usize {
        self.padding.len()
    }

    fn pid(&self) -> u32 {
        std::process::id()
    }
}

/// Three nodes with a replica each, and a driver on the last one. Either the head or the second node has the resource `seat`.
fn cluster(on_head: bool) -> (Cluster, Runtime) {
    let seats = |has: bool| [("CPU", 1.0), ("seat", if has { 2.0 } else { 0.0 })];
    let nodes: [&[(&str, f64)]; 3] = [&seats(on_head), &seats(!on_head), &seats(false)];
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&nodes).unwrap();
    let address = cluster.nodes()[2].card.address.clone();
    wait_until("three replicas", || has_replicas(&address, 3));
    (cluster, connect(&address))
}

fn durable(name: &str, padding_bytes: usize) -> AccountHandle {
    let options = Account::options().name(name).lifetime(Lifetime::Detached).resource("seat", 1.0);
    options.max_restarts(-1).max_task_retries(-1).checkpoint_every(1).remote(padding_bytes)
}

fn value<T: actinic::Data>(object: ObjectRef<T>) -> T {
    Runtime::current().unwrap().get_timeout(object, PATIENCE).unwrap()
}

/// Kills a node while deposits are under way. Each must count once.
fn kill_during_deposits(cluster: &mut Cluster, node: usize, account: &AccountHandle) {
    let before = value(account.deposit());
    let deposits: Vec<_> = (0..300).map(|_| account.deposit()).collect();
    value(deposits[20].clone());
    cluster.nodes()[node].kill().unwrap();
    let later: Vec<_> = (0..100).map(|_| account.deposit()).collect();
    let balances: Vec<u64> = deposits.into_iter().chain(later).map(value).collect();
    assert_eq!(balances, (before + 1..=before + 400).collect::<Vec<u64>>());
}

// Guarantee on a cluster: A detached actor survives the loss of its managing node. If its own node lives, it continues without a
// restart.
// Also tested by `the_node_of_the_host_takes_over_without_a_restart`.
#[test]
fn a_detached_actor_continues_after_the_loss_of_the_head() {
    let (mut cluster, rt) = cluster(false);
    let plain = Account::options().name("plain").lifetime(Lifetime::Detached).resource("seat", 1.0).remote(0);
    let account = durable("durable", 0);
    let workers = [value(plain.pid()), value(account.pid())];
    assert_eq!(value(plain.deposit()), 1);
    kill_during_deposits(&mut cluster, 0, &account);
    assert_eq!([value(plain.pid()), value(account.pid())], workers, "neither has restarted");

    let found = connect(&cluster.nodes()[1].card.address);
    let (sender, death) = mpsc::channel();
    assert_eq!(value(found.get_actor_in::<AccountHandle>(rt.namespace(), "plain").unwrap().deposit()), 2);
    drop(found);
    let entered = rt.enter();
    account.on_death(move |_| sender.send(()).unwrap());
    for actor in &[plain, account] {
        actor.kill();
    }
    death.recv_timeout(PATIENCE).unwrap();
    drop(entered);
    wait_until("their workers end", || workers.iter().all(|worker| has_ended(*worker)));
    wait_until("their leases end", || rt.available_resources() == rt.cluster_resources());
}

// Guarantee on a cluster: If its own node is lost, too, it restarts within `max_restarts`. Its checkpoints are replicated before their
// calls are answered.
// Also tested by `a_checkpoint_of_several_megabytes_outlives_the_head`, `a_record_keeps_each_acknowledged_checkpoint`.
#[test]
fn a_detached_actor_restarts_after_losing_host_and_manager() {
    let (mut cluster, rt) = cluster(true);
    let plain = Account::options().name("plain").lifetime(Lifetime::Detached).resource("seat", 1.0).remote(0);
    let account = durable("durable", 0);
    assert_eq!([value(plain.pid()), value(account.pid())].map(parent_of), [cluster.pids()[0]; 2]);
    for (lost, next) in [(0, 3), (3, 4)] {
        cluster.add_node(&[("CPU", 1.0), ("seat", 1.0)]).unwrap();
        kill_during_deposits(&mut cluster, lost, &account);
        assert_eq!(parent_of(value(account.pid())), cluster.pids()[next]);
        let address = cluster.nodes()[2].card.address.clone();
        wait_until("three replicas again", || has_replicas(&address, 3));
    }
    let error = rt.get_timeout(plain.deposit(), PATIENCE).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ActorDied { .. }), "it has no restarts: {error}");
}

#[test]
fn a_checkpoint_of_several_megabytes_outlives_the_head() {
    let (mut cluster, _rt) = cluster(true);
    let account = durable("large", 36 << 20);
    assert_eq!([value(account.deposit()), value(account.deposit())], [1, 2]);
    cluster.nodes()[0].kill().unwrap();
    cluster.add_node(&[("CPU", 1.0), ("seat", 1.0)]).unwrap();
    assert_eq!((value(account.deposit()), value(account.padding_bytes())), (3, 36 << 20));
}

#[test]
fn a_new_driver_creates_detached_actors_right_after_the_head_s_end() {
    let (mut cluster, earlier) = cluster(false);
    drop(earlier);
    cluster.nodes()[0].kill().unwrap();
    let _rt = connect(&cluster.nodes()[2].card.address);
    assert_eq!(value(durable("late", 0).deposit()), 1);
}
