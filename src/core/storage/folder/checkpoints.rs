//! Checkpoints for versions of SQLite with the [WAL-reset bug](https://sqlite.org/wal.html#walresetbug).
//!
//! The other crates of a program can choose such a version. If one connection resets the log while another begins a checkpoint,
//! the checkpoint marks some frames as copied without copying them. The database then loses those frames.
//!
//! Only a writer resets the log, and the faulty code is in the checkpoint. So a checkpoint under SQLite's write lock is safe with any
//! concurrent writer: another host, another build, or an SQL client that adds an index.
//!
//! Invariants:
//! - With such a version, automatic checkpoints are off, since they run after the commit has released the write lock.
//! - The only other checkpoint runs when the last connection closes, and SQLite locks the whole database for it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rusqlite::{Connection, TransactionBehavior};

/// SQLite 3.51.3. The versions 3.44.6 and 3.50.7 also have the fix. They still get the workaround, which does no harm.
const FIRST_FIXED_VERSION: i32 = 3_051_003;
/// A checkpoint follows after 64 MiB of log.
const LOG_PAGES_MAX: u64 = 16_384;
const LOG_BYTES_MAX: u64 = LOG_PAGES_MAX * 4_096;

pub(super) enum Checkpoints {
    Automatic,
    UnderWriteLock { database: PathBuf },
}

impl Checkpoints {
    /// `version` is a number of [`rusqlite::version_number`].
    pub(super) fn for_version(version: i32, database: &Path) -> std::io::Result<Self> {
        if version >= FIRST_FIXED_VERSION {
            return Ok(Self::Automatic);
        }
        // SQLite follows links, and puts the log beside their target.
        let database = database.canonicalize()?;
        Ok(Self::UnderWriteLock { database })
    }

    /// Sets the pragmas for checkpoints on `writer`. Call it before the first write.
    pub(super) fn configure(&self, writer: &Connection) -> rusqlite::Result<()> {
        let pages = match self {
            Self::Automatic => LOG_PAGES_MAX,
            Self::UnderWriteLock { .. } => 0,
        };
        // A reset truncates the log file to this limit, so a larger file means that a checkpoint is due.
        writer.execute_batch(&format!(
            "PRAGMA wal_autocheckpoint = {pages}; PRAGMA journal_size_limit = {LOG_BYTES_MAX};"
        ))
    }

    /// Runs a checkpoint if one is due, unless SQLite runs checkpoints automatically.
    pub(super) fn after_commit(&self, writer: &mut Connection) -> rusqlite::Result<()> {
        let Self::UnderWriteLock { database } = self else { return Ok(()) };
        if log_bytes(database) <= LOG_BYTES_MAX {
            return Ok(());
        }
        // A connection in a transaction cannot run a checkpoint, so a second connection does. The checkpoint mode FULL is no
        // alternative: if the write lock is busy, it continues without the lock.
        let checkpointer = super::connect(database)?;
        let write_lock = writer.transaction_with_behavior(TransactionBehavior::Immediate)?;
        checkpointer.pragma_update(None, "synchronous", "FULL")?;
        checkpointer.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))?;
        write_lock.rollback()
    }
}

fn log_bytes(database: &Path) -> u64 {
    let mut log = database.as_os_str().to_owned();
    log.push("-wal");
    fs::metadata(log).map_or(0, |found| found.len())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const OLD_VERSION: i32 = 3_046_000;
    const MIB: u64 = 1 << 20;

    fn open(database: &Path, version: i32) -> (Connection, Checkpoints) {
        let writer = Connection::open(database).unwrap();
        let checkpoints = Checkpoints::for_version(version, database).unwrap();
        checkpoints.configure(&writer).unwrap();
        writer.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS blobs (value BLOB);").unwrap();
        (writer, checkpoints)
    }

    fn insert(writer: &Connection, bytes: u64) {
        writer.execute_batch(&format!("INSERT INTO blobs VALUES (zeroblob({bytes}))")).unwrap();
    }

    fn has_had_a_checkpoint(database: &Path) -> bool {
        fs::metadata(database).unwrap().len() > MIB
    }

    #[test]
    fn only_a_fixed_sqlite_runs_its_own_checkpoints() {
        for (version, is_fixed) in [(OLD_VERSION, false), (3_051_002, false), (3_051_003, true), (3_055_000, true)] {
            let folder = tempfile::tempdir().unwrap();
            let database = folder.path().join("default.sqlite");
            let (writer, _) = open(&database, version);
            insert(&writer, LOG_BYTES_MAX + MIB);
            assert_eq!(has_had_a_checkpoint(&database), is_fixed, "{version}");
        }
    }

    #[test]
    fn an_old_sqlite_runs_no_checkpoint_beside_a_writer() {
        let folder = tempfile::tempdir().unwrap();
        let database = folder.path().join("default.sqlite");
        let (mut writer, checkpoints) = open(&database, OLD_VERSION);
        writer.busy_timeout(Duration::ZERO).unwrap();
        insert(&writer, LOG_BYTES_MAX + MIB);

        let other = Connection::open(&database).unwrap();
        other.execute_batch("BEGIN IMMEDIATE").unwrap();
        checkpoints.after_commit(&mut writer).unwrap_err();
        assert!(!has_had_a_checkpoint(&database));

        other.execute_batch("COMMIT").unwrap();
        checkpoints.after_commit(&mut writer).unwrap();
        assert!(has_had_a_checkpoint(&database));
    }

    #[test]
    fn the_log_of_an_old_sqlite_stays_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let database = folder.path().join("default.sqlite");
        let mut hosts = [open(&database, OLD_VERSION), open(&database, OLD_VERSION)];
        let mut checkpoints_due = 0;
        for round in 0..20 {
            let (writer, checkpoints) = &mut hosts[round % 2];
            insert(writer, 8 * MIB);
            assert!(log_bytes(&database) < LOG_BYTES_MAX + 9 * MIB);
            if log_bytes(&database) > LOG_BYTES_MAX {
                checkpoints_due += 1;
            }
            checkpoints.after_commit(writer).unwrap();
        }
        assert_eq!(checkpoints_due, 2);
    }
}
