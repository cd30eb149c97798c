//! `Output`, and the function that runs a write.
//!
//! A file appears only as a whole, and has the same name in each attempt. So a resumed write computes only the blocks with missing
//! [files](part). The write then commits all its files in the [manifest](crate::manifest) of its [folder].

mod encode;
mod fit;
mod folder;
mod part;
mod partition;
mod presence;
mod retype;
mod survey;

use std::path::{Path, PathBuf};

use actinic::{library::Work, ObjectRef, TaskErrorKind};
use arrow::datatypes::Schema;
use serde::{Deserialize, Serialize};

pub(crate) use self::part::Part;
use self::{
    folder::Folder,
    retype::{retype, OwnFiles},
};
use crate::{
    blank::is_blank,
    execute::{Block, Blocks, Inputs, Map, Order, Plan},
    manifest::{Commit, TableColumns},
    plan::Demand,
    store::StoreOptions,
    table::Needed,
    unite::BlockColumns,
    Dataset, Error, Result,
};

/// What the results of these functions depend on, besides their blocks.
fn work_of(functions: &[Map]) -> Work {
    if functions.is_empty() {
        return Work::default();
    }
    Work::of_this_build().with_calls(&mut || {
        // A function with a signature is a part of the plan's signature.
        for function in functions.iter().filter(|function| function.signature.is_empty()) {
            let no_block = ObjectRef::failed(TaskErrorKind::Cancelled { task: "a block".to_owned() }.into());
            drop((function.call)(0, no_block));
        }
    })
}

/// The numbers of rows and files that one run of [`Dataset::write`] has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The rows of this run, without those of resumed files.
    pub rows: u64,
    /// The files of this run.
    pub files: u64,
    /// The files that an earlier run had completed.
    pub resumed_files: u64,
}

/// How [`Output::compression`] compresses the files of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Compression {
    /// The default for text.
    None,
    /// The default for Parquet. Other formats do not support it.
    Snappy,
    /// A text file gets the ending `.gz`.
    Gzip,
    /// Zstandard. A text file gets the ending `.zst`.
    Zstd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Format {
    Csv,
    JsonLines,
    Parquet,
}

impl Format {
    fn read_as(self) -> crate::read::Format {
        match self {
            Self::Csv => crate::read::Format::Csv,
            Self::JsonLines => crate::read::Format::JsonLines,
            Self::Parquet => crate::read::Format::Parquet,
        }
    }

    /// Each file name in this format contains this text, with or without compression.
    fn ending(self) -> &'static str {
        match self {
            Self::Csv => ".csv",
            Self::JsonLines => ".json",
            Self::Parquet => ".parquet",
        }
    }
}

/// The options that determine the files of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Shape {
    compression: Option<Compression>,
    partitions: Vec<String>,
    file_rows: Option<usize>,
    escapes_formulas: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Create,
    Append,
    Overwrite,
}

/// What an append may do to the earlier files.
#[derive(Clone, Copy, Default)]
struct Appending {
    changes_columns: bool,
    replaces_partitions: bool,
}

/// Says to which folder [`Dataset::write`] writes, and in which format. The path can be a URL, as for [`Files`](crate::Files).
///
/// ```
/// use actinic_data::{Compression, Dataset, Output};
///
/// let _rt = actinic::Runtime::init()?;
/// let folder = tempfile::tempdir()?;
/// std::fs::write(folder.path().join("trips.csv"), "year,km\n2023,3\n2024,8\n")?;
/// let output = Output::parquet(folder.path().join("trips")).partition_by(["year"]).compression(Compression::Zstd);
/// Dataset::read_csv(folder.path().join("trips.csv")).write(output)?;
/// assert_eq!(Dataset::read_parquet(folder.path().join("trips/year=2024")).count()?, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Guarantees and limits
///
/// - In an object store, writes can overlap, and they commit one after another. After a run is killed, the next write waits ten seconds
///   to see whether that run is still alive.
/// - The file `_SUCCESS` is absent while a write is unfinished. When it exists, other tools can read all files, as DuckDB does with
///   `'sales/**/*.parquet'`. The files of a failed write stay until the next write.
/// - Files that you add to the folder count as part of the table. You can remove a whole partition; any other missing file is an error.
/// - A dataset that reads the folder gets the values and types back, also from CSV and JSON. In text files, times with a named zone are
///   written in UTC.
///
/// Other tools take the columns from the first file, so set the `column_type`s for the first write. A local folder refuses a second
/// concurrent writer.
#[derive(Clone)]
#[must_use]
pub struct Output {
    path: PathBuf,
    store_options: StoreOptions,
    format: Format,
    shape: Shape,
    mode: Mode,
    is_sole_writer: bool,
    appending: Appending,
}

impl Output {
    fn of(format: Format, path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            store_options: StoreOptions::new(),
            format,
            shape: Shape::default(),
            mode: Mode::Create,
            is_sole_writer: false,
            appending: Appending::default(),
        }
    }

    /// Writes Parquet files into this folder.
    pub fn parquet(folder: impl AsRef<Path>) -> Self {
        Self::of(Format::Parquet, folder.as_ref())
    }

    /// Writes CSV files into this folder, each with a header. Null is an empty field, and an empty text is `""`.
    pub fn csv(folder: impl AsRef<Path>) -> Self {
        Self::of(Format::Csv, folder.as_ref())
    }

    /// Writes files with one JSON object on each line into this folder. JSON has no NaN and no infinity, so such a value is an error.
    pub fn json_lines(folder: impl AsRef<Path>) -> Self {
        Self::of(Format::JsonLines, folder.as_ref())
    }

    /// Sets an option of the object store, such as its endpoint: see [`Files::store_option`](crate::Files::store_option).
    pub fn store_option(mut self, name: &str, value: &str) -> Self {
        self.store_options.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Moves these columns into the names of folders, as in `year=2024/`. Each block gives one file per distinct value of these columns,
    /// 10,000 at most. For fewer files, sort by these columns first.
    pub fn partition_by(mut self, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.shape.partitions = crate::owned(columns);
        self
    }

    /// The most rows in a file. For larger files, raise [`block_bytes`](Dataset::block_bytes), or [`repartition`](Dataset::repartition).
    pub fn file_rows(mut self, rows: usize) -> Self {
        self.shape.file_rows = Some(rows.max(1));
        self
    }

    /// The compression of the files.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.shape.compression = Some(compression);
        self
    }

    /// For CSV that people open: a text that a spreadsheet would take for a formula gets a `'` before it. The file begins with a byte order
    /// mark, by which Excel recognises UTF-8.
    pub fn for_spreadsheets(mut self) -> Self {
        self.shape.escapes_formulas = true;
        self
    }

    /// Adds the new files to the folder's existing files. Each call that returns `Ok` adds its rows exactly once, even if writes overlap.
    ///
    /// The append needs the same partition columns as the table. In Parquet, the new values take the table's types where they fit: integers
    /// become floats, floats become decimals, and ISO texts become dates.
    ///
    /// An append that would add a column or widen a type fails, unless you allow that with [`keep_columns`](Self::keep_columns).
    pub fn append(mut self) -> Self {
        self.mode = Mode::Append;
        self
    }

    /// Replaces each [partition](Self::partition_by) that gets new rows, and keeps the other partitions.
    ///
    /// ```
    /// use actinic_data::{Dataset, Output};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let folder = tempfile::tempdir()?;
    /// let input = folder.path().join("new.csv");
    /// let table = folder.path().join("trips");
    /// let by_day = Output::parquet(&table).partition_by(["day"]).overwrite_partitions();
    ///
    /// std::fs::write(&input, "day,km\n1,3\n2,8\n2,9\n")?;
    /// Dataset::read_csv(&input).write(by_day.clone())?;
    /// // A correction of the second day keeps the first one.
    /// std::fs::write(&input, "day,km\n2,7\n")?;
    /// Dataset::read_csv(&input).write(by_day)?;
    ///
    /// let trips = Dataset::read_parquet(&table).sort(["day"]).select(["day", "km"]);
    /// let rows: Vec<(i64, i64)> = trips.rows()?.collect::<Result<_, _>>()?;
    /// assert_eq!(rows, [(1, 3), (2, 7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// It works as [`Output::append`], and removes the earlier files of those partitions in the same commit. So you can safely repeat the
    /// write of one day's data. A partition is found by its value, whichever tool has written it.
    pub fn overwrite_partitions(mut self) -> Self {
        self.appending.replaces_partitions = true;
        self.append()
    }

    /// With `false`, an append to Parquet can add columns and widen their types. Other tools must then unite the files by name, as DuckDB
    /// does with `union_by_name`; otherwise they round the wider values to the type of the first file.
    pub fn keep_columns(mut self, keeps_columns: bool) -> Self {
        self.appending.changes_columns = !keeps_columns;
        self
    }

    /// Replaces the files of earlier writes, once the new ones are complete. A folder with any other file is still refused.
    ///
    /// It removes the old files at once. A read that is under way starts again, unless it has given rows to the program; then it fails.
    pub fn overwrite(mut self) -> Self {
        self.mode = Mode::Overwrite;
        self
    }

    /// Promises that no other run writes to the folder meanwhile. Without this promise, a write fails if the store has no
    /// conditional puts, or if the file system has no locks.
    pub fn sole_writer(mut self) -> Self {
        self.is_sole_writer = true;
        self
    }

    /// Identifies the write. With default options, the signature is only the plan's signature.
    fn signature(&self, plan: &Plan) -> String {
        if self.shape == Shape::default() && self.mode == Mode::Create {
            return plan.signature.clone();
        }
        format!("{} {:?} {:?}", plan.signature, self.shape, self.mode)
    }
}

pub(crate) fn write(dataset: &Dataset, output: &Output) -> Result<Written> {
    if output.appending.replaces_partitions && output.shape.partitions.is_empty() {
        return Err(Error::Invalid("`overwrite_partitions` needs `partition_by`".to_owned()));
    }
    let mut read_locations = Vec::new();
    for files in dataset.files() {
        read_locations.extend(files.locations()?);
    }
    let folder = Folder::open(output, &read_locations)?;
    let demand = Demand { is_signed: true, ..dataset.demand(Needed::All) };
    let prepared = dataset.prepare(&demand)?;
    let first_part = Part::new(folder.location.clone(), output.format, output.shape.clone(), folder.kept_columns())?;
    if let Some(empty) = &prepared.empty {
        first_part.check(empty)?;
        if output.appending.replaces_partitions {
            partition::check_padding(folder.paths(), &folder.kept_columns(), empty.schema_ref())?;
        }
        folder
            .check_columns(&TableColumns::of_write(first_part.fitted(empty)?.schema_ref(), &output.shape.partitions))?;
    }
    let mut plan = (prepared.start)()?;
    let hash = xxhash_rust::xxh3::xxh3_128(output.signature(&plan).as_bytes());
    let has_functions = !plan.functions.is_empty();
    let checks_functions = has_functions && dataset.limits.checks_functions;
    let plan_name = format!("{} {hash:032x}", first_part.ending());
    let (prefix, done) = folder.begin(&plan_name, work_of(&plan.functions), checks_functions)?;
    let first_part = first_part.with_prefix(&prefix);
    let mut files: Vec<String> = done.values().flatten().cloned().collect();
    let mut written = Written { resumed_files: files.len() as u64, ..Written::default() };
    let template = first_part.clone();
    // `run` uses the other fields of `plan`, so an empty iterator takes the place of the inputs.
    let inputs = std::mem::replace(&mut plan.inputs, Box::new(std::iter::empty()));
    let mut inputs = inputs.zip(0..).map(move |(mut input, index)| {
        if let Ok(input) = &mut input {
            input.part = Some(template.of_block(index));
        }
        (index, input)
    });
    let run = |inputs: Inputs| {
        let plan = Plan { inputs, signature: String::new(), functions: Vec::new(), ..plan };
        let needs_digest = false;
        let blocks = Blocks::new(plan, dataset.limits, Order::AsCompleted, needs_digest)?;
        blocks.all(|block: Block| Ok(block.stats))
    };

    // To detect a changed function, the first completed block is computed again and compared, before any other file is written.
    let mut earlier_inputs = Vec::new();
    let mut block_columns = Vec::new();
    if checks_functions && let Some(first_done) = done.keys().next() {
        // The blocks are numbered from 0, so the next input after these is that of the block `first_done`.
        earlier_inputs.extend(inputs.by_ref().take(*first_done as usize));
        let mut again = inputs.next().map(|(_, input)| input);
        if let Some(Ok(input)) = &mut again {
            input.part = input.part.take().map(Part::compared);
        }
        let compared = run(Box::new(again.into_iter()))?;
        block_columns.extend(compared.into_iter().filter_map(|stats| stats.columns));
    }
    let other_inputs = earlier_inputs.into_iter().chain(inputs);
    let missing = other_inputs.filter(move |(index, input)| input.is_err() || !done.contains_key(index));
    let new_stats = run(Box::new(missing.map(|(_, input)| input)))?;
    for stats in new_stats {
        written.rows += stats.rows;
        written.files += stats.files.len() as u64;
        files.extend(stats.files);
        if let Some(columns) = stats.columns {
            block_columns.push(columns);
        }
    }
    let united = BlockColumns::of_all(block_columns.iter().cloned())?;
    let mut has_other_types = false;
    let mut empty = None;
    if let Some(united) = united {
        has_other_types = block_columns.iter().any(|columns| columns.has_rows() && columns.differs_from(&united));
        empty = Some(united.empty().clone());
    } else if let Some(planned) = &prepared.empty {
        let fitted = first_part.fitted(planned)?;
        empty = Some(fitted);
    }
    // The columns of a blank block are a guess, so they are not added to the columns of a table that has files.
    let has_files = folder.keeps_files() || !files.is_empty();
    if has_files && empty.as_ref().is_some_and(is_blank) {
        empty = None;
    }
    let resumed = written.resumed_files as usize;
    let may_differ = has_other_types || (has_functions && resumed > 0);
    if output.format == Format::Parquet
        && may_differ
        && let Some(empty) = &mut empty
    {
        let own_files = OwnFiles { folder: &folder.location, all: &files, resumed };
        *empty = retype(own_files, &first_part, empty, dataset.limits)?;
    }
    let has_no_own_files = files.is_empty();
    // A table without files gets one empty file, from which readers learn the columns.
    if !has_files && let Some(empty) = &empty {
        let file = first_part.write_columns(empty)?;
        files.push(file);
        written.files = 1;
    }
    let schema = match empty {
        Some(empty) => empty.schema(),
        None => Schema::empty().into(),
    };
    // Only the plan can tell the columns of resumed files.
    let is_exact = !output.shape.escapes_formulas && (resumed == 0 || prepared.empty.is_some());
    let commit = Commit { files, is_empty: has_no_own_files, is_exact, ..Commit::default() };
    folder.commit(commit, &TableColumns::of_write(&schema, &output.shape.partitions))?;
    Ok(written)
}
