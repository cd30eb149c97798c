//! Tests of resources: CPUs, GPUs, memory, custom resources, placement groups and infeasible demands.

use std::sync::atomic::{AtomicUsize, Ordering};

use actinic::{prelude::*, Error, PlacementGroup, TaskErrorKind};

use crate::kit::{self, eventually, failure, test, wait_for_start, Gate, PATIENCE};

#[path = "../support/lending.rs"]
mod lending;

fn cpus(units: f64) -> ResourceSet {
    ResourceSet::new().with("CPU", units)
}

fn free(rt: &Runtime, name: &str) -> f64 {
    rt.available_resources().of(name).units()
}

#[remote]
fn visit(gate: Gate) -> Vec<u32> {
    let _inside = gate.enter();
    for _ in 0..10 {
        std::thread::yield_now();
    }
    actinic::gpu_ids()
}

#[remote]
fn hold(gate: Gate) -> Vec<u32> {
    gate.pass();
    actinic::gpu_ids()
}

#[remote]
fn meet(gate: Gate, count: usize) -> Vec<u32> {
    gate.meet(count);
    actinic::gpu_ids()
}

#[remote]
fn one() -> i64 {
    1
}

#[remote]
struct Tenant;

#[remote]
impl Tenant {
    fn new() -> Self {
        Self
    }

    fn gpus(&self) -> Vec<u32> {
        actinic::gpu_ids()
    }

    async fn gpus_async(&self) -> Vec<u32> {
        tokio::task::yield_now().await;
        actinic::gpu_ids()
    }
}

fn infeasible<T>(result: Result<T, TaskError>) -> String {
    let error = failure(result);
    match error.kind() {
        TaskErrorKind::Infeasible { .. } => error.to_string(),
        _ => panic!("{error}"),
    }
}

// --- CPUs ----------------------------------------------------------------------------------------------------------

#[test]
fn concurrent_tasks_never_exceed_the_cpus() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let gate = Gate::new();
        let all: Vec<_> = (0..300).map(|_| visit.remote(gate)).collect();
        rt.get_timeout(&all, PATIENCE).unwrap();
        assert!(gate.inside_most() <= 2, "{} at once", gate.inside_most());
    });
}

#[test]
fn tasks_of_all_cpus_never_overlap_each_other_or_ordinary_ones() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let wide = Gate::new();
        let both = Gate::new();
        let wides: Vec<_> = (0..100).map(|_| visit.options().num_cpus(2.0).remote(wide)).collect();
        rt.get_timeout(&wides, PATIENCE).unwrap();
        assert_eq!(wide.inside_most(), 1);
        let mixed: Vec<_> = (0..200)
            .map(|n| if n % 2 == 0 { visit.remote(both) } else { visit.options().num_cpus(2).remote(both) })
            .collect();
        rt.get_timeout(&mixed, PATIENCE).unwrap();
        assert!(both.inside_most() <= 2, "{} at once", both.inside_most());
        eventually("all is free again", || free(&rt, "CPU") == 2.0);
    });
}

#[test]
fn fractions_of_a_cpu_add_up() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        let gate = Gate::new();
        let quarter = || meet.options().num_cpus(0.25);
        let four: Vec<_> = (0..4).map(|_| quarter().remote(gate, 4)).collect();
        rt.get_timeout(&four, PATIENCE).unwrap();
        let gate = Gate::new();
        let many: Vec<_> = (0..100).map(|_| visit.options().num_cpus(0.5).remote(gate)).collect();
        rt.get_timeout(&many, PATIENCE).unwrap();
        assert!(gate.inside_most() <= 2);
        let gate = Gate::new();
        let free_of_charge: Vec<_> = (0..20).map(|_| meet.options().num_cpus(0).remote(gate, 20)).collect();
        rt.get_timeout(&free_of_charge, PATIENCE).unwrap();
    });
}

#[test]
fn neither_plain_nor_wide_tasks_starve() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        for memory in [0, 1] {
            let wide = || if memory == 0 { one.options().num_cpus(0.5) } else { one.options().memory(1) };
            // Each kind has more tasks while the other one waits.
            let mut plain: Vec<_> = (0..50).map(|_| one.remote()).collect();
            let mut wides: Vec<_> = (0..50).map(|_| wide().remote()).collect();
            for _ in 0..20 {
                let (ready, rest) = rt.wait(&plain, 1, PATIENCE).unwrap();
                assert!(!ready.is_empty(), "plain tasks starve");
                plain = rest;
                plain.extend((0..ready.len()).map(|_| one.remote()));
                let (ready, rest) = rt.wait(&wides, 1, PATIENCE).unwrap();
                assert!(!ready.is_empty(), "wide tasks starve");
                wides = rest;
                wides.extend((0..ready.len()).map(|_| wide().remote()));
            }
            assert_eq!(rt.get_timeout(&plain, PATIENCE).unwrap().len(), 50);
            assert_eq!(rt.get_timeout(&wides, PATIENCE).unwrap().len(), 50);
        }
        eventually("all is free again", || free(&rt, "CPU") == 1.0);
    });
}

#[remote]
fn endless(stop: Gate, turns: Gate) -> i64 {
    turns.arrive();
    if stop.log().is_empty() {
        drop(endless.remote(stop, turns));
    }
    1
}

#[test]
fn a_wide_task_gets_its_turn_among_endless_plain_ones() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let stop = Gate::new();
        let turns = Gate::new();
        let seeds: Vec<_> = (0..8).map(|_| endless.remote(stop, turns)).collect();
        rt.wait(&seeds, 1, PATIENCE).unwrap();
        for _ in 0..5 {
            assert_eq!(rt.get_timeout(&one.options().num_cpus(2).remote(), PATIENCE).unwrap(), 1);
        }
        let so_far = turns.arrived();
        turns.wait_for(so_far + 100);
        stop.note("stop");
        eventually("all have ended", || rt.graph().tasks.iter().all(|task| task.state == "Done"));
    });
}

#[remote]
fn nested_wide(depth: u32) -> u32 {
    match depth {
        0 => 0,
        _ => actinic::get(&nested_wide.options().num_cpus(2).remote(depth - 1)).unwrap() + 1,
    }
}

#[test]
fn a_wide_task_that_blocks_releases_its_cpus() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        assert_eq!(rt.get_timeout(&nested_wide.options().num_cpus(2).remote(50), PATIENCE).unwrap(), 50);
        eventually("all is free again", || free(&rt, "CPU") == 2.0);
    });
}

// --- GPUs ----------------------------------------------------------------------------------------------------------

#[test]
fn whole_gpus_are_distinct_and_fractions_share_one() {
    test(|| {
        let rt = Runtime::builder().num_cpus(4).num_gpus(4).init().unwrap();
        let gate = Gate::new();
        let whole: Vec<_> = (0..4).map(|_| meet.options().num_gpus(1).remote(gate, 4)).collect();
        let mut ids: Vec<u32> = rt.get_timeout(&whole, PATIENCE).unwrap().concat();
        ids.sort_unstable();
        assert_eq!(ids, [0, 1, 2, 3]);

        let gate = Gate::new();
        let pairs: Vec<_> = (0..2).map(|_| meet.options().num_gpus(2).remote(gate, 2)).collect();
        let mut ids: Vec<u32> = rt.get_timeout(&pairs, PATIENCE).unwrap().concat();
        ids.sort_unstable();
        assert_eq!(ids, [0, 1, 2, 3]);

        let gate = Gate::new();
        let halves: Vec<_> = (0..8).map(|_| meet.options().num_cpus(0.5).num_gpus(0.5).remote(gate, 8)).collect();
        let ids: Vec<u32> = rt.get_timeout(&halves, PATIENCE).unwrap().concat();
        for gpu in 0..4 {
            assert_eq!(ids.iter().filter(|id| **id == gpu).count(), 2, "{ids:?}");
        }
        assert!(actinic::gpu_ids().is_empty() && rt.get(&visit.remote(Gate::new())).unwrap().is_empty());
        eventually("all is free again", || free(&rt, "GPU") == 4.0);
    });
}

#[test]
fn an_actor_holds_its_gpus_as_long_as_it_lives() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).num_gpus(2).init().unwrap();
        let tenants: Vec<_> = (0..2).map(|_| Tenant::options().num_gpus(1).remote()).collect();
        let a = tenants[0].gpus();
        let b = tenants[1].gpus_async();
        let a = rt.get_timeout(&a, PATIENCE).unwrap();
        let b = rt.get_timeout(&b, PATIENCE).unwrap();
        assert_eq!((a.len(), b.len()), (1, 1));
        assert_ne!(a, b);
        assert_eq!(free(&rt, "GPU"), 0.0);
        let waiting = Tenant::options().num_gpus(1).remote();
        let late = waiting.gpus();
        assert!(failure(rt.get_timeout(&late, Duration::from_millis(20))).is_timeout());
        drop(tenants);
        assert_eq!(rt.get_timeout(&late, PATIENCE).unwrap().len(), 1);
        waiting.kill();
        eventually("all is free again", || free(&rt, "GPU") == 2.0);
    });
}

// --- custom resources and memory -----------------------------------------------------------------------------------

#[test]
fn memory_and_custom_resources_limit_concurrent_tasks() {
    test(|| {
        let rt = Runtime::builder().num_cpus(8).memory(1_000).resource("tpu", 3.0).init().unwrap();
        assert_eq!(rt.cluster_resources().of("tpu").units(), 3.0);
        let tpu = Gate::new();
        let memory = Gate::new();
        let tpus: Vec<_> = (0..60).map(|_| visit.options().resource("tpu", 1.5).remote(tpu)).collect();
        let memories: Vec<_> = (0..60).map(|_| visit.options().memory(400).remote(memory)).collect();
        rt.get_timeout(&tpus, PATIENCE).unwrap();
        rt.get_timeout(&memories, PATIENCE).unwrap();
        assert!(tpu.inside_most() <= 2 && memory.inside_most() <= 2);
        eventually("all is free again", || free(&rt, "tpu") == 3.0 && free(&rt, "memory") == 1_000.0);
    });
}

#[test]
fn an_infeasible_demand_fails_at_once() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).num_gpus(1).memory(100).init().unwrap();
        let text = infeasible(one.options().num_cpus(3).remote().try_get().unwrap());
        assert!(text.contains("one") && text.contains("CPU"), "{text}");
        infeasible(one.options().num_gpus(2).remote().try_get().unwrap());
        infeasible(one.options().memory(101).remote().try_get().unwrap());
        infeasible(one.options().resource("tpu", 1).remote().try_get().unwrap());
        infeasible(rt.get(&Tenant::options().num_gpus(2).remote().gpus()));
        let refused = Tenant::options().num_cpus(3).try_remote();
        assert!(matches!(refused, Err(Error::Task(error)) if matches!(error.kind(), TaskErrorKind::Infeasible { .. })));
        assert_eq!(rt.get(&one.remote()).unwrap(), 1);
    });
}

#[test]
fn a_task_for_another_node_is_refused() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        let other = actinic_gcs::ids::NodeId(1);
        let hard = SchedulingStrategy::NodeAffinity { node: other, soft: false };
        infeasible(rt.get_timeout(&one.options().scheduling_strategy(hard).remote(), PATIENCE));
        let soft = SchedulingStrategy::NodeAffinity { node: other, soft: true };
        assert_eq!(rt.get_timeout(&one.options().scheduling_strategy(soft).remote(), PATIENCE).unwrap(), 1);
        let here = SchedulingStrategy::NodeAffinity { node: rt.node_id(), soft: false };
        assert_eq!(rt.get_timeout(&one.options().scheduling_strategy(here).remote(), PATIENCE).unwrap(), 1);
        let spread = one.options().scheduling_strategy(SchedulingStrategy::Spread).remote();
        assert_eq!(rt.get_timeout(&spread, PATIENCE).unwrap(), 1);
    });
}

// --- explain -------------------------------------------------------------------------------------------------------

#[test]
fn explain_names_the_resource_that_a_task_waits_for() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).num_gpus(1).init().unwrap();
        let gate = Gate::new();
        let holder = hold.options().num_gpus(1).remote(gate);
        wait_for_start(&rt, &holder, gate, 1);
        let waiting: Vec<_> = (0..2).map(|_| one.options().num_gpus(1).remote()).collect();
        eventually("both wait", || rt.explain(&waiting[1]).contains("before it"));
        let text = rt.explain(&waiting[1]);
        for part in ["one", "it waits for", "GPU", "free are", "1 tasks of the same demand are before it"] {
            assert!(text.contains(part), "{text}");
        }
        gate.open();
        rt.get_timeout(&waiting, PATIENCE).unwrap();
    });
}

// --- placement groups ----------------------------------------------------------------------------------------------

fn group(rt: &Runtime, bundles: Vec<ResourceSet>, strategy: PlacementStrategy) -> PlacementGroup {
    let group = rt.placement_group(bundles, strategy).unwrap();
    assert!(group.wait(PATIENCE).unwrap());
    group
}

#[test]
fn one_node_holds_groups_of_all_strategies_but_strict_spread() {
    test(|| {
        let rt = Runtime::builder().num_cpus(4).init().unwrap();
        for strategy in [PlacementStrategy::Pack, PlacementStrategy::Spread, PlacementStrategy::StrictPack] {
            let group = group(&rt, vec![cpus(1.0), cpus(1.0)], strategy);
            assert_eq!(group.bundles().len(), 2);
            rt.get_timeout(&group.ready(), PATIENCE).unwrap();
            assert_eq!(free(&rt, "CPU"), 2.0);
            rt.remove_placement_group(&group);
            eventually("it gives its CPUs back", || free(&rt, "CPU") == 4.0);
        }
        let one_bundle = group(&rt, vec![cpus(1.0)], PlacementStrategy::StrictSpread);
        rt.remove_placement_group(&one_bundle);
        let error = rt.placement_group(vec![cpus(1.0), cpus(1.0)], PlacementStrategy::StrictSpread);
        assert!(matches!(error, Err(Error::PlacementGroup(_))));
        assert!(rt.placement_group(vec![cpus(3.0), cpus(2.0)], PlacementStrategy::Pack).is_err());
        assert!(rt.placement_group(Vec::new(), PlacementStrategy::Pack).is_err());
        assert_eq!(rt.get_timeout(&one.options().num_cpus(4).remote(), PATIENCE).unwrap(), 1);
    });
}

#[test]
fn tasks_and_actors_run_in_the_bundles_of_a_group() {
    test(|| {
        let rt = Runtime::builder().num_cpus(3).num_gpus(2).init().unwrap();
        let bundles = vec![cpus(1.0).with("GPU", 1.0), cpus(1.0).with("GPU", 1.0)];
        let group = group(&rt, bundles, PlacementStrategy::Pack);
        let gate = Gate::new();
        let in_bundle = |bundle| meet.options().num_gpus(1).placement_group(&group, bundle).remote(gate, 2);
        let ids = rt.get_timeout(&[in_bundle(0), in_bundle(1)], PATIENCE).unwrap();
        assert!(ids[0].len() == 1 && ids[1].len() == 1 && ids[0] != ids[1], "{ids:?}");
        let tenant = Tenant::options().num_gpus(1).placement_group(&group, 0).remote();
        assert_eq!(rt.get_timeout(&tenant.gpus(), PATIENCE).unwrap(), ids[0], "the bundle's own device");

        // The bundle is full now: another task waits for the end of the actor, and one outside of the group for a GPU.
        let inside = visit.options().num_cpus(0).num_gpus(1).placement_group(&group, 0).remote(Gate::new());
        let outside = visit.options().num_gpus(1).remote(Gate::new());
        assert!(failure(rt.get_timeout(&inside, Duration::from_millis(20))).is_timeout());
        let text = rt.explain(&inside);
        assert!(text.contains("in bundle 0 of placement group"), "{text}");
        drop(tenant);
        assert_eq!(rt.get_timeout(&inside, PATIENCE).unwrap(), ids[0]);
        assert!(!outside.is_ready());
        rt.remove_placement_group(&group);
        assert_eq!(rt.get_timeout(&outside, PATIENCE).unwrap().len(), 1);
        eventually("all is free again", || free(&rt, "CPU") == 3.0 && free(&rt, "GPU") == 2.0);
    });
}

// Guarantee: An actor without resource demands waits for its placement group, too.
#[test]
fn an_actor_without_a_demand_waits_for_its_group() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        let first = group(&rt, vec![cpus(1.0)], PlacementStrategy::Pack);
        let second = rt.placement_group(vec![cpus(1.0)], PlacementStrategy::Pack).unwrap();
        let tenant = Tenant::options().placement_group(&second, None).remote();
        let call = tenant.gpus();
        rt.get_timeout(&Tenant::remote().gpus(), PATIENCE).unwrap();
        assert!(!call.is_ready(), "{}", rt.explain(&call));
        rt.remove_placement_group(&first);
        rt.get_timeout(&call, PATIENCE).unwrap();
        rt.remove_placement_group(&second);
        eventually("the actor has ended with its group", || free(&rt, "CPU") == 1.0);

        let elsewhere = SchedulingStrategy::NodeAffinity { node: actinic_gcs::ids::NodeId(1), soft: false };
        let nowhere = Tenant::options().scheduling_strategy(elsewhere).remote();
        let error = failure(rt.get_timeout(&nowhere.gpus(), PATIENCE));
        assert!(error.to_string().contains("there is no node"), "{error}");
    });
}

#[test]
fn a_demand_too_large_for_its_bundle_fails_at_once() {
    test(|| {
        let rt = Runtime::builder().num_cpus(4).init().unwrap();
        let group = group(&rt, vec![cpus(1.0), cpus(2.0)], PlacementStrategy::Pack);
        infeasible(one.options().num_cpus(2).placement_group(&group, 0).remote().try_get().unwrap());
        infeasible(one.options().num_cpus(3).placement_group(&group, None).remote().try_get().unwrap());
        infeasible(one.options().placement_group(&group, 2).remote().try_get().unwrap());
        assert_eq!(
            rt.get_timeout(&one.options().num_cpus(2).placement_group(&group, None).remote(), PATIENCE).unwrap(),
            1
        );
        rt.remove_placement_group(&group);
        infeasible(rt.get_timeout(&one.options().placement_group(&group, 0).remote(), PATIENCE));
    });
}

#[test]
fn explain_shows_a_group_that_waits_for_busy_resources() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let gate = Gate::new();
        let holders = [hold.remote(gate), hold.remote(gate)];
        wait_for_start(&rt, &holders[0], gate, 2);
        let waiting = rt.placement_group(vec![cpus(2.0)], PlacementStrategy::Pack).unwrap();
        assert!(!waiting.wait(Duration::from_millis(20)).unwrap());
        let task = one.options().placement_group(&waiting, 0).remote();
        eventually("the task waits", || rt.explain(&task).contains("placement group"));
        gate.open();
        assert!(waiting.wait(PATIENCE).unwrap());
        assert_eq!(rt.get_timeout(&task, PATIENCE).unwrap(), 1);
        rt.remove_placement_group(&waiting);
        assert_eq!(rt.get_timeout(&holders, PATIENCE).unwrap().len(), 2);
        assert_eq!(rt.get_timeout(&one.remote(), PATIENCE).unwrap(), 1);
    });
}

#[test]
fn a_removed_group_fails_its_waiting_tasks() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let group = group(&rt, vec![cpus(1.0)], PlacementStrategy::Pack);
        let gate = Gate::new();
        let holder = hold.options().placement_group(&group, 0).remote(gate);
        wait_for_start(&rt, &holder, gate, 1);
        let queued = one.options().placement_group(&group, 0).remote();
        let tenant = Tenant::options().num_cpus(1).placement_group(&group, 0).remote();
        let call = tenant.gpus();
        let exit = tenant.watch();
        rt.remove_placement_group(&group);
        infeasible(rt.get_timeout(&queued, PATIENCE));
        assert!(rt.get_timeout(&call, PATIENCE).is_err());
        rt.get_timeout(&exit, PATIENCE).unwrap();
        gate.open();
        rt.get_timeout(&holder, PATIENCE).unwrap();
        eventually("all is free again", || free(&rt, "CPU") == 2.0);
    });
}

#[test]
fn the_actors_of_a_removed_group_end() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let group = group(&rt, vec![cpus(2.0)], PlacementStrategy::Pack);
        let tenant = Tenant::options().num_cpus(1).placement_group(&group, 0).remote();
        rt.get_timeout(&tenant.gpus(), PATIENCE).unwrap();
        rt.remove_placement_group(&group);
        assert!(rt.get_timeout(&tenant.gpus(), PATIENCE).is_err());
        eventually("all is free again", || free(&rt, "CPU") == 2.0);
    });
}

#[test]
fn cancelled_tasks_release_their_resources() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).num_gpus(1).init().unwrap();
        for _ in 0..200 {
            let tasks: Vec<_> = (0..4).map(|_| one.options().num_gpus(1).remote()).collect();
            for task in &tasks {
                rt.cancel(task);
            }
            rt.wait(&tasks, 4, PATIENCE).unwrap();
        }
        eventually("all is free again", || free(&rt, "GPU") == 1.0 && free(&rt, "CPU") == 1.0);
        assert_eq!(rt.get_timeout(&one.options().num_gpus(1).remote(), PATIENCE).unwrap(), 1);
    });
}

// Guarantee: Embedded, tasks with many different demands are scheduled about as fast as tasks with equal demands, and do not delay
// other tasks.
// Also tested by `an_indexed_search_equals_a_linear_search`.
#[test]
fn many_different_demands_delay_no_task() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).memory(1 << 30).init().unwrap();
        let different = |at: u64| one.options().memory((400 << 20) + at * 4_096).remote();
        let all: Vec<_> = (0..3_000).map(different).collect();
        // Ordinary tasks run in the meantime.
        assert_eq!(rt.get_timeout(&one.remote(), PATIENCE).unwrap(), 1);
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap().len(), 3_000);
        eventually("all is free again", || free(&rt, "CPU") == 2.0);
    });
}

// Guarantee: `ready()` of a placement group fails if the group is removed, or the runtime ends, before it is placed.
#[test]
fn a_group_that_is_removed_before_it_is_placed_is_never_ready() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).init().unwrap();
        let _first = group(&rt, vec![cpus(1.0)], PlacementStrategy::Pack);
        let second = rt.placement_group(vec![cpus(1.0)], PlacementStrategy::Pack).unwrap();
        rt.remove_placement_group(&second);
        assert!(infeasible(rt.get_timeout(&second.ready(), PATIENCE)).contains("removed"));
        let third = rt.placement_group(vec![cpus(1.0)], PlacementStrategy::Pack).unwrap();
        rt.clone().shutdown();
        assert!(!failure(rt.get_timeout(&third.ready(), PATIENCE)).is_timeout());
        assert!(rt.available_resources().is_empty(), "the request fails at once");
    });
}

// Guarantee: A negative, infinite or undefined (NaN) quantity is an error that names the resource.
// Also tested by `the_error_names_an_invalid_quantity`.
#[test]
fn the_error_names_an_invalid_resource_quantity() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).num_gpus(1).init().unwrap();
        for units in [f64::NAN, -1.0, f64::INFINITY, f64::NEG_INFINITY] {
            let refused = [
                one.options().num_gpus(units).remote(),
                one.options().num_cpus(units).remote(),
                one.options().resource("licence", units).remote(),
            ];
            for (task, name) in refused.iter().zip(["GPU", "CPU", "licence"]) {
                assert!(infeasible(rt.get_timeout(task, PATIENCE)).contains(&format!("`{name}`")));
            }
            assert!(Tenant::options().num_gpus(units).try_remote().is_err());
            assert!(rt.placement_group(vec![cpus(units)], PlacementStrategy::Pack).is_err());
            assert!(Runtime::builder().resource("licence", units).init().is_err());
        }
    });
}

#[test]
fn an_actor_that_waits_for_a_task_lends_it_the_only_cpu() {
    test(|| lending::an_actor_lends_the_only_cpu_to_its_task(&Runtime::builder().num_cpus(1).init().unwrap()));
}

#[test]
fn a_task_that_joins_many_others_lends_the_only_cpu() {
    test(|| lending::a_task_that_joins_many_others_lends_the_only_cpu(&Runtime::builder().num_cpus(1).init().unwrap()));
}

#[test]
fn waiting_calls_lend_all_cpus() {
    test(|| lending::waiting_calls_lend_all_cpus(&Runtime::builder().num_cpus(2).init().unwrap()));
}

#[test]
fn ordinary_tasks_run_while_a_wide_one_waits_for_an_actor() {
    let body = || {
        lending::ordinary_tasks_run_while_a_wide_one_waits_for_an_actor(
            &Runtime::builder().num_cpus(2).init().unwrap(),
        );
    };
    test(body);
}

#[test]
fn settings_of_nodes_are_refused_with_an_address() {
    let at = || Runtime::builder().address("127.0.0.1:1");
    let programs = [
        ("num_cpus", "--num-cpus", at().num_cpus(1)),
        ("num_gpus", "--num-gpus", at().num_gpus(0.5)),
        ("memory", "memory=BYTES", at().memory(1 << 30)),
        ("resource", "--resource", at().resource("licence", 1)),
        ("object_store_memory", "object_store_memory=BYTES", at().object_store_memory(1 << 20)),
    ];
    for (setting, option, program) in programs {
        let refused = program.init().map(drop).unwrap_err();
        assert!(matches!(refused, Error::Setting { name, .. } if name == setting), "{refused}");
        assert!(refused.to_string().contains(option), "{refused}");
    }
    assert!(matches!(at().seed(1).init(), Err(Error::Cluster(_))));
}

static POLLING: AtomicUsize = AtomicUsize::new(0);

/// The largest number of these tasks that ran at the same time.
#[remote]
fn polls_a_key() -> usize {
    let mut most = POLLING.fetch_add(1, Ordering::SeqCst) + 1;
    for _ in 0..20 {
        assert_eq!(Runtime::current().unwrap().kv_get("nothing").unwrap(), None);
        most = most.max(POLLING.load(Ordering::SeqCst));
    }
    POLLING.fetch_sub(1, Ordering::SeqCst);
    most
}

// Guarantee: A task that blocks in `get` or `wait` releases its CPU and keeps its accelerators. It also releases its CPU if it awaits
// references with its own executor (`block_on`) until all these futures have ended, and, on Linux, if a thread that it has started
// waits for an object. If it blocks on anything else, such as a channel or the control store, it keeps its CPU, except in
// `actinic::block_in_place`.
// Also tested by `threads_of_tasks_may_wait_for_other_tasks`, `threads_of_tasks_may_wait_for_tasks_of_other_workers`,
// `threads_of_nested_tasks_may_wait_for_tasks`, `tasks_that_block_in_their_own_executor_lend_their_cpu`,
// `an_async_task_that_blocks_in_its_own_executor_lends_the_only_cpu`, `a_task_that_joins_many_others_lends_the_only_cpu`,
// `a_blocked_worker_releases_its_cpu`, `a_blocked_task_releases_its_cpu_and_keeps_its_gpu`, `tasks_that_block_in_place_lend_their_cpu`.
#[test]
fn tasks_that_use_the_control_store_keep_their_cpu() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let all: Vec<_> = (0..50).map(|_| polls_a_key.remote()).collect();
        assert!(rt.get(&all).unwrap().into_iter().all(|most| most <= 2));
    });
}

const CALM_ROW: usize = 300;
static CALM: AtomicUsize = AtomicUsize::new(0);
static CRUNCHING: AtomicUsize = AtomicUsize::new(0);

#[remote]
struct Cruncher;

#[remote]
impl Cruncher {
    fn new() -> Self {
        Self
    }

    /// Computes after the gate, until [`CALM_ROW`] calls in a row have started beside few others.
    fn compute(&self, gate: Option<Gate>) {
        let is_calm = CRUNCHING.fetch_add(1, Ordering::SeqCst) < 20;
        let count = |row| (row < CALM_ROW).then_some(if is_calm { row + 1 } else { 0 });
        let is_needed = CALM.try_update(Ordering::SeqCst, Ordering::SeqCst, count).is_ok();
        gate.into_iter().for_each(Gate::pass);
        let began = std::time::Instant::now();
        while is_needed && began.elapsed() < Duration::from_millis(2) {}
        CRUNCHING.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Blocked actors get a thread each. That can happen at any time, if a thread loses its processor while it holds a lock.
#[test]
#[cfg(target_os = "linux")]
fn actors_that_compute_do_not_keep_a_thread_each() {
    let rt = Runtime::builder().num_cpus(2).init().unwrap();
    let gate = Gate::new();
    let actors: Vec<_> = (0..15_000).map(|_| Cruncher::remote()).collect();
    let mut calls: Vec<_> = actors[..100].iter().map(|actor| actor.compute(Some(gate))).collect();
    gate.wait_for(100);
    calls.extend(actors[100..].iter().map(|actor| actor.compute(None)));
    gate.open();
    rt.get(calls).unwrap();
    assert_eq!(CALM.load(Ordering::SeqCst), CALM_ROW);
}

// Guarantee: The resources of a failed attempt are free while its `retry_exceptions` runs.
#[test]
fn a_retry_predicate_can_use_the_resources_of_its_task() {
    #[remote]
    fn refuse() -> Result<(), String> {
        Err("refused".to_owned())
    }

    test(|| {
        let rt = Runtime::builder().num_cpus(1).num_gpus(1.0).init().unwrap();
        let on_gpu = || refuse.options().num_gpus(1.0);
        let retried = on_gpu().max_retries(2).retry_exceptions(move |_| on_gpu().remote().get().is_err()).remote();
        assert!(retried.get().unwrap_err().to_string().contains("refused"));
        kit::eventually("all is free", || rt.available_resources() == rt.cluster_resources());
    });
}

#[test]
fn a_retry_predicate_lends_the_cpu_of_its_waiter() {
    #[remote]
    fn decline() -> Result<(), String> {
        Err("declined".to_owned())
    }

    #[remote]
    fn no_items() -> impl Iterator<Item = u64> {
        0..0
    }

    #[remote]
    fn waits_for_retries() -> bool {
        let options = decline.options().memory(1 << 20).max_retries(1);
        options.retry_exceptions(|_| no_items.remote().count() == 0).remote().get().is_err()
    }

    test(|| {
        let _rt = Runtime::builder().num_cpus(1).init().unwrap();
        assert_eq!(waits_for_retries.remote().get_timeout(PATIENCE), Ok(true));
    });
}

#[test]
fn built_in_resources_can_be_given_by_name() {
    let rt = Runtime::builder().resource("CPU", 3).resource("GPU", 2).resource("memory", 1_000).init().unwrap();
    assert_eq!(["CPU", "GPU", "memory"].map(|name| free(&rt, name)), [3.0, 2.0, 1_000.0]);
}
