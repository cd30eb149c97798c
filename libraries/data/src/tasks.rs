//! The remote functions of a pipeline. Neighbouring built-in steps run in one task.

use std::{io, ops::Range};

use actinic::remote;
use arrow::{array::UInt32Array, ipc::writer::StreamWriter};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64_with_seed, Xxh3};

use crate::{
    blank,
    compute::{encoded, encoded_keys, join_cuts, most_matches, sort_columns, JoinCut, Matches},
    op::Op,
    read::{Skipped, Split},
    store::Stamp,
    table::{bytes_of, concat, concat_unpacked, slice, take_rows},
    unite::BlockColumns,
    write::Part,
    RecordBatch, Result, SortKey, Table,
};

/// What a task reports about its block.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Stats {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// The memory that the task has needed for the block.
    pub(crate) footprint: u64,
    /// A hash of the block's contents, if requested.
    pub(crate) digest: u64,
    /// The files to which the block was written.
    pub(crate) files: Vec<String>,
    pub(crate) skipped: Skipped,
    /// The columns of the block, or after a write the columns that were written. `None` for a piece from an exchange.
    pub(crate) columns: Option<BlockColumns>,
}

impl Stats {
    /// `working` is the size of the largest intermediate table of the same task.
    pub(crate) fn of(table: &Table, working: u64, needs_digest: bool) -> Result<Self> {
        let bytes = bytes_of(table);
        let mut hasher = Hasher::default();
        if needs_digest {
            let mut writer = StreamWriter::try_new(&mut hasher, table.schema_ref())?;
            writer.write(table)?;
        }
        // A step holds both its input and its output. The result exists three times: as a table, in encoded form, and in the object store.
        let footprint = 2 * working + 3 * bytes;
        let columns = Some(BlockColumns::of(table));
        Ok(Self {
            rows: table.num_rows() as u64,
            bytes,
            footprint,
            digest: hasher.digest(),
            columns,
            ..Self::default()
        })
    }
}

#[derive(Default)]
pub(crate) struct Hasher(Xxh3);

impl Hasher {
    pub(crate) fn digest(&self) -> u64 {
        self.0.digest()
    }
}

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Job {
    /// If set, the task reads this split instead of the blocks in its arguments.
    pub(crate) split: Option<Split>,
    pub(crate) ops: Vec<Op>,
    /// Where the rows are written. If set, the returned block has the columns, but no rows.
    pub(crate) part: Option<Part>,
    pub(crate) needs_digest: bool,
}

fn tables(blocks: &[RecordBatch]) -> impl Iterator<Item = &Table> {
    blocks.iter().map(|block| &**block)
}

/// Whether any block has a row. Callers check this before they use keys: a block without rows can be [blank], and then has no key columns.
fn has_rows(blocks: &[RecordBatch]) -> bool {
    tables(blocks).any(|table| table.num_rows() > 0)
}

#[remote(id = "actinic_data::tasks::transform")]
pub(crate) fn transform(job: Job, blocks: Vec<RecordBatch>, right: Vec<RecordBatch>) -> Result<(RecordBatch, Stats)> {
    let mut skipped = Skipped::default();
    let mut table = match &job.split {
        Some(split) => split.read(&mut skipped)?,
        // The rows of a single block are not regrouped, so it keeps its dictionaries and views.
        None if blocks.len() == 1 => concat(tables(&blocks))?,
        None => concat_unpacked(tables(&blocks))?,
    };
    let right = concat_unpacked(tables(&right))?;
    let mut working = 0;
    for op in &job.ops {
        working = working.max(bytes_of(&table));
        table = blank::apply(op, &table, &right)?;
    }
    let mut stats = Stats::of(&table, working + bytes_of(&right), job.needs_digest)?;
    stats.skipped = skipped;
    if let Some(part) = &job.part {
        table = part.fitted(&table)?;
        stats.files = part.write(&table)?;
        stats.columns = Some(BlockColumns::of(&table));
        table = Table::new_empty(table.schema());
    }
    Ok((table.into(), stats))
}

#[remote(id = "actinic_data::tasks::measure")]
pub(crate) fn measure(block: RecordBatch, needs_digest: bool) -> Result<Stats> {
    Stats::of(&block, 0, needs_digest)
}

#[remote(id = "actinic_data::tasks::measure_piece")]
pub(crate) fn measure_piece(piece: RecordBatch) -> Stats {
    Stats { rows: piece.num_rows() as u64, bytes: bytes_of(&piece), ..Stats::default() }
}

/// Rewrites one output file with these columns.
#[remote(id = "actinic_data::tasks::retype_file")]
pub(crate) fn retype_file(part: Part, file: Stamp, columns: RecordBatch) -> Result<()> {
    part.retype(&file, columns.schema())
}

#[remote(id = "actinic_data::tasks::cut_rows")]
pub(crate) fn cut_rows(block: RecordBatch, ranges: Vec<Range<u64>>) -> Vec<RecordBatch> {
    ranges.iter().map(|rows| slice(&block, rows).into()).collect()
}

#[remote(id = "actinic_data::tasks::cut_join")]
pub(crate) fn cut_join(
    left: Vec<RecordBatch>,
    right: Vec<RecordBatch>,
    keys: Vec<String>,
    block_bytes: u64,
) -> Result<Vec<JoinCut>> {
    if !has_rows(&left) || !has_rows(&right) {
        return Ok(Vec::new());
    }
    let left = concat_unpacked(tables(&left))?;
    let right = concat_unpacked(tables(&right))?;
    join_cuts(&left, &right, &keys, block_bytes)
}

#[remote(id = "actinic_data::tasks::measure_keys")]
pub(crate) fn measure_keys(right: Vec<RecordBatch>, keys: Vec<String>) -> Result<Matches> {
    if !has_rows(&right) {
        return Ok(Matches::default());
    }
    let right = concat_unpacked(tables(&right))?;
    most_matches(&right, &keys)
}

/// How [`partition_rows`] chooses the part of a row.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Rule {
    Random(u64),
    /// By a hash of the keys. The fields are the key columns (`None` for all columns) and the seed of the hash.
    Hash(Option<Vec<String>>, u64),
    /// As `Hash`, but rows with a null key go to all parts in turn, since they match nothing.
    Join(Vec<String>, u64),
    /// By sort order. The fields are the keys, the first row's number, and the lowest [sort key](sort_keys) of each part except the first.
    Range(Vec<SortKey>, u64, Vec<Bytes>),
}

/// The sort key of every `step`-th row. Each key ends with the row's number, so that even equal rows can be divided among parts.
#[remote(id = "actinic_data::tasks::sort_keys")]
pub(crate) fn sort_keys(blocks: Vec<RecordBatch>, keys: Vec<SortKey>, first: u64, step: usize) -> Result<Vec<Bytes>> {
    let table = concat_unpacked(tables(&blocks))?;
    let row_numbers = 0..table.num_rows() as u32;
    let chosen = UInt32Array::from_iter_values(row_numbers.skip(step / 2).step_by(step));
    let mut columns = sort_columns(&table, &keys, first)?;
    for column in &mut columns {
        column.values = arrow::compute::take(&column.values, &chosen, None)?;
    }
    let rows = encoded(columns)?;
    Ok(rows.iter().map(|row| Bytes::copy_from_slice(row.data())).collect())
}

/// Divides rows into `count` blocks. Within each block, the rows keep their order.
#[remote(id = "actinic_data::tasks::partition_rows")]
pub(crate) fn partition_rows(blocks: Vec<RecordBatch>, rule: Rule, count: usize) -> Result<Vec<RecordBatch>> {
    let table = concat_unpacked(tables(&blocks))?;
    if !has_rows(&blocks) {
        return Ok(vec![table.into(); count]);
    }
    let part_of = |key: &[u8], seed: u64| (xxh3_64_with_seed(key, seed) % count as u64) as usize;
    let parts: Vec<usize> = match rule {
        Rule::Random(seed) => {
            let mut random = fastrand::Rng::with_seed(seed);
            (0..table.num_rows()).map(|_| random.usize(..count)).collect()
        }
        Rule::Hash(key_columns, seed) => {
            let names = match key_columns {
                Some(names) => names,
                None => table.schema_ref().fields().iter().map(|field| field.name().clone()).collect(),
            };
            let (keys, _) = encoded_keys(&table, &names)?;
            keys.iter().map(|key| part_of(key.data(), seed)).collect()
        }
        Rule::Join(names, seed) => {
            let (keys, nulls) = encoded_keys(&table, &names)?;
            let parts = (0..table.num_rows()).map(|row| match &nulls {
                Some(nulls) if nulls.is_null(row) => row % count,
                _ => part_of(keys.row(row).data(), seed),
            });
            parts.collect()
        }
        Rule::Range(sort_by, first_row, bounds) => {
            let columns = sort_columns(&table, &sort_by, first_row)?;
            let keys = encoded(columns)?;
            let part_in_range = |key: &[u8]| bounds.partition_point(|bound| bound.as_ref() <= key);
            keys.iter().map(|key| part_in_range(key.data())).collect()
        }
    };
    let mut rows_by_part = vec![Vec::new(); count];
    for (row, part) in parts.into_iter().enumerate() {
        rows_by_part[part].push(row as u32);
    }
    rows_by_part.into_iter().map(|rows| take_rows(&table, &UInt32Array::from(rows)).map(RecordBatch::from)).collect()
}
