//! Calls to entities on a cluster, on the side of the caller.
//!
//! A call is sent once its arguments are ready. The later calls of the same caller to the same entity wait behind it.

use std::{
    marker::PhantomData,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc, Weak,
    },
};

use actinic_actors::{
    core_worker::CoreWorker,
    data::codec::{self, Encoded},
    error::TaskError,
    panics,
    protocol::{RunTask, WireArg},
    runtime::{
        context::{self, ThreadState},
        counters::Count,
        engine::{Engine, INLINE_BYTES_MAX},
        services::refused_by_drain,
        task::{RunMark, Task, TaskEncoder, TaskKind, TaskState},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;

use super::{
    activation::Activation,
    address::{Address, EntityRef},
    call::is_write,
    client::{Client, QueueKey},
    direct::{has_no_params, is_rejection, opaque_args, rejection, DirectArgs, DirectHeader},
    system,
    wire::{Delivery, Message, Outcome, Urgency},
};
use crate::{
    actor::method::{arm, Method},
    actor::remote::own_name,
    object_ref::codec_error,
    task::arg::ArgSet,
    task::output::Output,
    task::task_cell::{AfterAnswer, Invoke, TaskCell},
};

/// A call in the queue of its caller.
pub(super) trait StalledCall: Send + Sync {
    /// Whether its arguments are ready, or it has ended. Returns `true` to one thread, which sends the call.
    fn claim_if_ready(&self) -> bool;
    /// Encodes the arguments, which runs user code, and sends the call.
    fn send(self: Arc<Self>, node: &Arc<Engine>);
}

/// A request behind the stalled calls of its caller.
struct StalledRequest {
    client: Arc<Client>,
    message: Message,
    delivery: Arc<Delivery>,
    is_claimed: AtomicBool,
}

impl StalledCall for StalledRequest {
    fn claim_if_ready(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::AcqRel)
    }

    fn send(self: Arc<Self>, _node: &Arc<Engine>) {
        self.client.submit(self.message.clone(), self.delivery.clone(), true);
    }
}

/// Sends a request after the earlier calls of `caller` to its entity.
pub(super) fn submit_in_order(client: &Arc<Client>, caller: TaskId, message: Message, delivery: Arc<Delivery>) {
    if let Some(queue) = client.stalled.lock().get_mut(&(caller, message.to.id())) {
        let (client, is_claimed) = (client.clone(), AtomicBool::new(false));
        return queue.push_back(Arc::new(StalledRequest { client, message, delivery, is_claimed }));
    }
    client.submit(message, delivery, true);
}

/// An entity, as the calls of one client need it. A handle keeps it, so that a call computes no hash.
pub(super) struct Target {
    pub(super) client: Arc<Client>,
    pub(super) address: Address,
    pub(super) partition: u16,
    id: ActorId,
    is_durable: bool,
    key: Option<u128>,
}

impl Target {
    fn of(entity: &EntityRef, client: &Arc<Client>) -> Arc<Self> {
        let new = || {
            let (client, address, is_durable) = (client.clone(), entity.address.clone(), entity.class.is_durable());
            let key = entity.idempotency_key.as_deref().copied();
            Arc::new(Self { client, partition: address.partition(), id: address.id(), address, is_durable, key })
        };
        let kept = entity.target.get_or_init(new);
        if Arc::ptr_eq(&kept.client, client) {
            kept.clone()
        } else {
            new()
        }
    }
}

/// A call with encoded arguments.
pub(super) struct EncodedCall {
    /// Gets the results.
    pub(super) task: Arc<dyn Task>,
    pub(super) to: Arc<Target>,
    pub(super) method: &'static str,
    /// Empty if the method has no parameters.
    pub(super) args: Encoded,
    urgency: Urgency,
}

impl EncodedCall {
    pub(super) fn into_request(self, node: Arc<Engine>) -> (Message, Arc<Delivery>) {
        let Self { task, to, method, args, urgency } = self;
        let message = Message::of_call(to.address.clone(), method, opaque_args(args.into()), task.head(), to.key);
        let waiter = Arc::downgrade(&task);
        let on_outcome = move |outcome| {
            let results = match outcome {
                Outcome::Rejected if task.head().is_cancelled() || task.head().is_withdrawn() => {
                    vec![Err(task.head().cancelled_error())]
                }
                outcome => outcome.into_results(&to.address, task.head().function()),
            };
            task.settle(&node, results);
        };
        let delivery = Delivery::of_call(None, urgency, Box::new(on_outcome));
        delivery.set_waiter(waiter);
        (message, delivery)
    }
}

/// [`Invoke`] for calls that go to a host.
struct ToHost<M: Method> {
    to: Arc<Target>,
    caller: TaskId,
    /// See [`Urgency::origin`].
    origin: Option<u16>,
    is_claimed: AtomicBool,
    sent: Sent,
    method: PhantomData<fn() -> M>,
}

/// How a call was sent. The sending thread sets `takes_cancel` last.
#[derive(Default)]
struct Sent {
    /// The number of the call within its partition.
    number: AtomicU64,
    /// Whether a cancel must be passed to the client.
    takes_cancel: AtomicBool,
    /// Whether it is a direct call without an outcome. The route of its partition does not change meanwhile.
    is_direct: AtomicBool,
    /// The generation and the arguments of that direct call.
    generation: AtomicU64,
    args: Mutex<DirectArgs>,
}

impl Sent {
    /// Either the sender then sees an earlier cancel, or the cancelling thread sees the number.
    #[inline]
    fn set_number(&self, number: u64) {
        self.number.store(number, Ordering::Relaxed);
        self.takes_cancel.store(true, Ordering::SeqCst);
    }
}

/// The entity that makes a call, if any does.
#[derive(Default)]
pub(super) struct Origin {
    /// See [`Urgency::origin`].
    pub(super) partition: Option<u16>,
    /// Its actor, if it calls itself. With this id, a method that waits for the call gets the error `Deadlock`.
    own_actor: Option<ActorId>,
}

impl Origin {
    /// The origin of a call to `to` by the code that runs on this thread.
    pub(super) fn current(thread: &ThreadState, to: &Address) -> Self {
        let own = context::current_task().and_then(|task| Activation::of_task(&*task));
        let of_hook = system::stopping_entity(&thread.node).map(|entity| entity.partition());
        let partition = of_hook.or_else(|| own.as_ref().map(|own| own.address.partition()));
        Self { partition, own_actor: own.filter(|own| own.address == *to).map(|own| own.cell.id()) }
    }
}

pub(super) fn call<M: Method>(
    thread: &ThreadState,
    client: &Arc<Client>,
    entity: &EntityRef,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    let origin = (!client.calls_from_outside(&thread.node)).then(|| Origin::current(thread, &entity.address));
    submit::<M>(thread, Target::of(entity, client), origin.unwrap_or_default(), args)
}

pub(super) fn submit<M: Method>(
    thread: &ThreadState,
    to: Arc<Target>,
    origin: Origin,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    let kind = TaskKind::Method(origin.own_actor.unwrap_or(to.id));
    let cell = TaskCell::<ToHost<M>>::with(thread, &M::INFO.name, kind, Some(args), None, |parent| ToHost {
        to,
        caller: thread.caller(parent),
        origin: origin.partition,
        is_claimed: AtomicBool::new(false),
        sent: Sent::default(),
        method: PhantomData,
    });
    let (client, is_refused) = (&cell.kind.to.client, thread.is_refused_by_drain(cell.head.parent));
    let is_plain = cell.head.dependencies().is_none();
    let leaves_now = is_plain && !is_refused && !client.has_stalled(&cell.kind.queue());
    if leaves_now {
        cell.head.claim_new();
    }
    let refs = M::Out::refs(&cell);
    thread.node.register_weak(&cell.head, Arc::downgrade(&cell) as Weak<dyn Task>, thread);
    thread.counters.add(Count::ActorCalls, 1);
    if leaves_now {
        cell.send_claimed(&thread.node);
    } else if is_refused {
        cell.fail(refused_by_drain());
    } else {
        let is_ready = is_plain && cell.head.mark_queued();
        let is_first = client.stall(cell.kind.queue(), cell.clone());
        if !is_ready {
            arm(&cell);
        } else if is_first {
            // The earlier calls have left since the check.
            cell.kind.send_ready();
        }
    }
    refs
}

impl<M: Method> ToHost<M> {
    fn queue(&self) -> QueueKey {
        (self.caller, self.to.id)
    }

    /// The direct call has an outcome. Returns its arguments, once.
    #[inline]
    fn take_direct(&self) -> Option<DirectArgs> {
        self.sent.is_direct.swap(false, Ordering::AcqRel).then(|| match has_no_params::<M>() {
            true => DirectArgs::default(),
            false => std::mem::take(&mut *self.sent.args.lock()),
        })
    }

    /// The host of the direct call, while that has no outcome.
    fn direct_host(&self) -> Option<ActorId> {
        self.sent.is_direct.load(Ordering::Acquire).then(|| self.to.client.host_of(self.to.partition))?
    }

    /// Sends the calls at the front of this call's queue that are ready, on a worker thread.
    fn send_ready(&self) {
        let (client, key) = (self.to.client.clone(), self.queue());
        let send = move |node: &Arc<Engine>| {
            client.send_stalled(key, node);
            node.config.cluster.iter().for_each(|cluster| cluster.flush());
        };
        let _ = context::with_thread(|thread| thread.node.call_back("the calls to an entity", send));
    }
}

impl<M: Method> StalledCall for TaskCell<ToHost<M>> {
    fn claim_if_ready(&self) -> bool {
        self.head.state() != TaskState::Waiting && !self.kind.is_claimed.swap(true, Ordering::AcqRel)
    }

    fn send(self: Arc<Self>, node: &Arc<Engine>) {
        if self.head.claim() {
            self.send_claimed(node);
        }
    }
}

impl<M: Method> TaskCell<ToHost<M>> {
    /// Runs user code. `None` after a shutdown.
    #[inline]
    fn encode_args(&self) -> Option<Result<DirectArgs, TaskError>> {
        if has_no_params::<M>() {
            return Some(Ok(DirectArgs::default()));
        }
        Some(self.params()?.and_then(|params| {
            let not_encoded = |error| codec_error::<<M::Args as ArgSet>::Params>(&error);
            panics::catch(move || codec::encode(&params).map(DirectArgs::from).map_err(not_encoded))
                .unwrap_or_else(|panic| Err(self.panicked(panic)))
        }))
    }

    fn encoded(self: &Arc<Self>, args: Encoded) -> EncodedCall {
        let urgency = Urgency { is_essential: self.head.is_essential(), origin: self.kind.origin, is_suspect: false };
        EncodedCall { task: self.clone(), to: self.kind.to.clone(), method: const { own_name(M::INFO) }, args, urgency }
    }

    #[inline]
    fn send_claimed(self: Arc<Self>, node: &Arc<Engine>) {
        let args = match self.encode_args() {
            _ if self.head.is_withdrawn() => return self.end_without_retry(node, self.head.cancelled_error()),
            Some(Ok(args)) => args,
            Some(Err(error)) => return self.end_without_retry(node, error),
            None => return,
        };
        self.head.set_run_mark(RunMark::Elsewhere);
        let (Target { client, is_durable, partition, .. }, sent) = (&*self.kind.to, &self.kind.sent);
        let has_baggage = self.head.trace_context().is_some_and(|context| !context.is_bare());
        let may_be_direct = !is_durable && !M::HAS_REPLY && !has_baggage && args.size_bytes() <= INLINE_BYTES_MAX;
        if let Some((number, host, generation)) = may_be_direct.then(|| client.route_direct(*partition)).flatten() {
            if !has_no_params::<M>() {
                *sent.args.lock() = args;
            }
            sent.generation.store(generation, Ordering::Relaxed);
            sent.is_direct.store(true, Ordering::Release);
            sent.set_number(number);
            // After an earlier cancel, the call is not sent.
            let parent = self.head.parent;
            return host.forward(self, parent);
        }
        self.send_request(args.into(), node);
    }

    #[inline(never)]
    fn send_request(self: &Arc<Self>, args: Encoded, node: &Arc<Engine>) {
        let (message, delivery) = self.encoded(args).into_request(node.clone());
        self.kind.sent.set_number(self.kind.to.client.submit(message, delivery, self.kind.to.is_durable));
        if self.head.is_cancelled() {
            ToHost::on_cancel(self);
        } else if self.head.is_withdrawn() {
            ToHost::on_withdrawn(self);
        }
    }

    /// Continues a direct call as a request, the first attempt of which has ended with `error`.
    #[cold]
    fn on_direct_failure(self: &Arc<Self>, args: DirectArgs, error: TaskError) {
        let number = self.kind.sent.number.load(Ordering::Relaxed);
        self.kind.to.client.on_direct_failure(number, self.encoded(args.into()), error);
    }
}

impl<M: Method> Invoke for ToHost<M> {
    type Args = M::Args;
    type Out = M::Out;
    const HAS_REPLY: bool = M::HAS_REPLY;
    const IS_ASYNC: bool = M::INFO.is_async && !M::INFO.exclusive;

    fn execute(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) {
        // The call runs in a host, so this cell is never in a queue of tasks.
    }

    fn help(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) -> bool {
        false
    }

    fn arguments_ready(cell: &TaskCell<Self>) {
        cell.head.mark_queued();
        cell.kind.send_ready();
    }

    fn failed(cell: &TaskCell<Self>) {
        if cell.head.dependencies().is_some() {
            cell.kind.send_ready();
        }
    }

    fn export(cell: &TaskCell<Self>, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        let ToHost { to, origin, sent, .. } = &cell.kind;
        let generation = sent.is_direct.load(Ordering::Acquire).then(|| sent.generation.load(Ordering::Relaxed))?;
        let (method, to) = (const { own_name(M::INFO) }.as_bytes(), to.address.as_bytes());
        let header = DirectHeader { generation, origin: *origin, method, to };
        let export = |params: &[u8], args| header.export(&cell.head, params, args);
        if has_no_params::<M>() {
            return Some(Ok(export(&[], Vec::new())));
        }
        let args = match &*sent.args.lock() {
            // The loss of the host has taken the arguments.
            _ if !sent.is_direct.load(Ordering::Acquire) => return None,
            DirectArgs::Plain(params) => return Some(Ok(export(params, Vec::new()))),
            DirectArgs::Full(args) => Encoded::clone(args),
        };
        // Without the lock, since the export of references can wait.
        Some(exporter.value(WireForm::Inline(args.into())).map(|value| export(&[], vec![WireArg::Value(value)])))
    }

    #[inline]
    fn on_answer(cell: &Arc<TaskCell<Self>>, outcomes: &[Result<WireForm, TaskError>]) -> AfterAnswer {
        let Some(args) = cell.kind.take_direct() else { return AfterAnswer::End(None) };
        if matches!(outcomes.first(), Some(Err(error)) if is_rejection(error)) {
            cell.on_direct_failure(args, rejection());
            return AfterAnswer::Repeat;
        }
        cell.kind.to.client.on_direct_answer(cell.kind.to.partition);
        AfterAnswer::End(if let DirectArgs::Full(args) = args { Some(args) } else { None })
    }

    fn on_unanswered(cell: Arc<TaskCell<Self>>, error: TaskError) {
        if let Some(args) = cell.kind.take_direct() {
            cell.on_direct_failure(args, error);
        }
    }

    fn outlasts_caller(cell: &TaskCell<Self>) -> bool {
        is_write::<M>() && cell.kind.to.is_durable
    }

    fn on_withdrawn(cell: &TaskCell<Self>) {
        let ToHost { to, sent, .. } = &cell.kind;
        if sent.takes_cancel.load(Ordering::SeqCst) {
            to.client.withdraw(to.partition, sent.number.load(Ordering::Relaxed));
        }
    }

    fn forwarded_to(cell: &TaskCell<Self>) -> Option<ActorId> {
        cell.kind.direct_host()
    }

    fn on_cancel(cell: &Arc<TaskCell<Self>>) -> bool {
        let sent = &cell.kind.sent;
        // Each cancel is a call of the host. A drain repeats its cancels until no call is left, so an ended call sends only one.
        if sent.takes_cancel.fetch_and(cell.head.state() != TaskState::Done, Ordering::SeqCst) {
            let (number, host) = (sent.number.load(Ordering::Relaxed), cell.kind.direct_host());
            match (context::with_thread(|thread| CoreWorker::of(&thread.node)).ok().flatten(), host) {
                (Some(core), Some(host)) => core.cancel_forwarded(&cell.head, host),
                // The results of a direct call are visible before its state is `Done`.
                (Some(core), None) => core.children.cancel_children_of(cell.head.id),
                (None, _) => {}
            }
            cell.kind.to.client.cancel(cell.kind.to.partition, number);
        }
        // The core worker cancels the children of a direct call that has ended.
        cell.head.state() != TaskState::Done
    }

    fn may_retry(_cell: &TaskCell<Self>, _error: Option<&TaskError>) -> bool {
        false
    }
}
