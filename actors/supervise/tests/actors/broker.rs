//! `actix-broker` has no unsubscribe, and a subscription belongs to the address. So an actor that restarts must subscribe only once.

use actinic_supervise::{restartable, SpawnOptions};
use actix::prelude::*;
use actix_broker::{Broker, BrokerSubscribe, SystemBroker};

use crate::probe::*;

/// How often the probe gets one event after each of three panics.
async fn deliveries(probe: &Addr<Probe>, script: &Script) -> Vec<usize> {
    let mut counts = Vec::new();
    for _ in 0..3 {
        crash_and_settle(probe).await;
        script.take();
        Broker::<SystemBroker>::issue_async(Note("event"));
        settle().await;
        counts.push(script.count("event"));
    }
    counts
}

#[test]
fn subscription_in_started_adds_a_delivery_at_each_restart() {
    paused(async {
        let script = Script::default().on("started", |probe, ctx| probe.subscribe_system_async::<Note>(ctx));
        let probe = restartable(script.factory());
        assert_eq!(deliveries(&probe, &script).await, [2, 3, 4]);
    });
}

#[test]
fn subscription_by_the_first_state_delivers_once() {
    for subscribe in [Probe::subscribe_system_async::<Note>, Probe::subscribe_system_sync::<Note>] {
        paused(async {
            let script = Script::default();
            let mut new_probe = script.factory();
            let mut is_first = true;
            let probe = restartable(move |ctx| {
                let probe = new_probe(ctx);
                if std::mem::take(&mut is_first) {
                    subscribe(&probe, ctx);
                }
                probe
            });
            assert_eq!(deliveries(&probe, &script).await, [1, 1, 1]);
        });
    }
}

#[test]
fn only_async_subscription_outlasts_a_failed_first_start() {
    // The request of `subscribe_system_sync` is dropped with its `ctx.wait`, and Actix skips a request that has no receiver.
    for (is_async, expected) in [(true, [1, 1, 1]), (false, [0, 0, 0])] {
        paused(async {
            let script = Script::default().failing("started", 1..2).on("created", move |probe, ctx| match probe.life {
                1 if is_async => probe.subscribe_system_async::<Note>(ctx),
                1 => probe.subscribe_system_sync::<Note>(ctx),
                _ => {}
            });
            let probe = restartable(script.factory());
            settle().await;
            assert_eq!(deliveries(&probe, &script).await, expected);
        });
    }
}

#[test]
fn subscription_outlasts_an_event_during_a_failed_restart() {
    paused(async {
        let script = Script::default().failing("started", 2..3).on("created", |probe, ctx| {
            if probe.life == 1 {
                probe.subscribe_system_async::<Note>(ctx);
            }
        });
        let probe = SpawnOptions::new().backoff(ONE_SECOND_EACH).restartable(script.factory());
        crash_and_settle(&probe).await;
        for _ in 0..2 {
            tokio::time::sleep(SECOND).await;
            Broker::<SystemBroker>::issue_async(Note("event"));
        }
        settle().await;
        assert_eq!(script.count("event"), 1, "only the event between the attempts is dropped");
    });
}
