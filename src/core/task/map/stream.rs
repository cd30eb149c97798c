//! A [`Map`] as a `Stream`, which blocks no thread.

use std::{
    future::Future,
    pin::Pin,
    task::{ready, Context, Poll},
};

use actinic_actors::runtime::{context, feed};
use futures::Stream;
use tokio::time::{sleep, Sleep};

use super::{chunk::ChunkResult, Map, Running, Span, SLOTS_AGE_MAX};
use crate::{data::Data, object_ref::ObjectRef, TaskError};

/// What a stream keeps between its polls.
#[derive(Default)]
pub(super) struct Polled {
    /// A chunk that has ended, while its result comes from another process.
    fetched: Option<(ObjectRef<ChunkResult>, Span)>,
    /// Ends when the map has stalled.
    stall: Option<Pin<Box<Sleep>>>,
}

impl Polled {
    pub(super) fn into_fetched(self) -> Option<(ObjectRef<ChunkResult>, Span)> {
        self.fetched
    }
}

impl Running {
    /// As [`Running::wait`]. A chunk that has ended becomes [`Polled::fetched`].
    fn poll_wait(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.polled.get_or_insert_default();
        if let Poll::Ready(Some((ended, span))) = self.chunks.poll_next(cx) {
            self.stalled = 0;
            self.bytes -= span.bytes;
            *polled = Polled { fetched: Some((ended, span)), stall: None };
            return Poll::Ready(());
        }
        if self.chunks.poll_bell(cx).is_ready() {
            return Poll::Ready(());
        }
        if polled.stall.is_none() && self.chunks.len() > 0 {
            polled.stall = context::with_thread(|thread| {
                let _io = thread.engine().io.enter();
                Box::pin(sleep(SLOTS_AGE_MAX))
            })
            .ok();
        }
        let Some(stall) = &mut polled.stall else { return Poll::Pending };
        ready!(stall.as_mut().poll(cx));
        polled.stall = None;
        self.stalled = self.chunks.len();
        Poll::Ready(())
    }
}

impl<I: Iterator, O> Unpin for Map<I, O> {}

impl<I: Iterator<Item: Data>, O: Data> Stream for Map<I, O> {
    type Item = Result<O, TaskError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let map = self.get_mut();
        loop {
            if let Some(result) = map.current.next() {
                return Poll::Ready(Some(result));
            }
            if let Some(results) = map.take_due() {
                map.current = results.into_iter();
                continue;
            }
            let fetched = &mut map.running.polled.get_or_insert_default().fetched;
            if let Some((task, _)) = fetched {
                let result = ready!(Pin::new(task).poll(cx));
                if let Some((task, span)) = fetched.take() {
                    map.on_ended(task, span, result);
                }
                continue;
            }
            // Asked first, since the feed can get an input after `submit_chunks` has found none.
            let awaited_input = map.is_fed && feed::is_empty(map.inputs.size_hint());
            map.submit_chunks();
            let awaits_input = awaited_input || (map.is_fed && feed::is_empty(map.inputs.size_hint()));
            if map.running.chunks.len() == 0 && !awaits_input {
                return Poll::Ready(None);
            }
            ready!(map.running.poll_wait(cx));
        }
    }
}
