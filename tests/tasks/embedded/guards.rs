//! Tests of user code that panics outside of a task's body: its task fails, and the runtime loses no CPU and no result.

use std::{
    fmt,
    future::{Future, IntoFuture},
    sync::Arc,
    task::{Context, Wake, Waker},
};

use actinic::{prelude::*, TaskErrorKind};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    add,
    kit::{failure, test, Gate, PATIENCE},
    pass, runtime,
};

/// The place in which a value's own code panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Place {
    Clone,
    Drop,
    Serialize,
    Deserialize,
}

struct Trap {
    place: Place,
    /// Large values are encoded, and decoded by their readers.
    padding: Vec<u8>,
}

impl Trap {
    fn small(place: Place) -> Self {
        Self { place, padding: Vec::new() }
    }

    fn large(place: Place) -> Self {
        Self { place, padding: vec![0; 200_000] }
    }

    fn spring(&self, place: Place) {
        assert!(self.place != place || std::thread::panicking(), "a trap in {place:?}");
    }
}

impl Clone for Trap {
    fn clone(&self) -> Self {
        self.spring(Place::Clone);
        Self { place: self.place, padding: self.padding.clone() }
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        self.spring(Place::Drop);
    }
}

impl Serialize for Trap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.spring(Place::Serialize);
        (self.place, &self.padding).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Trap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (place, padding) = <(Place, Vec<u8>)>::deserialize(deserializer)?;
        let trap = Self { place, padding };
        trap.spring(Place::Deserialize);
        Ok(trap)
    }
}

#[remote]
fn size(trap: Trap) -> usize {
    trap.padding.len()
}

#[remote]
fn make(place: Place, large: bool) -> Trap {
    if large {
        Trap::large(place)
    } else {
        Trap::small(place)
    }
}

#[remote]
async fn hold_across_await(place: Place, gate: Gate) -> usize {
    let trap = Trap::small(place);
    gate.arrive();
    std::future::pending::<()>().await;
    trap.padding.len()
}

/// Checks that the only CPU still runs tasks on a worker.
fn assert_works(rt: &Runtime) {
    assert_eq!(rt.get_timeout(&add.remote(1, 1), PATIENCE).unwrap(), 2);
}

fn assert_panicked<T>(result: Result<T, TaskError>, text: &str) {
    let error = failure(result);
    assert!(matches!(error.kind(), TaskErrorKind::Panicked { .. }), "{error}");
    assert!(error.to_string().contains(text), "{error}");
}

// Guarantee: A panic in `Clone`, `Drop`, `Serialize`, the text of an error or `retry_exceptions` fails the task, or is logged if the
// task has ended. The task still releases its CPU, and its waiters still get a result.
// Also tested by `a_panic_in_a_result_loses_no_cpu`, `a_panic_in_the_drop_of_unused_arguments_loses_no_cpu`,
// `a_panic_in_the_text_of_an_error_is_the_tasks_error`, `a_panic_in_retry_exceptions_is_the_tasks_error_and_names_the_first`,
// `a_panic_in_the_drop_of_a_future_leaves_its_task_cancelled`, `a_panic_in_a_waker_does_not_keep_the_result_from_others`,
// `user_code_that_panics_costs_no_worker_and_no_result`.
#[test]
fn a_panic_in_an_argument_is_the_tasks_error() {
    test(|| {
        let rt = runtime(1);
        for _ in 0..3 {
            // Cloned, since the task may run again.
            let retried = size.options().retry_exceptions(|_| false);
            assert_panicked(rt.get_timeout(&retried.remote(Trap::small(Place::Clone)), PATIENCE), "Clone");
            assert_panicked(rt.get_timeout(&size.remote(Trap::small(Place::Drop)), PATIENCE), "Drop");
            let stored = make.remote(Place::Deserialize, true);
            assert_panicked(rt.get_timeout(&size.remote(&stored), PATIENCE), "Deserialize");
            let kept = make.remote(Place::Clone, false);
            assert_panicked(rt.get_timeout(&size.remote(&kept), PATIENCE), "Clone");
            assert_works(&rt);
        }
    });
}

#[test]
fn a_panic_in_a_result_loses_no_cpu() {
    test(|| {
        let rt = runtime(1);
        for _ in 0..3 {
            assert_panicked(rt.get_timeout(&make.remote(Place::Serialize, true), PATIENCE), "Serialize");
            // Dropped by the worker, since no reference is left.
            drop(make.remote(Place::Drop, false));
            assert_works(&rt);
            // Dropped by the last reference.
            let last = make.remote(Place::Drop, false);
            rt.wait(std::slice::from_ref(&last), 1, PATIENCE).unwrap();
            drop(last);
            assert_works(&rt);
        }
    });
}

#[test]
fn a_panic_in_the_drop_of_unused_arguments_loses_no_cpu() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let holder = pass.remote(gate);
        let cancelled = size.remote(Trap::small(Place::Drop));
        assert!(rt.cancel(&cancelled));
        assert!(failure(rt.get_timeout(&cancelled, PATIENCE)).is_cancelled());
        gate.open();
        rt.get_timeout(&holder, PATIENCE).unwrap();
        assert_works(&rt);
        let unused = size.options().num_cpus(9).remote(Trap::small(Place::Drop));
        assert!(rt.get_timeout(&unused, PATIENCE).is_err());
    });
}

struct Unspeakable;

impl fmt::Display for Unspeakable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("a trap in Display")
    }
}

impl fmt::Debug for Unspeakable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("a trap in Debug")
    }
}

impl std::error::Error for Unspeakable {}

#[remote]
fn fail_unspeakably() -> Result<u64, Unspeakable> {
    Err(Unspeakable)
}

#[remote]
async fn fail_unspeakably_later() -> Result<u64, Unspeakable> {
    tokio::task::yield_now().await;
    Err(Unspeakable)
}

#[test]
fn a_panic_in_the_text_of_an_error_is_the_tasks_error() {
    test(|| {
        let rt = runtime(1);
        for _ in 0..3 {
            assert_panicked(rt.get_timeout(&fail_unspeakably.remote(), PATIENCE), "Display");
            assert_panicked(rt.get_timeout(&fail_unspeakably_later.remote(), PATIENCE), "Display");
            assert_works(&rt);
        }
    });
}

#[remote]
fn refuse() -> Result<u64, String> {
    Err("no number in here".to_owned())
}

#[remote]
async fn refuse_later() -> Result<u64, String> {
    tokio::task::yield_now().await;
    Err("no number in here".to_owned())
}

#[test]
fn a_panic_in_retry_exceptions_is_the_tasks_error_and_names_the_first() {
    test(|| {
        let rt = runtime(1);
        let decide = |error: &TaskError| error.to_string().split('#').nth(1).expect("a number") == "busy";
        for _ in 0..3 {
            for refused in [
                refuse.options().retry_exceptions(decide).remote(),
                refuse_later.options().retry_exceptions(decide).remote(),
                refuse.options().retry_exceptions(decide).memory(1).remote(),
            ] {
                let error = failure(rt.get_timeout(&refused, PATIENCE));
                assert!(error.to_string().contains("`retry_exceptions` panicked: a number"), "{error}");
                assert!(error.to_string().contains("no number in here"), "{error}");
            }
            assert_works(&rt);
        }
    });
}

#[test]
fn a_panic_in_the_drop_of_a_future_leaves_its_task_cancelled() {
    test(|| {
        let rt = runtime(1);
        for _ in 0..3 {
            let gate = Gate::new();
            let task = hold_across_await.remote(Place::Drop, gate);
            rt.wait(std::slice::from_ref(&task), 1, Duration::ZERO).unwrap();
            gate.wait_for(1);
            assert!(rt.cancel(&task));
            assert!(failure(rt.get_timeout(&task, PATIENCE)).is_cancelled());
            assert_works(&rt);
        }
    });
}

struct BrokenWaker;

impl Wake for BrokenWaker {
    fn wake(self: Arc<Self>) {
        panic!("a trap in a waker");
    }
}

#[test]
fn a_panic_in_a_waker_does_not_keep_the_result_from_others() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let task = pass.remote(gate);
        let mut awaited = Box::pin((&task).into_future());
        let waker = Waker::from(Arc::new(BrokenWaker));
        assert!(awaited.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let next = add.remote(&task, 1);
        gate.open();
        assert_eq!(rt.get_timeout(&next, PATIENCE).unwrap(), 2);
        assert_works(&rt);
    });
}

/// Waits for a task when it is dropped.
#[derive(Clone, Serialize, Deserialize)]
struct Waits;

impl Drop for Waits {
    fn drop(&mut self) {
        assert_eq!(add.remote(1, 1).get_timeout(PATIENCE).unwrap(), 2);
    }
}

#[remote]
fn waits() -> Waits {
    Waits
}

#[remote]
fn consume(_value: Waits) {}

#[test]
fn the_drop_of_a_result_may_wait_for_a_task() {
    test(|| {
        let rt = runtime(1);
        for _ in 0..20 {
            // The waiting thread runs both tasks, so the run queue may have the last reference to the first one.
            let consumed = consume.remote(waits.remote());
            let get = || {
                let _entered = rt.enter();
                consumed.get()
            };
            std::thread::scope(|scope| scope.spawn(get).join().unwrap().unwrap());
        }
        assert!(rt.drain(PATIENCE));
    });
}
