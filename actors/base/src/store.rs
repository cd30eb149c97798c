//! The object store: immutable objects in shared memory, spilled to disk when memory is short.
//!
//! [`ObjectStore`] is the thread-safe handle, which carries out the decisions of `core`. `allocator` chooses offsets, `shm` provides the
//! memory, and `spill` manages the files. `owner_lock` finds memory and files that dead processes have left.
//!
//! An object is one contiguous extent: its meta part, then its buffers, each aligned to 64 bytes. A reader gets views, and the
//! memory is kept while any view exists.
//!
//! - The first access to a page of shared memory costs tens of times as much as a later write, so a background thread touches memory
//!   in advance. Touched memory is *warm*, and other memory is *cold*.
//! - Above the high-water mark, the background thread spills the least recently used objects. A spilled object is restored when it
//!   is read. A pinned object, which has readers, stays in memory.
//! - If all objects in memory have readers, spilled objects are read from their files, and new objects are put into files. Only if the
//!   disk has no room either does a `put` wait. After its timeout, the `put` fails with advice. No stored object is lost in that case.
//!
//! Invariants:
//! - No lock is held while bytes are copied, read or written, or while the caller's values are dropped.
//! - Memory is backed before it is written, so a full `/dev/shm` causes an error and not the death of the process.
//! - Nothing remains in `/dev/shm` or in the spill folder after the store, its objects and their views are dropped.

use std::{
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_gcs::ObjectId;
use parking_lot::{Condvar, Mutex};

use crate::{data::codec::Encoded, log_rate::LogRateLimit};

mod allocator;
pub mod checksum;
mod config;
mod copy;
mod core;
pub mod draft;
mod error;
pub mod files;
mod lazy;
pub mod machine_memory;
pub mod maintenance;
mod mapping;
pub mod mapping_lock;
mod object;
pub mod own_folder;
mod owner_lock;
pub mod page;
mod places;
mod reservation;
mod shm;
pub mod spill;
mod stats;
#[cfg(test)]
mod tests;
mod warm;

pub use config::StoreConfig;
pub use error::StoreError;
pub use lazy::LazyStore;
pub use mapping::{view_file, write_to_file, MappedRoom, Mapping, Placement};
pub use object::{Layout, StoredObject};
pub use places::Place;
pub use reservation::{Location, ObjectWriter, Part, Reservation, SealedObject, SharedView};
pub use shm::{shared_memory, user_id};
pub use spill::SpillError;
pub use stats::StoreStats;

use self::{
    allocator::Extent,
    core::{Core, FileId, Key, Pinned, ReserveOutcome, SpillOrder},
    object::{FileView, ObjectBytes, View},
    shm::Segment,
    spill::SpillFolder,
};

/// The memory that one background step touches. Such a step takes only milliseconds, even if the first access is slow.
const PRETOUCH_STEP_BYTES: usize = 4 << 20;
/// The pause after a failure of background spilling.
const SPILL_PAUSE: Duration = Duration::from_secs(1);
/// A put without room tries the disk again at this interval.
const DISK_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for other threads to finish spilling. It applies to a request that otherwise must not wait for room.
const SPILLING_WAIT_MAX: Duration = Duration::from_secs(1);
/// The most rounds of spilling for one request. If other requests take the room each time, the object is written to or read from a file.
const SPILL_ROUNDS_MAX: u32 = 3;
/// The minimum interval between log lines about a repeated failure.
const SPILL_LINE_EVERY: Duration = Duration::from_secs(60);
/// The approximate amount that a background step spills.
const SPILL_STEP_BYTES: usize = 64 << 20;

/// The thread-safe handle of the object store. It is dropped with its last object and view.
pub struct ObjectStore {
    config: StoreConfig,
    core: Mutex<Core>,
    /// Wakes the puts and readers that wait for a change in `core`.
    changed: Condvar,
    /// The shared memory. It is created when first needed, as is `spill_folder`.
    segment: OnceLock<Segment>,
    spill_folder: OnceLock<SpillFolder>,
    creating: Mutex<()>,
    closed: AtomicBool,
    /// The time of the last failure of background spilling.
    spill_failed_at: Mutex<Option<Instant>>,
    spill_log_limit: LogRateLimit,
}

impl std::fmt::Debug for ObjectStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectStore").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

/// Removes the segments that dead processes of this user have left.
pub fn reclaim() {
    shm::reclaim_segments();
}

impl ObjectStore {
    /// Opens a store, after removing what dead processes of this user have left. Memory is allocated only as it is used.
    ///
    /// # Errors
    ///
    /// [`StoreError::Config`].
    pub fn open(config: StoreConfig) -> Result<Arc<Self>, StoreError> {
        let limits = config.limits()?;
        shm::reclaim_segments();
        own_folder::reclaim_folders(&config.spill_base());
        Ok(Arc::new(Self {
            config,
            core: Mutex::new(Core::new(limits)),
            changed: Condvar::new(),
            segment: OnceLock::new(),
            spill_folder: OnceLock::new(),
            creating: Mutex::new(()),
            closed: AtomicBool::new(false),
            spill_failed_at: Mutex::default(),
            spill_log_limit: LogRateLimit::new(1, SPILL_LINE_EVERY),
        }))
    }

    /// Copies an encoded value into the store, unless it lies in a [`draft`]. If there is no room, the store spills other objects. If all of
    /// them have readers, it writes the value to a file. If the disk has no room either, it waits up to `put_timeout`.
    ///
    /// # Errors
    ///
    /// [`StoreError::TooLarge`], [`StoreError::Full`], [`StoreError::Memory`], [`StoreError::Closed`]. Only this put fails.
    pub fn put(self: &Arc<Self>, id: ObjectId, encoded: Encoded) -> Result<Arc<StoredObject>, StoreError> {
        let encoded = match draft::complete(encoded, |room: &Reservation| room.belongs_to(self)) {
            Ok(draft::Completed { room, layout, refs }) => {
                return Ok(Arc::new(StoredObject::new(Arc::clone(self), room.into_key(), id, layout, refs.into())));
            }
            Err(encoded) => encoded,
        };
        let len = Layout::room_bytes(&encoded);
        let in_memory = |timeout| self.put_in_memory(len, &encoded, timeout);
        let on_disk = || self.put_on_disk(len, &encoded);
        let (key, layout) = self.in_memory_or_on_disk(len, in_memory, on_disk)?;
        Ok(Arc::new(StoredObject::new(Arc::clone(self), key, id, layout, encoded.refs.into())))
    }

    /// Tries memory and disk in turn until one of them has room, for up to `put_timeout`. `in_memory` is told how long it may wait.
    fn in_memory_or_on_disk<R>(
        &self,
        len: usize,
        in_memory: impl Fn(Duration) -> Result<R, StoreError>,
        on_disk: impl Fn() -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        let start = Instant::now();
        let timeout = self.config.put_timeout;
        let mut pause = Duration::ZERO;
        loop {
            let memory_error = match in_memory(pause) {
                Ok(done) => return Ok(done),
                Err(error) if error.is_lack_of_room() => error,
                Err(error) => return Err(error),
            };
            let disk_error = match on_disk() {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let time_left = timeout.saturating_sub(start.elapsed());
            let never_fits_disk = self.config.spill_bytes_max.is_some_and(|max_bytes| len as u64 > max_bytes);
            let never_fits_memory = matches!(memory_error, StoreError::TooLarge { .. });
            if never_fits_memory && never_fits_disk {
                return Err(memory_error);
            }
            if time_left.is_zero() {
                let error = if never_fits_memory { disk_error } else { memory_error.after(timeout, disk_error) };
                return Err(error);
            }
            pause = time_left.min(DISK_RETRY_INTERVAL);
            // If the store is full, the next call of `in_memory` does the waiting.
            if !matches!(memory_error, StoreError::Full { .. }) {
                self.changed.wait_for(&mut self.core.lock(), pause);
            }
        }
    }

    fn put_in_memory(&self, len: usize, encoded: &Encoded, timeout: Duration) -> Result<(Key, Layout), StoreError> {
        let segment = self.segment()?;
        let mut extent = self.reserve(len, timeout, SPILL_ROUNDS_MAX)?;
        if let Err(error) = self.back_with_memory(segment, &extent) {
            self.give_back(extent);
            return Err(error);
        }
        let layout = Layout::write(encoded, &mut segment.bytes_mut(&mut extent)[..len]);
        let key = self.core.lock().insert(extent, len);
        Ok((key, layout))
    }

    fn put_on_disk(&self, len: usize, encoded: &Encoded) -> Result<(Key, Layout), StoreError> {
        let (file, path) = self.reserve_file(len)?;
        match spill::write_encoded(&path, encoded) {
            Ok(layout) => {
                let key = self.core.lock().insert_spilled(file, len);
                Ok((key, layout))
            }
            Err(source) => {
                self.give_back_file(file, len);
                Err(SpillError::Io { path, source }.into())
            }
        }
    }

    /// Creates the file of an object that has no room in memory.
    fn reserve_file(&self, len: usize) -> Result<(FileId, PathBuf), StoreError> {
        let folder = self.spill_folder()?;
        let mut core = self.core.lock();
        let file = core.reserve_file(len);
        let deletions = core.take_deletions();
        drop(core);
        self.delete(deletions);
        let Some(file) = file else {
            let max_bytes = self.config.spill_bytes_max.unwrap_or(u64::MAX);
            return Err(SpillError::Limit { max_bytes }.into());
        };
        match folder.create_room(file, len) {
            Ok(path) => Ok((file, path)),
            Err(error) => {
                self.core.lock().give_back_file(len);
                Err(error.into())
            }
        }
    }

    fn give_back_file(&self, file: FileId, len: usize) {
        self.core.lock().give_back_file(len);
        self.changed.notify_all();
        self.delete(vec![file]);
    }

    /// Touches some memory in advance, for a few milliseconds. Returns `false` if there is nothing to do until more objects are
    /// put, or if memory is short.
    pub fn pretouch_step(&self) -> bool {
        if self.closed.load(Ordering::Acquire) {
            return false;
        }
        let Some(range) = self.core.lock().next_pretouch(PRETOUCH_STEP_BYTES) else {
            return false;
        };
        let Ok(segment) = self.segment() else { return false };
        match segment.touch(range.clone()) {
            Ok(()) => {
                self.core.lock().touched(range);
                true
            }
            Err(error) => {
                tracing::debug!(%error, "no memory to touch in advance");
                false
            }
        }
    }

    /// Spills the least recently used objects if the store is above its high-water mark, one step at a time. Returns the number of
    /// spilled objects.
    ///
    /// # Errors
    ///
    /// [`StoreError::Spill`]. The objects stay in memory.
    pub fn spill_over_high_water(&self) -> Result<usize, StoreError> {
        if self.closed.load(Ordering::Acquire) {
            return Ok(0);
        }
        let mut core = self.core.lock();
        let orders = core.over_high_water(SPILL_STEP_BYTES);
        let deletions = core.take_deletions();
        drop(core);
        self.delete(deletions);
        let count = orders.len();
        self.carry_out(orders)?;
        Ok(count)
    }

    /// Runs [`Self::spill_over_high_water`] for the background thread. After a failure, spilling pauses. The log lines about failures
    /// are limited, because the log may be on the full disk.
    pub fn spill_in_background(&self) {
        let is_paused = self.spill_failed_at.lock().is_some_and(|at| at.elapsed() < SPILL_PAUSE);
        if is_paused {
            return;
        }
        let Err(error) = self.spill_over_high_water() else { return };
        let now = Instant::now();
        *self.spill_failed_at.lock() = Some(now);
        let may_log = self.spill_log_limit.on_event(now).is_some();
        if may_log {
            tracing::warn!(%error, "objects over the high-water mark could not be spilled; they stay in memory");
        }
    }

    /// Closes the store and unlinks its segment and spill folder, even if views exist. Objects in memory can still be read, spilled
    /// ones cannot. A put that would have to create the segment or the folder fails.
    pub fn close(&self) {
        let _creating = self.creating.lock();
        self.closed.store(true, Ordering::Release);
        if let Some(segment) = self.segment.get() {
            segment.unlink();
        }
        if let Some(folder) = self.spill_folder.get() {
            folder.remove();
        }
    }

    /// The memory in use above the high-water mark. The store spills objects until no excess is left. It does not spill copies of objects
    /// that other nodes hold: the caller should drop those.
    #[must_use]
    pub fn excess_bytes(&self) -> usize {
        self.core.lock().excess_bytes()
    }

    #[must_use]
    pub fn stats(&self) -> StoreStats {
        StoreStats::of(&self.core.lock())
    }

    #[must_use]
    pub fn config(&self) -> &StoreConfig {
        &self.config
    }

    fn segment(&self) -> Result<&Segment, StoreError> {
        if let Some(segment) = self.segment.get() {
            return Ok(segment);
        }
        let _creating = self.creating.lock();
        if let Some(segment) = self.segment.get() {
            return Ok(segment);
        }
        if self.closed.load(Ordering::Acquire) {
            return Err(StoreError::Closed);
        }
        let segment = Segment::create(self.config.capacity_bytes).map_err(StoreError::Segment)?;
        Ok(self.segment.get_or_init(|| segment))
    }

    fn spill_folder(&self) -> Result<&SpillFolder, SpillError> {
        if let Some(folder) = self.spill_folder.get() {
            return Ok(folder);
        }
        let _creating = self.creating.lock();
        if let Some(folder) = self.spill_folder.get() {
            return Ok(folder);
        }
        if self.closed.load(Ordering::Acquire) {
            return Err(SpillError::Closed);
        }
        let folder = SpillFolder::create(&self.config.spill_base())?;
        Ok(self.spill_folder.get_or_init(|| folder))
    }

    /// Allocates memory for an object: at once, after up to `rounds_max` rounds of spilling, or after waiting up to `timeout`.
    fn reserve(&self, len: usize, timeout: Duration, rounds_max: u32) -> Result<Extent, StoreError> {
        let mut deadline = None;
        let mut expired = false;
        let mut spill_error = None;
        let mut rounds = 0;
        let mut core = self.core.lock();
        loop {
            let may_spill = spill_error.is_none() && rounds < rounds_max;
            let room = core.reserve(len, may_spill);
            let deletions = core.take_deletions();
            if !deletions.is_empty() {
                parking_lot::MutexGuard::unlocked(&mut core, || self.delete(deletions));
            }
            match room {
                ReserveOutcome::Granted(extent) => return Ok(extent),
                ReserveOutcome::TooLarge => {
                    return Err(StoreError::TooLarge { needed_bytes: len, capacity_bytes: core.extents().capacity() })
                }
                ReserveOutcome::Spill(orders) => {
                    let result = parking_lot::MutexGuard::unlocked(&mut core, || self.carry_out(orders));
                    spill_error = result.err();
                    rounds += 1;
                }
                ReserveOutcome::Wait { at_spill_limit } => {
                    let must_not_wait = expired || (timeout.is_zero() && !core.is_spilling());
                    if must_not_wait {
                        if spill_error.is_none()
                            && at_spill_limit
                            && let Some(max_bytes) = self.config.spill_bytes_max
                        {
                            spill_error = Some(SpillError::Limit { max_bytes });
                        }
                        return Err(StoreError::full(len, &core, timeout, spill_error));
                    }
                    let wait_max = if timeout.is_zero() { SPILLING_WAIT_MAX } else { timeout };
                    // `until` is `None` if the timeout is too long for a deadline, such as `Duration::MAX`.
                    let until = deadline.get_or_insert_with(|| Instant::now().checked_add(wait_max));
                    match *until {
                        Some(until) => expired = self.changed.wait_until(&mut core, until).timed_out(),
                        None => self.changed.wait(&mut core),
                    }
                }
            }
        }
    }

    fn give_back(&self, extent: Extent) {
        self.core.lock().give_back(extent);
        self.changed.notify_all();
    }

    /// Touches the cold part of an extent before it is written.
    fn back_with_memory(&self, segment: &Segment, extent: &Extent) -> Result<(), StoreError> {
        let range: Range<usize> = extent.offset()..extent.end();
        let cold = self.core.lock().cold_part(range);
        if cold.is_empty() {
            return Ok(());
        }
        segment.touch(cold.clone()).map_err(|source| StoreError::Memory { needed_bytes: cold.len(), source })?;
        self.core.lock().touched(cold);
        Ok(())
    }

    /// Carries out spill orders. After the first failure, the remaining orders count as failed, without an attempt to write them.
    fn carry_out(&self, orders: Vec<SpillOrder>) -> Result<(), SpillError> {
        let mut result = Ok(());
        for order in orders {
            if result.is_ok() {
                result = self.write(&order);
            }
            let deletions = {
                let mut core = self.core.lock();
                match &result {
                    Ok(()) => core.spilled(order),
                    Err(_) => core.spill_failed(order),
                }
                core.take_deletions()
            };
            self.changed.notify_all();
            self.delete(deletions);
        }
        result
    }

    fn write(&self, order: &SpillOrder) -> Result<(), SpillError> {
        let segment = self.segment.get().expect("invariant: a spilled extent is within the segment");
        let folder = self.spill_folder()?;
        folder.write(order.file, &segment.bytes(&order.extent)[..order.len])
    }

    fn delete(&self, files: Vec<FileId>) {
        if let Some(folder) = self.spill_folder.get() {
            for file in files {
                folder.delete(file);
            }
        }
    }

    /// Pins an object in memory, and restores it if it was spilled.
    fn pin(self: &Arc<Self>, key: Key) -> Result<ObjectBytes, StoreError> {
        self.pin_in_memory(key).or_else(|spilled| self.restore(key, spilled))
    }

    /// Pins an object without moving it. A spilled object is read from its file.
    fn pin_in_place(self: &Arc<Self>, key: Key) -> Result<ObjectBytes, StoreError> {
        self.pin_in_memory(key).or_else(|spilled| self.map_file(key, spilled))
    }

    /// Pins an object if it is in memory. A spilled object is instead marked as being restored, and returned as the `Err`.
    fn pin_in_memory(self: &Arc<Self>, key: Key) -> Result<ObjectBytes, SpilledObject> {
        let mut core = self.core.lock();
        loop {
            match core.pin(key) {
                Pinned::InMemory(extent) => return Ok(ObjectBytes::InMemory(View::new(self, key, extent))),
                Pinned::Restoring => self.changed.wait(&mut core),
                Pinned::Restore { file, len, is_checked } => return Err(SpilledObject { file, len, is_checked }),
            }
        }
    }

    fn restore(self: &Arc<Self>, key: Key, spilled: SpilledObject) -> Result<ObjectBytes, StoreError> {
        let result = self.read_back(spilled.file, spilled.len);
        if result.as_ref().is_err_and(StoreError::is_lack_of_room) {
            return self.map_file(key, spilled);
        }
        let mut core = self.core.lock();
        let pinned = match result {
            Ok(extent) => {
                let extent = core.restored(key, extent);
                Ok(ObjectBytes::InMemory(View::new(self, key, extent)))
            }
            Err(error) => {
                core.restore_failed(key);
                Err(error)
            }
        };
        drop(core);
        self.changed.notify_all();
        pinned
    }

    /// Maps the file of a spilled object. The file cannot be deleted meanwhile, because the object is marked as being restored.
    fn map_file(self: &Arc<Self>, key: Key, spilled: SpilledObject) -> Result<ObjectBytes, StoreError> {
        let SpilledObject { file, len, is_checked } = spilled;
        let mapped = self.spill_folder().and_then(|folder| folder.map(file, len, is_checked));
        let mut core = self.core.lock();
        let pinned = match mapped {
            Ok(view) => {
                core.pin_file(key);
                Ok(ObjectBytes::OnDisk(FileView::new(self, key, view)))
            }
            Err(error) => {
                core.restore_failed(key);
                Err(error.into())
            }
        };
        drop(core);
        self.changed.notify_all();
        pinned
    }

    fn read_back(&self, file: FileId, len: usize) -> Result<Extent, StoreError> {
        let segment = self.segment()?;
        let mut extent = self.reserve(len, Duration::ZERO, SPILL_ROUNDS_MAX)?;
        match self.read_into(segment, &mut extent, file, len) {
            Ok(()) => Ok(extent),
            Err(error) => {
                self.give_back(extent);
                Err(error)
            }
        }
    }

    fn read_into(&self, segment: &Segment, extent: &mut Extent, file: FileId, len: usize) -> Result<(), StoreError> {
        self.back_with_memory(segment, extent)?;
        let bytes = &mut segment.bytes_mut(extent)[..len];
        let folder = self.spill_folder()?;
        folder.read(file, bytes)?;
        Ok(())
    }

    /// Ends a read from memory. The reader must have dropped its reference to the extent.
    fn unpin(&self, key: Key) {
        let deletions = {
            let mut core = self.core.lock();
            core.unpin(key);
            core.take_deletions()
        };
        self.changed.notify_all();
        self.delete(deletions);
    }

    /// Ends a read from the file of a spilled object.
    fn unpin_file(&self, key: Key) {
        let deletions = {
            let mut core = self.core.lock();
            core.unpin_file(key);
            core.take_deletions()
        };
        self.changed.notify_all();
        self.delete(deletions);
    }

    fn release(&self, key: Key) {
        let deletions = {
            let mut core = self.core.lock();
            core.release(key);
            core.take_deletions()
        };
        self.changed.notify_all();
        self.delete(deletions);
    }
}

/// The file of an object that a reader restores or maps.
struct SpilledObject {
    file: FileId,
    len: usize,
    is_checked: bool,
}

impl StoreConfig {
    fn spill_base(&self) -> PathBuf {
        self.spill_dir.as_deref().map_or_else(std::env::temp_dir, Path::to_owned)
    }
}
