//! The source of a streaming method. The method's iterator may borrow the actor's state, so one future holds the iterator, the state and
//! the state's lock.

use std::{future::Future, sync::Arc, task::Poll};

use actinic_actors::runtime::library;
use futures::{
    future::{poll_fn, BoxFuture},
    stream::{self, BoxStream},
    FutureExt, StreamExt,
};
use parking_lot::Mutex;

use super::StreamSource;
use crate::task::task_cell::Given;

/// Why the future of a method is pending without a waker.
enum Yielded<T> {
    /// The method has returned its iterator or stream.
    Start,
    Item(T),
}

/// A call is first polled within the turn of its actor. After this future, it continues on a thread of its own.
async fn leave_turn() {
    let mut has_left = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_left, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Passes values out of the future of a method.
pub struct Yielder<T>(Arc<Mutex<Option<Yielded<T>>>>);

impl<T: Send + 'static> Yielder<T> {
    /// Yields all items of an iterator, which may block. An actor with `max_concurrency` must start its next call meanwhile.
    pub fn iterator<'a>(self, items: Box<dyn Iterator<Item = T> + Send + 'a>) -> BoxFuture<'a, ()> {
        if library::max_concurrency().is_none() {
            return self.stream(stream::iter(items).boxed());
        }
        self.stream(leave_turn().map(|()| stream::iter(items)).flatten_stream().boxed())
    }

    /// Yields all items of a stream.
    pub fn stream(self, mut items: BoxStream<'_, T>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.pass(Yielded::Start).await;
            while let Some(item) = items.next().await {
                self.pass(Yielded::Item(item)).await;
            }
        })
    }

    /// Stores a value, and stays pending until the source has taken it.
    async fn pass(&self, yielded: Yielded<T>) {
        *self.0.lock() = Some(yielded);
        poll_fn(|_| if self.0.lock().is_some() { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

impl<T: Send + 'static> StreamSource<T> {
    /// Runs `method` until it begins to yield. Each poll of the source continues the method.
    #[doc(hidden)]
    pub fn of_method<F>(method: impl FnOnce(Yielder<T>) -> F) -> BoxFuture<'static, Given<Self>>
    where
        F: Future<Output = Given<()>> + Send + 'static,
    {
        let yielded = Arc::new(Mutex::new(None));
        let mut method = method(Yielder(yielded.clone())).boxed();
        let mut steps = stream::poll_fn(move |cx| match method.poll_unpin(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(None),
            Poll::Ready(Err(error)) => Poll::Ready(Some(Err(error))),
            Poll::Pending => match yielded.lock().take() {
                Some(step) => Poll::Ready(Some(Ok(step))),
                None => Poll::Pending,
            },
        })
        .fuse();
        Box::pin(async move {
            // The first step is never an item, so this discards at most `Yielded::Start`.
            if let Some(Err(error)) = steps.next().await {
                return Err(error);
            }
            let items = stream::poll_fn(move |cx| match std::task::ready!(steps.poll_next_unpin(cx)) {
                Some(Ok(Yielded::Item(item))) => Poll::Ready(Some(item)),
                _ => Poll::Ready(None),
            });
            Ok(Self::Async(items.boxed()))
        })
    }
}
