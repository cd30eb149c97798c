//! The demand of graphs with few ready tasks.

use super::*;

/// Runs rows of `width` tasks of a known duration on one lease. Returns the demands until that lease is returned.
fn demands(rows: u64, width: u64, task_us: u64) -> Vec<u32> {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.done(1, 0, task_us);
    kit.take();
    for row in 0..rows {
        let tasks = 1 + row * width..1 + (row + 1) * width;
        kit.submit(tasks.clone());
        for task in tasks {
            assert!(kit.done(1, task, task_us).is_some());
        }
    }
    kit.core.on_time(Millis(10 * LINGER_MS), &mut kit.effects);
    kit.wanted()
}

#[test]
fn tasks_that_keep_waiting_at_a_worker_request_another() {
    for (width, task_us) in [(2, 100), (2, 1_000), (2, 1_500), (8, 100)] {
        let demands = demands(100, width, task_us);
        assert!(demands.ends_with(&[2, 0]) && demands.len() <= 10, "{width} of {task_us} µs: {demands:?}");
    }
}

#[test]
fn a_chain_a_burst_and_empty_tasks_request_no_worker() {
    for (rows, width, task_us) in [(100, 1, 1_000), (1, 20, 100), (1_000, 8, 5)] {
        assert_eq!(demands(rows, width, task_us), [0], "{width} of {task_us} µs");
    }
}

#[test]
fn a_brief_queue_that_never_becomes_empty_requests_another_worker() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.done(1, 0, 1_000);
    kit.submit(1..5);
    kit.take();
    for task in 1..20 {
        kit.submit(task + 4..task + 5);
        assert!(kit.done(1, task, 1_000).is_some());
    }
    assert_eq!(kit.wanted(), [2]);
}
