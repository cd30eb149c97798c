//! `CancelOnDrop`: the future of a value that is needed only while the future exists.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use actinic_actors::runtime::{cancel, context};
use tokio::time::{sleep, Sleep};

use crate::{Cancel, Data, ObjectRef, TaskError, TaskErrorKind};

/// The future of [`ObjectRef::cancel_on_drop`] and [`ObjectRef::timeout`]. It works in any executor.
#[must_use = "dropping it cancels the task"]
pub struct CancelOnDrop<T: Data> {
    value: ObjectRef<T>,
    timeout: Option<Duration>,
    /// Started at the first poll without a value.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<T: Data> ObjectRef<T> {
    /// A future of the value that [cancels](crate::Runtime::cancel) the task if it is dropped before the value is ready. So the work for a
    /// web request ends when its client leaves. But a method on `&mut self` runs to its end once it has started, and can check
    /// [`is_cancelled`](crate::is_cancelled).
    pub fn cancel_on_drop(self) -> CancelOnDrop<T> {
        CancelOnDrop { value: self, timeout: None, timer: None }
    }

    /// As [`ObjectRef::cancel_on_drop`]. After `timeout` from its first poll, the future cancels the task and returns `TimedOut`. A task
    /// that has started may still take effect.
    pub fn timeout(self, timeout: Duration) -> CancelOnDrop<T> {
        CancelOnDrop { value: self, timeout: Some(timeout), timer: None }
    }
}

impl<T: Data> Future for CancelOnDrop<T> {
    type Output = Result<T, TaskError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if let Poll::Ready(value) = Pin::new(&mut this.value).poll(cx) {
            return Poll::Ready(value);
        }
        let Some(waited) = this.timeout else { return Poll::Pending };
        let timer = match &mut this.timer {
            Some(timer) => timer,
            none => none.insert(context::with_thread(|thread| {
                let _io = thread.engine().io.enter();
                Box::pin(sleep(waited))
            })?),
        };
        timer.as_mut().poll(cx).map(|()| {
            leave(&this.value);
            Err(TaskErrorKind::TimedOut { waited }.into())
        })
    }
}

impl<T: Data> Drop for CancelOnDrop<T> {
    fn drop(&mut self) {
        if !self.value.has_come() {
            leave(&self.value);
        }
    }
}

fn leave<T: Data>(value: &ObjectRef<T>) {
    match value.as_object().producer() {
        Some(task) => cancel::on_caller_left(&task),
        None => _ = value.cancel(),
    }
}
