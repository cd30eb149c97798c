//! Conversions that make the columns of different tools behave alike.

use std::sync::Arc;

use arrow::{
    array::{make_array, Array, ArrayData, ArrayRef, AsArray, OffsetSizeTrait},
    compute::{cast_with_options, CastOptions},
    datatypes::{DataType, Field, FieldRef, Float64Type},
};

use crate::{tasks::table_of, Error, Result, Table};

/// A cast that fails for a value that does not fit.
pub(crate) fn cast(array: &dyn Array, to: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(array, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// The type of the values of a column, however they are laid out.
///
/// Blocks with dictionaries cannot always be joined, and each part of a column of views would keep the texts of all rows.
pub(crate) fn value_type(of: &DataType) -> &DataType {
    match of {
        DataType::Dictionary(_, values) => value_type(values),
        DataType::LargeUtf8 | DataType::Utf8View => &DataType::Utf8,
        DataType::LargeBinary | DataType::BinaryView => &DataType::Binary,
        other => other,
    }
}

/// As [`value_type`], also within lists and structs.
pub(crate) fn plain_type(of: &DataType) -> DataType {
    let plain = |field: &FieldRef| Arc::new(Field::clone(field).with_data_type(plain_type(field.data_type())));
    match value_type(of) {
        DataType::List(item) => DataType::List(plain(item)),
        DataType::LargeList(item) => DataType::LargeList(plain(item)),
        DataType::FixedSizeList(item, length) => DataType::FixedSizeList(plain(item), *length),
        DataType::Map(entry, is_sorted) => DataType::Map(plain(entry), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(plain).collect()),
        other => other.clone(),
    }
}

/// The table with the [plain type](plain_type) for each column.
pub(crate) fn unpack(table: &Table) -> Result<Table> {
    map_columns(table, |_, values| cast(&values, &plain_type(values.data_type())))
}

/// The size of these rows. Arrow's own figure for a slice of lists includes the items of all other rows.
pub(crate) fn used_bytes(values: &dyn Array) -> usize {
    fn of_lists<O: OffsetSizeTrait>(offsets: &[O], items: &dyn Array) -> usize {
        let (first, end) = (offsets[0].as_usize(), offsets[offsets.len() - 1].as_usize());
        size_of_val(offsets) + used_bytes(&items.slice(first, end - first))
    }
    match values.data_type() {
        DataType::List(_) => of_lists(values.as_list::<i32>().offsets(), values.as_list::<i32>().values()),
        DataType::LargeList(_) => of_lists(values.as_list::<i64>().offsets(), values.as_list::<i64>().values()),
        DataType::Map(..) => of_lists(values.as_map().offsets(), values.as_map().entries()),
        DataType::FixedSizeList(..) => used_bytes(values.as_fixed_size_list().values()),
        DataType::Struct(_) => values.as_struct().columns().iter().map(|field| used_bytes(field)).sum(),
        _ => values.to_data().get_slice_memory_size().unwrap_or_else(|_| values.get_buffer_memory_size()),
    }
}

/// Fails for a date or a time that has no text. Arrow's writer of JSON would write the error as its value.
pub(crate) fn check_printable(values: &ArrayData) -> Result<()> {
    match values.data_type().is_temporal() {
        true => cast(&make_array(values.clone()), &DataType::LargeUtf8).map(drop),
        false => values.child_data().iter().try_for_each(check_printable),
    }
}

/// Whether the types are the same, except for their layout and for parts of `found` with only nulls.
pub(crate) fn fits(found: &DataType, expected: &DataType) -> bool {
    match (value_type(found), value_type(expected)) {
        (DataType::Null, _) => true,
        (DataType::List(a) | DataType::LargeList(a), DataType::List(b) | DataType::LargeList(b)) => {
            fits(a.data_type(), b.data_type())
        }
        (DataType::Struct(a), DataType::Struct(b)) => {
            a.len() == b.len()
                && a.iter().zip(b).all(|(a, b)| a.name() == b.name() && fits(a.data_type(), b.data_type()))
        }
        (a, b) => a == b,
    }
}

/// The same instants with the time zone `+00:00`, if theirs is a name. Arrow would need a database of zones for that.
pub(crate) fn without_named_zone(values: ArrayRef) -> Result<ArrayRef> {
    match values.data_type() {
        DataType::Timestamp(unit, Some(zone)) if !zone.starts_with(['+', '-']) => {
            let utc = DataType::Timestamp(*unit, Some("+00:00".into()));
            Ok(make_array(values.to_data().into_builder().data_type(utc).build()?))
        }
        _ => Ok(values),
    }
}

/// Refuses a cast to a local date or time of day that would need the rules of a named zone.
pub(crate) fn check_zone(from: &DataType, to: &DataType) -> Result<()> {
    let is_local = matches!(to, DataType::Date32 | DataType::Date64 | DataType::Time32(_) | DataType::Time64(_));
    match from {
        DataType::Timestamp(_, Some(zone)) if is_local && !zone.starts_with(['+', '-']) && !zone.ends_with("UTC") => {
            Err(Error::Invalid(format!(
                "the rules of the zone {zone} are unknown; first cast to a time with an offset, such as +01:00"
            )))
        }
        _ => Ok(()),
    }
}

/// The memory that a row of this type needs even if it is null or repeated.
pub(crate) fn fixed_bytes(of: &DataType) -> u64 {
    match value_type(of) {
        DataType::FixedSizeBinary(bytes) => *bytes as u64,
        DataType::FixedSizeList(item, length) => fixed_bytes(item.data_type()) * *length as u64,
        DataType::Struct(fields) => fields.iter().map(|field| fixed_bytes(field.data_type())).sum(),
        other => other.primitive_width().unwrap_or(0) as u64,
    }
}

/// Replaces `-0.0` by `0.0`, and each NaN by the positive one. Arrow's order tells them apart.
pub(crate) fn with_canonical_floats(values: &ArrayRef) -> Result<ArrayRef> {
    if !values.data_type().is_floating() {
        return Ok(values.clone());
    }
    let numbers = cast(values, &DataType::Float64)?;
    Ok(Arc::new(numbers.as_primitive::<Float64Type>().unary::<_, Float64Type>(|number| {
        if number.is_nan() {
            f64::NAN
        } else {
            number + 0.0
        }
    })))
}

/// Converts each column, given with its position. An error names the column.
pub(crate) fn map_columns(table: &Table, convert: impl Fn(usize, ArrayRef) -> Result<ArrayRef>) -> Result<Table> {
    let columns = table.schema_ref().fields().iter().zip(table.columns()).enumerate().map(|(at, (field, values))| {
        let named = |error| Error::Invalid(format!("column `{}`: {error}", field.name()));
        Ok((field.name().clone(), convert(at, values.clone()).map_err(named)?))
    });
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let is_unchanged = columns.iter().zip(table.columns()).all(|((_, new), old)| new.data_type() == old.data_type());
    if is_unchanged {
        Ok(table.clone())
    } else {
        table_of(columns, table.num_rows())
    }
}
