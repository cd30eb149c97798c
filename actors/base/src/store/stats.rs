//! Statistics of the object store.

use super::core::Core;

/// Statistics of an object store.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct StoreStats {
    /// The maximum size of objects in memory.
    pub capacity_bytes: usize,
    /// The memory in use, including padding.
    pub used_bytes: usize,
    /// The maximum of `used_bytes` since the start.
    pub peak_bytes: usize,
    /// The memory of objects with readers, which must stay in memory.
    pub pinned_bytes: usize,
    /// The number of objects, in memory or spilled.
    pub objects: usize,
    /// The number of objects that are only on disk.
    pub spilled_objects: usize,
    /// The size of the objects that are only on disk.
    pub spilled_bytes: u64,
    /// The size of the spill folder, including files of restored objects.
    pub spill_file_bytes: u64,
    /// How many times an object was written to disk.
    pub spills: u64,
    /// How many times an object was restored.
    pub restores: u64,
    /// The memory that was touched already, from the lowest address on.
    pub warm_bytes: usize,
    /// The fraction of the free memory, from 0 to 1, that lies outside of the longest free range.
    pub fragmentation: f64,
}

impl StoreStats {
    pub(super) fn of(core: &Core) -> Self {
        let extents = core.extents();
        let totals = core.totals();
        let free = extents.capacity() - extents.used();
        let fragmentation = if free == 0 { 0.0 } else { 1.0 - extents.longest_free() as f64 / free as f64 };
        Self {
            capacity_bytes: extents.capacity(),
            used_bytes: extents.used(),
            peak_bytes: totals.peak_bytes,
            pinned_bytes: totals.pinned_bytes,
            objects: totals.objects,
            spilled_objects: totals.spilled_objects,
            spilled_bytes: totals.spilled_bytes,
            spill_file_bytes: totals.file_bytes,
            spills: totals.spills,
            restores: totals.restores,
            warm_bytes: core.warm_bytes(),
            fragmentation,
        }
    }
}
