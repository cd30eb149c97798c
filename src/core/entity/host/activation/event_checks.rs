//! `EventChecks`: notices a replay that gives another state than the first run, as after the change of a function that an event calls.
//!
//! A *check* is stored with an event. It says how the [sum](Durability::sum_of) of the state has changed since the previous check or the
//! snapshot. A field that a later build adds or removes does not affect that difference.
//!
//! The cost of an event must not grow with the state. So for a larger state, only the first event and then every few have a check.

use std::any::Any;

use crate::entity::{class::Durability, record::rows};

/// Each event has a check while the snapshot is below this size. Below twice the size, every second one has.
const STATE_BYTES_PER_EVENT: usize = 1 << 10;

#[derive(Clone, Copy, Default)]
pub(super) struct EventChecks {
    /// The sum of the state at the latest check, or at the snapshot. `None` before the first event.
    sum: Option<u64>,
    /// The number of events until the next check.
    skipped: usize,
}

impl EventChecks {
    /// Call it with the state of the snapshot, before the first event runs. Runs user code.
    pub(super) fn begin(durability: &Durability, state: &dyn Any) -> Self {
        Self { sum: durability.sum_of(state), skipped: 0 }
    }

    pub(super) fn has_begun(self) -> bool {
        self.sum.is_some()
    }

    fn advance(&mut self, durability: &Durability, state: &dyn Any) -> Option<u64> {
        let before = self.sum?;
        self.sum = Some(durability.sum_of(state)?);
        self.sum.map(|sum| sum.wrapping_sub(before))
    }

    /// Adds a check to the row of an event that has run, if one is due. Runs user code.
    pub(super) fn add_to(&mut self, event: &mut Vec<u8>, durability: &Durability, state: &dyn Any, state_bytes: usize) {
        if self.skipped > 0 {
            self.skipped -= 1;
        } else if let Some(check) = self.advance(durability, state) {
            rows::add_check(event, check);
            self.skipped = state_bytes / STATE_BYTES_PER_EVENT;
        }
    }

    /// Compares the state after a replayed event with that event's check. Runs user code.
    pub(super) fn verify(&mut self, event: &[u8], durability: &Durability, state: &dyn Any) -> Result<(), String> {
        let Some(stored) = rows::check_of(event) else { return Ok(()) };
        let Some((version, method, _)) = rows::split_event(event) else { return Ok(()) };
        let is_equal = self.advance(durability, state).is_none_or(|check| check == stored);
        if is_equal || version != durability.version {
            return Ok(());
        }
        Err(format!(
            "the replay of its events up to `{}` gives another state than their first run; run the earlier build, or raise `version` \
             and convert them in `upcast_event`",
            String::from_utf8_lossy(method)
        ))
    }
}
