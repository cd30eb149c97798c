//! A folder through which the nodes of one machine share executables, so that each executable is copied and hashed once.
//!
//! The folder has a hard link for each executable, named by its hash. For each version of an original file, the folder also has a
//! symbolic link to that hard link.
//! Nodes make hard links of their own, so the folder can be deleted at any time. After any failure, a node copies or fetches the file.
//!
//! The folder must be on the file system of the run directory. Each build stays in the folder until the folder is deleted.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::{symlink, MetadataExt},
    path::{Path, PathBuf},
};

use actinic_actors_base::environment::variable;
use actinic_actors_wire::protocol::{run_dir::private_folder, ExecutableHash};

use super::executables::hash_named;

const VARIABLE: &str = "ACTINIC_EXECUTABLE_CACHE";

pub(super) struct ExecutableCache {
    folder: PathBuf,
}

impl ExecutableCache {
    /// The cache that the environment names. It must be private, since workers start from its files.
    pub(super) fn from_environment() -> io::Result<Option<Self>> {
        match variable(VARIABLE) {
            Some(folder) if !folder.is_empty() => Self::open(folder.as_ref()).map(Some),
            _ => Ok(None),
        }
    }

    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        private_folder(folder, VARIABLE)?;
        let folder = std::path::absolute(folder)?;
        Ok(Self { folder })
    }

    /// The cache entry for one version of a file. Its name uses the ctime, which cannot be set back, unlike the mtime.
    fn entry_of(&self, original: &Metadata) -> PathBuf {
        let file = format!("{}-{}-{}", original.dev(), original.ino(), original.size());
        self.folder.join(format!("{file}-{}.{}", original.ctime(), original.ctime_nsec()))
    }

    pub(super) fn hash_of(&self, original: &Metadata) -> Option<ExecutableHash> {
        let target = fs::read_link(self.entry_of(original)).ok()?;
        target.to_str().and_then(hash_named)
    }

    pub(super) fn link(&self, exe: ExecutableHash, to: &Path) -> io::Result<()> {
        fs::hard_link(self.folder.join(exe.to_string()), to)
    }

    /// Adds the complete `copy` of a file. The copy is synced to disk first, since the cache can outlive a crash of the machine.
    pub(super) fn insert(&self, original: &Metadata, exe: ExecutableHash, copy: &Path) {
        let synced = fs::File::open(copy).and_then(|file| file.sync_all());
        let linked = synced.and_then(|()| fs::hard_link(copy, self.folder.join(exe.to_string())));
        match linked {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                tracing::warn!(%error, "cannot use {VARIABLE}; it must be on the file system of the node's folders");
            }
            _ => {
                let _ = symlink(exe.to_string(), self.entry_of(original));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::node::executables::ExecutableStore;

    #[test]
    fn nodes_share_one_copy_of_each_version() {
        let root = tempfile::tempdir().unwrap();
        let cache = root.path().join("cache");
        let [first, second, third] = ["first", "second", "third"].map(|name| {
            ExecutableStore::open(&root.path().join(name)).unwrap().with_cache(ExecutableCache::open(&cache).ok())
        });
        let program = root.path().join("program");
        fs::write(&program, "one").unwrap();
        let (exe, _) = first.adopt(&program).unwrap();
        assert_eq!(second.adopt(&program).unwrap(), (exe, 3));
        assert!(third.take_up(exe));
        assert_eq!(fs::metadata(first.path(exe)).unwrap().nlink(), 4);

        fs::write(&program, "another").unwrap();
        let (changed, _) = second.adopt(&program).unwrap();
        fs::remove_dir_all(&cache).unwrap();
        assert!(!third.take_up(changed));
        assert_eq!(third.adopt(&program).unwrap().0, changed);
        assert_eq!([exe, changed].map(|exe| fs::read_to_string(third.path(exe)).unwrap()), ["one", "another"]);
    }

    #[test]
    fn a_cache_that_others_can_write_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(ExecutableCache::open(folder.path()).err().unwrap().to_string().contains(VARIABLE));
    }
}
