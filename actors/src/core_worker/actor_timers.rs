//! Timers of this process for actors in other ones.
//!
//! They belong to the process and not to a handle: a timer runs as long as a handle exists in any process, and ends with its actor.

use std::{
    cell::RefCell,
    ops::RangeInclusive,
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::{actor_client::RemoteActor, CoreWorker};
use crate::{
    panics::Panic,
    protocol::{ActorStatus, ProcessId},
    runtime::{
        actor::{
            timer::{Tick, Timed, Timers},
            TimerHandle,
        },
        context,
        task::{Task, TaskState},
    },
};

/// The calls that the callback of a timer makes to its actor.
struct CallsOfTick {
    actor: ActorId,
    /// The id under which the callback runs.
    caller: TaskId,
    calls: Vec<Weak<dyn Task>>,
}

thread_local! {
    /// Those of the callback on this thread. They stay after a panic, until the next callback.
    static CALLS: RefCell<Option<CallsOfTick>> = const { RefCell::new(None) };
}

/// The task or thread `caller` calls an actor.
#[inline]
pub fn on_call(actor: ActorId, caller: TaskId, call: impl FnOnce() -> Weak<dyn Task>) {
    let _ = CALLS.try_with(|calls| {
        let mut calls = calls.borrow_mut();
        if let Some(of_tick) = calls.as_mut().filter(|of_tick| (of_tick.actor, of_tick.caller) == (actor, caller)) {
            of_tick.calls.push(call());
        }
    });
}

/// A tick that is skipped while an earlier call probably waits. The mailbox is in another process, so a call without an answer counts
/// as waiting. Of `async` methods on `&self`, `concurrency` calls count as running.
#[must_use]
pub fn skipping(actor: ActorId, concurrency: usize, tick: Tick) -> Tick {
    let unanswered: Mutex<Vec<Weak<dyn Task>>> = Mutex::default();
    Box::new(move || {
        // Dropped without the lock, since a call can hold values of the user.
        let before = std::mem::take(&mut *unanswered.lock());
        let mut before: Vec<Arc<dyn Task>> = before.iter().filter_map(Weak::upgrade).collect();
        before.retain(|call| call.head().state() != TaskState::Done);
        *unanswered.lock() = before.iter().map(Arc::downgrade).collect();
        if before.len() >= concurrency.max(1) || before.iter().any(|call| !call.is_async()) {
            return true;
        }
        drop(before);
        let Ok(caller) = context::with_thread(|thread| context::current_id(&thread.node)) else { return true };
        CALLS.set(Some(CallsOfTick { actor, caller, calls: Vec::new() }));
        let goes_on = tick();
        unanswered.lock().extend(CALLS.take().into_iter().flat_map(|of_tick| of_tick.calls));
        goes_on
    })
}

/// The timers of this process, by actor.
#[derive(Default)]
pub(super) struct ActorTimers {
    by_actor: Mutex<FxHashMap<ActorId, Arc<TimedActor>>>,
}

struct TimedActor {
    id: ActorId,
    owner: ProcessId,
    core: Weak<CoreWorker>,
    timers: Arc<Timers>,
    /// The last known status. It is updated even if this process has no handle.
    place: Mutex<ActorStatus>,
}

impl ActorTimers {
    fn find_or_insert(&self, actor: &RemoteActor, core: &Arc<CoreWorker>) -> Arc<TimedActor> {
        let new = || {
            Arc::new(TimedActor {
                id: actor.id(),
                owner: actor.owner(),
                core: Arc::downgrade(core),
                timers: Arc::default(),
                place: Mutex::new(actor.place()),
            })
        };
        self.by_actor.lock().entry(actor.id()).or_insert_with(new).clone()
    }

    /// The status of an actor has changed.
    pub(super) fn on_status(&self, actor: ActorId, place: ActorStatus) {
        if let Some(timed) = self.by_actor.lock().get(&actor) {
            *timed.place.lock() = place;
        }
    }

    /// Whether this process has had a timer for the actor, which is not dead.
    pub(super) fn has(&self, actor: ActorId) -> bool {
        self.by_actor.lock().contains_key(&actor)
    }

    /// Whether a timer for the actor runs.
    pub(super) fn runs_for(&self, actor: ActorId) -> bool {
        self.by_actor.lock().get(&actor).is_some_and(|timed| !timed.timers.is_empty())
    }

    pub(super) fn ids(&self) -> Vec<ActorId> {
        self.by_actor.lock().keys().copied().collect()
    }

    /// The actors with their owners.
    pub(super) fn owners(&self) -> Vec<(ActorId, ProcessId)> {
        self.by_actor.lock().values().map(|timed| (timed.id, timed.owner)).collect()
    }

    /// Whether a timer runs, which needs this process.
    pub(super) fn is_needed(&self) -> bool {
        self.by_actor.lock().values().any(|timed| !timed.timers.is_empty())
    }
}

impl Timed for TimedActor {
    fn is_dead(&self) -> bool {
        matches!(&*self.place.lock(), ActorStatus::Dead { .. })
    }

    fn latest_call(&self) -> u64 {
        0
    }

    /// [`skipping`] keeps track of the calls. To search for them among all calls of this process would take long.
    fn has_waiting(&self, _caller: TaskId, _places: &RangeInclusive<u64>) -> bool {
        false
    }

    fn callback_panicked(self: Arc<Self>, panic: &Panic) {
        tracing::warn!(actor = %self.id, at = %panic.location, message = %panic.message, "the callback of a timer panicked");
        let place = self.place.lock().clone();
        if let (Some(core), ActorStatus::Alive { process, .. }) = (self.core.upgrade(), place) {
            let reason = format!("the callback of a timer panicked at {}: {}", panic.location, panic.message);
            core.restart_at(process, self.id, reason);
        }
    }
}

impl CoreWorker {
    /// Starts a timer for a remote actor: `tick` is called after a period, and repeatedly if that is set.
    pub(super) fn start_timer(
        self: &Arc<Self>,
        actor: &Arc<RemoteActor>,
        when: (Duration, bool),
        tick: Tick,
    ) -> TimerHandle {
        let timed = self.actors.timers.find_or_insert(actor, self);
        let tick = if when.1 { skipping(actor.id(), actor.wire().max_concurrency, tick) } else { tick };
        let weak: Weak<dyn Timed> = Arc::downgrade(&timed) as Weak<dyn Timed>;
        let handle = actor.engine().map_or_else(TimerHandle::ended, |node| timed.timers.start(&node, weak, when, tick));
        if actor.is_ended() {
            // Checked after the insertion, since the actor's death ends only the timers that it finds.
            self.end_timers(actor.id());
        }
        handle
    }

    /// The actor is dead. Callbacks are dropped on a worker thread, since their drops are user code.
    pub(super) fn end_timers(&self, actor: ActorId) {
        let timed = self.actors.timers.by_actor.lock().remove(&actor);
        let ended = timed.map(|timed| timed.timers.end_all()).filter(|ended| !ended.is_empty());
        if let (Some(ended), Some(node)) = (ended, self.engine()) {
            node.call_back("timer", move |_| drop(ended));
        }
    }
}
