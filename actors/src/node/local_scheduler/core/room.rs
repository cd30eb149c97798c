//! Frees resources for a placement group that waits behind tasks.
//!
//! An owner keeps its leases as long as it has tasks, so their resources would never be reported as free. On request, the node recalls
//! leases, and keeps the resources from other demands until the group is placed.
//!
//! A running task may wait for one that is held back. So after [`HOLD_MS_MIN`], and each time that the waiting time has doubled,
//! one pass grants leases as usual.

use actinic_gcs::{Millis, PlacementGroupId, ResourceSet};

use super::{GrantedLease, LocalSchedulerCore, LocalSchedulerEffect, RECALL_AGAIN_MS};

/// A request expires if it is not repeated within this time.
const REPEAT_MS_MAX: u64 = 200;
const HOLD_MS_MIN: u64 = 2_000;

pub(super) struct RoomRequest {
    pub(super) group: PlacementGroupId,
    resources: ResourceSet,
    since: Millis,
    pub(super) expires: Millis,
    /// The time of the next pass that ignores the request.
    next_exception: Millis,
    is_ignored: bool,
}

impl LocalSchedulerCore {
    /// The node serves one request at a time.
    pub(super) fn on_room_request(&mut self, now: Millis, group: PlacementGroupId, resources: ResourceSet) {
        let (expires, next_exception) = (now.after(REPEAT_MS_MAX), now.after(HOLD_MS_MIN));
        match &mut self.groups.room {
            Some(request) if request.group == group => (request.resources, request.expires) = (resources, expires),
            Some(_) => {}
            none => {
                *none = Some(RoomRequest { group, resources, since: now, expires, next_exception, is_ignored: false })
            }
        }
    }

    /// The resources that would be free after a recall of all leases.
    pub(super) fn recallable(&self) -> ResourceSet {
        let mut all = ResourceSet::new();
        self.recallable_leases().for_each(|(_, _, demand)| all.add(demand));
        all
    }

    /// Actors keep their leases, and blocked tasks may wait for anything.
    fn recallable_leases(&self) -> impl Iterator<Item = (u64, &GrantedLease, &ResourceSet)> {
        let is_recallable =
            |lease: &GrantedLease| !lease.key.owner.is_manager() && lease.bundle.is_none() && !lease.lends;
        let leases = self.leases.iter().filter(move |(_, lease)| is_recallable(lease));
        leases.filter_map(|(number, lease)| Some((*number, lease, &self.wanted.get(&lease.key)?.spec.demand)))
    }

    /// Whether a demand would take resources that are kept for a group.
    pub(super) fn is_held_back(&self, demand: &ResourceSet) -> bool {
        let Some(request) = self.groups.room.as_ref().filter(|request| !request.is_ignored) else { return false };
        let mut both = request.resources.clone();
        both.add(demand);
        self.lacking(&both).iter().any(|(name, _)| !demand.of(name).is_zero())
    }

    /// Recalls as many leases as the request needs. Those that were recalled long ago do not count: they may have long tasks.
    pub(super) fn make_room(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        self.groups.room.take_if(|request| now >= request.expires);
        let Some(request) = &mut self.groups.room else { return };
        request.is_ignored = now >= request.next_exception;
        if request.is_ignored {
            request.next_exception = now.after(now.since(request.since));
        }
        let resources = request.resources.clone();
        let (lacking, mut expected, mut chosen) = (self.lacking(&resources), ResourceSet::new(), Vec::new());
        for (_, lease, demand) in self.recallable_leases() {
            if lease.recalled.is_some_and(|at| now.since(at) < RECALL_AGAIN_MS) {
                expected.add(demand);
            }
        }
        for (number, _, demand) in self.recallable_leases() {
            let helps = demand.iter().any(|(name, _)| expected.of(name) < lacking.of(name));
            if helps && self.recalls.candidates().contains(&number) {
                expected.add(demand);
                chosen.push(number);
            }
        }
        chosen.into_iter().for_each(|number| self.recall_lease(now, number, effects));
    }
}
