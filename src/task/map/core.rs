//! Chooses the number of inputs in a chunk, from the chunks that have ended. A core.

use std::time::Duration;

/// Long enough to hide the cost of a task in another process, and short enough to balance the load.
pub(super) const DURATION: Duration = Duration::from_millis(5);
const BYTES_MAX: usize = 1 << 20;
const LEN_MAX: usize = 1 << 16;
/// A few inputs say little about the next thousand. But with a slow setup, each cautious step would repeat it.
const GROWTH_MAX: usize = 8;

/// The parts into which a chunk is divided after it has crashed its workers, to find the input that does so.
pub(super) const PARTS_AFTER_CRASH: usize = 16;

/// The intended duration of a chunk that first needs `setup` to read its shared argument.
fn duration(setup: Duration) -> Duration {
    (10 * setup).clamp(DURATION, Duration::from_secs(2))
}

/// After this time, a chunk returns the inputs that it has not begun. They are divided anew.
pub(super) fn duration_max(setup: Duration) -> Duration {
    4 * duration(setup)
}

/// The length after a chunk of `len` inputs, with these durations and this size of its encoded inputs and results.
pub(super) fn next_len(len: usize, setup: Duration, took: Duration, bytes: usize) -> usize {
    let by_time = (len as u128 * duration(setup).as_nanos() / took.as_nanos().max(1)) as usize;
    let by_growth = if setup > DURATION { LEN_MAX } else { len * GROWTH_MAX };
    by_time.min(len * BYTES_MAX / bytes.max(1)).min(by_growth).clamp(1, LEN_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_follows_duration_and_size() {
        let us = Duration::from_micros;
        assert_eq!(next_len(1, us(0), us(1), 10), 8);
        assert_eq!(next_len(1_000, us(0), us(1_000), 10_000), 5_000);
        assert_eq!(next_len(1_000, us(0), us(1_000), 100 << 20), 10);
        assert_eq!(next_len(100, us(10_000), us(50_000), 0), 200);
        assert_eq!(next_len(1, us(10_000), us(10), 0), 10_000);
        assert_eq!(next_len(16, us(0), us(1_000_000), 0), 1);
        assert_eq!(next_len(LEN_MAX, us(0), us(0), 0), LEN_MAX);
    }
}
