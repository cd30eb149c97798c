//! Starts plain Actix actors, and finds them by name.

use std::sync::Arc;

use actinic_actors::{
    options::{Lifetime, MAX_PENDING_CALLS_DEFAULT},
    runtime::{actor::AnyActor, context, engine::Engine},
    supervision::{Backoff, Exit, RestartPolicy},
    type_names::type_name,
};
use actinic_gcs::ActorId;
use actix::prelude::*;
use serde::{de::DeserializeOwned, Serialize};

use super::{
    host::{self, Hosting, Place},
    lives::Lives,
    proxy::{ActixActor, ActixActorHandle, Source},
    reference::{ActorRef, Hosted},
    AskError,
};
use crate::{
    actor::{try_create, Creation, Place as ActorPlace},
    error::{Error, Result},
    message::system::MessageSystem,
    object_ref::opaque::Opaque,
    runtime::services::{Services, StopBy},
    task::arg::Arg,
    Runtime,
};

/// The maximum number of attempts of `get_if_exists`. An attempt is repeated if it finds an actor that is just ending.
const LOOKUPS_MAX: usize = 64;

/// The options of a plain Actix actor, such as its name, its limit of restarts and its supervisor.
///
/// ```
/// use actinic::{supervision::Strategy, Runtime, SpawnOptions};
/// use actix::prelude::*;
///
/// struct Mailer;
///
/// impl Actor for Mailer {
///     type Context = Context<Self>;
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let supervisor = rt.supervisor().strategy(Strategy::OneForAll).start()?;
///     let options = SpawnOptions::new().name("mailer").max_restarts(5).supervisor(&supervisor);
///     let mailer: Addr<Mailer> = options.restartable(|_ctx| Mailer)?;
///     assert!(mailer.connected());
///     assert!(options.restartable(|_ctx| Mailer).is_err()); // the name is taken
///     Ok(())
/// }
/// ```
///
/// These are the options of [class actors](crate::options::ClassOptions), plus a thread and a mailbox. Unlike for a class, there is no
/// limit of restarts by default. Resources, placement, `max_pending_calls` and `overflow` apply to [`spawn_remote_actor`], and `mailbox`
/// applies to all other ways to start an actor.
#[must_use]
pub struct SpawnOptions {
    pub(super) creation: Creation<ActixActor>,
    pub(super) own_thread: bool,
    pub(super) mailbox: Option<usize>,
    pub(super) given: GivenRestarts,
    /// Whether these options start an actor of `supervise`.
    pub(super) is_for_supervise: bool,
}

/// The restart options that the program has set explicitly. When [`supervise`](super::supervise) restarts an actor after `ctx.stop()`,
/// these options apply instead of the defaults.
#[derive(Clone, Copy, Default)]
pub(super) struct GivenRestarts {
    pub(super) policy: Option<RestartPolicy>,
    pub(super) backoff: Option<Backoff>,
}

impl Default for SpawnOptions {
    fn default() -> Self {
        let options = Self {
            creation: Creation::default(),
            own_thread: false,
            mailbox: None,
            given: GivenRestarts::default(),
            is_for_supervise: false,
        };
        options.max_restarts(-1)
    }
}

impl Clone for SpawnOptions {
    fn clone(&self) -> Self {
        let Creation { options, is_in_process, .. } = &self.creation;
        Self {
            creation: Creation { options: options.clone(), checkpoints: None, is_in_process: *is_in_process },
            ..*self
        }
    }
}

impl std::fmt::Debug for SpawnOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("SpawnOptions");
        fields
            .field("options", &self.creation.options)
            .field("own_thread", &self.own_thread)
            .field("mailbox", &self.mailbox)
            .finish()
    }
}

impl SpawnOptions {
    /// The default options: a shared arbiter, the default mailbox of Actix (16 messages), and no limit of restarts.
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives the actor its own thread, so its handlers may block. The thread ends with the actor, and so do other Actix actors that
    /// the actor has started there.
    pub fn own_thread(mut self) -> Self {
        self.own_thread = true;
        self
    }

    /// The capacity of the mailbox for `try_send` and `send`.
    pub fn mailbox(mut self, messages: usize) -> Self {
        self.mailbox = Some(messages.max(1));
        self
    }

    /// The namespace and the name of the actor, if it has a name.
    fn full_name<'a>(&'a self, engine: &'a Engine) -> Option<(&'a str, &'a str)> {
        let options = &self.creation.options;
        let name = options.name.as_deref()?;
        let namespace = options.namespace.as_deref().unwrap_or(&engine.config.namespace);
        Some((namespace, name))
    }
}

crate::__actor_options!([] SpawnOptions, ActixActor, [], given);

/// Returns the reference to an actor of this process, if it has an address.
type Lookup<A> = Box<dyn Fn() -> Option<Hosted<A>> + Send + Sync>;

/// Starts a plain Actix actor on a thread of the runtime, so the caller needs no Actix system. `factory` creates the actor's state, at the
/// start and after each panic.
///
/// Each handler needs [`#[remote_message]`](macro@crate::remote_message). [`ActorRef`] has an example.
///
/// Any panic of the actor is a crash: in a handler, a response future, a timer, a stream or `started`. The state and everything in
/// the actor's context are dropped. After a back-off of at most 30 s, `restarting` and `started` are called on a new state. There
/// is no limit of restarts unless [`max_restarts`](SpawnOptions::max_restarts) is set.
///
/// An actor that stops its context has ended, and does not restart under any policy. As in Actix, a timer or stream in its context keeps it
/// alive after its last reference is dropped.
///
/// # Errors
/// `NoRuntime` if no runtime is running. It also fails if a thread cannot be started.
pub fn spawn_actor<A>(factory: impl Fn() -> A + Send + Sync + 'static) -> Result<ActorRef<A>>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    spawn_actor_with(SpawnOptions::new(), factory)
}

/// As [`spawn_actor`], with options.
///
/// # Errors
/// If no runtime is running, the name is taken, or an option is invalid.
pub fn spawn_actor_with<A>(
    options: SpawnOptions,
    factory: impl Fn() -> A + Send + Sync + 'static,
) -> Result<ActorRef<A>>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    let engine = context::with_thread(|thread| thread.engine().clone())?;
    let place = Place::new(&engine, options.own_thread, options.mailbox)?;
    let (address, hosting) = host::start(place, Box::new(factory));
    register(engine, &options, address, hosting)
}

/// Creates the proxy for a host, and registers the actor with the runtime.
pub(super) fn register<A>(
    engine: Arc<Engine>,
    options: &SpawnOptions,
    address: Addr<A>,
    hosting: Arc<Hosting<A>>,
) -> Result<ActorRef<A>>
where
    A: Actor<Context = Context<A>>,
{
    if options.creation.options.max_pending_calls != MAX_PENDING_CALLS_DEFAULT {
        hosting.lives.end();
        let value = options.creation.options.max_pending_calls.to_string();
        let hint = format!("`{}` runs in this process; set `mailbox`", type_name::<A>());
        return Err(Error::Setting { name: "max_pending_calls", value, hint });
    }
    let lives = hosting.lives.clone();
    let weak_address = address.downgrade();
    let weak_hosting = Arc::downgrade(&hosting);
    let lookup: Lookup<A> = Box::new(move || {
        let address = weak_address.upgrade()?;
        let hosting = weak_hosting.upgrade()?;
        Some(Hosted { address: Arc::new(address), hosting })
    });
    lives.set_lookup(Arc::new(lookup));
    let is_detached = options.creation.options.lifetime == Lifetime::Detached;
    let is_supervised = options.creation.options.supervisor.is_some();
    let found = match find_or_create::<A>(&engine, options, &lives) {
        Ok(found) => found,
        Err(error) => {
            lives.end();
            return Err(error);
        }
    };
    let is_another_actor = options.creation.options.get_if_exists && found.address() != Some(&address);
    if is_another_actor {
        lives.end();
        return Ok(found);
    }
    let proxy = found.proxy;
    let place = proxy.place()?;
    if let ActorPlace::Here(cell) = place {
        // If a dead actor with this name still drops its state, the first life waits for the constructor of the proxy.
        let is_predecessor_dropping =
            options.full_name(&engine).is_some_and(|(namespace, name)| engine.actors.is_dropping(namespace, name));
        let proxy_cell: Arc<dyn AnyActor> = cell.clone();
        lives.begin(&proxy_cell, proxy.clone(), is_predecessor_dropping);
    }
    let weak_proxy = proxy.downgrade();
    let lives_to_stop = lives.clone();
    let stopper = Arc::new(move || {
        let proxy = weak_proxy.upgrade()?;
        if lives_to_stop.is_on_this_thread() {
            let exit = proxy.watch();
            lives_to_stop.end_on_this_thread();
            // If the actor itself has begun the drain, the actor cannot be polled here. So its proxy is stopped in any case.
            let cell = lives_to_stop.proxy()?;
            cell.stop();
            return Some(exit);
        }
        Some(super::reference::close(&lives_to_stop, &proxy))
    });
    let id = proxy.id()?;
    let kept_address = if is_detached { Some(address.clone()) } else { None };
    let stop_by = if lives.stops_with_type() { StopBy::Type(lives.type_name) } else { StopBy::Itself(stopper) };
    let on_death = Services::stop_in_order(&engine, id, is_supervised, stop_by);
    let weak_engine = Arc::downgrade(&engine);
    MessageSystem::of(&engine).local_actors.0.lock().insert(id, lives.clone());
    proxy.after_death(move |exit| {
        // This callback reports a kill, since before and between its lives the proxy has no state whose `Drop` could report it.
        if exit == Exit::Killed || lives.proxy().is_some_and(|proxy| proxy.is_killed()) {
            lives.killed.close();
        }
        lives.end();
        if let Some(engine) = weak_engine.upgrade() {
            MessageSystem::of(&engine).local_actors.0.lock().remove(&id);
        }
        drop(kept_address);
        on_death(exit);
    });
    Ok(ActorRef { proxy, hosted: Some(Hosted { address: Arc::new(address), hosting }) })
}

/// Creates the proxy of `lives`. With `get_if_exists`, the result has an address, and may refer to another actor.
fn find_or_create<A: Actor<Context = Context<A>>>(
    engine: &Arc<Engine>,
    options: &SpawnOptions,
    lives: &Arc<Lives>,
) -> Result<ActorRef<A>> {
    let may_exist = options.creation.options.get_if_exists;
    let attempt = || {
        let named_proxy = options.full_name(engine).and_then(|(namespace, name)| engine.actors.find(namespace, name));
        let name_holder = named_proxy.and_then(|proxy| lives_of(engine, proxy.id()));
        match name_holder {
            Some(holder) if holder.is_closing() => holder.wait_for_end(),
            Some(holder) if !may_exist => holder.wait_if_unreferenced(),
            _ => {}
        }
        let creation = Creation { is_in_process: true, ..options.clone().creation };
        let source = Source::Here(lives.clone().into());
        let proxy = try_create::<ActixActor>((Arg::Value(source),), creation)?;
        if may_exist {
            reference_to(proxy)
        } else {
            // The actor is from a factory. `register` takes only the proxy from this reference, and adds the address.
            Ok(ActorRef { proxy, hosted: None })
        }
    };
    // The last attempt follows the loop, and its result is returned in any case.
    for _ in 1..LOOKUPS_MAX {
        let found = attempt();
        let has_ended = matches!(found, Err(Error::Ask(AskError::Gone { .. })));
        if !has_ended {
            return found;
        }
    }
    attempt()
}

/// The `Lives` of a proxy, if its plain actor is from a factory of this process.
fn lives_of(engine: &Arc<Engine>, proxy: ActorId) -> Option<Arc<Lives>> {
    MessageSystem::of(engine).local_actors.0.lock().get(&proxy).cloned()
}

/// Starts a plain Actix actor on any node of the cluster, or in this process if there is no cluster. Each life begins with a copy of
/// `state`.
///
/// Its reference can be passed to tasks and actors, and found by its name in any process. Its handlers need `#[remote_message]`.
///
/// ```
/// use actinic::{prelude::*, spawn_remote_actor, SpawnOptions};
/// use actix::{Actor, Context, Handler, Message, Supervised};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Sum(u64);
///
/// impl Actor for Sum {
///     type Context = Context<Self>;
/// }
///
/// impl Supervised for Sum {}
///
/// #[derive(Message, Serialize, Deserialize)]
/// #[rtype(result = "u64")]
/// struct Add(u64);
///
/// #[remote_message]
/// impl Handler<Add> for Sum {
///     type Result = u64;
///
///     fn handle(&mut self, Add(number): Add, _ctx: &mut Context<Self>) -> u64 {
///         self.0 += number;
///         self.0
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let _sum = spawn_remote_actor(SpawnOptions::new().name("sum"), Sum(1))?;
/// let found = rt.get_actor_ref::<Sum>("sum")?;
/// assert_eq!(futures::executor::block_on(found.send(Add(2)))?, 3);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// The actor ends with its last reference, like a class actor, and so do the timers, streams and spawned futures of its context. A panic is
/// a crash, as for [`spawn_actor`]. The hook `restarting` does not run after the loss of the actor's process.
///
/// `ctx.address()` belongs to the actor's process. Messages to that address are lost with the process, or if the actor panics during a
/// stop. `ctx.set_mailbox_capacity` bounds only that address; to bound the messages of references, use `max_pending_calls`.
///
/// The actor wakes for each message, and Actix then polls all futures of its context. So thousands of pending
/// `ResponseActFuture`s make each message slow; use `ResponseFuture` for long waits.
///
/// The actor cannot move from a drained node. Stop the actor, or end the node so that the actor restarts elsewhere.
///
/// # Errors
/// If no runtime is running, the state cannot be encoded, no handler has `#[remote_message]`, the name is taken, or an option is invalid.
pub fn spawn_remote_actor<A>(options: SpawnOptions, state: A) -> Result<ActorRef<A>>
where
    A: Actor<Context = Context<A>> + Supervised + Serialize + DeserializeOwned,
{
    // Only checks that a handler is registered. The constructor of the proxy looks up the codec again.
    super::proxy::actor_codec(type_name::<A>())?;
    if let Some(capacity) = options.mailbox {
        let hint = format!("`{}` can run in another process; set `max_pending_calls`", type_name::<A>());
        return Err(Error::Setting { name: "mailbox", value: capacity.to_string(), hint });
    }
    let encoded_state = Opaque::of(&state)?;
    let source =
        Source::Value { actor: type_name::<A>().to_owned(), state: encoded_state, own_thread: options.own_thread };
    let may_exist = options.creation.options.get_if_exists;
    let ends_with_job = options.creation.options.lifetime == Lifetime::Job;
    let is_supervised = options.creation.options.supervisor.is_some();
    let proxy = try_create::<ActixActor>((Arg::Value(source),), options.creation)?;
    if may_exist {
        return reference_to(proxy);
    }
    if ends_with_job {
        let engine = context::with_thread(|thread| thread.engine().clone())?;
        let weak_proxy = proxy.downgrade();
        let id = proxy.id()?;
        let stopper = Arc::new(move || {
            let proxy = weak_proxy.upgrade()?;
            Some(proxy.stop())
        });
        let on_death = Services::stop_in_order(&engine, id, is_supervised, StopBy::Itself(stopper));
        proxy.after_death(on_death);
    }
    Ok(ActorRef { proxy, hosted: None })
}

/// Asks a proxy for its plain actor.
fn reference_to<A: Actor<Context = Context<A>>>(proxy: ActixActorHandle) -> Result<ActorRef<A>> {
    let gone = || AskError::Gone { actor: type_name::<A>(), message: "the lookup" };
    let (actor_type, lives) = match describe(&proxy) {
        Ok(description) => description,
        Err(error) => {
            let is_unreferenced = matches!(proxy.place(), Ok(ActorPlace::Here(cell)) if !cell.is_held());
            if is_unreferenced {
                return Err(gone().into());
            }
            return Err(error.into());
        }
    };
    if actor_type != type_name::<A>() {
        return Err(Error::WrongClass { name: format!("{:?}", *proxy), class: type_name::<A>() });
    }
    let Some(lives) = lives else { return Ok(ActorRef { proxy, hosted: None }) };
    let hosted = look_up(&lives).ok_or_else(gone)?;
    Ok(ActorRef { proxy, hosted: Some(hosted) })
}

/// A new address of an actor from a factory, if the address comes in time to keep the actor alive.
fn look_up<A: Actor>(lives: &Lives) -> Option<Hosted<A>> {
    let untyped = lives.lookup()?;
    let lookup = untyped.downcast_ref::<Lookup<A>>()?;
    // The address is created before the check, since the check asks whether this address keeps the actor alive.
    let hosted = lookup();
    if lives.is_kept() {
        hosted
    } else {
        None
    }
}

/// The type of the plain actor of `proxy`, and its `Lives` if the actor is from a factory.
fn describe(proxy: &ActixActorHandle) -> Result<(String, Option<crate::Local<Lives>>), crate::TaskError> {
    // A simulation cannot wait for an answer.
    if let Ok(engine) = context::with_thread(|thread| thread.engine().clone())
        && engine.threads.are_simulated
        && let Ok(id) = proxy.id()
        && let Some(lives) = lives_of(&engine, id)
    {
        return Ok((lives.type_name.to_owned(), Some(lives.into())));
    }
    proxy.__describe().get()
}

impl Runtime {
    /// Finds the plain Actix actor with this name in the namespace of the runtime. It blocks while the actor starts or restarts.
    ///
    /// [`SpawnOptions::name`] gives an actor a name, and [`ActorRef::address`] returns its `Addr`. [`spawn_remote_actor`] has an example.
    ///
    /// # Errors
    /// If no actor has this name, or the actor has another type.
    pub fn get_actor_ref<A: Actor<Context = Context<A>>>(&self, name: &str) -> Result<ActorRef<A>> {
        let proxy = self.get_actor(name)?;
        reference_to(proxy).map_err(|error| match error {
            Error::WrongClass { .. } => Error::WrongClass { name: name.to_owned(), class: type_name::<A>() },
            Error::Ask(AskError::Gone { .. }) => {
                Error::NoSuchActor { name: name.to_owned(), namespace: self.engine.config.namespace.clone() }
            }
            other => other,
        })
    }
}
