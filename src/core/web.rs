//! Actinic within an Actix-web service: a middleware, extractors, answers and streams. Needs the feature `web`.
//!
//! ```no_run
//! use actinic::{prelude::*, web::{self, Actor, Requests}};
//! use actix_web::{web::{get, post, Json}, App, HttpServer};
//!
//! #[remote(max_pending_calls = 1_000)]
//! struct Counter {
//!     value: u64,
//! }
//!
//! #[remote]
//! impl Counter {
//!     fn new() -> Self {
//!         Self { value: 0 }
//!     }
//!
//!     #[remote(inline)]
//!     fn next(&mut self) -> u64 {
//!         self.value += 1;
//!         self.value
//!     }
//! }
//!
//! async fn next(counter: Actor<CounterHandle>) -> web::Result<Json<u64>> {
//!     web::json(counter.next()).await
//! }
//!
//! #[actix_web::main]
//! async fn main() -> actinic::Result<()> {
//!     let rt = Runtime::init()?;
//!     let (counter, requests) = (Counter::remote(), Requests::new(&rt).timeout(Duration::from_secs(5)));
//!     let app = move || {
//!         let app = App::new().wrap(requests.clone()).app_data(counter.clone());
//!         app.route("/next", post().to(next)).route("/ready", get().to(web::ready))
//!     };
//!     // Without this setting, Actix-web keeps a handler running after its client has left.
//!     let server = HttpServer::new(app).h1_allow_half_closed(false).disable_signals().bind("127.0.0.1:8080")?.run();
//!     web::serve(server, rt, web::termination(), Duration::from_secs(30)).await?;
//!     Ok(())
//! }
//! ```

mod claims;
mod errors;
mod extract;
mod first_response;
mod idempotency;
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
    errors::hide_opaque_errors,
    extract::{Actor, Idempotent, Named, Of},
    requests::Requests,
    socket::{websocket, Closed, Socket},
    streams::{events, topic_events, values},
};
use crate::{
    entity::route::system::EntitySystem, runtime::cancel_on_drop::CancelOnDrop, AskError, Data, ObjectRef, Runtime,
    TaskError, TaskErrorKind,
};

/// The time that a server has at least to close its connections after a drain. Actix-web checks them once a second.
const CLOSE_MIN: Duration = Duration::from_secs(2);

/// The result of a handler.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the runtime as an HTTP response, with the body `{"error": TEXT}`.
///
/// | error | status | text |
/// |---|---|---|
/// | the method or function returned `Err` | 422 | that of its error |
/// | no actor has the name | 404 | fixed |
/// | the call did not run: a full mailbox, a dead actor, a drain | 503, with `Retry-After: 1` | fixed |
/// | the call may have run: its actor, worker or result was lost | 502 | fixed |
/// | the run of a workflow was cancelled | 409 | fixed |
/// | a timeout, or a `time_limit` | 504 | fixed |
/// | a panic, and all others | 500 | fixed |
///
/// `?` converts the errors of the runtime into an `actix_web::Error` in the same way. See also [`hide_opaque_errors`].
///
/// The status describes the failed call. Earlier calls of its handler keep their effects, and a client that retries repeats them
/// unless the request is [idempotent](Requests::idempotent).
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

/// Awaits a value, and responds with it as JSON. The task is cancelled if the client leaves, or the request times out.
/// But a method on `&mut self` runs to its end once it has started.
///
/// # Errors
/// The error of the task, or `TimedOut` at the timeout of [`Requests`].
#[inline]
pub fn json<T: Data>(value: ObjectRef<T>) -> impl Future<Output = Result<Json<T>>> {
    match value.live_value() {
        Some(ready) => JsonFuture::Ready(Some(ready)),
        None => JsonFuture::Waiting { value: value.cancel_on_drop(), is_late: requests::expiry().is_some() },
    }
}

enum JsonFuture<T: Data> {
    Ready(Option<T>),
    /// One that begins after the timeout of its request gets no error, so that a loop of retries ends.
    Waiting {
        value: CancelOnDrop<T>,
        is_late: bool,
    },
}

impl<T: Data> Unpin for JsonFuture<T> {}

impl<T: Data> Future for JsonFuture<T> {
    type Output = Result<Json<T>>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Ready(value) => value.take().map_or(Poll::Pending, |value| Poll::Ready(Ok(Json(value)))),
            Self::Waiting { value, is_late } => match (Pin::new(value).poll(cx), requests::expiry()) {
                (Poll::Pending, Some(waited)) if !*is_late => {
                    Poll::Ready(Err(TaskErrorKind::TimedOut { waited }.into()))
                }
                (polled, _) => polled.map(|value| Ok(Json(value?))),
            },
        }
    }
}

/// A handler for readiness probes: status 200, or 503 once the runtime is drained, has ended, or has lost its cluster.
///
/// If the program has a storage, each probe reads from it. The status is 503 while that fails or takes over five seconds,
/// and while the entities of this process cannot run or write.
///
/// # Errors
/// If the runtime is not ready.
pub async fn ready(rt: Runtime) -> Result<&'static str> {
    match rt.is_draining() || rt.has_ended() || !EntitySystem::of(&rt.engine).is_storage_ready(&rt.engine).await {
        true => Err(actinic_actors::runtime::services::refused_by_drain().into()),
        false => Ok("ready\n"),
    }
}

/// Completes at `SIGTERM` or `SIGINT`. It must be awaited within a Tokio or Actix runtime.
///
/// If it is also called within one, it catches the signals from then on. So call it before `Runtime::init` to cover a slow start.
pub fn termination() -> impl Future<Output = ()> {
    use tokio::signal::unix::{signal, SignalKind};
    let listen = || signal(SignalKind::terminate()).ok().zip(signal(SignalKind::interrupt()).ok());
    let early = tokio::runtime::Handle::try_current().ok().and_then(|_| listen());
    async move {
        match early.or_else(listen) {
            Some((mut terminate, mut interrupt)) => {
                future::select(pin!(terminate.recv()), pin!(interrupt.recv())).await;
            }
            None => _ = tokio::signal::ctrl_c().await,
        }
    }
}

/// Runs a server until `stop` completes. Then it [drains](Runtime::drain) the runtime within `timeout`, and stops the server. Meanwhile
/// accepted requests complete, and new ones get status 503. Returns whether the drain was complete, and all connections have closed, in time.
///
/// After the timeout, running tasks and open connections each get two more seconds. Build the server with `disable_signals()`.
///
/// # Errors
/// Those of the server. If the runtime's node ends before `stop`, the server stops with `NotConnected`, so that the process can be replaced.
pub async fn serve(
    server: Server,
    rt: Runtime,
    stop: impl Future<Output = ()>,
    timeout: Duration,
) -> std::io::Result<bool> {
    let handle = server.handle();
    let drain = async move {
        if let Either::Right((error, _)) = future::select(pin!(stop), pin!(node_lost(&rt))).await {
            drop(handle.stop(true));
            return (Err(error), CLOSE_MIN);
        }
        let began = Instant::now();
        let is_drained = rt.drain_async(timeout).await;
        drop(handle.stop(is_drained));
        (Ok(is_drained), timeout.saturating_sub(began.elapsed()).max(CLOSE_MIN))
    };
    match future::select(server, pin!(drain)).await {
        Either::Left((ended, _)) => ended.map(|()| false),
        Either::Right(((drained, left), server)) => match tokio::time::timeout(left, server).await {
            Ok(ended) => ended.and(drained),
            Err(_) => drained.map(|_| false),
        },
    }
}

/// Completes when the runtime has lost its node. It never connects again.
async fn node_lost(rt: &Runtime) -> std::io::Error {
    let Some(core) = CoreWorker::of(&rt.engine) else { return future::pending().await };
    let message = format!("the node of this service has ended ({}); start both again", core.link.node_lost().await);
    std::io::Error::new(std::io::ErrorKind::NotConnected, message)
}
