//! `ActorRef`: the reference to a plain Actix actor, in this process or another one.

use std::{
    fmt,
    future::{self, Future},
    hash::{Hash, Hasher},
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_actors::error::KnownCause;
use actinic_actors::{
    options::OverflowPolicy,
    runtime::{blocking, context},
    supervision::Exit,
    type_names::type_name,
};
use actix::{dev::SendError, prelude::*, WeakAddr};
use futures::future::{select, Either};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    delivery::Claim,
    host::Hosting,
    lives::Lives,
    proxy::{codec_of, ActixActor, ActixActorHandle, Answer, MessageCodec, Unanswered},
    AskError, Guarded, RemoteHandler,
};
use crate::{actor::Place as ActorPlace, ActorHandle, Handle, Local, ObjectRef, TaskError, TaskErrorKind, WeakHandle};

/// What happens to a message for an actor from a value, if the actor fails to start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnFailedStart {
    /// The message is withdrawn, and its answer is the failure.
    Withdraw,
    /// The message waits for a start that succeeds.
    Keep,
}

/// The mailbox and the host of an actor from a factory.
pub(super) struct Hosted<A: Actor> {
    /// Shared by all clones of a reference, since Actix gives each clone of an address an extra slot in a full mailbox.
    pub(super) address: Arc<Addr<A>>,
    pub(super) hosting: Arc<Hosting<A>>,
}

impl<A: Actor> Hosted<A> {
    fn guarded<M>(&self, message: M) -> Guarded<A, M> {
        Guarded {
            message,
            hosting: self.hosting.clone(),
            completion: None,
            claim: None,
            waiting: Some(self.hosting.waiting.clone()),
            trace: crate::task::trace::current(),
        }
    }

    /// Sends a message. If the actor fails to start before taking the message, the answer is that failure.
    fn ask<M>(&self, message: M) -> impl Future<Output = Result<M::Result, AskError>> + Send + 'static + use<M, A>
    where
        M: Message<Result: Send> + Send + 'static,
        A: Actor<Context = Context<A>> + Handler<Guarded<A, M>>,
    {
        let claim = Claim::default();
        let lives = self.hosting.lives.clone();
        let life = self.hosting.restarts();
        let sent = self.address.send(Guarded { claim: Some(claim.clone()), ..self.guarded(message) });
        async move {
            let mailbox_result = match select(pin!(sent), pin!(lives.wait_for_failed_start(life))).await {
                Either::Left((mailbox_result, _)) => mailbox_result,
                Either::Right((failure, sent)) => {
                    if let Some(reason) = failure {
                        let is_withdrawn = claim.take();
                        if is_withdrawn {
                            return Err(not_started::<A, M>(reason));
                        }
                    }
                    sent.await
                }
            };
            if let Ok(answer) = mailbox_result {
                return answer;
            }
            match lives.start_failure() {
                Some(reason) => Err(not_started::<A, M>(reason)),
                None => Err(gone::<A, M>()),
            }
        }
    }

    fn is_open(&self) -> bool {
        self.hosting.lives.is_open()
    }
}

/// A reference to a plain Actix actor, with the methods of an `Addr`. It can be an argument or a result of a call.
///
/// [`spawn_actor`](crate::spawn_actor) returns a reference to an actor *from a factory*, and
/// [`spawn_remote_actor`](crate::spawn_remote_actor) to an actor *from a value*. The [module](crate::message) compares the two kinds.
///
/// ```
/// use actinic::{remote_message, spawn_actor, AskError, Runtime};
/// use actix::prelude::*;
///
/// struct Sum(u32);
///
/// impl Actor for Sum {
///     type Context = Context<Self>;
/// }
///
/// impl Supervised for Sum {}
///
/// #[derive(Message)]
/// #[rtype(result = "u32")]
/// struct AddShare(u32);
///
/// #[remote_message]
/// impl Handler<AddShare> for Sum {
///     type Result = u32;
///
///     fn handle(&mut self, AddShare(parts): AddShare, _ctx: &mut Context<Self>) -> u32 {
///         self.0 += 100 / parts;
///         self.0
///     }
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::init()?;
///     let sum = spawn_actor(|| Sum(0))?;
///     sum.do_send(AddShare(4));
///     assert_eq!(sum.send(AddShare(4)).await?, 50);
///
///     assert!(matches!(sum.send(AddShare(0)).await, Err(AskError::Panicked { .. })));
///     assert_eq!(sum.send(AddShare(10)).await?, 10); // a new state
///     assert_eq!(sum.restarts(), 1);
///
///     sum.stop().await?;
///     assert!(matches!(sum.send(AddShare(1)).await, Err(AskError::Gone { .. })));
///     Ok(())
/// }
/// ```
pub struct ActorRef<A: Actor<Context = Context<A>>> {
    pub(super) proxy: ActixActorHandle,
    /// `None` for an actor from a value.
    pub(super) hosted: Option<Hosted<A>>,
}

/// Stops an actor from a factory after its accepted messages.
pub(super) fn close(lives: &Lives, proxy: &ActorHandle<ActixActor>) -> ObjectRef<Exit> {
    let exit = match proxy.place() {
        Ok(ActorPlace::Here(cell)) => proxy.exit_after_drop(cell),
        _ => proxy.watch(),
    };
    lives.close();
    exit
}

/// Awaits `answer`. A task that blocks on it lends its CPU to other tasks meanwhile, as it does while waiting for an object.
async fn lending_cpu<F: Future>(answer: F) -> F::Output {
    let mut answer = pin!(answer);
    let mut awaited = context::PendingAwait::default();
    let lending = future::poll_fn(|cx| {
        let polled = answer.as_mut().poll(cx);
        if polled.is_pending() && context::cpu() != context::Cpu::None {
            // No poll counts as the first, so this call starts the submitted tasks only when it lends the CPU.
            let is_first_poll = false;
            blocking::leave_to_others(&mut awaited, cx.waker(), is_first_poll);
        }
        polled
    });
    lending.await
}

fn not_started<A, M>(reason: String) -> AskError {
    AskError::NotStarted { actor: type_name::<A>(), message: type_name::<M>(), reason }
}

fn gone<A, M>() -> AskError {
    AskError::Gone { actor: type_name::<A>(), message: type_name::<M>() }
}

fn full<A, M>() -> AskError {
    AskError::Full { actor: type_name::<A>(), message: type_name::<M>() }
}

/// The error for a message that the proxy has not answered.
fn ask_error<A, M>(error: TaskError) -> AskError {
    let actor = type_name::<A>();
    let message = type_name::<M>();
    if let TaskErrorKind::ActorDied { reason, .. } | TaskErrorKind::Failed { message: reason, .. } = error.kind()
        && KnownCause::PanicInStart.explains(&error)
    {
        return not_started::<A, M>(reason.clone());
    }
    match error.kind() {
        TaskErrorKind::ActorDied { .. } => gone::<A, M>(),
        TaskErrorKind::PendingCallsLimitExceeded { .. } => AskError::Full { actor, message },
        TaskErrorKind::ActorUnavailable { reason, .. } => AskError::Lost { actor, message, reason: reason.clone() },
        _ => AskError::Task(error),
    }
}

fn result_of<A, M: Message<Result: 'static>>(
    codec: MessageCodec,
    answer: Result<Answer, TaskError>,
) -> Result<M::Result, AskError> {
    let actor = type_name::<A>();
    let message = type_name::<M>();
    let answer = answer.map_err(ask_error::<A, M>)?;
    let encoded = answer.map_err(|unanswered| match unanswered {
        Unanswered::Panicked { text, location } => AskError::Panicked { actor, message, text, location },
        Unanswered::Lost(reason) => AskError::Lost { actor, message, reason },
        Unanswered::Gone => gone::<A, M>(),
        Unanswered::NotStarted(reason) => not_started::<A, M>(reason),
    })?;
    let result = (codec.decode_result)(&encoded).map_err(AskError::Task)?;
    Ok(*result.downcast().expect("invariant: a codec is found by its type"))
}

impl<A: Actor<Context = Context<A>>> ActorRef<A> {
    /// Encodes a message for an actor from a value, and calls its proxy.
    fn deliver<M: 'static>(
        &self,
        message: &M,
        on_failed_start: OnFailedStart,
    ) -> Result<(MessageCodec, ObjectRef<Answer>), AskError> {
        let hint = "a message to an actor from `spawn_remote_actor` and its result need `Serialize` and `Deserialize`";
        let codec = codec_of(type_name::<A>(), type_name::<M>());
        let codec = codec.ok_or_else(|| AskError::Task(TaskErrorKind::codec(type_name::<M>(), hint.to_owned())))?;
        let message = (codec.encode)(message).map_err(AskError::Task)?;
        let answer = if on_failed_start == OnFailedStart::Withdraw {
            self.proxy.__ask(type_name::<M>(), message)
        } else {
            self.proxy.__deliver(type_name::<M>(), message)
        };
        Ok((codec, answer))
    }

    /// Sends a message now, and returns a future of its answer, which does not borrow the reference. If the mailbox is full, the
    /// message is sent when the future is polled and there is room. An actor from a value accepts the message at once.
    ///
    /// As in Actix, a message is skipped if its future is dropped before the actor handles it, for example because the client of a
    /// web service has disconnected. Use [`ActorRef::do_send`] for a message that must arrive.
    ///
    /// # Errors
    /// If the handler panicked, the actor has ended, or the actor panics in its start.
    pub fn send<M>(&self, message: M) -> impl Future<Output = Result<M::Result, AskError>> + Send + 'static + use<M, A>
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<M> + RemoteHandler<M>,
    {
        self.request(message, OnFailedStart::Withdraw)
    }

    /// As [`ActorRef::send`]. `on_failed_start` applies only to an actor from a value.
    fn request<M>(
        &self,
        message: M,
        on_failed_start: OnFailedStart,
    ) -> impl Future<Output = Result<M::Result, AskError>> + Send + 'static + use<M, A>
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<Guarded<A, M>>,
    {
        let sent = match &self.hosted {
            Some(hosted) if hosted.is_open() => Ok(Either::Left(hosted.ask(message))),
            Some(_) => Err(gone::<A, M>()),
            None => {
                // The call ignores the mailbox's bound, since a future that waited for room would hold the message just as long.
                let delivered = context::with_essential_calls(|| self.deliver(&message, on_failed_start));
                delivered.map(|(codec, answer)| Either::Right(Box::new((codec, answer.cancel_on_drop()))))
            }
        };
        async move {
            match sent {
                Ok(Either::Left(sent)) => lending_cpu(sent).await,
                Ok(Either::Right(mut delivered)) => {
                    let (codec, call) = &mut *delivered;
                    let answer = call.await;
                    result_of::<A, M>(*codec, answer)
                }
                Err(error) => Err(error),
            }
        }
    }

    /// Passes a message to the proxy. Returns the message if the proxy has refused it at once.
    fn offer<M: 'static>(&self, message: M) -> Result<(), (AskError, M)> {
        let answer = match self.deliver(&message, OnFailedStart::Keep) {
            Ok((_, answer)) => answer,
            Err(error) => return Err((error, message)),
        };
        if let Some(error) = answer.as_object().error()
            && error.is_safe_to_retry()
        {
            return Err((ask_error::<A, M>(error), message));
        }
        Ok(())
    }

    /// Sends a message without awaiting an answer. Fails if the mailbox is full, or if this process knows that the actor has ended.
    ///
    /// For an actor in another process, the mailbox counts as full if this process has more than `max_pending_calls` messages without an
    /// answer. So the limit applies to each sending process, and no accepted message is refused later, except with `DropOldest`.
    ///
    /// # Errors
    /// If the mailbox is full, or the actor has ended. The error contains the message, so that it can be sent again.
    pub fn try_send<M>(&self, message: M) -> Result<(), (AskError, M)>
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<M> + RemoteHandler<M>,
    {
        match &self.hosted {
            Some(hosted) if hosted.is_open() => {
                hosted.address.try_send(hosted.guarded(message)).map_err(|error| match error {
                    SendError::Full(refused) => (full::<A, M>(), refused.message),
                    SendError::Closed(refused) => (gone::<A, M>(), refused.message),
                })
            }
            Some(_) => Err((gone::<A, M>(), message)),
            None => match self.proxy.place() {
                Ok(ActorPlace::There(remote)) if remote.wire().overflow == OverflowPolicy::Fail => {
                    if self.handle().is_full() {
                        return Err((full::<A, M>(), message));
                    }
                    context::with_essential_calls(|| self.offer(message))
                }
                _ => self.offer(message),
            },
        }
    }

    /// Sends a message, even if the mailbox is full. If the actor has ended, the log records a dead letter.
    pub fn do_send<M>(&self, message: M)
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<M> + RemoteHandler<M>,
    {
        let error = match &self.hosted {
            Some(hosted) if hosted.is_open() && hosted.address.connected() => {
                hosted.address.do_send(hosted.guarded(message));
                return;
            }
            Some(_) => gone::<A, M>(),
            None => match context::with_essential_calls(|| self.offer(message)) {
                Ok(()) => return,
                Err((error, _)) => error,
            },
        };
        actinic_actors::report::warn(&format!("dead letter: {error}"));
    }

    /// The recipient of Actix for one type of message, as in `Subscribe(actor.recipient()?)`. If the message has no answer, its sender gets
    /// `MailboxError::Closed`.
    ///
    /// For an actor from a value, the recipients of a process share a buffer of 16 messages. So a later `send` can overtake their
    /// messages. While the actor's mailbox is full, ten messages per second leave the buffer.
    ///
    /// # Errors
    /// For an actor from a value: if no runtime is running.
    pub fn recipient<M>(&self) -> crate::Result<Recipient<M>>
    where
        M: Message<Result: Send> + Send + 'static,
        A: Handler<M> + RemoteHandler<M>,
    {
        match &self.hosted {
            Some(hosted) => Ok(Addr::clone(&hosted.address).recipient()),
            None => super::forwarder::start(self.handle(), |proxy, message| {
                let reference = Self { proxy: proxy.clone(), hosted: None };
                reference.request::<M>(message, OnFailedStart::Keep)
            }),
        }
    }

    /// Ends the actor in order: it refuses further messages, answers the accepted ones, and runs `stopping` and `stopped`.
    /// The result is ready after that. The messages of an `Addr` or a `Recipient` are refused once the running handler has returned.
    ///
    /// An actor from a value waits at most ten seconds for the futures that its handlers have returned. For a message from an `Addr` or a
    /// `Recipient`, any actor waits equally long for a `ResponseFuture` or `ResponseActFuture`, but not for other asynchronous responses.
    ///
    /// With `Running::Continue`, the actor can delay a stop by three seconds, but cannot delay a kill or a restart. If the actor is in
    /// `ctx.wait` when it is ended, `stopped` does not run. Neither a stop nor a drain waits for the response future of a
    /// `ctx.notify`, which may be an endless loop.
    pub fn stop(&self) -> ObjectRef<Exit> {
        match &self.hosted {
            Some(hosted) => close(&hosted.hosting.lives, &self.proxy),
            None => self.proxy.stop(),
        }
    }

    /// The handle of the class actor that stands for this plain actor, for `watch`, `link`, `kill`, `restart` and `id`.
    #[must_use]
    pub fn handle(&self) -> &ActorHandle<ActixActor> {
        &self.proxy
    }

    /// Whether the actor still accepts messages, as far as this process knows.
    #[must_use]
    pub fn connected(&self) -> bool {
        !self.handle().is_dead()
            && self.hosted.as_ref().is_none_or(|hosted| hosted.is_open() && hosted.address.connected())
    }

    /// A reference that does not keep the actor alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakActorRef<A> {
        let hosted = self.hosted.as_ref().map(|hosted| (hosted.address.downgrade(), Arc::downgrade(&hosted.hosting)));
        WeakActorRef { proxy: self.proxy.downgrade(), hosted }
    }

    /// The number of restarts of an actor from a factory. Zero for an actor from a value, whose count is in the [state API](crate::state).
    #[must_use]
    pub fn restarts(&self) -> u32 {
        self.hosted.as_ref().map_or(0, |hosted| hosted.hosting.restarts())
    }

    /// The Actix address of the actor, for functions that only `Addr` has. `None` for an actor from a value.
    ///
    /// If a handler panics on a message that was sent to this address, the caller gets `MailboxError::Closed`; the actor restarts as usual.
    #[must_use]
    pub fn address(&self) -> Option<&Addr<A>> {
        self.hosted.as_ref().map(|hosted| &*hosted.address)
    }
}

impl<A: Actor<Context = Context<A>>> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        let hosted = self
            .hosted
            .as_ref()
            .map(|hosted| Hosted { address: hosted.address.clone(), hosting: hosted.hosting.clone() });
        Self { proxy: self.proxy.clone(), hosted }
    }
}

impl<A: Actor<Context = Context<A>>> fmt::Debug for ActorRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorRef<{}>", type_name::<A>())
    }
}

impl<A: Actor<Context = Context<A>>> PartialEq for ActorRef<A> {
    fn eq(&self, other: &Self) -> bool {
        self.proxy == other.proxy
    }
}

impl<A: Actor<Context = Context<A>>> Eq for ActorRef<A> {}

impl<A: Actor<Context = Context<A>>> Hash for ActorRef<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.proxy.hash(state);
    }
}

/// The form in which a reference is serialized as part of a value.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
enum EncodedRef<A: Actor<Context = Context<A>>> {
    Here(Local<ActorRef<A>>),
    Anywhere(ActixActorHandle),
}

impl<A: Actor<Context = Context<A>>> Serialize for ActorRef<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = match self.hosted {
            Some(_) => EncodedRef::Here(Local::new(self.clone())),
            None => EncodedRef::Anywhere(self.proxy.clone()),
        };
        encoded.serialize(serializer)
    }
}

impl<'de, A: Actor<Context = Context<A>>> Deserialize<'de> for ActorRef<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = EncodedRef::deserialize(deserializer)?;
        match encoded {
            EncodedRef::Here(reference) => Ok(Self::clone(&reference)),
            EncodedRef::Anywhere(proxy) => Ok(Self { proxy, hosted: None }),
        }
    }
}

/// A reference to a plain Actix actor that does not keep it alive. [`ActorRef::downgrade`] returns it.
pub struct WeakActorRef<A: Actor<Context = Context<A>>> {
    proxy: WeakHandle<ActixActor>,
    hosted: Option<(WeakAddr<A>, Weak<Hosting<A>>)>,
}

impl<A: Actor<Context = Context<A>>> WeakActorRef<A> {
    /// A strong reference, if another strong reference exists and the actor has not ended.
    #[must_use]
    pub fn upgrade(&self) -> Option<ActorRef<A>> {
        let hosted = match &self.hosted {
            Some((address, hosting)) => {
                let address = address.upgrade()?;
                let hosting = hosting.upgrade()?;
                Some(Hosted { address: Arc::new(address), hosting })
            }
            None => None,
        };
        let proxy = self.proxy.upgrade()?;
        Some(ActorRef { proxy: Handle::from_raw(proxy), hosted })
    }
}

impl<A: Actor<Context = Context<A>>> Clone for WeakActorRef<A> {
    fn clone(&self) -> Self {
        Self { proxy: self.proxy.clone(), hosted: self.hosted.clone() }
    }
}

/// Adds `timeout` to the future of [`ActorRef::send`], as in Actix.
pub trait SendTimeout<R>: Future<Output = Result<R, AskError>> + Send + Sized {
    /// Fails with `TimedOut` after this time. A message that is still in the mailbox is then skipped. Needs a Tokio or Actix runtime.
    fn timeout(self, waited: Duration) -> impl Future<Output = Result<R, AskError>> + Send {
        async move {
            match tokio::time::timeout(waited, self).await {
                Ok(answer) => answer,
                Err(_) => Err(AskError::Task(TaskErrorKind::TimedOut { waited }.into())),
            }
        }
    }
}

impl<R, F: Future<Output = Result<R, AskError>> + Send> SendTimeout<R> for F {}
