//! Chooses the replicas that end so that a demand fits on one node. It is a greedy search, as in the preemption of Kubernetes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use actinic::{
    resources::{Quantity, GPU},
    FreeResources, NodeId, ResourceSet,
};

use super::{Claim, Holding, Room, Tenure, Usage};
use crate::core::ReplicaId;

/// A replica, with the index of its deployment.
type Holder<'a> = (usize, &'a Holding);

#[derive(Clone)]
struct Plan<'a> {
    /// The usage of each deployment, by its index.
    usages: &'a [&'a Usage],
    is_for_minimum: bool,
    /// The replicas of the node that the plan does not end.
    staying: Vec<Holder<'a>>,
    ending: Vec<Holder<'a>>,
}

impl Holding {
    /// The part of this GPU that the replica has, in fractions of [`Quantity::UNIT`].
    fn share_of(&self, gpu: u32) -> u64 {
        if !self.gpus.contains(&gpu) {
            return 0;
        }
        let Quantity(demanded) = self.demand.of(GPU);
        demanded.min(Quantity::UNIT)
    }
}

/// The part of a GPU that these replicas have together.
fn total_share(holders: &[Holder<'_>], gpu: u32) -> u64 {
    holders.iter().map(|(_, holding)| holding.share_of(gpu)).sum()
}

impl Plan<'_> {
    /// The number of further replicas that may end in the pool of the given replica.
    fn spare(&self, (deployment, holding): Holder<'_>) -> usize {
        let evicted_from_pool = self
            .evicted()
            .filter(|(other_deployment, other)| *other_deployment == deployment && other.pool == holding.pool);
        self.usages[deployment].spare[holding.pool] - evicted_from_pool.count()
    }

    fn evicted(&self) -> impl Iterator<Item = Holder<'_>> {
        self.ending.iter().copied().filter(|(_, holding)| holding.tenure == Tenure::Running)
    }

    fn has_overdue(&self) -> bool {
        self.ending.iter().any(|(_, holding)| holding.tenure == Tenure::Overdue)
    }

    /// Orders plans, the best first. A plan is better if it waits for no long call, then if it ends fewer replicas, then if their
    /// deployments keep more spare replicas, and then if those replicas have fewer calls.
    fn cost(&self) -> impl Ord + use<> {
        let least_spare = self.evicted().map(|holder| self.spare(holder)).min();
        let calls: usize = self.evicted().map(|(_, holding)| holding.calls).sum();
        (self.has_overdue(), self.evicted().count(), Reverse(least_spare), calls)
    }

    fn may_end(&self, holder: Holder<'_>) -> bool {
        let (_, holding) = holder;
        match holding.tenure {
            Tenure::Ending | Tenure::Overdue => true,
            Tenure::Running => {
                let gives_way = self.is_for_minimum || !holding.is_needed_by_change;
                self.spare(holder) > 0 && gives_way
            }
            Tenure::Kept => false,
        }
    }

    /// Moves one replica to `ending`: of those with the lowest tenure, one with the most `gain`. `None` if no replica with a gain may end.
    fn end_one(&mut self, gain: impl Fn(&Holding) -> u64) -> Option<()> {
        let candidates = self.staying.iter().enumerate().filter_map(|(at, &holder)| {
            let (_, holding) = holder;
            let gain = gain(holding);
            if gain == 0 || !self.may_end(holder) {
                return None;
            }
            let order = (holding.tenure, Reverse(gain), Reverse(self.spare(holder)), holding.calls);
            Some((order, at))
        });
        let (_, at) = candidates.min()?;
        let chosen = self.staying.remove(at);
        self.ending.push(chosen);
        Some(())
    }

    /// Whether the plan frees a part of this GPU, and leaves room for `share` on it.
    fn clears(&self, gpu: u32, share: u64) -> bool {
        total_share(&self.ending, gpu) > 0 && total_share(&self.staying, gpu) + share <= Quantity::UNIT
    }

    fn clear(mut self, gpu: u32, share: u64) -> Option<Self> {
        while !self.clears(gpu, share) {
            self.end_one(|holding| holding.share_of(gpu))?;
        }
        Some(self)
    }

    /// Ends replicas until the demand fits: first to clear enough GPUs, and then for each resource that is still lacking.
    fn complete(mut self, demand: &ResourceSet, free: &FreeResources) -> Option<Self> {
        let gpus: BTreeSet<u32> = self.staying.iter().flat_map(|(_, holding)| &holding.gpus).copied().collect();
        let Quantity(demanded) = demand.of(GPU);
        let Quantity(available) = free.largest_demand.of(GPU);
        let share = demanded.min(Quantity::UNIT);
        let missing_gpus = demanded.saturating_sub(available).div_ceil(Quantity::UNIT);
        loop {
            let cleared_gpus = gpus.iter().filter(|gpu| self.clears(**gpu, share)).count() as u64;
            if cleared_gpus >= missing_gpus {
                break;
            }
            let uncleared_gpus = gpus.iter().filter(|gpu| !self.clears(**gpu, share));
            let extended_plans = uncleared_gpus.filter_map(|gpu| self.clone().clear(*gpu, share));
            self = extended_plans.min_by_key(Self::cost)?;
        }
        loop {
            let mut free_after_plan = free.sum.clone();
            for (_, holding) in &self.ending {
                free_after_plan.add(&holding.demand);
            }
            let lacking = demand.iter().find(|(name, needed)| free_after_plan.of(name) < *needed);
            let Some((name, Quantity(needed))) = lacking else { return Some(self) };
            let Quantity(present) = free_after_plan.of(name);
            self.end_one(|holding| {
                let Quantity(freed) = holding.demand.of(name);
                freed.min(needed - present)
            })?;
        }
    }
}

pub(super) struct Part {
    pub(super) replicas: Vec<ReplicaId>,
    /// Whether the plan waits for a long call.
    pub(super) is_delayed: bool,
}

/// The part of the cheapest plan that concerns the first deployment in `usages`. `None` if the demand fits already, or no plan makes
/// it fit.
pub(super) fn own_part(claim: &Claim, room: &Room, usages: &[&Usage]) -> Option<Part> {
    let demand = &claim.demand;
    if super::fits(demand, room) {
        return None;
    }
    let is_for_minimum = claim.is_for_minimum;
    let mut by_node = BTreeMap::<NodeId, Vec<_>>::new();
    for (deployment, usage) in usages.iter().enumerate() {
        for holding in &usage.holdings {
            by_node.entry(holding.node).or_default().push((deployment, holding));
        }
    }
    let plans = by_node.into_iter().filter_map(|(node, staying)| {
        let free = room.get(&node)?;
        let empty = Plan { usages, is_for_minimum, staying, ending: Vec::new() };
        empty.complete(demand, free)
    });
    let plan = plans.min_by_key(Plan::cost)?;
    let own = plan.ending.iter().filter(|(deployment, _)| *deployment == 0).map(|(_, holding)| holding.id);
    Some(Part { replicas: own.collect(), is_delayed: plan.has_overdue() })
}
