//! The settings of the object store, and their defaults for this machine.

use std::{path::PathBuf, time::Duration};

use super::{core::Limits, machine_memory, shm, StoreError};

/// The settings of an [`ObjectStore`](super::ObjectStore).
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The maximum shared memory of the store. By default 30 % of the memory of the machine or container, but at most 80 % of the
    /// free space in `/dev/shm`.
    pub capacity_bytes: usize,
    /// The folder in which the store creates its spill folder. `None` for the system's temporary folder.
    pub spill_dir: Option<PathBuf>,
    /// The maximum total size of the spilled objects. With `None`, only the size of the disk limits it.
    pub spill_bytes_max: Option<u64>,
    /// How much memory is touched in advance. By default 1 GiB, but at most a quarter of the capacity.
    pub pretouch_bytes: usize,
    /// How long a put waits for room if all objects in memory have readers, and the disk is full.
    pub put_timeout: Duration,
    /// The part of the capacity, from 0 to 1, above which objects are spilled in the background.
    pub high_water: f64,
}

impl Default for StoreConfig {
    fn default() -> Self {
        let capacity_bytes = default_capacity_bytes();
        Self {
            capacity_bytes,
            spill_dir: None,
            spill_bytes_max: None,
            pretouch_bytes: (capacity_bytes / 4).min(1 << 30),
            put_timeout: Duration::from_secs(10),
            high_water: 0.8,
        }
    }
}

impl StoreConfig {
    /// Checks the settings. The store does this before its first use.
    ///
    /// # Errors
    /// [`StoreError::Config`] for a setting out of its range.
    pub fn check(&self) -> Result<(), StoreError> {
        self.limits()?;
        Ok(())
    }

    pub(super) fn limits(&self) -> Result<Limits, StoreError> {
        if self.capacity_bytes < CAPACITY_BYTES_MIN {
            return Err(StoreError::Config { what: "`object_store_memory` is below 64 KiB" });
        }
        if isize::try_from(self.capacity_bytes).is_err() {
            return Err(StoreError::Config { what: "`object_store_memory` is above the address space" });
        }
        if !(0.0..=1.0).contains(&self.high_water) {
            return Err(StoreError::Config { what: "`high_water` is not between 0 and 1" });
        }
        Ok(Limits {
            capacity_bytes: self.capacity_bytes,
            high_water_bytes: (self.capacity_bytes as f64 * self.high_water) as usize,
            spill_bytes_max: self.spill_bytes_max.unwrap_or(u64::MAX),
            pretouch_bytes: self.pretouch_bytes,
        })
    }
}

const CAPACITY_BYTES_MIN: usize = 64 << 10;
/// The assumed memory of the machine if its size is unknown.
const MEMORY_BYTES_ASSUMED: u64 = 2 << 30;

fn default_capacity_bytes() -> usize {
    let memory_bytes = machine_memory::bound_bytes().unwrap_or(MEMORY_BYTES_ASSUMED);
    let free_shm_bytes = shm::free_bytes(&shm::folder()).unwrap_or(u64::MAX);
    let memory_share = memory_bytes / 10 * 3;
    let shm_share = free_shm_bytes / 10 * 8;
    let bytes = memory_share.min(shm_share);
    usize::try_from(bytes).unwrap_or(usize::MAX).max(CAPACITY_BYTES_MIN)
}
