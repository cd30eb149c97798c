//! Actix actors that survive panics: restarts with back-off and limits, and supervision trees. This crate needs only Actix.
//!
//! Change the line that starts an actor. The actor keeps its code, its `Addr` and its arbiter.
//!
//! ```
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
//! async fn main() {
//!     let sum = actinic_supervise::restartable(|_ctx| Sum(0)); // in place of `Sum(0).start()`
//!     assert_eq!(sum.send(AddShare(4)).await, Ok(25));
//!     assert_eq!(sum.send(AddShare(0)).await, Err(MailboxError::Closed)); // a panic
//!     assert_eq!(sum.send(AddShare(2)).await, Ok(50)); // a new state, at the same address
//! }
//! ```
//!
//! | function | in place of | after `ctx.stop()` or the end of a stream | after a panic |
//! |---|---|---|---|
//! | [`start`], [`create`] | `Actor::start`, `Actor::create` | ends | ends; its callers get an error at once |
//! | [`restartable`] | the same, if a closure can create the actor again | ends | restarts with a new state |
//! | [`supervise`] | `Supervisor::start` | restarts with the same state, while it has an address | restarts with a new state, while it has an address |
//!
//! After a panic, the hooks `stopping` and `stopped` run, and the state is dropped with its timers, streams, futures and
//! notifications. Each `send` that this state has taken and not answered gets `MailboxError::Closed`. If the actor restarts, the other
//! messages wait for the next state. A `ResponseFuture` runs outside of its actor, so its panic fails only its own message, as in Actix.
//!
//! [`SpawnOptions`] sets a back-off, a limit of restarts, a [`Supervisor`] or another arbiter. [`system_service`] is for a
//! `SystemService`, and [`catch_panic`] for the actors of a `SyncArbiter`.
//!
//! The crate `actinic` has the same functions. There, these actors also take part in names, drains, the state API and the dashboard.
//!
//! A program with `panic = "abort"` in its profile ends at the first panic, also with this crate.
#![deny(missing_docs)]

mod alone;
mod caught;
#[doc(hidden)]
#[allow(missing_docs)]
pub mod host;
mod options;
mod supervisor;

pub use actinic_actors_supervision::{Backoff, RestartLimit, RestartPolicy, Strategy};
use actix::{Actor, Addr, ArbiterHandle, Context, Supervised, SystemService};

pub use self::{
    caught::{catch_panic, Caught},
    options::{InArbiter, SpawnOptions},
    supervisor::{Supervisor, SupervisorBuilder},
};

/// Starts an actor that ends in an orderly way after a panic. This function takes the place of `actor.start()`.
///
/// Use it for an actor that cannot be created again, such as one that owns a socket. After a panic, `stopping` and `stopped` run, the actor
/// ends, and each waiting `send` fails.
///
/// ```
/// use actix::prelude::*;
/// use tokio::sync::mpsc::{unbounded_channel, UnboundedSender};
///
/// struct Session {
///     room: UnboundedSender<&'static str>,
/// }
///
/// impl Actor for Session {
///     type Context = Context<Self>;
///
///     fn stopped(&mut self, _ctx: &mut Context<Self>) {
///         self.room.send("left").unwrap();
///     }
/// }
///
/// #[derive(Message)]
/// #[rtype(result = "()")]
/// struct BadFrame;
///
/// impl Handler<BadFrame> for Session {
///     type Result = ();
///
///     fn handle(&mut self, _frame: BadFrame, _ctx: &mut Context<Self>) {
///         panic!("invalid frame");
///     }
/// }
///
/// # System::new().block_on(async {
/// let (room, mut events) = unbounded_channel();
/// let session = actinic_supervise::start(Session { room });
/// assert_eq!(session.send(BadFrame).await, Err(MailboxError::Closed));
/// assert_eq!(events.recv().await, Some("left")); // `stopped` has run
/// # });
/// ```
///
/// Until it panics, the actor runs exactly as in Actix. A further panic in `stopping` skips `stopped`; in Actix it would abort the process.
///
/// # Panics
/// Outside of an Actix system or a `LocalSet`, as `Actor::start`.
pub fn start<A: Actor<Context = Context<A>>>(actor: A) -> Addr<A> {
    SpawnOptions::new().start(actor)
}

/// As [`start`], for an actor that needs its context when it is created. It takes the place of `Actor::create`.
///
/// Add the streams of the actor in the closure, and create a `FramedWrite` or a `SinkWrite` there, as in Actix.
///
/// ```
/// # use actix::prelude::*;
/// struct Counter(u32);
/// # impl Actor for Counter { type Context = Context<Self>; }
///
/// impl StreamHandler<u32> for Counter {
///     fn handle(&mut self, item: u32, _ctx: &mut Context<Self>) {
///         self.0 += item;
///     }
/// }
///
/// # System::new().block_on(async {
/// let items = futures::stream::iter([1, 2, 3]);
/// actinic_supervise::create(|ctx| {
///     ctx.add_stream(items); // the actor ends with this stream
///     Counter(0)
/// });
/// # });
/// ```
///
/// # Panics
/// As [`start`], and if the closure panics.
pub fn create<A: Actor<Context = Context<A>>>(create: impl FnOnce(&mut Context<A>) -> A) -> Addr<A> {
    SpawnOptions::new().create(create)
}

/// Starts an actor that restarts after a panic, with a new state from `factory`. The address and the waiting messages remain.
///
/// The actor ends as in Actix: at `ctx.stop()`, at the end of a stream, or when it has neither an address nor a future. The
/// [crate's page](crate) has an example.
///
/// Work that is ready at the same moment, such as a due timer and a `ctx.wait`, can run in a different order than in Actix.
///
/// If `factory` or `started` panics, each waiting message is dropped, so its `send` fails at once. Further messages are dropped, too,
/// until the next attempt, which follows after a [back-off](SpawnOptions::backoff).
///
/// A subscription of `actix-broker` belongs to the address, and cannot be cancelled. So subscribe once, and not in `started`:
///
/// ```
/// use actix::prelude::*;
/// use actix_broker::BrokerSubscribe;
/// # #[derive(Clone, Message)]
/// # #[rtype(result = "()")]
/// # struct Event;
/// # struct Listener;
/// # impl Actor for Listener {
/// #     type Context = Context<Self>;
/// # }
/// # impl Handler<Event> for Listener {
/// #     type Result = ();
/// #     fn handle(&mut self, _event: Event, _ctx: &mut Context<Self>) {}
/// # }
///
/// #[actix::main]
/// async fn main() {
///     let mut is_first = true;
///     actinic_supervise::restartable(move |ctx| {
///         let listener = Listener;
///         if std::mem::take(&mut is_first) {
///             listener.subscribe_system_async::<Event>(ctx);
///         }
///         listener
///     });
/// }
/// ```
///
/// # Panics
/// As [`start`].
pub fn restartable<A: Actor<Context = Context<A>>>(factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Addr<A> {
    SpawnOptions::new().restartable(factory)
}

/// Starts an actor that restarts after a panic and after `ctx.stop()`. It takes the place of `actix::Supervisor::start`.
///
/// As in Actix, `ctx.stop()` and the end of a stream restart the actor with the same state, as long as it has an address. So use this
/// function for an actor that reconnects, not for a session that must end.
///
/// ```
/// use actix::prelude::*;
///
/// struct Client {
///     connections: u32,
/// }
///
/// impl Actor for Client {
///     type Context = Context<Self>;
///
///     fn started(&mut self, _ctx: &mut Context<Self>) {
///         self.connections += 1;
///     }
/// }
///
/// impl Supervised for Client {}
///
/// #[derive(Message)]
/// #[rtype(result = "u32")]
/// struct Disconnect;
///
/// impl Handler<Disconnect> for Client {
///     type Result = u32;
///
///     fn handle(&mut self, _message: Disconnect, ctx: &mut Context<Self>) -> u32 {
///         ctx.stop();
///         self.connections
///     }
/// }
///
/// # System::new().block_on(async {
/// let client = actinic_supervise::supervise(|_ctx| Client { connections: 0 });
/// assert_eq!(client.send(Disconnect).await, Ok(1));
/// assert_eq!(client.send(Disconnect).await, Ok(2)); // the same state has started again
/// # });
/// ```
///
/// `factory` runs only for a new state, at the start and after a panic; add streams in `started`. `Supervised::restarting` runs before each
/// further `started`.
///
/// If the actor has taken a message since its last start, it restarts at once after `ctx.stop()`. Otherwise it waits for a
/// [back-off](SpawnOptions::backoff). An actor that stops in each `started` ends at its [limit](SpawnOptions::max_restarts), if it has one.
///
/// While `factory`, `restarting` or `started` panics in each attempt, messages wait for ten seconds. Then they are dropped, as for
/// [`restartable`].
///
/// # Panics
/// As [`start`].
pub fn supervise<A>(factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Addr<A>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    SpawnOptions::new().supervise(factory)
}

/// Starts a `SystemService` as Actix does, but with [`supervise`]. So the address from `from_registry` outlasts a panic.
///
/// For an `ArbiterService`, call [`supervise`] in `start_service`, and `service_started` in its closure.
///
/// ```
/// # use actix::prelude::*;
/// #[derive(Default)]
/// struct Statistics;
/// # impl Actor for Statistics { type Context = Context<Self>; }
/// # impl Supervised for Statistics {}
///
/// impl SystemService for Statistics {
///     fn start_service(arbiter: &ArbiterHandle) -> Addr<Self> {
///         actinic_supervise::system_service(arbiter)
///     }
/// }
/// # System::new().block_on(async { assert!(Statistics::from_registry().connected()) });
/// ```
pub fn system_service<A: SystemService>(arbiter: &ArbiterHandle) -> Addr<A> {
    SpawnOptions::new().in_arbiter(arbiter).supervise(host::new_service)
}
