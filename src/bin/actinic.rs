//! The `actinic` command: starts, stops and shows the nodes of a cluster.

use std::{collections::BTreeMap, io::Write as _, net::SocketAddr, path::PathBuf, process::ExitCode, time::Duration};

use actinic::cluster::{
    ask, check_name, check_resource, check_text, drain_node, find, has_saved_node, node_of, run_folder, run_node,
    spawn_node, Caller, DrainError, Found, NodeCard, NodeSettings, NodeTls, TlsFiles, IDLE_WORKER_TIMEOUT,
    MAJORITY_WAIT_MAX,
};
use actinic_actors::{
    error::sentence,
    protocol::run_dir::{by_cluster, clusters_at, is_auto},
};
use clap::{ArgGroup, Args, Parser, Subcommand};

/// Prints a line. Ignores a closed output, as in `actinic status | head -1`.
macro_rules! say {
    ($($part:tt)*) => {{
        let _ = writeln!(std::io::stdout(), $($part)*);
    }};
}

#[path = "actinic/status.rs"]
mod status;

/// Manages the nodes of an Actinic cluster.
#[derive(Parser)]
#[command(name = "actinic", version, about)]
struct Command {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Starts a node on this machine.
    Start(Box<Start>),
    /// Stops the nodes of a cluster on this machine.
    Stop {
        #[command(flatten)]
        which: Which,
        /// Stops the nodes of all clusters of this user.
        #[arg(long)]
        all: bool,
    },
    /// Moves the actors and objects of a node to other nodes, lets its tasks end, and stops it. Nothing is lost.
    Drain {
        /// The address of the node, or the beginning of its id. It may run on another machine.
        node: String,
        #[command(flatten)]
        which: Which,
        /// Exits with 1 if the node has not ended after this time. The drain goes on.
        #[arg(long, default_value = "60", value_name = "SECONDS")]
        timeout: u64,
        /// Cancels a drain, so that the node takes work again.
        #[arg(long, conflicts_with = "timeout")]
        cancel: bool,
    },
    /// Shows the cluster that runs on this machine. Exits with 1 if no node runs or answers.
    Status {
        #[command(flatten)]
        which: Which,
        /// Prints one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Prints the token with which nodes of other machines join the cluster.
    Token(Which),
}

/// Selects one of several clusters.
#[derive(Args)]
struct Which {
    /// The address of any node of the cluster. Required if nodes of several clusters run on this machine.
    #[arg(long, value_name = "HOST:PORT", env = "ACTINIC_ADDRESS")]
    address: Option<String>,
}

#[derive(Args)]
#[command(group(ArgGroup::new("cluster").args(["head", "join"])))]
#[command(group(ArgGroup::new("origin").required(true).multiple(true).args(["head", "join", "gcs_folder"])))]
struct Start {
    /// Creates a new cluster with this node as its head.
    #[arg(long)]
    head: bool,
    /// Joins the cluster of the node at this address. Several addresses, separated by commas, are tried in turn.
    #[arg(long, value_name = "HOST:PORT,..")]
    join: Option<String>,
    /// The token of the cluster, which `actinic start --head` prints. A head without one creates it.
    #[arg(long, env = "ACTINIC_TOKEN", hide_env_values = true)]
    token: Option<String>,
    #[command(flatten)]
    tls: Encryption,
    /// The address on which this node accepts connections. The default is loopback with a free port (127.0.0.1:0). For a node that
    /// joins another machine, it is this machine's address on the route to it.
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// The address by which other nodes reach this one, if it differs. For a node that listens on 0.0.0.0, the default is this
    /// machine's address on the route to the nodes that it joins, or that of the default route.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// The number of CPUs. The default is the number that this process may use.
    #[arg(long, value_parser = units)]
    num_cpus: Option<f64>,
    /// The number of GPUs. The default is none.
    #[arg(long, value_parser = units)]
    num_gpus: Option<f64>,
    /// A custom resource. Can be given several times.
    #[arg(long, value_name = "NAME=UNITS", value_parser = resource)]
    resource: Vec<(String, f64)>,
    /// A label by which tasks and actors choose their node. Several are separated by commas, or given several times. Every node has
    /// `host`, `arch` and `os` by default.
    #[arg(long, visible_alias = "labels", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    label: Vec<(String, String)>,
    /// The folder for this node's replicas of the control store. By default they are in the run directory, and are removed with
    /// the node. If a node has run with this folder, the new one returns to its cluster, and needs neither `--head` nor `--join`.
    #[arg(long, value_name = "FOLDER")]
    gcs_folder: Option<PathBuf>,
    /// The number of nodes with a replica of the control store, once there are that many nodes. Three replicas survive the loss of
    /// any one node, five that of any two.
    #[arg(long, default_value = "3", value_name = "N", value_parser = odd, conflicts_with = "join")]
    gcs_replicas: u32,
    /// Runs the node in the foreground until `actinic stop`, Ctrl-C or SIGTERM. Otherwise it continues in a session of its own.
    #[arg(long)]
    block: bool,
    /// The part of the memory of the machine (or cgroup) above which the node ends a worker.
    #[arg(long, default_value = "0.95", env = "ACTINIC_MEMORY_THRESHOLD", value_name = "0..1", value_parser = part)]
    memory_threshold: f64,
}

#[derive(Args)]
struct Encryption {
    /// Also encrypts connections on loopback. Connections between machines are always encrypted. Only valid with `--head`; joining
    /// nodes take the setting from the token.
    #[arg(long, requires = "head")]
    tls: bool,
    /// The CA of your own certificates (PEM). Every node and client must then present a certificate.
    #[arg(long, value_name = "FILE", requires_all = ["tls_cert", "tls_key"])]
    tls_ca: Option<PathBuf>,
    /// The certificate of this node by that CA (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_ca")]
    tls_cert: Option<PathBuf>,
    /// The key of that certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_ca")]
    tls_key: Option<PathBuf>,
}

fn units(text: &str) -> Result<f64, String> {
    let units = text.parse().map_err(|_| format!("'{text}' is not a number"))?;
    check_resource("it", units)?;
    Ok(units)
}

fn named(text: &str) -> Result<(&str, &str), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("'{text}' has no '='"))?;
    check_name(name)?;
    Ok((name, value))
}

fn resource(text: &str) -> Result<(String, f64), String> {
    let (name, units) = named(text)?;
    let units = units.parse().map_err(|_| format!("'{units}' is not a valid quantity of {name}"))?;
    check_resource(name, units)?;
    Ok((name.to_owned(), units))
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = named(text)?;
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

fn main() -> ExitCode {
    actinic::cluster::play_role();
    let outcome = match Command::parse().what {
        What::Start(start) => begin(*start),
        What::Stop { which, all } => stop(&which, all),
        What::Drain { node, which, timeout, cancel } => drain(&node, &which, Duration::from_secs(timeout), cancel),
        What::Status { which, json } => status(&which, json),
        What::Token(which) => token(&which),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("actinic: {}", sentence(&*error));
            ExitCode::FAILURE
        }
    }
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

fn begin(start: Start) -> Outcome {
    let is_restart = start.gcs_folder.as_deref().is_some_and(has_saved_node);
    if is_restart {
        let seconds = MAJORITY_WAIT_MAX.as_secs();
        eprintln!("restarting from the folder; this waits up to {seconds} s until most nodes with a replica run again");
    } else if !start.head && start.join.is_none() {
        return Err("no node has run with this --gcs-folder; add --head or --join HOST:PORT".into());
    }
    let mut resources: BTreeMap<String, f64> = start.resource.into_iter().collect();
    let given = [("CPU", start.num_cpus), ("GPU", start.num_gpus)];
    resources.extend(given.into_iter().filter_map(|(name, units)| Some((name.to_owned(), units?))));
    // If a node of the cluster runs on this machine, it provides the token.
    let here = start.join.as_deref().and_then(|head| node_of(head).ok());
    // An empty variable counts as none.
    let token = start.token.filter(|token| !token.is_empty()).or_else(|| here.map(|found| found.card.token));
    let files = match (start.tls.tls_ca, start.tls.tls_cert, start.tls.tls_key) {
        (Some(ca), Some(cert), Some(key)) => {
            Some(TlsFiles { ca: absolute(ca)?, cert: absolute(cert)?, key: absolute(key)? })
        }
        _ => None,
    };
    let listen = match start.listen {
        Some(listen) => listen,
        None => NodeSettings::listen_by_default(start.join.as_deref())?,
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
        gcs_replicas: start.gcs_replicas,
        memory_threshold: start.memory_threshold,
        idle_worker_timeout: IDLE_WORKER_TIMEOUT,
        attached: false,
        apart: false,
    };
    if start.block {
        tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
        return Ok(run_node(settings, |card| tell(card, "its log comes here"))?);
    }
    let node = spawn_node(settings, Some(&run_folder()?))?;
    let log = node.log.as_ref().map(|log| format!("log {}", log.display()));
    tell(&node.card, &log.unwrap_or_default());
    // The node continues after this command.
    std::mem::forget(node);
    Ok(())
}

/// Prints that a node runs.
fn tell(card: &NodeCard, log: &str) {
    say!("node {} runs at {} (process {}, {log})", &card.node[..8], card.address, card.pid);
    if card.is_head {
        advise(card);
    }
}

/// Prints what to do with a new cluster.
fn advise(card: &NodeCard) {
    let address = &card.address;
    say!();
    say!("run a program on it:   ACTINIC_ADDRESS={address} cargo run --no-default-features --example quickstart");
    say!("add a node here:       actinic start --join {address}");
    let is_local = address.parse().is_ok_and(|at: SocketAddr| at.ip().to_canonical().is_loopback());
    match card.token.as_str() {
        _ if is_local => {
            let own =
                actinic::cluster::own_address().map_or("IP:0".to_owned(), |ip| SocketAddr::new(ip, 0).to_string());
            say!("for nodes elsewhere:   actinic stop; actinic start --head --listen {own}");
        }
        "" => say!("add one elsewhere:     actinic start --join {address} --tls-ca .. --tls-cert .. --tls-key .."),
        token => say!("add one elsewhere:     ACTINIC_TOKEN={token} actinic start --join {address}"),
    }
    say!("see it:                actinic status");
    say!("end it:                actinic stop");
}

/// Makes a path valid for a process with another working directory.
fn absolute(path: PathBuf) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

impl Which {
    /// The selected address. `None` if it is empty or `auto`.
    fn address(&self) -> Option<&str> {
        self.address.as_deref().filter(|address| !address.is_empty() && !is_auto(address))
    }

    /// The nodes of this machine, grouped by cluster. Only those of the selected cluster, if there is a selection.
    fn clusters(&self) -> std::io::Result<Vec<Vec<Found>>> {
        let nodes = find()?;
        Ok(match self.address() {
            Some(address) => clusters_at(nodes, address),
            None => by_cluster(nodes),
        })
    }

    fn none(&self) -> String {
        match self.address() {
            Some(address) => format!("no node of the cluster {address} runs here"),
            None => "no node runs here; `actinic start --head` creates a cluster".to_owned(),
        }
    }
}

/// The address of one node of each cluster.
fn addresses(clusters: &[Vec<Found>]) -> String {
    let addresses: Vec<&str> = clusters.iter().map(|nodes| nodes[0].card.address.as_str()).collect();
    addresses.join(", ")
}

/// A node of the selected cluster on this machine.
fn any_node(which: &Which) -> Result<Found, Box<dyn std::error::Error>> {
    match &which.clusters()?[..] {
        [] => Err(which.none().into()),
        [nodes] => Ok(nodes[0].clone()),
        several => Err(format!("several clusters run here; choose one by --address: {}", addresses(several)).into()),
    }
}

fn drain(name: &str, which: &Which, timeout: Duration, cancel: bool) -> Outcome {
    let via = any_node(which)?;
    let nodes = ask(&via, Caller::Status)?.nodes.into_iter().map(|node| node.spec);
    let named: Vec<_> = nodes.filter(|spec| spec.address == name || spec.id.to_string().starts_with(name)).collect();
    let node = match &named[..] {
        [spec] if !name.is_empty() => spec.id,
        [] => return Err(format!("the cluster has no node '{name}'; `actinic status` lists them").into()),
        _ => return Err(format!("several ids begin with '{name}'; `actinic status` lists them").into()),
    };
    let short = &node.to_string()[..8];
    if cancel {
        ask(&via, Caller::Drain { node, is_on: false })?;
        say!("node {short} takes work again");
        return Ok(());
    }
    say!("draining node {short}");
    let mut shown = std::collections::BTreeSet::new();
    let show = |all: &[String]| {
        all.iter().filter(|text| shown.insert((*text).clone())).for_each(|text| say!("  {}", status::plain(text)));
    };
    match drain_node(&via, node, timeout, show) {
        Ok(()) => say!("node {short} has ended"),
        Err(error @ DrainError::Blocked(_)) => {
            let error = status::plain(error);
            return Err(format!("{error}. The drain goes on; `actinic drain --cancel {short}` cancels it").into());
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn token(which: &Which) -> Outcome {
    let found = any_node(which)?;
    if found.card.token.is_empty() {
        return Err("this cluster has no token: its nodes authenticate with certificates (--tls-ca)".into());
    }
    say!("{}", found.card.token);
    Ok(())
}

fn stop(which: &Which, all: bool) -> Outcome {
    let clusters = match all {
        true => by_cluster(find()?),
        // Without an address, temporary clusters are left to the programs that started them.
        false => clusters_at(find()?, which.address().unwrap_or("auto")),
    };
    if clusters.len() > 1 && !all {
        let addresses = addresses(&clusters);
        let why = format!("several clusters run here; choose one by --address, or end them --all: {addresses}");
        return Err(why.into());
    }
    let nodes: Vec<Found> = clusters.into_iter().flatten().collect();
    if nodes.is_empty() {
        match which.address() {
            None if !find()?.is_empty() => {
                say!("only temporary clusters run here, which end with their programs; --all ends them")
            }
            _ => say!("{}", which.none()),
        }
        return Ok(());
    }
    // Heads last, so that the others can leave normally.
    for found in nodes.iter().rev() {
        match ask(found, Caller::Stop) {
            Ok(_) => say!("node {} is ending", &found.card.node[..8]),
            Err(error) => say!("node {}: {error}", &found.card.node[..8]),
        }
    }
    let left = || -> std::io::Result<Vec<String>> {
        let still = find()?.into_iter().filter(|found| nodes.iter().any(|node| node.card.node == found.card.node));
        Ok(still.map(|found| found.card.pid.to_string()).collect())
    };
    for _ in 0..100 {
        if left()?.is_empty() {
            say!("all nodes have ended");
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(format!("these node processes have not ended in 5 s: {}; `kill -9` ends them", left()?.join(" ")).into())
}

fn status(which: &Which, json: bool) -> Outcome {
    let clusters = which.clusters()?;
    let mut silent = None;
    for found in clusters.iter().flatten() {
        // Another node may answer if one is ending.
        match ask(found, Caller::Status) {
            Ok(status) if json => {
                say!("{}", status::to_json(found, &status));
                return Ok(());
            }
            Ok(status) => {
                status::show(found, &status);
                let others: Vec<_> =
                    clusters.iter().filter(|nodes| nodes[0].card.cluster != found.card.cluster).cloned().collect();
                if !others.is_empty() {
                    let addresses = addresses(&others);
                    say!("\nother clusters run here; `actinic status --address HOST:PORT` shows them: {addresses}");
                }
                return Ok(());
            }
            Err(error) => silent = silent.or(Some(error)),
        }
    }
    Err(silent.map_or_else(|| which.none().into(), Into::into))
}
