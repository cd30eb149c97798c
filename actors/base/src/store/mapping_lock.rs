//! The mapping lock: tells a node whether its memory is still mapped by another node's processes, or by its own disconnected processes.
//!
//! Nodes of one machine read each other's objects in place. The node that owns the memory, the *lender*, creates a lock file for each
//! reading node. The reading processes lock that file while they map the lender's memory. If the lender loses its connection to the
//! reading node, it checks the lock before it frees the objects. The system releases the lock when a process ends, however it ends.
//! Each process also locks a file of its own, since it can disconnect from its node and keep running.
//!
//! Invariant: after [`MappingLock::is_unused`] has returned `true`, no process can lock the file. The file is removed under an exclusive
//! lock. A process that had opened the file earlier notices the removal once it holds its own lock.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// The lender's handle to a lock file. Dropping the handle removes the file.
#[derive(Debug)]
pub struct MappingLock {
    path: PathBuf,
    file: File,
}

impl MappingLock {
    /// Creates the lock file in the node's folder. The name must be new.
    ///
    /// # Errors
    /// The error of the system.
    pub fn invite(folder: &Path, name: &str) -> io::Result<Self> {
        Self::create(folder.join(name))
    }

    /// Creates the lock file of the process with this socket.
    ///
    /// # Errors
    /// The error of the system.
    pub fn beside(socket: &Path) -> io::Result<Self> {
        Self::create(path_beside(socket))
    }

    fn create(path: PathBuf) -> io::Result<Self> {
        let file = OpenOptions::new().create_new(true).read(true).write(true).mode(0o600).open(&path)?;
        Ok(Self { path, file })
    }

    /// The path of the lock file, for the reading processes.
    #[must_use]
    pub fn path(&self) -> String {
        self.path.to_string_lossy().into_owned()
    }

    /// Returns whether no process maps the memory. In that case the lock file is removed, so that no process can map the memory again.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        if self.file.try_lock().is_err() {
            return false;
        }
        let _ = fs::remove_file(&self.path);
        true
    }
}

fn path_beside(socket: &Path) -> PathBuf {
    socket.with_extension("lock")
}

impl Drop for MappingLock {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The shared lock that a reading process holds for as long as it maps the memory.
#[derive(Debug)]
pub struct MappingGuard {
    _lock: File,
}

impl MappingGuard {
    /// Locks the file of the process with this socket.
    ///
    /// # Errors
    /// As [`MappingGuard::enter`].
    pub fn beside(socket: &Path) -> io::Result<Self> {
        Self::enter(&path_beside(socket))
    }

    /// Locks the file.
    ///
    /// # Errors
    /// The error of the system, or `NotFound` if the lender has stopped sharing its memory.
    pub fn enter(path: &(impl AsRef<Path> + ?Sized)) -> io::Result<Self> {
        // The path comes from another node, so these flags refuse a link and keep a pipe from blocking.
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
        let no_longer_shared =
            || io::Error::new(io::ErrorKind::NotFound, "its node no longer shares memory with this node");
        file.try_lock_shared().map_err(|_| no_longer_shared())?;
        let meta = file.metadata()?;
        let is_removed = meta.nlink() == 0;
        if is_removed || !meta.is_file() {
            return Err(no_longer_shared());
        }
        Ok(Self { _lock: file })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_lock_is_free_after_the_last_guard_and_stays_closed() {
        let folder = tempfile::tempdir().unwrap();
        let mapping_lock = MappingLock::invite(folder.path(), "guests-1").unwrap();
        let first = MappingGuard::enter(&mapping_lock.path()).unwrap();
        let second = MappingGuard::enter(&mapping_lock.path()).unwrap();
        assert!(!mapping_lock.is_unused());
        drop(first);
        assert!(!mapping_lock.is_unused());
        let late = File::open(mapping_lock.path()).unwrap();
        drop(second);
        assert!(mapping_lock.is_unused());
        assert!(MappingGuard::enter(&mapping_lock.path()).is_err());
        assert_eq!(
            late.metadata().unwrap().nlink(),
            0,
            "a process that had opened the file before notices its removal"
        );
    }

    #[test]
    fn a_mapping_lock_cannot_be_created_twice() {
        let folder = tempfile::tempdir().unwrap();
        let mapping_lock = MappingLock::invite(folder.path(), "guests-1").unwrap();
        assert!(MappingLock::invite(folder.path(), "guests-1").is_err());
        drop(mapping_lock);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
