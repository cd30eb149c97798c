//! The role of a process that a cluster has started: worker or node.
//!
//! On Linux the process takes the role before `main`, so a worker runs no code of the program other than the remote functions that
//! it receives. On other systems the process takes the role when it first starts a runtime, a node or a cluster. A process with a role
//! never continues as the program.

#[cfg(feature = "node-log")]
use std::sync::Mutex;
use std::{io::Write as _, path::PathBuf, process::exit, str::FromStr};

use actinic_actors::{
    core_worker::{CoreWorker, NodeConnection},
    environment::{self, take_role},
    error::sentence,
    node::{input_monitor::InputMonitor, log_file::LogFile, worker_pool::ROLE},
    runtime::log_label,
    worker_process::{end_own_group, own_input},
};

use super::launch::{NodeLaunch, ProcessRole};
use crate::{
    builder::{
        cluster::{EVENTS_VARIABLE, LINEAGE_VARIABLE, TRACING_VARIABLE},
        RuntimeBuilder,
    },
    task::function::functions,
};

/// The exit code of a process that could not take its role.
const FAILED: i32 = 3;

/// The environment variable with the log level of nodes that write to standard error.
#[cfg(feature = "node-log")]
const LOG_VARIABLE: &str = "ACTINIC_LOG";

/// Runs this process as a worker or a node if a cluster has started it as one, and then never returns. Otherwise it returns at once.
///
/// On Linux this happens before `main`, so a program need not call it. On other systems, a worker or a node runs `main` up to its first
/// runtime or cluster. If your program has effects before that, begin `main` with this call.
pub fn play_role() {
    let Some(role) = take_role() else { return };
    match serde_json::from_str(&role) {
        Ok(ProcessRole::Worker { socket, worker }) => exit(work(socket, worker)),
        Ok(ProcessRole::Node(launch)) => match NodeRole::get() {
            Some(run_node) => exit(run_node(*launch)),
            None => {
                eprintln!("actinic: this program cannot run as a node, since it has no code that starts one");
                exit(FAILED);
            }
        },
        Err(error) => {
            eprintln!(
                "actinic: invalid value of {ROLE} ({error}); it is set by nodes for the processes that they start"
            );
            exit(FAILED);
        }
    }
}

fn parsed_variable<T: FromStr>(name: &str) -> Option<T> {
    let value = environment::variable(name)?;
    let text = value.to_str()?;
    text.parse().ok()
}

/// Runs a worker until its node ends it.
fn work(socket: PathBuf, worker: actinic_gcs::WorkerId) -> i32 {
    // Tasks get an empty standard input, so they cannot disturb the pipe that signals the node's end.
    let input = match own_input().and_then(|input| InputMonitor::start(input, end_own_group)) {
        Ok(input) => input,
        Err(error) => {
            eprintln!("actinic: a worker cannot start: {error}");
            return FAILED;
        }
    };
    if let Some(level) = parsed_variable(TRACING_VARIABLE) {
        crate::task::span_copies::forward_events(level);
    }
    let functions = functions();
    let known = functions.len() as u32;
    let connection = match NodeConnection::worker(&socket, worker) {
        Ok(connection) => connection,
        Err(error) => {
            eprintln!("actinic: a worker cannot start: {error}");
            return FAILED;
        }
    };
    let wanted = connection.hello.code.functions;
    if known < wanted {
        eprintln!(
            "actinic: this worker has {known} remote functions, but its driver has {wanted}: they run different code"
        );
        return FAILED;
    }
    #[cfg(feature = "chaos")]
    crate::chaos::inject::start_in_worker();
    let core = CoreWorker::new(connection, functions, crate::actor::remote::classes());
    if let Some(bytes) = parsed_variable(LINEAGE_VARIABLE) {
        core.lineage.set_limit(bytes);
    }
    let mut builder = RuntimeBuilder::default();
    if let Some(events) = parsed_variable(EVENTS_VARIABLE) {
        builder = builder.task_events(events);
    }
    #[cfg(feature = "opentelemetry")]
    let export =
        crate::telemetry::export_from_env().inspect_err(|error| eprintln!("actinic: cannot export spans: {error}"));
    // A worker has one CPU, since it serves one lease at a time. A task that waits lends the CPU to the next task.
    let runtime = match builder.num_cpus(1).join(core.clone()) {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("actinic: a worker cannot start: {error}");
            return FAILED;
        }
    };
    if let Err(error) = log_label::take_up(&socket, worker) {
        eprintln!("actinic: the log lines of this worker will not have the names of its tasks: {error}");
    }
    #[cfg(feature = "opentelemetry")]
    if let Ok(Some(export)) = &export {
        let _ = runtime.engine.observer.on_job_end.set(Box::new(export.flusher()));
    }
    core.peers.ready();
    // Waits until the node closes the other end of this pipe.
    input.wait();
    #[cfg(feature = "opentelemetry")]
    drop(export);
    // Running tasks are not awaited, since their results are no longer needed. But shared memory must be removed.
    if let Some(store) = runtime.engine.store_if_open() {
        store.close();
    }
    // A node that was killed leaves its shared memory behind.
    actinic_actors::store::reclaim();
    end_own_group();
    std::mem::forget(runtime);
    0
}

actinic_actors::linked_on_use! {
    /// Only a program that starts nodes can become one.
    pub(super) NodeRole in "actinic_node": fn(NodeLaunch) -> i32 = run_node
}

/// Runs a node until it is stopped. Its first line of output reports the result of the start.
fn run_node(launch: NodeLaunch) -> i32 {
    match launch.log.as_deref().map(LogFile::open) {
        #[cfg(feature = "node-log")]
        Some(Ok(file)) => tracing_subscriber::fmt().with_writer(Mutex::new(file)).with_ansi(false).init(),
        #[cfg(feature = "node-log")]
        None => {
            // The log lines are mixed with the output of the program that has started the node.
            let level = parsed_variable(LOG_VARIABLE);
            let default_level = if launch.is_successor { tracing::Level::INFO } else { tracing::Level::WARN };
            let log = tracing_subscriber::fmt().with_max_level(level.unwrap_or(default_level));
            log.with_writer(std::io::stderr).with_ansi(false).init();
        }
        #[cfg(not(feature = "node-log"))]
        Some(Ok(_)) | None => {}
        Some(Err(error)) => {
            let why = format!("cannot create its log file in the run directory: {error}");
            let _ = writeln!(std::io::stdout(), "{}", serde_json::json!({ "error": why }));
            return FAILED;
        }
    }
    if launch.is_successor {
        tracing::warn!("the node was declared dead, and joins its cluster again");
        if let Err(error) = launch.run(|_| Ok(())) {
            tracing::error!("{}", sentence(&error));
            return FAILED;
        }
        return 0;
    }
    if !launch.settings.attached {
        // Signals from the terminal must not reach the node.
        let _ = rustix::process::setsid();
    }
    let ended = launch.run(|card| {
        let json = serde_json::to_string(card)?;
        // Fails if the process that started the node has ended in the meantime.
        writeln!(std::io::stdout(), "{json}")
    });
    match ended {
        Ok(()) => 0,
        Err(error) => {
            // The process that started the node may no longer read its output.
            let _ = writeln!(std::io::stdout(), "{}", serde_json::json!({ "error": sentence(&error) }));
            FAILED
        }
    }
}

inventory::submit! { actinic_actors::before_main::Start(play_role) }
