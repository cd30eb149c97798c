//! Tests of calls that only their mailbox has: the caller has dropped the result, and there are no task events.

use actinic::{
    prelude::*,
    state::{StateQuery, TaskRow},
    TaskErrorKind,
};

use crate::kit::{eventually, failure, test, Gate, PATIENCE};

#[remote]
struct Relay(u64);

#[remote]
impl Relay {
    fn new() -> Self {
        Self(0)
    }

    fn wait(&mut self, gate: Gate) {
        gate.pass();
    }

    fn add(&mut self, number: u64) {
        self.0 += number;
    }

    fn sum(&self) -> u64 {
        self.0
    }

    fn hop(&mut self, to: RelayHandle, left: u32, end: Gate) {
        match left {
            0 => end.arrive(),
            _ => drop(to.hop(RelayHandle::current().unwrap(), left - 1, end)),
        }
    }

    /// Waits only for the second of its calls, and only after `between`.
    fn add_twice(&self, to: RelayHandle, between: Gate) -> Result<(), TaskError> {
        drop(to.add(1_u64));
        let second = to.add(10_u64);
        between.pass();
        second.get()
    }

    fn wait_on_thread(&self, to: RelayHandle, waits: Gate) -> Result<(), TaskError> {
        let mut added = to.add(10_u64).into_future();
        let wait = async move {
            assert!(futures::poll!(&mut added).is_pending());
            waits.arrive();
            added.await
        };
        std::thread::spawn(|| futures::executor::block_on(wait)).join().unwrap()
    }
}

fn runtime() -> Runtime {
    Runtime::builder().num_cpus(2).task_events(0).init().unwrap()
}

/// An actor that runs `wait`, with the results of `calls` in the same batch.
fn with_batch<R>(calls: impl FnOnce(&RelayHandle) -> R) -> (RelayHandle, Gate, R) {
    let relay = Relay::remote();
    let [first, second] = [Gate::new(), Gate::new()];
    drop(relay.wait(first));
    first.wait_for(1);
    drop(relay.wait(second));
    let results = calls(&relay);
    first.open();
    second.wait_for(1);
    (relay, second, results)
}

#[test]
fn the_state_api_lists_and_cancels_unread_calls() {
    test(|| {
        let rt = runtime();
        let (relay, gate, batched) = with_batch(|relay| [1_u64, 2].map(|number| relay.add(number).id().task));
        let queued = [4_u64, 8].map(|number| relay.add(number).id().task);
        let count = |filter| rt.state().list::<TaskRow>(&StateQuery::new().filter(filter)).unwrap().rows.len();
        assert_eq!(["state=RUNNING", "state=QUEUED"].map(count), [1, 4]);
        for task in [batched[0], queued[1]] {
            rt.state().cancel_task(&task.to_string()).unwrap();
        }
        gate.open();
        assert_eq!(relay.sum().get(), Ok(2 + 4));
    });
}

#[test]
fn the_graph_has_an_ended_call_while_its_result_is_held() {
    test(|| {
        let rt = runtime();
        let (relay, gate, (held, ())) = with_batch(|relay| (relay.add(1_u64), drop(relay.add(2_u64))));
        gate.open();
        assert_eq!(relay.sum().get(), Ok(3));
        let count = || rt.graph().tasks.iter().filter(|task| task.name == "Relay.add").count();
        assert_eq!((count(), held.get()), (1, Ok(())));
        drop(held);
        assert_eq!(count(), 0);
    });
}

#[test]
fn a_kill_answers_a_batch_while_its_first_call_runs() {
    test(|| {
        let _rt = runtime();
        let (relay, gate, added) = with_batch(|relay| relay.add(1_u64));
        relay.kill();
        assert!(matches!(failure(added.get()).kind(), TaskErrorKind::ActorDied { .. }));
        gate.open();
    });
}

#[test]
fn a_cancelled_method_cancels_only_the_call_that_it_awaits() {
    test(|| {
        let rt = runtime();
        for waits_first in [false, true] {
            let (busy, gate, ()) = with_batch(|_| ());
            let between = Gate::new();
            let parent = Relay::remote().add_twice(&busy, between);
            between.wait_for(1);
            if waits_first {
                between.open();
                eventually("the method waits", || rt.explain(&parent).contains("`Relay.add`"));
            }
            assert!(rt.cancel(&parent));
            between.open();
            assert!(failure(parent.get()).is_cancelled());
            gate.open();
            assert_eq!(busy.sum().get(), Ok(1));
        }
    });
}

#[test]
fn a_drain_waits_for_a_chain_of_unread_calls_and_all_count() {
    test(|| {
        let rt = runtime();
        let end = Gate::new();
        drop(Relay::remote().hop(Relay::remote(), 9_999_u32, end));
        eventually("the first half has run", || rt.stats().tasks_finished >= 5_000);
        assert!(rt.clone().drain(PATIENCE));
        let stats = rt.stats();
        assert_eq!((end.arrived(), [stats.actor_calls, stats.tasks_finished, stats.objects]), (1, [10_000; 3]));
    });
}

#[test]
fn a_cancel_reaches_a_call_that_a_thread_of_the_method_awaits() {
    test(|| {
        let rt = runtime();
        let (busy, gate, ()) = with_batch(|_| ());
        let waits = Gate::new();
        let parent = Relay::remote().wait_on_thread(&busy, waits);
        waits.wait_for(1);
        assert!(rt.cancel(&parent) && failure(parent.get()).is_cancelled());
        gate.open();
        assert_eq!(busy.sum().get(), Ok(0));
    });
}
