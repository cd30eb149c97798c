//! Placement groups.

use crate::control_tables::Tables;
use std::sync::atomic::{AtomicBool, Ordering};

use actinic::{cluster::Cluster, prelude::*, Error, GroupError, PlacementGroup};
use actinic_actors::placement::{GroupInfeasible, GroupRequest, NodeResources, PlacementCore};
use actinic_gcs::{NodeId, PlacementGroupId};
use PlacementStrategy::{Pack, Spread, StrictSpread};

use crate::{both, cluster};

const PATIENCE: Duration = Duration::from_secs(60);

fn cpus(count: u32) -> ResourceSet {
    ResourceSet::new().with("CPU", count.into())
}

fn with_gpu(count: u32) -> ResourceSet {
    cpus(count).with("GPU", 1.0)
}

#[remote]
struct Tenant;

#[remote]
impl Tenant {
    fn new() -> Self {
        Self
    }

    fn gpus(&self) -> usize {
        actinic::gpu_ids().len()
    }
}

#[remote]
fn gpu_count() -> usize {
    actinic::gpu_ids().len()
}

fn check_best_fit(rt: &Runtime, strategy: PlacementStrategy) {
    let group = rt.placement_group(vec![with_gpu(1), cpus(1), cpus(1)], strategy).unwrap();
    let start = |gpus: u32| Tenant::options().num_cpus(1).num_gpus(gpus).placement_group(&group, None).remote();
    let plain = [start(0), start(0)];
    for tenant in &plain {
        assert_eq!(tenant.gpus().get_timeout(PATIENCE).unwrap(), 0);
    }
    let learner = start(1);
    assert_eq!(learner.gpus().get_timeout(PATIENCE).unwrap(), 1);
    drop(learner);
    let last = start(0);
    assert_eq!(last.gpus().get_timeout(PATIENCE).unwrap(), 0, "a worse bundle serves if the others are full");
}

#[test]
fn actors_take_the_best_bundle_embedded() {
    check_best_fit(&Runtime::builder().num_cpus(3).num_gpus(1).init().unwrap(), Pack);
}

#[test]
fn actors_take_the_best_bundle_of_two_nodes() {
    let (_cluster, rt) = cluster(&[&[("CPU", 2.0), ("GPU", 1.0)], &[("CPU", 1.0)]]);
    check_best_fit(&rt, Pack);
}

// Guarantee: An actor without a bundle index takes the best bundle.
#[test]
fn actors_take_the_best_bundle_of_three_nodes() {
    let (_cluster, rt) = cluster(&[&[("CPU", 1.0), ("GPU", 1.0)], &[("CPU", 1.0)], &[("CPU", 1.0)]]);
    check_best_fit(&rt, StrictSpread);
}

#[test]
fn bundles_that_fit_tightly_are_placed() {
    let (_cluster, rt) = cluster(&[&[("CPU", 8.0)], &[("CPU", 8.0)]]);
    for strategy in [Pack, Spread] {
        let group = rt.placement_group([4, 3, 3, 2, 2, 2].map(cpus).into(), strategy).unwrap();
        assert!(group.wait(PATIENCE).unwrap());
        rt.remove_placement_group(&group);
    }
}

fn pack(nodes: &[ResourceSet], bundles: Vec<ResourceSet>) -> Result<bool, GroupError> {
    let mut core = PlacementCore::new();
    for (id, total) in (0..).zip(nodes) {
        core.add_node(NodeId(id), NodeResources::new(total.clone()), &mut Vec::new());
    }
    let request = GroupRequest { id: PlacementGroupId(1), bundles, strategy: Pack, wait_for_nodes: false };
    let outcome = core.create(request, &mut Vec::new());
    core.sanity_check();
    outcome
}

fn fits_somehow(free: [u32; 3], sizes: &[u32]) -> bool {
    let Some((size, rest)) = sizes.split_first() else { return true };
    (0..3).filter(|node| free[*node] >= *size).any(|node| {
        let mut left = free;
        left[node] -= size;
        fits_somehow(left, rest)
    })
}

// Guarantee: A group is called impossible only if it is.
#[test]
fn the_planner_agrees_with_an_exhaustive_search() {
    let all = (0..5_u32.pow(7)).map(|code| [0, 1, 2, 3, 4, 5, 6].map(|digit| 2 + code / 5_u32.pow(digit) % 5));
    for sizes in all.filter(|sizes| sizes.is_sorted()) {
        for nodes in [[8, 8, 8], [7, 11, 9], [10, 6, 10]] {
            let impossible = GroupError::from(GroupInfeasible::Together { strategy: Pack });
            let expected = fits_somehow(nodes, &sizes).then_some(true).ok_or(impossible);
            assert_eq!(pack(&nodes.map(cpus), sizes.map(cpus).into()), expected, "{sizes:?} on {nodes:?}");
        }
    }
}

#[test]
fn an_incomplete_search_does_not_call_a_group_impossible() {
    let undecided = Err(GroupInfeasible::NoArrangementFound.into());
    let even = (1..=30).map(|half| cpus(2 * half)).collect();
    assert_eq!(pack(&[cpus(465), cpus(465)], even), undecided);
    let gpus = |count| ResourceSet::new().with("GPU", count);
    assert_eq!(pack(&[gpus(2.0)], [0.5, 0.375, 0.375, 0.25, 0.25, 0.25].map(gpus).into()), undecided);
}

/// Returns whether four of these tasks have run at once. It keeps its CPU meanwhile, as a wait for an object would not.
#[remote]
fn attend(seat: u32) -> bool {
    let rt = Runtime::current().unwrap();
    rt.kv_put(format!("seat/{seat}"), "", true).unwrap();
    let began = std::time::Instant::now();
    while began.elapsed() < PATIENCE / 3 {
        if rt.kv_keys("seat/").unwrap().len() == 4 {
            return true;
        }
    }
    false
}

#[remote]
fn convene(group: PlacementGroup) -> Result<(bool, usize), TaskError> {
    let seats = [0, 1, 2, 3].map(|seat| attend.options().placement_group(&group, None).remote(seat));
    let have_met = Runtime::current()?.get(seats)?.iter().all(|met| *met);
    Ok((have_met, gpu_count.options().num_gpus(1).placement_group(&group, None).remote().get_timeout(PATIENCE)?))
}

fn check_children(rt: &Runtime) {
    let group = rt.placement_group(vec![with_gpu(1), cpus(3)], Pack).unwrap();
    let (have_met, gpus) = convene.options().placement_group(&group, 0).remote(group.clone());
    assert!(have_met.get_timeout(PATIENCE).unwrap());
    assert_eq!(gpus.get_timeout(PATIENCE).unwrap(), 1);
}

#[test]
fn children_use_the_whole_group_embedded() {
    check_children(&Runtime::builder().num_cpus(4).num_gpus(1).init().unwrap());
}

// Guarantee: Children can use the whole group of their waiting parent, which can capture them.
// Also tested by `a_group_captures_children_on_request`.
#[test]
fn children_use_the_whole_group_on_a_cluster() {
    let (_cluster, rt) = cluster(&[&[("CPU", 3.0)], &[("CPU", 1.0), ("GPU", 1.0)]]);
    check_children(&rt);
}

#[remote]
fn reserve_all() -> PlacementGroup {
    Runtime::current().unwrap().named_placement_group("all", vec![cpus(2); 2], Pack).unwrap()
}

both! {
    // Guarantee: Any process can use and remove a group, and a name has one living group.
    // Also tested by `one_of_several_groups_gets_a_name`.
    fn a_returned_group_can_be_used_and_removed(rt: Runtime) {
        // Each round needs the name and the resources of the one before.
        for node in rt.list_nodes().unwrap().iter().cycle().take(3) {
            let there = SchedulingStrategy::NodeAffinity { node: node.spec.id, soft: false };
            let group = reserve_all.options().num_cpus(0).scheduling_strategy(there).remote().get_timeout(PATIENCE).unwrap();
            assert_eq!(group.bundles(), [cpus(2), cpus(2)]);
            assert!(group.wait(PATIENCE).unwrap());
            let run = || gpu_count.options().placement_group(&group, 1).remote().get_timeout(PATIENCE);
            assert_eq!(run().unwrap(), 0);
            rt.remove_placement_group(&group);
            assert!(!run().unwrap_err().is_timeout());
            assert!(rt.get_placement_group("all").unwrap().is_none());
        }
    }

    fn a_found_group_is_ready_when_it_is_placed(rt: Runtime) {
        let first = rt.placement_group(vec![cpus(2); 2], Pack).unwrap();
        assert!(first.wait(PATIENCE).unwrap());
        let [kept, removed] = ["kept", "removed"].map(|name| {
            rt.named_placement_group(name, vec![cpus(1)], Pack).unwrap();
            rt.get_placement_group(name).unwrap().unwrap()
        });
        assert!(!kept.wait(Duration::ZERO).unwrap());
        assert!(!removed.wait(Duration::from_millis(100)).unwrap());
        rt.remove_placement_group(&removed);
        assert!(removed.wait(PATIENCE).is_err());
        rt.remove_placement_group(&first);
        assert!(kept.wait(PATIENCE).unwrap());
    }

    fn a_handle_with_only_an_id_finds_its_bundles(rt: Runtime) {
        let id = rt.placement_group(vec![cpus(2), cpus(1)], Pack).unwrap().id();
        let group: PlacementGroup = serde_json::from_str(&serde_json::to_string(&(id, ())).unwrap()).unwrap();
        assert_eq!(group.bundles(), [cpus(2), cpus(1)]);
    }

    fn one_of_several_groups_gets_a_name(rt: Runtime) {
        let is_taken = AtomicBool::new(false);
        let compete = || match rt.named_placement_group("gang", vec![cpus(2); 2], Pack) {
            Ok(_) => assert!(!is_taken.swap(true, Ordering::Relaxed)),
            Err(error) => assert!(matches!(error, Error::PlacementGroup(GroupError::NameTaken { .. })), "{error}"),
        };
        std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(compete))));
        let winner = rt.get_placement_group("gang").unwrap().unwrap();
        assert!(winner.wait(PATIENCE).unwrap(), "the others reserve nothing");
        for name in ["", &"x".repeat(256)] {
            assert!(matches!(rt.named_placement_group(name, vec![cpus(1)], Pack), Err(Error::Setting { .. })));
        }
    }
}

#[test]
fn jobs_of_one_namespace_share_a_named_group() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let connect = |namespace: &str| Runtime::builder().address(cluster.address()).namespace(namespace).init().unwrap();
    let creator = connect("ours");
    let id = creator.named_placement_group("gang", vec![cpus(1)], Pack).unwrap().id();
    assert!(connect("theirs").get_placement_group("gang").unwrap().is_none());
    let guest = connect("ours");
    let group = guest.get_placement_group("gang").unwrap().unwrap();
    assert_eq!(group.id(), id);
    assert_eq!(gpu_count.options().placement_group(&group, 0).remote().get_timeout(PATIENCE).unwrap(), 0);
    creator.shutdown();
    let began = std::time::Instant::now();
    while guest.get_placement_group("gang").unwrap().is_some() {
        assert!(began.elapsed() < PATIENCE, "the name outlives its job");
    }
}

/// The group of a descendant. Tasks and actors alternate.
#[remote]
fn group_below(depth: u32) -> Result<Option<actinic::PlacementGroup>, TaskError> {
    if depth == 0 {
        return Ok(Runtime::current()?.current_placement_group());
    }
    Descendant::remote().ask(depth - 1).get()
}

#[remote]
struct Descendant;

#[remote]
impl Descendant {
    fn new() -> Self {
        Self
    }

    fn ask(&self, depth: u32) -> Result<Option<actinic::PlacementGroup>, TaskError> {
        group_below.remote(depth).get()
    }
}

crate::both! {
    fn a_group_captures_children_on_request(rt: Runtime) {
        let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
        for (captures, depth, is_inside) in [(false, 0, true), (false, 1, false), (true, 2, true)] {
            let task = group_below.options().placement_group(&group, None).capture_child_tasks(captures).remote(depth);
            assert_eq!(crate::result(task).unwrap().map(|found| found.id()), is_inside.then(|| group.id()));
        }
    }
}

#[test]
fn a_detached_group_and_its_actor_serve_the_next_job() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 2.0), ("GPU", 1.0)]]).unwrap();
    let connect = || Runtime::builder().address(cluster.address()).namespace("team").init().unwrap();
    let rt = connect();
    let group = rt.detached_placement_group("kept", vec![with_gpu(2)], Pack).unwrap();
    let options = Tenant::options().name("model").lifetime(Lifetime::Detached);
    assert_eq!(crate::result(options.num_gpus(1).placement_group(&group, 0).remote().gpus()), Ok(1));
    assert!(rt.placement_group(vec![cpus(1)], Pack).unwrap().wait(PATIENCE).unwrap());
    drop(rt);

    let rt = connect();
    // It is placed once the ordinary group has ended with the first job.
    assert!(rt.placement_group(vec![cpus(1)], Pack).unwrap().wait(PATIENCE).unwrap());
    let group = rt.get_placement_group("kept").unwrap().unwrap();
    assert_eq!(crate::result(gpu_count.options().placement_group(&group, 0).remote()), Ok(0));
    assert_eq!(crate::result(rt.get_actor::<TenantHandle>("model").unwrap().gpus()), Ok(1));
    rt.remove_placement_group(&group);
    assert!(rt.detached_placement_group("kept", vec![with_gpu(2)], Pack).unwrap().wait(PATIENCE).unwrap());
}

#[test]
fn a_group_after_the_shutdown_names_the_shutdown() {
    let rt = Runtime::builder().num_cpus(1).init().unwrap();
    rt.clone().shutdown();
    let error = rt.placement_group(vec![cpus(1)], Pack).unwrap_err();
    assert!(error.to_string().contains("it was shut down"), "{error}");
}
