//! The SQL for the tables of durable classes, in the dialects of SQLite and PostgreSQL.
//!
//! A change of a table is stored among the puts of a [`Batch`], so the same transaction and the same check of the epoch cover it.
//! The values of a change are one bound parameter in JSON. Only validated names appear in the text of a statement.
#![cfg_attr(not(all(feature = "sqlite", feature = "postgres")), allow(dead_code))]

use actinic_actors::entities::core::{rows::Change, PARTITIONS};
use parking_lot::RwLock;
use serde_json::Value;

use super::{Batch, Row};

/// The first byte of the key of a put that changes a table. The name of the table, a zero byte and the key of the row follow.
const CHANGE: u8 = 0xfe;
/// The column with the [`claim`] that has written a row.
const CLAIM: &str = "actinic_claim";
pub(crate) const OWN_COLUMNS: [&str; 3] = ["namespace", "key", CLAIM];

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum SqlType {
    Boolean,
    Integer,
    Real,
    Text,
    Time,
}

/// The name and the columns of a table.
#[derive(Clone, Debug)]
pub struct TableShape {
    pub(crate) name: &'static str,
    pub(crate) columns: Vec<(&'static str, SqlType)>,
    /// The columns that only other builds of the program define. They are known once a store has prepared the table.
    pub(crate) others: Vec<String>,
}

/// A column in the database.
pub(super) struct StoredColumn {
    pub(super) name: String,
    pub(super) sql_type: String,
    /// Whether an insert may leave the column out, which makes it `NULL`.
    pub(super) is_optional: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Sqlite,
    Postgres,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowAction {
    Put,
    /// As `Put`, but also empties the columns of other builds, since this build would leave them outdated.
    Fill,
    Delete,
    /// Changes the key of a row. The first cell of the change has the new key.
    Rename,
    /// Deletes the rows of the partition that an earlier epoch has written.
    Sweep,
}

/// The database has refused a commit because of a constraint, an index, a trigger or a lock that its user has put on a table.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub(crate) cause: RefusalCause,
    /// The error message of the database.
    pub(crate) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalCause {
    /// A constraint, an index or a trigger, which would refuse the same row again.
    Row,
    LockedRow,
    LockedTable,
}

/// A partition and its epoch as one number.
pub(crate) fn claim(partition: u16, epoch: u64) -> u64 {
    epoch * u64::from(PARTITIONS) + u64::from(partition)
}

pub(super) fn is_change((key, _): &Row) -> bool {
    key.first() == Some(&CHANGE)
}

/// The name of the table and the key of the row, if `change` concerns a table.
pub(crate) fn row_of(change: &Change) -> Option<(&str, &str)> {
    let Change::Put(key, _) = change else { return None };
    let table_and_key = key.strip_prefix(&[CHANGE])?;
    let table_and_key = std::str::from_utf8(table_and_key).ok()?;
    table_and_key.split_once('\0')
}

impl SqlType {
    fn name(self, dialect: Dialect) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Integer => "bigint",
            Self::Real => "double precision",
            Self::Text => "text",
            Self::Time if dialect == Dialect::Sqlite => "datetime",
            Self::Time => "timestamp with time zone",
        }
    }

    /// The SQL expression that reads the element at `index` of the JSON array `value`.
    fn read(self, dialect: Dialect, index: usize) -> String {
        match (self, dialect) {
            (Self::Time, Dialect::Sqlite) => {
                format!("strftime('%Y-%m-%d %H:%M:%f', (value->>{index}) / 1000.0, 'unixepoch')")
            }
            (Self::Time, Dialect::Postgres) => format!("to_timestamp((value->>{index})::bigint / 1000.0)"),
            _ => format!("CAST(value->>{index} AS {})", self.name(dialect)),
        }
    }
}

impl TableShape {
    pub(crate) fn change(&self, action: RowAction, claim: u64, key: &str, cells: Vec<Value>) -> Change {
        let claim_and_key = [Value::from(claim), Value::from(key)];
        let row: Value = claim_and_key.into_iter().chain(cells).collect();
        let put_key = [&[CHANGE], self.name.as_bytes(), &[0], key.as_bytes()].concat();
        let put_value = [&[action as u8], row.to_string().as_bytes()].concat();
        Change::Put(put_key, put_value)
    }

    /// The statements that give this shape to a table with the `existing` columns. Empty if the table already has the shape.
    pub(super) fn definition(&self, dialect: Dialect, existing: &[StoredColumn]) -> Result<String, String> {
        let table = self.name;
        let type_of = |column: &str| {
            let stored = existing.iter().find(|stored| stored.name == column)?;
            Some(stored.sql_type.to_lowercase())
        };
        let mut sql = String::new();
        if existing.is_empty() {
            sql += &format!(
                r#"CREATE TABLE IF NOT EXISTS "{table}" (namespace text, key text, {CLAIM} bigint NOT NULL, PRIMARY KEY (key, namespace));"#
            );
        } else if type_of(CLAIM).is_none() {
            return Err(format!("its table `{table}` belongs to another program; give `Table::new` another name"));
        }
        let if_not_exists = if dialect == Dialect::Postgres { "IF NOT EXISTS" } else { "" };
        for (column, sql_type) in &self.columns {
            let wanted = sql_type.name(dialect);
            match type_of(column) {
                None => sql += &format!(r#"ALTER TABLE "{table}" ADD COLUMN {if_not_exists} "{column}" {wanted};"#),
                Some(stored) if stored == wanted => {}
                Some(stored) => {
                    return Err(format!(
                        "the column `{table}.{column}` has the type {stored} instead of {wanted}; give it another name"
                    ))
                }
            }
        }
        Ok(sql)
    }

    /// The statement that applies `action` to `rows`, an SQL `FROM` item with the column `value`. Its first parameter is the namespace.
    pub(super) fn statement(&self, dialect: Dialect, action: RowAction, rows: &str) -> String {
        let Self { name: table, columns, others } = self;
        let namespace = if dialect == Dialect::Sqlite { "?1" } else { "$1" };
        let claim = SqlType::Integer.read(dialect, 0);
        let delete = format!(r#"DELETE FROM "{table}" WHERE namespace = {namespace}"#);
        match action {
            RowAction::Put | RowAction::Fill => {
                let mut names = String::new();
                let mut cells = String::new();
                let mut updates = String::new();
                // The claim and the key precede the cells.
                for ((name, sql_type), index) in columns.iter().zip(2..) {
                    names += &format!(r#", "{name}""#);
                    cells += &format!(", {}", sql_type.read(dialect, index));
                    updates += &format!(r#", "{name}" = excluded."{name}""#);
                }
                if action == RowAction::Fill {
                    for name in others {
                        let escaped = name.replace('"', "\"\"");
                        updates += &format!(r#", "{escaped}" = NULL"#);
                    }
                }
                format!(
                    r#"INSERT INTO "{table}" (namespace, key, {CLAIM}{names}) SELECT {namespace}, value->>1, {claim}{cells} FROM {rows}
                ON CONFLICT (key, namespace) DO UPDATE SET {CLAIM} = excluded.{CLAIM}{updates}"#
                )
            }
            RowAction::Delete => format!("{delete} AND key IN (SELECT value->>1 FROM {rows})"),
            RowAction::Rename => format!(
                r#"UPDATE "{table}" SET key = renamed.actinic_to
                FROM (SELECT value->>1 AS actinic_from, value->>2 AS actinic_to FROM {rows}) AS renamed
                WHERE namespace = {namespace} AND key = renamed.actinic_from"#
            ),
            // A claim modulo `PARTITIONS` is its partition. With `IS TRUE`, PostgreSQL hashes the list instead of planning a join.
            RowAction::Sweep => format!(
                "{delete} AND {CLAIM} NOT IN (SELECT {claim} FROM {rows})
                AND ({CLAIM} % {PARTITIONS} IN (SELECT {claim} % {PARTITIONS} FROM {rows})) IS TRUE"
            ),
        }
    }
}

/// The tables that a store has prepared.
#[derive(Default)]
pub(super) struct Tables(RwLock<Vec<TableShape>>);

impl Tables {
    pub(super) fn add(&self, table: &TableShape, existing: Vec<StoredColumn>) {
        let is_known =
            |name: &str| OWN_COLUMNS.contains(&name) || table.columns.iter().any(|(column, _)| *column == name);
        let mut others = Vec::new();
        for column in existing {
            if column.is_optional && !is_known(&column.name) {
                others.push(column.name);
            }
        }
        let mut tables = self.0.write();
        tables.retain(|known| known.name != table.name);
        tables.push(TableShape { others, ..table.clone() });
    }

    /// The changes within the batches. Each item has a table, an action, and the rows for that action as one JSON array.
    pub(super) fn changes(&self, batches: &[&Batch]) -> Vec<(TableShape, RowAction, String)> {
        let mut changes = Vec::new();
        for table in &*self.0.read() {
            let prefix = [&[CHANGE], table.name.as_bytes(), &[0]].concat();
            for action in [RowAction::Put, RowAction::Fill, RowAction::Delete, RowAction::Rename, RowAction::Sweep] {
                let puts = batches.iter().flat_map(|batch| &batch.puts).filter(|(key, _)| key.starts_with(&prefix));
                let rows: Vec<_> = puts
                    .filter_map(|(_, value)| value.strip_prefix(&[action as u8]))
                    .map(String::from_utf8_lossy)
                    .collect();
                if !rows.is_empty() {
                    changes.push((table.clone(), action, format!("[{}]", rows.join(","))));
                }
            }
        }
        changes
    }
}
