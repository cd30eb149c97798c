//! The paths of a table's files: `COLUMN=VALUE/part-wWRITE-ID-BLOCK[-FILE-of-FILES].ENDING`.
//!
//! The names alone show whether all files of a block exist.

use percent_encoding::percent_decode_str;

/// Hive's name for the folder of null.
pub(crate) const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
/// In a file name, the number of a block is padded to this many digits.
const BLOCK_DIGITS_MIN: usize = 8;

/// The name of a column, and its value in a file.
pub(crate) type Partition = (String, Option<String>);

/// The parsed name of a file.
pub(crate) struct Name<'a> {
    /// The part of the name before the number of the block.
    pub(crate) prefix: &'a str,
    pub(crate) write: u64,
    pub(crate) block: u64,
    /// The number of files that the block has.
    pub(crate) files: u64,
}

impl<'a> Name<'a> {
    /// The prefix of a write's file names.
    pub(super) fn prefix(write: u64, id: u32) -> String {
        format!("part-w{write:06}-{id:08x}-")
    }

    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let file_name = path.rsplit('/').next()?;
        let (stem, _ending) = file_name.split_once('.')?;
        let rest = stem.strip_prefix("part-")?;
        let (write, rest) = match rest.strip_prefix('w') {
            Some(rest) => {
                let (write, rest) = rest.split_once('-')?;
                let write = write.parse().ok()?;
                let (_id, rest) = rest.split_once('-')?;
                (write, rest)
            }
            None => (0, rest),
        };
        let words: Vec<_> = rest.split('-').collect();
        let (block, files) = match words[..] {
            [block] => (block, 1),
            [block, _, "of", files] => {
                let files = files.parse().ok()?;
                (block, files)
            }
            _ => return None,
        };
        if block.len() < BLOCK_DIGITS_MIN {
            return None;
        }
        let block = block.parse().ok()?;
        let prefix = &stem[..stem.len() - rest.len()];
        Some(Self { prefix, write, block, files })
    }
}

/// The folders above a file, each with its trailing slash.
pub(crate) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..=at])
}

/// The folder of the table that may have written this file: the nearest parent that is not a partition, or that `is_table` accepts.
/// Without such a parent, the result is the empty path.
pub(crate) fn root_of(path: &str, is_table: impl Fn(&str) -> bool) -> &str {
    let is_partition = |folder: &str| {
        // The folder ends with a slash, so the last segment is empty.
        let name = folder.rsplit('/').nth(1);
        name.is_some_and(|name| name.contains('='))
    };
    parents(path).rfind(|folder| is_table(folder) || !is_partition(folder)).unwrap_or_default()
}

/// Decodes the percent escapes. If the result is not UTF-8, the text is returned unchanged.
fn decoded(text: &str) -> String {
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) => decoded.into(),
        Err(_) => text.to_owned(),
    }
}

/// The partitions that are named in a file's path. `path` is relative to the table's folder.
pub(crate) fn partitions(path: &str) -> Vec<Partition> {
    let mut partitions = Vec::new();
    let Some((folders, _file_name)) = path.rsplit_once('/') else { return partitions };
    for folder in folders.split('/') {
        if let Some((key, value)) = folder.split_once('=')
            && !key.is_empty()
        {
            let value = if value == NULL_PARTITION { None } else { Some(decoded(value)) };
            partitions.push((decoded(key), value));
        }
    }
    partitions
}
