//! Decides when to drop the beginning of the log, and how much of it.
//!
//! Invariants:
//! - An entry is dropped only after it was applied.
//! - A replica that receives a snapshot or follows slowly finds its next entries in the log, until the log exceeds
//!   [`HELD_FACTOR`] × `log_bytes_max`. Without these entries, each snapshot would be too old on arrival if clients write all
//!   the time.

use raft::ProgressState;

use super::ReplicaCore;
use crate::replica::{DiskJob, ReplicaEffect, ReplicaId};

/// A log that holds entries for other replicas may grow to this multiple of its usual maximum size.
const HELD_FACTOR: usize = 16;

impl ReplicaCore {
    /// Drops the oldest half of the log once it exceeds its bounds.
    pub(super) fn compact(&mut self, effects: &mut Vec<ReplicaEffect>) {
        let log = self.raw.store();
        let config = &self.config;
        if log.len() <= config.log_entries_max && log.bytes() <= config.log_bytes_max {
            return;
        }
        let middle = log.first() + log.len() as u64 / 2;
        let index = middle.min(self.applied);
        if index < log.first() {
            return;
        }
        let may_hold_entries = log.bytes() <= HELD_FACTOR * config.log_bytes_max;
        if may_hold_entries
            && let Some(last_unneeded) = self.last_unneeded_entry()
            && last_unneeded < index
        {
            return;
        }
        if let Some(term) = self.raw.mut_store().compact(index) {
            effects.push(ReplicaEffect::Disk(DiskJob::Compact { index, term }));
        }
    }

    /// The last entry that no other replica needs. `None` if no other replica needs any entry.
    fn last_unneeded_entry(&self) -> Option<u64> {
        let first = self.raw.store().first();
        let replicas = self.raw.raft.prs();
        let matched = |to: ReplicaId| replicas.get(to.0).map_or(u64::MAX, |progress| progress.matched);
        let mut last_unneeded = self.transfers.spare(matched);
        if !self.leads() {
            return last_unneeded;
        }
        for (&id, progress) in replicas.iter() {
            if id == self.config.id.0 || self.leadership.is_silent(id, self.config.election_ticks) {
                continue;
            }
            let index = match progress.state {
                ProgressState::Replicate => progress.matched,
                // Raft sends the entry `next_idx` next, and lowers that index if the replica lacks the preceding entry.
                ProgressState::Probe => progress.next_idx.saturating_sub(1),
                ProgressState::Snapshot => continue,
            };
            let needs_snapshot = index + 1 < first;
            if !needs_snapshot && last_unneeded.is_none_or(|lowest| index < lowest) {
                last_unneeded = Some(index);
            }
        }
        last_unneeded
    }
}

#[cfg(test)]
mod tests;
