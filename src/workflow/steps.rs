//! `Steps`: one pass of a workflow's function over its history. It ends at the first step that has no stored outcome.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    future::Future,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    core::{History, Next, Outcome, UnixMs},
    rehearsal::Rehearsal,
};
use crate::{
    entity::{from_stored, identity::hash, now_ms, policy::CallPolicy, stored, warn},
    Data,
};

/// Each step stores and replays the whole history.
pub(super) const STEPS_MAX: usize = 1_000;

/// A step has no attempt left, a signal does not fit its type, or the run has over 1,000 steps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("step `{step}`: {message}")]
#[non_exhaustive]
pub struct StepError {
    /// The name of the step.
    pub step: String,
    /// The text of its last error.
    pub message: String,
}

impl StepError {
    fn new(step: &str, message: impl Display) -> Self {
        Self { step: step.to_owned(), message: message.to_string() }
    }
}

/// Where a pass has ended.
pub(super) struct Pause {
    pub(super) step: String,
    pub(super) error: Option<String>,
    pub(super) until: UnixMs,
}

pub(super) struct Pass {
    pub(super) history: History,
    pub(super) pause: Option<Pause>,
    /// The new step at which it has paused, and the stored ones that it has not met before.
    pub(super) doubt: Option<(String, BTreeSet<String>)>,
    pub(super) rehearsal: Option<Rehearsal>,
}

impl Pass {
    pub(super) fn new(history: History) -> Self {
        Self { history, pause: None, doubt: None, rehearsal: None }
    }
}

/// The first parameter of a workflow. A step is known by its name, which a loop can repeat.
pub struct Steps {
    pass: Arc<Mutex<Pass>>,
    /// Differs between all runs.
    seed: String,
    /// How often each name was used in this pass.
    uses: BTreeMap<String, usize>,
    /// The keys of the steps of this pass.
    passed: BTreeSet<String>,
    policy: CallPolicy,
    time_limit: Duration,
}

impl Steps {
    pub(super) fn new(pass: Arc<Mutex<Pass>>, seed: String) -> Self {
        Self {
            pass,
            seed,
            uses: BTreeMap::new(),
            passed: BTreeSet::new(),
            policy: CallPolicy::default(),
            time_limit: Duration::from_secs(60),
        }
    }

    /// The attempts of each later step, and the pause after its first failure, which doubles ten times at most.
    /// The defaults are 20 and 50 ms, which gives about eight minutes.
    pub fn retries(&mut self, max_attempts: u32, backoff: Duration) -> &mut Self {
        self.policy = self.policy.max_attempts(max_attempts).backoff(backoff);
        self
    }

    /// The time after which an attempt of a later step counts as failed. The default is a minute.
    pub fn time_limit(&mut self, limit: Duration) -> &mut Self {
        self.time_limit = limit;
        self
    }

    /// Runs `attempt` until it returns `Ok`, and stores that value. For a refusal that needs no retry, return `Ok(Err(..))`.
    ///
    /// A crash can repeat an attempt. So `attempt` gets an idempotency key, which is the same each time. Its messages to entities are
    /// stored together with its outcome, also if that is an `Err`.
    ///
    /// # Errors
    /// See [`StepError`].
    ///
    /// # Panics
    /// If the stored value does not fit `T`, or the function no longer has a step that has run.
    /// After any panic, a run stays at its step, and a mended build continues it.
    pub async fn run<T: Data, E: Display, F: Future<Output = Result<T, E>>>(
        &mut self,
        name: &str,
        attempt: impl FnOnce(String) -> F,
    ) -> Result<T, StepError> {
        let step = self.step("run", name)?;
        if let Some(made_up) = self.rehearse(name, &step).await {
            return made_up;
        }
        let next = self.pass.lock().history.next(&step, now_ms());
        let until = match next {
            Next::Return(Err(error)) => return Err(StepError::new(name, error)),
            // An error would let the function undo a step that has succeeded.
            Next::Return(Ok(value)) => {
                return Ok(
                    from_stored(&value.unwrap_or_default()).unwrap_or_else(|error| panic!("step `{name}`: {error}"))
                )
            }
            Next::WaitUntil(until) => until,
            Next::Attempt => {
                let skipped = self.pass.lock().history.skipped(&step, &self.passed);
                if !skipped.is_empty() {
                    self.pass.lock().doubt = Some((step.clone(), skipped));
                    return self.pause(name, &step, 0).await;
                }
                let key = format!("{:032x}", hash(&[self.seed.as_bytes(), step.as_bytes()]));
                let (outcome, policy) = match tokio::time::timeout(self.time_limit, attempt(key)).await {
                    // It has had its effect, so a value that cannot be stored causes no retry.
                    Ok(Ok(value)) => {
                        (stored(&value).map(Some).map_err(|error| error.to_string()), self.policy.max_attempts(1))
                    }
                    Ok(Err(error)) => (Err(error.to_string()), self.policy),
                    Err(_) => (Err(format!("it has not ended within {:?}", self.time_limit)), self.policy),
                };
                self.pass.lock().history.on_attempt(&step, outcome, policy, now_ms())
            }
        };
        self.pause(name, &step, until).await
    }

    /// Whether this run has attempted a step with this name, in any build. A changed function chooses its old steps by that.
    #[must_use]
    pub fn has_run(&self, name: &str) -> bool {
        self.pass.lock().history.has(&format!("run {name} 1"))
    }

    /// Continues after `duration`, also if the service restarts meanwhile.
    ///
    /// # Errors
    /// If the run has too many steps.
    pub async fn sleep(&mut self, name: &str, duration: Duration) -> Result<(), StepError> {
        let step = self.step("sleep", name)?;
        if let Some(made_up) = self.rehearse(name, &step).await {
            return made_up;
        }
        decoded::<()>(name, self.wait(name, &step, None, duration).await).map(drop)
    }

    /// The next value of [`Run::signal`](super::Run::signal) with this name, or `None` after `timeout`.
    /// A value of another type is dropped with a warning.
    ///
    /// # Errors
    /// If `T` has changed since the run has taken the value, or the run has too many steps.
    pub async fn signal<T: Data>(&mut self, name: &str, timeout: Duration) -> Result<Option<T>, StepError> {
        let step = self.step("signal", name)?;
        if let Some(made_up) = self.rehearse(name, &step).await {
            return made_up;
        }
        let is_open = !matches!(self.pass.lock().history.next(&step, 0), Next::Return(_));
        if is_open && self.pass.lock().history.drop_signals(name, |value| from_stored::<T>(value).is_ok()) > 0 {
            warn(false, || format!("a signal `{name}` is dropped, since it is no {}", std::any::type_name::<T>()));
        }
        decoded(name, self.wait(name, &step, Some(name), timeout).await)
    }

    /// The key of the next step in the history.
    fn step(&mut self, kind: &str, name: &str) -> Result<String, StepError> {
        let uses = self.uses.entry(format!("{kind} {name}")).or_default();
        *uses += 1;
        let step = format!("{kind} {name} {uses}");
        self.passed.insert(step.clone());
        let too_many = || StepError::new(name, format!("a run has at most {STEPS_MAX} steps; continue in a new one"));
        (self.passed.len() <= STEPS_MAX).then_some(step).ok_or_else(too_many)
    }

    /// In a rehearsal: the outcome of a step, unless the stored one applies. It never returns `None` for a step without one.
    async fn rehearse<T: Data>(&self, name: &str, step: &str) -> Option<Result<T, StepError>> {
        let made_up = {
            let Pass { history, rehearsal, .. } = &mut *self.pass.lock();
            let Rehearsal { choices, missing } = rehearsal.as_mut()?;
            missing.remove(step);
            let has_ended = matches!(history.next(step, 0), Next::Return(_));
            // The real outcome of an added step may lead past the stored ones.
            if has_ended && (!history.is_added(step) || choices.next(2) == 0) {
                return None;
            }
            match step.starts_with("run ") && choices.next(2) == 1 {
                _ if missing.is_empty() || self.passed.len() == STEPS_MAX => None,
                true => Some(Err(StepError::new(name, "this error is made up"))),
                false => choices.value().map(Ok),
            }
        };
        match made_up {
            Some(outcome) => Some(outcome),
            None => self.pause(name, step, 0).await,
        }
    }

    async fn wait(&self, name: &str, step: &str, signal: Option<&str>, timeout: Duration) -> Outcome {
        let waited = {
            let history = &mut self.pass.lock().history;
            if !history.skipped(step, &self.passed).is_empty() {
                history.add(step);
            }
            history.wait(step, signal, timeout, now_ms())
        };
        match waited {
            Ok(outcome) => outcome,
            Err(until) => self.pause(name, step, until).await,
        }
    }

    /// Ends the pass: the entity drops the function at this `await`.
    fn pause<T>(&self, name: &str, step: &str, until: UnixMs) -> std::future::Pending<T> {
        let mut pass = self.pass.lock();
        pass.pause = Some(Pause { step: name.to_owned(), error: pass.history.error_of(step), until });
        std::future::pending()
    }
}

fn decoded<T: Data>(name: &str, outcome: Outcome) -> Result<Option<T>, StepError> {
    let value: Option<Bytes> = outcome.map_err(|error| StepError::new(name, error))?;
    value.map(|value| from_stored(&value)).transpose().map_err(|error| StepError::new(name, error))
}
