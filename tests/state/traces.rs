//! Spans from a web request through tasks and actors, as a collector receives them.

use std::process::{Command, Stdio};

use actinic::{
    cluster::Cluster,
    prelude::*,
    telemetry::{
        export_from_env,
        opentelemetry::{
            global,
            trace::{FutureExt, TraceContextExt, Tracer},
            Context, KeyValue, Value as Attribute,
        },
    },
};
use actix_web::{
    test::{call_and_read_body, init_service, TestRequest},
    web, App,
};
use serde_json::{json, Value};

use crate::{
    collector::{Collector, NO_ANSWER},
    machine::{output_of, CommandOutput, Machine, Running, PROGRAM},
    program::{fails, square, Clerk, ClerkHandle},
};

#[remote]
async fn order(clerk: ClerkHandle) -> Result<u64, TaskError> {
    clerk.ping(false).await?;
    let _ = fails.remote().await;
    square.options().resource("there", 1.0).remote(3).await
}

/// Not a test: a web service that answers one request.
#[test]
fn a_service() {
    let Ok(mode) = std::env::var(PROGRAM) else { return };
    let _export = export_from_env().unwrap();
    let cluster = (mode == "cluster").then(|| Cluster::with_resources(&[&[], &[("there", 1.0)]]).unwrap());
    let builder = cluster.as_ref().map(|cluster| Runtime::builder().address(cluster.address()));
    let rt = builder.unwrap_or_else(|| Runtime::builder().resource("there", 1.0)).init().unwrap();
    rt.get(square.remote(1)).unwrap();
    let handler = || async {
        let context = Context::current_with_span(global::tracer("shop").start("GET /order"));
        async { order.remote(Clerk::remote()).await.unwrap().to_string() }.with_context(context).await
    };
    actix_web::rt::System::new().block_on(async {
        let app = init_service(App::new().route("/order", web::get().to(handler))).await;
        assert_eq!(call_and_read_body(&app, TestRequest::get().uri("/order").to_request()).await, "9");
    });
}

/// Runs a function of this file as a program that exports to `collector`.
fn program(machine: &Machine, name: &str, mode: &str, collector: &Collector) -> Command {
    let mut program = machine.program(std::env::current_exe().unwrap());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("OTEL_")) {
        program.env_remove(name);
    }
    program.args(["--exact", &format!("traces::{name}"), "--nocapture"]).env(PROGRAM, mode).env("NO_PROXY", "*");
    program.env("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.endpoint);
    program
}

fn attribute<'a>(span: &'a Value, key: &str) -> &'a Value {
    &span["attributes"].as_array().unwrap().iter().find(|pair| pair["key"] == key).unwrap()["value"]
}

#[test]
fn a_trace_goes_from_a_web_request_through_tasks_and_actors() {
    for mode in ["embedded", "cluster"] {
        let machine = Machine::new();
        let collector = Collector::http(&[]);
        output_of(program(&machine, "a_service", mode, &collector)).succeeds_with(&["1 passed"]);
        let mut spans = Vec::new();
        while spans.len() < 5 {
            spans.extend(collector.next().spans());
        }
        let span = |name: &str| spans.iter().find(|span| span["name"].as_str().unwrap().ends_with(name)).unwrap();
        for (child, parent) in
            [("::order", "GET /order"), ("ping", "::order"), ("fails", "::order"), ("square", "::order")]
        {
            assert_eq!(span(child)["parentSpanId"], span(parent)["spanId"], "{spans:#?}");
            assert_eq!(span(child)["traceId"], span(parent)["traceId"]);
        }
        assert_eq!([span("fails"), span("square")].map(|span| span["status"]["code"].as_u64()), [Some(2), Some(0)]);
        assert!(spans.len() == 5 && collector.is_empty(), "the task outside of the request has no span");
    }
}

/// Not a test: a program that exports one span. In the mode `stay`, it adds another and runs until its input is closed.
#[test]
fn a_span() {
    let Ok(mode) = std::env::var(PROGRAM) else { return };
    let _export = export_from_env().unwrap();
    let sizes = KeyValue::new("sizes", Attribute::Array(vec![1_i64, 2].into()));
    global::tracer("shop").in_span("first", |context| context.span().set_attribute(sizes));
    if mode == "stay" {
        global::tracer("shop").in_span("second", |_| ());
        std::io::stdin().lines().for_each(drop);
    }
}

fn export_a_span(collector: &Collector, variables: &[(&str, &str)]) -> CommandOutput {
    let machine = Machine::new();
    let mut program = program(&machine, "a_span", "end", collector);
    program.envs(variables.iter().copied());
    output_of(program)
}

/// Starts a program that exports each span alone and at once, and runs until its input is closed.
fn start(program: &mut Command) -> Running {
    program.env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1").env("OTEL_BSP_SCHEDULE_DELAY", "50");
    Running(program.stdin(Stdio::piped()).spawn().unwrap())
}

#[test]
fn an_export_has_its_headers_and_keeps_arrays() {
    let collector = Collector::http(&[]);
    export_a_span(&collector, &[("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Basic%20YQ==, team=a")])
        .succeeds_with(&[]);
    let export = collector.next();
    assert_eq!([export.header("authorization"), export.header("team")], [Some("Basic YQ=="), Some("a")]);
    let sizes = json!([{ "intValue": "1" }, { "intValue": "2" }]);
    assert_eq!(attribute(&export.spans()[0], "sizes")["arrayValue"]["values"], sizes);
}

#[test]
fn variables_select_protobuf_and_gzip() {
    let collector = Collector::http(&[]);
    let variables = [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
    ];
    export_a_span(&collector, &variables).succeeds_with(&[]);
    let export = collector.next();
    assert_eq!(export.header("content-type"), Some("application/x-protobuf"));
    assert_eq!(export.header("content-encoding"), Some("gzip"));
    assert!(export.body.starts_with(&[0x1f, 0x8b]));
}

#[test]
fn a_disabled_sdk_exports_nothing() {
    let collector = Collector::http(&[]);
    export_a_span(&collector, &[("OTEL_SDK_DISABLED", "True")]).succeeds_with(&["1 passed"]);
    assert!(collector.is_empty());
}

#[test]
fn an_invalid_variable_is_named_in_the_error() {
    let machine = Machine::new();
    let collector = Collector::https(&machine.path("own.pem"));
    let missing = machine.path("missing.pem");
    for (suffix, value, hint) in [
        ("ENDPOINT", collector.endpoint.trim_start_matches("https://"), "begins with http://"),
        ("PROTOCOL", "grpc", "use http/protobuf"),
        ("COMPRESSION", "zstd", "use gzip"),
        ("TIMEOUT", "5s", "milliseconds"),
        ("HEADERS", "key: secret", "NAME=VALUE"),
        ("CERTIFICATE", missing.to_str().unwrap(), "cannot read"),
        ("CLIENT_CERTIFICATE", missing.to_str().unwrap(), "not supported"),
    ] {
        let name = format!("OTEL_EXPORTER_OTLP_{suffix}");
        let output = export_a_span(&collector, &[(&name, value)]);
        assert!(!output.succeeded && output.text.contains(&name) && output.text.contains(hint), "{output:?}");
        assert!(!output.text.contains("secret"), "{output:?}");
    }
}

#[test]
fn https_needs_a_trusted_certificate() {
    let machine = Machine::new();
    let [own, other] = ["own.pem", "other.pem"].map(|name| machine.path(name));
    let collector = Collector::https(&own);
    let _other = Collector::https(&other);
    // The second variable selects the roots of the system.
    for name in ["OTEL_EXPORTER_OTLP_CERTIFICATE", "SSL_CERT_FILE"] {
        export_a_span(&collector, &[(name, other.to_str().unwrap())]).succeeds_with(&["1 passed"]);
        assert!(collector.is_empty());
        export_a_span(&collector, &[(name, own.to_str().unwrap())]).succeeds_with(&[]);
        assert_eq!(collector.next().spans()[0]["name"], "first");
    }
}

#[test]
fn a_batch_is_retried_within_its_timeout() {
    let attempts = |statuses, timeout_ms| {
        let machine = Machine::new();
        let collector = Collector::http(statuses);
        let _running =
            start(program(&machine, "a_span", "stay", &collector).env("OTEL_EXPORTER_OTLP_TIMEOUT", timeout_ms));
        std::iter::repeat_with(|| collector.next()).take_while(|export| export.spans()[0]["name"] == "first").count()
    };
    assert_eq!(attempts(&["429 Busy", "503 Busy\r\nretry-after: 1"], "0"), 3);
    assert_eq!(attempts(&["503 Busy\r\nretry-after: 25"], "20000"), 1);
    assert_eq!(attempts(&["400 Invalid"], "0"), 1);
    assert_eq!(attempts(&[NO_ANSWER], "3000"), 1);
}

#[cfg(all(feature = "web", feature = "sqlite"))]
mod messages {
    use std::collections::BTreeMap;

    use actinic::{telemetry::opentelemetry::baggage::BaggageExt, web::Requests};
    use actix::{Actor, Handler, ResponseActFuture, ResponseFuture, Supervised};
    use serde::{Deserialize, Serialize};

    use super::*;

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
    struct Till;

    #[remote]
    impl Till {
        fn new(_key: u64) -> Self {
            Self
        }

        fn note(&mut self, name: String) {
            mark(name);
        }

        fn pass(&mut self) {
            Till::of(2_u64).tell().note("told by an entity");
        }
    }

    #[remote(entity)]
    struct Shelf;

    #[remote]
    impl Shelf {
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
        let till = Till::of(1_u64);
        till.note("called").await.unwrap();
        till.tell().pass().await.unwrap();
        till.remind("once", Duration::ZERO).note("reminded").await.unwrap();
        till.remind_every("often", Duration::from_millis(500)).note("periodic").await.unwrap();
        let shelf = Shelf::of(1_u64);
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
        let Ok(mode) = std::env::var(PROGRAM) else { return };
        let _export = export_from_env().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let cluster = (mode == "cluster").then(|| Cluster::with_resources(&[&[], &[]]).unwrap());
        let builder = Runtime::builder().storage(format!("folder:{}", folder.path().display()));
        let rt = cluster.iter().fold(builder, |builder, cluster| builder.address(cluster.address())).init().unwrap();
        actix_web::rt::System::new().block_on(async {
            let app = App::new().wrap(Requests::new(&rt)).wrap(Requests::new(&rt));
            let app = init_service(app.route("/buy/{item}", web::get().to(buy))).await;
            let request = TestRequest::get()
                .uri("/buy/7")
                .insert_header(("traceparent", format!("00-{TRACE}-{CLIENT_SPAN}-01")))
                .insert_header(("tracestate", "a=1, b=2"))
                .insert_header(("baggage", "user=ada%20l"));
            assert_eq!(call_and_read_body(&app, request.to_request()).await, "bought");
        });
        Till::of(1_u64).tell().note("outside").get().unwrap();
        std::io::stdin().lines().for_each(drop);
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
            let machine = Machine::new();
            let collector = Collector::https(&machine.path("own.pem"));
            let mut shop = program(&machine, "messages::a_shop", mode, &collector);
            shop.env("OTEL_EXPORTER_OTLP_CERTIFICATE", machine.path("own.pem"))
                .env("OTEL_EXPORTER_OTLP_HEADERS", "key=k");
            let mut shop = start(&mut shop);
            let mut spans = BTreeMap::new();
            for name in traced.iter().map(|(name, _)| name).chain(&untraced) {
                crate::processes::wait_until(name, || {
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
            assert!(shop.0.wait().unwrap().success());
            for (name, calls) in traced {
                let all = ancestry(&spans, name).unwrap();
                assert_eq!(all.len(), calls + 2, "{mode}: {all:#?}");
                assert!(all.iter().all(|span| span["traceId"] == TRACE && span["traceState"] == "a=1,b=2"), "{all:#?}");
                assert_eq!(attribute(all[0], "user")["stringValue"], "ada l", "{mode}: {name}");
            }
            untraced.iter().for_each(|name| assert_eq!(ancestry(&spans, name).unwrap().len(), 1, "{mode}: {name}"));
            let servers: Vec<_> = spans.values().filter(|span| span["kind"] == 2).collect();
            assert_eq!(servers.len(), 1, "{servers:#?}");
            assert_eq!(servers[0]["name"], "GET /buy/{item}");
            assert_eq!(attribute(servers[0], "http.response.status_code")["intValue"], "200");
        }
    }
}
