//! The ends of WebSockets and event streams, with raw clients and with Chromium.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread::JoinHandle,
};

use actinic::{
    prelude::*,
    web::{self, Closed, Requests, Socket},
};
use actix_web::{
    web::{get, Data, Html, Path, Payload},
    App, HttpRequest, HttpResponse, HttpServer,
};
use futures::{channel::oneshot, stream, StreamExt};
use tokio::sync::Semaphore;

use crate::{
    browser::Browser,
    processes::{wait_until, PATIENCE},
};

const PAGE: &str = "<p id=live>Live</p>";
const CLOSE_FRAME: &[u8] = b"\x88\x80\0\0\0\0";
/// A patience that tests let pass.
const SHORT: Duration = Duration::from_millis(500);

#[remote]
struct Room(i32);

#[remote]
impl Room {
    fn new() -> Self {
        Self(0)
    }

    fn change(&mut self, by: i32) -> i32 {
        self.0 += by;
        self.0
    }
}

/// The room, and the receiver of each reason with the number of users that are left.
type Shared = Data<(RoomHandle, mpsc::Sender<(Closed, i32)>)>;

async fn socket(
    request: HttpRequest,
    payload: Payload,
    path: Path<(usize, u64)>,
    shared: Shared,
) -> actix_web::Result<HttpResponse> {
    let (texts, patience_ms) = *path;
    let values = stream::repeat_with(|| Ok::<_, web::Error>("x".repeat(10_000))).take(texts).chain(stream::pending());
    let room = shared.0.clone();
    Socket::new()
        .patience(Duration::from_millis(patience_ms))
        .on_open(async move || _ = room.change(1).await)
        .on_text({
            let room = shared.0.clone();
            move |text| {
                let room = room.clone();
                async move {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                    room.change(text.parse::<i32>().unwrap());
                }
            }
        })
        .on_close(async move |why| {
            tokio::time::sleep(Duration::from_millis(20)).await;
            shared.1.send((why, shared.0.change(-1).await.unwrap())).unwrap();
        })
        .accept(&request, payload, values)
}

/// Holds the callbacks of a socket until the test lets them end.
struct Gate {
    permits: Semaphore,
    /// Gets `open`, and each text, when its callback begins.
    begun: mpsc::Sender<String>,
}

impl Gate {
    async fn pass(gate: Data<Self>, callback: String) {
        gate.begun.send(callback).unwrap();
        gate.permits.acquire().await.unwrap().forget();
    }
}

async fn gated_socket(
    request: HttpRequest,
    payload: Payload,
    patience_ms: Path<u64>,
    shared: Shared,
    gate: Data<Gate>,
) -> actix_web::Result<HttpResponse> {
    let opening = Gate::pass(gate.clone(), "open".to_owned());
    Socket::new()
        .patience(Duration::from_millis(*patience_ms))
        .on_open(|| opening)
        .on_text(move |text| Gate::pass(gate.clone(), text))
        .on_close(async move |why| shared.1.send((why, 0)).unwrap())
        .accept(&request, payload, stream::pending::<Result<(), web::Error>>())
}

struct Service {
    rt: Runtime,
    address: SocketAddr,
    room: RoomHandle,
    closed: mpsc::Receiver<(Closed, i32)>,
    gate: Data<Gate>,
    begun: mpsc::Receiver<String>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<bool>,
}

impl Service {
    fn start(listener: TcpListener) -> Self {
        let rt = Runtime::init().unwrap();
        let address = listener.local_addr().unwrap();
        let room = Room::remote();
        let (on_close, closed) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let shared = Shared::new((room.clone(), on_close));
        let (on_begin, begun) = mpsc::channel();
        let gate = Data::new(Gate { permits: Semaphore::new(0), begun: on_begin });
        let served_gate = gate.clone();
        let requests = Requests::new(&rt);
        let app = move || {
            App::new()
                .wrap(requests.clone())
                .app_data(shared.clone())
                .app_data(served_gate.clone())
                .route("/", get().to(async || Html::new(PAGE)))
                .route("/events", get().to(async || web::events(stream::iter([Ok::<_, web::Error>(7)]))))
                .route("/socket/{texts}/{patience_ms}", get().to(socket))
                .route("/gated/{patience_ms}", get().to(gated_socket))
        };
        let served = rt.clone();
        let thread = std::thread::spawn(move || {
            actix::System::new().block_on(async {
                let server = HttpServer::new(app).workers(1).disable_signals().listen(listener).unwrap().run();
                // Shorter than the time after which Actix-web gives up on a connection.
                web::serve(server, served, async { stopped.await.unwrap_or(()) }, Duration::from_secs(25))
                    .await
                    .unwrap()
            })
        });
        Self { rt, address, room, closed, gate, begun, stop, thread }
    }

    fn connect(&self, texts: usize, patience: Duration) -> BufReader<TcpStream> {
        self.upgrade(&format!("/socket/{texts}/{}", patience.as_millis()))
    }

    /// Returns a client, once `on_text` is held with its text `first`.
    fn connect_and_hold(&self, patience: Duration) -> BufReader<TcpStream> {
        let mut client = self.upgrade(&format!("/gated/{}", patience.as_millis()));
        client.get_mut().write_all(&text_frame("first")).unwrap();
        self.gate.permits.add_permits(1);
        assert_eq!(self.next_callback(), "open");
        assert_eq!(self.next_callback(), "first");
        client
    }

    fn next_callback(&self) -> String {
        self.begun.recv_timeout(PATIENCE).unwrap()
    }

    fn upgrade(&self, path: &str) -> BufReader<TcpStream> {
        let mut client = TcpStream::connect(self.address).unwrap();
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
        write!(client, "GET {path} HTTP/1.1\r\nHost: test\r\n{upgrade}\r\n\r\n").unwrap();
        let mut client = BufReader::new(client);
        client.by_ref().lines().find(|line| line.as_ref().unwrap().is_empty());
        client
    }

    fn wait_for_users(&self, users: i32) {
        wait_until("the users are there", || self.room.change(0).get().unwrap() == users);
    }
}

fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

/// The header of a text frame, with a mask of zeros.
fn text_header(length: usize) -> Vec<u8> {
    let mut header = vec![0x81];
    match length {
        0..126 => header.push(0x80 | length as u8),
        126..65_536 => {
            header.push(0x80 | 126);
            header.extend((length as u16).to_be_bytes());
        }
        _ => {
            header.push(0x80 | 127);
            header.extend((length as u64).to_be_bytes());
        }
    }
    header.extend([0; 4]);
    header
}

fn text_frame(text: &str) -> Vec<u8> {
    [&text_header(text.len()), text.as_bytes()].concat()
}

fn assert_ping_is_answered(client: &mut BufReader<TcpStream>) {
    client.get_mut().write_all(b"\x89\x82\0\0\0\0hi").unwrap();
    let mut pong = [0; 4];
    client.read_exact(&mut pong).expect("a pong");
    assert_eq!(&pong, b"\x8a\x02hi");
}

/// Skips pings.
fn close_code(client: &mut impl Read) -> u16 {
    let mut next = || {
        let mut bytes = [0; 2];
        client.read_exact(&mut bytes).unwrap();
        bytes
    };
    while next() != [0x88, 2] {}
    u16::from_be_bytes(next())
}

// Guarantee: `on_close` of a socket runs once, and a drain waits for it.
// Also tested by `a_drain_empties_a_room_despite_stalled_clients`.
#[test]
fn each_end_of_a_socket_has_its_reason_and_its_code() {
    let service = Service::start(listener());
    let cases: [(&[u8], _, _); 5] = [
        (CLOSE_FRAME, Closed::ByClient, 1000),
        (b"\x81\x81\0\0\0\0\xff", Closed::Invalid, 1002),
        (b"\x82\x80\0\0\0\0", Closed::Binary, 1003),
        (b"", Closed::TimedOut, 1008),
        (b"\x81\x81\0\0\0\0!", Closed::Panicked, 1011),
    ];
    for (frame, why, code) in cases {
        let mut client = service.connect(0, if frame.is_empty() { Duration::from_millis(50) } else { PATIENCE });
        client.get_mut().write_all(frame).unwrap();
        assert_eq!(close_code(&mut client), code);
        assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((why, 0)));
    }
    drop(service.connect(0, PATIENCE));
    assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((Closed::ByClient, 0)));
}

#[test]
fn a_drain_empties_a_room_despite_stalled_clients() {
    let service = Service::start(listener());
    let mut reads = service.connect(0, PATIENCE);
    let _stalls = service.connect(usize::MAX, PATIENCE);
    let _times_out = service.connect(usize::MAX, Duration::from_secs(2));
    assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((Closed::TimedOut, 2)));
    drop(service.stop);
    assert_eq!(close_code(&mut reads), 1001);
    assert!(service.thread.join().unwrap());
    let left: Vec<_> = service.closed.try_iter().collect();
    assert!(left.len() == 2 && left.contains(&(Closed::GoingAway, 0)), "{left:?}");
}

#[test]
fn a_browser_connects_again_through_a_drain() {
    let port = listener();
    let service = Service::start(port.try_clone().unwrap());
    let link = format!("http://{}/", service.address);
    let Some(browser) = Browser::open("a_browser_connects_again_through_a_drain", &link) else { return };
    browser.evaluate(
        "(new WebSocket(`ws://${location.host}/socket/0/60000`).onclose = (end) => window.code = end.code, 0)",
    );
    service.wait_for_users(1);
    let request = service.rt.accept_work().unwrap();
    drop(service.stop);
    browser.wait_for("window.code === 1001");
    browser.evaluate("(window.source = new EventSource('/events'), source.onerror = () => window.isRefused = true, 0)");
    browser.evaluate("(source.onmessage = (event) => window.value = event.data, 0)");
    browser.wait_for("window.isRefused === true");
    drop(request);
    service.thread.join().unwrap();
    let _next = Service::start(port);
    browser.wait_for("window.value === '7'");
}

#[test]
fn the_last_texts_of_a_client_precede_its_close() {
    let service = Service::start(listener());
    for round in 1..=10 {
        service.connect(0, PATIENCE).get_mut().write_all(&b"\x81\x81\0\0\0\x001".repeat(5)).unwrap();
        assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((Closed::ByClient, 5 * round)));
    }
}

#[test]
fn a_huge_frame_is_refused_before_its_payload() {
    let service = Service::start(listener());
    for length in [(1 << 20) + 1, 200 << 20] {
        let mut client = service.connect(0, 10 * PATIENCE);
        client.get_mut().write_all(&text_header(length)).unwrap();
        assert_eq!(close_code(&mut client), 1002);
        assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((Closed::Invalid, 0)));
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn a_ping_is_answered_during_a_slow_on_open() {
    let service = Service::start(listener());
    let mut client = service.upgrade("/gated/60000");
    assert_eq!(service.next_callback(), "open");
    assert_ping_is_answered(&mut client);
}

#[test]
fn a_ping_overtakes_the_texts_behind_a_slow_on_text() {
    let service = Service::start(listener());
    let mut client = service.connect_and_hold(PATIENCE);
    assert_ping_is_answered(&mut client);
    for number in 0..1_000 {
        client.get_mut().write_all(&text_frame(&number.to_string())).unwrap();
    }
    assert_ping_is_answered(&mut client);
    assert!(service.begun.try_recv().is_err(), "callbacks run one after the other");
    service.gate.permits.add_permits(1_000);
    for number in 0..1_000 {
        assert_eq!(service.next_callback(), number.to_string());
    }
}

/// Repeats a frame until a write has blocked for twice [`SHORT`]. Returns the number of complete frames.
fn send_until_blocked(client: &mut TcpStream, frame: &[u8]) -> usize {
    client.set_write_timeout(Some(2 * SHORT)).unwrap();
    let frames = frame.repeat(60_000_usize.div_ceil(frame.len()));
    let mut sent = 0;
    loop {
        match client.write(&frames[sent % frames.len()..]) {
            Ok(bytes) => sent += bytes,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return sent / frame.len(),
            Err(error) => panic!("{error}"),
        }
        assert!(sent < 100 << 20, "the server reads without a bound");
    }
}

#[test]
fn a_slow_on_text_holds_large_texts_back_and_loses_none() {
    let service = Service::start(listener());
    let mut client = service.connect_and_hold(SHORT);
    let sent = send_until_blocked(client.get_mut(), &text_frame(&"x".repeat(1 << 20)));
    service.gate.permits.add_permits(1 + sent);
    for _ in 0..sent {
        assert_eq!(service.next_callback().len(), 1 << 20);
    }
}

#[test]
fn a_slow_on_text_holds_empty_texts_back() {
    let service = Service::start(listener());
    let mut client = service.connect_and_hold(SHORT);
    send_until_blocked(client.get_mut(), &text_frame(""));
}

#[test]
fn texts_before_the_last_frame_outlast_the_patience() {
    let service = Service::start(listener());
    let cases = [(CLOSE_FRAME, Closed::ByClient), (b"\x82\x80\0\0\0\0", Closed::Binary), (b"", Closed::TimedOut)];
    for (last, why) in cases {
        let mut client = service.connect_and_hold(SHORT);
        client.get_mut().write_all(&[&text_frame("second"), last].concat()).unwrap();
        assert!(service.closed.recv_timeout(3 * SHORT).is_err());
        service.gate.permits.add_permits(2);
        assert_eq!(service.next_callback(), "second");
        assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((why, 0)));
    }
}

#[test]
fn a_drain_handles_the_texts_that_were_read_ahead() {
    let service = Service::start(listener());
    let mut client = service.connect_and_hold(PATIENCE);
    client.get_mut().write_all(&text_frame("second")).unwrap();
    assert_ping_is_answered(&mut client);
    drop(service.stop);
    assert_eq!(close_code(&mut client), 1001);
    service.gate.permits.add_permits(2);
    assert_eq!(service.begun.recv_timeout(PATIENCE).unwrap(), "second");
    assert_eq!(service.closed.recv_timeout(PATIENCE), Ok((Closed::GoingAway, 0)));
}
