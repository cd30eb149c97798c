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
    /// What does not fit.
    pub reason: String,
    /// The names of its stored steps that this build has removed or changed. See [`Run::allow_change`](super::Run::allow_change).
    pub changed_steps: Vec<String>,
}

/// The open runs of a service that this build would stop. Call it in the build that you are about to deploy, or to roll back to.
///
/// It only reads the storage, attempts no step, and needs no [`Runtime`](crate::Runtime). It does not know the outcomes of new steps, so a
/// run can still stop if such an outcome leads past its stored steps.
///
/// ```no_run
/// let store = actinic::entity::Store::open("folder:actinic-data", "default")?;
/// for run in actinic::workflow::stopped_runs(&store) {
///     let run = run?;
///     println!("{} {}: {}", run.workflow, run.id, run.reason);
/// }
/// # Ok::<(), actinic::Error>(())
/// ```
pub fn stopped_runs(store: &Store) -> impl Iterator<Item = Result<StoppedRun>> + '_ {
    store.examine_runs(|key, run| check(key, &run)).filter_map(Result::transpose)
}

fn check(key: RunKey, run: &RunState) -> Option<StoppedRun> {
    if !matches!(run.phase, Phase::Queued | Phase::Running) {
        return None;
    }
    let (pass, returned) = Player::replay(key.clone(), run.clone());
    let pass = pass.lock();
    let changed_steps = pass.changed_steps(matches!(returned, Poll::Ready(Ok(_))));
    let reason = match returned {
        Poll::Ready(Err(reason)) => Some(reason),
        Poll::Ready(Ok(result)) => pass.obstacle_to_end(result.is_err()),
        Poll::Pending => pass.obstacle_ahead(),
    };
    let reason = pass.misfit.clone().or_else(|| pass.conflict()).or(reason)?;
    let (workflow, id) = key;
    Some(StoppedRun { workflow, id, version: run.version.max(1), reason, changed_steps })
}
