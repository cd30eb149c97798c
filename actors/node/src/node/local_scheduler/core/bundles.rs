//! Placement groups on one node: reserves bundles, and routes demands to the nodes of their bundles.
//!
//! In the placement core, each bundle is a placement group of its own.
//!
//! Invariants:
//! - Bundles that are not committed within [`PREPARED_MS_MAX`] are released.
//! - A released bundle frees its resources once nothing runs in it.
//! - A demand for a placement group gets resources only from bundles of that group.

use actinic_actors_base::{
    options::{RunSettings, SchedulingStrategy},
    placement::{misfit, GroupRequest, Misfit, PlacementStrategy, GROUP_REMOVED},
    recent::Recent,
    sorted::{OrderBy, SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{
    placement_groups::{GroupJob, Outlook, PlacementGroupMessage, Site},
    SpilledDemand,
};
use actinic_gcs::{JobId, Millis, NodeId, PlacementGroupId, ResourceSet};

use super::{
    admission::{Pinned, WaitingGroup},
    bundle_choice::BundleChoices,
    room::{Claimant, RoomRequest},
    ClassDemand, DemandKey, LocalSchedulerCore, LocalSchedulerEffect,
};

/// Prepared bundles are released if they are not committed within this time.
pub(super) const PREPARED_MS_MAX: u64 = actinic_actors_wire::net::session::DELAY_MS_MAX;
/// For this time after the release of a bundle, each change of the load is sent at once to the node that requested the release. The
/// leases of the bundle end meanwhile.
const HANDOVER_MS: u64 = 20;
/// Number of removed groups that are remembered.
pub(super) const GONE_MAX: usize = 4_096;

pub(super) struct Bundle {
    /// The id of the bundle in the placement core.
    place: PlacementGroupId,
    /// The node of the global scheduler that requested the bundle.
    home: NodeId,
    job: GroupJob,
    resources: ResourceSet,
    committed: bool,
    since: Millis,
}

#[derive(Default)]
pub(super) struct Groups {
    bundles: SortedMap<(PlacementGroupId, u32), Bundle>,
    /// Released bundles that keep their resources until their leases have ended. `since` is the time of the release.
    released: Vec<Bundle>,
    pub(super) choices: BundleChoices,
    pub(super) sites: SortedMap<PlacementGroupId, Site>,
    /// The latest removed groups.
    gone: Recent<PlacementGroupId, (), GONE_MAX>,
    /// Leases of removed groups, each with the time at which its worker is notified next.
    pub(super) revoked: SortedMap<u64, Option<Millis>>,
    /// The node that requested the latest release of a bundle, and the end of the [`HANDOVER_MS`] after that release.
    handover: Option<(NodeId, Millis)>,
    pub(super) room: Option<RoomRequest>,
    pub(super) waiting: SortedMap<JobId, WaitingGroup>,
    /// The bundles that are kept for a starving demand, by their id in the placement core. The value is the demand and the end of its
    /// reservation.
    pub(super) kept: SortedMap<PlacementGroupId, (DemandKey, Millis)>,
}

impl Groups {
    /// The placement core's ids of a group's committed bundles, or only of the bundle with the given index. The best fit for `demand`
    /// is first.
    pub(super) fn places(
        &self,
        (group, index): (PlacementGroupId, Option<u32>),
        demand: &ResourceSet,
    ) -> Vec<(Misfit, PlacementGroupId)> {
        let (first, last) = match index {
            Some(index) => (index, index),
            None => (0, u32::MAX),
        };
        let of_group = self.bundles.range((group, first)..=(group, last));
        let committed = of_group.filter(|(_, bundle)| bundle.committed);
        let mut places: Vec<_> =
            committed.map(|(_, bundle)| (misfit(&bundle.resources, demand), bundle.place)).collect();
        places.order_by_key(|(misfit, _)| *misfit);
        places
    }

    pub(super) fn pinned(&self) -> impl Iterator<Item = Pinned<'_>> {
        let bundles = self.bundles.values().chain(&self.released);
        bundles.map(|bundle| Pinned {
            job: bundle.job.id,
            share: bundle.job.share,
            resources: &bundle.resources,
            since: bundle.since,
        })
    }

    fn is_detached(&self, group: PlacementGroupId) -> bool {
        self.sites.get(&group).is_some_and(|site| site.is_detached)
    }

    fn committed(&self, group: PlacementGroupId) -> Vec<(PlacementGroupId, u32)> {
        let of_group = self.bundles.range((group, 0)..=(group, u32::MAX));
        of_group.filter(|(_, bundle)| bundle.committed).map(|(key, _)| *key).collect()
    }

    fn end_wait(&mut self, group: PlacementGroupId) {
        self.room.take_if(|request| request.claimant == Claimant::Group(group));
        self.waiting.retain(|_, waiting| waiting.id != group);
    }

    /// The ids in the placement core of the bundles that are not released.
    pub(super) fn reserved(&self) -> SortedSet<PlacementGroupId> {
        self.bundles.values().map(|bundle| bundle.place).collect()
    }

    /// The number of bundles of each group.
    pub(super) fn bundle_counts(&self) -> SortedMap<PlacementGroupId, usize> {
        let mut counts = SortedMap::new();
        for (group, _) in self.bundles.keys() {
            *counts.entry(*group).or_default() += 1;
        }
        counts
    }

    pub(super) fn bundle_count(&self) -> usize {
        self.bundles.len()
    }
}

/// The placement group of a demand, and optionally one of its bundles.
pub(super) fn group_of(wanted: &ClassDemand) -> Option<(PlacementGroupId, Option<u32>)> {
    match wanted.spec.strategy {
        SchedulingStrategy::PlacementGroup { group, bundle } => Some((group, bundle)),
        _ => None,
    }
}

impl LocalSchedulerCore {
    /// The node that needs a changed load at once, since its next placement group may wait for the released resources.
    #[must_use]
    pub fn urgent_load_receiver(&self, now: Millis) -> Option<NodeId> {
        let (node, until) = self.groups.handover?;
        if now < until {
            Some(node)
        } else {
            None
        }
    }

    /// Another node, or this one, sent a message about a placement group.
    pub fn on_group(
        &mut self,
        now: Millis,
        from: NodeId,
        frame: PlacementGroupMessage,
        effects: &mut Vec<LocalSchedulerEffect>,
    ) {
        match frame {
            PlacementGroupMessage::Prepare { group, round, bundles, job } => {
                let taken = self.on_prepare(now, from, group, job, &bundles);
                let answer = PlacementGroupMessage::Prepared { group, round, taken };
                effects.push(LocalSchedulerEffect::Group(from, answer));
            }
            PlacementGroupMessage::MakeRoom { group, resources, job } => {
                if self.keeps_room_for_group(group) || self.may_displace_tasks(job.id, job.share.priority, &resources) {
                    self.on_room_request(now, group, resources, job.share.priority);
                }
            }
            PlacementGroupMessage::Waits { group, job, resources, outlook } => {
                self.on_group_waits(now, group, job, resources, outlook)
            }
            PlacementGroupMessage::Commit(group) => {
                for ((bundle_group, _), bundle) in &mut self.groups.bundles {
                    if *bundle_group == group && bundle.home == from {
                        bundle.committed = true;
                    }
                }
            }
            PlacementGroupMessage::Release(group, bundles) => {
                self.groups.handover = Some((from, now.after(HANDOVER_MS)));
                for index in bundles {
                    self.release_bundle(now, (group, index));
                }
            }
            PlacementGroupMessage::Where(site) => {
                // A group's home sends no location after the removal of the group. So if the group counts as gone here, only the connection
                // was lost.
                self.groups.gone.remove(&site.group);
                self.groups.end_wait(site.group);
                if site.is_detached {
                    self.follow_site(now, &site);
                }
                self.groups.sites.insert(site.group, site);
            }
            PlacementGroupMessage::Gone(group) => {
                // A detached group may have no home that would release its bundles.
                if self.groups.is_detached(group) {
                    for key in self.groups.committed(group) {
                        self.release_bundle(now, key);
                    }
                }
                self.group_removed(group, effects);
            }
            PlacementGroupMessage::Prepared { .. } => {}
        }
    }

    /// Reserves the bundles, if this node admits them. Returns whether they are reserved.
    fn on_prepare(
        &mut self,
        now: Millis,
        home: NodeId,
        group: PlacementGroupId,
        job: GroupJob,
        bundles: &[(u32, ResourceSet)],
    ) -> bool {
        // The request may have been sent before the drain began, and the drain may be about to end the node.
        if self.is_draining() {
            return false;
        }
        let needs_admission = !self.keeps_room_for_group(group);
        if needs_admission && !self.admit(now, group, job, bundles) {
            return false;
        }
        self.prepare(now, home, group, job, bundles)
    }

    /// Adjusts the bundles of a detached group to its new `site`. The bundles outlast the connection to the group's home. Meanwhile
    /// the home may have changed, or may have placed the bundles elsewhere.
    fn follow_site(&mut self, now: Millis, site: &Site) {
        for key in self.groups.committed(site.group) {
            let (_, index) = key;
            let is_here = site.bundles.get(index as usize).is_some_and(|(_, node)| *node == Some(self.node));
            match self.groups.bundles.get_mut(&key) {
                Some(bundle) if is_here => bundle.home = site.home,
                _ => self.release_bundle(now, key),
            }
        }
    }

    fn keeps_room_for_group(&self, group: PlacementGroupId) -> bool {
        self.groups.room.as_ref().is_some_and(|request| request.claimant == Claimant::Group(group))
    }

    /// Whether new bundles leave enough room for other jobs ([`admission`](super::admission)). If not, records the group as waiting, unless
    /// another group of its job already waits.
    fn admit(&mut self, now: Millis, group: PlacementGroupId, job: GroupJob, bundles: &[(u32, ResourceSet)]) -> bool {
        if self.groups.waiting.is_empty() && self.wanted.jobs().all(|(other, _)| other == job.id) {
            return true;
        }
        let mut demand = ResourceSet::new();
        for (_, bundle) in bundles {
            demand.add(bundle);
        }
        let kept = self.groups.room.as_ref().and_then(|request| request.kept_against(job.share.priority));
        let pins = true;
        let protected = self.protected_from(now, job.id, job.share.priority, pins);
        let takes_from = |other: &ResourceSet| self.takes_from(&demand, other);
        let is_refused = protected.iter().any(takes_from) || kept.is_some_and(takes_from);
        if !is_refused {
            return true;
        }
        if self.groups.waiting.get(&job.id).is_none_or(|waiting| waiting.id == group) {
            self.on_group_waits(now, group, job, demand, Outlook::default());
        }
        false
    }

    /// Reserves all of these bundles, or none.
    fn prepare(
        &mut self,
        now: Millis,
        home: NodeId,
        group: PlacementGroupId,
        job: GroupJob,
        bundles: &[(u32, ResourceSet)],
    ) -> bool {
        let mut taken = Vec::new();
        for (index, demand) in bundles {
            let key = (group, *index);
            // An earlier attempt that failed may have left this bundle reserved.
            self.release_bundle(now, key);
            let place = PlacementGroupId(u128::from(self.number()));
            let strategy = PlacementStrategy::Pack;
            let request = GroupRequest { id: place, bundles: vec![demand.clone()], strategy, wait_for_nodes: false };
            let made = self.placement.create(request, &mut Vec::new());
            let is_placed = matches!(made, Ok(true));
            if !is_placed {
                self.placement.remove_group(place, true, &mut Vec::new());
                for key in taken {
                    self.release_bundle(now, key);
                }
                return false;
            }
            let resources = demand.clone();
            self.groups.bundles.insert(key, Bundle { place, home, job, resources, committed: false, since: now });
            taken.push(key);
        }
        true
    }

    fn release_bundle(&mut self, now: Millis, key: (PlacementGroupId, u32)) {
        if let Some(bundle) = self.groups.bundles.remove(&key) {
            self.recalls.pinned_patience.on_ended(bundle.since);
            self.placement.remove_group(bundle.place, false, &mut Vec::new());
            if self.placement.group_nodes(bundle.place).is_some() {
                self.groups.released.push(Bundle { since: now, ..bundle });
            }
        }
    }

    pub(super) fn forget_freed_bundles(&mut self) {
        self.groups.released.retain(|bundle| self.placement.group_nodes(bundle.place).is_some());
    }

    /// The group was removed: waiting demands fail, and its leases end.
    fn group_removed(&mut self, group: PlacementGroupId, effects: &mut Vec<LocalSchedulerEffect>) {
        self.groups.sites.remove(&group);
        self.groups.end_wait(group);
        self.groups.gone.insert(group, ());
        self.revoke(group, effects);
        let mut keys = Vec::new();
        for (key, wanted) in self.wanted.iter() {
            if group_of(wanted).is_some_and(|(wanted_group, _)| wanted_group == group) {
                keys.push(*key);
            }
        }
        for key in keys {
            if let Some(wanted) = self.wanted.change(&key) {
                wanted.want = wanted.held;
                if !key.placed {
                    let why = GROUP_REMOVED.to_owned();
                    effects.push(LocalSchedulerEffect::Infeasible(key.owner, key.class, why));
                }
            }
        }
    }

    /// A node disconnected. The groups that its global scheduler placed are removed, unless they are detached.
    pub(super) fn groups_lose_node(&mut self, now: Millis, node: NodeId, effects: &mut Vec<LocalSchedulerEffect>) {
        let placed_by_node = self.groups.bundles.iter().filter(|(_, bundle)| bundle.home == node);
        let ending =
            placed_by_node.filter(|((group, _), bundle)| !bundle.committed || !self.groups.is_detached(*group));
        let lost: Vec<_> = ending.map(|(key, _)| *key).collect();
        for key in lost {
            self.release_bundle(now, key);
        }
        let of_node = self.groups.sites.values().filter(|site| site.home == node && !site.is_detached);
        let gone: Vec<_> = of_node.map(|site| site.group).collect();
        for group in gone {
            self.group_removed(group, effects);
        }
    }

    /// Releases bundles that were not committed in time.
    pub(super) fn forget_uncommitted(&mut self, now: Millis) {
        let uncommitted = self.groups.bundles.iter().filter(|(_, bundle)| !bundle.committed);
        let overdue = uncommitted.filter(|(_, bundle)| now >= bundle.since.after(PREPARED_MS_MAX));
        let late: Vec<_> = overdue.map(|(key, _)| *key).collect();
        for key in late {
            self.release_bundle(now, key);
        }
    }

    /// Sends demands for placement groups to the nodes of their bundles.
    pub(super) fn place_in_groups(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        let of_groups: Vec<DemandKey> = self
            .wanted
            .active()
            .filter(|(key, wanted)| !key.placed && group_of(wanted).is_some())
            .map(|(key, _)| *key)
            .collect();
        for key in of_groups {
            let Some(wanted) = self.wanted.get(&key) else { continue };
            let shares = match self.shares(key, wanted) {
                Ok(shares) => shares,
                Err(why) => {
                    effects.push(LocalSchedulerEffect::Infeasible(key.owner, key.class, why));
                    self.wanted.remove(&key);
                    continue;
                }
            };
            if shares == *wanted.spilled.shares() && !wanted.spilled.is_stale(now) {
                continue;
            }
            self.revision += 1;
            let revision = self.revision;
            let Some(wanted) = self.wanted.change(&key) else { continue };
            let old_shares = wanted.spilled.set_shares(now, shares.clone());
            let nodes: SortedSet<NodeId> = old_shares.into_keys().chain(shares.keys().copied()).collect();
            let demands: Vec<(NodeId, SpilledDemand)> = nodes
                .into_iter()
                .map(|node| (node, wanted.share_of(key, shares.get(&node).copied(), revision)))
                .collect();
            for (node, spilled) in demands {
                if node == self.node {
                    self.on_place(now, spilled);
                } else {
                    effects.push(LocalSchedulerEffect::Place(node, Box::new(spilled)));
                }
            }
        }
    }

    /// The number of leases to request from each node of the group, in proportion to the number of leases that the node's bundles can hold.
    ///
    /// # Errors
    /// No bundle can ever serve the demand.
    fn shares(&self, key: DemandKey, wanted: &ClassDemand) -> Result<SortedMap<NodeId, u32>, String> {
        let Some((group, bundle)) = group_of(wanted) else { return Ok(SortedMap::new()) };
        if wanted.want == 0 {
            return Ok(SortedMap::new());
        }
        if self.groups.gone.contains(&group) {
            return Err(GROUP_REMOVED.to_owned());
        }
        // The location follows once the group is placed.
        let Some(site) = self.groups.sites.get(&group) else { return Ok(SortedMap::new()) };
        let allowed = match bundle {
            None => site.bundles.as_slice(),
            Some(index) => {
                let Some(chosen) = site.bundles.get(index as usize) else {
                    return Err(format!(
                        "its placement group has {} bundles and none of index {index}",
                        site.bundles.len()
                    ));
                };
                std::slice::from_ref(chosen)
            }
        };
        let candidates: Vec<_> =
            allowed.iter().filter(|(resources, _)| resources.covers(&wanted.spec.demand)).collect();
        if candidates.is_empty() {
            return Err("no bundle that it can use is large enough".to_owned());
        }
        let settings = RunSettings::of(&wanted.spec.labels);
        let all_bundles = site.bundles.iter().map(|(resources, _)| resources);
        if let Some(why) = settings.group_refusal(all_bundles, bundle, &wanted.spec.demand, key.owner.is_manager()) {
            return Err(why);
        }
        let mut capacities: SortedMap<NodeId, u128> = SortedMap::new();
        for (resources, node) in candidates {
            let Some(node) = node else { continue };
            let leases_by_resource =
                wanted.spec.demand.iter().filter_map(|(name, asked)| resources.of(name).0.checked_div(asked.0));
            // For an empty demand, each bundle counts as one lease.
            let leases = leases_by_resource.min().unwrap_or(1);
            *capacities.entry(*node).or_default() += u128::from(leases);
        }
        let total: u128 = capacities.values().sum();
        let share = |capacity: u128| (u128::from(wanted.want) * capacity).div_ceil(total) as u32;
        Ok(capacities.into_iter().map(|(node, capacity)| (node, share(capacity))).collect())
    }
}

impl ClassDemand {
    fn share_of(&self, key: DemandKey, share: Option<u32>, revision: u64) -> SpilledDemand {
        let want = share.unwrap_or(0);
        let code = self.code.clone();
        let spec = self.spec.clone();
        let work = self.work.share(want, self.want);
        SpilledDemand {
            owner: key.owner,
            code,
            class: key.class,
            spec,
            want,
            elsewhere: 0,
            work,
            revision,
            inherited_priority: None,
        }
    }
}
