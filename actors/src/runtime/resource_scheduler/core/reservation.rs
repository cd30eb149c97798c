//! Reserves resources for a task or placement group that later, smaller tasks keep from starting.
//!
//! [`starvation`] decides when. Nothing is reserved for a demand that waits for earlier tasks, or for blocked ones: these may last for
//! any time.

use std::collections::BTreeMap;

use actinic_gcs::{Millis, Quantity, ResourceSet};

use super::{Pool, SchedulerCore};
use crate::placement::starvation;

/// The number of the oldest tasks and groups that are examined.
const CANDIDATES_MAX: usize = 16;
/// The number of the newest grants that are examined.
const GRANTS_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Reservations {
    /// Since when the oldest tasks and groups are observed, by ticket.
    since: BTreeMap<u64, Millis>,
    /// The ticket of the starving demand, and the resources that later tasks must leave free.
    current: Option<(u64, ResourceSet)>,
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

    /// The task or group with this ticket waits no longer.
    pub(super) fn on_served(&mut self, ticket: u64) {
        self.current.take_if(|(starving, _)| *starving == ticket);
    }
}

impl<T> SchedulerCore<T> {
    /// Whether [`SchedulerCore::on_time`] has anything to do.
    #[must_use]
    pub fn waits_for_time(&self) -> bool {
        self.waiting.contains_key(&Pool::Node) || !self.groups.is_empty() || self.reservations.current.is_some()
    }

    /// A tick: begins and ends reservations. A pass follows.
    pub fn on_time(&mut self, now: Millis) {
        let (candidates, free) = (self.oldest_demands(), self.free());
        let since = &self.reservations.since;
        let since: BTreeMap<u64, Millis> =
            candidates.keys().map(|ticket| (*ticket, since.get(ticket).copied().unwrap_or(now))).collect();
        let is_due = |ticket: &u64| starvation::reserved_since(now.since(since[ticket])).is_some();
        let mut due = candidates.into_iter().filter(|(ticket, _)| is_due(ticket));
        let starving = due.find(|(ticket, demand)| self.free_without_later(*ticket, free.clone()).covers(demand));
        let current = starving.map(|(ticket, demand)| {
            let mut reserved = ResourceSet::new();
            let lacking = demand.iter().filter(|(name, units)| free.of(name) < *units);
            lacking.for_each(|(name, units)| reserved.set(name, units));
            (ticket, reserved)
        });
        self.reservations = Reservations { since, current };
    }

    /// The oldest groups and the oldest task of each class, by ticket.
    fn oldest_demands(&self) -> BTreeMap<u64, ResourceSet> {
        let groups = self.placement.waiting_groups().take(CANDIDATES_MAX);
        let mut oldest: BTreeMap<u64, ResourceSet> = groups.filter_map(|id| self.groups.get(&id).cloned()).collect();
        if let Some(waiting) = self.waiting.get(&Pool::Node) {
            let next = |ticket: &u64| waiting.first_within(ticket + 1, None);
            let tickets = std::iter::successors(next(&0), next).take(CANDIDATES_MAX);
            oldest.extend(tickets.filter_map(|ticket| Some((ticket, waiting.demand(ticket)?.clone()))));
        }
        oldest
    }

    /// What is free once the running tasks have ended that have started after this ticket was given.
    fn free_without_later(&self, ticket: u64, mut free: ResourceSet) -> ResourceSet {
        for (_, granted) in self.grants.range(ticket..).rev().take(GRANTS_MAX) {
            if granted.pool == Pool::Node && granted.waiting == 0 {
                granted.cpu.iter().chain([&granted.rest]).for_each(|lease| free.add(lease.demand()));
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
