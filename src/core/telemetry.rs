//! Follows a request through tasks and actors as one trace of OpenTelemetry. It needs the feature `opentelemetry`.
//!
//! A task or a call that is made inside a span runs inside a child span, in any process. So a trace goes on from a web request
//! through tasks, actors and stored messages, with its `tracestate` and baggage. A call that is made outside of any span gets no span.
//! Neither do constructors, timers and periodic reminders.
//!
//! ```no_run
//! use actinic::{prelude::*, telemetry::{self, opentelemetry::{global, trace::Tracer}}};
//!
//! #[remote]
//! fn square(n: u64) -> u64 {
//!     n * n
//! }
//!
//! // With OTEL_EXPORTER_OTLP_ENDPOINT=http://localhost:4318
//! let _exporter = telemetry::export_from_env()?;
//! let rt = Runtime::init()?;
//! global::tracer("app").in_span("request", |_| rt.get(&square.remote(7)))?;
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! A driver can also install any other global tracer provider. Workers never run `main`. They get the variables `OTEL_*` of their
//! driver, and call [`export_from_env`] themselves.
//!
//! Subscribers, and messages to an `Addr` or a `Recipient`, do not continue a trace.
//!
//! The caller's span must be the current span of the crate `opentelemetry`, in the version that this module exports.

mod exporter;

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use actinic_actors::{
    environment::variable,
    protocol::{TraceContext, TraceParent},
};

pub use opentelemetry;
use opentelemetry::{
    baggage::{BaggageExt, KeyValueMetadata},
    global,
    trace::{SpanContext, TraceContextExt, TraceFlags},
    Context,
};
use opentelemetry_sdk::trace::SdkTracerProvider;

/// Whether [`export_from_env`] has installed an exporter.
pub(crate) static IS_EXPORTING: AtomicBool = AtomicBool::new(false);

/// The result of [`export_from_env`]. Keep it until the program ends: its drop exports the remaining spans.
#[derive(Debug)]
#[must_use = "the export ends when this is dropped"]
pub struct TraceExport(SdkTracerProvider);

impl TraceExport {
    /// Returns a function that exports the spans that have ended so far.
    pub(crate) fn flusher(&self) -> impl Fn() + Send + Sync + 'static + use<> {
        let provider = self.0.clone();
        move || {
            let _ = provider.force_flush();
        }
    }
}

impl Drop for TraceExport {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            tracing::warn!(%error, "cannot export the last spans");
        }
    }
}

/// Starts the export of traces, as the variables `OTEL_*` describe it.
///
/// It installs a global tracer provider that sends spans to `OTEL_EXPORTER_OTLP_ENDPOINT`, over HTTP or HTTPS. It does nothing if that
/// variable is not set, if `OTEL_SDK_DISABLED` is `true`, or if `OTEL_TRACES_EXPORTER` is `none`.
///
/// It also reads `OTEL_EXPORTER_OTLP_*` for `HEADERS`, `CERTIFICATE`, `TIMEOUT`, `COMPRESSION` (`none` or `gzip`) and `PROTOCOL`
/// (`http/json`, the default, or `http/protobuf`). The variables of the SDK apply, such as `OTEL_SERVICE_NAME`.
///
/// For gRPC, client certificates or redirects, use a local collector.
///
/// Any other protocol gives a warning, and `http/json` is used. If any other variable is invalid, or HTTPS has no root certificate, this
/// function warns and exports nothing.
///
/// After a network error or the status 429, 502, 503 or 504, a batch is retried up to three times within `TIMEOUT`. Batches leave every
/// five seconds, so a killed process loses its last spans. On a cluster, `CERTIFICATE` needs the same absolute path on each node.
///
/// # Errors
/// None at present.
pub fn export_from_env() -> io::Result<Option<TraceExport>> {
    let exporter = match exporter::from_env() {
        Ok(Some(exporter)) => exporter,
        Ok(None) => return Ok(None),
        Err(error) => {
            actinic_actors::report::warn_once(&format!("no spans are exported: {error}"));
            return Ok(None);
        }
    };
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).build();
    global::set_tracer_provider(provider.clone());
    IS_EXPORTING.store(true, Ordering::Relaxed);
    Ok(Some(TraceExport(provider)))
}

/// The variables that workers get from their driver.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| name.starts_with("OTEL_")).filter_map(|name| {
        let value = variable(&name)?.into_string().ok()?;
        Some((name, value))
    })
}

/// Whether this thread's `opentelemetry` context still exists. The destructor of a thread-local value may make calls after the context
/// is destroyed, and `opentelemetry` would then panic.
#[inline]
pub(crate) fn has_context() -> bool {
    // `MARK` is created after the context, so it is destroyed before the context. The `Box` gives it a destructor.
    thread_local!(static MARK: Box<u8> = Context::map_current(|_| Box::new(0)));
    MARK.try_with(|_| ()).is_ok()
}

/// The span of this thread, if there is one.
#[inline]
pub(crate) fn current() -> Option<Box<TraceContext>> {
    if !has_context() {
        return None;
    }
    Context::map_current(|context| {
        if !context.has_active_span() {
            return None;
        }
        let active = context.span();
        let span = active.span_context();
        if !span.is_valid() {
            return None;
        }
        let trace_id = u128::from_be_bytes(span.trace_id().to_bytes());
        let span_id = u64::from_be_bytes(span.span_id().to_bytes());
        let parent = TraceParent { trace: trace_id, span: span_id, flags: span.trace_flags().to_u8() };
        let mut current = TraceContext::from(parent);
        current.state = span.trace_state().header();
        for (name, (value, metadata)) in context.baggage() {
            current.baggage.push((name.to_string(), value.to_string(), metadata.as_str().to_owned()));
        }
        Some(Box::new(current))
    })
}

/// The inverse of [`current`].
pub(crate) fn restored(trace: &TraceContext) -> Context {
    let Some(TraceParent { trace: trace_id, span: span_id, flags }) = trace.parent else { return Context::new() };
    let state = trace.state.parse().unwrap_or_default();
    let is_remote = true;
    let span = SpanContext::new(trace_id.into(), span_id.into(), TraceFlags::new(flags), is_remote, state);
    let context = Context::new().with_remote_span_context(span);
    if trace.baggage.is_empty() {
        return context;
    }
    let entries = trace.baggage.iter().cloned();
    context.with_baggage(entries.map(|(name, value, metadata)| KeyValueMetadata::new(name, value, metadata.as_str())))
}

/// Runs code in the span of `trace`, or outside of any span.
#[inline]
pub(crate) fn within<R>(trace: Option<&TraceContext>, run: impl FnOnce() -> R) -> R {
    let trace = trace.filter(|trace| trace.parent.is_some());
    let must_switch = has_context() && (trace.is_some() || Context::map_current(Context::has_active_span));
    let _attached = if must_switch {
        let context = match trace {
            Some(trace) => restored(trace),
            None => Context::new(),
        };
        Some(context.attach())
    } else {
        None
    };
    run()
}
