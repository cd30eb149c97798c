//! Clusters of node processes on this machine, for tests and programs.
//!
//! The nodes are started from the current executable. A node ends with the process that started it, even after a crash, because the
//! node's standard input is closed then. If a start fails, the error contains the node's message.

use std::{
    io::{self, BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::{Child, ChildStdout, Stdio},
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::{ask, node_of},
    node::{
        log_file::path_of, restart::has_saved_node, settings::IDLE_WORKER_TIMEOUT, NodeError, NodeOptions,
        NodeSettings, NodeTls, WorkerLimits, STOP_MAX,
    },
    protocol::run_dir::NodeCard,
};
use rustix::process::{kill_process, Pid, Signal};

use super::{drain_node, launch::NodeLaunch, Caller, DrainError};
pub use crate::error::families::ClusterError;

/// The longest wait for the nodes and replicas of a new cluster. After it, the cluster is returned incomplete; its nodes log the reason.
const COMPLETE_WAIT_MAX: Duration = Duration::from_secs(30);

/// The default fraction of a machine's memory above which a node ends a worker. Ray uses the same value.
pub const MEMORY_THRESHOLD: f64 = 0.95;

/// A node process that this program has started, and can kill, stop or drain.
#[derive(Debug)]
pub struct LocalNode {
    /// The descriptor of the node.
    pub card: NodeCard,
    /// The log file. `None` if the log goes to standard error.
    pub log: Option<PathBuf>,
    child: Child,
    settings: Box<NodeSettings>,
}

impl LocalNode {
    /// Kills the node, as `kill -9` does.
    ///
    /// # Errors
    /// If the operating system refuses the signal.
    pub fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    /// Ends the node normally, and waits until it has ended. A node without a folder first hands its replica of the control store to
    /// another node, which can take two minutes. A node that still runs after that time is killed.
    pub fn stop(&mut self) {
        if self.is_running() {
            let pid = Pid::from_child(&self.child);
            let _ = kill_process(pid, Signal::TERM);
            // A paused process handles SIGTERM only after it continues.
            let _ = kill_process(pid, Signal::CONT);
        }
        let began = Instant::now();
        while began.elapsed() < STOP_MAX {
            if !self.is_running() {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = self.kill();
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Moves the node's actors and objects to other nodes, and waits until it has ended. See [`drain_node`].
    ///
    /// # Errors
    /// [`DrainError`].
    pub fn drain(&mut self, timeout: Duration) -> Result<(), DrainError> {
        // An earlier drain may have ended the node.
        if let Ok(Some(status)) = self.child.try_wait()
            && status.success()
        {
            return Ok(());
        }
        let found = node_of(&self.card.address)?;
        let status = ask(&found, Caller::Status)?;
        // The answering node is listed first.
        if let Some(this_node) = status.nodes.first() {
            drain_node(&found, this_node.spec.id, timeout, |_| ())?;
        }
        self.stop();
        Ok(())
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for LocalNode {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Starts a cluster of node processes on this machine, for example for a test. The nodes end when this value is dropped.
///
/// Connect a runtime to its [`address`](Self::address). To test a fault, [kill](LocalNode::kill) one of its [`nodes`](Self::nodes).
///
/// With the feature `cli`, the nodes print warnings to standard error. `ACTINIC_LOG=info` or `debug` shows more.
///
/// ```no_run
/// use actinic::{cluster::Cluster, prelude::*};
///
/// #[remote]
/// fn square(n: u64) -> u64 { n * n }
///
/// let cluster = Cluster::local(3)?;
/// let rt = Runtime::builder().address(cluster.address()).init()?;
/// assert_eq!(rt.get(&square.remote(7))?, 49);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<LocalNode>,
    settings: ClusterBuilder,
}

/// The settings of a [`Cluster`].
///
/// ```no_run
/// use actinic::cluster::Cluster;
///
/// // Survives the loss of any one node, including the head.
/// let cluster = Cluster::builder().gcs_replicas(3).start(&[&[], &[], &[]])?;
/// # Ok::<(), actinic::cluster::ClusterError>(())
/// ```
#[derive(Clone, Debug)]
pub struct ClusterBuilder {
    cluster: super::ClusterSettings,
    gcs_folder: Option<PathBuf>,
    history_folder: Option<PathBuf>,
    memory_threshold: f64,
    idle_worker_timeout: Duration,
    tls: NodeTls,
    options: NodeOptions,
}

impl ClusterBuilder {
    /// The number of replicas of the control store, once there are enough nodes. The default is 1.
    #[must_use]
    pub fn gcs_replicas(mut self, replicas: u32) -> Self {
        self.cluster.gcs_replicas = replicas;
        self
    }

    /// The number of shards of the control store, from 1 to 16. The default is 1.
    #[must_use]
    pub fn gcs_shards(mut self, shards: u32) -> Self {
        self.options.gcs_shards = shards;
        self
    }

    /// The largest number of nodes at which all stay connected to each other; 64 by default. With 0, a small cluster connects like a
    /// large one.
    #[must_use]
    pub fn mesh_nodes_max(mut self, nodes: u32) -> Self {
        self.cluster.mesh_nodes_max = nodes;
        self
    }

    /// Keeps the control store in this folder, with a subfolder for each node. This needs the feature `rocksdb`.
    ///
    /// If a cluster has run with the folder, [`start`](Self::start) continues that cluster, with its key-values, jobs and detached actors.
    /// Call `start` with as many nodes as that cluster had.
    #[must_use]
    pub fn gcs_folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.gcs_folder = Some(folder.into());
        self
    }

    /// Writes the history of the cluster to a new folder in `folder`, for [`State::open`](crate::state::State::open). By default the
    /// history ends with the nodes.
    #[must_use]
    pub fn history_folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.history_folder = Some(folder.into());
        self
    }

    /// The part of the machine's memory above which a node ends a worker. The default is 0.95.
    #[must_use]
    pub fn memory_threshold(mut self, part: f64) -> Self {
        self.memory_threshold = part;
        self
    }

    /// How long a worker may be idle before its node ends it, if no other process needs its objects. The default is 10 seconds.
    #[must_use]
    pub fn idle_worker_timeout(mut self, timeout: Duration) -> Self {
        self.idle_worker_timeout = timeout;
        self
    }

    /// The encryption of connections between the nodes. The default is none, since they do not leave the machine.
    #[must_use]
    pub fn tls(mut self, tls: NodeTls) -> Self {
        self.tls = tls;
        self
    }

    /// How many actors without a resource demand get a process of their own on a node. Further actors share processes. The default is
    /// 4 for each CPU, and at least 16.
    #[must_use]
    pub fn actor_processes(mut self, processes: usize) -> Self {
        self.options.actor_processes = Some(processes);
        self
    }

    /// How long a paused or unreachable node counts as alive: 13 seconds by default, and at least 4.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.lease = lease;
        self
    }

    fn spawn(&self, settings: NodeSettings) -> Result<LocalNode, ClusterError> {
        spawn_launch(NodeLaunch { settings, log: None, options: self.options.clone(), is_successor: false })
    }

    /// Starts the head and further nodes, each with the given resources. Resources that are not given are detected. There is always
    /// a head. With three replicas or more, this waits until the replicas vote, so that the cluster survives the loss of a node.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn start(self, nodes: &[&[(&str, f64)]]) -> Result<Cluster, ClusterError> {
        super::play_role();
        crate::runtime::services::HAS_OWN_CLUSTER.store(true, std::sync::atomic::Ordering::Relaxed);
        let mut cluster = Cluster { nodes: Vec::new(), settings: self };
        let only_head: &[&[(&str, f64)]] = &[&[]];
        let nodes = if nodes.is_empty() { only_head } else { nodes };
        let node_settings = nodes.iter().enumerate().map(|(index, resources)| cluster.settings_of(index, resources));
        let is_saved = |settings: &NodeSettings| settings.gcs_folder.as_deref().is_some_and(has_saved_node);
        let saved = node_settings.take_while(is_saved);
        // The saved nodes start at the same time, since each of them waits for a majority.
        let restarted: Vec<_> = std::thread::scope(|scope| {
            let mut starts = Vec::new();
            for settings in saved {
                starts.push(scope.spawn(|| cluster.settings.spawn(settings)));
            }
            starts.into_iter().filter_map(|start| start.join().ok()).collect()
        });
        cluster.nodes = restarted.into_iter().collect::<Result<_, _>>()?;
        let new_nodes = &nodes[cluster.nodes.len()..];
        for resources in new_nodes {
            cluster.add_node(resources)?;
        }
        cluster.wait_until_complete();
        Ok(cluster)
    }
}

impl Cluster {
    /// Begins the settings of a cluster, such as the replicas and the folder of its control store.
    #[must_use]
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder {
            cluster: Default::default(),
            gcs_folder: None,
            history_folder: None,
            memory_threshold: MEMORY_THRESHOLD,
            idle_worker_timeout: IDLE_WORKER_TIMEOUT,
            tls: NodeTls::default(),
            options: NodeOptions::default(),
        }
    }

    /// Starts a cluster with `nodes` nodes, including the head. Each has the CPUs of this machine.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn local(nodes: usize) -> Result<Self, ClusterError> {
        let no_given_resources: &[(&str, f64)] = &[];
        Self::builder().start(&vec![no_given_resources; nodes.max(1)])
    }

    /// Starts a cluster with one node for each set of resources; the first is the head. Resources that are not given are detected.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn with_resources(nodes: &[&[(&str, f64)]]) -> Result<Self, ClusterError> {
        Self::builder().start(nodes)
    }

    /// Adds a node with these resources. The first node is the head. Others join through any living node.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn add_node(&mut self, resources: &[(&str, f64)]) -> Result<&mut LocalNode, ClusterError> {
        self.add(resources, |_| ())
    }

    /// Adds a node that can only be reached over TCP, as if it were on another machine.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn add_node_apart(&mut self, resources: &[(&str, f64)]) -> Result<&mut LocalNode, ClusterError> {
        self.add(resources, |settings| settings.apart = true)
    }

    /// Adds a node with these resources and labels. Tasks and actors choose it with `label_selector`.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn add_node_with_labels(
        &mut self,
        resources: &[(&str, f64)],
        labels: &[(&str, &str)],
    ) -> Result<&mut LocalNode, ClusterError> {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        self.add(resources, |settings| settings.labels.extend(labels))
    }

    /// Stops a node if it runs, and starts it again from its [folder](ClusterBuilder::gcs_folder). This waits until a majority of the
    /// nodes with a replica is running.
    ///
    /// # Errors
    /// [`ClusterError`], also if there is no such node, or the cluster has no folder.
    pub fn restart_node(&mut self, index: usize) -> Result<&mut LocalNode, ClusterError> {
        let Some(node) = self.nodes.get_mut(index).filter(|node| node.settings.gcs_folder.is_some()) else {
            return Err(ClusterError::Node(format!("there is no node {index} with a folder; see `gcs_folder`")));
        };
        node.stop();
        *node = self.settings.spawn((*node.settings).clone())?;
        Ok(node)
    }

    fn add(
        &mut self,
        resources: &[(&str, f64)],
        adjust: impl FnOnce(&mut NodeSettings),
    ) -> Result<&mut LocalNode, ClusterError> {
        let index = self.nodes.len();
        let mut settings = self.settings_of(index, resources);
        adjust(&mut settings);
        let node = self.settings.spawn(settings)?;
        self.nodes.push(node);
        Ok(&mut self.nodes[index])
    }

    /// Waits until the head lists all nodes and all voters.
    fn wait_until_complete(&self) {
        let replicas = self.nodes.len().min(self.settings.cluster.gcs_replicas as usize);
        // The number of voters is odd.
        let voters = if replicas.is_multiple_of(2) { replicas.saturating_sub(1) } else { replicas };
        let until = Instant::now() + COMPLETE_WAIT_MAX;
        while !self.is_complete(voters) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Whether the head lists all nodes, and at least `voters` voters for each shard.
    fn is_complete(&self, voters: usize) -> bool {
        let Ok(head) = node_of(self.address()) else { return false };
        let Ok(status) = ask(&head, Caller::Status) else { return false };
        if status.nodes.len() < self.nodes.len() {
            return false;
        }
        let fewest_voters = status.gcs.shards.iter().map(Vec::len).min().unwrap_or(0);
        voters <= 1 || fewest_voters >= voters
    }

    fn settings_of(&self, index: usize, resources: &[(&str, f64)]) -> NodeSettings {
        let head = self.nodes.first().map(|head| head.card.clone());
        let addresses: Vec<&str> = self.nodes.iter().map(|node| node.card.address.as_str()).collect();
        NodeSettings {
            join: if head.is_some() { Some(addresses.join(",")) } else { None },
            token: head.map(|head| head.token),
            tls: self.settings.tls.clone(),
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            advertise: None,
            resources: resources.iter().map(|(name, units)| ((*name).to_owned(), *units)).collect(),
            labels: std::collections::BTreeMap::new(),
            gcs_folder: self.settings.gcs_folder.as_ref().map(|folder| folder.join(format!("node-{index}"))),
            history_folder: self.settings.history_folder.clone(),
            dashboard: None,
            cluster: self.settings.cluster,
            limits: WorkerLimits { memory_threshold: self.settings.memory_threshold, cgroup: None },
            idle_worker_timeout: self.settings.idle_worker_timeout,
            attached: true,
            apart: false,
        }
    }

    /// The address for [`RuntimeBuilder::address`](crate::RuntimeBuilder::address).
    #[must_use]
    pub fn address(&self) -> &str {
        &self.nodes[0].card.address
    }

    /// The process ids of the nodes, the head first.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(LocalNode::pid).collect()
    }

    /// The nodes, the head first.
    pub fn nodes(&mut self) -> &mut [LocalNode] {
        &mut self.nodes
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The head ends last, so that the others can report their end to it.
        while let Some(node) = self.nodes.pop() {
            drop(node);
        }
    }
}

/// The dashboard that a node serves, if its settings ask for one.
pub(super) struct NodeDashboard {
    address: Option<SocketAddr>,
    failure: Option<NodeError>,
    #[cfg(feature = "dashboard")]
    server: Option<crate::dashboard::Dashboard>,
}

impl NodeDashboard {
    pub(super) fn of(settings: &NodeSettings) -> Self {
        Self {
            address: settings.dashboard,
            failure: None,
            #[cfg(feature = "dashboard")]
            server: None,
        }
    }

    /// Starts the dashboard. After an error the node ends, and [`NodeDashboard::end`] returns the reason.
    pub(super) fn start(&mut self, card: &NodeCard) -> io::Result<()> {
        let Some(address) = self.address else { return Ok(()) };
        let served = self.serve(card, address);
        if let Err(error) = &served {
            self.failure = Some(NodeError::Refused(format!("cannot serve the dashboard at {address}: {error}")));
        }
        served
    }

    #[cfg(feature = "dashboard")]
    fn serve(&mut self, card: &NodeCard, address: SocketAddr) -> io::Result<()> {
        let nodes = actinic_actors::protocol::run_dir::find()?;
        let this_node = nodes.into_iter().find(|found| found.card.node == card.node).ok_or(io::ErrorKind::NotFound)?;
        let server = crate::dashboard::Dashboard::start_in_node(&this_node, address)?;
        self.server = Some(server);
        Ok(())
    }

    #[cfg(not(feature = "dashboard"))]
    fn serve(&mut self, _: &NodeCard, _: SocketAddr) -> io::Result<()> {
        Err(io::Error::other("this program was built without the feature `dashboard`"))
    }

    /// Stops the dashboard. Returns its failure if it could not start, and otherwise the node's result `ended`.
    pub(super) fn end<T>(self, ended: Result<T, NodeError>) -> Result<T, NodeError> {
        match self.failure {
            Some(failure) => Err(failure),
            None => ended,
        }
    }
}

/// Starts a node from this executable, and waits until it can be used.
pub(super) fn spawn_launch(launch: NodeLaunch) -> Result<LocalNode, ClusterError> {
    super::play_role();
    launch.settings.check().map_err(ClusterError::Node)?;
    launch.options.check().map_err(ClusterError::Node)?;
    let input = if launch.settings.attached { Stdio::piped() } else { Stdio::null() };
    let mut command = launch.command()?;
    let mut child = command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn()?;
    let log = launch.log.map(|folder| path_of(&folder, child.id()));
    let settings = Box::new(launch.settings);
    let output = child.stdout.take();
    let line = output.and_then(first_json_line);
    if let Some(line) = &line
        && let Ok(card) = serde_json::from_str::<NodeCard>(line)
    {
        return Ok(LocalNode { card, log, child, settings });
    }
    let reported_error = line.as_deref().and_then(error_in_report);
    let _ = child.kill();
    let ended = child.wait()?;
    let mut why = reported_error.unwrap_or_else(|| format!("its process ended before it was ready ({ended})"));
    if let Some(log) = log
        && log.exists()
    {
        why += &format!("\n(its log: {})", log.display());
    }
    Err(ClusterError::Node(why))
}

/// The message in the line that a node prints if its start fails.
fn error_in_report(line: &str) -> Option<String> {
    let report: serde_json::Value = serde_json::from_str(line).ok()?;
    report.get("error")?.as_str().map(str::to_owned)
}

/// The first line of `output` that starts a JSON object. A process that takes its role within `main` may print other lines before it.
fn first_json_line(output: ChildStdout) -> Option<String> {
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    lines.find(|line| line.starts_with("{\""))
}
