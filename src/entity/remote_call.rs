//! Calls to entities on a cluster, on the side of the caller.
//!
//! A call is sent once its arguments are ready. The later calls of the same caller to the same entity wait behind it.

use std::{
    collections::hash_map::Entry,
    marker::PhantomData,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
};

use actinic_actors::{
    core_worker::actor_timers,
    data::codec::{self, Encoded},
    error::TaskError,
    panics,
    runtime::{
        context::{self, ThreadState},
        counters::Count,
        engine::{Engine, INLINE_BYTES_MAX},
        services::refused_by_drain,
        task::{RunMark, Task, TaskKind, TaskState},
    },
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;

use super::{
    activation::Activation,
    address::{Address, EntityRef},
    client::Client,
    direct::{has_no_params, opaque_args, DirectCall},
    wire::{Delivery, Message, Outcome},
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
#[derive(Clone)]
pub(super) struct EncodedCall {
    /// Gets the results.
    pub(super) task: Arc<dyn Task>,
    pub(super) to: Arc<Target>,
    pub(super) method: &'static str,
    /// Empty if the method has no parameters.
    pub(super) args: Encoded,
}

impl EncodedCall {
    pub(super) fn into_request(self, node: Arc<Engine>) -> (Message, Arc<Delivery>) {
        let Self { task, to, method, args } = self;
        let (message, is_essential) =
            (Message::of_call(to.address.clone(), method, opaque_args(args.into())), task.head().is_essential());
        let on_outcome = move |outcome| {
            let results = match outcome {
                Outcome::Rejected if task.head().is_cancelled() => vec![Err(task.head().cancelled_error())],
                outcome => outcome.into_results(&to.address, task.head().name),
            };
            task.settle(&node, results);
        };
        (message, Delivery::of_call(None, is_essential, Box::new(on_outcome)))
    }
}

/// [`Invoke`] for calls that go to a host.
struct ToHost<M: Method> {
    to: Arc<Target>,
    caller: TaskId,
    is_claimed: AtomicBool,
    /// The number of the call, and its direct attempt. It is taken by the last cancel.
    sent: Mutex<Option<(u64, Weak<DirectCall>)>>,
    method: PhantomData<fn() -> M>,
}

pub(super) fn call<M: Method>(
    thread: &ThreadState,
    client: &Arc<Client>,
    entity: &EntityRef,
    args: M::Args,
) -> <M::Out as Output>::Refs {
    // With the id of its own actor, a method that waits for a call to itself gets the error `Deadlock`.
    let own = match context::current_task().map(|task| task.head().kind) {
        Some(TaskKind::Method(actor) | TaskKind::Creation(actor)) => Activation::of_actor(actor),
        _ => None,
    };
    let to = Target::of(entity, client);
    let id = to.id;
    let kind = TaskKind::Method(own.filter(|own| own.address == entity.address).map_or(id, |own| own.cell.id()));
    let cell = TaskCell::<ToHost<M>>::with(thread, M::INFO.name, kind, Some(args), None, |parent| ToHost {
        to,
        caller: thread.caller(parent),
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
    let is_plain = cell.head.dependencies.is_none() && cell.head.mark_queued();
    let mut stalled = client.stalled.lock();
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

    /// As [`StalledCall::send`]. `task` is this cell.
    fn send_as(self: &Arc<Self>, task: Arc<dyn Task>, node: &Arc<Engine>) {
        let args = match self.head.claim().then(|| self.encode_args()).flatten() {
            Some(Ok(args)) => args,
            Some(Err(error)) => return self.end_without_retry(node, error),
            None => return,
        };
        self.head.set_run_mark(RunMark::Elsewhere);
        let Target { client, is_durable, .. } = &*self.kind.to;
        let may_be_direct = !is_durable && !M::HAS_REPLY && args.size_bytes() <= INLINE_BYTES_MAX;
        let call = EncodedCall { task, to: self.kind.to.clone(), method: const { own_name(M::INFO) }, args };
        let sent = if may_be_direct { client.submit_direct(call, self.trace_parent()) } else { Err(call) };
        *self.kind.sent.lock() = Some(sent.unwrap_or_else(|call| {
            let (message, delivery) = call.into_request(node.clone());
            (client.submit(message, delivery, *is_durable), Weak::new())
        }));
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
        if cell.head.dependencies.is_some() {
            cell.kind.send_ready();
        }
    }

    fn on_cancel(cell: &Arc<TaskCell<Self>>) -> bool {
        // Each cancel is a call of the host. A drain repeats its cancels until no call is left, so an ended call sends only one.
        let sent = match cell.head.state() {
            TaskState::Done => cell.kind.sent.lock().take(),
            _ => cell.kind.sent.lock().clone(),
        };
        if let Some((number, direct)) = sent {
            direct.upgrade().into_iter().for_each(Task::nudge);
            cell.kind.to.client.cancel(cell.kind.to.partition, number);
        }
        // The core worker cancels the children of a direct call that has ended.
        cell.head.state() != TaskState::Done
    }

    fn may_retry(_cell: &TaskCell<Self>, _error: Option<&TaskError>) -> bool {
        false
    }
}
