//! Finds the files that a path names, and the values in the names of their folders.

use std::collections::HashSet;

use percent_encoding::percent_decode_str;

use super::Format;
use crate::{
    store::{Entry, Location, Stamp},
    write, Result,
};

/// The endings of files that lie beside tables.
const OTHER_ENDINGS: [&str; 16] = [
    "md", "rst", "html", "pdf", "png", "jpg", "jpeg", "crc", "md5", "sha256", "yaml", "yml", "toml", "py", "sh", "sql",
];

/// The name of a column, and its value in a file.
pub(crate) type Partition = (String, Option<String>);

/// The files in the order of their names.
pub(super) fn files(location: &Location, format: Format) -> Result<Vec<(Stamp, Vec<Partition>)>> {
    // Some stores show a folder as an empty object.
    let is_in_bucket = matches!(location, Location::Remote(object) if !object.is_http());
    if let Some(stamp) = location.stamp()?.filter(|stamp| stamp.bytes > 0 || !is_in_bucket) {
        return Ok(vec![(stamp, Vec::new())]);
    }
    let (folder, pattern) = location.split_pattern().unwrap_or_else(|| (location.clone(), "**".to_owned()));
    let glob = globset::GlobBuilder::new(&pattern).literal_separator(true).build();
    let glob = glob.map_err(|error| location.error(error))?.compile_matcher();
    let entries = folder.list()?;
    let names: HashSet<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
    // A pattern can also match a folder.
    let is_chosen = |entry: &&Entry| {
        // Cameras begin the names of some photos with `_`.
        let name = entry.name.rsplit('/').next().unwrap_or_default();
        let is_photo =
            |part: &str| format == Format::Binary && part == name && part.starts_with('_') && part.contains('.');
        let is_visible = !entry.name.split('/').any(|part| part.starts_with(['.', '_']) && !is_photo(part));
        is_visible
            && (glob.is_match(&entry.name) || parents(&entry.name).any(|of| glob.is_match(of.trim_end_matches('/'))))
    };
    let mut chosen: Vec<&Entry> = entries.iter().filter(is_chosen).collect();
    chosen.sort_by(|a, b| a.stamp.location.cmp(&b.stamp.location));

    let folders: HashSet<&str> = chosen.iter().flat_map(|entry| parents(&entry.name)).chain([""]).collect();
    for prefix in folders {
        write::check_complete(&folder.join(prefix), |name| names.contains(&*format!("{prefix}{name}")))?;
    }
    if let Some(log) =
        entries.iter().find(|entry| entry.name.split('/').any(|of| ["_delta_log", ".hoodie"].contains(&of)))
    {
        let table = parents(&log.name)
            .take_while(|of| !of.ends_with("_delta_log/") && !of.ends_with(".hoodie/"))
            .last()
            .unwrap_or_default();
        if chosen.iter().any(|entry| entry.name.starts_with(table)) {
            return Err(location.error("it has a table of Delta Lake or Hudi; such files include removed rows"));
        }
    }
    let Some(first) = chosen.first().map(|entry| entry.name.clone()) else {
        return Err(location.error(if pattern == "**" { "it has no files" } else { "no file matches the pattern" }));
    };
    chosen.retain(|entry| !is_other(entry, format));
    if chosen.is_empty() {
        return Err(location.error(format!("it has only files of other kinds, such as {first}")));
    }
    Ok(chosen.into_iter().map(|entry| (entry.stamp.clone(), partitions(&entry.name))).collect())
}

/// The folders above a file, each with its last slash.
fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(at, _)| &name[..=at])
}

/// Whether the file is known to have no rows of this format. An unknown ending counts as data, so that no row is left out.
fn is_other(entry: &Entry, format: Format) -> bool {
    let name = entry.name.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let name = name.trim_end_matches(".gz").trim_end_matches(".zst");
    let (stem, ending) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_folder_mark = matches!(entry.stamp.location, Location::Remote(_))
        && entry.stamp.bytes == 0
        && (ending.is_empty() || name.ends_with("_$folder$"));
    let tables: &[&str] = match format {
        Format::Lines | Format::Binary => return is_folder_mark,
        Format::Csv => &["parquet", "json", "jsonl"],
        Format::JsonLines => &["parquet", "csv", "tsv"],
        Format::Parquet => &["csv", "tsv", "json", "jsonl", "txt", "log"],
    };
    is_folder_mark
        || ["readme", "license"].contains(&stem)
        || OTHER_ENDINGS.contains(&ending)
        || tables.contains(&ending)
}

/// From the path of a file below its table.
pub(crate) fn partitions(name: &str) -> Vec<Partition> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), Into::into);
    let folders = name.rsplit_once('/').map_or("", |(folders, _)| folders).split('/');
    let pairs = folders.filter_map(|folder| folder.split_once('=')).filter(|(key, _)| !key.is_empty());
    pairs.map(|(key, value)| (decoded(key), (value != write::NULL_PARTITION).then(|| decoded(value)))).collect()
}
