//! Tests of leases that their owner does not return.

use super::*;

fn first_probed(kit: &mut Kit) -> LeaseId {
    let mut effects = Vec::new();
    kit.core.probe(Millis(500), &mut effects);
    let LocalSchedulerEffect::Probe(worker, lease) = effects[0] else { panic!("{effects:?}") };
    kit.core.on_quiet(lease, &mut effects);
    assert_eq!(effects.pop(), Some(LocalSchedulerEffect::ProbeOwner { owner: process(1, 1), worker, lease }));
    lease
}

/// Owner 1 holds both CPUs, and is suspended. Owner 2 waits. Returns the lease that has expired.
fn with_expired_lease() -> (Kit, LeaseId) {
    let mut kit = kit(2.0);
    for (number, worker) in needed(&kit.demand(0, 1, 1.0, 9)).into_iter().zip(50..) {
        kit.core.on_worker(lease(number), process(1, worker), &mut Vec::new());
    }
    kit.demand(0, 2, 1.0, 1);
    let overdue = first_probed(&mut kit);
    kit.core.on_expired(Millis(2_000), overdue, &mut kit.effects);
    (kit, overdue)
}

#[test]
fn an_expired_lease_frees_its_resources_and_keeps_its_worker() {
    let (mut kit, expired) = with_expired_lease();
    let effects = kit.pass(2_000);
    assert!(!effects.iter().any(|effect| matches!(effect, LocalSchedulerEffect::Ended(..))));
    let granted = needed(&effects)[0];
    assert_eq!(kit.core.leases[&granted].key.owner, process(1, 2));
    kit.demand(2_000, 2, 1.0, 0);
    kit.core.on_return(lease(granted), LeaseEnd::Idle, &mut Vec::new());
    assert!(needed(&kit.pass(2_001)).is_empty(), "an unresponsive owner gets no lease");
    kit.core.on_return(expired, LeaseEnd::Idle, &mut kit.effects);
    let effects = kit.pass(2_002);
    assert!(effects.contains(&LocalSchedulerEffect::Ended(expired, LeaseEnd::Idle)) && needed(&effects).len() == 1);
}

#[test]
fn an_expired_lease_ends_with_its_owner() {
    let (mut kit, expired) = with_expired_lease();
    kit.core.on_process_died(process(1, 1), &mut kit.effects);
    assert!(kit.pass(2_000).contains(&LocalSchedulerEffect::Ended(expired, LeaseEnd::Abandoned)));
}

#[test]
fn a_lease_of_a_higher_priority_can_expire_without_a_recall() {
    let mut kit = kit(1.0);
    let held = lease(needed(&kit.demand(0, 1, 1.0, 9))[0]);
    kit.core.on_worker(held, process(1, 50), &mut Vec::new());
    let owner = process(1, 2);
    let spec = spec(1.0, SchedulingStrategy::Default);
    let share = actinic_actors_wire::protocol::JobShare { priority: -1, ..Default::default() };
    let demand = Demand { class: ClassId(0), spec, want: 1, elsewhere: 0, work: Workload::default(), revision: 1 };
    kit.core.on_demand(Millis(0), owner, &JobCode { job: JobId(2), share, ..code(owner) }, demand, &mut kit.effects);
    kit.pass(0);
    assert_eq!(first_probed(&mut kit), held);
    kit.core.on_expired(Millis(2_000), held, &mut kit.effects);
    let effects = kit.pass(2_000);
    assert!(effects.contains(&LocalSchedulerEffect::Recall(process(1, 1), held)));
    assert_eq!(kit.core.leases[&needed(&effects)[0]].key.owner, owner);
}
