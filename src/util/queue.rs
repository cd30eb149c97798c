//! `Queue`: a queue that tasks and actors share.

use std::{collections::VecDeque, future::IntoFuture, marker::PhantomData, pin::pin, time::Duration};

use actinic_actors::{
    data::codec::{self, AnyRef, Measured},
    error::TaskErrorKind,
    runtime::{blocking, context, engine::INLINE_BYTES_MAX},
};
use actinic_macros::remote;
use bytes::Bytes;
use futures::future::{self, Either};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::presence::Presence;
use crate::{self as actinic, data::Data, error::TaskError, object_ref::ObjectRef, runtime::Cancel};

/// Why an operation on a queue failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue was full until the timeout.
    #[error("the queue is full; a later put may succeed")]
    Full,
    /// The queue was empty until the timeout.
    #[error("the queue is empty; a later get may succeed")]
    Empty,
    /// The actor of the queue returned an error.
    #[error(transparent)]
    Task(#[from] TaskError),
}

actinic_actors::debug_as_sentence!(QueueError);

/// An item in the queue's actor. Only the users of the queue know its type.
#[derive(Clone, Serialize, Deserialize)]
enum Item {
    /// An object of the process that has put the item.
    Object(ItemRef),
    /// An encoded small value. It stays in the queue when that process ends.
    Value(Bytes),
}

#[derive(Clone)]
struct ItemRef(AnyRef);

impl Item {
    fn of<T: Data>(value: T) -> Result<Self, TaskError> {
        let is_small = || matches!(codec::encode_if_larger(&value, INLINE_BYTES_MAX), Ok(Measured::Small(_)));
        if is_on_cluster() && is_small() {
            // A value with references is not encoded.
            if let Ok(encoded) = codec::to_vec(&value) {
                return Ok(Self::Value(encoded.into()));
            }
        }
        Ok(Self::Object(ItemRef(actinic::put(value)?.to_any())))
    }
}

fn is_on_cluster() -> bool {
    context::with_thread(|thread| thread.node.config.cluster.is_some()).unwrap_or(false)
}

/// The presence of a caller that waits in the queue's actor. An embedded runtime ends together with its callers.
fn caller() -> Presence {
    if is_on_cluster() {
        Presence::new()
    } else {
        Presence::default()
    }
}

impl Serialize for ItemRef {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let index = codec::encode_ref(self.0.clone());
        index
            .ok_or_else(|| serde::ser::Error::custom("an item of a queue can only be encoded as part of an object"))?
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ItemRef {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let index = u32::deserialize(deserializer)?;
        let item = codec::decode_ref(index);
        item.map(Self)
            .ok_or_else(|| serde::de::Error::custom("an item of a queue can only be decoded as part of an object"))
    }
}

/// Operations wait at semaphores, which serve them in the order of the calls. An operation that is given up returns its permit.
#[remote]
struct QueueActor {
    items: Mutex<Items>,
    /// A permit for each item.
    filled: Semaphore,
    /// A permit for each further item that fits.
    room: Semaphore,
}

#[derive(Default, Serialize, Deserialize)]
struct Items {
    all: VecDeque<Item>,
    /// The number of items beyond the bound: they were restored after a `put` had taken their places.
    excess: usize,
}

/// For a move to another node, while no operation waits.
impl Serialize for QueueActor {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&*self.items.lock(), self.room.available_permits()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueueActor {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (items, room) = <(Items, usize)>::deserialize(deserializer)?;
        let (filled, room) = (Semaphore::new(items.all.len()), Semaphore::new(room.min(Semaphore::MAX_PERMITS)));
        Ok(Self { items: Mutex::new(items), filled, room })
    }
}

#[remote]
impl QueueActor {
    fn new(bound: usize) -> Self {
        let room = Semaphore::new(bound.min(Semaphore::MAX_PERMITS));
        Self { items: Mutex::default(), filled: Semaphore::new(0), room }
    }

    async fn put(&self, item: Item, timeout: Option<Duration>) -> bool {
        let has_room = take_permit(&self.room, timeout).await;
        if has_room {
            self.items.lock().all.push_back(item);
            self.filled.add_permits(1);
        }
        has_room
    }

    /// `caller` ends the wait when the process of the caller ends. Otherwise the next item would be lost.
    async fn get(&self, timeout: Option<Duration>, caller: Option<ObjectRef<()>>) -> Option<Item> {
        let has_item = match (self.filled.try_acquire(), caller) {
            (Ok(permit), _) => {
                permit.forget();
                true
            }
            (Err(_), None) => take_permit(&self.filled, timeout).await,
            (Err(_), Some(caller)) => {
                let taken = pin!(take_permit(&self.filled, timeout));
                // The caller first: if it has ended, the next item is for another one.
                match future::select(caller.into_future(), taken).await {
                    Either::Left(_) => false,
                    Either::Right((taken, _)) => taken,
                }
            }
        };
        if !has_item {
            return None;
        }
        let mut items = self.items.lock();
        match items.excess.checked_sub(1) {
            Some(excess) => items.excess = excess,
            None => self.room.add_permits(1),
        }
        items.all.pop_front()
    }

    /// Takes back the result of a `get` that was given up.
    async fn restore(&self, item: Option<Item>) {
        let Some(item) = item else { return };
        let mut items = self.items.lock();
        items.excess += 1 - self.room.forget_permits(1);
        items.all.push_front(item);
        self.filled.add_permits(1);
    }

    async fn len(&self) -> usize {
        self.items.lock().all.len()
    }
}

/// Waits for a permit, but at most `timeout`. Returns whether there was one.
async fn take_permit(permits: &Semaphore, timeout: Option<Duration>) -> bool {
    let permit = match timeout.and_then(blocking::deadline_after) {
        None => permits.acquire().await.ok(),
        Some(at) => tokio::time::timeout_at(at.into(), permits.acquire()).await.ok().and_then(Result::ok),
    };
    permit.map(SemaphorePermit::forget).is_some()
}

/// An `async` operation, which is undone if its future is dropped before it has ended.
struct Operation<'a, T: Data> {
    actor: &'a QueueActorHandle,
    call: ObjectRef<T>,
    has_ended: bool,
    /// Undoes the call if it could not be cancelled in time.
    undo: fn(&QueueActorHandle, &ObjectRef<T>),
}

impl<T: Data> Drop for Operation<'_, T> {
    fn drop(&mut self) {
        if !self.has_ended {
            Cancel::cancel(&self.call);
            (self.undo)(self.actor, &self.call);
        }
    }
}

/// A first-in, first-out queue of `T`. It is an actor, so clones can be passed to tasks and other actors.
///
/// Any number of operations can wait for an item or for room. The one that came first is served first.
///
/// On a cluster, the process that has put an item over 100 KiB owns it, and the item is lost with that process. A blocking `get` in a
/// killed actor continues, and takes an item; use `get_async` in actors that may be killed.
///
/// ```
/// use actinic::{prelude::*, util::Queue};
///
/// let rt = Runtime::init()?;
/// let queue = Queue::<String>::new(100);
/// queue.put("hello".to_owned()).unwrap();
/// assert_eq!(queue.get().unwrap(), "hello");
/// # Ok::<(), actinic::Error>(())
/// ```
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Queue<T> {
    actor: QueueActorHandle,
    of: PhantomData<fn() -> T>,
}

impl<T: Data> Queue<T> {
    /// Creates a queue for at most `bound` items. 0 means no limit, as in Ray.
    #[must_use]
    pub fn new(bound: usize) -> Self {
        let bound = if bound == 0 { usize::MAX } else { bound };
        // A waiting operation is a running call. With a limit, such calls could keep the one that they wait for from starting.
        let actor = QueueActor::options().max_concurrency(usize::MAX).remote(bound);
        Self { actor, of: PhantomData }
    }

    /// Adds an item. Waits for room.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub fn put(&self, item: T) -> Result<(), QueueError> {
        self.put_for(item, None)
    }

    /// Adds an item. Waits for room, but at most `timeout`.
    ///
    /// # Errors
    /// `Full`, or that the actor of the queue has ended.
    pub fn put_timeout(&self, item: T, timeout: Duration) -> Result<(), QueueError> {
        self.put_for(item, Some(timeout))
    }

    fn put_for(&self, item: T, timeout: Option<Duration>) -> Result<(), QueueError> {
        let item = Item::of(item)?;
        if self.actor.put(item, timeout).get()? {
            Ok(())
        } else {
            Err(QueueError::Full)
        }
    }

    /// Removes the oldest item. Waits for one.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub fn get(&self) -> Result<T, QueueError> {
        self.get_for(None)
    }

    /// Removes the oldest item. Waits for one, but at most `timeout`.
    ///
    /// # Errors
    /// `Empty`, or that the actor of the queue has ended.
    pub fn get_timeout(&self, timeout: Duration) -> Result<T, QueueError> {
        self.get_for(Some(timeout))
    }

    fn get_for(&self, timeout: Option<Duration>) -> Result<T, QueueError> {
        let caller = caller();
        let item = self.actor.get(timeout, caller.object()).get()?.ok_or(QueueError::Empty)?;
        match item {
            Item::Object(object) => Ok(Self::object(object)?.get()?),
            Item::Value(encoded) => Self::decode(&encoded),
        }
    }

    /// Removes the oldest item, for `async` code. If the future is dropped, for example by a timeout, the item stays in the queue.
    /// Other consumers may already have got newer ones then.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub async fn get_async(&self) -> Result<T, QueueError> {
        let undo = |actor: &QueueActorHandle, call: &ObjectRef<Option<Item>>| drop(actor.restore(call));
        let caller = caller();
        let call = self.actor.get(None, caller.object());
        let mut get = Operation { actor: &self.actor, call, has_ended: false, undo };
        let value = async {
            match get.call.clone().await?.ok_or(QueueError::Empty)? {
                Item::Object(object) => Ok(Self::object(object)?.await?),
                Item::Value(encoded) => Self::decode(&encoded),
            }
        };
        let value = value.await;
        get.has_ended = true;
        value
    }

    /// Adds an item, for `async` code. If the future is dropped while it waits for room, the item is not added. If it is dropped later,
    /// the item may be in the queue.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub async fn put_async(&self, item: T) -> Result<(), QueueError> {
        let item = Item::of(item)?;
        let call = self.actor.put(item, None);
        let mut put = Operation { actor: &self.actor, call, has_ended: false, undo: |_, _| {} };
        let result = put.call.clone().await;
        put.has_ended = true;
        result?;
        Ok(())
    }

    fn object(item: ItemRef) -> Result<ObjectRef<T>, TaskError> {
        ObjectRef::<T>::from_any(item.0).map_err(|why| TaskErrorKind::codec("a queue's item", why.to_owned()))
    }

    fn decode(encoded: &[u8]) -> Result<T, QueueError> {
        let decoded = codec::from_slice(encoded);
        Ok(decoded.map_err(|error| TaskErrorKind::codec("a queue's item", error.to_string()))?)
    }

    /// The number of items, which may change at any time.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub fn len(&self) -> Result<usize, QueueError> {
        Ok(self.actor.len().get()?)
    }

    /// Whether the queue is empty.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub fn is_empty(&self) -> Result<bool, QueueError> {
        Ok(self.len()? == 0)
    }
}
