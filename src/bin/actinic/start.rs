//! `actinic start`: its options, and what it prints.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write as _},
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs},
    path::PathBuf,
    time::Duration,
};

use actinic::{
    cluster::{
        has_saved_node, run_folder, ClusterSettings, Found, NodeBuilder, NodeCard, NodeSettings, NodeTls, TlsFiles,
        WorkerLimits, IDLE_WORKER_TIMEOUT, MAJORITY_WAIT_MAX,
    },
    dashboard::DashboardAccess,
    state::State,
};
use actinic_actors::{
    core_worker::node_of,
    node::settings::{check_name, check_resource, check_text},
    protocol::run_dir::find,
};
use clap::{ArgGroup, Args};

use crate::Outcome;

#[derive(Args)]
#[command(group(ArgGroup::new("origin").required(true).multiple(true).args(["head", "join", "heads", "gcs_folder"])))]
pub(crate) struct Start {
    /// Creates a new cluster with this node as its head. With --join, only if no node runs at those addresses.
    #[arg(long)]
    head: bool,
    /// Joins the cluster of the node at this address. Several addresses, separated by commas, are tried in turn.
    #[arg(long, value_name = "HOST:PORT,..")]
    join: Option<String>,
    /// The addresses of the first nodes, for the same command on all nodes. The first of them founds the cluster once all of them
    /// wait; every other node joins. It needs a token of `actinic token --new`.
    #[arg(long, value_name = "HOST:PORT,..", conflicts_with_all = ["head", "join"])]
    heads: Option<String>,
    /// The token of the cluster, which `actinic token` prints. A head without one creates it.
    #[arg(long, env = "ACTINIC_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// The token that --token replaces. The node accepts both.
    #[arg(long, env = "ACTINIC_PREVIOUS_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    previous_token: Option<String>,
    #[command(flatten)]
    tls: Encryption,
    /// The address on which this node accepts connections. The default is loopback with a free port (127.0.0.1:0). For a node that
    /// joins another machine, it is this machine's address on the route to it. For one of the --heads, it is its entry there.
    #[arg(long, value_name = "HOST:PORT", value_parser = resolved)]
    listen: Option<SocketAddr>,
    /// The address by which other nodes reach this one, if it differs. For a node that listens on 0.0.0.0, the default is this
    /// machine's address on the route to the nodes that it joins, or that of the default route.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    #[command(flatten)]
    offered: OfferedResources,
    /// A label by which tasks and actors choose their node. Several are separated by commas, or given several times. Every node has
    /// `host`, `arch` and `os` by default.
    #[arg(long, visible_alias = "labels", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    label: Vec<(String, String)>,
    /// The folder for this node's replicas of the control store. Once a node has one, only such nodes hold replicas.
    /// If a node has run with this folder, the new one returns to its cluster, and needs neither `--head` nor `--join`.
    /// Resources, labels and certificates are not saved there.
    #[arg(long, value_name = "FOLDER")]
    gcs_folder: Option<PathBuf>,
    #[command(flatten)]
    cluster: NewCluster,
    /// Runs the node in the foreground until `actinic stop`, Ctrl-C, or the drain after SIGTERM. Otherwise it continues in a session of its own.
    #[arg(long)]
    block: bool,
    #[command(flatten)]
    limits: Limits,
    #[command(flatten)]
    observation: NodeObservation,
}

#[derive(Args)]
struct OfferedResources {
    /// The number of CPUs. The default is the number that this process may use.
    #[arg(long, value_parser = units)]
    num_cpus: Option<f64>,
    /// The number of GPUs. The default is that of the visible NVIDIA GPUs.
    #[arg(long, value_parser = units)]
    num_gpus: Option<f64>,
    /// A custom resource, or `memory` or `object_store_memory` in bytes. Can be given several times.
    #[arg(long, value_name = "NAME=UNITS", value_parser = resource)]
    resource: Vec<(String, f64)>,
}

#[derive(Args)]
struct NewCluster {
    /// The number of nodes with a replica of the control store, once there are that many nodes. Three replicas survive the loss of
    /// any one node, five that of any two. The default is 3.
    #[arg(long, value_name = "N", value_parser = odd)]
    gcs_replicas: Option<u32>,
    /// The number of shards of the control store, from 1 to 16. Each has its own leader and replicas. The default is 1.
    #[arg(long, value_name = "N")]
    gcs_shards: Option<u32>,
    /// Up to this number, all nodes of a new cluster stay connected to each other; beyond it, most connect on demand. The default is 64.
    #[arg(long, value_name = "N")]
    mesh_nodes_max: Option<u32>,
}

#[derive(Args)]
struct Timing {
    /// How long this node may be silent before it is declared dead: 4 to 3,600. Give all nodes the same value. The default is 13.
    #[arg(long, value_name = "SECONDS")]
    lease: Option<u64>,
    /// How long this node waits for a majority of the control store before it ends. The default is 300 if the cluster has nodes
    /// with --gcs-folder, and 60 otherwise.
    #[arg(long, value_name = "SECONDS")]
    gcs_wait: Option<u64>,
    /// How long a replica of the control store waits for a silent leader: from 100 to a quarter of the lease. Raise it on
    /// overloaded machines. The default is 200.
    #[arg(long, value_name = "MILLISECONDS")]
    election_timeout: Option<u64>,
    /// How many actors without a resource demand get a process of their own. The default is 4 for each CPU, and at least 16.
    #[arg(long, value_name = "COUNT")]
    actor_processes: Option<usize>,
    /// How long a new node waits until its cluster exists.
    #[arg(long, default_value = "60", value_name = "SECONDS")]
    join_wait: u64,
    /// How long the node drains after SIGTERM, before it ends.
    #[arg(long, default_value = "25", value_name = "SECONDS")]
    grace: u64,
    /// How many uploaded submissions the node runs at a time. The default is 16.
    #[arg(long, value_name = "COUNT")]
    submissions: Option<usize>,
    /// The folder below which the node spills objects. The default is TMPDIR, or /tmp.
    #[arg(long, value_name = "FOLDER")]
    spill_dir: Option<PathBuf>,
}

impl Timing {
    fn apply(&self, node: NodeBuilder) -> NodeBuilder {
        let mut node = node.join_wait(Duration::from_secs(self.join_wait)).grace(Duration::from_secs(self.grace));
        if let Some(count) = self.submissions {
            node = node.submissions(count);
        }
        if let Some(folder) = &self.spill_dir {
            node = node.spill_dir(folder);
        }
        if let Some(seconds) = self.lease {
            node = node.lease(Duration::from_secs(seconds));
        }
        if let Some(seconds) = self.gcs_wait {
            node = node.gcs_wait(Duration::from_secs(seconds));
        }
        if let Some(count) = self.actor_processes {
            node = node.actor_processes(count);
        }
        if let Some(millis) = self.election_timeout {
            node = node.election_timeout(Duration::from_millis(millis));
        }
        node
    }
}

#[derive(Args)]
struct Limits {
    /// The part of the memory of the machine (or cgroup) above which the node ends a worker.
    #[arg(long, default_value = "0.95", env = "ACTINIC_MEMORY_THRESHOLD", value_name = "0..1", value_parser = part)]
    memory_threshold: f64,
    /// A cgroup v2 that is delegated to this node. Each worker is then limited to the CPUs and the memory that its task or actor demands.
    #[arg(long, value_name = "FOLDER")]
    cgroup: Option<PathBuf>,
    #[command(flatten)]
    timing: Timing,
}

#[derive(Args)]
struct NodeObservation {
    /// Serves the dashboard, the HTTP API and /metrics; by default at 127.0.0.1:8265.
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, default_missing_value = actinic::dashboard::DEFAULT_ADDRESS)]
    dashboard: Option<SocketAddr>,
    /// The folder for task events and output, which outlive the cluster. The default is the run directory.
    #[arg(long, value_name = "FOLDER")]
    history_folder: Option<PathBuf>,
}

#[derive(Args)]
struct Encryption {
    /// Also encrypts connections on loopback. Connections between machines are always encrypted. Only valid with `--head`; joining
    /// nodes take the setting from the token.
    #[arg(long, requires = "head")]
    tls: bool,
    #[command(flatten)]
    certificates: Certificates,
}

#[derive(Args)]
pub(crate) struct Certificates {
    /// The CA of your own certificates (PEM). Every node and client must then present a certificate.
    #[arg(long, value_name = "FILE", requires_all = ["tls_cert", "tls_key"])]
    tls_ca: Option<PathBuf>,
    /// The certificate of this machine by that CA (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_ca")]
    tls_cert: Option<PathBuf>,
    /// The key of that certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_ca")]
    tls_key: Option<PathBuf>,
}

impl Certificates {
    pub(crate) fn files(&self) -> std::io::Result<Option<TlsFiles>> {
        let Self { tls_ca: Some(ca), tls_cert: Some(cert), tls_key: Some(key) } = self else { return Ok(None) };
        let ca = absolute(ca)?;
        let cert = absolute(cert)?;
        let key = absolute(key)?;
        Ok(Some(TlsFiles { ca, cert, key }))
    }
}

pub(crate) fn units(text: &str) -> Result<f64, String> {
    let units = text.parse().map_err(|_| format!("'{text}' is not a number"))?;
    check_resource("it", units)?;
    Ok(units)
}

/// The first IPv4 address of `text`, or else its first address.
fn resolved(text: &str) -> Result<SocketAddr, String> {
    let found = text.to_socket_addrs().map_err(|error| format!("{error}; give HOST:PORT"))?;
    let addresses = found.as_slice();
    let ipv4 = addresses.iter().find(|address| address.is_ipv4());
    ipv4.or(addresses.first()).copied().ok_or_else(|| "the name has no address".to_owned())
}

fn name_and_value(text: &str) -> Result<(&str, &str), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("'{text}' has no '='"))?;
    check_name(name)?;
    Ok((name, value))
}

fn resource(text: &str) -> Result<(String, f64), String> {
    let (name, units) = name_and_value(text)?;
    let units = units.parse().map_err(|_| format!("'{units}' is not a valid quantity of {name}"))?;
    check_resource(name, units)?;
    Ok((name.to_owned(), units))
}

pub(crate) fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = name_and_value(text)?;
    check_text(value)?;
    Ok((key.to_owned(), value.to_owned()))
}

fn odd(text: &str) -> Result<u32, String> {
    let replicas: u32 = text.parse().map_err(|_| format!("'{text}' is not a number"))?;
    match replicas {
        1 | 3 | 5 | 7 => Ok(replicas),
        _ => Err("use 1, 3, 5 or 7; an even number survives no more failures than the odd one below it".to_owned()),
    }
}

fn part(text: &str) -> Result<f64, String> {
    let part: f64 = text.parse().map_err(|_| format!("'{text}' is not a number"))?;
    if part > 0.0 && part <= 1.0 {
        return Ok(part);
    }
    Err("use a number above 0 and up to 1; 1 disables the limit".to_owned())
}

pub(crate) fn begin(start: Start) -> Outcome {
    let NewCluster { gcs_replicas, gcs_shards, mesh_nodes_max } = start.cluster;
    let has_cluster_settings = gcs_replicas.is_some() || gcs_shards.is_some() || mesh_nodes_max.is_some();
    let is_only_joining = start.join.is_some() && !start.head;
    if is_only_joining && has_cluster_settings {
        let why = "--gcs-replicas, --gcs-shards and --mesh-nodes-max cannot be used with --join alone: they are settings of a new cluster\n";
        clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, why).exit();
    }
    let is_restart = start.gcs_folder.as_deref().is_some_and(has_saved_node);
    let founds_or_joins = start.head || start.join.is_some() || start.heads.is_some();
    if is_restart {
        let seconds = start.limits.timing.gcs_wait.unwrap_or(MAJORITY_WAIT_MAX.as_secs());
        eprintln!("restarting from the folder; this waits up to {seconds} s until most nodes with a replica run again");
    } else if !founds_or_joins {
        return Err("no node has run with this --gcs-folder; add --head or --join HOST:PORT".into());
    }
    let mut resources: BTreeMap<String, f64> = start.offered.resource.into_iter().collect();
    if let Some(units) = start.offered.num_cpus {
        resources.insert("CPU".to_owned(), units);
    }
    if let Some(units) = start.offered.num_gpus {
        resources.insert("GPU".to_owned(), units);
    }
    // If a node of the cluster runs on this machine, that node provides the token.
    let local_node = start.join.as_deref().and_then(|address| node_of(address).ok());
    // An empty `ACTINIC_TOKEN` counts as unset.
    let given_token = start.token.filter(|token| !token.is_empty());
    let token = given_token.or(local_node.map(|found| found.card.token));
    let files = start.tls.certificates.files()?;
    // Without `--listen`, this address is a placeholder: `listen_by_default` below chooses the real one.
    let listen = start.listen.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
    let history_folder = match start.observation.history_folder {
        Some(folder) => absolute(folder)?,
        None => run_folder()?,
    };
    let cgroup = match start.limits.cgroup {
        Some(folder) => Some(absolute(folder)?),
        None => None,
    };
    let settings = NodeSettings {
        join: start.join,
        token,
        tls: NodeTls { always: start.tls.tls, files },
        listen,
        advertise: start.advertise,
        resources,
        labels: start.label.into_iter().collect(),
        gcs_folder: start.gcs_folder,
        history_folder: Some(history_folder),
        dashboard: start.observation.dashboard,
        cluster: ClusterSettings {
            gcs_replicas: gcs_replicas.unwrap_or(3),
            mesh_nodes_max: mesh_nodes_max.unwrap_or(ClusterSettings::default().mesh_nodes_max),
        },
        limits: WorkerLimits { memory_threshold: start.limits.memory_threshold, cgroup },
        idle_worker_timeout: IDLE_WORKER_TIMEOUT,
        attached: false,
        apart: false,
    };
    let node = NodeBuilder::from(settings).or_found(start.head).rejoin(true);
    let mut node = start.limits.timing.apply(node);
    if start.listen.is_none() {
        node = node.listen_by_default();
    }
    if let Some(shards) = gcs_shards {
        node = node.gcs_shards(shards);
    }
    if let Some(heads) = start.heads {
        node = node.heads(heads);
    }
    if let Some(token) = start.previous_token {
        node = node.previous_token(token);
    }
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    if start.block {
        node.run(|card| announce(card, "its log comes here"))?;
        return Ok(());
    }
    let log_folder = run_folder()?;
    let node = node.log_folder(log_folder).spawn()?;
    let log = node.log.as_ref().map(|log| format!("log {}", log.display()));
    announce(&node.card, &log.unwrap_or_default());
    if let Some(wanted) = gcs_shards {
        check_shards(&node.card, wanted);
    }
    // The node continues after this command.
    std::mem::forget(node);
    Ok(())
}

/// Finds the node of `card` among the nodes of this machine.
fn find_node(card: &NodeCard) -> Option<Found> {
    let nodes = find().ok()?;
    nodes.into_iter().find(|found| found.card.node == card.node)
}

/// Warns if the cluster's number of shards differs from the number that the command asks for.
fn check_shards(card: &NodeCard, wanted: u32) {
    let Some(node) = find_node(card) else { return };
    let Ok(status) = State::of_node(&node).status() else { return };
    let shards = status.gcs.shards.len();
    if shards != 0 && shards != wanted as usize {
        eprintln!("actinic: --gcs-shards {wanted} is ignored: the cluster has {shards}, and only a restore changes that number");
    }
}

/// Prints that a node runs.
fn announce(card: &NodeCard, log: &str) {
    say!("node {} runs at {} (process {}, {log})", &card.node[..8], card.address, card.pid);
    let node = find_node(card);
    if let Some(dashboard) = node.as_ref().and_then(DashboardAccess::of_node) {
        // This output may become a log, so it has no login link.
        say!("its dashboard is at http://{}; `actinic dashboard` prints a login link", dashboard.address());
    }
    let is_founder = card.cluster == card.node;
    if is_founder {
        say!("it has founded a new cluster");
    }
    if card.is_head {
        advise(card);
    }
}

/// Prints what to do with a new cluster.
fn advise(card: &NodeCard) {
    let address = &card.address;
    say!();
    say!("run a program on it:   ACTINIC_ADDRESS={address} ./your-program");
    say!("add a node here:       actinic start --join {address}");
    let is_loopback = address.parse::<SocketAddr>().is_ok_and(|parsed| parsed.ip().to_canonical().is_loopback());
    let token = &card.token;
    if is_loopback {
        let listen = match actinic::cluster::own_address() {
            Some(ip) => SocketAddr::new(ip, 0).to_string(),
            None => "IP:0".to_owned(),
        };
        say!("for nodes elsewhere:   found a new cluster instead, with actinic start --head --listen {listen}");
    } else if token.is_empty() {
        say!("add one elsewhere:     actinic start --join {address} --tls-ca .. --tls-cert .. --tls-key ..");
    } else if std::io::stdout().is_terminal() {
        say!("add one elsewhere:     ACTINIC_TOKEN={token} actinic start --join {address}");
    } else {
        // This output may become a log, so it has no token.
        say!("add one elsewhere:     actinic start --join {address}, with the output of `actinic token` in ACTINIC_TOKEN");
    }
    say!("see it:                actinic status; actinic dashboard");
    say!("end it:                actinic stop");
}

/// Makes a path valid for a process with another working directory.
fn absolute(path: impl AsRef<std::path::Path>) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}
