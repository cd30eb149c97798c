//! The remote functions of a pipeline. Neighbouring built-in steps run in one task.

use std::{collections::BTreeSet, io, sync::Arc};

use actinic::remote;
use arrow::{
    array::{ArrayRef, RecordBatchOptions, UInt32Array},
    compute::{concat_batches, filter_record_batch, take_record_batch},
    datatypes::{Field, Schema},
    ipc::writer::StreamWriter,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64_with_seed, Xxh3};

use crate::{
    aggregate::{aggregate, key_rows, Reduction},
    expr::index_of,
    join::{comparable_keys, join},
    read::Split,
    types::{unpack, used_bytes},
    write::Part,
    Error, Expr, JoinKind, RecordBatch, Result, Table,
};

/// A built-in step on one block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Op {
    Select(Vec<String>),
    Filter(Expr),
    WithColumn(String, Expr),
    Aggregate(Vec<String>, Vec<Reduction>),
    /// With the right blocks of the task.
    Join(Vec<String>, JoinKind),
    /// Orders the rows at random, from this seed.
    Permute(u64),
    /// Leaves the number of rows, and no column.
    Write(Part),
}

impl Op {
    /// The columns that this step needs, if the later ones need `later`. `None` means all.
    pub(crate) fn needs(&self, later: Option<BTreeSet<String>>) -> Option<BTreeSet<String>> {
        let with = |mut columns: BTreeSet<String>, expr: &Expr| {
            expr.add_columns_to(&mut columns);
            columns
        };
        match self {
            Self::Select(names) => Some(names.iter().cloned().collect()),
            Self::Aggregate(keys, reductions) => {
                Some(keys.iter().chain(reductions.iter().flat_map(|reduction| &reduction.1)).cloned().collect())
            }
            Self::Filter(condition) => Some(with(later?, condition)),
            Self::WithColumn(name, value) => {
                Some(with(later?.into_iter().filter(|other| other != name).collect(), value))
            }
            Self::Permute(_) => later,
            Self::Join(keys, _) => {
                // The name `x_right` depends on a column `x` on the left.
                let with_stem = |name: String| {
                    std::iter::successors(Some(name), |name| name.strip_suffix("_right").map(str::to_owned))
                };
                Some(later?.into_iter().flat_map(with_stem).chain(keys.iter().cloned()).collect())
            }
            Self::Write(_) => None,
        }
    }

    fn apply(&self, table: Table, right: &[RecordBatch]) -> Result<Table> {
        Ok(match self {
            Self::Select(names) => table
                .project(&names.iter().map(|name| index_of(table.schema_ref(), name)).collect::<Result<Vec<_>>>()?)?,
            Self::Filter(condition) => filter_record_batch(&table, &condition.evaluate_condition(&table)?)?,
            Self::WithColumn(name, value) => {
                let names = table.schema_ref().fields().iter().map(|field| field.name().clone());
                let mut columns: Vec<_> = names.zip(table.columns().iter().cloned()).collect();
                match table.schema_ref().index_of(name) {
                    Ok(at) => columns[at].1 = value.evaluate(&table)?,
                    Err(_) => columns.push((name.clone(), value.evaluate(&table)?)),
                }
                table_of(columns, table.num_rows())?
            }
            Self::Aggregate(keys, reductions) => aggregate(&table, keys, reductions)?,
            Self::Join(keys, kind) => join(&unpack(&table)?, &concat_unpacked(right)?, keys, *kind)?,
            Self::Permute(seed) => {
                let mut rows: Vec<u32> = (0..table.num_rows() as u32).collect();
                fastrand::Rng::with_seed(*seed).shuffle(&mut rows);
                take_rows(&table, rows)?
            }
            Self::Write(part) => {
                part.write(&table)?;
                table.project(&[])?
            }
        })
    }
}

/// A table of these columns, which may all contain nulls.
pub(crate) fn table_of(columns: Vec<(String, ArrayRef)>, rows: usize) -> Result<Table> {
    let mut names = BTreeSet::new();
    if let Some((name, _)) = columns.iter().find(|(name, _)| !names.insert(name)) {
        return Err(Error::Invalid(format!("two columns would have the name `{name}`; rename one with `with_column` and `select`, or with `Aggregate::named`. The columns of a file get other names from a schema")));
    }
    let fields: Vec<_> =
        columns.iter().map(|(name, values)| Field::new(name, values.data_type().clone(), true)).collect();
    let (columns, options) =
        (columns.into_iter().map(|(_, values)| values).collect(), RecordBatchOptions::new().with_row_count(Some(rows)));
    Ok(Table::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)?)
}

fn take_rows(table: &Table, rows: Vec<u32>) -> Result<Table> {
    match table.num_columns() {
        0 => table_of(Vec::new(), rows.len()),
        _ => Ok(take_record_batch(table, &UInt32Array::from(rows))?),
    }
}

/// The names and types of the columns, for comparisons and errors.
pub(crate) fn describe(schema: &Schema) -> String {
    let columns: Vec<_> =
        schema.fields().iter().map(|field| format!("{}: {}", field.name(), field.data_type())).collect();
    columns.join(", ")
}

/// Joins tables with the same columns. Whether a column may contain nulls can differ.
pub(crate) fn concat<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Result<Table> {
    let tables: Vec<&Table> = tables.into_iter().collect();
    let (first, others) = match &tables[..] {
        [] => return table_of(Vec::new(), 0),
        [only] => return Ok((*only).clone()),
        [first, others @ ..] => (first, others),
    };
    let mut schema = first.schema();
    for other in others.iter().filter(|other| other.schema_ref() != first.schema_ref()) {
        let (expected, found) = (describe(&schema), describe(other.schema_ref()));
        if expected != found {
            return Err(Error::Invalid(format!("one block has the columns ({expected}), and another one ({found})")));
        }
        schema = Arc::new(Schema::new(
            schema.fields().iter().map(|field| Field::clone(field).with_nullable(true)).collect::<Vec<_>>(),
        ));
    }
    Ok(concat_batches(&schema, tables)?)
}

/// For steps that regroup rows. Each piece of a dictionary or of views would keep the values of all rows.
fn concat_unpacked(blocks: &[RecordBatch]) -> Result<Table> {
    concat(&blocks.iter().map(|block| unpack(block)).collect::<Result<Vec<_>>>()?)
}

/// The size with plain columns, which is the same in each process.
fn bytes_of(table: &Table) -> u64 {
    unpack(table).as_ref().unwrap_or(table).columns().iter().map(|values| used_bytes(values)).sum::<usize>() as u64
}

/// The size of a block.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Stats {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// The memory that its task has needed for it.
    pub(crate) footprint: u64,
    /// A hash of its contents, if requested.
    pub(crate) digest: u64,
}

impl Stats {
    /// `working` is the size of the largest table before it in the same task.
    fn of(table: &Table, working: u64, needs_digest: bool) -> Result<Self> {
        let (bytes, mut hasher) = (bytes_of(table), Hasher::default());
        if needs_digest {
            StreamWriter::try_new(&mut hasher, table.schema_ref())?.write(table)?;
        }
        // A step has its input and its output. A result also exists in encoded form, and in the object store.
        Ok(Self { rows: table.num_rows() as u64, bytes, footprint: 2 * working + 3 * bytes, digest: hasher.digest() })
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
    /// Read instead of the blocks in the arguments.
    pub(crate) split: Option<Split>,
    pub(crate) ops: Vec<Op>,
    pub(crate) needs_digest: bool,
}

#[remote]
pub(crate) fn transform(job: Job, blocks: Vec<RecordBatch>, right: Vec<RecordBatch>) -> Result<(RecordBatch, Stats)> {
    let mut table = match (&job.split, job.ops.first()) {
        (Some(split), _) => split.read()?,
        (None, Some(Op::Permute(_) | Op::Join(..))) => concat_unpacked(&blocks)?,
        (None, _) => concat(blocks.iter().map(|block| &**block))?,
    };
    let mut working = 0;
    for op in &job.ops {
        working = working.max(bytes_of(&table));
        table = op.apply(table, &right)?;
    }
    let stats = Stats::of(&table, working + right.iter().map(|block| bytes_of(block)).sum::<u64>(), job.needs_digest)?;
    Ok((table.into(), stats))
}

#[remote]
pub(crate) fn measure(block: RecordBatch, needs_digest: bool) -> Result<Stats> {
    Stats::of(&block, 0, needs_digest)
}

/// Divides rows into `count` blocks: by a hash of their keys, or without keys at random.
#[remote]
pub(crate) fn partition_rows(
    blocks: Vec<RecordBatch>,
    keys: Vec<String>,
    seed: u64,
    count: usize,
) -> Result<Vec<RecordBatch>> {
    let (table, mut rows) = (concat_unpacked(&blocks)?, vec![Vec::new(); count]);
    if keys.is_empty() {
        let mut random = fastrand::Rng::with_seed(seed);
        (0..table.num_rows() as u32).for_each(|row| rows[random.usize(..count)].push(row));
    } else {
        for (row, key) in key_rows(&comparable_keys(&table, &keys)?)?.iter().enumerate() {
            rows[(xxh3_64_with_seed(key.data(), seed) % count as u64) as usize].push(row as u32);
        }
    }
    rows.into_iter().map(|rows| take_rows(&table, rows).map(Into::into)).collect()
}
