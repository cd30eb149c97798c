//! The run directory: a private folder of the user in which the nodes of a machine publish their descriptors and sockets.
//!
//! Each node has a folder in the run directory, and holds a lock on a file in that folder until its process ends. Each search for
//! nodes removes the folders of dead nodes, which are recognized by their free locks.
//!
//! Invariants:
//!
//! - Only the user can read the run directory (mode 0700).
//! - A living node holds the lock of its folder from the moment the folder gets its final name.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    net::ToSocketAddrs,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use actinic_actors_base::{
    environment::variable,
    replace::{replace_file, Readers},
    sorted::OrderBy,
};
use actinic_gcs::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Environment variable with the path of the run directory.
pub const RUN_FOLDER: &str = "ACTINIC_RUN_DIR";

/// Attempts to remove a folder into which other processes still write.
const REMOVALS_MAX: u32 = 10;

/// The descriptor that a node publishes for processes on its machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeCard {
    /// The node's id, as text.
    pub node: String,
    /// The node's process id in the operating system.
    pub pid: u32,
    /// The node's address for other machines.
    pub address: String,
    /// The address of the cluster's head.
    pub head: String,
    /// The cluster's id, as text.
    pub cluster: String,
    /// The cluster's join token.
    pub token: String,
    /// Whether this node is the head.
    pub is_head: bool,
    /// The addresses of all nodes in the cluster, as far as this node knows.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// Whether the node ends with the process that started it.
    #[serde(default)]
    pub attached: bool,
}

/// Whether `address` is, or lists, `auto` or `local`. These words select the cluster of this machine.
#[must_use]
pub fn is_auto(address: &str) -> bool {
    address.split(',').any(|entry| matches!(entry.trim(), "auto" | "local"))
}

impl NodeCard {
    /// Whether the node belongs to the cluster at `address`: the address of any of its nodes, or several of them separated by
    /// commas.
    #[must_use]
    pub fn is_of(&self, address: &str) -> bool {
        let address_lists = [&self.address, &self.head].into_iter().chain(&self.nodes);
        for known in address_lists.flat_map(|list| list.split(',')) {
            if address.split(',').any(|wanted| wanted.trim() == known) {
                return true;
            }
        }
        false
    }
}

/// The folder of this node. It is removed on drop.
#[derive(Debug)]
pub struct NodeRunDir {
    path: PathBuf,
    /// The locked file. It contains the node's process id.
    lock: File,
    /// Held while the descriptor is written: all threads use the same draft file.
    publishing: Mutex<()>,
}

/// The run directory of this user, created if necessary.
///
/// # Errors
/// The directory cannot be created, or other users can access it.
pub fn run_folder() -> io::Result<PathBuf> {
    let path = run_path(variable(RUN_FOLDER), variable("XDG_RUNTIME_DIR"))?;
    private_folder(&path, RUN_FOLDER)?;
    Ok(path)
}

/// The path of the run directory for these values of [`RUN_FOLDER`] and `XDG_RUNTIME_DIR`. It is absolute, since workers have
/// another working directory than their node.
fn run_path(configured: Option<OsString>, xdg_runtime: Option<OsString>) -> io::Result<PathBuf> {
    let path = if let Some(folder) = configured {
        PathBuf::from(folder)
    } else if let Some(folder) = xdg_runtime
        && Path::new(&folder).is_dir()
    {
        PathBuf::from(folder).join("actinic")
    } else {
        std::env::temp_dir().join(format!("actinic-{}", actinic_actors_base::store::user_id()))
    };
    std::path::absolute(path)
}

pub fn private_folder(path: &Path, setting: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let meta = fs::symlink_metadata(path)?;
    let is_own_folder = meta.is_dir() && meta.uid() == actinic_actors_base::store::user_id();
    let is_open_to_others = meta.mode() & 0o077 != 0;
    if !is_own_folder || is_open_to_others {
        let why = format!(
            "{} is not private to this user; use `chmod 700`, or set another folder in {setting}",
            path.display()
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(())
}

/// The names of the nodes' folders begin with this. A search ignores all other entries.
const NODE_PREFIX: &str = "node-";

impl NodeRunDir {
    /// Creates the folder of a node, and removes the folders of dead nodes.
    ///
    /// # Errors
    /// An I/O error, or another node that uses the same folder.
    pub fn make(node: NodeId) -> io::Result<Self> {
        let run = run_folder()?;
        sweep(&run);
        Self::make_in(&run, node)
    }

    /// The folder gets its final name only when its lock is held, so that no search mistakes it for a dead node's folder.
    fn make_in(run: &Path, node: NodeId) -> io::Result<Self> {
        let draft = run.join(format!("draft-{}", std::process::id()));
        let path = run.join(format!("{NODE_PREFIX}{}", node.short()));
        private_folder(&draft, RUN_FOLDER)?;
        let mut lock =
            OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(draft.join("lock"))?;
        let renamed = lock.lock().and_then(|()| fs::rename(&draft, &path));
        if let Err(error) = renamed {
            let _ = fs::remove_dir_all(&draft);
            return Err(match error.kind() {
                io::ErrorKind::DirectoryNotEmpty => {
                    io::Error::new(io::ErrorKind::AlreadyExists, "another node uses this folder")
                }
                _ => error,
            });
        }
        let pid = std::process::id().to_string();
        let _ = lock.write_all(pid.as_bytes());
        Ok(Self { path, lock, publishing: Mutex::default() })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The node's socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.path.join("node.sock")
    }

    /// The socket of one of the node's processes.
    #[must_use]
    pub fn process_socket(&self, worker: actinic_gcs::WorkerId) -> PathBuf {
        self.path.join(format!("p{}.sock", worker.0))
    }

    /// Publishes the descriptor, through which other processes find the node. `card` runs under a lock, so that an older descriptor
    /// never replaces a newer one.
    ///
    /// # Errors
    /// An I/O error.
    pub fn publish(&self, card: impl FnOnce() -> NodeCard) -> io::Result<()> {
        let _publishing = self.publishing.lock();
        let text = serde_json::to_vec_pretty(&card()).map_err(io::Error::other)?;
        replace_file(&self.path.join("card.json"), Readers::Owner, &mut |file| file.write_all(&text))
    }

    /// Removes the folder, so that no process finds the node any more.
    pub fn remove(&self) {
        // Clear the process id first: a folder with a process id and no descriptor counts as a starting node.
        let _ = self.lock.set_len(0);
        for _ in 0..REMOVALS_MAX {
            // Another process can create a file after the contents are deleted and before the folder is removed.
            match fs::remove_dir_all(&self.path) {
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
                _ => return,
            }
        }
    }
}

impl Drop for NodeRunDir {
    fn drop(&mut self) {
        self.remove();
    }
}

/// A live node on this machine.
#[derive(Clone, Debug)]
pub struct Found {
    /// Its descriptor.
    pub card: NodeCard,
    /// Its folder.
    pub path: PathBuf,
}

impl Found {
    /// The path of its socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.path.join("node.sock")
    }
}

/// All live nodes of this user on this machine; heads first.
///
/// # Errors
/// An I/O error.
pub fn find() -> io::Result<Vec<Found>> {
    let run = run_folder()?;
    sweep(&run);
    let mut found = Vec::new();
    for path in node_folders(&run) {
        let Ok(text) = fs::read(path.join("card.json")) else { continue };
        if let Ok(card) = serde_json::from_slice::<NodeCard>(&text) {
            found.push(Found { card, path });
        }
    }
    found.order_by_key(|found| (!found.card.is_head, found.card.pid));
    Ok(found)
}

/// The process ids of the nodes of this user that have not reached their cluster yet.
#[must_use]
pub fn starting() -> Vec<u32> {
    let Ok(run) = run_folder() else { return Vec::new() };
    sweep(&run);
    let mut pids = Vec::new();
    for path in node_folders(&run) {
        if let Ok(text) = fs::read_to_string(path.join("lock"))
            && let Ok(pid) = text.parse::<u32>()
            && !path.join("card.json").exists()
        {
            pids.push(pid);
        }
    }
    pids
}

/// Groups nodes by cluster.
#[must_use]
pub fn by_cluster(nodes: Vec<Found>) -> Vec<Vec<Found>> {
    let mut clusters: Vec<Vec<Found>> = Vec::new();
    for found in nodes {
        match clusters.iter_mut().find(|members| members[0].card.cluster == found.card.cluster) {
            Some(members) => members.push(found),
            None => clusters.push(vec![found]),
        }
    }
    clusters
}

/// The clusters that `address` selects, each with its nodes in `nodes`. `auto` selects all clusters except temporary ones, which
/// end with the program that started them.
#[must_use]
pub fn clusters_at(nodes: Vec<Found>, address: &str) -> Vec<Vec<Found>> {
    let is_usable_as_given = nodes.is_empty() || is_auto(address) || has_node_of(&nodes, address);
    let address = if is_usable_as_given { address.to_owned() } else { resolve(address) };
    let mut clusters = by_cluster(nodes);
    clusters.retain(|members| {
        let is_temporary = members.iter().all(|found| found.card.attached);
        let is_selected_by_auto = is_auto(&address) && !is_temporary;
        is_selected_by_auto || has_node_of(members, &address)
    });
    clusters
}

fn has_node_of(nodes: &[Found], address: &str) -> bool {
    nodes.iter().any(|found| found.card.is_of(address))
}

/// Replaces the host names in a list of addresses by their IP addresses. Names that cannot be resolved are left out.
fn resolve(addresses: &str) -> String {
    let mut resolved = Vec::new();
    for address in addresses.split(',') {
        if let Ok(sockets) = address.trim().to_socket_addrs() {
            resolved.extend(sockets.map(|socket| socket.to_string()));
        }
    }
    resolved.join(",")
}

fn node_folders(run: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(run) else { return Vec::new() };
    let mut folders = Vec::new();
    for entry in entries.flatten() {
        let path = entry.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if name.is_some_and(|name| name.starts_with(NODE_PREFIX)) {
            folders.push(path);
        }
    }
    folders
}

/// Removes the folders of dead nodes: their locks are free.
fn sweep(run: &Path) {
    for path in node_folders(run) {
        let Ok(lock) = OpenOptions::new().write(true).open(path.join("lock")) else { continue };
        if lock.try_lock().is_ok() {
            let _ = fs::remove_dir_all(&path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_run_directory_is_absolute() {
        let set_to = |value: &str| Some(OsString::from(value));
        let current_dir = std::env::current_dir().unwrap();
        assert_eq!(run_path(set_to("run"), set_to("/")).unwrap(), current_dir.join("run"));
        assert_eq!(run_path(None, set_to("/")).unwrap(), Path::new("/actinic"));
        let fallback = run_path(None, set_to("/no/such/folder")).unwrap();
        assert!(fallback.is_absolute() && fallback.starts_with(std::env::temp_dir()), "{}", fallback.display());
    }

    #[test]
    fn threads_can_publish_the_descriptor_at_the_same_time() {
        let run = tempfile::tempdir().unwrap();
        let folder = NodeRunDir::make_in(run.path(), NodeId(7)).unwrap();
        let card = r#"{"node":"","pid":1,"address":"","head":"","cluster":"","token":"","is_head":true}"#;
        let publish = || {
            for _ in 0..100 {
                folder.publish(|| serde_json::from_str(card).unwrap()).unwrap();
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(publish);
            publish();
        });
    }

    #[test]
    fn a_search_removes_the_folders_of_dead_nodes_only() {
        let run = tempfile::tempdir().unwrap();
        let node = NodeId(7 << 96);
        let living = NodeRunDir::make_in(run.path(), node).unwrap();
        // The locks of both folders are free: one node has ended, and the other has just created its folder.
        let dead = run.path().join("node-dead");
        let starting = run.path().join("draft-1");
        for folder in [&dead, &starting] {
            fs::create_dir(folder).unwrap();
            File::create(folder.join("lock")).unwrap();
        }
        sweep(run.path());
        assert!(living.path().exists());
        assert!(!dead.exists());
        assert!(starting.exists());
        let refused = NodeRunDir::make_in(run.path(), node).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_dir(run.path()).unwrap().count(), 2, "a refused start leaves nothing");
    }
}
