//! `BlockColumns`: finds one schema for the blocks that a function has given.
//!
//! A function sees one batch at a time, so the types of its results can differ: `0` is an integer, `0.75` a float, and a column of only
//! `None` has no type. Wherever blocks are combined, they get one schema that holds the values of all blocks:
//!
//! - Columns are matched by name. Each block with rows must have all columns.
//! - A column takes the [wider] type of the blocks in which it has values. A float column counts even without values, since pandas turns
//!   integers with a null into floats.
//! - A block without rows counts only if no block has rows.

use std::sync::Arc;

use arrow::{
    array::Array,
    datatypes::{Field, Schema, SchemaRef},
};
use serde::{Deserialize, Serialize};

use crate::{
    blank::is_blank,
    table::conform,
    types::{plain_type, wider},
    Error, RecordBatch, Result, Table,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BlockColumns {
    empty: RecordBatch,
    /// For each column, whether it has a value that is not null.
    has_values: Vec<bool>,
    has_rows: bool,
}

/// The first column that differs in its name or in its [plain type](plain_type).
pub(crate) fn first_difference<'a>(one: &'a Schema, other: &'a Schema) -> Option<&'a Field> {
    let (longer, shorter) = if one.fields().len() >= other.fields().len() { (one, other) } else { (other, one) };
    for (at, field) in longer.fields().iter().enumerate() {
        let Some(partner) = shorter.fields().get(at) else { return Some(field) };
        if partner.name() != field.name() || plain_type(partner.data_type()) != plain_type(field.data_type()) {
            return Some(field);
        }
    }
    None
}

fn missing(name: &str) -> Error {
    Error::Invalid(format!(
        "some batches have the column `{name}`, and others lack it; give each batch the same columns"
    ))
}

impl BlockColumns {
    pub(crate) fn of(table: &Table) -> Self {
        let has_values = table.columns().iter().map(|values| values.logical_null_count() < values.len()).collect();
        Self { empty: Table::new_empty(table.schema()).into(), has_values, has_rows: table.num_rows() > 0 }
    }

    /// The columns that hold the rows of all these blocks. `None` if there is no block.
    pub(crate) fn of_all(blocks: impl IntoIterator<Item = Self>) -> Result<Option<Self>> {
        let mut blocks = blocks.into_iter();
        let Some(first) = blocks.next() else { return Ok(None) };
        blocks.try_fold(first, Self::with).map(Some)
    }

    /// A table without rows that has these columns.
    pub(crate) fn empty(&self) -> &Table {
        &self.empty
    }

    pub(crate) fn schema(&self) -> SchemaRef {
        self.empty.schema()
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.has_rows
    }

    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        first_difference(self.empty.schema_ref(), other.empty.schema_ref()).is_some()
    }

    /// The columns that hold the rows of both.
    pub(crate) fn with(mut self, other: Self) -> Result<Self> {
        match (self.has_rows, other.has_rows) {
            (true, true) => {}
            (true, false) => return Ok(self),
            (false, true) => return Ok(other),
            (false, false) => return Ok(if is_blank(&self.empty) { other } else { self }),
        }
        let own_schema = self.schema();
        let other_schema = other.schema();
        if let Some(added) = other_schema.fields().iter().find(|field| own_schema.index_of(field.name()).is_err()) {
            return Err(missing(added.name()));
        }
        let mut fields = Vec::new();
        for (field, own_has_values) in own_schema.fields().iter().zip(&mut self.has_values) {
            let name = field.name();
            let (at, partner) = other_schema.fields().find(name).ok_or_else(|| missing(name))?;
            let own_type = plain_type(field.data_type());
            let other_type = plain_type(partner.data_type());
            let are_numbers = own_type.is_numeric() && other_type.is_numeric();
            let other_has_values = other.has_values[at];
            let both = match wider(&own_type, &other_type) {
                Some(both) if are_numbers || *own_has_values == other_has_values => both,
                _ if !other_has_values => own_type,
                _ if !*own_has_values => other_type,
                _ => {
                    return Err(Error::Invalid(format!(
                        "the column `{name}` has the type {own_type} in one batch, and {other_type} in another; \
                         give it one type in the function"
                    )));
                }
            };
            *own_has_values |= other_has_values;
            fields.push(Field::clone(field).with_data_type(both).with_nullable(true));
        }
        self.empty = Table::new_empty(Arc::new(Schema::new(fields))).into();
        Ok(self)
    }
}

/// Converts each table of a stream to a schema that holds all tables seen so far.
#[derive(Default)]
pub(crate) struct Widening(Option<BlockColumns>);

impl Widening {
    pub(crate) fn fit(&mut self, table: Table) -> Result<Table> {
        let columns = BlockColumns::of(&table);
        let united = match self.0.take() {
            Some(earlier) => earlier.with(columns.clone())?,
            None => columns.clone(),
        };
        let united = self.0.insert(united);
        if columns.differs_from(united) {
            return conform(&table, united.schema());
        }
        Ok(table)
    }
}
