//! Serves entities, actors and tasks through Actix-web, and stops the server without a loss of accepted work. Needs the feature `web`.
//!
//! ```toml
//! [dependencies]
//! actinic = { package = "actinic-service", path = "../actinic/src/service", features = ["sqlite", "web"] }
//! actix-web = "4"
//! serde = { version = "1", features = ["derive"] }
//! ```
//!
//! This program has one durable [entity](crate::entity) for each show. `curl --json 2 127.0.0.1:8080/shows/hamlet` reserves two seats, and
//! returns the number of free seats. The reservation is stored before the response, so it survives a crash.
//!
//! ```rust,no_run,standalone_crate
//! use std::process::ExitCode;
//!
//! use actinic::{prelude::*, web::{self, Of, Requests}};
//! use actix_web::{web::{get, post, Json}, App, HttpServer};
//!
//! #[remote(durable)]
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Show {
//!     free: u32,
//! }
//!
//! #[remote]
//! impl Show {
//!     fn new(_name: String) -> Self {
//!         Self { free: 100 }
//!     }
//!
//!     fn reserve(&mut self, seats: u32) -> Result<u32, String> {
//!         self.free = self.free.checked_sub(seats).ok_or("sold out")?; // status 422, with {"error": "sold out"}
//!         Ok(self.free)
//!     }
//! }
//!
//! // `Of` takes the key of the entity from the path.
//! async fn reserve(show: Of<ShowHandle>, seats: Json<u32>) -> web::Result<Json<u32>> {
//!     web::json(show.reserve(seats.0)).await
//! }
//!
//! #[actix_web::main]
//! async fn main() -> actinic::Result<ExitCode> {
//!     let stop = web::termination(); // catches SIGTERM and SIGINT from here on
//!     let rt = Runtime::builder().storage("folder:shows").init()?;
//!     let requests = Requests::new(&rt).timeout(Duration::from_secs(5));
//!     let app = move || {
//!         App::new()
//!             .wrap(requests.clone())
//!             .route("/shows/{name}", post().to(reserve))
//!             .route("/ready", get().to(web::ready))
//!     };
//!     // Without `disable_signals`, Actix-web would stop the server before the drain.
//!     let server = HttpServer::new(app).disable_signals().bind("127.0.0.1:8080")?.run();
//!     let is_drained = web::serve(server, rt, stop, Duration::from_secs(30)).await?;
//!     Ok(if is_drained { ExitCode::SUCCESS } else { ExitCode::FAILURE })
//! }
//! ```
//!
//! At the signal, [`serve`] [drains](Runtime::drain) the runtime: accepted requests complete, and new ones get status 503. Then it stops
//! the server.
//!
//! A handler needs no extractor. It can also call `Show::of(name).reserve(seats).await?`, and build any response.
//!
//! | to | use |
//! |---|---|
//! | give requests a timeout, and let a drain wait for them | the middleware [`Requests`] |
//! | reach an entity or an actor | the extractors [`Of`], [`Actor`], [`Named`] and [`Runtime`] |
//! | respond with the result of a call | [`json`]; [`Error`] lists the statuses |
//! | let a repeated request take effect once | the header `Idempotency-Key`; see [`Requests`] |
//! | show the text of your error type to clients | [`public_error!`](crate::public_error) |
//! | send server-sent events | [`events`], [`topic_events`], [`topic_events_from`] |
//! | accept a WebSocket | [`Socket`], [`websocket`] |
//! | answer a readiness probe | [`ready`] |
//!
//! # Failed requests
//!
//! A status describes the failed call. Earlier calls of the handler keep their effects, and a client that retries repeats them. So change
//! only one entity in each request, and let that entity [`tell`](crate::Entity::tell) the others.
//!
//! After status 502 or 504, or a lost response, the call may have taken effect. Let the client repeat such a request with an
//! `Idempotency-Key`.
//! Outside of a request, give a call its key with [`Entity::idempotent`](crate::Entity::idempotent).

mod claims;
mod content;
mod errors;
mod extract;
mod first_response;
mod repetitions;
mod requests;
#[cfg(feature = "opentelemetry")]
mod server_span;
mod socket;
mod streams;

use std::{
    future::Future,
    pin::{pin, Pin},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use actinic_actors::core_worker::CoreWorker;
use actix_web::dev::Server;
use actix_web::web::Json;
use futures::future::{self, Either};

pub use self::{
    extract::{Actor, Named, Of},
    requests::Requests,
    socket::{websocket, Closed, Socket},
    streams::{events, topic_events, topic_events_from, values},
};
use crate::{
    entity::route::system::EntitySystem, runtime::cancel_on_drop::CancelOnDrop, AskError, Data, ObjectRef, Runtime,
    TaskError, TaskErrorKind,
};

/// The minimum time that a server gets to close its connections after a drain. Actix-web checks the connections once a second.
const CLOSE_MIN: Duration = Duration::from_secs(2);

/// The result of a handler. Its [`Error`] becomes an HTTP response.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the runtime as an HTTP response, with the body `{"error": TEXT}`.
///
/// | error | status | text |
/// |---|---|---|
/// | the method or function returned `Err` with a plain text, or a [public](crate::public_error) error | 422 | the text of that error |
/// | no actor has the name | 404 | fixed |
/// | the call did not run: a full mailbox, a dead actor, a drain | 503, with `Retry-After: 1` | fixed |
/// | the call may have run: its actor, worker or result was lost | 502 | fixed |
/// | the run of a workflow was cancelled | 409 | fixed |
/// | a repeated call has taken effect, and its answer was erased or too large | 410 | fixed |
/// | a timeout, or a `time_limit` | 504 | fixed |
/// | any other `Err`, a panic, and all others | 500 | fixed |
///
/// `?` converts the errors of the runtime into an `actix_web::Error` in the same way.
///
/// The status describes the failed call. Earlier calls of its handler keep their effects, and a client that retries repeats them
/// unless the request has an `Idempotency-Key`.
///
/// The details of an error with status 500 or 502 go to the log, and so does the reason for a dead actor.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Error(pub crate::Error);

macro_rules! from_errors {
    ($($error:ty),+) => {
        $(impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Self(error.into())
            }
        })+
    };
}

from_errors!(crate::Error, TaskError, TaskErrorKind, AskError, crate::topic::TopicError);

/// Awaits the result of a task or a call, and responds with it as JSON.
///
/// ```
/// use actinic::{prelude::*, web::{self, Requests}};
/// use actix_web::{test::{self, TestRequest}, web::{get, Json, Path}, App};
///
/// #[remote]
/// fn share(people: u32) -> Result<u32, String> {
///     100_u32.checked_div(people).ok_or("no people".to_owned())
/// }
///
/// async fn handler(people: Path<u32>) -> web::Result<Json<u32>> {
///     web::json(share.remote(*people)).await
/// }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let app = App::new().wrap(Requests::new(&rt)).route("/shares/{people}", get().to(handler));
///     let app = test::init_service(app).await;
///
///     let response = TestRequest::get().uri("/shares/4").send_request(&app).await;
///     assert_eq!(test::read_body(response).await, "25");
///
///     let response = TestRequest::get().uri("/shares/0").send_request(&app).await;
///     assert_eq!(response.status(), 422);
///     assert_eq!(test::read_body(response).await, r#"{"error":"no people"}"#);
///     Ok(())
/// }
/// ```
///
/// # Errors
/// The error of the task, or `TimedOut` at the timeout of [`Requests`]. [`Error`] lists the statuses. A value that is an `Err`, as from a
/// function that returns an alias of `Result`, is an error, too: 422 for a `String`, and otherwise 500.
///
/// # Cancellation
/// If the request times out or its handler is dropped, the task is cancelled. But a method on `&mut self` runs to its end once it has started.
///
/// By default, Actix-web keeps a handler running after its HTTP/1 client has left. With `HttpServer::h1_allow_half_closed(false)`, it drops
/// the handler.
#[inline]
pub fn json<T: Data>(value: ObjectRef<T>) -> impl Future<Output = Result<Json<T>>> {
    match value.live_value() {
        Some(ready) => JsonFuture::Ready(Some(ready)),
        None => JsonFuture::Waiting { value: value.cancel_on_drop(), is_late: requests::expiry().is_some() },
    }
}

enum JsonFuture<T: Data> {
    Ready(Option<T>),
    Waiting {
        value: CancelOnDrop<T>,
        /// Whether the request had timed out before this wait began. Such a wait stays pending, and gives no timeout error.
        /// Otherwise a handler that retries after each timeout could stay in its last poll for ever.
        is_late: bool,
    },
}

impl<T: Data> Unpin for JsonFuture<T> {}

impl<T: Data> Future for JsonFuture<T> {
    type Output = Result<Json<T>>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Ready(value) => match value.take() {
                Some(value) => Poll::Ready(response_of(value)),
                // The future is polled again after it has returned its value.
                None => Poll::Pending,
            },
            Self::Waiting { value, is_late } => {
                if let Poll::Ready(result) = Pin::new(value).poll(cx) {
                    return Poll::Ready(result.map_err(Error::from).and_then(response_of));
                }
                match requests::expiry() {
                    Some(waited) if !*is_late => Poll::Ready(Err(TaskErrorKind::TimedOut { waited }.into())),
                    _ => Poll::Pending,
                }
            }
        }
    }
}

/// The value is a whole `Result` if its function returns an alias of one. Its `Err` must not reach a client as a success.
#[inline]
fn response_of<T: Data>(value: T) -> Result<Json<T>> {
    let name = std::any::type_name::<T>();
    if name.starts_with("core::result::Result<")
        && let Ok(serde_json::Value::Object(mut variant)) = serde_json::to_value(&value)
        && let Some(error) = variant.remove("Err")
    {
        return Err(errors::of_value(name, error));
    }
    Ok(Json(value))
}

/// A handler for readiness probes: status 200, or 503 once a drain has begun, or the runtime has ended or has lost its cluster.
///
/// Mount it with `.route("/ready", get().to(web::ready))`, as the [example of the module](crate::web) does.
///
/// If the program has a storage, each probe reads from it. The status is 503 while that read fails or takes over five seconds,
/// and while the entities of this process cannot run or write.
///
/// # Errors
/// If the runtime is not ready.
pub async fn ready(rt: Runtime) -> Result<&'static str> {
    let is_running = !rt.is_draining() && !rt.has_ended();
    let is_ready = is_running && EntitySystem::of(&rt.engine).is_storage_ready(&rt.engine).await;
    if !is_ready {
        return Err(actinic_actors::runtime::services::refused_by_drain().into());
    }
    Ok("ready\n")
}

/// A future that completes at `SIGTERM` or `SIGINT`, as the argument `stop` of [`serve`].
///
/// Await it within a Tokio or Actix runtime. If you also call this function within such a runtime, signals are caught from the moment of
/// the call. So call it before `Runtime::init`: a signal during a slow start then leads to a drain, too.
pub fn termination() -> impl Future<Output = ()> {
    use tokio::signal::unix::{signal, SignalKind};
    let listen = || match (signal(SignalKind::terminate()), signal(SignalKind::interrupt())) {
        (Ok(terminate), Ok(interrupt)) => Some((terminate, interrupt)),
        _ => None,
    };
    let is_in_runtime = tokio::runtime::Handle::try_current().is_ok();
    let early_signals = if is_in_runtime { listen() } else { None };
    async move {
        match early_signals.or_else(listen) {
            Some((mut terminate, mut interrupt)) => {
                future::select(pin!(terminate.recv()), pin!(interrupt.recv())).await;
            }
            None => {
                let _ = tokio::signal::ctrl_c().await;
            }
        }
    }
}

/// Runs a server until `stop` completes, then [drains](Runtime::drain) the runtime and stops the server.
///
/// During the drain, accepted requests complete, and [`Requests`] answers new ones with status 503. The result is `true` if the drain was
/// complete and all connections have closed in time. Build the server with `disable_signals()`, or Actix-web stops it before the drain.
///
/// ```
/// use actinic::{prelude::*, web::{self, Requests}};
/// use actix_web::{web::get, App, HttpServer};
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::builder().storage("control-store").init()?;
///     let requests = Requests::new(&rt);
///     let app = move || App::new().wrap(requests.clone()).route("/ready", get().to(web::ready));
///     let server = HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0")?.run();
///
///     let stop = std::future::ready(()); // a service passes `web::termination()`
///     let is_drained = web::serve(server, rt, stop, Duration::from_secs(30)).await?;
///     assert!(is_drained);
///     Ok(())
/// }
/// ```
///
/// `timeout` is the time for the drain. After it, running tasks and open connections each get two more seconds.
///
/// # Errors
/// The errors of the server. If the runtime's node ends before `stop`, the server stops with `NotConnected`, so that the process can be
/// replaced.
pub async fn serve(
    server: Server,
    rt: Runtime,
    stop: impl Future<Output = ()>,
    timeout: Duration,
) -> std::io::Result<bool> {
    let handle = server.handle();
    let drain = async move {
        if let Either::Right((error, _)) = future::select(pin!(stop), pin!(node_lost(&rt))).await {
            let is_graceful = true;
            // `ServerHandle::stop` sends its command at once, so its future need not be awaited.
            drop(handle.stop(is_graceful));
            return (Err(error), CLOSE_MIN);
        }
        let began = Instant::now();
        let is_drained = rt.drain_async(timeout).await;
        let is_graceful = is_drained;
        drop(handle.stop(is_graceful));
        let time_to_close = timeout.saturating_sub(began.elapsed()).max(CLOSE_MIN);
        (Ok(is_drained), time_to_close)
    };
    match future::select(server, pin!(drain)).await {
        // The server has ended before the drain was over.
        Either::Left((ended, _)) => ended.map(|()| false),
        Either::Right((drain_outcome, server)) => {
            let (drained, time_to_close) = drain_outcome;
            match tokio::time::timeout(time_to_close, server).await {
                Ok(Ok(())) => drained,
                Ok(Err(error)) => Err(error),
                // Some connections have not closed in time.
                Err(_) => drained.map(|_| false),
            }
        }
    }
}

/// Completes when the runtime has lost its node. The runtime never connects again after that.
async fn node_lost(rt: &Runtime) -> std::io::Error {
    let Some(core) = CoreWorker::of(&rt.engine) else { return future::pending().await };
    let reason = core.link.node_lost().await;
    let message = format!("the node of this service has ended ({reason}); start both again");
    std::io::Error::new(std::io::ErrorKind::NotConnected, message)
}
