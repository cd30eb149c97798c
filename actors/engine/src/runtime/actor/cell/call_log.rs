//! The calls that an actor has completed since its last checkpoint (option `replay_calls`).
//!
//! A restart runs them again on the state of the checkpoint, in their order, and discards their results (Ray's paper, section 4.2.3).
//! A call that cannot be logged is followed by a checkpoint instead. If the state cannot be encoded, the log continues.
//!
//! Invariant: a call is appended only if the checkpoint and the log contain every earlier change of the state.

use std::cell::Cell;

use actinic_actors_base::error::{TaskError, TaskErrorKind};
use actinic_actors_wire::protocol::{StateUpdate, WireArg, WireValue, LOG_BYTES_MAX};
use actinic_gcs::{FunctionId, TaskId};
use bytes::Bytes;

use crate::runtime::{
    context,
    task::{Task, TaskEncoder},
    WireForm,
};

/// Calls with larger arguments are not logged.
const CALL_BYTES_MAX: usize = 100 << 10;

#[derive(Default)]
pub(super) struct CallLog {
    calls: Vec<Bytes>,
    bytes: usize,
    /// The id and encoded form of the running call, which runs alone.
    running: Option<(TaskId, Bytes)>,
    /// The latest call, if it can still be logged.
    unlogged: Option<Bytes>,
    /// Whether the state may have a change that neither the checkpoint nor the log contains.
    has_gap: bool,
}

impl CallLog {
    /// Continues the log of the actor's earlier process. If `can_log_next` is `false`, the next call is followed by a checkpoint.
    pub(super) fn of(calls: Vec<Bytes>, can_log_next: bool) -> Self {
        let bytes = calls.iter().map(Bytes::len).sum();
        Self { calls, bytes, has_gap: !can_log_next, ..Self::default() }
    }

    pub(super) fn calls(&self) -> &[Bytes] {
        &self.calls
    }

    pub(super) fn on_unlogged_change(&mut self) {
        self.has_gap = true;
        self.unlogged = None;
    }

    /// A call starts. `encoded` is `None` if it cannot be logged.
    pub(super) fn on_start(&mut self, call: TaskId, encoded: Option<Bytes>) {
        // If `running` is still set, an earlier call was interrupted, perhaps after it had changed the state.
        let was_interrupted = self.running.is_some();
        if was_interrupted || encoded.is_none() {
            self.has_gap = true;
        }
        self.running = encoded.map(|encoded| (call, encoded));
    }

    /// A call has ended. Returns `true` if the call should be [logged](Self::append_latest), and `false` if a checkpoint is due instead.
    /// `every` is the number of calls between checkpoints; zero means no limit.
    pub(super) fn on_end(&mut self, call: TaskId, every: u64) -> bool {
        self.unlogged = None;
        if let Some((started, encoded)) = self.running.take() {
            let has_room = self.bytes + encoded.len() <= LOG_BYTES_MAX;
            if started == call && !self.has_gap && has_room {
                self.unlogged = Some(encoded);
            }
        }
        // The call's change is not saved until the call is appended, or a checkpoint is taken.
        self.has_gap = true;
        // The call that has just ended is not in `calls` yet.
        let calls_since_checkpoint = self.calls.len() as u64 + 1;
        let is_checkpoint_due = every > 0 && calls_since_checkpoint >= every;
        !is_checkpoint_due && self.can_append()
    }

    pub(super) fn can_append(&self) -> bool {
        self.unlogged.is_some()
    }

    /// Logs the call that has just ended, if that is possible.
    pub(super) fn append_latest(&mut self) -> Option<StateUpdate> {
        let call = self.unlogged.take()?;
        let position = self.calls.len();
        self.has_gap = false;
        self.bytes += call.len();
        self.calls.push(call.clone());
        Some(StateUpdate::Call { position: position as u32, call })
    }

    /// A checkpoint was taken, so the log is cleared. If `can_log_next` is `false`, the next call is followed by another checkpoint instead
    /// of being logged.
    pub(super) fn on_checkpoint(&mut self, can_log_next: bool) {
        *self = Self { has_gap: !can_log_next, ..Self::default() };
    }
}

/// Encodes only small values without references, since a log does not keep objects alive.
struct LogEncoder;

impl TaskEncoder for LogEncoder {
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError> {
        match value {
            WireForm::Inline(parts) if parts.refs.is_empty() => {
                Ok(WireValue { meta: parts.meta, buffers: parts.buffers, ..WireValue::default() })
            }
            _ => Err(TaskErrorKind::codec("an argument", "it cannot be logged".to_owned())),
        }
    }
}

/// Encodes a call that has not started. This runs user code.
pub(super) fn encode(call: &dyn Task) -> Option<Bytes> {
    let Some(Ok(run)) = call.export(&LogEncoder) else { return None };
    let bytes: usize = run.args.iter().flat_map(WireArg::values).map(WireValue::size_bytes).sum();
    if bytes > CALL_BYTES_MAX {
        return None;
    }
    let encoded = actinic_gcs::msgpack::to_vec(&(run.function, run.args)).ok()?;
    Some(Bytes::from(encoded))
}

/// The method and the arguments of a logged call.
pub(super) fn decode(call: &Bytes) -> Result<(FunctionId, Vec<WireArg>), String> {
    actinic_actors_wire::net::frame::decode(call).map_err(|error| error.to_string())
}

thread_local! {
    /// The constructor that replays calls on this thread.
    static REPLAYING: Cell<Option<TaskId>> = const { Cell::new(None) };
}

/// Runs `replay` in the frame of a constructor. `replay` must not panic.
pub fn replaying<R>(constructor: TaskId, replay: impl FnOnce() -> R) -> R {
    let outer = REPLAYING.replace(Some(constructor));
    let result = replay();
    REPLAYING.set(outer);
    result
}

/// Whether the current method runs again to rebuild the state of its actor.
#[must_use]
pub fn is_replaying() -> bool {
    let Some(constructor) = REPLAYING.get() else { return false };
    context::current_task().is_some_and(|task| task.head().id == constructor)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_CALL_LIMIT: u64 = 0;

    /// Runs a call with arguments of this size. Returns its position in the log.
    fn run(log: &mut CallLog, bytes: Option<usize>, every: u64) -> Option<u32> {
        log.on_start(TaskId(1), bytes.map(|bytes| vec![0; bytes].into()));
        let should_log = log.on_end(TaskId(1), every);
        if !should_log {
            return None;
        }
        match log.append_latest()? {
            StateUpdate::Call { position, .. } => Some(position),
            StateUpdate::Checkpoint(_) => None,
        }
    }

    #[test]
    fn a_full_log_is_followed_by_a_checkpoint() {
        let mut log = CallLog::default();
        let every = 3;
        assert_eq!(run(&mut log, Some(1), every), Some(0));
        assert_eq!(run(&mut log, Some(1), every), Some(1));
        assert_eq!(run(&mut log, Some(1), every), None);
        log.on_checkpoint(true);
        assert_eq!(run(&mut log, Some(LOG_BYTES_MAX), NO_CALL_LIMIT), Some(0));
        assert_eq!(run(&mut log, Some(LOG_BYTES_MAX), NO_CALL_LIMIT), None);
    }

    #[test]
    fn no_call_is_logged_behind_a_change_that_is_not_saved() {
        let mut log = CallLog::default();
        assert_eq!(run(&mut log, None, NO_CALL_LIMIT), None, "the checkpoint has failed");
        assert_eq!(run(&mut log, Some(1), NO_CALL_LIMIT), None, "the checkpoint has failed");
        log.on_checkpoint(false);
        assert_eq!(run(&mut log, Some(1), NO_CALL_LIMIT), None, "the checkpoint is not recorded");
        log.on_checkpoint(true);
        log.on_start(TaskId(2), Some(Bytes::new()));
        assert_eq!(run(&mut log, Some(1), NO_CALL_LIMIT), None, "a call was interrupted");
    }
}
