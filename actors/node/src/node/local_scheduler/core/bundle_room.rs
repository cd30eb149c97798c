//! Frees resources within a bundle for a starving demand, as [`room`](super::room) does outside of bundles.
//!
//! During each reservation of [`starvation`], leases of the bundle are recalled, and only the starving demand gets a new lease there.

use actinic_actors_base::{
    placement::starvation,
    sorted::{OrderBy, SortedMap},
};
use actinic_gcs::{Millis, PlacementGroupId, ResourceSet};

use super::{bundles::group_of, DemandKey, LocalSchedulerCore, LocalSchedulerEffect};

/// A demand for a bundle, during one of its reservations.
struct Starving<'a> {
    key: DemandKey,
    group: (PlacementGroupId, Option<u32>),
    demand: &'a ResourceSet,
    unmet_since: Millis,
    reserved_at: Millis,
}

impl LocalSchedulerCore {
    pub(super) fn make_room_in_bundles(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        self.groups.kept.clear();
        let waiting = self.wanted.active().filter(|(key, wanted)| key.placed && wanted.held == 0 && wanted.unmet() > 0);
        let mut due: Vec<_> = waiting
            .filter_map(|(key, wanted)| {
                let group = group_of(wanted)?;
                let unmet_since = wanted.unmet_since?;
                let reservation_offset_ms = starvation::reserved_since(now.since(unmet_since))?;
                let reserved_at = unmet_since.after(reservation_offset_ms);
                Some(Starving { key: *key, group, demand: &wanted.spec.demand, unmet_since, reserved_at })
            })
            .collect();
        if due.is_empty() {
            return;
        }
        due.order_by_key(|starving| (starving.unmet_since, starving.key));
        let mut leases = self.recallable_in_bundles();
        let mut recalled = Vec::new();
        for Starving { key, group, demand, unmet_since, reserved_at } in due {
            let found = self.groups.places(group, demand).into_iter().find_map(|(_, place)| {
                let running = leases.get(&place)?;
                let needed = self.leases_to_end(place, running, demand, reserved_at)?;
                Some((place, needed))
            });
            let Some((place, needed)) = found else { continue };
            leases.remove(&place);
            recalled.extend(needed.into_iter().filter(|number| self.recalls.candidates().contains(number)));
            let kept_until = unmet_since.after(starvation::next_change(now.since(unmet_since)));
            self.groups.kept.insert(place, (key, kept_until));
        }
        for number in recalled {
            self.recall_lease(now, number, effects);
        }
    }

    /// The leases of running tasks in each bundle.
    fn recallable_in_bundles(&self) -> SortedMap<PlacementGroupId, Vec<u64>> {
        let mut leases: SortedMap<_, Vec<_>> = SortedMap::new();
        for (number, lease) in &self.leases {
            let is_running_task = !lease.key.owner.is_manager() && !lease.lends;
            if is_running_task && let Some(place) = lease.bundle {
                leases.entry(place).or_default().push(*number);
            }
        }
        leases
    }

    /// The leases that must end so that `demand` fits into a bundle. Leases recalled before `reserved_at` do not count, since their tasks
    /// may be long.
    fn leases_to_end(
        &self,
        place: PlacementGroupId,
        leases: &[u64],
        demand: &ResourceSet,
        reserved_at: Millis,
    ) -> Option<Vec<u64>> {
        let mut free = self.placement.free_in_group(place, None)?;
        let mut needed = Vec::new();
        for number in leases {
            let Some(lease) = self.leases.get(number) else { continue };
            if lease.recalled.is_some_and(|at| at < reserved_at) {
                continue;
            }
            let Some(wanted) = self.wanted.get(&lease.key) else { continue };
            let held = &wanted.spec.demand;
            let holds_lacking = held.iter().any(|(name, _)| free.of(name) < demand.of(name));
            if holds_lacking {
                free.add(held);
                needed.push(*number);
            }
        }
        if free.covers(demand) && !needed.is_empty() {
            Some(needed)
        } else {
            None
        }
    }
}
