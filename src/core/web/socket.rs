//! WebSockets (RFC 6455) that send a stream of values.
//!
//! Invariants:
//! - Each wait for the client has a deadline.
//! - `on_close` runs once, after `on_open`, no matter how the session ends. A drain waits for it.

mod connection;
mod inbox;

use std::{
    future::{poll_fn, Future},
    pin::pin,
    time::Duration,
};

use actinic_actors::runtime::context::{self, Callback};
use actix_web::{web::Payload, HttpRequest, HttpResponse};
use futures::{
    future::{ready, LocalBoxFuture},
    stream::LocalBoxStream,
    FutureExt, Stream, StreamExt,
};
use serde::Serialize;

use self::connection::Connection;
use super::{
    streams::{text, until_shutdown},
    Error,
};
use crate::{runtime::services::Services, Runtime};

/// The default time that a client has to answer a ping, and to take a message.
const PATIENCE: Duration = Duration::from_secs(30);

/// Why a [`Socket`] was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Closed {
    /// The client has closed it, or its connection is lost.
    ByClient,
    /// The stream of values has ended. The client gets the code 1000.
    StreamEnded,
    /// The runtime is drained, or has ended: code 1001.
    GoingAway,
    /// The client has not answered a ping, or has stopped reading: code 1008.
    TimedOut,
    /// The client has sent an invalid frame, or a message of over 1 MiB: code 1002.
    Invalid,
    /// The client has sent a binary message: code 1003.
    Binary,
    /// A callback or the stream has panicked: code 1011.
    Panicked,
}

type Work = LocalBoxFuture<'static, ()>;
type OnText = Box<dyn FnMut(String) -> Work>;
type Texts = LocalBoxStream<'static, String>;

/// A WebSocket that sends a stream of values, with callbacks for its start, the texts of the client, and its end.
///
/// This handler connects each client to a chat:
///
/// ```
/// use actinic::{prelude::*, topic::Topic, web::{Requests, Socket}};
/// use actix_web::{test::{self, TestRequest}, web::{get, Payload}, App, HttpRequest, HttpResponse};
/// use futures::StreamExt;
///
/// async fn say(text: String) {
///     _ = Topic::<String>::new("chat").publish(text).await;
/// }
///
/// async fn chat(request: HttpRequest, payload: Payload) -> actix_web::Result<HttpResponse> {
///     let messages = Topic::<String>::new("chat").subscribe_async().await?;
///     Socket::new()
///         .on_open(|| say("a user has joined".to_owned()))
///         .on_text(say)
///         .on_close(|why| say(format!("a user has left: {why:?}")))
///         .accept(&request, payload, messages)
/// }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::builder().storage("control-store").init()?;
///     let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/", get().to(chat))).await;
///     let mut messages = Topic::<String>::new("chat").subscribe_async().await?;
///
///     // This client sends the handshake, and leaves.
///     let handshake = TestRequest::get()
///         .insert_header(("Connection", "upgrade"))
///         .insert_header(("Upgrade", "websocket"))
///         .insert_header(("Sec-WebSocket-Version", "13"))
///         .insert_header(("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="));
///     assert_eq!(handshake.send_request(&app).await.status(), 101);
///     assert_eq!(messages.next().await.unwrap()?, "a user has joined");
///     assert_eq!(messages.next().await.unwrap()?, "a user has left: ByClient");
///     Ok(())
/// }
/// ```
///
/// The callbacks run one after the other, so their calls to an actor keep that order. `on_close` runs once, no matter how the session ends,
/// unless the process is killed. A drain closes the socket, accepts the calls of its callbacks, and waits for `on_close`.
#[must_use]
pub struct Socket {
    on_open: Work,
    on_text: OnText,
    on_close: Box<dyn FnOnce(Closed) -> Work>,
    patience: Duration,
}

impl Default for Socket {
    fn default() -> Self {
        let nothing = || ready(()).boxed_local();
        Self {
            on_open: nothing(),
            on_text: Box::new(move |_| nothing()),
            on_close: Box::new(move |_| nothing()),
            patience: PATIENCE,
        }
    }
}

impl Socket {
    /// A socket without callbacks.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the callback that runs after a successful handshake, before any value is sent.
    pub fn on_open<F: Future<Output = ()> + 'static>(self, on_open: impl FnOnce() -> F + 'static) -> Self {
        Self { on_open: Box::pin(async move { on_open().await }), ..self }
    }

    /// Sets the callback for each text of the client. A message of over 1 MiB closes the socket.
    ///
    /// While a callback runs, the socket answers pings and reads ahead. It stops reading when 1,024 texts or 1 MiB of text are queued.
    /// A further text or ping then waits for the callback. That wait never times the client out.
    ///
    /// The texts that have arrived before the close are still handled, within the time of [`Socket::patience`].
    pub fn on_text<F: Future<Output = ()> + 'static>(self, mut on_text: impl FnMut(String) -> F + 'static) -> Self {
        Self { on_text: Box::new(move |text| Box::pin(on_text(text))), ..self }
    }

    /// Sets the callback that runs once at the end of the session, with the reason. It cannot run if the process is killed.
    pub fn on_close<F: Future<Output = ()> + 'static>(self, on_close: impl FnOnce(Closed) -> F + 'static) -> Self {
        Self { on_close: Box::new(|why| Box::pin(on_close(why))), ..self }
    }

    /// The time that the client has to answer a ping, and to take a message: 30 seconds by default. The client gets a ping after a silence
    /// of half that time. The time in callbacks does not count as silence.
    pub fn patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Accepts the socket. It sends each value as a JSON text, and each error as the body of an [`Error`].
    ///
    /// # Errors
    /// If the request is no WebSocket handshake, or no runtime accepts work. No callback runs then.
    pub fn accept<T: Serialize, E: Into<Error>>(
        self,
        request: &HttpRequest,
        payload: Payload,
        values: impl Stream<Item = Result<T, E>> + 'static,
    ) -> actix_web::Result<HttpResponse> {
        self.start(request, payload, json_texts(values))
    }

    fn start(self, request: &HttpRequest, payload: Payload, texts: Texts) -> actix_web::Result<HttpResponse> {
        let Self { on_open, on_text, on_close, patience } = self;
        let rt = Runtime::current().map_err(Error::from)?;
        let work_guard = rt.accept_work().map_err(Error::from)?;
        let mut is_closing = Services::of(&rt.engine).is_closing.subscribe();
        let (response, connection) = Connection::accept(request, payload, patience)?;
        let session = async move {
            let drain_begins = is_closing.wait_for(|is_closing| *is_closing).map(drop);
            let why = connection.serve(on_open, texts, on_text, drain_begins).await;
            on_close(why).await;
            drop(work_guard);
        };
        let (_, caller_id) = context::next_child(&rt.engine);
        let mut caller = Callback::new(caller_id);
        actix_web::rt::spawn(async move {
            let mut session = pin!(session);
            poll_fn(|cx| {
                let _frame = caller.enter("socket");
                session.as_mut().poll(cx)
            })
            .await;
        });
        Ok(response)
    }
}

fn json_texts<T: Serialize, E: Into<Error>>(values: impl Stream<Item = Result<T, E>> + 'static) -> Texts {
    // `poll_fn` replaces `map`: the items need not be `'static`, so their type must not appear in the type of an adapter.
    let mut values = Box::pin(values);
    let texts = futures::stream::poll_fn(move |cx| {
        let item = std::task::ready!(values.poll_next_unpin(cx));
        let Some(item) = item else { return std::task::Poll::Ready(None) };
        let value_or_error = text(item).unwrap_or_else(|error| error);
        std::task::Poll::Ready(Some(value_or_error))
    });
    until_shutdown(texts).boxed_local()
}

/// Accepts a WebSocket that sends a stream of values, for a session that needs no cleanup. [`Socket`] has further callbacks, and an example.
///
/// It sends each value as a JSON text, and each error as the body of an [`Error`]. It awaits `on_text` for each text of the client. A text
/// has at most 1 MiB. A client has 30 seconds to answer a ping, and to take a message.
///
/// The socket closes when the stream or the runtime ends, and the stream is dropped when the client leaves.
/// A drain does not wait for the session.
///
/// # Errors
/// If the request is no WebSocket handshake.
pub fn websocket<T: Serialize, E: Into<Error>, F: Future<Output = ()>>(
    request: &HttpRequest,
    payload: Payload,
    values: impl Stream<Item = Result<T, E>> + 'static,
    on_text: impl FnMut(String) -> F + 'static,
) -> actix_web::Result<HttpResponse> {
    let (response, connection) = Connection::accept(request, payload, PATIENCE)?;
    let texts = json_texts(values);
    actix_web::rt::spawn(async move {
        connection.serve(ready(()), texts, on_text, std::future::pending()).await;
    });
    Ok(response)
}
