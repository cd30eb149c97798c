//! What follows a panic: the hooks, the state, and the waiting messages.

use std::{collections::HashSet, sync::Arc, time::Duration};

use actinic_supervise::{create, restartable, start, supervise, SpawnOptions};
use actix::prelude::*;
use futures::stream;
use parking_lot::Mutex;
use tokio::time::{sleep, Instant};

use crate::probe::*;

/// Each start, with its log from a panic until the next state handles the note `waiting`.
const SEQUELS: [(Start, &str); 3] = [
    (CREATE, "stopping stopped dropped"),
    (RESTARTABLE, "stopping stopped dropped created started waiting"),
    (SUPERVISE, "stopping stopped dropped created restarting started waiting"),
];

fn panic_with_a_waiting_message(_: &mut Probe, ctx: &mut Context<Probe>) {
    ctx.address().do_send(Note("waiting"));
    panic!("a planned panic");
}

fn check_sequels(script: Script, cause: fn(&mut Probe, &mut Context<Probe>)) {
    for (start, sequel) in SEQUELS {
        // The end of the last system has logged the hooks of its probe.
        script.take();
        paused(async {
            let probe = start(SpawnOptions::new(), &script);
            probe.do_send(run(cause));
            settle().await;
            assert_eq!(script.take(), format!("created started {sequel}"));
        });
    }
}

#[test]
fn hooks_run_once_after_a_panic_in_a_handler() {
    check_sequels(Script::default(), panic_with_a_waiting_message);
}

#[test]
fn hooks_run_once_after_a_panic_in_a_timer() {
    check_sequels(Script::default(), |_, ctx| {
        ctx.run_later(SECOND / 100, panic_with_a_waiting_message);
    });
}

#[test]
fn hooks_run_once_after_a_panic_in_a_stream() {
    check_sequels(Script::default(), |_, ctx| {
        ctx.add_stream(stream::iter([run(panic_with_a_waiting_message), run(|probe, _| probe.script.note("late"))]));
    });
}

#[test]
fn hooks_run_once_after_a_panic_in_a_wait() {
    check_sequels(Script::default(), |probe, ctx| {
        ctx.wait(sleep(SECOND / 100).into_actor(probe).map(|(), probe, ctx| panic_with_a_waiting_message(probe, ctx)));
    });
}

#[test]
fn hooks_run_once_after_a_panic_in_started() {
    for (start, sequel) in SEQUELS {
        paused(async {
            let script = Script::default().failing("started", 1..2);
            let probe = start(SpawnOptions::new(), &script);
            settle().await;
            probe.do_send(Note("waiting"));
            settle().await;
            assert_eq!(script.take(), format!("created started {sequel}"));
        });
    }
}

#[test]
fn stopping_cannot_continue_after_a_panic() {
    let script = Script::default().on("stopping", |probe, ctx| {
        let timer = ctx.run_later(SECOND, |_, _| {});
        ctx.cancel_future(timer);
        probe.lingers = probe.life == 1;
    });
    check_sequels(script.clone(), panic_with_a_waiting_message);
    check_sequels(script, |_, ctx| {
        ctx.run_interval(SECOND, |_, _| {});
        ctx.run_later(SECOND / 100, panic_with_a_waiting_message);
    });
}

#[test]
fn second_panic_in_stopping_does_not_abort() {
    for (start, after_panic) in [(CREATE, CLOSED), (RESTARTABLE, Ok(1)), (SUPERVISE, Ok(1))] {
        paused(async {
            let script = Script::default().failing("stopping", 1..2);
            let probe = start(SpawnOptions::new(), &script);
            assert_eq!(tokio::join!(crash(&probe), ping(&probe)), (CLOSED, after_panic));
            assert_eq!(script.count("stopping"), 1);
            assert_eq!(script.count("dropped"), 1);
        });
    }
}

#[test]
fn second_panic_in_stopped_does_not_abort() {
    check_sequels(Script::default().failing("stopped", 1..2), panic_with_a_waiting_message);
}

#[test]
fn restartable_ends_at_a_stop_also_if_its_hooks_panic() {
    for event in ["stopped", "stopping"] {
        paused(async {
            let script = Script::default().failing(event, 1..2);
            let probe = restartable(script.factory());
            assert_eq!(stop(&probe).await, Ok(1));
            settle().await;
            assert!(!probe.connected(), "{event}: {}", script.take());
        });
    }
}

#[test]
fn restartable_restarts_an_actor_that_lives_by_its_timer() {
    paused(async {
        let script = Script::default().on("started", |_, ctx| {
            ctx.run_interval(SECOND, |probe, _| assert!(probe.life > 3, "a planned panic"));
        });
        drop(restartable(script.factory()));
        sleep(10 * SECOND).await;
        assert_eq!(script.count("started"), 4);
    });
}

#[test]
fn timers_and_streams_are_dropped_with_the_state() {
    paused(async {
        let script = Script::default();
        let probe = restartable(script.factory());
        let (items, stream) = futures::channel::mpsc::unbounded::<Run>();
        probe.do_send(run(|_, ctx| {
            ctx.add_stream(stream);
            ctx.notify_later(Note("late"), SECOND);
        }));
        settle().await;
        crash_and_settle(&probe).await;
        assert!(items.is_closed());
        sleep(2 * SECOND).await;
        assert_eq!(script.count("late"), 0);
    });
}

#[test]
fn waiting_sends_reach_the_next_state_in_order() {
    for start in [RESTARTABLE, SUPERVISE] {
        paused(async {
            let probe = start(SpawnOptions::new(), &Script::default());
            let answers = futures::future::join_all([ping(&probe), crash(&probe), ping(&probe), ping(&probe)]);
            assert_eq!(answers.await, [Ok(1), CLOSED, Ok(1), Ok(2)]);
        });
    }
}

#[test]
fn listener_gets_each_event_once_after_three_panics() {
    for start in [RESTARTABLE, SUPERVISE] {
        paused(async {
            // Each state has its own subscription, so one that is not removed doubles the event.
            let listeners = Arc::new(Mutex::new(HashSet::new()));
            let joined = listeners.clone();
            let left = listeners.clone();
            let script = Script::default()
                .on("started", move |probe, ctx| assert!(joined.lock().insert((probe.life, ctx.address()))))
                .on("stopped", move |probe, _| left.lock().retain(|(life, _)| *life != probe.life));
            let probe = start(SpawnOptions::new(), &script);
            for _ in 0..3 {
                crash_and_settle(&probe).await;
            }
            for (_, listener) in listeners.lock().iter() {
                listener.do_send(Note("event"));
            }
            settle().await;
            assert_eq!(script.count("event"), 1);
        });
    }
}

#[test]
fn sends_fail_at_once_after_a_panic_without_a_factory() {
    paused(async {
        let begin = Instant::now();
        for probe in [start(Probe::default()), create(|_| Probe::default())] {
            // More than the mailbox holds.
            let sends = [crash(&probe)].into_iter().chain((0..40).map(|_| ping(&probe)));
            assert_eq!(futures::future::join_all(sends).await, [CLOSED; 41]);
            assert!(!probe.connected());
        }
        assert_eq!(begin.elapsed(), Duration::ZERO);
    });
}

#[test]
fn restartable_fails_sends_at_once_while_it_cannot_start() {
    for event in ["created", "started"] {
        paused(async {
            let probe = restartable(Script::default().failing(event, 2..21).factory());
            let begin = Instant::now();
            assert_eq!(tokio::join!(crash(&probe), ping(&probe)), (CLOSED, CLOSED));
            assert!(begin.elapsed() < SECOND / 100);

            sleep(60 * SECOND).await;
            let begin = Instant::now();
            assert_eq!(ping(&probe).await, CLOSED);
            assert_eq!(begin.elapsed(), Duration::ZERO);

            sleep(600 * SECOND).await;
            assert_eq!(ping(&probe).await, Ok(1));
        });
    }
}

#[test]
fn supervise_fails_sends_after_ten_seconds_without_a_start() {
    for event in ["created", "restarting", "started"] {
        paused(async {
            let probe = supervise(Script::default().failing(event, 2..u32::MAX).factory());
            let begin = Instant::now();
            assert_eq!(tokio::join!(crash(&probe), ping(&probe)), (CLOSED, CLOSED));
            assert_eq!(begin.elapsed().as_secs(), 10, "{event}");
            assert_eq!(ping(&probe).await, CLOSED);
            assert_eq!(begin.elapsed().as_secs(), 10, "{event}");
        });
    }
}

#[test]
fn supervise_keeps_sends_for_a_start_within_ten_seconds() {
    for event in ["created", "restarting", "started"] {
        paused(async {
            let script = Script::default().failing(event, 2..10);
            let probe = SpawnOptions::new().backoff(ONE_SECOND_EACH).supervise(script.factory());
            let begin = Instant::now();
            assert_eq!(tokio::join!(crash(&probe), ping(&probe)), (CLOSED, Ok(1)));
            assert_eq!(begin.elapsed().as_secs(), 9, "{event}");
        });
    }
}
