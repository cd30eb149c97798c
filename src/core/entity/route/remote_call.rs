//! Calls to entities on a cluster, on the side of the caller.
//!
//! A call is sent once its arguments are ready. The later calls of the same caller to the same entity wait behind it.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc,
    },
};

use actinic_actors::error::KnownCause;
use actinic_actors::{
    core_worker::CoreWorker,
    data::codec::Encoded,
    error::TaskError,
    panics,
    protocol::{CancelMode, RunTask, WireArg},
    runtime::{
        actor::AnyActor,
        backlog::{self, Charge},
        context::{self, ThreadState},
        engine::{Engine, INLINE_BYTES_MAX},
        task::{Change, RunMark, Task, TaskEncoder, TaskState},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;

use super::{
    client::{Client, QueueKey},
    direct::{rejection, DirectArgs, DirectHeader},
    system,
};
use crate::{
    actor::call::{
        cell::{AnyCall, Draft},
        entity_routes::HostRoute,
        submit, Route,
    },
    entity::{
        host::activation::Activation,
        record::{
            address::Address,
            identity::CallKey,
            wire::{opaque_args, Delivery, Message, Outcome, Urgency},
        },
    },
};

/// A call in the queue of its caller.
pub(super) trait StalledCall: Send + Sync {
    /// Claims the call if its arguments are ready, or if it has ended. Returns `true` to only one thread, which must send the call.
    fn claim_if_ready(&self) -> bool;
    /// Encodes the arguments, which runs user code, and sends the call.
    fn send(self: Arc<Self>, engine: &Arc<Engine>);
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
        let was_claimed = self.is_claimed.swap(true, Ordering::AcqRel);
        !was_claimed
    }

    fn send(self: Arc<Self>, _engine: &Arc<Engine>) {
        let may_repeat = true;
        self.client.submit(self.message.clone(), self.delivery.clone(), may_repeat);
    }
}

/// Sends a request after the earlier calls of `caller` to its entity.
pub(super) fn submit_in_order(client: &Arc<Client>, caller: TaskId, message: Message, delivery: Arc<Delivery>) {
    if let Some(queue) = client.stalled.lock().get_mut(&(caller, message.to.id())) {
        let client = client.clone();
        let is_claimed = AtomicBool::new(false);
        queue.push_back(Arc::new(StalledRequest { client, message, delivery, is_claimed }));
        return;
    }
    let may_repeat = true;
    client.submit(message, delivery, may_repeat);
}

/// An entity, with the data that the calls of one client need. A handle caches its target, so that a call computes no hash.
pub(crate) struct Target {
    pub(crate) client: Arc<Client>,
    pub(crate) address: Address,
    pub(crate) partition: u16,
    id: ActorId,
    is_durable: bool,
    key: Option<CallKey>,
}

impl Target {
    pub(crate) fn new(client: Arc<Client>, address: Address, is_durable: bool, key: Option<CallKey>) -> Arc<Self> {
        Arc::new(Self { client, partition: address.partition(), id: address.id(), address, is_durable, key })
    }
}

/// A call with encoded arguments.
pub(super) struct EncodedCall {
    /// The task that gets the results.
    pub(crate) task: Arc<dyn Task>,
    pub(crate) to: Arc<Target>,
    pub(crate) method: &'static str,
    /// The arguments. They are empty if the method has no parameters.
    pub(crate) args: Encoded,
    urgency: Urgency,
}

impl EncodedCall {
    pub(super) fn into_request(self, engine: Arc<Engine>) -> (Message, Arc<Delivery>) {
        let Self { task, to, method, args, urgency } = self;
        // The request keeps its arguments until it has an outcome.
        let charge = Charge::of(args.size_bytes());
        backlog::report(task.head());
        let message = Message::of_call(to.address.clone(), method, opaque_args(args.into()), task.head(), to.key);
        let waiter = Arc::downgrade(&task);
        let on_outcome = move |outcome| {
            drop(charge);
            let results = match outcome {
                Outcome::Rejected if task.head().is_cancelled() || task.head().is_withdrawn() => {
                    vec![Err(task.head().cancelled_error())]
                }
                outcome => outcome.into_results(&to.address, task.head().function()),
            };
            task.settle(&engine, results);
        };
        let delivery = Delivery::of_call(None, urgency, Box::new(on_outcome));
        delivery.set_waiter(waiter);
        (message, delivery)
    }
}

/// The content of [`Route::Host`].
pub(crate) struct ToHost {
    to: Arc<Target>,
    /// See [`Urgency::origin`].
    origin: Option<u16>,
    sent: Sent,
}

/// How a call was sent. The sending thread sets `takes_cancel` last.
#[derive(Default)]
struct Sent {
    /// The number of the call within its partition.
    number: AtomicU64,
    /// Whether a cancel must be passed to the client.
    takes_cancel: AtomicBool,
    /// Whether the call is a direct call that has no outcome yet. The route of its partition does not change meanwhile.
    is_direct: AtomicBool,
    /// The generation of the partition, as the route of the direct call has it.
    generation: AtomicU64,
    /// The arguments of the direct call.
    args: Mutex<(DirectArgs, Option<Charge>)>,
}

impl Sent {
    /// Publishes the number. Afterwards, either the sending thread sees an earlier cancel, or the cancelling thread sees the number.
    #[inline]
    fn set_number(&self, number: u64) {
        self.number.store(number, Ordering::Relaxed);
        self.takes_cancel.store(true, Ordering::SeqCst);
    }
}

/// The entity that makes a call, if the caller is an entity.
#[derive(Default)]
pub(crate) struct Origin {
    /// See [`Urgency::origin`].
    pub(crate) partition: Option<u16>,
    /// The entity's actor, if the entity calls itself. This id lets a method that waits for the call get the error `Deadlock`.
    own_actor: Option<ActorId>,
}

impl Origin {
    /// The origin of a call to `to` by the code that runs on this thread.
    pub(crate) fn current(thread: &ThreadState, to: &Address) -> Self {
        let caller = context::current_task().and_then(|task| Activation::of_task(&*task));
        let partition = match system::stopping_entity(thread.engine()) {
            Some(entity) => Some(entity.partition()),
            None => caller.as_ref().map(|caller| caller.address.partition()),
        };
        let own_actor = match caller {
            Some(caller) if caller.address == *to => Some(caller.cell.id()),
            _ => None,
        };
        Self { partition, own_actor }
    }
}

pub(crate) fn submit(thread: &ThreadState, to: Arc<Target>, origin: Origin, draft: &mut dyn Draft) {
    let actor = origin.own_actor.unwrap_or(to.id);
    let route = Route::Host(Box::new(ToHost { to, origin: origin.partition, sent: Sent::default() }));
    let (call, _) = submit::create(thread, actor, route, draft);
    let route = ToHost::of(&*call);
    let queue = (call.caller(), route.to.id);
    let is_independent = call.head().dependencies().is_none();
    let is_registered = submit::register(thread, thread.engine(), &call);
    if !is_registered {
        return;
    }
    let mut is_ready = false;
    if is_independent {
        is_ready = call.head().mark_queued();
        if !route.to.client.has_stalled(&queue) {
            route.send(&call, thread.engine());
            return;
        }
    }
    let stalled = Arc::new(Stalled { call: call.clone(), is_claimed: AtomicBool::new(false) });
    let is_first = route.to.client.stall(queue, stalled);
    if !is_ready {
        submit::arm(&call);
    } else if is_first {
        // The earlier calls have left the queue since the check of `has_stalled`.
        route.send_ready(call.caller());
    }
}

/// A call that waits for its arguments, or behind such a call.
struct Stalled {
    call: Arc<dyn AnyCall>,
    is_claimed: AtomicBool,
}

impl StalledCall for Stalled {
    fn claim_if_ready(&self) -> bool {
        if self.call.head().state() == TaskState::Waiting {
            return false;
        }
        let was_claimed = self.is_claimed.swap(true, Ordering::AcqRel);
        !was_claimed
    }

    fn send(self: Arc<Self>, engine: &Arc<Engine>) {
        ToHost::of(&*self.call).send(&self.call, engine);
    }
}

/// Encodes the arguments of a call, which runs user code. Returns `None` after a shutdown.
pub(crate) fn encode_args(call: &dyn AnyCall) -> Option<Result<DirectArgs, TaskError>> {
    let keeps_args = false;
    let params = call.cell().resolved_params(keeps_args)?;
    let encoded = params.and_then(|params| {
        let caught = panics::catch(move || call.envelope().method.codec().encode(params));
        caught.unwrap_or_else(|panic| Err(call.cell().panicked(panic)))
    });
    Some(encoded.map(DirectArgs::from))
}

impl ToHost {
    fn of(call: &dyn AnyCall) -> &Self {
        let Route::Host(route) = &call.envelope().route else { unreachable!("invariant: `submit` has set this route") };
        (&**route as &dyn Any).downcast_ref().expect("invariant: this route has no other type")
    }

    /// Ends the direct call when it has an outcome. Returns its arguments, but only the first time.
    fn take_direct(&self) -> Option<DirectArgs> {
        let was_direct = self.sent.is_direct.swap(false, Ordering::AcqRel);
        if !was_direct {
            return None;
        }
        let (args, _charge) = std::mem::take(&mut *self.sent.args.lock());
        Some(args)
    }

    fn encoded(&self, call: &Arc<dyn AnyCall>, args: DirectArgs) -> EncodedCall {
        let urgency = Urgency { is_essential: call.head().is_essential(), origin: self.origin, is_suspect: false };
        EncodedCall {
            task: call.clone(),
            to: self.to.clone(),
            method: call.envelope().method.own_name(),
            args: args.into(),
            urgency,
        }
    }

    /// Sends the call, unless it has ended.
    fn send(&self, call: &Arc<dyn AnyCall>, engine: &Arc<Engine>) {
        let head = call.head();
        let is_claimed = head.claim();
        if !is_claimed {
            return;
        }
        let encoded = encode_args(&**call);
        if head.is_withdrawn() {
            call.cell().end_without_retry(engine, head.cancelled_error());
            return;
        }
        let Some(encoded) = encoded else { return };
        let args = match encoded {
            Ok(args) => args,
            Err(error) => {
                call.cell().end_without_retry(engine, error);
                return;
            }
        };
        head.set_run_mark(RunMark::Elsewhere);
        let Self { to, sent, .. } = self;
        let may_be_direct = !to.is_durable && !call.has_reply() && args.size_bytes() <= INLINE_BYTES_MAX;
        if may_be_direct && let Some((number, host, generation)) = to.client.route_direct(to.partition) {
            let charge = Charge::of(args.size_bytes());
            backlog::report(head);
            *sent.args.lock() = (args, charge);
            sent.generation.store(generation, Ordering::Relaxed);
            sent.is_direct.store(true, Ordering::Release);
            sent.set_number(number);
            // If the call was cancelled earlier, `forward` does not send it.
            host.forward(call.clone(), head.parent);
            return;
        }
        let (message, delivery) = self.encoded(call, args).into_request(engine.clone());
        let number = to.client.submit(message, delivery, to.is_durable);
        sent.set_number(number);
        if head.is_cancelled() {
            self.on_cancel(&**call);
        } else if head.is_withdrawn() {
            self.on_withdrawn();
        }
    }

    /// Continues a direct call as a request. The direct call counts as the first attempt, which has ended with `error`.
    #[cold]
    fn on_direct_failure(&self, call: &Arc<dyn AnyCall>, args: DirectArgs, error: TaskError) {
        self.to.client.on_direct_failure(self.sent.number.load(Ordering::Relaxed), self.encoded(call, args), error);
    }
}

impl HostRoute for ToHost {
    fn is_durable(&self) -> bool {
        self.to.is_durable
    }

    fn direct_host(&self) -> Option<ActorId> {
        if !self.sent.is_direct.load(Ordering::Acquire) {
            return None;
        }
        self.to.client.host_of(self.to.partition)
    }

    fn send_ready(&self, caller: TaskId) {
        let client = self.to.client.clone();
        let key: QueueKey = (caller, self.to.id);
        let send = move |engine: &Arc<Engine>| {
            client.send_stalled(key, engine);
            if let Some(cluster) = &engine.config.cluster {
                cluster.flush();
            }
        };
        let _ = context::with_thread(|thread| thread.engine().call_back("the calls to an entity", send));
    }

    fn export(&self, call: &dyn AnyCall, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        let Self { to, origin, sent } = self;
        if !sent.is_direct.load(Ordering::Acquire) {
            return None;
        }
        let generation = sent.generation.load(Ordering::Relaxed);
        let method = call.envelope().method.own_name().as_bytes();
        let header = DirectHeader { generation, origin: *origin, method, to: to.address.as_bytes() };
        let task_with = |params: &[u8], args| header.export(call.head(), params, args);
        let kept = sent.args.lock();
        // Check again under the lock, since the loss of the host may have taken the arguments meanwhile.
        if !sent.is_direct.load(Ordering::Acquire) {
            return None;
        }
        let args = match &kept.0 {
            DirectArgs::Plain(params) => return Some(Ok(task_with(params, Vec::new()))),
            DirectArgs::Full(args) => Encoded::clone(args),
        };
        drop(kept);
        // The lock is released first, since the export of references can wait.
        let exported = exporter.value(WireForm::Inline(args.into()));
        Some(exported.map(|value| task_with(&[], vec![WireArg::Value(value)])))
    }

    fn on_answer(&self, call: &Arc<dyn AnyCall>, engine: &Engine, outcomes: Vec<Result<WireForm, TaskError>>) {
        // The arguments are dropped once the outcomes are stored.
        let args = self.take_direct();
        let is_rejected = matches!(outcomes.first(), Some(Err(error)) if KnownCause::OtherHost.explains(error));
        if is_rejected && let Some(args) = args {
            self.on_direct_failure(call, args, rejection());
            return;
        }
        if args.is_some() {
            self.to.client.on_direct_answer(self.to.partition);
        }
        call.end(engine, call.cell().fill_received(outcomes));
    }

    fn on_unanswered(&self, call: &Arc<dyn AnyCall>, error: TaskError) {
        if let Some(args) = self.take_direct() {
            self.on_direct_failure(call, args, error);
        }
    }

    fn on_withdrawn(&self) {
        if self.sent.takes_cancel.load(Ordering::SeqCst) {
            self.to.client.withdraw(self.to.partition, self.sent.number.load(Ordering::Relaxed));
        }
    }

    fn on_cancel(&self, call: &dyn AnyCall) -> bool {
        let head = call.head();
        // Clear `takes_cancel` if the call has ended, so that such a call sends only one cancel. Each cancel is a call to the host, and a
        // drain repeats its cancels until no call is left.
        let is_open = head.state() != TaskState::Done;
        let takes_cancel = self.sent.takes_cancel.fetch_and(is_open, Ordering::SeqCst);
        if takes_cancel {
            if let Ok(Some(core)) = context::with_thread(|thread| CoreWorker::of(thread.engine())) {
                match self.direct_host() {
                    Some(host) => core.cancel_forwarded(head, host),
                    // Cancel the children here, since the results of a direct call are visible before its state is `Done`.
                    None => core.children.cancel_children_of(head.id),
                }
            }
            // On a withdrawal, the host cancels any call except a call that changes the entity. Such a call gets here only if the program
            // itself has cancelled the call, so it needs a real cancel.
            let is_withdrawal = head.is_withdrawn() && call.change() == Change::None && !head.is_forced();
            let number = self.sent.number.load(Ordering::Relaxed);
            if is_withdrawal {
                self.to.client.withdraw(self.to.partition, number);
            } else {
                let mode = if head.is_forced() { CancelMode::Force } else { CancelMode::Settle };
                self.to.client.cancel(self.to.partition, number, mode);
            }
        }
        // The core worker cancels the children of a direct call that has ended.
        head.state() != TaskState::Done
    }
}
