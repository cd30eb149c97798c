//! Measures the rate at which objects arrive. The global scheduler estimates transfer times from this rate.
//!
//! A sample covers all chunks of a period in which at least one chunk was under way, so that parallel pulls do not appear slow.

/// Minimum size of a sample. A smaller one would measure the round trip, not the link.
pub const MEASURED_BYTES_MIN: u64 = 1 << 20;
/// A sample is complete at this size, even if more chunks are under way.
const MEASURED_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferSample {
    pub bytes: u64,
    /// In microseconds.
    pub took_us: u64,
}

#[derive(Debug, Default)]
pub struct BandwidthMeter {
    under_way: usize,
    since_us: u64,
    bytes: u64,
}

impl BandwidthMeter {
    /// A chunk was requested.
    pub fn on_asked(&mut self, now_us: u64) {
        if self.under_way == 0 {
            self.since_us = now_us;
            self.bytes = 0;
        }
        self.under_way += 1;
    }

    /// A requested chunk arrived with this number of bytes; 0 if it failed. Returns the sample if this chunk completes one.
    pub fn on_answered(&mut self, now_us: u64, bytes: u64) -> Option<TransferSample> {
        self.under_way = self.under_way.saturating_sub(1);
        self.bytes += bytes;
        let is_due = self.under_way == 0 || self.bytes >= MEASURED_BYTES_MAX;
        if !is_due || self.bytes < MEASURED_BYTES_MIN {
            return None;
        }
        let took_us = now_us.saturating_sub(self.since_us).max(1);
        let sample = TransferSample { bytes: self.bytes, took_us };
        self.since_us = now_us;
        self.bytes = 0;
        Some(sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: u64 = 4 << 20;

    #[test]
    fn bandwidth_is_measured_over_bursts_without_pauses() {
        let mut intake = BandwidthMeter::default();
        intake.on_asked(1_000);
        intake.on_asked(1_500);
        assert_eq!(intake.on_answered(3_000, CHUNK), None);
        assert_eq!(intake.on_answered(5_000, CHUNK), Some(TransferSample { bytes: 2 * CHUNK, took_us: 4_000 }));
        intake.on_asked(1_000_000);
        assert_eq!(intake.on_answered(1_002_000, CHUNK), Some(TransferSample { bytes: CHUNK, took_us: 2_000 }));
    }

    #[test]
    fn small_and_failed_transfers_are_not_measured() {
        let mut intake = BandwidthMeter::default();
        intake.on_asked(0);
        assert_eq!(intake.on_answered(500, MEASURED_BYTES_MIN - 1), None);
        intake.on_asked(1_000);
        assert_eq!(intake.on_answered(9_000, 0), None);
    }

    #[test]
    fn an_endless_stream_is_measured_repeatedly() {
        let mut intake = BandwidthMeter::default();
        intake.on_asked(0);
        let mut measured = 0;
        for chunk in 1..=100 {
            intake.on_asked(chunk * 1_000);
            if intake.on_answered(chunk * 1_000, CHUNK).is_some() {
                measured += 1;
            }
        }
        let chunks_per_sample = MEASURED_BYTES_MAX / CHUNK;
        assert_eq!(measured, 100 / chunks_per_sample);
    }
}
