//! Tests of the call order, with fake calls.

use std::{cell::Cell, rc::Rc, time::Duration};

use actinic_actors_base::supervision::Exit;
use actinic_actors_wire::protocol::Endpoints;
use actinic_gcs::{NodeId, WorkerId};

use super::{effect_queue::EffectQueue, *};

struct State {
    id: TaskId,
    caller: TaskId,
    claimable: Cell<bool>,
    over: Cell<bool>,
    retries: Cell<u32>,
    is_exclusive: Cell<bool>,
    is_essential: Cell<bool>,
    /// After a loss: whether the call had certainly started.
    had_started: Cell<Option<bool>>,
}

#[derive(Clone)]
struct Fake(Rc<State>);

impl std::fmt::Debug for Fake {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0.id.0)
    }
}

impl PartialEq for Fake {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id
    }
}

impl Eq for Fake {}

impl QueuedCall for Fake {
    fn id(&self) -> TaskId {
        self.0.id
    }

    fn caller(&self) -> TaskId {
        self.0.caller
    }

    fn ready(&self) {
        self.0.claimable.set(true);
    }

    fn claim(&self) -> bool {
        self.0.claimable.replace(false) && !self.0.over.get()
    }

    fn lacks_arguments(&self) -> bool {
        !self.0.claimable.get() && !self.0.over.get()
    }

    fn is_over(&self) -> bool {
        self.0.over.get()
    }

    fn is_exclusive(&self) -> bool {
        self.0.is_exclusive.get()
    }

    fn is_essential(&self) -> bool {
        self.0.is_essential.get()
    }

    fn was_lost(&self) -> bool {
        false
    }

    fn try_again(&self, has_started: bool) -> bool {
        self.0.had_started.set(Some(has_started));
        let left = self.0.retries.get();
        self.0.retries.set(left.saturating_sub(1));
        self.0.claimable.set(left > 0);
        left > 0
    }
}

fn call(id: u128, retries: u32) -> Fake {
    call_of(0, id, retries)
}

fn call_of(caller: u128, id: u128, retries: u32) -> Fake {
    Fake(Rc::new(State {
        id: TaskId(id),
        caller: TaskId(caller),
        claimable: Cell::new(false),
        over: Cell::new(false),
        retries: Cell::new(retries),
        is_exclusive: Cell::new(false),
        is_essential: Cell::new(false),
        had_started: Cell::new(None),
    }))
}

fn with_overflow(waiting: usize, overflow: OverflowPolicy) -> ActorCallCore<Fake> {
    ActorCallCore::new(CallLimits { waiting, running: 1, overflow })
}

fn core_for(waiting: usize) -> ActorCallCore<Fake> {
    with_overflow(waiting, OverflowPolicy::Fail)
}

fn at(worker: u32) -> ActorStatus {
    ActorStatus::Alive {
        process: ProcessId { node: NodeId(1), worker: WorkerId(worker) },
        endpoints: Endpoints::default(),
    }
}

fn sent(effects: &mut Vec<ActorCallEffect<Fake>>) -> Vec<u128> {
    effects
        .drain(..)
        .map(|effect| match effect {
            ActorCallEffect::Send { call, .. } => call.0.id.0,
            other => panic!("{other:?}"),
        })
        .collect()
}

#[test]
fn calls_queue_until_the_actor_has_started_and_keep_their_order() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    for id in 1..=3 {
        core.on_call(call(id, 0), true, &mut effects);
    }
    assert!(effects.is_empty());
    core.on_place(at(1), &mut effects);
    assert_eq!(sent(&mut effects), [1, 2, 3]);
}

// Guarantee on a cluster: If a call has waited behind another one, and either takes `&mut self`, the first loss of the worker does not
// count as its retry.
#[test]
fn lost_calls_behind_an_exclusive_one_have_not_started() {
    let limits = CallLimits { waiting: 10, running: 1_000, overflow: OverflowPolicy::Fail };
    for (exclusive, started) in [(0, [true, false, false, false]), (2, [true, true, false, false])] {
        let mut core = ActorCallCore::new(limits);
        let mut effects = Vec::new();
        core.on_place(at(1), &mut effects);
        let calls = [1, 2, 3, 4].map(|id| call(id, 1));
        calls[exclusive].0.is_exclusive.set(true);
        for call in &calls {
            core.on_call(call.clone(), true, &mut effects);
        }
        core.on_place(ActorStatus::Unavailable { reason: "its worker has ended".to_owned() }, &mut effects);
        assert_eq!(calls.map(|call| call.0.had_started.get()), started.map(Some));
    }
}

#[test]
fn an_answered_call_is_not_lost_with_its_actor() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    core.on_call(call(1, 1), true, &mut effects);
    assert_eq!(sent(&mut effects), [1]);
    assert!(core.on_answer(TaskId(1)).is_some());
    core.on_place(ActorStatus::Unavailable { reason: "its worker has ended".to_owned() }, &mut effects);
    core.on_place(at(2), &mut effects);
    assert!(effects.is_empty(), "it neither fails nor runs again");
}

#[test]
fn a_call_without_its_arguments_delays_later_calls_of_its_caller() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    let first = call(1, 0);
    core.on_call(first.clone(), false, &mut effects);
    core.on_call(call(2, 0), true, &mut effects);
    assert!(effects.is_empty());
    first.ready();
    core.on_ready(first.caller(), &mut effects);
    assert_eq!(sent(&mut effects), [1, 2]);
}

#[test]
fn a_call_without_its_arguments_delays_no_other_caller() {
    let mut core = core_for(4);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    let first = call_of(7, 1, 0);
    let fourth = call_of(8, 4, 0);
    core.on_call(first.clone(), false, &mut effects);
    core.on_call(call_of(7, 2, 0), true, &mut effects);
    core.on_call(call_of(8, 3, 0), true, &mut effects);
    core.on_call(fourth.clone(), false, &mut effects);
    core.on_call(call_of(8, 5, 0), true, &mut effects);
    assert_eq!((sent(&mut effects), core.load()), (vec![3], (4, 1)));
    fourth.ready();
    core.on_ready(fourth.caller(), &mut effects);
    assert_eq!(sent(&mut effects), [4, 5]);
    first.ready();
    core.on_ready(first.caller(), &mut effects);
    assert_eq!(sent(&mut effects), [1, 2]);
}

#[test]
fn a_cancelled_call_delays_no_other_call() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    let first = call(1, 0);
    core.on_call(first.clone(), false, &mut effects);
    core.on_call(call(2, 0), true, &mut effects);
    first.0.over.set(true);
    core.on_ready(first.caller(), &mut effects);
    assert_eq!(sent(&mut effects), [2]);
}

#[test]
fn calls_in_flight_are_retried_in_order_or_reported_as_maybe_run() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    for (id, retries) in [(1, 1), (2, 0), (3, 1)] {
        core.on_call(call(id, retries), true, &mut effects);
    }
    assert_eq!(sent(&mut effects), [1, 2, 3]);
    core.on_place(ActorStatus::Unavailable { reason: "lost".to_owned() }, &mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Unavailable(call, _)] if call.0.id.0 == 2));
    effects.clear();
    core.on_call(call(4, 0), true, &mut effects);
    core.on_place(at(2), &mut effects);
    assert_eq!(sent(&mut effects), [1, 3, 4]);
    assert!(core.on_answer(TaskId(3)).is_some());
    assert!(core.on_answer(TaskId(3)).is_none());
}

#[test]
fn a_dead_actor_runs_no_further_calls() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    core.on_call(call(1, 9), true, &mut effects);
    core.on_call(call(2, 9), false, &mut effects);
    effects.clear();
    core.on_place(
        ActorStatus::Dead { reason: "killed".to_owned(), exit: Exit::Killed, cause: None, host_answers: false },
        &mut effects,
    );
    assert!(matches!(&effects[..], [ActorCallEffect::Unavailable(..), ActorCallEffect::Dead(..)]));
    effects.clear();
    core.on_place(at(1), &mut effects);
    core.on_call(call(3, 0), true, &mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Dead(..)]));
}

#[test]
fn pending_calls_are_bounded() {
    let mut core = core_for(2);
    let mut effects = Vec::new();
    for id in 1..=3 {
        core.on_call(call(id, 0), true, &mut effects);
    }
    assert!(matches!(&effects[..], [ActorCallEffect::Full(_)]));
    assert_eq!(core.load(), (2, 0));
}

#[test]
fn cancelled_calls_make_room_for_others() {
    let mut core = core_for(3);
    let mut effects = Vec::new();
    let calls = [call(1, 0), call_of(7, 2, 0), call_of(7, 3, 0)];
    for (call, ready) in calls.iter().zip([true, false, true]) {
        core.on_call(call.clone(), ready, &mut effects);
    }
    assert!(core.is_full());
    calls[2].0.over.set(true);
    assert!(core.on_cancelled(calls[2].id()).is_empty() && !core.is_full());
    calls[0].0.over.set(true);
    assert_eq!(core.on_cancelled(calls[0].id()).len(), 2);
    assert_eq!((core.load(), core.is_full()), ((1, 0), false));
}

#[test]
fn a_call_is_sent_once_for_each_attempt() {
    let mut core = core_for(3);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    core.on_call(call(1, 1), true, &mut effects);
    core.on_place(ActorStatus::Unavailable { reason: "lost".to_owned() }, &mut effects);
    core.on_place(at(1), &mut effects);
    let number = |effect: &ActorCallEffect<Fake>| match effect {
        ActorCallEffect::Send { number, .. } => *number,
        other => panic!("{other:?}"),
    };
    let numbers: Vec<u64> = effects.iter().map(number).collect();
    assert_eq!(numbers.len(), 2);
    assert_eq!([0, 1].map(|at| core.is_current(numbers[at])), [false, true]);
}

#[test]
fn calls_after_a_kill_by_the_same_caller_fail() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    core.on_call(call(1, 0), true, &mut effects);
    core.on_call(call(2, 0), false, &mut effects);
    effects.clear();
    core.on_kill("it was killed", &mut effects);
    core.on_call(call(3, 0), true, &mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Dead(..), ActorCallEffect::Dead(..)]));
    assert_eq!(core.load(), (0, 1), "a call in flight may still be answered");
}

#[test]
fn a_full_queue_drops_its_oldest_call_if_set() {
    let mut core = with_overflow(2, OverflowPolicy::DropOldest);
    let mut effects = Vec::new();
    for id in 1..=3 {
        core.on_call(call(id, 0), true, &mut effects);
    }
    assert!(matches!(&effects[..], [ActorCallEffect::Full(oldest)] if oldest.0.id.0 == 1));
    effects.clear();
    core.on_place(at(1), &mut effects);
    assert_eq!(sent(&mut effects), [2, 3]);
}

#[test]
fn a_full_queue_spares_an_essential_call_that_lacks_arguments() {
    let mut core = with_overflow(2, OverflowPolicy::DropOldest);
    let mut effects = Vec::new();
    let essential = call(1, 0);
    essential.0.is_essential.set(true);
    core.on_call(essential, false, &mut effects);
    core.on_call(call(2, 0), true, &mut effects);
    core.on_call(call(3, 0), true, &mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Full(displaced)] if displaced.0.id.0 == 2));
}

#[test]
fn callers_that_wait_for_room_count_calls_in_flight() {
    let mut core = with_overflow(2, OverflowPolicy::Block(Duration::MAX));
    let mut effects = Vec::new();
    for id in 1..=2 {
        assert!(!core.is_full());
        core.on_call(call(id, 0), true, &mut effects);
    }
    assert!(core.is_full(), "no call runs before the start");
    core.on_place(at(1), &mut effects);
    core.on_call(call(3, 0), true, &mut effects);
    assert_eq!((sent(&mut effects), core.is_full()), (vec![1, 2, 3], true));
    core.on_answer(TaskId(1));
    assert!(!core.is_full());
    core.on_call(call(4, 0), true, &mut effects);
    core.on_kill("it was killed", &mut effects);
    assert!(!core.is_full(), "nothing waits for room in a dead actor");
}

#[test]
fn a_worker_answers_calls_in_flight_to_an_actor_that_has_ended() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    for id in 1..=3 {
        core.on_call(call(id, 0), true, &mut effects);
    }
    effects.clear();
    core.on_not_run(TaskId(1), "it crashed", &mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Dead(call, _)] if call.0.id.0 == 1));
    effects.clear();
    let dead = |host_answers| ActorStatus::Dead {
        reason: "it crashed".to_owned(),
        exit: Exit::Killed,
        cause: None,
        host_answers,
    };
    core.on_place(dead(true), &mut effects);
    assert_eq!(effects, [ActorCallEffect::AwaitAnswers]);
    effects.clear();
    core.on_not_run(TaskId(2), "it crashed", &mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Dead(call, _)] if call.0.id.0 == 2));
    effects.clear();
    core.on_answers_overdue(&mut effects);
    assert_eq!(effects, [ActorCallEffect::AwaitAnswers], "an answer has arrived, so others may follow");
    effects.clear();
    core.on_answers_overdue(&mut effects);
    assert!(matches!(&effects[..], [ActorCallEffect::Unavailable(call, _)] if call.0.id.0 == 3));
    assert_eq!(core.load(), (0, 0));
}

fn sending(calls: &[(u128, u128)]) -> Vec<ActorCallEffect<Fake>> {
    let process = ProcessId { node: NodeId(1), worker: WorkerId(1) };
    let send = |(caller, id): &(u128, u128)| {
        let call = call_of(*caller, *id, 0);
        let number = *id as u64;
        ActorCallEffect::Send { process, call, number, at_once: false }
    };
    calls.iter().map(send).collect()
}

/// The calls that a thread sends now.
fn popped(queue: &mut EffectQueue<Fake>) -> Vec<u128> {
    sent(&mut std::iter::from_fn(|| queue.pop()).collect())
}

#[test]
fn one_thread_at_a_time_carries_out_effects() {
    let mut queue = EffectQueue::default();
    assert!(!queue.push(Vec::new()), "there is nothing to do");
    assert!(queue.push(sending(&[(1, 1)])));
    assert!(!queue.push(sending(&[(2, 2)])), "a thread is at work");
    assert_eq!(popped(&mut queue), [1, 2]);
    assert!(queue.push(sending(&[(1, 3)])));
}

#[test]
fn calls_to_a_process_that_reads_slowly_wait_and_count() {
    let mut core = core_for(3);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    core.set_crowded(true);
    for id in 1..=4 {
        core.on_call(call(id, 0), true, &mut effects);
    }
    assert!(matches!(&effects[..], [ActorCallEffect::AwaitRoom, ActorCallEffect::Full(call)] if call.0.id.0 == 4));
    effects.clear();
    core.on_room(&mut effects);
    assert_eq!(effects, [ActorCallEffect::AwaitRoom]);
    effects.clear();
    core.set_crowded(false);
    core.on_room(&mut effects);
    assert_eq!(sent(&mut effects), [1, 2, 3]);
}

#[test]
fn many_calls_leave_in_batches() {
    let mut core = core_for(1_000);
    let mut effects = Vec::new();
    for id in 1..=BATCH_MAX as u128 + 2 {
        core.on_call(call(id, 0), true, &mut effects);
    }
    core.on_place(at(1), &mut effects);
    assert_eq!(effects.pop(), Some(ActorCallEffect::SendFurther));
    assert_eq!(sent(&mut effects).len(), BATCH_MAX);
    core.on_call(call(1_000, 0), true, &mut effects);
    assert_eq!(effects, [], "it waits for the others");
    core.on_room(&mut effects);
    assert_eq!(sent(&mut effects), [BATCH_MAX as u128 + 1, BATCH_MAX as u128 + 2, 1_000]);
}

#[test]
fn large_calls_through_the_nodes_wait_for_answers() {
    let mut core = core_for(10);
    let mut effects = Vec::new();
    core.on_place(at(1), &mut effects);
    core.on_call(call(1, 0), true, &mut effects);
    core.on_relayed(TaskId(1), RELAYED_BYTES_MAX + 1);
    core.on_call(call(2, 0), true, &mut effects);
    assert_eq!(effects.pop(), Some(ActorCallEffect::AwaitRoom));
    assert!(core.on_answer(TaskId(1)).is_some());
    effects.clear();
    core.on_room(&mut effects);
    assert_eq!(sent(&mut effects), [2]);
    // It may wait for the next call.
    core.on_relayed(TaskId(2), RELAYED_BYTES_MAX + 1);
    core.on_call(call(3, 0), true, &mut effects);
    for _ in 0..RELAYED_CHECKS_MAX {
        assert_eq!(effects, [ActorCallEffect::AwaitRoom]);
        effects.clear();
        core.on_room(&mut effects);
    }
    effects.clear();
    core.on_room(&mut effects);
    assert_eq!(sent(&mut effects), [3]);
}

#[test]
fn a_call_that_waits_delays_only_later_calls_of_its_caller() {
    let mut queue = EffectQueue::default();
    queue.push(sending(&[(1, 1), (1, 2), (2, 3)]));
    assert!(queue.pop().is_some());
    assert!(queue.on_wait(Some(TaskId(1))), "another thread continues");
    assert_eq!(popped(&mut queue), [3]);
    assert!(queue.push(sending(&[(3, 4), (1, 5)])));
    assert_eq!(popped(&mut queue), [4]);
    assert!(queue.on_waited(Some(TaskId(1))), "no other thread is at work");
    assert_eq!(popped(&mut queue), [2, 5]);
}

#[test]
fn a_call_may_wait_for_one_that_its_arguments_make() {
    let mut queue = EffectQueue::default();
    queue.push(sending(&[(1, 1)]));
    assert!(queue.pop().is_some());
    assert!(!queue.push(sending(&[(1, 2)])), "the thread is still at work");
    assert!(queue.on_wait(None));
    assert!(queue.pop().is_some(), "another thread sends it");
    assert!(!queue.on_waited(None), "that thread continues");
    assert!(queue.pop().is_none());
}
