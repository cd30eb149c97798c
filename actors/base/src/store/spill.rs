//! Spilled objects: files with a header (length and checksum) and the bytes of the object.
//!
//! A spilled object is read into memory of the store or, if there is no room, from a mapping of its file. An object without room in
//! memory is written to a file from the start.
//!
//! Invariants: reading returns the written bytes or an error; a failed write leaves no file; a part of the disk stays free for
//! other programs. The files are useless after a crash, so they are not synced.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use super::{
    core::FileId,
    object::Layout,
    own_folder::OwnFolder,
    shm::{self, MappedFile, NewFile},
};
use crate::{
    data::codec::Encoded,
    store::checksum::{Checksum, STEP_BYTES},
};

const MAGIC: [u8; 8] = *b"actspil3";
/// The header has the size of the store's alignment, so that the buffers of an object are also aligned in a mapped file.
pub const HEADER_BYTES: usize = super::allocator::ALIGNMENT_BYTES;
/// Spilling leaves a twentieth of the disk free, but not more than this.
const SPARE_BYTES_MAX: u64 = 2 << 30;

/// Why an object could not be spilled or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SpillError {
    /// The store was closed. The object stays in memory.
    #[error("the object store is closed: its runtime was shut down")]
    Closed,
    /// The disk is full, except for a reserve for other programs. The object stays in memory.
    #[error("the disk of the spill folder {} is full", folder.display())]
    DiskFull { folder: PathBuf, source: io::Error },
    /// The limit on spilled bytes is reached. The object stays in memory.
    #[error("spilling more would exceed the limit of {max_bytes} bytes (`spill_bytes_max`)")]
    Limit { max_bytes: u64 },
    /// The file is damaged, truncated, or belongs to another object.
    #[error("the spilled object in {} is damaged: {what}", path.display())]
    Corrupt {
        path: PathBuf,
        /// The kind of damage.
        what: &'static str,
    },
    /// Any other failure of the file system.
    #[error("cannot access {}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// A folder of spilled objects, removed on drop.
#[derive(Debug)]
pub(super) struct SpillFolder {
    folder: OwnFolder,
}

impl SpillFolder {
    /// Creates a folder in `base`.
    pub(super) fn create(base: &Path) -> Result<Self, SpillError> {
        let folder = OwnFolder::create(base).map_err(|source| SpillError::Io { path: base.to_owned(), source })?;
        Ok(Self { folder })
    }

    fn path_of(&self, file: FileId) -> PathBuf {
        self.folder.path().join(format!("{:016x}.object", file.0))
    }

    pub(super) fn write(&self, file: FileId, bytes: &[u8]) -> Result<(), SpillError> {
        let path = self.path_of(file);
        let unfinished = path.with_extension("unfinished");
        if let Err(source) = self.write_and_rename(&unfinished, &path, bytes) {
            // A partial file would only keep the disk full.
            let _ = fs::remove_file(&unfinished);
            return Err(self.classify(path, source));
        }
        Ok(())
    }

    fn write_and_rename(&self, unfinished: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.prepare(bytes.len())?;
        write_file(unfinished, bytes)?;
        fs::rename(unfinished, path)
    }

    /// Reads the bytes of an object. `into` must have the length of the object.
    pub(super) fn read(&self, file: FileId, into: &mut [u8]) -> Result<(), SpillError> {
        let path = self.path_of(file);
        match read_file(&path, into) {
            Ok(None) => Ok(()),
            Ok(Some(what)) => Err(SpillError::Corrupt { path, what }),
            Err(source) => Err(read_error(&path, source)),
        }
    }

    /// Maps the file of an object of `len` bytes. This needs no memory of the store. If `is_checked`, the checksum is not verified again.
    pub(super) fn map(&self, file: FileId, len: usize, is_checked: bool) -> Result<SpilledView, SpillError> {
        let path = self.path_of(file);
        let mapped = MappedFile::open(&path).map_err(|source| read_error(&path, source))?;
        let needs_check = !is_checked || mapped.bytes().len() != HEADER_BYTES + len;
        if needs_check && let Some(what) = damage(mapped.bytes(), len) {
            return Err(SpillError::Corrupt { path, what });
        }
        Ok(SpilledView { mapped, path })
    }

    /// Creates the file of an object of `len` bytes that has no room in memory. Its content is written with [`write_encoded`].
    pub(super) fn create_room(&self, file: FileId, len: usize) -> Result<PathBuf, SpillError> {
        let path = self.path_of(file);
        match self.allocate_file(&path, len) {
            Ok(()) => Ok(path),
            Err(source) => {
                let _ = fs::remove_file(&path);
                Err(self.classify(path, source))
            }
        }
    }

    fn allocate_file(&self, path: &Path, len: usize) -> io::Result<()> {
        self.prepare(len)?;
        let file = new_file(path)?;
        NewFile::allocate(&file, (HEADER_BYTES + len) as u64)
    }

    pub(super) fn delete(&self, file: FileId) {
        let path = self.path_of(file);
        // A missing file is not an error, since a closed store has removed its folder.
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "a spilled object could not be deleted");
        }
    }

    /// Prepares the folder for a file of `len` bytes. Fails if that would use the reserve of the disk.
    fn prepare(&self, len: usize) -> io::Result<()> {
        self.folder.restore()?;
        if let Some((free, total)) = shm::disk_bytes(self.folder.path())
            && !has_space(free, total, len as u64)
        {
            let what =
                format!("{free} of {total} bytes are free, and spilling leaves a part of them to other programs");
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        Ok(())
    }

    fn classify(&self, path: PathBuf, source: io::Error) -> SpillError {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                SpillError::DiskFull { folder: self.folder.path().to_owned(), source }
            }
            _ => SpillError::Io { path, source },
        }
    }

    /// Removes the folder with its content. Further calls have no effect.
    pub(super) fn remove(&self) {
        self.folder.remove();
    }
}

/// The bytes of a spilled object, read from a mapping of its file. The bytes stay readable if the file is removed.
pub(super) struct SpilledView {
    mapped: MappedFile,
    path: PathBuf,
}

impl SpilledView {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl AsRef<[u8]> for SpilledView {
    fn as_ref(&self) -> &[u8] {
        &self.mapped.bytes()[HEADER_BYTES..]
    }
}

/// Writes an encoded value to the file that [`SpillFolder::create_room`] has made for it.
pub(super) fn write_encoded(path: &Path, encoded: &Encoded) -> io::Result<Layout> {
    let mut file = NewFile::open(path)?;
    let (head, object) = file.bytes_mut().split_at_mut_checked(HEADER_BYTES).ok_or(io::ErrorKind::InvalidData)?;
    if object.len() < Layout::room_bytes(encoded) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let layout = Layout::write(encoded, object);
    head.copy_from_slice(&header(object.len(), &checksum_of(object)));
    Ok(layout)
}

/// Writes the header of a file from [`SpillFolder::create_room`], once the file has all bytes of its object.
pub(super) fn write_header(path: &Path) -> Result<(), SpillError> {
    let failed = |source| SpillError::Io { path: path.to_owned(), source };
    let mut file = NewFile::open(path).map_err(failed)?;
    let Some((head, object)) = file.bytes_mut().split_at_mut_checked(HEADER_BYTES) else {
        return Err(failed(io::ErrorKind::InvalidData.into()));
    };
    head.copy_from_slice(&header(object.len(), &checksum_of(object)));
    Ok(())
}

/// Whether a disk with `free` of `total` bytes has room for `len` more, without using its reserve. The reserve protects the control
/// store, which may be on the same disk and would end if the disk were full. Some file systems report a size of 0; they always pass.
fn has_space(free: u64, total: u64, len: u64) -> bool {
    let spare = (total / 20).min(SPARE_BYTES_MAX);
    total == 0 || free >= len.saturating_add(spare)
}

fn checksum_of(object: &[u8]) -> Checksum {
    let mut checksum = Checksum::new();
    for step in object.chunks(STEP_BYTES) {
        checksum.add(step);
    }
    checksum
}

/// The kind of damage, if any, in a file that should hold an object of `len` bytes.
fn damage(file: &[u8], len: usize) -> Option<&'static str> {
    match file.split_first_chunk::<HEADER_BYTES>() {
        Some((found, object)) if object.len() == len => {
            let expected = header(len, &checksum_of(object));
            if *found == expected {
                None
            } else {
                Some("its checksum is wrong")
            }
        }
        _ => Some("its length is wrong"),
    }
}

fn read_error(path: &Path, source: io::Error) -> SpillError {
    let path = path.to_owned();
    match source.kind() {
        io::ErrorKind::UnexpectedEof => SpillError::Corrupt { path, what: "it is truncated" },
        io::ErrorKind::NotFound => SpillError::Corrupt { path, what: "it is missing" },
        _ => SpillError::Io { path, source },
    }
}

fn new_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = new_file(path)?;
    // The checksum is computed while the bytes are written, so the header is written last.
    file.write_all(&[0; HEADER_BYTES])?;
    let mut checksum = Checksum::new();
    for step in bytes.chunks(STEP_BYTES) {
        checksum.add(step);
        file.write_all(step)?;
    }
    let header = header(bytes.len(), &checksum);
    std::os::unix::fs::FileExt::write_all_at(&file, &header, 0)
}

/// Reads the file, and returns the kind of damage, if there is any.
fn read_file(path: &Path, into: &mut [u8]) -> io::Result<Option<&'static str>> {
    let file = File::open(path)?;
    let file_bytes = file.metadata()?.len();
    read_from(file, file_bytes, into)
}

/// As `read_file`, for any reader of `file_bytes` bytes.
pub fn read_from(mut file: impl Read, file_bytes: u64, into: &mut [u8]) -> io::Result<Option<&'static str>> {
    if file_bytes != (HEADER_BYTES + into.len()) as u64 {
        return Ok(Some("its length is wrong"));
    }
    let mut found = [0; HEADER_BYTES];
    file.read_exact(&mut found)?;
    let len = into.len();
    let mut checksum = Checksum::new();
    for step in into.chunks_mut(STEP_BYTES) {
        file.read_exact(step)?;
        checksum.add(step);
    }
    if found != header(len, &checksum) {
        return Ok(Some("its checksum is wrong"));
    }
    Ok(None)
}

/// The header of a file: the magic bytes, the object's length and its checksum, with 8 bytes each. The rest is zeros.
pub fn header(len: usize, checksum: &Checksum) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&(len as u64).to_le_bytes());
    header[16..24].copy_from_slice(&checksum.sum());
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee: Spilling leaves 5 % of the disk free, 2 GiB at most.
    #[test]
    fn spilling_leaves_a_part_of_the_disk_free() {
        const GIB: u64 = 1 << 30;
        assert!(has_space(11 * GIB, 200 * GIB, 9 * GIB));
        assert!(!has_space(11 * GIB, 200 * GIB, 9 * GIB + 1));
        assert!(has_space(10, 100, 5) && !has_space(10, 100, 6), "a small disk has a small reserve");
        assert!(!has_space(10, 100, u64::MAX));
        assert!(has_space(0, 0, 5), "the size of the disk is unknown");
    }

    // Guarantee: A spill file that was changed or truncated is always detected.
    #[test]
    fn a_changed_or_truncated_spill_file_is_always_detected() {
        let base = tempfile::tempdir().unwrap();
        let folder = SpillFolder::create(base.path()).unwrap();
        let bytes: Vec<u8> = (0..300_u32).map(|n| (n * 7) as u8).collect();
        folder.write(FileId(1), &bytes).unwrap();
        let path = folder.path_of(FileId(1));
        let whole = fs::read(&path).unwrap();
        let mut into = vec![0; bytes.len()];
        folder.read(FileId(1), &mut into).unwrap();
        assert_eq!(into, bytes);
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1 << (at % 8);
            fs::write(&path, &changed).unwrap();
            assert!(matches!(folder.read(FileId(1), &mut into), Err(SpillError::Corrupt { .. })), "byte {at}");
            assert!(matches!(folder.map(FileId(1), bytes.len(), false), Err(SpillError::Corrupt { .. })), "byte {at}");
            fs::write(&path, &whole[..at]).unwrap();
            assert!(matches!(folder.read(FileId(1), &mut into), Err(SpillError::Corrupt { .. })), "cut at {at}");
        }
        folder.remove();
    }
}
