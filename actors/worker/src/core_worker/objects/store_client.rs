//! Reads and writes large objects in the shared memory of this process's node, and of other nodes on the same machine.
//!
//! Invariants:
//!
//! - Each request is answered once, at the latest when the node ends.
//! - No lock is held while an answer is delivered.
//! - A reservation that is not filled is returned.
//! - While any memory is mapped, this process holds its mapping lock. So the node keeps the memory that this process reads or writes,
//!   even after this process has disconnected.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_actors_base::{
    data::codec::{AnyRef, Encoded},
    error::{sentence, TaskError, TaskErrorKind},
    sorted::SortedMap,
    spawn,
    store::{
        draft::{self, Completed, Draft, Room},
        mapping_lock::MappingGuard,
        view_file, write_to_file, MappedRoom, Mapping, Placement,
    },
};
use actinic_actors_engine::runtime::{
    blocking,
    engine::Engine,
    remote_object::{ObjectAccess, OnPinned, OnRecovered},
    task::Task,
    RemoteObject,
};
use actinic_actors_wire::{
    net::connection::FrameSender,
    protocol::{
        objects::{GrantedReservation, ObjectMessage, ObjectRequest, ObjectUpdate, PinError, SegmentLocation},
        Locator, ProcessId, StoredId, WorkerToNode,
    },
};
use actinic_gcs::{NodeId, ObjectId};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::directory::core::{DirectoryCore, DirectoryEffect};
use crate::core_worker::{
    disconnected,
    fingerprints::{self, FingerprintHasher},
    poller,
    ports::ValueEvents,
};

/// A writer keeps its CPU permit for this long while it waits for a reservation. Most answers arrive within this time.
const ANSWER_SOON: Duration = Duration::from_millis(2);

/// The pause after a failed mapping of another node's memory.
const PIN_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Limit of the retries of one pin. Together they last long enough for a lost connection to be detected.
const PIN_RETRIES_MAX: u32 = 100;

/// Arguments below this total size fit into any usable object store, and are not checked.
const CHECKED_BYTES_MIN: u64 = 16 << 20;

struct PinAsked {
    stored: StoredId,
    object: ObjectId,
    owner: ProcessId,
    bytes: u64,
    is_argument: bool,
    /// Failed attempts to map the object's segment.
    failures: u32,
    then: OnPinned,
}

/// A reservation for which a thread waits.
#[derive(Default)]
struct Reserving {
    room: Mutex<Option<Result<GrantedReservation, String>>>,
    answered: Condvar,
}

impl Reserving {
    fn answer(&self, room: Result<GrantedReservation, String>) {
        *self.room.lock() = Some(room);
        self.answered.notify_all();
    }

    fn wait(&self, longest: Option<Duration>) -> Option<Result<GrantedReservation, String>> {
        let mut room = self.room.lock();
        while room.is_none() {
            match longest {
                None => self.answered.wait(&mut room),
                Some(longest) => {
                    if self.answered.wait_for(&mut room, longest).timed_out() {
                        break;
                    }
                }
            }
        }
        room.take()
    }
}

#[derive(Default)]
struct State {
    last_request: u64,
    reserving: SortedMap<u64, Arc<Reserving>>,
    pinning: SortedMap<u64, PinAsked>,
    /// Tasks that wait for a check by the node: do their arguments fit into memory together?
    checking: SortedMap<u64, Weak<dyn Task>>,
    mapping: Option<Arc<Mapping>>,
    /// Segments of other nodes, by the path of the mapping lock.
    borrowed_mappings: SortedMap<String, Arc<Mapping>>,
    is_disconnected: bool,
}

impl State {
    fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }
}

/// The access of one process to the object store.
pub struct ObjectClient {
    me: ProcessId,
    sender: FrameSender,
    /// The socket of this process. The process's mapping lock is a file beside it.
    socket: PathBuf,
    state: Mutex<State>,
    directory: Mutex<DirectoryCore>,
    port: Weak<dyn ValueEvents>,
}

impl ObjectClient {
    /// `sender` sends to the node of process `me`, and `socket` is the socket of that process.
    #[must_use]
    pub(in crate::core_worker) fn new(
        port: Weak<dyn ValueEvents>,
        me: ProcessId,
        sender: FrameSender,
        socket: PathBuf,
    ) -> Arc<Self> {
        Arc::new(Self { me, sender, socket, state: Mutex::default(), directory: Mutex::default(), port })
    }

    // --- writing ---------------------------------------------------------------------------------------------------

    /// Writes a value into the node's memory, unless it lies in a draft there. Blocks while the store is full.
    ///
    /// # Errors
    /// `ObjectStore` if there is no room; the message says what to do.
    pub fn put(
        self: &Arc<Self>,
        engine: &Arc<Engine>,
        object: ObjectId,
        encoded: Encoded,
    ) -> Result<Arc<RemoteObject>, TaskError> {
        let needs_hash = object.is_put() && FingerprintHasher::is_needed(engine);
        let hash = if needs_hash { Some(fingerprints::of_content(&encoded)) } else { None };
        let is_own = |room: &MappedRoom<Unsealed>| Arc::ptr_eq(&room.reservation.client, self);
        let (reservation, bytes, placement, refs) = match draft::complete(encoded, is_own) {
            Ok(Completed { room, layout, refs }) => {
                let bytes = room.bytes().len();
                (room.reservation, bytes, layout.into(), refs)
            }
            Err(encoded) => {
                let bytes = Placement::room_bytes(&encoded);
                let (reservation, place) = self.reserve(engine, bytes as u64)?;
                let written = self.write(&place, bytes, &encoded);
                let placement = written.map_err(|message| TaskErrorKind::ObjectStore { message })?;
                (reservation, bytes, placement, encoded.refs)
            }
        };
        let stored = reservation.seal()?;
        self.directory.lock().on_owned(stored);
        let locator = Locator { stored, object, owner: self.me, bytes: bytes as u64, placement, given: false };
        let remote = RemoteObject::new(self.clone(), locator, refs.into(), None);
        if let Some(hash) = hash {
            remote.content_hash.get_or_init(|| hash);
        }
        Ok(self.observed(remote))
    }

    /// Reserves memory of the node for a draft. `None` if the node has no room in memory.
    pub fn draft(self: &Arc<Self>, engine: &Arc<Engine>, bytes: usize) -> Option<Draft> {
        let (reservation, place) = self.reserve(engine, bytes as u64).ok()?;
        if place.file.is_some() {
            return None;
        }
        let mapping = self.mapping(&place).ok()?;
        mapping.room(place.offset as usize, bytes, reservation).map(Draft::new)
    }

    fn reserve(self: &Arc<Self>, engine: &Arc<Engine>, bytes: u64) -> Result<(Unsealed, SegmentLocation), TaskError> {
        let reserving = Arc::new(Reserving::default());
        let ticket = {
            let mut state = self.state.lock();
            if state.is_disconnected {
                return Err(disconnected());
            }
            let ticket = state.next_request();
            state.reserving.insert(ticket, reserving.clone());
            ticket
        };
        self.ask(ObjectRequest::Reserve { ticket, bytes });
        let mut room = reserving.wait(Some(ANSWER_SOON));
        if room.is_none() {
            // A full store has room again when other processes release objects.
            poller::step_back();
            room = blocking::blocked(engine, || reserving.wait(None));
        }
        match room {
            Some(Ok(GrantedReservation { stored, place })) => {
                Ok((Unsealed { client: self.clone(), stored, is_sealed: false }, place))
            }
            Some(Err(message)) => Err(TaskErrorKind::ObjectStore { message }.into()),
            // Not reached: a wait without a time limit ends only with an answer.
            None => Err(disconnected()),
        }
    }

    fn write(&self, place: &SegmentLocation, bytes: usize, encoded: &Encoded) -> Result<Placement, String> {
        if let Some(file) = &place.file {
            return write_to_file(file, encoded).map_err(|error| sentence(&error));
        }
        let mapping = self.mapping(place)?;
        let placement = mapping.write(place.offset as usize, bytes, encoded);
        placement.ok_or_else(|| "the node has reserved memory outside of its segment".to_owned())
    }

    fn view(&self, place: &SegmentLocation, bytes: usize, pin: Pin) -> Result<Bytes, String> {
        if let Some(file) = &place.file {
            return view_file(file, bytes, pin).map_err(|error| sentence(&error));
        }
        let mapping = self.mapping(place)?;
        let view = mapping.view(place.offset as usize, bytes, pin);
        view.ok_or_else(|| "the node has pinned it outside of its segment".to_owned())
    }

    fn mapping(&self, place: &SegmentLocation) -> Result<Arc<Mapping>, String> {
        let SegmentLocation { segment, mapping_lock, .. } = place;
        let mut state = self.state.lock();
        let known = match mapping_lock {
            Some(mapping_lock) => state.borrowed_mappings.get(mapping_lock),
            None => state.mapping.as_ref(),
        };
        if let Some(mapping) = known
            && mapping.name() == segment
        {
            return Ok(mapping.clone());
        }
        if state.is_disconnected {
            // The node may have given the memory to others.
            return Err(disconnected().to_string());
        }
        let cannot_lock = |error| format!("cannot lock its node's memory: {error}");
        let own_guard = MappingGuard::beside(&self.socket).map_err(cannot_lock)?;
        let opened = match mapping_lock {
            Some(mapping_lock) => {
                let mapping_guard = MappingGuard::enter(mapping_lock).map_err(cannot_lock)?;
                Mapping::open_guarded(segment, (mapping_guard, own_guard))
            }
            None => Mapping::open(segment, own_guard),
        };
        let mapping = opened.map_err(|error| {
            let cause = std::error::Error::source(&error).map(|cause| format!(" ({cause})")).unwrap_or_default();
            format!("this process cannot map the node's shared memory {segment}: {error}{cause}")
        })?;
        let mapping = Arc::new(mapping);
        match mapping_lock {
            Some(mapping_lock) => {
                state.borrowed_mappings.insert(mapping_lock.clone(), mapping.clone());
            }
            None => state.mapping = Some(mapping.clone()),
        }
        Ok(mapping)
    }

    // --- ownership ---------------------------------------------------------------------------------------------------

    /// Registers a received object. If it was passed to this process, this process holds it from now on.
    #[must_use]
    pub fn arrived(self: &Arc<Self>, mut locator: Locator, refs: Arc<[AnyRef]>, from: ProcessId) -> Arc<RemoteObject> {
        let is_held = locator.given && locator.owner == self.me;
        locator.given = false;
        if is_held {
            let node = locator.stored.node;
            let stored = locator.stored;
            self.directory.lock().on_owned(stored);
            self.ask(ObjectRequest::ForNode { node, frame: ObjectMessage::Claim { stored, by: self.me } });
        }
        let sender = if is_held { None } else { Some(from) };
        self.observed(RemoteObject::new(self.clone(), locator, refs, sender))
    }

    /// Reports the object to the engine's observer, and returns the object.
    fn observed(&self, object: Arc<RemoteObject>) -> Arc<RemoteObject> {
        if let Some(engine) = self.port.upgrade().and_then(|port| port.engine()) {
            let Locator { object: id, bytes, stored, .. } = object.locator();
            engine.observer.on_object(&object, (*id, *bytes, stored.node), object.is_held());
        }
        object
    }

    pub(super) fn has_sealed(&self, locator: &Locator) -> bool {
        locator.stored.node == self.me.node && locator.owner == self.me
    }

    pub(super) fn pass(&self, stored: StoredId, to: ProcessId) {
        // Sent at once: the next process that learns of the object must find it, even if this process ends now.
        self.ask(ObjectRequest::Pass { stored, to });
    }

    /// Claims and releases an object on behalf of its receiver. The message that passed the object was not sent, so the receiver
    /// never claims it.
    pub(in crate::core_worker) fn take_back(&self, locator: &Locator) {
        let node = locator.stored.node;
        let stored = locator.stored;
        let by = locator.owner;
        for frame in [ObjectMessage::Claim { stored, by }, ObjectMessage::Release { stored, by }] {
            self.ask_soon(ObjectRequest::ForNode { node, frame });
        }
    }

    /// Makes the node of this process fetch a copy, and keep that copy as long as the object exists.
    pub(in crate::core_worker) fn keep_copy_here(&self, locator: &Locator) {
        let Locator { stored, owner, bytes, .. } = *locator;
        self.ask(ObjectRequest::ForNode { node: self.me.node, frame: ObjectMessage::Adopt { stored, owner, bytes } });
    }

    pub(super) fn release(&self, locator: &Locator) {
        let node = locator.stored.node;
        let stored = locator.stored;
        let mut effects = Vec::new();
        self.directory.lock().on_released(stored, &mut effects);
        self.ask_soon(ObjectRequest::ForNode { node, frame: ObjectMessage::Release { stored, by: self.me } });
        self.carry_out(effects);
    }

    // --- reading ---------------------------------------------------------------------------------------------------

    /// Pins an object, in the memory of this process's node or of another node. The pin ends with the last view of the bytes.
    pub(super) fn pin(self: &Arc<Self>, locator: &Locator, is_argument: bool, then: OnPinned) {
        let Locator { stored, object, owner, bytes, .. } = *locator;
        self.ask_to_pin(PinAsked { stored, object, owner, bytes, is_argument, failures: 0, then });
    }

    /// Announces the large arguments of a task to the node, before they are pinned. The task fails if they can never be in memory
    /// together. Otherwise the node pins them after the arguments of earlier tasks, or at once if the arguments of all tasks fit.
    pub fn check_inputs(&self, task: &Arc<dyn Task>, inputs: &BTreeMap<StoredId, u64>) {
        if inputs.len() < 2 {
            return;
        }
        let total_bytes = inputs.values().copied().fold(0, u64::saturating_add);
        if total_bytes < CHECKED_BYTES_MIN {
            return;
        }
        let request = {
            let mut state = self.state.lock();
            let request = state.next_request();
            state.checking.insert(request, Arc::downgrade(task));
            request
        };
        let inputs = inputs.iter().map(|(stored, bytes)| (*stored, *bytes)).collect();
        self.ask(ObjectRequest::Gather { request, inputs });
    }

    fn ask_to_pin(&self, asked: PinAsked) {
        let stored = asked.stored;
        let owner = asked.owner;
        let bytes = asked.bytes;
        let is_argument = asked.is_argument;
        let request = {
            let mut state = self.state.lock();
            if state.is_disconnected {
                drop(state);
                (asked.then)(Err(unreadable()));
                return;
            }
            let request = state.next_request();
            state.pinning.insert(request, asked);
            request
        };
        self.ask(ObjectRequest::Pin { request, stored, owner, bytes, is_argument });
    }

    /// Retries after a pause: the object's file is lost, or the lending node has lost its connection. This process's node soon looks
    /// for another copy.
    fn pin_again(self: &Arc<Self>, asked: PinAsked) {
        let client = self.clone();
        spawn::local(async move {
            tokio::time::sleep(PIN_RETRY_PAUSE).await;
            client.ask_to_pin(PinAsked { failures: asked.failures + 1, ..asked });
        });
    }

    // --- messages ----------------------------------------------------------------------------------------------------

    /// Handles a message from the node.
    pub fn on_message(self: &Arc<Self>, update: ObjectUpdate) {
        let mut effects = Vec::new();
        match update {
            ObjectUpdate::Reserved { ticket, room } => {
                let reserving = self.state.lock().reserving.remove(&ticket);
                if let Some(reserving) = reserving {
                    reserving.answer(room);
                }
            }
            ObjectUpdate::Pinned { request, place } => {
                let Some(asked) = self.state.lock().pinning.remove(&request) else { return };
                let is_borrowed = place.as_ref().is_ok_and(|place| place.mapping_lock.is_some());
                let has_lost_file = matches!(place, Err(PinError::FileLost(_)));
                let view = place.map_err(|error| error.to_string()).and_then(|place| {
                    let pin = Pin { client: self.clone(), stored: asked.stored };
                    self.view(&place, asked.bytes as usize, pin)
                });
                let may_have_other_copy = is_borrowed || has_lost_file;
                if view.is_err() && may_have_other_copy && asked.failures < PIN_RETRIES_MAX {
                    self.pin_again(asked);
                    return;
                }
                let PinAsked { object, then, .. } = asked;
                then(view.map_err(|why| {
                    let message = format!("cannot read object {object}: {why}");
                    TaskErrorKind::ObjectStore { message }.into()
                }));
            }
            ObjectUpdate::Checked { request, refused } => {
                let task = self.state.lock().checking.remove(&request).and_then(|task| task.upgrade());
                if let Some(task) = task
                    && let Some(message) = refused
                {
                    task.fail(TaskErrorKind::ObjectStore { message }.into());
                }
            }
            ObjectUpdate::Locate { stored, to, failed, near } => {
                self.directory.lock().on_locate(stored, to, failed, near, &mut effects);
            }
            ObjectUpdate::Unmap => self.unmap(),
            ObjectUpdate::Copied { stored, at } => self.directory.lock().on_copied(stored, at, &mut effects),
            ObjectUpdate::Dropped { stored, at } => {
                self.directory.lock().on_dropped(stored, at, &mut effects);
                if self.is_lost(stored)
                    && let Some(port) = self.port.upgrade()
                {
                    port.on_copies_lost();
                }
            }
        }
        self.carry_out(effects);
    }

    /// Drops the mappings of other nodes' memory. Objects that are being read stay mapped; others are mapped again when needed. A
    /// lending node that has lost its connection to this process's node waits for this unmapping.
    fn unmap(&self) {
        let mappings = std::mem::take(&mut self.state.lock().borrowed_mappings);
        drop(mappings);
    }

    /// A node was lost.
    pub fn node_died(&self, node: NodeId) {
        let mut effects = Vec::new();
        self.directory.lock().on_node_died(node, &mut effects);
        if let Some(port) = self.port.upgrade() {
            port.on_copies_lost();
        }
        self.carry_out(effects);
    }

    /// The node of this process has ended, or the process leaves the cluster: all pending requests fail. Memory stays mapped
    /// while it is viewed or written.
    pub fn disconnected(&self) {
        let mut state = self.state.lock();
        state.is_disconnected = true;
        let reserving = std::mem::take(&mut state.reserving);
        let pinning = std::mem::take(&mut state.pinning);
        let mapping = state.mapping.take();
        drop(state);
        drop(mapping);
        self.unmap();
        for reserving in reserving.into_values() {
            reserving.answer(Err(disconnected().to_string()));
        }
        for asked in pinning.into_values() {
            (asked.then)(Err(unreadable()));
        }
    }

    /// The known locations of an object of this process.
    #[must_use]
    pub fn places(&self, stored: StoredId) -> Vec<NodeId> {
        self.directory.lock().places(stored)
    }

    /// Whether this process holds the object, and all nodes with a copy were lost.
    #[must_use]
    pub fn is_lost(&self, stored: StoredId) -> bool {
        self.directory.lock().is_lost(stored)
    }

    fn carry_out(&self, effects: Vec<DirectoryEffect>) {
        for effect in effects {
            let (node, frame) = match effect {
                DirectoryEffect::Source { stored, to, from } => (to, ObjectMessage::Source { stored, from }),
                DirectoryEffect::Free { stored, at } => (at, ObjectMessage::Free(stored)),
            };
            self.ask(ObjectRequest::ForNode { node, frame });
        }
    }

    fn ask(&self, request: ObjectRequest) {
        if let Err(error) = self.sender.send_now(&WorkerToNode::Object(request)) {
            tracing::warn!(%error, "cannot send to the node");
        }
    }

    fn ask_soon(&self, request: ObjectRequest) {
        if let Err(error) = self.sender.send(&WorkerToNode::Object(request)) {
            tracing::warn!(%error, "cannot send to the node");
        }
    }
}

/// The error for large objects after the node has ended. It is reported as an error of the value, so that no call looks safe to retry.
fn unreadable() -> TaskError {
    TaskErrorKind::ObjectStore { message: disconnected().to_string() }.into()
}

impl std::fmt::Debug for ObjectClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectClient").field("me", &self.me).finish_non_exhaustive()
    }
}

/// A reservation at the node; dropping it returns the reservation.
struct Unsealed {
    client: Arc<ObjectClient>,
    stored: StoredId,
    is_sealed: bool,
}

impl Unsealed {
    /// Fails if the node has ended since the reservation, which can be long ago for a draft.
    fn seal(mut self) -> Result<StoredId, TaskError> {
        if self.client.state.lock().is_disconnected {
            return Err(disconnected());
        }
        self.is_sealed = true;
        self.client.ask(ObjectRequest::Seal(self.stored));
        Ok(self.stored)
    }
}

impl Drop for Unsealed {
    fn drop(&mut self) {
        if !self.is_sealed {
            self.client.ask_soon(ObjectRequest::Abort(self.stored));
        }
    }
}

/// A pin at the node; dropping it releases the pin.
struct Pin {
    client: Arc<ObjectClient>,
    stored: StoredId,
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.client.ask_soon(ObjectRequest::Unpin(self.stored));
    }
}

impl ObjectAccess for ObjectClient {
    fn cluster(&self) -> Option<u128> {
        self.port.upgrade().map(|port| port.cluster_id())
    }

    fn places(&self, stored: StoredId) -> Vec<NodeId> {
        Self::places(self, stored)
    }

    fn has_sealed(&self, locator: &Locator) -> bool {
        Self::has_sealed(self, locator)
    }

    fn pass(&self, stored: StoredId, to: ProcessId) {
        Self::pass(self, stored, to);
    }

    fn release(&self, locator: &Locator) {
        Self::release(self, locator);
    }

    fn pin(self: Arc<Self>, locator: &Locator, is_argument: bool, then: OnPinned) {
        Self::pin(&self, locator, is_argument, then);
    }

    fn recover(&self, locator: &Locator, sender: Option<ProcessId>, then: OnRecovered) {
        match self.port.upgrade() {
            Some(port) => port.recover(locator, sender, then),
            None => then(Ok(None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::WorkerId;

    use super::*;
    use actinic_actors_base::store::{mapping_lock::MappingLock, ObjectStore, StoreConfig};

    #[test]
    fn a_disconnected_process_locks_the_memory_that_it_views() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("p1.sock");
        let lock = MappingLock::beside(&socket).unwrap();
        let store = ObjectStore::open(StoreConfig { capacity_bytes: 1 << 20, ..StoreConfig::default() }).unwrap();
        let room = store.room(100).unwrap();
        let segment = store.segment_name().unwrap().to_owned();
        let offset = room.location().offset as u64;
        let place = SegmentLocation { segment, offset, file: None, mapping_lock: None };
        let node = NodeId(1);
        let client = ObjectClient::new(
            Weak::<crate::core_worker::CoreWorker>::new(),
            ProcessId { node, worker: WorkerId(1) },
            FrameSender::new(),
            socket,
        );
        let pin = Pin { client: client.clone(), stored: StoredId { node, serial: 1 } };
        let view = client.view(&place, 100, pin).unwrap();
        client.disconnected();
        assert!(!lock.is_unused());
        drop(view);
        assert!(lock.is_unused());
        assert!(client.mapping(&place).is_err());
    }
}
