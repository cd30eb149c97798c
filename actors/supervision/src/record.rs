//! The restart history of an actor or supervisor, for limits and back-off.
//!
//! Invariant: a record stores no more restart times than the limit allows restarts, and stores none if the limit has no window.

use std::{collections::VecDeque, time::Duration};

use super::policy::{ActorSpec, Backoff, Exit, RestartLimit};

/// The number of rapid restarts after which each further rapid restart has to wait.
const RAPID_MAX: u32 = 16;

/// A life that is shorter than this counts as rapid.
const RAPID_LIFE: Duration = Duration::from_millis(10);

/// The wait before each further rapid restart, for any back-off: an actor that fails at once must not use a whole CPU.
const RAPID_WAIT: Duration = Duration::from_millis(10);

/// The back-off is reset by a life that lasts this many times as long as the preceding wait.
const LIFE_FACTOR: u32 = 10;

/// A series of consecutive restarts, which determines the next wait.
#[derive(Clone, Debug, Default)]
pub struct RestartStreak {
    count: u32,
    /// The wait before the last restart.
    waited: Duration,
    /// Consecutive restarts after a life shorter than [`RAPID_LIFE`].
    rapid: u32,
    /// The time at which the last restart was due.
    since: Duration,
}

impl RestartStreak {
    /// Counts a restart that is decided at `now`, and returns the time at which it is due.
    pub fn due(&mut self, now: Duration, backoff: &Backoff, seed: u64, salt: u128) -> Duration {
        let life = now.saturating_sub(self.since);
        let has_lived_long = life >= backoff.max || life >= (self.waited * LIFE_FACTOR).max(RAPID_LIFE);
        if has_lived_long {
            self.count = 0;
        }
        self.rapid = if life < RAPID_LIFE { self.rapid.saturating_add(1) } else { 0 };
        let min_wait = if self.rapid > RAPID_MAX { RAPID_WAIT } else { Duration::ZERO };
        self.waited = backoff.delay(self.count, seed, salt).max(min_wait);
        self.count = self.count.saturating_add(1);
        now.saturating_add(self.waited)
    }

    /// Records a start at `at`.
    pub fn started(&mut self, at: Duration) {
        self.since = at;
    }

    /// Ends the streak, since the actor has completed a call or message since its last start.
    pub fn end(&mut self) {
        self.count = 0;
        self.waited = Duration::ZERO;
        self.rapid = 0;
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// The total number of restarts of an actor.
    pub(super) restarts: u32,
    /// Restarts that count towards the limit for the whole life.
    counted: u32,
    pub(super) streak: RestartStreak,
    /// The failure of the last life, until the next life has started.
    pub(super) failure: Option<Exit>,
    /// The times of the restarts within the window, the oldest first.
    recent: VecDeque<Duration>,
}

impl Record {
    /// Whether `limit` allows another restart at `now`. Forgets the restarts that have left the window.
    pub(super) fn has_room(&mut self, now: Duration, limit: &RestartLimit) -> bool {
        let Some(max_restarts) = limit.max_restarts else {
            return true;
        };
        let Some(window) = limit.window else {
            return self.counted < max_restarts;
        };
        while self.recent.front().is_some_and(|then| now.saturating_sub(*then) >= window) {
            self.recent.pop_front();
        }
        self.recent.len() < max_restarts as usize
    }

    /// Counts a restart at `now`, if `limit` allows it. Returns whether it is allowed.
    pub(super) fn allow(&mut self, now: Duration, limit: &RestartLimit) -> bool {
        let allowed = self.has_room(now, limit);
        if allowed && limit.max_restarts.is_some() {
            match limit.window {
                Some(_) => self.recent.push_back(now),
                None => self.counted += 1,
            }
        }
        allowed
    }

    /// Forgets the restarts within the window, for a restarting supervisor and the actors below it. The back-off and the count for the
    /// whole life remain.
    pub(super) fn pardon_window(&mut self) {
        self.recent.clear();
    }
}

/// Counts the restarts of an actor across all its workers, by the same rules as a supervisor.
#[derive(Clone, Debug, Default)]
pub struct RestartCounter {
    spec: ActorSpec,
    record: Record,
    salt: u128,
}

impl RestartCounter {
    #[must_use]
    pub fn new(spec: ActorSpec) -> Self {
        Self::of_actor(spec, 0)
    }

    /// `salt` determines the jitter.
    pub fn of_actor(spec: ActorSpec, salt: u128) -> Self {
        Self { spec, record: Record::default(), salt }
    }

    /// The actor has completed a message since its last start.
    pub fn on_served(&mut self) {
        self.record.streak.end();
    }

    /// The actor has failed to start. The time since its last restart does not count as a life, so it does not reset the back-off.
    pub fn on_failed_start(&mut self, now: Duration) {
        self.record.streak.started(now);
    }

    /// A supervisor has decided on a restart.
    pub fn on_restart(&mut self, now: Duration) {
        // `allow` counts the restart, if it is within the limit. The result is ignored, since the restart is already decided.
        self.record.allow(now, &self.spec.limit);
    }

    /// The number of restarts that are left, as the limit for the supervisor in the next worker. `None` without a limit.
    pub fn left(&self) -> Option<u32> {
        let max_restarts = self.spec.limit.max_restarts?;
        Some(max_restarts - self.record.counted)
    }

    /// The actor crashed at `now`. Returns the time of its restart, or `None` if its policy or its limit allows none.
    pub fn on_crash(&mut self, now: Duration) -> Option<Duration> {
        let any_failure = Exit::Failed(String::new());
        if !self.spec.policy.restarts(&any_failure) {
            return None;
        }
        let is_within_limit = self.record.allow(now, &self.spec.limit);
        if !is_within_limit {
            return None;
        }
        let seed = 0;
        let at = self.record.streak.due(now, &self.spec.backoff, seed, self.salt);
        self.record.streak.started(at);
        Some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const SEED: u64 = 0;
    const SALT: u128 = 0;

    #[test]
    fn a_limit_without_a_window_counts_the_whole_life() {
        let mut record = Record::default();
        let limit = RestartLimit::in_all(2);
        assert!(record.allow(SECOND, &limit) && record.allow(SECOND * 1_000, &limit));
        assert!(!record.allow(SECOND * 1_000_000, &limit));
    }

    #[test]
    fn restarts_outside_of_the_window_do_not_count() {
        let mut record = Record::default();
        let limit = RestartLimit::within(2, SECOND * 10);
        assert!(record.allow(SECOND, &limit) && record.allow(SECOND * 5, &limit));
        assert!(!record.allow(SECOND * 10, &limit));
        assert!(record.allow(SECOND * 11, &limit));
        assert!(!record.allow(SECOND * 12, &limit));
    }

    #[test]
    fn without_a_limit_no_restart_times_are_kept() {
        let mut record = Record::default();
        assert!((0..10_000).all(|n| record.allow(SECOND * n, &RestartLimit::UNLIMITED)));
        assert!(record.recent.is_empty());
    }

    // Guarantee: An actor that fails again and again does not keep a CPU busy, even without back-off.
    #[test]
    fn restarts_without_back_off_are_slowed_when_they_follow_in_a_row() {
        let mut streak = RestartStreak::default();
        let mut now = Duration::ZERO;
        for _ in 0..1_000 {
            let due = streak.due(now, &Backoff::NONE, SEED, SALT);
            streak.started(due);
            now = due;
        }
        assert!(now >= Duration::from_millis(10) * 980, "{now:?}");
        let later = now + Duration::from_millis(10);
        assert_eq!(streak.due(later, &Backoff::NONE, SEED, SALT), later, "a longer life ends the series of restarts");
    }

    #[test]
    fn a_restart_counter_gives_due_times_within_its_limit() {
        let backoff = Backoff { first: SECOND, factor: 2.0, max: SECOND * 8, jitter: 0.0 };
        let mut counter =
            RestartCounter::new(ActorSpec { limit: RestartLimit::in_all(2), backoff, ..ActorSpec::default() });
        assert_eq!(counter.on_crash(SECOND), Some(SECOND * 2));
        assert_eq!(counter.on_crash(SECOND * 3), Some(SECOND * 5));
        assert_eq!(counter.on_crash(SECOND * 60), None);
    }

    #[test]
    fn a_life_that_is_long_compared_with_the_wait_ends_the_back_off() {
        let backoff = Backoff { jitter: 0.0, ..Backoff::default() };
        let mut streak = RestartStreak::default();
        let mut now = Duration::ZERO;
        let mut crash_after = |life: Duration| {
            now += life;
            let due = streak.due(now, &backoff, SEED, SALT);
            streak.started(due);
            let waited = due - now;
            now = due;
            waited
        };
        let waits: Vec<_> = (0..11).map(|_| crash_after(Duration::ZERO)).collect();
        assert_eq!(waits[10], Duration::from_millis(1_024));
        assert_eq!(crash_after(SECOND), Duration::from_millis(2_048));
        assert_eq!(crash_after(SECOND * 21), Duration::from_millis(1));
    }

    #[test]
    fn an_actor_that_ran_for_long_starts_over_with_the_first_wait() {
        let backoff = Backoff { first: SECOND, factor: 2.0, max: SECOND * 8, jitter: 0.0 };
        let mut streak = RestartStreak::default();
        assert_eq!(streak.due(SECOND, &backoff, SEED, SALT), SECOND * 2);
        streak.started(SECOND * 2);
        assert_eq!(streak.due(SECOND * 3, &backoff, SEED, SALT), SECOND * 5);
        streak.started(SECOND * 5);
        assert_eq!(streak.due(SECOND * 13, &backoff, SEED, SALT), SECOND * 14);
    }
}
