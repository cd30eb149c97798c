//! Idle leases beside the queue of another class.

use super::*;

/// Three leases of ordinary tasks are idle, and a class with one lease has `tasks` tasks. Returns what the next tick gives back.
fn returned_for(tasks: u64, change: impl FnOnce(&mut ClassSpec)) -> Vec<u64> {
    let mut kit = kit();
    for number in 1..=3 {
        kit.grant(number);
    }
    let mut spec = ClassSpec { demand: ResourceSet::new().with(CPU, 1.0), retriable: true, ..ClassSpec::default() };
    change(&mut spec);
    kit.class = kit.core.class(&spec);
    kit.submit(0..tasks);
    kit.grant(4);
    kit.take();
    kit.core.on_time(Millis(1), &mut kit.effects);
    returned(kit.take())
}

#[test]
fn the_readers_of_large_results_get_as_many_idle_leases_as_they_request() {
    let near = |spec: &mut ClassSpec| spec.near = Some(NodeId(1));
    assert_eq!(returned_for(1, near), [0; 0]);
    assert_eq!(returned_for(2, near), [1]);
    assert_eq!(returned_for(10, near), [1, 2, 3]);
}

#[test]
fn a_lease_on_another_node_or_of_other_tasks_is_kept() {
    assert_eq!(returned_for(10, |spec| spec.near = Some(NodeId(2))), [0; 0]);
    assert_eq!(returned_for(10, |spec| spec.demand = ResourceSet::new().with(CPU, 0.5)), [0; 0]);
}
