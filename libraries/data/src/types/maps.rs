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
    let entry = vec![Field::new("key", key, false), Field::new("value", value, true)];
    DataType::Map(Field::new_struct("entries", entry, false).into(), false)
}

pub(super) fn key_and_value(entry: &Field) -> Option<[&DataType; 2]> {
    let DataType::Struct(fields) = entry.data_type() else { return None };
    Some([fields.first()?.data_type(), fields.get(1)?.data_type()])
}

/// Each field that is not null becomes an entry.
pub(super) fn as_maps(structs: &StructArray, entry: &FieldRef) -> Result<ArrayRef> {
    let (DataType::Struct(fields), Some([key, value])) = (entry.data_type(), key_and_value(entry)) else {
        return Err(Error::Invalid(format!("the entries of a map cannot have the type {}", entry.data_type())));
    };
    let mut cells = Vec::new();
    let mut lengths = Vec::new();
    let nulls: Vec<_> = structs.columns().iter().map(|column| column.logical_nulls()).collect();
    for row in 0..structs.len() {
        let has_value = |at: &usize| structs.is_valid(row) && nulls[*at].as_ref().is_none_or(|of| of.is_valid(row));
        let before = cells.len();
        cells.extend((0..nulls.len()).filter(has_value).map(|at| (at, row)));
        lengths.push(cells.len() - before);
    }
    let keys = StringArray::from_iter_values(cells.iter().map(|(at, _)| structs.fields()[*at].name()));
    let mut columns = structs.columns().iter().map(|column| convert(column, value)).collect::<Result<Vec<_>>>()?;
    // A struct can lack fields.
    columns.push(new_empty_array(value));
    let values = interleave(&columns.iter().map(AsRef::as_ref).collect::<Vec<_>>(), &cells)?;
    let entries = StructArray::try_new(fields.clone(), vec![cast(&keys, key)?, values], None)?;
    let offsets = OffsetBuffer::from_lengths(lengths);
    Ok(Arc::new(MapArray::try_new(entry.clone(), offsets, entries, structs.nulls().cloned(), false)?))
}
