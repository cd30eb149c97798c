//! The files from which a search resumes.
//!
//! | file | content |
//! |---|---|
//! | `_format` | the version; version 1 has no such file, and no states, metrics, conditions or `try_first` configurations |
//! | `study.json` | the settings |
//! | `work.json` | hashes of the executable, and of the arguments that the trials get |
//! | `trials.jsonl` | one line for each ended trial |
//! | `checkpoint-N.msgpack` | a running trial with its state; removed after the trial's line is written |
//! | `winner-N.state` | the final state of the best trial; written before that trial's line, and removed after a better trial's line |
//!
//! In `trials.jsonl`, a later line for a trial replaces the earlier line, and a line with the status `running` reopens the trial.
//! An incomplete last line is dropped.
//!
//! The journal is not synced, so its last lines may not survive a loss of power. Their trials then run again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use actinic::{
    library::{replace_file, Accepts, FormatVersion, Readers, Work},
    Bytes,
};
use serde::{Deserialize, Serialize};

use crate::{results::Record, Error, Metrics, Result, Results, Status, Study, Trial};

const FORMAT: FormatVersion = FormatVersion(2);
const JOURNAL: &str = "trials.jsonl";
const CHECKPOINT: FileKind = FileKind { prefix: "checkpoint-", suffix: ".msgpack" };
const WINNER: FileKind = FileKind { prefix: "winner-", suffix: ".state" };

/// Files with the number of a trial in their names.
struct FileKind {
    prefix: &'static str,
    suffix: &'static str,
}

impl FileKind {
    fn name(&self, trial: usize) -> String {
        format!("{}{trial}{}", self.prefix, self.suffix)
    }

    fn trial(&self, name: &str) -> Option<usize> {
        let number = name.strip_prefix(self.prefix)?.strip_suffix(self.suffix)?;
        let trial = number.parse().ok()?;
        // A number such as `007` also parses, but no search has written it.
        if self.name(trial) == name {
            Some(trial)
        } else {
            None
        }
    }
}

/// A trial as it was after some steps.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) trial: Trial,
    pub(crate) state: Bytes,
    /// Whether the trial waits for the rest of its population.
    pub(crate) is_waiting: bool,
    /// The metrics of each step. MessagePack stores fields by position, so this field must be `Some` whenever `best` is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) metrics: Option<Vec<Metrics>>,
    /// The number of steps up to and including the best step, and the state after that step. It is set only if the trial is judged by its
    /// best step, and that step is not the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) best: Option<(usize, Bytes)>,
}

impl Checkpoint {
    /// The state after `steps` steps, if this checkpoint holds it.
    pub(crate) fn state_after(&self, steps: usize) -> Option<Bytes> {
        if steps == self.trial.scores.len() {
            return Some(self.state.clone());
        }
        match &self.best {
            Some((best_steps, state)) if steps == *best_steps => Some(state.clone()),
            _ => None,
        }
    }
}

/// A [`Record`] as it is read from the journal. JSON has `null` for a number that is not finite, so each metric is optional.
#[derive(Deserialize)]
struct Line {
    #[serde(flatten)]
    trial: Trial,
    #[serde(default)]
    metrics: Vec<BTreeMap<String, Option<f64>>>,
    #[serde(default)]
    is_cut: bool,
}

impl Line {
    fn into_record(self) -> Record {
        let mut metrics = Vec::with_capacity(self.metrics.len());
        for step_metrics in self.metrics {
            metrics.push(step_metrics.into_iter().map(|(name, value)| (name, value.unwrap_or(f64::NAN))).collect());
        }
        Record { trial: self.trial, metrics, is_cut: self.is_cut }
    }
}

pub(crate) struct Folder {
    path: PathBuf,
    /// Locked while the search runs.
    journal: actinic::library::FileLock,
}

fn error(path: &Path, reason: impl fmt::Display) -> Error {
    Error::File { path: path.to_owned(), reason: reason.to_string() }
}

/// The content of a file, if it exists.
fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(failure) => Err(error(path, failure)),
    }
}

impl Folder {
    /// Opens or creates the folder. Also returns the ended trials.
    pub(crate) fn open(
        path: &Path,
        study: &Study,
        work: &Work,
        accepts: Accepts,
    ) -> Result<(Self, BTreeMap<usize, Record>)> {
        actinic::library::check_local_folder(path).map_err(|reason| error(path, reason))?;
        FORMAT.check_folder(path).map_err(|failure| error(path, failure))?;
        fs::create_dir_all(path).map_err(|failure| error(path, failure))?;
        let journal = File::options().read(true).append(true).create(true).open(path.join(JOURNAL));
        let journal = journal.map_err(|failure| error(path, failure))?;
        if matches!(journal.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(error(path, "another search is running in it"));
        }
        let mut folder = Self { path: path.to_owned(), journal: journal.into() };
        let settings = serde_json::to_vec_pretty(study).map_err(|failure| error(path, failure))?;
        let trials = folder.recover_ended_trials().map_err(|failure| error(&path.join(JOURNAL), failure))?;
        let saved = read(&path.join("study.json"))?;
        let is_new = saved.is_none() && trials.is_empty();
        if !is_new {
            let parsed: Option<Study> = saved.and_then(|bytes| serde_json::from_slice(&bytes).ok());
            let Some(saved) = parsed else {
                return Err(error(path, "its study.json is missing or damaged; restore it, or choose another folder"));
            };
            if saved != *study {
                let changes = study.differences(&saved);
                return Err(error(
                    path,
                    format!("its study.json has other settings ({changes}); choose another folder"),
                ));
            }
        }
        let has_scores = trials.values().any(|record| !matches!(record.trial.status, Status::Failed(_)));
        let has_results = has_scores || !folder.trials_with(&CHECKPOINT)?.is_empty();
        work.resume_in(path, if has_results { accepts } else { Accepts::AnyChange })
            .map_err(|reason| error(path, reason))?;
        folder.replace("_format", format!("{}\n", FORMAT.0).as_bytes())?;
        if is_new {
            folder.replace("study.json", &settings)?;
        }
        Ok((folder, trials))
    }

    /// Reads the ended trials from the journal. Also cuts an incomplete last line off the file.
    fn recover_ended_trials(&mut self) -> io::Result<BTreeMap<usize, Record>> {
        let mut bytes = Vec::new();
        self.journal.read_to_end(&mut bytes)?;
        let complete_len = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        bytes.truncate(complete_len);
        self.journal.set_len(bytes.len() as u64)?;
        let mut records = BTreeMap::new();
        for line in serde_json::Deserializer::from_slice(&bytes).into_iter::<Line>() {
            let line = line.map_err(|failure| {
                io::Error::other(format!(
                    "it is damaged ({failure}); repair that line, or move it to another file to run its trial again"
                ))
            })?;
            records.insert(line.trial.id, line.into_record());
        }
        records.retain(|_, record| record.trial.status != Status::Running);
        Ok(records)
    }

    fn replace(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        replace_file(&path, Readers::ByUmask, &mut |file| file.write_all(content))
            .map_err(|failure| error(&path, failure))
    }

    /// The trials that have a file of this kind, in order.
    fn trials_with(&self, kind: &FileKind) -> Result<BTreeSet<usize>> {
        let entries = fs::read_dir(&self.path).map_err(|failure| error(&self.path, failure))?;
        let mut trials = BTreeSet::new();
        for entry in entries {
            let entry = entry.map_err(|failure| error(&self.path, failure))?;
            if let Some(name) = entry.file_name().to_str()
                && let Some(trial) = kind.trial(name)
            {
                trials.insert(trial);
            }
        }
        Ok(trials)
    }

    /// Ignores an error, since the next resume removes a file that is left over.
    fn remove(&self, kind: &FileKind, trial: usize) {
        let _ = fs::remove_file(self.path.join(kind.name(trial)));
    }

    /// Removes the files that a killed search has left: checkpoints of ended trials, and the states of former winners.
    pub(crate) fn tidy(&self, ended: &BTreeMap<usize, Record>, winner: Option<usize>) -> Result<()> {
        let with_checkpoint = self.trials_with(&CHECKPOINT)?;
        for trial in with_checkpoint {
            if ended.contains_key(&trial) {
                self.remove_checkpoint(trial);
            }
        }
        let with_state = self.trials_with(&WINNER)?;
        for trial in with_state {
            if winner != Some(trial) {
                self.remove_state(trial);
            }
        }
        Ok(())
    }

    /// The checkpoints of the trials that `is_open` selects.
    pub(crate) fn checkpoints(&self, is_open: impl Fn(usize) -> bool) -> Result<Vec<Checkpoint>> {
        let trials = self.trials_with(&CHECKPOINT)?;
        trials.into_iter().filter(|trial| is_open(*trial)).map(|trial| self.load_checkpoint(trial)).collect()
    }

    fn load_checkpoint(&self, id: usize) -> Result<Checkpoint> {
        let path = self.path.join(CHECKPOINT.name(id));
        let bytes = fs::read(&path).map_err(|failure| error(&path, failure))?;
        let mut saved: Checkpoint = rmp_serde::from_slice(&bytes).map_err(|failure| {
            error(&path, format_args!("it is damaged ({failure}); restore it, or rename it to start its trial again"))
        })?;
        saved.trial.id = id;
        Ok(saved)
    }

    pub(crate) fn save(&self, checkpoint: &Checkpoint) -> Result<()> {
        let bytes = rmp_serde::to_vec(checkpoint).map_err(|failure| error(&self.path, failure))?;
        self.replace(&CHECKPOINT.name(checkpoint.trial.id), &bytes)
    }

    pub(crate) fn remove_checkpoint(&self, trial: usize) {
        self.remove(&CHECKPOINT, trial);
    }

    pub(crate) fn state_file(&self, trial: usize) -> PathBuf {
        self.path.join(WINNER.name(trial))
    }

    pub(crate) fn state(&self, trial: usize) -> Result<Option<Bytes>> {
        let content = read(&self.state_file(trial))?;
        Ok(content.map(Bytes::from))
    }

    pub(crate) fn save_state(&self, trial: usize, state: &[u8]) -> Result<()> {
        self.replace(&WINNER.name(trial), state)
    }

    pub(crate) fn remove_state(&self, trial: usize) {
        self.remove(&WINNER, trial);
    }

    pub(crate) fn append(&mut self, record: &Record) -> Result<()> {
        let mut line = serde_json::to_vec(record).map_err(|failure| error(&self.path, failure))?;
        line.push(b'\n');
        self.journal.write_all(&line).map_err(|failure| error(&self.path.join(JOURNAL), failure))
    }

    pub(crate) fn finish(&self, results: &Results) -> Result<()> {
        self.replace("results.csv", results.csv().as_bytes())?;
        self.replace("results.json", results.json().as_bytes())
    }
}
