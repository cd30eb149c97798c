//! When an actor restarts: after `ctx.stop()`, and with each option.

use std::time::Duration;

use actinic_supervise::{restartable, supervise, Backoff, RestartPolicy, SpawnOptions};
use actix::prelude::*;
use tokio::time::{sleep, Instant};

use crate::probe::*;

#[test]
fn supervise_restarts_the_same_state_at_once_after_a_stop() {
    paused(async {
        let script = Script::default();
        let probe = supervise(script.factory());
        let begin = Instant::now();
        assert_eq!(tokio::join!(stop(&probe), ping(&probe)), (Ok(1), Ok(2)));
        assert_eq!(begin.elapsed(), Duration::ZERO);
        assert_eq!(script.take(), "created started stopping stopped restarting started");

        probe.do_send(run(|_, ctx| {
            ctx.add_stream(futures::stream::empty::<Run>());
        }));
        settle().await;
        assert_eq!(script.take(), "stopping stopped restarting started");

        drop(probe);
        settle().await;
        assert_eq!(script.take(), "stopping stopped dropped");
    });
}

#[test]
fn policy_decides_whether_a_stop_or_a_panic_ends_an_actor() {
    let cases = [
        (SUPERVISE, RestartPolicy::Never, CLOSED, CLOSED),
        (SUPERVISE, RestartPolicy::OnFailure, CLOSED, Ok(1)),
        (SUPERVISE, RestartPolicy::Always, Ok(2), Ok(1)),
        (RESTARTABLE, RestartPolicy::Never, CLOSED, CLOSED),
        (RESTARTABLE, RestartPolicy::Always, CLOSED, Ok(1)),
        (CREATE, RestartPolicy::Always, CLOSED, CLOSED),
    ];
    for (start, policy, after_stop, after_panic) in cases {
        paused(async {
            let probe = start(SpawnOptions::new().restart_policy(policy), &Script::default());
            assert_eq!(tokio::join!(stop(&probe), ping(&probe)), (Ok(1), after_stop), "{policy:?}");
            let probe = start(SpawnOptions::new().restart_policy(policy), &Script::default());
            assert_eq!(tokio::join!(crash(&probe), ping(&probe)), (CLOSED, after_panic), "{policy:?}");
        });
    }
}

#[test]
fn backoff_limits_the_starts_of_an_actor_that_stops() {
    paused(async {
        let script = Script::default().on("started", |_, ctx| ctx.stop());
        let _probe = SpawnOptions::new().backoff(ONE_SECOND_EACH).supervise(script.factory());
        sleep(10 * SECOND + SECOND / 2).await;
        assert_eq!(script.count("started"), 11);
        assert_eq!(script.count("created"), 1);
    });
}

// Guarantee: An actor of `supervise` that stops in each start waits longer each time, and ends at `max_restarts`.
// Also tested by `max_restarts_ends_an_actor_that_stops_in_each_start`.
#[test]
fn an_actor_that_stops_in_each_start_has_a_backoff_by_default() {
    paused(async {
        let script = Script::default().on("started", |_, ctx| ctx.stop());
        let _probe = supervise(script.factory());
        // The first 15 waits take 2^15 ms, less a jitter of at most a tenth.
        sleep(33 * SECOND).await;
        assert_eq!(script.count("started"), 16);
        assert_eq!(script.count("created"), 1);
    });
}

#[test]
fn max_restarts_ends_an_actor_that_stops_in_each_start() {
    paused(async {
        let script = Script::default().on("started", |_, ctx| ctx.stop());
        let probe = SpawnOptions::new().max_restarts(3).supervise(script.factory());
        assert_eq!(ping(&probe).await, CLOSED);
        assert_eq!(script.count("started"), 4);
    });
}

#[test]
fn backoff_after_a_stop_does_not_grow_while_messages_are_handled() {
    paused(async {
        let backoff = Backoff { first: SECOND, jitter: 0.0, ..Backoff::default() };
        let probe = SpawnOptions::new().backoff(backoff).supervise(Script::default().factory());
        let begin = Instant::now();
        for handled in 1..=10 {
            assert_eq!(stop(&probe).await, Ok(handled));
        }
        assert_eq!(begin.elapsed().as_secs(), 9);
    });
}

#[test]
fn backoff_doubles_to_30_seconds_while_the_start_panics() {
    paused(async {
        let script = Script::default().failing("started", 1..u32::MAX);
        let _probe = restartable(script.factory());
        // The first 15 waits take 2^15 ms, less a jitter of at most a tenth.
        sleep(33 * SECOND).await;
        assert_eq!(script.count("started"), 16);
        sleep(120 * SECOND).await;
        assert_eq!(script.count("started"), 20);
    });
}

#[test]
fn backoff_does_not_grow_in_a_row_of_bad_messages() {
    for start in [RESTARTABLE, SUPERVISE] {
        paused(async {
            let probe = start(SpawnOptions::new(), &Script::default());
            let begin = Instant::now();
            for _ in 0..100 {
                probe.do_send(run(|_, _| panic!("a bad message")));
            }
            assert_eq!(ping(&probe).await, Ok(1));
            assert!(begin.elapsed() <= SECOND / 5, "{:?}", begin.elapsed());
        });
    }
}

#[test]
fn max_restarts_ignores_stops_after_a_start() {
    paused(async {
        let probe = SpawnOptions::new().max_restarts(2).supervise(Script::default().factory());
        for _ in 0..3 {
            for handled in 1..10 {
                assert_eq!(stop(&probe).await, Ok(handled));
            }
            crash_and_settle(&probe).await;
        }
        assert_eq!(ping(&probe).await, CLOSED);
        assert!(!probe.connected());
    });
}

#[test]
fn restart_window_forgets_older_restarts() {
    paused(async {
        let options = SpawnOptions::new().max_restarts(1).restart_window(10 * SECOND);
        let probe = options.restartable(Script::default().factory());
        for _ in 0..5 {
            sleep(11 * SECOND).await;
            crash_and_settle(&probe).await;
            assert_eq!(ping(&probe).await, Ok(1));
        }
        sleep(9 * SECOND).await;
        crash_and_settle(&probe).await;
        assert!(!probe.connected());
    });
}

#[test]
fn mailbox_has_the_same_capacity_after_a_restart() {
    for (options, capacity) in [(SpawnOptions::new(), 16), (SpawnOptions::new().mailbox(3), 3)] {
        paused(async {
            let probe = options.restartable(Script::default().factory());
            for _ in 0..2 {
                assert_eq!((0..100).take_while(|_| probe.try_send(Note("note")).is_ok()).count(), capacity);
                crash_and_settle(&probe).await;
            }
        });
    }
}

#[test]
fn weak_address_reaches_an_actor_that_lives_by_its_timer() {
    for start in [CREATE, RESTARTABLE, SUPERVISE] {
        paused(async {
            let script = Script::default().on("started", |_, ctx| {
                ctx.run_interval(100 * SECOND, |_, _| {});
            });
            let weak = start(SpawnOptions::new(), &script).downgrade();
            settle().await;
            assert_eq!(ping(&weak.upgrade().unwrap()).timeout(SECOND).await, Ok(1));
            settle().await;
            weak.upgrade().unwrap().do_send(Note("note"));
            settle().await;
            assert_eq!(script.take(), "created started note");
        });
    }
}
