//! The log file of a node that runs without a terminal.
//!
//! Invariants:
//! - Only the user can read the log, because it contains the output of detached actors.
//! - The log needs at most twice [`LOG_BYTES_MAX`]: the current file and the previous one (`.old`).
//! - A running node holds a lock on its log. Of the logs of ended nodes, the newest [`ENDED_MAX`] remain.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::SystemTime,
};

use actinic_actors_base::{sorted::OrderBy, store::files};

/// Maximum size of one file.
pub const LOG_BYTES_MAX: u64 = 4 << 20;
/// Number of logs of ended nodes that remain.
pub const ENDED_MAX: usize = 8;

const SUFFIX: &str = ".log";

/// A log file that is also this process's standard error.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    bytes_max: u64,
    is_stderr: bool,
}

/// The log of the node with this process id, in the run directory.
#[must_use]
pub fn path_of(run: &Path, pid: u32) -> PathBuf {
    run.join(format!("node-{pid}{SUFFIX}"))
}

impl LogFile {
    /// Opens the log of this process in `run`, and redirects standard error to it.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open(run: &Path) -> io::Result<Self> {
        remove_ended_logs(run);
        let path = path_of(run, std::process::id());
        // Keep the log of an earlier node in this process, since that log tells why the node ended.
        let _ = fs::rename(&path, old_path(&path));
        let log = Self::at(path, LOG_BYTES_MAX)?;
        rustix::stdio::dup2_stderr(&log.file)?;
        Ok(Self { is_stderr: true, ..log })
    }

    fn at(path: PathBuf, bytes_max: u64) -> io::Result<Self> {
        // An earlier node with the same process id may have left a file at this path.
        let _ = fs::remove_file(&path);
        let file = files::create_private(&path)?;
        let _ = file.try_lock();
        Ok(Self { path, file, bytes: 0, bytes_max, is_stderr: false })
    }

    fn rotate(&mut self) -> io::Result<()> {
        fs::rename(&self.path, old_path(&self.path))?;
        let next = Self::at(self.path.clone(), self.bytes_max)?;
        if self.is_stderr {
            rustix::stdio::dup2_stderr(&next.file)?;
        }
        *self = Self { is_stderr: self.is_stderr, ..next };
        Ok(())
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_full = self.bytes > 0 && self.bytes + bytes.len() as u64 > self.bytes_max;
        if is_full {
            let rotated = self.rotate();
            if rotated.is_err() {
                // If no new file can be created, the current one is overwritten.
                self.file.set_len(0)?;
                self.bytes = 0;
            }
        }
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn old_path(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(".old");
    path.into()
}

/// Removes the logs of ended nodes, except the newest `ENDED_MAX` of these logs.
fn remove_ended_logs(run: &Path) {
    let Ok(entries) = fs::read_dir(run) else { return };
    let mut ended: Vec<(SystemTime, PathBuf)> = Vec::new();
    for entry in entries.flatten() {
        let path = entry.path();
        if !path.to_string_lossy().ends_with(SUFFIX) {
            continue;
        }
        let has_ended = files::open_own(&path).is_ok_and(|file| file.try_lock().is_ok());
        if has_ended
            && let Ok(metadata) = fs::symlink_metadata(&path)
            && let Ok(modified) = metadata.modified()
        {
            ended.push((modified, path));
        }
    }
    ended.order();
    let surplus = ended.len().saturating_sub(ENDED_MAX);
    for (_, path) in &ended[..surplus] {
        let _ = fs::remove_file(path);
        let _ = fs::remove_file(old_path(path));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_log_is_private_and_keeps_within_its_bound() {
        let run = tempfile::tempdir().unwrap();
        let path = path_of(run.path(), 7);
        let mut log = LogFile::at(path.clone(), 100).unwrap();
        for n in 0..1_000 {
            writeln!(log, "line {n}").unwrap();
        }
        let files: Vec<_> = fs::read_dir(run.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap()).collect();
        assert_eq!(files.len(), 2);
        assert!(files.iter().all(|file| file.len() <= 110 && file.mode() & 0o777 == 0o600), "{files:?}");
        assert!(fs::read_to_string(path).unwrap().ends_with("line 999\n"));
    }

    #[test]
    fn a_link_in_the_place_of_a_log_is_not_followed() {
        let run = tempfile::tempdir().unwrap();
        let target = run.path().join("target");
        let path = path_of(run.path(), 7);
        fs::write(&target, "").unwrap();
        std::os::unix::fs::symlink(&target, &path).unwrap();
        writeln!(LogFile::at(path, 100).unwrap(), "line").unwrap();
        assert_eq!(fs::read(target).unwrap(), b"");
    }

    #[test]
    fn logs_of_ended_nodes_are_bounded_and_those_of_running_nodes_stay() {
        let run = tempfile::tempdir().unwrap();
        let running = LogFile::at(path_of(run.path(), 1), 100).unwrap();
        for pid in 2..30 {
            drop(LogFile::at(path_of(run.path(), pid), 100).unwrap());
        }
        remove_ended_logs(run.path());
        assert_eq!(fs::read_dir(run.path()).unwrap().count(), ENDED_MAX + 1);
        assert!(running.path.exists());
    }
}
