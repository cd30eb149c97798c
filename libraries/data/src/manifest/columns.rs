//! `TableColumns`: the columns that are stored in a table's files, and the partition columns that are encoded in its folder names.

use std::collections::HashMap;

use arrow::datatypes::{DataType, Field, Schema};
use serde::{Deserialize, Serialize};

use crate::types::{plain_type, wider};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Column {
    name: String,
    /// The data type, as Arrow prints it.
    #[serde(rename = "type")]
    of: String,
}

impl Column {
    fn new(name: &str, data_type: &DataType) -> Self {
        Self { name: name.to_owned(), of: data_type.to_string() }
    }

    /// A type that this version of Arrow cannot parse counts as unknown.
    fn data_type(&self) -> DataType {
        self.of.parse().unwrap_or(DataType::Null)
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableColumns {
    stored: Vec<Column>,
    /// `None` while the partition columns are not fixed yet. The table then accepts any partition columns.
    partitions: Option<Vec<Column>>,
}

/// The type with which a value of `written_type` is read back from the name of a folder.
fn partition_type(written_type: &DataType) -> DataType {
    use DataType::{Boolean, Date32, Int64, Null, Time32, Time64, Timestamp, UInt64, Utf8};
    match plain_type(written_type) {
        integer if integer.is_integer() && integer != UInt64 => Int64,
        number if number.is_numeric() => number,
        other @ (Null | Boolean | Date32 | Time32(_) | Time64(_) | Timestamp(..)) => other,
        _ => Utf8,
    }
}

/// The columns of these fields. `recorded_type` maps a field's type to the type that is recorded.
fn columns_of(fields: &[Field], recorded_type: fn(&DataType) -> DataType) -> Vec<Column> {
    fields.iter().map(|field| Column::new(field.name(), &recorded_type(field.data_type()))).collect()
}

fn names(columns: &[Column]) -> Vec<String> {
    columns.iter().map(|column| column.name.clone()).collect()
}

impl TableColumns {
    pub(crate) fn new(stored: &[Field], partitions: Option<&[Field]>) -> Self {
        Self {
            stored: columns_of(stored, plain_type),
            partitions: partitions.map(|fields| columns_of(fields, partition_type)),
        }
    }

    /// The columns of a write that is partitioned by `keys`. The type of a key stays unknown if the schema lacks that key.
    pub(crate) fn of_write(schema: &Schema, keys: &[String]) -> Self {
        let stored = schema.fields().iter().filter(|field| !keys.contains(field.name()));
        let stored: Vec<_> = stored.map(|field| Field::clone(field)).collect();
        let partitions = keys.iter().map(|name| match schema.field_with_name(name) {
            Ok(field) => field.clone(),
            Err(_) => Field::new(name, DataType::Null, true),
        });
        let partitions: Vec<_> = partitions.collect();
        Self::new(&stored, Some(&partitions))
    }

    /// Each column with its type, and whether it is a partition.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, DataType, bool)> {
        let stored = self.stored.iter().map(|column| (column, false));
        let partitions = self.partitions.iter().flatten().map(|column| (column, true));
        stored.chain(partitions).map(|(column, is_partition)| (column.name.as_str(), column.data_type(), is_partition))
    }

    /// `None` if this version of Arrow cannot parse a type.
    pub(crate) fn fields(&self, with_partitions: bool) -> Option<Vec<Field>> {
        let columns = self.stored.iter().chain(self.partitions.iter().flatten().filter(|_| with_partitions));
        columns.map(|column| Some(Field::new(&column.name, column.of.parse().ok()?, true))).collect()
    }

    /// Describes the columns that `later` adds or changes. `is_typed` says that the file format stores the types.
    pub(crate) fn changes(&self, later: &Self, is_typed: bool) -> Vec<String> {
        let earlier: HashMap<_, _> = self.all().map(|(name, data_type, _)| (name, data_type)).collect();
        let mut changes = Vec::new();
        for (name, to, is_partition) in later.all() {
            let Some(from) = earlier.get(name) else {
                if is_typed && !is_partition {
                    changes.push(format!("`{name}` is new"));
                }
                continue;
            };
            let had_type = if is_partition { !from.is_null() } else { is_typed };
            if had_type && *from != to {
                changes.push(format!("`{name}` turns from {from} into {to}"));
            }
        }
        changes
    }

    pub(crate) fn partition_type(&self, name: &str) -> Option<DataType> {
        let column = self.partitions.iter().flatten().find(|column| column.name == name)?;
        let data_type = column.data_type();
        if data_type.is_null() {
            None
        } else {
            Some(data_type)
        }
    }

    /// The columns after an append. If the file format stores the types (`is_typed`), it is an error if a column has no common type.
    pub(crate) fn with(&self, added: &Self, is_typed: bool) -> Result<Self, String> {
        let partitions = match (&self.partitions, &added.partitions) {
            (Some(earlier), Some(added)) if names(earlier) != names(added) => {
                return Err(format!(
                    "its files have the partitions {:?}; give `partition_by` the same",
                    names(earlier)
                ));
            }
            (Some(earlier), Some(added)) => {
                let must_fit = false;
                let both = widened(earlier, added, must_fit)?;
                Some(both)
            }
            (Some(earlier), None) => Some(earlier.clone()),
            (None, added) => added.clone(),
        };
        let stored = widened(&self.stored, &added.stored, is_typed)?;
        Ok(Self { stored, partitions })
    }
}

/// Unites the columns by name. A column without a common type is an error with `must_fit`, and otherwise becomes text.
fn widened(earlier: &[Column], added: &[Column], must_fit: bool) -> Result<Vec<Column>, String> {
    let mut columns = earlier.to_vec();
    for column in added {
        let Some(known) = columns.iter_mut().find(|known| known.name == column.name) else {
            columns.push(column.clone());
            continue;
        };
        match wider(&known.data_type(), &column.data_type()) {
            Some(both) => known.of = both.to_string(),
            None if must_fit => {
                let name = &known.name;
                let earlier = &known.of;
                let found = &column.of;
                return Err(format!(
                    "its column `{name}` has the type {earlier}, and not {found}; give that type to `Files::column_type`, or `cast` a computed column"
                ));
            }
            None => known.of = DataType::Utf8.to_string(),
        }
    }
    Ok(columns)
}
