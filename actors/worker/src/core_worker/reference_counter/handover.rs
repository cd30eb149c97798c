//! Decides when the children of a process no longer depend on it, so that the process may leave a drained node.
//!
//! The process *offers* each lent object to each child. The child [takes it over](crate::core_worker::lineage), and replies with
//! the number of references that it has from this process. If this process has sent exactly that number, no reference is in transit.
//!
//! A handle of a borrowed actor and an object of the job's driver need no offer: the child registers with their owner.
//!
//! Invariant: an acceptance ends when the child's reference count changes, since the child may have dropped the value with its references.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::ObjectId;

use super::{Entry, ReferenceCounter};

/// An object, and a child with a reference to it.
pub type Loan = (ObjectId, ProcessId);

#[derive(Default)]
pub(super) struct Offers {
    /// Offers without a reply.
    open: SortedSet<Loan>,
    /// For each loan with a reply, whether the child has accepted.
    replies: SortedMap<Loan, bool>,
}

impl Offers {
    pub(super) fn is_accepted(&self, loan: Loan) -> bool {
        self.replies.get(&loan) == Some(&true)
    }

    /// The number of the child's references has changed.
    pub(super) fn on_changed(&mut self, loan: Loan) {
        self.replies.remove(&loan);
    }

    /// The child has no reference any more.
    pub(super) fn on_ended(&mut self, loan: Loan) {
        self.replies.remove(&loan);
        self.open.remove(&loan);
    }
}

impl Entry {
    /// For a borrowed reference: whether a child can depend on the owner instead of this process.
    fn is_served_by_owner(&self, driver: ProcessId) -> bool {
        self.is_handle || self.owner == driver
    }
}

impl ReferenceCounter {
    /// Records that the object counts the handles of an actor.
    pub fn mark_handle(&mut self, object: ObjectId) {
        if let Some(entry) = self.entries.get_mut(&object) {
            entry.is_handle = true;
        }
    }

    /// The node has reported that it is drained, which it does repeatedly. Refused offers become due again.
    pub fn on_drained(&mut self) {
        self.offers.replies.retain(|_, is_accepted| *is_accepted);
    }

    /// Whether this process has lent an object of another process that needs an offer.
    #[must_use]
    pub fn would_offer_borrowed(&self, driver: ProcessId) -> bool {
        let mut borrowed = self.entries.values().filter(|entry| entry.owner != self.me);
        borrowed.any(|entry| !entry.children.is_empty() && !entry.is_served_by_owner(driver))
    }

    /// Returns the offers that are due, and records them as open. `has_value` tells whether an object of this process is ready.
    #[must_use]
    pub fn offer(&mut self, driver: ProcessId, has_value: impl Fn(ObjectId) -> bool) -> Vec<Loan> {
        let mut due = Vec::new();
        for (object, entry) in &self.entries {
            // An actor manager gets no offer: it only keeps references for an actor of this process.
            for child in entry.children.keys().filter(|child| !child.is_manager()) {
                let loan = (*object, *child);
                let is_own = entry.owner == self.me;
                if self.offers.replies.contains_key(&loan) {
                    continue;
                }
                if is_own && !has_value(*object) {
                    continue;
                }
                let needs_no_offer = !is_own && entry.is_served_by_owner(driver);
                if needs_no_offer {
                    self.offers.replies.insert(loan, true);
                    continue;
                }
                let is_new = self.offers.open.insert(loan);
                if is_new {
                    due.push(loan);
                }
            }
        }
        due
    }

    /// A child has replied with the number of its references, or with zero to refuse. Returns whether the reply is for the last open
    /// offer. If so, further offers may be due, for the references within the values.
    pub fn on_offer_answered(&mut self, loan: Loan, count: u32) -> bool {
        let (object, child) = loan;
        if let Some(entry) = self.entries.get(&object)
            && let Some(sent) = entry.children.get(&child)
        {
            self.offers.replies.insert(loan, *sent == count);
        }
        let was_open = self.offers.open.remove(&loan);
        was_open && self.offers.open.is_empty()
    }

    /// The offers to `child`, or its replies, may be lost. The open offers to it become due again.
    pub fn on_messages_lost(&mut self, child: ProcessId) {
        self.offers.open.retain(|(_, to)| *to != child);
    }

    /// The process `from` offers an object. If `from` is the parent, this adds a local reference for the takeover, and returns the owner.
    #[must_use]
    pub fn on_offered(&mut self, object: ObjectId, from: ProcessId) -> Option<ProcessId> {
        let entry = self.entries.get_mut(&object)?;
        if !entry.has_parent(from) {
            return None;
        }
        entry.local += 1;
        Some(entry.owner)
    }

    /// The number of references that this process has from its parent `from`.
    #[must_use]
    pub fn received_from(&self, object: ObjectId, from: ProcessId) -> u32 {
        let entry = self.entries.get(&object);
        match entry.and_then(|entry| entry.parent) {
            Some((parent, count)) if parent == from => count,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, TaskId, WorkerId};

    use super::{super::ReferenceEffect, *};

    const OBJECT: ObjectId = ObjectId { task: TaskId(7), index: 0 };
    const ME: ProcessId = process(1);
    const CHILD: ProcessId = process(2);
    const OTHER: ProcessId = process(3);
    const DRIVER: ProcessId = process(ProcessId::FIRST_DRIVER);
    const LOAN: Loan = (OBJECT, CHILD);

    const fn process(worker: u32) -> ProcessId {
        ProcessId { node: NodeId(1), worker: WorkerId(worker) }
    }

    fn lender(owner: ProcessId) -> ReferenceCounter {
        let mut core = ReferenceCounter::new(ME);
        core.on_receive(OBJECT, owner, owner, &mut Vec::new());
        let _ = core.on_send(OBJECT, owner, CHILD);
        core
    }

    fn offer(core: &mut ReferenceCounter) -> Vec<Loan> {
        core.offer(DRIVER, |_| true)
    }

    #[test]
    fn a_process_is_needed_until_each_child_has_accepted() {
        let mut core = lender(ME);
        assert_eq!(core.offer(DRIVER, |_| false), [], "the object is not ready");
        assert_eq!(offer(&mut core), [LOAN]);
        assert_eq!(offer(&mut core), []);
        assert!(core.is_needed());
        assert!(core.on_offer_answered(LOAN, 1));
        assert!(!core.is_needed());
        assert!(core.on_borrow(OBJECT, OTHER));
        assert!(core.is_needed());
        assert_eq!(offer(&mut core), [(OBJECT, OTHER)]);
        let lent = core.on_process_died(OTHER, &mut Vec::new());
        assert!(core.is_needed(), "the lost child may have passed its reference on");
        core.on_lost_over(&lent, &mut Vec::new());
        assert!(!core.is_needed());
    }

    #[test]
    fn a_reference_in_transit_voids_an_acceptance() {
        let mut core = lender(ME);
        assert_eq!(offer(&mut core), [LOAN]);
        let _ = core.on_send(OBJECT, ME, CHILD);
        core.on_offer_answered(LOAN, 1);
        assert!(core.is_needed() && offer(&mut core).is_empty());
        core.on_drained();
        assert_eq!(offer(&mut core), [LOAN]);
        core.on_offer_answered(LOAN, 2);
        assert!(!core.is_needed());
        let _ = core.on_send(OBJECT, ME, CHILD);
        assert!(core.is_needed());
    }

    #[test]
    fn a_lost_offer_is_repeated() {
        let mut core = lender(OTHER);
        assert_eq!(offer(&mut core), [LOAN]);
        core.on_messages_lost(CHILD);
        assert_eq!(offer(&mut core), [LOAN]);
    }

    #[test]
    fn handles_and_objects_of_the_driver_need_no_offer() {
        let mut handle_lender = lender(OTHER);
        handle_lender.mark_handle(OBJECT);
        for mut core in [handle_lender, lender(DRIVER)] {
            assert!(core.is_needed());
            assert!(offer(&mut core).is_empty());
            assert!(!core.is_needed());
        }
    }

    #[test]
    fn a_takeover_keeps_its_reference_and_is_only_for_the_parent() {
        let mut core = ReferenceCounter::new(CHILD);
        let mut effects = Vec::new();
        assert_eq!(core.on_offered(OBJECT, ME), None);
        core.on_receive(OBJECT, OTHER, ME, &mut effects);
        assert_eq!(core.on_offered(OBJECT, OTHER), None);
        assert_eq!(core.on_offered(OBJECT, ME), Some(OTHER));
        core.on_dropped(OBJECT, &mut effects);
        assert_eq!((core.received_from(OBJECT, ME), effects.len()), (1, 0));
    }

    #[test]
    fn a_keeper_counts_a_host_that_has_overtaken_the_checkpoint() {
        let manager = ProcessId::manager(NodeId(1));
        let mut effects = Vec::new();
        let mut host = ReferenceCounter::new(CHILD);
        host.on_receive(OBJECT, OTHER, manager, &mut effects);
        host.on_restored(&[OBJECT], manager, ME, &mut effects);
        assert_eq!(effects, [ReferenceEffect::Borrow { owner: ME, object: OBJECT }]);
        let mut keeper = ReferenceCounter::new(ME);
        assert!(!keeper.on_borrow(OBJECT, CHILD));
        keeper.on_receive(OBJECT, OTHER, OTHER, &mut effects);
        keeper.on_dropped(OBJECT, &mut effects);
        assert!(keeper.is_lent(OBJECT, None));
        keeper.on_release(OBJECT, CHILD, 1, &mut effects);
        assert!(keeper.is_empty());
    }
}
