//! Chooses the number of inputs in a chunk, from the chunks that have ended. A core.

use std::time::Duration;

/// Long enough to hide the cost of a task in another process, and short enough to balance the load.
pub(super) const DURATION: Duration = Duration::from_millis(5);
/// After this time, a chunk returns the inputs that it has not begun. They are divided anew.
pub(super) const DURATION_MAX: Duration = Duration::from_millis(20);
const BYTES_MAX: usize = 1 << 20;
const LEN_MAX: usize = 1 << 16;
/// A few inputs say little about the next thousand.
const GROWTH_MAX: usize = 8;

/// The length after a chunk of `len` inputs, with this duration and this size of its encoded inputs and results.
pub(super) fn next_len(len: usize, took: Duration, bytes: usize) -> usize {
    let by_time = (len as u128 * DURATION.as_nanos() / took.as_nanos().max(1)) as usize;
    by_time.min(len * BYTES_MAX / bytes.max(1)).min(len * GROWTH_MAX).clamp(1, LEN_MAX)
}

/// The inputs of a chunk between two looks at the clock. A look costs as much as a very short function.
pub(super) fn stride(len: usize) -> usize {
    (len / 512).clamp(1, 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_follows_duration_and_size() {
        let us = Duration::from_micros;
        assert_eq!(next_len(1, us(1), 10), 8);
        assert_eq!(next_len(1_000, us(1_000), 10_000), 5_000);
        assert_eq!(next_len(1_000, us(1_000), 100 << 20), 10);
        assert_eq!(next_len(16, us(1_000_000), 0), 1);
        assert_eq!(next_len(LEN_MAX, us(0), 0), LEN_MAX);
    }
}
