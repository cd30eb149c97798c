//! Starts children on the CPUs that actors hold in their bundle: see [`Ancestors`](actinic_actors_base::options::Ancestors).
//!
//! Such a child counts as lacking its CPUs, like a task that has blocked. It gets the next CPUs that become free.

use actinic_gcs::{resources::CPU, PlacementGroupId, Quantity, ResourceSet};

use super::{Granted, Pool, Role, SchedulerCore};

impl<T> SchedulerCore<T> {
    /// The bundles of `pool` in which no task computes. Empty unless `pool` is a pool of children.
    pub(super) fn idle_bundles(&self, pool: Pool) -> impl Iterator<Item = (Pool, &ResourceSet)> {
        let of_children = match pool {
            Pool::Group(group, bundle, Role::Child) => Some((group, bundle)),
            _ => None,
        };
        of_children.into_iter().flat_map(move |(group, index)| self.idle_bundles_of(group, index))
    }

    /// The idle bundles of a group. If `index` is given, only the bundle with that index is considered.
    fn idle_bundles_of(
        &self,
        group: PlacementGroupId,
        index: Option<u32>,
    ) -> impl Iterator<Item = (Pool, &ResourceSet)> {
        let all = (0..).zip(self.placement.bundles(group));
        let wanted = all.filter(move |(at, _)| index.is_none() || index == Some(*at));
        let idle = wanted.filter(move |(at, _)| self.is_idle(group, *at));
        idle.map(move |(at, bundle)| (Pool::Group(group, Some(at), Role::Child), bundle))
    }

    /// Whether no task computes in a bundle.
    fn is_idle(&self, group: PlacementGroupId, bundle: u32) -> bool {
        self.computing.range((group, bundle, 0)..=(group, bundle, u64::MAX)).next().is_none()
    }

    /// Grants all but the CPUs of `demand` in an idle bundle.
    pub(super) fn grant_beside_actors(&mut self, demand: &ResourceSet, pool: Pool) -> Option<(u64, Vec<u32>)> {
        let mut rest = demand.clone();
        rest.set(CPU, Quantity::default());
        let idle = self.idle_bundles(pool).filter(|(_, bundle)| bundle.covers(demand));
        let idle: Vec<Pool> = idle.map(|(pool, _)| pool).collect();
        let (grant, gpus) = idle.into_iter().find_map(|pool| self.grant(&rest, pool).ok())?;
        let granted = self.grants.get_mut(&grant)?;
        granted.cpu_demand.set(CPU, demand.of(CPU));
        if let Some(entry) = granted.as_computing(grant) {
            self.computing.insert(entry);
        }
        self.lacking.insert(grant);
        Some((grant, gpus))
    }

    /// The task of `grant` has blocked or ended.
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
