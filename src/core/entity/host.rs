//! `Host`: the activations and the partitions of one process. An embedded runtime has one host, which owns all partitions. Each replica
//! has a host, and each node of a cluster has a host in a worker. In both cases, the host's [member](super::route::member) decides which
//! partitions the host owns.
//!
//! # Storage and messages
//!
//! - A folder uses SQLite, not RocksDB: the processes of a machine can share an SQLite database, and SQLite compiles faster.
//! - Each message names the earlier messages that it must follow, since a shutdown or a failed activation can drop a message while later
//!   ones are under way.
//! - Constructor, hooks and methods send through one outbox, since two paths would have no common order. A topic's `ack` uses the outbox,
//!   too: as a call, it would survive the rollback of the method that made it.
//! - Only the reminders of the next hour are in memory. A sweep over all rows finds the next reminders, since an index by due time would
//!   be stale after a rollback. `remind_if_absent` and a repeating reminder in `started` read one row, before they lock the ledger.
//! - The write that stores the receipt of a due tick also withdraws the tick.

pub(crate) mod activation;
mod carried;
mod clock;
pub(crate) mod erasure;
pub(crate) mod hosted_call;
mod journal;
mod orders;
mod refusal;
pub(crate) mod retention;
mod slowness;
mod table_rows;
pub(crate) mod tenure;
mod trial;

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::Bell,
        core::{
            answers,
            directory::Directory,
            ledger::{Failure, Receipt, Seen},
            passivation::{Cause, PassivationCore},
            patience::{Patience, PATIENCE},
        },
        gauges,
    },
    error::{TaskError, TaskErrorKind},
    panics,
    runtime::{
        actor::{ActorCell, AnyActor},
        blocking,
        context::{self, ThreadState},
        counters::Count,
        engine::Engine,
        shutdown::wait_until,
        slot::{Dependent, Waiter},
        task::Object,
    },
};
use actinic_gcs::ActorId;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::{
    activation::Activation,
    carried::Carried,
    clock::{Clock, Ticks, Watched},
    journal::{Journal, Writer},
    orders::Orders,
    refusal::{NotStored, Written},
    retention::Sweeper,
    slowness::Slowness,
    table_rows::TableStatus,
    tenure::{too_early, Tenure, Transaction},
    trial::Trials,
};
use super::{
    class::{self, table, EntityType},
    pace::{self, now_ms},
    record::{
        address::Address,
        identity::{CallId, CallKey},
        rows::{self, PARTITIONS},
        wire::{Action, Delivery, Input, Message, OnOutcome, Outcome, Urgency},
    },
    store::{self, schema},
    warning::warn,
};
use crate::{
    object_ref::{opaque::Opaque, ObjectCell, ObjectRef},
    runtime::running,
    storage::{Role, Scan, Storage, StorageError, StorageUrl},
};

/// For this long after a failure to open the storage, the same error is returned without a new attempt.
const REOPEN_AFTER: Duration = Duration::from_millis(500);

/// An activation in the table of its partition.
struct Listed {
    activation: Arc<Activation>,
    /// The activation's actor. A lookup through the activation would cost two more cache misses.
    actor: Arc<ActorCell>,
}

impl Listed {
    fn new(activation: Arc<Activation>) -> Self {
        Self { actor: activation.cell.clone(), activation }
    }
}

#[derive(Default)]
pub(super) struct Partition {
    /// The latest activation of each entity.
    activations: RwLock<HashMap<Address, Listed>>,
    /// For each entity that is being erased, the end of its latest [erasure]. Lock this after `activations`.
    erasures: Mutex<HashMap<Address, Arc<ObjectCell<()>>>>,
    tenure: RwLock<Option<Arc<Tenure>>>,
    pub(super) is_owned: AtomicBool,
    pub(super) carried: Carried,
}

impl Partition {
    pub(super) fn activations(&self) -> Vec<Arc<Activation>> {
        let all = self.activations.read().values().map(|listed| listed.activation.clone()).collect();
        pace::ordered(all, |activation: &Arc<Activation>| activation.address.as_bytes())
    }

    pub(super) fn addresses(&self) -> Vec<Address> {
        self.activations.read().keys().cloned().collect()
    }

    /// The latest activation of the entity with this address.
    pub(super) fn find(&self, address: &[u8]) -> Option<Arc<Activation>> {
        self.activations.read().get(address).map(|listed| listed.activation.clone())
    }

    /// While the returned guard exists, no activation is created or closed.
    pub(super) fn lock(&self) -> impl Sized + '_ {
        self.activations.write()
    }

    /// Makes later activations of the entity wait for `end`. Returns the latest activation, and the end of an erasure that is under way.
    pub(super) fn begin_erasure(
        &self,
        entity: &Address,
        end: Arc<ObjectCell<()>>,
    ) -> (Option<Arc<Activation>>, Option<Arc<ObjectCell<()>>>) {
        let activations = self.activations.write();
        let earlier = self.erasures.lock().insert(entity.clone(), end);
        let latest = activations.get(entity).map(|listed| listed.activation.clone());
        (latest, earlier)
    }

    pub(super) fn end_erasure(&self, entity: &Address, end: &Arc<ObjectCell<()>>) {
        let mut erasures = self.erasures.lock();
        if erasures.get(entity).is_some_and(|latest| Arc::ptr_eq(latest, end)) {
            erasures.remove(entity);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.activations.read().is_empty()
    }

    pub(super) fn tenure(&self) -> Option<Arc<Tenure>> {
        self.tenure.read().clone()
    }
}

/// The storage, which an embedded runtime opens at its first use.
struct Store {
    url: StorageUrl,
    storage: Option<Arc<dyn Storage>>,
    failure: Option<(Instant, StorageError)>,
}

/// What a host among other hosts needs from the layer of routes.
pub(super) trait Peers: Send + Sync {
    /// Sends a message to the owner of its partition, and repeats it if that host is lost.
    fn forward(self: Arc<Self>, message: Message, delivery: Arc<Delivery>);
    /// False among replicas.
    fn is_cluster(&self) -> bool;
    /// Whether a move waits for the calls of this entity.
    fn is_parking(&self, entity: &Address) -> bool;
}

/// The time until which a member may run code of its entities.
#[derive(Default)]
pub(super) struct Lease {
    /// A [`pace::lease_time`].
    until_ms: AtomicU64,
}

impl Lease {
    pub(super) fn renew(&self, until: Duration) {
        self.until_ms.store(until.as_millis() as u64, Ordering::Release);
    }

    pub(super) fn shorten(&self, until: Duration) {
        self.until_ms.fetch_min(until.as_millis() as u64, Ordering::AcqRel);
    }

    /// Whether the lease is valid, or has expired less than `grace` ago.
    #[inline]
    pub(super) fn is_valid(&self, grace: Duration) -> bool {
        let now = pace::lease_time();
        let until = Duration::from_millis(self.until_ms.load(Ordering::Acquire));
        now < until + grace
    }
}

pub(crate) struct Host {
    engine: Weak<Engine>,
    pub(super) partitions: Box<[Partition]>,
    store: Mutex<Store>,
    /// Whether the storage is open. Owned partitions then have a tenure, or get one again.
    is_stored: AtomicBool,
    pub(super) journal: Journal,
    pub(super) clock: Clock,
    /// The bells that wake the components `Orders` and `Sweeper`.
    pub(super) orders: Arc<Bell>,
    pub(super) sweeper: Arc<Bell>,
    trials: Trials,
    slowness: Slowness,
    tables: TableStatus,
    /// The route to the other hosts, and the lease of this host. `None` in an embedded runtime.
    pub(super) routed: Option<(Arc<dyn Peers>, Lease)>,
    pub(super) passivations: Mutex<PassivationCore<Address, Watched>>,
    /// Whether an older build still owns partitions. If so, a message that does not fit its receiver may fit soon.
    pub(super) is_upgrading: AtomicBool,
    /// The directory as this host has last read it. Unused in an embedded runtime.
    pub(super) directory: Mutex<Arc<Directory>>,
    /// Each [epilogue](actinic_actors::runtime::actor::epilogue) holds a clone. The host stays a member until they have ended.
    pub(super) epilogues: Arc<()>,
    is_closed: AtomicBool,
}

actinic_actors::thread_safe!(Host {
    engine,
    partitions,
    store,
    is_stored,
    journal,
    clock,
    orders,
    sweeper,
    trials,
    slowness,
    tables,
    routed,
    passivations,
    is_upgrading,
    directory,
    epilogues,
    is_closed
});

/// Ends a delivery when an activation is gone.
struct Passivation(Arc<Delivery>);

impl Dependent for Passivation {
    fn dependency_ready(self: Arc<Self>) {
        self.0.end(Outcome::Done(Ok(Vec::new())));
    }
}

impl Host {
    /// Starts a host. With `peers`, the host begins without partitions and without a lease.
    pub(super) fn start(
        engine: &Arc<Engine>,
        url: StorageUrl,
        peers: Option<Arc<dyn Peers>>,
    ) -> Result<Arc<Self>, TaskError> {
        let new_partition = |_| Partition { is_owned: AtomicBool::new(peers.is_none()), ..Partition::default() };
        let host = Arc::new(Self {
            engine: Arc::downgrade(engine),
            partitions: (0..PARTITIONS).map(new_partition).collect(),
            store: Mutex::new(Store { url, storage: None, failure: None }),
            is_stored: AtomicBool::new(false),
            journal: Journal::default(),
            clock: Clock::default(),
            orders: Arc::default(),
            sweeper: Arc::default(),
            trials: Trials::default(),
            slowness: Slowness::default(),
            tables: Default::default(),
            routed: peers.map(|peers| (peers, Lease::default())),
            passivations: Mutex::new(PassivationCore::new(engine.config.pool.threads_max)),
            is_upgrading: AtomicBool::new(false),
            directory: Mutex::default(),
            epilogues: Arc::default(),
            is_closed: AtomicBool::new(false),
        });
        let ticks = Ticks { host: host.clone(), latest: pace::instant(), latest_ms: now_ms() };
        pace::start(engine, "clock", &host.clock.bell, ticks)?;
        Ok(host)
    }

    pub(super) fn engine(&self) -> Option<Arc<Engine>> {
        self.engine.upgrade()
    }

    pub(super) fn name(&self) -> String {
        self.engine().map(|engine| engine.name.clone()).unwrap_or_default()
    }

    pub(super) fn is_routed(&self) -> bool {
        self.routed.is_some()
    }

    fn is_on_cluster(&self) -> bool {
        self.routed.as_ref().is_some_and(|(peers, _)| peers.is_cluster())
    }

    /// Whether a move waits for the calls of this entity.
    pub(super) fn is_parking(&self, entity: &Address) -> bool {
        self.routed.as_ref().is_some_and(|(peers, _)| peers.is_parking(entity))
    }

    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    #[inline]
    pub(super) fn has_lease(&self) -> bool {
        self.routed.as_ref().is_none_or(|(_, lease)| lease.is_valid(Duration::ZERO))
    }

    /// Blocks while another host may be about to take the partitions. Returns `false` if this host has ended.
    ///
    /// A replica renews its lease through the storage. Like a request to the storage, the wait of a replica therefore has a limit: it ends
    /// `PATIENCE` after the lease has expired.
    #[inline]
    pub(super) fn wait_for_lease(&self) -> bool {
        if self.has_lease() {
            return !self.is_closed();
        }
        let has_lease = self.wait_for_lease_or(|| self.is_closed() || self.is_replica_out_of_patience());
        has_lease && !self.is_closed()
    }

    /// Whether this host is a replica, and its lease has been expired for `PATIENCE`.
    fn is_replica_out_of_patience(&self) -> bool {
        let Some((peers, lease)) = &self.routed else { return false };
        !peers.is_cluster() && !lease.is_valid(PATIENCE)
    }

    /// Waits until the host has its lease, or `gives_up` returns `true`. Returns whether the host has its lease.
    #[cold]
    fn wait_for_lease_or(&self, gives_up: impl Fn() -> bool) -> bool {
        let Some(engine) = self.engine() else { return false };
        let mut has_lease = false;
        pace::poll_until(&engine, || {
            has_lease = self.has_lease();
            has_lease || gives_up()
        });
        has_lease
    }

    /// Like [`Host::wait_for_lease`], but for the hook `stopping`. The hook also runs while the host ends, unless the lease has expired and
    /// the entities may already run elsewhere.
    pub(super) fn has_lease_for_hook(&self) -> bool {
        let is_ending = || {
            if self.is_closed() {
                return true;
            }
            self.engine().is_none_or(|engine| engine.actors.port.is_ending())
        };
        self.has_lease() || self.wait_for_lease_or(is_ending)
    }

    /// Blocks while the storage is too far behind.
    #[inline]
    pub(super) fn wait_for_room(&self) {
        if self.journal.is_full() {
            let is_over = || !self.journal.is_full() || self.is_closed();
            let wait = || {
                if let Some(engine) = self.engine() {
                    blocking::blocked(&engine, || self.journal.wait_for_room());
                }
            };
            pace::block(is_over, wait);
        }
    }

    /// Starts the calls that this thread has made. A thread needs this if it does not run actors itself.
    pub(super) fn flush(&self, engine: &Engine) {
        engine.rouse();
        if let Some(cluster) = &engine.config.cluster {
            cluster.flush();
        }
    }

    // --- activations -----------------------------------------------------------------------------------------------

    pub(super) fn find(&self, address: &Address) -> Option<Arc<Activation>> {
        self.partitions[usize::from(address.partition())].find(address.as_bytes())
    }

    /// The actor of the latest activation, which may be closed.
    pub(super) fn find_actor(&self, address: &Address) -> Option<Arc<ActorCell>> {
        let partition = &self.partitions[usize::from(address.partition())];
        partition.activations.read().get(address).map(|listed| listed.actor.clone())
    }

    /// Whether `actor` is an activation of this entity that is not gone.
    pub(super) fn has_activation(&self, address: &Address, actor: ActorId) -> bool {
        self.find(address).is_some_and(|latest| latest.is_or_follows(actor))
    }

    /// Calls `add_call` with an activation that accepts calls. `receipt` is set if the call delivers a stored message.
    ///
    /// # Errors
    /// If the host has ended, or the stored message would undo an erasure.
    pub(super) fn with_activation<R>(
        self: &Arc<Self>,
        thread: &ThreadState,
        class: &'static EntityType,
        address: &Address,
        receipt: Option<&Receipt>,
        add_call: impl FnOnce(&Arc<Activation>) -> R,
    ) -> Result<R, TaskError> {
        let partition = &self.partitions[usize::from(address.partition())];
        loop {
            let found = partition.find(address.as_bytes());
            if let Some(activation) = &found
                && let Some(_entered) = activation.enter()
            {
                return Ok(add_call(activation));
            }
            let ended = || TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() };
            let running = running(thread.engine()).ok_or_else(ended)?;
            if self.is_closed() {
                return Err(ended().into());
            }
            let mut activations = partition.activations.write();
            let former = activations.get(address).map(|listed| &listed.activation);
            if former.is_some_and(|former| !former.is_closed()) {
                continue;
            }
            let erasure = partition.erasures.lock().get(address).cloned();
            if let Some(receipt) = receipt {
                let would_undo_erasure =
                    erasure.is_some() || partition.tenure().is_some_and(|tenure| tenure.is_dropped(receipt));
                if would_undo_erasure {
                    return Err(address.not_run("a message", "its entity is being erased"));
                }
            }
            let activation = Activation::new(thread, self, (class, address.clone()), former, erasure);
            // The activation is entered before it is listed, so that the call reaches it even if its start fails at once.
            let entered = activation.enter();
            let replaced = activations.insert(address.clone(), Listed::new(activation.clone()));
            drop(activations);
            drop(replaced);
            thread.counters.add(Count::ActorsCreated, 1);
            let added = add_call(&activation);
            running.start_actor(activation.cell.clone(), thread);
            drop(entered);
            self.clock.watch(&activation);
            return Ok(added);
        }
    }

    /// Removes an activation that is gone from the table of its partition.
    pub(super) fn remove(&self, activation: &Arc<Activation>) {
        let mut activations = self.partitions[usize::from(activation.address.partition())].activations.write();
        let is_latest =
            activations.get(&activation.address).is_some_and(|latest| Arc::ptr_eq(&latest.activation, activation));
        let removed = if is_latest { activations.remove(&activation.address) } else { None };
        drop(activations);
        drop(removed);
    }

    // --- messages --------------------------------------------------------------------------------------------------

    /// Sends a message of an outbox to the owner of its partition.
    pub(super) fn send(self: &Arc<Self>, message: Message, receipt: Receipt, is_suspect: bool, on_outcome: OnOutcome) {
        let delivery = Delivery::of_call(Some(receipt), Urgency { is_suspect, ..Urgency::default() }, on_outcome);
        self.submit(message, delivery);
    }

    /// Passes a message to the owner of its partition, which may be this host.
    pub(super) fn submit(self: &Arc<Self>, message: Message, delivery: Arc<Delivery>) {
        match &self.routed {
            Some((peers, _)) => peers.clone().forward(message, delivery),
            None => self.accept(message, delivery),
        }
    }

    /// Carries out a message for an owned partition. It runs no user code, and blocks only to open the storage or to read a reminder.
    pub(super) fn accept(self: &Arc<Self>, message: Message, delivery: Arc<Delivery>) {
        let accepted = context::with_thread(|thread| match message.action {
            Action::Watch => {
                let gone = self.find(&message.to).map(|activation| ObjectRef::<()>::of(activation.gone.clone()));
                let results = match &gone {
                    Some(gone) => Opaque::of(gone).map(|result| vec![result]),
                    None => Ok(Vec::new()),
                };
                delivery.end(Outcome::Done(results));
                Ok(())
            }
            Action::Purge(entity) => erasure::purge(self, thread.engine(), &message.to, entity, delivery.clone()),
            Action::Erase(dropped) => erasure::erase(self, thread.engine(), message.to, dropped, delivery.clone()),
            Action::Call { method, input, version, trace, key, request, first_key, rules, .. } => {
                let to = &message.to;
                let id = match (key, &delivery.receipt) {
                    (Some(hash), _) => {
                        Some(CallId::of_key(to, &method, CallKey { hash, request, first: first_key, rules }))
                    }
                    (None, Some(receipt)) => Some(CallId::of_receipt(to, &method, &input, receipt)),
                    (None, None) => None,
                };
                if let Some(id) = id {
                    delivery.id.get_or_init(|| id);
                }
                crate::task::trace::within(trace.as_deref(), || {
                    self.call(thread, to, (&method, version), input, &delivery)
                })
            }
            Action::StoreFailure { method, answer, version, key } => {
                delivery.id.get_or_init(|| CallId::of_key(&message.to, &method, key).of_failure());
                let input = Input::Live(Opaque::of(&answer)?);
                self.call(thread, &message.to, (&method, version), input, &delivery)
            }
            Action::Passivate => {
                self.passivate(&message.to, &delivery);
                Ok(())
            }
            Action::Resolve { number, retries } => {
                let tenure =
                    self.tenure(message.to.partition()).map_err(|error| message.to.not_run("a message", error))?;
                let (is_found, ticket) = tenure.resolve(self, number, retries);
                let delivery = delivery.clone();
                let answer = Opaque::of(&is_found)?;
                self.when_stored(thread.engine(), Some(Written::of_ledger(tenure, ticket)), move |_, stored| {
                    let results = match stored {
                        Ok(()) => Ok(vec![answer]),
                        Err(why) => Err(why.into_error(&message.to, "a message")),
                    };
                    delivery.end(Outcome::Done(results));
                });
                Ok(())
            }
            Action::Post(_) | Action::Remind { .. } | Action::CancelReminder { .. } | Action::ForgetAnswers(_) => {
                let tenure =
                    self.tenure(message.to.partition()).map_err(|error| message.to.not_run("a message", error))?;
                self.store_message(thread.engine(), tenure, message, delivery.clone())
            }
        });
        if let Err(error) = accepted.flatten() {
            delivery.end(Outcome::Failed(error));
        }
    }

    /// Adds a call to the mailbox of an entity. `version` is that of the class in the caller's program.
    fn call(
        self: &Arc<Self>,
        thread: &context::ThreadState,
        to: &Address,
        (method, version): (&str, u32),
        input: Input,
        delivery: &Arc<Delivery>,
    ) -> Result<(), TaskError> {
        let Some(class) = class::named(to.class_name()) else {
            let reason = "the program of its host has no such class".to_owned();
            return Err(TaskErrorKind::codec(&format!("{to}.{method}"), reason));
        };
        let (method, input) = class.delivery_of(to, method, input, version)?;
        let receipt = delivery.receipt.as_ref().filter(|receipt| receipt.is_of_outbox());
        self.with_activation(thread, class, to, receipt, |activation| {
            hosted_call::deliver(method, thread, activation, input, delivery)
        })
    }

    /// Stops the activation of an entity, and ends `delivery` when the activation is gone.
    fn passivate(self: &Arc<Self>, entity: &Address, delivery: &Arc<Delivery>) {
        let activation = self.find(entity);
        let waiter = Arc::new(Passivation(delivery.clone()));
        // Drop the carried state, unless a new activation may still need it for the calls that precede this stop.
        let is_inactive = activation.as_ref().is_none_or(|activation| activation.is_closed() && activation.is_idle());
        if is_inactive {
            if let Some(closed) = &activation {
                closed.must_stop.store(true, Ordering::Release);
            }
            self.partitions[usize::from(entity.partition())].carried.take(self, entity);
        }
        if let Some(activation) = activation {
            let cause = if delivery.urgency.is_essential { Cause::Forced } else { Cause::Stop };
            self.clock.stop_when_idle(&activation, cause);
            let is_registered = activation.gone.register(Waiter::Dependent(waiter.clone())).is_some();
            if is_registered {
                return;
            }
        }
        waiter.dependency_ready();
    }

    /// Carries out a message that changes only the ledger of `tenure`.
    pub(super) fn store_message(
        &self,
        engine: &Arc<Engine>,
        tenure: Arc<Tenure>,
        message: Message,
        delivery: Arc<Delivery>,
    ) -> Result<(), TaskError> {
        let to = message.to.clone();
        let seen = match &delivery.receipt {
            Some(receipt) => tenure.begin(receipt),
            None => Seen::Never,
        };
        if seen == Seen::Early {
            return Err(too_early(&to, "a message"));
        }
        let ticket = if seen == Seen::Never {
            let receipt = delivery.receipt.clone().map(|receipt| (receipt, Bytes::new()));
            let committed =
                tenure.commit(self, Transaction { messages: vec![message], receipt, ..Transaction::default() });
            if committed.is_err()
                && let Some(receipt) = &delivery.receipt
            {
                // Later messages must wait, so this is not the failure that lets them overtake.
                tenure.forget(receipt, Failure::Interrupted);
            }
            committed?
        } else {
            tenure.last_ticket()
        };
        self.when_stored(engine, Some(Written::of_ledger(tenure, ticket)), move |_, stored| {
            let outcome = match stored {
                Ok(()) => Outcome::Done(Ok(Vec::new())),
                Err(why) => Outcome::Failed(why.into_error(&to, "a message")),
            };
            delivery.end(outcome);
        });
        Ok(())
    }

    /// Calls `then` once the writes are stored, or have failed.
    fn when_stored(
        &self,
        engine: &Arc<Engine>,
        written: Option<Written>,
        then: impl FnOnce(&Arc<Engine>, Result<(), NotStored>) + Send + 'static,
    ) {
        match written {
            Some(written) => self.journal.after(engine, written.ticket, move |engine| then(engine, written.check())),
            None => then(engine, Ok(())),
        }
    }

    // --- tenures ---------------------------------------------------------------------------------------------------

    /// The storage, if it is open. Blocks while partitions are loaded.
    #[cfg(feature = "web")]
    pub(super) fn storage(&self) -> Option<Arc<dyn Storage>> {
        self.store.lock().storage.clone()
    }

    /// Makes one attempt of a request to the storage. The outer `Err` is the pause before the next attempt.
    pub(super) fn attempt<T>(
        &self,
        patience: &mut Patience,
        request: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<Result<T, StorageError>, Duration> {
        let result =
            panics::catch(request).unwrap_or_else(|panic| Err(StorageError::new("of the program", panic.message)));
        let Err(error) = &result else { return Ok(result) };
        if self.is_closed() {
            return Ok(result);
        }
        gauges::count_storage_error();
        if !patience.has_failed() {
            tracing::warn!(%error, "a request to the storage has failed and is repeated");
        }
        match patience.on_failure(pace::lease_time()) {
            Some(pause) => Err(pause),
            None => Ok(result),
        }
    }

    /// Repeats a request to the storage while it fails, for a limited time.
    pub(super) fn patiently<T>(&self, request: impl Fn() -> Result<T, StorageError>) -> Result<T, StorageError> {
        let mut patience = Patience::new(pace::lease_time());
        loop {
            match self.read(|| self.attempt(&mut patience, &request)) {
                Ok(result) => return result,
                Err(pause) => {
                    let has_paused = pace::pause(pause);
                    if !has_paused {
                        return request();
                    }
                }
            }
        }
    }

    /// The tenure of an owned partition. If the partition has none, this blocks to open one.
    pub(super) fn tenure(self: &Arc<Self>, partition: u16) -> Result<Arc<Tenure>, StorageError> {
        let partition = &self.partitions[usize::from(partition)];
        if let Some(tenure) = partition.tenure() {
            return Ok(tenure);
        }
        self.open()?;
        partition
            .tenure()
            .ok_or_else(|| StorageError::new(&self.store.lock().url, "this process does not own the partition"))
    }

    /// Opens the storage, then claims and loads the owned partitions that have no tenure.
    pub(super) fn open(self: &Arc<Self>) -> Result<(), StorageError> {
        let mut store = self.store.lock();
        if let Some((failed_at, error)) = &store.failure
            && pace::instant() < *failed_at + REOPEN_AFTER
        {
            return Err(error.clone());
        }
        let opened = panics::catch(|| self.open_tenures(&mut store));
        let opened = opened.unwrap_or_else(|panic| Err(StorageError::new(&store.url, panic.message)));
        store.failure = match &opened {
            Ok(()) => None,
            Err(error) => {
                gauges::count_storage_error();
                Some((pace::instant(), error.clone()))
            }
        };
        drop(store);
        // The clock sends the loaded messages.
        self.clock.wake_at(0);
        opened
    }

    fn open_tenures(self: &Arc<Self>, store: &mut Store) -> Result<(), StorageError> {
        let ended = || StorageError::new(&store.url, "the runtime was shut down");
        let engine = self.engine().ok_or_else(ended)?;
        if self.is_closed() {
            return Err(ended());
        }
        let storage = match &store.storage {
            Some(storage) => storage.clone(),
            None => {
                let role = if self.is_routed() { Role::Host } else { Role::Embedded };
                let storage: Arc<dyn Storage> = store.url.open(&engine, role)?.into();
                self.start_components(&engine, &storage).map_err(|error| StorageError::new(&store.url, error))?;
                self.is_stored.store(true, Ordering::Release);
                store.storage = Some(storage.clone());
                storage
            }
        };
        let missing = self.without_tenure();
        if missing.is_empty() {
            // Prepare the tables before the first partition moves here, so that no call has to wait for that work.
            if !self.tables.are_prepared.load(Ordering::Acquire) {
                self.prepare(&*storage)?;
            }
            return Ok(());
        }
        if !self.has_lease() {
            let source = if self.is_on_cluster() { " from the control store" } else { "" };
            let why = format!("it was not asked, since this host waits for its lease{source}");
            return Err(StorageError::new(&store.url, why));
        }
        super::record::rows::check_format(&*storage, &store.url)?;
        if !self.is_routed()
            && let Some(engine) = self.engine()
        {
            let is_rolling = false;
            schema::check(&engine, &storage, &store.url, is_rolling)?;
        }
        if !self.tables.are_prepared.load(Ordering::Acquire) || store.failure.is_some() {
            self.prepare(&*storage)?;
        }
        self.load(&storage, &store.url, &missing)
    }

    /// Starts the components that need the storage: orders, retention and the writer of the journal.
    fn start_components(self: &Arc<Self>, engine: &Arc<Engine>, storage: &Arc<dyn Storage>) -> Result<(), TaskError> {
        if storage.inbox().is_some() && !self.orders.is_served() {
            pace::start(engine, "orders", &self.orders, Orders::new(self.clone()))?;
        }
        if let Some(sweeper) = Sweeper::new(self.clone())
            && !self.sweeper.is_served()
        {
            pace::start(engine, "retention", &self.sweeper, sweeper)?;
        }
        pace::start(engine, "journal", &self.journal.bell, Writer::new(self.clone(), storage.clone()))
    }

    fn prepare(&self, storage: &dyn Storage) -> Result<(), StorageError> {
        let has_tables = table::prepare(storage)?;
        self.tables.exist.store(has_tables, Ordering::Release);
        self.tables.are_prepared.store(true, Ordering::Release);
        Ok(())
    }

    /// Claims and loads partitions. The partitions share each request to the storage, so the delay of a slow storage is paid only once.
    fn load(&self, storage: &Arc<dyn Storage>, url: &StorageUrl, missing: &[u16]) -> Result<(), StorageError> {
        const LEDGER_PAGE_LEN: usize = 512;
        const SCHEMA_PARTITION: u16 = 0;
        let epochs = storage.claim(missing)?;
        let claims: Vec<(u16, u64)> = missing.iter().copied().zip(epochs).collect();
        *self.slowness.writes_since.lock() = None;
        let partition = |number: u16| &self.partitions[usize::from(number)];
        for (number, epoch) in &claims {
            partition(*number).carried.on_claimed(*epoch);
        }
        // The claims are in ascending order, so only the first one can be that of the schema's partition.
        if let Some(&(SCHEMA_PARTITION, epoch)) = claims.first() {
            schema::record(&**storage, url, epoch)?;
        }
        let has_tables = self.tables.exist.load(Ordering::Acquire);
        let mut scans = Vec::new();
        let mut scan_each_partition = |keys: Range<Vec<u8>>, limit: usize| {
            scans.extend(missing.iter().map(|&partition| Scan { partition, keys: keys.clone(), limit }));
        };
        scan_each_partition(rows::ledger(), LEDGER_PAGE_LEN);
        scan_each_partition(answers::expiring(), 1);
        if self.is_routed() {
            scan_each_partition(rows::starting_with(rows::CARRIED), 2);
        }
        if has_tables {
            scan_each_partition(rows::starting_with(rows::TABLES_MARK), 1);
        }
        // The pages have the order of the scans: for each range of keys, one page per partition. They are split off from the end.
        let mut pages = storage.scan_many(&scans)?;
        if has_tables {
            let marks = pages.split_off(scans.len() - missing.len());
            store::fill(storage, url, &claims, marks)?;
        }
        let mut carried_pages = pages.split_off(2 * missing.len()).into_iter();
        let answer_pages = pages.split_off(missing.len());
        let first_pages = pages.into_iter().zip(answer_pages);
        for ((number, epoch), (ledger_page, answer_page)) in claims.into_iter().zip(first_pages) {
            let tenure = Tenure::load(storage, number, epoch, ledger_page, answer_page)?;
            if let Some(carried_page) = carried_pages.next() {
                partition(number).carried.load(self, &tenure, carried_page)?;
            }
            *partition(number).tenure.write() = Some(tenure);
        }
        self.sweeper.ring();
        Ok(())
    }

    fn without_tenure(&self) -> Vec<u16> {
        let lacks_tenure = |number: &u16| {
            let partition = &self.partitions[usize::from(*number)];
            partition.is_owned.load(Ordering::Acquire) && partition.tenure.read().is_none()
        };
        (0..PARTITIONS).filter(lacks_tenure).collect()
    }

    /// Whether a tenure was lost, or could not be opened.
    pub(super) fn needs_open(&self) -> bool {
        self.is_stored.load(Ordering::Acquire) && !self.without_tenure().is_empty()
    }

    /// Ends a tenure after its changes could not be written. Its entities load their rows again, in a new tenure.
    pub(super) fn lose(&self, tenure: &Arc<Tenure>, reason: &str) {
        let has_ended_now = tenure.end(reason);
        if !has_ended_now {
            return;
        }
        if !self.is_closed() {
            warn(|| format!("the unanswered calls of a partition fail, and may have been stored: {reason}"));
        }
        let partition = &self.partitions[usize::from(tenure.partition)];
        // The tables are prepared again, since the loss may be due to a dropped table or an older copy of the database.
        self.tables.are_prepared.store(false, Ordering::Release);
        partition.tenure.write().take_if(|current| Arc::ptr_eq(current, tenure));
        for activation in &partition.activations() {
            activation.reload(reason);
        }
    }

    /// Ends the tenures that the storage has revoked.
    pub(super) fn lose_revoked(&self) {
        for tenure in self.partitions.iter().filter_map(Partition::tenure) {
            if let Some(reason) = &tenure.revocation() {
                self.lose(&tenure, reason);
            }
        }
    }

    /// Gives up a partition that has no activations. Only changes of its ledger may still be unwritten.
    pub(super) fn disown(&self, partition: u16) {
        let _no_open = self.store.lock();
        let partition = &self.partitions[usize::from(partition)];
        partition.is_owned.store(false, Ordering::Release);
        partition.carried.on_disowned();
        if let Some(tenure) = partition.tenure.write().take() {
            tenure.end("its partition has moved");
        }
    }

    // --- the end ---------------------------------------------------------------------------------------------------

    /// Performs one step of a drain. Returns whether changes or messages are under way.
    pub(super) fn drain_outboxes(&self) -> bool {
        // Each partition is visited, so that their retries overlap.
        let mut is_any_sending = false;
        for tenure in self.partitions.iter().filter_map(Partition::tenure) {
            let is_sending = tenure.drain_outbox(self);
            is_any_sending |= is_sending;
        }
        is_any_sending || !self.journal.is_idle()
    }

    /// Passivates the idle entities, unless messages are under way. Returns whether nothing is left.
    pub(super) fn passivate_idle(&self) -> bool {
        let is_sending = self.drain_outboxes();
        if is_sending {
            return false;
        }
        for partition in &self.partitions {
            // The loop ends when no further hook `stopping` may start, so that its cost does not grow with the number of entities.
            if !self.passivations.lock().has_room(Cause::Release) {
                break;
            }
            for activation in partition.activations() {
                if activation.has_room(Cause::Release) {
                    activation.close_if_idle(Cause::Release);
                }
            }
        }
        if !self.partitions.iter().all(Partition::is_empty) {
            return false;
        }
        let is_sending_again = self.drain_outboxes();
        !is_sending_again
    }

    /// Waits for the messages in the outboxes, and passivates all entities. Returns whether that is done by `until`.
    pub(super) fn drain(&self, until: Option<Instant>) -> bool {
        // Each check of the condition also performs one step of the drain.
        wait_until(until, || self.passivate_idle())
    }

    /// Kills all activations, and ends the components once the queued changes are written. Waits for the components until `until`.
    pub(super) fn close(&self, reason: &str, until: Instant) {
        self.is_closed.store(true, Ordering::Release);
        let bells = [&self.clock.bell, &self.orders, &self.sweeper];
        for bell in bells {
            bell.ring();
        }
        self.trials.close(self);
        self.journal.close();
        for partition in &self.partitions {
            let activations = std::mem::take(&mut *partition.activations.write());
            let activations = activations.into_values().map(|listed| listed.activation).collect();
            for activation in pace::ordered(activations, |activation: &Arc<Activation>| activation.address.as_bytes()) {
                // The actor outlives its activation, so it could not check the lease through the activation later.
                if !self.has_lease() {
                    activation.cell.on_moved();
                }
                activation.close(Cause::Forced);
                activation.cell.kill(reason);
            }
        }
        let have_components_ended = || bells.iter().all(|bell| !bell.is_served()) && !self.journal.bell.is_served();
        wait_until(Some(until), have_components_ended);
        for partition in &self.partitions {
            if let Some(tenure) = partition.tenure.write().take() {
                tenure.end(reason);
            }
        }
        let storage = self.store.try_lock_until(until).and_then(|mut store| store.storage.take());
        panics::contain_drop(storage);
    }
}
