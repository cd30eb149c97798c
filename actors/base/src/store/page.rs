//! A page of shared memory with a few words, through which two processes communicate.
//!
//! Invariants: all accesses are atomic, so both processes can read and write at the same time; the file has the length of the
//! mapping before it is mapped.
#![allow(unsafe_code)]

use std::{fs::File, io, os::fd::AsRawFd, ptr::NonNull, sync::atomic::AtomicU64};

/// The number of words in a page.
pub(crate) const PAGE_WORDS: usize = 64;
/// The size of the page's file.
pub const PAGE_BYTES: usize = PAGE_WORDS * size_of::<AtomicU64>();

/// The mapping of a file of [`PAGE_BYTES`].
pub struct Page {
    words: NonNull<[AtomicU64; PAGE_WORDS]>,
}

// SAFETY: the words are atomics, and the mapping belongs to the process, not to a thread.
unsafe impl Send for Page {}
// SAFETY: as above.
unsafe impl Sync for Page {}

impl Page {
    /// Extends the file to the required length and maps it. The file must not be truncated while it is mapped.
    ///
    /// # Errors
    /// The error of the system.
    pub fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        if metadata.len() < PAGE_BYTES as u64 {
            file.set_len(PAGE_BYTES as u64)?;
        }
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: a new mapping at an address that the system chooses, of a file with sufficient length. No other memory is
        // affected.
        let at = unsafe { libc::mmap(std::ptr::null_mut(), PAGE_BYTES, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if at == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let words = NonNull::new(at.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(Self { words })
    }

    pub fn words(&self) -> &[AtomicU64; PAGE_WORDS] {
        // SAFETY: the mapping has this length, is aligned to a page, is initialised (new files contain zeros) and lives as long as
        // `self`. Every access by any process is atomic.
        unsafe { self.words.as_ref() }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // SAFETY: the page was mapped with this length, and no reference to it exists.
        unsafe { libc::munmap(self.words.as_ptr().cast(), PAGE_BYTES) };
    }
}
