//! Threads that wait for room in a full mailbox. [`core`] decides which of these threads checks for room.

pub mod core;
pub mod excess;

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    thread::{self, Thread},
    time::{Duration, Instant},
};

use actinic_actors_base::error::TaskError;
use once_cell::race::OnceBox;
use parking_lot::{Mutex, MutexGuard};

use self::{
    core::{CallerQueueCore, Place},
    excess::ExcessCalls,
};
use crate::runtime::wait;

#[derive(Default)]
pub struct CallerQueue {
    /// Boxed, since few actors ever have a full mailbox.
    waiting: OnceBox<WaitingCallers>,
    /// A copy of the core's `has_precedence`. Each call to the actor reads this copy.
    has_precedence: AtomicBool,
}

#[derive(Default)]
struct WaitingCallers {
    core: Mutex<CallerQueueCore<Thread>>,
    excess: Arc<ExcessCalls>,
}

impl CallerQueue {
    /// Whether a new caller must wait, even if there is room.
    #[inline]
    pub fn has_precedence(&self) -> bool {
        self.has_precedence.load(Ordering::Relaxed)
    }

    /// Lets this thread wait until `look_for_room` returns `true`, or until the deadline.
    ///
    /// # Errors
    /// `Cancelled` if the task of this thread is interrupted.
    pub fn wait(&self, deadline: Option<Instant>, mut look_for_room: impl FnMut() -> bool) -> Result<(), TaskError> {
        let place = self.lock().enter(thread::current());
        let _waiting = Waiting { queue: self, place };
        loop {
            let left = match deadline {
                Some(deadline) => deadline.saturating_duration_since(Instant::now()),
                None => Duration::MAX,
            };
            if left.is_zero() {
                return Ok(());
            }
            let interval = self.lock().interval(place);
            thread::park_timeout(interval.min(left));
            if look_for_room() {
                return Ok(());
            }
            wait::check_interruption()?;
            self.change(|core| core.on_no_room(place));
        }
    }

    fn lock(&self) -> MutexGuard<'_, CallerQueueCore<Thread>> {
        self.waiting.get_or_init(Box::default).core.lock()
    }

    pub fn excess(&self) -> &Arc<ExcessCalls> {
        &self.waiting.get_or_init(Box::default).excess
    }

    fn change<R>(&self, change: impl FnOnce(&mut CallerQueueCore<Thread>) -> R) -> R {
        let mut core = self.lock();
        let result = change(&mut core);
        self.has_precedence.store(core.has_precedence(), Ordering::Relaxed);
        result
    }
}

/// Leaves the queue on drop, also after a panic.
struct Waiting<'a> {
    queue: &'a CallerQueue,
    place: Place,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let next = self.queue.change(|core| core.leave(self.place));
        if let Some(next) = next {
            next.unpark();
        }
    }
}
