//! Finds a call that waits for an `async` call of its actor, because one of the two takes `&mut self`.
//!
//! The `async` call may be waiting for the very change that the other call would make, through a channel or a `Notify` in the
//! state. But it may just as well be waiting for a slow server. The runtime cannot tell which, so it does not fail either call. It
//! only explains the wait, and reports a long one.

use std::sync::Arc;

use super::ActorCell;
use crate::runtime::task::{Change, Task};

/// The advice to the author of an actor, which ends the explanation of a wait.
pub(crate) const ADVICE: &str =
    "a method that waits for a change must keep a `Reply` instead, or the change must take `&self`";

/// A call on `&mut self`, and the `async` call on `&self` that keeps it waiting in the mailbox.
pub struct BlockedWrite {
    pub write: Arc<dyn Task>,
    pub read: Arc<dyn Task>,
}

impl std::fmt::Display for BlockedWrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let write = self.write.head().name();
        let read = self.read.head().name();
        write!(
            f,
            "`{write}` takes `&mut self`, so it starts only after the `async` call `{read}` has returned; {ADVICE}"
        )
    }
}

impl ActorCell {
    pub(super) fn find_blocked_write(&self) -> Option<BlockedWrite> {
        let write = self.inner.lock().core.blocked_exclusive().cloned()?;
        let read = self.running.oldest_future()?;
        Some(BlockedWrite { write, read })
    }

    /// A waiting call on `&self`, and the running `async` call on `&mut self`.
    pub(crate) fn find_blocked_read(&self) -> Option<(Arc<dyn Task>, Arc<dyn Task>)> {
        let write = self.running.oldest_future().filter(|call| call.change() != Change::None)?;
        let read = self.inner.lock().core.calls().find(|call| !call.method().exclusive).cloned()?;
        Some((read, write))
    }
}
