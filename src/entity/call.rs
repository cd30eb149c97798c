//! Calls to entities: from a handle to the mailbox of an activation, and from the end of the method to the answer.

use std::{
    any::Any,
    marker::PhantomData,
    sync::{Arc, Weak},
};

use actinic_actors::{
    core_worker::{EncodedArg, ReceivedTask},
    error::{sentence, TaskError, TaskErrorKind},
    panics,
    runtime::{
        actor::{dropping_here, inflight::Inflight, ActorCell, AnyActor, Call, MethodInfo, Ran, StateLock},
        context::{self, ThreadState},
        engine::Engine,
        services::refused_by_drain,
        task::{CallsBefore, Task, TaskKind, TaskState},
        WireForm,
    },
};
use actinic_gcs::TaskId;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{
    de::value::{self, UnitDeserializer},
    Deserialize,
};

use super::{
    activation::{Activation, Attempt, Skipped},
    address::{EntityRef, TypedEntity},
    direct::{has_no_params, opaque_args, ReceivedCall},
    host::Host,
    identity::CallId,
    own_timer,
    remote_call::{self, Origin},
    system::{self, Access},
    wire::{from_stored, stored, stored_record, to_stored, Answer, Delivery, Input, Outcome},
    Stored,
};
use crate::{
    actor::method::{call_on, inline, new_call, offer, register, Method, MethodCall},
    actor::{remote::own_name, ActorHandle, Place},
    task::arg::ArgSet,
    task::output::Output,
    task::reply::DeferredCall,
    task::task_cell::{Body, Given, Invoke, TaskCell},
};

/// Larger answers are not stored in receipts.
const ANSWER_BYTES_MAX: usize = 64 << 10;

type Params<M> = <<M as Method>::Args as ArgSet>::Params;
type Value<M> = <<M as Method>::Out as Output>::Value;
type Refs<M> = <<M as Method>::Out as Output>::Refs;

/// Whether the method can change the state, and answers when it returns. A kept `Reply` must learn that its caller has left.
pub(super) const fn is_write<M: Method>() -> bool {
    M::INFO.exclusive && !M::HAS_REPLY
}

/// Calls the method `M` of the entity behind `handle`.
pub(crate) fn call<M: Method>(handle: &ActorHandle<M::Actor>, args: M::Args) -> Refs<M> {
    let entity = match handle.place() {
        Ok(Place::Entity(entity)) => entity,
        _ => return crate::actor::method::call::<M>(handle, args),
    };
    let called = context::with_thread(|thread| {
        let mut args = args;
        if let Some(actor) = entity.actor.get(&mut None) {
            match call_if_open::<M>(thread, actor, args) {
                Ok(refs) => return refs,
                Err(unused) => args = unused,
            }
        } else if let Some(to) = entity.target.get().filter(|to| to.client.calls_from_outside(&thread.node)) {
            return remote_call::submit::<M>(thread, to.clone(), Origin::default(), args);
        }
        call_uncached::<M>(thread, entity, args).unwrap_or_else(|error| M::Out::failed(error, None))
    });
    called.unwrap_or_else(|error| M::Out::failed(error, None))
}

/// Calls the actor of an activation that is not durable. Returns the arguments if it is closed, restarts, or belongs to another runtime.
///
/// The usual call does not enter the activation, so it costs as much as one to any actor. A mailbox that closes meanwhile returns it.
#[inline(always)] // Otherwise the arguments and the results are copied once more.
fn call_if_open<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> Result<Refs<M>, M::Args> {
    if !Arc::ptr_eq(actor.node(), &thread.node) || !actor.is_in_service() {
        return Err(args);
    }
    if M::IS_INLINE {
        return inline::try_call::<M>(thread, actor, args).or_else(|args| enter_and_call::<M>(thread, actor, args));
    }
    if args.dependencies().is_some() {
        return enter_and_call::<M>(thread, actor, args);
    }
    let cell = new_call::<M>(thread, actor, args);
    let refs = M::Out::refs(&cell);
    match register(thread, &thread.node, &cell).then(|| actor.offer_if_open(cell, thread)).flatten() {
        None => Ok(refs),
        Some(call) => enter_and_offer::<M>(thread, actor, call).map(|()| refs),
    }
}

#[inline(never)]
fn enter_and_call<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> Result<Refs<M>, M::Args> {
    let activation = Activation::of_cell(&**actor);
    let Some(_entered) = activation.as_deref().and_then(Activation::enter) else { return Err(args) };
    Ok(call_on::<M>(thread, actor, args))
}

/// Offers a call that a full or closed mailbox has returned. Returns its arguments if the activation is closed.
#[cold]
fn enter_and_offer<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    call: Arc<dyn Call<M::Actor>>,
) -> Result<(), M::Args> {
    if let Some(_entered) = Activation::of_cell(&**actor).as_deref().and_then(Activation::enter) {
        actor.offer(call, true, Some(thread));
        return Ok(());
    }
    let cell = (call as Arc<dyn Any + Send + Sync>).downcast::<TaskCell<MethodCall<M>>>().ok();
    cell.expect("invariant: `call_if_open` has created this call").withdraw().map_or(Ok(()), Err)
}

#[inline(never)]
fn call_uncached<M: Method>(
    thread: &ThreadState,
    entity: &TypedEntity<M::Actor>,
    args: M::Args,
) -> Result<Refs<M>, TaskError> {
    // A refused call must not activate its entity, which the drain would have to passivate again.
    if thread.is_refused_by_drain(context::current_id(&thread.node)) {
        return Err(refused_by_drain());
    }
    let is_own =
        |actor| system::local_host(&thread.node).is_some_and(|host| host.has_activation(&entity.address, actor));
    if dropping_here().is_some_and(is_own) {
        // The next activation starts only after the hook.
        return Err(entity
            .address
            .not_run(M::INFO.name, "its own hook `stopping` or its `Drop` cannot call it; use `tell`"));
    }
    if let Some(own) = own_timer::activation_of_caller(thread, &entity.address) {
        let ended = || entity.address.not_run(M::INFO.name, "the activation that has set this timer has ended");
        let own = own.upgrade().ok_or_else(ended)?;
        let _entered = own.enter_unless_closed().ok_or_else(ended)?;
        // Among several hosts, an attempt checks the lease of the host.
        let call = if own.host.is_routed() { call_as_attempt::<M> } else { call_activation::<M> };
        return Ok(call(thread, &own, args, entity));
    }
    match system::access(&thread.node)? {
        Access::Routed(client) => Ok(remote_call::call::<M>(thread, client, entity, args)),
        Access::Embedded(host) => find_and_call::<M>(thread, host, entity, args),
    }
}

/// Calls an entity of an embedded runtime, and activates it if necessary.
#[inline]
fn find_and_call<M: Method>(
    thread: &ThreadState,
    host: &Arc<Host>,
    entity: &TypedEntity<M::Actor>,
    args: M::Args,
) -> Result<Refs<M>, TaskError> {
    let called = match (!entity.class.is_durable()).then(|| host.find_actor(&entity.address)).flatten() {
        Some(actor) => call_if_open::<M>(thread, &actor.cell, args).inspect(|_| entity.actor.set(actor)),
        None => Err(args),
    };
    called.or_else(|args| {
        host.with_activation(thread, entity.class, &entity.address, |found| {
            call_activation::<M>(thread, found, args, entity)
        })
    })
}

#[inline]
fn call_activation<M: Method>(
    thread: &ThreadState,
    activation: &Arc<Activation>,
    args: M::Args,
    entity: &EntityRef,
) -> Refs<M> {
    if !activation.class.is_durable() {
        return call_on::<M>(thread, activation.actor(), args);
    }
    call_as_attempt::<M>(thread, activation, args, entity)
}

fn call_as_attempt<M: Method>(
    thread: &ThreadState,
    activation: &Arc<Activation>,
    args: M::Args,
    entity: &EntityRef,
) -> Refs<M> {
    let id = entity.idempotency_key.as_deref().map(|key| CallId::of_key(&entity.address, own_name(M::INFO), *key));
    let cell = EntityCall::<M>::create(thread, activation, Some(args), None, id);
    let refs = M::Out::refs(&cell);
    offer(thread, activation.actor(), cell);
    refs
}

/// Adds the call of a message to the mailbox of an activation.
pub(super) fn deliver<M: Method>(
    thread: &ThreadState,
    activation: &Arc<Activation>,
    input: Input,
    delivery: Arc<Delivery>,
) {
    let message = Box::new(Received { input: Mutex::new(Some(input)), delivery: delivery.clone() });
    let cell = EntityCall::<M>::create(thread, activation, None, Some(message), delivery.id.get().copied());
    if activation.host.is_routed() && !cell.kind.is_of_outbox() {
        // The process of its caller counts it.
        cell.head.keep_here();
    }
    // An outbox bounds its messages, and a refusal would only bring them back later.
    if delivery.urgency.is_essential || cell.kind.is_of_outbox() {
        cell.head.mark_essential();
    }
    delivery.continue_in(Arc::downgrade(&cell) as Weak<dyn Task>);
    let _ = delivery.task.set(Arc::downgrade(&cell) as Weak<dyn Task>);
    offer(thread, activation.actor(), cell);
}

/// Adds a [direct call](super::direct) to the mailbox of an activation.
pub(super) fn deliver_direct<M: Method>(
    thread: &ThreadState,
    activation: &Arc<Activation>,
    call: &ReceivedCall<'_>,
) -> ReceivedTask {
    let (caller, name_and_kind) = (call.run.parent, (&M::INFO.name, TaskKind::Method(activation.cell.id())));
    let cell = TaskCell::imported(call.run, name_and_kind, None, None, || EntityCall::<M> {
        activation: activation.clone(),
        caller,
        received: None,
        id: None,
        direct: if call.has_args() { Direct::Args(Mutex::new(Some(call.args()))) } else { Direct::NoArgs },
        method: PhantomData,
    });
    cell.head.keep_here();
    let received = ReceivedTask { objects: M::Out::objects(&cell), task: cell.clone() };
    thread.node.register(&received.task, thread);
    activation.actor::<M::Actor>().offer(cell, true, None);
    received
}

/// A call that has arrived as a message. Its outcome goes to the sender, and its own results stay empty.
struct Received {
    input: Mutex<Option<Input>>,
    delivery: Arc<Delivery>,
}

/// Whether a call is a [direct call](super::direct).
enum Direct {
    No,
    NoArgs,
    /// They are taken when the call starts.
    Args(Mutex<Option<EncodedArg>>),
}

/// [`Invoke`] for calls that run as an [`Attempt`].
struct EntityCall<M: Method> {
    activation: Arc<Activation>,
    caller: TaskId,
    received: Option<Box<Received>>,
    id: Option<CallId>,
    direct: Direct,
    method: PhantomData<fn() -> M>,
}

impl<M: Method> EntityCall<M> {
    fn create(
        thread: &ThreadState,
        activation: &Arc<Activation>,
        args: Option<M::Args>,
        received: Option<Box<Received>>,
        id: Option<CallId>,
    ) -> Arc<TaskCell<Self>> {
        TaskCell::with(thread, &M::INFO.name, TaskKind::Method(activation.cell.id()), args, None, |parent| Self {
            activation: activation.clone(),
            caller: thread.caller(parent),
            received,
            id,
            direct: Direct::No,
            method: PhantomData,
        })
    }

    #[inline]
    fn take_direct_args(&self) -> Option<EncodedArg> {
        match &self.direct {
            Direct::No => None,
            Direct::NoArgs => Some(EncodedArg::Plain(Box::default())),
            Direct::Args(args) => args.lock().take(),
        }
    }

    /// Whether it is a stored message, for which no caller waits.
    fn is_of_outbox(&self) -> bool {
        self.received
            .as_ref()
            .and_then(|received| received.delivery.receipt.as_ref())
            .is_some_and(|receipt| receipt.is_of_outbox())
    }

    /// See [`Input::Earlier`]. `None` once the call has begun.
    fn earlier_version(&self) -> Option<u32> {
        match *self.received.as_ref()?.input.lock() {
            Some(Input::Earlier(version, _)) if M::INFO.exclusive => Some(version),
            _ => None,
        }
    }

    /// See [`EntityType::upcast_event`](super::class::EntityType::upcast_event). Runs user code.
    fn upcast(&self, state: &mut M::Actor, version: u32, params: &Params<M>) -> Result<bool, String> {
        // No event or message can have such arguments.
        let Ok(bytes) = stored(params) else { return Ok(false) };
        self.activation.class.upcast_event(state, Stored { version, method: own_name(M::INFO), bytes: &bytes })
    }

    fn actor(&self) -> &Arc<ActorCell<M::Actor>> {
        self.activation.actor()
    }
}

impl<M: Method> Invoke for EntityCall<M> {
    type Args = M::Args;
    type Out = M::Out;
    const HAS_REPLY: bool = M::HAS_REPLY;

    fn execute(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) {
        // A method runs in a turn of its actor, so this cell is never in a queue of tasks.
    }

    fn help(cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) -> bool {
        cell.kind.actor().help_call(&cell.head)
    }

    fn arguments_ready(cell: &TaskCell<Self>) {
        cell.kind.actor().call_ready(cell);
    }

    fn failed(cell: &TaskCell<Self>) {
        if cell.head.is_cancelled() {
            cell.kind.actor().on_cancelled_call(cell);
        }
        if cell.head.dependencies().is_some() && !cell.kind.actor().node().is_down() {
            Self::arguments_ready(cell);
        }
    }

    fn on_error(cell: &TaskCell<Self>, error: &TaskError) {
        cell.kind.received.iter().for_each(|received| received.delivery.end(Outcome::Failed(error.clone())));
    }

    fn outlasts_caller(cell: &TaskCell<Self>) -> bool {
        is_write::<M>() && cell.kind.activation.class.is_durable()
    }

    fn local_actor(cell: &TaskCell<Self>) -> Option<Arc<dyn AnyActor>> {
        Some(cell.kind.activation.cell.clone())
    }

    fn calls_before(cell: &TaskCell<Self>) -> CallsBefore {
        cell.kind.actor().calls_before(cell)
    }

    fn may_retry(_cell: &TaskCell<Self>, _error: Option<&TaskError>) -> bool {
        false
    }
}

/// The result of a method, in the form in which its caller needs it.
enum Ended<M: Method> {
    Given(Given<Value<M>>),
    Encoded(Answer),
}

/// An attempt that has begun, with the arguments and the row of its event.
type Begun<M> = (Attempt, Params<M>, Option<Vec<u8>>);

impl<M: Method> TaskCell<EntityCall<M>> {
    /// Begins the attempt, or ends the call.
    fn begin(self: &Arc<Self>, node: &Arc<Engine>) -> Option<Begun<M>> {
        let EntityCall { activation, received, .. } = &self.kind;
        // User code that fails here has not touched the state, so it is no crash.
        let prepared = panics::catch(|| {
            if self.head.is_withdrawn() {
                return Err(self.head.cancelled_error());
            }
            let input = match received {
                Some(received) => received.input.lock().take(),
                None => self.kind.take_direct_args().map(|args| Input::Live(opaque_args(args.into()))),
            };
            let params = match input {
                Some(input) => input.decode()?,
                None => self.params().unwrap_or_else(|| Err(self.head.cancelled_error()))?,
            };
            let event = M::IS_EVENT.then(|| stored_event(activation, own_name(M::INFO), &params)).transpose()?;
            let id = self.kind.id.map(|id| id.with_arguments(&params));
            Ok((params, event, id))
        });
        let receipt = received.as_ref().and_then(|received| received.delivery.receipt.clone());
        let is_suspect = received.as_ref().is_some_and(|received| received.delivery.urgency.is_suspect);
        let begun = prepared.unwrap_or_else(|panic| Err(self.panicked(panic))).map_err(Skipped::Failed).and_then(
            |(params, event, id)| {
                Ok((
                    Attempt::begin(node, activation, (self.head.id, M::INFO.name), M::INFO.exclusive, receipt)?
                        .examine(is_suspect, M::INFO.name)?
                        .identify(id, M::INFO.name)?,
                    params,
                    event,
                ))
            },
        );
        match begun {
            Ok(begun) => return Some(begun),
            Err(Skipped::Failed(error)) => self.end_without_retry(node, error),
            Err(Skipped::Repeated(answer, tenure, ticket)) => {
                let lost = || {
                    Err(activation
                        .address
                        .unavailable(M::INFO.name, "the call has taken effect, but its answer was lost"))
                };
                let answer = match self.kind.is_of_outbox() {
                    true => Ok(Vec::new()),
                    false => from_stored(&answer).unwrap_or_else(|_| lost()),
                };
                activation.host.when_stored(node, Some((tenure, ticket)), self.answer_with(Ended::Encoded(answer)));
            }
        }
        None
    }

    /// Runs a synchronous direct call. It writes nothing, so it needs no [`Attempt`].
    fn run_direct(self: &Arc<Self>, args: EncodedArg, run: impl FnOnce(Params<M>) -> Body<Value<M>>) -> Ran {
        let (node, Activation { host, address, .. }) = (self.kind.actor().node(), &*self.kind.activation);
        let params = match args {
            EncodedArg::Plain(bytes) if bytes.is_empty() && has_no_params::<M>() => {
                Params::<M>::deserialize(UnitDeserializer::<value::Error>::new())
                    .map_err(|error| address.not_run(M::INFO.name, error))
            }
            args => {
                panics::catch(|| opaque_args(args.into()).decode()).unwrap_or_else(|panic| Err(self.panicked(panic)))
            }
        };
        let error = match params {
            Ok(params) if host.wait_for_lease() => {
                host.wait_for_room();
                return self.run_body(node, || run(params)).map_or_else(Ran::Crashed, |_| Ran::Done);
            }
            Ok(params) => {
                panics::contain_drop(params);
                address.not_run(M::INFO.name, "its host has no lease")
            }
            Err(error) => error,
        };
        self.end_without_retry(node, error);
        Ran::Done
    }

    /// Encodes the result if the call is a message or idempotent. Runs user code.
    fn ended(&self, node: &Engine, given: Given<Value<M>>) -> Ended<M> {
        let is_kept = M::INFO.exclusive && given.is_ok() && self.kind.id.is_some_and(|id| id.is_idempotent);
        if self.kind.received.is_none() && !is_kept {
            return Ended::Given(given);
        }
        let has_caller = is_kept || !self.kind.is_of_outbox();
        let encoded = panics::catch(|| match given {
            Ok(value) if has_caller => M::Out::encode(&value),
            Ok(_) => Ok(Vec::new()),
            Err(error) => Err(self.failed(node, error)),
        });
        Ended::Encoded(encoded.unwrap_or_else(|panic| Err(self.panicked(panic))))
    }

    /// Ends the call once the changes before its answer are decided.
    fn answer_with(
        self: &Arc<Self>,
        ended: Ended<M>,
    ) -> impl FnOnce(&Arc<Engine>, Result<(), String>) + Send + 'static {
        let cell = self.clone();
        move |node, stored| match (stored, ended) {
            _ if cell.head.state() == TaskState::Done => {}
            (Err(reason), _) => {
                cell.end_without_retry(node, cell.kind.activation.address.unavailable(M::INFO.name, reason))
            }
            (Ok(()), Ended::Given(given)) => cell.finish(node, given),
            (Ok(()), Ended::Encoded(answer)) if cell.kind.received.is_none() => {
                let forms =
                    answer.map(|results| results.into_iter().map(|result| WireForm::Inline(result.0)).collect());
                cell.finish_encoded(node, forms);
            }
            (Ok(()), Ended::Encoded(answer)) => {
                let result = answer.as_ref().map(drop).map_err(Clone::clone);
                cell.kind.received.iter().for_each(|received| received.delivery.end(Outcome::Done(answer.clone())));
                cell.end(node, result);
            }
        }
    }

    /// As [`TaskCell::commit`], for a call that `upcast_event` has applied. That gives no result, so only `()` can be answered.
    fn commit_upcast(self: &Arc<Self>, node: &Arc<Engine>, attempt: Attempt, state: &mut M::Actor) {
        const NO_RESULT: &str =
            "the call of an earlier version has taken effect by `upcast_event`, which gives no result";
        let unit = (Box::new(()) as Box<dyn Any>).downcast().ok().filter(|_| !M::IS_FALLIBLE && !M::HAS_REPLY);
        if unit.is_some() || attempt.is_interrupted(node) {
            let given = unit.map(|unit| *unit).ok_or_else(|| NO_RESULT.into());
            return self.commit(node, (attempt, None), Some(state), Body::Now(given));
        }
        let Activation { host, address, .. } = &*self.kind.activation;
        let answer = self.answer_with(Ended::Encoded(Err(address.unavailable(M::INFO.name, NO_RESULT))));
        match attempt.commit(Some(state), None, Bytes::new) {
            Ok(written) => host.when_stored(node, written, answer),
            Err(error) => self.end_without_retry(node, error),
        }
    }

    /// The method has returned. Queues its effects, and plans its answer. Runs user code.
    fn commit(
        self: &Arc<Self>,
        node: &Arc<Engine>,
        (attempt, event): (Attempt, Option<Vec<u8>>),
        state: Option<&mut M::Actor>,
        body: Body<Value<M>>,
    ) {
        if attempt.is_interrupted(node) {
            drop(attempt);
            let error =
                self.kind.activation.address.unavailable(M::INFO.name, "the runtime was shut down while it ran");
            return self.end_without_retry(node, error);
        }
        let state = state.map(|state| state as &mut dyn Any);
        let committed = match body {
            Body::Now(Err(error)) if M::policy().max_attempts.is_some() && self.kind.is_of_outbox() => {
                attempt.undo();
                // As a text, so that the error of an inner call counts as a failure of this message.
                Err(self.failed(node, sentence(&*error).into()))
            }
            Body::Now(given) => {
                if given.is_err() {
                    attempt.keep_no_answer();
                }
                let ended = self.ended(node, given);
                let answer = || match &ended {
                    Ended::Encoded(answer) => {
                        stored_record(answer).ok().filter(|bytes| bytes.len() <= ANSWER_BYTES_MAX).unwrap_or_default()
                    }
                    Ended::Given(_) => Bytes::new(),
                };
                attempt
                    .commit(state, event, answer)
                    .map(|written| self.kind.activation.host.when_stored(node, written, self.answer_with(ended)))
            }
            Body::Deferred(deferred) => attempt.commit(state, event, Bytes::new).map(|written| {
                match self.kind.is_of_outbox() {
                    // No caller waits for the reply.
                    true => {
                        self.kind.activation.host.when_stored(
                            node,
                            written,
                            self.answer_with(Ended::Encoded(Ok(Vec::new()))),
                        );
                    }
                    false => self.defer(deferred, Arc::new(Unanswered(self.clone(), node.clone()))),
                }
            }),
            Body::Later(_) => Err(self.dropped_reply()),
        };
        if let Err(error) = committed {
            self.end_without_retry(node, error);
        }
    }
}

async fn within_time_limit<M: Method, T>(method: impl std::future::Future<Output = T>) -> Result<T, TaskError> {
    let Some(limit) = M::policy().time_limit else { return Ok(method.await) };
    Box::pin(tokio::time::timeout(limit, method)).await.map_err(|_| {
        let what = format!("the time limit of `{}`, in milliseconds", M::INFO.name);
        TaskErrorKind::LimitExceeded { what, limit: usize::try_from(limit.as_millis()).unwrap_or(usize::MAX) }.into()
    })
}

fn stored_event(
    activation: &Activation,
    method: &str,
    params: &(impl serde::Serialize + serde::de::DeserializeOwned),
) -> Result<Vec<u8>, TaskError> {
    let mut event = activation.event_header(method);
    to_stored(params, &mut event)?;
    Ok(event)
}

/// A call that waits for its reply.
struct Unanswered<M: Method>(Arc<TaskCell<EntityCall<M>>>, Arc<Engine>);

impl<M: Method> DeferredCall<Value<M>> for Unanswered<M> {
    fn answer(self: Arc<Self>, given: Option<Given<Value<M>>>) {
        let Self(cell, node) = &*self;
        match given {
            _ if cell.head.state() == TaskState::Done => {}
            Some(given) => cell.kind.activation.when_stored(node, cell.answer_with(cell.ended(node, given))),
            None => cell.end_without_retry(node, cell.dropped_reply()),
        }
    }

    fn is_cancelled(&self) -> bool {
        self.0.head.is_cancelled()
    }
}

impl<M: Method> Call<M::Actor> for TaskCell<EntityCall<M>> {
    fn method(&self) -> &'static MethodInfo {
        M::INFO
    }

    fn caller(&self) -> TaskId {
        self.kind.caller
    }

    fn run(self: Arc<Self>, state: &mut M::Actor) -> Ran {
        if let Some(args) = self.kind.take_direct_args() {
            return self.run_direct(args, |params| M::run(state, params));
        }
        let (node, earlier) = (self.kind.actor().node(), self.kind.earlier_version());
        let Some((attempt, params, event)) = self.begin(node) else { return Ran::Done };
        let ran = panics::catch(|| {
            match earlier.map_or(Ok(false), |version| self.kind.upcast(state, version, &params)) {
                Ok(false) => {}
                Ok(true) => return self.commit_upcast(node, attempt, state),
                // As for a message, the panic rolls the state back.
                Err(why) => panic!("{why}"),
            }
            let body = self.observed(|| M::run(state, params));
            self.commit(node, (attempt, event), Some(state), body);
        });
        ran.map_or_else(Ran::Crashed, |()| Ran::Done)
    }

    fn run_shared(self: Arc<Self>, state: &M::Actor) -> Ran {
        if let Some(args) = self.kind.take_direct_args() {
            return self.run_direct(args, |params| M::run_shared(state, params));
        }
        let node = self.kind.actor().node();
        let Some((attempt, params, _)) = self.begin(node) else { return Ran::Done };
        let ran =
            panics::catch(|| self.commit(node, (attempt, None), None, self.observed(|| M::run_shared(state, params))));
        ran.map_or_else(Ran::Crashed, |()| Ran::Done)
    }

    fn keep(&self, future: Arc<Inflight>) {
        self.keep_future(future);
    }

    fn start(self: Arc<Self>, state: StateLock<M::Actor>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let node = self.kind.actor().node().clone();
            let Some((attempt, params, _)) = self.begin(&node) else { return };
            let method = self.observed_later(M::start(state.clone(), params));
            let given = match within_time_limit::<M, _>(method).await {
                Ok(given) => given,
                Err(error) => {
                    attempt.undo();
                    return self.end_without_retry(&node, error);
                }
            };
            // The call still counts as running, so no other one has the lock.
            let mut state = M::INFO.exclusive.then(|| state.write());
            self.commit(&node, (attempt, None), state.as_mut().and_then(|state| state.as_mut()), Body::Now(given));
        })
    }
}
