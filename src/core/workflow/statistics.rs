//! The metrics of workflows.

use actinic_actors::entities::core::run::{Entry, Phase, RunKey};

use crate::metrics::Counter;

pub(super) fn count_failed_attempt((workflow, _): &RunKey) {
    Counter::new("workflow_failed_attempts_total", "Attempts of steps that have failed.")
        .with("workflow", workflow)
        .inc();
}

/// Counts the entry if it brings its run into a new state.
pub(super) fn count_state(entry: &Entry, key: impl FnOnce() -> RunKey) {
    let state = match entry {
        Entry::Started { .. } => "STARTED",
        Entry::Stuck(Some(_)) => "STOPPED",
        Entry::Finished { phase: Phase::Done(_), .. } => "DONE",
        Entry::Finished { phase: Phase::Cancelled, .. } => "CANCELLED",
        Entry::Finished { .. } => "FAILED",
        _ => return,
    };
    let (workflow, _) = key();
    let runs = Counter::new("workflow_runs_total", "Runs that have reached a state.");
    runs.with("workflow", &workflow).with("state", state).inc();
}
