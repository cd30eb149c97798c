//! The `actinic` command: starts, inspects and stops clusters, and runs programs on them.

use std::{collections::BTreeMap, io::Write as _, net::SocketAddr, path::PathBuf, process::ExitCode, time::Duration};

use actinic::cluster::{
    ask, check_name, check_resource, check_text, drain_node, find, has_saved_node, node_of, run_folder, run_node,
    spawn_node, Caller, ClusterSettings, DrainError, Found, NodeCard, NodeSettings, NodeTls, TlsFiles, WorkerLimits,
    IDLE_WORKER_TIMEOUT, MAJORITY_WAIT_MAX,
};
use actinic::{
    dashboard::{token_of, DashboardAccess, Permission},
    state::{NodeRow, State, StateQuery, LIMIT_MAX},
};
use actinic_actors::{
    error::sentence,
    protocol::run_dir::{by_cluster, clusters_at, is_auto},
};
use clap::{ArgGroup, Args, CommandFactory, Parser, Subcommand};

/// Prints a line. Ignores a closed output, as in `actinic status | head -1`, and exits with 1 after any other error.
macro_rules! say {
    ($($part:tt)*) => {{
        $crate::on_written(writeln!(std::io::stdout(), $($part)*));
    }};
}

#[path = "actinic/inspect.rs"]
mod inspect;
#[path = "actinic/jobs.rs"]
mod jobs;
#[path = "actinic/output.rs"]
mod output;
#[path = "actinic/status.rs"]
mod status;

use self::{
    inspect::{Filters, KindName, Subject, Summarised, View},
    output::Format,
};

/// Returns whether the output is still open.
fn on_written(written: std::io::Result<()>) -> bool {
    match written {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            eprintln!("actinic: cannot write the output: {error}");
            std::process::exit(1)
        }
        written => written.is_ok(),
    }
}

/// The exit code of a command that has worked, and has found something wrong.
const CHECK_FAILED: u8 = 3;

/// Ends the command with this code and no message.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
struct Exit(u8);

/// Starts, inspects and stops Actinic clusters, and runs programs on them.
#[derive(Parser)]
#[command(name = "actinic", version, after_help = include_str!("actinic/examples.txt"))]
struct Command {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Starts a node on this machine.
    Start(Box<Start>),
    /// Stops the nodes of a cluster on this machine. With --cluster, also those on other machines.
    Stop {
        #[command(flatten)]
        which: Which,
        /// Stops the nodes of all clusters of this user.
        #[arg(long)]
        all: bool,
        /// Stops only the node with an id that begins like this, on any machine. `actinic drain` loses nothing.
        #[arg(long, value_name = "ID", conflicts_with = "all")]
        node: Option<String>,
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
        /// The form of the output.
        #[arg(long, short = 'o', default_value = "table")]
        format: Format,
        /// The same as --format json.
        #[arg(long, conflicts_with = "format")]
        json: bool,
        /// Exits with 3 if a node or process does not answer, or a replica of the control store is lost.
        #[arg(long)]
        check: bool,
    },
    /// Prints the token with which nodes of other machines join the cluster.
    Token {
        #[command(flatten)]
        which: Which,
        /// Prints a token for the HTTP API and /metrics instead, which allows only reading or everything.
        #[arg(long, value_parser = ["read", "full"])]
        http: Option<String>,
    },
    /// Starts a cluster on this machine, runs a program on it, and ends it. Exits with the status of the program.
    #[command(after_help = "Example: actinic run --nodes 3 --dashboard -- ./train --epochs 9")]
    Run(jobs::Run),
    /// Runs programs on a cluster, also without a terminal.
    #[command(
        subcommand,
        after_help = "Example: id=$(actinic job submit --no-wait -- ./train); actinic job logs -f $id"
    )]
    Job(jobs::JobCommand),
    /// Lists nodes, workers, jobs, actors, tasks, objects and more.
    #[command(after_help = LIST_EXAMPLES)]
    List(inspect::List),
    /// Shows all columns of one row.
    #[command(after_help = "Example: actinic get task 3fa9c2d1 --format json")]
    Get {
        kind: KindName,
        /// The id. The beginning of a hexadecimal one is enough.
        id: String,
        #[command(flatten)]
        view: View,
    },
    /// Counts tasks, actors or objects.
    #[command(after_help = "Example: actinic summary tasks --filter job=2")]
    Summary {
        of: Summarised,
        #[command(flatten)]
        filters: Filters,
        #[command(flatten)]
        view: View,
    },
    /// Shows which process holds which large object, and where it was made.
    Memory {
        #[command(flatten)]
        filters: Filters,
        #[command(flatten)]
        view: View,
    },
    /// Prints the output of workers.
    #[command(after_help = "Example: actinic logs --job 2 --filter text~error --follow")]
    Logs(inspect::Logs),
    /// Shows the tasks on each thread of a process, and what they wait for.
    Stack {
        /// An id of `actinic list workers`, such as 3fa9c2d1/4.
        worker: String,
        /// Adds backtraces, by eu-stack or gdb. This pauses the process for a moment.
        #[arg(long)]
        native: bool,
        #[command(flatten)]
        which: Which,
    },
    /// Writes when and where tasks have run, as a Chrome trace.
    Timeline {
        /// The file, or - for standard output.
        #[arg(default_value = "timeline.json")]
        file: PathBuf,
        #[command(flatten)]
        filters: Filters,
        #[command(flatten)]
        subject: Subject,
    },
    /// Says what a task, object, actor or placement group waits for.
    Explain {
        /// The id, or its beginning.
        id: String,
        #[command(flatten)]
        view: View,
    },
    /// Shows the busiest processes, functions and actors, every second until Ctrl-C.
    Top {
        /// Prints one screen. This is the default without a terminal.
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        which: Which,
    },
    /// Cancels a task, kills an actor, or stops a job.
    #[command(after_help = "Example: actinic kill actor 3fa9c2d1")]
    Kill {
        #[arg(value_parser = ["task", "actor", "job"])]
        kind: String,
        /// The id or its beginning, or the name of an actor.
        id: String,
        #[command(flatten)]
        which: Which,
    },
    /// Prints a login link for the dashboard. Serves the dashboard, unless a node of this machine does.
    Dashboard(inspect::Serve),
    /// Prints the completions for a shell.
    #[command(after_help = "Example: source <(actinic completions bash)")]
    Completions { shell: clap_complete::Shell },
    /// Prints the man page, or writes those of all commands to a folder.
    #[command(after_help = "Example: actinic man | man -l -")]
    Man { folder: Option<PathBuf> },
}

const LIST_EXAMPLES: &str = "Examples:
  actinic list tasks --filter 'state=waiting|queued' --filter name=square
  actinic list tasks --sort -duration_us --limit 10 --columns id,name,duration_us
  actinic list actors --filter 'restarts>3' --expect none
  actinic list nodes --format json";

/// Selects one of several clusters.
#[derive(Args)]
struct Which {
    /// The address of any node of the cluster. Required if nodes of several clusters run on this machine.
    #[arg(long, value_name = "HOST:PORT", env = "ACTINIC_ADDRESS")]
    address: Option<String>,
    /// The beginning of the id of the cluster, instead of an address.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    cluster: Option<String>,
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
    #[command(flatten)]
    cluster: NewCluster,
    /// Runs the node in the foreground until `actinic stop`, Ctrl-C or SIGTERM. Otherwise it continues in a session of its own.
    #[arg(long)]
    block: bool,
    #[command(flatten)]
    limits: Limits,
    #[command(flatten)]
    observation: NodeObservation,
}

#[derive(Args)]
struct NewCluster {
    /// The number of nodes with a replica of the control store, once there are that many nodes. Three replicas survive the loss of
    /// any one node, five that of any two.
    #[arg(long, default_value = "3", value_name = "N", value_parser = odd, conflicts_with = "join")]
    gcs_replicas: u32,
    /// Up to this number, all nodes of a new cluster stay connected to each other; beyond it, most connect on demand.
    #[arg(long, default_value_t = ClusterSettings::default().mesh_nodes_max, value_name = "N", conflicts_with = "join")]
    mesh_nodes_max: u32,
}

#[derive(Args)]
struct Limits {
    /// The part of the memory of the machine (or cgroup) above which the node ends a worker.
    #[arg(long, default_value = "0.95", env = "ACTINIC_MEMORY_THRESHOLD", value_name = "0..1", value_parser = part)]
    memory_threshold: f64,
    /// A cgroup v2 that is delegated to this node. Each worker is then limited to the CPUs and the memory that its task or actor demands.
    #[arg(long, value_name = "FOLDER")]
    cgroup: Option<PathBuf>,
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
    match dispatch(Command::parse().what) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error)
            if error
                .downcast_ref()
                .is_some_and(|error: &std::io::Error| error.kind() == std::io::ErrorKind::BrokenPipe) =>
        {
            ExitCode::SUCCESS
        }
        Err(error) => match error.downcast_ref() {
            Some(Exit(code)) => ExitCode::from(*code),
            None => {
                eprintln!("actinic: {}", sentence(&*error));
                ExitCode::FAILURE
            }
        },
    }
}

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;
type Outcome = Fallible<()>;

fn dispatch(what: What) -> Outcome {
    match what {
        What::Start(start) => begin(*start),
        What::Stop { which, node: Some(node), .. } => kill("node", &node, &which),
        What::Stop { which, all, .. } => stop(&which, all),
        What::Drain { node, which, timeout, cancel } => drain(&node, &which, Duration::from_secs(timeout), cancel),
        What::Status { which, format, json, check } => status(&which, if json { Format::Json } else { format }, check),
        What::Token { which, http } => token(&which, http.as_deref()),
        What::Run(run) => jobs::run(&run),
        What::Job(command) => jobs::job(command),
        What::List(list) => inspect::list(list),
        What::Get { kind, id, view } => inspect::get(&kind, &id, &view),
        What::Summary { of, filters, view } => inspect::summary(of, &filters, &view),
        What::Memory { filters, view } => inspect::memory(&filters, &view),
        What::Logs(logs) => inspect::logs(&logs),
        What::Stack { worker, native, which } => inspect::stack(&worker, native, &which),
        What::Timeline { file, filters, subject } => inspect::timeline(&file, &filters, &subject),
        What::Explain { id, view } => inspect::explain(&id, &view),
        What::Top { once, which } => inspect::top(once, &which),
        What::Kill { kind, id, which } => kill(&kind, &id, &which),
        What::Dashboard(serve) => inspect::dashboard(&serve),
        What::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Command::command(), "actinic", &mut script);
            say!("{}", String::from_utf8_lossy(&script));
            Ok(())
        }
        What::Man { folder: Some(folder) } => Ok(clap_mangen::generate_to(Command::command(), folder)?),
        What::Man { folder: None } => Ok(clap_mangen::Man::new(Command::command()).render(&mut std::io::stdout())?),
    }
}

fn kill(kind: &str, id: &str, which: &Which) -> Outcome {
    State::of_node(&any_node(which)?).kill(kind, id)?;
    let hint = if kind == "task" { "; synchronous code ends when it checks `is_cancelled`" } else { "" };
    say!("{kind} {id} is ending{hint}");
    Ok(())
}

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
        history_folder: Some(start.observation.history_folder.map_or_else(run_folder, absolute)?),
        dashboard: start.observation.dashboard,
        cluster: ClusterSettings {
            gcs_replicas: start.cluster.gcs_replicas,
            mesh_nodes_max: start.cluster.mesh_nodes_max,
        },
        limits: WorkerLimits {
            memory_threshold: start.limits.memory_threshold,
            cgroup: start.limits.cgroup.map(absolute).transpose()?,
        },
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
    let own = find().unwrap_or_default().into_iter().find(|found| found.card.node == card.node);
    if let Some(dashboard) = own.as_ref().and_then(DashboardAccess::of_node) {
        // This output may become a log, so it has no login link.
        say!("its dashboard is at http://{}; `actinic dashboard` prints a login link", dashboard.address());
    }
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
    say!("see it:                actinic status; actinic dashboard");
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
        Ok(match (&self.cluster, self.address()) {
            (Some(id), _) => by_cluster(nodes.into_iter().filter(|node| node.card.cluster.starts_with(id)).collect()),
            (None, Some(address)) => clusters_at(nodes, address),
            (None, None) => by_cluster(nodes),
        })
    }

    fn none(&self) -> String {
        match self.cluster.as_deref().or(self.address()) {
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

/// A node of the selected cluster on this machine. If other clusters run here, this says which one is meant.
fn any_node(which: &Which) -> Fallible<Found> {
    match &which.clusters()?[..] {
        [] => Err(which.none().into()),
        [nodes] => {
            let card = &nodes[0].card;
            if find()?.iter().any(|other| other.card.cluster != card.cluster) {
                eprintln!("actinic: cluster {:.8} at {}", card.cluster, card.address);
            }
            Ok(nodes[0].clone())
        }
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

fn token(which: &Which, http: Option<&str>) -> Outcome {
    let found = any_node(which)?;
    if let Some(permission) = http.map(|name| if name == "full" { Permission::Full } else { Permission::Read }) {
        let served = which.clusters()?.iter().flatten().find_map(DashboardAccess::of_node);
        let derived = || (!found.card.token.is_empty()).then(|| token_of(&found.card.token, permission));
        let token = served.map(|dashboard| dashboard.token(permission)).or_else(derived);
        say!("{}", token.ok_or("this cluster has no token; start a node with --dashboard")?);
        return Ok(());
    }
    if found.card.token.is_empty() {
        return Err("this cluster has no token: its nodes authenticate with certificates (--tls-ca)".into());
    }
    say!("{}", found.card.token);
    Ok(())
}

fn stop(which: &Which, all: bool) -> Outcome {
    let clusters = match all {
        true => by_cluster(find()?),
        false if which.cluster.is_some() => which.clusters()?,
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
            _ if which.cluster.is_some() => return Err(which.none().into()),
            None if !find()?.is_empty() => {
                say!("only temporary clusters run here, which end with their programs; --all ends them")
            }
            _ => say!("{}", which.none()),
        }
        return Ok(());
    }
    if which.cluster.is_some() && !all {
        stop_elsewhere(&nodes)?;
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

/// Stops the nodes of other machines. `here` are those of this one.
fn stop_elsewhere(here: &[Found]) -> Outcome {
    let state = State::of_node(&here[0]);
    let nodes = state.list::<NodeRow>(&StateQuery::new().filter("state!=dead").sort("is_head").limit(LIMIT_MAX))?.rows;
    for node in nodes.iter().filter(|node| here.iter().all(|own| own.card.node != node.id.to_string())) {
        match state.stop_node(&node.id.to_string()) {
            Ok(()) => say!("node {} is ending", node.id.short()),
            Err(error) => say!("node {}: {error}", node.id.short()),
        }
    }
    Ok(())
}

fn status(which: &Which, format: Format, check: bool) -> Outcome {
    let clusters = which.clusters()?;
    let mut silent = None;
    for found in clusters.iter().flatten() {
        // Another node may answer if one is ending.
        let Ok(status) = ask(found, Caller::Status).map_err(|error| _ = silent.get_or_insert(error)) else { continue };
        format.print(&status::to_json(found, &status), || {
            status::show(found, &status);
            let others: Vec<_> =
                clusters.iter().filter(|nodes| nodes[0].card.cluster != found.card.cluster).cloned().collect();
            if !others.is_empty() {
                let addresses = addresses(&others);
                say!("\nother clusters run here; `actinic status --address HOST:PORT` shows them: {addresses}");
            }
        });
        let faults = if check { State::of_node(found).snapshot()?.faults() } else { Vec::new() };
        faults.iter().for_each(|fault| eprintln!("actinic: {}", status::plain(fault)));
        return if faults.is_empty() { Ok(()) } else { Err(Exit(CHECK_FAILED).into()) };
    }
    Err(silent.map_or_else(|| which.none().into(), Into::into))
}
