//! Actors: values with state that tasks, other actors and request handlers call through a handle.
//!
//! Put `#[remote]` on a type and on its `impl`. `fn new` is the constructor. For `Stock`, you get `Stock::remote(..)`, which starts an
//! actor, and the type `StockHandle` with each method of the actor. A call returns an [`ObjectRef`] at once.
//!
//! ```
//! use actinic::prelude::*;
//!
//! #[remote]
//! struct Stock {
//!     count: u32,
//! }
//!
//! #[remote]
//! impl Stock {
//!     fn new(count: u32) -> Self {
//!         Self { count }
//!     }
//!
//!     fn take(&mut self, count: u32) -> Result<u32, String> {
//!         self.count = self.count.checked_sub(count).ok_or("sold out")?;
//!         Ok(self.count)
//!     }
//! }
//!
//! let rt = Runtime::init()?;
//! let stock: StockHandle = Stock::remote(3);
//! assert_eq!(rt.get(stock.take(2))?, 1);
//! assert!(rt.get(stock.take(2)).is_err()); // an `Err` goes to the caller, and the actor continues
//! assert_eq!(rt.get(stock.take(1))?, 0);
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! A handle can be cloned, and passed to tasks and actors in any process. It also has the methods of [`ActorHandle`], such as `stop`, and
//! the timers of [`Handle`]. `Stock::options()` sets a name, a bound for the mailbox, and the other
//! [`ClassOptions`](crate::options::ClassOptions).
//!
//! # The order of calls
//!
//! A *caller* is one task, one actor, or one thread of the program. The calls of one caller start in the order in which it makes them.
//! A call that waits for an argument delays the later calls of that caller only. A call runs even if you drop its reference.
//!
//! | a method | runs |
//! |---|---|
//! | on `&mut self`, `async` or not | alone until it returns, so the state needs no lock |
//! | `async` on `&self` | interleaved with other calls on `&self`, at each `await` |
//! | synchronous on `&self` | one at a time, unless `max_concurrency` or a concurrency group allows more |
//!
//! Here, three calls overlap, since each waits for the other two:
//!
//! ```
//! use actinic::prelude::*;
//! use tokio::sync::Barrier;
//!
//! #[remote]
//! struct Meeting(Barrier);
//!
//! #[remote]
//! impl Meeting {
//!     fn new(guests: usize) -> Self {
//!         Self(Barrier::new(guests))
//!     }
//!
//!     async fn attend(&self) {
//!         self.0.wait().await;
//!     }
//! }
//!
//! let rt = Runtime::init()?;
//! let meeting = Meeting::remote(3);
//! let calls = [meeting.attend(), meeting.attend(), meeting.attend()];
//! assert!(rt.get(calls).is_ok());
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! A call on `&mut self` waits until the calls on `&self` have ended. So a method must not wait for a change that a later call on
//! `&mut self` would make.
//! Keep a [`Reply`](crate::Reply) and answer it later, or put the state behind a lock and change it through `&self`.
//!
//! A method may block without delaying other actors.
//!
//! # Crashes and restarts
//!
//! A panic goes to the caller, and crashes the actor. By default, a crash ends the actor. Each of these options preserves more:
//!
//! | option | after a crash |
//! |---|---|
//! | `max_restarts = n` | the constructor runs again; the name, the handles and the waiting calls remain |
//! | `checkpoint_every = n` | the state is restored from the last checkpoint, which is taken after every `n` calls |
//! | `replay_calls = true` | the calls since that checkpoint run again, so no answered call is lost |
//! | `max_task_retries = n` | the interrupted calls run again, before all others |
//!
//! ```
//! use actinic::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[remote(max_restarts = 3, checkpoint_every = 1)]
//! #[derive(Serialize, Deserialize)]
//! struct Meter {
//!     total: u32,
//! }
//!
//! #[remote]
//! impl Meter {
//!     fn new() -> Self {
//!         Self { total: 0 }
//!     }
//!
//!     fn add(&mut self, amount: u32) -> u32 {
//!         self.total += amount;
//!         assert!(amount < 100, "implausible reading");
//!         self.total
//!     }
//! }
//!
//! let rt = Runtime::init()?;
//! let meter = Meter::remote();
//! assert_eq!(rt.get(meter.add(5))?, 5);
//! assert!(rt.get(meter.add(1_000)).is_err()); // a panic
//! assert_eq!(rt.get(meter.add(1))?, 6); // the restart has loaded the checkpoint
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! A [`Supervisor`](crate::Supervisor) restarts several actors together. A checkpoint does not outlive its actor. For a state that survives
//! the end of the program, use a durable entity: see the module `entity`.
//!
//! # Hooks
//!
//! The runtime calls these methods if they have the attribute `#[hook]`. [`ActorHandle::stop`] and [`Handle::start_interval`] have
//! examples.
//!
//! | hook | runs |
//! |---|---|
//! | `started(&mut self)` | at the start of each life, so also after a restart |
//! | `stopping(&mut self)` | before the state is dropped, unless the actor has crashed or moves to another node |
//! | `on_child_death(&mut self, child: ActorId, exit: Exit)` | after the death of a child that the actor created in its current process |

pub(crate) mod call;
pub(crate) mod class;
mod create;
pub(crate) mod entity_method;
pub(crate) mod entity_port;
mod feed;
mod lookup;
pub(crate) mod method;
mod place;
mod placement;
pub(crate) mod remote;
pub(crate) mod replay;
pub(crate) mod stop;
pub(crate) mod stored;
pub(crate) mod supervisor;

pub use self::create::{checkpoint_fns, child_watcher, create, try_create, Creation};
pub(crate) use self::place::Place;

use std::{
    any::TypeId,
    fmt,
    hash::{Hash, Hasher},
    marker::PhantomData,
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_actors::{
    core_worker::{
        actor_client::{RemoteActor, WeakRemoteActor},
        CoreWorker, NoAnswer,
    },
    data::codec,
    error::{TaskError, TaskErrorKind},
    protocol::LinkedActor,
    runtime::{
        actor::{
            mailbox::ActorPhase, open_watch::OpenWatch, timer::LatestCall, ActorCell, AnyActor, CheckpointFns, Hooks,
            TimerHandle,
        },
        cluster_port::disconnected,
        context,
        engine::Engine,
        shutdown,
        task::TaskKind,
    },
    sorted::Entry,
    supervision::Exit,
    type_names::type_name,
};
use actinic_gcs::ActorId;
use serde::{de, ser, Deserialize, Deserializer, Serialize, Serializer};

use self::place::Referent;
use crate::{
    actor::entity_port::{entities, SharedEntity},
    data::Data,
    error::{Error, Result},
    object_ref::{ObjectCell, ObjectRef},
    runtime::services::Services,
    task::arg::ArgSet,
    task::task_cell::Given,
};

/// An actor class. Implemented by `#[remote]`.
pub trait ActorClass: Sized + Send + Sync + 'static {
    /// The arguments of the constructor.
    type Args: ArgSet;
    /// The handle of the class.
    type Handle: Handle<Actor = Self>;
    /// The name of the class with its module path.
    const NAME: &'static str;
    /// The name from which the id derives, if that is not the name of the type.
    const STORED_NAME: Option<&'static str> = None;
    /// Whether the class is a class of entities.
    const IS_ENTITY: bool;
    /// Whether the constructor takes a [`Local`](crate::Local) value.
    const IS_IN_PROCESS: bool;
    /// Whether each actor runs on an Actix arbiter of its own (option `arbiter`).
    const HAS_ARBITER: bool = false;
    /// The hooks of the class.
    const HOOKS: Hooks<Self>;
    /// Properties of the methods in all its `impl` blocks.
    fn methods() -> &'static remote::ClassMethods;
    /// Runs the constructor.
    ///
    /// # Errors
    /// The errors of the constructor.
    fn build(params: <Self::Args as ArgSet>::Params) -> Given<Self>;
    /// Functions that save and load the state, if its type can be encoded.
    fn checkpoints(every: u64) -> Option<CheckpointFns<Self>>;
}

/// What the handles of all actor classes have in common: timers, and an actor's access to its own handle.
///
/// `#[remote]` implements it for the handle type that it generates, such as `StockHandle` for `Stock`. The [module](crate::actor) has an
/// example.
///
/// If the class and the handle have a method with the same name, the method of the class is called. `handle.raw().kill()` and
/// `Handle::after(&handle, ..)` call the method of the handle.
///
/// A timer runs in the process that has set it. If a method has set the timer, the timer continues through a restart in the same process.
///
/// An entity's own timers last as long as its activation, also through a panic. Other timers are set from outside, for example by
/// the entity's tasks and threads. Such a timer ends when the handle that set it is dropped, along with all its clones in the process.
/// An actor that keeps such a handle does not move, so it delays the drain of its node.
pub trait Handle: Clone + Send + Sync + 'static {
    /// The class.
    type Actor: ActorClass;
    /// The handle without the methods of the class.
    fn raw(&self) -> &ActorHandle<Self::Actor>;
    /// Converts `raw` into the handle of the class.
    fn from_raw(raw: ActorHandle<Self::Actor>) -> Self;

    /// Returns the handle of the actor that is running this code, so that an actor can call, stop or pass on itself.
    ///
    /// It works in a method and in the constructor, also after a kill. Elsewhere, it returns `None`. An actor must not wait for a call to
    /// itself. [`start_interval`](Self::start_interval) has an example.
    ///
    /// An actor that stores a handle to itself never ends by itself; store the result of [`ActorHandle::downgrade`] instead. An
    /// actor can end itself with [`ActorHandle::stop`].
    ///
    /// On a cluster, passing this handle to another process can take a request to the actor's creator. If a method has obtained the
    /// handle, the handle keeps the actor alive only once it has left this process. So if it may be the last handle, wait for the call
    /// that receives it.
    ///
    /// After a kill, a handle that is passed to another process has no id: its calls, `watch` and `link` give errors.
    #[must_use]
    fn current() -> Option<Self> {
        let handle = AnyHandle::current(TypeId::of::<Self::Actor>())?;
        Some(Self::from_raw(handle.cast()))
    }

    /// Calls `tick` every `period`, as long as a handle exists.
    ///
    /// The callback runs on a worker thread of this process, and not within the actor: it may block, and calls the actor like any
    /// other caller. A timer continues after restarts of the actor, and its ticks stay on multiples of the period. A tick is
    /// skipped while the callback of an earlier tick runs, or while a call from that callback to the actor still waits. A panic of the
    /// callback counts as a crash of the actor.
    ///
    /// A running callback holds a handle. So two timers keep the actor alive if their callbacks always overlap.
    ///
    /// On a cluster, a timer ends with the process that has set it. If that process has no handle, each tick sends a request to the
    /// actor's owner; a one-shot timer repeats the request until it is answered. An unanswered call counts as a handle for other
    /// processes, so busy timers in two processes keep the actor alive; cancel such timers. For a timer outside of the actor's process,
    /// each unanswered call counts as waiting, unless its method is `async` on `&self`.
    fn every(&self, period: Duration, tick: impl Fn(&Self) + Send + Sync + 'static) -> TimerHandle {
        let repeat = true;
        self.raw().callback_timer(period, repeat, move |raw| {
            tick(&Self::from_raw(raw.clone()));
            true
        })
    }

    /// Calls `tick` once after `delay`, if a handle exists then. The rules of [`every`](Self::every) apply.
    ///
    /// A method can set its own next timer, which forms a chain. If the constructor starts such a chain, each restart adds another chain.
    /// Use `every` in the constructor instead, or in `started` if the actor has checkpoints.
    fn after(&self, delay: Duration, tick: impl Fn(&Self) + Send + Sync + 'static) -> TimerHandle {
        let repeat = false;
        self.raw().callback_timer(delay, repeat, move |raw| {
            tick(&Self::from_raw(raw.clone()));
            false
        })
    }

    /// Calls a method once after `delay`. The actor's earlier timer with the same name is cancelled, so this also resets a timer.
    ///
    /// Timer names are local to the process that sets the timers. A timer does not survive the loss of that process.
    ///
    /// Setting a timer again withdraws the timer's call if that call still waits. A `stop` that the timer has requested is not withdrawn.
    ///
    /// ```
    /// use actinic::prelude::*;
    ///
    /// #[remote]
    /// struct Sensor {
    ///     is_silent: bool,
    /// }
    ///
    /// #[remote]
    /// impl Sensor {
    ///     fn new() -> Self {
    ///         Self { is_silent: false }
    ///     }
    ///
    ///     fn reading(&mut self) {
    ///         self.is_silent = false;
    ///         let me = SensorHandle::current().expect("a method runs");
    ///         me.start_timer("silence", Duration::from_secs(30), |me| me.on_silence());
    ///     }
    ///
    ///     fn on_silence(&mut self) {
    ///         self.is_silent = true;
    ///     }
    /// }
    /// # let rt = Runtime::init()?;
    /// # rt.get(Sensor::remote().reading())?;
    /// # Ok::<(), actinic::Error>(())
    /// ```
    fn start_timer<T: Data>(
        &self,
        name: &str,
        delay: Duration,
        call: impl Fn(&Self) -> ObjectRef<T> + Send + Sync + 'static,
    ) {
        let repeat = false;
        self.raw().named_timer(name, delay, repeat, move |raw| call(&Self::from_raw(raw.clone())));
    }

    /// Calls a method of the actor every `period`, until the timer is cancelled or the actor ends.
    ///
    /// Set the timer in the hook `started`: each restart or move then ends the timer and sets it again. A timer with the same name is
    /// replaced, as by [`Handle::start_timer`]. A tick is skipped while the call of an earlier tick has no answer. A timer does not keep
    /// its actor alive.
    ///
    /// ```
    /// use actinic::{prelude::*, supervision::Exit};
    ///
    /// #[remote]
    /// struct Countdown {
    ///     left: u32,
    /// }
    ///
    /// #[remote]
    /// impl Countdown {
    ///     fn new(left: u32) -> Self {
    ///         Self { left }
    ///     }
    ///
    ///     #[hook]
    ///     fn started(&mut self) {
    ///         let me = CountdownHandle::current().expect("a hook runs");
    ///         me.start_interval("tick", Duration::from_millis(5), |me| me.tick());
    ///     }
    ///
    ///     fn tick(&mut self) {
    ///         self.left = self.left.saturating_sub(1);
    ///         if self.left == 0 {
    ///             let me = CountdownHandle::current().expect("a method runs");
    ///             let _ = me.stop();
    ///         }
    ///     }
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let countdown = Countdown::remote(3);
    /// assert_eq!(rt.get(countdown.watch())?, Exit::Normal);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    fn start_interval<T: Data>(
        &self,
        name: &str,
        period: Duration,
        call: impl Fn(&Self) -> ObjectRef<T> + Send + Sync + 'static,
    ) {
        let repeat = true;
        self.raw().named_timer(name, period, repeat, move |raw| call(&Self::from_raw(raw.clone())));
    }

    /// Cancels the timer with this name, and the timer's call if it still waits in this process. Returns whether either existed.
    fn cancel_timer(&self, name: &str) -> bool {
        let Ok(actor) = self.raw().id() else { return false };
        let Ok(engine) = self.raw().engine() else { return false };
        engine.actors.timers.cancel(actor, name)
    }
}

/// Controls the life of an actor: stops, kills, restarts, watches or links it.
///
/// The handle that `#[remote]` generates dereferences to this type, so you call these methods on that handle.
///
/// ```
/// use actinic::{prelude::*, supervision::Exit};
///
/// #[remote(max_restarts = 1)]
/// struct Counter(u32);
///
/// #[remote]
/// impl Counter {
///     fn new() -> Self {
///         Self(0)
///     }
///
///     fn increment(&mut self) -> u32 {
///         self.0 += 1;
///         self.0
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let counter = Counter::remote();
/// assert_eq!(rt.get(counter.increment())?, 1);
///
/// counter.restart();
/// assert_eq!(rt.get(counter.increment())?, 1); // the same handle, and a new state
///
/// counter.kill();
/// assert_eq!(rt.get(counter.watch())?, Exit::Killed);
/// assert!(rt.get(counter.increment()).unwrap_err().is_safe_to_retry()); // the call has not run
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | the actor ends by | its waiting calls |
/// |---|---|
/// | the drop of its last handle | run |
/// | [`stop`](Self::stop) | run; new ones are refused |
/// | [`kill`](Self::kill), or a crash with no restart left | fail with `ActorDied` |
/// | the end of the process that created it | fail with `ActorDied` |
///
/// A *detached* actor (the option `lifetime`) outlives both its handles and its creator.
///
/// On a cluster, a task keeps the handles in its arguments until it ends. So does a call that has retries or a large argument. If such a
/// task drops a handle and then waits for that actor to end, a warning is printed. Use `stop` or `kill` in such a task.
pub struct ActorHandle<A: Send + Sync + 'static>(Referent, PhantomData<fn() -> A>);

/// A handle to an actor of any class.
pub(crate) type AnyHandle = ActorHandle<()>;

/// A handle that does not keep its actor alive. [`ActorHandle::downgrade`] returns it.
///
/// Use it where handles would form a cycle, as from a child to its parent.
///
/// ```
/// # use actinic::prelude::*;
/// #[remote]
/// struct Cache;
///
/// #[remote]
/// impl Cache {
///     fn new() -> Self {
///         Self
///     }
///
///     fn size(&self) -> usize {
///         0
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let cache = Cache::remote();
/// let weak = cache.downgrade();
/// let size = weak.upgrade().map(CacheHandle::from_raw).unwrap().size();
/// assert_eq!(rt.get(size)?, 0);
///
/// let exit = cache.watch();
/// drop(cache);
/// rt.get(exit)?;
/// assert!(weak.upgrade().is_none());
/// # Ok::<(), actinic::Error>(())
/// ```
pub struct WeakHandle<A: Send + Sync + 'static>(WeakPlace, PhantomData<fn() -> A>);

#[derive(Clone)]
enum WeakPlace {
    Here(Weak<ActorCell>),
    There(WeakRemoteActor),
    Entity(SharedEntity),
    /// The actor could not be created.
    Nowhere,
}

fn unlinkable(entity: impl std::fmt::Display) -> Error {
    Error::Unsupported(format!("cannot link `{entity}`: entities do not support links"))
}

/// The core worker of the runtime that `remote` belongs to.
fn core_of(remote: &RemoteActor) -> Option<Arc<CoreWorker>> {
    let engine = remote.engine()?;
    CoreWorker::of(&engine)
}

impl<A: Send + Sync + 'static> Clone for WeakHandle<A> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<A: Send + Sync + 'static> WeakHandle<A> {
    /// Returns a handle, if another handle exists and the actor has not ended.
    ///
    /// On a cluster the other handle may be in any process. If this process has none, the call blocks for a request to the process
    /// that created the actor.
    #[must_use]
    pub fn upgrade(&self) -> Option<ActorHandle<A>> {
        self.try_upgrade().unwrap_or(None)
    }

    /// As [`WeakHandle::upgrade`].
    ///
    /// # Errors
    /// If it is unknown whether a handle exists.
    fn try_upgrade(&self) -> Result<Option<ActorHandle<A>>, NoAnswer> {
        let revived = false;
        Ok(match &self.0 {
            WeakPlace::Here(cell) => cell.upgrade().and_then(|cell| ActorHandle::to(&cell, revived)),
            WeakPlace::There(remote) => remote.upgrade()?.map(ActorHandle::there),
            WeakPlace::Entity(entity) => Some(ActorHandle::of_entity(entity.clone())),
            WeakPlace::Nowhere => None,
        })
    }
}

impl<A: Send + Sync + 'static> ActorHandle<A> {
    /// Creates another handle to an actor of this process. Returns `None` if the actor has ended. Unless `revived` is set, it also returns
    /// `None` if the actor has no handle at present.
    pub(crate) fn to(cell: &Arc<ActorCell>, revived: bool) -> Option<Self> {
        let is_held = cell.hold(revived);
        if !is_held {
            return None;
        }
        Some(Self::here(cell.clone()))
    }

    fn current(class: TypeId) -> Option<Self> {
        if let Some(entity) = (entities().offline)(class) {
            return Some(Self::of_entity(entity));
        }
        let task = context::current_task()?;
        let kind = task.head().kind();
        let (TaskKind::Method(actor) | TaskKind::Creation(actor)) = kind else { return None };
        let cell = match task.local_actor() {
            Some(cell) => cell,
            None => {
                let thread = context::running_state().ok()?;
                thread.engine().actors.get(actor)?
            }
        };
        let cell = cell.into_cell();
        if cell.class() != class {
            return None;
        }
        if let Some(entity) = (entities().of_cell)(&*cell) {
            return Some(Self::of_entity(entity));
        }
        let revived = true;
        // A killed actor does not count new handles, but its code may still run and expects a handle.
        let Some(handle) = Self::to(&cell, revived) else { return Some(Self::here(cell)) };
        // The constructor can make a call that is encoded only after the constructor has ended. Nothing else keeps the actor alive then,
        // so the handle keeps a reference that the actor's owner counts.
        if matches!(kind, TaskKind::Creation(_))
            && let Some(core) = CoreWorker::of(cell.engine())
            && let Some(Ok(counted)) = core.host.share_hosted(actor)
            && let Some(rare_fields) = handle.rare()
        {
            let _ = rare_fields.counted.set(counted);
        }
        Some(handle)
    }

    /// Describes the actor as one end of a link on a cluster.
    fn linked(&self, core: &CoreWorker) -> Result<LinkedActor> {
        match self.place()? {
            Place::There(remote) => Ok(remote.linked()),
            Place::Entity(entity) => Err(unlinkable(entity)),
            Place::Here(cell) => core.host.linked_hosted(cell.id()).ok_or_else(|| {
                Error::Unsupported(format!(
                    "actor `{}` cannot be linked to one of the cluster: it is an in-process actor, belongs to another runtime, or has ended",
                    cell.label()
                ))
            }),
        }
    }

    fn set_link<B: Send + Sync + 'static>(&self, other: &ActorHandle<B>, is_linked: bool) -> Result<()> {
        let own_id = self.id()?;
        let other_id = other.id()?;
        let own_place = self.place()?;
        let other_place = other.place()?;
        let core = match (own_place, other_place) {
            (Place::Entity(entity), _) | (_, Place::Entity(entity)) => return Err(unlinkable(entity)),
            (Place::Here(cell), other_place) => {
                let engine = cell.engine();
                let are_both_in_process = matches!(other_place, Place::Here(_))
                    && engine.managing_worker(own_id).is_none()
                    && engine.managing_worker(other_id).is_none();
                if !are_both_in_process && let Some(core) = CoreWorker::of(engine) {
                    core
                } else {
                    engine.supervisor.link(own_id, other_id, is_linked);
                    return Ok(());
                }
            }
            (Place::There(remote), _) => core_of(remote).ok_or_else(disconnected)?,
        };
        if own_id != other_id {
            let own_end = self.linked(&core)?;
            let other_end = other.linked(&core)?;
            core.actors.link_actors([own_end, other_end], is_linked).map_err(|NoAnswer| disconnected())?;
        }
        Ok(())
    }

    /// Whether the call that has just failed has also ended the actor. On a cluster, this sends a request to the actor's process.
    pub(crate) fn has_ended_by_failure(&self) -> bool {
        let Ok(Place::There(remote)) = self.place() else { return self.is_dead() };
        remote.is_ended() || core_of(remote).is_some_and(|core| core.host.confirms_end(remote))
    }

    /// Whether the actor is dead or will certainly end, as far as this process knows.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        match self.place() {
            Ok(Place::Here(cell)) => cell.engine().has_ended(&**cell),
            Ok(Place::There(remote)) => remote.is_ended() || remote.is_stopping(),
            Ok(Place::Entity(_)) => false,
            Err(_) => true,
        }
    }

    /// Whether the constructor has succeeded and the actor takes calls, as far as this process knows. It is `false` during a restart or a
    /// move. On a cluster, a process other than the creator learns of the start only when it first calls the actor. An entity always counts
    /// as alive.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        if self.is_dead() {
            return false;
        }
        match self.place() {
            Ok(Place::Here(cell)) => cell.phase() == ActorPhase::Alive,
            Ok(Place::There(remote)) => remote.is_alive(),
            _ => true,
        }
    }

    /// The id of the actor. It does not change when the actor restarts.
    ///
    /// # Errors
    /// Why the actor could not be created.
    pub fn id(&self) -> Result<ActorId, TaskError> {
        Ok(match self.place()? {
            Place::Here(cell) => cell.id(),
            Place::There(remote) => remote.id(),
            Place::Entity(entity) => entity.id(),
        })
    }

    /// Ends the actor after the calls that it has accepted. The result is ready when the state is dropped, and tells how the actor has
    /// ended.
    ///
    /// The actor refuses further calls with `ActorDied`. At the end it runs its hook `stopping`; a panic in that hook is only logged.
    ///
    /// ```
    /// use std::sync::mpsc::{channel, Sender};
    ///
    /// use actinic::{prelude::*, supervision::Exit};
    ///
    /// #[remote]
    /// struct Batcher {
    ///     lines: Vec<String>,
    ///     out: Local<Sender<String>>,
    /// }
    ///
    /// #[remote]
    /// impl Batcher {
    ///     fn new(out: Local<Sender<String>>) -> Self {
    ///         Self { lines: Vec::new(), out }
    ///     }
    ///
    ///     fn write(&mut self, line: String) {
    ///         self.lines.push(line);
    ///     }
    ///
    ///     #[hook]
    ///     fn stopping(&mut self) {
    ///         self.out.send(self.lines.join(",")).unwrap();
    ///     }
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let (sender, batches) = channel();
    /// let batcher = Batcher::remote(Local::new(sender));
    /// batcher.write("a");
    /// batcher.write("b");
    /// assert_eq!(rt.get(batcher.stop())?, Exit::Normal);
    /// assert_eq!(batches.recv().unwrap(), "a,b");
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # While the actor stops
    ///
    /// The actor restarts only to complete the accepted calls after a failure, which may be the failure of a sibling or a linked actor.
    /// The timers that the actor has set itself continue while one of these calls runs. Timers that were set from outside end at once.
    ///
    /// The stop does not wait for a [`Reply`](crate::Reply) that the actor has kept; answer such replies in `stopping`.
    ///
    /// The earlier calls of this caller are accepted, and so are the messages of this process's recipients.
    /// An entity refuses no call: it is passivated as soon as no call waits or runs.
    ///
    /// A stop waits until the actor has started, and therefore for the actor's resources; use `kill` if it may never start. After a stop, a
    /// failure of the constructor or of `started` is final. If the last accepted call panics, siblings may or may not
    /// restart. On a cluster, another caller's call that still waits for an argument is refused.
    pub fn stop(&self) -> ObjectRef<Exit> {
        let exit = match self.place() {
            Ok(Place::Here(cell)) => self.exit_after_drop(cell),
            // The host reports the end after the drop of the state.
            Ok(Place::There(_)) => self.watch(),
            Ok(Place::Entity(entity)) => return entity.passivate(),
            Err(error) => return ObjectRef::failed(error),
        };
        // Dropping this value requests the stop. Each recipient holds the value until it has passed on its accepted messages. Without a
        // recipient, the value is dropped here.
        let stop = Arc::new(stop::StopOnDrop(self.clone().cast()));
        let engine = self.engine();
        if let Ok(engine) = &engine
            && let Some(messages) = Services::of(engine).messages.get()
        {
            messages.flush(self.id().ok(), stop);
        } else {
            drop(stop);
        }
        exit
    }

    /// Stops the actor during a drain. An actor without calls does not wait for its resources, since their holder may be stopped only
    /// after this actor.
    fn stop_for_drain(&self) -> ObjectRef<Exit> {
        const REASON: &str = "the runtime was drained before its start";
        const NO_LOAD: (usize, usize) = (0, 0);
        let has_calls = self.load() != Ok(NO_LOAD);
        let exit = self.stop();
        if has_calls {
            return exit;
        }
        match self.place() {
            Ok(Place::Here(cell)) if shutdown::lacks_resources(cell.clone().creation().head()) => cell.kill(REASON),
            // If the actor already has a host, it still ends in an orderly way.
            Ok(Place::There(remote)) if remote.is_pending() => {
                let drain = true;
                remote.end(REASON, drain);
            }
            _ => {}
        }
        exit
    }

    /// As [`ActorHandle::watch`], but ready only once the state is dropped.
    pub(crate) fn exit_after_drop(&self, cell: &Arc<ActorCell>) -> ObjectRef<Exit> {
        let (_, object_id) = context::next_put(cell.engine());
        let object = ObjectCell::<Exit>::pending(object_id);
        let watcher = Watcher(object.clone());
        let actor = cell.clone();
        let on_death = move |exit| actor.after_drop(Box::new(move || watcher.fill(exit)));
        cell.engine().supervisor.watch(cell.id(), Box::new(on_death));
        ObjectRef::of(object)
    }

    /// Ends the actor now. Waiting calls return the error `ActorDied`. If the actor has a name, this waits until the
    /// name is free in the whole cluster.
    ///
    /// If a running call waits in the runtime, a kill ends that wait. Other synchronous code is interrupted only if the actor has a
    /// process of its own, which then ends (as in Ray).
    ///
    /// In an embedded runtime, the running call keeps the actor's resources until it returns, and its caller gets the result. On a cluster,
    /// the caller gets an error at once, so a method should end its own actor with `stop`.
    ///
    /// If the actor has no process of its own, a kill does not interrupt `stopping` or `Drop`; `watch` then gives `Normal` in an embedded
    /// runtime, and `Killed` on a cluster. During a move, a kill discards the saved state without `stopping`.
    pub fn kill(&self) {
        self.end("it was killed");
        if let Ok(Place::There(remote)) = self.place() {
            remote.free_name();
        }
    }

    /// Restarts the actor, as after a crash: it ends if `max_restarts` allows no restart, which is the default. The hook `stopping`
    /// of a class does not run. The call has no effect while the actor is down or starting.
    ///
    /// An actor is starting until its constructor and `started` have returned, so wait for the answer of a call first. On a cluster, the
    /// drop of the last handle can overtake the restart.
    pub fn restart(&self) {
        remote::wait_for_status([self]);
        match self.place() {
            Ok(Place::Here(cell)) => cell.crash(RESTARTED.to_owned()),
            Ok(Place::There(remote)) => remote.restart(RESTARTED),
            Ok(Place::Entity(entity)) => {
                entity.passivate();
            }
            Err(_) => {}
        }
    }

    fn end(&self, reason: &str) {
        match self.place() {
            Ok(Place::Here(cell)) => cell.kill(reason),
            Ok(Place::There(remote)) => {
                let drain = false;
                remote.end(reason, drain);
            }
            Ok(Place::Entity(entity)) => {
                entity.passivate();
            }
            Err(_) => {}
        }
    }

    /// Returns a reference that is ready when the actor has ended for good. Its value tells how the actor ended.
    ///
    /// A restart does not count as an end. All clones of a handle return the same object.
    /// When the value is [`Exit::Normal`], the hook `stopping` has ended and the state is dropped.
    ///
    /// A node remembers the exits of its latest 4,096 actors. If a process gets its first handle later than that, the result is an error.
    ///
    /// For an entity, each watch ends with the current activation, or at once if there is no activation. The loss of the entity's host
    /// gives [`Exit::Failed`].
    #[must_use]
    pub fn watch(&self) -> ObjectRef<Exit> {
        if let Some(watched) = self.rare().and_then(|rare| rare.watched.get()) {
            return watched.clone();
        }
        let watched = match self.shared_watch() {
            Ok(watched) => watched,
            Err(error) => return ObjectRef::failed(error),
        };
        match self.rare() {
            Some(rare) => rare.watched.get_or_init(|| watched).clone(),
            None => watched,
        }
    }

    /// Finds or starts the watch of the actor. A callback cannot be removed, so all handles of this process share one watch.
    fn shared_watch(&self) -> Result<ObjectRef<Exit>, TaskError> {
        if let Place::Entity(entity) = self.place()? {
            return entity.watch();
        }
        let engine = self.engine()?;
        let actor = self.id()?;
        let (_, object_id) = context::next_put(&engine);
        let object = ObjectCell::<Exit>::pending(object_id);
        match Services::of(&engine).watches.lock().entry(actor) {
            Entry::Occupied(shared) => return Ok(shared.get().clone()),
            Entry::Vacant(entry) => {
                entry.insert(ObjectRef::of(object.clone()));
            }
        }
        let watcher = Watcher(object.clone());
        let engine = Arc::downgrade(&engine);
        self.after_end(move |exit| {
            if let Some(engine) = engine.upgrade() {
                // The reference is dropped after the lock is released.
                let _removed = Services::of(&engine).watches.lock().remove(&actor);
            }
            match exit {
                Ok(exit) => watcher.fill(exit),
                Err(unknown) => watcher.fail(unknown),
            }
        });
        Ok(ObjectRef::of(object))
    }

    /// Calls `on_death` on a worker thread when the actor is dead for ever, or at once if it could not be created.
    ///
    /// If [`ActorHandle::watch`] would give an unknown exit as an error, `on_death` gets that error's text in [`Exit::Failed`]. The end of the
    /// runtime drops `on_death` without a call.
    ///
    /// If an actor calls this outside of its hook `started`, that actor cannot move to another node until the callback has run.
    pub fn on_death(&self, on_death: impl FnOnce(Exit) + Send + 'static) {
        let watch = OpenWatch::of_current_actor();
        self.after_death(move |exit| {
            let _watch = watch;
            on_death(exit);
        });
    }

    /// As [`ActorHandle::on_death`], for callbacks that matter only to this process.
    pub(crate) fn after_death(&self, on_death: impl FnOnce(Exit) + Send + 'static) {
        self.after_end(move |exit| on_death(exit.unwrap_or_else(|unknown| Exit::Failed(unknown.to_string()))));
    }

    /// `on_end` gets an error if the exit is unknown.
    fn after_end(&self, on_end: impl FnOnce(Result<Exit, TaskError>) + Send + 'static) {
        match self.place() {
            Ok(Place::Here(cell)) => {
                let weak: Weak<dyn AnyActor> = Arc::<ActorCell>::downgrade(cell);
                let on_exit = after_orderly_end(cell.engine(), weak, Box::new(move |exit| on_end(Ok(exit))));
                match cell.exit() {
                    Some(exit) => cell.engine().call_program("on_death", move |_| on_exit(exit)),
                    None => cell.engine().supervisor.watch(cell.id(), on_exit),
                }
            }
            Ok(Place::There(remote)) => remote.on_death(Box::new(on_end)),
            // An entity never dies.
            Ok(Place::Entity(_)) => {}
            Err(error) => {
                let exit = Exit::Failed(error.to_string());
                let call_on_worker =
                    move |engine: &Arc<Engine>| engine.call_program("on_death", move |_| on_end(Ok(exit)));
                // Without a runtime there is no worker thread, so `on_death` is not called.
                let _ = context::with_thread(|thread| call_on_worker(thread.engine()));
            }
        }
    }

    /// Links two actors: if one fails, the other one is stopped, and restarts or ends by its own policy.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// struct Stage;
    ///
    /// #[remote]
    /// impl Stage {
    ///     fn new() -> Self {
    ///         Self
    ///     }
    ///
    ///     fn work(&self, divisor: u32) -> u32 {
    ///         100 / divisor
    ///     }
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let reader = Stage::remote();
    /// let writer = Stage::remote();
    /// reader.link(&writer)?;
    /// assert!(rt.get(reader.work(0)).is_err()); // a panic
    /// assert!(rt.get(writer.watch())?.is_abnormal());
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// On a cluster, this waits for the nodes that manage the two actors. The link does not depend on this process.
    ///
    /// On a cluster, if two actors fail within the latency of one message, each can restart twice. A link between an
    /// in-process actor and an actor in a worker is an error; use `watch`.
    ///
    /// # Errors
    /// If one of the two could not be created, or the cluster does not answer.
    pub fn link<B: Send + Sync + 'static>(&self, other: &ActorHandle<B>) -> Result<()> {
        self.set_link(other, true)
    }

    /// Removes the link of [`ActorHandle::link`].
    ///
    /// # Errors
    /// If one of the two could not be created, or the cluster does not answer.
    pub fn unlink<B: Send + Sync + 'static>(&self, other: &ActorHandle<B>) -> Result<()> {
        self.set_link(other, false)
    }

    /// The numbers of waiting and of running calls. For an actor in another process, the numbers count the unsent and the unanswered calls
    /// of this process.
    /// For a plain Actix actor, messages from an `ActorRef` are counted, but messages from an `Addr` are not.
    ///
    /// # Errors
    /// Why the actor could not be created.
    pub fn load(&self) -> Result<(usize, usize), TaskError> {
        Ok(match self.place()? {
            Place::Here(cell) => {
                let (waiting, running) = cell.load();
                let messages = Services::of(cell.engine()).messages.get();
                let waiting_messages = messages.map_or(0, |messages| messages.waiting(cell.id()));
                (waiting + waiting_messages, running)
            }
            Place::There(remote) => remote.load(),
            Place::Entity(entity) => entity.load(),
        })
    }

    /// Returns a handle that does not keep the actor alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakHandle<A> {
        let place = match self.place() {
            Ok(Place::Here(cell)) => WeakPlace::Here(Arc::downgrade(cell)),
            Ok(Place::There(remote)) => WeakPlace::There(remote.downgrade()),
            Ok(Place::Entity(entity)) => WeakPlace::Entity(entity.without_timers()),
            Err(_) => WeakPlace::Nowhere,
        };
        WeakHandle(place, PhantomData)
    }

    fn callback_timer(
        &self,
        period: Duration,
        repeat: bool,
        tick: impl Fn(&Self) -> bool + Send + Sync + 'static,
    ) -> TimerHandle {
        if let Ok(Place::Here(cell)) = self.place()
            && cell.runs_here()
        {
            return start_own_timer(cell, period, repeat, tick);
        }
        let weak = self.downgrade();
        // The result tells whether the timer goes on.
        let outside_tick = move || match weak.try_upgrade() {
            Ok(Some(handle)) if handle.is_dead() => false,
            Ok(Some(handle)) => {
                let goes_on = tick(&handle);
                goes_on && repeat
            }
            // A repeating timer continues: an actor without handles still answers its remaining calls, and may get a new handle meanwhile.
            Ok(None) => repeat,
            // It is unknown whether a handle exists, so even a one-shot timer tries again.
            Err(NoAnswer) => true,
        };
        match self.place() {
            Ok(Place::Here(cell)) => cell.clone().start_timer(period, repeat, Box::new(outside_tick)),
            Ok(Place::There(remote)) => remote.start_timer((period, repeat), Box::new(outside_tick)),
            Ok(Place::Entity(entity)) => entity.start_timer((period, repeat), Box::new(outside_tick)),
            Err(_) => TimerHandle::ended(),
        }
    }

    fn named_timer<T: Data>(
        &self,
        name: &str,
        period: Duration,
        repeat: bool,
        call: impl Fn(&Self) -> ObjectRef<T> + Send + Sync + 'static,
    ) {
        let Ok(actor) = self.id() else { return };
        let latest = Arc::new(parking_lot::Mutex::default());
        let latest_in_timer = latest.clone();
        let timer = self.callback_timer(period, repeat, move |handle| {
            if LatestCall::is_done(&latest_in_timer) {
                let answer = call(handle);
                if let Some(producer) = &answer.as_object().producer() {
                    LatestCall::set(&latest_in_timer, producer);
                }
            }
            repeat
        });
        if let Ok(engine) = self.engine() {
            engine.actors.timers.name(actor, name, timer, latest);
        }
    }
}

/// As [`ActorHandle::timer`], for a timer that the actor sets itself. The timer fires even if no handle exists, since an accepted call
/// may wait for the timer.
fn start_own_timer<A: Send + Sync + 'static>(
    cell: &Arc<ActorCell>,
    period: Duration,
    repeat: bool,
    tick: impl Fn(&ActorHandle<A>) -> bool + Send + Sync + 'static,
) -> TimerHandle {
    let weak = Arc::downgrade(cell);
    // The result tells whether the timer goes on. A skipped tick does not end the timer.
    let own_tick = move || {
        let Some(cell) = weak.upgrade() else { return false };
        let is_skipped = cell.is_taken_down() && cell.engine().has_ended(&*cell);
        if is_skipped {
            return true;
        }
        let must_end = false;
        cell.run_own_tick(must_end, &|| {
            let revived = true;
            let Some(handle) = ActorHandle::to(&cell, revived) else { return false };
            let goes_on = tick(&handle);
            goes_on && repeat
        })
    };
    cell.clone().start_timer(period, repeat, Box::new(own_tick))
}

/// Fills the result of a watch. If the watcher is dropped before the actor has ended, the readers of the result get an error.
pub(crate) struct Watcher(pub(crate) Arc<ObjectCell<Exit>>);

impl Watcher {
    pub(crate) fn fill(self, exit: Exit) {
        self.0.fill(Ok(actinic_actors::runtime::slot::Stored::Live(exit)));
    }

    fn fail(self, error: TaskError) {
        self.0.fill(Err(error));
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // This also runs after `Watcher::fill`. It then has no effect, since an object keeps its first value.
        let hint = "it was shut down before the actor had ended".to_owned();
        self.0.fill(Err(TaskErrorKind::NoRuntime { hint }.into()));
    }
}

type OnExit = Box<dyn FnOnce(Exit) + Send>;

/// Delays the report of a normal exit until the state is dropped, as the host of a remote actor does.
fn after_orderly_end(engine: &Arc<Engine>, cell: Weak<dyn AnyActor>, on_death: OnExit) -> OnExit {
    let engine = Arc::downgrade(engine);
    Box::new(move |exit: Exit| {
        if exit == Exit::Normal
            && let Some(cell) = cell.upgrade()
            && let Some(engine) = engine.upgrade()
        {
            let report = move || engine.call_program("on_death", move |_| on_death(exit));
            cell.after_drop(Box::new(report));
        } else {
            on_death(exit);
        }
    })
}

/// Handles are equal if they refer to the same actor.
impl<A: Send + Sync + 'static> PartialEq for ActorHandle<A> {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl<A: Send + Sync + 'static> Eq for ActorHandle<A> {}

impl<A: Send + Sync + 'static> Hash for ActorHandle<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl<A: Send + Sync + 'static> fmt::Debug for ActorHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.place() {
            Ok(Place::Here(cell)) => write!(f, "ActorHandle({}, {:?})", cell.label(), cell.id()),
            Ok(Place::There(remote)) => write!(f, "ActorHandle({}, {:?})", remote.wire().label, remote.id()),
            Ok(Place::Entity(entity)) => write!(f, "ActorHandle({entity})"),
            Err(error) => write!(f, "ActorHandle(none: {error})"),
        }
    }
}

/// The form that a handle has within an encoded value.
#[derive(Serialize, Deserialize)]
enum EncodedHandle {
    /// The index of the handle's reference.
    Ok(codec::RefIndex),
    /// Why the actor could not be created.
    Err(TaskError),
    /// The encoded key of an entity. This form can be stored.
    Entity(bytes::Bytes),
}

impl<A: Send + Sync + 'static> Serialize for ActorHandle<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let reference: codec::AnyRef = match self.place() {
            Ok(Place::There(remote)) => remote.clone().into_ref(),
            Ok(Place::Entity(entity)) => return EncodedHandle::Entity(entity.encoded()).serialize(serializer),
            Ok(Place::Here(cell)) => {
                let shared = CoreWorker::of(cell.engine()).and_then(|core| core.host.share_hosted(cell.id()));
                match shared {
                    Some(Ok(remote)) => remote.into_ref(),
                    Some(Err(error)) => return EncodedHandle::Err(error).serialize(serializer),
                    None => Arc::new(self.clone()),
                }
            }
            Err(error) => return EncodedHandle::Err(error).serialize(serializer),
        };
        let index = codec::encode_ref(reference)
            .ok_or_else(|| ser::Error::custom("an actor's handle can be an argument or a result, but cannot be stored; store its name, or use an entity"))?;
        EncodedHandle::Ok(codec::RefIndex(index)).serialize(serializer)
    }
}

impl<'de, A: Send + Sync + 'static> Deserialize<'de> for ActorHandle<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let index = match EncodedHandle::deserialize(deserializer)? {
            EncodedHandle::Ok(codec::RefIndex(index)) => index,
            EncodedHandle::Err(error) => return Ok(Self::nowhere(error)),
            EncodedHandle::Entity(key) => {
                let entity = (entities().decoded)(std::any::TypeId::of::<A>(), type_name::<A>(), &key);
                let handle = match entity {
                    Ok(entity) => Self::of_entity(entity),
                    Err(error) => Self::nowhere(error),
                };
                return Ok(handle);
            }
        };
        let reference = codec::decode_ref(index)
            .ok_or_else(|| de::Error::custom("an actor's handle can only be decoded as part of an object"))?;
        let wrong_class = || de::Error::custom("the handle belongs to another class");
        match RemoteActor::of_ref(&reference) {
            Some(remote) if remote.wire().type_name == type_name::<A>() => Ok(Self::there(remote)),
            Some(_) => Err(wrong_class()),
            None => match reference.downcast::<Self>() {
                Ok(local) => Ok(Self::clone(&local)),
                Err(_) => Err(wrong_class()),
            },
        }
    }
}

/// The reason of a restart by [`ActorHandle::restart`].
const RESTARTED: &str = "it was restarted on request";
