//! The folder of a write, and its marks. It needs no rename, so it works in an object store.
//!
//! | file | content |
//! |---|---|
//! | `_plan` | the ending of the files, a hash of the inputs and steps, and the number of earlier writes if there were any |
//! | `_program` | a hash of the executable, if the pipeline has functions |
//! | `_SUCCESS` | nothing; the write is complete |
//! | `_lock` | nothing; locked while a local write runs |
//!
//! Invariants:
//! - `_plan` is written before any file of its write, and `_SUCCESS` after all of them.
//! - The files of a complete write are removed only after those of an overwrite are complete.
//! - Without a lock, the names of the files have the hash. So a second writer cannot replace them, and the first fails at its commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::Path,
    sync::LazyLock,
};

use actinic::util::{FileLock, FormatVersion};

use super::{
    part::{Name, Part, REMEDY},
    Mode,
};
use crate::{
    store::{concurrently, Entry, Location, TEMPORARY_PREFIX},
    tasks::Hasher,
    Error, Result,
};

/// The version of the names and the marks in an output folder.
const FOLDER_FORMAT: FormatVersion = FormatVersion(1);
const FORMAT: &str = "_format";
const PLAN: &str = "_plan";
const PROGRAM: &str = "_program";
const LOCK: &str = "_lock";
const SUCCESS: &str = "_SUCCESS";

/// A hash of this executable. It is empty if the file cannot be read.
static EXECUTABLE: LazyLock<String> = LazyLock::new(|| {
    let digest_of = |path: &Path| {
        let mut hasher = Hasher::default();
        io::copy(&mut io::BufReader::with_capacity(1 << 20, File::open(path)?), &mut hasher)?;
        io::Result::Ok(hasher.digest())
    };
    let digest = digest_of(Path::new("/proc/self/exe")).or_else(|_| digest_of(&std::env::current_exe()?));
    digest.map(|digest| format!("{digest:016x}\n")).unwrap_or_default()
});

fn text_of(folder: &Location, name: &str) -> Result<Option<String>> {
    Ok(folder.join(name).read()?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

fn check_format(folder: &Location) -> Result<()> {
    let mark = folder.join(FORMAT).read()?;
    mark.map_or(Ok(()), |mark| FOLDER_FORMAT.check_mark(&mark).map_err(|error| folder.error(error)))
}

/// Refuses the output of a run that has not ended, since rows would be missing. `has` tells whether the folder has a file.
pub(crate) fn check_complete(folder: &Location, has: impl Fn(&str) -> bool) -> Result<()> {
    if has(PLAN) && has(FORMAT) {
        check_format(folder)?;
    }
    match has(PLAN) && !has(SUCCESS) {
        true => Err(folder.error("it is an incomplete output; run its pipeline again to complete it, and keep it outside of that pipeline's input")),
        false => Ok(()),
    }
}

fn file_name(entry: &Entry) -> &str {
    entry.name.rsplit('/').next().unwrap_or_default()
}

pub(super) struct Folder {
    location: Location,
    mode: Mode,
    /// The number of complete writes before this one.
    earlier: u64,
    /// The content of `_plan`.
    plan: String,
    /// Begins the names of this write's files.
    prefix: String,
    _lock: Option<FileLock>,
}

impl Folder {
    /// `inputs` are the paths that the pipeline reads.
    pub(super) fn open(location: Location, mode: Mode, inputs: &[Location]) -> Result<Self> {
        if let Location::Local(path) = &location {
            fs::create_dir_all(path).map_err(|error| location.error(error))?;
        }
        let location = location.resolved();
        check_format(&location)?;
        let entries = location.list()?;
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        let is_mark = |entry: &Entry| entry.name == LOCK || file_name(entry).starts_with(TEMPORARY_PREFIX);
        let is_own =
            |entry: &Entry| file_name(entry).starts_with(['.', '_']) || Name::parse(file_name(entry)).is_some();
        let has_others = match mode {
            Mode::Create => !has(PLAN) && !entries.iter().all(is_mark),
            Mode::Overwrite => !entries.iter().all(|entry| is_mark(entry) || (has(PLAN) && is_own(entry))),
            Mode::Append => false,
        };
        if has_others {
            return Err(location.error("it has other files; choose an empty folder"));
        }
        let lock = Self::lock(&location)?;
        let is_complete = location.join(SUCCESS).stamp()?.is_some();
        let plan = text_of(&location, PLAN)?;
        let earlier = match plan
            .as_ref()
            .map(|plan| plan.split_whitespace().nth(2).and_then(|count| count.parse::<u64>().ok()))
        {
            Some(before) => before.unwrap_or(0) + u64::from(is_complete),
            None => u64::from(!entries.iter().all(is_mark)),
        };
        if mode == Mode::Create && earlier > 0 {
            return Err(Error::Complete(location.to_path()));
        }
        let overlaps = |input: &Location| {
            let input = input.split_pattern().map_or_else(|| input.clone(), |(folder, _)| folder).resolved();
            input.to_path().starts_with(location.to_path())
        };
        if inputs.iter().any(overlaps) {
            return Err(
                location.error("the pipeline reads it; write to another folder, or `materialize` the dataset first")
            );
        }
        Ok(Self { location, mode, earlier, plan: plan.unwrap_or_default(), prefix: String::new(), _lock: lock })
    }

    fn lock(folder: &Location) -> Result<Option<FileLock>> {
        let Location::Local(path) = folder.join(LOCK) else { return Ok(None) };
        let lock =
            FileLock::from(File::options().create(true).append(true).open(path).map_err(|error| folder.error(error))?);
        match lock.try_lock() {
            Err(fs::TryLockError::WouldBlock) => Err(folder.error("another run writes to it")),
            _ => Ok(Some(lock)),
        }
    }

    pub(super) fn location(&self) -> &Location {
        &self.location
    }

    /// The files of earlier writes that stay.
    pub(super) fn kept_files(&self) -> Result<Vec<Entry>> {
        let mut files = if self.keeps_files() { self.location.list()? } else { Vec::new() };
        files.retain(|entry| {
            let is_visible = !entry.name.split('/').any(|part| part.starts_with(['.', '_']));
            is_visible && Name::parse(file_name(entry)).is_none_or(|name| name.write < self.earlier)
        });
        Ok(files)
    }

    /// Whether it has the files of an earlier write, and keeps them.
    pub(super) fn keeps_files(&self) -> bool {
        self.mode == Mode::Append && self.earlier > 0
    }

    /// Writes a file after all earlier changes of the folder are on disk.
    fn mark(&self, name: &str, text: &str) -> Result<()> {
        self.location.sync()?;
        self.location.join(name).put(text.into())?;
        self.location.sync()
    }

    /// Removes the files that are chosen by their parsed names, and unfinished ones. Returns the others of this write.
    fn sweep(&self, is_removed: impl Fn(&Name<'_>) -> bool) -> Result<Vec<Entry>> {
        let is_removed = |entry: &Entry| match Name::parse(file_name(entry)) {
            Some(name) => is_removed(&name),
            None => file_name(entry).starts_with(TEMPORARY_PREFIX),
        };
        let (removed, mut kept): (Vec<_>, Vec<_>) = self.location.list()?.into_iter().partition(is_removed);
        concurrently(&removed, |entry| entry.stamp.location.remove())?;
        let partitions = removed
            .iter()
            .chain(&kept)
            .flat_map(|entry| entry.name.match_indices('/').map(|(at, _)| &entry.name[..at]));
        for partition in partitions.collect::<BTreeSet<_>>().into_iter().rev() {
            let partition = self.location.join(partition);
            partition.sync()?;
            if let Location::Local(path) = partition {
                // Only if it is empty.
                let _ = fs::remove_dir(path);
            }
        }
        kept.retain(|entry| Name::parse(file_name(entry)).is_some_and(|name| name.prefix == self.prefix));
        Ok(kept)
    }

    /// Whether the file is of an attempt of this write that had another plan.
    fn is_abandoned(&self, name: &Name<'_>) -> bool {
        name.write == self.earlier && name.prefix != self.prefix
    }

    /// Begins the write, or resumes it if it had the same plan. Returns its first part, and the number of files of each complete block.
    pub(super) fn adopt(&mut self, part: Part, signature: &str) -> Result<(Part, BTreeMap<u64, u64>)> {
        let hash = xxhash_rust::xxh3::xxh3_128(signature.as_bytes());
        let count = if self.earlier > 0 { format!(" {}", self.earlier) } else { String::new() };
        let plan = format!("{} {hash:032x}{count}\n", part.ending());
        self.prefix = Name::prefix(self.earlier, (self.earlier > 0 || self._lock.is_none()).then_some(hash));
        if self.plan != plan {
            if !self.plan.is_empty() && self.location.join(SUCCESS).stamp()?.is_none() {
                tracing::warn!(folder = ?self.location, "the inputs or the steps have changed, so the write starts again");
            }
            self.sweep(|name| name.write == self.earlier)?;
            self.mark(PLAN, &plan)?;
            self.plan = plan;
        }
        self.location.join(SUCCESS).remove()?;
        self.location.sync()?;
        let mut blocks = BTreeMap::<u64, (u64, BTreeSet<u64>)>::new();
        for entry in self.sweep(|name| self.is_abandoned(name))? {
            let Some(name) = Name::parse(file_name(&entry)) else { continue };
            let (found, expected) = blocks.entry(name.block).or_default();
            *found += 1;
            expected.insert(name.files);
        }
        let is_complete = |(found, expected): &(u64, BTreeSet<u64>)| expected.iter().all(|files| files == found);
        let done: BTreeMap<u64, u64> =
            blocks.iter().filter(|of| is_complete(of.1)).map(|(block, of)| (*block, of.0)).collect();
        if done.len() < blocks.len() {
            self.sweep(|name| name.prefix == self.prefix && !done.contains_key(&name.block))?;
        }
        Ok((part.with_prefix(&self.prefix), done))
    }

    /// Records this executable. With `must_match`, it refuses the files of another one.
    pub(super) fn adopt_program(&self, must_match: bool) -> Result<()> {
        match text_of(&self.location, PROGRAM)? {
            Some(earlier) if earlier == *EXECUTABLE => Ok(()),
            _ if must_match => Err(self.location.error(format!("another build of the program has begun it; {REMEDY}"))),
            _ => self.mark(PROGRAM, &EXECUTABLE),
        }
    }

    pub(super) fn commit(self) -> Result<()> {
        if text_of(&self.location, PLAN)?.as_ref() != Some(&self.plan) {
            return Err(self.location.error("another run has begun to write to it"));
        }
        self.sweep(|name| self.is_abandoned(name) || (self.mode == Mode::Overwrite && name.write < self.earlier))?;
        self.mark(SUCCESS, "")
    }
}
