//! Message-style actors: plain Actix actors with their own messages, restarted after a panic.
//!
//! An [`ActorRef`] sends each message in an envelope ([`Guarded`]), which catches panics of the handler. The caller gets the text
//! of the panic. The actor continues with a new state from its factory; its mailbox and the waiting messages remain.
//!
//! Handlers run on an arbiter, which several message-style actors share, as in Actix. A handler that blocks its thread delays the
//! others on this arbiter. [`SpawnOptions::own_thread`] gives an actor its own arbiter.

mod host;

use std::{
    any::Any,
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use actinic_actors::{
    error::TaskErrorKind,
    panics,
    runtime::context,
    supervision::{ActorSpec, RestartLimit},
};
use actix::{
    dev::{MessageResponse, OneshotSender, SendError, ToEnvelope},
    prelude::*,
};
use serde::{de::DeserializeOwned, Serialize};
use tokio::sync::oneshot;

use self::host::{Hosting, Place};
use crate::{
    error::{Result, TaskError},
    runtime::running,
};

/// A message that can be encoded. Implemented for every type with the required traits.
///
/// Message-style actors and the senders of their messages are in one process. For a message that cannot be encoded, such as one with
/// a `Recipient`, use the Actix address of the actor ([`ActorRef::address`]).
pub trait RemoteMessage: Message + Serialize + DeserializeOwned + Send + 'static
where
    Self::Result: Send,
{
}

impl<M: Message + Serialize + DeserializeOwned + Send + 'static> RemoteMessage for M where M::Result: Send {}

/// An actor and a message from `#[remote_message]`, collected at link time.
pub struct RegisteredMessage {
    /// The type of the actor.
    pub actor: fn() -> &'static str,
    /// The type of the message.
    pub message: fn() -> &'static str,
}

inventory::collect!(RegisteredMessage);

/// Why a message has no answer.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The handler or its future panicked. The actor restarts. The message may have had effects.
    #[error("`{actor}` panicked at {location} while it handled `{message}`: {text}")]
    Panicked {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
        /// The message of the panic.
        text: String,
        /// File, line and column of the panic.
        location: String,
    },
    /// The handler started but did not answer: the actor crashed or ended before, or dropped the answer.
    #[error("`{actor}` gave no answer to `{message}`, which may have run in part: {reason}")]
    Lost {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
        /// The reason, as far as it is known.
        reason: String,
    },
    /// The actor has ended. The message did not run.
    #[error("`{actor}` has ended; `{message}` did not run")]
    Gone {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
    },
    /// The mailbox is full. The message did not run, and can safely be sent again.
    #[error("the mailbox of `{actor}` is full; `{message}` did not run and is safe to send again")]
    Full {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
    },
}

actinic_actors::debug_as_sentence!(AskError);

impl AskError {
    /// Whether the message certainly had no effect, so it can safely be sent again.
    #[must_use]
    pub fn is_safe_to_retry(&self) -> bool {
        matches!(self, Self::Gone { .. } | Self::Full { .. })
    }
}

/// The envelope of a message to an actor of type `A`.
pub struct Guarded<A, M> {
    message: M,
    hosting: Arc<Hosting<A>>,
}

impl<A: 'static, M: Message> Message for Guarded<A, M> {
    type Result = std::result::Result<M::Result, AskError>;
}

impl<A, M> Guarded<A, M>
where
    A: Actor<Context = Context<A>> + Supervised + Handler<M>,
    M: Message + 'static,
    M::Result: Send,
    <A as Handler<M>>::Result: 'static,
{
    /// Handles the message and catches a panic. Called by the code that `#[remote_message]` generates.
    pub fn handle(self, actor: &mut A, ctx: &mut Context<A>) -> GuardedReply<A, M> {
        let Self { message, hosting } = self;
        let life = hosting.on_message();
        let handled = panics::catch(|| {
            let mut response = Some(run_handler(actor, message, ctx)?);
            // Futures are polled by this module, so that their panics are caught with their text.
            let any: &mut dyn Any = &mut response;
            if let Some(future) = any.downcast_mut::<Option<ResponseFuture<M::Result>>>() {
                return future.take().map(Reply::Future);
            }
            if let Some(future) = any.downcast_mut::<Option<ResponseActFuture<A, M::Result>>>() {
                return future.take().map(Reply::ActFuture);
            }
            let (answer, answered) = oneshot::channel();
            response?.handle(ctx, Some(answer));
            Some(Reply::Later(answered))
        });
        let reply = match handled {
            Ok(Some(reply)) => reply,
            Ok(None) => Reply::Later(oneshot::channel().1),
            Err(panic) => Reply::Panicked(panic),
        };
        GuardedReply { reply, hosting, life }
    }
}

/// Runs the handler of a message. `None` if its answer is lost.
#[cfg(not(feature = "chaos"))]
fn run_handler<A: Handler<M>, M: Message>(actor: &mut A, message: M, ctx: &mut A::Context) -> Option<A::Result> {
    Some(actor.handle(message, ctx))
}

/// Runs the handler of a message with its injected faults. `None` if its answer is lost.
#[cfg(feature = "chaos")]
fn run_handler<A: Handler<M>, M: Message>(actor: &mut A, message: M, ctx: &mut A::Context) -> Option<A::Result> {
    use crate::chaos::{inject::CallFaults, Fault};
    let faults = CallFaults::of(std::any::type_name::<M>(), true);
    faults.before();
    if faults.contains(Fault::DropMessage) {
        return None;
    }
    let response = actor.handle(message, ctx);
    faults.after();
    if faults.contains(Fault::DropAnswer) {
        // A response future runs, too.
        response.handle(ctx, None);
        return None;
    }
    Some(response)
}

enum Reply<A: Actor, M: Message> {
    Future(ResponseFuture<M::Result>),
    ActFuture(ResponseActFuture<A, M::Result>),
    Later(oneshot::Receiver<M::Result>),
    Panicked(panics::Panic),
}

/// The answer to a [`Guarded`] message.
pub struct GuardedReply<A: Actor, M: Message> {
    reply: Reply<A, M>,
    hosting: Arc<Hosting<A>>,
    life: u32,
}

type AnswerSender<M> = OneshotSender<std::result::Result<<M as Message>::Result, AskError>>;

/// Sends the answer to one message. If it is dropped, the caller learns that the message may have run.
struct Answer<A, M: Message> {
    sender: Option<AnswerSender<M>>,
    hosting: Arc<Hosting<A>>,
    life: u32,
}

impl<A, M: Message> Answer<A, M> {
    fn give(mut self, answer: M::Result) {
        self.hosting.on_answered(self.life);
        if let Some(sender) = self.sender.take() {
            let _ = sender.send(Ok(answer));
        }
    }

    /// Reports a panic to the caller, and ends the life of the actor that handled the message.
    fn panicked(mut self, panic: panics::Panic) {
        if let Some(sender) = self.sender.take() {
            let (actor, message) = (std::any::type_name::<A>(), std::any::type_name::<M>());
            let (text, location) = (panic.message.clone(), panic.location.clone());
            let _ = sender.send(Err(AskError::Panicked { actor, message, text, location }));
        }
        self.hosting.crash(self.life, panic);
    }
}

impl<A, M: Message> Drop for Answer<A, M> {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take() {
            let (actor, message) = (std::any::type_name::<A>(), std::any::type_name::<M>());
            let crash = self.hosting.crash_of(self.life);
            let reason = crash.unwrap_or_else(|| "the answer was dropped".to_owned());
            let _ = sender.send(Err(AskError::Lost { actor, message, reason }));
        }
    }
}

impl<A, M> MessageResponse<A, Guarded<A, M>> for GuardedReply<A, M>
where
    A: Actor<Context = Context<A>>,
    M: Message + 'static,
    M::Result: Send,
{
    fn handle(self, ctx: &mut Context<A>, sender: Option<AnswerSender<M>>) {
        let Self { reply, hosting, life } = self;
        let thread = hosting.keep_thread();
        let answer = Answer::<A, M> { sender, hosting, life };
        match reply {
            Reply::Panicked(panic) => {
                answer.panicked(panic);
                // Unwinds to the host, so no other code of the actor runs on this state.
                std::panic::resume_unwind(Box::new("the actor has crashed"));
            }
            Reply::ActFuture(future) => {
                ctx.spawn(Answering { future, answer: Some(answer) });
            }
            // The other replies need no state. They are not part of the actor's context, so they complete even if the actor stops
            // before.
            Reply::Future(mut future) => {
                actix::spawn(async move {
                    let polled = |cx: &mut TaskContext<'_>| match panics::catch(|| future.as_mut().poll(cx)) {
                        Ok(polled) => polled.map(Ok),
                        Err(panic) => Poll::Ready(Err(panic)),
                    };
                    match std::future::poll_fn(polled).await {
                        Ok(value) => answer.give(value),
                        Err(panic) => answer.panicked(panic),
                    }
                    drop(thread);
                });
            }
            Reply::Later(mut answered) => match answered.try_recv() {
                Ok(value) => answer.give(value),
                Err(oneshot::error::TryRecvError::Closed) => drop(answer),
                Err(oneshot::error::TryRecvError::Empty) => {
                    actix::spawn(async move {
                        if let Ok(value) = answered.await {
                            answer.give(value);
                        }
                        drop(thread);
                    });
                }
            },
        }
    }
}

/// A response that needs the actor's state, within the actor's context.
struct Answering<A: Actor, M: Message> {
    future: ResponseActFuture<A, M::Result>,
    answer: Option<Answer<A, M>>,
}

impl<A, M> ActorFuture<A> for Answering<A, M>
where
    A: Actor<Context = Context<A>>,
    M: Message,
{
    type Output = ();

    fn poll(self: Pin<&mut Self>, state: &mut A, ctx: &mut Context<A>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = self.get_mut();
        let polled = panics::catch(|| this.future.as_mut().poll(state, ctx, cx));
        match (polled, this.answer.take()) {
            (Ok(Poll::Pending), answer) => {
                this.answer = answer;
                return Poll::Pending;
            }
            (Ok(Poll::Ready(value)), Some(answer)) => answer.give(value),
            (Err(panic), Some(answer)) => {
                answer.panicked(panic);
                std::panic::resume_unwind(Box::new("the actor has crashed"));
            }
            (_, None) => {}
        }
        Poll::Ready(())
    }
}

/// The default capacity of a mailbox in Actix.
const MAILBOX_DEFAULT: usize = 16;

/// The options of a message-style actor.
#[derive(Clone, Copy, Debug, Default)]
pub struct SpawnOptions {
    own_thread: bool,
    mailbox: Option<usize>,
    max_restarts: Option<u32>,
}

impl SpawnOptions {
    /// The default options: a shared arbiter, the default mailbox of Actix (16 messages), and no limit of restarts.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives the actor its own thread, so its handlers may block. The thread ends with the actor, and so do other Actix actors that
    /// it has started there.
    #[must_use]
    pub fn own_thread(mut self) -> Self {
        self.own_thread = true;
        self
    }

    /// The maximum number of restarts after panics. Then the actor ends: its state and timers are dropped, and messages return
    /// [`AskError::Gone`].
    #[must_use]
    pub fn max_restarts(mut self, times: u32) -> Self {
        self.max_restarts = Some(times);
        self
    }

    /// The capacity of the mailbox for `try_send` and `send`.
    #[must_use]
    pub fn mailbox(mut self, messages: usize) -> Self {
        self.mailbox = Some(messages.max(1));
        self
    }
}

/// A reference to a plain Actix actor, with the methods of Actix.
pub struct ActorRef<A: Actor<Context = Context<A>>> {
    address: Addr<A>,
    hosting: Arc<Hosting<A>>,
}

impl<A: Actor<Context = Context<A>>> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        Self { address: self.address.clone(), hosting: self.hosting.clone() }
    }
}

impl<A: Actor<Context = Context<A>>> fmt::Debug for ActorRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorRef<{}>", std::any::type_name::<A>())
    }
}

impl<A: Actor<Context = Context<A>> + Supervised> ActorRef<A> {
    /// Sends a message now, and returns a future of its answer, which does not borrow the reference. If the mailbox is full, the
    /// message is sent when the future is polled and there is room.
    ///
    /// As in Actix, a message is skipped if its future is dropped before the actor handles it, for example because the client of a
    /// web service has disconnected. Use [`ActorRef::do_send`] for a message that must arrive.
    ///
    /// # Errors
    /// If the handler panicked, or the actor has ended.
    pub fn send<M>(&self, message: M) -> impl Future<Output = std::result::Result<M::Result, AskError>> + Send + 'static
    where
        M: RemoteMessage,
        M::Result: Send,
        A: Handler<M> + Handler<Guarded<A, M>>,
        Context<A>: ToEnvelope<A, Guarded<A, M>>,
    {
        let sent = self.address.send(Guarded { message, hosting: self.hosting.clone() });
        let (actor, message) = (std::any::type_name::<A>(), std::any::type_name::<M>());
        async move { sent.await.unwrap_or(Err(AskError::Gone { actor, message })) }
    }

    /// Sends a message without awaiting an answer. Fails if the mailbox is full or the actor has ended.
    ///
    /// # Errors
    /// Contains the message, so that it can be sent again.
    pub fn try_send<M>(&self, message: M) -> std::result::Result<(), (AskError, M)>
    where
        M: RemoteMessage,
        M::Result: Send,
        A: Handler<M> + Handler<Guarded<A, M>>,
        Context<A>: ToEnvelope<A, Guarded<A, M>>,
    {
        let (actor, name) = (std::any::type_name::<A>(), std::any::type_name::<M>());
        self.address.try_send(Guarded { message, hosting: self.hosting.clone() }).map_err(|error| match error {
            SendError::Full(back) => (AskError::Full { actor, message: name }, back.message),
            SendError::Closed(back) => (AskError::Gone { actor, message: name }, back.message),
        })
    }

    /// Sends a message, even if the mailbox is full. If the actor has ended, the log records a dead letter.
    pub fn do_send<M>(&self, message: M)
    where
        M: RemoteMessage,
        M::Result: Send,
        A: Handler<M> + Handler<Guarded<A, M>>,
        Context<A>: ToEnvelope<A, Guarded<A, M>>,
    {
        if !self.address.connected() {
            tracing::warn!(
                actor = std::any::type_name::<A>(),
                message = std::any::type_name::<M>(),
                "dead letter: the actor has ended"
            );
            return;
        }
        self.address.do_send(Guarded { message, hosting: self.hosting.clone() });
    }

    /// The number of restarts after panics.
    #[must_use]
    pub fn restarts(&self) -> u32 {
        self.hosting.restarts()
    }

    /// The address of the actor in Actix, for functions that exist only there. If a handler panics on a message that was sent to
    /// this address, the caller gets `MailboxError::Closed`; the actor restarts as usual.
    #[must_use]
    pub fn address(&self) -> &Addr<A> {
        &self.address
    }
}

/// Starts a plain Actix actor. `factory` creates its state, now and after each panic.
///
/// Any panic of the actor is a crash: in a handler, a response future, a timer, a stream or `started`. The state and everything in
/// the actor's context are dropped. After a back-off of at most 30 s, `restarting` and `started` are called on a new state. There
/// is no limit of restarts unless [`max_restarts`](SpawnOptions::max_restarts) is set. An actor that stops its context has ended,
/// and does not restart.
///
/// # Errors
/// `NoRuntime` if no runtime is running, or if a thread cannot be started.
pub fn spawn_actor<A>(factory: impl Fn() -> A + Send + Sync + 'static) -> Result<ActorRef<A>>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    spawn_actor_with(SpawnOptions::new(), factory)
}

/// As [`spawn_actor`], with options.
///
/// # Errors
/// `NoRuntime` if no runtime is running.
pub fn spawn_actor_with<A>(
    options: SpawnOptions,
    factory: impl Fn() -> A + Send + Sync + 'static,
) -> Result<ActorRef<A>>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    let running = context::with_thread(|thread| running(&thread.node))?;
    let running =
        running.ok_or_else(|| TaskError::from(TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() }))?;
    let limit = options.max_restarts.map_or(RestartLimit::UNLIMITED, RestartLimit::in_all);
    let place = Place {
        arbiter: running.message_arbiter(options.own_thread)?,
        own: options.own_thread,
        mailbox: options.mailbox.unwrap_or(MAILBOX_DEFAULT),
        spec: ActorSpec { limit, ..ActorSpec::default() },
    };
    let (address, hosting) = host::start(place, Box::new(factory));
    Ok(ActorRef { address, hosting })
}
