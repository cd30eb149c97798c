//! `Forwarder`: the Actix actor behind a `Recipient` of a class actor, or of a plain actor from `spawn_remote_actor`.
//! Only the mailbox of an Actix actor can be a `Recipient`.
//!
//! Invariants:
//! - A forwarder passes on all accepted messages in their order, also after the drop of its last recipient.
//! - It pauses while the mailbox of its target actor is full, so that its own mailbox fills.
//! - It ends with its target actor, and passes on nothing during a shutdown.
//!
//! If the closure of a recipient captures nothing, all recipients with that closure share a forwarder, and so compare equal. When its last
//! recipient is dropped, a shared forwarder gives up its actor handle, but stays for the weak recipients. The forwarder of an entity ends
//! instead, since an entity never ends.

use std::{
    any::{Any, TypeId},
    future::Future,
    marker::PhantomData,
    pin::pin,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use actinic_actors::{
    panics,
    runtime::{actor::AnyActor, context, engine::Engine, shutdown::wait_until},
    sorted::SortedMap,
};
use actinic_gcs::{ActorId, TaskId};
use actix::{
    dev::{MessageResponse, OneshotSender},
    prelude::*,
    WeakAddr,
};
use futures::{
    future::{self, AbortHandle, Either, LocalBoxFuture},
    FutureExt, TryFutureExt,
};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use super::host::Place;
use crate::{
    actor::{ActorClass, AnyHandle, Place as ActorPlace},
    message::system::MessageSystem,
    ActorHandle, Data, Handle, ObjectRef, WeakHandle,
};

/// The interval of the checks for room in the target's mailbox. Each answer also triggers a check.
const CHECK_EVERY: Duration = Duration::from_millis(5);
/// After a pause of this length, one more message is passed on, since the unanswered messages may be waiting for it.
const PAUSE_MAX: Duration = Duration::from_millis(100);

impl<A: ActorClass> ActorHandle<A> {
    /// A recipient for Actix code, as in `counter.recipient(|counter, Add(by)| counter.add(by))`. `call` turns each message into a
    /// call, and must not block. If that call fails, the sender gets `MailboxError::Closed`.
    ///
    /// The recipient counts as a handle, and closes when the actor ends. It passes on its messages in order, from a buffer of 16,
    /// so a direct call can overtake them. While the actor's mailbox is full, ten messages per second leave the buffer.
    ///
    /// If `call` captures nothing, its recipients for one actor are equal and share that buffer. A `WeakRecipient` then lasts as long as
    /// the actor. For an entity, it lasts as long as one of these recipients exists.
    ///
    /// # Errors
    /// If the actor could not be created, or no runtime is running.
    pub fn recipient<M>(
        &self,
        call: impl Fn(&A::Handle, M) -> ObjectRef<M::Result> + Send + 'static,
    ) -> crate::Result<Recipient<M>>
    where
        M: Message<Result: Data> + Send + 'static,
    {
        start(self, move |handle, message| context::with_essential_calls(|| call(handle, message)).cancel_on_drop())
    }

    /// Whether the mailbox counts as full in this process.
    pub(super) fn is_full(&self) -> bool {
        match self.place() {
            Ok(ActorPlace::Here(cell)) => {
                let (waiting, _) = cell.load();
                waiting >= cell.options().max_pending_calls
            }
            Ok(ActorPlace::There(remote)) => {
                let (waiting, under_way) = remote.load();
                waiting + under_way > remote.wire().max_pending_calls
            }
            _ => false,
        }
    }
}

/// A recipient whose forwarder passes messages to `actor` through `send`. Starts the forwarder, unless a shared one exists.
pub(super) fn start<A, M, F, E, S>(actor: &ActorHandle<A>, send: S) -> crate::Result<Recipient<M>>
where
    A: ActorClass,
    M: Message<Result: Send> + Send + 'static,
    F: Future<Output = Result<M::Result, E>> + 'static,
    E: ToString + 'static,
    S: Fn(&A::Handle, M) -> F + Send + 'static,
{
    let engine = actor.engine()?;
    let id = actor.id()?;
    let own_thread = false;
    let mailbox_capacity = None;
    let place = Place::new(&engine, own_thread, mailbox_capacity)?;
    let (_, child) = context::next_child(&engine);
    let key = (id, child);
    let captures_nothing = size_of::<S>() == 0;
    let shared_as = if captures_nothing { Some((id, TypeId::of::<S>())) } else { None };
    let forwarders = &MessageSystem::of(&engine).forwarders;
    let mut shared = forwarders.shared.lock();
    if let Some(shared_key) = shared_as
        && let Some(untyped) = shared.get(&shared_key)
        && let Some(found) = untyped.downcast_ref::<Shared<A, M>>()
        && let Some(address) = found.address.upgrade()
        && let Some(holds) = found.holds.upgrade()
    {
        address.do_send(Hold::<M> { actor: actor.clone().cast(), _counted: holds, message: PhantomData });
        return Ok(address.recipient());
    }
    let actor_end = if A::IS_ENTITY {
        // The next message activates an entity again.
        Either::Left(future::pending())
    } else {
        Either::Right(actor.watch())
    };
    let (actor_end, abort_watch) = future::abortable(actor_end);
    let forwarder = Forwarder {
        actor: Some(A::Handle::from_raw(actor.clone())),
        weak_actor: actor.downgrade(),
        key,
        shared_as,
        holds: Arc::default(),
        engine: Arc::downgrade(&engine),
        last_flush: None,
        answered: Arc::default(),
        abort_watch,
        send: Box::new(move |handle, message| {
            let answer = send(handle, message).map_err(|error| error.to_string());
            Forwarded::<M>(answer.boxed_local())
        }),
    };
    let holds = Arc::downgrade(&forwarder.holds);
    let address = Forwarder::start_in_arbiter(&place.arbiter, |_| forwarder);
    if let Some(shared_key) = shared_as {
        shared.insert(shared_key, Box::new(Shared { address: address.downgrade(), holds }));
    }
    drop(shared);
    // Unlike a weak address, a weak recipient can reach a mailbox that has messages left but no address.
    let weak = address.clone().recipient::<Flush<M>>().downgrade();
    let flush: SendFlush = Arc::new(move |guard, after| {
        if let Some(forwarder) = weak.upgrade() {
            forwarder.do_send(Flush { _guard: guard, after, message: PhantomData });
        }
    });
    forwarders.all.lock().insert(key, flush.clone());
    place.arbiter.spawn(async move {
        let _ = actor_end.await;
        let unwatched_guard = Arc::new(());
        flush(unwatched_guard, AfterFlush::Stop);
    });
    Ok(address.recipient())
}

/// A message whose guard is dropped once the forwarder has passed on all earlier messages.
#[derive(Message)]
#[rtype(result = "()")]
struct Flush<M> {
    _guard: Guard,
    after: AfterFlush,
    message: PhantomData<fn(M)>,
}

/// What a forwarder does when it has handled a `Flush`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterFlush {
    Continue,
    Stop,
}

/// Tells a shared forwarder that it has a new recipient. The forwarder holds the handle `actor` on behalf of that recipient.
#[derive(Message)]
#[rtype(result = "()")]
struct Hold<M> {
    actor: AnyHandle,
    /// A clone of `Forwarder::holds`, which counts this message as waiting.
    _counted: Arc<()>,
    message: PhantomData<fn(M)>,
}

type Guard = Arc<dyn Send + Sync>;
type SendFlush = Arc<dyn Fn(Guard, AfterFlush) + Send + Sync>;

/// The forwarders of a runtime, by their actors.
#[derive(Default)]
pub(crate) struct Forwarders {
    all: Mutex<SortedMap<(ActorId, TaskId), SendFlush>>,
    /// A [`Shared`] for each shared forwarder. Locked while a recipient is created from an entry, and while a forwarder decides to end.
    shared: Mutex<SortedMap<SharedKey, Box<dyn Any + Send>>>,
}

struct Shared<A: ActorClass, M: Message + 'static> {
    address: WeakAddr<Forwarder<A, M>>,
    holds: Weak<()>,
}

/// An actor, and the type of a closure that captures nothing.
type SharedKey = (ActorId, TypeId);

impl Forwarders {
    /// Returns whether all forwarders have passed on their present messages by `until`.
    pub(crate) fn wait_for_all(&self, until: Option<Instant>) -> bool {
        let flushed = Arc::new(());
        self.flush(None, flushed.clone());
        wait_until(until, || Arc::strong_count(&flushed) == 1)
    }

    /// Drops `guard` once the forwarders of `actor` have passed on their messages. These forwarders then end. With `None`, all forwarders
    /// are flushed, and none ends.
    pub(crate) fn flush(&self, actor: Option<ActorId>, guard: Guard) {
        let (first_actor, last_actor) = match actor {
            Some(actor) => (actor, actor),
            None => (ActorId(0), ActorId(u128::MAX)),
        };
        let keys = (first_actor, TaskId(0))..=(last_actor, TaskId(u128::MAX));
        let after = if actor.is_some() { AfterFlush::Stop } else { AfterFlush::Continue };
        let chosen: Vec<_> = self.all.lock().range(keys).map(|(_, flush)| flush.clone()).collect();
        for flush in &chosen {
            flush(guard.clone(), after);
        }
    }
}

type SendMessage<A, M> = Box<dyn Fn(&<A as ActorClass>::Handle, M) -> Forwarded<M> + Send>;

struct Forwarder<A: ActorClass, M: Message> {
    send: SendMessage<A, M>,
    /// `None` while only weak recipients exist.
    actor: Option<A::Handle>,
    weak_actor: WeakHandle<A>,
    key: (ActorId, TaskId),
    /// The key in `Forwarders::shared`, if recipients share this forwarder.
    shared_as: Option<SharedKey>,
    /// Each waiting [`Hold`] has a clone.
    holds: Arc<()>,
    engine: Weak<Engine>,
    /// The guard of the [`Flush`] that follows the messages of the last recipient.
    last_flush: Option<Weak<()>>,
    answered: Arc<Notify>,
    /// Aborts the wait for the end of the actor. The wait runs on the arbiter, since a future in the forwarder's Actix context would keep
    /// the forwarder alive.
    abort_watch: AbortHandle,
}

impl<A: ActorClass, M: Message> Drop for Forwarder<A, M> {
    fn drop(&mut self) {
        self.abort_watch.abort();
        if let Some(engine) = self.engine.upgrade() {
            let flush = MessageSystem::of(&engine).forwarders.all.lock().remove(&self.key);
            drop(flush);
        }
    }
}

// Actix requires `Unpin`, and the handle of a class is never pinned.
impl<A: ActorClass, M: Message> Unpin for Forwarder<A, M> {}

impl<A: ActorClass, M: Message + 'static> Actor for Forwarder<A, M> {
    type Context = Context<Self>;

    /// Delays the stop until the mailbox is flushed, since Actix stops an actor without addresses even if messages are waiting.
    fn stopping(&mut self, ctx: &mut Context<Self>) -> Running {
        if self.last_flush.is_none() {
            let guard = Arc::new(());
            ctx.address().do_send(Flush { _guard: guard.clone(), after: AfterFlush::Continue, message: PhantomData });
            self.last_flush = Some(Arc::downgrade(&guard));
        }
        let is_flushed = self.last_flush.as_ref().is_some_and(|guard| guard.strong_count() == 0);
        // After a `ctx.stop()` the state is `Stopping`. It is still `Running` if Actix stops the forwarder for lack of addresses.
        let has_no_recipient = ctx.state() == ActorState::Running;
        if has_no_recipient && !is_flushed {
            return Running::Continue;
        }
        let Some(shared_key) = self.shared_as else { return Running::Stop };
        let Some(engine) = self.engine.upgrade() else { return Running::Stop };
        if has_no_recipient && !A::IS_ENTITY {
            self.actor = None;
            return Running::Continue;
        }
        let mut shared = MessageSystem::of(&engine).forwarders.shared.lock();
        // Since Actix checked for addresses, a recipient may have been created, and perhaps dropped again.
        let had_new_recipient = || ctx.connected() || Arc::strong_count(&self.holds) > 1;
        if has_no_recipient && had_new_recipient() {
            return Running::Continue;
        }
        shared.remove(&shared_key);
        Running::Stop
    }
}

impl<A: ActorClass, M: Message + 'static> Handler<Hold<M>> for Forwarder<A, M> {
    type Result = ();

    fn handle(&mut self, hold: Hold<M>, _ctx: &mut Context<Self>) {
        self.actor = Some(A::Handle::from_raw(hold.actor.cast()));
        self.last_flush = None;
    }
}

impl<A: ActorClass, M: Message + 'static> Handler<Flush<M>> for Forwarder<A, M> {
    type Result = ();

    fn handle(&mut self, flush: Flush<M>, ctx: &mut Context<Self>) {
        if flush.after == AfterFlush::Stop {
            ctx.stop();
        }
    }
}

struct Forwarded<M: Message>(LocalBoxFuture<'static, Result<M::Result, String>>);

impl<A, M> Handler<M> for Forwarder<A, M>
where
    M: Message<Result: Send> + Send + 'static,
    A: ActorClass,
{
    type Result = Forwarded<M>;

    fn handle(&mut self, message: M, ctx: &mut Context<Self>) -> Forwarded<M> {
        if self.actor.is_none() {
            // The message is from a weak recipient.
            self.actor = self.weak_actor.upgrade().map(A::Handle::from_raw);
            self.last_flush = None;
        }
        let Some(actor) = &self.actor else {
            return Forwarded(Box::pin(future::err("the actor has ended".to_owned())));
        };
        let send_caught = || panics::catch(|| (self.send)(actor, message));
        let sent = self.engine.upgrade().and_then(|engine| engine.actors.port.unless_ending(send_caught));
        let answer = match sent {
            Some(Ok(Forwarded(answer))) => answer,
            Some(Err(panic)) => Box::pin(future::err(format!("a panic at {}: {}", panic.location, panic.message))),
            None => {
                ctx.stop();
                return Forwarded(Box::pin(future::err("the runtime was shut down".to_owned())));
            }
        };
        let answered = self.answered.clone();
        if actor.raw().is_full() {
            let actor = actor.raw().clone();
            let answered = answered.clone();
            let room = timeout(PAUSE_MAX, async move {
                while actor.is_full() {
                    let _ = timeout(CHECK_EVERY, answered.notified()).await;
                }
            });
            ctx.wait(fut::wrap_future(room.map(drop)));
        }
        Forwarded(Box::pin(answer.inspect(move |_| answered.notify_waiters())))
    }
}

impl<A: Actor, M: Message + 'static> MessageResponse<A, M> for Forwarded<M> {
    fn handle(self, _ctx: &mut A::Context, mut sender: Option<OneshotSender<M::Result>>) {
        actix::spawn(async move {
            let answer = match &mut sender {
                // If the sender has left, the future is dropped. That skips the message unless its handling has begun.
                Some(sender) => match future::select(self.0, pin!(sender.closed())).await {
                    Either::Left((answer, _)) => answer,
                    Either::Right(_) => return,
                },
                None => self.0.await,
            };
            match answer {
                Ok(result) => {
                    if let Some(sender) = sender {
                        let _ = sender.send(result);
                    }
                }
                Err(error) => tracing::warn!(%error, "a message of a recipient has no answer"),
            }
        });
    }
}
