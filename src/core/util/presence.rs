//! `Presence`: an object with which an actor detects that a caller has ended.

use std::sync::Arc;

use actinic_actors::runtime::{context, slot::Stored};

use crate::{
    data::Data,
    object_ref::{ObjectCell, ObjectRef},
};

/// A pending object. It is filled when this value is dropped, and gets an error when this process ends.
#[derive(Default)]
pub(crate) struct Presence<T: Data + Default = ()> {
    cell: Option<Arc<ObjectCell<T>>>,
    /// The value with which the drop fills the object.
    pub(crate) last_words: T,
}

impl<T: Data + Default> Presence<T> {
    /// If this thread has no runtime, the presence has no object.
    pub(crate) fn new() -> Self {
        let put = context::with_thread(|thread| context::next_put(thread.engine()));
        let cell = put.ok().map(|(_, id)| ObjectCell::pending(id));
        Self { cell, last_words: T::default() }
    }

    pub(crate) fn object(&self) -> Option<ObjectRef<T>> {
        self.cell.clone().map(|cell| ObjectRef::of(cell))
    }
}

impl<T: Data + Default> Drop for Presence<T> {
    fn drop(&mut self) {
        if let Some(cell) = &self.cell {
            cell.fill(Ok(Stored::Live(self.last_words.clone())));
        }
    }
}
