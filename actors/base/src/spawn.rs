//! Boxes futures and blocking work before spawning them. Otherwise Tokio's task code would be compiled for each type of future or closure.

use std::{
    any::Any,
    future::Future,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
};

use actix_rt::task::{JoinError, JoinHandle};

/// As [`actix_rt::spawn`].
pub fn local<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
    actix_rt::spawn(future)
}

/// As [`actix_rt::task::spawn_blocking`]: the work starts at once, and goes on if the future is dropped.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let handle = start(Box::new(move || Box::new(work())));
    Blocking(handle, PhantomData)
}

fn start(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    actix_rt::task::spawn_blocking(work)
}

/// The result of [`blocking`].
pub struct Blocking<T>(JoinHandle<Box<dyn Any + Send>>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.0).poll(cx);
        polled.map_ok(|value| *value.downcast().expect("invariant: the work returns this type"))
    }
}
