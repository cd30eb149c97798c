//! Topics: publish and subscribe, within a process and across the nodes of a cluster.
//!
//! ```
//! use actinic::{prelude::*, topic::Topic};
//!
//! let _rt = Runtime::init()?;
//! let news = Topic::<String>::new("news");
//! let mut subscription = news.subscribe()?;
//! news.publish("hello".to_owned());
//! assert_eq!(subscription.recv()?, "hello");
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! | | [`Topic`] | [`DurableTopic`] |
//! |---|---|---|
//! | messages are | in memory | in the [storage](crate::storage) |
//! | a subscription begins | with the next message | after its last acknowledged message, or at an offset |
//! | delivery | at most once; a subscriber learns of each gap | at least once |
//! | default capacity | 1,024 messages, and at most 64 MiB | 1,000,000 messages |
//!
//! A topic is an [entity](crate::entity) with its name as the key. All subscribers see its messages in the same order, and those of one
//! publisher in their order. Within a method of a durable entity, `publish` and `ack` are part of that method's write. The
//! publications of a workflow's step reach the readers while that step runs.
//!
//! After an orderly move, a [`Topic`] continues unless its unread messages contain references. After the loss of its host, it can
//! repeat a publication of a durable method. Such a method does not learn if its publication is too large: that message is set
//! aside. Each write of a [`DurableTopic`] includes the names of all subscribers, so use names for services, and offsets for
//! users.

mod entities;
mod readers;
mod window;

use std::{
    collections::VecDeque,
    future::Future,
    marker::PhantomData,
    pin::Pin,
    sync::{Arc, Weak},
    task::{ready, Context, Poll},
    time::{Duration, Instant},
};

use actinic_actors::entities::core::ring::SILENCE_MS_MAX;
use actinic_actors::runtime::{blocking, context, engine::Engine};
use futures::Stream;
use serde::{Deserialize, Serialize};

use self::{
    entities::{Batch, LiveTopic, LiveTopicHandle, StoredTopic, StoredTopicHandle},
    readers::Named,
};
pub use crate::error::families::TopicError;
use crate::{
    entity::{self, Activation, Input},
    object_ref::{opaque::Opaque, ObjectCell},
    runtime::{
        drain_watchers::{DrainWatcher, Watching},
        services::Services,
    },
    Cancel, Data, Entity, Handle, ObjectRef, TaskError, TaskErrorKind,
};

/// How often a subscription asks again in a row if its topic is unavailable, as during a move.
const REPEATS_MAX: u32 = 8;
/// The pause after a failed request, and between the requests of a standby.
const PAUSE: Duration = Duration::from_secs(1);

/// A topic in memory. Values with the same name refer to the same topic; they can be cloned and passed to tasks and actors.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Topic<T> {
    topic: LiveTopicHandle,
    capacity: usize,
    message: PhantomData<fn(T) -> T>,
}

impl<T: Data> Topic<T> {
    /// The topic with this name in the namespace of the runtime.
    #[must_use]
    pub fn new(name: &str) -> Self {
        entity::route::system::prepare();
        Self { topic: LiveTopic::of(name), capacity: 1_024, message: PhantomData }
    }

    /// The number of messages by which a subscriber may fall behind the publications of this value.
    #[must_use]
    pub fn capacity(self, messages: usize) -> Self {
        Self { capacity: messages.max(1), ..self }
    }

    /// Publishes a message without waiting for subscribers. One that is too far behind gets [`TopicError::Lagged`].
    ///
    /// A thread that does not await its publications blocks here once it is up to 32 MiB ahead of the topic itself.
    pub fn publish(&self, message: T) -> ObjectRef<()> {
        match Opaque::of(&message) {
            Ok(message) if entity::is_in_durable_code() => self.topic.tell().publish(message, self.capacity),
            Ok(message) => self.with_room(&message).publish(message, self.capacity),
            Err(error) => entity::fail_message(error),
        }
    }

    /// Publishes a message unless a subscriber would lose one. The result tells whether it was published. It is never part of a durable
    /// method's write.
    pub fn try_publish(&self, message: T) -> ObjectRef<bool> {
        Opaque::of(&message)
            .map_or_else(ObjectRef::failed, |message| self.with_room(&message).try_publish(message, self.capacity))
    }

    /// The number of subscribers. One in a lost process counts for up to 30 seconds.
    pub fn subscribers(&self) -> ObjectRef<usize> {
        self.topic.subscribers()
    }

    /// Subscribes to the messages that are published from now on. It blocks until the topic has answered.
    ///
    /// # Errors
    /// If the topic cannot be reached.
    pub fn subscribe(&self) -> Result<Subscription<T>, TaskError> {
        let (subscription, first) = self.begin()?;
        first.get().map(|first| subscription.starting_at(first))
    }

    /// As [`Topic::subscribe`], for `async` code.
    ///
    /// # Errors
    /// If the topic cannot be reached.
    pub async fn subscribe_async(&self) -> Result<Subscription<T>, TaskError> {
        let (subscription, first) = self.begin()?;
        first.await.map(|first| subscription.starting_at(first))
    }

    fn with_room(&self, message: &Opaque) -> &LiveTopicHandle {
        window::make_room(message.size_bytes(), &|| self.subscribers().as_object());
        &self.topic
    }

    fn begin(&self) -> Result<(Subscription<T>, ObjectRef<u64>), TaskError> {
        // A handle of its own, since the timer ends with it.
        let (topic, node) = (LiveTopic::of(self.topic.key()?), context::with_thread(|thread| thread.node.clone())?);
        let id = context::next_child(&node).1 .0 ^ node.id.0;
        topic.every(Duration::from_millis(SILENCE_MS_MAX / 6), move |topic| drop(topic.renew(id)));
        let first = topic.subscribe(id);
        Ok((Subscription::new(Source::Live(topic, id), &node), first))
    }
}

/// A topic with stored messages, so that subscribers can catch up and replay them. Messages are stored with the names of their
/// fields, and cannot contain object references or handles other than those to entities.
///
/// ```
/// use actinic::{prelude::*, topic::DurableTopic};
///
/// let rt = Runtime::builder().storage("control-store").init()?;
/// let orders = DurableTopic::<u64>::new("orders");
/// rt.get([orders.publish(7), orders.publish(8)])?;
///
/// let mut billing = orders.subscribe("billing")?;
/// assert_eq!(billing.recv()?, 7);
/// rt.get(billing.ack())?;
/// assert_eq!(orders.subscribe("billing")?.recv()?, 8); // as after a restart
/// assert_eq!(orders.replay(0)?.recv()?, 7);
/// # Ok::<(), actinic::Error>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DurableTopic<T> {
    topic: StoredTopicHandle,
    capacity: usize,
    message: PhantomData<fn(T) -> T>,
}

impl<T: Data> DurableTopic<T> {
    /// The topic with this name in the namespace of the runtime. It is separate from the [`Topic`] with that name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        entity::route::system::prepare();
        Self { topic: StoredTopic::of(name), capacity: 1_000_000, message: PhantomData }
    }

    /// The number of messages that remain after a publication of this value. Older ones are deleted, even if they are not acknowledged.
    #[must_use]
    pub fn capacity(self, messages: usize) -> Self {
        Self { capacity: messages.max(1), ..self }
    }

    /// Publishes a message. The result is ready when it is stored. As with [`Topic::publish`], a thread that is far ahead blocks.
    pub fn publish(&self, message: T) -> ObjectRef<()> {
        match entity::stored(&message) {
            Ok(message) if entity::is_in_durable_code() => self.topic.tell().publish(message, self.capacity),
            Ok(message) => self.with_room(&message).publish(message, self.capacity),
            Err(error) => entity::fail_message(error),
        }
    }

    /// Publishes a message unless one would be deleted that a named subscriber has not acknowledged. The result tells whether it was
    /// published. It is never part of a durable method's write.
    pub fn try_publish(&self, message: T) -> ObjectRef<bool> {
        entity::stored(&message)
            .map_or_else(ObjectRef::failed, |message| self.with_room(&message).try_publish(message, self.capacity))
    }

    /// Subscribes under a name, after the last message that was [acknowledged](Subscription::ack) under it. A new name begins with the oldest
    /// message. It blocks until the topic has answered.
    ///
    /// A name has one reader at a time: its latest subscription. The others stand by, as on further replicas. One of them continues after
    /// the last acknowledged message when the reader is dropped, or has for 30 seconds neither asked for messages nor acknowledged any.
    ///
    /// # Errors
    /// If the topic cannot be reached.
    pub fn subscribe(&self, name: &str) -> Result<Subscription<T>, TaskError> {
        let (subscription, first) = self.named(name)?;
        Ok(subscription.starting_at(first.get()?))
    }

    /// As [`DurableTopic::subscribe`], for `async` code.
    ///
    /// # Errors
    /// If the topic cannot be reached.
    pub async fn subscribe_async(&self, name: &str) -> Result<Subscription<T>, TaskError> {
        let (subscription, first) = self.named(name)?;
        Ok(subscription.starting_at(first.await?))
    }

    /// Subscribes without a name, from the message with this offset on. The first message of a topic has offset 0. For an offset after the last
    /// message, the subscription waits until the topic has reached it.
    ///
    /// # Errors
    /// If no runtime is running.
    pub fn replay(&self, offset: u64) -> Result<Subscription<T>, TaskError> {
        Ok(self.subscription(None)?.starting_at(offset))
    }

    /// The offset that the next message will have.
    pub fn end(&self) -> ObjectRef<u64> {
        self.topic.end()
    }

    /// Ends each subscription after the last message, also a later one. The messages stay, and a further publication opens the topic again.
    ///
    /// Within a durable method or a step, it is part of that write.
    pub fn close(&self) -> ObjectRef<()> {
        if entity::is_in_durable_code() {
            self.topic.tell().close()
        } else {
            self.topic.close()
        }
    }

    /// Deletes the messages and the positions of the subscribers, and ends the subscriptions that wait. A further publication has offset 0.
    ///
    /// Within a durable method or a step, it is part of that write. So a topic ends with its entity if the method that calls
    /// [`delete_state`](crate::entity::delete_state) calls this, too.
    pub fn delete(&self) -> ObjectRef<()> {
        if entity::is_in_durable_code() {
            self.topic.tell().delete()
        } else {
            self.topic.delete()
        }
    }

    #[cfg(feature = "workflows")]
    pub(crate) fn entity(&self) -> &impl Handle {
        &self.topic
    }

    /// Removes a named subscriber with its position.
    pub fn unsubscribe(&self, name: &str) -> ObjectRef<()> {
        self.topic.unsubscribe(name)
    }

    fn with_room(&self, message: &[u8]) -> &StoredTopicHandle {
        window::make_room(message.len(), &|| self.end().as_object());
        &self.topic
    }

    /// A subscription with this name, and its first offset.
    fn named(&self, name: &str) -> Result<(Subscription<T>, ObjectRef<u64>), TaskError> {
        let acked = context::current_task().and_then(|task| {
            Activation::of_task(&*task)?.acked(task.head().id, &(self.topic.key().ok()?, name.to_owned()))
        });
        let named = Named { name: name.to_owned(), id: entity::pace::random_bits(), is_standby: false };
        let subscription = self.subscription(Some(named.clone()))?;
        Ok((subscription, self.topic.subscribe(named, acked.unwrap_or(0))))
    }

    fn subscription(&self, named: Option<Named>) -> Result<Subscription<T>, TaskError> {
        let source = Source::Stored(self.topic.clone(), named);
        context::with_thread(|thread| Subscription::new(source, &thread.node))
    }
}

enum Source {
    Live(LiveTopicHandle, u128),
    Stored(StoredTopicHandle, Option<Named>),
}

/// The request for the next batch. A drain cancels it, and so does its drop.
struct Request {
    batch: ObjectRef<Batch>,
    node: Arc<Engine>,
    key: Option<usize>,
    at: Instant,
}

impl Drop for Request {
    fn drop(&mut self) {
        self.key.map(|key| Services::of(&self.node).polls.lock().try_remove(key));
        if !self.batch.has_come() {
            self.batch.cancel();
        }
    }
}

/// The messages of a topic, by [`Subscription::recv`] or as a `Stream`. Dropping it unsubscribes from a [`Topic`].
pub struct Subscription<T> {
    source: Source,
    node: Weak<Engine>,
    /// The offset of the first message in `received`.
    offset: u64,
    received: VecDeque<Input>,
    request: Option<Request>,
    repeats: u32,
    /// After a failed request of the stream. Without it, an outage would give errors as fast as they are read.
    pause: Option<tokio::task::JoinHandle<()>>,
    /// Set once the stream has waited for a message.
    watcher: Option<DrainWatcher>,
    message: PhantomData<fn() -> T>,
}

impl<T: Data> Subscription<T> {
    fn new(source: Source, node: &Arc<Engine>) -> Self {
        Self {
            source,
            node: Arc::downgrade(node),
            offset: 0,
            received: VecDeque::new(),
            request: None,
            repeats: 0,
            pause: None,
            watcher: None,
            message: PhantomData,
        }
    }

    fn starting_at(mut self, offset: u64) -> Self {
        self.offset = offset;
        self
    }

    /// The offset of the next message.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Acknowledges the messages that this subscription has returned. The result is ready when that is stored.
    /// Within a method of a durable entity, it is part of that method's write. A subscription from outside of that activation can overtake it.
    ///
    /// Only a named subscriber of a [`DurableTopic`] has a position to store. For others, the result is an error.
    pub fn ack(&self) -> ObjectRef<()> {
        match &self.source {
            Source::Stored(topic, Some(Named { name, .. })) if entity::is_in_durable_code() => {
                if let (Some((activation, call)), Ok(topic)) = (Activation::current(), topic.key()) {
                    activation.with_effects(call, |effects| effects.acks.insert((topic, name.clone()), self.offset));
                }
                topic.tell().ack(name.clone(), self.offset)
            }
            Source::Stored(topic, Some(Named { name, .. })) => topic.ack(name, self.offset),
            _ => ObjectRef::failed(TaskError::failed(
                "ack",
                "of the subscriber",
                "only a named subscriber of a DurableTopic can acknowledge".into(),
            )),
        }
    }

    /// Waits for the next message.
    ///
    /// # Errors
    /// [`TopicError`].
    pub fn recv(&mut self) -> Result<T, TopicError> {
        self.recv_until(None)
    }

    /// As [`Subscription::recv`], but waits at most `timeout`.
    ///
    /// A subscription requests its messages on demand. If the timeout is shorter than that request, a later call returns them.
    ///
    /// # Errors
    /// [`TopicError`].
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<T, TopicError> {
        self.recv_until(blocking::deadline_after(timeout))
    }

    fn recv_until(&mut self, deadline: Option<Instant>) -> Result<T, TopicError> {
        loop {
            if let Some(message) = self.next_received() {
                return message;
            }
            match self.request()?.batch.get_until(deadline) {
                Err(error) if matches!(error.kind(), TaskErrorKind::TimedOut { .. }) => {
                    return Err(TopicError::TimedOut)
                }
                batch => self.on_batch(batch)?,
            }
            if self.is_standby() {
                let end = Instant::now() + PAUSE;
                // No task fills this object, so its wait is a pause that frees the CPU.
                let never = ObjectRef::<()>::of(ObjectCell::pending(context::next_put(&*self.running()?).1));
                let _ = never.get_until(Some(deadline.map_or(end, |deadline| deadline.min(end))));
                if deadline.is_some_and(|deadline| deadline <= end) {
                    return Err(TopicError::TimedOut);
                }
            }
        }
    }

    fn is_standby(&self) -> bool {
        matches!(self.source, Source::Stored(_, Some(Named { is_standby: true, .. })))
    }

    fn next_received(&mut self) -> Option<Result<T, TopicError>> {
        let message = self.received.pop_front()?;
        self.offset += 1;
        Some(message.decode().map_err(TopicError::Failed))
    }

    fn running(&self) -> Result<Arc<Engine>, TopicError> {
        self.node.upgrade().filter(|node| !node.is_down() && !node.actors.port.is_draining()).ok_or(TopicError::Closed)
    }

    fn request(&mut self) -> Result<&mut Request, TopicError> {
        let request = match self.request.take() {
            Some(request) => request,
            None => {
                let node = self.running()?;
                let batch = match &self.source {
                    Source::Live(topic, id) => topic.poll(*id),
                    Source::Stored(topic, named) => topic.poll(self.offset, named.clone()),
                };
                let key = batch
                    .as_object()
                    .producer()
                    .map(|call| Services::of(&node).polls.lock().insert(Arc::downgrade(&call)));
                let request = Request { batch, node, key, at: crate::entity::pace::instant() };
                // A drain may have begun before the request was registered.
                self.running()?;
                request
            }
        };
        Ok(self.request.insert(request))
    }

    fn on_batch(&mut self, batch: Result<Batch, TaskError>) -> Result<(), TopicError> {
        let has_waited = self
            .request
            .take()
            .is_some_and(|request| crate::entity::pace::instant() - request.at > Duration::from_secs(1));
        let Batch { first, messages, is_reset, is_standby, is_end } = match batch {
            Ok(batch) => batch,
            Err(error) => {
                self.running()?;
                // A quiet topic drops the request each time it is passivated.
                self.repeats = if has_waited { 0 } else { self.repeats + 1 };
                let is_passing =
                    matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }) && self.repeats <= REPEATS_MAX;
                return if is_passing { Ok(()) } else { Err(error.into()) };
            }
        };
        if let Some(is_standby) = is_standby
            && let Source::Stored(_, Some(named)) = &mut self.source
        {
            named.is_standby = is_standby;
            self.offset = first;
        }
        let lost = first.saturating_sub(self.offset);
        (self.offset, self.received, self.repeats) = (first, messages.into(), 0);
        match lost {
            _ if is_reset => Err(TopicError::Restarted),
            0 if is_end => Err(TopicError::Closed),
            0 => Ok(()),
            lost => Err(TopicError::Lagged(lost)),
        }
    }
}

impl<T: Data> Stream for Subscription<T> {
    type Item = Result<T, TopicError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let polled = this.poll_message(cx);
        match (&polled, this.watcher.take()) {
            (Poll::Pending, None) => {
                this.watcher = this.node.upgrade().and_then(|node| DrainWatcher::of_this_task(&node, Watching::Reader));
            }
            (Poll::Ready(None), Some(watcher)) => watcher.drop_after_poll(),
            (_, watcher) => this.watcher = watcher,
        }
        polled
    }
}

impl<T: Data> Subscription<T> {
    fn begin_pause(&mut self) {
        let pause = async { tokio::time::sleep(PAUSE).await };
        self.pause = self.node.upgrade().map(|node| actinic_actors::runtime::own_tasks::spawn(&node.io, pause));
    }

    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, TopicError>>> {
        loop {
            if let Some(message) = self.next_received() {
                return Poll::Ready(Some(message));
            }
            if let Some(pause) = &mut self.pause {
                let _ = ready!(Pin::new(pause).poll(cx));
                self.pause = None;
            }
            let Ok(request) = self.request() else { return Poll::Ready(None) };
            let batch = ready!(Pin::new(&mut request.batch).poll(cx));
            match self.on_batch(batch) {
                Ok(()) if self.is_standby() => self.begin_pause(),
                Ok(()) => {}
                Err(TopicError::Closed) => return Poll::Ready(None),
                Err(error) => {
                    if matches!(error, TopicError::Failed(_)) {
                        self.begin_pause();
                    }
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        self.request = None;
        if self.node.upgrade().is_none_or(|node| node.is_down()) {
            return;
        }
        let left = match &self.source {
            Source::Live(topic, id) => topic.unsubscribe(*id),
            Source::Stored(topic, Some(named)) => topic.leave(named.clone()),
            Source::Stored(_, None) => return,
        };
        // A drain may refuse it, which is no loss.
        if let Some(error) = left.as_object().error() {
            error.mark_read();
        }
    }
}
