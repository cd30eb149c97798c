//! `Hold`: keeps the order of a replay while *inserted* steps are open. A changed function has put such steps before stored steps.
//!
//! An inserted step delays its branch. So the older outcomes of other branches wait until that branch has reached its stored steps.
//! *Twins* are branches with the same steps and no keys. After their inserted steps, twins continue in the order in which they have begun.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use actinic_actors::entities::core::run::{has_effects, kind_and_name, Position, RunState, Site};

#[derive(Clone)]
struct Inserted {
    /// The part of the step's key that it shares with the corresponding step of a twin.
    likeness: Arc<str>,
    site: Site,
    slot: usize,
    /// The number of steps that the run had begun at this step's latest retry. Until that retry, the step's failure had ended its branch.
    steps_at_retry: u64,
}

/// The chain of inserted steps that has led to an inserted step, including that step.
type Path = Vec<Inserted>;

/// Whether two paths diverge at steps that are alike, and `one` has reached its step before `other`.
fn is_earlier_twin(one: &Path, other: &Path) -> bool {
    let divergence = one.iter().zip(other).find(|(step, other_step)| step.slot != other_step.slot);
    let Some((step, other_step)) = divergence else { return false };
    let are_alike = step.likeness == other_step.likeness && step.site == other_step.site;
    are_alike && step.slot < other_step.slot
}

/// Whether twins have reached a step right after the outcome at `place`. Only the first `count` steps of the run are examined.
fn has_twins_after(place: u64, count: u64, run: &RunState) -> bool {
    let mut seen = BTreeSet::new();
    for (key, step) in run.steps.iter().filter(|(_, step)| step.number < count) {
        let Some(Position { after, site: Site(build, code), .. }) = step.position else { continue };
        if after != place {
            continue;
        }
        let stem = key.trim_end_matches(|char: char| char.is_ascii_digit());
        let is_new = seen.insert((stem, build, code));
        if !is_new {
            return true;
        }
    }
    false
}

#[derive(Default)]
pub(super) struct Hold {
    /// The open inserted steps, by the numbers of their slots.
    open: BTreeMap<usize, Path>,
    /// The outcomes up to this place wait. The *place* of an outcome is its number in the order in which the steps have ended.
    until: Option<u64>,
    /// The number of steps that the run had begun before the hold.
    older_steps: u64,
    /// Whether the stored steps after the inserted steps belong to twins. The twins' inserted steps may still differ in name or key.
    has_twins_ahead: bool,
    /// The path of the inserted step that has ended last.
    current: Path,
    /// Whether the last outcome was newer than the hold, and not from an inserted step. No older step can follow such an outcome.
    is_after_newer_outcome: bool,
    /// Whether the function has reached no step since the last outcome.
    has_branch_ended: bool,
    /// Whether a twin has ended before it reached its stored steps, so that later twins would take those steps.
    pub(super) has_lost_twin: bool,
}

impl Hold {
    pub(super) fn is_active(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether the branch that continues now can have stored steps ahead.
    pub(super) fn may_insert(&self) -> bool {
        !self.is_after_newer_outcome
    }

    /// Whether the branch of this slot waits for inserted steps.
    pub(super) fn delays(&self, number: usize) -> bool {
        self.is_active() && !self.open.contains_key(&number)
    }

    /// Notes that the function has reached a step. If the step is inserted, this returns the place up to which outcomes wait.
    ///
    /// `holds_until` is set only for an inserted step. The value of the first such step applies to the whole hold.
    pub(super) fn on_reach(
        &mut self,
        number: usize,
        stem: &str,
        here: Position,
        holds_until: Option<u64>,
        step: &str,
        run: &RunState,
    ) -> Option<u64> {
        let stored = run.steps.get(step);
        self.has_branch_ended = false;
        if self.until.is_none() {
            self.older_steps = stored.map_or(run.steps.len() as u64, |stored| stored.number);
            if holds_until.is_some() {
                self.has_twins_ahead = has_twins_after(here.after, self.older_steps, run);
            }
        }
        let holds_until = holds_until?;
        let until = *self.until.get_or_insert(holds_until);
        let (kind, name) = kind_and_name(step);
        let likeness = if !self.has_twins_ahead {
            stem.into()
        } else if has_effects(step) {
            kind.into()
        } else {
            format!("{kind} {name}").into()
        };
        let mut path = self.current.clone();
        let steps_at_retry = stored.map_or(0, |stored| stored.steps_at_retry);
        path.push(Inserted { likeness, site: here.site, slot: number, steps_at_retry });
        self.open.insert(number, path);
        Some(until)
    }

    /// The numbers of the stored steps that do not belong to the branch that continues now.
    pub(super) fn steps_of_others(&self) -> Range<u64> {
        if self.is_after_newer_outcome {
            return 0..self.older_steps;
        }
        let steps_at_retry = self.current.iter().map(|inserted| inserted.steps_at_retry).max().unwrap_or(0);
        self.older_steps..steps_at_retry
    }

    pub(super) fn remove(&mut self, number: usize) {
        self.open.remove(&number);
    }

    /// Whether the function may get the outcome of slot `number` now. `place` is the place of that outcome.
    pub(super) fn lets_pass(&self, place: u64, number: usize) -> bool {
        match self.open.get(&number) {
            Some(path) => !self.open.values().any(|other| is_earlier_twin(other, path)),
            None => !self.is_active() || self.until.is_none_or(|until| place > until),
        }
    }

    /// Notes that the function gets the outcome of this slot.
    pub(super) fn on_release(&mut self, number: usize) {
        if !self.is_active() {
            *self = Self::default();
            return;
        }
        let inserted_path = self.open.remove(&number);
        self.is_after_newer_outcome = inserted_path.is_none();
        let path = inserted_path.unwrap_or_default();
        if self.has_branch_ended && is_earlier_twin(&self.current, &path) {
            self.has_lost_twin = true;
        }
        // The branch of this outcome counts as ended until `on_reach` notes its next step.
        self.has_branch_ended = true;
        self.current = path;
    }
}
