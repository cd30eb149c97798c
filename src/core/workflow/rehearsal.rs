//! Distinguishes an added step from a renamed step, when a run meets a new step before some of its stored steps.
//!
//! The step was added if the function still has the stored steps. Only the code after the new step shows that. So a *rehearsal* runs
//! the function on a copy of the journal, with made-up outcomes for the new steps.
//!
//! Invariants:
//! - A rehearsal attempts no step and stores nothing.
//! - A stored step counts as present only if a rehearsal has reached it. So in case of doubt the run stops, and no effect is repeated.

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use actinic_actors::entities::core::run::{has_effects, made_up::Choices, StepOutcome, StepState};
use futures::FutureExt;
use parking_lot::Mutex;

use super::{attempt::Awaited, pass::Pass, player::Player, StepError};
use crate::Data;

/// The maximum number of new steps in one rehearsal.
const STEPS_MAX: usize = 1_000;
const REHEARSALS_MAX: usize = 256;
/// The total time for the rehearsals of one check. Outside of steps, a function can wait for anything.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Rehearsal {
    pub(super) choices: Choices,
    /// The stored steps that no rehearsal has reached.
    pub(super) missing: BTreeSet<String>,
    /// Whether a new step follows from a failure, as a compensation does.
    pub(super) acts_on_failure: bool,
}

/// Searches for the stored steps that a pass has not reached, and tells the pass which of them the function lacks.
///
/// `patience` limits the wait for futures other than steps. If it is `None`, a rehearsal ends at such a future.
pub(super) async fn rehearse(real: &Mutex<Pass>, patience: Option<Duration>) {
    let to_rehearse = {
        let real = real.lock();
        real.replay.to_rehearse(&real.run)
    };
    let Some(mut unfound) = to_rehearse else { return };
    let deadline = patience.map(|patience| tokio::time::Instant::now() + patience);
    let acts_on_failure = real.lock().acts_on_failure();
    // The search is breadth first, so the lists with the fewest non-zero choices come first.
    let mut untried_choices = VecDeque::from([Vec::new()]);
    for _ in 0..REHEARSALS_MAX {
        if unfound.is_empty() {
            break;
        }
        let Some(given) = untried_choices.pop_front() else { break };
        let rehearsal = Rehearsal { choices: Choices { given, met: Vec::new() }, missing: unfound, acts_on_failure };
        let mut copy = {
            let real = real.lock();
            Pass::new(real.key.clone(), real.run.clone())
        };
        copy.rehearsal = Some(rehearsal);
        let pass = Arc::new(Mutex::new(copy));
        if let Ok(player) = Player::new(pass.clone()) {
            match deadline {
                Some(deadline) => {
                    let _ = tokio::time::timeout_at(deadline, until_end(player)).await;
                }
                None => {
                    until_end(player).now_or_never();
                }
            }
        }
        let Rehearsal { choices, missing, .. } = pass.lock().rehearsal.take().unwrap_or_default();
        queue_alternatives(&choices, &mut untried_choices);
        unfound = missing;
    }
    real.lock().on_rehearsed(unfound);
}

/// Queues each list that differs from the choices of a finished rehearsal in exactly one choice after the `given` prefix.
fn queue_alternatives(Choices { given, met }: &Choices, untried: &mut VecDeque<Vec<usize>>) {
    for (index, &alternatives) in met.iter().enumerate().skip(given.len()) {
        for alternative in 1..alternatives {
            if untried.len() >= REHEARSALS_MAX {
                return;
            }
            let mut list = given.clone();
            list.resize(index, 0);
            list.push(alternative);
            untried.push_back(list);
        }
    }
}

/// Polls a function until it returns, pauses, or panics at a made-up value.
async fn until_end(mut player: Player) {
    poll_fn(|cx| {
        if player.poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let pass = player.pass.lock();
        let awaits_other_future = pass.slots.is_empty() && pass.next_input.is_none();
        if awaits_other_future {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

/// The made-up outcome of a step in a rehearsal. If this returns `None`, the step gets its stored outcome, or ends the rehearsal.
pub(super) fn outcome<T: Data>(Awaited(pass, number): &Awaited, name: &str) -> Option<Result<T, StepError>> {
    let pass = &mut *pass.lock();
    match choose(pass, *number)? {
        MadeUp::ValueFrom(choices) => choices.value().map(Ok),
        MadeUp::Error => Some(Err(StepError::new(name, "this error is made up"))),
    }
}

fn has_failed(step: &StepState) -> bool {
    matches!(step.end, Some((.., StepOutcome::Failed(_))))
}

/// Makes the next choice between two alternatives. Returns whether it is the first one, which rehearsals take by default.
fn chooses_default(choices: &mut Choices) -> bool {
    choices.next(2) == 0
}

enum MadeUp<'a> {
    ValueFrom(&'a mut Choices),
    Error,
}

/// Marks the step of a slot as reached, and chooses which kind of outcome is made up for it, if any.
fn choose(pass: &mut Pass, number: usize) -> Option<MadeUp<'_>> {
    let Rehearsal { choices, missing, acts_on_failure } = pass.rehearsal.as_mut()?;
    let step = &pass.slots[&number].step;
    missing.remove(step);
    let is_as_stored = match pass.run.steps.get(step) {
        // After a retry, a failed added step can still lead to the stored steps, unless the function acts on its failure.
        Some(stored) if stored.is_added && has_failed(stored) => *acts_on_failure || chooses_default(choices),
        Some(stored) if stored.end.is_some() => true,
        // A made-up outcome comes at once, so it would win a race that the step has lost.
        Some(stored) if stored.was_dropped() => chooses_default(choices),
        _ => false,
    };
    if is_as_stored || missing.is_empty() {
        return None;
    }
    let has_too_many_steps = number > pass.run.steps.len() + STEPS_MAX;
    if has_too_many_steps {
        return None;
    }
    let fails = has_effects(step) && !chooses_default(choices);
    Some(if fails { MadeUp::Error } else { MadeUp::ValueFrom(choices) })
}
