//! Tests of `ActorPool`, `Queue`, `map`, and the key-values of the control store.

use crate::control_tables::Tables;
use actinic::{
    prelude::*,
    util::{self, ActorPool, Progress, Queue, QueueError},
};
use futures::future::{self, Future};

use crate::kit::{test, Gate};

#[remote]
fn square(n: u64) -> u64 {
    n * n
}

#[remote]
fn fill(queue: Queue<u64>, count: u64) {
    for n in 0..count {
        queue.put(n).unwrap();
    }
}

#[remote]
struct Doubler;

#[remote]
impl Doubler {
    fn new() -> Self {
        Self
    }

    fn double(&self, n: u64) -> u64 {
        assert!(n != 13, "unlucky");
        2 * n
    }

    /// Waits at the gate if `n` is zero.
    fn double_at(&self, gate: Gate, n: u64) -> u64 {
        if n == 0 {
            gate.pass();
        }
        2 * n
    }
}

fn runtime() -> Runtime {
    Runtime::builder().num_cpus(2).init().unwrap()
}

#[test]
fn an_actor_pool_maps_in_order_or_by_completion() {
    let _rt = runtime();
    let mut pool = ActorPool::new((0..3).map(|_| Doubler::remote()).collect());
    let doubled: Vec<u64> = pool.map(0..10, |actor, n| actor.double(n)).map(Result::unwrap).collect();
    assert_eq!(doubled, (0..10).map(|n| 2 * n).collect::<Vec<_>>());
    let mut doubled: Vec<u64> = pool.map_unordered(0..10, |actor, n| actor.double(n)).map(Result::unwrap).collect();
    doubled.sort_unstable();
    assert_eq!(doubled, (0..10).map(|n| 2 * n).collect::<Vec<_>>());
    assert_eq!(pool.idle(), 3);
}

#[test]
fn an_actor_pool_returns_unordered_results_as_they_are_ready() {
    test(|| {
        let _rt = runtime();
        let gate = Gate::new();
        let mut pool = ActorPool::new((0..3).map(|_| Doubler::remote()).collect());
        let mut results = pool.map_unordered(0..100, |actor, n| actor.double_at(gate, n));
        assert_eq!(results.by_ref().take(99).map(Result::unwrap).sum::<u64>(), 99 * 100);
        gate.open();
        assert_eq!(results.next(), Some(Ok(0)));
        assert_eq!(results.next(), None);
        drop(results);
        drop(pool.map_unordered(0..2, |actor, n| actor.double(n)).next());
        assert_eq!(pool.idle(), 3, "the actor of a result that was not read is idle again");
    });
}

/// Fails by its time limit if each result costs a look at all calls.
#[test]
fn an_actor_pool_can_be_large() {
    test(|| {
        let _rt = runtime();
        let mut pool = ActorPool::new((0..5_000).map(|_| Doubler::remote()).collect());
        let results = pool.map_unordered(100..60_100, |actor, n| actor.double(n));
        assert_eq!(results.map(Result::unwrap).sum::<u64>(), 60_000 * (100 + 60_099));
    });
}

#[test]
fn an_actor_pool_passes_an_error_on() {
    let _rt = runtime();
    let mut pool = ActorPool::new(vec![Doubler::options().max_restarts(-1).remote()]);
    let results: Vec<_> = pool.map([1, 13, 2], |actor, n: u64| actor.double(n)).collect();
    assert_eq!(results[0], Ok(2));
    assert!(results[1].as_ref().unwrap_err().to_string().contains("unlucky"));
    assert_eq!(results[2], Ok(4));
}

#[test]
fn a_dead_actor_leaves_its_pool() {
    let _rt = runtime();
    let mut pool = ActorPool::new((0..3).map(|_| Doubler::remote()).collect());
    let failed = pool.map_unordered(0..200, |actor, n| actor.double(n)).filter(Result::is_err).count();
    assert_eq!((failed, pool.idle()), (1, 2));
    assert_eq!(pool.map([13, 13, 1, 2], |actor, n| actor.double(n)).filter(Result::is_err).count(), 4);
    let error = pool.map([1], |actor, n| actor.double(n)).next().unwrap().unwrap_err();
    assert!(error.to_string().contains("no actor of the pool is alive"), "{error}");
}

#[test]
fn map_and_map_unordered_call_once_for_each_input() {
    let _rt = runtime();
    let squares: Vec<u64> = util::map(0..500_u64, |n| square.remote(n), Progress::Hidden).map(Result::unwrap).collect();
    assert_eq!(squares, (0..500).map(|n| n * n).collect::<Vec<_>>());
    let bar = Progress::Bar("squares".to_owned());
    let mut squares: Vec<u64> =
        util::map_unordered(0..500_u64, |n| square.remote(n), bar).map(Result::unwrap).collect();
    squares.sort_unstable();
    assert_eq!(squares, (0..500).map(|n| n * n).collect::<Vec<_>>());
}

#[test]
fn a_queue_passes_items_in_order_within_its_bound() {
    let rt = runtime();
    let queue = Queue::<u64>::new(3);
    let filled = fill.remote(queue.clone(), 20);
    for n in 0..20 {
        assert_eq!(queue.get_timeout(Duration::from_secs(10)).unwrap(), n);
        assert!(queue.len().unwrap() <= 3);
    }
    rt.get(&filled).unwrap();
    assert!(queue.is_empty().unwrap());
}

#[test]
fn a_queue_reports_that_it_is_full_or_empty() {
    let _rt = runtime();
    let queue = Queue::<String>::new(1);
    assert!(matches!(queue.get_timeout(Duration::from_millis(1)), Err(QueueError::Empty)));
    queue.put("one".to_owned()).unwrap();
    assert!(matches!(queue.put_timeout("two".to_owned(), Duration::from_millis(1)), Err(QueueError::Full)));
    assert_eq!(queue.get().unwrap(), "one");
}

#[test]
fn a_get_that_is_given_up_leaves_its_item_in_the_queue() {
    let _rt = runtime();
    let queue = Queue::<u64>::new(10);
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for round in 0..100 {
        executor.block_on(async {
            let mut given_up = Box::pin(queue.get_async());
            assert!(futures::poll!(&mut given_up).is_pending());
            // The call that is given up may take the item.
            queue.put_async(round).await.unwrap();
            drop(given_up);
            assert_eq!(queue.get_async().await.unwrap(), round);
        });
    }
    assert!(queue.is_empty().unwrap());
}

fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// More than the number of calls that an actor runs at once by default.
const MANY: usize = 12_000;

#[test]
fn a_queue_serves_any_number_of_waiting_gets_in_their_order() {
    test(|| {
        let _rt = runtime();
        let queue = Queue::<usize>::new(0);
        let mut gets: Vec<_> = (0..MANY).map(|_| Box::pin(queue.get_async())).collect();
        block_on(async {
            for get in &mut gets {
                assert!(futures::poll!(get).is_pending());
            }
        });
        assert!(matches!(queue.get_timeout(Duration::from_millis(1)), Err(QueueError::Empty)));
        block_on(async {
            for (n, get) in gets.into_iter().enumerate() {
                queue.put_async(n).await.unwrap();
                assert_eq!(get.await.unwrap(), n);
            }
        });
    });
}

#[test]
fn a_queue_serves_any_number_of_waiting_puts_in_their_order() {
    test(|| {
        let _rt = runtime();
        let queue = Queue::<usize>::new(1);
        block_on(async {
            let puts = future::join_all((0..MANY).map(|n| queue.put_async(n)));
            let gets = async {
                assert!(matches!(queue.put_timeout(MANY, Duration::from_millis(1)), Err(QueueError::Full)));
                for n in 0..MANY {
                    assert_eq!(queue.get_async().await.unwrap(), n);
                }
            };
            let (put, ()) = future::join(puts, gets).await;
            assert!(put.iter().all(Result::is_ok));
        });
        assert!(queue.is_empty().unwrap());
    });
}

#[test]
fn a_restored_item_beyond_the_bound_leaves_no_more_room() {
    test(|| {
        let _rt = runtime();
        let queue = Queue::<u64>::new(1);
        for round in 0..100 {
            block_on(async {
                let mut given_up = Box::pin(queue.get_async());
                assert!(futures::poll!(&mut given_up).is_pending());
                queue.put_async(2 * round).await.unwrap();
                // It fits if the call that is given up has taken the first one.
                let second = queue.put_timeout(2 * round + 1, Duration::from_millis(1));
                drop(given_up);
                assert_eq!(queue.get_async().await.unwrap(), 2 * round);
                if second.is_ok() {
                    assert_eq!(queue.get_async().await.unwrap(), 2 * round + 1);
                }
            });
            queue.put(0).unwrap();
            assert!(matches!(queue.put_timeout(1, Duration::ZERO), Err(QueueError::Full)));
            assert_eq!(queue.get().unwrap(), 0);
        }
    });
}

#[test]
fn the_control_store_lists_key_values_the_node_and_its_actors() {
    let rt = runtime();
    assert!(rt.kv_put("a", "1", false).unwrap());
    assert!(!rt.kv_put("a", "2", false).unwrap());
    assert_eq!(rt.kv_get("a").unwrap().as_deref(), Some(b"1".as_slice()));
    assert!(rt.kv_compare_and_swap("a", Some(b"1".to_vec()), Some(b"3".to_vec())).unwrap());
    assert!(!rt.kv_compare_and_swap("a", Some(b"1".to_vec()), None).unwrap());
    assert_eq!(rt.kv_keys("").unwrap(), [b"a".to_vec()]);
    assert!(rt.kv_delete("a").unwrap());
    let actor = Doubler::options().name("twice").remote();
    rt.get(&actor.double(1)).unwrap();
    assert_eq!(rt.list_nodes().unwrap().len(), 1);
    assert_eq!(rt.list_jobs().unwrap().len(), 1);
    let named = rt.list_actors().unwrap();
    assert!(named.iter().any(|actor| actor.spec.name.as_deref() == Some("twice")));
}

#[test]
fn a_map_reads_no_further_input_while_a_result_is_ready() {
    test(|| {
        let rt = runtime();
        let first = std::cell::OnceCell::new();
        let inputs = (1..).inspect(|n| match n {
            1 => {}
            // The first result is ready before there is another input.
            2 => assert_eq!(rt.get(first.get().unwrap()).unwrap(), 1),
            _ => panic!("input {n} is not needed"),
        });
        let call = |n| {
            let result = square.remote(n);
            let _ = first.set(result.clone());
            result
        };
        assert_eq!(util::map(inputs, call, Progress::Hidden).next().unwrap().unwrap(), 1);
    });
}

#[test]
fn the_actors_of_a_pool_work_on_behind_a_slow_call() {
    test(|| {
        let _rt = runtime();
        let gate = Gate::new();
        let mut pool = ActorPool::new((0..2).map(|_| Doubler::remote()).collect());
        // The first call ends only after all others.
        let results = pool.map(0..100, |actor, n| {
            if n == 99 {
                gate.open();
            }
            actor.double_at(gate, n)
        });
        assert_eq!(results.map(Result::unwrap).collect::<Vec<_>>(), (0..100).map(|n| 2 * n).collect::<Vec<_>>());
    });
}
