//! Finds the fewest faults with which a seed still fails.
//!
//! The search runs the seed with subsets of its faults, and begins again from each subset that fails in the same way. Leaving out a fault
//! changes the run from there on, so a later fault is tried at several opportunities near the place of the missing fault.

use std::collections::BTreeSet;

use super::{
    run::Outcome,
    script::{Moment, Strike},
};

/// The limit for the steps of all runs of a search. The limit is in steps rather than time, so that a replay finds the same run.
const STEPS_MAX: u64 = 2_000_000;
/// The numbers of opportunities by which the faults of a subset move.
const SHIFTS: [i64; 13] = [0, -1, 1, -2, 2, -3, 3, -4, 4, -5, 5, -6, 6];

/// The first line of a failure's message, without its digits. Failures for which it is equal count as the same failure.
fn kind_of(outcome: &Outcome) -> Option<String> {
    let message = outcome.verdict.as_ref().err()?;
    let first_line = message.chars().take_while(|char| *char != '\n');
    Some(first_line.filter(|char| !char.is_ascii_digit()).collect())
}

/// The strikes that have a bit in `set`.
///
/// With a `shift`, each strike after a missing strike moves by `shift` opportunities. If strikes of its own request are missing, the move
/// starts at the first of those.
fn script_of(strikes: &[Strike], set: u32, shift: Option<i64>) -> Vec<Strike> {
    let mut script = Vec::new();
    // The moment of the first missing strike, in the latest request that has one.
    let mut gap: Option<Moment> = None;
    for (bit, strike) in strikes.iter().enumerate() {
        let gap_in_request = gap.filter(|gap| gap.is_in_request_of(strike.moment));
        let start = gap_in_request.unwrap_or(strike.moment);
        let is_missing = set & (1 << bit) == 0;
        if is_missing {
            gap = Some(start);
            continue;
        }
        let moment = match shift {
            Some(shift) if gap.is_some() => start.moved_by(shift),
            _ => strike.moment,
        };
        script.push(Strike { moment, ..*strike });
    }
    script
}

/// The scripts to try. Those that omit a single fault come first, since they are few and often reproduce the failure. All others follow,
/// smallest first.
fn smaller_scripts(strikes: &[Strike]) -> Vec<Vec<Strike>> {
    // A run has at most ten faults.
    let full_set = (1_u32 << strikes.len()) - 1;
    let mut tries = Vec::new();
    for bit in (0..strikes.len()).rev() {
        let without_one = full_set & !(1 << bit);
        tries.push((without_one, None));
    }
    let mut sets: Vec<u32> = (0..full_set).collect();
    sets.sort_by_key(|set| set.count_ones());
    for set in sets {
        tries.push((set, None));
        tries.extend(SHIFTS.map(|shift| (set, Some(shift))));
    }

    let mut seen = BTreeSet::new();
    let mut scripts = Vec::new();
    for (set, shift) in tries {
        let script = script_of(strikes, set, shift);
        let moments: Vec<_> = script.iter().map(|strike| strike.moment).collect();
        let is_new = seen.insert((set, moments));
        if is_new {
            scripts.push(script);
        }
    }
    scripts
}

/// Returns `failed`, or a run that fails in the same way with fewer faults.
pub(super) fn find_smallest(mut failed: Outcome, run: impl Fn(Vec<Strike>) -> Outcome) -> Outcome {
    let mut steps = failed.steps;
    let mut scripts = smaller_scripts(&failed.strikes).into_iter();
    while steps <= STEPS_MAX
        && let Some(script) = scripts.next()
    {
        let outcome = run(script);
        steps += outcome.steps;
        if kind_of(&outcome) == kind_of(&failed) {
            scripts = smaller_scripts(&outcome.strikes).into_iter();
            failed = outcome;
        }
    }
    failed
}
