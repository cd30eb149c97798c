//! After a call, saves a checkpoint of the state or a log entry for the call, if one is due.
//!
//! The state is encoded before the call is answered, so that an encoding failure can become the answer. The encoded state is recorded
//! afterwards, together with the answer.
//!
//! Invariant: an actor that saves each call never restarts from a state that lacks an answered call. If the saved state lacks one, the
//! actor ends instead. That can happen after a call has sent stream items.

use std::{
    any::Any,
    sync::{atomic::Ordering, Arc, LazyLock},
    time::{Duration, Instant},
};

use actinic_actors_base::{
    data::codec::Parts,
    error::{TaskError, TaskErrorKind},
    log_rate::LogRateLimit,
};
use actinic_actors_wire::protocol::{CheckpointHeader, StateUpdate};
use bytes::Bytes;

use super::{
    call_log,
    checkpoints::{Checkpoints, Due, Prepared, PreparedUpdate, SavedOrLost},
    ActorCell, AnyActor, Call,
};
use crate::runtime::task::TaskHead;

impl ActorCell {
    fn report_unsaved(&self, error: &str) {
        tracing::error!(actor = %self.label(), error, "a checkpoint could not be saved");
        // A program without a `tracing` subscriber must see the error, too.
        static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(1, Duration::from_secs(60)));
        if LINES.on_event(Instant::now()).is_some() {
            eprintln!("actinic: the state of {} is not checkpointed: {error}", self.label());
        }
    }

    #[inline]
    #[must_use]
    pub fn has_checkpoints(&self) -> bool {
        self.checkpoints.is_some()
    }

    /// Encodes a call at its start, if calls are logged. A later encoding is impossible, since the method consumes its arguments.
    #[inline(never)]
    pub(super) fn log_start(&self, call: &Arc<dyn Call>) {
        if let Some(checkpoints) = &self.checkpoints {
            let may_replay = self.extras.as_ref().is_none_or(|extras| extras.hooks.allow_replay());
            checkpoints.on_start(call.head().id, || {
                let is_replayable = may_replay && self.rules.runs_alone(call.method());
                if is_replayable {
                    call_log::encode(&**call)
                } else {
                    None
                }
            });
        }
    }

    /// A call runs again on the state that its failed attempt has left. A replay would run it only once, so a checkpoint must follow.
    pub fn on_unlogged_attempt(&self, call: &TaskHead) {
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.on_start(call.id, || None);
        }
    }

    /// Prepares the save that is due after a method has returned, before its call is answered. `state` is `None` if the method has released
    /// the lock of the state.
    ///
    /// # Errors
    /// If a checkpoint is due and cannot be stored. The error becomes the answer of the call, and the previous checkpoint stays. After the
    /// first such failure, only calls on `&mut self` fail, so that the state can still be read.
    pub fn prepare_save(&self, head: &TaskHead, is_change: bool, state: Option<&dyn Any>) -> Result<(), TaskError> {
        let Some(checkpoints) = &self.checkpoints else { return Ok(()) };
        let slot = if state.is_none() { self.state.slot().try_read() } else { None };
        let state_in_slot = slot.as_ref().and_then(|slot| slot.state());
        let Some(state) = state.or(state_in_slot) else { return Ok(()) };
        let may_fail = is_change || !checkpoints.is_overdue.load(Ordering::Relaxed);
        let Prepared { done, update } = self.prepare(checkpoints, head, Some(state));
        let (update, outcome) = match update {
            PreparedUpdate::Failed(_) if !may_fail => (PreparedUpdate::Nothing, Ok(())),
            PreparedUpdate::Failed(why) => {
                let message = format!(
                    "the state after `{}` cannot be saved, so a restart would undo that call: {why}",
                    head.name()
                );
                (PreparedUpdate::Nothing, Err(TaskErrorKind::codec(self.label(), message)))
            }
            update => (update, Ok(())),
        };
        checkpoints.keep_prepared(head.id, Prepared { done, update });
        outcome
    }

    fn prepare(&self, checkpoints: &Checkpoints, head: &TaskHead, state: Option<&dyn Any>) -> Prepared {
        if head.is_cancelled() || head.is_withdrawn() {
            // A cancelled call is not logged: it may have ended early, while its replay would run to the end. The call has started already,
            // so this second `on_start` discards its encoding and marks a gap in the log.
            checkpoints.on_start(head.id, || None);
        }
        let (done, due) = checkpoints.on_call(head.id);
        let update = match (due, state) {
            // The force has cut the call, and the actor restarts from the state before it.
            _ if head.is_forced() && self.is_restarted() => PreparedUpdate::Nothing,
            (Due::Entry, _) => PreparedUpdate::Entry,
            (Due::Nothing, _) | (Due::Checkpoint, None) => PreparedUpdate::Nothing,
            (Due::Checkpoint, Some(state)) => {
                let encoded = self.encode(checkpoints, state);
                if let Err(why) = &encoded {
                    self.report_unsaved(why);
                }
                checkpoints.is_overdue.store(encoded.is_err(), Ordering::Relaxed);
                match encoded {
                    Ok((state, bytes)) => PreparedUpdate::Checkpoint(state, bytes),
                    Err(_) if checkpoints.can_log_call() => PreparedUpdate::Entry,
                    Err(why) => PreparedUpdate::Failed(why),
                }
            }
        };
        Prepared { done, update }
    }

    fn encode(&self, checkpoints: &Checkpoints, state: &dyn Any) -> Result<(Parts, Bytes), String> {
        let state = checkpoints.save(state)?;
        actinic_actors_base::data::codec::check_nesting(&state)?;
        let bytes = match self.engine.managing_worker(self.id()) {
            Some(cluster) => cluster.clone().export_checkpoint(self.id(), &state)?,
            None => CheckpointHeader::default().encode(&state.meta, &state.buffers),
        };
        Ok((state, bytes))
    }

    /// Discards the save that was prepared for a call that has crashed or was abandoned, perhaps after its method returned.
    pub(super) fn discard_prepared(&self, head: &TaskHead) {
        let prepared = self.checkpoints.as_ref().and_then(|checkpoints| checkpoints.take_prepared(head.id));
        if let Some(Prepared { update: PreparedUpdate::Checkpoint(state, bytes), .. }) = prepared {
            self.discard_export(&bytes);
            actinic_actors_base::panics::contain_drop(state);
        }
    }

    fn discard_export(&self, unsent: &Bytes) {
        if let Some(cluster) = self.engine.managing_worker(self.id()) {
            cluster.clone().discard_checkpoint(unsent);
        }
    }

    /// Counts a call that has ended, and saves the state if a save is due. `state` is `None` if another call is changing the state.
    pub(super) fn count_and_checkpoint(&self, head: &TaskHead, state: Option<&dyn Any>) {
        let Some(checkpoints) = &self.checkpoints else { return };
        let Prepared { done, update } =
            checkpoints.take_prepared(head.id).unwrap_or_else(|| self.prepare(checkpoints, head, state));
        let mut entry = None;
        let mut checkpoint = None;
        match update {
            PreparedUpdate::Entry => entry = checkpoints.log_call(),
            PreparedUpdate::Checkpoint(state, bytes) => checkpoint = Some((Ok(state), bytes)),
            PreparedUpdate::Failed(why) if checkpoints.saves_each_call() => {
                let why = format!("its latest state was not saved, so a restart would lose answered calls: {why}");
                checkpoint = Some((Err(why.clone()), CheckpointHeader::unsaved(&why)));
            }
            PreparedUpdate::Failed(_) | PreparedUpdate::Nothing => {}
        }
        if let Some(cluster) = self.engine.managing_worker(self.id()) {
            let has_update = entry.is_some() || checkpoint.is_some();
            cluster.hosted_call_ended(self.id(), head.id, has_update.then_some(done));
            if let Some(entry) = entry {
                cluster.hosted_checkpoint(self.id(), done, entry);
            }
        }
        if let Some((state, bytes)) = checkpoint {
            self.set_checkpoint(checkpoints, done, state, bytes);
        }
    }

    /// Keeps a state for restarts, and records its `bytes` outside of the process.
    fn set_checkpoint(&self, checkpoints: &Checkpoints, done: u64, state: SavedOrLost, bytes: Bytes) {
        let mut unsent = Some(bytes);
        let record = || {
            let Some(bytes) = unsent.take() else { return };
            match self.engine.managing_worker(self.id()) {
                Some(cluster) => cluster.hosted_checkpoint(self.id(), done, StateUpdate::Checkpoint(bytes)),
                None => self.engine.gcs.checkpoint(self.id(), done, &bytes),
            }
        };
        let not_kept = checkpoints.set(done, state, record);
        actinic_actors_base::panics::contain_drop(not_kept);
        if let Some(unsent) = &unsent {
            self.discard_export(unsent);
        }
    }
}
