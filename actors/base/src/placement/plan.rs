//! Plans the nodes of a group's bundles, all or none.
//!
//! | strategy       | method                                                                                        |
//! |----------------|-----------------------------------------------------------------------------------------------|
//! | `StrictPack`   | the first node that fits all bundles                                                          |
//! | `Pack`         | repeatedly the node that fits most of the remaining bundles, nodes of the group first         |
//! | `StrictSpread` | a matching of bundles to different nodes (augmenting paths; Kuhn, 1955), if there is one      |
//! | `Spread`       | as `StrictSpread`; if there is none, each bundle goes to the node with the fewest of the group |
//!
//! If `Spread` finds no placement, it falls back to `Pack`. If that finds none, a bounded [search](super::search) follows.
//!
//! A reservation has two phases: each bundle is *prepared* (allocated on its node), then all are *committed*, or all are released.
//!
//! Larger bundles are tried first. A plan is never invalid, and bundles count as [impossible](NoPlan::Impossible) only if that is
//! proven.

use std::cmp::Reverse;

use actinic_gcs::{
    resources::{CPU, GPU},
    NodeId, Quantity, ResourceSet,
};

use super::{
    core::Node,
    explain::GroupInfeasible,
    groups::PlacementStrategy,
    node::{Allocation, NodeResources},
    search::search,
};
use crate::sorted::{OrderBy, SortedMap, SortedSet};

pub(super) type Nodes = SortedMap<NodeId, Node>;

/// A bundle that is allocated on its node.
#[derive(Debug)]
pub(super) struct Reserved {
    pub(super) bundle: usize,
    pub(super) node: NodeId,
    pub(super) allocation: Allocation,
}

/// The bundles to place.
#[derive(Clone, Debug)]
pub(super) struct Wanted<'a> {
    pub(super) strategy: PlacementStrategy,
    /// The bundles with their indices.
    pub(super) bundles: Vec<(usize, &'a ResourceSet)>,
    /// The nodes of the group's other bundles, with repetitions.
    pub(super) placed: Vec<NodeId>,
}

/// Why bundles were not reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoPlan {
    /// No arrangement fits.
    Impossible,
    /// Not all arrangements were tried.
    Undecided,
}

/// Reserves all of `wanted`, or nothing.
pub(super) fn reserve(nodes: &mut Nodes, wanted: &Wanted<'_>) -> Result<Vec<Reserved>, NoPlan> {
    let mut bundles = wanted.bundles.clone();
    bundles.order_by_key(|(index, demand)| (Reverse(size(demand)), *index));
    let mut plan = Plan { nodes, prepared: Vec::new() };
    let whole = match wanted.strategy {
        PlacementStrategy::StrictPack => plan.strict_pack(&bundles, &wanted.placed),
        PlacementStrategy::Pack => plan.pack(bundles.clone(), &wanted.placed),
        PlacementStrategy::StrictSpread => plan.strict_spread(&bundles, &wanted.placed),
        PlacementStrategy::Spread => {
            plan.strict_spread(&bundles, &wanted.placed) || plan.spread(&bundles, &wanted.placed) || {
                plan.abort();
                plan.pack(bundles.clone(), &wanted.placed)
            }
        }
    };
    if !whole {
        plan.abort();
        plan.tight(wanted.strategy, &bundles)?;
    }
    Ok(plan.commit())
}

/// Checks whether these pools can take all bundles together.
pub fn check_fit<'a>(
    pools: impl Iterator<Item = (NodeId, NodeResources)>,
    strategy: PlacementStrategy,
    bundles: impl Iterator<Item = &'a ResourceSet>,
) -> Result<(), GroupInfeasible> {
    let mut nodes: Nodes = pools.map(|(id, resources)| (id, Node { epoch: 0, resources })).collect();
    match reserve(&mut nodes, &Wanted { strategy, bundles: bundles.enumerate().collect(), placed: Vec::new() }) {
        Ok(_) => Ok(()),
        Err(NoPlan::Impossible) => Err(GroupInfeasible::Together { strategy }),
        Err(NoPlan::Undecided) => Err(GroupInfeasible::NoArrangementFound),
    }
}

/// Plans bundles on nodes with these free resources. Returns each bundle with its node, or `None` if not all fit. The bundles are
/// allocated in `nodes`. For a planner that must then request each bundle from its node.
#[must_use]
pub fn plan_bundles(
    nodes: &mut SortedMap<NodeId, NodeResources>,
    strategy: PlacementStrategy,
    bundles: &[(usize, &ResourceSet)],
    placed: &[NodeId],
) -> Option<Vec<(usize, NodeId)>> {
    let mut trial: Nodes = nodes.iter().map(|(id, free)| (*id, Node { epoch: 0, resources: free.clone() })).collect();
    let wanted = Wanted { strategy, bundles: bundles.to_vec(), placed: placed.to_vec() };
    let reserved = reserve(&mut trial, &wanted).ok()?;
    *nodes = trial.into_iter().map(|(id, node)| (id, node.resources)).collect();
    Some(reserved.into_iter().map(|reserved| (reserved.bundle, reserved.node)).collect())
}

/// As [`plan_bundles`] for bundles without GPUs, on the nodes without a free one. `None` also if no node has one.
#[must_use]
pub fn plan_beside_gpus(
    nodes: &mut SortedMap<NodeId, NodeResources>,
    strategy: PlacementStrategy,
    bundles: &[(usize, &ResourceSet)],
    placed: &[NodeId],
) -> Option<Vec<(usize, NodeId)>> {
    let has_gpu = |node: &NodeResources| !node.free().of(GPU).is_zero();
    if !nodes.values().any(has_gpu) || bundles.iter().any(|(_, demand)| !demand.of(GPU).is_zero()) {
        return None;
    }
    let mut others = nodes.clone();
    others.retain(|_, node| !has_gpu(node));
    // With `Spread`, separate nodes matter more than avoiding GPUs, so this plan must be a strict spread.
    let strategy = if strategy == PlacementStrategy::Spread { PlacementStrategy::StrictSpread } else { strategy };
    let plan = plan_bundles(&mut others, strategy, bundles, placed)?;
    nodes.extend(others);
    Some(plan)
}

/// Whether `demand` needs no GPU, but would take other resources from a node with GPUs. Work for these GPUs may need them.
#[must_use]
pub fn blocks_gpus(resources: &ResourceSet, demand: &ResourceSet) -> bool {
    !resources.of(GPU).is_zero() && demand.of(GPU).is_zero() && !demand.is_empty()
}

/// The sort key for trying larger bundles first: devices, then CPUs, then other resources.
pub(super) fn size(demand: &ResourceSet) -> (Quantity, Quantity, u64) {
    let rest = demand.iter().fold(0_u64, |sum, (_, quantity)| sum.saturating_add(quantity.0));
    (demand.of(GPU), demand.of(CPU), rest)
}

/// How many of `bundles` a node can take, greedily in their order.
fn holds(node: &NodeResources, bundles: &[(usize, &ResourceSet)]) -> usize {
    let mut trial = node.clone();
    bundles.iter().filter(|(_, demand)| trial.try_allocate(demand).is_ok()).count()
}

struct Plan<'a> {
    nodes: &'a mut Nodes,
    prepared: Vec<Reserved>,
}

impl Plan<'_> {
    /// The first phase for one bundle.
    fn prepare(&mut self, bundle: usize, node: NodeId, demand: &ResourceSet) -> bool {
        let taken = self.nodes.get_mut(&node).and_then(|on| on.resources.try_allocate(demand).ok());
        let Some(allocation) = taken else { return false };
        self.prepared.push(Reserved { bundle, node, allocation });
        true
    }

    /// The second phase, if all were prepared.
    fn commit(self) -> Vec<Reserved> {
        self.prepared
    }

    /// The second phase, if one could not be prepared.
    fn abort(&mut self) {
        for reserved in self.prepared.drain(..).rev() {
            let node = self.nodes.get_mut(&reserved.node).expect("invariant: no node leaves during a plan");
            node.resources.release(reserved.allocation);
        }
    }

    /// Prepares all bundles or none, after the method of their strategy has failed.
    fn tight(&mut self, strategy: PlacementStrategy, bundles: &[(usize, &ResourceSet)]) -> Result<(), NoPlan> {
        // The failed method was exact for `StrictSpread`, which uses a matching, and for equal bundles, where the order does not matter.
        let was_exact =
            strategy == PlacementStrategy::StrictSpread || bundles.windows(2).all(|two| two[0].1 == two[1].1);
        if was_exact || !self.has_enough(bundles) {
            return Err(NoPlan::Impossible);
        }
        let found = match strategy {
            PlacementStrategy::StrictPack => Err(NoPlan::Impossible),
            _ => search(self.nodes, bundles),
        };
        let nodes = found.map_err(|why| if self.devices_matter(bundles) { NoPlan::Undecided } else { why })?;
        for ((index, demand), node) in bundles.iter().zip(nodes) {
            let is_prepared = self.prepare(*index, node, demand);
            assert!(is_prepared, "invariant: the search has made the same allocations in copies of the pools");
        }
        Ok(())
    }

    /// Whether the free resources suffice in sum, and each bundle fits somewhere.
    fn has_enough(&self, bundles: &[(usize, &ResourceSet)]) -> bool {
        let pools = || self.nodes.values().map(|node| &node.resources);
        let mut free = ResourceSet::new();
        for pool in pools() {
            free.add(pool.free());
        }
        bundles.iter().all(|(_, demand)| free.take(demand).is_ok() && pools().any(|pool| pool.fits(demand)))
    }

    /// Whether unequal fractions of GPUs might fit on other devices than those that their node chooses.
    fn devices_matter(&self, bundles: &[(usize, &ResourceSet)]) -> bool {
        let gpus = bundles.iter().map(|(_, demand)| demand.of(GPU));
        let fractions: SortedSet<_> = gpus.filter(|gpus| !gpus.is_zero() && *gpus < Quantity::ONE).collect();
        fractions.len() > 1 && self.nodes.values().any(|node| node.resources.devices(GPU).len() > 1)
    }

    fn strict_pack(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        let candidates: Vec<_> = match placed.first() {
            Some(node) => vec![*node],
            None => self.nodes.keys().copied().collect(),
        };
        for node in candidates {
            if bundles.iter().all(|(index, demand)| self.prepare(*index, node, demand)) {
                return true;
            }
            self.abort();
        }
        false
    }

    fn pack(&mut self, mut left: Vec<(usize, &ResourceSet)>, placed: &[NodeId]) -> bool {
        let own: SortedSet<_> = placed.iter().copied().collect();
        let mut candidates: Vec<_> = self.nodes.keys().copied().collect();
        candidates.order_by_key(|node| (!own.contains(node), *node));
        while !left.is_empty() {
            let mut best = (0, None);
            for (at, node) in candidates.iter().enumerate() {
                let count = holds(&self.nodes[node].resources, &left);
                if count > best.0 {
                    best = (count, Some(at));
                }
                if count == left.len() || (count > 0 && own.contains(node)) {
                    best = (count, Some(at));
                    break;
                }
            }
            let (_, Some(at)) = best else { return false };
            let node = candidates.remove(at);
            left.retain(|(index, demand)| !self.prepare(*index, node, demand));
        }
        true
    }

    fn strict_spread(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        let own: SortedSet<_> = placed.iter().copied().collect();
        let free: Vec<_> = self.nodes.keys().copied().filter(|node| !own.contains(node)).collect();
        if free.len() < bundles.len() || own.len() < placed.len() {
            return false;
        }
        let fits = |bundle: usize, node: usize| self.nodes[&free[node]].resources.fits(bundles[bundle].1);
        let mut matching = Matching { fits, bundle_of: vec![None; free.len()] };
        if !(0..bundles.len()).all(|bundle| matching.augment(bundle, &mut vec![false; free.len()])) {
            return false;
        }
        let pairs: Vec<_> =
            matching.bundle_of.iter().enumerate().filter_map(|(at, bundle)| Some((at, (*bundle)?))).collect();
        pairs.into_iter().all(|(at, bundle)| self.prepare(bundles[bundle].0, free[at], bundles[bundle].1))
    }

    fn spread(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        self.abort();
        let mut load: SortedMap<NodeId, usize> = self.nodes.keys().map(|node| (*node, 0)).collect();
        for node in placed {
            *load.entry(*node).or_default() += 1;
        }
        for (index, demand) in bundles {
            let mut candidates: Vec<_> = load.iter().map(|(node, count)| (*count, *node)).collect();
            candidates.order();
            let Some((_, node)) = candidates.into_iter().find(|(_, node)| self.prepare(*index, *node, demand)) else {
                return false;
            };
            *load.entry(node).or_default() += 1;
        }
        true
    }
}

struct Matching<F> {
    fits: F,
    bundle_of: Vec<Option<usize>>,
}

impl<F: Fn(usize, usize) -> bool> Matching<F> {
    /// Finds a node for `bundle`, and moves others if necessary. The recursion is at most as deep as the number of bundles.
    fn augment(&mut self, bundle: usize, seen: &mut [bool]) -> bool {
        // A free node ends the search, so these are tried first.
        let free = (0..seen.len()).find(|node| self.bundle_of[*node].is_none() && (self.fits)(bundle, *node));
        if let Some(node) = free {
            self.bundle_of[node] = Some(bundle);
            return true;
        }
        for node in 0..seen.len() {
            if seen[node] || !(self.fits)(bundle, node) {
                continue;
            }
            seen[node] = true;
            let Some(other) = self.bundle_of[node] else { continue };
            if self.augment(other, seen) {
                self.bundle_of[node] = Some(bundle);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_packs_bundles_that_fit_in_no_other_way() {
        let cpus = |units: f64| ResourceSet::new().with(CPU, units);
        let mut nodes = [1, 2].map(|node| (NodeId(node), NodeResources::new(cpus(6.0)))).into();
        let bundles = [3.0, 3.0, 2.0, 2.0, 2.0].map(cpus);
        let bundles: Vec<_> = bundles.iter().enumerate().collect();
        assert!(plan_bundles(&mut nodes, PlacementStrategy::Spread, &bundles, &[]).is_some());
    }
}
