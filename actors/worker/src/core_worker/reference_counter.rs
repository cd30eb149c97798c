//! Decides the lifetime of an object that several processes can reach. Each process has one such counter, which does no I/O.
//!
//! The protocol is indirect reference counting (Piquer, PARLE 1991). A process that sends a reference becomes the *parent* of the
//! receiver, its *child*. A process keeps its reference as long as it or any child needs the object. Then it releases the reference
//! to its parent. So each release returns the way the reference came: only one process counts each reference, and no message can
//! overtake another one that matters.
//!
//! If a parent is lost, its children register with the owner instead. If the owner is lost too, there is nothing left to keep. A
//! process without a parent never accepts one of its descendants as the new parent: two processes that keep each other's reference
//! would never release it.
//!
//! A process on a drained node makes its children independent before it ends (`handover`).
//!
//! Invariants:
//!
//! - The owner frees an object only when no process has a reference to it, received or in transit. A lost process does not count.
//! - A process that no longer needs an object has released it.

mod handover;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{DeadProcesses, ProcessId};
use actinic_gcs::{NodeId, ObjectId, TaskId};

pub use self::handover::Loan;
use self::handover::Offers;

#[derive(Debug, PartialEq, Eq)]
pub enum ReferenceEffect {
    /// Release `count` references to the process that sent them.
    Release { to: ProcessId, object: ObjectId, count: u32 },
    /// Register with the owner, since the sender of the reference was lost. For a checkpoint, `owner` is the process that keeps it.
    Borrow { owner: ProcessId, object: ObjectId },
    /// This process owns the object, and no other process needs it.
    Unpin(ObjectId),
    /// This process no longer has any reference to the object.
    Forget(ObjectId),
}

struct Entry {
    owner: ProcessId,
    /// References in this process. The owner's own references are not counted.
    local: u32,
    /// References that were sent and not released, by process.
    children: SortedMap<ProcessId, u32>,
    /// The sender of the reference, and the number of references from it.
    parent: Option<(ProcessId, u32)>,
    /// The number of lost children. They may have passed the reference on, and its receivers now register with the owner.
    lost_children: u32,
    /// Whether the object is known to count the handles of an actor.
    is_handle: bool,
}

pub struct ReferenceCounter {
    me: ProcessId,
    entries: SortedMap<ObjectId, Entry>,
    /// Processes that have ended. References to and from such a process must not count: nothing would correct the count later.
    gone: DeadProcesses,
    /// Registrations for objects that are still unknown here. An actor's host can register before the references of its checkpoint arrive.
    early: SortedSet<Loan>,
    offers: Offers,
}

impl ReferenceCounter {
    #[must_use]
    pub fn new(me: ProcessId) -> Self {
        Self {
            me,
            entries: SortedMap::new(),
            gone: DeadProcesses::default(),
            early: SortedSet::new(),
            offers: Offers::default(),
        }
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A reference is about to be sent. Returns true if this process owns the object and must keep it from now on.
    #[must_use]
    pub fn on_send(&mut self, object: ObjectId, owner: ProcessId, to: ProcessId) -> bool {
        if self.gone.contains(&to) {
            // The reference would never be released.
            return false;
        }
        let is_new = !self.entries.contains_key(&object);
        let entry = self.entries.entry(object).or_insert_with(|| Entry::new(owner));
        *entry.children.entry(to).or_insert(0) += 1;
        self.offers.on_changed((object, to));
        is_new && owner == self.me
    }

    /// A reference was received.
    pub fn on_receive(
        &mut self,
        object: ObjectId,
        owner: ProcessId,
        from: ProcessId,
        effects: &mut Vec<ReferenceEffect>,
    ) {
        if owner == self.me {
            // The owner's own references keep the object.
            effects.push(ReferenceEffect::Release { to: from, object, count: 1 });
            return;
        }
        let is_new = !self.entries.contains_key(&object);
        let entry = self.entries.entry(object).or_insert_with(|| Entry::new(owner));
        entry.local += 1;
        // The early registrations for this object are removed. They become the children of a new entry.
        self.early.retain(|(registered, child)| {
            if *registered != object {
                return true;
            }
            if is_new {
                entry.children.insert(*child, 1);
            }
            false
        });
        let is_sender_lost = self.gone.contains(&from);
        let can_be_parent = !is_sender_lost && (is_new || from == owner);
        match &mut entry.parent {
            Some((parent, count)) if *parent == from => *count += 1,
            Some(_) => effects.push(ReferenceEffect::Release { to: from, object, count: 1 }),
            None if can_be_parent => entry.parent = Some((from, 1)),
            None => {
                // The sender may be a descendant of this process. Two processes that keep each other's reference would never
                // release it.
                turn_to_owner(object, entry, &self.gone, effects);
                if !is_sender_lost {
                    effects.push(ReferenceEffect::Release { to: from, object, count: 1 });
                }
            }
        }
    }

    /// A reference in this process was dropped.
    pub fn on_dropped(&mut self, object: ObjectId, effects: &mut Vec<ReferenceEffect>) {
        if let Some(entry) = self.entries.get_mut(&object) {
            entry.local = entry.local.saturating_sub(1);
        }
        self.free_if_done(object, effects);
    }

    /// A child has released `count` references.
    pub fn on_release(&mut self, object: ObjectId, from: ProcessId, count: u32, effects: &mut Vec<ReferenceEffect>) {
        self.early.remove(&(object, from));
        let Some(entry) = self.entries.get_mut(&object) else { return };
        if let Some(left) = entry.children.get_mut(&from) {
            *left = left.saturating_sub(count);
            self.offers.on_changed((object, from));
            if *left == 0 {
                entry.children.remove(&from);
                self.offers.on_ended((object, from));
            }
        }
        self.free_if_done(object, effects);
    }

    /// A process has lost its parent and registers with this process, which owns the object or keeps a checkpoint with it.
    /// Returns false if the object is unknown.
    pub fn on_borrow(&mut self, object: ObjectId, from: ProcessId) -> bool {
        if self.gone.contains(&from) {
            return true;
        }
        let Some(entry) = self.entries.get_mut(&object) else {
            self.early.insert((object, from));
            return false;
        };
        self.offers.on_changed((object, from));
        *entry.children.entry(from).or_insert(0) += 1;
        true
    }

    /// A process has ended for good; only messages in transit can still arrive from it. Call [`ReferenceCounter::on_process_died`]
    /// afterwards. Do not call this for a process that is only disconnected: it may return.
    pub fn on_ended(&mut self, process: ProcessId) {
        self.gone.insert(process, ());
    }

    /// A process was lost. For each reference received from it, this process registers with the owner.
    ///
    /// Returns the objects to which the lost process had references. These objects stay until [`ReferenceCounter::on_lost_over`], so
    /// that the children of the lost process have time to register.
    #[must_use]
    pub fn on_process_died(&mut self, process: ProcessId, effects: &mut Vec<ReferenceEffect>) -> Vec<ObjectId> {
        self.early.retain(|(_, child)| *child != process);
        let mut lent = Vec::new();
        let touched: Vec<ObjectId> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.children.contains_key(&process) || entry.has_parent(process))
            .map(|(object, _)| *object)
            .collect();
        for object in touched {
            let Some(entry) = self.entries.get_mut(&object) else { continue };
            let was_child = entry.children.remove(&process).is_some();
            if was_child {
                self.offers.on_ended((object, process));
                entry.lost_children += 1;
                lent.push(object);
            }
            if entry.has_parent(process) {
                turn_to_owner(object, entry, &self.gone, effects);
            }
        }
        lent
    }

    /// All processes have had time to register after the loss of a process that had references to these objects.
    pub fn on_lost_over(&mut self, objects: &[ObjectId], effects: &mut Vec<ReferenceEffect>) {
        for object in objects {
            if let Some(entry) = self.entries.get_mut(object) {
                entry.lost_children = entry.lost_children.saturating_sub(1);
            }
            self.free_if_done(*object, effects);
        }
    }

    /// The sender of references to these objects does not wait for their release. So this process registers with the owners.
    pub fn on_sender_done(&mut self, objects: &[ObjectId], sender: ProcessId, effects: &mut Vec<ReferenceEffect>) {
        for object in objects {
            let Some(entry) = self.entries.get_mut(object) else { continue };
            if entry.has_parent(sender) {
                turn_to_owner(*object, entry, &self.gone, effects);
            }
        }
    }

    /// As [`ReferenceCounter::on_sender_done`], but for a checkpoint: this process registers with the checkpoint's keeper, which can
    /// serve the objects after their owner has ended.
    pub fn on_restored(
        &mut self,
        objects: &[ObjectId],
        sender: ProcessId,
        keeper: ProcessId,
        effects: &mut Vec<ReferenceEffect>,
    ) {
        if keeper == self.me || self.gone.contains(&keeper) {
            self.on_sender_done(objects, sender, effects);
            return;
        }
        for object in objects {
            let Some(entry) = self.entries.get_mut(object) else { continue };
            if entry.has_parent(sender) {
                entry.parent = Some((keeper, 1));
                effects.push(ReferenceEffect::Borrow { owner: keeper, object: *object });
            }
        }
    }

    /// The processes on `node` that are a parent or a child of this process.
    #[must_use]
    pub fn processes_on(&self, node: NodeId) -> Vec<ProcessId> {
        let mut processes = Vec::new();
        for entry in self.entries.values() {
            processes.extend(entry.children.keys().filter(|child| child.node == node));
            if let Some((parent, _)) = entry.parent
                && parent.node == node
            {
                processes.push(parent);
            }
        }
        processes
    }

    fn free_if_done(&mut self, object: ObjectId, effects: &mut Vec<ReferenceEffect>) {
        let is_unused = self.entries.get(&object).is_some_and(|entry| entry.local == 0 && !entry.is_lent());
        if !is_unused {
            return;
        }
        let Some(entry) = self.entries.remove(&object) else { return };
        if let Some((to, count)) = entry.parent {
            effects.push(ReferenceEffect::Release { to, object, count });
        }
        if entry.owner == self.me {
            effects.push(ReferenceEffect::Unpin(object));
        } else {
            effects.push(ReferenceEffect::Forget(object));
        }
    }

    /// Whether a child still depends on this process: the child has not taken its object over, or it was lost recently.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        for (object, entry) in &self.entries {
            let has_accepted = |child: &ProcessId| self.offers.is_accepted((*object, *child));
            if entry.lost_children > 0 || !entry.children.keys().all(has_accepted) {
                return true;
            }
        }
        false
    }

    // --- queries -----------------------------------------------------------------------------------------------------

    /// Whether any process except `besides` has an unreleased reference from this process. A lost child counts, since it may have passed
    /// its reference on.
    #[must_use]
    pub fn is_lent(&self, object: ObjectId, besides: Option<ProcessId>) -> bool {
        let Some(entry) = self.entries.get(&object) else { return false };
        entry.lost_children > 0 || entry.children.keys().any(|child| Some(*child) != besides)
    }

    /// Whether this process has lent or borrowed a reference to the object.
    #[must_use]
    pub fn has_entry(&self, object: ObjectId) -> bool {
        self.entries.contains_key(&object)
    }

    /// Whether `to` has a reference from this process to a result of the task.
    #[must_use]
    pub fn has_lent_result(&self, task: TaskId, to: ProcessId) -> bool {
        // The ids of a task's results sort before the ids of its puts.
        let result_ids = ObjectId::of_return(task, 0)..ObjectId::of_put(task, 0);
        let mut results = self.entries.range(result_ids);
        results.any(|(_, entry)| entry.children.contains_key(&to))
    }

    /// The parent, unless it is the owner.
    #[must_use]
    pub fn lender_of(&self, object: ObjectId) -> Option<ProcessId> {
        let entry = self.entries.get(&object)?;
        entry.parent.map(|(parent, _)| parent).filter(|parent| *parent != entry.owner)
    }

    /// The number of objects to which this process has lent or borrowed references.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Checks the invariants that one process can see.
    ///
    /// # Panics
    /// If one is violated.
    pub fn sanity_check(&self) {
        for entry in self.entries.values() {
            assert!(entry.local > 0 || entry.is_lent(), "an entry has references or children");
            assert!(entry.children.values().all(|count| *count > 0), "a child has at least one reference");
            assert!(entry.owner != self.me || entry.parent.is_none(), "an owner has no parent");
        }
    }
}

/// The parent was lost: registers with the owner, unless the owner was lost too.
fn turn_to_owner(object: ObjectId, entry: &mut Entry, gone: &DeadProcesses, effects: &mut Vec<ReferenceEffect>) {
    let is_owner_lost = entry.has_parent(entry.owner) || gone.contains(&entry.owner);
    if is_owner_lost {
        entry.parent = None;
    } else {
        entry.parent = Some((entry.owner, 1));
        effects.push(ReferenceEffect::Borrow { owner: entry.owner, object });
    }
}

impl Entry {
    fn new(owner: ProcessId) -> Self {
        Self { owner, local: 0, children: SortedMap::new(), parent: None, lost_children: 0, is_handle: false }
    }

    fn has_parent(&self, process: ProcessId) -> bool {
        self.parent.is_some_and(|(parent, _)| parent == process)
    }

    /// Whether other processes have references that this one has sent.
    fn is_lent(&self) -> bool {
        !self.children.is_empty() || self.lost_children > 0
    }
}

#[cfg(test)]
mod tests;
