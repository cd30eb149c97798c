//! `Member`: the calls of one rank to the group's actor.
//!
//! A rank first polls for the other ranks. If they do not arrive soon, it sleeps in a call to the actor. So only the actor has to detect
//! losses, timeouts and mismatched operations, regardless of how the data moves.

use std::{
    cell::Cell,
    fmt,
    time::{Duration, Instant},
};

use actinic_actors::runtime::{blocking, context, wait::WaitKind};

use super::{
    communicator::Outcome,
    core::Target,
    exchange::{Answer, Part},
    CollectiveError, Group,
};
use crate::{object_ref::ObjectRef, util::presence::Presence};

/// How long a rank polls while it holds its CPU. Then it releases the CPU, and polls up to `POLL_MAX`.
const POLL_WITH_CPU: Duration = Duration::from_micros(50);
/// How long a rank polls before it sleeps. Sleeping and waking take a tenth of this time.
const POLL_MAX: Duration = Duration::from_millis(2);
/// A yield that takes longer than this has given a whole time slice to a computing thread, so the machine is busy.
const YIELD_MAX: Duration = Duration::from_micros(1_500);
/// The number of waits that do not yield after such a long yield. On a busy machine, a sleep ends sooner than a yield.
const BUSY_WAITS: u32 = 32;
/// The minimum wait for the actor's answer to a timeout.
const VERDICT_WAIT_MIN: Duration = Duration::from_secs(10);

/// The operation that a rank calls, with all arguments that must be equal on all ranks.
pub(super) struct Operation {
    pub(super) text: String,
    pub(super) hash: u64,
}

impl Operation {
    pub(super) fn new(text: String) -> Self {
        Self { hash: xxhash_rust::xxh3::xxh3_64(text.as_bytes()), text }
    }
}

thread_local! {
    static WAITS_WITHOUT_YIELD: Cell<u32> = const { Cell::new(0) };
}

/// Polls for a short time, and returns whether a poll has succeeded. The thread yields, since the awaited rank may need this processor.
pub(super) fn spin(poll: &mut dyn FnMut() -> Outcome<bool>) -> Outcome<bool> {
    let waits_without_yield = WAITS_WITHOUT_YIELD.get();
    WAITS_WITHOUT_YIELD.set(waits_without_yield.saturating_sub(1));
    let may_yield = waits_without_yield == 0;
    let began = Instant::now();
    let mut poll_for = |limit: Duration| -> Outcome<bool> {
        loop {
            let has_succeeded = poll()?;
            if has_succeeded {
                return Ok(true);
            }
            let now = Instant::now();
            if now > began + limit {
                return Ok(false);
            }
            if may_yield {
                std::thread::yield_now();
                if now.elapsed() > YIELD_MAX {
                    WAITS_WITHOUT_YIELD.set(BUSY_WAITS);
                }
            }
        }
    };
    let has_succeeded = poll_for(POLL_WITH_CPU)?;
    if has_succeeded {
        return Ok(true);
    }
    let engine = context::with_thread(|thread| thread.engine().clone())?;
    if !may_yield {
        return Ok(false);
    }
    blocking::blocked(&engine, || poll_for(POLL_MAX))
}

pub(super) struct Member {
    pub(super) group: Group,
    pub(super) rank: usize,
    /// The number of the current step. It is equal on all ranks that have made the same calls.
    step: u64,
    /// The call in which this rank has slept during this step.
    sleeping: Option<ObjectRef<Answer>>,
    /// Resolves when this member is dropped, with the last step that the rank has completed.
    presence: Presence<u64>,
}

impl Member {
    pub(super) fn join(group: Group, rank: usize) -> Self {
        let presence = Presence::new();
        group.exchange.join(rank, presence.object());
        Self { group, rank, step: 0, sleeping: None, presence }
    }

    pub(super) fn next_step(&mut self) -> Outcome<u64> {
        // A rank that never sleeps would not notice an interruption otherwise.
        if crate::is_interrupted()
            && let Some(task) = context::current_task()
        {
            return Err(task.head().cancelled_error().into());
        }
        self.sleeping = None;
        self.step += 1;
        Ok(self.step)
    }

    /// Records that this rank has completed an operation, so the other ranks can complete it without this rank.
    pub(super) fn on_completed(&mut self) {
        self.presence.last_words = self.step;
    }

    /// Takes a step through the actor: sends parts, waits for all ranks, and returns the parts for this rank.
    pub(super) fn exchange(&mut self, operation: &str, parts: Vec<(Target, Part)>) -> Outcome<Vec<Part>> {
        let step = self.next_step()?;
        let answer = self.group.exchange.step(self.rank, step, operation, Some(parts));
        match answer.get_timeout(self.group.timeout) {
            Ok(Answer(received)) => received,
            Err(error) if error.is_timeout() => self.time_out(&answer),
            Err(error) => Err(error.into()),
        }
    }

    /// Sleeps until another rank wakes this one, `signal` is ready, or the group fails.
    pub(super) fn sleep(&mut self, operation: &Operation, signal: Option<ObjectRef<()>>) -> Outcome<()> {
        let call = || self.group.exchange.step(self.rank, self.step, &operation.text, None);
        let answer = self.sleeping.get_or_insert_with(call).clone();
        let objects = match &signal {
            Some(signal) => vec![signal.as_object(), answer.as_object()],
            None => vec![answer.as_object()],
        };
        let engine = context::with_thread(|thread| thread.engine().clone())?;
        let deadline = blocking::deadline_after(self.group.timeout);
        let ready_needed = 1;
        let is_woken = blocking::sleep_for(&engine, WaitKind::Some, &objects, ready_needed, deadline)?;
        if !is_woken {
            self.time_out(&answer)?;
        } else if answer.has_come() {
            self.sleeping = None;
            let Answer(received) = answer.get()?;
            received?;
        }
        Ok(())
    }

    /// Wakes the sleeping ranks. This waits for the actor's answer, since the actor may need this rank's CPU to run.
    pub(super) fn wake_others(&self) -> Outcome<()> {
        let answer = self.group.exchange.wake(self.step);
        Ok(answer.get_timeout(self.group.timeout.max(VERDICT_WAIT_MIN))?)
    }

    /// Reports a timeout to the actor, and waits for its `answer` to the current step.
    fn time_out(&self, answer: &ObjectRef<Answer>) -> Outcome<Vec<Part>> {
        self.group.exchange.time_out(self.rank, self.group.timeout);
        let Answer(received) = answer.get_timeout(self.group.timeout.max(VERDICT_WAIT_MIN))?;
        received
    }

    /// Reports that the data of `rank` cannot be read or written. Returns the group's first failure, which is usually the cause.
    pub(super) fn on_broken(&self, rank: usize, reason: impl fmt::Display) -> CollectiveError {
        let failure = CollectiveError::RankLost { rank, reason: reason.to_string() };
        let first_failure = self.group.exchange.fail(failure.clone());
        first_failure.get_timeout(self.group.timeout).unwrap_or(failure)
    }

    /// The error that names this rank as lost.
    pub(super) fn lost(&self, reason: impl fmt::Display) -> CollectiveError {
        CollectiveError::RankLost { rank: self.rank, reason: reason.to_string() }
    }
}
