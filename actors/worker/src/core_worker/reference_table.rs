//! The references that this process shares with others: their counts, and what they keep alive.
//!
//! The [`ReferenceCounter`] decides; this table holds the objects and actors that borrowers need, and the borrowed references that
//! wait for a value. The core worker sends the messages.
//!
//! Invariant: an object or actor of this process is pinned as long as the counter has an entry for it. So the lock of the counter is
//! held while a pin is added or removed.

use std::sync::{Arc, Weak};

use actinic_actors_base::{error::TaskError, recent::push_pruned, sorted::SortedMap};
use actinic_actors_engine::runtime::{references::BorrowedRef, task::Object, WireForm};
use actinic_actors_wire::protocol::{ProcessId, WireRef};
use actinic_gcs::{NodeId, ObjectId, TaskId};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::{
    ports::SharedActor,
    reference_counter::{Loan, ReferenceCounter, ReferenceEffect},
};

pub(super) struct ReferenceTable {
    me: ProcessId,
    counter: Mutex<ReferenceCounter>,
    /// Objects of this process that borrowers need.
    objects: Mutex<SortedMap<ObjectId, Arc<dyn Object>>>,
    /// Actors of this process that borrowers need.
    actors: Mutex<FxHashMap<ObjectId, Arc<dyn SharedActor>>>,
    /// The objects whose values were requested from their owners.
    requested: Mutex<SortedMap<ObjectId, Requested>>,
}

/// A value that was requested from its owner.
struct Requested {
    owner: ProcessId,
    /// The references that wait for the value. Some may have been dropped meanwhile.
    waiting: Vec<Weak<BorrowedRef>>,
}

fn forget_dropped(waiting: &mut Vec<Weak<BorrowedRef>>) {
    waiting.retain(|reference| reference.strong_count() > 0);
}

impl ReferenceTable {
    /// The references of process `me`.
    pub(super) fn new(me: ProcessId) -> Self {
        Self {
            me,
            counter: Mutex::new(ReferenceCounter::new(me)),
            objects: Mutex::default(),
            actors: Mutex::default(),
            requested: Mutex::default(),
        }
    }

    // --- sent and received references --------------------------------------------------------------------------------

    /// Counts a reference to an object of this process that is about to be sent.
    pub(super) fn send_owned(&self, object: Arc<dyn Object>, to: ProcessId) -> WireRef {
        let wire = WireRef::new(object.id(), self.me);
        let mut counter = self.counter.lock();
        let is_new = counter.on_send(wire.id, wire.owner, to);
        let former = if is_new { self.objects.lock().insert(wire.id, object) } else { None };
        drop(counter);
        // Dropped without the lock, since the destructor runs user code.
        drop(former);
        wire
    }

    /// Counts a borrowed reference that is about to be sent.
    pub(super) fn send_borrowed(&self, wire: WireRef, to: ProcessId) {
        let _ = self.counter.lock().on_send(wire.id, wire.owner, to);
    }

    /// Counts a handle that is about to be sent.
    pub(super) fn send_actor(&self, actor: &Arc<dyn SharedActor>, to: ProcessId) {
        let (object, owner) = actor.counted_as();
        let mut counter = self.counter.lock();
        let is_new = counter.on_send(object, owner, to);
        counter.mark_handle(object);
        let former = if is_new { self.actors.lock().insert(object, actor.clone()) } else { None };
        drop(counter);
        drop(former);
    }

    pub(super) fn on_receive(&self, wire: WireRef, from: ProcessId) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        self.counter.lock().on_receive(wire.id, wire.owner, from, &mut effects);
        effects
    }

    /// The last reference of this process to a borrowed object was dropped.
    pub(super) fn on_dropped(&self, object: ObjectId) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        self.counter.lock().on_dropped(object, &mut effects);
        effects
    }

    /// The process `from` has released references to these objects, one each.
    pub(super) fn on_release_all(&self, objects: &[ObjectId], from: ProcessId) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        for object in objects {
            self.counter.lock().on_release(*object, from, 1, &mut effects);
        }
        effects
    }

    pub(super) fn on_release(&self, object: ObjectId, from: ProcessId, count: u32) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        self.counter.lock().on_release(object, from, count, &mut effects);
        effects
    }

    /// A process has received a reference from another borrower. Returns false if the object is already freed.
    pub(super) fn on_borrow(&self, object: ObjectId, from: ProcessId) -> bool {
        self.counter.lock().on_borrow(object, from)
    }

    /// Whether any process except `besides` has an unreleased reference from this process.
    pub(super) fn is_lent(&self, object: ObjectId, besides: Option<ProcessId>) -> bool {
        self.counter.lock().is_lent(object, besides)
    }

    /// Whether this process has lent or borrowed a reference to the object.
    pub(super) fn has_entry(&self, object: ObjectId) -> bool {
        self.counter.lock().has_entry(object)
    }

    pub(super) fn has_lent_result(&self, task: TaskId, to: ProcessId) -> bool {
        self.counter.lock().has_lent_result(task, to)
    }

    /// The process that has sent the reference, unless that is the owner or was lost.
    pub(super) fn lender_of(&self, object: ObjectId) -> Option<ProcessId> {
        self.counter.lock().lender_of(object)
    }

    // --- processes ---------------------------------------------------------------------------------------------------

    /// The process has ended for good; it was not only disconnected.
    pub(super) fn on_ended(&self, process: ProcessId) {
        self.counter.lock().on_ended(process);
    }

    /// Returns the effects, and the objects to pass to [`ReferenceTable::on_lost_over`].
    pub(super) fn on_process_died(&self, process: ProcessId) -> (Vec<ReferenceEffect>, Vec<ObjectId>) {
        let mut effects = Vec::new();
        let lent = self.counter.lock().on_process_died(process, &mut effects);
        (effects, lent)
    }

    pub(super) fn on_lost_over(&self, objects: &[ObjectId]) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        self.counter.lock().on_lost_over(objects, &mut effects);
        effects
    }

    /// The sender of references to these objects does not wait for their release.
    pub(super) fn on_sender_done(&self, objects: &[ObjectId], sender: ProcessId) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        self.counter.lock().on_sender_done(objects, sender, &mut effects);
        effects
    }

    /// The references to these objects come from a checkpoint, which `keeper` keeps.
    pub(super) fn on_restored(
        &self,
        objects: &[ObjectId],
        sender: ProcessId,
        keeper: ProcessId,
    ) -> Vec<ReferenceEffect> {
        let mut effects = Vec::new();
        self.counter.lock().on_restored(objects, sender, keeper, &mut effects);
        effects
    }

    /// The processes on `node` that share references with this process.
    pub(super) fn processes_on(&self, node: NodeId) -> Vec<ProcessId> {
        self.counter.lock().processes_on(node)
    }

    /// Whether another process still depends on this one for an object that this process owns or has lent.
    pub(super) fn is_needed(&self) -> bool {
        self.counter.lock().is_needed()
    }

    // --- the handover from a drained node ----------------------------------------------------------------------------

    pub(super) fn on_drained(&self) {
        self.counter.lock().on_drained();
    }

    /// The size of the large objects that a handover would copy. `None` if this process does not know it.
    pub(super) fn bytes_to_hand_over(&self, driver: ProcessId) -> Option<u64> {
        if self.counter.lock().would_offer_borrowed(driver) {
            return None;
        }
        let objects = self.objects.lock();
        Some(objects.values().filter_map(|object| object.remote()).map(|large| large.size_bytes()).sum())
    }

    pub(super) fn offer(&self, driver: ProcessId) -> Vec<Loan> {
        let mut counter = self.counter.lock();
        let objects = self.objects.lock();
        counter.offer(driver, |id| objects.get(&id).is_some_and(|object| object.is_ready()))
    }

    pub(super) fn on_offer_answered(&self, loan: Loan, count: u32) -> bool {
        self.counter.lock().on_offer_answered(loan, count)
    }

    pub(super) fn on_messages_lost(&self, process: ProcessId) {
        self.counter.lock().on_messages_lost(process);
    }

    pub(super) fn on_offered(&self, object: ObjectId, from: ProcessId) -> Option<ProcessId> {
        self.counter.lock().on_offered(object, from)
    }

    pub(super) fn received_from(&self, object: ObjectId, from: ProcessId) -> u32 {
        self.counter.lock().received_from(object, from)
    }

    // --- pinned objects ----------------------------------------------------------------------------------------------

    /// An object of this process that a borrower needs.
    pub(super) fn object(&self, object: ObjectId) -> Option<Arc<dyn Object>> {
        self.objects.lock().get(&object).cloned()
    }

    /// An actor of this process that a borrower needs, by the object that counts its handles.
    pub(super) fn actor(&self, object: ObjectId) -> Option<Arc<dyn SharedActor>> {
        self.actors.lock().get(&object).cloned()
    }

    /// Unpins an object or actor that no borrower needs any more. If it was sent again meanwhile, it stays pinned.
    pub(super) fn unpin(&self, object: ObjectId) {
        let counter = self.counter.lock();
        if counter.has_entry(object) {
            return;
        }
        let pinned = self.objects.lock().remove(&object);
        let actor = self.actors.lock().remove(&object);
        drop(counter);
        // Dropped without the lock, since the destructors run user code.
        drop((pinned, actor));
    }

    // --- requested values --------------------------------------------------------------------------------------------

    /// Registers a reference that waits for its value. Returns whether the value must be requested from the owner.
    pub(super) fn await_value(&self, wanted: &Arc<BorrowedRef>) -> bool {
        let object = wanted.wire().id;
        let owner = wanted.wire().owner;
        let mut requested = self.requested.lock();
        let is_first = !requested.contains_key(&object);
        let request = requested.entry(object).or_insert_with(|| Requested { owner, waiting: Vec::new() });
        push_pruned(&mut request.waiting, Arc::downgrade(wanted), forget_dropped);
        is_first
    }

    /// A requested value has arrived, or cannot arrive.
    pub(super) fn on_value(&self, object: ObjectId, outcome: &Result<WireForm, TaskError>) {
        let Some(requested) = self.requested.lock().remove(&object) else { return };
        for wanted in requested.waiting.iter().filter_map(Weak::upgrade) {
            wanted.fetched(outcome.clone());
        }
    }

    /// The objects with values that were requested from this owner.
    pub(super) fn requested_from(&self, owner: ProcessId) -> Vec<ObjectId> {
        let requested = self.requested.lock();
        requested.iter().filter(|(_, request)| request.owner == owner).map(|(object, _)| *object).collect()
    }

    /// No requested value can arrive any more.
    pub(super) fn fail_requests(&self, error: &TaskError) {
        let requested = std::mem::take(&mut *self.requested.lock());
        let waiting = requested.into_values().flat_map(|request| request.waiting);
        for wanted in waiting.filter_map(|wanted| wanted.upgrade()) {
            wanted.fetched(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::WorkerId;

    use super::*;
    use actinic_actors_engine::runtime::slot::{Waiter, WaiterKey};

    struct Value(ObjectId);

    impl Object for Value {
        fn id(&self) -> ObjectId {
            self.0
        }

        fn is_ready(&self) -> bool {
            true
        }

        fn error(&self) -> Option<TaskError> {
            None
        }

        fn register(&self, _: Waiter) -> Option<WaiterKey> {
            None
        }

        fn unregister(&self, _: WaiterKey) {}

        fn producer(self: Arc<Self>) -> Option<Arc<dyn actinic_actors_engine::runtime::task::Task>> {
            None
        }
    }

    fn process(worker: u32) -> ProcessId {
        ProcessId { node: NodeId(1), worker: WorkerId(worker) }
    }

    #[test]
    fn an_object_that_was_sent_again_stays_pinned() {
        let table = ReferenceTable::new(process(1));
        let object: Arc<dyn Object> = Arc::new(Value(ObjectId::of_return(TaskId(7), 0)));
        table.send_owned(object.clone(), process(2));
        let released = table.on_release(object.id(), process(2), 1);
        assert_eq!(released, [ReferenceEffect::Unpin(object.id())]);
        // Another thread sends the object before the effect is carried out.
        table.send_owned(object.clone(), process(3));
        table.unpin(object.id());
        assert!(table.object(object.id()).is_some());
        table.on_release(object.id(), process(3), 1);
        table.unpin(object.id());
        assert!(table.object(object.id()).is_none());
    }
}
