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
//! - Only an open write can commit, and a dropped write never opens again. So a file from a listing of the folder can be removed at any
//!   time if a later manifest [calls it garbage](Manifest::is_garbage).
//! - A file that was not made by a write of this table counts as part of the table, and is never removed.

mod columns;
mod name;
pub(crate) mod released;

use std::collections::BTreeSet;

use actinic::library::FormatVersion;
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
pub(crate) const FOLDER_FORMAT: FormatVersion = FormatVersion(2);

/// A committed write: readers see its files.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// Identifies the run that has committed this write.
    pub(crate) token: String,
    /// Paths below the folder.
    pub(crate) files: Vec<String>,
    /// Whether the write has no rows. Its file only records the columns, and is dropped once the table has another file.
    pub(crate) is_empty: bool,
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
    /// A hash of the executable, if the pipeline has functions.
    pub(crate) program: String,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// A random id. It is part of the file names, and distinguishes this table's files from copies of other tables' files.
    id: u32,
    /// The number of the next write. It orders the names of the files.
    next_write: u64,
    pub(crate) columns: TableColumns,
    pub(crate) commits: Vec<Commit>,
    pub(crate) open: Vec<OpenWrite>,
    /// The prefixes of dropped or replaced files that may still be in the folder. A prefix with the table's `id` needs no entry, since the
    /// id already shows that this table has made the files.
    discarded: BTreeSet<String>,
}

pub(crate) fn check_format(folder: &Location) -> Result<()> {
    let Some(mark) = folder.join(FORMAT).read()? else { return Ok(()) };
    FOLDER_FORMAT.check_mark(&mark).map_err(|error| folder.error(error))
}

impl Manifest {
    /// An empty manifest. `has_others` says that the folder has files from other tools. These files count as a first write.
    pub(crate) fn new(has_others: bool) -> Self {
        let commits = if has_others { vec![Commit::default()] } else { Vec::new() };
        Self { id: fastrand::u32(..), next_write: commits.len() as u64, commits, ..Self::default() }
    }

    pub(crate) fn load(folder: &Location) -> Result<Option<(Self, Revision)>> {
        let file = folder.join(MANIFEST);
        let Some((content, revision)) = file.read_latest()? else { return Ok(None) };
        let manifest = serde_json::from_slice(&content)
            .map_err(|error| file.error(format!("it is damaged ({error}); remove it to read the files as they are")))?;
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

    fn has_id(&self, prefix: &str) -> bool {
        prefix.ends_with(&Name::ending_of_prefix(self.id))
    }

    fn is_open(&self, prefix: &str) -> bool {
        self.open.iter().any(|write| write.prefix == prefix)
    }

    /// For a file that is not among [`Manifest::files`]: whether a write of this table has made it.
    pub(crate) fn has_made(&self, path: &str) -> bool {
        let Some(Name { prefix, .. }) = Name::parse(path) else { return false };
        self.has_id(prefix) || self.is_open(prefix) || self.discarded.contains(prefix)
    }

    /// For a file that is not among [`Manifest::files`]: whether a write of this table has made it and can no longer commit it.
    pub(crate) fn is_garbage(&self, path: &str) -> bool {
        self.has_made(path) && Name::parse(path).is_some_and(|name| !self.is_open(name.prefix))
    }

    /// Marks as garbage the uncommitted files with this prefix.
    pub(crate) fn discard(&mut self, prefix: &str) {
        if !self.has_id(prefix) {
            self.discarded.insert(prefix.to_owned());
        }
    }

    /// Forgets the discarded prefixes in `gone`, which no longer occur in a listing of the folder.
    pub(crate) fn forget_discarded(&mut self, gone: &BTreeSet<String>) {
        self.discarded.retain(|prefix| !gone.contains(prefix));
    }

    pub(crate) fn discarded(&self) -> &BTreeSet<String> {
        &self.discarded
    }

    /// Drops the open writes of these runs.
    pub(crate) fn drop_open(&mut self, tokens: &[String]) {
        let dropped: Vec<_> = self.open.extract_if(.., |write| tokens.contains(&write.token)).collect();
        for write in &dropped {
            self.discard(&write.prefix);
        }
    }

    /// Opens a write, and returns its prefix. `is_alone` says that no other write runs, and that the folder has no garbage.
    pub(crate) fn begin(&mut self, write: OpenWrite, is_alone: bool) -> String {
        if let Some(begun) = self.open.iter().find(|other| other.token == write.token) {
            return begun.prefix.clone();
        }
        let is_first = is_alone && self.commits.is_empty();
        let id = if is_first { None } else { Some(self.id) };
        let prefix = Name::prefix(self.next_write, id);
        self.next_write += 1;
        self.discarded.remove(&prefix);
        self.open.push(OpenWrite { prefix: prefix.clone(), ..write });
        prefix
    }

    pub(crate) fn has_committed(&self, token: &str) -> bool {
        self.commits.iter().any(|commit| commit.token == token)
    }

    /// Marks as garbage the committed files that are in the same folder as one of `files`.
    pub(crate) fn drop_partitions_of(&mut self, files: &[String]) {
        let partitions: BTreeSet<&str> = files.iter().filter_map(|file| parents(file).last()).collect();
        let is_replaced = |file: &mut String| parents(file).last().is_some_and(|folder| partitions.contains(folder));
        let mut dropped: Vec<String> = Vec::new();
        for commit in &mut self.commits {
            dropped.extend(commit.files.extract_if(.., is_replaced));
        }
        for name in dropped.iter().filter_map(|file| Name::parse(file)) {
            self.discard(name.prefix);
        }
    }

    /// Replaces the open write with the same token by this commit. With `replaces`, the earlier commits become garbage.
    pub(crate) fn commit(&mut self, commit: Commit, replaces: bool) {
        self.open.retain(|write| write.token != commit.token);
        let is_superseded = |earlier: &mut Commit| {
            // A commit without rows only records the columns. A later commit with at least as many files records them too.
            let is_needless_placeholder = earlier.is_empty && earlier.files.len() <= commit.files.len();
            replaces || is_needless_placeholder
        };
        let mut dropped: Vec<_> = self.commits.extract_if(.., is_superseded).collect();
        if commit.is_empty && !self.commits.is_empty() {
            // The files of an empty write become garbage. Its token is kept for `has_committed`.
            self.commits.push(Commit { files: Vec::new(), ..commit.clone() });
            dropped.push(commit);
        } else {
            self.commits.push(commit);
        }
        let names = dropped.iter().flat_map(|commit| &commit.files).filter_map(|file| Name::parse(file));
        for name in names {
            self.discard(name.prefix);
        }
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
