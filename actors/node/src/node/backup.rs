//! Backups of a cluster, and new clusters from them.
//!
//! A backup has the rows of the control store at one moment (`cut`), and the executables of the detached actors. It has no token
//! and no key. `file` defines its format, which is the same for any number of shards. The node that leads the first shard writes the
//! backup (`source`), and a tool receives it (`fetch`). [`restore()`] puts the backup into a folder, and the first node with that folder
//! divides the rows among the new shards.
//!
//! Invariants:
//! - A backup has every write that was acknowledged before the backup was requested.
//! - A backup gets its name only after its checksum is verified and it is on disk.
//! - A restore changes none of its sources.
//!
//! A cluster sends up to four backups at a time. After a restore, submissions keep their logs; unfinished ones are `LOST`, and new ids
//! begin far beyond the old ones. A restore from folders needs a voter of each shard. The folder of one voter out of three may lack the
//! latest writes, so the command prints the age of the restored state.

mod cut;
mod fetch;
mod file;
#[cfg(feature = "rocksdb")]
mod folders;
mod restore;
mod source;

use std::{
    io,
    path::{Path, PathBuf},
    time::SystemTime,
};

pub(super) use self::{cut::serve_shard, restore::unpack, source::serve};
pub use self::{fetch::Backup, restore::restore};

/// The contents of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The id of the cluster that the backup was taken from.
    pub cluster: String,
    /// The time of the backup's state. It can be unknown if the source is a replica in a folder.
    pub taken_at: Option<SystemTime>,
    /// The number of rows of the control store.
    pub rows: u64,
    /// The number of executables.
    pub executables: u64,
    /// The size of the file.
    pub bytes: u64,
    /// What the backup may lack, in one sentence for each warning.
    pub warnings: Vec<String>,
}

/// Why a backup cannot be taken, read or restored.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The cluster cannot be reached, or has sent no backup.
    #[error("no backup was taken: {0}")]
    Cluster(String),
    /// The file does not begin like a backup.
    #[error("the file is not a backup of Actinic; if it is compressed or encrypted, unpack it first")]
    NoBackup,
    /// The file was cut or altered.
    #[error("the backup is cut or altered: its checksum does not match; use another copy")]
    Checksum,
    /// A later release has written the backup.
    #[error("the backup has format {0}, and this build reads formats up to {max}; use a newer version of Actinic", max = file::FORMAT)]
    Newer(u32),
    /// A file or folder cannot be used.
    #[error("{} cannot be used: {why}", path.display())]
    Path {
        /// The file or folder.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// A read or write has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

actinic_actors_base::debug_as_sentence!(BackupError);

fn unusable(path: &Path, why: impl ToString) -> BackupError {
    BackupError::Path { path: path.to_owned(), why: why.to_string() }
}

/// Reads a whole backup, and checks its checksum.
///
/// # Errors
/// [`BackupError`].
pub fn verify_backup(path: impl AsRef<Path>) -> Result<BackupSummary, BackupError> {
    let backup = file::open(path.as_ref())?;
    file::read(backup, io::sink(), |_| Ok(()))
}
