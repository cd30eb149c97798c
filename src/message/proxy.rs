//! `ActixActor`: the class actor that stands for a plain Actix actor. So the plain one has a name, a supervisor, watches and links, is
//! listed like any other, and can be placed on any node.
//!
//! | the plain actor | its mailbox | its lives |
//! |---|---|---|
//! | from a factory | belongs to its [host](super::host); messages do not pass the proxy | each life of the proxy permits one |
//! | from a value | is that of the proxy, which passes on one message at a time | each life of the proxy starts a host for one |

use std::{
    any::{type_name, Any},
    collections::HashMap,
    marker::PhantomData,
    sync::{
        mpsc::{Receiver, RecvTimeoutError},
        Arc, LazyLock,
    },
    time::Duration,
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    panics,
    runtime::{blocking, context, shutdown::wait_until, task::TaskKind},
};
use actix::prelude::*;
use parking_lot::Mutex;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use super::{
    delivery::{Backlog, Backlogs, Delivery, Handled},
    host::{self, Hosting, Place},
    lives::Lives,
    own_mailbox::OwnMailboxes,
    Guarded,
};
use crate::{object_ref::opaque::Opaque, remote, runtime::services::Services, Handle, Local, Reply};

/// The longest wait for the hooks `stopping` and `stopped` of a plain actor, when its proxy ends.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The longest wait for the response futures of a plain actor, when its proxy ends in order.
const ANSWERS_WAIT_MAX: Duration = Duration::from_secs(10);

/// The interval at which a proxy that waits for a handler checks whether its own life has ended.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Why a message to an actor in another process has no answer.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Unanswered {
    Panicked { text: String, location: String },
    Lost(String),
    Gone,
}

/// The answer to a message to an actor in another process.
pub(super) type Answer = Result<Opaque, Unanswered>;

/// Where the plain actor comes from.
#[derive(Clone, Serialize, Deserialize)]
#[allow(unreachable_pub, missing_docs)]
pub enum Source {
    /// Its host runs in this process.
    Here(Local<Lives>),
    /// Each life begins with this state.
    Value { actor: String, state: Opaque, own_thread: bool },
}

/// The address and the host of a plain actor from a value.
type Started = (Box<dyn Any + Send + Sync>, Arc<Lives>);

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
    deliver: fn(&dyn Any, Handled),
}

pub(super) fn actor_codec(actor: &str) -> Result<ActorCodec, TaskError> {
    let mut entries = inventory::iter::<RegisteredMessage>.into_iter().filter(|entry| (entry.actor)() == actor);
    let unknown = || TaskErrorKind::codec(actor, "it has no handler with #[remote_message]".to_owned());
    entries.find_map(|entry| (entry.start)()).ok_or_else(unknown)
}

pub(super) fn codec_of(actor: &str, message: &str) -> Option<MessageCodec> {
    static CODECS: LazyLock<HashMap<&str, HashMap<&str, MessageCodec>>> = LazyLock::new(|| {
        let mut codecs = HashMap::<_, HashMap<_, _>>::new();
        for entry in inventory::iter::<RegisteredMessage> {
            codecs.entry((entry.actor)()).or_default().extend((entry.codec)().map(|codec| ((entry.message)(), codec)));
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
    /// Their functions.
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
            // A state that cannot be decoded fails the constructor, and not the first life.
            drop(state.decode::<A>()?);
            let state = state.clone();
            let factory = move || state.decode::<A>().expect("invariant: the state was decoded before");
            let (address, hosting) = host::start(place, Box::new(factory));
            let lives = hosting.lives.clone();
            Ok((Box::new((address, hosting)), lives))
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
            decode_result: |result| Ok(Box::new(result.decode::<M::Result>()?)),
            deliver: deliver::<A, M>,
        })
    }
}

fn deliver<A, M>(actor: &dyn Any, handled: Handled)
where
    A: Actor<Context = Context<A>> + Handler<Guarded<A, M>>,
    M: Message<Result: Send> + DeserializeOwned + Send + 'static,
{
    let (address, hosting): &(Addr<A>, Arc<Hosting<A>>) =
        actor.downcast_ref().expect("invariant: a codec is found by its type");
    let delivery = handled.delivery();
    let message = match delivery.message.decode::<M>() {
        Ok(message) => message,
        Err(error) => return delivery.take_reply().map_or((), |reply| reply.fail(error)),
    };
    let trace = crate::task::trace::current();
    address.do_send(Guarded { message, hosting: hosting.clone(), completion: Some(handled), trace });
}

/// The class of the actors that stand for plain Actix actors: see [`ActorRef::handle`](super::ActorRef::handle).
#[remote]
pub struct ActixActor {
    lives: Arc<Lives>,
    /// For a plain actor from a value: its type, and its address with its host.
    own: Option<(String, Box<dyn Any + Send + Sync>)>,
    /// The messages that were passed on, from the first that the plain actor may not have taken.
    passed: Backlog,
    /// Disconnects at the end of the `ctx.wait` that the latest handler has begun.
    in_wait: Mutex<Option<Receiver<()>>>,
    /// Whether a call of `__follow_up` is in the mailbox.
    has_follow_up: bool,
}

#[remote]
impl ActixActor {
    fn new(source: Source) -> crate::Result<Self> {
        let node = context::with_thread(|thread| thread.node.clone())?;
        let kind = context::current_task().map(|task| task.head().kind());
        let cell = if let Some(TaskKind::Creation(id)) = kind { node.actors.get(id) } else { None };
        let (lives, own) = match source {
            Source::Here(lives) => (lives.into_arc(), None),
            Source::Value { actor, state, own_thread } => {
                let start = actor_codec(&actor)?;
                let own_mailbox = cell.as_ref().map(|cell| OwnMailboxes::slot(&node, cell));
                let (address, lives) =
                    start.0(&state, Place { has_one_life: true, own_mailbox, ..Place::new(&node, own_thread, None)? })?;
                (lives, Some((actor, address)))
            }
        };
        let _ = Some(context::current_gpus()).filter(|gpus| !gpus.is_empty()).map(|gpus| lives.gpus.set(gpus));
        lives.permit(cell.as_ref());
        let passed = cell.map(|cell| Services::of(&node).backlogs.take(cell.id())).unwrap_or_default();
        for (delivery, (_, address)) in passed.iter().zip(own.iter().cycle()) {
            (delivery.codec.deliver)(&**address, Handled::of(delivery).0);
        }
        Ok(Self { lives, own, passed, in_wait: Mutex::default(), has_follow_up: false })
    }

    /// Internal: the type of the plain actor, and its link if it is from a factory.
    #[doc(hidden)]
    #[remote(num_returns = 1)]
    fn __describe(&self) -> (String, Option<Local<Lives>>) {
        (self.lives.type_name.to_owned(), self.own.is_none().then(|| self.lives.clone().into()))
    }

    /// Internal: passes an encoded message on.
    #[doc(hidden)]
    fn __deliver(&mut self, type_name: String, message: Opaque, reply: Reply<Answer>) {
        self.finish_wait();
        let Some((codec, address)) =
            self.own.as_ref().and_then(|(actor, address)| Some((codec_of(actor, &type_name)?, address)))
        else {
            return reply.fail(format!("`{}` has no handler for `{type_name}`", self.lives.type_name));
        };
        if context::is_cancelled() {
            return reply.send(Err(Unanswered::Gone));
        }
        let delivery = Delivery::new(codec, message, reply);
        let (handled, is_handled) = Handled::of(&delivery);
        self.passed.push_back(delivery);
        (codec.deliver)(&**address, handled);
        // The other messages stay in the mailbox of the proxy, which a crash of the plain actor does not affect.
        while wait_for_handler(&self.lives, &is_handled) {
            // The answer leaves only when this method returns.
            self.has_follow_up = self.has_follow_up || submit_follow_up();
            if self.has_follow_up {
                *self.in_wait.get_mut() = Some(is_handled);
                break;
            }
        }
        while self.passed.front().is_some_and(|delivery| delivery.is_taken()) {
            self.passed.pop_front();
        }
        if let Some((delivery, proxy)) = self.passed.back().and_then(|last| Some((last, self.lives.proxy()?))) {
            delivery.delay_stop(proxy);
        }
        self.lives.report_crash();
    }

    /// Internal: keeps the proxy busy during a `ctx.wait`, so that a stop or a drain waits for it.
    #[doc(hidden)]
    fn __follow_up(&mut self) {
        self.has_follow_up = false;
        self.finish_wait();
        self.lives.report_crash();
    }
}

impl ActixActor {
    fn finish_wait(&mut self) {
        if let Some(is_handled) = self.in_wait.get_mut().take() {
            wait_for_handler(&self.lives, &is_handled);
        }
    }
}

/// Returns whether the current proxy has accepted the call. It does not after a stop.
fn submit_follow_up() -> bool {
    let call = ActixActorHandle::current().map(|proxy| context::with_essential_calls(|| proxy.__follow_up()));
    call.is_some_and(|call| !call.has_come())
}

/// Returns `true` when the handler has begun a `ctx.wait`, and `false` when both have ended.
fn wait_for_handler(lives: &Lives, is_handled: &Receiver<()>) -> bool {
    crate::block_in_place(|| loop {
        match is_handled.recv_timeout(CHECK_EVERY) {
            // A kill or a restart does not wait for a `ctx.wait`.
            Err(RecvTimeoutError::Timeout) if lives.proxy().is_none_or(|proxy| proxy.is_taken_down()) => lives.end(),
            Err(RecvTimeoutError::Timeout) => {}
            received => return received.is_ok(),
        }
    })
}

impl Drop for ActixActor {
    fn drop(&mut self) {
        let (lives, proxy) = (&self.lives, self.lives.proxy());
        let wait =
            |longest| crate::block_in_place(|| wait_until(blocking::deadline_after(longest), || lives.has_ended()));
        if proxy.as_ref().is_some_and(|proxy| proxy.is_killed()) {
            lives.killed.close();
        }
        if self.own.is_none() {
            lives.revoke();
            // The next actor with this name waits for this drop.
            if proxy.is_some_and(|proxy| proxy.options().name.is_some() && proxy.is_ending()) {
                lives.end();
                wait(STOP_WAIT_MAX);
            }
            return;
        }
        if proxy.as_ref().is_some_and(|proxy| proxy.ends_in_order()) {
            lives.close();
            wait(ANSWERS_WAIT_MAX);
        }
        lives.end();
        wait(STOP_WAIT_MAX);
        self.passed.retain(|delivery| !delivery.is_taken());
        let is_stopped = proxy.as_ref().is_some_and(|proxy| proxy.is_ending() && !proxy.ends_in_order());
        // Further attempts could delay the stop for ever.
        if is_stopped && lives.has_failed_to_start() {
            proxy.iter().for_each(|proxy| proxy.refuse_calls());
            lives.fail_proxy();
            // Before the report of the death, which would say that they may have run.
            let replies = self.passed.drain(..).filter_map(|delivery| delivery.take_reply());
            replies.for_each(|reply| reply.send(Err(Unanswered::Gone)));
        }
        if let Some((node, proxy)) = lives.node.upgrade().zip(proxy).filter(|_| !self.passed.is_empty()) {
            Backlogs::keep(&node, &*proxy, std::mem::take(&mut self.passed));
        }
    }
}
