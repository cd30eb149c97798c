//! The saved state of an actor, and the [calls](super::call_log) that have followed it.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc,
    },
};

use actinic_actors_base::{data::codec::Parts, panics};
use actinic_actors_wire::protocol::StateUpdate;
use actinic_gcs::TaskId;
use bytes::Bytes;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::{
    call_log::{self, CallLog},
    AnyState, StateCodec,
};
use crate::runtime::references::{BorrowedRef, OwnedRef};

/// A saved state, or the reason why a restart would lose answered calls.
pub(super) type SavedOrLost = Result<Parts, String>;

#[derive(Default)]
struct LatestCheckpoint {
    calls_covered: u64,
    /// The references in the state keep their objects and actors alive.
    state: Option<SavedOrLost>,
}

pub(super) struct Checkpoints {
    functions: Box<dyn StateCodec>,
    saved: Mutex<LatestCheckpoint>,
    calls_done: AtomicU64,
    has_replayed: AtomicBool,
    /// Whether the latest checkpoint could not be stored. If so, a checkpoint is due after each call.
    pub(super) is_overdue: AtomicBool,
    /// `None` if calls are not replayed.
    log: Option<Mutex<CallLog>>,
    /// The update to save for each call, from the return of its method until the end of the call.
    prepared: Mutex<Vec<(TaskId, Prepared)>>,
}

/// What is ready to be saved after a call.
pub(super) struct Prepared {
    /// The number of calls so far.
    pub(super) done: u64,
    pub(super) update: PreparedUpdate,
}

pub(super) enum PreparedUpdate {
    Nothing,
    Entry,
    /// The state, and its form for other processes.
    Checkpoint(Parts, Bytes),
    /// The reason why a restart would lose the call.
    Failed(String),
}

/// What is saved after a call.
pub(super) enum Due {
    Nothing,
    Entry,
    Checkpoint,
}

/// Whether a state refers to objects. Such objects can be lost before a replay, and the replay would then produce a different state.
fn has_objects(state: &Parts) -> bool {
    state.refs.iter().any(|inner| inner.is::<OwnedRef>() || inner.is::<BorrowedRef>())
}

impl Checkpoints {
    pub(super) fn new(functions: Box<dyn StateCodec>, has_log: bool) -> Self {
        Self {
            functions,
            saved: Mutex::default(),
            calls_done: AtomicU64::new(0),
            has_replayed: AtomicBool::new(false),
            is_overdue: AtomicBool::new(false),
            log: if has_log { Some(Mutex::default()) } else { None },
            prepared: Mutex::default(),
        }
    }

    /// Locks the latest checkpoint.
    fn saved_state(&self) -> MappedMutexGuard<'_, Option<SavedOrLost>> {
        MutexGuard::map(self.saved.lock(), |saved| &mut saved.state)
    }

    /// Sets the first state, which replaces the constructor. `calls` holds the calls that have followed that state.
    pub(super) fn begin_with(&self, saved: Option<Parts>, calls: Vec<Bytes>) {
        let can_log_next = saved.as_ref().is_none_or(|state| !has_objects(state));
        *self.saved_state() = saved.map(Ok);
        if let Some(log) = &self.log {
            *log.lock() = CallLog::of(calls, can_log_next);
        }
    }

    /// Sets the state after `done` calls. `record` also saves the state elsewhere. Concurrent calls can save their states out of order,
    /// so an earlier state never replaces a later one.
    ///
    /// Returns the state that is not kept. Its drop can run user code.
    #[must_use]
    pub(super) fn set(&self, done: u64, state: SavedOrLost, record: impl FnOnce()) -> Option<SavedOrLost> {
        let mut saved = self.saved.lock();
        if done <= saved.calls_covered {
            return Some(state);
        }
        record();
        let can_log_next = state.as_ref().is_ok_and(|state| !has_objects(state));
        if let Some(log) = &self.log {
            log.lock().on_checkpoint(can_log_next);
        }
        saved.calls_covered = done;
        saved.state.replace(state)
    }

    /// Removes the saved state of a dead actor. Dropping the result can run user code.
    #[must_use]
    pub(super) fn clear(&self) -> Option<Parts> {
        let saved = self.saved_state().take();
        // This empties the log.
        self.begin_with(None, Vec::new());
        saved.and_then(Result::ok)
    }

    pub(super) fn saves_each_call(&self) -> bool {
        self.log.is_some() || self.functions.every() == 1
    }

    /// Whether the next life begins with a saved state.
    pub(super) fn has_saved(&self) -> bool {
        self.saved_state().is_some()
    }

    /// Loads the saved state, if there is one. Runs user code.
    pub(super) fn load(&self) -> Option<Result<Box<dyn Any>, String>> {
        let saved = self.saved_state().clone()?;
        Some(saved.and_then(|saved| self.functions.load(&saved)))
    }

    /// Runs the logged calls on a new state. Runs user code.
    pub(super) fn replay(&self, state: &Arc<dyn AnyState>) -> Result<(), String> {
        let Some(log) = &self.log else { return Ok(()) };
        let calls = log.lock().calls().to_vec();
        for call in &calls {
            let (method, args) = call_log::decode(call)?;
            match panics::catch(|| self.functions.replay(state.clone(), method, args)) {
                Ok(replayed) => replayed?,
                Err(panic) => return Err(format!("it panicked at {}: {}", panic.location, panic.message)),
            }
        }
        Ok(())
    }

    /// Records that a replay has ended. Returns whether the replayed calls had already run in this process.
    pub(super) fn on_replayed(&self) -> bool {
        self.has_replayed.swap(true, Ordering::Relaxed)
    }

    /// The state changes outside of a call, so the next call is followed by a checkpoint.
    pub(super) fn on_unlogged_change(&self) {
        if let Some(log) = &self.log {
            log.lock().on_unlogged_change();
        }
    }

    /// A call starts. `encode` runs user code, and gives `None` if the call cannot be logged.
    pub(super) fn on_start(&self, call: TaskId, encode: impl FnOnce() -> Option<Bytes>) {
        if let Some(log) = &self.log {
            let encoded = encode();
            log.lock().on_start(call, encoded);
        }
    }

    /// A call has ended. Returns the number of calls so far, and what must be saved.
    pub(super) fn on_call(&self, call: TaskId) -> (u64, Due) {
        let done = self.calls_done.fetch_add(1, Ordering::Relaxed) + 1;
        let every = self.functions.every();
        let due = if let Some(log) = &self.log {
            let should_log = log.lock().on_end(call, every);
            if should_log {
                Due::Entry
            } else {
                Due::Checkpoint
            }
        } else if every == 0 {
            Due::Nothing
        } else if done.is_multiple_of(every) || self.is_overdue.load(Ordering::Relaxed) {
            Due::Checkpoint
        } else {
            Due::Nothing
        };
        (done, due)
    }

    /// Whether the log can save the latest call in place of a checkpoint.
    pub(super) fn can_log_call(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.lock().can_append())
    }

    /// Logs the latest call, and returns its entry.
    pub(super) fn log_call(&self) -> Option<StateUpdate> {
        let log = self.log.as_ref()?;
        log.lock().append_latest()
    }

    pub(super) fn keep_prepared(&self, call: TaskId, prepared: Prepared) {
        self.prepared.lock().push((call, prepared));
    }

    pub(super) fn take_prepared(&self, call: TaskId) -> Option<Prepared> {
        let mut by_call = self.prepared.lock();
        let at = by_call.iter().position(|(other, _)| *other == call)?;
        let (_, prepared) = by_call.swap_remove(at);
        Some(prepared)
    }

    /// Encodes the state. Runs user code.
    pub(super) fn save(&self, state: &dyn Any) -> Result<Parts, String> {
        panics::catch(|| self.functions.save(state)).unwrap_or_else(|panic| Err(panic.message))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::CheckpointFns, *};

    #[test]
    fn an_earlier_checkpoint_does_not_replace_a_later_one() {
        let parts = |number: u8| Parts { meta: vec![number].into(), buffers: Vec::new(), refs: [].into() };
        let load = |parts: &Parts| Ok(parts.meta[0]);
        let functions = CheckpointFns { every: 1, save: |_| Err(String::new()), load, replay: |_, _, _| Ok(()) };
        let checkpoints = Checkpoints::new(Box::new(functions), false);
        let mut recorded = Vec::new();
        checkpoints.begin_with(Some(parts(0)), Vec::new());
        for done in [2, 1, 3] {
            let record = || recorded.push(done);
            drop(checkpoints.set(done.into(), Ok(parts(done)), record));
        }
        assert_eq!(recorded, [2, 3]);
        let loaded = checkpoints.load().unwrap().unwrap();
        assert_eq!(loaded.downcast_ref::<u8>(), Some(&3));
    }
}
