//! `Folder`: carries the steps of a write out on the [manifest](crate::manifest) of its table, and removes the garbage.
//!
//! Invariant: once the commit is stored, the write succeeds. A failed removal only leaves garbage for the next write.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fs,
    time::Duration,
};

use actinic::library::{warn, warn_once};

use super::{
    part::REMEDY,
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

/// How often a change of the manifest is tried: after the changes of other runs, and after failed requests.
const CONFLICTS_MAX: u64 = 200;
const FAILURES_MAX: u32 = 5;

/// The files of each complete block of an earlier run.
pub(super) type Done = BTreeMap<u64, Vec<String>>;

pub(super) struct Folder {
    pub(super) location: Location,
    mode: Mode,
    appending: Appending,
    format: Format,
    survey: Survey,
    presence: Presence,
    /// Whether an earlier run has left files of incomplete blocks.
    has_strays: bool,
}

fn check_inputs(folder: &Location, inputs: &[Location]) -> Result<()> {
    let overlaps = |input: &Location| {
        let input = input.split_pattern().map_or_else(|| input.clone(), |(folder, _)| folder).resolved();
        input.to_path().starts_with(folder.to_path())
    };
    match inputs.iter().any(overlaps) {
        true => Err(folder.error("the pipeline reads it; write to another folder, or `materialize` the dataset first")),
        false => Ok(()),
    }
}

fn check_guard(folder: &Location, guard: Guard, output: &Output) -> Result<()> {
    let lack = if matches!(folder, Location::Local(_)) { "locks" } else { "conditional puts" };
    match output.mode {
        _ if guard != Guard::None || output.is_sole_writer => {}
        Mode::Create => warn_once(&format!("a store has no {lack}, so two writes to one new folder can both succeed")),
        Mode::Append | Mode::Overwrite => {
            return Err(folder.error(format!(
                "its store has no {lack}, so overlapping writes could lose rows; \
                 if only one run writes at a time, say so with `Output::sole_writer`"
            )));
        }
    }
    Ok(())
}

impl Folder {
    /// `inputs` are the paths that the pipeline reads.
    pub(super) fn open(output: &Output, inputs: &[Location]) -> Result<Self> {
        let location = Location::parse(&output.path, &output.store_options)?;
        if let Location::Local(path) = &location {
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
        let folder = Self {
            location,
            mode,
            appending: output.appending,
            format: output.format,
            survey,
            presence,
            has_strays: false,
        };
        if let Err(complete) = folder.check_mode(&folder.survey.manifest) {
            // The run that has committed may have been killed before it removed its garbage and wrote `_SUCCESS`.
            folder.tidy();
            return Err(complete);
        }
        Ok(folder)
    }

    fn check_mode(&self, manifest: &Manifest) -> Result<()> {
        match self.mode == Mode::Create && !manifest.commits.is_empty() {
            true => Err(Error::Complete(self.location.to_path())),
            false => Ok(()),
        }
    }

    /// The columns that the new files must fit.
    pub(super) fn kept_columns(&self) -> TableColumns {
        self.columns_kept_of(&self.survey.manifest)
    }

    fn columns_kept_of(&self, manifest: &Manifest) -> TableColumns {
        match self.mode == Mode::Append && manifest.has_rows() {
            true => manifest.columns.clone(),
            false => TableColumns::default(),
        }
    }

    /// Whether the table keeps files of earlier writes.
    pub(super) fn keeps_files(&self) -> bool {
        self.mode == Mode::Append && self.survey.manifest.has_rows()
    }

    /// Applies `change` to the latest manifest, and stores the result. `change` may see its own earlier result.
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
        for conflicts in 0..CONFLICTS_MAX {
            let stored = Manifest::load(&self.location).map_err(|error| in_doubt(error, failures))?;
            let mut manifest = stored.as_ref().map_or(&self.survey.manifest, |(stored, _)| stored).clone();
            let result = change(&mut manifest)?;
            let put = match (self.presence.guard, &stored) {
                (_, Some((stored, _))) if *stored == manifest => return Ok(result),
                (Guard::ConditionalPut, _) => file.put_if(manifest.encode(), stored.as_ref().map(|of| &of.1)),
                _ => file.put(manifest.encode()).and_then(|()| self.location.sync()).map(|()| Conditional::Written),
            };
            match put {
                Ok(Conditional::Written) => return Ok(result),
                Ok(_) => std::thread::sleep(Duration::from_millis(fastrand::u64(..=10 * conflicts))),
                Err(_) if failures < FAILURES_MAX => failures += 1,
                Err(error) => return Err(in_doubt(error, failures)),
            }
        }
        Err(file.error(format!("the store has refused {CONFLICTS_MAX} conditional puts; use fewer writers at a time")))
    }

    /// The other runs with open writes that have ended.
    fn ended_runs(&self) -> Result<Vec<String>> {
        let stored = Manifest::load(&self.location)?;
        let open = &stored.as_ref().map_or(&self.survey.manifest, |(stored, _)| stored).open;
        let others: Vec<_> = open.iter().map(|of| of.token.clone()).filter(|of| *of != self.presence.token).collect();
        let ended = self.presence.ended(&others)?;
        concurrently(&ended, |token| sign_of(&self.location, token).remove())?;
        Ok(ended)
    }

    /// Without `_SUCCESS`, a folder of an earlier release does not tell whether its last write was complete.
    fn check_released(&self, manifest: &Manifest, plan: &str) -> Result<()> {
        let in_doubt = manifest.open.iter().find(|of| of.token == released::TOKEN && of.plan != plan);
        let names = || self.survey.entries.iter().filter_map(|entry| Name::parse(&entry.name));
        match in_doubt.filter(|write| self.mode == Mode::Append && names().any(|name| name.prefix == write.prefix)) {
            Some(OpenWrite { prefix, .. }) => Err(self.location.error(format!(
                "its last write has no `{SUCCESS}`; if that write was complete, create this empty file, \
                 and otherwise remove its files `{prefix}0*`"
            ))),
            None => Ok(()),
        }
    }

    /// Continues a write with this plan that has ended, or else begins one. Returns the prefix of its files.
    /// With `checks_program`, it refuses to continue the write of another `program`.
    pub(super) fn begin(&mut self, plan: &str, program: &str, checks_program: bool) -> Result<(String, Done)> {
        let own = OpenWrite {
            token: self.presence.token.clone(),
            prefix: String::new(),
            plan: plan.to_owned(),
            program: program.to_owned(),
        };
        let ended = self.ended_runs()?;
        self.check_released(&self.survey.manifest, plan)?;
        self.location.join(FORMAT).put(format!("{}\n", FOLDER_FORMAT.0).into())?;
        let mut done = Done::new();
        let mut resumed = None;
        if !ended.is_empty() {
            resumed = self.update(|manifest| self.take_over(manifest, &own, &ended, checks_program))?;
            if resumed.is_none() {
                tracing::warn!(folder = ?self.location, "an unfinished write had other inputs or steps, and is removed");
            }
            let paths = self.sweep()?.0;
            (done, self.has_strays) =
                resumed.as_ref().map(|prefix| complete_blocks(&paths, prefix)).unwrap_or_default();
        }
        let begin = |manifest: &mut Manifest| {
            self.check_mode(manifest)?;
            manifest.forget_discarded(&self.survey.swept);
            let is_alone = self.presence.guard == Guard::Lock && (!ended.is_empty() || manifest.discarded().is_empty());
            Ok(manifest.begin(own.clone(), is_alone))
        };
        let prefix = resumed.map_or_else(|| self.update(begin), Ok)?;
        self.location.join(SUCCESS).remove()?;
        Ok((prefix, done))
    }

    /// Drops the writes of ended runs, apart from one with the same plan. Returns the prefix of that one.
    fn take_over(
        &self,
        manifest: &mut Manifest,
        own: &OpenWrite,
        ended: &[String],
        checks_program: bool,
    ) -> Result<Option<String>> {
        self.check_mode(manifest)?;
        let is_same = |write: &OpenWrite| ended.contains(&write.token) && write.plan == own.plan;
        let at = manifest.open.iter().position(|write| write.token == own.token);
        let same = at.or_else(|| manifest.open.iter().position(is_same)).map(|at| &mut manifest.open[at]);
        let prefix = same.as_ref().map(|write| write.prefix.clone());
        if let Some(write) = same {
            let names = || self.survey.entries.iter().filter_map(|entry| Name::parse(&entry.name));
            if checks_program && write.program != own.program && names().any(|name| name.prefix == write.prefix) {
                return Err(self.location.error(format!("another build of the program has begun it; {REMEDY}")));
            }
            *write = OpenWrite { prefix: write.prefix.clone(), ..own.clone() };
        }
        manifest.drop_open(ended);
        Ok(prefix)
    }

    /// The columns of the table after a write that has these.
    fn columns_after(&self, manifest: &Manifest, added: &TableColumns) -> Result<TableColumns> {
        let is_typed = self.format == Format::Parquet;
        let earlier = self.columns_kept_of(manifest);
        let later = earlier.with(added, is_typed).map_err(|reason| self.location.error(reason))?;
        let changes = earlier.changes(&later, is_typed);
        if self.appending.keeps_columns && earlier.all().next().is_some() && !changes.is_empty() {
            let changes = changes.join(", ");
            return Err(self.location.error(format!("the append would change its columns: {changes}")));
        }
        Ok(later)
    }

    pub(super) fn commit(self, files: Vec<String>, is_empty: bool, columns: &TableColumns) -> Result<()> {
        let folders: BTreeSet<&str> = files.iter().flat_map(|file| parents(file)).chain([""]).collect();
        folders.into_iter().try_for_each(|folder| self.location.join(folder).sync())?;
        let ended = self.ended_runs()?;
        let token = &self.presence.token;
        let commit = Commit { token: token.clone(), files, is_empty };
        let earlier = self.kept_columns();
        let is_typed = self.format == Format::Parquet;
        // The inner error ends the write for good.
        let refusal = self.update(|manifest| {
            if manifest.has_committed(token) {
                return Ok(Ok(()));
            }
            let Some(prefix) = manifest.open.iter().find(|of| of.token == *token).map(|of| of.prefix.clone()) else {
                let reason = "another run has dropped this write, since it seemed to have ended; run it again";
                return Ok(self.check_mode(manifest).and(Err(self.location.error(reason))));
            };
            manifest.drop_open(&ended);
            match self.check_mode(manifest).and_then(|()| self.columns_after(manifest, columns)) {
                Ok(all) => manifest.columns = all,
                Err(refusal) => {
                    manifest.drop_open(std::slice::from_ref(token));
                    return Ok(Err(refusal));
                }
            }
            for earlier in &mut manifest.commits {
                earlier.files.retain(|file| !self.survey.removed.contains(file));
            }
            if self.appending.replaces_partitions {
                manifest.drop_partitions_of(&commit.files);
            }
            manifest.commit(commit.clone(), self.mode == Mode::Overwrite);
            if self.has_strays {
                manifest.discard(&prefix);
            }
            Ok(Ok(()))
        })?;
        self.tidy();
        let changes =
            earlier.with(columns, is_typed).map(|later| earlier.changes(&later, is_typed)).unwrap_or_default();
        if refusal.is_ok() && !is_empty && earlier.all().next().is_some() && !changes.is_empty() {
            warn(&format!(
                "an append has changed the columns of {}: {}. Other tools must unite its files by name, as DuckDB does with \
                 `union_by_name`; `Files::column_type` keeps a type from the first write on, and `Output::keep_columns` refuses a change",
                self.location.to_path().display(),
                changes.join(", ")
            ));
        }
        refusal
    }

    /// Removes the garbage. Returns the other paths of the table, and its manifest.
    fn sweep(&self) -> Result<(Vec<String>, Option<Manifest>)> {
        let entries = self.location.list()?;
        let Some((manifest, _)) = Manifest::load(&self.location)? else { return Ok(Default::default()) };
        let listed: HashSet<&str> = manifest.files().collect();
        let is_garbage = |path: &&str| {
            [PLAN, PROGRAM].contains(path)
                || (is_temporary(path) && self.presence.guard == Guard::Lock)
                || (!listed.contains(path) && manifest.is_garbage(path))
        };
        let (garbage, kept): (Vec<_>, Vec<_>) = own_paths(&entries).into_iter().partition(is_garbage);
        concurrently(&garbage, |path| self.location.join(path).remove())?;
        for folder in garbage.iter().flat_map(|path| parents(path)).collect::<BTreeSet<_>>().into_iter().rev() {
            if let Location::Local(path) = self.location.join(folder) {
                // Only if it is empty.
                let _ = fs::remove_dir(path);
            }
        }
        Ok((kept.into_iter().map(str::to_owned).collect(), Some(manifest)))
    }

    /// Removes the garbage. Then writes `_SUCCESS` for other tools, if the table has a commit and no write is open.
    fn tidy(&self) {
        let tidied = self.sweep().and_then(|(_, manifest)| {
            match manifest.is_some_and(|manifest| manifest.open.is_empty() && !manifest.commits.is_empty()) {
                true => self.location.join(SUCCESS).put(Vec::new()),
                false => Ok(()),
            }
        });
        if let Err(error) = tidied {
            warn(&format!("until its next write, other tools may see old files in a table: {error}"));
        }
    }
}

/// The blocks with this prefix that have all their files, and whether any block has only some of its files.
fn complete_blocks(paths: &[String], prefix: &str) -> (Done, bool) {
    let mut blocks = Done::new();
    for (path, name) in paths.iter().filter_map(|path| Some((path, Name::parse(path)?))) {
        if name.prefix == prefix {
            blocks.entry(name.block).or_default().push(path.clone());
        }
    }
    let count = blocks.len();
    blocks.retain(|_, files| files.iter().filter_map(|of| Name::parse(of)).all(|of| of.files == files.len() as u64));
    let has_strays = blocks.len() < count;
    (blocks, has_strays)
}
