//! PostgreSQL as a [`Storage`]: the tables `actinic_partitions` and `actinic_rows`.
//!
//! A commit locks the rows of its partitions. So a claim waits for a running commit, and later commits see the new epoch.
//!
//! Invariant: each transaction is sent whole, without a wait for an answer. So a frozen process holds no lock, and a request takes one
//! round trip.

mod columns;
mod commit;
mod connect;
mod database;
mod lease;
mod refusals;
mod scans;
mod session;
mod settings;
mod tls;

use std::{ops::Range, sync::Arc, time::Duration};

use tokio_postgres::types::Type;

use self::{
    database::{Database, Executor, Failure, TIMEOUT},
    lease::Lease,
    refusals::LockPatience,
    scans::Scans,
    settings::Settings,
};
use super::{
    inbox::{Inbox, INBOX},
    tables::{Refusal, TableShape, Tables},
    Batch, Location, Page, Role, Scan, Storage, StorageError,
};

/// How long a closing store tries to release its lease.
const RELEASE_MAX: Duration = Duration::from_secs(1);

/// `fillfactor` leaves free room in each page. Without that room, nearly every update of a row would first prune its page.
const SCHEMA: &str = r#"
    BEGIN;
    SELECT pg_advisory_xact_lock(hashtext('actinic schema'));
    CREATE TABLE IF NOT EXISTS actinic_partitions (
        namespace text COLLATE "C", partition int4, epoch int8 NOT NULL, PRIMARY KEY (namespace, partition));
    CREATE TABLE IF NOT EXISTS actinic_rows (
        namespace text COLLATE "C", partition int4, key bytea, value bytea NOT NULL, PRIMARY KEY (namespace, partition, key))
        WITH (fillfactor = 80);
    COMMIT;"#;

/// The new epoch exceeds `used`, so that an older copy of the database cannot give this process the same epoch twice.
const CLAIM: &str = "changed AS (
    INSERT INTO actinic_partitions SELECT $1, id, used + 1 FROM lease, unnest($5, $6) AS claim(id, used) ORDER BY id
    ON CONFLICT (namespace, partition) DO UPDATE SET epoch = greatest(actinic_partitions.epoch + 1, excluded.epoch)
    RETURNING partition, epoch)";

pub(super) struct Postgres {
    database: Database,
    lease: Arc<Lease>,
    scans: Arc<Scans>,
    tables: Tables,
    lock_patience: LockPatience,
    executor: Executor,
}

impl Postgres {
    /// Opens the store. `name` is the URL without secrets. The processes with the same `cluster` id share the namespace.
    pub(super) fn open(location: Location<'_>, name: String, cluster: Option<u128>) -> Result<Self, StorageError> {
        let executor = Executor::start(name)?;
        let settings = Settings::parse(location.url, &settings::variable).map_err(|error| executor.error(&error))?;
        let database = Database::new(settings, location.namespace).map_err(|error| executor.error(&error))?;
        let store = Self {
            lease: Arc::new(Lease::new(database.clone(), cluster)),
            scans: Scans::new(database.clone()),
            tables: Tables::default(),
            lock_patience: LockPatience::default(),
            database,
            executor,
        };
        store.executor.run(TIMEOUT, require_tables(store.database.clone(), location.role))?;
        if location.role != Role::Reader {
            store.executor.run(TIMEOUT + lease::DURATION, store.lease.clone().acquire())?;
            store.executor.spawn(store.lease.clone().keep());
        }
        Ok(store)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // If the release fails, the lease expires by itself.
        let _ = self.executor.run(RELEASE_MAX, self.lease.clone().release());
    }
}

/// Creates the tables if they are missing. A reader gets an error instead.
async fn require_tables(database: Database, role: Role) -> Result<(), Failure> {
    let client = database.connection().await?;
    // The check comes first, so that a user without the right to create tables can use existing tables.
    let found = client.query_typed("SELECT 1 WHERE to_regclass('actinic_rows') IS NOT NULL", &[]).await?;
    if found.is_empty() {
        if role == Role::Reader {
            return Err("no service has used this database; check its URL".into());
        }
        client.batch_execute(SCHEMA).await?;
    }
    client.reuse();
    Ok(())
}

async fn claim(lease: Arc<Lease>, partitions: Vec<u16>) -> Result<Vec<u64>, Failure> {
    let mut turn = lease.turn().await;
    let used_epochs = lease.latest_epochs(&partitions);
    let ids: Vec<i32> = partitions.iter().copied().map(i32::from).collect();
    loop {
        let claimed = turn.write(CLAIM, &[(&ids, Type::INT4_ARRAY), (&used_epochs, Type::INT8_ARRAY)], None).await?;
        if let Some(epochs) = claimed {
            lease.on_claimed(&epochs);
            return Ok(partitions.iter().map(|partition| epochs.get(partition).copied().unwrap_or_default()).collect());
        }
        let has_lease = turn.take().await?;
        if !has_lease {
            return Err(super::IN_USE.into());
        }
    }
}

async fn set_in_inbox(database: Database, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), Failure> {
    const SET: &str =
        "WITH deleted AS (DELETE FROM actinic_rows WHERE namespace = $1 AND partition = $2 AND key = $3 AND $4 IS NULL)
        INSERT INTO actinic_rows SELECT $1, $2, $3, $4 WHERE $4 IS NOT NULL
        ON CONFLICT (namespace, partition, key) DO UPDATE SET value = excluded.value";
    let namespace = &*database.namespace;
    let partition = i32::from(INBOX);
    let row: [session::Parameter<'_>; 4] =
        [(&namespace, Type::TEXT), (&partition, Type::INT4), (&key, Type::BYTEA), (&value, Type::BYTEA)];
    database.transact(SET, &row, None).await.map(drop)
}

impl Inbox for Postgres {
    fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StorageError> {
        self.executor.run(TIMEOUT, set_in_inbox(self.database.clone(), key.to_vec(), value.map(<[u8]>::to_vec)))
    }
}

impl Storage for Postgres {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        self.executor.run(TIMEOUT, claim(self.lease.clone(), partitions.to_vec()))
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let outcome = self.commit_with_tables(batches)?;
        outcome.map_err(|refusal| self.executor.error(&refusal.message.into()))
    }

    fn commit_with_tables(&self, batches: &[Batch]) -> Result<Result<Vec<bool>, Refusal>, StorageError> {
        let bytes: usize = batches.iter().flat_map(|batch| &batch.puts).map(|(_, value)| value.len()).sum();
        // The request gets one more second for each MiB of values.
        let mebibytes = bytes as u64 >> 20;
        let limit = TIMEOUT + Duration::from_secs(mebibytes);
        let table_changes = self.tables.changes(&Vec::from_iter(batches));
        let lock_timeout = if table_changes.is_empty() { None } else { Some(self.lock_patience.timeout()) };
        let request = commit::commit(self.lease.clone(), commit::Writes::of(batches), table_changes, lock_timeout);
        let outcome = self.executor.run(limit, request)?;
        if let Err(refusal) = &outcome {
            self.lock_patience.on_refusal(refusal);
        }
        Ok(outcome)
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        let scan = Scan { partition, keys: keys.start.to_vec()..keys.end.to_vec(), limit };
        let mut pages = self.scan_many(&[scan])?;
        Ok(pages.pop().unwrap_or_default())
    }

    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        self.executor.run(TIMEOUT, self.scans.clone().read(scans.to_vec()))
    }

    fn prepare_table(&self, table: &TableShape) -> Result<bool, StorageError> {
        let existing = columns::prepare(&self.executor, &self.database, table)?;
        self.tables.add(table, existing);
        Ok(true)
    }

    fn inbox(&self) -> Option<&dyn Inbox> {
        Some(self)
    }

    fn revocation(&self, partition: u16, epoch: u64) -> Option<StorageError> {
        const REASON: &str = "it was replaced by an older copy, or another runtime has taken the namespace";
        if !self.lease.is_revoked(partition, epoch) {
            return None;
        }
        Some(self.executor.error(&REASON.into()))
    }
}
