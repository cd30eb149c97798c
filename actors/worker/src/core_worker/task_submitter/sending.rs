//! Carries out the decisions of the submitter: sends tasks to workers, and stores their results.

use std::sync::Arc;

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    options::MAX_RETRIES_DEFAULT,
    sorted::OrderBy,
};
use actinic_actors_engine::runtime::{
    cancel,
    observer::Ending,
    task::{Task, TaskHead, TaskKind},
    WireForm,
};
use actinic_actors_wire::protocol::{
    ClassId, LeaseEnd, LeaseId, ProcessId, RunTask, WireArg, WireOutcome, WorkerToNode, WorkerToWorker,
};
use actinic_gcs::TaskId;

use super::{
    core::{
        losses::{after_loss, AfterLoss},
        TaskSubmitterEffect,
    },
    Effects, TaskSubmitter,
};
use crate::core_worker::{
    disconnected,
    next_work::{self, NextWork},
    serialize::{self, Values},
    submitted_task::SubmittedTask,
    task_submitter::runs_user_code,
    user_code::{is_node_reader, RunsUserCode},
};

/// The results of a task or call that has run in the process `from`.
pub(crate) struct TaskResults {
    /// The duration of a task. Zero for a call.
    pub(crate) ran_us: u64,
    pub(crate) from: ProcessId,
    /// `None` if the task is no longer awaited.
    pub(crate) task: Option<Arc<dyn Task>>,
    pub(crate) outcomes: Vec<WireOutcome>,
}

struct UnstoredResults(Arc<TaskSubmitter>, TaskResults);

impl NextWork for UnstoredResults {
    fn hand_over(self: Box<Self>) {
        let Self(submitter, results) = *self;
        submitter.on_worker_thread(move |submitter| submitter.store_results(results));
    }
}

impl TaskSubmitter {
    /// Sends a task with all its arguments to a leased worker, or queues it until there is one.
    pub fn submit(self: &Arc<Self>, task: Arc<dyn Task>) {
        if self.link.is_gone() {
            task.fail(disconnected());
            return;
        }
        self.carry_out(self.on_submit(task));
    }

    pub(in crate::core_worker) fn carry_out(self: &Arc<Self>, effects: Effects) {
        self.carry_out_loss(effects, "it ended");
    }

    /// As [`TaskSubmitter::carry_out`], with the reason for the loss of a worker.
    pub(in crate::core_worker) fn carry_out_loss(self: &Arc<Self>, effects: Effects, reason: &str) {
        if is_node_reader() && effects.iter().any(runs_user_code) {
            let reason = reason.to_owned();
            self.run_user_code(move |submitter| submitter.carry_out_all(effects, &reason));
        } else {
            self.carry_out_all(effects, reason);
        }
    }

    /// Carries out `effects` and all effects that follow from them. For example, a task that cannot be sent makes room for the next one.
    /// This is a loop, since recursion over thousands of such tasks would overflow the stack.
    pub(in crate::core_worker) fn carry_out_all(self: &Arc<Self>, mut effects: Effects, reason: &str) {
        while !effects.is_empty() {
            // The messages for the node go first, since sending a task runs user code, which may wait.
            effects.order_by_key(|effect| {
                let is_for_node = matches!(effect, TaskSubmitterEffect::Demand(_) | TaskSubmitterEffect::Return(_));
                // `false` is sorted first.
                !is_for_node
            });
            for effect in std::mem::take(&mut effects) {
                let following = self.carry_out_one(effect, reason);
                effects.extend(following);
            }
        }
    }

    /// Returns the effects that follow.
    fn carry_out_one(self: &Arc<Self>, effect: TaskSubmitterEffect<SubmittedTask>, reason: &str) -> Effects {
        match effect {
            TaskSubmitterEffect::Demand(demand) => self.link.send(&WorkerToNode::Demand(*demand)),
            TaskSubmitterEffect::Return(lease) => {
                self.on_returned(lease);
                self.link.send(&WorkerToNode::Return(lease, LeaseEnd::Idle));
            }
            TaskSubmitterEffect::Send { lease, worker, task: SubmittedTask(task), at_once, is_additional } => {
                return self.send((lease, worker), &task, at_once, is_additional);
            }
            TaskSubmitterEffect::Infeasible(SubmittedTask(task), why) => {
                let head = task.head();
                let demand = match &head.options {
                    Some(options) => options.resources().to_string(),
                    None => "1 CPU".to_owned(),
                };
                let task_name = head.name().to_owned();
                let error = if head.attempts() > 0 || head.is_suspect() {
                    // The task may have run in part, so it is not safe to retry.
                    let reason = format!("the task cannot run again: {why}");
                    TaskErrorKind::WorkerLost { task: task_name, node: String::new(), reason }
                } else {
                    TaskErrorKind::Infeasible { task: task_name, demand, reason: why }
                };
                task.fail(error.into());
            }
            TaskSubmitterEffect::Lost { task: SubmittedTask(task), worker, was_alone } => {
                self.lost(&task, worker, was_alone, reason)
            }
            TaskSubmitterEffect::StealTasks { lease, worker, tasks } => {
                let at_once = true;
                // If the request cannot be sent, the worker runs the tasks, or its loss is reported.
                let _ = self.peers.send_soon(worker, &WorkerToWorker::StealTasks { lease, tasks }, at_once);
            }
            TaskSubmitterEffect::Cancelled(SubmittedTask(task)) => task.fail(task.head().cancelled_error()),
            TaskSubmitterEffect::Discard(task) => drop(task),
        }
        Effects::new()
    }

    /// Sends a task to its worker. If the task does not run there, returns the effects that follow.
    pub(in crate::core_worker) fn send(
        self: &Arc<Self>,
        (lease, worker): (LeaseId, ProcessId),
        task: &Arc<dyn Task>,
        at_once: bool,
        is_additional: bool,
    ) -> Effects {
        if task.head().is_inflight() {
            return self.keep_started(lease, task);
        }
        let lost = self.lineage.lost_arguments(&**task);
        if !lost.is_empty() {
            let (taken_back, effects) = self.on_not_sent(lease, task.head().id);
            if taken_back.is_some() {
                self.lineage.submit_after_recovery(task.clone(), &lost);
            }
            return effects;
        }
        if let Some(options) = &task.head().options
            && !options.labels.is_empty()
        {
            self.carry_out(self.on_call(lease, options));
            if let Some(engine) = self.link.engine() {
                cancel::limit_time(&engine, task);
            }
        }
        let exported = self.export_task(worker, task);
        let sent = match exported {
            Ok(mut run) => {
                run.gpus = self.gpus_of(lease);
                run.is_additional = is_additional;
                let sent = self.peers.send_soon(worker, &WorkerToWorker::Run(lease, run), at_once);
                sent.map_err(|error| serialize::not_sent(task.head().name(), error))
            }
            Err(error) => Err(error),
        };
        match sent {
            Ok(()) => {
                self.connect_stream(&**task);
                self.repeat_cancel(worker, task.head());
                Effects::new()
            }
            Err(error) => {
                let (taken_back, effects) = self.on_not_sent(lease, task.head().id);
                if taken_back.is_some() {
                    let was_enqueued_here = self.runs_stream_here(task, &error);
                    if !was_enqueued_here {
                        task.fail(error);
                    }
                }
                effects
            }
        }
    }

    /// Keeps a task in this process, because a waiting thread has already started it here. The submitter has claimed the task between
    /// two of its polls.
    fn keep_started(&self, lease: LeaseId, task: &Arc<dyn Task>) -> Effects {
        let (_, effects) = self.on_not_sent(lease, task.head().id);
        task.head().unclaim();
        if let Some(engine) = self.link.engine() {
            engine.enqueue(task.clone(), None);
        }
        effects
    }

    /// Encodes a task or call for the process that is to run it. A cancelled one is not sent.
    pub(in crate::core_worker) fn export_task(
        &self,
        to: ProcessId,
        task: &Arc<dyn Task>,
    ) -> Result<Box<RunTask>, TaskError> {
        if task.head().is_cancelled() {
            return Err(task.head().cancelled_error());
        }
        self.streams.on_send(to, task);
        // The children of the task can depend on references within its arguments.
        let has_fingerprints = !self.link.is_driver && task.head().kind() == TaskKind::Function;
        self.values.export_with(to, has_fingerprints, |exporter| {
            let mut run = task.export(exporter).unwrap_or_else(|| Err(disconnected()))?;
            self.values.make_fit(to, &mut run.args, WireArg::values_mut, Values::argument_id(run.id))?;
            Ok(run)
        })
    }

    /// A task or call was sent. If it was cancelled meanwhile, the first [`WorkerToWorker::Cancel`] may have overtaken it.
    pub(in crate::core_worker) fn repeat_cancel(&self, to: ProcessId, head: &TaskHead) {
        if head.is_cancelled() {
            self.send_cancel(to, head);
        }
    }

    /// Cancels a task or call in the process that has it.
    pub(in crate::core_worker) fn send_cancel(&self, to: ProcessId, head: &TaskHead) {
        if head.is_forced() {
            self.send_force(to, head.id);
        } else if head.is_withdrawn() && head.kind() == TaskKind::Function {
            let _ = self.peers.send(to, &WorkerToWorker::CallerLeft(head.id));
        } else {
            let _ = self.peers.send(to, &WorkerToWorker::Cancel(head.id));
        }
    }

    fn send_force(&self, to: ProcessId, task: TaskId) {
        let _ = self.peers.send(to, &WorkerToWorker::ForceCancel(task));
        self.link.send(&WorkerToNode::Forced(to));
    }

    pub(in crate::core_worker) fn on_evicted(&self, worker: ProcessId) {
        self.evicted.lock().insert(worker, ());
    }

    /// Runs a task again after the loss of its worker, or fails it. If the task is lost together with others for the first time, that loss
    /// does not count as an attempt.
    pub(in crate::core_worker) fn lost(&self, task: &Arc<dyn Task>, worker: ProcessId, was_alone: bool, reason: &str) {
        let head = task.head();
        let max_retries = head.options.as_ref().and_then(|options| options.max_retries).unwrap_or(MAX_RETRIES_DEFAULT);
        let next = if max_retries > 0 && self.evicted.lock().contains(&worker) {
            AfterLoss::RunElsewhere
        } else {
            after_loss(was_alone, head.is_suspect(), head.retries(), max_retries)
        };
        let engine = self.link.engine();
        if head.is_cancelled() {
            task.fail(head.cancelled_error());
            return;
        }
        match engine {
            Some(engine) if next != AfterLoss::Fail => {
                tracing::info!(task = head.name(), %worker, reason, "the task's worker was lost; the task runs again");
                let name = head.name().to_owned();
                let reason = reason.to_owned();
                let error = TaskErrorKind::WorkerLost { task: name, node: worker.to_string(), reason }.into();
                engine.observer.on_end_elsewhere(head, Ending::Retried(&error));
                match next {
                    AfterLoss::RunAlone => head.mark_suspect(),
                    AfterLoss::RunElsewhere => head.mark_evicted(),
                    _ => head.mark_requeued(),
                }
                // If only the connection was lost, a later cancel must reach this attempt.
                self.children.remember_worker(head.id, worker);
                engine.enqueue(task.clone(), None);
            }
            _ => {
                let name = head.name().to_owned();
                let node = worker.to_string();
                let reason = format!("{reason}; `max_retries` allows no further retry");
                task.fail(TaskErrorKind::WorkerLost { task: name, node, reason }.into());
            }
        }
    }

    /// Cancels a function of this process with force, if it is at a worker.
    pub fn force_at_worker(&self, task: TaskId) {
        if let Some(worker) = self.worker_of(task) {
            self.send_force(worker, task);
        }
    }

    /// A worker was leased, and a route to it exists.
    pub(in crate::core_worker) fn granted(
        self: &Arc<Self>,
        class: ClassId,
        lease: LeaseId,
        worker: ProcessId,
        gpus: Vec<u32>,
    ) {
        self.carry_out(self.on_granted(class, lease, worker, gpus));
        self.wake();
    }

    pub(in crate::core_worker) fn recalled(self: &Arc<Self>, lease: LeaseId) {
        self.carry_out(self.on_recalled(lease));
    }

    /// A task of this process has ended at a worker.
    pub(in crate::core_worker) fn done(
        self: &Arc<Self>,
        from: ProcessId,
        lease: LeaseId,
        task: TaskId,
        ran_us: u64,
        outcomes: Vec<WireOutcome>,
    ) {
        let (ended, effects) = self.on_done(lease, task, ran_us);
        if let Some(task) = &ended
            && let Some(reason) = reported_loss(task.head(), &outcomes)
        {
            let was_alone = true;
            self.lost(task, from, was_alone, reason);
            self.carry_out(effects);
            return;
        }
        let mut results = TaskResults { ran_us, from, task: ended, outcomes };
        if !effects.is_empty() {
            // The effects come first, so that the worker soon has its next task. If an argument of that task waits for these results,
            // another thread stores them.
            let kept = next_work::run_before(UnstoredResults(self.clone(), results), || self.carry_out(effects));
            let Some(UnstoredResults(_, unstored)) = kept else { return };
            results = unstored;
        }
        self.store_results(results);
    }

    /// Stores the results of a task or call of this process.
    pub(in crate::core_worker) fn store_results(self: &Arc<Self>, results: TaskResults) {
        let TaskResults { ran_us, from, task, outcomes } = results;
        let new_refs = self.lineage.new_refs(&outcomes, task.as_ref().map(|task| task.head().id));
        // The references in a result are imported even if the task is no longer awaited, so that they are released.
        let import = |outcome: WireOutcome| outcome.map(|value| self.values.import(from, value));
        let imported: Vec<_> = outcomes.into_iter().map(import).collect();
        let Some(task) = task else { return };
        let Some(engine) = self.link.engine() else { return };
        if let [Err(error)] = &imported[..] {
            let was_enqueued_here = self.runs_stream_here(&task, error);
            if was_enqueued_here {
                return;
            }
        }
        for outcome in &imported {
            if let Ok(WireForm::Remote(object)) = outcome {
                engine.observer.on_object_made(object.locator().object, task.head().name().to_owned());
            }
        }
        let needs_recipe = self.lineage.enter_lineage(&*task, &imported, &new_refs);
        if needs_recipe {
            self.lineage.anchor_inputs(&*task, ran_us);
            task.clone().settle(&engine, imported);
            self.on_worker_thread(move |submitter| submitter.lineage.encode_recipe(&task, from));
        } else {
            task.settle(&engine, imported);
        }
    }

    /// Gives the leases of a lost worker back to the node. Their tasks run again elsewhere, although the worker may be alive and run them
    /// too.
    pub(in crate::core_worker) fn abandon_leases(&self, leases: Vec<LeaseId>) {
        for lease in leases {
            self.on_returned(lease);
            self.link.send(&WorkerToNode::Return(lease, LeaseEnd::Abandoned));
        }
    }

    /// Takes back the tasks with lost arguments from a worker that cannot read an object. They were sent before the loss was known.
    pub(in crate::core_worker) fn steal_tasks_with_lost_arguments(&self, worker: ProcessId) {
        for (lease, task) in self.tasks_at(worker) {
            if self.lineage.lost_arguments(&*task).is_empty() {
                continue;
            }
            // If the request cannot be sent, the loss of the worker is reported.
            let _ = self.peers.send(worker, &WorkerToWorker::StealTasks { lease, tasks: vec![task.head().id] });
        }
    }
}

/// The reason that a task has passed to [`lose_worker`](actinic_actors_base::panics::lose_worker), if it has called that function.
fn reported_loss<'a>(head: &TaskHead, outcomes: &'a [WireOutcome]) -> Option<&'a str> {
    let Some(Err(error)) = outcomes.first() else { return None };
    match error.kind() {
        TaskErrorKind::WorkerLost { task, reason, .. } if task == head.name() => Some(reason),
        _ => None,
    }
}
