//! Places the replicas of the control store on nodes.
//!
//! The head starts with one replica of each shard. On the node with the leader of a shard, a thread carries out the membership
//! changes that [`core`] decides. It also writes the addresses of the voters to a row of the control store, from which every node
//! learns where the replicas are.
//!
//! Invariants:
//! - The group of a shard changes by one replica at a time.
//! - Only leaders write the row of voters.

pub(crate) mod core;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{mpsc, Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use actinic_gcs::{
    replica::{Addresses, Bootstrap, ReplicaConfig, ReplicaId, ReplicaStatus},
    shard::Filter,
    tables::{KeyValueRead, KeyValueWrite, Reply},
    NodeId,
};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::core::{replica_of, GcsMembershipCore, MembershipStep};
use super::{restart::NodeFolder, NodeShared};
use crate::{
    error::sentence,
    gcs::{client::GcsError, GcsServer, RemoteGcs, ShardSpec, ShardStore},
    log_rate::LogRateLimit,
    protocol::NodeToNode,
};

/// Interval between checks of the groups that this node leads.
const LOOK: Duration = Duration::from_millis(200);
/// The row's key in the key-value table, next to values of users.
const NAMESPACE: &str = "_actinic";
const KEY: &[u8] = b"gcs";

/// The replicas of the control store, as stored in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcsMembers {
    /// Intended number of replicas of each shard.
    pub wanted: u32,
    /// By shard: the voting replicas and their addresses.
    pub voters: Vec<Addresses>,
    /// The size limit of a mesh. It is stored because all nodes must agree on it.
    #[serde(default)]
    pub mesh_nodes_max: Option<u32>,
}

impl GcsMembers {
    /// Reads the row; empty if it does not exist.
    pub(super) fn read(gcs: &RemoteGcs) -> Result<Self, GcsError> {
        let asked = KeyValueRead::Get { namespace: NAMESPACE.into(), key: Bytes::from_static(KEY) };
        match gcs.read(asked)? {
            Reply::Value(Some(row)) => Ok(actinic_gcs::msgpack::from_slice(&row).unwrap_or_default()),
            _ => Ok(Self::default()),
        }
    }

    /// A subscription to changes of the row.
    pub(super) fn changes() -> Filter {
        Filter::values(NAMESPACE, KEY)
    }

    pub(super) fn write(&self, gcs: &RemoteGcs) -> Result<(), GcsError> {
        let Ok(value) = rmp_serde::to_vec(self) else { return Ok(()) };
        let (namespace, key) = (NAMESPACE.into(), Bytes::from_static(KEY));
        gcs.write(KeyValueWrite::Put { namespace, key, value: value.into(), overwrite: true }).map(drop)
    }

    /// The addresses of the voting replicas, by shard.
    #[must_use]
    pub fn addresses(&self) -> Vec<Vec<String>> {
        self.voters.iter().map(|voters| voters.values().cloned().collect()).collect()
    }
}

pub(super) fn shard_folder(folder: &Path, shard: usize) -> PathBuf {
    folder.join(format!("shard-{shard}"))
}

/// The replicas with which a node starts: the first one of a new cluster at `founder`, or those of its predecessor.
pub(super) fn at_start(folder: &Path, cluster: u128, node: NodeId, founder: Option<&String>) -> Vec<ShardSpec> {
    let Some(address) = founder else {
        let kept = (0..).take_while(|shard| shard_folder(folder, *shard).exists());
        return kept.map(|shard| shard_spec(folder, cluster, node, shard)).collect();
    };
    let bootstrap = Bootstrap::Found(Addresses::from([(replica_of(node), address.clone())]));
    vec![ShardSpec { bootstrap, ..shard_spec(folder, cluster, node, 0) }]
}

fn shard_spec(folder: &Path, cluster: u128, node: NodeId, shard: usize) -> ShardSpec {
    let id = replica_of(node);
    // The group removes the replica while its node is down, and may add it again after a restart.
    let mut replica =
        ReplicaConfig { may_return: true, ..ReplicaConfig::new(id, (node.0 >> 64) as u64 ^ shard as u64) };
    if crate::environment::variable("ACTINIC_READ_LEASES").is_some_and(|value| value == "0") {
        replica.read_lease_ms = 0;
    }
    let store = store(shard_folder(folder, shard), cluster, shard, id);
    ShardSpec { index: shard, replica, bootstrap: Bootstrap::Join, store }
}

#[cfg(feature = "rocksdb")]
fn store(path: PathBuf, cluster: u128, shard: usize, replica: ReplicaId) -> ShardStore {
    use actinic_gcs::store::{RocksOptions, StoreIdentity};
    let identity = StoreIdentity { cluster, shard: shard as u32, replica: replica.0 };
    ShardStore::Rocks { path, identity, options: RocksOptions::default() }
}

#[cfg(not(feature = "rocksdb"))]
fn store(_path: PathBuf, _cluster: u128, _shard: usize, _replica: ReplicaId) -> ShardStore {
    ShardStore::Memory
}

/// The replicas of the control store on this node.
pub(super) struct LocalReplicas {
    server: Weak<GcsServer>,
    /// Holds a folder for each replica.
    folder: PathBuf,
    /// The same folder, if it outlives the node.
    kept: Option<NodeFolder>,
    /// The node that has had this folder before.
    predecessor: Option<NodeId>,
    /// Held while a replica is being started.
    opening: Mutex<()>,
    /// The leader repeats its request several times a second.
    failures: LogRateLimit,
}

impl LocalReplicas {
    pub(super) fn new(
        server: &Arc<GcsServer>,
        folder: PathBuf,
        kept: Option<NodeFolder>,
        predecessor: Option<NodeId>,
    ) -> Self {
        let failures = LogRateLimit::new(1, Duration::from_secs(60));
        Self { server: Arc::downgrade(server), folder, kept, predecessor, opening: Mutex::new(()), failures }
    }

    pub(super) fn kept(&self) -> Option<&NodeFolder> {
        self.kept.as_ref()
    }

    pub(super) fn predecessor(&self) -> Option<NodeId> {
        self.predecessor
    }

    /// The server of the replicas. `None` while the node ends.
    pub(super) fn server(&self) -> Option<Arc<GcsServer>> {
        self.server.upgrade()
    }

    /// Starts an empty replica for `node`, unless there is one. Does nothing while another one is being started.
    fn open(&self, server: &GcsServer, shard: usize, node: NodeId, cluster: u128) {
        let Some(_alone) = self.opening.try_lock() else { return };
        if server.shard(shard).is_some() {
            return;
        }
        match server.open(shard_spec(&self.folder, cluster, node, shard)) {
            Ok(()) => tracing::info!(shard, "started a replica of the control store"),
            Err(error) if self.failures.on_event(Instant::now()).is_some() => {
                tracing::error!(shard, error = sentence(&error), "cannot start a replica of the control store");
            }
            Err(_) => {}
        }
    }
}

/// Starts an empty replica on this node. The leader fills it.
pub(super) fn hold(shared: &Arc<NodeShared>, shard: usize) {
    let Some(server) = shared.replicas.server().filter(|server| server.shard(shard).is_none()) else { return };
    let shared = shared.clone();
    actix_rt::task::spawn_blocking(move || {
        shared.replicas.open(&server, shard, shared.spec.id, shared.membership.cluster);
    });
}

/// The membership thread. It ends when this is dropped.
pub(super) struct GcsMembership {
    _end: mpsc::Sender<()>,
}

pub(super) fn start(shared: Arc<NodeShared>) -> std::io::Result<GcsMembership> {
    let (end, ended) = mpsc::channel();
    thread::Builder::new().name("actinic-groups".to_owned()).spawn(move || {
        let mut cores: BTreeMap<usize, GcsMembershipCore> = BTreeMap::new();
        while matches!(ended.recv_timeout(LOOK), Err(mpsc::RecvTimeoutError::Timeout)) {
            let Some(server) = shared.replicas.server() else { return };
            for shard in 0..shared.cluster_view().row.voters.len().max(1) {
                tend(&shared, &server, shard, cores.entry(shard).or_default());
            }
        }
    })?;
    Ok(GcsMembership { _end: end })
}

/// Checks the group of one shard.
fn tend(shared: &NodeShared, server: &GcsServer, shard: usize, core: &mut GcsMembershipCore) {
    let Some(status) = server.replica(shard).filter(|status| status.leads) else { return core.on_lost() };
    let cluster_view = shared.cluster_view();
    let mut nodes = cluster_view.nodes.clone();
    nodes.sort_by_key(|info| (info.registered_at, info.spec.id));
    let nodes: Vec<(NodeId, String)> = nodes.into_iter().map(|info| (info.spec.id, info.spec.address)).collect();
    for step in core.next(cluster_view.row.wanted as usize, &status, &nodes) {
        match step {
            MembershipStep::Hold(node) => shared.router.to_node(node, &NodeToNode::HostReplica { shard }),
            MembershipStep::Change(change) => {
                tracing::info!(shard, ?change, "changing the members of a shard's group");
                if let Err(error) = server.change_members(shard, change) {
                    tracing::warn!(shard, error, "cannot change the members of a shard's group");
                }
            }
        }
    }
    write_down(shared, server, shard);
}

/// Writes the voters to the control store if they have changed.
fn write_down(shared: &NodeShared, server: &GcsServer, shard: usize) {
    let Some(status) = server.replica(shard).filter(|status| status.leads) else { return };
    let voters = voters_of(&status, server.members(shard));
    let written = |row: &GcsMembers| row.voters.get(shard) == Some(&voters);
    if written(&shared.cluster_view().row) {
        return;
    }
    let done = GcsMembers::read(&shared.gcs).and_then(|mut row| {
        if row.wanted == 0 || written(&row) {
            return Ok(());
        }
        let shards = row.voters.len().max(shard + 1);
        row.voters.resize_with(shards, Addresses::new);
        row.voters[shard] = voters.clone();
        row.write(&shared.gcs)
    });
    if let Err(error) = done {
        tracing::warn!(%error, "cannot write the voters to the control store");
    }
}

fn voters_of(status: &ReplicaStatus, mut members: Addresses) -> Addresses {
    members.retain(|id, _| status.voters.contains(id));
    members
}
