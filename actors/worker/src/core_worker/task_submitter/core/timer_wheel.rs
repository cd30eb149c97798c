//! A timer wheel that tells when to check leases (Varghese and Lauck, SOSP 1987).
//!
//! It has one bucket for each of the next [`BUCKETS`] milliseconds, so setting a timer takes constant time. A timer never fires
//! late. It fires early if its time is beyond the wheel, so the caller checks whether it is due.

use actinic_gcs::Millis;

use super::leases::Slot;

/// The length of the wheel in milliseconds, more than any timeout of a lease.
const BUCKETS: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    /// Check whether the lease has stalled.
    Busy,
    /// Check whether the lease was idle for long.
    Idle,
}

/// A timer for a lease, which is identified by its slot and the number of its grant.
pub(super) type TimerEntry = (Timer, Slot, u64);

pub(super) struct TimerWheel {
    buckets: Vec<Vec<TimerEntry>>,
    /// The first millisecond with timers that have not fired.
    next: u64,
}

impl Default for TimerWheel {
    fn default() -> Self {
        Self { buckets: (0..BUCKETS).map(|_| Vec::new()).collect(), next: 0 }
    }
}

impl TimerWheel {
    /// The time of the last tick.
    pub(super) fn now(&self) -> Millis {
        Millis(self.next.saturating_sub(1))
    }

    pub(super) fn set(&mut self, at: Millis, entry: TimerEntry) {
        let at = at.0.clamp(self.next, self.next + BUCKETS - 1);
        self.buckets[(at % BUCKETS) as usize].push(entry);
    }

    /// Removes and returns all timers that have fired.
    pub(super) fn take(&mut self, now: Millis) -> Vec<TimerEntry> {
        let mut due = Vec::new();
        let end = (now.0 + 1).min(self.next + BUCKETS);
        for at in self.next..end {
            due.append(&mut self.buckets[(at % BUCKETS) as usize]);
        }
        self.next = self.next.max(now.0 + 1);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_on_time_and_leave_empty_buckets() {
        let mut alarms = TimerWheel::default();
        for at in [5, 0, 7, 1_000] {
            alarms.set(Millis(at), (Timer::Busy, Slot(at as u32), 1));
        }
        let mut fired_until = |now: u64| {
            let fired = alarms.take(Millis(now));
            fired.into_iter().map(|(_, slot, _)| slot.0).collect::<Vec<u32>>()
        };
        assert_eq!(fired_until(4), [0]);
        assert_eq!(fired_until(5), [5]);
        assert!(fired_until(5).is_empty());
        assert_eq!(fired_until(2_000), [7, 1_000]);
        assert!(alarms.buckets.iter().all(Vec::is_empty));
    }
}
