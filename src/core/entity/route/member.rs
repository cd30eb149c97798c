//! `Member`: a [host](crate::entity::host) among other hosts. Its gates admit, park or reject the requests for each partition.

use std::{
    collections::HashMap,
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::Bell,
        core::{
            directory::{self as core, PRIVILEGED},
            lease::View,
            ledger::Receipt,
            moves::Gates,
            passivation::Cause,
        },
    },
    error::TaskError,
    protocol::CancelMode,
    recent::Recent,
    runtime::{
        cancel, context::ThreadState, engine::Engine, received::ReceivedTask, shutdown::wait_until, task::Task,
        task_registry::Children,
    },
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    client::Client,
    direct::{rejection, DirectHeader, LatestTarget, ReceivedCall},
    directory::Roster,
    mover::Mover,
    system::EntitySystem,
};
use crate::{
    entity::{
        class,
        host::{hosted_call::deliver_direct, Host, Partition},
        pace,
        record::{
            address::Address,
            rows::PARTITIONS,
            wire::{opaque_args, Action, Delivery, Input, Message, Outcome, Urgency},
        },
        warning::warn,
    },
    storage::StorageUrl,
};

/// A message for the owner of a partition.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The generation of the partition's owner, as the sender has found it.
    pub(super) generation: u64,
    /// The sending process, and the number that this process has given the request within the partition.
    pub(crate) id: (u128, u64),
    pub(crate) receipt: Receipt,
    pub(crate) urgency: Urgency,
    pub(crate) message: Message,
}

/// A request at its host.
struct Arrival {
    generation: u64,
    message: Message,
    delivery: Arc<Delivery>,
}

/// Decides about the requests for one partition.
#[derive(Default)]
struct Gate {
    latest: LatestTarget,
    /// `None` if the host does not own the partition.
    generation: Option<u64>,
    /// Whether the gate admits only [`PRIVILEGED`] requests.
    is_closed: bool,
    /// The requests that wait for the end of a move. `None` if the gate does not park requests.
    parked: Option<Vec<Arrival>>,
    /// If set, only the requests for these entities stay parked.
    slow: Option<SortedSet<Address>>,
    /// The calls that need the newer build to which the partition moves.
    for_successor: Vec<Arrival>,
}

/// See [`Request::id`].
pub(super) type RequestId = (u128, u64);
/// The latest calls that have submitted tasks, by partition and request. A late cancel reaches these tasks.
type EndedCalls = Recent<(usize, RequestId), (TaskId, Children), 16_384>;
type OpenRequests = SortedMap<RequestId, Weak<Delivery>>;

pub(crate) struct Member {
    pub(crate) actor: ActorId,
    pub(crate) host: Arc<Host>,
    gates: Box<[Mutex<Gate>]>,
    /// The requests without an outcome, by partition.
    open: Box<[Mutex<OpenRequests>]>,
    ended: Mutex<EndedCalls>,
    view: Mutex<View>,
    /// Wakes the `Mover`.
    bell: Arc<Bell>,
    /// See [`MoveCore::plan`](actinic_actors::entities::core::moves::MoveCore::plan).
    pub(crate) peers: AtomicUsize,
}

impl Member {
    /// Starts the host of `entry`. The host takes partitions once a [view](Member::on_view) shows that entry.
    pub(crate) fn start(
        engine: &Arc<Engine>,
        client: &Arc<Client>,
        url: StorageUrl,
        (entry, roster): (&core::Member, Roster),
        peers: usize,
    ) -> Result<Arc<Self>, TaskError> {
        client.has_host.store(true, Ordering::Release);
        let host = Host::start(engine, url, Some(client.clone()))?;
        let member = Arc::new(Self {
            actor: entry.actor,
            host,
            gates: (0..PARTITIONS).map(|_| Mutex::default()).collect(),
            open: (0..PARTITIONS).map(|_| Mutex::default()).collect(),
            ended: Mutex::default(),
            view: Mutex::default(),
            bell: Arc::default(),
            peers: AtomicUsize::new(peers),
        });
        let started = pace::start(engine, "mover", &member.bell, Mover::new(member.clone(), entry.job, roster));
        if let Err(error) = started {
            member.end("it cannot start", Instant::now());
            return Err(error);
        }
        Ok(member)
    }

    /// Makes this member the host of this process.
    pub(crate) fn serve(self: &Arc<Self>, engine: &Arc<Engine>) {
        *EntitySystem::of(engine).hosted.lock() = Some(self.host.clone());
        *EntitySystem::of(engine).member.lock() = Arc::downgrade(self);
    }

    pub(crate) fn view(&self) -> View {
        self.view.lock().clone()
    }

    pub(crate) fn on_view(&self, view: View) {
        self.host.is_upgrading.store(view.directory.is_upgrading(), Ordering::Release);
        if let Some((_, lease)) = &self.host.routed {
            lease.renew(view.lease_until());
        }
        *self.host.directory.lock() = view.directory.clone();
        *self.view.lock() = view;
        self.bell.ring();
    }

    /// Ends the host, and with it each open request.
    pub(crate) fn end(&self, reason: &str, until: Instant) {
        self.host.close(reason, until);
        self.close_gates();
        self.bell.ring();
    }

    pub(super) fn has_mover(&self) -> bool {
        self.bell.is_served()
    }

    /// The call of the first open request whose partition and id satisfy `is_wanted`.
    pub(super) fn find_call(&self, is_wanted: impl Fn(u16, RequestId) -> bool) -> Option<Arc<dyn Task>> {
        for (partition, open) in (0..).zip(&self.open) {
            let found =
                open.lock().iter().find(|(id, _)| is_wanted(partition, **id)).map(|(_, delivery)| delivery.clone());
            if let Some(delivery) = found {
                return Delivery::call_of(&delivery);
            }
        }
        None
    }

    pub(super) fn close_gates(&self) {
        for partition in 0..PARTITIONS {
            self.set_generation(partition, None);
        }
    }

    /// Passes a request to the gate of its partition. `waiter` is the call that ends with the outcome.
    pub(crate) fn receive(
        self: &Arc<Self>,
        request: Request,
        waiter: Option<Weak<dyn Task>>,
        reply: impl FnOnce(Outcome) + Send + 'static,
    ) -> Weak<Delivery> {
        let Request { generation, id, receipt, urgency, message } = request;
        let partition = message.to.partition();
        // A call that is not durable in the caller's build gets no receipt. The caller's floors omit such a call, so a receipt would mark
        // it as a duplicate.
        let is_sent_once = matches!(
            message.action,
            Action::Call { input: Input::Live(_), version: 0, .. } | Action::Watch | Action::Purge(_)
        );
        let receipt = if is_sent_once { None } else { Some(receipt) };
        // The gate is locked before the request is opened, since the release of the partition reports each open request as lost.
        let mut gate = self.gate(partition);
        let delivery = self.open_request((partition, id), receipt, urgency, reply);
        if let Some(waiter) = waiter {
            delivery.set_waiter(waiter);
        }
        let received = Arc::downgrade(&delivery);
        self.admit(&mut gate, Arrival { generation, message, delivery });
        received
    }

    /// Rejects further calls of clients. Also passivates the topics, which ends the requests of their subscribers.
    pub(crate) fn close_to_clients(&self) {
        let Self { gates, host, .. } = self;
        for gate in gates {
            gate.lock().is_closed = true;
        }
        let topics = host.partitions.iter().flat_map(Partition::activations).filter(|found| found.class.is_built_in());
        for topic in topics {
            host.clock.stop_when_idle(&topic, Cause::Forced);
        }
    }

    /// Writes the states of idle entities for the next host.
    /// Called when a drain has timed out because calls keep some partitions from moving.
    pub(super) fn carry_idle_states(&self) {
        const WAIT_MAX: Duration = Duration::from_secs(1);
        let Self { gates, host, .. } = self;
        let directory = self.view().directory;
        let Some(successor) = directory.members.iter().find(|other| other.actor != self.actor && !other.is_leaving)
        else {
            return;
        };
        for gate in gates {
            gate.lock().is_closed = true;
        }
        let remaining = || {
            let activations = host.partitions.iter().flat_map(Partition::activations);
            activations.filter(|found| found.class.settings().carried.is_some())
        };
        let close_idle = || {
            let mut is_any_ending = false;
            for activation in remaining() {
                if activation.has_room(Cause::Release) {
                    let is_closed = activation.close_if_idle(Cause::Release);
                    is_any_ending |= is_closed;
                } else {
                    is_any_ending = true;
                }
            }
            is_any_ending
        };
        // Each check closes further idle entities. The wait ends when only busy entities remain.
        wait_until(Some(Instant::now() + WAIT_MAX), || {
            let is_any_ending = close_idle();
            !is_any_ending
        });
        for partition in &host.partitions {
            partition.carried.hand_over(host, partition.tenure().as_ref(), successor.actor);
        }
        let count = remaining().count();
        if count > 0 {
            warn(|| format!("{count} busy entities lose their states, since the drain has timed out"));
        }
    }

    /// The id of the request that a parked direct call becomes. Its number is `u64::MAX`, which no sender reaches.
    pub(super) fn id_of_direct(call: TaskId) -> RequestId {
        (call.0, u64::MAX)
    }

    /// Registers a request as open until it has an outcome.
    pub(super) fn open_request(
        self: &Arc<Self>,
        (partition, id): (u16, RequestId),
        receipt: Option<Receipt>,
        urgency: Urgency,
        reply: impl FnOnce(Outcome) + Send + 'static,
    ) -> Arc<Delivery> {
        let member = self.clone();
        let partition = usize::from(partition);
        let on_outcome = Box::new(move |outcome| {
            let delivery = member.open[partition].lock().remove(&id);
            let call = delivery.as_ref().and_then(Delivery::call_of);
            if let Some(call) = &call
                && !call.head().is_cancelled()
                && let Some(children) = call.head().children()
            {
                let mut ended = member.ended.lock();
                let children = children.take();
                ended.insert((partition, id), (call.head().id, children));
            }
            // A call that fails because the host has ended is reported as lost, so that it goes to the next owner.
            let is_lost = member.host.is_closed() && matches!(outcome, Outcome::Failed(_));
            reply(if is_lost { Outcome::Lost } else { outcome });
        });
        let delivery = Delivery::of_call(receipt, urgency, on_outcome);
        self.open[partition].lock().insert(id, Arc::downgrade(&delivery));
        delivery
    }

    fn admit(&self, gate: &mut Gate, arrival: Arrival) {
        let is_served = self.serves(gate, arrival.generation);
        match &mut gate.parked {
            Some(parked) => parked.push(arrival),
            None if is_served && self.needs_successor(&arrival.message) => gate.for_successor.push(arrival),
            None if is_served => self.host.accept(arrival.message, arrival.delivery),
            None => arrival.delivery.end(Outcome::Rejected),
        }
    }

    /// Whether a caller waits for a later version of its class, and a build with that version is taking over.
    fn needs_successor(&self, message: &Message) -> bool {
        let Action::Call { input: Input::Live(_), version, .. } = message.action else { return false };
        self.host.is_upgrading.load(Ordering::Acquire)
            && class::named(message.to.class_name()).is_some_and(|class| version > class.version())
    }

    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.host.is_closed()
    }

    fn serves(&self, gate: &Gate, generation: u64) -> bool {
        let is_of_owner = gate.generation == Some(generation & !PRIVILEGED);
        let is_privileged = generation & PRIVILEGED != 0;
        let may_pass = !gate.is_closed || is_privileged;
        is_of_owner && may_pass && !self.host.is_closed()
    }

    /// Like [`Member::admit`], but for a direct call.
    #[inline]
    pub(super) fn admit_direct(
        self: &Arc<Self>,
        thread: &ThreadState,
        call: &ReceivedCall<'_>,
    ) -> Result<ReceivedTask, TaskError> {
        let header = &call.header;
        let partition = Address::partition_of(header.to);
        let gate = &mut *self.gate(partition);
        let is_served = gate.parked.is_none() && self.serves(gate, header.generation);
        if is_served
            && let Some((live, method)) = gate.latest.find(&self.host.partitions[usize::from(partition)], header)
            && let Some(_entered) = live.enter()
        {
            return Ok(deliver_direct(method, thread, live, call.run, call.args()));
        }
        self.activate_or_park(thread, gate, call)
    }

    /// Admits a direct call that has found no live activation.
    #[inline(never)]
    fn activate_or_park(
        self: &Arc<Self>,
        thread: &ThreadState,
        gate: &mut Gate,
        call: &ReceivedCall<'_>,
    ) -> Result<ReceivedTask, TaskError> {
        let DirectHeader { generation, origin, method, to } = call.header;
        let to = Address::from_bytes(to);
        let class = class::named(to.class_name()).ok_or_else(rejection)?;
        let method = class.direct_method(method).ok_or_else(rejection)?;
        // A call to a durable class also becomes a request. A class can be durable in this build and not in the caller's build.
        if gate.parked.is_some() || class.is_durable() {
            let (received, delivery) = super::direct::park(method, thread.engine(), self, to.clone(), origin, call.run);
            let args = opaque_args(call.args().into());
            let message = Message::of_call(to, method.own_name(), args, received.task.head(), None);
            self.admit(gate, Arrival { generation, message, delivery });
            return Ok(received);
        }
        if !self.serves(gate, generation) {
            return Err(rejection());
        }
        let deliver = |activation: &_| deliver_direct(method, thread, activation, call.run, call.args());
        self.host.with_activation(thread, class, &to, None, deliver).map_err(|_| rejection())
    }

    pub(crate) fn cancel(&self, partition: u16, id: RequestId, mode: CancelMode) {
        let ended = self.ended.lock().remove(&(usize::from(partition), id));
        if let Some((call, children)) = &ended {
            cancel::cancel_children_of_ended(children, *call);
        }
        if let Some(task) = self.recall(partition, id) {
            cancel::cancel_as(&task, mode);
        }
    }

    /// Rejects a request if it is parked. Otherwise returns the call that runs the request.
    pub(crate) fn recall(&self, partition: u16, id: RequestId) -> Option<Arc<dyn Task>> {
        let open = self.open.get(usize::from(partition))?;
        let delivery = open.lock().get(&id).cloned()?;
        let delivery = delivery.upgrade()?;
        let Gate { parked, for_successor, .. } = &mut *self.gate(partition);
        for waiting in parked.iter_mut().chain([for_successor]) {
            // A rejection is enough, since the sender itself ends a cancelled call that has not run.
            for arrival in waiting.extract_if(.., |arrival| Arc::ptr_eq(&arrival.delivery, &delivery)) {
                arrival.delivery.end(Outcome::Rejected);
            }
        }
        // A parked request has no call yet, so the result is `None` for it.
        delivery.task.get()?.upgrade()
    }

    fn gate(&self, partition: u16) -> parking_lot::MutexGuard<'_, Gate> {
        self.gates[usize::from(partition)].lock()
    }

    pub(crate) fn is_parking(&self, entity: &Address) -> bool {
        let gate = self.gate(entity.partition());
        gate.parked.is_some() && gate.slow.as_ref().is_none_or(|slow| slow.contains(entity))
    }
}

impl Gates<Address> for Member {
    fn is_busy(&self, entity: &Address) -> bool {
        // A closed activation counts as busy, since its hook may not have started yet.
        self.host.find(entity).is_some_and(|found| found.is_closed() || !found.is_idle())
    }

    fn entities(&self, partition: u16) -> Vec<Address> {
        self.host.partitions[usize::from(partition)].addresses()
    }

    fn park(&self, partition: u16) {
        self.gate(partition).parked.get_or_insert_default();
        for activation in self.host.partitions[usize::from(partition)].activations() {
            activation.on_parked();
        }
    }

    fn has_epilogues(&self) -> bool {
        Arc::strong_count(&self.host.epilogues) > 1
    }

    fn set_generation(&self, partition: u16, generation: Option<u64>) {
        let mut gate = self.gate(partition);
        gate.generation = generation;
        gate.latest = LatestTarget::default();
        gate.slow = None;
        let parked = gate.parked.take().unwrap_or_default();
        for arrival in std::mem::take(&mut gate.for_successor).into_iter().chain(parked) {
            self.admit(&mut gate, arrival);
        }
        if generation.is_none() {
            // Fails the open requests, such as those with a `Reply` kept outside of the state. Their senders would otherwise keep waiting.
            let open = std::mem::take(&mut *self.open[usize::from(partition)].lock());
            for delivery in open.values().filter_map(Weak::upgrade) {
                delivery.end(Outcome::Lost);
            }
        }
    }

    fn try_release(&self, number: u16, successor: Option<ActorId>) -> bool {
        let partition = &self.host.partitions[usize::from(number)];
        let activations = partition.activations();
        if activations.iter().all(|activation| activation.is_idle()) {
            let with_room = activations.iter().filter(|activation| activation.has_room(Cause::Release));
            for activation in with_room {
                activation.close(Cause::Release);
            }
        }
        let tenure = partition.tenure();
        if activations.is_empty()
            && let Some(successor) = successor
        {
            partition.carried.hand_over(&self.host, tenure.as_ref(), successor);
        }
        let is_done =
            activations.is_empty() && tenure.is_none_or(|tenure| self.host.journal.is_decided(tenure.last_ticket()));
        if is_done {
            self.host.disown(number);
        }
        is_done
    }

    /// Admits the parked requests whose origin satisfies `is_origin`. Earlier parked requests for the same entities are admitted before
    /// them, so that the calls of each caller keep their order.
    fn run_parked(&self, partition: u16, is_origin: &dyn Fn(u16) -> bool) {
        let mut gate = self.gate(partition);
        // While the list is out of the gate, `admit` does not park a request again.
        let Some(mut parked) = gate.parked.take() else { return };
        let mut last_places = HashMap::new();
        for (place, arrival) in parked.iter().enumerate() {
            if arrival.delivery.urgency.origin.is_some_and(is_origin) {
                last_places.insert(arrival.message.to.clone(), place);
            }
        }
        // `extract_if` visits the requests in order, but does not pass their places.
        let mut next_place = 0;
        let is_due = |arrival: &mut Arrival| {
            let place = next_place;
            next_place += 1;
            last_places.get(&arrival.message.to).is_some_and(|last_place| place <= *last_place)
        };
        for arrival in parked.extract_if(.., is_due) {
            self.admit(&mut gate, arrival);
        }
        gate.parked = Some(parked);
    }

    fn park_only(&self, partition: u16, slow: Option<&SortedSet<Address>>) {
        let mut gate = self.gate(partition);
        gate.slow = None;
        let Some(slow) = slow else { return };
        // While the list is out of the gate, `admit` does not park a request again.
        let Some(mut parked) = gate.parked.take() else { return };
        gate.slow = Some(slow.clone());
        let due = parked.extract_if(.., |arrival| !slow.contains(&arrival.message.to));
        for arrival in due {
            self.admit(&mut gate, arrival);
        }
        gate.parked = Some(parked);
    }
}
