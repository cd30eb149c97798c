//! `Pace`: decides whether a replica gets *calls ahead*: calls beyond its concurrency, which wait in its mailbox.
//!
//! A call in a mailbox cannot go to another replica that becomes idle. But without such calls, a replica pauses for a round trip after each
//! answer, which is most of the time for a call of microseconds. So a replica gets calls ahead only while its calls are quick.
//! Each call adds its duration to a debt, and each call with others behind it subtracts [`QUICK`]. Long calls add much more than their
//! duration. So rare calls that take seconds keep a replica in debt, while the short stalls of a busy machine do not.

use std::time::Duration;

/// The longest mean duration of quick calls.
pub(super) const QUICK: Duration = Duration::from_millis(10);
/// A call of this duration adds twice its duration to the debt. A call that is ten times as long adds eleven times its duration.
const LONG: Duration = Duration::from_millis(100);
/// The least debt after a pause, since the next burst can have slower requests.
const DEBT_AT_FIRST: Duration = QUICK.saturating_mul(16);
const DEBT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Pace {
    debt: Duration,
    /// When the last call ended, or when the idle replica last got a call.
    since: Duration,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { debt: DEBT_AT_FIRST, since: Duration::ZERO }
    }

    pub(super) fn is_quick(&self) -> bool {
        self.debt.is_zero()
    }

    /// An idle replica gets a call.
    pub(super) fn on_busy(&mut self, now: Duration) {
        if now > self.since + QUICK {
            self.debt = self.debt.max(DEBT_AT_FIRST);
        }
        self.since = now;
    }

    /// A call has ended. `has_others` tells whether further requests wait or run.
    pub(super) fn on_call_ended(&mut self, now: Duration, has_others: bool) {
        let took = now.saturating_sub(self.since).min(DEBT_MAX);
        self.since = now;
        let cost = took.mul_f64(1.0 + took.div_duration_f64(LONG));
        let repaid = if has_others { QUICK } else { QUICK.min(cost) };
        self.debt = (self.debt + cost).saturating_sub(repaid).min(DEBT_MAX);
    }

    /// Returns whether the replica has just stopped being quick.
    pub(super) fn on_time(&mut self, now: Duration) -> bool {
        let was_quick = self.is_quick();
        let has_paused = now > self.since + QUICK;
        if has_paused {
            self.debt = self.debt.max(QUICK);
        }
        was_quick && has_paused
    }
}
