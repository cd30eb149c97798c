//! Assigns the tasks of an owner to leased workers, and decides how many leases the owner requests. This module does no I/O.
//!
//! Tasks with the same demand, strategy and labels form a *scheduling class* and share leases. Tasks with large arguments on
//! different nodes are in different classes. For each class, the owner sends its node one number: how many leases it wants in
//! total. The number is absolute, so a repeated or late message does no harm. The node grants leases of workers, and the owner
//! sends tasks directly to them. So one scheduling decision serves many tasks, and no node handles individual tasks.
//!
//! # Rules
//!
//! - **Assignment.** A task goes to the least loaded lease of its class. A lease has room for tasks that take [`PIPELINE_US`]
//!   together. The estimate is the mean duration of each function so far ([`durations`]). So short tasks are sent in batches, and
//!   long ones one at a time.
//! - **Demand.** The owner requests enough leases to finish the queue within [`SPREAD_US`], and never more than it has tasks. It
//!   also requests more if tasks keep waiting at its workers (`overlap`).
//! - **Idle leases.** A lease without tasks is kept for [`LINGER_MS`], since more tasks often follow. If the owner is a worker
//!   whose own tasks have ended, it returns the lease earlier.
//! - **Recall.** A recalled lease gets no more tasks and is returned when it is empty.
//! - **Loans.** A lease that has lent its CPUs is returned when it is empty. Otherwise many such leases would compute at once. The
//!   lease stays if the next task has the same function as the last one, since that task will probably wait, too.
//! - **Resource shortage.** If idle leases of this owner hold resources that another of its classes needs, the node sends a notice.
//!   The owner then returns idle leases at once (`shortage`).
//! - **Stealing.** A lease on which no task has ended for [`STALLED_MS`] has *stalled*. It gets no more tasks, and the owner takes
//!   back the tasks behind the first one (`steal`). The worker returns those that have not started, and they are queued again at
//!   their old place. The first task always stays, so that tasks do not circulate when all workers are slow.
//! - **Lost workers.** A task can end its worker, and all tasks at that worker are lost with it. If there were several, each runs
//!   again alone at its worker, so that the next loss has one cause. Tasks that cannot run again are sent one at a time.
//! - **Waiting tasks.** A worker gets additional `async` tasks if all its tasks wait for timers or I/O ([`waiting`]).
//! - **Helping.** If all tasks that this process has received are waiting, the process runs its own queued tasks (`help`).
//!
//! The cost for each task does not depend on the number of classes and functions, and grows with the logarithm of the number of
//! leases. A class keeps its leases in a heap (`ready`) and its sums up to date. Timers tell when to check a lease (`timer_wheel`).
//!
//! # Invariants
//!
//! - Each task is queued, assigned to exactly one lease, or taken by this process.
//! - A returned lease is never used again.
//! - The latest demand replaces all earlier ones.
//! - The tasks of one fairness key are sent in the order of their submission.

mod admission;
mod class;
mod demand;
pub mod durations;
mod groups;
pub mod help;
mod leases;
pub mod losses;
mod overlap;
mod queue;
mod ready;
mod shortage;
mod siblings;
pub mod spread;
mod stats;
mod steal;
pub mod ticks;
mod timer_wheel;
pub mod waiting;

use std::{collections::VecDeque, sync::Arc};

use actinic_actors_base::sorted::{OrderBy, SortedMap, SortedSet};
use actinic_actors_wire::protocol::{workload::InputBytes, ClassId, ClassSpec, Demand, LeaseId, ProcessId};
use actinic_gcs::{Millis, NodeId, PlacementGroupId, TaskId};

use self::{
    class::Class,
    demand::SentDemands,
    durations::FunctionKey,
    groups::RemovedGroups,
    leases::{HeldLease, Leases, Slot, StallState},
    overlap::Overlap,
    spread::SpreadNodes,
    timer_wheel::{Timer, TimerWheel},
};

/// The total duration of the tasks that a lease has room for, in microseconds.
pub const PIPELINE_US: u64 = 2_000;
/// The target time to finish a queue, in microseconds.
pub const SPREAD_US: u64 = 5_000;
/// Limit of the tasks in flight at one worker, however short they are.
pub const DEPTH_MAX: usize = 512;
/// A lease has stalled when no task has ended for this time although some are in flight, in milliseconds.
pub const STALLED_MS: u64 = 5;
/// Above this number of classes, those without tasks and leases are removed.
pub const CLASSES_MAX: usize = 256;
/// How long a lease without tasks is kept, in milliseconds.
pub const LINGER_MS: u64 = 200;
/// Limit of the requested leases for one class.
pub const WANT_MAX: u32 = 65_536;

/// What the core needs to know of a task.
pub trait QueuedTask {
    fn id(&self) -> TaskId;
    /// Takes the right to send the task. Returns false if it was cancelled, or if a waiting thread has run it.
    fn claim(&self) -> bool;
    /// Whether its function is `async`.
    fn is_async(&self) -> bool {
        false
    }
    /// Whether the task has ended without being sent: it was cancelled, or a waiting thread has run it.
    fn is_over(&self) -> bool {
        false
    }
    /// Whether the task must be the only one at its worker: it may have ended a worker, it cannot run again, or it needs a device for
    /// itself.
    fn runs_alone(&self) -> bool {
        false
    }
    /// Whether tasks at workers wait for this task. An urgent task goes to the front of the queue, ahead of the tasks that need it.
    fn is_urgent(&self) -> bool {
        false
    }
    fn fairness_key(&self) -> Option<Arc<str>> {
        None
    }
    /// Identifies the task's function for the estimate of its duration.
    fn function(&self) -> u64 {
        0
    }
    /// The size and locations of its large arguments.
    fn inputs(&self) -> InputBytes {
        InputBytes::default()
    }
    /// Gives up the right to send the task, since its worker has not started it. Returns false if the task was cancelled meanwhile and
    /// will never run.
    fn put_back(&self) -> bool {
        true
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum TaskSubmitterEffect<T> {
    /// Send the demand to the node.
    Demand(Box<Demand>),
    /// Send a task to a worker.
    Send {
        lease: LeaseId,
        worker: ProcessId,
        /// The task. The core keeps a copy until it has ended.
        task: T,
        /// Whether the worker was idle: then the task is not batched.
        at_once: bool,
        /// Whether the task runs beside the worker's other tasks, which are waiting.
        is_additional: bool,
    },
    /// Ask a worker to return those of these tasks that have not started.
    StealTasks { lease: LeaseId, worker: ProcessId, tasks: Vec<TaskId> },
    /// A stolen task was cancelled meanwhile: it will never run.
    Cancelled(T),
    /// Return a lease to the node.
    Return(LeaseId),
    /// The task can never run, with the reason.
    Infeasible(T, String),
    /// The worker was lost while it had the task.
    Lost {
        task: T,
        worker: ProcessId,
        /// Whether no other task was at the worker, so that this one may be the cause.
        was_alone: bool,
    },
    /// Drop a task that was cancelled, or that a waiting thread has run. Its destructor runs user code, so no lock may be held.
    Discard(T),
}

/// This bit is set in the numbers of tasks that are not urgent.
const NOT_URGENT: u64 = 1 << 63;

/// A task, with its number in the order of the queue: first the urgent tasks, newest first, then the others in the order of submission.
struct Entry<T> {
    number: u64,
    key: FunctionKey,
    runs_alone: bool,
    inputs: Option<Box<InputBytes>>,
    task: T,
}

struct SentTask<T> {
    entry: Entry<T>,
    /// The estimated duration that was added to the lease's load.
    share_us: u64,
}

#[derive(Default)]
struct ClassIndex {
    by_spec: SortedMap<ClassSpec, ClassId>,
    /// The classes in placement groups.
    by_group: SortedSet<(PlacementGroupId, ClassId)>,
    /// The number of the next class.
    next: u32,
}

/// The number of classes that are visited for each cancel, on average.
const CLASSES_PER_CANCEL: usize = 16;

#[derive(Default)]
struct Cancels {
    count: usize,
    /// The value of `count` at the last pass over all classes.
    passed_at: usize,
    /// The value of `count` at the last search of each queue.
    searched_at: SortedMap<ClassId, usize>,
}

pub struct TaskSubmitterCore<T> {
    classes: SortedMap<ClassId, Class<T>>,
    index: ClassIndex,
    held: Leases<T>,
    home: Option<NodeId>,
    removed_groups: RemovedGroups,
    sent: SentDemands,
    submitted: u64,
    /// The number of queued tasks.
    queued: usize,
    /// The number of tasks in flight.
    under_way: usize,
    cancels: Cancels,
    /// Classes that have changed since the last demand was computed.
    touched: Vec<ClassId>,
    /// Leases that have received a first task since the last tick, each with the number of its grant.
    fresh: Vec<(Slot, u64)>,
    /// Classes with a resource shortage, by node, in the order of the notices.
    short: SortedMap<NodeId, VecDeque<ClassId>>,
    /// Classes with tasks that may wait for nodes (`spread`).
    held_back: SortedSet<ClassId>,
    /// Classes that have a lease, and may have requested more (`siblings`).
    growing: SortedSet<ClassId>,
    alarms: TimerWheel,
}

impl<T> Default for TaskSubmitterCore<T> {
    fn default() -> Self {
        Self {
            classes: SortedMap::new(),
            index: ClassIndex::default(),
            held: Leases::default(),
            home: None,
            removed_groups: RemovedGroups::default(),
            sent: SentDemands::default(),
            submitted: 0,
            queued: 0,
            under_way: 0,
            cancels: Cancels::default(),
            touched: Vec::new(),
            fresh: Vec::new(),
            short: SortedMap::new(),
            held_back: SortedSet::new(),
            growing: SortedSet::new(),
            alarms: TimerWheel::default(),
        }
    }
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// A core for a process of the node `home`. Leases of other nodes count as *elsewhere*.
    #[must_use]
    pub fn at(home: NodeId) -> Self {
        Self { home: Some(home), ..Self::default() }
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// Returns the id of the class with this specification, and adds the class if it is new. The caller must then submit a task to it.
    pub fn class(&mut self, spec: &ClassSpec) -> ClassId {
        if let Some(class) = self.index.by_spec.get(spec) {
            return *class;
        }
        let class = ClassId(self.index.next);
        let mut new = Class::new(spec.clone());
        self.index.next += 1;
        self.index.by_spec.insert(spec.clone(), class);
        if let Some(group) = spec.strategy.group() {
            self.index.by_group.insert((group, class));
        }
        new.over = self.refusal_of(&spec.strategy);
        self.classes.insert(class, new);
        class
    }

    /// A task can be sent. Call [`TaskSubmitterCore::settle`] after a batch.
    pub fn on_submit(&mut self, class: ClassId, task: T, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        if let Some(why) = state.over {
            effects.push(TaskSubmitterEffect::Infeasible(task, why.to_owned()));
            return;
        }
        self.submitted += 1;
        let key = state.pace.enter(task.function());
        let inputs = task.inputs();
        let inputs = if inputs.is_empty() { None } else { Some(Box::new(inputs)) };
        if let Some(inputs) = &inputs {
            state.inputs.add(inputs);
        }
        if let Some(spread) = &mut state.spread
            && state.queue.is_empty()
        {
            spread.begin();
        }
        let runs_alone = task.runs_alone();
        if task.is_urgent() {
            // The newest urgent task goes first: the earlier ones may wait for it, each occupying a worker.
            let number = NOT_URGENT - 1 - self.submitted;
            state.queue.insert(Entry { number, key, runs_alone, inputs, task });
        } else {
            let number = NOT_URGENT | self.submitted;
            let fairness_key = task.fairness_key();
            state.queue.push(Entry { number, key, runs_alone, inputs, task }, fairness_key);
        }
        state.touch(class, &mut self.touched);
        self.queued += 1;
        self.pump(class, effects);
    }

    /// A worker was leased.
    pub fn on_granted(
        &mut self,
        now: Millis,
        class: ClassId,
        lease: LeaseId,
        worker: ProcessId,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) {
        let Some(state) = self.classes.get_mut(&class) else {
            self.refuse(class, lease, effects);
            return;
        };
        // If the message is a repetition, the lease is already held.
        let Some(slot) = self.held.insert(now, class, lease, worker) else { return };
        // An unexpected grant means that the node has an outdated demand: messages from several threads can overtake each other.
        let is_unexpected = state.notified == 0;
        state.leases += 1;
        state.pace.overlap = Overlap::default();
        state.unschedulable = None;
        if self.home.is_some_and(|home| lease.node != home) {
            state.remote += 1;
        }
        state.touch(class, &mut self.touched);
        if let Some(spread) = &mut state.spread {
            spread.on_granted(lease.node);
        }
        if let Some(held) = self.held.at(slot) {
            state.rank(slot, held);
        }
        self.linger(slot);
        self.fed(class);
        self.pump(class, effects);
        if is_unexpected {
            self.notify_now(class, effects);
        }
        self.make_way_if_idle(slot, lease, effects);
    }

    /// A task was cancelled. If it was never sent, it may still be queued, and then it still counts for the demand of its class.
    pub fn on_cancelled(&mut self, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        self.cancels.count += 1;
        self.discard_cancelled(effects);
        self.settle(effects);
    }

    /// Removes cancelled tasks from the queues, once enough cancels have occurred to justify a pass over all classes.
    fn discard_cancelled(&mut self, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let cancels = &mut self.cancels;
        if self.queued == 0 {
            return;
        }
        let visits_earned = (cancels.count - cancels.passed_at) * CLASSES_PER_CANCEL;
        let visits_needed = self.classes.len().min(self.queued);
        if visits_earned < visits_needed {
            return;
        }
        cancels.passed_at = cancels.count;
        for (id, state) in self.classes.iter_mut().filter(|(_, state)| !state.queue.is_empty()) {
            let searched_at = cancels.searched_at.entry(*id).or_insert(0);
            // A queue is searched once the cancels reach half its length. So the cost of a cancel is constant on average.
            let cancels_since_search = cancels.count - *searched_at;
            if 2 * cancels_since_search < state.queue.len() {
                continue;
            }
            *searched_at = cancels.count;
            let over = state.queue.remove(|entry| entry.task.is_over());
            if !over.is_empty() {
                state.touch(*id, &mut self.touched);
            }
            self.queued -= over.len();
            for entry in &over {
                state.leave(entry);
            }
            effects.extend(over.into_iter().map(|entry| TaskSubmitterEffect::Discard(entry.task)));
        }
    }

    /// The node recalls a lease.
    pub fn on_recalled(&mut self, lease: LeaseId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(slot) = self.held.slot_of(lease) else { return };
        let Some(held) = self.held.at(slot) else { return };
        held.recalled = true;
        if held.is_empty() {
            self.give_up(slot, effects);
            return;
        }
        steal::ask(held, effects);
        if let Some(state) = self.classes.get_mut(&held.class) {
            state.shared.remove(slot);
            state.rank(slot, held);
        }
    }

    /// A lease has lent its CPUs for a while.
    pub fn on_long_loan(&mut self, lease: LeaseId) {
        let held = self.held.slot_of(lease).and_then(|slot| self.held.at(slot));
        if let Some(held) = held {
            held.has_lent = true;
        }
    }

    /// A task has ended after `ran_us` microseconds. Returns it if it was in flight under this lease.
    pub fn on_done(
        &mut self,
        now: Millis,
        lease: LeaseId,
        task: TaskId,
        ran_us: u64,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) -> Option<T> {
        self.on_ended(now, lease, task, Some(ran_us), effects)
    }

    /// A task could not be sent to its worker. Returns it if it was in flight under this lease.
    pub fn on_not_sent(
        &mut self,
        now: Millis,
        lease: LeaseId,
        task: TaskId,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) -> Option<T> {
        self.on_ended(now, lease, task, None, effects)
    }

    /// A task is no longer in flight. `ran_us` is `None` if it has not run.
    fn on_ended(
        &mut self,
        now: Millis,
        lease: LeaseId,
        task: TaskId,
        ran_us: Option<u64>,
        effects: &mut Vec<TaskSubmitterEffect<T>>,
    ) -> Option<T> {
        let slot = self.held.slot_of(lease)?;
        let held = self.held.at(slot)?;
        let done = match held.additional.tasks.remove(&task) {
            Some(done) => done,
            None => {
                // The task is usually the oldest one, so the search is short.
                let at = held.under_way.iter().position(|sent| sent.entry.task.id() == task)?;
                let sent = held.remove(at)?;
                let moved_at = if held.under_way.is_empty() { None } else { Some(now) };
                held.stall = StallState { moved_at, ..StallState::default() };
                sent.entry
            }
        };
        self.under_way -= 1;
        let class = held.class;
        let is_empty = held.is_empty();
        let mut must_return = held.recalled;
        if is_empty {
            held.idle_since = now;
        }
        if let Some(state) = self.classes.get_mut(&class) {
            state.rank(slot, held);
            state.shared.update(slot, held);
            if held.has_lent {
                let is_same_function_next = state.queue.front().is_some_and(|next| next.key == done.key);
                must_return |= !is_same_function_next;
            }
            match ran_us {
                Some(ran_us) => state.end(&done, ran_us),
                None => state.leave(&done),
            }
            state.touch(class, &mut self.touched);
        }
        if is_empty {
            self.on_empty(slot, must_return, effects);
        }
        self.pump(class, effects);
        self.make_way_if_idle(slot, lease, effects);
        Some(done.task)
    }

    /// A node was lost. The ends of its workers are reported later. Until then its leases get no task: each such task would use up a retry.
    pub fn on_node_died(&mut self, node: NodeId) {
        let lost: Vec<Slot> =
            self.held.iter().filter(|(_, held)| held.worker.node == node).map(|(slot, _)| slot).collect();
        for slot in lost {
            let Some(held) = self.held.at(slot) else { continue };
            // The lease is treated as recalled, since a recalled lease gets no more tasks.
            held.recalled = true;
            if let Some(state) = self.classes.get_mut(&held.class) {
                state.shared.remove(slot);
                state.rank(slot, held);
            }
        }
    }

    /// A process has ended, and with it all leases of that worker.
    pub fn on_process_died(&mut self, process: ProcessId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let worker_leases = self.held.iter().filter(|(_, held)| held.worker == process);
        let mut lost: Vec<(LeaseId, Slot)> = worker_leases.map(|(slot, held)| (held.lease, slot)).collect();
        lost.order();
        for (_, slot) in lost {
            let is_idle = false;
            let Some(held) = self.remove(slot, is_idle) else { continue };
            let mut entries: Vec<_> = held.additional.tasks.into_values().collect();
            entries.extend(held.under_way.into_iter().map(|sent| sent.entry));
            entries.order_by_key(|entry| entry.number);
            self.under_way -= entries.len();
            if let Some(state) = self.classes.get_mut(&held.class) {
                for entry in &entries {
                    state.leave(entry);
                }
            }
            let was_alone = entries.len() == 1;
            effects.extend(entries.into_iter().map(|entry| TaskSubmitterEffect::Lost {
                task: entry.task,
                worker: process,
                was_alone,
            }));
        }
    }

    /// No node can serve the class at present.
    pub fn on_unschedulable(&mut self, class: ClassId, reason: String) {
        if let Some(state) = self.classes.get_mut(&class) {
            state.unschedulable = Some(reason);
        }
    }

    /// No node can ever serve the class: its queued tasks fail.
    pub fn on_infeasible(&mut self, class: ClassId, reason: &str, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        let entries = state.queue.remove(|_| true);
        self.queued -= entries.len();
        for entry in &entries {
            state.leave(entry);
        }
        state.touch(class, &mut self.touched);
        // The notice may come from a global scheduler, so this process's node must learn that the leases are no longer wanted. The node
        // answers each demand of an infeasible class with another notice, so an unchanged demand is not sent again.
        self.notify_if_less(class, effects);
        effects.extend(entries.into_iter().map(|entry| TaskSubmitterEffect::Infeasible(entry.task, reason.to_owned())));
    }

    /// Time has passed: returns idle leases, and steals tasks that wait behind a long one.
    pub fn on_time(&mut self, now: Millis, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        self.watch_fresh(now);
        let mut busy = Vec::new();
        for (timer, slot, granted) in self.alarms.take(now) {
            match timer {
                Timer::Idle => self.look_whether_idle(now, slot, granted, effects),
                Timer::Busy => busy.push((slot, granted)),
            }
        }
        for (slot, granted) in busy {
            self.look_whether_stalled(now, slot, granted, effects);
        }
        self.end_overdue_waits(now, effects);
        self.make_way_for_siblings(effects);
        self.discard_cancelled(effects);
        self.repeat_demands(now, effects);
        self.admit(now);
        self.settle(effects);
    }

    /// The parents of this core's tasks have ended, so no further tasks follow soon. Returns the idle leases to the node.
    pub fn on_parents_ended(&mut self, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        if self.queued == 0 {
            let idle: Vec<Slot> = self.held.iter().filter(|(_, held)| held.is_empty()).map(|(slot, _)| slot).collect();
            for slot in idle {
                self.give_up(slot, effects);
            }
            self.settle(effects);
        }
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    /// Sends tasks while there is room.
    fn pump(&mut self, class: ClassId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        state.shared.delays_first = false;
        while let Some(next_task) = state.queue.front() {
            let share_us = state.pace.share_us(next_task.key);
            let runs_alone = next_task.runs_alone;
            let Some(slot) = state.first() else {
                state.pace.overlap.on_full(state.pace.open(), state.pace.mean_us());
                if state.spread.as_ref().is_some_and(SpreadNodes::holds_back) {
                    self.held_back.insert(class);
                }
                self.send_additional(class, effects);
                return;
            };
            let Some(held) = self.held.at(slot) else { return };
            let lacks_empty_lease = runs_alone && !held.is_empty();
            if !held.has_room(share_us) || lacks_empty_lease {
                state.pace.overlap.on_full(state.pace.open(), state.pace.mean_us());
                state.shared.delays_first = held.under_way.is_empty();
                let Some(spread) = &mut state.spread else {
                    self.send_additional(class, effects);
                    return;
                };
                spread.set_busy(held.lease.node);
                continue;
            }
            let Some(entry) = state.queue.pop_front() else { return };
            self.queued -= 1;
            if !entry.task.claim() {
                state.leave(&entry);
                effects.push(TaskSubmitterEffect::Discard(entry.task));
                continue;
            }
            let at_once = held.under_way.is_empty();
            let open_us = state.pace.open().saturating_mul(share_us);
            let is_queue_brief = open_us <= SPREAD_US * u64::from(state.leases);
            if is_queue_brief || state.queue.is_empty() {
                let is_behind_others = !at_once;
                state.pace.overlap.mean_us = state.pace.mean_us().unwrap_or(0);
                state.pace.overlap.on_sent(share_us, is_behind_others, state.pace.open(), state.leases);
            }
            if at_once {
                held.stall.moved_at = None;
                held.stall.requests = 0;
                if !held.is_fresh {
                    held.is_fresh = true;
                    self.fresh.push((slot, held.granted));
                }
            }
            let lease = held.lease;
            let worker = held.worker;
            let task = entry.task.clone();
            held.load_us += share_us;
            held.under_way.push_back(SentTask { entry, share_us });
            self.under_way += 1;
            state.rank(slot, held);
            state.shared.update(slot, held);
            if let Some(spread) = &mut state.spread {
                spread.on_sent(lease.node);
            }
            effects.push(TaskSubmitterEffect::Send { lease, worker, task, at_once, is_additional: false });
        }
    }

    /// A lease has become empty.
    fn on_empty(&mut self, slot: Slot, must_return: bool, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        if must_return {
            self.give_up(slot, effects);
        } else {
            self.linger(slot);
        }
    }

    /// Sets the timer for the return of an empty lease.
    fn linger(&mut self, slot: Slot) {
        let Some(held) = self.held.at(slot) else { return };
        if !held.is_lingering {
            held.is_lingering = true;
            self.alarms.set(Millis(held.idle_since.0 + LINGER_MS), (Timer::Idle, slot, held.granted));
        }
    }

    /// The idle timer of a lease has fired. `granted` is the number of its grant, since the slot may have been reused.
    fn look_whether_idle(&mut self, now: Millis, slot: Slot, granted: u64, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(held) = self.held.at(slot).filter(|held| held.granted == granted) else { return };
        held.is_lingering = false;
        if self.classes.get(&held.class).is_some_and(|state| !state.queue.is_empty()) {
            // Tasks are kept back for other nodes, and this lease may have to run them in the end.
            held.idle_since = now;
        }
        if !held.is_empty() {
            return;
        }
        let has_lingered = now.0 >= held.idle_since.0 + LINGER_MS;
        if has_lingered {
            self.give_back(slot, effects);
        } else {
            self.linger(slot);
        }
    }

    /// Removes a lease. `is_idle` tells whether it is returned for lack of tasks.
    fn remove(&mut self, slot: Slot, is_idle: bool) -> Option<HeldLease<T>> {
        let held = self.held.remove(slot)?;
        if let Some(state) = self.classes.get_mut(&held.class) {
            state.remove(slot, held.lease.node, is_idle);
            state.leases -= 1;
            state.pace.overlap = Overlap::default();
            if self.home.is_some_and(|home| held.lease.node != home) {
                state.remote -= 1;
            }
            if let Some(key) = &held.counted {
                state.pace.unstall(*key);
            }
            state.touch(held.class, &mut self.touched);
        }
        Some(held)
    }

    /// Returns a lease early, for example after a recall. If fewer leases are wanted now, the node is told first. Otherwise the node would
    /// grant the same resources to this owner again, and not to the owner that needs them.
    fn give_up(&mut self, slot: Slot, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let is_idle = false;
        if let Some(held) = self.remove(slot, is_idle) {
            self.notify_if_less(held.class, effects);
            effects.push(TaskSubmitterEffect::Return(held.lease));
        }
    }

    /// Returns a lease for lack of tasks.
    fn give_back(&mut self, slot: Slot, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let is_idle = true;
        if let Some(held) = self.remove(slot, is_idle) {
            effects.push(TaskSubmitterEffect::Return(held.lease));
        }
    }
}

#[cfg(test)]
mod tests;
