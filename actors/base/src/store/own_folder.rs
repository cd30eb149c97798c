//! A temporary folder of this process, removed with its content on drop.
//!
//! If the process dies, the next call of [`reclaim_folders`] removes the folder. Folders of other users and of living processes are
//! never touched.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use super::{
    owner_lock::{self, OwnerLock},
    shm,
};

#[derive(Debug)]
pub struct OwnFolder {
    path: PathBuf,
    // Dropped after the folder is removed.
    lock: OwnerLock,
    is_removed: AtomicBool,
}

impl OwnFolder {
    /// Creates a folder in `base`, and `base` if it does not exist.
    pub fn create(base: &Path) -> io::Result<Self> {
        fs::create_dir_all(base)?;
        let lock = OwnerLock::acquire(base)?;
        let path = base.join(lock.name());
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self { path, lock, is_removed: AtomicBool::new(false) })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the folder again if another program has deleted it, as the cleaners of `/tmp` do.
    ///
    /// # Errors
    /// The error of the system, or `PermissionDenied` if another user has taken the folder's name meanwhile.
    pub fn restore(&self) -> io::Result<()> {
        if !self.is_removed.load(Ordering::Acquire) {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        }
        check_own(&self.path)
    }

    /// Removes the folder with its content. Further calls have no effect.
    pub fn remove(&self) {
        self.is_removed.store(true, Ordering::Release);
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %self.path.display(), %error, "a folder could not be removed");
            }
            _ => self.lock.release(),
        }
    }
}

impl Drop for OwnFolder {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Removes the folders of dead owners in `base`. Returns the number of removed folders.
pub fn reclaim_folders(base: &Path) -> usize {
    owner_lock::reclaim(base, |name| {
        let path = base.join(name);
        check_own(&path)?;
        fs::remove_dir_all(path)
    })
}

fn check_own(path: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() || metadata.uid() != shm::user_id() {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it is not a folder of this user"));
    }
    Ok(())
}
