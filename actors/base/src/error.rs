//! `TaskError`: the error of a failed task, which becomes the value of all its results.
//!
//! Every `get` of a result and every dependent task receives the error, so it is cheap to clone. It says what happened, to which
//! task, on which node, and whether the task may have had effects.

use std::{error::Error, fmt, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

#[cfg(feature = "web")]
pub mod http;
mod known_cause;
mod opaque;
mod public;
mod released;
mod unread;
mod value;

pub use self::known_cause::KnownCause;
pub use self::opaque::{BoxesAnyError, ErrorBoxer};
pub use self::public::PublicErrorType;
use self::value::ErrorValue;
pub use self::value::{ErrorCodec, ErrorOf, ErrorProbe, Portable, RegisteredError, TextOnly};
use crate::text::{shortened, ERROR_BYTES_MAX};

/// Why a `get` has no value. Clones share one allocation.
///
/// If a task returns the error of another task, the text starts with the first failure, followed by the tasks that passed it on.
/// [`TaskError::origin`] returns the first failure.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TaskError(Arc<Failure>);

// `TaskError` is unwind safe: each part is set only once, so a panic cannot leave an error half changed.
impl std::panic::UnwindSafe for TaskError {}
impl std::panic::RefUnwindSafe for TaskError {}

#[derive(Serialize, Deserialize)]
#[serde(from = "released::AnyFailure")]
struct Failure {
    kind: TaskErrorKind,
    value: Option<Arc<ErrorValue>>,
    cause: Option<Cause>,
    known_cause: Option<KnownCause>,
    #[serde(skip)]
    reading: unread::Reading,
}

/// The failure of another task that made a task fail.
#[derive(Clone, Serialize, Deserialize)]
enum Cause {
    /// The task returned the error `of` unchanged.
    PassedOn {
        of: TaskError,
        /// The tasks that passed the error on, the innermost first, each with the number of times in a row that it did so.
        through: Vec<(String, u32)>,
        /// The number of further tasks, for which `through` has no room.
        more: u32,
    },
    /// The other task's error is among the sources of the error that this task returned.
    Source(TaskError),
}

/// The maximum number of tasks that the text of an error lists as having passed it on.
const THROUGH_MAX: usize = 8;

/// The kinds of [`TaskError`].
///
/// # Objects that are not recovered
///
/// | error | the lost object |
/// |---|---|
/// | `ObjectLost` | is the result of a call without `max_task_retries`, or of an actor that has a checkpoint, has moved, or holds the reference |
/// | | is an item of a method, or of an open stream with other resources than CPUs; or it needs such a lost input |
/// | | comes from a task that has `max_retries(0)`, was cancelled, or ran in a removed placement group |
/// | | needs an ended actor, a freed object that contains references, or lineage beyond `max_lineage_bytes` |
/// | `OwnerDied` | was created by a driver or an actor, or is the result of a method |
/// | | was passed on by a method or a checkpoint, or was unfinished within an item of a `Queue` |
/// | | comes from a task that was cancelled, or has no retry or lineage left |
/// | | was passed on by a process that is lost, too |
/// | | was lost with its node, and has other bytes or arguments in the new run. A list in the order of a `HashMap` causes that; sort it |
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskErrorKind {
    /// The function returned `Err`.
    #[error("task `{task}` failed on node {node}: {message}{}", chain(.causes))]
    Failed {
        /// The name of the function.
        task: String,
        /// The node on which it ran.
        node: String,
        /// The text of the error.
        message: String,
        /// The texts of its sources, the outermost first.
        causes: Vec<String>,
    },
    /// The function panicked.
    #[error("task `{task}` panicked on node {node} at {location}: {message}")]
    Panicked {
        /// The name of the function.
        task: String,
        /// The node on which it ran.
        node: String,
        /// The message of the panic.
        message: String,
        /// File, line and column of the panic.
        location: String,
    },
    /// The worker that ran the task was lost. The task may have had effects.
    #[error("the worker of task `{task}`{}{node} was lost: {reason}; it may have run in part", if node.is_empty() { "" } else { " on node " })]
    WorkerLost {
        /// The name of the function.
        task: String,
        /// The node on which it ran. Empty if it is not known.
        node: String,
        /// Why the worker was lost, as far as it is known.
        reason: String,
    },
    /// The owner of the object has ended, and the object could not be computed again.
    #[error("object {object} is lost with the process that owned it: {reason}")]
    OwnerDied {
        /// The id of the object.
        object: String,
        /// Why the owner has ended, as far as it is known.
        reason: String,
    },
    /// All copies of a large object were lost, and it could not be computed again.
    #[error("object {object}, a result of task `{task}` on node {node}, is lost: {reason}")]
    ObjectLost {
        /// The id of the object.
        object: String,
        /// The name of the function that returned it.
        task: String,
        /// The node that had the first copy.
        node: String,
        /// Why it could not be computed again.
        reason: String,
    },
    /// The task was cancelled before it had a result.
    #[error("task `{task}` was cancelled")]
    Cancelled {
        /// The name of the function.
        task: String,
    },
    /// The actor is dead and will not be restarted. The call did not run.
    #[error("actor `{actor}` is dead ({reason}); the call `{method}` did not run")]
    ActorDied {
        /// The class of the actor, with its name if it has one.
        actor: String,
        /// The called method.
        method: String,
        /// Why the actor died.
        reason: String,
    },
    /// The actor was lost while the call ran. The call may have had effects.
    #[error("actor `{actor}` became unavailable ({reason}); the call `{method}` may have run")]
    ActorUnavailable {
        /// The class of the actor, with its name if it has one.
        actor: String,
        /// The called method.
        method: String,
        /// Why the actor is unavailable.
        reason: String,
    },
    /// The mailbox of the actor was full. The call did not run, and can safely be retried.
    #[error("the mailbox of actor `{actor}` is full (`max_pending_calls` is {limit}); `{method}` has not run and is safe to retry")]
    PendingCallsLimitExceeded {
        /// The class of the actor, with its name if it has one.
        actor: String,
        /// The called method.
        method: String,
        /// The limit, `max_pending_calls`.
        limit: usize,
    },
    /// No node can ever satisfy the demand.
    #[error("task `{task}` needs {demand}, which can never be met: {reason}")]
    Infeasible {
        /// The name of the function.
        task: String,
        /// The demand.
        demand: String,
        /// Which resource does not suffice.
        reason: String,
    },
    /// The value was not ready before the timeout. The task continues, unless the wait was one that cancels it, such as `ObjectRef::timeout`.
    #[error("timed out after {waited:?}; the task or call may still take effect")]
    TimedOut {
        /// The timeout.
        waited: Duration,
    },
    /// Tasks or calls wait for each other in a cycle, in a `get` or at an `await`.
    #[error("deadlock, a cycle of blocking gets: {}; each waits for the next, and the last for the first", .cycle.join(" -> "))]
    Deadlock {
        /// Each task waits for the next one, and the last for the first.
        cycle: Vec<String>,
    },
    /// The object store could not store or return the value.
    #[error("the object store: {message}")]
    ObjectStore {
        /// The error of the store, with advice.
        message: String,
    },
    /// A value could not be encoded or decoded.
    #[error("a value of type {type_name} could not be encoded or decoded: {message}")]
    Codec {
        /// The Rust type.
        type_name: String,
        /// The error of the codec.
        message: String,
    },
    /// No runtime is running, or it has been shut down.
    #[error("no running actinic runtime: {hint}")]
    NoRuntime {
        /// What to do.
        hint: String,
    },
    /// A limit of the runtime was reached.
    #[error("limit reached: {what} (at most {limit})")]
    LimitExceeded {
        /// The name of the limit.
        what: String,
        /// Its value.
        limit: usize,
    },
}

fn chain(causes: &[String]) -> String {
    causes.iter().map(|cause| format!("\n  caused by: {cause}")).collect()
}

/// Marks a cancellation as the ordinary end of a run, rather than a fault of the server.
#[derive(Debug, thiserror::Error)]
#[error("the run was cancelled")]
struct RunCancelled;

/// The maximum number of sources that are examined.
const SOURCES_MAX: usize = 32;

fn sources<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(error.source(), |source| (*source).source()).take(SOURCES_MAX)
}

/// The texts of `error` and its sources in one line, without repetitions.
#[must_use]
pub fn sentence(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for source in sources(error) {
        let source = source.to_string();
        if !text.contains(&source) {
            text = format!("{text}: {source}");
        }
    }
    text
}

/// Implements `Debug` of an error type as its `sentence`, because `main` prints an `Err` with `Debug`.
#[doc(hidden)]
#[macro_export]
macro_rules! debug_as_sentence {
    ($($error:ty),+ $(,)?) => {
        $(impl ::std::fmt::Debug for $error {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.write_str(&$crate::error::sentence(self))
            }
        })+
    };
}

impl TaskError {
    fn new(kind: TaskErrorKind, value: Option<Arc<ErrorValue>>, cause: Option<Cause>) -> Self {
        Self(Arc::new(Failure { kind, value, cause, known_cause: None, reading: Default::default() }))
    }

    /// Gives an error its cause. The error must not have been cloned yet.
    #[doc(hidden)]
    #[must_use]
    pub fn with_known_cause(mut self, cause: Option<KnownCause>) -> Self {
        Arc::get_mut(&mut self.0).expect("invariant: the error is new").known_cause = cause;
        self
    }

    #[doc(hidden)]
    #[must_use]
    pub fn known_cause(&self) -> Option<&KnownCause> {
        self.0.known_cause.as_ref()
    }

    /// The kind, with its details.
    #[must_use]
    pub fn kind(&self) -> &TaskErrorKind {
        &self.0.kind
    }

    /// The error of a function that returned `error`.
    #[must_use]
    pub fn failed(task: &str, node: &str, error: Box<dyn Error + Send + Sync>) -> Self {
        let error = match error.downcast::<Self>() {
            Ok(inner) => return inner.passed_on_by(task, node),
            Err(error) => error,
        };
        let message = shortened(&error.to_string(), ERROR_BYTES_MAX);
        let mut causes = Vec::<String>::new();
        let inner = opaque::typed_parts(&*error).find_map(|part| part.downcast_ref::<Self>());
        let mut cause = inner.map(|inner| Cause::Source(inner.origin().clone()));
        for source in sources(error.as_ref()) {
            let text = shortened(&source.to_string(), ERROR_BYTES_MAX);
            let is_repeated = message.contains(&text) || causes.iter().any(|earlier| earlier.contains(&text));
            if !is_repeated {
                causes.push(text);
            }
            if cause.is_none()
                && let Some(inner) = source.downcast_ref::<Self>()
            {
                cause = Some(Cause::Source(inner.origin().clone()));
            }
        }
        let kind = TaskErrorKind::Failed { task: task.to_owned(), node: node.to_owned(), message, causes };
        Self::new(kind, Some(ErrorValue::new(error)), cause)
    }

    /// Rebuilds a failure from the stored text of its [opaque error](TaskError::is_opaque).
    #[doc(hidden)]
    #[must_use]
    pub fn opaque(task: &str, node: &str, text: String) -> Self {
        Self::failed(task, node, Box::new(opaque::OpaqueError::of_text(text)))
    }

    /// The result of a cancelled run of a workflow.
    #[doc(hidden)]
    #[must_use]
    pub fn of_cancelled_run(workflow: &str) -> Self {
        let kind = TaskErrorKind::Cancelled { task: workflow.to_owned() };
        Self::new(kind, Some(ErrorValue::new(Box::new(RunCancelled))), None)
    }

    /// The error of a task that returned this error unchanged.
    fn passed_on_by(&self, task: &str, node: &str) -> Self {
        let (of, mut through, mut more) = match &self.0.cause {
            Some(Cause::PassedOn { of, through, more }) => (of.clone(), through.clone(), *more),
            _ => (self.clone(), Vec::new(), 0),
        };
        // Once `more` counts a task, the last entry of `through` is no longer the task that came directly before this one.
        if more == 0
            && let Some((last_task, times)) = through.last_mut()
            && last_task == task
        {
            *times = times.saturating_add(1);
        } else if through.len() >= THROUGH_MAX {
            more = more.saturating_add(1);
        } else {
            through.push((task.to_owned(), 1));
        }
        let message = of.to_string();
        let causes = Vec::new();
        let kind = TaskErrorKind::Failed { task: task.to_owned(), node: node.to_owned(), message, causes };
        Self::new(kind, None, Some(Cause::PassedOn { of, through, more }))
    }

    /// The first failure: the error of the innermost task if the error was passed on, otherwise this error.
    #[must_use]
    pub fn origin(&self) -> &Self {
        match &self.0.cause {
            Some(Cause::PassedOn { of, .. }) => of.origin(),
            Some(Cause::Source(inner)) => inner,
            None => self,
        }
    }

    /// The value of type `E` that the function returned as its `Err`. For an error that was passed on, this is the first task's value.
    ///
    /// The value is sent to other processes if `E` is the error type of a remote function and implements `Serialize` and
    /// `Deserialize`. Otherwise only its text is sent.
    ///
    /// This method also finds `E` within an error of `anyhow` or `eyre`. Between processes, that needs `register_error!(E)`.
    #[must_use]
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        if let Some(value) = &self.0.value
            && let Some(error) = value.downcast_ref()
        {
            return Some(error);
        }
        match &self.0.cause {
            Some(Cause::PassedOn { of, .. }) => of.downcast_ref(),
            Some(Cause::Source(inner)) => inner.downcast_ref(),
            None => None,
        }
    }

    /// Whether the first failure is an error of `anyhow` or `eyre`. Its text may come from any library.
    #[must_use]
    pub fn is_opaque(&self) -> bool {
        self.origin().0.value.as_ref().is_some_and(|value| value.is_opaque())
    }

    /// Whether the text of the first failure was written for web clients: it is a plain text, or `public_error!` names its type.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.origin().0.value.as_ref().is_none_or(|value| value.is_public())
    }

    /// Encodes the returned value now, so that sending the error later runs no user code.
    pub fn encode_value(&self) {
        if let Some(value) = &self.0.value {
            value.encode();
        }
    }

    /// Whether the task itself has failed, with an `Err` or a panic. `retry_exceptions` applies to these errors.
    #[must_use]
    pub fn is_exception(&self) -> bool {
        matches!(self.kind(), TaskErrorKind::Failed { .. } | TaskErrorKind::Panicked { .. })
    }

    /// Whether the task was cancelled, or passed on the error of a cancelled task.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        matches!(self.origin().kind(), TaskErrorKind::Cancelled { .. })
    }

    /// Whether a `get` timed out: either the caller's own `get`, or a `get` in a task that passed the error on.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        matches!(self.origin().kind(), TaskErrorKind::TimedOut { .. })
    }

    /// Whether the call certainly had no effect, so it can safely be retried.
    #[must_use]
    pub fn is_safe_to_retry(&self) -> bool {
        use TaskErrorKind as K;
        matches!(
            self.kind(),
            K::ActorDied { .. } | K::PendingCallsLimitExceeded { .. } | K::Infeasible { .. } | K::NoRuntime { .. }
        )
    }
}

impl TaskErrorKind {
    /// The error of a value that cannot be encoded or decoded.
    #[must_use]
    pub fn codec(type_name: &str, message: String) -> TaskError {
        Self::Codec { type_name: type_name.to_owned(), message }.into()
    }
}

impl From<TaskErrorKind> for TaskError {
    fn from(mut kind: TaskErrorKind) -> Self {
        // The message is shortened, because serde quotes the value that it cannot decode.
        if let TaskErrorKind::Codec { message, .. } = &mut kind {
            *message = shortened(message, ERROR_BYTES_MAX);
        }
        Self::new(kind, None, None)
    }
}

impl PartialEq for TaskError {
    fn eq(&self, other: &Self) -> bool {
        self.kind() == other.kind()
    }
}

impl Eq for TaskError {}

impl fmt::Debug for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.known_cause, &self.kind) {
            (Some(KnownCause::TimeLimit(subject)), TaskErrorKind::LimitExceeded { limit, .. }) => {
                write!(f, "{subject} exceeded its time limit of {limit} ms, and may have run in part")
            }
            (Some(KnownCause::RepeatedCrashes), TaskErrorKind::LimitExceeded { limit, .. }) => {
                write!(f, "this message is not tried again, after {limit} crashes of its process while it ran")
            }
            (_, kind) => fmt::Display::fmt(kind, f),
        }
    }
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Cause::PassedOn { of, through, more }) = &self.0.cause else {
            return fmt::Display::fmt(&self.0, f);
        };
        fmt::Display::fmt(of, f)?;
        for (task, times) in through {
            match times {
                1 => write!(f, "\n  passed on by task `{task}`")?,
                _ => write!(f, "\n  passed on by task `{task}`, {times} times")?,
            }
        }
        if *more > 0 {
            write!(f, "\n  passed on by {more} more tasks")?;
        }
        Ok(())
    }
}

impl Error for TaskError {}

#[cfg(test)]
mod tests;
