//! Tests of the scheduler core.

use actinic_actors_base::placement::PlacementStrategy;
use actinic_gcs::resources::MEMORY;

use super::*;

type Core = SchedulerCore<u32>;
type Effects = Vec<SchedulerEffect<u32>>;

fn core(cpus: f64, gpus: f64) -> Core {
    let total = ResourceSet::new().with(CPU, cpus).with(GPU, gpus).with(MEMORY, 1e9);
    SchedulerCore::new(NodeId(1), NodeResources::new(total))
}

fn submit(core: &mut Core, task: u32, demand: ResourceSet) -> Effects {
    let mut effects = Vec::new();
    core.on_submit(task, demand, SchedulingStrategy::Default, &mut effects);
    core.dispatch(&mut effects);
    core.sanity_check();
    effects
}

fn gpu(units: f64) -> ResourceSet {
    ResourceSet::new().with(GPU, units)
}

fn started(effects: &Effects) -> Vec<(u32, u64, Vec<u32>)> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            SchedulerEffect::Start { task, grant, gpus } => Some((*task, *grant, gpus.clone())),
            _ => None,
        })
        .collect()
}

fn finish(core: &mut Core, grant: u64, tasks_wait: bool) -> Effects {
    let mut effects = Vec::new();
    core.on_finished(grant, tasks_wait, &mut effects);
    core.dispatch(&mut effects);
    core.sanity_check();
    effects
}

fn returned(core: &mut Core, count: u32) -> Effects {
    let mut effects = Vec::new();
    core.on_permits_returned(count, &mut effects);
    core.dispatch(&mut effects);
    core.sanity_check();
    effects
}

// Guarantee: A task can read the ids of its devices.
// Also tested by `two_halves_share_a_device`.
#[test]
fn each_task_gets_its_own_device() {
    let mut core = core(2.0, 2.0);
    let first = started(&submit(&mut core, 1, gpu(1.0)));
    let second = started(&submit(&mut core, 2, gpu(1.0)));
    assert_eq!((first[0].2.clone(), second[0].2.clone()), (vec![0], vec![1]));
    assert!(started(&submit(&mut core, 3, gpu(1.0))).is_empty());
    assert_eq!(started(&finish(&mut core, second[0].1, false))[0].2, vec![1]);
}

// Guarantee: Embedded, a task that waits in `get` also runs a queued synchronous task with a demand, if its own CPUs suffice and the
// other resources are free. So such a recursion holds resources for its depth, not for its size.
#[test]
fn a_helper_takes_a_task_that_lacks_only_its_cpu() {
    let mut core = core(1.0, 1.0);
    let with_gpu = gpu(1.0).with(CPU, 1.0);
    let wide = ResourceSet::new().with(CPU, 1.0).with(MEMORY, 1.0);
    for (task, demand) in [(1, &with_gpu), (2, &with_gpu), (3, &wide)] {
        assert!(started(&submit(&mut core, task, demand.clone())).is_empty(), "the run queue has the CPU");
    }
    let mut help = |task: u32, demand: &ResourceSet, holder: Option<u64>| {
        let granted = core.on_help(|other| *other == task, demand, holder, &mut Vec::new());
        core.sanity_check();
        granted
    };
    let (grant, gpus) = help(2, &with_gpu, None).unwrap();
    assert_eq!(gpus, [0]);
    assert_eq!(help(1, &with_gpu, None), None, "the GPU is taken");
    assert_eq!(help(3, &wide, Some(grant)), None, "this grant has no CPU");
    assert!(help(3, &wide, None).is_some());
    assert_eq!(help(3, &wide, None), None, "it has left the queue");
}

#[test]
fn two_halves_share_a_device() {
    let mut core = core(2.0, 1.0);
    let all: Vec<_> = (0..2).flat_map(|n| started(&submit(&mut core, n, gpu(0.5)))).map(|s| s.2).collect();
    assert_eq!(all, vec![vec![0], vec![0]]);
}

// Guarantee: Ordinary tasks and tasks with other demands do not starve each other.
// Also tested by `the_run_queue_gets_a_cpu_between_two_tasks_of_all_cpus`, `an_ordinary_task_starts_between_two_tasks_of_all_cpus`.
#[test]
fn a_wide_task_gets_cpus_back_from_the_run_queue() {
    let mut core = core(2.0, 0.0);
    let effects = submit(&mut core, 1, ResourceSet::new().with(CPU, 2.0));
    assert_eq!(effects, vec![SchedulerEffect::Reclaim(2)]);
    assert!(started(&returned(&mut core, 1)).is_empty());
    let run = started(&returned(&mut core, 1));
    assert_eq!(run[0].0, 1);
    assert_eq!(finish(&mut core, run[0].1, false), vec![SchedulerEffect::Lend(2)]);
}

#[test]
fn a_task_that_waits_for_other_grants_takes_no_cpu_from_the_run_queue() {
    let mut core = core(4.0, 0.0);
    let cpus = |units: f64| ResourceSet::new().with(CPU, units);
    submit(&mut core, 1, cpus(2.0));
    let holder = started(&returned(&mut core, 2));
    assert_eq!(submit(&mut core, 2, cpus(4.0)), vec![]);
    let group = GroupRequest {
        id: PlacementGroupId(7),
        bundles: vec![cpus(3.0)],
        strategy: PlacementStrategy::Pack,
        wait_for_nodes: false,
    };
    let mut effects = Vec::new();
    core.on_create_group(group, &mut effects).expect("it fits into the node");
    core.dispatch(&mut effects);
    assert_eq!(effects, vec![]);
    assert_eq!(finish(&mut core, holder[0].1, false), vec![SchedulerEffect::Reclaim(2)]);
}

/// A core with one CPU, and the grant of a call that has it.
fn core_with_actor() -> (Core, u64) {
    let mut core = core(1.0, 0.0);
    submit(&mut core, 1, ResourceSet::new().with(CPU, 1.0).with(MEMORY, 1.0));
    let actor = started(&returned(&mut core, 1))[0].1;
    (core, actor)
}

#[test]
fn a_grant_lends_its_cpus_while_any_of_its_calls_waits() {
    let (mut core, actor) = core_with_actor();
    let mut effects = Vec::new();
    core.on_blocked(actor, &mut effects);
    core.on_blocked(actor, &mut effects);
    core.on_unblocked(actor);
    core.dispatch(&mut effects);
    assert_eq!(effects, vec![SchedulerEffect::Lend(1)]);
}

#[test]
fn a_grant_that_continues_gets_the_next_free_cpu() {
    let (mut core, actor) = core_with_actor();
    let mut effects = Vec::new();
    core.on_blocked(actor, &mut effects);
    core.dispatch(&mut effects);
    core.on_unblocked(actor);
    core.dispatch(&mut effects);
    assert_eq!(effects, vec![SchedulerEffect::Lend(1), SchedulerEffect::Reclaim(1)]);
    assert_eq!(returned(&mut core, 1), vec![]);
    assert!(core.free().of(CPU).is_zero());
}

#[test]
fn the_run_queue_gets_a_cpu_between_two_tasks_of_all_cpus() {
    let mut core = core(1.0, 0.0);
    let wide = || ResourceSet::new().with(CPU, 1.0).with(MEMORY, 1.0);
    submit(&mut core, 1, wide());
    let run = started(&returned(&mut core, 1));
    submit(&mut core, 2, wide());
    let effects = finish(&mut core, run[0].1, true);
    assert_eq!(effects, vec![SchedulerEffect::Lend(1), SchedulerEffect::Reclaim(1)]);
    assert_eq!(started(&returned(&mut core, 1))[0].0, 2);
}

#[test]
fn a_blocked_task_releases_its_cpu_and_keeps_its_gpu() {
    let mut core = core(1.0, 1.0);
    let both = ResourceSet::new().with(CPU, 1.0).with(GPU, 1.0);
    submit(&mut core, 1, both.clone());
    let run = started(&returned(&mut core, 1));
    let mut effects = Vec::new();
    core.on_blocked(run[0].1, &mut effects);
    core.dispatch(&mut effects);
    assert_eq!(effects, vec![SchedulerEffect::Lend(1)]);
    assert!(started(&submit(&mut core, 2, gpu(1.0))).is_empty());
    core.on_unblocked(run[0].1);
    core.sanity_check();
    assert_eq!(started(&finish(&mut core, run[0].1, false))[0].0, 2);
}

#[test]
fn a_smaller_demand_overtakes_one_that_does_not_fit() {
    let mut core = core(1.0, 1.0);
    let run = started(&submit(&mut core, 1, gpu(0.5)));
    assert!(started(&submit(&mut core, 2, gpu(1.0))).is_empty());
    assert_eq!(started(&submit(&mut core, 3, gpu(0.5)))[0].0, 3);
    assert!(core.explain(|task| *task == 2).is_some_and(|text| text.contains("GPU: 1")));
    assert!(core.explain(|task| *task == run[0].0).is_none());
}

#[test]
fn a_group_takes_its_bundles_from_the_run_queue_s_cpus() {
    let mut core = core(2.0, 0.0);
    let id = PlacementGroupId(7);
    let bundles = vec![ResourceSet::new().with(CPU, 1.0); 2];
    let request = GroupRequest { id, bundles, strategy: PlacementStrategy::Pack, wait_for_nodes: false };
    let mut effects = Vec::new();
    core.on_create_group(request, &mut effects).expect("it fits");
    core.dispatch(&mut effects);
    assert_eq!(effects, vec![SchedulerEffect::Reclaim(2)]);
    assert_eq!(returned(&mut core, 2), vec![SchedulerEffect::Placed(id)]);
    let strategy = SchedulingStrategy::PlacementGroup { group: id, bundle: Some(1) };
    let mut effects = Vec::new();
    core.on_submit(5, ResourceSet::new().with(CPU, 1.0), strategy, &mut effects);
    core.dispatch(&mut effects);
    assert_eq!(started(&effects)[0].0, 5);
    core.on_remove_group(id, &mut effects);
    core.sanity_check();
}

#[test]
fn strict_spread_over_one_node_is_refused_with_its_reason() {
    let mut core = core(2.0, 0.0);
    let request = GroupRequest {
        id: PlacementGroupId(7),
        bundles: vec![ResourceSet::new().with(CPU, 1.0); 2],
        strategy: PlacementStrategy::StrictSpread,
        wait_for_nodes: false,
    };
    let error = core.on_create_group(request, &mut Vec::new()).expect_err("one node is too few");
    assert!(error.to_string().contains("different nodes"), "{error}");
}

// Guarantee: Cancelled tasks do not accumulate in memory while the resources that they have waited for are busy.
#[test]
fn cancelled_tasks_leave_the_queue_while_their_resource_is_busy() {
    const TASKS: u32 = 10_000;
    let mut core = core(1.0, 1.0);
    let holder = started(&submit(&mut core, 0, gpu(1.0)));
    let mut effects = Vec::new();
    for task in 1..=TASKS {
        core.on_submit(task, gpu(if task % 2 == 0 { 1.0 } else { 0.5 }), SchedulingStrategy::Default, &mut effects);
    }
    core.dispatch(&mut effects);
    for last in 1..TASKS {
        core.on_cancelled(|task| *task <= last, &mut effects);
    }
    core.sanity_check();
    let discarded = |effect: &SchedulerEffect<u32>| match effect {
        SchedulerEffect::Discard(tasks) => tasks.len(),
        other => panic!("{other:?}"),
    };
    let discarded: Vec<usize> = effects.iter().map(discarded).collect();
    assert_eq!(discarded.iter().sum::<usize>(), TASKS as usize - 1);
    assert!(discarded.len() < 20, "each search is worth its cost: {discarded:?}");
    assert_eq!(started(&finish(&mut core, holder[0].1, false))[0].0, TASKS, "the last task was not cancelled");
}

#[test]
fn later_tasks_leave_resources_to_a_starving_one() {
    let mut core = core(2.0, 2.0);
    let mut running: Vec<u64> = (0..2).map(|task| started(&submit(&mut core, task, gpu(1.0)))[0].1).collect();
    submit(&mut core, 100, gpu(2.0));
    let starts_at = (0..2_000).step_by(20).find(|now| {
        core.on_time(actinic_gcs::Millis(*now));
        let mut effects = submit(&mut core, 2, gpu(1.0));
        effects.extend(finish(&mut core, running.remove(0), false));
        running.extend(started(&effects).iter().map(|(_, grant, _)| grant));
        started(&effects).iter().any(|(task, ..)| *task == 100)
    });
    assert_eq!(starts_at, Some(500));
}

#[test]
fn nothing_is_reserved_for_a_task_behind_an_earlier_one() {
    let mut core = core(2.0, 2.0);
    submit(&mut core, 0, gpu(1.0));
    submit(&mut core, 100, gpu(2.0));
    for now in (0..2_000).step_by(20) {
        core.on_time(actinic_gcs::Millis(now));
        let grant = started(&submit(&mut core, 1, gpu(1.0)))[0].1;
        finish(&mut core, grant, false);
    }
}
