//! Tests of nested tasks, helping, and cycles of blocking gets.

use std::sync::atomic::{AtomicU32, Ordering};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    add, get_gate,
    kit::{eventually, test, wait_for_start, Gate, PATIENCE},
    pass, runtime, Knot, KnotHandle,
};

#[remote]
fn nest(depth: u32) -> u32 {
    match depth {
        0 => 0,
        _ => actinic::get(&nest.remote(depth - 1)).unwrap() + 1,
    }
}

// Guarantee: Nested tasks never exhaust the worker threads, even ten thousand levels deep on one CPU.
// Also tested by `a_tree_of_nested_tasks_ends_on_any_number_of_cpus`.
#[test]
fn tasks_nest_ten_thousand_deep_on_one_cpu() {
    test(|| {
        let rt = runtime(1);
        assert_eq!(rt.get(&nest.remote(10_000)).unwrap(), 10_000);
    });
}

static COUNTED: AtomicU32 = AtomicU32::new(0);

/// Counts its living values.
#[derive(Serialize, Deserialize)]
struct Counted;

impl Clone for Counted {
    fn clone(&self) -> Self {
        COUNTED.fetch_add(1, Ordering::Relaxed);
        Self
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        COUNTED.fetch_sub(1, Ordering::Relaxed);
    }
}

#[remote]
fn counted() -> Counted {
    COUNTED.fetch_add(1, Ordering::Relaxed);
    Counted
}

/// The only CPU is taken, so no worker thread empties the queue meanwhile.
#[remote]
fn run_all_themselves(count: usize) -> u32 {
    for _ in 0..count {
        let pair = (counted.remote(), counted.remote());
        actinic::get((&pair.0, &pair.1)).unwrap();
    }
    COUNTED.load(Ordering::Relaxed)
}

#[test]
fn results_of_tasks_that_their_callers_have_run_are_dropped() {
    test(|| {
        let rt = runtime(1);
        let left = rt.get(&run_all_themselves.remote(100_000)).unwrap();
        assert!(left < 20_000, "{left} results are left");
    });
}

// Guarantee: A chain of dependent tasks, or of objects that refer to each other, can be as long as memory allows.
// Also tested by `a_task_waits_for_a_long_chain_behind_a_running_one`, `a_linked_list_of_objects_of_any_length_is_dropped`,
// `each_object_of_a_long_list_may_wait_for_tasks_in_its_drop`.
#[test]
fn a_chain_of_data_edges_may_be_a_hundred_thousand_long() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let mut last = pass.remote(gate);
        for _ in 0..100_000 {
            last = add.remote(&last, 1);
        }
        gate.open();
        assert_eq!(rt.get(&last).unwrap(), 100_001);
    });
}

#[remote]
fn fib(n: u64) -> u64 {
    if n < 2 {
        return n;
    }
    let a = fib.remote(n - 1);
    let b = fib.remote(n - 2);
    let (a, b) = actinic::get((&a, &b)).unwrap();
    a + b
}

#[test]
fn a_tree_of_nested_tasks_ends_on_any_number_of_cpus() {
    test(|| {
        for cpus in [1, 2, 4] {
            let rt = runtime(cpus);
            assert_eq!(rt.get_timeout(&fib.remote(17), PATIENCE).unwrap(), 1_597);
            assert_eq!(rt.get(&fib.remote(17)).unwrap(), 1_597);
        }
    });
}

// Guarantee: A cycle of blocking gets is an error that names the tasks and actors in the cycle.
// Also tested by `a_remote_actor_that_waits_for_its_own_call_gets_an_error`,
// `actors_that_wait_for_each_other_receive_a_deadlock_error`, `a_cycle_through_a_stream_is_a_deadlock_error`.
#[test]
fn an_actor_that_gets_its_own_result_receives_a_deadlock_error() {
    test(|| {
        let rt = runtime(2);
        let knot = Knot::remote();
        let cycle = rt.get_timeout(&knot.ask_myself(rt.put(knot.clone()).unwrap()), PATIENCE).unwrap();
        assert!(cycle.len() >= 2, "{cycle:?}");
        assert_eq!(
            (cycle.first(), cycle.last()),
            (Some(&"Knot.ask_myself".to_owned()), Some(&"Knot.ask_myself".to_owned()))
        );
        assert!(cycle.contains(&"Knot.value".to_owned()), "{cycle:?}");
        assert_eq!(rt.get_timeout(&knot.value(), PATIENCE).unwrap(), 7, "it is still alive");
        // The same with a call of the caller's own thread.
        assert_eq!(rt.get(&knot.ask_myself(knot.clone())).unwrap(), cycle);
    });
}

#[test]
fn actors_that_wait_for_each_other_receive_a_deadlock_error() {
    test(|| {
        let rt = runtime(2);
        let one = Knot::remote();
        let other = Knot::remote();
        let gate = Gate::new();
        let asked = [one.ask(other.clone(), gate), other.ask(one.clone(), gate)];
        let mut answers = rt.get_timeout(&asked, PATIENCE).unwrap();
        answers.sort_by_key(Vec::len);
        // One of them receives the error, and its end answers the other one.
        assert_eq!(answers[0], ["7"]);
        assert!(answers[1].iter().filter(|name| *name == "Knot.ask").count() >= 2, "{answers:?}");
        for _ in 0..2 {
            let cycle = rt.get(&one.ask_through(other.clone(), one.clone())).unwrap();
            assert!(
                cycle.contains(&"Knot.value".to_owned()) && cycle.contains(&"Knot.ask_through".to_owned()),
                "{cycle:?}"
            );
        }
    });
}

#[remote]
fn leaf_of(knot: KnotHandle) -> i64 {
    actinic::get(&knot.leaf()).unwrap()
}

#[remote]
fn pass_by(knot: KnotHandle, gate: Gate) -> i64 {
    actinic::get(&knot.pass(gate)).unwrap()
}

#[remote]
fn open_gate(gate: Gate) {
    gate.open();
}

#[test]
fn a_method_run_by_a_waiting_task_may_wait_for_tasks_itself_on_one_cpu() {
    test(|| {
        let rt = runtime(1);
        let knot = Knot::remote();
        assert_eq!(rt.get_timeout(&leaf_of.remote(knot.clone()), PATIENCE).unwrap(), 8);
        assert_eq!(rt.get_timeout(&leaf_of.options().num_cpus(0.5).remote(knot.clone()), PATIENCE).unwrap(), 8);
        assert_eq!(rt.get_timeout(&leaf_of.options().memory(1).remote(knot), PATIENCE).unwrap(), 8);
    });
}

#[test]
fn a_task_that_waits_for_an_actor_releases_its_cpu() {
    test(|| {
        let rt = runtime(1);
        let knot = Knot::remote();
        for memory in [0, 1] {
            let gate = Gate::new();
            let waiting = match memory {
                0 => pass_by.remote(knot.clone(), gate),
                bytes => pass_by.options().memory(bytes).remote(knot.clone(), gate),
            };
            wait_for_start(&rt, &waiting, gate, 1);
            // The method blocks a thread, and the waiting task has the only CPU.
            rt.get_timeout(&open_gate.remote(gate), PATIENCE).unwrap();
            assert_eq!(rt.get_timeout(&waiting, PATIENCE).unwrap(), 7);
        }
    });
}

#[test]
fn a_blocked_worker_releases_its_cpu() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let blocked: Vec<_> = (0..8).map(|_| get_gate.remote(gate)).collect();
        wait_for_start(&rt, &blocked, gate, 8);
        rt.get_timeout(&open_gate.remote(gate), PATIENCE).unwrap();
        assert_eq!(rt.get_timeout(&blocked, PATIENCE).unwrap(), [3; 8]);
    });
}

// Guarantee: Without retries, a submitted task runs exactly once, on a worker thread or on the thread of a caller that waits for it.
// Also tested by `only_one_claim_wins`.
#[test]
fn a_hundred_thousand_tasks_all_run_once() {
    static RUNS: AtomicU32 = AtomicU32::new(0);

    #[remote]
    fn count(n: i64) -> i64 {
        RUNS.fetch_add(1, Ordering::Relaxed);
        n
    }

    test(|| {
        let rt = runtime(2);
        let all: Vec<_> = (0..100_000).map(|n| count.remote(n)).collect();
        assert_eq!(rt.get(&all).unwrap().iter().sum::<i64>(), 4_999_950_000);
        assert_eq!(RUNS.load(Ordering::Relaxed), 100_000);
        drop(all);
        eventually("all tasks are removed", || rt.graph().tasks.is_empty());
    });
}

#[remote]
fn spawns() -> u32 {
    let (notify, told) = std::sync::mpsc::channel();
    tokio::spawn(async move { notify.send(1) });
    told.recv_timeout(PATIENCE).unwrap()
}

#[remote]
struct Spawner;

#[remote]
impl Spawner {
    fn new() -> Self {
        Self
    }

    fn spawns(&mut self) -> u32 {
        let (notify, told) = std::sync::mpsc::channel();
        tokio::spawn(async move { notify.send(1) });
        told.recv_timeout(PATIENCE).unwrap()
    }
}

// Guarantee: Synchronous tasks and methods can call `tokio::spawn`, whichever thread runs them.
#[test]
fn synchronous_code_may_spawn_futures_on_any_thread() {
    test(|| {
        let rt = runtime(2);
        let spawner = Spawner::remote();
        for _ in 0..50 {
            // Run by a waiting caller, and by a worker.
            assert_eq!(rt.get((&spawns.remote(), &spawner.spawns())).unwrap(), (1, 1));
            assert_eq!(rt.get_timeout(&spawns.remote(), PATIENCE).unwrap(), 1);
            assert_eq!(rt.get_timeout(&spawner.spawns(), PATIENCE).unwrap(), 1);
        }
    });
}
