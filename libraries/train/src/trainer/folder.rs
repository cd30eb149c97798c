//! The folder of a run.
//!
//! | file | content |
//! |---|---|
//! | `checkpoint.bin` | the last checkpoint: the part of rank 0, and the manifest. Its replacement is the commit |
//! | `checkpoint-ID.part` | the part of another rank, or a part that is being written |
//! | `finite-checkpoint.bin` | a whole checkpoint; it exists only if a metric was not finite at the last checkpoint |
//! | `events.out.tfevents.*` | the metrics |
//! | `work.json` | hashes of the executable, and of the fields of the loop |
//! | `lock` | nothing; it is locked while the run lasts |
//!
//! Invariant: all parts that `checkpoint.bin` names are on the disk. A part is synced before the commit that names it, and is removed
//! only after the next commit is synced.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use actinic::library::{replace_file, Accepts, FileLock, Readers, Work};

use super::{
    manifest::{Layout, FORMAT},
    part::{damaged, Digest, Part},
    watch::Kept,
    Checkpoint, Report, TrainError,
};
use crate::EventFile;

const CHECKPOINT: &str = "checkpoint.bin";
const FINITE_CHECKPOINT: &str = "finite-checkpoint.bin";

pub(super) struct Folder {
    /// Absolute, since the ranks have other working directories.
    path: PathBuf,
    /// The files that `checkpoint.bin` names.
    parts: Vec<String>,
    events: EventFile,
    _lock: FileLock,
}

/// The file of a part before its commit. Dropping it removes the file.
pub(super) struct PartFile {
    path: PathBuf,
    /// The position of the part in the file.
    offset: u64,
    is_committed: bool,
}

fn error(path: &Path, reason: impl fmt::Display) -> TrainError {
    TrainError::File { path: path.to_owned(), reason: reason.to_string() }
}

fn read(file: &Path) -> Result<Option<Checkpoint>, TrainError> {
    let exists = file.try_exists().map_err(|cause| error(file, cause))?;
    exists.then(|| Checkpoint::open(file)).transpose()
}

/// Whether [`Folder::create_part`] can have chosen this name.
fn is_part(name: &str) -> bool {
    let id = name.strip_prefix("checkpoint-").and_then(|rest| rest.strip_suffix(".part"));
    id.is_some_and(|id| id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

impl PartFile {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Opens the file for each write, so that a network file system shows what another machine has appended.
    pub(super) fn append(&self, bytes: &[u8]) -> Result<(), TrainError> {
        let file = File::options().append(true).open(&self.path);
        file.and_then(|mut file| file.write_all(bytes)).map_err(|cause| error(&self.path, cause))
    }

    /// The part that the rank has written.
    pub(super) fn open(&self, digest: Digest) -> Result<Part, TrainError> {
        let file = Part::open(&self.path).map_err(|cause| error(&self.path, cause))?;
        if file.len() != self.offset + digest.bytes {
            return Err(error(&self.path, damaged()));
        }
        file.slice(self.offset, digest.bytes).map_err(|cause| error(&self.path, cause))
    }

    fn sync(&self) -> Result<(), TrainError> {
        let file = File::options().append(true).open(&self.path);
        file.and_then(|file| file.sync_data()).map_err(|cause| error(&self.path, cause))
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        if !self.is_committed {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Folder {
    /// Opens or creates the folder. Also returns its checkpoints, if it has any.
    pub(super) fn open(path: &Path, work: &Work, accepts: Accepts) -> Result<(Self, Option<Kept>), TrainError> {
        actinic::library::check_local_folder(path).map_err(|reason| error(path, reason))?;
        fs::create_dir_all(path).map_err(|cause| error(path, cause))?;
        let lock_file =
            File::options().append(true).create(true).open(path.join("lock")).map_err(|cause| error(path, cause))?;
        let lock = FileLock::from(lock_file);
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(error(path, "another training is running in it"));
        }
        let file = path.join(CHECKPOINT);
        let checkpoint = read(&file)?;
        let finite = read(&path.join(FINITE_CHECKPOINT))?;
        work.resume_in(path, if checkpoint.is_some() { accepts } else { Accepts::AnyChange })
            .map_err(|reason| error(path, reason))?;
        if let Some(step) = checkpoint.as_ref().map(Checkpoint::step) {
            let _ = writeln!(io::stderr(), "actinic: the training resumes after step {step} from {}", file.display());
        }
        let mut parts = Vec::new();
        if checkpoint.is_some() {
            parts = Part::open(&file).and_then(|file| Layout::read(&file)).map_err(|cause| error(&file, cause))?.files;
        }
        let events = EventFile::create(path).map_err(|cause| error(path, cause))?;
        let path = std::path::absolute(path).map_err(|cause| error(path, cause))?;
        let folder = Self { path, parts, events, _lock: lock };
        folder.remove_leftovers();
        Ok((folder, checkpoint.map(|last| Kept::new(Some(last), finite))))
    }

    /// Removes what a killed run has left behind.
    fn remove_leftovers(&self) {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        for name in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
            if is_part(&name) && !self.parts.contains(&name) {
                let _ = fs::remove_file(self.path.join(name));
            }
        }
    }

    pub(super) fn checkpoint_path(&self) -> PathBuf {
        self.path.join(CHECKPOINT)
    }

    pub(super) fn create_part(&self, rank: usize) -> Result<PartFile, TrainError> {
        let path = self.path.join(format!("checkpoint-{:032x}.part", fastrand::u128(..)));
        File::create_new(&path).map_err(|cause| error(&path, cause))?;
        // The file of rank 0 becomes `checkpoint.bin`.
        let head: &[u8] = if rank == 0 { &[FORMAT.0] } else { &[] };
        let file = PartFile { path, offset: head.len() as u64, is_committed: false };
        file.append(head)?;
        Ok(file)
    }

    /// Records that a group starts from `checkpoint`: the metrics of later steps in the event file become void.
    pub(super) fn on_start(&mut self, checkpoint: Option<&Checkpoint>) -> Result<(), TrainError> {
        let step = checkpoint.map_or(0, |checkpoint| checkpoint.step().saturating_add(1));
        self.events.start_at(step).map_err(|cause| error(&self.path, cause))
    }

    /// Writes the metrics of a report that `kept` has recorded already, and commits the `files` of its checkpoint. The finite checkpoint is
    /// written before the commit, and is removed only after it.
    pub(super) fn on_report(
        &mut self,
        report: &Report,
        files: Vec<PartFile>,
        kept: &Kept,
        has_diverged: bool,
    ) -> Result<(), TrainError> {
        let metrics = report.metrics.iter().map(|(name, value)| (name, *value));
        self.events.scalars(report.step, metrics).map_err(|cause| error(&self.path, cause))?;
        let Some(checkpoint) = &report.checkpoint else { return Ok(()) };
        if has_diverged && let Some(finite) = &kept.finite {
            self.write(FINITE_CHECKPOINT, |file| finite.write_to(file))?;
        }
        self.commit(checkpoint, files)?;
        if kept.finite.is_none() {
            let _ = fs::remove_file(self.path.join(FINITE_CHECKPOINT));
        }
        Ok(())
    }

    fn commit(&mut self, checkpoint: &Checkpoint, mut files: Vec<PartFile>) -> Result<(), TrainError> {
        let (first, others) = files.split_first().expect("invariant: in a folder, each part has a file");
        let names: Vec<String> = others.iter().map(PartFile::name).collect();
        first.append(&checkpoint.manifest().encode(names.clone()))?;
        files.iter().try_for_each(PartFile::sync)?;
        self.sync_names_of(&names)?;
        let path = self.checkpoint_path();
        fs::rename(first.path(), &path).map_err(|cause| error(&path, cause))?;
        for file in &mut files {
            file.is_committed = true;
        }
        let replaced = std::mem::replace(&mut self.parts, names);
        self.sync_names_of(&replaced)?;
        for name in replaced {
            let _ = fs::remove_file(self.path.join(name));
        }
        Ok(())
    }

    /// Syncs the folder's entries, so that a power cut cannot reorder the rename and the creation or removal of these parts.
    fn sync_names_of(&self, parts: &[String]) -> Result<(), TrainError> {
        if parts.is_empty() {
            return Ok(());
        }
        File::open(&self.path).and_then(|folder| folder.sync_all()).map_err(|cause| error(&self.path, cause))
    }

    pub(super) fn write(
        &self,
        name: &str,
        mut write: impl FnMut(&mut File) -> io::Result<()>,
    ) -> Result<(), TrainError> {
        let file = self.path.join(name);
        replace_file(&file, Readers::ByUmask, &mut write).map_err(|cause| error(&file, cause))
    }
}
