//! `Journal`: the group commit of one host. One component writes the changes of all partitions, as many at once as have accumulated.
//!
//! Invariants:
//! - Entries are written in the order of their tickets.
//! - After an entry of a tenure has failed, no later entry of that tenure is written.
//! - A commit that a table refuses is divided, until the [refusal](super::refusal) concerns one entity.
//! - The writing component runs no user code, except for the code of a [`Storage`].

use std::{
    collections::VecDeque,
    sync::{
        atomic::{AtomicU64, AtomicUsize, Ordering},
        Arc,
    },
};

use actinic_actors::{
    entities::{
        component::{Bell, Component, Next},
        core::patience::Patience,
    },
    panics,
    runtime::engine::Engine,
    sorted::SortedMap,
};
use parking_lot::{Condvar, Mutex};

use super::{
    refusal::{Link, WriteChain},
    tenure::Tenure,
    Host,
};
use crate::{
    entity::{
        pace,
        record::rows::{self, Change},
        warning::warn,
    },
    storage::{
        tables::{row_of, Refusal, RefusalCause},
        Batch, Storage, StorageError,
    },
};

/// The size of unwritten changes at which new calls wait.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// The size after which a commit takes no further entry.
const COMMIT_BYTES_MAX: usize = 1 << 20;

/// Runs on a worker thread once a ticket is decided. It may run user code.
pub(super) type Then = Box<dyn FnOnce(&Arc<Engine>) + Send>;

struct Entry {
    ticket: u64,
    tenure: Arc<Tenure>,
    changes: Vec<Change>,
    bytes: usize,
    /// The end of the tenure's outbox after these changes.
    outbox_end: u64,
    /// The place of the entry in its chain of writes, if the entity has a table.
    link: Option<Link>,
}

/// An entry that changes a row of a table, and so may have caused a refusal.
struct Suspect {
    ticket: u64,
    tenure: Arc<Tenure>,
    link: Link,
    table: String,
    key: String,
}

impl Entry {
    fn row(&self) -> Option<(&str, &str)> {
        if self.link.is_some() {
            self.changes.iter().find_map(row_of)
        } else {
            None
        }
    }

    fn as_suspect(&self) -> Option<Suspect> {
        let (table, key) = self.row()?;
        let link = self.link.clone()?;
        Some(Suspect {
            ticket: self.ticket,
            tenure: self.tenure.clone(),
            link,
            table: table.to_owned(),
            key: key.to_owned(),
        })
    }
}

#[derive(Default)]
struct Queue {
    entries: VecDeque<Entry>,
    last_ticket: u64,
    waiting: Vec<(u64, Then)>,
    is_closed: bool,
}

#[derive(Default)]
pub(crate) struct Journal {
    queue: Mutex<Queue>,
    /// Wakes the `Writer`.
    pub(crate) bell: Arc<Bell>,
    has_progress: Condvar,
    /// All tickets up to this one are written or have failed.
    decided: AtomicU64,
    backlog_bytes: AtomicUsize,
}

/// The changes of one tenure within a commit.
struct Part {
    tenure: Arc<Tenure>,
    changes: Vec<Change>,
    ticket: u64,
    outbox_end: u64,
}

/// The parts of a commit, by the partition and the epoch of their tenure.
type Parts = SortedMap<(u16, u64), Part>;

struct Commit {
    parts: Vec<Part>,
    batches: Vec<Batch>,
    /// The entries of this commit. They keep their changes only if a table can refuse the commit.
    entries: Vec<Entry>,
    /// The ticket of the last entry.
    ticket: u64,
    bytes: usize,
    patience: Patience,
    /// The outcome of the write, once it is known. The flags tell which batches are stored.
    written: Option<Result<Result<Vec<bool>, Refusal>, StorageError>>,
}

/// The component of a journal. It writes a commit in one step, and acts on the outcome in the next.
pub(super) struct Writer {
    host: Arc<Host>,
    storage: Arc<dyn Storage>,
    commit: Option<Commit>,
    /// A refused commit is divided into pieces. This stack has the last ticket of each remaining piece, with the next piece on top.
    piece_ends: Vec<u64>,
}

impl Writer {
    pub(crate) fn new(host: Arc<Host>, storage: Arc<dyn Storage>) -> Self {
        Self { host, storage, commit: None, piece_ends: Vec::new() }
    }

    fn write(&mut self, mut commit: Commit) -> Next {
        let is_repeated = commit.patience.has_failed();
        let request = || {
            if commit.batches.is_empty() {
                return Ok(Ok(Vec::new()));
            }
            let written = self.storage.commit_with_tables(&commit.batches)?;
            match written {
                // A refusal of a repeated commit is an error: the earlier attempt may have taken effect, so nothing can be undone.
                Err(refusal) if is_repeated => Err(StorageError::new("of this runtime", refusal.message)),
                written => Ok(written),
            }
        };
        if !commit.batches.is_empty() {
            self.host.slowness.writes_since.lock().get_or_insert_with(pace::instant);
        }
        let attempted = self.host.attempt(&mut commit.patience, request);
        let has_progressed = matches!(attempted, Ok(Ok(_))) && !commit.batches.is_empty();
        if has_progressed {
            *self.host.slowness.writes_since.lock() = None;
        }
        let next = match attempted {
            Ok(written) => {
                commit.written = Some(written);
                Next::Now
            }
            Err(pause) => Next::Sleep(pause),
        };
        self.commit = Some(commit);
        next
    }

    /// Queues the entries of a refused commit again. If the refused entries are known, they are left out. Otherwise the commit is halved.
    fn on_refused(&mut self, commit: Commit, refusal: &Refusal) {
        let host = &self.host;
        let suspects: Vec<Suspect> = commit.entries.iter().filter_map(Entry::as_suspect).collect();
        host.journal.put_back(commit.entries);
        self.piece_ends.push(commit.ticket);
        let is_of_one_table = suspects.windows(2).all(|pair| pair[0].table == pair[1].table);
        let are_all_refused = refusal.cause == RefusalCause::LockedTable && is_of_one_table;
        if suspects.len() > 1 && !are_all_refused {
            let first_of_second_half = &suspects[suspects.len() / 2];
            self.piece_ends.push(first_of_second_half.ticket - 1);
            return;
        }
        for Suspect { ticket, tenure, link, table, key } in suspects {
            if link.needs_row {
                tenure.undo(host, &link.chain, ticket, refusal);
            } else {
                host.journal.drop_row(ticket);
                warn(|| format!("`{table}` has refused the row {key:?}: {}", refusal.message));
            }
        }
    }

    fn next_commit(&mut self) -> Option<Commit> {
        let journal = &self.host.journal;
        while let Some(piece_end) = self.piece_ends.last()
            && journal.is_decided(*piece_end)
        {
            self.piece_ends.pop();
        }
        let ticket_max = self.piece_ends.last().copied().unwrap_or(u64::MAX);
        journal.next_commit(ticket_max)
    }

    fn on_written(&self, engine: &Arc<Engine>, commit: &Commit, written: &Result<Vec<bool>, StorageError>) {
        let host = &self.host;
        for (at, part) in commit.parts.iter().enumerate() {
            match written {
                Ok(are_stored) if are_stored.get(at) == Some(&true) => part.tenure.on_stored(part.ticket),
                Ok(_) => {
                    // End all revoked tenures, since no message may leave any partition of a store that has lost writes.
                    host.lose_revoked();
                    host.lose(&part.tenure, "another process has claimed its partition in the storage");
                }
                Err(error) => host.lose(&part.tenure, &error.to_string()),
            }
        }
        host.journal.backlog_bytes.fetch_sub(commit.bytes, Ordering::Relaxed);
        // The messages leave before the answers. So they precede any call that a caller makes after it has received its answer.
        for part in &commit.parts {
            part.tenure.send_stored(host, part.outbox_end);
        }
        host.journal.decide(engine, commit.ticket);
        host.flush(engine);
    }
}

impl Component for Writer {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        // Read this before taking a commit. No entry is added after the close, so an empty queue then means the end.
        let is_closed = self.host.journal.queue.lock().is_closed;
        let mut commit = match self.commit.take().or_else(|| self.next_commit()) {
            Some(commit) => commit,
            None if is_closed => return Next::End,
            None => return Next::RING,
        };
        let Some(written) = commit.written.take() else { return self.write(commit) };
        match written {
            Ok(Ok(are_stored)) => self.on_written(engine, &commit, &Ok(are_stored)),
            Ok(Err(refusal)) => self.on_refused(commit, &refusal),
            Err(error) => self.on_written(engine, &commit, &Err(error)),
        }
        Next::Now
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.host.journal.close();
        let unwritten = std::mem::take(&mut self.host.journal.queue.lock().entries);
        drop(unwritten);
        if let Some(engine) = &self.host.engine() {
            self.host.journal.decide(engine, u64::MAX);
        }
    }
}

impl Journal {
    /// Queues changes that take effect together. Returns their ticket.
    pub(super) fn append(&self, tenure: Arc<Tenure>, changes: Vec<Change>, outbox_end: u64, link: Option<Link>) -> u64 {
        let bytes = changes.iter().map(Change::size_bytes).sum();
        self.backlog_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut queue = self.queue.lock();
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        if !queue.is_closed {
            queue.entries.push_back(Entry { ticket, tenure, changes, bytes, outbox_end, link });
        }
        drop(queue);
        self.bell.ring();
        ticket
    }

    pub(crate) fn is_decided(&self, ticket: u64) -> bool {
        ticket <= self.decided.load(Ordering::Acquire)
    }

    /// Calls `then` once the ticket is decided. If the ticket is already decided, `then` runs at once on this thread.
    pub(crate) fn after(&self, engine: &Arc<Engine>, ticket: u64, then: impl FnOnce(&Arc<Engine>) + Send + 'static) {
        if !self.is_decided(ticket) {
            let mut queue = self.queue.lock();
            if !self.is_decided(ticket) {
                queue.waiting.push((ticket, Box::new(then)));
                return;
            }
        }
        then(engine);
    }

    /// Blocks until the ticket is decided, or the journal has ended.
    pub(super) fn wait_for(&self, ticket: u64) {
        if !self.is_decided(ticket) {
            self.wait_until(|_| self.is_decided(ticket));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.backlog_bytes.load(Ordering::Relaxed) > BACKLOG_BYTES_MAX
    }

    /// Blocks while the storage is too far behind.
    pub(crate) fn wait_for_room(&self) {
        self.wait_until(|queue| !self.is_full() || queue.is_closed);
    }

    fn wait_until(&self, holds: impl Fn(&Queue) -> bool) {
        let wait = || {
            let mut queue = self.queue.lock();
            self.has_progress.wait_while(&mut queue, |queue| !holds(queue));
        };
        pace::block(|| holds(&self.queue.lock()), wait);
    }

    /// Whether all tickets are decided.
    pub(crate) fn is_idle(&self) -> bool {
        let last_ticket = self.queue.lock().last_ticket;
        self.is_decided(last_ticket)
    }

    /// Tells the writer to write the queued entries, and then to end.
    pub(crate) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.bell.ring();
    }

    fn put_back(&self, entries: Vec<Entry>) {
        let mut queue = self.queue.lock();
        for entry in entries.into_iter().rev() {
            queue.entries.push_front(entry);
        }
    }

    fn drop_row(&self, ticket: u64) {
        if let Some(entry) = self.queue.lock().entries.iter_mut().find(|entry| entry.ticket == ticket) {
            entry.changes.retain(|change| row_of(change).is_none());
        }
    }

    /// Takes the changes of a chain out of the queue, from `ticket` on. Their tickets are still decided in their turn.
    pub(super) fn take_changes(&self, chain: &Arc<WriteChain>, ticket: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        for entry in self.queue.lock().entries.iter_mut().filter(|entry| entry.ticket >= ticket) {
            if entry.link.as_ref().is_some_and(|link| Arc::ptr_eq(&link.chain, chain)) {
                changes.append(&mut entry.changes);
            }
        }
        changes
    }

    /// The value that a stored row will have after the queued changes. Only the writer calls this, between two commits.
    pub(super) fn after_queue(&self, tenure: &Arc<Tenure>, key: &Vec<u8>, stored: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let queue = self.queue.lock();
        let entries_of_tenure = queue.entries.iter().filter(|entry| Arc::ptr_eq(&entry.tenure, tenure));
        for change in entries_of_tenure.flat_map(|entry| &entry.changes).rev() {
            match change {
                Change::Put(other, value) if other == key => return Some(value.clone()),
                Change::Delete(keys) if keys.contains(key) => return None,
                _ => {}
            }
        }
        stored
    }

    /// Takes entries up to `ticket_max` out of the queue, as many as fit into one commit.
    fn next_commit(&self, ticket_max: u64) -> Option<Commit> {
        let mut queue = self.queue.lock();
        let mut bytes = 0;
        let mut len = 0;
        for entry in &queue.entries {
            if bytes >= COMMIT_BYTES_MAX || entry.ticket > ticket_max {
                break;
            }
            bytes += entry.bytes;
            len += 1;
        }
        let mut entries: Vec<Entry> = queue.entries.drain(..len).collect();
        drop(queue);
        let last_ticket = entries.last()?.ticket;
        let has_rows = entries.iter().any(|entry| entry.row().is_some());
        let mut parts = Parts::new();
        for Entry { ticket, tenure, changes, outbox_end, .. } in &mut entries {
            let empty_part = || Part { tenure: tenure.clone(), changes: Vec::new(), ticket: 0, outbox_end: 0 };
            let part = parts.entry((tenure.partition, tenure.epoch)).or_insert_with(empty_part);
            if has_rows {
                part.changes.extend_from_slice(changes);
            } else {
                part.changes.append(changes);
            }
            part.ticket = *ticket;
            part.outbox_end = *outbox_end;
        }
        let mut parts: Vec<Part> = parts.into_values().filter(|part| !part.tenure.is_lost()).collect();
        let mut batches = Vec::with_capacity(parts.len());
        for part in &mut parts {
            let changes = std::mem::take(&mut part.changes);
            batches.push(rows::batch_of(part.tenure.partition, part.tenure.epoch, changes));
        }
        Some(Commit {
            parts,
            batches,
            entries,
            ticket: last_ticket,
            bytes,
            patience: Patience::new(pace::lease_time()),
            written: None,
        })
    }

    fn decide(&self, engine: &Arc<Engine>, ticket: u64) {
        let mut queue = self.queue.lock();
        self.decided.store(ticket, Ordering::Release);
        let ready = queue.waiting.extract_if(.., |(awaited, _)| *awaited <= ticket);
        let ready: Vec<Then> = ready.map(|(_, then)| then).collect();
        drop(queue);
        self.has_progress.notify_all();
        if !ready.is_empty() {
            let ready = panics::Contained::new(Mutex::new(ready));
            engine.call_back("the answers of entities", move |engine| {
                for then in ready.lock().drain(..) {
                    panics::contain("the answer of an entity", || then(engine));
                }
                if let Some(cluster) = &engine.config.cluster {
                    cluster.flush();
                }
            });
        }
    }
}
