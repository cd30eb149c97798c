//! `Journal`: the group commit of one host. One component writes the changes of all partitions, as many at once as have accumulated.
//!
//! Invariants:
//! - Entries are written in the order of their tickets.
//! - After an entry of a tenure has failed, no later one of that tenure is written.
//! - No user code runs in that component, except that of a [`Storage`].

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
    host::Host,
    pace,
    rows::{self, Change},
    tenure::Tenure,
};
use crate::storage::{Batch, Storage, StorageError};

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
}

#[derive(Default)]
struct Queue {
    entries: VecDeque<Entry>,
    last_ticket: u64,
    waiting: Vec<(u64, Then)>,
    is_closed: bool,
}

#[derive(Default)]
pub(super) struct Journal {
    queue: Mutex<Queue>,
    /// That of its writer.
    pub(super) bell: Arc<Bell>,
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

/// By partition and epoch.
type Parts = SortedMap<(u16, u64), Part>;

struct Commit {
    parts: Vec<Part>,
    batches: Vec<Batch>,
    /// That of its last entry.
    ticket: u64,
    bytes: usize,
    patience: Patience,
    written: Option<Result<Vec<bool>, StorageError>>,
}

/// The component of a journal. It writes a commit in one step, and acts on the outcome in the next.
pub(super) struct Writer {
    host: Arc<Host>,
    storage: Arc<dyn Storage>,
    commit: Option<Commit>,
}

impl Writer {
    pub(super) fn new(host: Arc<Host>, storage: Arc<dyn Storage>) -> Self {
        Self { host, storage, commit: None }
    }

    fn write(&mut self, mut commit: Commit) -> Next {
        let request = || if commit.batches.is_empty() { Ok(Vec::new()) } else { self.storage.commit(&commit.batches) };
        if !commit.batches.is_empty() {
            self.host.slowness.writes_since.lock().get_or_insert_with(pace::instant);
        }
        let attempted = self.host.attempt(&mut commit.patience, request);
        self.host
            .slowness
            .writes_since
            .lock()
            .take_if(|_| matches!(attempted, Ok(Ok(_))) && !commit.batches.is_empty());
        let next = attempted.map(|written| commit.written = Some(written)).map_or_else(Next::Sleep, |()| Next::Now);
        self.commit = Some(commit);
        next
    }

    fn on_written(&self, node: &Arc<Engine>, commit: &Commit, written: &Result<Vec<bool>, StorageError>) {
        let host = &self.host;
        for (at, part) in commit.parts.iter().enumerate() {
            match written {
                Ok(written) if written.get(at) == Some(&true) => part.tenure.on_stored(part.ticket),
                Ok(_) => {
                    // No message may leave the other partitions of a store that has lost writes.
                    host.lose_revoked();
                    host.lose(
                        &part.tenure,
                        "another process has claimed its partition in the storage, or a table has refused a row",
                    );
                }
                Err(error) => host.lose(&part.tenure, &error.to_string()),
            }
        }
        host.journal.backlog_bytes.fetch_sub(commit.bytes, Ordering::Relaxed);
        // The messages leave first, so that they precede the next call of a sender that has awaited them.
        for part in &commit.parts {
            part.tenure.send_stored(host, part.outbox_end);
        }
        host.journal.decide(node, commit.ticket);
        host.flush(node);
    }
}

impl Component for Writer {
    fn step(&mut self, node: &Arc<Engine>) -> Next {
        // Read first, since no entry follows the close.
        let is_closed = self.host.journal.queue.lock().is_closed;
        let Some(mut commit) = self.commit.take().or_else(|| self.host.journal.next_commit()) else {
            return if is_closed { Next::End } else { Next::RING };
        };
        let Some(written) = commit.written.take() else { return self.write(commit) };
        self.on_written(node, &commit, &written);
        Next::Now
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.host.journal.close();
        let unwritten = std::mem::take(&mut self.host.journal.queue.lock().entries);
        drop(unwritten);
        self.host.engine().iter().for_each(|node| self.host.journal.decide(node, u64::MAX));
    }
}

impl Journal {
    /// Queues changes that take effect together. Returns their ticket.
    pub(super) fn append(&self, tenure: Arc<Tenure>, changes: Vec<Change>, outbox_end: u64) -> u64 {
        let bytes = changes.iter().map(Change::size_bytes).sum();
        self.backlog_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut queue = self.queue.lock();
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        if !queue.is_closed {
            queue.entries.push_back(Entry { ticket, tenure, changes, bytes, outbox_end });
        }
        drop(queue);
        self.bell.ring();
        ticket
    }

    pub(super) fn is_decided(&self, ticket: u64) -> bool {
        ticket <= self.decided.load(Ordering::Acquire)
    }

    /// Calls `then` once the ticket is decided: on this thread if it is already.
    pub(super) fn after(&self, node: &Arc<Engine>, ticket: u64, then: impl FnOnce(&Arc<Engine>) + Send + 'static) {
        if !self.is_decided(ticket) {
            let mut queue = self.queue.lock();
            if !self.is_decided(ticket) {
                return queue.waiting.push((ticket, Box::new(then)));
            }
        }
        then(node);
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
    pub(super) fn wait_for_room(&self) {
        self.wait_until(|queue| !self.is_full() || queue.is_closed);
    }

    fn wait_until(&self, holds: impl Fn(&Queue) -> bool) {
        let wait = || self.has_progress.wait_while(&mut self.queue.lock(), |queue| !holds(queue));
        pace::block(|| holds(&self.queue.lock()), wait);
    }

    /// Whether all tickets are decided.
    pub(super) fn is_idle(&self) -> bool {
        let last_ticket = self.queue.lock().last_ticket;
        self.is_decided(last_ticket)
    }

    /// The writer writes the queued entries, and then ends.
    pub(super) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.bell.ring();
    }

    /// The queued entries, as far as they fit into one commit.
    fn next_commit(&self) -> Option<Commit> {
        let mut queue = self.queue.lock();
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let fits = bytes < COMMIT_BYTES_MAX;
            bytes += if fits { entry.bytes } else { 0 };
            fits
        };
        let len = queue.entries.iter().take_while(fits).count();
        let entries: Vec<Entry> = queue.entries.drain(..len).collect();
        drop(queue);
        let (last, mut parts) = (entries.last()?.ticket, Parts::new());
        for Entry { ticket, tenure, mut changes, outbox_end, .. } in entries {
            let key = (tenure.partition, tenure.epoch);
            let part = parts.entry(key).or_insert(Part { tenure, changes: Vec::new(), ticket, outbox_end });
            part.changes.append(&mut changes);
            (part.ticket, part.outbox_end) = (ticket, outbox_end);
        }
        let mut parts: Vec<Part> = parts.into_values().filter(|part| !part.tenure.is_lost()).collect();
        let batch = |part: &mut Part| {
            rows::batch_of(part.tenure.partition, part.tenure.epoch, std::mem::take(&mut part.changes))
        };
        let batches = parts.iter_mut().map(batch).collect();
        Some(Commit { parts, batches, ticket: last, bytes, patience: Patience::new(pace::lease_time()), written: None })
    }

    fn decide(&self, node: &Arc<Engine>, ticket: u64) {
        let mut queue = self.queue.lock();
        self.decided.store(ticket, Ordering::Release);
        let ready: Vec<Then> = queue.waiting.extract_if(.., |(of, _)| *of <= ticket).map(|(_, then)| then).collect();
        drop(queue);
        self.has_progress.notify_all();
        if !ready.is_empty() {
            let ready = panics::Contained::new(Mutex::new(ready));
            node.call_back("the answers of entities", move |node| {
                ready.lock().drain(..).for_each(|then| panics::contain("the answer of an entity", || then(node)));
                node.config.cluster.iter().for_each(|cluster| cluster.flush());
            });
        }
    }
}
