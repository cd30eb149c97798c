//! `Patience`: how long the node expects running work to last, learned from work that has ended.
//!
//! A short limit would let a stream of long actors starve a wider demand. A long limit would keep resources idle for an actor that never
//! ends. So the limit starts short, and grows when longer work ends while another job waits.

use actinic_gcs::Millis;

#[derive(Default)]
pub(super) struct Patience {
    /// The earliest start time of the work that has ended since the last pass.
    earliest_start: Option<Millis>,
    /// The time since which a demand or group has been waiting. Work that began earlier is measured from this time.
    waits_since: Option<Millis>,
    learned_ms: u64,
    /// When `learned_ms` is forgotten.
    until: Millis,
}

impl Patience {
    pub(super) fn on_ended(&mut self, began: Millis) {
        self.earliest_start = Some(self.earliest_start.map_or(began, |other| other.min(began)));
    }

    /// `has_waiter` tells whether a demand or group waits for such work.
    pub(super) fn on_pass(&mut self, now: Millis, has_waiter: bool) {
        if now >= self.until {
            self.learned_ms = 0;
        }
        let earliest_start = self.earliest_start.take();
        if !has_waiter {
            self.waits_since = None;
            return;
        }
        let waits_since = *self.waits_since.get_or_insert(now);
        let Some(began) = earliest_start else { return };
        let duration_ms = now.since(began.max(waits_since));
        let patience_ms = duration_ms.saturating_mul(2);
        if patience_ms >= self.learned_ms {
            self.learned_ms = patience_ms;
            self.until = now.after(patience_ms.saturating_mul(2));
        }
    }

    /// Twice the longest recent duration, but at least `least_ms`.
    pub(super) fn ms(&self, least_ms: u64) -> u64 {
        self.learned_ms.max(least_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_only_beside_a_waiter_and_for_a_while() {
        let mut patience = Patience::default();
        let mut patience_after = |work: std::ops::Range<u64>, has_waiter| {
            patience.on_ended(Millis(work.start));
            patience.on_pass(Millis(work.end), has_waiter);
            patience.ms(10)
        };
        let with_waiter = true;
        let without_waiter = false;
        assert_eq!(patience_after(0..100, without_waiter), 10);
        assert_eq!(patience_after(0..1_000, with_waiter), 10, "the wait starts at 1,000");
        assert_eq!(patience_after(0..1_100, with_waiter), 200, "twice the 100 ms since then");
        assert_eq!(patience_after(1_498..1_499, with_waiter), 200);
        assert_eq!(patience_after(1_499..1_500, with_waiter), 10, "forgotten at 1,100 + 400");
    }
}
