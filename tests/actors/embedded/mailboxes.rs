//! Tests of full mailboxes, and their description in `explain`.

use actinic::{prelude::*, supervision::DeadLetterReason, TaskErrorKind};

use super::{
    id,
    kit::{bounded, eventually, failure, test, wait_for_start, Gate, PATIENCE},
    runtime,
    shared_mailboxes::{
        a_call_after_the_last_crash_reports_its_cause, a_mailbox_without_room_is_an_invalid_setting,
        a_method_that_fills_its_own_mailbox_gets_an_error, an_actor_ends_if_an_argument_of_its_constructor_is_an_error,
        callers_wait_for_room_and_lose_no_call,
    },
    Log, LogHandle, Shelf,
};

/// An actor that is busy until the gate opens, with a mailbox for two calls.
fn busy(rt: &Runtime, policy: OverflowPolicy) -> (LogHandle, Gate, ObjectRef<usize>) {
    let log = Log::options().max_pending_calls(2).overflow(policy).remote();
    let gate = Gate::new();
    let running = log.pass(gate);
    wait_for_start(rt, &running, gate, 1);
    (log, gate, running)
}

fn is_over_the_limit<T>(result: Result<T, TaskError>) {
    let error = failure(result);
    assert!(matches!(error.kind(), TaskErrorKind::PendingCallsLimitExceeded { limit: 2, .. }), "{error}");
    assert!(error.is_safe_to_retry());
}

// Guarantee: `is_safe_to_retry` is true only if the call certainly had no effect.
// Also tested by `a_displaced_call_is_safe_to_retry_only_if_it_never_ran`.
#[test]
fn a_full_mailbox_refuses_calls() {
    test(|| {
        let rt = runtime(2);
        let (log, gate, running) = busy(&rt, OverflowPolicy::Fail);
        let accepted = [log.push(1), log.push(2)];
        assert_eq!(log.load().unwrap(), (2, 1));
        is_over_the_limit(rt.get(&log.push(3)));
        let (letters, total) = rt.dead_letters();
        assert_eq!((letters.len(), total), (1, 1));
        assert!(matches!(letters[0].reason, DeadLetterReason::MailboxFull), "{:?}", letters[0]);
        assert_eq!((letters[0].message.as_str(), letters[0].actor), ("Log.push", log.id().unwrap()));
        gate.open();
        assert_eq!(rt.get_timeout(&running, PATIENCE).unwrap(), 0);
        assert_eq!(rt.get_timeout(&accepted, PATIENCE).unwrap(), [1, 2]);
        assert_eq!(rt.get(&log.push(4)).unwrap(), 3);
    });
}

#[test]
fn a_full_mailbox_drops_the_oldest_call_if_set() {
    test(|| {
        let rt = runtime(2);
        let (log, gate, _running) = busy(&rt, OverflowPolicy::DropOldest);
        let calls: Vec<_> = (0..5).map(|n| log.push(n)).collect();
        for dropped in &calls[..3] {
            is_over_the_limit(rt.get_timeout(dropped, PATIENCE));
        }
        gate.open();
        assert_eq!(rt.get_timeout(&calls[4], PATIENCE).unwrap(), 2);
        assert_eq!(rt.get(&log.entries()).unwrap(), [3, 4]);
        assert_eq!(rt.dead_letters().1, 3);
    });
}

#[remote]
fn push_three(log: LogHandle) -> Vec<usize> {
    let all = [log.push(1), log.push(2), log.push(3)];
    actinic::get(&all).unwrap()
}

#[test]
fn a_full_mailbox_blocks_the_caller_if_set() {
    test(|| {
        let rt = runtime(1);
        let (log, gate, running) = busy(&rt, OverflowPolicy::Block(PATIENCE));
        let caller = push_three.remote(log.clone());
        assert!(failure(rt.get_timeout(&caller, Duration::ZERO)).is_timeout());
        eventually("two calls wait", || log.load().unwrap() == (2, 1));
        // Other tasks can use the CPU of the blocked caller.
        assert_eq!(rt.get_timeout(&id.remote(1), PATIENCE).unwrap(), 1);
        gate.open();
        assert_eq!(rt.get_timeout(&caller, PATIENCE).unwrap(), [1, 2, 3]);
        assert_eq!(rt.get(&running).unwrap(), 0);

        let (log, gate, running) = busy(&rt, OverflowPolicy::Block(Duration::from_millis(20)));
        let accepted = [log.push(1), log.push(2)];
        is_over_the_limit(log.push(3).get());
        gate.open();
        rt.get_timeout(&running, PATIENCE).unwrap();
        assert_eq!(rt.get_timeout(&accepted, PATIENCE).unwrap(), [1, 2]);
    });
}

#[test]
fn explain_shows_the_state_of_a_mailbox() {
    test(|| {
        let rt = runtime(2);
        let log = Log::options().name("busy one").remote();
        let gate = Gate::new();
        let running = log.pass(gate);
        wait_for_start(&rt, &running, gate, 1);
        let queued = log.push(1);
        let text = rt.explain(&queued);
        for part in ["Log.push", "mailbox", "busy one", "1 calls run, 1 wait"] {
            assert!(text.contains(part), "{text}");
        }
        gate.open();
        assert_eq!(rt.get_timeout(&queued, PATIENCE).unwrap(), 1);
    });
}

// Guarantee: A call runs even if its result reference is dropped.
#[test]
fn calls_with_dropped_results_all_run() {
    bounded(Duration::from_secs(60), || {
        let rt = runtime(2);
        let log = Shelf::remote();
        let gate = Gate::new();
        let mut last = log.glance(gate);
        for _ in 0..200_000 {
            last = log.glance(gate);
        }
        assert_eq!(rt.get(&last).unwrap(), 1);
        assert_eq!(gate.arrived(), 200_001);
    });
}

// Guarantee: A mailbox holds as many waiting calls as its bound. Further calls fail, displace the oldest call, or block the caller, as
// configured.
// Also tested by `a_full_mailbox_refuses_calls`, `a_full_mailbox_drops_the_oldest_call_if_set`,
// `a_full_mailbox_blocks_the_caller_if_set`, `callers_wait_for_room_in_an_embedded_mailbox_and_lose_no_call`.
#[test]
fn a_mailbox_holds_as_many_waiting_calls_as_its_bound() {
    test(|| {
        let rt = runtime(2);
        for policy in [OverflowPolicy::Fail, OverflowPolicy::DropOldest] {
            let log = Log::options().max_pending_calls(8).overflow(policy).remote();
            let first = Gate::new();
            let second = Gate::new();
            let mut running = vec![log.pass(first)];
            first.wait_for(1);
            running.push(log.pass(second));
            let waiting: Vec<_> = (0..7).map(|n| log.push(n)).collect();
            first.open();
            second.wait_for(1);
            assert_eq!(log.load().unwrap(), (7, 1));
            let last = log.push(7);
            assert_eq!(log.load().unwrap(), (8, 1));
            let over = log.push(8);
            let refused = if policy == OverflowPolicy::Fail { &over } else { &waiting[0] };
            let error = failure(rt.get_timeout(refused, PATIENCE));
            assert!(matches!(error.kind(), TaskErrorKind::PendingCallsLimitExceeded { limit: 8, .. }), "{error}");
            second.open();
            rt.get_timeout(&running, PATIENCE).unwrap();
            rt.get_timeout(&last, PATIENCE).unwrap();
            rt.wait(&[over], 1, PATIENCE).unwrap();
            let first = if policy == OverflowPolicy::Fail { 0 } else { 1 };
            assert_eq!(rt.get(&log.entries()).unwrap(), (first..first + 8).collect::<Vec<i64>>());
        }
    });
}

#[test]
fn callers_wait_for_room_in_an_embedded_mailbox_and_lose_no_call() {
    test(|| callers_wait_for_room_and_lose_no_call(&runtime(2)));
}

// Guarantee: A method that would wait for room in the mailbox of its own actor gets an error.
// Also tested by `a_method_that_fills_its_own_remote_mailbox_gets_an_error`.
#[test]
fn a_method_that_fills_its_own_embedded_mailbox_gets_an_error() {
    test(|| a_method_that_fills_its_own_mailbox_gets_an_error(&runtime(2)));
}

#[test]
fn a_call_after_the_last_crash_of_an_embedded_actor_reports_its_cause() {
    test(|| a_call_after_the_last_crash_reports_its_cause(&runtime(2)));
}

// Guarantee: `max_pending_calls(0)` is an invalid setting, and the actor is not created.
// Also tested by `a_remote_mailbox_without_room_is_an_invalid_setting`.
#[test]
fn an_embedded_mailbox_without_room_is_an_invalid_setting() {
    test(|| a_mailbox_without_room_is_an_invalid_setting(&runtime(2)));
}

// Guarantee: An actor ends, whatever its `max_restarts`, if an argument of its constructor is an error or its checkpoint cannot be
// loaded.
// Also tested by `a_remote_actor_with_a_failed_argument_ends_despite_its_restarts`, `an_actor_ends_if_its_checkpoint_cannot_be_loaded`.
#[test]
fn an_actor_with_a_failed_argument_ends_despite_its_restarts() {
    test(|| an_actor_ends_if_an_argument_of_its_constructor_is_an_error(&runtime(1)));
}
