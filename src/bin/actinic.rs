//! The `actinic` command: starts, inspects and stops clusters, and runs programs on them.

use std::{io::Write as _, path::PathBuf, process::ExitCode, time::Duration};

use actinic::cluster::{new_token, Caller, ClusterStatus, Found};
use actinic::{
    dashboard::{submit_token_of, token_of, DashboardAccess, Permission},
    state::State,
};
use actinic_actors::{core_worker::ask, error::sentence};
use clap::{CommandFactory, Parser, Subcommand};

/// Prints a line. Ignores a closed output, as in `actinic status | head -1`, and exits with 1 after any other error.
macro_rules! say {
    ($($part:tt)*) => {{
        $crate::on_written(writeln!(std::io::stdout(), $($part)*));
    }};
}

#[path = "actinic/autoscale.rs"]
mod autoscale;
#[path = "actinic/backup.rs"]
mod backup;
#[path = "actinic/drain.rs"]
mod drain;
#[path = "actinic/inspect.rs"]
mod inspect;
#[path = "actinic/jobs.rs"]
mod jobs;
#[path = "actinic/output.rs"]
mod output;
#[path = "actinic/run.rs"]
mod run;
#[path = "actinic/service.rs"]
mod service;
#[path = "actinic/start.rs"]
mod start;
#[path = "actinic/status.rs"]
mod status;
#[path = "actinic/stop.rs"]
mod stop;
#[path = "actinic/store.rs"]
mod store;
#[path = "actinic/which.rs"]
mod which;

use self::{
    inspect::{Filters, KindName, Subject, Summarised, View},
    output::Format,
    which::{addresses, any_node, Which},
};

/// Returns whether the output is still open after a write. Exits with 1 after any error but a closed output.
fn on_written(written: std::io::Result<()>) -> bool {
    match written {
        Ok(()) => true,
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => false,
        Err(error) => {
            eprintln!("actinic: cannot write the output: {error}");
            std::process::exit(1)
        }
    }
}

/// The exit code of a command that ran without an error, but found a fault.
const CHECK_FAILED: u8 = 3;

/// Ends the command with this code and no message.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
struct Exit(u8);

fn exit_with(code: u8) -> Outcome {
    match code {
        0 => Ok(()),
        code => Err(Exit(code).into()),
    }
}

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
    Start(Box<start::Start>),
    /// Stops the nodes of a cluster on this machine. With --cluster, also those on other machines. It says what that loses.
    Stop {
        #[command(flatten)]
        which: Which,
        /// Stops the nodes of all clusters of this user.
        #[arg(long)]
        all: bool,
        /// Drains and stops only the node with an id that begins like this, on any machine.
        #[arg(long, value_name = "ID", conflicts_with = "all")]
        node: Option<String>,
        /// Drains each node first, as `actinic drain` does. Exits with 1 if one has not ended after this time, 60 by default.
        #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "60", conflicts_with = "all")]
        drain: Option<u64>,
        /// With --node: does not drain, so the node's work and objects are lost.
        #[arg(long, requires = "node", conflicts_with = "drain")]
        force: bool,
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
    /// Starts nodes for work that waits, and drains idle ones. Runs until Ctrl-C or SIGTERM; its nodes go on.
    #[command(after_help = "Example: actinic autoscale autoscale.yaml")]
    Autoscale(autoscale::Autoscale),
    /// Writes the state of a running cluster to a file: key-values, detached actors, and entities in the control store.
    #[command(after_help = "Example: actinic backup monday.backup")]
    Backup(backup::Save),
    /// Prepares the folder of a new cluster's head, from a backup or from folders of nodes.
    #[command(
        after_help = "Example: actinic restore monday.backup --gcs-folder new && actinic start --head --gcs-folder new"
    )]
    Restore(backup::Restore),
    /// Prints the stored entities, messages and reminders of a service as lines of JSON, or copies them to another storage.
    #[command(after_help = "Example: actinic store --storage folder:data get Cart ada")]
    Store(store::StoreCommand),
    /// Shows the replicas of a service, or selects the build that hosts its entities.
    #[command(after_help = "Example: actinic service --storage postgres://db/shop select v2 --percent 10")]
    Service(service::ServiceCommand),
    /// Shows the cluster of this machine, or the one at --address. Exits with 1 if no node runs or answers.
    Status {
        #[command(flatten)]
        which: Which,
        /// The form of the output.
        #[arg(long, short = 'o', default_value = "table")]
        format: Format,
        /// The same as --format json.
        #[arg(long, conflicts_with = "format")]
        json: bool,
        /// Exits with 3 if a node or process does not answer, or a replica of the control store is lost, drained or not yet in a folder.
        #[arg(long)]
        check: bool,
        /// Exits with 3 while the control store has no majority, or lacks a replica that the answering node could have.
        #[arg(long)]
        ready: bool,
    },
    /// Prints the token with which nodes of other machines join the cluster.
    Token {
        #[command(flatten)]
        which: Which,
        /// Prints a token for the HTTP API and /metrics instead. It allows reading, also ending things, or also running programs.
        #[arg(long, value_parser = ["read", "full", "submit"])]
        http: Option<String>,
        /// Prints a new token instead, for a cluster that does not exist yet or for a rotation.
        #[arg(long, conflicts_with = "http")]
        new: bool,
    },
    /// Starts a cluster on this machine, runs a program on it, and ends it. Exits with the status of the program.
    #[command(after_help = "Example: actinic run --nodes 3 --dashboard -- ./train --epochs 9")]
    Run(run::Run),
    /// Runs programs on a cluster, from any machine.
    #[command(subcommand, after_help = "Example: id=$(actinic job submit --no-wait -- ./train); actinic job wait $id")]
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
        /// For a task: kills its worker if its code has not returned after half a second.
        #[arg(long)]
        force: bool,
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

fn is_broken_pipe(error: &(dyn std::error::Error + 'static)) -> bool {
    let Some(error) = error.downcast_ref::<std::io::Error>() else { return false };
    error.kind() == std::io::ErrorKind::BrokenPipe
}

fn main() -> ExitCode {
    actinic::cluster::play_role();
    match dispatch(Command::parse().what) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_broken_pipe(&*error) => ExitCode::SUCCESS,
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
        What::Start(start) => start::begin(*start),
        What::Store(command) => store::run(&command),
        What::Service(command) => service::run(&command),
        What::Autoscale(autoscale) => autoscale::run(autoscale),
        What::Backup(save) => backup::save(save),
        What::Restore(restore) => backup::restore(&restore),
        What::Stop { which, all, node: None, drain, .. } => stop::stop(&which, all, drain.map(Duration::from_secs)),
        What::Stop { which, node: Some(node), force: true, .. } => stop::force_node(&node, &which),
        What::Stop { which, node: Some(node), drain, .. } => {
            stop::stop_node(&node, &which, drain.map_or(stop::DRAIN_TIMEOUT, Duration::from_secs))
        }
        What::Drain { node, which, timeout, cancel } => {
            drain::drain(&node, &which, Duration::from_secs(timeout), cancel)
        }
        What::Status { which, format, json, check, ready } => {
            let format = if json { Format::Json } else { format };
            status(&which, format, check, ready)
        }
        What::Token { new: true, .. } => {
            let token = new_token()?;
            writeln!(std::io::stdout(), "{token}")?;
            Ok(())
        }
        What::Token { which, http, .. } => token(&which, http.as_deref()),
        What::Run(run) => run::run(&run),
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
        What::Kill { kind, id, force, which } => kill(&kind, &id, force, &which),
        What::Dashboard(serve) => inspect::dashboard(&serve),
        What::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Command::command(), "actinic", &mut script);
            say!("{}", String::from_utf8_lossy(&script));
            Ok(())
        }
        What::Man { folder: Some(folder) } => Ok(clap_mangen::generate_to(Command::command(), folder)?),
        What::Man { folder: None } => {
            let page = clap_mangen::Man::new(Command::command());
            Ok(page.render(&mut std::io::stdout())?)
        }
    }
}

fn kill(kind: &str, id: &str, force: bool, which: &Which) -> Outcome {
    let state = which.state()?;
    match kind {
        "task" if force => state.force_cancel_task(id)?,
        "task" => state.cancel_task(id)?,
        _ => state.end_by_kind(kind, id)?,
    }
    let is_cooperative = kind == "task" && !force;
    let hint = if is_cooperative { "; synchronous code ends when it checks `is_cancelled`, or by --force" } else { "" };
    say!("{kind} {id} is ending{hint}");
    Ok(())
}

fn token(which: &Which, http: Option<&str>) -> Outcome {
    let cluster_token = which.token()?;
    let Some(http) = http else {
        let token =
            cluster_token.ok_or("this cluster has no token: its nodes authenticate with certificates (--tls-ca)")?;
        say!("{token}");
        return Ok(());
    };
    let clusters = which.clusters()?;
    let served = clusters.iter().flatten().find_map(DashboardAccess::of_node);
    let http_token = if let Some(dashboard) = served {
        match http {
            "read" => dashboard.token(Permission::Read),
            "full" => dashboard.token(Permission::Full),
            _submit => dashboard.submit_token(),
        }
    } else {
        let cluster_token = cluster_token.ok_or("this cluster has no token; start a node with --dashboard")?;
        match http {
            "read" => token_of(&cluster_token, Permission::Read),
            "full" => token_of(&cluster_token, Permission::Full),
            _submit => submit_token_of(&cluster_token),
        }
    };
    say!("{http_token}");
    Ok(())
}

fn status(which: &Which, format: Format, check: bool, ready: bool) -> Outcome {
    let (state, status, other_clusters) = find_status(which)?;
    let cluster = state.cluster_id().unwrap_or_default();
    format.print(&status::to_json(&cluster, &status), || {
        status::show(&cluster, &status);
        if !other_clusters.is_empty() {
            let addresses = addresses(&other_clusters);
            say!("\nother clusters run here; `actinic status --address HOST:PORT` shows them: {addresses}");
        }
    });
    let snapshot = match (check, ready) {
        (true, _) => Some(state.snapshot()?),
        // A probe of readiness must not wait for every process.
        (false, true) => None,
        (false, false) => state.snapshot().ok(),
    };
    // A stuck job is no fault of the cluster, so it does not fail the check.
    for stuck in snapshot.iter().flat_map(|snapshot| snapshot.stuck_jobs()) {
        eprintln!("actinic: {}", status::plain(stuck));
    }
    let mut faults = snapshot.filter(|_| check).map(|snapshot| snapshot.faults()).unwrap_or_default();
    if ready && let Some(unreadiness) = status::unreadiness(&status) {
        faults.push(unreadiness.to_owned());
    }
    for fault in &faults {
        eprintln!("actinic: {}", status::plain(fault));
    }
    exit_with(if faults.is_empty() { 0 } else { CHECK_FAILED })
}

/// The selected cluster, its status, and the nodes of the other clusters on this machine.
fn find_status(which: &Which) -> Fallible<(State, ClusterStatus, Vec<Vec<Found>>)> {
    let remote_address = which.remote_address()?;
    if remote_address.is_some() {
        let state = which.state()?;
        let status = state.status()?;
        return Ok((state, status, Vec::new()));
    }
    let clusters = which.clusters()?;
    let mut first_error = None;
    let has_given_address = |found: &&Found| which.address() == Some(found.card.address.as_str());
    let (preferred, fallbacks): (Vec<&Found>, Vec<&Found>) = clusters.iter().flatten().partition(has_given_address);
    for found in preferred.into_iter().chain(fallbacks) {
        match ask(found, Caller::Status) {
            Ok(status) => {
                let other_clusters =
                    clusters.iter().filter(|nodes| nodes[0].card.cluster != found.card.cluster).cloned().collect();
                return Ok((State::of_node(found), status, other_clusters));
            }
            // Another node may answer if one is ending.
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }
    match first_error {
        Some(error) => Err(error.into()),
        None => Err(which.none().into()),
    }
}
