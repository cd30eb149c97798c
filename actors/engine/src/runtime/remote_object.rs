//! `RemoteObject`: a large object in the memory of some node.
//!
//! A process that has a [`RemoteObject`] holds its locator, and keeps the object alive. [`Fetching`] is one request to read it; the
//! [`ObjectAccess`] of the core worker brings the object to this machine. A reader gets a view of shared memory, which stays mapped
//! as long as any part of the view exists. Concurrent readers of a process share one view.
//!
//! If all copies of an object are lost, its owner computes it again. [`RemoteObject::latest`] then returns the new object.

use std::{
    any::Any,
    fmt,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use actinic_actors_base::{
    data::codec::{AnyRef, Parts},
    error::{TaskError, TaskErrorKind},
};
use actinic_actors_wire::protocol::{Locator, ProcessId, StoredId};
use actinic_gcs::{NodeId, ObjectId};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::runtime::{
    blocking,
    engine::Engine,
    slot::{ResultSlot, Stored, Waiter, WaiterKey},
    task::{Object, Task},
    WireForm,
};

/// Called on any thread with the bytes of an object, or its error.
pub type OnPinned = Box<dyn FnOnce(Result<Bytes, TaskError>) + Send>;

/// Called on any thread with the recovered object, with `None` if a copy of the object still exists, or with an error.
pub type OnRecovered = Box<dyn FnOnce(Result<Option<WireForm>, TaskError>) + Send>;

/// Called on any thread with the parts of an object, or its error.
type OnParts = Box<dyn FnOnce(Result<Parts, TaskError>) + Send>;

/// Gives a process access to the objects of its node. The core worker implements this trait.
pub trait ObjectAccess: Send + Sync {
    /// The id of the cluster, while this process is connected.
    fn cluster(&self) -> Option<u128>;

    /// The nodes that have an object, if this process owns it.
    fn places(&self, stored: StoredId) -> Vec<NodeId>;

    /// Whether this process has sealed the object.
    fn has_sealed(&self, locator: &Locator) -> bool;

    /// Makes the process `to` the holder of the object.
    fn pass(&self, stored: StoredId, to: ProcessId);

    /// Records that this process no longer holds the object.
    fn release(&self, locator: &Locator);

    /// Brings the object to this machine, and keeps it in memory as long as the bytes live. `is_argument` tells whether a task needs the
    /// object to start.
    fn pin(self: Arc<Self>, locator: &Locator, is_argument: bool, then: OnPinned);

    /// Recovers an object that could not be pinned. If all copies were lost, the owner computes the object again. If the owner was lost,
    /// `sender` may recover the object.
    fn recover(&self, locator: &Locator, sender: Option<ProcessId>, then: OnRecovered);
}

/// The shortest wait for an object. Even an object on this node needs a request, so a timeout of zero would always expire.
const PIN_WAIT_MIN: Duration = Duration::from_millis(5);

pub struct RemoteObject {
    locator: Locator,
    refs: Arc<[AnyRef]>,
    client: Arc<dyn ObjectAccess>,
    /// The process that has sent the locator, and keeps the object alive. `None` if this process holds the object at its node.
    sender: Option<ProcessId>,
    view: Mutex<Weak<Whole>>,
    /// The object as it was recovered after the loss of all copies.
    recovered: Mutex<Option<WireForm>>,
    /// The value of `keep_until_freed`, which is dropped with the object.
    kept: OnceLock<Box<dyn Any + Send + Sync>>,
    /// The hash of the content, for a value that a task of this process has put.
    pub content_hash: OnceLock<u64>,
}

/// The bytes of the whole object, while a reader uses any part of them.
struct Whole(Bytes);

struct SharedWhole(Arc<Whole>);

impl AsRef<[u8]> for SharedWhole {
    fn as_ref(&self) -> &[u8] {
        let Whole(bytes) = &*self.0;
        bytes
    }
}

impl RemoteObject {
    pub fn cluster(&self) -> Option<u128> {
        self.client.cluster()
    }

    /// An object that this process holds, or that `sender` keeps alive as long as this value exists.
    pub fn new(
        client: Arc<dyn ObjectAccess>,
        locator: Locator,
        refs: Arc<[AnyRef]>,
        sender: Option<ProcessId>,
    ) -> Arc<Self> {
        let view = Mutex::default();
        let recovered = Mutex::default();
        let kept = OnceLock::new();
        Arc::new(Self { locator, refs, client, sender, view, recovered, kept, content_hash: OnceLock::new() })
    }

    /// Whether this process holds the object at its node.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.sender.is_none()
    }

    /// Keeps a value until this process frees the object. Returns `false` if a value is already kept.
    pub fn keep_until_freed(&self, value: impl FnOnce() -> Box<dyn Any + Send + Sync>) -> bool {
        let mut is_new = false;
        self.kept.get_or_init(|| {
            is_new = true;
            value()
        });
        is_new
    }

    /// The object, or what has replaced it after the loss of all copies.
    #[must_use]
    pub fn latest(self: &Arc<Self>) -> WireForm {
        let recovered = self.recovered.lock().clone();
        match recovered {
            Some(WireForm::Remote(next)) => next.latest(),
            Some(small) => small,
            None => WireForm::Remote(self.clone()),
        }
    }

    /// As [`RemoteObject::replace`], unless the object is replaced already.
    pub fn replace_once(&self, form: &WireForm) {
        let resolves_to_self = matches!(form.latest(), WireForm::Remote(latest) if std::ptr::eq(&*latest, self));
        if !resolves_to_self {
            self.recovered.lock().get_or_insert_with(|| form.clone());
        }
    }

    /// Records that the object was recovered in this form. Returns the form of an earlier recovery.
    pub fn replace(&self, form: WireForm) -> Option<WireForm> {
        self.recovered.lock().replace(form)
    }

    #[must_use]
    pub fn locator(&self) -> &Locator {
        &self.locator
    }

    /// The references within the value.
    #[must_use]
    pub fn refs(&self) -> &Arc<[AnyRef]> {
        &self.refs
    }

    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.locator.bytes
    }

    /// The nodes that are known to store the object. The owner knows all of them.
    #[must_use]
    pub fn places(&self) -> Vec<NodeId> {
        let recovered = self.recovered.lock().clone();
        if let Some(WireForm::Remote(latest)) = recovered {
            return latest.places();
        }
        let known = self.client.places(self.locator.stored);
        if known.is_empty() {
            vec![self.locator.stored.node]
        } else {
            known
        }
    }

    /// Creates a locator for the process `to`. If this process has sealed the object, `to` holds the object from now on. Otherwise `to`
    /// only reads the object.
    #[must_use]
    pub fn pass(&self, to: ProcessId) -> Locator {
        let mut locator = self.locator.clone();
        if self.is_held() && self.client.has_sealed(&locator) {
            self.client.pass(locator.stored, to);
            locator.given = true;
            locator.owner = to;
        }
        locator
    }

    /// The parts of the object, if a reader in this process has them already.
    #[must_use]
    pub fn parts_now(&self) -> Option<Parts> {
        let recovered = self.recovered.lock().clone();
        match recovered {
            Some(WireForm::Inline(parts)) => Some(parts),
            Some(WireForm::Remote(latest)) => latest.parts_now(),
            None => {
                let whole = self.view.lock().upgrade()?;
                self.parts_of(whole).ok()
            }
        }
    }

    fn parts_of(&self, whole: Arc<Whole>) -> Result<Parts, TaskError> {
        let whole = Bytes::from_owner(SharedWhole(whole));
        let (meta, buffers) = self.locator.placement.cut(&whole).ok_or_else(|| {
            let message = format!("object {} does not have the parts that its locator names", self.locator.object);
            TaskError::from(TaskErrorKind::ObjectStore { message })
        })?;
        Ok(Parts { meta, buffers, refs: self.refs.clone() })
    }

    /// Brings an argument of a task to this machine if necessary, and passes its parts to `then` on any thread.
    pub fn bring_argument(self: &Arc<Self>, then: OnParts) {
        let is_argument = true;
        self.bring(is_argument, then);
    }

    fn bring(self: &Arc<Self>, is_argument: bool, then: OnParts) {
        if let Some(parts) = self.parts_now() {
            then(Ok(parts));
            return;
        }
        let WireForm::Remote(latest) = self.latest() else {
            // The object has just been recovered as a small value, which `parts_now` finds at the next try.
            self.bring(is_argument, then);
            return;
        };
        let this = self.clone();
        let client = latest.client.clone();
        let locator = latest.locator.clone();
        let on_pinned: OnPinned = Box::new(move |bytes| match bytes {
            Ok(bytes) => {
                let whole = Arc::new(Whole(bytes));
                *latest.view.lock() = Arc::downgrade(&whole);
                then(latest.parts_of(whole));
            }
            Err(error) => this.bring_recovered(latest, is_argument, error, then),
        });
        client.pin(&locator, is_argument, on_pinned);
    }

    /// Recovers `latest`, whose read has failed with `error`, and brings the recovered object to this machine.
    fn bring_recovered(self: Arc<Self>, latest: Arc<Self>, is_argument: bool, error: TaskError, then: OnParts) {
        let lost = latest.clone();
        let on_recovered = Box::new(move |recovered: Result<Option<WireForm>, TaskError>| match recovered {
            Ok(Some(form)) => {
                // The locators are compared, not the objects: the successor of a lost owner has the same bytes under another locator.
                if matches!(form.latest(), WireForm::Remote(remote) if remote.locator == lost.locator) {
                    then(Err(error));
                    return;
                }
                lost.replace_once(&form);
                self.bring(is_argument, then);
            }
            Ok(None) => then(Err(error)),
            Err(recovery_error) => then(Err(recovery_error)),
        });
        latest.client.recover(&latest.locator, latest.sender, on_recovered);
    }

    /// Starts to bring the object to this machine.
    #[must_use]
    pub fn fetch(self: &Arc<Self>) -> Arc<Fetching> {
        let fetching = Arc::new(Fetching { object: self.locator.object, slot: ResultSlot::default() });
        let filled = fetching.clone();
        let then = Box::new(move |parts: Result<Parts, TaskError>| {
            filled.slot.fill(parts.map(Stored::Live));
        });
        let is_argument = false;
        self.bring(is_argument, then);
        fetching
    }

    /// Waits for the parts of the object. This thread's CPU is available to others meanwhile.
    ///
    /// # Errors
    /// Why the object is not available, or `TimedOut`.
    pub fn parts(self: &Arc<Self>, engine: &Arc<Engine>, deadline: Option<Instant>) -> Result<Parts, TaskError> {
        if let Some(parts) = self.parts_now() {
            return Ok(parts);
        }
        let fetching = self.fetch();
        let object: Arc<dyn Object> = fetching.clone();
        let deadline = deadline.map(|deadline| deadline.max(Instant::now() + PIN_WAIT_MIN));
        blocking::wait_ready(engine, &object, deadline)?;
        fetching.parts().unwrap_or_else(|| Err(super::cluster_port::disconnected()))
    }
}

impl Drop for RemoteObject {
    fn drop(&mut self) {
        if self.is_held() {
            self.client.release(&self.locator);
        }
    }
}

impl fmt::Debug for RemoteObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteObject")
            .field("locator", &self.locator)
            .field("held", &self.is_held())
            .finish_non_exhaustive()
    }
}

/// A request to read an object.
pub struct Fetching {
    object: ObjectId,
    slot: ResultSlot<Parts>,
}

impl Fetching {
    /// The parts of the object, once they are on this machine.
    #[must_use]
    pub fn parts(&self) -> Option<Result<Parts, TaskError>> {
        let outcome = self.slot.outcome()?;
        match outcome {
            Ok(Stored::Live(parts)) => Some(Ok(parts.clone())),
            Ok(_) => None,
            Err(error) => Some(Err(error.clone())),
        }
    }
}

impl Object for Fetching {
    fn id(&self) -> ObjectId {
        self.object
    }

    fn is_ready(&self) -> bool {
        self.slot.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.slot.outcome().and_then(|outcome| outcome.as_ref().err().cloned())
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.slot.register(waiter)
    }

    fn unregister(&self, key: WaiterKey) {
        self.slot.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        None
    }

    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }
}
