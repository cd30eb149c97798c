//! The files from which a search resumes.
//!
//! | file | content |
//! |---|---|
//! | `study.json` | the settings |
//! | `trials.jsonl` | one line for each ended trial; an incomplete last line is dropped |
//! | `checkpoint-N.msgpack` | a running trial with its state; removed after the trial's line is written |
//!
//! A file is replaced by renaming. Nothing is synced, so the files survive the end of the process, but the last seconds may not
//! survive a loss of power.

use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use actinic::{util::FormatVersion, Bytes};
use serde::{Deserialize, Serialize};

use crate::{Error, Result, Results, Study, Trial};

const FORMAT: FormatVersion = FormatVersion(1);
const JOURNAL: &str = "trials.jsonl";

/// A trial as it was after some steps.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) trial: Trial,
    pub(crate) state: Bytes,
    /// Whether the trial waits for the rest of its population.
    pub(crate) is_waiting: bool,
}

pub(crate) struct Folder {
    path: PathBuf,
    /// Locked while the search runs.
    journal: actinic::util::FileLock,
}

fn error(path: &Path, reason: impl fmt::Display) -> Error {
    Error::File { path: path.to_owned(), reason: reason.to_string() }
}

/// The content of a file, if it exists.
fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|failure| error(path, failure)),
    }
}

impl Folder {
    /// Opens or creates the folder. Also returns the ended trials.
    pub(crate) fn open(path: &Path, study: &Study) -> Result<(Self, BTreeMap<usize, Trial>)> {
        FORMAT.check_folder(path).map_err(|failure| error(path, failure))?;
        let open = || File::options().read(true).append(true).create(true).open(path.join(JOURNAL));
        let journal = fs::create_dir_all(path).and_then(|()| open()).map_err(|failure| error(path, failure))?;
        if matches!(journal.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(error(path, "another search is running in it"));
        }
        let mut folder = Self { path: path.to_owned(), journal: journal.into() };
        let settings = serde_json::to_vec_pretty(study).map_err(|failure| error(path, failure))?;
        let trials = folder.ended_trials().map_err(|failure| error(&path.join(JOURNAL), failure))?;
        match read(&path.join("study.json"))?.map(|saved| serde_json::from_slice::<Study>(&saved)) {
            None if trials.is_empty() => folder.replace("study.json", &settings)?,
            Some(Ok(saved)) if saved == *study => {}
            Some(Ok(_)) => return Err(error(path, "its study.json has other settings; choose another folder")),
            _ => return Err(error(path, "its study.json is missing or damaged; restore it, or choose another folder")),
        }
        Ok((folder, trials))
    }

    fn ended_trials(&mut self) -> io::Result<BTreeMap<usize, Trial>> {
        let mut bytes = Vec::new();
        self.journal.read_to_end(&mut bytes)?;
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
        self.journal.set_len(bytes.len() as u64)?;
        let trials = serde_json::Deserializer::from_slice(&bytes).into_iter::<Trial>();
        let damaged = |failure| {
            io::Error::other(format!(
                "it is damaged ({failure}); repair that line, or move it to another file to run its trial again"
            ))
        };
        trials.map(|trial| trial.map(|trial| (trial.id, trial)).map_err(damaged)).collect()
    }

    fn replace(&self, name: &str, content: &[u8]) -> Result<()> {
        let (new, path) = (self.path.join("new.tmp"), self.path.join(name));
        let _ = fs::remove_file(&new);
        let written = File::create_new(&new).and_then(|mut file| file.write_all(content));
        written.and_then(|()| fs::rename(&new, &path)).map_err(|failure| error(&path, failure))
    }

    pub(crate) fn checkpoint(&self, trial: usize) -> Result<Option<Checkpoint>> {
        let path = self.path.join(checkpoint_name(trial));
        let damaged = |failure| {
            error(&path, format_args!("it is damaged ({failure}); restore it, or rename it to start its trial again"))
        };
        read(&path)?.map(|bytes| rmp_serde::from_slice(&bytes).map_err(damaged)).transpose()
    }

    pub(crate) fn save(&self, checkpoint: &Checkpoint) -> Result<()> {
        let bytes = rmp_serde::to_vec(checkpoint).map_err(|failure| error(&self.path, failure))?;
        self.replace(&checkpoint_name(checkpoint.trial.id), &bytes)
    }

    pub(crate) fn on_ended(&mut self, trial: &Trial, has_checkpoint: bool) -> Result<()> {
        let mut line = serde_json::to_vec(trial).map_err(|failure| error(&self.path, failure))?;
        line.push(b'\n');
        self.journal.write_all(&line).map_err(|failure| error(&self.path.join(JOURNAL), failure))?;
        if has_checkpoint {
            let _ = fs::remove_file(self.path.join(checkpoint_name(trial.id)));
        }
        Ok(())
    }

    pub(crate) fn finish(&self, results: &Results) -> Result<()> {
        self.replace("results.csv", results.csv().as_bytes())?;
        self.replace("results.json", results.json().as_bytes())
    }
}

fn checkpoint_name(trial: usize) -> String {
    format!("checkpoint-{trial}.msgpack")
}
