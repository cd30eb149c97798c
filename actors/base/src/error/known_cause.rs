//! [`KnownCause`]: the causes of errors on which the runtime itself acts.

use serde::{Deserialize, Serialize};

use super::{TaskError, TaskErrorKind};

/// What an error's kind does not tell. Errors are stored as answers, so the variants keep their names and their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KnownCause {
    /// This task or method has run for longer than its `time_limit`.
    TimeLimit(Box<str>),
    /// A stored message has crashed its process too often.
    RepeatedCrashes,
    /// A stored message has arrived before an earlier message from the same sender.
    EarlyMessage,
    /// The stored state of an entity does not load, so another attempt with this build would fail, too.
    UnloadableState,
    /// A plain Actix actor has panicked while it started.
    PanicInStart,
    /// A drain has refused a task or call of the program.
    Drain,
    /// The database has refused the row of a durable entity in the table of its class.
    RefusedRow,
    /// The host of a direct call does not own the entity's partition.
    OtherHost,
    /// The actor has ended so long ago that its node no longer knows how.
    ForgottenExit,
    /// A repeated call has taken effect before, and its answer was erased or could not be stored.
    LostAnswer,
    /// A stored message has failed after calls of which one may have taken back another.
    TakenBack,
}

impl KnownCause {
    /// An error of this kind, with this cause.
    #[must_use]
    pub fn of(self, kind: TaskErrorKind) -> TaskError {
        TaskError::from(kind).with_known_cause(Some(self))
    }

    /// Whether an error has this cause.
    #[must_use]
    pub fn explains(&self, error: &TaskError) -> bool {
        error.known_cause() == Some(self)
    }

    /// The error of a task or method that has exceeded its time limit.
    #[must_use]
    pub fn time_limit(subject: &str, limit_ms: usize) -> TaskError {
        let what = format!("the time limit of {subject}, in milliseconds");
        Self::TimeLimit(subject.into()).of(TaskErrorKind::LimitExceeded { what, limit: limit_ms })
    }
}
