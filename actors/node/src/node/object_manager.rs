//! The object manager of a node: the object store for all its processes, and transfers between nodes.
//!
//! A large object stays in the shared memory of the node where it was created. Other processes receive a
//! [`Locator`](actinic_actors_wire::protocol::Locator) and read the object in place.
//!
//! - To write, a process requests a reservation, writes into a writable mapping, and seals the object.
//! - To read, a process requests a pin and maps the segment read-only. A stray write through a view ends only the writing process.
//! - If an object is on another machine, the node pulls a copy in chunks ([`pull`]). If the object is on another node of the same
//!   machine, the node reads it through a shared mapping ([`local_objects`]).
//!
//! [`LocalObjectsCore`] and [`PullCore`] decide; this actor carries out the effects. Slow work (spilling, restoring, touching new
//! memory) runs on other threads.
//!
//! Invariants:
//! - This actor never blocks.
//! - Each request of a process has one answer, unless the process has ended.
//! - No shared memory remains after the end of the node.
//! - The bytes of a large object never travel over a connection for messages.

mod effects;
mod events;
pub mod gathers;
mod loans;
pub mod local_objects;
mod process_locks;
pub mod pull;
mod pulls;
pub mod transfer;

use std::{
    sync::{atomic::Ordering, Arc},
    time::Duration,
};

use actinic_actors_base::{
    error::sentence,
    sorted::SortedMap,
    spawn,
    store::{
        maintenance::StoreMaintenance, Location, ObjectStore, ObjectWriter, Reservation, SharedView, StoreConfig,
        StoreError,
    },
    ticks::{Ticking, Ticks},
};
use actinic_actors_wire::protocol::{
    objects::{
        GrantedReservation, ObjectFigures, ObjectMessage, ObjectRequest, ObjectUpdate, PinError, SegmentLocation,
    },
    Adoption, DrainMessage, NodeToNode, NodeToWorker, ProcessId, StoredId,
};
use actinic_gcs::{Millis, NodeId};
use actix::prelude::*;

pub use self::events::{BulkCaller, Figures, LastCopies, ObjectEvent};
use self::{
    effects::{Effect, EffectQueue},
    events::{FileLost, For, NoRoom, RoomFound, ViewFound, WaitingReservations},
    gathers::core::{GatherCore, PinRequest},
    loans::SharedMappings,
    local_objects::core::{LocalObjectsCore, LocalObjectsEffect, MappingSource, Reader},
    pull::{
        bandwidth::BandwidthMeter,
        core::{PullCore, PullEffect, PullLimits},
    },
    transfer::{Served, TransferConnections},
};
use crate::node::NodeShared;

/// The resource that sets the capacity of a node's object store in bytes.
pub const OBJECT_STORE_MEMORY: &str = "object_store_memory";
/// Interval between checks of the store.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between checks for stalled transfers. Their time limits are a few times longer.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Chunks that a node fetches at the same time.
const CHUNKS_MAX: usize = 16;
/// Free memory that is touched in advance, so that writes are fast.
const PRETOUCH_BYTES_MAX: usize = 256 << 20;

/// The configuration of a node's store. Without an explicit size, the store has the default size of the embedded runtime.
#[must_use]
pub fn store_config(object_store_memory: Option<f64>) -> StoreConfig {
    let default = StoreConfig::default();
    let capacity_bytes = object_store_memory.map_or(default.capacity_bytes, |bytes| bytes.max(0.0) as usize);
    let pretouch_bytes = (capacity_bytes / 4).min(PRETOUCH_BYTES_MAX);
    StoreConfig { capacity_bytes, pretouch_bytes, ..default }
}

pub struct ObjectManager {
    shared: Arc<NodeShared>,
    store: Arc<ObjectStore>,
    table: LocalObjectsCore,
    pulls: PullCore,
    gathers: GatherCore,
    effects: EffectQueue<Effect>,
    intake: BandwidthMeter,
    /// Reservations that processes are writing.
    rooms: SortedMap<StoredId, Reservation>,
    views: SortedMap<(StoredId, Reader), Vec<SharedView>>,
    loans: SharedMappings,
    /// Reservations that pulls are writing.
    fillings: SortedMap<StoredId, Arc<ObjectWriter>>,
    connections: TransferConnections,
    served: Arc<Served>,
    reserving: WaitingReservations,
    upkeep: Upkeep,
}

/// The state of the background work, which no message triggers.
#[derive(Default)]
struct Upkeep {
    ticks: Ticks,
    /// Started with the first reservation.
    maintenance: Option<Addr<StoreMaintenance>>,
}

impl ObjectManager {
    /// Creates the store of a node.
    ///
    /// # Errors
    /// [`StoreError::Config`].
    pub fn new(shared: Arc<NodeShared>, config: StoreConfig) -> Result<Self, StoreError> {
        let limits = PullLimits { admitted_bytes_max: config.capacity_bytes as u64 / 2, chunks_max: CHUNKS_MAX };
        let table = LocalObjectsCore::new(shared.spec.id);
        let gathers = GatherCore::new(config.capacity_bytes as u64);
        let store = ObjectStore::open(config)?;
        Ok(Self {
            shared,
            store,
            table,
            pulls: PullCore::new(limits),
            gathers,
            effects: EffectQueue::default(),
            intake: BandwidthMeter::default(),
            rooms: SortedMap::new(),
            views: SortedMap::new(),
            loans: SharedMappings::default(),
            fillings: SortedMap::new(),
            connections: TransferConnections::default(),
            served: Arc::default(),
            reserving: WaitingReservations::default(),
            upkeep: Upkeep::default(),
        })
    }

    /// The store, which must be closed when the node ends.
    #[must_use]
    pub fn store(&self) -> Arc<ObjectStore> {
        self.store.clone()
    }

    fn now(&self) -> Millis {
        self.shared.now()
    }

    fn notify(&self, process: ProcessId, news: ObjectUpdate) {
        self.shared.router.to_process(process, NodeToWorker::Object(news));
    }

    fn is_connected(&self, node: NodeId) -> bool {
        node == self.shared.spec.id || self.shared.router.has_node(node)
    }

    // --- requests --------------------------------------------------------------------------------------------------

    fn on_request(&mut self, process: ProcessId, ask: ObjectRequest, ctx: &mut Context<Self>) {
        let mut effects = Vec::new();
        if matches!(ask, ObjectRequest::Reserve { .. } | ObjectRequest::Pin { .. }) {
            self.loans.process_locks.on_mapping(process, || self.shared.folder.process_socket(process.worker));
        }
        match ask {
            ObjectRequest::Reserve { ticket, bytes } => {
                self.reserve(For::Process(process, ticket), bytes, ctx);
                return;
            }
            ObjectRequest::Seal(stored) => self.table.on_seal(stored, process, &mut effects),
            ObjectRequest::Abort(stored) => self.table.on_abort(stored, process, &mut effects),
            ObjectRequest::Pin { request, stored, owner, bytes, is_argument } => {
                let pin = PinRequest { process, request, stored, owner, bytes };
                let may_pin_now = if is_argument { self.gathers.on_pin(pin) } else { true };
                if may_pin_now {
                    self.table.on_pin(stored, process, request, (owner, bytes), &mut effects);
                }
            }
            ObjectRequest::Unpin(stored) => self.table.on_unpin(stored, process, &mut effects),
            ObjectRequest::Gather { request, inputs } => {
                self.gather(process, request, &inputs, ctx);
                return;
            }
            // No process on a disconnected node could claim the object.
            ObjectRequest::Pass { to, .. } if !self.is_connected(to.node) => {}
            ObjectRequest::Pass { stored, to } => self.table.on_pass(stored, process, to, &mut effects),
            // Only nodes request shared mappings from each other.
            ObjectRequest::ForNode { frame, .. } if frame.is_of_loans() => {}
            ObjectRequest::ForNode { node, frame } if node == self.shared.spec.id => {
                self.on_message(None, frame, ctx);
                return;
            }
            // The owner can receive a result after the notice that the result's node was lost. The owner must not wait for that copy.
            ObjectRequest::ForNode { node, frame: ObjectMessage::Claim { stored, by } }
                if self.shared.sessions.is_lost(node) =>
            {
                self.notify(by, ObjectUpdate::Dropped { stored, at: node });
            }
            ObjectRequest::ForNode { node, frame } => self.shared.router.to_node(node, &NodeToNode::Object(frame)),
        }
        self.carry_out(effects, ctx);
    }

    /// Handles a message from the node `sender`, or from a process of this node if `sender` is `None`.
    fn on_message(&mut self, sender: Option<NodeId>, frame: ObjectMessage, ctx: &mut Context<Self>) {
        let mut effects = Vec::new();
        match frame {
            // A node can request and return mappings only for itself.
            ObjectMessage::Borrow { loan, .. } | ObjectMessage::Return { loan, .. } if sender != Some(loan.to) => {}
            ObjectMessage::Lent { from, .. } if sender != Some(from) => {}
            ObjectMessage::Claim { stored, by } => self.table.on_claim(stored, by, &mut effects),
            ObjectMessage::Release { stored, by } => self.table.on_release(stored, by, &mut effects),
            ObjectMessage::Free(stored) => self.table.on_free(stored, &mut effects),
            ObjectMessage::Borrow { stored, loan } => self.table.on_borrow(stored, loan, &mut effects),
            ObjectMessage::Return { stored, loan } => self.table.on_return(stored, loan, &mut effects),
            ObjectMessage::Lent { stored, from, number, place } => {
                self.lent(stored, MappingSource { node: from, number }, place, ctx);
                return;
            }
            ObjectMessage::Adopt { stored, owner, bytes } => {
                let reply = self.table.on_adopt(stored, (owner, bytes), &mut effects);
                if let Some(sender) = sender {
                    self.shared.to_drainer(sender, DrainMessage::Adopted(stored, reply));
                }
                if reply == Adoption::Started {
                    let mut pulling = Vec::new();
                    self.pulls.on_copy_wanted(stored, owner, bytes, &mut pulling);
                    self.carry_out(pulling, ctx);
                }
            }
            ObjectMessage::Source { stored, from } => {
                let mut pulling = Vec::new();
                self.pulls.on_source(stored, from, &mut pulling);
                self.carry_out(pulling, ctx);
                return;
            }
        }
        self.carry_out(effects, ctx);
    }

    /// Checks whether the arguments of a task fit into this node's store, and tells the process. If they fit, registers their gather.
    fn gather(&mut self, process: ProcessId, request: u64, inputs: &[(StoredId, u64)], ctx: &mut Context<Self>) {
        let shared = &self.shared;
        let here = self.shared.spec.id;
        let needed_bytes = self.pulls.room_for(here, inputs, |node| shared.object_store_bytes(node));
        if let Ok(bytes) = needed_bytes {
            let is_pinned = |stored| self.table.is_pinned_by(stored, Reader::Process(process));
            let missing = inputs.iter().map(|(stored, _)| *stored).filter(|stored| !is_pinned(*stored)).collect();
            let now = self.now();
            let mut released = Vec::new();
            self.gathers.on_gather(now, process, missing, bytes, &mut released);
            self.pin_released(released, ctx);
        }
        self.notify(process, ObjectUpdate::Checked { request, refused: needed_bytes.err() });
    }

    /// Pins the arguments that were deferred behind other gathers.
    fn pin_released(&mut self, released: Vec<PinRequest>, ctx: &mut Context<Self>) {
        for PinRequest { process, request, stored, owner, bytes } in released {
            let mut effects = Vec::new();
            self.table.on_pin(stored, process, request, (owner, bytes), &mut effects);
            self.carry_out(effects, ctx);
        }
    }

    // --- reservations ----------------------------------------------------------------------------------------------

    fn reserve(&mut self, requester: For, bytes: u64, ctx: &mut Context<Self>) {
        if self.upkeep.maintenance.is_none() {
            let store = self.store.clone();
            let maintenance = StoreMaintenance::new(move || Some(store.clone()));
            self.upkeep.maintenance = Some(maintenance.start());
        }
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        if let Some(room) = self.store.room_now(bytes) {
            self.found(RoomFound { requester, room: Ok(room) }, ctx);
            return;
        }
        if let Err(busy) = self.reserving.begin(requester) {
            self.found(RoomFound { requester, room: Err(busy) }, ctx);
            return;
        }
        let stats = self.store.stats();
        let is_short = stats.used_bytes.saturating_add(bytes) > stats.capacity_bytes;
        // An object that is larger than the store goes to a file, so freeing memory does not help.
        if is_short && bytes <= stats.capacity_bytes {
            let mut effects = Vec::new();
            self.table.on_memory_shortage(bytes as u64, &mut effects);
            // These effects bypass the queue, so that the reservation finds the memory free.
            for effect in effects {
                self.carry_out_object(effect, ctx);
            }
        }
        let store = self.store.clone();
        let me = ctx.address();
        spawn::blocking(move || {
            let room = match requester {
                For::Process(..) => store.room_or_file(bytes),
                For::Pull(..) => store.room_for_transfer(bytes),
            };
            let room = room.map_err(|error| NoRoom::of(&error));
            me.do_send(RoomFound { requester, room });
        });
    }

    fn found(&mut self, RoomFound { requester, room }: RoomFound, ctx: &mut Context<Self>) {
        match requester {
            For::Process(process, ticket) => {
                let granted = room.map_err(NoRoom::why).and_then(|room| self.grant(process, room));
                let room = match granted {
                    Ok(Some(reservation)) => Ok(reservation),
                    Ok(None) => return,
                    Err(why) => Err(why),
                };
                self.notify(process, ObjectUpdate::Reserved { ticket, room });
            }
            For::Pull(stored, pull) => self.found_for_pull((stored, pull), room, ctx),
        }
    }

    /// Grants a reservation to a process; `None` if the process has ended.
    fn grant(&mut self, process: ProcessId, room: Reservation) -> Result<Option<GrantedReservation>, String> {
        let place = self.place(room.location())?;
        let Some(stored) = self.table.on_reserved(process, room.len() as u64) else { return Ok(None) };
        self.rooms.insert(stored, room);
        Ok(Some(GrantedReservation { stored, place }))
    }

    fn place(&self, Location { file, offset }: Location) -> Result<SegmentLocation, String> {
        let segment = match file {
            Some(_) => String::new(),
            None => self.store.segment_name().map_err(|error| sentence(&error))?.to_owned(),
        };
        Ok(SegmentLocation { segment, offset: offset as u64, file, mapping_lock: None })
    }

    // --- effects ---------------------------------------------------------------------------------------------------

    /// Carries out `effects`, and all further effects that follow from them.
    fn carry_out(&mut self, effects: Vec<impl Into<Effect>>, ctx: &mut Context<Self>) {
        self.hasten_ticks(ctx);
        let is_outermost = self.effects.add(effects);
        if !is_outermost {
            return;
        }
        while let Some(effect) = self.effects.pop() {
            match effect {
                Effect::Object(effect) => self.carry_out_object(effect, ctx),
                Effect::Pull(effect) => self.carry_out_pull(effect, ctx),
            }
        }
    }

    fn carry_out_object(&mut self, effect: LocalObjectsEffect, ctx: &mut Context<Self>) {
        match effect {
            LocalObjectsEffect::Seal(stored) => {
                if let Some(room) = self.rooms.remove(&stored) {
                    self.served.sealed.write().insert(stored, Arc::new(room.seal()));
                }
            }
            LocalObjectsEffect::DropRoom(stored) => {
                self.rooms.remove(&stored);
            }
            LocalObjectsEffect::Pin { stored, reader, request } => self.pin(stored, reader, request, ctx),
            LocalObjectsEffect::Unpin(stored, reader) => self.unpin(stored, reader),
            LocalObjectsEffect::Refuse { stored, reader, request, why } => {
                self.answer(stored, reader, request, Err(PinError::Other(why)), ctx);
            }
            LocalObjectsEffect::Return(stored, from) => {
                self.loans.places.remove(&stored);
                self.give_back(stored, from);
            }
            LocalObjectsEffect::Lost(stored) => {
                self.loans.places.remove(&stored);
            }
            LocalObjectsEffect::Pull { stored, owner, bytes } => {
                let mut pulling = Vec::new();
                self.pulls.on_wanted(stored, owner, bytes, &mut pulling);
                self.carry_out(pulling, ctx);
            }
            LocalObjectsEffect::CancelPull(stored) => {
                let mut pulling = Vec::new();
                self.pulls.on_unwanted(stored, &mut pulling);
                self.fillings.remove(&stored);
                self.carry_out(pulling, ctx);
            }
            LocalObjectsEffect::Keep(stored) => {
                if let Some(sealed) = self.served.sealed.read().get(&stored) {
                    sealed.keep();
                }
            }
            LocalObjectsEffect::Free(stored) => {
                self.served.sealed.write().remove(&stored);
            }
            LocalObjectsEffect::Dropped { stored, owner } => {
                self.notify(owner, ObjectUpdate::Dropped { stored, at: self.shared.spec.id });
            }
        }
    }

    fn pin(&mut self, stored: StoredId, reader: Reader, request: u64, ctx: &mut Context<Self>) {
        if let Some(place) = self.loans.places.get(&stored).cloned() {
            self.answer(stored, reader, request, Ok(place), ctx);
            return;
        }
        let sealed = self.served.sealed.read().get(&stored).cloned();
        let Some(sealed) = sealed else {
            let view = Err(PinError::Other("its reservation was lost before it was sealed".to_owned()));
            self.viewed(ViewFound { stored, reader, request, view }, ctx);
            return;
        };
        if let Some(view) = sealed.view_now() {
            self.viewed(ViewFound { stored, reader, request, view: Ok(view) }, ctx);
            return;
        }
        let me = ctx.address();
        spawn::blocking(move || {
            let view = sealed.view();
            match view {
                Err(error) if error.is_lost_file() => {
                    let view = Err(PinError::FileLost(sentence(&error)));
                    me.do_send(FileLost(stored, Some(ViewFound { stored, reader, request, view })));
                }
                view => {
                    let view = view.map_err(|error| PinError::Other(sentence(&error)));
                    me.do_send(ViewFound { stored, reader, request, view });
                }
            }
        });
    }

    fn viewed(&mut self, found: ViewFound, ctx: &mut Context<Self>) {
        let ViewFound { stored, reader, request, view } = found;
        if !self.table.is_pinned_by(stored, reader) {
            // The reader has ended in the meantime.
            return;
        }
        let place = view.and_then(|view| self.keep_view(stored, reader, view).map_err(PinError::Other));
        if place.is_err() {
            let mut effects = Vec::new();
            match reader {
                Reader::Process(process) => self.table.on_unpin(stored, process, &mut effects),
                Reader::Loan(loan) => self.table.on_return(stored, loan, &mut effects),
            }
            // There is no view to drop.
            effects.retain(|effect| !matches!(effect, LocalObjectsEffect::Unpin(..)));
            self.carry_out(effects, ctx);
        }
        self.answer(stored, reader, request, place, ctx);
    }

    /// Keeps a view until its reader unpins the object, and returns the location for that reader.
    fn keep_view(&mut self, stored: StoredId, reader: Reader, view: SharedView) -> Result<SegmentLocation, String> {
        let place = self.place(view.location())?;
        let place = self.for_reader(place, reader)?;
        self.views.entry((stored, reader)).or_default().push(view);
        Ok(place)
    }

    fn answer(
        &mut self,
        stored: StoredId,
        reader: Reader,
        request: u64,
        place: Result<SegmentLocation, PinError>,
        ctx: &mut Context<Self>,
    ) {
        match reader {
            Reader::Process(process) => {
                self.notify(process, ObjectUpdate::Pinned { request, place });
                let now = self.now();
                let mut released = Vec::new();
                self.gathers.on_answered(now, process, stored, &mut released);
                self.pin_released(released, ctx);
            }
            Reader::Loan(loan) => {
                let from = self.shared.spec.id;
                let number = loan.number;
                let place = place.map_err(|error| error.to_string());
                let frame = ObjectMessage::Lent { stored, from, number, place };
                self.shared.router.to_node(loan.to, &NodeToNode::Object(frame));
            }
        }
    }

    fn unpin(&mut self, stored: StoredId, reader: Reader) {
        let Some(views) = self.views.get_mut(&(stored, reader)) else { return };
        drop(views.pop());
        if views.is_empty() {
            self.views.remove(&(stored, reader));
        }
    }

    // --- the store -------------------------------------------------------------------------------------------------

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let now = self.now();
        let mut effects = Vec::new();
        self.table.on_time(now, &mut effects);
        for process in self.loans.process_locks.take_unmapped() {
            self.table.on_process_died(now, process, &mut effects);
        }
        // With an excess of zero, this call frees nothing.
        self.table.on_memory_shortage(self.store.excess_bytes() as u64, &mut effects);
        self.carry_out(effects, ctx);
        self.loans.let_go();
    }

    fn check_stalls(&mut self, ctx: &mut Context<Self>) {
        let now = self.now();
        let mut pulling = Vec::new();
        let mut released = Vec::new();
        let stalled = self.pulls.on_time(now, self.gathers.is_waiting(), &mut pulling);
        self.gathers.on_stalled(now, &stalled.into_iter().collect(), &mut released);
        self.carry_out(pulling, ctx);
        self.gathers.on_time(now, &mut released);
        self.pin_released(released, ctx);
    }

    fn figures(&self) -> ObjectFigures {
        let stats = self.store.stats();
        ObjectFigures {
            capacity_bytes: stats.capacity_bytes as u64,
            used_bytes: stats.used_bytes as u64,
            pinned_bytes: stats.pinned_bytes as u64,
            spilled_bytes: stats.spilled_bytes,
            objects: self.table.len() as u64,
            sent_bytes: self.served.sent_bytes.load(Ordering::Relaxed),
            fetched_bytes: self.served.fetched_bytes.load(Ordering::Relaxed),
            pulls: self.pulls.len() as u64,
        }
    }
}

impl Ticking for ObjectManager {
    const PERIOD: Duration = TICK_INTERVAL;

    fn ticks(&mut self) -> &mut Ticks {
        &mut self.upkeep.ticks
    }

    fn is_busy(&self) -> bool {
        !self.table.is_empty()
    }

    fn on_tick(&mut self, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

impl Actor for ObjectManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(1_024);
        self.connections.start();
        let me = ctx.address();
        let on_file_lost = move |stored| me.do_send(FileLost(stored, None));
        self.served.on_file_lost.get_or_init(|| Box::new(on_file_lost));
        self.start_ticks(ctx);
        ctx.run_interval(STALL_CHECK_INTERVAL, Self::check_stalls);
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.connections.stop();
        self.store.close();
    }
}
