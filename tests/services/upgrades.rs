//! Entities of a namespace with several jobs, of the same or of different builds.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    os::unix::fs::FileExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
};

use actinic::{cluster::Cluster, entity::Stored, prelude::*, topic::DurableTopic};

use crate::{
    durable::{Account, OPENING_BALANCE},
    on_cluster,
    processes::PATIENCE,
    wait_until,
};

const CLUSTER_ADDRESS: &str = "ACTINIC_TEST_UPGRADED_CLUSTER";
const HOLD: &str = "ACTINIC_TEST_HOLD";

/// A script for `sed`. The newer build swaps the classes of which the names begin with these prefixes.
const SWAP: &str = "s/swap-old-/swap-tmp-/g; s/swap-new-/swap-old-/g; s/swap-tmp-/swap-new-/g";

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

    /// Calls a price with the version of its host.
    fn read_price(&self, key: u64) -> Result<u64, TaskError> {
        Price::of(key).read().get()
    }

    fn remind_price(&self, key: u64, delay: Duration) -> Result<(), TaskError> {
        Price::of(key).remind_every("again", delay).read().get()
    }

    /// Keeps its partition in its build while the file exists.
    fn hold(&self, file: PathBuf) {
        std::fs::write(&file, "").unwrap();
        while file.exists() {
            std::thread::sleep(Duration::from_millis(20));
        }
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

/// The job of a build that has one more byte. It drains when its input ends.
struct NewerBuild {
    process: Child,
    _folder: tempfile::TempDir,
}

impl NewerBuild {
    /// Returns when all entities have moved there.
    fn start(cluster: &Cluster, last_byte: &str) -> Self {
        Self::start_with(cluster, last_byte, None)
    }

    /// With the file of a [`BuildProbe::hold`], the job first calls each partition, and then ends that hold.
    fn start_with(cluster: &Cluster, last_byte: &str, hold: Option<&PathBuf>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let executable = folder.path().join("newer");
        // Another process writes it, since a fork of this one could keep the file busy.
        let mut copy = Command::new("sh");
        copy.args(["-c", r#"cp "$2" "$3" && LC_ALL=C sed -i "$1" "$3" && printf "$0" >> "$3""#, last_byte, SWAP]);
        assert!(copy.arg(std::env::current_exe().unwrap()).arg(&executable).status().unwrap().success());
        let mut command = Command::new(executable);
        command.args(["--exact", "upgrades::entities_stay_with_the_newest_build", "--nocapture"]);
        command.env(CLUSTER_ADDRESS, cluster.address()).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.envs(hold.map(|file| (HOLD, file)));
        let mut process = command.spawn().unwrap();
        assert!(BufReader::new(process.stdout.as_mut().unwrap()).lines().any(|line| line.unwrap() == "upgraded"));
        Self { process, _folder: folder }
    }

    fn run(address: String) {
        let rt = Runtime::builder().address(address).storage("control-store").init().unwrap();
        if let Some(file) = std::env::var_os(HOLD) {
            let reads: Vec<_> = (0..1_000).map(|key| Price::of(key).read()).collect();
            // That is longer than a caller avoids an older host.
            let (_, waiting) = rt.wait(&reads, reads.len(), Some(Duration::from_secs(7))).unwrap();
            assert!(!waiting.is_empty(), "the busy partition has moved, or has refused its calls");
            std::fs::remove_file(file).unwrap();
            assert_eq!(rt.get(reads), Ok(vec![0; 1_000]));
        }
        // A slow machine can exceed the wait of `init`.
        for key in 0..1_000 {
            wait_until("it moves", || BuildProbe::of(key).host().get().unwrap()[0] == own_build());
        }
        println!("\nupgraded");
        std::io::stdin().lines().for_each(drop);
        assert!(rt.drain(PATIENCE));
    }

    fn drain(mut self) {
        assert!(self.process.wait().unwrap().success());
    }
}

// Guarantee: No entity moves to an older build while a newer one has a host that stays. A job with `host_entities(false)` moves none.
// Also tested by `no_partition_returns_to_an_older_build`, `a_job_without_hosts_moves_no_entity`.
#[test]
fn entities_stay_with_the_newest_build() {
    if let Ok(address) = std::env::var(CLUSTER_ADDRESS) {
        return NewerBuild::run(address);
    }
    let mut cluster = Cluster::local(1).unwrap();
    let _rt = on_cluster(&cluster);
    count_hosts(own_build());
    let newer = NewerBuild::start(&cluster, "1");
    cluster.add_node(&[("CPU", 1.0)]).unwrap();
    wait_until("the new node hosts entities", || count_hosts(own_build() + 1) == 2);
    newer.drain();
    count_hosts(own_build());
}

/// The last byte of the executable chooses the version.
fn price_version() -> u32 {
    let mut last = [0];
    std::fs::File::open("/proc/self/exe").unwrap().read_exact_at(&mut last, own_build() - 1).unwrap();
    1 + u32::from(last == *b"2")
}

/// In version 1, `raise` takes euros. In version 2, it takes cents.
#[remote(durable, version = price_version(), upcast_event = upcast_price)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Price(u64);

#[remote]
impl Price {
    fn new(_key: u64) -> Self {
        Self(0)
    }

    fn raise(&mut self, amount: u64) {
        self.0 += amount;
    }

    fn try_raise(&mut self, amount: u64) -> Result<(), String> {
        self.0 = self.0.checked_add(amount).ok_or("too much")?;
        Ok(())
    }

    fn read(&self) -> u64 {
        self.0
    }

    fn lose_host(&mut self, file: ExistingFile) {
        std::fs::remove_file(file.0).unwrap();
        crate::processes::signal("-KILL", std::process::id());
    }

    fn double(&mut self) -> u64 {
        self.0 *= 2;
        self.0
    }
}

fn upcast_price(price: &mut Price, call: Stored<'_>) -> Result<bool, TaskError> {
    if call.method().ends_with("raise") {
        price.raise(100 * call.decode::<(u64,)>()?.0);
        Account::of(0).deposit(1).get()?;
    }
    Ok(call.method().ends_with("raise"))
}

// Guarantee: A call from an earlier version to a synchronous method on `&mut self` passes through `upcast_event`, and takes effect
// once.
#[test]
fn the_calls_of_an_earlier_version_are_upcast_once() {
    let cluster = Cluster::local(1).unwrap();
    let _rt = on_cluster(&cluster);
    let newer = NewerBuild::start(&cluster, "2");
    let price = Price::of(0);
    assert_eq!(price.raise(5).get(), Ok(()));
    let error = price.try_raise(1).get().unwrap_err();
    assert!(!error.is_safe_to_retry() && error.to_string().contains("has taken effect"), "{error}");
    price.stop().get().unwrap();
    assert_eq!(price.double().get(), Ok(1_200));
    newer.drain();
    assert_eq!(Account::of(0).deposit(0).get(), Ok(OPENING_BALANCE + 2));
}

// Guarantee: A call that needs a later version waits until a busy partition has moved to that version.
#[test]
fn a_busy_entity_fails_no_call_of_a_newer_build() {
    let cluster = Cluster::local(1).unwrap();
    let _rt = on_cluster(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("hold");
    let held = BuildProbe::of(0).hold(&file);
    wait_until("the call runs", || file.exists());
    let newer = NewerBuild::start_with(&cluster, "2", Some(&file));
    held.get().unwrap();
    newer.drain();
}

#[test]
fn a_reminder_of_a_later_version_delays_no_message() {
    let cluster = Cluster::local(1).unwrap();
    let _rt = on_cluster(&cluster);
    let newer = NewerBuild::start(&cluster, "2");
    BuildProbe::of(0).remind_price(0, Duration::from_millis(1)).get().unwrap();
    newer.drain();
    for sum in 1..=20 {
        Price::of(0).tell().raise(1);
        wait_until("the message arrives", || Price::of(0).read().get() == Ok(sum));
    }
}

// Guarantee: The calls of a newer build wait up to five seconds for the move of their entity. After a rollback, its messages delay no
// others.
// Also tested by `a_reminder_of_a_later_version_delays_no_message`.
#[test]
fn calls_between_entities_succeed_during_an_upgrade() {
    let cluster = Cluster::local(2).unwrap();
    let rt = on_cluster(&cluster);
    let read_all = || rt.get((0..16).map(|key| BuildProbe::of(key).read_price(key)).collect::<Vec<_>>()).unwrap();
    read_all();
    std::thread::scope(|scope| {
        let newer = scope.spawn(|| NewerBuild::start(&cluster, "2"));
        while !newer.is_finished() {
            read_all();
        }
        newer.join().unwrap().drain();
    });
}

/// Declares a counter, with the options of its class and the kind of its method `add`.
macro_rules! counter {
    ($name:ident($($options:tt)*), $($kind:tt)*) => {
        #[remote($($options)*)]
        #[derive(serde::Serialize, serde::Deserialize)]
        struct $name(u64);

        #[remote]
        impl $name {
            fn new(_key: u64) -> Self {
                Self(0)
            }

            $($kind)* fn add(&mut self) -> u64 {
                self.0 += 1;
                self.0
            }
        }
    };
}

counter!(Volatile(entity, entity_name = "swap-old-storage"),);
counter!(MadeDurable(durable, entity_name = "swap-new-storage"),);
counter!(WithEvents(durable, entity_name = "swap-old-events"), #[remote(event)]);
counter!(MadeAsync(durable, entity_name = "swap-new-events"), async);

// Guarantee: A class can become durable during an upgrade. An entity with stored events of a method that has become `async` needs
// `upcast_event` to load.
#[test]
fn a_changed_kind_of_class_or_method_loses_nothing() {
    let cluster = Cluster::local(1).unwrap();
    let rt = on_cluster(&cluster);
    for sum in 1..=3 {
        assert_eq!(WithEvents::of(0).add().get(), Ok(sum));
    }
    let newer = NewerBuild::start(&cluster, "1");
    assert_eq!(WithEvents::of(0).add().get(), Ok(4));
    for sum in 1..=5 {
        let calls = (0..500).map(|key| (Volatile::of(key).add(), Account::of(key).deposit(1)).0);
        assert_eq!(rt.get(calls.collect::<Vec<_>>()).unwrap(), [sum; 500]);
    }
    newer.drain();
    assert_eq!(WithEvents::of(0).add().get(), Ok(5));
}

/// Without its file it cannot be decoded, like an argument from another build.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "PathBuf")]
struct ExistingFile(PathBuf);

impl TryFrom<PathBuf> for ExistingFile {
    type Error = std::io::Error;

    fn try_from(file: PathBuf) -> std::io::Result<Self> {
        file.metadata().map(|_| Self(file))
    }
}

#[test]
fn a_repeated_call_that_no_longer_fits_may_have_run() {
    let cluster = Cluster::local(1).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let _rt = on_cluster(&cluster);
    let error = Price::of(0).lose_host(ExistingFile(file.path().to_owned())).get().unwrap_err();
    assert!(error.to_string().contains("may have run"), "{error}");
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
    for round in 1..=100 {
        assert_eq!(counts(&tool), [round; 200]);
    }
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
        // Varies the order in which the drains end. The test passes with any delay.
        std::thread::sleep(self.0);
        self.pay();
    }
}

// Guarantee: Jobs that drain at the same time deliver the calls and messages of their hooks.
// Also tested by `a_host_stays_until_the_last_dependent_has_ended`.
#[test]
fn jobs_that_drain_together_deliver_their_hooks() {
    let cluster = Cluster::local(1).unwrap();
    let mut expected = OPENING_BALANCE;
    for seed in crate::model::seeds(3) {
        let mut random = fastrand::Rng::with_seed(seed);
        let together = std::sync::Barrier::new(3);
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
        for account in 0..16 {
            assert_eq!(Account::of(account).deposit(0).get(), Ok(expected), "seed {seed}");
        }
        assert!(rt.drain(PATIENCE));
    }
}

// Guarantee: The new calls and the subscriptions of a job without hosts do not delay the drain of the last job with hosts. They
// continue with the next one. The drain waits for accepted calls, including kept replies.
// Also tested by `a_client_reaches_a_closed_host_only_in_its_own_drain`.
#[test]
fn a_client_waits_while_the_last_job_drains() {
    let cluster = Cluster::local(1).unwrap();
    let client = Runtime::builder().address(cluster.address()).host_entities(false).init().unwrap();
    let paid = AtomicI64::new(0);
    let is_done = AtomicBool::new(false);
    let topic = || DurableTopic::<u8>::new("news");
    let start_service = || {
        let service = on_cluster(&cluster);
        let before = paid.load(Ordering::Relaxed);
        // A subscription reports an error after nine quick interruptions without a message.
        topic().publish(0).get().unwrap();
        wait_until("the client is served", || paid.load(Ordering::Relaxed) > before + 20);
        service
    };
    std::thread::scope(|scope| {
        let payer = scope.spawn(|| {
            let _entered = client.enter();
            while !is_done.load(Ordering::Relaxed) {
                client.get([0, 1, 2, 3].map(|account| Till::of(account).add())).unwrap();
                paid.fetch_add(1, Ordering::Relaxed);
            }
        });
        scope.spawn(|| {
            let _entered = client.enter();
            let mut reader = topic().subscribe("reader").unwrap();
            while reader.recv().unwrap() != 7 {}
        });
        let have_drained = crate::model::seeds(3).all(|_| start_service().drain(PATIENCE / 2));
        let service = start_service();
        is_done.store(true, Ordering::Relaxed);
        payer.join().unwrap();
        topic().publish(7).get().unwrap();
        assert!(have_drained);
        for account in 0..4 {
            Till::of(account).stop().get().unwrap();
            let expected = OPENING_BALANCE + paid.load(Ordering::Relaxed);
            wait_until("each cent arrives", || Account::of(account).deposit(0).get() == Ok(expected));
        }
        service
    });
}
