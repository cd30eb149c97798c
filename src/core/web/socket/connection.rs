//! The frames of one WebSocket, and the deadlines of its client.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::{pending, Future},
    net::SocketAddr,
    panic::AssertUnwindSafe,
    pin::{pin, Pin},
    time::Duration,
};

use actinic_actors::{net::foreign_socket, report, runtime::context};
use actix_web::{
    body::{BodyStream, MessageBody},
    error::PayloadError,
    web::Payload,
    HttpRequest, HttpResponse,
};
use actix_ws::{AggregatedMessage, AggregatedMessageStream, CloseCode, ProtocolError, Session};
use futures::{stream, FutureExt, StreamExt};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{inbox::Inbox, Closed, Texts};
use crate::runtime::services::Services;

/// The maximum size of a message from the client.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The time that a write may take after the client has timed out, or after the runtime has ended.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// The time limit of each write to the client.
struct Deadline {
    patience: Duration,
    /// Whether the runtime has ended. It is `None` on a thread without a runtime.
    has_ended: Option<watch::Receiver<bool>>,
}

impl Deadline {
    /// Awaits `write` for at most `patience`, and for at most `LAST_WRITE` once the runtime has ended.
    async fn limit<E>(&self, write: impl Future<Output = Result<(), E>>) -> Result<(), Closed> {
        let last_write_is_over = async {
            match self.has_ended.clone() {
                Some(mut has_ended) => {
                    let _ = has_ended.wait_for(|has_ended| *has_ended).await;
                }
                None => pending().await,
            }
            sleep(LAST_WRITE).await;
        };
        tokio::select! {
            biased;
            written = write => written.map_err(|_| Closed::ByClient),
            // Both outcomes of `timeout` end the write: either `patience` or the time for the last write is over.
            _ = timeout(self.patience, last_write_is_over) => Err(Closed::TimedOut),
        }
    }
}

pub(super) struct Connection {
    session: Session,
    incoming: AggregatedMessageStream,
    deadline: Deadline,
    is_closing: Option<watch::Receiver<bool>>,
    /// Ends when the server has taken the last frame, or has dropped the connection.
    body_dropped: oneshot::Receiver<()>,
    /// The local port, and the address of the client.
    endpoints: Option<(u16, SocketAddr)>,
}

impl Connection {
    pub(super) fn accept(
        request: &HttpRequest,
        payload: Payload,
        patience: Duration,
    ) -> actix_web::Result<(HttpResponse, Self)> {
        let (response, session, incoming) = actix_ws::handle(request, payload)?;
        let incoming = incoming
            .max_frame_size(MESSAGE_BYTES_MAX)
            .aggregate_continuations()
            .max_continuation_size(MESSAGE_BYTES_MAX);
        let (guard, body_dropped) = oneshot::channel();
        let response = response.map_body(|_, mut body| {
            let frames = stream::poll_fn(move |cx| {
                // This moves `guard` into the stream, so that it is dropped together with the body.
                let _owned = &guard;
                Pin::new(&mut body).poll_next(cx)
            });
            BodyStream::new(frames).boxed()
        });
        let watches = context::with_thread(|thread| {
            let services = Services::of(thread.engine());
            (services.is_closing.subscribe(), services.has_ended.subscribe())
        });
        let (is_closing, has_ended) = watches.ok().unzip();
        let endpoints = request.peer_addr().map(|peer| (request.app_config().local_addr().port(), peer));
        let deadline = Deadline { patience, has_ended };
        Ok((response, Self { session, incoming, deadline, is_closing, body_dropped, endpoints }))
    }

    /// Sends and receives after `on_open`, until either direction ends or `stop` is ready. Texts received by then are still handled.
    pub(super) async fn serve<F: Future<Output = ()>>(
        mut self,
        on_open: impl Future<Output = ()>,
        texts: Texts,
        mut on_text: impl FnMut(String) -> F,
        stop: impl Future<Output = ()>,
    ) -> Closed {
        let mut running_callback = pin!(None);
        let inbox = Inbox::default();
        let exchange = async {
            tokio::select! {
                biased;
                () = on_open => {}
                never = read(&mut self.incoming, &mut self.session, &self.deadline, &inbox) => match never {},
            }
            tokio::select! {
                biased;
                () = stop => Closed::GoingAway,
                why = self.run(texts, &inbox, &mut on_text, running_callback.as_mut()) => why,
            }
        };
        let why = AssertUnwindSafe(exchange).catch_unwind().await.unwrap_or(Closed::Panicked);
        if why == Closed::Panicked {
            actix_web::rt::spawn(self.close(why));
            return why;
        }
        let unhandled = self.arrived_texts(inbox);
        let patience = self.deadline.patience;
        actix_web::rt::spawn(self.close(why));
        let last_callbacks = async {
            if let Some(callback) = running_callback.as_pin_mut() {
                callback.await;
            }
            for text in unhandled {
                on_text(text).await;
            }
        };
        match timeout(patience, AssertUnwindSafe(last_callbacks).catch_unwind()).await {
            Ok(Ok(())) => why,
            Ok(Err(_panic)) => Closed::Panicked,
            Err(_) => {
                report::warn(&format!(
                    "the last texts of a closed WebSocket were dropped, since `on_text` took over {patience:?}"
                ));
                why
            }
        }
    }

    /// Returns the unhandled texts. The stream reports a lost connection or an invalid frame before the texts that have preceded it.
    fn arrived_texts(&mut self, inbox: Inbox) -> VecDeque<String> {
        let has_refused_message = inbox.end() == Some(Closed::Binary);
        let mut texts = inbox.into_texts();
        if has_refused_message {
            return texts;
        }
        loop {
            match self.incoming.next().now_or_never().flatten() {
                Some(Ok(AggregatedMessage::Text(text))) => texts.push_back(text.to_string()),
                Some(Ok(AggregatedMessage::Ping(_) | AggregatedMessage::Pong(_))) => {}
                Some(Err(error)) if is_lost_connection(&error) => {}
                _ => return texts,
            }
        }
    }

    /// Sends and receives until either direction ends. `running_callback` holds the future of `on_text`, so that the caller can finish it.
    async fn run<F: Future<Output = ()>>(
        &mut self,
        mut texts: Texts,
        inbox: &Inbox,
        mut on_text: impl FnMut(String) -> F,
        mut running_callback: Pin<&mut Option<F>>,
    ) -> Closed {
        let mut sender = self.session.clone();
        let send = async {
            while let Some(text) = texts.next().await {
                if let Err(why) = self.deadline.limit(sender.text(text)).await {
                    return why;
                }
            }
            // The stream may have ended because of a drain, which ends subscriptions.
            let is_draining = self.is_closing.as_ref().is_some_and(|is_closing| *is_closing.borrow());
            if is_draining {
                Closed::GoingAway
            } else {
                Closed::StreamEnded
            }
        };
        let handle_texts = async {
            loop {
                match inbox.pop().await {
                    Ok(text) => running_callback.set(Some(on_text(text))),
                    Err(why) => return why,
                }
                if let Some(callback) = running_callback.as_mut().as_pin_mut() {
                    callback.await;
                }
                running_callback.set(None);
            }
        };
        tokio::select! {
            why = send => why,
            why = handle_texts => why,
            never = read(&mut self.incoming, &mut self.session, &self.deadline, inbox) => match never {},
        }
    }

    async fn close(self, why: Closed) {
        let Self { session, mut deadline, body_dropped, endpoints, .. } = self;
        let code = match why {
            Closed::ByClient | Closed::StreamEnded => CloseCode::Normal,
            Closed::GoingAway => CloseCode::Away,
            Closed::TimedOut => CloseCode::Policy,
            Closed::Invalid => CloseCode::Protocol,
            Closed::Binary => CloseCode::Unsupported,
            Closed::Panicked => CloseCode::Error,
        };
        if why == Closed::TimedOut {
            deadline.patience = LAST_WRITE;
        }
        let write_close_frame = async {
            let _ = session.close(Some(code.into())).await;
            body_dropped.await
        };
        let written = deadline.limit(write_close_frame).await;
        if written == Err(Closed::TimedOut)
            && let Some((port, peer)) = endpoints
        {
            // Actix-web has no deadline for a write, and would keep the connection for ever.
            foreign_socket::shut_down(port, peer);
        }
    }
}

/// Fills the inbox. The end of the client's messages also goes through the inbox, so that earlier texts are handled without a deadline.
async fn read(
    incoming: &mut AggregatedMessageStream,
    session: &mut Session,
    deadline: &Deadline,
    inbox: &Inbox,
) -> Infallible {
    loop {
        inbox.wait_for_room().await;
        let next = next_text(incoming, session, deadline, inbox).await;
        inbox.push(next);
    }
}

/// Waits until the callbacks are idle, and pings the client after half the patience. It ends when the time for an answer is over.
async fn ping_and_time_out(session: &mut Session, deadline: &Deadline, inbox: &Inbox) -> Closed {
    inbox.wait_until_idle().await;
    sleep(deadline.patience / 2).await;
    if let Err(why) = deadline.limit(session.ping(b"")).await {
        return why;
    }
    sleep(deadline.patience).await;
    Closed::TimedOut
}

/// Waits for the next text of the client, and meanwhile sends and answers pings.
async fn next_text(
    incoming: &mut AggregatedMessageStream,
    session: &mut Session,
    deadline: &Deadline,
    inbox: &Inbox,
) -> Result<String, Closed> {
    loop {
        let message = tokio::select! {
            biased;
            message = incoming.next() => message,
            why = ping_and_time_out(session, deadline, inbox) => return Err(why),
        };
        match message {
            Some(Ok(AggregatedMessage::Text(text))) => return Ok(text.to_string()),
            Some(Ok(AggregatedMessage::Ping(bytes))) => deadline.limit(session.pong(&bytes)).await?,
            Some(Ok(AggregatedMessage::Pong(_))) => {}
            Some(Ok(AggregatedMessage::Binary(_))) => return Err(Closed::Binary),
            Some(Ok(AggregatedMessage::Close(_))) | None => return Err(Closed::ByClient),
            Some(Err(error)) if is_lost_connection(&error) => return Err(Closed::ByClient),
            Some(Err(_)) => return Err(Closed::Invalid),
        }
    }
}

fn is_lost_connection(error: &ProtocolError) -> bool {
    let ProtocolError::Io(error) = error else { return false };
    error.get_ref().is_some_and(|cause| cause.is::<PayloadError>())
}
