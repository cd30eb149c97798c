//! A cluster as the autoscaler meets it: work runs on the first nodes that fit, and a drained node ends after its work.

use std::collections::BTreeMap;

use actinic_actors::{
    autoscaler::{ClusterDemand, Instance},
    placement::{plan_bundles, NodeResources, PlacementStrategy},
    protocol::ClassSpec,
    sorted::SortedMap,
    state::demand::{NodeDemand, WaitingGroup},
};
use actinic_gcs::{resources::GPU, spec::NodeSpec, Millis, NodeId, ResourceSet};

use crate::rng::Rng;

#[derive(Debug)]
pub(super) enum ModelWork {
    Task(ClassSpec),
    Group(PlacementStrategy, Vec<ResourceSet>),
}

#[derive(Debug)]
pub(super) struct ModelNode {
    pub(super) instance: Option<Instance>,
    /// Set during a drain: the time from which the node can end.
    pub(super) drain_ends: Option<Millis>,
    /// The last request of the autoscaler, even if it was lost.
    pub(super) is_meant_to_end: bool,
    spec: NodeSpec,
    /// The running tasks and bundles with their ends, in the order of their allocation.
    running: Vec<(ResourceSet, Millis)>,
    pool: NodeResources,
}

#[derive(Debug, Default)]
pub(super) struct ModelCluster {
    /// With the time that each takes.
    pub(super) waiting: Vec<(ModelWork, u64)>,
    /// Tasks that wait for ever.
    pub(super) impossible: Vec<ClassSpec>,
    nodes: SortedMap<NodeId, ModelNode>,
    joins: u128,
}

impl ModelCluster {
    pub(super) fn add_node(
        &mut self,
        instance: Option<Instance>,
        resources: ResourceSet,
        mut labels: BTreeMap<String, String>,
    ) {
        self.joins += 1;
        let id = NodeId(self.joins << 96);
        labels
            .extend(instance.iter().flat_map(Instance::labels).map(|(key, value)| (key.to_owned(), value.to_owned())));
        labels.insert("host".to_owned(), id.short());
        let pool = NodeResources::new(resources.clone());
        let spec = NodeSpec {
            id,
            address: id.short(),
            hostname: id.short(),
            head: instance.is_none(),
            resources,
            labels,
            object_store_bytes: 0,
            shared_memory: None,
        };
        self.nodes.insert(
            id,
            ModelNode { instance, drain_ends: None, is_meant_to_end: false, spec, running: Vec::new(), pool },
        );
    }

    /// Ends any node but the head, with its work.
    pub(super) fn lose_node(&mut self, rng: &mut Rng) {
        let at = 1 + rng.below(self.nodes.len() as u64) as usize;
        if let Some(id) = self.nodes.keys().nth(at).copied() {
            self.nodes.remove(&id);
        }
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut ModelNode {
        self.nodes.get_mut(&id).expect("invariant: the caller has found the node")
    }

    /// A new autoscaler knows only the requests that have arrived.
    pub(super) fn forget_requests(&mut self) {
        for node in self.nodes.values_mut() {
            node.is_meant_to_end = node.drain_ends.is_some();
        }
    }

    pub(super) fn has_node(&self, id: NodeId) -> bool {
        self.nodes.contains_key(&id)
    }

    pub(super) fn has_node_of(&self, instance: &Instance) -> bool {
        self.nodes.values().any(|node| node.instance.as_ref() == Some(instance))
    }

    pub(super) fn is_busy(&self, id: NodeId) -> bool {
        !self.nodes[&id].running.is_empty()
    }

    /// The nodes of a kind that the autoscaler has not requested to end.
    pub(super) fn staying(&self, kind: &str) -> usize {
        let nodes = self.nodes.values().filter(|node| !node.is_meant_to_end);
        nodes.filter(|node| node.instance.as_ref().is_some_and(|instance| instance.kind == kind)).count()
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.nodes.values().all(|node| node.running.is_empty() && node.drain_ends.is_none())
    }

    pub(super) fn step(&mut self, now: Millis) {
        for node in self.nodes.values_mut().filter(|node| node.running.iter().any(|(_, end)| *end <= now)) {
            // A plan gives no allocations to release, so the pool is built anew. What no longer fits ends early.
            node.pool = node.pool.emptied();
            node.running.retain(|(demand, end)| *end > now && node.pool.try_allocate(demand).is_ok());
        }
        self.nodes.retain(|_, node| !node.running.is_empty() || node.drain_ends.is_none_or(|end| now < end));
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|(work, duration_ms)| self.place(work, now.after(*duration_ms)).is_none());
        self.waiting = waiting;
    }

    fn place(&mut self, work: &ModelWork, end: Millis) -> Option<()> {
        let mut open = self.nodes.values_mut().filter(|node| node.drain_ends.is_none());
        match work {
            ModelWork::Task(class) => {
                let node = open.find(|node| node.pool.fits(&class.demand) && class.admits(&node.spec.labels))?;
                let _held = node.pool.try_allocate(&class.demand).ok()?;
                node.running.push((class.demand.clone(), end));
            }
            ModelWork::Group(strategy, bundles) => {
                let mut pools = open.map(|node| (node.spec.id, node.pool.clone())).collect();
                let numbered: Vec<_> = bundles.iter().enumerate().collect();
                for (bundle, id) in plan_bundles(&mut pools, *strategy, &numbered, &[])? {
                    self.node(id).running.push((bundles[bundle].clone(), end));
                    self.node(id).pool = pools[&id].clone();
                }
            }
        }
        Some(())
    }

    /// All demand waits on the head.
    pub(super) fn answer(&self) -> ClusterDemand {
        let mut nodes: Vec<NodeDemand> = self.nodes.values().map(ModelNode::demand).collect();
        nodes[0].waiting.extend(self.impossible.iter().map(|class| (class.clone(), 1)));
        for (work, _) in &self.waiting {
            match work {
                ModelWork::Task(class) => nodes[0].waiting.push((class.clone(), 1)),
                ModelWork::Group(strategy, bundles) => {
                    nodes[0].groups.push(WaitingGroup {
                        strategy: *strategy,
                        missing: bundles.clone(),
                        placed: Vec::new(),
                    });
                }
            }
        }
        let voters = nodes.iter().take(3).map(|node| (node.spec.address.clone(), true)).collect();
        ClusterDemand { nodes, is_complete: true, voters }
    }
}

impl ModelNode {
    fn demand(&self) -> NodeDemand {
        let mut free = self.pool.free().clone();
        free.set(GPU, self.pool.largest_free(GPU).unwrap_or_default());
        NodeDemand {
            spec: self.spec.clone(),
            free,
            is_draining: self.drain_ends.is_some(),
            is_busy: !self.running.is_empty(),
            waiting: Vec::new(),
            groups: Vec::new(),
            starting: Vec::new(),
        }
    }
}
