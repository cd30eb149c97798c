//! Tests of the task submitter with fake leases.

use actinic_gcs::{resources::CPU, JobId, Quantity, ResourceSet, WorkerId};

use super::*;

mod admission;
mod helping;
mod losses;
mod overlap;
mod siblings;
mod spreading;
mod waiting;
mod worlds;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Job(u64, bool);

/// Tasks that run alone at their worker.
const SUSPECTS: std::ops::Range<u64> = 900_000..900_010;
/// Tasks for which others wait.
const URGENT: std::ops::Range<u64> = 900_010..900_020;

impl QueuedTask for Job {
    fn runs_alone(&self) -> bool {
        SUSPECTS.contains(&self.0)
    }

    fn is_urgent(&self) -> bool {
        URGENT.contains(&self.0)
    }

    fn id(&self) -> TaskId {
        TaskId::driver(JobId(1)).child(self.0)
    }

    fn claim(&self) -> bool {
        self.1
    }

    fn is_over(&self) -> bool {
        !self.1
    }

    fn is_async(&self) -> bool {
        self.0 >= ASYNC_BASE
    }

    fn function(&self) -> u64 {
        self.0 / FUNCTION_BASE
    }
}

/// Tasks from this number on run another function.
const FUNCTION_BASE: u64 = 1_000_000;
/// Tasks from this number on are `async`.
const ASYNC_BASE: u64 = 100 * FUNCTION_BASE;

struct Kit {
    core: TaskSubmitterCore<Job>,
    class: ClassId,
    effects: Vec<TaskSubmitterEffect<Job>>,
}

fn kit() -> Kit {
    let mut core = TaskSubmitterCore::default();
    let demand = ResourceSet::new().with(CPU, 1.0);
    let class = core.class(&ClassSpec { demand, retriable: true, ..ClassSpec::default() });
    Kit { core, class, effects: Vec::new() }
}

fn worker(number: u32) -> ProcessId {
    ProcessId { node: NodeId(1), worker: WorkerId(number) }
}

fn lease(number: u64) -> LeaseId {
    LeaseId { node: NodeId(1), number }
}

impl Kit {
    fn submit(&mut self, tasks: std::ops::Range<u64>) {
        for task in tasks {
            self.core.on_submit(self.class, Job(task, true), &mut self.effects);
        }
        self.core.settle(&mut self.effects);
    }

    fn grant(&mut self, number: u64) {
        self.core.on_granted(Millis(0), self.class, lease(number), worker(number as u32), &mut self.effects);
        self.core.settle(&mut self.effects);
    }

    fn done(&mut self, number: u64, task: u64, ran_us: u64) -> Option<Job> {
        let done = self.core.on_done(Millis(0), lease(number), Job(task, true).id(), ran_us, &mut self.effects);
        self.core.settle(&mut self.effects);
        done
    }

    fn take(&mut self) -> Vec<TaskSubmitterEffect<Job>> {
        self.core.sanity_check();
        std::mem::take(&mut self.effects)
    }

    fn sent(&mut self) -> Vec<(u64, u64)> {
        let send = |effect: TaskSubmitterEffect<Job>| match effect {
            TaskSubmitterEffect::Send { lease, task, .. } => Some((lease.number, task.0)),
            _ => None,
        };
        self.take().into_iter().filter_map(send).collect()
    }

    fn wanted(&mut self) -> Vec<u32> {
        let want = |effect: TaskSubmitterEffect<Job>| match effect {
            TaskSubmitterEffect::Demand(demand) => Some(demand.want),
            _ => None,
        };
        self.take().into_iter().filter_map(want).collect()
    }
}

fn returned(effects: Vec<TaskSubmitterEffect<Job>>) -> Vec<u64> {
    let lease = |effect| if let TaskSubmitterEffect::Return(lease) = effect { Some(lease.number) } else { None };
    effects.into_iter().filter_map(lease).collect()
}

#[test]
fn a_task_for_which_others_wait_comes_before_them() {
    let mut kit = kit();
    kit.submit(0..3);
    kit.submit(900_010..900_012);
    kit.submit(3..5);
    let mut order = Vec::new();
    for number in 1..=7 {
        kit.grant(number);
        order.extend(kit.sent().into_iter().map(|(_, task)| task));
    }
    assert_eq!(order, [900_011, 900_010, 0, 1, 2, 3, 4]);
}

#[test]
fn an_owner_uses_workers_until_its_leases_are_returned() {
    let mut kit = kit();
    assert!(!kit.core.uses_workers());
    kit.submit(0..1);
    assert!(kit.core.uses_workers(), "the task is queued");
    kit.grant(1);
    assert!(kit.core.uses_workers(), "the task is at a worker");
    kit.done(1, 0, 1);
    assert!(kit.core.uses_workers(), "the lease is idle");
    kit.core.on_time(Millis(LINGER_MS), &mut kit.effects);
    assert!(!kit.core.uses_workers());
}

// Guarantee on a cluster: Idle leases of an owner do not keep its other tasks from running, even on a full node.
// Also tested by `a_resource_shortage_is_reported_once_to_an_owner`, `an_owner_that_returns_a_lease_is_served_last`,
// `a_shortage_returns_a_lease_only_once_it_is_idle`.
#[test]
fn an_idle_lease_is_returned_on_a_resource_shortage() {
    let mut kit = kit();
    for number in 1..=3 {
        kit.grant(number);
    }
    kit.submit(0..1);
    let spec = |name, units| ClassSpec { demand: ResourceSet::new().with(name, units), ..ClassSpec::default() };
    let other = kit.core.class(&spec(CPU, 0.5));
    let elsewhere = kit.core.class(&spec("tpu", 1.0));
    for (class, task) in [(other, 10), (elsewhere, 11)] {
        kit.core.on_submit(class, Job(task, true), &mut kit.effects);
    }
    kit.take();
    let lacking = |name, units| ResourceSet::new().with(name, units);
    kit.core.on_resource_shortage(elsewhere, NodeId(1), lacking("tpu", 1.0), &mut kit.effects);
    kit.core.on_resource_shortage(other, NodeId(2), lacking(CPU, 0.5), &mut kit.effects);
    assert_eq!(returned(kit.take()), [0; 0], "no idle lease has what they need");
    kit.core.on_resource_shortage(other, NodeId(1), lacking(CPU, 0.5), &mut kit.effects);
    assert_eq!(returned(kit.take()), [2], "as much as is missing, and no busy lease");
    kit.done(1, 0, 5);
    assert_eq!(returned(kit.take()), [0; 0], "the shortage has ended");
    kit.core.on_granted(Millis(1), other, lease(4), worker(4), &mut kit.effects);
    kit.submit(1..2);
    kit.done(3, 1, 5);
    assert_eq!(returned(kit.take()), [0; 0], "no class has a shortage");
}

#[test]
fn a_shortage_returns_a_lease_only_once_it_is_idle() {
    let mut kit = kit();
    kit.grant(1);
    // Each task takes so long that only one is in flight at a time.
    kit.submit(0..1);
    kit.done(1, 0, 10 * PIPELINE_US);
    kit.submit(1..4);
    let other = kit.core.class(&ClassSpec { demand: ResourceSet::new().with(CPU, 0.5), ..ClassSpec::default() });
    kit.core.on_submit(other, Job(10, true), &mut kit.effects);
    kit.core.on_resource_shortage(other, NodeId(1), ResourceSet::new().with(CPU, 0.5), &mut kit.effects);
    for task in 1..3 {
        kit.done(1, task, 10 * PIPELINE_US);
        assert_eq!(returned(kit.take()), [0; 0], "its own tasks come first");
    }
    kit.done(1, 3, 10 * PIPELINE_US);
    assert_eq!(returned(kit.take()), [1]);
    // A lease that arrives when no tasks are left is returned too.
    kit.core.on_resource_shortage(other, NodeId(1), ResourceSet::new().with(CPU, 0.5), &mut kit.effects);
    kit.grant(2);
    assert_eq!(returned(kit.take()), [2]);
}

#[test]
fn a_batch_of_tasks_makes_one_demand() {
    let mut kit = kit();
    kit.submit(0..100);
    assert_eq!(kit.wanted(), [100]);
}

#[test]
fn without_durations_a_worker_gets_one_task_at_a_time() {
    let mut kit = kit();
    kit.submit(0..10);
    kit.grant(1);
    kit.grant(2);
    assert_eq!(kit.sent(), [(1, 0), (2, 1)]);
}

#[test]
fn short_tasks_are_sent_in_batches_to_few_workers() {
    let mut kit = kit();
    kit.submit(0..1_000);
    kit.grant(1);
    kit.take();
    assert_eq!(kit.done(1, 0, 100), Some(Job(0, true)));
    let sent = kit.sent();
    assert_eq!(sent.len(), 20, "as many as take two milliseconds");
    kit.done(1, 1, 100);
    kit.submit(0..0);
    assert!(kit.core.classes[&kit.class].notified <= 20, "98 milliseconds of work in steps of five");
}

#[test]
fn a_long_task_delays_no_other_task() {
    let mut kit = kit();
    kit.submit(0..3);
    kit.grant(1);
    kit.take();
    kit.done(1, 0, 1_000_000);
    assert_eq!(kit.sent(), [(1, 1)]);
}

#[test]
fn an_idle_lease_is_returned_after_a_while() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.take();
    kit.done(1, 0, 10);
    assert_eq!(kit.take(), []);
    kit.core.on_time(Millis(LINGER_MS - 1), &mut kit.effects);
    assert_eq!(kit.take(), []);
    kit.core.on_time(Millis(LINGER_MS), &mut kit.effects);
    let effects = kit.take();
    assert_eq!(effects[0], TaskSubmitterEffect::Return(lease(1)));
    assert!(matches!(&effects[1], TaskSubmitterEffect::Demand(demand) if demand.want == 0));
}

#[test]
fn a_recalled_lease_gets_no_more_tasks_and_goes_back_when_it_is_empty() {
    let mut kit = kit();
    kit.submit(0..3);
    kit.grant(1);
    kit.take();
    kit.core.on_recalled(lease(1), &mut kit.effects);
    assert_eq!(kit.take(), []);
    kit.done(1, 0, 10);
    assert!(kit.take().contains(&TaskSubmitterEffect::Return(lease(1))));
    kit.grant(2);
    assert_eq!(kit.sent()[0], (2, 1));
}

#[test]
fn tasks_of_a_lost_worker_are_reported_and_queued_ones_move() {
    let mut kit = kit();
    kit.submit(0..3);
    kit.grant(1);
    kit.grant(2);
    kit.take();
    kit.core.on_process_died(worker(1), &mut kit.effects);
    assert_eq!(kit.take(), [TaskSubmitterEffect::Lost { task: Job(0, true), worker: worker(1), was_alone: true }]);
    kit.done(2, 1, 10);
    assert_eq!(kit.sent(), [(2, 2)]);
}

#[test]
fn a_task_run_by_its_waiter_is_not_sent() {
    let mut kit = kit();
    kit.core.on_submit(kit.class, Job(0, false), &mut kit.effects);
    kit.submit(1..2);
    kit.grant(1);
    assert_eq!(kit.sent(), [(1, 1)]);
}

#[test]
fn an_infeasible_class_fails_each_of_its_tasks() {
    let mut kit = kit();
    kit.submit(0..2);
    kit.take();
    kit.core.on_infeasible(kit.class, "no node has so much", &mut kit.effects);
    let effects = kit.take();
    assert_eq!(effects.iter().filter(|effect| matches!(effect, TaskSubmitterEffect::Infeasible(..))).count(), 2);
    // The notice may come from a global scheduler, so the node is notified as well.
    assert!(effects.iter().any(|effect| matches!(effect, TaskSubmitterEffect::Demand(demand) if demand.want == 0)));
    // The node answers that demand with the same notice.
    kit.core.on_infeasible(kit.class, "no node has so much", &mut kit.effects);
    assert_eq!(kit.take(), [], "a second demand would cause a third notice");
}

#[test]
fn one_long_function_does_not_prevent_batches_of_short_tasks() {
    let mut kit = kit();
    let other = |task| Job(task + FUNCTION_BASE, true);
    kit.submit(0..2);
    kit.grant(1);
    kit.take();
    kit.done(1, 0, 10);
    kit.done(1, 1, 10);
    kit.take();
    kit.core.on_submit(kit.class, other(1), &mut kit.effects);
    kit.submit(2..10);
    assert_eq!(
        kit.sent(),
        [(1, FUNCTION_BASE + 1)],
        "the duration of the other function is unknown, so it is sent alone"
    );
    kit.core.on_done(Millis(0), lease(1), other(1).id(), 1_000_000, &mut kit.effects);
    assert_eq!(kit.sent().len(), 8);
}

#[test]
fn tasks_behind_a_long_one_are_stolen_and_keep_their_order() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.take();
    kit.done(1, 0, 10);
    kit.submit(1..5);
    assert_eq!(kit.sent().len(), 4);
    kit.core.on_time(Millis(0), &mut kit.effects);
    kit.core.on_time(Millis(STALLED_MS - 1), &mut kit.effects);
    assert_eq!(kit.take(), []);
    kit.core.on_time(Millis(STALLED_MS), &mut kit.effects);
    let ids = |tasks: &[u64]| tasks.iter().map(|task| Job(*task, true).id()).collect::<Vec<_>>();
    let asked = TaskSubmitterEffect::StealTasks { lease: lease(1), worker: worker(1), tasks: ids(&[2, 3, 4]) };
    assert_eq!(kit.take(), [asked]);
    kit.core.on_time(Millis(STALLED_MS + 1), &mut kit.effects);
    assert_eq!(kit.take(), []);
    kit.submit(5..6);
    // The worker had started the second task too.
    kit.core.on_tasks_stolen(Millis(6), lease(1), &ids(&[3, 4]), &mut kit.effects);
    kit.core.settle(&mut kit.effects);
    assert_eq!(kit.wanted(), [2], "another worker is wanted beside the one that has stalled");
    kit.grant(2);
    assert_eq!(kit.sent(), [(2, 3), (2, 4), (2, 5)]);
}

#[test]
fn tasks_that_were_not_returned_are_requested_again() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.done(1, 0, 10);
    kit.submit(1..3);
    kit.take();
    // They may still have been on their way to the worker.
    let mut requests = Vec::new();
    for now in 0..=10 * STALLED_MS {
        kit.core.on_time(Millis(now), &mut kit.effects);
        let is_request = |effect: &_| matches!(effect, TaskSubmitterEffect::StealTasks { .. });
        requests.extend(kit.take().iter().any(is_request).then_some(now / STALLED_MS));
    }
    assert_eq!(requests, [1, 2, 4, 8]);
}

#[test]
fn tasks_queued_at_a_recalled_lease_move_at_once() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.take();
    kit.done(1, 0, 10);
    kit.submit(1..3);
    kit.take();
    kit.core.on_recalled(lease(1), &mut kit.effects);
    assert!(matches!(&kit.take()[..], [TaskSubmitterEffect::StealTasks { tasks, .. }] if tasks.len() == 1));
}

#[test]
fn a_demand_includes_leases_of_other_nodes_and_its_workload() {
    let mut core = TaskSubmitterCore::<Job>::at(NodeId(9));
    let class = core.class(&ClassSpec::default());
    let mut effects = Vec::new();
    for task in 0..3 {
        core.on_submit(class, Job(task, true), &mut effects);
    }
    core.on_granted(Millis(0), class, lease(1), worker(1), &mut effects);
    core.settle(&mut effects);
    core.on_done(Millis(0), lease(1), Job(0, true).id(), 7_000, &mut effects);
    core.settle(&mut effects);
    let last = effects.iter().rev().find_map(|effect| match effect {
        TaskSubmitterEffect::Demand(demand) => Some((**demand).clone()),
        _ => None,
    });
    let last = last.unwrap();
    assert_eq!((last.elsewhere, last.work.tasks, last.work.task_us), (1, 2, 7_000));
}

#[test]
fn a_class_that_is_no_longer_used_is_removed_if_there_are_many() {
    let mut kit = kit();
    let count = 4 * CLASSES_MAX as u64;
    let spec = |cpus: u64| ClassSpec { demand: ResourceSet::new().with(CPU, cpus as f64), ..ClassSpec::default() };
    for number in 1..=count {
        let class = kit.core.class(&spec(number));
        kit.core.on_submit(class, Job(number, true), &mut kit.effects);
        kit.core.on_granted(Millis(0), class, lease(number), worker(number as u32), &mut kit.effects);
        kit.core.settle(&mut kit.effects);
    }
    assert!(kit.core.classes.len() as u64 > count);
    for number in 1..=count {
        kit.done(number, number, 500);
    }
    kit.core.on_time(Millis(LINGER_MS), &mut kit.effects);
    assert_eq!(returned(kit.take()).len() as u64, count);
    assert_eq!((kit.core.classes.len(), kit.core.index.by_spec.len()), (CLASSES_MAX, CLASSES_MAX));
    assert!(kit.core.classes.contains_key(&kit.class), "the first stays");
    assert!(kit.core.class(&spec(2)).0 as u64 > count, "a number is never used twice");
    // The node had an outdated demand.
    kit.core.on_granted(Millis(0), ClassId(2), lease(0), worker(1), &mut kit.effects);
    let effects = std::mem::take(&mut kit.effects);
    assert!(matches!(&effects[0], TaskSubmitterEffect::Demand(none) if (none.class, none.want) == (ClassId(2), 0)));
    assert_eq!(effects[1..], [TaskSubmitterEffect::Return(lease(0))]);
}

#[test]
fn cancelled_tasks_leave_the_queue_without_a_lease() {
    let mut kit = kit();
    for task in 0..10 {
        kit.core.on_submit(kit.class, Job(task, task % 5 == 0), &mut kit.effects);
    }
    kit.core.settle(&mut kit.effects);
    kit.take();
    for _ in 0..8 {
        kit.core.on_cancelled(&mut kit.effects);
    }
    let is_discard = |effect: &&TaskSubmitterEffect<Job>| matches!(effect, TaskSubmitterEffect::Discard(_));
    assert_eq!((kit.take().iter().filter(is_discard).count(), kit.core.queued), (8, 2));
}

#[test]
fn a_cancelled_task_does_not_keep_its_class_in_demand() {
    let mut kit = kit();
    kit.submit(0..100);
    for gpus in 1..=3 {
        let demand = ResourceSet::new().with("GPU", f64::from(gpus));
        let class = kit.core.class(&ClassSpec { demand, ..ClassSpec::default() });
        kit.core.on_submit(class, Job(100, false), &mut kit.effects);
        kit.core.settle(&mut kit.effects);
        kit.take();
        kit.core.on_cancelled(&mut kit.effects);
        let is_over = |effect: &TaskSubmitterEffect<Job>| matches!(effect, TaskSubmitterEffect::Demand(demand) if (demand.class, demand.want) == (class, 0));
        assert!(kit.take().iter().any(is_over));
    }
}

#[test]
fn a_task_goes_to_the_least_loaded_lease() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.take();
    kit.done(1, 0, 500);
    for number in 2..=100 {
        kit.grant(number);
    }
    kit.submit(1..201);
    let mut sent: Vec<u64> = kit.sent().into_iter().map(|(lease, _)| lease).collect();
    assert_eq!(sent[..100], (1..=100).collect::<Vec<u64>>()[..], "in the order of the grants where all are alike");
    sent.sort_unstable();
    assert_eq!(sent.chunks(2).filter(|pair| pair[0] == pair[1]).count(), 100, "each has two");
    kit.done(57, 57, 500);
    kit.submit(201..202);
    assert_eq!(kit.sent(), [(57, 201)]);
}

#[test]
fn a_lease_granted_twice_counts_once() {
    let mut kit = kit();
    kit.submit(0..2);
    kit.grant(1);
    kit.grant(1);
    assert_eq!(kit.sent(), [(1, 0)]);
}

#[test]
fn an_idle_recalled_lease_is_not_requested_again() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    kit.done(1, 0, 10);
    kit.take();
    kit.core.on_recalled(lease(1), &mut kit.effects);
    let effects = kit.take();
    assert!(
        matches!(&effects[0], TaskSubmitterEffect::Demand(demand) if demand.want == 0),
        "before the lease: {effects:?}"
    );
    assert_eq!(effects[1], TaskSubmitterEffect::Return(lease(1)));
}

#[test]
fn a_new_class_of_a_removed_group_gets_no_lease() {
    let mut kit = kit();
    let group = actinic_gcs::PlacementGroupId(7);
    let demand = ResourceSet::new().with(CPU, 1.0);
    kit.core.on_group_removed(group, &mut kit.effects);
    let strategy = actinic_actors_base::options::SchedulingStrategy::PlacementGroup { group, bundle: Some(1) };
    kit.class = kit.core.class(&ClassSpec { demand, strategy, retriable: true, ..ClassSpec::default() });
    kit.submit(0..1);
    assert!(matches!(&kit.take()[..], [TaskSubmitterEffect::Infeasible(_, why)] if why.contains("removed")));
}

#[test]
fn no_task_is_sent_into_a_removed_group() {
    let mut kit = kit();
    let group = actinic_gcs::PlacementGroupId(7);
    let demand = ResourceSet::new().with(CPU, 1.0);
    let strategy = actinic_actors_base::options::SchedulingStrategy::PlacementGroup { group, bundle: Some(0) };
    kit.class = kit.core.class(&ClassSpec { demand, strategy, retriable: true, ..ClassSpec::default() });
    kit.submit(0..3);
    kit.grant(1);
    kit.grant(2);
    assert_eq!(kit.sent(), [(1, 0), (2, 1)]);
    kit.done(2, 1, 1_000_000);
    assert_eq!(kit.sent(), [(2, 2)]);
    kit.done(2, 2, 1_000_000);
    kit.take();
    kit.submit(3..4);
    kit.submit(4..5);
    kit.take();
    // The second lease has a task, the first is idle, and the rest is queued.
    kit.core.on_group_removed(group, &mut kit.effects);
    let effects = kit.take();
    assert!(effects
        .iter()
        .any(|effect| matches!(effect, TaskSubmitterEffect::Infeasible(Job(4, _), why) if why.contains("removed"))));
    kit.submit(5..6);
    assert!(kit
        .take()
        .contains(&TaskSubmitterEffect::Infeasible(Job(5, true), "its placement group was removed".to_owned())));
    kit.done(1, 0, 1);
    assert!(kit.take().contains(&TaskSubmitterEffect::Return(lease(1))));
    kit.done(2, 3, 1);
    assert!(kit.take().contains(&TaskSubmitterEffect::Return(lease(2))));
}

#[test]
fn a_surplus_lease_does_not_raise_the_demand() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.grant(1);
    assert_eq!(kit.sent(), [(1, 0)]);
    kit.done(1, 0, 10);
    kit.take();
    // The node grants a new lease while the returned one is on its way: the new demand arrives later.
    kit.core.on_time(Millis(10_000), &mut kit.effects);
    kit.core.settle(&mut kit.effects);
    let effects = kit.take();
    assert!(
        matches!(effects.iter().rfind(|e| matches!(e, TaskSubmitterEffect::Demand(_))), Some(TaskSubmitterEffect::Demand(d)) if d.want == 0)
    );
    assert_eq!(returned(effects), [1]);
    kit.grant(2);
    kit.core.settle(&mut kit.effects);
    assert_eq!(kit.wanted(), [0], "the node may have an outdated demand, so it is sent again");
    kit.core.on_time(Millis(20_000), &mut kit.effects);
    kit.core.settle(&mut kit.effects);
    assert_eq!(returned(kit.take()), [2]);
}

#[test]
fn an_unmet_demand_is_repeated() {
    let mut kit = kit();
    kit.submit(0..1);
    kit.core.settle(&mut kit.effects);
    assert_eq!(kit.wanted(), [1]);
    for second in 1..=3 {
        kit.core.on_time(Millis(second * 1_000), &mut kit.effects);
        assert_eq!(kit.wanted(), [1], "the node may have ignored it");
    }
    kit.grant(1);
    kit.take();
    kit.core.on_time(Millis(4_000), &mut kit.effects);
    assert_eq!(kit.wanted(), [0; 0]);
}

#[test]
fn short_tasks_without_a_demand_request_few_workers() {
    let mut kit = kit();
    kit.class = kit.core.class(&ClassSpec { retriable: true, ..ClassSpec::default() });
    kit.submit(0..1);
    kit.grant(1);
    kit.done(1, 0, 1_000);
    kit.take();
    kit.submit(1..10_000);
    assert_eq!(kit.wanted(), [16]);
}

#[test]
fn stalled_workers_with_a_small_demand_are_replaced_singly() {
    for cpus in [0, Quantity::UNIT / 100] {
        let mut kit = kit();
        let mut spec = ClassSpec { retriable: true, ..ClassSpec::default() };
        spec.demand.set("CPU", Quantity(cpus));
        kit.class = kit.core.class(&spec);
        kit.submit(0..1);
        kit.grant(1);
        kit.done(1, 0, 20);
        kit.submit(1..10_000);
        for number in 2..=16 {
            kit.grant(number);
        }
        assert_eq!(kit.wanted().last(), Some(&16));
        for now in [0, 10 * STALLED_MS] {
            kit.core.on_time(Millis(now), &mut kit.effects);
        }
        assert_eq!(kit.wanted(), [17]);
    }
}

// Guarantee on a cluster: Tasks that wait for children with a scarce resource, such as a GPU, each keep a worker process. Their number
// grows by up to five a second on each node, and more slowly beside other jobs. They use almost no CPU time.
#[test]
fn an_owner_without_leases_rests_until_something_changes() {
    use super::ticks::{Activity, TickPace};
    let mut kit = kit();
    let mut pace = TickPace::default();
    assert_eq!(pace.on_tick(&kit.core), None);
    for task in 0..2 {
        kit.submit(task..task + 1);
        assert_eq!(pace.on_tick(&kit.core), Some(Activity::Queueing));
        assert!((0..100).any(|_| pace.on_tick(&kit.core) == Some(Activity::AtRest)));
    }
    kit.grant(1);
    assert!((0..100).all(|_| pace.on_tick(&kit.core) == Some(Activity::Queueing)));
}

#[test]
fn a_lease_that_has_lent_its_cpus_runs_no_other_function() {
    for (next, expected) in [(1..2, vec![]), (1..1, vec![1]), (FUNCTION_BASE..FUNCTION_BASE + 1, vec![1])] {
        let mut kit = kit();
        kit.submit(0..1);
        kit.grant(1);
        kit.core.on_long_loan(lease(1));
        kit.submit(next);
        kit.done(1, 0, 100_000);
        assert_eq!(returned(kit.take()), expected);
    }
}
