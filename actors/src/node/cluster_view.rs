//! A node's copy of the list of nodes and of the control store's replicas. It is replaced as a whole.

use std::{collections::BTreeMap, sync::Arc};

use actinic_gcs::{
    spec::{NodeInfo, NodeSpec},
    NodeId,
};
use parking_lot::RwLock;

use super::{
    gcs_membership::GcsMembers,
    takeover::TakeoverEvent,
    topology::{Topology, MESH_NODES_MAX},
    NodeShared,
};
use crate::protocol::{run_dir::NodeCard, GcsStatus};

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
    pub(super) fn gcs_status(&self) -> GcsStatus {
        let voting: Vec<_> = self.nodes.iter().filter(|info| votes(&self.row, info)).collect();
        let node_of = |address: &String| voting.iter().copied().find(|info| info.spec.address == *address);
        let shards: Vec<Vec<(String, bool)>> = self
            .row
            .addresses()
            .into_iter()
            .map(|addresses| {
                addresses.into_iter().map(|address| (address.clone(), node_of(&address).is_some())).collect()
            })
            .collect();
        let survives = |lost: &dyn Fn(&NodeInfo) -> bool| {
            self.row.voters.iter().all(|voters| {
                let left = voters.values().filter_map(node_of).filter(|info| !lost(info)).count();
                left > voters.len() / 2
            })
        };
        let known = !self.row.voters.is_empty();
        GcsStatus {
            wanted: self.row.wanted,
            shards,
            survives_a_node: known && self.nodes.iter().all(|one| survives(&|info| info.spec.id == one.spec.id)),
            survives_a_machine: known
                && self.nodes.iter().all(|one| survives(&|info| info.spec.hostname == one.spec.hostname)),
        }
    }
}

/// Whether a node has a voting replica of the control store.
fn votes(row: &GcsMembers, node: &NodeInfo) -> bool {
    row.voters.iter().flat_map(|voters| voters.values()).any(|address| *address == node.spec.address)
}

/// What this node knows of the others.
pub(super) struct ClusterState {
    view: RwLock<Arc<ClusterView>>,
    /// The nodes to which this one is connected.
    connected: RwLock<BTreeMap<NodeId, NodeSpec>>,
    /// Addresses of the control store's shards when the node started.
    given: Vec<Vec<String>>,
}

impl ClusterState {
    /// `given` are addresses of the control store's shards.
    pub(super) fn new(given: Vec<Vec<String>>) -> Self {
        Self { view: RwLock::default(), connected: RwLock::default(), given }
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
        shards.resize_with(shards.len().max(self.given.len()), Vec::new);
        for (known, given) in shards.iter_mut().zip(&self.given) {
            known.extend(given.iter().filter(|address| !known.contains(address)).cloned().collect::<Vec<_>>());
        }
        shards
    }

    pub(super) fn on_connected(&self, node: NodeSpec) {
        self.connected.write().insert(node.id, node);
    }

    pub(super) fn on_closed(&self, node: NodeId) {
        self.connected.write().remove(&node);
    }

    /// The address of a connected node.
    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        self.connected.read().get(&node).map(|spec| spec.address.clone())
    }

    /// Capacity of a node's object store in bytes; 0 if the node is not connected.
    pub(super) fn object_store_bytes(&self, node: NodeId) -> u64 {
        self.connected.read().get(&node).map_or(0, |spec| spec.object_store_bytes)
    }

    /// The head, whether or not it is connected, while it is alive.
    pub(super) fn head(&self) -> Option<NodeId> {
        let connected = self.connected.read().values().find(|spec| spec.head).map(|spec| spec.id);
        connected.or_else(|| self.view().nodes.iter().find(|info| info.spec.head).map(|info| info.spec.id))
    }
}

impl NodeShared {
    /// The current view.
    #[must_use]
    pub fn cluster_view(&self) -> Arc<ClusterView> {
        self.cluster.view()
    }

    /// Addresses of each shard of the control store, including those from the start of the node.
    #[must_use]
    pub fn gcs_addresses(&self) -> Vec<Vec<String>> {
        self.cluster.gcs_addresses()
    }

    /// Replaces the view, and updates everything that depends on it.
    pub(super) fn set_cluster_view(&self, cluster_view: ClusterView) {
        if !self.cluster.replace(cluster_view) {
            return;
        }
        self.addresses.takeover(TakeoverEvent::NodesChanged);
        if let Some(server) = self.replicas.server() {
            let shards = self.gcs_addresses().into_iter().enumerate();
            shards.for_each(|(shard, addresses)| server.set_known(shard, addresses));
        }
        if let Some(Err(error)) = self.replicas.kept().map(|kept| kept.save_replicas(self.gcs_addresses().concat())) {
            tracing::warn!(%error, "cannot save the addresses of the replicas; a restart may need `--join`");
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
