//! A process as a worker: it runs the received tasks one after another.
//!
//! Simulates the run queue of a worker in virtual time. A task that waits for its child tasks frees its place, and its
//! process runs those children that have not started yet.

use std::{cell::Cell, collections::VecDeque, rc::Rc};

use actinic_actors::{
    protocol::{objects::ObjectRequest, LeaseId, ProcessId, StoredId, WorkerToNode},
    sorted::SortedMap,
};
use actinic_gcs::TaskId;

use super::{
    events::{Data, Event, Up},
    World,
};
use crate::{model::MS, plan::SimTask};

/// Results are sent in batches, which form while another thread wakes up.
const TOGETHER_NS: u64 = 40_000;
/// The time for which all tasks must have been blocked before the node is notified: two ticks.
const REST_NS: u64 = 10 * MS;

/// The number that means no lease: for a task that its waiter has run.
const HELPED: u64 = 0;

/// A received task.
#[derive(Clone, Debug)]
struct ReceivedTask {
    owner: ProcessId,
    lease: LeaseId,
    task: SimTask,
    came: u64,
}

/// A task that waits for its children.
struct Parent {
    here: ReceivedTask,
    left: u32,
}

/// The tasks of a worker.
#[derive(Default)]
pub(super) struct WorkerQueue {
    waiting: VecDeque<ReceivedTask>,
    /// Received tasks that wait for their input, by the number of the request.
    pending: SortedMap<u64, ReceivedTask>,
    /// Requests of tasks that were returned in the meantime.
    unneeded: SortedMap<u64, StoredId>,
    /// Inputs that were read and are not needed any more.
    read: Vec<StoredId>,
    wishes: u64,
    /// The number of started tasks, and the number at the last scheduled check.
    begun: u64,
    check_due: Option<u64>,
    serving: Option<LeaseId>,
    /// Children that are not known to have started, with their parents.
    children: VecDeque<SimTask>,
    parents: SortedMap<u64, Parent>,
    parent_of: SortedMap<TaskId, u64>,
    next: u64,
    busy: bool,
    /// The lease that was reported as blocked to the node.
    reported: Option<LeaseId>,
    last_done: u64,
    /// The time for which it ran tasks.
    ran_ns: u64,
}

impl WorkerQueue {
    /// Whether all tasks wait for inputs.
    fn rests(&self) -> bool {
        !self.busy && self.waiting.is_empty() && self.parents.is_empty() && !self.pending.is_empty()
    }

    /// The time for which it ran tasks.
    pub(super) fn ran_ns(&self) -> u64 {
        self.ran_ns
    }
}

impl World {
    /// Tasks have arrived.
    pub(super) fn take_in(&mut self, process: u32, owner: ProcessId, tasks: Vec<(LeaseId, SimTask)>) {
        let came = self.now;
        self.procs[process as usize].parts = false;
        for (_, task) in &tasks {
            self.args_came(process, owner, task.id, &task.refs);
        }
        let run_queue = &mut self.procs[process as usize].run_queue;
        let mut asks = Vec::new();
        for (lease, task) in tasks {
            run_queue.serving = Some(lease);
            let here = ReceivedTask { owner, lease, task, came };
            let Some(input) = here.task.input.as_deref() else {
                run_queue.waiting.push_back(here);
                continue;
            };
            run_queue.wishes += 1;
            let request = run_queue.wishes;
            let stored = input.stored;
            let owner = input.owner;
            let bytes = input.bytes;
            asks.push(ObjectRequest::Pin { request, stored, owner, bytes, is_argument: true });
            run_queue.pending.insert(request, here);
        }
        for ask in asks {
            self.request_object(process, ask);
        }
        self.run_next(process);
    }

    /// The input of a task is available.
    pub(super) fn pinned(&mut self, process: u32, request: u64, is_there: bool) {
        assert!(is_there, "an object is lost only if its nodes are");
        let run_queue = &mut self.procs[process as usize].run_queue;
        match (run_queue.pending.remove(&request), run_queue.unneeded.remove(&request)) {
            (Some(here), _) => run_queue.waiting.push_back(here),
            (None, Some(stored)) => self.request_object(process, ObjectRequest::Unpin(stored)),
            (None, None) => {}
        }
        self.run_next(process);
    }

    /// Like the idle monitor of `CoreWorker`: a worker lends its CPU when all its tasks have been blocked for a while.
    pub(super) fn check_blocked(&mut self, process: u32, begun: u64) {
        let proc = &mut self.procs[process as usize];
        let run_queue = &mut proc.run_queue;
        run_queue.check_due = None;
        let Some(lease) = run_queue.serving.filter(|_| proc.alive && run_queue.rests() && run_queue.reported.is_none())
        else {
            return;
        };
        if run_queue.begun == begun {
            run_queue.reported = Some(lease);
            return self.send_up(process, Up::Frame(WorkerToNode::Blocked(lease)));
        }
        self.report_blocked(process);
    }

    /// Starts the next task, unless one is running.
    fn run_next(&mut self, process: u32) {
        self.begin_next(process);
        self.report_blocked(process);
    }

    fn begin_next(&mut self, process: u32) {
        let now = self.now;
        let run_queue = &mut self.procs[process as usize].run_queue;
        if run_queue.busy {
            return;
        }
        let mut at = now;
        let mut done = Vec::new();
        let mut parents = Vec::new();
        while at < now + TOGETHER_NS && parents.is_empty() {
            let Some(here) = run_queue.waiting.pop_front() else { break };
            at += self.model.run_ns + here.task.ran_ns;
            run_queue.begun += 1;
            run_queue.read.extend(here.task.input.as_deref().map(|input| input.stored));
            if here.task.children > 0 {
                parents.push(here);
                continue;
            }
            let ran_us = (at - here.came.max(run_queue.last_done)) / 1_000;
            run_queue.last_done = at;
            done.push((here.owner, Data::Done { lease: here.lease, task: here.task.id, ran_us, refs: Vec::new() }));
        }
        if done.is_empty() && parents.is_empty() {
            return self.help(process);
        }
        run_queue.busy = true;
        run_queue.ran_ns += at - now;
        for here in parents {
            run_queue.next += 1;
            let left = u32::from(here.task.children);
            run_queue.parents.insert(run_queue.next, Parent { here, left });
        }
        self.queue.at(at, Event::Ran(process, done));
    }

    /// An owner steals tasks that have not started.
    pub(super) fn give_back(&mut self, process: u32, to: ProcessId, lease: LeaseId, tasks: &[TaskId]) {
        let run_queue = &mut self.procs[process as usize].run_queue;
        let mut given = Vec::new();
        run_queue.waiting.retain(|here| {
            let goes = here.owner == to && here.lease == lease && tasks.contains(&here.task.id);
            if goes {
                given.push(here.task.id);
            }
            !goes
        });
        let WorkerQueue { pending, unneeded, .. } = run_queue;
        pending.retain(|request, here| {
            let goes = here.owner == to && here.lease == lease && tasks.contains(&here.task.id);
            if goes {
                given.push(here.task.id);
                unneeded.extend(here.task.input.as_deref().map(|input| (*request, input.stored)));
            }
            !goes
        });
        for task in &given {
            self.args_left(process, *task);
        }
        if !given.is_empty() {
            self.send_data(process, to, vec![Data::GivenBack(lease, given)]);
        }
    }

    /// Notifies the node when the worker becomes blocked or unblocked.
    fn report_blocked(&mut self, process: u32) {
        let run_queue = &mut self.procs[process as usize].run_queue;
        let parent = run_queue.parents.values().next_back().map(|parent| parent.here.lease);
        let waits = if run_queue.rests() { run_queue.reported } else { parent.filter(|_| !run_queue.busy) };
        if run_queue.rests() && run_queue.reported.is_none() && run_queue.check_due.is_none() {
            run_queue.check_due = Some(run_queue.begun);
            let begun = run_queue.begun;
            self.queue.at(self.now + REST_NS, Event::Rest(process, begun));
        }
        let run_queue = &mut self.procs[process as usize].run_queue;
        let request = match (run_queue.reported, waits) {
            (None, Some(lease)) => WorkerToNode::Blocked(lease),
            (Some(lease), None) => WorkerToNode::Unblocked(lease),
            _ => return,
        };
        run_queue.reported = waits;
        self.send_up(process, Up::Frame(request));
    }

    /// Runs a child that has not started, if there is one.
    fn help(&mut self, process: u32) {
        let now = self.now;
        let run_queue = &mut self.procs[process as usize].run_queue;
        while let Some(child) = run_queue.children.pop_front() {
            if actinic_actors::core_worker::task_submitter::core::QueuedTask::claim(&child) {
                run_queue.busy = true;
                let takes = self.model.run_ns + child.ran_ns;
                run_queue.ran_ns += takes;
                let owner = self.procs[process as usize].id;
                let lease = LeaseId { node: owner.node, number: HELPED };
                let done = Data::Done { lease, task: child.id, ran_us: 0, refs: Vec::new() };
                return self.queue.at(now + takes, Event::Ran(process, vec![(owner, done)]));
            }
        }
    }

    /// Tasks have run: notifies their owners, and submits the children of tasks that start to wait.
    pub(super) fn on_ran(&mut self, process: u32, done: Vec<(ProcessId, Data)>) {
        if !self.procs[process as usize].alive {
            return;
        }
        let run_queue = &mut self.procs[process as usize].run_queue;
        run_queue.busy = false;
        let read = std::mem::take(&mut run_queue.read);
        for stored in read {
            self.request_object(process, ObjectRequest::Unpin(stored));
        }
        let mut to: SortedMap<ProcessId, Vec<Data>> = SortedMap::new();
        for (owner, data) in done {
            match data {
                Data::Done { lease, task, .. } if lease.number == HELPED => self.child_is_done(process, task),
                Data::Done { lease, task, ran_us, .. } => {
                    let refs = self.send_result(process, task, owner);
                    to.entry(owner).or_default().push(Data::Done { lease, task, ran_us, refs });
                }
                data => to.entry(owner).or_default().push(data),
            }
        }
        for (owner, data) in to {
            self.send_data(process, owner, data);
        }
        self.begin_parents(process);
        self.run_next(process);
    }

    /// Submits the children of tasks that have just started to wait for them.
    fn begin_parents(&mut self, process: u32) {
        let class = self.plain_class(process);
        let run_queue = &mut self.procs[process as usize].run_queue;
        let mut made = Vec::new();
        let new: Vec<u64> = run_queue.parents.keys().copied().collect();
        for key in new {
            let Some(parent) = run_queue.parents.get_mut(&key).filter(|parent| parent.here.task.children > 0) else {
                continue;
            };
            let count = std::mem::take(&mut parent.here.task.children);
            for number in 0..u32::from(count) {
                // Of one attempt: a parent may run here twice after the loss of its connection.
                let id = parent.here.task.id.child(key << 8 | u64::from(number));
                let ran_ns = parent.here.task.ran_ns;
                let claimed = Some(Rc::new(Cell::new(false)));
                let child =
                    SimTask { id, number, ran_ns, children: 0, bytes: 0, refs: Vec::new(), input: None, claimed };
                run_queue.parent_of.insert(id, key);
                run_queue.children.push_back(child.clone());
                made.push((child, class));
            }
        }
        if !made.is_empty() {
            self.submit_made(process, made);
        }
    }

    /// A child has a result from a worker.
    pub(super) fn child_ended(&mut self, process: u32, task: &SimTask) {
        self.child_is_done(process, task.id);
    }

    fn child_is_done(&mut self, process: u32, child: TaskId) {
        let now = self.now;
        let run_queue = &mut self.procs[process as usize].run_queue;
        let Some(key) = run_queue.parent_of.remove(&child) else {
            assert!(!self.settings.check, "child {child} has ended twice");
            return;
        };
        let Some(parent) = run_queue.parents.get_mut(&key) else { return };
        parent.left -= 1;
        if parent.left > 0 {
            return;
        }
        let Some(Parent { here, .. }) = run_queue.parents.remove(&key) else { return };
        let ran_us = now.saturating_sub(here.came.max(run_queue.last_done)) / 1_000;
        run_queue.last_done = run_queue.last_done.max(now);
        let refs = self.send_result(process, here.task.id, here.owner);
        let done = Data::Done { lease: here.lease, task: here.task.id, ran_us, refs };
        self.send_data(process, here.owner, vec![done]);
    }
}
