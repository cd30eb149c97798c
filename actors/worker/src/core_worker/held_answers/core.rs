//! A deterministic core that holds the answers of an actor's calls until the managing node has a checkpoint with their effects.
//!
//! Without this, a caller could get an answer, and the actor could restart from a state without the call.
//!
//! Invariants:
//!
//! - Each answer is returned once.
//! - Each answer is saved with one checkpoint at most.

use std::collections::VecDeque;

use actinic_actors_base::{
    bounds,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{SavedAnswers, StateUpdate, ANSWERS_BYTES_MAX, ANSWERS_MAX};
use actinic_gcs::TaskId;
use rustc_hash::{FxHashMap, FxHashSet};

pub struct HeldAnswers<T> {
    /// Calls with results that are being encoded.
    ending: FxHashSet<TaskId>,
    /// The answers of calls that are about to end.
    new: FxHashMap<TaskId, T>,
    /// The answers that wait for a checkpoint, by the checkpoint's number.
    covered: SortedMap<u64, (TaskId, T)>,
    /// The keys of `covered` with an answer that has not been saved with a checkpoint yet.
    unsaved: SortedSet<u64>,
    /// The latest checkpoint that the managing node has.
    confirmed: u64,
}

impl<T> HeldAnswers<T> {
    #[must_use]
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self {
            ending: FxHashSet::default(),
            new: FxHashMap::default(),
            covered: SortedMap::new(),
            unsaved: SortedSet::new(),
            confirmed: 0,
        }
    }

    /// A call has its results. [`HeldAnswers::on_answer`] or [`HeldAnswers::on_not_run`] follows.
    pub fn on_results(&mut self, call: TaskId) {
        self.ending.insert(call);
    }

    /// A call has not run, so its answer does not wait.
    pub fn on_not_run(&mut self, call: TaskId) {
        self.ending.remove(&call);
    }

    /// The results of a call are encoded. [`HeldAnswers::on_call_ended`] follows.
    pub fn on_answer(&mut self, call: TaskId, answer: T) {
        self.ending.remove(&call);
        self.new.insert(call, answer);
    }

    /// A call has ended. If `checkpoint` is set, that checkpoint is being taken, and the answer waits for it. Returns an answer that
    /// does not wait.
    pub fn on_call_ended(&mut self, call: TaskId, checkpoint: Option<u64>) -> Option<T> {
        let answer = self.new.remove(&call)?;
        let Some(number) = checkpoint else { return Some(answer) };
        if number <= self.confirmed {
            return Some(answer);
        }
        self.unsaved.insert(number);
        let displaced = self.covered.insert(number, (call, answer));
        displaced.map(|(_, answer)| answer)
    }

    /// Calls `visit` for each answer that is to be saved with this checkpoint.
    pub fn on_checkpoint(&mut self, checkpoint: u64, mut visit: impl FnMut(&T)) {
        let later = self.unsaved.split_off(&(checkpoint + 1));
        let due = std::mem::replace(&mut self.unsaved, later);
        for number in due {
            if let Some((_, answer)) = self.covered.get(&number) {
                visit(answer);
            }
        }
    }

    /// The managing node has a checkpoint, or will never have it. Returns the answers that waited for it.
    pub fn on_saved(&mut self, checkpoint: u64) -> Vec<T> {
        self.confirmed = self.confirmed.max(checkpoint);
        let later = self.covered.split_off(&(checkpoint + 1));
        self.unsaved = self.unsaved.split_off(&(checkpoint + 1));
        let released = std::mem::replace(&mut self.covered, later);
        released.into_values().map(|(_, answer)| answer).collect()
    }

    /// The actor has ended: returns all answers.
    pub fn take(&mut self) -> Vec<T> {
        self.unsaved.clear();
        let covered = std::mem::take(&mut self.covered);
        let new = std::mem::take(&mut self.new);
        let covered_answers = covered.into_values().map(|(_, answer)| answer);
        covered_answers.chain(new.into_values()).collect()
    }

    /// Whether the call's answer waits.
    #[must_use]
    pub fn contains(&self, call: TaskId) -> bool {
        let is_about_to_end = self.ending.contains(&call) || self.new.contains_key(&call);
        is_about_to_end || self.covered.values().any(|(covered_call, _)| *covered_call == call)
    }
}

/// The limit for the states and logged calls that the managing node has not confirmed.
const UNCONFIRMED_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy, Default)]
struct Size {
    state_bytes: usize,
    answers: usize,
    answer_bytes: usize,
}

/// The updates that the managing node has not confirmed. The actor waits while they are too many.
///
/// Their answers are lost with the host, so they must fit into [`SavedAnswers`]. They get half of that room. The other half is for answers
/// that are on their way to a caller.
#[derive(Default)]
pub struct Unconfirmed {
    updates: VecDeque<(u64, Size)>,
    total: Size,
}

impl Unconfirmed {
    pub fn on_update(&mut self, checkpoint: u64, update: &StateUpdate, answers: &SavedAnswers) {
        let (StateUpdate::Checkpoint(state) | StateUpdate::Call { call: state, .. }) = update;
        let size = Size { state_bytes: state.len(), answers: answers.iter().len(), answer_bytes: answers.bytes() };
        self.total.state_bytes += size.state_bytes;
        self.total.answers += size.answers;
        self.total.answer_bytes += size.answer_bytes;
        self.updates.push_back((checkpoint, size));
    }

    pub fn on_saved(&mut self, checkpoint: u64) {
        while let Some((_, size)) = self.updates.pop_front_if(|(number, _)| *number <= checkpoint) {
            self.total.state_bytes -= size.state_bytes;
            self.total.answers -= size.answers;
            self.total.answer_bytes -= size.answer_bytes;
        }
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.total.state_bytes > bounds::bytes(UNCONFIRMED_BYTES_MAX)
            || self.total.answers >= bounds::entries(ANSWERS_MAX) / 2
            || self.total.answer_bytes >= bounds::bytes(ANSWERS_BYTES_MAX) / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_ANSWERS: [u64; 0] = [];

    fn saved_with(held: &mut HeldAnswers<u64>, checkpoint: u64) -> Vec<u64> {
        let mut saved = Vec::new();
        held.on_checkpoint(checkpoint, |answer| saved.push(*answer));
        saved
    }

    #[test]
    fn an_answer_waits_for_the_checkpoint_with_its_call() {
        let mut held = HeldAnswers::new();
        for number in 1..=3_u64 {
            held.on_answer(TaskId(number.into()), number);
            assert_eq!(held.on_call_ended(TaskId(number.into()), Some(number)), None);
        }
        assert!(held.contains(TaskId(3)));
        assert_eq!(held.on_saved(2), [1, 2]);
        assert_eq!(held.on_saved(1), NO_ANSWERS);
        assert_eq!(held.on_saved(3), [3]);
        assert!(!held.contains(TaskId(3)) && held.take().is_empty());
    }

    #[test]
    fn an_answer_without_a_checkpoint_does_not_wait() {
        let mut held = HeldAnswers::new();
        held.on_answer(TaskId(1), 1);
        assert_eq!(held.on_call_ended(TaskId(1), None), Some(1));
        assert_eq!(held.on_saved(5), NO_ANSWERS);
        held.on_answer(TaskId(2), 2);
        assert_eq!(held.on_call_ended(TaskId(2), Some(4)), Some(2), "a later state is saved already");
        held.on_answer(TaskId(3), 3);
        assert_eq!(held.take(), [3]);
    }

    #[test]
    fn each_answer_is_saved_with_one_checkpoint() {
        let mut held = HeldAnswers::new();
        for number in [2, 1, 3_u64] {
            held.on_answer(TaskId(number.into()), number);
            let _ = held.on_call_ended(TaskId(number.into()), Some(number));
        }
        assert_eq!(saved_with(&mut held, 2), [1, 2], "the later of two calls that ended together has their state");
        assert_eq!(saved_with(&mut held, 3), [3]);
        assert_eq!(saved_with(&mut held, 3), NO_ANSWERS);
    }
}
