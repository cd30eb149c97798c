//! Estimates how soon a task would start on a node (Moritz et al., OSDI 2018, 4.2.2):
//!
//! ```text
//! queued tasks * mean duration / parallel tasks + missing input bytes / bandwidth
//! ```
//!
//! Invariant: leases that were placed since the node's last report count as used.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{
    workload::{InputBytes, Workload},
    ClassSpec, NodeLoad,
};
use actinic_gcs::{resources::GPU, spec::NodeSpec, JobId, NodeId, Quantity, ResourceSet};

/// The bandwidth in bytes per second that is assumed until a node has measured its own.
pub const BANDWIDTH_DEFAULT: u64 = 1 << 30;

/// Transfer time in microseconds, for a bandwidth in bytes per second (0 if unknown).
#[must_use]
pub fn fetch_us(bytes: u64, bandwidth: u64) -> u64 {
    let bandwidth = if bandwidth == 0 { BANDWIDTH_DEFAULT } else { bandwidth };
    u64::try_from(u128::from(bytes) * 1_000_000 / u128::from(bandwidth)).unwrap_or(u64::MAX)
}

pub struct NodeEstimate {
    pub spec: NodeSpec,
    /// The last report.
    pub load: NodeLoad,
    /// Resources of leases placed since the last report.
    promised: ResourceSet,
    /// Work of these leases in microseconds.
    promised_us: u64,
    /// Number of these leases.
    promised_count: u32,
}

impl NodeEstimate {
    /// A node without load.
    #[must_use]
    pub fn new(spec: NodeSpec) -> Self {
        let load = NodeLoad { free: spec.resources.clone(), ..NodeLoad::default() };
        Self { load, promised: ResourceSet::new(), promised_us: 0, promised_count: 0, spec }
    }

    /// A new load report arrived.
    pub fn on_load(&mut self, load: NodeLoad) {
        self.load = load;
        self.promised = ResourceSet::new();
        self.promised_us = 0;
        self.promised_count = 0;
    }

    /// A lease was placed on this node.
    pub fn promise(&mut self, demand: &ResourceSet, work_us: u64) {
        self.promised.add(demand);
        self.promised_us = self.promised_us.saturating_add(work_us);
        self.promised_count += 1;
    }

    /// Whether the node's total resources and labels suffice for a class, and the node is not draining.
    #[must_use]
    pub fn can_hold(&self, spec: &ClassSpec) -> bool {
        self.spec.resources.covers(&spec.demand) && spec.admits(&self.spec.labels) && self.load.draining.is_none()
    }

    /// Whether workers of a job can start on this node.
    #[must_use]
    pub fn is_fit(&self, job: JobId) -> bool {
        !self.load.start_failures.contains_key(&job) && self.load.draining.is_none()
    }

    /// The reported free resources, minus the resources promised since the report.
    #[must_use]
    pub fn free(&self) -> ResourceSet {
        let mut free = self.load.free.clone();
        for (name, _) in self.promised.iter() {
            free.set(name, self.free_of(name));
        }
        free
    }

    fn free_of(&self, name: &str) -> Quantity {
        Quantity(self.load.free.of(name).0.saturating_sub(self.promised.of(name).0))
    }

    /// How many times `demand` fits into the free resources.
    #[must_use]
    pub fn free_slots(&self, demand: &ResourceSet) -> u64 {
        if self.are_gpus_scattered(demand) {
            0
        } else {
            slots(|name| self.free_of(name), demand)
        }
    }

    /// Whether `demand` exceeds the largest GPU demand that fits on the node. The free fractions of several GPUs cannot be combined.
    fn are_gpus_scattered(&self, demand: &ResourceSet) -> bool {
        self.load.gpus_max.is_some_and(|largest| largest < demand.of(GPU))
    }

    /// Whether `demand` fits into the resources that were free in the node's last load report, ignoring later placements.
    #[must_use]
    pub fn has_room(&self, demand: &ResourceSet) -> bool {
        slots(|name| self.load.free.of(name), demand) > 0 && !self.are_gpus_scattered(demand)
    }

    /// Waiting time of a new task in microseconds; `None` if durations are unknown.
    #[must_use]
    pub fn wait_us(&self, demand: &ResourceSet) -> Option<u64> {
        if self.free_slots(demand) > 0 {
            return Some(0);
        }
        if self.load.task_us == 0 && self.promised_us == 0 {
            return None;
        }
        // If no task waits, a running one must finish first.
        let tasks_ahead = self.load.tasks.max(1);
        let queued_us = tasks_ahead.saturating_mul(self.load.task_us).saturating_add(self.promised_us);
        Some(queued_us / self.slots(demand).max(1))
    }

    /// The number of waiting leases, in thousandths of the number of leases that the node can serve at the same time.
    #[must_use]
    pub fn queue(&self, demand: &ResourceSet) -> u64 {
        let waiting = u64::from(self.load.waiting) + u64::from(self.promised_count);
        waiting * 1_000 / self.slots(demand).max(1)
    }

    /// How many times `demand` fits into the total resources.
    #[must_use]
    pub fn slots(&self, demand: &ResourceSet) -> u64 {
        slots(|name| self.spec.resources.of(name), demand)
    }

    /// Transfer time of a task's missing inputs in microseconds.
    #[must_use]
    pub fn transfer_us(&self, inputs: &Inputs) -> u64 {
        fetch_us(inputs.missing_at(&self.spec), self.load.bandwidth)
    }

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.spec.id
    }

    /// Id, resources and labels, for messages to users.
    #[must_use]
    pub fn describe(&self) -> String {
        let labels: Vec<String> = self.spec.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let labels = if labels.is_empty() { String::new() } else { format!(" ({})", labels.join(", ")) };
        let draining = if self.load.draining.is_some() { " (draining)" } else { "" };
        format!("{} {}{labels}{draining}", self.id().short(), self.spec.resources)
    }
}

/// The inputs of a task, and which nodes share memory. Nodes on the same machine read each other's objects in place.
pub struct Inputs {
    bytes: InputBytes,
    /// The shared memory ([`NodeSpec::shared_memory`]) of the nodes that store inputs.
    memory: SortedMap<NodeId, u64>,
}

impl Inputs {
    /// The average inputs of one task.
    #[must_use]
    pub fn new(work: &Workload, nodes: &SortedMap<NodeId, NodeEstimate>) -> Self {
        let bytes = work.inputs.clone();
        let mut memory = SortedMap::new();
        for (node, _) in &bytes.on {
            if let Some(known) = nodes.get(node)
                && let Some(shared_memory) = known.spec.shared_memory
            {
                memory.insert(*node, shared_memory);
            }
        }
        Self { bytes, memory }
    }

    /// Bytes that a node would have to fetch.
    #[must_use]
    pub fn missing_at(&self, spec: &NodeSpec) -> u64 {
        let present = self.bytes.at_any(|node| node == spec.id || self.shares_memory(node, spec));
        self.bytes.total.saturating_sub(present)
    }

    /// Whether `holder`, a node that stores inputs, has the same shared memory as `reader`.
    fn shares_memory(&self, holder: NodeId, reader: &NodeSpec) -> bool {
        reader.shared_memory.is_some_and(|memory| self.memory.get(&holder) == Some(&memory))
    }
}

/// How many times `demand` fits into the quantities that `available` returns for each resource name.
fn slots(available: impl Fn(&str) -> Quantity, demand: &ResourceSet) -> u64 {
    const SLOTS_OF_EMPTY_DEMAND: u64 = u32::MAX as u64;
    let by_resource = demand.iter().map(|(name, Quantity(needed))| available(name).0 / needed.max(1));
    by_resource.min().unwrap_or(SLOTS_OF_EMPTY_DEMAND)
}
