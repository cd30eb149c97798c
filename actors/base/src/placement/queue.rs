//! Waiting placement groups: the order in which they are tried, and why they wait.
//!
//! Groups are tried from the oldest to the newest. A later group that fits may overtake an earlier one that does not, so small
//! groups use resources that a large one cannot. A group that was overtaken [`PASSES_MAX`](PlacementCore::PASSES_MAX) times is *overdue*:
//! it blocks all later groups until it is placed, so it cannot starve.
//! A group that the present nodes can never satisfy blocks no other group.
//! A group that lost bundles keeps its age.
//!
//! A waiting group never delays a lease outside of groups. The task with such a lease ends by itself, and the group's owner may be
//! waiting for that task.
//!
//! A retry makes at most [`TRIES_MAX`](PlacementCore::TRIES_MAX) unsuccessful plans. Further groups are tried once enough earlier
//! ones were placed or removed.

use std::ops::Bound;

use actinic_gcs::{NodeId, PlacementGroupId, ResourceSet};

use super::{
    core::PlacementCore,
    explain::{GroupInfeasible, GroupStatus, Refusal},
    groups::{Bundle, Group, Place, PlacementEffect, PlacementStrategy},
    node::NodeResources,
    plan::{check_fit, reserve, Wanted},
};

impl PlacementCore {
    /// How often a waiting group can be overtaken.
    pub const PASSES_MAX: u32 = 16;
    /// The maximum number of unsuccessful plans in a retry.
    pub const TRIES_MAX: usize = 256;

    /// Tries the waiting groups, if resources were freed since the last retry. Call it once after a batch of events.
    pub fn retry(&mut self, effects: &mut Vec<PlacementEffect>) {
        if !self.retry_due {
            return;
        }
        self.retry_due = false;
        let mut failed = 0;
        let mut untried_from = Bound::Unbounded;
        while let Some((&age, &id)) = self.waiting.range((untried_from, Bound::Unbounded)).next() {
            untried_from = Bound::Excluded(age);
            if failed >= Self::TRIES_MAX || self.overdue_before(age).is_some() {
                return;
            }
            if self.groups[&id].infeasible.is_some() {
                continue;
            }
            let is_placed = self.place(id, effects);
            if !is_placed {
                failed += 1;
            }
        }
    }

    /// Places the newest group, if it fits and may overtake the earlier ones.
    pub(super) fn try_newest(&mut self, id: PlacementGroupId, effects: &mut Vec<PlacementEffect>) -> bool {
        let group = &self.groups[&id];
        if group.infeasible.is_some() || self.overdue_before(group.age).is_some() {
            return false;
        }
        self.place(id, effects)
    }

    /// The oldest overdue group, if it is older than `age`.
    fn overdue_before(&self, age: u64) -> Option<PlacementGroupId> {
        let oldest = self.overdue.range(..age).next()?;
        self.waiting.get(oldest).copied()
    }

    /// Reserves all missing bundles of a group, or none.
    fn place(&mut self, id: PlacementGroupId, effects: &mut Vec<PlacementEffect>) -> bool {
        let Ok(reservations) = reserve(&mut self.nodes, &wanted(&self.groups[&id])) else {
            return false;
        };
        let epoch = self.next_epoch();
        let group = self.groups.get_mut(&id).expect("invariant: the group was just read");
        for reserved in reservations {
            let pool = NodeResources::of_allocation(&reserved.allocation);
            let place = Place { node: reserved.node, epoch, reserved: reserved.allocation, pool, leases: 0 };
            group.bundles[reserved.bundle].place = Some(place);
        }
        group.passes = 0;
        let age = group.age;
        let nodes = group.bundles.iter().filter_map(Bundle::node).collect();
        effects.push(PlacementEffect::Placed { group: id, nodes });
        self.waiting.remove(&age);
        self.overdue.remove(&age);
        for (passed_age, passed_id) in self.waiting.range(..age) {
            if let Some(passed) = self.groups.get_mut(passed_id)
                && passed.infeasible.is_none()
            {
                passed.passes = passed.passes.saturating_add(1);
                if passed.is_overdue() {
                    self.overdue.insert(*passed_age);
                }
            }
        }
        true
    }

    /// Checks whether the present nodes could take the group if they were empty.
    pub(super) fn judge(&self, strategy: PlacementStrategy, bundles: &[&ResourceSet]) -> Result<(), GroupInfeasible> {
        for (index, demand) in bundles.iter().enumerate() {
            self.can_ever_fit(demand).map_err(|reason| GroupInfeasible::Bundle { bundle: index as u32, reason })?;
        }
        if strategy == PlacementStrategy::StrictSpread && self.nodes.len() < bundles.len() {
            let bundles = bundles.len() as u32;
            let nodes = self.nodes.len() as u32;
            return Err(GroupInfeasible::TooFewNodes { bundles, nodes });
        }
        let empty = self.nodes.iter().map(|(id, node)| (*id, node.resources.emptied()));
        check_fit(empty, strategy, bundles.iter().copied())
    }

    /// Runs `judge` again for all waiting groups, after nodes have joined or left.
    pub(super) fn judge_waiting(&mut self) {
        let waiting: Vec<_> = self.waiting.values().copied().collect();
        for id in waiting {
            let group = &self.groups[&id];
            let bundles: Vec<_> = group.bundles.iter().map(|bundle| &bundle.demand).collect();
            let infeasible = self.judge(group.strategy, &bundles).err();
            if let Some(group) = self.groups.get_mut(&id) {
                group.infeasible = infeasible;
            }
        }
        let overdue = self.waiting.iter().filter(|(_, id)| self.groups[id].is_overdue());
        self.overdue = overdue.map(|(age, _)| *age).collect();
        self.retry_due = true;
    }

    /// The state of a group. `None` if it does not exist.
    #[must_use]
    pub fn explain(&self, id: PlacementGroupId) -> Option<GroupStatus> {
        let group = self.groups.get(&id)?;
        if group.removing {
            return Some(GroupStatus::Removing { leases: group.leases() });
        }
        if group.is_placed() {
            return Some(GroupStatus::Placed);
        }
        if let Some(reason) = &group.infeasible {
            return Some(GroupStatus::WaitsForNodes(reason.clone()));
        }
        if let Some(overdue) = self.overdue_before(group.age) {
            return Some(GroupStatus::WaitsBehind { group: overdue });
        }
        let wanted = wanted(group);
        for (index, demand) in &wanted.bundles {
            if !self.nodes.values().any(|node| node.resources.fits(demand)) {
                let bundle: u32 = *index as u32;
                let reason: Refusal = self.refusal(demand);
                return Some(GroupStatus::WaitsForResources { bundle, reason });
            }
        }
        // A plan allocates the bundles, so it is tried on a copy.
        let fits = reserve(&mut self.nodes.clone(), &wanted).is_ok();
        let strategy = group.strategy;
        Some(if fits { GroupStatus::WaitsForRetry } else { GroupStatus::WaitsToFitTogether { strategy } })
    }

    /// The waiting groups, the oldest first.
    pub fn waiting_groups(&self) -> impl Iterator<Item = PlacementGroupId> + '_ {
        self.waiting.values().copied()
    }
}

impl Group {
    /// Whether the group can no longer be overtaken.
    fn is_overdue(&self) -> bool {
        self.infeasible.is_none() && self.passes >= PlacementCore::PASSES_MAX
    }
}

/// The missing bundles of a group.
fn wanted(group: &Group) -> Wanted<'_> {
    let lacking = group.bundles.iter().enumerate().filter(|(_, bundle)| bundle.place.is_none());
    let bundles = lacking.map(|(index, bundle)| (index, &bundle.demand)).collect();
    let placed: Vec<NodeId> = group.bundles.iter().filter_map(Bundle::node).collect();
    Wanted { strategy: group.strategy, bundles, placed }
}
