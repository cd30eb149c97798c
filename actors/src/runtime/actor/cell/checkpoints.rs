//! The saved state of an actor.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::CheckpointFns;
use crate::panics;

pub(super) struct Checkpoints<A> {
    functions: CheckpointFns<A>,
    /// The latest checkpoint, with the number of calls that had ended.
    saved: Mutex<(u64, Option<Vec<u8>>)>,
    calls_done: AtomicU64,
}

impl<A> Checkpoints<A> {
    pub(super) fn new(functions: CheckpointFns<A>) -> Self {
        Self { functions, saved: Mutex::default(), calls_done: AtomicU64::new(0) }
    }

    /// Sets the first state, which replaces the constructor.
    pub(super) fn begin_with(&self, saved: Vec<u8>) {
        self.saved.lock().1 = Some(saved);
    }

    /// Sets the state after `done` calls, which `record` also saves elsewhere. Calls that run at the same time can save their states
    /// in another order; an earlier state must not replace a later one.
    ///
    /// # Errors
    /// That of `record`. A restart in this process still uses the state.
    pub(super) fn set(
        &self,
        done: u64,
        state: Vec<u8>,
        record: impl FnOnce(&[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut saved = self.saved.lock();
        if done <= saved.0 {
            return Ok(());
        }
        let recorded = record(&state);
        *saved = (done, Some(state));
        recorded
    }

    /// Removes the saved state of a dead actor.
    pub(super) fn clear(&self) {
        self.saved.lock().1 = None;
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

    /// A call has ended. Returns the number of calls so far, and whether a checkpoint is due.
    pub(super) fn on_call(&self) -> (u64, bool) {
        let done = self.calls_done.fetch_add(1, Ordering::Relaxed) + 1;
        (done, self.functions.every > 0 && done.is_multiple_of(self.functions.every))
    }

    /// Encodes the state. Runs user code.
    pub(super) fn save(&self, state: &A) -> Result<Vec<u8>, String> {
        panics::catch(|| (self.functions.save)(state)).unwrap_or_else(|panic| Err(panic.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_checkpoint_does_not_replace_a_later_one() {
        let checkpoints = Checkpoints::new(CheckpointFns { every: 1, save: |_| Ok(Vec::new()), load: |_| Ok(0_u8) });
        let mut recorded = Vec::new();
        checkpoints.begin_with(vec![0]);
        for done in [2, 1, 3] {
            let record = |state: &[u8]| {
                recorded.push(state[0]);
                Ok(())
            };
            checkpoints.set(done, vec![done as u8], record).unwrap();
        }
        assert_eq!(recorded, [2, 3]);
        assert_eq!(checkpoints.saved.lock().1, Some(vec![3]));
    }
}
