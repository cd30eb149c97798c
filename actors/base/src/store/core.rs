//! The decisions of the object store: where an object is stored, what is spilled, and when a put must wait.
//!
//! The core does no I/O. It returns orders to spill, restore or delete files, and `ObjectStore` reports their results. The core's only
//! clock is a counter of uses.
//!
//! An entry is *in memory* (with an extent, and possibly a file with the same content), *spilling* (still readable), *spilled*
//! (only a file) or *restoring*. It is removed once it has been released and its last pin has ended. Each reader holds one *pin*.
//!
//! Invariants:
//! - A pinned object is in memory and does not move.
//! - An entry always has an extent or a file.
//! - The size of all files never exceeds the limit.
//! - A freed extent has no reader.

use std::{ops::Range, sync::Arc};

use slab::Slab;

use super::{
    allocator::{Extent, ExtentAllocator},
    warm::Warm,
};
use crate::sorted::SortedMap;

mod spilling;
#[cfg(test)]
mod tests;
mod window;

/// The key of an object in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(usize);

/// The id of a spill file. It is never reused, so a late deletion cannot affect a newer file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId(pub(super) u64);

/// The limits of the store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) capacity_bytes: usize,
    pub(super) high_water_bytes: usize,
    pub(super) spill_bytes_max: u64,
    pub(super) pretouch_bytes: usize,
}

/// The answer to a request for memory.
#[derive(Debug)]
pub(super) enum ReserveOutcome {
    Granted(Extent),
    /// Spill these objects, report each, then request again.
    Spill(Vec<SpillOrder>),
    /// All objects that could make room have readers, or may not be spilled. Request again after a change.
    Wait {
        /// Whether only the limit on spilled bytes prevents making room.
        at_spill_limit: bool,
    },
    /// The request exceeds the capacity.
    TooLarge,
}

/// An order to write an object to a file. The caller must then report `spilled` or `spill_failed`.
#[derive(Debug)]
pub(super) struct SpillOrder {
    pub(super) key: Key,
    pub(super) file: FileId,
    pub(super) extent: Arc<Extent>,
    pub(super) len: usize,
}

/// The answer to a request to read.
#[derive(Debug)]
pub(super) enum Pinned {
    /// The object is in memory, and stays there until `unpin`.
    InMemory(Arc<Extent>),
    /// Allocate memory, read the file, then report `restored` or `restore_failed`.
    Restore {
        file: FileId,
        len: usize,
        /// Whether the content of the file was found to be undamaged.
        is_checked: bool,
    },
    /// Another reader is restoring the object. Request again after a change.
    Restoring,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpillPhase {
    Settled,
    Spilling,
    Restoring,
}

#[derive(Debug)]
struct Entry {
    len: usize,
    last_used: u64,
    pins: u32,
    extent: Option<Arc<Extent>>,
    file: Option<FileId>,
    /// The number of readers of the file.
    file_pins: u32,
    is_checked: bool,
    /// Whether another node has the object, too.
    is_copy: bool,
    phase: SpillPhase,
    released: bool,
}

impl Entry {
    fn is_evictable(&self) -> bool {
        self.phase == SpillPhase::Settled && self.pins == 0 && self.extent.is_some()
    }
}

/// Sums over all entries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) objects: usize,
    pub(super) peak_bytes: usize,
    pub(super) pinned_bytes: usize,
    /// The size of the objects that are being spilled.
    pub(super) spilling_bytes: usize,
    pub(super) files: usize,
    pub(super) file_bytes: u64,
    pub(super) spilled_objects: usize,
    pub(super) spilled_bytes: u64,
    pub(super) spills: u64,
    pub(super) restores: u64,
}

#[derive(Debug)]
pub(super) struct Core {
    limits: Limits,
    extents: ExtentAllocator,
    entries: Slab<Entry>,
    by_offset: SortedMap<usize, Key>,
    warm: Warm,
    uses: u64,
    files_made: u64,
    deletions: Vec<FileId>,
    totals: Totals,
}

impl Core {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            extents: ExtentAllocator::new(limits.capacity_bytes),
            entries: Slab::new(),
            by_offset: SortedMap::new(),
            warm: Warm::default(),
            uses: 0,
            files_made: 0,
            deletions: Vec::new(),
            totals: Totals::default(),
        }
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    pub(super) fn extents(&self) -> &ExtentAllocator {
        &self.extents
    }

    pub(super) fn warm_bytes(&self) -> usize {
        self.warm.end()
    }

    /// Returns files to delete.
    pub(super) fn take_deletions(&mut self) -> Vec<FileId> {
        std::mem::take(&mut self.deletions)
    }

    /// Adds an object. Its bytes have been written to `extent`.
    pub(super) fn insert(&mut self, extent: Extent, len: usize) -> Key {
        assert!(extent.len() >= len, "invariant: an object fits its extent");
        let last_used = self.next_use();
        let entry = Entry {
            len,
            last_used,
            pins: 0,
            extent: None,
            file: None,
            file_pins: 0,
            is_checked: false,
            is_copy: false,
            phase: SpillPhase::Settled,
            released: false,
        };
        let key = Key(self.entries.insert(entry));
        self.totals.objects += 1;
        self.place(key, extent);
        key
    }

    /// Marks the object as a copy of an object on another node. A copy is not spilled in the background, because its handle is dropped
    /// when memory is short.
    pub(super) fn mark_copy(&mut self, key: Key) {
        self.entries[key.0].is_copy = true;
    }

    /// Marks a copy as an ordinary object, after the node with the original is lost. The object is then spilled like any other.
    pub(super) fn unmark_copy(&mut self, key: Key) {
        self.entries[key.0].is_copy = false;
    }

    /// Frees an extent that was allocated but not used.
    pub(super) fn give_back(&mut self, extent: Extent) {
        self.extents.free(extent);
    }

    /// Pins an object if it is in memory. Otherwise marks it as being restored, unless another reader has done so.
    pub(super) fn pin(&mut self, key: Key) -> Pinned {
        let last_used = self.next_use();
        let entry = &mut self.entries[key.0];
        assert!(!entry.released, "invariant: a released object is not read anew");
        entry.last_used = last_used;
        if let Some(extent) = &entry.extent {
            if entry.pins == 0 {
                self.totals.pinned_bytes += extent.len();
            }
            entry.pins += 1;
            return Pinned::InMemory(Arc::clone(extent));
        }
        if entry.phase == SpillPhase::Restoring {
            return Pinned::Restoring;
        }
        entry.phase = SpillPhase::Restoring;
        let file = entry.file.expect("invariant: an object that is not in memory has a file");
        Pinned::Restore { file, len: entry.len, is_checked: entry.is_checked }
    }

    /// Whether the object can be read at once.
    pub(super) fn is_in_memory(&self, key: Key) -> bool {
        self.entries[key.0].extent.is_some()
    }

    /// Removes the pin of a reader. The reader must have dropped its reference to the extent.
    pub(super) fn unpin(&mut self, key: Key) {
        let entry = &mut self.entries[key.0];
        entry.pins = entry.pins.checked_sub(1).expect("invariant: unpinned as often as pinned");
        if entry.pins == 0 {
            let extent = entry.extent.as_ref().expect("invariant: a pinned object is in memory");
            self.totals.pinned_bytes -= extent.len();
            self.remove_if_done(key);
        }
    }

    /// Records that the object was read into `extent`, and pins the object for the reader that restored it.
    pub(super) fn restored(&mut self, key: Key, extent: Extent) -> Arc<Extent> {
        let entry = &mut self.entries[key.0];
        assert_eq!(entry.phase, SpillPhase::Restoring, "invariant: only requested objects are restored");
        entry.phase = SpillPhase::Settled;
        self.totals.restores += 1;
        self.totals.spilled_objects -= 1;
        self.totals.spilled_bytes -= self.entries[key.0].len as u64;
        self.place(key, extent);
        match self.pin(key) {
            Pinned::InMemory(extent) => extent,
            Pinned::Restore { .. } | Pinned::Restoring => unreachable!("the object was placed in memory above"),
        }
    }

    /// The object could not be restored, and stays spilled.
    pub(super) fn restore_failed(&mut self, key: Key) {
        self.entries[key.0].phase = SpillPhase::Settled;
    }

    /// Pins the file of an object that stays spilled, so that a reader can use the file. The file is kept until `unpin_file`.
    pub(super) fn pin_file(&mut self, key: Key) {
        let entry = &mut self.entries[key.0];
        entry.file_pins += 1;
        // The reader has mapped the file, and so has checked its content.
        entry.is_checked = true;
        entry.phase = SpillPhase::Settled;
    }

    /// A reader of the file has ended.
    pub(super) fn unpin_file(&mut self, key: Key) {
        let entry = &mut self.entries[key.0];
        entry.file_pins = entry.file_pins.checked_sub(1).expect("invariant: unpinned as often as pinned");
        self.remove_if_done(key);
    }

    /// The last handle to the object was dropped. The object is freed after its last reader has ended.
    pub(super) fn release(&mut self, key: Key) {
        let entry = &mut self.entries[key.0];
        assert!(!entry.released, "invariant: an object is released once");
        assert_ne!(entry.phase, SpillPhase::Restoring, "invariant: a reader that restores an object has a handle");
        entry.released = true;
        self.totals.objects -= 1;
        self.remove_if_done(key);
    }

    /// The part of `range` that must be touched before it is written.
    pub(super) fn cold_part(&self, range: Range<usize>) -> Range<usize> {
        self.warm.cold_part(range)
    }

    /// Records that `range` was touched. Touched memory is *warm*: writing to it is fast.
    pub(super) fn touched(&mut self, range: Range<usize>) {
        self.warm.add(range);
    }

    /// The next range to touch, so that a margin above the used memory stays warm. `None` if there is nothing to do.
    pub(super) fn next_pretouch(&self, step: usize) -> Option<Range<usize>> {
        // The margin depends on the peak use, so that a program that stores little does not occupy much memory.
        let margin = self.limits.pretouch_bytes.min(2 * self.totals.peak_bytes);
        let target = self.extents.top().saturating_add(margin).min(self.extents.capacity());
        self.warm.next_step(target, step)
    }

    fn next_use(&mut self) -> u64 {
        self.uses += 1;
        self.uses
    }

    fn place(&mut self, key: Key, extent: Extent) {
        self.by_offset.insert(extent.offset(), key);
        self.entries[key.0].extent = Some(Arc::new(extent));
        self.totals.peak_bytes = self.totals.peak_bytes.max(self.extents.used());
    }

    /// Frees the memory of an object without readers.
    fn unplace(&mut self, key: Key) {
        let entry = &mut self.entries[key.0];
        assert_eq!(entry.pins, 0, "invariant: a pinned object stays in memory");
        let shared = entry.extent.take().expect("invariant: only memory in use is freed");
        let extent = Arc::into_inner(shared).expect("invariant: an extent without pins has one reference");
        self.by_offset.remove(&extent.offset());
        self.extents.free(extent);
    }

    fn drop_file(&mut self, key: Key) {
        let entry = &mut self.entries[key.0];
        if let Some(file) = entry.file.take() {
            self.totals.files -= 1;
            self.totals.file_bytes -= entry.len as u64;
            entry.is_checked = false;
            self.deletions.push(file);
        }
    }

    fn remove_if_done(&mut self, key: Key) {
        let entry = &self.entries[key.0];
        let has_readers = entry.pins + entry.file_pins > 0;
        let is_done = entry.released && !has_readers && entry.phase == SpillPhase::Settled;
        if !is_done {
            return;
        }
        if entry.extent.is_some() {
            self.unplace(key);
        } else {
            self.totals.spilled_objects -= 1;
            self.totals.spilled_bytes -= entry.len as u64;
        }
        self.drop_file(key);
        self.entries.remove(key.0);
    }
}
