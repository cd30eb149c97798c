//! `ObjectRef`: typed references to objects.
//!
//! An object exists as long as there is a reference to it: in variables, in other objects, in the state of actors, or in waiting
//! tasks. A reference can be part of another value, and is sent with that value.

pub(crate) mod abandoned;
pub(crate) mod as_completed;
pub(crate) mod borrowed;
mod future;
pub(crate) mod opaque;
mod value;

use std::{
    any::Any,
    fmt,
    hash::{BuildHasher, RandomState},
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc, OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::{CoreWorker, FingerprintHasher},
    data::{codec, codec::AnyRef},
    error::{TaskError, TaskErrorKind},
    runtime::{
        blocking, cancel, context, polling, recursion,
        references::{BorrowedRef, OwnedRef, Untyped},
        slot::{Outcome, ResultSlot, Stored, Waiter, WaiterKey},
        task::{Object, Task},
        task_registry::Children,
        RemoteObject, WireForm,
    },
    type_names::type_name,
};
use actinic_gcs::{ObjectId, TaskId};
use parking_lot::Mutex;
use serde::{de, ser, Deserialize, Deserializer, Serialize, Serializer};

use self::value::read;
pub(crate) use self::value::{codec_error, decode, encode, encoded, parts_here, remote, seal, seal_if_large};
use crate::{data::Data, object_ref::borrowed::BorrowedObject};

/// An object of a known type.
pub trait TypedObject<T>: Object {
    /// The slot of its value.
    fn slot(&self) -> &ResultSlot<T>;
}

/// A handle to the result of a task or call, which may not be ready yet.
///
/// Wait for the value with `.await` or [`get`](Self::get). Or pass the reference to another task in place of the value: that task starts
/// when the value is ready.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// fn double(n: u64) -> u64 {
///     2 * n
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::init()?;
///     let two: ObjectRef<u64> = double.remote(1);
///     let four = double.remote(&two); // does not wait
///     assert_eq!(four.await?, 4);
///     assert_eq!(two.await?, 2);
///     Ok(())
/// }
/// ```
///
/// - The task runs whether or not you await its reference, and even if you drop the reference. [`cancel_on_drop`](Self::cancel_on_drop)
///   and [`timeout`](Self::timeout) change that.
/// - A reference is cheap to clone. The value, an *object*, never changes, and is freed with its last reference.
/// - A reference can be part of an argument, a result or the state of an actor. It cannot be written to a storage; store its value.
///
/// # References as arguments
///
/// | parameter | takes | the task |
/// |---|---|---|
/// | `T` | a `T` or an `ObjectRef<T>`, owned or borrowed | waits for the value |
/// | `Vec<T>` | also a vector, slice or array of `ObjectRef<T>` | waits for all values |
/// | `ObjectRef<T>`, or a type that contains one | the reference | gets the reference, and does not wait |
///
/// If the task of an argument fails, the task that waits for it fails with that error.
///
/// # Lost objects
///
/// On a cluster, all copies of a large result can be lost with their nodes. The next read then computes the result again.
/// [`TaskErrorKind`] lists the cases in which that is impossible.
///
/// | lost | what runs again |
/// |---|---|
/// | the result of a function | the function |
/// | an item of a streaming function | the function, up to that item. A different item is an error |
/// | the result of a method with `max_task_retries` | the call, on the new state of its restarted actor |
///
/// A call never runs again on a state that may contain its effect: after a checkpoint or a move, reading its lost result gives an error.
pub struct ObjectRef<T> {
    held: Held<T>,
}

/// This enum has the size of one `Arc`, since a program can keep millions of references.
enum Held<T> {
    Plain(Arc<dyn TypedObject<T>>),
    /// The reference was polled before its value was ready. `None` only during the drop.
    Polled(Option<Box<future::Polled<T>>>),
}

impl<T> Clone for ObjectRef<T> {
    fn clone(&self) -> Self {
        Self { held: Held::Plain(self.cell().clone()) }
    }
}

impl<T> Drop for ObjectRef<T> {
    fn drop(&mut self) {
        // A value without a destructor holds no references, so the normal drop of `held` suffices for it.
        if std::mem::needs_drop::<T>() {
            let cell = match std::mem::replace(&mut self.held, Held::Polled(None)) {
                Held::Plain(cell) => cell,
                Held::Polled(Some(polled)) => polled.cell,
                Held::Polled(None) => return,
            };
            release(cell);
        }
    }
}

/// Drops a reference. Its value may contain further references, as a linked list does, so the last drop has a bounded recursion.
/// A reference that is not the last one is dropped directly.
fn release(object: Arc<dyn Object>) {
    if Arc::strong_count(&object) == 1 {
        recursion::bounded(move || drop(object));
    }
}

/// Waits for an object. Returns `Ok` if the object is ready, even if the wait has failed.
fn wait_for(
    object: &dyn Fn() -> Arc<dyn Object>,
    is_ready: &dyn Fn() -> bool,
    deadline: Option<Instant>,
) -> Result<(), TaskError> {
    let waited = blocking::help_or_wait(object, is_ready, deadline);
    if waited.as_ref().is_err_and(TaskError::is_timeout) {
        // With a short timeout the state of another process's object may still be unknown.
        borrowed::catch_up(&[object()]);
    }
    if is_ready() {
        return Ok(());
    }
    waited?;
    Err(TaskErrorKind::TimedOut { waited: Duration::ZERO }.into())
}

impl<T> ObjectRef<T> {
    fn cell(&self) -> &Arc<dyn TypedObject<T>> {
        match &self.held {
            Held::Plain(cell) => cell,
            Held::Polled(polled) => {
                &polled.as_ref().expect("invariant: a reference has its object until it is dropped").cell
            }
        }
    }
}

impl<T: Data> ObjectRef<T> {
    pub(crate) fn of(cell: Arc<dyn TypedObject<T>>) -> Self {
        Self { held: Held::Plain(cell) }
    }

    /// Creates a reference that has already failed with `error`, for code that must return a reference but cannot start its task.
    #[must_use]
    pub fn failed(error: TaskError) -> Self {
        Self::of(ObjectCell::filled(ObjectId::of_return(unique_task_id(), 0), Err(error)))
    }

    /// The id of the object.
    #[must_use]
    pub fn id(&self) -> ObjectId {
        self.cell().id()
    }

    /// Whether a value or an error is ready. For a reference that was part of a value from another process, the first check
    /// asks the owner, which takes a round trip.
    ///
    /// In a task, sleep between the checks of a loop, so that other tasks can use the task's CPU.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        if self.has_come() {
            return true;
        }
        let object = [self.as_object()];
        borrowed::catch_up(&object);
        polling::on_not_ready(&object, Duration::ZERO);
        self.has_come()
    }

    /// Whether a value or an error is ready, as far as this process knows.
    pub(crate) fn has_come(&self) -> bool {
        self.cell().slot().outcome().is_some()
    }

    /// The object, unless it has a value.
    pub(crate) fn unless_succeeded(&self) -> Option<Arc<dyn Object>> {
        match self.cell().slot().outcome() {
            Some(Ok(_)) => None,
            _ => Some(self.as_object()),
        }
    }

    /// A copy of the value, if it is ready and needs no decoding.
    #[cfg(feature = "web")]
    #[inline]
    pub(crate) fn live_value(&self) -> Option<T> {
        match self.cell().slot().outcome() {
            Some(Ok(Stored::Live(value))) => Some(value.clone()),
            _ => None,
        }
    }

    /// Returns the value or the error if it is [ready](ObjectRef::is_ready), and otherwise `None`.
    ///
    /// On a cluster, a ready value over 100 KiB can be on another machine. Then this method waits until the value is fetched, or computed
    /// again after a loss. [`ObjectRef::get_timeout`] bounds that wait.
    #[must_use]
    pub fn try_get(&self) -> Option<Result<T, TaskError>> {
        if !self.is_ready() {
            return None;
        }
        self.cell().slot().outcome().map(|outcome| read(outcome, None))
    }

    /// Blocks until the value is ready, and returns it. In `async` code, await the reference instead.
    ///
    /// If the task has not started, the caller may run it: see [`Runtime::get`](crate::Runtime::get).
    ///
    /// # Errors
    /// The error of the task, or `Deadlock` if the wait would close a cycle. `Cancelled` if the waiting task is
    /// [interrupted](crate::is_cancelled).
    pub fn get(&self) -> Result<T, TaskError> {
        self.get_until(None)
    }

    /// Waits for the value, but at most `timeout`.
    ///
    /// # Errors
    /// As [`ObjectRef::get`], and `TimedOut`. The task continues then.
    pub fn get_timeout(&self, timeout: Duration) -> Result<T, TaskError> {
        self.get_until(blocking::deadline_after(timeout))
    }

    pub(crate) fn get_until(&self, deadline: Option<Instant>) -> Result<T, TaskError> {
        let slot = self.cell().slot();
        loop {
            match slot.outcome() {
                Some(outcome) => return read(outcome, deadline),
                None => wait_for(&|| self.as_object(), &|| slot.outcome().is_some(), deadline)?,
            }
        }
    }

    /// The values of all objects, or the first error.
    pub(crate) fn get_all(objects: &[Self], deadline: Option<Instant>) -> Result<Vec<T>, TaskError> {
        let mut values = Vec::with_capacity(objects.len());
        for object in objects {
            let value = match object.cell().slot().outcome() {
                Some(Ok(Stored::Live(value))) => value.clone(),
                _ => object.get_until(deadline)?,
            };
            values.push(value);
        }
        Ok(values)
    }

    /// The wire form of the value.
    pub(crate) fn encoded(&self) -> Result<WireForm, TaskError> {
        match self.cell().encoded() {
            Some(encoded) => encoded,
            None => Err(TaskErrorKind::TimedOut { waited: Duration::ZERO }.into()),
        }
    }

    /// The reference in the form that accompanies an encoded value.
    pub(crate) fn to_any(&self) -> AnyRef {
        Arc::new(OwnedRef { object: self.as_object(), typed: Arc::new(self.clone()) })
    }

    /// The inverse of `to_any`.
    ///
    /// # Errors
    /// If `any` is not a reference to an object, or has another type.
    pub(crate) fn from_any(any: AnyRef) -> Result<Self, &'static str> {
        let owned = match any.downcast::<OwnedRef>() {
            Ok(owned) => owned,
            Err(other) => {
                let borrowed =
                    other.downcast::<BorrowedRef>().map_err(|_| "the reference does not refer to an object")?;
                return Ok(Self::of(Arc::new(BorrowedObject::new(borrowed))));
            }
        };
        if owned.typed.is::<Untyped>() {
            let copy: AnyRef = owned;
            return borrowed::retyped(&copy).ok_or("it has no value");
        }
        let typed = owned.typed.clone().downcast::<Self>().map_err(|_| "the ObjectRef has another type")?;
        Ok(Self::clone(&typed))
    }

    pub(crate) fn as_object(&self) -> Arc<dyn Object> {
        self.cell().clone()
    }
}

impl<T: Data> fmt::Debug for ObjectRef<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ObjectRef<{}>({:?})", type_name::<T>(), self.id())
    }
}

impl<T: Data> PartialEq for ObjectRef<T> {
    fn eq(&self, other: &Self) -> bool {
        self.id() == other.id()
    }
}

impl<T: Data> Eq for ObjectRef<T> {}

impl<T: Data> std::hash::Hash for ObjectRef<T> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.id().hash(state);
    }
}

/// A new task id for an object without a task. It differs from the ids of other processes.
fn unique_task_id() -> TaskId {
    static PROCESS: OnceLock<u64> = OnceLock::new();
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let process = *PROCESS.get_or_init(|| RandomState::new().hash_one(std::process::id()));
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    TaskId((u128::from(process) << 64) | u128::from(number))
}

/// An object that is not the single result of a task: from `put`, or one of several results.
pub(crate) struct ObjectCell<T> {
    id: ObjectId,
    slot: ResultSlot<T>,
    producer: Mutex<Option<Producer>>,
    /// See [`Object::kept_hash`].
    hash: AtomicU64,
}

/// The task that produces an object as one of its several results.
#[derive(Clone)]
enum Producer {
    Unfinished(Arc<dyn Task>),
    /// Only the children of an ended task are kept. The task refers to its objects, so keeping the task would form a cycle.
    Ended(Option<Arc<Children>>),
}

fn cancel_children_of(producer: &Mutex<Option<Producer>>, task: TaskId) {
    let Some(Producer::Ended(children)) = producer.lock().clone() else { return };
    if let Some(children) = &children {
        cancel::cancel_children_of_ended(children, task);
    }
    let _ = context::with_thread(|thread| {
        if let Some(core) = CoreWorker::of(thread.engine()) {
            core.children.cancel_children_of(task);
        }
    });
}

impl<T: Data> ObjectCell<T> {
    pub(crate) fn pending(id: ObjectId) -> Arc<Self> {
        Arc::new(Self { id, slot: ResultSlot::default(), producer: Mutex::default(), hash: AtomicU64::new(0) })
    }

    #[inline]
    pub(crate) fn filled(id: ObjectId, outcome: Outcome<T>) -> Arc<Self> {
        Arc::new(Self { id, slot: ResultSlot::filled(outcome), producer: Mutex::default(), hash: AtomicU64::new(0) })
    }

    /// Makes this object one of the results of a task.
    pub(crate) fn set_result_of(&self, task: Arc<dyn Task>) {
        if let Some(hash) = FingerprintHasher::of_result(task.head(), self.id.index) {
            self.hash.store(hash.get(), Ordering::Relaxed);
        }
        self.set_producer(task);
    }

    pub(crate) fn set_producer(&self, task: Arc<dyn Task>) {
        if self.slot.outcome().is_none() {
            *self.producer.lock() = Some(Producer::Unfinished(task));
        }
    }

    pub(crate) fn fill(&self, outcome: Outcome<T>) {
        self.slot.fill(outcome);
        if let Some(task) = self.unfinished_producer() {
            *self.producer.lock() = Some(Producer::Ended(task.head().final_children()));
        }
    }

    fn unfinished_producer(&self) -> Option<Arc<dyn Task>> {
        match &*self.producer.lock() {
            Some(Producer::Unfinished(task)) => Some(task.clone()),
            _ => None,
        }
    }

    pub(crate) fn id(&self) -> ObjectId {
        self.id
    }
}

impl<T: Data> Object for ObjectCell<T> {
    fn id(&self) -> ObjectId {
        self.id
    }

    fn is_ready(&self) -> bool {
        self.slot.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.slot.error()
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.slot.register(waiter)
    }

    fn unregister(&self, key: WaiterKey) {
        self.slot.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        self.unfinished_producer()
    }

    fn kept_hash(&self) -> Option<&AtomicU64> {
        Some(&self.hash)
    }

    fn cancel_children(&self) {
        cancel_children_of(&self.producer, self.id.task);
    }

    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        encoded(&self.slot)
    }

    fn remote(&self) -> Option<Arc<RemoteObject>> {
        remote(&self.slot)
    }

    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new(ObjectRef::<T>::of(self)))
    }
}

impl<T: Data> TypedObject<T> for ObjectCell<T> {
    fn slot(&self) -> &ResultSlot<T> {
        &self.slot
    }
}

/// A registered waiter. Dropping it removes the waiter from the object.
pub(crate) struct Registration {
    on: Arc<dyn Object>,
    key: WaiterKey,
}

impl Registration {
    /// Registers `waiter`. `None` if the object is ready.
    pub(crate) fn of(object: Arc<dyn Object>, waiter: Waiter) -> Option<Self> {
        let key = object.register(waiter)?;
        cancel::on_wait(std::slice::from_ref(&object));
        Some(Self { on: object, key })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.on.unregister(self.key);
    }
}

impl<T: Data> Serialize for ObjectRef<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let index = codec::encode_ref(self.to_any()).ok_or_else(|| {
            ser::Error::custom("an ObjectRef can be an argument or a result, but cannot be stored; store its value")
        })?;
        codec::RefIndex(index).serialize(serializer)
    }
}

impl<'de, T: Data> Deserialize<'de> for ObjectRef<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let codec::RefIndex(index) = Deserialize::deserialize(deserializer)?;
        let object = codec::decode_ref(index)
            .ok_or_else(|| de::Error::custom("an ObjectRef can only be decoded as part of an object"))?;
        Self::from_any(object).map_err(de::Error::custom)
    }
}
