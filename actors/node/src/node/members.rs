//! Membership of this node in the cluster, and the connections to the other nodes.
//!
//! A thread registers the node in the control store, renews its lease every second, and follows the list of nodes ([`core`]). Of
//! two nodes that stay connected, the one with the smaller id connects to the other.
//!
//! A node is declared dead when its lease has expired. The leader of the first shard declares a node dead earlier if that node has not
//! been connected to the leader's node for [`UNCONNECTED_MAX`] and its process has provably ended.
//!
//! Invariant: a node that was declared dead ends itself.

pub(super) mod core;

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc, Arc,
    },
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::{sorted::SortedMap, spawn};
use actinic_actors_wire::{
    gcs::{
        client::GcsError,
        server::{ask_admin, AdminReply, AdminRequest},
        RemoteGcs,
    },
    net::{frame::Refusal, Membership, NetError},
};
use actinic_gcs::{
    replica::Addresses,
    shard::Filter,
    spec::{NodeDeath, NodeInfo, NodeState},
    tables::{NodeWrite, Table, TableError, Update},
    NodeId,
};
use actix::ArbiterHandle;
use parking_lot::Mutex;

use self::core::{in_turn, NodeList};

use super::{
    fence,
    gcs_membership::{GcsMembers, VotersError},
    lifecycle::Fenced,
    sessions,
    settings::ClusterSettings,
    ClusterView, NodeError, NodeShared,
};
use crate::node::{local_scheduler::LocalSchedulerEvent, worker_pool::WorkerPoolEvent};

/// Interval between renewals of the lease.
const RENEW: Duration = Duration::from_millis(1_000);
/// Interval between checks for changes and missing connections.
const LOOK: Duration = Duration::from_millis(200);
/// The list of nodes counts as current if a lease renewal succeeded within this time.
const FRESH: Duration = Duration::from_millis(2_000);
/// Time without a connection to the leader's node, after which the leader checks whether a node's process has ended.
const UNCONNECTED_MAX: Duration = Duration::from_secs(3);
/// Time limit for one round of checks for ended processes, because the same thread renews the node's lease. No check starts later.
const CHECKS_MAX: Duration = Duration::from_millis(500);
/// A new node waits no longer than this for connections to the other nodes, since some may have died without being declared dead yet.
const ACQUAINTED_MAX: Duration = Duration::from_secs(1);

/// The handle of the membership thread. The thread ends when the handle is dropped.
pub(super) struct Members {
    wake: mpsc::Sender<Wake>,
}

impl Drop for Members {
    fn drop(&mut self) {
        // Fails if the thread has already ended.
        let _ = self.wake.send(Wake::End);
    }
}

/// Reasons to wake the thread before the next interval.
enum Wake {
    News,
    End,
}

/// The living nodes to which this node is not connected.
#[derive(Default)]
struct Unconnected {
    since: SortedMap<NodeId, Instant>,
    /// The node that was last checked for the end of its process.
    checked: Option<NodeId>,
}

/// Asks these nodes (separated by commas) in turn for the id of their cluster and the addresses of the first shard of its control store.
/// Without the join token, a node reveals only the cluster id.
pub(super) fn discover(nodes: &str, credentials: &Membership) -> Result<(u128, Vec<Vec<String>>), NodeError> {
    let mut failed = None;
    let mut starting_node = None;
    for node in nodes.split(',').map(str::trim).filter(|node| !node.is_empty()) {
        match discover_at(node, credentials) {
            Ok((cluster, mut shards)) => {
                shards.retain(|addresses| !addresses.is_empty());
                if !shards.is_empty() {
                    return Ok((cluster, shards));
                }
                // That node lists no replicas yet: it has only begun to found the cluster, or to join it.
                starting_node.get_or_insert((cluster, vec![vec![node.to_owned()]]));
            }
            // A refusal by a running node is a more useful error than an unreachable node.
            Err(NodeError::Net(NetError::Io { .. })) if failed.is_some() => {}
            Err(error) => failed = Some(error),
        }
    }
    if let Some(found) = starting_node {
        return Ok(found);
    }
    match failed {
        Some(error) => Err(error),
        None => Err(NodeError::NoCluster { address: nodes.to_owned(), why: "no address was given".to_owned() }),
    }
}

/// The id of a node's cluster. `None` if the node has no cluster id yet.
pub(super) fn cluster_at(node: &str, credentials: &Membership) -> Result<Option<u128>, NetError> {
    match ask_admin(node, credentials, &AdminRequest::Status) {
        // The node refuses credentials with a different cluster id, and the refusal contains the node's own cluster id.
        Err(NetError::Refused { refusal: Refusal::Cluster { here, .. }, .. }) => Ok(Some(here)),
        Err(error) => Err(error),
        Ok(_) => Ok(None),
    }
}

fn discover_at(node: &str, credentials: &Membership) -> Result<(u128, Vec<Vec<String>>), NodeError> {
    let Some(cluster) = cluster_at(node, credentials)? else {
        return Err(NodeError::NoCluster { address: node.to_owned(), why: "it has no cluster id".to_owned() });
    };
    let member = Membership { cluster, ..credentials.clone() };
    match ask_admin(node, &member, &AdminRequest::Contacts)? {
        AdminReply::Contacts(shards) => Ok((cluster, shards)),
        _ => Ok((cluster, Vec::new())),
    }
}

/// Prepares the control store of a new cluster, with these voters. A restored control store still lists the nodes of its old cluster,
/// which are declared dead here.
pub(super) fn found(
    gcs: &RemoteGcs,
    settings: ClusterSettings,
    voters: Vec<Addresses>,
) -> Result<GcsMembers, NodeError> {
    let refused = |error: GcsError| NodeError::Refused(error.to_string());
    let nodes = gcs.nodes().map_err(refused)?;
    for info in nodes.into_iter().filter(NodeInfo::is_alive) {
        gcs.write(NodeWrite::MarkDead { node: info.spec.id, cause: NodeDeath::Left, lease_until: None })
            .map_err(refused)?;
    }
    let mesh_nodes_max = Some(settings.mesh_nodes_max);
    let row = GcsMembers { wanted: settings.gcs_replicas.max(1), voters, mesh_nodes_max };
    row.write(gcs).map_err(refused)?;
    Ok(row)
}

/// Registers the node in the control store and starts the thread.
pub(super) fn start(shared: Arc<NodeShared>, arbiter: ArbiterHandle) -> Result<Members, NodeError> {
    let sent = shared.now();
    let register =
        NodeWrite::Register { node: Box::new(shared.spec.clone()), lease_ms: shared.lifecycle.options.lease_ms() };
    shared.gcs.write(register).map_err(|error| NodeError::Refused(error.to_string()))?;
    shared.lifecycle.on_renewed(sent);
    if let Some(node) = shared.replicas.predecessor() {
        // The predecessor is declared dead only after this node has registered, so that the replica that both use always belongs to a
        // living node. If this write fails, the predecessor's lease expires instead.
        let _ = shared.gcs.write(NodeWrite::MarkDead { node, cause: NodeDeath::ConnectionLost, lease_until: None });
    }
    let (wake, woken) = mpsc::channel();
    let mut node_list = NodeList::default();
    let news = ClusterUpdate::subscribe(&shared, &wake);
    if let Err(error) = learn(&shared, &mut node_list, &news) {
        tracing::warn!(%error, "cannot list the nodes of the cluster");
    }
    let mut unconnected = Unconnected::default();
    tend_connections(&shared, &arbiter, &shared.cluster_view(), &mut unconnected);
    let thread = thread::Builder::new().name("actinic-members".to_owned());
    thread.spawn(move || keep(&shared, &arbiter, &woken, node_list, &news, unconnected)).map_err(NodeError::System)?;
    Ok(Members { wake })
}

/// Waits until this node is connected to all others, for a limited time. A driver that connects earlier might not find the head.
pub(super) async fn acquainted(shared: &NodeShared) {
    let began = Instant::now();
    while began.elapsed() < ACQUAINTED_MAX && lacks_connection(shared) {
        actix_rt::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Whether this node is not connected to some other living node.
fn lacks_connection(shared: &NodeShared) -> bool {
    let view = shared.cluster_view();
    view.nodes.iter().any(|info| info.spec.id != shared.spec.id && !shared.router.has_node(info.spec.id))
}

/// Declares this node dead in the control store, unless it holds the only replica.
pub(super) fn leave(shared: &NodeShared) {
    let view = shared.cluster_view();
    let mut voter_addresses = view.row.voters.iter().flat_map(|voters| voters.values());
    let has_other_voters = voter_addresses.any(|address| *address != shared.card.address);
    if has_other_voters || !shared.spec.head {
        let left = NodeWrite::MarkDead { node: shared.spec.id, cause: NodeDeath::Left, lease_until: None };
        shared.gcs.record(left);
        // `record` does not wait for the write, so this pause leaves time to send it.
        thread::sleep(Duration::from_millis(20));
    }
}

/// Changes received through subscriptions since the last check.
#[derive(Default)]
struct ClusterUpdate {
    nodes: Mutex<Vec<NodeInfo>>,
    /// Whether the voters of the control store may have changed.
    is_row_stale: AtomicBool,
}

impl ClusterUpdate {
    fn subscribe(shared: &NodeShared, wake: &mpsc::Sender<Wake>) -> Arc<Self> {
        let news = Arc::new(Self { nodes: Mutex::default(), is_row_stale: AtomicBool::new(true) });
        let received = news.clone();
        let wake = wake.clone();
        shared.gcs.subscribe(Filter::table(Table::Nodes), move |change| match change.update() {
            Ok(Some(Update::Node(info))) => {
                let mut nodes = received.nodes.lock();
                nodes.push(*info);
                // One wake-up suffices, because the thread takes all waiting changes at once.
                if nodes.len() == 1 {
                    // Fails if the thread has ended.
                    let _ = wake.send(Wake::News);
                }
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "invalid change in the table of nodes"),
        });
        let received = news.clone();
        shared.gcs.subscribe(GcsMembers::changes(), move |_| received.is_row_stale.store(true, Ordering::Release));
        news
    }
}

/// Applies received changes, and lists all nodes if that is due.
fn learn(shared: &NodeShared, node_list: &mut NodeList, news: &ClusterUpdate) -> Result<(), VotersError> {
    let now = shared.now();
    let missed = shared.gcs.missed();
    let is_due = node_list.is_list_due(now, missed);
    let mut changed = false;
    if is_due {
        let nodes = shared.gcs.nodes()?;
        for info in &nodes {
            shared.cluster.on_node(&info.spec);
        }
        changed = node_list.on_list(now, missed, nodes);
    }
    let updated_nodes = std::mem::take(&mut *news.nodes.lock());
    for info in updated_nodes {
        shared.cluster.on_node(&info.spec);
        if matches!(info.state, NodeState::Dead { cause: NodeDeath::Left, .. }) {
            shared.sessions.on_left(info.spec.id);
        }
        let is_news = node_list.on_node(info);
        changed |= is_news;
    }
    if changed {
        shared.sessions.on_declared_dead(node_list.dead());
        shared.local(LocalSchedulerEvent::DeclaredDead(node_list.dead().clone()));
    }
    let mut row = None;
    let mut outcome = Ok(());
    let may_have_new_row = news.is_row_stale.swap(false, Ordering::AcqRel);
    if may_have_new_row || is_due {
        match GcsMembers::read(&shared.gcs) {
            Ok(read) => row = Some(read),
            Err(error) => {
                news.is_row_stale.store(true, Ordering::Release);
                outcome = Err(error);
            }
        }
    }
    if changed || row.is_some() {
        let row = row.unwrap_or_else(|| shared.cluster_view().row.clone());
        shared.set_cluster_view(ClusterView::new(node_list.alive(), row));
    }
    outcome
}

/// The loop of the membership thread.
fn keep(
    shared: &Arc<NodeShared>,
    arbiter: &ArbiterHandle,
    woken: &mpsc::Receiver<Wake>,
    mut node_list: NodeList,
    news: &ClusterUpdate,
    mut unconnected: Unconnected,
) {
    let mut attempted_at = Instant::now();
    let mut renewed_at = Instant::now();
    let mut reported_at = Instant::now();
    loop {
        match woken.recv_timeout(LOOK) {
            Ok(Wake::News) | Err(mpsc::RecvTimeoutError::Timeout) => {}
            Ok(Wake::End) | Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
        if attempted_at.elapsed() >= RENEW {
            attempted_at = Instant::now();
            let sent = shared.now();
            let renewal = NodeWrite::Heartbeat { node: shared.spec.id, lease_ms: shared.lifecycle.options.lease_ms() };
            match shared.gcs.write(renewal) {
                Err(GcsError::Refused(TableError::NodeDead(_))) => {
                    shared.lifecycle.fence(Fenced::DeclaredDead);
                    return;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot renew the node's lease in the control store")
                }
                Ok(_) => {
                    renewed_at = attempted_at;
                    shared.lifecycle.on_renewed(sent);
                }
            }
        }
        match learn(shared, &mut node_list, news) {
            Ok(()) => {
                shared.submissions.catch_up(shared.gcs.missed());
                let cluster_view = shared.cluster_view();
                tend_connections(shared, arbiter, &cluster_view, &mut unconnected);
                // Without a renewed lease, the list may be outdated. Two reports of the living nodes must be apart in time, because
                // the worker pool compares them.
                if renewed_at.elapsed() < FRESH && reported_at.elapsed() >= LOOK {
                    reported_at = Instant::now();
                    shared.pool(WorkerPoolEvent::Alive(cluster_view.nodes.iter().map(|info| info.spec.id).collect()));
                }
            }
            Err(error) => tracing::warn!(%error, "cannot list the nodes of the cluster"),
        }
    }
}

/// Opens the missing connections to other nodes. The leader also checks whether unconnected nodes have ended.
fn tend_connections(
    shared: &Arc<NodeShared>,
    arbiter: &ArbiterHandle,
    view: &ClusterView,
    unconnected: &mut Unconnected,
) {
    let me = shared.spec.id;
    let nodes = &view.nodes;
    unconnected.since.retain(|node, _| nodes.binary_search_by_key(node, |info| info.spec.id).is_ok());
    let mut silent = Vec::new();
    for info in nodes.iter().filter(|info| info.spec.id != me) {
        let node = info.spec.id;
        let is_kept = view.topology.keeps_connected(me, node);
        if shared.router.has_node(node) {
            unconnected.since.remove(&node);
            if is_kept && me < node {
                shared.sessions.wake(node);
            }
            continue;
        }
        if !is_kept && !shared.sessions.is_lost(node) {
            let shared = shared.clone();
            let spec = info.spec.clone();
            arbiter.spawn_fn(move || {
                spawn::local(sessions::open_dormant(shared, spec));
            });
            continue;
        }
        let is_first_try = !unconnected.since.contains_key(&node);
        let since = *unconnected.since.entry(node).or_insert_with(Instant::now);
        // If two nodes do not stay connected, the node with the larger id connects too: the other end may be dormant, and unaware that the
        // session has ended.
        let is_caller = me < node || !is_kept;
        if is_caller && (is_first_try || since.elapsed() > LOOK) {
            call(shared, arbiter, info);
        }
        if since.elapsed() > UNCONNECTED_MAX {
            silent.push(info);
        }
    }
    if !silent.is_empty() && leads(shared) {
        declare_ended(shared, silent, &mut unconnected.checked);
    }
}

/// Declares nodes dead if their processes have ended. A machine that does not respond delays this by up to 300 ms.
fn declare_ended(shared: &NodeShared, silent: Vec<&NodeInfo>, checked: &mut Option<NodeId>) {
    let began = Instant::now();
    for info in in_turn(silent, *checked) {
        if began.elapsed() >= CHECKS_MAX {
            break;
        }
        let node = info.spec.id;
        *checked = Some(node);
        if fence::has_ended_now(&info.spec.address) {
            tracing::warn!(%node, "declaring a node dead: its process has ended");
            let lost = NodeWrite::MarkDead { node, cause: NodeDeath::ConnectionLost, lease_until: None };
            let _ = shared.gcs.write(lost);
        }
    }
}

/// Whether this node leads the first shard, which has the leases.
fn leads(shared: &NodeShared) -> bool {
    let status = shared.replicas.server().and_then(|server| server.replica(0));
    status.is_some_and(|status| status.leads)
}

/// Connects to another node. After an error, the next check tries again.
fn call(shared: &Arc<NodeShared>, arbiter: &ArbiterHandle, info: &NodeInfo) {
    let shared = shared.clone();
    let spec = info.spec.clone();
    arbiter.spawn_fn(move || {
        spawn::local(sessions::open(shared, spec));
    });
}
