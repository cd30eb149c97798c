//! Reads the errors that the releases up to c376caed have stored. They lack a [`KnownCause`], and have a fixed phrase in its place.

use std::sync::Arc;

use serde::{Deserialize, Deserializer};

use super::{Cause, ErrorValue, Failure, KnownCause, TaskErrorKind};

/// A [`Failure`] of any release.
#[derive(Deserialize)]
pub(super) struct AnyFailure {
    kind: TaskErrorKind,
    value: Option<Arc<ErrorValue>>,
    cause: Option<Cause>,
    /// `None` if the field is missing.
    #[serde(default, deserialize_with = "present")]
    known_cause: Option<Option<KnownCause>>,
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<KnownCause>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl From<AnyFailure> for Failure {
    fn from(AnyFailure { kind, value, cause, known_cause }: AnyFailure) -> Self {
        let known_cause = known_cause.unwrap_or_else(|| cause_in_text(&kind));
        Self { kind, value, cause, known_cause, reading: Default::default() }
    }
}

fn cause_in_text(kind: &TaskErrorKind) -> Option<KnownCause> {
    use TaskErrorKind as K;
    Some(match kind {
        K::LimitExceeded { what, .. } if what == "the crashes of its process while this message ran" => {
            KnownCause::RepeatedCrashes
        }
        K::LimitExceeded { what, .. } => {
            let subject = what.strip_prefix("the time limit of ")?.strip_suffix(", in milliseconds")?;
            KnownCause::TimeLimit(subject.into())
        }
        K::NoRuntime { hint } if hint.contains("; it has refused ") => KnownCause::Drain,
        K::Failed { message, .. } if message.starts_with("a table has refused a row") => KnownCause::RefusedRow,
        K::ActorDied { reason, .. } if reason.contains("its stored state does not load") => KnownCause::UnloadableState,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use super::*;
    use crate::{data::codec::stored, error::TaskError};

    #[derive(Serialize)]
    struct Released {
        kind: TaskErrorKind,
        value: Option<()>,
        cause: Option<()>,
    }

    fn unloadable() -> TaskErrorKind {
        let reason = "its constructor failed: its stored state does not load: missing field `tax`".to_owned();
        TaskErrorKind::ActorDied { actor: "Cart".to_owned(), method: "pay".to_owned(), reason }
    }

    /// The value after both encodings in which errors are stored.
    fn read_back(value: &impl Serialize) -> [TaskError; 2] {
        let named = stored::read(&rmp_serde::to_vec_named(value).unwrap()).unwrap();
        let positional = actinic_gcs::msgpack::from_slice(&actinic_gcs::msgpack::to_vec(value).unwrap()).unwrap();
        [named, positional]
    }

    #[test]
    fn a_released_error_gets_the_cause_in_its_text() {
        let limit = |what: &str| TaskErrorKind::LimitExceeded { what: what.to_owned(), limit: 50 };
        let message = "a table has refused a row, so the call is undone: too long".to_owned();
        let refused =
            TaskErrorKind::Failed { task: "pay".into(), node: "its host".into(), message, causes: Vec::new() };
        let hint = "it is being drained, and accepts no new tasks or calls; it has refused `pay`".to_owned();
        for (kind, expected) in [
            (limit("the time limit of `Cart.pay`, in milliseconds"), Some(KnownCause::TimeLimit("`Cart.pay`".into()))),
            (limit("the crashes of its process while this message ran"), Some(KnownCause::RepeatedCrashes)),
            (limit("the size of a key"), None),
            (unloadable(), Some(KnownCause::UnloadableState)),
            (refused, Some(KnownCause::RefusedRow)),
            (TaskErrorKind::NoRuntime { hint }, Some(KnownCause::Drain)),
        ] {
            for error in read_back(&Released { kind: kind.clone(), value: None, cause: None }) {
                assert_eq!((error.kind(), error.known_cause()), (&kind, expected.as_ref()));
            }
        }
    }

    #[test]
    fn the_text_of_a_new_error_decides_nothing() {
        for error in read_back(&TaskError::from(unloadable())) {
            assert_eq!(error.known_cause(), None);
        }
        for error in read_back(&KnownCause::time_limit("`Cart.pay`", 50)) {
            assert_eq!(error.to_string(), "`Cart.pay` exceeded its time limit of 50 ms, and may have run in part");
        }
    }
}
