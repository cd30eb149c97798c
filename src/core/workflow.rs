//! A *workflow* is a function that stores the result of each step, continues after a crash, and can wait for days.
//! Needs the feature `workflows`.
//!
//! ```toml
//! [dependencies]
//! actinic = { package = "actinic-service", path = "../actinic/src/service", features = ["sqlite", "workflows"] }
//! actix = "0.13"
//! ```
//!
//! This order charges a card, and waits up to a day for an address. Then it ships the parcel, or refunds the money.
//!
//! ```rust,standalone_crate
//! use actinic::{
//!     prelude::*,
//!     workflow::{StepError, Steps},
//! };
//!
//! /// Your client of the providers. By the key, a provider recognises a repeated request.
//! async fn post(path: &str, key: String, body: String) -> Result<String, String> {
//!     Ok(format!("{path} {key} {body}"))
//! }
//!
//! #[remote(workflow)]
//! async fn order(steps: Steps, cents: u64) -> Result<bool, StepError> {
//!     let receipt = steps.run("charge", |key| post("/charges", key, cents.to_string())).await?;
//!     let Some(address) = steps.signal::<String>("address", Duration::from_secs(86_400)).await? else {
//!         steps.run("refund", |key| post("/refunds", key, receipt)).await?;
//!         return Ok(false);
//!     };
//!     steps.run("ship", |key| post("/parcels", key, address)).await?;
//!     Ok(true)
//! }
//!
//! #[actix::main]
//! async fn main() -> actinic::Result<()> {
//!     // This storage is in memory. With "folder:orders", the runs survive the process.
//!     let rt = Runtime::builder().storage("control-store").init()?;
//!     order("A-17").start(500).await?;
//!     order("A-17").signal("address", "1 Main Street".to_owned()).await?;
//!     assert!(order("A-17").result().await?);
//!     assert!(rt.drain_async(Duration::from_secs(30)).await);
//!     Ok(())
//! }
//! ```
//!
//! The function takes [`Steps`] and one input, and returns a `Result`. The attribute turns it into `order(id)`, which returns a handle to
//! the [`Run`] with this id. A run is a durable [entity](crate::entity).
//!
//! # Rules for the function
//!
//! After a wait or a crash, the function starts again from its first line, and each finished step returns its stored result. That is a *replay*.
//!
//! - Put each effect into a [step](Steps::run), since a replay repeats all code outside of steps. A run [stops](Status::Stopped) if such
//!   code calls a durable entity, sends a message, submits a task, or uses a timer, a socket or a task of Tokio.
//! - Outside of steps, use [`now`](crate::now), [`random`](crate::random) and [`new_id`](crate::new_id). Each replay gets the same values
//!   from them.
//! - A replay finds a step by its name, and steps with the same name by their order. So give each step in the code a name of its own.
//! - Give a [key](Steps::keyed) to each parallel branch with the same code, and to each turn of a loop that can change its order.
//!
//! # Options of the attribute
//!
//! | option | effect |
//! |---|---|
//! | `version = N` | numbers the changes of the function; see below |
//! | `max_running = N` | at most `N` runs are under way in the whole service. Further runs wait in the order of their starts, and [fairness keys](Run::fairness_key) take turns |
//! | `retention = DURATION` | [deletes](Run::delete) a run that long after it ends or fails, and the signals for an id that never starts |
//! | `name = "…"` | keeps the stored name when the function is renamed |
//!
//! Without a retention, all runs stay.
//!
//! # Change a workflow with open runs
//!
//! Raise the `version`, and put the change under `if steps.version() >= 2`. A run keeps the [version](Steps::version) at which it has begun.
//! Without such a condition, a change also applies to the open runs:
//!
//! | change | an open run |
//! |---|---|
//! | an added step | runs the step at its next replay, even before it undoes its work. Its other results, times and ids stay the same |
//! | a renamed signal | begins that wait anew, and ignores the signals with the old name |
//! | a stored step is not reached: after a rename, a removal, a rollback or an early return | stops, and [`Run::status`] gives the reason |
//!
//! To tell an added step from a renamed one, the runtime first replays the function with placeholder results for the new steps, and looks
//! for the stored steps after them. These replays attempt no step. If the type of a new result accepts no placeholder, the run can stop.
//! Examples are an internally tagged or flattened type, and a type that parses a special text. So put such a step under a version.
//!
//! A run also stops if a change may have mixed up its results or ids.
//!
//! Before a deploy, [`stopped_runs`] lists the runs that would stop. [`Run::allow_change`] lets such a run continue.

mod attempt;
mod change;
mod check;
mod definition;
mod driver;
mod entity;
mod epilogue;
mod hold;
mod pass;
mod player;
mod publications;
mod queue;
mod rehearsal;
mod replay;
mod retry;
mod side_passes;
mod statistics;
mod steps;
mod unordered;
mod without_tokio;

use std::{marker::PhantomData, sync::Arc, time::Duration};

use actinic_actors::{entities::core::run::RunKey, report, runtime::context};
use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use self::definition::Definition;
pub use self::{
    check::{stopped_runs, StoppedRun},
    steps::{StepError, Steps},
};
use self::{
    entity::{RunEntity, RunEntityHandle},
    pass::Order,
    player::Scope,
};
#[doc(hidden)]
pub use crate::entity::host::retention::Retention;
use crate::{
    entity::{
        fail_message, from_stored, is_in_durable_code,
        record::identity::{hash, CallKey},
        stored, with_key, Effects,
    },
    task::fairness,
    Data, Entity, ObjectRef, TaskError, TaskErrorKind,
};

/// The first pause between two reads of [`Run::result`].
const POLL_PAUSE_FIRST: Duration = Duration::from_millis(2);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// After this time, [`Run::result`] warns about a run that has not been started. Its id may be mistyped.
const START_WAIT: Duration = Duration::from_secs(10);

const DELETED: &str = "the run was deleted";
const OWN_START: &str =
    "a durable method sends the start of a run when it returns, so it cannot await that run; let its caller do that";

/// The topic of a run. Its name is a stored format.
#[cfg(feature = "topics")]
fn topic_of<M: Data>((workflow, id): &RunKey) -> crate::topic::DurableTopic<M> {
    /// A longer name might not fit into the key of an entity.
    const NAME_BYTES_MAX: usize = 400;
    let mut name = format!("actinic.Run {workflow}({id})");
    if name.len() > NAME_BYTES_MAX {
        name = format!("actinic.Run {:032x}", hash(&[name.as_bytes()]));
    }
    crate::topic::DurableTopic::new(&name)
}

/// The state of a run, from [`Run::status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Status<T> {
    /// It has not begun, or was deleted.
    #[default]
    NotStarted,
    /// It has begun.
    Running {
        /// The name of its latest step, sleep or signal.
        step: String,
        /// The last error of that step, if it is tried again.
        error: Option<String>,
    },
    /// Its function has returned this value.
    Done(T),
    /// Its function has returned an error with this text.
    Failed(String),
    /// It waits because of `max_running`.
    Queued,
    /// Its function has returned an error after a [cancel](Run::cancel).
    Cancelled,
    /// This build cannot continue it. It keeps its steps, and continues in a mended build, or after [`Run::allow_change`].
    Stopped {
        /// The name of its latest step, sleep or signal.
        step: String,
        /// What is wrong, and what to do.
        reason: String,
    },
}

/// A handle to one run of a workflow, with the input `I` and the result `T`. It starts, signals, inspects and stops that run.
///
/// For a workflow `publish`, the call `publish(id)` returns this handle. It starts nothing.
///
/// ```rust,standalone_crate
/// use std::sync::atomic::{AtomicBool, Ordering};
///
/// use actinic::{
///     prelude::*,
///     workflow::{Status, StepError, Steps},
/// };
///
/// static IS_SITE_UP: AtomicBool = AtomicBool::new(false);
///
/// async fn upload(title: String) -> Result<String, &'static str> {
///     if IS_SITE_UP.load(Ordering::SeqCst) { Ok(format!("/posts/{title}")) } else { Err("the site is down") }
/// }
///
/// #[remote(workflow)]
/// async fn publish(mut steps: Steps, title: String) -> Result<Option<String>, StepError> {
///     steps.retries(2, Duration::from_millis(10));
///     if steps.signal::<bool>("approved", Duration::from_secs(3_600)).await? != Some(true) {
///         return Ok(None);
///     }
///     let path = steps.run("upload", |_key| upload(title)).await?;
///     Ok(Some(path))
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::builder().storage("control-store").init()?;
///     let run = publish("post 1");
///     assert_eq!(run.status().await?, Status::NotStarted);
///
///     // The run fails when its step has no attempt left.
///     run.start("tea".to_owned()).await?;
///     run.signal("approved", true).await?;
///     assert!(run.result().await.is_err());
///     assert!(matches!(run.status().await?, Status::Failed(error) if error.contains("the site is down")));
///
///     // A retry continues at that step, and needs no second approval.
///     IS_SITE_UP.store(true, Ordering::SeqCst);
///     run.retry().await?;
///     assert_eq!(run.result().await?.as_deref(), Some("/posts/tea"));
///
///     // A cancel ends the wait for a signal.
///     let other = publish("post 2");
///     other.start("coffee".to_owned()).await?;
///     other.cancel().await?;
///     assert!(other.result().await.is_err());
///     assert_eq!(other.status().await?, Status::Cancelled);
///     Ok(())
/// }
/// ```
///
/// An operation that cannot take effect returns an error. Within a durable method or a step, `start`, `signal`, `cancel` and `delete` are
/// [messages](Entity::tell), and part of that write. A start or a signal that cannot take effect is then set aside.
pub struct Run<I, T> {
    key: RunKey,
    /// A hash of the idempotency key of its signals.
    signal_key: Option<u128>,
    fairness_key: Option<Arc<str>>,
    entity: RunEntityHandle,
    types: PhantomData<fn(I) -> T>,
}

impl<I: Data, T: Data> Run<I, T> {
    #[doc(hidden)]
    #[must_use]
    pub fn __new(name: &'static str, id: String) -> Self {
        let key = (name.to_owned(), id);
        Self { entity: RunEntity::of(key.clone()), key, signal_key: None, fairness_key: None, types: PhantomData }
    }

    fn check_id(&self) -> Result<(), TaskError> {
        self.entity.key().map(drop)
    }

    /// Returns a handle through which a repeated signal counts once, as in `order(id).idempotent(key).signal(name, value)`.
    ///
    /// A signal is a repetition if it has the same key and name. See also [`Entity::idempotent`].
    #[must_use]
    pub fn idempotent(&self, key: impl AsRef<[u8]>) -> Self {
        Self {
            key: self.key.clone(),
            signal_key: Some(hash(&[key.as_ref()])),
            fairness_key: self.fairness_key.clone(),
            entity: self.entity.clone(),
            types: PhantomData,
        }
    }

    /// Returns a handle that starts the run with this fairness key, such as the name of a tenant. Otherwise it has the key of its starter.
    ///
    /// The tasks, calls and children of the run inherit the key. Waiting tasks with different keys take turns, and so do the runs that
    /// wait because of `max_running`. So one tenant's flood does not delay another tenant.
    #[must_use]
    pub fn fairness_key(self, key: impl AsRef<str>) -> Self {
        Self { fairness_key: Some(key.as_ref().into()), ..self }
    }

    /// The topic to which the steps of this run publish with [`Steps::topic`]. Needs the feature `topics`.
    #[cfg(feature = "topics")]
    #[must_use]
    pub fn topic<M: Data>(&self) -> crate::topic::DurableTopic<M> {
        topic_of(&self.key)
    }

    /// Starts the run with this input. [`Run::result`] waits for its end.
    ///
    /// It fails if a run with this id has another input, even an ended run. With the same input it has no effect, so a client can repeat it.
    pub fn start(&self, input: I) -> ObjectRef<()> {
        let (workflow, _) = &self.key;
        if let Err(error) = Definition::named(workflow) {
            return fail_message(error);
        }
        let key = self.fairness_key.clone().or_else(fairness::current);
        fairness::within(key.as_ref(), || match stored(&input) {
            Ok(input) if is_in_durable_code() => self.entity.tell().start(input),
            Ok(input) => self.entity.start(input),
            Err(error) => fail_message(error),
        })
    }

    /// Sends a value to [`Steps::signal`]. The signal is kept until the run waits for it. It fails if the run has ended without taking
    /// an equal signal.
    pub fn signal<S: Data>(&self, name: &str, value: S) -> ObjectRef<()> {
        let entity = match self.signal_key {
            Some(signal_key) => {
                let key = hash(&[&signal_key.to_be_bytes(), name.as_bytes()]);
                // The hash of the request is fixed, since a repetition may have another value, as with a timestamp or a `HashMap`.
                let request_hash = Some(0);
                with_key(&self.entity, CallKey::new(key, request_hash))
            }
            None => self.entity.clone(),
        };
        match stored(&value) {
            Ok(value) if is_in_durable_code() => entity.tell().signal(name, value),
            Ok(value) => entity.signal(name, value),
            Err(error) => fail_message(error),
        }
    }

    /// Stops the run gracefully. Its running attempts finish, and its children are cancelled. Its waits, retries and later steps return a
    /// [`StepError`], except the [shielded](Steps::shielded) steps, with which the function undoes its work.
    ///
    /// It fails if the run has ended without a cancel. A cancel that arrives before the start is kept like a signal.
    pub fn cancel(&self) -> ObjectRef<()> {
        if is_in_durable_code() {
            self.entity.tell().cancel()
        } else {
            self.entity.try_cancel()
        }
    }

    /// Continues a run that has failed. Its failed steps get all their attempts again, with the same keys, and its failed children are
    /// retried. A failure stays if later steps have acted on it, such as a refund.
    ///
    /// It fails if no run has this id, if the run was cancelled, or if it would only fail or stop again.
    pub fn retry(&self) -> ObjectRef<()> {
        self.entity.retry()
    }

    /// Lets the run continue in a build that has removed or changed its steps with this name. Their effects stay, and a renamed step
    /// runs again. You can call it before the deploy, for the runs that [`stopped_runs`] lists.
    ///
    /// It fails if the run has no such step.
    pub fn allow_change(&self, step: &str) -> ObjectRef<()> {
        self.entity.allow_change(step)
    }

    /// Ends the run after its current step, and deletes its state. Its id can then be used again, with new keys.
    /// Its open children are cancelled. It undoes none of its own steps; for that, use [`Run::cancel`].
    pub fn delete(&self) -> ObjectRef<()> {
        if is_in_durable_code() {
            self.entity.tell().delete()
        } else {
            self.entity.delete()
        }
    }

    /// Returns the stored status of the run. It does not wait for a running step.
    ///
    /// # Errors
    /// If the entity of the run is not available, or its result does not fit `T`.
    pub async fn status(&self) -> Result<Status<T>, TaskError> {
        let status = self.entity.status().await?;
        Ok(match status {
            Status::NotStarted => Status::NotStarted,
            Status::Running { step, error } => Status::Running { step, error },
            Status::Done(encoded) => {
                let value = from_stored(&encoded)?;
                Status::Done(value)
            }
            Status::Failed(error) => Status::Failed(error),
            Status::Queued => Status::Queued,
            Status::Stopped { step, reason } => Status::Stopped { step, reason },
            Status::Cancelled => Status::Cancelled,
        })
    }

    /// Waits for the end of the run, and returns the value of its function.
    ///
    /// If the run has not been started, it waits for the start, too. So for an id from a client, check [`Run::status`] first.
    /// The future works in any executor, and dropping it does not affect the run. Within a workflow, use [`Steps::child`].
    ///
    /// # Errors
    /// `Failed` with the text of the function's error, or if the run is deleted meanwhile. `Cancelled` after a cancel. Also the errors of
    /// [`Run::status`].
    pub async fn result(&self) -> Result<T, TaskError> {
        let engine = context::with_thread(|thread| thread.engine().clone())?;
        let (workflow, id) = &self.key;
        let failed = |message| {
            TaskErrorKind::Failed { task: workflow.clone(), node: engine.name.clone(), message, causes: Vec::new() }
                .into()
        };
        let cancelled = || TaskError::of_cancelled_run(workflow);
        let scope = Scope::current();
        if let Some(Scope { pass, attempt, .. }) = &scope {
            if attempt.is_none() {
                let result = Steps::new(pass.clone()).wait_for("result", self, None).await;
                return result.map_err(|error| if error.is_cancelled { cancelled() } else { failed(error.message) });
            }
            // The attempt's messages to this run are sent at once. The start would otherwise be sent only after the attempt.
            let messages = Effects::of_call(|effects| effects.take_for(&self.entity)).unwrap_or_default();
            let bytes = messages.size_bytes()?;
            pass.lock().write(None, Order::Messages(messages), bytes);
        }
        let is_started_by_caller = Effects::of_call(|effects| effects.reach(&self.entity)).unwrap_or(false);
        let mut has_started = false;
        let mut waited_for_start = Duration::ZERO;
        let mut pause = POLL_PAUSE_FIRST;
        loop {
            let status = self.status().await?;
            match status {
                Status::Done(value) => return Ok(value),
                Status::Failed(message) => {
                    let is_opaque = self.entity.has_opaque_error().await.unwrap_or(true);
                    if is_opaque {
                        return Err(TaskError::opaque(workflow, &engine.name, message));
                    }
                    return Err(failed(message));
                }
                Status::Cancelled => return Err(cancelled()),
                Status::NotStarted if has_started => return Err(failed(DELETED.to_owned())),
                Status::NotStarted if is_started_by_caller => return Err(failed(OWN_START.to_owned())),
                Status::NotStarted if waited_for_start >= START_WAIT => report::warn_once_for(workflow, || {
                    format!("`result` waits for the run {id} of `{workflow}`, which has not been started")
                }),
                Status::NotStarted => waited_for_start += pause,
                Status::Queued | Status::Running { .. } | Status::Stopped { .. } => has_started = true,
            }
            // This loop polls the status. If the run kept a `Reply` until its end instead, a drain could not finish.
            let timer =
                actinic_actors::runtime::own_tasks::spawn(&engine.io, async move { tokio::time::sleep(pause).await });
            let _ = timer.await;
            pause = (pause * 3 / 2).min(POLL_PAUSE_MAX);
        }
    }
}
