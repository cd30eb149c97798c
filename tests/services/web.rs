//! A runtime behind an Actix-web server, with real connections.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    thread::JoinHandle,
};

use actinic::{
    prelude::*,
    topic::{DurableTopic, Topic},
    web::{self, Actor, Named, Of, Requests},
};
use actix_web::{
    body::BoxBody,
    dev::{ServiceRequest, ServiceResponse},
    middleware::{from_fn, DefaultHeaders, Next},
    web::{get, scope, Data, Json, Path, Payload},
    App, HttpRequest, HttpServer,
};
use futures::channel::oneshot;

use crate::{
    both,
    durable::AccountHandle,
    processes::{here, hold, let_go},
    wait_until, Notes, NotesHandle,
};

#[remote(max_pending_calls = 1)]
struct Desk {
    folder: PathBuf,
}

#[remote]
impl Desk {
    fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    fn hold(&self) -> bool {
        hold(&self.folder) > 0
    }

    fn check(&self, number: u32) -> Result<u32, String> {
        assert_ne!(number, 13, "a secret");
        number.checked_sub(1).ok_or("too small".to_owned())
    }
}

/// Notes its start and its end.
#[remote]
async fn endless(notes: NotesHandle) -> String {
    struct Ends(NotesHandle);
    impl Drop for Ends {
        fn drop(&mut self) {
            self.0.add("ended");
        }
    }
    let _ends = Ends(notes.clone());
    notes.add("started");
    std::future::pending().await
}

#[remote]
fn counts(to: u32) -> impl Iterator<Item = u32> {
    1..=to
}

struct Service {
    address: SocketAddr,
    folder: tempfile::TempDir,
    notes: NotesHandle,
    desk: DeskHandle,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<bool>>,
}

#[remote]
fn text_of(is_held: bool) -> String {
    is_held.to_string()
}

/// A middleware that waits for the desk. Its last call waits for an argument.
async fn hold_first(
    desk: Actor<DeskHandle>,
    notes: Data<NotesHandle>,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    web::json(desk.hold()).await?;
    notes.add(text_of.remote(desk.hold()));
    next.call(request).await
}

async fn retries(notes: Data<NotesHandle>) -> &'static str {
    while web::json(endless.remote(NotesHandle::clone(&notes))).await.is_err() {}
    "done"
}

async fn joins(notes: Data<NotesHandle>) -> web::Result<Json<String>> {
    let [first, second, _never_polled] = [(); 3].map(|()| web::json(endless.remote(NotesHandle::clone(&notes))));
    futures::future::join(first, second).await.1
}

fn routes(config: &mut actix_web::web::ServiceConfig) {
    let chat = |request: HttpRequest, payload: Payload| async move {
        let topic = Topic::<String>::new("chat");
        let subscription = topic.subscribe_async().await.map_err(web::Error::from)?;
        web::websocket(&request, payload, subscription, move |text| {
            topic.publish(text);
            std::future::ready(())
        })
    };
    let stalls = |notes: Data<NotesHandle>| web::json(notes.add(endless.remote(NotesHandle::clone(&notes))));
    config
        .route("/ready", get().to(web::ready))
        .route("/hold", get().to(|desk: Actor<DeskHandle>| web::json(desk.hold())))
        .route(
            "/desks/{name}/{number}",
            get().to(|desk: Named<DeskHandle>, path: Path<(String, u32)>| web::json(desk.check(path.1))),
        )
        .route("/accounts/{id}", get().to(|account: Of<AccountHandle>| web::json(account.deposit(1))))
        .route("/endless", get().to(|notes: Data<NotesHandle>| web::json(endless.remote(NotesHandle::clone(&notes)))))
        .route("/once/{id}", actix_web::web::post().to(|account: Of<AccountHandle>| web::json(account.deposit(1))))
        .route(
            "/news",
            get().to(|request: HttpRequest| async move {
                web::topic_events(&request, &DurableTopic::<u32>::new("news")).await
            }),
        )
        .route("/retries", get().to(retries))
        .route("/joins", get().to(joins))
        .route("/stalls", get().to(stalls))
        .route("/notes", get().to(|notes: Data<NotesHandle>| web::json(notes.all())))
        .route("/count", get().to(|| async { web::events(web::values(counts.remote(3))) }))
        .route("/chat", get().to(chat))
        .route("/silence", get().to(|| async { web::events(futures::stream::pending::<Result<(), web::Error>>()) }))
        .route("/namespace", get().to(|rt: Runtime| async move { Json(rt.namespace().to_owned()) }));
}

impl Service {
    fn start(rt: &Runtime) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let notes = Notes::remote();
        let desk = Desk::options().name("front").remote(folder.path().to_owned());
        rt.get(desk.check(1)).unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let (rt, shared) = (rt.clone(), (Requests::new(rt), notes.clone(), desk.clone()));
        let app = move || {
            App::new()
                .wrap(shared.0.clone())
                .wrap(DefaultHeaders::new().add(("x-outer", "yes")))
                .service(scope("/nested").wrap(shared.0.clone()).wrap(from_fn(hold_first)).configure(routes))
                .app_data(Data::new(shared.1.clone()))
                .app_data(shared.2.clone())
                .configure(routes)
        };
        let thread = std::thread::spawn(move || {
            actix_web::rt::System::new().block_on(async {
                let server = HttpServer::new(app)
                    .workers(1)
                    .h1_allow_half_closed(false)
                    .disable_signals()
                    .listen(listener)
                    .unwrap();
                web::serve(server.run(), rt, async { stopped.await.unwrap_or(()) }, Duration::from_secs(100))
                    .await
                    .unwrap()
            })
        });
        Self { address, folder, notes, desk, stop: Some(stop), thread: Some(thread) }
    }

    fn send(&self, path: &str, headers: &str) -> TcpStream {
        self.request(&format!("GET {path}"), headers)
    }

    fn request(&self, method_and_path: &str, headers: &str) -> TcpStream {
        let mut connection = TcpStream::connect(self.address).unwrap();
        connection.set_read_timeout(Some(crate::processes::PATIENCE)).unwrap();
        let close = if headers.contains("Upgrade") { "" } else { "Connection: close\r\n" };
        connection
            .write_all(format!("{method_and_path} HTTP/1.1\r\nHost: test\r\n{close}{headers}\r\n").as_bytes())
            .unwrap();
        connection
    }

    fn get(&self, path: &str) -> (u16, String) {
        let (status, _, body) = response(self.send(path, ""));
        (status, body)
    }
}

fn response(mut connection: TcpStream) -> (u16, String, String) {
    let mut text = String::new();
    connection.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), head.to_owned(), body.to_owned())
}

both! {
    fn extractors_find_actors_and_errors_become_statuses(rt: Runtime) {
        let service = Service::start(&rt);
        assert_eq!(service.get("/namespace"), (200, format!("{:?}", rt.namespace())));
        assert_eq!([service.get("/accounts/7"), service.get("/accounts/7")], [(200, "1001".to_owned()), (200, "1002".to_owned())]);
        assert_eq!((service.get("/accounts/seven").0, service.get("/desks/back/2").0), (404, 404));
        assert_eq!(service.get("/desks/front/2"), (200, "1".to_owned()));
        assert_eq!(service.get("/desks/front/0"), (422, r#"{"error":"too small"}"#.to_owned()));
        assert_eq!(service.get("/desks/front/13"), (500, r#"{"error":"internal error"}"#.to_owned()));
    }

    fn a_repeated_idempotency_key_gets_the_first_answer(rt: Runtime) {
        let service = Service::start(&rt);
        let post = |headers: &str| service.request("POST /once/7", headers);
        let send = |key| post(&format!("Idempotency-Key: {key}\r\n"));
        assert_eq!(["a"; 4].map(send).map(|sent| response(sent).2), ["1001"; 4]);
        assert_eq!([response(send("b")).2, response(post("")).2, response(send("a")).2], ["1002", "1003", "1001"]);
        assert_eq!(response(send("")).0, 400);
    }

    fn a_client_of_a_topic_continues_after_its_last_event(rt: Runtime) {
        let (service, topic) = (Service::start(&rt), DurableTopic::<u32>::new("news"));
        let read = |headers, count| {
            let lines = BufReader::new(service.send("/news", headers)).lines().map(Result::unwrap);
            lines.filter(|line| line.starts_with("id: ") || line.starts_with("data: ")).take(count).collect::<Vec<_>>()
        };
        rt.get(topic.publish(10)).unwrap();
        assert_eq!(read("", 1), ["id: 1"]);
        rt.get([20, 30].map(|number| topic.publish(number))).unwrap();
        assert_eq!(read("Last-Event-ID: 1\r\n", 5), ["id: 1", "id: 2", "data: 20", "id: 3", "data: 30"]);
    }

    fn a_name_in_a_path_is_decoded_once(rt: Runtime) {
        let service = Service::start(&rt);
        for (name, encoded) in [("x%2Fy", "x%252Fy"), ("x/y", "x%2Fy"), ("a+b@c", "a%2Bb%40c"), ("5% ä", "5%25%20%C3%A4")] {
            let status = || service.get(&format!("/desks/{encoded}/2")).0;
            assert_eq!(status(), 404, "{name}");
            let desk = Desk::options().name(name).remote(PathBuf::new());
            rt.get(desk.check(1)).unwrap();
            assert_eq!(status(), 200, "{name}");
        }
    }

    // Guarantee: A task that `web::json` or `cancel_on_drop` awaits ends when its web client leaves or times out. Overload and a drain
    // give status 503.
    // Also tested by `overload_and_a_drain_give_503_and_accepted_requests_end`, `a_stalled_request_delays_no_other_request`.
    fn a_task_ends_when_its_client_leaves_or_times_out(rt: Runtime) {
        let service = Service::start(&rt);
        let connection = service.send("/endless", "");
        service.notes.wait_for(1);
        drop(connection);
        assert_eq!(service.notes.wait_for(2), ["started", "ended"]);
        assert_eq!(response(service.send("/endless", "Request-Timeout: 1.5\r\n")).0, 504);
        service.notes.wait_for(4);
    }

    fn a_reused_timer_has_the_timeout_of_its_request(rt: Runtime) {
        let service = Service::start(&rt);
        for (path, timeout, status) in [("/notes", "1000", 200), ("/endless", "0.01", 504), ("/notes", "1e18", 200), ("/endless", "0", 504)] {
            assert_eq!(response(service.send(path, &format!("Request-Timeout: {timeout}\r\n"))).0, status, "{timeout}");
        }
    }

    fn a_stalled_request_delays_no_other_request(rt: Runtime) {
        let service = Service::start(&rt);
        let _stalled = service.send("/stalls", "");
        service.notes.wait_for(1);
        assert_eq!(service.get("/notes"), (200, r#"["started"]"#.to_owned()));
    }

    fn overload_and_a_drain_give_503_and_accepted_requests_end(rt: Runtime) {
        let mut service = Service::start(&rt);
        let running = service.send("/hold", "");
        wait_until("the call runs", || !here(service.folder.path()).is_empty());
        let waiting = service.desk.hold();
        let (status, head, _) = response(service.send("/hold", ""));
        assert!(status == 503 && head.contains("retry-after: 1"), "{head}");
        assert_eq!(service.get("/ready").0, 200);
        service.stop = None;
        wait_until("the service is not ready", || service.get("/ready").0 == 503);
        let_go(service.folder.path());
        assert_eq!((response(running).0, service.thread.take().unwrap().join().unwrap()), (200, true));
        assert_eq!(waiting.try_get(), Some(Ok(true)));
    }

    // Guarantee: Other middleware sees the refusals of `Requests`, and the timeouts of `web::json`. Nested `Requests` accept a request
    // once.
    // Also tested by `nested_middleware_keeps_the_caller_through_a_drain`.
    fn outer_middleware_sees_a_timeout(rt: Runtime) {
        let service = Service::start(&rt);
        let (status, head, _) = response(service.send("/joins", "Request-Timeout: 0.01\r\n"));
        assert!(status == 504 && head.contains("x-outer"), "{head}");
        assert_eq!(response(service.send("/retries", "Request-Timeout: 0.01\r\n")).0, 504);
        assert_eq!(service.get("/accounts/1").0, 200);
        assert!(rt.drain(crate::processes::PATIENCE), "a task was not cancelled");
    }

    fn nested_middleware_keeps_the_caller_through_a_drain(rt: Runtime) {
        let mut service = Service::start(&rt);
        let running = service.send("/nested/notes", "");
        wait_until("the call runs", || !here(service.folder.path()).is_empty());
        service.stop = None;
        wait_until("the service is not ready", || service.get("/ready").0 == 503);
        assert!(response(service.send("/notes", "")).1.contains("x-outer"));
        let_go(service.folder.path());
        assert_eq!(response(running).2, r#"["true"]"#);
        assert!(service.thread.take().unwrap().join().unwrap());
    }

    fn an_open_stream_ends_with_the_runtime(rt: Runtime) {
        let mut service = Service::start(&rt);
        let connection = service.send("/silence", "");
        connection.peek(&mut [0]).unwrap();
        drop(service.stop.take());
        let body = response(connection).2;
        assert!(body.contains("event: failure") && body.ends_with("0\r\n\r\n"), "{body}");
        assert!(service.thread.take().unwrap().join().unwrap());
    }

    fn streams_reach_the_client_as_events_and_over_a_websocket(rt: Runtime) {
        let service = Service::start(&rt);
        let events = service.get("/count").1;
        assert!(events.contains("event: end\n"), "{events}");
        assert_eq!(events.lines().filter_map(|line| line.strip_prefix("data: ")).collect::<Vec<_>>(), ["1", "2", "3"]);
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
        let mut socket = BufReader::new(service.send("/chat", upgrade));
        let head: Vec<String> = socket.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert!(head[0].contains("101"), "{head:?}");
        // A text frame with a mask of zeros.
        socket.get_mut().write_all(b"\x81\x82\0\0\0\0hi").unwrap();
        let mut frame = [0; 6];
        socket.read_exact(&mut frame).unwrap();
        assert_eq!(&frame, b"\x81\x04\"hi\"");
        drop(socket);
        wait_until("the subscription ends", || Topic::<String>::new("chat").subscribers().get().unwrap() == 0);
    }
}

#[test]
fn termination_catches_a_signal_before_its_first_poll() {
    // A signal handler stays for the whole process.
    const IS_CHILD: &str = "ACTINIC_TEST_TERMINATION";
    if std::env::var_os(IS_CHILD).is_some() {
        return actix::System::new().block_on(async {
            let termination = actinic::web::termination();
            crate::processes::signal("-TERM", std::process::id());
            termination.await;
        });
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "web::termination_catches_a_signal_before_its_first_poll"]).env(IS_CHILD, "1");
    assert!(child.output().unwrap().status.success());
}

#[test]
fn a_service_ends_with_an_error_when_its_node_is_killed() {
    let mut cluster = actinic::cluster::Cluster::local(1).unwrap();
    let rt = crate::on_cluster(&cluster);
    let served = actix_web::rt::System::new().block_on(async {
        let server = HttpServer::new(App::new).workers(1).disable_signals().bind("127.0.0.1:0").unwrap().run();
        let never = async {
            cluster.nodes()[0].kill().unwrap();
            std::future::pending().await
        };
        tokio::time::timeout(crate::processes::PATIENCE, web::serve(server, rt, never, Duration::ZERO)).await
    });
    assert_eq!(served.unwrap().unwrap_err().kind(), std::io::ErrorKind::NotConnected);
}

#[actix_web::test]
async fn an_event_with_raw_json_stays_one_line() {
    let raw = serde_json::value::RawValue::from_string("{\r\n\"a\": 1\n}".to_owned());
    let response = actinic::web::events(futures::stream::iter([Ok::<_, TaskError>(raw.unwrap())]));
    let body = actix_web::body::to_bytes(response.into_body()).await.unwrap();
    assert!(String::from_utf8_lossy(&body).contains("data: {  \"a\": 1 }\n\n"), "{body:?}");
}
