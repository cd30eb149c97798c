//! `Overload`: detects that requests start too late for an answer.
//!
//! Under a lasting overload, the oldest request is always about to time out, so a FIFO queue answers no request in time. The old requests
//! are then moved behind the others, as with adaptive LIFO (Maurer, *Fail at Scale*, ACM Queue, 2015). The detection uses no deadlines,
//! since a deadline may be known only to its client.
//!
//! The mailbox of a synchronous replica is such a queue, too. So if the overload persists, those replicas get fewer calls at a time.
//! A lower limit can itself cause an overload, so it rises again while calls are answered. Batches keep their size for the same reason.

use std::time::Duration;

/// An overload is detected when the abandoned requests exceed the ongoing requests by more than this number.
const ABANDONED_MAX: usize = 4;
/// A `Relief` lasts for this multiple of the queue's wait when the relief began, and at least for [`LIFETIME_MIN`].
const LIFETIME_FACTOR: u32 = 10;
const LIFETIME_MIN: Duration = Duration::from_secs(30);
/// A `Relief` ends earlier if no request is refused or abandoned for this time plus the queue's wait when the relief began.
const CALM: Duration = Duration::from_secs(2);

/// The number of answered calls after which a halved limit of calls doubles again.
const ANSWERED_MAX: u32 = 50;
const THROTTLE_MAX: u32 = 3;

/// The measures against one overload.
struct Relief {
    /// The wait after which a request goes behind the others. `None` while the queue has had no part in the overload.
    wait_max: Option<Duration>,
    /// How many times the limit of calls at a replica is halved.
    throttle: u32,
    /// The calls that have ended since `throttle` was last lowered. Abandoned calls reset the count.
    answered: u32,
    /// Whether a cancelled call has run to its end, as a synchronous one does.
    has_late_answer: bool,
    end: Duration,
    /// When a request was last refused or abandoned.
    unanswered_at: Duration,
    /// The relief ends this long after `unanswered_at`, unless `end` is earlier.
    calm_time: Duration,
}

#[derive(Default)]
pub(super) struct Overload {
    /// Rises by two for each request that is abandoned at a replica, and falls by one for each request that ends. So the score grows while
    /// most requests are abandoned.
    score: usize,
    relief: Option<Relief>,
}

impl Overload {
    pub(super) fn on_ended(&mut self, requests: usize) {
        self.score = self.score.saturating_sub(requests);
        let Some(relief) = &mut self.relief else { return };
        if self.score == 0 {
            relief.answered = relief.answered.saturating_add(1);
        } else {
            relief.answered = 0;
        }
    }

    pub(super) fn on_late_answer(&mut self) {
        if let Some(relief) = &mut self.relief {
            relief.has_late_answer = true;
        }
    }

    /// `waited` is the wait of the next request in the queue. Returns whether the measures have changed.
    pub(super) fn on_abandoned(&mut self, now: Duration, ongoing: usize, waited: Duration) -> bool {
        self.on_unanswered(now);
        self.score += 2;
        if self.score <= 2 * (ABANDONED_MAX + ongoing) {
            return false;
        }
        self.score = 0;
        let end = now + LIFETIME_MIN.max(waited * LIFETIME_FACTOR);
        let relief = self.relief.get_or_insert(Relief {
            wait_max: None,
            throttle: 0,
            answered: 0,
            has_late_answer: false,
            end,
            unanswered_at: now,
            calm_time: CALM + waited,
        });
        if relief.wait_max.is_none() && !waited.is_zero() {
            relief.wait_max = Some(waited);
        }
        if let Some(wait_max) = &mut relief.wait_max {
            *wait_max /= 4;
        }
        if relief.has_late_answer {
            relief.has_late_answer = false;
            relief.throttle = (relief.throttle + 1).min(THROTTLE_MAX);
        }
        true
    }

    /// Returns whether the measures have just ended, or were relaxed.
    pub(super) fn on_time(&mut self, now: Duration) -> bool {
        let Some(relief) = &mut self.relief else { return false };
        if relief.throttle > 0 && relief.answered >= ANSWERED_MAX {
            relief.throttle -= 1;
            relief.answered = 0;
            return true;
        }
        let end = relief.end.min(relief.unanswered_at + relief.calm_time);
        if now < end {
            return false;
        }
        self.relief = None;
        true
    }

    /// A request was refused, or its caller has left.
    pub(super) fn on_unanswered(&mut self, now: Duration) {
        if let Some(relief) = &mut self.relief {
            relief.unanswered_at = now;
        }
    }

    /// Requests that were queued before the returned time go behind the others.
    pub(super) fn late_before(&self, now: Duration) -> Option<Duration> {
        let relief = self.relief.as_ref()?;
        let wait_max = relief.wait_max?;
        now.checked_sub(wait_max)
    }

    /// The present limit of calls at a replica.
    pub(super) fn calls_max(&self, configured: usize) -> usize {
        match &self.relief {
            Some(relief) => (configured >> relief.throttle).max(1),
            None => configured,
        }
    }
}
