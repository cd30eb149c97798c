//! `Requests`: the middleware that connects the requests of an application to a runtime.

use std::{
    cell::{Cell, RefCell},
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
    context::{self, Callback},
    engine::Engine,
    services::refused_by_drain,
};
use actinic_gcs::TaskId;
use actix_web::{
    dev::{Service, ServiceRequest, Transform},
    http::header::HeaderName,
};
use tokio::time::{sleep, Instant, Sleep};

use super::Error;
use crate::{services::Services, Runtime, TaskErrorKind};

/// The header with which a client shortens the timeout, in seconds.
static TIMEOUT_HEADER: HeaderName = HeaderName::from_static("request-timeout");

/// The maximum number of unused timers that a thread of a server keeps.
const TIMERS_KEPT_MAX: usize = 256;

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
        let (id, accepted, timers) = (context::next_child(&self.node).1, Cell::new(0), RefCell::default());
        let thread = Rc::new(ServerThread { id, accepted, open, timers });
        future::ready(Ok(RequestsService { service: Rc::new(service), settings: self.clone(), thread }))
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
            blocking::start_round(thread);
        });
        Poll::Pending
    })
    .await
}

/// The service of [`Requests`] on one thread of a server.
pub struct RequestsService<S> {
    service: Rc<S>,
    settings: Requests,
    thread: Rc<ServerThread>,
}

/// What the requests of one thread share.
struct ServerThread {
    /// The ids of its requests derive from this one.
    id: TaskId,
    accepted: Cell<u64>,
    /// The number of requests without a response. Only this thread changes it.
    open: Arc<AtomicUsize>,
    /// The timers of ended requests. Tokio moves a timer to a later time without a lock, which is cheaper than a new one.
    timers: RefCell<Vec<Pin<Box<Sleep>>>>,
}

/// An accepted request.
struct Accepted {
    /// `None` after its end.
    thread: Option<Rc<ServerThread>>,
    caller: Callback,
    /// Most requests end at their first poll, and need no timer.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Accepted {
    /// Runs code of the handler as the caller of this request.
    #[inline]
    fn run<R>(&mut self, handler: impl FnOnce() -> R) -> R {
        self.caller.run("request", handler)
    }

    /// Ready after `timeout` from the first call.
    fn poll_timeout(&mut self, timeout: Duration, cx: &mut Context<'_>) -> Poll<()> {
        let reused = || {
            let deadline = Instant::now().checked_add(timeout)?;
            let mut timer = self.thread.as_ref()?.timers.borrow_mut().pop()?;
            timer.as_mut().reset(deadline);
            Some(timer)
        };
        self.timer.get_or_insert_with(|| reused().unwrap_or_else(|| Box::pin(sleep(timeout)))).as_mut().poll(cx)
    }

    #[inline]
    fn end(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        thread.open.store(thread.open.load(Ordering::Relaxed) - 1, Ordering::Release);
        if let Some(timer) = self.timer.take().filter(|_| thread.timers.borrow().len() < TIMERS_KEPT_MAX) {
            thread.timers.borrow_mut().push(timer);
        }
    }
}

impl Drop for Accepted {
    #[inline]
    fn drop(&mut self) {
        self.end();
    }
}

#[inline]
fn requested_timeout(request: &ServiceRequest) -> Option<Duration> {
    // A request has few headers, so this is faster than the hash of the name.
    let (_, seconds) = request.headers().iter().find(|(name, _)| **name == TIMEOUT_HEADER)?;
    Duration::try_from_secs_f64(seconds.to_str().ok()?.parse().ok()?).ok()
}

impl<S> Service<ServiceRequest> for RequestsService<S>
where
    S: Service<ServiceRequest, Error = actix_web::Error, Future: 'static>,
{
    type Response = S::Response;
    type Error = actix_web::Error;
    type Future = RequestFuture<S>;

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let (node, thread) = (&self.settings.node, &self.thread);
        // Counted first: either the drain sees the request, or the request sees the drain.
        thread.open.fetch_add(1, Ordering::SeqCst);
        thread.accepted.set(thread.accepted.get() + 1);
        let caller = Callback::new(thread.id.child(thread.accepted.get()));
        let accepted = Accepted { thread: Some(thread.clone()), caller, timer: None };
        let timeout = self.settings.timeout.into_iter().chain(requested_timeout(&request)).min();
        let is_refused = node.actors.port.is_draining() || node.is_down();
        let unstarted = (!is_refused).then(|| (self.service.clone(), request));
        RequestFuture { unstarted, handler: None, accepted, timeout }
    }
}

pin_project_lite::pin_project! {
    /// The response to one request.
    pub struct RequestFuture<S: Service<ServiceRequest>> {
        // The first poll starts the handler, so that both need one frame. A refused request has neither field.
        unstarted: Option<(Rc<S>, ServiceRequest)>,
        #[pin]
        handler: Option<S::Future>,
        accepted: Accepted,
        timeout: Option<Duration>,
    }
}

impl<S: Service<ServiceRequest, Error = actix_web::Error>> Future for RequestFuture<S> {
    type Output = Result<S::Response, actix_web::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let polled = this.accepted.run(|| {
            if let Some((service, request)) = this.unstarted.take() {
                this.handler.set(Some(service.call(request)));
            }
            match this.handler.as_mut().as_pin_mut() {
                Some(handler) => handler.poll(cx),
                None => Poll::Ready(Err(Error::from(refused_by_drain()).into())),
            }
        });
        let response = match (polled, *this.timeout) {
            (Poll::Ready(response), _) => response,
            (Poll::Pending, None) => return Poll::Pending,
            (Poll::Pending, Some(waited)) => {
                ready!(this.accepted.poll_timeout(waited, cx));
                Err(Error::from(TaskErrorKind::TimedOut { waited }).into())
            }
        };
        // The server may keep this future while it sends the body.
        this.handler.set(None);
        this.accepted.end();
        Poll::Ready(response)
    }
}
