//! Checks that failed calls leave nothing behind.

use super::{
    kit::{bounded, eventually, PATIENCE},
    leftovers::fail_in_every_way,
    runtime,
};

// Guarantee: A failed call leaves no task, actor or object in memory, whatever the kind of the call, its arguments and the cause of the
// failure.
// Also tested by `calls_that_fail_in_any_way_leave_nothing_on_a_cluster`.
#[test]
fn calls_that_fail_in_any_way_leave_nothing_behind() {
    bounded(10 * PATIENCE, || {
        let rt = runtime(2);
        let all = rt.cluster_resources();
        fail_in_every_way(&rt, |case| {
            eventually(&format!("nothing is left of: {case}"), || {
                let objects = rt.store_stats().map_or(0, |stats| stats.objects);
                rt.graph().tasks.is_empty() && rt.actor_count() == 0 && objects == 0 && rt.available_resources() == all
            });
        });
    });
}
