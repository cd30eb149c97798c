//! Decides which failed steps a retry opens again.
//!
//! A failure stays if the function has acted on it, as with a refund. A replay with the failed step reopened detects that case: the replay
//! does not reach the steps that have followed from the failure.

use std::task::Poll;

use actinic_actors::entities::core::run::{kind_and_name, Entry, RunKey, RunState, StepOutcome};

use super::player::{Player, Returned};

/// The maximum number of failed steps that are tried one at a time. Each try costs a replay.
const SINGLE_TRIES_MAX: usize = 1_000;

struct Tried {
    /// Whether the function fails to reach some stored step with effects.
    misses_steps: bool,
    returned: Poll<Returned>,
}

fn try_retry(key: &RunKey, run: &RunState, steps: &[String]) -> Tried {
    let mut run = run.clone();
    run.apply(Entry::Reopened(steps.to_vec()));
    run.apply(Entry::Retry);
    let (pass, returned) = Player::replay(key.clone(), run);
    let pass = pass.lock();
    let misses_steps = pass.replay.missing(&pass.run).next().is_some();
    Tried { misses_steps, returned }
}

/// The steps that the retry of a failed run opens besides [`RunState::failed`]. Runs user code.
///
/// The error says why the run would only fail again.
pub(super) fn further_steps(key: &RunKey, run: &RunState) -> Result<Vec<String>, String> {
    let failed = run.steps.iter().filter(|(_, step)| matches!(step.end, Some((.., StepOutcome::Failed(_)))));
    let earlier_failures: Vec<String> = if run.is_cancelled {
        // A cancelled run reopens no earlier steps, since they would not run anyway.
        Vec::new()
    } else {
        failed.map(|(step, _)| step).filter(|step| !run.failed.contains(*step)).cloned().collect()
    };

    let can_reopen = |steps: &[String]| !try_retry(key, run, steps).misses_steps;
    let mut reopened = earlier_failures.clone();
    if !earlier_failures.is_empty() && !can_reopen(&earlier_failures) {
        reopened.truncate(SINGLE_TRIES_MAX);
        reopened.retain(|step| can_reopen(std::slice::from_ref(step)));
    }
    let tried = try_retry(key, run, &reopened);
    let Poll::Ready(Ok(Err(error))) = tried.returned else { return Ok(reopened) };
    let cause = match earlier_failures.iter().find(|step| !reopened.contains(step)) {
        Some(step) => {
            let (_, name) = kind_and_name(step);
            format!("later steps have acted on the failure of `{name}`")
        }
        None => "its error is from no step that can run again".to_owned(),
    };
    Err(format!("the run {key:?} would fail again, since {cause}: {}", error.text))
}
