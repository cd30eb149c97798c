//! A chat with rooms, which shows exactly the connected users while replicas are added, drained and killed.
//!
//! ```sh
//! cargo build --example chat
//! export ACTINIC_STORAGE=folder:chat-data ACTINIC_SECRET=$(openssl rand -hex 16)
//! for n in 1 2 3; do ACTINIC_LISTEN=127.0.0.1:740$n target/debug/examples/chat 127.0.0.1:808$n & done
//! ```
//!
//! Open the addresses that the replicas print. The chat has no login: any visitor can use any name.

mod room;

use std::{
    future::ready,
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
};

use actinic::{
    prelude::*,
    service::ReplicaId,
    web::{self, Requests, Socket},
};
use actix_web::{
    error::ErrorBadRequest,
    web::{get, Html, Payload, Query},
    App, HttpRequest, HttpResponse, HttpServer,
};
use futures::StreamExt;

use crate::room::{Event, Room, Session};

const NAME_CHARS_MAX: usize = 40;
/// The time in which a client must answer a ping, and take a message.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(serde::Deserialize)]
struct Visit {
    room: String,
    user: String,
}

fn is_valid_name(name: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&name.chars().count())
}

async fn connect(
    request: HttpRequest,
    payload: Payload,
    visit: Query<Visit>,
    rt: Runtime,
) -> actix_web::Result<HttpResponse> {
    static SESSIONS: AtomicU64 = AtomicU64::new(0);
    let Visit { room, user } = visit.into_inner();
    if !is_valid_name(&room) || !is_valid_name(&user) {
        return Err(ErrorBadRequest(format!("a name has 1 to {NAME_CHARS_MAX} characters")));
    }
    let number = SESSIONS.fetch_add(1, Ordering::Relaxed);
    let session = Session { replica: ReplicaId::of(&rt), number };
    let topic = room::events(&room);
    let end = topic.end().await?;
    let events = topic.replay(end)?;
    // The room drops the sessions of a frozen replica. Their sockets must close then, so that the pages connect again.
    let events = events.take_while(move |event| {
        let is_dropped = matches!(event, Ok(Event::Dropped(sessions)) if sessions.contains(&session));
        ready(!is_dropped)
    });
    let events = events.filter(|event| ready(!matches!(event, Ok(Event::Dropped(_)))));
    let room_on_open = Room::of(&*room);
    let room_on_text = Room::of(&*room);
    let room_on_close = Room::of(&*room);
    let author = user.clone();
    Socket::new()
        .patience(PATIENCE)
        .on_open(async move || until_done(|| room_on_open.join(session, user.clone())).await)
        .on_text(move |text| {
            let said = room_on_text.say(author.clone(), text);
            async {
                if let Err(error) = said.await {
                    eprintln!("a text may be lost: {error}");
                }
            }
        })
        .on_close(async move |_why| until_done(|| room_on_close.leave(session)).await)
        .accept(&request, payload, events)
}

/// Repeats a call while the database is down.
async fn until_done(call: impl Fn() -> ObjectRef<()>) {
    while let Err(error) = call().await {
        eprintln!("a change of presence is repeated: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[actix_web::main]
async fn main() -> actinic::Result<ExitCode> {
    let stop = web::termination();
    let rt = Runtime::init()?;
    let requests = Requests::new(&rt);
    let app = move || {
        App::new()
            .wrap(requests.clone())
            .route("/", get().to(async || Html::new(include_str!("page.html"))))
            .route("/socket", get().to(connect))
            .route("/ready", get().to(web::ready))
    };
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".to_owned());
    let server = HttpServer::new(app).disable_signals().bind(address)?;
    println!("http://{}", server.addrs()[0]);
    let is_drained = web::serve(server.run(), rt, stop, Duration::from_secs(30)).await?;
    Ok(if is_drained { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
