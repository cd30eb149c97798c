//! `Input`: a batch on its way to Python. `step.py` reads it.
//!
//! Arrow reads a stream only from one buffer, and building that buffer copies each column. So the formats with arrays get their columns of
//! plain numbers apart from the stream. Python maps those where they lie in the object store.

use std::collections::BTreeMap;

use actinic::Tensor;
use arrow::{
    array::{Array, AsArray},
    buffer::Buffer,
    datatypes::{DataType, Field},
};
use serde::Serialize;

use super::BatchFormat;
use crate::{types::unpack, Error, RecordBatch, Result, Table};

#[derive(Serialize)]
pub(super) struct Input {
    /// All columns, without rows.
    empty: RecordBatch,
    /// The bytes of the columns with plain numbers, by their names.
    numbers: BTreeMap<String, Tensor<u8>>,
    /// The other columns.
    others: RecordBatch,
}

impl Input {
    pub(super) fn new(batch: &Table, format: BatchFormat) -> Result<Self> {
        let batch = unpack(batch)?;
        let has_arrays = matches!(format, BatchFormat::NumPy | BatchFormat::Torch);
        let mut numbers = BTreeMap::new();
        let mut others = Vec::new();
        for (at, field) in batch.schema_ref().fields().iter().enumerate() {
            if has_arrays && let Some(buffer) = plain_numbers(field, batch.column(at)) {
                let bytes = Tensor::from_bytes(buffer.len(), buffer.into());
                numbers.insert(field.name().clone(), bytes.map_err(|error| Error::Invalid(error.to_string()))?);
            } else {
                others.push(at);
            }
        }
        Ok(Self { empty: Table::new_empty(batch.schema()).into(), numbers, others: batch.project(&others)?.into() })
    }
}

/// The buffer of a column that has numbers, or lists of numbers with a fixed length, and no null.
fn plain_numbers(field: &Field, values: &dyn Array) -> Option<Buffer> {
    if values.null_count() > 0 || field.extension_type_name().is_some() {
        return None;
    }
    match values.data_type() {
        DataType::FixedSizeList(item, _) => plain_numbers(item, values.as_fixed_size_list().values()),
        // A slice of such an array has also sliced its buffer.
        kind if kind.is_integer() || kind.is_floating() => values.to_data().buffers().first().cloned(),
        _ => None,
    }
}
