//! Tests of message-style actors: plain Actix actors with their own messages.

use actinic::{message::AskError, prelude::*, spawn_actor, spawn_actor_with, SpawnOptions};
use actix::prelude::*;
use serde::{Deserialize, Serialize};

use crate::kit::{self, eventually, Gate};

mod crashes;
mod threads;

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
struct Add(i64);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
struct Later(i64);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Block(Gate);

struct Sum {
    value: i64,
    restarted: u32,
}

impl Actor for Sum {
    type Context = Context<Self>;
}

impl Supervised for Sum {
    fn restarting(&mut self, _ctx: &mut Context<Self>) {
        self.restarted += 1;
    }
}

#[remote_message]
impl Handler<Add> for Sum {
    type Result = i64;

    fn handle(&mut self, add: Add, _ctx: &mut Context<Self>) -> i64 {
        assert!(add.0 >= 0, "negative");
        self.value += add.0;
        self.value
    }
}

#[remote_message]
impl Handler<Later> for Sum {
    type Result = ResponseFuture<i64>;

    fn handle(&mut self, later: Later, _ctx: &mut Context<Self>) -> ResponseFuture<i64> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            later.0
        })
    }
}

#[remote_message]
impl Handler<Block> for Sum {
    type Result = ();

    fn handle(&mut self, block: Block, _ctx: &mut Context<Self>) {
        block.0.pass();
    }
}

fn sum() -> Sum {
    Sum { value: 100, restarted: 0 }
}

fn in_system<R>(body: impl std::future::Future<Output = R>) -> R {
    System::new().block_on(async { tokio::time::timeout(kit::PATIENCE, body).await.expect("in time") })
}

#[test]
fn a_plain_actix_actor_answers_send_try_send_and_do_send_in_order() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let actor = spawn_actor(sum).unwrap();
    in_system(async {
        actor.do_send(Add(1));
        actor.try_send(Add(2)).map_err(|(error, _)| error).unwrap();
        assert_eq!(actor.send(Add(3)).await.unwrap(), 106);
        assert_eq!(actor.send(Later(7)).await.unwrap(), 7);
    });
}

// Guarantee: A panic in a handler of a message-style actor reaches the caller. The state is rebuilt and the mailbox is kept.
// Also tested by `queued_messages_of_a_plain_actix_actor_survive_its_restart`.
#[test]
fn a_panic_in_an_actix_handler_reaches_its_caller_and_restarts() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let actor = spawn_actor(sum).unwrap();
    in_system(async {
        actor.send(Add(1)).await.unwrap();
        let error = actor.send(Add(-1)).await.unwrap_err();
        assert!(matches!(&error, AskError::Panicked { text, location, .. }
            if text == "negative" && location.contains("messages.rs")));
        assert_eq!(actor.send(Add(1)).await.unwrap(), 101);
        assert_eq!(actor.restarts(), 1);
    });
}

#[test]
fn queued_messages_of_a_plain_actix_actor_survive_its_restart() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let actor = spawn_actor(sum).unwrap();
    in_system(async {
        let gate = Gate::new();
        let blocked = actor.send(Block(gate));
        let bad = actor.send(Add(-1));
        let good = actor.send(Add(5));
        gate.open();
        let (blocked, bad, good) = futures::join!(blocked, bad, good);
        blocked.unwrap();
        assert!(matches!(bad, Err(AskError::Panicked { .. })));
        assert_eq!(good.unwrap(), 105);
    });
}

#[test]
fn a_plain_actix_actor_over_its_restart_limit_is_dead() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let actor = spawn_actor_with(SpawnOptions::new().max_restarts(0), sum).unwrap();
    in_system(async {
        assert!(matches!(actor.send(Add(-1)).await, Err(AskError::Panicked { .. })));
        assert!(matches!(actor.send(Add(1)).await, Err(AskError::Gone { .. })));
    });
}

#[test]
fn an_actix_actor_with_its_own_thread_may_block() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let blocking = spawn_actor_with(SpawnOptions::new().own_thread(), sum).unwrap();
    let others: Vec<_> = (0..4).map(|_| spawn_actor(sum).unwrap()).collect();
    in_system(async {
        let gate = Gate::new();
        blocking.do_send(Block(gate));
        for other in &others {
            assert_eq!(other.send(Add(1)).await.unwrap(), 101);
        }
        gate.open();
        assert_eq!(blocking.send(Add(1)).await.unwrap(), 101);
    });
}

#[test]
fn a_full_mailbox_of_a_plain_actix_actor_returns_the_message() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let actor = spawn_actor_with(SpawnOptions::new().own_thread().mailbox(1), sum).unwrap();
    let gate = Gate::new();
    actor.do_send(Block(gate));
    let mut refused = None;
    for n in 0..1_000 {
        if let Err(error) = actor.try_send(Add(n)) {
            refused = Some((n, error));
            break;
        }
    }
    let (n, (error, message)) = refused.expect("the mailbox has a bound");
    assert!(matches!(error, AskError::Full { .. }));
    assert_eq!(message.0, n);
    gate.open();
}

struct Count(Gate);

impl Actor for Count {
    type Context = Context<Self>;
}

impl Supervised for Count {}

#[remote_message]
impl Handler<Add> for Count {
    type Result = i64;

    fn handle(&mut self, add: Add, _ctx: &mut Context<Self>) -> i64 {
        self.0.arrive();
        add.0
    }
}

#[test]
fn all_messages_are_handled_after_the_last_reference_is_dropped() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let gate = Gate::new();
    let actor = spawn_actor(move || Count(gate)).unwrap();
    for n in 0..10_000 {
        actor.do_send(Add(n));
    }
    drop(actor);
    gate.wait_for(10_000);
}
