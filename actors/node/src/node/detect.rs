//! Detects the resources and labels of this machine, and generates random tokens. Settings override detected values.

use std::{collections::BTreeMap, fs, io, sync::OnceLock};

use actinic_actors_base::gpus;
use actinic_actors_wire::{gcs::FOLDER_LABEL, net::NetLimits};
use actinic_gcs::{
    resources::{InvalidQuantity, CPU, GPU, MEMORY},
    spec::NodeSpec,
    NodeId, ResourceSet,
};
use rustix::process::{getrlimit, setrlimit, Resource, Rlimit};

use super::NodeSettings;
use crate::node::object_manager::{store_config, OBJECT_STORE_MEMORY};

/// The label with the model of a node's GPUs.
const GPU_LABEL: &str = "gpu";

/// Checks the resources in the settings.
///
/// # Errors
/// The first quantity that is negative, infinite or NaN.
pub(super) fn check_resources(settings: &NodeSettings) -> Result<(), InvalidQuantity> {
    let mut resources = ResourceSet::new();
    for (name, units) in &settings.resources {
        resources = resources.with(name, *units);
    }
    resources.check()
}

/// The node's entry in the control store.
pub(super) fn spec(settings: &NodeSettings, id: NodeId, address: &str) -> NodeSpec {
    let detected = [
        (CPU, std::thread::available_parallelism().map_or(1.0, |cpus| cpus.get() as f64)),
        (MEMORY, actinic_actors_base::store::machine_memory::machine_memory() as f64),
    ];
    // A node with `--num-gpus 0` does not load the driver's library.
    let gpu_units = settings.resources.get(GPU).copied().unwrap_or_else(|| gpus::count() as f64);
    let mut resources = ResourceSet::new().with(GPU, gpu_units);
    for (name, units) in detected {
        resources = resources.with(name, settings.resources.get(name).copied().unwrap_or(units));
    }
    let built_in = [CPU, GPU, MEMORY, OBJECT_STORE_MEMORY];
    for (name, units) in settings.resources.iter().filter(|(name, _)| !built_in.contains(&name.as_str())) {
        resources = resources.with(name, *units);
    }
    let mut labels = labels(&settings.labels);
    if let Some(model) = gpus::common_model(gpus::offered(gpu_units)) {
        labels.entry(GPU_LABEL.to_owned()).or_insert_with(|| model.to_owned());
    }
    if settings.gcs_folder.is_some() {
        labels.insert(FOLDER_LABEL.to_owned(), "true".to_owned());
    } else {
        labels.remove(FOLDER_LABEL);
    }
    let given_store_bytes = settings.resources.get(OBJECT_STORE_MEMORY).copied();
    NodeSpec {
        id,
        address: address.to_owned(),
        hostname: actinic_actors_wire::gcs::client::hostname(),
        head: settings.join.is_none(),
        resources,
        labels,
        object_store_bytes: store_config(given_store_bytes).capacity_bytes as u64,
        shared_memory: if settings.apart { None } else { actinic_actors_base::store::shared_memory() },
    }
}

/// Whether more threads of this machine want to run than it has CPUs, at this moment. False if unknown.
pub(super) fn is_machine_busy() -> bool {
    static CPUS: OnceLock<usize> = OnceLock::new();
    let cpus = *CPUS.get_or_init(|| {
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        // The file has one line for all CPUs together, and then one for each CPU.
        stat.lines().filter(|line| line.starts_with("cpu")).count().saturating_sub(1)
    });
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    // The count of runnable threads includes this thread, hence the `+ 1`.
    cpus > 0 && runnable(&load).is_some_and(|threads| threads > cpus + 1)
}

/// The number of threads that run or want to run, from a line like `0.20 0.18 0.12 1/80 11206`.
fn runnable(load: &str) -> Option<usize> {
    let threads = load.split(' ').nth(3)?;
    let runnable = threads.split('/').next()?;
    runnable.parse().ok()
}

/// The detected labels of a node, overridden by `given`.
fn labels(given: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let detected = [
        ("host", actinic_actors_wire::gcs::client::hostname()),
        ("arch", std::env::consts::ARCH.to_owned()),
        ("os", std::env::consts::OS.to_owned()),
    ];
    let mut labels: BTreeMap<_, _> = detected.map(|(key, value)| (key.to_owned(), value)).into();
    labels.extend(given.clone());
    labels
}

/// A random secret of 256 bits.
pub(super) fn fresh_token() -> io::Result<String> {
    let bytes: [u8; 32] = actinic_actors_wire::net::proof::random()?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// The limit of open files that a node requests.
const FILES_MAX: u64 = 1 << 17;

/// Raises the soft limit of open files, since a hub has connections from all nodes. The listener gets half of that limit.
pub(super) fn net_limits() -> NetLimits {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(FILES_MAX).min(FILES_MAX);
    if current.is_some_and(|current| current < wanted) {
        // After an error, the former limit applies.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
    let files = getrlimit(Resource::Nofile).current.unwrap_or(FILES_MAX);
    let usual = NetLimits::default();
    let half_of_files = files.min(FILES_MAX) as usize / 2;
    NetLimits { connections_max: usual.connections_max.max(half_of_files), ..usual }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee: A node has the labels `host`, `arch` and `os` unless others are given. Its memory is that of the machine or of its
    // cgroup.
    // Also tested by `the_lowest_memory_limit_of_all_parent_cgroups_applies`.
    #[test]
    fn a_node_has_default_labels_and_given_ones_override_them() {
        let found = labels(&BTreeMap::new());
        assert_eq!(found.keys().collect::<Vec<_>>(), ["arch", "host", "os"]);
        assert_eq!(found["arch"], std::env::consts::ARCH);
        let given = [("host", "rack-7"), ("zone", "b")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let labels = labels(&given.into());
        assert_eq!((labels["host"].as_str(), labels["zone"].as_str()), ("rack-7", "b"));
        assert_eq!(labels["os"], found["os"]);
    }

    #[test]
    fn the_number_of_runnable_threads_is_read() {
        assert_eq!(runnable("0.20 0.18 0.12 3/80 11206\n"), Some(3));
        assert_eq!(runnable(""), None);
    }
}
