//! The saved state of an actor, and the [calls](super::call_log) that have followed it.

use std::sync::atomic::{AtomicU64, Ordering};

use actinic_gcs::TaskId;
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    call_log::{self, CallLog},
    CheckpointFns, StateLock,
};
use crate::{panics, protocol::StateUpdate};

pub(super) struct Checkpoints<A> {
    functions: CheckpointFns<A>,
    /// The latest checkpoint, with the number of calls that had ended.
    saved: Mutex<(u64, Option<Bytes>)>,
    calls_done: AtomicU64,
    /// `None` if calls are not replayed.
    log: Option<Mutex<CallLog>>,
}

/// What is saved after a call.
pub(super) enum Due {
    Nothing,
    Entry(StateUpdate),
    Checkpoint,
}

impl<A> Checkpoints<A> {
    pub(super) fn new(functions: CheckpointFns<A>, has_log: bool) -> Self {
        Self { functions, saved: Mutex::default(), calls_done: AtomicU64::new(0), log: has_log.then(Mutex::default) }
    }

    /// Sets the first state, which replaces the constructor, and the calls that have followed it.
    pub(super) fn begin_with(&self, saved: Option<Bytes>, calls: Vec<Bytes>) {
        self.saved.lock().1 = saved;
        if let Some(log) = &self.log {
            *log.lock() = CallLog::of(calls);
        }
    }

    /// Sets the state after `done` calls, which `record` also saves elsewhere. Calls that run at the same time can save their states
    /// in another order; an earlier state must not replace a later one.
    ///
    /// # Errors
    /// That of `record`. A restart in this process still uses the state.
    pub(super) fn set(
        &self,
        done: u64,
        state: Bytes,
        record: impl FnOnce(&Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut saved = self.saved.lock();
        if done <= saved.0 {
            return Ok(());
        }
        let recorded = record(&state);
        *saved = (done, Some(state));
        self.log.iter().for_each(|log| log.lock().on_checkpoint(recorded.is_ok()));
        recorded
    }

    /// Removes the saved state of a dead actor.
    pub(super) fn clear(&self) {
        self.begin_with(None, Vec::new());
    }

    /// Whether the next life begins with a saved state.
    pub(super) fn has_saved(&self) -> bool {
        self.saved.lock().1.is_some()
    }

    /// Loads the saved state, if there is one. Runs user code.
    pub(super) fn load(&self) -> Option<Result<A, String>> {
        let saved = self.saved.lock().1.clone()?;
        Some((self.functions.load)(&saved))
    }

    /// Runs the logged calls on a new state. Runs user code.
    pub(super) fn replay(&self, state: &StateLock<A>) -> Result<(), String> {
        let calls = self.log.as_ref().map(|log| log.lock().calls().to_vec()).unwrap_or_default();
        calls.iter().try_for_each(|call| {
            let (method, args) = call_log::decode(call)?;
            let replayed = panics::catch(|| (self.functions.replay)(state, method, args));
            replayed.unwrap_or_else(|panic| Err(format!("it panicked at {}: {}", panic.location, panic.message)))
        })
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
        let (done, every) = (self.calls_done.fetch_add(1, Ordering::Relaxed) + 1, self.functions.every);
        let due = match &self.log {
            Some(log) => log.lock().on_end(call, every).map_or(Due::Checkpoint, Due::Entry),
            None if every > 0 && done.is_multiple_of(every) => Due::Checkpoint,
            None => Due::Nothing,
        };
        (done, due)
    }

    /// Encodes the state. Runs user code.
    pub(super) fn save(&self, state: &A) -> Result<Bytes, String> {
        panics::catch(|| (self.functions.save)(state)).unwrap_or_else(|panic| Err(panic.message)).map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_checkpoint_does_not_replace_a_later_one() {
        let functions =
            CheckpointFns { every: 1, save: |_| Ok(Vec::new()), load: |_| Ok(0_u8), replay: |_, _, _| Ok(()) };
        let checkpoints = Checkpoints::new(functions, false);
        let mut recorded = Vec::new();
        checkpoints.begin_with(Some(vec![0].into()), Vec::new());
        for done in [2, 1, 3] {
            let record = |state: &Bytes| {
                recorded.push(state[0]);
                Ok(())
            };
            checkpoints.set(done, vec![done as u8].into(), record).unwrap();
        }
        assert_eq!(recorded, [2, 3]);
        assert_eq!(checkpoints.saved.lock().1, Some(vec![3].into()));
    }
}
