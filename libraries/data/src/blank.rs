//! A *blank* block stands for the result of a function that was not called, since its batch had no rows.
//!
//! The function's output columns are unknown. So a blank block has the columns of the input batch, without their types, and a later step
//! that needs other columns does not fail.

use std::{collections::HashMap, sync::Arc};

use arrow::datatypes::{DataType, Field, Schema};

use crate::{op::Op, Result, Table};

/// The key in a schema's metadata that marks a blank block.
const MARK: &str = "actinic.blank";

pub(crate) fn is_blank(table: &Table) -> bool {
    table.num_rows() == 0 && table.schema_ref().metadata().contains_key(MARK)
}

fn blank_with(fields: Vec<Field>) -> Table {
    let metadata = HashMap::from([(MARK.to_owned(), String::new())]);
    Table::new_empty(Arc::new(Schema::new_with_metadata(fields, metadata)))
}

fn fields_of(table: &Table) -> Vec<Field> {
    table.schema_ref().fields().iter().map(|field| Field::clone(field)).collect()
}

/// The blank result for this batch.
pub(crate) fn blank(batch: &Table) -> Table {
    let untyped = batch.schema_ref().fields().iter().map(|field| Field::new(field.name(), DataType::Null, true));
    blank_with(untyped.collect())
}

/// Adds the missing columns among `names` to a blank block. A block that is not blank is returned unchanged.
fn completed(table: &Table, names: &[String]) -> Table {
    if !is_blank(table) {
        return table.clone();
    }
    let mut fields = fields_of(table);
    for name in names {
        if fields.iter().all(|field| field.name() != name) {
            fields.push(Field::new(name, DataType::Null, true));
        }
    }
    blank_with(fields)
}

/// As [`Op::apply`], for blocks that can be blank.
pub(crate) fn apply(op: &Op, table: &Table, right: &Table) -> Result<Table> {
    if !is_blank(table) && !is_blank(right) {
        return op.apply(table, right);
    }
    let result = match op {
        Op::Select(names) => op.apply(&completed(table, names), right)?,
        // A join or an aggregation can give rows even for a blank block.
        Op::Join(keys, _) | Op::JoinPart(keys, ..) => op.apply(&completed(table, keys), &completed(right, keys))?,
        Op::Reduce(keys, reductions) => {
            let reduced = reductions.iter().filter_map(|reduction| reduction.column.clone());
            let names: Vec<String> = keys.iter().cloned().chain(reduced).collect();
            op.apply(&completed(table, &names), right)?
        }
        _ if is_blank(table) => op.apply(table, right).unwrap_or_else(|_| table.clone()),
        _ => op.apply(table, right)?,
    };
    if is_blank(table) && result.num_rows() == 0 {
        return Ok(blank_with(fields_of(&result)));
    }
    Ok(result)
}
