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
    /// The timer starts at the first poll that finds no value.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<T: Data> ObjectRef<T> {
    /// Returns a future of the value. Dropping the future before the value is ready [cancels](crate::Runtime::cancel) the task.
    ///
    /// Use it in a request handler, so that the work ends when the client leaves. A plain reference never cancels its task.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// async fn never() {
    ///     std::future::pending().await
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let result = never.remote();
    /// let future = result.clone().cancel_on_drop();
    /// drop(future);
    /// assert!(rt.get(result).unwrap_err().is_cancelled());
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// A method on `&mut self` runs to its end once it has started. It can check [`is_cancelled`](crate::is_cancelled) to end early.
    pub fn cancel_on_drop(self) -> CancelOnDrop<T> {
        CancelOnDrop { value: self, timeout: None, timer: None }
    }

    /// Returns a future of the value. After `timeout`, the future cancels the task and fails with `TimedOut`.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// async fn never() {
    ///     std::future::pending().await
    /// }
    ///
    /// #[actix::main]
    /// async fn main() -> actinic::Result<()> {
    ///     let _rt = Runtime::init()?;
    ///     let result = never.remote().timeout(Duration::from_millis(10)).await;
    ///     assert!(result.unwrap_err().is_timeout());
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The time counts from the first poll. A task that has started may still take effect. Dropping the future cancels the task, as with
    /// [`ObjectRef::cancel_on_drop`].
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
        let Some(timeout) = this.timeout else { return Poll::Pending };
        let timer = match &mut this.timer {
            Some(timer) => timer,
            None => {
                let new_timer = context::with_thread(|thread| {
                    let _io = thread.engine().io.enter();
                    Box::pin(sleep(timeout))
                })?;
                this.timer.insert(new_timer)
            }
        };
        if timer.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        on_caller_left(&this.value);
        Poll::Ready(Err(TaskErrorKind::TimedOut { waited: timeout }.into()))
    }
}

impl<T: Data> Drop for CancelOnDrop<T> {
    fn drop(&mut self) {
        if !self.value.has_come() {
            on_caller_left(&self.value);
        }
    }
}

/// Cancels the task of a value for which the caller no longer waits.
fn on_caller_left<T: Data>(value: &ObjectRef<T>) {
    match value.as_object().producer() {
        Some(task) => cancel::on_caller_left(&task),
        None => {
            value.cancel();
        }
    }
}
