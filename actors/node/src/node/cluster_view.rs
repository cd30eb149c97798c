//! A node's copy of the list of nodes and of the control store's replicas. It is replaced as a whole.

use std::sync::Arc;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::{
    gcs::FOLDER_LABEL,
    protocol::{run_dir::NodeCard, GcsStatus, NodeToNode, ReplicaReport},
};
use actinic_gcs::{
    replica::{Addresses, ReplicaId},
    spec::{NodeInfo, NodeSpec},
    NodeId,
};
use parking_lot::RwLock;

use super::{
    gcs_membership::{
        core::{healthy_replicas, replica_of, voters_for},
        GcsMembers,
    },
    takeover::TakeoverEvent,
    topology::{Topology, MESH_NODES_MAX},
    NodeShared,
};

/// The state of the cluster, as this node last read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// Nodes that are alive, by id.
    pub nodes: Vec<NodeInfo>,
    /// The replicas of the control store.
    pub row: GcsMembers,
    pub topology: Topology,
}

impl ClusterView {
    pub(super) fn new(nodes: Vec<NodeInfo>, row: GcsMembers) -> Self {
        let hubs = nodes.iter().filter(|info| info.spec.head || votes(&row, info)).map(|info| info.spec.id);
        let is_mesh = nodes.len() <= row.mesh_nodes_max.unwrap_or(MESH_NODES_MAX) as usize;
        let topology = if is_mesh { Topology::Mesh } else { Topology::Hubs(hubs.collect()) };
        Self { nodes, row, topology }
    }

    /// The state of the control store's replicas.
    fn gcs_status(&self, healthy_by_shard: &[SortedSet<ReplicaId>]) -> GcsStatus {
        let voting: Vec<_> = self.nodes.iter().filter(|info| votes(&self.row, info)).collect();
        let mut shards = Vec::new();
        for (voters, healthy) in self.row.voters.iter().zip(healthy_by_shard) {
            let health = voters.iter().map(|(replica, address)| (address.clone(), healthy.contains(replica)));
            shards.push(health.collect());
        }
        let survives = |is_lost: &dyn Fn(&NodeInfo) -> bool| {
            let mut replicas_by_shard = self.row.voters.iter().zip(healthy_by_shard);
            replicas_by_shard.all(|(voters, healthy)| keeps_majority(voters, healthy, &voting, is_lost))
        };
        let is_known = !self.row.voters.is_empty();
        let mut survives_a_node = is_known;
        let mut survives_a_machine = is_known;
        for lost in &self.nodes {
            survives_a_node = survives_a_node && survives(&|info| info.spec.id == lost.spec.id);
            survives_a_machine = survives_a_machine && survives(&|info| info.spec.hostname == lost.spec.hostname);
        }
        GcsStatus { wanted: self.row.wanted, shards, survives_a_node, survives_a_machine }
    }
}

/// Whether a majority of a shard's voters are healthy and run on `nodes` that are not lost.
fn keeps_majority(
    voters: &Addresses,
    healthy: &SortedSet<ReplicaId>,
    nodes: &[&NodeInfo],
    is_lost: &dyn Fn(&NodeInfo) -> bool,
) -> bool {
    let mut remaining = 0;
    for voter in voters.keys().filter(|voter| healthy.contains(*voter)) {
        let node = nodes.iter().find(|info| replica_of(info.spec.id) == *voter);
        if node.is_some_and(|node| !is_lost(node)) {
            remaining += 1;
        }
    }
    remaining > voters.len() / 2
}

/// Whether a node has a voting replica of the control store.
fn votes(row: &GcsMembers, node: &NodeInfo) -> bool {
    row.voters.iter().any(|voters| voters.contains_key(&replica_of(node.spec.id)))
}

/// The state that this node keeps about the other nodes.
pub(super) struct ClusterState {
    view: RwLock<Arc<ClusterView>>,
    /// The nodes to which this node is connected.
    connected: RwLock<SortedMap<NodeId, NodeSpec>>,
    /// Addresses of the control store's shards when the node started.
    initial_addresses: Vec<Vec<String>>,
    /// The replica ids of all nodes with a folder, including dead nodes. A node is added here before it is in the view.
    in_folders: RwLock<SortedSet<ReplicaId>>,
    /// The latest reports of this node and of the connected nodes, if they have replicas.
    reports: RwLock<SortedMap<NodeId, Vec<ReplicaReport>>>,
}

impl ClusterState {
    pub(super) fn new(initial_addresses: Vec<Vec<String>>) -> Self {
        Self {
            view: RwLock::default(),
            connected: RwLock::default(),
            initial_addresses,
            in_folders: RwLock::default(),
            reports: RwLock::default(),
        }
    }

    /// Another node has reported on its replicas.
    pub(super) fn on_replica_reports(&self, node: NodeId, reports: Vec<ReplicaReport>) {
        self.reports.write().insert(node, reports);
    }

    /// The row of a node was read.
    pub(super) fn on_node(&self, node: &NodeSpec) {
        if node.labels.contains_key(FOLDER_LABEL) {
            self.in_folders.write().insert(replica_of(node.id));
        }
    }

    /// Whether any node has had a folder from which the control store can restart.
    pub(super) fn has_folders(&self) -> bool {
        !self.in_folders.read().is_empty()
    }

    pub(super) fn in_folders(&self) -> SortedSet<ReplicaId> {
        self.in_folders.read().clone()
    }

    /// Why the voters of the control store are not all in folders yet, or are too few. `None` if no living node has a folder.
    pub(super) fn misplacement(&self) -> Option<String> {
        let view = self.view();
        let in_folders = self.in_folders();
        let live: SortedSet<_> = view.nodes.iter().map(|info| replica_of(info.spec.id)).collect();
        let live_folders = live.intersection(&in_folders).count();
        if live_folders == 0 {
            return None;
        }
        let aim = voters_for(view.row.wanted as usize, live_folders);
        for voters in &view.row.voters {
            if let Some((_, address)) = voters.iter().find(|(voter, _)| !in_folders.contains(voter)) {
                return Some(format!("the replica of the control store at {address} is not in a folder yet"));
            }
            if voters.len() < aim {
                return Some(format!("only {} of {aim} replicas of the control store vote yet", voters.len()));
            }
        }
        None
    }

    fn view(&self) -> Arc<ClusterView> {
        self.view.read().clone()
    }

    /// Replaces the view. Returns whether it has changed.
    fn replace(&self, view: ClusterView) -> bool {
        let changed = *self.view() != view;
        if changed {
            *self.view.write() = Arc::new(view);
        }
        changed
    }

    fn gcs_addresses(&self) -> Vec<Vec<String>> {
        let mut shards = self.view().row.addresses();
        shards.resize_with(shards.len().max(self.initial_addresses.len()), Vec::new);
        for (known, initial) in shards.iter_mut().zip(&self.initial_addresses) {
            let missing: Vec<String> = initial.iter().filter(|address| !known.contains(address)).cloned().collect();
            known.extend(missing);
        }
        shards
    }

    pub(super) fn on_connected(&self, node: NodeSpec) {
        self.connected.write().insert(node.id, node);
    }

    pub(super) fn on_closed(&self, node: NodeId) {
        self.connected.write().remove(&node);
        self.reports.write().remove(&node);
    }

    /// The address of a connected node.
    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        self.connected.read().get(&node).map(|spec| spec.address.clone())
    }

    /// Capacity of a node's object store in bytes; 0 if the node is not connected.
    pub(super) fn object_store_bytes(&self, node: NodeId) -> u64 {
        self.connected.read().get(&node).map_or(0, |spec| spec.object_store_bytes)
    }

    /// The head node while it is alive, whether or not it is connected.
    pub(super) fn head(&self) -> Option<NodeId> {
        let connected_head = self.connected.read().values().find(|spec| spec.head).map(|spec| spec.id);
        if connected_head.is_some() {
            return connected_head;
        }
        self.view().nodes.iter().find(|info| info.spec.head).map(|info| info.spec.id)
    }
}

impl NodeShared {
    /// The current view.
    #[must_use]
    pub fn cluster_view(&self) -> Arc<ClusterView> {
        self.cluster.view()
    }

    /// The living nodes with a voting replica of the control store.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let view = self.cluster_view();
        view.nodes.iter().filter(|info| votes(&view.row, info)).map(|info| info.spec.id).collect()
    }

    /// Reports the state of this node's replicas to the other nodes, if that state has changed.
    pub(super) fn set_replica_reports(&self, own: Vec<ReplicaReport>) {
        // The report is sent under the lock, so that no node gets an old report after a newer one.
        let mut reports = self.cluster.reports.write();
        let former = reports.get(&self.spec.id).map(Vec::as_slice).unwrap_or_default();
        if former != own {
            self.router.to_all_nodes(&NodeToNode::Replicas(own.clone()));
            reports.insert(self.spec.id, own);
        }
    }

    /// Reports the state of this node's replicas to a node that has connected.
    pub(super) fn send_replica_reports(&self, node: NodeId) {
        if let Some(own) = self.cluster.reports.read().get(&self.spec.id) {
            self.router.to_node(node, &NodeToNode::Replicas(own.clone()));
        }
    }

    /// The healthy replicas of each shard. Every node stays connected to the nodes of the voters.
    pub(super) fn healthy_replicas(&self, view: &ClusterView) -> Vec<SortedSet<ReplicaId>> {
        let reachable: SortedSet<NodeId> = self.sessions.connected().into_iter().chain([self.spec.id]).collect();
        let reports = self.cluster.reports.read();
        let mut reports_by_replica = Vec::new();
        for node in view.nodes.iter().map(|info| info.spec.id).filter(|node| reachable.contains(node)) {
            let of_node = reports.get(&node).map(Vec::as_slice).unwrap_or_default();
            reports_by_replica.push((replica_of(node), of_node));
        }
        (0..view.row.voters.len()).map(|shard| healthy_replicas(shard, &reports_by_replica)).collect()
    }

    /// The state of the control store's replicas.
    pub(super) fn gcs_status(&self) -> GcsStatus {
        let view = self.cluster_view();
        view.gcs_status(&self.healthy_replicas(&view))
    }

    /// Addresses of each shard of the control store, including those from the start of the node.
    #[must_use]
    pub fn gcs_addresses(&self) -> Vec<Vec<String>> {
        self.cluster.gcs_addresses()
    }

    /// Replaces the view, and updates everything that depends on it.
    pub(super) fn set_cluster_view(&self, cluster_view: ClusterView) {
        let has_changed = self.cluster.replace(cluster_view);
        if !has_changed {
            return;
        }
        self.addresses.takeover(TakeoverEvent::NodesChanged);
        self.submissions.on_nodes_changed(self.voters().contains(&self.spec.id));
        if let Some(server) = self.replicas.server() {
            let shards = self.cluster_view().row.addresses().into_iter().enumerate();
            for (shard, addresses) in shards {
                server.set_known(shard, addresses);
            }
        }
        if let Some(kept) = self.replicas.kept() {
            let of_first_shard = self.gcs_addresses().into_iter().next().unwrap_or_default();
            if let Err(error) = kept.save_replicas(of_first_shard) {
                tracing::warn!(%error, "cannot save the addresses of the replicas; a restart may need `--join`");
            }
        }
        if let Err(error) = self.folder.publish(|| self.card_now()) {
            tracing::warn!(%error, "cannot update the node descriptor in the run directory");
        }
    }

    /// The current descriptor for processes on the same machine.
    #[must_use]
    pub fn card_now(&self) -> NodeCard {
        let cluster_view = self.cluster_view();
        let nodes = cluster_view.nodes.iter().map(|info| info.spec.address.clone()).collect();
        let head = cluster_view.nodes.iter().find(|info| info.spec.head).map(|info| info.spec.address.clone());
        NodeCard { nodes, head: head.unwrap_or_else(|| self.card.head.clone()), ..self.card.clone() }
    }
}
