//! Tests of several actors below one supervisor.

use actinic::{
    prelude::*,
    supervision::{Backoff, RestartLimit, Strategy, SupervisorFailure},
};

use super::{
    counts, died,
    kit::{test, Gate, PATIENCE},
    panicked, runtime, Worker, WorkerHandle,
};

/// Three actors below one supervisor, started one after the other.
fn three(
    rt: &Runtime,
    strategy: Strategy,
    limit: RestartLimit,
    gate: Gate,
) -> (Vec<WorkerHandle>, actinic::Supervisor) {
    let supervisor = rt.supervisor().strategy(strategy).limit(limit).backoff(Backoff::NONE).start().unwrap();
    let workers = ["a", "b", "c"].iter().map(|name| {
        let options = Worker::options().max_restarts(-1).backoff(Backoff::NONE).supervisor(&supervisor);
        let worker = options.remote(gate, *name);
        assert_eq!(rt.get_timeout(&worker.count(), PATIENCE).unwrap(), 1);
        worker
    });
    (workers.collect(), supervisor)
}

// Guarantee: One-for-one, one-for-all and rest-for-one restart the right actors in start order, after all of them were told to stop. A
// synchronous method that still runs delays only the restart of its own actor.
// Also tested by `one_for_all_restarts_all_actors`, `rest_for_one_restarts_later_actors`,
// `one_for_all_stops_in_reverse_and_restarts_in_start_order`, `no_actor_restarts_before_all_have_stopped`.
#[test]
fn one_for_one_restarts_the_failed_actor_only() {
    test(|| {
        let rt = runtime();
        let gate = Gate::new();
        let (workers, _supervisor) = three(&rt, Strategy::OneForOne, RestartLimit::UNLIMITED, gate);
        panicked(rt.get(&workers[1].fall()));
        assert_eq!(counts(&rt, &workers), [2, 1, 2]);
        assert_eq!(gate.log(), ["a starts", "b starts", "c starts", "b starts"]);
    });
}

#[test]
fn one_for_all_restarts_all_actors() {
    test(|| {
        let rt = runtime();
        let gate = Gate::new();
        let (workers, _supervisor) = three(&rt, Strategy::OneForAll, RestartLimit::UNLIMITED, gate);
        panicked(rt.get(&workers[1].fall()));
        gate.wait_for_log(6);
        assert_eq!(counts(&rt, &workers), [1, 1, 1]);
        assert_eq!(gate.log().len(), 6);
    });
}

#[test]
fn rest_for_one_restarts_later_actors() {
    test(|| {
        let rt = runtime();
        let gate = Gate::new();
        let (workers, _supervisor) = three(&rt, Strategy::RestForOne, RestartLimit::UNLIMITED, gate);
        panicked(rt.get(&workers[1].fall()));
        gate.wait_for_log(5);
        assert_eq!(counts(&rt, &workers), [2, 1, 1]);
        assert_eq!(gate.log().len(), 5);
    });
}

// Guarantee: If a supervisor exceeds its restart limit, its parent handles this as the failure of a child (escalation). A stopped
// supervisor ends its actors.
// Also tested by `a_stopped_supervisor_ends_its_actors`, `an_escalation_follows_the_strategy_of_the_parent`.
#[test]
fn a_supervisor_over_its_limit_fails_its_parent() {
    test(|| {
        let rt = runtime();
        let gate = Gate::new();
        let parent = rt.supervisor().strategy(Strategy::OneForAll).backoff(Backoff::NONE).start().unwrap();
        let limit = RestartLimit::in_all(1);
        let child = parent.child().limit(limit).backoff(Backoff::NONE).start().unwrap();
        let make = |supervisor: &actinic::Supervisor, name: &str| {
            let options = Worker::options().max_restarts(-1).backoff(Backoff::NONE).supervisor(supervisor);
            let worker = options.remote(gate, name);
            assert_eq!(rt.get_timeout(&worker.count(), PATIENCE).unwrap(), 1);
            worker
        };
        let uncle = make(&parent, "uncle");
        let workers = [make(&child, "x"), make(&child, "y")];
        panicked(rt.get(&workers[0].fall()));
        assert_eq!(rt.get_timeout(&workers[0].count(), PATIENCE).unwrap(), 1);
        assert_eq!(gate.log().len(), 4, "the child supervisor handles the first failure");
        panicked(rt.get(&workers[0].fall()));
        // The second failure exceeds the limit of the child supervisor, so its parent restarts all actors below it.
        gate.wait_for_log(7);
        assert_eq!(rt.get_timeout(&uncle.count(), PATIENCE).unwrap(), 1);
        assert_eq!(counts(&rt, &workers), [1, 1]);
    });
}

// Guarantee: A restart by its parent clears the failures that a supervisor has counted within a time window, but not those under a
// limit for its whole life (`RestartLimit::in_all`). The root restarts a supervisor at most five times within ten seconds, and not at
// all if the limit is for the whole life. Then the supervisor ends with its actors. `on_failure` reports each exceeded limit.
// Also tested by `a_limit_over_the_whole_life_is_not_reset_by_escalation`, `a_supervisor_over_the_limit_of_the_root_ends_alone`.
#[test]
fn a_supervisor_over_its_lifetime_limit_ends_with_a_reason() {
    test(|| {
        let rt = runtime();
        let failures = Gate::new();
        let supervisor = rt.supervisor().limit(RestartLimit::in_all(3)).backoff(Backoff::NONE);
        let supervisor = supervisor.on_failure(move |failure: SupervisorFailure| failures.note(format!("{failure:?}")));
        let supervisor = supervisor.start().unwrap();
        let options = Worker::options().max_restarts(-1).backoff(Backoff::NONE).supervisor(&supervisor);
        let worker = options.remote(Gate::new(), "z");
        for _ in 0..3 {
            panicked(rt.get(&worker.fall()));
            assert_eq!(rt.get_timeout(&worker.count(), PATIENCE).unwrap(), 1);
        }
        panicked(rt.get(&worker.fall()));
        let reason = died(rt.get_timeout(&worker.count(), PATIENCE));
        assert!(reason.contains("its supervisor failed more often"), "{reason}");
        assert_eq!(failures.wait_for_log(1), ["Ended"]);
    });
}

#[test]
fn the_callback_of_a_refused_supervisor_may_block_in_its_drop() {
    struct StopsOnDrop(actinic::Supervisor, Gate);
    impl Drop for StopsOnDrop {
        fn drop(&mut self) {
            self.0.stop();
            self.1.note("dropped".to_owned());
        }
    }
    test(|| {
        let rt = runtime();
        let drops = Gate::new();
        let guard = StopsOnDrop(rt.supervisor().start().unwrap(), drops);
        let parent = rt.supervisor().start().unwrap();
        parent.stop();
        let child = parent.child().on_failure(move |_| {
            let _owned = &guard;
        });
        assert!(child.start().is_err());
        assert_eq!(drops.wait_for_log(1), ["dropped"]);
    });
}

#[test]
fn a_stopped_supervisor_ends_its_actors() {
    test(|| {
        let rt = runtime();
        let (workers, supervisor) = three(&rt, Strategy::OneForOne, RestartLimit::UNLIMITED, Gate::new());
        supervisor.stop();
        for worker in &workers {
            died(rt.get_timeout(&worker.watch(), PATIENCE).map_or_else(Err, |_| rt.get(&worker.count())));
        }
        assert!(rt.supervisor().start().is_ok());
        assert!(supervisor.child().start().is_err(), "it has ended");
    });
}
