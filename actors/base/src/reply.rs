//! A channel for one answer to a waiting thread.
//!
//! Answers are boxed, because `std::sync::mpsc` would otherwise compile its three kinds of channel for each type of answer.

use std::{
    any::Any,
    marker::PhantomData,
    sync::mpsc::{self, RecvError, RecvTimeoutError, SendError},
    time::Duration,
};

pub struct ReplySender<T>(mpsc::SyncSender<Box<dyn Any + Send>>, PhantomData<fn(T)>);
pub struct ReplyReceiver<T>(mpsc::Receiver<Box<dyn Any + Send>>, PhantomData<fn() -> T>);

/// As `sync_channel(1)`.
#[must_use]
pub fn channel<T>() -> (ReplySender<T>, ReplyReceiver<T>) {
    let (sender, receiver) = mpsc::sync_channel(1);
    (ReplySender(sender, PhantomData), ReplyReceiver(receiver, PhantomData))
}

fn typed<T: 'static>(answer: Box<dyn Any + Send>) -> T {
    *answer.downcast().expect("invariant: both ends of a channel have one type")
}

impl<T: Send + 'static> ReplySender<T> {
    pub fn send(&self, answer: T) -> Result<(), SendError<T>> {
        self.0.send(Box::new(answer)).map_err(|SendError(unsent)| SendError(typed(unsent)))
    }
}

impl<T> Clone for ReplySender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T: 'static> ReplyReceiver<T> {
    pub fn recv(&self) -> Result<T, RecvError> {
        self.0.recv().map(typed)
    }

    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.0.recv_timeout(timeout).map(typed)
    }
}
