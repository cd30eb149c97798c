//! The log label of a worker: the name of its current task or actor, for the prefix of its log lines.
//!
//! A worker shares one page of memory with its node, a file in the node's folder. The worker writes the current name there; that
//! costs a few stores, and no message. The node reads the name when output of the worker arrives. The file survives a crash of the
//! worker, so its last output has the right prefix, too.
//!
//! How output and name stay together:
//! - While the worker's pipes contain output that the node has not read, the worker delays a change of the name, for up to `DRAIN_MAX`.
//! - When a pipe has data, the node reads the name first, and then the data.
//! - A worker without any output stops checking its pipes after `PIPE_CHECKS_MAX` names, until the node sets `PRINTED`. Tasks without
//!   output then need no system call.
//!
//! ```text
//!  word  0        1                       2                3 ..
//!        version  PRINTED: has output     length of name   name
//!        (odd during a change)
//! ```
//!
//! Invariants: the worker writes all words except `PRINTED`, which the node writes; a reader gets a complete name or none.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use actinic_gcs::WorkerId;

use crate::store::page::PAGE_BYTES;

/// The maximum length of a name in bytes. The rest is cut off.
pub const NAME_BYTES_MAX: usize = 256;
/// The number of attempts to read a name that is being changed.
const READS_MAX: usize = 8;
const WORD_BYTES: usize = size_of::<u64>();

// The positions in the page, counted in words.
pub const VERSION: usize = 0;
pub const PRINTED: usize = 1;
pub const LENGTH: usize = 2;
pub const NAME: usize = 3;

pub fn path_of(socket: &Path, worker: WorkerId) -> PathBuf {
    socket.with_file_name(format!("w{}.name", worker.0))
}

/// The node's access to the page of one worker. The file is removed on drop.
pub struct LogLabel {
    file: File,
    path: PathBuf,
    printed: AtomicBool,
}

impl LogLabel {
    /// Creates the page for a new worker of the node with this socket.
    pub fn make(socket: &Path, worker: WorkerId) -> io::Result<Self> {
        let path = path_of(socket, worker);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        file.set_len(PAGE_BYTES as u64)?;
        Ok(Self { file, path, printed: AtomicBool::new(false) })
    }

    /// Marks the worker as one that has printed, and returns its current name. `None` before the first task.
    pub fn look(&self) -> Option<String> {
        let has_printed_before = self.printed.swap(true, Ordering::Relaxed);
        if !has_printed_before {
            // An error is ignored: at worst, the first lines get the wrong label.
            let _ = self.file.write_at(&1_u64.to_ne_bytes(), (PRINTED * WORD_BYTES) as u64);
        }
        let mut before = self.read()?;
        for _ in 0..READS_MAX {
            let again = self.read()?;
            let is_complete = word(&again, VERSION).is_multiple_of(2);
            if before == again && is_complete {
                return name_in(&again);
            }
            before = again;
        }
        None
    }

    fn read(&self) -> Option<[u8; PAGE_BYTES]> {
        let mut bytes = [0; PAGE_BYTES];
        self.file.read_exact_at(&mut bytes, 0).ok()?;
        Some(bytes)
    }
}

impl Drop for LogLabel {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Decodes the name in a copy of the page. The content is not trusted, since the worker can write anything to it.
pub fn name_in(page: &[u8; PAGE_BYTES]) -> Option<String> {
    let length = usize::try_from(word(page, LENGTH)).ok()?.min(NAME_BYTES_MAX);
    if length == 0 {
        return None;
    }
    let start = NAME * WORD_BYTES;
    let name = &page[start..start + length];
    Some(String::from_utf8_lossy(name).into_owned())
}

fn word(bytes: &[u8; PAGE_BYTES], at: usize) -> u64 {
    let start = at * WORD_BYTES;
    let mut word = [0; WORD_BYTES];
    word.copy_from_slice(&bytes[start..start + WORD_BYTES]);
    u64::from_ne_bytes(word)
}
