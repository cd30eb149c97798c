//! The other nodes: their connections, resources and failed worker starts.

use actinic_actors_base::{
    placement::blocks_gpus,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{JobId, Millis, NodeId, ResourceSet};

use super::LOST_MS_MAX;

/// Time for which another node is avoided after it reported failed starts for a job.
const UNFIT_PEER_MS: u64 = 30_000;

#[derive(Default)]
pub(super) struct Peers {
    /// Connected nodes and their total resources.
    connected: SortedMap<NodeId, ResourceSet>,
    /// Nodes on the same machine. Their objects are read through shared mappings.
    neighbours: SortedSet<NodeId>,
    /// Nodes that may connect soon, with the time of the disconnection. A node that has never been connected has the time of the first
    /// demand for it. Such a demand is possible because a node registers in the control store before it connects to other nodes.
    lost: SortedMap<NodeId, Millis>,
    /// Nodes that were declared dead.
    dead: SortedSet<NodeId>,
    /// Nodes that are drained, possibly including this one.
    draining: SortedSet<NodeId>,
    /// The jobs whose workers fail to start on another node, with the time of the notice.
    start_failures: SortedMap<(NodeId, JobId), Millis>,
    /// Moving average in bytes per second at which inputs arrive; 0 if unknown.
    bandwidth: u64,
}

impl Peers {
    pub(super) fn on_connected(&mut self, node: NodeId, total: ResourceSet) {
        self.connected.insert(node, total);
        self.lost.remove(&node);
    }

    /// A node disconnected. It may connect again, unless it was declared dead.
    pub(super) fn on_died(&mut self, now: Millis, node: NodeId) {
        let was_connected = self.connected.remove(&node).is_some();
        if was_connected && !self.dead.contains(&node) {
            self.lost.insert(node, now);
        }
        self.neighbours.remove(&node);
    }

    /// Sets the complete list of nodes that were declared dead. These nodes never connect again.
    pub(super) fn on_declared_dead(&mut self, dead: SortedSet<NodeId>) {
        self.lost.retain(|node, _| !dead.contains(node));
        self.draining.retain(|node| !dead.contains(node));
        self.dead = dead;
    }

    /// A demand is bound to a node.
    pub(super) fn on_bound(&mut self, now: Millis, node: NodeId) {
        if !self.connected.contains_key(&node) && !self.dead.contains(&node) {
            self.lost.entry(node).or_insert(now);
        }
    }

    /// Whether no node is connected.
    pub(super) fn is_empty(&self) -> bool {
        self.connected.is_empty()
    }

    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.connected.contains_key(&node)
    }

    /// The total resources of a connected node.
    pub(super) fn resources(&self, node: NodeId) -> Option<&ResourceSet> {
        self.connected.get(&node)
    }

    /// Sets whether objects of a node can be read through shared mappings.
    pub(super) fn set_neighbour(&mut self, node: NodeId, is_neighbour: bool) {
        if is_neighbour {
            self.neighbours.insert(node);
        } else {
            self.neighbours.remove(&node);
        }
    }

    pub(super) fn is_neighbour(&self, node: NodeId) -> bool {
        self.neighbours.contains(&node)
    }

    /// The time until which a node without a connection may connect.
    pub(super) fn lost_until(&self, node: NodeId) -> Option<Millis> {
        self.lost.get(&node).map(|since| since.after(LOST_MS_MAX))
    }

    /// Workers of a job fail to start on a node.
    pub(super) fn on_start_failure(&mut self, now: Millis, node: NodeId, job: JobId) {
        self.start_failures.insert((node, job), now);
    }

    pub(super) fn can_start(&self, node: NodeId, job: JobId) -> bool {
        !self.start_failures.contains_key(&(node, job)) && !self.is_draining(node)
    }

    pub(super) fn set_draining(&mut self, node: NodeId, is_draining: bool) {
        if is_draining {
            self.draining.insert(node);
        } else {
            self.draining.remove(&node);
        }
    }

    pub(super) fn is_draining(&self, node: NodeId) -> bool {
        self.draining.contains(&node)
    }

    /// Whether any connected node is large enough for a demand, and is not drained.
    pub(super) fn has_room_for(&self, demand: &ResourceSet) -> bool {
        self.connected.iter().any(|(node, total)| total.covers(demand) && !self.is_draining(*node))
    }

    /// As [`Peers::has_room_for`], among the nodes without GPUs.
    pub(super) fn has_room_beside_gpus(&self, demand: &ResourceSet) -> bool {
        self.connected
            .iter()
            .any(|(node, total)| total.covers(demand) && !blocks_gpus(total, demand) && !self.is_draining(*node))
    }

    /// Forgets nodes that were lost long ago, and old start failures.
    pub(super) fn forget_late(&mut self, now: Millis) {
        self.lost.retain(|_, since| now < since.after(2 * LOST_MS_MAX));
        self.start_failures.retain(|_, since| now < since.after(UNFIT_PEER_MS));
    }

    /// Input objects of `bytes` arrived in `took_us` microseconds.
    pub(super) fn on_transfer(&mut self, bytes: u64, took_us: u64) {
        let measured = bytes.saturating_mul(1_000_000) / took_us.max(1);
        // A new measurement has a weight of one eighth.
        let average = if self.bandwidth == 0 { measured } else { (self.bandwidth / 8 * 7) + measured / 8 };
        self.bandwidth = average.max(1);
    }

    /// Bytes per second at which inputs arrive; 0 if unknown.
    pub(super) fn bandwidth(&self) -> u64 {
        self.bandwidth
    }
}
