//! Writes each block as one file, so that a run can resume after a crash.
//!
//! A file gets its name by a rename once it is on disk, and has the same name in each run. So it is either complete or missing. The file
//! `_plan` identifies the inputs and steps, and `_program` the executable. `_SUCCESS` marks a complete output.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    sync::LazyLock,
};

use actinic::util::{FileLock, FormatVersion};
use arrow::datatypes::{DataType, TimeUnit};
use parquet::{arrow::ArrowWriter, basic::Compression, file::properties::WriterProperties};
use serde::{Deserialize, Serialize};

use crate::{
    execute::{Blocks, Step},
    read::Format,
    tasks::{Hasher, Op},
    types::{cast, check_printable, map_columns, without_named_zone},
    Dataset, Error, Result, Table,
};

/// The version of the names and the marks in an output folder.
const FOLDER_FORMAT: FormatVersion = FormatVersion(1);
const PLAN: &str = "_plan";
const PROGRAM: &str = "_program";
const LOCK: &str = "_lock";
const SUCCESS: &str = "_SUCCESS";
const PART_PREFIX: &str = "part-";
const TEMPORARY_PREFIX: &str = ".incomplete-";
const REMEDY: &str = "choose another folder to start again, or keep these files with `resume_unchecked`";

/// A hash of this executable. It is empty if the file cannot be read.
static EXECUTABLE: LazyLock<String> = LazyLock::new(|| {
    let digest = digest_of(Path::new("/proc/self/exe")).or_else(|_| digest_of(&std::env::current_exe()?));
    digest.map(|digest| format!("{digest:016x}\n")).unwrap_or_default()
});

fn digest_of(path: &Path) -> io::Result<u64> {
    let mut hasher = Hasher::default();
    io::copy(&mut File::open(path)?, &mut hasher)?;
    Ok(hasher.digest())
}

/// What a run has written.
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

/// The file of one block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    folder: PathBuf,
    name: String,
    format: Format,
    /// Whether an earlier run has written it. It is only compared then.
    is_written: bool,
}

/// Creates or replaces a file as a whole.
fn write_whole(
    folder: &Path,
    name: &str,
    write: impl FnOnce(&File) -> Result<(), Box<dyn std::error::Error>>,
) -> Result<()> {
    let (path, temporary) =
        (folder.join(name), folder.join(format!("{TEMPORARY_PREFIX}{name}-{:x}", fastrand::u64(..))));
    let written = (|| {
        let file = File::create_new(&temporary)?;
        write(&file)?;
        file.sync_all()?;
        Ok::<_, Box<dyn std::error::Error>>(fs::rename(&temporary, &path)?)
    })();
    written.inspect_err(|_| drop(fs::remove_file(&temporary))).map_err(Error::of_file(&path))
}

impl Part {
    pub(crate) fn write(&self, table: &Table) -> Result<()> {
        let table = &map_columns(table, |_, values| match (self.format, values.data_type()) {
            // Parquet has no seconds, and other readers would show plain numbers.
            (Format::Parquet, DataType::Timestamp(TimeUnit::Second, zone)) => {
                cast(&values, &DataType::Timestamp(TimeUnit::Millisecond, zone.clone()))
            }
            (Format::Parquet, _) => Ok(values),
            _ => without_named_zone(values),
        })?;
        if !self.is_written {
            return write_whole(&self.folder, &self.name, |file| self.encode(table, file));
        }
        let (path, mut hasher) = (self.folder.join(&self.name), Hasher::default());
        self.encode(table, &mut hasher).map_err(Error::of_file(&path))?;
        match digest_of(&path).map_err(Error::of_file(&path))? == hasher.digest() {
            true => Ok(()),
            false => Err(Error::of_file(&self.folder)(format!(
                "a function gives other rows than in the earlier run; {REMEDY}"
            ))),
        }
    }

    fn encode(&self, table: &Table, to: impl Write + Send) -> Result<(), Box<dyn std::error::Error>> {
        let mut out = BufWriter::with_capacity(1 << 16, to);
        match self.format {
            Format::Csv { .. } => arrow::csv::Writer::new(&mut out).write(table)?,
            Format::JsonLines => {
                table.columns().iter().try_for_each(|values| check_printable(&values.to_data()))?;
                let writer = arrow::json::WriterBuilder::new().with_explicit_nulls(true);
                writer.build::<_, arrow::json::writer::LineDelimited>(&mut out).write(table)?;
            }
            Format::Parquet => {
                let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
                let mut writer = ArrowWriter::try_new(&mut out, table.schema(), Some(properties))?;
                writer.write(table)?;
                writer.close()?;
            }
        }
        Ok(out.flush()?)
    }
}

/// Refuses the output of a run that has not ended, since rows would be missing.
pub(crate) fn check_complete(folder: &Path) -> Result<()> {
    if folder.join(PLAN).exists() {
        FOLDER_FORMAT.check_folder(folder).map_err(Error::of_file(folder))?;
    }
    match folder.join(PLAN).exists() && !folder.join(SUCCESS).exists() {
        true => Err(Error::of_file(folder)("it is an incomplete output; run its pipeline again to complete it, and keep it outside of that pipeline's input")),
        false => Ok(()),
    }
}

/// An output folder that this run has locked.
struct Output {
    folder: PathBuf,
    _lock: FileLock,
}

impl Output {
    fn open(folder: &Path) -> Result<Self> {
        let folder = fs::create_dir_all(folder).and_then(|()| folder.canonicalize()).map_err(Error::of_file(folder))?;
        FOLDER_FORMAT.check_folder(&folder).map_err(Error::of_file(&folder))?;
        let refuse = |reason: &str| Err(Error::of_file(&folder)(reason));
        let is_own = |name: &String| name == LOCK || name.starts_with(TEMPORARY_PREFIX);
        if !folder.join(PLAN).exists() && !names(&folder)?.iter().all(is_own) {
            return refuse("it has other files; choose an empty folder");
        }
        let lock = File::options()
            .create(true)
            .append(true)
            .open(folder.join(LOCK))
            .map(FileLock::from)
            .map_err(Error::of_file(&folder))?;
        if let Err(fs::TryLockError::WouldBlock) = lock.try_lock() {
            return refuse("another run writes to it");
        }
        match folder.join(SUCCESS).exists() {
            true => Err(Error::Complete(folder)),
            false => Ok(Self { folder, _lock: lock }),
        }
    }

    fn remove(&self, prefix: &str) -> Result<()> {
        let remove = |name: &String| match fs::remove_file(self.folder.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::of_file(&self.folder)(error)),
            _ => Ok(()),
        };
        names(&self.folder)?.iter().filter(|name| name.starts_with(prefix)).try_for_each(remove)
    }

    /// Keeps the files of an earlier run only if it had the same plan.
    fn adopt(&self, plan: &str) -> Result<()> {
        if fs::read_to_string(self.folder.join(PLAN)).is_ok_and(|earlier| earlier == plan) {
            return Ok(());
        }
        self.remove(PART_PREFIX)?;
        self.mark(PLAN, plan)
    }

    /// Records this executable. With `must_match`, it refuses the files of another one.
    fn adopt_program(&self, must_match: bool) -> Result<()> {
        match fs::read_to_string(self.folder.join(PROGRAM)) {
            Ok(earlier) if earlier == *EXECUTABLE => Ok(()),
            _ if must_match => {
                Err(Error::of_file(&self.folder)(format!("another build of the program has begun it; {REMEDY}")))
            }
            _ => self.mark(PROGRAM, &EXECUTABLE),
        }
    }

    /// Writes a file after all earlier changes of the folder are on disk.
    fn mark(&self, name: &str, text: &str) -> Result<()> {
        let sync =
            || File::open(&self.folder).and_then(|folder| folder.sync_all()).map_err(Error::of_file(&self.folder));
        sync()?;
        write_whole(&self.folder, name, |mut file| Ok(file.write_all(text.as_bytes())?))?;
        sync()
    }
}

fn names(folder: &Path) -> Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(folder)
        .and_then(|entries| entries.map(name).collect::<io::Result<_>>())
        .map_err(Error::of_file(folder))
}

pub(crate) fn write(dataset: &Dataset, folder: &Path, format: Format) -> Result<Written> {
    let output = Output::open(folder)?;
    let mut plan = dataset.plan(None, true)?;
    let ending = match format {
        Format::Csv { .. } => "csv",
        Format::JsonLines => "jsonl",
        Format::Parquet => "parquet",
    };
    output.adopt(&format!("{ending} {:032x}\n", xxhash_rust::xxh3::xxh3_128(plan.signature.as_bytes())))?;
    let done: std::collections::BTreeSet<String> =
        names(&output.folder)?.into_iter().filter(|name| name.starts_with(PART_PREFIX)).collect();
    let mut written = Written { resumed_files: done.len() as u64, ..Written::default() };
    // The signature covers the results of functions before a shuffle, a group or a join.
    let has_functions = plan.steps.iter().any(|step| matches!(step, Step::Map(_)));
    let is_checked = has_functions && dataset.limits.checks_functions && !done.is_empty();
    if has_functions {
        output.adopt_program(is_checked)?;
    }
    let (folder, name_of) = (output.folder.clone(), move |index: u64| format!("{PART_PREFIX}{index:08}.{ending}"));
    let compares_first = is_checked && done.contains(&name_of(0));
    plan.last = Some(Box::new(move |index| {
        let name = name_of(index);
        let is_written = done.contains(&name);
        (!is_written || (index == 0 && compares_first))
            .then(|| Op::Write(Part { folder: folder.clone(), name, format, is_written }))
    }));
    let mut blocks = Blocks::new(plan, dataset.limits, false)?;
    if compares_first {
        // With a function, the first block runs alone.
        blocks.next().transpose()?;
    }
    for block in blocks {
        (written.rows, written.files) = (written.rows + block?.stats.rows, written.files + 1);
    }
    output.remove(TEMPORARY_PREFIX)?;
    output.mark(SUCCESS, "")?;
    Ok(written)
}
