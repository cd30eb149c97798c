//! Calls that an actor accepts although it is ending, or refuses although it will restart.
//!
//! An accepted call may wait for a timer that its actor has set. So the actor's own timers continue while the actor ends. The calls
//! that they make during that time are *late*.
//!
//! Invariant: an ending actor gets a tick only while it runs a call that is not late. So the actor's timers cannot keep it alive.

use actinic_actors_base::error::TaskError;
use actinic_gcs::TaskId;

use super::{ActorCell, AnyActor, Call};
use crate::runtime::{context, task::TaskKind};

/// A tick of one of the actor's own timers.
struct RunningTick {
    timer: TaskId,
    /// Whether the actor was ending when the tick began.
    was_ending: bool,
}

#[derive(Default)]
pub(super) struct Admission {
    ticking: Vec<RunningTick>,
    /// The late calls that might still be waiting or running.
    late: Vec<TaskId>,
    /// A refused method, and the error that its calls get until the next life.
    pub(super) refused: Option<(&'static str, TaskError)>,
}

impl Admission {
    /// Whether no tick runs, and no call is late or refused.
    pub(super) fn is_plain(&self) -> bool {
        self.ticking.is_empty() && self.late.is_empty() && self.refused.is_none()
    }

    /// Returns whether the call is late, in which case even a closed mailbox accepts it. Records a late call, and also any call that a
    /// late call makes.
    ///
    /// # Errors
    /// If the call's method is refused.
    pub(super) fn on_call(&mut self, call: &dyn Call, is_held: bool) -> Result<bool, TaskError> {
        if let Some((method, error)) = &self.refused
            && *method == call.method().name
        {
            return Err(error.clone());
        }
        let head = call.head();
        let is_late = self.ticking.iter().any(|tick| {
            let is_ending = tick.was_ending || !is_held;
            tick.timer == head.parent && is_ending
        });
        if is_late || self.late.contains(&head.parent) {
            self.late.push(head.id);
        }
        Ok(is_late)
    }
}

/// Ends a tick, also after a panic.
struct TickGuard<'a> {
    cell: &'a ActorCell,
    timer: TaskId,
}

impl Drop for TickGuard<'_> {
    fn drop(&mut self) {
        let mut inner = self.cell.inner.lock();
        inner.life_end().admission.ticking.retain(|tick| tick.timer != self.timer);
    }
}

impl ActorCell {
    /// Whether this thread runs the actor's constructor, one of its methods, or one of its own timers.
    #[must_use]
    pub fn runs_here(&self) -> bool {
        if let Some(task) = context::current_task() {
            return matches!(task.head().kind(), TaskKind::Method(id) | TaskKind::Creation(id) if id == self.id());
        }
        let current = context::current_id(&self.engine);
        let inner = self.inner.lock();
        let Some(life_end) = &inner.life_end else { return false };
        life_end.admission.ticking.iter().any(|tick| tick.timer == current)
    }

    /// Begins a tick, which lasts until the returned guard is dropped. `None` if the tick must be skipped.
    pub(super) fn begin_own_tick(&self, must_end: bool) -> Option<impl Sized + '_> {
        let timer = context::current_id(&self.engine);
        let mut inner = self.inner.lock();
        let is_ending = must_end || !inner.core.is_held();
        let has_waiting = inner.core.pending() > 0;
        let admission = &mut inner.life_end().admission;
        if is_ending {
            let running = self.running.ids();
            if !has_waiting {
                admission.late.retain(|call| running.contains(call));
            }
            let runs_ordinary_call = running.iter().any(|call| !admission.late.contains(call));
            if !runs_ordinary_call {
                return None;
            }
        } else if !has_waiting {
            admission.late.clear();
        }
        admission.ticking.push(RunningTick { timer, was_ending: is_ending });
        Some(TickGuard { cell: self, timer })
    }

    /// Fails the waiting calls of a method, and all further calls of it until the next life. Call this only while no call is running.
    pub fn refuse_until_restart(&self, method: &'static str, error: &TaskError) {
        let mut inner = self.inner.lock();
        inner.life_end().admission.refused = Some((method, error.clone()));
        let calls = inner.core.remove_ended(|call| call.method().name == method);
        for call in &calls {
            super::post::list(call);
        }
        drop(inner);
        for call in &calls {
            call.fail(error.clone());
        }
    }
}
