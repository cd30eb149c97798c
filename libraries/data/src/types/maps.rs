//! Columns of maps.

use std::sync::Arc;

use arrow::{
    array::{new_empty_array, Array, ArrayRef, MapArray, StringArray, StructArray},
    buffer::OffsetBuffer,
    compute::interleave,
    datatypes::{DataType, Field, FieldRef},
};

use super::{cast, convert};
use crate::{Error, Result};

pub(crate) fn map_of(key: DataType, value: DataType) -> DataType {
    let fields = vec![Field::new("key", key, false), Field::new("value", value, true)];
    let is_sorted = false;
    DataType::Map(Field::new_struct("entries", fields, false).into(), is_sorted)
}

pub(super) fn key_and_value(entry: &Field) -> Option<[&DataType; 2]> {
    let DataType::Struct(fields) = entry.data_type() else { return None };
    let [key, value, ..] = &fields[..] else { return None };
    Some([key.data_type(), value.data_type()])
}

/// Converts structs to maps. Each field that is not null becomes an entry.
pub(super) fn as_maps(structs: &StructArray, entry: &FieldRef) -> Result<ArrayRef> {
    let invalid = || Error::Invalid(format!("the entries of a map cannot have the type {}", entry.data_type()));
    let DataType::Struct(fields) = entry.data_type() else { return Err(invalid()) };
    let [key_type, value_type] = key_and_value(entry).ok_or_else(invalid)?;
    // The field index and the row of each entry.
    let mut cells = Vec::new();
    let mut lengths = Vec::new();
    let nulls_by_field: Vec<_> = structs.columns().iter().map(|column| column.logical_nulls()).collect();
    for row in 0..structs.len() {
        let before = cells.len();
        for (at, nulls) in nulls_by_field.iter().enumerate() {
            let has_value = structs.is_valid(row) && nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
            if has_value {
                cells.push((at, row));
            }
        }
        lengths.push(cells.len() - before);
    }
    let keys = StringArray::from_iter_values(cells.iter().map(|(at, _)| structs.fields()[*at].name()));
    let mut columns = structs.columns().iter().map(|column| convert(column, value_type)).collect::<Result<Vec<_>>>()?;
    // `interleave` needs at least one array, and a struct can have no fields.
    columns.push(new_empty_array(value_type));
    let arrays: Vec<&dyn Array> = columns.iter().map(AsRef::as_ref).collect();
    let values = interleave(&arrays, &cells)?;
    let keys = cast(&keys, key_type)?;
    let entries = StructArray::try_new(fields.clone(), vec![keys, values], None)?;
    let offsets = OffsetBuffer::from_lengths(lengths);
    let is_sorted = false;
    let maps = MapArray::try_new(entry.clone(), offsets, entries, structs.nulls().cloned(), is_sorted)?;
    Ok(Arc::new(maps))
}
