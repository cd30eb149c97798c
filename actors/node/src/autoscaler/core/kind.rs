//! What the autoscaler has learned about one kind: the true shape of its nodes, its failures, and how long it has been needed.

use std::collections::BTreeMap;

use actinic_actors_base::placement::NodeResources;
use actinic_actors_wire::protocol::ClassSpec;
use actinic_gcs::{
    resources::{CPU, GPU, MEMORY},
    spec::NodeSpec,
    Millis, ResourceSet,
};

use crate::autoscaler::{NodeKind, INSTANCE_LABEL, KIND_LABEL};

/// A node is launched once it has been needed for this time without a break.
const NEEDED_MS_MIN: u64 = 500;
/// The pause after a failed launch. It doubles with each further failure.
const PAUSE_MS_MIN: u64 = 5_000;
const PAUSE_MS_MAX: u64 = 300_000;
/// If a kind declares no memory, this amount is assumed until a node of the kind joins. It suffices for any demand.
const MEMORY_ASSUMED_BYTES: f64 = 1e14;
const HOST_LABEL: &str = "host";

pub(super) struct KindState {
    pub(super) declared: NodeKind,
    /// The expected resources of the next node.
    pub(super) resources: ResourceSet,
    /// The expected labels of the next node.
    pub(super) labels: BTreeMap<String, String>,
    last_host: Option<String>,
    failures: u32,
    paused_until: Millis,
    /// Entry `i` is the time since which more than `i` new nodes are needed.
    needed_since: Vec<Millis>,
}

impl KindState {
    pub(super) fn new(name: &str, declared: NodeKind) -> Self {
        let mut resources = declared.resources.clone();
        for (resource, assumed) in [(CPU, 1.0), (MEMORY, MEMORY_ASSUMED_BYTES)] {
            if resources.of(resource).is_zero() {
                resources = resources.with(resource, assumed);
            }
        }
        let assumed = [("arch", std::env::consts::ARCH), ("os", std::env::consts::OS), (KIND_LABEL, name)];
        let mut labels = BTreeMap::from(assumed.map(|(key, value)| (key.to_owned(), value.to_owned())));
        labels.extend(declared.labels.clone());
        Self {
            declared,
            resources,
            labels,
            last_host: None,
            failures: 0,
            paused_until: Millis(0),
            needed_since: Vec::new(),
        }
    }

    /// Expects further nodes to be like `node`. Returns whether `node` is the first to lack a declared resource or label.
    pub(super) fn learn(&mut self, node: &NodeSpec) -> bool {
        let was_as_declared = self.is_as_declared();
        self.resources = node.resources.clone();
        self.labels = node.labels.clone();
        self.labels.remove(INSTANCE_LABEL);
        // The label `host` is expected of the next node only if the kind declares it, or the last two nodes have the same host.
        let host = self.labels.get(HOST_LABEL).cloned();
        if host != self.last_host && !self.declared.labels.contains_key(HOST_LABEL) {
            self.labels.remove(HOST_LABEL);
        }
        self.last_host = host;
        was_as_declared && !self.is_as_declared()
    }

    fn is_as_declared(&self) -> bool {
        self.resources.covers(&self.declared.resources)
            && self.declared.labels.iter().all(|(key, value)| self.labels.get(key) == Some(value))
    }

    pub(super) fn has_gpus(&self) -> bool {
        !self.resources.of(GPU).is_zero()
    }

    /// Whether an empty node of this kind can run a task of this class.
    pub(super) fn can_hold(&self, class: &ClassSpec) -> bool {
        self.declared.max > 0
            && class.admits(&self.labels)
            && NodeResources::new(self.resources.clone()).fits(&class.demand)
    }

    pub(super) fn is_paused(&self, now: Millis) -> bool {
        now < self.paused_until
    }

    /// Pauses the launches, and returns the remaining seconds of the pause. A failure during a pause does not count.
    pub(super) fn on_failure(&mut self, now: Millis) -> u64 {
        if !self.is_paused(now) {
            let doublings = self.failures.min(16);
            let pause_ms = (PAUSE_MS_MIN << doublings).min(PAUSE_MS_MAX);
            self.paused_until = now.after(pause_ms);
            self.failures += 1;
        }
        self.paused_until.since(now).div_ceil(1_000)
    }

    pub(super) fn on_success(&mut self) {
        self.failures = 0;
    }

    /// Notes that `count` new nodes are needed now. Returns how many of them to launch.
    pub(super) fn on_needed(&mut self, now: Millis, count: usize) -> usize {
        self.needed_since.resize(count, now);
        let due = self.needed_since.partition_point(|since| now.since(*since) >= NEEDED_MS_MIN);
        self.needed_since.drain(..due);
        due
    }
}
