//! `Steps`: the operations of a workflow's function.

mod progress;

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
    rehearsal, Run,
};
use crate::{
    actor::stored::from_stored_whole,
    entity::{
        handle::{chance::SCRIPT, request_key::Reads},
        record::identity::hash,
        store::schema::trial_load,
        stored, to_unix_ms, Effects,
    },
    Data,
};
use actinic_actors::call_policy::CallPolicy;

/// A longer key of [`Steps::keyed`] is stored as its hash.
const KEY_BYTES_MAX: usize = 100;

/// The `until_ms` of a step that is due at once.
const AT_ONCE: u64 = 0;
/// The `until_ms` of a wait without a time limit.
const NEVER: u64 = u64::MAX;

/// The error of a step. The function can return it with `?`, or undo its earlier steps first, as the example of [`Steps`] does.
///
/// It occurs if a step has no attempt left, a child has failed, a signal does not fit its type, or the run is cancelled or has over
/// 100,000 steps.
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

/// The first parameter of a workflow. It runs steps, waits for times, signals and other runs, and stores each result.
///
/// The [module](crate::workflow) has a first example and the rules. This trip books a room while a *child*, another run, waits for a visa.
/// Without the visa, the trip releases the room again.
///
/// ```rust,standalone_crate
/// use actinic::{
///     prelude::*,
///     workflow::{StepError, Steps},
/// };
///
/// /// Your client of the hotel.
/// async fn post(path: &str, key: String) -> Result<String, String> {
///     Ok(format!("{path} {key}"))
/// }
///
/// #[remote(workflow, max_running = 10)]
/// async fn visa(steps: Steps, _country: String) -> Result<bool, StepError> {
///     let decision = steps.signal("decision", Duration::from_secs(30 * 86_400)).await?;
///     Ok(decision.unwrap_or(false))
/// }
///
/// #[remote(workflow)]
/// async fn trip(steps: Steps, person: String) -> Result<bool, StepError> {
///     let booking = steps.run("book", |key| post("/rooms", key));
///     let application = steps.child(visa(&person), "Peru".to_owned());
///     let (room, has_visa) = futures::join!(booking, application);
///     if room.is_ok() && has_visa == Ok(true) {
///         return Ok(true);
///     }
///
///     let may_have_room = match &room {
///         Ok(_) => true,
///         Err(error) => error.attempted_key.is_some(), // a failed attempt may have booked it, too
///     };
///     if may_have_room {
///         // A shielded step also runs after a cancel.
///         steps.shielded().run("release", |key| post("/cancellations", key)).await?;
///     }
///     room?;
///     has_visa
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::builder().storage("control-store").init()?;
///     trip("T-1").start("ada".to_owned()).await?;
///     visa("ada").signal("decision", false).await?;
///     assert!(!trip("T-1").result().await?);
///     Ok(())
/// }
/// ```
///
/// Steps that you await together run in parallel, as with `join!` or `join_all`. `select!` and `try_join!` drop their other steps, which
/// interrupts attempts and cancels children. So use `join!` for steps with effects.
///
/// A clone has retries and a time limit of its own.
#[derive(Clone)]
pub struct Steps {
    pass: Arc<Mutex<Pass>>,
    policy: CallPolicy,
    is_shielded: bool,
    reads: Reads,
    /// The keys from `keyed`. They become part of the key of each step.
    scope: String,
}

impl Steps {
    pub(super) fn new(pass: Arc<Mutex<Pass>>) -> Self {
        Self { pass, policy: CallPolicy::default(), is_shielded: false, reads: Reads::Fresh, scope: String::new() }
    }

    /// Sets the number of attempts of each later step, and the pause after its first failure.
    ///
    /// The pause doubles ten times at most. The defaults are 20 attempts and a pause of 50 ms, which gives about eight minutes.
    pub fn retries(&mut self, max_attempts: u32, backoff: Duration) -> &mut Self {
        self.policy = self.policy.max_attempts(max_attempts).backoff(backoff);
        self
    }

    /// Sets the time after which an attempt of a later step counts as failed. The default is a minute.
    /// [`Steps::store_progress`] starts that time anew.
    pub fn time_limit(&mut self, limit: Duration) -> &mut Self {
        self.policy = self.policy.time_limit(limit);
        self
    }

    /// Returns steps that a [cancel](Run::cancel) does not stop.
    ///
    /// Use them to undo earlier steps, as the example of [`Steps`] does, and for work that must not end half-way.
    #[must_use]
    pub fn shielded(&self) -> Self {
        Self { is_shielded: true, ..self.clone() }
    }

    /// Returns steps in which a later attempt also gets the first answers of its reads.
    ///
    /// In any step, a change of a durable entity takes effect once, and reads are fresh. So a step can poll an entity. Use this method
    /// for a step that decides by a read and then changes what it has read, since its next attempt would otherwise decide differently.
    #[must_use]
    pub fn idempotent(&self) -> Self {
        Self { reads: Reads::Stored, ..self.clone() }
    }

    /// Returns steps that a replay finds by `key` and their names, whatever their order is.
    ///
    /// Use it in each parallel branch that has the same steps as another branch, and in a loop that may change its order. Keys nest.
    ///
    /// ```rust,standalone_crate
    /// use std::collections::HashMap;
    ///
    /// use actinic::{
    ///     prelude::*,
    ///     workflow::{StepError, Steps},
    /// };
    ///
    /// /// Your client of the warehouse. It returns the price.
    /// async fn reserve(_key: String, _item: &str, count: u32) -> Result<u32, String> {
    ///     Ok(100 * count)
    /// }
    ///
    /// #[remote(workflow)]
    /// async fn order(steps: Steps, items: HashMap<String, u32>) -> Result<u32, StepError> {
    ///     let mut cents = 0;
    ///     // In each replay, the map can have another order.
    ///     for (item, count) in &items {
    ///         cents += steps.keyed(item).run("reserve", |key| reserve(key, item, *count)).await?;
    ///     }
    ///     Ok(cents)
    /// }
    ///
    /// #[actix::main]
    /// async fn main() -> actinic::Result<()> {
    ///     let _rt = Runtime::builder().storage("control-store").init()?;
    ///     let items = HashMap::from([("tea".to_owned(), 2), ("milk".to_owned(), 1)]);
    ///     order("A-17").start(items).await?;
    ///     assert_eq!(order("A-17").result().await?, 300);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// If the function has received a `HashMap` or a `HashSet`, its run stops before the second turn of a later loop without keys.
    #[must_use]
    pub fn keyed(&self, key: impl Display) -> Self {
        let mut key = key.to_string();
        if key.len() > KEY_BYTES_MAX {
            key = format!("{:032x}", hash(&[key.as_bytes()]));
        }
        Self { scope: scope_within(&self.scope, &key), ..self.clone() }
    }

    /// The `version` that the workflow had when this run began, or last [started over](Steps::start_over). Without a `version`, it is 1.
    ///
    /// To change a workflow, raise its `version` to 2, and put the change under `if steps.version() >= 2`. Open runs then keep their steps.
    /// The [module](crate::workflow) describes what happens to them without that condition.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.pass.lock().run.version.max(1)
    }

    /// Waits until the run is [cancelled](Run::cancel). A long step can await it to end early.
    ///
    /// If the attempt then returns an error, its step ends as cancelled, unless it is [shielded](Steps::shielded).
    ///
    /// # Panics
    /// Outside of a step, where a replay would see the cancel at another moment.
    pub async fn cancelled(&self) {
        let is_outside_of_steps = Scope::current().is_some_and(|scope| scope.attempt.is_none());
        assert!(
            !is_outside_of_steps,
            "only a step can await `Steps::cancelled`; outside of steps, a cancel is the error of a wait"
        );
        poll_fn(|cx| if self.pass.lock().watch_cancel(cx.waker()) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Runs a step: calls `attempt` until it returns `Ok`, and stores that value. A replay gets the value without a further attempt.
    ///
    /// The [module](crate::workflow) has an example. By default a step has 20 [attempts](Steps::retries) of a [minute](Steps::time_limit)
    /// each. For a refusal that needs no retry, return `Ok(Err(..))`.
    ///
    /// A crash can repeat an attempt that has had its effect. So `attempt` gets an idempotency key, which is the same each time. Pass it
    /// to the service that the step calls.
    ///
    /// The [messages](crate::Entity::tell) of an attempt are stored together with its value or [progress](Steps::store_progress), and a
    /// failure drops the others. Its publications reach the readers of their topics while it runs, and a later attempt leaves out equal ones.
    /// If the run moves to another host, as in a deploy, the attempt finishes where it is.
    ///
    /// The tasks that an attempt has submitted are [cancelled by force](crate::Runtime::force_cancel) if it fails, reaches its time limit, is
    /// dropped or loses its host, and if the run is cancelled.
    ///
    /// A call to an entity takes effect at once. A later attempt gets the first answers of the changes that have succeeded, even a year
    /// later. A failed call runs again, unless its attempt has gone on with another change. So give a refund a step of its own.
    ///
    /// # Errors
    /// See [`StepError`].
    ///
    /// # Panics
    /// If the stored value does not fit `T`, the function no longer has a step that has run, or the last attempt has panicked.
    /// The run then stays at its step with that error, and a mended build or [`Run::retry`] continues the run.
    pub async fn run<T: Data, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        name: &str,
        attempt: impl FnOnce(String) -> F,
    ) -> Result<T, StepError> {
        let step = self.reach("run", name, Want::Attempt, AT_ONCE, site_of(&attempt))?;
        if let Some(made_up) = rehearsal::outcome(&step, name) {
            return made_up;
        }
        let is_attempt_due = step.next().await.is_none();
        if is_attempt_due {
            let code = async {
                let key = format!("{:032x}", step.key());
                #[cfg(feature = "chaos")]
                let faults = self.faults_of(name);
                #[cfg(feature = "chaos")]
                faults.before_async().await;
                let result = attempt(key).await;
                #[cfg(feature = "chaos")]
                faults.after();
                match result {
                    Ok(value) => Ok(stored(&value)),
                    Err(error) => Err(ErrorText::of(error).text),
                }
            };
            step.attempt(self.policy, self.reads, pin!(code)).await;
        }
        let result = self.result(name, step).await;
        if result.is_err() && ErrorText::is_opaque::<E>() {
            self.pass.lock().has_opaque_error = true;
        }
        result
    }

    /// Starts another run unless it exists, and waits for its result without a time limit. [`Steps`] has an example.
    ///
    /// A cancel or a retry of this run reaches the child, too. The child is cancelled if this future is dropped, or this run is deleted.
    ///
    /// # Errors
    /// See [`StepError`]. It is also an error if a run with that id has another input, or is from an earlier step of this run.
    ///
    /// # Panics
    /// As [`Steps::run`].
    pub async fn child<I: Data, T: Data>(&self, run: Run<I, T>, input: I) -> Result<T, StepError> {
        let (workflow, _) = &run.key;
        Definition::named(workflow).map_err(|error| StepError::new(workflow, error))?;
        let input = stored(&input).map_err(|error| StepError::new(workflow, error))?;
        check_size(input.len(), &Effects::default()).map_err(|error| StepError::new(workflow, error))?;
        run.check_id().map_err(|error| StepError::new(workflow, error))?;
        let result = self.wait_for("child", &run, Some(input)).await;
        if result.is_err() {
            // The text may come from any step of the child.
            self.pass.lock().has_opaque_error = true;
        }
        result
    }

    pub(super) async fn wait_for<I, T: Data>(
        &self,
        kind: &str,
        run: &Run<I, T>,
        input: Option<Bytes>,
    ) -> Result<T, StepError> {
        let (workflow, id) = &run.key;
        let name = format!("{workflow}({id})");
        if run.key == self.pass.lock().key {
            return Err(StepError::new(&name, "a run cannot wait for itself"));
        }
        let step = self.reach(kind, &name, Want::Run(run.key.clone(), input), NEVER, Site::default())?;
        let Awaited(pass, number) = &step;
        pass.lock().slot(*number).fairness_key.clone_from(&run.fairness_key);
        if let Some(made_up) = rehearsal::outcome(&step, &name) {
            return made_up;
        }
        self.result(&name, step).await
    }

    /// Whether this run has attempted a step with this name, in any build. [`Steps::version`] is the simpler way to keep old steps.
    #[must_use]
    pub fn has_run(&self, name: &str) -> bool {
        let first_step = stem("run", name, &self.scope) + "1";
        self.pass.lock().run.steps.contains_key(&first_step)
    }

    /// Continues after `duration`, even if the service restarts meanwhile.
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

    /// Waits for the next value of [`Run::signal`] with this name. Returns `None` after `timeout`.
    ///
    /// It also takes a value that was sent before the wait. A value of another type is not taken, and stops the run at the timeout.
    /// [`Run`] has an example.
    ///
    /// # Errors
    /// If `T` has changed since the run has taken the value, the run is cancelled, or it has too many steps.
    pub async fn signal<T: Data>(&self, name: &str, timeout: Duration) -> Result<Option<T>, StepError> {
        let fits = |value: &[u8]| from_stored_whole::<T>(value).map(drop).map_err(|_| std::any::type_name::<T>());
        self.wait("signal", name, Want::Signal(fits), after(timeout)).await
    }

    /// Drops all steps, and calls the function again with another input. The run keeps its id and its waiting signals.
    ///
    /// A run can have 100,000 steps, and each replay reads them all. So in place of a loop without an end, finish each turn with
    /// `return steps.start_over(input).await`.
    ///
    /// # Errors
    /// It returns only if the input does not fit the workflow, or the run is cancelled.
    pub async fn start_over<T>(&self, input: impl Data) -> Result<T, StepError> {
        const NAME: &str = "start over";
        // Unless the steps are shielded, a cancel ends this sleep with an error, and the run does not start over.
        self.sleep(NAME, Duration::ZERO).await?;
        let definition = {
            let (name, _) = &self.pass.lock().key;
            Definition::named(name)
        };
        let input = stored(&input).map_err(|error| StepError::new(NAME, error))?;
        let definition = definition.map_err(|error| StepError::new(NAME, error))?;
        // Calling `start` checks that the input fits. The returned future never runs.
        let started = (definition.start)(self.clone(), &input).map_err(|error| StepError::new(NAME, error))?;
        drop(started);
        check_size(input.len(), &Effects::default()).map_err(|error| StepError::new(NAME, error))?;
        self.pass.lock().next_input = Some(input);
        pending().await
    }

    fn reach(&self, kind: &str, name: &str, want: Want, until_ms: u64, site: Site) -> Result<Awaited, StepError> {
        let is_in_function = Scope::current().is_some_and(|scope| scope.attempt.is_none());
        if !is_in_function {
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
        if matches!(want, Want::Attempt) {
            check_loop(pass, &stem, &step);
        }
        pass.slots.insert(
            number,
            Slot {
                step,
                stem_len: stem.len(),
                position,
                follows_failure: pass.replay.follows_failure,
                answers: BTreeSet::new(),
                progress: Vec::new(),
                fairness_key: None,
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
        let outcome = step.next().await;
        let value = value_of(name, outcome)?;
        let Some(value) = value else { return Ok(None) };
        self.decode(name, &value).map(Some)
    }

    async fn result<T: Data>(&self, name: &str, step: Awaited) -> Result<T, StepError> {
        let outcome = step.next().await;
        let value = match value_of(name, outcome) {
            // The value is always `Some`, since only a sleep or a wait for a signal can end without one.
            Ok(value) => value.unwrap_or_default(),
            Err(error) => return Err(StepError { attempted_key: step.attempted_key(), ..error }),
        };
        // A value that does not fit panics, since an error would let the function undo a step that has succeeded.
        Ok(self.decode(name, &value).unwrap_or_else(|error| panic!("{error}")))
    }

    /// The faults that a [chaos](crate::chaos) plan injects into an attempt. Rules know a step as `WORKFLOW.STEP`.
    #[cfg(feature = "chaos")]
    fn faults_of(&self, step: &str) -> crate::chaos::inject::CallFaults {
        use crate::chaos::inject::{is_active, CallFaults, CallKind};
        if !is_active() {
            return CallFaults::default();
        }
        let (workflow, _) = self.pass.lock().key.clone();
        CallFaults::of(&format!("{workflow}.{step}"), CallKind::Task)
    }

    /// Records that the function gets this value.
    pub(super) fn on_value<T: Data>(&self, value: &Bytes) {
        self.pass.lock().values.add::<T>(value);
    }

    fn decode<T: Data>(&self, name: &str, value: &Bytes) -> Result<T, StepError> {
        self.on_value::<T>(value);
        let decoded = from_stored_whole(value).map_err(|error| StepError::new(name, error));
        if let Err(error) = &decoded {
            self.pass.lock().misfit = Some(error.to_string());
        }
        decoded
    }
}

/// Stops the run before the second turn of a loop, if a replay could take the turns in another order.
fn check_loop(pass: &mut Pass, stem: &str, step: &str) {
    let Some(uses) = pass.replay.uses.get_mut(stem) else { return };
    if uses.count == 1 {
        uses.values_before = pass.values.count();
    }
    let is_new_loop = uses.count == 2 && pass.rehearsal.is_none() && !pass.run.steps.contains_key(step);
    if is_new_loop && let Some(type_name) = pass.values.find_unordered(uses.values_before) {
        let text = format!(
            "is in a loop, and a `{type_name}` has another order in each replay, which can mix up the turns; \
             give each turn a key with `steps.keyed`"
        );
        pass.replay.add_conflict(step, &text);
    }
}

/// Identifies a step's code by its type, since each closure has a type of its own.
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
