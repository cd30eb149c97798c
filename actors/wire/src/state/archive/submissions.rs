//! The submissions in a history, so that their status and their output can be read after the cluster has stopped.
//!
//! The node that has run an attempt writes the file `NODE.sID`: a frame with the record, and a frame with the end of the log.
//!
//! Invariant: a node's files take at most `FILES_BYTES_MAX` bytes in total. The oldest files are removed first.

use std::{
    cmp::Reverse,
    fs::{self, File},
    io::{self, BufReader, Write},
    path::{Path, PathBuf},
};

use actinic_actors_base::{
    replace::{replace_file, Readers},
    sorted::OrderBy,
};

use super::{frame_of, newest_first, Archive, ArchiveWriter};
use crate::{
    net::frame::read_frame,
    state::submission::{LogPart, LogStart, Submission},
};

/// A history keeps at most this many bytes from the end of a log.
pub const LOG_BYTES_MAX: u64 = 4 << 20;
const FILES_BYTES_MAX: u64 = 16 << 20;
const FILES_MAX: usize = 1_000;

/// Writes the submissions of one node.
pub struct SubmissionArchive {
    folder: PathBuf,
    node: String,
}

impl ArchiveWriter {
    #[must_use]
    pub fn submissions(&self) -> SubmissionArchive {
        let path = &self.tasks.path;
        SubmissionArchive {
            folder: path.parent().unwrap_or(path).to_owned(),
            node: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
        }
    }
}

/// The node and the id in the name of a submission's file.
fn parse(name: &str) -> Option<(&str, u64)> {
    let (node, id) = name.split_once(".s")?;
    let id = id.parse().ok()?;
    Some((node, id))
}

impl SubmissionArchive {
    /// # Errors
    /// An I/O error.
    pub fn save(&self, record: &Submission, log: &LogPart) -> io::Result<()> {
        let path = self.folder.join(format!("{}.s{}", self.node, record.id));
        let frames = [frame_of(record)?, frame_of(log)?].concat();
        replace_file(&path, Readers::Owner, &mut |file| file.write_all(&frames))?;
        let files_of_node = newest_first(&self.folder, |name| match parse(name) {
            Some((node, _)) => node == self.node,
            None => false,
        });
        let mut total_bytes = 0;
        for (index, path) in files_of_node.into_iter().enumerate() {
            total_bytes += path.metadata().map_or(0, |meta| meta.len());
            if total_bytes > FILES_BYTES_MAX || index >= FILES_MAX {
                let _ = fs::remove_file(path);
            }
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<(Submission, BufReader<File>)> {
    let file = File::open(path)?;
    let mut reader = BufReader::new(file);
    let record = read_frame(&mut reader)?;
    Ok((record, reader))
}

impl Archive {
    /// The latest attempt of each submission, or of the one with this id. Damaged files are left out.
    fn attempts(&self, id: Option<u64>) -> Vec<(Submission, PathBuf)> {
        let paths = newest_first(&self.folder, |name| match parse(name) {
            Some((_, found)) => id.is_none_or(|id| id == found),
            None => false,
        });
        let mut attempts = Vec::new();
        for path in paths {
            if let Ok((record, _)) = open(&path) {
                attempts.push((record, path));
            }
        }
        attempts.order_by_key(|(record, _)| (record.id, Reverse(record.attempt)));
        attempts.dedup_by_key(|(record, _)| record.id);
        attempts
    }

    /// All submissions, or the one with this id.
    #[must_use]
    pub fn submissions(&self, id: Option<u64>) -> Vec<Submission> {
        self.attempts(id).into_iter().map(|(record, _)| record).collect()
    }

    /// The part of a submission's kept output that starts at `from`. `None` if the history lacks that submission.
    #[must_use]
    pub fn submission_log(&self, id: u64, from: LogStart) -> Option<LogPart> {
        let (_, path) = self.attempts(Some(id)).into_iter().next()?;
        let (_, mut reader) = open(&path).ok()?;
        let LogPart { start, bytes } = read_frame(&mut reader).ok()?;
        let len = bytes.len() as u64;
        let skipped = match from {
            LogStart::Offset(offset) => offset.saturating_sub(start).min(len),
            LogStart::Tail(tail) => len.saturating_sub(tail),
        };
        Some(LogPart { start: start.saturating_add(skipped), bytes: bytes.slice(skipped as usize..) })
    }
}
