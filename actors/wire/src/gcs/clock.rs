//! The clock of a replica: the time of the system, without its backward steps.
//!
//! After a backward step this clock continues from its last time at the normal rate. If it stood still instead, no lease would
//! expire until the system's clock has caught up. This clock also runs while the machine is suspended, as a read lease requires.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actinic_gcs::Millis;
use rustix::time::{clock_gettime, ClockId};

/// The time since the start of the machine. Unlike `Instant`, it includes suspensions on Linux.
fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().unwrap_or_default()
}

pub(super) struct WallClock {
    /// The latest time of this clock, since the Unix epoch.
    time: Duration,
    /// The uptime at which `time` was read.
    read_at: Duration,
}

impl WallClock {
    pub(super) fn new() -> Self {
        Self { time: Duration::ZERO, read_at: uptime() }
    }

    pub(super) fn now(&mut self) -> Millis {
        // The system time is read before the uptime. In the other order, each pause between the two calls would set this clock forward.
        let system = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.on_reading(system, uptime())
    }

    fn on_reading(&mut self, system: Duration, read_at: Duration) -> Millis {
        let elapsed = read_at.saturating_sub(self.read_at);
        self.time = system.max(self.time + elapsed);
        self.read_at = read_at;
        Millis(u64::try_from(self.time.as_millis()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_follows_forward_steps_and_ignores_backward_steps() {
        let mut clock = WallClock::new();
        let began = clock.read_at;
        let mut read = |system_secs, elapsed_secs| {
            let read_at = began + Duration::from_secs(elapsed_secs);
            let Millis(now) = clock.on_reading(Duration::from_secs(system_secs), read_at);
            now
        };
        assert_eq!([read(1_000, 0), read(1_001, 1), read(5_000, 2)], [1_000_000, 1_001_000, 5_000_000]);
        assert_eq!([read(1_003, 3), read(1_004, 4)], [5_001_000, 5_002_000]);
        assert_eq!(read(6_000, 5), 6_000_000);
    }
}
