//! `Queue`: a queue that tasks and actors share.

use std::{collections::VecDeque, marker::PhantomData, pin::pin, time::Duration};

use actinic_actors::{
    data::codec::{self, AnyRef, Measured},
    error::TaskErrorKind,
    runtime::{blocking, context, engine::INLINE_BYTES_MAX, polling, wait},
    sorted::SortedMap,
};
use actinic_gcs::TaskId;
use actinic_macros::remote;
use bytes::Bytes;
use futures::future::{self, Either};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::presence::Presence;
pub use crate::error::families::QueueError;
use crate::{
    self as actinic,
    data::Data,
    error::TaskError,
    object_ref::{borrowed, ObjectRef},
    runtime::Cancel,
    Handle,
};

/// The maximum length of `QueueState::unanswered`.
const UNANSWERED_MAX: usize = 4_096;
/// The number of attempts to complete a cancelled `put`.
const ATTEMPTS_MAX: usize = 4;

/// An item in the queue's actor. Only the users of the queue know its type.
#[derive(Clone, Serialize, Deserialize)]
enum Item {
    /// An object of the process that has put the item, or a copy of that object in the queue's process.
    Object(ItemRef),
    /// An encoded small value. It stays in the queue even if the process that has put it ends.
    Value(Bytes),
}

#[derive(Clone)]
struct ItemRef(AnyRef);

impl Item {
    fn of<T: Data>(value: T) -> Result<Self, TaskError> {
        // `to_vec` fails for a value that contains references, so such a value becomes an object.
        if is_on_cluster()
            && let Ok(Measured::Small(_)) = codec::encode_if_larger(&value, INLINE_BYTES_MAX)
            && let Ok(encoded) = codec::to_vec(&value)
        {
            return Ok(Self::Value(encoded.into()));
        }
        let object = actinic::put(value)?;
        Ok(Self::Object(ItemRef(object.to_any())))
    }

    /// The item in a form that outlives its producer.
    async fn taken_over(self) -> Self {
        let Self::Object(ItemRef(object)) = &self else { return self };
        match borrowed::take_over(object.clone()).await {
            Some(copy) => Self::Object(ItemRef(copy)),
            None => self,
        }
    }
}

fn is_on_cluster() -> bool {
    context::with_thread(|thread| thread.engine().config.cluster.is_some()).unwrap_or(false)
}

/// The presence of a caller that waits in the queue's actor. An embedded runtime needs none, since it ends together with its callers.
fn caller_presence() -> Presence {
    if is_on_cluster() {
        Presence::new()
    } else {
        Presence::default()
    }
}

impl Serialize for ItemRef {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(index) = codec::encode_ref(self.0.clone()) else {
            return Err(serde::ser::Error::custom("an item of a queue can only be encoded as part of an object"));
        };
        index.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ItemRef {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let index = u32::deserialize(deserializer)?;
        let Some(object) = codec::decode_ref(index) else {
            return Err(serde::de::Error::custom("an item of a queue can only be decoded as part of an object"));
        };
        Ok(Self(object))
    }
}

/// The items of a queue, and its waiting operations. Each waiting operation has a ticket number, which gives its turn.
///
/// An operation is carried out when its turn comes, and then woken. Woken operations continue in any order.
#[derive(Default, Serialize, Deserialize)]
struct QueueState {
    /// The maximum number of items. Restored items can exceed it.
    bound: usize,
    items: VecDeque<Item>,
    /// The latest `put` calls that have added their item, and were cancelled before their answer.
    unanswered: VecDeque<TaskId>,
    /// Not serialized, since an actor moves only while no operation waits.
    #[serde(skip)]
    waiting: WaitingOperations,
}

#[derive(Default)]
struct WaitingOperations {
    next_ticket: u64,
    gets: SortedMap<u64, oneshot::Sender<()>>,
    puts: SortedMap<u64, (Item, oneshot::Sender<()>)>,
    /// The items that are assigned to woken `get` operations.
    assigned: SortedMap<u64, Item>,
}

impl QueueState {
    /// Carries out the waiting operations that can end.
    fn settle(&mut self) {
        let Self { bound, items, waiting, .. } = self;
        loop {
            if let Some(get) = waiting.gets.first_entry()
                && let Some(item) = items.pop_front()
            {
                let (ticket, wake) = get.remove_entry();
                waiting.assigned.insert(ticket, item);
                let _ = wake.send(());
            } else if items.len() < *bound
                && let Some(put) = waiting.puts.first_entry()
            {
                let (item, wake) = put.remove();
                items.push_back(item);
                let _ = wake.send(());
            } else {
                return;
            }
        }
    }

    /// Takes back the item of a `get` that was given up.
    fn restore(&mut self, item: Item) {
        self.items.push_front(item);
        self.settle();
    }
}

/// The place of a waiting operation. Its drop withdraws the operation.
struct Ticket<'a> {
    state: &'a Mutex<QueueState>,
    number: u64,
    /// The call of a `put`, until it has an answer.
    put: Option<TaskId>,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        let withdrawn_get = state.waiting.gets.remove(&self.number);
        let withdrawn_put = state.waiting.puts.remove(&self.number);
        if let Some(call) = self.put
            && withdrawn_put.is_none()
        {
            state.unanswered.truncate(UNANSWERED_MAX - 1);
            state.unanswered.push_front(call);
        }
        if let Some(item) = state.waiting.assigned.remove(&self.number) {
            state.restore(item);
        }
        // The drop of an item is user code, so the lock is released first.
        drop(state);
        drop(withdrawn_get);
        drop(withdrawn_put);
    }
}

#[remote]
struct QueueActor {
    state: Mutex<QueueState>,
    /// Keeps the order of `put` calls while their items are copied.
    arrivals: tokio::sync::Mutex<()>,
}

impl Serialize for QueueActor {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.state.lock().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueueActor {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let state = QueueState::deserialize(deserializer)?;
        Ok(Self { state: Mutex::new(state), arrivals: Default::default() })
    }
}

impl QueueActor {
    /// Adds an operation with `add`. The receiver is ready when the operation is carried out.
    fn enqueue(
        &self,
        add: impl FnOnce(&mut WaitingOperations, u64, oneshot::Sender<()>),
    ) -> (Ticket<'_>, oneshot::Receiver<()>) {
        let mut state = self.state.lock();
        let (wake, woken) = oneshot::channel();
        let number = state.waiting.next_ticket;
        state.waiting.next_ticket += 1;
        add(&mut state.waiting, number, wake);
        state.settle();
        (Ticket { state: &self.state, number, put: None }, woken)
    }
}

#[remote(built_in = true, id = "actinic::util::queue::QueueActor")]
impl QueueActor {
    fn new(bound: usize) -> Self {
        Self { state: Mutex::new(QueueState { bound, ..QueueState::default() }), arrivals: Default::default() }
    }

    async fn put(&self, item: Item, timeout: Option<Duration>) -> bool {
        let turn = self.arrivals.lock().await;
        let item = item.taken_over().await;
        let (mut ticket, woken) = self.enqueue(|waiting, number, wake| {
            waiting.puts.insert(number, (item, wake));
        });
        drop(turn);
        ticket.put = context::current_task().map(|call| call.head().id);
        wait_at_most(woken, timeout).await;
        ticket.put = None;
        let refused = self.state.lock().waiting.puts.remove(&ticket.number);
        refused.is_none()
    }

    /// Completes a cancelled `put` without a wait. Returns whether its item is in the queue.
    async fn complete_put(&self, cancelled: TaskId, item: Item) -> bool {
        let item = item.taken_over().await;
        let mut state = self.state.lock();
        if let Some(at) = state.unanswered.iter().position(|call| *call == cancelled) {
            state.unanswered.remove(at);
            return true;
        }
        let has_room = state.items.len() < state.bound;
        if has_room {
            state.items.push_back(item);
            state.settle();
        }
        has_room
    }

    /// `caller` becomes ready when the caller's process ends, which ends the wait. Otherwise the next item would be lost.
    async fn get(&self, timeout: Option<Duration>, caller: Option<ObjectRef<()>>) -> Option<Item> {
        let (ticket, woken) = self.enqueue(|waiting, number, wake| {
            waiting.gets.insert(number, wake);
        });
        let must_wait = woken.is_empty();
        // A `get` that already has its item does not watch the caller.
        let caller = if must_wait {
            caller
        } else {
            drop(caller);
            None
        };
        let waited = pin!(wait_at_most(woken, timeout));
        match caller {
            None => waited.await,
            // `caller` is polled first: if the caller has ended, the next item must go to another caller.
            Some(caller) => {
                if let Either::Left(_) = future::select(caller, waited).await {
                    return None;
                }
            }
        }
        self.state.lock().waiting.assigned.remove(&ticket.number)
    }

    /// Takes back the result of a `get` that was given up.
    async fn restore(&self, item: Option<Item>) {
        if let Some(item) = item {
            self.state.lock().restore(item);
        }
    }

    async fn len(&self) -> usize {
        self.state.lock().items.len()
    }
}

async fn wait_at_most(woken: oneshot::Receiver<()>, timeout: Option<Duration>) {
    match timeout.and_then(blocking::deadline_after) {
        None => {
            let _ = woken.await;
        }
        Some(at) => {
            let _ = tokio::time::timeout_at(at.into(), woken).await;
        }
    }
}

/// Runs a blocking operation. In a task that is already cancelled, nothing would end the wait, so the timeout is zero by default.
fn wait_unless_cancelled<T: Data>(
    timeout: Option<Duration>,
    operation: impl FnOnce(Option<Duration>) -> ObjectRef<T>,
) -> Result<T, TaskError> {
    if context::is_cancelled() {
        let call = operation(Some(timeout.unwrap_or(Duration::ZERO)));
        return answer_of(&call);
    }
    let call = operation(timeout);
    wait_or_cancel(&call);
    // Even a cancelled call is awaited, since it may have taken an item that must be restored.
    answer_of(&call)
}

/// Waits for a call. Cancels the call if the current task is already interrupted, or if the wait fails before the call has a result.
fn wait_or_cancel<T: Data>(call: &ObjectRef<T>) {
    if crate::is_interrupted() {
        Cancel::cancel(call);
        return;
    }
    let has_failed = call.get().is_err();
    if has_failed && !call.has_come() {
        Cancel::cancel(call);
    }
}

/// As [`ObjectRef::get`], but waits until the call has ended even in an interrupted task.
fn answer_of<T: Data>(call: &ObjectRef<T>) -> Result<T, TaskError> {
    wait::uninterrupted(|| call.get())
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

/// A first-in, first-out queue that tasks and actors share. It is an actor, so its clones can be passed to any process.
///
/// ```
/// use actinic::{
///     prelude::*,
///     util::{Queue, QueueError},
/// };
///
/// #[remote]
/// fn produce(queue: Queue<u32>) -> Result<(), QueueError> {
///     for number in 0..5 {
///         queue.put(number)?; // waits while the queue has two items
///     }
///     Ok(())
/// }
///
/// let rt = Runtime::init()?;
/// let queue = Queue::<u32>::new(2);
/// let producer = produce.remote(queue.clone());
/// for number in 0..5 {
///     assert_eq!(queue.get()?, number);
/// }
/// rt.get(producer)?;
/// assert!(matches!(queue.get_timeout(Duration::ZERO), Err(QueueError::Empty)));
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// Any number of operations can wait for an item or for room. The one that came first is served first.
///
/// # Cancels and failures
///
/// Cancelling a task ends its waiting operation with `Cancelled`. After that, `get` and `put` do not wait: they fail with `Empty` or
/// `Full`. A blocking `put` of a cancelled task succeeds if the queue has room. If the `put` fails, its item is not in the queue.
///
/// On a cluster, the queue is an actor on any node, and is lost with its worker.
///
/// An accepted item outlives the process that has put it, and so do the ready objects to which the item refers.
///
/// A cancelled producer can still put items while there is room, so check [`is_cancelled`](crate::is_cancelled) in its loop.
///
/// Killing an actor ends the waiting operations of its methods, its constructor and `started` with `Cancelled`. Such a `get` takes no item.
/// The same holds for a streaming function after the drop of its stream.
/// The hook `stopping` also runs after a kill, and its waits are not ended: give them a timeout.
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
        // A waiting operation is a running call. Under a concurrency limit, waiting calls could block the very call that they wait for.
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
    /// `Full`, or an error if the actor of the queue has ended.
    pub fn put_timeout(&self, item: T, timeout: Duration) -> Result<(), QueueError> {
        self.put_for(item, Some(timeout))
    }

    fn put_for(&self, item: T, timeout: Option<Duration>) -> Result<(), QueueError> {
        let item = self.actor.raw().in_its_runtime(|| Item::of(item))?;
        let mut call = None;
        let answer = wait_unless_cancelled(timeout, |timeout| {
            let put = self.actor.put(item.clone(), timeout);
            call = Some(put.clone());
            put
        });
        let is_added = match answer {
            Ok(is_added) => is_added,
            Err(error) if error.is_cancelled() => {
                let task = call.and_then(|call| call.as_object().producer());
                let Some(task) = task else { return Err(error.into()) };
                let is_completed = self.complete_put(task.head().id, &item)?;
                if !is_completed {
                    return Err(error.into());
                }
                true
            }
            Err(error) => return Err(error.into()),
        };
        polling::on_attempt(is_added);
        if is_added {
            Ok(())
        } else {
            Err(QueueError::Full)
        }
    }

    /// Calls `complete_put` of the actor. A further cancel of the caller can end that call before it runs, so the call is retried.
    fn complete_put(&self, cancelled: TaskId, item: &Item) -> Result<bool, TaskError> {
        let mut attempts = 0;
        loop {
            let answer = answer_of(&self.actor.complete_put(cancelled, item.clone()));
            attempts += 1;
            let is_cancelled = answer.as_ref().is_err_and(TaskError::is_cancelled);
            if !is_cancelled || attempts == ATTEMPTS_MAX {
                return answer;
            }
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
    /// `Empty`, or an error if the actor of the queue has ended.
    pub fn get_timeout(&self, timeout: Duration) -> Result<T, QueueError> {
        self.get_for(Some(timeout))
    }

    fn get_for(&self, timeout: Option<Duration>) -> Result<T, QueueError> {
        let caller = self.actor.raw().in_its_runtime(caller_presence);
        let item = wait_unless_cancelled(timeout, |timeout| self.actor.get(timeout, caller.object()))?;
        polling::on_attempt(item.is_some());
        let item = item.ok_or(QueueError::Empty)?;
        // A kill does not interrupt a synchronous method. So the method of a killed actor can get an item, which it must give back.
        if let Some(call) = context::current_task().filter(|task| task.is_abandoned()) {
            answer_of(&self.actor.restore(Some(item)))?;
            return Err(call.head().cancelled_error().into());
        }
        match item {
            Item::Object(item) => {
                let object = Self::typed_object(item)?;
                Ok(answer_of(&object)?)
            }
            Item::Value(encoded) => Self::decode(&encoded),
        }
    }

    /// Removes the oldest item, for `async` code. If the future is dropped, for example by a timeout, the item stays in the queue.
    /// Other consumers may already have got newer items by then.
    ///
    /// This always calls the queue's actor, so a timeout shorter than that call never gives an item. To poll, use [`Queue::get_timeout`]
    /// with a timeout of zero.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub async fn get_async(&self) -> Result<T, QueueError> {
        let undo = |actor: &QueueActorHandle, call: &ObjectRef<Option<Item>>| {
            actor.restore(call);
        };
        let caller = self.actor.raw().in_its_runtime(caller_presence);
        let call = self.actor.get(None, caller.object());
        let mut get = Operation { actor: &self.actor, call, has_ended: false, undo };
        let receive = async {
            let answer = get.call.clone().await?;
            let item = answer.ok_or(QueueError::Empty)?;
            match item {
                Item::Object(item) => {
                    let object = Self::typed_object(item)?;
                    Ok(object.await?)
                }
                Item::Value(encoded) => Self::decode(&encoded),
            }
        };
        let value = receive.await;
        get.has_ended = true;
        value
    }

    /// Adds an item, for `async` code. If the future is dropped while it waits for room, the item is not added. If it is dropped later,
    /// the item may be in the queue.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub async fn put_async(&self, item: T) -> Result<(), QueueError> {
        let item = self.actor.raw().in_its_runtime(|| Item::of(item))?;
        let call = self.actor.put(item, None);
        let mut put = Operation { actor: &self.actor, call, has_ended: false, undo: |_, _| {} };
        let result = put.call.clone().await;
        put.has_ended = true;
        // A `put` without a timeout never answers `false`, so only its error matters.
        result?;
        Ok(())
    }

    fn typed_object(ItemRef(untyped): ItemRef) -> Result<ObjectRef<T>, TaskError> {
        match ObjectRef::<T>::from_any(untyped.clone()) {
            Ok(object) => Ok(object),
            Err(why) => {
                borrowed::retyped(&untyped).ok_or_else(|| TaskErrorKind::codec("a queue's item", why.to_owned()))
            }
        }
    }

    fn decode(encoded: &[u8]) -> Result<T, QueueError> {
        let decoded = codec::from_slice(encoded);
        Ok(decoded.map_err(|error| TaskErrorKind::codec("a queue's item", error.to_string()))?)
    }

    /// The number of items, which may change at any time. It can exceed the bound if a dropped [`Queue::get_async`] has put its item back.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub fn len(&self) -> Result<usize, QueueError> {
        Ok(self.actor.len().get()?)
    }

    /// Whether the queue is empty.
    ///
    /// A task that sleeps between such calls keeps its CPU. Make it `async`, or sleep within `block_in_place`.
    ///
    /// # Errors
    /// If the actor of the queue has ended.
    pub fn is_empty(&self) -> Result<bool, QueueError> {
        let len = self.len()?;
        Ok(len == 0)
    }
}
