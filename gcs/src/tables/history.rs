//! The history of an actor, from which its state is rebuilt: the last checkpoint, and the log of the calls after it.
//!
//! The history may be in another shard than the actor's row in the directory.
//!
//! Invariants:
//! - The log has no gaps, and no entry after the checkpoint is dropped.
//! - Once an incarnation has opened the log, writes of older incarnations are refused. So an isolated actor cannot extend a history that
//!   is already being replayed.

use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{keys, limits, Applied, ApplyError, Bound, Page, Reply, Route, TableError, Txn};
use crate::{
    record,
    spec::{CallEntry, CallLogHead, Checkpoint, CheckpointState},
    store::{Column, StoreError},
    ActorId, Millis,
};

/// A write of an actor's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum HistoryWrite {
    /// Transfers the history to an incarnation, before that incarnation reads the log. Returns [`Reply::CallLogHead`].
    Open {
        actor: ActorId,
        /// The incarnation of the sender.
        incarnation: u32,
    },
    /// Adds executed calls. Returns [`Reply::CallLogHead`].
    Append {
        actor: ActorId,
        /// The incarnation of the sender.
        incarnation: u32,
        /// The log position of the first call.
        at: u64,
        /// The calls in the order of execution.
        calls: Vec<CallEntry>,
    },
    /// Stores a checkpoint. Returns [`Reply::CallLogHead`].
    Checkpoint {
        actor: ActorId,
        /// The incarnation of the sender.
        incarnation: u32,
        /// The log position of the first call that the state does not include.
        through: u64,
        state: CheckpointState,
    },
    /// Drops a bounded number of entries before `below`. Returns [`Reply::CallLogHead`]. Repeat until the head's `first` equals `below`.
    Trim {
        actor: ActorId,
        /// The incarnation of the sender.
        incarnation: u32,
        /// The first position to keep. It must not be after the checkpoint.
        below: u64,
    },
    /// Drops a bounded number of entries of a dead actor's history. Returns [`Reply::CallLogHead`]. Repeat until the head's `first` equals
    /// its `next`.
    Drop(ActorId),
}

/// A read of an actor's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum HistoryRead {
    /// The bounds of the call log: [`Reply::CallLogHead`].
    Head(ActorId),
    /// The last checkpoint: [`Reply::Checkpoint`].
    Checkpoint(ActorId),
    /// Log entries from a position on: [`Reply::CallLog`].
    Calls {
        actor: ActorId,
        /// The first position.
        from: u64,
        /// The maximum number of entries. A page may end earlier.
        limit: u32,
    },
}

impl HistoryWrite {
    fn actor(&self) -> ActorId {
        match self {
            Self::Open { actor, .. }
            | Self::Append { actor, .. }
            | Self::Checkpoint { actor, .. }
            | Self::Trim { actor, .. }
            | Self::Drop(actor) => *actor,
        }
    }

    pub(super) fn key_hash(&self) -> u64 {
        keys::hash_wide(self.actor().0)
    }

    pub(super) fn apply(&self, now: Millis, txn: &mut Txn<'_>) -> Applied {
        let actor = self.actor();
        let mut head = read_head(actor, txn)?;
        match self {
            Self::Open { incarnation, .. } => open(&mut head, actor, *incarnation)?,
            Self::Append { incarnation, at, calls, .. } => {
                open(&mut head, actor, *incarnation)?;
                append(&mut head, actor, *at, calls, txn)?;
            }
            Self::Checkpoint { incarnation, through, state, .. } => {
                open(&mut head, actor, *incarnation)?;
                checkpoint(&head, actor, Checkpoint { through: *through, state: state.clone(), at: now }, txn)?;
            }
            Self::Trim { incarnation, below, .. } => {
                open(&mut head, actor, *incarnation)?;
                let saved_through = checkpoint_position(actor, txn)?;
                check_position(actor, *below, 0..=saved_through)?;
                trim(&mut head, actor, *below, txn);
            }
            Self::Drop(_) => {
                let next = head.next;
                trim(&mut head, actor, next, txn);
                if head.first == head.next {
                    txn.delete(Column::Checkpoints, key(actor));
                    txn.delete(Column::CallLogHeads, key(actor));
                    return Ok(Reply::CallLogHead(head));
                }
            }
        }
        txn.put_record(Column::CallLogHeads, key(actor), &head)?;
        Ok(Reply::CallLogHead(head))
    }
}

fn key(actor: ActorId) -> Bytes {
    keys::wide(actor.0)
}

fn read_head(actor: ActorId, txn: &Txn<'_>) -> Result<CallLogHead, ApplyError> {
    let head: CallLogHead = txn.record(Column::CallLogHeads, &key(actor))?.unwrap_or_default();
    if head.first > head.next || head.next > limits::COUNT_MAX {
        return Err(StoreError::corrupt(Column::CallLogHeads, &key(actor)).into());
    }
    Ok(head)
}

/// The log position of the first call that the last checkpoint does not include.
fn checkpoint_position(actor: ActorId, txn: &Txn<'_>) -> Result<u64, ApplyError> {
    let last = txn.record::<Checkpoint>(Column::Checkpoints, &key(actor))?;
    Ok(last.map_or(0, |checkpoint| checkpoint.through))
}

fn open(head: &mut CallLogHead, actor: ActorId, incarnation: u32) -> Result<(), TableError> {
    if incarnation < head.incarnation {
        return Err(TableError::StaleIncarnation { actor, given: incarnation, current: head.incarnation });
    }
    head.incarnation = incarnation;
    Ok(())
}

fn check_position(actor: ActorId, given: u64, allowed: RangeInclusive<u64>) -> Result<(), TableError> {
    if allowed.contains(&given) {
        return Ok(());
    }
    Err(TableError::CallLogRange { actor, given, first: *allowed.start(), last: *allowed.end() })
}

fn append(
    head: &mut CallLogHead,
    actor: ActorId,
    at: u64,
    calls: &[CallEntry],
    txn: &mut Txn<'_>,
) -> Result<(), ApplyError> {
    Bound::BatchLen.check(calls.len(), limits::BATCH_LEN_MAX)?;
    if at != head.next {
        return Err(TableError::CallLogGap { actor, expected: head.next, given: at }.into());
    }
    let len = head.next - head.first + calls.len() as u64;
    if len > limits::CALL_LOG_LEN_MAX {
        let refusal = TableError::TooLarge { what: Bound::CallLogLen, actual: len, max: limits::CALL_LOG_LEN_MAX };
        return Err(refusal.into());
    }
    for call in calls {
        txn.put_record(Column::CallLog, keys::call(actor, head.next), call)?;
        head.next += 1;
    }
    Ok(())
}

fn checkpoint(head: &CallLogHead, actor: ActorId, new: Checkpoint, txn: &mut Txn<'_>) -> Result<(), ApplyError> {
    if let CheckpointState::Inline(state) = &new.state {
        Bound::CheckpointBytes.check(state.len(), limits::CHECKPOINT_BYTES_MAX)?;
    }
    let saved_through = checkpoint_position(actor, txn)?;
    check_position(actor, new.through, saved_through..=head.next)?;
    txn.put_record(Column::Checkpoints, key(actor), &new)
}

fn trim(head: &mut CallLogHead, actor: ActorId, below: u64, txn: &mut Txn<'_>) {
    let end = below.min(head.first + limits::TRIM_LEN_MAX);
    while head.first < end {
        txn.delete(Column::CallLog, keys::call(actor, head.first));
        head.first += 1;
    }
}

impl HistoryRead {
    pub(super) fn route(&self) -> Route {
        match self {
            Self::Head(actor) | Self::Checkpoint(actor) | Self::Calls { actor, .. } => {
                Route::Key(keys::hash_wide(actor.0))
            }
        }
    }

    pub(super) fn answer(&self, txn: &Txn<'_>) -> Applied {
        match self {
            Self::Head(actor) => read_head(*actor, txn).map(Reply::CallLogHead),
            Self::Checkpoint(actor) => txn.record(Column::Checkpoints, &key(*actor)).map(Reply::Checkpoint),
            Self::Calls { actor, from, limit } => {
                let limit = (*limit as usize).clamp(1, limits::PAGE_LEN_MAX);
                let rows = txn.scan(Column::CallLog, &key(*actor), &keys::call(*actor, *from), limit)?;
                let is_full = rows.len() == limit;
                let next = if is_full { rows.last().map(|(key, _)| key.clone()) } else { None };
                let mut items = Vec::with_capacity(rows.len());
                for (key, value) in &rows {
                    // Only a damaged key has no position.
                    let position = keys::trailing_number(key).unwrap_or_default();
                    let call = record::decode(value)?;
                    items.push((position, call));
                }
                Ok(Reply::CallLog(Page { items, next }))
            }
        }
    }
}

#[cfg(test)]
mod tests;
