//! The runs of workflows with their steps, without the types and the values of the program.

use actinic_actors::{
    entities::core::run::{
        keys_of, kind_and_name, released::RunOfVersion1, Entry, Phase, RunKey, RunState, StepOutcome, StepState, CLASS,
    },
    sorted::SortedMap,
};
use serde::Serialize;

use super::{damaged, Store};
use crate::{
    entity::{
        class::offline::EntityRows,
        record::{
            rows::{self, PARTITIONS},
            wire::from_stored,
        },
    },
    Result,
};

/// A run of a workflow with its steps, from [`Store::runs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredRun {
    /// The name of its workflow.
    pub workflow: String,
    /// Its id.
    pub id: String,
    /// The version that the workflow had when the run began. Runs of earlier releases may have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// `QUEUED`, `RUNNING`, `STOPPED`, `DONE`, `FAILED` or `CANCELLED`. `NOT_STARTED` if it has only signals or a cancel.
    pub status: &'static str,
    /// The name of its latest step.
    pub step: String,
    /// Why the run has failed, is retrying a step, or cannot continue.
    pub error: Option<String>,
    /// When it has started, in milliseconds since 1970.
    pub started_ms: Option<u64>,
    /// Its steps, in the order in which they have begun. A run that is done or cancelled keeps the last 100.
    pub steps: Vec<StoredStep>,
}

/// A step of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredStep {
    /// `run`, `sleep`, `signal`, `child` or `result`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Its keys from `Steps::keyed`, the outermost first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// `RUNNING`, `WAITING`, `DONE`, `FAILED`, `CANCELLED`, or `DROPPED` if the function has stopped waiting for it.
    pub status: &'static str,
    /// The number of its failed attempts.
    pub failures: u32,
    /// The error of its last failed attempt.
    pub error: Option<String>,
    /// When it has started, in milliseconds since 1970.
    pub started_ms: Option<u64>,
    /// When it has ended, in milliseconds since 1970.
    pub ended_ms: Option<u64>,
}

/// A run stores 0 for a time that is not known.
fn known_time(time_ms: u64) -> Option<u64> {
    (time_ms > 0).then_some(time_ms)
}

fn step_of(key: &str, step: &StepState) -> StoredStep {
    let (kind, name) = kind_and_name(key);
    let (status, final_error) = match &step.end {
        Some((.., StepOutcome::Failed(error))) => ("FAILED", Some(error)),
        Some((.., StepOutcome::Cancelled)) => ("CANCELLED", None),
        Some(_) => ("DONE", None),
        None if step.is_left => ("DROPPED", None),
        None if kind == "run" => ("RUNNING", None),
        None => ("WAITING", None),
    };
    StoredStep {
        kind: kind.to_owned(),
        name: name.to_owned(),
        keys: keys_of(key),
        status,
        failures: step.failures,
        error: final_error.or(step.error.as_ref()).cloned(),
        started_ms: known_time(step.began_ms),
        ended_ms: step.end.as_ref().and_then(|(_, at_ms, _)| known_time(*at_ms)),
    }
}

pub(crate) fn state_of_run(rows: &EntityRows) -> Option<(RunKey, RunState)> {
    let (version, snapshot) = rows.snapshot.split_first_chunk()?;
    let mut run: RunState = match u32::from_be_bytes(*version) {
        1 => from_stored::<RunOfVersion1>(snapshot).ok()?.into(),
        _ => from_stored(snapshot).ok()?,
    };
    for event in &rows.events {
        let (_, _, arguments) = rows::split_event(event)?;
        let (entries,): (Vec<Entry>,) = from_stored(arguments).ok()?;
        for entry in entries {
            run.apply(entry);
        }
    }
    let key = from_stored(rows.address.key()).ok()?;
    Some((key, run))
}

fn run_of((workflow, id): RunKey, run: RunState) -> StoredRun {
    let (latest_step, current_error) = run.progress();
    let (status, error) = match run.phase {
        Phase::NotStarted => ("NOT_STARTED", None),
        Phase::Queued => ("QUEUED", None),
        Phase::Running if run.stuck.is_some() => ("STOPPED", current_error),
        Phase::Running => ("RUNNING", current_error),
        Phase::Done(_) => ("DONE", None),
        Phase::Failed(error) => ("FAILED", Some(error)),
        Phase::Cancelled => ("CANCELLED", None),
    };
    let steps_by_number: SortedMap<u64, StoredStep> =
        run.steps.iter().map(|(key, step)| (step.number, step_of(key, step))).collect();
    StoredRun {
        workflow,
        id,
        version: (run.version > 0).then_some(run.version),
        status,
        step: latest_step,
        error,
        started_ms: known_time(run.started_ms),
        steps: steps_by_number.into_values().collect(),
    }
}

impl Store {
    /// Lists the runs of all workflows. It activates no run.
    pub fn runs(&self) -> impl Iterator<Item = Result<StoredRun>> + '_ {
        self.examine_runs(run_of)
    }

    /// Applies `examine` to each run. User code that `examine` runs cannot call an entity.
    pub(crate) fn examine_runs<T>(
        &self,
        examine: fn(RunKey, RunState) -> T,
    ) -> impl Iterator<Item = Result<T>> + use<'_, T> {
        self.entity_rows(CLASS, (0..PARTITIONS).collect()).map(move |rows| {
            let rows = rows?;
            let examined = rows.run(|| {
                let Some((key, run)) = state_of_run(&rows) else { return Ok(None) };
                Ok(Some(examine(key, run)))
            });
            match examined {
                Ok(Some(finding)) => Ok(finding),
                Ok(None) | Err(_) => Err(damaged(rows.address.partition(), rows.address.as_bytes())),
            }
        })
    }
}
