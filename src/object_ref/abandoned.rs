//! Notices that a caller has stopped awaiting a result, as at its own timeout. Other waits cost nothing for that.

use std::sync::Arc;

use actinic_actors::{runtime::task::Object, sorted::SortedMap};
use parking_lot::Mutex;

/// By the address of each watched object: whether an `await` of it was dropped.
static WATCHED: Mutex<SortedMap<usize, bool>> = Mutex::new(SortedMap::new());

fn address(object: &Arc<dyn Object>) -> usize {
    Arc::as_ptr(object).addr()
}

#[cold]
pub(super) fn on_dropped_wait(object: &Arc<dyn Object>) {
    if let Some(is_abandoned) = WATCHED.lock().get_mut(&address(object)) {
        *is_abandoned = true;
    }
}

/// The result of a call. An object has one watch at most.
pub(crate) struct ResultWatch(Arc<dyn Object>);

impl ResultWatch {
    pub(crate) fn new(object: Arc<dyn Object>) -> Self {
        WATCHED.lock().insert(address(&object), false);
        Self(object)
    }

    /// Whether the call has failed, or its caller has stopped awaiting it.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.0.error().is_some() || WATCHED.lock().get(&address(&self.0)) == Some(&true)
    }
}

impl Drop for ResultWatch {
    fn drop(&mut self) {
        WATCHED.lock().remove(&address(&self.0));
    }
}
