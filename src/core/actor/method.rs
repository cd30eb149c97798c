//! Methods of actors: the trait that `#[remote]` implements for each method, and its untyped form.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use actinic_actors::{
    call_policy::CallPolicy,
    error::TaskError,
    protocol::RunTask,
    runtime::{
        actor::{cell::StateRef, AnyActor, AnyState, MethodInfo, StateLock, OWN_STATE},
        received::{ReceivedArgs, ReceivedTask},
        task::TaskHead,
    },
    type_names::type_name,
};
use actinic_gcs::FunctionId;
use futures::future::{self, BoxFuture};

use crate::{
    actor::{
        call::{
            self,
            cell::{self, AnyCall},
            Envelope,
        },
        entity_method::EntityMethod,
        entity_port::Sender,
        remote::RegisteredMethod,
        ActorHandle,
    },
    object_ref::ObjectRef,
    task::{
        arg::ArgSet,
        output::Output,
        task_cell::{
            args::{AnyArgs, ArgSlot, Params},
            erased_future, AnyFuture, AnyValue, Body, Given,
        },
    },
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
    /// The name from which the id derives, if that is not the name of this type.
    const STORED_NAME: Option<&'static str> = None;
    /// Whether the method belongs to an entity class.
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
    /// Set if its value is an alias of a `Result`. The function tells whether a value is an `Err`.
    const IS_ERR: Option<fn(&dyn std::any::Any) -> bool> = None;
    /// Whether it is the request to stop an actor of another process.
    const IS_STOP: bool = false;
    /// The method's option `retry_exceptions`.
    const RETRY_EXCEPTIONS: Option<fn(&TaskError) -> bool> = None;
    /// The method's option `max_task_retries`, which overrides the actor's option.
    #[must_use]
    fn max_task_retries() -> Option<u32> {
        None
    }
    /// Its options as a method of a durable entity.
    fn policy() -> CallPolicy {
        CallPolicy::default()
    }
    /// The id of the method. The macro overrides this function to compute the id only once.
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

/// The only place where generated code uses a [`Method`] implementation, so that an invalid type causes only one error.
pub struct RemoteMethod<S: Send + Sync + 'static, A, R> {
    /// Calls the method on an actor.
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
        let registered =
            RegisteredMethod { id: method_id::<M>, import: import_call::<M>, entry: MethodEntry::of::<M>() };
        Self { call: call::<M>, send: send::<M>, registered }
    }
}

/// A [`Method`] without its types. The fields are its constants and functions.
pub(crate) struct MethodEntry {
    pub(crate) info: &'static MethodInfo,
    pub(crate) id: fn() -> FunctionId,
    pub(crate) class: fn() -> TypeId,
    pub(crate) is_inline: bool,
    pub(crate) is_stop: bool,
    pub(crate) has_reply: bool,
    pub(crate) max_task_retries: fn() -> Option<u32>,
    pub(crate) retry_exceptions: Option<fn(&TaskError) -> bool>,
    /// `None` unless the method belongs to an entity class.
    pub(crate) entity: Option<EntityMethod>,
    pub(crate) signature: Signature,
    code: Code,
}

/// The functions that are shared by all methods with the same argument and result types.
pub(crate) struct Signature {
    /// Allocates a call without arguments.
    pub(crate) create: fn(TaskHead, Envelope) -> Arc<dyn AnyCall>,
    /// Converts the engine's untyped pointer to a call back into an `AnyCall`.
    pub(crate) downcast: fn(Arc<dyn Any + Send + Sync>) -> Arc<dyn AnyCall>,
    pub(crate) empty_args: fn() -> Box<dyn AnyArgs>,
}

/// The user's code.
enum Code {
    Exclusive(fn(&mut dyn Any, Params<'_>) -> Body<AnyValue>),
    Shared(fn(&dyn Any, Params<'_>) -> Body<AnyValue>),
    Async(fn(Arc<dyn AnyState>, Params<'_>) -> Result<AnyFuture, TaskError>),
}

pub(super) fn empty_args<A: ArgSet>() -> Box<dyn AnyArgs> {
    Box::new(ArgSlot::<A>::new(None))
}

impl MethodEntry {
    /// The table is built at compile time, so only the functions that it refers to are compiled.
    pub(crate) const fn of<M: Method>() -> &'static Self {
        &const {
            let code = if M::INFO.is_async {
                Code::Async(|state, params| {
                    let state = state.typed();
                    let params = params.take::<M::Args>()?;
                    Ok(erased_future(M::start(state, params)))
                })
            } else if M::INFO.exclusive {
                Code::Exclusive(|state, params| match params.take::<M::Args>() {
                    Ok(params) => M::run(state.downcast_mut().expect(OWN_STATE), params).erased(),
                    Err(error) => Body::Now(Err(error.into())),
                })
            } else {
                Code::Shared(|state, params| match params.take::<M::Args>() {
                    Ok(params) => M::run_shared(state.downcast_ref().expect(OWN_STATE), params).erased(),
                    Err(error) => Body::Now(Err(error.into())),
                })
            };
            Self {
                info: M::INFO,
                id: M::id,
                class: TypeId::of::<M::Actor>,
                is_inline: M::IS_INLINE,
                is_stop: M::IS_STOP,
                has_reply: M::HAS_REPLY,
                max_task_retries: M::max_task_retries,
                retry_exceptions: M::RETRY_EXCEPTIONS,
                entity: if M::IS_OF_ENTITY { Some(EntityMethod::of::<M>()) } else { None },
                signature: Signature {
                    create: cell::create::<M::Args, M::Out>,
                    downcast: cell::downcast::<M::Args, M::Out>,
                    empty_args: empty_args::<M::Args>,
                },
                code,
            }
        }
    }

    /// Runs a synchronous method.
    #[inline(always)]
    pub(crate) fn run(&self, state: StateRef<'_>, params: Params<'_>) -> Body<AnyValue> {
        match (&self.code, state) {
            (Code::Exclusive(run), StateRef::Exclusive(state)) => run(state, params),
            (Code::Shared(run), StateRef::Exclusive(state)) => run(state, params),
            (Code::Shared(run), StateRef::Shared(state)) => run(state, params),
            _ => unreachable!("invariant: a method runs as its `MethodInfo` says"),
        }
    }

    /// Starts an `async` or streaming method.
    pub(crate) fn start(&self, state: Arc<dyn AnyState>, params: Params<'_>) -> AnyFuture {
        let Code::Async(start) = self.code else { unreachable!("invariant: a method runs as its `MethodInfo` says") };
        start(state, params).unwrap_or_else(|error| Box::pin(future::err(error.into())))
    }

    /// The name of the method without the name of its class.
    pub(crate) fn own_name(&self) -> &'static str {
        let name = self.info.name;
        name.rsplit_once('.').map_or(name, |(_class, method)| method)
    }

    /// Whether the method changes a durable state through `&self`, so that an `async` method can run beside it. Such methods form one group
    /// with a limit of one call, and [say what to store](crate::entity::StateWrite).
    pub(crate) fn is_shared_change(&self) -> bool {
        self.info.group == Some("actinic.changes")
    }

    /// Whether a durable entity stores its state after a call of this method.
    pub(crate) fn is_change(&self) -> bool {
        self.info.exclusive || self.is_shared_change()
    }
}

/// Calls the method `M` of the actor behind `handle`.
fn call<M: Method>(handle: &ActorHandle<M::Actor>, args: M::Args) -> <M::Out as Output>::Refs {
    cell::call_as::<M::Args, M::Out>(&handle.0, const { MethodEntry::of::<M>() }, args)
}

fn send<M: Method>(sender: Sender, args: M::Args) -> ObjectRef<()> {
    let Sender(send_call) = sender;
    send_call(const { MethodEntry::of::<M>() }, &ArgSlot::new(Some(args)))
}

/// The id by which the actor's process finds the method `M`.
#[must_use]
pub fn method_id<M: Method>() -> FunctionId {
    FunctionId::of(M::STORED_NAME.unwrap_or_else(type_name::<M>), "")
}

/// Converts a call from another process into a call of this process. The call is not in the mailbox yet.
///
/// # Errors
/// If the number of arguments is wrong, or the actor has another class.
fn import_call<M: Method>(
    args: ReceivedArgs<'_>,
    actor: Arc<dyn AnyActor>,
    run: RunTask,
) -> Result<ReceivedTask, TaskError> {
    call::submit::import(const { MethodEntry::of::<M>() }, args, actor, run)
}

/// Detects an alias of a `Result` at compile time: the inherent constant hides the one in [`NoResult`].
pub struct ResultProbe<T>(std::marker::PhantomData<T>);

impl<T: 'static, E: 'static> ResultProbe<Result<T, E>> {
    /// See [`Method::IS_ERR`].
    pub const IS_ERR: Option<fn(&dyn std::any::Any) -> bool> =
        Some(|value| value.downcast_ref::<Result<T, E>>().is_some_and(Result::is_err));
}

/// The result of a [`ResultProbe`] for any other type.
pub trait NoResult {
    /// `None`, since the type is no `Result`.
    const IS_ERR: Option<fn(&dyn std::any::Any) -> bool> = None;
}

impl<T> NoResult for ResultProbe<T> {}
