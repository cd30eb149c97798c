//! Owner locks: show whether the process that owns a segment or a folder is alive.
//!
//! Each segment and each folder has a lock file beside it. The system releases the lock when the process ends, however it ends.
//! A segment or folder with a free lock can be removed.
//!
//! Invariants: the lock is held from before the segment or folder is created until after it is removed. A segment or folder is
//! removed only if its name contains this user's id, and this user owns it.

use std::{
    collections::hash_map::RandomState,
    fs::{self, File, TryLockError},
    hash::{BuildHasher, Hasher},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process,
};

use super::shm;
use crate::store::files;

const LOCK_SUFFIX: &str = ".lock";
/// A name contains the process id and 32 random bits, so a second attempt is rare.
const ATTEMPTS_MAX: usize = 16;

/// The exclusive right to a name in a folder, until it is dropped.
#[derive(Debug)]
pub(super) struct OwnerLock {
    name: String,
    lock_path: PathBuf,
    _lock: File,
}

impl OwnerLock {
    /// Creates and locks a new name in `folder`.
    pub(super) fn acquire(folder: &Path) -> io::Result<Self> {
        for _ in 0..ATTEMPTS_MAX {
            let name = format!("{}{:x}-{:08x}", prefix(), process::id(), random());
            let lock_path = folder.join(format!("{name}{LOCK_SUFFIX}"));
            let lock = match files::create_private(&lock_path) {
                Ok(lock) => lock,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                Err(error) => return Err(error),
            };
            // Another process may have tried to reclaim the file between its creation and its lock. That process then has the lock
            // or has removed the file, so this name is given up.
            let has_lock = lock_now(&lock)?;
            if has_lock && is_same_file(&lock, &lock_path) {
                return Ok(Self { name, lock_path, _lock: lock });
            }
        }
        Err(io::Error::new(io::ErrorKind::AlreadyExists, "no free name for a lock file"))
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Removes the lock file, after its segment or folder was removed. Dropping the lock later has no effect.
    pub(super) fn release(&self) {
        let _ = fs::remove_file(&self.lock_path);
    }
}

impl Drop for OwnerLock {
    fn drop(&mut self) {
        // The lock is released when the file is closed, directly after this.
        if let Err(error) = fs::remove_file(&self.lock_path) {
            tracing::debug!(path = %self.lock_path.display(), %error, "a lock file could not be removed");
        }
    }
}

/// Calls `remove` for each segment or folder of a dead owner in `folder`. Returns how many were removed.
pub(super) fn reclaim(folder: &Path, remove: impl Fn(&str) -> io::Result<()>) -> usize {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let prefix = prefix();
    let mut reclaimed = 0;
    for entry in entries.flatten() {
        let file_name = entry.file_name();
        let Some(name) = file_name.to_str().and_then(|name| name.strip_suffix(LOCK_SUFFIX)) else {
            continue;
        };
        if !name.starts_with(&prefix) {
            continue;
        }
        match reclaim_one(&entry.path(), || remove(name)) {
            Ok(true) => {
                tracing::info!(name, folder = %folder.display(), "removed the remains of a dead process");
                reclaimed += 1;
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(name, %error, "cannot remove the remains of a dead process"),
        }
    }
    reclaimed
}

/// Calls `remove` and deletes the lock file, if the owner is dead. Returns whether it has done so.
fn reclaim_one(lock_path: &Path, remove: impl FnOnce() -> io::Result<()>) -> io::Result<bool> {
    // The owner of the file is checked, because other users can create files in this folder, even with this user's prefix.
    let lock = match files::open_own(lock_path) {
        Ok(lock) => lock,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            return Ok(false);
        }
        Err(error) => return Err(error),
    };
    let has_lock = lock_now(&lock)?;
    if !has_lock || !is_same_file(&lock, lock_path) {
        return Ok(false);
    }
    if let Err(error) = remove()
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    // The lock file is removed last, so that the next process tries again if this one dies earlier.
    fs::remove_file(lock_path)?;
    Ok(true)
}

fn lock_now(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn is_same_file(file: &File, path: &Path) -> bool {
    let Ok(opened) = file.metadata() else { return false };
    let Ok(named) = fs::symlink_metadata(path) else { return false };
    opened.dev() == named.dev() && opened.ino() == named.ino()
}

fn prefix() -> String {
    format!("actinic-{}-", shm::user_id())
}

fn random() -> u32 {
    // The random keys of the standard library's hasher are sufficient here.
    let mut hasher = RandomState::new().build_hasher();
    hasher.write_u32(process::id());
    hasher.finish() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_held_lock_is_not_reclaimed_and_its_file_goes_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let lock = OwnerLock::acquire(folder.path()).unwrap();
        assert_eq!(reclaim(folder.path(), |_| panic!("it is held")), 0);
        assert_eq!(names(folder.path()), [format!("{}.lock", lock.name())]);
        drop(lock);
        assert_eq!(names(folder.path()), Vec::<String>::new());
    }

    #[test]
    fn an_unlocked_lock_file_is_reclaimed_with_its_segment() {
        let folder = tempfile::tempdir().unwrap();
        let name = format!("{}dead", prefix());
        File::create(folder.path().join(format!("{name}.lock"))).unwrap();
        File::create(folder.path().join(&name)).unwrap();
        File::create(folder.path().join("actinic-other.lock")).unwrap();
        let removed = reclaim(folder.path(), |name| fs::remove_file(folder.path().join(name)));
        assert_eq!(removed, 1);
        assert_eq!(names(folder.path()), ["actinic-other.lock"]);
    }

    #[test]
    fn a_failed_removal_keeps_the_lock_file_for_a_retry() {
        let folder = tempfile::tempdir().unwrap();
        File::create(folder.path().join(format!("{}dead.lock", prefix()))).unwrap();
        assert_eq!(reclaim(folder.path(), |_| Err(io::ErrorKind::PermissionDenied.into())), 0);
        assert_eq!(names(folder.path()).len(), 1);
    }

    #[test]
    fn a_planted_pipe_does_not_block_reclaiming() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join(format!("{}1-deadbeef.lock", prefix()));
        assert!(process::Command::new("mkfifo").args(["-m", "666"]).arg(&pipe).status().unwrap().success());
        File::create(folder.path().join(format!("{}dead.lock", prefix()))).unwrap();
        assert_eq!(reclaim(folder.path(), |_| Ok(())), 1);
        assert!(pipe.exists());
    }

    #[test]
    fn a_planted_link_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("target");
        File::create(&target).unwrap();
        std::os::unix::fs::symlink(&target, folder.path().join(format!("{}link.lock", prefix()))).unwrap();
        assert_eq!(reclaim(folder.path(), |_| panic!("it is a link")), 0);
        assert!(target.exists());
    }
}
