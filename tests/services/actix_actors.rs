//! Plain Actix actors with the names, the supervision and the placement of class actors.

use std::sync::{
    atomic::{AtomicU64, Ordering},
    mpsc,
};

use actinic::{
    prelude::*,
    spawn_actor, spawn_actor_with, spawn_remote_actor,
    supervision::{Backoff, Exit, Strategy},
    ActorRef, AskError, SpawnOptions,
};
use actix::{
    Actor, ActorContext, ActorFuture, ActorFutureExt, AsyncContext, Context, Handler, Message, Recipient,
    ResponseActFuture, ResponseFuture, Running, Supervised, WrapFuture,
};
use futures::{executor::block_on, FutureExt};
use serde::{Deserialize, Serialize};

use crate::{both, processes::PATIENCE, wait_until, Notes};

#[derive(Default, Serialize, Deserialize)]
struct Sum {
    value: u64,
    #[serde(skip)]
    listeners: Vec<Recipient<Add>>,
    #[serde(skip)]
    stopped: Option<mpsc::Sender<u64>>,
}

impl Actor for Sum {
    type Context = Context<Self>;

    fn stopping(&mut self, _ctx: &mut Context<Self>) -> Running {
        if self.value == 77 {
            Running::Continue
        } else {
            Running::Stop
        }
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        if let Some(stopped) = &self.stopped {
            stopped.send(self.value).unwrap();
        }
    }
}

impl Supervised for Sum {}

/// Panics for 13, and stops the actor for 99.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct Add(u64);

#[derive(actix::Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Unanswerable;

#[remote_message]
impl Handler<Unanswerable> for Sum {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Unanswerable, _: &mut Context<Self>) -> Self::Result {
        Box::pin(std::future::pending())
    }
}

#[remote_message]
impl Handler<Add> for Sum {
    type Result = u64;

    fn handle(&mut self, Add(number): Add, ctx: &mut Context<Self>) -> u64 {
        assert_ne!(number, 13);
        if number == 99 {
            ctx.stop();
        }
        for listener in &self.listeners {
            listener.do_send(Add(number));
        }
        self.value += number;
        self.value
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Subscribe(Recipient<Add>);

#[remote_message]
impl Handler<Subscribe> for Sum {
    type Result = ();

    fn handle(&mut self, Subscribe(listener): Subscribe, _ctx: &mut Context<Self>) {
        self.listeners.push(listener);
    }
}

/// Runs [`Add`] after 20 ms.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
enum Later {
    InWait(u64),
    /// A timer starts a `ctx.wait`, which ends with the addition.
    InTimer(u64),
    Never,
    /// The addition follows as a notification.
    Notified(u64),
    /// The additions follow as messages to its own address.
    Sent(Vec<u64>),
}

fn add_later(sum: &mut Sum, number: u64) -> impl ActorFuture<Sum, Output = ()> + use<> {
    let pause = tokio::time::sleep(Duration::from_millis(20)).into_actor(sum);
    pause.map(move |(), sum, ctx| _ = Handler::<Add>::handle(sum, Add(number), ctx))
}

#[remote_message]
impl Handler<Later> for Sum {
    type Result = ();

    fn handle(&mut self, later: Later, ctx: &mut Context<Self>) {
        match later {
            Later::InWait(number) => ctx.wait(add_later(self, number)),
            Later::InTimer(number) => {
                ctx.run_later(Duration::ZERO, move |sum, ctx| ctx.wait(add_later(sum, number)));
            }
            Later::Notified(number) => ctx.notify(Add(number)),
            Later::Sent(numbers) => {
                for number in numbers {
                    ctx.address().do_send(Add(number));
                }
            }
            Later::Never => ctx.wait(std::future::pending().into_actor(self)),
        }
    }
}

/// Answers with the value after 20 ms.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct ReadLater;

#[remote_message]
impl Handler<ReadLater> for Sum {
    type Result = ResponseActFuture<Self, u64>;

    fn handle(&mut self, ReadLater: ReadLater, _ctx: &mut Context<Self>) -> Self::Result {
        Box::pin(tokio::time::sleep(Duration::from_millis(20)).into_actor(self).map(|(), sum, _| sum.value))
    }
}

/// Answers when its channel has a value.
#[derive(Message)]
#[rtype(result = "u64")]
struct Await(futures::channel::oneshot::Receiver<u64>);

#[remote_message]
impl Handler<Await> for Sum {
    type Result = ResponseFuture<u64>;

    fn handle(&mut self, Await(value): Await, _ctx: &mut Context<Self>) -> Self::Result {
        Box::pin(async { value.await.unwrap() })
    }
}

/// Reports the start of its handler, which then waits until the other channel is closed.
#[derive(Message)]
#[rtype(result = "()")]
struct Hold(mpsc::Sender<()>, mpsc::Receiver<()>);

#[remote_message]
impl Handler<Hold> for Sum {
    type Result = ();

    fn handle(&mut self, Hold(started, release): Hold, _ctx: &mut Context<Self>) {
        started.send(()).unwrap();
        release.recv().unwrap_err();
    }
}

/// Its handler returns at once. The actor then waits for the channel, and takes its value.
#[derive(Message)]
#[rtype(result = "()")]
struct Wait(futures::channel::oneshot::Receiver<u64>);

#[remote_message]
impl Handler<Wait> for Sum {
    type Result = ();

    fn handle(&mut self, Wait(value): Wait, ctx: &mut Context<Self>) {
        ctx.wait(value.into_actor(self).map(|value, sum, _| sum.value = value.unwrap()));
    }
}

/// An actor within a handler, which returns when the sender is dropped.
fn held(factory: impl Fn() -> Sum + Send + Sync + 'static) -> (ActorRef<Sum>, mpsc::Sender<()>) {
    let (started, has_started) = mpsc::channel();
    let (release, released) = mpsc::channel();
    let sum = spawn_actor_with(SpawnOptions::new().name("held").own_thread(), factory).unwrap();
    sum.do_send(Hold(started, released));
    has_started.recv().unwrap();
    (sum, release)
}

#[remote]
async fn adds(sum: ActorRef<Sum>, number: u64) -> u64 {
    let found = Runtime::current().unwrap().get_actor_ref::<Sum>("sum").unwrap();
    assert_eq!(found, sum);
    found.send(Add(number)).await.unwrap()
}

fn add(sum: &ActorRef<Sum>, number: u64) -> u64 {
    block_on(sum.send(Add(number))).unwrap()
}

both! {
    // Guarantee: A plain Actix actor takes no further message after a kill, and its old state none after a restart. A stop refuses
    // those of its recipients, too.
    // Also tested by `a_stop_ends_despite_a_flood_from_a_recipient`.
    fn a_kill_or_a_restart_interrupts_the_mailbox(rt: Runtime) {
        let (sum, release) = held(Sum::default);
        let before = sum.send(Add(1));
        sum.handle().kill();
        let after = sum.send(Add(1));
        drop(release);
        assert!([before, after].map(block_on).iter().all(|answer| matches!(answer, Err(AskError::Gone { .. }))));

        let lives = AtomicU64::new(0);
        let (sum, release) = held(move || Sum { value: lives.fetch_add(100, Ordering::SeqCst), ..Sum::default() });
        let waiting = sum.send(Add(1));
        // A restart has no effect until the proxy has started, which a lookup waits for.
        rt.get_actor_ref::<Sum>("held").unwrap().handle().restart();
        drop(release);
        assert_eq!(block_on(waiting).unwrap(), 101);
    }

    fn a_stop_lets_a_wait_of_the_context_end(rt: Runtime) {
        let ((stopped, value), (sender, receiver)) = (mpsc::channel(), futures::channel::oneshot::channel());
        let sum = spawn_actor(move || Sum { stopped: Some(stopped.clone()), ..Sum::default() }).unwrap();
        block_on(sum.send(Wait(receiver))).unwrap();
        let exit = sum.stop();
        assert!(rt.get_timeout(&exit, Duration::from_millis(100)).unwrap_err().is_timeout());
        sender.send(5).unwrap();
        assert_eq!((rt.get(exit).unwrap(), value.recv().unwrap()), (Exit::Normal, 5));
    }

    fn a_stop_ends_despite_a_flood_from_a_recipient(rt: Runtime) {
        let sum = spawn_actor(Sum::default).unwrap();
        // Each message causes the next one.
        block_on(sum.send(Subscribe(sum.recipient().unwrap()))).unwrap();
        sum.do_send(Add(0));
        assert_eq!(rt.get_timeout(sum.stop(), PATIENCE).unwrap(), Exit::Normal);
    }

    fn a_drain_waits_for_messages_between_actix_actors(rt: Runtime) {
        let ((first, release), (stopped, value)) = (held(Sum::default), mpsc::channel());
        let second = spawn_actor(move || Sum { stopped: Some(stopped.clone()), ..Sum::default() }).unwrap();
        first.do_send(Subscribe(second.recipient().unwrap()));
        (0..10).for_each(|_| first.do_send(Add(1)));
        let own = rt.clone();
        let drain = std::thread::spawn(move || own.drain(PATIENCE));
        wait_until("the program is refused", || second.try_send(Add(0)).is_err());
        drop(release);
        assert!(drain.join().unwrap());
        assert_eq!(value.recv().unwrap(), 10);
    }

    fn a_stop_waits_for_futures_and_overrules_the_hook(rt: Runtime) {
        let ((stopped, value), (sender, receiver)) = (mpsc::channel(), futures::channel::oneshot::channel());
        let sum = spawn_actor(move || Sum { value: 77, stopped: Some(stopped.clone()), ..Sum::default() }).unwrap();
        let (answer, exit) = (sum.send(Await(receiver)), sum.stop());
        assert!(rt.get_timeout(&exit, Duration::from_millis(100)).unwrap_err().is_timeout());
        sender.send(5).unwrap();
        assert_eq!((block_on(answer).unwrap(), rt.get(exit).unwrap()), (5, Exit::Normal));
        assert_eq!(value.try_iter().collect::<Vec<_>>(), [77]);
    }

    fn a_stop_and_a_drain_follow_the_messages_of_recipients(rt: Runtime) {
        let [first, second] = [(); 2].map(|()| spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap());
        let last_of_many = |sum: &ActorRef<Sum>| {
            let recipient = sum.recipient().unwrap();
            (0..9).for_each(|_| recipient.do_send(Add(10)));
            recipient.send(Add(10))
        };
        let answer = last_of_many(&first);
        rt.get(first.stop()).unwrap();
        assert_eq!(block_on(answer).unwrap(), 100);
        let answer = last_of_many(&second);
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(block_on(answer).unwrap(), 100);
    }

    // Guarantee: Plain Actix actors have names, recipients, supervisors and links, and keep their waiting messages through a crash.
    // Also tested by `actix_actors_restart_with_their_supervisor_and_links`, `a_remote_actix_actor_keeps_its_mailbox_through_a_crash`,
    // `a_crash_between_messages_loses_none`.
    fn a_recipient_reaches_local_and_remote_actix_actors(rt: Runtime) {
        let hub = spawn_actor_with(SpawnOptions::new().name("hub"), Sum::default).unwrap();
        let listeners = [spawn_actor(Sum::default).unwrap(), spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap()];
        for listener in &listeners {
            hub.do_send(Subscribe(listener.recipient().unwrap()));
        }
        assert_eq!(add(&rt.get_actor_ref("hub").unwrap(), 5), 5);
        wait_until("both listeners have it", || listeners.iter().all(|listener| add(listener, 0) == 5));
        let error = block_on(listeners[1].send(Subscribe(hub.recipient().unwrap()))).unwrap_err();
        assert!(error.to_string().contains("Serialize"), "{error}");
        assert!(spawn_actor_with(SpawnOptions::new().name("hub"), Sum::default).is_err());
        assert_eq!(spawn_actor_with(SpawnOptions::new().name("hub").get_if_exists(true), Sum::default).unwrap(), hub);
    }

    fn a_remote_actix_actor_keeps_its_mailbox_through_a_crash(rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new().name("sum"), Sum { value: 100, ..Sum::default() }).unwrap();
        assert_eq!(rt.get(adds.remote(&sum, 1)).unwrap(), 101);
        let answers = [2, 13, 3, 4].map(|number| sum.send(Add(number)));
        let [before, crash, first, second] = answers.map(block_on);
        assert!(matches!(crash, Err(AskError::Panicked { .. })), "{crash:?}");
        assert_eq!([before, first, second].map(Result::unwrap), [103, 103, 107]);
        add(&sum, 99);
        assert_eq!(rt.get(sum.handle().watch()).unwrap(), Exit::Normal);
        assert!(matches!(block_on(sum.send(Add(1))), Err(AskError::Gone { .. })));
    }

    // Guarantee: An actor from `spawn_remote_actor` handles its notifications before its next message.
    fn notifications_run_before_the_next_remote_message(_rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        for round in 1..=200 {
            (0..3).for_each(|_| sum.do_send(Later::Notified(1)));
            assert_eq!(block_on(sum.send(Add(0))).unwrap(), 3 * round);
        }
    }

    // Guarantee: A plain Actix actor handles its waiting messages after a crash, also if no address is left.
    fn a_crash_keeps_the_messages_of_a_dropped_recipient(_rt: Runtime) {
        let (stopped, value) = mpsc::channel();
        let new = move || Sum { stopped: Some(stopped.clone()), ..Sum::default() };
        let sum = actinic::spawn_actor(new).unwrap();
        let recipient = sum.recipient().unwrap();
        drop(sum);
        for number in [1, 13, 2, 3] {
            recipient.do_send(Later::InWait(number));
        }
        drop(recipient);
        assert_eq!(value.recv_timeout(PATIENCE).unwrap(), 5);
    }

    // Guarantee: An actor from `spawn_remote_actor` answers before the `ctx.wait` of its handler ends, except during a stop.
    // Also tested by `a_stop_keeps_the_message_behind_a_wait_that_panics`.
    fn an_answer_leaves_before_the_wait_of_its_handler_ends(_rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        block_on(sum.send(Later::Never)).unwrap();
        sum.handle().kill();
    }

    fn a_stop_keeps_the_message_behind_a_wait_that_panics(rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        block_on(sum.send(Later::InWait(1))).unwrap();
        sum.do_send(Later::InWait(13));
        let (behind, exit) = (sum.send(Add(5)), sum.stop());
        assert_eq!(block_on(behind).unwrap(), 5);
        rt.get(exit).unwrap();
    }

    // Guarantee: The `ctx.address()` of an actor from `spawn_remote_actor` survives a restart in the same process, with its messages.
    fn a_remote_actor_keeps_its_own_messages_through_a_crash(_rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        sum.do_send(Later::Sent(vec![1, 13, 2, 3]));
        assert_eq!(add(&sum, 0), 5);
    }

    fn a_crash_between_messages_loses_none(rt: Runtime) {
        for crash in [Later::InWait(13), Later::InTimer(13)] {
            let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
            sum.do_send(crash);
            // The value falls back to zero at the restart.
            let mut before = 0;
            wait_until("the actor has restarted", || {
                let value = block_on(sum.send(Add(1))).unwrap();
                std::mem::replace(&mut before, value) >= value || value > 1_000
            });
            assert_eq!(rt.get(sum.stop()).unwrap(), Exit::Normal);
        }
    }

    // Guarantee: An actor from `spawn_remote_actor` that ends in order completes each `ctx.wait` of a handler. It waits up to ten
    // seconds for response futures.
    fn a_stop_waits_for_futures_and_a_kill_does_not(rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        sum.do_send(Later::InWait(5));
        let (read, exit) = (sum.send(ReadLater), sum.stop());
        assert_eq!((block_on(read).unwrap(), rt.get(exit).unwrap()), (5, Exit::Normal));
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        let _ = block_on(sum.send(ReadLater));
        let (never, behind) = (sum.send(Later::Never), sum.send(Add(1)));
        sum.handle().kill();
        let _ = block_on(never);
        assert!(block_on(behind).is_err());
    }

    fn a_kill_drops_response_futures(_rt: Runtime) {
        for sum in [spawn_actor(Sum::default).unwrap(), spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap()] {
            let never = sum.send(Unanswerable);
            add(&sum, 1);
            sum.handle().kill();
            assert!(matches!(block_on(never), Err(AskError::Lost { .. })));
        }
    }

    // Guarantee: A `ResponseFuture` outlasts a restart. A kill drops it, unless its message came from an `Addr` or a `Recipient`.
    fn a_kill_during_a_restart_drops_response_futures(rt: Runtime) {
        let options = || SpawnOptions::new().backoff(Backoff { first: PATIENCE * 2, max: PATIENCE * 2, ..Backoff::NONE });
        for sum in [spawn_actor_with(options(), Sum::default).unwrap(), spawn_remote_actor(options(), Sum::default()).unwrap()] {
            let mut never = Box::pin(sum.send(Unanswerable));
            add(&sum, 1);
            assert!(block_on(sum.send(Add(13))).is_err());
            assert!(rt.get_timeout(sum.handle().watch(), Duration::from_millis(100)).is_err(), "it waits for its restart");
            sum.handle().kill();
            wait_until("the answer is an error", || matches!(never.as_mut().now_or_never(), Some(Err(AskError::Lost { .. }))));
        }
    }

    // Guarantee: A full mailbox refuses no message that `try_send` has accepted.
    fn a_remote_actor_runs_what_try_send_has_accepted(_rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new().max_pending_calls(2), Sum::default()).unwrap();
        add(&sum, 0);
        let accepted = (0..50).filter(|_| sum.try_send(Later::InWait(1)).is_ok()).count() as u64;
        assert!(accepted < 50);
        assert_eq!(add(&sum, 0), accepted);
    }

    fn a_stopped_actix_actor_answers_its_accepted_messages(rt: Runtime) {
        let (stopped, value) = mpsc::channel();
        let sum = spawn_actor(move || Sum { stopped: Some(stopped.clone()), ..Sum::default() }).unwrap();
        (0..1_000).for_each(|_| sum.do_send(Add(1)));
        let exit = sum.stop();
        assert!(matches!(block_on(sum.send(Add(1))), Err(AskError::Gone { .. })));
        assert_eq!((rt.get(exit).unwrap(), value.try_recv().unwrap()), (Exit::Normal, 1_000));
    }

    fn actix_actors_restart_with_their_supervisor_and_links(rt: Runtime) {
        let supervisor = rt.supervisor().strategy(Strategy::OneForAll).start().unwrap();
        let options = SpawnOptions::new().supervisor(&supervisor);
        let (local, remote) = (spawn_actor_with(options.clone(), Sum::default).unwrap(), spawn_remote_actor(options, Sum::default()).unwrap());
        assert_eq!((add(&local, 1), add(&remote, 1)), (1, 1));
        local.do_send(Add(13));
        wait_until("both have restarted", || block_on(remote.send(Add(0))).is_ok_and(|value| value == 0) && local.restarts() == 1);
        let (frail, notes) = (spawn_actor_with(SpawnOptions::new().max_restarts(0), Sum::default).unwrap(), Notes::options().in_process(true).remote());
        frail.handle().link(&notes).unwrap();
        frail.do_send(Add(13));
        assert!(rt.get(notes.watch()).unwrap().is_abnormal());
    }

    fn a_drain_waits_for_the_messages_of_actix_actors(rt: Runtime) {
        let (stopped, value) = mpsc::channel();
        let sum = spawn_actor(move || Sum { stopped: Some(stopped.clone()), ..Sum::default() }).unwrap();
        (0..10_000).for_each(|_| sum.do_send(Add(1)));
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(value.try_recv().unwrap(), 10_000);
    }
}

both! {
    // Guarantee: `send` and `do_send` reach a plain actor with a full mailbox. Clones of its reference do not raise the bound.
    fn a_full_mailbox_refuses_only_try_send(_rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new().max_pending_calls(1), Sum::default()).unwrap();
        (0..50).for_each(|_| sum.do_send(Add(1)));
        let answers: Vec<_> = (0..50).map(|_| sum.send(Add(1))).collect();
        assert_eq!(answers.into_iter().map(|answer| block_on(answer).unwrap()).last(), Some(100));

        let (sum, _release) = held(Sum::default);
        assert!((0..100_000).any(|_| sum.clone().try_send(Add(1)).is_err()));
    }
}

#[derive(Serialize, Deserialize)]
struct NeverStarts;

impl Actor for NeverStarts {
    type Context = Context<Self>;

    fn started(&mut self, _ctx: &mut Context<Self>) {
        panic!("no database");
    }
}

impl Supervised for NeverStarts {}

#[remote_message]
impl Handler<Add> for NeverStarts {
    type Result = u64;

    fn handle(&mut self, Add(number): Add, _ctx: &mut Context<Self>) -> u64 {
        number
    }
}

both! {
    // Guarantee: After `stop`, a plain Actix actor that crashes before it has handled a message does not restart. Its waiting messages
    // do not run, and it ends with `Exit::Failed`.
    fn a_stop_ends_a_plain_actor_that_never_starts(rt: Runtime) {
        for actor in [spawn_actor(|| NeverStarts), spawn_remote_actor(SpawnOptions::new(), NeverStarts)] {
            let actor = actor.unwrap();
            // Unlike those of `send`, this message waits for a start.
            actor.do_send(Add(0));
            let answers: Vec<_> = (0..100).map(|number| actor.send(Add(number))).collect();
            let exit = rt.get_timeout(actor.stop(), PATIENCE).unwrap();
            assert!(matches!(exit, actinic::supervision::Exit::Failed(_)), "{exit:?}");
            for error in answers.into_iter().map(|answer| block_on(answer).unwrap_err()) {
                assert!(error.is_safe_to_retry(), "{error}");
            }
        }
    }

    fn a_dropped_recipient_delivers_a_long_backlog(_rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        let recipient = sum.recipient().unwrap();
        (0..3_000).for_each(|_| recipient.do_send(Add(1)));
        let last = recipient.clone().send(Add(1));
        drop(recipient);
        assert_eq!(block_on(last), Ok(3_001));
    }
}

/// The actor takes no message while this file exists.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct PauseFor(std::path::PathBuf);

#[remote_message]
impl Handler<PauseFor> for Sum {
    type Result = ();

    fn handle(&mut self, PauseFor(file): PauseFor, _ctx: &mut Context<Self>) {
        wait_until("the file is removed", || !file.exists());
    }
}

both! {
    // Guarantee: The name of a plain Actix actor is free after the drop of its last address, unless its context keeps it alive. The
    // next spawn waits up to ten seconds for that end, except on the former actor's thread.
    // Also tested by `an_actix_actor_starts_after_the_former_one_of_its_name`.
    fn the_name_of_a_dropped_actix_actor_is_free_at_once(rt: Runtime) {
        for round in 0..300 {
            let options = SpawnOptions::new().name("sum").get_if_exists(round % 2 == 1);
            add(&spawn_actor_with(options, Sum::default).unwrap(), 1);
        }
        drop(rt);
    }

    fn an_actix_actor_starts_after_the_former_one_of_its_name(rt: Runtime) {
        let (stopped, values) = mpsc::channel();
        for round in 0..50 {
            let stopped = stopped.clone();
            let factory = move || Sum { stopped: Some(stopped.clone()), ..Sum::default() };
            let sum = spawn_actor_with(SpawnOptions::new().name("sum").own_thread(), factory).unwrap();
            add(&sum, 1);
            assert_eq!(values.try_iter().count(), round.min(1));
            // Waits for the start of the proxy.
            rt.get_actor_ref::<Sum>("sum").unwrap().handle().kill();
        }
    }

    // Guarantee: A stop waits up to ten seconds in total for the `ResponseFuture`s and `ResponseActFuture`s of messages from an `Addr`
    // or a `Recipient`. A drain waits, too. The handler needs `#[remote_message]`.
    fn a_stop_and_a_drain_wait_for_the_responses_to_a_recipient(rt: Runtime) {
        let sums = [(); 3].map(|()| spawn_actor_with(SpawnOptions::new().own_thread(), Sum::default).unwrap());
        let [stopped, dropped, drained] = sums;
        let answer = stopped.recipient().unwrap().send(ReadLater);
        assert_eq!((stopped.stop().get(), block_on(answer)), (Ok(Exit::Normal), Ok(0)));

        let (sender, receiver) = futures::channel::oneshot::channel();
        let (answer, exit) = (dropped.recipient().unwrap().send(Await(receiver)), dropped.handle().watch());
        drop(dropped);
        exit.get().unwrap();
        sender.send(7).unwrap();
        assert_eq!(block_on(answer), Ok(7));

        let answer = drained.recipient().unwrap().send(ReadLater);
        assert!(rt.drain(PATIENCE));
        assert_eq!(block_on(answer), Ok(0));
    }

    // Guarantee: A `Recipient` of a remote Actix actor has a buffer of 16 messages. While the mailbox is full, it passes on ten a
    // second. It closes when the actor ends. After its drop, it keeps the actor and its name until the buffer is passed on.
    fn a_remote_recipient_has_a_bound_and_ends_with_its_actor(rt: Runtime) {
        let sum = spawn_remote_actor(SpawnOptions::new().max_pending_calls(4).own_thread(), Sum::default()).unwrap();
        let (recipient, pause) = (sum.recipient::<Add>().unwrap(), tempfile::NamedTempFile::new().unwrap());
        sum.do_send(PauseFor(pause.path().to_owned()));
        let (began, mut accepted) = (std::time::Instant::now(), 0);
        while began.elapsed() < Duration::from_millis(300) {
            accepted += u64::from(recipient.try_send(Add(1)).is_ok());
        }
        assert!(accepted < 32, "{accepted}");
        drop(pause);
        assert_eq!(block_on(recipient.send(Add(0))), Ok(accepted));
        sum.handle().kill();
        wait_until("the recipient is closed", || !recipient.connected());
        drop(rt);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Note(&'static str);

fn note_recipient(notes: &crate::NotesHandle) -> Recipient<Note> {
    notes.recipient(|notes, Note(text)| notes.add(text)).unwrap()
}

both! {
    fn recipients_of_one_actor_are_equal(_rt: Runtime) {
        let notes = Notes::remote();
        let recipient = note_recipient(&notes);
        assert!(recipient == note_recipient(&notes.clone()));
        assert!(recipient != note_recipient(&Notes::remote()));
        let sum = spawn_remote_actor(SpawnOptions::new(), Sum::default()).unwrap();
        assert!(sum.recipient::<Add>().unwrap() == sum.recipient().unwrap());
    }

    fn a_weak_recipient_lasts_as_long_as_its_actor(rt: Runtime) {
        let notes = Notes::remote();
        let weak = note_recipient(&notes).downgrade();
        for count in 1..=200 {
            block_on(weak.upgrade().unwrap().send(Note("weak"))).unwrap();
            assert_eq!(notes.all().get().unwrap().len(), count);
        }
        let strong = note_recipient(&notes);
        let exit = notes.watch();
        drop(notes);
        block_on(strong.send(Note("a recipient counts as a handle"))).unwrap();
        drop(strong);
        assert_eq!(rt.get_timeout(exit, PATIENCE).unwrap(), Exit::Normal);
        wait_until("the weak recipient has ended", || weak.upgrade().is_none());
    }

    fn a_feed_of_a_quiet_stream_ends_with_a_kill(_rt: Runtime) {
        let notes = Notes::remote();
        let texts = futures::StreamExt::chain(futures::stream::iter(["only"]), futures::stream::pending());
        let error = std::thread::scope(|scope| {
            let feeding = scope.spawn(|| block_on(notes.feed(texts, |notes, text| notes.add(text))));
            notes.wait_for(1);
            notes.kill();
            feeding.join().unwrap().unwrap_err()
        });
        assert!(error.to_string().contains("killed"), "{error}");
    }
}
