//! Detects that a caller has stopped awaiting a result, as after its own timeout. Other waits are not slowed down by the detection.

use std::sync::Arc;

use actinic_actors::{runtime::task::Object, sorted::SortedMap};
use parking_lot::Mutex;

use crate::TaskError;

/// Maps the address of each watched object to whether an `await` of that object was dropped.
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

/// Watches the result of a call. An object has at most one watch.
pub(crate) struct ResultWatch(Arc<dyn Object>);

impl ResultWatch {
    pub(crate) fn new(object: Arc<dyn Object>) -> Self {
        WATCHED.lock().insert(address(&object), false);
        Self(object)
    }

    /// The error of the call, once the caller has read that error.
    pub(crate) fn read_error(&self) -> Option<TaskError> {
        self.0.peek_error().filter(|error| !error.is_unread())
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.0.is_ready() && self.0.peek_error().is_none()
    }

    /// Whether the caller has seen the call fail, or has stopped awaiting it.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.read_error().is_some() || self.is_abandoned()
    }

    fn is_abandoned(&self) -> bool {
        WATCHED.lock().get(&address(&self.0)) == Some(&true)
    }
}

impl Drop for ResultWatch {
    fn drop(&mut self) {
        WATCHED.lock().remove(&address(&self.0));
    }
}
