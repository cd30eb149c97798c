//! The paths of a table's files: `COLUMN=VALUE/part-[wWRITE-TABLE-]BLOCK[-FILE-of-FILES].ENDING`.
//!
//! The names alone show whether all files of a block exist.

use percent_encoding::percent_decode_str;

/// Hive's name for the folder of null.
pub(crate) const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";

/// The name of a column, and its value in a file.
pub(crate) type Partition = (String, Option<String>);

/// The parsed name of a file.
pub(crate) struct Name<'a> {
    /// All before the number of the block.
    pub(crate) prefix: &'a str,
    pub(crate) write: u64,
    pub(crate) block: u64,
    /// The number of files of its block.
    pub(crate) files: u64,
}

impl<'a> Name<'a> {
    /// The first local write has neither its number nor the table's id in its names.
    pub(super) fn prefix(write: u64, id: Option<u32>) -> String {
        id.map_or_else(|| "part-".to_owned(), |id| format!("part-w{write:06}{}", Self::ending_of_prefix(id)))
    }

    pub(super) fn ending_of_prefix(id: u32) -> String {
        format!("-{id:08x}-")
    }

    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let (stem, _) = path.rsplit('/').next()?.split_once('.')?;
        let rest = stem.strip_prefix("part-")?;
        let (write, rest) = match rest.strip_prefix('w') {
            Some(rest) => {
                rest.split_once('-').and_then(|(write, rest)| Some((write.parse().ok()?, rest.split_once('-')?.1)))?
            }
            None => (0, rest),
        };
        let (block, files) = match rest.split('-').collect::<Vec<_>>()[..] {
            [block] => (block, 1),
            [block, _, "of", files] => (block, files.parse().ok()?),
            _ => return None,
        };
        (block.len() >= 8).then_some(Self {
            prefix: &stem[..stem.len() - rest.len()],
            write,
            block: block.parse().ok()?,
            files,
        })
    }
}

/// The folders above a file, each with its last slash.
pub(crate) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..=at])
}

/// The folder of the table that may have written this file: the nearest one that is no partition, or that `is_table` accepts.
pub(crate) fn root_of(path: &str, is_table: impl Fn(&str) -> bool) -> &str {
    let is_partition = |folder: &str| folder.rsplit('/').nth(1).is_some_and(|name| name.contains('='));
    parents(path).rfind(|folder| is_table(folder) || !is_partition(folder)).unwrap_or_default()
}

/// From the path of a file below its table.
pub(crate) fn partitions(path: &str) -> Vec<Partition> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), Into::into);
    let folders = path.rsplit_once('/').map_or("", |(folders, _)| folders).split('/');
    let pairs = folders.filter_map(|folder| folder.split_once('=')).filter(|(key, _)| !key.is_empty());
    pairs.map(|(key, value)| (decoded(key), (value != NULL_PARTITION).then(|| decoded(value)))).collect()
}
