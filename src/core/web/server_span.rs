//! The span of a request. It continues the trace of the header `traceparent`, or begins one.

use std::{collections::HashMap, sync::atomic::Ordering};

use actix_web::{dev::ServiceRequest, http::StatusCode};
use opentelemetry::{
    global,
    propagation::TextMapPropagator,
    trace::{SpanKind, Status, TraceContextExt, Tracer},
    Context, ContextGuard, KeyValue,
};
use opentelemetry_sdk::propagation::{BaggagePropagator, TraceContextPropagator};

/// A longer header is ignored, since each call and message of the request would carry it.
const HEADER_BYTES_MAX: usize = 8192;

/// The span ends when this value is dropped, even if the handler has kept the span's context.
pub(super) struct ServerSpan(Context);

impl ServerSpan {
    /// `None` if there is neither an exporter nor a `traceparent`, or if outer middleware has started a span.
    pub(super) fn start(request: &ServiceRequest) -> Option<Self> {
        // A request has few headers, so a linear search is faster than hashing the name.
        let has_parent = || request.headers().keys().any(|name| name.as_str() == "traceparent");
        let is_traced = crate::telemetry::IS_EXPORTING.load(Ordering::Relaxed) || has_parent();
        if !is_traced || Context::map_current(Context::has_active_span) {
            return None;
        }
        let mut headers = HashMap::new();
        for header_name in ["traceparent", "tracestate", "baggage"] {
            let lines = request.headers().get_all(header_name).filter_map(|line| line.to_str().ok());
            let items: Vec<_> = lines.flat_map(|line| line.split(',')).map(str::trim).collect();
            let value = items.join(",");
            if !value.is_empty() && value.len() <= HEADER_BYTES_MAX {
                headers.insert(header_name.to_owned(), value);
            }
        }
        let parent = TraceContextPropagator::new().extract(&headers);
        let parent = BaggagePropagator::new().extract_with_context(&parent, &headers);
        let method = request.method();
        let mut span_name = method.to_string();
        let mut attributes = vec![
            KeyValue::new("http.request.method", method.to_string()),
            KeyValue::new("url.path", request.path().to_owned()),
        ];
        if let Some(route) = request.match_pattern() {
            span_name = format!("{method} {route}");
            attributes.push(KeyValue::new("http.route", route));
        }
        let tracer = global::tracer("actinic");
        let builder = tracer.span_builder(span_name).with_kind(SpanKind::Server).with_attributes(attributes);
        let span = builder.start_with_context(&tracer, &parent);
        Some(Self(parent.with_span(span)))
    }

    pub(super) fn enter(&self) -> ContextGuard {
        self.0.clone().attach()
    }

    pub(super) fn set_status(&self, status: StatusCode) {
        self.0.span().set_attribute(KeyValue::new("http.response.status_code", i64::from(status.as_u16())));
        if status.is_server_error() {
            self.0.span().set_status(Status::error(status.to_string()));
        }
    }
}

impl Drop for ServerSpan {
    fn drop(&mut self) {
        self.0.span().end();
    }
}
