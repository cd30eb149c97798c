//! Tests of links and watches.

use actinic::supervision::{Backoff, Exit};

use super::{
    counts, died,
    kit::{test, Gate, PATIENCE},
    panicked, runtime, Worker,
};

// Guarantee: An actor fails with the actor that it is linked to, and restarts if its policy allows that. A watcher receives the final
// death once, also if the actor could not be created.
// Also tested by `a_linked_actor_without_restarts_dies_with_the_other`, `a_watcher_is_notified_of_the_final_death_once`,
// `a_watcher_receives_the_cause_of_death`, `a_watcher_is_notified_of_an_actor_that_was_not_created`.
#[test]
fn linked_actors_fail_together() {
    test(|| {
        let rt = runtime();
        let gate = Gate::new();
        let options = || Worker::options().max_restarts(-1).backoff(Backoff::NONE);
        let one = options().remote(gate, "q");
        let other = options().remote(gate, "r");
        assert_eq!(counts(&rt, &[one.clone(), other.clone()]), [1, 1]);
        one.link(&other).unwrap();
        panicked(rt.get(&one.fall()));
        gate.wait_for(4);
        assert_eq!(counts(&rt, &[one.clone(), other.clone()]), [1, 1]);
        one.unlink(&other).unwrap();
        panicked(rt.get(&one.fall()));
        gate.wait_for(5);
        assert_eq!(counts(&rt, &[one, other]), [1, 2]);
    });
}

#[test]
fn a_linked_actor_without_restarts_dies_with_the_other() {
    test(|| {
        let rt = runtime();
        let one = Worker::remote(Gate::new(), "s");
        let other = Worker::remote(Gate::new(), "t");
        one.link(&other).unwrap();
        let exit = other.watch();
        panicked(rt.get(&one.fall()));
        assert!(rt.get_timeout(&exit, PATIENCE).unwrap().is_abnormal());
        died(rt.get_timeout(&other.count(), PATIENCE));
    });
}

#[test]
fn a_watcher_is_notified_of_the_final_death_once() {
    test(|| {
        let rt = runtime();
        let notices = Gate::new();
        let worker = Worker::options().max_restarts(1).backoff(Backoff::NONE).remote(Gate::new(), "u");
        let exit = worker.watch();
        worker.on_death(move |exit| notices.note(format!("{exit:?}")));
        panicked(rt.get(&worker.fall()));
        assert_eq!(rt.get_timeout(&worker.count(), PATIENCE).unwrap(), 1);
        assert!(!exit.is_ready() && notices.log().is_empty(), "a restart is not a death");
        panicked(rt.get(&worker.fall()));
        let Exit::Failed(reason) = rt.get_timeout(&exit, PATIENCE).unwrap() else { panic!("it failed") };
        assert!(reason.contains("u falls"), "{reason}");
        assert!(notices.wait_for_log(1)[0].starts_with("Failed"));
        // Late watchers are notified too, and each only once.
        rt.get_timeout(&worker.watch(), PATIENCE).unwrap();
        assert_eq!(notices.log().len(), 1);
    });
}

// Guarantee: Callbacks such as `on_death` may block and use the runtime. They delay no restart.
#[test]
fn callbacks_on_deaths_may_block_and_call_the_runtime() {
    test(|| {
        let rt = runtime();
        let gate = Gate::new();
        let notices = Gate::new();
        for number in 0..4 {
            let worker = Worker::remote(Gate::new(), format!("{number}"));
            let inside = rt.supervisor();
            worker.on_death(move |_| {
                gate.arrive();
                notices.note(format!("{:?}", inside.start().is_ok()));
                gate.hold();
            });
            worker.kill();
        }
        gate.wait_for(4);
        assert_eq!(notices.wait_for_log(4), ["true"; 4]);
        // All four still block.
        let phoenix = Worker::options().max_restarts(-1).backoff(Backoff::NONE).remote(Gate::new(), "p");
        panicked(rt.get(&phoenix.fall()));
        assert_eq!(rt.get_timeout(&phoenix.count(), PATIENCE).unwrap(), 1);
        gate.open();
    });
}

#[test]
fn a_watcher_receives_the_cause_of_death() {
    test(|| {
        let rt = runtime();
        let killed = Worker::options().max_restarts(5).remote(Gate::new(), "v");
        let exit = killed.watch();
        killed.kill();
        assert_eq!(rt.get_timeout(&exit, PATIENCE).unwrap(), Exit::Killed);
        let left = Worker::remote(Gate::new(), "w");
        let exit = left.watch();
        drop(left);
        assert_eq!(rt.get_timeout(&exit, PATIENCE).unwrap(), Exit::Normal, "its last handle was dropped");
    });
}

#[test]
fn a_watcher_is_notified_of_an_actor_that_was_not_created() {
    test(|| {
        let _rt = runtime();
        let notices = Gate::new();
        let _holder = Worker::options().name("taken").remote(Gate::new(), "z");
        let refused = Worker::options().name("taken").remote(Gate::new(), "z");
        refused.on_death(move |exit| notices.note(format!("{exit:?}")));
        let notice = notices.wait_for_log(1).remove(0);
        assert!(notice.starts_with("Failed") && notice.contains("there is an actor named 'taken'"), "{notice}");
    });
}

#[test]
fn an_actor_without_handles_ends_without_its_linked_actors() {
    test(|| {
        let rt = runtime();
        let kept = Worker::remote(Gate::new(), "x");
        let left = Worker::remote(Gate::new(), "y");
        kept.link(&left).unwrap();
        assert_eq!(rt.get(&kept.count()).unwrap(), 1);
        let exit = left.watch();
        drop(left);
        assert_eq!(rt.get_timeout(&exit, PATIENCE).unwrap(), Exit::Normal);
        assert_eq!(rt.get_timeout(&kept.count(), PATIENCE).unwrap(), 2);
    });
}

#[test]
fn a_link_to_a_failed_actor_has_the_effect_of_the_failure() {
    test(|| {
        let rt = runtime();
        let one = Worker::remote(Gate::new(), "v");
        let other = Worker::remote(Gate::new(), "w");
        panicked(rt.get(&one.fall()));
        rt.get_timeout(&one.watch(), PATIENCE).unwrap();
        one.link(&other).unwrap();
        assert!(rt.get_timeout(&other.watch(), PATIENCE).unwrap().is_abnormal());
    });
}

#[test]
fn a_crash_after_the_last_handle_is_gone_is_a_failure() {
    test(|| {
        let rt = runtime();
        let worker = Worker::remote(Gate::new(), "x");
        let exit = worker.watch();
        let last = worker.fall();
        drop(worker);
        panicked(rt.get(&last));
        let Exit::Failed(reason) = rt.get_timeout(&exit, PATIENCE).unwrap() else { panic!("it failed") };
        assert!(reason.contains("x falls"), "{reason}");
    });
}
