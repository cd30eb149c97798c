//! Ends user code that does not end by itself, after a forced cancel, a time limit, a kill or a restart.
//!
//! No thread can be stopped safely, so the node kills the worker. Other tasks of that worker run again.
//!
//! Invariant: no process is killed while it hosts another actor.

use std::sync::Arc;

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_engine::runtime::{
    actor::AnyActor,
    shutdown,
    task::{Task, TaskState},
};
use actinic_actors_wire::protocol::{ActorRequest, ProcessId, WorkerToNode, WorkerToWorker, GRACE};
use actinic_gcs::{ActorId, TaskId};

use super::actors::host::ActorHost;

/// Limit of the calls in one message.
const CALLS_MAX: usize = 65_536;

impl ActorHost {
    /// Calls `verdict` after the grace time. If it returns a reason, the node is asked to end this worker. A driver is never ended.
    fn end_worker(self: &Arc<Self>, verdict: impl FnOnce(&Arc<Self>) -> Option<String> + Send + 'static) {
        let Some(engine) = self.link.engine() else { return };
        if self.link.is_driver {
            return;
        }
        let host = Arc::downgrade(self);
        engine.call_back_after(GRACE, "the end of stuck code", move |_| {
            let Some(host) = host.upgrade() else { return };
            if let Some(reason) = verdict(&host) {
                host.peers.poller().flush();
                host.link.send(&WorkerToNode::Stuck(reason));
            }
        });
    }

    /// A function was cancelled with force.
    pub fn end_task_if_stuck(self: &Arc<Self>, task: &Arc<dyn Task>) {
        let is_at_other_worker = !task.head().is_kept_here() && self.submitter.worker_of(task.head().id).is_some();
        if is_at_other_worker {
            return;
        }
        let task = Arc::downgrade(task);
        self.end_worker(move |host| {
            let task = task.upgrade()?;
            let is_running = matches!(task.head().state(), TaskState::Running | TaskState::Notified);
            if !is_running || !host.hosted.is_empty() {
                return None;
            }
            Some(format!("task `{}` did not end after a forced cancel", task.head().name()))
        });
    }

    /// A hosted actor was killed or restarted.
    pub(super) fn end_actor_if_stuck(self: &Arc<Self>, actor: &Arc<dyn AnyActor>) {
        let earlier_calls = actor.running_calls();
        if earlier_calls.is_empty() {
            return;
        }
        let actor = Arc::downgrade(actor);
        self.end_worker(move |host| {
            let actor = actor.upgrade()?;
            if !actor.is_taken_down() || !host.hosted.has_only(actor.id()) {
                return None;
            }
            let is_stuck = actor.running_calls().iter().any(|call| earlier_calls.contains(call));
            if !is_stuck {
                return None;
            }
            host.tell_actor_manager(actor.id(), |lease| ActorRequest::Stuck(actor.id(), lease));
            host.return_calls(actor.id());
            Some(format!("a call of {} did not end after a kill or restart", actor.label()))
        });
    }

    /// Returns the unstarted calls in the mailbox to their callers, which send them to the next host.
    fn return_calls(&self, actor: ActorId) {
        if !self.hosts(actor) {
            return;
        }
        let mut by_caller: SortedMap<ProcessId, Vec<Arc<dyn Task>>> = SortedMap::new();
        for (caller, call) in self.runner.receiver.take_calls(actor) {
            by_caller.entry(caller).or_default().push(call);
        }
        for (caller, mut calls) in by_caller {
            shutdown::sort_latest_first(&mut calls);
            let mut unstarted: Vec<TaskId> = Vec::new();
            for call in &calls {
                let was_unstarted = call.head().end_unstarted();
                if was_unstarted {
                    unstarted.push(call.head().id);
                }
            }
            for chunk in unstarted.chunks(CALLS_MAX) {
                let at_once = true;
                let _ = self.peers.send_soon(caller, &WorkerToWorker::NotStarted(actor, chunk.to_vec()), at_once);
            }
        }
    }
}
