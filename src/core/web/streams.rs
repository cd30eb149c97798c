//! Streams of values to a client as server-sent events (WHATWG HTML, section 9.2).

use std::{
    convert::Infallible,
    future::{Future, IntoFuture},
    task::Poll,
    time::Duration,
};

use actinic_actors::runtime::context;
use actix_web::ResponseError;
use actix_web::{
    http::{header, Method},
    web::Bytes,
    HttpRequest, HttpResponse,
};
use futures::{stream, Stream, StreamExt};
use serde::Serialize;

use super::Error;
use crate::{runtime::services::Services, topic::DurableTopic, Data, ObjectRefStream, Runtime, TaskError};

/// The longest silence towards a client. A write shows whether it has left.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The values of a streaming task, for [`events`] and [`websocket`](super::websocket). The task ends when the stream is dropped.
pub fn values<T: Data>(stream: ObjectRefStream<T>) -> impl Stream<Item = Result<T, TaskError>> {
    StreamExt::then(stream, IntoFuture::into_future)
}

/// Ends a stream when it has no value, and the runtime of this thread has ended.
pub(super) fn until_shutdown<S: Stream>(values: S) -> impl Stream<Item = S::Item> {
    let has_ended = context::with_thread(|thread| Services::of(thread.engine()).has_ended.subscribe());
    let mut shutdown = Box::pin(async move {
        match has_ended {
            Ok(mut has_ended) => drop(has_ended.wait_for(|has_ended| *has_ended).await),
            Err(_) => std::future::pending().await,
        }
    });
    let mut values = Box::pin(values);
    stream::poll_fn(move |cx| match values.poll_next_unpin(cx) {
        Poll::Pending => shutdown.as_mut().poll(cx).map(|()| None),
        ready => ready,
    })
}

/// The JSON text of a value, or else of its error.
pub(super) fn text<T: Serialize>(item: Result<T, impl Into<Error>>) -> Result<String, String> {
    let unencodable = |error: serde_json::Error| Error(crate::Error::Io(error.into())).body();
    serde_json::to_string(&item.map_err(|error| error.into().body())?).map_err(unencodable)
}

/// Responds with server-sent events: each value as JSON, and each error as an event of the type `failure` with the body of an [`Error`].
/// The stream is dropped when the client leaves, or the runtime ends. The latter is a `failure`, too.
///
/// An event of the type `end`, with the data `{}`, follows the last value, except during a drain. A browser connects again unless it closes there:
/// `source.addEventListener("end", () => source.close())`.
///
/// It takes a [`Subscription`](crate::topic::Subscription), the result of [`values`], or any other stream of results.
pub fn events<T: Serialize, E: Into<Error>>(values: impl Stream<Item = Result<T, E>> + 'static) -> HttpResponse {
    numbered_events(None, values.map(|item| (None, item)))
}

/// Responds with the messages of a durable topic as [`events`], each with an id. A new client gets the messages from now on. One that
/// connects again continues after its `Last-Event-ID`, also at another replica. A client can so request each stored message.
///
/// # Errors
/// If the topic cannot be reached.
pub async fn topic_events<T: Data>(request: &HttpRequest, topic: &DurableTopic<T>) -> Result<HttpResponse, Error> {
    let seen = request.headers().get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let end = match topic.end().await.map_err(Error::from) {
        Err(error) if matches!(error.status_code().as_u16(), 502..=504) => return reconnection(request).ok_or(error),
        end => end?,
    };
    let first = seen.unwrap_or(u64::MAX).min(end);
    let messages = stream::unfold(topic.replay(first)?, |mut messages| async move {
        let item = messages.next().await?;
        Some(((Some(messages.offset()), item), messages))
    });
    Ok(numbered_events(Some(first), messages))
}

fn id_line(id: Option<u64>) -> String {
    id.map(|id| format!("id: {id}\n")).unwrap_or_default()
}

/// `first` is the id from which a client continues that has received no event.
fn numbered_events<T: Serialize, E: Into<Error>>(
    first: Option<u64>,
    values: impl Stream<Item = (Option<u64>, Result<T, E>)> + 'static,
) -> HttpResponse {
    const CUT_OFF: &str = "event: failure\ndata: {\"error\":\"the server has ended before the stream\"}\n\n";
    let events = values.map(|(id, item)| match text(item) {
        // In JSON, such as that of a `RawValue`, a line break is only white space.
        Ok(value) => format!("{}data: {}\n\n", id_line(id), value.replace(['\n', '\r'], " ")),
        Err(error) => format!("{}event: failure\ndata: {error}\n\n", id_line(id)),
    });
    // A drain ends subscriptions, and their clients must connect again.
    // Without a space, clients that only collect the lines with `data: ` skip it.
    let end = stream::iter(["event: end\ndata:{}\n\n".to_owned()])
        .filter(|_| std::future::ready(!Runtime::current().is_ok_and(|rt| rt.is_draining() || rt.has_ended())));
    // `None` marks the proper end.
    let events = until_shutdown(events.chain(end).map(Some).chain(stream::iter([None])));
    let events =
        stream::unfold(Box::pin(events.chain(stream::iter([Some(CUT_OFF.to_owned())]))), |mut events| async move {
            let event = match tokio::time::timeout(KEEP_ALIVE, events.next()).await {
                Err(_) => ":\n\n".to_owned(),
                Ok(event) => event??,
            };
            Some((Bytes::from(event), events))
        });
    // The first comment tells the client that its subscription stands.
    let body = stream::iter([Bytes::from(format!("{}:\n\n", id_line(first)))]).chain(events).map(Ok::<_, Infallible>);
    let mut response = HttpResponse::Ok();
    response.content_type("text/event-stream").insert_header((header::CACHE_CONTROL, "no-cache"));
    response.insert_header(header::ContentEncoding::Identity).streaming(body)
}

/// For an `EventSource`: an empty stream, after which it connects again. After a status other than 200, it would give up for good.
pub(super) fn reconnection(request: &HttpRequest) -> Option<HttpResponse> {
    let is_event_source =
        request.method() == Method::GET && request.headers().get(header::ACCEPT)? == "text/event-stream";
    let mut response = is_event_source.then(HttpResponse::Ok)?;
    Some(
        response
            .content_type("text/event-stream")
            .insert_header((header::CACHE_CONTROL, "no-store"))
            .force_close()
            .body(":\n\n"),
    )
}
