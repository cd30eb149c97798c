//! Stores the references that are nested in the arguments of a recipe.
//!
//! The object of such a reference is treated like an argument: it is computed again if it can be, and kept otherwise.
//!
//! Invariant: a recipe keeps no actor alive through such a reference. So it keeps neither handles nor objects that contain references.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use actinic_actors_base::{data::codec::AnyRef, error::TaskError};
use actinic_actors_engine::runtime::{
    references::{OwnedRef, Untyped},
    slot::{Waiter, WaiterKey},
    task::{Object, Task},
    WireForm,
};
use actinic_gcs::ObjectId;

use super::inheritance::Inheritance;
use crate::core_worker::{
    fingerprints::refs_of,
    ports::{HandleRef, SharedActor},
};

enum WeakRef {
    /// A reference to an object of this process.
    Owned(Weak<dyn Object>),
    Handle(Weak<dyn SharedActor>),
    Other(Weak<dyn Any + Send + Sync>),
}

impl WeakRef {
    fn of(reference: &AnyRef) -> Self {
        let any: &(dyn Any + Send + Sync) = &**reference;
        if let Some(owned) = any.downcast_ref::<OwnedRef>() {
            Self::Owned(Arc::downgrade(&owned.object))
        } else if let Some(HandleRef(actor)) = any.downcast_ref() {
            Self::Handle(Arc::downgrade(actor))
        } else {
            Self::Other(Arc::downgrade(reference))
        }
    }

    /// `None` if the object was freed.
    fn upgrade(&self) -> Option<AnyRef> {
        match self {
            Self::Owned(object) => {
                let object = object.upgrade()?;
                let typed = object.clone().typed_ref()?;
                Some(Arc::new(OwnedRef { object, typed }))
            }
            Self::Handle(actor) => {
                let actor = actor.upgrade()?;
                Some(Arc::new(HandleRef(actor)))
            }
            Self::Other(reference) => reference.upgrade(),
        }
    }
}

pub(super) struct KeptObject {
    pub(super) object: Arc<dyn Object>,
    pub(super) size_bytes: u64,
    pub(super) is_large: bool,
}

impl KeptObject {
    /// `None` if this process lacks the value, or if the value contains references.
    fn of(object: &Arc<dyn Object>, inheritance: &Inheritance) -> Option<Self> {
        let outcome = object.encoded().or_else(|| inheritance.value(object.id()))?;
        let value = outcome.ok()?;
        let contains_refs = refs_of(&[&value]).next().is_some();
        if contains_refs {
            return None;
        }
        let size_bytes = match &value {
            WireForm::Inline(parts) => {
                let buffer_bytes: u64 = parts.buffers.iter().map(|buffer| buffer.len() as u64).sum();
                buffer_bytes + parts.meta.len() as u64
            }
            WireForm::Remote(remote) => remote.size_bytes(),
        };
        let is_large = matches!(value, WireForm::Remote(_));
        Some(Self { object: object.clone(), size_bytes, is_large })
    }
}

pub(super) struct InnerRef {
    weak: WeakRef,
    pub(super) kept: Option<KeptObject>,
    /// The id of the object, if the object is among the inputs of the recipe.
    pub(super) computed: Option<ObjectId>,
}

impl InnerRef {
    pub(super) fn weak(reference: &AnyRef) -> Self {
        Self { weak: WeakRef::of(reference), kept: None, computed: None }
    }

    /// Keeps the object, if this process has its value. This can run user code.
    pub(super) fn keeping(reference: &AnyRef, inheritance: &Inheritance) -> Self {
        let kept = reference.downcast_ref::<OwnedRef>().and_then(|owned| KeptObject::of(&owned.object, inheritance));
        Self { kept, ..Self::weak(reference) }
    }

    /// `None` if the object was freed, and is not among the recovered `inputs`.
    pub(super) fn upgrade(&self, inputs: &[(ObjectId, WireForm)]) -> Option<AnyRef> {
        if let Some(reference) = self.weak.upgrade() {
            return Some(reference);
        }
        let computed = self.computed?;
        let (id, value) = inputs.iter().find(|(input, _)| *input == computed)?;
        let object = Arc::new(Recovered { id: *id, value: value.clone() });
        Some(Arc::new(OwnedRef { object, typed: Arc::new(Untyped) }))
    }
}

/// A freed object that was computed again.
struct Recovered {
    id: ObjectId,
    value: WireForm,
}

impl Object for Recovered {
    fn id(&self) -> ObjectId {
        self.id
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn error(&self) -> Option<TaskError> {
        None
    }

    fn register(&self, _waiter: Waiter) -> Option<WaiterKey> {
        None
    }

    fn unregister(&self, _key: WaiterKey) {}

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        None
    }

    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        Some(Ok(self.value.clone()))
    }

    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new(Untyped))
    }
}
