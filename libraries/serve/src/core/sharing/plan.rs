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
    all: &'a [&'a Usage],
    is_for_minimum: bool,
    /// The replicas of the node.
    staying: Vec<Holder<'a>>,
    ending: Vec<Holder<'a>>,
}

impl Holding {
    fn share_of(&self, gpu: u32) -> u64 {
        self.demand.of(GPU).0.min(Quantity::UNIT) * u64::from(self.gpus.contains(&gpu))
    }
}

impl Plan<'_> {
    /// The number of further replicas that may end in the pool of this one.
    fn spare(&self, (of, holding): Holder<'_>) -> usize {
        let taken = self.evicted().filter(|(other, taken)| (*other, taken.pool) == (of, holding.pool));
        self.all[of].spare[holding.pool] - taken.count()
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
        let spare = self.evicted().map(|holder| self.spare(holder)).min();
        let calls: usize = self.evicted().map(|(_, holding)| holding.calls).sum();
        (self.has_overdue(), self.evicted().count(), Reverse(spare), calls)
    }

    /// Adds the replica with the most `gain`.
    fn end_one(&mut self, gain: impl Fn(&Holding) -> u64) -> Option<()> {
        let candidates = self.staying.iter().enumerate().filter_map(|(at, &holder @ (_, holding))| {
            let may_end = if holding.tenure == Tenure::Running {
                self.spare(holder) > 0 && (self.is_for_minimum || !holding.is_needed_by_change)
            } else {
                holding.tenure != Tenure::Kept
            };
            let order = (holding.tenure, Reverse((gain(holding), self.spare(holder))), holding.calls);
            (may_end && gain(holding) > 0).then_some((order, at))
        });
        let (_, at) = candidates.min()?;
        self.ending.push(self.staying.remove(at));
        Some(())
    }

    /// Whether the plan frees a part of this GPU, and leaves room for `share` on it.
    fn clears(&self, gpu: u32, share: u64) -> bool {
        let used = |holders: &[Holder<'_>]| holders.iter().map(|(_, holding)| holding.share_of(gpu)).sum::<u64>();
        used(&self.ending) > 0 && used(&self.staying) + share <= Quantity::UNIT
    }

    fn clear(mut self, gpu: u32, share: u64) -> Option<Self> {
        while !self.clears(gpu, share) {
            self.end_one(|holding| holding.share_of(gpu))?;
        }
        Some(self)
    }

    fn complete(mut self, demand: &ResourceSet, free: &FreeResources) -> Option<Self> {
        let gpus: BTreeSet<u32> = self.staying.iter().flat_map(|(_, holding)| &holding.gpus).copied().collect();
        let share = demand.of(GPU).0.min(Quantity::UNIT);
        let missing = demand.of(GPU).0.saturating_sub(free.largest_demand.of(GPU).0).div_ceil(Quantity::UNIT);
        while (gpus.iter().filter(|gpu| self.clears(**gpu, share)).count() as u64) < missing {
            let others = gpus.iter().filter(|gpu| !self.clears(**gpu, share));
            self = others.filter_map(|gpu| self.clone().clear(*gpu, share)).min_by_key(Self::cost)?;
        }
        loop {
            let mut sum = free.sum.clone();
            for (_, holding) in &self.ending {
                sum.add(&holding.demand);
            }
            let Some((name, needed)) = demand.iter().find(|(name, needed)| sum.of(name) < *needed) else {
                return Some(self);
            };
            self.end_one(|holding| holding.demand.of(name).0.min(needed.0 - sum.of(name).0))?;
        }
    }
}

pub(super) struct Part {
    pub(super) replicas: Vec<ReplicaId>,
    /// Whether the plan waits for a long call.
    pub(super) is_delayed: bool,
}

/// The part of the first deployment in the cheapest plan. `None` if the demand fits already, or no plan makes it fit.
pub(super) fn own_part(claim: &Claim, room: &Room, all: &[&Usage]) -> Option<Part> {
    let demand = &claim.demand;
    let is_for_minimum = claim.is_for_minimum;
    let mut by_node = BTreeMap::<NodeId, Vec<_>>::new();
    for (of, usage) in all.iter().enumerate().filter(|_| !super::fits(demand, room)) {
        for holding in &usage.holdings {
            by_node.entry(holding.node).or_default().push((of, holding));
        }
    }
    let plans = by_node.into_iter().filter_map(|(node, staying)| {
        Plan { all, is_for_minimum, staying, ending: Vec::new() }.complete(demand, room.get(&node)?)
    });
    let plan = plans.min_by_key(Plan::cost)?;
    let own = plan.ending.iter().filter(|(of, _)| *of == 0).map(|(_, holding)| holding.id);
    Some(Part { replicas: own.collect(), is_delayed: plan.has_overdue() })
}
