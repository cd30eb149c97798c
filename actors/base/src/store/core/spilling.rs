//! Makes room in the store: which requests are granted at once, which objects are spilled, and which requests must wait.

use std::sync::Arc;

use super::{
    window::{self, Content, Tile},
    Core, Entry, FileId, Key, ReserveOutcome, SpillOrder, SpillPhase,
};
use crate::{sorted::OrderBy, store::allocator::rounded};

impl Core {
    /// Requests memory for `len` bytes. Without `may_spill`, only objects that already have a file are removed from memory.
    pub(in crate::store) fn reserve(&mut self, len: usize, may_spill: bool) -> ReserveOutcome {
        let Some(needed) = rounded(len) else { return ReserveOutcome::TooLarge };
        if needed > self.extents.capacity() {
            return ReserveOutcome::TooLarge;
        }
        if let Some(extent) = self.extents.allocate(needed) {
            return ReserveOutcome::Granted(extent);
        }
        let Some(victims) = window::choose(&self.tiles(may_spill), needed) else {
            return ReserveOutcome::Wait { at_spill_limit: false };
        };
        let Some(orders) = self.make_way(victims) else {
            return ReserveOutcome::Wait { at_spill_limit: true };
        };
        if orders.is_empty() {
            let extent = self.extents.allocate(needed).expect("invariant: the window just freed is long enough");
            return ReserveOutcome::Granted(extent);
        }
        ReserveOutcome::Spill(orders)
    }

    /// The memory above the high-water mark, not counting the objects that are being spilled.
    pub(in crate::store) fn excess_bytes(&self) -> usize {
        self.extents.used().saturating_sub(self.limits.high_water_bytes + self.totals.spilling_bytes)
    }

    fn bytes_of(&self, is_counted: impl Fn(&Entry) -> bool) -> usize {
        self.entries.iter().filter(|(_, entry)| is_counted(entry)).map(|(_, entry)| entry.len).sum()
    }

    /// The objects to spill until the store is below the high-water mark: the least recently used first, about `step` bytes at a
    /// time. Copies without readers are not spilled, since the caller drops their handles instead. Empty if spilling the objects would
    /// exceed the limit on spilled bytes.
    pub(in crate::store) fn over_high_water(&mut self, step: usize) -> Vec<SpillOrder> {
        let excess = self.excess_bytes();
        if excess == 0 {
            return Vec::new();
        }
        let droppable_bytes = self.bytes_of(|entry| entry.is_copy && entry.is_evictable());
        let wanted_bytes = excess.saturating_sub(droppable_bytes).min(step);
        let mut candidates = Vec::new();
        for (index, entry) in &self.entries {
            if entry.is_evictable() && !entry.is_copy {
                candidates.push((entry.last_used, Key(index), entry.len));
            }
        }
        candidates.order();
        let mut victims = Vec::new();
        let mut freed_bytes = 0;
        for (_last_used, key, len) in candidates {
            if freed_bytes >= wanted_bytes {
                break;
            }
            victims.push(key);
            freed_bytes += len;
        }
        self.make_way(victims).unwrap_or_default()
    }

    /// The object is on disk. Its memory is freed, unless a reader has pinned it meanwhile.
    pub(in crate::store) fn spilled(&mut self, order: SpillOrder) {
        let SpillOrder { key, file, extent, len } = order;
        drop(extent);
        let entry = &mut self.entries[key.0];
        assert_eq!(entry.phase, SpillPhase::Spilling, "invariant: only ordered objects are spilled");
        entry.phase = SpillPhase::Settled;
        entry.file = Some(file);
        self.totals.spilling_bytes -= len;
        self.totals.spills += 1;
        if entry.pins == 0 && !entry.released {
            self.unplace(key);
            self.totals.spilled_objects += 1;
            self.totals.spilled_bytes += len as u64;
        }
        self.remove_if_done(key);
    }

    /// The object could not be written, and stays in memory.
    pub(in crate::store) fn spill_failed(&mut self, order: SpillOrder) {
        let SpillOrder { key, extent, len, .. } = order;
        drop(extent);
        self.totals.spilling_bytes -= len;
        self.totals.files -= 1;
        self.totals.file_bytes -= len as u64;
        self.entries[key.0].phase = SpillPhase::Settled;
        self.remove_if_done(key);
    }

    /// Reserves a file for an object of `len` bytes that has no room in memory. `None` if that would exceed the limit on spilled bytes.
    pub(in crate::store) fn reserve_file(&mut self, len: usize) -> Option<FileId> {
        if !self.make_room_on_disk(len as u64, &[]) {
            return None;
        }
        Some(self.count_file(len))
    }

    /// Cancels the reservation of a file to which no object was written. The caller removes the file.
    pub(in crate::store) fn give_back_file(&mut self, len: usize) {
        self.totals.files -= 1;
        self.totals.file_bytes -= len as u64;
    }

    /// Whether memory will soon be free because objects are being spilled.
    pub(in crate::store) fn is_spilling(&self) -> bool {
        self.entries.iter().any(|(_, entry)| entry.phase == SpillPhase::Spilling)
    }

    /// Adds an object that was written to `file` only.
    pub(in crate::store) fn insert_spilled(&mut self, file: FileId, len: usize) -> Key {
        let last_used = self.next_use();
        let entry = Entry {
            len,
            last_used,
            pins: 0,
            extent: None,
            file: Some(file),
            file_pins: 0,
            is_checked: false,
            is_copy: false,
            phase: SpillPhase::Settled,
            released: false,
        };
        self.totals.objects += 1;
        self.totals.spilled_objects += 1;
        self.totals.spilled_bytes += len as u64;
        Key(self.entries.insert(entry))
    }

    /// Returns the id of a new spill file. The file's size is counted in advance, so that the limit on spilled bytes also holds during
    /// the write.
    fn count_file(&mut self, len: usize) -> FileId {
        self.files_made += 1;
        self.totals.files += 1;
        self.totals.file_bytes += len as u64;
        FileId(self.files_made)
    }

    /// Frees the memory of the victims that already have a file, and returns orders to spill the others. Returns `None` and changes
    /// nothing if spilling them would exceed the limit on spilled bytes.
    fn make_way(&mut self, victims: Vec<Key>) -> Option<Vec<SpillOrder>> {
        let has_file = |key: &Key| self.entries[key.0].file.is_some();
        let (with_file, without_file): (Vec<_>, Vec<_>) = victims.into_iter().partition(has_file);
        let needed: u64 = without_file.iter().map(|key| self.entries[key.0].len as u64).sum();
        if !self.make_room_on_disk(needed, &with_file) {
            return None;
        }
        for key in with_file {
            self.totals.spilled_objects += 1;
            self.totals.spilled_bytes += self.entries[key.0].len as u64;
            self.unplace(key);
        }
        let mut orders = Vec::with_capacity(without_file.len());
        for key in without_file {
            orders.push(self.order_spill(key));
        }
        Some(orders)
    }

    /// Makes room for `needed` more bytes within the limit on spilled bytes, and returns whether that was possible. If necessary, deletes
    /// the files of objects that are also in memory. The objects in `leaving` keep their files, since they are about to leave memory.
    fn make_room_on_disk(&mut self, needed: u64, leaving: &[Key]) -> bool {
        let spare = self.limits.spill_bytes_max.saturating_sub(self.totals.file_bytes);
        if needed <= spare {
            return true;
        }
        let has_redundant_file = |key: &Key| {
            let entry = &self.entries[key.0];
            entry.file.is_some() && entry.file_pins == 0 && entry.extent.is_some() && !leaving.contains(key)
        };
        let redundant: Vec<_> = self.by_offset.values().copied().filter(has_redundant_file).collect();
        let redundant_bytes: u64 = redundant.iter().map(|key| self.entries[key.0].len as u64).sum();
        if needed > spare + redundant_bytes {
            return false;
        }
        let mut missing_bytes = needed - spare;
        for key in redundant {
            if missing_bytes == 0 {
                break;
            }
            missing_bytes = missing_bytes.saturating_sub(self.entries[key.0].len as u64);
            self.drop_file(key);
        }
        true
    }

    fn order_spill(&mut self, key: Key) -> SpillOrder {
        let file = self.count_file(self.entries[key.0].len);
        let entry = &mut self.entries[key.0];
        let extent = entry.extent.as_ref().expect("invariant: a victim is in memory");
        entry.phase = SpillPhase::Spilling;
        self.totals.spilling_bytes += entry.len;
        SpillOrder { key, file, extent: Arc::clone(extent), len: entry.len }
    }

    /// The segment as a sequence of tiles for the choice of a window. Allocated but unfilled memory is not part of any tile.
    fn tiles(&self, may_spill: bool) -> Vec<Tile<Key>> {
        let mut tiles: Vec<_> =
            self.extents.free_ranges().map(|(start, len)| Tile { start, len, content: Content::Free }).collect();
        tiles.reserve(self.by_offset.len());
        for (start, key) in &self.by_offset {
            let entry = &self.entries[key.0];
            // Each object in `by_offset` has an extent.
            let len = entry.extent.as_ref().map_or(0, |extent| extent.len());
            let may_go = entry.is_evictable() && (may_spill || entry.file.is_some());
            let content = if may_go { Content::Spillable(*key, entry.last_used) } else { Content::Fixed };
            tiles.push(Tile { start: *start, len, content });
        }
        tiles.order_by_key(|tile| tile.start);
        tiles
    }
}
