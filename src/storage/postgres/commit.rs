//! A commit to PostgreSQL as one statement. It takes no lock before the server has all its data.

use std::sync::Arc;

use actinic_actors::entities::core::PARTITIONS;
use tokio_postgres::types::Type;

use super::{
    database::Failure,
    lease::{Lease, Parameter},
};
use crate::storage::{
    successor,
    tables::{self, Dialect, RowAction, TableShape},
    Batch,
};

const COMMIT: &str = "changed AS (
        SELECT partition, epoch FROM actinic_partitions
        WHERE namespace = $1 AND partition = ANY($5) AND epoch = $6[array_position($5, partition)] AND EXISTS (SELECT FROM lease)
        ORDER BY partition FOR UPDATE),
    deleted AS (DELETE FROM actinic_rows WHERE ctid = ANY(ARRAY(
        SELECT found.ctid FROM unnest($7, $8, $9) AS range(id, low, high), LATERAL (
            SELECT ctid FROM actinic_rows WHERE namespace = $1 AND partition = id AND key >= low AND key < high OFFSET 0) AS found
        WHERE id = ANY(ARRAY(SELECT partition FROM changed))))),
    put AS (INSERT INTO actinic_rows
        SELECT $1, * FROM unnest($10, $11, $12) AS put(id, key, value) WHERE id = ANY(ARRAY(SELECT partition FROM changed))
        ON CONFLICT (namespace, partition, key) DO UPDATE SET value = excluded.value)";
const FIRST_TABLE_PARAMETER: usize = 13;

/// The classes of SQLSTATE for data, constraints, the size of an index entry, and triggers.
const REFUSALS: [&str; 4] = ["22", "23", "54", "P0"];

/// The deleted ranges or the puts, by column.
#[derive(Default)]
struct Columns(Vec<i32>, Vec<Vec<u8>>, Vec<Vec<u8>>);

impl Columns {
    fn push(&mut self, partition: u16, one: Vec<u8>, other: Vec<u8>) {
        self.0.push(partition.into());
        self.1.push(one);
        self.2.push(other);
    }

    fn parameters(&self) -> [Parameter<'_>; 3] {
        [(&self.0, Type::INT4_ARRAY), (&self.1, Type::BYTEA_ARRAY), (&self.2, Type::BYTEA_ARRAY)]
    }
}

/// One statement cannot change a row twice, so the deleted ranges leave out the keys of the puts.
fn deletes_and_puts(batches: Vec<Batch>) -> [Columns; 2] {
    let [mut deletes, mut puts] = <[Columns; 2]>::default();
    for mut batch in batches {
        batch.puts.retain(|put| !tables::is_change(put));
        batch.puts.sort_unstable();
        for mut keys in batch.deletes {
            let first = batch.puts.partition_point(|(key, _)| *key < keys.start);
            for (key, _) in batch.puts[first..].iter().take_while(|(key, _)| *key < keys.end) {
                deletes.push(batch.partition, std::mem::replace(&mut keys.start, successor(key)), key.clone());
            }
            deletes.push(batch.partition, keys.start, keys.end);
        }
        batch.puts.into_iter().for_each(|(key, value)| puts.push(batch.partition, key, value));
    }
    [deletes, puts]
}

/// The inner error is the refusal of a table.
pub(super) async fn commit(
    lease: Arc<Lease>,
    batches: Vec<Batch>,
    rows: Vec<(TableShape, RowAction, String)>,
) -> Result<Result<Vec<bool>, String>, Failure> {
    let mut turn = lease.turn().await;
    let partitions: Vec<u16> = batches.iter().map(|batch| batch.partition).collect();
    let valid = batches.iter().filter(|batch| !lease.is_revoked(batch.partition, batch.epoch));
    let (ids, epochs): (Vec<_>, Vec<_>) = valid.map(|batch| (i32::from(batch.partition), batch.epoch as i64)).unzip();
    let columns = deletes_and_puts(batches);
    let mut statement = COMMIT.to_owned();
    let mut parameters: Vec<Parameter<'_>> = vec![(&ids, Type::INT4_ARRAY), (&epochs, Type::INT8_ARRAY)];
    parameters.extend(columns.iter().flat_map(Columns::parameters));
    for ((table, action, rows), number) in rows.iter().zip(FIRST_TABLE_PARAMETER..) {
        let current = format!("jsonb_array_elements(${number}::jsonb) WHERE (value->>0)::bigint % {PARTITIONS} = ANY(ARRAY(SELECT partition FROM changed))");
        statement += &format!(", table_{number} AS ({})", table.statement(Dialect::Postgres, *action, &current));
        parameters.push((rows, Type::TEXT));
    }
    match turn.write(&statement, &parameters).await.map(Option::unwrap_or_default) {
        Ok(written) => Ok(Ok(partitions.iter().map(|partition| written.contains_key(partition)).collect())),
        Err(error) => match error.downcast_ref().and_then(tokio_postgres::Error::as_db_error) {
            Some(refusal)
                if !rows.is_empty() && REFUSALS.iter().any(|class| refusal.code().code().starts_with(class)) =>
            {
                Ok(Err(refusal.message().to_owned()))
            }
            _ => Err(error),
        },
    }
}
