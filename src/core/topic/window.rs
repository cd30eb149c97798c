//! Slows a publisher to the speed of its topics.
//!
//! A publication stays in the memory of its publisher until the topic has answered. So after each half of `WINDOW_BYTES`, a thread sends
//! the topic a *marker*, a call without an effect, and waits for its previous marker. A publisher that awaits its publications never waits
//! here. The wait is not for a publication, since a cancel of a waiting task also cancels the awaited call.

use std::{
    cell::Cell,
    sync::{Arc, Weak},
};

use actinic_actors::runtime::{blocking, task::Object};

/// The maximum size of the unanswered publications of a thread to one topic.
const WINDOW_BYTES: usize = 32 << 20;
/// The memory that a publication takes in addition to its message.
const OVERHEAD_BYTES: usize = 1 << 10;

thread_local! {
    static BYTES_SINCE_MARKER: Cell<usize> = const { Cell::new(0) };
    static MARKER: Cell<Option<Weak<dyn Object>>> = const { Cell::new(None) };
}

/// Waits until this thread may publish a message of this size.
pub(super) fn make_room(message_bytes: usize, send_marker: &dyn Fn() -> Arc<dyn Object>) {
    let bytes = BYTES_SINCE_MARKER.get() + message_bytes + OVERHEAD_BYTES;
    if bytes < WINDOW_BYTES / 2 {
        BYTES_SINCE_MARKER.set(bytes);
        return;
    }
    let marker = send_marker();
    // The distance between markers varies, so that they reach each of several topics that are used in turn.
    BYTES_SINCE_MARKER.set(marker.id().task.0 as usize % (WINDOW_BYTES / 8));
    let previous = MARKER.try_with(|kept| kept.replace(Some(Arc::downgrade(&marker))));
    if let Ok(Some(previous)) = previous
        && let Some(previous) = previous.upgrade()
    {
        // If the wait is interrupted, the message is published all the same.
        let _ = blocking::wait_here(&previous, None);
    }
}
