//! Tests of workers with tasks that all wait.

use super::*;
use crate::core_worker::task_submitter::core::waiting::{ADDITIONAL_MAX, SHARE_MS};

impl Kit {
    /// A kit with a lease on a lent CPU.
    fn lent() -> Self {
        let mut kit = kit();
        kit.grant_lent(0, 1);
        kit
    }

    fn grant_lent(&mut self, now: u64, number: u64) {
        self.core.on_cpus_lent(Millis(now), self.class, true);
        self.grant(number);
    }

    fn waiting(&mut self, now: u64, number: u64, count: usize) {
        self.core.on_waiting_tasks(Millis(now), lease(number), count, &mut self.effects);
        self.core.settle(&mut self.effects);
    }

    /// The additional tasks that were sent, with their leases.
    fn additional(&mut self) -> Vec<(u64, u64)> {
        let send = |effect: TaskSubmitterEffect<Job>| match effect {
            TaskSubmitterEffect::Send { lease, task, is_additional: true, .. } => Some((lease.number, task.0)),
            _ => None,
        };
        self.take().into_iter().filter_map(send).collect()
    }
}

/// The first `async` task.
const ASYNC: u64 = ASYNC_BASE;

#[test]
fn a_worker_with_waiting_tasks_gets_as_many_more() {
    let mut kit = Kit::lent();
    kit.submit(ASYNC..ASYNC + 10_000);
    assert_eq!(kit.sent(), [(1, ASYNC)]);
    let mut in_flight = 1;
    while in_flight <= ADDITIONAL_MAX {
        kit.waiting(5, 1, in_flight);
        let more = in_flight.min(ADDITIONAL_MAX + 1 - in_flight);
        assert_eq!(kit.additional().len(), more);
        in_flight += more;
    }
    kit.waiting(5, 1, in_flight);
    assert_eq!(kit.additional(), []);
    kit.done(1, ASYNC + 1, 1_000_000);
    assert_eq!(kit.additional().len(), 1, "the next one takes its place");
}

#[test]
fn a_worker_with_running_tasks_gets_no_more() {
    let mut kit = Kit::lent();
    kit.submit(ASYNC..ASYNC + 1);
    kit.waiting(1, 1, 1);
    kit.waiting(2, 1, 0);
    kit.submit(ASYNC + 1..ASYNC + 2);
    assert_eq!(kit.additional(), []);
    kit.waiting(3, 1, 1);
    assert_eq!(kit.additional(), [(1, ASYNC + 1)]);
    kit.waiting(4, 1, 0);
    kit.done(1, ASYNC + 1, 1_000_000);
    kit.submit(ASYNC + 2..ASYNC + 4);
    assert_eq!(kit.additional(), [(1, ASYNC + 2)], "the number does not grow");
}

#[test]
fn tasks_share_no_worker_while_cpus_are_free() {
    let mut kit = kit();
    kit.grant(1);
    kit.submit(ASYNC..ASYNC + 10);
    kit.waiting(1, 1, 1);
    assert_eq!(kit.additional(), [], "the next lease may have a CPU of its own");
    kit.grant_lent(2, 2);
    kit.waiting(SHARE_MS + 2, 1, 1);
    assert_eq!(kit.additional(), [], "CPUs may be free by now");
    kit.grant_lent(SHARE_MS + 3, 3);
    kit.waiting(SHARE_MS + 4, 1, 1);
    assert_eq!(kit.additional().len(), 1);
    kit.core.on_cpus_lent(Millis(SHARE_MS + 5), kit.class, false);
    kit.waiting(SHARE_MS + 6, 2, 1);
    assert_eq!(kit.additional(), []);
}

#[test]
fn synchronous_tasks_share_no_worker() {
    let mut kit = Kit::lent();
    kit.submit(ASYNC..ASYNC + 1);
    kit.submit(0..1);
    kit.submit(ASYNC + 1..ASYNC + 2);
    kit.waiting(5, 1, 1);
    assert_eq!(kit.additional(), []);
    kit.grant(2);
    assert_eq!(kit.sent(), [(2, 0), (1, ASYNC + 1)]);
}

#[test]
fn tasks_that_demand_more_than_a_cpu_share_no_worker() {
    let mut kit = kit();
    let demand = ResourceSet::new().with(CPU, 1.0).with("memory", 10.0);
    kit.class = kit.core.class(&ClassSpec { demand, ..ClassSpec::default() });
    kit.grant_lent(0, 1);
    kit.submit(ASYNC..ASYNC + 4);
    kit.waiting(5, 1, 1);
    assert_eq!(kit.additional(), []);
}

#[test]
fn a_lease_ends_only_after_its_additional_tasks() {
    let mut kit = Kit::lent();
    kit.submit(ASYNC..ASYNC + 2);
    kit.waiting(5, 1, 1);
    kit.done(1, ASYNC, 10);
    kit.core.on_recalled(lease(1), &mut kit.effects);
    assert_eq!(returned(kit.take()), [0; 0]);
    assert_eq!(kit.core.worker_of(Job(ASYNC + 1, true).id()), Some(worker(1)));
    kit.done(1, ASYNC + 1, 10);
    assert_eq!(returned(kit.take()), [1]);
}

#[test]
fn a_task_that_runs_alone_does_not_join_waiting_tasks() {
    let mut kit = Kit::lent();
    kit.submit(0..1);
    kit.done(1, 0, 10);
    kit.submit(ASYNC..ASYNC + 2);
    kit.waiting(5, 1, 1);
    kit.done(1, ASYNC, 10);
    kit.take();
    // One worker would be enough for tasks of this duration, but the additional task may wait for long.
    kit.submit(SUSPECTS.start..SUSPECTS.start + 1);
    assert_eq!(kit.wanted(), [2]);
    kit.grant(2);
    assert_eq!(kit.sent(), [(2, SUSPECTS.start)]);
}

#[test]
fn additional_tasks_are_lost_with_their_worker() {
    let mut kit = Kit::lent();
    kit.submit(ASYNC..ASYNC + 2);
    kit.waiting(5, 1, 1);
    kit.take();
    kit.core.on_process_died(worker(1), &mut kit.effects);
    let lost =
        kit.take().into_iter().filter(|effect| matches!(effect, TaskSubmitterEffect::Lost { was_alone: false, .. }));
    assert_eq!(lost.count(), 2);
}

#[test]
fn an_additional_task_that_returns_waits_for_another_lease() {
    let mut kit = Kit::lent();
    kit.submit(ASYNC..ASYNC + 2);
    kit.waiting(5, 1, 1);
    assert_eq!(kit.additional(), [(1, ASYNC + 1)]);
    kit.core.on_recalled(lease(1), &mut kit.effects);
    kit.core.on_tasks_stolen(Millis(6), lease(1), &[TaskId::driver(JobId(1)).child(ASYNC + 1)], &mut kit.effects);
    kit.grant(2);
    assert_eq!(kit.sent(), [(2, ASYNC + 1)]);
}
