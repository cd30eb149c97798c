//! `Folder`: applies the steps of a write to the [manifest](crate::manifest) of its table, and removes the garbage.
//!
//! Invariant: once the commit is stored, the write succeeds. A failed removal only leaves garbage for the next write.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fs,
    time::Duration,
};

use actinic::library::{check_local_folder, warn, Work};

use super::{
    part::start_again,
    partition::Replaced,
    presence::{sign_of, Guard, Presence},
    survey::{is_temporary, own_paths, Survey},
    Appending, Format, Mode, Output,
};
use crate::{
    manifest::{
        check_format, parents,
        released::{self, PLAN, PROGRAM, SUCCESS},
        Commit, Manifest, Name, OpenWrite, TableColumns, FOLDER_FORMAT, FORMAT, MANIFEST,
    },
    store::{concurrently, Conditional, Location},
    Error, Result,
};

/// The maximum number of attempts to change the manifest while other runs also change it.
const ATTEMPTS_MAX: u64 = 200;
/// The maximum number of retries after a failed put of the manifest.
const FAILURES_MAX: u32 = 5;
/// The longest pause after a conflict grows by this many milliseconds with each further attempt.
const PAUSE_STEP_MILLIS: u64 = 10;

/// The files of each complete block of an earlier run.
pub(super) type Done = BTreeMap<u64, Vec<String>>;

pub(super) struct Folder {
    pub(super) location: Location,
    mode: Mode,
    appending: Appending,
    format: Format,
    survey: Survey,
    presence: Presence,
}

fn check_inputs(folder: &Location, inputs: &[Location]) -> Result<()> {
    for input in inputs {
        let base = match input.split_pattern() {
            Some((base, _pattern)) => base.resolved(),
            None => input.resolved(),
        };
        if base.to_path().starts_with(folder.to_path()) {
            return Err(
                folder.error("the pipeline reads it; write to another folder, or `materialize` the dataset first")
            );
        }
    }
    Ok(())
}

fn check_guard(folder: &Location, guard: Guard, output: &Output) -> Result<()> {
    if guard != Guard::None || output.is_sole_writer {
        return Ok(());
    }
    let lack = if matches!(folder, Location::Local(_)) { "locks" } else { "conditional puts" };
    Err(folder.error(format!(
        "its store has no {lack}, so overlapping writes could lose rows; if only one run writes at a time, say so with `Output::sole_writer`"
    )))
}

impl Folder {
    /// `inputs` are the paths that the pipeline reads.
    pub(super) fn open(output: &Output, inputs: &[Location]) -> Result<Self> {
        let location = Location::parse(&output.path, &output.store_options)?;
        if let Location::Local(path) = &location {
            check_local_folder(path).map_err(|reason| location.error(reason))?;
            fs::create_dir_all(path).map_err(|error| location.error(error))?;
        }
        let location = location.resolved();
        check_format(&location)?;
        let mode = output.mode;
        let mut survey = Survey::of(&location, mode)?;
        if mode == Mode::Create && !survey.manifest.commits.is_empty() && survey.is_finished() {
            return Err(Error::Complete(location.to_path()));
        }
        check_inputs(&location, inputs)?;
        let presence = Presence::begin(&location)?;
        check_guard(&location, presence.guard, output)?;
        if mode == Mode::Append {
            survey.read_columns(output.format)?;
        }
        let folder = Self { location, mode, appending: output.appending, format: output.format, survey, presence };
        if let Err(complete) = folder.check_mode(&folder.survey.manifest) {
            // The run that has committed may have been killed before it removed its garbage and wrote `_SUCCESS`.
            folder.tidy();
            return Err(complete);
        }
        Ok(folder)
    }

    fn check_mode(&self, manifest: &Manifest) -> Result<()> {
        if self.mode == Mode::Create && !manifest.commits.is_empty() {
            return Err(Error::Complete(self.location.to_path()));
        }
        Ok(())
    }

    /// The columns that the new files must fit.
    pub(super) fn kept_columns(&self) -> TableColumns {
        self.columns_kept_of(&self.survey.manifest)
    }

    fn columns_kept_of(&self, manifest: &Manifest) -> TableColumns {
        if self.mode == Mode::Append && manifest.has_rows() {
            manifest.columns.clone()
        } else {
            TableColumns::default()
        }
    }

    /// Whether the table keeps files of earlier writes.
    pub(super) fn keeps_files(&self) -> bool {
        self.mode == Mode::Append && self.survey.manifest.has_rows()
    }

    /// Applies `change` to the latest manifest, and stores the result. After a failed put, `change` may get a manifest that it has already
    /// changed.
    fn update<T>(&self, change: impl Fn(&mut Manifest) -> Result<T>) -> Result<T> {
        let file = self.location.join(MANIFEST);
        let mut failures = 0;
        let in_doubt = |error: Error, failures: u32| match error {
            Error::File { path, reason } if failures > 0 => Error::File {
                path,
                reason: format!("{reason}; if this was the commit, it may be stored, so read the table before a retry"),
            },
            other => other,
        };
        for earlier_attempts in 0..ATTEMPTS_MAX {
            let loaded = Manifest::load(&self.location).map_err(|error| in_doubt(error, failures))?;
            let (stored, revision) = loaded.unzip();
            let mut manifest = stored.as_ref().unwrap_or(&self.survey.manifest).clone();
            let result = change(&mut manifest)?;
            if stored.as_ref() == Some(&manifest) {
                return Ok(result);
            }
            let put = if self.presence.guard == Guard::ConditionalPut {
                file.put_if(manifest.encode(), revision.as_ref())
            } else {
                file.put(manifest.encode()).map(|()| Conditional::Written)
            };
            match put {
                Ok(Conditional::Written) => return Ok(result),
                Ok(_) => {
                    let pause_millis = fastrand::u64(..=PAUSE_STEP_MILLIS * earlier_attempts);
                    std::thread::sleep(Duration::from_millis(pause_millis));
                }
                Err(_) if failures < FAILURES_MAX => failures += 1,
                Err(error) => return Err(in_doubt(error, failures)),
            }
        }
        Err(file.error(format!("the store has refused {ATTEMPTS_MAX} conditional puts; use fewer writers at a time")))
    }

    /// Whether the folder had files with this prefix when this run opened it.
    fn has_files_with(&self, prefix: &str) -> bool {
        let mut names = self.survey.entries.iter().filter_map(|entry| Name::parse(&entry.name));
        names.any(|name| name.prefix == prefix)
    }

    /// The tokens of the other runs that have ended but still have an open write. Also removes their `_running-` objects.
    fn ended_runs(&self) -> Result<Vec<String>> {
        let stored = Manifest::load(&self.location)?;
        let manifest = match &stored {
            Some((stored, _)) => stored,
            None => &self.survey.manifest,
        };
        let others = manifest.open.iter().filter(|write| write.token != self.presence.token);
        let others: Vec<_> = others.map(|write| write.token.clone()).collect();
        let ended = self.presence.ended(&others)?;
        concurrently(&ended, |token| sign_of(&self.location, token).remove())?;
        Ok(ended)
    }

    /// Refuses an append to a folder of an earlier release that lacks `_SUCCESS`, since it is unknown whether the last write was complete.
    fn check_released(&self, manifest: &Manifest, plan: &str) -> Result<()> {
        let in_doubt = manifest.open.iter().find(|write| write.token == released::TOKEN && write.plan != plan);
        let Some(OpenWrite { prefix, .. }) = in_doubt else { return Ok(()) };
        if self.mode == Mode::Append && self.has_files_with(prefix) {
            return Err(self.location.error(format!(
                "its last write has no `{SUCCESS}`; if that write was complete, create this empty file, \
                 and otherwise remove its files `{prefix}0*`"
            )));
        }
        Ok(())
    }

    /// Continues the open write of an ended run with the same plan, or else begins a new write. Returns the prefix of the write's files,
    /// and its complete blocks. With `checks_work`, it refuses to continue a write with other `work`.
    pub(super) fn begin(&self, plan: &str, work: Work, checks_work: bool) -> Result<(String, Done)> {
        let own_write =
            OpenWrite { token: self.presence.token.clone(), prefix: String::new(), plan: plan.to_owned(), work };
        let ended = self.ended_runs()?;
        self.check_released(&self.survey.manifest, plan)?;
        self.location.join(FORMAT).put(format!("{}\n", FOLDER_FORMAT.0).into())?;
        let mut done = Done::new();
        let mut resumed = None;
        if !ended.is_empty() {
            resumed = self.update(|manifest| self.take_over(manifest, &own_write, &ended, checks_work))?;
            if resumed.is_none() {
                tracing::warn!(folder = ?self.location, "an unfinished write had other inputs or steps, and is removed");
            }
            let (paths, _) = self.sweep()?;
            if let Some(prefix) = &resumed {
                done = blocks_of(&paths, prefix);
                let incomplete: Vec<_> =
                    done.extract_if(.., |_, files| !is_complete(files)).flat_map(|(_, files)| files).collect();
                concurrently(&incomplete, |path| self.location.join(path).remove())?;
            }
        }
        let prefix = match resumed {
            Some(prefix) => prefix,
            None => self.update(|manifest| {
                self.check_mode(manifest)?;
                Ok(manifest.begin(own_write.clone()))
            })?,
        };
        self.location.join(SUCCESS).remove()?;
        Ok((prefix, done))
    }

    /// Takes over an ended run's write that has the same plan, and drops the other writes of ended runs. Returns the continued write's
    /// prefix.
    fn take_over(
        &self,
        manifest: &mut Manifest,
        own: &OpenWrite,
        ended: &[String],
        checks_work: bool,
    ) -> Result<Option<String>> {
        self.check_mode(manifest)?;
        let can_continue = |write: &OpenWrite| ended.contains(&write.token) && write.plan == own.plan;
        // An earlier attempt of this change may have taken the write over already.
        let taken_over = manifest.open.iter().position(|write| write.token == own.token);
        let continued = taken_over.or_else(|| manifest.open.iter().position(can_continue));
        let mut prefix = None;
        if let Some(at) = continued {
            let write = &mut manifest.open[at];
            prefix = Some(write.prefix.clone());
            if checks_work && self.has_files_with(&write.prefix) {
                own.work
                    .check(&write.work, &start_again(&write.prefix))
                    .map_err(|reason| self.location.error(reason))?;
            }
            *write = OpenWrite { prefix: write.prefix.clone(), ..own.clone() };
        }
        manifest.drop_open(ended);
        Ok(prefix)
    }

    /// Fails if the table cannot take rows with these columns.
    pub(super) fn check_columns(&self, added: &TableColumns) -> Result<()> {
        self.columns_after(&self.survey.manifest, added).map(drop)
    }

    /// The paths of the table's files when this run opened it.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.survey.entries.iter().map(|entry| entry.name.as_str())
    }

    /// The columns of the table after a write with the columns `added`.
    fn columns_after(&self, manifest: &Manifest, added: &TableColumns) -> Result<TableColumns> {
        let is_typed = self.format == Format::Parquet;
        let earlier = self.columns_kept_of(manifest);
        let later = earlier.with(added, is_typed).map_err(|reason| self.location.error(reason))?;
        let changes = earlier.changes(&later, is_typed);
        let had_columns = earlier.all().next().is_some();
        if !self.appending.changes_columns && had_columns && !changes.is_empty() {
            let changes = changes.join(", ");
            return Err(self.location.error(format!(
                "the write would change its columns: {changes}. Other tools take the columns from the first file, so `cast` or `drop` \
                 the column, or allow the change with `Output::keep_columns(false)`"
            )));
        }
        Ok(later)
    }

    /// Commits the write of this run in the manifest. An error ends the write for good, but the caller must still store the changed
    /// manifest.
    fn commit_in(
        &self,
        manifest: &mut Manifest,
        commit: &Commit,
        columns: &TableColumns,
        ended: &[String],
    ) -> Result<()> {
        let token = &commit.token;
        if manifest.has_committed(token) {
            return Ok(());
        }
        if manifest.open.iter().all(|write| write.token != *token) {
            self.check_mode(manifest)?;
            let reason = "another run has dropped this write, since it seemed to have ended; run it again";
            return Err(self.location.error(reason));
        }
        manifest.drop_open(ended);
        match self.check_mode(manifest).and_then(|()| self.columns_after(manifest, columns)) {
            Ok(later) => manifest.columns = later,
            Err(refusal) => {
                manifest.drop_open(std::slice::from_ref(token));
                return Err(refusal);
            }
        }
        for earlier in &mut manifest.commits {
            earlier.files.retain(|file| !self.survey.removed.contains(file));
        }
        if self.appending.replaces_partitions {
            let replaced = Replaced::by(&commit.files, columns);
            manifest.replace(&self.survey.others(self.format), |file| replaced.contains(file));
        }
        manifest.commit(commit.clone(), self.mode == Mode::Overwrite);
        Ok(())
    }

    /// The commit gets the token of this run.
    pub(super) fn commit(self, commit: Commit, columns: &TableColumns) -> Result<()> {
        // The put of a file has synced its folder, but not the name of that folder.
        let mut folders: BTreeSet<&str> = commit.files.iter().flat_map(|file| parents(file).rev().skip(1)).collect();
        // The empty path is the table's own folder.
        folders.insert("");
        for folder in folders {
            self.location.join(folder).sync()?;
        }
        let ended = self.ended_runs()?;
        let commit = Commit { token: self.presence.token.clone(), ..commit };
        // A refused commit must not fail the update, since the update has to store the manifest from which this write was dropped.
        let outcome = self.update(|manifest| Ok(self.commit_in(manifest, &commit, columns, &ended)))?;
        self.tidy();
        outcome
    }

    /// Removes the garbage. Returns the remaining paths of the table, and its manifest.
    fn sweep(&self) -> Result<(Vec<String>, Option<Manifest>)> {
        // The listing is the later one, so it has each file that this manifest calls garbage.
        let Some((manifest, _)) = Manifest::load(&self.location)? else { return Ok((Vec::new(), None)) };
        let entries = self.location.list()?;
        let listed: HashSet<&str> = manifest.files().collect();
        let is_garbage = |path: &&str| {
            let is_of_earlier_release = [PLAN, PROGRAM].contains(path);
            let is_abandoned = is_temporary(path) && self.presence.guard == Guard::Lock;
            is_of_earlier_release || is_abandoned || (!listed.contains(path) && manifest.is_garbage(path))
        };
        let (garbage, kept): (Vec<_>, Vec<_>) = own_paths(&entries).into_iter().partition(is_garbage);
        concurrently(&garbage, |path| self.location.join(path).remove())?;
        let folders: BTreeSet<_> = garbage.iter().flat_map(|path| parents(path)).collect();
        // The order is reversed, so that a subfolder is removed before its parent.
        for folder in folders.into_iter().rev() {
            if let Location::Local(path) = self.location.join(folder) {
                // This fails unless the folder is empty.
                let _ = fs::remove_dir(path);
            }
        }
        let manifest = self.update(|latest| {
            latest.garbage.forget(&manifest.garbage);
            Ok(latest.clone())
        })?;
        Ok((kept.into_iter().map(str::to_owned).collect(), Some(manifest)))
    }

    /// Removes the garbage. Then writes `_SUCCESS` for other tools, if the table has a commit and no write is open.
    fn tidy(&self) {
        if let Err(error) = self.try_tidy() {
            warn(&format!(
                "a table gets its `{SUCCESS}` only at its next write, since its old files cannot be removed: {error}"
            ));
        }
    }

    fn try_tidy(&self) -> Result<()> {
        let (_, manifest) = self.sweep()?;
        let is_finished = manifest.is_some_and(|manifest| manifest.open.is_empty() && !manifest.commits.is_empty());
        if is_finished {
            self.location.join(SUCCESS).put(Vec::new())?;
        }
        Ok(())
    }
}

/// The files with this prefix, by their block.
fn blocks_of(paths: &[String], prefix: &str) -> Done {
    let mut blocks = Done::new();
    for path in paths {
        if let Some(name) = Name::parse(path)
            && name.prefix == prefix
        {
            blocks.entry(name.block).or_default().push(path.clone());
        }
    }
    blocks
}

/// Whether a block has as many files as their names say.
fn is_complete(files: &[String]) -> bool {
    files.iter().filter_map(|file| Name::parse(file)).all(|name| name.files == files.len() as u64)
}
