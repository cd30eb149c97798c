//! `Overload`: detects that requests reach their replicas too late for an answer.
//!
//! Under a lasting overload, the oldest request is always about to time out, so a queue in order answers none. Then the old requests go behind
//! the others, as with adaptive LIFO (Maurer, *Fail at Scale*, ACM Queue, 2015). It needs no deadlines, since only a client may know its own.

use std::time::Duration;

/// The abandoned requests that show an overload, in addition to the ongoing ones.
const ABANDONED_MAX: usize = 8;
/// A limit applies for so many times its length. Then the queue is in order again.
const LIFETIME: u32 = 20;

#[derive(Default)]
pub(super) struct Overload {
    /// Requests that were abandoned at a replica, less the answered ones since.
    abandoned: usize,
    /// The wait after which a request goes behind the others, and the end of this limit.
    limit: Option<(Duration, Duration)>,
}

impl Overload {
    pub(super) fn on_answered(&mut self, requests: usize) {
        self.abandoned = self.abandoned.saturating_sub(requests);
    }

    /// `waited` is the wait of the next request in the queue.
    pub(super) fn on_abandoned(&mut self, now: Duration, requests: usize, ongoing: usize, waited: Duration) {
        self.abandoned += requests;
        if self.abandoned > ABANDONED_MAX + ongoing {
            let end = self.limit.map_or(now + waited / 2 * LIFETIME, |(_, end)| end);
            (self.abandoned, self.limit) = (0, Some((waited / 2, end)));
        }
    }

    /// Returns whether the limit has just ended.
    pub(super) fn on_time(&mut self, now: Duration) -> bool {
        self.limit.take_if(|(_, end)| now >= *end).is_some()
    }

    /// Requests from before this time go behind the others.
    pub(super) fn late_before(&self, now: Duration) -> Option<Duration> {
        now.checked_sub(self.limit?.0)
    }
}
