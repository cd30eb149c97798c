//! `StateServer`: keeps the [`History`] of a node, and answers requests for [state](actinic_actors_wire::state).
//!
//! It has a thread of its own, since it scans up to 100,000 events and writes files.
//!
//! Invariants:
//! - The batches and output that wait for the server are bounded. The excess is dropped, so no other component waits for the server.
//! - A request is answered within [`NODES_WAIT_MAX`] and [`GCS_WAIT_MAX`]. The answer names each process and node that is missing.

use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
    sync::{
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
        Arc,
    },
    time::Duration,
};

use actinic_actors_base::tracing_copies::EventCopy;
use actinic_actors_base::{
    sorted::{SortedMap, SortedSet},
    spawn,
    text::shortened,
};
use actinic_actors_wire::{
    protocol::{ActorRequest, NodeToNode, NodeToWorker, ProcessId, StateMessage, WorkerOutput},
    state::{
        archive::ArchiveWriter,
        demand::NodeDemand,
        gpu_metrics,
        history::NODE_TASKS_MAX,
        metrics::Series,
        now_us,
        report::{GcsRows, NodeUsage},
        rows::{EventRow, LogRow, ShardRow, WorkerRow},
        Batch, History, Report, Want,
    },
};
use actinic_gcs::{
    msgpack,
    replica::ReplicaStatus,
    resources::GPU,
    spec::{JobOutcome, JobState, NodeDeath, NodeState},
    JobId, Millis, NodeId, WorkerId,
};
use actix::prelude::*;
use bytes::Bytes;
use futures::future::join_all;
use rustix::process::{kill_process, Pid, Signal};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout, timeout_at, Instant},
};

use super::{actor_manager::ActorManagerEvent, NodeShared};

const PROCESSES_WAIT_MAX: Duration = Duration::from_secs(3);
const NODES_WAIT_MAX: Duration = Duration::from_secs(5);
const GCS_WAIT_MAX: Duration = Duration::from_secs(3);
const GPUS_WAIT_MAX: Duration = Duration::from_millis(1_500);
const LAST_FLUSH_MAX: Duration = Duration::from_millis(150);
/// The time between SIGTERM and SIGKILL for the driver of a job that is stopped.
const STOP_GRACE: Duration = Duration::from_secs(5);
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Output has a lower limit than batches, since requests wait behind the output in the mailbox.
const OUTPUT_BACKLOG_BYTES_MAX: usize = 4 << 20;
const OPEN_REQUESTS_MAX: usize = 128;
const LINE_BYTES_MAX: usize = 4 << 10;
/// The size that a queued event counts for, in addition to its payload.
const EVENT_OVERHEAD_BYTES: usize = 256;
/// The maximum number of entries in a node's list of what it waits for.
const WAITING_LISTED_MAX: usize = 20;

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reporter {
    Process(ProcessId),
    Node(NodeId),
}

impl fmt::Display for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(process) => write!(f, "process {process}"),
            Self::Node(node) => write!(f, "node {}", node.short()),
        }
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum StateEvent {
    Received(Reporter, StateMessage),
    Output(JobId, WorkerOutput),
    /// A driver has connected, with its process id.
    DriverStarted(WorkerId, Option<i32>),
    Ended(Reporter),
    /// A worker has ended although the node needed it, for this reason.
    WorkerDied(ProcessId, String),
    Event(EventRow),
}

impl StateEvent {
    /// The size of the event in the backlog; 0 for an event that must not be dropped.
    fn droppable_bytes(&self) -> usize {
        match self {
            Self::Received(_, StateMessage::Batch(bytes)) => EVENT_OVERHEAD_BYTES + bytes.len(),
            Self::Output(_, output) => EVENT_OVERHEAD_BYTES + output.text.len(),
            _ => 0,
        }
    }
}

/// The request of a tool: an encoded [`Want`]. The answer is an encoded [`Report`] of the whole cluster.
#[derive(Message)]
#[rtype(result = "Bytes")]
pub(super) struct ToolRequest(pub(super) Bytes);

/// Makes the server complete the history files before the node ends.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct SaveTables;

/// Makes the server of a drained node send its records to the given node.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct HandOver(pub(super) NodeId);

/// Bounds the mailbox of the server.
#[derive(Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    dropped_lines: AtomicU64,
    dropped_batches: AtomicU64,
}

impl Backlog {
    /// Returns whether the event may be sent. Adds an admitted event to the backlog, and counts any other event as dropped.
    pub(super) fn admits(&self, event: &StateEvent) -> bool {
        let bytes = event.droppable_bytes();
        let bytes_max =
            if matches!(event, StateEvent::Output(..)) { OUTPUT_BACKLOG_BYTES_MAX } else { BACKLOG_BYTES_MAX };
        if bytes == 0 || self.bytes.load(Relaxed) < bytes_max {
            self.bytes.fetch_add(bytes, Relaxed);
            return true;
        }
        if let StateEvent::Output(_, output) = event {
            self.dropped_lines.fetch_add(output.text.lines().count() as u64, Relaxed);
        } else {
            self.dropped_batches.fetch_add(1, Relaxed);
        }
        false
    }
}

/// The channel for the answers to an open request. `None` stands for a reporter that has ended.
type Answers = mpsc::UnboundedSender<(Reporter, Option<Bytes>)>;

/// The state that the server shares with the futures that wait for answers.
struct ServerState {
    shared: Arc<NodeShared>,
    history: RefCell<History>,
    /// The records that drained nodes have handed over. They are already in the files and the counters of those nodes.
    inherited: RefCell<History>,
    archive: RefCell<Option<ArchiveWriter>>,
    open: RefCell<SortedMap<u64, Answers>>,
    next_request_number: Cell<u64>,
    drivers: RefCell<SortedMap<WorkerId, Option<i32>>>,
    /// The number and the time of the last line of output.
    last_line: Cell<(u64, u64)>,
    /// Whether a call of `save_soon` is in its loop.
    is_saving: Cell<bool>,
    /// Whether a save was requested that this loop has not begun yet.
    must_save: Cell<bool>,
    /// Whether the final save is done. A save that finished after it would show the node and its jobs as running again.
    has_saved_last: Cell<bool>,
}

pub(super) struct StateServer(Rc<ServerState>);

impl StateServer {
    pub(super) fn new(shared: Arc<NodeShared>, archive: Option<ArchiveWriter>) -> Self {
        Self(Rc::new(ServerState {
            shared,
            history: RefCell::new(History::new(NODE_TASKS_MAX)),
            inherited: RefCell::new(History::new(NODE_TASKS_MAX)),
            archive: RefCell::new(archive),
            open: RefCell::default(),
            next_request_number: Cell::default(),
            drivers: RefCell::default(),
            last_line: Cell::default(),
            is_saving: Cell::default(),
            must_save: Cell::default(),
            has_saved_last: Cell::default(),
        }))
    }
}

impl Actor for StateServer {
    type Context = Context<Self>;
}

impl Handler<StateEvent> for StateServer {
    type Result = ();

    fn handle(&mut self, event: StateEvent, _: &mut Context<Self>) {
        let state = self.0.clone();
        state.shared.addresses.backlog.bytes.fetch_sub(event.droppable_bytes(), Relaxed);
        match event {
            StateEvent::Received(Reporter::Node(_), StateMessage::Batch(bytes)) => {
                state.inherited.borrow_mut().add(msgpack::from_slice(&bytes).unwrap_or_default());
            }
            StateEvent::Received(Reporter::Process(_), StateMessage::Batch(bytes)) => {
                state.add(msgpack::from_slice(&bytes).unwrap_or_default());
            }
            StateEvent::Event(event) => state.add(Batch { events: vec![event], ..Batch::default() }),
            StateEvent::Received(from, StateMessage::Report { number, report }) => {
                if let Some(answers) = state.open.borrow().get(&number) {
                    let _ = answers.send((from, Some(report)));
                }
            }
            StateEvent::Received(Reporter::Node(node), StateMessage::Request { number, want }) => {
                spawn::local(async move {
                    let Some(want) = Want::decode(&want) else { return };
                    let report = state.node_report(&want).await.encode();
                    state.shared.router.to_node(node, &NodeToNode::State(StateMessage::Report { number, report }));
                });
            }
            StateEvent::Received(Reporter::Process(_), StateMessage::Request { .. }) => {}
            StateEvent::Output(job, output) => state.add_output(job.origin(), &output),
            StateEvent::DriverStarted(driver, pid) => {
                state.drivers.borrow_mut().insert(driver, pid);
                spawn::local(state.save_soon());
            }
            StateEvent::Ended(reporter) => {
                for answers in state.open.borrow().values() {
                    let _ = answers.send((reporter, None));
                }
                let Reporter::Process(process) = reporter else { return };
                let was_driver = state.drivers.borrow_mut().remove(&process.worker).is_some();
                if was_driver {
                    spawn::local(state.save_soon());
                }
            }
            StateEvent::WorkerDied(worker, reason) => {
                let severity = "WARNING".to_owned();
                let label = "WORKER_DIED".to_owned();
                let subject = worker.to_string();
                let message = format!("worker {worker} has died: {reason}");
                let events = vec![EventRow { occurred_at_us: now_us(), severity, label, subject, message }];
                state.add(Batch { events, ..Batch::default() });
            }
        }
    }
}

impl Handler<ToolRequest> for StateServer {
    type Result = ResponseFuture<Bytes>;

    fn handle(&mut self, request: ToolRequest, _: &mut Context<Self>) -> Self::Result {
        let state = self.0.clone();
        Box::pin(async move {
            match Want::decode(&request.0) {
                Some(Want::JobOutcome(job, outcome)) => {
                    if let Some(late) = state.shared.processes.announce_outcome(job, outcome) {
                        state.shared.gcs.job_finished(job, late);
                    }
                    Report::default().encode()
                }
                Some(want) => state.cluster_report(&want).await.encode(),
                None => Report::warning("the request is invalid; does the node run another version?".into()).encode(),
            }
        })
    }
}

impl Handler<SaveTables> for StateServer {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: SaveTables, _: &mut Context<Self>) -> Self::Result {
        let state = self.0.clone();
        Box::pin(async move {
            if state.archive.borrow().is_some() {
                let flushes = state.shared.processes.jobs().into_iter().map(Want::Flush).collect::<Vec<_>>();
                let reports = flushes.iter().map(|flush| state.cluster_report(flush));
                let _ = timeout(LAST_FLUSH_MAX, join_all(reports)).await;
                let is_last = true;
                state.save(is_last).await;
            }
        })
    }
}

impl Handler<HandOver> for StateServer {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, HandOver(heir): HandOver, _: &mut Context<Self>) -> Self::Result {
        let state = self.0.clone();
        let inherited = state.inherited.replace(History::new(NODE_TASKS_MAX));
        let own = state.history.replace(History::new(NODE_TASKS_MAX));
        for batch in [inherited, own].into_iter().flat_map(History::into_batches) {
            let batch = StateMessage::Batch(msgpack::to_vec(&batch).unwrap_or_default().into());
            state.shared.router.to_node(heir, &NodeToNode::State(batch));
        }
        // The answer to any request shows that the batches have arrived.
        Box::pin(async move {
            state.gather([Reporter::Node(heir)].into(), &Want::Demand, NODES_WAIT_MAX).await;
        })
    }
}

impl ServerState {
    fn add(&self, batch: Batch) {
        let mut history = self.history.borrow_mut();
        let mut archive = self.archive.borrow_mut();
        if let Some(writer) = archive.as_mut()
            && let Err(error) = writer.append(&batch, &history)
        {
            tracing::warn!(%error, "cannot write the history; it is kept in memory from now on");
            *archive = None;
        }
        history.add(batch);
    }

    fn add_output(&self, job: JobId, output: &WorkerOutput) {
        let WorkerOutput { worker, name, stderr, text } = output;
        let now = now_us();
        let dropped_logs = self.shared.addresses.backlog.dropped_lines.swap(0, Relaxed);
        let (mut line, mut written_at_us) = self.last_line.get();
        line += dropped_logs;
        let mut logs = Vec::new();
        for text in text.split('\n') {
            line += 1;
            written_at_us = now.max(written_at_us + 1);
            let node = worker.node;
            let name = name.clone();
            let text = match EventCopy::in_line(text) {
                Some((before, event)) => shortened(&format!("{before}{event}"), LINE_BYTES_MAX),
                None => shortened(text, LINE_BYTES_MAX),
            };
            logs.push(LogRow { written_at_us, node, line, worker: *worker, job, name, is_stderr: *stderr, text });
        }
        self.last_line.set((line, written_at_us));
        self.add(Batch { logs, dropped_logs, ..Batch::default() });
    }

    async fn save_soon(self: Rc<Self>) {
        self.must_save.set(true);
        // If an earlier call is still in the loop below, that call serves the request.
        if self.is_saving.get() {
            return;
        }
        self.is_saving.set(true);
        while self.must_save.get() {
            self.must_save.set(false);
            // After this pause, the actors of a job that has ended are dead.
            sleep(Duration::from_millis(250)).await;
            let is_last = false;
            self.save(is_last).await;
        }
        self.is_saving.set(false);
    }

    /// With `is_last`, the saved rows show this node and the jobs of its drivers as ended. The control store records these ends later.
    async fn save(&self, is_last: bool) {
        if self.archive.borrow().is_none() {
            return;
        }
        let with_actors = true;
        let Ok(mut rows) = self.read_gcs(with_actors).await else { return };
        if self.has_saved_last.get() {
            return;
        }
        if is_last {
            self.has_saved_last.set(true);
            let me = self.shared.spec.id;
            let at = Millis(now_us() / 1_000);
            for node in rows.nodes.iter_mut().filter(|node| node.spec.id == me) {
                node.state = NodeState::Dead { at, cause: NodeDeath::Left };
            }
            for job in &mut rows.jobs {
                if job.spec.driver_node == me && job.state == JobState::Running {
                    job.state = JobState::Finished { at, outcome: JobOutcome::DriverLost };
                }
            }
        }
        if let Some(archive) = self.archive.borrow().as_ref()
            && let Err(error) = archive.save(&rows)
        {
            tracing::warn!(%error, "cannot write the history");
        }
    }

    async fn read_gcs(&self, with_actors: bool) -> Result<GcsRows, String> {
        let shared = self.shared.clone();
        let read = spawn::blocking(move || GcsRows::read(&shared.gcs, with_actors));
        match timeout(GCS_WAIT_MAX, read).await {
            Ok(Ok(rows)) => rows.map_err(|error| error.to_string()),
            _ => Err("a majority of its replicas may be down".to_owned()),
        }
    }

    /// Sends a request to each reporter, and merges the answers. Also returns the reporters that have not answered in time.
    async fn gather(
        &self,
        mut missing: SortedSet<Reporter>,
        want: &Want,
        within: Duration,
    ) -> (Report, SortedSet<Reporter>) {
        if self.open.borrow().len() >= OPEN_REQUESTS_MAX {
            return (
                Report::warning(format!("node {} has too many open requests", self.shared.spec.id.short())),
                SortedSet::new(),
            );
        }
        let number = self.next_request_number.get();
        self.next_request_number.set(number + 1);
        let (answers, mut received) = mpsc::unbounded_channel();
        self.open.borrow_mut().insert(number, answers);
        let request = StateMessage::Request { number, want: want.encode() };
        for reporter in &missing {
            match *reporter {
                Reporter::Process(process) => {
                    self.shared.router.to_process(process, NodeToWorker::State(request.clone()))
                }
                Reporter::Node(node) => self.shared.router.to_node(node, &NodeToNode::State(request.clone())),
            }
        }
        let mut report = Report::default();
        let until = Instant::now() + within;
        while !missing.is_empty() {
            let Ok(Some((from, answer))) = timeout_at(until, received.recv()).await else { break };
            let was_missing = missing.remove(&from);
            if was_missing && let Some(answer) = answer {
                report.merge(Report::decode(&answer), want);
            }
        }
        self.open.borrow_mut().remove(&number);
        report.warnings.extend(missing.iter().map(|late| format!("{late} has not answered in {within:?}")));
        (report, missing)
    }

    async fn cluster_report(self: &Rc<Self>, want: &Want) -> Report {
        let nodes = self.shared.router.nodes().into_iter().map(Reporter::Node).collect();
        let gcs = async {
            if want.has_usage() {
                let with_actors = *want == Want::Actors;
                self.read_gcs(with_actors).await
            } else {
                Ok(GcsRows::default())
            }
        };
        let ((mut report, _), own, gcs) =
            tokio::join!(self.gather(nodes, want, NODES_WAIT_MAX), self.node_report(want), gcs);
        report.merge(own, want);
        let view = self.shared.cluster_view();
        report.gcs = match gcs {
            Ok(rows) => rows,
            Err(why) => {
                report.on_silent_control_store(&why);
                GcsRows { nodes: view.nodes.clone(), ..GcsRows::default() }
            }
        };
        report.gcs.replicas = self.shared.gcs_status();
        if want.has_usage()
            && let Some(warning) = self.shared.cluster.misplacement()
        {
            report.warnings.push(warning);
        }
        report
    }

    async fn node_report(self: &Rc<Self>, want: &Want) -> Report {
        let shared = &self.shared;
        let node = self.shared.spec.id;
        let has_stopped_target = self.carry_out(want);
        let workers = match want {
            Want::Logs(..) | Want::StopJob(_) | Want::StopNode(_) | Want::Demand => Vec::new(),
            Want::Flush(job) => {
                let mut workers = shared.router.processes();
                workers.retain(|worker| shared.processes.code_of(*worker).is_some_and(|code| code.job == *job));
                workers
            }
            _ => shared.router.processes(),
        };
        let processes = workers.into_iter().map(|worker| Reporter::Process(ProcessId { node, worker })).collect();
        let (mut report, missing) = self.gather(processes, want, PROCESSES_WAIT_MAX).await;
        // The history is read after the processes have answered, since each sends its last batch before its answer.
        report.merge(self.history.borrow().report(want), want);
        report.merge(self.inherited.borrow().report(want), want);
        if *want == Want::Demand {
            let demand = self.demand().await;
            report.nodes.push(NodeUsage {
                node,
                free: Default::default(),
                store: Default::default(),
                is_draining: false,
                waiting: Vec::new(),
                demand,
            });
        }
        report.logs.dropped += shared.addresses.backlog.dropped_lines.load(Relaxed);
        report.is_found |= has_stopped_target;
        let lost = shared.addresses.backlog.dropped_batches.load(Relaxed);
        if lost > 0 {
            report
                .warnings
                .push(format!("node {} has dropped {lost} batches of events and counts under load", node.short()));
        }
        if want.has_usage() {
            if shared.replicas.kept().is_some_and(|kept| !super::restart::has_saved_node(kept.path())) {
                report.warnings.push(format!("the --gcs-folder of node {} is gone; replace the node", node.short()));
            }
            if !shared.folder.socket().exists() {
                let node = node.short();
                let folder = shared.folder.path().display();
                report.warnings.push(format!(
                    "the run directory {folder} of node {node} is gone, so it can start no program; restart the node"
                ));
            }
            report.metrics.extend(self.history.borrow().counters(node));
            let demanded = self.demand().await.map(|demand| demand.total()).unwrap_or_default();
            for (resource, waiting) in demanded.iter() {
                let help = "Resources that tasks, actors and placement groups wait for.";
                let short_id = node.short();
                let labels = [("node", &*short_id), ("resource", resource)];
                report.metrics.push(Series::of_runtime("resources_demanded", help, &labels, waiting.units()));
            }
            let spill_folder = shared.lifecycle.options.spill_dir.clone().unwrap_or_else(std::env::temp_dir);
            report.metrics.extend(actinic_actors_wire::state::machine::metrics(node, &spill_folder));
            self.add_usage(&mut report, missing).await;
            self.add_gpu_metrics(&mut report).await;
        }
        report
    }

    async fn add_gpu_metrics(&self, report: &mut Report) {
        let node = self.shared.spec.id;
        let units = self.shared.spec.resources.of(GPU).units();
        if units == 0.0 {
            return;
        }
        let processes = report.workers.clone();
        match timeout(GPUS_WAIT_MAX, spawn::blocking(move || gpu_metrics::measure(node, units, &processes))).await {
            Ok(Ok(metrics)) => report.metrics.extend(metrics),
            _ => report
                .warnings
                .push(format!("the GPUs of node {} have not answered in {GPUS_WAIT_MAX:?}", node.short())),
        }
    }

    async fn demand(&self) -> Option<NodeDemand> {
        let shared = &self.shared;
        let mut demand = shared.addresses.demand().await?;
        let has_programs = !shared.processes.jobs().is_empty() || !shared.submissions.running().is_empty();
        demand.is_busy |= has_programs;
        demand.waiting.extend(shared.submissions.waiting());
        Some(demand)
    }

    /// Carries out `want` if it is a command. Returns whether the command has stopped this node or one of its jobs.
    fn carry_out(self: &Rc<Self>, want: &Want) -> bool {
        let shared = self.shared.clone();
        match *want {
            Want::KillActor(actor) => {
                let end = ActorRequest::End { actor, reason: "it was killed".to_owned(), drain: false };
                shared.actors(ActorManagerEvent::Request(ProcessId::manager(shared.spec.id), None, end));
                false
            }
            Want::StopNode(node) if node == shared.spec.id => {
                spawn::local(async move {
                    // The pause lets the answer leave before the node stops.
                    sleep(Duration::from_millis(100)).await;
                    shared.lifecycle.stop();
                });
                true
            }
            Want::StopJob(job) => {
                let is_of_job =
                    |driver: &WorkerId| shared.processes.code_of(*driver).is_some_and(|code| code.job == job);
                let Some(driver) = self.drivers.borrow().keys().copied().find(is_of_job) else { return false };
                let Some(pid) = self.drivers.borrow()[&driver].and_then(Pid::from_raw) else { return false };
                shared.gcs.job_finished(job, JobOutcome::Stopped);
                let _ = kill_process(pid, Signal::TERM);
                spawn::local(async move {
                    sleep(STOP_GRACE).await;
                    // While the connection is open, the process id is still that of the driver.
                    if shared.router.has_process(driver) {
                        let _ = kill_process(pid, Signal::KILL);
                    }
                });
                true
            }
            _ => false,
        }
    }

    async fn add_usage(&self, report: &mut Report, missing: SortedSet<Reporter>) {
        let shared = self.shared.clone();
        let node = self.shared.spec.id;
        let mut pids: SortedMap<WorkerId, u32> = match shared.addresses.workers().await {
            Some((_, pids)) => pids.into_iter().collect(),
            None => SortedMap::new(),
        };
        for (driver, pid) in self.drivers.borrow().iter() {
            if let Some(pid) = pid {
                pids.insert(*driver, *pid as u32);
            }
        }
        for reporter in missing {
            let Reporter::Process(process) = reporter else { continue };
            let job = shared.processes.code_of(process.worker).map(|code| code.job);
            let pid = pids.get(&process.worker).copied().unwrap_or(0);
            let row = WorkerRow::of(process, job, pid);
            report.workers.push(WorkerRow { state: "UNRESPONSIVE".to_owned(), ..row });
        }
        report.workers.push(WorkerRow::of(ProcessId::manager(node), None, std::process::id()));
        report.missing_builds = shared.addresses.missing_builds().await;
        let status = shared.addresses.status().await;
        let own_status = status.nodes.into_iter().find(|listed| listed.spec.id == node);
        let load = own_status.map(|own| own.load).unwrap_or_default();
        let is_draining = load.draining.is_some();
        let obstacles = load.draining.unwrap_or_default();
        let waiting = obstacles.into_iter().chain(status.waiting);
        report.stuck.extend(status.unschedulable.into_iter().take(WAITING_LISTED_MAX));
        report.nodes.push(NodeUsage {
            node,
            free: load.free,
            store: status.objects,
            is_draining,
            waiting: waiting.take(WAITING_LISTED_MAX).collect(),
            demand: None,
        });
        let reading = spawn::blocking(move || shard_rows(&shared));
        report.shards = match timeout(Duration::from_secs(1), reading).await {
            Ok(Ok(rows)) => rows,
            _ => Vec::new(),
        };
    }
}

/// The rows of this node's replicas. This function blocks.
fn shard_rows(shared: &NodeShared) -> Vec<ShardRow> {
    let Some(server) = shared.replicas.server() else { return Vec::new() };
    let mut rows = Vec::new();
    for shard in 0..shared.gcs_addresses().len() {
        if let Some(status) = server.replica(shard)
            && let Some(row) = shard_row(shared, shard, &status)
        {
            rows.push(row);
        }
    }
    rows
}

/// `None` for a replica that its group has removed. Such a replica gets no further entry, so its own list of voters can be outdated.
fn shard_row(shared: &NodeShared, shard: usize, status: &ReplicaStatus) -> Option<ShardRow> {
    let is_voter = shared.cluster_view().row.voters.get(shard).is_some_and(|voters| voters.contains_key(&status.id));
    let is_joining = status.voters.is_empty() && status.leader.is_some();
    let role = if status.leads {
        "LEADER"
    } else if is_voter {
        "FOLLOWER"
    } else if is_joining || status.learners.contains(&status.id) {
        "LEARNER"
    } else {
        return None;
    };
    Some(ShardRow {
        shard: shard as u64,
        node: Some(shared.spec.id),
        address: shared.spec.address.clone(),
        role: role.to_owned(),
        term: Some(status.term),
        committed: Some(status.committed),
        applied: Some(status.applied),
        lag: None,
        log_bytes: Some(status.log_bytes as u64),
    })
}
