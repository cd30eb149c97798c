//! The option `retry_exceptions` of a method. The actor's process decides, and repeats the call before any later call starts.

use std::sync::Arc;

use actinic_actors::{
    error::TaskError,
    panics,
    runtime::{
        actor::{cell::StateRef, ActorCell, AnyActor, AnyState, Call, Ran},
        observer::Ending,
    },
};

use super::cell::AnyCall;
use crate::task::task_cell::{errors, Body};

impl dyn AnyCall {
    /// Runs a synchronous method until it needs no further attempt.
    #[inline(never)]
    pub(super) fn run_with_retries(&self, actor: &ActorCell, this: &Arc<dyn Call>, mut state: StateRef<'_>) -> Ran {
        let envelope = self.envelope();
        loop {
            let attempt = match self.params(envelope) {
                Some(Ok(params)) => {
                    panics::catch(|| self.cell().observed(|| envelope.method.run(state.reborrow(), params)))
                }
                Some(Err(error)) => {
                    self.end(actor.engine(), Err(error));
                    return Ran::Done;
                }
                None => return Ran::Done,
            };
            let outcome = match attempt {
                Ok(Body::Now(Err(error))) => Err(errors::failed(self.head(), actor.engine(), error)),
                Ok(body) => Ok(body),
                Err(panic) => return Ran::Crashed(panic.into()),
            };
            if outcome.as_ref().is_err_and(|error| self.begins_retry(actor, error)) {
                continue;
            }
            let saved = actor.prepare_save(self.head(), envelope.method.info.exclusive, Some(state.shared()));
            match saved.and(outcome) {
                Ok(body) => return self.end_with(actor.engine(), this, body),
                Err(error) => {
                    self.end(actor.engine(), Err(error));
                    return Ran::Done;
                }
            }
        }
    }

    /// The same for an `async` method that does not stream.
    pub(super) async fn run_later_with_retries(self: Arc<Self>, actor: Arc<ActorCell>, state: Arc<dyn AnyState>) {
        let method = self.envelope().method;
        let outcome = loop {
            let future = match self.params(self.envelope()) {
                Some(Ok(params)) => self.cell().observed_later(method.start(state.clone(), params)),
                Some(Err(error)) => break Err(error),
                None => break Err(self.head().cancelled_error()),
            };
            let outcome = future.await.map_err(|error| errors::failed(self.head(), actor.engine(), error));
            if !outcome.as_ref().is_err_and(|error| self.begins_retry(&actor, error)) {
                break outcome;
            }
        };
        let saved = actor.prepare_save(self.head(), method.info.exclusive, None);
        let filled = saved.and(outcome).and_then(|value| self.cell().fill(actor.engine(), Ok(value)));
        self.end(actor.engine(), filled);
    }

    /// Counts a further attempt if the call gets one after `error`. A predicate that panics refuses it.
    fn begins_retry(&self, actor: &ActorCell, error: &TaskError) -> bool {
        let (head, envelope) = (self.head(), self.envelope());
        let is_ended = head.is_cancelled() || head.is_withdrawn() || actor.is_taken_down();
        let Some(decide) = envelope.method.retry_exceptions else { return false };
        if is_ended
            || head.attempts() >= envelope.max_task_retries()
            || !panics::catch(|| decide(error)).unwrap_or(false)
        {
            return false;
        }
        actor.engine().observer.on_end(head, Ending::Retried(error));
        actor.on_unlogged_attempt(head);
        head.set_attempts(head.attempts() + 1);
        actor.engine().observer.on_start(head);
        true
    }
}
