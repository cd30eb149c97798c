//! `Gather`: keeps calls running on actors, and takes some of their results in each round.
//!
//! The *age* of a result is the number of rounds that have ended since its call began.
//! - A result that is older than `age_max` is *stale*, and is returned apart from the fresh results.
//! - Calls start up to half of `age_max` rounds ahead, so only the calls of a slow actor become stale. Surplus actors wait for their turn.
//! - A stale call does not delay other calls.

use std::collections::VecDeque;

use actinic::{prelude::*, TaskErrorKind};

use crate::Error;

/// How many lost results a round tolerates for each concurrent call. It is also the number of attempts of `with_retries`.
const LOSSES_MAX: usize = 8;

struct Call<H, T> {
    actor: H,
    result: ObjectRef<T>,
    start_round: u64,
}

pub(crate) struct Gather<H, T> {
    idle: VecDeque<H>,
    /// The oldest call is first.
    running: Vec<Call<H, T>>,
    round: u64,
    age_max: u32,
    /// Whether results are taken in the order of their calls, so that timing has no effect.
    is_ordered: bool,
}

/// The results of one round.
pub(crate) struct Gathered<T> {
    pub(crate) fresh: Vec<T>,
    pub(crate) stale: Vec<T>,
    /// The age of the oldest fresh result.
    pub(crate) age: u64,
}

impl<H, T: Data> Gather<H, T> {
    pub(crate) fn new(actors: Vec<H>, age_max: u32, is_ordered: bool) -> Self {
        Self { idle: actors.into(), running: Vec::new(), round: 0, age_max, is_ordered }
    }

    /// Makes all running calls stale.
    pub(crate) fn expire(&mut self) {
        self.round += u64::from(self.age_max) + 1;
    }

    /// Forgets the running calls, with their results and errors.
    #[cfg(feature = "torch")]
    pub(crate) fn abandon(&mut self) {
        self.idle.extend(self.running.drain(..).map(|call| call.actor));
    }

    /// The number of the next round.
    #[cfg(feature = "torch")]
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Waits for `count` fresh results, and starts further calls. A result that was lost with its node is skipped.
    pub(crate) fn take(
        &mut self,
        count: usize,
        mut start_call: impl FnMut(&H) -> ObjectRef<T>,
    ) -> Result<Gathered<T>, TaskError> {
        let rounds_ahead = self.age_max.div_ceil(2) as usize;
        let calls_ahead = count.saturating_mul(rounds_ahead);
        let actors = self.idle.len() + self.running.len();
        let concurrent_calls = actors.min(calls_ahead.max(count));
        let mut losses_left = LOSSES_MAX * concurrent_calls;
        let mut gathered = Gathered { fresh: Vec::new(), stale: Vec::new(), age: 0 };
        loop {
            let missing = count - gathered.fresh.len();
            self.start(calls_ahead.max(missing), &mut start_call);
            if missing == 0 {
                self.round += 1;
                return Ok(gathered);
            }
            let Call { actor, result, start_round } = self.next()?;
            self.idle.push_back(actor);
            match result.get() {
                Ok(value) if self.is_fresh(start_round) => {
                    gathered.fresh.push(value);
                    gathered.age = gathered.age.max(self.round - start_round);
                }
                Ok(value) => gathered.stale.push(value),
                Err(error) if is_loss(&error) && losses_left > 0 => losses_left -= 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn is_fresh(&self, start_round: u64) -> bool {
        self.round - start_round <= u64::from(self.age_max)
    }

    /// Starts calls until `wanted` fresh calls are running, or no actor is idle.
    fn start(&mut self, wanted: usize, start_call: &mut impl FnMut(&H) -> ObjectRef<T>) {
        let fresh = self.running.iter().filter(|call| self.is_fresh(call.start_round)).count();
        let to_start = wanted.saturating_sub(fresh).min(self.idle.len());
        for actor in self.idle.drain(..to_start) {
            let result = start_call(&actor);
            self.running.push(Call { actor, result, start_round: self.round });
        }
    }

    /// Removes the oldest call if `is_ordered` is set. Otherwise waits until a call has ended, and removes the oldest ended call.
    fn next(&mut self) -> Result<Call<H, T>, TaskError> {
        if self.is_ordered && !self.running.is_empty() {
            return Ok(self.running.remove(0));
        }
        loop {
            if let Some(at) = self.running.iter().position(|call| call.result.is_ready()) {
                return Ok(self.running.remove(at));
            }
            let results: Vec<_> = self.running.iter().map(|call| call.result.clone()).collect();
            actinic::wait(results, 1, None)?;
        }
    }
}

/// Whether a call has failed only because a process was lost. The loss may also have hit a nested call.
pub(crate) fn is_loss(error: &TaskError) -> bool {
    use TaskErrorKind::{ActorUnavailable, ObjectLost, OwnerDied};
    let is_lost = matches!(error.origin().kind(), ActorUnavailable { .. } | ObjectLost { .. } | OwnerDied { .. });
    if is_lost {
        return true;
    }
    let Some(Error::Task(nested)) = error.downcast_ref() else { return false };
    is_loss(nested)
}

/// Repeats the call if a process was lost. The call must have no side effects.
pub(crate) fn with_retries<T: Data>(call: impl Fn() -> ObjectRef<T>) -> Result<T, TaskError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match call().get() {
            Err(error) if attempts < LOSSES_MAX && is_loss(&error) => {}
            result => return result,
        }
    }
}
