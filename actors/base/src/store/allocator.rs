//! Allocates extents: contiguous ranges of the segment.
//!
//! A request takes the smallest hole that fits, the lowest one among equals. The *top*, the free range at the end, is used only if
//! no hole fits. So allocated addresses stay low, where memory has been touched before. Every operation takes O(log n).
//!
//! Invariants: extents never overlap; holes are never adjacent to each other or to the top; an [`Extent`] cannot be cloned or
//! created elsewhere, so its owner has exclusive access to its bytes. The memory safety of `shm` depends on this.

use crate::sorted::{SortedMap, SortedSet};

/// The alignment of extents, as SIMD code and Arrow require. The length of an extent is also a multiple of this value.
pub(super) const ALIGNMENT_BYTES: usize = 64;

/// Exclusive ownership of a range of the segment. A `&mut Extent` allows writing the range, and a `&Extent` allows reading it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Extent {
    offset: usize,
    len: usize,
}

impl Extent {
    pub(super) fn offset(&self) -> usize {
        self.offset
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn end(&self) -> usize {
        self.offset + self.len
    }
}

#[derive(Debug)]
pub(super) struct ExtentAllocator {
    capacity: usize,
    /// The start of the free range at the end.
    top: usize,
    /// The length of each hole, by offset.
    holes: SortedMap<usize, usize>,
    /// The same holes as (length, offset).
    holes_by_len: SortedSet<(usize, usize)>,
    used: usize,
}

impl ExtentAllocator {
    pub(super) fn new(capacity: usize) -> Self {
        let capacity = capacity - capacity % ALIGNMENT_BYTES;
        Self { capacity, top: 0, holes: SortedMap::new(), holes_by_len: SortedSet::new(), used: 0 }
    }

    pub(super) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// All offsets from this one on are free.
    pub(super) fn top(&self) -> usize {
        self.top
    }

    /// The length of the longest free range.
    pub(super) fn longest_free(&self) -> usize {
        let longest_hole = self.holes_by_len.last().map_or(0, |(len, _)| *len);
        longest_hole.max(self.capacity - self.top)
    }

    /// All free ranges as (offset, length): the holes in order, then the top.
    pub(super) fn free_ranges(&self) -> impl Iterator<Item = (usize, usize)> + '_ {
        let holes = self.holes.iter().map(|(offset, len)| (*offset, *len));
        let top = if self.top < self.capacity { Some((self.top, self.capacity - self.top)) } else { None };
        holes.chain(top)
    }

    /// Allocates at least `len` bytes. `None` if there is no contiguous range.
    pub(super) fn allocate(&mut self, len: usize) -> Option<Extent> {
        let len = rounded(len)?;
        let smallest_fitting_hole = self.holes_by_len.range((len, 0)..).next().copied();
        let offset = match smallest_fitting_hole {
            Some((hole_len, offset)) => {
                self.remove_hole(offset, hole_len);
                if hole_len > len {
                    self.insert_hole(offset + len, hole_len - len);
                }
                offset
            }
            None if self.capacity - self.top >= len => {
                let offset = self.top;
                self.top += len;
                offset
            }
            None => return None,
        };
        self.used += len;
        Some(Extent { offset, len })
    }

    /// Frees an extent, and merges it with adjacent free ranges.
    pub(super) fn free(&mut self, extent: Extent) {
        let Extent { mut offset, mut len } = extent;
        assert!(offset + len <= self.top && len <= self.used, "invariant: an extent is freed where it was allocated");
        self.used -= len;
        if let Some((&before, &before_len)) = self.holes.range(..offset).next_back() {
            assert!(before + before_len <= offset, "invariant: an extent in use overlaps no hole");
            if before + before_len == offset {
                self.remove_hole(before, before_len);
                offset = before;
                len += before_len;
            }
        }
        if let Some(after_len) = self.holes.get(&(offset + len)).copied() {
            self.remove_hole(offset + len, after_len);
            len += after_len;
        }
        if offset + len == self.top {
            self.top = offset;
        } else {
            self.insert_hole(offset, len);
        }
    }

    fn insert_hole(&mut self, offset: usize, len: usize) {
        self.holes.insert(offset, len);
        self.holes_by_len.insert((len, offset));
    }

    fn remove_hole(&mut self, offset: usize, len: usize) {
        self.holes.remove(&offset);
        self.holes_by_len.remove(&(len, offset));
    }

    /// Panics unless the extents in use, given as (offset, length) in order, and the holes cover the segment exactly.
    #[cfg(test)]
    pub(super) fn sanity_check(&self, in_use: impl Iterator<Item = (usize, usize)>) {
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        enum Tile {
            Hole,
            Used,
        }
        let by_len: SortedSet<_> = self.holes.iter().map(|(offset, len)| (*len, *offset)).collect();
        assert_eq!(by_len, self.holes_by_len);
        let mut tiles = Vec::new();
        tiles.extend(self.holes.iter().map(|(offset, len)| (*offset, *len, Tile::Hole)));
        tiles.extend(in_use.map(|(offset, len)| (offset, len, Tile::Used)));
        tiles.sort_unstable();
        let mut end = 0;
        let mut used = 0;
        let mut after_hole = false;
        for (offset, len, tile) in tiles {
            assert_eq!(offset, end, "a gap or an overlap");
            assert!(len > 0 && len % ALIGNMENT_BYTES == 0);
            if tile == Tile::Hole {
                assert!(!after_hole, "two holes touch");
            } else {
                used += len;
            }
            end += len;
            after_hole = tile == Tile::Hole;
        }
        assert_eq!((end, used), (self.top, self.used));
        assert!(!after_hole, "a hole touches the top");
        assert!(self.top <= self.capacity);
    }
}

/// `len` rounded up to the alignment, and at least one unit, so that every extent has bytes of its own.
pub(super) fn rounded(len: usize) -> Option<usize> {
    len.max(1).checked_next_multiple_of(ALIGNMENT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_is_reused_before_the_top_is_cut() {
        let mut extents = ExtentAllocator::new(1 << 20);
        let first = extents.allocate(1000).unwrap();
        let second = extents.allocate(1000).unwrap();
        extents.free(first);
        assert_eq!(extents.allocate(500).unwrap().offset(), 0);
        assert_eq!(extents.allocate(512).unwrap().offset(), 512);
        assert_eq!(second.offset(), 1024);
    }

    #[test]
    fn freed_neighbours_join_into_one_hole() {
        let mut extents = ExtentAllocator::new(1 << 20);
        let mut taken: Vec<_> = (0..4).map(|_| extents.allocate(64).unwrap()).collect();
        let last = taken.pop().unwrap();
        taken.reverse();
        for extent in taken {
            extents.free(extent);
        }
        assert_eq!(extents.allocate(192).unwrap().offset(), 0);
        extents.free(last);
        assert_eq!(extents.top(), 192);
    }

    #[test]
    fn an_allocation_larger_than_any_hole_fails() {
        let mut extents = ExtentAllocator::new(128);
        assert_eq!(extents.allocate(129), None);
        assert_eq!(extents.allocate(usize::MAX), None);
        assert!(extents.allocate(128).is_some());
        assert_eq!(extents.allocate(0), None);
    }
}
