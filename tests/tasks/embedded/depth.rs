//! Tests of very long chains and lists, and of threads that end.

use std::{
    cell::RefCell,
    future::{Future, IntoFuture},
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc,
    },
    task::{Context, Wake, Waker},
    thread,
};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    add,
    kit::{eventually, failure, test, Gate, PATIENCE},
    pass, runtime, Knot,
};

#[remote]
fn arrive(gate: Gate) {
    gate.arrive();
}

// Guarantee: A task runs even if the thread that submitted it or made it ready has ended.
// Also tested by `a_task_made_ready_by_a_thread_that_ends_runs`.
#[test]
fn the_last_task_of_a_thread_that_ends_runs() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        for round in 1..=100 {
            let submitter = rt.clone();
            let last = thread::spawn(move || {
                let _entered = submitter.enter();
                arrive.remote(gate)
            });
            let last = last.join().unwrap();
            rt.get_timeout(&last, PATIENCE).unwrap();
            assert_eq!(gate.arrived(), round);
        }
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    let _entered = rt.enter();
                    for _ in 0..100 {
                        drop(arrive.remote(gate));
                    }
                });
            }
        });
        gate.wait_for(900);
    });
}

#[test]
fn a_task_made_ready_by_a_thread_that_ends_runs() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let holder = pass.remote(gate);
        gate.wait_for(1);
        let queued = add.remote(1, 1);
        let next = add.remote(&queued, 1);
        thread::spawn(move || assert!(Runtime::current().unwrap().cancel(&queued))).join().unwrap();
        gate.open();
        assert!(failure(rt.get_timeout(&next, PATIENCE)).is_cancelled());
        rt.get_timeout(&holder, PATIENCE).unwrap();
    });
}

#[remote]
fn add_in_threads(value: i64) -> i64 {
    let wait = || add.remote(value, 1).get().unwrap();
    let wait_with_executor = || futures::executor::block_on(add.remote(value, 1).into_future()).unwrap();
    thread::scope(|scope| {
        let threads = [scope.spawn(wait), scope.spawn(wait_with_executor)];
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    })
}

#[test]
fn threads_of_tasks_may_wait_for_other_tasks() {
    test(|| {
        for cpus in [1, 2] {
            let rt = runtime(cpus);
            let all: Vec<_> = (0..20).map(|value| add_in_threads.remote(value)).collect();
            assert_eq!(rt.get(&all).unwrap(), (0..20).map(|value| 2 * (value + 1)).collect::<Vec<_>>());
            let with_demand: Vec<_> =
                (0..4).map(|value| add_in_threads.options().num_cpus(0.5).remote(value)).collect();
            assert_eq!(rt.get_timeout(&with_demand, PATIENCE).unwrap().len(), 4);
            eventually("all CPUs are free", || rt.available_resources() == rt.cluster_resources());
        }
    });
}

#[remote]
fn join_a_waiting_thread(early: Gate, late: Gate, waiting: Gate) -> i64 {
    let first = Knot::remote();
    let second = Knot::remote();
    let of_first = first.pass(early);
    let of_second = second.pass(late);
    early.wait_for(1);
    late.wait_for(1);
    let next = add.remote(&of_second, 1);
    let thread = thread::spawn(move || {
        waiting.arrive();
        next.get().unwrap()
    });
    let sum = of_first.get().unwrap();
    waiting.arrive();
    sum + thread.join().unwrap()
}

/// The thread starts to wait while the only CPU is free. Then its task takes the CPU back, and waits for the thread.
#[test]
fn a_task_may_wait_for_a_thread_that_has_waited_longer() {
    test(|| {
        let rt = runtime(1);
        let early = Gate::new();
        let late = Gate::new();
        let waiting = Gate::new();
        let sum = join_a_waiting_thread.remote(early, late, waiting);
        waiting.wait_for(1);
        early.open();
        waiting.wait_for(2);
        late.open();
        assert_eq!(rt.get_timeout(&sum, PATIENCE).unwrap(), 15);
    });
}

struct AtExit(Gate, Runtime);

impl Drop for AtExit {
    fn drop(&mut self) {
        let _entered = self.1.enter();
        drop(arrive.remote(self.0));
        assert_eq!(actinic::get(&add.remote(1, 2)).unwrap(), 3);
        let list = actinic::put(Step { before: None, padding: vec![1; 10] }).unwrap();
        assert_eq!(actinic::get(&append.remote(list)).unwrap().padding.len(), 0);
        self.0.arrive();
    }
}

thread_local! {
    static AT_EXIT: RefCell<Option<AtExit>> = const { RefCell::new(None) };
}

#[test]
fn a_thread_submits_tasks_while_its_variables_are_destroyed() {
    test(|| {
        let _rt = runtime(1);
        let gate = Gate::new();
        for first_the_runtime in [true, false] {
            // This value does not keep the runtime running.
            let rt = Runtime::current().unwrap();
            thread::spawn(move || {
                let submit = |rt: &Runtime| {
                    let _entered = rt.enter();
                    drop(arrive.remote(gate));
                };
                // Thread-local variables are destroyed in an order that depends on their first use.
                if first_the_runtime {
                    submit(&rt);
                }
                AT_EXIT.set(Some(AtExit(gate, rt.clone())));
                if !first_the_runtime {
                    submit(&rt);
                }
            });
        }
        gate.wait_for(6);
    });
}

#[remote]
fn chain_behind_a_running_task(length: i64, gate: Gate) -> i64 {
    let head = pass.remote(gate);
    // Another worker runs it.
    gate.wait_for(1);
    let last = (0..length).fold(head, |last, _| add.remote(&last, 1));
    gate.open();
    last.get().unwrap()
}

#[test]
fn a_task_waits_for_a_long_chain_behind_a_running_one() {
    test(|| {
        let rt = runtime(2);
        for length in [9_000, 50_000] {
            let total = chain_behind_a_running_task.remote(length, Gate::new());
            assert_eq!(rt.get_timeout(&total, PATIENCE).unwrap(), length + 1);
        }
    });
}

#[derive(Clone, Serialize, Deserialize)]
struct Step {
    before: Option<ObjectRef<Step>>,
    padding: Vec<u8>,
}

#[remote]
fn append(before: ObjectRef<Step>) -> Step {
    Step { before: Some(before), padding: Vec::new() }
}

#[test]
fn a_linked_list_of_objects_of_any_length_is_dropped() {
    test(|| {
        let rt = runtime(2);
        let put = |before, bytes| rt.put(Step { before, padding: vec![0; bytes] }).unwrap();
        let mut last = put(None, 0);
        for at in 0..50_000 {
            // Some of the objects are in the object store.
            last = put(Some(last), if at % 1_000 == 0 { 110_000 } else { 0 });
        }
        drop(last);
        let mut last = put(None, 0);
        for _ in 0..5_000 {
            last = append.remote(&last);
        }
        rt.wait(&[last.clone()], 1, PATIENCE).unwrap();
        drop(last);
        assert_eq!(rt.get_timeout(&add.remote(1, 1), PATIENCE).unwrap(), 2);
    });
}

/// Its `Drop` waits for two tasks, one of which depends on the other.
#[derive(Clone, Serialize, Deserialize)]
struct Counted {
    before: Option<ObjectRef<Counted>>,
    dropped: Gate,
}

impl Drop for Counted {
    fn drop(&mut self) {
        assert_eq!(add.remote(add.remote(1, 1), 1).get().unwrap(), 3);
        self.dropped.arrive();
    }
}

#[test]
fn each_object_of_a_long_list_may_wait_for_tasks_in_its_drop() {
    test(|| {
        let rt = runtime(2);
        let dropped = Gate::new();
        let link = |before, _| Some(rt.put(Counted { before, dropped }).unwrap());
        drop((0..100).fold(None, link));
        assert_eq!(dropped.arrived(), 100);
    });
}

#[remote]
struct Successor;

#[remote]
impl Successor {
    fn new() -> Self {
        Self
    }

    fn next(&self, n: u64) -> u64 {
        n + 1
    }

    fn length(&self, bytes: Vec<u8>) -> u64 {
        bytes.len() as u64
    }
}

#[test]
fn a_finished_call_with_retries_keeps_no_arguments() {
    test(|| {
        let rt = runtime(2);
        let successor = Successor::options().max_restarts(1).max_task_retries(1).remote();
        // If each result kept its predecessor, the drop of the last one would overflow the stack.
        let mut last = successor.next(0);
        for _ in 1..100_000 {
            last = successor.next(&last);
        }
        assert_eq!(rt.get_timeout(&last, PATIENCE).unwrap(), 100_000);
        drop(last);
        // This object is in the object store.
        let bytes = rt.put(vec![0_u8; 200_000]).unwrap();
        let length = successor.length(&bytes);
        assert_eq!(rt.get_timeout(&length, PATIENCE).unwrap(), 200_000);
        drop(bytes);
        eventually("the argument is freed before the result", || rt.store_stats().unwrap().objects == 0);
        assert!(length.is_ready());
    });
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_future_that_is_dropped_leaves_no_waker_behind() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let task = pass.remote(gate);
        let wakes = Arc::new(Wakes::default());
        for _ in 0..100_000 {
            let waker = Waker::from(wakes.clone());
            let mut awaited = std::pin::pin!((&task).into_future());
            assert!(awaited.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
        assert_eq!(Arc::strong_count(&wakes), 1);
        let waker = Waker::from(wakes.clone());
        let mut awaited = std::pin::pin!((&task).into_future());
        for _ in 0..3 {
            assert!(awaited.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
        gate.open();
        rt.get_timeout(&task, PATIENCE).unwrap();
        eventually("the future is woken", || wakes.0.load(Ordering::Relaxed) == 1);
    });
}
