//! `SubmissionRunner`: runs submitted programs as drivers, and starts them again after the loss of their node.
//! The module `core` makes the decisions.
//!
//! Every node has a runner. It runs on a thread of its own, since it waits for the control store. The runner has no timer: it makes a pass
//! over the unfinished records after each change of a record or of the nodes.

mod attempt;
mod core;
pub(super) mod intake;
pub mod package;
pub(super) mod table;
pub mod upload;

use std::{
    io,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
        Arc, OnceLock,
    },
};

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::{
    protocol::{ClassSpec, ExecutableHash, JobCode, JobShare, ProcessId},
    state::{
        archive::submissions::SubmissionArchive,
        now_us,
        submission::{Submission, SubmissionState},
    },
};
use actinic_gcs::{
    spec::{JobOutcome, NodeDeath, NodeState},
    JobId, NodeId,
};
use actix::prelude::*;
use parking_lot::Mutex;
use rustix::process::{kill_process_group, Pid, Signal};

pub(super) use self::attempt::STOP_GRACE;
use self::core::RunnerView;
use super::{worker_pool::WorkerPoolEvent, NodeShared};

/// The environment variable with the id of the submission that has started a process.
const ID_VARIABLE: &str = "ACTINIC_SUBMISSION";
/// The value of `Submissions::missed` after a failed pass. It differs from every real count, so `catch_up` requests another pass.
const MISSED_AFTER_FAILURE: u64 = u64::MAX;

#[derive(Message)]
#[rtype(result = "()")]
enum RunnerEvent {
    Pass,
    /// A tool has uploaded a package.
    Received(ExecutableHash),
}

/// One execution of a submitted program (an attempt) on this node.
struct Run {
    package: ExecutableHash,
    group: OnceLock<Pid>,
    must_stop: AtomicBool,
    has_ended: AtomicBool,
    /// Why the node has killed the attempt.
    failure: OnceLock<String>,
    /// The jobs of the attempt that have not announced their outcome.
    jobs: Mutex<SortedSet<JobId>>,
    /// The failure of the first job that has failed.
    job_failure: OnceLock<String>,
}

impl Run {
    /// The record after the program has ended. A failed job fails the submission, even if the program exits with 0.
    fn ended(&self, record: &Submission, code: &Result<u8, String>) -> Submission {
        let exited = record.exited(code.clone(), now_us());
        match self.job_failure.get() {
            Some(why) if exited.state == SubmissionState::Succeeded => {
                exited.ended(SubmissionState::Failed, Some(why.clone()), now_us())
            }
            _ => exited,
        }
    }
}

/// The state that other components of the node share with the runner.
#[derive(Default)]
pub(super) struct Submissions {
    runner: OnceLock<Addr<SubmissionRunner>>,
    runs: Mutex<SortedMap<u64, Arc<Run>>>,
    /// The unfinished records of the last pass.
    open: Mutex<Vec<Submission>>,
    is_pass_due: AtomicBool,
    /// The count of missed changes at the last pass, or `MISSED_AFTER_FAILURE` if that pass has failed.
    missed: AtomicU64,
    is_closed: AtomicBool,
    /// The conditions of the queued submissions that no node meets. Only the first node with a voting replica lists them.
    unplaceable: Mutex<Vec<ClassSpec>>,
    history: OnceLock<SubmissionArchive>,
}

impl Submissions {
    fn send(&self, event: RunnerEvent) {
        if let Some(runner) = self.runner.get() {
            runner.do_send(event);
        }
    }

    /// Makes the node write each attempt that ends to `history`.
    pub(super) fn keep_history(&self, history: SubmissionArchive) {
        let _ = self.history.set(history);
    }

    /// Requests a pass.
    pub(super) fn wake(&self) {
        if self.runner.get().is_none() {
            return;
        }
        let was_due = self.is_pass_due.swap(true, SeqCst);
        if !was_due {
            self.send(RunnerEvent::Pass);
        }
    }

    pub(super) fn on_nodes_changed(&self, is_voter: bool) {
        if is_voter || !self.open.lock().is_empty() {
            self.wake();
        }
    }

    /// An executable or a package has arrived.
    pub(super) fn on_arrived(&self, file: ExecutableHash) {
        if self.open.lock().iter().any(|record| record.spec.package == file) {
            self.wake();
        }
    }

    /// Requests a pass if the last pass has failed, or if the subscription has missed changes since then.
    pub(super) fn catch_up(&self, missed: u64) {
        if self.missed.load(SeqCst) != missed {
            self.wake();
        }
    }

    /// The submissions that run here.
    pub(super) fn running(&self) -> Vec<u64> {
        let is_evicted = |run: &Run| self.is_closed() && run.has_ended.load(SeqCst);
        self.runs.lock().iter().filter(|(_, run)| !is_evicted(run)).map(|(id, _)| *id).collect()
    }

    /// The demand for further nodes.
    pub(super) fn waiting(&self) -> Vec<(ClassSpec, u32)> {
        self.unplaceable.lock().iter().map(|spec| (spec.clone(), 1)).collect()
    }

    fn package_of(&self, id: u64) -> Option<ExecutableHash> {
        self.runs.lock().get(&id).map(|run| run.package)
    }

    /// A driver of the submission `id` has started `job`.
    fn on_job(&self, id: u64, job: JobId) {
        if let Some(run) = self.runs.lock().get(&id) {
            run.jobs.lock().insert(job);
        }
    }

    /// A driver announces the outcome of its job. The driver waits for the reply, so this precedes the exit of its program.
    pub(super) fn on_job_outcome(&self, job: JobId, outcome: &JobOutcome) {
        for run in self.runs.lock().values() {
            let is_of_run = run.jobs.lock().remove(&job);
            if is_of_run && let JobOutcome::Failed { message } = outcome {
                run.job_failure.get_or_init(|| format!("job {} has failed: {message}", job.0));
            }
        }
    }

    /// Sends a signal to the processes of all attempts.
    pub(super) fn signal(&self, signal: Signal) {
        for group in self.runs.lock().values().filter_map(|run| run.group.get()) {
            // Fails if the program has just ended.
            let _ = kill_process_group(*group, signal);
        }
    }

    /// Kills the attempts of a package. They fail with the reason `why`.
    pub(super) fn fail_runs_of(&self, package: ExecutableHash, why: &str) {
        for run in self.runs.lock().values().filter(|run| run.package == package) {
            run.failure.get_or_init(|| why.to_owned());
            if let Some(group) = run.group.get() {
                let _ = kill_process_group(*group, Signal::KILL);
            }
        }
    }

    /// Marks the node as ending. From now on, no attempt starts, and none is recorded as ended.
    pub(super) fn close(&self) {
        self.is_closed.store(true, SeqCst);
    }

    /// The node is about to end. Stops its programs as `actinic job stop` does, and waits for them. They count as lost with the node.
    pub(super) async fn evict(&self) {
        self.close();
        let runs: Vec<Arc<Run>> = self.runs.lock().values().cloned().collect();
        for run in &runs {
            run.must_stop.store(true, SeqCst);
        }
        while !runs.iter().all(|run| run.has_ended.load(SeqCst)) {
            actix_rt::time::sleep(attempt::POLL).await;
        }
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }
}

struct SubmissionRunner {
    shared: Arc<NodeShared>,
    /// The packages that the worker pool keeps for this runner.
    kept: SortedSet<ExecutableHash>,
}

/// The packages of the unfinished submissions. This function blocks.
pub(super) fn open_packages(shared: &NodeShared) -> io::Result<Vec<ExecutableHash>> {
    let open = table::open(&shared.gcs)?;
    Ok(open.into_iter().map(|record| record.spec.package).collect())
}

/// Starts the runner, and returns its thread.
pub(super) fn start(shared: &Arc<NodeShared>) -> Arbiter {
    let arbiter = Arbiter::new();
    let runner = SubmissionRunner { shared: shared.clone(), kept: SortedSet::new() };
    let address = SubmissionRunner::start_in_arbiter(&arbiter.handle(), |_| runner);
    let _ = shared.submissions.runner.set(address);
    let weak = Arc::downgrade(shared);
    shared.gcs.subscribe(table::changes(), move |_| {
        if let Some(shared) = &weak.upgrade() {
            shared.submissions.wake();
        }
    });
    shared.submissions.wake();
    arbiter
}

impl SubmissionRunner {
    fn pass(&mut self) -> io::Result<()> {
        let shared = self.shared.clone();
        let open = table::open(&shared.gcs)?;
        // Store the records before the view is built. Then a package that arrives is either in the view, or causes another pass.
        shared.submissions.open.lock().clone_from(&open);
        let view = self.view(&open)?;
        *shared.submissions.unplaceable.lock() = self.unplaceable(&open);
        let plan = self::core::plan(&view, &open);
        let unneeded = self.kept.iter().filter(|package| !plan.packages.contains_key(package));
        for package in unneeded {
            shared.pool(WorkerPoolEvent::Release(*package));
        }
        self.kept.retain(|package| plan.packages.contains_key(package));
        for (package, source) in plan.packages {
            self.keep(package, source);
        }
        for (before, after) in plan.changes {
            table::change(&shared.gcs, before.id, |stored| if *stored == before { Some(after.clone()) } else { None })?;
        }
        shared.submissions.runs.lock().retain(|id, _| open.iter().any(|record| record.id == *id));
        // `open` lacks the claims of this pass. A claim causes the next pass, which starts the program.
        // So the program starts even if the outcome of the claim was unknown.
        for record in open.iter().filter(|record| record.node == Some(view.me)) {
            self.start_attempt(record)?;
        }
        let runs = shared.submissions.runs.lock();
        for run in plan.stops.iter().filter_map(|id| runs.get(id)) {
            run.must_stop.store(true, SeqCst);
        }
        Ok(())
    }

    fn view(&self, open: &[Submission]) -> io::Result<RunnerView> {
        let shared = &self.shared;
        let mut named: SortedSet<NodeId> = SortedSet::new();
        for record in open {
            named.extend(record.holders.iter().copied());
            named.extend(record.node);
            named.extend(record.spec.home);
        }
        let living = shared.cluster_view();
        let mut dead = SortedSet::new();
        let mut left = SortedSet::new();
        for node in named {
            if living.nodes.binary_search_by_key(&node, |info| info.spec.id).is_ok() {
                continue;
            }
            // An unlisted node is looked up in the control store, since the list may lack a node that has just joined.
            let info = shared.gcs.node_info(node).map_err(io::Error::other)?;
            let state = info.map(|info| info.state);
            if state != Some(NodeState::Alive) {
                dead.insert(node);
            }
            if matches!(state, Some(NodeState::Dead { cause: NodeDeath::Left, .. })) {
                left.insert(node);
            }
        }
        Ok(RunnerView {
            me: shared.spec.id,
            cluster: NodeId(shared.membership.cluster),
            labels: shared.spec.labels.clone(),
            is_voter: shared.voters().contains(&shared.spec.id),
            is_draining: shared.lifecycle.draining.lock().contains(&shared.spec.id),
            slots: shared.lifecycle.options.submissions,
            dead,
            left,
            present: open
                .iter()
                .map(|record| record.spec.package)
                .filter(|package| shared.exes.has(*package))
                .collect(),
            now_us: now_us(),
        })
    }

    fn unplaceable(&self, open: &[Submission]) -> Vec<ClassSpec> {
        let living = self.shared.cluster_view();
        let is_first_voter = self.shared.voters().first() == Some(&self.shared.spec.id);
        if !is_first_voter {
            return Vec::new();
        }
        let mut unmet = Vec::new();
        for record in open.iter().filter(|record| record.state == SubmissionState::Queued) {
            let fits_somewhere = living.nodes.iter().any(|node| record.spec.labels.fits(&node.spec.labels));
            if !fits_somewhere {
                unmet.push(ClassSpec { labels: record.spec.labels.clone(), ..ClassSpec::default() });
            }
        }
        unmet
    }

    /// Lets the worker pool fetch and keep a package, like the executable of a detached actor.
    fn keep(&mut self, package: ExecutableHash, source: NodeId) {
        let is_new = self.kept.insert(package);
        if is_new {
            self.shared.pool(WorkerPoolEvent::Keep(Box::new(JobCode {
                job: JobId(0),
                exe: package,
                exe_bytes: 0,
                namespace: String::new(),
                driver: ProcessId::manager(source),
                cwd: String::new(),
                env: Vec::new(),
                functions: 0,
                share: JobShare::default(),
            })));
        }
    }

    fn start_attempt(&self, record: &Submission) -> io::Result<()> {
        let submissions = &self.shared.submissions;
        if submissions.is_closed() || submissions.runs.lock().contains_key(&record.id) {
            return Ok(());
        }
        let run = Arc::new(Run {
            package: record.spec.package,
            group: OnceLock::new(),
            must_stop: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            failure: OnceLock::new(),
            jobs: Mutex::default(),
            job_failure: OnceLock::new(),
        });
        submissions.runs.lock().insert(record.id, run.clone());
        let shared = self.shared.clone();
        let thread_record = record.clone();
        let thread = std::thread::Builder::new().name("actinic-attempt".to_owned());
        let started = thread.spawn(move || attempt::run(&shared, &thread_record, &run));
        if let Err(error) = started {
            submissions.runs.lock().remove(&record.id);
            return Err(error);
        }
        Ok(())
    }
}

impl Actor for SubmissionRunner {
    type Context = Context<Self>;
}

impl Handler<RunnerEvent> for SubmissionRunner {
    type Result = ();

    fn handle(&mut self, event: RunnerEvent, _: &mut Context<Self>) {
        let shared = self.shared.clone();
        if let RunnerEvent::Received(package) = event {
            // The next pass releases the package, unless a record needs it.
            self.keep(package, shared.spec.id);
            shared.submissions.wake();
            return;
        }
        shared.submissions.is_pass_due.store(false, SeqCst);
        if shared.submissions.is_closed() {
            return;
        }
        shared.submissions.missed.store(shared.gcs.missed(), SeqCst);
        if let Err(error) = self.pass() {
            if !shared.submissions.is_closed() {
                tracing::warn!(%error, "cannot read or change the submissions");
            }
            shared.submissions.missed.store(MISSED_AFTER_FAILURE, SeqCst);
        }
    }
}
