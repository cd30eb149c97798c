//! Measures the memory and load of a node's GPUs, and the part of each of its processes.

use actinic_actors_base::{
    gpus::{self, GpuUsage},
    process_tree::ProcessTree,
    sorted::SortedMap,
};
use actinic_gcs::NodeId;

use super::{
    metrics::{Sample, Series},
    rows::WorkerRow,
};
use crate::protocol::ProcessId;

/// The metrics `actinic_gpu_*` and `actinic_process_gpu_*` of a node with `units` of the resource `GPU` and these processes. Figures
/// that the driver does not report are left out. This function blocks.
#[must_use]
pub fn measure(node: NodeId, units: f64, processes: &[WorkerRow]) -> Vec<(Series, Sample)> {
    let node = node.short();
    let mut samples = Vec::new();
    let mut owners = None;
    for (index, gpu) in gpus::offered(units).iter().enumerate() {
        let Some(identity) = &gpu.identity else { continue };
        let index = index.to_string();
        let usage = identity.usage();
        let labels = [("node", &*node), ("gpu", &index), ("model", &identity.model), ("uuid", &identity.uuid)];
        add_device(&usage, &labels, &mut samples);
        if !usage.processes.is_empty() {
            let owners = owners.get_or_insert_with(|| owners_by_pid(processes));
            add_processes(&usage, owners, [("node", &node), ("gpu", &index)], &mut samples);
        }
    }
    samples
}

fn ratio(percent: u32) -> f64 {
    f64::from(percent) / 100.0
}

fn add_device(usage: &GpuUsage, labels: &[(&str, &str)], samples: &mut Vec<(Series, Sample)>) {
    for (name, help, value) in [
        ("gpu_memory_bytes", "The memory of a GPU.", usage.memory_bytes.map(|bytes| bytes as f64)),
        ("gpu_memory_used_bytes", "The part in use.", usage.memory_used_bytes.map(|bytes| bytes as f64)),
        ("gpu_load_ratio", "The part of the last moment in which a GPU has computed.", usage.load_percent.map(ratio)),
    ] {
        if let Some(value) = value {
            samples.push(Series::of_runtime(name, help, labels, value));
        }
    }
}

fn add_processes(
    usage: &GpuUsage,
    owners: &SortedMap<u32, ProcessId>,
    [node, gpu]: [(&str, &str); 2],
    samples: &mut Vec<(Series, Sample)>,
) {
    const MEMORY: (&str, &str) =
        ("process_gpu_memory_bytes", "The memory of a GPU that a process and its children use.");
    const LOAD: (&str, &str) = ("process_gpu_load_ratio", "The load of a GPU by a process and its children.");
    let mut sums: SortedMap<_, f64> = SortedMap::new();
    for process in &usage.processes {
        let Some(owner) = owners.get(&process.pid) else { continue };
        if let Some(bytes) = process.memory_bytes {
            *sums.entry((*owner, MEMORY)).or_default() += bytes as f64;
        }
        if let Some(percent) = process.load_percent {
            *sums.entry((*owner, LOAD)).or_default() += ratio(percent);
        }
    }
    for ((owner, (name, help)), sum) in sums {
        samples.push(Series::of_runtime(name, help, &[node, gpu, ("worker", &owner.to_string())], sum));
    }
}

/// For these processes and all their descendants, the nearest one among these processes.
fn owners_by_pid(processes: &[WorkerRow]) -> SortedMap<u32, ProcessId> {
    let mut tree = ProcessTree::read();
    let mut owners = SortedMap::new();
    // A node starts workers, and a driver may have started the node.
    for role in ["WORKER", "DRIVER"] {
        for process in processes.iter().filter(|process| process.role == role && process.pid != 0) {
            for pid in tree.take_family(process.pid) {
                owners.entry(pid).or_insert(process.id);
            }
        }
    }
    owners
}
