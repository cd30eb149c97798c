//! `ReminderDrainCore`: decides whether reminders fire during a drain.
//!
//! A call with an unanswered `Reply` may need a reminder. But reminders can cause new such calls, and the drain would never end.
//! So reminders fire for a limited number of rounds. A round lasts until the calls are answered that waited at its start.

use std::collections::BTreeSet;

use actinic_gcs::TaskId;

const ROUNDS_MAX: u32 = 10;

#[derive(Default)]
pub(super) struct ReminderDrainCore {
    awaited: BTreeSet<TaskId>,
    rounds: u32,
}

impl ReminderDrainCore {
    /// Returns whether reminders fire while these calls wait for their replies.
    pub(super) fn on_unanswered(&mut self, calls: &[TaskId]) -> bool {
        if calls.iter().any(|call| self.awaited.contains(call)) {
            return true;
        }
        let starts_round = !calls.is_empty() && self.rounds < ROUNDS_MAX;
        if starts_round {
            self.awaited = calls.iter().copied().collect();
            self.rounds += 1;
        }
        starts_round
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reminders_fire_as_long_as_a_call_waits() {
        let mut core = ReminderDrainCore::default();
        assert!((0..100).all(|_| !core.on_unanswered(&[])));
        assert!((1..100).all(|other| core.on_unanswered(&[TaskId(0), TaskId(other)])));
        assert!(!core.on_unanswered(&[]));
    }

    #[test]
    fn new_calls_do_not_keep_reminders_firing() {
        let mut core = ReminderDrainCore::default();
        assert_eq!((0..100).filter(|call| core.on_unanswered(&[TaskId(*call)])).count(), ROUNDS_MAX as usize);
    }
}
