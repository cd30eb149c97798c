//! The worker pool: starts and ends worker processes, fetches their executables, and forwards their output. The module [`core`] makes
//! the decisions, and this actor owns the processes.
//!
//! A worker runs the executable of its job's driver, which is identified by its BLAKE3 hash.
//!
//! Invariants:
//! - A worker ends with its node, however the node ends, because the worker's standard input then closes.
//! - The end of a process is reported once, with its exit status, after all its messages.

pub mod core;
mod force;
mod output;
mod start;

use std::{
    os::{fd::OwnedFd, unix::process::ExitStatusExt},
    process::ExitStatus,
    sync::Arc,
    time::Duration,
};

use actinic_actors_base::{
    sorted::{Entry, SortedMap, SortedSet},
    spawn,
};
use actinic_actors_wire::protocol::{
    ExecutableHash, JobCode, LeaseEnd, LeaseId, NodeToNode, NodeToWorker, ProcessId, SpreadMessage,
};
use actinic_gcs::{JobId, NodeId, WorkerId};
use actix::prelude::*;
use bytes::Bytes;
use tokio::sync::oneshot;

use self::core::{exits::Exits, Need, WorkerPoolCore, WorkerPoolEffect};
pub(super) use self::force::enforce;
pub(super) use self::start::{library_path, when_not_busy, LIBRARY_PATH, PACKAGED_PROGRAM};
pub use self::start::{Role, ROLE};
use super::{
    executables::IncomingExecutable, global_scheduler::GlobalSchedulerEvent, local_scheduler::LocalSchedulerEvent,
    state_server::StateEvent, NodeShared,
};

/// Interval between checks for idle workers.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Events for the worker pool.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub enum WorkerPoolEvent {
    /// A new job: start this number of workers in advance.
    Job(Box<JobCode>, usize),
    Need(LeaseId, Need, Box<JobCode>),
    Ended(LeaseId, LeaseEnd),
    /// A worker is ready for tasks.
    Ready(WorkerId),
    /// A worker answers the question with this number. The flag tells whether the worker may exit.
    MayExit(WorkerId, u64, bool),
    /// The connection to a worker has closed, so its process must end.
    Lost(WorkerId),
    /// A worker with GPUs has ended, and so have its child processes.
    GpusFreed(WorkerId),
    JobEnded(JobId),
    /// The drain of this node begins or is cancelled.
    Draining(bool),
    /// Another node connected.
    Node(NodeId),
    /// Another node disconnected.
    NodeDied(NodeId),
    /// The nodes that are alive, including this one.
    Alive(SortedSet<NodeId>),
    /// A detached actor needs this executable from now on.
    Keep(Box<JobCode>),
    /// A detached actor with this executable has ended.
    Release(ExecutableHash),
    /// A chunk of an executable arrived, with its offset.
    Part(ExecutableHash, u64, Result<Bytes, String>),
    /// A message from another node about the sources of an executable.
    Spread(NodeId, ExecutableHash, SpreadMessage),
    /// End a worker at once, for this reason.
    Kill(WorkerId, String),
    /// Work in this worker was ended by force.
    Forced(WorkerId),
    Pong(WorkerId),
    /// Forward to a driver everything that its workers on this node have written so far, then confirm.
    Flush {
        driver: ProcessId,
        /// If this node has sent the request, the other nodes that have received it too.
        others: Option<Vec<NodeId>>,
    },
}

/// Requests the numbers and process ids of all running workers.
#[derive(Message, Debug)]
#[rtype(result = "Vec<(WorkerId, u32)>")]
pub struct Processes;

/// Requests [`WorkerPoolCore::missing_executables`].
#[derive(Message, Debug)]
#[rtype(result = "Vec<String>")]
pub struct MissingExecutables;

struct Running {
    /// Dropping this sender ends the worker; sending on it ends the worker at once.
    stop: oneshot::Sender<()>,
    pid: u32,
}

/// Copies of a worker's output pipes, to check whether they are empty.
struct Pipes {
    writer: Arc<output::Writer>,
    pipes: Vec<OwnedFd>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct Exited {
    worker: WorkerId,
    pid: u32,
    how: Result<ExitStatus, String>,
}

pub struct WorkerPool {
    shared: Arc<NodeShared>,
    core: WorkerPoolCore,
    effects: Vec<WorkerPoolEffect>,
    running: SortedMap<WorkerId, Running>,
    pipes: SortedMap<WorkerId, Pipes>,
    /// Killed workers that have not ended yet, with the reason.
    killed: SortedMap<WorkerId, String>,
    /// Workers that must answer a ping, with the timer that kills them otherwise.
    pinged: SortedMap<WorkerId, SpawnHandle>,
    /// Workers that were told to exit, since they are no longer needed.
    stopped: SortedSet<WorkerId>,
    exits: Exits,
    /// Partially received executables.
    arriving: SortedMap<ExecutableHash, IncomingExecutable>,
}

impl WorkerPool {
    #[must_use]
    pub fn new(shared: Arc<NodeShared>, idle_max: Duration, actor_processes: Option<usize>) -> Self {
        let cpus = shared.spec.resources.of(actinic_gcs::resources::CPU).units() as usize;
        let alone_max = actor_processes.unwrap_or((4 * cpus).max(16));
        let core =
            WorkerPoolCore::new(shared.spec.id).with_hosts_max(cpus).with_idle_max(idle_max).with_alone_max(alone_max);
        Self {
            shared,
            core,
            effects: Vec::new(),
            running: SortedMap::new(),
            pipes: SortedMap::new(),
            killed: SortedMap::new(),
            pinged: SortedMap::new(),
            stopped: SortedSet::new(),
            exits: Exits::default(),
            arriving: SortedMap::new(),
        }
    }

    fn carry_out(&mut self, ctx: &mut Context<Self>) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                WorkerPoolEffect::Start(worker, code) => self.start(worker, *code, ctx),
                WorkerPoolEffect::Assign(lease, worker) => {
                    let worker = ProcessId { node: self.shared.spec.id, worker };
                    self.shared.local(LocalSchedulerEvent::Worker(lease, worker));
                }
                WorkerPoolEffect::Stop(worker) => {
                    // The removal drops the sender `stop`, which ends the worker.
                    let was_running = self.running.remove(&worker).is_some();
                    if was_running {
                        self.stopped.insert(worker);
                    }
                }
                WorkerPoolEffect::AskRetiredToExit(worker, question) => {
                    self.ask_to_exit(worker, NodeToWorker::MayExit { question, retired: true });
                }
                WorkerPoolEffect::AskToExit(worker, question) => {
                    self.ask_to_exit(worker, NodeToWorker::MayExit { question, retired: false });
                }
                WorkerPoolEffect::Fetch(exe, from) => self.fetch(exe, from),
                WorkerPoolEffect::Spread(to, exe, message) => {
                    self.shared.router.to_node(to, &NodeToNode::Spread(exe, message))
                }
                WorkerPoolEffect::DropPieces(exe) => {
                    self.arriving.remove(&exe);
                }
                WorkerPoolEffect::CannotRunJob(job, why) => {
                    tracing::warn!(%job, why, "workers of a job fail to start; other nodes run its tasks for a while");
                    self.shared.local(LocalSchedulerEvent::CannotRunJob(job, Some(why)));
                }
                WorkerPoolEffect::Fit(job) => self.shared.local(LocalSchedulerEvent::CannotRunJob(job, None)),
                WorkerPoolEffect::NoWorker(lease, why) => self.shared.local(LocalSchedulerEvent::NoWorker(lease, why)),
                WorkerPoolEffect::Unused(exe) => self.shared.exes.unused(exe),
                // Ends the placement groups that tasks and actors of the job have created on this node.
                WorkerPoolEffect::JobEnded(job) => self.shared.global(GlobalSchedulerEvent::JobEnded(job)),
                WorkerPoolEffect::KeepsGpuMemory(worker) => {
                    tracing::warn!(worker = worker.0,
                    "a worker that has used a GPU does not end, and may hold memory that the GPU's next user needs; \
                     create long tasks, actors and placement groups from work without GPUs"
                )
                }
            }
        }
        self.shared.processes.set_workers(self.core.len() as u32);
        if !self.effects.is_empty() {
            self.carry_out(ctx);
        }
    }

    fn start(&mut self, worker: WorkerId, code: JobCode, ctx: &mut Context<Self>) {
        let is_here = self.shared.exes.take_up(code.exe);
        if is_here {
            self.spawn(worker, &code, ctx);
        } else {
            self.core.on_code_missing(worker, code, &mut self.effects);
        }
    }

    fn ask_to_exit(&self, worker: WorkerId, question: NodeToWorker) {
        let worker = ProcessId { node: self.shared.spec.id, worker };
        if self.core.must_hand_over(worker.worker) {
            self.shared.router.to_process(worker, NodeToWorker::HandOver);
        }
        self.shared.router.to_process(worker, question);
    }

    fn fetch(&mut self, exe: ExecutableHash, from: NodeId) {
        let arriving = match self.arriving.entry(exe) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => self.shared.exes.arriving(exe).map(|incoming| entry.insert(incoming)),
        };
        match arriving.map(|incoming| incoming.offset()) {
            Ok(offset) => self.shared.router.to_node(from, &NodeToNode::FetchExecutable { exe, offset }),
            Err(error) => self.core.on_no_code(exe, &no_exe(&error.to_string()), &mut self.effects),
        }
    }

    fn spawn(&mut self, worker: WorkerId, code: &JobCode, ctx: &mut Context<Self>) {
        self.shared.processes.insert(worker, code);
        let me = ctx.address();
        match start::start(&self.shared, worker, code, &self.core.variables_of(worker)) {
            Ok((child, log_label)) => {
                let (stop, stopped) = oneshot::channel();
                let pid = child.id().unwrap_or(0);
                self.running.insert(worker, Running { stop, pid });
                if let Some(cgroups) = &self.shared.processes.cgroups
                    && let Err(error) = cgroups.adopt(worker, pid)
                {
                    tracing::warn!(%error, worker = worker.0, "cannot move a worker into its cgroup; it has no limits");
                }
                let writer = Arc::new(output::Writer::new(self.shared.clone(), worker, code, log_label));
                self.pipes.insert(worker, Pipes { writer: writer.clone(), pipes: output::pipes_of(&child) });
                spawn::local(async move {
                    let how = start::attend(child, writer, stopped).await;
                    me.do_send(Exited { worker, pid, how });
                });
            }
            Err(error) => {
                let why = format!("a worker could not be started: {error}");
                self.core.on_exit(worker, &why, &mut self.effects);
            }
        }
    }

    /// Confirms the flush to the driver once the output pipes of its workers are empty. The wait runs on the thread that reads the pipes,
    /// so all output that was read has also been forwarded.
    fn flush(&self, driver: ProcessId, others: Option<Vec<NodeId>>) {
        let of_driver = self.pipes.values().filter(|output| output.writer.driver == driver);
        let writers: Vec<_> = of_driver.clone().map(|output| output.writer.clone()).collect();
        let pipes = of_driver.flat_map(|output| &output.pipes).filter_map(|pipe| pipe.try_clone().ok()).collect();
        let shared = self.shared.clone();
        spawn::local(async move {
            output::until_empty(pipes).await;
            for writer in writers {
                writer.end_lines();
            }
            shared.router.to_process(driver, NodeToWorker::LogsFlushed { by: shared.spec.id, others });
        });
    }

    /// The connection to a worker has closed. If the process has already ended, this reports its end.
    fn on_closed(&mut self, worker: WorkerId) {
        if let Some(reason) = self.exits.on_closed(worker) {
            self.shared.process_died(ProcessId { node: self.shared.spec.id, worker }, &reason);
        }
    }

    fn on_code(&mut self, exe: ExecutableHash) {
        // Closes the file: the kernel does not run an executable that is open for writing.
        self.arriving.remove(&exe);
        self.core.on_code(exe, &mut self.effects);
        self.shared.submissions.on_arrived(exe);
    }

    fn on_part(&mut self, exe: ExecutableHash, offset: u64, bytes: Result<Bytes, String>) {
        let Some(arriving) = self.arriving.get_mut(&exe) else { return };
        // After a change of the source, a chunk can arrive twice.
        if arriving.offset() != offset {
            return;
        }
        let bytes = match bytes {
            Ok(bytes) => bytes,
            Err(why) => {
                self.core.on_refused(exe, no_exe(&why), &mut self.effects);
                return;
            }
        };
        match self.shared.exes.on_part(arriving, offset, &bytes) {
            Ok(false) => self.core.on_piece(exe, &mut self.effects),
            Ok(true) => self.on_code(exe),
            Err(error) => {
                self.arriving.remove(&exe);
                self.core.on_no_code(exe, &no_exe(&error.to_string()), &mut self.effects);
            }
        }
    }
}

fn no_exe(why: &str) -> String {
    format!("the driver's executable could not be brought to the node: {why}")
}

impl Actor for WorkerPool {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(1_024);
        ctx.run_interval(TICK_INTERVAL, |this, ctx| {
            this.core.on_time(this.shared.now(), &mut this.effects);
            this.carry_out(ctx);
        });
    }
}

impl Handler<WorkerPoolEvent> for WorkerPool {
    type Result = ();

    fn handle(&mut self, event: WorkerPoolEvent, ctx: &mut Context<Self>) {
        let now = self.shared.now();
        match event {
            WorkerPoolEvent::Job(code, ahead) => {
                let is_here = self.shared.exes.take_up(code.exe);
                if is_here {
                    self.on_code(code.exe);
                }
                self.core.on_job(&code, ahead, &mut self.effects);
            }
            WorkerPoolEvent::Need(lease, need, code) => self.core.on_need(lease, need, &code, &mut self.effects),
            WorkerPoolEvent::Ended(lease, end) => self.core.on_ended(now, lease, end, &mut self.effects),
            WorkerPoolEvent::Ready(worker) => self.core.on_ready(now, worker, &mut self.effects),
            WorkerPoolEvent::MayExit(worker, question, may) => {
                self.core.on_may_end(now, worker, question, may, &mut self.effects);
            }
            WorkerPoolEvent::Lost(worker) => {
                // The removal drops the sender `stop`, which ends the worker.
                self.running.remove(&worker);
                self.core.on_lost(worker);
                self.on_closed(worker);
            }
            WorkerPoolEvent::GpusFreed(worker) => self.core.on_gpus_freed(worker, &mut self.effects),
            WorkerPoolEvent::JobEnded(job) => self.core.on_job_ended(job, &mut self.effects),
            WorkerPoolEvent::Draining(is_draining) => self.core.on_draining(is_draining),
            WorkerPoolEvent::Node(node) => self.core.on_node(node, &mut self.effects),
            WorkerPoolEvent::NodeDied(node) => self.core.on_node_disconnected(node, &mut self.effects),
            WorkerPoolEvent::Keep(code) => {
                let is_here = self.shared.exes.take_up(code.exe);
                self.core.on_keep(*code, is_here, &mut self.effects);
            }
            WorkerPoolEvent::Release(exe) => self.core.on_release(exe, &mut self.effects),
            WorkerPoolEvent::Alive(nodes) => self.core.on_alive(&nodes, &mut self.effects),
            WorkerPoolEvent::Spread(from, exe, message) => self.core.on_spread(from, exe, message, &mut self.effects),
            WorkerPoolEvent::Part(exe, offset, bytes) => self.on_part(exe, offset, bytes),
            WorkerPoolEvent::Flush { driver, others } => self.flush(driver, others),
            WorkerPoolEvent::Forced(worker) => self.ping(worker, ctx),
            WorkerPoolEvent::Pong(worker) => self.on_pong(worker, ctx),
            WorkerPoolEvent::Kill(worker, why) => {
                if let Some(running) = self.running.remove(&worker) {
                    self.killed.insert(worker, why);
                    let _ = running.stop.send(());
                }
            }
        }
        self.carry_out(ctx);
    }
}

impl Handler<Processes> for WorkerPool {
    type Result = Vec<(WorkerId, u32)>;

    fn handle(&mut self, _: Processes, _: &mut Context<Self>) -> Self::Result {
        let running = self.running.iter().map(|(worker, running)| (*worker, running.pid));
        // The pool does not keep the process id of a killed worker.
        let killed = self.killed.keys().map(|worker| (*worker, 0));
        running.chain(killed).collect()
    }
}

impl Handler<MissingExecutables> for WorkerPool {
    type Result = Vec<String>;

    fn handle(&mut self, _: MissingExecutables, _: &mut Context<Self>) -> Self::Result {
        self.core.missing_executables()
    }
}

impl Handler<Exited> for WorkerPool {
    type Result = ();

    fn handle(&mut self, Exited { worker, pid, how }: Exited, ctx: &mut Context<Self>) {
        let reason = match how {
            Ok(status) => match status.signal() {
                Some(signal) => format!("its process was ended by signal {signal}{}", name_of_signal(signal)),
                None => format!("its process ended with {status}"),
            },
            Err(error) => error,
        };
        self.running.remove(&worker);
        self.pipes.remove(&worker);
        let is_over_limit = self.shared.processes.cgroups.as_ref().is_some_and(|cgroups| cgroups.release(worker));
        let reason = match self.killed.remove(&worker) {
            Some(why_killed) => why_killed,
            None if is_over_limit => "it has used more than its option `memory` allows".to_owned(),
            None => reason,
        };
        let reason = match self.core.sharers_of(worker) {
            0 | 1 => reason,
            sharers => format!(
                "{reason}; {sharers} actors shared that process, and any of them can have ended it. Raise `--actor-processes` \
                 of the node, and omit `share_process`, to give each its own"
            ),
        };
        let was_stopped = self.stopped.remove(&worker);
        if !was_stopped {
            let process = ProcessId { node: self.shared.spec.id, worker };
            self.shared.addresses.state(StateEvent::WorkerDied(process, reason.clone()));
        }
        // A killed process leaves its shared memory behind.
        spawn::blocking(actinic_actors_base::store::reclaim);
        self.core.on_exit(worker, &reason, &mut self.effects);
        if self.core.occupies_gpus(worker) {
            let me = ctx.address();
            spawn::local(async move {
                start::until_session_ends(pid, TICK_INTERVAL * core::LEAVE_TICKS_MAX).await;
                me.do_send(WorkerPoolEvent::GpusFreed(worker));
            });
        }
        let is_connected = self.shared.router.has_process(worker);
        match self.exits.on_exit(worker, reason, is_connected) {
            Some(reason) => self.shared.process_died(ProcessId { node: self.shared.spec.id, worker }, &reason),
            // A process that the worker has started can hold the connection open.
            None => {
                ctx.run_later(start::GRACE, move |this, _| this.on_closed(worker));
            }
        }
        self.carry_out(ctx);
    }
}

fn name_of_signal(signal: i32) -> &'static str {
    match signal {
        libc::SIGABRT => " (SIGABRT: it aborted)",
        libc::SIGSEGV => " (SIGSEGV: it broke memory safety, or overflowed its stack)",
        libc::SIGKILL => " (SIGKILL: it was killed, possibly for lack of memory)",
        libc::SIGBUS => " (SIGBUS)",
        libc::SIGILL => " (SIGILL)",
        libc::SIGTERM => " (SIGTERM)",
        _ => "",
    }
}
