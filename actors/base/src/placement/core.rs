//! The placement core: nodes, and allocations on them.
//!
//! | concern | methods |
//! |---|---|
//! | nodes | `add_node`, `remove_node` |
//! | leases | `try_allocate`, `allocate_on`, `allocate_in_group`, `release` |
//! | placement groups | `create`, `remove_group`, `retry` |
//! | queries | `node`, `can_ever_fit`, `explain`, `group_nodes` |
//!
//! Invariants: each resource of a node is either free, leased, or reserved by a bundle. Releasing a lease on an ended node or bundle
//! frees nothing, even if a new node or bundle has the same id.

use actinic_gcs::{NodeId, PlacementGroupId, Quantity, ResourceSet};

use super::{
    explain::{Infeasible, Refusal},
    groups::{Group, PlacementEffect},
    node::{Allocation, DeviceShare, NodeResources},
    plan::Nodes,
};
use crate::sorted::{SortedMap, SortedSet};

/// One membership of a node. A node that joins again gets a new `epoch`.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) epoch: u64,
    pub(super) resources: NodeResources,
}

/// The pool to which a lease returns its resources.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Node { epoch: u64 },
    Bundle { group: PlacementGroupId, bundle: u32, epoch: u64 },
}

/// The resources of one task or actor. Return them with [`PlacementCore::release`].
#[derive(Debug, PartialEq, Eq)]
#[must_use = "resources stay allocated until they are released"]
pub struct Lease {
    pub(super) node: NodeId,
    pub(super) origin: Origin,
    pub(super) allocation: Allocation,
}

impl Lease {
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The placement group and bundle, if the lease belongs to one.
    #[must_use]
    pub fn bundle(&self) -> Option<(PlacementGroupId, u32)> {
        match self.origin {
            Origin::Node { .. } => None,
            Origin::Bundle { group, bundle, .. } => Some((group, bundle)),
        }
    }

    #[must_use]
    pub fn demand(&self) -> &ResourceSet {
        self.allocation.demand()
    }

    /// The leased devices of `resource`.
    #[must_use]
    pub fn devices(&self, resource: &str) -> &[DeviceShare] {
        self.allocation.devices(resource)
    }
}

/// Nodes with their allocations, and placement groups.
///
/// ```
/// # use actinic_gcs::{resources::CPU, NodeId, ResourceSet};
/// # use actinic_actors_base::placement::{NodeResources, PlacementCore};
/// let mut core = PlacementCore::new();
/// let mut effects = Vec::new();
/// core.add_node(NodeId(1), NodeResources::new(ResourceSet::new().with(CPU, 2.0)), &mut effects);
/// let lease = core.try_allocate(&ResourceSet::new().with(CPU, 1.5))?;
/// assert_eq!(core.node(lease.node()).map(|node| node.free().of(CPU).units()), Some(0.5));
/// core.release(lease, &mut effects);
/// let never = core.can_ever_fit(&ResourceSet::new().with(CPU, 3.0)).unwrap_err();
/// assert_eq!(never.to_string(), "3 CPU are requested, but no node or bundle has more than 2; request less, or declare more");
/// # Ok::<_, actinic_actors_base::placement::Refusal>(())
/// ```
#[derive(Debug, Default)]
pub struct PlacementCore {
    pub(super) nodes: Nodes,
    pub(super) groups: SortedMap<PlacementGroupId, Group>,
    /// Groups with bundles to place, by age.
    pub(super) waiting: SortedMap<u64, PlacementGroupId>,
    /// The ages of the *overdue* groups: waiting groups that later groups must not overtake.
    pub(super) overdue: SortedSet<u64>,
    /// Whether resources were freed since the last retry.
    pub(super) retry_due: bool,
    epoch: u64,
}

impl PlacementCore {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a node. An existing node with the same id is removed first. Call [`retry`](Self::retry) afterwards, since waiting groups
    /// may now fit.
    pub fn add_node(&mut self, node: NodeId, resources: NodeResources, effects: &mut Vec<PlacementEffect>) {
        self.remove_node(node, effects);
        let epoch = self.next_epoch();
        self.nodes.insert(node, Node { epoch, resources });
        self.judge_waiting();
    }

    /// Removes a node. Its bundles must be placed again, and releasing its leases frees nothing. Returns whether the node existed.
    pub fn remove_node(&mut self, node: NodeId, effects: &mut Vec<PlacementEffect>) -> bool {
        let removed = self.nodes.remove(&node);
        if removed.is_none() {
            return false;
        }
        self.lose_bundles(node, effects);
        self.judge_waiting();
        true
    }

    /// The resources of a node. Bundles count as allocated.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeResources> {
        self.nodes.get(&node).map(|member| &member.resources)
    }

    /// All nodes, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeResources)> {
        self.nodes.iter().map(|(id, node)| (*id, &node.resources))
    }

    /// Allocates `demand` on the first node, ordered by id, that has enough free resources.
    ///
    /// # Errors
    /// The missing resource on the node that comes closest, or why no node can ever satisfy the demand.
    pub fn try_allocate(&mut self, demand: &ResourceSet) -> Result<Lease, Refusal> {
        for (id, node) in &mut self.nodes {
            if let Ok(allocation) = node.resources.try_allocate(demand) {
                return Ok(Lease { node: *id, origin: Origin::Node { epoch: node.epoch }, allocation });
            }
        }
        Err(self.refusal(demand))
    }

    /// Allocates `demand` on `node`, outside of groups.
    ///
    /// # Errors
    /// If the node does not exist, or has too few resources, now or in total.
    pub fn allocate_on(&mut self, node: NodeId, demand: &ResourceSet) -> Result<Lease, Refusal> {
        let member = self.nodes.get_mut(&node).ok_or(Refusal::UnknownNode(node))?;
        let allocation = member.resources.try_allocate(demand)?;
        Ok(Lease { node, origin: Origin::Node { epoch: member.epoch }, allocation })
    }

    /// Releases a lease. If its node or bundle has ended, nothing is freed. Waiting groups are tried only at the next
    /// [`retry`](Self::retry), so a batch of releases costs one retry.
    pub fn release(&mut self, lease: Lease, effects: &mut Vec<PlacementEffect>) {
        match lease.origin {
            Origin::Node { epoch } => {
                if let Some(node) = self.nodes.get_mut(&lease.node)
                    && node.epoch == epoch
                {
                    node.resources.release(lease.allocation);
                    self.retry_due = true;
                }
            }
            Origin::Bundle { group, bundle, epoch } => {
                self.release_in_group(group, bundle, epoch, lease.allocation, effects);
            }
        }
    }

    /// Takes back a lease that was never used. No retry becomes due, since the resources are as they were before the lease.
    pub fn undo(&mut self, lease: Lease) {
        let retry_due = self.retry_due;
        self.release(lease, &mut Vec::new());
        self.retry_due = retry_due;
    }

    /// Checks whether any present node could satisfy `demand` if that node had no allocations.
    ///
    /// # Errors
    /// The reason why no node could.
    pub fn can_ever_fit(&self, demand: &ResourceSet) -> Result<(), Infeasible> {
        if self.nodes.is_empty() {
            return Err(Infeasible::NoNodes);
        }
        for node in self.nodes.values() {
            match node.resources.can_ever_fit(demand) {
                Ok(()) => return Ok(()),
                Err(Infeasible::Total { .. }) => {}
                Err(other) => return Err(other),
            }
        }
        // No node has all resources. The clearest reason is a resource that no node has enough of.
        for (name, asked) in demand.iter() {
            let mut alone = ResourceSet::new();
            alone.set(name, asked);
            if let Some(total) = self.largest_total_below(&alone) {
                return Err(Infeasible::Total { resource: name.to_owned(), asked, total });
            }
        }
        Err(Infeasible::Together { demand: demand.clone() })
    }

    /// The largest total that any node has of the single resource in `demand`. `None` unless every node has too little of it.
    fn largest_total_below(&self, demand: &ResourceSet) -> Option<Quantity> {
        let mut largest = Quantity::default();
        for node in self.nodes.values() {
            let Err(Infeasible::Total { total, .. }) = node.resources.can_ever_fit(demand) else { return None };
            largest = largest.max(total);
        }
        Some(largest)
    }

    /// Why no node has enough free resources for `demand`.
    pub(super) fn refusal(&self, demand: &ResourceSet) -> Refusal {
        if let Err(never) = self.can_ever_fit(demand) {
            return Refusal::Infeasible(never);
        }
        // The node with the smallest shortfall gives the reason.
        let busy = self.nodes.values().filter_map(|node| match node.resources.refusal(demand) {
            Refusal::Busy { resource, asked, free } => {
                let shortfall = asked.0.saturating_sub(free.0);
                Some((shortfall, resource, asked, free))
            }
            _ => None,
        });
        let (_shortfall, resource, asked, free) =
            busy.min().expect("invariant: a node that can hold it is busy if it is refused");
        Refusal::Busy { resource, asked, free }
    }

    pub(super) fn next_epoch(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch
    }

    /// Checks every invariant that depends only on this core.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        for node in self.nodes.values() {
            node.resources.sanity_check();
        }
        self.sanity_check_groups();
    }
}
