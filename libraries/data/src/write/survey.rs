//! What a write finds in its folder before it begins.

use std::collections::HashSet;

use actinic::library::is_draft;
use arrow::datatypes::Field;

use super::{
    presence::{LOCK, RUNNING},
    Format, Mode,
};
use crate::{
    manifest::{
        partitions,
        released::{Marks, PLAN, SUCCESS},
        root_of, Manifest, TableColumns, FORMAT, MANIFEST,
    },
    read::{is_of_other_kind, parquet_columns, partition_columns},
    store::{Entry, Location},
    Result,
};

pub(super) fn is_temporary(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(is_draft)
}

fn is_hidden(path: &str) -> bool {
    path.split('/').any(|part| part.starts_with(['.', '_']))
}

fn stored_manifest(folder: &Location) -> Result<Option<Manifest>> {
    let loaded = Manifest::load(folder)?;
    Ok(loaded.map(|(manifest, _)| manifest))
}

/// The paths in a listing that belong to the table at the listing's root, and not to a nested table.
pub(super) fn own_paths(entries: &[Entry]) -> Vec<&str> {
    let roots = entries.iter().filter_map(|entry| entry.name.strip_suffix(MANIFEST).or(entry.name.strip_suffix(PLAN)));
    let table_roots: HashSet<&str> = roots.collect();
    let is_table_root = |folder: &str| table_roots.contains(folder);
    let paths = entries.iter().map(|entry| entry.name.as_str());
    // `root_of` returns the empty path for the listing's root.
    paths.filter(|path| root_of(path, is_table_root).is_empty()).collect()
}

pub(super) struct Survey {
    /// The manifest in the folder. If there is none yet, a new one that describes the files found there.
    pub(super) manifest: Manifest,
    /// The manifest's files in the partitions that a user has deleted as a whole. The commit drops these files from the manifest.
    pub(super) removed: HashSet<String>,
    pub(super) entries: Vec<Entry>,
    is_stored: bool,
}

impl Survey {
    /// Fails if the folder has files that a write in this mode must not mix with its own files.
    pub(super) fn of(folder: &Location, mode: Mode) -> Result<Self> {
        let marks = Marks::load(folder)?;
        let mut stored = stored_manifest(folder)?;
        let entries = folder.list()?;
        let paths = own_paths(&entries);
        let is_bookkeeping =
            |path: &str| [LOCK, FORMAT].contains(&path) || path.starts_with(RUNNING) || is_temporary(path);
        let is_empty = entries.iter().all(|entry| is_bookkeeping(&entry.name));
        // Another run may have begun the table during the listing.
        if stored.is_none() && !is_empty {
            stored = stored_manifest(folder)?;
        }
        let is_table = stored.is_some() || marks.is_some();
        let is_stored = stored.is_some();
        let manifest = match (stored, marks) {
            (Some(manifest), _) => manifest,
            (None, Some(marks)) => marks.manifest(&paths),
            (None, None) => Manifest::new(!is_empty),
        };
        let listed: HashSet<&str> = manifest.files().collect();
        let made: HashSet<&str> =
            paths.into_iter().filter(|path| listed.contains(path) || manifest.hides(path)).collect();
        let has_others = match mode {
            Mode::Append => false,
            Mode::Overwrite if is_table => {
                entries.iter().any(|entry| !is_hidden(&entry.name) && !made.contains(entry.name.as_str()))
            }
            Mode::Create | Mode::Overwrite => !is_table && !is_empty,
        };
        if has_others {
            return Err(folder.error("it has other files; choose an empty folder"));
        }
        let (removed, _lost) = manifest.missing(|path| made.contains(path));
        let removed = removed.into_iter().map(str::to_owned).collect();
        Ok(Self { manifest, removed, entries, is_stored })
    }

    /// The files that readers of this format see, although no write has committed them.
    pub(super) fn others(&self, format: Format) -> Vec<String> {
        let listed: HashSet<&str> = self.manifest.files().collect();
        let is_other = |entry: &&Entry| {
            let is_read = !is_hidden(&entry.name) && !is_of_other_kind(entry, format.read_as());
            is_read && !listed.contains(entry.name.as_str()) && !self.manifest.hides(&entry.name)
        };
        self.entries.iter().filter(is_other).map(|entry| entry.name.clone()).collect()
    }

    /// Whether the last write has also removed its garbage.
    pub(super) fn is_finished(&self) -> bool {
        !self.is_stored || self.entries.iter().any(|entry| entry.name == SUCCESS)
    }

    /// If the folder has no stored manifest yet, fills in the new manifest's columns from the existing files that an append keeps.
    pub(super) fn read_columns(&mut self, format: Format) -> Result<()> {
        if self.is_stored {
            return Ok(());
        }
        let listed: HashSet<&str> = self.manifest.files().collect();
        let is_in_table = |path: &str| listed.contains(path) || !self.manifest.hides(path);
        let is_kept = |path: &str| !is_hidden(path) && path.contains(format.ending()) && is_in_table(path);
        let files: Vec<&Entry> = self.entries.iter().filter(|entry| is_kept(&entry.name)).collect();
        let mut stored: Vec<Field> = Vec::new();
        if format == Format::Parquet {
            let stamps: Vec<_> = files.iter().map(|file| &file.stamp).collect();
            let (fields, _rows) = parquet_columns(&stamps, &|_| false)?;
            stored = fields;
        }
        let in_paths: Vec<_> = files.iter().map(|file| partitions(&file.name)).collect();
        let keys = partition_columns(&in_paths);
        // A single file outside of any partition does not show that the table is unpartitioned: a write without rows also leaves such a
        // file.
        let is_known = !keys.is_empty() || files.len() > 1;
        let keys = if is_known { Some(keys.as_slice()) } else { None };
        self.manifest.columns = TableColumns::new(&stored, keys);
        Ok(())
    }
}
