//! Tests of several runtimes in one process.
#![allow(clippy::unwrap_used)]

use actinic::prelude::*;
use parking_lot::Mutex;

#[path = "support/kit.rs"]
mod kit;
use kit::{eventually, test, Gate, PATIENCE};

/// One test at a time, since a thread uses any other runtime of the process after the end of its own.
static SERIAL: Mutex<()> = Mutex::new(());

fn runtime() -> Runtime {
    Runtime::builder().num_cpus(1).init().unwrap()
}

#[remote]
fn same(value: i64) -> i64 {
    value
}

#[remote]
struct Log {
    entries: Vec<i64>,
}

#[remote]
impl Log {
    fn new() -> Self {
        Self { entries: Vec::new() }
    }

    fn push(&mut self, entry: i64) -> usize {
        self.entries.push(entry);
        self.entries.len()
    }

    fn entries(&self) -> Vec<i64> {
        self.entries.clone()
    }

    #[remote(inline)]
    fn runtime_id(&self) -> String {
        current_id()
    }
}

#[test]
fn an_actor_answers_a_thread_of_another_runtime() {
    test(|| {
        let _serial = SERIAL.lock();
        let rt = runtime();
        let log = Log::remote();
        for n in 0..20 {
            let task = same.remote(n);
            let other = runtime();
            let pushed = log.push(n);
            drop(other);
            assert_eq!(rt.get_timeout(&pushed, PATIENCE).unwrap(), n as usize + 1);
            assert_eq!(rt.get_timeout(&task, PATIENCE).unwrap(), n, "a task in the thread's LIFO slot is not lost");
            let again = runtime();
            let first = log.entries();
            let second = again.get_timeout(&same.remote(n), PATIENCE).unwrap();
            assert_eq!((again.get(&first).unwrap().len(), second), (n as usize + 1, n));
        }
        assert!(rt.get(&same.remote(1)).is_ok(), "this thread uses the first runtime again");
    });
}

#[remote]
fn starts_a_runtime(value: i64) -> Vec<i64> {
    let inner = runtime();
    let outer = same.remote(value);
    let of_inner = {
        let _entered = inner.enter();
        same.remote(value + 1)
    };
    vec![inner.get(&outer).unwrap(), inner.get(&of_inner).unwrap()]
}

#[test]
fn a_thread_enters_a_runtime_and_leaves_it() {
    test(|| {
        let _serial = SERIAL.lock();
        let first = runtime();
        let second = runtime();
        let ids = || Runtime::current().unwrap().node_id();
        assert_eq!(ids(), second.node_id());
        {
            let _first = first.enter();
            assert_eq!(ids(), first.node_id());
            let of_first = same.remote(1);
            {
                let _second = second.enter();
                assert_eq!((ids(), second.get_timeout(&of_first, PATIENCE).unwrap()), (second.node_id(), 1));
            }
            assert_eq!(ids(), first.node_id());
        }
        assert_eq!(ids(), second.node_id());
    });
}

#[test]
fn a_task_may_start_its_own_runtime() {
    test(|| {
        let _serial = SERIAL.lock();
        let rt = runtime();
        for options in [starts_a_runtime.options(), starts_a_runtime.options().num_cpus(0.5)] {
            let all: Vec<_> = (0..20).map(|n| options.clone().remote(n)).collect();
            let all = rt.get_timeout(&all, PATIENCE).unwrap();
            assert_eq!(all, (0..20).map(|n| vec![n, n + 1]).collect::<Vec<_>>());
        }
        let after: Vec<_> = (0..20).map(|n| same.remote(n)).collect();
        assert_eq!(rt.get_timeout(&after, PATIENCE).unwrap(), (0..20).collect::<Vec<_>>());
        assert_eq!(rt.available_resources(), rt.cluster_resources());
    });
}

#[test]
#[cfg(target_os = "linux")]
fn an_ended_runtime_releases_its_shared_memory() {
    let segments = || {
        let files = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = files.filter_map(|file| std::fs::read_link(file.path()).ok());
        targets.filter(|target| target.to_string_lossy().contains("/actinic-")).count()
    };
    test(move || {
        let _serial = SERIAL.lock();
        let rt = runtime();
        let large = rt.put(Tensor::<u64>::full([1 << 16], 1)).unwrap();
        assert!(segments() > 0);
        drop(large);
        rt.shutdown();
        eventually("no segment is mapped", || segments() == 0);
    });
}

#[remote]
async fn runtime_of_a_spawned_future() -> String {
    tokio::spawn(async { Runtime::current().unwrap().node_id().to_string() }).await.unwrap()
}

// Guarantee: With several runtimes in a process, a task and its spawned futures use their own. After its end they get `NoRuntime`.
// Also tested by `a_task_that_outlasts_its_runtime_joins_no_other`.
#[test]
fn a_spawned_future_uses_the_runtime_of_its_task() {
    test(|| {
        let _serial = SERIAL.lock();
        let first = runtime();
        let _second = runtime();
        let _entered = first.enter();
        assert_eq!(runtime_of_a_spawned_future.remote().get().unwrap(), first.node_id().to_string());
    });
}

#[remote]
fn finds_no_runtime_after(gate: Gate) {
    gate.pass();
    if Runtime::current().is_err() {
        gate.arrive();
    }
}

#[test]
fn a_task_that_outlasts_its_runtime_joins_no_other() {
    test(|| {
        let _serial = SERIAL.lock();
        let _other = runtime();
        let own = runtime();
        let gate = Gate::new();
        kit::wait_for_start(&own, finds_no_runtime_after.remote(gate), gate, 1);
        own.shutdown();
        gate.open();
        gate.wait_for(2);
    });
}

// Guarantee: The ids of these runtimes differ. `rt.put`, a cancel, a `Queue` and the handle of a class actor use their own runtime,
// also on a thread of another running one. Entities and topics use that of the thread. A handle or a large object cannot pass from one
// cluster to another.
// Also tested by `a_queue_and_a_put_outlast_another_runtime_of_the_thread`.
#[test]
fn the_ids_of_two_runtimes_differ() {
    let _serial = SERIAL.lock();
    let [first, second] = [(); 2].map(|()| {
        let rt = runtime();
        let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
        (Log::remote(), rt.put(1).unwrap(), group.id())
    });
    assert!(first.0 != second.0 && first.1 != second.1 && first.2 != second.2);
}

/// Holds a value until the engine frees the state.
#[remote]
struct Heir(actinic::Local<()>, bool);

#[remote]
impl Heir {
    fn new(value: actinic::Local<()>, has_heir: bool) -> Self {
        Self(value, has_heir)
    }

    fn ping(&self) {}
}

impl Drop for Heir {
    fn drop(&mut self) {
        if self.1 {
            let _ =
                Self::options().name("heir").lifetime(Lifetime::Detached).remote(self.0.clone(), false).ping().get();
        }
    }
}

#[test]
fn an_actor_that_is_created_during_a_shutdown_ends_too() {
    let _serial = SERIAL.lock();
    let rt = runtime();
    let value = std::sync::Arc::new(());
    let first = Heir::remote(actinic::Local::<()>::from(value.clone()), true);
    first.ping().get().unwrap();
    rt.shutdown();
    drop(first);
    eventually("its state is dropped", || std::sync::Arc::strong_count(&value) == 1);
}

#[test]
fn a_named_timer_belongs_to_the_runtime_of_its_actor() {
    let _serial = SERIAL.lock();
    let _rt = runtime();
    let log = Log::remote();
    let other = runtime();
    log.start_timer("late", PATIENCE, |log| log.push(1));
    drop(other);
    assert!(log.cancel_timer("late"));
}

fn current_id() -> String {
    Runtime::current().unwrap().node_id().to_string()
}

#[remote]
fn append_runtime(mut ids: Vec<String>) -> Vec<String> {
    ids.push(current_id());
    ids
}

// Guarantee: A task or call runs in its own runtime, also if a thread of another runtime waits for it.
#[test]
fn a_waiting_thread_runs_no_work_of_another_runtime() {
    let _serial = SERIAL.lock();
    let first = runtime();
    let log = Log::remote();
    let second = runtime();
    let ids = [&first, &second].map(|rt| rt.node_id().to_string());
    let of_first = || {
        let _entered = first.enter();
        append_runtime.remote(Vec::<String>::new())
    };
    for _ in 0..20 {
        assert_eq!(of_first().get().unwrap(), ids[..1]);
        assert_eq!(append_runtime.remote(of_first()).get().unwrap(), ids);
        assert_eq!(log.runtime_id().get().unwrap(), ids[0]);
    }
}

// Guarantee: The creation of an actor fails if its supervisor belongs to another runtime.
#[test]
fn the_supervisor_of_another_runtime_is_refused() {
    let _serial = SERIAL.lock();
    let first = runtime();
    let second = runtime();
    let [foreign, own] = [&first, &second].map(|rt| rt.supervisor().start().unwrap());
    assert_ne!(foreign.id(), own.id());
    let log = Log::options().supervisor(&foreign).remote();
    let error = log.entries().get().unwrap_err();
    assert!(error.to_string().contains("another runtime"), "{error}");
}

/// Only there is LLD the default linker.
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
#[test]
fn a_program_without_collectives_lacks_their_class() {
    let class = actinic::ids::FunctionId::of("actinic::collective::exchange::Exchange", "");
    assert!(!actinic::__private::registered_ids().contains(&class));
}
