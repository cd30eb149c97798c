//! Tests of a placement group for several nodes, with lasting work of another job on the first node.

use actinic_actors_base::placement::{GroupRequest, PlacementStrategy};
use actinic_actors_wire::protocol::{
    placement_groups::{PlacementGroupUpdate, Requester},
    JobShare,
};

use super::*;
use crate::node::placement_groups::{PlacementGroupCore, PlacementGroupEffect, ReportedResources};

const CPUS: f64 = 4.0;
const STEP_MS: u64 = 50;
const ACTORS: ProcessId = ProcessId::manager(NodeId(1));

/// Each node is a kit that has the id 1 for itself. The planner numbers them from 0.
struct Nodes {
    kits: Vec<Kit>,
    planner: PlacementGroupCore,
    planned: Vec<PlacementGroupEffect>,
    now: Millis,
    is_placed: bool,
}

impl Nodes {
    /// The first node runs an actor or a task of `owner`, which is 20 s old. A group of a higher priority needs two whole nodes.
    fn with_blocked_group(count: usize, owner: ProcessId) -> Self {
        let kits = (0..count).map(|_| kit(CPUS)).collect();
        let planner = PlacementGroupCore::new(NodeId(0));
        let mut nodes = Self { kits, planner, planned: Vec::new(), now: Millis(0), is_placed: false };
        assert!(nodes.start(0, owner).is_some());
        nodes.now = Millis(20_000);
        let job = GroupJob { id: JobId(2), share: JobShare { priority: 1, ..JobShare::default() } };
        let bundles = vec![ResourceSet::new().with(CPU, CPUS); 2];
        let strategy = PlacementStrategy::StrictSpread;
        let request = GroupRequest { id: PlacementGroupId(1), bundles, strategy, wait_for_nodes: true };
        nodes.planner.on_create(Requester { process: process(1, 2), job }, request, &mut nodes.planned);
        nodes
    }

    fn demand(&mut self, node: usize, owner: ProcessId, class: ClassId, want: u32) -> Vec<u64> {
        let kit = &mut self.kits[node];
        kit.revision += 1;
        let spec = spec(1.0, SchedulingStrategy::Default);
        let work = Workload::default();
        let demand = Demand { class, spec, want, elsewhere: 0, work, revision: kit.revision };
        kit.core.on_demand(self.now, owner, &code(owner), demand, &mut kit.effects);
        needed(&kit.pass(self.now.0))
    }

    /// Requests a lease for one CPU. Without an immediate grant, it withdraws the request.
    fn start(&mut self, node: usize, owner: ProcessId) -> Option<u64> {
        let class = ClassId(self.kits[node].revision as u32);
        let Some(number) = self.demand(node, owner, class, 1).pop() else {
            self.demand(node, owner, class, 0);
            return None;
        };
        self.kits[node].core.on_worker(lease(number), process(1, 50), &mut Vec::new());
        Some(number)
    }

    /// Ends the work of at least this age.
    fn end_older(&mut self, node: usize, age_ms: u64) {
        let older = self.kits[node].core.leases.iter().filter(|(_, lease)| self.now.since(lease.since) >= age_ms);
        let leases: Vec<_> = older.map(|(number, lease)| (*number, lease.key)).collect();
        for (number, key) in leases {
            self.demand(node, key.owner, key.class, 0);
            self.kits[node].core.on_return(lease(number), LeaseEnd::Idle, &mut Vec::new());
        }
    }

    fn step(&mut self) {
        self.now = self.now.after(STEP_MS);
        let now = self.now;
        let total = ResourceSet::new().with(CPU, CPUS);
        let report =
            |(node, kit): (u128, &Kit)| (NodeId(node), ReportedResources::of(&kit.core.load(now, 0, 0), &total));
        self.planner.pass(now, || (0..).zip(&self.kits).map(report).collect(), &mut self.planned);
        for effect in std::mem::take(&mut self.planned) {
            self.is_placed |= matches!(effect, PlacementGroupEffect::Tell(_, _, PlacementGroupUpdate::Placed(_)));
            let PlacementGroupEffect::Send(node, message) = effect else { continue };
            let kit = &mut self.kits[node.0 as usize];
            kit.core.on_group(now, NodeId(1), message, &mut kit.effects);
            for effect in kit.pass(now.0) {
                if let LocalSchedulerEffect::Group(_, PlacementGroupMessage::Prepared { group, round, taken }) = effect
                {
                    self.planner.on_prepared(now, node, (group, round), taken, &mut self.planned);
                }
            }
        }
    }

    /// Tries to run short work of `owner` on the second node at each step. Returns the number of refusals.
    fn refusals(&mut self, seconds: u64, owner: ProcessId) -> usize {
        let is_refused = |_: &u64| {
            self.step();
            self.end_older(1, 0);
            self.start(1, owner).is_none()
        };
        (0..seconds * 1_000 / STEP_MS).filter(is_refused).count()
    }
}

#[test]
fn a_group_that_waits_for_an_old_actor_holds_no_other_node() {
    let mut nodes = Nodes::with_blocked_group(2, ACTORS);
    assert_eq!(nodes.refusals(100, ACTORS), 0);
    nodes.end_older(0, 0);
    assert_eq!(nodes.start(0, ACTORS), None, "the freed resources are kept for the group");
    nodes.refusals(1, ACTORS);
    assert!(nodes.is_placed);
}

#[test]
fn a_group_holds_other_nodes_for_a_minute_of_a_long_task() {
    let tasks = process(1, 1);
    let mut nodes = Nodes::with_blocked_group(2, tasks);
    assert!(nodes.refusals(61, tasks) > 1_000);
    assert_eq!(nodes.refusals(100, tasks), 0);
    nodes.end_older(0, 0);
    nodes.refusals(1, tasks);
    assert!(nodes.is_placed);
}

#[test]
fn a_waiting_group_prefers_nodes_without_old_actors() {
    let mut nodes = Nodes::with_blocked_group(3, ACTORS);
    assert!(nodes.start(2, ACTORS).is_some());
    nodes.step();
    let is_notified = |kit: &Kit| !kit.core.groups.waiting.is_empty();
    assert_eq!(Vec::from_iter(nodes.kits.iter().map(is_notified)), [false, true, true]);
}

// Guarantee on a cluster: A group of a higher priority is placed beside a stream of long actors or tasks. It keeps no node idle for an
// actor that does not end.
// Also tested by `a_group_that_waits_for_an_old_actor_holds_no_other_node`.
#[test]
fn a_group_gets_its_nodes_from_a_stream_of_long_work() {
    for (owner, life_ms) in [(ACTORS, 12_000), (ACTORS, 300_000), (process(1, 1), 300_000)] {
        let mut nodes = Nodes::with_blocked_group(2, owner);
        let began = nodes.now;
        let mut starts = 0;
        while !nodes.is_placed {
            assert!(nodes.now.since(began) < 3 * life_ms, "{owner} with lives of {life_ms} ms");
            for node in 0..2 {
                nodes.end_older(node, life_ms);
            }
            // The lives are staggered, so no node becomes empty by itself.
            if nodes.now.since(began) >= starts * life_ms / 8 {
                nodes.start(starts as usize % 2, owner);
                starts += 1;
            }
            nodes.step();
        }
    }
}
