//! The calls of a repeating timer. The timer skips its ticks while one of these calls waits.

use std::{
    cell::{Cell, RefCell},
    sync::Weak,
};

use actinic_gcs::{ActorId, TaskId};

use super::{Tick, TimerTarget};
use crate::runtime::task::{Task, TaskState};

thread_local! {
    /// The timer that has last ticked on this thread.
    static TICKING: Cell<TaskId> = const { Cell::new(TaskId(0)) };
/// The calls that the current tick has made.
    static MADE: RefCell<OpenCalls> = RefCell::default();
}

/// Records a new call to `actor`, if `parent` is the timer that ticks on this thread.
#[inline]
pub fn on_call(parent: TaskId, actor: ActorId, call: impl FnOnce() -> Weak<dyn Task>) {
    if TICKING.get() == parent {
        add(actor, call());
    }
}

#[cold]
fn add(actor: ActorId, call: Weak<dyn Task>) {
    MADE.with_borrow_mut(|made| made.0.push((actor, call)));
}

#[derive(Default)]
pub(super) struct OpenCalls(Vec<(ActorId, Weak<dyn Task>)>);

impl OpenCalls {
    /// Runs a tick, and records the calls that it makes. Returns whether the timer goes on.
    pub(super) fn record(&mut self, timer: TaskId, tick: &Tick) -> bool {
        TICKING.set(timer);
        // An earlier tick that panicked may have left calls in `MADE`.
        MADE.take();
        let goes_on = tick();
        let Self(made) = MADE.take();
        self.0.extend(made);
        goes_on
    }

    /// Whether a call of an earlier tick still waits. The mailbox of a remote actor is not visible, so each unanswered call to such an
    /// actor counts as waiting, unless the next call could run beside it.
    pub(super) fn has_waiting(&mut self, target: &TimerTarget) -> bool {
        self.0.retain(|(actor, call)| is_open(call, target) && (target.has_id)(*actor));
        let concurrency = target.remote_concurrency.unwrap_or(1).max(1);
        if self.0.len() >= concurrency {
            return true;
        }
        self.0.iter().filter_map(|(_, call)| call.upgrade()).any(|call| !call.is_async())
    }
}

/// Whether a call waits or, if its actor is in another process, has no answer.
fn is_open(call: &Weak<dyn Task>, target: &TimerTarget) -> bool {
    let Some(call) = call.upgrade() else { return false };
    match call.head().state() {
        TaskState::Done => false,
        TaskState::Waiting | TaskState::Queued if !call.head().is_inflight() => true,
        _ => target.remote_concurrency.is_some(),
    }
}
