//! `Steps`: the operations of a workflow's function.

use std::{
    collections::BTreeSet,
    fmt::Display,
    future::{pending, poll_fn, Future},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    pin::pin,
    sync::Arc,
    task::{Poll, Waker},
    time::{Duration, SystemTime},
};

use actinic_actors::entities::core::run::{scope_within, stem, Site, StepOutcome};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    attempt::{after, check_size, Awaited},
    definition::{Definition, ErrorText},
    pass::{Pass, Slot, Stage, Want, STEPS_MAX},
    player::Scope,
    rehearsal, warnings, Run,
};
use crate::{
    entity::{
        from_stored, handle::chance::SCRIPT, record::identity::hash, store::schema::trial_load, stored, to_unix_ms,
        Effects,
    },
    Data,
};
use actinic_actors::call_policy::CallPolicy;

/// A longer key of [`Steps::keyed`] is stored as its hash.
const KEY_BYTES_MAX: usize = 100;

/// A step has no attempt left, a child has failed, a signal does not fit its type, the run is cancelled, or it has over 100,000 steps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("step `{step}`: {message}")]
#[non_exhaustive]
pub struct StepError {
    /// The name of the step.
    pub step: String,
    /// The text of its last error.
    pub message: String,
    /// Whether the cause is a [cancel](Run::cancel) of this run, or of the child.
    pub is_cancelled: bool,
    /// The idempotency key of the step, if an attempt has run. That attempt may have had its effect, as when its answer was lost.
    pub attempted_key: Option<String>,
}

impl StepError {
    pub(super) fn new(step: &str, message: impl Display) -> Self {
        Self { step: step.to_owned(), message: message.to_string(), is_cancelled: false, attempted_key: None }
    }

    fn cancelled(step: &str) -> Self {
        Self { is_cancelled: true, ..Self::new(step, "the run was cancelled") }
    }
}

/// The first parameter of a workflow. A step is known by its name, and by its [key](Steps::keyed) or its turn in a loop.
///
/// Steps that are awaited together run in parallel, as with `join!` or `join_all`. A dropped step is interrupted, as by `select!` or
/// `try_join!`. A clone has retries and a time limit of its own.
#[derive(Clone)]
pub struct Steps {
    pass: Arc<Mutex<Pass>>,
    policy: CallPolicy,
    is_shielded: bool,
    is_idempotent: bool,
    /// Its keys, as a part of the keys of its steps.
    scope: String,
}

impl Steps {
    pub(super) fn new(pass: Arc<Mutex<Pass>>) -> Self {
        Self { pass, policy: CallPolicy::default(), is_shielded: false, is_idempotent: false, scope: String::new() }
    }

    /// The attempts of each later step, and the pause after its first failure, which doubles ten times at most.
    /// The defaults are 20 and 50 ms, which gives about eight minutes. A retry also waits for the running attempts of parallel steps.
    pub fn retries(&mut self, max_attempts: u32, backoff: Duration) -> &mut Self {
        self.policy = self.policy.max_attempts(max_attempts).backoff(backoff);
        self
    }

    /// The time after which an attempt of a later step counts as failed. The default is a minute.
    pub fn time_limit(&mut self, limit: Duration) -> &mut Self {
        self.policy = self.policy.time_limit(limit);
        self
    }

    /// Steps that a [cancel](Run::cancel) does not stop. Use them to undo earlier steps, and for work that must not end half-way.
    #[must_use]
    pub fn shielded(&self) -> Self {
        Self { is_shielded: true, ..self.clone() }
    }

    /// Steps in which each call to a durable entity takes effect once, however many attempts they need.
    ///
    /// A later attempt gets the first answers of the calls that have succeeded, also of reads. So poll an entity in an ordinary step.
    /// A failed call runs again, unless its attempt has gone on with another change, such as a refund.
    #[must_use]
    pub fn idempotent(&self) -> Self {
        Self { is_idempotent: true, ..self.clone() }
    }

    /// Steps that are found by `key`, besides their names. Use it in each branch that has the same steps as another one, and in a loop
    /// that may change its order. Keys nest.
    ///
    /// ```no_run,standalone_crate
    /// # use std::collections::HashMap;
    /// # use actinic::{prelude::*, workflow::{StepError, Steps}};
    /// # async fn reserve(_key: String, _item: &str, _count: u32) -> Result<(), String> { Ok(()) }
    /// #[remote(workflow)]
    /// async fn order(steps: Steps, items: HashMap<String, u32>) -> Result<(), StepError> {
    ///     for (item, count) in &items {
    ///         steps.keyed(item).run("reserve", |key| reserve(key, item, *count)).await?;
    ///     }
    ///     Ok(())
    /// }
    /// # fn main() {}
    /// ```
    #[must_use]
    pub fn keyed(&self, key: impl Display) -> Self {
        let mut key = key.to_string();
        if key.len() > KEY_BYTES_MAX {
            key = format!("{:032x}", hash(&[key.as_bytes()]));
        }
        Self { scope: scope_within(&self.scope, &key), ..self.clone() }
    }

    /// The `version` that the workflow had when this run began, or last [started over](Steps::start_over). It is 1 if there was none.
    ///
    /// Put a change under `if steps.version() >= 2`, and open runs keep their steps.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.pass.lock().run.version.max(1)
    }

    /// Within a step: is ready once the run is [cancelled](Run::cancel). If the attempt then returns an error, its step ends as cancelled,
    /// unless it is [shielded](Steps::shielded).
    ///
    /// # Panics
    /// Outside of a step, where a replay would see the cancel at another moment.
    pub async fn cancelled(&self) {
        let is_outside = Scope::current().is_some_and(|scope| scope.attempt.is_none());
        assert!(
            !is_outside,
            "only a step can await `Steps::cancelled`; outside of steps, a cancel is the error of a wait"
        );
        poll_fn(|cx| {
            let mut pass = self.pass.lock();
            let is_cancelled = pass.run.is_cancelled;
            let watchers = pass.cancel_watchers.get_or_insert_default();
            if is_cancelled {
                return Poll::Ready(());
            }
            if !watchers.iter().any(|watcher| watcher.will_wake(cx.waker())) {
                watchers.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Runs `attempt` until it returns `Ok`, and stores that value. For a refusal that needs no retry, return `Ok(Err(..))`.
    ///
    /// A crash can repeat an attempt. So `attempt` gets an idempotency key, which is the same each time. Its messages to entities are
    /// stored together with its value. Those of a failed attempt are dropped. A call takes effect at once, so make it in an
    /// [idempotent](Steps::idempotent) step.
    ///
    /// # Errors
    /// See [`StepError`].
    ///
    /// # Panics
    /// If the stored value does not fit `T`, the function no longer has a step that has run, or the last attempt has panicked.
    /// The run then stays at its step with that error, and a mended build or [`Run::retry`] continues it.
    pub async fn run<T: Data, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        name: &str,
        attempt: impl FnOnce(String) -> F,
    ) -> Result<T, StepError> {
        let step = self.reach("run", name, Want::Attempt, 0, site_of(&attempt))?;
        if let Some(made_up) = rehearsal::outcome(&step, name) {
            return made_up;
        }
        if step.next().await.is_none() {
            let code = async {
                attempt(format!("{:032x}", step.key()))
                    .await
                    .map(|value| stored(&value))
                    .map_err(|error| ErrorText::of(error).text)
            };
            step.attempt(self.policy, self.is_idempotent, pin!(code)).await;
        }
        let result = self.result(name, step).await;
        if result.is_err() && ErrorText::is_opaque::<E>() {
            self.pass.lock().has_opaque_error = true;
        }
        result
    }

    /// Starts another run unless it exists, and waits for its result, for any time. A cancel or a retry of this run reaches
    /// the child, too. It is an error if this run has started a child with that id and another input, also before a `start_over`.
    ///
    /// # Errors
    /// See [`StepError`].
    ///
    /// # Panics
    /// As [`Steps::run`].
    pub async fn child<I: Data, T: Data>(&self, run: Run<I, T>, input: I) -> Result<T, StepError> {
        let input = Definition::named(&run.key.0)
            .and_then(|_| stored(&input))
            .map_err(|error| StepError::new(&run.key.0, error))?;
        check_size(input.len(), &Effects::default())
            .and(run.check_id().map_err(|error| error.to_string()))
            .map_err(|error| StepError::new(&run.key.0, error))?;
        self.wait_for("child", &run, Some(input)).await
    }

    pub(super) async fn wait_for<I, T: Data>(
        &self,
        kind: &str,
        run: &Run<I, T>,
        input: Option<Bytes>,
    ) -> Result<T, StepError> {
        let name = format!("{}({})", run.key.0, run.key.1);
        if run.key == self.pass.lock().key {
            return Err(StepError::new(&name, "a run cannot wait for itself"));
        }
        let step = self.reach(kind, &name, Want::Run(run.key.clone(), input), u64::MAX, Site::default())?;
        if let Some(made_up) = rehearsal::outcome(&step, &name) {
            return made_up;
        }
        self.result(&name, step).await
    }

    /// Whether this run has attempted a step with this name, in any build. [`Steps::version`] is the simpler way to keep old steps.
    #[must_use]
    pub fn has_run(&self, name: &str) -> bool {
        self.pass.lock().run.steps.contains_key(&(stem("run", name, &self.scope) + "1"))
    }

    /// Continues after `duration`, also if the service restarts meanwhile.
    ///
    /// # Errors
    /// If the run is cancelled, or has too many steps.
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), StepError> {
        self.wait::<()>("sleep", name, Want::Time, after(duration)).await.map(drop)
    }

    /// As [`Steps::sleep`], until a time of the [runtime's clock](crate::now).
    ///
    /// # Errors
    /// As [`Steps::sleep`].
    pub async fn sleep_until(&self, name: &str, time: SystemTime) -> Result<(), StepError> {
        self.wait::<()>("sleep", name, Want::Time, to_unix_ms(time)).await.map(drop)
    }

    /// The next value of [`Run::signal`] with this name, or `None` after `timeout`. A value of another type is left, with a warning.
    ///
    /// # Errors
    /// If `T` has changed since the run has taken the value, the run is cancelled, or it has too many steps.
    pub async fn signal<T: Data>(&self, name: &str, timeout: Duration) -> Result<Option<T>, StepError> {
        let fits = |value: &[u8]| from_stored::<T>(value).map(drop).map_err(|_| std::any::type_name::<T>());
        self.wait("signal", name, Want::Signal(fits), after(timeout)).await
    }

    /// Drops all steps, and calls the function again with another input. The run keeps its id and its waiting signals.
    /// Each continuation of a run reads all its steps, so use it in a loop without an end.
    ///
    /// # Errors
    /// It returns only if the input does not fit the workflow, or the run is cancelled.
    pub async fn start_over<T>(&self, input: impl Data) -> Result<T, StepError> {
        const NAME: &str = "start over";
        self.sleep(NAME, Duration::ZERO).await?;
        let workflow = Definition::named(&self.pass.lock().key.0);
        let input = stored(&input).and_then(|input| (workflow?.start)(self.clone(), &input).map(|_| input));
        let input = input.map_err(|error| StepError::new(NAME, error))?;
        check_size(input.len(), &Effects::default()).map_err(|error| StepError::new(NAME, error))?;
        self.pass.lock().next_input = Some(input);
        pending().await
    }

    fn reach(&self, kind: &str, name: &str, want: Want, until_ms: u64, site: Site) -> Result<Awaited, StepError> {
        if Scope::current().is_none_or(|scope| scope.attempt.is_some()) {
            return Err(StepError::new(
                name,
                "only the function of the workflow can await a step; a step or a spawned future cannot",
            ));
        }
        let pass = &mut *self.pass.lock();
        let stem = stem(kind, name, &self.scope);
        let draws = SCRIPT.get().map_or(0, |script| script.draws);
        let (step, position) = pass.replay.reach(&stem, site, draws, &pass.run);
        let number = pass.replay.count;
        if number > STEPS_MAX {
            pass.replay.leave(number, &stem);
            assert!(number < 2 * STEPS_MAX, "the function ignores the errors of its step `{name}`");
            return Err(StepError::new(name, format!("a run has at most {STEPS_MAX} steps; use `Steps::start_over`")));
        }
        if pass.is_real && matches!(want, Want::Attempt | Want::Time) && !pass.run.steps.contains_key(&step) {
            warnings::check_new_step(&pass.key.0, name, site, &pass.replay.uses[&stem], &pass.values);
        }
        pass.slots.insert(
            number,
            Slot {
                step,
                stem_len: stem.len(),
                position,
                follows_failure: pass.replay.follows_failure,
                answers: BTreeSet::new(),
                want,
                until_ms,
                is_shielded: self.is_shielded,
                stage: Stage::Waits,
                waker: Waker::noop().clone(),
            },
        );
        pass.offer(number);
        Ok(Awaited(self.pass.clone(), number))
    }

    async fn wait<T: Data>(&self, kind: &str, name: &str, want: Want, until_ms: u64) -> Result<Option<T>, StepError> {
        let step = self.reach(kind, name, want, until_ms, Site::default())?;
        if let Some(made_up) = rehearsal::outcome(&step, name) {
            return made_up;
        }
        value_of(name, step.next().await)?.map(|value| self.decode(name, &value)).transpose()
    }

    async fn result<T: Data>(&self, name: &str, step: Awaited) -> Result<T, StepError> {
        let value = value_of(name, step.next().await);
        let value =
            value.map_err(|error| StepError { attempted_key: step.attempted_key(), ..error })?.unwrap_or_default();
        // An error would let the function undo a step that has succeeded.
        Ok(self.decode(name, &value).unwrap_or_else(|error| panic!("{error}")))
    }

    /// The function gets this value.
    pub(super) fn on_value<T: Data>(&self, value: &Bytes) {
        self.pass.lock().values.add::<T>(value);
    }

    fn decode<T: Data>(&self, name: &str, value: &Bytes) -> Result<T, StepError> {
        self.on_value::<T>(value);
        from_stored(value)
            .map_err(|error| StepError::new(name, error))
            .inspect_err(|error| self.pass.lock().misfit = Some(error.to_string()))
    }
}

/// Each closure has a type of its own.
fn site_of<C>(_code: &C) -> Site {
    let code = BuildHasherDefault::<DefaultHasher>::new().hash_one(typeid::of::<C>());
    Site(trial_load::file_hash() as u32, code as u32)
}

fn value_of(name: &str, outcome: Option<StepOutcome>) -> Result<Option<Bytes>, StepError> {
    match outcome {
        Some(StepOutcome::Value(value)) => Ok(Some(value)),
        Some(StepOutcome::Empty) | None => Ok(None),
        Some(StepOutcome::Failed(error)) => Err(StepError::new(name, error)),
        Some(StepOutcome::Cancelled) => Err(StepError::cancelled(name)),
    }
}
