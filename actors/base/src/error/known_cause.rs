//! [`KnownCause`]: the causes of errors on which the runtime itself acts.
//!
//! An error carries its cause as a *mark*: a fixed text within a text field of its kind. An older build could not read a new field or
//! variant, and errors are stored as answers and sent between the builds of neighbouring releases. The warnings and details in the
//! reports of nodes use marks for the same reason.
//!
//! Invariant: a mark never changes. To reword such an error, change the text around the mark, or its `Display`.

use super::TaskErrorKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownCause {
    /// A task or method has run for longer than its `time_limit`.
    TimeLimit,
    /// A stored message has crashed its process too often.
    RepeatedCrashes,
    /// A stored message has arrived before an earlier message from the same sender.
    EarlyMessage,
    /// The stored state of an entity does not load, so another attempt with this build would fail, too.
    UnloadableState,
    /// The constructor of an actor has failed or panicked.
    FailedConstructor,
    /// A plain Actix actor has panicked while it started.
    PanicInStart,
    /// A drain has refused a task or call of the program.
    Drain,
    /// The database has refused the row of a durable entity in the table of its class.
    RefusedRow,
    /// A node has ended a worker because the node's grace time was over.
    PlannedEnd,
    /// The spill file of an object is missing or damaged, so its node needs another copy.
    LostFile,
    /// A node has left its cluster cleanly.
    LeftCluster,
    /// A report lacks the rows from the control store, because the control store has not answered.
    SilentControlStore,
    /// Work is waiting because no node has the resources that the work demands.
    FitsNowhere,
}

/// The texts before and after the name of a task or method in a [`KnownCause::TimeLimit`].
const TIME_LIMIT_PREFIX: &str = "the time limit of ";
const TIME_LIMIT_SUFFIX: &str = ", in milliseconds";

impl KnownCause {
    #[must_use]
    pub const fn mark(self) -> &'static str {
        match self {
            Self::TimeLimit => TIME_LIMIT_PREFIX,
            Self::RepeatedCrashes => "the crashes of its process while this message ran",
            Self::EarlyMessage => "an earlier message of its sender has not run",
            Self::UnloadableState => "its stored state does not load",
            Self::FailedConstructor => "its constructor",
            Self::PanicInStart => " in its start",
            Self::Drain => "; it has refused ",
            Self::RefusedRow => "a table has refused a row",
            Self::PlannedEnd => "the grace time of its node is over",
            Self::LostFile => "its spill file is lost",
            Self::LeftCluster => "it has left the cluster",
            Self::SilentControlStore => "the control store does not answer",
            Self::FitsNowhere => "fits on no node",
        }
    }

    /// Whether a text of an error, such as the reason for the end of an actor, has this cause.
    #[must_use]
    pub fn is_in(self, reason: &str) -> bool {
        match self {
            Self::TimeLimit | Self::RefusedRow | Self::LostFile | Self::SilentControlStore => {
                reason.starts_with(self.mark())
            }
            Self::FitsNowhere => reason.ends_with(self.mark()),
            Self::RepeatedCrashes | Self::EarlyMessage | Self::LeftCluster => reason == self.mark(),
            Self::UnloadableState | Self::FailedConstructor | Self::PanicInStart | Self::Drain | Self::PlannedEnd => {
                reason.contains(self.mark())
            }
        }
    }

    /// Whether an error has this cause.
    #[must_use]
    pub fn explains(self, kind: &TaskErrorKind) -> bool {
        use TaskErrorKind as K;
        match self {
            Self::TimeLimit | Self::RepeatedCrashes => {
                matches!(kind, K::LimitExceeded { what, .. } if self.is_in(what))
            }
            Self::Drain => matches!(kind, K::NoRuntime { hint } if self.is_in(hint)),
            Self::RefusedRow => matches!(kind, K::Failed { message, .. } if self.is_in(message)),
            Self::PlannedEnd => {
                matches!(kind, K::WorkerLost { reason, .. } | K::ActorDied { reason, .. } if self.is_in(reason))
            }
            _ => matches!(kind, K::ActorDied { reason, .. } if self.is_in(reason)),
        }
    }

    /// The reason for the end of an actor after an error of its constructor.
    #[must_use]
    pub fn failed_constructor(error: &dyn std::fmt::Display) -> String {
        format!("{} failed: {error}", Self::FailedConstructor.mark())
    }

    /// The error of a task or method that has exceeded its time limit.
    #[must_use]
    pub fn time_limit(subject: &str, limit_ms: usize) -> TaskErrorKind {
        let what = [TIME_LIMIT_PREFIX, subject, TIME_LIMIT_SUFFIX].concat();
        TaskErrorKind::LimitExceeded { what, limit: limit_ms }
    }
}

/// The text of [`TaskErrorKind::LimitExceeded`].
pub(super) fn limit_text(what: &str, limit: &usize) -> String {
    if let Some(rest) = what.strip_prefix(TIME_LIMIT_PREFIX)
        && let Some(subject) = rest.strip_suffix(TIME_LIMIT_SUFFIX)
    {
        format!("{subject} exceeded its time limit of {limit} ms, and may have run in part")
    } else if KnownCause::RepeatedCrashes.is_in(what) {
        format!("this message is not tried again, after {limit} crashes of its process while it ran")
    } else {
        format!("limit reached: {what} (at most {limit})")
    }
}

#[cfg(test)]
mod tests {
    use super::{KnownCause::*, *};

    #[test]
    fn the_reports_of_released_builds_are_recognised() {
        assert!(LeftCluster.is_in("it has left the cluster"));
        assert!(SilentControlStore.is_in("the control store does not answer: no leader"));
        assert!(FitsNowhere.is_in("driver 1: 2 GPU fits on no node"));
        assert!(!FitsNowhere.is_in("bundle 1 fits on no node: there are no nodes"));
    }

    #[test]
    fn the_errors_of_released_builds_are_recognised() {
        let limit = |what: &str| TaskErrorKind::LimitExceeded { what: what.to_owned(), limit: 50 };
        let died = |reason: &str| TaskErrorKind::ActorDied {
            actor: "Cart".to_owned(),
            method: "pay".to_owned(),
            reason: reason.to_owned(),
        };
        let released = [
            (TimeLimit, limit("the time limit of `Cart.pay`, in milliseconds")),
            (RepeatedCrashes, limit("the crashes of its process while this message ran")),
            (EarlyMessage, died("an earlier message of its sender has not run")),
            (UnloadableState, died("its stored state does not load: missing field `tax`")),
            (FailedConstructor, died("its constructor panicked at src/main.rs:3:5: no")),
            (PanicInStart, died("`Cart` panicked in its start")),
        ];
        for (cause, _) in &released {
            for (expected, error) in &released {
                assert_eq!(cause.explains(error), cause == expected, "{cause:?}: {error}");
            }
        }
        let (_, time_limit_error) = &released[0];
        assert_eq!(&KnownCause::time_limit("`Cart.pay`", 50), time_limit_error);
        assert!(time_limit_error.to_string().starts_with("`Cart.pay` exceeded its time limit of 50 ms"));
    }
}
