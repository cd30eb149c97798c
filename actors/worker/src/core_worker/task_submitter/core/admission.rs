//! Limits the number of similar demands that wait at the node.
//!
//! Each distinct amount of memory that tasks demand makes a class of its own. The node examines all unmet demands in each
//! pass, so thousands of them would cost quadratic time and delay all other tasks. Classes are *similar* if they differ only in
//! quantities. At most [`ADMITTED_MAX`] similar classes demand their first lease at a time. The others follow in order.
//!
//! Invariant: a class waits here for a bounded time, even if no admitted class ever gets a lease.

use std::collections::VecDeque;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{ClassId, ClassSpec};
use actinic_gcs::{Millis, Quantity, ResourceSet};

pub(super) const ADMITTED_MAX: usize = 32;
/// If no admitted class is served within this time, further classes are admitted in their place. Those may have smaller demands.
pub(super) const STALLED_MS: u64 = 100;

#[derive(Default)]
struct SimilarClasses {
    admitted: SortedSet<ClassId>,
    /// Classes that were admitted and no longer count towards the limit. The node serves them first, which is progress too. If it did not
    /// count as progress, a slow node would get more demands than it serves, and become slower still.
    stalled: Vec<ClassId>,
    waiting: VecDeque<ClassId>,
    /// When a class was last admitted or served.
    moved_at: Option<Millis>,
}

impl SimilarClasses {
    /// Moves the admitted classes to `stalled` if no class was admitted or served for `STALLED_MS`.
    fn check_progress(&mut self, now: Millis, is_unmet: &impl Fn(ClassId) -> bool) {
        let moved_at = *self.moved_at.get_or_insert(now);
        if now < moved_at.after(STALLED_MS) {
            return;
        }
        let stalled_before = self.stalled.len();
        self.stalled.retain(|class| is_unmet(*class));
        let is_any_served = self.stalled.len() < stalled_before;
        if is_any_served {
            self.moved_at = Some(now);
        } else {
            let formerly_admitted = std::mem::take(&mut self.admitted);
            self.stalled.extend(formerly_admitted.into_iter().filter(|class| is_unmet(*class)));
        }
    }
}

#[derive(Default)]
pub(super) struct Admission {
    /// The groups of similar classes, by their specification without quantities.
    similar: SortedMap<ClassSpec, SimilarClasses>,
    waiting: SortedSet<ClassId>,
}

impl Admission {
    /// Admits a class without leases if there is room, and returns whether it may send its demand now. If not, the class is queued, and
    /// [`Admission::on_time`] returns it later.
    pub(super) fn admits(&mut self, class: ClassId, spec: &ClassSpec) -> bool {
        if self.waiting.contains(&class) {
            return false;
        }
        let mut unit_demand = ResourceSet::new();
        for (name, _) in spec.demand.iter() {
            unit_demand.set(name, Quantity::ONE);
        }
        let without_quantities = ClassSpec { demand: unit_demand, ..spec.clone() };
        let similar = self.similar.entry(without_quantities).or_default();
        if similar.admitted.len() < ADMITTED_MAX || similar.admitted.contains(&class) {
            similar.admitted.insert(class);
            return true;
        }
        similar.waiting.push_back(class);
        self.waiting.insert(class);
        false
    }

    /// Returns the classes that are admitted now. `is_unmet` tells whether a class has tasks and no lease.
    pub(super) fn on_time(&mut self, now: Millis, is_unmet: impl Fn(ClassId) -> bool) -> Vec<ClassId> {
        let mut newly_admitted = Vec::new();
        for group in self.similar.values_mut() {
            group.check_progress(now, &is_unmet);
            group.admitted.retain(|class| is_unmet(*class));
            while group.admitted.len() < ADMITTED_MAX {
                let Some(class) = group.waiting.pop_front() else { break };
                self.waiting.remove(&class);
                if is_unmet(class) {
                    group.admitted.insert(class);
                    newly_admitted.push(class);
                    group.moved_at = Some(now);
                }
            }
        }
        self.similar.retain(|_, group| !group.admitted.is_empty());
        newly_admitted
    }
}
