//! The ends of WebSockets and event streams, with raw clients and with Chromium.

use std::{
    io::{BufRead, BufReader, Read, Write},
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

use crate::{
    browser::Browser,
    processes::{wait_until, PATIENCE},
};

const PAGE: &str = "<p id=live>Live</p>";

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

struct Service {
    rt: Runtime,
    address: SocketAddr,
    room: RoomHandle,
    closed: mpsc::Receiver<(Closed, i32)>,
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
        let requests = Requests::new(&rt);
        let app = move || {
            App::new()
                .wrap(requests.clone())
                .app_data(shared.clone())
                .route("/", get().to(async || Html::new(PAGE)))
                .route("/events", get().to(async || web::events(stream::iter([Ok::<_, web::Error>(7)]))))
                .route("/socket/{texts}/{patience_ms}", get().to(socket))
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
        Self { rt, address, room, closed, stop, thread }
    }

    fn connect(&self, texts: usize, patience: Duration) -> BufReader<TcpStream> {
        let mut client = TcpStream::connect(self.address).unwrap();
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
        write!(client, "GET /socket/{texts}/{} HTTP/1.1\r\nHost: test\r\n{upgrade}\r\n\r\n", patience.as_millis())
            .unwrap();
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

#[test]
fn each_end_of_a_socket_has_its_reason_and_its_code() {
    let service = Service::start(listener());
    let cases: [(&[u8], _, _); 5] = [
        (b"\x88\x80\0\0\0\0", Closed::ByClient, 1000),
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
