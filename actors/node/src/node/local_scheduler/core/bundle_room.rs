//! Frees resources within a bundle for a demand that others keep from starting, as [`room`](super::room) does outside of bundles.
//!
//! During each reservation of [`starvation`], leases of the bundle are recalled, and only the starving demand gets a new one there.

use actinic_actors_base::{
    placement::starvation,
    sorted::{OrderBy, SortedMap},
};
use actinic_gcs::{Millis, PlacementGroupId, ResourceSet};

use super::{bundles::group_of, LocalSchedulerCore, LocalSchedulerEffect};

impl LocalSchedulerCore {
    pub(super) fn make_room_in_bundles(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        self.groups.kept.clear();
        let waiting = self.wanted.active().filter(|(key, wanted)| key.placed && wanted.held == 0 && wanted.unmet() > 0);
        let mut due: Vec<_> = waiting
            .filter_map(|(key, wanted)| {
                let group = group_of(wanted)?;
                let since = wanted.unmet_since?;
                let begin = since.after(starvation::reserved_since(now.since(since))?);
                Some((since, *key, begin, group, &wanted.spec.demand))
            })
            .collect();
        if due.is_empty() {
            return;
        }
        due.order_by_key(|(since, key, ..)| (*since, *key));
        let mut leases = self.recallable_in_bundles();
        let mut recalled = Vec::new();
        for (since, key, begin, group, demand) in due {
            let needed = |(_, place)| Some((place, self.leases_to_end(place, leases.get(&place)?, demand, begin)?));
            let Some((place, needed)) = self.groups.places(group, demand).into_iter().find_map(needed) else {
                continue;
            };
            leases.remove(&place);
            recalled.extend(needed.into_iter().filter(|number| self.recalls.candidates().contains(number)));
            self.groups.kept.insert(place, (key, since.after(starvation::next_change(now.since(since)))));
        }
        for number in recalled {
            self.recall_lease(now, number, effects);
        }
    }

    /// The leases of running tasks in each bundle.
    fn recallable_in_bundles(&self) -> SortedMap<PlacementGroupId, Vec<u64>> {
        let mut leases: SortedMap<_, Vec<_>> = SortedMap::new();
        for (number, lease) in self.leases.iter().filter(|(_, lease)| !lease.key.owner.is_manager() && !lease.lends) {
            if let Some(place) = lease.bundle {
                leases.entry(place).or_default().push(*number);
            }
        }
        leases
    }

    /// The leases after which a demand fits into a bundle. Those that were recalled before `begin` do not count: their tasks may be long.
    fn leases_to_end(
        &self,
        place: PlacementGroupId,
        leases: &[u64],
        demand: &ResourceSet,
        begin: Millis,
    ) -> Option<Vec<u64>> {
        let mut free = self.placement.free_in_group(place, None)?;
        let mut needed = Vec::new();
        for number in leases {
            let lease = self.leases.get(number).filter(|lease| lease.recalled.is_none_or(|at| at >= begin));
            let Some(held) = lease.and_then(|lease| Some(&self.wanted.get(&lease.key)?.spec.demand)) else { continue };
            if held.iter().any(|(name, _)| free.of(name) < demand.of(name)) {
                free.add(held);
                needed.push(*number);
            }
        }
        (free.covers(demand) && !needed.is_empty()).then_some(needed)
    }
}
