//! Tests of demands that a node cannot serve although its resources suffice.

use super::*;

fn to(node: u128, soft: bool, cpus: f64) -> ClassSpec {
    spec(cpus, SchedulingStrategy::NodeAffinity { node: NodeId(node), soft })
}

#[test]
fn a_demand_with_local_affinity_never_spills() {
    let mut kit = kit(1.0);
    kit.peer(2);
    assert_eq!(needed(&kit.ask(0, 1, to(1, false, 1.0), 3)).len(), 1);
    assert_eq!(needed(&kit.ask(0, 2, to(1, true, 1.0), 1)).len(), 0);
    for now in [SPILL_AFTER_MS, REFRESH_MS, 2 * REFRESH_MS] {
        let effects = kit.pass(now);
        assert!(
            !effects.iter().any(|e| matches!(e, LocalSchedulerEffect::Spill(_) | LocalSchedulerEffect::Place(..))),
            "{effects:?}"
        );
    }
}

#[test]
fn infeasible_hard_affinity_fails_and_soft_affinity_moves() {
    let mut kit = kit(2.0);
    kit.peer(2);
    for node in [1, 2] {
        let effects = kit.ask(0, 1, to(node, false, 9.0), 1);
        assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(..)]), "{effects:?}");
    }
    let effects = kit.ask(0, 3, to(1, true, 3.0), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(_)]), "{effects:?}");
    let effects = kit.ask(0, 4, to(2, true, 9.0), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(_)]), "{effects:?}");
}

#[test]
fn hard_affinity_waits_for_a_node_that_has_just_joined() {
    let is_infeasible = |effects: &[LocalSchedulerEffect]| matches!(effects, [LocalSchedulerEffect::Infeasible(..)]);
    let mut kit = kit(2.0);
    assert_eq!(kit.ask(0, 1, to(9, false, 1.0), 1), []);
    assert_eq!(kit.ask(0, 2, to(8, false, 1.0), 1), []);
    kit.peer(9);
    let effects = kit.pass(1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Place(NodeId(9), _)]), "{effects:?}");
    assert_eq!(kit.ask(2, 1, to(9, false, 1.0), 0).len(), 1, "the demand is withdrawn");
    assert_eq!(kit.pass(LOST_MS_MAX - 1), []);
    assert_eq!(kit.core.deadline(), Some(Millis(LOST_MS_MAX)));
    assert!(is_infeasible(&kit.pass(LOST_MS_MAX)), "no such node");
    assert_eq!(kit.ask(LOST_MS_MAX, 3, to(7, false, 1.0), 1), []);
    kit.core.on_declared_dead([NodeId(7)].into());
    assert!(is_infeasible(&kit.pass(LOST_MS_MAX)), "a dead node does not connect");
    assert!(is_infeasible(&kit.ask(LOST_MS_MAX, 4, to(7, false, 1.0), 1)));
}

#[test]
fn a_job_spills_if_its_workers_cannot_start_here() {
    let mut kit = kit(2.0);
    kit.peer(2);
    let first = needed(&kit.demand(0, 1, 1.0, 1));
    kit.core.on_start_failure(JobId(1), Some("no space".to_owned()));
    kit.core.on_no_worker(lease(first[0]), "no space", &mut kit.effects);
    let effects = kit.pass(1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(_)]), "{effects:?}");
    assert_eq!(kit.core.load(Millis(0), 0, 0).start_failures.len(), 1);
    // A demand bound to this node fails.
    let effects = kit.ask(2, 2, to(1, false, 1.0), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(_, _, why)] if why == "no space"), "{effects:?}");
    kit.core.on_place(Millis(2), SpilledDemand { spec: to(1, false, 1.0), ..placed(process(2, 1), 1, 1) });
    let effects = kit.pass(2);
    assert!(
        matches!(&effects[..], [LocalSchedulerEffect::Infeasible(owner, ..)] if *owner == process(2, 1)),
        "{effects:?}"
    );
    kit.core.on_start_failure(JobId(1), None);
    assert_eq!(needed(&kit.pass(3)).len(), 1);
}

#[test]
fn soft_affinity_to_a_node_that_cannot_start_workers_is_ignored() {
    // On the node with failed starts.
    let mut there = kit(2.0);
    there.peer(2);
    there.core.on_start_failure(JobId(1), Some("no space".to_owned()));
    there.core.on_place(Millis(0), SpilledDemand { spec: to(1, true, 1.0), ..placed(process(2, 1), 1, 1) });
    assert_eq!(there.pass(0), [LocalSchedulerEffect::CannotRunJob(NodeId(2), JobId(1))]);
    // On the node that placed the demand; it can serve the demand itself.
    let mut home = kit(2.0);
    home.peer(2);
    let effects = home.ask(0, 1, to(2, true, 1.0), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Place(NodeId(2), _)]), "{effects:?}");
    home.core.on_peer_start_failure(Millis(1), NodeId(2), JobId(1));
    assert_eq!(needed(&home.pass(1)).len(), 1);
    // Workers fail to start here, too, so the demand spills.
    home.core.on_start_failure(JobId(1), Some("no space".to_owned()));
    let effects = home.ask(2, 2, to(1, true, 1.0), 1);
    assert!(matches!(&effects[..], [.., LocalSchedulerEffect::Spill(_)]), "{effects:?}");
}

#[test]
fn an_unavailable_node_does_not_cause_repeated_scheduling() {
    let mut kit = kit(1.0);
    for node in 2..=3 {
        kit.peer(node);
    }
    kit.ask(0, 1, to(2, true, 1.0), 1);
    kit.ask(0, 2, to(3, false, 1.0), 1);
    kit.core.on_peer_died(Millis(1_000), NodeId(2), &mut kit.effects);
    kit.core.on_peer_died(Millis(9_000), NodeId(3), &mut kit.effects);
    let mut now = 9_000;
    for _ in 0..100 {
        kit.pass(now);
        let Some(due) = kit.core.deadline() else { break };
        assert!(due.0 > now, "{due:?} after {now}");
        now = due.0;
    }
    assert!(now >= 9_000 + LOST_MS_MAX);
}
