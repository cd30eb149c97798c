//! Runs the tasks of other processes, and answers their tasks and calls.

use std::sync::Arc;

use actinic_actors_base::error::{TaskError, TaskErrorKind};
use actinic_actors_engine::runtime::{
    cancel, context,
    engine::Engine,
    received::ReceivedArgs,
    shutdown,
    task::{Grant, RunMark},
};
use actinic_actors_wire::protocol::{CancelMode, LeaseId, ProcessId, RunTask, WorkerToWorker};
use actinic_gcs::{ActorId, TaskId};

use super::{
    actors::HostedActors, ended_parents::ChildCancels, lineage::Lineage, node_link::NodeLink,
    peer_connections::PeerConnections, serialize::Values, task_receiver::TaskReceiver, task_replies::ReplyTo,
    task_submitter::TaskSubmitter,
};

pub(super) struct TaskRunner {
    pub(super) link: Arc<NodeLink>,
    pub(super) peers: Arc<PeerConnections>,
    pub(super) values: Arc<Values>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) children: Arc<ChildCancels>,
    pub(super) submitter: Arc<TaskSubmitter>,
    pub(super) hosted: Arc<HostedActors>,
    pub(super) receiver: TaskReceiver,
}

impl TaskRunner {
    pub(super) fn on_calls_withdrawn(&self, actor: ActorId, calls: &[TaskId]) {
        let mut calls: Vec<_> =
            calls.iter().filter_map(|call| self.receiver.task(*call, ReplyTo::Call(actor))).collect();
        shutdown::sort_latest_first(&mut calls);
        for call in calls {
            call.head().mark_withdrawn();
            shutdown::end_if_unstarted(&*call, None);
        }
    }

    pub(super) fn on_caller_left(&self, owner: ProcessId, task: TaskId) {
        for execution in self.receiver.executions(task) {
            execution.head().mark_withdrawn();
        }
        self.cancel_here(owner, task, CancelMode::Interrupt);
    }

    /// Runs a task of another process.
    pub(super) fn run(self: &Arc<Self>, from: ProcessId, lease: LeaseId, mut run: RunTask) {
        let inputs = run.large_inputs();
        let wire_args = std::mem::take(&mut run.args);
        let args = ReceivedArgs::of(&*self.values, from, wire_args);
        let Some(engine) = self.link.engine() else { return };
        let id = run.id;
        let function = run.function;
        let has_cpu = run.has_cpu;
        let is_additional = run.is_additional;
        let is_lease_valid = self.receiver.serve(lease, Some(from), has_cpu);
        if !is_lease_valid {
            drop(args);
            let _ = self.peers.send(from, &WorkerToWorker::TasksStolen { lease, tasks: vec![id] });
            return;
        }
        let imported = match self.receiver.importer(function) {
            Some(import) => import(args, run),
            None => Err(unknown_function(&engine)),
        };
        match imported {
            Ok(imported) => {
                imported.task.head().keep_here();
                if is_additional {
                    imported.task.head().set_grant(Grant::beside_others());
                }
                self.values.objects.check_inputs(&imported.task, &inputs);
                let _ = context::with_thread(|thread| engine.submit_here(&imported.task, thread));
                self.answer_when_done(from, ReplyTo::Task(lease), imported, None);
            }
            Err(error) => {
                let done = WorkerToWorker::Done { lease, task: id, ran_us: 0, outcomes: vec![Err(error)] };
                let _ = self.peers.send(from, &done);
            }
        }
    }

    /// The owner takes back tasks that have not started.
    pub(super) fn give_back(&self, to: ProcessId, lease: LeaseId, mut tasks: Vec<TaskId>) {
        let Some(engine) = self.link.engine() else { return };
        tasks.retain(|id| self.try_give_back(&engine, lease, *id));
        if !tasks.is_empty() {
            let at_once = true;
            let _ = self.peers.send_soon(to, &WorkerToWorker::TasksStolen { lease, tasks }, at_once);
        }
    }

    /// Ends a task here without an answer, unless it has started. Returns whether the task goes back to its owner.
    fn try_give_back(&self, engine: &Arc<Engine>, lease: LeaseId, id: TaskId) -> bool {
        let Some(task) = self.receiver.task(id, ReplyTo::Task(lease)) else { return false };
        // The task may still wait for large arguments to reach this node. Marking it as queued lets it be claimed.
        task.head().mark_queued();
        // The claim decides whether the task runs here or goes back.
        let is_claimed = !task.head().is_inflight() && task.head().claim();
        if !is_claimed {
            return false;
        }
        if task.head().is_inflight() {
            // This async task has started meanwhile, and was queued for its next poll.
            task.head().unclaim();
            engine.enqueue(task, None);
            return false;
        }
        // Recorded first, so that the failure below is not sent to the owner.
        self.receiver.on_stolen(id, ReplyTo::Task(lease));
        task.head().set_run_mark(RunMark::Elsewhere);
        task.fail(task.head().cancelled_error());
        true
    }

    pub(super) fn cancel_here(&self, owner: ProcessId, task: TaskId, mode: CancelMode) {
        // This also cancels all tasks that the executions have submitted, in any process.
        for execution in self.receiver.executions(task) {
            cancel::cancel_as(&execution, mode);
        }
        self.children.cancel_children_here(owner, task, mode);
    }
}

fn unknown_function(engine: &Engine) -> TaskError {
    TaskErrorKind::Failed {
        task: "a task".to_owned(),
        node: engine.name.clone(),
        message: "the worker's executable has no such remote function".to_owned(),
        causes: Vec::new(),
    }
    .into()
}
