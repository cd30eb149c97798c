//! Entities of a namespace with several jobs, of the same or of different builds.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use actinic::{cluster::Cluster, prelude::*};

use crate::{
    durable::{Account, OPENING_BALANCE},
    on_cluster,
    processes::PATIENCE,
    wait_until,
};

const CLUSTER_ADDRESS: &str = "ACTINIC_TEST_UPGRADED_CLUSTER";

/// The builds differ in the size of their executable.
fn own_build() -> u64 {
    std::fs::metadata("/proc/self/exe").unwrap().len()
}

#[remote(entity)]
struct BuildProbe(u64);

#[remote]
impl BuildProbe {
    fn new(_key: u64) -> Self {
        Self(0)
    }

    /// The build and the process of its host.
    fn host(&self) -> [u64; 2] {
        [own_build(), std::process::id().into()]
    }

    fn count(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Asserts that all entities run in `build`. Returns the number of their hosts.
fn count_hosts(build: u64) -> usize {
    let calls: Vec<_> = (0..200).map(|key| BuildProbe::of(key).host()).collect();
    let hosts = BTreeSet::from_iter(actinic::get(calls).unwrap());
    assert!(hosts.iter().all(|host| host[0] == build), "{hosts:?}");
    hosts.len()
}

#[test]
fn entities_stay_with_the_newest_build() {
    if let Ok(address) = std::env::var(CLUSTER_ADDRESS) {
        let rt = Runtime::builder().address(address).init().unwrap();
        // A slow machine can exceed the wait of `init`.
        (0..200).for_each(|key| wait_until("it moves", || BuildProbe::of(key).host().get().unwrap()[0] == own_build()));
        println!("\nupgraded");
        std::io::stdin().lines().for_each(drop);
        return assert!(rt.drain(PATIENCE));
    }
    let (mut cluster, folder) = (Cluster::local(1).unwrap(), tempfile::tempdir().unwrap());
    let (_rt, executable) = (on_cluster(&cluster), folder.path().join("newer"));
    count_hosts(own_build());
    // Another process writes it, since a fork of this one could keep the file busy.
    let mut copy = Command::new("sh");
    copy.args(["-c", r#"cp "$0" "$1" && echo >> "$1""#]).arg(std::env::current_exe().unwrap()).arg(&executable);
    assert!(copy.status().unwrap().success());
    let mut newer = Command::new(executable);
    newer.args(["--exact", "upgrades::entities_stay_with_the_newest_build", "--nocapture"]);
    newer.env(CLUSTER_ADDRESS, cluster.address()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut newer = newer.spawn().unwrap();
    let mut output = BufReader::new(newer.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert!(output.any(|line| line == "upgraded"));
    cluster.add_node(&[("CPU", 1.0)]).unwrap();
    wait_until("the new node hosts entities", || count_hosts(own_build() + 1) == 2);
    // The wait closes its input, so it drains.
    assert!(newer.wait().unwrap().success());
    count_hosts(own_build());
}

#[test]
fn a_job_without_hosts_moves_no_entity() {
    let counts = |rt: &Runtime| {
        let _entered = rt.enter();
        rt.get((0..200).map(|key| BuildProbe::of(key).count()).collect::<Vec<_>>()).unwrap()
    };
    let cluster = Cluster::local(1).unwrap();
    let service = on_cluster(&cluster);
    let tool = Runtime::builder().address(cluster.address()).host_entities(false).init().unwrap();
    (1..=100).for_each(|round| assert_eq!(counts(&tool), [round; 200]));
    assert!(tool.drain(PATIENCE));
    assert_eq!(counts(&service), [101; 200]);
}

/// Deposits its sum at its passivation.
#[remote(entity)]
struct Till {
    account: u64,
    cents: i64,
}

#[remote]
impl Till {
    fn new(account: u64) -> Self {
        Self { account, cents: 0 }
    }

    fn add(&mut self) {
        self.cents += 1;
    }

    #[hook]
    fn stopping(&mut self) {
        Account::of(self.account).tell().deposit(self.cents);
    }
}

/// Activates tills late in a drain.
#[remote]
struct Cashier(Duration);

#[remote]
impl Cashier {
    fn new(delay: Duration) -> Self {
        Self(delay)
    }

    fn pay(&self) {
        actinic::get((0..16).map(|account| Till::of(account).add()).collect::<Vec<_>>()).unwrap();
    }

    #[hook]
    fn stopping(&mut self) {
        std::thread::sleep(self.0);
        self.pay();
    }
}

#[test]
fn jobs_that_drain_together_deliver_their_hooks() {
    let (cluster, mut expected) = (Cluster::local(1).unwrap(), OPENING_BALANCE);
    for seed in crate::model::seeds(3) {
        let (mut random, together) = (fastrand::Rng::with_seed(seed), std::sync::Barrier::new(3));
        let job = |delay| {
            let rt = on_cluster(&cluster);
            let _entered = rt.enter();
            let cashier = Cashier::remote(delay);
            let paid = cashier.pay().get();
            together.wait();
            assert!(paid.is_ok() && rt.drain(PATIENCE), "seed {seed}");
        };
        std::thread::scope(|scope| {
            for delay in [(); 3].map(|()| Duration::from_millis(random.u64(..600))) {
                scope.spawn(move || job(delay));
            }
        });
        expected += 6;
        let rt = on_cluster(&cluster);
        (0..16).for_each(|account| assert_eq!(Account::of(account).deposit(0).get(), Ok(expected), "seed {seed}"));
        assert!(rt.drain(PATIENCE));
    }
}
