//! `Parking`: decides which requests wait during the release of a partition.
//!
//! A release needs a moment in which no entity of the partition is active. An attempt alternates between two stages:
//!
//! 1. In a *window*, all new requests are parked, and idle entities are passivated. The entities that are busy at its end are *slow*.
//! 2. While a slow entity is busy, only the requests for slow entities are parked. So a long call or hook does not delay the others.
//!
//! A running call or a hook can wait for a parked request, also of another partition. So each window has three phases. The second stage
//! has the same phases, measured against the time limit of the attempt.
//!
//! | part of the time | parked calls that run |
//! |---|---|
//! | the first half | those from partitions that move; every `UNBLOCK_EVERY`, those from any entity |
//! | the third quarter | those from partitions that move |
//! | the last quarter | none, since entities can call each other for ever |
//!
//! If the attempt fails, all requests run for as long as the attempt has lasted, or until the slow entities are idle.
//! The time limit of the next attempt is four times as long. Windows double after every two failures.

use std::time::Duration;

use actinic_actors_base::sorted::SortedSet;

/// The shortest time of an attempt or a window.
const PATIENCE_MIN: Duration = Duration::from_millis(500);
/// The longest time of an attempt or a window.
const PATIENCE_MAX: Duration = Duration::from_secs(16);

/// The interval of [`ParkingStep::RunOfEntities`]. A moving entity can wait for one that stays, which waits for a parked call.
const UNBLOCK_EVERY: Duration = Duration::from_millis(100);

/// What the host does with the requests of a partition that it could not release yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParkingStep {
    /// Keep them parked.
    Keep,
    /// Run the calls from partitions that move.
    RunOfMoving,
    /// Run the calls from any entity.
    RunOfEntities,
    /// Run all, and park none until the next attempt.
    GiveUp,
}

/// The attempts to release one partition. Times count from any fixed moment. `E` identifies an entity.
pub struct Parking<E> {
    /// The start of the current or next attempt.
    since: Duration,
    patience: Duration,
    /// The time of the latest [`ParkingStep::RunOfEntities`], or the start of the attempt or window.
    unblocked_at: Duration,
    is_active: bool,
    /// The start of the current window.
    window: Option<Duration>,
    failed_windows: u32,
    slow: SortedSet<E>,
}

impl<E> Default for Parking<E> {
    fn default() -> Self {
        Self {
            since: Duration::ZERO,
            patience: PATIENCE_MIN,
            unblocked_at: Duration::ZERO,
            is_active: false,
            window: None,
            failed_windows: 0,
            slow: SortedSet::new(),
        }
    }
}

impl<E: Ord> Parking<E> {
    /// Whether requests are parked.
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether the requests of all entities are parked.
    pub fn is_in_window(&self) -> bool {
        self.window.is_some()
    }

    /// The slow entities, whose requests alone are parked in the second stage. `None` outside of that stage.
    pub fn slow(&self) -> Option<&SortedSet<E>> {
        if !self.is_active || self.is_in_window() {
            return None;
        }
        Some(&self.slow)
    }

    /// Begins the next attempt if it is due. Returns whether it has done so.
    pub fn begin(&mut self, now: Duration, is_busy: impl Fn(&E) -> bool) -> bool {
        if self.is_active {
            return false;
        }
        let is_paused = now < self.since;
        // A pause ends early only if there were slow entities, and all of them are idle now.
        let ends_early = || !self.slow.is_empty() && self.slow.iter().all(|entity| !is_busy(entity));
        if is_paused && !ends_early() {
            return false;
        }
        self.slow.retain(is_busy);
        self.is_active = true;
        self.since = now;
        self.unblocked_at = now;
        self.window = self.slow.is_empty().then_some(now);
        true
    }

    /// The current attempt has not released the partition yet. `active` lists the partition's active entities.
    pub fn on_busy(
        &mut self,
        now: Duration,
        active: impl FnOnce() -> Vec<E>,
        is_busy: impl Fn(&E) -> bool,
    ) -> ParkingStep {
        let elapsed = now.saturating_sub(self.since);
        let window_len = self.window_len();
        match self.window {
            Some(start) if now < start + window_len => return self.phase(now, now.saturating_sub(start), window_len),
            Some(_) => {
                self.window = None;
                self.failed_windows += 1;
                self.slow.extend(active().into_iter().filter(&is_busy));
            }
            None if !self.slow.iter().any(&is_busy) => {
                self.window = Some(now);
                self.unblocked_at = now;
                return ParkingStep::Keep;
            }
            None => {}
        }
        if elapsed < self.patience && !self.slow.is_empty() {
            return self.phase(now, elapsed, self.patience);
        }
        // After a shorter pause, a slow entity could still be busy with the requests that this attempt has parked.
        self.is_active = false;
        self.since = now + self.patience.min(elapsed);
        self.patience = (4 * self.patience).min(PATIENCE_MAX);
        ParkingStep::GiveUp
    }

    fn window_len(&self) -> Duration {
        let factor = 2_u32.saturating_pow(self.failed_windows / 2);
        PATIENCE_MIN.saturating_mul(factor).min(PATIENCE_MAX)
    }

    fn phase(&mut self, now: Duration, elapsed: Duration, total: Duration) -> ParkingStep {
        if elapsed >= total * 3 / 4 {
            ParkingStep::Keep
        } else if elapsed < total / 2 && now >= self.unblocked_at + UNBLOCK_EVERY {
            self.unblocked_at = now;
            ParkingStep::RunOfEntities
        } else {
            ParkingStep::RunOfMoving
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ParkingStep::*, *};
    use actinic_actors_base::sorted::SortedSet;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    impl Parking<char> {
        fn step(&mut self, at_ms: u64, busy: &str) -> ParkingStep {
            self.on_busy(ms(at_ms), || vec!['a', 'b', 'c'], |entity| busy.contains(*entity))
        }
    }

    #[test]
    fn a_pause_ends_with_the_long_call() {
        let mut parking = Parking::default();
        assert!(parking.begin(Duration::ZERO, |_| true));
        assert_eq!(parking.on_busy(PATIENCE_MIN, || vec![1], |_| true), ParkingStep::GiveUp);
        assert!(!parking.begin(PATIENCE_MIN, |_| true));
        assert!(parking.begin(PATIENCE_MIN, |_| false));
    }

    #[test]
    fn an_attempt_runs_fewer_calls_in_each_phase() {
        let mut parking = Parking::default();
        assert!(parking.begin(ms(1_000), |_| true) && !parking.begin(ms(1_001), |_| true));
        let steps = [5, 100, 105, 200, 300, 375, 500].map(|at| parking.step(1_000 + at, "a"));
        assert_eq!(steps, [RunOfMoving, RunOfEntities, RunOfMoving, RunOfEntities, RunOfMoving, Keep, GiveUp]);
    }

    #[test]
    fn a_failed_attempt_is_repeated_later_with_more_time() {
        let mut parking = Parking::default();
        assert!(parking.begin(ms(0), |_| true));
        assert_eq!(parking.step(500, "a"), GiveUp);
        assert!(!parking.is_active() && !parking.begin(ms(999), |_| true) && parking.begin(ms(1_000), |_| true));
        assert_eq!([2_999, 3_000].map(|at| parking.step(at, "a")), [Keep, GiveUp]);
        assert!(!parking.begin(ms(4_999), |_| true) && parking.begin(ms(5_000), |_| true));
    }

    // Guarantee: A long call or hook delays the move of its partition. The other entities of that partition wait half a second at a
    // time, and run in between. That time doubles after every two failed tries, up to 16 s.
    // Also tested by `a_drain_of_a_node_reports_its_busy_entities`.
    #[test]
    fn only_slow_entities_are_parked_while_one_of_them_is_busy() {
        let mut parking = Parking::default();
        assert!(parking.begin(ms(0), |_| true) && parking.is_in_window());
        assert_eq!(parking.step(500, "a"), GiveUp);
        assert!(parking.begin(ms(1_000), |_| true));
        parking.step(1_005, "abc");
        assert_eq!(parking.slow(), Some(&SortedSet::from(['a'])));
        parking.step(1_100, "bc");
        assert!(parking.is_in_window() && parking.slow().is_none());
        parking.step(1_600, "b");
        assert_eq!(parking.slow(), Some(&SortedSet::from(['a', 'b'])));
        parking.step(2_900, "");
        assert_eq!([3_899, 3_900].map(|at| parking.step(at, "c")), [Keep, GiveUp]);
    }
}
