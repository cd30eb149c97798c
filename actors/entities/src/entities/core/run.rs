//! `RunState`: what a run of a workflow has done, as the sum of the entries of its journal. The names of its fields are a stored format.
//!
//! Invariants:
//! - The outcome of a step does not change once a later step has begun.
//! - The run's function works on a copy of the state. Its entries commute with the entries from outside.

pub mod made_up;
pub mod released;
mod step_key;

use std::{collections::BTreeSet, sync::Arc};

use actinic_actors_base::sorted::SortedMap;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub use self::step_key::{has_effects, keys_of, kind_and_name, scope_within, stem};
use super::ledger::UnixMs;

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

/// Identifies the code of a step: a hash of the executable, and a hash of the code. Zero for a wait, which has no code.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site(pub u32, pub u32);

impl Site {
    /// Whether both sites are from the same build, but name different code. Sites of different builds cannot be compared.
    #[must_use]
    pub fn differs_within_build(self, other: Self) -> bool {
        let Self(build, code) = self;
        let Self(other_build, other_code) = other;
        build == other_build && code != other_code
    }
}

/// Where the function first reached a step. A position is stored as a list.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPosition", into = "StoredPosition")]
pub struct Position {
    /// Each outcome has a place in the order in which the steps end. This is the place of the last one that the function had received.
    pub after: u64,
    pub site: Site,
    /// The number of random values that the function had drawn.
    pub draws: u32,
    /// Set if a changed function has inserted the step before stored steps. The value is the last place that existed at that time.
    pub holds_until: Option<u64>,
}

type StoredPosition = (u64, Site, u32, Option<u64>);

impl From<StoredPosition> for Position {
    fn from((after, site, draws, holds_until): StoredPosition) -> Self {
        Self { after, site, draws, holds_until }
    }
}

impl From<Position> for StoredPosition {
    fn from(Position { after, site, draws, holds_until }: Position) -> Self {
        (after, site, draws, holds_until)
    }
}

/// The stored answer of a call that an attempt has made with a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastingAnswer {
    pub partition: u16,
    pub call: u128,
    /// See [`answers`](super::answers).
    pub owner: u64,
    pub is_change: bool,
}

/// What tells a repeated start from the reuse of an id. Each part is a hash.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub input: u64,
    /// For a child: the run and the step that have started it.
    pub parent: Option<(u64, u64)>,
}

/// The claim of an attempt that goes on at the former host of its run. While the claim holds, no other attempt of its step starts.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// A random number, by which that host shows that the claim is its own.
    pub token: u64,
    pub until_ms: UnixMs,
}

/// What the attempts of a step have stored for the next attempt.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// How often they have done so.
    pub count: u64,
    pub value: Bytes,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StepState {
    /// The index of this step in the order in which the steps have begun.
    pub number: u64,
    pub began_ms: UnixMs,
    /// The end of its wait, or of the pause before its next attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub until_ms: UnixMs,
    #[serde(skip_serializing_if = "is_default")]
    pub failures: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<String>,
    /// The epoch in which the step's last attempt has panicked. The step gets no further attempt in that epoch.
    #[serde(skip_serializing_if = "is_default")]
    pub halted_in: Option<u64>,
    /// Whether a changed function has put this step before stored steps.
    #[serde(skip_serializing_if = "is_default")]
    pub is_added: bool,
    /// Whether the function has stopped waiting for it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_left: bool,
    /// Whether a retry has reopened this step, and the step has not begun again.
    #[serde(skip_serializing_if = "is_default")]
    pub is_retried: bool,
    /// The number of steps that the run had begun at the latest retry of this failed step.
    #[serde(skip_serializing_if = "is_default")]
    pub steps_at_retry: u64,
    /// `None` if release 44262130 or an earlier release has begun this step.
    #[serde(skip_serializing_if = "is_default")]
    pub position: Option<Position>,
    /// The stored answers to the keyed calls of its failed attempts.
    #[serde(skip_serializing_if = "is_default")]
    pub answers: BTreeSet<LastingAnswer>,
    #[serde(skip_serializing_if = "is_default")]
    pub claim: Option<Claim>,
    #[serde(skip_serializing_if = "is_default")]
    pub progress: Option<Progress>,
    /// A hash of each publication of its attempts since the last progress.
    #[serde(skip_serializing_if = "is_default")]
    pub published: Vec<u64>,
    /// Once the step has ended: its place in the order of ends, the time, and the outcome.
    pub end: Option<(u64, UnixMs, StepOutcome)>,
}

/// The step of another run that waits for the end of this run.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watcher {
    pub run: RunKey,
    pub seed: String,
    pub step: String,
    /// Whether a retry of that run has opened the step.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_retried: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Entry {
    // From outside.
    Started {
        seed: String,
        input: Bytes,
        at_ms: UnixMs,
        ticket: Option<String>,
        #[serde(default, skip_serializing_if = "is_default")]
        version: u32,
        #[serde(default, skip_serializing_if = "is_default")]
        origin: Option<Origin>,
        #[serde(default, skip_serializing_if = "is_default")]
        fairness_key: Option<Arc<str>>,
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
    /// Adds steps to [`RunState::failed`], for the next entry.
    Reopened(Vec<String>),
    Retry,
    AllowedChange(String),
    // From the function.
    Began {
        step: String,
        at_ms: UnixMs,
        until_ms: UnixMs,
        is_added: bool,
        /// For an added step: whether the function has reached it because another step has failed.
        #[serde(default, skip_serializing_if = "is_default")]
        follows_failure: bool,
        #[serde(default, skip_serializing_if = "is_default")]
        position: Option<Position>,
    },
    /// An attempt has made calls with keys, and has not succeeded.
    Called {
        step: String,
        answers: BTreeSet<LastingAnswer>,
    },
    Published {
        step: String,
        hash: u64,
    },
    Progressed {
        step: String,
        value: Bytes,
    },
    /// Sets, extends or ends the claim of a step.
    Claimed {
        step: String,
        claim: Option<Claim>,
    },
    OpenedTopic,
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
    /// Removes the first signal with this name. If `step` is set, the signal becomes the outcome of that step.
    Took {
        name: String,
        step: Option<String>,
        at_ms: UnixMs,
    },
    /// Moves the signal at this index in front of the earlier signals, which the function cannot take.
    Overtook(usize),
    Left {
        step: String,
    },
    /// Why the function cannot continue, or `None` once it can continue again.
    Stuck(Option<String>),
    StartedOver {
        seed: String,
        input: Bytes,
        at_ms: UnixMs,
        #[serde(default, skip_serializing_if = "is_default")]
        version: u32,
    },
    Finished {
        phase: Phase,
        #[serde(default, skip_serializing_if = "is_default")]
        has_opaque_error: bool,
        #[serde(default, skip_serializing_if = "is_default")]
        at_ms: Option<UnixMs>,
    },
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunState {
    pub phase: Phase,
    /// Unique to this run.
    pub seed: String,
    pub input: Bytes,
    pub started_ms: UnixMs,
    pub steps: SortedMap<String, StepState>,
    /// How often a step has ended so far.
    ends: u64,
    /// The signals that no wait has taken, in the order of their arrival.
    #[serde(skip_serializing_if = "is_default")]
    pub signals: Vec<(String, Bytes)>,
    #[serde(skip_serializing_if = "is_default")]
    pub notices: SortedMap<String, StepOutcome>,
    #[serde(skip_serializing_if = "is_default")]
    pub watchers: Vec<Watcher>,
    /// The steps that have failed since a step with effects last began, or since a cancel. A retry opens them again.
    #[serde(skip_serializing_if = "is_default")]
    pub failed: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub is_cancelled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub stuck: Option<String>,
    /// The run's name in the queue of its workflow, if the workflow has a limit.
    #[serde(skip_serializing_if = "is_default")]
    pub ticket: Option<String>,
    /// The version of the workflow when the run began. Zero if release c376caed or an earlier release has begun it without one.
    #[serde(skip_serializing_if = "is_default")]
    pub version: u32,
    /// `None` if release 44262130 or an earlier release has started the run.
    #[serde(skip_serializing_if = "is_default")]
    pub origin: Option<Origin>,
    /// The names of the steps that an operator has allowed a build to remove or change.
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_changes: BTreeSet<String>,
    /// Whether the text of its failure is not for web clients.
    #[serde(skip_serializing_if = "is_default")]
    pub has_opaque_error: bool,
    /// The start of the run's retention. If the run has ended without this time, the first search for expired runs sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub kept_since_ms: Option<UnixMs>,
    #[serde(skip_serializing_if = "is_default")]
    pub fairness_key: Option<Arc<str>>,
    /// Whether the function has asked for the topic of the run.
    #[serde(skip_serializing_if = "is_default")]
    pub has_topic: bool,
    /// Once the run has ended for good: a hash of each signal that its kept steps have taken.
    #[serde(skip_serializing_if = "is_default")]
    taken_signals: BTreeSet<u64>,
}

fn hash_of_signal(name: &str, value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(name.as_bytes()))
}

/// What must happen to a run because of its workflow's retention.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// Set [`RunState::kept_since_ms`].
    Stamp,
    Delete,
}

impl StepState {
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.end.is_none() && !self.is_left
    }

    /// Whether the function has stopped waiting for it, as for the loser of a race.
    #[must_use]
    pub fn was_dropped(&self) -> bool {
        self.is_left && !self.is_retried
    }

    /// Gives the step all its attempts again.
    fn reopen(&mut self) {
        *self = Self {
            number: self.number,
            began_ms: self.began_ms,
            is_added: self.is_added,
            is_left: true,
            is_retried: true,
            steps_at_retry: self.steps_at_retry,
            position: self.position,
            answers: std::mem::take(&mut self.answers),
            progress: self.progress.take(),
            published: std::mem::take(&mut self.published),
            ..Self::default()
        };
    }

    /// Drops what only a further attempt would need.
    fn forget_attempts(&mut self) {
        self.progress = None;
        self.published = Vec::new();
    }
}

impl RunState {
    pub fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Started { seed, input, at_ms, ticket, version, origin, fairness_key } => {
                self.ticket = ticket;
                self.fairness_key = fairness_key;
                self.origin = origin;
                self.phase = self.first_phase();
                self.apply(Entry::StartedOver { seed, input, at_ms, version });
            }
            Entry::Admitted => self.phase = Phase::Running,
            Entry::Signal { name, value } => {
                self.signals.push((name, value));
                self.kept_since_ms = None;
            }
            Entry::Notice { step, outcome } => {
                self.notices.insert(step, outcome);
            }
            Entry::Watched(watcher) => self.watchers.push(watcher),
            Entry::Cancel => {
                self.is_cancelled = true;
                self.failed.clear();
            }
            Entry::Reopened(steps) => self.failed.extend(steps),
            Entry::Retry => self.retry(),
            Entry::AllowedChange(name) => {
                self.allowed_changes.insert(name);
            }
            Entry::Began { step, at_ms, until_ms, is_added, follows_failure, position } => {
                let number = self.steps.len() as u64;
                let moves_past_failures = !is_added || follows_failure;
                if has_effects(&step) && moves_past_failures {
                    self.failed.clear();
                }
                let step = self.steps.entry(step).or_insert(StepState {
                    number,
                    began_ms: at_ms,
                    until_ms,
                    is_added,
                    position,
                    ..StepState::default()
                });
                if step.halted_in.is_some() {
                    step.reopen();
                }
                // `reopen` has reset `until_ms`. It is set again, since the wait for a child must have no time limit.
                if step.is_retried {
                    step.until_ms = until_ms;
                }
                step.is_left = false;
                step.is_retried = false;
            }
            Entry::Called { step, answers } => self.steps.entry(step).or_default().answers.extend(answers),
            Entry::Published { step, hash } => self.steps.entry(step).or_default().published.push(hash),
            Entry::Progressed { step, value } => {
                let step = self.steps.entry(step).or_default();
                let count = step.progress.as_ref().map_or(0, |progress| progress.count) + 1;
                step.progress = Some(Progress { count, value });
                step.published.clear();
                step.answers.clear();
            }
            Entry::Claimed { step, claim } => self.steps.entry(step).or_default().claim = claim,
            Entry::OpenedTopic => self.has_topic = true,
            Entry::Failed { step, error, until_ms, halted_in } => {
                let step = self.steps.entry(step).or_default();
                step.failures += 1;
                step.error = Some(error);
                step.until_ms = until_ms;
                step.halted_in = halted_in;
            }
            Entry::Ended { step, at_ms, outcome } => self.end(step, at_ms, outcome),
            Entry::Took { name, step, at_ms } => {
                let Some(first) = self.signals.iter().position(|(signal, _)| *signal == name) else { return };
                let (_, value) = self.signals.remove(first);
                if let Some(step) = step {
                    self.end(step, at_ms, StepOutcome::Value(value));
                }
            }
            Entry::Overtook(index) => self.signals[..=index].rotate_right(1),
            Entry::Left { step } => {
                let step = self.steps.entry(step).or_default();
                step.is_left = true;
                step.claim = None;
            }
            Entry::Stuck(reason) => self.stuck = reason,
            Entry::StartedOver { seed, input, at_ms, version } => {
                let Self { phase, signals, watchers, is_cancelled, ticket, origin, fairness_key, has_topic, .. } =
                    std::mem::take(self);
                *self = Self {
                    phase,
                    seed,
                    input,
                    started_ms: at_ms,
                    signals,
                    watchers,
                    is_cancelled,
                    ticket,
                    version,
                    origin,
                    fairness_key,
                    has_topic,
                    ..Self::default()
                };
            }
            Entry::Finished { phase, has_opaque_error, at_ms } => {
                self.has_opaque_error = has_opaque_error;
                self.finish(phase);
                self.kept_since_ms = at_ms;
            }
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
        if has_failed {
            self.failed.push(step.clone());
        }
        self.ends += 1;
        let step = self.steps.entry(step).or_default();
        if has_failed {
            step.failures += 1;
        }
        if matches!(outcome, StepOutcome::Value(_)) {
            step.answers.clear();
            step.forget_attempts();
        }
        step.claim = None;
        step.end = Some((self.ends, at_ms, outcome));
    }

    fn retry(&mut self) {
        if matches!(self.phase, Phase::Failed(_)) {
            self.phase = self.first_phase();
            let begun = self.steps.len() as u64;
            for step in std::mem::take(&mut self.failed) {
                if let Some(step) = self.steps.get_mut(&step) {
                    step.steps_at_retry = begun;
                    step.reopen();
                }
            }
        }
        for step in self.steps.values_mut().filter(|step| step.end.is_none() && step.halted_in.is_some()) {
            step.reopen();
        }
    }

    fn finish(&mut self, phase: Phase) {
        self.watchers.clear();
        self.stuck = None;
        self.phase = phase;
        if self.is_final() {
            let Self { phase, started_ms, mut steps, version, origin, has_topic, .. } = std::mem::take(self);
            let first_kept = (steps.len() as u64).saturating_sub(KEPT_STEPS_MAX);
            let mut taken_signals = BTreeSet::new();
            for (key, step) in &mut steps {
                if let (("signal", name), Some((.., StepOutcome::Value(value)))) = (kind_and_name(key), &step.end)
                    && step.number >= first_kept
                {
                    taken_signals.insert(hash_of_signal(name, value));
                }
                step.position = None;
                step.forget_attempts();
                if !step.was_dropped() {
                    step.answers.clear();
                }
                if let Some((.., outcome)) = &mut step.end
                    && matches!(outcome, StepOutcome::Value(_))
                {
                    *outcome = StepOutcome::Empty;
                }
            }
            steps.retain(|_, step| step.number >= first_kept || !step.answers.is_empty());
            *self = Self { phase, started_ms, steps, version, origin, has_topic, taken_signals, ..Self::default() };
        }
    }

    /// Whether the run has ended after it has taken an equal signal.
    #[must_use]
    pub fn has_taken(&self, name: &str, value: &[u8]) -> bool {
        self.taken_signals.contains(&hash_of_signal(name, value))
    }

    /// Whether an attempt or a child may have begun. It also works for a run that has ended, and has kept only its last steps.
    #[must_use]
    pub fn may_have_had_effects(&self) -> bool {
        self.steps.iter().any(|(key, step)| {
            let (kind, _) = kind_and_name(key);
            let was_spared =
                kind == "run" && step.failures == 0 && matches!(step.end, Some((.., StepOutcome::Cancelled)));
            step.number >= KEPT_STEPS_MAX || (has_effects(key) && !was_spared)
        })
    }

    /// The place of the latest outcome in the order of ends.
    #[must_use]
    pub fn ends(&self) -> u64 {
        self.ends
    }

    /// Whether the run has ended for good, so that even a retry cannot continue it.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(self.phase, Phase::Done(_) | Phase::Cancelled)
    }

    /// Returns what the retention requires now. A retention applies to a run that has ended. It also applies to signals or a cancel that
    /// were sent to an id without a run.
    #[must_use]
    pub fn expiry(&self, retention_ms: u64, now: UnixMs) -> Option<Expiry> {
        let has_retention = match self.phase {
            Phase::NotStarted => self.watchers.is_empty() && (self.is_cancelled || !self.signals.is_empty()),
            Phase::Queued | Phase::Running => false,
            Phase::Done(_) | Phase::Failed(_) | Phase::Cancelled => true,
        };
        if !has_retention {
            return None;
        }
        let Some(since) = self.kept_since_ms else { return Some(Expiry::Stamp) };
        let is_expired = now.saturating_sub(since) >= retention_ms;
        is_expired.then_some(Expiry::Delete)
    }

    /// The name and the error of the step to display. It prefers an open step that fails, then any open step, then the latest step.
    #[must_use]
    pub fn progress(&self) -> (String, Option<String>) {
        let preferred = self.steps.iter().max_by_key(|(_, step)| {
            let is_failing = step.is_open() && step.error.is_some();
            (step.is_open(), is_failing, step.number)
        });
        let Some((key, step)) = preferred else { return (String::new(), self.stuck.clone()) };
        let (_, name) = kind_and_name(key);
        let mut error = self.stuck.clone();
        if error.is_none() && step.is_open() {
            error = step.error.clone();
        }
        (name.to_owned(), error)
    }
}
