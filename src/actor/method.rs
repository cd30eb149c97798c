//! Methods of actors: how a call reaches its actor, in this process or another one.

pub(crate) mod inline;

use std::{
    marker::PhantomData,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
};

use actinic_actors::{
    core_worker::{actor_client::RemoteActor, ReceivedArgs, ReceivedTask},
    error::{TaskError, TaskErrorKind},
    options::{Lifetime, TaskOptions},
    protocol::RunTask,
    runtime::{
        actor::{inflight::Inflight, ActorCell, AnyActor, Call, MethodInfo, Ran, StateLock},
        context::{self, ThreadState},
        counters::Count,
        dependencies::MissingArgs,
        engine::Engine,
        services::refused_by_drain,
        slot::{Dependent, Waiter},
        task::{CallsBefore, Task, TaskKind},
    },
};
use actinic_gcs::{FunctionId, TaskId};
use futures::future::BoxFuture;

use crate::{
    actor::{remote::RegisteredMethod, replay::replay_call, stop, ActorHandle, Place},
    entity::{self, class::EntityMethod, policy::CallPolicy, Sender},
    object_ref::ObjectRef,
    task::arg::ArgSet,
    task::output::Output,
    task::task_cell::{Body, Given, Invoke, TaskCell},
};

/// A method of an actor. Implemented by `#[remote]`.
pub trait Method: Send + Sync + 'static {
    /// The actor class.
    type Actor: Send + Sync + 'static;
    /// The arguments, each by value or by reference.
    type Args: ArgSet;
    /// The results.
    type Out: Output;
    /// Properties of the method for the mailbox.
    const INFO: &'static MethodInfo;
    /// Whether its class is one of entities.
    const IS_OF_ENTITY: bool = false;
    /// Whether its calls are the events of a durable entity (option `event`).
    const IS_EVENT: bool = false;
    /// The names of its parameters with spaces between them, and a hash of its body if it is an event.
    const SOURCE: (&'static str, u64) = ("", 0);
    /// Whether it runs on the caller's thread if the actor is idle (option `inline`).
    const IS_INLINE: bool = false;
    /// Whether it answers by a [`Reply`](crate::Reply).
    const HAS_REPLY: bool = false;
    /// Whether it returns a `Result`.
    const IS_FALLIBLE: bool = false;
    /// Whether it is the request to stop an actor of another process.
    const IS_STOP: bool = false;
    /// Its option `max_task_retries`, which replaces that of the actor.
    #[must_use]
    fn max_task_retries() -> Option<u32> {
        None
    }
    /// Its options as a method of a durable entity.
    fn policy() -> CallPolicy {
        CallPolicy::default()
    }
    /// The id. The macro computes it once.
    fn id() -> FunctionId
    where
        Self: Sized,
    {
        method_id::<Self>()
    }
    /// Runs the method with exclusive access.
    fn run(state: &mut Self::Actor, params: <Self::Args as ArgSet>::Params) -> Body<<Self::Out as Output>::Value>;
    /// Runs the method with shared access, if it takes `&self`.
    fn run_shared(state: &Self::Actor, params: <Self::Args as ArgSet>::Params) -> Body<<Self::Out as Output>::Value>;
    /// Starts the method, if it is `async`.
    fn start(
        state: StateLock<Self::Actor>,
        params: <Self::Args as ArgSet>::Params,
    ) -> BoxFuture<'static, Given<<Self::Out as Output>::Value>>;
}

/// The only use of a [`Method`] implementation by generated code, so that an invalid type causes only one error.
pub struct RemoteMethod<S: Send + Sync + 'static, A, R> {
    /// [`call`].
    pub call: fn(&ActorHandle<S>, A) -> R,
    /// Stores a call as a message to an entity.
    pub send: fn(Sender, A) -> ObjectRef<()>,
    /// The entry by which the actor's process finds the method.
    pub registered: RegisteredMethod,
}

impl<S: Send + Sync + 'static, A, R> RemoteMethod<S, A, R> {
    /// Creates the entry of `M`.
    #[must_use]
    pub const fn of<M: Method<Actor = S, Args = A>>() -> Self
    where
        M::Out: Output<Refs = R>,
    {
        // Decided at compile time, so that other classes get none of the code for entities.
        let entity = if M::IS_OF_ENTITY { Some(EntityMethod::of::<M>()) } else { None };
        let call = if M::IS_OF_ENTITY { entity::call::call::<M> } else { call::<M> };
        let (id, import, replay) = (method_id::<M>, import_call::<M>, replay_call::<M>);
        let send = if M::IS_OF_ENTITY { Sender::send::<M> } else { Sender::refuse::<A> };
        Self { call, send, registered: RegisteredMethod { id, info: M::INFO, import, replay, entity } }
    }
}

/// [`Invoke`] for methods.
pub struct MethodCall<M: Method> {
    actor: Arc<ActorCell<M::Actor>>,
    caller: TaskId,
    /// Whether it counts as a handle, while it waits for its reply.
    holds_actor: AtomicBool,
    method: PhantomData<fn() -> M>,
}

impl<M: Method> Invoke for MethodCall<M> {
    type Args = M::Args;
    type Out = M::Out;
    const HAS_REPLY: bool = M::HAS_REPLY;
    const IS_INLINE: bool = M::IS_INLINE;

    fn execute(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) {
        // A method runs in a turn of its actor, so this cell is never in a queue of tasks.
    }

    fn help(cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) -> bool {
        cell.kind.actor.help_call(&cell.head)
    }

    fn function() -> Option<FunctionId> {
        // The call never leaves this process, but it may be logged. The effect of a stream depends on its reader, so it needs a checkpoint.
        (!M::Out::IS_STREAM).then(M::id)
    }

    fn pass_to_actor(cell: &Arc<TaskCell<Self>>) {
        // Large arguments may still be on their way to this node.
        let plain = cell.head.dependencies().is_none();
        cell.kind.actor.offer(cell.clone(), plain, None);
        if !plain {
            arm(cell);
        }
    }

    fn arguments_ready(cell: &TaskCell<Self>) {
        cell.kind.actor.call_ready(cell);
    }

    fn failed(cell: &TaskCell<Self>) {
        if cell.head.is_cancelled() {
            cell.kind.actor.on_cancelled_call(cell);
        }
        if cell.head.dependencies().is_some() && !cell.kind.actor.node().is_down() {
            Self::arguments_ready(cell);
        }
    }

    fn is_actor_ended(cell: &TaskCell<Self>) -> bool {
        cell.kind.actor.is_taken_down() && cell.kind.actor.is_ending()
    }

    fn local_actor(cell: &TaskCell<Self>) -> Option<Arc<dyn AnyActor>> {
        Some(cell.kind.actor.clone())
    }

    fn on_deferred(cell: &TaskCell<Self>, waits: bool) {
        let MethodCall { actor, holds_actor, .. } = &cell.kind;
        // On a cluster, the owner of the actor counts an unanswered call as a handle.
        let holds = waits && actor.options().lifetime == Lifetime::Job && actor.hold(true);
        if holds_actor.swap(holds, Ordering::AcqRel) {
            actor.clone().handle_gone();
        }
    }

    fn calls_before(cell: &TaskCell<Self>) -> CallsBefore {
        cell.kind.actor.calls_before(cell)
    }

    fn may_retry(cell: &TaskCell<Self>, error: Option<&TaskError>) -> bool {
        // After a crash the actor returns the call to its mailbox. This only keeps the arguments for it.
        error.is_none() && cell.head.attempts() < Self::max_task_retries(cell)
    }

    fn max_task_retries(cell: &TaskCell<Self>) -> u32 {
        M::max_task_retries().unwrap_or_else(|| cell.kind.actor.max_task_retries())
    }

    fn is_saved_change(cell: &TaskCell<Self>) -> bool {
        M::INFO.exclusive && cell.kind.actor.saves_each_call()
    }
}

impl<M: Method> TaskCell<MethodCall<M>> {
    fn run_with(
        self: &Arc<Self>,
        run: impl FnOnce(<M::Args as ArgSet>::Params) -> Body<<M::Out as Output>::Value>,
    ) -> Ran {
        let node = self.kind.actor.node();
        match self.params() {
            Some(Ok(params)) => match self.run_body(node, || run(params)) {
                Ok(_) => Ran::Done,
                Err(panic) => Ran::Crashed(panic),
            },
            Some(Err(error)) => {
                self.end(node, Err(error));
                Ran::Done
            }
            None => Ran::Done,
        }
    }
}

impl<M: Method> Call<M::Actor> for TaskCell<MethodCall<M>> {
    fn method(&self) -> &'static MethodInfo {
        M::INFO
    }

    fn caller(&self) -> TaskId {
        self.kind.caller
    }

    fn run(self: Arc<Self>, state: &mut M::Actor) -> Ran {
        self.run_with(|params| M::run(state, params))
    }

    fn run_shared(self: Arc<Self>, state: &M::Actor) -> Ran {
        self.run_with(|params| M::run_shared(state, params))
    }

    fn keep(&self, future: Arc<Inflight>) {
        self.keep_future(future);
    }

    fn start(self: Arc<Self>, state: StateLock<M::Actor>) -> BoxFuture<'static, ()> {
        let node = self.kind.actor.node().clone();
        match self.params() {
            Some(Ok(params)) => {
                let future = self.observed_later(M::start(state, params));
                Box::pin(self.settle_later(node, future))
            }
            // The call keeps its future until it ends, so it may end only once it has one.
            Some(Err(error)) => Box::pin(async move { self.end(&node, Err(error)) }),
            None => Box::pin(async move { self.let_go_of_future() }),
        }
    }
}

/// Waits for the arguments of a call.
struct Edge<K: Invoke> {
    cell: Arc<TaskCell<K>>,
    missing: MissingArgs,
}

impl<K: Invoke> Dependent for Edge<K> {
    fn dependency_ready(self: Arc<Self>) {
        if self.missing.one_ready() {
            K::arguments_ready(&self.cell);
        }
    }
}

/// Registers a call with each missing argument.
pub(crate) fn arm<K: Invoke>(cell: &Arc<TaskCell<K>>) {
    let edge = Arc::new(Edge { cell: cell.clone(), missing: MissingArgs::default() });
    cell.each_dependency(&mut |object| {
        edge.missing.add_one();
        if object.register(Waiter::Dependent(edge.clone())).is_none() {
            let _ = edge.missing.one_ready();
        }
    });
    if edge.missing.one_ready() {
        K::arguments_ready(cell);
    }
}

/// Calls the method `M` of the actor behind `handle`.
pub fn call<M: Method>(handle: &ActorHandle<M::Actor>, args: M::Args) -> <M::Out as Output>::Refs {
    match handle.place() {
        Ok(Place::Here(actor)) => call_here::<M>(actor, args),
        Ok(Place::There(actor)) => call_there::<M>(actor, args),
        Ok(Place::Entity(entity)) => M::Out::failed(entity.unsupported("a method of another class"), None),
        Err(error) => M::Out::failed(error, None),
    }
}

fn call_here<M: Method>(actor: &Arc<ActorCell<M::Actor>>, args: M::Args) -> <M::Out as Output>::Refs {
    actor.prefetch(None);
    let called = context::with_thread(|thread| call_on::<M>(thread, actor, args));
    called.unwrap_or_else(|error| M::Out::failed(error, None))
}

/// Calls an actor of this process.
#[inline]
pub(crate) fn call_on<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    if !M::IS_INLINE {
        return call_as_task::<M>(thread, actor, args);
    }
    inline::try_call::<M>(thread, actor, args).unwrap_or_else(|args| call_inline_as_task::<M>(thread, actor, args))
}

/// Few inline calls need this. Out of line, it takes no room among their instructions.
#[cold]
fn call_inline_as_task<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    call_as_task::<M>(thread, actor, args)
}

#[inline]
fn call_as_task<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    let cell = new_call::<M>(thread, actor, args);
    let refs = M::Out::refs(&cell);
    offer(thread, actor, cell);
    refs
}

#[inline]
pub(crate) fn new_call<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> Arc<TaskCell<MethodCall<M>>> {
    TaskCell::new(thread, &M::INFO.name, TaskKind::Method(actor.id()), args, None, |parent| MethodCall {
        actor: actor.clone(),
        holds_actor: AtomicBool::new(false),
        caller: thread.caller(parent),
        method: PhantomData,
    })
}

/// Registers a new call. Returns `false` if a drain has refused it.
#[inline]
pub(crate) fn register<K: Invoke>(thread: &ThreadState, node: &Arc<Engine>, cell: &Arc<TaskCell<K>>) -> bool {
    node.register_weak(&cell.head, Arc::downgrade(cell) as Weak<dyn Task>, thread);
    thread.counters.add(Count::ActorCalls, 1);
    let is_refused = thread.is_refused_by(node, cell.head.parent);
    if is_refused {
        cell.fail(refused_by_drain());
    }
    !is_refused
}

/// Registers a new call, and adds it to the mailbox of its actor.
#[inline]
pub(crate) fn offer<A, K>(thread: &ThreadState, actor: &Arc<ActorCell<A>>, cell: Arc<TaskCell<K>>)
where
    A: Send + Sync + 'static,
    K: Invoke,
    TaskCell<K>: Call<A>,
{
    if !register(thread, actor.node(), &cell) {
        return;
    }
    if cell.head.dependencies().is_some() {
        // The call is added to the mailbox before its arguments are registered, so that an argument that becomes ready finds it
        // there.
        actor.offer(cell.clone(), false, Some(thread));
        arm(&cell);
    } else if K::IS_INLINE {
        actor.offer_inline(cell, thread);
    } else {
        actor.offer(cell, true, Some(thread));
    }
}

// --- in other processes ----------------------------------------------------------------------------------------------

/// [`Invoke`] for methods of actors in other processes.
pub struct RemoteCall<M: Method> {
    /// A completed call no longer needs its actor. A pending call is kept by the actor.
    actor: Weak<RemoteActor>,
    caller: TaskId,
    max_retries: u32,
    method: PhantomData<fn() -> M>,
}

/// The id of `M`, by which the actor's process finds it.
#[must_use]
pub fn method_id<M: Method>() -> FunctionId {
    FunctionId::of(std::any::type_name::<M>(), "")
}

impl<M: Method> Invoke for RemoteCall<M> {
    type Args = M::Args;
    type Out = M::Out;
    const HAS_REPLY: bool = M::HAS_REPLY;
    const CAN_LEAVE: bool = true;
    const IS_ASYNC: bool = M::INFO.is_async && !M::INFO.exclusive;
    const IS_EXCLUSIVE: bool = M::INFO.exclusive;

    fn execute(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) {
        // The call runs in the actor's process, so this cell is never in a queue of tasks.
    }

    fn help(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) -> bool {
        false
    }

    fn arguments_ready(cell: &TaskCell<Self>) {
        if let Some(actor) = cell.kind.actor.upgrade() {
            actor.call_ready(&cell.head, cell.kind.caller);
        }
    }

    fn failed(cell: &TaskCell<Self>) {
        if let Some(actor) = cell.kind.actor.upgrade().filter(|_| cell.head.is_cancelled()) {
            actor.on_cancelled_call();
        }
        if cell.head.dependencies().is_some() && context::with_thread(|_| ()).is_ok() {
            Self::arguments_ready(cell);
        }
    }

    fn on_error(cell: &TaskCell<Self>, error: &TaskError) {
        // A stop that was sent to a lost worker must reach the next one, whatever `max_task_retries` is.
        let is_lost_stop = M::IS_STOP && matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. });
        if let Some(actor) = cell.kind.actor.upgrade().filter(|actor| is_lost_stop && !actor.is_ended()) {
            stop::send(&actor);
        }
    }

    fn function() -> Option<FunctionId> {
        Some(M::id())
    }

    fn caller(cell: &TaskCell<Self>) -> Option<TaskId> {
        (cell.kind.caller != cell.head.parent).then_some(cell.kind.caller)
    }

    fn may_retry(cell: &TaskCell<Self>, error: Option<&TaskError>) -> bool {
        // The sender of the calls decides whether to retry after a loss. This only keeps the arguments for it.
        error.is_none() && cell.head.attempts() < cell.kind.max_retries
    }

    fn max_task_retries(cell: &TaskCell<Self>) -> u32 {
        cell.kind.max_retries
    }
}

pub(crate) fn call_there<M: Method>(actor: &Arc<RemoteActor>, args: M::Args) -> <M::Out as Output>::Refs {
    let called = context::with_thread(|thread| {
        let kind = TaskKind::Method(actor.id());
        let cell = TaskCell::<RemoteCall<M>>::new(thread, &M::INFO.name, kind, args, None, |parent| RemoteCall {
            actor: Arc::downgrade(actor),
            caller: thread.caller(parent),
            max_retries: M::max_task_retries().unwrap_or(actor.wire().max_task_retries),
            method: PhantomData,
        });
        if M::IS_STOP {
            // Its answer is always an error. An embedded runtime has no such call, so the state API omits it.
            let _ = cell.head.mark_counted();
        }
        let refs = M::Out::refs(&cell);
        let task: Arc<dyn Task> = cell.clone();
        let other = actor.engine_other_than(&thread.node);
        let node = other.as_ref().unwrap_or(&thread.node);
        node.register(&task, thread);
        thread.counters.add(Count::ActorCalls, 1);
        if thread.is_refused_by(node, cell.head.parent) && !M::IS_STOP {
            cell.fail(refused_by_drain());
            return refs;
        }
        // The call gets its place in the order before its arguments are registered, so that an argument that becomes ready finds it
        // there.
        let plain = cell.head.dependencies().is_none();
        actor.call(task, cell.kind.caller, plain);
        if !plain {
            arm(&cell);
        }
        refs
    });
    called.unwrap_or_else(|error| M::Out::failed(error, None))
}

/// Converts a call from another process into one of this process. [`Task::pass_to_actor`] follows.
///
/// # Errors
/// If the number of arguments is wrong, or the actor has another class.
pub fn import_call<M: Method>(
    args: ReceivedArgs<'_>,
    actor: Arc<dyn AnyActor>,
    run: RunTask,
) -> Result<ReceivedTask, TaskError> {
    let RunTask { parent, caller, num_returns, .. } = run;
    let of_class = actor.into_any().downcast::<ActorCell<M::Actor>>();
    let actor = of_class.map_err(|_| {
        TaskErrorKind::codec(std::any::type_name::<M::Actor>(), "the actor is of another class".to_owned())
    })?;
    let args = M::Args::import(args)?;
    let several = || TaskOptions { num_returns: Some(num_returns as usize), ..TaskOptions::default() };
    let options = (num_returns != 1).then(|| Arc::new(several()));
    let name_and_kind = (&M::INFO.name, TaskKind::Method(actor.id()));
    let cell = TaskCell::<MethodCall<M>>::imported(&run, name_and_kind, Some(args), options, || MethodCall {
        actor: actor.clone(),
        holds_actor: AtomicBool::new(false),
        caller: caller.unwrap_or(parent),
        method: PhantomData,
    });
    let objects = M::Out::objects(&cell);
    let task: Arc<dyn Task> = cell.clone();
    cell.head.keep_here();
    let _ = context::with_thread(|thread| thread.node.register(&task, thread));
    Ok(ReceivedTask { task, objects })
}
