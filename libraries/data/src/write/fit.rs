//! Converts appended rows to the columns of their table, since other tools take the types of all files from the first file.

use arrow::{
    array::{new_null_array, ArrayRef},
    datatypes::DataType,
};

use crate::{
    manifest::TableColumns,
    table::{columns_of, named, table_of},
    types::{cast, convert, plain_type, wider},
    Error, Result, Table,
};

/// Casts values whose plain type is `from`. Fails unless the reverse cast restores the values.
fn cast_exactly(values: &ArrayRef, from: &DataType, to: &DataType) -> Result<ArrayRef> {
    let plain = cast(values, from)?;
    let converted = cast(values, to)?;
    let restored = cast(&converted, from)?;
    if restored != plain {
        return Err(Error::Invalid("a value would change".to_owned()));
    }
    Ok(converted)
}

/// Converts appended values to `to`, the type of the table's column. `None` if they keep their own type.
fn converted(values: &ArrayRef, to: &DataType) -> Option<Result<ArrayRef>> {
    let from = plain_type(values.data_type());
    match (&from, to) {
        _ if from == *to => None,
        (DataType::Utf8, DataType::Timestamp(..)) => Some(cast(values, to)),
        (DataType::Utf8, DataType::Date32) => Some(cast_exactly(values, &from, to)),
        // A guessed `i64` is wider than most decimal types, but its values usually fit.
        // A text column can get integers, since postal codes are guessed as integers unless one of them begins with a zero.
        _ if from.is_integer() && (to.is_decimal() || *to == DataType::Utf8) => Some(cast(values, to)),
        _ if wider(&from, to).as_ref() == Some(to) => Some(cast(values, &from).and_then(|plain| convert(&plain, to))),
        _ if from.is_numeric() && to.is_numeric() => Some(cast_exactly(values, &from, to)),
        _ => None,
    }
}

/// Converts appended rows to the `earlier` columns of the table. `is_typed` says that the format stores types, as Parquet does. In such a
/// format, the rows get nulls for each stored column that they lack.
pub(super) fn fitted(table: &Table, earlier: &TableColumns, is_typed: bool) -> Result<Table> {
    let mut columns = columns_of(table);
    // Rows from an empty JSON file have no columns, so they take all columns of the table.
    let takes_all = table.num_columns() == 0 && table.num_rows() == 0;
    for (name, to, is_partition) in earlier.all() {
        let Ok(at) = table.schema_ref().index_of(name) else {
            if takes_all || (is_typed && !is_partition) {
                columns.push(named(name, new_null_array(&to, table.num_rows())));
            }
            continue;
        };
        if !is_typed && !is_partition {
            continue;
        }
        let from = plain_type(table.column(at).data_type());
        let Some(conversion) = converted(table.column(at), &to) else { continue };
        match conversion {
            Ok(values) => columns[at] = named(name, values),
            // The column would become wider, which the commit allows or refuses.
            Err(_) if !is_partition && wider(&from, &to).is_some() => {}
            Err(error) => {
                return Err(Error::Invalid(format!(
                    "its column `{name}` has the type {to}, and not {from} ({error}); give that type to `Files::column_type`, or `cast` a computed column"
                )))
            }
        }
    }
    table_of(columns, table.num_rows())
}
