//! Accepts connections of drivers, workers and tools on the node's Unix socket. [`super::dispatch`] handles their later messages.
//!
//! Invariants:
//! - Only the user of the node can open the socket.
//! - A refused connection receives the reason.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{log_rate::LogRateLimit, sorted::OrderBy, spawn};
use actinic_actors_wire::{
    gcs::client::GcsError,
    net::{
        connection::{read_hello, unix_halves, Connection, FrameSender},
        pending_handshakes::PendingHandshakes,
    },
    protocol::{
        anonymous_namespace, Caller, ClusterStatus, DrainMessage, ExecutableHash, Hello, HelloReply, JobCode,
        NodeToWorker, ProcessId, StateMessage,
    },
    state::Want,
};
use actinic_gcs::{
    spec::{JobOutcome, JobSpec},
    tables::{JobWrite, Reply},
    JobId, WorkerId,
};
use tokio::net::{UnixListener, UnixStream};

use super::{dispatch::WorkerHandler, state_server::StateEvent, submissions::intake, NodeShared};
use crate::node::worker_pool::WorkerPoolEvent;

/// Log lines per minute about connections that fail.
const LINES_MAX: u32 = 20;

/// Pause after a failed `accept`.
pub(super) const ACCEPT_AGAIN: Duration = Duration::from_millis(20);

/// Opens the socket.
pub(super) fn open(shared: Arc<NodeShared>) -> std::io::Result<()> {
    let listener = UnixListener::bind(shared.folder.socket())?;
    spawn::local(async move {
        let mut pending_handshakes = PendingHandshakes::new();
        let log_limit = LogRateLimit::new(LINES_MAX, Duration::from_secs(60));
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let greeting = greet(stream, shared.clone());
                    // The callers on a Unix socket have no address that would tell them apart.
                    let caller = ();
                    let closed = pending_handshakes.admit(caller, greeting);
                    if closed.is_some()
                        && let Some(suppressed_lines) = log_limit.on_event(Instant::now())
                    {
                        tracing::warn!(
                            others = suppressed_lines,
                            "closed a connection that sent no first message, to accept another one"
                        );
                    }
                }
                Err(error) => {
                    let should_log = log_limit.on_event(Instant::now()).is_some();
                    if should_log {
                        tracing::error!(%error, "cannot accept connections on the node's socket");
                    }
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                }
            }
        }
    });
    Ok(())
}

/// Reads the first message. A separate task answers it, since the answer may take longer than the time limit of a handshake.
async fn greet(mut stream: UnixStream, shared: Arc<NodeShared>) {
    let hello = read_hello(&mut stream).await;
    spawn::local(answer(stream, hello, shared));
}

async fn answer(stream: UnixStream, hello: Result<Hello, String>, shared: Arc<NodeShared>) {
    let sender = FrameSender::new();
    let admitted = match hello {
        Ok(hello) => match hello.caller {
            Caller::Driver { exe, namespace, entrypoint, cwd, env, functions, share } => {
                let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
                // `admit_driver` replaces the zeros.
                let code = JobCode {
                    job: JobId(0),
                    exe: ExecutableHash([0; 32]),
                    exe_bytes: 0,
                    namespace,
                    driver: ProcessId { node: shared.spec.id, worker: WorkerId(0) },
                    cwd,
                    env,
                    functions,
                    share,
                };
                admit_driver(&shared, pid, exe, code, entrypoint).await
            }
            Caller::Worker { worker } => known_worker(&shared, worker),
            Caller::Status => {
                let status = status(&shared).await;
                reply(stream, NodeToWorker::Status(Box::new(status)));
                return;
            }
            Caller::Stop => {
                reply(stream, NodeToWorker::Status(Box::default()));
                shared.lifecycle.stop();
                return;
            }
            Caller::Drain { node, is_on } => {
                shared.to_drainer(node, DrainMessage::Request(is_on));
                reply(stream, NodeToWorker::Status(Box::default()));
                return;
            }
            Caller::ObserveDrain(node) => {
                if let Ok(stream) = stream.into_std() {
                    shared.lifecycle.drains.lock().add(node, stream);
                }
                return;
            }
            Caller::State(want) => {
                if let Some(Want::JobOutcome(job, outcome)) = Want::decode(&want) {
                    shared.submissions.on_job_outcome(job, &outcome);
                }
                if let Some(report) = shared.addresses.report(want).await {
                    reply(stream, NodeToWorker::State(StateMessage::Report { number: 0, report }));
                }
                return;
            }
            Caller::Process(_) => Err("this is a node's socket, not a process's".to_owned()),
        },
        Err(why) => Err(why),
    };
    match admitted {
        Ok((process, code)) => {
            let welcome = welcome(&shared, process, &code);
            // Send `Accepted` before the process is in the router. Otherwise another message could arrive first, as an invalid reply.
            let _ = sender.send(&NodeToWorker::Accepted(Box::new(welcome)));
            shared.router.add_process(process.worker, sender.clone());
            let handler = WorkerHandler::new(shared, process, code);
            Connection::start_on(unix_halves(stream), sender, handler);
        }
        Err(why) => {
            tracing::warn!(why, "refused the connection of a process");
            reply(stream, NodeToWorker::Refused(why));
        }
    }
}

/// Timeout for a peer to read its only message.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends one message and closes the connection.
fn reply(stream: UnixStream, frame: NodeToWorker) {
    spawn::local(async move {
        use tokio::io::AsyncWriteExt;
        let mut stream = stream;
        let Ok(body) = actinic_gcs::msgpack::to_vec(&frame) else { return };
        let body_len = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let mut bytes = body_len.to_le_bytes().to_vec();
        bytes.extend(body);
        let sending = async {
            let _ = stream.write_all(&bytes).await;
            let _ = stream.shutdown().await;
        };
        // A peer that does not read in time gets nothing.
        let _ = tokio::time::timeout(REPLY_TIMEOUT, sending).await;
    });
}

type Admitted = Result<(ProcessId, Arc<JobCode>), String>;

fn known_worker(shared: &NodeShared, worker: WorkerId) -> Admitted {
    let code = shared.processes.code_of(worker).ok_or_else(|| format!("worker {} is not expected here", worker.0))?;
    Ok((ProcessId { node: shared.spec.id, worker }, code))
}

/// The executable of the driver with this process id, even if its file was replaced in the meantime. Falls back to `sent`, the path from
/// the driver: a driver in another container may have no process id here, and under qemu the process id leads to the emulator.
fn executable_of(pid: Option<i32>, sent: &str) -> PathBuf {
    if let Some(pid) = pid
        && pid > 0
    {
        let running = PathBuf::from(format!("/proc/{pid}/exe"));
        if running.exists() && (sent.is_empty() || links_to(&running, sent)) {
            return running;
        }
    }
    PathBuf::from(sent)
}

/// Whether `link` leads to a file with the name of `path`. The folders can differ between containers.
fn links_to(link: &Path, path: &str) -> bool {
    let Ok(file) = link.read_link() else { return false };
    file_name(&file.to_string_lossy()) == file_name(path)
}

/// The last part of a path, without the mark that Linux appends for a deleted file.
fn file_name(path: &str) -> Option<&str> {
    path.trim_end_matches(" (deleted)").rsplit('/').next()
}

/// Accepts a driver: stores its executable and registers its job, and adds id and namespace to `code`.
async fn admit_driver(
    shared: &Arc<NodeShared>,
    pid: Option<i32>,
    exe: String,
    mut code: JobCode,
    entrypoint: String,
) -> Admitted {
    let worker = shared.processes.next_driver();
    let process = ProcessId { node: shared.spec.id, worker };
    let thread_shared = shared.clone();
    let registration = spawn::blocking(move || {
        let submission = pid.and_then(|pid| intake::submission_of(&thread_shared, pid));
        // A driver keeps its node. The drain waits for a running submission in any case.
        let is_draining = thread_shared.lifecycle.draining.lock().contains(&process.node);
        if is_draining && submission.is_none() {
            let node = process.node.short();
            return Err(format!(
                "it is draining; start another node on this machine, or run `actinic drain --cancel {node}`"
            ));
        }
        let executable = executable_of(pid, &exe);
        let adopted = intake::adopt_driver(&thread_shared, (pid, submission), &executable, &mut code);
        adopted.map_err(|error| format!("the driver's executable {exe} cannot be used: {error}"))?;
        code.driver = process;
        enter_job(&thread_shared, &mut code, entrypoint, pid).map_err(|error| error.to_string())?;
        if let Some(id) = submission
            && let Err(error) = intake::on_job(&thread_shared, id, code.job)
        {
            // The job is registered, and no connection will close to end it.
            let message = format!("the job cannot be added to submission s{id}: {error}");
            thread_shared.gcs.job_finished(code.job, JobOutcome::Failed { message: message.clone() });
            return Err(message);
        }
        Ok::<_, String>(code)
    });
    let registered = registration.await.map_err(|error| error.to_string())?;
    let code = registered?;
    shared.processes.insert(worker, &code);
    shared.addresses.state(StateEvent::DriverStarted(worker, pid.filter(|pid| *pid > 0)));
    let cpus = shared.spec.resources.of(actinic_gcs::resources::CPU).units() as usize;
    shared.pool(WorkerPoolEvent::Job(Box::new(code.clone()), cpus.min(AHEAD_MAX)));
    Ok((process, Arc::new(code)))
}

/// Maximum number of workers that start in advance for a new job.
const AHEAD_MAX: usize = 16;

/// Registers a job and sets its id in `code`. Also sets the namespace, unless the driver named one.
fn enter_job(shared: &NodeShared, code: &mut JobCode, entrypoint: String, pid: Option<i32>) -> Result<(), GcsError> {
    let reply = shared.gcs.write(JobWrite::NextId)?;
    let Reply::JobId(job) = reply else { return Err(GcsError::Closed) };
    code.job = job;
    if code.namespace.is_empty() {
        code.namespace = anonymous_namespace(code.job);
    }
    let mut spec = JobSpec {
        id: code.job,
        driver_node: shared.spec.id,
        namespace: code.namespace.as_str().into(),
        entrypoint,
        executable: None,
        metadata: Default::default(),
    };
    if let Some(pid) = pid {
        spec.metadata.insert("pid".to_owned(), pid.to_string());
    }
    shared.gcs.write(JobWrite::Add(Box::new(spec)))?;
    Ok(())
}

fn welcome(shared: &NodeShared, process: ProcessId, code: &JobCode) -> HelloReply {
    let token = if shared.card.token.is_empty() { None } else { Some(shared.card.token.clone()) };
    let previous = if let Some(previous) = &shared.membership.previous
        && let Some(token) = &shared.lifecycle.options.previous_token
    {
        let identity = previous.tls.identity().map(|identity| identity.to_pem().to_owned());
        Some((token.clone(), identity))
    } else {
        None
    };
    HelloReply {
        process,
        code: code.clone(),
        listen: shared.folder.process_socket(process.worker).to_string_lossy().into_owned(),
        cluster: shared.membership.cluster,
        token,
        tls_files: shared.tls_files.clone(),
        gcs: shared.gcs_addresses(),
        // A lost head is declared dead only seconds later. So this node stands in, unless the router has a session with the head.
        head: shared.head_node().filter(|head| shared.router.has_node(*head)).unwrap_or(shared.spec.id),
        identity: shared.membership.tls.identity().map(|identity| identity.to_pem().to_owned()),
        host: shared.processes.host(),
        previous,
    }
}

pub(super) async fn status(shared: &NodeShared) -> ClusterStatus {
    let mut status = shared.addresses.status().await;
    status.jobs = shared.processes.jobs();
    status.gcs = shared.gcs_status();
    // This node comes first.
    status.nodes.order_by_key(|node| node.spec.id != shared.spec.id);
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_replaces_the_id_of_a_driver_in_another_container_or_an_emulator() {
        let own_pid = std::process::id() as i32;
        let exe = std::env::current_exe().unwrap();
        let same_path = exe.display().to_string();
        let deleted_elsewhere = format!("/elsewhere/{} (deleted)", exe.file_name().unwrap().display());
        for sent in [same_path, deleted_elsewhere] {
            assert_eq!(executable_of(Some(own_pid), &sent), PathBuf::from(format!("/proc/{own_pid}/exe")));
        }
        for pid in [None, Some(0), Some(own_pid)] {
            assert_eq!(executable_of(pid, "/bin/driver"), PathBuf::from("/bin/driver"));
        }
    }
}
