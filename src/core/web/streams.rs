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

/// The longest time without a write to a client. A write reveals whether the client has left.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Turns a streaming task into a stream of its values, for [`events`] and [`websocket`](super::websocket).
///
/// The task ends when the stream is dropped. [`events`] has an example.
pub fn values<T: Data>(stream: ObjectRefStream<T>) -> impl Stream<Item = Result<T, TaskError>> {
    StreamExt::then(stream, IntoFuture::into_future)
}

/// Ends a stream once the runtime of this thread has ended and no value is ready.
pub(super) fn until_shutdown<S: Stream>(values: S) -> impl Stream<Item = S::Item> {
    let has_ended = context::with_thread(|thread| Services::of(thread.engine()).has_ended.subscribe());
    let mut shutdown = Box::pin(async move {
        match has_ended {
            Ok(mut has_ended) => {
                let _ = has_ended.wait_for(|has_ended| *has_ended).await;
            }
            Err(_) => std::future::pending().await,
        }
    });
    let mut values = Box::pin(values);
    stream::poll_fn(move |cx| match values.poll_next_unpin(cx) {
        Poll::Pending => shutdown.as_mut().poll(cx).map(|()| None),
        ready => ready,
    })
}

/// Returns the JSON text of a value. `Err` holds the JSON body of the item's error, or of a failure to serialise the value.
pub(super) fn text<T: Serialize>(item: Result<T, impl Into<Error>>) -> Result<String, String> {
    let value = item.map_err(|error| error.into().body())?;
    serde_json::to_string(&value).map_err(|error| Error(crate::Error::Io(error.into())).body())
}

/// Responds with a stream of values as server-sent events, each as JSON.
///
/// It takes a [`Subscription`](crate::topic::Subscription), the result of [`values`], or any other stream of results.
///
/// ```
/// use actinic::{prelude::*, web::{self, Requests}};
/// use actix_web::{test::{self, TestRequest}, web::get, App, HttpResponse};
///
/// #[remote]
/// fn countdown() -> impl Iterator<Item = u32> {
///     (1..=3).rev()
/// }
///
/// async fn launch() -> HttpResponse {
///     web::events(web::values(countdown.remote()))
/// }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/", get().to(launch))).await;
///
///     let response = TestRequest::get().send_request(&app).await;
///     let body = test::read_body(response).await;
///     assert!(body.ends_with(b"data: 3\n\ndata: 2\n\ndata: 1\n\nevent: end\ndata:{}\n\n"));
///     Ok(())
/// }
/// ```
///
/// An error becomes an event of the type `failure`, with the body of an [`Error`]. The stream is dropped when the client leaves, or the
/// runtime ends. In the latter case, the client gets a `failure`, too.
///
/// An event of the type `end`, with the data `{}`, follows the last value, except during a drain. A browser connects again unless it
/// closes the source at that event: `source.addEventListener("end", () => source.close())`.
pub fn events<T: Serialize, E: Into<Error>>(values: impl Stream<Item = Result<T, E>> + 'static) -> HttpResponse {
    numbered_events(None, values.map(|item| (None, item)))
}

/// Responds with the messages of a durable topic as [`events`], so that a client misses no message when it connects again.
///
/// Each event has an id. A new client gets the messages from now on. A client that connects again continues after its `Last-Event-ID`, also at
/// another replica. With that header, any client can request each stored message.
///
/// ```
/// use actinic::{prelude::*, topic::DurableTopic, web::{self, Requests}};
/// use actix_web::{test::{self, TestRequest}, web::get, App, HttpRequest, HttpResponse};
///
/// async fn news(request: HttpRequest) -> web::Result<HttpResponse> {
///     web::topic_events(&request, &DurableTopic::<String>::new("news")).await
/// }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::builder().storage("control-store").init()?;
///     let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/", get().to(news))).await;
///
///     let response = TestRequest::get().send_request(&app).await;
///     assert_eq!(response.headers().get("content-type").unwrap(), "text/event-stream");
///     Ok(())
/// }
/// ```
///
/// # Errors
/// If the topic cannot be reached.
pub async fn topic_events<T: Data>(request: &HttpRequest, topic: &DurableTopic<T>) -> Result<HttpResponse, Error> {
    topic_events_from(request, topic, u64::MAX).await
}

/// As [`topic_events`], but a new client begins with the message at `offset`. With 0, a page that is loaded again sees all that has happened.
///
/// The stream ends after the last message of a [closed](DurableTopic::close) topic, such as that of a finished run.
///
/// # Errors
/// If the topic cannot be reached.
pub async fn topic_events_from<T: Data>(
    request: &HttpRequest,
    topic: &DurableTopic<T>,
    offset: u64,
) -> Result<HttpResponse, Error> {
    let last_seen = last_event_id(request);
    let end = match topic.end().await.map_err(Error::from) {
        Ok(end) => end,
        Err(error) => {
            let is_temporary = matches!(error.status_code().as_u16(), 502..=504);
            if is_temporary && let Some(response) = reconnection(request) {
                return Ok(response);
            }
            return Err(error);
        }
    };
    let start = last_seen.unwrap_or(offset).min(end);
    let subscription = topic.replay(start)?;
    let messages = stream::unfold(subscription, |mut subscription| async move {
        let item = subscription.next().await?;
        let event = (Some(subscription.offset()), item);
        Some((event, subscription))
    });
    Ok(numbered_events(Some(start), messages))
}

fn last_event_id(request: &HttpRequest) -> Option<u64> {
    let header = request.headers().get("last-event-id")?;
    let text = header.to_str().ok()?;
    text.parse().ok()
}

fn is_runtime_ending() -> bool {
    Runtime::current().is_ok_and(|rt| rt.is_draining() || rt.has_ended())
}

fn id_line(id: Option<u64>) -> String {
    id.map(|id| format!("id: {id}\n")).unwrap_or_default()
}

/// An item of a stream of events.
enum Piece {
    Event(String),
    /// The mark of the proper end. A shutdown cuts the stream off before this mark.
    End,
}

/// `start_id` is the id from which a client continues if it has received no event.
fn numbered_events<T: Serialize, E: Into<Error>>(
    start_id: Option<u64>,
    values: impl Stream<Item = (Option<u64>, Result<T, E>)> + 'static,
) -> HttpResponse {
    const CUT_OFF: &str = "event: failure\ndata: {\"error\":\"the server has ended before the stream\"}\n\n";
    let events = values.map(|(id, item)| match text(item) {
        // In JSON, such as that of a `RawValue`, a line break is only white space.
        Ok(value) => format!("{}data: {}\n\n", id_line(id), value.replace(['\n', '\r'], " ")),
        Err(error) => format!("{}event: failure\ndata: {error}\n\n", id_line(id)),
    });
    // `data:` has no space here, so that clients that only collect the lines starting with `data: ` skip this event.
    let end_event = stream::iter(["event: end\ndata:{}\n\n".to_owned()]);
    // A drain omits the `end` event. The drain ends subscriptions, but their clients must connect again.
    let end_event = end_event.filter(|_| std::future::ready(!is_runtime_ending()));
    let whole_stream = events.chain(end_event).map(Piece::Event).chain(stream::iter([Piece::End]));
    // `kept_alive` stops at `Piece::End`, so the client gets `cut_off` only if a shutdown comes before that mark.
    let cut_off = stream::iter([Piece::Event(CUT_OFF.to_owned())]);
    let pieces = Box::pin(until_shutdown(whole_stream).chain(cut_off));
    let kept_alive = stream::unfold(pieces, |mut pieces| async move {
        let event = match tokio::time::timeout(KEEP_ALIVE, pieces.next()).await {
            Ok(Some(Piece::Event(event))) => event,
            Ok(Some(Piece::End) | None) => return None,
            Err(_silence) => ":\n\n".to_owned(),
        };
        Some((Bytes::from(event), pieces))
    });
    // In an event stream, a line that starts with `:` is no event. This first one tells the client that its subscription is established.
    let greeting = Bytes::from(format!("{}:\n\n", id_line(start_id)));
    let body = stream::iter([greeting]).chain(kept_alive).map(Ok::<_, Infallible>);
    let mut response = HttpResponse::Ok();
    response.content_type("text/event-stream").insert_header((header::CACHE_CONTROL, "no-cache"));
    response.insert_header(header::ContentEncoding::Identity).streaming(body)
}

/// An empty stream for an `EventSource`, which then connects again. After a status other than 200, an `EventSource` would give up for good.
pub(super) fn reconnection(request: &HttpRequest) -> Option<HttpResponse> {
    if request.method() != Method::GET {
        return None;
    }
    let accepted = request.headers().get(header::ACCEPT)?;
    if accepted != "text/event-stream" {
        return None;
    }
    let mut response = HttpResponse::Ok();
    response.content_type("text/event-stream").insert_header((header::CACHE_CONTROL, "no-store"));
    Some(response.force_close().body(":\n\n"))
}
