//! Actix as a peer: messages to an actor on the same arbiter, and on another arbiter.
//!
//! Each run has its own Actix system on a new thread, because a system belongs to the thread that started it.

use std::future::Future;
use std::time::Instant;

use actix::{Actor, Addr, Arbiter, Context, Handler, Message, System};

use crate::row::{Ctx, Outcome, Reference, Unit};

const ROUND_TRIPS_OTHER: usize = 5_000;
const ROUND_TRIPS_SAME: usize = 100_000;

/// One message and its answer at a time, to another arbiter. Two threads wake up.
pub(crate) static ROUND_TRIP_OTHER: Reference =
    Reference { name: "actix send to another arbiter", unit: Unit::Seconds, measure: round_trip_other };

/// One message and its answer at a time, on the same arbiter.
pub(crate) static ROUND_TRIP_SAME: Reference =
    Reference { name: "actix send on the same arbiter", unit: Unit::Seconds, measure: round_trip_same };

struct Echo;

impl Actor for Echo {
    type Context = Context<Self>;
}

#[derive(Message)]
#[rtype(result = "()")]
struct Ping;

impl Handler<Ping> for Echo {
    type Result = ();

    fn handle(&mut self, _: Ping, _: &mut Self::Context) {}
}

/// Runs the future as the only work of a new system on a new thread.
fn in_system<F: Future<Output = Outcome<f64>>>(work: impl FnOnce() -> F + Send) -> Outcome<f64> {
    let run = || System::new().block_on(async { work().await });
    match std::thread::scope(|scope| scope.spawn(run).join()) {
        Ok(figure) => figure,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

async fn round_trips(echo: &Addr<Echo>, count: usize) -> Outcome<f64> {
    let start = Instant::now();
    for _ in 0..count {
        echo.send(Ping).await?;
    }
    Ok(start.elapsed().as_secs_f64() / count as f64)
}

fn round_trip_other(ctx: &mut Ctx) -> Outcome<f64> {
    let count = ctx.size(ROUND_TRIPS_OTHER);
    in_system(|| async move {
        let arbiter = Arbiter::new();
        let echo = Echo::start_in_arbiter(&arbiter.handle(), |_| Echo);
        let seconds = round_trips(&echo, count).await;
        arbiter.stop();
        seconds
    })
}

fn round_trip_same(ctx: &mut Ctx) -> Outcome<f64> {
    let count = ctx.size(ROUND_TRIPS_SAME);
    in_system(|| async move { round_trips(&Echo.start(), count).await })
}
