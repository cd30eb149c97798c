//! `Dataset`: the description of a pipeline.

mod attempts;
mod results;

use std::{ops::Range, path::Path, sync::Arc};

use actinic::{Handle, ObjectRef};
use arrow::datatypes::FieldRef;
use serde::Serialize;
use serde_arrow::schema::{SchemaLike, TracingOptions};

pub(crate) use self::attempts::Attempts;
use crate::{
    execute::{Actors, Batching, BlockRef, Keepers, Limits, Map},
    op::Op,
    owned,
    read::{Condition, Opened},
    sql::Query,
    types::unpack,
    Aggregate, Error, Expr, Files, JoinKind, RecordBatch, Result, SortKey, Table,
};

#[derive(Clone)]
pub(crate) enum Source {
    Files(Box<Files>),
    /// Files that several scans of one query share.
    Opened(Arc<Opened>),
    Blocks {
        blocks: Vec<BlockRef>,
        empty: Option<Table>,
        may_divide: bool,
        keepers: Keepers,
    },
    /// The whole dataset, the index of the shard, and the number of shards.
    Shard(Dataset, u64, u64),
    Slice(Dataset, Range<u64>),
    Repartition(Dataset, u64),
    Shuffle(Dataset, u64),
    Sort(Dataset, Vec<SortKey>),
    /// The partial results, their key columns (`None` for all columns), and the step that merges the partial results.
    Group(Dataset, Option<Vec<String>>, Op),
    Join([Dataset; 2], Vec<String>, JoinKind),
    Union([Dataset; 2]),
    Sql(Query),
    /// The message of the error for a method that was used wrongly.
    Invalid(String),
}

type Start = dyn Fn(&Keepers) -> Result<Map> + Send + Sync;

/// A function that the user's program supplies.
#[derive(Clone)]
pub(crate) struct Function {
    /// Prepares the function for one run. Actors that it starts end with the last clone of the returned `Map`.
    pub(crate) start: Arc<Start>,
    pub(crate) batching: Batching,
}

#[derive(Clone)]
pub(crate) enum Stage {
    Op(Op),
    Map(Function),
    /// A filter that a later step applies. The source can use it to skip files and row groups.
    Hint(Condition),
    /// A later step asks for all columns, so an unexpected field in a file is an error.
    NeedsAll,
}

/// A table that is computed on demand: a source, and the steps that transform its rows.
///
/// ```
/// use actinic_data::{col, Dataset};
///
/// let _rt = actinic::Runtime::init()?;
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
///
/// let trips = Dataset::read_csv(&file);
/// // A step consumes its dataset. A clone shares the source, and copies no rows.
/// let long_trips = trips.clone().filter(col("km").gt(4));
/// assert_eq!(long_trips.count()?, 2);
/// assert_eq!(trips.count()?, 3);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A step only extends this description. Each method that gives a result runs the pipeline again, in the runtime of the calling thread.
///
/// | kind | methods |
/// |---|---|
/// | sources | [`read`](Self::read), [`read_parquet`](Self::read_parquet), [`read_csv`](Self::read_csv), [`read_json_lines`](Self::read_json_lines) |
/// | sources in the program | [`from_rows`](Self::from_rows), [`from_blocks`](Self::from_blocks), [`sql`](crate::sql()) |
/// | steps on each row | [`select`](Self::select), [`drop`](Self::drop), [`rename`](Self::rename), [`filter`](Self::filter), [`with_column`](Self::with_column) |
/// | steps with your code | [`map_batches`](Self::map_batches), [`map_batches_on`](Self::map_batches_on), `map_python` |
/// | steps on all rows | [`group_by`](Self::group_by), [`aggregate`](Self::aggregate), [`join`](Self::join), [`distinct`](Self::distinct) |
/// | order and blocks | [`sort`](Self::sort), [`shuffle`](Self::shuffle), [`repartition`](Self::repartition) |
/// | parts | [`limit`](Self::limit), [`skip`](Self::skip), [`union`](Self::union), [`shard`](Self::shard), [`split`](Self::split) |
/// | results as rows | [`rows`](Self::rows), [`batches`](Self::batches), [`tensors`](Self::tensors), [`collect`](Self::collect), `samples` |
/// | other results | [`write`](Self::write), [`count`](Self::count), [`schema`](Self::schema), [`show`](Self::show), [`materialize`](Self::materialize) |
///
/// A step with a wrong column name or type fails before any task starts, unless one of your functions precedes that step.
///
/// The tasks of a lost worker or node run again. So your functions must give the same rows for the same block.
///
/// Rows keep their order, unless a step says otherwise. On a cluster, local files and output folders must have the same path on each node.
///
/// On a cluster, columns can be nested about 60 levels deep.
#[derive(Clone)]
#[must_use]
pub struct Dataset {
    pub(crate) source: Arc<Source>,
    pub(crate) stages: Vec<Stage>,
    pub(crate) limits: Limits,
}

impl Dataset {
    pub(crate) fn of(source: Source) -> Self {
        Self { source: Arc::new(source), stages: Vec::new(), limits: Limits::default() }
    }

    pub(crate) fn then(mut self, op: Op) -> Self {
        self.stages.push(Stage::Op(op));
        self
    }

    fn mapped(mut self, map: Map) -> Self {
        let start = Arc::new(move |_: &Keepers| Ok(map.clone()));
        self.stages.push(Stage::Map(Function { start, batching: Batching::default() }));
        self
    }

    /// A new dataset whose source wraps this dataset.
    fn within(self, source: impl FnOnce(Self) -> Source) -> Self {
        Self { limits: self.limits, ..Self::of(source(self)) }
    }

    /// A new dataset whose source wraps this dataset and `other`.
    fn combined_with(mut self, other: Self, source: impl FnOnce([Self; 2]) -> Source) -> Self {
        self.limits.actors += other.limits.actors;
        self.within(|first| source([first, other]))
    }

    /// The files and folders that the dataset reads.
    pub(crate) fn files(&self) -> Vec<&Files> {
        let inputs: Vec<&Self> = match &*self.source {
            Source::Files(files) => return vec![files],
            Source::Opened(_) | Source::Blocks { .. } | Source::Invalid(_) => Vec::new(),
            Source::Shard(input, ..)
            | Source::Slice(input, _)
            | Source::Repartition(input, _)
            | Source::Shuffle(input, _)
            | Source::Sort(input, _)
            | Source::Group(input, ..) => vec![input],
            Source::Join(sides, ..) | Source::Union(sides) => sides.iter().collect(),
            Source::Sql(query) => query.tables().collect(),
        };
        inputs.into_iter().flat_map(Self::files).collect()
    }

    /// Reads files in any format, with the options of [`Files`].
    pub fn read(files: Files) -> Self {
        Self::of(Source::Files(Box::new(files)))
    }

    /// Reads Parquet from a file, a folder, a pattern or a URL: see [`Files`].
    pub fn read_parquet(path: impl AsRef<Path>) -> Self {
        Self::read(Files::parquet(path))
    }

    /// Reads [CSV](Files::csv) with a header from a file, a folder, a pattern or a URL.
    pub fn read_csv(path: impl AsRef<Path>) -> Self {
        Self::read(Files::csv(path))
    }

    /// Reads [one JSON object from each line](Files::json_lines) of a file, a folder, a pattern or a URL.
    pub fn read_json_lines(path: impl AsRef<Path>) -> Self {
        Self::read(Files::json_lines(path))
    }

    /// Creates a dataset from record batches that `put` or tasks of the program have stored.
    ///
    /// Each object is one block. All blocks need the same columns. For an empty dataset, pass one block without rows.
    pub fn from_blocks(blocks: impl IntoIterator<Item = ObjectRef<RecordBatch>>) -> Self {
        Self::of(Source::Blocks {
            blocks: blocks.into_iter().collect(),
            empty: None,
            may_divide: false,
            keepers: Keepers::default(),
        })
    }

    /// Creates a dataset with one row for each struct, and a column for each of its fields.
    ///
    /// ```
    /// use actinic_data::{col, Dataset};
    ///
    /// #[derive(serde::Serialize)]
    /// struct Trip {
    ///     city: &'static str,
    ///     km: i64,
    /// }
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let trips = Dataset::from_rows(&[Trip { city: "Oslo", km: 3 }, Trip { city: "Rome", km: 8 }])?;
    /// assert_eq!(trips.filter(col("city").eq("Rome")).count()?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If there is no row, the values have no common columns, or no runtime is running.
    pub fn from_rows<T: Serialize>(rows: &[T]) -> Result<Self> {
        let invalid = |error: serde_arrow::Error| Error::Invalid(format!("the rows do not form a table: {error}"));
        let options = TracingOptions::default()
            .allow_null_fields(true)
            .sequence_as_large_list(false)
            .enums_without_data_as_strings(true);
        let fields = Vec::<FieldRef>::from_samples(rows, options).map_err(invalid)?;
        let table = serde_arrow::to_record_batch(&fields, &rows).map_err(invalid)?;
        let table = unpack(&table)?;
        let empty = Some(Table::new_empty(table.schema()));
        let block = actinic::put(table.into())?;
        Ok(Self::of(Source::Blocks { blocks: vec![block], empty, may_divide: true, keepers: Keepers::default() }))
    }

    /// Sets the intended size of a block for the whole pipeline, from 1 KiB to 1 GiB. The default is 16 MiB.
    ///
    /// The size also applies to the right side of a join, but not to a [shard](Self::shard) within a shuffle, a group or a join.
    pub fn block_bytes(mut self, bytes: u64) -> Self {
        self.limits.block_bytes = bytes.clamp(1 << 10, 1 << 30);
        if let Source::Shard(whole, index, count) = &*self.source {
            self.source = Arc::new(Source::Shard(whole.clone().block_bytes(bytes), *index, *count));
        }
        self
    }

    /// Limits the memory for the blocks that run or wait for the reader, in all processes together.
    ///
    /// The default is 256 MiB for each CPU of the cluster, but at most half of the cluster's memory, and at least 1 GiB.
    ///
    /// A block starts only if it fits into the limit together with the started blocks. The size of a block is estimated as the largest of
    /// the last 64 blocks. One block can always run. So the limit is exceeded only if a single block is too large, or if the started blocks
    /// are suddenly larger than estimated.
    ///
    /// Rows that wait for a step on all rows are not counted: they are in the object store, which spills to disk. Memory that your
    /// functions keep is not counted either, nor are freed blocks that the allocator keeps for each thread.
    pub fn memory_limit(mut self, bytes: u64) -> Self {
        self.limits.memory_bytes = Some(bytes);
        self
    }

    /// Limits the number of blocks that run or wait for the reader. The default is twice the number of the cluster's CPUs or of the pools'
    /// actors, whichever is greater.
    pub fn parallelism(mut self, blocks: usize) -> Self {
        self.limits.parallelism = Some(blocks);
        self
    }

    /// Sets whether a terminal shows how many rows have passed each step. The default is true. [`batches`](Self::batches) never shows them.
    pub fn progress(mut self, is_shown: bool) -> Self {
        self.limits.shows_progress = is_shown;
        self
    }

    /// Lets a [write](Self::write) keep the files of an earlier run although the build or a function's arguments have changed. Use it
    /// after a fix that does not affect those files.
    pub fn resume_unchecked(mut self) -> Self {
        self.limits.checks_functions = false;
        self
    }

    /// Keeps these columns, in this order. Columns that no step needs are not decoded.
    pub fn select(self, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.then(Op::Select(owned(columns)))
    }

    /// Removes these columns, and keeps the others.
    pub fn drop(self, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.then(Op::Drop(owned(columns)))
    }

    /// Renames columns: `rename([("old", "new")])`.
    pub fn rename(self, names: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Self {
        let names = names.into_iter().map(|(old, new)| (old.as_ref().into(), new.as_ref().into())).collect();
        self.then(Op::Rename(names))
    }

    /// Keeps the rows for which the condition is true. Rows for which it is false or null are removed.
    ///
    /// ```
    /// use actinic_data::{col, Dataset};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\nOslo,\n")?;
    ///
    /// // The last trip has no distance, so its condition is null.
    /// let is_wanted = col("city").eq("Oslo") & col("km").gt(4);
    /// assert_eq!(Dataset::read_csv(&file).filter(is_wanted).count()?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn filter(self, condition: Expr) -> Self {
        self.then(Op::Filter(condition))
    }

    /// Adds a column that an [`Expr`] computes for each row, or replaces the column with this name.
    ///
    /// ```
    /// use actinic_data::{col, Dataset};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let fares = Dataset::read_csv(&file).with_column("fare", col("km") * 2 + 3).select(["km", "fare"]);
    /// let rows: Vec<(i64, i64)> = fares.rows()?.collect::<Result<_, _>>()?;
    /// assert_eq!(rows, [(3, 9), (8, 19), (5, 13)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn with_column(self, name: &str, value: Expr) -> Self {
        self.then(Op::WithColumn(name.to_owned(), value))
    }

    /// Runs your own code on the rows: replaces each batch by the result of a remote function.
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_data::{
    ///     arrow::{array::AsArray, compute, error::ArrowError},
    ///     Dataset, RecordBatch,
    /// };
    ///
    /// #[remote]
    /// fn without_tests(trips: RecordBatch) -> Result<RecordBatch, ArrowError> {
    ///     let drivers = trips["driver"].as_string::<i32>();
    ///     let is_real = drivers.iter().map(|driver| Some(driver != Some("test"))).collect();
    ///     let real = compute::filter_record_batch(&trips, &is_real)?;
    ///     Ok(real.into())
    /// }
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let _rt = Runtime::init()?;
    ///     let file = tempfile::NamedTempFile::new()?;
    ///     std::fs::write(&file, "driver,km\nada,3\ntest,9\nbo,8\n")?;
    ///
    ///     let trips = Dataset::read_csv(&file).map_batches(|batch| without_tests.remote(batch));
    ///     assert_eq!(trips.count()?, 2);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// A batch is a block, or a part of a block if there are too few blocks for the CPUs; see [`batch_rows`](Self::batch_rows). The function
    /// gets no batch without rows.
    ///
    /// The results can have any number of rows, but need the same column names. If the types of a column differ, the column gets a type
    /// that holds all values: integers and floats give floats. If no such type exists, the error names the column.
    pub fn map_batches(
        self,
        map: impl Fn(ObjectRef<RecordBatch>) -> ObjectRef<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        self.mapped(Map { call: Arc::new(move |_, block| map(block)), actors: None, signature: String::new() })
    }

    /// Replaces each batch of rows by the result of a method of these actors. This suits a model that takes long to load.
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_data::{
    ///     arrow::{array::Int64Array, compute, error::ArrowError},
    ///     Dataset, RecordBatch,
    /// };
    ///
    /// #[remote]
    /// struct Model {
    ///     km_max: i64,
    /// }
    ///
    /// #[remote]
    /// impl Model {
    ///     /// Runs once for each actor. A real model would load its weights here.
    ///     fn new() -> Self {
    ///         Self { km_max: 100 }
    ///     }
    ///
    ///     fn outliers(&self, trips: RecordBatch) -> Result<RecordBatch, ArrowError> {
    ///         let is_outlier = compute::kernels::cmp::gt(&trips["km"], &Int64Array::new_scalar(self.km_max))?;
    ///         let outliers = compute::filter_record_batch(&trips, &is_outlier)?;
    ///         Ok(outliers.into())
    ///     }
    /// }
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let _rt = Runtime::init()?;
    ///     let file = tempfile::NamedTempFile::new()?;
    ///     std::fs::write(&file, "city,km\nOslo,3\nRome,800\nOslo,5\n")?;
    ///
    ///     let models = vec![Model::remote(), Model::remote()];
    ///     let outliers = Dataset::read_csv(&file)
    ///         .map_batches_on(models, |model, batch| model.outliers(batch))
    ///         .batch_rows(2);
    ///     assert_eq!(outliers.count()?, 1);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The rules of [`Dataset::map_batches`] apply. To survive the loss of a worker, the actors need `max_restarts` and `max_task_retries`.
    ///
    /// The next batch goes to a free actor that has its resources. The actors may hold all CPUs: the built-in steps then need none.
    ///
    /// The pipeline fails if the actors' results are lost while they wait for a step on all rows, or after `materialize`. To avoid that,
    /// write the results to files first.
    ///
    /// # Panics
    /// If there is no actor.
    pub fn map_batches_on<H: Handle>(
        mut self,
        actors: Vec<H>,
        map: impl Fn(&H, ObjectRef<RecordBatch>) -> ObjectRef<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        assert!(!actors.is_empty(), "map_batches_on needs an actor");
        self.limits.actors += actors.len();
        let handles = actors.clone();
        let is_placed = move |at: usize| !handles[at].raw().waits_for_resources();
        self.mapped(Map {
            actors: Some(Actors { count: actors.len(), calls_max: Actors::CALLS_MAX, is_placed: Arc::new(is_placed) }),
            call: Arc::new(move |at, block| map(&actors[at], block)),
            signature: String::new(),
        })
    }

    /// Limits the rows in each call of the preceding step, such as [`map_batches`](Self::map_batches). Only the last batch of a block is
    /// smaller.
    pub fn batch_rows(mut self, rows: usize) -> Self {
        if rows > 0
            && let Some(Stage::Map(function)) = self.stages.last_mut()
        {
            function.batching.rows = Some(rows as u64);
            return self;
        }
        Self::of(Source::Invalid("`batch_rows` needs 1 or more, directly after `map_batches`".to_owned()))
    }

    /// With `false`, the function of the preceding step also gets the batches without rows.
    ///
    /// By default it does not. If no batch has rows, the result then has the columns of the input, without their types.
    pub fn skip_empty_batches(mut self, skips: bool) -> Self {
        let Some(Stage::Map(function)) = self.stages.last_mut() else {
            return Self::of(Source::Invalid("`skip_empty_batches` must directly follow `map_batches`".to_owned()));
        };
        function.batching.takes_empty = !skips;
        self
    }

    /// Keeps part `index` of `count` parts. Each row is in exactly one part.
    ///
    /// Blocks are assigned to the parts in turn, and the last blocks are divided among the parts. After
    /// [`repartition(count)`](Self::repartition), the parts' row counts differ by one at most.
    ///
    /// For the ranks of a training, use `samples` instead. It gives each rank the same number of steps.
    pub fn shard(self, index: u64, count: u64) -> Self {
        self.within(|whole| Source::Shard(whole, index, count))
    }

    /// Keeps the first `rows` rows. The source is read no further than necessary.
    ///
    /// `limit`, [`skip`](Self::skip) and [`split`](Self::split) of one dataset agree on the order of its rows, whichever columns are read.
    /// To guarantee that order, they compute a large join in full, and sort it.
    pub fn limit(mut self, rows: u64) -> Self {
        // Before a sort, each block keeps only its best `rows` rows: no other row can be among the first `rows` of the result.
        if self.stages.is_empty()
            && let Source::Sort(input, keys) = &*self.source
        {
            let rows_max = usize::try_from(rows).unwrap_or(usize::MAX);
            let best = input.clone().then(Op::Sort(keys.clone(), Some(rows_max)));
            self.source = Arc::new(Source::Sort(best, keys.clone()));
        }
        // `Op::Slice` shortens each block, and `Source::Slice` then counts the rows of all blocks together.
        self.then(Op::Slice(0..rows)).within(|input| Source::Slice(input, 0..rows))
    }

    /// Leaves out the first `rows` rows.
    pub fn skip(self, rows: u64) -> Self {
        self.within(|input| Source::Slice(input, rows..u64::MAX))
    }

    /// Divides the rows anew into `blocks` blocks, whose numbers of rows differ by one at most.
    ///
    /// Each block must fit into memory. In a write, each block becomes one file.
    pub fn repartition(self, blocks: u64) -> Self {
        self.within(|input| Source::Repartition(input, blocks))
    }

    /// Appends the rows of `other` to those of this dataset.
    ///
    /// Columns are matched by name, and a missing column is filled with nulls. After one of your functions or `from_blocks`, both datasets
    /// need the same columns.
    pub fn union(self, other: Self) -> Self {
        self.combined_with(other, Source::Union)
    }

    /// Orders all rows at random. The same seed, source, steps and block size give the same order.
    pub fn shuffle(self, seed: u64) -> Self {
        self.within(|input| Source::Shuffle(input, seed))
    }

    /// Orders all rows by these columns. A plain name sorts in ascending order. Nulls come last, and equal rows keep their order.
    ///
    /// ```
    /// use actinic_data::{asc, desc, Dataset};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let sorted = Dataset::read_csv(&file).sort([asc("city"), desc("km")]);
    /// let rows: Vec<(String, i64)> = sorted.rows()?.collect::<Result<_, _>>()?;
    /// assert_eq!(rows, [("Oslo".into(), 5), ("Oslo".into(), 3), ("Rome".into(), 8)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn sort(self, keys: impl IntoIterator<Item = impl Into<SortKey>>) -> Self {
        self.within(|input| Source::Sort(input, keys.into_iter().map(Into::into).collect()))
    }

    /// Removes duplicate rows. The order of the result is unspecified.
    pub fn distinct(self) -> Self {
        self.then(Op::Distinct).within(|partials| Source::Group(partials, None, Op::Distinct))
    }

    /// Keeps the first row for each combination of keys. These rows come in any order.
    pub fn distinct_on(self, keys: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let keys = owned(keys);
        let keep_first = Op::DistinctOn(keys.clone());
        self.then(keep_first.clone()).within(|partials| Source::Group(partials, Some(keys), keep_first))
    }

    /// Groups the rows by these columns, and computes the aggregates of each group.
    ///
    /// ```
    /// use actinic_data::{Aggregate, Dataset};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let cities = Dataset::read_csv(&file).group_by(["city"], [Aggregate::count(), Aggregate::sum("km")]);
    /// let rows: Vec<(String, i64, i64)> = cities.sort(["city"]).rows()?.collect::<Result<_, _>>()?;
    /// assert_eq!(rows, [("Oslo".into(), 2, 8), ("Rome".into(), 1, 8)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// The result has one row for each group, with the keys and the aggregates, in any order. Null is a key like any other.
    pub fn group_by(
        self,
        keys: impl IntoIterator<Item = impl AsRef<str>>,
        aggregates: impl IntoIterator<Item = Aggregate>,
    ) -> Self {
        let keys = owned(keys);
        let reductions: Vec<_> = aggregates.into_iter().map(|aggregate| aggregate.reduction).collect();
        let merge = Op::Merge(keys.clone(), reductions.clone());
        self.then(Op::Reduce(keys.clone(), reductions)).within(|partials| Source::Group(partials, Some(keys), merge))
    }

    /// Computes the aggregates of all rows, and gives them as one row.
    pub fn aggregate(self, aggregates: impl IntoIterator<Item = Aggregate>) -> Self {
        let no_keys: [&str; 0] = [];
        self.group_by(no_keys, aggregates)
    }

    /// Combines each row with the rows of `right` that have equal keys, in any order. The [`JoinKind`] decides about rows without a match.
    ///
    /// ```
    /// use actinic_data::{Dataset, JoinKind};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let folder = tempfile::tempdir()?;
    /// std::fs::write(folder.path().join("trips.csv"), "zone,km\n1,3\n2,8\n")?;
    /// std::fs::write(folder.path().join("zones.jsonl"), r#"{"zone": 1, "city": "Oslo"}"#)?;
    ///
    /// let trips = Dataset::read_csv(folder.path().join("trips.csv"));
    /// let zones = Dataset::read_json_lines(folder.path().join("zones.jsonl"));
    /// let joined = trips.join(zones, ["zone"], JoinKind::Left).sort(["km"]).select(["km", "city"]);
    /// let rows: Vec<(i64, Option<String>)> = joined.rows()?.collect::<Result<_, _>>()?;
    /// assert_eq!(rows, [(3, Some("Oslo".into())), (8, None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A null key matches nothing. Both keys must be integers, or have the same type. A right column with the name of a left column gets
    /// the suffix `_right`; it is an error if that name is taken, too.
    ///
    /// Give the smaller dataset as `right`. If it fits into one block, the left rows are streamed and keep their order, except in a right
    /// or a full join. A key can have any number of rows on both sides: a large result is divided into blocks.
    pub fn join(self, right: Self, keys: impl IntoIterator<Item = impl AsRef<str>>, kind: JoinKind) -> Self {
        self.combined_with(right, |sides| Source::Join(sides, owned(keys), kind))
    }

    /// [Joins](Self::join) by columns with different names, given as pairs of a left and a right key. In the result, the key columns have
    /// their left names.
    pub fn join_on(
        self,
        right: Self,
        keys: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
        kind: JoinKind,
    ) -> Self {
        let keys: Vec<_> = keys.into_iter().collect();
        let renamed = right.rename(keys.iter().map(|(left_key, right_key)| (right_key, left_key)));
        let left_keys = keys.iter().map(|(left_key, _)| left_key);
        self.join(renamed, left_keys, kind)
    }
}
