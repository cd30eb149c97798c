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
    body::MessageBody,
    dev::{Service, ServiceRequest, ServiceResponse, Transform},
    http::header::HeaderName,
    HttpRequest, HttpResponse,
};
use tokio::time::{sleep, Instant, Sleep};

#[cfg(feature = "opentelemetry")]
use super::server_span::ServerSpan;
use super::{
    repetitions::{self, Keyed, UserOf},
    Error,
};
use crate::{entity::route::system::EntitySystem, runtime::services::Services, Runtime, TaskErrorKind};

/// The header with which a client shortens the timeout, in seconds.
static TIMEOUT_HEADER: HeaderName = HeaderName::from_static("request-timeout");

const FRAME_NAME: &str = "request";

/// The distance between the ids of two requests of a thread: 2¹²⁸ divided by the golden ratio. It is odd, so no id repeats.
const ID_STEP: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// The maximum number of unused timers that a thread of a server keeps.
const TIMERS_KEPT_MAX: usize = 256;

/// The middleware that connects an `App` to a runtime. It gives requests a timeout, and lets a drain wait for them.
///
/// ```
/// use actinic::{prelude::*, web::Requests};
/// use actix_web::{test::{self, TestRequest}, web::get, App};
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let app = App::new()
///         .wrap(Requests::new(&rt).timeout(Duration::from_millis(50)))
///         .route("/quick", get().to(|| async { "done" }))
///         .route("/stuck", get().to(std::future::pending::<String>));
///     let app = test::init_service(app).await;
///
///     let response = TestRequest::get().uri("/quick").send_request(&app).await;
///     assert_eq!(response.status(), 200);
///
///     let stuck = TestRequest::get().uri("/stuck").to_request();
///     let error = test::try_call_service(&app, stuck).await.unwrap_err();
///     assert_eq!(error.error_response().status(), 504);
///
///     assert!(rt.drain_async(Duration::from_secs(30)).await);
///     let response = TestRequest::get().uri("/quick").send_request(&app).await;
///     assert_eq!(response.status(), 503);
///     Ok(())
/// }
/// ```
///
/// - Each request is a caller of its own. So a call that waits for an argument delays no call of another request.
/// - After its timeout a request gets status 504. Its handler is dropped, which cancels the tasks that it awaits with
///   [`json`](super::json) or [`cancel_on_drop`](crate::ObjectRef::cancel_on_drop). A client can set a shorter timeout by the header
///   `Request-Timeout`, in seconds. An invalid value is ignored.
/// - A [drain](Runtime::drain) waits for the accepted requests. New ones get status 503 with `Retry-After`. An `EventSource` gets an
///   empty stream instead, so that it connects again.
/// - A request that repeats an `Idempotency-Key` takes effect once, and gets the first response.
/// - With the feature `opentelemetry`, a request runs in a server span if it has a `traceparent`, or if `export_from_env` has started an
///   export.
///
/// # Repeated requests
///
/// ```
/// use actinic::{prelude::*, web::Requests};
/// use actix_web::{test::{self, TestRequest}, web::post, App};
///
/// async fn create_order() -> String {
///     format!("order {}", actinic::new_id())
/// }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::builder().storage("control-store").init()?;
///     let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/", post().to(create_order))).await;
///
///     let request = |user| TestRequest::post().insert_header(("x-user", user)).insert_header(("Idempotency-Key", "5f1c"));
///     let first = request("ada").send_request(&app).await;
///     let second = request("ada").send_request(&app).await;
///     assert!(second.headers().contains_key("Idempotent-Replayed"));
///     assert_eq!(test::read_body(first).await, test::read_body(second).await);
///
///     assert_eq!(request("bob").send_request(&app).await.status(), 422);
///     Ok(())
/// }
/// ```
///
/// A key belongs to the method and the path, and lasts for at least a day. A repetition waits until the first request has ended. It gets
/// status 422 if it differs in its query, in the first 2 MiB of its body, or in a header that may name a user. With
/// [`keys_per_user`](Requests::keys_per_user), the headers may differ.
///
/// A key costs two writes. It is ignored in a `GET`, and in a program without a storage. A stored response skips all middleware inside of
/// `Requests`, so wrap the login check and `Compress` around `Requests`.
///
/// | a response is not stored if it is | reason |
/// |---|---|
/// | an error after a call that was undone or lost, or a timeout | the repetition must try that call again |
/// | an error with `Retry-After`, or with status 401, 403, 408 or 429 | it invites a repetition |
/// | a stream, or over 60 KiB | it is too large, and gives a warning |
///
/// Until a response is stored, a repetition runs the handler again. The handler sees the same [`now`](crate::now),
/// [`random`](crate::random) and [`new_id`](crate::new_id). Its calls, messages, signals and publications to durable entities take effect
/// once, and give their first answers. Its other effects repeat, so call other services within a durable method.
///
/// | after a call has failed, the handler | a repetition of the request |
/// |---|---|
/// | returns | runs that call again |
/// | calls the same method of that entity | gets the answer of this retry |
/// | makes another change, such as a refund | gets the same failure |
///
/// # Timeouts and other middleware
///
/// At the timeout, a waiting [`json`](super::json) first returns `TimedOut`. If the handler then returns, other middleware sees an ordinary
/// response. Otherwise the 504 is an `Err` of the service, to which `DefaultHeaders` and CORS middleware add no headers.
///
/// A further `Requests` on a scope only adds its own timeout, so the shorter timeout applies.
///
/// # The end of a request
///
/// For the timeout and the drain, a request ends when its handler has returned. The body of a stream can follow later.
///
/// A call from `web::block`, from a spawned future or from the body of a response is not part of its request, so a drain refuses it.
#[derive(Clone)]
pub struct Requests {
    engine: Arc<Engine>,
    timeout: Option<Duration>,
    user: Option<UserOf>,
}

impl Requests {
    /// The middleware for this runtime, without a timeout. It does not keep the runtime running.
    #[must_use]
    pub fn new(rt: &Runtime) -> Self {
        Self { engine: rt.engine.clone(), timeout: None, user: None }
    }

    /// Gives each user separate idempotency keys. `user` names the user of a request, as from a token that a gateway has checked.
    ///
    /// A repetition may then have other headers, such as a renewed token. Set it on the outermost `Requests`.
    #[must_use]
    pub fn keys_per_user(self, user: fn(&HttpRequest) -> String) -> Self {
        Self { user: Some(user), ..self }
    }

    /// Sets the longest time for a handler, after which its request gets status 504. By default there is no timeout.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }
}

impl<S, B> Transform<S, ServiceRequest> for Requests
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = actix_web::Error, Future: 'static>,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse;
    type Error = actix_web::Error;
    type Transform = RequestsService<S>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, ()>>;

    fn new_transform(&self, service: S) -> Self::Future {
        // This runs on the thread of the server that will handle the requests.
        context::attach_driver(&self.engine);
        actix_web::rt::spawn(start_in_rounds());
        let open = Arc::new(AtomicUsize::new(0));
        Services::of(&self.engine).accepted.requests.lock().push(open.clone());
        let (_, first_id) = context::next_child(&self.engine);
        let latest_id = Cell::new(first_id);
        let timers = RefCell::default();
        let thread = ServerThread { service, settings: self.clone(), latest_id, open, timers };
        future::ready(Ok(RequestsService(Rc::new(thread))))
    }
}

/// Starts the calls of all ready requests with a single wake-up of a worker. The executor runs this task after it has polled those
/// requests.
async fn start_in_rounds() {
    struct ClearWaker;
    impl Drop for ClearWaker {
        fn drop(&mut self) {
            let _ = context::with_thread(|thread| thread.deferred_start.take());
        }
    }
    let _clear_waker = ClearWaker;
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
pub struct RequestsService<S>(Rc<ServerThread<S>>);

/// What the requests of one thread share.
struct ServerThread<S> {
    service: S,
    settings: Requests,
    /// The id under which the latest request makes its calls.
    latest_id: Cell<TaskId>,
    /// The number of requests without a response. Only this thread changes it.
    open: Arc<AtomicUsize>,
    /// The timers of ended requests, for reuse. Tokio moves a timer to a later time without a lock, which is cheaper than creating a timer.
    timers: RefCell<Vec<Pin<Box<Sleep>>>>,
}

impl<S> ServerThread<S> {
    fn start_timer(&self, timeout: Duration) -> Pin<Box<Sleep>> {
        if let Some(deadline) = Instant::now().checked_add(timeout) {
            let kept = self.timers.borrow_mut().pop();
            if let Some(mut timer) = kept {
                timer.as_mut().reset(deadline);
                return timer;
            }
        }
        Box::pin(sleep(timeout))
    }

    #[inline(never)]
    fn keep_timer(&self, timer: Pin<Box<Sleep>>) {
        let mut timers = self.timers.borrow_mut();
        if timers.len() < TIMERS_KEPT_MAX {
            timers.push(timer);
        }
    }
}

/// A request without a response.
struct OpenRequest<S> {
    thread: Rc<ServerThread<S>>,
    /// Most requests end at their first poll, and need no timer.
    timer: Option<Pin<Box<Sleep>>>,
    /// Set if the request has an idempotency key.
    keyed: Option<Box<Keyed>>,
    #[cfg(feature = "opentelemetry")]
    span: Option<ServerSpan>,
}

impl<S> OpenRequest<S> {
    /// Handles the request's idempotency key, if it has one. Gives a response if the handler must not run, and otherwise `None`.
    #[inline]
    fn poll_key(
        &mut self,
        request: &mut ServiceRequest,
        requested: Option<Duration>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<HttpResponse>> {
        let settings = &self.thread.settings;
        if self.keyed.is_none()
            && request.headers().keys().any(|name| *name == repetitions::HEADER)
            && !request.method().is_safe()
            && (settings.user.is_some() || EntitySystem::of(&settings.engine).has_storage())
        {
            match Keyed::new(request, settings.user) {
                Ok(keyed) => self.keyed = Some(keyed),
                Err(error) => return Poll::Ready(Some(HttpResponse::from_error(error))),
            }
        }
        let Some(keyed) = &mut self.keyed else { return Poll::Ready(None) };
        if let Poll::Ready(response) = keyed.poll_claim(request, cx) {
            return Poll::Ready(response);
        }
        let waited = ready!(self.poll_timeout(requested, cx));
        Poll::Ready(Some(HttpResponse::from_error(timed_out(waited))))
    }

    /// Runs code of the handler, under the request's idempotency key if it has one.
    #[inline]
    fn within_key<R>(&mut self, code: impl FnOnce() -> R) -> R {
        match &mut self.keyed {
            Some(keyed) => keyed.within(code),
            None => code(),
        }
    }

    /// `None` unless the response of the handler is being stored.
    fn poll_storing(
        &mut self,
        requested: Option<Duration>,
        cx: &mut Context<'_>,
    ) -> Option<Poll<actix_web::Result<ServiceResponse>>> {
        let keyed = self.keyed.as_mut()?;
        let storing = keyed.poll_storing(cx)?;
        Some(match storing {
            Poll::Ready(response) => Poll::Ready(Ok(response)),
            Poll::Pending => self.poll_timeout(requested, cx).map(|waited| Err(timed_out(waited))),
        })
    }

    /// Waits for the configured timeout or the client's `requested` timeout, whichever is shorter. The first call starts the timer.
    #[inline(never)]
    fn poll_timeout(&mut self, requested: Option<Duration>, cx: &mut Context<'_>) -> Poll<Duration> {
        let timeouts = [self.thread.settings.timeout, requested];
        let Some(shortest) = timeouts.into_iter().flatten().min() else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| self.thread.start_timer(shortest));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(shortest)
    }
}

impl<S> Drop for OpenRequest<S> {
    #[inline]
    fn drop(&mut self) {
        let open = self.thread.open.load(Ordering::Relaxed);
        self.thread.open.store(open - 1, Ordering::Release);
        if let Some(timer) = self.timer.take() {
            self.thread.keep_timer(timer);
        }
    }
}

#[inline]
fn requested_timeout(request: &ServiceRequest) -> Option<Duration> {
    #[cold]
    fn parse(request: &ServiceRequest) -> Option<Duration> {
        let header = request.headers().get(&TIMEOUT_HEADER)?;
        let text = header.to_str().ok()?;
        let seconds = text.parse().ok()?;
        Duration::try_from_secs_f64(seconds).ok()
    }
    // A request has few headers, so a linear search is faster than hashing the name.
    let has_header = request.headers().keys().any(|name| *name == TIMEOUT_HEADER);
    if has_header {
        parse(request)
    } else {
        None
    }
}

#[cold]
fn refusal(request: ServiceRequest) -> ServiceResponse {
    match super::streams::reconnection(request.request()) {
        Some(response) => request.into_response(response),
        None => request.error_response(Error::from(refused_by_drain())),
    }
}

impl<S, B> Service<ServiceRequest> for RequestsService<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = actix_web::Error, Future: 'static>,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse;
    type Error = actix_web::Error;
    type Future = RequestFuture<S>;

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.service.poll_ready(cx)
    }

    #[inline]
    fn call(&self, request: ServiceRequest) -> Self::Future {
        let thread = &self.0;
        let engine = &thread.settings.engine;
        // The request is counted before the check for a drain: either the drain sees the request, or the request sees the drain.
        thread.open.fetch_add(1, Ordering::SeqCst);
        let open = Some(OpenRequest {
            thread: thread.clone(),
            timer: None,
            keyed: None,
            #[cfg(feature = "opentelemetry")]
            span: None,
        });
        let TaskId(previous_id) = thread.latest_id.get();
        let id = TaskId(previous_id.wrapping_add(ID_STEP));
        thread.latest_id.set(id);
        let caller = Callback::new(id);
        let requested_timeout = requested_timeout(&request);
        let admission = if Callback::is_entered(FRAME_NAME) {
            Admission::Nested
        } else if engine.actors.port.is_draining() || engine.is_down() {
            Admission::Refused
        } else {
            Admission::Accepted
        };
        RequestFuture { unstarted: Some(request), handler: None, open, admission, caller, requested_timeout }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Accepted,
    /// An outer `Requests` has accepted the request, and is its caller.
    Nested,
    Refused,
}

pin_project_lite::pin_project! {
    /// The response to one request.
    pub struct RequestFuture<S: Service<ServiceRequest>> {
        // The handler is started in the first poll, so that its start and that poll share one frame.
        unstarted: Option<ServiceRequest>,
        #[pin]
        handler: Option<S::Future>,
        open: Option<OpenRequest<S>>,
        admission: Admission,
        caller: Callback,
        requested_timeout: Option<Duration>,
    }
}

impl<S, B> Future for RequestFuture<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = actix_web::Error>,
    B: MessageBody + 'static,
{
    type Output = Result<ServiceResponse, actix_web::Error>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let open = this.open.as_mut().expect("invariant: a future is not polled after its end");
        let _frame = match *this.admission {
            Admission::Nested => None,
            Admission::Accepted | Admission::Refused => Some(this.caller.enter(FRAME_NAME)),
        };
        // The condition holds only in the first poll: a request stays unstarted only while it waits for the claim of its key.
        #[cfg(feature = "opentelemetry")]
        if let Some(request) = this.unstarted.as_ref()
            && open.keyed.is_none()
        {
            open.span = ServerSpan::start(request);
        }
        #[cfg(feature = "opentelemetry")]
        let _in_span = open.span.as_ref().map(ServerSpan::enter);
        let is_refused = *this.admission == Admission::Refused;
        let response_by_key = match this.unstarted.as_mut() {
            Some(request) if *this.admission == Admission::Accepted => {
                ready!(open.poll_key(request, *this.requested_timeout, cx))
            }
            _ => None,
        };
        if let Some(request) = this.unstarted.take() {
            if is_refused || response_by_key.is_some() {
                let response = match response_by_key {
                    // `into_response` would drop the response's error, which other middleware reads.
                    Some(response) => {
                        let (request, _) = request.into_parts();
                        ServiceResponse::new(request, response)
                    }
                    None => refusal(request),
                };
                #[cfg(feature = "opentelemetry")]
                if let Some(span) = &open.span {
                    span.set_status(response.status());
                }
                *this.open = None;
                return Poll::Ready(Ok(response));
            }
            let thread = open.thread.clone();
            let handler = open.within_key(|| thread.service.call(request));
            this.handler.set(Some(handler));
        }
        // The response is `None` while it is being stored.
        let mut response = None;
        if let Some(mut handler) = this.handler.as_mut().as_pin_mut() {
            let handled = match open.within_key(|| handler.as_mut().poll(cx)) {
                Poll::Ready(handled) => handled,
                Poll::Pending => {
                    if let Some(keyed) = &mut open.keyed {
                        keyed.keep_turn(cx);
                    }
                    let waited = ready!(open.poll_timeout(*this.requested_timeout, cx));
                    open.within_key(|| expire(handler, waited, cx))
                }
            };
            // The handler is dropped here, since the server may keep this future while it sends the body.
            this.handler.set(None);
            response = match handled.map(ServiceResponse::map_into_boxed_body) {
                Ok(handled) if let Some(keyed) = &mut open.keyed => {
                    keyed.begin_storing(handled);
                    None
                }
                handled => Some(handled),
            };
        }
        let response = match response {
            Some(response) => response,
            None => {
                let storing = open.poll_storing(*this.requested_timeout, cx);
                ready!(storing.expect("invariant: it has taken the response"))
            }
        };
        #[cfg(feature = "opentelemetry")]
        if let Some(span) = &open.span {
            let status = match &response {
                Ok(response) => response.status(),
                Err(error) => error.as_response_error().status_code(),
            };
            span.set_status(status);
        }
        *this.open = None;
        Poll::Ready(response)
    }
}

thread_local! {
    /// During the last poll of a handler: the timeout of its request.
    static EXPIRED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// The timeout of the current request, if it has passed.
pub(super) fn expiry() -> Option<Duration> {
    EXPIRED.get()
}

/// Polls a handler for the last time, so that it can respond to the timeout. Only the handler can build a response, since it owns the
/// request. The alternative is an `Err`, which other middleware skips.
#[cold]
fn expire<R>(
    handler: Pin<&mut impl Future<Output = Result<R, actix_web::Error>>>,
    waited: Duration,
    cx: &mut Context<'_>,
) -> Result<R, actix_web::Error> {
    struct ClearExpired;
    impl Drop for ClearExpired {
        fn drop(&mut self) {
            EXPIRED.set(None);
        }
    }
    // The guard clears the value even if the handler panics.
    let _clear_expired = ClearExpired;
    EXPIRED.set(Some(waited));
    match handler.poll(cx) {
        Poll::Ready(response) => response,
        Poll::Pending => Err(timed_out(waited)),
    }
}

fn timed_out(waited: Duration) -> actix_web::Error {
    Error::from(TaskErrorKind::TimedOut { waited }).into()
}
