//! The folder from which a node starts again (`--gcs-folder`).
//!
//! | entry | contents |
//! |---|---|
//! | `node.json` | the [`SavedNode`] |
//! | `shard-N/` | the node's replica of a shard, if it has had one |
//! | `identity.pem` | the cluster's certificate and key, if it has them |
//! | `restored.backup` | the [backup](super::backup) from which the first node with this folder founds a cluster |
//! | `restoring/` | the files of a restore that has not succeeded yet |
//! | `founding` | marks a replica of a cluster that has not begun. The next start replaces it |
//! | `exe/` | executables, so that detached actors can restart without their driver |
//!
//! A restarted node is a new node with the address and the replica of its *predecessor*. For Raft, that replica has only crashed. So
//! the cluster continues once a majority of the replicas runs again. The node then declares its predecessor dead, and the usual
//! [takeover](super::takeover) restarts the detached actors.
//!
//! A successor has a new id, so that no process must distinguish two lives of one node. It cannot change its advertised address; if that is a name, the IP address may change.
//!
//! Invariants:
//!
//! - A replica id is used again only together with its log and its votes.
//! - The predecessor has ended, since its successor has the lock of the folder.
//! - No other user can change the folder: it contains the join token and executables.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use actinic_actors_base::replace::{is_draft, replace_file, Readers};
use actinic_gcs::{store::Unusable, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    gcs_membership::{shard_folder, shards_in},
    NodeError, NodeSettings,
};
use crate::{gcs::client::fresh_id, net::tls::JoinToken, store::files};

/// How long a restarted node waits for a majority of the replicas.
pub const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(300);

/// The version of the folder that this build writes, and the newest one that it reads.
const FORMAT: u32 = 1;

const SAVED: &str = "node.json";
const FOUNDING: &str = "founding";
pub(super) const IDENTITY: &str = "identity.pem";
pub(super) const RESTORED: &str = "restored.backup";
pub(super) const RESTORING: &str = "restoring";
pub(super) const EXECUTABLES: &str = "exe";

const RESTORE_ADVICE: &str = "`actinic restore FOLDER --gcs-folder NEW_FOLDER` makes a new cluster with its data";

/// The field of `node.json` that every version has, except that 1 may be left out.
#[derive(Deserialize)]
struct FolderFormat {
    format: Option<u32>,
}

#[derive(Serialize)]
struct SavedFile<'a> {
    format: u32,
    #[serde(flatten)]
    node: &'a SavedNode,
}

/// What a node needs to return to its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedNode {
    pub(super) cluster: u128,
    /// The id of the latest node with this folder.
    pub(super) node: u128,
    pub(super) is_head: bool,
    pub(super) listen: SocketAddr,
    pub(super) advertise: Option<String>,
    /// The address under which the other replicas reach this one.
    pub(super) address: String,
    pub(super) token: String,
    /// The last known addresses of the first shard's replicas.
    pub(super) replicas: Vec<String>,
}

/// Whether a node has run with this folder, so that the next one continues its cluster.
#[must_use]
pub fn has_saved_node(folder: &Path) -> bool {
    folder.join(SAVED).symlink_metadata().is_ok()
}

impl SavedNode {
    /// Changes the settings to those of the predecessor's successor.
    pub(super) fn apply(&self, settings: &mut NodeSettings, previous_token: Option<&str>) -> Result<(), String> {
        let listen = match settings.listen.port() {
            0 => super::address::listen_again(self.listen, self.advertise.as_deref()),
            _ => settings.listen,
        };
        // Other nodes know only the advertised address, which may be a name.
        let keeps_address = listen == self.listen || (self.advertise.is_some() && listen.port() == self.listen.port());
        if !keeps_address || (settings.advertise.is_some() && settings.advertise != self.advertise) {
            return Err(self.moved());
        }
        (settings.listen, settings.advertise) = (listen, self.advertise.clone());
        if self.token.is_empty() && settings.tls.files.is_none() {
            return Err(
                "its cluster uses certificates of your own; pass `--tls-ca`, `--tls-cert` and `--tls-key` again"
                    .to_owned(),
            );
        }
        // A head is given only the secret, and adds the fingerprint.
        let secret = self.token.parse::<JoinToken>().map(|token| token.secret).unwrap_or_default();
        let given = settings.token.clone().unwrap_or_default();
        if ["", &self.token, &secret].contains(&given.as_str()) {
            settings.token = Some(self.token.clone());
        } else if previous_token != Some(&self.token) {
            return Err(
                "its cluster has another join token; omit the token to return there. The cluster of the given token needs an \
                 empty folder. To change a token, pass the present one in ACTINIC_PREVIOUS_TOKEN"
                    .to_owned(),
            );
        }
        if !self.is_head || settings.join.is_some() {
            settings.join = Some(self.contacts(settings).join(","));
        }
        Ok(())
    }

    pub(super) fn moved(&self) -> String {
        format!(
            "its node must keep the address {}; omit `--listen` and `--advertise`. To move one node, let it join with a new \
             folder. To move all, {RESTORE_ADVICE}",
            self.address
        )
    }

    /// The addresses at which the search for the leader begins.
    pub(super) fn contacts(&self, settings: &NodeSettings) -> Vec<String> {
        let given = settings.join.iter().flat_map(|nodes| nodes.split(',')).map(str::trim);
        let mut all: Vec<String> = Vec::new();
        for address in given.chain(self.replicas.iter().map(String::as_str)) {
            if !address.is_empty() && !all.iter().any(|known| known == address) {
                all.push(address.to_owned());
            }
        }
        all
    }
}

/// Removes a file or a folder, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The folders of the replicas in a node's folder. In release 61661cfb, that folder itself is the replica.
pub(super) fn replica_folders(folder: &Path) -> Vec<PathBuf> {
    let itself = folder.join("CURRENT").exists().then(|| folder.to_owned());
    shards_in(folder).map(|shard| shard_folder(folder, shard)).chain(itself).collect()
}

/// The lock of a node's folder. Closing it would not suffice while another thread starts a process.
pub(super) struct FolderLock(File);

impl Drop for FolderLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Creates a folder for a node if there is none, and locks it.
pub(super) fn claim(path: &Path) -> io::Result<FolderLock> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let meta = fs::symlink_metadata(path)?;
    if !meta.is_dir() || meta.uid() != crate::store::user_id() || meta.mode() & 0o022 != 0 {
        return Err(io::Error::other("it is a link, or other users can change it; `chmod 700` it, or choose another"));
    }
    let folder = File::open(path)?;
    match folder.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(io::Error::other("another process uses it; give each node its own")),
        // Some network file systems cannot lock a folder. RocksDB still locks the replica.
        _ => Ok(FolderLock(folder)),
    }
}

/// The name of an entry of a folder that is not among these. The root folder of a file system has `lost+found`.
pub(super) fn entry_besides(folder: &Path, names: &[&str]) -> io::Result<Option<String>> {
    let mut entries = fs::read_dir(folder)?.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    Ok(entries.find(|name| name != "lost+found" && !is_draft(name) && !names.contains(&name.as_str())))
}

pub(super) struct NodeFolder {
    path: PathBuf,
    lock: FolderLock,
    /// The content of the file, once this node has written it.
    saved: Mutex<Option<SavedNode>>,
}

impl NodeFolder {
    /// Creates or opens the folder. Returns the predecessor, if there is one.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<SavedNode>), NodeError> {
        let path = std::path::absolute(path)?;
        let unusable = |error: io::Error| NodeError::GcsFolder { folder: path.clone(), why: error.to_string() };
        let folder = Self { lock: claim(&path).map_err(unusable)?, path: path.clone(), saved: Mutex::new(None) };
        let predecessor = folder.read().map_err(unusable)?;
        Ok((folder, predecessor))
    }

    fn read(&self) -> io::Result<Option<SavedNode>> {
        if has_saved_node(&self.path) {
            let text = io::read_to_string(files::open_secret(&self.path.join(SAVED))?)?;
            let damaged = |error| io::Error::other(format!("{SAVED} is damaged ({error}); {RESTORE_ADVICE}"));
            return match serde_json::from_str::<FolderFormat>(&text).map_err(damaged)?.format.unwrap_or(1) {
                ..=FORMAT => serde_json::from_str(&text).map(Some).map_err(damaged),
                found => Err(io::Error::other(Unusable::Newer { found, supported: FORMAT })),
            };
        }
        if self.path.join(RESTORING).exists() {
            return Err(io::Error::other("a restore into it has not succeeded; run `actinic restore` again"));
        }
        if self.path.join(FOUNDING).exists() {
            shards_in(&self.path).try_for_each(|shard| remove(&shard_folder(&self.path, shard)))?;
            remove(&self.path.join(EXECUTABLES))?;
        }
        match entry_besides(&self.path, &[FOUNDING, IDENTITY, RESTORED])? {
            None => Ok(None),
            Some(_) if !replica_folders(&self.path).is_empty() => {
                Err(io::Error::other(format!("it has a replica, but no {SAVED}; {RESTORE_ADVICE}")))
            }
            Some(name) => {
                Err(io::Error::other(format!("it is not empty, and has no {SAVED}, but {name:?}; choose another")))
            }
        }
    }

    /// Lets the next node open the folder.
    pub(super) fn release(&self) {
        *self.saved.lock() = None;
        let _ = self.lock.0.unlock();
    }

    /// Call it before the first replica of a new cluster is created. Until [`NodeFolder::save`], the start can be repeated.
    pub(super) fn begin_founding(&self) -> io::Result<()> {
        File::create(self.path.join(FOUNDING))?;
        File::open(&self.path)?.sync_all()
    }

    /// Whether the folder has a backup to found a cluster from.
    pub(super) fn is_restored(&self) -> bool {
        self.path.join(RESTORED).exists()
    }

    pub(super) fn unusable(&self, why: String) -> NodeError {
        NodeError::GcsFolder { folder: self.path.clone(), why }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The id of a successor. Its lower half is the replica id, which it inherits with the replica.
    pub(super) fn successor_id(&self, predecessor: &SavedNode) -> NodeId {
        let inherited = if shards_in(&self.path).next().is_some() { u128::from(u64::MAX) } else { 0 };
        NodeId((fresh_id().0 & !inherited) | (predecessor.node & inherited))
    }

    pub(super) fn save(&self, node: SavedNode) -> io::Result<()> {
        let mut saved = self.saved.lock();
        self.write(&node)?;
        *saved = Some(node);
        remove(&self.path.join(RESTORED))?;
        remove(&self.path.join(FOUNDING))?;
        File::open(&self.path)?.sync_all()
    }

    /// Saves the addresses of the replicas, if they have changed.
    pub(super) fn save_replicas(&self, replicas: Vec<String>) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let Some(node) = saved.as_mut().filter(|node| node.replicas != replicas) else { return Ok(()) };
        let changed = SavedNode { replicas, ..node.clone() };
        self.write(&changed)?;
        *node = changed;
        Ok(())
    }

    fn write(&self, node: &SavedNode) -> io::Result<()> {
        let content = serde_json::to_vec_pretty(&SavedFile { format: FORMAT, node })?;
        replace_file(&self.path.join(SAVED), Readers::Owner, &mut |file| file.write_all(&content))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::node::gcs_membership::core::replica_of;

    fn saved() -> SavedNode {
        let (address, token) = ("127.0.0.1:7000".to_owned(), "secret".to_owned());
        let (listen, replicas) = (address.parse().unwrap(), vec!["a:1".to_owned(), "b:1".to_owned()]);
        SavedNode {
            cluster: u128::MAX,
            node: 5 << 64 | 6,
            is_head: false,
            listen,
            advertise: None,
            address,
            token,
            replicas,
        }
    }

    fn refusal(path: &Path) -> String {
        NodeFolder::open(path).err().unwrap().to_string()
    }

    #[test]
    fn a_successor_inherits_the_replica_id_only_with_the_replica() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new");
        let (folder, none) = NodeFolder::open(&path).unwrap();
        folder.save(saved()).unwrap();
        assert!(refusal(&path).contains("another process uses it"));
        assert_eq!((none, folder.read().unwrap()), (None, Some(saved())));
        assert_ne!(replica_of(folder.successor_id(&saved())).0, 6);
        fs::create_dir(shard_folder(&path, 2)).unwrap();
        let successor = folder.successor_id(&saved());
        assert!(replica_of(successor).0 == 6 && successor.0 != saved().node);
    }

    #[test]
    fn only_the_replica_of_an_unfinished_founding_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let replica = shard_folder(root.path(), 0);
        let (folder, _) = NodeFolder::open(root.path()).unwrap();
        folder.begin_founding().unwrap();
        fs::create_dir(&replica).unwrap();
        assert_eq!((folder.read().unwrap(), replica.exists()), (None, false));
        folder.begin_founding().unwrap();
        fs::create_dir(&replica).unwrap();
        folder.save(saved()).unwrap();
        fs::remove_file(root.path().join(SAVED)).unwrap();
        assert!(folder.read().unwrap_err().to_string().contains("actinic restore") && replica.exists());
    }

    #[test]
    fn a_folder_of_a_newer_version_is_refused() {
        let root = tempfile::tempdir().unwrap();
        files::create_private(&root.path().join(SAVED)).unwrap().write_all(br#"{"format": 2}"#).unwrap();
        assert!(refusal(root.path()).contains("it has format 2"));
    }

    #[test]
    fn foreign_shared_and_damaged_folders_are_refused() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("thesis.tex"), "").unwrap();
        assert!(refusal(root.path()).contains("is not empty"));
        files::create_private(&root.path().join(SAVED)).unwrap();
        assert!(refusal(root.path()).contains("is damaged"));
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(refusal(root.path()).contains("other users can change it"));
    }
}
