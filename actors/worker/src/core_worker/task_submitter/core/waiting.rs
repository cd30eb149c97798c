//! Sends additional `async` tasks to a worker if all its tasks wait for timers, I/O or other tasks.
//!
//! An `async` task needs no CPU while it waits. So its worker can run other tasks, which would otherwise need a process each. The worker
//! reports how many tasks wait, and the owner sends at most that many more. So their number can double with each report. When a task
//! ends, the next one takes its place.
//!
//! - An additional task starts at once and takes no CPU permit. So it is never stolen, and after a wait it continues regardless of the
//!   other tasks.
//! - A task may compute after it has waited. So workers are shared only if no CPU is free. The owner assumes that for [`SHARE_MS`] after
//!   the node has granted a lease on CPUs that other leases lend.
//! - Only tasks that demand nothing but CPUs and can run again share a worker.

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_wire::protocol::ClassId;
use actinic_gcs::{resources::CPU, Millis, TaskId};
use rustc_hash::FxHashMap;

use super::{Class, Entry, HeldLease, LeaseId, QueuedTask, Slot, TaskSubmitterCore, TaskSubmitterEffect};

/// Limit of the additional tasks at a worker.
pub const ADDITIONAL_MAX: usize = 4_096;
/// Workers are shared for this time after a lease was granted on lent CPUs, in milliseconds. Then the next task needs a new lease,
/// which shows whether CPUs are free.
pub const SHARE_MS: u64 = 1_000;

/// The additional tasks at a worker.
pub(super) struct AdditionalTasks<T> {
    pub(super) tasks: FxHashMap<TaskId, Entry<T>>,
    /// The current limit of additional tasks.
    limit: usize,
}

impl<T> Default for AdditionalTasks<T> {
    fn default() -> Self {
        Self { tasks: FxHashMap::default(), limit: 0 }
    }
}

impl<T> AdditionalTasks<T> {
    /// Removes a task that the worker has refused. The worker gets no further additional tasks.
    pub(super) fn take_back(&mut self, task: &TaskId) -> Option<Entry<T>> {
        let entry = self.tasks.remove(task)?;
        self.limit = 0;
        Some(entry)
    }
}

/// Which workers of a class can be sent additional tasks.
#[derive(Default)]
pub(super) struct SharedWorkers {
    /// The end of the time in which workers are shared.
    until: Millis,
    with_room: SortedSet<Slot>,
    /// Whether the first queued task has to run alone, and is delayed only by additional tasks. These may wait for a long time.
    pub(super) delays_first: bool,
}

impl SharedWorkers {
    /// Call this after a change to the additional tasks of a lease, or to their limit.
    pub(super) fn update<T>(&mut self, slot: Slot, held: &HeldLease<T>) {
        let has_room = held.additional.tasks.len() < held.additional.limit;
        if !held.recalled && !held.runs_one() && has_room {
            self.with_room.insert(slot);
        } else {
            self.with_room.remove(&slot);
        }
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.with_room.remove(&slot);
    }
}

impl<T: QueuedTask> Class<T> {
    /// The worker for the first queued task, if it may be sent as an additional one.
    fn worker_to_share(&self, now: Millis) -> Option<Slot> {
        let first = self.queue.front()?;
        let may_share = now < self.shared.until && first.task.is_async() && !first.runs_alone;
        if !may_share {
            return None;
        }
        self.shared.with_room.first().copied()
    }
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Starts or ends the sharing of a class's workers. `are_lent` means that its next lease is granted on lent CPUs, so no CPU is free.
    pub fn on_cpus_lent(&mut self, now: Millis, class: ClassId, are_lent: bool) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        let can_share = state.spread.is_none() && state.spec.demand.iter().all(|(name, _)| name == CPU);
        state.shared.until = if are_lent && can_share { Millis(now.0 + SHARE_MS) } else { Millis(0) };
    }

    /// A lease's worker reports that all of its `count` tasks wait. A `count` of zero means that some tasks continue.
    pub fn on_waiting_tasks(
        &mut self,
        now: Millis,
        lease: LeaseId,
        count: usize,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) {
        let Some(slot) = self.held.slot_of(lease) else { return };
        let Some(held) = self.held.at(slot) else { return };
        let Some(state) = self.classes.get_mut(&held.class) else { return };
        held.additional.limit = if now >= state.shared.until {
            0
        } else if count == 0 {
            held.additional.tasks.len()
        } else {
            let in_flight_max = 2 * count;
            in_flight_max.saturating_sub(held.under_way.len()).min(ADDITIONAL_MAX)
        };
        state.shared.update(slot, held);
        let class = held.class;
        self.pump(class, effects);
    }

    /// Sends the first queued tasks of a class as additional ones, as far as there is room.
    pub(super) fn send_additional(&mut self, class: ClassId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let now = self.alarms.now();
        let Some(state) = self.classes.get_mut(&class) else { return };
        while let Some(slot) = state.worker_to_share(now) {
            let Some(held) = self.held.at(slot) else { return };
            let Some(entry) = state.queue.pop_front() else { return };
            state.touch(class, &mut self.touched);
            self.queued -= 1;
            if !entry.task.claim() {
                state.leave(&entry);
                effects.push(TaskSubmitterEffect::Discard(entry.task));
                continue;
            }
            let lease = held.lease;
            let worker = held.worker;
            let task = entry.task.clone();
            held.additional.tasks.insert(task.id(), entry);
            state.shared.update(slot, held);
            state.rank(slot, held);
            self.under_way += 1;
            effects.push(TaskSubmitterEffect::Send { lease, worker, task, at_once: false, is_additional: true });
        }
    }
}
