//! Tests of the placement of spilled demands on a few nodes.

use std::collections::BTreeMap;

use actinic_actors_base::options::SchedulingStrategy;
use actinic_actors_wire::protocol::{
    workload::{InputBytes, Workload},
    ClassSpec, ExecutableHash, JobCode,
};
use actinic_gcs::{resources::CPU, spec::LabelSelector, JobId, ResourceSet, WorkerId};

use super::*;

fn node(id: u128, cpus: f64) -> NodeSpec {
    NodeSpec {
        id: NodeId(id),
        address: String::new(),
        hostname: String::new(),
        head: id == 1,
        resources: ResourceSet::new().with(CPU, cpus),
        labels: Default::default(),
        object_store_bytes: 0,
        shared_memory: None,
    }
}

fn spilled(want: u32, cpus: f64, strategy: SchedulingStrategy, revision: u64) -> SpilledDemand {
    let owner = ProcessId { node: NodeId(1), worker: WorkerId(1) };
    let exe = ExecutableHash([0; 32]);
    let namespace = "default".to_owned();
    let code = JobCode {
        job: JobId(1),
        exe,
        exe_bytes: 1,
        namespace,
        driver: owner,
        cwd: String::new(),
        env: Vec::new(),
        functions: 0,
        share: Default::default(),
    };
    let demand = ResourceSet::new().with(CPU, cpus);
    let spec = ClassSpec { demand, strategy, retriable: true, ..ClassSpec::default() };
    SpilledDemand {
        owner,
        code,
        class: ClassId(0),
        spec,
        want,
        elsewhere: 0,
        work: Workload::default(),
        revision,
        inherited_priority: None,
    }
}

fn core(nodes: &[(u128, f64)]) -> GlobalSchedulerCore {
    let mut core = GlobalSchedulerCore::new();
    for (id, cpus) in nodes {
        core.on_node(node(*id, *cpus));
    }
    core
}

fn placed(core: &mut GlobalSchedulerCore, now: u64) -> Vec<(u128, u32)> {
    let mut effects = Vec::new();
    core.place(Millis(now), &mut effects);
    let place = |effect| match effect {
        GlobalSchedulerEffect::Place(node, told) => Some((node.0, told.want)),
        GlobalSchedulerEffect::SpreadNodes(..)
        | GlobalSchedulerEffect::Unschedulable(..)
        | GlobalSchedulerEffect::Infeasible(..) => None,
    };
    effects.into_iter().filter_map(place).collect()
}

#[test]
fn a_waiting_demand_goes_to_a_node_with_free_resources() {
    let mut core = core(&[(1, 2.0), (2, 2.0), (3, 4.0)]);
    core.on_spilled(Millis(0), spilled(4, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 1), (3, 3)]);
}

// Guarantee on a cluster: An actor that waits on a full node goes to another one when that has room.
#[test]
fn an_actor_leaves_a_full_node_for_one_that_joins() {
    let mut core = core(&[(1, 0.0), (2, 1.0)]);
    core.on_load(NodeId(2), NodeLoad { revision: 1, ..NodeLoad::default() });
    let actor =
        SpilledDemand { owner: ProcessId::manager(NodeId(1)), ..spilled(1, 1.0, SchedulingStrategy::Default, 1) };
    core.on_spilled(Millis(0), actor);
    assert_eq!(placed(&mut core, 0), [(2, 1)]);
    core.on_load(NodeId(2), NodeLoad { waiting: 1, revision: 2, ..NodeLoad::default() });
    assert_eq!(placed(&mut core, 1), []);
    core.on_node(node(3, 1.0));
    assert_eq!(placed(&mut core, 2), [(2, 0), (3, 1)]);
}

#[test]
fn queued_leases_move_to_a_node_that_joins() {
    for strategy in [SchedulingStrategy::Default, SchedulingStrategy::Spread] {
        let mut core = core(&[(1, 0.0), (2, 2.0)]);
        core.on_spilled(Millis(0), spilled(40, 1.0, strategy.clone(), 1));
        assert_eq!(placed(&mut core, 0), [(2, 40)]);
        core.on_load(NodeId(2), NodeLoad { waiting: 38, revision: 1, ..NodeLoad::default() });
        core.on_node(node(3, 3.0));
        core.on_spilled(Millis(1), spilled(40, 1.0, strategy, 2));
        assert_eq!(placed(&mut core, 1), [(2, 37), (3, 3)]);
    }
}

#[test]
fn the_only_lease_of_a_demand_leaves_a_node_that_does_not_grant_it() {
    let mut core = core(&[(1, 0.0), (2, 2.0)]);
    let demand = spilled(1, 1.0, SchedulingStrategy::Default, 1);
    core.on_spilled(Millis(0), demand.clone());
    assert_eq!(placed(&mut core, 0), [(2, 1)]);
    let unserved = vec![(demand.owner, demand.class)];
    core.on_load(NodeId(2), NodeLoad { waiting: 1, unserved, revision: 1, ..NodeLoad::default() });
    core.on_node(node(3, 3.0));
    core.on_spilled(Millis(1), demand);
    assert_eq!(placed(&mut core, 1), [(2, 0), (3, 1)]);
}

#[test]
fn no_node_is_assigned_more_than_its_resources() {
    let mut core = core(&[(1, 2.0), (2, 2.0)]);
    core.on_spilled(Millis(0), spilled(100, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 2)]);
    let free = ResourceSet::new().with(CPU, 1.0);
    core.on_load(NodeId(2), NodeLoad { free, revision: 1, ..NodeLoad::default() });
    assert_eq!(placed(&mut core, 1), [(2, 3)], "one more lease after the load report");
}

/// The demand of this owner for one CPU.
fn spilled_by(worker: u32) -> SpilledDemand {
    let owner = ProcessId { node: NodeId(1), worker: WorkerId(worker) };
    SpilledDemand { owner, ..spilled(1, 1.0, SchedulingStrategy::Default, 1) }
}

#[test]
fn equal_demands_get_free_resources_in_their_order() {
    let mut core = core(&[(1, 2.0), (2, 2.0)]);
    for worker in 1..=4 {
        core.on_spilled(Millis(0), spilled_by(worker));
    }
    let owners = |core: &mut GlobalSchedulerCore, now| -> Vec<u32> {
        let mut effects = Vec::new();
        core.place(Millis(now), &mut effects);
        let owner = |effect| match effect {
            GlobalSchedulerEffect::Place(_, placed) => Some(placed.owner.worker.0),
            _ => None,
        };
        effects.into_iter().filter_map(owner).collect()
    };
    assert_eq!(owners(&mut core, 0), [1, 2]);
    let free = ResourceSet::new().with(CPU, 1.0);
    core.on_load(NodeId(2), NodeLoad { free, revision: 1, ..NodeLoad::default() });
    assert_eq!(owners(&mut core, 1), [3]);
}

#[test]
fn equal_demands_are_compared_with_the_nodes_once() {
    let nodes: Vec<(u128, f64)> = (1..=100).map(|id| (id, 2.0)).collect();
    let mut core = core(&nodes);
    for (node, _) in &nodes {
        core.on_load(NodeId(*node), NodeLoad { revision: 1, ..NodeLoad::default() });
    }
    for worker in 1..=1_000 {
        core.on_spilled(Millis(0), spilled_by(worker));
    }
    for now in 0..100 {
        assert_eq!(placed(&mut core, now), [], "all nodes are busy");
    }
}

#[test]
fn a_demand_beyond_its_node_waits_at_a_suitable_one() {
    let mut core = core(&[(1, 2.0), (2, 8.0)]);
    core.on_load(NodeId(2), NodeLoad { waiting: 3, workers: 1, revision: 1, ..NodeLoad::default() });
    core.on_spilled(Millis(0), spilled(1, 4.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 1)]);
}

#[test]
fn an_unschedulable_demand_starts_when_a_suitable_node_joins() {
    let mut core = core(&[(1, 2.0)]);
    core.on_spilled(Millis(0), spilled(1, 4.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), []);
    assert_eq!(core.unschedulable().len(), 1);
    core.on_node(node(2, 8.0));
    assert_eq!(placed(&mut core, 1), [(2, 1)]);
    assert_eq!(core.unschedulable().len(), 0);
}

#[test]
fn a_spread_demand_goes_to_all_nodes_in_turn() {
    let mut core = core(&[(1, 4.0), (2, 4.0), (3, 4.0)]);
    core.on_spilled(Millis(0), spilled(6, 1.0, SchedulingStrategy::Spread, 1));
    assert_eq!(placed(&mut core, 0), [(1, 2), (2, 2), (3, 2)]);
}

#[test]
fn the_owner_of_a_spread_demand_is_notified_of_nodes_with_capacity() {
    let mut core = core(&[(1, 1.0), (2, 1.0), (3, 1.0), (4, 1.0)]);
    core.on_load(NodeId(4), NodeLoad { revision: 1, ..NodeLoad::default() });
    let mut named = |want, revision| {
        let mut effects = Vec::new();
        core.on_spilled(Millis(revision), spilled(want, 1.0, SchedulingStrategy::Spread, revision));
        core.place(Millis(revision), &mut effects);
        match effects.into_iter().next() {
            Some(GlobalSchedulerEffect::SpreadNodes(_, ClassId(0), nodes)) => nodes,
            first => panic!("the nodes are named before a lease is placed: {first:?}"),
        }
    };
    let all = [NodeId(1), NodeId(2), NodeId(3)];
    assert_eq!(named(1, 1), all);
    assert_eq!(named(3, 2), all);
    assert_eq!(named(3, 3), all, "resources assigned to this demand count as free");
}

#[test]
fn a_reduced_demand_is_withdrawn_from_its_node() {
    let mut core = core(&[(1, 0.0), (2, 2.0)]);
    core.on_spilled(Millis(0), spilled(2, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 2)]);
    core.on_spilled(Millis(1), spilled(0, 1.0, SchedulingStrategy::Default, 2));
    assert_eq!(placed(&mut core, 1), [(2, 0)]);
    assert_eq!(placed(&mut core, 2), []);
}

#[test]
fn a_lost_node_s_share_is_placed_on_others() {
    let mut core = core(&[(1, 0.0), (2, 2.0), (3, 2.0)]);
    core.on_spilled(Millis(0), spilled(2, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 1), (3, 1)]);
    core.on_node_died(NodeId(2));
    assert_eq!(placed(&mut core, 1), [(3, 2)]);
}

#[test]
fn an_assignment_is_repeated_only_on_request() {
    let mut core = core(&[(1, 0.0), (2, 2.0)]);
    core.on_spilled(Millis(0), spilled(1, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 1)]);
    assert_eq!(placed(&mut core, 1), []);
    core.on_spilled(Millis(2), spilled(1, 1.0, SchedulingStrategy::Default, 2));
    assert_eq!(placed(&mut core, 2), [(2, 1)]);
}

#[test]
fn no_lease_is_placed_for_an_ended_owner() {
    let mut core = core(&[(1, 2.0), (2, 2.0)]);
    core.on_spilled(Millis(0), spilled(4, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 2)]);
    core.on_process_died(ProcessId { node: NodeId(1), worker: WorkerId(1) });
    let free = ResourceSet::new().with(CPU, 2.0);
    core.on_load(NodeId(2), NodeLoad { free, revision: 1, ..NodeLoad::default() });
    assert_eq!(placed(&mut core, 1), []);
}

/// The load of a node without free resources, with waiting tasks of this total duration in microseconds.
fn busy(wait_us: u64) -> NodeLoad {
    NodeLoad { waiting: 1, tasks: 10, task_us: wait_us / 10, workers: 1, revision: 1, ..NodeLoad::default() }
}

fn with_inputs(at: u128, bytes: u64, task_us: u64) -> SpilledDemand {
    let inputs = InputBytes::new(bytes, [(NodeId(at), bytes)]);
    let work = Workload { tasks: 1, task_us, inputs };
    SpilledDemand { work, ..spilled(1, 1.0, SchedulingStrategy::Default, 1) }
}

// Guarantee on a cluster: A task goes to the node where it can start first, given the queues and the transfer times of its inputs. A
// long queue outweighs locality.
// Also tested by `a_long_queue_wins_over_locality`, `local_inputs_delay_spilling_by_their_transfer_time`,
// `inputs_are_weighted_by_transfer_time`.
#[test]
fn locality_wins_where_a_transfer_costs_more_than_the_wait() {
    let mut core = core(&[(1, 0.0), (2, 1.0), (3, 1.0)]);
    core.on_load(NodeId(2), busy(20_000));
    // At 1 GiB per second, the inputs would need 100 ms to node 3, which has free resources.
    core.on_spilled(Millis(0), with_inputs(2, (1 << 30) / 10, 1_000));
    assert_eq!(placed(&mut core, 0), [(2, 1)]);
}

#[test]
fn inputs_on_a_node_of_the_same_machine_are_near() {
    let mut core = core(&[(1, 0.0), (2, 1.0)]);
    for (id, memory) in [(2, 7), (3, 8), (4, 7)] {
        core.on_node(NodeSpec { shared_memory: Some(memory), ..node(id, 1.0) });
    }
    core.on_load(NodeId(2), busy(20_000));
    core.on_spilled(Millis(0), with_inputs(2, (1 << 30) / 10, 1_000));
    assert_eq!(placed(&mut core, 0), [(4, 1)], "no transfer and no waiting time");
}

#[test]
fn a_long_queue_wins_over_locality() {
    let mut core = core(&[(1, 0.0), (2, 1.0), (3, 1.0)]);
    core.on_load(NodeId(2), busy(500_000));
    core.on_spilled(Millis(0), with_inputs(2, (1 << 30) / 10, 1_000));
    assert_eq!(placed(&mut core, 0), [(3, 1)]);
}

#[test]
fn a_measured_bandwidth_counts() {
    let mut core = core(&[(1, 0.0), (2, 1.0), (3, 1.0)]);
    core.on_load(NodeId(2), busy(20_000));
    let free = ResourceSet::new().with(CPU, 1.0);
    core.on_load(NodeId(3), NodeLoad { free, bandwidth: 100 << 30, revision: 1, ..NodeLoad::default() });
    core.on_spilled(Millis(0), with_inputs(2, (1 << 30) / 10, 1_000));
    assert_eq!(placed(&mut core, 0), [(3, 1)]);
}

#[test]
fn local_inputs_delay_spilling_by_their_transfer_time() {
    let mut core = core(&[(1, 1.0), (2, 1.0)]);
    core.on_load(NodeId(1), busy(0));
    core.on_spilled(Millis(0), with_inputs(1, (1 << 30) / 10, 1_000));
    assert_eq!(placed(&mut core, 0), []);
    assert_eq!(placed(&mut core, 99), []);
    assert_eq!(placed(&mut core, 101), [(2, 1)], "a demand does not starve because of its inputs");
}

#[test]
fn of_two_busy_nodes_the_one_with_less_work_is_chosen() {
    let mut core = core(&[(1, 0.0), (2, 1.0), (3, 1.0)]);
    core.on_load(NodeId(2), NodeLoad { tasks: 1, ..busy(90_000_000) });
    core.on_load(NodeId(3), NodeLoad { tasks: 500, ..busy(100) });
    core.on_spilled(Millis(0), spilled(1, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(3, 1)], "five hundred short tasks are less than one long one");
}

#[test]
fn demands_are_placed_by_labels() {
    let mut core = core(&[(1, 0.0)]);
    for (id, zone) in [(2, "a"), (3, "b"), (4, "c")] {
        let labels = BTreeMap::from([("zone".to_owned(), zone.to_owned())]);
        core.on_node(NodeSpec { labels, ..node(id, if id == 4 { 1.0 } else { 4.0 }) });
    }
    let zone = |text: &str| LabelSelector::default().with("zone", text);
    let mut hard = spilled(1, 1.0, SchedulingStrategy::Default, 1);
    hard.spec.labels = zone("!in(a, c)");
    core.on_spilled(Millis(0), hard);
    assert_eq!(placed(&mut core, 0), [(3, 1)]);
    let strategy = SchedulingStrategy::NodeLabel { hard: zone("in(a,c)"), soft: zone("c") };
    core.on_spilled(Millis(0), SpilledDemand { class: ClassId(1), ..spilled(2, 1.0, strategy, 2) });
    assert_eq!(placed(&mut core, 0), [(2, 1), (4, 1)], "the preferred node while it has free resources");
}

#[test]
fn an_unschedulable_demand_is_reported_once_to_its_owner() {
    let mut core = core(&[(1, 2.0)]);
    core.on_spilled(Millis(0), spilled(1, 4.0, SchedulingStrategy::Default, 1));
    let mut effects = Vec::new();
    for now in (0..HOPELESS_MS).step_by(100) {
        core.place(Millis(now), &mut effects);
    }
    assert_eq!(effects, []);
    core.place(Millis(HOPELESS_MS), &mut effects);
    core.place(Millis(HOPELESS_MS + 1), &mut effects);
    let [GlobalSchedulerEffect::Unschedulable(.., text)] = &effects[..] else { panic!("{effects:?}") };
    assert!(text.contains("{CPU: 4}") && text.contains("{CPU: 2}"), "{text}");
}

#[test]
fn a_demand_with_all_its_leases_is_not_unschedulable() {
    let mut core = core(&[(1, 2.0)]);
    core.on_spilled(Millis(0), SpilledDemand { elsewhere: 1, ..spilled(1, 4.0, SchedulingStrategy::Default, 1) });
    let mut effects = Vec::new();
    for now in [0, HOPELESS_MS] {
        core.place(Millis(now), &mut effects);
    }
    assert_eq!(effects, []);
    assert!(core.unschedulable().is_empty());
}

#[test]
fn a_demand_moves_or_fails_if_its_workers_cannot_start() {
    let mut core = core(&[(1, 2.0), (2, 8.0), (3, 4.0)]);
    core.on_spilled(Millis(0), spilled(2, 1.0, SchedulingStrategy::Default, 1));
    assert_eq!(placed(&mut core, 0), [(2, 2)]);
    let free = |cpus| ResourceSet::new().with(CPU, cpus);
    let start_failures = |why: &str| BTreeMap::from([(JobId(1), why.to_owned())]);
    core.on_load(
        NodeId(2),
        NodeLoad { free: free(8.0), start_failures: start_failures("no space"), revision: 1, ..NodeLoad::default() },
    );
    assert_eq!(placed(&mut core, 1), [(2, 0), (3, 2)]);
    for node in [1, 3] {
        let load = NodeLoad {
            free: free(2.0),
            start_failures: start_failures("no such library"),
            revision: 1,
            ..NodeLoad::default()
        };
        core.on_load(NodeId(node), load);
    }
    assert_eq!(placed(&mut core, 2), [(3, 0)]);
    let mut effects = Vec::new();
    core.on_spilled(Millis(3), spilled(2, 1.0, SchedulingStrategy::Default, 2));
    core.place(Millis(2 + HOPELESS_MS), &mut effects);
    let told = |effect: &GlobalSchedulerEffect| matches!(effect, GlobalSchedulerEffect::Infeasible(_, _, why) if why.contains("no space"));
    assert!(effects.iter().any(told), "{effects:?}");
    let failures = core.start_failures();
    assert!(failures.iter().any(|line| line.contains("starts no workers of job")), "{failures:?}");
}

#[test]
fn a_large_cluster_places_from_samples_and_reviews_the_rest() {
    let mut core = core(&(1..=1_000).map(|id| (id, if id == 900 { 8.0 } else { 1.0 })).collect::<Vec<_>>());
    assert_eq!(placed(&mut core, 0), []);
    core.on_spilled(Millis(1), spilled_by(2));
    core.on_spilled(Millis(1), spilled(1, 8.0, SchedulingStrategy::Default, 1));
    assert!(matches!(placed(&mut core, 1)[..], [(..100, 1)]), "the large node is in no sample");
    assert_eq!(placed(&mut core, 49), []);
    assert_eq!(placed(&mut core, 50), [(900, 1)]);
}

#[test]
fn queued_leases_claim_their_share_of_another_node() {
    let held = vec![(JobId(2), Default::default(), ResourceSet::new().with(CPU, 4.0))];
    for (holders, pinned) in [(held.clone(), Vec::new()), (Vec::new(), held)] {
        let mut core = core(&[(1, 0.0), (2, 4.0)]);
        core.on_spilled(Millis(0), spilled(40, 1.0, SchedulingStrategy::Default, 1));
        assert_eq!(placed(&mut core, 0), [(2, 40)]);
        core.on_node(node(3, 4.0));
        core.on_load(NodeId(3), NodeLoad { holders, pinned, revision: 1, ..NodeLoad::default() });
        assert_eq!(placed(&mut core, 500), [(2, 38), (3, 2)]);
    }
}

#[test]
fn some_queued_actors_wait_on_each_node_with_another_job() {
    let mut core = core(&[(1, 0.0), (2, 1.0)]);
    core.on_load(NodeId(2), NodeLoad { revision: 1, ..NodeLoad::default() });
    for class in (0..10).map(ClassId) {
        let owner = ProcessId::manager(NodeId(1));
        core.on_spilled(Millis(0), SpilledDemand { owner, class, ..spilled(1, 1.0, SchedulingStrategy::Default, 1) });
    }
    assert_eq!(placed(&mut core, 0), [(2, 1); 10]);
    core.on_node(node(3, 4.0));
    let pinned = vec![(JobId(2), Default::default(), ResourceSet::new().with(CPU, 4.0))];
    core.on_load(NodeId(3), NodeLoad { pinned, revision: 1, ..NodeLoad::default() });
    assert_eq!(placed(&mut core, 500), [(2, 0), (3, 1), (2, 0), (3, 1)]);
}

#[test]
fn a_demand_behind_an_actor_moves_to_tasks_of_another_job() {
    let all = |job| vec![(JobId(job), Default::default(), ResourceSet::new().with(CPU, 4.0))];
    let task = spilled(1, 4.0, SchedulingStrategy::Default, 1);
    for demand in [SpilledDemand { owner: ProcessId::manager(NodeId(1)), ..task.clone() }, task] {
        let mut core = core(&[(1, 0.0), (2, 4.0)]);
        core.on_spilled(Millis(0), demand.clone());
        assert_eq!(placed(&mut core, 0), [(2, 1)]);
        core.on_node(node(3, 4.0));
        let unserved = Vec::from_iter((!demand.owner.is_manager()).then_some((demand.owner, demand.class)));
        core.on_load(NodeId(2), NodeLoad { pinned: all(1), waiting: 1, unserved, revision: 1, ..NodeLoad::default() });
        core.on_load(NodeId(3), NodeLoad { holders: all(2), waiting: 1, revision: 1, ..NodeLoad::default() });
        assert_eq!(placed(&mut core, 500), [(2, 0), (3, 1)]);
        assert_eq!(placed(&mut core, 1_000), []);
    }
}

#[test]
fn an_actor_leaves_a_node_on_which_its_job_has_its_share() {
    let held = |job, cpus| vec![(JobId(job), Default::default(), ResourceSet::new().with(CPU, cpus))];
    let load = |of_tasks, pinned, revision| NodeLoad {
        holders: held(2, of_tasks),
        pinned,
        waiting: 1,
        revision,
        ..NodeLoad::default()
    };
    let mut core = core(&[(1, 0.0), (2, 2.0)]);
    let owner = ProcessId::manager(NodeId(1));
    core.on_spilled(Millis(0), SpilledDemand { owner, ..spilled(1, 1.0, SchedulingStrategy::Default, 1) });
    assert_eq!(placed(&mut core, 0), [(2, 1)]);
    core.on_node(node(3, 2.0));
    for node in [2, 3] {
        core.on_load(NodeId(node), load(1.0, held(1, 1.0), 1));
    }
    assert_eq!(placed(&mut core, 500), []);
    core.on_load(NodeId(3), load(2.0, Vec::new(), 2));
    assert_eq!(placed(&mut core, 1_000), [(2, 0), (3, 1)]);
}

#[test]
fn a_demand_inherits_the_priority_that_another_node_reports() {
    for (cpus_elsewhere, target) in [(4.0, 2), (0.0, 1)] {
        let mut core = core(&[(1, 4.0), (2, cpus_elsewhere), (3, 0.0)]);
        let urgent = actinic_actors_wire::protocol::JobShare { priority: 1, ..Default::default() };
        let holders = vec![(JobId(2), urgent, ResourceSet::new().with(CPU, 4.0))];
        for node in [1, 2] {
            core.on_load(NodeId(node), NodeLoad { holders: holders.clone(), revision: 1, ..NodeLoad::default() });
        }
        let demand = spilled(1, 1.0, SchedulingStrategy::Default, 1);
        let mut load = NodeLoad { revision: 1, ..NodeLoad::default() };
        load.contention.inheriting.push((demand.code.job, 1));
        core.on_load(NodeId(3), load);
        core.on_spilled(Millis(0), demand);
        let mut effects = Vec::new();
        for now in [0, 500] {
            core.place(Millis(now), &mut effects);
        }
        let Some(GlobalSchedulerEffect::Place(node, placed)) = effects.pop() else { panic!("{effects:?}") };
        assert_eq!((node.0, placed.want, placed.priority()), (target, 1, 1));
    }
}

#[test]
fn a_demand_that_its_node_does_not_serve_claims_that_node() {
    let fallback = || SchedulingStrategy::LabelFallback([Default::default()].into());
    for (strategy, is_actor) in [(fallback(), false), (fallback(), true), (SchedulingStrategy::Spread, false)] {
        let mut core = core(&[(1, 0.0), (2, 4.0)]);
        let mut demand = spilled(1, 1.0, strategy.clone(), 1);
        demand.code.share.priority = 1;
        if strategy != SchedulingStrategy::Spread {
            demand.spec.labels = actinic_gcs::spec::LabelSelector::default().with("zone", "a");
        }
        if is_actor {
            demand.owner = ProcessId::manager(NodeId(1));
        }
        core.on_spilled(Millis(0), demand.clone());
        assert_eq!(placed(&mut core, 0), [(2, 1)]);
        let held = vec![(JobId(2), Default::default(), ResourceSet::new().with(CPU, 4.0))];
        let unserved = Vec::from_iter((!is_actor).then_some((demand.owner, demand.class)));
        let full = NodeLoad { waiting: 1, revision: 1, ..NodeLoad::default() };
        core.on_node(node(1, 4.0));
        core.on_load(NodeId(1), NodeLoad { holders: held.clone(), ..full.clone() });
        core.on_load(NodeId(2), NodeLoad { pinned: held, unserved, ..full });
        assert_eq!(placed(&mut core, 500), [(1, 1), (2, 0)], "{strategy:?}, an actor: {is_actor}");
    }
}
