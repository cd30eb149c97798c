//! Shared mappings: objects that nodes on the same machine read in each other's memory. [`super`] has the rules.

use actinic_actors_wire::protocol::objects::SharedMapping;
use actinic_gcs::{Millis, NodeId};

use super::{add_pin, Entry, LocalObjectPhase, LocalObjectsCore, LocalObjectsEffect, Reader, StoredId, FREED};

/// Time without readers after which a shared mapping is returned. Successive tasks often read the same objects.
pub const LOAN_IDLE_MS: u64 = 100;

/// Identifies a shared mapping on the reading node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MappingSource {
    /// The node that stores the object.
    pub node: NodeId,
    /// The reading node's number for the mapping.
    pub number: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct MappedObject {
    pub(super) from: MappingSource,
    /// The time of the tick that first found the mapping without readers.
    idle_since: Option<Millis>,
}

impl LocalObjectsCore {
    /// A node on the same machine requests a shared mapping.
    pub fn on_borrow(&mut self, stored: StoredId, loan: SharedMapping, effects: &mut Vec<LocalObjectsEffect>) {
        self.uses += 1;
        let reader = Reader::Loan(loan);
        let request = loan.number;
        let refusal = |why: &str| LocalObjectsEffect::Refuse { stored, reader, request, why: why.to_owned() };
        match self.entries.get_mut(&stored) {
            None => effects.push(refusal(FREED)),
            Some(Entry { borrowed: Some(_), .. }) => {
                effects.push(refusal("this node reads it through a shared mapping itself"));
            }
            Some(Entry { phase: LocalObjectPhase::Pulling, .. }) => {
                effects.push(refusal("its transfer to this node is not complete"));
            }
            Some(entry) => {
                self.indices.on_pin(entry);
                entry.last_used = self.uses;
                if entry.phase == LocalObjectPhase::Sealed {
                    add_pin(stored, entry, reader, request, effects);
                } else {
                    entry.waiting.push((reader, request));
                }
            }
        }
    }

    /// A node returns a shared mapping.
    pub fn on_return(&mut self, stored: StoredId, loan: SharedMapping, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        let reader = Reader::Loan(loan);
        entry.waiting.retain(|(waiting, _)| *waiting != reader);
        self.unpin(stored, reader, effects);
    }

    /// Another node granted a shared mapping.
    pub fn on_lent(&mut self, stored: StoredId, from: MappingSource, effects: &mut Vec<LocalObjectsEffect>) {
        let Some(entry) = self.entries.get_mut(&stored) else { return };
        if entry.phase != LocalObjectPhase::Pulling {
            return;
        }
        entry.phase = LocalObjectPhase::Sealed;
        entry.borrowed = Some(MappedObject { from, idle_since: None });
        self.answer_waiting(stored, effects);
    }

    /// A node disconnected. Its memory may be mapped here.
    pub(super) fn source_died(&mut self, node: NodeId, effects: &mut Vec<LocalObjectsEffect>) {
        let mut lost = Vec::new();
        for (stored, entry) in &self.entries {
            if entry.borrowed.is_some_and(|borrowed| borrowed.from.node == node) {
                lost.push(*stored);
            }
        }
        for stored in lost {
            let Some(entry) = self.remove(stored) else { continue };
            for (reader, pins) in entry.pins {
                if let Reader::Process(process) = reader {
                    *self.orphans.entry((stored, process)).or_insert(0) += pins;
                }
            }
            effects.push(LocalObjectsEffect::Lost(stored));
        }
    }

    /// Gives back the shared mappings that have had no readers for `LOAN_IDLE_MS`.
    pub(super) fn return_idle(&mut self, now: Millis, effects: &mut Vec<LocalObjectsEffect>) {
        for stored in self.indices.unread() {
            let Some(entry) = self.entries.get_mut(&stored) else { continue };
            let Some(borrowed) = &mut entry.borrowed else { continue };
            if !entry.pins.is_empty() {
                borrowed.idle_since = None;
                self.indices.on_read(stored);
                continue;
            }
            let since = *borrowed.idle_since.get_or_insert(now);
            if now.0 >= since.0 + LOAN_IDLE_MS {
                effects.push(LocalObjectsEffect::Return(stored, borrowed.from));
                self.remove(stored);
            }
        }
    }
}

impl Entry {
    /// Asserts the invariants of shared mappings.
    pub(super) fn check_loans(&self, primary: bool) {
        if self.borrowed.is_some() {
            assert!(
                !primary && self.phase == LocalObjectPhase::Sealed,
                "a mapped object is complete and belongs to another node"
            );
            let is_shared_further = self.pins.keys().any(|reader| matches!(reader, Reader::Loan(_)));
            assert!(!is_shared_further, "a mapped object is not shared further");
        }
    }
}
