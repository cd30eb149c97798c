//! `Journal`: the group commit of one host. One thread writes the changes of all partitions, as many at once as have accumulated.
//!
//! Invariants:
//! - Entries are written in the order of their tickets.
//! - After an entry of a tenure has failed, no later one of that tenure is written.
//! - No user code runs on the thread of the journal, except that of a [`Storage`].

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        atomic::{AtomicU64, AtomicUsize, Ordering},
        Arc,
    },
};

use actinic_actors::{panics, runtime::engine::Engine};
use parking_lot::{Condvar, Mutex};

use super::{
    host::Host,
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
    has_entries: Condvar,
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
type Parts = BTreeMap<(u16, u64), Part>;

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
            self.has_entries.notify_one();
        }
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
            self.has_progress.wait_while(&mut self.queue.lock(), |_| !self.is_decided(ticket));
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.backlog_bytes.load(Ordering::Relaxed) > BACKLOG_BYTES_MAX
    }

    /// Blocks while the storage is too far behind.
    pub(super) fn wait_for_room(&self) {
        self.has_progress.wait_while(&mut self.queue.lock(), |queue| self.is_full() && !queue.is_closed);
    }

    /// Whether all tickets are decided.
    pub(super) fn is_idle(&self) -> bool {
        let last_ticket = self.queue.lock().last_ticket;
        self.is_decided(last_ticket)
    }

    /// The thread writes the queued entries, and then ends.
    pub(super) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.has_entries.notify_all();
    }

    /// The loop of the journal's thread.
    pub(super) fn run(&self, host: &Arc<Host>, node: &Arc<Engine>, storage: &dyn Storage) {
        while let Some((parts, ticket, bytes)) = self.next_commit() {
            let mut parts: Vec<Part> = parts.into_values().filter(|part| !part.tenure.is_lost()).collect();
            let batch = |part: &mut Part| {
                rows::batch_of(part.tenure.partition, part.tenure.epoch, std::mem::take(&mut part.changes))
            };
            let batches: Vec<Batch> = parts.iter_mut().map(batch).collect();
            let written = Self::commit(host, storage, &batches);
            for (at, part) in parts.iter().enumerate() {
                match &written {
                    Ok(written) if written.get(at) == Some(&true) => part.tenure.on_stored(part.ticket),
                    Ok(_) => {
                        // No message may leave the other partitions of a store that has lost writes.
                        host.lose_revoked();
                        host.lose(&part.tenure, "another process has claimed its partition in the storage");
                    }
                    Err(error) => host.lose(&part.tenure, &error.to_string()),
                }
            }
            self.backlog_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.decide(node, ticket);
            for part in &parts {
                part.tenure.send_stored(host, part.outbox_end);
            }
            host.flush(node);
        }
        self.decide(node, u64::MAX);
    }

    /// Waits for entries. Returns them with their last ticket and their size. `None` at the end.
    fn next_commit(&self) -> Option<(Parts, u64, usize)> {
        let mut queue = self.queue.lock();
        self.has_entries.wait_while(&mut queue, |queue| queue.entries.is_empty() && !queue.is_closed);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let fits = bytes < COMMIT_BYTES_MAX;
            bytes += if fits { entry.bytes } else { 0 };
            fits
        };
        let len = queue.entries.iter().take_while(fits).count();
        let entries: Vec<Entry> = queue.entries.drain(..len).collect();
        drop(queue);
        let (last, mut parts) = (entries.last()?.ticket, BTreeMap::new());
        for Entry { ticket, tenure, mut changes, outbox_end, .. } in entries {
            let key = (tenure.partition, tenure.epoch);
            let part = parts.entry(key).or_insert(Part { tenure, changes: Vec::new(), ticket, outbox_end });
            part.changes.append(&mut changes);
            (part.ticket, part.outbox_end) = (ticket, outbox_end);
        }
        Some((parts, last, bytes))
    }

    fn commit(host: &Host, storage: &dyn Storage, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        if batches.is_empty() {
            return Ok(Vec::new());
        }
        host.patiently(|| storage.commit(batches))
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
