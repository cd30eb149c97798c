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
use serde_json::json;

use crate::{
    collector::{attribute, Collector, NO_ANSWER},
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
    program.args(["--exact", &format!("traces::{name}"), "--nocapture"]).env(PROGRAM, mode);
    collector.receive_from(&mut program);
    program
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
fn an_unsupported_protocol_falls_back_to_json() {
    let collector = Collector::http(&[]);
    export_a_span(&collector, &[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]).succeeds_with(&["sent as http/json"]);
    assert_eq!(collector.next().header("content-type"), Some("application/json"));
}

#[test]
fn a_disabled_sdk_exports_nothing() {
    let collector = Collector::http(&[]);
    export_a_span(&collector, &[("OTEL_SDK_DISABLED", "True")]).succeeds_with(&["1 passed"]);
    export_a_span(&collector, &[("OTEL_TRACES_EXPORTER", "none")]).succeeds_with(&["1 passed"]);
    assert!(collector.is_empty());
}

#[test]
fn an_invalid_variable_is_named_in_a_warning() {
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
        assert!(output.succeeded && output.text.contains(&name) && output.text.contains(hint), "{output:?}");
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
