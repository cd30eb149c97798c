//! Returns idle leases if another class of the same owner needs their resources.
//!
//! A lease is kept for a while after its last task, since more tasks often follow. If a node then lacks resources for another class
//! of this owner, it sends a notice of a *resource shortage*.
//!
//! Only idle leases of that node are returned, of a class without queued tasks. They hold some of the missing resources, and no
//! more are returned than needed.

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::protocol::{ClassId, ClassSpec, LeaseId};
use actinic_gcs::{NodeId, Quantity, ResourceSet};

use super::{QueuedTask, Slot, TaskSubmitterCore, TaskSubmitterEffect};

/// Limit of the classes that are checked for each idle lease.
const LOOKS_MAX: usize = 16;

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// A node lacks these resources for a class without leases.
    pub fn on_resource_shortage(
        &mut self,
        class: ClassId,
        node: NodeId,
        lacking: ResourceSet,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) {
        let Some(of) = self.classes.get_mut(&class).filter(|of| of.lacks_lease(node)) else { return };
        let before = of.short_of.replace((node, lacking)).map(|(before, _)| before);
        if let Some(before) = before.filter(|before| *before != node) {
            self.forget_shortage(class, before);
        }
        let short = self.short.entry(node).or_default();
        if !short.contains(&class) {
            short.push_back(class);
        }
        let idle = self.held.iter().filter(|(_, held)| held.lease.node == node && held.is_empty());
        let mut idle: Vec<_> = idle.map(|(slot, held)| (held.idle_since, held.granted, slot)).collect();
        idle.order();
        for (_, _, slot) in idle {
            if !self.short.contains_key(&node) {
                break;
            }
            if self.makes_way(slot) {
                self.give_up(slot, effects);
            }
        }
        if self.classes.get(&class).is_some_and(|of| of.short_of.is_some()) {
            self.stop_awaiting(class, node, effects);
        }
    }

    /// A class has received a lease, which ends its shortage.
    pub(super) fn fed(&mut self, class: ClassId) {
        let was_short = self.classes.get_mut(&class).and_then(|of| of.short_of.take());
        if let Some((node, _)) = was_short {
            self.forget_shortage(class, node);
        }
    }

    fn forget_shortage(&mut self, class: ClassId, node: NodeId) {
        let Some(short) = self.short.get_mut(&node) else { return };
        short.retain(|other| *other != class);
        if short.is_empty() {
            self.short.remove(&node);
        }
    }

    /// Returns a lease if it is idle and its node lacks the resources that it holds.
    pub(super) fn make_way_if_idle(&mut self, slot: Slot, lease: LeaseId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let is_idle = self.held.at(slot).is_some_and(|held| held.lease == lease && held.is_empty());
        if !self.short.is_empty() && is_idle && self.makes_way(slot) {
            self.give_up(slot, effects);
        }
    }

    /// Whether to return an idle lease because of a shortage. If so, its resources are subtracted from what is missing.
    fn makes_way(&mut self, slot: Slot) -> bool {
        let Some((node, own)) = self.held.at(slot).map(|held| (held.lease.node, held.class)) else { return false };
        if !self.short.contains_key(&node) {
            return false;
        }
        let Some(idle) = self.classes.get(&own).filter(|of| of.queue.is_empty()).map(|of| of.spec.clone()) else {
            return false;
        };
        let Some(short) = self.short.get_mut(&node) else { return false };
        let classes = &self.classes;
        // Removes classes without a shortage.
        let waits = |id: &ClassId| {
            let of = classes.get(id).filter(|of| of.lacks_lease(node));
            of.and_then(|of| of.short_of.as_ref()).is_some_and(|(at, lacking)| *at == node && !lacking.is_empty())
        };
        while short.front().is_some_and(|id| !waits(id)) {
            short.pop_front();
        }
        let helps = short.iter().take(LOOKS_MAX).find(|id| {
            let of = classes.get(id).filter(|_| **id != own && waits(id));
            let lacking = of.and_then(|of| Some((of, &of.short_of.as_ref()?.1)));
            lacking.is_some_and(|(of, lacking)| {
                takes_of(&idle, lacking) && idle.strategy.group() == of.spec.strategy.group()
            })
        });
        let helps = helps.copied();
        if short.is_empty() {
            self.short.remove(&node);
        }
        let Some(helped) = helps else { return false };
        let Some((_, lacking)) = self.classes.get_mut(&helped).and_then(|of| of.short_of.as_mut()) else {
            return false;
        };
        *lacking = less(lacking, &idle.demand);
        if lacking.is_empty() {
            self.fed(helped);
        }
        true
    }
}

/// Whether a lease holds any of the missing resources.
fn takes_of(idle: &ClassSpec, lacking: &ResourceSet) -> bool {
    idle.demand.iter().any(|(name, _)| !lacking.of(name).is_zero())
}

fn less(lacking: &ResourceSet, given: &ResourceSet) -> ResourceSet {
    let mut left = ResourceSet::new();
    for (name, units) in lacking.iter() {
        left.set(name, Quantity(units.0.saturating_sub(given.of(name).0)));
    }
    left
}
