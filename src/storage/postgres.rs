//! PostgreSQL as a [`Storage`]: the tables `actinic_partitions` and `actinic_rows`.
//!
//! A commit locks the rows of its partitions, so a claim waits for it, and later commits see the new epoch. The client has an executor
//! of its own, which must not run within another one. So each connection has a thread.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{mpsc, Arc},
    time::Duration,
};

use parking_lot::Mutex;
use postgres::{types::Type, Client, Config, NoTls};

use super::{Batch, Location, Page, Role, Storage, StorageError};

const READERS: usize = 4;
/// The limit for a new connection, for unacknowledged data, and for a statement.
const TIMEOUT: Duration = Duration::from_secs(10);

const SCHEMA: &str = r#"
    BEGIN;
    SELECT pg_advisory_xact_lock(hashtext('actinic schema'));
    CREATE TABLE IF NOT EXISTS actinic_partitions (
        namespace text COLLATE "C", partition int4, epoch int8 NOT NULL, PRIMARY KEY (namespace, partition));
    CREATE TABLE IF NOT EXISTS actinic_rows (
        namespace text COLLATE "C", partition int4, key bytea, value bytea NOT NULL, PRIMARY KEY (namespace, partition, key));
    COMMIT;"#;

/// Without statistics, as for a new table, the planner would read all rows for each range.
const SESSION: &str = "SET statement_timeout = '10s'; SET idle_in_transaction_session_timeout = '10s';
    SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off; SET jit = off;";

const CLAIM: &str = "INSERT INTO actinic_partitions SELECT $1, id, 1 FROM unnest($2) AS id ORDER BY id
    ON CONFLICT (namespace, partition) DO UPDATE SET epoch = actinic_partitions.epoch + 1 RETURNING partition, epoch";
const LOCK: &str = "SELECT partition, epoch FROM actinic_partitions
    WHERE namespace = $1 AND partition = ANY($2) ORDER BY partition FOR UPDATE";
const DELETE: &str = "DELETE FROM actinic_rows WHERE ctid = ANY(ARRAY(
    SELECT found.ctid FROM unnest($2, $3, $4) AS range(id, low, high), LATERAL (
        SELECT ctid FROM actinic_rows WHERE namespace = $1 AND partition = id AND key >= low AND key < high OFFSET 0) AS found))";
const PUT: &str = "INSERT INTO actinic_rows SELECT $1, * FROM unnest($2, $3, $4)
    ON CONFLICT (namespace, partition, key) DO UPDATE SET value = excluded.value";
const SCAN: &str = "SELECT key, value FROM actinic_rows
    WHERE namespace = $1 AND partition = $2 AND key >= $3 AND key < $4 ORDER BY key LIMIT $5";

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// One connection. It is made again after a failure.
struct Connection {
    config: Config,
    namespace: String,
    /// Set for the connection that holds the advisory lock of the namespace.
    locks_as: Option<Role>,
    client: Option<Client>,
}

type Job = Box<dyn FnOnce(&mut Connection) + Send>;

impl Connection {
    fn connect(&self) -> Result<Client, Failure> {
        let mut client = self.config.connect(NoTls)?;
        client.batch_execute(SESSION)?;
        let Some(role) = self.locks_as else { return Ok(client) };
        // A user without the right to create tables can use existing ones.
        if !client.query_one("SELECT to_regclass('actinic_rows') IS NOT NULL", &[])?.try_get::<_, bool>(0)? {
            client.batch_execute(SCHEMA)?;
        }
        // The wait covers the time in which the server notices the end of the former runtime.
        let lock = if role == Role::Embedded { "pg_advisory_lock" } else { "pg_advisory_lock_shared" };
        client.batch_execute("SET lock_timeout = '2s'")?;
        let query = format!("SELECT {lock}(hashtext('actinic ' || current_schema()), hashtext($1))");
        if let Err(error) = client.execute(&query, &[&self.namespace]) {
            let is_held = error.code() == Some(&postgres::error::SqlState::LOCK_NOT_AVAILABLE);
            return Err(if is_held {
                "another runtime uses it; end that one, or set another `namespace`".into()
            } else {
                error.into()
            });
        }
        client.batch_execute("RESET lock_timeout")?;
        Ok(client)
    }

    /// Runs `query`. If a connection that was idle turns out to be closed, it runs once more on a new one.
    fn run<T>(&mut self, query: impl Fn(&mut Client, &str) -> Result<T, postgres::Error>) -> Result<T, Failure> {
        if let Some(mut client) = self.client.take() {
            if let Ok(result) = query(&mut client, &self.namespace) {
                self.client = Some(client);
                return Ok(result);
            }
        }
        let mut client = self.connect()?;
        let result = query(&mut client, &self.namespace)?;
        self.client = Some(client);
        Ok(result)
    }
}

pub(super) struct Postgres {
    /// The URL without secrets.
    name: String,
    writer: mpsc::Sender<Job>,
    readers: mpsc::Sender<Job>,
}

/// Starts the threads of `count` connections, which end with the result.
fn start(count: usize, connection: impl Fn() -> Connection) -> std::io::Result<mpsc::Sender<Job>> {
    let (sender, jobs) = mpsc::channel::<Job>();
    let jobs = Arc::new(Mutex::new(jobs));
    for _ in 0..count {
        let (jobs, mut connection) = (jobs.clone(), connection());
        std::thread::Builder::new().name("actinic-postgres".into()).spawn(move || {
            let next = || jobs.lock().recv().ok();
            std::iter::from_fn(next).for_each(|job| job(&mut connection));
        })?;
    }
    Ok(sender)
}

impl Postgres {
    pub(super) fn open(location: Location<'_>, name: String) -> Result<Self, StorageError> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            StorageError::new(&name, actinic_actors::error::sentence(error))
        };
        let mut config: Config = location.url.parse().map_err(|error| failed(&error))?;
        config.connect_timeout(TIMEOUT).tcp_user_timeout(TIMEOUT).keepalives_idle(TIMEOUT).application_name("actinic");
        let connection = |locks_as| Connection {
            config: config.clone(),
            namespace: location.namespace.to_owned(),
            locks_as,
            client: None,
        };
        let writer = start(1, || connection(Some(location.role))).map_err(|error| failed(&error))?;
        let readers = start(READERS, || connection(None)).map_err(|error| failed(&error))?;
        let store = Self { name, writer, readers };
        store.ask(&store.writer, |_, _| Ok(()))?;
        Ok(store)
    }

    fn ask<T: Send + 'static>(
        &self,
        connections: &mpsc::Sender<Job>,
        query: impl Fn(&mut Client, &str) -> Result<T, postgres::Error> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (sender, answer) = mpsc::sync_channel(1);
        let _ = connections.send(Box::new(move |connection| drop(sender.send(connection.run(query)))));
        let answer = answer.recv().unwrap_or_else(|error| Err(error.into()));
        answer.map_err(|error| StorageError::new(&self.name, actinic_actors::error::sentence(&*error)))
    }
}

fn epochs(rows: &[postgres::Row]) -> Result<BTreeMap<i32, u64>, postgres::Error> {
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get::<_, i64>(1)? as u64))).collect()
}

impl Storage for Postgres {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        let ids: Vec<i32> = partitions.iter().copied().map(i32::from).collect();
        self.ask(&self.writer, move |client, namespace| {
            let epochs = epochs(&client.query_typed(CLAIM, &[(&namespace, Type::TEXT), (&ids, Type::INT4_ARRAY)])?)?;
            Ok(ids.iter().map(|id| epochs.get(id).copied().unwrap_or_default()).collect())
        })
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let batches = batches.to_vec();
        self.ask(&self.writer, move |client, namespace| {
            let mut transaction = client.transaction()?;
            let ids: Vec<i32> = batches.iter().map(|batch| batch.partition.into()).collect();
            let epochs =
                epochs(&transaction.query_typed(LOCK, &[(&namespace, Type::TEXT), (&ids, Type::INT4_ARRAY)])?)?;
            let is_current = |batch: &&Batch| epochs.get(&batch.partition.into()) == Some(&batch.epoch);
            let current = || batches.iter().filter(is_current);
            let deletes = current()
                .flat_map(|batch| batch.deletes.iter().map(|keys| (batch.partition, (&keys.start, &keys.end))));
            let puts =
                current().flat_map(|batch| batch.puts.iter().map(|(key, value)| (batch.partition, (key, value))));
            for (statement, rows) in [(DELETE, deletes.collect::<Vec<_>>()), (PUT, puts.collect())] {
                let (ids, (one, other)): (Vec<_>, (Vec<_>, Vec<_>)) =
                    rows.into_iter().map(|(id, pair)| (i32::from(id), pair)).unzip();
                if !ids.is_empty() {
                    let (text, ints, bytes) = (Type::TEXT, Type::INT4_ARRAY, Type::BYTEA_ARRAY);
                    transaction.query_typed(
                        statement,
                        &[(&namespace, text), (&ids, ints), (&one, bytes.clone()), (&other, bytes)],
                    )?;
                }
            }
            transaction.commit()?;
            let written: BTreeSet<u16> = current().map(|batch| batch.partition).collect();
            Ok(batches.iter().map(|batch| written.contains(&batch.partition)).collect())
        })
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        let (id, low, high) = (i32::from(partition), keys.start.to_vec(), keys.end.to_vec());
        let len = i64::try_from(limit).unwrap_or(i64::MAX);
        self.ask(&self.readers, move |client, namespace| {
            let rows = client.query_typed(
                SCAN,
                &[
                    (&namespace, Type::TEXT),
                    (&id, Type::INT4),
                    (&low, Type::BYTEA),
                    (&high, Type::BYTEA),
                    (&len, Type::INT8),
                ],
            )?;
            let rows: Vec<_> = rows
                .iter()
                .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
                .collect::<Result<_, postgres::Error>>()?;
            Ok(Page { has_more: rows.len() == limit, rows })
        })
    }
}
