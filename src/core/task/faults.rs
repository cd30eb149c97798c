//! Runs user code with the faults that a [chaos](crate::chaos) plan injects.

use super::task_cell::Body;
use crate::chaos::inject::{CallFaults, CallKind};

/// Runs the code of a task or synchronous method with its faults. The faults of an `async` task take effect when the task is polled.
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
        // An iterator yields its items only later, after these faults.
        other => {
            faults.after();
            other
        }
    }
}
