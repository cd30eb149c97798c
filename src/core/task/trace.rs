//! The trace context of the running code. Without the feature `opentelemetry` there is none, so callers need no `cfg`.

#[cfg(not(feature = "opentelemetry"))]
use actinic_actors::protocol::TraceContext;

#[cfg(feature = "opentelemetry")]
pub(crate) use crate::telemetry::{current, within};

#[cfg(not(feature = "opentelemetry"))]
#[inline]
pub(crate) fn current() -> Option<Box<TraceContext>> {
    None
}

#[cfg(not(feature = "opentelemetry"))]
#[inline]
pub(crate) fn within<R>(_trace: Option<&TraceContext>, run: impl FnOnce() -> R) -> R {
    run()
}
