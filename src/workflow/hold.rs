//! `Hold`: keeps the order of a replay while steps are open that a changed function has *inserted* before stored ones.
//!
//! An inserted step delays its branch. So the older outcomes of other branches wait until that branch has reached its stored steps.
//! Branches with the same inserted step and no keys are *twins*. They continue in the order in which they have begun.

use std::{collections::BTreeMap, sync::Arc};

/// The inserted steps that have led to one, including itself: the stem of each, and the number of its slot.
type Path = Vec<(Arc<str>, usize)>;

/// Whether two paths part at steps with one stem, and the first has reached its step earlier.
fn is_earlier_twin(one: &Path, other: &Path) -> bool {
    let parting = one.iter().zip(other).find(|(one, other)| one.1 != other.1);
    parting.is_some_and(|(one, other)| one.0 == other.0 && one.1 < other.1)
}

#[derive(Default)]
pub(super) struct Hold {
    /// The open inserted steps, by the numbers of their slots.
    open: BTreeMap<usize, Path>,
    /// The outcomes up to this place wait.
    until: Option<u64>,
    /// The number of steps that the run had begun before the hold.
    older_steps: u64,
    /// That of the inserted step that has ended last.
    current: Path,
    /// Whether the last outcome was of a step that is not inserted, and newer than the hold. No older step can follow it.
    is_after_newer_outcome: bool,
    /// Whether the function has reached no step since the last outcome.
    has_branch_ended: bool,
    /// Whether a twin has ended before its stored steps, so that the later ones would take them.
    pub(super) has_lost_twin: bool,
}

impl Hold {
    pub(super) fn is_active(&self) -> bool {
        !self.open.is_empty()
    }

    /// The function has reached a step. `until` is set for an inserted one, which has `order` among the begins of the run.
    /// Returns the place up to which that one holds.
    pub(super) fn on_reach(&mut self, number: usize, stem: &str, until: Option<u64>, order: u64) -> Option<u64> {
        self.has_branch_ended = false;
        if self.until.is_none() {
            self.older_steps = order;
        }
        let until = *self.until.get_or_insert(until?);
        let mut path = self.current.clone();
        path.push((stem.into(), number));
        self.open.insert(number, path);
        Some(until)
    }

    /// So many of the first steps of the run belong to other branches than the one that continues now.
    pub(super) fn steps_of_others(&self) -> u64 {
        if self.is_after_newer_outcome {
            self.older_steps
        } else {
            0
        }
    }

    pub(super) fn remove(&mut self, number: usize) {
        self.open.remove(&number);
    }

    /// Whether the function may get the outcome of this slot now, which has this place.
    pub(super) fn lets_pass(&self, place: u64, number: usize) -> bool {
        match self.open.get(&number) {
            Some(own) => !self.open.values().any(|other| is_earlier_twin(other, own)),
            None => !self.is_active() || self.until.is_none_or(|until| place > until),
        }
    }

    /// The function gets the outcome of this slot.
    pub(super) fn on_release(&mut self, number: usize) {
        if !self.is_active() {
            *self = Self::default();
            return;
        }
        let path = self.open.remove(&number).unwrap_or_default();
        self.has_lost_twin |= self.has_branch_ended && is_earlier_twin(&self.current, &path);
        self.has_branch_ended = true;
        self.is_after_newer_outcome = path.is_empty();
        self.current = path;
    }
}
