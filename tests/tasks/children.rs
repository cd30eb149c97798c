//! Children in a placement group that actors have filled.

use actinic::{prelude::*, PlacementGroup};

use crate::{both, cluster, result};

fn group_of(rt: &Runtime, bundles: &[&[(&str, f64)]]) -> PlacementGroup {
    let set =
        |bundle: &&[(&str, f64)]| bundle.iter().fold(ResourceSet::new(), |set, (name, units)| set.with(name, *units));
    rt.placement_group(bundles.iter().map(set).collect(), PlacementStrategy::Spread).unwrap()
}

#[remote]
fn is_in_group() -> bool {
    Runtime::current().unwrap().current_placement_group().is_some()
}

#[remote]
fn hands_down(gpus: u32) -> Vec<ObjectRef<bool>> {
    vec![is_in_group.options().num_gpus(gpus).remote()]
}

#[remote]
fn waits_for_descendant(depth: u32) -> Result<bool, TaskError> {
    match depth {
        0 => is_in_group.remote().get(),
        _ => waits_for_descendant.remote(depth - 1).get(),
    }
}

#[remote]
struct Parent;

#[remote]
impl Parent {
    fn new() -> Self {
        Self
    }

    fn ping(&self) {}

    fn start(&self, count: u32) -> Vec<ObjectRef<bool>> {
        (0..count).map(|depth| waits_for_descendant.remote(depth % 3)).collect()
    }

    fn start_in_own_group(&self) -> Vec<ObjectRef<bool>> {
        let group = Runtime::current().unwrap().current_placement_group().unwrap();
        vec![is_in_group.options().placement_group(&group, None).remote()]
    }

    fn start_grandchild(&self, gpus: u32) -> Result<Vec<ObjectRef<bool>>, TaskError> {
        hands_down.remote(gpus).get()
    }

    fn wait(&self, cpus: u32, gpus: u32) -> Result<bool, TaskError> {
        is_in_group.options().num_cpus(cpus).num_gpus(gpus).remote().get()
    }

    async fn wait_async(&self) -> Result<bool, TaskError> {
        is_in_group.remote().await
    }

    fn ping_child_actor(&self, cpus: u32) -> Result<(), TaskError> {
        Parent::options().num_cpus(cpus).remote().ping().get()
    }
}

fn parent(group: &PlacementGroup, cpus: u32, gpus: u32) -> ParentHandle {
    let parent =
        Parent::options().num_cpus(cpus).num_gpus(gpus).placement_group(group, None).capture_child_tasks(true).remote();
    result(parent.ping()).unwrap();
    parent
}

fn run_in_group(children: ObjectRef<Vec<ObjectRef<bool>>>) -> Result<bool, TaskError> {
    Ok(result(result(children)?)?.iter().all(|is_inside| *is_inside))
}

fn is_refused<T>(outcome: Result<T, TaskError>) -> bool {
    outcome.is_err_and(|error| error.to_string().contains("no room for it beside the actors above it"))
}

both! {
    // Guarantee: A child task runs in a group that actors have filled. A captured child that can never fit beside the actors above it
    // fails.
    // Also tested by `a_child_uses_the_cpus_of_other_actors`, `a_child_actor_needs_room_beside_its_parent`,
    // `a_child_cannot_have_its_parents_gpu_on_a_cluster`.
    fn children_use_the_cpus_of_a_full_group(rt: Runtime) {
        for bundles in [1, 2] {
            let group = group_of(&rt, &vec![&[("CPU", 1.0)][..]; bundles]);
            let parents: Vec<_> = (0..bundles).map(|_| parent(&group, 1, 0)).collect();
            // Work from outside still waits, and does not keep the children back.
            let stranger = is_in_group.options().placement_group(&group, None).remote();
            for parent in &parents {
                assert_eq!(run_in_group(parent.start(6_u32)), Ok(true));
                assert_eq!(run_in_group(parent.start_grandchild(0_u32)), Ok(true));
                assert_eq!(result([parent.wait(1_u32, 0_u32), parent.wait_async()]), Ok(vec![true; 2]));
            }
            drop(parents);
            assert_eq!(result(stranger), Ok(true));
            rt.remove_placement_group(&group);
        }
    }

    fn a_child_uses_the_cpus_of_other_actors(rt: Runtime) {
        let group = group_of(&rt, &[&[("CPU", 2.0)]]);
        let sibling = Parent::options().num_cpus(1).placement_group(&group, 0).remote();
        result(sibling.ping()).unwrap();
        assert_eq!(result(parent(&group, 1, 0).wait(2_u32, 0_u32)), Ok(true));
        let second = Parent::options().num_cpus(1).placement_group(&group, 0).remote();
        assert_eq!(run_in_group(second.start_in_own_group()), Ok(true));
    }

    fn a_child_actor_needs_room_beside_its_parent(rt: Runtime) {
        let group = group_of(&rt, &[&[("CPU", 2.0)]]);
        let parent = parent(&group, 1, 0);
        assert_eq!(result(parent.ping_child_actor(1_u32)), Ok(()));
        assert!(is_refused(result(parent.ping_child_actor(2_u32))));
    }
}

fn check_gpus(rt: &Runtime) {
    let with_gpu = &[("CPU", 1.0), ("GPU", 1.0)][..];
    let group = group_of(rt, &[with_gpu, &[("CPU", 1.0)]]);
    let only = parent(&group, 1, 1);
    assert!(is_refused(result(only.wait(1_u32, 1_u32))));
    assert!(is_refused(run_in_group(only.start_grandchild(1_u32))));
    rt.remove_placement_group(&group);
    assert_eq!(result(parent(&group_of(rt, &[with_gpu, with_gpu]), 1, 1).wait(1_u32, 1_u32)), Ok(true));
}

#[test]
fn a_child_cannot_have_its_parents_gpu_embedded() {
    check_gpus(&Runtime::builder().num_cpus(2).num_gpus(2).init().unwrap());
}

#[test]
fn a_child_cannot_have_its_parents_gpu_on_a_cluster() {
    let node = &[("CPU", 1.0), ("GPU", 1.0)][..];
    let (_cluster, rt) = cluster(&[node, node]);
    check_gpus(&rt);
}
