//! Chooses adjacent objects to spill, so that a contiguous range of the needed length becomes free.
//!
//! Spilling the least recently used objects, wherever they lie, can free much memory but no range that is long enough. So the store
//! considers windows of adjacent objects and holes. Of all windows that are long enough, it chooses the one that was used least
//! recently. This takes one pass over the segment, and happens only when the store is full.

use std::collections::VecDeque;

/// A range of the segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tile<K> {
    pub(super) start: usize,
    pub(super) len: usize,
    pub(super) content: Content<K>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Content<K> {
    Free,
    /// An object that can be spilled, with the time of its last use.
    Spillable(K, u64),
    /// An object that must stay.
    Fixed,
}

impl<K> Tile<K> {
    fn end(&self) -> usize {
        self.start + self.len
    }

    fn spillable_bytes(&self) -> usize {
        match self.content {
            Content::Spillable(..) => self.len,
            Content::Free | Content::Fixed => 0,
        }
    }
}

/// Adjacent tiles that can all become free.
#[derive(Default)]
struct Window {
    /// The index of the first tile.
    left: usize,
    bytes: usize,
    spillable_bytes: usize,
    /// The tiles that were used later than every tile to their right, as (index, time of use). The front entry has the latest use.
    latest: VecDeque<(usize, u64)>,
}

impl Window {
    fn starting_at(left: usize) -> Self {
        Self { left, ..Self::default() }
    }

    fn push<K>(&mut self, at: usize, tile: &Tile<K>, used_at: u64) {
        while self.latest.back().is_some_and(|(_, other_used_at)| *other_used_at <= used_at) {
            self.latest.pop_back();
        }
        self.latest.push_back((at, used_at));
        self.bytes += tile.len;
        self.spillable_bytes += tile.spillable_bytes();
    }

    /// Removes tiles from the left that are not needed.
    fn narrow<K>(&mut self, tiles: &[Tile<K>], needed: usize) {
        while self.bytes - tiles[self.left].len >= needed {
            self.bytes -= tiles[self.left].len;
            self.spillable_bytes -= tiles[self.left].spillable_bytes();
            if self.latest.front().is_some_and(|(at, _)| *at == self.left) {
                self.latest.pop_front();
            }
            self.left += 1;
        }
    }

    /// The cost of a window: its latest use, then the bytes to write.
    fn cost(&self) -> (u64, usize) {
        let latest_use = self.latest.front().map_or(0, |(_, used_at)| *used_at);
        (latest_use, self.spillable_bytes)
    }
}

/// The objects to spill for a free range of `needed` bytes. `None` if there is no window. `tiles` is ordered by offset. A gap between
/// two tiles cannot be freed.
pub(super) fn choose<K: Copy>(tiles: &[Tile<K>], needed: usize) -> Option<Vec<K>> {
    let mut best = None;
    let mut window = Window::default();
    for (at, tile) in tiles.iter().enumerate() {
        let used_at = match tile.content {
            // Times of use start at 1, so a free tile counts as older than every object.
            Content::Free => 0,
            Content::Spillable(_, used_at) => used_at,
            Content::Fixed => {
                window = Window::starting_at(at + 1);
                continue;
            }
        };
        let follows_a_gap = at > window.left && tiles[at - 1].end() != tile.start;
        if follows_a_gap {
            window = Window::starting_at(at);
        }
        window.push(at, tile, used_at);
        window.narrow(tiles, needed);
        if window.bytes < needed {
            continue;
        }
        let cost = window.cost();
        let is_cheapest = best.as_ref().is_none_or(|(best_cost, _)| cost < *best_cost);
        if is_cheapest {
            best = Some((cost, window.left..=at));
        }
    }
    let (_, range) = best?;
    let spillable = tiles[range].iter().filter_map(|tile| match tile.content {
        Content::Spillable(key, _) => Some(key),
        Content::Free | Content::Fixed => None,
    });
    Some(spillable.collect())
}

#[cfg(test)]
mod tests {
    use super::{Content::*, *};

    fn tiles(contents: &[(usize, Content<char>)]) -> Vec<Tile<char>> {
        let mut tiles = Vec::new();
        let mut start = 0;
        for &(len, content) in contents {
            tiles.push(Tile { start, len, content });
            start += len;
        }
        tiles
    }

    #[test]
    fn the_window_that_was_idle_for_longest_is_chosen() {
        let tiles = tiles(&[(64, Spillable('a', 9)), (64, Spillable('b', 1)), (64, Spillable('c', 2)), (64, Free)]);
        assert_eq!(choose(&tiles, 64), Some(vec![]));
        assert_eq!(choose(&tiles, 128), Some(vec!['c']));
        assert_eq!(choose(&tiles, 192), Some(vec!['b', 'c']));
        assert_eq!(choose(&tiles, 256), Some(vec!['a', 'b', 'c']));
        assert_eq!(choose(&tiles, 257), None);
    }

    #[test]
    fn no_window_spans_a_pinned_object() {
        let tiles = tiles(&[(128, Spillable('a', 5)), (64, Fixed), (64, Spillable('b', 1)), (64, Free)]);
        assert_eq!(choose(&tiles, 128), Some(vec!['b']));
        assert_eq!(choose(&tiles, 192), None);
    }

    #[test]
    fn no_window_spans_an_excluded_range() {
        let mut tiles = tiles(&[(64, Free), (64, Fixed), (64, Free)]);
        tiles.remove(1);
        assert_eq!(choose(&tiles, 128), None);
    }
}
