//! Chooses the bundle for a demand without a bundle index: among the bundles with room, the one with the least [`misfit`].
//!
//! All nodes with a suitable bundle get the demand. A task runs on any of them, but an actor keeps its bundle for life. So a node
//! leaves an actor to the nodes with better bundles, until each of these nodes has listed the actor as unserved in its load report.
//! A node that is starting a worker cannot tell yet whether it has room, and lists [`undecided`] instead. A node that lists neither
//! for [`LOST_MS_MAX`] counts as full, since it may be lost.

use actinic_actors_base::{
    placement::{misfit, Lease, Misfit},
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ClassId, ProcessId};
use actinic_gcs::{Millis, NodeId, PlacementGroupId, ResourceSet};

use super::{
    bundles::group_of, demands::Demands, ClassDemand, DemandKey, LocalSchedulerCore, LOCALITY_MS, LOST_MS_MAX,
};

/// The actors without a bundle index that wait or start on this node.
#[derive(Default)]
pub(super) struct BundleChoices {
    /// The other nodes that have no room for an actor.
    full: SortedSet<(DemandKey, NodeId)>,
    /// Actors with a new lease, and the time at which the lease got its worker. If another node was faster, the lease is returned at once.
    starting: SortedMap<(PlacementGroupId, DemandKey), Option<Millis>>,
    /// The time at which each other node last listed [`undecided`].
    undecided_at: SortedMap<NodeId, Millis>,
}

/// The entry that a node lists among its unserved demands while it starts actors without a bundle index. The entry names no real demand.
fn undecided(node: NodeId) -> (ProcessId, ClassId) {
    (ProcessId::manager(node), ClassId(u32::MAX))
}

/// Whether the new lease of an actor may still be returned. `granted_at` is the time at which the lease got its worker.
fn may_return(now: Millis, granted_at: Option<Millis>) -> bool {
    granted_at.is_none_or(|at| now.since(at) < LOCALITY_MS)
}

impl BundleChoices {
    pub(super) fn on_pass(&mut self, now: Millis, demands: &Demands) {
        self.undecided_at.retain(|_, at| now.since(*at) < LOST_MS_MAX);
        self.full.retain(|(key, _)| demands.get(key).is_some_and(|wanted| wanted.unmet() > 0));
        self.starting.retain(|(_, key), granted_at| {
            let Some(wanted) = demands.get(key) else { return false };
            if granted_at.is_none() && wanted.awaited == 0 {
                *granted_at = Some(now);
            }
            may_return(now, *granted_at)
        });
    }

    /// The [`undecided`] entry of this node, if it applies.
    pub(super) fn mark(&self, now: Millis, node: NodeId) -> Option<(ProcessId, ClassId)> {
        let is_undecided = self.starting.values().any(|granted_at| may_return(now, *granted_at));
        is_undecided.then(|| undecided(node))
    }

    /// Whether an actor without a bundle index has waited for a while, and no lease of its group is about to be returned.
    pub(super) fn has_no_room(&self, now: Millis, wanted: &ClassDemand) -> bool {
        let Some((group, None)) = group_of(wanted) else { return false };
        let has_waited = wanted.unmet_since.is_some_and(|since| now.since(since) >= LOCALITY_MS);
        if !has_waited {
            return false;
        }
        let expects_return = self
            .starting
            .iter()
            .any(|((other_group, _), granted_at)| *other_group == group && may_return(now, *granted_at));
        !expects_return
    }
}

impl LocalSchedulerCore {
    /// Another node reports that it has no room for these demands.
    pub fn on_unserved(&mut self, now: Millis, node: NodeId, demands: &[(ProcessId, ClassId)]) {
        let keys = demands.iter().map(|&(owner, class)| (DemandKey { owner, class, placed: true }, node));
        self.groups.choices.full.extend(keys);
        if demands.contains(&undecided(node)) {
            self.groups.choices.undecided_at.insert(node, now);
        }
    }

    /// Allocates resources from a bundle of this node. Also returns the bundle's id in the placement core.
    pub(super) fn allocate_in_bundle(
        &mut self,
        now: Millis,
        key: DemandKey,
        (group, index): (PlacementGroupId, Option<u32>),
        demand: &ResourceSet,
    ) -> Option<(PlacementGroupId, Lease)> {
        let compares_nodes = key.owner.is_manager() && index.is_none();
        let misfit_max = if compares_nodes { self.best_elsewhere(now, key, group) } else { None };
        for (misfit, place) in self.groups.places((group, index), demand) {
            if misfit_max.is_some_and(|misfit_max| misfit > misfit_max) {
                continue;
            }
            let is_kept_for_other = self.groups.kept.get(&place).is_some_and(|(starving, _)| *starving != key);
            if is_kept_for_other {
                continue;
            }
            let Ok(lease) = self.placement.allocate_in_group(place, Some(0), demand) else { continue };
            if compares_nodes {
                self.groups.choices.starting.insert((group, key), None);
            }
            return Some((place, lease));
        }
        None
    }

    /// The least misfit on the other nodes that may have room for an actor.
    fn best_elsewhere(&self, now: Millis, key: DemandKey, group: PlacementGroupId) -> Option<Misfit> {
        let wanted = self.wanted.get(&key)?;
        let demand = &wanted.spec.demand;
        let is_recent = wanted.unmet_since.is_none_or(|since| now.since(since) < LOST_MS_MAX);
        let Some(site) = self.groups.sites.get(&group) else {
            // A demand from a third node can arrive before the location of its group. For a while, an exact fit is assumed elsewhere.
            return is_recent.then(|| misfit(demand, demand));
        };
        let BundleChoices { full, undecided_at, .. } = &self.groups.choices;
        let may_serve = |node: NodeId| {
            self.peers.is_connected(node)
                && !full.contains(&(key, node))
                && (is_recent || undecided_at.contains_key(&node))
        };
        let others = site.bundles.iter().filter(|(bundle, node)| node.is_some_and(may_serve) && bundle.covers(demand));
        others.map(|(bundle, _)| misfit(bundle, demand)).min()
    }
}
