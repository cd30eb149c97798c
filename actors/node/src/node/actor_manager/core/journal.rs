//! The layout of a detached actor's record in the control store, and the writes that keep it current.
//!
//! The [`Root`] names the parts of the record. A *save* writes new parts, then the root, and then deletes the parts that only the
//! former root has named. So the record is complete after any number of these writes.
//!
//! Invariant: an actor has at most one save under way. Changes in the meantime are combined into the next save.

use std::ops::Range;

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::{
    gcs::client::DETACHED_FORMAT,
    net::frame::{decode, PROTOCOL_VERSION},
    protocol::{ForgottenCalls, JobCode, LeaseId, LinkedActor, NewActor, ProcessId, SavedAnswers, WireArg},
};
use actinic_gcs::tables::{limits::BATCH_LEN_MAX, RecordChange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{saved::SavedState, Record};

/// Size limit of a part, and of the parts in one write.
const PART_BYTES_MAX: usize = 512 << 10;
/// The number of links that a takeover keeps.
const LINKS_MAX: usize = 4_096;
/// The part number of an actor's first logged call. Each call is one part.
const FIRST_CALL: u64 = 1 << 62;
/// The part number of an actor's first answer. Each answer is one part.
const FIRST_ANSWER: u64 = 1 << 63;

/// The root of a record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Root {
    pub code: JobCode,
    /// The worker that has built the actor's state, and its lease.
    pub host: Option<(ProcessId, LeaseId)>,
    parts: PartNumbers,
    /// The first [`LINKS_MAX`] linked actors.
    #[serde(default)]
    pub(super) links: Vec<LinkedActor>,
    /// The version of the protocol that the executable speaks.
    #[serde(default = "protocol_of_format_1")]
    pub(super) protocol: u16,
    #[serde(default)]
    forgotten: ForgottenCalls,
}

/// All releases that have written format 1 speak this version.
fn protocol_of_format_1() -> u16 {
    35
}

impl Root {
    /// Decodes a root of any format. `None` if it is damaged.
    #[must_use]
    pub fn decode(stored: &[u8]) -> Option<Self> {
        decode(stored.strip_prefix(&[DETACHED_FORMAT.0]).unwrap_or(stored)).ok()
    }

    fn encode(&self) -> Bytes {
        [&[DETACHED_FORMAT.0], &encoded(self)[..]].concat().into()
    }

    /// Whether the actor needs a new build.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.protocol != PROTOCOL_VERSION
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct PartNumbers {
    /// The encoded [`NewActor`] and the arguments of the constructor.
    creation: Range<u64>,
    checkpoint: Option<Range<u64>>,
    /// The saved answers, as offsets from [`FIRST_ANSWER`].
    answers: Range<u64>,
    /// The logged calls, as offsets from [`FIRST_CALL`].
    #[serde(default)]
    log: Range<u64>,
}

impl PartNumbers {
    fn contains(&self, number: u64) -> bool {
        if number >= FIRST_ANSWER {
            return self.answers.contains(&(number - FIRST_ANSWER));
        }
        if number >= FIRST_CALL {
            return self.log.contains(&(number - FIRST_CALL));
        }
        let is_of_checkpoint = self.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.contains(&number));
        is_of_checkpoint || self.creation.contains(&number)
    }
}

/// What waits for a save.
#[derive(Default)]
pub(super) struct Unsaved {
    /// The lease of a host that has built the actor's state. Callers learn of the host after the save.
    pub(super) up: Option<LeaseId>,
    /// A new checkpoint or logged call: the lease of its host, and its number of calls.
    pub(super) checkpoint: Option<(LeaseId, u64)>,
    /// Whether the other nodes must learn of the actor, or of its new executable.
    pub(super) is_news: bool,
}

/// The state of an actor's record.
#[derive(Default)]
pub(super) struct Journal {
    parts: PartNumbers,
    /// The number of the next part that holds neither an answer nor a call.
    next_number: u64,
    /// The number of answers since the creation of the actor.
    answers: u64,
    /// The number of logged calls since the creation of the actor.
    calls: u64,
    /// Whether the checkpoint has changed since the last save began.
    is_state_new: bool,
    /// The parts that an interrupted save has left. The next save deletes them.
    unused: Vec<u64>,
    due: Option<Unsaved>,
    under_way: Option<Unsaved>,
}

/// A record that was read from the control store.
pub struct LoadedActor {
    pub(super) new: NewActor,
    pub(super) args: Vec<WireArg>,
    pub(super) root: Root,
    pub(super) saved: SavedState,
}

impl std::fmt::Debug for LoadedActor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoadedActor").field("id", &self.new.spec.id).finish_non_exhaustive()
    }
}

impl LoadedActor {
    /// Decodes a record. `None` if it is damaged.
    #[must_use]
    pub fn new(root: Root, parts: &SortedMap<u64, Bytes>) -> Option<Self> {
        let creation = joined(parts, &root.parts.creation)?;
        let (new, args) = decode(&creation).ok()?;
        let mut checkpoint = None;
        if let Some(numbers) = &root.parts.checkpoint {
            let state = joined(parts, numbers)?;
            checkpoint = Some(state);
        }
        let mut answers = SavedAnswers::default();
        answers.forgotten = root.forgotten.clone();
        for offset in root.parts.answers.clone() {
            let number = FIRST_ANSWER.checked_add(offset)?;
            let part = parts.get(&number)?;
            let answer = decode(part).ok()?;
            answers.add(answer);
        }
        let mut log = Vec::new();
        for offset in root.parts.log.clone() {
            let number = FIRST_CALL.checked_add(offset)?;
            let call = parts.get(&number)?;
            log.push(call.clone());
        }
        let last_before_calls = parts.range(..FIRST_CALL).next_back();
        let journal = Journal {
            calls: root.parts.log.end,
            next_number: last_before_calls.map_or(0, |(number, _)| number + 1),
            answers: root.parts.answers.end,
            unused: parts.keys().copied().filter(|number| !root.parts.contains(*number)).collect(),
            parts: root.parts.clone(),
            ..Journal::default()
        };
        let saved = SavedState { checkpoint, has_refs: false, log, answers, journal: Some(Box::new(journal)) };
        Some(Self { new, args, root, saved })
    }
}

/// Concatenates the parts with these numbers. `None` if one is missing.
fn joined(parts: &SortedMap<u64, Bytes>, numbers: &Range<u64>) -> Option<Bytes> {
    let mut pieces: Vec<&[u8]> = Vec::new();
    for number in numbers.clone() {
        let piece = parts.get(&number)?;
        pieces.push(piece);
    }
    Some(pieces.concat().into())
}

impl Journal {
    /// Requests another save.
    pub(super) fn change(&mut self) -> &mut Unsaved {
        self.due.get_or_insert_default()
    }

    pub(super) fn on_answers(&mut self, count: usize) {
        self.answers += count as u64;
    }

    pub(super) fn on_state(&mut self) {
        self.is_state_new = true;
    }

    pub(super) fn on_call(&mut self) {
        self.calls += 1;
    }

    /// Whether the control store has all changes.
    pub(super) fn is_idle(&self) -> bool {
        self.due.is_none() && self.under_way.is_none()
    }

    /// The save under way has ended. Returns what has waited for it.
    pub(super) fn on_saved(&mut self) -> Option<Unsaved> {
        self.under_way.take()
    }

    /// Divides `bytes` into new parts, and appends them to `parts`. Returns their numbers.
    fn add(&mut self, bytes: &Bytes, parts: &mut Vec<(u64, Option<Bytes>)>) -> Range<u64> {
        let first = self.next_number;
        for piece in bytes.chunks(PART_BYTES_MAX) {
            parts.push((self.next_number, Some(bytes.slice_ref(piece))));
            self.next_number += 1;
        }
        first..self.next_number
    }
}

fn encoded(value: &impl Serialize) -> Bytes {
    actinic_gcs::msgpack::to_vec(value).expect("invariant: the value was decoded from a message").into()
}

/// Begins the next save, if one is due and none is under way. Returns its writes.
pub(super) fn next_save(record: &mut Record) -> Option<Vec<RecordChange>> {
    let host = record.built_host();
    let SavedState { checkpoint, log, answers, journal, .. } = &mut record.saved;
    let journal = journal.as_mut()?;
    if journal.under_way.is_some() {
        return None;
    }
    let due = journal.due.take()?;
    let mut added = Vec::new();
    let mut deleted = std::mem::take(&mut journal.unused);
    if journal.parts.creation.is_empty() {
        let creation = encoded(&(&record.new, &record.args));
        journal.parts.creation = journal.add(&creation, &mut added);
    }
    if journal.is_state_new {
        journal.is_state_new = false;
        if let Some(former) = journal.parts.checkpoint.take() {
            deleted.extend(former);
        }
        if let Some(state) = checkpoint {
            let numbers = journal.add(state, &mut added);
            journal.parts.checkpoint = Some(numbers);
        }
    }

    // The new numbers belong to the latest answers and calls, so each loop runs from the end.
    let kept_answers = latest(journal.answers, answers.iter().len());
    let former_answers = std::mem::replace(&mut journal.parts.answers, kept_answers.clone());
    let new_answers = new_numbers(&former_answers, &kept_answers);
    for (offset, answer) in new_answers.rev().zip(answers.iter().rev()) {
        added.push((FIRST_ANSWER + offset, Some(encoded(answer))));
    }
    deleted.extend(dropped_numbers(&former_answers, &kept_answers).map(|offset| FIRST_ANSWER + offset));

    let kept_calls = latest(journal.calls, log.len());
    let former_calls = std::mem::replace(&mut journal.parts.log, kept_calls.clone());
    let new_calls = new_numbers(&former_calls, &kept_calls);
    for (offset, call) in new_calls.rev().zip(log.iter().rev()) {
        added.push((FIRST_CALL + offset, Some(call.clone())));
    }
    deleted.extend(dropped_numbers(&former_calls, &kept_calls).map(|offset| FIRST_CALL + offset));

    // Parts in use are not deleted. An interrupted save may have left parts with the same numbers as the new answers and calls.
    deleted.retain(|number| !journal.parts.contains(*number));
    let links = record.ties.links.iter().take(LINKS_MAX).copied().collect();
    let (code, protocol) = match &record.outdated {
        Some(outdated) => (outdated.code.clone(), outdated.protocol),
        None => (record.code.clone(), PROTOCOL_VERSION),
    };
    let root = Root { code, host, parts: journal.parts.clone(), links, protocol, forgotten: answers.forgotten.clone() };
    journal.under_way = Some(due);
    Some(writes(added, root.encode(), deleted))
}

/// The last `count` numbers below `end`.
fn latest(end: u64, count: usize) -> Range<u64> {
    let start = end - count as u64;
    start..end
}

/// The numbers of `kept` that follow those of `former`.
fn new_numbers(former: &Range<u64>, kept: &Range<u64>) -> Range<u64> {
    kept.start.max(former.end)..kept.end
}

/// The numbers of `former` that precede those of `kept`.
fn dropped_numbers(former: &Range<u64>, kept: &Range<u64>) -> Range<u64> {
    former.start..former.end.min(kept.start)
}

/// Divides a save into writes of a bounded size. A small save is a single write.
///
/// The root goes into the write with the last new part, so it precedes or accompanies the deletions.
fn writes(added: Vec<(u64, Option<Bytes>)>, root: Bytes, deleted: Vec<u64>) -> Vec<RecordChange> {
    let mut writes = Vec::new();
    let mut current = RecordChange::default();
    let mut bytes = 0;
    let mut pending_root = Some(root);
    let deletions = deleted.into_iter().map(|number| (number, None));
    for (number, content) in added.into_iter().chain(deletions) {
        let size = content.as_ref().map_or(0, Bytes::len);
        let is_first_deletion = content.is_none() && pending_root.is_some();
        if is_first_deletion {
            current.root = pending_root.take();
        }
        if current.parts.len() == BATCH_LEN_MAX || bytes + size > PART_BYTES_MAX {
            writes.push(current);
            current = RecordChange::default();
            bytes = 0;
        }
        current.parts.push((number, content));
        bytes += size;
    }
    if pending_root.is_some() {
        current.root = pending_root;
    }
    writes.push(current);
    writes
}
