//! PostgreSQL as a [`Storage`]: the tables `actinic_partitions` and `actinic_rows`.
//!
//! A commit locks the rows of its partitions, so a claim waits for it, and later commits see the new epoch.
//!
//! Invariant: each transaction is sent whole, without a wait for an answer. So a frozen process holds no lock, and a request takes one
//! round trip.

mod commit;
mod connect;
mod database;
mod lease;
mod scans;
mod session;
mod settings;
mod tls;

use std::{ops::Range, sync::Arc, time::Duration};

use tokio_postgres::types::Type;

use self::{
    database::{Database, Executor, Failure, TIMEOUT},
    lease::Lease,
    scans::Scans,
    session::BEGIN,
    settings::Settings,
};
use super::{
    tables::{self, Dialect, TableShape, Tables},
    Batch, Location, Page, Role, Scan, Storage, StorageError,
};

/// The time in which a store that closes tries to give up its lease.
const RELEASE_MAX: Duration = Duration::from_secs(1);

/// Without free room in a page, nearly each update of a row would first prune that page.
const SCHEMA: &str = r#"
    BEGIN;
    SELECT pg_advisory_xact_lock(hashtext('actinic schema'));
    CREATE TABLE IF NOT EXISTS actinic_partitions (
        namespace text COLLATE "C", partition int4, epoch int8 NOT NULL, PRIMARY KEY (namespace, partition));
    CREATE TABLE IF NOT EXISTS actinic_rows (
        namespace text COLLATE "C", partition int4, key bytea, value bytea NOT NULL, PRIMARY KEY (namespace, partition, key))
        WITH (fillfactor = 80);
    COMMIT;"#;

/// An older copy of the database must not give this process an epoch for the second time.
const CLAIM: &str = "changed AS (
    INSERT INTO actinic_partitions SELECT $1, id, used + 1 FROM lease, unnest($5, $6) AS claim(id, used) ORDER BY id
    ON CONFLICT (namespace, partition) DO UPDATE SET epoch = greatest(actinic_partitions.epoch + 1, excluded.epoch)
    RETURNING partition, epoch)";
const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, NULL), NOT (attnotnull OR atthasdef)
    FROM pg_attribute WHERE attrelid = to_regclass(quote_ident($1)) AND attnum > 0 AND NOT attisdropped";
/// A new table or column is empty, so each partition must fill it.
const FORGET_TABLES: &str = r"DELETE FROM actinic_rows
    WHERE (namespace, partition, key) IN (SELECT namespace, partition, '\x09'::bytea FROM actinic_partitions)";

pub(super) struct Postgres {
    database: Database,
    lease: Arc<Lease>,
    scans: Arc<Scans>,
    tables: Tables,
    executor: Executor,
}

impl Postgres {
    /// `name` is the URL without secrets. The processes of one `cluster` share the namespace.
    pub(super) fn open(location: Location<'_>, name: String, cluster: Option<u128>) -> Result<Self, StorageError> {
        let executor = Executor::start(name)?;
        let database = Settings::parse(location.url, &settings::variable)
            .and_then(|settings| Database::new(settings, location.namespace));
        let database = database.map_err(|error| executor.error(&error))?;
        let store = Self {
            lease: Arc::new(Lease::new(database.clone(), cluster)),
            scans: Scans::new(database.clone()),
            tables: Tables::default(),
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
        // After a failure, the lease expires.
        let _ = self.executor.run(RELEASE_MAX, self.lease.clone().release());
    }
}

/// A reader creates none.
async fn require_tables(database: Database, role: Role) -> Result<(), Failure> {
    let client = database.connection().await?;
    // A user without the right to create tables can use existing ones.
    if client.query_typed("SELECT 1 WHERE to_regclass('actinic_rows') IS NOT NULL", &[]).await?.is_empty() {
        if role == Role::Reader {
            return Err("no service has used this database; check its URL".into());
        }
        client.batch_execute(SCHEMA).await?;
    }
    client.reuse();
    Ok(())
}

async fn prepare_table(database: Database, table: TableShape) -> Result<Vec<tables::StoredColumn>, Failure> {
    let client = database.connection().await?;
    let existing = client.query_typed(COLUMNS, &[(&table.name, Type::TEXT)]).await?;
    let existing = existing.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?)));
    let existing: Vec<_> = existing.collect::<Result<_, Failure>>()?;
    let definition = table.definition(Dialect::Postgres, &existing)?;
    if !definition.is_empty() {
        let alone = "SELECT pg_advisory_xact_lock(hashtext('actinic schema'))";
        client.batch_execute(&format!("{BEGIN}; {alone}; {definition} {FORGET_TABLES}; COMMIT")).await?;
    }
    client.reuse();
    Ok(existing)
}

async fn claim(lease: Arc<Lease>, partitions: Vec<u16>) -> Result<Vec<u64>, Failure> {
    let mut turn = lease.turn().await;
    let used = lease.latest_epochs(&partitions);
    let ids: Vec<i32> = partitions.iter().copied().map(i32::from).collect();
    loop {
        if let Some(epochs) = turn.write(CLAIM, &[(&ids, Type::INT4_ARRAY), (&used, Type::INT8_ARRAY)]).await? {
            lease.on_claimed(&epochs);
            return Ok(partitions.iter().map(|partition| epochs.get(partition).copied().unwrap_or_default()).collect());
        }
        turn.take().await?.then_some(()).ok_or(super::IN_USE)?;
    }
}

impl Storage for Postgres {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        self.executor.run(TIMEOUT, claim(self.lease.clone(), partitions.to_vec()))
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let bytes: usize = batches.iter().flat_map(|batch| &batch.puts).map(|(_, value)| value.len()).sum();
        let limit = TIMEOUT + Duration::from_secs(bytes as u64 >> 20);
        tables::commit_unless_refused(batches, &|batches| {
            let rows = self.tables.changes(&Vec::from_iter(batches));
            self.executor.run(limit, commit::commit(self.lease.clone(), commit::Writes::of(batches), rows))
        })
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        Ok(self
            .scan_many(&[Scan { partition, keys: keys.start.to_vec()..keys.end.to_vec(), limit }])?
            .pop()
            .unwrap_or_default())
    }

    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        self.executor.run(TIMEOUT, self.scans.clone().read(scans.to_vec()))
    }

    fn prepare_table(&self, table: &TableShape) -> Result<bool, StorageError> {
        let existing = self.executor.run(TIMEOUT, prepare_table(self.database.clone(), table.clone()))?;
        self.tables.add(table, existing);
        Ok(true)
    }

    fn revocation(&self, partition: u16, epoch: u64) -> Option<StorageError> {
        const REASON: &str = "it was replaced by an older copy, or another runtime has taken the namespace";
        self.lease.is_revoked(partition, epoch).then(|| self.executor.error(&REASON.into()))
    }
}
