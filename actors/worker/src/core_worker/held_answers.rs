//! Holds and sends the answers of hosted actors that save checkpoints.
//!
//! An answer is held until the managing node has the checkpoint that covers the call. So a restart loses no answered call if each call
//! has a checkpoint. The checkpoint also contains the results of these calls. If the host is lost before an answer has arrived, the
//! caller repeats the call, and the next host sends the saved results instead of running the method again. If these are gone, a call that
//! can change the state gets an error.

pub mod core;

use std::num::NonZeroU64;

use actinic_actors_base::error::TaskErrorKind;
use actinic_actors_engine::runtime::{
    blocking, cancel, shutdown,
    task::{Task, TaskState},
};
use actinic_actors_wire::{
    net::frame::decode,
    protocol::{CallStamp, Found, ProcessId, SavedAnswer, WireOutcome, WireValue, WorkerToWorker},
};
use actinic_gcs::{ActorId, TaskId};
use bytes::Bytes;

use super::{task_replies::ReplyTo, task_runner::TaskRunner};

/// Larger results are not saved with a checkpoint.
const SAVED_BYTES_MAX: usize = 16 << 10;
/// The limit for the encoded form of these results.
const ENCODED_BYTES_MAX: usize = 2 * SAVED_BYTES_MAX;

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
    /// The repeated call gets the saved results. If none are saved, the call runs again.
    MayRun,
    /// The repeated call gets the saved results, or an error. A second run of this method would change the state twice.
    MustNotRun { method: &'static str, sent_us: NonZeroU64 },
}

impl Repetition {
    pub(super) fn of(call: &dyn Task, sent_us: Option<NonZeroU64>) -> Self {
        match sent_us {
            Some(sent_us) => Self::MustNotRun { method: call.head().function(), sent_us },
            None if call.max_task_retries() == 0 => Self::Never,
            None => Self::MayRun,
        }
    }
}

/// The error for the repetition of a call that the state may contain.
fn unknown_outcome(actor: &str, method: &str, reason: &str) -> Vec<WireOutcome> {
    let (actor, method, reason) = (actor.to_owned(), method.to_owned(), reason.to_owned());
    vec![Err(TaskErrorKind::ActorUnavailable { actor, method, reason }.into())]
}

/// That error, encoded.
fn lost_results(method: &str, reason: &str) -> Option<Bytes> {
    let class = method.split_once('.').map_or(method, |(class, _)| class);
    actinic_gcs::msgpack::to_vec(&unknown_outcome(class, method, reason)).ok().map(Bytes::from)
}

impl Answer {
    /// What goes into the checkpoint, for a repetition of the call.
    pub(super) fn saved(&self) -> Option<SavedAnswer> {
        const LOST: &str = "the call has taken effect, but its result was lost with the worker; \
                            only a result of up to 16 KiB and without references is saved";
        let (outcomes, stamp) = match self.repetition {
            Repetition::Never => return None,
            Repetition::MayRun => (self.saved_results()?, None),
            Repetition::MustNotRun { method, sent_us } => {
                let stamp = CallStamp { caller: self.caller, sent_us: sent_us.get() };
                (self.saved_results().or_else(|| lost_results(method, LOST))?, Some(stamp))
            }
        };
        Some(SavedAnswer { call: self.call, outcomes, stamp })
    }

    /// The results in a form that another host can send again. `None` if they contain references, or are large.
    fn saved_results(&self) -> Option<Bytes> {
        let mut bytes = 0;
        for value in self.outcomes.iter().flatten() {
            let has_refs = !value.refs.is_empty() || value.remote.is_some();
            if has_refs {
                return None;
            }
            bytes += value.size_bytes();
        }
        if bytes > SAVED_BYTES_MAX {
            return None;
        }
        let encoded = actinic_gcs::msgpack::to_vec(&self.outcomes).ok()?;
        if encoded.len() > ENCODED_BYTES_MAX {
            return None;
        }
        Some(Bytes::from(encoded))
    }
}

impl TaskRunner {
    pub(super) fn send_answer(&self, answer: Answer) {
        let Answer { caller, actor, call, outcomes, at_once, .. } = answer;
        if self.hosted.is_abandoned(actor) {
            // The answer is dropped: the actor restarts from a state that may lack the call, and the caller repeats the call there.
            let values: Vec<&WireValue> = outcomes.iter().flatten().collect();
            self.values.take_back(caller, &values);
            return;
        }
        let frame = WorkerToWorker::Answer { actor, task: call, outcomes };
        if let Err(error) = self.peers.send_soon(caller, &frame, at_once) {
            let outcomes = vec![Err(super::serialize::not_sent("a call", error))];
            let _ = self.peers.send(caller, &WorkerToWorker::Answer { actor, task: call, outcomes });
        }
    }

    /// A call of a hosted actor has ended. If `checkpoint` is set, that checkpoint is being taken, and the answer waits for it.
    pub(super) fn on_call_ended(&self, actor: ActorId, call: TaskId, checkpoint: Option<u64>) {
        if checkpoint.is_some() {
            self.wait_for_confirmations(actor);
        }
        if let Some(answer) = self.answer_for_lost_reply(actor, call)
            && (checkpoint.is_some() || answer.stamp.is_some())
        {
            self.hosted.on_deferred(actor, answer);
        }
        if let Some(answer) = self.hosted.on_call_ended(actor, call, checkpoint) {
            self.send_answer(answer);
        }
    }

    /// Waits while the actor is too far ahead of its managing node.
    fn wait_for_confirmations(&self, actor: ActorId) {
        if self.hosted.is_ahead(actor)
            && let Some(engine) = self.link.engine()
        {
            let has_caught_up = || !self.hosted.is_ahead(actor) || self.link.is_gone();
            blocking::blocked(&engine, || shutdown::wait_until(None, has_caught_up));
        }
    }

    /// The error with which the next host answers a repetition of the call, instead of running the call again. `None` unless the call has
    /// kept its `Reply` and has retries.
    fn answer_for_lost_reply(&self, actor: ActorId, call: TaskId) -> Option<SavedAnswer> {
        let task = self.receiver.task(call, ReplyTo::Call(actor))?;
        let is_needed = task.head().state() == TaskState::Suspended && task.max_task_retries() > 0;
        if !is_needed {
            return None;
        }
        let method = *task.head().function();
        let outcomes = lost_results(method, "its `Reply` was lost with the worker, after the method had returned")?;
        Some(SavedAnswer { call, outcomes, stamp: self.receiver.stamp(call, actor) })
    }

    /// The managing node has a checkpoint of a hosted actor.
    pub(super) fn on_checkpoint_done(&self, actor: ActorId, checkpoint: u64) {
        let answers = self.hosted.on_saved(actor, checkpoint);
        self.send_answers(answers);
    }

    pub(super) fn send_answers(&self, answers: impl IntoIterator<Item = Answer>) {
        for answer in answers {
            self.send_answer(answer);
        }
    }

    /// A caller repeats a call after it has lost the connection to a host of the actor. Returns false if the actor's state does not contain
    /// the call, so that the call must run. Otherwise the caller gets the results of the first run, now or when that run ends.
    pub(super) fn repeat_answer(
        &self,
        caller: ProcessId,
        actor: ActorId,
        call: TaskId,
        stamp: Option<CallStamp>,
    ) -> bool {
        // A call is first running, then held. The two checks follow that order, so they cannot miss a call that moves on between them.
        let running = self.receiver.task(call, ReplyTo::Call(actor));
        if let Some(task) = &running
            && task.stream().is_some()
        {
            // The stream is cancelled: items may have been lost with the connection, and the method cannot yield them again.
            cancel::cancel(task);
            return true;
        }
        let Some(is_held) = self.hosted.is_held(actor, call) else { return false };
        if running.is_some() || is_held {
            return true;
        }
        let unknown = || {
            const REASON: &str =
                "its result was lost with the worker, and later results have taken the place of the saved one";
            let cell = self.link.engine().and_then(|engine| engine.actors.get(actor));
            let label = cell.map_or_else(|| actor.to_string(), |cell| cell.label().to_owned());
            unknown_outcome(&label, "a call", REASON)
        };
        let outcomes = match self.hosted.find_answer(actor, call, stamp) {
            Found::New => return false,
            Found::Answered(encoded) => decode(&encoded).unwrap_or_else(|_| unknown()),
            Found::Forgotten => unknown(),
        };
        self.send_answer(Answer { caller, actor, call, outcomes, at_once: true, repetition: Repetition::Never });
        true
    }
}
