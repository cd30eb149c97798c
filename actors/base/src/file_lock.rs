//! `FileLock`: an advisory lock that is released on drop.
//!
//! Closing the file does not suffice. While another thread spawns a process, the child has a copy of the descriptor, which keeps the
//! lock held.

use std::fs::File;

/// A file that is unlocked before it is closed. It dereferences to the file, for `try_lock`.
#[derive(Debug)]
pub struct FileLock(File);

impl From<File> for FileLock {
    fn from(file: File) -> Self {
        Self(file)
    }
}

impl std::ops::Deref for FileLock {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl std::ops::DerefMut for FileLock {
    fn deref_mut(&mut self) -> &mut File {
        &mut self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_keeps_no_lock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let first = FileLock::from(file.reopen().unwrap());
        let second = FileLock::from(file.reopen().unwrap());
        first.try_lock().unwrap();
        let _inherited = first.try_clone().unwrap();
        assert!(second.try_lock().is_err());
        drop(first);
        second.try_lock().unwrap();
    }
}
