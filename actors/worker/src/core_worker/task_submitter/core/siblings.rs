//! Passes idle leases on between *siblings*: classes that differ only in the node that stores their inputs.
//!
//! Tasks that read large results are in a different class from the earlier tasks without input. Once the readers have one lease, their
//! node reports no `shortage`. So the earlier class's leases would stay idle for [`LINGER_MS`](super::LINGER_MS) while the readers queue.

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::protocol::{ClassId, ClassSpec};
use actinic_gcs::NodeId;

use super::{Class, QueuedTask, Slot, TaskSubmitterCore, TaskSubmitterEffect};

impl<T> Class<T> {
    /// The number of leases that the class has requested and not received. Zero if the class has no lease yet.
    pub(super) fn further_leases(&self) -> u32 {
        if self.leases == 0 {
            return 0;
        }
        self.notified.saturating_sub(self.leases)
    }
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Gives up the idle leases that a sibling of their class has requested, so that the node grants them again.
    pub(super) fn make_way_for_siblings(&mut self, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        for id in std::mem::take(&mut self.growing) {
            let Some(class) = self.classes.get(&id).filter(|class| class.further_leases() > 0) else { continue };
            // Only the classes that still want further leases go back into the set.
            self.growing.insert(id);
            let mut idle = self.idle_leases_of_siblings(id, class);
            idle.truncate(class.further_leases() as usize);
            for slot in idle {
                self.give_up(slot, effects);
            }
        }
    }

    /// The idle leases of other classes that could serve `class`, the longest idle first.
    fn idle_leases_of_siblings(&self, id: ClassId, class: &Class<T>) -> Vec<Slot> {
        let is_only_class_with_leases = self.held.len() == class.leases as usize;
        if is_only_class_with_leases {
            return Vec::new();
        }
        let mut idle = Vec::new();
        for (slot, held) in self.held.iter().filter(|(_, held)| held.class != id && held.is_empty()) {
            let Some(other) = self.classes.get(&held.class) else { continue };
            if other.queue.is_empty() && could_serve(&other.spec, held.lease.node, &class.spec) {
                idle.push((held.idle_since, held.granted, slot));
            }
        }
        idle.order();
        idle.into_iter().map(|(_, _, slot)| slot).collect()
    }
}

/// Whether a lease of the class `held` on `node` is what the class `wanted` requests.
fn could_serve(held: &ClassSpec, node: NodeId, wanted: &ClassSpec) -> bool {
    let ClassSpec { demand, strategy, labels, retriable, near: _ } = held;
    let is_sibling = *demand == wanted.demand
        && *strategy == wanted.strategy
        && *labels == wanted.labels
        && *retriable == wanted.retriable;
    is_sibling && wanted.near.is_none_or(|near| near == node)
}
