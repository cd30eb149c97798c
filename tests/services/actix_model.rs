//! Random handlers of a plain actor under Actix itself, `spawn_actor` and `spawn_remote_actor`.
//!
//! Actix leaves the order of timers, notifications and messages open. So each run writes a trace, and one set of rules checks all traces.
//! The runs under Actix show that the rules are those of Actix. They have no faults, since Actix does not survive a panic.
//!
//! `ACTINIC_MODEL_SEED` sets the first seed, and `ACTINIC_MODEL_ROUNDS` the number of programs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use actinic::{
    prelude::*,
    spawn_actor_with, spawn_remote_actor,
    supervision::{Backoff, Strategy},
    ActorRef, AskError, SpawnOptions,
};
use actix::{
    fut, Actor, ActorContext, ActorFuture, ActorFutureExt, Addr, AsyncContext, AtomicResponse, Context, Handler,
    Message, Recipient, ResponseActFuture, ResponseFuture, Supervised,
};
use futures::{future::BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};

use crate::{append, both, lines, processes::PATIENCE, wait_until};

/// How a step reaches the actor.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Route {
    Send,
    DoSend,
    Recipient,
    /// Its handler returns a `ResponseFuture`.
    Future,
    /// It runs in a `ResponseActFuture`.
    ActFuture,
    /// It runs in an `AtomicResponse`.
    Atomic,
    OwnAddress,
    Notify,
    Timer,
    CancelledTimer,
    Stream,
    Wait,
}

const FROM_DRIVER: [Route; 6] =
    [Route::Send, Route::DoSend, Route::Recipient, Route::Future, Route::ActFuture, Route::Atomic];
const FROM_ACTOR: [Route; 6] =
    [Route::OwnAddress, Route::Notify, Route::Timer, Route::CancelledTimer, Route::Stream, Route::Wait];

#[derive(Clone, Debug, Message, Serialize, Deserialize)]
#[rtype(result = "u32")]
struct Step {
    id: u32,
    route: Route,
    delay: Duration,
    children: Vec<Step>,
    panics: bool,
    stops: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Started,
    /// A handler has received a message from the driver.
    Taken(u32),
    Scheduled(u32, Route),
    Ran(u32),
    Panicked(u32),
    Stopped,
}

#[derive(Clone, Serialize, Deserialize)]
struct Scripted(PathBuf);

impl Scripted {
    fn record(&self, event: Event) {
        append(&self.0, &serde_json::to_string(&event).unwrap());
    }

    fn run(&mut self, step: Step, ctx: &mut Context<Self>) -> u32 {
        self.record(Event::Ran(step.id));
        for child in step.children {
            self.record(Event::Scheduled(child.id, child.route));
            let route = child.route;
            let delay = child.delay;
            match route {
                Route::OwnAddress => ctx.address().do_send(child),
                Route::Notify => ctx.notify(child),
                Route::Stream => ctx.add_message_stream(futures::stream::iter([child])),
                Route::Wait => ctx.wait(delayed(child).map(|_, _, _| ())),
                _ => {
                    let timer = ctx.run_later(delay, |actor, ctx| _ = actor.run(child, ctx));
                    if route == Route::CancelledTimer {
                        ctx.cancel_future(timer);
                    }
                }
            }
        }
        if step.panics {
            self.record(Event::Panicked(step.id));
            panic!("step {}", step.id);
        }
        if step.stops {
            ctx.stop();
        }
        step.id
    }
}

fn delayed(step: Step) -> impl ActorFuture<Scripted, Output = u32> {
    fut::wrap_future(pause(step.delay)).map(|(), actor: &mut Scripted, ctx| actor.run(step, ctx))
}

/// The delay is part of the generated handler. No check waits for it.
async fn pause(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

impl Actor for Scripted {
    type Context = Context<Self>;

    fn started(&mut self, _ctx: &mut Context<Self>) {
        self.record(Event::Started);
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        self.record(Event::Stopped);
    }
}

impl Supervised for Scripted {}

#[remote_message]
impl Handler<Step> for Scripted {
    type Result = u32;

    fn handle(&mut self, step: Step, ctx: &mut Context<Self>) -> u32 {
        self.record(Event::Taken(step.id));
        self.run(step, ctx)
    }
}

macro_rules! responses {
    ($($message:ident -> $response:ty: |$actor:ident, $step:ident, $ctx:ident| $body:block)+) => {$(
        #[derive(Message, Serialize, Deserialize)]
        #[rtype(result = "u32")]
        struct $message(Step);

        #[remote_message]
        impl Handler<$message> for Scripted {
            type Result = $response;

            fn handle(&mut self, $message($step): $message, $ctx: &mut Context<Self>) -> $response {
                let $actor = self;
                $actor.record(Event::Taken($step.id));
                $body
            }
        }
    )+};
}

responses! {
    Blocking -> u32: |actor, step, ctx| {
        std::thread::sleep(step.delay);
        actor.run(step, ctx)
    }
    WithFuture -> ResponseFuture<u32>: |actor, step, ctx| {
        let (delay, id) = (step.delay, actor.run(step, ctx));
        Box::pin(pause(delay).map(move |()| id))
    }
    InActFuture -> ResponseActFuture<Scripted, u32>: |actor, step, _ctx| {
        actor.record(Event::Scheduled(step.id, Route::ActFuture));
        Box::pin(delayed(step))
    }
    InAtomic -> AtomicResponse<Scripted, u32>: |actor, step, _ctx| {
        actor.record(Event::Scheduled(step.id, Route::Wait));
        AtomicResponse::new(Box::pin(delayed(step)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    /// A stop after all scheduled steps have run.
    Settled,
    Stop,
    Drop,
    /// One of the steps calls `ctx.stop`, or else the driver stops the actor.
    OwnStop,
    Kill,
}

#[derive(Debug)]
struct Program {
    steps: Vec<Step>,
    /// The driver waits for the answers so far before each step with one of these ids.
    waits: Vec<u32>,
    restart_before: Option<u32>,
    ending: Ending,
    has_own_thread: bool,
}

struct Generator {
    random: fastrand::Rng,
    next_id: u32,
    has_panics: bool,
    has_stops: bool,
}

impl Generator {
    fn program(seed: u64, has_faults: bool) -> Program {
        use Ending::{Drop, Kill, OwnStop, Settled, Stop};
        let mut random = fastrand::Rng::with_seed(seed);
        let ending = [Settled, Drop, OwnStop, Stop, Settled, Kill][random.usize(..if has_faults { 6 } else { 3 })];
        let has_panics = has_faults && random.bool();
        let mut generator = Self { random: random.fork(), next_id: 0, has_panics, has_stops: ending == OwnStop };
        // Fewer than a mailbox holds, since a `send` to a full one has no order.
        let steps: Vec<_> = (0..random.usize(1..7)).map(|_| generator.step(0)).collect();
        let waits = steps.iter().map(|step| step.id).filter(|_| random.u8(..4) == 0).collect();
        let restart_before = random.choice(&steps).map(|step| step.id).filter(|_| has_faults && random.u8(..6) == 0);
        Program { steps, waits, restart_before, ending, has_own_thread: random.bool() }
    }

    fn step(&mut self, depth: usize) -> Step {
        self.next_id += 1;
        let id = self.next_id;
        let route = self.random.choice(if depth == 0 { FROM_DRIVER } else { FROM_ACTOR }).unwrap();
        let delay = if route == Route::CancelledTimer { PATIENCE } else { Duration::from_millis(self.random.u64(..3)) };
        let children = (0..self.random.usize(..3 - depth)).map(|_| self.step(depth + 1)).collect();
        let is_last = self.random.u8(..6) == 0;
        let panics = self.has_panics && self.random.u8(..6) == 0;
        Step { id, route, delay, children, panics, stops: self.has_stops && is_last }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Value(u32),
    Panicked,
    Lost,
    NotRun,
    /// Actix does not report whether the message has run.
    Closed,
}

impl From<AskError> for Outcome {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Panicked { .. } => Self::Panicked,
            _ if error.is_safe_to_retry() => Self::NotRun,
            _ => Self::Lost,
        }
    }
}

impl From<actix::MailboxError> for Outcome {
    fn from(_error: actix::MailboxError) -> Self {
        Self::Closed
    }
}

enum Target {
    Actix(Addr<Scripted>),
    Actinic(ActorRef<Scripted>),
}

impl Target {
    fn send(&self, recipient: &Recipient<Step>, step: Step) -> Option<BoxFuture<'static, Outcome>> {
        fn outcome(answer: Result<u32, impl Into<Outcome>>) -> Outcome {
            answer.map_or_else(Into::into, Outcome::Value)
        }
        macro_rules! send {
            ($actor:ident) => {
                match step.route {
                    Route::Send => $actor.send(step).map(outcome).boxed(),
                    Route::Recipient => recipient.send(step).map(outcome).boxed(),
                    Route::Future => $actor.send(WithFuture(step)).map(outcome).boxed(),
                    Route::ActFuture => $actor.send(InActFuture(step)).map(outcome).boxed(),
                    Route::Atomic => $actor.send(InAtomic(step)).map(outcome).boxed(),
                    _ => {
                        $actor.do_send(step);
                        return None;
                    }
                }
            };
        }
        Some(match self {
            Self::Actix(address) => send!(address),
            Self::Actinic(reference) => send!(reference),
        })
    }
}

/// The state of an actor after a trace.
#[derive(Default)]
struct Replay {
    is_alive: bool,
    taken: Vec<u32>,
    ran: Vec<u32>,
    panicked: Vec<u32>,
    scheduled: BTreeMap<u32, Route>,
    /// The steps that the end of a life has removed from its context.
    interrupted: Vec<u32>,
}

fn trace(file: &Path) -> Vec<Event> {
    lines(file).iter().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

impl Replay {
    fn of(file: &Path) -> Self {
        let mut replay = Self::default();
        for event in trace(file) {
            replay.on_event(event);
        }
        replay
    }

    fn on_event(&mut self, event: Event) {
        assert_eq!(self.is_alive, event != Event::Started, "{event:?} is outside of a life, or lives overlap");
        let is_waiting = self.scheduled.values().any(|route| *route == Route::Wait);
        match event {
            Event::Started => self.is_alive = true,
            Event::Taken(id) => {
                assert!(!self.taken.contains(&id), "message {id} was handled twice");
                assert!(!is_waiting || self.scheduled.contains_key(&id), "message {id} has interrupted a `ctx.wait`");
                self.taken.push(id);
            }
            Event::Scheduled(_, Route::CancelledTimer) => {}
            Event::Scheduled(id, route) => _ = self.scheduled.insert(id, route),
            Event::Ran(id) => {
                assert!(self.scheduled.remove(&id).is_some() || self.taken.contains(&id), "step {id} was not due");
                self.ran.push(id);
            }
            Event::Panicked(id) => {
                self.panicked.push(id);
                self.on_end();
            }
            Event::Stopped => self.on_end(),
        }
    }

    fn on_end(&mut self) {
        self.is_alive = false;
        self.interrupted.extend(self.scheduled.keys());
        self.scheduled.retain(|_, route| *route == Route::OwnAddress);
    }

    fn has_taken_all(&self, program: &Program) -> bool {
        program.steps.iter().all(|step| self.taken.contains(&step.id))
    }

    fn check(&self, program: &Program, outcomes: &[(u32, Outcome)]) {
        let is_cut_short = matches!(program.ending, Ending::OwnStop | Ending::Kill);
        assert!(is_cut_short || self.has_taken_all(program), "an accepted message was lost");
        for is_recipient in [false, true] {
            let sent = program.steps.iter().filter(|step| (step.route == Route::Recipient) == is_recipient);
            let places = sent.map(|step| self.taken.iter().position(|id| *id == step.id).unwrap_or(usize::MAX));
            assert!(places.is_sorted(), "the messages of one sender are out of order, or have a gap");
        }
        let is_disturbed = program.ending == Ending::Kill || program.restart_before.is_some();
        for (id, outcome) in outcomes {
            let has_failed = self.panicked.contains(id) || self.interrupted.contains(id);
            let is_true = match outcome {
                Outcome::Value(value) => value == id && self.ran.contains(id) && !has_failed,
                Outcome::Panicked => self.panicked.contains(id),
                Outcome::NotRun => !self.taken.contains(id),
                Outcome::Lost => has_failed || is_disturbed,
                Outcome::Closed => has_failed || is_disturbed || !self.taken.contains(id),
            };
            assert!(is_true, "message {id} has the outcome {outcome:?}");
        }
    }
}

fn run(program: &Program, target: Target, file: &Path) {
    let (recipient, exit) = match &target {
        Target::Actix(address) => (address.clone().recipient(), None),
        Target::Actinic(actor) => (actor.recipient().unwrap(), Some(actor.handle().watch())),
    };
    let timers = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let wait = |(id, answer)| (id, timers.block_on(async { tokio::time::timeout(PATIENCE, answer).await.unwrap() }));
    let mut pending = Vec::new();
    let mut outcomes = Vec::new();
    for step in &program.steps {
        if program.waits.contains(&step.id) {
            outcomes.extend(pending.drain(..).map(wait));
        }
        if let (Target::Actinic(actor), true) = (&target, program.restart_before == Some(step.id)) {
            actor.handle().restart();
        }
        pending.extend(target.send(&recipient, step.clone()).map(|answer| (step.id, answer)));
    }
    if program.ending == Ending::Settled {
        wait_until("all scheduled steps have run", || {
            let replay = Replay::of(file);
            replay.has_taken_all(program) && replay.scheduled.is_empty()
        });
    }
    match (&target, program.ending) {
        // Actix can lose the messages that arrive just before the drop of the last address.
        (Target::Actix(address), _) => {
            wait_until("the messages arrive", || !address.connected() || Replay::of(file).has_taken_all(program));
        }
        (_, Ending::Drop) => {}
        (Target::Actinic(actor), Ending::Kill) => actor.handle().kill(),
        // The handle does not know the messages that a recipient has accepted.
        (Target::Actinic(actor), Ending::Stop) if program.steps.iter().all(|step| step.route != Route::Recipient) => {
            drop(actor.handle().stop());
        }
        (Target::Actinic(actor), _) => drop(actor.stop()),
    }
    drop((target, recipient));
    outcomes.extend(pending.into_iter().map(wait));
    match exit {
        Some(exit) => wait_until("the actor has ended", || exit.is_ready()),
        None => wait_until("the actor has stopped", || trace(file).contains(&Event::Stopped)),
    }
    if program.ending != Ending::Kill {
        wait_until("the last life has ended", || !Replay::of(file).is_alive);
    }
    Replay::of(file).check(program, &outcomes);
}

fn run_all(rounds: u64, has_faults: bool, start: impl Fn(SpawnOptions, Scripted) -> Target) {
    let folder = tempfile::tempdir().unwrap();
    let failures = crate::model::seeds(rounds).filter_map(|seed| {
        let program = Generator::program(seed, has_faults);
        let file = folder.path().join(seed.to_string());
        let options = if program.has_own_thread { SpawnOptions::new().own_thread() } else { SpawnOptions::new() };
        let target = start(options, Scripted(file.clone()));
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(&program, target, &file))).err()?;
        let reason = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        Some(format!("seed {seed}: {}\n  {program:?}\n  {:?}", reason.unwrap_or_default(), trace(&file)))
    });
    let failures: Vec<_> = failures.take(5).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn random_handlers_follow_the_rules_under_actix() {
    let _system = actix::System::new();
    let arbiter = actix::Arbiter::new();
    run_all(100, false, |_, actor| Target::Actix(Scripted::start_in_arbiter(&arbiter.handle(), |_| actor)));
    arbiter.stop();
}

// Guarantee: A plain Actix actor handles each accepted message of a sender once and in order, through panics, restarts in its process,
// and a stop. Its errors tell whether a message has run.
// Also tested by `random_remote_handlers_follow_the_rules_of_actix`, `a_dropped_recipient_delivers_a_long_backlog`.
#[test]
fn random_handlers_follow_the_rules_of_actix() {
    let _rt = crate::embedded();
    run_all(200, true, |options, actor| Target::Actinic(spawn_actor_with(options, move || actor.clone()).unwrap()));
}

both! {
    fn random_panics_in_a_group_leave_no_message_unanswered(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let timers = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        for seed in crate::model::seeds(30) {
            let mut random = fastrand::Rng::with_seed(seed);
            let group = rt.supervisor().strategy(Strategy::OneForAll).start().unwrap();
            let options = || SpawnOptions::new().supervisor(&group).backoff(Backoff::NONE);
            let actors = [(); 2].map(|()| spawn_remote_actor(options(), Scripted(folder.path().join("trace"))).unwrap());
            let answers = (0..8).map(|id| {
                let (delay, panics) = (Duration::from_millis(random.u64(..3)), (2..5).contains(&id));
                let step = Step { id, route: Route::Send, delay, children: Vec::new(), panics, stops: false };
                actors[random.usize(..2)].send(Blocking(step))
            });
            let all = async { tokio::time::timeout(PATIENCE, futures::future::join_all(answers)).await };
            assert!(timers.block_on(all).is_ok(), "seed {seed}");
        }
    }

    fn random_remote_handlers_follow_the_rules_of_actix(_rt: Runtime) {
        run_all(100, true, |options, actor| Target::Actinic(spawn_remote_actor(options, actor).unwrap()));
    }
}
