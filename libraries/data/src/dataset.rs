//! `Dataset`: the description of a pipeline, and its translation into a plan.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use actinic::{Handle, ObjectRef, Tensor};
use arrow::datatypes::SchemaRef;

use crate::{
    aggregate::phases,
    batches::to_tensor,
    exchange::{references, total, Exchange, Purpose},
    execute::{Block, BlockRef, Blocks, Input, Inputs, Plan, Step},
    read::{local, Files, Format},
    tasks::{concat, Op},
    write::write,
    Aggregate, Batches, CsvOptions, Error, Expr, JoinKind, RecordBatch, Result, Written,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) block_bytes: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) parallelism: Option<usize>,
    /// Whether a write that resumes looks for changes of the functions.
    pub(crate) checks_functions: bool,
}

#[derive(Clone)]
enum Source {
    Files(Files),
    Blocks(Vec<BlockRef>),
    /// The index and the number of shards.
    Shard(Dataset, u64, u64),
    Shuffle(Dataset, u64),
    /// Partial results, their keys, and the steps that merge them.
    Group(Dataset, Vec<String>, Vec<Op>),
    Join([Dataset; 2], Vec<String>, JoinKind),
}

/// Rows from a source, after some steps. It is a description: each read or write runs the pipeline again, in the runtime of its thread.
///
/// Rows keep their order, except in [`shuffle`](Self::shuffle), [`group_by`](Self::group_by) and [`join`](Self::join). On a cluster, each node
/// needs the files and the output folder at the same path.
#[derive(Clone)]
#[must_use]
pub struct Dataset {
    source: Arc<Source>,
    steps: Vec<Step>,
    pub(crate) limits: Limits,
}

type Needed = Option<BTreeSet<String>>;

fn owned(names: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    names.into_iter().map(|name| name.as_ref().to_owned()).collect()
}

/// Every `count`-th input. If there is none, it gives the first one without its rows, so that later steps find their columns.
fn shard_of(mut inputs: Inputs, index: u64, count: u64) -> Inputs {
    let (mut at, mut first) = (0, None);
    Box::new(std::iter::from_fn(move || {
        for input in inputs.by_ref() {
            at += 1;
            if (at - 1) % count == index || input.is_err() {
                first = None;
                return Some(input);
            }
            first = first.take().or(input.ok().filter(|_| at == 1));
        }
        let mut empty = first.take()?;
        empty.ops.push(Op::Filter(crate::lit(false)));
        Some(Ok(empty))
    }))
}

impl Dataset {
    fn of(source: Source) -> Self {
        let limits = Limits { block_bytes: 16 << 20, memory_bytes: 1 << 30, parallelism: None, checks_functions: true };
        Self { source: Arc::new(source), steps: Vec::new(), limits }
    }

    fn of_files(path: &Path, format: Format, schema: Option<SchemaRef>) -> Self {
        Self::of(Source::Files(Files { path: path.to_owned(), format, schema }))
    }

    fn then(mut self, op: Op) -> Self {
        self.steps.push(Step::Op(op));
        self
    }

    /// A dataset that has this one in its source.
    fn within(self, source: impl FnOnce(Self) -> Source) -> Self {
        Self { limits: self.limits, ..Self::of(source(self)) }
    }

    /// Reads a Parquet file, or all files in a folder and below it. Names that begin with `.` or `_` are left out.
    pub fn read_parquet(path: impl AsRef<Path>) -> Self {
        Self::of_files(path.as_ref(), Format::Parquet, None)
    }

    /// As [`Dataset::read_parquet`], for CSV with a header.
    pub fn read_csv(path: impl AsRef<Path>) -> Self {
        Self::read_csv_with(path, CsvOptions::default())
    }

    /// As [`Dataset::read_csv`], with options.
    pub fn read_csv_with(path: impl AsRef<Path>, CsvOptions { delimiter, has_header, schema }: CsvOptions) -> Self {
        Self::of_files(path.as_ref(), Format::Csv { delimiter, has_header }, schema)
    }

    /// As [`Dataset::read_parquet`], for one JSON object on each line. The columns are inferred from the first 10,000 rows.
    /// Another field is an error.
    pub fn read_json_lines(path: impl AsRef<Path>) -> Self {
        Self::of_files(path.as_ref(), Format::JsonLines, None)
    }

    /// As [`Dataset::read_json_lines`], with the names and types of all fields.
    pub fn read_json_lines_with(path: impl AsRef<Path>, schema: SchemaRef) -> Self {
        Self::of_files(path.as_ref(), Format::JsonLines, Some(schema))
    }

    /// Each object is one block. They come from `put`, or from tasks of the program. All need the same columns, so give an empty dataset
    /// one block without rows.
    pub fn from_blocks(blocks: impl IntoIterator<Item = ObjectRef<RecordBatch>>) -> Self {
        Self::of(Source::Blocks(blocks.into_iter().collect()))
    }

    /// The intended size of a block of the whole pipeline, 1 KiB at least. The default is 16 MiB.
    ///
    /// It also applies to the right side of a join, but not to a [shard](Self::shard) within a shuffle, a group or a join.
    pub fn block_bytes(mut self, bytes: u64) -> Self {
        self.limits.block_bytes = bytes.clamp(1 << 10, 1 << 30);
        if let Source::Shard(all, index, count) = &*self.source {
            self.source = Arc::new(Source::Shard(all.clone().block_bytes(bytes), *index, *count));
        }
        self
    }

    /// The memory for the blocks that run or wait for the reader, in all processes together. The default is 1 GiB.
    ///
    /// A block starts only if it and the started ones fit, judged by the largest of the last 64. One block can always run. So the limit is
    /// exceeded only by one block that is too large for it, or by the started blocks if they are suddenly larger. The rows that wait for a
    /// shuffle, a group or a join do not count: they are in the object store, which spills to disk.
    pub fn memory_limit(mut self, bytes: u64) -> Self {
        self.limits.memory_bytes = bytes;
        self
    }

    /// The most blocks that run or wait for the reader. The default is twice the CPUs of the cluster.
    pub fn parallelism(mut self, blocks: usize) -> Self {
        self.limits.parallelism = Some(blocks);
        self
    }

    /// A [write](Self::write_parquet) keeps the files of an earlier run although a function may have changed. This suits a repair that does
    /// not affect those files.
    pub fn resume_unchecked(mut self) -> Self {
        self.limits.checks_functions = false;
        self
    }

    /// Keeps these columns, in this order. Columns that no step needs are not decoded from CSV and Parquet.
    pub fn select(self, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.then(Op::Select(owned(columns)))
    }

    /// Keeps the rows for which the condition is true, and not false or null.
    pub fn filter(self, condition: Expr) -> Self {
        self.then(Op::Filter(condition))
    }

    /// Adds a column, or replaces the one with this name.
    pub fn with_column(self, name: &str, value: Expr) -> Self {
        self.then(Op::WithColumn(name.to_owned(), value))
    }

    /// Replaces each block by the result of a remote function: `map_batches(|block| clean.remote(block))`.
    ///
    /// A block can have no rows. The results can have any number of rows, and must all have the same columns.
    pub fn map_batches(
        mut self,
        map: impl Fn(ObjectRef<RecordBatch>) -> ObjectRef<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        self.steps.push(Step::Map(Arc::new(move |_, block| map(block))));
        self
    }

    /// As [`Dataset::map_batches`], with a method of these actors in turn. This suits a model that takes long to load.
    ///
    /// # Panics
    /// If there is no actor.
    pub fn map_batches_on<H: Handle>(
        mut self,
        actors: Vec<H>,
        map: impl Fn(&H, ObjectRef<RecordBatch>) -> ObjectRef<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        assert!(!actors.is_empty(), "map_batches_on needs an actor");
        self.steps.push(Step::Map(Arc::new(move |index, block| map(&actors[index as usize % actors.len()], block))));
        self
    }

    /// Every `count`-th block, from the one at `index`. The shards have each row once together. They differ in size, and with few blocks some
    /// are empty; lower [`block_bytes`](Self::block_bytes) then.
    pub fn shard(self, index: u64, count: u64) -> Self {
        self.within(|all| Source::Shard(all, index, count))
    }

    /// Orders all rows at random. The same seed, source, steps and block size give the same order.
    pub fn shuffle(self, seed: u64) -> Self {
        self.within(|all| Source::Shuffle(all, seed))
    }

    /// One row for each combination of keys, with the keys and the aggregates. Null is a key like any other.
    pub fn group_by(
        self,
        keys: impl IntoIterator<Item = impl AsRef<str>>,
        aggregates: impl IntoIterator<Item = Aggregate>,
    ) -> Self {
        let keys = owned(keys);
        let (partial, merge) = phases(&keys, &aggregates.into_iter().collect::<Vec<_>>());
        self.then(partial).within(|partials| Source::Group(partials, keys, merge))
    }

    /// One row with the aggregates of all rows.
    pub fn aggregate(self, aggregates: impl IntoIterator<Item = Aggregate>) -> Self {
        self.group_by([""; 0], aggregates)
    }

    /// Combines each row with the rows of `right` that have equal keys. A null key matches nothing. A right column with the name of a left one
    /// gets the ending `_right`; it is an error if that name is taken, too. Both keys must be integers, or have the same type.
    ///
    /// Give the smaller dataset as `right`. If it fits into one block, the left rows stream past it in their order. All right rows of one key
    /// must fit into memory.
    pub fn join(self, right: Self, keys: impl IntoIterator<Item = impl AsRef<str>>, kind: JoinKind) -> Self {
        self.within(|left| Source::Join([left, right], owned(keys), kind))
    }

    /// Runs the pipeline, and keeps its blocks in the object store. Several epochs or branches then read them without running it again.
    ///
    /// # Errors
    /// The first error of a file, a step or a function.
    pub fn materialize(&self) -> Result<Self> {
        Ok(Self { limits: self.limits, ..Self::from_blocks(references(self.run(None, false)?.0)) })
    }

    /// The rows in batches of `rows`; the last one can be smaller. Blocks start only as fast as the program reads.
    ///
    /// # Errors
    /// As [`Dataset::materialize`]. The iterator gives the errors that occur later.
    pub fn batches(&self, rows: usize) -> Result<Batches> {
        if rows == 0 {
            return Err(Error::Invalid("a batch needs one row or more".to_owned()));
        }
        Ok(Batches { blocks: Blocks::new(self.plan(None, false)?, self.limits, false)?, rows, pending: [].into() })
    }

    /// As [`Dataset::batches`], for a trainer: these columns as matrices of the shape `[rows, columns]`. A null becomes NaN.
    ///
    /// # Errors
    /// As [`Dataset::batches`], and if a column has no numbers.
    pub fn tensors<C: IntoIterator<Item: AsRef<str>>>(
        &self,
        columns: C,
        rows: usize,
    ) -> Result<impl Iterator<Item = Result<Tensor<f32>>> + Send + use<C>> {
        let names = owned(columns);
        Ok(self.clone().select(&names).batches(rows)?.map(move |batch| to_tensor(&*batch?, &names)))
    }

    /// All rows as one batch in this process.
    ///
    /// # Errors
    /// As [`Dataset::materialize`].
    pub fn collect(&self) -> Result<RecordBatch> {
        let mut blocks = Blocks::new(self.plan(None, false)?, self.limits, false)?;
        let tables = std::iter::from_fn(|| blocks.next_table()).collect::<Result<Vec<_>>>()?;
        Ok(concat(&tables)?.into())
    }

    /// The number of rows.
    ///
    /// # Errors
    /// As [`Dataset::materialize`].
    pub fn count(&self) -> Result<u64> {
        Blocks::new(self.clone().select([""; 0]).plan(None, false)?, self.limits, false)?
            .map(|block| Ok(block?.stats.rows))
            .sum()
    }

    /// Writes each block to a file `part-NUMBER.parquet` in a folder, with Snappy compression, and then the file `_SUCCESS`.
    ///
    /// After a crash or an error, the same call writes only the missing files. No row is then missing or written twice. If the input files, the
    /// built-in steps or the block size have changed, it starts again.
    ///
    /// With functions of the program, it resumes only in the same executable, and if the first block gives the same file again. It cannot
    /// detect a changed argument that affects only other blocks.
    ///
    /// # Errors
    /// As [`Dataset::materialize`]. If the folder is a URL, has other files or a complete output, another run writes to it, or a function
    /// may have changed.
    pub fn write_parquet(&self, folder: impl AsRef<Path>) -> Result<Written> {
        write(self, local(folder.as_ref())?, Format::Parquet)
    }

    /// As [`Dataset::write_parquet`], as CSV with a header in each file.
    ///
    /// # Errors
    /// As [`Dataset::write_parquet`].
    pub fn write_csv(&self, folder: impl AsRef<Path>) -> Result<Written> {
        write(self, local(folder.as_ref())?, Format::Csv { delimiter: b',', has_header: true })
    }

    /// As [`Dataset::write_parquet`], as JSON lines.
    ///
    /// # Errors
    /// As [`Dataset::write_parquet`].
    pub fn write_json_lines(&self, folder: impl AsRef<Path>) -> Result<Written> {
        write(self, local(folder.as_ref())?, Format::JsonLines)
    }

    /// This dataset as a part of a pipeline with these limits.
    fn under(&self, limits: Limits) -> Self {
        Self { limits, ..self.clone() }
    }

    /// All blocks, and their signature.
    fn run(&self, needed: Needed, is_signed: bool) -> Result<(Vec<Block>, String)> {
        let blocks = Blocks::new(self.plan(needed, false)?, self.limits, is_signed)?.collect::<Result<Vec<_>>>()?;
        let signature = blocks.iter().filter(|_| is_signed).map(|block| format!("{:x} ", block.stats.digest)).collect();
        Ok((blocks, signature))
    }

    /// Runs all that comes before a shuffle, a group or a join. `needed` are the columns that the caller uses. With `is_signed`, the plan gets a
    /// valid signature.
    pub(crate) fn plan(&self, needed: Needed, is_signed: bool) -> Result<Plan> {
        let needed = self.steps.iter().rev().fold(needed, |later, step| match step {
            Step::Op(op) | Step::Join(op, _) => op.needs(later),
            Step::Map(_) => None,
        });
        let mut plan = self.plan_source(needed, is_signed)?;
        for step in &self.steps {
            plan.signature += &if let Step::Op(op) = step { format!(" {op:?}") } else { " map".to_owned() };
            plan.steps.push(step.clone());
        }
        Ok(plan)
    }

    fn plan_source(&self, needed: Needed, is_signed: bool) -> Result<Plan> {
        let limits = self.limits;
        let new = |inputs: Inputs, signature: String| Plan {
            inputs,
            steps: Vec::new(),
            last: None,
            signature: format!("{} {signature}", limits.block_bytes),
        };
        let exchange = |purpose, sides, seed| Box::new(Exchange::new(purpose, sides, seed, limits));
        Ok(match &*self.source {
            Source::Files(files) => {
                let listed = files.list()?;
                // The splits of a Parquet file depend on the needed columns, which follow from the steps.
                let signature = format!("{:?} {:?} {listed:?}", files.format, files.schema);
                let splits = files.splits(listed, needed.as_ref(), limits.block_bytes)?;
                new(Box::new(splits.map(|split| Ok(Input { split: Some(split?), ..Input::default() }))), signature)
            }
            Source::Blocks(blocks) => {
                let signature = if is_signed {
                    Self { steps: Vec::new(), ..self.clone() }.run(None, true)?.1
                } else {
                    String::new()
                };
                new(
                    Box::new(
                        blocks.clone().into_iter().map(|block| Ok(Input { blocks: vec![block], ..Input::default() })),
                    ),
                    signature,
                )
            }
            Source::Shard(_, index, count) if index >= count => {
                return Err(Error::Invalid(format!("there is no shard {index} of {count}")))
            }
            Source::Shard(all, index, count) => {
                // With all columns and its own block size, since the blocks must not depend on what each reader needs.
                let limits = Limits { block_bytes: all.limits.block_bytes, ..limits };
                let (plan, index, count) = (all.under(limits).plan(None, is_signed)?, *index, *count);
                let signature = format!("{} shard {index}/{count}", plan.signature);
                Plan { inputs: shard_of(plan.inputs, index, count), signature, ..plan }
            }
            Source::Shuffle(all, seed) => {
                // With all columns, so that the order does not depend on later steps.
                let (blocks, signature) = all.under(limits).run(None, is_signed)?;
                new(exchange(Purpose::Shuffle, (blocks, Vec::new()), *seed), format!("{signature} shuffle {seed}"))
            }
            Source::Group(partials, keys, merge) => {
                let (blocks, signature) = partials.under(limits).run(None, is_signed)?;
                new(
                    exchange(Purpose::Group(keys.clone(), merge.clone()), (blocks, Vec::new()), 0),
                    format!("{signature} {merge:?}"),
                )
            }
            Source::Join(_, keys, _) if keys.is_empty() => return Err(Error::Invalid("a join needs a key".to_owned())),
            Source::Join([left, right], keys, kind) => {
                let op = Op::Join(keys.clone(), *kind);
                let (left, needed) = (left.under(limits), op.needs(needed));
                let (right, of_right) = right.under(limits).run(needed.clone(), is_signed)?;
                if total(&right, |stats| stats.bytes) <= limits.block_bytes {
                    let mut plan = left.plan(needed, is_signed)?;
                    plan.signature += &format!(" {op:?} {of_right}");
                    plan.steps.push(Step::Join(op, references(right)));
                    return Ok(plan);
                }
                let (left, of_left) = left.run(needed, is_signed)?;
                new(
                    exchange(Purpose::Join(keys.clone(), op.clone()), (left, right), 0),
                    format!("{of_left} {op:?} {of_right}"),
                )
            }
        })
    }
}
