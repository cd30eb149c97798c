//! The timers that an actor sets for itself, and timers by name, which can be cancelled and set anew.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_actors::runtime::{
    actor::{ActorCell, AnyActor, TimerHandle},
    task::{Task, TaskState},
};
use actinic_gcs::ActorId;
use parking_lot::Mutex;

use super::ActorHandle;

/// As [`ActorHandle::timer`], within the actor. The timer needs no handle, since an accepted call may wait for it.
pub(super) fn start_own<A: Send + Sync + 'static>(
    cell: &Arc<ActorCell<A>>,
    period: Duration,
    repeat: bool,
    tick: impl Fn(&ActorHandle<A>) -> bool + Send + Sync + 'static,
) -> TimerHandle {
    let weak = Arc::downgrade(cell);
    let own_tick = move || {
        let Some(cell) = weak.upgrade() else { return false };
        let is_skipped = cell.is_taken_down() && cell.node().has_ended(&*cell);
        is_skipped || cell.run_own_tick(false, &|| ActorHandle::to(&cell, true).is_some_and(|own| tick(&own) && repeat))
    };
    cell.clone().start_timer(period, repeat, Box::new(own_tick))
}

/// The latest call of a named timer.
#[derive(Default)]
pub(crate) struct LatestCall {
    is_cancelled: bool,
    call: Option<Weak<dyn Task>>,
}

impl LatestCall {
    /// Whether the timer has no call without an answer.
    pub(crate) fn is_done(latest: &Mutex<Self>) -> bool {
        let call = latest.lock().call.as_ref().and_then(Weak::upgrade);
        call.is_none_or(|call| call.head().state() == TaskState::Done)
    }

    /// The timer has made a call.
    pub(crate) fn set(latest: &Mutex<Self>, call: &Arc<dyn Task>) {
        let mut latest = latest.lock();
        latest.call = Some(Arc::downgrade(call));
        if latest.is_cancelled {
            drop(latest);
            withdraw(call);
        }
    }
}

/// Cancels a call unless it has started. An `async` method that sets its own timer anew must go on.
fn withdraw(call: &Arc<dyn Task>) {
    if call.head().end_unstarted() {
        call.fail(call.head().cancelled_error());
    }
}

struct NamedTimer {
    timer: TimerHandle,
    latest: Arc<Mutex<LatestCall>>,
}

impl NamedTimer {
    fn waiting_call(&self) -> Option<Arc<dyn Task>> {
        let call = self.latest.lock().call.as_ref()?.upgrade()?;
        (call.head().state() != TaskState::Done).then_some(call)
    }

    /// Returns whether the timer would still have had an effect.
    fn cancel(self) -> bool {
        let was_set = !self.timer.has_ended();
        self.latest.lock().is_cancelled = true;
        self.timer.cancel();
        let call = self.waiting_call().filter(|call| !call.head().has_begun());
        call.iter().for_each(withdraw);
        was_set || call.is_some()
    }
}

#[derive(Default)]
struct Table {
    timers: HashMap<(ActorId, Box<str>), NamedTimer>,
    /// The length at which ended timers are removed.
    prune_at: usize,
}

/// The named timers that this process has set.
#[derive(Default)]
pub(crate) struct NamedTimers(Mutex<Table>);

impl NamedTimers {
    /// Adds a timer, and cancels the former one with its name.
    pub(crate) fn insert(&self, actor: ActorId, name: &str, timer: TimerHandle, latest: Arc<Mutex<LatestCall>>) {
        const PRUNE_MIN: usize = 64;
        timer.mark_named();
        let mut table = self.0.lock();
        if table.timers.len() >= table.prune_at {
            let has_call =
                |named: &NamedTimer| named.latest.lock().call.as_ref().is_some_and(|call| call.strong_count() > 0);
            table.timers.retain(|_, named| !named.timer.has_ended() || has_call(named));
            table.prune_at = PRUNE_MIN.max(2 * table.timers.len());
        }
        let former = table.timers.insert((actor, name.into()), NamedTimer { timer, latest });
        drop(table);
        former.map(NamedTimer::cancel);
    }

    /// Returns whether there was a timer to cancel.
    pub(crate) fn cancel(&self, actor: ActorId, name: &str) -> bool {
        let timer = self.0.lock().timers.remove(&(actor, name.into()));
        timer.is_some_and(NamedTimer::cancel)
    }
}
