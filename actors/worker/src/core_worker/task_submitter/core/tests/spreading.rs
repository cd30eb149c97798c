//! Tasks with `SchedulingStrategy::Spread`, in a cluster of a few nodes.

use actinic_actors_base::{options::SchedulingStrategy, sorted::SortedMap};

use super::{spread::SPREAD_WAIT_MS, *};

/// An owner on node 1 with one lease on each node. The lease has the number of its node.
struct World {
    core: TaskSubmitterCore<Job>,
    class: ClassId,
    effects: Vec<TaskSubmitterEffect<Job>>,
    want: u32,
    submitted: u64,
    /// How many tasks each node has run.
    ran: SortedMap<u128, u64>,
    now: u64,
}

fn on(node: u128) -> (LeaseId, ProcessId) {
    (LeaseId { node: NodeId(node), number: 1 }, ProcessId { node: NodeId(node), worker: WorkerId(1) })
}

impl World {
    fn new() -> Self {
        let mut core = TaskSubmitterCore::at(NodeId(1));
        let demand = ResourceSet::new().with(CPU, 1.0);
        let class = core.class(&ClassSpec {
            demand,
            strategy: SchedulingStrategy::Spread,
            retriable: true,
            ..ClassSpec::default()
        });
        Self { core, class, effects: Vec::new(), want: 0, submitted: 0, ran: SortedMap::new(), now: 0 }
    }

    fn submit(&mut self, tasks: u64) {
        for _ in 0..tasks {
            self.core.on_submit(self.class, Job(self.submitted, true), &mut self.effects);
            self.submitted += 1;
        }
        self.run();
    }

    fn nodes(&mut self, nodes: &[u128]) {
        let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
        self.core.on_spread_nodes(self.class, &nodes, &mut self.effects);
        self.run();
    }

    fn grant(&mut self, node: u128) {
        let (lease, worker) = on(node);
        self.core.on_granted(Millis(self.now), self.class, lease, worker, &mut self.effects);
        self.run();
    }

    fn pass_time(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1;
            self.core.on_time(Millis(self.now), &mut self.effects);
            self.run();
        }
    }

    /// Each task that is sent ends at once.
    fn run(&mut self) {
        self.core.settle(&mut self.effects);
        self.core.sanity_check();
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    TaskSubmitterEffect::Send { lease, task, .. } => {
                        *self.ran.entry(lease.node.0).or_insert(0) += 1;
                        self.core.on_done(Millis(self.now), lease, task.id(), 10, &mut self.effects);
                    }
                    TaskSubmitterEffect::Demand(demand) => self.want = demand.want,
                    _ => {}
                }
            }
            self.core.settle(&mut self.effects);
            self.core.sanity_check();
        }
    }

    fn ran(&mut self) -> Vec<(u128, u64)> {
        std::mem::take(&mut self.ran).into_iter().collect()
    }
}

#[test]
fn short_spread_tasks_run_on_all_nodes_though_one_starts_first() {
    let mut world = World::new();
    world.submit(30);
    world.grant(1);
    assert_eq!(world.ran(), [], "the other nodes are not known yet");
    world.nodes(&[1, 2, 3]);
    assert_eq!(world.ran(), [(1, 10)]);
    assert!(world.want >= 3, "one lease on each node");
    world.nodes(&[1, 2, 3]);
    world.grant(3);
    assert_eq!(world.ran(), [(3, 10)]);
    world.grant(2);
    assert_eq!(world.ran(), [(2, 10)]);
    world.submit(30);
    assert_eq!(world.ran(), [(1, 10), (2, 10), (3, 10)], "again, with workers everywhere");
    world.pass_time(2 * LINGER_MS);
    assert!(!world.core.holds_any());
    world.submit(30);
    assert!(world.want >= 3, "again, after all leases were returned: {}", world.want);
    for node in [2, 1, 3] {
        world.grant(node);
    }
    assert_eq!(world.ran(), [(1, 10), (2, 10), (3, 10)]);
}

#[test]
fn spread_tasks_one_at_a_time_go_to_each_node_in_turn() {
    let mut world = World::new();
    world.submit(1);
    world.nodes(&[1, 2, 3]);
    for node in 1..=3 {
        assert_eq!(u128::from(world.want), node, "one more lease");
        world.grant(node);
        world.submit(1);
    }
    for _ in 0..8 {
        world.submit(1);
    }
    assert_eq!(world.ran(), [(1, 4), (2, 4), (3, 4)]);
}

#[test]
fn spread_tasks_do_not_wait_for_a_full_node() {
    let mut world = World::new();
    world.submit(30);
    world.nodes(&[1, 2, 3]);
    world.grant(1);
    assert_eq!(world.ran(), [(1, 10)]);
    let lacking = ResourceSet::new().with(CPU, 1.0);
    world.core.on_resource_shortage(world.class, NodeId(2), lacking, &mut world.effects);
    world.run();
    assert_eq!(world.ran(), [(1, 5)]);
    assert!(world.want >= 3, "the lease on the full node counts, too: {}", world.want);
    world.nodes(&[1, 2]);
    assert_eq!(world.ran(), [(1, 15)], "the third node has no room any more");
}

#[test]
fn spread_tasks_wait_for_a_worker_no_longer_than_the_limit() {
    let mut world = World::new();
    world.submit(4);
    world.grant(1);
    world.pass_time(SPREAD_WAIT_MS / 2);
    world.nodes(&[1, 2]);
    assert_eq!(world.ran(), [(1, 2)]);
    world.pass_time(SPREAD_WAIT_MS + 1);
    assert_eq!(world.ran(), [(1, 2)]);
}

#[test]
fn each_wait_of_spread_tasks_has_the_whole_limit() {
    let mut world = World::new();
    world.submit(4);
    world.grant(1);
    world.nodes(&[1, 2]);
    assert_eq!(world.ran(), [(1, 2)]);
    world.pass_time(SPREAD_WAIT_MS / 2);
    // The awaited node has no room: the wait ends.
    world.core.on_resource_shortage(world.class, NodeId(2), ResourceSet::new().with(CPU, 1.0), &mut world.effects);
    world.run();
    assert_eq!(world.ran(), [(1, 2)]);
    world.pass_time(1);
    world.nodes(&[1, 3]);
    world.submit(4);
    let ran = world.ran();
    world.pass_time(SPREAD_WAIT_MS - 1);
    assert_eq!(world.ran(), [], "the tasks that wait for node 3 after {ran:?}");
    world.pass_time(2);
    assert_ne!(world.ran(), []);
}
