//! Tests of bundles on one node.

use actinic_actors_wire::protocol::placement_groups::{PlacementGroupMessage, Site};
use actinic_gcs::PlacementGroupId;

use super::{
    super::{
        bundles::{GONE_MAX, PREPARED_MS_MAX},
        group_removal::DOOMED_MS,
    },
    *,
};

const GROUP: PlacementGroupId = PlacementGroupId(7);
const HOME: NodeId = NodeId(9);

fn cpus(units: f64) -> ResourceSet {
    ResourceSet::new().with(CPU, units)
}

impl Kit {
    fn group(&mut self, now: u64, frame: PlacementGroupMessage) {
        self.core.on_group(Millis(now), HOME, frame, &mut self.effects);
    }

    fn prepare(&mut self, now: u64, bundles: &[(u32, f64)]) -> bool {
        let bundles = bundles.iter().map(|(index, units)| (*index, cpus(*units))).collect();
        self.group(now, PlacementGroupMessage::Prepare { group: GROUP, round: 1, bundles, job: group_job() });
        match self.effects.pop() {
            Some(LocalSchedulerEffect::Group(HOME, PlacementGroupMessage::Prepared { taken, .. })) => taken,
            other => panic!("{other:?}"),
        }
    }

    fn free(&self) -> f64 {
        self.core.load(Millis(0), 0, 0).free.of(CPU).units()
    }

    /// Announces the location of the group: bundle 0 on this node, bundle 1 on node 2.
    fn locate(&mut self) {
        let bundles = vec![(cpus(1.0), Some(NodeId(1))), (cpus(1.0), Some(NodeId(2)))];
        self.group(0, PlacementGroupMessage::Where(Site { group: GROUP, home: HOME, bundles, is_detached: false }));
    }

    fn ask_in(&mut self, now: u64, bundle: Option<u32>, want: u32) -> Vec<LocalSchedulerEffect> {
        self.ask(now, 1, spec(1.0, SchedulingStrategy::PlacementGroup { group: GROUP, bundle }), want)
    }
}

#[test]
fn bundles_are_reserved_all_or_none_and_released_without_a_commit() {
    let mut kit = kit(3.0);
    assert!(!kit.prepare(0, &[(0, 2.0), (1, 2.0)]));
    assert_eq!(kit.free(), 3.0);
    assert!(kit.prepare(0, &[(0, 2.0), (1, 1.0)]));
    assert_eq!(kit.free(), 0.0);
    kit.pass(PREPARED_MS_MAX);
    assert_eq!(kit.free(), 3.0);
}

#[test]
fn a_demand_for_a_group_is_granted_in_its_bundle_only() {
    let mut kit = kit(4.0);
    assert!(kit.prepare(0, &[(0, 1.0)]));
    kit.group(0, PlacementGroupMessage::Commit(GROUP));
    assert_eq!(kit.ask_in(0, Some(0), 2), [], "the location is not known yet");
    kit.locate();
    let granted = needed(&kit.pass(1));
    assert_eq!(granted.len(), 1, "the bundle holds one lease, although the node has more resources");
    kit.group(2, PlacementGroupMessage::Release(GROUP, vec![0]));
    assert_eq!(kit.free(), 3.0, "a running task keeps the resources of the bundle");
    assert_eq!(kit.core.pinned_by_job()[0].2, cpus(1.0), "a waiting group can still expect them");
    kit.core.on_return(lease(granted[0]), LeaseEnd::Idle, &mut kit.effects);
    kit.pass(2);
    assert_eq!((kit.free(), kit.core.pinned_by_job().len()), (4.0, 0));
}

#[test]
fn a_demand_for_a_bundle_on_another_node_goes_there_by_name() {
    let mut kit = kit(4.0);
    kit.peer(2);
    kit.locate();
    let effects = kit.ask_in(0, Some(1), 3);
    assert!(
        matches!(&effects[..], [LocalSchedulerEffect::Place(NodeId(2), placed)] if placed.want == 3),
        "{effects:?}"
    );
    let again = kit.pass(REFRESH_MS);
    assert!(matches!(&again[..], [LocalSchedulerEffect::Place(NodeId(2), _)]), "{again:?}");
    let less = kit.ask_in(REFRESH_MS, Some(1), 0);
    assert!(matches!(&less[..], [LocalSchedulerEffect::Place(NodeId(2), placed)] if placed.want == 0), "{less:?}");
}

#[test]
fn infeasible_bundle_demands_and_removed_groups_are_reported() {
    let mut kit = kit(4.0);
    kit.locate();
    let effects = kit.ask_in(0, Some(5), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(.., why)] if why.contains("none of index 5")));
    kit.group(0, PlacementGroupMessage::Gone(GROUP));
    let effects = kit.ask_in(0, Some(0), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(.., why)] if why.contains("removed")));
}

#[test]
fn bundles_are_released_when_the_node_that_placed_them_dies() {
    let mut kit = kit(4.0);
    assert!(kit.prepare(0, &[(0, 1.0)]));
    kit.group(0, PlacementGroupMessage::Commit(GROUP));
    kit.core.on_peer_died(Millis(0), HOME, &mut kit.effects);
    assert_eq!(kit.free(), 4.0);
}

#[test]
fn a_group_can_be_used_again_when_its_node_reconnects() {
    let mut kit = kit(4.0);
    kit.peer(2);
    kit.peer(HOME.0);
    kit.locate();
    kit.core.on_peer_died(Millis(0), HOME, &mut kit.effects);
    let effects = kit.ask_in(0, Some(1), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(.., why)] if why.contains("removed")));
    kit.peer(HOME.0);
    kit.locate();
    let effects = kit.ask_in(1, Some(1), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Place(NodeId(2), _)]), "{effects:?}");
}

#[test]
fn the_latest_removed_groups_are_remembered() {
    let mut kit = kit(4.0);
    // Ids are hashes, so their order has no meaning.
    let earlier = (0..GONE_MAX as u128).map(|number| PlacementGroupId(u128::MAX - number));
    for group in earlier {
        kit.group(0, PlacementGroupMessage::Gone(group));
    }
    kit.group(0, PlacementGroupMessage::Gone(GROUP));
    let effects = kit.ask_in(0, Some(0), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(.., why)] if why.contains("removed")));
}

#[test]
fn leases_in_a_removed_group_are_revoked_soon() {
    let mut kit = kit(4.0);
    assert!(kit.prepare(0, &[(0, 3.0)]));
    kit.group(0, PlacementGroupMessage::Commit(GROUP));
    kit.locate();
    let granted = needed(&kit.ask_in(0, Some(0), 3));
    assert_eq!(granted.len(), 3);
    let idle = lease(granted[0]);
    let busy = lease(granted[1]);
    let starting = lease(granted[2]);
    for (held, worker) in [(idle, 7), (busy, 8)] {
        kit.core.on_worker(held, process(1, worker), &mut kit.effects);
    }
    kit.pass(1);
    kit.group(2, PlacementGroupMessage::Release(GROUP, vec![0]));
    kit.group(2, PlacementGroupMessage::Gone(GROUP));
    let effects = kit.pass(2);
    let asked = |held| effects.contains(&LocalSchedulerEffect::Recall(process(1, 1), held));
    assert!(
        asked(idle) && asked(busy) && effects.contains(&LocalSchedulerEffect::Ended(starting, LeaseEnd::Idle)),
        "{effects:?}"
    );
    kit.core.on_return(idle, LeaseEnd::Idle, &mut kit.effects);
    assert_eq!(kit.core.deadline(), Some(Millis(2 + DOOMED_MS)));
    assert!(kit.pass(2 + DOOMED_MS).contains(&LocalSchedulerEffect::Revoke(process(1, 8), busy)));
    for lease in [idle, busy] {
        kit.core.on_expendable(lease, &mut kit.effects);
    }
    let effects = kit.pass(2 + DOOMED_MS);
    let killed: Vec<_> = effects.iter().filter(|effect| matches!(effect, LocalSchedulerEffect::Kill(..))).collect();
    assert!(
        matches!(killed[..], [LocalSchedulerEffect::Kill(worker, why)] if *worker == process(1, 8) && why.contains("removed"))
    );
    kit.core.on_process_died(process(1, 8), &mut kit.effects);
    kit.pass(3 + DOOMED_MS);
    assert_eq!(kit.free(), 4.0);
}

#[test]
fn a_shared_actor_worker_survives_the_removal_of_a_group() {
    let mut kit = kit(4.0);
    assert!(kit.prepare(0, &[(0, 1.0)]));
    kit.group(0, PlacementGroupMessage::Commit(GROUP));
    kit.locate();
    let managing_node = ProcessId::manager(NodeId(1));
    let strategy = SchedulingStrategy::PlacementGroup { group: GROUP, bundle: Some(0) };
    let work = Workload::default();
    let class = ClassId(0);
    let demand = Demand { class, spec: spec(1.0, strategy), want: 1, elsewhere: 0, work, revision: 1 };
    kit.core.on_demand(Millis(0), managing_node, &code(managing_node), demand, &mut kit.effects);
    let granted = lease(needed(&kit.pass(0))[0]);
    kit.core.on_worker(granted, process(1, 7), &mut kit.effects);
    kit.group(1, PlacementGroupMessage::Gone(GROUP));
    assert!(
        kit.pass(1).contains(&LocalSchedulerEffect::Recall(managing_node, granted)),
        "the actor manager ends the actor"
    );
    let effects = kit.pass(1 + 10 * DOOMED_MS);
    assert!(!effects.iter().any(|effect| matches!(effect, LocalSchedulerEffect::Revoke(..))), "{effects:?}");
}

/// Both CPUs are leased, and their owner requests more. Returns the leases.
fn busy_node() -> (Kit, Vec<LeaseId>) {
    let mut kit = kit(2.0);
    let leases: Vec<LeaseId> = needed(&kit.demand(0, 1, 1.0, 8)).into_iter().map(lease).collect();
    for (lease, worker) in leases.iter().zip(7..) {
        kit.core.on_worker(*lease, process(1, worker), &mut kit.effects);
    }
    kit.pass(0);
    (kit, leases)
}

#[test]
fn a_waiting_group_gets_resources_before_later_tasks() {
    let (mut kit, leases) = busy_node();
    kit.group(1, PlacementGroupMessage::MakeRoom { group: GROUP, resources: cpus(1.0), job: group_job() });
    assert_eq!(kit.pass(1), [LocalSchedulerEffect::Recall(process(1, 1), leases[0])]);
    assert_eq!(kit.pass(2), [], "one lease is enough");
    kit.core.on_return(leases[0], LeaseEnd::Idle, &mut kit.effects);
    assert!(needed(&kit.pass(3)).is_empty());
    assert!(kit.prepare(4, &[(0, 1.0)]));
}

#[test]
fn a_waiting_group_does_not_hold_tasks_back_for_ever() {
    let (mut kit, leases) = busy_node();
    kit.core.on_return(leases[0], LeaseEnd::Idle, &mut kit.effects);
    let granted_at = (0..10_000).step_by(50).find(|now| {
        kit.group(*now, PlacementGroupMessage::MakeRoom { group: GROUP, resources: cpus(2.0), job: group_job() });
        !needed(&kit.pass(*now)).is_empty()
    });
    assert_eq!(granted_at, Some(2_000), "the running task may wait for a queued one");
}

#[test]
fn returned_leases_are_kept_for_a_starving_demand() {
    let (mut kit, mut leases) = busy_node();
    kit.demand(0, 2, 2.0, 1);
    // One task ends at a time, and its owner needs more leases.
    let granted_at = (20..2_000).step_by(20).find(|now| {
        kit.core.on_return(leases.remove(0), LeaseEnd::Idle, &mut kit.effects);
        let Some(new) = needed(&kit.pass(*now)).into_iter().map(lease).next() else { return false };
        kit.core.on_worker(new, process(1, 100 + *now as u32), &mut kit.effects);
        leases.push(new);
        kit.core.leases[&new.number].cpu_demand == cpus(2.0)
    });
    assert_eq!(granted_at, Some(500));
}

#[test]
fn a_bundle_is_kept_for_a_starving_demand() {
    let mut kit = kit(2.0);
    assert!(kit.prepare(0, &[(0, 2.0)]));
    kit.group(0, PlacementGroupMessage::Commit(GROUP));
    let bundles = vec![(cpus(2.0), Some(NodeId(1)))];
    kit.group(0, PlacementGroupMessage::Where(Site { group: GROUP, home: HOME, bundles, is_detached: false }));
    let leases: Vec<_> = needed(&kit.ask_in(0, None, 8)).into_iter().map(lease).collect();
    for (new, worker) in leases.iter().zip(100..) {
        kit.core.on_worker(*new, process(1, worker), &mut kit.effects);
    }
    kit.ask(0, 2, spec(2.0, SchedulingStrategy::PlacementGroup { group: GROUP, bundle: None }), 1);
    let recalls = kit.pass(480).into_iter().filter(|effect| matches!(effect, LocalSchedulerEffect::Recall(..)));
    assert_eq!(recalls.count(), 2);
    kit.core.on_return(leases[0], LeaseEnd::Idle, &mut kit.effects);
    assert!(needed(&kit.pass(500)).is_empty());
    kit.core.on_return(leases[1], LeaseEnd::Idle, &mut kit.effects);
    let granted = lease(needed(&kit.pass(520))[0]);
    assert_eq!(kit.core.leases[&granted.number].cpu_demand, cpus(2.0));
}

#[test]
fn a_drain_recalls_a_lease_only_after_its_bundle_has_moved() {
    let mut kit = kit(4.0);
    assert!(kit.prepare(0, &[(0, 1.0)]));
    kit.group(0, PlacementGroupMessage::Commit(GROUP));
    kit.locate();
    let mut effects = kit.ask_in(0, Some(0), 1);
    effects.extend(kit.pass(1));
    let granted = lease(needed(&effects)[0]);
    kit.core.on_worker(granted, process(1, 50), &mut Vec::new());
    kit.core.on_draining(NodeId(1), true);
    let left = kit.core.vacate(Millis(2), &mut kit.effects);
    assert!(matches!(&left[..], [(None, text)] if text.contains("wait for room")) && kit.effects.is_empty());
    kit.group(3, PlacementGroupMessage::Release(GROUP, vec![0]));
    let left = kit.core.vacate(Millis(3), &mut kit.effects);
    assert!(matches!(left[..], [(Some(lease), _)] if lease == granted));
    assert_eq!(kit.effects, [LocalSchedulerEffect::Recall(process(1, 1), granted)]);
}
