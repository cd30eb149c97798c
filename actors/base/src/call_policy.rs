//! `CallPolicy`: what happens if a method of a durable entity fails or hangs.

use std::time::Duration;

const DEFAULT_MAX_ATTEMPTS: u32 = 20;
const DEFAULT_BACKOFF: Duration = Duration::from_millis(50);
const DOUBLINGS_MAX: u32 = 10;

/// The options `max_attempts`, `backoff`, `time_limit` and `ordered` of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct CallPolicy {
    pub max_attempts: Option<u32>,
    backoff: Option<Duration>,
    pub time_limit: Option<Duration>,
    pub is_ordered: bool,
}

impl Default for CallPolicy {
    fn default() -> Self {
        Self { max_attempts: None, backoff: None, time_limit: None, is_ordered: true }
    }
}

impl CallPolicy {
    /// A message is set aside after `attempts` failures.
    pub fn max_attempts(self, attempts: u32) -> Self {
        Self { max_attempts: Some(attempts), ..self }
    }

    /// The pause after the first failure. Each further failure doubles the pause, ten times at most.
    pub fn backoff(self, first: Duration) -> Self {
        Self { backoff: Some(first), ..self }
    }

    /// A call that runs longer than `limit` is undone, and fails with `LimitExceeded`.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// Whether later messages of the same sender wait until this one has succeeded, or is set aside.
    pub fn ordered(self, is_ordered: bool) -> Self {
        Self { is_ordered, ..self }
    }

    /// The pause after `failures` failed attempts. `None` if no attempt is left. The defaults give up after about eight minutes.
    pub fn pause_after(self, failures: u32) -> Option<Duration> {
        if failures >= self.max_attempts.unwrap_or(DEFAULT_MAX_ATTEMPTS) {
            return None;
        }
        let first_pause = self.backoff.unwrap_or(DEFAULT_BACKOFF);
        let doublings = failures.saturating_sub(1).min(DOUBLINGS_MAX);
        Some(first_pause.saturating_mul(1 << doublings))
    }
}
