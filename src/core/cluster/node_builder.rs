//! The builder of one node.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use actinic_actors::node::{assembly::Assembly, NodeOptions};

use super::{
    launch::NodeLaunch, local::spawn_launch, ClusterError, ClusterSettings, LocalNode, NodeCard, NodeError,
    NodeSettings, NodeTls, WorkerLimits, IDLE_WORKER_TIMEOUT, MEMORY_THRESHOLD,
};

/// Starts one node of a cluster, as `actinic start` does.
///
/// Begin with [`head`](Self::head) or [`join`](Self::join). Then [`spawn`](Self::spawn) the node as a new process, or [`run`](Self::run) it
/// in this process.
///
/// ```no_run
/// use actinic::cluster::NodeBuilder;
///
/// let head = NodeBuilder::head().gcs_folder("state").resource("CPU", 2.0).spawn()?;
/// let other = NodeBuilder::join(&head.card.address).token(&head.card.token).spawn()?;
/// # Ok::<(), actinic::cluster::ClusterError>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct NodeBuilder {
    launch: NodeLaunch,
    assembly: Assembly,
}

impl From<NodeSettings> for NodeBuilder {
    fn from(settings: NodeSettings) -> Self {
        let launch = NodeLaunch { settings, options: NodeOptions::default(), log: None, is_successor: false };
        Self { launch, assembly: Assembly { has_listen: true, ..Assembly::default() } }
    }
}

impl NodeBuilder {
    /// The first node of a new cluster, or a node that restarts from its [folder](Self::gcs_folder).
    pub fn head() -> Self {
        let settings = NodeSettings {
            join: None,
            token: None,
            tls: NodeTls::default(),
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: None,
            resources: Default::default(),
            labels: Default::default(),
            gcs_folder: None,
            history_folder: None,
            dashboard: None,
            cluster: ClusterSettings { gcs_replicas: 3, ..ClusterSettings::default() },
            limits: WorkerLimits { memory_threshold: MEMORY_THRESHOLD, cgroup: None },
            idle_worker_timeout: IDLE_WORKER_TIMEOUT,
            attached: true,
            apart: false,
        };
        Self::from(settings).listen_by_default()
    }

    /// A node that joins the cluster at this address. Several addresses are separated by commas.
    pub fn join(nodes: impl Into<String>) -> Self {
        Self::head().with(|launch| launch.settings.join = Some(nodes.into()))
    }

    fn with(mut self, change: impl FnOnce(&mut NodeLaunch)) -> Self {
        change(&mut self.launch);
        self
    }

    /// Founds a cluster if no process listens at the addresses to [join](Self::join). Set it for one node only.
    pub fn or_found(self, may_found: bool) -> Self {
        self.with(|launch| launch.options.may_found = may_found)
    }

    /// The addresses of the first nodes, separated by commas. All nodes can have the same list, and start in any order. The node
    /// at the first address founds the cluster once all the others [wait](Self::join_wait). Any other node joins.
    ///
    /// A node recognises its own entry by name or address, and listens there. All nodes need the same [`new_token`](super::new_token).
    pub fn heads(mut self, heads: impl Into<String>) -> Self {
        self.assembly.heads = Some(heads.into());
        self
    }

    /// How long a new node waits until its cluster exists. By default it does not wait.
    pub fn join_wait(mut self, wait: Duration) -> Self {
        self.assembly.wait = wait;
        self
    }

    /// How long the node drains after SIGTERM. By default it ends at once.
    pub fn grace(self, grace: Duration) -> Self {
        self.with(|launch| launch.options.grace = grace)
    }

    /// The folder below which the node spills objects. The default is the system's folder for temporary files.
    pub fn spill_dir(self, folder: impl Into<PathBuf>) -> Self {
        let folder = folder.into();
        let absolute = std::path::absolute(&folder).unwrap_or(folder);
        self.with(|launch| launch.options.spill_dir = Some(absolute))
    }

    /// The cluster's previous token, which [`token`](Self::token) replaces. The node accepts both.
    pub fn previous_token(self, token: impl Into<String>) -> Self {
        self.with(|launch| launch.options.previous_token = Some(token.into()))
    }

    /// How many uploaded submissions the node runs at a time; 16 by default.
    pub fn submissions(self, submissions: usize) -> Self {
        self.with(|launch| launch.options.submissions = submissions)
    }

    /// The cluster's join token. A head without one generates it.
    pub fn token(self, token: impl Into<String>) -> Self {
        self.with(|launch| launch.settings.token = Some(token.into()))
    }

    /// How connections are encrypted.
    pub fn tls(self, tls: NodeTls) -> Self {
        self.with(|launch| launch.settings.tls = tls)
    }

    /// The address to listen on. The default is [`NodeSettings::listen_by_default`].
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.assembly.has_listen = true;
        self.with(|launch| launch.settings.listen = address)
    }

    /// Listens on the default address again, instead of the address from [`listen`](Self::listen) or from the [`NodeSettings`].
    pub fn listen_by_default(mut self) -> Self {
        self.assembly.has_listen = false;
        self
    }

    /// The `HOST:PORT` at which other nodes reach this one, if it differs from the address that the node listens on.
    pub fn advertise(self, address: impl Into<String>) -> Self {
        self.with(|launch| launch.settings.advertise = Some(address.into()))
    }

    /// The units of a resource, such as `CPU`, `GPU` or `memory`.
    pub fn resource(mut self, name: impl Into<String>, units: f64) -> Self {
        self.launch.settings.resources.insert(name.into(), units);
        self
    }

    /// A label, for `label_selector`.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.launch.settings.labels.insert(key.into(), value.into());
        self
    }

    /// The folder from which the node can start again. This needs the feature `rocksdb`.
    pub fn gcs_folder(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|launch| launch.settings.gcs_folder = Some(folder.into()))
    }

    /// The number of replicas of a new cluster's control store; 3 by default.
    pub fn gcs_replicas(self, replicas: u32) -> Self {
        self.with(|launch| launch.settings.cluster.gcs_replicas = replicas)
    }

    /// The number of shards of a new cluster's control store, from 1 to 16; 1 by default.
    pub fn gcs_shards(self, shards: u32) -> Self {
        self.with(|launch| launch.options.gcs_shards = shards)
    }

    /// The largest number of nodes at which all nodes of a new cluster stay connected to each other; 64 by default.
    pub fn mesh_nodes_max(self, nodes: u32) -> Self {
        self.with(|launch| launch.settings.cluster.mesh_nodes_max = nodes)
    }

    /// The folder for task events and output. By default they end with the node.
    pub fn history_folder(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|launch| launch.settings.history_folder = Some(folder.into()))
    }

    /// The folder for the log of a [spawned](Self::spawn) node. By default it goes to standard error.
    pub fn log_folder(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|launch| launch.log = Some(folder.into()))
    }

    /// Serves the dashboard at this address. This needs the feature `dashboard`.
    pub fn dashboard(self, address: SocketAddr) -> Self {
        self.with(|launch| launch.settings.dashboard = Some(address))
    }

    /// The part of the memory above which the node ends a worker; 0.95 by default.
    pub fn memory_threshold(self, part: f64) -> Self {
        self.with(|launch| launch.settings.limits.memory_threshold = part)
    }

    /// A delegated cgroup v2, below which the node limits the CPUs and the memory of each worker.
    pub fn cgroup(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|launch| launch.settings.limits.cgroup = Some(folder.into()))
    }

    /// How long a worker may be idle before it ends; 10 seconds by default.
    pub fn idle_worker_timeout(self, timeout: Duration) -> Self {
        self.with(|launch| launch.settings.idle_worker_timeout = timeout)
    }

    /// Whether a [spawned](Self::spawn) node ends with this process, as it does by default.
    pub fn attached(self, is_attached: bool) -> Self {
        self.with(|launch| launch.settings.attached = is_attached)
    }

    /// How long the node may be silent before it is declared dead: from 4 seconds to an hour, and 13 seconds by default.
    pub fn lease(self, lease: Duration) -> Self {
        self.with(|launch| launch.options.lease = lease)
    }

    /// How long the node waits for a majority of the control store before it ends. The default is five minutes if the cluster has
    /// nodes with folders, and one minute otherwise.
    pub fn gcs_wait(self, wait: Duration) -> Self {
        self.with(|launch| launch.options.gcs_wait = Some(wait))
    }

    /// How many actors without a resource demand get a process of their own on a node. Further actors share processes. The default is
    /// 4 for each CPU, and at least 16.
    pub fn actor_processes(self, processes: usize) -> Self {
        self.with(|launch| launch.options.actor_processes = Some(processes))
    }

    /// How long the node's replica waits for a silent leader: from 100 ms to a quarter of the lease, and 200 ms by default.
    pub fn election_timeout(self, timeout: Duration) -> Self {
        self.with(|launch| launch.options.election_timeout = timeout)
    }

    /// Whether a node that was declared dead joins again, with a new id. By default it ends. The new node replaces the program
    /// in its process (`exec`).
    pub fn rejoin(self, rejoins: bool) -> Self {
        self.with(|launch| launch.options.rejoins = rejoins)
    }

    fn into_launch(mut self) -> Result<NodeLaunch, NodeError> {
        let NodeLaunch { settings, options, .. } = &mut self.launch;
        self.assembly.complete(settings, options)?;
        Ok(self.launch)
    }

    /// Starts the node from this executable, and waits until it can be used.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn spawn(self) -> Result<LocalNode, ClusterError> {
        let launch = self.into_launch().map_err(|error| ClusterError::Node(actinic_actors::error::sentence(&error)))?;
        spawn_launch(launch)
    }

    /// Runs the node in this process until `actinic stop`, SIGTERM or SIGINT. Calls `ready` once the node can be used.
    ///
    /// # Errors
    /// [`NodeError`].
    pub fn run(self, ready: impl FnOnce(&NodeCard)) -> Result<(), NodeError> {
        super::play_role();
        let launch = self.attached(false).into_launch()?;
        NodeLaunch { log: None, ..launch }.run(|card| {
            ready(card);
            Ok(())
        })
    }
}
