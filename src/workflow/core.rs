//! `History`: the stored steps of a run, and what follows from them. The names of its fields are a stored format.
//!
//! Invariants:
//! - A step is found by its name and the number of earlier steps with that name.
//! - The outcome of a step does not change once a later step was attempted.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::entity::policy::CallPolicy;

/// Milliseconds since 1970.
pub(super) type UnixMs = u64;

/// The encoded value of a step or signal, `None` at the end of a wait, or the text of an error.
pub(super) type Outcome = Result<Option<Bytes>, String>;

#[derive(Clone, Serialize, Deserialize)]
enum Step {
    Waits { until: UnixMs, failures: u32, error: Option<String> },
    Ended(Outcome),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Return(Outcome),
    WaitUntil(UnixMs),
    Attempt,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct History {
    steps: BTreeMap<String, Step>,
    /// The signals that no wait has taken, in the order of their arrival.
    signals: Vec<(String, Bytes)>,
    /// The step of the latest attempt, if that has failed.
    failed: Option<String>,
    /// The steps that a changed function has put before stored ones.
    #[serde(default)]
    added: BTreeSet<String>,
}

fn after(now: UnixMs, delay: Duration) -> UnixMs {
    now.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
}

impl History {
    pub(super) fn on_signal(&mut self, name: String, value: Bytes) {
        self.signals.push((name, value));
    }

    /// Removes the signals with this name that a wait cannot read. Returns their number.
    pub(super) fn drop_signals(&mut self, name: &str, fits: impl Fn(&[u8]) -> bool) -> usize {
        self.signals.extract_if(.., |(of, value)| of == name && !fits(value)).count()
    }

    /// Gives the last step all its attempts again, if it has failed.
    pub(super) fn reopen(&mut self) {
        self.failed.take().and_then(|step| self.steps.remove(&step));
    }

    pub(super) fn has(&self, step: &str) -> bool {
        self.steps.contains_key(step)
    }

    pub(super) fn add(&mut self, step: &str) {
        self.added.insert(step.to_owned());
    }

    pub(super) fn is_added(&self, step: &str) -> bool {
        self.added.contains(step)
    }

    /// If `step` is new: the steps with effects that are stored, and that a pass has not met before it.
    pub(super) fn skipped(&self, step: &str, passed: &BTreeSet<String>) -> BTreeSet<String> {
        if self.has(step) || self.is_added(step) {
            return BTreeSet::new();
        }
        self.steps.keys().filter(|stored| stored.starts_with("run ") && !passed.contains(*stored)).cloned().collect()
    }

    /// The names of the signals that no wait has taken.
    pub(super) fn signal_names(&self) -> BTreeSet<&str> {
        self.signals.iter().map(|(name, _)| &name[..]).collect()
    }

    pub(super) fn signal_count(&self) -> usize {
        self.signals.len()
    }

    pub(super) fn next(&self, step: &str, now: UnixMs) -> Next {
        match self.steps.get(step) {
            Some(Step::Ended(outcome)) => Next::Return(outcome.clone()),
            Some(Step::Waits { until, .. }) if now < *until => Next::WaitUntil(*until),
            _ => Next::Attempt,
        }
    }

    pub(super) fn error_of(&self, step: &str) -> Option<String> {
        let Step::Waits { error, .. } = self.steps.get(step)? else { return None };
        error.clone()
    }

    /// Returns the time at which the run continues.
    pub(super) fn on_attempt(&mut self, step: &str, outcome: Outcome, policy: CallPolicy, now: UnixMs) -> UnixMs {
        let failures = if let Some(Step::Waits { failures, .. }) = self.steps.get(step) { failures + 1 } else { 1 };
        let until = policy.pause_after(failures).filter(|_| outcome.is_err()).map(|pause| after(now, pause));
        // An added step comes before the one that has failed.
        let later = self.failed.take().filter(|failed| failed != step && self.is_added(step));
        self.failed = outcome.is_err().then(|| step.to_owned()).or(later);
        let record = match until {
            Some(until) => Step::Waits { until, failures, error: outcome.err() },
            None => Step::Ended(outcome),
        };
        self.steps.insert(step.to_owned(), record);
        until.unwrap_or(now)
    }

    /// Begins or continues a wait for a time or a signal. Returns its outcome, or else the time at which the run continues.
    pub(super) fn wait(
        &mut self,
        step: &str,
        signal: Option<&str>,
        timeout: Duration,
        now: UnixMs,
    ) -> Result<Outcome, UnixMs> {
        let record = self.steps.entry(step.to_owned()).or_insert(Step::Waits {
            until: after(now, timeout),
            failures: 0,
            error: None,
        });
        let value = match (&*record, self.signals.iter().position(|(name, _)| Some(&name[..]) == signal)) {
            (Step::Ended(outcome), _) => return Ok(outcome.clone()),
            (_, Some(at)) => Some(self.signals.remove(at).1),
            (Step::Waits { until, .. }, None) if now < *until => return Err(*until),
            _ => None,
        };
        *record = Step::Ended(Ok(value));
        // The outcome is stored before a step acts on it. After a crash, a late signal could otherwise replace a timeout.
        Err(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_keeps_its_deadline_and_its_outcome() {
        let mut history = History::default();
        let wait = |history: &mut History, step, now| history.wait(step, Some("go"), Duration::from_millis(100), now);
        assert_eq!([0, 60, 130].map(|now| wait(&mut history, "first", now)), [Err(100), Err(100), Err(130)]);
        history.on_signal("go".to_owned(), "late".into());
        assert_eq!(wait(&mut history, "first", 140), Ok(Ok(None)));
        assert_eq!([150, 160].map(|now| wait(&mut history, "second", now)), [Err(150), Ok(Ok(Some("late".into())))]);
    }

    #[test]
    fn a_step_backs_off_and_then_fails_for_good() {
        let (mut history, policy) =
            (History::default(), CallPolicy::default().max_attempts(3).backoff(Duration::from_millis(10)));
        assert_eq!([0, 10].map(|now| history.on_attempt("pay", Err("busy".to_owned()), policy, now)), [10, 30]);
        assert_eq!([29, 30].map(|now| history.next("pay", now)), [Next::WaitUntil(30), Next::Attempt]);
        history.on_attempt("pay", Err("down".to_owned()), policy, 30);
        assert_eq!(history.next("pay", 30), Next::Return(Err("down".to_owned())));
    }
}
