//! Objects of other processes.
//!
//! A [`BorrowedObject`] represents an object that another process owns. Its value is requested at the first wait or check, and then
//! kept. A [`RemoteArg`] is an argument in the memory of some node. Both types hold a reference that keeps the object alive.

use std::{
    any::Any,
    future::poll_fn,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    task::Poll,
};

use actinic_actors::{
    core_worker::CoreWorker,
    data::codec::{AnyRef, Encoded, Parts},
    error::TaskError,
    protocol::{CancelMode, Query, QueryResult},
    runtime::{
        context,
        references::{BorrowedRef, OwnedRef},
        slot::{Latch, ResultSlot, Stored, Waiter, WaiterKey},
        task::{Object, Task},
        RemoteObject, WireForm,
    },
    sorted::SortedSet,
};
use actinic_gcs::ObjectId;

use crate::{
    data::Data,
    object_ref::{encoded, remote, ObjectCell, ObjectRef, TypedObject},
};

/// Converts a received value to the form in which a slot stores it.
pub(crate) fn came<T>(value: WireForm) -> Stored<T> {
    match value {
        WireForm::Inline(parts) => Stored::Encoded(Arc::new(parts)),
        WireForm::Remote(remote) => Stored::Remote(remote),
    }
}

/// An argument that was received as a locator. It is brought to this machine before its task starts, and kept until then.
pub(crate) struct RemoteArg<T> {
    remote: Arc<RemoteObject>,
    slot: Arc<ResultSlot<T>>,
    asked: AtomicBool,
}

impl<T: Data> RemoteArg<T> {
    pub(crate) fn new(remote: Arc<RemoteObject>) -> Self {
        Self { remote, slot: Arc::default(), asked: AtomicBool::new(false) }
    }
}

impl<T: Data> Object for RemoteArg<T> {
    fn id(&self) -> ObjectId {
        self.remote.locator().object
    }

    fn is_ready(&self) -> bool {
        self.slot.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.slot.error()
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        let key = self.slot.register(waiter)?;
        let was_asked = self.asked.swap(true, Ordering::AcqRel);
        if !was_asked {
            let slot = self.slot.clone();
            self.remote.bring_argument(Box::new(move |parts| {
                let outcome = parts.map(|parts| Stored::Encoded(Arc::new(parts)));
                slot.fill(outcome);
            }));
        }
        Some(key)
    }

    fn unregister(&self, key: WaiterKey) {
        self.slot.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        None
    }

    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        Some(Ok(self.remote.clone().into()))
    }

    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new(ObjectRef::<T>::of(self)))
    }
}

impl<T: Data> TypedObject<T> for RemoteArg<T> {
    fn slot(&self) -> &ResultSlot<T> {
        &self.slot
    }
}

/// An object of another process.
pub(crate) struct BorrowedObject<T> {
    borrowed: Arc<BorrowedRef>,
    slot: Arc<ResultSlot<T>>,
    asked: AtomicBool,
}

impl<T: Data> BorrowedObject<T> {
    pub(crate) fn new(borrowed: Arc<BorrowedRef>) -> Self {
        Self { borrowed, slot: Arc::default(), asked: AtomicBool::new(false) }
    }
}

impl<T: Data> Object for BorrowedObject<T> {
    fn id(&self) -> ObjectId {
        self.borrowed.wire().id
    }

    fn is_ready(&self) -> bool {
        self.slot.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.slot.error()
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        let key = self.slot.register(waiter)?;
        let was_asked = self.asked.swap(true, Ordering::AcqRel);
        if !was_asked {
            let slot = self.slot.clone();
            self.borrowed.fetch(Box::new(move |outcome| {
                slot.fill(outcome.map(came));
            }));
        }
        Some(key)
    }

    fn unregister(&self, key: WaiterKey) {
        self.slot.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        None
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

    fn borrowed(&self) -> Option<Arc<BorrowedRef>> {
        Some(self.borrowed.clone())
    }
}

impl<T: Data> TypedObject<T> for BorrowedObject<T> {
    fn slot(&self) -> &ResultSlot<T> {
        &self.slot
    }
}

/// Copies an object of another process into the current actor's process. That process also inherits the nested objects. The copy has no
/// type: see [`retyped`].
///
/// `None` if the copy fails, or if the owner of the object also owns the actor. Such an actor cannot outlive the object.
pub(crate) async fn take_over(reference: AnyRef) -> Option<AnyRef> {
    let borrowed = reference.downcast::<BorrowedRef>().ok()?;
    let core = borrowed.core().and_then(CoreWorker::from_port)?;
    let actor_owner = {
        let task = context::current_task()?;
        core.host.owner_of_hosted(task.head().actor())
    };
    if actor_owner == Some(borrowed.wire().owner) {
        return None;
    }
    let original = BorrowedObject::<()>::new(borrowed);
    until_ready(&original).await;
    let Some(Ok(mut value)) = original.encoded() else { return None };
    let engine = context::with_thread(|thread| thread.engine().clone()).ok()?;
    let (_, id) = context::next_put(&engine);
    if let WireForm::Remote(large) = &value {
        let fetching = large.fetch();
        until_ready(&*fetching).await;
        let Some(Ok(Parts { meta, buffers, refs })) = fetching.parts() else { return None };
        let encoded = Encoded { meta: meta.into(), buffers, refs: refs.to_vec() };
        let large_copy = core.values.put(&engine, id, encoded).ok()?;
        value = large_copy.into();
    }
    core.lineage.inherit(&value);
    let copy = ObjectCell::filled(id, Ok(came(value)));
    Some(ObjectRef::<()>::of(copy).to_any())
}

/// A typed reference to a copy that [`take_over`] has made in this process.
pub(crate) fn retyped<T: Data>(copy: &AnyRef) -> Option<ObjectRef<T>> {
    let OwnedRef { object, .. } = copy.downcast_ref::<OwnedRef>()?;
    let outcome = object.encoded()?;
    Some(ObjectRef::of(ObjectCell::filled(object.id(), outcome.map(came))))
}

async fn until_ready(object: &dyn Object) {
    poll_fn(|cx| {
        let is_waiting = object.register(Waiter::Waker(cx.waker().clone())).is_some();
        if is_waiting {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

/// Requests the value of an object of another process, without waiting for it.
pub(crate) fn request(object: &dyn Object) {
    if object.is_ready() || object.borrowed().is_none() {
        return;
    }
    // The first waiter requests the value, even if it is removed at once.
    if let Some(key) = object.register(Waiter::Latch(Latch::after(1))) {
        object.unregister(key);
    }
}

/// Finds out which of the `objects` of other processes are ready, by asking their owners. This takes one round trip for all objects,
/// and only at the first check. Later the owners send the values without a request.
pub(crate) fn catch_up(objects: &[Arc<dyn Object>]) {
    let mut owners = SortedSet::new();
    let mut core = None;
    for object in objects.iter().filter(|object| !object.is_ready()) {
        let Some(borrowed) = object.borrowed() else { continue };
        request(&**object);
        // This call also records the look, so it returns `true` only once for each reference.
        if borrowed.is_first_look() {
            owners.insert(borrowed.wire().owner);
            if core.is_none() {
                core = borrowed.core().and_then(CoreWorker::from_port);
            }
        }
    }
    if let Some(core) = core {
        let queries: Vec<_> = owners.into_iter().map(|owner| (owner, Query::Ready)).collect();
        core.queries.query(&queries);
    }
}

/// Asks the owner of an object to cancel the object's task. Returns whether the owner has cancelled a task.
pub(crate) fn cancel(object: &dyn Object, mode: CancelMode) -> bool {
    let query = |id| match mode {
        CancelMode::Settle => Query::Cancel(id),
        _ => Query::CancelAs(id, mode),
    };
    let Some(answer) = ask(object, query) else { return false };
    let is_cancelled = matches!(answer, Some(QueryResult::Cancelled(true)));
    // No answer means that the owner is lost. The task's lineage is cancelled then, too, since a recovery would run the task.
    let is_owner_lost = answer.is_none();
    if (is_cancelled || is_owner_lost)
        && let Some(borrowed) = object.borrowed()
        && let Some(core) = borrowed.core().and_then(CoreWorker::from_port)
    {
        core.lineage.cancel_origin(borrowed.wire().id);
    }
    is_cancelled
}

/// Why an object of another process is not ready, according to its owner. `None` if the object is ready, or belongs to this process.
pub(crate) fn explain(object: &Arc<dyn Object>) -> Option<String> {
    let borrowed = object.borrowed()?;
    catch_up(std::slice::from_ref(object));
    let answer = ask(&**object, Query::Explain)?;
    match answer {
        Some(QueryResult::Explained(why)) => Some(why),
        _ => Some(format!(
            "its owner, process {}, does not answer; if it is lost, a read recovers the object",
            borrowed.wire().owner
        )),
    }
}

/// Sends a query to the owner of an object that is not ready. `None` if no query was sent, `Some(None)` if the owner has not answered.
fn ask(object: &dyn Object, query: impl FnOnce(ObjectId) -> Query) -> Option<Option<QueryResult>> {
    let borrowed = object.borrowed()?;
    if object.is_ready() {
        return None;
    }
    let wire = borrowed.wire();
    let core = borrowed.core().and_then(CoreWorker::from_port)?;
    let mut answers = core.queries.query(&[(wire.owner, query(wire.id))]);
    answers.pop()
}
