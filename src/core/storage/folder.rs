//! A local folder as a [`Storage`]: one SQLite database for each namespace, in WAL mode, synced at each commit.
//!
//! SQLite lets the processes of a cluster on one machine share the folder, and compiles much faster than RocksDB.
//! This module must compile with each version of rusqlite that the manifest allows: `scripts/publishable.sh sqlite_range` checks it.

mod checkpoints;

use std::{
    fs::{self, File, TryLockError},
    io::Write,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;
use rusqlite::{params, Connection, ErrorCode, OpenFlags, Row, TransactionBehavior};

use self::checkpoints::Checkpoints;
use super::{
    inbox::{Inbox, INBOX},
    tables::{self, Dialect, Refusal, RefusalCause, StoredColumn, TableShape, Tables},
    Batch, Location, Page, Role, Storage, StorageError,
};
use actinic_actors::file_lock::FileLock;
use actinic_actors::{
    entities::core::rows::TABLES_MARK,
    runtime::{blocking::deadline_after, shutdown::wait_until},
};

/// The longest wait for the write lock, which other processes of a cluster may hold.
const BUSY_MAX: Duration = Duration::from_secs(10);
/// The longest wait for the end of another cluster that uses the folder.
const ENDING_MAX: Duration = Duration::from_secs(3);
/// The number of connections for reads.
const READERS_MAX: usize = 8;
/// The size after which a page of a scan ends.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// The version of the SQL schema. The contents of the rows are versioned separately.
const FORMAT: u32 = 1;

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS partitions (id INTEGER PRIMARY KEY, epoch INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS rows (
        partition INTEGER NOT NULL, key BLOB NOT NULL, value BLOB NOT NULL, PRIMARY KEY (partition, key)
    ) WITHOUT ROWID;";

/// The settings of the connection that writes: a sync at each commit, and a cache of 64 MiB.
const WRITER_PRAGMAS: &str = "PRAGMA synchronous = FULL; PRAGMA cache_size = -65536;";

pub(super) struct Folder {
    database: PathBuf,
    namespace: String,
    tables: Tables,
    /// The connections for reads. Each is opened at its first use.
    readers: [Mutex<Option<Connection>>; READERS_MAX],
    writer: Mutex<Connection>,
    checkpoints: Checkpoints,
    /// The lock of the namespace, held while the store is open. An embedded runtime holds it exclusively.
    _lock: FileLock,
}

fn failed(database: &Path, error: impl std::fmt::Display) -> StorageError {
    StorageError::new(database.display(), error)
}

/// The namespace as part of a file name.
fn file_name(namespace: &str) -> String {
    let mut name = String::new();
    for byte in namespace.bytes() {
        let is_plain = byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
        if is_plain {
            name.push(char::from(byte));
        } else {
            name += &format!("%{byte:02x}");
        }
    }
    name
}

/// Creates the folder, accessible only to this user. Fails if another user can place files in an existing folder.
fn create_folder(folder: &Path) -> std::io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(folder)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let found = fs::metadata(folder)?;
        let is_world_writable = found.mode() & 0o002 != 0;
        let trusted_owners = [0, rustix::process::geteuid().as_raw()];
        if is_world_writable || !trusted_owners.contains(&found.uid()) {
            return Err(std::io::Error::other(
                "other users can write to the folder; use one of your own, with mode 700",
            ));
        }
    }
    Ok(())
}

/// Opens a file. A new file is accessible only to this user. SQLite gives its other files the mode of the database file.
fn private_file(path: &Path) -> std::io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create(true).append(true).open(path)
}

fn connect(database: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(database, flags)?;
    connection.busy_timeout(BUSY_MAX)?;
    Ok(connection)
}

/// Reads an epoch as `i64`, since some versions of rusqlite convert a `u64` only with a feature that other versions lack.
fn epoch(row: &Row<'_>) -> rusqlite::Result<u64> {
    let stored: i64 = row.get(0)?;
    u64::try_from(stored).map_err(|_| rusqlite::Error::IntegralValueOutOfRange(0, stored))
}

/// Takes the shared lock, unless processes of another cluster hold it. The file `.cluster` has the id of the cluster that uses `database`.
fn share(lock: &FileLock, database: &Path, cluster: u128) -> Result<(), TryLockError> {
    let path = database.with_extension("cluster");
    let mut id_file = private_file(&path).map(FileLock::from).map_err(TryLockError::Error)?;
    id_file.lock().map_err(TryLockError::Error)?;
    let own_id = format!("{cluster:032x}");
    let stored_id = fs::read_to_string(&path).map_err(TryLockError::Error)?;
    if stored_id != own_id {
        // The exclusive lock only tests for other holders. `try_lock_shared` below replaces it.
        lock.try_lock()?;
        id_file.set_len(0).map_err(TryLockError::Error)?;
        id_file.write_all(own_id.as_bytes()).map_err(TryLockError::Error)?;
    }
    lock.try_lock_shared()
}

/// Creates the tables under a lock of the file `.cluster`, so that processes take turns.
/// If two processes switched a database to WAL at once, one would fail without waiting.
fn create_tables(writer: &Connection, database: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let file = private_file(&database.with_extension("cluster"))?;
    let turn = FileLock::from(file);
    turn.lock()?;
    writer.execute_batch(&format!("{SCHEMA} PRAGMA user_version = {FORMAT};"))?;
    Ok(())
}

impl Folder {
    /// Opens the database of the namespace. The processes with the same `cluster` id share the namespace.
    pub(super) fn open(location: Location<'_>, cluster: Option<u128>) -> Result<Self, StorageError> {
        let folder = match location.url.strip_prefix("folder:") {
            Some(path) if !path.is_empty() => Path::new(path),
            _ => return Err(StorageError::new(location.url, "name a folder, as in `folder:data`")),
        };
        let database = folder.join(format!("{}.sqlite", file_name(location.namespace)));
        let failed = |error: &dyn std::fmt::Display| failed(&database, error);
        if location.role == Role::Host && !database.exists() {
            return Err(failed(&"this machine does not have the driver's folder; use `control-store` or PostgreSQL"));
        }
        if location.role == Role::Reader && !database.exists() {
            return Err(failed(&"it does not exist; check the folder and the namespace"));
        }
        let is_new_default = folder.ends_with(super::DEFAULT_FOLDER) && !folder.exists();
        create_folder(folder).map_err(|error| failed(&error))?;
        if is_new_default {
            eprintln!("actinic: durable state is stored in the new folder {}", folder.display());
        }
        let lock =
            private_file(&database.with_extension("lock")).map(FileLock::from).map_err(|error| failed(&error))?;
        let try_lock = || match location.role {
            Role::Embedded => lock.try_lock(),
            Role::Reader => Ok(()),
            Role::Driver | Role::Host => share(&lock, &database, cluster.unwrap_or_default()),
        };
        // The workers of a cluster that has just ended may still hold the lock.
        let patience = if location.role == Role::Driver { ENDING_MAX } else { Duration::ZERO };
        // Each check of the wait tries to take the lock. One more attempt then gives the outcome; a holder can take its lock again.
        wait_until(deadline_after(patience), || !matches!(try_lock(), Err(TryLockError::WouldBlock)));
        match try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(failed(&super::IN_USE));
            }
            Err(TryLockError::Error(error)) => return Err(failed(&error)),
        }
        // Closing a file releases all POSIX locks that the process holds on it, so only SQLite may open an existing database.
        if !database.exists() {
            private_file(&database).map_err(|error| failed(&error))?;
        }
        let writer = connect(&database).map_err(|error| failed(&error))?;
        let checkpoints =
            Checkpoints::for_version(rusqlite::version_number(), &database).map_err(|error| failed(&error))?;
        checkpoints.configure(&writer).map_err(|error| failed(&error))?;
        let format =
            writer.pragma_query_value(None, "user_version", |row| row.get(0)).map_err(|error| failed(&error))?;
        match format {
            0 => create_tables(&writer, &database).map_err(|error| failed(&error))?,
            FORMAT => {}
            other => {
                return Err(failed(&format!(
                    "it has format {other}, and this build reads format {FORMAT}; upgrade actinic"
                )))
            }
        }
        writer.execute_batch(WRITER_PRAGMAS).map_err(|error| failed(&error))?;
        Ok(Self {
            database,
            namespace: location.namespace.to_owned(),
            tables: Tables::default(),
            readers: Default::default(),
            writer: Mutex::new(writer),
            checkpoints,
            _lock: lock,
        })
    }

    fn write<T>(&self, change: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
        let mut writer = self.writer.lock();
        let transaction = writer.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let result = change(&transaction)?;
        transaction.commit()?;
        // The commit is durable even if the checkpoint fails, and the next commit tries the checkpoint again.
        if let Err(error) = self.checkpoints.after_commit(&mut writer) {
            tracing::warn!(database = %self.database.display(), %error, "a checkpoint of SQLite has failed");
        }
        Ok(result)
    }

    fn write_batches(&self, batches: &[Batch]) -> rusqlite::Result<Result<Vec<bool>, Refusal>> {
        let mut can_blame_a_row = false;
        let written = self.write(|database| {
            let mut check = database.prepare_cached("SELECT 1 FROM partitions WHERE id = ? AND epoch = ?")?;
            let mut delete =
                database.prepare_cached("DELETE FROM rows WHERE partition = ? AND key >= ? AND key < ?")?;
            let mut put = database
                .prepare_cached("INSERT INTO rows VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET value = excluded.value")?;
            let mut written = Vec::with_capacity(batches.len());
            let mut current_batches = Vec::new();
            for batch in batches {
                let has_current_epoch = check.exists(params![batch.partition, batch.epoch.cast_signed()])?;
                written.push(has_current_epoch);
                if !has_current_epoch {
                    continue;
                }
                for keys in &batch.deletes {
                    delete.execute(params![batch.partition, keys.start, keys.end])?;
                }
                for (key, value) in batch.puts.iter().filter(|put| !tables::is_change(put)) {
                    put.execute(params![batch.partition, key, value])?;
                }
                current_batches.push(batch);
            }
            for (table, action, rows) in self.tables.changes(&current_batches) {
                let statement = table.statement(Dialect::Sqlite, action, "json_each(?2) WHERE true");
                // The flag stays set after a success, since a deferred constraint fails only at the commit.
                can_blame_a_row = true;
                let changed =
                    database.prepare_cached(&statement).and_then(|mut cached| cached.execute([&self.namespace, &rows]));
                if let Err(error) = changed {
                    // If the statement cannot even be prepared, a table or column was dropped. No row is at fault then.
                    can_blame_a_row = database.prepare(&statement).is_ok();
                    return Err(error);
                }
            }
            Ok(written)
        });
        match written {
            Ok(written) => Ok(Ok(written)),
            Err(error) if can_blame_a_row && is_caused_by_row(&error) => {
                Ok(Err(Refusal { cause: RefusalCause::Row, message: error.to_string() }))
            }
            Err(error) => Err(error),
        }
    }

    fn read_page(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> rusqlite::Result<Page> {
        let mut slot = match self.readers.iter().find_map(Mutex::try_lock) {
            Some(idle) => idle,
            None => self.readers[usize::from(partition) % READERS_MAX].lock(),
        };
        let reader = match slot.take() {
            Some(reader) => reader,
            None => connect(&self.database)?,
        };
        let mut page = Page::default();
        let mut bytes = 0;
        {
            let mut select = reader.prepare_cached(
                "SELECT key, value FROM rows WHERE partition = ? AND key >= ? AND key < ? ORDER BY key",
            )?;
            let mut rows = select.query(params![partition, keys.start, keys.end])?;
            while let Some(row) = rows.next()? {
                let is_full = page.rows.len() >= limit || bytes > PAGE_BYTES_MAX;
                if is_full {
                    page.has_more = true;
                    break;
                }
                let key: Vec<u8> = row.get(0)?;
                let value: Vec<u8> = row.get(1)?;
                bytes += value.len();
                page.rows.push((key, value));
            }
        }
        *slot = Some(reader);
        Ok(page)
    }
}

/// Whether a row has caused the error.
/// `Unknown` counts, since it is the code of a function that fails in an index or a trigger, for example on malformed JSON.
fn is_caused_by_row(error: &rusqlite::Error) -> bool {
    use ErrorCode::{ConstraintViolation, TooBig, TypeMismatch, Unknown};
    matches!(error.sqlite_error_code(), Some(ConstraintViolation | TooBig | TypeMismatch | Unknown))
}

impl Inbox for Folder {
    fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StorageError> {
        let written = self.write(|database| match value {
            Some(value) => database.execute("INSERT OR REPLACE INTO rows VALUES (?, ?, ?)", params![INBOX, key, value]),
            None => database.execute("DELETE FROM rows WHERE partition = ? AND key = ?", params![INBOX, key]),
        });
        written.map(drop).map_err(|error| failed(&self.database, error))
    }
}

impl Storage for Folder {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        self.write(|database| {
            let mut claim = database.prepare_cached(
                "INSERT INTO partitions VALUES (?, 1) ON CONFLICT DO UPDATE SET epoch = epoch + 1 RETURNING epoch",
            )?;
            partitions.iter().map(|partition| claim.query_row([partition], epoch)).collect()
        })
        .map_err(|error| failed(&self.database, error))
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let outcome = self.commit_with_tables(batches)?;
        outcome.map_err(|refusal| failed(&self.database, refusal.message))
    }

    fn commit_with_tables(&self, batches: &[Batch]) -> Result<Result<Vec<bool>, Refusal>, StorageError> {
        self.write_batches(batches).map_err(|error| failed(&self.database, error))
    }

    fn inbox(&self) -> Option<&dyn Inbox> {
        Some(self)
    }

    fn prepare_table(&self, table: &TableShape) -> Result<bool, StorageError> {
        let prepared = self.write(|database| {
            let mut columns = database
                .prepare(r#"SELECT name, type, NOT "notnull" AND dflt_value IS NULL FROM pragma_table_info(?)"#)?;
            let rows = columns.query_map([table.name], |row| {
                Ok(StoredColumn { name: row.get(0)?, sql_type: row.get(1)?, is_optional: row.get(2)? })
            })?;
            let existing: Vec<_> = rows.collect::<Result<_, _>>()?;
            let sql = match table.definition(Dialect::Sqlite, &existing) {
                Ok(sql) => sql,
                Err(mismatch) => return Ok(Err(mismatch)),
            };
            if !sql.is_empty() {
                database.execute_batch(&sql)?;
                database.execute(
                    "DELETE FROM rows WHERE partition IN (SELECT id FROM partitions) AND key = ?",
                    [TABLES_MARK],
                )?;
            }
            Ok(Ok(existing))
        });
        let prepared = prepared.map_err(|error| failed(&self.database, error))?;
        let existing = prepared.map_err(|mismatch| failed(&self.database, mismatch))?;
        self.tables.add(table, existing);
        Ok(true)
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        self.read_page(partition, keys, limit).map_err(|error| failed(&self.database, error))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Barrier, thread};

    use super::*;

    #[test]
    fn replicas_that_start_at_once_all_open_a_new_database() {
        const REPLICAS: usize = 4;
        for _ in 0..100 {
            let folder = tempfile::tempdir().unwrap();
            let url = format!("folder:{}", folder.path().display());
            let barrier = Barrier::new(REPLICAS);
            thread::scope(|scope| {
                for _ in 0..REPLICAS {
                    scope.spawn(|| {
                        let location = Location { url: &url, namespace: "default", role: Role::Driver };
                        barrier.wait();
                        Folder::open(location, Some(1)).unwrap()
                    });
                }
            });
        }
    }
}
