//! Tests of many similar classes.

use super::*;
use crate::core_worker::task_submitter::core::admission::{ADMITTED_MAX, STALLED_MS};

impl Kit {
    fn submit_with(&mut self, resource: &str, units: u64) -> ClassId {
        let demand = ResourceSet::new().with(resource, units as f64);
        let class = self.core.class(&ClassSpec { demand, ..ClassSpec::default() });
        self.core.on_submit(class, Job(units, true), &mut self.effects);
        self.core.settle_new(class, &mut self.effects);
        class
    }

    /// The number of classes that request a lease, up to a tick at this time.
    fn demands_until(&mut self, now: u64) -> usize {
        self.core.on_time(Millis(now), &mut self.effects);
        let is_demand = |effect: &_| matches!(effect, TaskSubmitterEffect::Demand(demand) if demand.want > 0);
        self.effects.drain(..).filter(is_demand).count()
    }
}

#[test]
fn similar_classes_send_their_demands_in_turn() {
    let mut kit = kit();
    let classes: Vec<ClassId> = (1..=1_000).map(|units| kit.submit_with("memory", units)).collect();
    assert_eq!(kit.demands_until(0), ADMITTED_MAX);
    kit.submit_with("licence", 2_000);
    assert_eq!(kit.demands_until(1), 1, "another kind of demand does not wait");
    kit.core.on_granted(Millis(1), classes[0], lease(1), worker(1), &mut kit.effects);
    assert_eq!(kit.demands_until(2), 1);
    assert_eq!(kit.demands_until(1 + STALLED_MS), 0);
    assert_eq!(kit.demands_until(2 + STALLED_MS), ADMITTED_MAX, "no lease was granted for long");
}

#[test]
fn a_slow_node_gets_no_more_demands_than_it_serves() {
    let mut kit = kit();
    let classes: Vec<ClassId> = (1..=1_000).map(|units| kit.submit_with("memory", units)).collect();
    assert_eq!(kit.demands_until(0) + kit.demands_until(STALLED_MS), 2 * ADMITTED_MAX);
    kit.core.on_granted(Millis(STALLED_MS + 1), classes[0], lease(1), worker(1), &mut kit.effects);
    assert_eq!(kit.demands_until(2 * STALLED_MS), 0, "the node still serves the first ones");
    assert_eq!(kit.demands_until(3 * STALLED_MS), ADMITTED_MAX);
}
