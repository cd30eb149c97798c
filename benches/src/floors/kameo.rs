//! kameo as a peer: `ask` and the memory of actors, measured from inside the tokio runtime that runs the actors.

use std::convert::Infallible;
use std::time::Instant;

use kameo::actor::{Actor, ActorRef, Spawn};
use kameo::mailbox;
use kameo::message::{Context, Message};

use super::resident_each;
use crate::row::{Ctx, Outcome, Reference, Unit};

const ASKS: usize = 200_000;
const ASKS_AT_ONCE: usize = 1_000;
const ACTORS: usize = 50_000;

/// One message and its answer at a time.
pub(crate) static ASK: Reference = Reference { name: "kameo ask", unit: Unit::Seconds, measure: ask };

/// A thousand messages before the first answer is awaited.
pub(crate) static ASK_BATCHES: Reference =
    Reference { name: "kameo ask, 1,000 at once", unit: Unit::PerSecond, measure: ask_batches };

/// The memory of an idle actor.
pub(crate) static ACTOR_BYTES: Reference =
    Reference { name: "memory of an idle kameo actor", unit: Unit::Bytes, measure: actor_bytes };

struct Echo;

impl Actor for Echo {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(args: Self, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(args)
    }
}

struct Ping;

impl Message<Ping> for Echo {
    type Reply = ();

    async fn handle(&mut self, _: Ping, _: &mut Context<Self, ()>) {}
}

fn spawn() -> ActorRef<Echo> {
    Echo::spawn_with_mailbox(Echo, mailbox::unbounded())
}

fn ask(ctx: &mut Ctx) -> Outcome<f64> {
    let asks = ctx.size(ASKS);
    ctx.within_tokio(async move {
        let echo = spawn();
        let start = Instant::now();
        for _ in 0..asks {
            echo.ask(Ping).await?;
        }
        Ok(start.elapsed().as_secs_f64() / asks as f64)
    })
}

fn ask_batches(ctx: &mut Ctx) -> Outcome<f64> {
    let batches = ctx.size(ASKS).div_ceil(ASKS_AT_ONCE);
    ctx.within_tokio(async move {
        let echo = spawn();
        let start = Instant::now();
        for _ in 0..batches {
            let mut pending = Vec::with_capacity(ASKS_AT_ONCE);
            for _ in 0..ASKS_AT_ONCE {
                let reply = echo.ask(Ping).enqueue().await?;
                pending.push(reply);
            }
            for reply in pending {
                reply.await?;
            }
        }
        Ok((batches * ASKS_AT_ONCE) as f64 / start.elapsed().as_secs_f64())
    })
}

async fn created(count: usize) -> Outcome<Vec<ActorRef<Echo>>> {
    let actors: Vec<ActorRef<Echo>> = (0..count).map(|_| spawn()).collect();
    for actor in &actors {
        actor.ask(Ping).await?;
    }
    Ok(actors)
}

fn actor_bytes(ctx: &mut Ctx) -> Outcome<f64> {
    let count = ctx.size(ACTORS);
    resident_each(count, || ctx.within_tokio(created(count)))
}
