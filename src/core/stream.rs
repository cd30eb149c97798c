//! Streaming tasks: each value that the task yields becomes an object at once.
//!
//! A bounded queue connects the task and its consumer. If the consumer has not taken `backpressure` references, the task is
//! suspended like an `async` one, also if its values come from an iterator. So it holds neither a CPU nor a thread.
//!
//! A task that runs again yields its items from the first one; those that the consumer has already are [compared and skipped](repeated).
//!
//! On a cluster, the task runs at a worker ([`remote`]), unless an argument or an item cannot leave its process.
//!
//! A streaming method that blocks another call gets [more room](room), bounded in bytes.

mod method;
mod remote;
mod repeated;
mod room;

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use actinic_actors::{
    data::codec::digest::{self, Digest},
    error::TaskError,
    options::{RunSettings, TaskOptions},
    panics,
    protocol::CancelMode,
    runtime::{
        actor::AnyActor,
        blocking, cancel,
        context::{self, PendingAwait},
        engine::Engine,
        slot::Stored,
        task::{Object, RemoteStream, Task, TaskKind},
        WireForm,
    },
};
use actinic_gcs::{ObjectId, TaskId};
use futures::{
    future::{BoxFuture, FutureExt},
    stream::{self, BoxStream},
    Stream, StreamExt,
};
use parking_lot::Mutex;

#[doc(hidden)]
pub use self::method::Yielder;
use self::{
    remote::{ConsumerEnd, DueCredit, ProducerEnd},
    repeated::{Repeated, NO_ITEMS},
    room::Extra,
};
use crate::{
    data::Data,
    object_ref::{seal, ObjectCell, ObjectRef},
    task::arg::ArgSet,
    task::output::{failed_here, Output},
    task::task_cell::TaskCell,
};

/// The default number of objects that a task may be ahead of its consumer.
pub const BACKPRESSURE_DEFAULT: usize = 64;

/// The source of a streaming task's values.
pub enum StreamSource<T> {
    /// An iterator.
    Iter(Box<dyn Iterator<Item = T> + Send>),
    /// An asynchronous stream.
    Async(BoxStream<'static, T>),
}

struct Inner<T> {
    items: VecDeque<ObjectRef<T>>,
    /// The number of items that the consumer has received, over all attempts of the task.
    delivered: u32,
    /// For a repeatable stream: the hash of those items.
    digest: Option<u64>,
    closed: bool,
    abandoned: bool,
    reader: Option<Waker>,
    /// The next item, for which a thread waits.
    reading: Option<Arc<ObjectCell<()>>>,
    /// The suspended task. Each of its polls renews it.
    producer: Option<Waker>,
    /// Whether the task waits for room.
    is_paused: bool,
    extra: Extra,
    /// See [`RemoteStream::is_local`].
    is_local: bool,
    /// Set in the consumer's process if the task runs in another one.
    consumer_end: Option<ConsumerEnd>,
    /// Set in that other process.
    producer_end: Option<ProducerEnd>,
}

/// The queue of a streaming task.
pub struct Streaming<T> {
    inner: Arc<Mutex<Inner<T>>>,
    room: usize,
    producer: TaskId,
}

/// The waiting consumer. It must be woken without the lock: a waker is code of its executor, and may use the stream at once.
#[must_use]
struct Reader(Option<Waker>, Option<Arc<ObjectCell<()>>>);

impl Reader {
    fn wake(self) {
        wake(self.0);
        if let Some(next) = self.1 {
            next.fill(Ok(Stored::Live(())));
        }
    }
}

/// The task that may wait for room, in this process or another one. It must be woken without the lock.
#[must_use]
struct Producer(Option<Waker>, DueCredit);

impl Producer {
    fn wake(self) {
        wake(self.0);
        self.1.send();
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        panics::contain("a waker", || waker.wake());
    }
}

/// Fails if the current task is cancelled. Never returns if the life of a method's `actor` is over: the actor then drops the call, and
/// gives it the error of any other suspended call.
async fn end_if_interrupted(actor: Option<&dyn AnyActor>) -> Result<(), TaskError> {
    if context::is_cancelled()
        && let Some(task) = context::current_task()
    {
        return Err(task.head().cancelled_error());
    }
    if actor.is_some_and(|actor| actor.is_taken_down()) {
        std::future::pending::<()>().await;
    }
    Ok(())
}

impl<T> Inner<T> {
    fn take_reader(&mut self) -> Reader {
        Reader(self.reader.take(), self.reading.take())
    }

    /// Takes the next item, which makes room for the task.
    fn take_item(&mut self) -> Option<(ObjectRef<T>, Producer)> {
        let item = self.items.pop_front()?;
        let is_paused = std::mem::take(&mut self.is_paused);
        Some((item, Producer(if is_paused { self.producer.take() } else { None }, self.due_credit())))
    }

    fn count_delivered(&mut self, item_hash: u64) {
        self.delivered += 1;
        self.digest = self.digest.map(|before| digest::chain(before, item_hash));
    }

    /// Whether the consumer accepts no more items.
    fn is_over(&self) -> bool {
        self.abandoned || self.closed
    }
}

impl<T: Data> Streaming<T> {
    fn seal_next(&self, node: &Arc<Engine>, value: T) -> Result<ObjectRef<T>, TaskError> {
        let id = ObjectId::of_return(self.producer, self.inner.lock().delivered);
        let sealed = context::with_thread(|_| seal(node, id, value))??;
        Ok(ObjectRef::of(ObjectCell::filled(id, Ok(sealed))))
    }

    /// Passes `item` to the consumer. Drops it if the consumer has ended.
    fn push(&self, item: ObjectRef<T>, hash: u64) {
        let mut inner = self.inner.lock();
        if inner.is_over() {
            return;
        }
        inner.items.push_back(item);
        inner.count_delivered(hash);
        let reader = inner.take_reader();
        drop(inner);
        reader.wake();
    }

    /// Passes all values to the consumer, until it has ended.
    async fn pass_on(&self, node: &Arc<Engine>, mut values: BoxStream<'static, T>) -> Result<(), TaskError> {
        self.connected().await;
        let (mut repeated, is_remote) = (self.repeated(), self.inner.lock().producer_end.is_some());
        let actor = context::current_task().and_then(|task| task.local_actor());
        while !self.is_over() {
            // The values may always be ready, so that the task is never suspended.
            end_if_interrupted(actor.as_deref()).await?;
            let Some(value) = values.next().await else {
                // An iterator that ends because of the interruption is not complete.
                end_if_interrupted(actor.as_deref()).await?;
                break;
            };
            // An item without an encoding is not compared. If it needs one, it fails below.
            let Digest { hash, size_bytes } = Digest::of(&value).unwrap_or_default();
            if repeated.skips(node, hash)? {
                continue;
            }
            let item = self.seal_next(node, value)?;
            self.wait_for_room(size_bytes, actor.as_deref()).await;
            if is_remote {
                self.send(&item, hash)?;
            } else {
                self.push(item, hash);
            }
        }
        if !self.is_over() {
            repeated.check_count(node)?;
        }
        // Its destructor may write data that the consumer reads at the end of the stream.
        drop(values);
        if self.is_over() {
            crate::runtime::group::remove_of_interrupted(node);
        }
        self.close();
        Ok(())
    }

    /// The items that this attempt yields again.
    fn repeated(&self) -> Repeated {
        let inner = self.inner.lock();
        let (delivered, digest) = (inner.delivered, inner.digest);
        drop(inner);
        Repeated::new(delivered, digest)
    }

    fn close(&self) {
        let mut inner = self.inner.lock();
        inner.closed = true;
        let reader = inner.take_reader();
        drop(inner);
        reader.wake();
    }
}

impl<T: Data> Output for Streaming<T> {
    type Value = StreamSource<T>;
    type Refs = ObjectRefStream<T>;
    const IS_STREAM: bool = true;

    fn stream(&self) -> Option<&dyn RemoteStream> {
        Some(self)
    }

    fn on_closed(&self) {
        self.finish(Ok(()));
    }

    fn fill_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError> {
        self.check_count(&parts)?;
        self.close();
        Ok(())
    }

    fn objects<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Vec<Arc<dyn Object>>
    where
        TaskCell<K, P, Self>: Task,
    {
        vec![cell.out.serve()]
    }

    fn new(task: TaskId, options: Option<&TaskOptions>) -> Self {
        let room = options.and_then(|options| options.backpressure).unwrap_or(BACKPRESSURE_DEFAULT).max(1);
        let is_repeatable = options.is_none_or(|options| !RunSettings::of(&options.labels).items_may_differ);
        let inner = Inner {
            items: VecDeque::new(),
            delivered: 0,
            digest: is_repeatable.then_some(NO_ITEMS),
            closed: false,
            abandoned: false,
            reader: None,
            reading: None,
            producer: None,
            is_paused: false,
            extra: Extra::default(),
            is_local: false,
            consumer_end: None,
            producer_end: None,
        };
        Self { inner: Arc::new(Mutex::new(inner)), room, producer: task }
    }

    fn fill(&self, node: &Arc<Engine>, _task: TaskId, _value: StreamSource<T>) -> Result<(), TaskError> {
        Err(failed_here(node, "a task must be suspended while its stream has no room".to_owned()))
    }

    fn fill_async<'a>(
        &'a self,
        node: &'a Arc<Engine>,
        _task: TaskId,
        value: StreamSource<T>,
    ) -> BoxFuture<'a, Result<(), TaskError>> {
        let values = match value {
            StreamSource::Iter(items) => stream::iter(items).boxed(),
            StreamSource::Async(items) => items,
        };
        self.pass_on(node, values).boxed()
    }

    fn fail(&self, error: TaskError) {
        self.finish(Err(error.clone()));
        let mut inner = self.inner.lock();
        if !inner.is_over() {
            // The error becomes the last object of the stream, even if the queue is full.
            inner.items.push_back(ObjectRef::failed(error));
        }
        // If only the connection was lost, a paused method would keep its actor for ever.
        inner.abandoned = true;
        let credit = inner.due_credit();
        inner.closed = true;
        let reader = inner.take_reader();
        drop(inner);
        credit.send();
        reader.wake();
    }

    fn is_over(&self) -> bool {
        self.inner.lock().is_over()
    }

    fn wake_when_over(&self, waker: &Waker) {
        let mut inner = self.inner.lock();
        // The waker refers to the task, and so to this stream. After the drop of the consumer, nothing would remove it.
        let is_needed = !inner.is_over() && !inner.producer.as_ref().is_some_and(|known| known.will_wake(waker));
        let former = is_needed.then(|| inner.producer.replace(waker.clone()));
        drop(inner);
        drop(former);
    }

    fn is_paused(&self) -> bool {
        self.inner.lock().is_paused
    }

    fn refs<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> ObjectRefStream<T>
    where
        TaskCell<K, P, Self>: Task,
    {
        let task: Arc<dyn Task> = cell.clone();
        ObjectRefStream { inner: cell.out.inner.clone(), task: Some(task), awaited: PendingAwait::default() }
    }

    fn failed(error: TaskError, _num_returns: Option<usize>) -> ObjectRefStream<T> {
        let out = Self::new(TaskId(0), None);
        out.fail(error);
        ObjectRefStream { inner: out.inner.clone(), task: None, awaited: PendingAwait::default() }
    }
}

/// References to the values of a streaming task, in order: a `Stream` for `async` code, and an `Iterator`.
///
/// If the task fails, the last reference has its error. Dropping the stream ends the task: before its next value, or at once if
/// it waits at an `await`. A function that has not started is cancelled. The tasks that it has submitted continue, since items may
/// refer to them; [`ObjectRefStream::cancel`] ends these, too.
///
/// If a synchronous task drops the future of an item, for instance after a timeout, its CPU stays available to others until it
/// uses the stream again or drops it.
///
/// While `futures::StreamExt` is imported, the compiler cannot tell which `next` or `map` is meant. Write
/// `StreamExt::next(&mut stream).await` or `Iterator::next(&mut stream)`.
///
/// The task runs ahead of its consumer. So if it reads a `Queue`, a drop loses the unread items. The drop ends the
/// task's wait for objects or for that queue.
///
/// A method of an actor can stream, too, and counts as a running call until its last item. If it blocks another call while its reader
/// pauses, it runs up to 64 MiB further ahead. So the reader can wait for such a call only if the rest of the stream is smaller.
///
/// A method of an entity cannot stream:
///
/// ```compile_fail,E0080
/// use actinic::prelude::*;
///
/// #[remote(entity)]
/// struct Page(u32);
///
/// #[remote]
/// impl Page {
///     fn new(key: u32) -> Self {
///         Self(key)
///     }
///
///     fn lines(&self) -> impl Iterator<Item = u32> {
///         0..self.0
///     }
/// }
/// # fn main() {}
/// ```
pub struct ObjectRefStream<T> {
    inner: Arc<Mutex<Inner<T>>>,
    task: Option<Arc<dyn Task>>,
    awaited: PendingAwait,
}

impl<T> Drop for ObjectRefStream<T> {
    fn drop(&mut self) {
        let mut inner = self.inner.lock();
        inner.abandoned = true;
        inner.is_paused = false;
        let (items, producer) = (std::mem::take(&mut inner.items), Producer(inner.producer.take(), inner.due_credit()));
        let reader = inner.take_reader();
        drop(inner);
        reader.wake();
        producer.wake();
        // The task may run for long before its next value.
        drop(items);
        if let Some(head) = self.task.as_ref().map(|task| task.head()) {
            context::engine_of(head).inspect(|engine| actinic_actors::runtime::wait::interrupt(engine, || [head.id]));
        }
        // A call of a method runs in any case, since it may change the state of its actor.
        let is_unstarted = |task: &&Arc<dyn Task>| task.head().kind() == TaskKind::Function && !task.head().has_begun();
        if let Some(task) = self.task.as_ref().filter(is_unstarted) {
            cancel::cancel(task);
        }
    }
}

impl<T: Data> ObjectRefStream<T> {
    /// Cancels the task of the stream with its children, as [`Runtime::cancel`](crate::Runtime::cancel) does. Returns `false` if the task
    /// has ended.
    ///
    /// The items so far remain. The error `Cancelled` follows them. For a stalled task, pass the stream to
    /// [`Runtime::force_cancel`](crate::Runtime::force_cancel).
    pub fn cancel(&self) -> bool {
        self.task.as_ref().is_some_and(cancel::cancel)
    }

    /// An object that is ready once `next` does not wait: an item has come, or the stream has ended. It takes no item.
    ///
    /// Use it for a timeout, or to wait for the first of several streams and other results.
    ///
    /// ```
    /// use actinic::prelude::*;
    ///
    /// #[remote]
    /// fn count(from: u32) -> impl Iterator<Item = u32> {
    ///     from..
    /// }
    ///
    /// # fn main() -> actinic::Result<()> {
    /// let rt = Runtime::init()?;
    /// let mut streams = [count.remote(10), count.remote(20)];
    /// let ready = rt.wait_any(streams.each_ref().map(|stream| stream.ready()), 1, None)?;
    /// let first = ready.iter().position(|is_ready| *is_ready).unwrap();
    /// assert_eq!(rt.get(streams[first].next().unwrap())?, [10, 20][first]);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn ready(&self) -> ObjectRef<()> {
        let id = context::with_thread(|thread| context::next_put(&thread.node).1);
        id.map_or_else(ObjectRef::failed, |id| {
            ObjectRef::of(self.next_arrival(id).unwrap_or_else(|| ObjectCell::filled(id, Ok(Stored::Live(())))))
        })
    }

    /// The object that the next item or the end fills. `None` if either has come.
    fn next_arrival(&self, id: ObjectId) -> Option<Arc<ObjectCell<()>>> {
        let task = self.task.as_ref()?;
        let mut inner = self.inner.lock();
        let new = || {
            let next = ObjectCell::pending(id);
            next.set_producer(task.clone());
            next
        };
        (inner.items.is_empty() && !inner.closed).then(|| inner.reading.get_or_insert_with(new).clone())
    }

    /// Blocks until there is an item or the stream has ended. Returns at once if that may be the case already.
    fn wait(&self) -> Result<(), TaskError> {
        let delivered = self.inner.lock().delivered;
        let next =
            self.task.as_ref().and_then(|task| self.next_arrival(ObjectId::of_return(task.head().id, delivered)));
        next.map_or(Ok(()), |next| blocking::wait_here(&(next as Arc<dyn Object>), None))
    }
}

impl<T: Data> crate::Cancel for &ObjectRefStream<T> {
    fn cancel(self) -> bool {
        self.cancel_as(CancelMode::Settle)
    }

    fn cancel_as(self, mode: CancelMode) -> bool {
        self.task.as_ref().is_some_and(|task| cancel::cancel_as(task, mode))
    }
}

impl<T: Data> Iterator for ObjectRefStream<T> {
    type Item = ObjectRef<T>;

    fn next(&mut self) -> Option<ObjectRef<T>> {
        // A future that has timed out may have left it.
        self.awaited.end();
        loop {
            let mut inner = self.inner.lock();
            if let Some((item, producer)) = inner.take_item() {
                drop(inner);
                producer.wake();
                return Some(item);
            }
            if inner.closed {
                return None;
            }
            drop(inner);
            if let Err(error) = self.wait() {
                // A deadlock, or the runtime has ended, perhaps before the task.
                let mut inner = self.inner.lock();
                inner.closed = true;
                // The awaited item refers to the task, and the task to the item.
                let reader = inner.take_reader();
                drop(inner);
                reader.wake();
                return Some(ObjectRef::failed(error));
            }
        }
    }
}

impl<T: Data> Stream for ObjectRefStream<T> {
    type Item = ObjectRef<T>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ObjectRef<T>>> {
        let (this, waker) = (self.get_mut(), cx.waker().clone());
        let mut inner = this.inner.lock();
        if let Some((item, producer)) = inner.take_item() {
            drop(inner);
            producer.wake();
            this.awaited.end();
            return Poll::Ready(Some(item));
        }
        if inner.closed {
            drop(inner);
            this.awaited.end();
            return Poll::Ready(None);
        }
        let former = inner.reader.replace(waker);
        drop(inner);
        drop(former);
        blocking::leave_to_others(&mut this.awaited, cx.waker(), true);
        Poll::Pending
    }
}
