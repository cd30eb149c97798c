//! `CallTimers`: the timer changes of a call that can still be undone.
//!
//! The timers that such a call sets count time from their start, but are *held* until the call has taken effect. Changes of timer names
//! apply when the call returns.

use actinic_gcs::ActorId;

use super::{names::NamedTimer, TimerHandle, TimerTable};
use crate::runtime::{context, task::TaskKind};

pub(super) struct NameChange {
    pub(super) name: (ActorId, Box<str>),
    /// `None` for a cancel.
    pub(super) timer: Option<NamedTimer>,
}

/// The timers and name changes of one call. Dropping it cancels the timers that are still held.
#[derive(Default)]
pub struct CallTimers {
    pub(super) held: Vec<TimerHandle>,
    pub(super) names: Vec<NameChange>,
}

impl CallTimers {
    /// Applies `change` to the `CallTimers` of the call that runs on this thread. `None` unless that call can be undone.
    pub(super) fn of_current_call<R>(change: impl FnOnce(&mut Self) -> R) -> Option<R> {
        let call = context::current_task()?;
        if !matches!(call.head().kind(), TaskKind::Method(_)) {
            return None;
        }
        let companion = call.local_actor()?.companion()?;
        let mut change = Some(change);
        let mut result = None;
        companion.with_timers_of(call.head().id, &mut |timers| {
            if let Some(change) = change.take() {
                result = Some(change(timers));
            }
        });
        result
    }

    /// Applies the name changes of a call that has returned. Returns whether any timer is held.
    pub fn on_returned(&mut self, table: &TimerTable) -> bool {
        for change in self.names.drain(..) {
            table.change_name(change);
        }
        !self.held.is_empty()
    }

    /// Releases the held timers, once the call has taken effect.
    pub fn release(mut self) {
        for timer in self.held.drain(..) {
            timer.release();
        }
    }
}

impl Drop for CallTimers {
    fn drop(&mut self) {
        for timer in &self.held {
            timer.cancel();
        }
    }
}
