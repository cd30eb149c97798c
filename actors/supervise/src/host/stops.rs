//! `Stops`: the back-off and the limit of an actor that starts again after `ctx.stop()`.

use std::time::Duration;

use actinic_actors_supervision::{ActorSpec, Backoff, RestartCounter, RestartLimit, RestartPolicy, RestartStreak};
use tokio::time::Instant;

pub(super) struct Stops {
    began: Instant,
    /// Determines the jitter of the back-off.
    salt: u128,
    streak: RestartStreak,
    /// The number of messages that the life had taken at its last stop.
    taken: u32,
    /// The starts in a row that have stopped before the actor read its mailbox.
    failed_starts: Option<Box<RestartCounter>>,
}

impl Stops {
    pub(super) fn new(salt: u128) -> Self {
        Self { began: Instant::now(), salt, streak: RestartStreak::default(), taken: 0, failed_starts: None }
    }

    pub(super) fn on_life_begun(&mut self) {
        self.taken = 0;
    }

    /// The actor has stopped after a complete start.
    pub(super) fn on_started(&mut self) {
        self.failed_starts = None;
    }

    /// The actor has stopped within its start. Returns whether `limit` allows another start.
    pub(super) fn allow_failed_start(&mut self, limit: RestartLimit) -> bool {
        let spec = ActorSpec { policy: RestartPolicy::OnFailure, limit, ..ActorSpec::default() };
        let failed_starts = self.failed_starts.get_or_insert_with(|| Box::new(RestartCounter::new(spec)));
        failed_starts.on_crash(self.began.elapsed()).is_some()
    }

    /// The wait before the next start, for a life that has taken this number of messages. `given` is the program's back-off.
    pub(super) fn pause(&mut self, taken: u32, given: Option<Backoff>) -> Option<Duration> {
        let has_served = std::mem::replace(&mut self.taken, taken) != taken;
        if has_served {
            self.streak.end();
        }
        let backoff = if has_served { given? } else { given.unwrap_or_default() };
        let now = self.began.elapsed();
        let seed = 0;
        let due = self.streak.due(now, &backoff, seed, self.salt);
        self.streak.started(due);
        Some(due.saturating_sub(now))
    }
}
