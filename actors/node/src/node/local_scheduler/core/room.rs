//! Frees resources for a placement group that waits behind tasks, or for a demand that smaller demands starve.
//!
//! An owner keeps its leases as long as it has tasks, so their resources would never be reported as free. On request, the node recalls
//! leases, and withholds the freed resources from other demands until the group is placed. Jobs with a higher priority are not affected.
//!
//! A running task may wait for a task that is held back. So after [`HOLD_MS_MIN`], and each time that the waiting time has doubled,
//! one pass grants leases as usual. Such a pass serves jobs of a lower priority only after [`URGENT_EXPECT_MS_MAX`].
//! For a demand, [`starvation`] decides when resources are kept.

use actinic_actors_base::{placement::starvation, sorted::OrderBy};
use actinic_gcs::{Millis, PlacementGroupId, ResourceSet};

use super::{
    bundles::group_of, fair_share::URGENT_EXPECT_MS_MAX, DemandKey, GrantedLease, LocalSchedulerCore,
    LocalSchedulerEffect, RECALL_AGAIN_MS,
};

/// A request expires if it is not repeated within this time.
pub(super) const REPEAT_MS_MAX: u64 = 200;
/// The time from a group's request to the first pass that ignores the request.
const HOLD_MS_MIN: u64 = 2_000;

/// The number of the oldest starving demands that a pass examines.
const CANDIDATES_MAX: usize = 4;

/// What the resources are kept for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Claimant {
    Group(PlacementGroupId),
    Demand(DemandKey),
}

pub(super) struct RoomRequest {
    pub(super) claimant: Claimant,
    resources: ResourceSet,
    priority: i32,
    since: Millis,
    pub(super) expires: Millis,
    /// The time of the next pass that ignores the request.
    next_exception: Millis,
    is_ignored: bool,
}

impl RoomRequest {
    /// The resources that new bundles of this priority must leave free.
    pub(super) fn kept_against(&self, priority: i32) -> Option<&ResourceSet> {
        (self.priority > priority).then_some(&self.resources)
    }
}

/// A demand without a lease, during one of its reservations.
struct Starving<'a> {
    key: DemandKey,
    demand: &'a ResourceSet,
    since: Millis,
    reserved_at: Millis,
}

impl LocalSchedulerCore {
    /// The node serves one request at a time. A request with a higher priority replaces the current one.
    pub(super) fn on_room_request(
        &mut self,
        now: Millis,
        group: PlacementGroupId,
        resources: ResourceSet,
        priority: i32,
    ) {
        let expires = now.after(REPEAT_MS_MAX);
        let next_exception = now.after(HOLD_MS_MIN);
        let claimant = Claimant::Group(group);
        match &mut self.groups.room {
            Some(request) if request.claimant == claimant => {
                request.resources = resources;
                request.expires = expires;
            }
            Some(current) if matches!(current.claimant, Claimant::Group(_)) && current.priority >= priority => {}
            room => {
                *room = Some(RoomRequest {
                    claimant,
                    resources,
                    priority,
                    since: now,
                    expires,
                    next_exception,
                    is_ignored: false,
                });
            }
        }
    }

    /// A request for the oldest demand that has no lease and would fit if smaller leases ended.
    fn starving_demand(&self, now: Millis) -> Option<RoomRequest> {
        let waiting = self.wanted.active().filter(|(_, wanted)| wanted.held == 0 && wanted.unmet() > 0);
        let mut due = Vec::new();
        for (key, wanted) in waiting {
            if group_of(wanted).is_none()
                && let Some(since) = wanted.unmet_since
                && let Some(reserved_since_ms) = starvation::reserved_since(now.since(since))
                && self.is_for_here(now, key, wanted)
            {
                let reserved_at = since.after(reserved_since_ms);
                due.push(Starving { key: *key, demand: &wanted.spec.demand, since, reserved_at });
            }
        }
        if due.is_empty() {
            return None;
        }
        let top_priority = self.recallable_leases().map(|(_, lease, _)| self.priority_of(&lease.key)).max();
        if let Some(top_priority) = top_priority {
            due.retain(|starving| self.priority_of(&starving.key) >= top_priority);
        }
        due.retain(|starving| !self.is_ahead(&starving.key));
        due.order_by_key(|starving| (starving.since, starving.key));
        due.truncate(CANDIDATES_MAX);
        let needs_room = |starving: &Starving<'_>| {
            self.is_overtaken(starving.demand, starving.reserved_at)
                && !self.fits_in_share(&starving.key, starving.demand)
        };
        let Starving { key, demand, since, .. } = due.into_iter().find(needs_room)?;
        let expires = since.after(starvation::next_change(now.since(since)));
        let claimant = Claimant::Demand(key);
        let resources = demand.clone();
        let priority = self.priority_of(&key);
        // The request expires at its first exception, so no pass ignores it.
        Some(RoomRequest { claimant, resources, priority, since, expires, next_exception: expires, is_ignored: false })
    }

    /// Whether a demand for tasks can wait for a lease of its own job: other jobs have leases here, and a lease of its job is large enough.
    /// The other jobs then keep their leases.
    fn fits_in_share(&self, key: &DemandKey, demand: &ResourceSet) -> bool {
        if key.owner.is_manager() {
            return false;
        }
        let job = self.job_of(key);
        let shares_node = self.recallable_leases().any(|(_, lease, _)| self.job_of(&lease.key) != job);
        shares_node
            && self.recallable_leases().any(|(_, lease, held)| self.job_of(&lease.key) == job && held.covers(demand))
    }

    /// Whether resources of the node or of a bundle are kept for this demand.
    pub(super) fn keeps_room_for(&self, key: DemandKey) -> bool {
        self.groups.room.as_ref().is_some_and(|request| request.claimant == Claimant::Demand(key))
            || self.groups.kept.values().any(|(starving, _)| *starving == key)
    }

    /// Whether smaller leases hold the resources that `demand` lacks. Leases recalled before `reserved_at` do not count, since their tasks
    /// may be long.
    fn is_overtaken(&self, demand: &ResourceSet, reserved_at: Millis) -> bool {
        let mut held = ResourceSet::new();
        let mut has_smaller = false;
        for (_, lease, of_lease) in self.recallable_leases() {
            if lease.recalled.is_none_or(|at| at >= reserved_at) {
                held.add(of_lease);
                if !of_lease.covers(demand) {
                    has_smaller = true;
                }
            }
        }
        has_smaller && held.covers(&self.lacking(demand))
    }

    /// The resources that a recall of all leases and the end of all retired workers would free.
    pub(super) fn recallable(&self) -> ResourceSet {
        let mut freed = ResourceSet::new();
        for (_, _, demand) in self.recallable_leases() {
            freed.add(demand);
        }
        for ending in self.loans.of_retired.values() {
            freed.add(ending.demand());
        }
        freed
    }

    /// The leases that a recall can free, each with its number and its resources. Leases of actors, in bundles, or with lent CPUs are left
    /// out: actors keep their leases, and blocked tasks may wait for anything.
    pub(super) fn recallable_leases(&self) -> impl Iterator<Item = (u64, &GrantedLease, &ResourceSet)> {
        let leases = self
            .leases
            .iter()
            .filter(|(_, lease)| !lease.key.owner.is_manager() && lease.bundle.is_none() && !lease.lends);
        leases.filter_map(|(number, lease)| {
            let wanted = self.wanted.get(&lease.key)?;
            Some((*number, lease, &wanted.spec.demand))
        })
    }

    /// Whether a demand would take resources that are kept for a group or for another demand.
    pub(super) fn is_held_back(&self, now: Millis, key: DemandKey, demand: &ResourceSet) -> bool {
        let Some(request) = &self.groups.room else { return false };
        let priority = self.priority_of(&key);
        if request.claimant == Claimant::Demand(key) || priority > request.priority {
            return false;
        }
        let is_request_more_urgent = request.priority > priority && now.since(request.since) < URGENT_EXPECT_MS_MAX;
        if request.is_ignored && !is_request_more_urgent {
            return false;
        }
        let mut both = request.resources.clone();
        both.add(demand);
        self.lacking(&both).iter().any(|(name, _)| !demand.of(name).is_zero())
    }

    /// Recalls as many leases as the request needs. Leases that were recalled long ago do not count: their tasks may be long.
    pub(super) fn make_room(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        // The request for a starving demand is computed anew in each pass.
        self.groups.room.take_if(|request| now >= request.expires || matches!(request.claimant, Claimant::Demand(_)));
        if self.groups.room.is_none() {
            self.groups.room = self.starving_demand(now);
        }
        let Some(request) = &mut self.groups.room else { return };
        request.is_ignored = now >= request.next_exception;
        if request.is_ignored {
            // The next exception is due when the waiting time has doubled.
            let waited_ms = now.since(request.since);
            request.next_exception = now.after(waited_ms);
        }
        let resources = request.resources.clone();
        let priority = request.priority;
        let lacking = self.lacking(&resources);
        let mut expected = ResourceSet::new();
        let mut chosen = Vec::new();
        let leases = || self.recallable_leases().filter(|(_, lease, _)| self.priority_of(&lease.key) <= priority);
        for (_, lease, demand) in leases() {
            if lease.recalled.is_some_and(|at| now.since(at) < RECALL_AGAIN_MS) {
                expected.add(demand);
            }
        }
        for (number, lease, demand) in leases() {
            let helps = demand.iter().any(|(name, _)| expected.of(name) < lacking.of(name));
            let must_yield = self.priority_of(&lease.key) < priority && lease.worker.is_some() && !lease.yields;
            if helps && (must_yield || self.recalls.candidates().contains(&number)) {
                expected.add(demand);
                chosen.push((number, must_yield));
            }
        }
        for (number, must_yield) in chosen {
            if must_yield {
                self.recall_for_other_job(now, number, effects);
            } else {
                self.recall_lease(now, number, effects);
            }
        }
    }
}
