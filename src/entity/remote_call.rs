//! Calls to entities on a cluster, on the side of the caller.
//!
//! A call is sent once its arguments are ready. The later calls of the same caller to the same entity wait behind it.

use std::{
    collections::hash_map::Entry,
    marker::PhantomData,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc,
    },
};

use actinic_actors::{
    error::TaskError,
    panics,
    runtime::{
        context::{self, ThreadState},
        counters::Count,
        engine::Engine,
        services::refused_by_drain,
        task::{RunMark, Task, TaskKind, TaskState},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};

use super::{
    activation::Activation,
    address::{Address, EntityRef},
    client::Client,
    wire::{Action, Delivery, Input, Message, Outcome},
};
use crate::{
    actor::remote::own_name,
    method::{arm, Method},
    opaque::Opaque,
    output::Output,
    task_cell::{Invoke, TaskCell},
};

/// The number of a call that was not sent.
const NOT_SENT: u64 = u64::MAX;

/// A call in the queue of its caller.
pub(super) trait StalledCall: Send + Sync {
    /// Whether its arguments are ready, or it has ended. Returns `true` to one thread, which sends the call.
    fn claim_if_ready(&self) -> bool;
    /// Encodes the arguments, which runs user code, and sends the call.
    fn send(self: Arc<Self>, node: &Arc<Engine>);
}

/// [`Invoke`] for calls that go to a host.
struct ToHost<M: Method> {
    client: Arc<Client>,
    to: Address,
    caller: TaskId,
    is_durable: bool,
    is_claimed: AtomicBool,
    number: AtomicU64,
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
    let kind = TaskKind::Method(
        own.filter(|own| own.address == entity.address).map_or_else(|| entity.id(), |own| own.cell.id()),
    );
    let cell = TaskCell::<ToHost<M>>::with(thread, M::INFO.name, kind, Some(args), None, |parent| ToHost {
        client: client.clone(),
        to: entity.address.clone(),
        caller: thread.caller(parent),
        is_durable: entity.class.is_durable(),
        is_claimed: AtomicBool::new(false),
        number: AtomicU64::new(NOT_SENT),
        method: PhantomData,
    });
    let refs = M::Out::refs(&cell);
    thread.node.register(&(cell.clone() as Arc<dyn Task>), thread);
    thread.counters.add(Count::ActorCalls, 1);
    if thread.is_refused_by_drain(cell.head.parent) {
        cell.fail(refused_by_drain());
        return refs;
    }
    let is_plain = cell.head.dependencies.is_none() && cell.head.mark_queued();
    let mut stalled = client.stalled.lock();
    match stalled.entry(cell.kind.queue()) {
        Entry::Vacant(_) if is_plain => {
            drop(stalled);
            cell.send(&thread.node);
        }
        queue => {
            queue.or_default().push_back(cell.clone());
            drop(stalled);
            if !is_plain {
                arm(&cell);
            }
        }
    }
    refs
}

impl<M: Method> ToHost<M> {
    fn queue(&self) -> (TaskId, ActorId) {
        (self.caller, self.to.id())
    }

    /// Sends the calls at the front of this call's queue that are ready, on a worker thread.
    fn send_ready(&self) {
        let (client, key) = (self.client.clone(), self.queue());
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
        if !self.head.claim() {
            return;
        }
        let Some(params) = self.params() else { return };
        let encoded = params.and_then(|params| {
            panics::catch(move || Opaque::of(&params)).unwrap_or_else(|panic| Err(self.panicked(panic)))
        });
        let input = match encoded {
            Ok(args) => Input::Live(args),
            Err(error) => return self.end_without_retry(node, error),
        };
        self.head.set_run_mark(RunMark::Elsewhere);
        let ToHost { client, to, is_durable, .. } = &self.kind;
        let message = Message {
            to: to.clone(),
            action: Action::Call { method: own_name(M::INFO).to_owned(), input, version: 0 },
        };
        let (cell, node) = (self.clone(), node.clone());
        let on_outcome = move |outcome: Outcome| {
            let answer = match outcome {
                Outcome::Rejected if cell.head.is_cancelled() => Err(cell.head.cancelled_error()),
                outcome => outcome.into_answer(&cell.kind.to, M::INFO.name),
            };
            match answer {
                Ok(results) => {
                    cell.settle(&node, results.into_iter().map(|result| Ok(WireForm::Inline(result.0))).collect())
                }
                Err(error) => cell.end_without_retry(&node, error),
            }
        };
        let delivery = Delivery::of_call(None, self.head.is_essential(), Box::new(on_outcome));
        self.kind.number.store(client.submit(message, delivery, *is_durable), Ordering::SeqCst);
        if self.head.is_cancelled() {
            ToHost::on_cancel(&self);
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
        let number = cell.kind.number.load(Ordering::SeqCst);
        if number != NOT_SENT && cell.head.state() != TaskState::Done {
            cell.kind.client.cancel(cell.kind.to.partition(), number);
        }
        true
    }

    fn may_retry(_cell: &TaskCell<Self>, _error: Option<&TaskError>) -> bool {
        false
    }
}
