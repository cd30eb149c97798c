//! Returns idle leases if another class of the same owner needs their resources.
//!
//! A lease is kept for a while after its last task, since more tasks often follow. If a node then lacks resources for another class
//! of this owner, the node sends a notice of a *resource shortage*.
//!
//! A lease is returned only if it is idle, is on that node, holds some of the missing resources, and its class has no queued tasks.
//! No more leases are returned than needed.

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::protocol::{ClassId, ClassSpec, LeaseId};
use actinic_gcs::{NodeId, Quantity, ResourceSet};

use super::{Class, QueuedTask, Slot, TaskSubmitterCore, TaskSubmitterEffect};

/// Limit of the classes that are checked for each idle lease.
const CHECKED_CLASSES_MAX: usize = 16;

impl<T> Class<T> {
    /// The resources that the node lacks for this class. `None` if the class has no shortage there.
    fn lacking_on(&self, node: NodeId) -> Option<&ResourceSet> {
        let (short_node, lacking) = self.short_of.as_ref()?;
        let is_short = *short_node == node && !lacking.is_empty() && self.lacks_lease(node);
        if is_short {
            Some(lacking)
        } else {
            None
        }
    }
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Handles the notice that `node` lacks resources for a class without leases.
    pub fn on_resource_shortage(
        &mut self,
        class: ClassId,
        node: NodeId,
        lacking: ResourceSet,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        if !state.lacks_lease(node) {
            return;
        }
        let former = state.short_of.replace((node, lacking));
        if let Some((former_node, _)) = former
            && former_node != node
        {
            self.forget_shortage(class, former_node);
        }
        let short = self.short.entry(node).or_default();
        if !short.contains(&class) {
            short.push_back(class);
        }
        let idle = self.held.iter().filter(|(_, held)| held.lease.node == node && held.is_empty());
        let mut idle: Vec<_> = idle.map(|(slot, held)| (held.idle_since, held.granted, slot)).collect();
        idle.order();
        for (_, _, slot) in idle {
            // `make_way_if_needed` removes the node from `short` when the last shortage there ends.
            if !self.short.contains_key(&node) {
                break;
            }
            self.make_way_if_needed(slot, effects);
        }
        if self.classes.get(&class).is_some_and(|state| state.short_of.is_some()) {
            self.stop_awaiting(class, node, effects);
        }
    }

    /// Ends the shortage of a class: it has received a lease, or idle leases are given up for all that it lacks.
    pub(super) fn fed(&mut self, class: ClassId) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        if let Some((node, _)) = state.short_of.take() {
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

    /// Gives up a lease if it is idle and its node lacks the resources that it holds.
    pub(super) fn make_way_if_idle(&mut self, slot: Slot, lease: LeaseId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let is_idle = self.held.at(slot).is_some_and(|held| held.lease == lease && held.is_empty());
        if !self.short.is_empty() && is_idle {
            self.make_way_if_needed(slot, effects);
        }
    }

    /// Gives up an idle lease if another class lacks its resources, and subtracts them from that class's shortage.
    fn make_way_if_needed(&mut self, slot: Slot, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(held) = self.held.at(slot) else { return };
        let node = held.lease.node;
        let idle_id = held.class;
        if !self.short.contains_key(&node) {
            return;
        }
        let Some(idle_class) = self.classes.get(&idle_id) else { return };
        if !idle_class.queue.is_empty() {
            return;
        }
        let idle_spec = idle_class.spec.clone();
        let Some(short) = self.short.get_mut(&node) else { return };
        let classes = &self.classes;
        // Removes the leading classes that no longer have a shortage.
        while let Some(first) = short.front() {
            let has_shortage = classes.get(first).is_some_and(|class| class.lacking_on(node).is_some());
            if has_shortage {
                break;
            }
            short.pop_front();
        }
        let helped = short.iter().take(CHECKED_CLASSES_MAX).copied().find(|id| {
            let Some(other) = classes.get(id) else { return false };
            let Some(lacking) = other.lacking_on(node) else { return false };
            *id != idle_id
                && holds_any_of(&idle_spec, lacking)
                && idle_spec.strategy.group() == other.spec.strategy.group()
        });
        if short.is_empty() {
            self.short.remove(&node);
        }
        let Some(helped) = helped else { return };
        let Some(helped_class) = self.classes.get_mut(&helped) else { return };
        let Some((_, lacking)) = &mut helped_class.short_of else { return };
        *lacking = still_lacking(lacking, &idle_spec.demand);
        if lacking.is_empty() {
            self.fed(helped);
        }
        self.give_up(slot, effects);
    }
}

/// Whether a lease of the class `idle` holds any of the missing resources.
fn holds_any_of(idle: &ClassSpec, lacking: &ResourceSet) -> bool {
    idle.demand.iter().any(|(name, _)| !lacking.of(name).is_zero())
}

fn still_lacking(lacking: &ResourceSet, given: &ResourceSet) -> ResourceSet {
    let mut left = ResourceSet::new();
    for (name, Quantity(lacking_units)) in lacking.iter() {
        let Quantity(given_units) = given.of(name);
        left.set(name, Quantity(lacking_units.saturating_sub(given_units)));
    }
    left
}
