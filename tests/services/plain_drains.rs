//! A drain includes the last calls of Actix code: of hosted actors, of WebSocket actors, and of hooks that need the thread of `main`.

mod sessions;

use std::{collections::BTreeSet, net::SocketAddr, path::Path, sync::Arc};

use actinic::{
    prelude::*,
    topic::{Topic, TopicError},
};
use actix::{
    Actor, ActorContext, Addr, AsyncContext, Context, Handler, Message, Running, StreamHandler, Supervised, System,
};
use actix_web::{dev::Server, web, App, HttpRequest, HttpServer};
use actix_web_actors::ws;
use futures::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::{in_folder, processes::PATIENCE};

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Lobby {
    present: BTreeSet<String>,
    left: Vec<(String, u32)>,
}

#[remote]
impl Lobby {
    fn new(_name: String) -> Self {
        Self { present: BTreeSet::new(), left: Vec::new() }
    }

    fn join(&mut self, user: String) {
        self.present.insert(user);
    }

    fn leave(&mut self, user: String, messages: u32) {
        self.present.remove(&user);
        self.left.push((user, messages));
    }

    fn present(&self) -> usize {
        self.present.len()
    }

    fn left(&self) -> Vec<(String, u32)> {
        self.left.clone()
    }
}

fn lobby() -> LobbyHandle {
    Lobby::of("lobby")
}

async fn until_present(count: usize) {
    let arrived = async { while lobby().present().await.unwrap() != count {} };
    tokio::time::timeout(PATIENCE, arrived).await.unwrap();
}

/// Opens the folder again, as after a restart.
fn assert_all_have_left(folder: &Path, count: usize, messages: u32) {
    let rt = in_folder(folder);
    let left = rt.get(lobby().left()).unwrap();
    assert_eq!(rt.get(lobby().present()).unwrap(), 0, "{left:?}");
    assert_eq!(left.len(), count);
    assert!(left.iter().all(|(_, handled)| *handled == messages), "{left:?}");
}

struct Session {
    user: &'static str,
    messages: u32,
}

impl Actor for Session {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        lobby().join(self.user);
        // Its calls alone would keep the runtime from being idle.
        ctx.run_interval(Duration::from_millis(1), |_, _| drop(lobby().present()));
    }

    fn stopping(&mut self, _ctx: &mut Context<Self>) -> Running {
        lobby().leave(self.user, self.messages);
        Running::Stop
    }
}

impl Supervised for Session {}

#[derive(Message)]
#[rtype(result = "()")]
struct Count;

impl Handler<Count> for Session {
    type Result = ();

    fn handle(&mut self, Count: Count, _ctx: &mut Context<Self>) {
        self.messages += 1;
    }
}

/// A session of each kind of start, with 3,000 waiting messages.
async fn busy_sessions() -> [Addr<Session>; 3] {
    let sessions = [
        actinic::start(Session { user: "start", messages: 0 }),
        actinic::restartable(|_| Session { user: "restartable", messages: 0 }),
        actinic::supervise(|_| Session { user: "supervise", messages: 0 }).unwrap(),
    ];
    until_present(3).await;
    for session in &sessions {
        for _ in 0..3_000 {
            session.do_send(Count);
        }
    }
    sessions
}

// Guarantee: The calls of a plain Actix actor's `stopping` take effect in a drain.
// Also tested by `a_call_from_stopping_takes_effect_in_a_blocking_drain`, `websocket_actors_leave_after_a_panic_and_in_a_drain`.
#[test]
fn a_call_from_stopping_takes_effect_in_an_awaited_drain() {
    let folder = tempfile::tempdir().unwrap();
    System::new().block_on(async {
        let rt = in_folder(folder.path());
        let _sessions = busy_sessions().await;
        assert!(rt.drain_async(PATIENCE).await);
    });
    assert_all_have_left(folder.path(), 3, 3_000);
}

#[test]
fn a_call_from_stopping_takes_effect_in_a_blocking_drain() {
    let folder = tempfile::tempdir().unwrap();
    System::new().block_on(async {
        let rt = in_folder(folder.path());
        let _sessions = busy_sessions().await;
        assert!(rt.drain(PATIENCE));
    });
    assert_all_have_left(folder.path(), 3, 3_000);
}

/// An unchanged actor of `actix-web-actors`. It reads a topic, unless its user is `quiet`.
struct Socket {
    user: String,
}

impl Actor for Socket {
    type Context = ws::WebsocketContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.user == "quiet" {
            actinic::stop_at_drain(ctx);
        } else {
            ctx.add_stream(Topic::<String>::new("news").subscribe().unwrap());
        }
        lobby().join(self.user.clone());
    }

    fn stopping(&mut self, _ctx: &mut Self::Context) -> Running {
        lobby().leave(self.user.clone(), 0);
        Running::Stop
    }
}

impl StreamHandler<Result<String, TopicError>> for Socket {
    fn handle(&mut self, news: Result<String, TopicError>, ctx: &mut Self::Context) {
        ctx.text(news.unwrap());
    }
}

impl StreamHandler<Result<ws::Message, ws::ProtocolError>> for Socket {
    fn handle(&mut self, message: Result<ws::Message, ws::ProtocolError>, ctx: &mut Self::Context) {
        match message {
            Ok(ws::Message::Text(text)) => assert_ne!(text, "panic"),
            _ => ctx.stop(),
        }
    }
}

fn socket_server() -> (Server, SocketAddr) {
    let connect = |request: HttpRequest, user: web::Path<String>, payload: web::Payload| async move {
        ws::start(Socket { user: user.into_inner() }, &request, payload)
    };
    let app = move || App::new().route("/{user}", web::get().to(connect));
    let server = HttpServer::new(app).workers(2).disable_signals().bind("127.0.0.1:0").unwrap();
    let address = server.addrs()[0];
    (server.run(), address)
}

#[test]
fn websocket_actors_leave_after_a_panic_and_in_a_drain() {
    let folder = tempfile::tempdir().unwrap();
    System::new().block_on(async {
        let rt = in_folder(folder.path());
        let (server, address) = socket_server();
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = actix::spawn(actinic::web::serve(server, rt, async { drop(stopped.await) }, PATIENCE));
        let mut clients = Vec::new();
        for user in ["ada", "bob", "quiet", "faulty"] {
            let request = awc::Client::builder().timeout(PATIENCE).finish().ws(format!("ws://{address}/{user}"));
            clients.push(request.connect().await.unwrap().1);
        }
        until_present(4).await;

        clients[3].send(ws::Message::Text("panic".into())).await.unwrap();
        until_present(3).await;
        Topic::<String>::new("news").publish("hello".to_owned());
        assert_eq!(clients[0].next().await.unwrap().unwrap(), ws::Frame::Text("hello".into()));

        drop(stop);
        assert!(serving.await.unwrap().unwrap());
    });
    assert_all_have_left(folder.path(), 4, 0);
}

/// As a pooled HTTP client: a task on the thread of `main` carries each request.
struct Connection(mpsc::UnboundedSender<(u32, oneshot::Sender<()>)>);

#[remote(entity)]
struct Buffer {
    unsent: u32,
}

#[remote]
impl Buffer {
    fn new(_key: u32) -> Self {
        Self { unsent: 0 }
    }

    fn add(&mut self) {
        self.unsent += 1;
    }

    #[hook]
    async fn stopping(&mut self) {
        let (sender, sent) = oneshot::channel();
        actinic::dependency::<Connection>().unwrap().0.send((self.unsent, sender)).unwrap();
        sent.await.unwrap();
    }
}

#[actix::test]
async fn an_awaited_drain_lets_a_hook_use_the_thread_of_main() {
    let (sender, mut requests) = mpsc::unbounded_channel::<(u32, oneshot::Sender<()>)>();
    let flushed = actix::spawn(async move {
        let (count, done) = requests.recv().await.unwrap();
        done.send(()).unwrap();
        count
    });
    let rt = Runtime::builder().storage("control-store").provide(Arc::new(Connection(sender))).init().unwrap();
    Buffer::of(1_u32).add().await.unwrap();
    assert!(rt.drain_async(PATIENCE).await);
    assert_eq!(flushed.await.unwrap(), 1);
}
