//! Runs user code in the span of its task.

use actinic_actors::{protocol::TraceContext, runtime::task::TaskHead};
use futures::future::BoxFuture;
use opentelemetry::{
    global,
    trace::{FutureExt, SpanKind, Status, TraceContextExt, Tracer},
    Context, KeyValue,
};

use super::task_cell::{Body, Given};
use crate::telemetry::{has_context, restored};

/// Starts the span of one attempt, and returns a context with it. The span ends when the last clone of the context is dropped.
fn start_span(head: &TaskHead, parent: &TraceContext) -> Context {
    let parent = restored(parent);
    let tracer = global::tracer("actinic");
    let attributes = [
        KeyValue::new("actinic.task.id", head.id.to_string()),
        KeyValue::new("actinic.task.attempt", i64::from(head.attempts())),
        KeyValue::new("process.pid", i64::from(std::process::id())),
    ];
    let builder = tracer.span_builder(head.name().to_owned()).with_kind(SpanKind::Consumer).with_attributes(attributes);
    parent.with_span(builder.start_with_context(&tracer, &parent))
}

/// A guard that marks its span as failed if user code panics or is cancelled before [`SpanOutcome::set`] is called.
struct SpanOutcome(Option<Context>);

impl SpanOutcome {
    fn set<V>(mut self, given: Given<V>) -> Given<V> {
        let context = self.0.take();
        if let Some(context) = context
            && let Err(error) = &given
        {
            context.span().set_status(Status::error(error.to_string()));
        }
        given
    }
}

impl Drop for SpanOutcome {
    fn drop(&mut self) {
        if let Some(context) = &self.0 {
            context.span().set_status(Status::error("it has panicked or was cancelled"));
        }
    }
}

/// Runs user code in the span of its task. `body` is called once.
pub(crate) fn around_body<V: 'static>(
    head: &TaskHead,
    parent: Option<&TraceContext>,
    body: impl FnOnce() -> Body<V>,
) -> Body<V> {
    let Some(context) = context_of_body(head, parent) else { return body() };
    in_context(context, Box::new(body))
}

/// The context in which the body must run. `None` if the current context of this thread is already right.
#[inline]
fn context_of_body(head: &TaskHead, parent: Option<&TraceContext>) -> Option<Context> {
    if !has_context() {
        return None;
    }
    if let Some(parent) = parent {
        return Some(start_span(head, parent));
    }
    // A thread that waits inside a span can run an unrelated task, which must not inherit that span.
    let is_in_span = Context::map_current(Context::has_active_span);
    if is_in_span {
        Some(Context::new())
    } else {
        None
    }
}

fn in_context<V: 'static>(context: Context, body: Box<dyn FnOnce() -> Body<V> + '_>) -> Body<V> {
    let outcome = SpanOutcome(Some(context.clone()));
    let _attached = context.clone().attach();
    match body() {
        Body::Now(given) => Body::Now(outcome.set(given)),
        Body::Later(future) => {
            let observed = async move { outcome.set(future.await) };
            Body::Later(Box::pin(observed.with_context(context)))
        }
        deferred @ Body::Deferred(_) => {
            // The span ends when the method returns, before the reply. Without `set`, the guard would mark the span as failed.
            let _ = outcome.set(Ok(()));
            deferred
        }
    }
}

/// As [`around_body`], for an `async` method.
pub(crate) fn around_future<V: 'static>(
    head: &TaskHead,
    parent: Option<&TraceContext>,
    future: BoxFuture<'static, Given<V>>,
) -> BoxFuture<'static, Given<V>> {
    let Some(parent) = parent else { return future };
    let context = start_span(head, parent);
    let outcome = SpanOutcome(Some(context.clone()));
    let observed = async move { outcome.set(future.await) };
    Box::pin(observed.with_context(context))
}
