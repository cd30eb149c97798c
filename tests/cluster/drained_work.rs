//! Placement groups and the objects of workers leave a drained node.

use crate::control_tables::Tables;
use actinic::{cluster::Cluster, prelude::*, PlacementGroup};
use serde::{Deserialize, Serialize};

use crate::{
    processes::{here, holds, let_go, parent_of, wait_until, PATIENCE},
    result,
};

/// So many numbers are stored in the memory of a node.
const LARGE: usize = 50_000;
const WORKERS: &[(&str, f64)] = &[("CPU", 4.0), ("x", 4.0)];

type Block = ObjectRef<Vec<u64>>;

/// A driver on a node without CPUs, and a node for the work.
fn apart() -> (Cluster, Runtime) {
    let mut cluster = Cluster::builder().gcs_replicas(1).start(&[&[("CPU", 0.0), ("head", 4.0)]]).unwrap();
    cluster.add_node_apart(WORKERS).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    (cluster, rt)
}

/// Adds a node, and drains the one before. Returns the process of the new one.
fn replace_node(cluster: &mut Cluster) -> u32 {
    let last = cluster.nodes().len() - 1;
    let next = cluster.add_node_apart(WORKERS).unwrap().pid();
    cluster.nodes()[last].drain(PATIENCE / 2).unwrap();
    next
}

fn wait_for_obstacle(cluster: &mut Cluster, node: usize, text: &str) {
    wait_until(text, || {
        cluster.nodes()[node].drain(Duration::from_millis(500)).unwrap_err().to_string().contains(text)
    });
}

fn sums(blocks: &[Block]) -> Result<Vec<u64>, TaskError> {
    blocks.iter().map(|block| Ok(block.get_timeout(PATIENCE / 4)?.iter().sum())).collect()
}

#[remote(max_retries = 0)]
fn filled(value: u64, len: usize) -> Vec<u64> {
    vec![value; len]
}

/// A small and a large object of `put`, and the same of children.
fn blocks(value: u64) -> Vec<Block> {
    let stored = [1, LARGE].map(|len| actinic::put(vec![value; len]).unwrap());
    [stored, [1, LARGE].map(|len| filled.remote(value, len))].concat()
}

fn expected(value: u64) -> Vec<u64> {
    [value, value * LARGE as u64].repeat(2)
}

#[remote(max_retries = 0)]
fn make_blocks(value: u64) -> Vec<Block> {
    blocks(value)
}

#[remote(max_retries = 0)]
fn make_nested(value: u64) -> ObjectRef<(Vec<u64>, ObjectRef<Vec<Block>>)> {
    actinic::put((vec![0; LARGE], actinic::put(blocks(value)).unwrap())).unwrap()
}

#[remote(max_retries = 0)]
fn yield_blocks(value: u64) -> impl Iterator<Item = Vec<Block>> {
    (0..2).map(move |_| blocks(value))
}

#[remote(max_retries = 0)]
fn sum_of(block: Vec<u64>) -> u64 {
    block.iter().sum()
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Shelf(Vec<Block>);

#[remote]
impl Shelf {
    fn new(blocks: Vec<Block>) -> Self {
        Self(blocks)
    }

    fn fill(&mut self, value: u64) {
        self.0.extend(blocks(value));
    }

    fn keep(&mut self, blocks: Vec<Block>) {
        self.0.extend(blocks);
    }

    fn make(&self, value: u64) -> Vec<Block> {
        blocks(value)
    }

    fn keep_of(&mut self, other: ShelfHandle, value: u64) -> Result<(), TaskError> {
        self.0.extend(other.make(value).get()?);
        Ok(())
    }

    fn all(&self) -> Vec<Block> {
        self.0.clone()
    }

    fn sums(&self) -> Result<Vec<u64>, TaskError> {
        sums(&self.0)
    }

    fn node(&self) -> u32 {
        parent_of(std::process::id())
    }
}

fn shelf_on(resource: &str, blocks: Vec<Block>) -> ShelfHandle {
    Shelf::options().resource(resource, 1).remote(blocks)
}

fn wait_until_stores_are_empty(cluster: &mut Cluster) {
    let last = cluster.nodes().len() - 1;
    for node in [0, last] {
        let found = actinic_actors::core_worker::connect::node_of(&cluster.nodes()[node].card.address).unwrap();
        let objects = || {
            actinic_actors::core_worker::connect::ask(&found, actinic::cluster::Caller::Status).unwrap().objects.objects
        };
        wait_until("all objects are freed", || objects() == 0);
    }
}

// Guarantee: The objects of workers and the bundles of placement groups move.
// Also tested by `objects_of_a_moving_actor_outlast_two_drains`, `a_group_moves_twice_with_its_actors_and_tasks`.
#[test]
fn objects_that_tasks_return_outlast_two_drains() {
    let (mut cluster, _rt) = apart();
    let [unread, read, lent, in_constructor] = [1, 2, 3, 4].map(|value| result(make_blocks.remote(value)).unwrap());
    assert_eq!(sums(&read).unwrap(), expected(2));
    let nested = result(make_nested.remote(5)).unwrap();
    let items: Vec<_> = yield_blocks.remote(6).collect();
    let holder = shelf_on("head", in_constructor);
    result(holder.keep(lent)).unwrap();
    replace_node(&mut cluster);
    let later = result(make_blocks.remote(7)).unwrap();
    replace_node(&mut cluster);
    for (value, blocks) in [(1, unread), (2, read), (7, later)] {
        assert_eq!(result(sum_of.remote(&blocks[1])).unwrap(), expected(value)[1]);
        assert_eq!(sums(&blocks).unwrap(), expected(value));
    }
    assert_eq!(result(holder.sums()).unwrap(), [expected(4), expected(3)].concat());
    assert_eq!(sums(&result(result(nested).unwrap().1).unwrap()).unwrap(), expected(5));
    for item in items {
        assert_eq!(sums(&result(item).unwrap()).unwrap(), expected(6));
    }
    drop(holder);
    wait_until_stores_are_empty(&mut cluster);
}

#[test]
fn objects_of_a_moving_actor_outlast_two_drains() {
    let (mut cluster, _rt) = apart();
    let shelf = shelf_on("x", vec![]);
    let neighbour = shelf_on("x", vec![]);
    let caller = shelf_on("head", vec![]);
    result(shelf.fill(1)).unwrap();
    let returned = result(shelf.make(2)).unwrap();
    result([neighbour.keep_of(shelf.clone(), 3), caller.keep_of(shelf.clone(), 4)]).unwrap();
    assert_eq!(result(neighbour.sums()).unwrap(), expected(3));
    replace_node(&mut cluster);
    result(shelf.fill(5)).unwrap();
    let last = replace_node(&mut cluster);
    assert_eq!(result(shelf.node()).unwrap(), last);
    assert_eq!(result(shelf.sums()).unwrap(), [expected(1), expected(5)].concat());
    assert_eq!(sums(&result(shelf.all()).unwrap()).unwrap(), [expected(1), expected(5)].concat());
    assert_eq!(sums(&returned).unwrap(), expected(2));
    assert_eq!(result([neighbour.sums(), caller.sums()]).unwrap(), [expected(3), expected(4)]);
    drop((shelf, neighbour, caller, returned));
    wait_until_stores_are_empty(&mut cluster);
}

/// Returns references that it has from a worker of another node.
#[remote(max_retries = 0)]
fn pass_on(value: u64) -> Result<Vec<Block>, TaskError> {
    make_blocks.options().resource("x", 1).remote(value).get()
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Maker;

#[remote]
impl Maker {
    fn new() -> Self {
        Self
    }

    fn many(&self, count: u64) -> Vec<Block> {
        (0..count).map(|value| actinic::put(vec![value; if value % 50 == 0 { LARGE } else { 1 }]).unwrap()).collect()
    }
}

#[test]
fn objects_are_read_while_owner_and_lender_are_drained() {
    let (mut cluster, rt) = apart();
    // These two read the memory of the driver's node through shared mappings.
    cluster.add_node(&[("CPU", 1.0), ("y", 1.0)]).unwrap();
    cluster.add_node(&[("CPU", 2.0), ("x", 1.0), ("z", 2.0)]).unwrap();
    let maker = Maker::options().resource("y", 1).remote();
    let mut all = result(maker.many(1_000)).unwrap();
    drop(maker);
    for value in 1..4 {
        all.extend(result(pass_on.options().resource("y", 1).remote(value)).unwrap());
    }
    let before = sums(&all).unwrap();
    let reader = shelf_on("z", all.clone());
    for node in [1, 2] {
        cluster.nodes()[node].drain(Duration::ZERO).unwrap_err();
    }
    let read = || {
        let by_tasks = all.iter().step_by(50).map(|block| sum_of.options().resource("z", 1).remote(block));
        assert!(result(by_tasks.collect::<Vec<_>>()).unwrap().iter().eq(before.iter().step_by(50)));
    };
    wait_until("both nodes have ended", || {
        read();
        rt.list_nodes().unwrap().iter().filter(|node| node.is_alive()).count() == 2
    });
    read();
    assert!(sums(&all).unwrap() == before && result(reader.sums()).unwrap() == before);
}

#[test]
fn a_drain_waits_for_an_unfinished_child_of_a_worker() {
    #[remote(max_retries = 0)]
    fn submit(gate: std::path::PathBuf) -> Vec<ObjectRef<u32>> {
        vec![holds.options().num_cpus(0).resource("head", 1).max_retries(0).remote(gate)]
    }

    let (mut cluster, _rt) = apart();
    let gate = tempfile::tempdir().unwrap();
    let child = result(submit.remote(gate.path().to_owned())).unwrap();
    wait_until("it runs", || !here(gate.path()).is_empty());
    wait_for_obstacle(&mut cluster, 1, "workers");
    let_go(gate.path());
    cluster.nodes()[1].drain(PATIENCE / 2).unwrap();
    assert!(result(child).unwrap().into_iter().eq(here(gate.path())), "it has run once");
}

#[test]
fn a_detached_actor_moves_twice_with_its_objects() {
    let (mut cluster, _rt) = apart();
    let shelf =
        Shelf::options().resource("x", 1).lifetime(Lifetime::Detached).name("shelf").remote(Vec::<Block>::new());
    result(shelf.fill(1)).unwrap();
    for node in [1, 2] {
        cluster.add_node_apart(WORKERS).unwrap();
        cluster.nodes()[node].drain(PATIENCE).unwrap();
    }
    assert_eq!(result(shelf.sums()).unwrap(), expected(1));
}

#[remote(max_retries = 0)]
fn node_of_task() -> u32 {
    parent_of(std::process::id())
}

fn two_bundles(rt: &Runtime) -> PlacementGroup {
    let group =
        rt.placement_group(vec![ResourceSet::new().with("CPU", 2.0); 2], PlacementStrategy::StrictPack).unwrap();
    assert!(group.wait(PATIENCE).unwrap());
    group
}

#[test]
fn a_group_moves_twice_with_its_actors_and_tasks() {
    let (mut cluster, rt) = apart();
    let gate = tempfile::tempdir().unwrap();
    let group = two_bundles(&rt);
    let shelves = [Some(0), None].map(|bundle| {
        let shelf = Shelf::options().num_cpus(1).scheduling_strategy(group.strategy(bundle));
        shelf.remote(vec![rt.put(vec![7_u64]).unwrap()])
    });
    for shelf in &shelves {
        result(shelf.keep(vec![rt.put(vec![8_u64]).unwrap()])).unwrap();
    }
    let node_of_bundle =
        || result(node_of_task.options().scheduling_strategy(group.strategy(Some(1))).remote()).unwrap();
    let running =
        holds.options().scheduling_strategy(group.strategy(None)).max_retries(0).remote(gate.path().to_owned());
    wait_until("it runs", || !here(gate.path()).is_empty());
    wait_for_obstacle(&mut cluster, 1, "2 bundles of placement group");
    assert_eq!(result(shelves[0].node()).unwrap(), cluster.pids()[1]);
    let next = cluster.add_node_apart(WORKERS).unwrap().pid();
    wait_for_obstacle(&mut cluster, 1, "are running");
    wait_until("new tasks run in the new bundle", || node_of_bundle() == next);
    let_go(gate.path());
    cluster.nodes()[1].drain(PATIENCE / 2).unwrap();
    result(running).unwrap();
    let last = replace_node(&mut cluster);
    for shelf in &shelves {
        assert_eq!((result(shelf.node()).unwrap(), result(shelf.sums()).unwrap()), (last, vec![7, 8]));
    }
    assert_eq!((node_of_bundle(), rt.actor_restarts()), (last, 0));
    let address = cluster.nodes()[3].card.address.clone();
    let node = rt.list_nodes().unwrap().into_iter().find(|node| node.spec.address == address).unwrap().spec.id;
    wait_until("the row has the new node", || rt.list_placement_groups().unwrap()[0].nodes == [Some(node); 2]);
    rt.remove_placement_group(&group);
    wait_until("its actors have ended", || result(shelves[0].node()).is_err());
    wait_until("its resources are free", || rt.available_resources().of("CPU").units() == 4.0);
}

#[test]
fn a_detached_group_outlasts_the_drain_of_its_creator() {
    #[remote]
    fn reserve() -> Result<PlacementGroup, actinic::Error> {
        let bundles = vec![ResourceSet::new().with("head", 1.0)];
        Runtime::current()?.detached_placement_group("kept", bundles, PlacementStrategy::Pack)
    }

    let (mut cluster, rt) = apart();
    let group = result(reserve.remote()).unwrap();
    assert!(group.wait(PATIENCE).unwrap());
    cluster.nodes()[1].drain(PATIENCE / 2).unwrap();
    assert!(rt.get_placement_group("kept").unwrap().unwrap().wait(PATIENCE).unwrap());
}
