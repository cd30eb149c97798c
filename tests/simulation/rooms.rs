//! The durable room of the example `chat`, with a plain session actor for each connection.

#[path = "../../examples/chat/room.rs"]
mod room;

use std::collections::BTreeSet;

use actinic::{prelude::*, service::ReplicaId, simulation::Simulation, topic::TopicError};
use actix::prelude::*;
use futures::future::join_all;
use tokio::{sync::mpsc, time::sleep};

use self::room::{Event, Room, Session};

const ROOM: &str = "lobby";
const USERS: u64 = 3;

/// Passes the texts of the room to its client, and leaves the room when the client has gone.
struct Connection {
    session: Session,
    client: mpsc::UnboundedSender<String>,
}

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let client = self.client.clone();
        ctx.spawn(async move { client.closed().await }.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        let session = self.session;
        actix::spawn(async move {
            while Room::of(ROOM).leave(session).await.is_err() {
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
}

impl StreamHandler<Result<Event, TopicError>> for Connection {
    fn handle(&mut self, event: Result<Event, TopicError>, _ctx: &mut Context<Self>) {
        if let Ok(Event::Said { text, .. }) = event {
            let _ = self.client.send(text);
        }
    }
}

/// Joins, says a text, and leaves when it has heard that.
async fn visit(number: u64, user: String) -> anyhow::Result<()> {
    let session = Session { replica: ReplicaId::of(&Runtime::current()?), number };
    let topic = room::events(ROOM);
    let events = topic.replay(topic.end().await?)?;
    let (client, mut heard) = mpsc::unbounded_channel();
    actinic::create(|ctx| {
        ctx.add_stream(events);
        Connection { session, client }
    });
    Room::of(ROOM).join(session, user.clone()).await?;
    let text = format!("text {number}");
    Room::of(ROOM).say(user, text.clone()).await?;
    while heard.recv().await.ok_or(anyhow::anyhow!("the session has ended"))? != text {}
    Ok(())
}

async fn last_presence() -> anyhow::Result<BTreeSet<String>> {
    let topic = room::events(ROOM);
    let count = topic.end().await?;
    let mut events = topic.replay(0)?;
    let mut present = None;
    for _ in 0..count {
        if let Some(Event::Present(users)) = futures::StreamExt::next(&mut events).await.transpose()? {
            present = Some(users);
        }
    }
    Ok(present.expect("a user has joined"))
}

#[actinic::test(seeds = 60, ordinary_days = true)]
async fn each_user_hears_its_text_and_the_room_ends_empty(sim: Simulation) {
    let chat = sim.start(|| async {});
    let play_user = async |user: u64| {
        for _ in 0..2 {
            sleep(Duration::from_millis(sim.random(0..500))).await;
            chat.until_ok(|_| visit(sim.random(0..u64::MAX), format!("user{user}"))).await;
        }
    };
    join_all((0..USERS).map(play_user)).await;
    sim.heal().await;
    // The next sweep is due by the wall clock, which may have stepped back.
    sleep(Duration::from_secs(86_400)).await;
    assert_eq!(sim.until_ok(last_presence).await, BTreeSet::new());
}
