//! `Client`: sends the requests of one process of a cluster, or of one replica, to the hosts. A client is the shell around one
//! [`RouteCore`] for each partition.

use std::{
    collections::{hash_map::Entry, HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
    time::Duration,
};

use actinic_actors::{
    core_worker::actor_client::RemoteActor,
    entities::{
        component::Bell,
        core::{
            ledger::{Floor, Receipt},
            route::{Abandoned, Attempted, RouteCore},
        },
        links::LinkId,
    },
    error::{TaskError, TaskErrorKind},
    options::MAX_PENDING_CALLS_DEFAULT,
    protocol::CancelMode,
    runtime::{
        context::{self, Frame},
        engine::Engine,
        slot::{Dependent, Waiter},
        task::Task,
    },
    sorted::SortedSet,
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;

use super::{
    member::{Request, RequestId},
    remote_call::{EncodedCall, StalledCall},
    replica::{exchange::Packet, Replica},
    router::Router,
    system::EntitySystem,
};
use crate::{
    actor::{Handle, Place},
    entity::{
        host::Peers,
        pace,
        record::{
            address::Address,
            rows::PARTITIONS,
            wire::{Delivery, Message, Outcome},
        },
        route::host_actor::EntityHostHandle,
    },
    object_ref::ObjectRef,
};

/// A request without an outcome. Its delivery has a receipt only if the request comes from an outbox.
type Outbound = Arc<(Message, Arc<Delivery>)>;
/// A caller and an entity.
pub(super) type QueueKey = (TaskId, ActorId);
type StalledCalls = VecDeque<Arc<dyn StalledCall>>;
/// The way to the host of a partition, and the generation of that route.
type Route = (Peer, u64);

/// The number of a request that was refused at once. No sent request has this number.
const REFUSED_NUMBER: u64 = u64::MAX;

/// The way to a host.
#[derive(Clone)]
pub(super) enum Peer {
    Actor(EntityHostHandle),
    Replica(LinkId),
}

impl Peer {
    fn actor(&self) -> Option<&EntityHostHandle> {
        let Self::Actor(host) = self else { return None };
        Some(host)
    }
}

/// The requests to one partition.
#[derive(Default)]
struct Lane {
    /// The context in which requests are sent, so that they all have the same caller.
    /// Locked during a send, so that requests keep their order.
    sending: Mutex<Option<Frame>>,
    core: Mutex<RouteCore<Outbound, Route>>,
}

pub(crate) struct Client {
    pub(crate) engine: Weak<Engine>,
    /// The id of this process in receipts.
    session: u128,
    lanes: Box<[Lane]>,
    /// The calls that wait for their arguments, and the calls that are queued behind them.
    pub(super) stalled: Mutex<HashMap<QueueKey, StalledCalls>>,
    /// Whether `stalled` may have a call. Written while `stalled` is locked.
    any_is_stalled: AtomicBool,
    /// The partitions that may have a request waiting for a route.
    waiting: Mutex<SortedSet<u16>>,
    /// Wakes the `Router`.
    bell: Arc<Bell>,
    /// `None` on a cluster.
    pub(crate) replica: Option<Arc<Replica>>,
    /// Whether this process has ever had a host.
    pub(super) has_host: AtomicBool,
    is_closed: AtomicBool,
}

actinic_actors::thread_safe!(Client {
    engine,
    session,
    lanes,
    stalled,
    any_is_stalled,
    waiting,
    bell,
    replica,
    has_host,
    is_closed
});

/// Waits for the outcome of one attempt.
struct Sent {
    client: Arc<Client>,
    partition: u16,
    number: u64,
    outcome: Mutex<Option<ObjectRef<Outcome>>>,
}

impl Dependent for Sent {
    fn dependency_ready(self: Arc<Self>) {
        let Some(outcome) = self.outcome.lock().take() else { return };
        let is_remote = outcome.as_object().remote().is_some();
        let Some(engine) = self.client.engine.upgrade() else { return };
        let read = move |_: &Arc<Engine>| self.client.on_outcome(self.partition, self.number, outcome.get());
        if is_remote {
            // A remote value must be fetched, and this may be the thread that reads the connections.
            engine.call_back("the answer of an entity", read);
        } else {
            read(&engine);
        }
    }
}

impl Client {
    pub(crate) fn start(engine: &Arc<Engine>, replica: Option<Arc<Replica>>) -> Result<Arc<Self>, TaskError> {
        /// With this bit, a session is never the number of a partition, which is the sender in the receipts of an outbox.
        const SESSION_BIT: u128 = 1 << 127;
        let random: u64 = match &replica {
            Some(replica) => replica.job.0.into(),
            None => RandomState::new().hash_one(std::process::id()),
        };
        let client = Arc::new(Self {
            engine: Arc::downgrade(engine),
            session: (engine.id.0 ^ u128::from(random)) | SESSION_BIT,
            lanes: (0..PARTITIONS).map(|_| Lane::default()).collect(),
            stalled: Mutex::default(),
            any_is_stalled: AtomicBool::new(false),
            waiting: Mutex::default(),
            bell: Arc::default(),
            replica,
            has_host: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });
        pace::start(engine, "router", &client.bell, Router::new(client.clone()))?;
        Ok(client)
    }

    /// Whether this is the client of `engine`, and no entity can be the caller.
    #[inline]
    pub(crate) fn calls_from_outside(&self, engine: &Arc<Engine>) -> bool {
        self.engine.as_ptr() == Arc::as_ptr(engine) && !self.has_host.load(Ordering::Acquire)
    }

    /// Whether an earlier call of this caller to this entity is not sent yet.
    #[inline]
    pub(super) fn has_stalled(&self, key: &QueueKey) -> bool {
        self.any_is_stalled.load(Ordering::Acquire) && self.stalled.lock().contains_key(key)
    }

    /// Queues a call behind the earlier calls with this key. Returns whether it is the first in the queue.
    pub(super) fn stall(&self, key: QueueKey, call: Arc<dyn StalledCall>) -> bool {
        let mut stalled = self.stalled.lock();
        self.any_is_stalled.store(true, Ordering::Release);
        let queue = stalled.entry(key).or_default();
        queue.push_back(call);
        queue.len() == 1
    }

    /// Sends calls from the front of a queue as long as they are ready. Runs user code.
    pub(super) fn send_stalled(&self, key: QueueKey, engine: &Arc<Engine>) {
        // A call stays in the queue while it is sent, so that no later call overtakes it.
        while let Some(call) = self.claim_first_stalled(key) {
            call.clone().send(engine);
            let mut stalled = self.stalled.lock();
            if let Entry::Occupied(mut queue) = stalled.entry(key) {
                queue.get_mut().pop_front();
                if queue.get().is_empty() {
                    queue.remove();
                }
            }
            self.any_is_stalled.store(!stalled.is_empty(), Ordering::Release);
        }
    }

    /// Claims the call at the front of a queue, if it is ready.
    fn claim_first_stalled(&self, key: QueueKey) -> Option<Arc<dyn StalledCall>> {
        let stalled = self.stalled.lock();
        let queue = stalled.get(&key)?;
        let first = queue.front()?;
        let is_claimed = first.claim_if_ready();
        if is_claimed {
            Some(first.clone())
        } else {
            None
        }
    }

    /// Sends a message to the owner of its partition, as soon as there is an owner. Returns the request's number for [`Client::cancel`].
    ///
    /// `may_repeat` tells whether the message is sent again after the loss of its host.
    pub(crate) fn submit(self: &Arc<Self>, message: Message, delivery: Arc<Delivery>, may_repeat: bool) -> u64 {
        let partition = message.to.partition();
        let lane = &self.lanes[usize::from(partition)];
        let call = Arc::new((message, delivery));
        let mut frame = lane.sending.lock();
        let mut core = lane.core.lock();
        if self.is_closed.load(Ordering::Acquire) || core.len() >= MAX_PENDING_CALLS_DEFAULT {
            drop(core);
            drop(frame);
            let (message, delivery) = &*call;
            let actor = message.to.to_string();
            let method = "a call".to_owned();
            let limit = MAX_PENDING_CALLS_DEFAULT;
            let is_closed = self.is_closed.load(Ordering::Acquire);
            let outcome = if is_closed {
                Outcome::Rejected
            } else {
                Outcome::Failed(TaskErrorKind::PendingCallsLimitExceeded { actor, method, limit }.into())
            };
            delivery.end(outcome);
            return REFUSED_NUMBER;
        }
        let (number, route) = core.submit(call.clone(), may_repeat);
        let floor = core.floor(number);
        drop(core);
        let sent = match route {
            Some(route) => self.in_frame(&mut frame, || self.send(&route, number, floor, &call)),
            None => None,
        };
        drop(frame);
        match sent {
            Some(outcome) => self.watch(partition, number, outcome),
            None => self.wait_for_route(partition),
        }
        number
    }

    /// Counts a [direct call](super::direct), and returns its number, its host and the generation. `None` if the call must be sent as a
    /// request instead.
    #[inline]
    pub(super) fn route_direct(&self, partition: u16) -> Option<(u64, Arc<RemoteActor>, u64)> {
        let mut core = self.lanes[usize::from(partition)].core.lock();
        if core.len() >= MAX_PENDING_CALLS_DEFAULT {
            return None;
        }
        let (number, (peer, generation)) = core.submit_direct()?;
        if let Some(handle) = peer.actor()
            && let Ok(Place::There(host)) = handle.raw().place()
        {
            return Some((number, host.clone(), *generation));
        }
        // No direct call is sent, so this only takes back the count of `submit_direct`.
        core.on_direct_answer();
        None
    }

    /// The actor of the host to which the calls for a partition go.
    pub(super) fn host_of(&self, partition: u16) -> Option<ActorId> {
        let core = self.lanes[usize::from(partition)].core.lock();
        let (peer, _) = core.route()?;
        let host = peer.actor()?;
        host.raw().id().ok()
    }

    #[inline]
    pub(super) fn on_direct_answer(&self, partition: u16) {
        self.lanes[usize::from(partition)].core.lock().on_direct_answer();
    }

    /// Continues a direct call as a request. The direct call counts as the first attempt, which has ended with `error`.
    pub(super) fn on_direct_failure(&self, number: u64, call: EncodedCall, error: TaskError) {
        let Some(engine) = self.engine.upgrade() else { return };
        let partition = call.to.partition;
        let task = call.task.clone();
        let request = Arc::new(call.into_request(engine));
        let mut core = self.lanes[usize::from(partition)].core.lock();
        // The flags are read under the lock, so that a later cancel or close finds the request.
        let is_over = task.head().is_cancelled() || self.is_closed.load(Ordering::Acquire);
        core.on_direct_failure(number, request, is_over);
        drop(core);
        self.on_outcome(partition, number, Err(error));
    }

    /// Runs `send` in the context `frame`, which is created on first use. Returns `None` if the runtime has ended before that.
    fn in_frame<R>(&self, frame: &mut Option<Frame>, send: impl FnOnce() -> R) -> Option<R> {
        let current = match frame.take() {
            Some(kept) => kept,
            None => {
                let engine = self.engine.upgrade()?;
                let (_, id) = context::next_child(&engine);
                Frame::of_callback(id, "entities")
            }
        };
        context::push_frame(current);
        let sent = send();
        *frame = context::pop_frame();
        Some(sent)
    }

    fn linked_replica(&self) -> &Replica {
        self.replica.as_ref().expect("invariant: only a replica has links")
    }

    /// Sends a request. Returns the reference to its outcome, or `None` among replicas, where the exchange reports the outcome.
    fn send(
        &self,
        (peer, generation): &Route,
        number: u64,
        floor: Floor,
        call: &Outbound,
    ) -> Option<ObjectRef<Outcome>> {
        let (message, delivery) = &**call;
        let receipt = match &delivery.receipt {
            Some(of_outbox) => of_outbox.clone(),
            None => Receipt { sender: self.session, number, floor, previous: Vec::new() },
        };
        let id = (self.session, number);
        let urgency = delivery.urgency;
        let request = Request { generation: *generation, id, receipt, urgency, message: message.clone() };
        let outcome = match peer {
            // The message carries its own trace, so the current trace of this thread is left out.
            Peer::Actor(host) => crate::task::trace::within(None, || host.call(request)),
            Peer::Replica(link) => {
                self.linked_replica().exchange.call(*link, request);
                return None;
            }
        };
        if let Some(host_call) = outcome.as_object().producer() {
            delivery.continue_in(Arc::downgrade(&host_call));
        }
        Some(outcome)
    }

    fn watch(self: &Arc<Self>, partition: u16, number: u64, outcome: Option<ObjectRef<Outcome>>) {
        let Some(outcome) = outcome else { return };
        let object = outcome.as_object();
        let sent = Arc::new(Sent { client: self.clone(), partition, number, outcome: Mutex::new(Some(outcome)) });
        let is_registered = object.register(Waiter::Dependent(sent.clone())).is_some();
        if !is_registered {
            sent.dependency_ready();
        }
    }

    pub(crate) fn on_outcome(&self, partition: u16, number: u64, outcome: Result<Outcome, TaskError>) {
        use TaskErrorKind as K;
        let outcome = outcome.unwrap_or_else(|error| match error.kind() {
            K::ActorDied { .. } => Outcome::Rejected,
            K::ActorUnavailable { .. } | K::WorkerLost { .. } | K::ObjectLost { .. } | K::OwnerDied { .. } => {
                Outcome::Lost
            }
            _ => Outcome::Failed(error),
        });
        let attempted = match outcome {
            Outcome::Done(_) | Outcome::Failed(_) => Attempted::Answered,
            Outcome::Rejected => Attempted::Rejected,
            Outcome::Lost => Attempted::Lost,
        };
        let mut core = self.lanes[usize::from(partition)].core.lock();
        if matches!(outcome, Outcome::Done(_)) {
            core.on_done(number);
        }
        let ended = core.on_attempt(number, attempted);
        let has_waiting = core.has_waiting();
        drop(core);
        if has_waiting {
            self.wait_for_route(partition);
        }
        let Some(ended) = ended else { return };
        match outcome {
            // An earlier attempt may have taken effect, although this one has not.
            Outcome::Failed(error) if ended.may_have_run && is_refusal(&error) => abandon(ended),
            Outcome::Done(_) | Outcome::Failed(_) => {
                let (_, delivery) = &*ended.call;
                delivery.end(outcome);
            }
            Outcome::Rejected | Outcome::Lost => abandon(ended),
        }
    }

    /// Cancels a request, here or at its host.
    pub(crate) fn cancel(&self, partition: u16, number: u64, mode: CancelMode) {
        let id = (self.session, number);
        self.recall(partition, number, |host| host.cancel(partition, id, mode), &Packet::Cancel(partition, id, mode));
    }

    /// Like [`Client::cancel`], but has no effect if the call has started.
    pub(crate) fn withdraw(&self, partition: u16, number: u64) {
        let id = (self.session, number);
        self.recall(partition, number, |host| host.withdraw(partition, id), &Packet::Withdraw(partition, id));
    }

    fn recall(
        &self,
        partition: u16,
        number: u64,
        at_host: impl FnOnce(EntityHostHandle) -> ObjectRef<()>,
        packet: &Packet,
    ) {
        let lane = &self.lanes[usize::from(partition)];
        let mut frame = lane.sending.lock();
        // The core returns `Ok` for a request that still waits here, and `Err` with the route for a request that was sent.
        let Some(cancelled) = lane.core.lock().cancel(number) else { return };
        match cancelled {
            Ok(waiting) => {
                drop(frame);
                abandon(waiting);
            }
            Err((Peer::Actor(host), _)) => {
                self.in_frame(&mut frame, || at_host(host));
            }
            Err((Peer::Replica(link), _)) => self.linked_replica().exchange.send(link, packet),
        }
    }

    fn wait_for_route(&self, partition: u16) {
        self.waiting.lock().insert(partition);
        self.bell.ring();
    }

    /// The partitions that need a route now, or `None` if no request waits. Also removes the partitions without requests from `waiting`.
    pub(super) fn without_route(&self) -> Option<Vec<u16>> {
        let mut partitions = Vec::new();
        let mut waiting = self.waiting.lock();
        waiting.retain(|partition| {
            let core = self.lanes[usize::from(*partition)].core.lock();
            if core.needs_route() {
                partitions.push(*partition);
            }
            core.has_waiting()
        });
        if waiting.is_empty() {
            None
        } else {
            Some(partitions)
        }
    }

    /// Ends the requests that have waited too long for a host.
    pub(crate) fn expire(&self, now: Duration) {
        for lane in &self.lanes {
            let expired = lane.core.lock().expire(now.as_millis() as u64);
            for call in expired {
                abandon(call);
            }
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    pub(super) fn on_route(self: &Arc<Self>, partition: u16, route: &Route) {
        let lane = &self.lanes[usize::from(partition)];
        let mut frame = lane.sending.lock();
        let mut core = lane.core.lock();
        let calls = core.on_route(route.clone());
        let calls: Vec<_> = calls.into_iter().map(|(number, call)| (number, core.floor(number), call)).collect();
        drop(core);
        let mut sent = Vec::with_capacity(calls.len());
        self.in_frame(&mut frame, || {
            for (number, floor, call) in calls {
                let outcome = self.send(route, number, floor, &call);
                sent.push((number, outcome));
            }
        });
        drop(frame);
        for (number, outcome) in sent {
            self.watch(partition, number, outcome);
        }
    }

    /// The partition and the id of the sent request for which `call` waits.
    pub(super) fn request_of(&self, call: &dyn Task) -> Option<(u16, RequestId)> {
        let is_awaited = |request: &Outbound| {
            let (_, delivery) = &**request;
            delivery.is_awaited_by(call)
        };
        for (partition, lane) in (0..).zip(&self.lanes) {
            if let Some(number) = lane.core.lock().find_sent(is_awaited) {
                return Some((partition, (self.session, number)));
            }
        }
        None
    }

    /// Whether any request still waits for its outcome.
    pub(super) fn has_requests(&self) -> bool {
        self.lanes.iter().any(|lane| !lane.core.lock().is_empty())
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.bell.ring();
        for lane in &self.lanes {
            let open = lane.core.lock().close();
            for call in open {
                abandon(call);
            }
        }
        let stalled = std::mem::take(&mut *self.stalled.lock());
        actinic_actors::panics::contain_drop(stalled);
    }
}

/// Whether a host can return this error without checking its receipts. `Codec` comes from a build that does not fit the call.
fn is_refusal(error: &TaskError) -> bool {
    error.is_safe_to_retry() || matches!(error.kind(), TaskErrorKind::Codec { .. })
}

fn abandon(Abandoned { call, may_have_run }: Abandoned<Outbound>) {
    let (_, delivery) = &*call;
    delivery.end(if may_have_run { Outcome::Lost } else { Outcome::Rejected });
}

impl Peers for Client {
    fn forward(self: Arc<Self>, message: Message, delivery: Arc<Delivery>) {
        let may_repeat = true;
        self.submit(message, delivery, may_repeat);
    }

    fn is_cluster(&self) -> bool {
        self.replica.is_none()
    }

    fn is_parking(&self, entity: &Address) -> bool {
        let member = self.engine.upgrade().and_then(|engine| EntitySystem::of(&engine).member.lock().upgrade());
        member.is_some_and(|member| member.is_parking(entity))
    }
}
