//! Makes the rows that bypass the write-ahead log durable, by writing them to tables.
//!
//! Rebuildable batches and the stage do not use RocksDB's write-ahead log. Two mechanisms ensure that a crash never loses only a
//! part of a batch:
//! - All families are written to tables together (`atomic_flush`).
//! - RocksDB installs a table only after all earlier logs are on the device. When RocksDB replays a log, it skips the families with tables
//!   that are newer than that log.
//!
//! The column of the replica's log is excluded. Its rows are in RocksDB's log, and most of them are deleted before that log is truncated,
//! so few are written twice.
//!
//! Rebuildable rows need no write-ahead log, since they follow from the Raft log. That speeds up writes. In return, a replica applies up to
//! 24 MiB of entries again when it opens.

use std::{thread, time::Duration};

use rocksdb::{properties, ErrorKind, FlushOptions};

use super::{
    super::{Column, StoreError},
    RocksStore,
};

/// The interval at which to check whether the tables are written.
const PERSIST_WAIT: Duration = Duration::from_millis(1);

impl RocksStore {
    /// Starts to write all rows that bypass the write-ahead log to tables.
    pub(super) fn start_persisting(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        // Sync the current log, since RocksDB itself syncs only the logs that it has closed.
        let logged = self.db.flush_wal(true);
        self.note(Column::Log, logged)?;
        loop {
            match self.flush(false) {
                Err(error) if error.kind() == ErrorKind::TryAgain => {
                    let waited = self.wait_for_tables();
                    self.note(Column::Meta, waited)?;
                }
                begun => return self.note(Column::Meta, begun),
            }
        }
    }

    /// Waits until the tables that `start_persisting` has begun are written.
    pub(super) fn wait_until_persisted(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        loop {
            let (has_tables_left, has_failed) = self.flushing();
            if !has_tables_left {
                return Ok(());
            }
            if has_failed {
                // Returns the error, unless RocksDB has recovered.
                let flushed = self.flush(true);
                return self.note(Column::Meta, flushed);
            }
            thread::sleep(PERSIST_WAIT);
        }
    }

    /// Writes all rows in memory to tables. If `waits` is set, returns only when that is done.
    fn flush(&self, waits: bool) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(waits);
        let columns = Column::ALL.iter().filter(|column| **column != Column::Log);
        let families: Vec<_> = columns.filter_map(|column| self.family(*column)).collect();
        self.db.flush_cfs_opt(&families, &options)
    }

    /// Whether tables remain to be written, and whether writing one failed.
    fn flushing(&self) -> (bool, bool) {
        let errors = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        let has_failed = matches!(errors, Ok(Some(1..)));
        let has_tables_left = self.handles().any(|family| {
            let unwritten = self.db.property_int_value_cf(family, properties::NUM_IMMUTABLE_MEM_TABLE);
            matches!(unwritten, Ok(Some(1..)))
        });
        (has_tables_left, has_failed)
    }
}
