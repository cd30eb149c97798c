//! Indices over the objects of a node. A node can have hundreds of thousands of objects, and the indices avoid scanning them all.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::{Millis, NodeId};

use super::{Entry, StoredId};

#[derive(Debug, Default)]
pub(super) struct Indices {
    /// The objects that the end of a process may concern: [`Entry::processes`], by process.
    by_process: SortedSet<(ProcessId, StoredId)>,
    /// Copies without readers that are not kept, by their last use.
    idle: SortedMap<u64, StoredId>,
    /// Shared mappings that have no readers, or had none at some time since the last tick.
    unread: SortedSet<StoredId>,
    /// Objects with an unclaimed pass, by the time at which the pass expires.
    expiring: SortedSet<(Millis, StoredId)>,
}

impl Indices {
    /// A process writes, owns, reads, holds, passes or receives the object.
    pub(super) fn on_process(&mut self, stored: StoredId, entry: &mut Entry, process: ProcessId) {
        if !entry.processes.contains(&process) {
            entry.processes.push(process);
            self.by_process.insert((process, stored));
        }
    }

    /// Processes have ended.
    pub(super) fn on_processes_died(
        &mut self,
        stored: StoredId,
        entry: &mut Entry,
        is_gone: impl Fn(ProcessId) -> bool,
    ) {
        for process in entry.processes.extract_if(.., |process| is_gone(*process)) {
            self.by_process.remove(&(process, stored));
        }
    }

    /// The objects that the end of a process may concern.
    pub(super) fn of_process(&self, process: ProcessId) -> Vec<StoredId> {
        let first = StoredId { node: NodeId(0), serial: 0 };
        let of_process = self.by_process.range((process, first)..).take_while(|(other, _)| *other == process);
        of_process.map(|(_, stored)| *stored).collect()
    }

    /// A reader will pin the object. Call this before `entry.last_used` changes.
    pub(super) fn on_pin(&mut self, entry: &Entry) {
        self.idle.remove(&entry.last_used);
    }

    /// A shortage of memory must not free the copy.
    pub(super) fn on_kept(&mut self, entry: &Entry) {
        self.idle.remove(&entry.last_used);
    }

    /// A sealed object of another node has no readers.
    pub(super) fn on_idle(&mut self, stored: StoredId, entry: &Entry) {
        if entry.borrowed.is_some() {
            self.unread.insert(stored);
        } else if !entry.is_kept {
            self.idle.insert(entry.last_used, stored);
        }
    }

    /// Removes the least recently used copy without readers.
    pub(super) fn pop_idle(&mut self) -> Option<StoredId> {
        self.idle.pop_first().map(|(_, stored)| stored)
    }

    pub(super) fn unread(&self) -> Vec<StoredId> {
        self.unread.iter().copied().collect()
    }

    /// A shared mapping has readers again.
    pub(super) fn on_read(&mut self, stored: StoredId) {
        self.unread.remove(&stored);
    }

    /// A pass of the object will expire at `ends`.
    pub(super) fn on_expiry(&mut self, stored: StoredId, ends: Millis) {
        self.expiring.insert((ends, stored));
    }

    /// Removes an object with passes that have expired.
    pub(super) fn pop_expired(&mut self, now: Millis) -> Option<StoredId> {
        let (ends, _) = self.expiring.first()?;
        if now < *ends {
            return None;
        }
        self.expiring.pop_first().map(|(_, stored)| stored)
    }

    /// An object was removed.
    pub(super) fn on_removed(&mut self, stored: StoredId, entry: &Entry) {
        for process in &entry.processes {
            self.by_process.remove(&(*process, stored));
        }
        self.idle.remove(&entry.last_used);
        self.unread.remove(&stored);
    }

    /// Asserts that the indices match the objects. `is_primary` tells whether an object belongs to this node.
    pub(super) fn sanity_check(&self, entries: &SortedMap<StoredId, Entry>, is_primary: impl Fn(StoredId) -> bool) {
        let mut by_process = SortedSet::new();
        for (stored, entry) in entries {
            by_process.extend(entry.processes.iter().map(|process| (*process, *stored)));
        }
        assert_eq!(self.by_process, by_process, "`by_process` lists the processes of all objects");
        let without_readers = entries.iter().filter(|(stored, entry)| !is_primary(**stored) && entry.is_unread());
        let idle = without_readers.clone().filter(|(_, entry)| entry.borrowed.is_none() && !entry.is_kept);
        let idle: SortedMap<u64, StoredId> = idle.map(|(stored, entry)| (entry.last_used, *stored)).collect();
        assert_eq!(self.idle, idle, "`idle` lists the copies that a shortage of memory frees");
        let mut mapped = without_readers.filter(|(_, entry)| entry.borrowed.is_some());
        assert!(mapped.all(|(stored, _)| self.unread.contains(stored)), "`unread` lists all mappings without readers");
        for (stored, entry) in entries {
            for ends in entry.passed.iter().filter_map(|passed| passed.ends) {
                assert!(self.expiring.contains(&(ends, *stored)), "a pass expires in time");
            }
            assert!(entry.related().all(|process| entry.processes.contains(&process)), "an object lists its processes");
        }
    }
}

impl Entry {
    /// The living processes that read or hold the object, or pass or receive it.
    fn related(&self) -> impl Iterator<Item = ProcessId> + '_ {
        let readers = self.pins.keys().chain(self.waiting.iter().map(|(reader, _)| reader));
        let readers = readers.filter_map(|reader| reader.process());
        let receivers = self.passed.iter().map(|passed| passed.to);
        let living_senders = self.passed.iter().filter(|passed| passed.ends.is_none()).map(|passed| passed.by);
        readers.chain(receivers).chain(living_senders).chain(self.holds.keys().copied())
    }
}
