//! The queue, leases and sums of one scheduling class.
//!
//! After any change to a lease, [`Class::rank`] must be called.

use actinic_actors_base::options::SchedulingStrategy;
use actinic_actors_wire::protocol::{workload::InputSum, ClassId, ClassSpec};
use actinic_gcs::{NodeId, ResourceSet};

use super::{
    durations::DurationEstimator,
    leases::{HeldLease, Slot},
    queue::TaskQueue,
    ready::Ready,
    spread::SpreadNodes,
    waiting::SharedWorkers,
    Entry,
};

pub(super) struct Class<T> {
    pub(super) spec: ClassSpec,
    pub(super) queue: TaskQueue<T>,
    /// The number of all leases.
    pub(super) leases: u32,
    /// The number of leases on other nodes.
    pub(super) remote: u32,
    /// Leases that can be sent tasks.
    pub(super) ready: Ready,
    pub(super) shared: SharedWorkers,
    /// The nodes of the class, if its tasks are to be spread.
    pub(super) spread: Option<SpreadNodes>,
    pub(super) pace: DurationEstimator,
    pub(super) inputs: InputSum,
    /// The number of wanted leases in the last demand that was sent.
    pub(super) notified: u32,
    /// The value of `remote` in the last demand that was sent.
    pub(super) notified_elsewhere: u32,
    /// Why the tasks of this class can never run.
    pub(super) over: Option<&'static str>,
    /// Why no node can serve the class. Reset by the next lease.
    pub(super) unschedulable: Option<String>,
    /// The node with the latest resource shortage, and what it lacks. Reset by the next lease.
    pub(super) short_of: Option<(NodeId, ResourceSet)>,
    /// Whether the class has changed since its demand was computed.
    pub(super) is_touched: bool,
}

impl<T> Class<T> {
    pub(super) fn new(spec: ClassSpec) -> Self {
        let spread = if spec.strategy == SchedulingStrategy::Spread { Some(SpreadNodes::default()) } else { None };
        Self {
            spec,
            queue: TaskQueue::new(),
            leases: 0,
            remote: 0,
            ready: Ready::default(),
            shared: SharedWorkers::default(),
            spread,
            pace: DurationEstimator::default(),
            inputs: InputSum::default(),
            notified: 0,
            notified_elsewhere: 0,
            over: None,
            unschedulable: None,
            short_of: None,
            is_touched: false,
        }
    }

    /// A task will never run, or was lost.
    pub(super) fn leave(&mut self, entry: &Entry<T>) {
        self.pace.leave(entry.key);
        self.forget_inputs(entry);
    }

    /// A task has ended.
    pub(super) fn end(&mut self, entry: &Entry<T>, ran_us: u64) {
        self.pace.end(entry.key, ran_us);
        self.forget_inputs(entry);
    }

    fn forget_inputs(&mut self, entry: &Entry<T>) {
        if let Some(inputs) = &entry.inputs {
            self.inputs.remove(inputs);
        }
    }

    /// Marks the class as changed.
    pub(super) fn touch(&mut self, id: ClassId, touched: &mut Vec<ClassId>) {
        if !self.is_touched {
            self.is_touched = true;
            touched.push(id);
        }
    }

    /// The lease that gets the next task, provided that the lease has room.
    pub(super) fn first(&mut self) -> Option<Slot> {
        match &mut self.spread {
            Some(spread) => spread.first(self.queue.len()),
            None => self.ready.first(),
        }
    }

    /// A lease has ended. `is_idle` tells whether it is returned for lack of tasks.
    pub(super) fn remove(&mut self, slot: Slot, node: NodeId, is_idle: bool) {
        if let Some(spread) = &mut self.spread {
            spread.on_rank(node, slot, self.ready.rank(slot), None);
            spread.on_ended(node, is_idle);
        }
        self.ready.remove(slot);
        self.shared.remove(slot);
    }

    /// Whether the class has queued tasks but no lease. For a spread class, only leases on `node` count.
    pub(super) fn lacks_lease(&self, node: NodeId) -> bool {
        let has_lease = match &self.spread {
            Some(spread) => spread.has_lease(node),
            None => self.leases > 0,
        };
        !has_lease && !self.queue.is_empty()
    }

    /// Updates the position of a changed lease in the heap, and the count of stalled leases.
    pub(super) fn rank(&mut self, slot: Slot, held: &mut HeldLease<T>) {
        let rank = if held.is_usable() { Some(held.rank()) } else { None };
        if let Some(spread) = &mut self.spread {
            spread.on_rank(held.lease.node, slot, self.ready.rank(slot), rank);
        }
        match rank {
            Some(rank) => self.ready.set(slot, rank),
            None => self.ready.remove(slot),
        }
        let stalled_function =
            if held.stall.stalled { held.under_way.front().map(|sent| sent.entry.key) } else { None };
        if stalled_function != held.counted {
            if let Some(key) = &held.counted {
                self.pace.unstall(*key);
            }
            if let Some(key) = &stalled_function {
                self.pace.stall(*key);
            }
            held.counted = stalled_function;
        }
    }
}
