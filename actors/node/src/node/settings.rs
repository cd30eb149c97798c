//! The settings of a node, which are passed to its process as text, and their validation.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::{gcs_membership::SHARDS_MAX, NodeTls};

/// The settings of a node. This struct gets no further field; `actinic::cluster::NodeBuilder` has these and all later settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeSettings {
    /// The address of any node of the cluster, or several separated by commas; `None` for the head of a new cluster.
    pub join: Option<String>,
    /// The cluster's join token. A head without one generates it.
    pub token: Option<String>,
    /// How connections are encrypted.
    #[serde(default)]
    pub tls: NodeTls,
    /// The address to listen on; port 0 for any free port. [`NodeSettings::listen_by_default`] suits most clusters.
    pub listen: SocketAddr,
    /// The address at which other nodes can reach this node, if that differs from `listen`. If `listen` is `0.0.0.0` or `[::]`, the default
    /// is this machine's address on the route to the nodes in `join`, or on the default route.
    pub advertise: Option<String>,
    /// Resources by name. Missing ones are detected.
    pub resources: BTreeMap<String, f64>,
    /// Labels, in addition to the detected ones.
    pub labels: BTreeMap<String, String>,
    /// The folder for this node's replicas of the control store; `None` for a temporary folder. If an earlier node has used the folder,
    /// this node rejoins the earlier node's cluster, with the same address and token.
    pub gcs_folder: Option<PathBuf>,
    /// The folder in which the node writes task events and output, so that they outlive the cluster; `None` for memory only.
    #[serde(default)]
    pub history_folder: Option<PathBuf>,
    /// The address at which the node serves the dashboard. This needs the feature `dashboard`.
    #[serde(default)]
    pub dashboard: Option<SocketAddr>,
    /// Used only by the head of a new cluster.
    pub cluster: ClusterSettings,
    /// The limits of the workers' memory and CPU use.
    pub limits: WorkerLimits,
    /// How long a worker may be idle before it ends. Each job keeps as many idle workers as were started in advance for it.
    /// [`IDLE_WORKER_TIMEOUT`] suits most programs.
    pub idle_worker_timeout: Duration,
    /// Whether the node ends when its standard input closes.
    pub attached: bool,
    /// Whether nodes on the same machine transfer objects as if they were on different machines; for tests and benchmarks of the
    /// network.
    pub apart: bool,
}

/// The settings of a node beyond [`NodeSettings`]. `actinic::cluster::NodeBuilder` sets and explains them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeOptions {
    pub lease: Duration,
    pub gcs_wait: Option<Duration>,
    pub election_timeout: Duration,
    /// Whether the node founds a cluster if no process listens at the addresses in `join`.
    pub may_found: bool,
    /// Whether the node joins again after it was declared dead.
    pub rejoins: bool,
    pub actor_processes: Option<usize>,
    /// How long the node drains after SIGTERM.
    pub grace: Duration,
    pub previous_token: Option<String>,
    /// How many uploaded submissions the node runs at a time.
    pub submissions: usize,
    /// The number of shards of a new cluster's control store.
    pub gcs_shards: u32,
    pub spill_dir: Option<PathBuf>,
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            // This lease survives a network cut of eight seconds. The last renewal can be a second older than the cut.
            // The next renewal needs a new connection and perhaps an election.
            lease: Duration::from_secs(13),
            gcs_wait: None,
            election_timeout: Duration::from_millis(200),
            may_found: false,
            rejoins: false,
            actor_processes: None,
            grace: Duration::ZERO,
            previous_token: None,
            submissions: 16,
            gcs_shards: 1,
            spill_dir: None,
        }
    }
}

impl NodeOptions {
    pub(super) fn lease_ms(&self) -> u64 {
        self.lease.as_millis() as u64
    }

    /// How long the node waits for a majority of the control store. The default is longer if replicas have folders, since such replicas can
    /// return after a reboot.
    pub(super) fn gcs_wait(&self, has_folders: bool) -> Duration {
        let default = if has_folders { super::restart::MAJORITY_WAIT_MAX } else { Duration::from_secs(60) };
        self.gcs_wait.unwrap_or(default)
    }

    /// # Errors
    /// The name of the invalid setting, and its range.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=SHARDS_MAX).contains(&self.gcs_shards) {
            return Err(format!("--gcs-shards cannot be {}: give a number from 1 to {SHARDS_MAX}", self.gcs_shards));
        }
        check_time("--lease", self.lease, Duration::from_secs(4), Duration::from_secs(3_600))?;
        let week = Duration::from_secs(7 * 86_400);
        check_time("--grace", self.grace, Duration::ZERO, week)?;
        let has_folders = true;
        check_time("--gcs-wait", self.gcs_wait(has_folders), Duration::from_secs(1), week)?;
        check_time("--election-timeout", self.election_timeout, Duration::from_millis(100), self.lease / 4)
    }
}

/// Checks that the setting `name` is from `min` to `max`.
fn check_time(name: &str, value: Duration, min: Duration, max: Duration) -> Result<(), String> {
    if !(min..=max).contains(&value) {
        return Err(format!("{name} cannot be {value:?}: give a time from {min:?} to {max:?}"));
    }
    Ok(())
}

/// The settings of a whole cluster. By default, the control store has one replica.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// Intended number of replicas of the control store, once there are enough nodes; an odd number.
    pub gcs_replicas: u32,
    /// Up to this number of nodes, all nodes stay connected to each other. In a larger cluster, most nodes connect on demand.
    pub mesh_nodes_max: u32,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self { gcs_replicas: 1, mesh_nodes_max: super::topology::MESH_NODES_MAX }
    }
}

/// How a node limits the resources that its workers use.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerLimits {
    /// The fraction of the memory of this machine, or of the node's cgroup, that may be in use before the node ends a worker; from
    /// 0 to 1.
    pub memory_threshold: f64,
    /// A delegated cgroup v2, below which the node limits each worker to the CPUs and the memory of its lease.
    pub cgroup: Option<PathBuf>,
}

impl WorkerLimits {
    /// No limit.
    pub const NONE: Self = Self { memory_threshold: 1.0, cgroup: None };
}

/// How long a worker may be idle by default.
pub const IDLE_WORKER_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum units of a resource, far more than the bytes of the largest machine.
const UNITS_MAX: f64 = 1e15;

/// Checks the name and the units of a resource.
///
/// # Errors
/// The reason why the name or the units are invalid.
pub fn check_resource(name: &str, units: f64) -> Result<(), String> {
    check_name(name)?;
    for known in ["CPU", "GPU", "memory", "object_store_memory"] {
        if name != known && name.trim_end_matches(['s', 'S']).eq_ignore_ascii_case(known) {
            return Err(format!("no task would find '{name}'; write it as '{known}'"));
        }
    }
    if !(0.0..=UNITS_MAX).contains(&units) {
        return Err(format!("{name} cannot be {units}: give a number from 0 to {UNITS_MAX:e}"));
    }
    Ok(())
}

/// Checks the key of a label or the name of a resource.
///
/// # Errors
/// The reason why the name is invalid.
pub fn check_name(name: &str) -> Result<(), String> {
    if name.trim().is_empty() {
        return Err("there is no name before '='".to_owned());
    }
    check_text(name)
}

/// Checks a text that other programs print.
///
/// # Errors
/// The text contains control characters.
pub fn check_text(text: &str) -> Result<(), String> {
    if text.chars().any(char::is_control) {
        return Err(format!("{text:?} has control characters"));
    }
    Ok(())
}

impl NodeSettings {
    /// Checks the settings as far as possible without access to the machine.
    ///
    /// # Errors
    /// The name of the invalid setting, and the reason.
    pub fn check(&self) -> Result<(), String> {
        for (name, units) in &self.resources {
            check_resource(name, *units).map_err(|why| format!("resources: {why}"))?;
        }
        for (key, value) in &self.labels {
            check_name(key).and_then(|()| check_text(value)).map_err(|why| format!("labels: {why}"))?;
        }
        if self.gcs_folder.is_some() && !cfg!(feature = "rocksdb") {
            return Err(
                "--gcs-folder needs RocksDB, and this program was built without it (feature `rocksdb`)".to_owned()
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_without_a_name_or_a_valid_quantity_are_refused() {
        assert!(check_resource("object_store_memory", 64e12).is_ok());
        assert!(check_resource("GPU", 0.0).is_ok());
        for units in [-1.0, f64::NAN, f64::INFINITY, 1e300] {
            assert!(check_resource("a", units).unwrap_err().contains("a cannot be"), "{units}");
        }
        assert!(check_resource("", 1.0).unwrap_err().contains("no name"));
        assert!(check_name("a\x1b[2J").unwrap_err().contains("control characters"));
    }
}
