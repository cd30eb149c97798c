//! Finds the files that a path names, and the values in the names of their folders.

use std::{collections::HashSet, sync::Arc, time::Instant};

use arrow::datatypes::{DataType, Field};

use super::{snapshot::Snapshot, Format};
use crate::{
    manifest::{parents, partitions, Partition},
    store::{Entry, Location, Stamp},
    Result,
};

/// The extensions of non-data files that are often stored beside tables.
const OTHER_ENDINGS: [&str; 16] = [
    "md", "rst", "html", "pdf", "png", "jpg", "jpeg", "crc", "md5", "sha256", "yaml", "yml", "toml", "py", "sh", "sql",
];

pub(super) struct Listed {
    pub(super) stamp: Stamp,
    pub(super) partitions: Vec<Partition>,
    /// The type of each partition, if the write of the file has recorded one.
    pub(super) types: Vec<Option<DataType>>,
    /// The columns with which a text file gives its values back exactly, if its write has recorded them.
    pub(super) exact_columns: Option<Arc<[Field]>>,
}

/// What the runs of one source have found. Clones of the source share it.
#[derive(Default)]
pub(super) struct Listings {
    latest: HashSet<Stamp>,
    /// When a listing has last lacked a file of the one before it.
    pub(super) last_loss: Option<Instant>,
}

impl Listings {
    pub(super) fn add(&mut self, listed: &[Listed]) {
        let stamps: HashSet<Stamp> = listed.iter().map(|file| file.stamp.clone()).collect();
        if !self.latest.is_subset(&stamps) {
            self.last_loss = Some(Instant::now());
        }
        self.latest = stamps;
    }
}

/// The files in the order of their names.
pub(super) fn files(location: &Location, format: Format) -> Result<Vec<Listed>> {
    // Some stores show a folder as an empty object, so an empty object in a bucket does not count as a file.
    let is_in_bucket = matches!(location, Location::Remote(object) if !object.is_http());
    let is_file = |stamp: &Stamp| stamp.bytes > 0 || !is_in_bucket;
    if let Some(stamp) = location.stamp()?
        && is_file(&stamp)
    {
        return Ok(vec![Listed { stamp, partitions: Vec::new(), types: Vec::new(), exact_columns: None }]);
    }
    let (folder, pattern) = location.split_pattern().unwrap_or_else(|| (location.clone(), "**".to_owned()));
    let glob = globset::GlobBuilder::new(&pattern).literal_separator(true).build();
    let glob = glob.map_err(|error| location.error(error))?;
    let glob = glob.compile_matcher();
    let is_chosen = |path: &str| is_visible(path, format) && matches_path_or_folder(&glob, path);
    let snapshot = Snapshot::of(&folder, &is_chosen)?;
    let entries = &snapshot.entries;
    let mut chosen: Vec<&Entry> =
        entries.iter().filter(|entry| is_chosen(&entry.name) && snapshot.counts(&entry.name)).collect();
    chosen.sort_by(|a, b| a.stamp.location.cmp(&b.stamp.location));
    if let Some(log) = entries.iter().find(|entry| is_in_table_log(&entry.name)) {
        let is_log_folder = |folder: &str| folder.ends_with("_delta_log/") || folder.ends_with(".hoodie/");
        let above_log = parents(&log.name).take_while(|parent| !is_log_folder(parent));
        let table_folder = above_log.last().unwrap_or_default();
        if chosen.iter().any(|entry| entry.name.starts_with(table_folder)) {
            return Err(location.error("it has a table of Delta Lake or Hudi; such files include removed rows"));
        }
    }
    let Some(example) = chosen.first().map(|entry| entry.name.clone()) else {
        return Err(location.error(if pattern == "**" { "it has no files" } else { "no file matches the pattern" }));
    };
    chosen.retain(|entry| !is_of_other_kind(entry, format));
    if chosen.is_empty() {
        return Err(location.error(format!("it has only files of other kinds, such as {example}")));
    }
    let mut listed = Vec::with_capacity(chosen.len());
    for entry in chosen {
        let partitions = partitions(&entry.name);
        let types = match snapshot.columns_of(&entry.name) {
            Some(columns) => partitions.iter().map(|(name, _)| columns.partition_type(name)).collect(),
            None => vec![None; partitions.len()],
        };
        listed.push(Listed {
            stamp: entry.stamp.clone(),
            partitions,
            types,
            exact_columns: snapshot.exact_columns_of(&entry.name),
        });
    }
    Ok(listed)
}

/// Whether all parts of the path are visible. A leading `.` or `_` hides a part.
fn is_visible(path: &str, format: Format) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    // Cameras begin the names of some photos with `_`.
    let may_be_photo = format == Format::Binary && name.starts_with('_') && name.contains('.');
    path.split('/').all(|part| {
        let is_hidden = part.starts_with(['.', '_']);
        let is_photo = may_be_photo && part == name;
        !is_hidden || is_photo
    })
}

fn matches_path_or_folder(glob: &globset::GlobMatcher, path: &str) -> bool {
    glob.is_match(path) || parents(path).any(|folder| glob.is_match(folder.trim_end_matches('/')))
}

/// Whether the path is in the log of a table of Delta Lake or Hudi.
fn is_in_table_log(path: &str) -> bool {
    path.split('/').any(|part| matches!(part, "_delta_log" | ".hoodie"))
}

/// Whether the file is known to have no rows of this format. An unknown ending counts as data, so that no row is left out.
pub(crate) fn is_of_other_kind(entry: &Entry, format: Format) -> bool {
    let name = entry.name.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let name = name.trim_end_matches(".gz").trim_end_matches(".zst");
    let (stem, ending) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_empty_object = matches!(entry.stamp.location, Location::Remote(_)) && entry.stamp.bytes == 0;
    let has_folder_name = ending.is_empty() || name.ends_with("_$folder$");
    let is_folder_mark = is_empty_object && has_folder_name;
    let other_formats: &[&str] = match format {
        Format::Lines | Format::Binary => return is_folder_mark,
        Format::Csv => &["parquet", "json", "jsonl"],
        Format::JsonLines => &["parquet", "csv", "tsv"],
        Format::Parquet => &["csv", "tsv", "json", "jsonl", "txt", "log"],
    };
    is_folder_mark
        || ["readme", "license"].contains(&stem)
        || OTHER_ENDINGS.contains(&ending)
        || other_formats.contains(&ending)
}
