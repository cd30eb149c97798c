//! Detects stalled leases, and takes back the tasks that wait behind a long one.
//!
//! The owner asks the worker to return such tasks. Each stays assigned to its lease until the worker returns it, finishes it, or is lost.
//! So a task is queued again only once, and only if it has not started.
//!
//! A worker does not return a task that has not arrived yet. So the owner repeats the request while the lease is stalled, and doubles
//! the interval each time.

use actinic_actors_wire::protocol::LeaseId;
use actinic_gcs::{Millis, TaskId};

use super::{HeldLease, QueuedTask, Slot, StallState, TaskSubmitterCore, TaskSubmitterEffect, Timer, STALLED_MS};

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Sets stall timers for the leases that have received a first task since the last tick.
    pub(super) fn watch_fresh(&mut self, now: Millis) {
        let mut fresh = std::mem::take(&mut self.fresh);
        for (slot, granted) in fresh.drain(..) {
            let Some(held) = self.held.at(slot).filter(|held| held.granted == granted) else { continue };
            held.is_fresh = false;
            if held.under_way.is_empty() {
                continue;
            }
            let moved_at = *held.stall.moved_at.get_or_insert(now);
            if !held.is_watched {
                held.is_watched = true;
                self.alarms.set(Millis(moved_at.0 + STALLED_MS), (Timer::Busy, slot, granted));
            }
        }
        self.fresh = fresh;
    }

    /// Steals the tasks behind the first one if the lease has stalled.
    pub(super) fn look_whether_stalled(
        &mut self,
        now: Millis,
        slot: Slot,
        granted: u64,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) {
        let Some(held) = self.held.at(slot).filter(|held| held.granted == granted) else { return };
        if held.under_way.is_empty() {
            held.is_watched = false;
            return;
        }
        held.is_watched = true;
        let moved_at = *held.stall.moved_at.get_or_insert(now);
        let stalls_at = moved_at.0 + STALLED_MS;
        let has_stalled = now.0 >= stalls_at;
        let next_check = if has_stalled { now.0 + STALLED_MS } else { stalls_at };
        if has_stalled {
            let doublings = held.stall.requests.min(32);
            let backoff_ms = STALLED_MS << doublings;
            if now.0 >= moved_at.0 + backoff_ms {
                ask(held, effects);
            }
            let was_stalled = std::mem::replace(&mut held.stall.stalled, true);
            if !was_stalled && let Some(state) = self.classes.get_mut(&held.class) {
                state.rank(slot, held);
                state.touch(held.class, &mut self.touched);
            }
        }
        self.alarms.set(Millis(next_check), (Timer::Busy, slot, granted));
    }

    /// A worker has returned tasks that had not started. They are queued again at their old place.
    pub fn on_tasks_stolen(
        &mut self,
        now: Millis,
        lease: LeaseId,
        tasks: &[TaskId],
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) {
        let Some(slot) = self.held.slot_of(lease) else { return };
        let Some(held) = self.held.at(slot) else { return };
        let Some(state) = self.classes.get_mut(&held.class) else { return };
        for task in tasks {
            let at = held.under_way.iter().position(|sent| sent.entry.task.id() == *task);
            let entry = match at {
                Some(at) => held.remove(at).map(|sent| sent.entry),
                // The worker of an expired lease also returns additional tasks.
                None => held.additional.take_back(task),
            };
            let Some(entry) = entry else { continue };
            self.under_way -= 1;
            let is_queued_again = entry.task.put_back();
            if is_queued_again {
                state.queue.insert(entry);
                self.queued += 1;
            } else {
                state.leave(&entry);
                effects.push(TaskSubmitterEffect::Cancelled(entry.task));
            }
        }
        let class = held.class;
        let is_empty = held.is_empty();
        let recalled = held.recalled;
        if held.under_way.is_empty() {
            held.idle_since = now;
            held.stall = StallState::default();
        }
        state.shared.update(slot, held);
        state.rank(slot, held);
        state.touch(class, &mut self.touched);
        if is_empty {
            self.on_empty(slot, recalled, effects);
        }
        self.pump(class, effects);
        self.make_way_if_idle(slot, lease, effects);
    }
}

/// Asks for the tasks behind the first one of a lease.
pub(super) fn ask<T: QueuedTask>(held: &mut HeldLease<T>, effects: &mut Vec<TaskSubmitterEffect<T>>) {
    if held.under_way.len() < 2 {
        return;
    }
    held.stall.requests += 1;
    let tasks = held.under_way.iter().skip(1).map(|sent| sent.entry.task.id()).collect();
    effects.push(TaskSubmitterEffect::StealTasks { lease: held.lease, worker: held.worker, tasks });
}
