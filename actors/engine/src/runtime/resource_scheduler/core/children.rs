//! Starts children on the CPUs that actors hold in their bundle: see [`Ancestors`](actinic_actors_base::options::Ancestors).
//!
//! Such a child counts as lacking its CPUs, like a task that has blocked. It gets the next CPUs that become free.

use actinic_gcs::{resources::CPU, PlacementGroupId, Quantity, ResourceSet};

use super::{Granted, Pool, Role, SchedulerCore};

impl<T> SchedulerCore<T> {
    /// The bundles of `pool` in which no task computes. Empty unless `pool` is a pool of children.
    pub(super) fn idle_bundles(&self, pool: Pool) -> impl Iterator<Item = (Pool, &ResourceSet)> {
        let group_and_bundle = match pool {
            Pool::Group(group, bundle, Role::Child) => Some((group, bundle)),
            _ => None,
        };
        group_and_bundle.into_iter().flat_map(move |(group, bundle)| self.idle_bundles_of(group, bundle))
    }

    /// The idle bundles of a group. If `only_index` is given, only the bundle with that index is considered.
    fn idle_bundles_of(
        &self,
        group: PlacementGroupId,
        only_index: Option<u32>,
    ) -> impl Iterator<Item = (Pool, &ResourceSet)> {
        let bundles = (0..).zip(self.placement.bundles(group));
        let wanted = bundles.filter(move |(index, _)| only_index.is_none_or(|only| only == *index));
        let idle = wanted.filter(move |(index, _)| self.is_idle(group, *index));
        idle.map(move |(index, bundle)| (Pool::Group(group, Some(index), Role::Child), bundle))
    }

    /// Whether no task computes in a bundle.
    fn is_idle(&self, group: PlacementGroupId, bundle: u32) -> bool {
        let mut computing_in_bundle = self.computing.range((group, bundle, 0)..=(group, bundle, u64::MAX));
        computing_in_bundle.next().is_none()
    }

    /// Grants all but the CPUs of `demand` in an idle bundle.
    pub(super) fn grant_beside_actors(&mut self, demand: &ResourceSet, pool: Pool) -> Option<(u64, Vec<u32>)> {
        let mut rest = demand.clone();
        rest.set(CPU, Quantity::default());
        let large_enough = self.idle_bundles(pool).filter(|(_, bundle)| bundle.covers(demand));
        let candidates: Vec<Pool> = large_enough.map(|(candidate, _)| candidate).collect();
        let (grant, gpus) = candidates.into_iter().find_map(|candidate| self.grant(&rest, candidate).ok())?;
        let granted = self.grants.get_mut(&grant)?;
        granted.cpu_demand.set(CPU, demand.of(CPU));
        if let Some(entry) = granted.as_computing(grant) {
            self.computing.insert(entry);
        }
        self.lacking.insert(grant);
        Some((grant, gpus))
    }

    /// Records that the task of `grant` has blocked or ended.
    pub(super) fn end_computing(&mut self, grant: u64) {
        let Some(granted) = self.grants.get(&grant) else { return };
        let Some(entry) = granted.as_computing(grant) else { return };
        self.computing.remove(&entry);
        let (group, _, _) = entry;
        self.due.insert(group);
    }
}

impl Granted {
    /// The entry of this grant in [`SchedulerCore::computing`]. `None` unless the grant belongs to a task with CPUs in a bundle.
    pub(super) fn as_computing(&self, grant: u64) -> Option<(PlacementGroupId, u32, u64)> {
        let Pool::Group(group, Some(bundle), Role::Task | Role::Child) = self.pool else { return None };
        if self.cpu_demand.is_empty() {
            return None;
        }
        Some((group, bundle, grant))
    }
}
