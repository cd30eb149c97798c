//! Sends results to the owners of received tasks and calls, and objects to borrowers.
//!
//! Each request is answered once, whatever its outcome. A task that was stolen back is not answered.

use std::{
    num::NonZeroU64,
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors_base::error::TaskErrorKind;
use actinic_actors_engine::runtime::{
    received::ReceivedTask,
    slot::{Dependent, Waiter},
    task::{Grant, Object, Task, TaskKind},
};
use actinic_actors_wire::protocol::{LeaseId, ProcessId, StreamCredit, WireOutcome, WireValue, WorkerToWorker};
use actinic_gcs::{ActorId, ObjectId, TaskId};

use super::{
    held_answers::{Answer, Repetition},
    serialize::Values,
    task_receiver::{ExecutionKey, Finished},
    task_runner::TaskRunner,
};
use crate::core_worker::{disconnected, serialize::not_sent};

impl TaskRunner {
    /// Answers a received task or call when all its results are ready.
    pub(super) fn answer_when_done(
        self: &Arc<Self>,
        owner: ProcessId,
        to: ReplyTo,
        imported: ReceivedTask,
        sent_us: Option<NonZeroU64>,
    ) {
        let ReceivedTask { task, objects } = imported;
        let (key, is_only) = self.receiver.on_started(&task, owner, to, sent_us);
        if is_only {
            self.submitter.wake();
        }
        let reply = Arc::new(TaskReply {
            repetition: Repetition::of(&*task, sent_us),
            runner: self.clone(),
            owner,
            to,
            key,
            id: task.head().id,
            task: Arc::downgrade(&task),
            is_additional: task.head().grant().is_some_and(|grant| grant.id == Grant::ELSEWHERE),
            arrived: match to {
                ReplyTo::Task(_) => Some(Instant::now()),
                ReplyTo::Call(_) => None,
            },
            pending_results: AtomicUsize::new(objects.len()),
            objects,
        });
        for object in &reply.objects {
            let is_ready = object.register(Waiter::Dependent(reply.clone())).is_none();
            if is_ready {
                reply.clone().dependency_ready();
            }
        }
    }
}

impl Values {
    /// Another process requests an object of this one.
    pub(super) fn asked(self: &Arc<Self>, from: ProcessId, object: ObjectId) {
        let Some(pinned) = self.references.object(object) else {
            let lost = TaskErrorKind::OwnerDied { object: object.to_string(), reason: "it has been freed".to_owned() };
            let _ = self.peers.send(from, &WorkerToWorker::Object { id: object, outcome: Err(lost.into()) });
            return;
        };
        let reply = Arc::new(ObjectReply { values: self.clone(), to: from, object: pinned.clone() });
        let is_ready = pinned.register(Waiter::Dependent(reply.clone())).is_none();
        if is_ready {
            reply.dependency_ready();
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyTo {
    Task(LeaseId),
    Call(ActorId),
}

impl ReplyTo {
    fn frame(self, task: TaskId, ran_us: u64, outcomes: Vec<WireOutcome>) -> WorkerToWorker {
        match self {
            Self::Task(lease) => WorkerToWorker::Done { lease, task, ran_us, outcomes },
            Self::Call(actor) => WorkerToWorker::Answer { actor, task, outcomes },
        }
    }
}

/// Waits for the results of a received task or call, and sends them to the owner.
struct TaskReply {
    runner: Arc<TaskRunner>,
    owner: ProcessId,
    to: ReplyTo,
    key: ExecutionKey,
    id: TaskId,
    task: Weak<dyn Task>,
    repetition: Repetition,
    /// Whether the task runs beside other tasks of its lease.
    is_additional: bool,
    /// When the task arrived. `None` for a call, since its answer has no duration.
    arrived: Option<Instant>,
    pending_results: AtomicUsize,
    /// The results. Each object has this reply among its waiters until the object is ready.
    objects: Vec<Arc<dyn Object>>,
}

impl Dependent for TaskReply {
    fn dependency_ready(self: Arc<Self>) {
        let was_last = self.pending_results.fetch_sub(1, Ordering::AcqRel) == 1;
        if !was_last {
            return;
        }
        // This worker is about to exit, and the task may have failed for that reason. Send nothing, so that the owner sees a lost worker.
        if self.runner.link.is_gone() {
            return;
        }
        let arrival_and_end = self.arrived.map(|arrived| (arrived, Instant::now()));
        // The children are remembered before `on_done`, since afterwards a cancel can find them only among the remembered ones.
        let parent = self.runner.children.remember_children(&self.task, self.owner);
        if let ReplyTo::Call(actor) = self.to {
            self.runner.hosted.on_results(actor, self.id);
        }
        // Except for additional tasks, the tasks of a lease run in turn.
        let ended_in_turn = match arrival_and_end {
            Some((_, ended)) if !self.is_additional => Some(ended),
            _ => None,
        };
        let Some(Finished { is_last, before }) = self.runner.receiver.on_done(self.key, ended_in_turn) else {
            // The task was stolen back, its actor was killed, or its owner was lost.
            return;
        };
        if let ReplyTo::Call(actor) = self.to
            && self.runner.hosted.is_abandoned(actor)
        {
            return;
        }
        // A task that runs in turn starts on arrival or at the end of the previous task, whichever is later.
        let ran = match arrival_and_end {
            Some((arrived, ended)) => {
                let started = before.map_or(arrived, |previous_end| previous_end.max(arrived));
                ended - started
            }
            None => Duration::ZERO,
        };
        let ran_us = u64::try_from(ran.as_micros()).unwrap_or(u64::MAX);
        let outcomes = self.outcomes();
        if let ReplyTo::Call(actor) = self.to {
            let answer = Answer {
                caller: self.owner,
                actor,
                call: self.id,
                outcomes,
                at_once: is_last,
                repetition: self.repetition,
            };
            if let Some(answer) = self.runner.hosted.hold(answer) {
                self.runner.send_answer(answer);
            }
            return;
        }
        if let Some(parent) = parent
            && outcomes.iter().all(is_value_without_refs)
        {
            self.runner.children.on_unreturned(parent, self.owner);
            self.runner.submitter.wake();
        }
        let done = self.to.frame(self.id, ran_us, outcomes);
        if let Err(error) = self.runner.peers.send_soon(self.owner, &done, is_last) {
            let outcomes = vec![Err(not_sent("a task", error))];
            let _ = self.runner.peers.send(self.owner, &self.to.frame(self.id, ran_us, outcomes));
        }
    }
}

impl TaskReply {
    /// The results in order, or one error for all of them.
    fn outcomes(&self) -> Vec<WireOutcome> {
        let function_task = match self.to {
            ReplyTo::Task(_) => Some(self.id),
            ReplyTo::Call(_) => None,
        };
        let TaskRunner { lineage, values, .. } = &*self.runner;
        let mut outcomes: Vec<WireOutcome> =
            self.objects.iter().map(|object| lineage.outcome(object, self.owner, function_task)).collect();
        let fitted = values.make_fit(self.owner, &mut outcomes, value_of, |place| ObjectId::of_return(self.id, place));
        if let Err(error) = fitted {
            let unsent: Vec<&WireValue> = outcomes.iter().filter_map(|outcome| outcome.as_ref().ok()).collect();
            values.take_back(self.owner, &unsent);
            return vec![Err(error)];
        }
        outcomes
    }
}

fn is_value_without_refs(outcome: &WireOutcome) -> bool {
    outcome.as_ref().is_ok_and(|value| value.refs.is_empty())
}

fn value_of(outcome: &mut WireOutcome) -> &mut [WireValue] {
    match outcome {
        Ok(value) => std::slice::from_mut(value),
        Err(_) => &mut [],
    }
}

/// Waits for an object that another process has requested.
struct ObjectReply {
    values: Arc<Values>,
    to: ProcessId,
    object: Arc<dyn Object>,
}

impl Dependent for ObjectReply {
    fn dependency_ready(self: Arc<Self>) {
        let id = self.object.id();
        let outcome = self.values.answer(&self.object, self.to);
        if let Err(error) = self.values.peers.send(self.to, &WorkerToWorker::Object { id, outcome }) {
            let outcome = Err(not_sent("an object", error));
            let _ = self.values.peers.send(self.to, &WorkerToWorker::Object { id, outcome });
        }
    }
}

impl TaskRunner {
    /// The owner of a streaming task accepts more items, or no further items.
    pub(super) fn on_credit(self: &Arc<Self>, owner: ProcessId, task: TaskId, credit: StreamCredit) {
        for execution in self.receiver.executions(task) {
            let runner = Arc::downgrade(self);
            let function_task = if execution.head().kind() == TaskKind::Function { Some(task) } else { None };
            let send = move |index, item: Arc<dyn Object>, digest| {
                let runner = runner.upgrade().ok_or_else(disconnected)?;
                let value = runner.lineage.outcome(&item, owner, function_task)?;
                let message = WorkerToWorker::Item { task, index, outcome: Ok(value), digest };
                let at_once = true;
                runner.peers.send_soon(owner, &message, at_once).map_err(|error| not_sent("a stream", error))
            };
            if let Some(stream) = execution.stream() {
                stream.on_credit(credit, Arc::new(send));
            }
        }
        if credit.is_over
            && let Some(engine) = self.link.engine()
        {
            actinic_actors_engine::runtime::wait::interrupt(&engine, || [task]);
        }
    }
}
