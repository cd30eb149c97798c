//! The folder of a run: `checkpoint.bin`, event files, and `lock`, which is locked while the run lasts. `finite-checkpoint.bin`
//! exists only if a metric was not finite at the last checkpoint.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use actinic::library::FileLock;

use super::{watch::Kept, Checkpoint, Report, TrainError};
use crate::{files, EventFile};

const CHECKPOINT: &str = "checkpoint.bin";
const FINITE_CHECKPOINT: &str = "finite-checkpoint.bin";

pub(super) struct Folder {
    path: PathBuf,
    events: EventFile,
    _lock: FileLock,
}

fn error(path: &Path, reason: impl fmt::Display) -> TrainError {
    TrainError::File { path: path.to_owned(), reason: reason.to_string() }
}

fn read(file: &Path) -> Result<Option<Checkpoint>, TrainError> {
    match fs::read(file) {
        Ok(bytes) => Checkpoint::from_bytes(bytes).map(Some).map_err(|cause| error(file, cause)),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(error(file, cause)),
    }
}

impl Folder {
    /// Opens or creates the folder. Also returns its checkpoints, if it has any.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<Kept>), TrainError> {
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
        if let Some(step) = checkpoint.as_ref().map(Checkpoint::step) {
            // The loop's settings may have changed since the checkpoint, so the user must see this even without a `tracing` subscriber.
            let advice = "to start again, choose another folder";
            let _ = writeln!(
                io::stderr(),
                "actinic: the training resumes after step {step} from {}; {advice}",
                file.display()
            );
        }
        let events = EventFile::create(path).map_err(|cause| error(path, cause))?;
        let kept = checkpoint.map(|last| Kept::new(Some(last), finite));
        Ok((Self { path: path.to_owned(), events, _lock: lock }, kept))
    }

    /// Records that a group starts from `checkpoint`: the metrics of later steps in the event file become void.
    pub(super) fn on_start(&mut self, checkpoint: Option<&Checkpoint>) -> Result<(), TrainError> {
        let step = checkpoint.map_or(0, |checkpoint| checkpoint.step().saturating_add(1));
        self.events.start_at(step).map_err(|cause| error(&self.path, cause))
    }

    /// Writes the metrics and the checkpoint of a report, which `kept` has recorded already. The finite checkpoint is written before the
    /// report's checkpoint, and is removed only after it.
    pub(super) fn on_report(&mut self, report: &Report, kept: &Kept, has_diverged: bool) -> Result<(), TrainError> {
        let metrics = report.metrics.iter().map(|(name, value)| (name, *value));
        self.events.scalars(report.step, metrics).map_err(|cause| error(&self.path, cause))?;
        let Some(checkpoint) = &report.checkpoint else { return Ok(()) };
        if has_diverged && let Some(finite) = &kept.finite {
            self.write(FINITE_CHECKPOINT, &finite.to_bytes())?;
        }
        self.write(CHECKPOINT, &checkpoint.to_bytes())?;
        if kept.finite.is_none() {
            let _ = fs::remove_file(self.path.join(FINITE_CHECKPOINT));
        }
        Ok(())
    }

    pub(super) fn write(&self, name: &str, content: &[u8]) -> Result<(), TrainError> {
        let file = self.path.join(name);
        let temporary = self.path.join("checkpoint.tmp");
        // A killed run may have left the temporary file behind.
        let _ = fs::remove_file(&temporary);
        files::replace(&file, &temporary, content).map_err(|cause| error(&file, cause))
    }
}
