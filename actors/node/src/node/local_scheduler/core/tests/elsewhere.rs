//! Tests of demands that other nodes serve better, and of blocked workers.

use actinic_gcs::spec::LabelSelector;

use super::*;

#[test]
fn a_demand_goes_to_its_inputs_and_is_served_locally_if_late() {
    let mut kit = kit(4.0);
    kit.peer(2);
    kit.work = Workload { tasks: 1, task_us: 10, inputs: InputBytes::new(100 << 20, [(NodeId(2), 100 << 20)]) };
    let effects = kit.demand(0, 1, 1.0, 1);
    assert!(
        matches!(&effects[..], [LocalSchedulerEffect::Spill(spilled)] if spilled.work.inputs.at(NodeId(2)) == 100 << 20)
    );
    assert_eq!(needed(&kit.pass(LOCALITY_MS - 1)).len(), 0);
    assert_eq!(needed(&kit.pass(LOCALITY_MS)).len(), 1);
}

#[test]
fn inputs_are_weighted_by_transfer_time() {
    let mut kit = kit(4.0);
    kit.peer(2);
    kit.work = Workload { tasks: 1, task_us: 10, inputs: InputBytes::new(600_000, [(NodeId(2), 600_000)]) };
    assert_eq!(
        needed(&kit.demand(0, 1, 1.0, 1)).len(),
        1,
        "little more than half a millisecond at the default bandwidth"
    );
    kit.core.on_transfer(1_000_000, 10_000);
    let effects = kit.demand(0, 2, 1.0, 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(_)]), "six milliseconds at the measured bandwidth");
}

#[test]
fn inputs_on_a_node_of_the_same_machine_count_as_local() {
    let mut kit = kit(4.0);
    kit.peer(2);
    kit.core.on_neighbour(NodeId(2));
    kit.work.inputs = InputBytes::new(100 << 20, [(NodeId(2), 100 << 20)]);
    assert_eq!(needed(&kit.demand(0, 1, 1.0, 1)).len(), 1);
}

#[test]
fn inputs_on_a_lost_node_delay_no_demand() {
    let mut kit = kit(4.0);
    kit.peer(3);
    kit.work.inputs = InputBytes::new(100 << 20, [(NodeId(2), 100 << 20)]);
    assert_eq!(needed(&kit.demand(0, 1, 1.0, 1)).len(), 1);
}

#[test]
fn leases_granted_by_other_nodes_are_not_granted_again() {
    let mut kit = kit(4.0);
    kit.peer(2);
    kit.elsewhere = 2;
    let effects = kit.demand(0, 1, 1.0, 3);
    assert_eq!(needed(&effects).len(), 1);
}

#[test]
fn labels_that_do_not_fit_send_a_demand_elsewhere() {
    let mut kit = kit(4.0);
    kit.core = LocalSchedulerCore::new(NodeId(1), NodeResources::new(ResourceSet::new().with(CPU, 4.0)))
        .with_labels([("zone".to_owned(), "a".to_owned())].into());
    kit.peer(2);
    let labelled = |text: &str| ClassSpec {
        labels: LabelSelector::default().with("zone", text),
        ..spec(1.0, SchedulingStrategy::Default)
    };
    assert_eq!(needed(&kit.ask(0, 1, labelled("in(a,b)"), 1)).len(), 1);
    let effects = kit.ask(0, 2, labelled("!a"), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(_)]));
    assert!(kit.core.waiting()[0].contains("labels do not fit"), "{:?}", kit.core.waiting());
    let soft = SchedulingStrategy::NodeLabel {
        hard: LabelSelector::default(),
        soft: LabelSelector::default().with("zone", "b"),
    };
    let effects = kit.ask(0, 3, spec(1.0, soft), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(_)]), "other nodes are preferred");
    assert_eq!(needed(&kit.pass(LOCALITY_MS)).len(), 1, "this node serves it after a while");
}

#[test]
fn a_blocked_worker_lends_its_cpu_and_gets_the_next_free_one() {
    let mut kit = kit(1.0);
    let first = needed(&kit.demand(0, 1, 1.0, 1))[0];
    assert!(needed(&kit.demand(0, 2, 1.0, 1)).is_empty());
    kit.core.on_blocked(lease(first));
    let second = needed(&kit.pass(1));
    assert_eq!(second.len(), 1);
    kit.core.on_unblocked(lease(first));
    assert!(needed(&kit.demand(2, 3, 1.0, 1)).is_empty());
    kit.core.on_return(lease(second[0]), LeaseEnd::Idle, &mut kit.effects);
    kit.demand(3, 2, 1.0, 0);
    let effects = kit.pass(3);
    assert!(needed(&effects).is_empty(), "the first worker has its CPU back");
    kit.core.on_return(lease(first), LeaseEnd::Idle, &mut kit.effects);
    kit.demand(4, 1, 1.0, 0);
    assert_eq!(kit.core.leases.len(), 1, "the CPU is free for the third demand");
}

#[test]
fn a_lease_that_continues_without_its_cpu_is_recalled() {
    let mut kit = kit(1.0);
    let first = needed(&kit.demand(0, 1, 1.0, 100))[0];
    kit.core.on_worker(lease(first), process(1, 50), &mut kit.effects);
    kit.core.on_blocked(lease(first));
    assert_eq!(needed(&kit.pass(1)).len(), 1);
    kit.core.on_unblocked(lease(first));
    let is_recall =
        |effect: &LocalSchedulerEffect| matches!(effect, LocalSchedulerEffect::Recall(_, of) if *of == lease(first));
    assert!(!kit.pass(50).iter().any(is_recall));
    assert_eq!(kit.core.deadline(), Some(Millis(50 + OWED_MS_MAX)));
    assert!(kit.pass(50 + OWED_MS_MAX).iter().any(is_recall));
    kit.core.on_return(lease(first), LeaseEnd::Idle, &mut kit.effects);
    assert!(needed(&kit.pass(1_000)).is_empty());
    assert_eq!(kit.core.leases.len(), 1);
}

#[test]
fn a_lease_that_ends_while_blocked_releases_its_remaining_resources() {
    let mut kit = kit(1.0);
    let first = needed(&kit.demand(0, 1, 1.0, 1))[0];
    kit.core.on_blocked(lease(first));
    kit.core.on_return(lease(first), LeaseEnd::Idle, &mut kit.effects);
    kit.demand(0, 1, 1.0, 0);
    assert_eq!(kit.core.load(Millis(0), 0, 0).free.of(CPU).units(), 1.0);
}
