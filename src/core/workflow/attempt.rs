//! `Awaited`: a step for which the function of a workflow waits, and the attempts of that step.

use std::{
    collections::BTreeSet,
    future::{poll_fn, Future},
    pin::{pin, Pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use actinic_actors::entities::core::run::{kind_and_name, Entry, LastingAnswer, StepOutcome};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    pass::{Order, Pass, Stage, Want},
    player::Scope,
    publications::Publications,
    statistics,
};
use crate::{
    entity::{
        handle::request_key::{Reads, RequestKey},
        now_ms,
        record::identity::{hash, CallId, KeyRules},
        Activation, Effects,
    },
    task::attempt_tasks::AttemptTasks,
    TaskError,
};
use actinic_actors::{call_policy::CallPolicy, report::warn_once_for};

const TIME_LIMIT_DEFAULT: Duration = Duration::from_secs(60);
const ERROR_BYTES_MAX: usize = 64 << 10;

/// The Unix time in milliseconds at which `delay` is over.
pub(super) fn after(delay: Duration) -> u64 {
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    now_ms().saturating_add(delay_ms)
}

/// Shortens the text of an error to at most `ERROR_BYTES_MAX`.
pub(super) fn brief(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
    error
}

/// The limit of the values and messages in one write. A sixteenth of the storage's limit is left for the rest of the write.
fn write_bytes_max() -> usize {
    Activation::current().map_or(usize::MAX, |(activation, _)| activation.write_bytes_max() / 16 * 15)
}

/// Returns the size of the messages. Fails if they and a value of `value_bytes` together exceed the limit of one write.
pub(super) fn check_size(value_bytes: usize, effects: &Effects) -> Result<usize, String> {
    let limit = write_bytes_max();
    let message_bytes = effects.size_bytes().map_err(|error| error.to_string())?;
    let bytes = message_bytes + value_bytes;
    if bytes > limit {
        return Err(format!("its value and its messages have {bytes} bytes, and this storage allows {limit}"));
    }
    Ok(message_bytes)
}

/// The result of an attempt. The outer error is the text of its failure. The inner error means that its value could not be encoded.
pub(super) type Attempted = Result<Result<Bytes, TaskError>, String>;

/// Keeps the slot with this number in the pass until this value is dropped.
pub(super) struct Awaited(pub(super) Arc<Mutex<Pass>>, pub(super) usize);

impl Drop for Awaited {
    fn drop(&mut self) {
        let Self(pass, number) = self;
        pass.lock().leave(*number);
    }
}

impl Awaited {
    /// Waits for the outcome, or returns `None` when an attempt is due.
    pub(super) async fn next(&self) -> Option<StepOutcome> {
        let Self(pass, number) = self;
        poll_fn(|cx| {
            let mut pass = pass.lock();
            let slot = pass.slot(*number);
            slot.waker.clone_from(cx.waker());
            match &slot.stage {
                Stage::Released(outcome) => Poll::Ready(Some(outcome.clone())),
                Stage::Runs => Poll::Ready(None),
                _ => Poll::Pending,
            }
        })
        .await
    }

    /// The idempotency key of the step.
    pub(super) fn key(&self) -> u128 {
        let Self(pass, number) = self;
        key_of_step(&pass.lock(), *number)
    }

    /// The idempotency key of a step that has ended without a value, if an attempt has run.
    pub(super) fn attempted_key(&self) -> Option<String> {
        let Self(pass, number) = self;
        let pass = pass.lock();
        let slot = &pass.slots[number];
        let has_run =
            matches!(slot.want, Want::Attempt) && pass.run.steps.get(&slot.step).is_some_and(|step| step.failures > 0);
        drop(pass);
        if has_run {
            Some(format!("{:032x}", self.key()))
        } else {
            None
        }
    }

    /// Runs one attempt. The attempt's messages are stored with its value or its progress, and are dropped if it fails before that.
    /// Its tasks end with it, unless it succeeds.
    pub(super) async fn attempt(
        &self,
        policy: CallPolicy,
        reads: Reads,
        mut code: Pin<&mut impl Future<Output = Attempted>>,
    ) {
        // If this activation is outdated, another host may have ended the step, and even undone it. The next pass sees what has happened.
        if Activation::current().is_some_and(|(activation, _)| !activation.is_current()) {
            let Self(pass, number) = self;
            pass.lock().slot(*number).stage = Stage::Spent;
            return;
        }
        let mut attempt = StepAttempt::new(self, reads);
        let limit = policy.time_limit.unwrap_or(TIME_LIMIT_DEFAULT);
        let mut timer = pin!(Scope::with_tokio(|| tokio::time::sleep(limit)));
        let ended = poll_fn(|cx| {
            if attempt.is_abandoned() {
                return Poll::Ready(None);
            }
            let polled = Scope::with_tokio(|| attempt.poll(&mut || code.as_mut().poll(cx)));
            if let Poll::Ready(attempted) = polled {
                return Poll::Ready(Some(Ok(attempted)));
            }
            attempt.pass_cancel_on(cx.waker());
            let has_progressed = attempt.write_requests(cx);
            if has_progressed {
                timer.set(Scope::with_tokio(|| tokio::time::sleep(limit)));
            }
            timer.as_mut().poll(cx).map(|()| Some(Err(limit)))
        })
        .await;
        if let Some(ended) = ended {
            attempt.end(policy, ended);
        }
    }
}

fn key_of_step(pass: &Pass, number: usize) -> u128 {
    hash(&[pass.run.seed.as_bytes(), pass.slots[&number].step.as_bytes()])
}

/// The key from which the calls of an attempt get theirs. It changes with each stored progress, since no attempt repeats the calls before that.
fn key_of_calls(pass: &Pass, number: usize, reads: Reads) -> Arc<RequestKey> {
    let mut key = key_of_step(pass, number);
    if let Some(progress) = &pass.run.steps[&pass.slots[&number].step].progress {
        key = hash(&[&key.to_be_bytes(), b"progress", &progress.count.to_be_bytes()]);
    }
    // The rule follows the run's version, since the ids of calls must stay as they were when the run began.
    let names_arguments = pass.run.version > 0;
    RequestKey::new(key, reads, KeyRules { names_arguments, ..KeyRules::default() })
}

struct StepAttempt<'a> {
    step: &'a Awaited,
    effects: Effects,
    /// See [`Scope::attempt`].
    awaited_runs: Arc<usize>,
    has_panicked: bool,
    /// The number of lasting answers that have been copied to the step's slot.
    copied_answers: usize,
    reads: Reads,
    key: Arc<RequestKey>,
    publications: Publications,
    tasks: AttemptTasks,
    /// Whether a cancel of the run has ended the tasks. Later tasks may clean up, and are left alone.
    has_passed_cancel_on: bool,
}

impl<'a> StepAttempt<'a> {
    fn new(step: &'a Awaited, reads: Reads) -> Self {
        let id = Some(CallId::new(step.key()));
        let effects = Effects { id, lasting_answers: Some(BTreeSet::new()), ..Effects::default() };
        let Awaited(pass, number) = step;
        let pass = pass.lock();
        let key = key_of_calls(&pass, *number, reads);
        let publications = Publications::after(&pass.run.steps[&pass.slots[number].step].published);
        Self {
            step,
            effects,
            awaited_runs: Arc::new(*number),
            has_panicked: false,
            copied_answers: 0,
            reads,
            key,
            publications,
            tasks: AttemptTasks::default(),
            has_passed_cancel_on: false,
        }
    }

    /// Whether the attempt runs in a [side pass](super::side_passes), and the function has stopped waiting for it.
    fn is_abandoned(&self) -> bool {
        let Awaited(pass, number) = self.step;
        pass.lock().slot(*number).stage != Stage::Runs
    }

    /// Ends the tasks if the run is cancelled. Otherwise a cancel wakes `waker`.
    fn pass_cancel_on(&mut self, waker: &Waker) {
        if self.tasks.is_empty() || self.has_passed_cancel_on {
            return;
        }
        let Awaited(pass, number) = self.step;
        let mut pass = pass.lock();
        let is_cancelled = pass.watch_cancel(waker) && pass.is_cancelled(&pass.slots[number]);
        drop(pass);
        if is_cancelled {
            self.has_passed_cancel_on = true;
            self.tasks = AttemptTasks::default();
        }
    }

    fn poll(&mut self, code: &mut dyn FnMut() -> Poll<Attempted>) -> Poll<Attempted> {
        let _with_key = self.key.enter();
        let Awaited(pass, number) = self.step;
        let awaited_runs = Some(self.awaited_runs.clone());
        let earlier_messages = self.effects.messages.len();
        let polled = self.tasks.collect(|| Scope::run(pass, awaited_runs, &mut None, &mut self.effects, code));
        self.has_panicked = polled.is_err();
        if self.effects.messages.len() > earlier_messages {
            for (hash, publication) in self.effects.take_publications(earlier_messages, write_bytes_max()) {
                self.publications.add(hash, publication);
            }
        }
        if let Some(answers) = &self.effects.lasting_answers
            && answers.len() > self.copied_answers
        {
            self.copied_answers = answers.len();
            // The answers are copied to the slot at once, since the function can drop the attempt at any wait.
            pass.lock().slot(*number).answers.clone_from(answers);
        }
        polled.unwrap_or_else(|panic| Poll::Ready(Err(panic)))
    }

    /// Writes the publications that are due, and the progress that the attempt has asked to store. Returns whether there was such progress.
    fn write_requests(&mut self, cx: &mut Context<'_>) -> bool {
        let Awaited(pass, number) = self.step;
        let pass = &mut *pass.lock();
        let requests = std::mem::take(&mut pass.slot(*number).progress);
        if !requests.is_empty() || self.publications.is_due(cx) {
            self.publications.write(pass, *number);
        }
        let mut has_progressed = false;
        for (value, on_stored) in requests {
            match self.write_progress(pass, value) {
                Ok(()) => {
                    has_progressed = true;
                    pass.writes.waiters.push((pass.writes.count, on_stored));
                }
                Err(error) => _ = on_stored.send(Err(error)),
            }
        }
        has_progressed
    }

    /// Writes the progress with the messages so far. From here on, the attempt is like one that has begun with this progress.
    fn write_progress(&mut self, pass: &mut Pass, value: Bytes) -> Result<(), String> {
        let Awaited(_, number) = *self.step;
        let bytes = check_size(value.len(), &self.effects)? + value.len();
        let fresh = Effects { id: self.effects.id, lasting_answers: Some(BTreeSet::new()), ..Effects::default() };
        let mut effects = std::mem::replace(&mut self.effects, fresh);
        let step = pass.slots[&number].step.clone();
        let answers = std::mem::take(&mut pass.slot(number).answers);
        effects.forget(answers.union(&pass.run.steps[&step].answers));
        pass.write(Some(Entry::Progressed { step, value }), Order::Messages(effects), bytes);
        self.copied_answers = 0;
        self.key = key_of_calls(pass, number, self.reads);
        self.publications = Publications::default();
        Ok(())
    }

    /// An `Err` in `ended` is the time limit that the attempt has reached.
    fn end(mut self, policy: CallPolicy, ended: Result<Attempted, Duration>) {
        let Awaited(pass, number) = self.step;
        let pass = &mut *pass.lock();
        pass.slot(*number).stage = Stage::Spent;
        self.publications.write(pass, *number);
        let step = pass.slots[number].step.clone();
        let answers = std::mem::take(&mut pass.slot(*number).answers);
        let error = match ended {
            Ok(Ok(value)) => {
                self.tasks.release();
                end_with_value(pass, *number, value, self.effects, answers);
                return;
            }
            Ok(Err(error)) => {
                pass.keep_answers(&step, answers);
                brief(error)
            }
            Err(limit) => {
                pass.keep_answers(&step, answers);
                // Another run can take any time, so the wait for it uses up no attempt.
                let awaits_run = Arc::strong_count(&self.awaited_runs) > 1;
                if policy.time_limit.is_none() && awaits_run {
                    return;
                }
                format!("it has not ended within {limit:?}")
            }
        };
        statistics::count_failed_attempt(&pass.key);
        let bytes = error.len();
        let has_awaited_cancel = pass.cancel_watchers.is_some();
        if has_awaited_cancel && pass.is_cancelled(&pass.slots[number]) {
            // The step ends as cancelled, even if this was its last attempt.
            let failed = Entry::Failed { step, error, until_ms: 0, halted_in: None };
            pass.write(Some(failed), Order::None, bytes);
            return;
        }
        let failures = pass.run.steps[&step].failures + 1;
        match policy.pause_after(failures) {
            Some(pause) => {
                let (_, name) = kind_and_name(&step);
                let warning = Order::Warn(format!("tries its step `{name}` again: {error}"));
                let failed = Entry::Failed { step, error, until_ms: after(pause), halted_in: None };
                pass.write(Some(failed), warning, bytes);
            }
            // A panic halts the run instead of failing the step. An error would let the function undo its work because of a bug.
            None if self.has_panicked => {
                let halted = Entry::Failed { step, error, until_ms: 0, halted_in: Some(pass.epoch) };
                pass.write(Some(halted), Order::None, bytes);
            }
            None => pass.end(*number, now_ms(), StepOutcome::Failed(error), (Order::None, bytes)),
        }
    }
}

/// The attempt has had its effect, so a value that cannot be stored fails the step without a further attempt.
fn end_with_value(
    pass: &mut Pass,
    number: usize,
    value: Result<Bytes, TaskError>,
    mut effects: Effects,
    answers: BTreeSet<LastingAnswer>,
) {
    let step = pass.slots[&number].step.clone();
    let earlier_answers = &pass.run.steps[&step].answers;
    if earlier_answers.difference(&answers).any(|answer| answer.is_change) {
        let (workflow, _) = &pass.key;
        let (_, name) = kind_and_name(&step);
        warn_once_for(&format!("{workflow} {name} abandoned"), || {
            format!(
                "the step `{name}` of the workflow `{workflow}` has succeeded without a change that a failed attempt has made. If \
                 that was a refund, it is still in effect; give a refund a step of its own"
            )
        });
    }
    effects.forget(answers.union(earlier_answers));
    let value = value.map_err(|error| error.to_string());
    let checked = value.and_then(|value| {
        let bytes = check_size(value.len(), &effects)?;
        Ok((bytes, value))
    });
    match checked {
        Ok((bytes, value)) => pass.end(number, now_ms(), StepOutcome::Value(value), (Order::Messages(effects), bytes)),
        Err(error) => {
            pass.keep_answers(&step, answers);
            pass.end(number, now_ms(), StepOutcome::Failed(error), (Order::None, 0));
        }
    }
}
