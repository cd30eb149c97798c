//! Plain Actix actors under a runtime: they keep their own messages, and gain restarts, names and an orderly end.
//!
//! Change the line that starts an actor. The actor keeps its code and its `Addr`.
//!
//! ```
//! use std::time::Duration;
//!
//! use actix::prelude::*;
//!
//! struct Sum(u32);
//!
//! impl Actor for Sum {
//!     type Context = Context<Self>;
//! }
//!
//! #[derive(Message)]
//! #[rtype(result = "u32")]
//! struct AddShare(u32);
//!
//! impl Handler<AddShare> for Sum {
//!     type Result = u32;
//!
//!     fn handle(&mut self, AddShare(parts): AddShare, _ctx: &mut Context<Self>) -> u32 {
//!         self.0 += 100 / parts;
//!         self.0
//!     }
//! }
//!
//! #[actix::main]
//! async fn main() -> actinic::Result<()> {
//!     let rt = actinic::Runtime::init()?;
//!     let sum = actinic::restartable(|_ctx| Sum(0)); // in place of `Sum(0).start()`
//!     assert_eq!(sum.send(AddShare(4)).await, Ok(25));
//!     assert_eq!(sum.send(AddShare(0)).await, Err(MailboxError::Closed)); // a panic
//!     assert_eq!(sum.send(AddShare(2)).await, Ok(50)); // a new state, at the same address
//!
//!     assert!(rt.drain_async(Duration::from_secs(30)).await); // the actor handles its messages, and ends
//!     assert!(!sum.connected());
//!     Ok(())
//! }
//! ```
//!
//! | you have | use | after a panic |
//! |---|---|---|
//! | an actor that a closure can create again | [`restartable`] | it restarts with a new state |
//! | a session that owns a socket | [`start`], [`create`] | it ends |
//! | an actor of `actix::Supervisor` | [`supervise`] | it restarts with a new state |
//! | a `SystemService` | [`system_service`] | it restarts with a new state |
//! | a `SyncArbiter` | [`catch_panic`] in its handlers | its thread continues with a new state |
//! | an actor that only Actix can start, as for a WebSocket | [`stop_at_drain()`] in `started` | as in Actix |
//! | no Actix system, or an actor for another node | [`spawn_actor`], [`spawn_remote_actor`] | it restarts with a new state |
//!
//! [`SpawnOptions`] sets a name, a limit of restarts or a supervisor. The first five rows are the functions of [`actinic_supervise`], which
//! explains their rules. They keep the actor on a thread of your program, with an ordinary `Addr`.
//!
//! # Actors on the threads of the runtime
//!
//! The rest of this page is about [`spawn_actor`] and [`spawn_remote_actor`]. Both return an [`ActorRef`], and need
//! [`#[remote_message]`](macro@crate::remote_message) on each handler.
//!
//! | | `spawn_actor`, *from a factory* | `spawn_remote_actor`, *from a value* |
//! |---|---|---|
//! | lives in | this process | any worker of the cluster, or this process if it is embedded |
//! | its reference and name are valid in | this process | all processes |
//! | state, messages and results need | `Send` for messages and results | `Serialize` and `Deserialize` |
//! | a message costs | as in Actix | a call of a class actor, and a switch to the arbiter's thread and back |
//! | after `stop`, its messages to itself | are refused | run until the accepted messages have been handled |
//! | `Supervised::restarting` | runs | runs on a copy of the first state, except after the loss of its process |
//! | `ctx.notify` runs | usually after the waiting messages | before the waiting messages |
//! | without a reference | it lives while it has a timer or a stream, as in Actix | it ends |
//!
//! If a handler panics, the sender gets the text of the panic. The actor continues with a new state; its mailbox and the waiting messages
//! remain.
//!
//! If the factory, `restarting` or `started` panics, each waiting `send` fails with `AskError::NotStarted`, which describes the panic.
//! Further sends fail likewise until the next attempt. Messages from `do_send`, `try_send` and recipients wait for a start that succeeds.
//!
//! Several of these actors share an arbiter, as in Actix. A handler that blocks its thread delays the others on this arbiter.
//! [`SpawnOptions::own_thread`] gives an actor its own arbiter.
//!
//! ## Differences from Actix
//!
//! - These actors have their own Actix system, with its own registry. `System::current().stop()` ends all such actors of the process, and
//!   nothing else.
//! - In the handler of a message from the mailbox, `ctx.handle()` names the future that reads this mailbox. Unlike in Actix, cancelling
//!   that future can end the actor.
//! - Actix runs a chain of `ctx.notify` without a pause, so no kill, restart or stop interrupts it. For a loop, use
//!   `ctx.address().do_send`.
//! - A `ResponseFuture` outlasts a restart. A kill drops the future, unless its message came from an `Addr` or a `Recipient`.
//! - A panic in an `AtomicResponse` restarts the actor, and reaches the caller as `Lost`.
//! - After a panic, `stopping` and `stopped` do not run for these actors, unlike for those of [`restartable`].

mod backlog;
mod caller_thread;
mod delivery;
#[cfg_attr(not(feature = "chaos"), path = "message/no_faults.rs")]
mod faults;
pub(crate) mod forwarder;
mod host;
mod keeper;
pub(crate) mod lives;
mod local_actors;
pub(crate) mod open_responses;
mod paused_clock;
mod pauses;
pub(crate) mod proxy;
pub(crate) mod reference;
mod spawn;
mod start;
mod stop_at_drain;
pub(crate) mod system;

use std::{
    any::Any,
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use actinic_actors::{panics, protocol::TraceContext, type_names::type_name};
use actix::{
    dev::{MessageResponse, OneshotSender},
    prelude::*,
};
use futures::future::{select, Either};
use tokio::sync::oneshot;

#[doc(hidden)]
pub use self::proxy::RegisteredMessage;
use self::{
    delivery::{Claim, Delivery, Handled},
    host::Hosting,
};
pub use self::{
    proxy::{ActixActor, ActixActorHandle},
    reference::{ActorRef, SendTimeout, WeakActorRef},
    spawn::{spawn_actor, spawn_actor_with, spawn_remote_actor, SpawnOptions},
    start::{create, restartable, start, supervise, supervise_with, system_service, InArbiter},
    stop_at_drain::stop_at_drain,
};
pub use actinic_supervise::{catch_panic, Caught};

pub use crate::error::families::AskError;
use crate::task::trace::within;

/// A message that can be sent to another process. Each Actix message with `Send`, `Serialize` and `Deserialize` has this trait.
pub trait RemoteMessage:
    Message<Result: Send> + serde::Serialize + serde::de::DeserializeOwned + Send + 'static
{
}

impl<M: Message<Result: Send> + serde::Serialize + serde::de::DeserializeOwned + Send + 'static> RemoteMessage for M {}

/// An actor with `#[remote_message]` on its handler of `M`.
#[diagnostic::on_unimplemented(
    message = "`impl Handler<{M}> for {Self}` lacks the attribute `#[remote_message]`",
    note = "add it, or start the actor with `actinic::supervise`, which needs no attribute"
)]
pub trait RemoteHandler<M: Message>: Handler<Guarded<Self, M>> {}

#[diagnostic::do_not_recommend]
impl<A: Handler<Guarded<A, M>>, M: Message> RemoteHandler<M> for A {}

/// The envelope in which an [`ActorRef`] sends a message, to catch a panic of its handler. Only generated code uses it.
pub struct Guarded<A, M> {
    message: M,
    hosting: Arc<Hosting<A>>,
    /// Set if the proxy waits for the handler. The proxy is the class actor that stands for the plain actor.
    completion: Option<Handled>,
    /// Set if a failed start can withdraw the message.
    claim: Option<Claim>,
    trace: Option<Box<TraceContext>>,
    /// A clone of `Hosting::waiting`, which counts this message as waiting. `None` for a message from the proxy.
    waiting: Option<Arc<()>>,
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
        let Self { message, hosting, mut completion, claim, trace, waiting } = self;
        drop(waiting);
        // If the claim is already taken, a failed start has withdrawn the message.
        let is_withdrawn = match claim {
            Some(claim) => !claim.take(),
            None => false,
        };
        if let Some(completion) = &completion {
            completion.on_taken();
        }
        let life = hosting.restarts();
        // A withdrawn message gets its answer from the failed start.
        if is_withdrawn {
            completion = None;
        }
        let handled = panics::catch(|| {
            if is_withdrawn {
                return None;
            }
            let response = within(trace.as_deref(), || faults::run_handler(actor, message, ctx))?;
            // This module polls the futures itself, to catch their panics with the text. The `Option` lets a downcast move the future out.
            // The slot is full at each `take` and at the `?` below.
            let mut slot = Some(response);
            let any: &mut dyn Any = &mut slot;
            if let Some(future) = any.downcast_mut::<Option<ResponseFuture<M::Result>>>() {
                return future.take().map(Reply::Future);
            }
            if let Some(future) = any.downcast_mut::<Option<ResponseActFuture<A, M::Result>>>() {
                return future.take().map(Reply::ActFuture);
            }
            let response = slot?;
            let (answer, answered) = oneshot::channel();
            response.handle(ctx, Some(answer));
            Some(Reply::Later(answered))
        });
        let reply = match handled {
            Ok(Some(reply)) => reply.in_trace(trace),
            Ok(None) => {
                // The message was withdrawn, or an injected fault has lost the answer. A closed channel stands for the missing answer.
                let (_, never_answered) = oneshot::channel();
                Reply::Later(never_answered)
            }
            Err(panic) => Reply::Panicked(panic),
        };
        GuardedReply { reply, hosting, life, completion }
    }
}

enum Reply<A: Actor, M: Message> {
    Future(ResponseFuture<M::Result>),
    ActFuture(ResponseActFuture<A, M::Result>),
    Later(oneshot::Receiver<M::Result>),
    Panicked(panics::Panic),
}

impl<A: Actor, M: Message> Reply<A, M> {
    fn in_trace(self, trace: Option<Box<TraceContext>>) -> Self {
        let Some(trace) = trace else { return self };
        match self {
            Self::Future(future) => Self::Future(Box::pin(InTrace(future, trace))),
            Self::ActFuture(future) => Self::ActFuture(Box::pin(InTrace(future, trace))),
            other => other,
        }
    }
}

/// The future of a handler. Each poll runs in the trace span of the message's sender.
struct InTrace<F>(F, Box<TraceContext>);

impl<R> std::future::Future for InTrace<ResponseFuture<R>> {
    type Output = R;

    fn poll(self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<R> {
        let Self(future, trace) = self.get_mut();
        within(Some(trace), || future.as_mut().poll(task))
    }
}

impl<A: Actor, R> ActorFuture<A> for InTrace<ResponseActFuture<A, R>> {
    type Output = R;

    fn poll(self: Pin<&mut Self>, actor: &mut A, ctx: &mut A::Context, task: &mut TaskContext<'_>) -> Poll<R> {
        let Self(future, trace) = self.get_mut();
        within(Some(trace), || future.as_mut().poll(actor, ctx, task))
    }
}

/// The answer to a [`Guarded`] message. Only generated code uses it.
pub struct GuardedReply<A: Actor, M: Message> {
    reply: Reply<A, M>,
    hosting: Arc<Hosting<A>>,
    /// The number of the life that has handled the message. Each restart of the actor begins a new life.
    life: u32,
    completion: Option<Handled>,
}

type AnswerSender<M> = OneshotSender<std::result::Result<<M as Message>::Result, AskError>>;

/// The receiver of an answer.
enum Asker<M: Message> {
    Actix(AnswerSender<M>),
    /// The proxy gets the answer within the same poll, since the actor's own thread may end after that poll.
    Proxy(Arc<Delivery>),
}

impl<M: Message> Asker<M> {
    fn send(self, answer: Result<M::Result, AskError>) {
        match self {
            Self::Actix(sender) => {
                let _ = sender.send(answer);
            }
            Self::Proxy(delivery) => delivery.answer(answer),
        }
    }
}

/// Sends the answer to one message. If this value is dropped without an answer, the caller learns that the message may have run.
struct Answer<A, M: Message> {
    asker: Option<Asker<M>>,
    hosting: Arc<Hosting<A>>,
    life: u32,
}

impl<A, M: Message> Answer<A, M> {
    fn give(mut self, answer: M::Result) {
        self.hosting.lives.record.on_answered(self.life);
        if let Some(asker) = self.asker.take() {
            asker.send(Ok(answer));
        }
    }

    /// Reports a panic to the caller, and ends the life of the actor that handled the message.
    fn panicked(mut self, panic: panics::Panic) {
        if let Some(asker) = self.asker.take() {
            let actor = type_name::<A>();
            let message = type_name::<M>();
            let text = panic.message.clone();
            let location = panic.location.clone();
            asker.send(Err(AskError::Panicked { actor, message, text, location }));
        }
        self.hosting.lives.crash(self.life, panic);
    }
}

impl<A, M: Message> Drop for Answer<A, M> {
    fn drop(&mut self) {
        self.hosting.lives.on_answer_ended();
        if let Some(asker) = self.asker.take() {
            let actor = type_name::<A>();
            let message = type_name::<M>();
            let is_killed = self.hosting.lives.killed.is_closed();
            let reason = match self.hosting.lives.record.panic_of(self.life) {
                Some(panic) => format!("the actor {panic}"),
                None if is_killed => "it was killed".to_owned(),
                None => "the answer was dropped".to_owned(),
            };
            asker.send(Err(AskError::Lost { actor, message, reason }));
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
        let Self { reply, hosting, life, completion } = self;
        hosting.lives.on_answer_begun();
        let thread = hosting.keep_thread();
        let asker = match sender {
            Some(sender) => Some(Asker::Actix(sender)),
            None => completion.as_ref().map(|Handled(delivery)| Asker::Proxy(delivery.clone())),
        };
        let answer = Answer::<A, M> { asker, hosting, life };
        match reply {
            Reply::Panicked(panic) => {
                answer.panicked(panic);
                // Unwinds to the host, so no other code of the actor runs on this state.
                std::panic::resume_unwind(Box::new("the actor has crashed"));
            }
            Reply::ActFuture(future) => {
                ctx.spawn(Answering { future, answer: Some(answer) });
            }
            // The other replies do not need the actor's state. They run outside of its context, so they complete even if the actor stops
            // first.
            Reply::Future(mut future) => {
                actix::spawn(async move {
                    let poll_caught = |cx: &mut TaskContext<'_>| match panics::catch(|| future.as_mut().poll(cx)) {
                        Ok(polled) => polled.map(Ok),
                        Err(panic) => Poll::Ready(Err(panic)),
                    };
                    let lives = answer.hosting.lives.clone();
                    // The semaphore has no permits, so this future ends only when a kill closes the semaphore.
                    let killed = lives.killed.acquire();
                    match select(std::future::poll_fn(poll_caught), std::pin::pin!(killed)).await {
                        Either::Left((Ok(value), _)) => answer.give(value),
                        Either::Left((Err(panic), _)) => answer.panicked(panic),
                        Either::Right(_) => drop(answer),
                    }
                    panics::contain_drop(future);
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
        if let Some(handled) = completion
            && ctx.waiting()
        {
            handled.on_wait();
            // The context polls no other future during a `ctx.wait`, so this future drops `handled` only after the wait.
            ctx.spawn(fut::ready(()).map(move |(), _, _| drop(handled)));
        }
    }
}

/// A response that needs the actor's state, and so runs within the actor's context.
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
        match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(value)) => {
                if let Some(answer) = this.answer.take() {
                    answer.give(value);
                }
            }
            Err(panic) => {
                if let Some(answer) = this.answer.take() {
                    answer.panicked(panic);
                    std::panic::resume_unwind(Box::new("the actor has crashed"));
                }
            }
        }
        Poll::Ready(())
    }
}
