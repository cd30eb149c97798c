//! Chooses a node for each bundle of a group. Either all bundles get a node, or none does.
//!
//! | strategy       | method                                                                                                  |
//! |----------------|---------------------------------------------------------------------------------------------------------|
//! | `StrictPack`   | the first node that fits all bundles                                                                    |
//! | `Pack`         | repeatedly the node that fits most of the remaining bundles; nodes that the group already uses go first |
//! | `StrictSpread` | a matching of bundles to different nodes (augmenting paths; Kuhn, 1955), if there is one                |
//! | `Spread`       | as `StrictSpread`; without a matching, each bundle goes to the node with the group's fewest bundles     |
//!
//! If `Spread` finds no placement, it falls back to `Pack`. If `Pack` finds none, a bounded [search](super::search) follows.
//!
//! A reservation has two phases: each bundle is *prepared* (allocated on its node), then all are *committed*, or all are released.
//!
//! Larger bundles are tried first. Each plan that is found is valid. Bundles count as [impossible](NoPlan::Impossible) only if it is
//! proven that they cannot fit.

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
    /// The nodes of the group's bundles that are already placed, one entry for each bundle. A node can appear several times.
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
    let are_all_prepared = match wanted.strategy {
        PlacementStrategy::StrictPack => plan.strict_pack(&bundles, &wanted.placed),
        PlacementStrategy::Pack => plan.pack(bundles.clone(), &wanted.placed),
        PlacementStrategy::StrictSpread => plan.strict_spread(&bundles, &wanted.placed),
        PlacementStrategy::Spread => plan.spread_or_pack(&bundles, &wanted.placed),
    };
    if !are_all_prepared {
        plan.abort();
        plan.prepare_by_search(wanted.strategy, &bundles)?;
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
    let wanted = Wanted { strategy, bundles: bundles.enumerate().collect(), placed: Vec::new() };
    match reserve(&mut nodes, &wanted) {
        Ok(_) => Ok(()),
        Err(NoPlan::Impossible) => Err(GroupInfeasible::Together { strategy }),
        Err(NoPlan::Undecided) => Err(GroupInfeasible::NoArrangementFound),
    }
}

/// Plans bundles on nodes with these free resources. Returns each bundle with its node, or `None` if not all fit. The bundles are
/// allocated in `nodes`. This function is for a planner that must afterwards request each bundle from its node.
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

/// As [`plan_bundles`], but keeps the bundles off the nodes with a free GPU. Also returns `None` if a bundle needs a GPU, or if no
/// node has a free GPU.
#[must_use]
pub fn plan_beside_gpus(
    nodes: &mut SortedMap<NodeId, NodeResources>,
    strategy: PlacementStrategy,
    bundles: &[(usize, &ResourceSet)],
    placed: &[NodeId],
) -> Option<Vec<(usize, NodeId)>> {
    let has_free_gpu = |node: &NodeResources| !node.free().of(GPU).is_zero();
    let needs_gpu = bundles.iter().any(|(_, demand)| !demand.of(GPU).is_zero());
    if needs_gpu || !nodes.values().any(has_free_gpu) {
        return None;
    }
    let mut nodes_without_gpu = nodes.clone();
    nodes_without_gpu.retain(|_, node| !has_free_gpu(node));
    // With `Spread`, separate nodes matter more than avoiding GPUs, so this plan must be a strict spread.
    let strategy = if strategy == PlacementStrategy::Spread { PlacementStrategy::StrictSpread } else { strategy };
    let plan = plan_bundles(&mut nodes_without_gpu, strategy, bundles, placed)?;
    nodes.extend(nodes_without_gpu);
    Some(plan)
}

/// Whether `demand` needs no GPU, but would take other resources from a node with GPUs. Work on these GPUs may need those resources.
#[must_use]
pub fn blocks_gpus(resources: &ResourceSet, demand: &ResourceSet) -> bool {
    let has_gpu = !resources.of(GPU).is_zero();
    let needs_gpu = !demand.of(GPU).is_zero();
    has_gpu && !needs_gpu && !demand.is_empty()
}

/// The sort key for trying larger bundles first: the GPUs, then the CPUs, then the sum of all resources.
pub(super) fn size(demand: &ResourceSet) -> (Quantity, Quantity, u64) {
    let total = demand.iter().fold(0_u64, |sum, (_, quantity)| sum.saturating_add(quantity.0));
    (demand.of(GPU), demand.of(CPU), total)
}

/// How many of `bundles` a node can take, greedily in their order.
fn count_fitting(node: &NodeResources, bundles: &[(usize, &ResourceSet)]) -> usize {
    let mut trial = node.clone();
    let mut count = 0;
    for (_, demand) in bundles {
        let allocated = trial.try_allocate(demand);
        if allocated.is_ok() {
            count += 1;
        }
    }
    count
}

struct Plan<'a> {
    nodes: &'a mut Nodes,
    prepared: Vec<Reserved>,
}

impl Plan<'_> {
    /// Allocates one bundle on a node. Returns whether the bundle fits.
    fn prepare(&mut self, bundle: usize, node: NodeId, demand: &ResourceSet) -> bool {
        let Some(Node { resources, .. }) = self.nodes.get_mut(&node) else { return false };
        let Ok(allocation) = resources.try_allocate(demand) else { return false };
        self.prepared.push(Reserved { bundle, node, allocation });
        true
    }

    /// Prepares the bundles on one node, up to the first that does not fit. Returns whether all have fitted.
    fn prepare_all(&mut self, bundles: &[(usize, &ResourceSet)], node: NodeId) -> bool {
        for (index, demand) in bundles {
            if !self.prepare(*index, node, demand) {
                return false;
            }
        }
        true
    }

    /// Keeps the allocations of the prepared bundles.
    fn commit(self) -> Vec<Reserved> {
        self.prepared
    }

    /// Releases the allocations of the prepared bundles.
    fn abort(&mut self) {
        for reserved in self.prepared.drain(..).rev() {
            let node = self.nodes.get_mut(&reserved.node).expect("invariant: no node leaves during a plan");
            node.resources.release(reserved.allocation);
        }
    }

    /// Prepares all bundles or none, after the method of their strategy has failed.
    fn prepare_by_search(
        &mut self,
        strategy: PlacementStrategy,
        bundles: &[(usize, &ResourceSet)],
    ) -> Result<(), NoPlan> {
        // In two cases the failed method has proven that nothing fits: the matching of `StrictSpread` is exact, and the order of equal
        // bundles does not matter.
        let are_equal = bundles.array_windows().all(|[(_, first), (_, second)]| first == second);
        let was_exact = strategy == PlacementStrategy::StrictSpread || are_equal;
        if was_exact || !self.has_enough(bundles) {
            return Err(NoPlan::Impossible);
        }
        let found = match strategy {
            // `StrictPack` has tried every node, so there is nothing to search. The check of the devices below still applies.
            PlacementStrategy::StrictPack => Err(NoPlan::Impossible),
            _ => search(self.nodes, bundles),
        };
        let nodes = match found {
            Ok(nodes) => nodes,
            Err(_) if self.devices_matter(bundles) => return Err(NoPlan::Undecided),
            Err(why) => return Err(why),
        };
        for ((index, demand), node) in bundles.iter().zip(nodes) {
            let is_prepared = self.prepare(*index, node, demand);
            assert!(is_prepared, "invariant: the search has made the same allocations in copies of the pools");
        }
        Ok(())
    }

    /// Whether the free resources suffice in sum, and each bundle fits somewhere.
    fn has_enough(&self, bundles: &[(usize, &ResourceSet)]) -> bool {
        let mut free = ResourceSet::new();
        for node in self.nodes.values() {
            free.add(node.resources.free());
        }
        for (_, demand) in bundles {
            let taken = free.take(demand);
            if taken.is_err() {
                return false;
            }
            let fits_somewhere = self.nodes.values().any(|node| node.resources.fits(demand));
            if !fits_somewhere {
                return false;
            }
        }
        true
    }

    /// Whether the choice of devices may matter: unequal fractions of GPUs might fit if a node assigned them to other devices.
    fn devices_matter(&self, bundles: &[(usize, &ResourceSet)]) -> bool {
        let gpus = bundles.iter().map(|(_, demand)| demand.of(GPU));
        let fractions: SortedSet<_> = gpus.filter(|asked| !asked.is_zero() && *asked < Quantity::ONE).collect();
        fractions.len() > 1 && self.nodes.values().any(|node| node.resources.devices(GPU).len() > 1)
    }

    fn strict_pack(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        let candidates: Vec<_> = match placed.first() {
            Some(node) => vec![*node],
            None => self.nodes.keys().copied().collect(),
        };
        for node in candidates {
            if self.prepare_all(bundles, node) {
                return true;
            }
            self.abort();
        }
        false
    }

    fn pack(&mut self, mut left: Vec<(usize, &ResourceSet)>, placed: &[NodeId]) -> bool {
        let used_nodes: SortedSet<_> = placed.iter().copied().collect();
        let mut candidates: Vec<_> = self.nodes.keys().copied().collect();
        // The used nodes come first, since `false` sorts before `true`.
        candidates.order_by_key(|node| (!used_nodes.contains(node), *node));
        while !left.is_empty() {
            let Some(at) = self.best_to_pack(&candidates, &left, &used_nodes) else { return false };
            let node = candidates.remove(at);
            // Prepares each bundle that fits on the node. The others stay in `left`.
            left.retain(|(index, demand)| {
                let is_prepared = self.prepare(*index, node, demand);
                !is_prepared
            });
        }
        true
    }

    /// The index of the best candidate. The first one that takes all bundles wins at once, and so does one of the group's `used_nodes`
    /// that takes any bundle. Otherwise the candidate that takes the most bundles wins.
    fn best_to_pack(
        &self,
        candidates: &[NodeId],
        bundles: &[(usize, &ResourceSet)],
        used_nodes: &SortedSet<NodeId>,
    ) -> Option<usize> {
        let mut best = None;
        let mut best_count = 0;
        for (at, node) in candidates.iter().enumerate() {
            let count = count_fitting(&self.nodes[node].resources, bundles);
            let takes_all = count == bundles.len();
            if takes_all || (count > 0 && used_nodes.contains(node)) {
                return Some(at);
            }
            if count > best_count {
                best = Some(at);
                best_count = count;
            }
        }
        best
    }

    fn spread_or_pack(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        if self.strict_spread(bundles, placed) {
            return true;
        }
        self.abort();
        if self.spread(bundles, placed) {
            return true;
        }
        self.abort();
        self.pack(bundles.to_vec(), placed)
    }

    fn strict_spread(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        let used_nodes: SortedSet<_> = placed.iter().copied().collect();
        let unused_nodes: Vec<_> = self.nodes.keys().copied().filter(|node| !used_nodes.contains(node)).collect();
        let placed_share_a_node = used_nodes.len() < placed.len();
        if unused_nodes.len() < bundles.len() || placed_share_a_node {
            return false;
        }
        let fits = |bundle: usize, node: usize| {
            let (_, demand) = bundles[bundle];
            self.nodes[&unused_nodes[node]].resources.fits(demand)
        };
        let mut matching = Matching { fits, bundle_of: vec![None; unused_nodes.len()] };
        for bundle in 0..bundles.len() {
            let mut seen = vec![false; unused_nodes.len()];
            if !matching.augment(bundle, &mut seen) {
                return false;
            }
        }
        let Matching { bundle_of, .. } = matching;
        for (node, bundle) in unused_nodes.iter().zip(bundle_of) {
            let Some(bundle) = bundle else { continue };
            let (index, demand) = bundles[bundle];
            if !self.prepare(index, *node, demand) {
                return false;
            }
        }
        true
    }

    fn spread(&mut self, bundles: &[(usize, &ResourceSet)], placed: &[NodeId]) -> bool {
        let mut load: SortedMap<NodeId, usize> = self.nodes.keys().map(|node| (*node, 0)).collect();
        for node in placed {
            *load.entry(*node).or_default() += 1;
        }
        for (index, demand) in bundles {
            let Some(node) = self.prepare_on_least_loaded(*index, demand, &load) else { return false };
            *load.entry(node).or_default() += 1;
        }
        true
    }

    /// Prepares a bundle on the node with the lowest `load` that has room, and returns that node.
    fn prepare_on_least_loaded(
        &mut self,
        bundle: usize,
        demand: &ResourceSet,
        load: &SortedMap<NodeId, usize>,
    ) -> Option<NodeId> {
        let mut candidates: Vec<_> = load.iter().map(|(node, count)| (*count, *node)).collect();
        candidates.order();
        for (_, node) in candidates {
            let is_prepared = self.prepare(bundle, node, demand);
            if is_prepared {
                return Some(node);
            }
        }
        None
    }
}

/// A matching of bundles to different nodes. Bundles and nodes are given by their positions in two lists.
struct Matching<F> {
    /// Whether a bundle fits on a node.
    fits: F,
    /// The bundle that each node has got so far.
    bundle_of: Vec<Option<usize>>,
}

impl<F: Fn(usize, usize) -> bool> Matching<F> {
    /// Finds a node for `bundle`, and moves other bundles if necessary. The recursion is at most as deep as the number of bundles.
    fn augment(&mut self, bundle: usize, seen: &mut [bool]) -> bool {
        let node_count = seen.len();
        // A free node ends the search, so free nodes are tried first.
        let free = (0..node_count).find(|node| self.bundle_of[*node].is_none() && (self.fits)(bundle, *node));
        if let Some(node) = free {
            self.bundle_of[node] = Some(bundle);
            return true;
        }
        for node in 0..node_count {
            if seen[node] || !(self.fits)(bundle, node) {
                continue;
            }
            seen[node] = true;
            // No free node fits, so this node has a bundle.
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
