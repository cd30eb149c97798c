//! Tests of a worker that runs its own queued tasks.

use super::*;
use crate::core_worker::task_submitter::core::help::HelpedTask;

impl Kit {
    fn help(&mut self, former: HelpedTask) -> Option<u64> {
        let task = self.core.help(self.class, former, &mut Vec::new());
        self.core.sanity_check();
        task.map(|task| task.0)
    }
}

#[test]
fn a_waiting_worker_runs_its_newest_queued_task() {
    let mut kit = kit();
    kit.submit(0..4);
    assert_eq!(kit.help(HelpedTask::Ended), Some(3));
    assert_eq!(kit.help(HelpedTask::WaitsForTasks), Some(2));
    // The demand for leases remains, and the oldest task goes to the first lease.
    kit.take();
    kit.grant(1);
    assert_eq!(kit.sent(), [(1, 0)]);
    assert_eq!(kit.help(HelpedTask::Ended), Some(1));
    assert_eq!(kit.help(HelpedTask::Ended), None, "a worker has the last one");
}

#[test]
fn a_worker_runs_no_other_task_while_one_waits_for_a_timer() {
    let mut kit = kit();
    kit.submit(0..2);
    assert_eq!(kit.help(HelpedTask::Ended), Some(1));
    assert_eq!(kit.help(HelpedTask::Unfinished), None);
    assert_eq!(kit.help(HelpedTask::Ended), Some(0));
}

#[test]
fn no_lease_is_requested_for_tasks_that_the_worker_ran_itself() {
    let mut kit = kit();
    kit.submit(0..1);
    assert_eq!(kit.wanted(), [1]);
    assert_eq!(kit.help(HelpedTask::Ended), Some(0));
    kit.core.settle(&mut kit.effects);
    assert_eq!(kit.wanted(), [0]);
}

#[test]
fn a_worker_skips_tasks_that_a_waiting_thread_has_run() {
    let mut kit = kit();
    kit.submit(0..1);
    for task in 1..3 {
        kit.core.on_submit(kit.class, Job(task, false), &mut kit.effects);
    }
    assert_eq!(kit.help(HelpedTask::Ended), Some(0));
}

#[test]
fn a_worker_without_tasks_returns_its_idle_leases_at_once() {
    let mut kit = kit();
    kit.submit(0..2);
    for number in 1..=2 {
        kit.grant(number);
    }
    kit.done(1, 0, 10);
    kit.effects.clear();
    kit.core.on_parents_ended(&mut kit.effects);
    let is_return = |effect: &&TaskSubmitterEffect<Job>| matches!(effect, TaskSubmitterEffect::Return(_));
    assert!(
        matches!(kit.effects.iter().filter(is_return).collect::<Vec<_>>()[..], [TaskSubmitterEffect::Return(idle)] if *idle == lease(1))
    );
}
