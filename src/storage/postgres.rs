//! PostgreSQL as a [`Storage`]: the tables `actinic_partitions` and `actinic_rows`.
//!
//! A commit locks the rows of its partitions, so a claim waits for it, and later commits see the new epoch.

mod database;
mod lease;
mod settings;
mod tls;

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use futures::future::{try_join, try_join3};
use tokio_postgres::{types::Type, Client, Row};

use self::{
    database::{Database, Executor, Failure, BEGIN, TIMEOUT},
    lease::Lease,
    settings::Settings,
};
use super::{Batch, Location, Page, Role, Storage, StorageError};

/// The replicas of a service share a namespace like the processes of a cluster with this id.
pub(super) const REPLICAS: u128 = 1;

/// The time in which a store that closes tries to give up its lease.
const RELEASE_MAX: Duration = Duration::from_secs(1);

const SCHEMA: &str = r#"
    BEGIN;
    SELECT pg_advisory_xact_lock(hashtext('actinic schema'));
    CREATE TABLE IF NOT EXISTS actinic_partitions (
        namespace text COLLATE "C", partition int4, epoch int8 NOT NULL, PRIMARY KEY (namespace, partition));
    CREATE TABLE IF NOT EXISTS actinic_rows (
        namespace text COLLATE "C", partition int4, key bytea, value bytea NOT NULL, PRIMARY KEY (namespace, partition, key));
    COMMIT;"#;

/// An older copy of the database must not give this process an epoch for the second time.
const CLAIM: &str =
    "INSERT INTO actinic_partitions SELECT $1, id, used + 1 FROM unnest($2, $3) AS claim(id, used) ORDER BY id
    ON CONFLICT (namespace, partition) DO UPDATE SET epoch = greatest(actinic_partitions.epoch + 1, excluded.epoch)
    RETURNING partition, epoch";
const LOCK: &str = "SELECT partition, epoch FROM actinic_partitions
    WHERE namespace = $1 AND partition = ANY($2) ORDER BY partition FOR UPDATE";
const DELETE: &str = "DELETE FROM actinic_rows WHERE ctid = ANY(ARRAY(
    SELECT found.ctid FROM unnest($2, $3, $4) AS range(id, low, high), LATERAL (
        SELECT ctid FROM actinic_rows WHERE namespace = $1 AND partition = id AND key >= low AND key < high OFFSET 0) AS found))";
const PUT: &str = "INSERT INTO actinic_rows SELECT $1, * FROM unnest($2, $3, $4)
    ON CONFLICT (namespace, partition, key) DO UPDATE SET value = excluded.value";
const SCAN: &str = "SELECT key, value FROM actinic_rows
    WHERE namespace = $1 AND partition = $2 AND key >= $3 AND key < $4 ORDER BY key LIMIT $5";

pub(super) struct Postgres {
    database: Database,
    lease: Arc<Lease>,
    executor: Executor,
}

impl Postgres {
    /// `name` is the URL without secrets. The processes of one `cluster` share the namespace.
    pub(super) fn open(location: Location<'_>, name: String, cluster: Option<u128>) -> Result<Self, StorageError> {
        let executor = Executor::start(name)?;
        let database = Settings::parse(location.url).and_then(|settings| Database::new(settings, location.namespace));
        let database = database.map_err(|error| executor.error(&error))?;
        let store = Self { lease: Arc::new(Lease::new(database.clone(), cluster)), database, executor };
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

fn epochs(rows: &[Row]) -> Result<BTreeMap<u16, u64>, Failure> {
    rows.iter().map(|row| Ok((row.try_get::<_, i32>(0)?.try_into()?, row.try_get::<_, i64>(1)?.try_into()?))).collect()
}

/// The parameters of [`DELETE`] or [`PUT`].
#[derive(Default)]
struct Columns<'a>(Vec<i32>, Vec<&'a [u8]>, Vec<&'a [u8]>);

impl<'a> Columns<'a> {
    fn push(&mut self, partition: u16, one: &'a [u8], other: &'a [u8]) {
        self.0.push(partition.into());
        self.1.push(one);
        self.2.push(other);
    }

    async fn execute(&self, client: &Client, statement: &str, namespace: &str) -> Result<(), tokio_postgres::Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (text, ints, bytes) = (Type::TEXT, Type::INT4_ARRAY, Type::BYTEA_ARRAY);
        client
            .query_typed(statement, &[(&namespace, text), (&self.0, ints), (&self.1, bytes.clone()), (&self.2, bytes)])
            .await
            .map(drop)
    }
}

/// It takes two round trips. The second one begins only with the locks, so an abandoned attempt cannot overtake the next one.
async fn commit(database: Database, lease: Arc<Lease>, batches: Vec<Batch>) -> Result<Vec<bool>, Failure> {
    let (write, namespace) = (lease.write().await?, &*database.namespace);
    let ids: Vec<i32> = batches.iter().map(|batch| batch.partition.into()).collect();
    let lock = async { write.client.query_typed(LOCK, &[(&namespace, Type::TEXT), (&ids, Type::INT4_ARRAY)]).await };
    let Some((serial, locked)) = write.begin(lock).await? else {
        write.revoke();
        return Ok(vec![false; batches.len()]);
    };
    let epochs = epochs(&locked)?;
    let (mut written, mut deletes, mut puts) = (Vec::new(), Columns::default(), Columns::default());
    for batch in &batches {
        let is_current =
            epochs.get(&batch.partition) == Some(&batch.epoch) && !lease.is_revoked(batch.partition, batch.epoch);
        written.push(is_current);
        if is_current {
            batch.deletes.iter().for_each(|keys| deletes.push(batch.partition, &keys.start, &keys.end));
            batch.puts.iter().for_each(|(key, value)| puts.push(batch.partition, key, value));
        }
    }
    let changes =
        try_join(deletes.execute(&write.client, DELETE, namespace), puts.execute(&write.client, PUT, namespace));
    write.commit(serial, changes).await?;
    write.confirm(serial);
    Ok(written)
}

async fn claim(database: Database, lease: Arc<Lease>, partitions: Vec<u16>) -> Result<Vec<u64>, Failure> {
    let (write, serial) = lease.hold().await?.ok_or(super::IN_USE)?;
    let (namespace, used) = (&*database.namespace, lease.latest_epochs(&partitions));
    let ids: Vec<i32> = partitions.iter().copied().map(i32::from).collect();
    // The commit follows the answer, since an abandoned claim must not revoke the next one.
    let claimed = write
        .client
        .query_typed(CLAIM, &[(&namespace, Type::TEXT), (&ids, Type::INT4_ARRAY), (&used, Type::INT8_ARRAY)])
        .await?;
    write.commit(serial, async { Ok(()) }).await?;
    let epochs = epochs(&claimed)?;
    lease.on_claimed(&epochs);
    write.confirm(serial);
    Ok(partitions.iter().map(|partition| epochs.get(partition).copied().unwrap_or_default()).collect())
}

impl Storage for Postgres {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        self.executor.run(TIMEOUT, claim(self.database.clone(), self.lease.clone(), partitions.to_vec()))
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let bytes: usize = batches.iter().flat_map(|batch| &batch.puts).map(|(_, value)| value.len()).sum();
        let limit = TIMEOUT + Duration::from_secs(bytes as u64 >> 20);
        self.executor.run(limit, commit(self.database.clone(), self.lease.clone(), batches.to_vec()))
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        let (id, low, high) = (i32::from(partition), keys.start.to_vec(), keys.end.to_vec());
        let (database, len) = (self.database.clone(), i64::try_from(limit).unwrap_or(i64::MAX));
        self.executor.run(TIMEOUT, async move {
            let (client, namespace) = (database.connection().await?, &*database.namespace);
            let (text, int, bytes) = (Type::TEXT, Type::INT4, Type::BYTEA);
            let scan = async {
                client
                    .query_typed(
                        SCAN,
                        &[(&namespace, text), (&id, int), (&low, bytes.clone()), (&high, bytes), (&len, Type::INT8)],
                    )
                    .await
            };
            let ((), rows, ()) = try_join3(client.batch_execute(BEGIN), scan, client.batch_execute("COMMIT")).await?;
            client.reuse();
            let rows: Vec<_> =
                rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect::<Result<_, Failure>>()?;
            Ok(Page { has_more: rows.len() == limit, rows })
        })
    }

    fn revocation(&self, partition: u16, epoch: u64) -> Option<StorageError> {
        const REASON: &str = "it was replaced by an older copy, or another runtime has taken the namespace";
        self.lease.is_revoked(partition, epoch).then(|| self.executor.error(&REASON.into()))
    }
}
