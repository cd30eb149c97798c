//! The shared-memory segment, and the other system calls of the store that need `unsafe`.
//!
//! # Safety
//!
//! A segment returns `&mut [u8]` for a `&mut Extent`, and `&[u8]` for an `&Extent`. Extents cannot be cloned, only the allocator
//! creates them, and they never overlap. There is one allocator for each segment. So Rust's borrow rules for extents also apply to
//! the bytes. Each slice borrows the segment, so the mapping outlives the slice. Other processes of this user could write to the segment,
//! but are trusted not to.
//!
//! A process that maps its node's segment ([`Mapped`]) has two mappings. The read-only one is for views: a stray write through a
//! view ends the process, and cannot damage an object. The writable one is used only for a [`Grant`], which is created from the
//! node's answer to one request. The node's allocator ensures that grants do not overlap with each other or with sealed objects.
#![allow(unsafe_code)]

use std::{
    ffi::CString,
    fs, io,
    ops::Range,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU8, Ordering},
};

use memmap2::{Mmap, MmapMut, MmapOptions, MmapRaw};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use shared_memory::{Shmem, ShmemConf, ShmemError};

use super::{
    allocator::Extent,
    owner_lock::{self, OwnerLock},
    places::Listing,
};
use crate::sorted::SortedMap;

/// A shared-memory segment that only its user can open (mode 0600). Memory is allocated when it is touched.
pub(super) struct Segment {
    _listing: Listing,
    // Dropping this field removes the segment's name, so it must be dropped before the lock.
    memory: Shmem,
    lock: OwnerLock,
}

// SAFETY: `Shmem` is not `Send` only because of its raw pointer. The mapping belongs to the process, not to a thread.
unsafe impl Send for Segment {}
// SAFETY: all access to the bytes goes through extents, see the module. Everything else is read-only.
unsafe impl Sync for Segment {}

impl Segment {
    /// Creates a segment with a new name.
    pub(super) fn create(len: usize) -> io::Result<Self> {
        let lock = OwnerLock::acquire(&folder())?;
        let memory = ShmemConf::new().os_id(os_id(lock.name())).size(len).create().map_err(io_error)?;
        Ok(Self { _listing: listing(&memory, lock.name()), memory, lock })
    }

    /// The name of the segment, and of its lock file without the suffix.
    pub(super) fn name(&self) -> &str {
        self.lock.name()
    }

    /// Removes the name of the segment. The mapping remains, and dropping it later has no further effect.
    pub(super) fn unlink(&self) {
        if cfg!(target_os = "linux") {
            let _ = fs::remove_file(folder().join(self.lock.name()));
            self.lock.release();
        }
    }

    /// The bytes of an extent of this segment.
    pub(super) fn bytes<'a>(&'a self, extent: &'a Extent) -> &'a [u8] {
        assert!(extent.end() <= self.memory.len(), "invariant: an extent lies within its segment");
        // SAFETY: within the mapping, which lives as long as `self`. Initialised, because new pages contain zeros. There is no
        // writer: it would need a `&mut Extent` for these bytes, but this extent is borrowed and no other overlaps it.
        unsafe { std::slice::from_raw_parts(self.memory.as_ptr().add(extent.offset()), extent.len()) }
    }

    /// The bytes of an extent of this segment, for writing.
    #[allow(clippy::mut_from_ref, reason = "exclusive by the extent, not by the segment")]
    pub(super) fn bytes_mut<'a>(&'a self, extent: &'a mut Extent) -> &'a mut [u8] {
        assert!(extent.end() <= self.memory.len(), "invariant: an extent lies within its segment");
        // SAFETY: as in `bytes`. In addition `extent` is mutably borrowed for the lifetime of the result, so there is no other
        // access to these bytes.
        unsafe { std::slice::from_raw_parts_mut(self.memory.as_ptr().add(extent.offset()), extent.len()) }
    }

    /// A part of an extent, for writing while other parts are written by other threads.
    ///
    /// # Safety
    ///
    /// Parts that exist at the same time must not overlap, and the extent must not be accessed through [`Segment::bytes`] or
    /// [`Segment::bytes_mut`] meanwhile.
    #[allow(clippy::mut_from_ref, reason = "exclusive by the caller's promise")]
    unsafe fn part_mut<'a>(&'a self, extent: &'a Extent, part: &Range<usize>) -> &'a mut [u8] {
        assert!(part.start <= part.end && part.end <= extent.len(), "invariant: a part lies within its extent");
        assert!(extent.end() <= self.memory.len(), "invariant: an extent lies within its segment");
        // SAFETY: within the mapping, and exclusive as the caller guarantees.
        unsafe { std::slice::from_raw_parts_mut(self.memory.as_ptr().add(extent.offset() + part.start), part.len()) }
    }

    /// Makes the operating system back `range` with memory, so that no later write is slow or fails. The content does not change.
    ///
    /// # Errors
    ///
    /// If there is no memory left. A write to a shared page without memory would kill the process.
    pub(super) fn touch(&self, range: Range<usize>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        assert!(range.end <= self.memory.len(), "invariant: the touched range is within the segment");
        let page = page_bytes();
        let start = range.start / page * page;
        let end = range.end.next_multiple_of(page);
        // SAFETY: the range is within the mapping, except for the end of its last page, which is mapped, too. This advice does not
        // change the content.
        let result = unsafe {
            let address = self.memory.as_ptr().add(start);
            libc::madvise(address.cast(), end - start, POPULATE_WRITE)
        };
        if result == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::EINVAL | libc::ENOSYS) => self.touch_by_writing(range, page),
            // The errors of the kernel for a shared page that cannot be allocated: the memory or the file system is full.
            Some(libc::EFAULT | libc::ENOMEM) => Err(io::ErrorKind::OutOfMemory.into()),
            _ => Err(error),
        }
    }

    /// For kernels before 5.14 and other systems: writes one byte in each page, without changing the value of that byte.
    fn touch_by_writing(&self, range: Range<usize>, page: usize) -> io::Result<()> {
        if free_bytes(&folder()).is_some_and(|free| free < range.len() as u64) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let page_starts = (range.start.next_multiple_of(page)..range.end).step_by(page);
        for offset in std::iter::once(range.start).chain(page_starts) {
            // SAFETY: in bounds, and valid as long as `self`. Other threads may use the byte meanwhile, but an atomic OR with zero
            // loses none of their writes.
            let byte = unsafe { AtomicU8::from_ptr(self.memory.as_ptr().add(offset)) };
            byte.fetch_or(0, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// The start and end of the parts of an object that have a writer.
#[derive(Debug, Default)]
struct LentParts(Mutex<SortedMap<usize, usize>>);

impl LentParts {
    /// Lends a part of an object of `len` bytes. `None` if the part is empty, overlaps with one in use, or is out of bounds.
    fn lend(&self, part: Range<usize>, len: usize) -> Option<Range<usize>> {
        let mut lent = self.0.lock();
        let is_within = part.end <= len;
        let last_before_end = lent.range(..part.end).next_back();
        let overlaps = last_before_end.is_some_and(|(_, end)| *end > part.start);
        if part.is_empty() || !is_within || overlaps {
            return None;
        }
        lent.insert(part.start, part.end);
        Some(part)
    }

    fn assert_lent(&self, part: &Range<usize>) {
        assert!(self.0.lock().get(&part.start) == Some(&part.end), "invariant: a written part was lent");
    }

    fn give_back(&self, part: &Range<usize>) {
        self.0.lock().remove(&part.start);
    }
}

/// An extent that several writers fill, each in its own part.
#[derive(Debug)]
pub(super) struct Shares {
    extent: Extent,
    lent: LentParts,
}

impl Shares {
    pub(super) fn new(extent: Extent) -> Self {
        Self { extent, lent: LentParts::default() }
    }

    /// Returns the extent, when no writer is left.
    pub(super) fn into_extent(self) -> Extent {
        self.extent
    }

    /// Lends a part. `None` if it overlaps with one in use, or is out of bounds.
    pub(super) fn lend(&self, part: Range<usize>) -> Option<Range<usize>> {
        self.lent.lend(part, self.extent.len())
    }

    /// The bytes of a part that the caller has borrowed.
    #[allow(clippy::mut_from_ref, reason = "exclusive by the loan")]
    pub(super) fn bytes_mut<'a>(&'a self, segment: &'a Segment, lent: &'a mut Range<usize>) -> &'a mut [u8] {
        self.lent.assert_lent(lent);
        // SAFETY: lent parts do not overlap. Each part has one borrower, which borrows it mutably here. `self` owns the extent and
        // gives the extent up only by value.
        unsafe { segment.part_mut(&self.extent, lent) }
    }

    /// Ends the use of a part.
    pub(super) fn give_back(&self, part: &Range<usize>) {
        self.lent.give_back(part);
    }
}

/// The new file of an object that several writers fill, each in its own part.
#[derive(Debug)]
pub(super) struct FileShares {
    object: MmapRaw,
    lent: LentParts,
}

impl FileShares {
    /// Maps the `len` bytes from `offset` on. The file must be long enough, and must have no other writer.
    pub(super) fn open(path: &Path, offset: usize, len: usize) -> io::Result<Self> {
        let file = fs::File::options().read(true).write(true).open(path)?;
        let object = MmapOptions::new().offset(offset as u64).len(len).map_raw(&file)?;
        Ok(Self { object, lent: LentParts::default() })
    }

    /// As [`Shares::lend`].
    pub(super) fn lend(&self, part: Range<usize>) -> Option<Range<usize>> {
        self.lent.lend(part, self.object.len())
    }

    /// As [`Shares::bytes_mut`].
    #[allow(clippy::mut_from_ref, reason = "exclusive by the loan")]
    pub(super) fn bytes_mut<'a>(&'a self, lent: &'a mut Range<usize>) -> &'a mut [u8] {
        self.lent.assert_lent(lent);
        // SAFETY: a lent part is within the mapping, and overlaps with no other part. It has one borrower, which borrows it mutably
        // here. The file has no reader before it is complete.
        unsafe { std::slice::from_raw_parts_mut(self.object.as_mut_ptr().add(lent.start), lent.len()) }
    }

    /// As [`Shares::give_back`].
    pub(super) fn give_back(&self, part: &Range<usize>) {
        self.lent.give_back(part);
    }
}

/// Memory that a node has reserved for this process in the node's segment. The grant lasts until the object in that memory is sealed.
#[derive(Debug)]
pub(super) struct Grant {
    offset: usize,
    len: usize,
}

impl Grant {
    /// Creates the grant for a node's answer. Must be called once for each answer.
    pub(super) fn new(offset: usize, len: usize) -> Self {
        Self { offset, len }
    }
}

/// The file of a spilled object, mapped for reading.
pub(super) struct MappedFile(Mmap);

impl MappedFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path)?;
        let owner = file.metadata()?.uid();
        if owner != user_id() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file belongs to another user"));
        }
        // SAFETY: only this user can write to the file. No program of Actinic writes to it after the object is complete. The file may
        // be removed, but the mapping then stays valid.
        let mapping = unsafe { Mmap::map(&file) }?;
        Ok(Self(mapping))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The new file of an object, mapped for writing.
pub(super) struct NewFile(MmapMut);

impl NewFile {
    /// Allocates `len` bytes of disk for an empty file. Without this, a write to the file's mapping would kill the process on a full disk.
    pub(super) fn allocate(file: &fs::File, len: u64) -> io::Result<()> {
        file.set_len(len)?;
        #[cfg(target_os = "linux")]
        {
            let len = libc::off_t::try_from(len).map_err(|_| io::ErrorKind::FileTooLarge)?;
            // SAFETY: the descriptor is open, and the other arguments are plain numbers.
            let code = unsafe { libc::posix_fallocate(std::os::fd::AsRawFd::as_raw_fd(file), 0, len) };
            if code != 0 {
                return Err(io::Error::from_raw_os_error(code));
            }
        }
        #[cfg(not(target_os = "linux"))]
        io::copy(&mut io::Read::take(io::repeat(0), len), &mut &*file)?;
        Ok(())
    }

    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::options().read(true).write(true).open(path)?;
        // SAFETY: the file was created for this one writer, and has no reader before it is complete.
        let mapping = unsafe { MmapMut::map_mut(&file) }?;
        Ok(Self(mapping))
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

/// The mapped segment of this process's node, or of another node of the machine. The segment of another node is only read.
pub(super) struct Mapped {
    _listing: Listing,
    read: Shmem,
    write: Option<Shmem>,
    /// Shows the node that its memory is mapped. Dropped after the mappings.
    _guard: Box<dyn Send + Sync>,
}

// SAFETY: as for `Segment`.
unsafe impl Send for Mapped {}
// SAFETY: as for `Segment`. Written bytes belong to a grant, and read bytes are sealed and pinned.
unsafe impl Sync for Mapped {}

impl Mapped {
    /// Maps the segment with this name. `mapping_guard` is dropped after the mapping.
    pub(super) fn open(name: &str, mapping_guard: Box<dyn Send + Sync>) -> io::Result<Self> {
        let write = ShmemConf::new().os_id(os_id(name)).open().map_err(io_error)?;
        let read_only = Self::open_to_read(name, mapping_guard)?;
        Ok(Self { write: Some(write), ..read_only })
    }

    /// As [`Mapped::open`], for reading only.
    pub(super) fn open_to_read(name: &str, mapping_guard: Box<dyn Send + Sync>) -> io::Result<Self> {
        let read = ShmemConf::new().os_id(os_id(name)).open().map_err(io_error)?;
        // After the owner has ended, another user may have taken the name. Checking the owner suffices, since other users cannot replace
        // a file of this user.
        if cfg!(target_os = "linux") {
            let metadata = fs::symlink_metadata(folder().join(name))?;
            if metadata.uid() != user_id() {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the segment belongs to another user"));
            }
        }
        // SAFETY: the range is this process's new mapping, to which no reference exists yet.
        let result = unsafe { libc::mprotect(read.as_ptr().cast(), read.len(), libc::PROT_READ) };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { _listing: listing(&read, name), read, write: None, _guard: mapping_guard })
    }

    pub(super) fn len(&self) -> usize {
        match &self.write {
            Some(write) => write.len().min(self.read.len()),
            None => self.read.len(),
        }
    }

    /// Whether the segment belongs to this process's own node.
    pub(super) fn is_own(&self) -> bool {
        self.write.is_some()
    }

    /// Bytes that the node has pinned or reserved for this process. They are valid only that long.
    pub(super) fn bytes(&self, range: &Range<usize>) -> &[u8] {
        assert!(range.start <= range.end && range.end <= self.len(), "invariant: a view lies within its segment");
        // SAFETY: within the mapping, which lives as long as `self`. Sealed bytes have no writer, and pinned ones do not move. The
        // caller keeps the pin, or borrows the grant.
        unsafe { std::slice::from_raw_parts(self.read.as_ptr().add(range.start), range.len()) }
    }

    /// Bytes that were reserved for this process.
    #[allow(clippy::mut_from_ref, reason = "exclusive by the grant, not by the mapping")]
    pub(super) fn bytes_mut<'a>(&'a self, grant: &'a mut Grant) -> &'a mut [u8] {
        let end = grant.offset.checked_add(grant.len);
        assert!(end.is_some_and(|end| end <= self.len()), "invariant: a grant lies within its segment");
        let write = self.write.as_ref().expect("invariant: room is granted by the own node only");
        // SAFETY: within the mapping. The grant belongs to this process alone, is mutably borrowed, and cannot be cloned.
        unsafe { std::slice::from_raw_parts_mut(write.as_ptr().add(grant.offset), grant.len) }
    }
}

#[cfg(target_os = "linux")]
const POPULATE_WRITE: libc::c_int = libc::MADV_POPULATE_WRITE;
/// An `madvise` value that no system supports, so that the fallback is used.
#[cfg(not(target_os = "linux"))]
const POPULATE_WRITE: libc::c_int = -1;

/// Removes the segments of dead owners. Returns the number of removed segments.
pub(super) fn reclaim_segments() -> usize {
    owner_lock::reclaim(&folder(), |name| {
        if cfg!(target_os = "linux") {
            return fs::remove_file(folder().join(name));
        }
        match ShmemConf::new().os_id(os_id(name)).open() {
            // Dropping the segment as its owner removes its name.
            Ok(mut segment) => {
                segment.set_owner(true);
                Ok(())
            }
            Err(ShmemError::MapOpenFailed(_)) => Err(io::ErrorKind::NotFound.into()),
            Err(error) => Err(io_error(error)),
        }
    })
}

/// The folder of the lock files. On Linux it also holds the segments.
pub(super) fn folder() -> PathBuf {
    let linux = Path::new("/dev/shm");
    if cfg!(target_os = "linux") && linux.is_dir() {
        linux.to_owned()
    } else {
        std::env::temp_dir()
    }
}

fn listing(memory: &Shmem, name: &str) -> Listing {
    Listing::new(memory.as_ptr().addr(), memory.len(), folder().join(name))
}

fn os_id(name: &str) -> String {
    format!("/{name}")
}

fn io_error(error: ShmemError) -> io::Error {
    match error {
        ShmemError::MapCreateFailed(code) | ShmemError::MapOpenFailed(code) | ShmemError::UnknownOsError(code) => {
            io::Error::from_raw_os_error(code as i32)
        }
        other => io::Error::other(other),
    }
}

/// Identifies the shared memory that this process can map. The value is equal for processes with the same user, the same boot of
/// the machine and the same `/dev/shm`. `None` if it cannot be determined.
pub fn shared_memory() -> Option<u64> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let device = fs::metadata(folder()).ok()?.dev();
    let identity = format!("{} {device} {}", boot.trim(), user_id());
    let hash = Sha256::digest(identity.as_bytes());
    hash.first_chunk().map(|first| u64::from_le_bytes(*first))
}

/// The effective user of this process.
pub fn user_id() -> u32 {
    // SAFETY: has no arguments or side effects, and cannot fail.
    unsafe { libc::geteuid() }
}

/// The free space in the file system of `path`. `None` if it is unknown.
pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    disk_bytes(path).map(|(free, _)| free)
}

/// The free space and the size of the file system of `path`. `None` if they are unknown.
pub(super) fn disk_bytes(path: &Path) -> Option<(u64, u64)> {
    let path = CString::new(path.as_os_str().as_bytes()).ok()?;
    // SAFETY: all zeros is a valid `statvfs`.
    let mut answer: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: `path` ends with a zero byte, and `answer` has the expected type.
    let result = unsafe { libc::statvfs(path.as_ptr(), &mut answer) };
    if result != 0 {
        return None;
    }
    #[allow(clippy::unnecessary_cast, reason = "the fields' width differs between systems")]
    let bytes_of = |blocks: libc::fsblkcnt_t| blocks as u64 * answer.f_frsize as u64;
    Some((bytes_of(answer.f_bavail), bytes_of(answer.f_blocks)))
}

/// The memory of this machine. `None` if it is unknown.
pub(super) fn memory_bytes() -> Option<u64> {
    // SAFETY: takes a number and has no side effects.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).ok().map(|pages| pages * page_bytes() as u64)
}

fn page_bytes() -> usize {
    // SAFETY: takes a number and has no side effects.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(bytes).unwrap_or(4096)
}
