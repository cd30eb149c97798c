//! Sends spans to a collector, in the JSON encoding of OTLP/HTTP (OpenTelemetry Protocol 1.x, "JSON Protobuf Encoding").
//!
//! The crate `opentelemetry-otlp` does the same, but needs `tonic` and `prost` even for JSON.

use std::{
    io,
    time::{Duration, SystemTime},
};

use opentelemetry::{
    trace::{SpanId, SpanKind, Status},
    Key, KeyValue, Value,
};
use opentelemetry_sdk::{
    error::{OTelSdkError, OTelSdkResult},
    trace::{SpanData, SpanExporter},
    Resource,
};
use serde_json::{json, Value as Json};

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct OtlpExporter {
    endpoint: String,
    agent: ureq::Agent,
    resource: Json,
}

impl OtlpExporter {
    pub(super) fn new(endpoint: String) -> io::Result<Self> {
        if !endpoint.starts_with("http://") {
            return Err(io::Error::other(format!(
                "the OTLP endpoint {endpoint} must begin with http://; use a local collector"
            )));
        }
        let agent = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).build().into();
        Ok(Self { endpoint, agent, resource: json!([]) })
    }
}

impl SpanExporter for OtlpExporter {
    /// The batch processor calls this on a thread of its own, so it may block.
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let scope = |span: &SpanData| json!({ "scope": { "name": span.instrumentation_scope.name() }, "spans": [encode(span)] });
        let scopes: Json = batch.iter().map(scope).collect();
        let body = json!({ "resourceSpans": [{ "resource": { "attributes": self.resource }, "scopeSpans": scopes }] });
        let sent = self.agent.post(&self.endpoint).content_type("application/json").send(body.to_string());
        sent.map(drop)
            .map_err(|error| OTelSdkError::InternalFailure(format!("cannot send to {}: {error}", self.endpoint)))
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.iter().map(|(key, value)| attribute(key, value)).collect();
    }
}

fn attribute(key: &Key, value: &Value) -> Json {
    let value = match value {
        Value::Bool(flag) => json!({ "boolValue": flag }),
        Value::I64(number) => json!({ "intValue": number.to_string() }),
        Value::F64(number) if number.is_finite() => json!({ "doubleValue": number }),
        other => json!({ "stringValue": other.to_string() }),
    };
    json!({ "key": key.as_str(), "value": value })
}

fn attributes(all: &[KeyValue]) -> Json {
    all.iter().map(|pair| attribute(&pair.key, &pair.value)).collect()
}

fn nanos(time: SystemTime) -> String {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
}

fn encode(span: &SpanData) -> Json {
    let kind = match span.span_kind {
        SpanKind::Internal => 1,
        SpanKind::Server => 2,
        SpanKind::Client => 3,
        SpanKind::Producer => 4,
        SpanKind::Consumer => 5,
    };
    let status = match &span.status {
        Status::Unset => json!({}),
        Status::Ok => json!({ "code": 1 }),
        Status::Error { description } => json!({ "code": 2, "message": description }),
    };
    let events = span.events.iter().map(|event| {
        json!({ "name": event.name, "timeUnixNano": nanos(event.timestamp), "attributes": attributes(&event.attributes) })
    });
    let links = span.links.iter().map(|link| {
        json!({ "traceId": link.span_context.trace_id().to_string(), "spanId": link.span_context.span_id().to_string() })
    });
    json!({
        "traceId": span.span_context.trace_id().to_string(),
        "spanId": span.span_context.span_id().to_string(),
        "parentSpanId": if span.parent_span_id == SpanId::INVALID { String::new() } else { span.parent_span_id.to_string() },
        "name": span.name,
        "kind": kind,
        "startTimeUnixNano": nanos(span.start_time),
        "endTimeUnixNano": nanos(span.end_time),
        "attributes": attributes(&span.attributes),
        "events": events.collect::<Json>(),
        "links": links.collect::<Json>(),
        "status": status,
    })
}
