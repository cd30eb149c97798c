//! Groups and trees of actors.

use actinic_supervise::{RestartLimit, SpawnOptions, Strategy, Supervisor};
use actix::prelude::*;
use futures::FutureExt;
use tokio::time::sleep;

use crate::probe::*;

fn under(supervisor: &Supervisor) -> SpawnOptions {
    SpawnOptions::new().supervisor(supervisor)
}

fn members<const N: usize>(supervisor: &Supervisor, script: &Script, names: [&str; N]) -> [Addr<Probe>; N] {
    names.map(|name| under(supervisor).restartable(script.named(name).factory()))
}

fn one_for_all() -> Supervisor {
    Supervisor::builder().strategy(Strategy::OneForAll).start()
}

fn has_ended(supervisor: &Supervisor) -> bool {
    supervisor.ended().now_or_never().is_some()
}

#[test]
fn strategy_selects_and_orders_the_restarts() {
    let cases = [
        (Strategy::OneForOne, "b.stopped b.started"),
        (Strategy::OneForAll, "b.stopped d.stopped c.stopped a.stopped a.started b.started c.started d.started"),
        (Strategy::RestForOne, "b.stopped d.stopped c.stopped b.started c.started d.started"),
    ];
    for (strategy, expected) in cases {
        paused(async {
            let script = Script::default();
            // The `Supervisor` is dropped at once, which stops no actor.
            let probes = members(&Supervisor::builder().strategy(strategy).start(), &script, ["a", "b", "c", "d"]);
            settle().await;
            assert_eq!(script.take_only(&["started", "stopped"]), "a.started b.started c.started d.started");
            crash_and_settle(&probes[1]).await;
            assert_eq!(script.take_only(&["started", "stopped"]), expected);
            for probe in &probes {
                assert_eq!(ping(probe).await, Ok(1));
            }
        });
    }
}

#[test]
fn child_escalates_to_its_parent_beyond_its_limit() {
    paused(async {
        let script = Script::default();
        let top = Supervisor::builder().strategy(Strategy::OneForAll).limit(RestartLimit::in_all(1)).start();
        let [outer] = members(&top, &script, ["outer"]);
        let child = top.child().limit(RestartLimit::within(1, 60 * SECOND)).backoff(ONE_SECOND_EACH).start();
        let [a, b] = members(&child, &script, ["a", "b"]);
        crash_and_settle(&a).await;
        assert_eq!(script.take_only(&["created"]), "outer.created a.created b.created a.created");

        crash_and_settle(&a).await;
        assert_eq!(script.count("a.created"), 0, "the back-off of the child has not passed");
        sleep(SECOND).await;
        assert_eq!(script.take_only(&["created"]), "outer.created a.created b.created");

        crash_and_settle(&a).await;
        assert!(!has_ended(&top));
        crash_and_settle(&a).await;
        assert!(has_ended(&top) && has_ended(&child));
        assert!(!outer.connected() && !a.connected() && !b.connected());
    });
}

#[test]
fn top_supervisor_ends_after_too_many_panics() {
    // With a window, it also restarts itself five times: each of six rounds takes one panic more than the limit.
    let cases =
        [(RestartLimit::in_all(2), 3), (RestartLimit::within(1, 60 * SECOND), 12), (RestartLimit::default(), 36)];
    for (limit, expected) in cases {
        paused(async {
            let top = Supervisor::builder().limit(limit).start();
            let [probe, sibling] = members(&top, &Script::default(), ["a", "b"]);
            let mut panics = 0;
            while !has_ended(&top) {
                crash_and_settle(&probe).await;
                panics += 1;
            }
            assert_eq!(panics, expected, "{limit:?}");
            assert!(!probe.connected() && !sibling.connected());
        });
    }
}

#[test]
fn stop_ends_a_subtree_and_drops_its_waiting_messages() {
    paused(async {
        let script = Script::default();
        let top = one_for_all();
        let child = top.child().start();
        let [outer] = members(&top, &Script::default(), ["outer"]);
        let busy = under(&child).supervise(script.named("a").factory());
        let [_inner] = members(&child.child().start(), &script, ["b"]);
        busy.send(run(|probe, ctx| ctx.wait(std::future::pending().into_actor(probe)))).await.unwrap();
        let waiting = ping(&busy);
        assert_eq!(ping(&outer).await, Ok(1));
        settle().await;
        script.take();

        child.stop();
        child.ended().await;
        assert_eq!(script.take(), "b.stopping b.stopped b.dropped a.stopping a.stopped a.dropped");
        assert_eq!(waiting.await, CLOSED);
        assert_eq!(ping(&outer).await, Ok(2));
        assert!(!has_ended(&top));
    });
}

#[test]
fn stop_ends_a_member_that_lingers_or_waits_for_its_restart() {
    paused(async {
        let top = Supervisor::builder().start();
        let lingering = Script::default().on("started", |probe, _| probe.lingers = true);
        let mut probes = vec![CREATE(under(&top), &lingering), RESTARTABLE(under(&top), &lingering)];
        probes.push(RESTARTABLE(under(&top).backoff(ONE_SECOND_EACH), &Script::default()));
        crash_and_settle(&probes[2]).await;
        top.stop();
        settle().await;
        assert!(has_ended(&top) && !probes.iter().any(Addr::connected));
        assert_eq!(lingering.count("stopped"), 2);
    });
}

#[test]
fn actor_ends_if_it_is_added_after_the_end() {
    paused(async {
        let top = Supervisor::builder().start();
        let child = top.child().start();
        for supervisor in [child, top] {
            supervisor.stop();
            supervisor.ended().await;
            for start in [CREATE, RESTARTABLE, SUPERVISE] {
                let script = Script::default();
                let probe = start(under(&supervisor), &script);
                assert_eq!(ping(&probe).await, CLOSED, "{}", script.take());
                assert_eq!(script.count("started"), script.count("stopped"));
            }
            supervisor.child().start().ended().await;
        }
    });
}

#[test]
fn member_without_a_factory_ends_when_its_group_restarts() {
    paused(async {
        let script = Script::default();
        let top = one_for_all();
        let session = under(&top).create(script.factory());
        let [room] = members(&top, &Script::default(), ["room"]);
        crash_and_settle(&room).await;
        assert_eq!(script.take(), "created started stopping stopped dropped");
        assert_eq!(ping(&session).await, CLOSED);
        assert_eq!(ping(&room).await, Ok(1));
    });
}

#[test]
fn group_continues_if_a_member_ends_by_itself() {
    paused(async {
        let script = Script::default();
        let top = one_for_all();
        let [stopped, dropped, stays] = members(&top, &script, ["a", "b", "c"]);
        let limited = under(&top).max_restarts(0).restartable(script.named("d").factory());
        let single = under(&top).create(script.named("e").factory());
        assert_eq!(ping(&stays).await, Ok(1));
        assert_eq!(stop(&stopped).await, Ok(1));
        drop(dropped);
        crash_and_settle(&limited).await;
        crash_and_settle(&single).await;
        assert_eq!(ping(&stays).await, Ok(2));

        script.take();
        crash_and_settle(&stays).await;
        assert_eq!(script.take(), "c.stopping c.stopped c.dropped c.created c.started");
    });
}

#[test]
fn group_restarts_and_ends_across_arbiters() {
    threaded(async {
        let script = Script::default();
        let top = one_for_all();
        let arbiters = [Arbiter::new(), Arbiter::new(), Arbiter::new()];
        let start = |arbiter: &Arbiter| under(&top).in_arbiter(&arbiter.handle()).restartable(script.factory());
        let probes = arbiters.each_ref().map(start);
        script.wait_for("started", 3).await;
        for (round, probe) in probes.iter().enumerate() {
            assert_eq!(crash(probe).await, CLOSED);
            script.wait_for("started", 6 + 3 * round).await;
        }
        top.stop();
        top.ended().await;
        assert_eq!(script.count("dropped"), 12);
        assert!(!probes.iter().any(Addr::connected));
        for arbiter in arbiters {
            arbiter.stop();
        }
    });
}

#[test]
fn members_end_with_the_arbiter_of_the_tree() {
    threaded(async {
        let script = Script::default();
        let arbiter = Arbiter::new();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        arbiter.spawn_fn(|| sender.send(one_for_all()).unwrap());
        let top = receiver.await.unwrap();
        let probe = under(&top).supervise(script.factory());
        assert_eq!(ping(&probe).await, Ok(1));
        arbiter.stop();
        top.ended().await;
        assert_eq!(script.take(), "created started stopping stopped dropped");
        assert_eq!(ping(&probe).await, CLOSED);
    });
}

#[test]
fn ended_waits_for_a_member_that_the_tree_has_never_heard_of() {
    threaded(async {
        let script = Script::default();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel();
        // The tree is started, but never runs.
        let thread = std::thread::spawn(move || {
            actix::System::new().block_on(async {
                sender.send(one_for_all()).unwrap();
                released.recv().unwrap();
            });
        });
        let top = receiver.await.unwrap();
        let probe = under(&top.child().start()).supervise(script.factory());
        assert_eq!(ping(&probe).await, Ok(1));
        release.send(()).unwrap();
        thread.join().unwrap();
        top.ended().await;
        assert_eq!(script.take(), "created started stopping stopped dropped");
    });
}
