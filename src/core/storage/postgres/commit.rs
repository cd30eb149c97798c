//! A commit to PostgreSQL as one statement. It takes no lock before the server has all its data.

use std::{sync::Arc, time::Duration};

use actinic_actors::entities::core::PARTITIONS;
use tokio_postgres::types::Type;

use super::{database::Failure, lease::Lease, refusals, session::Parameter};
use crate::storage::{
    successor,
    tables::{self, Dialect, Refusal, RowAction, TableShape},
    Batch,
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
const FIRST_PARAMETER: usize = 5;

/// Byte strings in one allocation, since another thread frees them.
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
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end]).collect()
    }
}

/// Three parallel columns: partitions, starts and ends for deleted ranges, or partitions, keys and values for puts.
#[derive(Default)]
struct Columns(Vec<i32>, [Column; 2]);

impl Columns {
    fn push(&mut self, partition: u16, first: &[u8], second: &[u8]) {
        let Self(partitions, columns) = self;
        partitions.push(partition.into());
        columns[0].push(first);
        columns[1].push(second);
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
        let mut puts = Vec::<&(Vec<u8>, Vec<u8>)>::new();
        for batch in batches {
            writes.epochs.push((batch.partition, batch.epoch));
            puts.extend(batch.puts.iter().filter(|put| !tables::is_change(put)));
            puts.sort_unstable();
            for keys in &batch.deletes {
                let mut start = keys.start.clone();
                let first = puts.partition_point(|(key, _)| *key < start);
                for (key, _) in puts[first..].iter().take_while(|(key, _)| *key < keys.end) {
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
    rows: Vec<(TableShape, RowAction, String)>,
    lock_timeout: Option<Duration>,
) -> Result<Result<Vec<bool>, Refusal>, Failure> {
    let mut turn = lease.turn().await;
    let valid = writes.epochs.iter().filter(|(partition, epoch)| !lease.is_revoked(*partition, *epoch));
    let (ids, epochs): (Vec<_>, Vec<_>) = valid.map(|&(partition, epoch)| (i32::from(partition), epoch as i64)).unzip();
    let Columns(put_ids, put_columns) = &writes.puts;
    let Columns(delete_ids, delete_columns) = &writes.deletes;
    let [keys, values] = put_columns.each_ref().map(Column::items);
    let [starts, ends] = delete_columns.each_ref().map(Column::items);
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
    for (table, action, rows) in &rows {
        let number = FIRST_PARAMETER + parameters.len();
        let current = format!("jsonb_array_elements(${number}::jsonb) WHERE (value->>0)::bigint % {PARTITIONS} = ANY(ARRAY(SELECT partition FROM changed))");
        statement += &format!(", table_{number} AS ({})", table.statement(Dialect::Postgres, *action, &current));
        parameters.push((rows, Type::TEXT));
    }
    match turn.write(&statement, &parameters, lock_timeout).await {
        Ok(changed) => {
            let changed = changed.unwrap_or_default();
            let written = writes.epochs.iter().map(|(partition, _)| changed.contains_key(partition)).collect();
            Ok(Ok(written))
        }
        Err(error) => match error.downcast_ref().and_then(refusals::of) {
            Some(refusal) if !rows.is_empty() => Ok(Err(refusal)),
            _ => Err(error),
        },
    }
}
