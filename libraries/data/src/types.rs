//! Conversions that make the columns of different tools behave alike.

mod maps;

use std::sync::Arc;

use arrow::{
    array::{make_array, new_null_array, Array, ArrayData, ArrayRef, AsArray, ListArray, OffsetSizeTrait, StructArray},
    compute::{cast_with_options, CastOptions},
    datatypes::{DataType, Field, FieldRef, Float32Type, Float64Type, Schema},
};

pub(crate) use self::maps::map_of;
use self::maps::{as_maps, key_and_value};
use crate::{table::with_schema, Error, Result, Table};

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
    map_columns(table, |values| cast(&values, &plain_type(values.data_type())))
}

/// The size of these rows. Arrow's own figure for a slice of lists includes the items of all other rows.
pub(crate) fn used_bytes(values: &dyn Array) -> usize {
    fn of_lists<O: OffsetSizeTrait>(offsets: &[O], items: &dyn Array) -> usize {
        let first = offsets[0].as_usize();
        let end = offsets[offsets.len() - 1].as_usize();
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

/// A type that holds the values of two plain ones.
pub(crate) fn wider(a: &DataType, b: &DataType) -> Option<DataType> {
    use DataType::{Date32, Duration, Float64, LargeList, List, Map, Null, Struct, Timestamp, Utf8};
    let of_fields =
        |a: &Field, b: &Field| Some(a.clone().with_data_type(wider(a.data_type(), b.data_type())?).with_nullable(true));
    Some(match (a, b) {
        _ if a == b => a.clone(),
        (Null, other) | (other, Null) => other.clone(),
        _ if a.is_numeric() && b.is_numeric() && (a.is_floating() || b.is_floating()) => Float64,
        _ if a.is_numeric() && b.is_numeric() => {
            datafusion::logical_expr::type_coercion::binary::binary_numeric_coercion(a, b)?
        }
        (Timestamp(a, zone), Timestamp(b, other)) if zone.is_some() == other.is_some() => {
            Timestamp(*a.max(b), zone.clone())
        }
        (Duration(a), Duration(b)) => Duration(*a.max(b)),
        (Date32, time @ Timestamp(_, None)) | (time @ Timestamp(_, None), Date32) => time.clone(),
        (List(a) | LargeList(a), List(b) | LargeList(b)) => List(of_fields(a, b)?.into()),
        (Struct(a), Struct(b)) => {
            let new = b.iter().filter(|field| a.find(field.name()).is_none());
            let both = a.iter().chain(new).map(|field| of_fields(field, b.find(field.name()).map_or(field, |of| of.1)));
            Struct(both.collect::<Option<Vec<_>>>()?.into())
        }
        (Map(a, false), Map(b, false)) => {
            let [key, a] = key_and_value(a)?;
            let [other_key, b] = key_and_value(b)?;
            map_of(wider(key, other_key)?, wider(a, b)?)
        }
        // Objects of JSON with ids as keys are structs in a small file, and maps in a large one.
        (Map(entry, false), Struct(fields)) | (Struct(fields), Map(entry, false)) => {
            let [_, value] = key_and_value(entry).filter(|[key, _]| **key == Utf8)?;
            map_of(Utf8, fields.iter().try_fold(value.clone(), |all, field| wider(&all, field.data_type()))?)
        }
        _ => return None,
    })
}

/// As [`cast`], with the fields of structs by their names. It does not round an integer.
pub(crate) fn convert(values: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    match (values.data_type(), to) {
        (from, _) if from == to => Ok(values.clone()),
        _ if values.logical_null_count() == values.len() => Ok(new_null_array(to, values.len())),
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let field = |field: &FieldRef| match values.as_struct().column_by_name(field.name()) {
                Some(values) => convert(values, field.data_type()),
                None => Ok(new_null_array(field.data_type(), values.len())),
            };
            let columns = fields.iter().map(field).collect::<Result<_>>()?;
            Ok(Arc::new(StructArray::try_new_with_length(
                fields.clone(),
                columns,
                values.nulls().cloned(),
                values.len(),
            )?))
        }
        (DataType::List(_), DataType::List(item)) => {
            let lists = values.as_list::<i32>();
            let items = convert(lists.values(), item.data_type())?;
            Ok(Arc::new(ListArray::try_new(item.clone(), lists.offsets().clone(), items, lists.nulls().cloned())?))
        }
        (DataType::Struct(_), DataType::Map(entry, false)) => as_maps(values.as_struct(), entry),
        (from, _) => {
            let converted = cast(values, to)?;
            match from.is_integer() && to.is_floating() && cast(&converted, from)? != values.clone() {
                true => Err(Error::Invalid(format!("an integer has too many digits for the type {to}"))),
                false => Ok(converted),
            }
        }
    }
}

/// The same instants with the time zone `+00:00`, if theirs is a name.
pub(crate) fn without_named_zone(values: ArrayRef) -> Result<ArrayRef> {
    match values.data_type() {
        DataType::Timestamp(unit, Some(zone)) if !zone.starts_with(['+', '-']) => {
            let utc = DataType::Timestamp(*unit, Some("+00:00".into()));
            Ok(make_array(values.to_data().into_builder().data_type(utc).build()?))
        }
        _ => Ok(values),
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
    let canonical = |number: f64| if number.is_nan() { f64::NAN } else { number + 0.0 };
    cast(&numbers.as_primitive::<Float64Type>().unary::<_, Float64Type>(canonical), values.data_type())
}

/// Replaces each NaN by the positive one. Most columns have none, and are not copied.
pub(crate) fn with_positive_nans(values: ArrayRef) -> ArrayRef {
    macro_rules! replace_in {
        ($of:ty, $nan:expr) => {
            if let Some(numbers) = values.as_primitive_opt::<$of>() {
                if numbers.values().iter().fold(false, |any, number| any | number.is_nan()) {
                    return Arc::new(numbers.unary::<_, $of>(|number| if number.is_nan() { $nan } else { number }));
                }
            }
        };
    }
    replace_in!(Float64Type, f64::NAN);
    replace_in!(Float32Type, f32::NAN);
    values
}

/// Converts each column. An error names the column.
pub(crate) fn map_columns(table: &Table, convert: impl Fn(ArrayRef) -> Result<ArrayRef>) -> Result<Table> {
    let columns = table.schema_ref().fields().iter().zip(table.columns()).map(|(field, values)| {
        let values =
            convert(values.clone()).map_err(|error| Error::Invalid(format!("column `{}`: {error}", field.name())))?;
        Ok((Field::clone(field).with_data_type(values.data_type().clone()).with_nullable(true), values))
    });
    let (fields, columns): (Vec<_>, Vec<_>) = columns.collect::<Result<_>>()?;
    if columns.iter().zip(table.columns()).all(|(new, old)| new.data_type() == old.data_type()) {
        return Ok(table.clone());
    }
    with_schema(Arc::new(Schema::new(fields)), columns, table.num_rows())
}
