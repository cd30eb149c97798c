//! `Tenants`: deployments with a backlog on a simulated cluster with GPUs.

use super::*;

/// A GPU has four quarters.
pub(super) const WHOLE: usize = 4;

fn quarters(count: usize) -> ResourceSet {
    ResourceSet::new().with("GPU", count as f64 / WHOLE as f64)
}

/// The index of a deployment, and one of its replicas.
pub(super) type Tenant = (usize, ReplicaId);

#[derive(Default)]
pub(super) struct Tenants {
    /// Each with the quarters that a replica of each version needs.
    pub(super) all: Vec<(Kit, Vec<usize>)>,
    /// The number of GPUs of each node.
    pub(super) nodes: Vec<u32>,
    /// The node and the GPUs.
    pub(super) grants: BTreeMap<Tenant, (usize, Vec<u32>)>,
    /// A deployment that gets no GPU, as if by its labels.
    pub(super) unplaceable: Option<usize>,
    /// Replicas with a call that does not end.
    pub(super) stuck: BTreeSet<Tenant>,
    /// The pause after which a deployment completes its calls, and that for each constructor.
    pub(super) call_ticks: u32,
    pub(super) start_ticks: u32,
}

impl Tenants {
    pub(super) fn new(nodes: &[u32], deployments: &[(Autoscaling, usize)], surge_max: usize) -> Self {
        let mut tenants = Self { nodes: nodes.to_vec(), ..Self::default() };
        for (at, (scaling, demand)) in deployments.iter().enumerate() {
            let limits = Limits { surge_max, queued_max: 40, ..limits(scaling.clone()) };
            tenants.all.push((Kit::new(limits, intake(1, 1)), vec![*demand]));
            for id in tenants.replicas(at) {
                if !tenants.grant((at, id)) {
                    tenants.lose((at, id));
                }
            }
        }
        let now = tenants.all.iter().map(|(kit, _)| kit.now).max().unwrap();
        for (kit, _) in &mut tenants.all {
            kit.now = now;
        }
        tenants.run(100);
        tenants
    }

    pub(super) fn replicas(&self, at: usize) -> Vec<ReplicaId> {
        self.all[at].0.core.replicas.keys().copied().collect()
    }

    pub(super) fn demand(&self, (at, id): Tenant) -> usize {
        self.all[at].1[self.all[at].0.versions[&id] as usize]
    }

    /// The free quarters of each GPU.
    fn free_on(&self, node: usize) -> Vec<usize> {
        let mut free = vec![WHOLE; self.nodes[node] as usize];
        for (tenant, (_, gpus)) in self.grants.iter().filter(|(_, (on, _))| *on == node) {
            for gpu in gpus {
                free[*gpu as usize] -= self.demand(*tenant).min(WHOLE);
            }
        }
        free
    }

    pub(super) fn free(&self) -> usize {
        (0..self.nodes.len()).flat_map(|node| self.free_on(node)).sum()
    }

    fn total(&self) -> ResourceSet {
        quarters(self.nodes.iter().sum::<u32>() as usize * WHOLE)
    }

    fn room(&self) -> Room {
        let of_node = |node| {
            let free = self.free_on(node);
            let largest = free.iter().copied().fold(free.iter().filter(|free| **free == WHOLE).sum(), usize::max);
            actinic::FreeResources { sum: quarters(free.iter().sum()), largest_demand: quarters(largest) }
        };
        (0..self.nodes.len()).map(|node| (NodeId(node as u128), of_node(node))).collect()
    }

    /// The fullest GPUs that have room, on the first node that has enough.
    pub(super) fn place_for(&self, demand: usize) -> Option<(usize, Vec<u32>)> {
        (0..self.nodes.len()).find_map(|node| {
            let roomy: BTreeSet<_> =
                self.free_on(node).into_iter().zip(0..).filter(|(free, _)| *free >= demand.min(WHOLE)).collect();
            let gpus: Vec<_> = roomy.into_iter().map(|(_, gpu)| gpu).collect();
            Some((node, gpus.get(..demand.div_ceil(WHOLE))?.to_vec()))
        })
    }

    fn grant(&mut self, tenant: Tenant) -> bool {
        let place = self.place_for(self.demand(tenant)).filter(|_| self.unplaceable != Some(tenant.0));
        place.map(|place| self.grants.insert(tenant, place)).is_some()
    }

    /// Returns the running replicas of each deployment at the end.
    pub(super) fn run(&mut self, ticks: usize) -> Vec<usize> {
        for at in (0..self.all.len()).cycle().take(ticks * self.all.len()) {
            self.tick(at);
        }
        self.all.iter().map(|(kit, _)| kit.core.status().running_replicas).collect()
    }

    fn tick(&mut self, at: usize) {
        let mut others: Vec<_> = self.all.iter().map(|(kit, _)| kit.core.usage(kit.now)).collect();
        others.remove(at);
        let total = self.total();
        let room = self.room();
        let kit = &mut self.all[at].0;
        kit.event(|core, now, effects| core.on_neighbours(now, &Vec::from_iter(&others), &room, effects));
        kit.event(|core, now, effects| core.on_shortage(now, total, &room, effects));
        let tick = kit.now.as_millis() / TICK.as_millis();
        let is_due = |pause: u32| tick.is_multiple_of(u128::from(pause + 1));
        for _ in 0..kit.calls.len() {
            match is_due(self.call_ticks) && !self.stuck.contains(&(at, kit.calls[0].0)) {
                true => drop(kit.end_call()),
                false => kit.calls.rotate_left(1),
            }
        }
        while kit.request(0, None) {}
        kit.tick();
        let mut granted = kit.starting.clone();
        granted.retain(|id| self.grants.contains_key(&(at, *id)) || self.grant((at, *id)));
        if let Some(id) = granted.pop_front().filter(|_| is_due(self.start_ticks)) {
            self.all[at].0.starting.retain(|other| *other != id);
            self.all[at].0.event(|core, now, effects| core.on_running(now, id, effects));
        }
        for id in self.all[at].0.stopping.clone() {
            self.lose((at, id));
        }
        for id in self.replicas(at) {
            let (node, gpus) = self.grants.get(&(at, id)).cloned().unzip();
            let node = node.map(|node| NodeId(node as u128));
            let gpus = gpus.unwrap_or_default();
            let demand = quarters(self.demand((at, id)));
            let kit = &mut self.all[at].0;
            kit.core.on_placement(
                kit.now,
                id,
                Placement { demand, is_waiting: node.is_none(), node, gpus, delays_drain: false },
            );
        }
    }

    pub(super) fn lose(&mut self, (at, id): Tenant) {
        self.grants.remove(&(at, id));
        self.all[at].0.stopping.retain(|other| *other != id);
        self.all[at].0.event(|core, now, effects| core.on_ended(now, id, "lost", effects));
    }

    pub(super) fn lose_node(&mut self, node: usize) {
        for (tenant, _) in self.grants.clone().into_iter().filter(|(_, (on, _))| *on == node) {
            self.lose(tenant);
        }
        self.nodes[node] = 0;
    }

    /// Prepares a change, with a new version if it has a `demand`.
    fn version(&mut self, at: usize, demand: Option<usize>) -> Option<(VersionId, Intake)> {
        let total = self.total();
        let (kit, demands) = &mut self.all[at];
        kit.core.on_cluster_resources(total);
        demands.push(demand?);
        Some((VersionId(demands.len() as u64 - 1), intake(1, 1)))
    }

    pub(super) fn update(&mut self, at: usize, demand: Option<usize>) {
        let version = self.version(at, demand);
        self.all[at].0.event(|core, now, effects| core.on_update(now, version, effects));
    }

    pub(super) fn canary(&mut self, at: usize, demand: Option<usize>, share: f64) {
        let version = self.version(at, demand);
        self.all[at].0.event(|core, now, effects| core.on_canary(now, version, share, effects));
    }

    pub(super) fn scale(&mut self, at: usize, scaling: Autoscaling) {
        self.all[at].0.event(|core, now, effects| core.on_scaling(now, scaling, effects));
    }
}
