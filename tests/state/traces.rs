//! Spans from a web request through tasks and actors, as a collector receives them.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::mpsc,
};

use actinic::{
    cluster::Cluster,
    prelude::*,
    telemetry::{
        export_from_env,
        opentelemetry::{
            global,
            trace::{FutureExt, TraceContextExt, Tracer},
            Context,
        },
    },
};
use actix_web::{
    test::{call_and_read_body, init_service, TestRequest},
    web, App,
};
use serde_json::Value;

use crate::{
    machine::{output_of, Machine, PROGRAM},
    processes::PATIENCE,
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

/// Accepts OTLP/HTTP requests, and passes their spans on.
fn collect(listener: &TcpListener, spans: &mpsc::Sender<Value>) {
    for mut stream in listener.incoming().flatten().map(BufReader::new) {
        let head: Vec<String> =
            stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let Some(request) = head.first() else { continue };
        assert_eq!(request, "POST /v1/traces HTTP/1.1");
        let mut body =
            vec![0; head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap()];
        stream.read_exact(&mut body).unwrap();
        let request: Value = serde_json::from_slice(&body).unwrap();
        request["resourceSpans"][0]["scopeSpans"]
            .as_array()
            .unwrap()
            .iter()
            .for_each(|scope| _ = spans.send(scope["spans"][0].clone()));
        let _ = stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    }
}

#[test]
fn a_trace_goes_from_a_web_request_through_tasks_and_actors() {
    for mode in ["embedded", "cluster"] {
        let (listener, (sender, received), machine) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel(), Machine::new());
        let mut service = machine.program(std::env::current_exe().unwrap());
        service.args(["--exact", "traces::a_service", "--nocapture"]).env(PROGRAM, mode).env("NO_PROXY", "*");
        service.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", listener.local_addr().unwrap()));
        std::thread::spawn(move || collect(&listener, &sender));
        output_of(service).succeeds_with(&["1 passed"]);
        let spans: Vec<Value> = (0..5).map(|_| received.recv_timeout(PATIENCE).unwrap()).collect();
        let span = |name: &str| spans.iter().find(|span| span["name"].as_str().unwrap().ends_with(name)).unwrap();
        for (child, parent) in
            [("::order", "GET /order"), ("ping", "::order"), ("fails", "::order"), ("square", "::order")]
        {
            assert_eq!(span(child)["parentSpanId"], span(parent)["spanId"], "{spans:#?}");
            assert_eq!(span(child)["traceId"], span(parent)["traceId"]);
        }
        assert_eq!([span("fails"), span("square")].map(|span| span["status"]["code"].as_u64()), [Some(2), None]);
        assert!(received.try_recv().is_err(), "the task outside of the request has no span");
    }
}
