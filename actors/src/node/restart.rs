//! The folder from which a node starts again (`--gcs-folder`).
//!
//! | entry | contents |
//! |---|---|
//! | `node.json` | the [`SavedNode`] |
//! | `shard-N/` | the node's replica of a shard, if it has had one |
//! | `exe/` | executables, so that detached actors can restart without their driver |
//!
//! A restarted node is a new node with the address and the replica of its *predecessor*. For Raft, that replica has only crashed. So
//! the cluster continues once a majority of the replicas runs again. The node then declares its predecessor dead, and the usual
//! [takeover](super::takeover) restarts the detached actors.
//!
//! Invariants:
//!
//! - A replica id is used again only together with its log and its votes.
//! - The predecessor has ended, since its successor listens at the same address.
//! - No other user can change the folder: it contains the join token and executables.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use actinic_gcs::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{gcs_membership::shard_folder, NodeError, NodeSettings};
use crate::{gcs::client::fresh_id, store::files};

/// How long a restarted node waits for a majority of the replicas.
pub const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(300);

const SAVED: &str = "node.json";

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
    /// The last known addresses of the replicas.
    pub(super) replicas: Vec<String>,
}

/// Whether a node has run with this folder, so that the next one continues its cluster.
#[must_use]
pub fn has_saved_node(folder: &Path) -> bool {
    folder.join(SAVED).symlink_metadata().is_ok()
}

impl SavedNode {
    /// Changes the settings to those of the predecessor's successor.
    pub(super) fn apply(&self, settings: &mut NodeSettings) -> Result<(), String> {
        let has_moved = (settings.listen.port() != 0 && settings.listen != self.listen)
            || (settings.advertise.is_some() && settings.advertise != self.advertise);
        if has_moved {
            return Err(self.moved());
        }
        (settings.listen, settings.advertise) = (self.listen, self.advertise.clone());
        settings.token = settings.token.take().filter(|token| !token.is_empty()).or_else(|| Some(self.token.clone()));
        if settings.token.as_ref() != Some(&self.token) {
            return Err("its cluster has another join token; omit the token, or empty the folder".to_owned());
        }
        if !self.is_head || settings.join.is_some() {
            settings.join = Some(self.contacts(settings).join(","));
        }
        Ok(())
    }

    pub(super) fn moved(&self) -> String {
        format!(
            "its node must keep the address {}; omit `--listen` and `--advertise`, or empty the folder",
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

pub(super) struct NodeFolder {
    path: PathBuf,
    /// The content of the file, once this node has written it.
    saved: Mutex<Option<SavedNode>>,
}

impl NodeFolder {
    /// Creates or opens the folder. Returns the predecessor, if there is one.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<SavedNode>), NodeError> {
        let folder = Self { path: std::path::absolute(path)?, saved: Mutex::new(None) };
        let predecessor = folder.read().map_err(|error| folder.unusable(error.to_string()))?;
        Ok((folder, predecessor))
    }

    fn read(&self) -> io::Result<Option<SavedNode>> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let meta = fs::symlink_metadata(&self.path)?;
        if !meta.is_dir() || meta.uid() != crate::store::user_id() || meta.mode() & 0o022 != 0 {
            return Err(io::Error::other(
                "it is a link, or other users can change it; `chmod 700` it, or choose another",
            ));
        }
        if has_saved_node(&self.path) {
            let file = io::BufReader::new(files::open_secret(&self.path.join(SAVED))?);
            let damaged = |error| io::Error::other(format!("{SAVED} is damaged ({error}); empty the folder"));
            return serde_json::from_reader(file).map(Some).map_err(damaged);
        }
        // The root folder of a file system has `lost+found`.
        if fs::read_dir(&self.path)?.flatten().any(|entry| entry.file_name() != "lost+found") {
            return Err(io::Error::other(format!("it is not empty, and has no {SAVED}; empty it, or choose another")));
        }
        Ok(None)
    }

    pub(super) fn unusable(&self, why: String) -> NodeError {
        NodeError::GcsFolder { folder: self.path.clone(), why }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The id of a successor. Its lower half is the replica id, which it inherits with the replica.
    pub(super) fn successor_id(&self, predecessor: &SavedNode) -> NodeId {
        let inherited = if shard_folder(&self.path, 0).exists() { u128::from(u64::MAX) } else { 0 };
        NodeId((fresh_id().0 & !inherited) | (predecessor.node & inherited))
    }

    pub(super) fn save(&self, node: SavedNode) -> io::Result<()> {
        let mut saved = self.saved.lock();
        self.write(&node)?;
        *saved = Some(node);
        Ok(())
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
        let draft = self.path.join("node.draft");
        let _ = fs::remove_file(&draft);
        let mut file = files::create_private(&draft)?;
        file.write_all(&serde_json::to_vec_pretty(node)?)?;
        file.sync_all()?;
        fs::rename(draft, self.path.join(SAVED))?;
        File::open(&self.path)?.sync_all()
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
        assert_eq!((none, NodeFolder::open(&path).unwrap().1), (None, Some(saved())));
        assert_ne!(replica_of(folder.successor_id(&saved())).0, 6);
        fs::create_dir(shard_folder(&path, 0)).unwrap();
        let successor = folder.successor_id(&saved());
        assert!(replica_of(successor).0 == 6 && successor.0 != saved().node);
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
