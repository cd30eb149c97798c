//! Tests of `get`, `wait`, `put` and `await`.

use std::time::Instant;

use actinic::prelude::*;
use futures::executor::block_on;

use super::{
    add, divide, double, fall,
    kit::{failure, test, Gate, PATIENCE},
    length, pass, runtime,
};

// Guarantee: `get` accepts one reference, several, or a tuple, by value or borrowed, and returns the values in their order.
// Also tested by `get_accepts_references_by_value`.
#[test]
fn get_accepts_single_references_lists_and_tuples() {
    test(|| {
        let rt = runtime(2);
        let a = add.remote(1, 1);
        let b = length.remote("abc");
        assert_eq!(rt.get((&a, &b)).unwrap(), (2, 3));
        assert_eq!(rt.get(&[a.clone(), a.clone()]).unwrap(), [2, 2]);
        assert_eq!(rt.get(&vec![a.clone()]).unwrap(), [2]);
        assert_eq!(a.get().unwrap(), 2);
        assert_eq!(a.try_get().unwrap().unwrap(), 2);
    });
}

#[remote]
fn six() -> (u8, u16, u32, u64, String, bool) {
    (1, 2, 3, 4, "5".to_owned(), true)
}

#[test]
fn get_accepts_references_by_value() {
    test(|| {
        let rt = runtime(2);
        assert_eq!(rt.get(add.remote(1, 1)).unwrap(), 2);
        assert_eq!(rt.get_timeout(add.remote(1, 2), PATIENCE).unwrap(), 3);
        assert_eq!(rt.get((0..3).map(|n| add.remote(n, n)).collect::<Vec<_>>()).unwrap(), [0, 2, 4]);
        assert_eq!(rt.get_timeout([add.remote(1, 3), add.remote(1, 4)], PATIENCE).unwrap(), [4, 5]);
        assert_eq!(rt.get(divide.remote(7, 2)).unwrap(), (3, 1));
        assert_eq!(rt.get(six.remote()).unwrap(), (1, 2, 3, 4, "5".to_owned(), true));
        let (a, b, c, d, e, f) = six.remote();
        assert_eq!(rt.get_timeout((&a, &b, &c, d, &e), PATIENCE).unwrap(), (1, 2, 3, 4, "5".to_owned()));
        assert!(actinic::get(f).unwrap());
    });
}

// Guarantee: A `get` that times out leaves the task running.
#[test]
fn a_get_that_times_out_leaves_the_task_running() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let late = pass.remote(gate);
        assert!(late.try_get().is_none());
        let began = Instant::now();
        let error = failure(rt.get_timeout(&late, Duration::from_millis(20)));
        assert!(error.is_timeout() && began.elapsed() >= Duration::from_millis(20), "{error}");
        gate.open();
        assert_eq!(rt.get_timeout(&late, PATIENCE).unwrap(), 1);
    });
}

// Guarantee: `wait` returns at most the requested number of references as ready, and all others as pending. Both lists keep the given
// order.
// Also tested by `wait_returns_tasks_as_they_end`.
#[test]
fn wait_returns_a_bounded_number_of_ready_references_in_order() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let late = pass.remote(gate);
        let early: Vec<_> = (0..3).map(|n| rt.put(n).unwrap()).collect();
        let all = [early[0].clone(), late.clone(), early[1].clone(), early[2].clone()];
        let (ready, pending) = rt.wait(&all, 2, None).unwrap();
        assert_eq!(ready, [early[0].clone(), early[1].clone()]);
        assert_eq!(pending, [late.clone(), early[2].clone()]);
        let (ready, pending) = rt.wait(&all, 4, Duration::from_millis(10)).unwrap();
        assert_eq!((ready.len(), pending), (3, vec![late.clone()]));
        let (ready, pending) = rt.wait(&all, 0, None).unwrap();
        assert_eq!((ready.len(), pending.len()), (0, 4));
        gate.open();
        let (ready, pending) = rt.wait(&all, 99, None).unwrap();
        assert_eq!((ready, pending.len()), (all.to_vec(), 0));
    });
}

// Guarantee: `wait` counts a failed task as ready.
#[test]
fn wait_counts_failed_tasks_as_ready() {
    test(|| {
        let rt = runtime(1);
        let (ready, _) = rt.wait(&[fall.remote(1)], 1, PATIENCE).unwrap();
        assert!(rt.get(&ready[0]).is_err());
    });
}

#[test]
fn wait_returns_tasks_as_they_end() {
    test(|| {
        let rt = runtime(2);
        let gates: Vec<Gate> = (0..20).map(|_| Gate::new()).collect();
        let options = pass.options().num_cpus(0);
        let mut pending: Vec<_> = gates.iter().map(|gate| options.clone().remote(*gate)).collect();
        for (done, gate) in gates.iter().enumerate() {
            gate.open();
            let (ready, rest) = rt.wait(&pending, 1, PATIENCE).unwrap();
            assert_eq!((ready.len(), rest.len()), (1, 19 - done));
            pending = rest;
        }
    });
}

#[remote]
fn put_inside(value: i64) -> ObjectRef<i64> {
    actinic::put(value).unwrap()
}

#[test]
fn an_object_that_a_task_put_outlives_the_task() {
    test(|| {
        let rt = runtime(1);
        let inner = rt.get(&put_inside.remote(5)).unwrap();
        assert_eq!(rt.get(&add.remote(&inner, 1)).unwrap(), 6);
    });
}

#[remote]
async fn add_awaiting(a: i64, b: i64) -> i64 {
    let doubled = double.remote(a);
    doubled.await.unwrap() + b
}

/// An executor panics if another one runs on the same thread.
#[remote]
fn with_executor(n: i64) -> i64 {
    block_on(async { n })
}

#[test]
fn a_get_inside_of_an_executor_runs_no_other_task() {
    test(|| {
        let rt = runtime(1);
        let sum = block_on(async { (0..100).map(|n| rt.get(&with_executor.remote(n)).unwrap()).sum::<i64>() });
        assert_eq!(sum, 4_950);
    });
}

/// Within a task of Tokio, `yield_now` leaves the wake-up to the scheduler of that thread.
#[remote]
async fn after_a_yield(n: i64) -> i64 {
    tokio::task::yield_now().await;
    n
}

#[test]
fn a_get_of_a_list_inside_of_tokio_runs_no_other_task() {
    test(|| {
        let rt = runtime(2);
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        for _ in 0..50 {
            let sum =
                async { rt.get(&[after_a_yield.remote(1), after_a_yield.remote(2)]).unwrap().iter().sum::<i64>() };
            assert_eq!(tokio.block_on(sum), 3);
        }
    });
}

// Guarantee: References can be awaited in tasks, and on any executor outside of the runtime.
#[test]
fn references_are_awaited_in_tasks_and_outside_of_the_runtime() {
    test(|| {
        let rt = runtime(1);
        assert_eq!(block_on(async { add_awaiting.remote(1, 2).await }).unwrap(), 4);
        let many: Vec<_> = (0..200).map(|n| add_awaiting.remote(n, 0)).collect();
        let all = block_on(futures::future::join_all(many.iter().map(|object| async move { object.await.unwrap() })));
        assert_eq!(all.iter().sum::<i64>(), 2 * 19_900);
        drop(rt);
    });
}

#[remote]
async fn meet_async(gate: Gate, count: usize) -> usize {
    gate.arrive();
    gate.wait_for_async(count).await;
    count
}

// Guarantee: An `async` task holds no CPU while it waits. If it is woken and finds no free CPU for 200 ms, it continues without one;
// one such task runs at a time.
// Also tested by `an_async_timeout_fires_while_children_hold_all_cpus`.
#[test]
fn async_tasks_that_wait_hold_no_cpu() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let all: Vec<_> = (0..100).map(|_| meet_async.remote(gate, 100)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), vec![100; 100]);
    });
}

// Guarantee: `as_completed` returns references as their values become ready. Its total cost is linear in their number.
#[test]
fn as_completed_gives_each_reference_once_as_its_value_comes() {
    test(|| {
        let rt = runtime(2);
        let first = Gate::new();
        let second = Gate::new();
        let all = [pass.options().num_cpus(0).remote(first), pass.options().num_cpus(0).remote(second), fall.remote(1)];
        let mut done = rt.as_completed(&all);
        assert_eq!(done.len(), 3);
        assert_eq!(done.next().unwrap(), all[2], "a failed task is complete");
        second.open();
        assert_eq!(done.next().unwrap(), all[1]);
        first.open();
        assert_eq!(block_on(futures::StreamExt::next(&mut done)).unwrap(), all[0]);
        assert!(done.next().is_none());
        // A large number, in linear time.
        let many: Vec<_> = (0..50_000).map(|n| add.remote(n, 1)).collect();
        let sum: i64 = rt.as_completed(&many).map(|done| done.get().unwrap()).sum();
        assert_eq!(sum, 1_250_025_000);
        assert_eq!(rt.as_completed(&many).take(10).count(), 10);
    });
}

// Guarantee: `Duration::MAX` as a timeout waits for ever.
#[test]
fn the_longest_duration_waits_forever() {
    test(|| {
        let rt = runtime(2);
        let all = [add.remote(1, 1), add.remote(1, 2)];
        assert_eq!(rt.get_timeout(&all, Duration::MAX).unwrap(), [2, 3]);
        assert_eq!(add.remote(1, 3).get_timeout(Duration::MAX).unwrap(), 4);
        assert_eq!(rt.wait(&[add.remote(1, 1)], 1, Duration::MAX).unwrap().0.len(), 1);
        let queue = actinic::util::Queue::<i64>::new(1);
        queue.put_timeout(5, Duration::MAX).unwrap();
        assert_eq!(queue.get_timeout(Duration::MAX).unwrap(), 5);
    });
}

fn sum_by_block_on(a: i64, b: i64) -> i64 {
    let one = add.remote(a, 0);
    let other = add.remote(b, 0);
    let sum = async { one.await.unwrap() + other.await.unwrap() };
    block_on(sum)
}

#[remote]
fn sum_by_an_executor_of_its_own(a: i64, b: i64) -> i64 {
    sum_by_block_on(a, b)
}

#[remote]
async fn sum_by_an_executor_within_async_code(a: i64, b: i64) -> i64 {
    sum_by_block_on(a, b)
}

#[test]
fn an_async_task_that_blocks_in_its_own_executor_lends_the_only_cpu() {
    test(|| {
        let rt = runtime(1);
        let all: Vec<_> = (0..20).map(|n| sum_by_an_executor_within_async_code.remote(n, 1)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), (1..=20).collect::<Vec<i64>>());
        assert_eq!(add.remote(1, 2).get_timeout(PATIENCE).unwrap(), 3, "the CPU is free again");
    });
}

#[test]
fn tasks_that_block_in_their_own_executor_lend_their_cpu() {
    test(|| {
        let rt = runtime(2);
        let expected: Vec<i64> = (1..=20).collect();
        let plain: Vec<_> = (0..20).map(|n| sum_by_an_executor_of_its_own.remote(n, 1)).collect();
        assert_eq!(rt.get_timeout(&plain, PATIENCE).unwrap(), expected);
        let with_memory = || sum_by_an_executor_of_its_own.options().memory(1_024);
        let granted: Vec<_> = (0..20).map(|n| with_memory().remote(n, 1)).collect();
        assert_eq!(rt.get_timeout(&granted, PATIENCE).unwrap(), expected);
        // All CPUs are free again: a task for each CPU runs at the same time.
        let gate = Gate::new();
        let meeting: Vec<_> = (0..2).map(|_| pass.remote(gate)).collect();
        gate.open();
        rt.get_timeout(&meeting, PATIENCE).unwrap();
    });
}

#[remote]
fn polls_its_child() -> i64 {
    let child = [super::add.remote(1, 1)];
    while actinic::wait(&child, 1, Duration::ZERO).unwrap().0.is_empty() {}
    child[0].get().unwrap()
}

// Guarantee: A task that polls with a timeout of zero lends its CPU for a millisecond, if other tasks wait for one.
#[test]
fn tasks_that_poll_let_their_children_run() {
    test(|| {
        let rt = runtime(1);
        let parents: Vec<_> = (0..8).map(|_| polls_its_child.remote()).collect();
        assert_eq!(rt.get_timeout(&parents, PATIENCE).unwrap(), [2; 8]);
    });
}

// Guarantee: A task that only polls for 50 ms lends its CPU until the object is ready. It *only polls* if it uses under a tenth of a
// processor between three or more failed calls of `is_ready`, `try_get`, `get_timeout` or `wait`. `now_or_never` and the timeouts of a
// `Queue` count as such calls. A loop over `is_ready` or `try_get` must sleep.
// Also tested by `a_task_that_computes_between_polls_keeps_its_cpu`.
#[test]
fn tasks_that_only_poll_let_the_producer_run() {
    #[remote]
    fn produces(value: u64) -> u64 {
        value
    }

    #[remote]
    fn fills(queue: actinic::util::Queue<u64>, value: u64) {
        queue.put(value).unwrap();
    }

    #[remote]
    fn streams(value: u64) -> impl Iterator<Item = u64> {
        std::iter::once(value)
    }

    /// It holds the only CPU before its producer exists. The sleep between its polls is the behaviour under test.
    #[remote]
    fn polls(way: u64) -> u64 {
        use futures::{FutureExt, StreamExt};
        let object = produces.remote(1);
        let queue = actinic::util::Queue::new(0);
        let mut stream = streams.remote(&object);
        fills.remote(&queue, &object);
        let mut is_ready = || match way % 6 {
            0 => object.is_ready(),
            1 => object.get_timeout(Duration::ZERO).is_ok(),
            2 => std::future::IntoFuture::into_future(&object).now_or_never().is_some(),
            3 => StreamExt::next(&mut stream).now_or_never().is_some(),
            4 => queue.get_timeout(Duration::ZERO).is_ok(),
            _ => actinic::wait(vec![object.clone()], 1, Duration::from_millis(1)).unwrap().1.is_empty(),
        };
        while !is_ready() {
            std::thread::sleep(Duration::from_millis(10));
        }
        1
    }

    test(|| {
        let rt = runtime(1);
        // One at a time, so that no poller profits from the loan of another one.
        let answers: Vec<_> = (0..9_u64).map(|way| rt.get_timeout(polls.remote(way), PATIENCE).unwrap()).collect();
        assert_eq!(answers, [1; 9]);
    });
}
