//! Finds the open runs that this build would stop, without joining their service.

use std::task::Poll;

use actinic_actors::entities::core::run::{Phase, RunKey, RunState};
use serde::Serialize;

use super::player::Player;
use crate::{entity::Store, Result};

/// An open run that this build cannot continue. From [`stopped_runs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoppedRun {
    /// The name of its workflow.
    pub workflow: String,
    /// Its id.
    pub id: String,
    /// The [version](super::Steps::version) at which it has begun.
    pub version: u32,
    /// Why this build cannot continue the run.
    pub reason: String,
    /// The names of its stored steps that this build has removed or changed. See [`Run::allow_change`](super::Run::allow_change).
    pub changed_steps: Vec<String>,
}

/// Lists the open runs of a service that this build would stop. Call it in the build that you are about to deploy, or to roll back to.
///
/// ```no_run
/// let store = actinic::entity::Store::open("folder:actinic-data", "default")?;
/// for run in actinic::workflow::stopped_runs(&store) {
///     let run = run?;
///     println!("{} {}: {}", run.workflow, run.id, run.reason);
/// }
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// For each listed run, keep its steps under [`Steps::version`](super::Steps::version), wait for its end, or call
/// [`Run::allow_change`](super::Run::allow_change). To undo a run, [cancel](super::Run::cancel) it before the deploy.
///
/// The check only reads the storage, attempts no step, and needs no [`Runtime`](crate::Runtime). So it lacks the real results of added
/// steps. A run that it does not list can still stop, if such a result makes the function skip a stored step.
pub fn stopped_runs(store: &Store) -> impl Iterator<Item = Result<StoppedRun>> + '_ {
    store.examine_runs(|key, run| check(key, &run)).filter_map(Result::transpose)
}

pub(super) fn check(key: RunKey, run: &RunState) -> Option<StoppedRun> {
    if !matches!(run.phase, Phase::Queued | Phase::Running) {
        return None;
    }
    let (pass, returned) = Player::replay(key.clone(), run.clone());
    let pass = pass.lock();
    let has_returned = matches!(returned, Poll::Ready(Ok(_)));
    let changed_steps = pass.changed_steps(has_returned);
    let obstacle = match returned {
        Poll::Ready(Err(reason)) => Some(reason),
        Poll::Ready(Ok(result)) => pass.obstacle_to_end(result.is_err()),
        Poll::Pending => pass.obstacle_ahead(),
    };
    let reason_to_stop = pass.misfit.clone().or_else(|| pass.conflict()).or(obstacle);
    let (workflow, id) = key;
    reason_to_stop.map(|reason| StoppedRun { workflow, id, version: run.version.max(1), reason, changed_steps })
}
