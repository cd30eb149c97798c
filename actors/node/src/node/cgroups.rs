//! Enforces the CPUs and the memory of leases by cgroup v2 (Linux, `Documentation/admin-guide/cgroup-v2.rst`).
//!
//! The operator delegates a cgroup to the node. Each worker gets a child cgroup, with the limits of the worker's current lease.
//!
//! - A resource that the lease does not name is not limited.
//! - The memory limit is the demand plus what the worker uses when the lease begins, since an idle worker keeps its earlier pages.
//!
//! Limits are off by default: a writable cgroup is not necessarily delegated, and a limit slows tasks that have threads of
//! their own.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use actinic_gcs::{
    resources::{CPU, MEMORY},
    NodeId, ResourceSet, WorkerId,
};

/// The period of the CPU quota.
const PERIOD_US: f64 = 100_000.0;
/// The smallest quota that the kernel accepts.
const QUOTA_US_MIN: f64 = 1_000.0;

const WORKER_PREFIX: &str = "actinic-worker-";

pub(super) struct Cgroups {
    root: PathBuf,
    node: NodeId,
}

impl Cgroups {
    /// Enables the controllers below `root`.
    ///
    /// # Errors
    /// If `root` is not a cgroup v2 with the controllers `cpu` and `memory`, or cannot be written.
    pub(super) fn open(root: &Path, node: NodeId) -> io::Result<Self> {
        let refused = |reason: String| {
            let hint =
                "give a cgroup v2 with the controllers cpu and memory that this user may write (systemd: Delegate=yes)";
            io::Error::other(format!("cannot use the cgroup {}: {reason}; {hint}", root.display()))
        };
        let controllers =
            fs::read_to_string(root.join("cgroup.controllers")).map_err(|error| refused(error.to_string()))?;
        for needed in ["cpu", "memory"] {
            let is_available = controllers.split_whitespace().any(|controller| controller == needed);
            if !is_available {
                return Err(refused(format!("it lacks the controller {needed}")));
            }
        }
        enable_controllers(root).map_err(|error| refused(error.to_string()))?;
        Ok(Self { root: root.to_owned(), node })
    }

    fn folder_of(&self, worker: WorkerId) -> PathBuf {
        self.root.join(format!("{WORKER_PREFIX}{}-{}", self.node.short(), worker.0))
    }

    /// Moves a new worker into a cgroup of its own.
    pub(super) fn adopt(&self, worker: WorkerId, pid: u32) -> io::Result<()> {
        let folder = self.folder_of(worker);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("memory.oom.group"), "1")?;
        // A kernel without swap lacks this file.
        let _ = fs::write(folder.join("memory.swap.max"), "0");
        fs::write(folder.join("cgroup.procs"), pid.to_string())
    }

    /// Sets the limits of a worker at the beginning of a lease with this demand.
    pub(super) fn limit(&self, worker: WorkerId, demand: &ResourceSet) -> io::Result<()> {
        let folder = self.folder_of(worker);
        let current = fs::read_to_string(folder.join("memory.current"))?;
        let used_bytes = current.trim().parse().map_err(io::Error::other)?;
        let (cpu, memory) = limits(demand, used_bytes);
        fs::write(folder.join("cpu.max"), cpu)?;
        fs::write(folder.join("memory.max"), memory)
    }

    /// Removes the cgroup of a worker that has ended. Returns whether the kernel has killed the worker at that cgroup's memory limit.
    pub(super) fn release(&self, worker: WorkerId) -> bool {
        let folder = self.folder_of(worker);
        let events = fs::read_to_string(folder.join("memory.events")).unwrap_or_default();
        let _ = fs::remove_dir(&folder);
        has_occurred(&events, "oom ") && has_occurred(&events, "oom_kill ")
    }
}

/// Whether the text of `memory.events` has a count above zero in the line that begins with `event`.
fn has_occurred(events: &str, event: &str) -> bool {
    events.lines().filter_map(|line| line.strip_prefix(event)).any(|count| count != "0")
}

fn enable_controllers(root: &Path) -> io::Result<()> {
    // A cgroup with controllers for its children cannot have processes itself.
    let pid = std::process::id().to_string();
    let members = fs::read_to_string(root.join("cgroup.procs"))?;
    if members.lines().any(|member| member == pid) {
        fs::create_dir_all(root.join("actinic-node"))?;
        fs::write(root.join("actinic-node/cgroup.procs"), pid)?;
    }
    // Remove the worker cgroups that a killed node has left. The kernel removes only cgroups without processes.
    let entries = fs::read_dir(root)?;
    for entry in entries.flatten() {
        if entry.file_name().to_string_lossy().starts_with(WORKER_PREFIX) {
            let _ = fs::remove_dir(entry.path());
        }
    }
    fs::write(root.join("cgroup.subtree_control"), "+cpu +memory")
}

/// The texts of `cpu.max` and `memory.max`.
fn limits(demand: &ResourceSet, used_bytes: u64) -> (String, String) {
    let cpus = demand.of(CPU);
    let quota = if cpus.is_zero() {
        "max".to_owned()
    } else {
        let quota_us = (cpus.units() * PERIOD_US).max(QUOTA_US_MIN);
        format!("{quota_us:.0}")
    };
    let demanded_bytes = demand.of(MEMORY);
    let memory = if demanded_bytes.is_zero() {
        "max".to_owned()
    } else {
        let limit_bytes = used_bytes.saturating_add(demanded_bytes.units() as u64);
        limit_bytes.to_string()
    };
    (format!("{quota} {PERIOD_US}"), memory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_resources_of_a_lease_are_limited() {
        let limits_of = |demand: ResourceSet| limits(&demand, 1_000);
        assert_eq!(limits_of(ResourceSet::new()), ("max 100000".to_owned(), "max".to_owned()));
        let both = ResourceSet::new().with(CPU, 0.5).with(MEMORY, 4_096.0);
        assert_eq!(limits_of(both), ("50000 100000".to_owned(), "5096".to_owned()));
        let (smallest_cpu_limit, _) = limits_of(ResourceSet::new().with(CPU, 0.000_1));
        assert_eq!(smallest_cpu_limit, "1000 100000");
    }

    #[test]
    fn a_cgroup_without_controllers_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let error = || Cgroups::open(root.path(), NodeId(1)).err().unwrap().to_string();
        assert!(error().contains("Delegate=yes"));
        fs::write(root.path().join("cgroup.controllers"), "cpuset memory\n").unwrap();
        assert!(error().contains("lacks the controller cpu"));
    }
}
