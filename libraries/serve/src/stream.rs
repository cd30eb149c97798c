//! Streaming answers. Each attempt of a request has a `Pipe`, an actor with a bounded buffer between the replica and the caller.

use std::{any::Any, collections::VecDeque, marker::PhantomData, sync::Arc, time::Instant};

use actinic::library::codec::{from_slice, to_vec, CodecError};
use actinic::{prelude::*, AcceptedWork, TaskErrorKind};
use futures::{
    future::{select, BoxFuture, Either},
    stream::{self, BoxStream},
    FutureExt, StreamExt, TryFutureExt,
};
use serde::{Deserialize, Serialize};

use crate::{
    core::{FailedCall, Retries},
    router::Admission,
    Deployment, Version,
};

/// With this many items buffered in a pipe, a send waits for the reader.
const BUFFERED_MAX: usize = 16;

#[remote]
struct Pipe {
    items: Vec<Bytes>,
    senders: Vec<Reply<()>>,
    reader: Option<Reply<Vec<Bytes>>>,
    is_closed: bool,
    hold: Option<Reply<()>>,
    read_at: Instant,
    /// When a send was last answered.
    sent_at: Option<Instant>,
}

#[remote(id = "actinic_serve::stream::Pipe")]
impl Pipe {
    fn new() -> Self {
        Self {
            items: Vec::new(),
            senders: Vec::new(),
            reader: None,
            is_closed: false,
            hold: None,
            read_at: Instant::now(),
            sent_at: None,
        }
    }

    fn push(&mut self, item: Bytes, reply: Reply<()>) {
        self.items.push(item);
        self.senders.push(reply);
        self.pass_on();
    }

    /// Answers with the next items, or with an empty list at the end of the stream.
    fn pull(&mut self, reply: Reply<Vec<Bytes>>) {
        self.reader = Some(reply);
        self.read_at = Instant::now();
        self.pass_on();
    }

    fn take_one(&mut self) -> Option<Bytes> {
        self.read_at = Instant::now();
        let item = if self.items.is_empty() { None } else { Some(self.items.remove(0)) };
        self.pass_on();
        item
    }

    fn unread_for(&self) -> Duration {
        self.read_at.elapsed()
    }

    /// The time since the last item. A method that waits for the reader is not silent.
    fn silence(&self) -> Option<Duration> {
        if !self.senders.is_empty() {
            return Some(Duration::ZERO);
        }
        self.sent_at.map(|at| at.elapsed())
    }

    /// Never answers. So a drain of the runtime waits until the reader has all items, or has left.
    fn hold(&mut self, reply: Reply<()>) {
        self.hold = Some(reply);
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.pass_on();
    }

    #[local]
    fn pass_on(&mut self) {
        let has_news = self.is_closed || !self.items.is_empty();
        if has_news && let Some(reader) = self.reader.take() {
            let items = std::mem::take(&mut self.items);
            reader.send(items);
        }
        if self.items.len() < BUFFERED_MAX && !self.senders.is_empty() {
            self.sent_at = Some(Instant::now());
            for sender in self.senders.drain(..) {
                sender.send(());
            }
        }
    }
}

/// The signs of life of one stream.
#[derive(Clone)]
pub(crate) struct Pulse(PipeHandle);

impl Pulse {
    pub(crate) fn is_open(&self) -> bool {
        !self.0.raw().is_dead()
    }

    /// The time since the stream's last item. `None` without an item, or if the pipe does not answer within `timeout`.
    pub(crate) async fn silence(self, timeout: Duration) -> Option<Duration> {
        let answer = self.0.silence().timeout(timeout).await;
        answer.unwrap_or(None)
    }
}

/// Encoded items.
pub(crate) type Items = BoxStream<'static, Result<Bytes, TaskError>>;

/// The operations of a streaming version, for code that is generic over the request `Q`.
pub(crate) struct Streaming<Q> {
    pub(crate) pulse: fn(&Q) -> Pulse,
    /// Opens a stream of the deployment for an encoded request.
    pub(crate) open: fn(&dyn Any, &[u8]) -> Result<Items, TaskError>,
}

impl<Q> Clone for Streaming<Q> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q> Copy for Streaming<Q> {}

impl<Q: Data, T: Data> Streaming<Streamed<Q, T>> {
    fn new() -> Self {
        let open = |deployment: &dyn Any, request: &[u8]| {
            let deployment: &StreamingDeployment<Q, T> =
                deployment.downcast_ref().expect("invariant: a deployment has the types of its version");
            let request = decode(request)?;
            Ok(deployment.items(request))
        };
        Self { pulse: |streamed| Pulse(streamed.sink.pipe.clone()), open }
    }
}

/// Sends the items of a stream from a method of a replica to the reader. The stream ends when the method returns.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_serve::{Deployment, Sink, Version};
/// use futures::{executor::block_on, TryStreamExt};
///
/// #[remote]
/// struct Counter;
///
/// #[remote]
/// impl Counter {
///     fn new() -> Self {
///         Self
///     }
///
///     fn count(&self, last: u32, sink: Sink<u32>) -> Result<(), TaskError> {
///         for number in 1..=last {
///             sink.send(number)?; // fails when the reader has left
///         }
///         Ok(())
///     }
/// }
///
/// let _rt = Runtime::init()?;
/// let version = Version::streaming(|| Counter::remote(), |replica, last: u32, sink| replica.count(last, sink));
/// let counter = Deployment::builder("counter", version).start()?;
///
/// let numbers: Vec<u32> = block_on(counter.stream(3).try_collect())?;
/// assert_eq!(numbers, [1, 2, 3]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Sink<T> {
    pipe: PipeHandle,
    /// The longest wait for the reader.
    timeout: Duration,
    item: PhantomData<fn(T)>,
}

impl<T> Clone for Sink<T> {
    fn clone(&self) -> Self {
        Self { pipe: self.pipe.clone(), ..*self }
    }
}

fn codec_error<T>(error: CodecError) -> TaskError {
    TaskErrorKind::codec(std::any::type_name::<T>(), actinic::library::sentence(&error))
}

pub(crate) fn encode<T: Data>(value: &T) -> Result<Bytes, TaskError> {
    to_vec(value).map(Bytes::from).map_err(codec_error::<T>)
}

pub(crate) fn decode<T: Data>(bytes: &[u8]) -> Result<T, TaskError> {
    from_slice(bytes).map_err(codec_error::<T>)
}

/// Decodes items. The stream ends after its first error.
pub(crate) fn decoded<T: Data>(items: Items) -> BoxStream<'static, Result<T, TaskError>> {
    let next = |items: Option<Items>| async move {
        let mut items = items?;
        let encoded = items.next().await?;
        let item = encoded.and_then(|bytes| decode(&bytes));
        let rest = if item.is_ok() { Some(items) } else { None };
        Some((item, rest))
    };
    stream::unfold(Some(items), next).fuse().boxed()
}

impl<T: Data> Sink<T> {
    fn push(&self, item: &T) -> Result<ObjectRef<()>, TaskError> {
        let encoded = encode(item)?;
        Ok(self.pipe.push(encoded))
    }

    /// Handles a send that has timed out, when the reader has not read for `unread_for`. Returns the time for another wait, since other
    /// sends may have taken the room that the reader made.
    ///
    /// `unread_for` is `Duration::MAX` if the pipe has not answered.
    fn next_wait(&self, unread_for: Duration) -> Result<Duration, TaskError> {
        if let Some(wait) = self.timeout.checked_sub(unread_for) {
            return Ok(wait);
        }
        // The pipe is killed, so that a late reader gets an error even if the method ignores the error of its send.
        self.pipe.raw().kill();
        Err(TaskErrorKind::TimedOut { waited: self.timeout }.into())
    }

    /// Sends an item. It blocks while the reader is 16 to 32 items behind.
    ///
    /// # Errors
    /// If the reader has left, or reads nothing for the timeout of the deployment; return from the method then.
    /// If the item contains a reference or a handle.
    pub fn send(&self, item: T) -> Result<(), TaskError> {
        let pushed = self.push(&item)?;
        let mut wait = self.timeout;
        loop {
            match pushed.get_timeout(wait) {
                Err(error) if error.is_timeout() => {
                    let unread_for = self.pipe.unread_for().get_timeout(self.timeout).unwrap_or(Duration::MAX);
                    wait = self.next_wait(unread_for)?;
                }
                result => return result,
            }
        }
    }

    /// Ends the stream before the method returns, so that the reader does not wait for the other streams of the
    /// [batch](Version::streaming_batched).
    /// A call is cancelled once all of its streams have ended.
    pub fn finish(self) {
        self.pipe.close();
    }

    /// As [`Sink::send`], for `async` methods.
    ///
    /// It is not cancel safe: the item is sent at the first poll, and the wait for the reader follows. Do not repeat a dropped send.
    ///
    /// # Errors
    /// As [`Sink::send`].
    pub async fn send_async(&self, item: T) -> Result<(), TaskError> {
        let pushed = self.push(&item)?;
        let mut wait = self.timeout;
        loop {
            match pushed.clone().timeout(wait).await {
                Err(error) if error.is_timeout() => {
                    let unread_for = self.pipe.unread_for().timeout(self.timeout).await.unwrap_or(Duration::MAX);
                    wait = self.next_wait(unread_for)?;
                }
                result => return result,
            }
        }
    }
}

/// The request of a [`StreamingDeployment`]. It dereferences to the request of the program.
#[derive(Clone, Serialize, Deserialize)]
pub struct Streamed<Q, T> {
    request: Q,
    #[serde(bound = "")]
    sink: Sink<T>,
}

impl<Q, T> std::ops::Deref for Streamed<Q, T> {
    type Target = Q;

    fn deref(&self) -> &Q {
        &self.request
    }
}

/// A deployment that answers a request `Q` with a stream of `T`. Its versions come from [`Version::streaming`].
pub type StreamingDeployment<Q, T> = Deployment<Streamed<Q, T>, ()>;

impl<H: Handle, Q: Data, T: Data> Version<H, Streamed<Q, T>, ()> {
    /// Creates a version that answers each request with a stream: the method sends its items to a [`Sink`].
    ///
    /// A synchronous method, or one on `&mut self`, occupies its replica until the stream ends.
    ///
    /// # Examples
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_serve::{Deployment, ModelCache, Sink, Version};
    /// use futures::{executor::block_on, TryStreamExt};
    ///
    /// #[remote]
    /// struct Writer(ModelCache<Vec<String>>);
    ///
    /// #[remote]
    /// impl Writer {
    ///     fn new() -> Self {
    ///         Self(ModelCache::new(2))
    ///     }
    ///
    ///     async fn write(&self, author: String, sink: Sink<String>) -> Result<(), TaskError> {
    ///         let name = author.clone();
    ///         let load = async move { Ok::<_, TaskError>(vec!["by".to_owned(), author]) }; // may block
    ///         for word in self.0.get_or_spawn(&name, load).await?.iter() {
    ///             sink.send_async(word.clone()).await?; // fails when the reader has left
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let _rt = Runtime::init()?;
    ///     let version = Version::streaming(|| Writer::remote(), |replica, author: String, sink| replica.write(author, sink));
    ///     let writer = Deployment::builder("writer", version).replicas(2).multiplex(2, |author| author.to_string()).start()?;
    ///     let words: Vec<String> = block_on(writer.stream("Ada".to_owned()).try_collect())?;
    ///     assert_eq!(words, ["by", "Ada"]);
    ///     Ok(())
    /// }
    /// ```
    pub fn streaming(
        create: impl Fn() -> H + Send + Sync + 'static,
        call: impl Fn(&H, Q, Sink<T>) -> ObjectRef<()> + Send + Sync + 'static,
    ) -> Self {
        let mut version = Self::new(create, move |replica, streamed| call(replica, streamed.request, streamed.sink));
        version.streaming = Some(Streaming::new());
        version
    }

    /// Creates a version that streams the answers of several requests from one call.
    ///
    /// A call takes up to `max_batch_size` of the requests that wait, each with its [`Sink`]. Later requests do not join a running call.
    ///
    /// If a send fails, the reader of that sink has left: go on with the others. [`Sink::finish`] ends one stream early. If the
    /// method returns an `Err` or panics, that error is the last item of each open stream.
    pub fn streaming_batched(
        max_batch_size: usize,
        create: impl Fn() -> H + Send + Sync + 'static,
        call: impl Fn(&H, Vec<(Q, Sink<T>)>) -> ObjectRef<()> + Send + Sync + 'static,
    ) -> Self {
        let mut version = Self::of(Some(max_batch_size), create, move |replica, requests| {
            let count = requests.len();
            let pairs = requests.into_iter().map(|Streamed { request, sink }| (request, sink));
            let result = call(replica, pairs.collect());
            let into_answers = move |()| vec![(); count];
            Box::new((result, into_answers))
        });
        version.streaming = Some(Streaming::new());
        version
    }
}

enum CallState {
    Running(BoxFuture<'static, Result<(), TaskError>>),
    Ended(Result<(), TaskError>),
}

/// One attempt of a request. Its drop cancels the call, and fails the sends of the method.
struct Attempt {
    _open: Arc<()>,
    pipe: PipeHandle,
    call: CallState,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.pipe.raw().kill();
    }
}

/// The reason that a reader gets if its pipe does not answer.
fn why_pipe_is_lost(rt: &Runtime) -> &'static str {
    if rt.is_draining() {
        "its stream was cut off during the end of the runtime"
    } else {
        "the reader of its stream has paused for longer than the timeout, or the buffer was lost"
    }
}

struct Reader<Q: Data, T: Data> {
    deployment: StreamingDeployment<Q, T>,
    request: Q,
    /// Makes a drain wait for this reader until the reader's first poll. The body of a response is polled only after its web request
    /// has ended.
    accepted: Option<AcceptedWork>,
    attempt: Option<Attempt>,
    items: VecDeque<Bytes>,
    /// When the pipe has last passed on items.
    pulled_at: Instant,
}

impl<Q: Data, T: Data> Reader<Q, T> {
    fn begin_attempt(&mut self, admission: Arc<tokio::sync::Mutex<Admission>>) -> Result<(), TaskError> {
        let router = self.deployment.router().clone();
        let request = router.guarded("the clone of its request", || self.request.clone())?;
        let here = SchedulingStrategy::NodeAffinity { node: router.rt.node_id(), soft: true };
        let pipe = router.rt.continue_work(|| Pipe::options().scheduling_strategy(here).remote());
        router.rt.continue_work(|| pipe.hold());
        let sink = Sink { pipe: pipe.clone(), timeout: router.settings.timeout, item: PhantomData };
        let open = router.open.clone();
        let call = async move {
            let mut admission = admission.lock().await;
            router.request(&mut admission, Streamed { request, sink }, Retries::of_stream(), None).await
        };
        self.attempt = Some(Attempt { _open: open, pipe, call: CallState::Running(call.boxed()) });
        Ok(())
    }

    /// The first items. Until they arrive, the request can be sent again.
    async fn pull_first(&mut self) -> Result<Vec<Bytes>, TaskError> {
        let router = self.deployment.router().clone();
        let admitted = match self.accepted.take() {
            Some(_accepted) => router.rt.continue_work(|| router.admit()),
            None => router.admit(),
        };
        let admission = admitted?;
        let admission = Arc::new(tokio::sync::Mutex::new(admission));
        // The room is checked first, so that no pipe is created for a refused request.
        router.check_room()?;
        let mut retries = Retries::new(router.settings.retries_max);
        loop {
            let _turn = router.turn(&retries).await;
            self.begin_attempt(admission.clone())?;
            match self.pull().await {
                Ok(items) => {
                    router.state.lock().core.on_first_item();
                    return Ok(items);
                }
                Err(error) => retries.on_failed(FailedCall { error, requests: 1, is_replica_gone: false })?,
            }
            self.attempt = None;
        }
    }

    /// The next items. The vector is empty at the end of the stream.
    async fn pull(&mut self) -> Result<Vec<Bytes>, TaskError> {
        let router = self.deployment.router();
        let attempt = self.attempt.as_mut().ok_or_else(|| router.ended())?;
        // The pipe is called on the controller's thread, since a drain would refuse these calls on the reader's thread.
        let pipe = attempt.pipe.clone();
        let pipe_to_close = attempt.pipe.clone();
        let pulled = router.timers.spawn(async move { pipe.pull().await.ok() });
        let mut pulled = pulled.map(|joined| match joined {
            Ok(Some(items)) => Ok(items),
            // The pipe's own error is replaced, since it would say that nothing has run.
            _ => Err(router.interrupted(why_pipe_is_lost(&router.rt))),
        });
        if let CallState::Running(call) = &mut attempt.call {
            match select(call, &mut pulled).await {
                Either::Left((result, _)) => attempt.call = CallState::Ended(result),
                Either::Right((items, _)) => return items,
            }
            router.timers.spawn(async move {
                let _ = pipe_to_close.close().await;
            });
        }
        let items = pulled.await?;
        if items.is_empty()
            && let CallState::Ended(Err(error)) = &attempt.call
        {
            return Err(error.clone());
        }
        Ok(items)
    }

    /// Takes one item from the pipe at each read of a slow reader. Otherwise the method would time out while the reader still has items.
    async fn make_room(&mut self) {
        let router = self.deployment.router();
        let Some(attempt) = &self.attempt else { return };
        let pause_max = router.settings.timeout / BUFFERED_MAX as u32;
        let is_slow = !self.items.is_empty() && self.pulled_at.elapsed() > pause_max;
        if !is_slow {
            return;
        }
        let taken = router.rt.continue_work(|| attempt.pipe.take_one()).await;
        // The next pull reports a lost pipe.
        if let Ok(Some(item)) = taken {
            self.items.push_back(item);
        }
        self.pulled_at = Instant::now();
    }

    async fn next(&mut self) -> Result<Option<Bytes>, TaskError> {
        let router = self.deployment.router().clone();
        self.make_room().await;
        if self.items.is_empty() {
            let timeout = router.settings.timeout;
            // The request has run once it has an item, so a later error must not be safe to retry.
            let forbid_retry = |error: TaskError| {
                if error.is_safe_to_retry() {
                    router.interrupted("its stream was cut off")
                } else {
                    error
                }
            };
            let pulled = if self.attempt.is_none() {
                let began = router.began.elapsed();
                let pulled = router.within(timeout, self.pull_first().boxed()).await;
                let has_answer = pulled.as_ref().is_some_and(Result::is_ok);
                router.count(began, has_answer);
                pulled
            } else {
                router.within(timeout, self.pull().map_err(forbid_retry).boxed()).await
            };
            let result = pulled.ok_or(TaskErrorKind::TimedOut { waited: timeout })?;
            let items = result?;
            self.items = items.into();
            self.pulled_at = Instant::now();
        }
        Ok(self.items.pop_front())
    }
}

impl<Q: Data, T: Data> StreamingDeployment<Q, T> {
    /// Sends a request, and returns the items of its answer.
    ///
    /// An error, as of [`Deployment::call`], is the last item. Dropping the stream cancels the request. [`Sink`] has an example.
    ///
    /// After the loss of its replica, a request is sent again only if no item has arrived.
    /// The request starts at the first poll, but a drain of the runtime waits for it from now on.
    pub fn stream(&self, request: Q) -> BoxStream<'static, Result<T, TaskError>> {
        decoded(self.items(request))
    }

    fn items(&self, request: Q) -> Items {
        let reader = Reader {
            deployment: self.clone(),
            request,
            accepted: self.router().rt.accept_work().ok(),
            attempt: None,
            items: VecDeque::new(),
            pulled_at: Instant::now(),
        };
        let items = stream::unfold(Some(reader), |reader: Option<Reader<Q, T>>| async move {
            let mut reader = reader?;
            let next = reader.next().await;
            match next {
                Ok(Some(item)) => Some((Ok(item), Some(reader))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        items.fuse().boxed()
    }
}
