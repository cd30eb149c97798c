//! Tests of a runtime that has ended. They are one test in a separate process, because threads without a runtime use
//! the one that was started last.
#![allow(clippy::unwrap_used)]

use actinic::{prelude::*, TaskErrorKind};

#[path = "support/kit.rs"]
mod kit;
use kit::{failure, test, wait_for_start, Gate, PATIENCE};

#[remote]
fn pass(gate: Gate) -> i64 {
    gate.pass();
    1
}

#[remote]
fn add(a: i64, b: i64) -> i64 {
    a + b
}

#[remote]
fn pass_and_add(gate: Gate) -> i64 {
    gate.pass();
    actinic::get(&add.remote(1, 1)).unwrap()
}

#[remote]
fn count_to(n: i64) -> Vec<i64> {
    (0..n).collect()
}

/// Calls that cannot be made return the requested number of different references.
fn check_failed_references() {
    let parts = count_to.options().num_returns(3).remote(3);
    assert_eq!(parts.len(), 3);
    assert!(parts[0] != parts[1] && parts[1] != parts[2] && parts[2] == parts[2].clone());
    for part in &parts {
        is_no_runtime(part.get());
    }
}

#[remote]
struct Payer;

#[remote]
impl Payer {
    fn new() -> Self {
        Self
    }

    fn pay(&mut self, gate: Gate) -> i64 {
        gate.pass();
        3
    }
}

#[remote]
struct Fetcher;

#[remote]
impl Fetcher {
    fn new() -> Self {
        Self
    }

    async fn fetch(&self, gate: Gate) -> i64 {
        tokio::task::spawn_blocking(move || gate.pass()).await.unwrap();
        4
    }
}

#[remote]
struct Counter {
    value: i64,
}

#[remote]
impl Counter {
    fn new() -> Self {
        Self { value: 0 }
    }

    fn increment(&mut self) -> i64 {
        self.value += 1;
        self.value
    }
}

fn is_no_runtime<T>(result: Result<T, TaskError>) {
    let error = failure(result);
    assert!(matches!(error.kind(), TaskErrorKind::NoRuntime { .. }), "{error}");
}

#[test]
fn after_a_shutdown_every_get_ends_with_no_runtime() {
    test(|| {
        is_no_runtime(add.remote(1, 1).get());
        check_failed_references();
        is_no_runtime(Runtime::current().map(|_| ()));

        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        let gate = Gate::new();
        let running = pass.remote(gate);
        wait_for_start(&rt, &running, gate, 1);
        let waiting = add.remote(&running, 1);
        let queued = add.remote(1, 1);
        let counter = Counter::remote();
        assert_eq!(rt.get_timeout(&counter.increment(), PATIENCE).unwrap(), 1);
        let clone = rt.clone();
        rt.shutdown();

        is_no_runtime(waiting.get_timeout(PATIENCE));
        is_no_runtime(queued.get());
        let error = failure(running.get());
        assert!(matches!(error.kind(), TaskErrorKind::WorkerLost { .. }) && !error.is_safe_to_retry(), "{error}");
        is_no_runtime(add.remote(1, 1).get());
        is_no_runtime(clone.put(1));
        is_no_runtime(actinic::put(1));
        is_no_runtime(clone.get(&waiting));
        assert!(counter.increment().get().is_err());
        assert!(Counter::options().try_remote().is_err());
        is_no_runtime(futures::executor::block_on(async { add.remote(1, 1).await }));
        assert!(clone.graph().tasks.iter().all(|task| task.state == "Done"));
        gate.open();

        let again = Runtime::init().unwrap();
        assert_eq!(again.get(&add.remote(1, 1)).unwrap(), 2);
        what_runs_ends(again);
        nothing_hangs_that_is_asked_late();
        a_stream_that_was_read_has_run();
        all_ends_where_it_is_drained();
    });
}

/// A running task ends with its dependencies, and returns its value.
fn what_runs_ends(rt: Runtime) {
    let gate = Gate::new();
    let payer = Payer::remote();
    let fetcher = Fetcher::remote();
    let running = [pass_and_add.remote(gate), payer.pay(gate), fetcher.fetch(gate)];
    gate.wait_for(3);
    let queued = add.remote(&running[0], 1);
    let call = payer.pay(gate);
    let opener = std::thread::spawn(move || {
        // The shutdown has begun.
        is_no_runtime(queued.get_timeout(PATIENCE));
        assert!(failure(call.get_timeout(PATIENCE)).is_safe_to_retry());
        gate.open();
    });
    rt.shutdown();
    opener.join().unwrap();
    assert_eq!(running[0].get().unwrap(), 2);
    assert_eq!(running[1].get().unwrap(), 3);
    assert_eq!(running[2].get().unwrap(), 4);
}

/// Requests to ended system actors are answered.
fn nothing_hangs_that_is_asked_late() {
    let rt = Runtime::builder().num_cpus(1).init().unwrap();
    let clone = rt.clone();
    let counter = Counter::remote();
    assert_eq!(rt.get(&counter.increment()).unwrap(), 1);
    let exit = counter.watch();
    let watcher = std::thread::spawn(move || exit.get());
    rt.shutdown();
    assert!(watcher.join().unwrap().is_err());
    assert!(clone.supervisor().start().is_err());
    let _ = (clone.available_resources(), actinic::library::node_records(&clone), clone.explain(&add.remote(1, 1)));
    assert!(counter.watch().get().is_err());
}

#[remote]
fn numbers() -> impl Iterator<Item = u64> {
    0..
}

/// The stream ends while a thread reads it.
fn a_stream_that_was_read_has_run() {
    for _ in 0..5 {
        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        let mut items = numbers.remote();
        let (begun, begins) = std::sync::mpsc::channel();
        let reader = std::thread::spawn(move || {
            items.next().unwrap().get().unwrap();
            begun.send(()).unwrap();
            items.find_map(|item| item.get().err()).unwrap()
        });
        begins.recv().unwrap();
        rt.shutdown();
        let error = reader.join().unwrap();
        assert!(!error.is_safe_to_retry(), "{error}");
    }
}

fn all_ends_where_it_is_drained() {
    let rt = Runtime::builder().num_cpus(1).init().unwrap();
    let counter = Counter::remote();
    let all: Vec<_> = (0..1_000).map(|n| add.remote(n, counter.increment())).collect();
    assert!(rt.drain(PATIENCE));
    for (n, sum) in (0..).zip(&all) {
        assert_eq!(sum.get().unwrap(), 2 * n + 1);
    }
    let rt = Runtime::builder().num_cpus(1).init().unwrap();
    let gate = Gate::new();
    let stuck = pass.remote(gate);
    wait_for_start(&rt, &stuck, gate, 1);
    assert!(!rt.drain(Duration::from_millis(1)));
    gate.open();
}
