//! The runs of workflows with their steps, without the types and the values of the program.

use actinic_actors::{
    entities::core::run::{
        kind_and_name, released::RunOfVersion1, Entry, Phase, RunState, StepOutcome, StepState, CLASS,
    },
    sorted::SortedMap,
};
use serde::Serialize;

use super::{damaged, Store};
use crate::{
    entity::{
        from_stored,
        offline::EntityRows,
        rows::{self, PARTITIONS},
    },
    Result,
};

/// A run of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredRun {
    /// The name of its workflow.
    pub workflow: String,
    /// Its id.
    pub id: String,
    /// `QUEUED`, `RUNNING`, `DONE`, `FAILED` or `CANCELLED`. `NOT_STARTED` if it has only signals or a cancel.
    pub status: &'static str,
    /// The name of its latest step.
    pub step: String,
    /// Why it has failed, tries a step again, or cannot continue.
    pub error: Option<String>,
    /// In milliseconds since 1970.
    pub started_ms: Option<u64>,
    /// In the order of their begins. A run that is done or cancelled keeps the last 100.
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
    /// `RUNNING`, `WAITING`, `DONE`, `FAILED`, `CANCELLED`, or `DROPPED` if the function has stopped waiting for it.
    pub status: &'static str,
    /// The number of its failed attempts.
    pub failures: u32,
    /// The error of the last one.
    pub error: Option<String>,
    /// In milliseconds since 1970.
    pub started_ms: Option<u64>,
    /// In milliseconds since 1970.
    pub ended_ms: Option<u64>,
}

fn known(time_ms: u64) -> Option<u64> {
    (time_ms > 0).then_some(time_ms)
}

fn step_of((key, step): (&String, &StepState)) -> StoredStep {
    let (kind, name) = kind_and_name(key);
    let (status, error) = match &step.end {
        Some((.., StepOutcome::Failed(error))) => ("FAILED", Some(error)),
        Some((.., StepOutcome::Cancelled)) => ("CANCELLED", None),
        Some(_) => ("DONE", None),
        None if step.is_left => ("DROPPED", None),
        None => (if kind == "run" { "RUNNING" } else { "WAITING" }, None),
    };
    StoredStep {
        kind: kind.to_owned(),
        name: name.to_owned(),
        status,
        failures: step.failures,
        error: error.or(step.error.as_ref()).cloned(),
        started_ms: known(step.began_ms),
        ended_ms: step.end.as_ref().and_then(|(_, at_ms, _)| known(*at_ms)),
    }
}

fn run_of(rows: &EntityRows) -> Option<StoredRun> {
    let (version, snapshot) = rows.snapshot.split_first_chunk()?;
    let mut run: RunState = match u32::from_be_bytes(*version) {
        1 => from_stored::<RunOfVersion1>(snapshot).ok()?.into(),
        _ => from_stored(snapshot).ok()?,
    };
    for event in &rows.events {
        let (entries,): (Vec<Entry>,) = from_stored(rows::split_event(event)?.2).ok()?;
        entries.into_iter().for_each(|entry| run.apply(entry));
    }
    let (workflow, id) = from_stored(rows.address.key()).ok()?;
    let (step, error) = run.progress();
    let (status, error) = match run.phase {
        Phase::NotStarted => ("NOT_STARTED", None),
        Phase::Queued => ("QUEUED", None),
        Phase::Running => ("RUNNING", error),
        Phase::Done(_) => ("DONE", None),
        Phase::Failed(error) => ("FAILED", Some(error)),
        Phase::Cancelled => ("CANCELLED", None),
    };
    let steps: SortedMap<u64, StoredStep> = run.steps.iter().map(|step| (step.1.number, step_of(step))).collect();
    Some(StoredRun {
        workflow,
        id,
        status,
        step,
        error,
        started_ms: known(run.started_ms),
        steps: steps.into_values().collect(),
    })
}

impl Store {
    /// The runs of all workflows. It activates none.
    pub fn runs(&self) -> impl Iterator<Item = Result<StoredRun>> + '_ {
        self.entity_rows(CLASS, (0..PARTITIONS).collect()).map(|rows| {
            rows.and_then(|rows| {
                run_of(&rows).ok_or_else(|| damaged(rows.address.partition(), rows.address.as_bytes()))
            })
        })
    }
}
