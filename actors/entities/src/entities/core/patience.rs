//! `Patience`: the pauses between the attempts of a request to the storage.

use std::time::Duration;

/// How long a failing request is repeated.
pub const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

pub struct Patience {
    began: Duration,
    pause: Option<Duration>,
}

impl Patience {
    #[must_use]
    pub fn new(now: Duration) -> Self {
        Self { began: now, pause: None }
    }

    /// Whether an attempt has failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.pause.is_some()
    }

    /// Records a failed attempt. Returns the pause before the next attempt, or `None` once `PATIENCE` has passed.
    pub fn on_failure(&mut self, now: Duration) -> Option<Duration> {
        let pause = match self.pause {
            Some(previous) => (2 * previous).min(PAUSE_MAX),
            None => PAUSE_FIRST,
        };
        self.pause = Some(pause);
        if now.saturating_sub(self.began) >= PATIENCE {
            return None;
        }
        Some(pause)
    }
}
