//! The columns of Parquet files, their division by row groups, and their rows.

mod pages;

use std::{
    collections::HashMap,
    ops::Range,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::ArrayRef,
    datatypes::{DataType, Field, Fields, Schema, SchemaRef, TimeUnit},
};
use parking_lot::Mutex;
use parquet::{
    arrow::{
        arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder},
        ProjectionMask,
    },
    errors::ParquetError,
    file::{metadata::ColumnChunkMetaData, reader::ChunkReader},
};
use serde::{Deserialize, Serialize};

use self::pages::Pages;
use super::{prune::Pruner, source::File, split::Columns};
use crate::{
    store::{concurrently, Stamp},
    table::concat,
    types::{convert, fixed_bytes, plain_type, wider},
    Result, Table,
};

/// The memory for the footers that a process keeps.
const FOOTERS_BYTES_MAX: usize = 64 << 20;

/// Rows of a file.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Rows {
    groups: Vec<usize>,
    /// From the start of the first group.
    range: Range<u64>,
}

fn footer(stamp: &Stamp) -> Result<ArrowReaderMetadata> {
    static KEPT: LazyLock<Mutex<(HashMap<Stamp, ArrowReaderMetadata>, usize)>> = LazyLock::new(Mutex::default);
    if let Some(footer) = KEPT.lock().0.get(stamp) {
        return Ok(footer.clone());
    }
    let footer = match stamp.file()? {
        Some(file) => ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()),
        None => ArrowReaderMetadata::load(&Pages::of_footer(stamp)?, ArrowReaderOptions::new()),
    };
    let footer = footer.and_then(with_wide_int96).map_err(|error| stamp.error(error))?;
    let mut kept = KEPT.lock();
    if kept.1 > FOOTERS_BYTES_MAX {
        *kept = Default::default();
    }
    kept.1 += footer.metadata().memory_size();
    kept.0.insert(stamp.clone(), footer.clone());
    Ok(footer)
}

/// Reads the times of Spark and Hive in microseconds. In nanoseconds, years such as 9999 would wrap around.
fn with_wide_int96(footer: ArrowReaderMetadata) -> parquet::errors::Result<ArrowReaderMetadata> {
    let mut fields = footer.schema().fields().to_vec();
    for (field, stored) in fields.iter_mut().zip(footer.parquet_schema().root_schema().get_fields()) {
        let is_int96 = stored.is_primitive() && stored.get_physical_type() == parquet::basic::Type::INT96;
        if let (true, DataType::Timestamp(TimeUnit::Nanosecond, zone)) = (is_int96, field.data_type()) {
            *field =
                Arc::new(Field::clone(field).with_data_type(DataType::Timestamp(TimeUnit::Microsecond, zone.clone())));
        }
    }
    if fields[..] == footer.schema().fields()[..] {
        return Ok(footer);
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(footer.metadata().clone(), options)
}

/// The columns of all files, and their number of rows.
pub(crate) fn columns(files: &[&Stamp], is_needed: &dyn Fn(&str) -> bool) -> Result<(Vec<Field>, u64)> {
    let summaries = concurrently(files, |file| {
        let footer = footer(file)?;
        Ok((footer.schema().clone(), footer.metadata().file_metadata().num_rows().max(0) as u64))
    })?;
    let mut fields = Vec::<Field>::new();
    let mut positions = HashMap::new();
    for (file, (schema, _)) in files.iter().zip(&summaries) {
        for found in schema.fields() {
            let of = plain_type(found.data_type());
            let Some(&at) = positions.get(found.name()) else {
                positions.insert(found.name(), fields.len());
                fields.push(Field::clone(found).with_data_type(of).with_nullable(true));
                continue;
            };
            match wider(fields[at].data_type(), &of) {
                Some(both) => fields[at].set_data_type(both),
                None if !is_needed(found.name()) => {}
                None => {
                    return Err(file.error(format!(
                    "its column `{}` has the type {of}, and {} in earlier files; choose one with `Files::column_type`",
                    found.name(),
                    fields[at].data_type()
                )))
                }
            }
        }
    }
    Ok((fields, summaries.iter().map(|(_, rows)| rows).sum()))
}

/// The columns of one file.
pub(crate) fn schema(file: &Stamp) -> Result<SchemaRef> {
    Ok(footer(file)?.schema().clone())
}

pub(super) fn has_column(file: &Stamp, name: &str) -> Result<bool> {
    Ok(footer(file)?.schema().index_of(name).is_ok())
}

/// The position in the file of each field that it has.
fn roots(footer: &ArrowReaderMetadata, fields: &Fields) -> Vec<usize> {
    fields.iter().filter_map(|field| footer.schema().index_of(field.name()).ok()).collect()
}

fn leaves(footer: &ArrowReaderMetadata, roots: &[usize]) -> Vec<usize> {
    let schema = footer.parquet_schema();
    (0..schema.num_columns()).filter(|leaf| roots.contains(&schema.get_column_root_idx(*leaf))).collect()
}

/// Joins small row groups, and divides large ones. Each portion comes with its size in memory.
pub(super) fn portions(file: &File, columns: &Columns, pruner: &Pruner, block_bytes: u64) -> Result<Vec<(Rows, u64)>> {
    let footer = footer(&file.stamp)?;
    let leaves = leaves(&footer, &roots(&footer, columns.fields()));
    let row_bytes_min = columns.fields().iter().map(|field| fixed_bytes(field.data_type())).sum();
    // A dictionary makes a column smaller in the file than in memory.
    let decoded = |leaf: &ColumnChunkMetaData| {
        leaf.uncompressed_size().max(8 * leaf.num_values() + leaf.unencoded_byte_array_data_bytes().unwrap_or(0))
    };
    let is_kept = pruner.keeps_groups(&footer);
    let mut portions = Vec::<(Rows, u64)>::new();
    for (index, group) in footer.metadata().row_groups().iter().enumerate().filter(|(index, _)| is_kept[*index]) {
        let rows = group.num_rows().max(0) as u64;
        let bytes: u64 = leaves.iter().map(|leaf| decoded(group.column(*leaf)).max(0) as u64).sum();
        let bytes = bytes.max(rows.saturating_mul(row_bytes_min));
        if let Some((last, open)) = portions.last_mut().filter(|(_, open)| open.saturating_add(bytes) < block_bytes) {
            last.groups.push(index);
            last.range.end += rows;
            *open += bytes;
            continue;
        }
        let parts = bytes.div_ceil(block_bytes).clamp(1, rows.max(1));
        let part = |at| Rows { groups: vec![index], range: rows * at / parts..rows * (at + 1) / parts };
        portions.extend((0..parts).map(|at| (part(at), bytes.min(block_bytes))));
    }
    Ok(portions)
}

/// The columns among `fields` that the file has, and the number of rows.
pub(super) fn read(stamp: &Stamp, rows: &Rows, fields: &Fields) -> Result<(Vec<Option<ArrayRef>>, usize)> {
    let footer = footer(stamp)?;
    let roots = roots(&footer, fields);
    let count = (rows.range.end - rows.range.start) as usize;
    if roots.is_empty() || count == 0 {
        return Ok((vec![None; fields.len()], count));
    }
    let tables = match stamp.file()? {
        Some(file) => decode(file, footer, roots, rows),
        None => {
            let leaves = leaves(&footer, &roots);
            let groups = rows.groups.iter().map(|group| footer.metadata().row_group(*group));
            let chunks = groups.flat_map(|group| leaves.iter().map(|leaf| group.column(*leaf).byte_range()));
            decode(Pages::of_chunks(stamp, chunks.map(|(start, bytes)| start..start + bytes))?, footer, roots, rows)
        }
    };
    let table = concat(&tables.map_err(|error| stamp.error(error))?)?;
    if table.num_rows() != count {
        return Err(stamp.error(format!("it gives {} of {count} rows; its footer is wrong", table.num_rows())));
    }
    let column = |field: &Arc<Field>| {
        let values = table.column_by_name(field.name()).map(|values| convert(values, field.data_type())).transpose();
        values.map_err(|error| stamp.error(format!("the column `{}`: {error}", field.name())))
    };
    Ok((fields.iter().map(column).collect::<Result<_>>()?, count))
}

fn decode(
    input: impl ChunkReader + 'static,
    footer: ArrowReaderMetadata,
    roots: Vec<usize>,
    Rows { groups, range }: &Rows,
) -> Result<Vec<Table>, ParquetError> {
    let count = (range.end - range.start) as usize;
    let mask = ProjectionMask::roots(footer.parquet_schema(), roots);
    let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(input, footer).with_projection(mask);
    let reader = reader.with_row_groups(groups.clone()).with_offset(range.start as usize).with_limit(count);
    Ok(reader.with_batch_size(count).build()?.collect::<Result<_, _>>()?)
}
