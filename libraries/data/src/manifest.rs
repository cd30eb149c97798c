//! `Manifest`: lists the files and the columns of a table. It is stored as JSON in the file `_manifest` in the table's folder.
//!
//! The life of a write:
//!
//! 1. The write [begins](Manifest::begin): the manifest lists it as *open*, with a prefix for the names of its files.
//! 2. The write's tasks put the files. Readers ignore these files, since the manifest does not list them.
//! 3. The write [commits](Manifest::commit): one put replaces the open write by the list of its files.
//!
//! Each change is a conditional put of the whole manifest. A change is safe to apply twice, since the answer to a put can be lost.
//! A write that has ended without a commit is continued by the next write with the same plan, or else [dropped](Manifest::drop_open).
//!
//! Invariants:
//! - Only an open write can commit, and a dropped write never opens again. No two writes of any tables have the same prefix.
//! - A write removes a file only if the manifest [records it as garbage](Manifest::is_garbage): by the prefix of a dropped write, or by
//!   its path after a commit has replaced it. A path is forgotten once its file is removed, so a user can restore the file.
//! - Any other file in the folder counts as part of the table.

mod columns;
mod name;
pub(crate) mod released;

use std::collections::BTreeSet;

use actinic::library::{FormatVersion, Work};
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    columns::TableColumns,
    name::{parents, partitions, root_of, Name, Partition, NULL_PARTITION},
};
use crate::{
    store::{Location, Revision},
    Result,
};

pub(crate) const MANIFEST: &str = "_manifest";
/// The file with the format version of the folder. A release refuses to write to a folder with a newer version than its own.
pub(crate) const FORMAT: &str = "_format";
pub(crate) const FOLDER_FORMAT: FormatVersion = FormatVersion(3);

/// A committed write: readers see its files.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// Identifies the run that has committed this write.
    pub(crate) token: String,
    /// Paths below the folder.
    pub(crate) files: Vec<String>,
    /// Whether the write has no rows. Its file only records the columns, and is dropped once the table has another file.
    pub(crate) is_empty: bool,
    /// Whether its text files give their values back exactly, if they are read with the table's columns.
    #[serde(default)]
    pub(crate) is_exact: bool,
}

/// A write that has begun.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OpenWrite {
    /// Identifies the only run that may commit this write.
    pub(crate) token: String,
    /// The prefix of the names of the write's files.
    pub(crate) prefix: String,
    /// The extension of the write's files, and a hash of its inputs and steps.
    pub(crate) plan: String,
    /// The executable and the arguments, if the pipeline has functions.
    #[serde(default)]
    pub(crate) work: Work,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Only version 2 has it: the last part of the prefixes of all writes.
    #[serde(default, skip_serializing)]
    id: Option<u32>,
    /// The number of the next write. It orders the names of the files.
    next_write: u64,
    pub(crate) columns: TableColumns,
    pub(crate) commits: Vec<Commit>,
    pub(crate) open: Vec<OpenWrite>,
    /// The prefixes of the dropped writes. They stay, since a task of such a write can put its file at any later time.
    #[serde(default)]
    dropped: BTreeSet<String>,
    #[serde(flatten)]
    pub(crate) garbage: Garbage,
}

/// The files that the next sweep removes.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Garbage {
    /// The paths of the files that a commit has replaced.
    #[serde(default)]
    replaced: BTreeSet<String>,
    /// From earlier versions: prefixes whose uncommitted files are garbage.
    discarded: BTreeSet<String>,
}

impl Garbage {
    pub(crate) fn forget(&mut self, swept: &Self) {
        self.replaced.retain(|path| !swept.replaced.contains(path));
        self.discarded.retain(|prefix| !swept.discarded.contains(prefix));
    }
}

pub(crate) fn check_format(folder: &Location) -> Result<()> {
    let Some(mark) = folder.join(FORMAT).read()? else { return Ok(()) };
    FOLDER_FORMAT.check_mark(&mark).map_err(|error| folder.error(error))
}

impl Manifest {
    /// An empty manifest. `has_others` says that the folder has files from other tools. These files count as a first write.
    pub(crate) fn new(has_others: bool) -> Self {
        let commits = if has_others { vec![Commit::default()] } else { Vec::new() };
        Self { next_write: commits.len() as u64, commits, ..Self::default() }
    }

    pub(crate) fn load(folder: &Location) -> Result<Option<(Self, Revision)>> {
        let file = folder.join(MANIFEST);
        let Some((content, revision)) = file.read_latest()? else { return Ok(None) };
        let mut manifest: Self = serde_json::from_slice(&content)
            .map_err(|error| file.error(format!("it is damaged ({error}); remove it to read the files as they are")))?;
        manifest.convert_version_2(folder)?;
        Ok(Some((manifest, revision)))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("invariant: a manifest is plain data")
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        self.commits.iter().flat_map(|commit| &commit.files).map(String::as_str)
    }

    /// Whether the table has rows, as opposed to only a file that records the columns.
    pub(crate) fn has_rows(&self) -> bool {
        self.commits.iter().any(|commit| !commit.is_empty)
    }

    fn is_open(&self, prefix: &str) -> bool {
        self.open.iter().any(|write| write.prefix == prefix)
    }

    /// For a file that is not among [`Manifest::files`]: whether it is garbage, or belongs to an open write.
    pub(crate) fn hides(&self, path: &str) -> bool {
        self.is_garbage(path) || Name::parse(path).is_some_and(|name| self.is_open(name.prefix))
    }

    /// For a file that is not among [`Manifest::files`]: whether a write may remove it.
    pub(crate) fn is_garbage(&self, path: &str) -> bool {
        let is_dropped = |prefix: &str| {
            self.dropped.contains(prefix) || (self.garbage.discarded.contains(prefix) && !self.is_open(prefix))
        };
        self.garbage.replaced.contains(path) || Name::parse(path).is_some_and(|name| is_dropped(name.prefix))
    }

    /// Drops the open writes of these runs.
    pub(crate) fn drop_open(&mut self, tokens: &[String]) {
        for write in self.open.extract_if(.., |write| tokens.contains(&write.token)) {
            let is_unique = write.prefix != released::FIRST_PREFIX;
            let prefixes = if is_unique { &mut self.dropped } else { &mut self.garbage.discarded };
            prefixes.insert(write.prefix);
        }
    }

    /// Opens a write, and returns its prefix.
    pub(crate) fn begin(&mut self, write: OpenWrite) -> String {
        if let Some(begun) = self.open.iter().find(|other| other.token == write.token) {
            return begun.prefix.clone();
        }
        // Unlike `fastrand`, this id does not repeat in a program that sets a seed.
        let id = xxhash_rust::xxh3::xxh3_64(write.token.as_bytes()) as u32;
        let prefix = Name::prefix(self.next_write, id);
        self.next_write += 1;
        self.open.push(OpenWrite { prefix: prefix.clone(), ..write });
        prefix
    }

    pub(crate) fn has_committed(&self, token: &str) -> bool {
        self.commits.iter().any(|commit| commit.token == token)
    }

    /// Makes garbage of the files for which `is_replaced` holds: the committed ones, and `others`, which no write has committed.
    pub(crate) fn replace(&mut self, others: &[String], is_replaced: impl Fn(&str) -> bool) {
        for commit in &mut self.commits {
            self.garbage.replaced.extend(commit.files.extract_if(.., |file| is_replaced(file)));
        }
        self.garbage.replaced.extend(others.iter().filter(|file| is_replaced(file)).cloned());
    }

    /// Replaces the open write with the same token by this commit. With `replaces`, the earlier commits become garbage.
    pub(crate) fn commit(&mut self, mut commit: Commit, replaces: bool) {
        self.open.retain(|write| write.token != commit.token);
        let is_superseded = |earlier: &mut Commit| {
            // A commit without rows only records the columns. A later commit with at least as many files records them too.
            let is_needless_placeholder = earlier.is_empty && earlier.files.len() <= commit.files.len();
            replaces || is_needless_placeholder
        };
        self.garbage.replaced.extend(self.commits.extract_if(.., is_superseded).flat_map(|earlier| earlier.files));
        if commit.is_empty && !self.commits.is_empty() {
            // The files of an empty write become garbage. Its token is kept for `has_committed`.
            self.garbage.replaced.extend(std::mem::take(&mut commit.files));
        }
        self.commits.push(commit);
    }

    /// The files for which `exists` is false, in two lists: the files of partitions that were removed as a whole, and all other missing
    /// files.
    pub(crate) fn missing(&self, exists: impl Fn(&str) -> bool) -> (Vec<&str>, Vec<&str>) {
        let (present, missing): (Vec<_>, Vec<_>) = self.files().partition(|file| exists(file));
        let present_partitions: BTreeSet<_> = present.into_iter().filter_map(|file| parents(file).last()).collect();
        missing.into_iter().partition(|file| match parents(file).last() {
            Some(partition) => !present_partitions.contains(partition),
            None => false,
        })
    }
}
