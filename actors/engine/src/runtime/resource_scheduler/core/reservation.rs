//! Reserves resources for a task or placement group that cannot start because later, smaller tasks take the free resources.
//!
//! [`starvation`] decides when a reservation begins. Nothing is reserved for a demand that waits for earlier tasks or for blocked tasks,
//! since such tasks may last for any time.
//!
//! A *ticket* is the number that a task or group gets on arrival. Tickets and the numbers of grants come from the same counter.

use actinic_actors_base::{placement::starvation, sorted::SortedMap};
use actinic_gcs::{Millis, PlacementGroupId, Quantity, ResourceSet};

use super::{Pool, Role, SchedulerCore};

/// How many of the oldest tasks and groups are examined.
const CANDIDATES_MAX: usize = 16;
/// How many of the newest grants are examined.
const GRANTS_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Reservations {
    /// The time at which each of the oldest tasks and groups was first observed, by ticket.
    since: SortedMap<u64, Millis>,
    /// The ticket of the starving demand, and the resources that later tasks must leave free.
    current: Option<(u64, ResourceSet)>,
    /// The ticket of the starving task of each bundle. Later tasks that could use the bundle do not start.
    bundles: SortedMap<(PlacementGroupId, u32), u64>,
}

impl Reservations {
    /// The ticket of the starving demand, and the part of `free` that later tasks may take.
    pub(super) fn limit(&self, free: &ResourceSet) -> Option<(u64, ResourceSet)> {
        let (ticket, reserved) = self.current.as_ref()?;
        let mut left = free.clone();
        for (name, units) in reserved.iter() {
            left.set(name, Quantity(free.of(name).0.saturating_sub(units.0)));
        }
        Some((*ticket, left))
    }

    /// Whether the task with this ticket must leave a bundle of its group to an earlier, starving task.
    pub(super) fn is_bundle_kept(&self, ticket: u64, pool: Pool) -> bool {
        let Pool::Group(group, bundle, _) = pool else { return false };
        let first = bundle.unwrap_or(0);
        let last = bundle.unwrap_or(u32::MAX);
        let mut kept = self.bundles.range((group, first)..=(group, last));
        kept.any(|(_, starving)| ticket > *starving)
    }

    /// Ends the reservation for the task or group with this ticket, which no longer waits.
    pub(super) fn on_served(&mut self, ticket: u64) {
        if let Some((starving, _)) = self.current
            && starving == ticket
        {
            self.current = None;
        }
    }
}

/// The resources of `demand` that `free` does not cover, each with its whole demanded quantity.
fn lacking_part(demand: &ResourceSet, free: &ResourceSet) -> ResourceSet {
    let mut lacking = ResourceSet::new();
    for (name, units) in demand.iter() {
        if free.of(name) < units {
            lacking.set(name, units);
        }
    }
    lacking
}

/// The pools whose tasks can use a bundle.
fn pools_of(group: PlacementGroupId, bundle: u32) -> [Pool; 6] {
    [
        Pool::Group(group, None, Role::Actor),
        Pool::Group(group, None, Role::Task),
        Pool::Group(group, None, Role::Child),
        Pool::Group(group, Some(bundle), Role::Actor),
        Pool::Group(group, Some(bundle), Role::Task),
        Pool::Group(group, Some(bundle), Role::Child),
    ]
}

impl<T> SchedulerCore<T> {
    /// Whether [`SchedulerCore::on_time`] has anything to do.
    #[must_use]
    pub fn waits_for_time(&self) -> bool {
        !self.waiting.is_empty() || !self.groups.is_empty() || self.reservations.current.is_some()
    }

    /// Begins and ends reservations at a tick. A dispatch pass follows.
    pub fn on_time(&mut self, now: Millis) {
        let candidates = self.oldest_demands();
        let free = self.free();
        let overtaken = self.overtaken_in_bundles();
        let mut first_seen = SortedMap::new();
        for ticket in candidates.keys().chain(overtaken.keys()) {
            let observed_since = self.reservations.since.get(ticket).copied().unwrap_or(now);
            first_seen.insert(*ticket, observed_since);
        }
        let is_due = |ticket: &u64| starvation::is_reserving(now.since(first_seen[ticket]));
        let mut due = candidates.into_iter().filter(|(ticket, _)| is_due(ticket));
        let starving = due.find(|(ticket, demand)| self.free_without_later(*ticket, free.clone()).covers(demand));
        let current = starving.map(|(ticket, demand)| (ticket, lacking_part(&demand, &free)));
        let mut bundles = SortedMap::new();
        // The oldest task of a bundle comes first, and gets the reservation.
        for (ticket, bundle) in overtaken {
            if is_due(&ticket)
                && let Some(bundle) = bundle
            {
                bundles.entry(bundle).or_insert(ticket);
            }
        }
        self.due.extend(self.reservations.bundles.keys().map(|(group, _)| *group));
        self.reservations = Reservations { since: first_seen, current, bundles };
    }

    /// The oldest tasks that wait for busy bundles, by ticket. Each value is a bundle in which the task would fit if no smaller, later
    /// tasks ran there, or `None` if there is no such bundle.
    fn overtaken_in_bundles(&self) -> SortedMap<u64, Option<(PlacementGroupId, u32)>> {
        let mut running_by_bundle: SortedMap<_, Vec<(u64, ResourceSet)>> = SortedMap::new();
        let newest_grants = self.grants.iter().rev().take(GRANTS_MAX);
        for (number, granted) in newest_grants.filter(|(_, granted)| granted.waiting == 0) {
            let Pool::Group(group, Some(bundle), _) = granted.pool else { continue };
            let mut held = granted.cpu_demand.clone();
            held.add(granted.rest.demand());
            running_by_bundle.entry((group, bundle)).or_default().push((*number, held));
        }
        let mut overtaken = SortedMap::new();
        for ((group, bundle), running) in running_by_bundle {
            for (ticket, demand) in pools_of(group, bundle).into_iter().flat_map(|pool| self.oldest_in(pool)) {
                let found: &mut Option<_> = overtaken.entry(ticket).or_default();
                if found.is_none() && self.fits_without_smaller(ticket, demand, (group, bundle), &running) {
                    *found = Some((group, bundle));
                }
            }
        }
        overtaken
    }

    /// Whether smaller, later tasks run in a bundle, and `demand` would fit there without them. `running` has the number and the
    /// resources of each grant.
    fn fits_without_smaller(
        &self,
        ticket: u64,
        demand: &ResourceSet,
        (group, bundle): (PlacementGroupId, u32),
        running: &[(u64, ResourceSet)],
    ) -> bool {
        let mut smaller = running.iter().filter(|(number, held)| *number > ticket && !held.covers(demand)).peekable();
        if smaller.peek().is_none() {
            return false;
        }
        let Some(mut free) = self.placement.free_in_group(group, Some(bundle)) else { return false };
        for (_, held) in smaller {
            free.add(held);
        }
        free.covers(demand)
    }

    /// The oldest task of each class of a pool, with its demand.
    fn oldest_in(&self, pool: Pool) -> impl Iterator<Item = (u64, &ResourceSet)> {
        self.waiting.get(&pool).into_iter().flat_map(|waiting| waiting.oldest_of_classes().take(CANDIDATES_MAX))
    }

    /// The oldest groups and the oldest task of each class, by ticket.
    fn oldest_demands(&self) -> SortedMap<u64, ResourceSet> {
        let groups = self.placement.waiting_groups().take(CANDIDATES_MAX);
        let mut oldest: SortedMap<u64, ResourceSet> = groups.filter_map(|id| self.groups.get(&id).cloned()).collect();
        oldest.extend(self.oldest_in(Pool::Node).map(|(ticket, demand)| (ticket, demand.clone())));
        oldest
    }

    /// The resources that would be free without the running tasks that got their grants after `ticket` was issued.
    fn free_without_later(&self, ticket: u64, mut free: ResourceSet) -> ResourceSet {
        for (_, granted) in self.grants.range(ticket..).rev().take(GRANTS_MAX) {
            if granted.pool == Pool::Node && granted.waiting == 0 {
                if let Some(cpu) = &granted.cpu {
                    free.add(cpu.demand());
                }
                free.add(granted.rest.demand());
            }
        }
        free
    }

    /// Whether a new task of the node would take reserved resources. A task that can never start is not held back, so that it fails.
    pub(super) fn is_held_back(&self, ticket: u64, demand: &ResourceSet) -> bool {
        let Some(node) = self.placement.node(self.node) else { return false };
        let Some((starving, left)) = self.reservations.limit(node.free()) else { return false };
        let takes_reserved = ticket > starving && !left.covers(demand);
        takes_reserved && self.placement.can_ever_fit(demand).is_ok()
    }
}
