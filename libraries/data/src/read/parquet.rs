//! Reads Parquet files: finds their columns, divides the files by row groups, and decodes the rows.

mod int96;
mod pages;
mod repair;

use std::{collections::HashMap, ops::Range, sync::LazyLock};

use arrow::{
    array::ArrayRef,
    datatypes::{Field, Fields, SchemaRef},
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

/// The rows of a file that one task reads.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Rows {
    groups: Vec<usize>,
    /// The rows, counted from the start of the first group.
    range: Range<u64>,
}

/// The footers that a process keeps, and their size in memory.
#[derive(Default)]
struct Footers {
    by_file: HashMap<Stamp, ArrowReaderMetadata>,
    bytes: usize,
}

fn footer(stamp: &Stamp) -> Result<ArrowReaderMetadata> {
    static KEPT: LazyLock<Mutex<Footers>> = LazyLock::new(Mutex::default);
    if let Some(footer) = KEPT.lock().by_file.get(stamp) {
        return Ok(footer.clone());
    }
    let footer = match stamp.file()? {
        Some(file) => ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()),
        None => {
            let pages = Pages::of_footer(stamp)?;
            ArrowReaderMetadata::load(&pages, ArrowReaderOptions::new())
        }
    };
    let footer = footer.and_then(repair::repaired).and_then(int96::in_micros);
    let footer = footer.map_err(|error| stamp.error(error))?;
    let mut kept = KEPT.lock();
    if kept.bytes > FOOTERS_BYTES_MAX {
        *kept = Footers::default();
    }
    kept.bytes += footer.metadata().memory_size();
    kept.by_file.insert(stamp.clone(), footer.clone());
    Ok(footer)
}

/// The columns of all files, and their number of rows.
pub(crate) fn columns(files: &[&Stamp], is_needed: &dyn Fn(&str) -> bool) -> Result<(Vec<Field>, u64)> {
    let summaries = concurrently(files, |file| {
        let footer = footer(file)?;
        let rows = footer.metadata().file_metadata().num_rows().max(0) as u64;
        Ok((footer.schema().clone(), rows))
    })?;
    let mut fields = Vec::<Field>::new();
    let mut positions = HashMap::new();
    for (file, (schema, _)) in files.iter().zip(&summaries) {
        for found in schema.fields() {
            let found_type = plain_type(found.data_type());
            let Some(&at) = positions.get(found.name()) else {
                positions.insert(found.name(), fields.len());
                fields.push(Field::clone(found).with_data_type(found_type).with_nullable(true));
                continue;
            };
            match wider(fields[at].data_type(), &found_type) {
                Some(common_type) => fields[at].set_data_type(common_type),
                None if !is_needed(found.name()) => {}
                None => {
                    let reason = format!(
                        "its column `{}` has the type {found_type}, and {} in earlier files; choose one with `Files::column_type`",
                        found.name(),
                        fields[at].data_type()
                    );
                    return Err(file.error(reason));
                }
            }
        }
    }
    Ok((fields, summaries.iter().map(|(_, rows)| rows).sum()))
}

/// The columns of one file.
pub(crate) fn schema(file: &Stamp) -> Result<SchemaRef> {
    let footer = footer(file)?;
    Ok(footer.schema().clone())
}

pub(super) fn has_column(file: &Stamp, name: &str) -> Result<bool> {
    let footer = footer(file)?;
    Ok(footer.schema().index_of(name).is_ok())
}

/// The positions of `fields` among the top-level columns of the file. A field that the file lacks is left out.
fn roots(footer: &ArrowReaderMetadata, fields: &Fields) -> Vec<usize> {
    fields.iter().filter_map(|field| footer.schema().index_of(field.name()).ok()).collect()
}

/// The positions of the primitive columns that store the top-level columns at `roots`.
fn leaves(footer: &ArrowReaderMetadata, roots: &[usize]) -> Vec<usize> {
    let schema = footer.parquet_schema();
    (0..schema.num_columns()).filter(|leaf| roots.contains(&schema.get_column_root_idx(*leaf))).collect()
}

/// An estimate of a column chunk's size in memory. The size in the file is not enough, since dictionary encoding makes it smaller.
fn decoded_bytes(chunk: &ColumnChunkMetaData) -> u64 {
    let bytes_per_value = 8;
    let value_bytes = bytes_per_value * chunk.num_values() + chunk.unencoded_byte_array_data_bytes().unwrap_or(0);
    let bytes = chunk.uncompressed_size().max(value_bytes);
    bytes.max(0) as u64
}

/// Joins small row groups, and divides large ones. Each portion comes with its size in memory.
pub(super) fn portions(file: &File, columns: &Columns, pruner: &Pruner, block_bytes: u64) -> Result<Vec<(Rows, u64)>> {
    let footer = footer(&file.stamp)?;
    let leaves = leaves(&footer, &roots(&footer, columns.fields()));
    let row_bytes_min = columns.fields().iter().map(|field| fixed_bytes(field.data_type())).sum();
    let is_kept = pruner.keeps_groups(&footer);
    let mut portions = Vec::<(Rows, u64)>::new();
    for (index, group) in footer.metadata().row_groups().iter().enumerate() {
        if !is_kept[index] {
            continue;
        }
        let rows = group.num_rows().max(0) as u64;
        let bytes: u64 = leaves.iter().map(|leaf| decoded_bytes(group.column(*leaf))).sum();
        let bytes = bytes.max(rows.saturating_mul(row_bytes_min));
        if let Some((last, last_bytes)) = portions.last_mut()
            && last_bytes.saturating_add(bytes) < block_bytes
        {
            last.groups.push(index);
            last.range.end += rows;
            *last_bytes += bytes;
            continue;
        }
        let parts = bytes.div_ceil(block_bytes).clamp(1, rows.max(1));
        // A part of a divided group counts as a whole block, so that no later group joins it.
        let part_bytes = bytes.min(block_bytes);
        for part in 0..parts {
            let start = rows * part / parts;
            let end = rows * (part + 1) / parts;
            portions.push((Rows { groups: vec![index], range: start..end }, part_bytes));
        }
    }
    Ok(portions)
}

/// The byte ranges of the file that hold the columns at `roots` in the row groups `groups`.
fn chunk_ranges(footer: &ArrowReaderMetadata, roots: &[usize], groups: &[usize]) -> Vec<Range<u64>> {
    let leaves = leaves(footer, roots);
    let mut ranges = Vec::new();
    for group in groups {
        let group = footer.metadata().row_group(*group);
        for leaf in &leaves {
            let (start, bytes) = group.column(*leaf).byte_range();
            ranges.push(start..start + bytes);
        }
    }
    ranges
}

/// Reads a column for each wanted field, or `None` if the file lacks it. Also returns the number of rows. Without rows, all are `None`.
pub(super) fn read(stamp: &Stamp, rows: &Rows, wanted: &Columns) -> Result<(Vec<Option<ArrayRef>>, usize)> {
    let footer = footer(stamp)?;
    let fields = wanted.fields();
    let roots = roots(&footer, fields);
    let count = (rows.range.end - rows.range.start) as usize;
    if roots.is_empty() || count == 0 {
        return Ok((vec![None; fields.len()], count));
    }
    let tables = match stamp.file()? {
        Some(file) => decode(file, footer, roots, rows),
        None => {
            let chunks = chunk_ranges(&footer, &roots, &rows.groups);
            let pages = Pages::of_chunks(stamp, chunks.into_iter())?;
            decode(pages, footer, roots, rows)
        }
    };
    let tables = tables.map_err(|error| stamp.error(error))?;
    let table = concat(&tables)?;
    if table.num_rows() != count {
        return Err(stamp.error(format!("it gives {} of {count} rows; its footer is wrong", table.num_rows())));
    }
    let mut columns = Vec::new();
    for field in fields {
        let Some(values) = table.column_by_name(field.name()) else {
            columns.push(None);
            continue;
        };
        let values = convert(values, field.data_type())
            .map_err(|error| stamp.error(format!("the column `{}`: {error}", field.name())))?;
        columns.push(Some(values));
    }
    Ok((columns, count))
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
    let reader = reader.with_batch_size(count).build()?;
    Ok(reader.collect::<Result<_, _>>()?)
}
