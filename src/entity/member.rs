//! `EntityHost`: the actor through which a [host](super::host) takes part in a cluster. It admits requests, renews the lease, and moves
//! partitions.
//!
//! The move of a partition:
//!
//! 1. The owner [parks](super::parking) new requests, and waits for the running calls.
//! 2. It passivates the entities, and waits for their writes.
//! 3. It releases the partition in the directory, and rejects the parked requests. Their senders look for the next owner.
//! 4. The next owner takes the partition in the directory, and claims it in the storage.
//!
//! A host runs code of its entities only within [`LEASE`] after the start of a read that shows it as a member. Others take the partitions
//! of a removed member only later than that (Gray and Cheriton, *Leases*, 1989). The epoch in the storage covers a process that is paused
//! within a call.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::ReceivedTask,
    error::TaskError,
    recent::Recent,
    runtime::{
        cancel,
        context::{self, ThreadState},
        engine::Engine,
        observer::Ending,
        task::{Task, TaskKind},
        task_registry::{self, Children},
    },
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    address::Address,
    class,
    direct::{opaque_args, rejection, DirectHeader, LatestTarget, ReceivedCall},
    directory::{
        self,
        core::{Directory, PRIVILEGED},
    },
    host::{spawn, Host, Lease, Partition},
    keeper::{class_names, own_build},
    ledger::core::Receipt,
    parking::{Parking, ParkingStep},
    passivation::core::Cause,
    rows::PARTITIONS,
    system::{self, Access},
    tenure::warn,
    wire::{Action, Delivery, Input, Message, Outcome, Urgency},
};
use crate::{
    error::{Error, Result},
    remote,
    runtime::services::Services,
    storage::StorageUrl,
    Reply,
};

const LEASE: Duration = Duration::from_secs(1);
/// Added to a lease by those that wait for its end: for clocks that lag or have different rates, and for the time between a check and the call.
const LEASE_MARGIN: Duration = Duration::from_millis(200);
/// The time between two reads of the directory.
const TICK: Duration = Duration::from_millis(100);
/// The time between two steps while partitions move.
const MOVE_TICK: Duration = Duration::from_millis(5);

/// A message for the owner of a partition.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The generation of the owner that the sender has found.
    pub(super) generation: u64,
    /// The sending process, and its number for the request within the partition.
    pub(super) id: (u128, u64),
    pub(super) receipt: Receipt,
    pub(super) urgency: Urgency,
    pub(super) message: Message,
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
    /// Whether it admits only [`PRIVILEGED`] requests.
    is_closed: bool,
    parked: Option<Vec<Arrival>>,
    /// See [`Parking::slow`].
    slow: Option<HashSet<Address>>,
}

/// See [`Request::id`].
type RequestId = (u128, u64);
/// The latest calls that have submitted tasks, by partition and request. A late cancel reaches these tasks.
type EndedCalls = Recent<(usize, RequestId), (TaskId, Children), 16_384>;
type OpenRequests = HashMap<RequestId, Weak<Delivery>>;

pub(super) struct Member {
    pub(super) actor: ActorId,
    host: Arc<Host>,
    gates: Box<[Mutex<Gate>]>,
    /// The requests without an outcome, by partition.
    open: Box<[Mutex<OpenRequests>]>,
    ended: Mutex<EndedCalls>,
    /// The directory as last read.
    latest: Mutex<Directory>,
    /// The number of hosts of its job that must have joined before this one takes partitions. Otherwise the first host would take
    /// all, and their entities would lose their state in a move right after their first calls.
    peers: AtomicUsize,
}

#[remote]
pub(crate) struct EntityHost {
    member: Arc<Member>,
}

#[remote]
impl EntityHost {
    /// `peers` is the number of hosts that the job starts together, including this one.
    fn new(url: StorageUrl, peers: usize) -> Result<Self> {
        let node = context::with_thread(|thread| thread.node.clone())?;
        let (Some(TaskKind::Creation(actor)), Access::Cluster(client), Some(cluster)) =
            (context::current_task().map(|task| task.head().kind()), system::access(&node)?, &node.config.cluster)
        else {
            return Err(Error::Unsupported("a host of entities needs a cluster".to_owned()));
        };
        let (job, storage) = (node.config.job, url.to_string());
        let entry = directory::core::Member {
            actor,
            node: cluster.me().node,
            job,
            classes: class_names(),
            build: own_build(&node),
            storage,
            is_leaving: false,
            is_closed: false,
        };
        let member = Arc::new(Member {
            actor,
            host: Host::start(&node, url, Some(client.clone()))?,
            gates: (0..PARTITIONS).map(|_| Mutex::default()).collect(),
            open: (0..PARTITIONS).map(|_| Mutex::default()).collect(),
            ended: Mutex::default(),
            latest: Mutex::default(),
            peers: AtomicUsize::new(peers),
        });
        // Its drop closes the host if the start fails.
        let state = Self { member: member.clone() };
        member.host.open()?;
        *member.latest.lock() = directory::update(&node, |directory| directory.join(entry.clone()))?;
        *Services::of(&node).entities.hosted.lock() = Some(member.host.clone());
        *Services::of(&node).entities.member.lock() = Arc::downgrade(&member);
        Services::of(&node).entities.first_member.get_or_init(|| member.clone());
        let mover = member.clone();
        spawn(&node, "lease", move |node| member.keep_lease(node))?;
        spawn(&node, "mover", move |node| mover.move_partitions(node))?;
        Ok(state)
    }

    fn call(&mut self, request: Request, reply: Reply<Outcome>) {
        let Request { generation, id, receipt, urgency, message } = request;
        let partition = message.to.partition();
        // If the class is not durable in the caller's build, its floors omit this call. A receipt would then mark it as a duplicate.
        let is_sent_once = matches!(message.action, Action::Call { input: Input::Live(_), version: 0, .. });
        let receipt = (!is_sent_once).then_some(receipt);
        self.member.host.wait_for_room();
        // Locked first: the release of the partition reports each open request as lost.
        let mut gate = self.member.gate(partition);
        let delivery = self.member.open_request((partition, id), receipt, urgency, |outcome| reply.send(outcome));
        if let Some(call) = context::current_task() {
            delivery.set_waiter(Arc::downgrade(&call));
        }
        self.member.admit(&mut gate, Arrival { generation, message, delivery });
    }

    /// Makes this process known to its caller.
    fn ping(&mut self) {}

    /// One of the hosts that were started with this one has ended, or its node leaves.
    fn expect_no_peers(&mut self) {
        self.member.peers.store(0, Ordering::Relaxed);
    }

    /// Rejects further calls of clients. It also passivates the topics, which ends the requests of their subscribers.
    fn close_to_clients(&mut self) {
        let Member { gates, host, .. } = &*self.member;
        gates.iter().for_each(|gate| gate.lock().is_closed = true);
        let topics = host.partitions.iter().flat_map(Partition::activations).filter(|found| found.class.is_built_in());
        topics.for_each(|topic| host.clock.stop_when_idle(&topic, Cause::Forced));
    }

    fn cancel(&mut self, partition: u16, id: (u128, u64)) {
        self.member.cancel(partition, id);
    }

    fn withdraw(&mut self, partition: u16, id: (u128, u64)) {
        self.member.recall(partition, id).iter().for_each(cancel::on_caller_left);
    }
}

impl Drop for EntityHost {
    fn drop(&mut self) {
        const REASON: &str = "its host has ended";
        // The calls have not failed: their job ends, or their senders repeat them.
        if let Some(node) = self.member.host.engine() {
            let is_of_entity = |call: &&Arc<dyn Task>| match call.head().kind() {
                TaskKind::Method(actor) => node.actors.get(actor).is_some_and(|cell| cell.companion().is_some()),
                _ => false,
            };
            for call in task_registry::snapshot(node.tag).iter().filter(is_of_entity) {
                node.observer.on_end_elsewhere(call.head(), Ending::Abandoned(REASON));
            }
        }
        self.member.host.close(REASON, Instant::now() + LEASE);
        for partition in 0..PARTITIONS {
            self.member.set_generation(partition, None);
        }
    }
}

impl Member {
    /// The id of the request that a parked direct call becomes. No sender reaches its number.
    pub(super) fn id_of_direct(call: TaskId) -> RequestId {
        (call.0, u64::MAX)
    }

    /// Registers a request until its outcome.
    pub(super) fn open_request(
        self: &Arc<Self>,
        (partition, id): (u16, RequestId),
        receipt: Option<Receipt>,
        urgency: Urgency,
        reply: impl FnOnce(Outcome) + Send + 'static,
    ) -> Arc<Delivery> {
        let (member, partition) = (self.clone(), usize::from(partition));
        let on_outcome = Box::new(move |outcome| {
            let delivery = member.open[partition].lock().remove(&id);
            let call = delivery.and_then(|delivery| delivery.upgrade()?.task.get()?.upgrade());
            let head = call.as_ref().map(|call| call.head()).filter(|head| !head.is_cancelled());
            if let Some((parent, children)) = head.and_then(|head| Some((head.id, head.children()?))) {
                member.ended.lock().insert((partition, id), (parent, children.take()));
            }
            // The calls that the end of the host fails go to the next owner.
            reply(if member.host.is_closed() && matches!(outcome, Outcome::Failed(_)) {
                Outcome::Lost
            } else {
                outcome
            });
        });
        let delivery = Delivery::of_call(receipt, urgency, on_outcome);
        self.open[partition].lock().insert(id, Arc::downgrade(&delivery));
        delivery
    }

    fn admit(&self, gate: &mut Gate, arrival: Arrival) {
        let is_served = self.serves(gate, arrival.generation);
        match &mut gate.parked {
            Some(parked) => parked.push(arrival),
            None if is_served => self.host.accept(arrival.message, arrival.delivery),
            None => arrival.delivery.end(Outcome::Rejected),
        }
    }

    #[inline]
    pub(super) fn has_ended(&self) -> bool {
        self.host.is_closed()
    }

    fn serves(&self, gate: &Gate, generation: u64) -> bool {
        gate.generation == Some(generation & !PRIVILEGED)
            && (!gate.is_closed || generation & PRIVILEGED != 0)
            && !self.host.is_closed()
    }

    /// As [`Member::admit`], for a direct call.
    #[inline]
    pub(super) fn admit_direct(
        self: &Arc<Self>,
        thread: &ThreadState,
        call: &ReceivedCall<'_>,
    ) -> Result<ReceivedTask, TaskError> {
        let (header, partition) = (&call.header, Address::partition_of(call.header.to));
        let gate = &mut *self.gate(partition);
        let is_served = gate.parked.is_none() && self.serves(gate, header.generation);
        let live = is_served.then(|| gate.latest.find(&self.host.partitions[usize::from(partition)], header)).flatten();
        if let Some((live, method, _entered)) = live.and_then(|(live, method)| Some((live, method, live.enter()?))) {
            return Ok((method.deliver)(thread, live, call));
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
        // The class may be durable in this build only.
        if gate.parked.is_some() || class.is_durable() {
            let (received, delivery) = (method.park)(&thread.node, self, to.clone(), origin, call.run);
            let message =
                Message::of_call(to, method.name, opaque_args(call.args().into()), received.task.head(), None);
            self.admit(gate, Arrival { generation, message, delivery });
            return Ok(received);
        }
        if !self.serves(gate, generation) {
            return Err(rejection());
        }
        let deliver = |activation: &_| (method.deliver)(thread, activation, call);
        self.host.with_activation(thread, class, &to, deliver).map_err(|_| rejection())
    }

    pub(super) fn cancel(&self, partition: u16, id: RequestId) {
        let ended = self.ended.lock().remove(&(usize::from(partition), id));
        ended.iter().for_each(|(call, children)| cancel::cancel_children_of_ended(children, *call));
        self.recall(partition, id).map(|task| cancel::cancel(&task));
    }

    /// Rejects a request if it is parked. Otherwise it returns its call.
    fn recall(&self, partition: u16, id: RequestId) -> Option<Arc<dyn Task>> {
        let delivery = self.open.get(usize::from(partition))?.lock().get(&id).cloned()?.upgrade()?;
        if let Some(parked) = &mut self.gate(partition).parked {
            // The sender ends a cancelled call that has no outcome.
            parked
                .extract_if(.., |arrival| Arc::ptr_eq(&arrival.delivery, &delivery))
                .for_each(|arrival| arrival.delivery.end(Outcome::Rejected));
        }
        delivery.task.get()?.upgrade()
    }

    fn gate(&self, partition: u16) -> parking_lot::MutexGuard<'_, Gate> {
        self.gates[usize::from(partition)].lock()
    }

    pub(super) fn is_parking(&self, entity: &Address) -> bool {
        let gate = self.gate(entity.partition());
        gate.parked.is_some() && gate.slow.as_ref().is_none_or(|slow| slow.contains(entity))
    }

    fn park(&self, partition: u16) {
        self.gate(partition).parked.get_or_insert_default();
    }

    /// Ends the parking. The parked requests run or are rejected, in their order.
    fn set_generation(&self, partition: u16, generation: Option<u64>) {
        let mut gate = self.gate(partition);
        (gate.generation, gate.latest, gate.slow) = (generation, LatestTarget::default(), None);
        for arrival in gate.parked.take().unwrap_or_default() {
            self.admit(&mut gate, arrival);
        }
        if generation.is_none() {
            // Deferred answers that were kept outside of the state. Their senders wait for them before they go on.
            let open = std::mem::take(&mut *self.open[usize::from(partition)].lock());
            open.values().filter_map(Weak::upgrade).for_each(|delivery| delivery.end(Outcome::Lost));
        }
    }

    /// The loop of the thread that renews the lease, and removes the next member when it is dead.
    fn keep_lease(&self, node: &Arc<Engine>) {
        while !self.host.is_closed() && !node.is_down() {
            let (began, began_ms) = (Instant::now(), Lease::now_ms());
            let Ok(directory) = directory::read(node) else {
                std::thread::sleep(TICK);
                continue;
            };
            if directory.member(self.actor).is_none() {
                self.host.close("its host has left the cluster", began);
                return node.actors.get(self.actor).into_iter().for_each(|cell| cell.stop());
            }
            self.host.is_upgrading.store(directory.is_upgrading(), Ordering::Release);
            self.host.cluster.iter().for_each(|(_, lease)| lease.renew(began_ms + LEASE.as_millis() as u64));
            let next = directory
                .successor(self.actor)
                .filter(|next| directory::is_dead(node, next).unwrap_or(false))
                .map(|next| next.actor);
            *self.latest.lock() = directory;
            match next {
                Some(dead) => drop(directory::update(node, |directory| directory.remove(dead))),
                None => std::thread::sleep(TICK),
            }
        }
    }

    /// The loop of the thread that takes and releases partitions.
    fn move_partitions(&self, node: &Arc<Engine>) {
        let (began, mut removed_at, mut moves) = (Instant::now(), BTreeMap::new(), BTreeMap::new());
        let mut has_peers = false;
        while !self.host.is_closed() && !node.is_down() {
            let (directory, now) = (self.latest.lock().clone(), Instant::now());
            let removed = directory.removed_owners();
            removed_at.retain(|actor, _| removed.contains(actor));
            removed.iter().for_each(|actor| _ = removed_at.entry(*actor).or_insert(now));
            let expired = removed_at
                .iter()
                .filter(|(_, at)| now - **at > LEASE + LEASE_MARGIN)
                .map(|(actor, _)| *actor)
                .collect();
            has_peers |= directory.members.iter().filter(|member| member.job == node.config.job).count()
                >= self.peers.load(Ordering::Relaxed);
            let released = self.step_moves(&directory, &mut moves, now - began);
            let mut taken =
                if has_peers && self.host.has_lease() { directory.free_for(self.actor, &expired) } else { Vec::new() };
            // The directory may be older than the last change of this thread.
            taken.retain(|partition| self.gate(*partition).generation.is_none());
            let is_leaving = directory.member(self.actor).is_some_and(|member| member.is_leaving);
            if !released.is_empty() || !taken.is_empty() || (is_leaving && moves.is_empty()) {
                self.publish(node, &released, &taken, &expired);
            }
            self.host.flush(node);
            std::thread::sleep(if moves.values().any(Parking::is_active) { MOVE_TICK } else { TICK / 2 });
        }
    }

    /// Advances the release of the partitions that are meant for other hosts. Returns those that the host has given up.
    fn step_moves(
        &self,
        directory: &Directory,
        moves: &mut BTreeMap<u16, Parking<Address>>,
        now: Duration,
    ) -> Vec<u16> {
        let (assignment, mut released) = (directory.assignment(), Vec::new());
        let is_moving = |partition: u16| {
            let owner = directory.owners.get(&partition).map(|owner| owner.actor);
            assignment.get(usize::from(partition)).is_some_and(|next| *next != owner)
        };
        // The hook of a closed activation may not have started yet.
        let is_busy =
            |entity: &Address| self.host.find(entity).is_some_and(|found| found.is_closed() || !found.is_idle());
        for partition in 0..PARTITIONS {
            let Some(generation) = self.gate(partition).generation else { continue };
            if assignment[usize::from(partition)] == Some(self.actor) {
                moves.remove(&partition).into_iter().for_each(|_| self.set_generation(partition, Some(generation)));
                continue;
            }
            let parking = moves.entry(partition).or_default();
            if parking.begin(now, is_busy) {
                self.park(partition);
            }
            if parking.is_in_window() && self.passivate(partition) {
                self.host.disown(partition);
                moves.remove(&partition);
                released.push(partition);
            } else if parking.is_active() {
                match parking.on_busy(now, || self.host.partitions[usize::from(partition)].addresses(), is_busy) {
                    ParkingStep::Keep => {}
                    ParkingStep::RunOfMoving => self.run_parked(partition, is_moving),
                    ParkingStep::RunOfEntities => self.run_parked(partition, |_| true),
                    ParkingStep::GiveUp => self.set_generation(partition, Some(generation)),
                }
                self.park_only(partition, parking.slow());
            }
        }
        released
    }

    /// Passivates the entities of a partition if none has a call. Returns whether all are gone, and all their answers are decided.
    fn passivate(&self, partition: u16) -> bool {
        let partition = &self.host.partitions[usize::from(partition)];
        let activations = partition.activations();
        if activations.iter().all(|activation| activation.is_idle()) {
            let with_room = activations.iter().filter(|activation| activation.has_room(Cause::Release));
            with_room.for_each(|activation| activation.close(Cause::Release));
        }
        activations.is_empty()
            && partition.tenure().is_none_or(|tenure| self.host.journal.is_decided(tenure.last_ticket()))
    }

    /// Runs the parked calls from entities of these partitions. The earlier requests for the same entities run before them, so each
    /// caller keeps its order.
    fn run_parked(&self, partition: u16, is_origin: impl Fn(u16) -> bool) {
        let mut gate = self.gate(partition);
        let Some(mut parked) = gate.parked.take() else { return };
        let calls = parked.iter().enumerate().filter(|(_, call)| call.delivery.urgency.origin.is_some_and(&is_origin));
        let last_calls: HashMap<Address, usize> = calls.map(|(at, call)| (call.message.to.clone(), at)).collect();
        let mut places = 0..;
        let is_due = |arrival: &mut Arrival| places.next() <= last_calls.get(&arrival.message.to).copied();
        parked.extract_if(.., is_due).for_each(|arrival| self.admit(&mut gate, arrival));
        gate.parked = Some(parked);
    }

    /// Runs the parked requests for all other entities than the `slow` ones, if there are any.
    fn park_only(&self, partition: u16, slow: Option<&HashSet<Address>>) {
        let mut gate = self.gate(partition);
        let Some((slow, mut parked)) = slow.and_then(|slow| Some((slow, gate.parked.take()?))) else {
            gate.slow = None;
            return;
        };
        gate.slow = Some(slow.clone());
        let due = parked.extract_if(.., |arrival| !slow.contains(&arrival.message.to));
        due.for_each(|arrival| self.admit(&mut gate, arrival));
        gate.parked = Some(parked);
    }

    /// Writes the changes of ownership to the directory, and then opens and closes the gates.
    fn publish(&self, node: &Arc<Engine>, released: &[u16], taken: &[u16], expired: &BTreeSet<ActorId>) {
        // A sender may read the new owner before this thread does.
        taken.iter().for_each(|partition| self.park(*partition));
        let change = |directory: &mut Directory| {
            released.iter().for_each(|partition| directory.release(self.actor, *partition));
            for partition in
                directory.free_for(self.actor, expired).into_iter().filter(|partition| taken.contains(partition))
            {
                directory.take(self.actor, partition);
            }
            let is_leaving = directory.member(self.actor).is_some_and(|member| member.is_leaving);
            if is_leaving && directory.owners.values().all(|owner| owner.actor != self.actor) {
                directory.remove(self.actor);
            }
        };
        // After a failure the outcome is unknown, so the gates cannot open before a success.
        let directory = loop {
            match directory::update(node, change) {
                Ok(directory) => break directory,
                Err(_) if self.host.is_closed() || node.is_down() => return,
                Err(_) => std::thread::sleep(TICK),
            }
        };
        for partition in taken.iter().filter(|partition| directory.generation_of(self.actor, **partition).is_some()) {
            self.host.partitions[usize::from(*partition)].is_owned.store(true, Ordering::Release);
        }
        released.iter().for_each(|partition| self.set_generation(*partition, None));
        if let Some(Err(error)) = (!taken.is_empty()).then(|| self.host.open()) {
            warn(true, || format!("a host cannot load its partitions, and tries again: {error}"));
        }
        taken
            .iter()
            .for_each(|partition| self.set_generation(*partition, directory.generation_of(self.actor, *partition)));
        *self.latest.lock() = directory;
    }
}
