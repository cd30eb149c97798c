//! `Presence`: an object with which an actor detects that a caller has ended.

use std::sync::Arc;

use actinic_actors::runtime::{context, slot::Stored};

use crate::object_ref::{ObjectCell, ObjectRef};

/// A pending object. It is filled when this value is dropped, and gets an error when this process ends.
#[derive(Default)]
pub(crate) struct Presence(Option<Arc<ObjectCell<()>>>);

impl Presence {
    /// It has no object if this thread has no runtime.
    pub(crate) fn new() -> Self {
        Self(context::with_thread(|thread| context::next_put(&thread.node).1).ok().map(ObjectCell::pending))
    }

    pub(crate) fn object(&self) -> Option<ObjectRef<()>> {
        self.0.clone().map(|object| ObjectRef::of(object))
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.0.iter().for_each(|object| object.fill(Ok(Stored::Live(()))));
    }
}
