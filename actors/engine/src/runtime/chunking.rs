//! Chooses the number of inputs in a chunk, and how far a map reads ahead. This module only computes: it has no I/O and reads no clock.

use std::time::Duration;

/// The target duration of a chunk: long enough to hide the cost of a task in another process, and short enough to balance the load.
pub const DURATION: Duration = Duration::from_millis(5);
const BYTES_MAX: usize = 1 << 20;
const LEN_MAX: usize = 1 << 16;
/// The largest factor by which a chunk may exceed the previous one, since a few inputs say little about the next thousand. The limit does
/// not apply after a slow setup, which each small chunk would repeat.
const GROWTH_MAX: usize = 8;

/// The number of submitted chunks per slot. Each slot runs one chunk at a time.
const CHUNKS_PER_SLOT: usize = 4;
/// The maximum number of ended chunks per slot that wait for an earlier chunk.
const ENDED_PER_SLOT: usize = 32;
/// The limit to which stalls can raise the number of running chunks. In a *stall*, no chunk ends for a while.
const STALLED_MAX: usize = 1_024;
/// A map stops reading when its chunks have this many bytes, unless it has fewer than two chunks per slot.
const AHEAD_BYTES_MAX: usize = 128 << 20;

/// How far a map has read ahead.
#[derive(Clone, Copy, Default)]
pub struct Ahead {
    /// The number of chunks that can run at once.
    pub slots: usize,
    pub running: usize,
    /// The number of ended chunks that wait for an earlier chunk.
    pub ended: usize,
    /// The total size of the running chunks' inputs and expected results, and of the ended chunks' results.
    pub bytes: usize,
    /// The number of running chunks at the latest stall, when no chunk had ended for a while. Reset to zero when a chunk ends.
    pub stalled: usize,
}

impl Ahead {
    /// Whether the map may submit another chunk. Each stall doubles the limit, since calls may wait for each other, or for nodes that only
    /// a larger demand starts.
    pub fn may_submit(self) -> bool {
        let steady_limit = CHUNKS_PER_SLOT * self.slots;
        let limit_after_stall = STALLED_MAX.min(2 * self.stalled);
        self.running < steady_limit.max(limit_after_stall)
    }

    pub fn may_read(self) -> bool {
        let has_few_chunks = self.running + self.ended < 2 * self.slots;
        let is_within_limits = self.ended < ENDED_PER_SLOT * self.slots && self.bytes < AHEAD_BYTES_MAX;
        has_few_chunks || is_within_limits
    }

    /// Whether the map is further ahead than in a steady flow.
    pub fn is_far(self) -> bool {
        self.running > CHUNKS_PER_SLOT * self.slots || self.ended > 2 * self.slots
    }
}

/// Splits `max_retries` into the retries of a chunk with several inputs, and the retries of each input after that chunk has failed.
pub fn retries(max_retries: u32) -> (u32, u32) {
    let of_chunk = if max_retries >= 3 { 1 } else { 0 };
    // The first attempt of an input outside of its chunk also uses one retry.
    let of_input = max_retries.saturating_sub(of_chunk + 1);
    (of_chunk, of_input)
}

/// The intended duration of a chunk that first needs `setup` to read its shared argument.
fn duration(setup: Duration) -> Duration {
    (10 * setup).clamp(DURATION, Duration::from_secs(2))
}

/// After this time, a chunk returns the inputs that it has not begun. These inputs are divided into new chunks.
pub fn duration_max(setup: Duration) -> Duration {
    4 * duration(setup)
}

/// The length of the next chunk, computed from the previous chunk. That chunk had `len` inputs, needed `setup` to read its shared
/// argument, and ran for `took`. Its encoded inputs and results had `bytes` in total.
pub fn next_len(len: usize, setup: Duration, took: Duration, bytes: usize) -> usize {
    let target_nanos = duration(setup).as_nanos();
    let took_nanos = took.as_nanos().max(1);
    let by_time = (len as u128 * target_nanos / took_nanos) as usize;
    let by_growth = if setup > DURATION { LEN_MAX } else { len * GROWTH_MAX };
    let by_size = len * BYTES_MAX / bytes.max(1);
    by_time.min(by_size).min(by_growth).clamp(1, LEN_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_has_no_more_attempts_than_its_call() {
        assert_eq!([1, 2, 3, 10].map(retries), [(0, 0), (0, 1), (1, 1), (1, 8)]);
    }

    #[test]
    fn large_chunks_still_fill_all_slots() {
        let may_read = |running, ended| Ahead { slots: 8, running, ended, bytes: 1 << 30, stalled: 0 }.may_read();
        assert_eq!([may_read(15, 0), may_read(16, 0), may_read(1, 15)], [true, false, false]);
    }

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
