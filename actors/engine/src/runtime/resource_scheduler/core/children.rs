//! Starts children on the CPUs that actors hold in their bundle: see [`Ancestors`](actinic_actors_base::options::Ancestors).
//!
//! Such a task lacks its CPUs, like one that has blocked. It gets the next free ones.

use actinic_gcs::{resources::CPU, PlacementGroupId, Quantity, ResourceSet};

use super::{Granted, Pool, Role, SchedulerCore};

impl<T> SchedulerCore<T> {
    /// The bundles of a pool of children in which no task computes.
    pub(super) fn idle_bundles(&self, pool: Pool) -> impl Iterator<Item = (Pool, &ResourceSet)> {
        let of_children = match pool {
            Pool::Group(group, bundle, Role::Child) => Some((group, bundle)),
            _ => None,
        };
        of_children.into_iter().flat_map(move |(group, index)| {
            let is_idle = move |at: u32| self.computing.range((group, at, 0)..=(group, at, u64::MAX)).next().is_none();
            let all = (0..).zip(self.placement.bundles(group));
            let idle = all.filter(move |(at, _)| index.is_none_or(|index| index == *at) && is_idle(*at));
            idle.map(move |(at, bundle)| (Pool::Group(group, Some(at), Role::Child), bundle))
        })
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
        self.computing.extend(granted.as_computing(grant));
        self.lacking.insert(grant);
        Some((grant, gpus))
    }

    /// A grant has blocked or ended.
    pub(super) fn end_computing(&mut self, grant: u64) {
        if let Some(entry) = self.grants.get(&grant).and_then(|granted| granted.as_computing(grant)) {
            self.computing.remove(&entry);
            self.due.insert(entry.0);
        }
    }
}

impl Granted {
    /// Its entry in [`SchedulerCore::computing`], if it is a task with CPUs in a bundle.
    pub(super) fn as_computing(&self, grant: u64) -> Option<(PlacementGroupId, u32, u64)> {
        let Pool::Group(group, Some(bundle), Role::Task | Role::Child) = self.pool else { return None };
        (!self.cpu_demand.is_empty()).then_some((group, bundle, grant))
    }
}
