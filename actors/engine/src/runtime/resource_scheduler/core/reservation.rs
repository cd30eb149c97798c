//! Reserves resources for a task or placement group that later, smaller tasks keep from starting.
//!
//! [`starvation`] decides when. Nothing is reserved for a demand that waits for earlier tasks, or for blocked ones: these may last for
//! any time.

use actinic_actors_base::{placement::starvation, sorted::SortedMap};
use actinic_gcs::{Millis, PlacementGroupId, Quantity, ResourceSet};

use super::{Pool, Role, SchedulerCore};

/// The number of the oldest tasks and groups that are examined.
const CANDIDATES_MAX: usize = 16;
/// The number of the newest grants that are examined.
const GRANTS_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Reservations {
    /// Since when the oldest tasks and groups are observed, by ticket.
    since: SortedMap<u64, Millis>,
    /// The ticket of the starving demand, and the resources that later tasks must leave free.
    current: Option<(u64, ResourceSet)>,
    /// The ticket of the starving task of each bundle. No later task starts that could use the bundle.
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

    /// Whether a task of a group must leave a bundle to an earlier one.
    pub(super) fn is_bundle_kept(&self, ticket: u64, pool: Pool) -> bool {
        let Pool::Group(group, bundle, _) = pool else { return false };
        let mut kept = self.bundles.range((group, bundle.unwrap_or(0))..=(group, bundle.unwrap_or(u32::MAX)));
        kept.any(|(_, starving)| ticket > *starving)
    }

    /// The task or group with this ticket waits no longer.
    pub(super) fn on_served(&mut self, ticket: u64) {
        self.current.take_if(|(starving, _)| *starving == ticket);
    }
}

impl<T> SchedulerCore<T> {
    /// Whether [`SchedulerCore::on_time`] has anything to do.
    #[must_use]
    pub fn waits_for_time(&self) -> bool {
        !self.waiting.is_empty() || !self.groups.is_empty() || self.reservations.current.is_some()
    }

    /// A tick: begins and ends reservations. A pass follows.
    pub fn on_time(&mut self, now: Millis) {
        let candidates = self.oldest_demands();
        let free = self.free();
        let since = &self.reservations.since;
        let overtaken = self.overtaken_in_bundles();
        let since: SortedMap<u64, Millis> = candidates
            .keys()
            .chain(overtaken.keys())
            .map(|ticket| (*ticket, since.get(ticket).copied().unwrap_or(now)))
            .collect();
        let is_due = |ticket: &u64| starvation::reserved_since(now.since(since[ticket])).is_some();
        let mut due = candidates.into_iter().filter(|(ticket, _)| is_due(ticket));
        let starving = due.find(|(ticket, demand)| self.free_without_later(*ticket, free.clone()).covers(demand));
        let current = starving.map(|(ticket, demand)| {
            let mut reserved = ResourceSet::new();
            let lacking = demand.iter().filter(|(name, units)| free.of(name) < *units);
            for (name, units) in lacking {
                reserved.set(name, units);
            }
            (ticket, reserved)
        });
        // In reverse, so that the oldest task of a bundle remains.
        let mut bundles = SortedMap::new();
        bundles.extend(
            overtaken
                .into_iter()
                .rev()
                .filter(|(ticket, _)| is_due(ticket))
                .filter_map(|(ticket, bundle)| Some((bundle?, ticket))),
        );
        self.due.extend(self.reservations.bundles.keys().map(|(group, _)| *group));
        self.reservations = Reservations { since, current, bundles };
    }

    /// The oldest tasks that wait for busy bundles, by ticket. Each has the bundle in which it would fit without smaller, later tasks.
    fn overtaken_in_bundles(&self) -> SortedMap<u64, Option<(PlacementGroupId, u32)>> {
        let mut running: SortedMap<_, Vec<(u64, ResourceSet)>> = SortedMap::new();
        for (number, granted) in self.grants.iter().rev().take(GRANTS_MAX).filter(|(_, granted)| granted.waiting == 0) {
            let Pool::Group(group, Some(bundle), _) = granted.pool else { continue };
            let mut held = granted.cpu_demand.clone();
            held.add(granted.rest.demand());
            running.entry((group, bundle)).or_default().push((*number, held));
        }
        let mut overtaken = SortedMap::new();
        for ((group, bundle), running) in running {
            let pools = |bundle| [Role::Actor, Role::Task, Role::Child].map(|role| Pool::Group(group, bundle, role));
            for (ticket, demand) in
                [None, Some(bundle)].into_iter().flat_map(pools).flat_map(|pool| self.oldest_in(pool))
            {
                let fits = || {
                    let mut smaller =
                        running.iter().filter(|(number, held)| *number > ticket && !held.covers(demand)).peekable();
                    smaller.peek()?;
                    let mut free = self.placement.free_in_group(group, Some(bundle))?;
                    for (_, held) in smaller {
                        free.add(held);
                    }
                    free.covers(demand).then_some((group, bundle))
                };
                let found: &mut Option<_> = overtaken.entry(ticket).or_default();
                *found = found.or_else(fits);
            }
        }
        overtaken
    }

    /// The oldest task of each class of a pool, with its demand.
    fn oldest_in(&self, pool: Pool) -> impl Iterator<Item = (u64, &ResourceSet)> {
        self.waiting.get(&pool).into_iter().flat_map(|waiting| {
            let next = |ticket: &u64| waiting.first_within(ticket + 1, None);
            let tickets = std::iter::successors(next(&0), next).take(CANDIDATES_MAX);
            tickets.filter_map(|ticket| Some((ticket, waiting.demand(ticket)?)))
        })
    }

    /// The oldest groups and the oldest task of each class, by ticket.
    fn oldest_demands(&self) -> SortedMap<u64, ResourceSet> {
        let groups = self.placement.waiting_groups().take(CANDIDATES_MAX);
        let mut oldest: SortedMap<u64, ResourceSet> = groups.filter_map(|id| self.groups.get(&id).cloned()).collect();
        oldest.extend(self.oldest_in(Pool::Node).map(|(ticket, demand)| (ticket, demand.clone())));
        oldest
    }

    /// What is free once the running tasks have ended that have started after this ticket was given.
    fn free_without_later(&self, ticket: u64, mut free: ResourceSet) -> ResourceSet {
        for (_, granted) in self.grants.range(ticket..).rev().take(GRANTS_MAX) {
            if granted.pool == Pool::Node && granted.waiting == 0 {
                for lease in granted.cpu.iter().chain([&granted.rest]) {
                    free.add(lease.demand());
                }
            }
        }
        free
    }

    /// Whether a new task of the node would take reserved resources. One that can never start is not held back, so that it fails.
    pub(super) fn is_held_back(&self, ticket: u64, demand: &ResourceSet) -> bool {
        let limit = self.placement.node(self.node).and_then(|node| self.reservations.limit(node.free()));
        limit.is_some_and(|(starving, left)| ticket > starving && !left.covers(demand))
            && self.placement.can_ever_fit(demand).is_ok()
    }
}
