//! The core of the [`WorkerPool`](super::WorkerPool): assigns workers to leases, and decides when workers start and end.
//!
//! # Rules
//!
//! - A worker serves one lease at a time. The lease must be of the worker's job and need the variables that the worker was started with.
//! - An actor without resource demands has a worker of its own, up to a budget of the node. The next actor gets that worker once
//!   nothing of the previous actor is left there. Beyond the budget, or on request, such actors share workers. A job has one shared
//!   worker for each CPU of the node, and the next actor goes to the worker with the fewest actors.
//! - An idle worker is used before a new one is started. One worker is started for each waiting lease, and some in advance when a
//!   job arrives.
//! - A worker that hosted an actor with resource demands gets no further lease. It ends once no other process needs its objects. The
//!   same applies to a worker that may still run tasks of a lost owner, because the next task would wait for them.
//! - A worker that has been idle for longer than the limit is asked whether it may exit, but a job keeps as many idle workers as it
//!   started in advance. A worker may not exit while other processes need its objects, or while tasks, actors or placement groups that
//!   it created still exist. On a drained node, each question also lets the worker hand its objects over.
//! - A worker that has had a GPU ends before that GPU goes to another process (`gpu_memory`).
//! - If [`FAILURES_MAX`] workers of a job in a row end before they are ready, the job gets no workers here for [`SUSPENSION_TICKS`]
//!   ticks, and its demands spill to other nodes.
//! - While the driver's node is disconnected, no workers are started in advance. If the driver's node is dead, the job has ended.
//!
//! # Invariants
//!
//! - A lease has at most one worker, and a worker has at most one lease unless it hosts actors without resource demands.
//! - The workers of a job end with the job. The job of a detached actor has no end: the pool forgets that job once it has no workers.
//! - An executable is reported as unused when neither a job nor a detached actor needs it.

mod assignment;
pub mod exits;
mod fetch;
mod gpu_memory;
mod spread;

use std::{collections::VecDeque, time::Duration};

use actinic_actors_base::{
    options::Variables,
    recent::Recent,
    sorted::{OrderBy, SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ExecutableHash, JobCode, LeaseEnd, LeaseId, SpreadMessage};
use actinic_gcs::{JobId, Millis, NodeId, WorkerId};

pub use self::{assignment::Need, gpu_memory::LEAVE_TICKS_MAX};
use self::{
    fetch::{Fetch, KeptExecutable},
    gpu_memory::GpuMemory,
    spread::Spread,
};
use crate::node::settings::IDLE_WORKER_TIMEOUT;

/// Failed starts in a row after which a job gets no workers for a while.
pub const FAILURES_MAX: u32 = 3;
/// Ticks without workers for a job after too many failed starts. The cause, such as a full disk, may be gone afterwards.
pub const SUSPENSION_TICKS: u32 = 30;
/// Interval at which a retired worker is asked whether it may exit.
///
/// The ticks come once a second. If this interval were a full second, the jitter of the ticks would skip every other question.
const RETIRED_MS: u64 = 900;
/// The reason why a lease of an ended job gets no worker.
const JOB_ENDED: &str = "its job has ended";
/// The maximum number of times that the pause of `SUSPENSION_TICKS` ticks is doubled while starts keep failing.
const ROUNDS_MAX: u32 = 5;
/// The maximum number of a job's workers that start at the same time, per CPU of the node. With this limit, short tasks without a
/// demand for CPUs finish in the first workers, and need no further workers.
pub const STARTING_MAX: usize = 4;

/// The actions that the core requests from the `WorkerPool` actor.
#[derive(Debug, PartialEq, Eq)]
pub enum WorkerPoolEffect {
    /// Start a worker process. If the executable is missing, call [`WorkerPoolCore::on_code_missing`].
    Start(WorkerId, Box<JobCode>),
    /// Report to the local scheduler that the lease has a worker.
    Assign(LeaseId, WorkerId),
    Stop(WorkerId),
    /// Ask the worker whether it may exit, with a number for the question. [`WorkerPoolCore::on_may_end`] takes the answer.
    AskToExit(WorkerId, u64),
    /// Like `AskToExit`, for a retired worker. Calls and tasks that still run in the worker do not prevent its exit.
    AskRetiredToExit(WorkerId, u64),
    /// Request the next chunk of an executable from a node.
    Fetch(ExecutableHash, NodeId),
    /// Send a message about the sources of an executable to a node.
    Spread(NodeId, ExecutableHash, SpreadMessage),
    /// Delete a partially received executable.
    DropPieces(ExecutableHash),
    /// Workers of the job fail to start here, for this reason. Errors for waiting leases follow.
    CannotRunJob(JobId, String),
    /// The job may start workers again.
    Fit(JobId),
    /// No worker is available for the lease, for this reason.
    NoWorker(LeaseId, String),
    /// No job needs this executable any more.
    Unused(ExecutableHash),
    /// The job has ended because its driver's node has died. That node cannot report the end itself.
    JobEnded(JobId),
    /// The worker has not ended in time. Its GPUs go to other processes, although it may hold memory there.
    KeepsGpuMemory(WorkerId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum WorkerPhase {
    Starting,
    Idle(Millis),
    Serving(LeaseId),
    /// Hosts one actor, and ends with it.
    Hosting(LeaseId),
    /// Hosts one actor without resource demands.
    Alone(LeaseId),
    /// The worker's actor, which had no resource demands, has ended. Its code may still run, or other processes may need its objects.
    Clearing,
    /// Hosts actors without resource demands. If the set is empty, it has been empty since the given time.
    Sharing(SortedSet<LeaseId>, Millis),
    /// The worker's actor has ended, or the owner of its tasks was lost. The time is that of the last `AskRetiredToExit` or its answer.
    Retired(Millis),
}

struct Worker {
    job: JobId,
    phase: WorkerPhase,
    /// The worker's variables, in addition to those of the job.
    variables: Variables,
    /// Whether the worker has served a lease. If so, other processes may need objects that it owns.
    used: bool,
    /// The number of the open question whether the worker may exit.
    asked: Option<u64>,
}

/// A time in which a job gets no workers.
struct Suspension {
    reason: String,
    ticks_left: u32,
}

struct Job {
    code: JobCode,
    waiting: VecDeque<(LeaseId, Need)>,
    failures: u32,
    /// How many times in a row the job was suspended.
    rounds: u32,
    /// The number of workers that the job starts in advance.
    ahead: usize,
    suspended: Option<Suspension>,
    /// The number of consecutive calls of `on_alive` in which the driver's node was neither connected nor alive.
    missed_lists: u32,
}

impl Job {
    /// Stops starting workers of this job for a while.
    fn give_up(&mut self, id: JobId, why: &str, effects: &mut Vec<WorkerPoolEffect>) {
        effects.push(WorkerPoolEffect::CannotRunJob(id, why.to_owned()));
        let waiting = std::mem::take(&mut self.waiting);
        effects.extend(waiting.into_iter().map(|(lease, _)| WorkerPoolEffect::NoWorker(lease, why.to_owned())));
        // The time doubles with each failure. Otherwise, with many nodes, some node would always be about to try again.
        let ticks_left = SUSPENSION_TICKS << self.rounds.min(ROUNDS_MAX);
        self.suspended = Some(Suspension { reason: why.to_owned(), ticks_left });
        self.rounds += 1;
    }
}

pub struct WorkerPoolCore {
    workers: SortedMap<WorkerId, Worker>,
    jobs: SortedMap<JobId, Job>,
    last_worker_number: u32,
    questions: u64,
    /// The maximum number of shared workers of one job.
    hosts_max: usize,
    /// The budget of workers for single actors without resource demands.
    alone_max: usize,
    /// An idle worker is asked whether it may exit after this time.
    idle_ms_max: u64,
    fetches: SortedMap<ExecutableHash, Fetch>,
    spread: Spread,
    /// Executables of detached actors.
    keeps: SortedMap<ExecutableHash, KeptExecutable>,
    node: NodeId,
    /// Other connected nodes.
    connected: SortedSet<NodeId>,
    /// Jobs that have ended lately.
    ended: Recent<JobId, (), 1_024>,
    /// Whether the node is drained. If so, workers without a lease are not kept.
    is_draining: bool,
    gpus: GpuMemory,
}

impl WorkerPoolCore {
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            workers: SortedMap::new(),
            jobs: SortedMap::new(),
            last_worker_number: 0,
            questions: 0,
            hosts_max: 1,
            alone_max: 0,
            idle_ms_max: IDLE_WORKER_TIMEOUT.as_millis() as u64,
            fetches: SortedMap::new(),
            spread: Spread::default(),
            keeps: SortedMap::new(),
            node,
            connected: SortedSet::new(),
            ended: Recent::default(),
            is_draining: false,
            gpus: GpuMemory::default(),
        }
    }

    /// Whether a worker may host several actors.
    #[must_use]
    pub fn is_shared(&self, worker: WorkerId) -> bool {
        self.workers.get(&worker).is_some_and(|worker| matches!(worker.phase, WorkerPhase::Sharing(..)))
    }

    /// Sets how long a worker may be idle.
    #[must_use]
    pub fn with_idle_max(mut self, idle: Duration) -> Self {
        self.idle_ms_max = u64::try_from(idle.as_millis()).unwrap_or(u64::MAX);
        self
    }

    /// Sets the number of workers per job that host actors without resource demands; at least 1.
    #[must_use]
    pub fn with_hosts_max(mut self, hosts: usize) -> Self {
        self.hosts_max = hosts.max(1);
        self
    }

    /// Sets how many actors without resource demands get a worker of their own.
    #[must_use]
    pub fn with_alone_max(mut self, workers: usize) -> Self {
        self.alone_max = workers;
        self
    }

    /// Returns a new number for a process of this node.
    pub fn next_worker_id(&mut self) -> WorkerId {
        self.last_worker_number += 1;
        WorkerId(self.last_worker_number)
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// The drain of the node begins or is cancelled.
    pub fn on_draining(&mut self, is_draining: bool) {
        self.is_draining = is_draining;
    }

    /// A job needs workers. Starts `ahead` workers in advance.
    pub fn on_job(&mut self, code: &JobCode, ahead: usize, effects: &mut Vec<WorkerPoolEffect>) {
        let job = code.job;
        self.jobs.entry(job).or_insert_with(|| Job {
            code: code.clone(),
            waiting: VecDeque::new(),
            failures: 0,
            rounds: 0,
            ahead,
            suspended: None,
            missed_lists: 0,
        });
        self.start_missing(job, effects);
    }

    /// A lease needs a worker.
    pub fn on_need(
        &mut self,
        lease: LeaseId,
        need: impl Into<Need>,
        code: &JobCode,
        effects: &mut Vec<WorkerPoolEffect>,
    ) {
        let need = need.into();
        if need.gpus.is_empty() {
            self.find_worker(lease, need, code, effects);
        } else {
            self.gpus.on_need(lease, need, code.clone());
            self.admit_to_gpus(effects);
        }
    }

    /// Assigns a worker to a lease, or starts one for it.
    fn find_worker(&mut self, lease: LeaseId, need: Need, code: &JobCode, effects: &mut Vec<WorkerPoolEffect>) {
        if self.ended.contains(&code.job) && !code.driver.is_manager() {
            // The demand comes from a worker that is about to end with its job.
            effects.push(WorkerPoolEffect::NoWorker(lease, JOB_ENDED.to_owned()));
            return;
        }
        let ahead = 0;
        self.on_job(code, ahead, effects);
        let Some(job) = self.jobs.get(&code.job) else { return };
        if let Some(Suspension { reason, .. }) = &job.suspended {
            effects.push(WorkerPoolEffect::NoWorker(lease, reason.clone()));
            return;
        }
        if let Some(id) = self.assign(code.job, lease, &need) {
            effects.push(WorkerPoolEffect::Assign(lease, id));
            return;
        }
        if let Some(job) = self.jobs.get_mut(&code.job) {
            job.waiting.push_back((lease, need));
        }
        self.start_missing(code.job, effects);
    }

    /// A worker is ready for tasks.
    pub fn on_ready(&mut self, now: Millis, worker: WorkerId, effects: &mut Vec<WorkerPoolEffect>) {
        let Some(found) = self.workers.get_mut(&worker) else {
            effects.push(WorkerPoolEffect::Stop(worker));
            return;
        };
        found.phase = WorkerPhase::Idle(now);
        let job = found.job;
        let Some(job_state) = self.jobs.get_mut(&job) else {
            effects.push(WorkerPoolEffect::Stop(worker));
            return;
        };
        job_state.failures = 0;
        job_state.rounds = 0;
        self.serve(job, effects);
        // More leases may be waiting, since only a limited number of workers start at the same time.
        self.start_missing(job, effects);
    }

    /// A lease has ended. Its worker becomes idle or retires. If the lease had no worker yet, it stops waiting.
    pub fn on_ended(&mut self, now: Millis, lease: LeaseId, end: LeaseEnd, effects: &mut Vec<WorkerPoolEffect>) {
        self.gpus.on_ended(lease);
        for job in self.jobs.values_mut() {
            job.waiting.retain(|(waiting, _)| *waiting != lease);
        }
        let serves = |phase: &WorkerPhase| match phase {
            WorkerPhase::Serving(held) | WorkerPhase::Hosting(held) | WorkerPhase::Alone(held) => *held == lease,
            WorkerPhase::Sharing(leases, _) => leases.contains(&lease),
            WorkerPhase::Starting | WorkerPhase::Idle(_) | WorkerPhase::Clearing | WorkerPhase::Retired(_) => false,
        };
        let Some((id, worker)) = self.workers.iter_mut().find(|(_, worker)| serves(&worker.phase)) else { return };
        let id = *id;
        let job = worker.job;
        let is_spent = match worker.phase {
            // Another task or actor must not find state that the actor left in its process.
            WorkerPhase::Hosting(_) => true,
            // Another task or actor must not wait for abandoned tasks that still run in the worker.
            WorkerPhase::Serving(_) => end == LeaseEnd::Abandoned,
            _ => false,
        };
        if is_spent {
            worker.phase = WorkerPhase::Retired(now);
            self.questions += 1;
            worker.asked = Some(self.questions);
            effects.push(WorkerPoolEffect::AskRetiredToExit(id, self.questions));
        } else {
            match &mut worker.phase {
                WorkerPhase::Alone(_) => {
                    worker.phase = WorkerPhase::Clearing;
                    self.ask_to_exit(id, effects);
                }
                WorkerPhase::Sharing(leases, since) => {
                    leases.remove(&lease);
                    *since = now;
                }
                _ => worker.phase = WorkerPhase::Idle(now),
            }
        }
        if !self.jobs.contains_key(&job) {
            effects.push(WorkerPoolEffect::Stop(id));
            return;
        }
        self.serve(job, effects);
        self.admit_to_gpus(effects);
        self.start_missing(job, effects);
    }

    /// A worker process has ended.
    pub fn on_exit(&mut self, worker: WorkerId, reason: &str, effects: &mut Vec<WorkerPoolEffect>) {
        let Some(gone) = self.workers.remove(&worker) else { return };
        let Some(job) = self.jobs.get_mut(&gone.job) else { return };
        if gone.phase == WorkerPhase::Starting {
            job.failures += 1;
            if job.failures >= FAILURES_MAX {
                let why = format!("{FAILURES_MAX} workers in a row ended before they were ready; the last: {reason}");
                job.give_up(gone.job, &why, effects);
                return;
            }
        }
        self.start_missing(gone.job, effects);
    }

    /// A periodic list of the nodes that are alive, whether or not they are connected. If a driver's node is missing in two lists
    /// and not connected, its jobs have ended. One list is not enough, since that list may be older than the driver's node.
    pub fn on_alive(&mut self, alive: &SortedSet<NodeId>, effects: &mut Vec<WorkerPoolEffect>) {
        let is_alive = |node: &NodeId| *node == self.node || self.connected.contains(node) || alive.contains(node);
        // The job of a detached actor does not end with a driver.
        for job in self.jobs.values_mut().filter(|job| !job.code.driver.is_manager()) {
            job.missed_lists = if is_alive(&job.code.driver.node) { 0 } else { job.missed_lists + 1 };
        }
        let ended: Vec<JobId> = self.jobs.iter().filter(|(_, job)| job.missed_lists >= 2).map(|(id, _)| *id).collect();
        for job in ended {
            self.on_job_ended(job, effects);
            effects.push(WorkerPoolEffect::JobEnded(job));
        }
    }

    /// A job has ended; its workers end, too.
    pub fn on_job_ended(&mut self, job: JobId, effects: &mut Vec<WorkerPoolEffect>) {
        self.ended.insert(job, ());
        let job_state = self.jobs.remove(&job);
        let of_job = self.workers.iter().filter(|(_, worker)| worker.job == job);
        effects.extend(of_job.map(|(id, _)| WorkerPoolEffect::Stop(*id)));
        // Some of the job's workers may still wait for their executable.
        self.forget_starts(|worker, code| worker.is_some() && code.job == job, effects);
        let is_starting_for_job = |worker: &Worker| worker.job == job && worker.phase == WorkerPhase::Starting;
        self.workers.retain(|_, worker| !is_starting_for_job(worker));
        let Some(job_state) = job_state else { return };
        // The lease of an actor belongs to its manager, which waits for this answer.
        for (lease, _) in job_state.waiting {
            effects.push(WorkerPoolEffect::NoWorker(lease, JOB_ENDED.to_owned()));
        }
        if job_state.suspended.is_some() {
            effects.push(WorkerPoolEffect::Fit(job));
        }
        self.report_if_unused(job_state.code.exe, effects);
    }

    fn report_if_unused(&self, exe: ExecutableHash, effects: &mut Vec<WorkerPoolEffect>) {
        if !self.keeps.contains_key(&exe) && self.jobs.values().all(|job| job.code.exe != exe) {
            effects.push(WorkerPoolEffect::Unused(exe));
        }
    }

    /// Forgets each job of detached actors that has no workers. Such a job begins anew with its next lease. A job with failed starts is
    /// kept, so that each further pause is longer.
    fn forget_detached(&mut self, effects: &mut Vec<WorkerPoolEffect>) {
        let mut unused_jobs = Vec::new();
        for (id, job) in &self.jobs {
            let is_idle = job.waiting.is_empty() && job.rounds == 0 && job.suspended.is_none();
            let is_detached = job.code.driver.is_manager();
            if is_idle && is_detached && self.workers.values().all(|worker| worker.job != *id) {
                unused_jobs.push(*id);
            }
        }
        for id in unused_jobs {
            let Some(job) = self.jobs.remove(&id) else { continue };
            self.report_if_unused(job.code.exe, effects);
        }
    }

    /// A tick: idle workers may exit, and jobs with failed starts may try again.
    pub fn on_time(&mut self, now: Millis, effects: &mut Vec<WorkerPoolEffect>) {
        self.forget_detached(effects);
        self.fetch_missing(effects);
        for (id, job) in &mut self.jobs {
            let Some(suspension) = &mut job.suspended else { continue };
            suspension.ticks_left -= 1;
            if suspension.ticks_left == 0 {
                job.suspended = None;
                job.failures = 0;
                effects.push(WorkerPoolEffect::Fit(*id));
            }
        }
        self.ask_retired(now, effects);
        self.on_gpu_tick(effects);
        let mut idle_by_job: SortedMap<JobId, usize> = SortedMap::new();
        let mut to_ask = Vec::new();
        for (id, worker) in &self.workers {
            let since = match &worker.phase {
                WorkerPhase::Idle(since) => *since,
                WorkerPhase::Sharing(leases, since) if leases.is_empty() => *since,
                WorkerPhase::Clearing => {
                    to_ask.push(*id);
                    continue;
                }
                _ => continue,
            };
            let is_surplus = if worker.variables.is_empty() {
                let keep = self.jobs.get(&worker.job).map_or(0, |job| self.kept(job));
                let idle_so_far = idle_by_job.entry(worker.job).or_insert(0);
                *idle_so_far += 1;
                *idle_so_far > keep
            } else {
                true
            };
            let is_overdue = now.0 >= since.0.saturating_add(self.idle_ms_max);
            if is_surplus && (self.is_draining || is_overdue) {
                to_ask.push(*id);
            }
        }
        for id in to_ask {
            self.ask_to_exit(id, effects);
        }
    }

    fn ask_to_exit(&mut self, id: WorkerId, effects: &mut Vec<WorkerPoolEffect>) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        if worker.asked.is_some() {
            return;
        }
        self.questions += 1;
        worker.asked = Some(self.questions);
        effects.push(match worker.phase {
            WorkerPhase::Retired(_) => WorkerPoolEffect::AskRetiredToExit(id, self.questions),
            _ => WorkerPoolEffect::AskToExit(id, self.questions),
        });
    }

    fn ask_retired(&mut self, now: Millis, effects: &mut Vec<WorkerPoolEffect>) {
        let mut silent = Vec::new();
        for (id, worker) in &mut self.workers {
            let WorkerPhase::Retired(since) = &mut worker.phase else { continue };
            if worker.asked.is_some() && now.0 >= since.0.saturating_add(self.idle_ms_max) {
                silent.push(*id);
            } else if worker.asked.is_none() && now.0 >= since.0.saturating_add(RETIRED_MS) {
                *since = now;
                self.questions += 1;
                worker.asked = Some(self.questions);
                effects.push(WorkerPoolEffect::AskRetiredToExit(*id, self.questions));
            }
        }
        for id in silent {
            self.workers.remove(&id);
            effects.push(WorkerPoolEffect::Stop(id));
        }
    }

    /// A worker answered whether it may exit. The worker stays if it has received a lease since the question. If it may not exit, it is
    /// asked again after another full idle period.
    pub fn on_may_end(
        &mut self,
        now: Millis,
        id: WorkerId,
        question: u64,
        may_exit: bool,
        effects: &mut Vec<WorkerPoolEffect>,
    ) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        if worker.asked != Some(question) {
            return;
        }
        worker.asked = None;
        match &mut worker.phase {
            WorkerPhase::Idle(since) => *since = now,
            WorkerPhase::Sharing(leases, since) if leases.is_empty() => *since = now,
            WorkerPhase::Retired(since) => *since = now,
            // Nothing of the last actor is left, so the worker stays for the next actor instead of exiting.
            WorkerPhase::Clearing if may_exit && !self.is_draining => {
                worker.phase = WorkerPhase::Sharing(SortedSet::new(), now);
                let job = worker.job;
                self.serve(job, effects);
                return;
            }
            WorkerPhase::Clearing => {}
            _ => return,
        }
        if may_exit {
            self.workers.remove(&id);
            effects.push(WorkerPoolEffect::Stop(id));
        }
    }

    /// The number of workers to keep even if no lease waits.
    fn kept(&self, job: &Job) -> usize {
        let driver_node = job.code.driver.node;
        let is_driver_reachable = || driver_node == self.node || self.connected.contains(&driver_node);
        if !self.is_draining && is_driver_reachable() {
            job.ahead
        } else {
            0
        }
    }

    // --- getters ---------------------------------------------------------------------------------------------------

    /// The job of a worker.
    #[must_use]
    pub fn code_of(&self, worker: WorkerId) -> Option<&JobCode> {
        self.workers.get(&worker).and_then(|worker| self.jobs.get(&worker.job)).map(|job| &job.code)
    }

    /// The variables of a worker, in addition to those of its job.
    #[must_use]
    pub fn variables_of(&self, worker: WorkerId) -> Variables {
        self.workers.get(&worker).map(|worker| worker.variables.clone()).unwrap_or_default()
    }

    /// Number of workers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.workers.len()
    }

    /// Whether the pool has no workers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        let leases = |phase: &WorkerPhase| match phase {
            WorkerPhase::Serving(lease) | WorkerPhase::Alone(lease) | WorkerPhase::Hosting(lease) => vec![*lease],
            WorkerPhase::Sharing(leases, _) => leases.iter().copied().collect(),
            WorkerPhase::Starting | WorkerPhase::Idle(_) | WorkerPhase::Clearing | WorkerPhase::Retired(_) => {
                Vec::new()
            }
        };
        let mut serving: Vec<LeaseId> = self.workers.values().flat_map(|worker| leases(&worker.phase)).collect();
        serving.order();
        let count = serving.len();
        serving.dedup();
        assert_eq!(serving.len(), count, "a lease has one worker");
        for job in self.jobs.values() {
            assert!(
                job.waiting.iter().all(|(lease, _)| serving.binary_search(lease).is_err()),
                "a lease with a worker does not wait for one"
            );
        }
    }
}

#[cfg(test)]
mod tests;
