//! The core of the autoscaler in virtual time, with a model of a cluster and of a provider.
//!
//! A seed draws the kinds, the work and the faults. First work arrives while starts and stops fail or hang, nodes are lost, drains
//! stick, answers are incomplete or missing, and the autoscaler restarts. Each effect is checked against the true state. Then the
//! faults end: all possible work must run, each kind must shrink to its minimum, and nothing more may be launched.

mod cluster;
#[cfg(test)]
mod tests;

use actinic_actors::{
    autoscaler::{AutoscalerCore, AutoscalerEffect, AutoscalerSettings, ClusterDemand, Instance, NodeKind},
    placement::PlacementStrategy,
    protocol::ClassSpec,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{
    resources::{CPU, GPU, MEMORY},
    spec::LabelSelector,
    Millis, NodeId, ResourceSet,
};

use self::cluster::{ModelCluster, ModelWork};
use crate::rng::Rng;

const TICK_MS: u64 = 500;
const TROUBLE_MS: u64 = 200_000;
/// The time for the remaining work, the longest pause of a kind, and the drains.
const SETTLE_MS_MAX: u64 = 3_000_000;
const QUIET_MS: u64 = 100_000;
/// The kind `liar` declares this resource, and its nodes lack it.
const PROMISED: &str = "licence";

/// What a run has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AutoscalingCounts {
    pub(crate) work: u64,
    pub(crate) launches: u64,
    pub(crate) drains: u64,
    pub(crate) cancelled_drains: u64,
    pub(crate) restarts: u64,
}

enum ProviderEvent {
    Joins,
    Fails,
    Stopped(Result<(), String>),
}

struct AutoscalingWorld {
    rng: Rng,
    now: Millis,
    settings: AutoscalerSettings,
    core: AutoscalerCore,
    cluster: ModelCluster,
    /// What the provider has, each with its next event.
    instances: SortedMap<Instance, Option<(Millis, ProviderEvent)>>,
    has_faults: bool,
    has_gpu_work: bool,
    /// Whether no fault has ever been possible.
    is_calm: bool,
    silent_until: Millis,
    /// The reports of impossible demand by the present core.
    reports: SortedSet<String>,
    counts: AutoscalingCounts,
}

fn resources(cpus: f64, gpus: f64) -> ResourceSet {
    ResourceSet::new().with(CPU, cpus).with(GPU, gpus)
}

fn draw_settings(rng: &mut Rng) -> AutoscalerSettings {
    let mut kind = |min: u64, resources: ResourceSet, zone: &str| NodeKind {
        min: rng.below(min + 1) as usize,
        max: 3 + rng.below(3) as usize,
        resources,
        labels: [("zone".to_owned(), zone.to_owned())].into(),
    };
    let kinds = [
        ("small", kind(2, resources(2.0, 0.0), "a")),
        ("big", kind(1, resources(8.0, 0.0), "b")),
        ("gpu", kind(0, resources(4.0, 2.0), "a")),
        ("liar", kind(0, resources(1.0, 0.0).with(PROMISED, 1.0), "c")),
    ];
    let kinds = kinds.map(|(name, kind)| (name.to_owned(), kind)).into();
    AutoscalerSettings { kinds, idle_ms: rng.below(20) * 1_000, start_ms: 30_000, run: "0".to_owned() }
}

fn ensure(holds: bool, rule: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(rule)
}

impl AutoscalingWorld {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let settings = draw_settings(&mut rng);
        let is_calm = rng.one_in(4);
        let mut cluster = ModelCluster::default();
        cluster.add_node(None, resources(rng.below(2) as f64, 0.0), Default::default());
        for demand in [resources(64.0, 0.0), resources(1.0, 0.0).with(PROMISED, 1.0)] {
            cluster.impossible.push(ClassSpec { demand, ..ClassSpec::default() });
        }
        Self {
            has_gpu_work: rng.one_in(2),
            rng,
            now: Millis(0),
            core: AutoscalerCore::new(settings.clone()),
            settings,
            cluster,
            instances: SortedMap::new(),
            has_faults: !is_calm,
            is_calm,
            silent_until: Millis(0),
            reports: SortedSet::new(),
            counts: AutoscalingCounts::default(),
        }
    }

    fn is_fault(&mut self, one_in: u64) -> bool {
        self.has_faults && self.rng.one_in(one_in)
    }

    fn submit(&mut self) {
        use PlacementStrategy::{Pack, Spread, StrictPack, StrictSpread};
        let gpus = if self.has_gpu_work { [0.0, 0.0, 0.3, 0.6, 1.0, 2.0][self.rng.below(6) as usize] } else { 0.0 };
        let demand = resources(1.0 + self.rng.below(2) as f64, gpus).with(MEMORY, self.rng.below(3) as f64 * 1e9);
        let duration_ms = self.rng.below(20_000);
        if self.rng.one_in(4) {
            let strategy = [Pack, Spread, StrictPack, StrictSpread][self.rng.below(4) as usize];
            let mut bundles = vec![resources(1.0, 0.0); 1 + self.rng.below(2) as usize];
            bundles.push(demand);
            self.cluster.waiting.push((ModelWork::Group(strategy, bundles), duration_ms));
            self.counts.work += 1;
            return;
        }
        let zone = if gpus > 0.0 { "!b" } else { ["a", "b", "!c", "!d"][self.rng.below(4) as usize] };
        let class = ClassSpec { demand, labels: LabelSelector::default().with("zone", zone), ..ClassSpec::default() };
        for _ in 0..=self.rng.below(12) {
            self.cluster.waiting.push((ModelWork::Task(class.clone()), duration_ms));
            self.counts.work += 1;
        }
    }

    fn cause_trouble(&mut self) {
        if self.is_fault(100) {
            self.cluster.lose_node(&mut self.rng);
        }
        if self.is_fault(150) {
            self.silent_until = self.now.after(self.rng.below(50_000));
        }
        if self.is_fault(150) {
            self.counts.restarts += 1;
            self.settings.run = self.counts.restarts.to_string();
            self.core = AutoscalerCore::new(self.settings.clone());
            self.reports.clear();
            self.cluster.forget_requests();
            // The stops of the former autoscaler end with it.
            for next in self.instances.values_mut() {
                next.take_if(|next| matches!(next.1, ProviderEvent::Stopped(_)));
            }
            for instance in self.instances.keys() {
                self.core.on_found(self.now, instance.clone());
            }
        }
    }

    fn run_provider(&mut self, effects: &mut Vec<AutoscalerEffect>) {
        let now = self.now;
        let due = self
            .instances
            .iter_mut()
            .filter_map(|(id, next)| Some((id.clone(), next.take_if(|next| next.0 <= now)?.1)));
        for (instance, event) in due.collect::<Vec<_>>() {
            match event {
                ProviderEvent::Joins => {
                    let NodeKind { resources, labels, .. } = self.settings.kinds[&instance.kind].clone();
                    self.cluster.add_node(Some(instance), resources.with(PROMISED, 0.0).with(MEMORY, 4e9), labels);
                }
                ProviderEvent::Fails => self.core.on_ended(now, instance, "no capacity", effects),
                ProviderEvent::Stopped(result) => {
                    if result.is_ok() {
                        self.instances.remove(&instance);
                    }
                    self.core.on_stopped(now, &instance.name, result, effects);
                }
            }
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        self.now = self.now.after(TICK_MS);
        self.cause_trouble();
        let mut effects = Vec::new();
        self.run_provider(&mut effects);
        self.cluster.step(self.now);
        let mut answer = self.cluster.answer();
        if self.is_fault(10) {
            answer.nodes.retain(|_| self.rng.one_in(2));
            answer.is_complete = false;
        }
        match self.now < self.silent_until {
            true => self.core.on_silence(self.now),
            false => self.core.on_answer(self.now, &answer, &mut effects),
        }
        effects.into_iter().try_for_each(|effect| self.carry_out(effect, &answer))
    }

    fn carry_out(&mut self, effect: AutoscalerEffect, answer: &ClusterDemand) -> Result<(), String> {
        match effect {
            AutoscalerEffect::Start(instance) => self.start(instance)?,
            AutoscalerEffect::Stop(instance, _) => {
                ensure(!self.cluster.has_node_of(&instance), || {
                    format!("{instance:?} is stopped while its node runs")
                })?;
                let result = if self.is_fault(10) { Err("no answer".to_owned()) } else { Ok(()) };
                let next = (self.now.after(self.rng.below(3_000)), ProviderEvent::Stopped(result));
                self.instances.insert(instance, Some(next));
            }
            // After an incomplete answer, the core may name a node that has ended.
            AutoscalerEffect::Drain(node, _) if !self.cluster.has_node(node) => {}
            AutoscalerEffect::Drain(node, true) => self.drain(node, answer)?,
            AutoscalerEffect::Drain(node, false) => {
                self.counts.cancelled_drains += 1;
                self.cluster.node(node).is_meant_to_end = false;
                if !self.is_fault(5) {
                    self.cluster.node(node).drain_ends = None;
                }
            }
            AutoscalerEffect::Warn(text) if text.starts_with("no kind") => {
                ensure(text.contains(PROMISED) || text.contains("CPU: 64"), || format!("untrue: {text}"))?;
                ensure(self.reports.insert(text.clone()), || format!("repeated: {text}"))?;
            }
            AutoscalerEffect::Warn(_) | AutoscalerEffect::Inform(_) => {}
        }
        Ok(())
    }

    fn start(&mut self, instance: Instance) -> Result<(), String> {
        let others = self.instances.keys().filter(|other| other.kind == instance.kind).count();
        ensure(others < self.settings.kinds[&instance.kind].max, || format!("{instance:?} exceeds the maximum"))?;
        let is_waste = instance.kind == "gpu" && self.is_calm && !self.has_gpu_work;
        ensure(!is_waste, || format!("{instance:?} is launched for work without GPUs"))?;
        let event = if self.is_fault(6) { ProviderEvent::Fails } else { ProviderEvent::Joins };
        let delay_ms = if self.is_fault(8) { 60_000 } else { 10_000 };
        let next = (self.now.after(self.rng.below(delay_ms)), event);
        self.counts.launches += 1;
        ensure(self.instances.insert(instance, Some(next)).is_none(), || "a name is used twice".to_owned())
    }

    fn drain(&mut self, id: NodeId, answer: &ClusterDemand) -> Result<(), String> {
        let kind = self.cluster.node(id).instance.as_ref().ok_or("a node of another origin is drained")?.kind.clone();
        if !std::mem::replace(&mut self.cluster.node(id).is_meant_to_end, true) {
            self.counts.drains += 1;
            ensure(answer.is_complete, || format!("{id:?} is drained after an incomplete answer"))?;
            ensure(!self.cluster.is_busy(id), || format!("{id:?} is drained while it has work"))?;
            let left = self.cluster.staying(&kind);
            ensure(left >= self.settings.kinds[&kind].min, || format!("a drain leaves {left} nodes of {kind}"))?;
        }
        if !self.is_fault(5) {
            let takes_ms = if self.is_fault(5) { 200_000 } else { self.rng.below(4_000) };
            self.cluster.node(id).drain_ends.get_or_insert(self.now.after(takes_ms));
        }
        Ok(())
    }

    /// Whether all work is done, and the provider has only the running nodes of each minimum.
    fn is_settled(&self) -> bool {
        let is_minimal = |(name, kind): (&String, &NodeKind)| {
            let instances = self.instances.keys().filter(|instance| instance.kind == *name).count();
            instances == kind.min && self.cluster.staying(name) == kind.min
        };
        self.cluster.is_done() && self.reports.len() == 2 && self.settings.kinds.iter().all(is_minimal)
    }

    fn run(&mut self) -> Result<(), String> {
        while self.now.0 < TROUBLE_MS {
            if self.rng.one_in(20) {
                self.submit();
            }
            self.tick()?;
        }
        self.has_faults = false;
        while !self.is_settled() {
            ensure(self.now.0 < SETTLE_MS_MAX, || format!("the cluster does not settle: {:?}", self.cluster))?;
            self.tick()?;
        }
        let launches = self.counts.launches;
        (0..QUIET_MS / TICK_MS).try_for_each(|_| self.tick())?;
        ensure(self.is_settled() && self.counts.launches == launches, || "the cluster does not stay settled".to_owned())
    }
}

/// # Errors
/// The rule that this seed breaks.
pub(crate) fn run(seed: u64) -> Result<AutoscalingCounts, String> {
    let mut world = AutoscalingWorld::new(seed);
    world.run().map(|()| world.counts).map_err(|rule| format!("at {}: {rule}", world.now))
}
