//! The store on disk: [`Store`] over RocksDB.
//!
//! | module | content |
//! |---|---|
//! | `open` | checks the folder, and removes what a crash left |
//! | `families` | column families, and the two generations of shared columns |
//! | `view` | views, as checkpoints |
//! | `wal` | finds damage of the write-ahead log that RocksDB ignores |
//! | `persist` | writes the rows that bypass the write-ahead log to tables |
//! | `options` | settings |
//! | `failure` | converts errors of RocksDB |
//!
//! Invariants:
//! - After a crash the store contains only whole batches. For each kind of batch, these are a prefix of the applied batches.
//! - After a failed write, every later write is refused until the store is opened again, because RocksDB and its log may differ.

mod failure;
mod families;
mod identity;
mod open;
mod options;
mod persist;
#[cfg(test)]
mod tests;
mod view;
mod wal;

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use bytes::Bytes;
use rocksdb::{
    properties, BottommostLevelCompaction, Cache, ColumnFamily, CompactOptions, DBWithThreadMode, ErrorKind,
    FlushOptions, PrefixRange, ReadOptions, SingleThreaded, WaitForCompactOptions, WriteBatch, WriteOptions,
};

pub use identity::StoreIdentity;
pub use options::RocksOptions;

use super::{refuse_log_rows, Batch, Column, Durability, Op, Row, Store, StoreError, View};
use failure::{failure, is_stall, refusal};
use families::{drop_if_used, shared_columns, Families};
pub(crate) use {families::Generation, wal::damage};

/// RocksDB in the mode in which only its owner creates and drops column families.
type Db = DBWithThreadMode<SingleThreaded>;

/// The key of the current generation of the shared columns, in the default family.
const GENERATION_KEY: &[u8] = b"generation";

/// The mark that a sync writes to the log; see [`RocksStore::sync`].
const SYNC_MARK: &[u8] = b"sync";

/// The time between two attempts of a write that RocksDB delays.
const STALL_WAIT: Duration = Duration::from_millis(1);

/// Whether a write goes through the write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wal {
    Used,
    Bypassed,
}

/// A [`Store`] in a folder.
///
/// [Views](Store::view) are subfolders and end with the store: they are removed when the store is opened again.
///
/// # Examples
///
/// ```
/// use actinic_gcs::store::{Batch, Column, RocksOptions, RocksStore, Store, StoreIdentity};
///
/// let folder = tempfile::tempdir()?;
/// let identity = StoreIdentity { cluster: 7, shard: 0, replica: 1 };
/// let mut store = RocksStore::open(folder.path(), identity, RocksOptions::default())?;
/// let mut batch = Batch::new();
/// batch.put(Column::Jobs, &b"key"[..], &b"value"[..]);
/// store.apply(batch)?;
/// store.sync()?;
/// assert_eq!(store.get(Column::Jobs, b"key")?.as_deref(), Some(&b"value"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct RocksStore {
    db: Db,
    path: PathBuf,
    options: RocksOptions,
    cache: Cache,
    families: Families,
    /// Whether a batch was applied since the last sync.
    dirty: bool,
    /// The error of the write that failed.
    failed: Option<io::ErrorKind>,
}

impl RocksStore {
    /// Opens the store in the folder `path`, or creates a store with `identity` if the folder is missing or empty.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] with the reason: the store is open in another process, has another identity or a newer format, is
    /// damaged, or its folder cannot be used.
    pub fn open(path: &Path, identity: StoreIdentity, options: RocksOptions) -> Result<Self, StoreError> {
        open::open(path, identity, options).map_err(|reason| StoreError::Unusable { path: path.to_owned(), reason })
    }

    /// The identity of the store in the folder `path`. This changes no file.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if the folder has no store, or if the store is damaged or has a newer format.
    pub fn identity_of(path: &Path) -> Result<StoreIdentity, StoreError> {
        open::identity_of(path).map_err(|reason| StoreError::Unusable { path: path.to_owned(), reason })
    }

    /// The size of the store's files in bytes, without the files that only a [view](Store::view) needs.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let Ok(entries) = fs::read_dir(&self.path) else { return 0 };
        let mut bytes = 0;
        // A file that vanishes meanwhile was obsolete.
        for entry in entries.flatten() {
            if let Ok(metadata) = entry.metadata()
                && metadata.is_file()
            {
                bytes += metadata.len();
            }
        }
        bytes
    }

    /// The size of the store's buffers and caches in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let mut bytes = 0;
        for property in [properties::SIZE_ALL_MEM_TABLES, properties::ESTIMATE_TABLE_READERS_MEM] {
            for family in self.handles() {
                if let Ok(Some(family_bytes)) = self.db.property_int_value_cf(family, property) {
                    bytes += family_bytes;
                }
            }
        }
        bytes + self.cache.get_usage() as u64
    }

    /// Removes deleted and replaced rows from the disk, and waits until that is done. This takes long for a large store.
    ///
    /// RocksDB removes such rows by itself over time. This method is for tests, and to free space at once.
    ///
    /// # Errors
    /// [`StoreError`] if the device failed or is full.
    pub fn reclaim(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        let handles: Vec<_> = self.handles().collect();
        let flushed = self.db.flush_cfs_opt(&handles, &FlushOptions::default());
        let mut compaction = CompactOptions::default();
        compaction.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        for family in handles {
            self.db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &compaction);
        }
        let done = flushed.and_then(|()| self.db.wait_for_compact(&WaitForCompactOptions::default()));
        self.note(Column::Meta, done)
    }

    /// Every column family in use.
    fn handles(&self) -> impl Iterator<Item = &ColumnFamily> {
        let default = self.db.cf_handle(rocksdb::DEFAULT_COLUMN_FAMILY_NAME);
        let column_families = Column::ALL.iter().map(|column| self.family(*column));
        std::iter::once(default).chain(column_families).flatten()
    }

    /// The current family of `column`. If there is none, the column is empty.
    fn family(&self, column: Column) -> Option<&ColumnFamily> {
        self.db.cf_handle(self.families.name(column, self.families.generation()))
    }

    /// Applies `read` to the first `limit` rows with `prefix`, starting at the key `from`.
    fn read_rows<T>(
        &self,
        column: Column,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
        read: impl Fn(&[u8], &[u8]) -> T,
    ) -> Result<Vec<T>, StoreError> {
        let Some(family) = self.family(column) else { return Ok(Vec::new()) };
        let mut options = ReadOptions::default();
        options.set_iterate_range(PrefixRange(prefix));
        let mut cursor = self.db.raw_iterator_cf_opt(family, options);
        let mut rows = Vec::new();
        cursor.seek(prefix.max(from));
        while rows.len() < limit {
            let Some((key, value)) = cursor.item() else { break };
            rows.push(read(key, value));
            cursor.next();
        }
        cursor.status().map_err(|error| failure(column, error))?;
        Ok(rows)
    }

    fn check_usable(&self) -> Result<(), StoreError> {
        match self.failed {
            Some(kind) => Err(refusal(kind)),
            None => Ok(()),
        }
    }

    /// Converts the result of a write, and records a failure. After a failure no further write is accepted.
    fn note<T>(&mut self, column: Column, outcome: Result<T, rocksdb::Error>) -> Result<T, StoreError> {
        let error = match outcome {
            Ok(value) => return Ok(value),
            Err(error) => failure(column, error),
        };
        let kind = match &error {
            StoreError::Io { source, .. } => source.kind(),
            _ => io::ErrorKind::Other,
        };
        self.failed = Some(kind);
        Err(error)
    }

    /// Creates the missing families of `columns`. Creating a family takes a few milliseconds, but happens only once.
    fn make_families(
        &mut self,
        columns: impl Iterator<Item = Column>,
        generation: Generation,
    ) -> Result<(), StoreError> {
        let mut seen_columns = 0_u32; // One bit for each column.
        for column in columns {
            let bit = 1 << (column as u32);
            if seen_columns & bit != 0 {
                continue;
            }
            seen_columns |= bit;
            let name = self.families.name(column, generation);
            if self.db.cf_handle(name).is_none() {
                let made = self.db.create_cf(name, &self.options.family(&self.cache));
                self.note(column, made)?;
            }
        }
        Ok(())
    }

    /// Converts `batch` for RocksDB, with shared columns in `generation`. The families of all puts must exist.
    fn changes(&self, batch: &Batch, generation: Generation) -> WriteBatch {
        let mut changes = WriteBatch::default();
        let families: Vec<_> =
            Column::ALL.iter().map(|column| self.db.cf_handle(self.families.name(*column, generation))).collect();
        for op in batch.ops() {
            // A delete in a family that does not exist has no effect.
            let Some(family) = families[op.column() as usize] else { continue };
            match op {
                Op::Put { key, value, .. } => changes.put_cf(family, key, value),
                Op::Delete { key, .. } => changes.delete_cf(family, key),
            }
        }
        changes
    }

    /// Writes the batch that `changes` builds. A failure is reported for `column`.
    ///
    /// RocksDB delays writes while it cannot write tables fast enough. On a full device, a delayed write would wait for RocksDB's
    /// recovery, and would block that recovery at the same time. So this method disables the delay, and waits and retries instead.
    fn write(&mut self, column: Column, wal: Wal, changes: impl Fn(&Self) -> WriteBatch) -> Result<(), StoreError> {
        let mut options = WriteOptions::default();
        options.set_no_slowdown(true);
        options.disable_wal(wal == Wal::Bypassed);
        loop {
            match self.db.write_opt(changes(self), &options) {
                Err(error) if is_stall(&error) => {
                    let waited = self.wait_for_tables();
                    self.note(column, waited)?;
                }
                written => return self.note(column, written),
            }
        }
    }

    /// Waits for a short time until tables are written.
    fn wait_for_tables(&self) -> Result<(), rocksdb::Error> {
        let mut options = WaitForCompactOptions::default();
        options.set_timeout(STALL_WAIT.as_micros() as u64);
        match self.db.wait_for_compact(&options) {
            Err(error) if error.kind() == ErrorKind::TimedOut => Ok(()),
            Ok(()) => {
                // The tables are written, but RocksDB has not noticed yet.
                thread::sleep(STALL_WAIT);
                Ok(())
            }
            failed => failed,
        }
    }

    /// Applies a batch, with or without the write-ahead log.
    fn apply_any(&mut self, batch: &Batch, wal: Wal) -> Result<(), StoreError> {
        self.check_usable()?;
        let Some(first) = batch.ops().first() else { return Ok(()) };
        let column = first.column();
        let generation = self.families.generation();
        self.make_families(batch.ops().iter().map(Op::column), generation)?;
        if wal == Wal::Used {
            self.dirty = true;
        }
        self.write(column, wal, |store| store.changes(batch, generation))
    }

    /// Drops the families of the other generation, unless they are empty.
    fn drop_staged(&mut self) -> Result<(), StoreError> {
        for column in shared_columns() {
            let name = self.families.name(column, self.families.generation().other());
            let dropped = drop_if_used(&mut self.db, name);
            self.note(column, dropped)?;
        }
        Ok(())
    }

    /// The first half of an installation: makes the stage current, durably. The previous generation becomes the stage.
    fn switch_generations(&mut self, batch: &Batch) -> Result<(), StoreError> {
        let next = self.families.generation().other();
        // Staged rows bypass the write-ahead log, so they must be in tables before they become current.
        let staged = shared_columns().filter_map(|column| self.db.cf_handle(self.families.name(column, next)));
        let flushed = self.db.flush_cfs_opt(&staged.collect::<Vec<_>>(), &FlushOptions::default());
        self.note(Column::Meta, flushed)?;
        self.make_families(batch.ops().iter().map(Op::column), next)?;
        self.write(Column::Raft, Wal::Used, |store| {
            let mut changes = store.changes(batch, next);
            changes.put(GENERATION_KEY, next.encoded());
            changes
        })?;
        let synced = self.db.flush_wal(true);
        self.note(Column::Raft, synced)?;
        self.dirty = false;
        self.families.switch();
        Ok(())
    }
}

impl Store for RocksStore {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Some(family) = self.family(column) else { return Ok(None) };
        let value = self.db.get_pinned_cf(family, key).map_err(|error| failure(column, error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, column: Column, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, StoreError> {
        let row = |key: &[u8], value: &[u8]| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        self.read_rows(column, prefix, from, limit, row)
    }

    fn keys(&self, column: Column, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Bytes>, StoreError> {
        self.read_rows(column, prefix, from, limit, |key, _| Bytes::copy_from_slice(key))
    }

    fn apply(&mut self, batch: Batch) -> Result<(), StoreError> {
        self.apply_any(&batch, Wal::Used)
    }

    fn apply_rebuildable(&mut self, batch: Batch) -> Result<(), StoreError> {
        refuse_log_rows(&batch)?;
        self.apply_any(&batch, Wal::Bypassed)
    }

    fn begin_persist(&mut self) -> Result<(), StoreError> {
        self.start_persisting()
    }

    fn finish_persist(&mut self) -> Result<(), StoreError> {
        self.wait_until_persisted()
    }

    /// With [`Durability::Fsync`], writes a mark after the batches. A damaged batch can be told from a torn write only if data follows
    /// the batch. The mark ensures that data follows the last batch, too.
    fn sync(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        if !self.dirty {
            return Ok(());
        }
        let synced = match self.options.durability {
            Durability::Fsync => {
                self.write(Column::Log, Wal::Used, |_| {
                    let mut mark = WriteBatch::default();
                    mark.put_log_data(SYNC_MARK);
                    mark
                })?;
                self.db.flush_wal(true)
            }
            Durability::Buffered => self.db.flush_wal(false),
            Durability::Memory => Ok(()),
        };
        self.note(Column::Log, synced)?;
        self.dirty = false;
        Ok(())
    }

    fn view(&self) -> Result<Box<dyn View>, StoreError> {
        let view = view::RocksView::of(&self.db, &self.path, self.families.generation())?;
        Ok(Box::new(view))
    }

    fn clear_stage(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        self.drop_staged()
    }

    fn stage(&mut self, rows: &[(Column, Bytes, Bytes)]) -> Result<(), StoreError> {
        self.check_usable()?;
        let Some((first_column, ..)) = rows.first() else { return Ok(()) };
        if let Some((column, ..)) = rows.iter().find(|(column, ..)| !column.is_shared()) {
            return Err(StoreError::Corrupt { column: *column, detail: "it cannot be staged".to_owned() });
        }
        let next = self.families.generation().other();
        self.make_families(rows.iter().map(|(column, ..)| *column), next)?;
        // The stage is lost in a crash, so it needs no log.
        self.write(*first_column, Wal::Bypassed, |store| {
            let mut changes = WriteBatch::default();
            for (column, key, value) in rows {
                let family = store.db.cf_handle(store.families.name(*column, next));
                changes.put_cf(family.expect("invariant: it was just made"), key, value);
            }
            changes
        })
    }

    fn install(&mut self, batch: Batch) -> Result<(), StoreError> {
        self.check_usable()?;
        self.switch_generations(&batch)?;
        // After the switch, the stage contains the replaced state.
        self.drop_staged()
    }
}
