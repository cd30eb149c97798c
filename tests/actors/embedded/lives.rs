//! Tests of an actor's lives: what ends a life, when the next one starts, and what remains of the last one.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    thread,
};

use actinic::{prelude::*, supervision::Backoff, TaskErrorKind};
use serde::{Deserialize, Serialize};

use super::{
    id,
    kit::{eventually, failure, test, Gate, PATIENCE},
    pass, runtime, Log, LogHandle, Room,
};

fn slow() -> Backoff {
    Backoff { first: Duration::from_secs(1_000), factor: 1.0, max: Duration::from_secs(1_000), jitter: 0.0 }
}

// Guarantee: Several panics in one incarnation cost one restart.
// Also tested by `crashes_of_a_life_are_reported_once_and_never_hit_the_next`.
#[test]
fn panics_close_together_end_one_life_only() {
    test(|| {
        let rt = runtime(2);
        let room = Room::options().max_restarts(-1).backoff(Backoff::NONE).remote();
        for _ in 0..100 {
            let gate = Gate::new();
            let calls: Vec<_> = (0..8).map(|_| room.meet_and_fall(gate, 8)).collect();
            rt.wait(&calls, 8, PATIENCE).unwrap();
            assert_eq!(rt.get_timeout(&room.visit(Gate::new()), PATIENCE).unwrap(), 1);
        }
    });
}

#[test]
fn a_restart_after_a_panic_abandons_async_calls() {
    test(|| {
        let rt = runtime(2);
        let room = Room::options().max_restarts(-1).backoff(Backoff::NONE).remote();
        let gate = Gate::new();
        let waiting = room.wait_for_ever(gate);
        gate.wait_for(1);
        let fallen = failure(rt.get_timeout(&room.fall_async(), PATIENCE));
        assert!(matches!(fallen.kind(), TaskErrorKind::Panicked { .. }), "{fallen}");
        assert_eq!(rt.get_timeout(&room.visit(Gate::new()), PATIENCE).unwrap(), 1);
        let error = failure(rt.get_timeout(&waiting, PATIENCE));
        assert!(matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }), "{error}");
        assert!(error.to_string().contains("fell between awaits"), "{error}");
    });
}

// Guarantee: With `max_task_retries` the call that crashed the actor is retried before all others, and so are `async` calls that the
// restart interrupted.
// Also tested by `max_task_retries_runs_the_crashed_call_again`, `max_task_retries_of_minus_one_is_unlimited`.
#[test]
fn async_calls_interrupted_by_a_restart_are_retried_if_set() {
    test(|| {
        let rt = runtime(2);
        let room = Room::options().max_restarts(-1).backoff(Backoff::NONE).max_task_retries(1).remote();
        let tries = Gate::new();
        let answer = room.answer_again(tries);
        tries.wait_for(1);
        room.restart();
        assert_eq!(rt.get_timeout(&answer, PATIENCE).unwrap(), 2);
    });
}

#[remote]
struct Broken;

#[remote]
impl Broken {
    fn new(tries: Gate) -> Result<Self, String> {
        tries.arrive();
        Err("the broker is down".to_owned())
    }

    fn answer(&self) -> i64 {
        1
    }
}

#[test]
fn explain_shows_why_an_actor_cannot_start() {
    test(|| {
        let rt = runtime(2);
        let tries = Gate::new();
        let broken = Broken::options().max_restarts(-1).backoff(Backoff::NONE).remote(tries);
        let call = broken.answer();
        tries.wait_for(2);
        let text = rt.explain(&call);
        assert!(text.contains("the broker is down") && text.contains("in a row"), "{text}");
    });
}

#[test]
fn a_crashed_actor_ends_with_its_last_handle() {
    test(|| {
        let rt = runtime(2);
        let tries = Gate::new();
        let broken = Broken::options().max_restarts(-1).backoff(Backoff::NONE).remote(tries);
        tries.wait_for(5);
        drop(broken);
        eventually("the actor that restarts repeatedly has ended", || rt.actor_count() == 0);
        let log = Log::options().max_restarts(-1).backoff(slow()).remote();
        let _ = rt.get_timeout(&log.fall("on purpose"), PATIENCE);
        drop(log);
        eventually("the one in back-off has ended", || rt.actor_count() == 0);
    });
}

// Guarantee: In a namespace, a name belongs to at most one living actor. `get_if_exists` returns that actor, even while it completes
// its last calls.
// Also tested by `an_actor_is_found_by_its_name_in_its_namespace`, `a_name_is_taken_once_and_shared_with_get_if_exists`,
// `concurrent_requests_for_a_name_give_one_actor`.
#[test]
fn a_named_actor_without_handles_is_revived_while_a_call_runs() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let log = Log::options().name("shared").remote();
        let actor = log.id().unwrap();
        let weak = log.downgrade();
        let running = log.pass(gate);
        gate.wait_for(1);
        drop(log);
        assert!(weak.upgrade().is_none());
        let shared = Log::options().name("shared").get_if_exists(true).try_remote().unwrap();
        assert_eq!(shared.id().unwrap(), actor);
        drop(shared);
        let found: LogHandle = rt.get_actor("shared").unwrap();
        assert_eq!((found.id().unwrap(), weak.upgrade().is_some()), (actor, true));
        gate.open();
        rt.get_timeout(&running, PATIENCE).unwrap();
        assert_eq!(rt.get_timeout(&found.push(1), PATIENCE).unwrap(), 1);
    });
}

static TOKENS: AtomicI64 = AtomicI64::new(0);

/// Counts its clones.
#[derive(Serialize, Deserialize)]
struct Token;

impl Token {
    fn new() -> Self {
        TOKENS.fetch_add(1, Ordering::SeqCst);
        Self
    }
}

impl Clone for Token {
    fn clone(&self) -> Self {
        Self::new()
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        TOKENS.fetch_sub(1, Ordering::SeqCst);
    }
}

#[remote]
struct Holder {
    token: Option<Token>,
}

#[remote]
impl Holder {
    fn new(token: Token) -> Self {
        Self { token: Some(token) }
    }

    fn pass(&mut self, gate: Gate) -> bool {
        gate.pass();
        self.token.is_some()
    }

    /// Ends itself from a timer that it sets.
    fn end_soon(&mut self) {
        let me = HolderHandle::current().expect("a method runs");
        me.after(Duration::from_millis(1), |me| me.kill());
    }
}

// Guarantee: The state of a dead actor is dropped when its last running call ends. On a cluster, its worker lives until then. After the
// `kill` of an idle actor, it waits at most ten seconds. After a `kill` during a call, it can end without the drop.
// Also tested by `the_end_of_an_actor_is_reported_after_the_drop_of_its_state`.
#[test]
fn a_dead_actor_drops_its_state_after_the_last_call() {
    test(|| {
        let rt = runtime(2);
        let holder = Holder::remote(Token::new());
        let gate = Gate::new();
        let running = holder.pass(gate);
        gate.wait_for(1);
        assert_eq!(TOKENS.load(Ordering::SeqCst), 1, "an actor without restarts keeps its state only");
        let exit = holder.watch();
        holder.kill();
        rt.get_timeout(&exit, PATIENCE).unwrap();
        assert_eq!(TOKENS.load(Ordering::SeqCst), 1);
        gate.open();
        assert!(rt.get_timeout(&running, PATIENCE).unwrap());
        eventually("the state is dropped although there is a handle", || TOKENS.load(Ordering::SeqCst) == 0);

        let holder = Holder::remote(Token::new());
        let exit = holder.watch();
        holder.end_soon();
        rt.get_timeout(&exit, PATIENCE).unwrap();
        eventually("the state is dropped when the actor ends itself", || TOKENS.load(Ordering::SeqCst) == 0);
        assert!(HolderHandle::current().is_none());
    });
}

#[test]
fn outside_of_tasks_each_thread_is_a_caller_of_its_own() {
    test(|| {
        let rt = runtime(2);
        let log = Log::remote();
        let gate = Gate::new();
        let stalled = log.push(pass.options().num_cpus(0).remote(gate));
        let behind = log.push(id.remote(1));
        let other = log.clone();
        let pushed = thread::spawn(move || other.push(2).get_timeout(PATIENCE)).join().unwrap();
        assert_eq!(pushed.unwrap(), 1);
        assert!(!stalled.is_ready() && !behind.is_ready());
        gate.open();
        assert_eq!(rt.get_timeout(&behind, PATIENCE).unwrap(), 3);
        assert_eq!(rt.get(&log.entries()).unwrap(), [2, 7, 1]);
    });
}

/// Panics at every second call.
#[remote]
struct Unreliable;

#[remote]
impl Unreliable {
    fn new() -> Self {
        Self
    }

    fn call(&mut self, fails: bool) {
        assert!(!fails, "on purpose");
    }
}

// Guarantee: Each further restart in a row waits longer (`Backoff`: 1 ms, doubling up to 30 s). After the actor has answered a call,
// the next restart waits 1 ms again; after a loss of its worker, once it has run for ten times the last wait.
// Also tested by `a_restart_waits_for_its_back_off_which_grows`.
#[test]
fn an_actor_that_answers_between_its_crashes_restarts_at_once() {
    test(|| {
        let rt = runtime(2);
        let actor = Unreliable::options().max_restarts(-1).remote();
        let linked = Unreliable::options().max_restarts(-1).remote();
        actor.link(&linked).unwrap();
        // A doubling wait would take longer than the universe exists.
        for _ in 0..200 {
            rt.get_timeout(&actor.call(false), PATIENCE).unwrap();
            rt.get_timeout(&linked.call(false), PATIENCE).unwrap();
            failure(rt.get_timeout(&actor.call(true), PATIENCE));
        }
    });
}

#[test]
fn the_actors_of_a_constructor_are_new_after_each_restart() {
    test(|| super::handles::the_actors_of_a_constructor_are_new_after_each_restart(&runtime(2), false));
}

#[test]
fn a_signature_can_contain_self() {
    test(|| {
        let rt = runtime(1);
        let one = Log::remote();
        let other = Log::remote();
        let _ = (one.push(1), other.push(2));
        assert_eq!(rt.get(&one.merge(other.state())).unwrap(), [1, 2]);
    });
}

#[test]
fn actors_end_as_fast_as_a_loop_creates_them() {
    let rt = super::runtime(2);
    for _ in 0..30_000 {
        assert_eq!(rt.get(super::Log::remote().push(1)).unwrap(), 1);
        assert!(rt.actor_count() < 4_096, "{} are alive", rt.actor_count());
    }
}
