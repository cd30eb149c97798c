//! What a call inherits from the code that makes it: its fairness key, its spans of `tracing`, and its trace of OpenTelemetry.

use std::sync::Arc;

use actinic_actors::{protocol::TraceContext, tracing_copies};
use tracing::level_filters::LevelFilter;

use super::fairness;

#[inline]
pub(super) fn has_subscriber() -> bool {
    LevelFilter::current() != LevelFilter::OFF
}

/// The context for a call within this process. Such a call keeps the span of its caller itself, and needs no copy.
#[inline]
pub(crate) fn current() -> Option<Box<TraceContext>> {
    of_call(None, false)
}

/// The context for a message that is stored.
#[cfg(feature = "entities")]
pub(crate) fn of_message() -> Option<Box<TraceContext>> {
    of_call(None, true)
}

/// `own_key` replaces the fairness key of the caller. `may_leave` tells whether the call can run in another process.
#[inline]
pub(super) fn of_call(own_key: Option<&Arc<str>>, may_leave: bool) -> Option<Box<TraceContext>> {
    let mut context: Option<Box<TraceContext>> = cfg_select! {
        feature = "opentelemetry" => crate::telemetry::current(),
        _ => None,
    };
    fairness::on_key(own_key);
    if let Some(key) = own_key.cloned().or_else(fairness::current) {
        context.get_or_insert_default().fairness_key = Some(key);
    }
    if may_leave && has_subscriber() {
        let spans: Vec<tracing_copies::Record> = cfg_select! {
            any(feature = "cluster", feature = "entities") => super::span_copies::of_current_span(),
            _ => Vec::new(),
        };
        if !spans.is_empty() {
            context.get_or_insert_default().spans = spans;
        }
    }
    context
}

/// The span in which a call from another process runs.
pub(super) fn restored_span(trace: Option<&TraceContext>) -> Option<tracing::Span> {
    let spans = &trace?.spans;
    if spans.is_empty() || !has_subscriber() {
        return None;
    }
    tracing_copies::open_spans(spans).pop()
}

/// Runs code in the context of a call.
#[inline]
pub(crate) fn within<R>(trace: Option<&TraceContext>, run: impl FnOnce() -> R) -> R {
    #[cfg(feature = "opentelemetry")]
    let run = || crate::telemetry::within(trace, run);
    let _span = restored_span(trace).map(tracing::Span::entered);
    fairness::within(trace.and_then(|trace| trace.fairness_key.as_ref()), run)
}
