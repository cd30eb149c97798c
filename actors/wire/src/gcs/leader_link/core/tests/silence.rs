//! Tests of the leader link with a silent leader.

use super::*;

/// The time after which the link probes other replicas, if a request is unanswered.
const SUSPECTED_MS: u64 = PING_WAITING_MS + ASK_OTHERS_MS;

/// A link that was idle for a while, to the first of three replicas.
fn led_by_a() -> World {
    let follows = Replica::Follows(Some("a"));
    let mut world = World::new(&[("a", Replica::Leads), ("b", follows.clone()), ("c", follows)]);
    world.run_until(5_000);
    assert_eq!(world.open_to(), ["a"]);
    world
}

impl World {
    fn calls_of(&self, address: &str) -> usize {
        self.calls.iter().filter(|(_, called)| called == address).count()
    }
}

#[test]
fn a_silent_leader_is_kept_until_another_one_leads() {
    let mut world = led_by_a();
    world.replicas.insert("a", Replica::Paused);
    world.request(1);
    world.passes(400);
    assert!(world.delivered.is_empty() && world.open_to().contains(&"a"), "it may still lead");
    assert!(world.calls_of("b") > 5 && world.calls_of("c") > 5, "the other replicas are probed");
    world.replicas.extend([("b", Replica::Follows(Some("c"))), ("c", Replica::Leads)]);
    world.passes(PAUSE_MS_USUAL);
    assert_eq!(world.delivered, [AnswerFrame::Reopened]);
    assert_eq!(world.open_to(), ["c"]);
    world.passes(60_000);
    assert_eq!(world.calls_of("a"), 1, "the link does not return to the old leader");
}

#[test]
fn other_replicas_are_probed_sooner_if_a_reply_is_pending() {
    for (owes_permits, within) in [(true, SUSPECTED_MS), (false, PING_IDLE_MS + ASK_OTHERS_MS)] {
        let mut world = led_by_a();
        let attempt = world.attempt();
        let now = world.now;
        world.core.on_answers(now, attempt, Vec::new(), &mut Vec::new());
        world.replicas.insert("a", Replica::Paused);
        if owes_permits {
            world.request(1);
        }
        world.passes(within - 1);
        assert_eq!(world.calls.len(), 1);
        world.passes(1);
        assert!(world.calls.len() > 1);
    }
}

#[test]
fn a_slow_leader_is_kept() {
    let mut world = led_by_a();
    world.replicas.insert("a", Replica::Slow);
    world.request(1);
    world.passes(60_000);
    assert_eq!((world.calls.len(), world.delivered.len()), (1, 0), "answered pings keep a connection");
}

#[test]
fn a_leader_that_paused_briefly_is_kept_and_the_search_ends() {
    let mut world = led_by_a();
    world.replicas.insert("a", Replica::Paused);
    world.request(1);
    world.passes(SUSPECTED_MS + 50);
    world.give(2);
    assert!(world.calls.len() > 1);
    world.replicas.insert("a", Replica::Leads);
    let effects = world.answer(world.attempt(), vec![reply(RequestId(1))]);
    world.carry_out(effects);
    let calls = world.calls.len();
    world.passes(60_000);
    assert_eq!(world.delivered, [reply(RequestId(1))]);
    assert_eq!((world.open_to(), world.given_to("a")), (vec!["a"], vec![2]));
    assert_eq!(world.calls.len(), calls);
}

#[test]
fn a_long_silence_does_not_cause_frequent_probes() {
    let mut world = led_by_a();
    world.replicas.insert("a", Replica::Paused);
    world.request(1);
    world.passes(SUSPECTED_MS + 500);
    let soon = world.calls.len();
    world.passes(60_000);
    assert!(soon < 120 && world.calls.len() < soon + 400, "{soon} calls, then {}", world.calls.len());
    assert!(world.calls_of("a") > 1, "its connection is closed after a while, and it is probed again");
    world.replicas.insert("a", Replica::Leads);
    world.passes(2 * PAUSE_MS_MAX + CONNECT_MS_MAX);
    assert_eq!((world.open_to(), world.delivered.clone()), (vec!["a"], vec![AnswerFrame::Reopened]));
}

#[test]
fn a_single_leader_is_dropped_only_after_a_long_silence() {
    let mut world = World::new(&[("a", Replica::Leads)]);
    world.run_until(0);
    world.replicas.insert("a", Replica::Mute);
    world.request(1);
    world.passes(PING_WAITING_MS + SILENCE_MS_MAX - 1);
    assert_eq!(world.calls.len(), 1);
    world.replicas.insert("a", Replica::Leads);
    world.passes(1);
    assert_eq!((world.calls.len(), world.delivered.clone()), (2, vec![AnswerFrame::Reopened]));
}

#[test]
fn a_leader_that_ends_while_it_is_silent_is_replaced_like_any_other() {
    let mut world = led_by_a();
    world.replicas.insert("a", Replica::Paused);
    world.request(1);
    world.passes(SUSPECTED_MS + 1_000);
    world.kill("a");
    world.passes(20);
    world.replicas.insert("b", Replica::Leads);
    world.passes(PAUSE_MS_MIN);
    assert_eq!((world.open_to(), world.delivered.clone()), (vec!["b"], vec![AnswerFrame::Reopened]));
}

#[test]
fn a_late_client_does_not_suspect_the_leader() {
    let mut world = led_by_a();
    world.request(1);
    world.now.0 += 10_000;
    let mut effects = Vec::new();
    world.core.on_time(world.now, &mut effects);
    assert!(matches!(effects[..], [LinkEffect::Ping { .. }]), "{effects:?}");
    world.carry_out(effects);
    assert_eq!(world.calls.len(), 1);
}

#[test]
fn an_idle_link_pings_seldom() {
    let mut world = led_by_a();
    world.replicas.insert("a", Replica::Slow);
    for n in 1..=3 {
        world.request(n);
    }
    world.passes(1_000);
    assert!(world.pings.len() > 10, "pings are sent while requests are unanswered");
    world.core.on_unsendable(RequestId(1));
    let busy = AnswerFrame::Reply { request: RequestId(2), outcome: Err(RequestError::Busy) };
    let effects = world.answer(world.attempt(), vec![busy, reply(RequestId(3))]);
    world.carry_out(effects);
    world.pings.clear();
    world.passes(60_000);
    assert_eq!(world.pings.len() as u64, 60_000 / PING_IDLE_MS);
}
