//! `RunState`: what a run of a workflow has done, as the sum of the entries of its journal. The names of its fields are a stored format.
//!
//! Invariants:
//! - The key of a step is its kind, its name, and its number among the steps with that name.
//! - The outcome of a step does not change once a later step has begun.
//! - The entries from outside commute with those of the run's function, which works on a copy.

pub mod made_up;
pub mod released;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ledger::UnixMs;
use crate::sorted::SortedMap;

/// The `entity_name` of all runs.
pub const CLASS: &str = "actinic.Run";
/// The number of steps that a finished run keeps for its display.
const KEPT_STEPS_MAX: u64 = 100;

/// A workflow and an id.
pub type RunKey = (String, String);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    NotStarted,
    Queued,
    Running,
    Done(Bytes),
    Failed(String),
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    Value(Bytes),
    /// A wait has reached its time, or a finished run has dropped the value.
    Empty,
    Failed(String),
    Cancelled,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StepState {
    /// Its place among the begins.
    pub number: u64,
    pub began_ms: UnixMs,
    /// The end of its wait, or of the pause before its next attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub until_ms: UnixMs,
    #[serde(skip_serializing_if = "is_default")]
    pub failures: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<String>,
    /// The epoch in which its last attempt has panicked. It gets no further one there.
    #[serde(skip_serializing_if = "is_default")]
    pub halted_in: Option<u64>,
    /// Whether a changed function has put it before stored steps.
    #[serde(skip_serializing_if = "is_default")]
    pub is_added: bool,
    /// Whether the function has stopped waiting for it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_left: bool,
    /// Its place among the ends, the time, and the outcome.
    pub end: Option<(u64, UnixMs, StepOutcome)>,
}

/// The step of another run that waits for the end of this one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watcher {
    pub run: RunKey,
    pub seed: String,
    pub step: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Entry {
    // From outside.
    Started {
        seed: String,
        input: Bytes,
        at_ms: UnixMs,
        ticket: Option<String>,
    },
    Admitted,
    Signal {
        name: String,
        value: Bytes,
    },
    /// The run for which a step waits has ended.
    Notice {
        step: String,
        outcome: StepOutcome,
    },
    Watched(Watcher),
    Cancel,
    Retry,
    // From the function.
    Began {
        step: String,
        at_ms: UnixMs,
        until_ms: UnixMs,
        is_added: bool,
    },
    Failed {
        step: String,
        error: String,
        until_ms: UnixMs,
        halted_in: Option<u64>,
    },
    Ended {
        step: String,
        at_ms: UnixMs,
        outcome: StepOutcome,
    },
    /// Removes the first signal with this name. It is the outcome of the step, if there is one.
    Took {
        name: String,
        step: Option<String>,
        at_ms: UnixMs,
    },
    Left {
        step: String,
    },
    /// Why the function cannot continue, or `None` if it does again.
    Stuck(Option<String>),
    StartedOver {
        seed: String,
        input: Bytes,
        at_ms: UnixMs,
    },
    Finished {
        phase: Phase,
    },
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunState {
    pub phase: Phase,
    /// Differs between all runs.
    pub seed: String,
    pub input: Bytes,
    pub started_ms: UnixMs,
    pub steps: SortedMap<String, StepState>,
    /// The number of ends so far.
    ends: u64,
    /// The signals that no wait has taken, in the order of their arrival.
    #[serde(skip_serializing_if = "is_default")]
    pub signals: Vec<(String, Bytes)>,
    #[serde(skip_serializing_if = "is_default")]
    pub notices: SortedMap<String, StepOutcome>,
    #[serde(skip_serializing_if = "is_default")]
    pub watchers: Vec<Watcher>,
    /// The steps that have failed since the last begin of a step with effects, or a cancel. A retry opens them again.
    #[serde(skip_serializing_if = "is_default")]
    pub failed: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub is_cancelled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub stuck: Option<String>,
    /// Its name in the queue of its workflow, if that has a limit.
    #[serde(skip_serializing_if = "is_default")]
    pub ticket: Option<String>,
}

/// The kind and the name in the key of a step.
#[must_use]
pub fn kind_and_name(step: &str) -> (&str, &str) {
    let (kind, rest) = step.split_once(' ').unwrap_or_default();
    (kind, rest.rsplit_once(' ').unwrap_or_default().0)
}

#[must_use]
pub fn has_effects(step: &str) -> bool {
    matches!(kind_and_name(step).0, "run" | "child")
}

impl StepState {
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.end.is_none() && !self.is_left
    }

    /// It gets all its attempts again.
    fn reopen(&mut self) {
        *self = Self {
            number: self.number,
            began_ms: self.began_ms,
            is_added: self.is_added,
            is_left: true,
            ..Self::default()
        };
    }
}

impl RunState {
    pub fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Started { seed, input, at_ms, ticket } => {
                self.ticket = ticket;
                self.phase = self.first_phase();
                self.apply(Entry::StartedOver { seed, input, at_ms });
            }
            Entry::Admitted => self.phase = Phase::Running,
            Entry::Signal { name, value } => self.signals.push((name, value)),
            Entry::Notice { step, outcome } => _ = self.notices.insert(step, outcome),
            Entry::Watched(watcher) => self.watchers.push(watcher),
            Entry::Cancel => {
                self.is_cancelled = true;
                self.failed.clear();
            }
            Entry::Retry => self.retry(),
            Entry::Began { step, at_ms, until_ms, is_added } => {
                let number = self.steps.len() as u64;
                if has_effects(&step) && !is_added {
                    self.failed.clear();
                }
                let step = self.steps.entry(step).or_insert(StepState {
                    number,
                    began_ms: at_ms,
                    until_ms,
                    is_added,
                    ..StepState::default()
                });
                if step.halted_in.is_some() {
                    step.reopen();
                }
                step.is_left = false;
            }
            Entry::Failed { step, error, until_ms, halted_in } => {
                let step = self.steps.entry(step).or_default();
                *step =
                    StepState { failures: step.failures + 1, error: Some(error), until_ms, halted_in, ..step.clone() };
            }
            Entry::Ended { step, at_ms, outcome } => self.end(step, at_ms, outcome),
            Entry::Took { name, step, at_ms } => {
                let taken = self.signals.extract_if(.., |(of, _)| *of == name).next();
                if let Some((step, (_, value))) = step.zip(taken) {
                    self.end(step, at_ms, StepOutcome::Value(value));
                }
            }
            Entry::Left { step } => self.steps.entry(step).or_default().is_left = true,
            Entry::Stuck(reason) => self.stuck = reason,
            Entry::StartedOver { seed, input, at_ms } => {
                let Self { phase, signals, watchers, is_cancelled, ticket, .. } = std::mem::take(self);
                *self = Self {
                    phase,
                    seed,
                    input,
                    started_ms: at_ms,
                    signals,
                    watchers,
                    is_cancelled,
                    ticket,
                    ..Self::default()
                };
            }
            Entry::Finished { phase } => self.finish(phase),
        }
    }

    fn first_phase(&self) -> Phase {
        if self.ticket.is_some() {
            Phase::Queued
        } else {
            Phase::Running
        }
    }

    fn end(&mut self, step: String, at_ms: UnixMs, outcome: StepOutcome) {
        self.notices.remove(&step);
        let has_failed = matches!(outcome, StepOutcome::Failed(_));
        self.failed.extend(has_failed.then(|| step.clone()));
        self.ends += 1;
        let step = self.steps.entry(step).or_default();
        step.failures += u32::from(has_failed);
        step.end = Some((self.ends, at_ms, outcome));
    }

    fn retry(&mut self) {
        if matches!(self.phase, Phase::Failed(_)) {
            self.phase = self.first_phase();
            for step in std::mem::take(&mut self.failed) {
                self.steps.entry(step).and_modify(StepState::reopen);
            }
        }
        self.steps
            .values_mut()
            .filter(|step| step.end.is_none() && step.halted_in.is_some())
            .for_each(StepState::reopen);
    }

    fn finish(&mut self, phase: Phase) {
        self.watchers.clear();
        self.stuck = None;
        self.phase = phase;
        if self.is_final() {
            let Self { phase, started_ms, mut steps, .. } = std::mem::take(self);
            let first = (steps.len() as u64).saturating_sub(KEPT_STEPS_MAX);
            steps.retain(|_, step| step.number >= first);
            let outcomes = steps.values_mut().filter_map(|step| Some(&mut step.end.as_mut()?.2));
            outcomes
                .filter(|outcome| matches!(outcome, StepOutcome::Value(_)))
                .for_each(|outcome| *outcome = StepOutcome::Empty);
            *self = Self { phase, started_ms, steps, ..Self::default() };
        }
    }

    /// Whether not even a retry continues it.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(self.phase, Phase::Done(_) | Phase::Cancelled)
    }

    /// The name and the error of the step that says most: an open one that fails, or else the latest.
    #[must_use]
    pub fn progress(&self) -> (String, Option<String>) {
        let latest = self
            .steps
            .iter()
            .max_by_key(|(_, step)| (step.is_open(), step.is_open() && step.error.is_some(), step.number));
        let error = self.stuck.clone().or_else(|| latest.filter(|(_, step)| step.is_open())?.1.error.clone());
        (latest.map_or("", |(key, _)| kind_and_name(key).1).to_owned(), error)
    }
}
