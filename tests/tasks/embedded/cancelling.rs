//! Tests of cancelling, and of the end of a runtime.

use std::time::Instant;

use actinic::{prelude::*, TaskErrorKind};

use super::{
    add, double,
    kit::{eventually, failure, test, wait_for_start, Gate, PATIENCE},
    pass, runtime, Knot,
};

#[remote]
fn until_cancelled(gate: Gate) -> bool {
    gate.arrive();
    let until = Instant::now() + PATIENCE;
    while !actinic::is_cancelled() && Instant::now() < until {
        std::thread::yield_now();
    }
    gate.note("saw it");
    true
}

#[remote]
async fn wait_for_ever(gate: Gate) -> i64 {
    struct Dropped(Gate);
    impl Drop for Dropped {
        fn drop(&mut self) {
            self.0.note("dropped");
        }
    }
    let _dropped = Dropped(gate);
    gate.arrive();
    std::future::pending::<i64>().await
}

// Guarantee: A task that is cancelled before it starts never runs.
#[test]
fn a_queued_task_that_is_cancelled_never_runs() {
    test(|| {
        let rt = runtime(1);
        let first = Gate::new();
        let second = Gate::new();
        let running = pass.remote(first);
        let holder = add.remote(&running, 0);
        first.wait_for(1);
        let queued = pass.remote(second);
        let waiting = add.remote(&holder, 1);
        assert!(rt.cancel(&queued) && rt.cancel(&waiting));
        for object in [&queued, &waiting] {
            assert!(failure(rt.get_timeout(object, PATIENCE)).is_cancelled());
        }
        first.open();
        assert_eq!(rt.get_timeout(&holder, PATIENCE).unwrap(), 1);
        assert_eq!(rt.get_timeout(&add.remote(1, 1), PATIENCE).unwrap(), 2);
        assert_eq!(second.arrived(), 0);
        assert!(!rt.cancel(&holder), "a completed task cannot be cancelled");
    });
}

// Guarantee: A cancelled `async` task ends at its next `await`. A synchronous one must check `is_cancelled` and return.
// Also tested by `an_async_task_ends_at_its_await`.
#[test]
fn a_running_task_sees_its_cancellation() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let task = until_cancelled.remote(gate);
        wait_for_start(&rt, &task, gate, 1);
        assert!(rt.interrupt(&task));
        assert_eq!(gate.wait_for_log(1), ["saw it"]);
        // It ended by itself, so its value counts.
        assert!(rt.get_timeout(&task, PATIENCE).unwrap());
    });
}

#[test]
fn an_async_task_ends_at_its_await() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let task = wait_for_ever.remote(gate);
        wait_for_start(&rt, &task, gate, 1);
        assert!(rt.cancel(&task));
        assert!(failure(rt.get_timeout(&task, PATIENCE)).is_cancelled());
        assert_eq!(gate.wait_for_log(1), ["dropped"]);
    });
}

#[remote]
fn with_children(gate: Gate) -> i64 {
    let children = [wait_for_ever.remote(gate), wait_for_ever.remote(gate)];
    gate.note("submitted");
    actinic::get(&children).map_or(-1, |all| all.iter().sum())
}

// Guarantee: Cancelling a task also cancels the tasks that it has submitted, even if the task itself has ended. Below a task that has
// ended and to which no reference is left, others are not found. If a task with several results has ended, cancel one of its results to
// reach its children. Only the owner reaches the children of an ended task. The cost is proportional to their number. On a cluster,
// this is limited to the last 16,384 tasks of each process that ended before their children.
// Also tested by `a_cancel_of_a_task_that_has_ended_reaches_its_children`, `a_cancel_reaches_the_children_of_an_ended_pair`,
// `many_tasks_are_cancelled_at_once`, `a_cancel_reaches_children_in_other_workers`,
// `a_cancelled_task_that_waits_for_children_ends_with_them`, `a_cancelled_remote_task_that_waits_for_children_ends_with_them`.
#[test]
fn cancelling_a_task_cancels_what_it_submitted() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let parent = with_children.remote(gate);
        wait_for_start(&rt, &parent, gate, 2);
        assert!(rt.interrupt(&parent));
        assert_eq!(rt.get_timeout(&parent, PATIENCE).unwrap(), -1);
        eventually("nothing is left", || {
            gate.log().len() == 3 && rt.graph().tasks.iter().all(|task| task.state == "Done")
        });
    });
}

#[remote]
fn leaves_its_child(gate: Gate) -> bool {
    drop(until_cancelled.remote(gate));
    true
}

#[test]
fn a_cancel_of_a_task_that_has_ended_reaches_its_children() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let parent = leaves_its_child.remote(gate);
        assert!(rt.get_timeout(&parent, PATIENCE).unwrap());
        gate.wait_for(1);
        eventually("the task itself has ended", || !rt.cancel(&parent));
        assert_eq!(gate.wait_for_log(1), ["saw it"]);
    });
}

// Guarantee: After a shutdown every `get` returns. Tasks that have not run give an error, and the error of a task that has begun says
// so.
// Also tested by `after_a_shutdown_every_get_ends_with_no_runtime`, `after_a_shutdown_nothing_waits_for_the_cluster`.
#[test]
fn tasks_that_have_not_run_at_shutdown_fail() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let running = pass.remote(gate);
        wait_for_start(&rt, &running, gate, 1);
        let queued = double.remote(1);
        let dependent = add.remote(&running, 1);
        let done = rt.put(5).unwrap();
        let knot = Knot::remote();
        let call = knot.value();
        gate.open();
        rt.shutdown();
        for object in [&queued, &dependent, &call] {
            // It either succeeded or returns an error, and never hangs.
            if let Err(error) = object.get_timeout(PATIENCE) {
                let kind = error.kind();
                assert!(matches!(kind, TaskErrorKind::NoRuntime { .. } | TaskErrorKind::ActorDied { .. }), "{error}");
            }
        }
        assert_eq!(done.get().unwrap(), 5);
    });
}

#[test]
fn many_tasks_are_cancelled_at_once() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let holder = pass.remote(gate);
        gate.wait_for(1);
        let all: Vec<_> = (0..50_000).map(|n| add.remote(n, 1)).collect();
        assert!(all[..25_000].iter().all(|one| rt.cancel(one)));
        assert!(rt.cancel(&all));
        assert!(!rt.cancel(&all), "all are done");
        gate.open();
        rt.get_timeout(&holder, PATIENCE).unwrap();
        assert!(all.iter().all(|one| one.try_get().unwrap().unwrap_err().is_cancelled()));
    });
}

// Guarantee: A cancellation takes effect even while the task is being sent to a worker. If the worker of a cancelled task is lost, the
// task counts as cancelled.
// Also tested by `a_cancel_right_after_the_submission_ends_a_remote_task`, `a_cancel_reaches_a_task_that_is_being_sent`,
// `a_cancelled_task_with_a_lost_worker_counts_as_cancelled`.
#[test]
fn a_cancel_right_after_the_submission_ends_the_task() {
    test(|| super::cancels::a_cancel_right_after_the_submission_ends_the_task(&runtime(2)));
}

#[test]
fn a_cancelled_task_that_waits_for_children_ends_with_them() {
    test(|| super::cancels::a_cancelled_task_that_waits_for_children_ends_with_them(&runtime(2)));
}

// Guarantee: A task that a cancelled task submits later is cancelled as well. Calls to actors are not, so use them to clean up.
// Also tested by `a_task_that_a_cancelled_remote_one_submits_is_cancelled`.
#[test]
fn a_task_that_a_cancelled_one_submits_is_cancelled() {
    test(|| super::cancels::a_task_that_a_cancelled_one_submits_is_cancelled(&runtime(2)));
}

// Guarantee: Calls that a cancelled task has made to actors run, unless the task waits for their results.
// Also tested by `the_calls_of_a_cancelled_remote_task_run`, `a_cancelled_task_does_not_wait_for_a_call`,
// `a_cancelled_remote_task_does_not_wait_for_a_call`.
#[test]
fn the_calls_of_a_cancelled_task_run() {
    test(|| super::cancels::the_calls_of_a_cancelled_task_run(&runtime(2)));
}

#[test]
fn a_cancelled_task_does_not_wait_for_a_call() {
    test(|| super::cancels::a_cancelled_task_does_not_wait_for_a_call(&runtime(2)));
}

#[remote]
fn fails_once_cancelled(gate: Gate) -> Result<(), String> {
    gate.arrive();
    eventually("the task is cancelled", actinic::is_cancelled);
    Err("on purpose".to_owned())
}

// Guarantee: If a cancellation prevents a retry, the result is `Cancelled`.
#[test]
fn a_cancellation_instead_of_a_retry_is_reported() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let retried = fails_once_cancelled.options().retry_exceptions(|_| true).remote(gate);
        gate.wait_for(1);
        assert!(rt.cancel(&retried));
        assert!(failure(rt.get_timeout(&retried, PATIENCE)).is_cancelled());
        assert_eq!(gate.arrived(), 1);
    });
}
