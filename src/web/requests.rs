//! `Requests`: the middleware that connects the requests of an application to a runtime.

use std::{
    future::{self, poll_fn, Future, Ready},
    pin::Pin,
    rc::Rc,
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc,
    },
    task::{ready, Context, Poll},
    time::Duration,
};

use actinic_actors::runtime::{
    blocking,
    context::{self, Frame},
    engine::Engine,
    services::refused_by_drain,
};
use actix_web::{
    dev::{Service, ServiceRequest, Transform},
    http::header::HeaderName,
};
use tokio::time::{sleep, Sleep};

use super::Error;
use crate::{services::Services, Runtime, TaskErrorKind};

/// The header with which a client shortens the timeout, in seconds.
static TIMEOUT_HEADER: HeaderName = HeaderName::from_static("request-timeout");

/// The middleware for an application that uses a runtime:
///
/// - Each request is a caller of its own. So a call that waits for an argument delays no call of another request.
/// - After its timeout a request gets status 504. Its handler is dropped, which cancels the tasks that it awaits with
///   [`json`](super::json) or [`cancel_on_drop`](crate::ObjectRef::cancel_on_drop). A client can set a shorter timeout by the header
///   `Request-Timeout`, in seconds. A value that is no such number is ignored.
/// - A [drain](Runtime::drain) waits for the accepted requests. New ones get status 503 with `Retry-After`.
///
/// A call from another thread, as in `web::block`, is not part of its request, so a drain refuses it.
///
/// A request ends here when its handler has returned. The body of a stream can follow later.
#[derive(Clone)]
pub struct Requests {
    node: Arc<Engine>,
    timeout: Option<Duration>,
}

impl Requests {
    /// The middleware for this runtime, without a timeout. It does not keep the runtime running.
    #[must_use]
    pub fn new(rt: &Runtime) -> Self {
        Self { node: rt.node.clone(), timeout: None }
    }

    /// The longest time for a handler.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }
}

impl<S> Transform<S, ServiceRequest> for Requests
where
    S: Service<ServiceRequest, Error = actix_web::Error, Future: 'static>,
{
    type Response = S::Response;
    type Error = actix_web::Error;
    type Transform = RequestsService<S>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, ()>>;

    fn new_transform(&self, service: S) -> Self::Future {
        // This runs on the thread of the server that will handle the requests.
        context::attach_driver(&self.node);
        actix_web::rt::spawn(start_in_rounds());
        let open = Arc::new(AtomicUsize::new(0));
        Services::of(&self.node).accepted.requests.lock().push(open.clone());
        future::ready(Ok(RequestsService { service, settings: self.clone(), open: Rc::new(open) }))
    }
}

/// Starts the calls of all requests that are ready together, with one wake-up of a worker. The executor runs this task after them.
async fn start_in_rounds() {
    struct Leave;
    impl Drop for Leave {
        fn drop(&mut self) {
            let _ = context::with_thread(|thread| thread.deferred_start.take());
        }
    }
    let _leave = Leave;
    poll_fn(|cx| {
        let _ = context::with_thread(|thread| {
            thread.deferred_start.borrow_mut().get_or_insert_with(|| cx.waker().clone());
            blocking::start_submitted(thread);
        });
        Poll::Pending
    })
    .await
}

/// The service of [`Requests`] on one thread of a server.
pub struct RequestsService<S> {
    service: S,
    settings: Requests,
    open: OpenRequests,
}

/// The number of requests that one thread of a server handles. Only that thread changes it.
#[allow(clippy::redundant_allocation)] // Each request has a clone, which then needs no atomic operation.
type OpenRequests = Rc<Arc<AtomicUsize>>;

/// An accepted request.
struct Accepted {
    /// `None` after its end.
    open: Option<OpenRequests>,
    /// `None` while it is on the stack of the thread.
    frame: Option<Frame>,
}

impl Accepted {
    /// Runs code of the handler as the caller of this request.
    fn run<R>(&mut self, handler: impl FnOnce() -> R) -> R {
        struct Pop<'a>(&'a mut Option<Frame>);
        impl Drop for Pop<'_> {
            fn drop(&mut self) {
                *self.0 = context::pop_frame();
            }
        }
        let _pop = self.frame.take().map(context::push_frame).map(|()| Pop(&mut self.frame));
        handler()
    }

    fn end(&mut self) {
        self.open.take().iter().for_each(|open| open.store(open.load(Ordering::Relaxed) - 1, Ordering::Release));
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.end();
    }
}

fn requested_timeout(request: &ServiceRequest) -> Option<Duration> {
    Duration::try_from_secs_f64(request.headers().get(&TIMEOUT_HEADER)?.to_str().ok()?.parse().ok()?).ok()
}

impl<S> Service<ServiceRequest> for RequestsService<S>
where
    S: Service<ServiceRequest, Error = actix_web::Error, Future: 'static>,
{
    type Response = S::Response;
    type Error = actix_web::Error;
    type Future = RequestFuture<S::Future>;

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let node = &self.settings.node;
        // Counted first: either the drain sees the request, or the request sees the drain.
        self.open.fetch_add(1, Ordering::SeqCst);
        let frame = Frame::of_callback(context::next_child(node).1, "request");
        let mut accepted = Accepted { open: Some(self.open.clone()), frame: Some(frame) };
        if node.actors.port.is_draining() || node.is_down() {
            return RequestFuture { handler: None, accepted, timeout: None, timer: None };
        }
        let timeout = self.settings.timeout.into_iter().chain(requested_timeout(&request)).min();
        let handler = Some(accepted.run(|| self.service.call(request)));
        RequestFuture { handler, accepted, timeout, timer: None }
    }
}

pin_project_lite::pin_project! {
    /// The response to one request.
    pub struct RequestFuture<F> {
        // `None` if the request is refused.
        #[pin]
        handler: Option<F>,
        accepted: Accepted,
        timeout: Option<Duration>,
        // Most requests end at their first poll, and need no timer.
        timer: Option<Pin<Box<Sleep>>>,
    }
}

impl<R, F: Future<Output = Result<R, actix_web::Error>>> Future for RequestFuture<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let mut this = self.project();
        let polled = match this.handler.as_mut().as_pin_mut() {
            Some(handler) => this.accepted.run(|| handler.poll(cx)),
            None => Poll::Ready(Err(Error::from(refused_by_drain()).into())),
        };
        let response = match (polled, *this.timeout) {
            (Poll::Ready(response), _) => response,
            (Poll::Pending, None) => return Poll::Pending,
            (Poll::Pending, Some(waited)) => {
                ready!(this.timer.get_or_insert_with(|| Box::pin(sleep(waited))).as_mut().poll(cx));
                Err(Error::from(TaskErrorKind::TimedOut { waited }).into())
            }
        };
        // The server may keep this future while it sends the body.
        this.handler.set(None);
        this.accepted.end();
        Poll::Ready(response)
    }
}
