//! The layout of a detached actor's record in the control store, and the writes that keep it current.
//!
//! The [`Root`] names the parts of the record. A *save* writes new parts, then the root, and then deletes the parts that only the
//! former root has named. So the record is complete after any number of these writes.
//!
//! Invariant: one save of an actor is under way at a time. Changes in the meantime are combined into the next one.

use std::ops::Range;

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::{
    net::frame::decode,
    protocol::{JobCode, LeaseId, LinkedActor, NewActor, ProcessId, SavedAnswers, WireArg},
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
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct PartNumbers {
    /// The encoded [`NewActor`] and the arguments of the constructor.
    creation: Range<u64>,
    checkpoint: Option<Range<u64>>,
    /// Counted from [`FIRST_ANSWER`].
    answers: Range<u64>,
    /// Counted from [`FIRST_CALL`].
    #[serde(default)]
    log: Range<u64>,
}

impl PartNumbers {
    fn contains(&self, number: u64) -> bool {
        match number.checked_sub(FIRST_ANSWER) {
            Some(answer) => self.answers.contains(&answer),
            None if number >= FIRST_CALL => self.log.contains(&(number - FIRST_CALL)),
            None => self.checkpoint.iter().chain([&self.creation]).any(|range| range.contains(&number)),
        }
    }
}

/// What waits for a save.
#[derive(Default)]
pub(super) struct Unsaved {
    /// The lease of a host that has built the actor's state. Callers learn of the host afterwards.
    pub(super) up: Option<LeaseId>,
    /// A new checkpoint or logged call: the lease of its host, and its number of calls.
    pub(super) checkpoint: Option<(LeaseId, u64)>,
    /// Whether this is the actor's first save on this node.
    pub(super) is_first: bool,
}

/// The state of an actor's record.
#[derive(Default)]
pub(super) struct Journal {
    parts: PartNumbers,
    /// The number of the next part that is no answer and no call.
    next: u64,
    /// The number of answers since the creation of the actor.
    answers: u64,
    /// The number of logged calls since then.
    calls: u64,
    /// Whether the checkpoint has changed since the last save began.
    is_state_new: bool,
    /// Parts of an interrupted save.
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
        let joined = |range: &Range<u64>| -> Option<Bytes> {
            let pieces: Option<Vec<&[u8]>> = range.clone().map(|number| Some(&parts.get(&number)?[..])).collect();
            Some(pieces?.concat().into())
        };
        let (new, args) = decode(&joined(&root.parts.creation)?).ok()?;
        let checkpoint = match &root.parts.checkpoint {
            Some(range) => Some(joined(range)?),
            None => None,
        };
        let mut answers = SavedAnswers::default();
        for number in root.parts.answers.clone() {
            answers.add(decode(parts.get(&FIRST_ANSWER.checked_add(number)?)?).ok()?);
        }
        let log = root.parts.log.clone().map(|number| parts.get(&FIRST_CALL.checked_add(number)?).cloned());
        let log = log.collect::<Option<Vec<Bytes>>>()?;
        let journal = Journal {
            calls: root.parts.log.end,
            next: parts.range(..FIRST_CALL).next_back().map_or(0, |(number, _)| number + 1),
            answers: root.parts.answers.end,
            unused: parts.keys().copied().filter(|number| !root.parts.contains(*number)).collect(),
            parts: root.parts.clone(),
            ..Journal::default()
        };
        let saved = SavedState { checkpoint, has_refs: false, log, answers, journal: Some(Box::new(journal)) };
        Some(Self { new, args, root, saved })
    }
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

    /// Divides `bytes` into new parts.
    fn add(&mut self, bytes: &Bytes, parts: &mut Vec<(u64, Option<Bytes>)>) -> Range<u64> {
        let first = self.next;
        for piece in bytes.chunks(PART_BYTES_MAX) {
            parts.push((self.next, Some(bytes.slice_ref(piece))));
            self.next += 1;
        }
        first..self.next
    }
}

fn encoded(value: &impl Serialize) -> Bytes {
    actinic_gcs::msgpack::to_vec(value).expect("invariant: the value was decoded from a message").into()
}

/// The writes of the next save, if one is due and none is under way.
pub(super) fn next_save(record: &mut Record) -> Option<Vec<RecordChange>> {
    let host = record.built_host();
    let SavedState { checkpoint, log, answers, journal, .. } = &mut record.saved;
    let journal = journal.as_mut().filter(|journal| journal.under_way.is_none())?;
    let due = journal.due.take()?;
    let mut added = Vec::new();
    let mut deleted = std::mem::take(&mut journal.unused);
    if journal.parts.creation.is_empty() {
        journal.parts.creation = journal.add(&encoded(&(&record.new, &record.args)), &mut added);
    }
    if std::mem::take(&mut journal.is_state_new) {
        let numbers = checkpoint.as_ref().map(|state| journal.add(state, &mut added));
        deleted.extend(std::mem::replace(&mut journal.parts.checkpoint, numbers).into_iter().flatten());
    }
    let kept = journal.answers - answers.iter().len() as u64..journal.answers;
    let former = std::mem::replace(&mut journal.parts.answers, kept.clone());
    let latest = kept.clone().rev().zip(answers.iter().rev()).take_while(|(number, _)| *number >= former.end);
    added.extend(latest.map(|(number, answer)| (FIRST_ANSWER + number, Some(encoded(answer)))));
    deleted.extend((former.start..former.end.min(kept.start)).map(|number| FIRST_ANSWER + number));
    let kept = journal.calls - log.len() as u64..journal.calls;
    let former = std::mem::replace(&mut journal.parts.log, kept.clone());
    let latest = kept.clone().rev().zip(log.iter().rev()).take_while(|(number, _)| *number >= former.end);
    added.extend(latest.map(|(number, call)| (FIRST_CALL + number, Some(call.clone()))));
    deleted.extend((former.start..former.end.min(kept.start)).map(|number| FIRST_CALL + number));
    // An interrupted save may have used the numbers of new answers and calls.
    deleted.retain(|number| !journal.parts.contains(*number));
    let links = record.ties.links.iter().take(LINKS_MAX).copied().collect();
    let root = Root { code: record.code.clone(), host, parts: journal.parts.clone(), links };
    journal.under_way = Some(due);
    Some(writes(added, encoded(&root), deleted))
}

/// Divides a save into writes of a bounded size. A small one is a single write.
fn writes(added: Vec<(u64, Option<Bytes>)>, root: Bytes, deleted: Vec<u64>) -> Vec<RecordChange> {
    let mut writes = Vec::new();
    let mut current = RecordChange::default();
    let mut bytes = 0;
    let mut root = Some(root);
    for part in added.into_iter().chain(deleted.into_iter().map(|number| (number, None))) {
        let size = part.1.as_ref().map_or(0, Bytes::len);
        if part.1.is_none() && root.is_some() {
            current.root = root.take();
        }
        if current.parts.len() == BATCH_LEN_MAX || bytes + size > PART_BYTES_MAX {
            writes.push(std::mem::take(&mut current));
            bytes = 0;
        }
        current.parts.push(part);
        bytes += size;
    }
    current.root = current.root.or(root);
    writes.push(current);
    writes
}
