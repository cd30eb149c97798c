//! The owner's side of scheduling: which of its tasks goes to which leased worker.
//!
//! The [`core`] decides. [`TaskSubmitter`] guards it; the [core worker](crate::core_worker) carries out the effects.

pub mod core;
pub(super) mod sending;

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_gcs::{Millis, NodeId, PlacementGroupId, ResourceSet, TaskId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::core::{
    help::HelpedTask,
    ticks::{Activity, TickPace},
    TaskSubmitterCore, TaskSubmitterEffect,
};
use super::{
    ended_parents::ChildCancels, lineage::Lineage, node_link::NodeLink, objects::locality::inputs_of,
    peer_connections::PeerConnections, serialize::Values, streams::SentStreams, submitted_task::SubmittedTask,
    task_class::class_of, user_code::RunsUserCode,
};
use crate::{
    options::{RunSettings, TaskOptions},
    protocol::{ClassId, ClassSpec, DeadProcesses, LeaseId, ProcessId},
    runtime::task::{Task, TaskState},
    sorted::SortedMap,
};

/// Tick interval while tasks are queued.
const BUSY_TICK: Duration = Duration::from_millis(1);
/// Tick interval while tasks are running at workers, or tasks of other processes here.
pub(super) const WORK_TICK: Duration = Duration::from_millis(5);
/// Interval between the checks of a worker at rest. A request for a tick ends it early.
pub(super) const REST_TICK: Duration = Duration::from_millis(60);
/// Tick interval while this process holds leases.
const IDLE_TICK: Duration = Duration::from_millis(50);

type Core = TaskSubmitterCore<SubmittedTask>;
pub(super) type Effects = Vec<TaskSubmitterEffect<SubmittedTask>>;

struct State {
    core: Core,
    /// The class of tasks with default options.
    plain: ClassId,
    pace: TickPace,
    /// The number of tasks that were sent under each lease with `max_calls`.
    calls: SortedMap<LeaseId, u32>,
}

impl State {
    fn class_of(&mut self, task: &dyn Task) -> ClassId {
        spec_of(task).map_or(self.plain, |spec| self.core.class(&spec))
    }
}

/// `None` for the class of tasks with default options.
fn spec_of(task: &dyn Task) -> Option<ClassSpec> {
    let options =
        task.head().options.as_deref().filter(|options| !options.is_plain() || options.max_retries == Some(0));
    match (options, inputs_of(task).home()) {
        (None, None) => None,
        (_, near) => Some(ClassSpec { near, ..class_of(options) }),
    }
}

/// The tasks that this process has submitted to workers, and its leases.
pub struct TaskSubmitter {
    pub(super) link: Arc<NodeLink>,
    pub(super) peers: Arc<PeerConnections>,
    pub(super) values: Arc<Values>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) children: Arc<ChildCancels>,
    state: Mutex<State>,
    gpus: LeasedGpus,
    pub(super) streams: SentStreams,
    /// The task that this process took from its queue last. Locked before `state`.
    helped: Mutex<Option<Weak<dyn Task>>>,
    /// See [`NodeToWorker::Evicted`](actinic_actors_wire::protocol::NodeToWorker::Evicted).
    evicted: Mutex<DeadProcesses>,
    /// Wakes the thread that makes the ticks.
    wake: Notify,
    began: Instant,
}

impl RunsUserCode for TaskSubmitter {
    fn link(&self) -> &NodeLink {
        &self.link
    }
}

impl TaskSubmitter {
    pub(super) fn new(values: Arc<Values>, children: Arc<ChildCancels>) -> Self {
        let mut core = Core::at(values.link.me().node);
        let plain = core.class(&class_of(None));
        let state = Mutex::new(State { core, plain, pace: TickPace::default(), calls: SortedMap::new() });
        let (gpus, wake) = (LeasedGpus::default(), Notify::new());
        Self {
            state,
            gpus,
            link: values.link.clone(),
            peers: values.peers.clone(),
            values,
            lineage: children.lineage.clone(),
            children,
            streams: SentStreams::default(),
            helped: Mutex::default(),
            evicted: Mutex::default(),
            wake,
            began: Instant::now(),
        }
    }

    fn now(&self) -> Millis {
        Millis(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn decide(&self, event: impl FnOnce(&mut Core, &mut Effects)) -> Effects {
        let mut effects = Vec::new();
        event(&mut self.state.lock().core, &mut effects);
        effects
    }

    // --- events ------------------------------------------------------------------------------------------------------

    /// A task with all its arguments was submitted.
    pub(super) fn on_submit(&self, task: Arc<dyn Task>) -> Effects {
        let mut effects = Vec::new();
        let mut state = self.state.lock();
        let task = SubmittedTask(task);
        let class = state.class_of(&*task.0);
        state.core.on_submit(class, task, &mut effects);
        let first = state.core.settle_new(class, &mut effects);
        drop(state);
        if first || effects.is_empty() {
            self.wake();
        }
        effects
    }

    /// A worker was leased, and a route to it exists.
    pub(super) fn on_granted(&self, class: ClassId, lease: LeaseId, worker: ProcessId, gpus: Vec<u32>) -> Effects {
        self.gpus.insert(lease, gpus);
        let now = self.now();
        self.decide(|core, effects| core.on_granted(now, class, lease, worker, effects))
    }

    /// A task that is done was cancelled. If it was never sent, it may still be queued and keep its class in demand.
    pub(super) fn on_cancelled(&self) -> Effects {
        self.decide(|core, effects| core.on_cancelled(effects))
    }

    /// This worker has neither tasks nor actors.
    pub(super) fn on_parents_ended(&self) -> Effects {
        self.decide(|core, effects| core.on_parents_ended(effects))
    }

    pub(super) fn on_recalled(&self, lease: LeaseId) -> Effects {
        self.decide(|core, effects| core.on_recalled(lease, effects))
    }

    /// A lease is about to be returned to the node.
    pub(super) fn on_returned(&self, lease: LeaseId) {
        self.gpus.remove(lease);
        self.state.lock().calls.remove(&lease);
    }

    /// A task is about to be sent. If it is the last one that its worker may run, the lease ends after it.
    pub(super) fn on_call(&self, lease: LeaseId, options: &TaskOptions) -> Effects {
        let Some(max) = RunSettings::of(&options.labels).max_calls else { return Effects::new() };
        let calls = *self.state.lock().calls.entry(lease).and_modify(|calls| *calls += 1).or_insert(1);
        if calls >= max.get() {
            self.on_recalled(lease)
        } else {
            Effects::new()
        }
    }

    /// A task could not be sent to its worker. Returns it, unless it was no longer awaited.
    pub(super) fn on_not_sent(&self, lease: LeaseId, task: TaskId) -> (Option<Arc<dyn Task>>, Effects) {
        let (mut ended, now) = (None, self.now());
        let effects = self.decide(|core, effects| ended = core.on_not_sent(now, lease, task, effects));
        (ended.map(|ended| ended.0), effects)
    }

    /// A task has ended at its worker. Returns it, unless it was no longer awaited.
    pub(super) fn on_done(&self, lease: LeaseId, task: TaskId, ran_us: u64) -> (Option<Arc<dyn Task>>, Effects) {
        let (mut ended, now) = (None, self.now());
        let effects = self.decide(|core, effects| ended = core.on_done(now, lease, task, ran_us, effects));
        (ended.map(|ended| ended.0), effects)
    }

    /// The next lease of a class is granted on CPUs that other leases lend, or not.
    pub(super) fn on_cpus_lent(&self, class: ClassId, are_lent: bool) {
        self.state.lock().core.on_cpus_lent(self.now(), class, are_lent);
    }

    /// All tasks of a worker wait, and there are `count` of them; or some continue, if `count` is zero.
    pub(super) fn on_waiting_tasks(&self, lease: LeaseId, count: usize) -> Effects {
        let now = self.now();
        self.decide(|core, effects| core.on_waiting_tasks(now, lease, count, effects))
    }

    pub(super) fn on_long_loan(&self, lease: LeaseId) -> Effects {
        self.decide(|core, _| core.on_long_loan(lease))
    }

    pub(super) fn on_tasks_stolen(&self, lease: LeaseId, tasks: &[TaskId]) -> Effects {
        let now = self.now();
        self.decide(|core, effects| core.on_tasks_stolen(now, lease, tasks, effects))
    }

    pub(super) fn on_resource_shortage(&self, class: ClassId, node: NodeId, lacking: ResourceSet) -> Effects {
        self.decide(|core, effects| core.on_resource_shortage(class, node, lacking, effects))
    }

    pub(super) fn on_spread_nodes(&self, class: ClassId, nodes: &[NodeId]) -> Effects {
        self.decide(|core, effects| core.on_spread_nodes(class, nodes, effects))
    }

    pub(super) fn on_infeasible(&self, class: ClassId, reason: &str) -> Effects {
        self.decide(|core, effects| core.on_infeasible(class, reason, effects))
    }

    pub(super) fn on_unschedulable(&self, class: ClassId, reason: String) {
        self.state.lock().core.on_unschedulable(class, reason);
    }

    pub(super) fn on_group_removed(&self, group: PlacementGroupId) -> Effects {
        self.decide(|core, effects| {
            core.on_group_removed(group, effects);
            core.settle(effects);
        })
    }

    pub(super) fn on_node_died(&self, node: NodeId) {
        self.state.lock().core.on_node_died(node);
    }

    /// A worker has ended, or the connection to it. Returns the leases that it had, too.
    pub(super) fn on_worker_lost(&self, worker: ProcessId) -> (Vec<LeaseId>, Effects) {
        let mut leases = Vec::new();
        let effects = self.decide(|core, effects| {
            leases = core.leases_on(worker);
            core.on_process_died(worker, effects);
            core.settle(effects);
        });
        leases.iter().for_each(|lease| self.gpus.remove(*lease));
        (leases, effects)
    }

    /// All tasks of this process wait: takes an ordinary task that no worker has, so that this process runs it. The caller has the
    /// claim on it.
    pub(super) fn help(&self) -> Option<Arc<dyn Task>> {
        let mut discarded = Vec::new();
        // Locked throughout: two threads must not both take a task because of the same former one.
        let mut helped = self.helped.lock();
        let former = helped.as_ref().and_then(Weak::upgrade);
        let children = former.as_ref().and_then(|former| Some(former.head().children()?.latest())).unwrap_or_default();
        let state_of_former = Self::state_of(former.as_ref(), &children);
        let mut state = self.state.lock();
        let plain = state.plain;
        let task = state.core.help(plain, state_of_former, &mut discarded).map(|task| task.0);
        drop(state);
        if let Some(task) = &task {
            *helped = Some(Arc::downgrade(task));
        }
        drop(helped);
        // Without a lock: their destructors may run user code.
        drop((former, children, discarded));
        task
    }

    fn state_of(former: Option<&Arc<dyn Task>>, children: &[Arc<dyn Task>]) -> HelpedTask {
        let is_unfinished = |task: &Arc<dyn Task>| task.head().state() != TaskState::Done;
        match former.filter(|former| is_unfinished(former)) {
            None => HelpedTask::Ended,
            Some(former) => {
                let mut own = children.iter().filter(|child| child.head().parent == former.head().id);
                if own.any(is_unfinished) {
                    HelpedTask::WaitsForTasks
                } else {
                    HelpedTask::Unfinished
                }
            }
        }
    }

    // --- ticks -------------------------------------------------------------------------------------------------------

    /// Requests a tick.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits until a tick is requested.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// One tick. Returns the time until the next one; none without tasks and leases.
    pub(super) fn on_tick(&self) -> (Effects, Option<Duration>) {
        let (mut effects, now) = (Vec::new(), self.now());
        let State { core, pace, .. } = &mut *self.state.lock();
        core.on_time(now, &mut effects);
        let pause = pace.on_tick(core).map(|activity| match activity {
            Activity::Queueing => BUSY_TICK,
            Activity::Working => WORK_TICK,
            Activity::Holding => IDLE_TICK,
            Activity::AtRest => REST_TICK,
        });
        (effects, pause)
    }

    // --- queries -----------------------------------------------------------------------------------------------------

    /// Whether any task is queued, or any worker is leased.
    pub(super) fn uses_workers(&self) -> bool {
        self.state.lock().core.uses_workers()
    }

    /// Whether any task is queued, or at a worker.
    pub(super) fn has_tasks(&self) -> bool {
        let state = self.state.lock();
        state.core.has_queued() || state.core.has_under_way()
    }

    /// Whether an ordinary task waits for a worker.
    pub(super) fn has_queued_plain(&self) -> bool {
        let state = self.state.lock();
        state.core.has_queued_of(state.plain)
    }

    /// Whether tasks wait for a worker, and this process can run none of them itself.
    pub(super) fn needs_other_workers(&self) -> bool {
        let state = self.state.lock();
        state.core.has_queued() && !state.core.has_queued_of(state.plain)
    }

    /// The worker that has the task.
    pub(super) fn worker_of(&self, task: TaskId) -> Option<ProcessId> {
        self.state.lock().core.worker_of(task)
    }

    /// The leased workers of a node.
    pub(super) fn workers_on(&self, node: NodeId) -> Vec<ProcessId> {
        self.state.lock().core.workers_on(node)
    }

    /// The tasks at a worker, with their leases.
    pub(super) fn tasks_at(&self, worker: ProcessId) -> Vec<(LeaseId, Arc<dyn Task>)> {
        let tasks = self.state.lock().core.tasks_at(worker);
        tasks.into_iter().map(|(lease, task)| (lease, task.0)).collect()
    }

    /// The accelerators of a lease.
    pub(super) fn gpus_of(&self, lease: LeaseId) -> Vec<u32> {
        self.gpus.of(lease)
    }

    /// Why a task has not started.
    pub(super) fn explain(&self, task: &dyn Task) -> Option<String> {
        let state = self.state.lock();
        if let Some(worker) = state.core.worker_of(task.head().id) {
            return Some(format!("it is at worker {worker}"));
        }
        state.core.explain(&spec_of(task).unwrap_or_else(|| class_of(None)))
    }
}

/// Accelerators by lease. Without any, no lock is taken.
#[derive(Default)]
struct LeasedGpus {
    by_lease: Mutex<SortedMap<LeaseId, Vec<u32>>>,
    /// Whether a lease has had any.
    are_used: AtomicBool,
}

impl LeasedGpus {
    fn insert(&self, lease: LeaseId, gpus: Vec<u32>) {
        if !gpus.is_empty() {
            self.are_used.store(true, Ordering::Relaxed);
            self.by_lease.lock().insert(lease, gpus);
        }
    }

    fn remove(&self, lease: LeaseId) {
        if self.are_used.load(Ordering::Relaxed) {
            self.by_lease.lock().remove(&lease);
        }
    }

    fn of(&self, lease: LeaseId) -> Vec<u32> {
        if !self.are_used.load(Ordering::Relaxed) {
            return Vec::new();
        }
        self.by_lease.lock().get(&lease).cloned().unwrap_or_default()
    }
}

/// Whether the effect encodes, ends or drops a task.
fn runs_user_code(effect: &TaskSubmitterEffect<SubmittedTask>) -> bool {
    !matches!(
        effect,
        TaskSubmitterEffect::Demand(_) | TaskSubmitterEffect::Return(_) | TaskSubmitterEffect::StealTasks { .. }
    )
}
