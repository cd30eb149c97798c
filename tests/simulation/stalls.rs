//! A run without progress ends soon, and its report says what waits for what.

use std::future::pending;

use actinic::{prelude::*, simulation::Plan};
use actix::prelude::*;

#[remote(entity)]
struct Sleeper;

#[remote]
impl Sleeper {
    fn new(_key: u64) -> Self {
        Self
    }

    async fn wake_other(&mut self) {
        Self::of(2_u64).doze().await.unwrap();
    }

    async fn doze(&mut self) {
        pending::<()>().await;
    }

    fn greet(&self) {}
}

/// Its heartbeat would keep a run busy for two years.
struct Pulse;

impl Actor for Pulse {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(Duration::from_millis(100), |_, _| ());
    }
}

struct Porter;

impl Actor for Porter {
    type Context = Context<Self>;
}

#[derive(Message)]
#[rtype(result = "()")]
struct Ring;

impl Handler<Ring> for Porter {
    type Result = ();

    fn handle(&mut self, _ring: Ring, ctx: &mut Context<Self>) {
        ctx.wait(Sleeper::of(1_u64).wake_other().into_actor(self).map(|_, _, _| ()));
        Sleeper::of(1_u64).greet();
    }
}

#[test]
fn a_stalled_request_names_its_actor_and_its_calls() {
    let failure = Plan::default().replicas(1).check(|sim| async move {
        sim.heal().await;
        let program = sim.start(|| async { (actinic::start(Pulse), actinic::start(Porter)) });
        let ring_twice = async |actors: std::rc::Rc<(Addr<Pulse>, Addr<Porter>)>| {
            actors.1.send(Ring).await?;
            actors.1.send(Ring).await
        };
        program.request(ring_twice).await.map(drop)
    });
    let message = failure.unwrap_err().message;
    for part in [
        "nothing was stored, noted or answered",
        "on replica 1, a request has waited since 00:00:0",
        "Porter` is in `ctx.wait`",
        "Sleeper.wake_other` waits for its call `Sleeper.doze`",
        "Sleeper.greet` waits behind `Sleeper.wake_other`",
    ] {
        assert!(message.contains(part) && !message.contains("Pulse"), "{message}");
    }
}

#[test]
fn a_call_that_never_ends_is_named() {
    let failure = Plan::default().replicas(1).check(|sim| async move {
        sim.heal().await;
        sim.request(async { Sleeper::of(1_u64).doze().await }).await.map(drop)
    });
    let message = failure.unwrap_err().message;
    assert!(
        message.contains("still waits after two years") && message.contains("Sleeper.doze` has not ended"),
        "{message}"
    );
}

#[test]
fn a_spinning_task_ends_its_run() {
    let failure = Plan::default().replicas(1).check(|sim| async move {
        sim.heal().await;
        let spin = async {
            loop {
                tokio::task::yield_now().await;
            }
        };
        sim.request(async { tokio::spawn(spin).await }).await.map(drop)
    });
    assert!(failure.unwrap_err().message.contains("nothing was stored"));
}

#[actinic::test(seeds = 2, replicas = 1)]
async fn time_passes_in_a_loop_of_empty_sleeps(sim: actinic::simulation::Simulation) {
    sim.heal().await;
    let spin = || async {
        let end = tokio::time::Instant::now() + Duration::from_millis(50);
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(Duration::ZERO).await;
        }
    };
    let began = sim.elapsed();
    sim.request(spin()).await.unwrap();
    sim.start(spin).request(async |_| ()).await.unwrap();
    assert!(sim.elapsed() - began >= Duration::from_millis(100));
}
