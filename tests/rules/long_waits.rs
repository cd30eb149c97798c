//! Warnings about waits that may never end, and about work that was lost without a caller.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use actinic::{
    prelude::*,
    state::{LogRow, StateQuery},
};

use crate::{
    cluster, embedded,
    processes::{has_ended, here, holds, signal, wait_until},
    result,
};

/// The warnings of this process and of its workers, from the first call on.
fn warnings(rt: &Runtime) -> String {
    static LOG: LazyLock<tempfile::NamedTempFile> = LazyLock::new(|| {
        let log = tempfile::NamedTempFile::new().unwrap();
        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(log.reopen().unwrap()).init();
        log
    });
    let printed = rt.state().list::<LogRow>(&StateQuery::new()).unwrap().rows;
    printed.into_iter().map(|line| line.text + "\n").chain([fs::read_to_string(LOG.path()).unwrap()]).collect()
}

/// Lets each of three parents get a GPU before any child asks for one.
fn meet(folder: &Path, name: &str) {
    fs::write(folder.join(name), "").unwrap();
    wait_until("all parents run", || fs::read_dir(folder).unwrap().count() == 3);
}

#[remote(num_gpus = 1)]
fn awaited_child() -> u32 {
    7
}

#[remote(num_gpus = 1)]
async fn awaiting_parent(folder: PathBuf) -> Result<u32, TaskError> {
    meet(&folder, "await");
    awaited_child.remote().await
}

#[remote(num_gpus = 1)]
fn mapped_child(input: u32) -> u32 {
    input
}

#[remote(num_gpus = 1)]
fn mapping_parent(folder: PathBuf) -> Result<u32, TaskError> {
    meet(&folder, "map");
    mapped_child.map([3, 4]).sum()
}

#[remote(num_gpus = 1)]
struct LateActor;

#[remote]
impl LateActor {
    fn new() -> Self {
        Self
    }

    fn seven(&self) -> u32 {
        7
    }
}

#[remote(num_gpus = 1)]
fn creating_parent(folder: PathBuf) -> Result<u32, TaskError> {
    meet(&folder, "actor");
    LateActor::remote().seven().get()
}

#[remote]
struct Keeper;

#[remote]
impl Keeper {
    fn new() -> Self {
        Self
    }

    async fn never(&self) {
        std::future::pending::<()>().await;
    }
}

#[remote(num_cpus = 0)]
fn outlives(keeper: KeeperHandle) -> Result<(), TaskError> {
    let end = keeper.watch();
    drop(keeper);
    end.get().map(drop)
}

#[remote]
struct Poller;

#[remote]
impl Poller {
    fn new() -> Self {
        Self
    }

    async fn run(&mut self) {
        std::future::pending().await
    }

    async fn signal(&self) -> u32 {
        std::future::pending().await
    }

    fn echo(&self, number: u32) -> u32 {
        number
    }
}

fn all_are_reported(rt: &Runtime) -> [ObjectRef<u32>; 3] {
    warnings(rt);
    let keeper = Keeper::remote();
    let _waits = (keeper.never(), keeper.stop());
    let (looping, signalled) = (Poller::remote(), Poller::remote());
    let _held = (looping.run(), looping.echo(1_u32), signalled.echo(signalled.signal()));
    let folder = tempfile::tempdir().unwrap();
    let place = || folder.path().to_owned();
    let parents = [awaiting_parent.remote(place()), mapping_parent.remote(place()), creating_parent.remote(place())];
    let expected = [
        ["awaited_child", "a wait for resources has lasted"],
        ["mapped_child", "a wait for resources has lasted"],
        ["LateActor", "a wait for resources has lasted"],
        ["Keeper", "after `stop`"],
        ["`Poller.echo` starts only after", "Poller.run"],
        ["`Poller.echo` needs the result", "Poller.signal"],
    ];
    for parts in expected {
        wait_until(parts[0], || {
            std::thread::sleep(Duration::from_millis(200));
            warnings(rt).lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }
    keeper.kill();
    looping.kill();
    signalled.kill();
    parents
}

// Guarantee: Other long waits for resources, a stalled `stop`, and the lost children of a finished task are reported.
// Also tested by `on_a_cluster_they_are_reported_and_end_with_a_new_node`, `children_that_are_lost_after_their_parent_are_reported`.
#[test]
fn waits_for_kept_gpus_and_a_stop_are_reported() {
    all_are_reported(&embedded().num_cpus(4).num_gpus(3).init().unwrap());
}

#[test]
fn on_a_cluster_they_are_reported_and_end_with_a_new_node() {
    let (mut cluster, rt) = cluster(&[&[("CPU", 4.0), ("GPU", 3.0)]]);
    let watcher = outlives.remote(Keeper::remote());
    let parents = all_are_reported(&rt);
    wait_until("the watch is reported", || {
        warnings(&rt).contains("outlives` has waited over 10s for the end of an actor")
    });
    assert!(rt.cancel(&watcher));
    cluster.add_node(&[("CPU", 1.0), ("GPU", 1.0)]).unwrap();
    assert_eq!(parents.map(result), [Ok(7), Ok(7), Ok(7)]);
}

/// Returns the id of its process.
#[remote]
fn forgets_its_child(folder: PathBuf) -> u32 {
    drop(holds.remote(folder));
    std::process::id()
}

#[test]
fn children_that_are_lost_after_their_parent_are_reported() {
    let (_cluster, rt) = cluster(&[&[("CPU", 2.0)]]);
    let folder = tempfile::tempdir().unwrap();
    warnings(&rt);
    let worker = result(forgets_its_child.remote(folder.path().to_owned())).unwrap();
    wait_until("the child runs", || !here(folder.path()).is_empty());
    signal("-KILL", worker);
    wait_until("the worker has ended", || has_ended(worker));
    wait_until("it warns", || warnings(&rt).contains("forgets_its_child` had submitted before it returned"));
}

#[remote(num_cpus = 0)]
fn idles(input: u32) -> u32 {
    input
}

#[remote(num_cpus = 0)]
async fn endless(started: PathBuf) -> u32 {
    fs::write(started, "").unwrap();
    std::future::pending().await
}

#[remote]
fn forgets_an_unstarted_child(input: Vec<ObjectRef<u32>>) {
    drop(idles.remote(&input[0]));
}

#[remote]
struct Sink;

#[remote]
impl Sink {
    fn new() -> Self {
        Self
    }

    fn take(&mut self, _input: u32) {}
}

/// The log of the test `name` in a process of its own, embedded and on a cluster. There, `program` gets its runtime.
fn logs_of(name: &str, program: impl Fn(Runtime)) -> Vec<String> {
    let log_of = |mode| {
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args([name, "--nocapture"]).env("PROGRAM_MODE", mode).output().unwrap();
        let log = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{log}");
        log
    };
    match std::env::var("PROGRAM_MODE").as_deref() {
        Ok("embedded") => program(embedded().init().unwrap()),
        Ok(_) => {
            let (_cluster, rt) = cluster(&[&[("CPU", 2.0)]]);
            program(rt);
        }
        Err(_) => return ["embedded", "cluster"].map(log_of).into(),
    }
    Vec::new()
}

#[test]
fn a_program_that_returns_reports_its_endless_work() {
    let program = |rt: Runtime| {
        let folder = tempfile::tempdir().unwrap();
        let started = folder.path().join("started");
        let input = endless.remote(started.clone());
        let sink = Sink::remote();
        result(forgets_an_unstarted_child.remote(vec![input.clone()])).unwrap();
        drop((idles.remote(&input), sink.take(&input)));
        assert!(rt.cancel(&idles.remote(&input)));
        wait_until("its input has started", || started.exists());
    };
    for log in logs_of("a_program_that_returns_reports_its_endless_work", program) {
        assert!(log.contains("and abandons 4 of its tasks and calls"), "{log}");
    }
}
