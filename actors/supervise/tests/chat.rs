//! The chat of `examples/tcp_chat` with 1,000 clients, and as a control with the starts of bare Actix.
#![allow(clippy::unwrap_used)]

#[path = "../examples/tcp_chat/chat.rs"]
mod chat;

use std::{
    cell::{Cell, RefCell},
    future::Future,
    net::SocketAddr,
    time::Duration,
};

use actix::prelude::*;
use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::{Framed, LinesCodec};

use self::chat::{Request, Room, Session};

const WAVES: usize = 10;
/// Together with one client that makes the room panic, a wave has 100 clients.
const TALKERS: usize = 69;
const CRASHERS: usize = 15;
const QUITTERS: usize = 15;

thread_local! {
    static IS_BARE: Cell<bool> = const { Cell::new(false) };
    static ROOM_STATES: Cell<usize> = const { Cell::new(0) };
    /// These addresses would keep a session alive that restarts.
    static SESSIONS: RefCell<Vec<Addr<Session>>> = const { RefCell::new(Vec::new()) };
}

fn start_room(factory: fn(&mut Context<Room>) -> Room) -> Addr<Room> {
    if IS_BARE.get() {
        return Room::create(factory);
    }
    actinic_supervise::restartable(move |ctx| {
        ROOM_STATES.set(ROOM_STATES.get() + 1);
        factory(ctx)
    })
}

fn start_session(create: impl FnOnce(&mut Context<Session>) -> Session) {
    let session = if IS_BARE.get() { Session::create(create) } else { actinic_supervise::create(create) };
    SESSIONS.with_borrow_mut(|sessions| sessions.push(session));
}

/// Runs one test at a time, since the descriptors belong to the process.
fn with_chat<F: Future<Output = ()>>(is_bare: bool, test: impl FnOnce(SocketAddr, Addr<Room>) -> F) {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    // Otherwise each panic is reported on the error output.
    log::set_max_level(log::LevelFilter::Error);
    IS_BARE.set(is_bare);
    SESSIONS.take();
    System::new().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let room = chat::open_room();
        actix::spawn(chat::serve(listener, room.clone()));
        tokio::time::timeout(Duration::from_secs(50), test(address, room)).await.unwrap();
    });
}

fn open_descriptors() -> usize {
    std::fs::read_dir("/dev/fd").unwrap().count()
}

async fn all_sessions_end() {
    while SESSIONS.with_borrow(|sessions| sessions.iter().any(Addr::connected)) {
        tokio::task::yield_now().await;
    }
}

struct Client {
    name: String,
    lines: Framed<TcpStream, LinesCodec>,
}

impl Client {
    async fn connect(address: SocketAddr) -> Self {
        let mut lines = Framed::new(TcpStream::connect(address).await.unwrap(), LinesCodec::new());
        let welcome = lines.next().await.unwrap().unwrap();
        Self { name: welcome.strip_prefix("* welcome, ").unwrap().to_owned(), lines }
    }

    async fn say(&mut self, line: &str) {
        self.lines.send(line).await.unwrap();
    }

    /// Checks the next lines, in any order.
    async fn receive(&mut self, mut expected: Vec<String>) {
        let mut found = Vec::new();
        for _ in &expected {
            found.push(self.lines.next().await.unwrap().unwrap());
        }
        found.sort();
        expected.sort();
        assert_eq!(found, expected, "the lines of {}", self.name);
    }

    /// Skips all lines until the server closes or resets the connection.
    async fn closed(&mut self) {
        while let Some(Ok(_)) = self.lines.next().await {}
    }
}

async fn connect(count: usize, address: SocketAddr) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::connect(address).await);
    }
    clients
}

/// Each client says `text`. Returns the lines that each member must receive.
async fn talk(clients: &mut [Client], text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for client in clients {
        client.say(text).await;
        lines.push(format!("{}: {text}", client.name));
    }
    lines
}

async fn play_wave(address: SocketAddr, room: &Addr<Room>) {
    let mut talkers = connect(TALKERS, address).await;
    let mut crashers = connect(CRASHERS, address).await;
    let quitters = connect(QUITTERS, address).await;
    let mut gambler = Client::connect(address).await;

    // Sessions panic and connections break while the others talk.
    let mut lines = talk(&mut talkers, "before").await;
    for crasher in &mut crashers {
        crasher.say("/me").await;
        lines.push(format!("* {} has left", crasher.name));
    }
    lines.extend(talk(&mut talkers, "meanwhile").await);
    for quitter in quitters {
        // A socket that is closed with unread data resets its connection.
        quitter.lines.get_ref().peek(&mut [0]).await.unwrap();
        lines.push(format!("* {} has left", quitter.name));
    }
    for crasher in &mut crashers {
        crasher.closed().await;
    }
    for client in talkers.iter_mut().chain([&mut gambler]) {
        client.receive(lines.clone()).await;
    }
    assert_eq!(room.send(Request::Count).await, Ok(TALKERS + 1));

    // The room panics, and each session joins the new one once.
    gambler.say("/roll 0").await;
    talkers.push(gambler);
    for client in &mut talkers {
        client.receive(vec![format!("* welcome, {}", client.name)]).await;
    }
    let lines = talk(&mut talkers, "after").await;
    for client in &mut talkers {
        client.receive(lines.clone()).await;
    }

    // A duplicate would arrive before this line.
    let last = talk(&mut talkers[..1], "bye").await;
    for client in &mut talkers {
        client.receive(last.clone()).await;
    }
}

#[test]
fn chat_serves_1000_clients_and_leaks_nothing_despite_panics() {
    with_chat(false, |address, room| async move {
        let descriptors = open_descriptors();
        for _ in 0..WAVES {
            play_wave(address, &room).await;
            all_sessions_end().await;
            // Checked for each wave, since the next panic of the room would hide a subscription.
            assert_eq!(room.send(Request::Count).await, Ok(0));
        }
        assert_eq!(SESSIONS.with_borrow(Vec::len), 1000);
        assert_eq!(ROOM_STATES.get(), 1 + WAVES);
        assert_eq!(open_descriptors(), descriptors);
    });
}

#[test]
fn chat_ends_at_a_panic_of_the_room_in_bare_actix() {
    with_chat(true, |address, room| async move {
        let mut clients = connect(3, address).await;
        let lines = talk(&mut clients, "hello").await;
        for client in &mut clients {
            client.receive(lines.clone()).await;
        }

        clients[0].say("/roll 0").await;
        for client in &mut clients {
            assert!(client.lines.next().await.is_none());
        }
        assert_eq!(room.send(Request::Count).await, Err(MailboxError::Closed));
        all_sessions_end().await;
    });
}
