//! The core of a node's object store: decides how long each large object stays, and when readers get access. The object manager owns
//! the memory and carries out the decisions.
//!
//! An object that was sealed on this node is *primary*. It stays as long as a process *holds* it: first the process that created
//! it, then the owner of the object. The creator *passes* the object to the owner, and the owner *claims* it. The two messages take
//! different routes and arrive in any order, so the core counts them separately.
//!
//! A copy from another node stays until its owner frees it or memory is short. If the node where the object was created is lost, the
//! copy may be the last one. Such a copy is *kept*: it is spilled when memory is short, and only its owner frees it. A *pinned* object
//! stays as long as it is read.
//!
//! An object of another node on the same machine is not copied but read through a *shared mapping*. That node pins the object until the
//! mapping is returned, [`LOAN_IDLE_MS`] after the last read. If that node is lost, current readers continue, because mapped memory
//! remains; new readers are refused.
//!
//! Invariants:
//! - An object is freed once, when no process holds or pins it and no pass is pending.
//! - The holds, reservations, pins and requests of a process end with the process. If a process disconnects but still maps memory, its
//!   pins and reservations stay until it unmaps the memory.
//! - A pass from a dead process expires after [`PASS_MS_MAX`] if it is not claimed.
//! - An object that is read through a shared mapping is not shared further.
//! - Each shared mapping is returned once, unless the other node is lost.

mod adoption;
mod indices;
mod loans;
mod stats;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{objects::SharedMapping, DeadProcesses, ProcessId, StoredId};
use actinic_gcs::{Millis, NodeId};

pub use self::loans::{MappingSource, LOAN_IDLE_MS};
use self::{indices::Indices, loans::MappedObject};

/// Time for the receiver to claim an object that was passed by a dead process.
pub const PASS_MS_MAX: u64 = actinic_actors_wire::net::session::DELAY_MS_MAX;

/// A reader of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    /// A process of this node.
    Process(ProcessId),
    /// Another node on the same machine, for its processes.
    Loan(SharedMapping),
}

impl Reader {
    fn process(&self) -> Option<ProcessId> {
        match self {
            Self::Process(process) => Some(*process),
            Self::Loan(_) => None,
        }
    }
}

/// Effects for the object manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalObjectsEffect {
    /// Seal a reservation.
    Seal(StoredId),
    /// Release a reservation.
    DropRoom(StoredId),
    /// Pin the object for a reader, and send the location.
    Pin {
        stored: StoredId,
        reader: Reader,
        /// The reader's number for the request.
        request: u64,
    },
    /// Release one pin of a reader.
    Unpin(StoredId, Reader),
    /// Refuse a reader's request.
    Refuse {
        stored: StoredId,
        reader: Reader,
        /// The reader's number for the request.
        request: u64,
        why: String,
    },
    /// Start a pull.
    Pull { stored: StoredId, owner: ProcessId, bytes: u64 },
    /// Cancel a pull.
    CancelPull(StoredId),
    /// Free the memory of an object.
    Free(StoredId),
    /// Spill this copy when memory is short. Its original is lost.
    Keep(StoredId),
    /// Notify the owner that this node has no copy any more.
    Dropped { stored: StoredId, owner: ProcessId },
    /// Return a shared mapping and forget the location.
    Return(StoredId, MappingSource),
    /// Forget the location: the node with the object is lost.
    Lost(StoredId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LocalObjectPhase {
    /// A process is writing the object.
    Reserved,
    /// A pull is in progress.
    Pulling,
    /// The object can be read.
    Sealed,
}

#[derive(Debug)]
struct Passed {
    to: ProcessId,
    by: ProcessId,
    /// Expiry, set when the sender has ended.
    ends: Option<Millis>,
}

#[derive(Debug)]
struct Entry {
    phase: LocalObjectPhase,
    /// For a reservation, the process that writes it; for a copy, the owner of the object.
    owner: ProcessId,
    bytes: u64,
    /// The living processes that have owned, written, held, read, passed or received the object.
    processes: Vec<ProcessId>,
    holds: SortedMap<ProcessId, u32>,
    passed: Vec<Passed>,
    /// Claims that arrived before the matching pass.
    early: SortedMap<ProcessId, u32>,
    pins: SortedMap<Reader, u32>,
    /// Readers that wait for the object to be sealed, each with its number for the request.
    waiting: Vec<(Reader, u64)>,
    /// The owner has freed this copy.
    unneeded: bool,
    /// The original of this copy is lost, so a shortage of memory does not free the copy.
    is_kept: bool,
    /// The pull of this copy continues even without a reader, and the copy will be kept.
    is_adopted: bool,
    /// Set if the object is in another node's memory.
    borrowed: Option<MappedObject>,
    last_used: u64,
}

impl Entry {
    fn new(phase: LocalObjectPhase, owner: ProcessId, bytes: u64) -> Self {
        Self {
            phase,
            owner,
            bytes,
            processes: Vec::new(),
            holds: SortedMap::new(),
            passed: Vec::new(),
            early: SortedMap::new(),
            pins: SortedMap::new(),
            waiting: Vec::new(),
            unneeded: false,
            is_kept: false,
            is_adopted: false,
            borrowed: None,
            last_used: 0,
        }
    }

    /// Whether the object is sealed, and no reader pins it.
    fn is_unread(&self) -> bool {
        self.phase == LocalObjectPhase::Sealed && self.pins.is_empty()
    }
}

pub struct LocalObjectsCore {
    me: NodeId,
    next_serial: u64,
    /// Counts the uses of all objects, and so serves as the clock for `Entry::last_used`.
    uses: u64,
    entries: SortedMap<StoredId, Entry>,
    indices: Indices,
    /// Pins of objects in the memory of lost nodes.
    orphans: SortedMap<(StoredId, ProcessId), u32>,
    /// Objects that were sealed here, and have lost their files. This node treats them like objects of another node.
    lost: SortedSet<StoredId>,
    gone: DeadProcesses,
    /// The processes in `gone` that still map shared memory.
    mapping: SortedSet<ProcessId>,
}

impl LocalObjectsCore {
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        let entries = SortedMap::new();
        let indices = Indices::default();
        let orphans = SortedMap::new();
        let gone = DeadProcesses::default();
        let mapping = SortedSet::new();
        Self { me, next_serial: 1, uses: 0, entries, indices, orphans, lost: SortedSet::new(), gone, mapping }
    }

    fn is_primary(&self, stored: StoredId) -> bool {
        stored.node == self.me && !self.lost.contains(&stored)
    }

    // --- writers ---------------------------------------------------------------------------------------------------

    /// Memory was reserved for a process. Returns the id for the object; `None` if the process has ended.
    pub fn on_reserved(&mut self, by: ProcessId, bytes: u64) -> Option<StoredId> {
        if self.gone.contains(&by) {
            return None;
        }
        let stored = StoredId { node: self.me, serial: self.next_serial };
        self.next_serial += 1;
        let mut entry = Entry::new(LocalObjectPhase::Reserved, by, bytes);
        self.indices.on_process(stored, &mut entry, by);
        self.entries.insert(stored, entry);
        Some(stored)
    }

    /// A process has written its reservation.
    pub fn on_seal(&mut self, stored: StoredId, by: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.reserved_by(stored, by) else { return };
        entry.phase = LocalObjectPhase::Sealed;
        entry.holds.insert(by, 1);
        effects.push(LocalObjectsEffect::Seal(stored));
        self.answer_waiting(stored, effects);
    }

    /// A process gives up its reservation.
    pub fn on_abort(&mut self, stored: StoredId, by: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        if self.reserved_by(stored, by).is_some() {
            self.drop_unsealed(stored, "it was not completed", effects);
            effects.push(LocalObjectsEffect::DropRoom(stored));
        }
    }

    fn reserved_by(&mut self, stored: StoredId, by: ProcessId) -> Option<&mut Entry> {
        self.entries.get_mut(&stored).filter(|entry| entry.phase == LocalObjectPhase::Reserved && entry.owner == by)
    }

    // --- holders ---------------------------------------------------------------------------------------------------

    /// A holder passes the object to another process.
    pub fn on_pass(&mut self, stored: StoredId, by: ProcessId, to: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        if self.gone.contains(&to) {
            return;
        }
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        let was_claimed = one_less(&mut entry.early, to);
        if !was_claimed {
            entry.passed.push(Passed { to, by, ends: None });
            self.indices.on_process(stored, entry, to);
            self.indices.on_process(stored, entry, by);
        }
        self.free_if_done(stored, effects);
    }

    /// A process claims an object that was passed to it.
    pub fn on_claim(&mut self, stored: StoredId, by: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        if self.gone.contains(&by) {
            return;
        }
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        *entry.holds.entry(by).or_insert(0) += 1;
        self.indices.on_process(stored, entry, by);
        match entry.passed.iter().position(|passed| passed.to == by) {
            Some(at) => {
                entry.passed.remove(at);
            }
            None => *entry.early.entry(by).or_insert(0) += 1,
        }
        self.free_if_done(stored, effects);
    }

    /// A process no longer holds the object.
    pub fn on_release(&mut self, stored: StoredId, by: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        one_less(&mut entry.holds, by);
        self.free_if_done(stored, effects);
    }

    /// The owner frees a copy.
    pub fn on_free(&mut self, stored: StoredId, effects: &mut Vec<LocalObjectsEffect>) {
        if self.is_primary(stored) {
            return;
        }
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        if entry.phase == LocalObjectPhase::Pulling {
            self.on_pull_failed(stored, "its owner has freed it", effects);
            return;
        }
        entry.unneeded = true;
        self.free_if_done(stored, effects);
    }

    /// The file of a spilled object is missing or damaged. Notifies the holders of the object that this node has no copy.
    pub fn on_file_lost(&mut self, stored: StoredId, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get(&stored) else { return };
        if entry.phase != LocalObjectPhase::Sealed {
            return;
        }
        let receivers = entry.passed.iter().map(|passed| passed.to);
        let mut notified: SortedSet<ProcessId> = entry.holds.keys().copied().chain(receivers).collect();
        notified.insert(entry.owner);
        effects.extend(notified.into_iter().map(|owner| LocalObjectsEffect::Dropped { stored, owner }));
    }

    /// A read of an object with a lost file has ended. After the last read, the object is freed, so that no drain waits for it.
    pub fn forget_lost(&mut self, stored: StoredId, effects: &mut Vec<LocalObjectsEffect>) {
        if let Some(entry) = self.entries.get(&stored) {
            if !entry.is_unread() {
                return;
            }
            self.remove(stored);
            effects.push(LocalObjectsEffect::Free(stored));
        }
        if stored.node == self.me {
            self.lost.insert(stored);
        }
    }

    // --- readers ---------------------------------------------------------------------------------------------------

    /// A process requests a pin.
    pub fn on_pin(
        &mut self,
        stored: StoredId,
        process: ProcessId,
        request: u64,
        (owner, bytes): (ProcessId, u64),
        effects: &mut Vec<LocalObjectsEffect>,
    ) {
        if self.gone.contains(&process) {
            return;
        }
        self.uses += 1;
        let is_primary = self.is_primary(stored);
        let reader = Reader::Process(process);
        let Some(entry) = self.entries.get_mut(&stored) else {
            if is_primary {
                let why = FREED.to_owned();
                effects.push(LocalObjectsEffect::Refuse { stored, reader, request, why });
                return;
            }
            if self.gone.contains(&owner) {
                let why = "its owner has ended, so its locations are unknown".to_owned();
                effects.push(LocalObjectsEffect::Refuse { stored, reader, request, why });
                return;
            }
            let mut entry = Entry::new(LocalObjectPhase::Pulling, owner, bytes);
            entry.waiting.push((reader, request));
            self.indices.on_process(stored, &mut entry, owner);
            self.indices.on_process(stored, &mut entry, process);
            self.entries.insert(stored, entry);
            effects.push(LocalObjectsEffect::Pull { stored, owner, bytes });
            return;
        };
        self.indices.on_pin(entry);
        self.indices.on_process(stored, entry, process);
        entry.last_used = self.uses;
        if entry.phase == LocalObjectPhase::Sealed {
            add_pin(stored, entry, reader, request, effects);
        } else {
            entry.waiting.push((reader, request));
        }
    }

    /// A process releases a pin.
    pub fn on_unpin(&mut self, stored: StoredId, process: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        // Views of the same object in a lost node's memory and in a new copy cannot be distinguished. Releasing the copy later than
        // necessary does no harm.
        let was_orphan = one_less(&mut self.orphans, (stored, process));
        if !was_orphan {
            self.unpin(stored, Reader::Process(process), effects);
        }
    }

    fn unpin(&mut self, stored: StoredId, reader: Reader, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        let was_pinned = one_less(&mut entry.pins, reader);
        if was_pinned {
            effects.push(LocalObjectsEffect::Unpin(stored, reader));
        }
        self.free_if_done(stored, effects);
    }

    // --- pulls -----------------------------------------------------------------------------------------------------

    /// A pull is complete. `has_original` is false if the node where the object was created is not connected.
    pub fn on_pulled(&mut self, stored: StoredId, has_original: bool, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        if entry.phase != LocalObjectPhase::Pulling {
            return;
        }
        entry.phase = LocalObjectPhase::Sealed;
        self.uses += 1;
        entry.last_used = self.uses;
        if !has_original || entry.is_adopted {
            self.keep(stored, effects);
        }
        self.answer_waiting(stored, effects);
    }

    /// A pull has failed.
    pub fn on_pull_failed(&mut self, stored: StoredId, why: &str, effects: &mut Vec<LocalObjectsEffect>) {
        if self.entries.get(&stored).is_some_and(|entry| entry.phase == LocalObjectPhase::Pulling) {
            self.drop_unsealed(stored, why, effects);
            effects.push(LocalObjectsEffect::CancelPull(stored));
        }
    }

    /// Whether a pull of the object is in progress.
    #[must_use]
    pub fn is_pulling(&self, stored: StoredId) -> bool {
        self.entries.get(&stored).is_some_and(|entry| entry.phase == LocalObjectPhase::Pulling)
    }

    /// Memory is short: frees copies that are neither pinned nor kept, the least recently used first.
    pub fn on_memory_shortage(&mut self, bytes: u64, effects: &mut Vec<LocalObjectsEffect>) {
        let mut freed = 0;
        while freed < bytes {
            let Some(stored) = self.indices.pop_idle() else { return };
            let Some(entry) = self.remove(stored) else { continue };
            freed += entry.bytes;
            effects.push(LocalObjectsEffect::Free(stored));
            effects.push(LocalObjectsEffect::Dropped { stored, owner: entry.owner });
        }
    }

    // --- ends ------------------------------------------------------------------------------------------------------

    /// A process has ended, and all its messages were handled.
    pub fn on_process_died(&mut self, now: Millis, process: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        self.mapping.remove(&process);
        self.end_process(now, process, effects);
    }

    /// A process has disconnected but still maps memory, as a driver does after the shutdown of its runtime. The objects that the process
    /// reads or writes stay until [`LocalObjectsCore::on_process_died`].
    pub fn on_process_left(&mut self, now: Millis, process: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        self.mapping.insert(process);
        self.end_process(now, process, effects);
    }

    fn end_process(&mut self, now: Millis, process: ProcessId, effects: &mut Vec<LocalObjectsEffect>) {
        self.gone.insert(process, ());
        self.orphans.retain(|(_, other), _| *other != process);
        let objects = self.indices.of_process(process);
        self.forget(objects, |other| other == process, None, now, effects);
    }

    /// A node disconnected; its processes count as ended.
    pub fn on_node_died(&mut self, now: Millis, node: NodeId, effects: &mut Vec<LocalObjectsEffect>) {
        self.source_died(node, effects);
        let objects = self.entries.keys().copied().collect();
        self.forget(objects, |process| process.node == node, Some(node), now, effects);
        let first = StoredId { node, serial: 0 };
        let last = StoredId { node, serial: u64::MAX };
        let copies: Vec<StoredId> = self.entries.range(first..=last).map(|(stored, _)| *stored).collect();
        for stored in copies {
            self.keep(stored, effects);
        }
    }

    /// Removes what ended processes hold, pin or wait for among `objects`. If a whole node is lost, `lost_node` names it.
    fn forget(
        &mut self,
        objects: Vec<StoredId>,
        is_gone: impl Fn(ProcessId) -> bool,
        lost_node: Option<NodeId>,
        now: Millis,
        effects: &mut Vec<LocalObjectsEffect>,
    ) {
        let is_reader_gone = |reader: Reader| match reader {
            Reader::Process(process) => is_gone(process),
            Reader::Loan(loan) => Some(loan.to) == lost_node,
        };
        for stored in objects {
            let Some(entry) = self.entries.get_mut(&stored) else { continue };
            let still_maps = |process: ProcessId| self.mapping.contains(&process);
            self.indices.on_processes_died(stored, entry, |process| is_gone(process) && !still_maps(process));
            entry.waiting.retain(|(reader, _)| !is_reader_gone(*reader));
            entry.holds.retain(|process, _| !is_gone(*process));
            entry.passed.retain(|passed| !is_gone(passed.to));
            for passed in entry.passed.iter_mut().filter(|passed| is_gone(passed.by) && passed.ends.is_none()) {
                let ends = Millis(now.0 + PASS_MS_MAX);
                passed.ends = Some(ends);
                self.indices.on_expiry(stored, ends);
            }
            let loses_pins = |reader: &Reader| is_reader_gone(*reader) && !reader.process().is_some_and(still_maps);
            let gone_readers: Vec<Reader> = entry.pins.keys().copied().filter(loses_pins).collect();
            for reader in gone_readers {
                let pins = entry.pins.remove(&reader).unwrap_or(0);
                effects.extend((0..pins).map(|_| LocalObjectsEffect::Unpin(stored, reader)));
            }
            let is_owner_gone = is_gone(entry.owner);
            let owner_still_maps = still_maps(entry.owner);
            match entry.phase {
                LocalObjectPhase::Reserved if is_owner_gone && !owner_still_maps => {
                    self.drop_unsealed(stored, "the process that computed it has ended", effects);
                    effects.push(LocalObjectsEffect::DropRoom(stored));
                }
                LocalObjectPhase::Pulling if is_owner_gone => {
                    self.on_pull_failed(stored, "its owner has ended", effects)
                }
                LocalObjectPhase::Pulling if entry.waiting.is_empty() && !entry.is_adopted => {
                    self.on_pull_failed(stored, "no process needs it", effects)
                }
                LocalObjectPhase::Sealed => {
                    entry.unneeded |= is_owner_gone;
                    self.free_if_done(stored, effects);
                }
                _ => {}
            }
        }
    }

    /// A tick: removes expired passes, and returns idle shared mappings.
    pub fn on_time(&mut self, now: Millis, effects: &mut Vec<LocalObjectsEffect>) {
        self.return_idle(now, effects);
        while let Some(stored) = self.indices.pop_expired(now) {
            if let Some(entry) = self.entries.get_mut(&stored) {
                entry.passed.retain(|passed| passed.ends.is_none_or(|ends| now < ends));
            }
            self.free_if_done(stored, effects);
        }
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    fn answer_waiting(&mut self, stored: StoredId, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        for (reader, request) in std::mem::take(&mut entry.waiting) {
            add_pin(stored, entry, reader, request, effects);
        }
    }

    /// Marks a copy as kept, since it may be the last copy of the object.
    fn keep(&mut self, stored: StoredId, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        let is_copy = entry.phase == LocalObjectPhase::Sealed && entry.borrowed.is_none();
        if is_copy && !entry.is_kept {
            entry.is_kept = true;
            self.indices.on_kept(entry);
            effects.push(LocalObjectsEffect::Keep(stored));
        }
    }

    fn drop_unsealed(&mut self, stored: StoredId, why: &str, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.remove(stored) else { return };
        for (reader, request) in entry.waiting {
            effects.push(LocalObjectsEffect::Refuse { stored, reader, request, why: why.to_owned() });
        }
    }

    /// Frees an object if it has no readers and is not needed. Other objects without readers can be freed when memory is short.
    fn free_if_done(&mut self, stored: StoredId, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get(&stored) else { return };
        if !entry.is_unread() {
            return;
        }
        if self.is_primary(stored) {
            let is_held = !entry.holds.is_empty() || !entry.passed.is_empty();
            if is_held {
                return;
            }
        } else if !entry.unneeded {
            self.indices.on_idle(stored, entry);
            return;
        }
        let borrowed = self.remove(stored).and_then(|entry| entry.borrowed);
        effects.push(match borrowed {
            Some(borrowed) => LocalObjectsEffect::Return(stored, borrowed.from),
            None => LocalObjectsEffect::Free(stored),
        });
    }

    fn remove(&mut self, stored: StoredId) -> Option<Entry> {
        let entry = self.entries.remove(&stored)?;
        self.indices.on_removed(stored, &entry);
        Some(entry)
    }
}

const FREED: &str = "it has been freed: no process holds it any more";

fn add_pin(stored: StoredId, entry: &mut Entry, reader: Reader, request: u64, effects: &mut Vec<LocalObjectsEffect>) {
    *entry.pins.entry(reader).or_insert(0) += 1;
    effects.push(LocalObjectsEffect::Pin { stored, reader, request });
}

/// Decrements the count of `key`, and removes the count at zero. Returns whether `key` had a count.
fn one_less<K: Ord>(counts: &mut SortedMap<K, u32>, key: K) -> bool {
    let Some(count) = counts.get_mut(&key) else { return false };
    if *count == 1 {
        counts.remove(&key);
    } else {
        *count -= 1;
    }
    true
}

#[cfg(test)]
mod tests;
