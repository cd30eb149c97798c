//! Read access to the state of the local scheduler: load reports, texts for users, and invariant checks.

use actinic_actors_base::{
    gpus,
    options::{RunSettings, SchedulingStrategy},
    sorted::SortedSet,
};
use actinic_actors_wire::protocol::{node::Contention, ClassSpec, LeaseFor};
use actinic_gcs::{resources::GPU, Millis, ResourceSet};

use super::{bundles::group_of, ClassDemand, DemandKey, GrantedLease, LeaseId, LocalSchedulerCore, NodeLoad, Served};
use crate::node::worker_pool::core::Need;

/// Number of jobs for which a load report includes the reason of failed starts. For further jobs it reports the failure only.
const UNFIT_TOLD_MAX: usize = 32;
/// The number of unserved demands in a load report.
const UNSERVED_MAX: usize = 64;

impl LocalSchedulerCore {
    /// The kind of worker for a new lease. `devices` are the node's GPUs.
    #[must_use]
    pub fn need_of(&self, lease: LeaseId, purpose: LeaseFor, devices: &[gpus::Gpu]) -> Need {
        let Some(granted) = self.leases.get(&lease.number) else { return purpose.into() };
        let Some(wanted) = self.wanted.get(&granted.key) else { return purpose.into() };
        let RunSettings { mut variables, max_calls, shares_process, .. } = RunSettings::of(&wanted.spec.labels);
        let shares = granted.rest.devices(GPU);
        let indices: Vec<u32> = shares.iter().map(|share| share.index).collect();
        let is_set_by_job = wanted.code.env.iter().any(|(name, _)| name == gpus::VISIBLE_DEVICES);
        let is_set_by_user = is_set_by_job || variables.contains_key(gpus::VISIBLE_DEVICES);
        let mut gpus = Vec::new();
        if !is_set_by_user && let Some(visible) = gpus::visible(&indices, devices) {
            variables.insert(gpus::VISIBLE_DEVICES.to_owned(), visible);
            gpus = shares.to_vec();
        }
        // With `max_calls`, the worker is new and ends with the lease, like the worker of an actor with resources.
        let purpose = if max_calls.is_some() { LeaseFor::Actor } else { purpose };
        Need { purpose, variables, shares: shares_process, gpus }
    }

    /// The load of the node, for global schedulers.
    #[must_use]
    pub fn load(&self, now: Millis, workers: u32, revision: u64) -> NodeLoad {
        let free = self.placement.node(self.node).map(|node| node.free().clone()).unwrap_or_default();
        // A demand for a placement group is counted on the nodes of its bundles.
        let is_counted_here = |(key, wanted): &(&DemandKey, &ClassDemand)| key.placed || group_of(wanted).is_none();
        let mut waiting = 0;
        let mut tasks = 0_u64;
        let mut timed_tasks = 0_u64;
        let mut timed_total_us = 0_u64;
        for (_, wanted) in self.wanted.active().filter(is_counted_here) {
            waiting += wanted.unmet();
            let unmet_work = wanted.work.share(wanted.unmet(), wanted.want);
            tasks = tasks.saturating_add(unmet_work.tasks);
        }
        for (_, wanted) in self.wanted.timed().filter(is_counted_here) {
            let count = wanted.work.tasks.max(1);
            timed_tasks = timed_tasks.saturating_add(count);
            timed_total_us = timed_total_us.saturating_add(count.saturating_mul(wanted.work.task_us));
        }
        let task_us = timed_total_us / timed_tasks.max(1);
        let start_failures = self.start_failures.iter().enumerate().map(|(index, (job, why))| {
            let reason = if index < UNFIT_TOLD_MAX { why.clone() } else { String::new() };
            (*job, reason)
        });
        let recallable = self.recallable();
        let bandwidth = self.peers.bandwidth();
        // The Actix actor of the local scheduler fills in the obstacles of the drain.
        let draining = if self.is_draining() { Some(Vec::new()) } else { None };
        let unserved = self.wanted.active().filter(|(key, wanted)| key.placed && self.is_unserved(now, key, wanted));
        let mut unserved: Vec<_> = unserved.take(UNSERVED_MAX).map(|(key, _)| (key.owner, key.class)).collect();
        if let Some(undecided) = self.groups.choices.mark(now, self.node) {
            unserved.push(undecided);
        }
        NodeLoad {
            unserved,
            gpus_max: self.placement.node(self.node).and_then(|node| node.largest_free(GPU)),
            holders: self.holders(),
            pinned: self.pinned_by_job(),
            contention: Box::new(Contention {
                lasting: self.lasting(now),
                patience_ms: self.recent_ms(),
                inheriting: self.recalls.inheriting.clone(),
            }),
            draining,
            free,
            recallable,
            waiting,
            tasks,
            task_us,
            bandwidth,
            workers,
            start_failures: start_failures.collect(),
            revision,
        }
    }

    /// Whether the load report must list a placed demand as unserved, which means that this node has no room for it.
    fn is_unserved(&self, now: Millis, key: &DemandKey, wanted: &ClassDemand) -> bool {
        if key.owner.is_manager() {
            self.groups.choices.has_no_room(now, wanted)
        } else {
            wanted.is_unserved && group_of(wanted).is_none()
        }
    }

    /// The resources of a lease.
    #[must_use]
    pub fn demand_of(&self, lease: LeaseId) -> Option<&ResourceSet> {
        let granted = self.leases.get(&lease.number)?;
        let wanted = self.wanted.get(&granted.key)?;
        Some(&wanted.spec.demand)
    }

    /// The workers that serve a lease.
    #[must_use]
    pub fn served(&self) -> Vec<Served> {
        let served = self.leases.iter().filter_map(|(lease, granted)| {
            let worker = granted.worker?;
            let retriable = self.wanted.get(&granted.key).is_none_or(|wanted| wanted.spec.retriable);
            Some(Served { worker, owner: granted.key.owner, retriable, lease: *lease })
        });
        served.collect()
    }

    /// Unmet demands and their reasons, for users.
    #[must_use]
    pub fn waiting(&self) -> Vec<String> {
        let unmet = self.wanted.active().filter(|(_, wanted)| wanted.unmet() > 0);
        unmet
            .map(|(key, wanted)| {
                let spec = &wanted.spec;
                let missing = wanted.unmet();
                let why = match self.placement.can_ever_fit(&spec.demand) {
                    Err(never) if self.peers.is_empty() => format!("; {never}; it starts when such a node joins"),
                    Err(_) => "; not on this node, which is too small".to_owned(),
                    Ok(()) if !spec.admits(&self.labels) => "; not on this node: its labels do not fit".to_owned(),
                    Ok(()) => String::new(),
                };
                format!("{}: {missing} workers with {spec}{why}", key.owner)
            })
            .collect()
    }

    /// The missing leases of this node's processes, except for demands that are bound to a node or a placement group.
    #[must_use]
    pub fn unmet(&self) -> Vec<(ClassSpec, u32)> {
        let is_bound = |wanted: &ClassDemand| {
            group_of(wanted).is_some()
                || matches!(wanted.spec.strategy, SchedulingStrategy::NodeAffinity { soft: false, .. })
        };
        let local = self.wanted.active().filter(|(key, wanted)| !key.placed && wanted.unmet() > 0 && !is_bound(wanted));
        local.map(|(_, wanted)| (wanted.spec.clone(), wanted.unmet())).collect()
    }

    /// The leases that wait for a worker and belong to placed demands.
    #[must_use]
    pub fn starting(&self) -> Vec<(ClassSpec, u32)> {
        let placed = self.wanted.iter().filter(|(key, wanted)| key.placed && wanted.awaited > 0);
        placed.map(|(_, wanted)| (wanted.spec.clone(), wanted.awaited)).collect()
    }

    /// Whether the node has a lease or a bundle.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        !self.leases.is_empty() || self.groups.bundle_count() > 0
    }

    /// The number of reserved bundles.
    #[must_use]
    pub fn bundle_count(&self) -> usize {
        self.groups.bundle_count()
    }

    /// The oldest leases, for users.
    #[must_use]
    pub fn held(&self) -> Vec<String> {
        const SHOWN_MAX: usize = 256;
        let shown = self.leases.iter().take(SHOWN_MAX).map(|(number, granted)| {
            let demand = self.wanted.get(&granted.key).map(|wanted| format!(" of {}", wanted.spec.demand));
            let place = match granted.worker {
                Some(worker) => format!(" at {worker}"),
                None => ", which waits for a worker".to_owned(),
            };
            let loan = if granted.lends { ", which lends its CPUs" } else { "" };
            format!("{}: lease {number}{}{place}{loan}", granted.key.owner, demand.unwrap_or_default())
        });
        shown.collect()
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        self.placement.sanity_check();
        self.wanted.sanity_check();
        self.check_leases();
        for (key, wanted) in self.wanted.iter() {
            let held = self.leases.values().filter(|granted| granted.key == *key).count();
            assert_eq!(held, wanted.held as usize, "a demand counts its leases");
            let awaited = self.leases.values().filter(|granted| granted.key == *key && granted.worker.is_none());
            assert_eq!(awaited.count(), wanted.awaited as usize, "a demand counts its leases without a worker");
        }
        for granted in self.leases.values() {
            assert!(!granted.lends || granted.cpus.is_none(), "a lease does not hold CPUs that it lends");
        }
    }

    /// Asserts that the indices match the leases.
    fn check_leases(&self) {
        let owed = self.lease_numbers(|lease| lease.cpus.is_none() && !lease.lends && !lease.cpu_demand.is_empty());
        let lending = self.lease_numbers(|lease| lease.lends);
        self.loans.sanity_check(&owed, &lending);
        let is_candidate =
            |lease: &GrantedLease| lease.worker.is_some() && lease.recalled.is_none() && !lease.key.owner.is_manager();
        let candidates = self.lease_numbers(is_candidate);
        let pending = self.lease_numbers(|lease| lease.recalled.is_some() && !lease.lends);
        self.recalls.sanity_check(&candidates, &pending);
        let mut of_process = SortedSet::new();
        for (number, granted) in &self.leases {
            of_process.insert((granted.key.owner, *number));
            if let Some(worker) = granted.worker {
                of_process.insert((worker, *number));
            }
        }
        assert_eq!(of_process, self.of_process, "`of_process` lists all leases");
    }

    /// The numbers of the leases that pass `test`.
    fn lease_numbers(&self, test: fn(&GrantedLease) -> bool) -> Vec<u64> {
        self.leases.iter().filter(|(_, granted)| test(granted)).map(|(number, _)| *number).collect()
    }
}
