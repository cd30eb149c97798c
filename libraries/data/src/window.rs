//! `Window`: decides whether another block may start.
//!
//! The window expects each block to need as much memory as the largest recent block. One block may always run.

use std::collections::VecDeque;

/// The number of recent blocks whose memory use is remembered.
const REMEMBERED: usize = 64;

pub(crate) struct Window {
    memory_bytes: u64,
    blocks_max: usize,
    /// The memory that the latest blocks have needed.
    footprints: VecDeque<u64>,
}

impl Window {
    /// Without an `estimate` of the memory of a block, the first block runs alone.
    pub(crate) fn new(memory_bytes: u64, blocks_max: usize, estimate: Option<u64>) -> Self {
        Self { memory_bytes, blocks_max, footprints: estimate.into_iter().collect() }
    }

    pub(crate) fn on_block(&mut self, footprint: u64) {
        self.footprints.truncate(REMEMBERED - 1);
        self.footprints.push_front(footprint);
    }

    /// `started` counts the blocks that run or that wait for their reader. It does not count the block that the reader holds.
    pub(crate) fn may_start(&self, started: usize) -> bool {
        if started == 0 {
            return true;
        }
        let knows_footprint = !self.footprints.is_empty();
        started < self.blocks_max && knows_footprint && !self.lacks_memory(started)
    }

    /// Whether the memory limit alone keeps another block from starting.
    pub(crate) fn lacks_memory(&self, started: usize) -> bool {
        if started == 0 || started >= self.blocks_max {
            return false;
        }
        let Some(largest) = self.footprints.iter().max() else { return false };
        // Besides the started blocks, two more need memory: the new block, and the block that the reader holds.
        largest.saturating_mul(started as u64 + 2) > self.memory_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_largest_recent_block() {
        let mut window = Window::new(100, 8, None);
        let size = |window: &Window| (0..).find(|started| !window.may_start(*started)).unwrap();
        // A step reports blocks with one footprint a number of times, and then expects a size of the window.
        let steps = [(0, 0, 1), (1, 1, 8), (25, 1, 3), (1, 10, 3), (1_000, 1, 1), (1, REMEMBERED, 8)];
        for (footprint, times, expected) in steps {
            for _ in 0..times {
                window.on_block(footprint);
            }
            assert_eq!(size(&window), expected);
        }
    }
}
