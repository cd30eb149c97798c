//! Requests a backup from a running cluster.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use actinic_actors_base::error::sentence;
use actinic_actors_wire::net::{blocking::BlockingStream, frame::Purpose, tls::TlsFiles, Membership};

use super::{file, unusable, BackupError, BackupSummary};
use crate::node::{credentials, members};

/// How long the replicas are asked in turn, since they may be electing a leader.
const SEARCH_MAX: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A request for a backup of a running cluster. It needs no node on this machine.
///
/// The backup has every write to the control store that was acknowledged before the request, and the executables of the detached actors.
/// The cluster keeps working meanwhile. The methods block, so `async` code calls them in `spawn_blocking`.
#[derive(Clone)]
#[must_use]
pub struct Backup {
    nodes: String,
    token: Option<String>,
    tls_files: Option<TlsFiles>,
}

impl Backup {
    /// A backup of the cluster with a node at this address. Several addresses are separated by commas.
    pub fn of(nodes: impl Into<String>) -> Self {
        Self { nodes: nodes.into(), token: None, tls_files: None }
    }

    /// The cluster's join token.
    pub fn token(self, token: impl Into<String>) -> Self {
        let token: String = token.into();
        Self { token: if token.is_empty() { None } else { Some(token) }, ..self }
    }

    /// Certificates, for a cluster with a PKI of its own.
    pub fn tls_files(self, files: TlsFiles) -> Self {
        Self { tls_files: Some(files), ..self }
    }

    /// Writes the backup to a file that only this user can read. Once complete, the file replaces an earlier backup of the same cluster.
    ///
    /// # Errors
    /// [`BackupError`], also if `path` names another kind of file. Nothing has changed then.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<BackupSummary, BackupError> {
        let path = path.as_ref();
        if path.exists() {
            let may_replace = is_replaceable(path).map_err(|error| unusable(path, error))?;
            if !may_replace {
                return Err(unusable(path, "it exists and is not a backup; name another file"));
            }
        }
        let mut draft = path.as_os_str().to_owned();
        draft.push(".partial");
        remove_abandoned(draft.as_ref())?;
        file::publish(&PathBuf::from(draft), path, |file| {
            let summary = self.write_to(file)?;
            if let Some(earlier) = file::cluster_of(path)
                && earlier != summary.cluster
            {
                let why = format!("it is a backup of another cluster, {earlier:.8}; name another file");
                return Err(unusable(path, why));
            }
            Ok(summary)
        })
    }

    /// Writes the backup to a stream.
    ///
    /// # Errors
    /// [`BackupError`]. The stream may then have the beginning of a backup, which a restore refuses.
    pub fn write_to(&self, mut to: impl Write) -> Result<BackupSummary, BackupError> {
        let failed = |error| BackupError::Cluster(sentence(&error));
        let credentials = credentials::of_caller(self.token.clone(), self.tls_files.as_ref()).map_err(failed)?;
        if self.nodes.contains(',') {
            check_same_cluster(&self.nodes, &credentials)?;
        }
        let began = Instant::now();
        loop {
            let (cluster, shards) = members::discover(&self.nodes, &credentials).map_err(failed)?;
            let membership = Membership { cluster, ..credentials.clone() };
            let mut refusals = Vec::new();
            for address in shards.concat() {
                let mut has_begun = false;
                let on_part = |_| {
                    has_begun = true;
                    Ok(())
                };
                let read = match BlockingStream::call(&address, &membership, Purpose::Backup) {
                    Ok(from) => file::read(from, &mut to, on_part),
                    Err(error) => Err(BackupError::Cluster(sentence(&error))),
                };
                let why = match read {
                    Ok(summary) => return Ok(summary),
                    Err(BackupError::Cluster(why)) => why,
                    Err(BackupError::Checksum) => "the connection has ended early; try again".to_owned(),
                    Err(BackupError::Io(error)) if error.kind() == io::ErrorKind::ConnectionAborted => {
                        error.to_string()
                    }
                    Err(error) => return Err(error),
                };
                if has_begun {
                    return Err(BackupError::Cluster(format!("{address}: {why}")));
                }
                refusals.push(format!("{address}: {why}"));
            }
            if began.elapsed() > SEARCH_MAX {
                return Err(BackupError::Cluster(format!(
                    "no replica has sent one ({}). Without a majority, or with nodes of a release without backups, copy the folders of \
                     stopped nodes; `actinic restore` reads those",
                    refusals.join("; ")
                )));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

/// Checks that all nodes that answer belong to one cluster.
fn check_same_cluster(nodes: &str, credentials: &Membership) -> Result<(), BackupError> {
    let mut first_answer = None;
    for other in nodes.split(',') {
        let Ok((cluster, _)) = members::discover(other, credentials) else { continue };
        let (first, first_cluster) = *first_answer.get_or_insert((other, cluster));
        if cluster != first_cluster {
            return Err(BackupError::Cluster(format!("{first} and {other} belong to different clusters")));
        }
    }
    Ok(())
}

/// Removes the draft of a backup that was killed. Such a draft is not locked.
fn remove_abandoned(draft: &Path) -> Result<(), BackupError> {
    let Ok(file) = File::open(draft) else { return Ok(()) };
    let is_unlocked = file.try_lock().is_ok();
    drop(file);
    if is_unlocked {
        let is_draft = is_replaceable(draft)?;
        if is_draft {
            std::fs::remove_file(draft)?;
            return Ok(());
        }
    }
    Err(unusable(draft, "another backup or program writes it"))
}

/// Whether a path names a backup or an empty file.
fn is_replaceable(path: &Path) -> io::Result<bool> {
    let metadata = path.symlink_metadata()?;
    if !metadata.is_file() {
        return Ok(false);
    }
    let mut beginning = Vec::new();
    let opened = File::open(path)?;
    opened.take(file::MAGIC.len() as u64).read_to_end(&mut beginning)?;
    Ok(beginning.is_empty() || beginning == file::MAGIC)
}
