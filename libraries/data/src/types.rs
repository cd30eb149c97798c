//! Conversions that make the columns of different tools behave alike.

mod maps;

use std::sync::Arc;

use arrow::{
    array::{make_array, new_null_array, Array, ArrayData, ArrayRef, AsArray, ListArray, OffsetSizeTrait, StructArray},
    compute::{cast_with_options, CastOptions},
    datatypes::{DataType, Field, FieldRef, Fields, Float32Type, Float64Type, Schema},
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
/// The other layouts are avoided. Blocks with dictionaries cannot always be concatenated, and each part of a view column would keep the
/// texts of all rows.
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
        let start = offsets[0].as_usize();
        let end = offsets[offsets.len() - 1].as_usize();
        size_of_val(offsets) + used_bytes(&items.slice(start, end - start))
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

/// Fails for a date or a time that cannot be formatted. Arrow's JSON writer would write the error message as the value.
pub(crate) fn check_printable(values: &ArrayData) -> Result<()> {
    if values.data_type().is_temporal() {
        cast(&make_array(values.clone()), &DataType::LargeUtf8)?;
        return Ok(());
    }
    for child in values.child_data() {
        check_printable(child)?;
    }
    Ok(())
}

/// The first field, with a type that also holds the values of the second.
fn wider_field(a: &Field, b: &Field) -> Option<Field> {
    let both = wider(a.data_type(), b.data_type())?;
    Some(a.clone().with_data_type(both).with_nullable(true))
}

/// The fields of `a`, each widened by the field of the same name in `b`, followed by the fields that only `b` has.
fn wider_fields(a: &Fields, b: &Fields) -> Option<Fields> {
    let only_in_b = b.iter().filter(|field| a.find(field.name()).is_none());
    let mut fields = Vec::new();
    for field in a.iter().chain(only_in_b) {
        let partner = match b.find(field.name()) {
            Some((_, partner)) => partner,
            // A field without a partner is paired with itself, so it keeps its type and becomes nullable.
            None => field,
        };
        let both = wider_field(field, partner)?;
        fields.push(both);
    }
    Some(fields.into())
}

/// A type that holds the values of both plain types, if there is one.
pub(crate) fn wider(a: &DataType, b: &DataType) -> Option<DataType> {
    use DataType::{Date32, Duration, Float64, LargeList, List, Map, Null, Struct, Timestamp, Utf8};
    let both = match (a, b) {
        _ if a == b => a.clone(),
        (Null, other) | (other, Null) => other.clone(),
        _ if a.is_numeric() && b.is_numeric() && (a.is_floating() || b.is_floating()) => Float64,
        _ if a.is_numeric() && b.is_numeric() => {
            datafusion::logical_expr::type_coercion::binary::binary_numeric_coercion(a, b)?
        }
        (Timestamp(a_unit, a_zone), Timestamp(b_unit, b_zone)) if a_zone.is_some() == b_zone.is_some() => {
            Timestamp(*a_unit.max(b_unit), a_zone.clone())
        }
        (Duration(a_unit), Duration(b_unit)) => Duration(*a_unit.max(b_unit)),
        (Date32, time @ Timestamp(_, None)) | (time @ Timestamp(_, None), Date32) => time.clone(),
        (List(a) | LargeList(a), List(b) | LargeList(b)) => {
            let item = wider_field(a, b)?;
            List(item.into())
        }
        (Struct(a), Struct(b)) => wider_fields(a, b).map(Struct)?,
        (Map(a_entry, false), Map(b_entry, false)) => {
            let [a_key, a_value] = key_and_value(a_entry)?;
            let [b_key, b_value] = key_and_value(b_entry)?;
            let key = wider(a_key, b_key)?;
            let value = wider(a_value, b_value)?;
            map_of(key, value)
        }
        // JSON objects with ids as keys are read as structs from a small file, and as maps from a large file.
        (Map(entry, false), Struct(fields)) | (Struct(fields), Map(entry, false)) => {
            let [key, value] = key_and_value(entry)?;
            if *key != Utf8 {
                return None;
            }
            let mut value = value.clone();
            for field in fields {
                value = wider(&value, field.data_type())?;
            }
            map_of(Utf8, value)
        }
        _ => return None,
    };
    Some(both)
}

/// As [`cast`], but matches struct fields by name, and fails instead of rounding an integer.
pub(crate) fn convert(values: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    match (values.data_type(), to) {
        (from, _) if from == to => Ok(values.clone()),
        _ if values.logical_null_count() == values.len() => Ok(new_null_array(to, values.len())),
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let columns = fields.iter().map(|field| match values.as_struct().column_by_name(field.name()) {
                Some(column) => convert(column, field.data_type()),
                None => Ok(new_null_array(field.data_type(), values.len())),
            });
            let columns = columns.collect::<Result<_>>()?;
            let structs =
                StructArray::try_new_with_length(fields.clone(), columns, values.nulls().cloned(), values.len())?;
            Ok(Arc::new(structs))
        }
        (DataType::List(_), DataType::List(item)) => {
            let lists = values.as_list::<i32>();
            let items = convert(lists.values(), item.data_type())?;
            let converted = ListArray::try_new(item.clone(), lists.offsets().clone(), items, lists.nulls().cloned())?;
            Ok(Arc::new(converted))
        }
        (DataType::Struct(_), DataType::Map(entry, false)) => as_maps(values.as_struct(), entry),
        (from, _) => {
            let converted = cast(values, to)?;
            if from.is_integer() && to.is_floating() {
                let restored = cast(&converted, from)?;
                if restored != values.clone() {
                    return Err(Error::Invalid(format!("an integer has too many digits for the type {to}")));
                }
            }
            Ok(converted)
        }
    }
}

/// Converts timestamps in a named zone to the same instants at `+00:00`. Other values stay unchanged.
pub(crate) fn without_named_zone(values: ArrayRef) -> Result<ArrayRef> {
    match values.data_type() {
        DataType::Timestamp(unit, Some(zone)) if !zone.starts_with(['+', '-']) => {
            let utc = DataType::Timestamp(*unit, Some("+00:00".into()));
            let data = values.to_data().into_builder().data_type(utc).build()?;
            Ok(make_array(data))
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

/// Replaces `-0.0` by `0.0`, and each NaN by the positive NaN. Arrow would otherwise distinguish the two zeros, and the various NaNs.
pub(crate) fn with_canonical_floats(values: &ArrayRef) -> Result<ArrayRef> {
    if !values.data_type().is_floating() {
        return Ok(values.clone());
    }
    let numbers = cast(values, &DataType::Float64)?;
    // Adding `0.0` turns `-0.0` into `0.0`.
    let canonical = |number: f64| if number.is_nan() { f64::NAN } else { number + 0.0 };
    let numbers = numbers.as_primitive::<Float64Type>().unary::<_, Float64Type>(canonical);
    cast(&numbers, values.data_type())
}

/// Replaces each NaN by the positive NaN. A column without a NaN, which is the usual case, is not copied.
pub(crate) fn with_positive_nans(values: ArrayRef) -> ArrayRef {
    macro_rules! replace_in {
        ($of:ty, $nan:expr) => {
            if let Some(numbers) = values.as_primitive_opt::<$of>() {
                // Unlike `any`, this fold has no branch, so the compiler can vectorise it.
                let has_nan = numbers.values().iter().fold(false, |found, number| found | number.is_nan());
                if has_nan {
                    return Arc::new(numbers.unary::<_, $of>(|number| if number.is_nan() { $nan } else { number }));
                }
            }
        };
    }
    replace_in!(Float64Type, f64::NAN);
    replace_in!(Float32Type, f32::NAN);
    values
}

/// Converts each column. If no column changes its type, the result is the original table. An error names the column.
pub(crate) fn map_columns(table: &Table, convert: impl Fn(ArrayRef) -> Result<ArrayRef>) -> Result<Table> {
    let mut fields = Vec::with_capacity(table.num_columns());
    let mut columns = Vec::with_capacity(table.num_columns());
    for (field, values) in table.schema_ref().fields().iter().zip(table.columns()) {
        let values =
            convert(values.clone()).map_err(|error| Error::Invalid(format!("column `{}`: {error}", field.name())))?;
        fields.push(Field::clone(field).with_data_type(values.data_type().clone()).with_nullable(true));
        columns.push(values);
    }
    if columns.iter().zip(table.columns()).all(|(new, old)| new.data_type() == old.data_type()) {
        return Ok(table.clone());
    }
    with_schema(Arc::new(Schema::new(fields)), columns, table.num_rows())
}
