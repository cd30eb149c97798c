//! Tests of tasks that end their workers.

use super::*;
use crate::core_worker::task_submitter::core::losses::{after_loss, AfterLoss};

#[test]
fn tasks_that_were_lost_together_run_without_others_behind_them() {
    let mut kit = kit();
    kit.grant(1);
    // The estimated duration allows several tasks in flight.
    kit.submit(0..1);
    kit.done(1, 0, 1);
    kit.take();
    let first = SUSPECTS.start;
    kit.submit(first..first + 2);
    kit.submit(1..10);
    assert_eq!(kit.sent(), [(1, first)]);
    kit.done(1, first, 1);
    assert_eq!(kit.sent(), [(1, first + 1)]);
    kit.done(1, first + 1, 1);
    assert_eq!(kit.sent().len(), 9);
}

#[test]
fn a_task_that_was_alone_at_its_lost_worker_may_be_the_cause() {
    let mut kit = kit();
    kit.grant(1);
    kit.submit(0..1);
    kit.done(1, 0, 1);
    kit.submit(1..4);
    kit.take();
    kit.core.on_process_died(worker(1), &mut kit.effects);
    let alone = |effect: &TaskSubmitterEffect<Job>| matches!(effect, TaskSubmitterEffect::Lost { was_alone: true, .. });
    let effects = kit.take();
    assert_eq!((effects.len(), effects.iter().filter(|effect| alone(effect)).count()), (3, 0));
}

#[test]
fn the_first_loss_together_with_others_does_not_count() {
    assert_eq!(after_loss(false, false, 0, 1), AfterLoss::RunAlone);
    assert_eq!(after_loss(false, true, 0, 1), AfterLoss::RunAgain);
    assert_eq!(after_loss(true, false, 0, 1), AfterLoss::RunAgain);
    assert_eq!(after_loss(true, true, 1, 1), AfterLoss::Fail);
    assert_eq!(after_loss(false, false, 0, 0), AfterLoss::Fail);
}

#[test]
fn no_task_goes_to_the_idle_workers_of_a_lost_node() {
    let mut kit = kit();
    for number in 1..=3 {
        kit.grant(number);
    }
    kit.take();
    kit.core.on_node_died(worker(1).node);
    kit.core.on_process_died(worker(1), &mut kit.effects);
    kit.submit(0..1);
    assert_eq!(kit.sent(), []);
}
