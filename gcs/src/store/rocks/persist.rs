//! Makes the rows that bypass the write-ahead log durable, by writing them to tables.
//!
//! Rebuildable batches and the stage do not use RocksDB's write-ahead log. Two mechanisms ensure that a crash never loses only a
//! part of a batch:
//! - All families are written to tables together (`atomic_flush`).
//! - RocksDB installs a table only after all earlier logs are on the device. When RocksDB replays a log, it skips the families with tables
//!   that are newer than that log.
//!
//! `Column::Log`, the replica's Raft log, is not written to tables here. Its rows are in the write-ahead log, and most of them are deleted
//! before the write-ahead log is truncated. So few of these rows are written twice.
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

/// When a flush returns.
#[derive(PartialEq, Eq)]
enum Returns {
    AtOnce,
    WhenWritten,
}

impl RocksStore {
    /// Starts to write all rows that bypass the write-ahead log to tables.
    pub(super) fn start_persisting(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        // Sync the current log, since RocksDB itself syncs only the logs that it has closed.
        let logged = self.db.flush_wal(true);
        self.note(Column::Log, logged)?;
        loop {
            match self.flush(Returns::AtOnce) {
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
            let has_failed = self.has_background_errors();
            if !self.has_unwritten_tables() {
                return Ok(());
            }
            if has_failed {
                // A flush returns the background error, unless RocksDB has recovered.
                let flushed = self.flush(Returns::WhenWritten);
                return self.note(Column::Meta, flushed);
            }
            thread::sleep(PERSIST_WAIT);
        }
    }

    /// Writes the rows in memory to tables, except those of `Column::Log`.
    fn flush(&self, returns: Returns) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(returns == Returns::WhenWritten);
        let columns = Column::ALL.iter().filter(|column| **column != Column::Log);
        let families: Vec<_> = columns.filter_map(|column| self.family(*column)).collect();
        self.db.flush_cfs_opt(&families, &options)
    }

    fn has_background_errors(&self) -> bool {
        let errors = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        matches!(errors, Ok(Some(1..)))
    }

    fn has_unwritten_tables(&self) -> bool {
        self.handles().any(|family| {
            let unwritten = self.db.property_int_value_cf(family, properties::NUM_IMMUTABLE_MEM_TABLE);
            matches!(unwritten, Ok(Some(1..)))
        })
    }
}
