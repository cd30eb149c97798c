//! The executables of drivers, from which workers start.
//!
//! They are files named by the BLAKE3 hash of their content, and travel between nodes in chunks. The [package]
//! of a submission is such a file, too, and is unpacked beside it.
//!
//! Invariants:
//! - The content of a file matches its name; incomplete files have other names.
//! - Only the user can write the files.
//! - No write uses the room of the control store (`disk_room`).

use std::{
    collections::VecDeque,
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::ExecutableHash;
use blake3::Hasher;
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    disk_room::{bytes_in, DiskRoom},
    executable_cache::ExecutableCache,
    restart,
    submissions::package,
};

/// Bytes per chunk.
pub const PART_BYTES: usize = 4 << 20;
/// Maximum size of an executable.
pub const EXE_BYTES_MAX: u64 = 8 << 30;

/// Executables that are kept although no job needs them.
pub const UNUSED_MAX: usize = 4;

/// Identifies a version of a file: device, inode, size, and time of the last change.
type FileState = (u64, u64, u64, i64, i64);

/// The executables of a node.
pub struct ExecutableStore {
    folder: PathBuf,
    /// Whether the files must survive a crash of the machine.
    is_durable: bool,
    cache: Option<ExecutableCache>,
    known: Mutex<SortedMap<FileState, ExecutableHash>>,
    /// Held while an executable is copied.
    adopting: Mutex<()>,
    /// Held while a package is unpacked.
    unpacking: Mutex<()>,
    unused: Mutex<Unused>,
    /// The size of each folder when its package was unpacked.
    unpacked_bytes: Mutex<SortedMap<ExecutableHash, u64>>,
}

/// The executables that no job has taken up.
#[derive(Default)]
struct Unused {
    /// The released executables, the oldest first. Each comes with the total size of its file and its unpacked folder.
    released: VecDeque<(ExecutableHash, u64)>,
    /// The executables that an earlier node has left. They stay until this node has learned which of them are still needed.
    inherited: SortedSet<ExecutableHash>,
}

impl Unused {
    fn remove(&mut self, exe: ExecutableHash) {
        self.released.retain(|(other, _)| *other != exe);
        self.inherited.remove(&exe);
    }

    /// Whether the released executables are too many or too large. A single one is never too large.
    fn exceeds(&self, bytes_max: u64) -> bool {
        let count = self.released.len();
        let bytes: u64 = self.released.iter().map(|(_, bytes)| bytes).sum();
        count > UNUSED_MAX || (count > 1 && bytes > bytes_max)
    }
}

/// A partially received executable. Dropping it deletes the file.
pub struct IncomingExecutable {
    exe: ExecutableHash,
    path: PathBuf,
    file: File,
    hasher: Box<Hasher>,
    offset: u64,
}

type WriteFile<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// A file that is hashed while it is written.
struct Draft<'a> {
    store: &'a ExecutableStore,
    file: File,
    hasher: Hasher,
}

impl Write for Draft<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.store.append(&mut self.file, bytes)?;
        self.hasher.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Executables have up to hundreds of megabytes. Unlike SHA-256, BLAKE3 is fast without special instructions.
fn hash_of(hasher: &Hasher) -> ExecutableHash {
    ExecutableHash(hasher.finalize().into())
}

/// The hash in the name of a complete file.
pub(super) fn hash_named(name: &str) -> Option<ExecutableHash> {
    let hash = blake3::Hash::from_hex(name).ok()?;
    let exe = ExecutableHash(hash.into());
    // `from_hex` also accepts upper-case digits.
    let is_canonical = exe.to_string() == name;
    is_canonical.then_some(exe)
}

impl ExecutableStore {
    /// Opens a store in `folder`, which is created if necessary.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        Ok(Self {
            folder: folder.to_owned(),
            is_durable: false,
            cache: None,
            known: Mutex::default(),
            adopting: Mutex::default(),
            unpacking: Mutex::default(),
            unused: Mutex::default(),
            unpacked_bytes: Mutex::default(),
        })
    }

    /// Opens a store that outlives its node. The executables of earlier nodes stay; incomplete files are deleted.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open_durable(folder: &Path) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let mut store = Self::open(folder)?;
        store.is_durable = true;
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            match entry.file_name().to_str().and_then(hash_named) {
                Some(exe) => {
                    store.unused.get_mut().inherited.insert(exe);
                }
                None => restart::remove(&entry.path())?,
            }
        }
        Ok(store)
    }

    pub(super) fn with_cache(self, cache: Option<ExecutableCache>) -> Self {
        Self { cache, ..self }
    }

    fn link_from_cache(&self, exe: ExecutableHash) -> bool {
        let Some(cache) = &self.cache else { return false };
        let is_linked = cache.link(exe, &self.path(exe)).is_ok();
        is_linked && self.sync_folder().is_ok()
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        if self.is_durable {
            file.sync_all()?;
        }
        Ok(())
    }

    fn sync_folder(&self) -> io::Result<()> {
        let folder = File::open(&self.folder)?;
        self.sync(&folder)
    }

    /// Gives a written file its name.
    fn complete(&self, draft: &Path, exe: ExecutableHash) -> io::Result<()> {
        // This takes the executable off the lists of unused ones. Whether its file exists already does not matter.
        let _ = self.take_up(exe);
        fs::rename(draft, self.path(exe))?;
        self.sync_folder()
    }

    /// The path of an executable, whether or not it exists.
    #[must_use]
    pub fn path(&self, exe: ExecutableHash) -> PathBuf {
        self.folder.join(exe.to_string())
    }

    #[must_use]
    pub fn has(&self, exe: ExecutableHash) -> bool {
        self.path(exe).exists()
    }

    /// Marks an executable as needed by a job, and links it from the cache if it is missing. Returns whether it exists afterwards.
    #[must_use = "it may have to be fetched"]
    pub fn take_up(&self, exe: ExecutableHash) -> bool {
        let mut unused = self.unused.lock();
        unused.remove(exe);
        if self.has(exe) {
            return true;
        }
        self.link_from_cache(exe)
    }

    /// Marks an executable as unneeded. The latest unused executable always remains, because programs are often started again. Up to
    /// [`UNUSED_MAX`] remain if they fit a budget of bytes.
    pub fn unused(&self, exe: ExecutableHash) {
        let bytes = bytes_in(&self.path(exe)) + bytes_in(&self.folder_of(exe));
        let bytes_max = DiskRoom::of(&self.folder).map_or(u64::MAX, DiskRoom::unused_bytes_max);
        let mut unused = self.unused.lock();
        unused.remove(exe);
        unused.released.push_back((exe, bytes));
        while unused.exceeds(bytes_max) {
            self.delete_oldest(&mut unused);
        }
    }

    /// Returns whether there was an unused executable.
    fn delete_oldest(&self, unused: &mut Unused) -> bool {
        let Some((oldest, _)) = unused.released.pop_front() else { return false };
        self.known.lock().retain(|_, exe| *exe != oldest);
        self.unpacked_bytes.lock().remove(&oldest);
        let file_removed = fs::remove_file(self.path(oldest));
        let folder_removed = restart::remove(&self.folder_of(oldest));
        if let Err(error) = file_removed.and(folder_removed) {
            tracing::debug!(%error, exe = %oldest, "cannot delete an unused executable");
        }
        true
    }

    pub(super) fn has_inherited(&self) -> bool {
        !self.unused.lock().inherited.is_empty()
    }

    /// Marks the executables of earlier nodes as unused, except those in `needed`.
    pub(super) fn release_inherited(&self, needed: &SortedSet<ExecutableHash>) {
        let mut unused = self.unused.lock();
        let inherited = std::mem::take(&mut unused.inherited);
        for exe in inherited.into_iter().filter(|exe| !needed.contains(exe)) {
            unused.released.push_front((exe, bytes_in(&self.path(exe))));
        }
    }

    /// Deletes unused executables until the disk can take `bytes` more bytes. If that is not enough, the error has the remaining room.
    pub(super) fn make_room(&self, bytes: u64) -> Result<(), DiskRoom> {
        while let Some(room) = DiskRoom::of(&self.folder)
            && !room.can_take(bytes)
        {
            let has_deleted = self.delete_oldest(&mut self.unused.lock());
            if !has_deleted {
                return Err(room);
            }
        }
        Ok(())
    }

    fn require_room(&self, bytes: u64) -> io::Result<()> {
        self.make_room(bytes).map_err(|room| {
            let why =
                format!("the last {} MB of its disk are kept for the control store", room.reserve_bytes() / 1_000_000);
            self.not_written(&io::Error::new(io::ErrorKind::StorageFull, why))
        })
    }

    fn append(&self, file: &mut File, bytes: &[u8]) -> io::Result<()> {
        self.require_room(bytes.len() as u64)?;
        file.write_all(bytes).map_err(|error| self.not_written(&error))
    }

    /// Finds the package for which programs have added the most bytes to the unpacked folder. Returns that growth and the package.
    pub(super) fn most_grown(&self) -> Option<(u64, ExecutableHash)> {
        let unpacked = self.unpacked_bytes.lock().clone();
        let growth = |(package, bytes)| (bytes_in(&self.folder_of(package)).saturating_sub(bytes), package);
        unpacked.into_iter().map(growth).max()
    }

    /// Deletes the folder of a package, with all that its programs have written.
    pub(super) fn remove_folder(&self, package: ExecutableHash) {
        let _alone = self.unpacking.lock();
        // The folder is renamed first, so that no worker starts in a partly deleted folder.
        let doomed = self.folder.join("removing");
        let renamed = restart::remove(&doomed).and_then(|()| fs::rename(self.folder_of(package), &doomed));
        if let Err(error) = renamed.and_then(|()| restart::remove(&doomed)) {
            tracing::warn!(%error, %package, "cannot delete a working folder");
        }
    }

    /// Copies a local file into the store, and returns its hash and size. An unchanged file is not read again.
    ///
    /// # Errors
    /// An I/O error, or a file over [`EXE_BYTES_MAX`].
    pub fn adopt(&self, path: &Path) -> io::Result<(ExecutableHash, u64)> {
        let mut file = File::open(path)?;
        let meta = file.metadata()?;
        let state = (meta.dev(), meta.ino(), meta.size(), meta.mtime(), meta.mtime_nsec());
        // Several drivers of one program may connect at the same time. One copy serves all of them.
        let _alone = self.adopting.lock();
        let mut known = self.known.lock().get(&state).copied();
        if known.is_none()
            && let Some(cache) = &self.cache
        {
            known = cache.hash_of(&meta);
        }
        if let Some(exe) = known {
            let exists = self.take_up(exe);
            if exists {
                return Ok((exe, meta.size()));
            }
        }
        if meta.size() > EXE_BYTES_MAX {
            return Err(io::Error::other(format!("{} exceeds the maximum size of an executable", path.display())));
        }
        let draft = self.folder.join(format!("draft-{}-{}", std::process::id(), meta.ino()));
        let exe = self.take_in(&mut file, &draft)?;
        self.known.lock().insert(state, exe);
        if let Some(cache) = &self.cache {
            cache.insert(&meta, exe, &self.path(exe));
        }
        Ok((exe, meta.size()))
    }

    /// Stores what `write` writes, and returns its hash and size.
    pub(super) fn create(&self, write: WriteFile<'_>) -> io::Result<(ExecutableHash, u64)> {
        let draft = self.folder.join(format!("draft-{}", actinic_actors_wire::gcs::client::fresh_id()));
        let written = self.write_in(write, &draft);
        if written.is_err() {
            let _ = fs::remove_file(draft);
        }
        written
    }

    /// Copies a file by way of the temporary file `draft`, which is never left behind. Returns the hash.
    fn take_in(&self, from: &mut impl Read, draft: &Path) -> io::Result<ExecutableHash> {
        let copied = self.write_in(&mut |to| io::copy(from, to).map(drop), draft);
        if copied.is_err() {
            // An incomplete copy would only fill the disk.
            let _ = fs::remove_file(draft);
        }
        copied.map(|(exe, _)| exe)
    }

    fn write_in(&self, write: WriteFile<'_>, draft: &Path) -> io::Result<(ExecutableHash, u64)> {
        let file = draft_file(draft)?;
        let mut to = BufWriter::with_capacity(1 << 20, Draft { store: self, file, hasher: Hasher::new() });
        write(&mut to)?;
        let Draft { file, hasher, .. } = to.into_inner()?;
        self.sync(&file)?;
        drop(file);
        self.complete(draft, hash_of(&hasher))?;
        Ok((hash_of(&hasher), hasher.count()))
    }

    fn folder_of(&self, package: ExecutableHash) -> PathBuf {
        self.folder.join(format!("{package}.d"))
    }

    /// The folder of a package, which is unpacked at the first call.
    pub(super) fn unpacked(&self, package: ExecutableHash) -> io::Result<PathBuf> {
        let folder = self.folder_of(package);
        if folder.exists() {
            return Ok(folder);
        }
        let _alone = self.unpacking.lock();
        // Another thread may have unpacked the package while this one waited for the lock.
        if !folder.exists() {
            let metadata = fs::metadata(self.path(package))?;
            self.require_room(metadata.len())?;
            let draft = self.folder.join("unpacking");
            let unpacked = package::unpack(&self.path(package), &draft).and_then(|()| fs::rename(&draft, &folder));
            if let Err(error) = unpacked {
                let _ = restart::remove(&draft);
                return Err(error);
            }
            self.unpacked_bytes.lock().insert(package, bytes_in(&folder));
        }
        Ok(folder)
    }

    fn not_written(&self, error: &io::Error) -> io::Error {
        let why = format!(
            "the node cannot copy it to {}: {error}; free some space there, or set another folder in {}",
            self.folder.display(),
            if self.is_durable { "--gcs-folder" } else { actinic_actors_wire::protocol::run_dir::RUN_FOLDER }
        );
        io::Error::new(error.kind(), why)
    }

    /// Reads a chunk; empty at the end of the file.
    ///
    /// # Errors
    /// An I/O error.
    pub fn part(&self, exe: ExecutableHash, offset: u64) -> io::Result<Bytes> {
        let mut file = File::open(self.path(exe))?;
        file.seek(SeekFrom::Start(offset))?;
        let mut part = Vec::with_capacity(PART_BYTES);
        file.take(PART_BYTES as u64).read_to_end(&mut part)?;
        Ok(part.into())
    }

    /// Starts to receive an executable.
    ///
    /// # Errors
    /// An I/O error.
    pub fn arriving(&self, exe: ExecutableHash) -> io::Result<IncomingExecutable> {
        let path = self.folder.join(format!("part-{exe}"));
        let file = draft_file(&path)?;
        Ok(IncomingExecutable { exe, path, file, hasher: Box::default(), offset: 0 })
    }

    /// Adds a chunk. Returns true once the executable is complete. A chunk with another offset than expected is ignored.
    ///
    /// # Errors
    /// An I/O error, or a hash that does not match.
    pub fn on_part(&self, arriving: &mut IncomingExecutable, offset: u64, bytes: &[u8]) -> io::Result<bool> {
        if offset != arriving.offset {
            return Ok(false);
        }
        if bytes.is_empty() {
            let found = hash_of(&arriving.hasher);
            if found != arriving.exe {
                let bytes = arriving.offset;
                let exe = arriving.exe;
                return Err(io::Error::other(format!(
                    "the {bytes} received bytes have the hash {found}, not {exe}: the executable was cut short or \
                     changed during the transfer; start the driver again"
                )));
            }
            arriving.file.flush()?;
            self.sync(&arriving.file)?;
            self.complete(&arriving.path, arriving.exe)?;
            return Ok(true);
        }
        self.append(&mut arriving.file, bytes)?;
        arriving.hasher.update(bytes);
        arriving.offset += bytes.len() as u64;
        if arriving.offset > EXE_BYTES_MAX {
            return Err(io::Error::other("it exceeds the maximum size of an executable"));
        }
        Ok(false)
    }
}

impl IncomingExecutable {
    /// The offset of the next chunk.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }
}

impl Drop for IncomingExecutable {
    fn drop(&mut self) {
        // For a complete executable this fails, since its file was renamed.
        let _ = fs::remove_file(&self.path);
    }
}

fn draft_file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o700).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(0o700))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_executable_received_in_chunks_equals_the_original() {
        let folder_here = tempfile::tempdir().unwrap();
        let folder_there = tempfile::tempdir().unwrap();
        let here = ExecutableStore::open(folder_here.path()).unwrap();
        let there = ExecutableStore::open(folder_there.path()).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), vec![7; PART_BYTES + 10]).unwrap();
        let (exe, bytes) = here.adopt(file.path()).unwrap();
        assert_eq!(bytes, PART_BYTES as u64 + 10);
        let mut arriving = there.arriving(exe).unwrap();
        let mut is_complete = false;
        while !is_complete {
            let offset = arriving.offset();
            let part = here.part(exe, offset).unwrap();
            is_complete = there.on_part(&mut arriving, offset, &part).unwrap();
        }
        assert!(there.has(exe));
        assert_eq!(there.part(exe, PART_BYTES as u64).unwrap().len(), 10);
    }

    #[test]
    fn an_executable_that_cannot_be_copied_leaves_nothing() {
        /// Fails after some bytes, like a full disk.
        struct Fails {
            has_given_bytes: bool,
        }
        impl Read for Fails {
            fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
                if self.has_given_bytes {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                self.has_given_bytes = true;
                into[..10].fill(7);
                Ok(10)
            }
        }
        let folder = tempfile::tempdir().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let store = ExecutableStore::open(folder.path()).unwrap();
        let draft = folder.path().join("draft");
        assert!(store.take_in(&mut Fails { has_given_bytes: false }, &draft).is_err());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        // There is space for the next one.
        assert!(store.adopt(file.path()).is_ok());
    }

    #[test]
    fn executables_of_an_earlier_node_stay_while_they_may_be_needed() {
        let folder = tempfile::tempdir().unwrap();
        let create = |store: &ExecutableStore, byte: u8| store.create(&mut |to| to.write_all(&[byte])).unwrap().0;
        let earlier = ExecutableStore::open_durable(folder.path()).unwrap();
        let [needed, unneeded] = [1, 2].map(|byte| create(&earlier, byte));
        let store = ExecutableStore::open_durable(folder.path()).unwrap();
        assert!(store.make_room(u64::MAX).is_err());
        assert!(store.has(needed) && store.has(unneeded));
        store.release_inherited(&SortedSet::from([needed]));
        let mut later = Vec::new();
        for byte in 10..20 {
            let exe = create(&store, byte);
            store.unused(exe);
            later.push(exe);
        }
        assert_eq!(later.iter().filter(|exe| store.has(**exe)).count(), UNUSED_MAX);
        assert!(store.make_room(u64::MAX).is_err());
        assert!(store.has(needed));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    // Guarantee on a cluster: An executable that was truncated or changed in transfer is refused.
    #[test]
    fn a_truncated_executable_is_refused_and_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let store = ExecutableStore::open(folder.path()).unwrap();
        let exe = ExecutableHash([1; 32]);
        let mut arriving = store.arriving(exe).unwrap();
        assert!(!store.on_part(&mut arriving, 0, b"half").unwrap());
        let error = store.on_part(&mut arriving, 4, b"").unwrap_err();
        assert!(error.to_string().contains("cut short"), "{error}");
        drop(arriving);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
