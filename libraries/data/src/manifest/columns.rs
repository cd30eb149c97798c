//! `TableColumns`: the columns in the files of a table, and those in the names of its folders.

use std::collections::HashMap;

use arrow::datatypes::{DataType, Field, Schema};
use serde::{Deserialize, Serialize};

use crate::types::{plain_type, wider};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Column {
    name: String,
    /// As Arrow prints it.
    #[serde(rename = "type")]
    of: String,
}

impl Column {
    fn new(name: &str, of: &DataType) -> Self {
        Self { name: name.to_owned(), of: of.to_string() }
    }

    /// A type that this version of Arrow cannot parse counts as unknown.
    fn data_type(&self) -> DataType {
        self.of.parse().unwrap_or(DataType::Null)
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableColumns {
    stored: Vec<Column>,
    /// `None` while the table takes any partitions.
    partitions: Option<Vec<Column>>,
}

/// The type in which the name of a folder gives such a value back.
fn partition_type(of: &DataType) -> DataType {
    use DataType::{Boolean, Date32, Int64, Null, Time32, Time64, Timestamp, UInt64, Utf8};
    match plain_type(of) {
        of if of.is_integer() && of != UInt64 => Int64,
        of if of.is_numeric() || matches!(of, Null | Boolean | Date32 | Time32(_) | Time64(_) | Timestamp(..)) => of,
        _ => Utf8,
    }
}

impl TableColumns {
    pub(crate) fn new(stored: &[Field], partitions: Option<&[Field]>) -> Self {
        let of = |fields: &[Field], to: fn(&DataType) -> DataType| -> Vec<Column> {
            fields.iter().map(|field| Column::new(field.name(), &to(field.data_type()))).collect()
        };
        Self { stored: of(stored, plain_type), partitions: partitions.map(|fields| of(fields, partition_type)) }
    }

    /// Of a write with these partitions. Their types stay unknown if the schema lacks them.
    pub(crate) fn of_write(schema: &Schema, keys: &[String]) -> Self {
        let stored = schema.fields().iter().filter(|field| !keys.contains(field.name()));
        let key = |name: &String| {
            schema.field_with_name(name).map_or_else(|_| Field::new(name, DataType::Null, true), Field::clone)
        };
        let stored: Vec<_> = stored.map(|field| Field::clone(field)).collect();
        Self::new(&stored, Some(&keys.iter().map(key).collect::<Vec<_>>()))
    }

    /// Each column with its type, and whether it is a partition.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, DataType, bool)> {
        let stored = self.stored.iter().map(|column| (column, false));
        let all = stored.chain(self.partitions.iter().flatten().map(|column| (column, true)));
        all.map(|(column, is_partition)| (&column.name[..], column.data_type(), is_partition))
    }

    /// Describes the columns that `later` adds or changes. `is_typed`: the files keep their types.
    pub(crate) fn changes(&self, later: &Self, is_typed: bool) -> Vec<String> {
        let earlier: HashMap<_, _> = self.all().map(|(name, of, _)| (name, of)).collect();
        let change = |(name, to, is_partition): (&str, DataType, bool)| match earlier.get(name) {
            None => (is_typed && !is_partition).then(|| format!("`{name}` is new")),
            Some(from) if *from == to || (is_partition && from.is_null()) => None,
            Some(from) => (is_typed || is_partition).then(|| format!("`{name}` turns from {from} into {to}")),
        };
        later.all().filter_map(change).collect()
    }

    pub(crate) fn partition_type(&self, name: &str) -> Option<DataType> {
        let column = self.partitions.iter().flatten().find(|column| column.name == name)?;
        Some(column.data_type()).filter(|of| !of.is_null())
    }

    /// The columns after an append. `is_typed`: the files keep their types, so two without a common one are refused.
    pub(crate) fn with(&self, added: &Self, is_typed: bool) -> Result<Self, String> {
        let names = |columns: &[Column]| columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>();
        let partitions = match (&self.partitions, &added.partitions) {
            (Some(own), Some(added)) if names(own) != names(added) => {
                return Err(format!("its files have the partitions {:?}; give `partition_by` the same", names(own)));
            }
            (Some(own), Some(added)) => Some(widened(own, added, false)?),
            (own, added) => own.clone().or_else(|| added.clone()),
        };
        Ok(Self { stored: widened(&self.stored, &added.stored, is_typed)?, partitions })
    }
}

fn widened(earlier: &[Column], added: &[Column], is_typed: bool) -> Result<Vec<Column>, String> {
    let mut all = earlier.to_vec();
    for column in added {
        let Some(own) = all.iter_mut().find(|own| own.name == column.name) else {
            all.push(column.clone());
            continue;
        };
        match wider(&own.data_type(), &column.data_type()) {
            None if is_typed => {
                let name = &own.name;
                let earlier = &own.of;
                let found = &column.of;
                return Err(format!(
                    "its column `{name}` has the type {earlier}, and not {found}; use `Files::column_type`, or `cast` it"
                ));
            }
            both => own.of = both.unwrap_or(DataType::Utf8).to_string(),
        }
    }
    Ok(all)
}
