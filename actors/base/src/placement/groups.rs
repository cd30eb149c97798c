//! Placement groups: creation, placement, leases, removal, and the loss of nodes.
//!
//! ```text
//!  create ──► waiting ──► placed ──► removing ──► removed
//!                ▲           │ a node leaves        ▲
//!                └───────────┘    (forced, or no leases: at once)
//! ```
//!
//! `plan` chooses the nodes, and `queue` the order in which groups are tried.
//!
//! Invariants: a group that was never placed reserves nothing; a placed group has all its bundles until a node leaves. Bundles on
//! the remaining nodes stay there and can still be leased from.

pub use actinic_gcs::spec::PlacementStrategy;
use actinic_gcs::{NodeId, PlacementGroupId, Quantity, ResourceSet};
use serde::{Deserialize, Serialize};

use super::{
    core::{Lease, Origin, PlacementCore},
    explain::{GroupError, GroupInfeasible, Refusal},
    node::{check_demand, Allocation, NodeResources},
    plan::size,
};
use crate::sorted::OrderBy;

/// A request for a placement group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRequest {
    pub id: PlacementGroupId,
    /// The resources of each bundle.
    pub bundles: Vec<ResourceSet>,
    /// How the bundles are distributed.
    pub strategy: PlacementStrategy,
    /// Whether to wait for further nodes if the present ones can never satisfy the request, instead of failing.
    pub wait_for_nodes: bool,
}

impl GroupRequest {
    /// Checks the request.
    ///
    /// # Errors
    /// Why it is invalid.
    pub fn check(&self) -> Result<(), GroupError> {
        let asked = self.bundles.len();
        let max = PlacementCore::BUNDLES_MAX;
        if asked == 0 {
            return Err(GroupError::NoBundles);
        }
        if asked > max {
            return Err(GroupError::TooManyBundles { asked, max });
        }
        for (index, bundle) in self.bundles.iter().enumerate() {
            bundle.check().map_err(|reason| GroupError::InvalidQuantity { bundle: index as u32, reason })?;
            if self.wait_for_nodes {
                // Without `wait_for_nodes` this check is skipped, because the attempt to place the group gives a better reason.
                check_demand(bundle).map_err(|reason| GroupError::Impossible { bundle: index as u32, reason })?;
            }
        }
        match self.bundles.iter().position(ResourceSet::is_empty) {
            Some(index) => Err(GroupError::EmptyBundle(index as u32)),
            None => Ok(()),
        }
    }
}

/// How badly a bundle suits a demand. Misfits are compared field by field.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Misfit {
    /// The number of the bundle's resources that the demand does not use.
    unused_kinds: usize,
    bundle_size: (Quantity, Quantity, u64),
}

/// How badly `bundle` suits `demand`. Work without a bundle index takes the bundle with the least misfit, since other work may fit only
/// into the remaining bundles.
pub fn misfit(bundle: &ResourceSet, demand: &ResourceSet) -> Misfit {
    if demand.is_empty() {
        return Misfit::default();
    }
    let unused_kinds = bundle.iter().filter(|(name, _)| demand.of(name).is_zero()).count();
    Misfit { unused_kinds, bundle_size: size(bundle) }
}

/// A change of a group, which the caller of the core must report.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlacementEffect {
    /// Every bundle is reserved, for the first time or again.
    Placed {
        group: PlacementGroupId,
        /// The node of each bundle.
        nodes: Vec<NodeId>,
    },
    /// A node has left. Its `bundles` must be placed again, and everything that used them has ended.
    BundlesLost { group: PlacementGroupId, bundles: Vec<u32> },
    /// The group was removed, and its resources are free.
    Removed { group: PlacementGroupId },
}

/// The node and pool of a bundle.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) node: NodeId,
    pub(super) epoch: u64,
    pub(super) reserved: Allocation,
    pub(super) pool: NodeResources,
    pub(super) leases: u32,
}

#[derive(Debug)]
pub(super) struct Bundle {
    pub(super) demand: ResourceSet,
    pub(super) place: Option<Place>,
}

impl Bundle {
    /// The node of the bundle, if the bundle is placed.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.place.as_ref().map(|place| place.node)
    }

    fn has_room_for(&self, demand: &ResourceSet) -> bool {
        self.place.as_ref().is_some_and(|place| place.pool.fits(demand))
    }
}

#[derive(Debug)]
pub(super) struct Group {
    /// The position in the queue. Older groups have smaller values.
    pub(super) age: u64,
    pub(super) strategy: PlacementStrategy,
    pub(super) bundles: Vec<Bundle>,
    /// How many later groups were placed while this one waited.
    pub(super) passes: u32,
    /// Why the present nodes can never satisfy the request.
    pub(super) infeasible: Option<GroupInfeasible>,
    pub(super) removing: bool,
}

impl Group {
    pub(super) fn is_placed(&self) -> bool {
        self.bundles.iter().all(|bundle| bundle.place.is_some())
    }

    fn best_fit(&self, demand: &ResourceSet) -> Option<u32> {
        let with_room = (0..).zip(&self.bundles).filter(|(_, bundle)| bundle.has_room_for(demand));
        let (index, _) = with_room.min_by_key(|(_, bundle)| misfit(&bundle.demand, demand))?;
        Some(index)
    }

    pub(super) fn leases(&self) -> u32 {
        self.bundles.iter().filter_map(|bundle| bundle.place.as_ref()).map(|place| place.leases).sum()
    }
}

impl PlacementCore {
    /// The maximum number of bundles in a group.
    pub const BUNDLES_MAX: usize = 1_024;

    /// Creates a group, and places it at once if it fits and does not overtake an overdue group. Otherwise the group waits; see
    /// [`explain`](Self::explain). Returns whether the group was placed.
    ///
    /// # Errors
    /// If the request is invalid, or the present nodes can never satisfy it and `wait_for_nodes` is not set. For that check, the
    /// planner treats the nodes as empty.
    pub fn create(&mut self, request: GroupRequest, effects: &mut Vec<PlacementEffect>) -> Result<bool, GroupError> {
        request.check()?;
        let GroupRequest { id, bundles, strategy, wait_for_nodes } = request;
        if self.groups.contains_key(&id) {
            return Err(GroupError::AlreadyExists(id));
        }
        let demands: Vec<_> = bundles.iter().collect();
        let infeasible = self.judge(strategy, &demands).err();
        if !wait_for_nodes && let Some(reason) = &infeasible {
            return Err(GroupError::Infeasible(reason.clone()));
        }
        self.retry(effects);
        let age = self.next_epoch();
        let bundles = bundles.into_iter().map(|demand| Bundle { demand, place: None }).collect();
        let group = Group { age, strategy, bundles, passes: 0, infeasible, removing: false };
        self.groups.insert(id, group);
        self.waiting.insert(age, id);
        Ok(self.try_newest(id, effects))
    }

    /// Allocates `demand` from a bundle of a group. If `bundle` is `None`, takes the best-fitting bundle that has room.
    ///
    /// # Errors
    /// If the group or bundle does not exist, is not placed, is being removed, or has too few free resources.
    pub fn allocate_in_group(
        &mut self,
        id: PlacementGroupId,
        bundle: Option<u32>,
        demand: &ResourceSet,
    ) -> Result<Lease, Refusal> {
        let group = self.groups.get_mut(&id).ok_or(Refusal::UnknownGroup(id))?;
        if group.removing {
            return Err(Refusal::Removing(id));
        }
        let bundle_count = group.bundles.len() as u32;
        let chosen = bundle.or_else(|| group.best_fit(demand));
        let candidates = match chosen {
            Some(index) if index >= bundle_count => {
                return Err(Refusal::UnknownBundle { group: id, bundle: index, bundles: bundle_count });
            }
            Some(index) => index..index + 1,
            // No bundle has room. The loop tries each one, to find the reason.
            None => 0..bundle_count,
        };
        let mut refusal = None;
        for index in candidates {
            let Some(place) = &mut group.bundles[index as usize].place else {
                refusal = Some(Refusal::NotPlaced(id));
                continue;
            };
            match place.pool.try_allocate(demand) {
                Ok(allocation) => {
                    place.leases += 1;
                    let origin = Origin::Bundle { group: id, bundle: index, epoch: place.epoch };
                    return Ok(Lease { node: place.node, origin, allocation });
                }
                // Keeps the earlier reason: it may be temporary, and a temporary reason is more useful than a permanent one.
                Err(Refusal::Infeasible(_)) if refusal.is_some() => {}
                Err(reason) => refusal = Some(reason),
            }
        }
        // A group has at least one bundle, so the loop has set `refusal`.
        Err(refusal.unwrap_or(Refusal::NotPlaced(id)))
    }

    /// Removes a group. Without `force`, the removal waits for the tasks that use the group's resources. With `force`, the resources are
    /// freed at once, not when their leases are released, and the caller must end the tasks. Returns whether the group existed.
    pub fn remove_group(&mut self, id: PlacementGroupId, force: bool, effects: &mut Vec<PlacementEffect>) -> bool {
        let Some(group) = self.groups.get_mut(&id) else {
            return false;
        };
        group.removing = true;
        self.waiting.remove(&group.age);
        self.overdue.remove(&group.age);
        for bundle in &mut group.bundles {
            if let Some(place) = bundle.place.take_if(|place| force || place.leases == 0) {
                let node = self.nodes.get_mut(&place.node).expect("invariant: a bundle's node is present");
                node.resources.release(place.reserved);
                self.retry_due = true;
            }
        }
        self.finish_removal_if_idle(id, effects);
        true
    }

    /// The largest free quantity of each resource in `bundle`, or in any bundle of the group if `bundle` is `None`. A larger demand must
    /// wait. Returns `None` if the group does not exist or is being removed.
    #[must_use]
    pub fn free_in_group(&self, id: PlacementGroupId, bundle: Option<u32>) -> Option<ResourceSet> {
        let group = self.groups.get(&id)?;
        if group.removing {
            return None;
        }
        let mut free = ResourceSet::new();
        for (index, Bundle { place, .. }) in group.bundles.iter().enumerate() {
            let is_asked_for = bundle.is_none_or(|asked| asked as usize == index);
            if is_asked_for && let Some(place) = place {
                free.max_with(place.pool.free());
            }
        }
        Some(free)
    }

    /// The total resources of each bundle.
    pub fn bundles(&self, id: PlacementGroupId) -> impl Iterator<Item = &ResourceSet> {
        let bundles: &[Bundle] = match self.groups.get(&id) {
            Some(group) => &group.bundles,
            None => &[],
        };
        bundles.iter().map(|bundle| &bundle.demand)
    }

    /// The node of each bundle. `None` for bundles that wait.
    #[must_use]
    pub fn group_nodes(&self, id: PlacementGroupId) -> Option<Vec<Option<NodeId>>> {
        let group = self.groups.get(&id)?;
        Some(group.bundles.iter().map(Bundle::node).collect())
    }

    pub(super) fn release_in_group(
        &mut self,
        id: PlacementGroupId,
        index: u32,
        epoch: u64,
        allocation: Allocation,
        effects: &mut Vec<PlacementEffect>,
    ) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let Some(bundle) = group.bundles.get_mut(index as usize) else {
            return;
        };
        let Some(place) = &mut bundle.place else { return };
        if place.epoch != epoch {
            return;
        }
        place.pool.release(allocation);
        place.leases -= 1;
        let is_done = group.removing && place.leases == 0;
        if is_done && let Some(place) = bundle.place.take() {
            let node = self.nodes.get_mut(&place.node).expect("invariant: a bundle's node is present");
            node.resources.release(place.reserved);
            self.retry_due = true;
            self.finish_removal_if_idle(id, effects);
        }
    }

    /// Takes the bundles off a node that has left. Their groups wait to be placed again, unless they are being removed.
    pub(super) fn lose_bundles(&mut self, node: NodeId, effects: &mut Vec<PlacementEffect>) {
        let mut being_removed = Vec::new();
        for (id, group) in &mut self.groups {
            let mut lost = Vec::new();
            for (index, bundle) in group.bundles.iter_mut().enumerate() {
                if bundle.node() == Some(node) {
                    bundle.place = None;
                    lost.push(index as u32);
                }
            }
            if group.removing {
                being_removed.push(*id);
            } else if !lost.is_empty() {
                self.waiting.insert(group.age, *id);
                effects.push(PlacementEffect::BundlesLost { group: *id, bundles: lost });
            }
        }
        for id in being_removed {
            self.finish_removal_if_idle(id, effects);
        }
    }

    fn finish_removal_if_idle(&mut self, id: PlacementGroupId, effects: &mut Vec<PlacementEffect>) {
        let Some(group) = self.groups.get(&id) else { return };
        if group.removing && group.bundles.iter().all(|bundle| bundle.place.is_none()) {
            self.groups.remove(&id);
            effects.push(PlacementEffect::Removed { group: id });
        }
    }

    pub(super) fn sanity_check_groups(&self) {
        for (id, group) in &self.groups {
            let waits = self.waiting.get(&group.age) == Some(id);
            assert_eq!(
                waits,
                !group.removing && !group.is_placed(),
                "a group waits if and only if a bundle is not placed"
            );
            for bundle in &group.bundles {
                let Some(place) = &bundle.place else { continue };
                assert!(self.nodes.contains_key(&place.node), "a bundle is on a present node");
                assert_eq!(&bundle.demand, place.pool.total());
                let idle = place.pool.free() == place.pool.total();
                assert!(idle || place.leases > 0, "the allocated resources of a bundle are leased");
                place.pool.sanity_check();
            }
            let nodes: Vec<_> = group.bundles.iter().filter_map(Bundle::node).collect();
            let mut distinct = nodes.clone();
            distinct.order();
            distinct.dedup();
            match group.strategy {
                PlacementStrategy::StrictPack => assert!(distinct.len() <= 1),
                PlacementStrategy::StrictSpread => assert_eq!(distinct.len(), nodes.len()),
                PlacementStrategy::Pack | PlacementStrategy::Spread => {}
            }
        }
        assert!(self.waiting.values().all(|id| self.groups.contains_key(id)));
        assert!(
            self.overdue.iter().all(|age| self.waiting.contains_key(age)),
            "a group is overdue only while it waits"
        );
        for (id, node) in &self.nodes {
            let mut free_and_reserved = node.resources.free().clone();
            let places =
                self.groups.values().flat_map(|group| &group.bundles).filter_map(|bundle| bundle.place.as_ref());
            for place in places.filter(|place| place.node == *id) {
                free_and_reserved.add(place.reserved.demand());
            }
            assert!(node.resources.total().covers(&free_and_reserved), "free and reserved are within the total");
        }
    }
}
