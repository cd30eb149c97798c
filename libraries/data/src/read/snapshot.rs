//! Lists a folder as of the last complete write of each table in it, or of the table that it is a partition of.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::{
    manifest::{
        check_format,
        released::{Marks, PLAN},
        root_of, Manifest, Name, TableColumns, MANIFEST,
    },
    store::{concurrently, Entry, Location},
    Result,
};

/// How often a folder is listed while writes commit during the listings.
const LISTINGS_MAX: u32 = 100;

struct Table {
    location: Location,
    /// The path from the table to the listed folder, if that is one of its partitions.
    above: String,
    /// `None` for a folder of an earlier release.
    manifest: Option<Manifest>,
    is_complete: bool,
}

impl Table {
    fn at(location: &Location, above: &str) -> Result<Option<Self>> {
        let marks = Marks::load(location)?;
        let (manifest, is_complete) = match (Manifest::load(location), marks) {
            (Ok(None), None) => return Ok(None),
            (Ok(None), Some(marks)) => (Ok(None), marks.is_complete),
            (loaded, _) => {
                let is_complete = loaded.iter().flatten().any(|(manifest, _)| !manifest.commits.is_empty());
                (loaded, is_complete)
            }
        };
        check_format(location)?;
        let manifest = manifest?.map(|(manifest, _)| manifest);
        Ok(Some(Self { location: location.clone(), above: above.to_owned(), manifest, is_complete }))
    }

    /// The table at this folder, or the one of which it is a partition.
    fn around(folder: &Location) -> Result<Option<Self>> {
        let mut folder = folder.resolved();
        let mut above = String::new();
        loop {
            if let Some(table) = Self::at(&folder, &above)? {
                return Ok(Some(table));
            }
            let Some((parent, name)) = folder.split_name().filter(|(_, name)| name.contains('=')) else {
                return Ok(None);
            };
            above = format!("{name}/{above}");
            folder = parent;
        }
    }
}

pub(super) struct Snapshot {
    /// All files, also those that do not count.
    pub(super) entries: Vec<Entry>,
    /// By their paths in the listing.
    tables: BTreeMap<String, Table>,
    /// The paths in the listing that a manifest lists.
    listed: HashSet<String>,
}

impl Snapshot {
    fn new(folder: &Location) -> Result<Self> {
        let entries = folder.list()?;
        let paths = || entries.iter().map(|entry| entry.name.as_str());
        let marked = paths().filter_map(|path| path.strip_suffix(MANIFEST).or(path.strip_suffix(PLAN)));
        let marked: BTreeSet<&str> = marked.filter(|root| root.is_empty() || root.ends_with('/')).collect();
        // A listing can miss a manifest that is newer than its start.
        let of_files = paths().filter(|of| Name::parse(of).is_some()).map(|of| root_of(of, |at| marked.contains(at)));
        let roots: Vec<&str> = of_files.chain(marked.iter().copied()).collect::<BTreeSet<_>>().into_iter().collect();
        let found = concurrently(&roots, |root| match root.is_empty() {
            true => Table::around(folder),
            false => Table::at(&folder.join(root), ""),
        })?;
        let tables: BTreeMap<_, _> =
            roots.iter().zip(found).filter_map(|(root, table)| Some(((*root).to_owned(), table?))).collect();
        let listed = tables.iter().flat_map(|(root, table)| {
            let files = table.manifest.iter().flat_map(Manifest::files);
            files.filter_map(move |file| Some(format!("{root}{}", file.strip_prefix(&table.above)?)))
        });
        Ok(Self { listed: listed.collect(), entries, tables })
    }

    /// Fails if a table with chosen files has no complete write, or has lost such a file.
    pub(super) fn of(folder: &Location, is_chosen: &dyn Fn(&str) -> bool) -> Result<Self> {
        let mut previous: Option<Self> = None;
        for _ in 0..LISTINGS_MAX {
            let snapshot = Self::new(folder)?;
            let paths: HashSet<&str> = snapshot.entries.iter().map(|entry| entry.name.as_str()).collect();
            let mut is_whole = true;
            for (root, table) in &snapshot.tables {
                let is_read = || root.is_empty() || paths.iter().any(|of| of.starts_with(root) && is_chosen(of));
                if !table.is_complete && is_read() {
                    return Err(table.location.error(
                        "it is an incomplete output; run its pipeline again to complete it, and keep it outside of that pipeline's input",
                    ));
                }
                let Some(manifest) = &table.manifest else { continue };
                let path_of = |file: &str| file.strip_prefix(&table.above).map(|rest| format!("{root}{rest}"));
                let (removed, lost) =
                    manifest.missing(|file| path_of(file).is_none_or(|of| paths.contains(&*of) || !is_chosen(&of)));
                // A file that a manifest has listed before a listing and after it has existed throughout.
                let was_listed = |file: &&str| {
                    previous.as_ref().zip(path_of(file)).is_some_and(|(previous, path)| previous.listed.contains(&path))
                };
                if let Some(file) = lost.iter().copied().find(was_listed) {
                    return Err(table.location.error(format!(
                        "its file {file} is missing; restore it, or remove `{MANIFEST}` to read the other files"
                    )));
                }
                is_whole &= lost.is_empty() && removed.iter().all(was_listed);
            }
            if is_whole {
                return Ok(snapshot);
            }
            previous = Some(snapshot);
        }
        Err(folder.error(format!("a write has committed during each of {LISTINGS_MAX} listings; write less often")))
    }

    fn manifest_of(&self, path: &str) -> Option<&Manifest> {
        self.tables.get(root_of(path, |folder| self.tables.contains_key(folder)))?.manifest.as_ref()
    }

    /// False for a file of a write that has not committed, or was replaced.
    pub(super) fn counts(&self, path: &str) -> bool {
        self.listed.contains(path) || !self.manifest_of(path).is_some_and(|manifest| manifest.has_made(path))
    }

    /// The columns of the table that contains this file, if a write has committed the file.
    pub(super) fn columns_of(&self, path: &str) -> Option<&TableColumns> {
        Some(&self.manifest_of(path).filter(|_| self.listed.contains(path))?.columns)
    }
}
