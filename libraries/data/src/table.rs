//! Helpers that access and combine tables by the names of their columns.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::{new_null_array, ArrayRef, RecordBatchOptions, UInt32Array},
    compute::{concat_batches, take_record_batch},
    datatypes::{Field, Schema, SchemaRef},
};

use crate::{
    types::{convert, unpack, used_bytes},
    unite::BlockColumns,
    Error, Result, Table,
};

/// The columns that later steps use. The set can include names of columns that do not exist.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Needed {
    All,
    Only(BTreeSet<String>),
}

impl Needed {
    pub(crate) fn only(names: impl IntoIterator<Item = String>) -> Self {
        Self::Only(names.into_iter().collect())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(name),
        }
    }

    pub(crate) fn and(mut self, more: impl IntoIterator<Item = String>) -> Self {
        if let Self::Only(names) = &mut self {
            names.extend(more);
        }
        self
    }

    pub(crate) fn without(mut self, name: &str) -> Self {
        if let Self::Only(names) = &mut self {
            names.remove(name);
        }
        self
    }
}

/// The position of a column. The error lists the existing columns.
pub(crate) fn index_of(schema: &Schema, name: &str) -> Result<usize> {
    if let Some((at, _)) = schema.fields().find(name) {
        return Ok(at);
    }
    let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    Err(Error::Invalid(format!("there is no column `{name}`; the columns are: {}", names.join(", "))))
}

pub(crate) fn column(table: &Table, name: &str) -> Result<ArrayRef> {
    let at = index_of(table.schema_ref(), name)?;
    Ok(table.column(at).clone())
}

/// Pairs these values with a nullable field of this name.
pub(crate) fn named(name: impl Into<String>, values: ArrayRef) -> (Field, ArrayRef) {
    (Field::new(name, values.data_type().clone(), true), values)
}

/// The columns with their fields. The fields keep their extension types, such as UUID.
pub(crate) fn columns_of(table: &Table) -> Vec<(Field, ArrayRef)> {
    let fields = table.schema_ref().fields().iter().map(|field| Field::clone(field).with_nullable(true));
    fields.zip(table.columns().iter().cloned()).collect()
}

pub(crate) fn with_schema(schema: SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<Table> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(Table::try_new_with_options(schema, columns, &options)?)
}

/// A table of these columns. Their names must be distinct.
pub(crate) fn table_of(columns: Vec<(Field, ArrayRef)>, rows: usize) -> Result<Table> {
    let mut names = BTreeSet::new();
    for (field, _) in &columns {
        let is_new = names.insert(field.name());
        if !is_new {
            let advice = "change one with `rename`, or with `Aggregate::named`";
            return Err(Error::Invalid(format!("two columns would have the name `{}`; {advice}", field.name())));
        }
    }
    let (fields, columns): (Vec<_>, _) = columns.into_iter().unzip();
    with_schema(Arc::new(Schema::new(fields)), columns, rows)
}

pub(crate) fn take_rows(table: &Table, rows: &UInt32Array) -> Result<Table> {
    if table.num_columns() == 0 {
        return table_of(Vec::new(), rows.len());
    }
    Ok(take_record_batch(table, rows)?)
}

/// The table's column for this field, converted to the field's type. A missing column is filled with nulls.
fn conformed_column(table: &Table, field: &Field) -> Result<ArrayRef> {
    let Some(values) = table.column_by_name(field.name()) else {
        return Ok(new_null_array(field.data_type(), table.num_rows()));
    };
    convert(values, field.data_type()).map_err(|error| {
        let reason = match error {
            Error::Invalid(reason) => reason,
            other => other.to_string(),
        };
        Error::Invalid(format!("the column `{}`: {reason}", field.name()))
    })
}

/// The table with the columns of `schema`. Missing columns are filled with nulls.
pub(crate) fn conform(table: &Table, schema: SchemaRef) -> Result<Table> {
    let columns = schema.fields().iter().map(|field| conformed_column(table, field)).collect::<Result<_>>()?;
    with_schema(schema, columns, table.num_rows())
}

/// Concatenates tables. If their columns differ, it [unites](crate::unite) the columns.
pub(crate) fn concat<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Result<Table> {
    let tables: Vec<&Table> = tables.into_iter().collect();
    let schema = match &tables[..] {
        [] => return table_of(Vec::new(), 0),
        [only] => return Ok((*only).clone()),
        [first, ..] => first.schema(),
    };
    if tables.iter().all(|table| *table.schema_ref() == schema) {
        return Ok(concat_batches(&schema, tables)?);
    }
    let united = BlockColumns::of_all(tables.iter().map(|table| BlockColumns::of(table)))?;
    let schema = united.map_or(schema, |columns| columns.schema());
    let with_rows = tables.iter().filter(|table| table.num_rows() > 0);
    let conformed = with_rows.map(|table| conform(table, schema.clone())).collect::<Result<Vec<_>>>()?;
    Ok(concat_batches(&schema, &conformed)?)
}

/// Unpacks and concatenates tables, for steps that regroup rows. Otherwise each piece of a dictionary or view column would keep the values
/// of all rows.
pub(crate) fn concat_unpacked<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Result<Table> {
    let unpacked = tables.into_iter().map(unpack).collect::<Result<Vec<_>>>()?;
    concat(&unpacked)
}

/// The rows in this range. The range is cut at the end of the table.
pub(crate) fn slice(table: &Table, rows: &Range<u64>) -> Table {
    let count = table.num_rows() as u64;
    let start = rows.start.min(count) as usize;
    let end = rows.end.min(count) as usize;
    table.slice(start, end.saturating_sub(start))
}

/// The size of the table after its columns are unpacked. This size is the same in each process.
pub(crate) fn bytes_of(table: &Table) -> u64 {
    let unpacked = unpack(table);
    let plain = unpacked.as_ref().unwrap_or(table);
    plain.columns().iter().map(|values| used_bytes(values) as u64).sum()
}
