//! Version 1 of a run, as release 5ac21ebe stores it. It has no times, and its steps ran one after another, so they need no order.

use actinic_actors_base::sorted::SortedMap;
use bytes::Bytes;
use serde::Deserialize;

use super::{Phase, RunState, StepOutcome, StepState};

#[derive(Deserialize)]
pub struct RunOfVersion1 {
    seed: String,
    input: Bytes,
    status: Status,
    history: History,
}

#[derive(Deserialize)]
enum Status {
    NotStarted,
    Running {},
    Done(Bytes),
    Failed(String),
}

#[derive(Deserialize)]
struct History {
    steps: SortedMap<String, Step>,
    signals: Vec<(String, Bytes)>,
    failed: Option<String>,
    #[serde(default)]
    added: Vec<String>,
}

#[derive(Deserialize)]
enum Step {
    Waits { until: u64, failures: u32, error: Option<String> },
    Ended(Result<Option<Bytes>, String>),
}

impl From<RunOfVersion1> for RunState {
    fn from(RunOfVersion1 { seed, input, status, history }: RunOfVersion1) -> Self {
        let phase = match status {
            Status::NotStarted => Phase::NotStarted,
            Status::Running {} => Phase::Running,
            Status::Done(value) => Phase::Done(value),
            Status::Failed(error) => Phase::Failed(error),
        };
        let mut run = Self { phase, seed, input, signals: history.signals, ..Self::default() };
        for ((key, step), number) in history.steps.into_iter().zip(0..) {
            let begun = StepState { number, is_added: history.added.contains(&key), ..StepState::default() };
            let step = match step {
                Step::Waits { until, failures, error } => StepState { until_ms: until, failures, error, ..begun },
                Step::Ended(outcome) => {
                    if history.failed.as_ref() == Some(&key) {
                        run.failed.push(key.clone());
                    }
                    let outcome = match outcome {
                        Ok(Some(value)) => StepOutcome::Value(value),
                        Ok(None) => StepOutcome::Empty,
                        Err(error) => StepOutcome::Failed(error),
                    };
                    StepState { end: Some((0, 0, outcome)), ..begun }
                }
            };
            run.steps.insert(key, step);
        }
        run
    }
}
