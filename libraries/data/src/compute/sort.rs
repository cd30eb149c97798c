//! The sort of one block. Rows with equal keys keep their order.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, UInt64Array},
    compute::{lexsort_to_indices, SortColumn, SortOptions},
    row::{RowConverter, Rows, SortField},
};

use crate::{
    table::{column, take_rows},
    types::{cast, plain_type, with_canonical_floats},
    Result, SortKey, Table,
};

/// The columns to sort by: the keys, and then the number of each row, counted from `first`.
pub(crate) fn sort_columns(table: &Table, keys: &[SortKey], first: u64) -> Result<Vec<SortColumn>> {
    let sort_column = |values: ArrayRef, options| SortColumn { values, options: Some(options) };
    let ascending = SortOptions { descending: false, nulls_first: false };
    let mut columns = Vec::new();
    for key in keys {
        let values = column(table, &key.column)?;
        if !values.data_type().is_null() {
            let values = cast(&values, &plain_type(values.data_type()))?;
            let values = with_canonical_floats(&values)?;
            columns.push(sort_column(values, SortOptions { descending: key.is_descending, ..ascending }));
        }
    }
    let row_numbers = UInt64Array::from_iter_values(first..first + table.num_rows() as u64);
    columns.push(sort_column(Arc::new(row_numbers), ascending));
    Ok(columns)
}

/// Sorts the rows. With a `limit`, only the first `limit` rows are returned.
pub(crate) fn sort(table: &Table, keys: &[SortKey], limit: Option<usize>) -> Result<Table> {
    let columns = sort_columns(table, keys, 0)?;
    let order = lexsort_to_indices(&columns, limit)?;
    take_rows(table, &order)
}

/// Encodes each row as bytes that compare in the same way as the rows.
pub(crate) fn encoded(columns: Vec<SortColumn>) -> Result<Rows> {
    let fields = columns.iter().map(|column| {
        SortField::new_with_options(column.values.data_type().clone(), column.options.unwrap_or_default())
    });
    let converter = RowConverter::new(fields.collect())?;
    let values: Vec<ArrayRef> = columns.into_iter().map(|column| column.values).collect();
    Ok(converter.convert_columns(&values)?)
}
