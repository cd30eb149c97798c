//! The interface of the engine to the services that the public crate builds on it: entities, topics and the order of a drain.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock, Weak,
    },
    time::Instant,
};

use actinic_actors_base::{
    error::{KnownCause, TaskError, TaskErrorKind},
    recent::push_pruned,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::{protocol::DrainStep, state::rows::EntityRow};
use actinic_gcs::ObjectId;
use parking_lot::{Mutex, RwLock};

use super::{
    drain::core::{end_of_pause, DrainCore, DrainPhase},
    task::{Task, TaskState},
};

/// The services of one engine. Deadlines of `None` mean no limit.
pub trait Services: Any + Send + Sync {
    /// Carries out a phase of a drain, and returns whether it has ended by `until`.
    fn drain(&self, phase: DrainPhase, until: Option<Instant>) -> bool;
    /// Called when a phase of a drain has not ended in time. The shutdown follows.
    fn on_drain_timeout(&self);
    /// Waits until the messages that `Recipient`s have received so far have become calls.
    fn flush_recipients(&self);
    /// Whether a call of this process to an entity is unanswered. Such a call may still wait for its arguments or for a host.
    fn has_entity_calls(&self) -> bool;
    /// Carries out a step of the drain that the job's driver runs. Does not wait, and returns whether work is left.
    fn on_drain_step(&self, step: DrainStep) -> bool;
    /// Visits the entities that are in the memory of this process.
    fn each_entity(&self, visit: &mut dyn FnMut(EntityRow));
    /// The watches of those actors that belong to another process and have no handle in this process.
    fn unheld_watches(&self) -> SortedSet<ObjectId>;
    /// The other processes, if this one is a replica of a service.
    fn replicas(&self) -> Option<&dyn super::wait_chain::Replicas>;
    /// Ends all threads of the services. Called when the engine ends and its actors are gone.
    fn shut_down(&self, until: Instant);
}

/// The services of an engine, and the progress of the engine's drain and shutdown.
#[derive(Default)]
pub struct ServicePort {
    pub services: OnceLock<Arc<dyn Services>>,
    is_draining: AtomicBool,
    drain_began: OnceLock<Instant>,
    /// Calls that may wait for their reply.
    deferred: Mutex<Vec<Weak<dyn Task>>>,
    pub(super) drain: Mutex<DrainCore>,
    is_ending: AtomicBool,
    is_grace_over: AtomicBool,
    /// Read-locked within [`ServicePort::unless_ending`].
    submitting: RwLock<()>,
    side_work: Arc<()>,
    /// A drain accepts work from these Tokio tasks of the program. Each value is the task's number of admissions.
    admitted: Mutex<SortedMap<tokio::task::Id, usize>>,
    /// The [arbiter](super::actor::arbiter) of each class actor holds a clone, so the reference count shows whether any arbiter still runs.
    pub(super) arbiters: Arc<()>,
}

impl ServicePort {
    /// Whether a drain has begun.
    #[must_use]
    #[inline]
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst)
    }

    /// Records a call that still waits for a reply after its method has returned.
    pub fn on_deferred(&self, call: Weak<dyn Task>) {
        push_pruned(&mut self.deferred.lock(), call, |calls| calls.retain(|call| call.strong_count() > 0));
    }

    /// Returns the recorded calls that still exist, and removes the answered ones from the record. Dropping a call can run user code.
    #[must_use]
    pub fn deferred_calls(&self) -> Vec<Arc<dyn Task>> {
        let mut deferred = self.deferred.lock();
        let calls: Vec<_> = deferred.drain(..).filter_map(|call| call.upgrade()).collect();
        deferred.extend(calls.iter().filter(|call| call.head().state() != TaskState::Done).map(Arc::downgrade));
        calls
    }

    /// Whether any call waits for its reply. Removes answered calls from the end of the record.
    pub(super) fn has_deferred_calls(&self) -> bool {
        loop {
            // The call is examined without the lock, since dropping a call can run user code.
            let Some(last) = self.deferred.lock().last().cloned() else { return false };
            if last.upgrade().is_some_and(|call| call.head().state() != TaskState::Done) {
                return true;
            }
            self.deferred.lock().pop_if(|call| call.ptr_eq(&last));
        }
    }

    /// Begins *side work*: user code outside of tasks, such as a callback, or the `Drop` and the futures of an ended actor. A drain waits
    /// until the returned guard is dropped.
    #[must_use]
    pub fn begin_side_work(&self) -> impl Send + use<> {
        self.side_work.clone()
    }

    pub fn has_side_work(&self) -> bool {
        Arc::strong_count(&self.side_work) > 1
    }

    /// The drain accepts the tasks and calls of this Tokio task, until [`ServicePort::end_admission`].
    pub fn admit(&self, task: tokio::task::Id) {
        *self.admitted.lock().entry(task).or_default() += 1;
    }

    pub fn end_admission(&self, task: tokio::task::Id) {
        let mut admitted = self.admitted.lock();
        let count = admitted.remove(&task).unwrap_or(0);
        if count > 1 {
            admitted.insert(task, count - 1);
        }
    }

    #[cold]
    pub(super) fn admits_this_task(&self) -> bool {
        tokio::task::try_id().is_some_and(|task| self.admitted.lock().contains_key(&task))
    }

    /// Whether the shutdown has begun.
    #[must_use]
    #[inline]
    pub fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::SeqCst)
    }

    /// Whether the shutdown has stopped waiting for running tasks. From then on, the shutdown can make the waits of these tasks fail.
    #[must_use]
    #[inline]
    pub fn is_grace_over(&self) -> bool {
        self.is_grace_over.load(Ordering::SeqCst)
    }

    pub(super) fn end_grace(&self) {
        self.is_grace_over.store(true, Ordering::SeqCst);
    }

    /// Runs `submit`, unless the shutdown has begun. So a call from `submit` never follows a call that the shutdown has dropped.
    pub fn unless_ending<R>(&self, submit: impl FnOnce() -> R) -> Option<R> {
        // `try_read` fails only while `begin_shutdown` holds or waits for the write lock.
        let _submitting = self.submitting.try_read()?;
        if self.is_ending() {
            return None;
        }
        Some(submit())
    }

    /// Begins the shutdown, and waits for running calls of [`ServicePort::unless_ending`], but not after `until`.
    pub(super) fn begin_shutdown(&self, until: Instant) {
        self.is_ending.store(true, Ordering::SeqCst);
        // The write lock is free once those calls have ended.
        drop(self.submitting.try_write_until(until));
    }

    pub fn begin_drain(&self) {
        self.drain_began.get_or_init(Instant::now);
        self.is_draining.store(true, Ordering::SeqCst);
    }

    /// The end of the present pause of a drain. Actix timers cannot be stopped, so a drain holds them back during pauses of growing
    /// length. The drain can end during a pause. Work that needs such a timer continues after the pause.
    #[must_use]
    pub fn pause_ends(&self) -> Option<Instant> {
        let began = *self.drain_began.get()?;
        let since_beginning = end_of_pause(began.elapsed())?;
        Some(began + since_beginning)
    }

    pub fn drain_step(&self) -> Option<DrainStep> {
        self.drain.lock().step()
    }
}

/// The error of a task or call that the program submits during a drain.
#[must_use]
pub fn refused_by_drain() -> TaskError {
    TaskErrorKind::NoRuntime { hint: "it is being drained, and accepts no new tasks or calls".to_owned() }.into()
}

/// As [`refused_by_drain`], for a task or call of `function`. The error is reported if the program drops it unread.
#[must_use]
#[cold]
pub fn refusal_of(function: &str) -> TaskError {
    let hint = format!("it is being drained, and accepts no new tasks or calls; it has refused `{function}`");
    let error = KnownCause::Drain.of(TaskErrorKind::NoRuntime { hint });
    error.mark_unread();
    error
}
