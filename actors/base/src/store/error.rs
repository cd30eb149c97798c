//! Errors of the object store. None of them loses a stored object.

use std::{io, time::Duration};

use super::{core::Core, SpillError};

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// A setting is invalid.
    #[error("the object store cannot be opened: {what}")]
    Config {
        /// The setting and the reason.
        what: &'static str,
    },
    /// The store was closed with its runtime.
    #[error("the object store is closed: its runtime was shut down")]
    Closed,
    /// The shared-memory segment could not be created.
    #[error("the object store's shared-memory segment cannot be created")]
    Segment(#[source] io::Error),
    /// The machine has less free memory than the settings allow.
    #[error(
        "the machine has no {needed_bytes} bytes of shared memory left, though the object store is not at its capacity: \
         free memory or space in /dev/shm, or lower `object_store_memory` so that objects are spilled in time"
    )]
    Memory { needed_bytes: usize, source: io::Error },
    /// The object exceeds the capacity of the store.
    #[error(
        "an object of {needed_bytes} bytes never fits the object store of {capacity_bytes} bytes: raise \
         `object_store_memory` (of a cluster's node: `--resource object_store_memory=BYTES`; of a container: also its \
         `--shm-size`), or split the object"
    )]
    TooLarge { needed_bytes: usize, capacity_bytes: usize },
    /// There was no room within the timeout.
    #[error(
        "the object store has no room for {needed_bytes} bytes after {waited:?}: {used_bytes} of {capacity_bytes} bytes \
         are in use, {pinned_bytes} of them by readers, and {spilled_bytes} bytes are spilled. Drop values that view \
         large objects, or raise `object_store_memory` (of a cluster's node: `--resource object_store_memory=BYTES`){}",
        .spill.as_ref().map_or("", SpillError::advice)
    )]
    Full {
        needed_bytes: usize,
        capacity_bytes: usize,
        used_bytes: usize,
        /// The part of `used_bytes` that has readers, and must stay in memory.
        pinned_bytes: usize,
        /// The size of spilled objects.
        spilled_bytes: u64,
        /// How long the put waited.
        waited: Duration,
        /// Why no further objects were spilled, if a spill failure is the cause.
        #[source]
        spill: Option<SpillError>,
    },
    /// An object could not be spilled or restored.
    #[error(transparent)]
    Spill(#[from] SpillError),
}

impl StoreError {
    /// Whether the file of a spilled object is missing or damaged, so that no later read can succeed.
    #[must_use]
    pub fn is_lost_file(&self) -> bool {
        matches!(self, Self::Spill(SpillError::Corrupt { .. }))
    }

    /// Whether memory lacks room for the object, so that a file could be used instead.
    pub(super) fn is_lack_of_room(&self) -> bool {
        matches!(self, Self::TooLarge { .. } | Self::Full { .. } | Self::Memory { .. })
    }

    /// Completes a `Full` error with the total waiting time. If the error has no spill failure yet, it takes the one in `disk_error`.
    pub(super) fn after(mut self, total_wait: Duration, disk_error: Self) -> Self {
        if let Self::Full { waited, spill, .. } = &mut self {
            *waited = total_wait;
            if spill.is_none()
                && let Self::Spill(error) = disk_error
            {
                *spill = Some(error);
            }
        }
        self
    }

    pub(super) fn full(needed_bytes: usize, core: &Core, waited: Duration, spill: Option<SpillError>) -> Self {
        let totals = core.totals();
        Self::Full {
            needed_bytes,
            capacity_bytes: core.extents().capacity(),
            used_bytes: core.extents().used(),
            pinned_bytes: totals.pinned_bytes,
            // Unlike `totals.spilled_bytes`, this sum includes the files of objects that are also in memory.
            spilled_bytes: totals.file_bytes,
            waited,
            spill,
        }
    }
}

impl SpillError {
    /// The advice that ends the message of a `Full` error with this cause.
    fn advice(&self) -> &'static str {
        match self {
            Self::Closed => "",
            Self::DiskFull { .. } => {
                "; the spill folder's disk is full: free space there, or set `spill_dir` (of a cluster's node: --spill-dir)"
            }
            Self::Limit { .. } => "; the limit on spilled bytes is reached: raise `spill_bytes_max`",
            Self::Corrupt { .. } | Self::Io { .. } => {
                "; spilling failed: see the cause, or set `spill_dir` (of a cluster's node: --spill-dir)"
            }
        }
    }
}
