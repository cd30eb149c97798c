//! The core of pulls: decides what a node fetches from other nodes, in which chunks, and how much at the same time.
//!
//! The life of a pull:
//!
//! 1. The pull waits until it is admitted. Admitted pulls together need at most [`PullLimits::admitted_bytes_max`] of memory, unless
//!    there is only one. So they never request more than the store can provide.
//! 2. The pull reserves memory, and asks the owner of the object for a source.
//! 3. The pull fetches the chunks. All pulls share [`PullLimits::chunks_max`] requests in turn.
//! 4. If the source is lost, the pull asks for another source and continues with the missing chunks.
//! 5. When the pull is complete, the owner is notified, and this node becomes a source itself. So a broadcast spreads as a tree.
//!
//! An owner does not answer while its process is stopped. So if other requests wait for memory, a pull without a source returns its memory
//! after [`SILENCE_MS_MAX`]. When the owner answers, the pull waits for memory again, at its old position in the queue.
//!
//! An object on another node of the same machine (a *neighbour*) needs neither memory nor a transfer: the pull requests a shared
//! mapping first. If that is refused, the neighbour is a source like any other. A request to the owner lists the neighbours. If a
//! neighbour is already fetching the object, this pull waits for the neighbour's copy, so an object is transferred to each machine once.
//!
//! Invariants:
//! - Each chunk is fetched until it has arrived once, and never twice at the same time.
//! - A pull reports a failed source before it gets another source.
//! - A shared mapping that is granted too late is returned.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{ProcessId, StoredId};
use actinic_gcs::{Millis, NodeId};

use crate::node::object_manager::local_objects::core::MappingSource;

/// Bytes per chunk, except the last one.
pub const CHUNK_BYTES: u64 = 4 << 20;
/// A pull fails after it has lost this many sources in a row without receiving a chunk.
pub const FAILURES_MAX: u32 = 32;
/// Pause before the third source in a row. It doubles for each further source.
pub const PAUSE_MS_MIN: u64 = 10;
/// Maximum pause. The sum of all pauses is long enough for a disconnected node to return or to be declared dead.
pub const PAUSE_MS_MAX: u64 = 1_000;
/// Time limit for an owner to name a source while other requests wait for memory.
pub const SILENCE_MS_MAX: u64 = 2_000;
/// Number of neighbours that a request to an owner lists.
pub const NEAR_MAX: usize = 16;

/// Limits for all pulls of a node.
#[derive(Clone, Copy, Debug)]
pub struct PullLimits {
    /// Memory of admitted pulls in bytes. A single pull may need more.
    pub admitted_bytes_max: u64,
    /// Chunks that are fetched at the same time.
    pub chunks_max: usize,
}

/// A part of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chunk {
    pub stored: StoredId,
    /// The number of the pull, because an object can be fetched again.
    pub pull: u64,
    pub offset: u64,
    pub bytes: u64,
}

/// A pull fails when it has found the store full this many times. Each attempt waits for the timeout of a put, so by default the pull
/// fails after five minutes.
pub const FULL_MAX: u32 = 30;

/// Effects for the object manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullEffect {
    /// Ask the owner of the object for a source.
    Locate {
        stored: StoredId,
        owner: ProcessId,
        /// The source that failed.
        failed: Option<NodeId>,
        /// Neighbours. Their copies can be read through a shared mapping.
        near: Vec<NodeId>,
    },
    /// Request a shared mapping from a neighbour; answered by [`PullCore::on_lent`].
    Borrow(StoredId, MappingSource),
    /// The shared mapping was granted, and the pull has ended.
    Borrowed(StoredId, MappingSource),
    /// Return a shared mapping that was granted too late.
    Return(StoredId, MappingSource),
    /// Release the reservation.
    GiveBack(StoredId),
    /// Reserve memory; answered by [`PullCore::on_room`].
    Reserve { stored: StoredId, pull: u64, bytes: u64 },
    /// Call [`PullCore::on_paused`] after this time.
    Pause { stored: StoredId, pull: u64, pause_ms: u64 },
    /// Fetch a chunk from a node; answered by [`PullCore::on_chunk`].
    Fetch(Chunk, NodeId),
    /// All chunks have arrived.
    Complete(StoredId, ProcessId),
    /// The pull has failed for this reason.
    Failed(StoredId, String),
    /// Notify the owner that this node has no copy and fetches none.
    GaveUp(StoredId, ProcessId),
}

#[derive(Debug)]
struct Pull {
    number: u64,
    owner: ProcessId,
    bytes: u64,
    source: Option<NodeId>,
    /// The time of the first tick at which the latest request to the owner was still unanswered.
    unanswered_since: Option<Millis>,
    /// The memory was returned, because the owner does not answer.
    is_silent: bool,
    admitted: bool,
    has_room: bool,
    /// How often the store was full.
    found_full: u32,
    /// Offsets of chunks that are missing and not under way.
    missing: SortedSet<u64>,
    under_way: SortedMap<u64, NodeId>,
    /// The number of sources lost since the last chunk arrived. `failed` is the last of these sources.
    failures: u32,
    failed: Option<NodeId>,
    /// The neighbour that was asked for a shared mapping.
    borrowing: Option<NodeId>,
    /// The pull uses no shared mapping, because a mapping was refused or a copy is wanted.
    must_fetch: bool,
}

/// The offsets of all chunks of an object. An empty object has one chunk.
fn chunks_of(bytes: u64) -> SortedSet<u64> {
    (0..bytes.max(1)).step_by(CHUNK_BYTES as usize).collect()
}

impl Pull {
    /// Whether the pull waits for the owner to name a source.
    fn awaits_source(&self) -> bool {
        (self.has_room || self.is_silent) && self.source.is_none()
    }

    /// Whether the pull can fetch a chunk.
    fn is_ready(&self) -> bool {
        self.has_room && self.source.is_some() && !self.missing.is_empty()
    }

    fn is_begun(&self) -> bool {
        let all_chunks = self.bytes.max(1).div_ceil(CHUNK_BYTES);
        !self.under_way.is_empty() || (self.missing.len() as u64) < all_chunks
    }

    /// Whether the pull can still switch to a shared mapping.
    fn may_borrow(&self) -> bool {
        !self.must_fetch && !self.is_begun()
    }

    fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.under_way.is_empty()
    }
}

#[derive(Debug)]
pub struct PullCore {
    limits: PullLimits,
    pulls: SortedMap<StoredId, Pull>,
    /// Connected nodes on the same machine.
    neighbours: SortedSet<NodeId>,
    /// Pulls that wait for admission, by number.
    queue: SortedMap<u64, StoredId>,
    /// Pulls with a source and a missing chunk, by number. They fetch their chunks in turn.
    ready: SortedMap<u64, StoredId>,
    /// The number of the pull that fetched the latest chunk.
    last_turn: u64,
    admitted_bytes: u64,
    chunks_under_way: usize,
    next_number: u64,
}

impl PullCore {
    #[must_use]
    pub fn new(limits: PullLimits) -> Self {
        let pulls = SortedMap::new();
        let neighbours = SortedSet::new();
        let queue = SortedMap::new();
        let ready = SortedMap::new();
        Self {
            limits,
            pulls,
            neighbours,
            queue,
            ready,
            last_turn: 0,
            admitted_bytes: 0,
            chunks_under_way: 0,
            next_number: 1,
        }
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A node on the same machine connected.
    pub fn on_neighbour(&mut self, node: NodeId) {
        self.neighbours.insert(node);
    }

    /// The memory of a neighbour cannot be mapped, so its objects are fetched.
    pub fn on_stranger(&mut self, node: NodeId) {
        self.neighbours.remove(&node);
    }

    /// A process of this node needs an object.
    pub fn on_wanted(&mut self, stored: StoredId, owner: ProcessId, bytes: u64, effects: &mut Vec<PullEffect>) {
        let must_fetch = false;
        self.begin(stored, (owner, bytes), must_fetch, effects);
    }

    /// As [`PullCore::on_wanted`], but without a shared mapping.
    pub fn on_copy_wanted(&mut self, stored: StoredId, owner: ProcessId, bytes: u64, effects: &mut Vec<PullEffect>) {
        let must_fetch = true;
        self.begin(stored, (owner, bytes), must_fetch, effects);
    }

    fn begin(
        &mut self,
        stored: StoredId,
        (owner, bytes): (ProcessId, u64),
        must_fetch: bool,
        effects: &mut Vec<PullEffect>,
    ) {
        if self.pulls.contains_key(&stored) {
            return;
        }
        let number = self.next_number;
        self.next_number += 1;
        let pull = Pull {
            number,
            owner,
            bytes,
            source: None,
            unanswered_since: None,
            is_silent: false,
            admitted: false,
            has_room: false,
            found_full: 0,
            missing: chunks_of(bytes),
            under_way: SortedMap::new(),
            failures: 0,
            failed: None,
            borrowing: None,
            must_fetch,
        };
        self.pulls.insert(stored, pull);
        if !must_fetch && self.neighbours.contains(&stored.node) {
            self.borrow(stored, stored.node, effects);
            return;
        }
        self.queue.insert(number, stored);
        self.admit(effects);
    }

    /// Whether a pull waits for this neighbour's answer.
    #[must_use]
    pub fn awaits_mapping(&self, stored: StoredId, from: MappingSource) -> bool {
        let Some(pull) = self.pulls.get(&stored) else { return false };
        pull.number == from.number && pull.borrowing == Some(from.node)
    }

    /// A neighbour granted or refused a shared mapping.
    pub fn on_lent(&mut self, stored: StoredId, from: MappingSource, lends: bool, effects: &mut Vec<PullEffect>) {
        if !self.awaits_mapping(stored, from) {
            if lends {
                effects.push(PullEffect::Return(stored, from));
            }
            return;
        }
        if lends {
            self.pulls.remove(&stored);
            effects.push(PullEffect::Borrowed(stored, from));
            return;
        }
        self.fetch_after_all(stored, effects);
    }

    /// No process needs the object any more.
    pub fn on_unwanted(&mut self, stored: StoredId, effects: &mut Vec<PullEffect>) {
        let may_have_asked_owner = self.pulls.get(&stored).is_some_and(|pull| pull.borrowing.is_none());
        let owner = self.remove(stored);
        if may_have_asked_owner && let Some(owner) = owner {
            effects.push(PullEffect::GaveUp(stored, owner));
        }
        self.admit(effects);
        self.pump(effects);
    }

    /// The owner answered with a source, or with the reason why there is none.
    pub fn on_source(&mut self, stored: StoredId, from: Result<NodeId, String>, effects: &mut Vec<PullEffect>) {
        let Some(pull) = self.pulls.get_mut(&stored) else { return };
        // A late answer belongs to an earlier pull or to a repeated question.
        if !pull.awaits_source() {
            return;
        }
        let was_silent = std::mem::take(&mut pull.is_silent);
        match from {
            Ok(node) if self.neighbours.contains(&node) && pull.may_borrow() => {
                if !was_silent {
                    pull.admitted = false;
                    pull.has_room = false;
                    self.admitted_bytes -= pull.bytes;
                    effects.push(PullEffect::GiveBack(stored));
                }
                // The owner may have counted this pull as a transfer, because the request to the owner listed fewer neighbours.
                effects.push(PullEffect::GaveUp(stored, pull.owner));
                self.borrow(stored, node, effects);
                self.admit(effects);
            }
            Ok(node) => {
                pull.source = Some(node);
                pull.unanswered_since = None;
                if was_silent {
                    self.queue.insert(pull.number, stored);
                    self.admit(effects);
                    return;
                }
                self.update_ready(stored);
                self.pump(effects);
            }
            Err(why) => self.fail(stored, why, effects),
        }
    }

    /// The bytes for which a pull waits; `None` if the pull does not wait for this reservation.
    #[must_use]
    pub fn awaits_room(&self, stored: StoredId, pull: u64) -> Option<u64> {
        let current = self.pulls.get(&stored)?;
        let waits = current.number == pull && current.admitted && !current.has_room;
        waits.then_some(current.bytes)
    }

    /// Counts that a pull has found the store full of objects in use. Returns whether the pull tries again. The pull does not wait forever,
    /// because the tasks that use these objects may wait for this pull.
    #[must_use]
    pub fn waits_on(&mut self, stored: StoredId, number: u64) -> bool {
        if self.awaits_room(stored, number).is_none() {
            return false;
        }
        let Some(pull) = self.pulls.get_mut(&stored) else { return false };
        pull.found_full += 1;
        pull.found_full < FULL_MAX
    }

    /// A reservation succeeded or failed.
    pub fn on_room(&mut self, stored: StoredId, number: u64, found: Result<(), String>, effects: &mut Vec<PullEffect>) {
        if self.awaits_room(stored, number).is_none() {
            return;
        }
        let Some(pull) = self.pulls.get_mut(&stored) else { return };
        match found {
            Ok(()) => {
                pull.has_room = true;
                self.locate(stored, effects);
                self.update_ready(stored);
                self.pump(effects);
            }
            Err(why) => self.fail(stored, why, effects),
        }
    }

    /// A chunk arrived or failed.
    pub fn on_chunk(&mut self, chunk: Chunk, from: NodeId, came: bool, effects: &mut Vec<PullEffect>) {
        self.chunks_under_way = self.chunks_under_way.saturating_sub(1);
        if let Some(pull) = self.pulls.get_mut(&chunk.stored)
            && pull.number == chunk.pull
        {
            let was_under_way = pull.under_way.remove(&chunk.offset).is_some();
            if was_under_way && came {
                pull.failures = 0;
            } else if was_under_way {
                pull.missing.insert(chunk.offset);
                self.update_ready(chunk.stored);
                self.on_source_lost(chunk.stored, from, effects);
            }
        }
        if self.pulls.get(&chunk.stored).is_some_and(Pull::is_complete) {
            let Some(owner) = self.remove(chunk.stored) else { return };
            effects.push(PullEffect::Complete(chunk.stored, owner));
            self.admit(effects);
        }
        self.pump(effects);
    }

    /// A node disconnected. Pulls from that node continue with other sources. Each pending chunk request to it still gets an answer.
    pub fn on_node_died(&mut self, node: NodeId, effects: &mut Vec<PullEffect>) {
        let fetching: Vec<StoredId> =
            self.pulls.iter().filter(|(_, pull)| pull.source == Some(node)).map(|(stored, _)| *stored).collect();
        for stored in fetching {
            self.on_source_lost(stored, node, effects);
        }
        self.neighbours.remove(&node);
        let borrowing: Vec<StoredId> =
            self.pulls.iter().filter(|(_, pull)| pull.borrowing == Some(node)).map(|(stored, _)| *stored).collect();
        for stored in borrowing {
            self.fetch_after_all(stored, effects);
        }
        self.pump(effects);
    }

    /// A pause after a lost source has ended.
    pub fn on_paused(&mut self, stored: StoredId, pull: u64, effects: &mut Vec<PullEffect>) {
        if self.pulls.get(&stored).is_some_and(|current| current.number == pull) {
            self.locate(stored, effects);
        }
    }

    /// A tick. If queued pulls or other requests (`others_wait`) wait for memory, each pull with a silent owner releases its memory, and
    /// the result lists the objects of these pulls. Otherwise the result is empty.
    #[must_use]
    pub fn on_time(&mut self, now: Millis, others_wait: bool, effects: &mut Vec<PullEffect>) -> Vec<StoredId> {
        if self.queue.is_empty() && !others_wait {
            return Vec::new();
        }
        let mut silent = Vec::new();
        for (stored, pull) in &mut self.pulls {
            let waits_for_owner = pull.has_room && pull.source.is_none() && pull.under_way.is_empty();
            if waits_for_owner {
                let since = *pull.unanswered_since.get_or_insert(now);
                if now.0 >= since.0 + SILENCE_MS_MAX {
                    pull.is_silent = true;
                    pull.admitted = false;
                    pull.has_room = false;
                    pull.missing = chunks_of(pull.bytes);
                    self.admitted_bytes -= pull.bytes;
                    effects.push(PullEffect::GiveBack(*stored));
                }
            }
            if pull.is_silent {
                silent.push(*stored);
            }
        }
        self.admit(effects);
        silent
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    fn borrow(&mut self, stored: StoredId, from: NodeId, effects: &mut Vec<PullEffect>) {
        let Some(pull) = self.pulls.get_mut(&stored) else { return };
        pull.borrowing = Some(from);
        effects.push(PullEffect::Borrow(stored, MappingSource { node: from, number: pull.number }));
    }

    /// The shared mapping was refused: fetches the object.
    fn fetch_after_all(&mut self, stored: StoredId, effects: &mut Vec<PullEffect>) {
        let Some(pull) = self.pulls.get_mut(&stored) else { return };
        pull.borrowing = None;
        pull.must_fetch = true;
        self.queue.insert(pull.number, stored);
        self.admit(effects);
    }

    /// Asks the owner for a source, unless the pull has one.
    fn locate(&mut self, stored: StoredId, effects: &mut Vec<PullEffect>) {
        let Some(pull) = self.pulls.get_mut(&stored) else { return };
        if !pull.awaits_source() {
            return;
        }
        pull.unanswered_since = None;
        let owner = pull.owner;
        let failed = pull.failed;
        let near = near(&self.neighbours, pull);
        effects.push(PullEffect::Locate { stored, owner, failed, near });
    }

    /// Asks for another source, once for each lost source. The first loss is handled at once, and each later loss after a pause.
    fn on_source_lost(&mut self, stored: StoredId, source: NodeId, effects: &mut Vec<PullEffect>) {
        let Some(pull) = self.pulls.get_mut(&stored) else { return };
        if pull.source != Some(source) {
            return;
        }
        pull.source = None;
        pull.failed = Some(source);
        self.ready.remove(&pull.number);
        pull.failures += 1;
        if pull.failures > FAILURES_MAX {
            let why = format!("it could not be fetched in {FAILURES_MAX} attempts; check the network");
            self.fail(stored, why, effects);
            return;
        }
        let number = pull.number;
        match pull.failures {
            1 => self.locate(stored, effects),
            failures => {
                let doublings = (failures - 2).min(16);
                let pause_ms = PAUSE_MS_MAX.min(PAUSE_MS_MIN << doublings);
                effects.push(PullEffect::Pause { stored, pull: number, pause_ms });
            }
        }
    }

    fn fail(&mut self, stored: StoredId, why: String, effects: &mut Vec<PullEffect>) {
        if let Some(owner) = self.remove(stored) {
            effects.push(PullEffect::Failed(stored, why));
            effects.push(PullEffect::GaveUp(stored, owner));
        }
        self.admit(effects);
        self.pump(effects);
    }

    /// Removes a pull and returns the owner of its object.
    fn remove(&mut self, stored: StoredId) -> Option<ProcessId> {
        let pull = self.pulls.remove(&stored)?;
        // Chunks under way remain counted until their answers arrive.
        if pull.admitted {
            self.admitted_bytes -= pull.bytes;
        }
        self.queue.remove(&pull.number);
        self.ready.remove(&pull.number);
        Some(pull.owner)
    }

    /// Admits waiting pulls in their order, as far as the limit allows.
    fn admit(&mut self, effects: &mut Vec<PullEffect>) {
        while let Some((&number, &stored)) = self.queue.first_key_value() {
            let Some(pull) = self.pulls.get_mut(&stored) else { return };
            let total_bytes = self.admitted_bytes.saturating_add(pull.bytes);
            if self.admitted_bytes > 0 && total_bytes > self.limits.admitted_bytes_max {
                return;
            }
            pull.admitted = true;
            self.admitted_bytes = total_bytes;
            self.queue.remove(&number);
            effects.push(PullEffect::Reserve { stored, pull: pull.number, bytes: pull.bytes });
        }
    }

    /// Lists a pull in `ready` if it can fetch a chunk. Call this when a pull gets memory, a new source or a further missing chunk.
    fn update_ready(&mut self, stored: StoredId) {
        if let Some(pull) = self.pulls.get(&stored)
            && pull.is_ready()
        {
            self.ready.insert(pull.number, stored);
        }
    }

    /// Fetches the next chunks, from all pulls in turn.
    fn pump(&mut self, effects: &mut Vec<PullEffect>) {
        while self.chunks_under_way < self.limits.chunks_max {
            let after_last_turn = self.ready.range(self.last_turn + 1..).next();
            let next = after_last_turn.or_else(|| self.ready.first_key_value());
            let Some((&number, &stored)) = next else { return };
            let Some(pull) = self.pulls.get_mut(&stored) else { return };
            let Some(source) = pull.source else { return };
            let Some(offset) = pull.missing.pop_first() else { return };
            if pull.missing.is_empty() {
                self.ready.remove(&number);
            }
            pull.under_way.insert(offset, source);
            self.last_turn = number;
            self.chunks_under_way += 1;
            let bytes = CHUNK_BYTES.min(pull.bytes - offset);
            effects.push(PullEffect::Fetch(Chunk { stored, pull: number, offset, bytes }, source));
        }
    }

    // --- getters ---------------------------------------------------------------------------------------------------

    /// How many bytes of this node's memory a local reader needs to have all of `inputs` at once. Inputs that can be read in place in a
    /// neighbour's memory need no bytes. `capacity_of` gives the store capacity of a node.
    ///
    /// # Errors
    /// Why the inputs can never be in memory together.
    pub fn room_for(
        &self,
        here: NodeId,
        inputs: &[(StoredId, u64)],
        capacity_of: impl Fn(NodeId) -> u64,
    ) -> Result<u64, String> {
        let total = inputs.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        let mut bytes_by_neighbour: SortedMap<NodeId, u64> = SortedMap::new();
        for (stored, bytes) in inputs.iter().filter(|(stored, _)| self.neighbours.contains(&stored.node)) {
            let of_node = bytes_by_neighbour.entry(stored.node).or_insert(0);
            *of_node = of_node.saturating_add(*bytes);
        }
        let readable_bytes = bytes_by_neighbour.into_iter().map(|(node, bytes)| bytes.min(capacity_of(node)));
        let in_place = readable_bytes.fold(0, u64::saturating_add);
        let capacity = capacity_of(here);
        let needed = total - in_place;
        if needed <= capacity {
            return Ok(needed);
        }
        Err(format!(
            "its large arguments have {total} bytes in all, and must be in memory at once: {in_place} can be read in other \
             nodes' memory on this machine, and this node's object store has {capacity}; give the task less at a time, or \
             its node more object_store_memory"
        ))
    }

    /// Number of pulls, including waiting ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pulls.len()
    }

    /// Whether there are no pulls.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pulls.is_empty()
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        let admitted: Vec<u64> = self.pulls.values().filter(|pull| pull.admitted).map(|pull| pull.bytes).collect();
        assert_eq!(admitted.iter().sum::<u64>(), self.admitted_bytes, "`admitted_bytes` counts the admitted pulls");
        let is_bounded = self.admitted_bytes <= self.limits.admitted_bytes_max || admitted.len() == 1;
        assert!(is_bounded, "admitted pulls are bounded");
        assert!(self.chunks_under_way <= self.limits.chunks_max, "chunks under way are bounded");
        let waiting = self.by_number(|pull| !pull.admitted && !pull.is_silent && pull.borrowing.is_none());
        assert_eq!(self.queue, waiting, "`queue` lists waiting pulls");
        assert_eq!(self.ready, self.by_number(Pull::is_ready), "`ready` lists the pulls that can fetch a chunk");
        for pull in self.pulls.values() {
            assert!(pull.under_way.keys().all(|chunk| !pull.missing.contains(chunk)), "no chunk is fetched twice");
            assert!(
                pull.admitted || (!pull.has_room && pull.under_way.is_empty()),
                "a waiting pull has neither memory nor chunks"
            );
            assert!(!pull.is_complete(), "a complete pull is removed");
            assert!(
                pull.borrowing.is_none() || (!pull.admitted && !pull.is_begun()),
                "a pull that waits for a shared mapping has no memory"
            );
        }
    }

    /// The objects of the pulls that pass `test`, by the number of the pull.
    fn by_number(&self, test: fn(&Pull) -> bool) -> SortedMap<u64, StoredId> {
        self.pulls.iter().filter(|(_, pull)| test(pull)).map(|(stored, pull)| (pull.number, *stored)).collect()
    }
}

/// The neighbours that a request to the owner lists. The list is empty if the pull cannot use a shared mapping.
fn near(neighbours: &SortedSet<NodeId>, pull: &Pull) -> Vec<NodeId> {
    if !pull.may_borrow() {
        return Vec::new();
    }
    neighbours.iter().take(NEAR_MAX).copied().collect()
}

#[cfg(test)]
mod tests;
