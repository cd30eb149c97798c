//! Records which memory of the segment is *warm*, which means that it has been touched before.
//!
//! The first access to a page of shared memory costs tens of times as much as a later write, so memory is touched in the background
//! before it is needed. A warm byte stays warm.

use std::ops::Range;

use crate::sorted::SortedMap;

/// The warm ranges: one range that begins at offset 0, and further ranges that concurrent puts have touched out of order.
#[derive(Debug, Default)]
pub(super) struct Warm {
    end: usize,
    /// The warm ranges after `end`, as a map from start to end. No two of them are adjacent.
    islands: SortedMap<usize, usize>,
}

impl Warm {
    /// The end of the first warm range.
    pub(super) fn end(&self) -> usize {
        self.end
    }

    /// The part of `range` that may be cold.
    pub(super) fn cold_part(&self, range: Range<usize>) -> Range<usize> {
        let cold_start = range.start.max(self.end);
        let mut start = cold_start.min(range.end);
        if let Some((_, &island_end)) = self.islands.range(..=start).next_back()
            && island_end > start
        {
            start = island_end.min(range.end);
        }
        start..range.end
    }

    pub(super) fn add(&mut self, range: Range<usize>) {
        if range.is_empty() || range.end <= self.end {
            return;
        }
        let mut merged = range;
        while let Some(island) = self.last_island_adjoining(&merged) {
            self.islands.remove(&island.start);
            merged.start = merged.start.min(island.start);
            merged.end = merged.end.max(island.end);
        }
        if merged.start <= self.end {
            self.end = merged.end;
        } else {
            self.islands.insert(merged.start, merged.end);
        }
    }

    /// The next range to touch, of at most `step` bytes. `None` if everything below `target` is warm.
    pub(super) fn next_step(&self, target: usize, step: usize) -> Option<Range<usize>> {
        let mut limit = target.min(self.end.saturating_add(step));
        // The step stops at the start of the next warm range. Adding the step then merges that range with the first one.
        if let Some(next_start) = self.islands.keys().next() {
            limit = limit.min(*next_start);
        }
        if limit <= self.end {
            return None;
        }
        Some(self.end..limit)
    }

    /// The last island that overlaps `range` or is adjacent to it.
    fn last_island_adjoining(&self, range: &Range<usize>) -> Option<Range<usize>> {
        let (start, end) = self.islands.range(..=range.end).next_back()?;
        if *end < range.start {
            return None;
        }
        Some(*start..*end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_touched_out_of_order_join_once_the_gap_is_filled() {
        let mut warm = Warm::default();
        warm.add(200..300);
        warm.add(400..500);
        assert_eq!((warm.end(), warm.cold_part(250..450)), (0, 300..450));
        warm.add(300..400);
        warm.add(0..100);
        assert_eq!((warm.end(), warm.cold_part(50..150)), (100, 100..150));
        warm.add(100..200);
        assert_eq!(warm.end(), 500);
        assert!(warm.cold_part(50..500).is_empty());
    }

    #[test]
    fn steps_stop_at_the_target_and_at_touched_ranges() {
        let mut warm = Warm::default();
        warm.add(100..200);
        assert_eq!(warm.next_step(1000, 64), Some(0..64));
        warm.add(0..64);
        assert_eq!(warm.next_step(1000, 64), Some(64..100));
        warm.add(64..100);
        assert_eq!(warm.next_step(220, 64), Some(200..220));
        warm.add(200..220);
        assert_eq!(warm.next_step(220, 64), None);
    }
}
