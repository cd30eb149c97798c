//! What the saved state of an actor knows of the calls that it contains.
//!
//! A caller repeats a call that has no answer when the actor's host is lost. If the state contains that call, it must not run again. So
//! the answers of the latest calls are saved with the state. When an answer has to make room, the [stamp](CallStamp) of its call stays.
//!
//! Invariant: for a stamped call that was added, [`SavedAnswers::find`] never gives [`Found::New`].

use std::collections::VecDeque;

use actinic_actors_base::bounds;
use actinic_gcs::TaskId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ProcessId;

/// The maximum number of answers that are kept with the state of an actor.
pub const ANSWERS_MAX: usize = 4_096;
/// The maximum total size of these answers.
pub const ANSWERS_BYTES_MAX: usize = 16 << 20;
/// The maximum number of callers with a stamp of their own in [`ForgottenCalls`].
const CALLERS_MAX: usize = 128;

/// Marks a call that can change the state and has retries. All its attempts have the same stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallStamp {
    pub caller: ProcessId,
    /// When the caller first sent the call, by its own clock. Each later call of that process has a larger number.
    pub sent_us: u64,
}

/// The results of a call that the state contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedAnswer {
    pub call: TaskId,
    /// The encoded `Vec<WireOutcome>`, without references.
    pub outcomes: Bytes,
    #[serde(default)]
    pub stamp: Option<CallStamp>,
}

/// The calls whose answers were dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgottenCalls {
    /// The latest such call of each caller.
    latest: Vec<CallStamp>,
    /// The latest such call of all other callers. If clocks differ, more calls count as forgotten, and never fewer.
    others_us: u64,
}

impl ForgottenCalls {
    fn add(&mut self, stamp: CallStamp) {
        match self.latest.iter_mut().find(|latest| latest.caller == stamp.caller) {
            Some(latest) => latest.sent_us = latest.sent_us.max(stamp.sent_us),
            None => self.latest.push(CallStamp { sent_us: stamp.sent_us.max(self.others_us), ..stamp }),
        }
        if self.latest.len() > bounds::entries(CALLERS_MAX)
            && let Some(oldest) = (0..self.latest.len()).min_by_key(|at| self.latest[*at].sent_us)
        {
            self.others_us = self.others_us.max(self.latest.swap_remove(oldest).sent_us);
        }
    }

    fn may_contain(&self, stamp: CallStamp) -> bool {
        let own = self.latest.iter().find(|latest| latest.caller == stamp.caller);
        stamp.sent_us <= own.map_or(self.others_us, |latest| latest.sent_us)
    }
}

/// What the state knows of a repeated call.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// The encoded results of its first run.
    Answered(Bytes),
    /// The state may contain the call, and its results are unknown.
    Forgotten,
    /// The call can run.
    New,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedAnswers {
    answers: VecDeque<SavedAnswer>,
    bytes: usize,
    pub forgotten: ForgottenCalls,
}

impl SavedAnswers {
    pub fn add(&mut self, answer: SavedAnswer) {
        self.bytes += answer.outcomes.len();
        self.answers.push_back(answer);
        while self.answers.len() > bounds::entries(ANSWERS_MAX) || self.bytes > bounds::bytes(ANSWERS_BYTES_MAX) {
            let Some(oldest) = self.answers.pop_front() else { return };
            self.bytes -= oldest.outcomes.len();
            if let Some(stamp) = oldest.stamp {
                self.forgotten.add(stamp);
            }
        }
    }

    /// Adds all that `later` knows.
    pub fn append(&mut self, later: Self) {
        let ForgottenCalls { latest, others_us } = later.forgotten;
        if others_us > 0 {
            // Each caller may be among those that `later` does not name.
            self.forgotten.others_us = self.forgotten.others_us.max(others_us);
            for own in &mut self.forgotten.latest {
                if !latest.iter().any(|named| named.caller == own.caller) {
                    own.sent_us = own.sent_us.max(others_us);
                }
            }
        }
        for stamp in latest {
            self.forgotten.add(stamp);
        }
        for answer in later.answers {
            self.add(answer);
        }
    }

    /// Looks a repeated call up. A call without a stamp changes nothing, so it can run if its answer is gone.
    #[must_use]
    pub fn find(&self, call: TaskId, stamp: Option<CallStamp>) -> Found {
        match self.answers.iter().find(|answer| answer.call == call) {
            Some(answer) => Found::Answered(answer.outcomes.clone()),
            None if stamp.is_some_and(|stamp| self.forgotten.may_contain(stamp)) => Found::Forgotten,
            None => Found::New,
        }
    }

    /// The answers, the oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &SavedAnswer> + DoubleEndedIterator {
        self.answers.iter()
    }

    /// The total size of the answers.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl FromIterator<SavedAnswer> for SavedAnswers {
    fn from_iter<I: IntoIterator<Item = SavedAnswer>>(answers: I) -> Self {
        let mut saved = Self::default();
        for answer in answers {
            saved.add(answer);
        }
        saved
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, WorkerId};

    use super::*;

    fn stamp(caller: u32, sent_us: u64) -> Option<CallStamp> {
        Some(CallStamp { caller: ProcessId { node: NodeId(1), worker: WorkerId(caller) }, sent_us })
    }

    fn answer(caller: u32, sent_us: u64) -> SavedAnswer {
        let call = TaskId(u128::from(caller) << 64 | u128::from(sent_us));
        SavedAnswer { call, outcomes: Bytes::new(), stamp: stamp(caller, sent_us) }
    }

    #[test]
    fn only_calls_before_a_dropped_answer_of_their_caller_are_forgotten() {
        let saved: SavedAnswers = (1..=5_000).map(|sent_us| answer(1, sent_us)).collect();
        let find = |answer: SavedAnswer| saved.find(answer.call, answer.stamp);
        assert_eq!(find(answer(1, 904)), Found::Forgotten);
        assert_eq!(find(answer(1, 905)), Found::Answered(Bytes::new()));
        assert_eq!(find(answer(1, 5_001)), Found::New);
        assert_eq!(find(answer(2, 1)), Found::New);
        assert_eq!(saved.find(answer(1, 904).call, None), Found::New);
    }

    #[test]
    fn no_added_call_is_new_whatever_the_callers_and_their_clocks() {
        bounds::shrink_on_this_thread(true);
        let all: Vec<_> = (0..3_000_u32)
            .map(|number| {
                let caller = number * number % 97;
                answer(caller, u64::from(1 + number + caller % 5 * 1_000))
            })
            .collect();
        for batch_len in [1, 10, 500] {
            let mut saved = SavedAnswers::default();
            for batch in all.chunks(batch_len) {
                saved.append(batch.iter().cloned().collect());
            }
            assert!(all.iter().all(|answer| saved.find(answer.call, answer.stamp) != Found::New));
            assert_eq!(saved.find(TaskId(0), stamp(200, 10_000)), Found::New);
        }
        bounds::shrink_on_this_thread(false);
    }
}
