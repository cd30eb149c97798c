//! Waits for the end of an actor, when a new actor needs its name.
//!
//! An actor ends in several steps, on several threads, and under load these steps take a while. So a caller that has killed the actor or
//! dropped the last handle waits until the actor has ended. A time limit applies only to user code: calls and the constructor.

use std::{
    cell::Cell,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{options::ActorOptions, reply};
use actinic_gcs::ActorId;

use super::{mailbox::ActorPhase, user_actor::Sync, AnyActor};
use crate::runtime::{
    blocking,
    engine::Engine,
    shutdown,
    task::{TaskKind, TaskState},
    task_registry,
};

/// The longest wait for an actor that has no handle, but still runs calls or its constructor.
const CALLS_MAX: Duration = Duration::from_secs(1);
/// The longest wait for a stopped actor that still runs calls. One of these calls may be the waiter itself.
const STOPPED_MAX: Duration = Duration::from_secs(10);
/// The longest wait if all calls are answered. User code may still run: the drop of their arguments, or a checkpoint.
const ANSWERED_MAX: Duration = Duration::from_secs(60);
/// The longest wait for the drop of an actor's state.
const DROP_MAX: Duration = Duration::from_secs(10);
/// The part of `DROP_MAX` during which a task keeps its CPU. Lending the CPU would start other tasks that wait for the same name.
const DROP_BRIEF: Duration = Duration::from_millis(100);

thread_local! {
    static DROPPING: Cell<Option<ActorId>> = const { Cell::new(None) };
    /// Whether the actor in `DROPPING` is the activation of an entity.
    static HAS_SUCCESSOR: Cell<bool> = const { Cell::new(false) };
}

/// Runs `drop_state`, which must not panic. `has_successor` tells whether another actor may be waiting for the end of `actor`.
pub(super) fn dropping(actor: ActorId, has_successor: bool, drop_state: impl FnOnce()) {
    let outer_actor = DROPPING.replace(Some(actor));
    let outer_has_successor = HAS_SUCCESSOR.replace(has_successor);
    drop_state();
    DROPPING.set(outer_actor);
    HAS_SUCCESSOR.set(outer_has_successor);
}

/// The time limit of a wait for an object on this thread. It corresponds to Orleans' `DeactivationTimeout`.
///
/// The limit applies only while the thread ends an activation of an entity. Entities that end together, in the same process or not, may
/// wait for each other's next activations.
pub(in crate::runtime) fn wait_max() -> Option<Duration> {
    HAS_SUCCESSOR.get().then_some(DROP_MAX)
}

/// The entity activation for which this thread is running the hook `stopping`.
pub(in crate::runtime) fn ending_activation() -> Option<ActorId> {
    if HAS_SUCCESSOR.get() {
        DROPPING.get()
    } else {
        None
    }
}

/// Whether this thread is dropping the state of `actor`. If so, the thread must not wait for the end of that actor.
#[must_use]
pub fn is_dropping_here(actor: ActorId) -> bool {
    DROPPING.get() == Some(actor)
}

/// The actor for which this thread is dropping the state.
#[must_use]
pub fn dropping_here() -> Option<ActorId> {
    DROPPING.get()
}

impl Engine {
    /// Waits until the former actor with this name has dropped its state. Its `Drop` may save what the next constructor loads.
    pub(super) fn wait_for_predecessor(self: &Arc<Self>, options: &ActorOptions) {
        let Some(name) = &options.name else { return };
        let namespace = options.namespace.as_deref().unwrap_or(&self.config.namespace);
        self.wait_for_drop(|| !self.actors.is_dropping(namespace, name));
    }

    /// Waits until `is_dropped` holds. The wait has a time limit, since `Drop` is user code.
    pub fn wait_for_drop(self: &Arc<Self>, is_dropped: impl Fn() -> bool) {
        if shutdown::wait_until(blocking::deadline_after(DROP_BRIEF), &is_dropped) {
            return;
        }
        let can_stop_waiting = || self.is_down() || is_dropped();
        blocking::blocked(self, || shutdown::wait_until(blocking::deadline_after(DROP_MAX), can_stop_waiting));
    }

    /// Whether an actor has ended or will, whatever its handles do. After a crash, this waits for the decision of the supervisor.
    #[must_use]
    pub fn has_ended(&self, actor: &dyn AnyActor) -> bool {
        if actor.is_ending() {
            return true;
        }
        if !matches!(actor.phase(), ActorPhase::Crashed | ActorPhase::Dead) {
            return false;
        }
        // The supervisor removes an actor before a worker thread marks it as dead.
        let Some(address) = self.actors.address(actor.id()) else { return self.actors.get(actor.id()).is_none() };
        // A simulation runs the supervisor on this thread.
        if self.threads.are_simulated {
            return false;
        }
        let (reply, decided) = reply::channel();
        address.do_send(Sync(reply));
        // This wait is short, since neither the thread of the `UserActor` nor the thread of the supervisor runs user code.
        let _ = decided.recv();
        self.actors.address(actor.id()).is_none()
    }

    /// Waits until `actor` has ended and its name is free. Returns `false` if the actor stays alive because it has a handle or a long call.
    #[must_use]
    pub fn wait_for_end(self: &Arc<Self>, actor: &dyn AnyActor) -> bool {
        if !self.has_ended(actor) && self.must_give_up(actor, Duration::ZERO) {
            return false;
        }
        let began = Instant::now();
        let is_present = false;
        blocking::blocked(self, || {
            while !self.actors.wait_until(actor.id(), is_present, CALLS_MAX) {
                if self.is_down() || self.must_give_up(actor, began.elapsed()) {
                    return false;
                }
            }
            true
        })
    }

    /// Whether to give up the wait for the end of `actor` after the time `waited`.
    fn must_give_up(&self, actor: &dyn AnyActor, waited: Duration) -> bool {
        if actor.is_ending() {
            waited >= STOPPED_MAX && !actor.is_taken_down() && self.is_still_busy(actor, waited)
        } else {
            actor.is_held() || self.is_still_busy(actor, waited)
        }
    }

    /// Whether the user code of `actor` has outlasted its limit after the time `waited`.
    fn is_still_busy(&self, actor: &dyn AnyActor, waited: Duration) -> bool {
        waited >= ANSWERED_MAX || (waited >= CALLS_MAX && self.has_unfinished_calls(actor.id()))
    }

    /// Whether the constructor or any call of `actor` has no result yet.
    pub(in crate::runtime) fn has_unfinished_calls(&self, actor: ActorId) -> bool {
        task_registry::snapshot(self.tag).iter().any(|task| {
            let head = task.head();
            let is_of_actor = matches!(head.kind(), TaskKind::Method(id) | TaskKind::Creation(id) if id == actor);
            is_of_actor && head.state() != TaskState::Done
        })
    }
}
