//! The names of timers. A name outlasts its timer while the timer's call waits, so that a cancel can withdraw that call.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use actinic_gcs::ActorId;
use parking_lot::Mutex;

use super::{TimerHandle, TimerTable};
use crate::runtime::task::{Task, TaskState};

/// The latest call of a named timer.
#[derive(Default)]
pub struct LatestCall {
    is_cancelled: bool,
    call: Option<Weak<dyn Task>>,
}

impl LatestCall {
    /// Whether the timer's latest call, if any, has been answered.
    pub fn is_done(latest: &Mutex<Self>) -> bool {
        let call = latest.lock().call.as_ref().and_then(Weak::upgrade);
        call.is_none_or(|call| call.head().state() == TaskState::Done)
    }

    /// Records a new call of the timer. Withdraws the call if the timer is cancelled.
    pub fn set(latest: &Mutex<Self>, call: &Arc<dyn Task>) {
        let mut latest = latest.lock();
        latest.call = Some(Arc::downgrade(call));
        if latest.is_cancelled {
            drop(latest);
            withdraw(call);
        }
    }
}

/// Cancels a call unless it has started. A started call must continue: it may be an `async` method that sets its own timer again.
fn withdraw(call: &Arc<dyn Task>) {
    if call.head().end_unstarted() {
        call.fail(call.head().cancelled_error());
    }
}

pub(super) struct NamedTimer {
    timer: TimerHandle,
    latest: Arc<Mutex<LatestCall>>,
}

impl NamedTimer {
    fn waiting_call(&self) -> Option<Arc<dyn Task>> {
        let call = self.latest.lock().call.as_ref().and_then(Weak::upgrade)?;
        if call.head().state() == TaskState::Done {
            return None;
        }
        Some(call)
    }

    /// Whether the timer's latest call still exists.
    fn has_call(&self) -> bool {
        self.latest.lock().call.as_ref().is_some_and(|call| call.strong_count() > 0)
    }

    /// Ends the timer and withdraws its waiting call. Returns whether the timer would still have had an effect.
    fn cancel(self) -> bool {
        let was_set = !self.timer.has_ended();
        self.latest.lock().is_cancelled = true;
        self.timer.cancel();
        let call = self.waiting_call().filter(|call| !call.head().has_begun());
        if let Some(call) = &call {
            withdraw(call);
        }
        was_set || call.is_some()
    }
}

#[derive(Default)]
pub(super) struct TimerNames {
    timers: HashMap<(ActorId, Box<str>), NamedTimer>,
    /// The length of `timers` at which the ended timers are removed.
    prune_at: usize,
}

impl TimerTable {
    /// Names a timer, and cancels the earlier timer of the same name.
    pub fn name(&self, actor: ActorId, name: &str, timer: TimerHandle, latest: Arc<Mutex<LatestCall>>) {
        timer.mark_named();
        self.replace((actor, name.into()), Some(NamedTimer { timer, latest }));
    }

    /// Cancels the timer with this name. Returns whether there was a timer to cancel.
    pub fn cancel(&self, actor: ActorId, name: &str) -> bool {
        self.replace((actor, name.into()), None)
    }

    /// Returns whether the name had a timer.
    fn replace(&self, name: (ActorId, Box<str>), timer: Option<NamedTimer>) -> bool {
        const PRUNE_MIN: usize = 64;
        let mut table = self.names.lock();
        if table.timers.len() >= table.prune_at {
            table.timers.retain(|_, named| !named.timer.has_ended() || named.has_call());
            table.prune_at = PRUNE_MIN.max(2 * table.timers.len());
        }
        let former = match timer {
            Some(timer) => table.timers.insert(name, timer),
            None => table.timers.remove(&name),
        };
        drop(table);
        match former {
            Some(former) => former.cancel(),
            None => false,
        }
    }
}
