//! `Parking`: decides which requests wait during the release of a partition.
//!
//! A release needs a moment in which no entity of the partition is active, so it parks new requests. But a running call or a hook can
//! wait for a parked request, also of another partition. So an attempt has three phases:
//!
//! | part of the attempt | parked calls that run |
//! |---|---|
//! | the first half | those from partitions that move; every [`UNBLOCK_EVERY`], those from any entity |
//! | the third quarter | those from partitions that move |
//! | the last quarter | none, since entities can call each other for ever |
//!
//! If the attempt fails, all requests run for a while. The next attempt has twice the time.

use std::time::Duration;

/// The time of the first and of the longest attempt.
const PATIENCE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(16));

/// The interval of [`ParkingStep::RunOfEntities`]. A moving entity can wait for one that stays, which waits for a parked call.
const UNBLOCK_EVERY: Duration = Duration::from_millis(100);

/// What the host does with the requests of a partition that it could not release yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParkingStep {
    /// Keep them parked.
    Keep,
    /// Run the calls from partitions that move.
    RunOfMoving,
    /// Run the calls from any entity.
    RunOfEntities,
    /// Run all, and park none until the next attempt.
    GiveUp,
}

/// The attempts to release one partition. Times count from any fixed moment.
pub(super) struct Parking {
    /// The start of the current or next attempt.
    since: Duration,
    patience: Duration,
    /// The latest [`ParkingStep::RunOfEntities`], or the start of the attempt.
    unblocked_at: Duration,
    is_active: bool,
}

impl Default for Parking {
    fn default() -> Self {
        Self { since: Duration::ZERO, patience: PATIENCE.0, unblocked_at: Duration::ZERO, is_active: false }
    }
}

impl Parking {
    /// Whether requests are parked.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Begins the next attempt if it is due. Returns whether it has done so.
    pub(super) fn begin(&mut self, now: Duration) -> bool {
        let is_due = !self.is_active && now >= self.since;
        if is_due {
            (self.is_active, self.since, self.unblocked_at) = (true, now, now);
        }
        is_due
    }

    /// The partition still has active entities, during an attempt.
    pub(super) fn on_busy(&mut self, now: Duration) -> ParkingStep {
        let elapsed = now.saturating_sub(self.since);
        if elapsed >= self.patience {
            (self.is_active, self.since) = (false, now + self.patience);
            self.patience = (2 * self.patience).min(PATIENCE.1);
            ParkingStep::GiveUp
        } else if elapsed >= self.patience * 3 / 4 {
            ParkingStep::Keep
        } else if elapsed < self.patience / 2 && now >= self.unblocked_at + UNBLOCK_EVERY {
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

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn an_attempt_runs_fewer_calls_in_each_phase() {
        let mut parking = Parking::default();
        assert!(parking.begin(ms(1_000)) && !parking.begin(ms(1_001)));
        let steps = [5, 100, 105, 200, 300, 375, 500].map(|at| parking.on_busy(ms(1_000 + at)));
        assert_eq!(steps, [RunOfMoving, RunOfEntities, RunOfMoving, RunOfEntities, RunOfMoving, Keep, GiveUp]);
    }

    #[test]
    fn a_failed_attempt_is_repeated_later_with_twice_the_time() {
        let mut parking = Parking::default();
        assert!(parking.begin(ms(0)));
        assert_eq!(parking.on_busy(ms(500)), GiveUp);
        assert!(!parking.is_active() && !parking.begin(ms(999)) && parking.begin(ms(1_000)));
        assert_eq!([1_999, 2_000].map(|at| parking.on_busy(ms(at))), [Keep, GiveUp]);
    }
}
