//! Places the replicas of the control store on nodes.
//!
//! The head starts with one replica of each shard. On the node with the leader of a shard, a thread carries out the membership
//! changes that [`core`] decides. It also writes the addresses of the voters to a row of the control store, from which every node
//! learns where the replicas are.
//!
//! Invariants:
//! - The group of a shard changes by one replica at a time.
//! - Only leaders write the row of voters. Each leader writes the part for its shard.
//! - The row of voters is in the first shard, and gives the number of shards.

pub mod core;
pub(super) mod permit_row;

use std::{
    path::{Path, PathBuf},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc, Arc, Weak,
    },
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::{
    error::sentence,
    format::FormatVersion,
    log_rate::LogRateLimit,
    sorted::{OrderBy, SortedMap},
    spawn,
};
use actinic_actors_wire::{
    gcs::{
        client::{messages::TransferLeadership, GcsError},
        server::HAND_OVER_MAX,
        GcsServer, RemoteGcs, ShardSpec, ShardStore, REPLICA_TICK,
    },
    protocol::NodeToNode,
    state::{now_us, rows::EventRow},
};
use actinic_gcs::{
    replica::{Addresses, Bootstrap, ReplicaConfig, ReplicaId, ReplicaStatus},
    shard::Filter,
    tables::keys::{self, CLUSTER_NAMESPACE as NAMESPACE},
    NodeId,
};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::core::{replica_of, GcsMembershipCore, MembershipStep, ProgressWatch, Roster, Spread};
use super::{lifecycle::Fenced, restart::NodeFolder, state_server::StateEvent, NodeShared};

/// Interval between checks of the groups that this node leads.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The row's key in the key-value table, next to values of users.
const KEY: &[u8] = b"gcs";
/// The format version of a row with several shards. A build that would use only the first shard refuses this version.
const SHARDED: u8 = 2;

/// The largest number of shards.
pub const SHARDS_MAX: u32 = 16;

/// Interval of the warnings about a replica that does not catch up.
const SLOW_LEARNER_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Why the row of voters cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum VotersError {
    #[error(transparent)]
    Gcs(#[from] GcsError),
    #[error("the control store's list of voters cannot be read: {0}")]
    Newer(#[from] std::io::Error),
    #[error(
        "the control store's list of voters is damaged ({0}); `actinic restore` makes a new cluster from a folder"
    )]
    Damaged(rmp_serde::decode::Error),
}

/// The replicas of the control store, as the row of voters lists them.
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
    pub(super) fn read(gcs: &RemoteGcs) -> Result<Self, VotersError> {
        let Some(row) = gcs.kv_get(NAMESPACE, KEY)? else { return Ok(Self::default()) };
        Self::decode(&row)
    }

    /// The key of the row in its column.
    pub(super) fn row_key() -> Bytes {
        keys::scoped(NAMESPACE, KEY)
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self, VotersError> {
        let (_, body) = FormatVersion(SHARDED).split(row)?;
        actinic_gcs::msgpack::from_slice(body).map_err(VotersError::Damaged)
    }

    fn encode(&self) -> Bytes {
        let mark = if self.voters.len() > 1 { vec![SHARDED] } else { Vec::new() };
        let body = actinic_gcs::msgpack::to_vec(self).expect("invariant: numbers and texts can be encoded");
        [mark, body].concat().into()
    }

    /// Replaces the voters of one shard, unless another leader has changed the row meanwhile.
    fn replace_voters(gcs: &RemoteGcs, shard: usize, voters: Addresses) -> Result<(), VotersError> {
        let Some(stored) = gcs.kv_get(NAMESPACE, KEY)? else { return Ok(()) };
        let mut row = Self::decode(&stored)?;
        if let Some(listed) = row.voters.get_mut(shard)
            && *listed != voters
        {
            *listed = voters;
            gcs.kv_compare_and_swap(NAMESPACE, KEY, Some(stored), Some(row.encode()))?;
        }
        Ok(())
    }

    /// A subscription to changes of the row.
    pub(super) fn changes() -> Filter {
        Filter::values(NAMESPACE, KEY)
    }

    pub(super) fn write(&self, gcs: &RemoteGcs) -> Result<(), GcsError> {
        gcs.kv_put(NAMESPACE, KEY, self.encode(), true).map(drop)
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

/// The shards that have a replica in a node's folder.
pub(super) fn shards_in(folder: &Path) -> impl Iterator<Item = usize> + '_ {
    (0..SHARDS_MAX as usize).filter(|shard| shard_folder(folder, *shard).exists())
}

/// The location and the settings of a node's replicas.
pub(super) struct ReplicaHome {
    /// Holds a folder for each replica.
    pub(super) folder: PathBuf,
    pub(super) cluster: u128,
    pub(super) node: NodeId,
    pub(super) election_timeout: Duration,
}

impl ReplicaHome {
    /// The replicas of the node's predecessor.
    pub(super) fn kept(&self) -> Vec<ShardSpec> {
        shards_in(&self.folder).map(|shard| self.shard_spec(shard)).collect()
    }

    /// The first replica of each shard of a new cluster.
    pub(super) fn founded(&self, founder: &Addresses, shards: usize) -> Vec<ShardSpec> {
        (0..shards)
            .map(|shard| ShardSpec { bootstrap: Bootstrap::Found(founder.clone()), ..self.shard_spec(shard) })
            .collect()
    }

    fn shard_spec(&self, shard: usize) -> ShardSpec {
        let id = replica_of(self.node);
        let node_high_bits = (self.node.0 >> 64) as u64;
        let seed = node_high_bits ^ shard as u64;
        let mut replica = ReplicaConfig {
            // The group replaces the replica while its node is down, and may add it again after a restart.
            may_return: true,
            election_ticks: (self.election_timeout.as_millis() / REPLICA_TICK.as_millis()) as usize,
            ..ReplicaConfig::new(id, seed)
        };
        if actinic_actors_base::environment::variable("ACTINIC_READ_LEASES").is_some_and(|value| value == "0") {
            replica.read_lease_ms = 0;
        }
        let store = store(shard_folder(&self.folder, shard), self.cluster, shard, id);
        ShardSpec { index: shard, replica, bootstrap: Bootstrap::Join, store }
    }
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
    home: ReplicaHome,
    /// The folder of `home`, if it outlives the node.
    kept: Option<NodeFolder>,
    /// The node that used this folder before.
    predecessor: Option<NodeId>,
    /// One lock for each shard. A lock is held while the replica of its shard is being started.
    opening: [Mutex<()>; SHARDS_MAX as usize],
    /// Limits the log lines about replicas that fail to start, since the leader repeats its request several times a second.
    failures: LogRateLimit,
    is_ending: AtomicBool,
}

impl LocalReplicas {
    pub(super) fn new(
        server: &Arc<GcsServer>,
        home: ReplicaHome,
        kept: Option<NodeFolder>,
        predecessor: Option<NodeId>,
    ) -> Self {
        let failures = LogRateLimit::new(1, Duration::from_secs(60));
        Self {
            server: Arc::downgrade(server),
            home,
            kept,
            predecessor,
            opening: Default::default(),
            failures,
            is_ending: AtomicBool::new(false),
        }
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

    /// Starts an empty replica, unless there is one, or one is being started.
    fn open(&self, server: &GcsServer, shard: usize) {
        let Some(_opening_guard) = self.opening.get(shard).and_then(Mutex::try_lock) else { return };
        if server.shard(shard).is_some() {
            return;
        }
        match server.open(self.home.shard_spec(shard)) {
            Ok(()) => tracing::info!(shard, "started a replica of the control store"),
            Err(error) => {
                let should_log = self.failures.on_event(Instant::now()).is_some();
                if should_log {
                    tracing::error!(shard, error = sentence(&error), "cannot start a replica of the control store");
                }
            }
        }
    }
}

/// Starts an empty replica on this node. The leader fills it.
pub(super) fn hold(shared: &Arc<NodeShared>, shard: usize) {
    let Some(server) = shared.replicas.server() else { return };
    if server.shard(shard).is_some() {
        return;
    }
    let shared = shared.clone();
    spawn::blocking(move || {
        shared.replicas.open(&server, shard);
    });
}

/// If this node is the only voter of a shard and its replica would be lost, waits until another node is a voter.
pub(super) async fn hand_over(shared: &NodeShared) {
    if shared.replicas.kept.is_some() {
        return;
    }
    shared.replicas.is_ending.store(true, Ordering::Release);
    let began = Instant::now();
    while !shared.sessions.connected().is_empty() && is_only_voter(shared) {
        if began.elapsed() > HAND_OVER_MAX {
            tracing::error!("the control store ends with this node: no other node has copied it in time");
            return;
        }
        actix_rt::time::sleep(CHECK_INTERVAL / 10).await;
    }
}

/// Whether this node has the only vote of some shard.
fn is_only_voter(shared: &NodeShared) -> bool {
    let replicas = shared.replicas.server().map(|server| server.status().replicas).unwrap_or_default();
    replicas.into_values().flatten().any(|status| status.voters == [status.id])
}

/// The state that a node keeps for the Raft group of a shard. Only the leader's node uses `core`.
#[derive(Default)]
struct GroupState {
    core: GcsMembershipCore,
    /// The time since which the group has had a learner, or the time of the latest warning about a slow learner.
    learning_since: Option<Instant>,
    /// The latest term in which this replica has had a leader.
    last_term_with_leader: Option<u64>,
    progress: ProgressWatch,
    /// The last log index after a change that needs a permit. It is set while the row of voters may still lack that change.
    changing_until: Option<u64>,
}

/// The handle of the membership thread. The thread ends when the handle is dropped.
pub(super) struct GcsMembership {
    _end: mpsc::Sender<()>,
}

pub(super) fn start(shared: Arc<NodeShared>) -> std::io::Result<GcsMembership> {
    let (end, ended) = mpsc::channel();
    thread::Builder::new().name("actinic-groups".to_owned()).spawn(move || {
        let mut groups: SortedMap<usize, GroupState> = SortedMap::new();
        let mut may_have_permit = false;
        while matches!(ended.recv_timeout(CHECK_INTERVAL), Err(mpsc::RecvTimeoutError::Timeout)) {
            let Some(server) = shared.replicas.server() else { return };
            report_progress(&shared, &server, &mut groups);
            // The first shard exists even while the view lists no voters.
            for shard in 0..shared.cluster_view().row.voters.len().max(1) {
                tend(&shared, &server, shard, groups.entry(shard).or_default());
            }
            let is_changing = groups.values().any(|group| group.changing_until.is_some());
            if is_changing {
                may_have_permit = true;
            } else if may_have_permit {
                let is_returned = permit_row::return_change(&shared);
                may_have_permit = !is_returned;
            }
        }
    })?;
    Ok(GcsMembership { _end: end })
}

/// Updates the health reports of this node's replicas.
fn report_progress(shared: &NodeShared, server: &GcsServer, groups: &mut SortedMap<usize, GroupState>) {
    let mut reports = Vec::new();
    if (0..SHARDS_MAX as usize).any(|shard| server.shard(shard).is_some()) {
        let status = server.status();
        for (shard, replica) in &status.replicas {
            let progress = &mut groups.entry(*shard).or_default().progress;
            reports.push(progress.report(*shard, replica.as_ref(), status.failures.contains_key(shard)));
        }
    }
    shared.set_replica_reports(reports);
}

/// Checks the group of one shard. If this node leads the group, carries out the next steps of its membership.
fn tend(shared: &NodeShared, server: &GcsServer, shard: usize, group: &mut GroupState) {
    // A node ends itself if its replica has crashed. Otherwise the other nodes would count on the vote of that replica.
    if server.shard(shard).is_some_and(|replica| !replica.connected()) {
        shared.lifecycle.fence(Fenced::ReplicaCrashed);
        return;
    }
    let status = server.replica(shard);
    if let Some(status) = &status {
        record_election(shared, server, shard, status, &mut group.last_term_with_leader);
    }
    let Some(status) = status.filter(|status| status.leads) else {
        group.changing_until = None;
        group.core.on_lost();
        return;
    };
    if status.learners.is_empty() {
        group.learning_since = None;
    } else if group.learning_since.is_none() {
        group.learning_since = Some(Instant::now());
    }
    if group.learning_since.is_some_and(|since| since.elapsed() > SLOW_LEARNER_WARNING_INTERVAL) {
        // The next round starts the interval again, if the group still has a learner.
        group.learning_since = None;
        tracing::warn!(shard,
            term = status.term,
            "a new replica of the control store has not caught up; if the term keeps rising, raise `--election-timeout`"
        );
    }
    let cluster_view = shared.cluster_view();
    let mut nodes = cluster_view.nodes.clone();
    nodes.order_by_key(|info| (info.registered_at, info.spec.id));
    let nodes: Vec<(NodeId, String)> = nodes.into_iter().map(|info| (info.spec.id, info.spec.address)).collect();
    let roster = Roster {
        wanted: cluster_view.row.wanted as usize,
        nodes: &nodes,
        in_folders: &shared.cluster.in_folders(),
        is_ending: shared.replicas.is_ending.load(Ordering::Acquire),
        spread: Spread { shard, voters: &cluster_view.row.voters },
    };
    let mut needs_permit = false;
    for step in group.core.next(&status, &roster) {
        if let MembershipStep::Change(change) = &step
            && roster.needs_permit(change, &status.voters)
        {
            needs_permit = true;
            let is_permitted = permit_row::request_change(shared);
            if !is_permitted {
                continue;
            }
        }
        match step {
            MembershipStep::Transfer(to) => {
                if let Some(replica) = server.shard(shard) {
                    replica.do_send(TransferLeadership(Some(to)));
                }
            }
            MembershipStep::Hold(node) => shared.router.to_node(node, &NodeToNode::HostReplica { shard }),
            MembershipStep::Change(change) => {
                tracing::info!(shard, ?change, "changing the members of a shard's group");
                if let Err(error) = server.change_members(shard, change) {
                    tracing::warn!(shard, error, "cannot change the members of a shard's group");
                }
            }
        }
    }
    let lists_voters = update_row_of_voters(shared, server, shard);
    if needs_permit {
        // A change that has timed out may still be committed.
        group.changing_until = Some(server.replica(shard).map_or(status.last, |after| after.last));
    } else if lists_voters && group.changing_until.is_some_and(|last| status.applied >= last) {
        group.changing_until = None;
    }
}

/// Records an election as an event. Every replica records it, so that the event outlives the leader. A new follower records nothing for
/// its first leader, since the follower has not seen that election.
fn record_election(
    shared: &NodeShared,
    server: &GcsServer,
    shard: usize,
    status: &ReplicaStatus,
    last_term_with_leader: &mut Option<u64>,
) {
    let Some(leader) = status.leader else { return };
    if *last_term_with_leader == Some(status.term) {
        return;
    }
    let members = server.members(shard);
    let Some(address) = members.get(&leader) else { return };
    let had_leader = last_term_with_leader.is_some();
    *last_term_with_leader = Some(status.term);
    if had_leader || status.leads {
        shared.addresses.state(StateEvent::Event(EventRow {
            occurred_at_us: now_us(),
            severity: "INFO".to_owned(),
            label: "LEADER_ELECTED".to_owned(),
            subject: shard.to_string(),
            message: format!("the control store has elected the replica at {address} for term {}", status.term),
        }));
    }
}

/// Writes the voters to the control store if they have changed. Returns whether this node's cluster view already lists them.
fn update_row_of_voters(shared: &NodeShared, server: &GcsServer, shard: usize) -> bool {
    let Some(status) = server.replica(shard).filter(|status| status.leads) else { return false };
    let voters = voters_of(&status, server.members(shard));
    if shared.cluster_view().row.voters.get(shard) == Some(&voters) {
        return true;
    }
    if let Err(error) = GcsMembers::replace_voters(&shared.gcs, shard, voters) {
        tracing::warn!(%error, "cannot write the voters to the control store");
    }
    false
}

fn voters_of(status: &ReplicaStatus, mut members: Addresses) -> Addresses {
    members.retain(|id, _| status.voters.contains(id));
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_row_of_voters_keeps_its_bytes_and_refuses_others() {
        let voters = vec![Addresses::from([(ReplicaId(7), "a:1".to_owned())])];
        let row = GcsMembers { wanted: 3, voters, mesh_nodes_max: Some(64) };
        let bytes = b"\x93\x03\x91\x81\x07\xa3a:1\x40";
        assert_eq!(row.encode(), bytes[..]);
        assert_eq!(GcsMembers::decode(bytes).unwrap(), row);
        assert!(matches!(GcsMembers::decode(b"\x03\x90"), Err(VotersError::Newer(_))));
        assert!(matches!(GcsMembers::decode(&bytes[..5]), Err(VotersError::Damaged(_))));
        let sharded = GcsMembers { voters: vec![row.voters[0].clone(); 2], ..row };
        assert_eq!(sharded.encode(), b"\x02\x93\x03\x92\x81\x07\xa3a:1\x81\x07\xa3a:1\x40"[..]);
        assert_eq!(GcsMembers::decode(&sharded.encode()).unwrap(), sharded);
    }
}
