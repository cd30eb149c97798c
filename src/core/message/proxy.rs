//! `ActixActor`: the class actor that stands for a plain Actix actor. Through this *proxy*, the plain actor has a name, a supervisor,
//! watches and links, is listed like any other actor, and can be placed on any node.
//!
//! The plain actor has one [host](super::host) in its process, and each life of the proxy permits one life in that host. An actor *from a
//! value* is an actor of `spawn_remote_actor`; each of its lives decodes that value. Messages to such an actor are calls of the proxy,
//! which passes them to the host one at a time.

use std::{
    any::Any,
    collections::HashMap,
    marker::PhantomData,
    sync::{
        mpsc::{self, Receiver, RecvTimeoutError},
        Arc, LazyLock,
    },
    time::Duration,
};

use actinic_actors::error::KnownCause;
use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    panics,
    runtime::{
        actor::{mailbox::ActorPhase, AnyActor},
        blocking, context,
        engine::Engine,
        shutdown::wait_until,
    },
    type_names::type_name,
};
use actinic_gcs::ActorId;
use actix::prelude::*;
use parking_lot::Mutex;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use super::{
    delivery::{Claim, Delivery, Handled, HandlerEvent},
    host::{self, Hosting, Place},
    lives::Lives,
    Guarded,
};
use crate::{message::system::MessageSystem, object_ref::opaque::Opaque, remote, Handle, Local, Reply};

/// The longest wait for the hooks `stopping` and `stopped` of a plain actor, when its proxy ends.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The longest wait for the response futures of a plain actor, when its proxy ends in order.
const ANSWERS_WAIT_MAX: Duration = Duration::from_secs(10);

/// The interval at which a proxy that waits for a handler checks whether its own life has ended.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// The name of the method `__ask` in the mailbox.
const ASK: &str = "ActixActor.__ask";

/// Why a message to an actor in another process has no answer.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Unanswered {
    Panicked { text: String, location: String },
    Lost(String),
    Gone,
    NotStarted(String),
}

/// The answer to a message to an actor in another process.
pub(super) type Answer = Result<Opaque, Unanswered>;

/// Where the plain actor comes from.
#[derive(Clone, Serialize, Deserialize)]
#[allow(unreachable_pub, missing_docs)]
pub enum Source {
    /// The host of the actor runs in this process.
    Here(Local<Lives>),
    /// Each life begins with this state.
    Value { actor: String, state: Opaque, own_thread: bool },
}

/// The running host of a plain actor from a value.
#[derive(Clone)]
struct Started {
    /// The `Addr` and the `Hosting` of the actor, as a pair.
    address: Arc<dyn Any + Send + Sync>,
    lives: Arc<Lives>,
}

/// The hosts of a runtime's actors from values, by their proxies.
#[derive(Default)]
pub(crate) struct ValueHosts(Mutex<HashMap<ActorId, Started>>);

impl ValueHosts {
    /// The first life of `proxy` in this process starts the host. The death of the proxy ends the host.
    fn find_or_start(
        engine: &Arc<Engine>,
        proxy: &Arc<dyn AnyActor>,
        start: impl FnOnce() -> crate::Result<Started>,
    ) -> crate::Result<Started> {
        let hosts = &MessageSystem::of(engine).value_hosts.0;
        let id = proxy.id();
        if let Some(started) = hosts.lock().get(&id) {
            return Ok(started.clone());
        }
        let started = start()?;
        hosts.lock().insert(id, started.clone());
        let lives = started.lives.clone();
        proxy.after_drop(Box::new(move || {
            // This callback reports a kill, since between two lives the proxy has no state whose `Drop` could report it.
            if lives.proxy().is_some_and(|proxy| proxy.is_killed()) {
                lives.killed.close();
            }
            lives.end();
            let Some(engine) = lives.engine.upgrade() else { return };
            let host = MessageSystem::of(&engine).value_hosts.0.lock().remove(&id);
            engine.call_back("the drop of a mailbox", move |_| drop(host));
        }));
        Ok(started)
    }
}

/// An actor and a message from `#[remote_message]`, collected at link time.
pub struct RegisteredMessage {
    /// The type of the actor.
    pub actor: fn() -> &'static str,
    /// The type of the message.
    pub message: fn() -> &'static str,
    /// `None` if the state of the actor cannot be encoded.
    pub start: fn() -> Option<ActorCodec>,
    /// `None` if the message or its result cannot be encoded.
    pub codec: fn() -> Option<MessageCodec>,
}

inventory::collect!(RegisteredMessage);

/// Starts a plain actor from its encoded state.
#[derive(Clone, Copy)]
pub struct ActorCodec(fn(&Opaque, Place) -> Result<Started, TaskError>);

/// Encodes a message, passes it to its actor, and decodes its result.
#[derive(Clone, Copy)]
pub struct MessageCodec {
    pub(super) encode: fn(&dyn Any) -> Result<Opaque, TaskError>,
    pub(super) encode_result: fn(&dyn Any) -> Result<Opaque, TaskError>,
    pub(super) decode_result: fn(&Opaque) -> Result<Box<dyn Any + Send>, TaskError>,
    deliver: fn(&dyn Any, &Opaque, Handled),
}

pub(super) fn actor_codec(actor: &str) -> Result<ActorCodec, TaskError> {
    let mut entries = inventory::iter::<RegisteredMessage>.into_iter().filter(|entry| (entry.actor)() == actor);
    let codec = entries.find_map(|entry| (entry.start)());
    codec.ok_or_else(|| TaskErrorKind::codec(actor, "it has no handler with #[remote_message]".to_owned()))
}

pub(super) fn codec_of(actor: &str, message: &str) -> Option<MessageCodec> {
    static CODECS: LazyLock<HashMap<&str, HashMap<&str, MessageCodec>>> = LazyLock::new(|| {
        let mut codecs = HashMap::<_, HashMap<_, _>>::new();
        for entry in inventory::iter::<RegisteredMessage> {
            let by_message = codecs.entry((entry.actor)()).or_default();
            if let Some(codec) = (entry.codec)() {
                by_message.insert((entry.message)(), codec);
            }
        }
        codecs
    });
    CODECS.get(actor)?.get(message).copied()
}

/// Detects at compile time whether types can be encoded: the macro selects [`Portable`] if possible, otherwise [`NotPortable`].
pub struct MessageProbe<T>(PhantomData<fn() -> T>);

impl<T> MessageProbe<T> {
    /// Creates a probe.
    #[must_use]
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

/// Types that can be encoded.
pub trait Portable<Codec> {
    /// The functions that encode and decode the values.
    fn codec(&self) -> Option<Codec>;
}

/// Types that cannot be encoded.
pub trait NotPortable<Codec> {
    /// Always `None`.
    fn codec(&self) -> Option<Codec> {
        None
    }
}

impl<A> NotPortable<ActorCodec> for &MessageProbe<(A,)> {}
impl<A, M> NotPortable<MessageCodec> for &MessageProbe<(A, M)> {}

impl<A: Actor<Context = Context<A>> + Supervised + DeserializeOwned> Portable<ActorCodec> for MessageProbe<(A,)> {
    fn codec(&self) -> Option<ActorCodec> {
        Some(ActorCodec(|state, place| {
            // Decoded once here, so that an invalid state fails the proxy's constructor rather than the first life.
            state.decode::<A>()?;
            let state = state.clone();
            let factory = move || state.decode::<A>().expect("invariant: the state was decoded before");
            let (address, hosting) = host::start(place, Box::new(factory));
            let lives = hosting.lives.clone();
            Ok(Started { address: Arc::new((address, hosting)), lives })
        }))
    }
}

impl<A, M> Portable<MessageCodec> for MessageProbe<(A, M)>
where
    A: Actor<Context = Context<A>> + Handler<Guarded<A, M>>,
    M: Message<Result: Serialize + DeserializeOwned + Send> + Serialize + DeserializeOwned + Send + 'static,
{
    fn codec(&self) -> Option<MessageCodec> {
        Some(MessageCodec {
            encode: |message| Opaque::of(message.downcast_ref::<M>().expect("invariant: a codec is found by its type")),
            encode_result: |result| {
                let result: &M::Result = result.downcast_ref().expect("invariant: a codec is found by its type");
                panics::catch(|| Opaque::of(result))
                    .unwrap_or_else(|panic| Err(TaskErrorKind::codec(type_name::<M::Result>(), panic.message)))
            },
            decode_result: |result| {
                let result = result.decode::<M::Result>()?;
                Ok(Box::new(result))
            },
            deliver: deliver::<A, M>,
        })
    }
}

fn deliver<A, M>(actor: &dyn Any, message: &Opaque, handled: Handled)
where
    A: Actor<Context = Context<A>> + Handler<Guarded<A, M>>,
    M: Message<Result: Send> + DeserializeOwned + Send + 'static,
{
    let (address, hosting): &(Addr<A>, Arc<Hosting<A>>) =
        actor.downcast_ref().expect("invariant: a codec is found by its type");
    let delivery = &handled.0;
    let message = match message.decode::<M>() {
        Ok(message) => message,
        Err(error) => {
            if let Some(reply) = delivery.take_reply() {
                reply.fail(error);
            }
            return;
        }
    };
    let trace = crate::task::trace::current();
    let claim = delivery.claim.clone();
    address.do_send(Guarded {
        message,
        hosting: hosting.clone(),
        completion: Some(handled),
        claim,
        trace,
        waiting: None,
    });
}

/// What a proxy needs to pass messages to a plain actor from a value.
struct ValueActor {
    type_name: String,
    /// The `Addr` and the `Hosting` of the actor, as a pair.
    address: Arc<dyn Any + Send + Sync>,
}

/// The class of the actors that stand for plain Actix actors: see [`ActorRef::handle`](super::ActorRef::handle).
#[remote]
pub struct ActixActor {
    lives: Arc<Lives>,
    /// `None` if the plain actor is from a factory.
    value_actor: Option<ValueActor>,
    /// Reports the end of the `ctx.wait` that the latest handler has begun.
    in_wait: Mutex<Option<Receiver<HandlerEvent>>>,
    /// Whether a call of `__follow_up` is in the mailbox.
    has_follow_up: bool,
}

#[remote(built_in = true, id = "actinic::message::proxy::ActixActor")]
impl ActixActor {
    fn new(source: Source) -> crate::Result<Self> {
        let engine = context::with_thread(|thread| thread.engine().clone())?;
        let proxy = context::current_task().and_then(|task| task.local_actor());
        let proxy = proxy.ok_or_else(|| crate::Error::Unsupported("a proxy exists only as an actor".to_owned()))?;
        let (lives, value_actor) = match source {
            Source::Here(lives) => (lives.into_arc(), None),
            Source::Value { actor, state, own_thread } => {
                let Started { address, lives } = ValueHosts::find_or_start(&engine, &proxy, || {
                    let ActorCodec(start) = actor_codec(&actor)?;
                    let mut place = Place::new(&engine, own_thread, None)?;
                    place.is_from_value = true;
                    Ok(start(&state, place)?)
                })?;
                (lives, Some(ValueActor { type_name: actor, address }))
            }
        };
        let gpus = context::current_gpus();
        if !gpus.is_empty() {
            let _ = lives.gpus.set(gpus);
        }
        lives.permit(&proxy);
        Ok(Self { lives, value_actor, in_wait: Mutex::default(), has_follow_up: false })
    }

    /// Internal: the type of the plain actor, and its `Lives` if the actor is from a factory.
    #[doc(hidden)]
    #[remote(num_returns = 1)]
    fn __describe(&self) -> (String, Option<Local<Lives>>) {
        let lives = if self.value_actor.is_none() { Some(self.lives.clone().into()) } else { None };
        (self.lives.type_name.to_owned(), lives)
    }

    /// Internal: passes an encoded message on.
    #[doc(hidden)]
    fn __deliver(&mut self, type_name: String, message: Opaque, reply: Reply<Answer>) {
        self.pass_on(&type_name, &message, None, reply);
    }

    /// Internal: as `__deliver`, but a failed start withdraws the message.
    #[doc(hidden)]
    fn __ask(&mut self, type_name: String, message: Opaque, reply: Reply<Answer>) {
        self.pass_on(&type_name, &message, Some(Claim::default()), reply);
    }

    /// Internal: keeps the proxy busy during a `ctx.wait`, so that a stop or a drain waits until the `ctx.wait` has ended.
    #[doc(hidden)]
    fn __follow_up(&mut self) {
        self.has_follow_up = false;
        self.finish_wait();
        self.lives.report_crash();
    }
}

impl ActixActor {
    fn pass_on(&mut self, message_type: &str, message: &Opaque, claim: Option<Claim>, reply: Reply<Answer>) {
        self.finish_wait();
        let handler = match &self.value_actor {
            Some(actor) => codec_of(&actor.type_name, message_type).map(|codec| (codec, &actor.address)),
            None => None,
        };
        let Some((codec, address)) = handler else {
            reply.fail(format!("`{}` has no handler for `{message_type}`", self.lives.type_name));
            return;
        };
        if context::is_cancelled() {
            reply.send(Err(Unanswered::Gone));
            return;
        }
        let (event_sender, events) = mpsc::channel();
        let delivery = Delivery::new(codec, claim, reply, event_sender);
        self.lives.on_passed(&delivery);
        (codec.deliver)(&**address, message, Handled(delivery.clone()));
        self.lives.report_crash();
        // During this wait, the other messages stay in the mailbox of the proxy, where they count against its bound and can be cancelled.
        while wait_for_handler(&self.lives, &events) == HandlerEvent::Waits {
            // The answer is sent only when this method returns, so a follow-up call waits for the `ctx.wait` instead.
            // The loop repeats only if the proxy refuses that call.
            if !self.has_follow_up {
                self.has_follow_up = submit_follow_up();
            }
            if self.has_follow_up {
                *self.in_wait.get_mut() = Some(events);
                break;
            }
        }
        if let Some(proxy) = self.lives.proxy() {
            delivery.delay_stop(proxy);
        }
        self.lives.report_crash();
    }

    fn finish_wait(&mut self) {
        if let Some(events) = self.in_wait.get_mut().take() {
            wait_for_handler(&self.lives, &events);
        }
    }
}

/// Submits a call of `__follow_up` to the current proxy. Returns whether the proxy has accepted it; after a stop, the proxy refuses it.
fn submit_follow_up() -> bool {
    let Some(proxy) = ActixActorHandle::current() else { return false };
    let call = context::with_essential_calls(|| proxy.__follow_up());
    drop(proxy);
    // The proxy is busy with the current call, so a result at this point is a refusal.
    let is_refused = call.has_come();
    !is_refused
}

/// Waits for the next event of a handler. The end of the life counts as `Ended`.
fn wait_for_handler(lives: &Lives, events: &Receiver<HandlerEvent>) -> HandlerEvent {
    crate::block_in_place(|| loop {
        // A kill or a restart does not wait for a `ctx.wait`.
        if lives.has_ended() || lives.proxy().is_none_or(|proxy| proxy.is_taken_down()) {
            lives.revoke();
            wait_until(None, || lives.is_life_over());
            return HandlerEvent::Ended;
        }
        match events.recv_timeout(CHECK_EVERY) {
            Ok(event) => return event,
            Err(RecvTimeoutError::Disconnected) => return HandlerEvent::Ended,
            Err(RecvTimeoutError::Timeout) => {}
        }
    })
}

fn wait_at_most(longest: Duration, is_done: impl FnMut() -> bool) {
    crate::block_in_place(|| wait_until(blocking::deadline_after(longest), is_done));
}

impl Drop for ActixActor {
    fn drop(&mut self) {
        let lives = &self.lives;
        let proxy = self.lives.proxy();
        if proxy.as_ref().is_some_and(|proxy| proxy.is_killed()) {
            lives.killed.close();
        }
        let is_from_factory = self.value_actor.is_none();
        if is_from_factory {
            lives.revoke();
            // The next actor with this name waits for this drop.
            if proxy.is_some_and(|proxy| proxy.options().name.is_some() && proxy.is_ending()) {
                lives.end();
                if !lives.may_be_blocked() {
                    wait_at_most(STOP_WAIT_MAX, || lives.has_ended());
                }
            }
            return;
        }
        let cell = proxy.map(AnyActor::into_cell);
        let Some(proxy) = cell.filter(|cell| cell.class() == std::any::TypeId::of::<Self>()) else {
            lives.end();
            return;
        };
        if proxy.ends_in_order() {
            lives.close();
            wait_at_most(ANSWERS_WAIT_MAX, || lives.has_ended());
        }
        if let Some(message) = lives.start_failure() {
            let node = proxy.engine().name.clone();
            let error = TaskErrorKind::Failed { task: ASK.to_owned(), node, message, causes: Vec::new() };
            proxy.refuse_until_restart(ASK, &KnownCause::PanicInStart.of(error));
        }
        // A proxy that is ending gives up after an early crash, since further attempts to start could delay the stop for ever.
        let gives_up = proxy.is_ending() && !proxy.ends_in_order() && lives.has_crashed_early();
        if gives_up {
            proxy.refuse_calls();
        }
        // The host is ended here, so that it answers its messages first. Otherwise the proxy's death would report that they may have run.
        let is_last_life = proxy.is_killed() || proxy.ends_in_order() || proxy.phase() == ActorPhase::Dead;
        if is_last_life {
            lives.end();
        } else {
            lives.revoke();
        }
        wait_at_most(STOP_WAIT_MAX, || lives.is_life_over());
        if gives_up {
            lives.fail_proxy();
        }
    }
}
