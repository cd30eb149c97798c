//! Watches a *straggler*: a call that has lost all its callers.
//!
//! A synchronous method runs on, so the call keeps its place at the replica until it has ended.

use std::time::Duration;

use actinic::Data;
use tokio::time::timeout;

use super::{end_of, Ongoing};
use crate::{core::CallEnd, version::Answer};

/// The interval at which the core decides about a straggler.
const TICK: Duration = Duration::from_millis(50);

/// A call without an answer. Dropping this guard cancels the call, unless the call loads a model.
pub(super) struct Unanswered<Q: Data, R: Data>(pub(super) Option<OpenCall<Q, R>>);

type OpenCall<Q, R> = (Box<dyn Answer<R>>, Ongoing<Q, R>);

impl<Q: Data, R: Data> Drop for Unanswered<Q, R> {
    fn drop(&mut self) {
        let Some((answer, mut ongoing)) = self.0.take() else { return };
        let router = ongoing.router.clone();
        let id = ongoing.replica;
        let is_load = ongoing.load.is_some();
        let (mut straggler, replica) = router.decide(|state, now, effects| {
            let straggler = state.core.on_straggler(now, id, is_load, effects);
            let replica = state.replicas.get(&id).cloned();
            (straggler, replica)
        });
        if !straggler.is_spared() {
            router.entered(|| answer.cancel(&router.rt));
        }
        router.timers.clone().spawn(async move {
            let mut ended = answer.get();
            ongoing.end = loop {
                if let Ok(result) = timeout(TICK, &mut ended).await {
                    break end_of(&result);
                }
                if let Some(replica) = &replica {
                    router.examine(id, &**replica, &*answer);
                }
                let was_spared = straggler.is_spared();
                let keeps_place =
                    router.decide(|state, now, effects| state.core.on_straggler_runs(now, &mut straggler, effects));
                if !keeps_place {
                    break CallEnd::Unfinished;
                }
                if was_spared && !straggler.is_spared() {
                    router.entered(|| answer.cancel(&router.rt));
                }
            };
            router.decide(|state, now, _| {
                state.core.on_straggler_ended(now, &straggler, ongoing.end != CallEnd::Unfinished)
            });
            drop(ongoing);
        });
    }
}
