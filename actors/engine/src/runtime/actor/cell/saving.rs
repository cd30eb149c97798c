//! Saves the state or the call after each call that is due.
//!
//! Invariant: an actor that saves each call never restarts from a state without an answered call. If it has no other, it ends.

use std::{
    any::Any,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use super::{
    call_log,
    checkpoints::{Checkpoints, Due, SavedOrLost},
    ActorCell, AnyActor, Call,
};
use crate::{
    log_rate::LogRateLimit,
    protocol::{CheckpointHeader, StateUpdate},
    runtime::task::TaskHead,
};

impl ActorCell {
    fn no_checkpoint(&self, error: &str) -> String {
        crate::log!(error, actor = %self.label(), error, "a checkpoint could not be saved");
        // A restart would now fail or lose calls, so a program without a subscriber must see it, too.
        static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(1, Duration::from_secs(60)));
        if LINES.on_event(Instant::now()).is_some() {
            eprintln!("actinic: the state of {} is not checkpointed: {error}", self.label());
        }
        format!("its latest state was not saved, so a restart would lose answered calls: {error}")
    }

    /// A call starts. Encodes it if calls are logged, since the method consumes its arguments.
    #[inline(never)]
    pub(super) fn log_start(&self, call: &Arc<dyn Call>) {
        if let Some(checkpoints) = &self.checkpoints {
            let may_replay = self.extras.as_ref().is_none_or(|extras| extras.hooks.allow_replay());
            let encode =
                || (may_replay && self.rules.runs_alone(call.method())).then(|| call_log::encode(&**call)).flatten();
            checkpoints.on_start(call.head().id, encode);
        }
    }

    /// A call has ended. Saves the state if that is due; there is none if another call changes it.
    pub(super) fn count_and_checkpoint(&self, head: &TaskHead, state: Option<&dyn Any>) {
        let (Some(checkpoints), call) = (&self.checkpoints, head.id) else { return };
        if head.is_cancelled() {
            // It may have ended early, which a replay would not.
            checkpoints.on_start(call, || None);
        }
        let ((done, due), cluster) = (checkpoints.on_call(call), self.node.managing_worker(self.id()));
        let state = state.filter(|_| matches!(due, Due::Checkpoint));
        if let Some(cluster) = cluster {
            let is_saved = state.is_some() || matches!(due, Due::Entry(_));
            cluster.hosted_call_ended(self.id(), call, is_saved.then_some(done));
            if let Due::Entry(entry) = due {
                cluster.hosted_checkpoint(self.id(), done, entry);
            }
        }
        let Some(state) = state else { return };
        let state = checkpoints.save(state).map_err(|error| self.no_checkpoint(&error));
        let entry = state.is_err().then(|| checkpoints.on_save_failed()).flatten();
        if state.is_ok() || (entry.is_none() && checkpoints.saves_each_call()) {
            return self.set_checkpoint(checkpoints, done, state);
        }
        match (cluster, entry) {
            (Some(cluster), Some(entry)) => cluster.hosted_checkpoint(self.id(), done, entry),
            (Some(cluster), None) => cluster.hosted_checkpoint_done(self.id(), done),
            (None, _) => {}
        }
    }

    /// Keeps a state for restarts, and records it outside of the process. If that fails, a restart in this process still uses it.
    fn set_checkpoint(&self, checkpoints: &Checkpoints, done: u64, state: SavedOrLost) {
        let cluster = self.node.managing_worker(self.id());
        let mut encoded = Some(state.as_ref().map_err(String::clone).and_then(|state| match cluster {
            Some(cluster) => {
                cluster.clone().export_checkpoint(self.id(), state).map_err(|error| self.no_checkpoint(&error))
            }
            None => Ok(CheckpointHeader::default().encode(&state.meta, &state.buffers)),
        }));
        let record = || {
            let is_complete = matches!(encoded, Some(Ok(_)));
            let due = encoded.take_if(|_| is_complete || checkpoints.saves_each_call());
            match (due.map(|due| due.unwrap_or_else(|reason| CheckpointHeader::unsaved(&reason))), cluster) {
                (Some(bytes), Some(cluster)) => {
                    cluster.hosted_checkpoint(self.id(), done, StateUpdate::Checkpoint(bytes))
                }
                (Some(bytes), None) => self.node.gcs.checkpoint(self.id(), done, &bytes),
                (None, _) => {}
            }
            is_complete
        };
        crate::panics::contain_drop(checkpoints.set(done, state, record));
        match encoded.zip(cluster) {
            Some((Ok(unsent), cluster)) => cluster.clone().discard_checkpoint(&unsent),
            Some((Err(_), cluster)) => cluster.hosted_checkpoint_done(self.id(), done),
            None => {}
        }
    }
}
