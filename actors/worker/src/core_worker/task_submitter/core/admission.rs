//! Limits the number of similar demands that wait at the node.
//!
//! Each distinct amount of memory that tasks demand makes a class of its own. The node examines all unmet demands in each
//! pass, so thousands of them would cost quadratic time and delay all other tasks. Classes are *similar* if they differ only in
//! quantities. Of similar classes, only [`ADMITTED_MAX`] send a demand for their first lease at a time; the others follow in order.
//!
//! Invariant: a class waits here for a bounded time, even if no admitted class ever gets a lease.

use std::collections::VecDeque;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{ClassId, ClassSpec};
use actinic_gcs::{Millis, Quantity, ResourceSet};

pub(super) const ADMITTED_MAX: usize = 32;
/// If no admitted class is served within this time, the admitted classes no longer count. The next classes may have smaller demands.
pub(super) const STALLED_MS: u64 = 100;

#[derive(Default)]
struct SimilarClasses {
    admitted: SortedSet<ClassId>,
    /// Admitted classes that no longer count. The node serves them first, and that counts as progress too. Otherwise a slow node would
    /// get more demands than it serves, and become slower still.
    stalled: Vec<ClassId>,
    waiting: VecDeque<ClassId>,
    /// When a class was last admitted or served.
    moved_at: Option<Millis>,
}

#[derive(Default)]
pub(super) struct Admission {
    /// The groups of similar classes, by their specification without quantities.
    similar: SortedMap<ClassSpec, SimilarClasses>,
    waiting: SortedSet<ClassId>,
}

impl Admission {
    /// Whether a class without leases may send its demand now. If not, [`Admission::on_time`] returns the class later.
    pub(super) fn admits(&mut self, class: ClassId, spec: &ClassSpec) -> bool {
        if self.waiting.contains(&class) {
            return false;
        }
        let mut demand = ResourceSet::new();
        for (name, _) in spec.demand.iter() {
            demand.set(name, Quantity::ONE);
        }
        let similar = self.similar.entry(ClassSpec { demand, ..spec.clone() }).or_default();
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
        let mut next = Vec::new();
        self.similar.retain(|_, group| {
            let SimilarClasses { admitted, stalled, waiting, moved_at } = group;
            let still_since = *moved_at.get_or_insert(now);
            if now >= still_since.after(STALLED_MS) {
                let stalled_before = stalled.len();
                stalled.retain(|class| is_unmet(*class));
                let is_any_served = stalled.len() < stalled_before;
                if is_any_served {
                    *moved_at = Some(now);
                } else {
                    let formerly_admitted = std::mem::take(admitted);
                    stalled.extend(formerly_admitted.into_iter().filter(|class| is_unmet(*class)));
                }
            }
            admitted.retain(|class| is_unmet(*class));
            while admitted.len() < ADMITTED_MAX {
                let Some(class) = waiting.pop_front() else { break };
                self.waiting.remove(&class);
                if is_unmet(class) {
                    admitted.insert(class);
                    next.push(class);
                    *moved_at = Some(now);
                }
            }
            !admitted.is_empty()
        });
        next
    }
}
