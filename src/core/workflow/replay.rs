//! `Replay`: matches each step that the function reaches with a stored step, and reports where the two do not fit.
//!
//! Steps with the same name are matched in their order. That is right as long as the function sees the outcomes in their original
//! order. A [hold](super::hold) keeps that order if the function has gained further steps.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use actinic_actors::entities::core::run::{
    has_effects, kind_and_name, Position, RunState, Site, StepOutcome, StepState,
};

use super::hold::Hold;

// The texts of conflicts. Each follows the name of its step.
const IN_FURTHER_PLACE: &str =
    "is reached in a further place, so its stored result may belong to either place; give the new step another name";
const OF_OTHER_BRANCH: &str =
    "follows another step than at its first run, so its stored result may belong to another branch; \
     give each branch a key with `steps.keyed`";
const OF_ENDED_BRANCH: &str =
    "may belong to a branch that has ended at an added step; give each branch a key with `steps.keyed`";
const AFTER_OTHER_DRAWS: &str =
    "follows another number of calls to `new_id` and `random` than at its first run, so their values \
     may have moved; make new calls within steps";

/// A sign that a result may reach the wrong step of a changed function.
pub(super) struct Conflict {
    pub(super) name: String,
    pub(super) text: String,
}

/// The uses of one [stem](actinic_actors::entities::core::run::stem) in a pass.
#[derive(Default)]
pub(super) struct Uses {
    pub(super) count: usize,
    /// All numbers from 1 to this number are matched, and the next number is not.
    matched: usize,
    /// The matched numbers above the lowest unmatched one.
    matched_ahead: BTreeSet<usize>,
    /// The number of values that the function had got before the first use.
    pub(super) values_before: usize,
    /// The number of steps with this stem that the function awaits.
    open: usize,
    /// The place of the outcome of the last step with this stem, if that step was stored.
    last_place: Option<u64>,
    /// For each stored step that now follows another outcome, the place of its original outcome.
    moved: BTreeSet<u64>,
    /// The present site of the last stored step that has moved, or is from another build.
    uncertain_site: Option<Site>,
}

impl Uses {
    /// Matches the step at `site` with the next free number, and returns that number. Stored steps in `steps_of_others` are skipped.
    ///
    /// `select!` polls its branches in a random order. So among steps that were reached together, the step from the same site is taken.
    fn take_number(&mut self, stem: &str, site: Site, steps_of_others: Range<u64>, run: &RunState) -> usize {
        let stored = |number: usize| run.steps.get(&format!("{stem}{number}"));
        let position = |number: usize| stored(number).and_then(|step| step.position);
        let is_of_other = |number: usize| {
            !steps_of_others.is_empty() && stored(number).is_some_and(|step| steps_of_others.contains(&step.number))
        };
        let mut number = self.matched + 1;
        while self.matched_ahead.contains(&number) || is_of_other(number) {
            number += 1;
        }
        if let Some(first) = position(number)
            && first.site.differs_within_build(site)
        {
            for candidate in number.. {
                let Some(other) = position(candidate) else { break };
                let was_reached_together = other.after == first.after;
                if !was_reached_together {
                    break;
                }
                if other.site == site && !self.matched_ahead.contains(&candidate) {
                    number = candidate;
                    break;
                }
            }
        }
        self.matched_ahead.insert(number);
        while self.matched_ahead.remove(&(self.matched + 1)) {
            self.matched += 1;
        }
        number
    }
}

pub(super) struct Replay {
    /// The number of steps that the function has reached.
    pub(super) count: usize,
    pub(super) uses: BTreeMap<String, Uses>,
    /// The stored steps that the function has not reached.
    unreached: BTreeSet<String>,
    /// Whether the function has begun to wait for a signal that the run has never waited for.
    has_new_signal: bool,
    /// The place of the last outcome that the function has got, apart from the outcomes during a hold.
    /// The *place* of an outcome is its number in the order in which the steps have ended.
    frontier: u64,
    /// Whether the last outcome that the function has got was a failure.
    pub(super) follows_failure: bool,
    pub(super) hold: Hold,
    /// Whether the function has awaited two steps with the same stem at once. The branches of such steps are *twins*.
    has_twins: bool,
    /// Whether an inserted step has failed, so that its branch may have ended before its stored steps.
    has_failed_insertion: bool,
    /// How many more random values the function had drawn at its last stored step than it had originally.
    further_draws: u32,
    /// The stored steps that no [rehearsal](super::rehearsal) has reached. `None` before the rehearsals.
    gone: Option<BTreeSet<String>>,
    /// The stored steps that the function must reach within the hold, since a twin has ended early.
    /// If one stays unreached, a later twin has taken the steps of the ended twin.
    expected_siblings: Vec<String>,
    pub(super) conflicts: Vec<Conflict>,
}

impl Replay {
    pub(super) fn new(run: &RunState) -> Self {
        Self {
            count: 0,
            uses: BTreeMap::new(),
            unreached: run.steps.keys().cloned().collect(),
            has_new_signal: false,
            frontier: 0,
            follows_failure: false,
            hold: Hold::default(),
            has_twins: false,
            has_failed_insertion: false,
            further_draws: 0,
            gone: None,
            expected_siblings: Vec::new(),
            conflicts: Vec::new(),
        }
    }

    /// Matches a step that the function has reached, and returns its key and position. Its slot gets the number [`Replay::count`].
    pub(super) fn reach(&mut self, stem: &str, site: Site, draws: u32, run: &RunState) -> (String, Position) {
        self.count += 1;
        let uses = self.uses.entry(stem.to_owned()).or_default();
        uses.count += 1;
        uses.open += 1;
        let steps_of_others = if self.has_twins { self.hold.steps_of_others() } else { 0..0 };
        let number = uses.take_number(stem, site, steps_of_others, run);
        let step = format!("{stem}{number}");
        if uses.open > 1 {
            self.has_twins = true;
        }
        self.unreached.remove(&step);

        let here = Position { after: self.frontier, site, draws, holds_until: None };
        let holds_until = match run.steps.get(&step) {
            Some(stored) => self.reach_stored(stem, &step, stored, here, run),
            None => self.reach_new(stem, &step, site, run),
        };
        let holds_until = self.hold.on_reach(self.count, stem, here, holds_until, &step, run);
        (step, Position { holds_until, ..here })
    }

    /// Returns [`Position::holds_until`]. `stem` must already be in `self.uses`.
    fn reach_stored(
        &mut self,
        stem: &str,
        step: &str,
        stored: &StepState,
        here: Position,
        run: &RunState,
    ) -> Option<u64> {
        let original = stored.position?;
        let uses = self.uses.get_mut(stem)?;
        uses.last_place = stored.end.as_ref().map(|(place, ..)| *place);
        let has_moved = original.after != here.after;
        if has_moved {
            uses.moved.insert(original.after);
        }
        if has_moved || original.site != here.site {
            uses.uncertain_site = Some(here.site);
        }
        let may_be_of_other_branch = self.has_twins || self.has_failed_insertion;
        let (kind, _) = kind_and_name(step);
        if may_be_of_other_branch && has_moved && kind == "run" {
            self.add_conflict(step, OF_OTHER_BRANCH);
        }
        let further_draws = here.draws.wrapping_sub(original.draws);
        if has_effects(step) && further_draws != self.further_draws {
            self.further_draws = further_draws;
            self.add_conflict(step, AFTER_OTHER_DRAWS);
        }
        if self.hold.has_lost_twin {
            let next_number = self.uses[stem].matched + 1;
            let next_step = format!("{stem}{next_number}");
            let next_position = run.steps.get(&next_step).and_then(|next| next.position);
            let is_sibling = next_position.is_some_and(|position| position.after == original.after);
            if is_sibling {
                self.expected_siblings.push(next_step);
            }
        }
        original.holds_until
    }

    /// Returns [`Position::holds_until`]. `stem` must already be in `self.uses`.
    fn reach_new(&mut self, stem: &str, step: &str, site: Site, run: &RunState) -> Option<u64> {
        let (kind, _) = kind_and_name(step);
        if kind == "signal" {
            self.has_new_signal = true;
        }
        let is_inserted = self.hold.may_insert() && self.has_overdue_step(run);
        let uses = self.uses.get_mut(stem)?;
        let has_moved_here = uses.moved.contains(&self.frontier);
        let last_place = uses.last_place.take();
        let follows_namesake = last_place == Some(self.frontier);
        let has_moved_namesake = has_moved_here || uses.uncertain_site.is_some_and(|other| other != site);
        let is_in_further_place = has_moved_namesake || (is_inserted && follows_namesake);
        if has_effects(step) && is_in_further_place {
            self.add_conflict(step, IN_FURTHER_PLACE);
        }
        if is_inserted {
            Some(run.ends())
        } else {
            None
        }
    }

    pub(super) fn add_conflict(&mut self, step: &str, text: &str) {
        let (_, name) = kind_and_name(step);
        self.conflicts.push(Conflict { name: name.to_owned(), text: format!("the step `{name}` {text}") });
    }

    /// Whether the function has yet to reach a stored step that originally followed the function's last outcome.
    fn has_overdue_step(&self, run: &RunState) -> bool {
        let is_overdue =
            |step: &String| run.steps[step].position.is_some_and(|original| original.after == self.frontier);
        let is_gone = |step: &String| self.gone.as_ref().is_some_and(|gone| gone.contains(step));
        self.unreached.iter().any(|step| is_overdue(step) && !is_gone(step))
    }

    /// Notes that the function has stopped waiting for the step in this slot.
    pub(super) fn leave(&mut self, number: usize, stem: &str) {
        self.hold.remove(number);
        if let Some(uses) = self.uses.get_mut(stem) {
            uses.open -= 1;
        }
    }

    /// Called when the function waits for an outcome. After a hold, this checks that the expected siblings were reached.
    pub(super) fn on_rest(&mut self) {
        if self.hold.is_active() {
            return;
        }
        let expected = std::mem::take(&mut self.expected_siblings);
        if let Some(step) = expected.into_iter().find(|step| self.unreached.contains(step)) {
            self.add_conflict(&step, OF_ENDED_BRANCH);
        }
    }

    /// Notes that the function gets the outcome at `place`.
    pub(super) fn on_release(&mut self, number: usize, place: u64, outcome: &StepOutcome) {
        if !self.hold.is_active() {
            self.frontier = place;
        }
        self.follows_failure = matches!(outcome, StepOutcome::Failed(_));
        if self.follows_failure && self.hold.is_active() {
            self.has_failed_insertion = true;
        }
        self.hold.on_release(number);
    }

    /// The stored steps that the function must still reach: steps with effects, and taken signals if a signal may have been renamed.
    pub(super) fn missing<'a>(&'a self, run: &'a RunState) -> impl Iterator<Item = &'a String> {
        self.unreached.iter().filter(|step| {
            let (kind, name) = kind_and_name(step);
            let stored = &run.steps[*step];
            let must_be_reached = match &stored.end {
                Some((.., StepOutcome::Value(_))) if kind == "signal" => self.has_new_signal,
                // A step without failures was cancelled before its first attempt, so it has had no effect.
                Some((.., StepOutcome::Cancelled)) if kind == "run" => stored.failures > 0,
                _ => has_effects(step),
            };
            must_be_reached && !run.allowed_changes.contains(name)
        })
    }

    /// The steps for which rehearsals must search before a new step begins. `None` if that is done or needless.
    pub(super) fn to_rehearse(&self, run: &RunState) -> Option<BTreeSet<String>> {
        if self.gone.is_some() {
            return None;
        }
        let is_needed = self.missing(run).next().is_some() || self.has_overdue_step(run);
        if is_needed {
            Some(self.unreached.clone())
        } else {
            None
        }
    }

    /// `gone` has the stored steps that the rehearsals have not found. Returns whether the new steps still count as inserted.
    pub(super) fn on_rehearsed(&mut self, gone: BTreeSet<String>, run: &RunState, new_slots: &[usize]) -> bool {
        self.gone = Some(gone);
        let are_inserted = self.has_overdue_step(run);
        if !are_inserted {
            for number in new_slots {
                self.hold.remove(*number);
            }
        }
        are_inserted
    }

    /// Called when an added step has its real outcome, which may bypass the stored steps that the rehearsals have found.
    pub(super) fn forget_rehearsals(&mut self) {
        self.gone = None;
    }

    /// The missing steps that no rehearsal has found.
    pub(super) fn lost_steps<'a>(&'a self, run: &'a RunState) -> impl Iterator<Item = &'a String> {
        self.missing(run).filter(|step| self.gone.as_ref().is_none_or(|gone| gone.contains(*step)))
    }
}
