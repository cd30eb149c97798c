//! The work that waits for resources, for metrics and for an autoscaler.

use actinic_actors_base::placement::PlacementStrategy;
use actinic_gcs::{spec::NodeSpec, NodeId, Quantity, ResourceSet};
use serde::{Deserialize, Serialize};

use crate::protocol::ClassSpec;

/// The free resources of one node, and what its processes wait for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeDemand {
    pub spec: NodeSpec,
    pub free: ResourceSet,
    pub is_draining: bool,
    /// Whether the node has a lease, a bundle, a driver or a submission.
    pub is_busy: bool,
    /// The numbers of missing leases, by class. They cover queued submissions, and tasks and actors that any suitable node could run.
    pub waiting: Vec<(ClassSpec, u32)>,
    pub groups: Vec<WaitingGroup>,
    /// Leases for placed demands that wait for a worker here. The owners have not been told of these leases yet.
    pub starting: Vec<(ClassSpec, u32)>,
}

/// A placement group that lacks bundles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingGroup {
    pub strategy: PlacementStrategy,
    pub missing: Vec<ResourceSet>,
    /// The nodes of its other bundles.
    pub placed: Vec<NodeId>,
}

impl NodeDemand {
    /// The total resources that the waiting leases and bundles need.
    #[must_use]
    pub fn total(&self) -> ResourceSet {
        let mut total = ResourceSet::new();
        let leases = self.waiting.iter().map(|(spec, count)| (&spec.demand, *count));
        let bundles = self.groups.iter().flat_map(|group| &group.missing).map(|bundle| (bundle, 1));
        for (demand, count) in leases.chain(bundles) {
            for (name, each) in demand.iter() {
                let needed = each.0.saturating_mul(count.into());
                let sum = total.of(name).0.saturating_add(needed);
                total.set(name, Quantity(sum));
            }
        }
        total
    }
}

/// Subtracts the starting leases from the waiting leases, since a starting lease already has its resources.
pub fn settle(nodes: &mut [NodeDemand]) {
    let mut starting = Vec::new();
    for node in nodes.iter_mut() {
        starting.append(&mut node.starting);
    }
    for (spec, mut left) in starting {
        for (waiting_spec, count) in nodes.iter_mut().flat_map(|node| &mut node.waiting) {
            if *waiting_spec != spec {
                continue;
            }
            let served = left.min(*count);
            *count -= served;
            left -= served;
        }
    }
    for node in nodes.iter_mut() {
        node.waiting.retain(|(_, count)| *count > 0);
    }
}
