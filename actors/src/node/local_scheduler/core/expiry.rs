//! Takes back the resources of idle leases from an unresponsive owner, such as a driver after Ctrl-Z.
//!
//! 1. The node *probes* the owner and the worker of a lease. A responsive owner sends a message to the worker.
//! 2. Without that message and without a task between two probes, the lease *expires*. The worker returns later tasks to the owner.
//! 3. The node frees the resources, and recalls all leases of the owner.
//!
//! Invariants:
//! - The worker of an expired lease serves no other one until the owner has returned it. So the owner loses no task and no result.
//! - An owner with an expired lease gets no new one.

use std::collections::BTreeMap;

use actinic_gcs::Millis;

use super::{LocalSchedulerCore, LocalSchedulerEffect, RECALL_AGAIN_MS};
use crate::protocol::{LeaseEnd, LeaseId, ProcessId};

#[derive(Default)]
pub(super) struct Expiry {
    /// The workers of expired leases, by owner and lease.
    workers: BTreeMap<(ProcessId, u64), ProcessId>,
    pub(super) next_probe: Option<Millis>,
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
    /// Probes overdue leases. While jobs compete it probes all others, too: a higher priority or a share may exempt them from recalls.
    pub(super) fn probe(&mut self, now: Millis, is_contested: bool, effects: &mut Vec<LocalSchedulerEffect>) {
        if !is_contested && !self.recalls.has_pending() {
            self.expiry.next_probe = None;
            return;
        }
        if now < *self.expiry.next_probe.get_or_insert(now.after(RECALL_AGAIN_MS)) {
            return;
        }
        self.expiry.next_probe = Some(now.after(RECALL_AGAIN_MS));
        let probes = self.recallable_leases().filter_map(|(number, granted, _)| {
            let is_overdue = granted.recalled.is_some_and(|at| now.since(at) >= RECALL_AGAIN_MS);
            let (owner, lease) = (granted.key.owner, LeaseId { node: self.node, number });
            (is_contested || is_overdue).then_some(LocalSchedulerEffect::Probe {
                owner,
                worker: granted.worker?,
                lease,
            })
        });
        effects.extend(probes);
    }

    /// The worker of a probed lease accepts no more tasks under it.
    pub fn on_expired(&mut self, now: Millis, lease: LeaseId, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get(&lease.number) else { return };
        let (owner, Some(worker)) = (granted.key.owner, granted.worker) else { return };
        let held = self.of_process.range((owner, 0)..=(owner, u64::MAX)).map(|(_, number)| *number);
        let is_owned = |number: &u64| self.leases.get(number).is_some_and(|other| other.key.owner == owner);
        let unrecalled: Vec<_> =
            held.filter(|number| is_owned(number) && self.recalls.candidates().contains(number)).collect();
        unrecalled.into_iter().for_each(|number| self.recall_lease(now, number, effects));
        self.end(lease.number);
        self.expiry.workers.insert((owner, lease.number), worker);
    }

    /// Ends the expired leases for which `end_of` returns an end. It gets the number, the owner and the worker.
    pub(super) fn end_expired(
        &mut self,
        end_of: impl Fn(u64, ProcessId, ProcessId) -> Option<LeaseEnd>,
        effects: &mut Vec<LocalSchedulerEffect>,
    ) {
        self.expiry.workers.retain(|(owner, number), worker| {
            let Some(end) = end_of(*number, *owner, *worker) else { return true };
            effects.push(LocalSchedulerEffect::Ended(LeaseId { node: self.node, number: *number }, end));
            false
        });
    }
}
