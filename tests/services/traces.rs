//! A trace from the header `traceparent` through entities, stored messages and plain Actix actors.

use std::{
    collections::BTreeMap,
    process::{Command, Stdio},
};

use actinic::{
    cluster::Cluster,
    prelude::*,
    telemetry::{
        export_from_env,
        opentelemetry::{
            baggage::BaggageExt,
            global,
            trace::{TraceContextExt, Tracer},
            KeyValue,
        },
    },
    web::Requests,
};
use actix::{Actor, Handler, ResponseActFuture, ResponseFuture, Supervised};
use actix_web::{
    test::{call_and_read_body, init_service, TestRequest},
    web, App,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    collector::{attribute, Collector},
    processes::wait_until,
};

const MODE: &str = "TRACED_SHOP_MODE";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN: &str = "00f067aa0ba902b7";

/// Exports a span that shows the baggage of the running code.
fn mark(name: impl Into<String>) {
    global::tracer("shop").in_span(name.into(), |context| {
        let user = context.baggage().get("user").map(ToString::to_string).unwrap_or_default();
        context.span().set_attribute(KeyValue::new("user", user));
    });
}

#[remote]
fn marks() {
    mark("task");
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct TracedTill;

#[remote]
impl TracedTill {
    fn new(_key: u64) -> Self {
        Self
    }

    fn note(&mut self, name: String) {
        mark(name);
    }

    fn pass(&mut self) {
        TracedTill::of(2_u64).tell().note("told by an entity");
    }
}

#[remote(entity)]
struct TracedShelf;

#[remote]
impl TracedShelf {
    fn new(_key: u64) -> Self {
        Self
    }

    async fn note(&mut self, name: String) {
        mark(name);
    }
}

#[derive(Serialize, Deserialize)]
struct Bell;

impl Actor for Bell {
    type Context = actix::Context<Self>;
}

impl Supervised for Bell {}

#[derive(Serialize, Deserialize, actix::Message)]
#[rtype("()")]
struct Ring;

#[remote_message]
impl Handler<Ring> for Bell {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Ring, _: &mut Self::Context) -> Self::Result {
        mark("handler");
        Box::pin(async { mark("future") })
    }
}

#[derive(Serialize, Deserialize, actix::Message)]
#[rtype("()")]
struct Knock;

#[remote_message]
impl Handler<Knock> for Bell {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Knock, _: &mut Self::Context) -> Self::Result {
        Box::pin(actix::fut::wrap_future(async { mark("actor future") }))
    }
}

async fn buy() -> &'static str {
    marks.remote().await.unwrap();
    let till = TracedTill::of(1_u64);
    till.note("called").await.unwrap();
    till.tell().pass().await.unwrap();
    till.remind("once", Duration::ZERO).note("reminded").await.unwrap();
    till.remind_every("often", Duration::from_millis(500)).note("periodic").await.unwrap();
    let shelf = TracedShelf::of(1_u64);
    shelf.note("activated").await.unwrap();
    shelf.note("direct").await.unwrap();
    shelf.tell().note("told").await.unwrap();
    let bell = actinic::spawn_actor(|| Bell).unwrap();
    bell.do_send(Ring);
    bell.stop().await.unwrap();
    actinic::spawn_remote_actor(Default::default(), Bell).unwrap().send(Knock).await.unwrap();
    "bought"
}

/// Not a test: a web service that answers one request, and runs until its input is closed.
#[test]
fn a_shop() {
    let Ok(mode) = std::env::var(MODE) else { return };
    let _export = export_from_env().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let cluster = (mode == "cluster").then(|| Cluster::with_resources(&[&[], &[]]).unwrap());
    let builder = Runtime::builder().storage(format!("folder:{}", folder.path().display()));
    let rt = cluster.iter().fold(builder, |builder, cluster| builder.address(cluster.address())).init().unwrap();
    actix_web::rt::System::new().block_on(async {
        let app = App::new().wrap(Requests::new(&rt)).wrap(Requests::new(&rt));
        let app = app.route("/look", web::get().to(|| actinic::web::json(TracedShelf::of(1_u64).note("rooted"))));
        let app = init_service(app.route("/buy/{item}", web::get().to(buy))).await;
        let request = TestRequest::get()
            .uri("/buy/7")
            .insert_header(("traceparent", format!("00-{TRACE}-{CLIENT_SPAN}-01")))
            .insert_header(("tracestate", "a=1, b=2"))
            .insert_header(("baggage", "user=ada%20l"));
        assert_eq!(call_and_read_body(&app, request.to_request()).await, "bought");
        assert_eq!(call_and_read_body(&app, TestRequest::get().uri("/look").to_request()).await, "null");
    });
    TracedTill::of(1_u64).tell().note("outside").get().unwrap();
    std::io::stdin().lines().for_each(drop);
}

#[test]
fn a_refusal_of_the_collector_gives_a_warning() {
    use std::io::{BufRead, BufReader, Write};

    let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut shop = Command::new(std::env::current_exe().unwrap());
    shop.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", collector.local_addr().unwrap()));
    shop.args(["--exact", "traces::a_shop", "--nocapture"]).env(MODE, "embedded").env("OTEL_BSP_SCHEDULE_DELAY", "50");
    let mut shop = shop.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut connection, _) = collector.accept().unwrap();
    BufReader::new(&connection).read_line(&mut String::new()).unwrap();
    connection.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").unwrap();
    let mut lines = BufReader::new(shop.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("refused spans with the status 401")));
    shop.kill().unwrap();
    shop.wait().unwrap();
}

/// The spans from the one with this name up to the request. `None` while one of them is missing.
fn ancestry<'a>(spans: &'a BTreeMap<String, Value>, name: &str) -> Option<Vec<&'a Value>> {
    let first = spans.values().find(|span| span["name"] == name);
    let all: Vec<_> = std::iter::successors(first, |span| spans.get(span["parentSpanId"].as_str()?)).collect();
    ["", CLIENT_SPAN].contains(&all.last()?["parentSpanId"].as_str()?).then_some(all)
}

#[test]
fn a_traceparent_goes_through_each_kind_of_message() {
    // Each mark with the number of calls between it and the request.
    let traced = [
        ("task", 1),
        ("called", 1),
        ("told by an entity", 2),
        ("reminded", 1),
        ("activated", 1),
        ("direct", 1),
        ("told", 1),
        ("handler", 0),
        ("future", 0),
        ("actor future", 1),
    ];
    let untraced = ["periodic", "outside"];
    for mode in ["embedded", "cluster"] {
        let certificate = tempfile::NamedTempFile::new().unwrap();
        let collector = Collector::https(certificate.path());
        let mut shop = Command::new(std::env::current_exe().unwrap());
        collector.receive_from(&mut shop);
        shop.args(["--exact", "traces::a_shop", "--nocapture"]).env(MODE, mode).env("OTEL_BSP_SCHEDULE_DELAY", "50");
        shop.env("OTEL_EXPORTER_OTLP_CERTIFICATE", certificate.path()).env("OTEL_EXPORTER_OTLP_HEADERS", "key=k");
        let mut shop = shop.stdin(Stdio::piped()).spawn().unwrap();
        let mut spans = BTreeMap::new();
        for name in traced.iter().map(|(name, _)| name).chain(&untraced).chain(&["rooted"]) {
            wait_until(name, || {
                ancestry(&spans, name).is_some() || {
                    let export = collector.next();
                    assert_eq!(export.header("key"), Some("k"));
                    spans.extend(
                        export.spans().into_iter().map(|span| (span["spanId"].as_str().unwrap().to_owned(), span)),
                    );
                    false
                }
            });
        }
        assert!(shop.wait().unwrap().success());
        for (name, calls) in traced {
            let all = ancestry(&spans, name).unwrap();
            assert_eq!(all.len(), calls + 2, "{mode}: {all:#?}");
            assert!(all.iter().all(|span| span["traceId"] == TRACE && span["traceState"] == "a=1,b=2"), "{all:#?}");
            assert_eq!(attribute(all[0], "user")["stringValue"], "ada l", "{mode}: {name}");
        }
        for name in &untraced {
            assert_eq!(ancestry(&spans, name).unwrap().len(), 1, "{mode}: {name}");
        }
        assert_eq!(ancestry(&spans, "rooted").unwrap()[2]["name"], "GET /look");
        let servers: Vec<_> = spans.values().filter(|span| span["kind"] == 2 && span["traceId"] == TRACE).collect();
        assert_eq!(servers.len(), 1, "{servers:#?}");
        assert_eq!(servers[0]["name"], "GET /buy/{item}");
        assert_eq!(attribute(servers[0], "http.response.status_code")["intValue"], "200");
    }
}
