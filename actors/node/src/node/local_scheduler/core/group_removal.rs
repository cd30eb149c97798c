//! Ends the leases of removed placement groups.
//!
//! The node recalls the leases at once, and owners return the idle ones. Whatever still runs after [`DOOMED_MS`] ends with its
//! worker, as in Ray. If other processes need objects of that worker, the worker cancels the tasks instead.
//!
//! The lease of an actor belongs to its actor manager, which ends the actor and returns the lease. So a worker
//! that several actors share is not ended for one of them.

use actinic_actors_base::placement::GROUP_REMOVED;
use actinic_actors_wire::protocol::{LeaseEnd, LeaseId};
use actinic_gcs::{Millis, PlacementGroupId};

use super::{LocalSchedulerCore, LocalSchedulerEffect, RECALL_AGAIN_MS};

/// Time for tasks of a removed group to finish before their workers are ended.
pub(super) const DOOMED_MS: u64 = 100;

impl LocalSchedulerCore {
    /// Recalls all leases of a group.
    pub(super) fn revoke(&mut self, group: PlacementGroupId, effects: &mut Vec<LocalSchedulerEffect>) {
        let node = self.node;
        let revoked: Vec<u64> =
            self.leases.iter().filter(|(_, granted)| granted.group == Some(group)).map(|(number, _)| *number).collect();
        for number in revoked {
            let Some(granted) = self.leases.get(&number) else { continue };
            let lease = LeaseId { node, number };
            if granted.worker.is_none() {
                // The owner has not received this lease yet.
                self.end(number);
                effects.push(LocalSchedulerEffect::Ended(lease, LeaseEnd::Idle));
                continue;
            }
            effects.push(LocalSchedulerEffect::Recall(granted.key.owner, lease));
            if !granted.key.owner.is_manager() {
                self.groups.revoked.insert(number, None);
            }
        }
    }

    /// Notifies the workers of leases that were not returned in time.
    pub(super) fn end_revoked(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        let leases = &self.leases;
        let node = self.node;
        self.groups.revoked.retain(|number, notify_at| {
            let Some(worker) = leases.get(number).and_then(|granted| granted.worker) else { return false };
            let due = *notify_at.get_or_insert(now.after(DOOMED_MS));
            if now >= due {
                effects.push(LocalSchedulerEffect::Revoke(worker, LeaseId { node, number: *number }));
                // A task may still be on its way, and the worker may become expendable later.
                *notify_at = Some(now.after(RECALL_AGAIN_MS));
            }
            true
        });
    }

    /// The worker of a revoked lease still runs its tasks, and no other process needs that worker.
    pub fn on_expendable(&mut self, lease: LeaseId, effects: &mut Vec<LocalSchedulerEffect>) {
        if let Some(granted) = self.leases.get(&lease.number)
            && let Some(worker) = granted.worker
        {
            effects.push(LocalSchedulerEffect::Kill(worker, GROUP_REMOVED.to_owned()));
        }
    }

    /// The next time at which a worker must be notified.
    pub(super) fn next_revoked(&self) -> Option<Millis> {
        self.groups.revoked.values().flatten().min().copied()
    }
}
