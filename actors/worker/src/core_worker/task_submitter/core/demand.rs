//! Computes how many leases an owner wants, and tells the node when that changes.

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::protocol::{workload::Workload, ClassId, ClassSpec, Demand, LeaseId};
use actinic_gcs::{resources::CPU, Millis, Quantity};

use super::{admission::Admission, Class, QueuedTask, TaskSubmitterCore, TaskSubmitterEffect, CLASSES_MAX, WANT_MAX};

/// The class of the ordinary tasks. It needs no admission, and it is never removed.
const FIRST_CLASS: ClassId = ClassId(0);

/// Interval between repetitions of an unmet demand.
const REPEAT_MS: u64 = 1_000;

/// Limit of the workers for short tasks that demand no resources. Nothing else limits them, and more processes make each task slower.
const UNCOUNTED_WORKERS_MAX: u64 = 16;

/// The least time that an owner needs for each task, in microseconds.
const SEND_US: u64 = 2;
/// As `SEND_US`, for a task that is not sent in a batch.
const ROUND_TRIP_US: u64 = 10;

/// The state of the demands that this owner sends to its node.
pub(super) struct SentDemands {
    /// The number of the last demand.
    revision: u64,
    /// When to repeat the unmet demands.
    repeat_at: Millis,
    admission: Admission,
}

impl Default for SentDemands {
    fn default() -> Self {
        Self { revision: 0, repeat_at: Millis(REPEAT_MS), admission: Admission::default() }
    }
}

impl SentDemands {
    /// Whether a class may send a changed demand now. If not, the class is queued for admission.
    fn admits<T>(&mut self, id: ClassId, class: &Class<T>) -> bool {
        id == FIRST_CLASS || class.notified > 0 || class.leases > 0 || self.admission.admits(id, &class.spec)
    }

    /// Sends a new demand of a class.
    fn send<T>(&mut self, id: ClassId, class: &mut Class<T>, want: u32, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        self.revision += 1;
        let demand = record_demand(id, class, want, self.revision);
        effects.push(TaskSubmitterEffect::Demand(Box::new(demand)));
    }
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Lets further classes send their demand.
    pub(super) fn admit(&mut self, now: Millis) {
        let is_unmet = |id| {
            let Some(class) = self.classes.get(&id) else { return false };
            class.leases == 0 && !class.queue.is_empty()
        };
        for id in self.sent.admission.on_time(now, is_unmet) {
            if let Some(class) = self.classes.get_mut(&id) {
                class.touch(id, &mut self.touched);
            }
        }
    }

    /// Sends the demands of all changed classes to the node. Call it once after a batch of events.
    pub fn settle(&mut self, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let mut touched = std::mem::take(&mut self.touched);
        touched.order();
        for id in touched.drain(..) {
            let Some(class) = self.classes.get_mut(&id) else { continue };
            class.is_touched = false;
            let want = wanted(class);
            let has_changed = want != class.notified || class.remote != class.notified_elsewhere;
            if has_changed && self.sent.admits(id, class) {
                self.sent.send(id, class, want, effects);
            }
            if class.further_leases() > 0 {
                self.growing.insert(id);
            }
            if self.classes.len() > CLASSES_MAX {
                self.remove_if_unused(id);
            }
        }
        self.touched = touched;
    }

    /// Removes a class without tasks, leases and demand. The first class always stays.
    fn remove_if_unused(&mut self, id: ClassId) {
        if id == FIRST_CLASS {
            return;
        }
        let Some(class) = self.classes.get(&id) else { return };
        let is_unused = class.queue.is_empty() && class.leases == 0 && class.notified == 0;
        if !is_unused {
            return;
        }
        let Some(removed) = self.classes.remove(&id) else { return };
        self.index.by_spec.remove(&removed.spec);
        if let Some(group) = removed.spec.strategy.group() {
            self.index.by_group.remove(&(group, id));
        }
        self.cancels.searched_at.remove(&id);
    }

    /// Refuses a lease for a class that was removed meanwhile. The node that granted it has an outdated demand.
    pub(super) fn refuse(&mut self, class: ClassId, lease: LeaseId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        self.sent.revision += 1;
        let revision = self.sent.revision;
        let spec = ClassSpec::default();
        let work = Workload::default();
        let zero_demand = Demand { class, spec, want: 0, elsewhere: 0, work, revision };
        effects.extend([TaskSubmitterEffect::Demand(Box::new(zero_demand)), TaskSubmitterEffect::Return(lease)]);
    }

    /// Sends the demand of a class at once if it has decreased.
    pub(super) fn notify_if_less(&mut self, id: ClassId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(class) = self.classes.get_mut(&id) else { return };
        let want = wanted(class);
        if want < class.notified {
            self.sent.send(id, class, want, effects);
        }
    }

    /// Sends the demand of a class at once, changed or not.
    pub(super) fn notify_now(&mut self, id: ClassId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(class) = self.classes.get_mut(&id) else { return };
        let want = wanted(class);
        self.sent.send(id, class, want, effects);
    }

    /// Repeats the demands of all classes without a lease, since a node ignores demands beyond its limit for one process.
    pub(super) fn repeat_demands(&mut self, now: Millis, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        if now < self.sent.repeat_at || self.queued == 0 {
            return;
        }
        self.sent.repeat_at = Millis(now.0 + REPEAT_MS);
        let unmet: Vec<ClassId> = self
            .classes
            .iter()
            .filter(|(_, class)| class.leases == 0 && class.notified > 0 && !class.queue.is_empty())
            .map(|(id, _)| *id)
            .collect();
        for class in unmet {
            self.notify_now(class, effects);
        }
    }

    /// Sends the demand of a class at once if the node has no demand for that class. Returns whether the demand was sent.
    pub fn settle_new(&mut self, id: ClassId, effects: &mut Vec<TaskSubmitterEffect<T>>) -> bool {
        let Some(class) = self.classes.get_mut(&id) else { return false };
        let is_new = class.notified == 0 && !class.queue.is_empty();
        if !is_new || !self.sent.admits(id, class) {
            return false;
        }
        let want = wanted(class);
        self.sent.send(id, class, want, effects);
        true
    }
}

/// Records and returns the new demand.
fn record_demand<T>(id: ClassId, class: &mut Class<T>, want: u32, revision: u64) -> Demand {
    class.notified = want;
    class.notified_elsewhere = class.remote;
    let tasks = class.pace.open();
    let task_us = class.pace.mean_us().map_or(0, |mean_us| mean_us.max(1));
    let work = Workload { tasks, task_us, inputs: class.inputs.mean(tasks as usize) };
    Demand { class: id, spec: class.spec.clone(), want, elsewhere: class.remote, work, revision }
}

/// Limit of the workers for short tasks. Workers with less than one CPU each share processors, so the owner requests only as many as it
/// can keep busy.
fn short_workers_max<T>(class: &Class<T>) -> u64 {
    let demand = &class.spec.demand;
    if demand.is_empty() {
        UNCOUNTED_WORKERS_MAX
    } else if demand.of(CPU) < Quantity::ONE {
        let kept_busy = class.pace.mean_us().unwrap_or(0) / SEND_US;
        UNCOUNTED_WORKERS_MAX.max(kept_busy)
    } else {
        u64::MAX
    }
}

/// The total number of leases wanted.
fn wanted<T>(class: &Class<T>) -> u32 {
    let kept_busy = class.pace.overlap.mean_us / ROUND_TRIP_US;
    let for_overlap = class.pace.overlap.workers(class.leases);
    let workers_max = kept_busy.min(short_workers_max(class)).min(u64::from(WANT_MAX));
    let for_pipelines = for_overlap.min(workers_max) as u32;
    wanted_for_queue(class).max(for_pipelines)
}

/// The number of leases needed to finish all tasks in time. While tasks are queued, all held leases count as needed.
fn wanted_for_queue<T>(class: &Class<T>) -> u32 {
    if class.queue.is_empty() {
        // A lease that arrives after the demand has ended is returned unused. If it counted as wanted, the node would grant it
        // again and again.
        return class.leases.min(class.notified).min(WANT_MAX);
    }
    // A stalled lease cannot serve other tasks, whatever its task was expected to take.
    let stalled = class.pace.stalled_short();
    // A worker that waits for a processor also stalls. So stalled workers count towards the limit; otherwise each replacement would
    // stall further workers.
    let unstalled_max = short_workers_max(class).saturating_sub(stalled).max(1);
    let for_duration = class.pace.workers(unstalled_max) + stalled;
    let held = u64::from(class.leases);
    let for_first_task = if class.shared.delays_first { held + 1 } else { held };
    let one_per_task = class.pace.open().max(1);
    let needed = for_duration.max(for_first_task).clamp(1, one_per_task);
    let for_spread = class.spread.as_ref().map_or(0, |spread| spread.wanted(class.leases, class.queue.len()));
    let wanted = held.max(needed).max(for_spread);
    wanted.min(u64::from(WANT_MAX)) as u32
}
