//! All timers of a process. A timer has one or two owners, and ends as soon as one of them ends.
//!
//! Invariant: no timer is dropped while the table is locked, since that drops its callback.

use std::{
    ops::RangeInclusive,
    sync::{atomic::Ordering, Arc},
};

use actinic_actors_base::{panics, sorted::SortedMap};
use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::ActorId;
use parking_lot::Mutex;

use super::{names::TimerNames, Timer, TimerHandle};
use crate::runtime::engine::Engine;

/// The owner of a timer. A local owner is identified by the address of its cell or handle, since an actor can return to a process with the
/// same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerOwner {
    /// An actor of another process, and the process with which it ends.
    Remote(ActorId, Option<ProcessId>),
    /// An actor of this process, or a handle to an entity.
    Local(usize),
    /// The latest run of an actor's constructor. A restart from a checkpoint does not run the constructor again.
    Constructor(usize),
    /// The present life of an actor, for the hook `started` and replayed calls.
    Life(usize),
}

/// An owner, and the address of the timer.
type TimerKey = (TimerOwner, usize);

fn keys_of(timer: &Timer) -> impl Iterator<Item = TimerKey> + '_ {
    let address = std::ptr::from_ref(timer).addr();
    let owners = [timer.set_by, Some(timer.target.owner)];
    owners.into_iter().flatten().map(move |owner| (owner, address))
}

fn owned_by(owner: TimerOwner) -> RangeInclusive<TimerKey> {
    (owner, 0)..=(owner, usize::MAX)
}

fn end_here(timer: Arc<Timer>) {
    timer.end();
    panics::contain_drop(timer);
}

#[derive(Default)]
pub struct TimerTable {
    timers: Mutex<SortedMap<TimerKey, Arc<Timer>>>,
    pub(super) names: Mutex<TimerNames>,
}

impl TimerTable {
    pub(super) fn insert(&self, timer: &Arc<Timer>) {
        self.timers.lock().extend(keys_of(timer).map(|key| (key, timer.clone())));
    }

    pub(super) fn remove(&self, timer: &Timer) {
        for key in keys_of(timer) {
            self.timers.lock().remove(&key);
        }
    }

    fn with_each<T>(&self, owner: TimerOwner, map: impl Fn(&Arc<Timer>) -> T) -> Vec<T> {
        self.timers.lock().range(owned_by(owner)).map(|(_, timer)| map(timer)).collect()
    }

    #[must_use]
    pub fn has(&self, owner: TimerOwner) -> bool {
        self.timers.lock().range(owned_by(owner)).next().is_some()
    }

    /// Whether `owner` has a timer that was not set by `start` (a constructor or a life).
    pub(crate) fn has_others_than(&self, owner: TimerOwner, start: TimerOwner) -> bool {
        self.timers.lock().range(owned_by(owner)).any(|(_, timer)| timer.set_by != Some(start))
    }

    /// Whether `owner` has a single timer that has not ticked and was not set by `start` (a constructor or a life).
    pub(crate) fn has_single_timer(&self, owner: TimerOwner, start: TimerOwner) -> bool {
        self.timers.lock().range(owned_by(owner)).any(|(_, timer)| {
            let waits = !timer.repeat && !timer.flags.busy.load(Ordering::Acquire);
            waits && timer.set_by != Some(start)
        })
    }

    pub fn of(&self, owner: TimerOwner) -> Vec<TimerHandle> {
        self.with_each(owner, |timer| TimerHandle(Arc::downgrade(timer)))
    }

    /// Finds the first remote actor with a timer, in the order of ids from `first_id` on. Returns the actor and its owning process.
    pub fn remote_from(&self, first_id: ActorId) -> Option<(ActorId, ProcessId)> {
        let first_key = (TimerOwner::Remote(first_id, None), 0);
        let timers = self.timers.lock();
        let ((owner, _), _) = timers.range(first_key..).next()?;
        match *owner {
            TimerOwner::Remote(actor, Some(process)) => Some((actor, process)),
            _ => None,
        }
    }

    /// Whether all timers of `owner` are paused, and none of their callbacks runs.
    pub(crate) fn are_paused(&self, owner: TimerOwner) -> bool {
        self.timers
            .lock()
            .range(owned_by(owner))
            .map(|(_, timer)| timer.calls.lock())
            .all(|calls| calls.is_paused() && calls.frame.is_some())
    }

    /// Removes `start`, a constructor or a life, as an owner of its timers, so that the timers outlast it. With `only_named`, this affects
    /// only named timers.
    pub(crate) fn disown(&self, start: TimerOwner, only_named: bool) {
        for timer in &self.with_each(start, Arc::clone) {
            if !only_named || timer.is_named.load(Ordering::Relaxed) {
                self.timers.lock().remove(&(start, Arc::as_ptr(timer).addr()));
            }
        }
    }

    /// Ends timers. This thread drops their callbacks.
    pub fn end(&self, owner: TimerOwner) {
        for timer in self.with_each(owner, Arc::clone) {
            end_here(timer);
        }
    }

    /// Ends timers. Worker threads drop their callbacks.
    pub fn end_on_workers(&self, owner: TimerOwner, engine: &Engine) {
        for timer in self.with_each(owner, Arc::clone) {
            timer.end();
            engine.call_back("timer", move |_| drop(timer));
        }
    }

    pub fn end_all(&self) {
        let timers = std::mem::take(&mut *self.timers.lock());
        for timer in timers.into_values() {
            end_here(timer);
        }
    }
}
