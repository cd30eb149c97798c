//! The example `tcp_chat` of `actinic-supervise`, unchanged, with connections in memory.

#[path = "../../actors/supervise/examples/tcp_chat/chat.rs"]
#[expect(dead_code, reason = "a simulation has no listener")]
mod example;

use std::{rc::Rc, time::Duration};

use actinic::{
    create as start_session, restartable as start_room,
    simulation::{Program, Simulation},
};
use actix::Addr;
use futures::{future::join_all, SinkExt, StreamExt};
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Framed, LinesCodec};

use self::example::{Request, Room};

/// Says a line until it hears it. A restarted room may have lost it.
async fn visit(room: Rc<Addr<Room>>, name: String, first_line: &'static str) -> Result<(), &'static str> {
    let (client, server) = tokio::io::duplex(4_096);
    example::connect(name.clone(), server, (*room).clone());
    let mut lines = Framed::new(client, LinesCodec::new());
    lines.send(first_line).await.map_err(|_| "closed")?;
    let echo = format!("{name}: hello");
    loop {
        lines.send("hello").await.map_err(|_| "closed")?;
        while let Ok(line) = timeout(Duration::from_secs(1), lines.next()).await {
            if line.ok_or("closed")?.is_ok_and(|line| line == echo) {
                return Ok(());
            }
        }
    }
}

/// Its first connection may send a line that makes its session or the room panic.
async fn play_guest(sim: &Simulation, chat: &Program<Addr<Room>>, name: String) {
    for _ in 0..3 {
        sleep(Duration::from_millis(sim.random(0..1_000))).await;
        let mut first_line = Some(["hi", "/me waves", "/me", "/roll 0"][sim.random(0..4) as usize]);
        chat.until_ok(|room| visit(room, name.clone(), first_line.take().unwrap_or("hi"))).await;
    }
}

#[actinic::test(seeds = 100, ordinary_days = true)]
async fn each_guest_is_heard_and_no_session_stays_in_a_room(sim: Simulation) {
    sim.expect_panics("index out of bounds");
    sim.expect_panics("empty range");
    let chat = sim.start(|| async { example::open_room() });
    join_all((0..5).map(|guest| play_guest(&sim, &chat, format!("guest{guest}")))).await;
    sim.heal().await;
    sleep(Duration::from_secs(1)).await;
    for _ in 0..20 {
        assert_eq!(chat.until_ok(|room| room.send(Request::Count)).await, 0);
    }
}
