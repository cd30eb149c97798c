//! Creates the table of a class, and adds its new columns.
//!
//! `ALTER TABLE` needs an exclusive lock, and later writes queue behind it while it waits. So it gives up quickly, and is tried again.

use std::time::{Duration, Instant};

use actinic_actors::report::warn;
use tokio_postgres::{error::SqlState, types::Type};

use super::{
    database::{Database, Executor, Failure, TIMEOUT},
    session::BEGIN,
};
use crate::storage::{
    tables::{Dialect, StoredColumn, TableShape},
    StorageError,
};

/// Limits the wait for the lock of a table. The limit is long enough for the running commits to finish.
const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '50ms'";
const PAUSE: Duration = Duration::from_millis(500);
const WARN_AFTER: Duration = Duration::from_secs(2);
const GIVE_UP_AFTER: Duration = Duration::from_secs(300);

const LOCK_SCHEMA: &str = "SELECT pg_advisory_xact_lock(hashtext('actinic schema'))";
const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, NULL), NOT (attnotnull OR atthasdef)
    FROM pg_attribute WHERE attrelid = to_regclass(quote_ident($1)) AND attnum > 0 AND NOT attisdropped";
/// Deletes the `TABLES_MARK` row of every partition. A new table or column is empty, so each partition must fill it.
const FORGET_TABLES: &str = r"DELETE FROM actinic_rows
    WHERE (namespace, partition, key) IN (SELECT namespace, partition, '\x09'::bytea FROM actinic_partitions)";
/// Describes the oldest holder of a lock on the table. It omits the text of the holder's query, which can contain values.
const OLDEST_HOLDER: &str = "SELECT format('the process %s of the user %s holds %s', pid, usename, mode)
    FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE relation = to_regclass(quote_ident($1)) AND granted AND datname = current_database()
    ORDER BY xact_start NULLS FIRST LIMIT 1";

enum Attempted {
    /// The table is ready. The value lists the columns that it had before.
    Prepared(Vec<StoredColumn>),
    /// Another transaction holds a lock on the table. The value describes the holder.
    Locked(String),
}

async fn attempt(database: Database, table: TableShape) -> Result<Attempted, Failure> {
    let client = database.connection().await?;
    let mut existing = Vec::new();
    let columns = client.query_typed(COLUMNS, &[(&table.name, Type::TEXT)]).await?;
    for column in columns {
        let name = column.try_get(0)?;
        let sql_type = column.try_get(1)?;
        let is_optional = column.try_get(2)?;
        existing.push(StoredColumn { name, sql_type, is_optional });
    }
    let definition = table.definition(Dialect::Postgres, &existing)?;
    if !definition.is_empty() {
        let change = format!("{BEGIN}; {LOCK_SCHEMA}; {LOCK_TIMEOUT}; {definition} {FORGET_TABLES}; COMMIT");
        if let Err(error) = client.batch_execute(&change).await {
            if error.code() != Some(&SqlState::LOCK_NOT_AVAILABLE) {
                return Err(error.into());
            }
            client.batch_execute("ROLLBACK").await?;
            let mut holders = client.query_typed(OLDEST_HOLDER, &[(&table.name, Type::TEXT)]).await?;
            client.reuse();
            let holder = holders.pop().and_then(|row| row.try_get(0).ok());
            return Ok(Attempted::Locked(holder.unwrap_or_else(|| "other transactions hold a lock".to_owned())));
        }
    }
    client.reuse();
    Ok(Attempted::Prepared(existing))
}

/// Creates or extends the table, and returns the columns that it had before.
/// If columns must be added, this function blocks while another session uses the table.
pub(super) fn prepare(
    executor: &Executor,
    database: &Database,
    table: &TableShape,
) -> Result<Vec<StoredColumn>, StorageError> {
    let began = Instant::now();
    let mut has_warned = false;
    loop {
        let attempted = executor.run(TIMEOUT, attempt(database.clone(), table.clone()))?;
        let holder = match attempted {
            Attempted::Prepared(existing) => return Ok(existing),
            Attempted::Locked(holder) => holder,
        };
        let obstacle = format!("the new columns of `{}` cannot be added while {holder} on that table", table.name);
        if began.elapsed() > GIVE_UP_AFTER {
            return Err(executor.error(&format!("{obstacle}; end that transaction, and start again").into()));
        }
        if began.elapsed() > WARN_AFTER && !has_warned {
            has_warned = true;
            warn(&format!("{obstacle}; this start waits for up to {} s", GIVE_UP_AFTER.as_secs()));
        }
        std::thread::sleep(PAUSE);
    }
}
