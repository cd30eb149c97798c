//! Runs user code with the faults that a plan of [chaos](crate::chaos) gives it.

use super::task_cell::Body;
use crate::chaos::inject::{CallFaults, CallKind};

/// Runs the code of a task or synchronous method with its faults. An `async` task meets them when it is polled.
#[inline]
pub(crate) fn around_body<V: 'static>(call: &str, is_async: bool, body: impl FnOnce() -> Body<V>) -> Body<V> {
    let faults = CallFaults::of(call, CallKind::Task);
    if faults.is_empty() {
        return body();
    }
    if !is_async {
        faults.before();
    }
    match body() {
        Body::Later(future) if is_async => Body::Later(faults.around(future)),
        // The items of an iterator follow later.
        other => {
            faults.after();
            other
        }
    }
}
