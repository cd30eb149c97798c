//! Tests of message-style actors that panic, in all places.

use std::time::Duration;

use actinic::{message::AskError, prelude::*, spawn_actor_with, supervision::Backoff, ActorRef, SpawnOptions};
use actix::prelude::*;
use serde::{Deserialize, Serialize};

use super::{eventually, in_system, kit::Gate};

const SOON: Duration = Duration::from_millis(1);

/// Records `started` and `dropped`, and ticks every millisecond.
struct Frail {
    gate: Gate,
    fails_at_start: bool,
}

impl Actor for Frail {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.gate.note("started");
        assert!(!self.fails_at_start, "at the start");
        ctx.run_interval(SOON, |this, _| this.gate.arrive());
    }
}

impl Supervised for Frail {}

impl Drop for Frail {
    fn drop(&mut self) {
        self.gate.note("dropped");
    }
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u32")]
struct Ping;

#[remote_message]
impl Handler<Ping> for Frail {
    type Result = u32;

    fn handle(&mut self, _: Ping, _ctx: &mut Context<Self>) -> u32 {
        1
    }
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u32")]
struct InFuture;

#[remote_message]
impl Handler<InFuture> for Frail {
    type Result = ResponseFuture<u32>;

    fn handle(&mut self, _: InFuture, _ctx: &mut Context<Self>) -> ResponseFuture<u32> {
        Box::pin(async {
            tokio::task::yield_now().await;
            panic!("in the future")
        })
    }
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u32")]
struct InActFuture;

#[remote_message]
impl Handler<InActFuture> for Frail {
    type Result = ResponseActFuture<Self, u32>;

    fn handle(&mut self, _: InActFuture, _ctx: &mut Context<Self>) -> ResponseActFuture<Self, u32> {
        Box::pin(tokio::task::yield_now().into_actor(self).map(|(), _, _| panic!("in the future")))
    }
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u32")]
struct InAtomic;

#[remote_message]
impl Handler<InAtomic> for Frail {
    type Result = AtomicResponse<Self, u32>;

    fn handle(&mut self, _: InAtomic, _ctx: &mut Context<Self>) -> AtomicResponse<Self, u32> {
        AtomicResponse::new(Box::pin(tokio::task::yield_now().into_actor(self).map(|(), _, _| panic!("in the future"))))
    }
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
enum Later {
    Once,
    Interval,
    Stream,
    Stop,
}

impl StreamHandler<u32> for Frail {
    fn handle(&mut self, _: u32, _ctx: &mut Context<Self>) {
        panic!("in the stream");
    }
}

#[remote_message]
impl Handler<Later> for Frail {
    type Result = ();

    fn handle(&mut self, later: Later, ctx: &mut Context<Self>) {
        match later {
            Later::Once => drop(ctx.run_later(SOON, |_, _| panic!("later"))),
            Later::Interval => drop(ctx.run_interval(SOON, |_, _| panic!("later"))),
            Later::Stream => drop(ctx.add_stream(futures::stream::iter([1]))),
            Later::Stop => ctx.stop(),
        }
    }
}

fn frail(options: SpawnOptions) -> (ActorRef<Frail>, Gate) {
    let gate = Gate::new();
    let actor = spawn_actor_with(options, move || Frail { gate, fails_at_start: false }).unwrap();
    (actor, gate)
}

fn assert_panicked(error: &AskError) {
    assert!(error.to_string().contains("in the future") && !error.is_safe_to_retry(), "{error}");
}

// Guarantee: The same holds for a panic in a response future, a timer, a stream or `started`. When the restart limit is exceeded, state
// and timers are dropped.
// Also tested by `a_panic_in_a_timer_or_stream_restarts_a_message_style_actor`,
// `a_message_style_actor_over_its_restart_limit_drops_its_state_and_timers`.
#[test]
fn a_panic_in_a_response_future_reaches_its_caller_and_restarts_the_actor() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let (actor, gate) = frail(SpawnOptions::new());
    in_system(async {
        for lives in 1..=3 {
            match lives {
                1 => assert_panicked(&actor.send(InFuture).await.unwrap_err()),
                2 => assert_panicked(&actor.send(InActFuture).await.unwrap_err()),
                _ => assert_panicked(&actor.send(InAtomic).await.unwrap_err()),
            }
            assert_eq!(actor.send(Ping).await.unwrap(), 1);
            eventually("it is restarted", || actor.restarts() == lives);
        }
        let lives = ["started", "dropped"].repeat(3);
        assert_eq!(gate.wait_for_log(7)[..6], lives);
    });
}

#[test]
fn a_panic_in_a_timer_or_stream_restarts_a_message_style_actor() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let (actor, gate) = frail(SpawnOptions::new());
    for (number, later) in [Later::Once, Later::Interval, Later::Stream].into_iter().enumerate() {
        actor.do_send(later);
        gate.wait_for_log(2 * number + 3);
        in_system(async { assert_eq!(actor.send(Ping).await.unwrap(), 1) });
    }
    assert_eq!(actor.restarts(), 3);
}

#[test]
fn a_message_style_actor_over_its_restart_limit_drops_its_state_and_timers() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let (actor, gate) = frail(SpawnOptions::new().max_restarts(1));
    gate.wait_for(1);
    actor.do_send(Later::Once);
    gate.wait_for_log(3);
    actor.do_send(Later::Once);
    assert_eq!(gate.wait_for_log(4), ["started", "dropped", "started", "dropped"]);
    eventually("its mailbox is closed", || !actor.address().unwrap().connected());
    let error = in_system(actor.send(Ping)).unwrap_err();
    assert!(matches!(error, AskError::Gone { .. }) && error.is_safe_to_retry());
}

// Guarantee: A message-style actor that stops its context has ended. If it has its own thread, the thread ends, too.
// Also tested by `the_thread_of_an_actor_ends_with_it`.
#[test]
fn a_message_style_actor_that_stops_its_context_has_ended() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let (actor, gate) = frail(SpawnOptions::new());
    actor.do_send(Later::Stop);
    assert_eq!(gate.wait_for_log(2), ["started", "dropped"]);
    assert!(matches!(in_system(actor.send(Ping)), Err(AskError::Gone { .. })));
    assert_eq!(actor.restarts(), 0);
}

#[test]
fn an_actor_that_always_fails_at_its_start_is_slowed() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let gate = Gate::new();
    let began = std::time::Instant::now();
    let options = SpawnOptions::new().backoff(Backoff { first: Duration::from_millis(20), ..Backoff::default() });
    let actor = spawn_actor_with(options, move || Frail { gate, fails_at_start: true }).unwrap();
    gate.wait_for_log(2 * 4);
    // 20, 40 and 80 ms, with a jitter of a tenth. A life that is slow enough to reset the back-off takes longer than these.
    assert!(began.elapsed() >= Duration::from_millis(126));
    // No call can reach it, so it does not restart.
    drop(actor);
}

/// Answers with a future. The handler panics for `true`.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Deferred(bool);

#[remote_message]
impl Handler<Deferred> for Frail {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, Deferred(panics): Deferred, _ctx: &mut Context<Self>) -> ResponseFuture<()> {
        assert!(!panics, "as requested");
        Box::pin(async {})
    }
}

#[test]
fn a_backlog_with_bad_messages_does_not_raise_the_back_off() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let (actor, _gate) = frail(SpawnOptions::new());
    for number in 0..400 {
        actor.do_send(Deferred(number % 10 == 7));
    }
    eventually("all bad messages are handled", || actor.restarts() == 40);
}
