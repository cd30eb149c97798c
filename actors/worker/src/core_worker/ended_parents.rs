//! Tracks the attempts of tasks that have ended before their children.
//!
//! A cancel of such a task has to reach its children. The task's worker keeps the list of children and notifies the task's owner,
//! which remembers the worker. If that worker is lost, the workers of the running children take its place.
//!
//! If the result of such a task has no reference, no process can recover the children. They are *unreturned*. If the worker is then
//! lost, the task's owner reports the loss.
//!
//! Invariant: all processes remember the latest tasks only.

use std::sync::{Arc, Weak};

use actinic_actors_base::{
    recent::{push_pruned, Recent},
    report,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_engine::runtime::{
    cancel,
    task::{FunctionName, Task, TaskKind, TaskState},
    task_registry::Children,
};
use actinic_actors_wire::protocol::{CancelMode, ProcessId, WorkerToWorker};
use actinic_gcs::TaskId;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::{lineage::Lineage, node_link::NodeLink, peer_connections::PeerConnections, user_code::RunsUserCode};

/// Number of ended tasks that are remembered.
const ENDED_MAX: usize = 16_384;

/// What one process remembers about tasks that have ended before their children.
#[derive(Default)]
pub(super) struct EndedParents {
    /// The children of tasks that ran here for other processes.
    children: Mutex<Recent<TaskId, Children, ENDED_MAX>>,
    /// The workers of this process's tasks. Each attempt may have run on a different worker.
    workers: Mutex<Recent<TaskId, Workers, ENDED_MAX>>,
    /// The functions of this process that were cancelled with force. A worker can report their children afterwards.
    forced: Mutex<Recent<TaskId, (), ENDED_MAX>>,
    /// The owners that got a [`WorkerToWorker::UnreturnedChildren`] from this process. That message is sent under this lock.
    warned_owners: Mutex<SortedSet<ProcessId>>,
    /// The tasks that were unfinished when their parent function ended. The task submitter does not know those that run in this process.
    left_behind: Mutex<Vec<Weak<dyn Task>>>,
    /// The workers that have sent `UnreturnedChildren` to this process, each with the name of the parent function.
    unreturned: Mutex<SortedMap<ProcessId, String>>,
}

type Workers = SmallVec<ProcessId, 1>;

impl EndedParents {
    fn add_children(&self, task: TaskId, children: Children) {
        let mut by_task = self.children.lock();
        // An earlier attempt may have run here, too.
        if let Some(earlier) = by_task.remove(&task) {
            children.append(&earlier);
        }
        by_task.insert(task, children);
    }

    fn add_worker(&self, task: TaskId, worker: ProcessId) {
        let mut by_task = self.workers.lock();
        let mut workers = by_task.remove(&task).unwrap_or_default();
        if !workers.contains(&worker) {
            workers.push(worker);
        }
        by_task.insert(task, workers);
    }

    pub(super) fn on_forced(&self, task: TaskId) {
        self.forced.lock().insert(task, ());
    }

    fn is_forced(&self, task: TaskId) -> bool {
        self.forced.lock().contains(&task)
    }

    pub(super) fn on_unreturned_children(&self, worker: ProcessId, parent: Option<String>) {
        if let Some(parent) = parent {
            self.unreturned.lock().insert(worker, parent);
        } else {
            self.unreturned.lock().remove(&worker);
        }
    }

    pub(super) fn on_process_died(&self, worker: ProcessId, reason: &str) {
        let Some(parent) = self.unreturned.lock().remove(&worker) else { return };
        report::warn(&format!(
            "worker {worker} was lost ({reason}), and with it unfinished tasks that `{parent}` had submitted before it returned. \
             They do not run again; let `{parent}` wait for them, or return their references"
        ));
    }

    fn take_workers(&self, task: TaskId) -> Workers {
        self.workers.lock().remove(&task).unwrap_or_default()
    }
}

fn is_function(task: &Arc<dyn Task>) -> bool {
    task.head().kind() == TaskKind::Function
}

fn remove_dropped(tasks: &mut Vec<Weak<dyn Task>>) {
    tasks.retain(|task| task.strong_count() > 0);
}

/// Passes cancels to the children of ended tasks.
pub struct ChildCancels {
    pub(super) peers: Arc<PeerConnections>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) ended_parents: EndedParents,
}

impl RunsUserCode for ChildCancels {
    fn link(&self) -> &NodeLink {
        &self.peers.link
    }
}

impl ChildCancels {
    /// Remembers the children of a task of `owner` that is done here. Call this before the owner is told. If the task is a function that
    /// leaves unfinished tasks behind, returns the function's name.
    pub(super) fn remember_children(&self, task: &Weak<dyn Task>, owner: ProcessId) -> Option<FunctionName> {
        let task = task.upgrade()?;
        let head = task.head();
        let children = head.children()?;
        let unfinished = self.keep_children(head.id, children, &[owner]);
        let leaves_tasks = is_function(&task) && task.stream().is_none() && unfinished.iter().any(is_function);
        if !leaves_tasks {
            return None;
        }
        for child in unfinished.iter().filter(|child| is_function(child)) {
            let mut left_behind = self.ended_parents.left_behind.lock();
            push_pruned(&mut left_behind, Arc::downgrade(child), remove_dropped);
        }
        Some(head.function())
    }

    /// The function `parent` has left unfinished tasks behind, and its result contains no reference. Notifies the function's owner, once.
    pub(super) fn on_unreturned(&self, parent: &str, owner: ProcessId) {
        let mut owners = self.ended_parents.warned_owners.lock();
        let is_first_warning = owners.insert(owner);
        if is_first_warning {
            let _ = self.peers.send_soon(owner, &WorkerToWorker::UnreturnedChildren(Some(parent.to_owned())), false);
        }
    }

    /// No task of this process is queued or at a worker. Withdraws the `UnreturnedChildren` warnings if all children have ended.
    /// Returns `false` if a warning remains because a child still runs here. The check must then be repeated.
    pub(super) fn on_none_submitted(&self) -> bool {
        // Declared first, so that the tasks are dropped after the locks are released. Their destructors may run user code.
        let mut children: Vec<Arc<dyn Task>> = Vec::new();
        let mut owners = self.ended_parents.warned_owners.lock();
        let mut left_behind = self.ended_parents.left_behind.lock();
        while let Some(last) = left_behind.last() {
            if let Some(child) = last.upgrade() {
                let is_done = child.head().state() == TaskState::Done;
                children.push(child);
                if !is_done {
                    return owners.is_empty();
                }
            }
            left_behind.pop();
        }
        let warned = std::mem::take(&mut *owners);
        for owner in warned {
            let _ = self.peers.send_soon(owner, &WorkerToWorker::UnreturnedChildren(None), true);
        }
        true
    }

    /// The owner of these tasks is lost. The owner of their parents is unknown here, so all peers are notified.
    pub(super) fn remember_orphans(&self, orphans: &[Arc<dyn Task>]) {
        let mut by_parent: SortedMap<TaskId, Children> = SortedMap::new();
        for task in orphans {
            let head = task.head();
            if head.state() == TaskState::Running {
                by_parent.entry(head.parent).or_default().add(head.live());
            }
        }
        for (parent, children) in by_parent {
            let mut peers = self.peers.processes();
            peers.retain(|peer| !peer.is_manager());
            self.keep_children(parent, &children, &peers);
        }
    }

    /// If a child of the task `id` is unfinished, keeps the children and sends `HasChildren` to `notified`. Returns the unfinished
    /// children.
    fn keep_children(&self, id: TaskId, children: &Children, notified: &[ProcessId]) -> Vec<Arc<dyn Task>> {
        let mut unfinished = children.of(id);
        unfinished.retain(|child| child.head().state() != TaskState::Done);
        if unfinished.is_empty() {
            return unfinished;
        }
        self.ended_parents.add_children(id, children.take());
        for process in notified {
            let _ = self.peers.send_soon(*process, &WorkerToWorker::HasChildren(id), false);
        }
        unfinished
    }

    pub(super) fn on_has_children(self: &Arc<Self>, task: TaskId, worker: ProcessId) {
        self.remember_worker(task, worker);
        if self.ended_parents.is_forced(task) {
            self.run_user_code(move |cancels| cancels.cancel_children_of(task));
        }
    }

    /// An attempt of one of this process's tasks is about to end at a worker, or was lost. The attempt's children may still be running.
    pub(super) fn remember_worker(&self, task: TaskId, worker: ProcessId) {
        self.ended_parents.add_worker(task, worker);
    }

    /// Cancels the children of all ended attempts of one of this process's tasks.
    pub fn cancel_children_of(&self, task: TaskId) {
        for worker in self.ended_parents.take_workers(task) {
            self.lineage.cancel_lineage(task);
            self.lineage.cancel_inherited_from(task);
            let cancel = if self.ended_parents.is_forced(task) {
                WorkerToWorker::ForceCancel(task)
            } else {
                WorkerToWorker::Cancel(task)
            };
            let _ = self.peers.send(worker, &cancel);
        }
    }

    /// Cancels the children of a task that has ended here.
    pub(super) fn cancel_children_here(&self, owner: ProcessId, task: TaskId, mode: CancelMode) {
        let Some(children) = self.ended_parents.children.lock().remove(&task) else { return };
        cancel::cancel_children_as(&children, task, mode);
        if mode != CancelMode::Force {
            // The children are kept, since a forced cancel may follow.
            self.keep_children(task, &children, &[owner]);
        }
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{JobId, NodeId, WorkerId};

    use super::*;

    #[test]
    fn each_worker_of_a_task_with_several_attempts_is_remembered_once() {
        let parents = EndedParents::default();
        let task = TaskId::driver(JobId(1)).child(1);
        let worker = |number| ProcessId { node: NodeId(1), worker: WorkerId(number) };
        for number in &[1, 2, 1] {
            parents.add_worker(task, worker(*number));
        }
        assert_eq!(parents.take_workers(task)[..], [worker(1), worker(2)]);
        assert!(parents.take_workers(task).is_empty());
    }
}
