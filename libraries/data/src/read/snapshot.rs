//! Lists a folder as of the last complete write of each table in it. If the folder is a partition, the enclosing table's last write counts.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use arrow::datatypes::Field;

use crate::{
    manifest::{
        check_format,
        released::{Marks, PLAN},
        root_of, Manifest, Name, TableColumns, MANIFEST,
    },
    store::{concurrently, Entry, Location},
    Result,
};

/// The maximum number of attempts to list a folder. A listing is repeated if a write has committed during it.
const LISTINGS_MAX: u32 = 100;

struct Table {
    location: Location,
    /// The path from the table to the listed folder, if the listed folder is a partition of the table. Otherwise empty.
    path_to_folder: String,
    /// `None` for a folder of an earlier release.
    manifest: Option<Manifest>,
    is_complete: bool,
}

impl Table {
    fn at(location: &Location, path_to_folder: &str) -> Result<Option<Self>> {
        let marks = Marks::load(location)?;
        let loaded = Manifest::load(location);
        let is_complete = match &loaded {
            Ok(Some((manifest, _))) => !manifest.commits.is_empty(),
            Ok(None) => {
                let Some(marks) = marks else { return Ok(None) };
                marks.is_complete
            }
            Err(_) => false,
        };
        // The format is checked first, so that a newer format is reported as such, and not as a damaged manifest.
        check_format(location)?;
        let loaded = loaded?;
        let manifest = loaded.map(|(manifest, _)| manifest);
        Ok(Some(Self { location: location.clone(), path_to_folder: path_to_folder.to_owned(), manifest, is_complete }))
    }

    /// The path of the table's `file` in a listing that has the table at `root`. `None` for a file outside of the listed folder.
    fn listed_path(&self, root: &str, file: &str) -> Option<String> {
        let below_folder = file.strip_prefix(&self.path_to_folder)?;
        Some(format!("{root}{below_folder}"))
    }

    /// The table at this folder, or the table that has this folder as a partition.
    fn around(folder: &Location) -> Result<Option<Self>> {
        let mut folder = folder.resolved();
        let mut path_to_folder = String::new();
        loop {
            if let Some(table) = Self::at(&folder, &path_to_folder)? {
                return Ok(Some(table));
            }
            let Some((parent, name)) = folder.split_name() else { return Ok(None) };
            let is_partition = name.contains('=');
            if !is_partition {
                return Ok(None);
            }
            path_to_folder = format!("{name}/{path_to_folder}");
            folder = parent;
        }
    }
}

pub(super) struct Snapshot {
    /// All listed files, including those for which `counts` is false.
    pub(super) entries: Vec<Entry>,
    /// The tables, by their paths in the listing.
    tables: BTreeMap<String, Table>,
    /// The files that the manifests name, as paths in the listing. Each has the columns with which it is read exactly.
    committed: HashMap<String, Option<Arc<[Field]>>>,
}

impl Snapshot {
    fn new(folder: &Location) -> Result<Self> {
        let entries = folder.list()?;
        let paths = || entries.iter().map(|entry| entry.name.as_str());
        let prefixes = paths().filter_map(|path| path.strip_suffix(MANIFEST).or(path.strip_suffix(PLAN)));
        let marked_roots: BTreeSet<&str> =
            prefixes.filter(|prefix| prefix.is_empty() || prefix.ends_with('/')).collect();
        // A listing can miss a manifest that was created after the listing began. So the roots are also derived from the file names.
        let mut roots = marked_roots.clone();
        roots.insert("");
        for path in paths().filter(|path| Name::parse(path).is_some()) {
            roots.insert(root_of(path, |parent| marked_roots.contains(parent)));
        }
        let roots: Vec<&str> = roots.into_iter().collect();
        let found = concurrently(&roots, |root| {
            if root.is_empty() {
                Table::around(folder)
            } else {
                Table::at(&folder.join(root), "")
            }
        })?;
        let mut tables = BTreeMap::new();
        let mut committed = HashMap::new();
        for (root, table) in roots.into_iter().zip(found) {
            let Some(table) = table else { continue };
            if let Some(manifest) = &table.manifest {
                // The file of a table without rows has the partition columns, too.
                let columns: Option<Arc<[Field]>> = manifest.columns.fields(!manifest.has_rows()).map(Into::into);
                for commit in &manifest.commits {
                    let paths = commit.files.iter().filter_map(|file| table.listed_path(root, file));
                    committed.extend(paths.map(|path| (path, columns.clone().filter(|_| commit.is_exact))));
                }
            }
            tables.insert(root.to_owned(), table);
        }
        Ok(Self { entries, tables, committed })
    }

    /// Lists the folder. Fails if a table with chosen files has no complete write, or if one of its chosen files is missing.
    pub(super) fn of(folder: &Location, is_chosen: &dyn Fn(&str) -> bool) -> Result<Self> {
        let mut previous: Option<Self> = None;
        for _ in 0..LISTINGS_MAX {
            let snapshot = Self::new(folder)?;
            let paths: HashSet<&str> = snapshot.entries.iter().map(|entry| entry.name.as_str()).collect();
            // A write may have removed and forgotten such a file between the listing and the read of its manifest.
            let strangers = snapshot.strangers();
            let mut is_consistent = strangers.is_empty()
                || previous.as_ref().is_some_and(|previous| strangers.is_subset(&previous.strangers()));
            for (root, table) in &snapshot.tables {
                let is_chosen_in_table = |path: &&str| path.starts_with(root) && is_chosen(path);
                let is_read = || root.is_empty() || paths.iter().any(is_chosen_in_table);
                if !table.is_complete && is_read() {
                    return Err(table.location.error(
                        "it is an incomplete output; run its pipeline again to complete it, and keep it outside of that pipeline's input",
                    ));
                }
                let Some(manifest) = &table.manifest else { continue };
                // A file that is not read counts as present.
                let (removed, lost) = manifest.missing(|file| match table.listed_path(root, file) {
                    Some(path) => paths.contains(path.as_str()) || !is_chosen(&path),
                    None => true,
                });
                // A write cannot explain a missing file if the manifest named that file both before and after this listing.
                let was_committed = |file: &&str| {
                    let Some(previous) = &previous else { return false };
                    table.listed_path(root, file).is_some_and(|path| previous.committed.contains_key(&path))
                };
                if let Some(file) = lost.iter().copied().find(was_committed) {
                    return Err(table.location.error(format!(
                        "its file {file} is missing; restore it, or remove `{MANIFEST}` to read the other files"
                    )));
                }
                is_consistent &= lost.is_empty() && removed.iter().all(was_committed);
            }
            if is_consistent {
                return Ok(snapshot);
            }
            previous = Some(snapshot);
        }
        Err(folder.error(format!("a write has committed during each of {LISTINGS_MAX} listings; write less often")))
    }

    /// The files in a table that have the name of a write's file, but that its manifest does not know.
    fn strangers(&self) -> HashSet<&str> {
        let paths =
            self.entries.iter().map(|entry| entry.name.as_str()).filter(|path| !self.committed.contains_key(*path));
        paths
            .filter(|path| Name::parse(path).is_some() && self.manifest_of(path).is_some() && self.counts(path))
            .collect()
    }

    fn manifest_of(&self, path: &str) -> Option<&Manifest> {
        let root = root_of(path, |folder| self.tables.contains_key(folder));
        let table = self.tables.get(root)?;
        table.manifest.as_ref()
    }

    /// Whether readers see this file. False if its write has not committed, or if the file was replaced.
    pub(super) fn counts(&self, path: &str) -> bool {
        if self.committed.contains_key(path) {
            return true;
        }
        let root = root_of(path, |folder| self.tables.contains_key(folder));
        let Some(Table { manifest: Some(manifest), path_to_folder, .. }) = self.tables.get(root) else { return true };
        !manifest.hides(&format!("{path_to_folder}{}", &path[root.len()..]))
    }

    pub(super) fn exact_columns_of(&self, path: &str) -> Option<Arc<[Field]>> {
        self.committed.get(path)?.clone()
    }

    /// The columns of the table that contains this file, if a write has committed the file.
    pub(super) fn columns_of(&self, path: &str) -> Option<&TableColumns> {
        let manifest = self.manifest_of(path)?;
        if self.committed.contains_key(path) {
            Some(&manifest.columns)
        } else {
            None
        }
    }
}
