//! Calls to entities on a cluster, on the side of the caller.
//!
//! A call is sent once its arguments are ready. The later calls of the same caller to the same entity wait behind it.

use std::{
    collections::hash_map::Entry,
    marker::PhantomData,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
};

use actinic_actors::{
    core_worker::{actor_timers, CoreWorker},
    data::codec::{self, Encoded},
    error::TaskError,
    panics,
    protocol::RunTask,
    runtime::{
        actor::dropping_here,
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
    client::Client,
    direct::{has_no_params, is_rejection, opaque_args, rejection, DirectArgs, DirectCall},
    system,
    wire::{Delivery, Message, Outcome, Urgency},
};
use crate::{
    actor::remote::own_name,
    arg::ArgSet,
    method::{arm, Method},
    object_ref::codec_error,
    output::Output,
    task_cell::{Invoke, TaskCell},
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
}

impl Target {
    fn of(entity: &EntityRef, client: &Arc<Client>) -> Arc<Self> {
        let new = || {
            let (client, address, is_durable) = (client.clone(), entity.address.clone(), entity.class.is_durable());
            Arc::new(Self { client, partition: address.partition(), id: address.id(), address, is_durable })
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
        let message = Message::of_call(to.address.clone(), method, opaque_args(args.into()));
        let on_outcome = move |outcome| {
            let results = match outcome {
                Outcome::Rejected if task.head().is_cancelled() => vec![Err(task.head().cancelled_error())],
                outcome => outcome.into_results(&to.address, task.head().function()),
            };
            task.settle(&node, results);
        };
        (message, Delivery::of_call(None, urgency, Box::new(on_outcome)))
    }
}

/// [`Invoke`] for calls that go to a host.
struct ToHost<M: Method> {
    to: Arc<Target>,
    caller: TaskId,
    /// See [`Urgency::origin`].
    origin: Option<u16>,
    is_claimed: AtomicBool,
    sent: Mutex<Sent>,
    method: PhantomData<fn() -> M>,
}

#[derive(Default)]
struct Sent {
    /// The number of the call within its partition.
    number: u64,
    /// Whether a cancel must be passed to the client.
    takes_cancel: bool,
    direct: Option<DirectCall>,
}

/// The entity that makes a call, if any does.
#[derive(Default)]
pub(super) struct Origin {
    /// See [`Urgency::origin`].
    partition: Option<u16>,
    /// Its actor, if it calls itself. With this id, a method that waits for the call gets the error `Deadlock`.
    own_actor: Option<ActorId>,
}

pub(super) fn call<M: Method>(
    thread: &ThreadState,
    client: &Arc<Client>,
    entity: &EntityRef,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    let own = match context::current_task().map(|task| task.head().kind()) {
        Some(TaskKind::Method(actor) | TaskKind::Creation(actor)) => Activation::of_actor(actor),
        _ => None,
    };
    let of_hook =
        dropping_here().and_then(|actor| system::local_host(&thread.node)?.stopping.lock().get(&actor).copied());
    let partition = of_hook.or_else(|| own.as_ref().map(|own| own.address.partition()));
    let own_actor = own.filter(|own| own.address == entity.address).map(|own| own.cell.id());
    submit::<M>(thread, Target::of(entity, client), Origin { partition, own_actor }, args)
}

pub(super) fn submit<M: Method>(
    thread: &ThreadState,
    to: Arc<Target>,
    origin: Origin,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    let (id, kind) = (to.id, TaskKind::Method(origin.own_actor.unwrap_or(to.id)));
    let cell = TaskCell::<ToHost<M>>::with(thread, &M::INFO.name, kind, Some(args), None, |parent| ToHost {
        to,
        caller: thread.caller(parent),
        origin: origin.partition,
        is_claimed: AtomicBool::new(false),
        sent: Mutex::default(),
        method: PhantomData,
    });
    let refs = M::Out::refs(&cell);
    let task: Arc<dyn Task> = cell.clone();
    thread.node.register(&task, thread);
    actor_timers::on_call(id, cell.kind.caller, &task);
    thread.counters.add(Count::ActorCalls, 1);
    if thread.is_refused_by_drain(cell.head.parent) {
        cell.fail(refused_by_drain());
        return refs;
    }
    let is_plain = cell.head.dependencies().is_none() && cell.head.mark_queued();
    let mut stalled = cell.kind.to.client.stalled.lock();
    if is_plain && (stalled.is_empty() || !stalled.contains_key(&cell.kind.queue())) {
        drop(stalled);
        cell.send_as(task, &thread.node);
        return refs;
    }
    stalled.entry(cell.kind.queue()).or_default().push_back(cell.clone());
    drop(stalled);
    if !is_plain {
        arm(&cell);
    }
    refs
}

impl<M: Method> ToHost<M> {
    fn queue(&self) -> (TaskId, ActorId) {
        (self.caller, self.to.id)
    }

    /// The direct call has an outcome. Returns it with its number, once.
    fn take_direct(&self) -> Option<(u64, DirectCall)> {
        let mut sent = self.sent.lock();
        Some((sent.number, sent.direct.take()?))
    }

    /// Sends the calls at the front of this call's queue that are ready, on a worker thread.
    fn send_ready(&self) {
        let (client, key) = (self.to.client.clone(), self.queue());
        let send = move |node: &Arc<Engine>| {
            let front = || client.stalled.lock().get(&key)?.front().filter(|call| call.claim_if_ready()).cloned();
            // A call stays in the queue while it is sent, so that no later one overtakes it.
            while let Some(call) = front() {
                call.clone().send(node);
                if let Entry::Occupied(mut queue) = client.stalled.lock().entry(key) {
                    queue.get_mut().pop_front();
                    if queue.get().is_empty() {
                        queue.remove();
                    }
                }
            }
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
        self.send_as(self.clone(), node);
    }
}

impl<M: Method> TaskCell<ToHost<M>> {
    /// Runs user code. `None` after a shutdown.
    fn encode_args(&self) -> Option<Result<Encoded, TaskError>> {
        if has_no_params::<M>() {
            return Some(Ok(Encoded::default()));
        }
        Some(self.params()?.and_then(|params| {
            let not_encoded = |error| codec_error::<<M::Args as ArgSet>::Params>(&error);
            panics::catch(move || codec::encode(&params).map_err(not_encoded))
                .unwrap_or_else(|panic| Err(self.panicked(panic)))
        }))
    }

    fn encoded(self: &Arc<Self>, args: Encoded) -> EncodedCall {
        let urgency = Urgency { is_essential: self.head.is_essential(), origin: self.kind.origin };
        EncodedCall { task: self.clone(), to: self.kind.to.clone(), method: const { own_name(M::INFO) }, args, urgency }
    }

    /// As [`StalledCall::send`]. `task` is this cell.
    #[inline]
    fn send_as(self: &Arc<Self>, task: Arc<dyn Task>, node: &Arc<Engine>) {
        let args = match self.head.claim().then(|| self.encode_args()).flatten() {
            Some(Ok(args)) => args,
            Some(Err(error)) => return self.end_without_retry(node, error),
            None => return,
        };
        self.head.set_run_mark(RunMark::Elsewhere);
        let Target { client, is_durable, partition, .. } = &*self.kind.to;
        let may_be_direct = !is_durable && !M::HAS_REPLY && args.size_bytes() <= INLINE_BYTES_MAX;
        if let Some((number, host, generation)) = may_be_direct.then(|| client.route_direct(*partition)).flatten() {
            let direct = Some(DirectCall { host: host.id(), generation, origin: self.kind.origin, args: args.into() });
            *self.kind.sent.lock() = Sent { number, takes_cancel: true, direct };
            // After an earlier cancel, the call is not sent.
            return host.forward(task, self.head.parent);
        }
        let (message, delivery) = self.encoded(args).into_request(node.clone());
        let number = client.submit(message, delivery, *is_durable);
        *self.kind.sent.lock() = Sent { number, takes_cancel: true, direct: None };
        // The lock orders this after a cancel that has found nothing.
        if self.head.is_cancelled() {
            ToHost::on_cancel(self);
        }
    }
}

impl<M: Method> Invoke for ToHost<M> {
    type Args = M::Args;
    type Out = M::Out;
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
        let (of, to) = ((&cell.head, cell.trace_parent()), (&cell.kind.to.address, const { own_name(M::INFO) }));
        let sent = cell.kind.sent.lock();
        let direct = sent.direct.as_ref()?;
        if matches!(direct.args, DirectArgs::Plain(_)) {
            return Some(direct.export(of, to, exporter));
        }
        // The export of references can wait.
        let direct = direct.clone();
        drop(sent);
        Some(direct.export(of, to, exporter))
    }

    fn on_answer(cell: &Arc<TaskCell<Self>>, outcomes: &[Result<WireForm, TaskError>]) -> Option<Encoded> {
        let Some((number, direct)) = cell.kind.take_direct() else { return Some(Encoded::default()) };
        let Target { client, partition, .. } = &*cell.kind.to;
        if matches!(outcomes.first(), Some(Err(error)) if is_rejection(error)) {
            client.on_direct_failure(number, cell.encoded(direct.args.into()), rejection());
            return None;
        }
        client.on_direct_answer(*partition);
        Some(direct.args.into())
    }

    fn on_unanswered(cell: Arc<TaskCell<Self>>, error: TaskError) {
        if let Some((number, direct)) = cell.kind.take_direct() {
            cell.kind.to.client.on_direct_failure(number, cell.encoded(direct.args.into()), error);
        }
    }

    fn forwarded_to(cell: &TaskCell<Self>) -> Option<ActorId> {
        cell.kind.sent.lock().direct.as_ref().map(|direct| direct.host)
    }

    fn on_cancel(cell: &Arc<TaskCell<Self>>) -> bool {
        let mut sent = cell.kind.sent.lock();
        let (number, host) = (sent.takes_cancel.then_some(sent.number), sent.direct.as_ref().map(|direct| direct.host));
        // Each cancel is a call of the host. A drain repeats its cancels until no call is left, so an ended call sends only one.
        sent.takes_cancel &= cell.head.state() != TaskState::Done;
        drop(sent);
        if let Some(number) = number {
            match (context::with_thread(|thread| CoreWorker::of(&thread.node)).ok().flatten(), host) {
                (Some(core), Some(host)) => core.cancel_forwarded(&cell.head, host),
                // The results of a direct call are visible before its state is `Done`.
                (Some(core), None) => core.cancel_children_of(cell.head.id),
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
