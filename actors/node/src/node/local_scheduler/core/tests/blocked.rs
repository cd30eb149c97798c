//! Tests of demands that a scheduling pass skips: idle and overdue ones.

use super::*;

fn place(kit: &mut Kit, now: u64, class: u32, want: u32) {
    kit.revision += 1;
    let owner = ProcessId::manager(NodeId(2));
    let spec = ClassSpec { demand: ResourceSet::new(), ..spec(0.0, SchedulingStrategy::Default) };
    let work = Workload::default();
    let revision = kit.revision;
    let placed = SpilledDemand {
        owner,
        code: code(owner),
        class: ClassId(class),
        spec,
        want,
        elsewhere: 0,
        work,
        revision,
        inherited_priority: None,
    };
    kit.core.on_place(Millis(now), placed);
}

#[test]
fn ten_thousand_idle_actors_cause_no_work() {
    let mut kit = kit(4.0);
    kit.peer(2);
    for class in 0..10_000 {
        place(&mut kit, 0, class, 1);
    }
    let mut effects = Vec::new();
    kit.core.dispatch(Millis(0), &mut effects);
    assert_eq!(needed(&effects).len(), 10_000, "each actor has its lease");
    assert_eq!(kit.core.wanted.active().count(), 0);
    assert_eq!(kit.core.deadline(), None, "their leases do not expire");
    kit.core.dispatch(Millis(10 * PLACED_MS_MAX), &mut effects);
    assert_eq!(kit.core.leases.len(), 10_000);
    for number in needed(&effects) {
        kit.core.on_return(lease(number), LeaseEnd::Idle, &mut effects);
    }
    kit.core.dispatch(Millis(10 * PLACED_MS_MAX + 1), &mut effects);
    kit.core.sanity_check();
    assert_eq!(kit.core.wanted.iter().count(), 0, "an expired demand is removed after its last lease");
}

#[test]
fn an_overdue_recall_waits_for_a_message_and_sets_no_timer() {
    let mut kit = kit(1.0);
    kit.demand(0, 1, 1.0, 1);
    kit.demand(0, 2, 1.0, 1);
    assert_eq!(kit.core.deadline(), Some(Millis(RECALL_AFTER_MS)));
    kit.pass(RECALL_AFTER_MS);
    assert_eq!(kit.core.deadline(), None, "a later pass could not change anything");
}

#[test]
fn a_recalled_lease_goes_to_the_owner_that_caused_the_recall() {
    let mut kit = kit(1.0);
    let first = needed(&kit.demand(0, 1, 1.0, 10))[0];
    kit.core.on_worker(lease(first), process(1, 50), &mut kit.effects);
    kit.demand(0, 2, 1.0, 10);
    let effects = kit.pass(RECALL_AFTER_MS);
    assert!(effects.contains(&LocalSchedulerEffect::Recall(process(1, 1), lease(first))), "{effects:?}");
    kit.core.on_return(lease(first), LeaseEnd::Idle, &mut kit.effects);
    let second = needed(&kit.pass(RECALL_AFTER_MS + 1))[0];
    kit.core.on_worker(lease(second), process(1, 51), &mut kit.effects);
    let granted = kit.pass(RECALL_AFTER_MS + 1);
    assert!(
        matches!(&granted[..], [LocalSchedulerEffect::Grant { owner, .. }] if *owner == process(1, 2)),
        "{granted:?}"
    );
}

#[test]
fn a_freed_cpu_goes_to_a_higher_priority_before_a_debtor() {
    let mut kit = kit(1.0);
    let stream = lease(needed(&kit.demand(0, 1, 1.0, 1))[0]);
    kit.core.on_worker(stream, process(1, 50), &mut Vec::new());
    kit.core.on_blocked(stream);
    let owner = process(1, 2);
    let spec = spec(1.0, SchedulingStrategy::Default);
    let share = actinic_actors_wire::protocol::JobShare { priority: 1, ..Default::default() };
    let demand = Demand { class: ClassId(0), spec, want: 9, elsewhere: 0, work: Workload::default(), revision: 1 };
    kit.core.on_demand(Millis(0), owner, &JobCode { job: JobId(2), share, ..code(owner) }, demand, &mut kit.effects);
    let urgent = lease(needed(&kit.pass(1))[0]);
    kit.core.on_unblocked(stream);
    kit.core.on_return(urgent, LeaseEnd::Idle, &mut Vec::new());
    assert_eq!(needed(&kit.pass(1_000)).len(), 1);
}
