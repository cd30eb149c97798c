//! The [`Store`] trait: an ordered key-value store for the tables, and its implementations in memory and with RocksDB.
//!
//! A batch is applied as a whole or not at all. Keys are ordered as bytes, so a scan returns the same rows in the same order on
//! every store.
//!
//! There are two kinds of batches:
//! - Rows that must not be lost are [applied](Store::apply) and [synced](Store::sync).
//! - Rows that the caller can produce again are [applied as rebuildable](Store::apply_rebuildable). The tables of a replica are such
//!   rows, since they follow from the replica's log. A rebuildable batch is cheap, since the store does not write it to the store's own
//!   log. The caller [persists](Store::begin_persist) the rows from time to time, before it drops the data that they follow from.
//!
//! # Layouts
//!
//! The second layout adds the field `overflow` to an actor's specification, the column of detached actors, and some kinds of writes and
//! replies. An actor of the first layout reads as `OverflowPolicy::Fail`.
//!
//! No row is rewritten, and a store can have rows of both layouts. The first start after an upgrade only raises the value of the key
//! `format`, in one atomic write. If the process is killed during an upgrade, start it again.

mod batch;
mod column;
mod durability;
mod memory;
#[cfg(feature = "rocksdb")]
mod rocks;
#[cfg(any(test, feature = "suite"))]
pub mod suite;

use bytes::Bytes;
use thiserror::Error;

pub use batch::{Batch, Op};
pub use column::Column;
pub use durability::Durability;
pub use memory::MemoryStore;
#[cfg(feature = "rocksdb")]
#[cfg_attr(not(any(test, feature = "suite")), allow(unused_imports))] // only `fuzzing` uses them
pub(crate) use rocks::{damage, Generation};
#[cfg(feature = "rocksdb")]
pub use rocks::{RocksOptions, RocksStore, StoreIdentity};

/// The format of the rows that this build writes, and the newest format that it reads. A copy of the rows should include this number.
///
/// Each row shows its own layout, so the rows of earlier formats are read as they are.
pub const FORMAT: u32 = 2;

/// The remedy for a damaged replica. That replica may have the only copy of its data.
#[doc(hidden)]
pub const DAMAGE_REMEDY: &str =
    "keep its folder; if most replicas still run, add it anew with another folder, and otherwise restore a backup";

pub type Row = (Bytes, Bytes);

/// An ordered key-value store with several columns.
///
/// A store belongs to one shard and is used by one thread at a time. `store::suite` tests the contract in detail.
pub trait Store {
    /// The value of `key`.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read.
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// The first `limit` rows with keys that start with `prefix` and are not less than `from`, ordered by key. An empty prefix means
    /// all keys, and an empty `from` starts at the first key.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read.
    fn scan(&self, column: Column, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, StoreError>;

    /// As [`Store::scan`], without the values.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read.
    fn keys(&self, column: Column, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Bytes>, StoreError> {
        let rows = self.scan(column, prefix, from, limit)?;
        Ok(rows.into_iter().map(|(key, _)| key).collect())
    }

    /// Applies all changes of `batch` in order, or none.
    ///
    /// # Errors
    /// [`StoreError`] if nothing was applied, or if the result is unknown. The store must be opened again then.
    fn apply(&mut self, batch: Batch) -> Result<(), StoreError>;

    /// Makes every batch applied so far durable, except rebuildable ones. Batches after the last `sync` can be lost in a crash, but
    /// only as a whole and from the newest backwards. A store without durability does nothing.
    ///
    /// # Errors
    /// [`StoreError`] if the result is unknown. The store must be opened again then.
    fn sync(&mut self) -> Result<(), StoreError>;

    /// Applies all changes of `batch` in order, or none, for rows that the caller can produce again.
    ///
    /// These batches are cheap because `sync` has no effect on them. A crash can lose the batches since the last
    /// [persist](Store::begin_persist), but only as a whole and from the newest backwards. If a batch survives, all earlier batches of
    /// either kind survive, too.
    ///
    /// A key must always be written by the same kind of batch. The exceptions are the first write of the key and `install`. Rows of
    /// [`Column::Log`] cannot be rebuildable.
    ///
    /// # Errors
    /// As [`Store::apply`].
    fn apply_rebuildable(&mut self, batch: Batch) -> Result<(), StoreError>;

    /// Starts to make all rebuildable batches durable, with everything before them. A store does this in the background if it can.
    /// Persisting takes much longer than a sync, so call this function only once every few MB.
    ///
    /// # Errors
    /// As [`Store::sync`].
    fn begin_persist(&mut self) -> Result<(), StoreError>;

    /// Waits until everything before the last [`Store::begin_persist`] is durable. Returns at once if there was no such call.
    ///
    /// # Errors
    /// As [`Store::sync`].
    fn finish_persist(&mut self) -> Result<(), StoreError>;

    /// A view of the current shared state ([`Column::is_shared`]). Later batches do not change the view.
    ///
    /// # Errors
    /// [`StoreError`] if no view can be created.
    fn view(&self) -> Result<Box<dyn View>, StoreError>;

    /// Removes all rows from the stage: see `stage`.
    ///
    /// # Errors
    /// [`StoreError`] if the store fails.
    fn clear_stage(&mut self) -> Result<(), StoreError>;

    /// Adds rows of shared columns to the stage, which collects the new state for `install`. Readers do not see the stage, and it is lost
    /// when the store is closed.
    ///
    /// # Errors
    /// [`StoreError`] if the device failed or is full, or a column is not shared.
    fn stage(&mut self, rows: &[(Column, Bytes, Bytes)]) -> Result<(), StoreError>;

    /// Replaces the whole shared state by the stage, and applies `batch`, which contains rows of the replica's own columns. Both
    /// happen together or not at all, and are durable on return.
    ///
    /// # Errors
    /// As [`Store::apply`].
    fn install(&mut self, batch: Batch) -> Result<(), StoreError>;
}

impl StoreError {
    /// An error for a row with impossible numbers.
    pub(crate) fn corrupt(column: Column, key: &[u8]) -> Self {
        Self::Corrupt { column, detail: format!("invalid row with key {key:02x?}") }
    }
}

/// Refuses a rebuildable batch that contains rows of the log, since rebuildable rows are produced from the log.
fn refuse_log_rows(batch: &Batch) -> Result<(), StoreError> {
    if batch.ops().iter().any(|op| op.column() == Column::Log) {
        return Err(StoreError::Corrupt {
            column: Column::Log,
            detail: "rows of the log cannot be rebuilt".to_owned(),
        });
    }
    Ok(())
}

/// The last row that was read from a view.
pub type Cursor = (Column, Bytes);

/// The shared state at one point in time.
pub trait View: Send {
    /// The next rows after `after`, or from the first row, ordered by column and key. Rows are added until they have `bytes_max` bytes,
    /// so the result can exceed that size. At least one row is returned, if any is left. A result with fewer than `bytes_max` bytes
    /// is the end of the view.
    ///
    /// # Errors
    /// [`StoreError`] if the view cannot be read.
    fn rows(&self, after: Option<&Cursor>, bytes_max: usize) -> Result<Vec<(Column, Bytes, Bytes)>, StoreError>;
}

/// Why an operation of a store failed. If its store fails, a shard stops; its supervisor opens it again.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The device failed or is full.
    #[error("the store of column {column} failed")]
    Io { column: Column, source: std::io::Error },
    /// The store contains invalid data.
    #[error("the store of column {column} is corrupt: {detail}")]
    Corrupt { column: Column, detail: String },
    /// The store cannot be opened, or not by this program.
    #[error("the store in {path} cannot be opened: {reason}")]
    Unusable { path: std::path::PathBuf, reason: Unusable },
}

impl StoreError {
    /// Whether the device is full, or the user's quota is exhausted. Nothing that was synced is lost. Once there is space, the
    /// store can be opened again.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let source = match self {
            Self::Io { source, .. } => source,
            Self::Unusable { reason: Unusable::Folder(source), .. } => source,
            _ => return false,
        };
        matches!(source.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded)
    }
}

/// Why a store cannot be opened.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Unusable {
    /// Another process has opened the store.
    #[error("another process uses it; end that process, or choose another folder")]
    InUse,
    /// The store belongs to another cluster.
    #[error("it belongs to cluster {found}, not to {expected}; choose another folder")]
    Foreign { found: String, expected: String },
    /// The store belongs to another replica or shard.
    #[error("it holds {found}, not {expected}; choose another folder")]
    OtherReplica { found: String, expected: String },
    /// A newer version of Actinic wrote the store.
    #[error("it has format {found}, and this build reads formats up to {supported}; use a newer version of Actinic")]
    Newer {
        found: u32,
        /// The newest format that this build reads.
        supported: u32,
    },
    /// The folder cannot be created or read.
    #[error("the folder cannot be used: {0}")]
    Folder(#[source] std::io::Error),
    /// The store is damaged.
    #[error("it is damaged: {0}; {DAMAGE_REMEDY}")]
    Damaged(String),
}
