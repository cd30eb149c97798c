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

/// The keys, and then the number of each row, counted from `first`.
pub(crate) fn sort_columns(table: &Table, keys: &[SortKey], first: u64) -> Result<Vec<SortColumn>> {
    let of = |values: ArrayRef, descending| SortColumn {
        values,
        options: Some(SortOptions { descending, nulls_first: false }),
    };
    let mut columns = Vec::new();
    for key in keys {
        let values = column(table, &key.column)?;
        if !values.data_type().is_null() {
            columns
                .push(of(with_canonical_floats(&cast(&values, &plain_type(values.data_type()))?)?, key.is_descending));
        }
    }
    columns.push(of(Arc::new(UInt64Array::from_iter_values(first..first + table.num_rows() as u64)), false));
    Ok(columns)
}

/// With `limit`, only so many first rows.
pub(crate) fn sort(table: &Table, keys: &[SortKey], limit: Option<usize>) -> Result<Table> {
    take_rows(table, &lexsort_to_indices(&sort_columns(table, keys, 0)?, limit)?)
}

/// Bytes that are equal, and ordered, as the rows are.
pub(crate) fn encoded(columns: Vec<SortColumn>) -> Result<Rows> {
    let field =
        |of: &SortColumn| SortField::new_with_options(of.values.data_type().clone(), of.options.unwrap_or_default());
    let converter = RowConverter::new(columns.iter().map(field).collect())?;
    Ok(converter.convert_columns(&columns.into_iter().map(|column| column.values).collect::<Vec<ArrayRef>>())?)
}
