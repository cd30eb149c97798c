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
    idempotency::{self, Mode},
    repetitions::Keyed,
    Error,
};
use crate::{runtime::services::Services, Runtime, TaskErrorKind};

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
/// - The header `Idempotency-Key` needs [`Requests::first_responses`], [`Requests::idempotent`] or the extractor
///   [`Idempotent`](super::Idempotent). Without these, a repeated request takes effect again.
/// - With the feature `opentelemetry`, a request runs in a server span if it has a `traceparent`, or if `export_from_env` has started an
///   export.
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
    mode: Mode,
    user: Option<idempotency::UserOf>,
}

impl Requests {
    /// The middleware for this runtime, without a timeout. It does not keep the runtime running.
    #[must_use]
    pub fn new(rt: &Runtime) -> Self {
        Self { engine: rt.engine.clone(), timeout: None, mode: Mode::Extractor, user: None }
    }

    /// Stores responses: a request that repeats an `Idempotency-Key` gets the first response, and its handler does not run again.
    ///
    /// ```
    /// use actinic::{prelude::*, web::Requests};
    /// use actix_web::{test::{self, TestRequest}, web::post, App, HttpRequest};
    ///
    /// /// A gateway has checked the login, and has set this header.
    /// fn user_of(request: &HttpRequest) -> String {
    ///     let user = request.headers().get("x-user").and_then(|user| user.to_str().ok());
    ///     user.unwrap_or_default().to_owned()
    /// }
    ///
    /// async fn create_order() -> String {
    ///     format!("order {}", actinic::new_id())
    /// }
    ///
    /// #[actix_web::main]
    /// async fn main() -> actinic::Result<()> {
    ///     let rt = Runtime::builder().storage("control-store").init()?;
    ///     let app = App::new().wrap(Requests::new(&rt).first_responses(user_of)).route("/", post().to(create_order));
    ///     let app = test::init_service(app).await;
    ///
    ///     let request = || TestRequest::post().insert_header(("x-user", "ada")).insert_header(("Idempotency-Key", "5f1c"));
    ///     let first = request().send_request(&app).await;
    ///     let second = request().send_request(&app).await;
    ///     assert!(second.headers().contains_key("Idempotent-Replayed"));
    ///     assert_eq!(test::read_body(first).await, test::read_body(second).await);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// `user` names the user of a request. A key belongs to that user, the method and the path, and lasts for at least a day. With another
    /// body or query, a repetition gets status 422. A stored response has the header `Idempotent-Replayed: true`. `GET` is never stored.
    /// A request with a stored response costs two writes.
    ///
    /// A stored response skips all middleware inside of `Requests`. So wrap the login check and `Compress` around `Requests`.
    ///
    /// # Responses that are not stored
    ///
    /// | response | reason |
    /// |---|---|
    /// | an error after a call that may or may not have run, or a timeout | the repetition must finish the work |
    /// | an error with `Retry-After`, or with status 401, 403, 408 or 429 | it invites a repetition |
    /// | a stream, or over 60 KiB | it is too large, and gives a warning |
    ///
    /// Until a response is stored, a repetition runs the handler again, as with [`Requests::idempotent`]. The handler then sees the same
    /// [`now`](crate::now), [`random`](crate::random) and [`new_id`](crate::new_id). The [id](crate::entity::call_id) of each call depends
    /// on its arguments. Two concurrent repetitions both get the response that is stored first.
    ///
    /// If a handler is interrupted, only its calls to durable entities are stored. So call other services within a durable method.
    #[must_use]
    pub fn first_responses(self, user: fn(&HttpRequest) -> String) -> Self {
        Self { mode: Mode::FirstResponse, user: Some(user), ..self }
    }

    /// Applies the header `Idempotency-Key` to all that a handler sends to durable entities: calls, messages, signals and publications.
    ///
    /// A repeated request runs its handler again, and the calls that have succeeded give their first answers. Prefer
    /// [`Requests::first_responses`], which also covers the other effects of a handler.
    ///
    /// The key is first stored with a hash of the query and of the body's first 2 MiB, which takes one write. If a repetition differs in
    /// the query or that part of the body, it gets status 422, and its handler does not run.
    ///
    /// Reads of up to 64 KiB give their first answers, too, except in a GET. If several calls can fail separately, give each its own key.
    ///
    /// | after a call has failed, the handler | a repetition of the request |
    /// |---|---|
    /// | returns | runs that call again |
    /// | calls the same method of that entity | gets the answer of this retry, which has the same `call_id()` |
    /// | makes another change, such as a refund | gets the same failure. With the extractor alone, it runs the call again |
    ///
    /// A repetition must reach the same entities in the same order. So make a new id, and call other services, within a durable method.
    #[must_use]
    pub fn idempotent(self) -> Self {
        let mode = if self.mode == Mode::Extractor { Mode::AllCalls } else { self.mode };
        Self { mode, ..self }
    }

    /// Gives each user separate idempotency keys, also in [`Idempotent`](super::Idempotent). `user` names the user of a request.
    ///
    /// Without this setting, two users with the same key and body can get the same answer.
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
        if self.keyed.is_none() && request.headers().keys().any(|name| *name == idempotency::HEADER) {
            match Keyed::new(request, self.thread.settings.user, self.thread.settings.mode) {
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
            Some(request) if !is_refused => ready!(open.poll_key(request, *this.requested_timeout, cx)),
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
                    let waited = ready!(open.poll_timeout(*this.requested_timeout, cx));
                    open.within_key(|| expire(handler, waited, cx))
                }
            };
            // The handler is dropped here, since the server may keep this future while it sends the body.
            this.handler.set(None);
            response = match handled.map(ServiceResponse::map_into_boxed_body) {
                Ok(handled) if let Some(keyed) = &mut open.keyed => keyed.begin_storing(handled).map(Ok),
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
