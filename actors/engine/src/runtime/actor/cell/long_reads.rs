//! Reports a call on `&mut self` that waits for an `async` call on `&self`.
//!
//! The `&self` call may be waiting for the very change that the `&mut self` call would make, through a channel or a `Notify` in the
//! state. But it may just as well be waiting for a slow server. The runtime cannot tell which, so it does not fail either call. It
//! only explains the wait, and logs a long wait.

use std::{
    sync::{atomic::Ordering, Arc, LazyLock},
    time::{Duration, Instant},
};

use actinic_actors_base::log_rate::LogRateLimit;
use actinic_gcs::TaskId;

use super::{ActorCell, AnyActor};
use crate::runtime::task::Task;

/// The time between two checks. A wait is logged if two checks in a row find it.
const CHECK_EVERY: Duration = Duration::from_secs(5);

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

    /// Schedules a check for long reads, unless one is scheduled. Called when an `async` call on `&self` has started.
    pub(super) fn watch_reads(self: &Arc<Self>) {
        let was_watched = self.signals.has_watched_reads.swap(true, Ordering::SeqCst);
        if !was_watched {
            let is_logged = false;
            self.check_reads_later(None, is_logged);
        }
    }

    /// Schedules a check. `earlier` holds the two calls that the last check found, and `is_logged` tells whether their wait is in the log.
    fn check_reads_later(self: &Arc<Self>, earlier: Option<[TaskId; 2]>, is_logged: bool) {
        let actor = Arc::downgrade(self);
        self.engine.call_back_after(CHECK_EVERY, "the check for long reads", move |_| {
            if let Some(actor) = actor.upgrade() {
                actor.check_reads(earlier, is_logged);
            }
        });
    }

    fn check_reads(self: &Arc<Self>, earlier: Option<[TaskId; 2]>, is_logged: bool) {
        let blocked = self.find_blocked_write();
        let calls = blocked.as_ref().map(|blocked| [blocked.write.head().id, blocked.read.head().id]);
        let lasting = if calls == earlier { blocked } else { None };
        if !is_logged && let Some(blocked) = &lasting {
            self.log(blocked);
        }
        // The flag is reset before the running reads are checked, so that a read that starts now is not missed.
        self.signals.has_watched_reads.store(false, Ordering::SeqCst);
        if self.running.oldest_future().is_none() {
            return;
        }
        let was_watched = self.signals.has_watched_reads.swap(true, Ordering::SeqCst);
        if !was_watched {
            self.check_reads_later(calls, lasting.is_some());
        }
    }

    fn log(&self, blocked: &BlockedWrite) {
        static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(10, Duration::from_secs(10)));
        let Some(omitted) = LINES.on_event(Instant::now()) else { return };
        let text = format!("a call of {} has waited for over {CHECK_EVERY:?}: {blocked}", self.label());
        tracing::warn!(omitted, "{text}");
        // A worker has no `tracing` subscriber, but its error output appears at the driver.
        if !tracing::dispatcher::has_been_set() {
            eprintln!("actinic: {text}");
        }
    }
}
