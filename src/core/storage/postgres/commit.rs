//! A commit to PostgreSQL as one statement. It takes no lock before the server has all its data.

use std::{sync::Arc, time::Duration};

use actinic_actors::entities::core::PARTITIONS;
use tokio_postgres::types::Type;

use super::{database::Failure, lease::Lease, refusals, session::Parameter};
use crate::storage::{
    successor,
    tables::{self, Dialect, Refusal, RowAction, TableShape},
    Batch, Row,
};

const COMMIT: &str = "changed AS (
        SELECT partition, epoch FROM actinic_partitions
        WHERE namespace = $1 AND partition = ANY($5) AND epoch = $6[array_position($5, partition)] AND EXISTS (SELECT FROM lease)
        ORDER BY partition FOR UPDATE),
    put AS (INSERT INTO actinic_rows
        SELECT $1, * FROM unnest($7, $8, $9) AS put(id, key, value) WHERE id = ANY(ARRAY(SELECT partition FROM changed))
        ON CONFLICT (namespace, partition, key) DO UPDATE SET value = excluded.value)";
/// A commit without deletes omits this clause, since behind a pooler the server plans each commit anew.
const DELETE: &str = ", deleted AS (DELETE FROM actinic_rows WHERE ctid = ANY(ARRAY(
        SELECT found.ctid FROM unnest($10, $11, $12) AS range(id, low, high), LATERAL (
            SELECT ctid FROM actinic_rows WHERE namespace = $1 AND partition = id AND key >= low AND key < high OFFSET 0) AS found
        WHERE id = ANY(ARRAY(SELECT partition FROM changed)))))";
/// The number of the first parameter of a commit. The lower numbers are parameters of the lease.
const FIRST_PARAMETER: usize = 5;

/// A list of byte strings. They share one allocation, since another thread frees them.
#[derive(Default)]
struct Column {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Column {
    fn push(&mut self, item: &[u8]) {
        self.bytes.extend_from_slice(item);
        self.ends.push(self.bytes.len());
    }

    fn items(&self) -> Vec<&[u8]> {
        let mut items = Vec::with_capacity(self.ends.len());
        let mut start = 0;
        for &end in &self.ends {
            items.push(&self.bytes[start..end]);
            start = end;
        }
        items
    }
}

/// Puts or deleted ranges, as three parallel columns.
#[derive(Default)]
struct Columns {
    partitions: Vec<i32>,
    /// The keys of puts, or the starts of ranges.
    firsts: Column,
    /// The values of puts, or the ends of ranges.
    seconds: Column,
}

impl Columns {
    fn push(&mut self, partition: u16, first: &[u8], second: &[u8]) {
        self.partitions.push(partition.into());
        self.firsts.push(first);
        self.seconds.push(second);
    }
}

/// The batches of a commit, by column.
#[derive(Default)]
pub(super) struct Writes {
    epochs: Vec<(u16, u64)>,
    puts: Columns,
    deletes: Columns,
}

impl Writes {
    /// One statement cannot change a row twice, so the deleted ranges leave out the keys of the puts.
    pub(super) fn of(batches: &[Batch]) -> Self {
        let mut writes = Self::default();
        let mut puts: Vec<&Row> = Vec::new();
        for batch in batches {
            writes.epochs.push((batch.partition, batch.epoch));
            puts.extend(batch.puts.iter().filter(|put| !tables::is_change(put)));
            puts.sort_unstable();
            for keys in &batch.deletes {
                let mut start = keys.start.clone();
                let first_in_range = puts.partition_point(|(key, _)| *key < start);
                for (key, _) in puts[first_in_range..].iter().take_while(|(key, _)| *key < keys.end) {
                    writes.deletes.push(batch.partition, &start, key);
                    start = successor(key);
                }
                writes.deletes.push(batch.partition, &start, &keys.end);
            }
            for (key, value) in puts.drain(..) {
                writes.puts.push(batch.partition, key, value);
            }
        }
        writes
    }
}

pub(super) async fn commit(
    lease: Arc<Lease>,
    writes: Writes,
    table_changes: Vec<(TableShape, RowAction, String)>,
    lock_timeout: Option<Duration>,
) -> Result<Result<Vec<bool>, Refusal>, Failure> {
    let mut turn = lease.turn().await;
    let valid = writes.epochs.iter().filter(|(partition, epoch)| !lease.is_revoked(*partition, *epoch));
    let (ids, epochs): (Vec<_>, Vec<_>) = valid.map(|&(partition, epoch)| (i32::from(partition), epoch as i64)).unzip();
    let put_ids = &writes.puts.partitions;
    let keys = writes.puts.firsts.items();
    let values = writes.puts.seconds.items();
    let delete_ids = &writes.deletes.partitions;
    let starts = writes.deletes.firsts.items();
    let ends = writes.deletes.seconds.items();
    let mut statement = COMMIT.to_owned();
    let mut parameters: Vec<Parameter<'_>> = vec![
        (&ids, Type::INT4_ARRAY),
        (&epochs, Type::INT8_ARRAY),
        (put_ids, Type::INT4_ARRAY),
        (&keys, Type::BYTEA_ARRAY),
        (&values, Type::BYTEA_ARRAY),
    ];
    if !delete_ids.is_empty() {
        statement += DELETE;
        parameters.push((delete_ids, Type::INT4_ARRAY));
        parameters.push((&starts, Type::BYTEA_ARRAY));
        parameters.push((&ends, Type::BYTEA_ARRAY));
    }
    for (table, action, rows) in &table_changes {
        let number = FIRST_PARAMETER + parameters.len();
        let current = format!("jsonb_array_elements(${number}::jsonb) WHERE (value->>0)::bigint % {PARTITIONS} = ANY(ARRAY(SELECT partition FROM changed))");
        statement += &format!(", table_{number} AS ({})", table.statement(Dialect::Postgres, *action, &current));
        parameters.push((rows, Type::TEXT));
    }
    match turn.write(&statement, &parameters, lock_timeout).await {
        Ok(changed) => {
            // `None` means that the lease is lost, so no batch was written.
            let changed = changed.unwrap_or_default();
            let written = writes.epochs.iter().map(|(partition, _)| changed.contains_key(partition)).collect();
            Ok(Ok(written))
        }
        Err(error) => match error.downcast_ref().and_then(refusals::of) {
            Some(refusal) if !table_changes.is_empty() => Ok(Err(refusal)),
            _ => Err(error),
        },
    }
}
