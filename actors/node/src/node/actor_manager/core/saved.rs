//! What a managing node keeps of an actor's state: the last checkpoint, the calls after it, and the latest answers.
//!
//! Invariant: the references of each received checkpoint reach their keeper once, whether or not the checkpoint is accepted.

use actinic_actors_wire::protocol::{ActorNotice, CheckpointHeader, LeaseId, ProcessId, SavedAnswers, StateUpdate};
use actinic_gcs::ActorId;
use bytes::Bytes;

use super::{journal::Journal, ActorManagerCore, ActorManagerEffect, Record};

#[derive(Default)]
pub(super) struct SavedState {
    pub(super) checkpoint: Option<Bytes>,
    /// Whether the actor's owner keeps references for a checkpoint.
    pub(super) has_refs: bool,
    /// The calls that have followed the checkpoint.
    pub(super) log: Vec<Bytes>,
    /// The results of the calls before the checkpoint.
    pub(super) answers: SavedAnswers,
    /// `None` unless the actor is detached.
    pub(super) journal: Option<Box<Journal>>,
}

/// A checkpoint is not accepted, so its keeper releases the references.
pub(super) fn refuse(actor: ActorId, host: ProcessId, state: &Bytes, effects: &mut Vec<ActorManagerEffect>) {
    if let Some(CheckpointHeader { keeper: Some(keeper), refs, .. }) = CheckpointHeader::of(state) {
        let notice = ActorNotice::KeepRefs { host, refs: Box::new(refs), is_current: false };
        effects.push(ActorManagerEffect::Notify(keeper, actor, notice));
    }
}

impl Record {
    /// Applies an update. Returns false if it is a call that would leave a gap in the log; such a call is dropped.
    pub(super) fn update(
        &mut self,
        host: ProcessId,
        update: StateUpdate,
        effects: &mut Vec<ActorManagerEffect>,
    ) -> bool {
        let actor = self.new.spec.id;
        let saved = &mut self.saved;
        match update {
            StateUpdate::Checkpoint(state) => {
                let refs = match CheckpointHeader::of(&state) {
                    Some(CheckpointHeader { keeper: Some(_), refs, .. }) => Some(refs),
                    _ => None,
                };
                let had_refs = saved.has_refs;
                saved.has_refs = refs.is_some();
                if had_refs || saved.has_refs {
                    // If the new checkpoint has no references, an empty set replaces those of the former checkpoint.
                    let refs = Box::new(refs.unwrap_or_default());
                    let notice = ActorNotice::KeepRefs { host, refs, is_current: true };
                    effects.push(ActorManagerEffect::Notify(self.new.owner, actor, notice));
                }
                saved.checkpoint = Some(state);
                saved.log = Vec::new();
                if let Some(journal) = &mut saved.journal {
                    journal.on_state();
                }
            }
            StateUpdate::Call { position, call } if position as usize == saved.log.len() => {
                saved.log.push(call);
                if let Some(journal) = &mut saved.journal {
                    journal.on_call();
                }
            }
            StateUpdate::Call { position, .. } if position as usize > saved.log.len() => return false,
            // The log has this call already.
            StateUpdate::Call { .. } => {}
        }
        true
    }
}

impl ActorManagerCore {
    /// The host saved the actor's state after `calls` calls. Unless the actor is detached, the state is kept in memory only, because
    /// the actor ends with this node.
    pub fn on_checkpoint(
        &mut self,
        actor: ActorId,
        (host, lease): (ProcessId, LeaseId),
        (calls, updates): (u64, Vec<StateUpdate>),
        answers: SavedAnswers,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.held(actor, lease) else {
            for update in &updates {
                if let StateUpdate::Checkpoint(state) = update {
                    refuse(actor, host, state, effects);
                }
            }
            return;
        };

        let mut are_all_kept = true;
        for update in updates {
            let is_kept = record.update(host, update, effects);
            if !is_kept {
                are_all_kept = false;
                break;
            }
        }
        if are_all_kept {
            if let Some(journal) = &mut record.saved.journal {
                journal.on_answers(answers.iter().len());
            }
            record.saved.answers.append(answers);
            let waits_for_save = record.save(|unsaved| unsaved.checkpoint = Some((lease, calls)), effects);
            if waits_for_save {
                return;
            }
        }
        // The host gets this answer also if a call was dropped.
        if let Some(host) = record.host() {
            effects.push(ActorManagerEffect::Saved { host, actor, calls });
        }
    }
}
