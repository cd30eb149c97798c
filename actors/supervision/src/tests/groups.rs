//! Tests of supervisors: strategies, rounds, escalation and stopping.

use super::*;
use crate::{Cause, Refusal};

/// Actors 1 to 4 below one supervisor.
fn four(strategy: Strategy, failures: u32) -> (Shell, SupervisorId) {
    let mut shell = Shell::new(1);
    let supervisor = shell.supervisor(ROOT, strategy, failures);
    for actor in 1..=4 {
        shell.add(actor, supervisor, eager());
    }
    (shell, supervisor)
}

#[test]
fn one_for_one_restarts_the_failed_child_only() {
    let (mut shell, _) = four(Strategy::OneForOne, 9);
    assert_eq!(shell.fails(2), "restart 2");
}

#[test]
fn one_for_all_stops_in_reverse_and_restarts_in_start_order() {
    let (mut shell, _) = four(Strategy::OneForAll, 9);
    assert_eq!(shell.fails(2), "stop 4, stop 3, stop 1, restart 1, restart 2, restart 3, restart 4");
    assert_eq!(shell.core.restarts(MemberId(4)), Some(1));
}

#[test]
fn rest_for_one_spares_those_started_before() {
    let (mut shell, _) = four(Strategy::RestForOne, 9);
    assert_eq!(shell.fails(3), "stop 4, restart 3, restart 4");
}

#[test]
fn no_actor_restarts_before_all_have_stopped() {
    let (mut shell, _) = four(Strategy::OneForAll, 9);
    shell.exit(2, failed());
    assert_eq!(shell.pending(), "stop 4, stop 3, stop 1");
    shell.exit(1, Exit::Normal);
    shell.exit(4, failed());
    assert_eq!(shell.pending(), "");
    shell.exit(3, Exit::Killed);
    assert_eq!(shell.pending(), "restart 1, restart 2, restart 3, restart 4");
}

#[test]
fn a_group_waits_for_the_back_off_of_the_failed_child() {
    let mut shell = Shell::new(1);
    let supervisor = shell.supervisor(ROOT, Strategy::OneForAll, 9);
    shell.add(1, supervisor, eager());
    shell.add(2, supervisor, ActorSpec { backoff: Backoff { jitter: 0.0, ..Backoff::default() }, ..eager() });
    assert_eq!(shell.fails(2), "stop 1");
    assert_eq!(shell.core.next_timer(), Some(MS));
    assert_eq!(shell.pass(MS), "restart 1, restart 2");
}

#[test]
fn a_second_failure_widens_a_round() {
    let (mut shell, _) = four(Strategy::RestForOne, 9);
    shell.exit(3, failed());
    shell.exit(2, failed());
    assert_eq!(shell.pending(), "stop 4");
    shell.exit(4, Exit::Normal);
    assert_eq!(shell.pending(), "restart 2, restart 3, restart 4");
}

#[test]
fn a_sibling_that_is_never_restarted_dies_in_a_round() {
    let (mut shell, supervisor) = four(Strategy::OneForAll, 9);
    shell.add(5, supervisor, of_policy(RestartPolicy::Never));
    shell.watch(1, 5);
    let log = shell.fails(1);
    assert!(log.starts_with("stop 5, stop 4, stop 3, stop 2, dead 5 GroupRestart, tell 1 of 5, restart 1"), "{log}");
}

#[test]
fn a_normal_end_leaves_the_siblings_alone() {
    let (mut shell, _) = four(Strategy::OneForAll, 9);
    shell.exit(2, Exit::Normal);
    assert_eq!(shell.carry_out(), "dead 2 Ended");
    assert_eq!(shell.fails(1), "stop 4, stop 3, restart 1, restart 3, restart 4");
}

#[test]
fn an_actor_killed_during_a_round_stays_dead() {
    let (mut shell, _) = four(Strategy::OneForAll, 9);
    shell.exit(2, failed());
    shell.kill(2);
    shell.kill(4);
    assert_eq!(shell.pending(), "stop 4, stop 3, stop 1, dead 2 Killed");
    for actor in [4, 3, 1] {
        shell.exit(actor, Exit::Normal);
    }
    assert_eq!(shell.carry_out(), "dead 4 Killed, restart 1, restart 3");
}

#[test]
fn a_child_added_during_a_round_runs_on() {
    let (mut shell, supervisor) = four(Strategy::OneForAll, 9);
    shell.exit(2, failed());
    shell.add(5, supervisor, eager());
    assert_eq!(shell.carry_out(), "stop 4, stop 3, stop 1, restart 1, restart 2, restart 3, restart 4");
    assert_eq!(shell.core.restarts(MemberId(5)), Some(0));
}

#[test]
fn a_child_added_during_a_round_that_is_killed_holds_the_round_up() {
    let (mut shell, supervisor) = four(Strategy::OneForAll, 9);
    shell.exit(2, failed());
    shell.add(5, supervisor, eager());
    shell.kill(5);
    for actor in [4, 3, 1] {
        shell.exit(actor, Exit::Normal);
    }
    assert_eq!(shell.pending(), "stop 4, stop 3, stop 1, stop 5");
    shell.exit(5, Exit::Normal);
    assert_eq!(shell.pending(), "dead 5 Killed, restart 1, restart 2, restart 3, restart 4");
}

#[test]
fn a_supervisor_over_its_limit_is_restarted_by_its_parent() {
    let (mut shell, supervisor) = four(Strategy::OneForOne, 1);
    shell.add(9, ROOT, eager());
    assert_eq!(shell.fails(2), "restart 2");
    let whole = format!("escalate {} to 0, stop 4, stop 3, stop 1", supervisor.0);
    assert_eq!(shell.fails(2), format!("{whole}, restart 1, restart 2, restart 3, restart 4"));
    assert_eq!(shell.fails(2), "restart 2", "its failures count from zero");
}

#[test]
fn a_restarted_supervisor_waits_for_its_own_back_off() {
    let mut shell = Shell::new(9);
    let backoff = Backoff { first: MS * 7, jitter: 0.0, ..Backoff::default() };
    let spec = SupervisorSpec { backoff, ..bearing(Strategy::OneForOne, 0) };
    let supervisor = shell.core.add_supervisor(ROOT, spec).expect("the root is open");
    shell.add(1, supervisor, eager());
    shell.add(2, supervisor, eager());
    assert_eq!(shell.fails(1), format!("escalate {} to 0, stop 2", supervisor.0));
    assert_eq!(shell.core.next_timer(), Some(MS * 7));
    assert_eq!(shell.pass(MS * 7), "restart 1, restart 2");
}

#[test]
fn an_escalation_follows_the_strategy_of_the_parent() {
    let mut shell = Shell::new(0);
    let upper = shell.supervisor(ROOT, Strategy::RestForOne, 9);
    shell.add(1, upper, eager());
    let lower = shell.supervisor(upper, Strategy::OneForOne, 0);
    shell.add(2, lower, eager());
    shell.add(3, lower, eager());
    shell.add(4, upper, eager());
    let log = shell.fails(3);
    assert_eq!(log, format!("escalate {} to {}, stop 4, stop 2, restart 2, restart 3, restart 4", lower.0, upper.0));
}

#[test]
fn a_restart_round_of_a_parent_replaces_one_of_a_child() {
    let mut shell = Shell::new(0);
    let upper = shell.supervisor(ROOT, Strategy::OneForAll, 9);
    shell.add(1, upper, eager());
    let lower = shell.supervisor(upper, Strategy::OneForAll, 9);
    shell.add(2, lower, eager());
    shell.add(3, lower, eager());
    shell.exit(2, failed());
    shell.exit(1, failed());
    assert_eq!(shell.pending(), "stop 3");
    shell.exit(3, Exit::Normal);
    assert_eq!(shell.pending(), "restart 1, restart 2, restart 3");
}

#[test]
fn a_replaced_round_keeps_its_back_off() {
    let mut shell = Shell::new(0);
    let upper = shell.supervisor(ROOT, Strategy::OneForAll, 9);
    shell.add(1, upper, eager());
    let lower = shell.supervisor(upper, Strategy::OneForAll, 9);
    let backoff = Backoff { first: MS * 5, jitter: 0.0, ..Backoff::default() };
    shell.add(2, lower, ActorSpec { backoff, ..eager() });
    assert_eq!(shell.fails(2), "");
    assert_eq!(shell.fails(1), "");
    assert_eq!(shell.core.next_timer(), Some(MS * 5));
    assert_eq!(shell.pass(MS * 5), "restart 1, restart 2");
}

#[test]
fn a_failure_below_a_round_delays_that_round() {
    let mut shell = Shell::new(0);
    let upper = shell.supervisor(ROOT, Strategy::OneForAll, 9);
    shell.add(1, upper, eager());
    let lower = shell.supervisor(upper, Strategy::OneForAll, 9);
    shell.add(2, lower, eager());
    shell.exit(1, failed());
    let backoff = Backoff { first: MS * 5, jitter: 0.0, ..Backoff::default() };
    shell.add(3, lower, ActorSpec { backoff, ..eager() });
    shell.exit(3, failed());
    assert_eq!(shell.carry_out(), "stop 2");
    assert_eq!(shell.pass(MS * 5), "restart 1, restart 2, restart 3");
}

#[test]
fn a_supervisor_over_the_limit_of_the_root_ends_alone() {
    let (mut shell, supervisor) = four(Strategy::OneForOne, 0);
    shell.add(9, ROOT, eager());
    shell.watch(100, 3);
    let other = shell.supervisor(ROOT, Strategy::OneForOne, 0);
    shell.add(10, other, eager());
    // The root of `four` accepts one failure of each.
    assert!(shell.fails(2).contains("restart 2"));
    shell.exit(2, failed());
    let down = format!("failed {0}, stop 4, stop 3, stop 1, dead 2 SupervisorFailed", supervisor.0);
    assert_eq!(shell.pending(), down);
    for actor in [4, 3, 1] {
        shell.exit(actor, Exit::Normal);
    }
    let cause = "SupervisorFailed";
    let dead = format!("dead 4 {cause}, dead 3 {cause}, tell 100 of 3, dead 1 {cause}, gone {}", supervisor.0);
    assert_eq!(shell.pending(), dead);
    assert_eq!(shell.fails(9), "restart 9");
    assert!(shell.fails(10).contains("restart 10"), "the root counts each supervisor apart");
}

#[test]
fn a_limit_over_the_whole_life_is_not_reset_by_escalation() {
    for levels in 1..=3 {
        let mut shell = Shell::new(1_000);
        let limit = RestartLimit::in_all(3);
        let spec = SupervisorSpec { limit, ..bearing(Strategy::OneForOne, 0) };
        let top = shell.core.add_supervisor(ROOT, spec.clone()).expect("the root is open");
        let below = |at, _| shell.core.add_supervisor(at, spec.clone()).expect("the parent is open");
        let lowest = (1..levels).fold(top, below);
        shell.add(1, lowest, eager());
        let crashes = (1..=100).find(|_| {
            shell.now += MS * 60_000;
            shell.fails(1).contains("dead 1 SupervisorFailed")
        });
        assert_eq!(crashes, Some(3 * levels + 1));
    }
}

#[test]
fn failures_of_its_own_actors_never_bring_the_root_down() {
    let mut shell = Shell::new(0);
    for actor in 1..=20 {
        shell.add(actor, ROOT, ActorSpec { limit: RestartLimit::in_all(1), ..eager() });
    }
    for actor in 1..=20 {
        shell.fails(actor);
        assert_eq!(shell.fails(actor), format!("dead {actor} OverLimit"));
    }
}

#[test]
fn an_actor_over_its_own_limit_dies_without_its_supervisor() {
    let mut shell = Shell::new(0);
    let supervisor = shell.supervisor(ROOT, Strategy::OneForAll, 9);
    shell.add(1, supervisor, ActorSpec { limit: RestartLimit::in_all(1), ..eager() });
    shell.add(2, supervisor, eager());
    shell.fails(1);
    assert_eq!(shell.fails(1), "dead 1 OverLimit");
    assert_eq!(shell.fails(2), "restart 2");
}

#[test]
fn default_limits_escalate_repeated_failures() {
    let mut shell = Shell::new(9);
    let supervisor = shell.core.add_supervisor(ROOT, SupervisorSpec::default()).expect("the root is open");
    shell.add(1, supervisor, ActorSpec { backoff: Backoff::NONE, ..ActorSpec::default() });
    for _ in 0..5 {
        assert_eq!(shell.fails(1), "restart 1");
    }
    assert_eq!(shell.fails(1), format!("escalate {} to 0", supervisor.0));
    assert_eq!(shell.pass(MS), "restart 1");
    assert_eq!(shell.fails(1), "restart 1", "failures within the window no longer count");
}

#[test]
fn a_stopped_supervisor_ends_its_children_in_reverse_order() {
    let (mut shell, supervisor) = four(Strategy::OneForAll, 9);
    let inner = shell.supervisor(supervisor, Strategy::OneForOne, 9);
    shell.add(5, inner, eager());
    shell.add(6, ROOT, eager());
    shell.link(6, 5);
    shell.exit(1, failed());
    shell.exit(4, Exit::Normal);
    shell.effects.clear();
    assert_eq!(shell.core.stop_supervisor(supervisor, &mut shell.effects), Ok(()));
    shell.core.sanity_check();
    assert_eq!(shell.pending(), "dead 4 SupervisorStopped, dead 1 SupervisorStopped");
    for actor in [5, 3, 2] {
        shell.exit(actor, failed());
    }
    let outer = supervisor.0;
    let inner = inner.0;
    let deaths = format!("dead 5 SupervisorStopped, gone {inner}, dead 3 SupervisorStopped, dead 2 SupervisorStopped");
    assert_eq!(shell.carry_out(), format!("{deaths}, gone {outer}"));
    assert_eq!(shell.core.exit_of(MemberId(5)), Some(&Exit::Normal));
    assert_eq!(shell.core.stop_supervisor(supervisor, &mut shell.effects), Err(Refusal::UnknownSupervisor(supervisor)));
    assert!(shell.core.is_alive(MemberId(6)), "an end in good order fires no link");
}

#[test]
fn empty_supervisors_end_at_once() {
    let mut shell = Shell::new(0);
    let outer = shell.supervisor(ROOT, Strategy::OneForAll, 9);
    let inner = shell.supervisor(outer, Strategy::OneForAll, 9);
    shell.core.stop_supervisor(ROOT, &mut shell.effects).expect("the root is there");
    shell.core.stop_supervisor(ROOT, &mut shell.effects).expect("stopping twice is stopping once");
    assert_eq!(shell.pending(), format!("gone {}, gone {}, gone 0", inner.0, outer.0));
    shell.core.sanity_check();
}

#[test]
fn the_depth_of_a_supervision_tree_is_bounded() {
    let mut shell = Shell::new(0);
    let mut parent = ROOT;
    let mut levels = 1;
    while let Ok(next) = shell.core.add_supervisor(parent, SupervisorSpec::default()) {
        parent = next;
        levels += 1;
    }
    assert_eq!(levels, 64);
    let refused = shell.core.add_supervisor(parent, SupervisorSpec::default());
    assert!(matches!(refused, Err(Refusal::TooDeep { max: 64, .. })));
}

#[test]
fn causes_read_as_sentences() {
    assert_eq!(Cause::OverLimit.to_string(), "it failed, and `max_restarts` allows no further restart");
    assert_eq!(ROOT.to_string(), "the root supervisor");
}
