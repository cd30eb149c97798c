//! Answers of hosted actors with checkpoints.
//!
//! An answer is held until the managing node has the checkpoint that covers the call. So a restart loses no answered call if each call
//! has a checkpoint. The checkpoint also contains the results of these calls. If the host is lost before an answer has arrived, the
//! caller repeats the call, and the next host sends the saved results instead of running the method again.

pub mod core;

use actinic_actors_base::error::TaskErrorKind;
use actinic_actors_engine::runtime::{
    cancel,
    task::{Task, TaskState},
};
use actinic_actors_wire::{
    net::frame::decode,
    protocol::{ProcessId, SavedAnswer, WireOutcome, WireValue, WorkerToWorker},
};
use actinic_gcs::{ActorId, TaskId};
use bytes::Bytes;

use super::{task_replies::ReplyTo, task_runner::TaskRunner};

/// Larger results are not saved with a checkpoint.
const SAVED_BYTES_MAX: usize = 16 << 10;

/// The answer to a call of a hosted actor.
pub(super) struct Answer {
    pub(super) caller: ProcessId,
    pub(super) actor: ActorId,
    pub(super) call: TaskId,
    pub(super) outcomes: Vec<WireOutcome>,
    pub(super) at_once: bool,
    pub(super) repetition: Repetition,
}

/// What happens if the caller repeats a call that a checkpoint contains.
#[derive(Clone, Copy)]
pub(super) enum Repetition {
    /// The call has no retries.
    Never,
    /// It gets the saved results. Without them, it runs again.
    MayRun,
    /// It gets the saved results, or an error. A second run of this method would change the state twice.
    MustNotRun(&'static str),
}

impl Repetition {
    pub(super) fn of(call: &dyn Task) -> Self {
        match call.max_task_retries() {
            0 => Self::Never,
            _ if call.is_saved_change() => Self::MustNotRun(call.head().function()),
            _ => Self::MayRun,
        }
    }
}

/// An error for the repetition of a call that has taken effect.
fn lost_answer(call: TaskId, method: &str, reason: &str) -> Option<SavedAnswer> {
    let actor = method.split('.').next().unwrap_or_default().to_owned();
    let error = TaskErrorKind::ActorUnavailable { actor, method: method.to_owned(), reason: reason.to_owned() };
    let outcomes: Vec<WireOutcome> = vec![Err(error.into())];
    Some(SavedAnswer { call, outcomes: actinic_gcs::msgpack::to_vec(&outcomes).ok()?.into() })
}

impl Answer {
    /// What goes into the checkpoint, for a repetition of the call.
    pub(super) fn saved(&self) -> Option<SavedAnswer> {
        const LOST: &str = "the call has taken effect, but its result was lost with the worker; \
                            only a result of up to 16 KiB and without references is saved";
        match self.repetition {
            Repetition::Never => None,
            Repetition::MayRun => self.saved_results(),
            Repetition::MustNotRun(method) => self.saved_results().or_else(|| lost_answer(self.call, method, LOST)),
        }
    }

    /// The results in the form that another host can repeat. `None` if they contain references, or are large.
    fn saved_results(&self) -> Option<SavedAnswer> {
        let has_refs = |value: &WireValue| !value.refs.is_empty() || value.remote.is_some();
        let values = || self.outcomes.iter().flatten();
        if values().any(has_refs) || values().map(WireValue::size_bytes).sum::<usize>() > SAVED_BYTES_MAX {
            return None;
        }
        let outcomes = actinic_gcs::msgpack::to_vec(&self.outcomes)
            .ok()
            .filter(|outcomes| outcomes.len() <= 2 * SAVED_BYTES_MAX)?;
        Some(SavedAnswer { call: self.call, outcomes: Bytes::from(outcomes) })
    }
}

impl TaskRunner {
    pub(super) fn send_answer(&self, answer: Answer) {
        let Answer { caller, actor, call, outcomes, at_once, .. } = answer;
        if self.hosted.is_abandoned(actor) {
            // The actor restarts from a state that may lack the call, and the caller repeats it there.
            return self.values.take_back(caller, &outcomes.iter().flatten().collect::<Vec<&WireValue>>());
        }
        let frame = WorkerToWorker::Answer { actor, task: call, outcomes };
        if let Err(error) = self.peers.send_soon(caller, &frame, at_once) {
            let outcomes = vec![Err(super::serialize::not_sent("a call", error))];
            let _ = self.peers.send(caller, &WorkerToWorker::Answer { actor, task: call, outcomes });
        }
    }

    /// A call of a hosted actor has ended. If a checkpoint with this number is taken now, the answer waits for it.
    pub(super) fn on_call_ended(&self, actor: ActorId, call: TaskId, checkpoint: Option<u64>) {
        if let Some(answer) = checkpoint.and_then(|_| self.answer_for_lost_reply(actor, call)) {
            self.hosted.on_deferred(actor, answer);
        }
        self.send_answers(self.hosted.on_call_ended(actor, call, checkpoint));
    }

    /// If a call has kept its `Reply`: the error with which the next host answers a repetition, instead of running it again.
    fn answer_for_lost_reply(&self, actor: ActorId, call: TaskId) -> Option<SavedAnswer> {
        let task = self.receiver.task(call, ReplyTo::Call(actor))?;
        let is_needed = task.head().state() == TaskState::Suspended && task.max_task_retries() > 0;
        let method = is_needed.then(|| *task.head().function())?;
        lost_answer(call, method, "its `Reply` was lost with the worker, after the method had returned")
    }

    /// The managing node has a checkpoint of a hosted actor.
    pub(super) fn on_checkpoint_done(&self, actor: ActorId, checkpoint: u64) {
        self.send_answers(self.hosted.on_saved(actor, checkpoint));
    }

    pub(super) fn send_answers(&self, answers: impl IntoIterator<Item = Answer>) {
        for answer in answers {
            self.send_answer(answer);
        }
    }

    /// A caller repeats a call after it has lost the connection to a host of the actor. Returns false if the state does not contain the
    /// call, so that it must run. Otherwise the caller gets the results of the first run, now or when it ends.
    pub(super) fn repeat_answer(&self, caller: ProcessId, actor: ActorId, call: TaskId) -> bool {
        // A call is first running, then held. The checks follow that order, so they find a call that changes its state between them.
        let running = self.receiver.task(call, ReplyTo::Call(actor));
        if let Some(streaming) = running.as_ref().filter(|call| call.stream().is_some()) {
            // Items may be lost with the connection, and the method cannot yield them again.
            cancel::cancel(streaming);
            return true;
        }
        let runs = running.is_some();
        let Some(is_held) = self.hosted.is_held(actor, call) else { return false };
        if runs || is_held {
            return true;
        }
        let outcomes = self.hosted.answered_before(actor, call).and_then(|outcomes| decode(&outcomes).ok());
        let Some(outcomes) = outcomes else { return false };
        self.send_answer(Answer { caller, actor, call, outcomes, at_once: true, repetition: Repetition::Never });
        true
    }
}
