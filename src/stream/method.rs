//! The source of a streaming method. Its iterator may borrow the actor's state, so both live in one future with the state's lock.

use std::{future::Future, sync::Arc, task::Poll};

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

/// Passes values out of the future of a method.
pub struct Yielder<T>(Arc<Mutex<Option<Yielded<T>>>>);

impl<T: Send + 'static> Yielder<T> {
    /// Yields all items of an iterator.
    pub fn iterator<'a>(self, items: Box<dyn Iterator<Item = T> + Send + 'a>) -> BoxFuture<'a, ()> {
        self.stream(stream::iter(items).boxed())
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

    async fn pass(&self, yielded: Yielded<T>) {
        *self.0.lock() = Some(yielded);
        poll_fn(|_| if self.0.lock().is_some() { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

impl<T: Send + 'static> StreamSource<T> {
    /// Runs `method` until it begins to yield. Each poll of the source continues it.
    #[doc(hidden)]
    pub fn of_method<F>(method: impl FnOnce(Yielder<T>) -> F) -> BoxFuture<'static, Given<Self>>
    where
        F: Future<Output = Given<()>> + Send + 'static,
    {
        let yielded = Arc::new(Mutex::new(None));
        let mut method = method(Yielder(yielded.clone())).boxed();
        let mut steps = stream::poll_fn(move |cx| match method.poll_unpin(cx) {
            Poll::Ready(end) => Poll::Ready(end.err().map(Err)),
            Poll::Pending => yielded.lock().take().map_or(Poll::Pending, |step| Poll::Ready(Some(Ok(step)))),
        })
        .fuse();
        Box::pin(async move {
            steps.next().await.transpose()?;
            let items = stream::poll_fn(move |cx| match std::task::ready!(steps.poll_next_unpin(cx)) {
                Some(Ok(Yielded::Item(item))) => Poll::Ready(Some(item)),
                _ => Poll::Ready(None),
            });
            Ok(Self::Async(items.boxed()))
        })
    }
}
