//! Replicas of a service with real sockets and threads, as runtimes of this process on one folder. `make shop` has them as processes
//! on PostgreSQL, and `tests/simulation` has their faults.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
};

use actinic::{cluster::Cluster, prelude::*, service::Service, topic::Topic, RuntimeBuilder};
use serde::{Deserialize, Serialize};

#[path = "replicas/moves.rs"]
mod moves;
#[path = "support/processes.rs"]
mod processes;

use processes::{wait_until, PATIENCE};

const SECRET: &str = "the secret of this test";
const KEYS: u32 = 64;

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Counter(u64);

#[remote]
impl Counter {
    fn new(_key: u32) -> Self {
        Self(0)
    }

    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn pass(&mut self, to: CounterHandle) {
        to.tell().add(std::mem::take(&mut self.0));
    }

    fn echo(&self, bytes: Vec<u8>) -> Vec<u8> {
        bytes
    }

    fn first_of(&self, values: Vec<ObjectRef<u64>>) -> usize {
        values.len()
    }

    /// Differs between the runtimes.
    fn host(&self) -> String {
        Runtime::current().unwrap().node_id().to_string()
    }
}

fn url(folder: &Path) -> String {
    format!("folder:{}", folder.display())
}

fn settings(folder: &Path, release: &str) -> RuntimeBuilder {
    Runtime::builder().num_cpus(2).storage(url(folder)).replica("127.0.0.1:0", SECRET).release(release)
}

fn start<const N: usize>(folder: &Path, releases: [&str; N]) -> [Runtime; N] {
    let replicas = releases.map(|release| settings(folder, release).init().unwrap());
    settled(&Service::of(&replicas[0]));
    replicas
}

/// The number of partitions of each replica, once none moves.
fn settled(service: &Service) -> Vec<usize> {
    let mut shares = Vec::new();
    wait_until("the partitions have moved", || {
        let status = service.status().unwrap();
        shares = status.replicas.iter().map(|replica| replica.partitions).collect();
        status.is_settled
    });
    shares
}

fn add_to_all(rt: &Runtime, amount: u64) -> Vec<u64> {
    let _entered = rt.enter();
    rt.get((0..KEYS).map(|key| Counter::of(key).add(amount)).collect::<Vec<_>>()).unwrap()
}

fn hosts(rt: &Runtime) -> BTreeSet<String> {
    let _entered = rt.enter();
    (0..KEYS).map(|key| Counter::of(key).host().get().unwrap()).collect()
}

fn actinic(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_actinic")).arg("service").args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    output.status.success().then(|| text(output.stdout)).ok_or_else(|| text(output.stderr))
}

// Guarantee: Replicas share their entities, survive the loss of all but one, and restart without a failed call.
// Also tested by `the_last_replica_serves_all_entities`, `a_rolling_restart_fails_no_call`, `replicas_that_drain_together_all_end`.
#[test]
fn replicas_share_their_entities_and_topics() {
    let folder = tempfile::tempdir().unwrap();
    let replicas = start(folder.path(), ["v1"; 3]);
    for (count, rt) in (1..).zip(&replicas) {
        assert_eq!(add_to_all(rt, 1), [count; KEYS as usize]);
    }
    assert_eq!(hosts(&replicas[0]), replicas.iter().map(|rt| rt.node_id().to_string()).collect());
    let topic = || Topic::<String>::new("news");
    let mut subscription = (replicas[0].enter(), topic().subscribe().unwrap()).1;
    let _entered = replicas[1].enter();
    topic().publish("tea".to_owned()).get().unwrap();
    assert_eq!(subscription.recv_timeout(PATIENCE).unwrap(), "tea");
    for key in 1..KEYS {
        Counter::of(key).pass(Counter::of(0_u32)).get().unwrap();
    }
    wait_until("the messages arrive", || Counter::of(0_u32).add(0).get() == Ok(3 * u64::from(KEYS)));
    let large = vec![7; 5 << 20];
    assert!((0..4_u32).all(|key| Counter::of(key).echo(large.clone()).get().unwrap() == large));
    let refused = Counter::of(0_u32).first_of(vec![replicas[1].put(1_u64).unwrap()]).get().unwrap_err();
    assert!(refused.to_string().contains("object references"), "{refused}");
}

#[test]
fn the_last_replica_serves_all_entities() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second, third, last] = start(folder.path(), ["v1"; 4]);
    add_to_all(&first, 1);
    drop((first, second, third));
    assert_eq!(Service::of(&last).status().unwrap().replicas.len(), 1, "a shutdown leaves no entry behind");
    assert_eq!(add_to_all(&last, 1), [2; KEYS as usize]);
    assert_eq!(settled(&Service::of(&last)), [128]);
    assert!(last.drain(PATIENCE));
    let alone = Runtime::builder().storage(url(folder.path())).init().unwrap();
    assert_eq!(add_to_all(&alone, 1), [3; KEYS as usize]);
}

#[test]
fn a_rolling_restart_fails_no_call() {
    let folder = tempfile::tempdir().unwrap();
    let is_over = AtomicBool::new(false);
    let [client, one, other] = start(folder.path(), ["v1"; 3]);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let rounds = (1..).take_while(|_| !is_over.load(Ordering::Relaxed));
            for round in rounds {
                assert_eq!(add_to_all(&client, 1), [round; KEYS as usize]);
            }
        });
        let replaced = [one, other].map(|old| (settings(folder.path(), "v2").init().unwrap(), old.drain(PATIENCE)));
        let shares = settled(&Service::of(&client));
        is_over.store(true, Ordering::Relaxed);
        load.join().unwrap();
        assert!(replaced.iter().all(|(_, is_drained)| *is_drained));
        assert_eq!((shares.len(), shares[0]), (3, 0));
    });
}

#[test]
fn replicas_that_drain_together_all_end() {
    let folder = tempfile::tempdir().unwrap();
    let replicas = start(folder.path(), ["v1"; 3]);
    add_to_all(&replicas[0], 1);
    let drain = |rt: &Runtime| {
        let _entered = rt.enter();
        let calls: Vec<_> = (0..KEYS).map(|key| Counter::of(key).add(1)).collect();
        rt.clone().drain(PATIENCE) && calls.iter().all(|call| call.get().is_ok())
    };
    std::thread::scope(|scope| {
        let drains = replicas.each_ref().map(|rt| scope.spawn(move || drain(rt)));
        assert_eq!(drains.map(|drain| drain.join().unwrap()), [true; 3]);
    });
    assert_eq!(Service::open(&url(folder.path()), "default").unwrap().status().unwrap().replicas, []);
    assert_eq!(add_to_all(&start(folder.path(), ["v1"])[0], 0), [4; KEYS as usize]);
}

// Guarantee: A selected build gets its share of the partitions.
// Also tested by `the_command_selects_a_build_on_a_cluster`.
#[test]
fn the_command_gives_a_canary_its_share_and_rolls_back() {
    let folder = tempfile::tempdir().unwrap();
    let url = url(folder.path());
    let select = |arguments: &[&str]| actinic(&[&["--storage", &url, "select"], arguments].concat());
    let [old] = start(folder.path(), ["v1"]);
    let service = Service::of(&old);
    select(&["v1"]).unwrap();
    let [new] = start(folder.path(), ["v2"]);
    assert_eq!((settled(&service), add_to_all(&new, 1)), (vec![128, 0], vec![1; KEYS as usize]));
    assert!(select(&["v2", "--percent", "25"]).unwrap().contains("selected: \"v2\", with 25 %"));
    assert_eq!((settled(&service), hosts(&old).len()), (vec![96, 32], 2));
    select(&["--newest"]).unwrap();
    assert_eq!(hosts(&old), [new.node_id().to_string()].into());
    select(&["v1"]).unwrap();
    assert_eq!((hosts(&new), add_to_all(&new, 1)), ([old.node_id().to_string()].into(), vec![2; KEYS as usize]));
    assert!(select(&["v3"]).unwrap_err().contains(r#"the running releases are {"v1", "v2"}"#));
    assert!(select(&["v2", "--percent", "101"]).unwrap_err().contains("0 to 100"));
}

#[test]
fn the_command_selects_a_build_on_a_cluster() {
    let cluster = Cluster::local(1).unwrap();
    let job =
        |release| Runtime::builder().address(cluster.address()).namespace("shop").release(release).init().unwrap();
    let old = job("v1");
    let new = job("v2");
    add_to_all(&new, 1);
    let address = cluster.address().to_string();
    actinic(&["--address", &address, "--namespace", "shop", "select", "v2", "--percent", "25"]).unwrap();
    let service = Service::of(&old);
    wait_until("both jobs have their host", || settled(&service).len() == 2);
    let status = service.status().unwrap();
    let shares: BTreeSet<_> = status.replicas.iter().map(|host| (host.release.as_str(), host.partitions)).collect();
    assert_eq!((shares, add_to_all(&old, 1)), ([("v1", 96), ("v2", 32)].into(), vec![2; KEYS as usize]));
}

#[test]
fn a_replica_with_wrong_settings_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let [running] = start(folder.path(), ["v1"]);
    let error = |builder: RuntimeBuilder| builder.init().err().unwrap().to_string();
    let with = |listen: &str, secret: &str| settings(folder.path(), "v1").replica(listen, secret);
    let address = Service::of(&running).status().unwrap().replicas[0].address.clone();
    for (builder, expected) in [
        (with("127.0.0.1:0", "another secret, just as long"), "refuses this one"),
        (with("127.0.0.1:0", "short"), "at least 16"),
        (with(&address, SECRET), "cannot listen"),
        (with("127.0.0.1:0", SECRET).advertise(address.clone()), "cannot reach each other"),
        (with("7400", SECRET), "IP:PORT"),
        (with("127.0.0.1:0", SECRET).advertise("host:port"), "HOST:PORT"),
        (with("127.0.0.1:0", SECRET).storage("control-store"), "share a storage"),
        (with("127.0.0.1:0", SECRET).address("127.0.0.1:1"), "no job of a cluster"),
        (Runtime::builder().storage(url(folder.path())), "another runtime uses it"),
    ] {
        let error = error(builder);
        assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
    }
    assert!(!format!("{:?}", with(&address, SECRET)).contains(SECRET));
    assert_eq!(settled(&Service::of(&running)), [128]);
}
