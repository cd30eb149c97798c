//! `Pace`: decides whether a replica gets calls ahead, which wait in its mailbox.
//!
//! A call in a mailbox cannot go to another replica that becomes idle. But without such calls, a replica pauses for a round trip after each
//! answer, which is most of the time for a call of microseconds. So a replica gets calls ahead only while it spends its time in quick ones:
//! each slow call adds its duration to a debt, and each quick call with others behind it takes its own away.

use std::time::Duration;

/// The longest call that counts as quick. It is also the debt after a pause, since the next burst can have other requests.
pub(super) const QUICK: Duration = Duration::from_millis(10);
const DEBT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Pace {
    debt: Duration,
    /// The end of the last call, or the start of one at the idle replica.
    since: Duration,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { debt: QUICK, since: Duration::ZERO }
    }

    pub(super) fn is_quick(&self) -> bool {
        self.debt.is_zero()
    }

    /// An idle replica gets a call.
    pub(super) fn on_busy(&mut self, now: Duration) {
        self.on_time(now);
        self.since = now;
    }

    /// `has_others`: whether further requests wait or run.
    pub(super) fn on_call_ended(&mut self, now: Duration, has_others: bool) {
        let took = now.saturating_sub(std::mem::replace(&mut self.since, now));
        if took > QUICK {
            self.debt = DEBT_MAX.min(self.debt + took);
        } else if has_others {
            self.debt = self.debt.saturating_sub(took);
        }
    }

    /// Returns whether the replica has just stopped being quick.
    pub(super) fn on_time(&mut self, now: Duration) -> bool {
        let (was_quick, has_paused) = (self.is_quick(), now > self.since + QUICK);
        if has_paused {
            self.debt = self.debt.max(QUICK);
        }
        was_quick && has_paused
    }
}
