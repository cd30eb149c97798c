//! Tests of the detection of blocked workers.

use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::{NodeId, WorkerId};

use super::*;
use crate::core_worker::blocked_detector::{BlockedDetector, Checked, Look, LOOKS_FOR_ARGUMENT};

const OWNER: ProcessId = ProcessId { node: NodeId(1), worker: WorkerId(1) };
const LEASE: LeaseId = LeaseId { node: NodeId(1), number: 5 };
/// A task blocks a thread.
const BLOCKED: Look =
    Look { busy: true, progress: 1, all_wait: true, at_await: 0, lacks_argument: false, can_take_more: true };

fn detector() -> BlockedDetector {
    let mut detector = BlockedDetector::default();
    detector.serve(LEASE, Some(OWNER), true);
    detector.check(&Look { all_wait: false, ..BLOCKED });
    detector
}

/// Whether the node is told that the worker is blocked. `None` if it is told nothing.
fn for_node(checked: &Checked) -> Option<bool> {
    checked.for_node.as_ref().map(|change| matches!(change, WorkerToNode::Blocked(LEASE)))
}

#[test]
fn a_blocked_worker_lends_its_cpus_until_it_continues() {
    let mut detector = detector();
    let found: Vec<_> = (0..4).map(|_| for_node(&detector.check(&BLOCKED))).collect();
    assert_eq!(found, [None, Some(true), None, None]);
    let continues = Look { all_wait: false, progress: 2, ..BLOCKED };
    assert_eq!(for_node(&detector.check(&continues)), Some(false));
    assert_eq!(for_node(&detector.check(&continues)), None);
}

#[test]
fn a_worker_keeps_its_cpus_during_a_short_transfer() {
    let mut detector = detector();
    let mut check = || for_node(&detector.check(&Look { lacks_argument: true, ..BLOCKED }));
    assert!((1..LOOKS_FOR_ARGUMENT).all(|_| check().is_none()));
    assert_eq!(check(), Some(true), "the argument may need this CPU to be computed again");
}

#[test]
fn a_task_that_blocks_for_its_children_lends_its_cpus_at_once() {
    let mut detector = detector();
    assert!(matches!(detector.on_blocked_for_children(2), Some(WorkerToNode::Blocked(LEASE))));
    assert!(detector.on_blocked_for_children(2).is_none());
    assert_eq!(for_node(&detector.check(&Look { progress: 2, ..BLOCKED })), None);
    assert_eq!(for_node(&detector.check(&Look { progress: 2, all_wait: false, ..BLOCKED })), Some(false));
}

#[test]
fn a_worker_between_two_short_tasks_keeps_its_cpus() {
    let mut detector = detector();
    for progress in 2..100 {
        assert_eq!(for_node(&detector.check(&Look { progress, ..BLOCKED })), None);
    }
}

#[test]
fn tasks_that_poll_something_lend_their_cpus() {
    let mut detector = detector();
    let polls = |progress| Look { progress, at_await: 3, ..BLOCKED };
    let found: Vec<_> = (2..100).filter_map(|progress| for_node(&detector.check(&polls(progress)))).collect();
    assert_eq!(found, [true]);
}

#[test]
fn the_owner_is_told_how_many_tasks_wait_at_an_await() {
    let mut detector = detector();
    let mut reported = |look: Look| detector.check(&look).for_owner.map(|(_, _, count)| count);
    let waiting = Look { at_await: 3, ..BLOCKED };
    assert_eq!(reported(BLOCKED), None);
    assert_eq!(reported(waiting), Some(3));
    assert_eq!(reported(waiting), None);
    assert_eq!(reported(Look { progress: 2, ..waiting }), Some(3), "some have run, so the owner may have sent more");
    assert_eq!(reported(Look { progress: 2, can_take_more: false, ..waiting }), Some(0));
    assert_eq!(reported(Look { progress: 3, all_wait: false, at_await: 0, ..waiting }), None);
}

#[test]
fn a_retired_process_exits_when_nothing_needs_it() {
    let idle = RetiredProcess::default();
    assert!(idle.may_exit());
    assert!(RetiredProcess { runs_task: true, runs_call: true, ..idle }.may_exit(), "the results have no reader");
    let needed = [
        RetiredProcess { is_owner: true, ..idle },
        RetiredProcess { has_unsent: true, ..idle },
        RetiredProcess { uses_workers: true, ..idle },
        RetiredProcess { uses_actors: true, ..idle },
    ];
    assert!(needed.iter().all(|process| !RetiredProcess { questions: 1_000, ..*process }.may_exit()));
    let of_actor = RetiredProcess { uses_actors: true, is_for_actor: true, ..idle };
    assert!(of_actor.may_exit(), "the timers of an actor end with it");
}

#[test]
fn a_killed_actor_gets_a_limited_time_to_drop_its_state() {
    let exits = |questions| RetiredProcess { has_state: true, questions, ..RetiredProcess::default() }.may_exit();
    assert_eq!((exits(0), exits(RUNS_ON_MAX)), (false, true));
}

#[test]
fn a_killed_actor_exits_though_its_method_runs_on() {
    let runs_on = RetiredProcess { uses_workers: true, runs_call: true, ..RetiredProcess::default() };
    let exits = |questions| RetiredProcess { questions, ..runs_on }.may_exit();
    assert_eq!((exits(0), exits(RUNS_ON_MAX - 1), exits(RUNS_ON_MAX)), (false, false, true));
    let lent = RetiredProcess { is_owner: true, questions: RUNS_ON_MAX, ..runs_on };
    assert!(lent.may_exit(), "its objects end with it");
    assert!(!RetiredProcess { runs_task: true, runs_call: false, ..lent }.may_exit(), "other tasks have lent them");
}

#[test]
fn a_worker_that_stays_blocked_is_checked_less_often() {
    let mut detector = detector();
    let at_rest: Vec<bool> = (0..5).map(|_| detector.check(&BLOCKED).is_at_rest).collect();
    assert_eq!(at_rest, [false, false, false, true, true]);
    assert!(!detector.check(&Look { progress: 2, at_await: 1, ..BLOCKED }).is_at_rest);
}

#[test]
fn a_lease_expires_at_the_third_probe_without_use() {
    let mut detector = BlockedDetector::default();
    assert!(detector.on_probe(LEASE, false).is_none() && detector.serve(LEASE, Some(OWNER), true));
    let replies = [false, false, true, false, false, false].map(|is_used| detector.on_probe(LEASE, is_used));
    use WorkerToNode::{Expired, Quiet};
    assert!(matches!(replies, [None, Some(Quiet(LEASE)), None, None, Some(Quiet(LEASE)), Some(Expired(LEASE))]));
    assert!(!detector.serve(LEASE, Some(OWNER), true));
}
