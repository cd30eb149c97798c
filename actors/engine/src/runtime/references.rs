//! Object references that are passed between processes.
//!
//! An encoded value carries its references beside the bytes: [`OwnedRef`] on the side of the owner, [`BorrowedRef`] on the side of
//! a borrower. The core worker's reference counter decides how long their objects live. A
//! [`BorrowedRef`] keeps its object alive.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
};

use actinic_actors_base::error::TaskError;
use actinic_actors_wire::protocol::WireRef;
use parking_lot::Mutex;

use super::{
    cluster_port::{disconnected, ClusterPort},
    WireForm,
};
use crate::runtime::task::Object;

/// A value that is nested in an encoded value, but stays in this process.
pub struct LocalValue {
    pub type_name: &'static str,
    pub value: Arc<dyn Any + Send + Sync>,
}

/// A reference to an object of this process, beside the encoded value that contains it.
pub struct OwnedRef {
    pub object: Arc<dyn Object>,
    /// The typed reference of the public API.
    pub typed: Arc<dyn Any + Send + Sync>,
}

/// The [`OwnedRef::typed`] of a ready object that has only its encoded value. Each reader chooses the type.
pub struct Untyped;

/// Called with the value of an object, or its error.
pub type OnFetched = Box<dyn FnOnce(Result<WireForm, TaskError>) + Send>;

enum Fetch {
    NotRequested,
    UnderWay(Vec<OnFetched>),
    Done(Result<WireForm, TaskError>),
}

/// A reference to an object of another process.
pub struct BorrowedRef {
    wire: WireRef,
    core: Weak<dyn ClusterPort>,
    fetch: Mutex<Fetch>,
    looked: AtomicBool,
    /// Whether its value comes from a checkpoint.
    is_restored: AtomicBool,
}

impl BorrowedRef {
    pub fn port(&self) -> Option<Arc<dyn ClusterPort>> {
        self.core.upgrade()
    }

    /// Creates a received reference. Its core worker has registered it.
    pub fn new(wire: WireRef, core: Weak<dyn ClusterPort>) -> Arc<Self> {
        let looked = AtomicBool::new(false);
        let is_restored = AtomicBool::new(false);
        Arc::new(Self { wire, core, fetch: Mutex::new(Fetch::NotRequested), looked, is_restored })
    }

    /// Sets the value from a checkpoint, since the owner may be lost.
    pub fn restore(&self, value: WireForm) {
        self.is_restored.store(true, Ordering::Relaxed);
        self.fetched(Ok(value));
    }

    /// The value that [`BorrowedRef::restore`] has set, if any.
    pub fn restored(&self) -> Option<WireForm> {
        match &*self.fetch.lock() {
            Fetch::Done(Ok(value)) if self.is_restored.load(Ordering::Relaxed) => Some(value.clone()),
            _ => None,
        }
    }

    /// The object and its owner.
    #[must_use]
    pub fn wire(&self) -> WireRef {
        self.wire
    }

    /// Records a non-blocking check for the value, and returns whether it is the first. The caller of the first check requests the value.
    #[must_use]
    pub fn is_first_look(&self) -> bool {
        let has_looked = self.looked.swap(true, Ordering::AcqRel);
        !has_looked
    }

    /// The core worker of this process, while it is connected.
    #[must_use]
    pub fn core(&self) -> Option<Arc<dyn ClusterPort>> {
        self.core.upgrade()
    }

    /// Requests the value once, and passes it to `then`. If the value has already arrived, `then` is called at once.
    pub fn fetch(self: &Arc<Self>, then: OnFetched) {
        let mut fetch = self.fetch.lock();
        match &mut *fetch {
            Fetch::Done(outcome) => {
                let outcome = outcome.clone();
                drop(fetch);
                then(outcome);
            }
            Fetch::UnderWay(waiting) => waiting.push(then),
            Fetch::NotRequested => {
                *fetch = Fetch::UnderWay(vec![then]);
                drop(fetch);
                match self.core.upgrade() {
                    Some(core) => core.fetch(self),
                    None => self.fetched(Err(disconnected())),
                }
            }
        }
    }

    /// Records the value or its error, and passes it to the waiting callbacks.
    pub fn fetched(&self, outcome: Result<WireForm, TaskError>) {
        let before = std::mem::replace(&mut *self.fetch.lock(), Fetch::Done(outcome.clone()));
        if let Fetch::UnderWay(waiting) = before {
            for then in waiting {
                then(outcome.clone());
            }
        }
    }
}

impl Drop for BorrowedRef {
    fn drop(&mut self) {
        if let Some(core) = self.core.upgrade() {
            core.dropped(self.wire.id);
        }
    }
}
