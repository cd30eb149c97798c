//! What an operator sees of work in other processes: events of `tracing` with their spans, and metrics.

use std::{fs::File, sync::Mutex};

use actinic::{
    prelude::*,
    workflow::{StepError, Steps},
};
use futures::executor::block_on;
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use tracing::{info_span, Instrument};

use crate::{lines, modes::both, wait_until, MODES};

#[remote]
async fn translate(order: u32) {
    tokio::task::yield_now().await;
    tracing::debug!("this level is off");
    let report = async { tracing::error!(order, ratio = 0.5, is_late = true, text = "a\nb", "in a task") };
    report.instrument(info_span!("page", number = 3)).await;
    tracing::warn!(long = "é".repeat(100_000), "a long event");
}

#[remote(workflow)]
async fn publish_order(steps: Steps, order: u32) -> Result<(), StepError> {
    let work = |_| {
        tracing::info!("in a step");
        translate.remote(order)
    };
    steps.run("translate", work).await
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Desk;

#[remote]
impl Desk {
    fn new(_key: u32) -> Self {
        Self
    }

    fn receive(&mut self, order: u32) {
        tracing::info!("in a call");
        Desk::of(2).tell().forward(order);
    }

    fn forward(&mut self, order: u32) {
        tracing::info!("in a message");
        publish_order("a").start(order);
    }
}

// Guarantee: An event in any worker reaches the driver's subscriber, with its level, its fields and the spans of its request.
#[test]
fn events_reach_the_driver_in_the_spans_of_their_request() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let file = File::options().create(true).append(true).open(&log).unwrap();
    tracing_subscriber::fmt().json().with_writer(Mutex::new(file)).init();
    MODES.each(Runtime::builder().storage("control-store"), &|_rt| {
        File::create(&log).unwrap();
        info_span!("request", tenant = "acme", id = 17).in_scope(|| Desk::of(1).receive(7)).get().unwrap();
        let find = |message: &str| {
            let mut events = lines(&log).into_iter().filter_map(|line| serde_json::from_str::<Value>(&line).ok());
            events.find(|event| event["fields"]["message"] == message)
        };
        let request = json!({ "name": "request", "tenant": "acme", "id": 17 });
        for message in ["in a call", "in a message", "in a step", "a long event"] {
            wait_until(message, || find(message).is_some());
            assert_eq!(find(message).unwrap()["spans"], json!([request]), "{message}");
        }
        let event = find("in a task").unwrap();
        assert_eq!([&event["level"], &event["target"]], ["ERROR", "services::worker_events"]);
        assert_eq!(
            event["fields"],
            json!({ "message": "in a task", "order": 7, "ratio": 0.5, "is_late": true, "text": "a\nb" })
        );
        assert_eq!(event["spans"], json!([request, { "name": "page", "number": 3 }]));
        assert_eq!(find("this level is off"), None);
    });
}

#[remote(workflow)]
async fn refused(mut steps: Steps, (): ()) -> Result<(), StepError> {
    steps.retries(2, Duration::ZERO).run("try", async |_| Err("no")).await
}

both! {
    fn metrics_name_the_workflow(rt: Runtime) {
        refused("a").start(()).get().unwrap();
        block_on(refused("a").result()).unwrap_err();
        wait_until("the metrics arrive", || {
            let text = rt.state().prometheus().unwrap();
            let has = |parts: [&str; 2], value| {
                text.lines().any(|line| line.contains(r#"workflow="refused""#) && parts.iter().all(|part| line.contains(part)) && line.ends_with(value))
            };
            has(["workflow_runs_total", "FAILED"], " 1") && has(["workflow_failed_attempts_total", ""], " 2")
        });
    }
}
