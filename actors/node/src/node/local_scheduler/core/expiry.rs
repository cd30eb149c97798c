//! Takes back the resources of idle leases from an unresponsive owner, such as a driver after Ctrl-Z.
//!
//! 1. The node *probes* the worker of each lease for tasks. Without a task between two probes, the lease is *quiet*.
//! 2. The node probes the owner of a quiet lease. A responsive owner sends a message to the worker.
//! 3. Without that message, the lease *expires* at the next probe. From then on, the worker sends back each task of the lease without
//!    running the task.
//! 4. The node frees the resources, and recalls all leases of the owner.
//!
//! Invariants:
//! - The worker of an expired lease serves no other lease until the owner has returned the expired one. So the owner loses no task and
//!   no result.
//! - An owner with an expired lease gets no new lease.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{LeaseEnd, LeaseId, ProcessId};
use actinic_gcs::Millis;

use super::{LocalSchedulerCore, LocalSchedulerEffect};

/// The time between two probes of a lease.
pub(super) const PROBE_MS: u64 = 500;

#[derive(Default)]
pub(super) struct Expiry {
    /// The workers of expired leases, by owner and lease.
    workers: SortedMap<(ProcessId, u64), ProcessId>,
    next_probe: Millis,
}

impl Expiry {
    pub(super) fn is_unresponsive(&self, owner: ProcessId) -> bool {
        self.workers.range((owner, 0)..=(owner, u64::MAX)).next().is_some()
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = ProcessId> + '_ {
        self.workers.keys().map(|(owner, _)| *owner)
    }
}

impl LocalSchedulerCore {
    /// Probes the leases; call this several times a second. Leases are probed even if no demand waits, since other nodes send no demand
    /// to a full node.
    pub fn probe(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        if now < self.recalls.expiry.next_probe {
            return;
        }
        self.recalls.expiry.next_probe = now.after(PROBE_MS);
        for (number, granted, _) in self.recallable_leases() {
            if let Some(worker) = granted.worker {
                effects.push(LocalSchedulerEffect::Probe(worker, LeaseId { node: self.node, number }));
            }
        }
    }

    /// The worker of a lease has had no task between two probes.
    pub fn on_quiet(&self, lease: LeaseId, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get(&lease.number) else { return };
        let Some(worker) = granted.worker else { return };
        effects.push(LocalSchedulerEffect::ProbeOwner { owner: granted.key.owner, worker, lease });
    }

    /// The worker of a probed lease accepts no more tasks under that lease.
    pub fn on_expired(&mut self, now: Millis, lease: LeaseId, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get(&lease.number) else { return };
        let Some(worker) = granted.worker else { return };
        let owner = granted.key.owner;
        let mut unrecalled = Vec::new();
        for (_, number) in self.of_process.range((owner, 0)..=(owner, u64::MAX)) {
            let is_owned = self.leases.get(number).is_some_and(|other| other.key.owner == owner);
            if is_owned && self.recalls.candidates().contains(number) {
                unrecalled.push(*number);
            }
        }
        for number in unrecalled {
            self.recall_lease(now, number, effects);
        }
        self.end(lease.number);
        self.recalls.expiry.workers.insert((owner, lease.number), worker);
    }

    /// Ends the expired leases for which `end_of` returns `Some`. `end_of` gets the lease number, the owner and the worker.
    pub(super) fn end_expired(
        &mut self,
        end_of: impl Fn(u64, ProcessId, ProcessId) -> Option<LeaseEnd>,
        effects: &mut Vec<LocalSchedulerEffect>,
    ) {
        self.recalls.expiry.workers.retain(|(owner, number), worker| {
            let Some(end) = end_of(*number, *owner, *worker) else { return true };
            effects.push(LocalSchedulerEffect::Ended(LeaseId { node: self.node, number: *number }, end));
            false
        });
    }
}
