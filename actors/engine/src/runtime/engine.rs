//! `Engine`: the state that all threads of one process share to run tasks.
//!
//! It contains everything that the hot path needs without a message to an actor: run queue, counters and wait graph. The [resource
//! scheduler](crate::runtime::resource_scheduler) decides about resources, the [supervisor](crate::runtime::supervisor) about the
//! lives of actors; the engine forwards requests to them.

use std::sync::{
    atomic::{AtomicU32, Ordering},
    Arc, Weak,
};

use actinic_actors_base::{
    error::TaskError,
    event_queue::Due,
    options::{ActorOptions, Lifetime},
    store::{LazyStore, ObjectStore, StoreConfig, StoreError},
};
use actinic_actors_wire::gcs::client::GcsPort;
use actinic_gcs::{ActorId, JobId, NodeId, ResourceSet};
use parking_lot::Mutex;

use crate::runtime::{
    actor::Directory,
    cluster_port::ClusterPort,
    context,
    counters::{Counters, RuntimeStats},
    driver_task::DriverTask,
    observer::Observer,
    resource_scheduler::{GrantedTurn, SchedulerPort},
    run_queue::{RunQueue, Work},
    services, shutdown,
    supervisor::SupervisorPort,
    task::{Task, TaskHead, TaskKind},
    task_registry,
    thread_origin::Origin,
    threads::worker::Threads,
    wait_graph::WaitGraph,
};

/// The settings of an engine.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// The total resources.
    pub resources: ResourceSet,
    /// The settings of the object store.
    pub store: StoreConfig,
    /// The job of this process.
    pub job: JobId,
    /// The namespace of actors' names.
    pub namespace: String,
    /// The namespace of the key-value store.
    pub kv_namespace: String,
    /// The number of tasks to keep in a record of the whole run. `None` if only living tasks are kept.
    pub record_graph: Option<usize>,
    /// The budget of task events, and the size of their history.
    pub task_events: usize,
    /// The bounds of the worker threads.
    pub pool: crate::runtime::threads::ThreadPoolLimits,
    /// The maximum size of objects that are kept in memory without encoding them.
    pub inline_bytes_max: usize,
    /// Whether those objects are encoded and decoded once, when they are made.
    pub encodes_small_values: bool,
    /// The number of threads for message-style actors.
    pub arbiters: usize,
    /// The seed of the jitter of restarts.
    pub seed: u64,
    /// The location of the control store.
    pub gcs: GcsStorage,
    /// The cluster, if the process belongs to one.
    pub cluster: Option<Arc<dyn ClusterPort>>,
}

impl EngineConfig {
    /// Settings with one CPU, and everything in memory.
    #[doc(hidden)]
    #[must_use]
    pub fn for_tests() -> Self {
        Self {
            cluster: None,
            resources: ResourceSet::new().with(actinic_gcs::resources::CPU, 1.0),
            store: StoreConfig::default(),
            job: JobId(1),
            namespace: "default".to_owned(),
            kv_namespace: "default".to_owned(),
            record_graph: None,
            task_events: 0,
            pool: crate::runtime::threads::ThreadPoolLimits::default(),
            inline_bytes_max: INLINE_BYTES_MAX,
            encodes_small_values: false,
            arbiters: 1,
            seed: 1,
            gcs: GcsStorage::Memory,
        }
    }
}

/// The location of a runtime's control store.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum GcsStorage {
    /// In memory, until the runtime ends.
    #[default]
    Memory,
    /// In the cluster.
    Cluster,
    /// In a folder. The next runtime finds user values, functions, events, and the history of jobs and actors there.
    #[cfg(feature = "rocksdb")]
    Folder {
        /// The folder. It is created if it does not exist.
        path: std::path::PathBuf,
        /// The durability of acknowledged writes.
        durability: actinic_gcs::store::Durability,
    },
    /// In a temporary folder, which is removed when this runtime ends or the next one starts. For data that exceeds the memory, and
    /// need not survive the program.
    #[cfg(feature = "rocksdb")]
    Temporary,
}

/// The maximum size of inline objects (100 KiB, as in Ray).
pub const INLINE_BYTES_MAX: usize = 100 * 1024;

pub struct Engine {
    /// The number of this engine in the process.
    pub tag: u32,
    pub id: NodeId,
    /// The first digits of the id, for messages.
    pub name: String,
    /// The parent of everything that is submitted outside of tasks.
    pub driver: DriverTask,
    pub config: EngineConfig,
    pub run_queue: RunQueue,
    pub threads: Threads,
    /// The I/O runtime, for timers and sockets of `async` tasks and methods.
    pub io: tokio::runtime::Handle,
    /// The graph of blocking waits.
    pub waits: Mutex<WaitGraph>,
    pub observer: Observer,
    pub actors: Directory,
    /// The port to the `ResourceScheduler`.
    pub scheduler: SchedulerPort,
    /// The port to the `NodeSupervisor`.
    pub supervisor: SupervisorPort,
    /// The port to the `GcsClient`.
    pub gcs: GcsPort,
    store: LazyStore,
}

actinic_actors_base::thread_safe!(Engine {
    tag,
    id,
    name,
    driver,
    config,
    run_queue,
    threads,
    io,
    waits,
    observer,
    actors,
    scheduler,
    supervisor,
    gcs,
    store
});

static NEXT_TAG: AtomicU32 = AtomicU32::new(1);

/// The tag of a new engine. A process that a task has started inherits the thread mark of that task's engine. The tag of that mark is
/// skipped, since the threads of this process would otherwise count as threads of the new engine's tasks.
fn new_tag() -> u32 {
    let tag = next_tag();
    if Origin::current().is_task_of(tag) {
        next_tag()
    } else {
        tag
    }
}

/// Tags count from 1 to `ENGINE_MAX`, and then begin again.
fn next_tag() -> u32 {
    let number = NEXT_TAG.fetch_add(1, Ordering::Relaxed);
    number.wrapping_sub(1) % task_registry::ENGINE_MAX + 1
}

impl Engine {
    /// Creates an engine without starting it.
    #[must_use]
    pub fn new(config: EngineConfig, id: NodeId, io: tokio::runtime::Handle) -> Arc<Self> {
        Self::numbered(config, id, io, None)
    }

    /// `number` identifies a simulated engine within its run.
    pub(super) fn numbered(
        config: EngineConfig,
        id: NodeId,
        io: tokio::runtime::Handle,
        number: Option<u32>,
    ) -> Arc<Self> {
        let cpu_quantity = config.resources.of(actinic_gcs::resources::CPU);
        let cpus = (cpu_quantity.0 / actinic_gcs::Quantity::UNIT) as u32;
        let is_simulated = number.is_some();
        Arc::new_cyclic(|engine| Self {
            tag: new_tag(),
            id,
            name: match &config.cluster {
                Some(cluster) => cluster.me().to_string(),
                None => id.short(),
            },
            driver: DriverTask::of(&config, number),
            run_queue: RunQueue::new(cpus),
            threads: Threads::new(is_simulated),
            io,
            waits: Mutex::default(),
            observer: Observer::new(engine.clone(), &config),
            actors: Directory::default(),
            scheduler: SchedulerPort::default(),
            supervisor: SupervisorPort::default(),
            gcs: GcsPort::default(),
            store: LazyStore::default(),
            config,
        })
    }

    /// Submits a remote function after its edges are set. It is queued once its arguments are ready.
    #[inline]
    pub fn submit(self: &Arc<Self>, task: Arc<dyn Task>, thread: &context::ThreadState) {
        let head = task.head();
        self.register_weak(head, Arc::downgrade(&task), thread);
        if self.is_down() {
            // `shut_down` fails all tasks in the registry, but may have read the registry before this task was entered.
            task.fail(shutdown::not_run());
            return;
        }
        if thread.is_refused_by_drain(head.parent) {
            task.fail(services::refusal_of(head.function()));
            return;
        }
        // Most tasks of an embedded runtime need none of the checks below.
        let is_plain = head.dependencies().is_none() && head.options.is_none() && self.config.cluster.is_none();
        if is_plain {
            if head.mark_queued() {
                self.run_queue.submit(Work::Task(task), &thread.lifo_slot);
            }
        } else if crate::runtime::dependencies::arm(self, &task) {
            self.ready(task, Some(thread));
        }
    }

    /// As [`Engine::submit`], for a task that any thread is equally likely to run: it goes to the shared queue.
    pub fn submit_here(self: &Arc<Self>, task: &Arc<dyn Task>, thread: &context::ThreadState) {
        self.register(task, thread);
        if crate::runtime::dependencies::arm(self, task) {
            self.ready(task.clone(), None);
        }
    }

    /// The cluster, if this process hosts `actor` on behalf of a cluster.
    #[must_use]
    pub fn managing_worker(&self, actor: ActorId) -> Option<&Arc<dyn ClusterPort>> {
        self.config.cluster.as_ref().filter(|cluster| cluster.hosts(actor))
    }

    /// Enters a task into the registry, and into the record of the run if it is enabled.
    pub fn register(&self, task: &Arc<dyn Task>, thread: &context::ThreadState) {
        self.register_weak(task.head(), Arc::downgrade(task), thread);
    }

    /// As [`Engine::register`], for a caller that has no `Arc<dyn Task>`. It saves that caller a second strong reference.
    #[inline]
    pub fn register_weak(&self, head: &TaskHead, task: Weak<dyn Task>, thread: &context::ThreadState) {
        task_registry::enter(self.tag, head.live(), task);
        context::add_child(head);
        // A refused task is not counted, since a drain ends only when this count stops growing.
        if !thread.is_refused_by(self, head.parent) {
            thread.counters.add(crate::runtime::counters::Count::TasksSubmitted, 1);
        }
        self.observer.statistics.record(head);
    }

    /// How soon the system actors must learn that an actor has started, or has lost its last handle. For an ordinary actor, nothing waits
    /// for these events, except after a restart. So the monitor passes them on in batches.
    #[must_use]
    pub fn urgency_of(&self, options: &ActorOptions, is_restart: bool) -> Due {
        let is_ordinary = options.name.is_none() && options.supervisor.is_none() && options.lifetime == Lifetime::Job;
        if is_ordinary && !is_restart && !self.threads.are_simulated {
            Due::Soon
        } else {
            Due::Now
        }
    }

    /// Passes on everything that is [due soon](Due::Soon). The monitor calls it at each tick.
    pub(super) fn announce_new_actors(self: &Arc<Self>) {
        self.actors.start_user_actors(self);
        self.supervisor.pass_on();
        self.gcs.pass_on();
    }

    /// Whether a new call may stay out of the registry. A drain, a shutdown and the record of the run need each call at once.
    #[inline]
    pub(super) fn allows_unlisted_calls(&self) -> bool {
        let port = &self.actors.port;
        !port.is_draining() && !port.is_ending() && !self.is_down() && self.config.record_graph.is_none()
    }

    /// Queues a task whose arguments are ready, or requests its resources.
    pub fn ready(self: &Arc<Self>, task: Arc<dyn Task>, thread: Option<&context::ThreadState>) {
        if !task.head().mark_queued() {
            return;
        }
        self.enqueue(task, thread);
    }

    /// Adds a task in the state `Queued` to the right queue.
    pub fn enqueue(self: &Arc<Self>, task: Arc<dyn Task>, thread: Option<&context::ThreadState>) {
        if let Some(grant) = task.head().grant() {
            self.run_queue.push_turn(GrantedTurn::of(task.clone(), &grant));
            return;
        }
        // The future of a started task cannot leave this process.
        let must_stay = task.head().is_kept_here() || task.head().is_inflight();
        if let Some(cluster) = &self.config.cluster
            && !must_stay
            && task.can_leave()
        {
            cluster.clone().submit(task);
            return;
        }
        let is_creation = matches!(task.head().kind(), TaskKind::Creation(_));
        match &task.head().options {
            // An actor without demands and constraints waits for no resources. Its constructor runs in a turn.
            None if is_creation => task.execute(self),
            // An actor keeps its CPU for its life.
            Some(options) if !options.is_plain() || is_creation => self.scheduler.submit(task),
            _ => match thread {
                Some(thread) => self.run_queue.submit(Work::Task(task), &thread.lifo_slot),
                None => self.run_queue.push(task),
            },
        }
    }

    /// Queues the next attempt of a task. The task's resources are returned first, so that tasks that wait for them start before the retry.
    pub fn retry(self: &Arc<Self>, task: Arc<dyn Task>) {
        if let Some(grant) = task.head().take_own_grant() {
            self.scheduler.finished(grant.id);
        }
        task.head().mark_requeued();
        self.enqueue(task, None);
    }

    /// Runs `f` after a failed attempt. If the task has a `retry_exceptions` predicate, the resources of the attempt are freed first, since
    /// the predicate may wait for a task that needs them.
    pub fn after_attempt<R>(&self, head: &TaskHead, f: impl FnOnce() -> R) -> R {
        let has_predicate = head.options.as_ref().is_some_and(|options| options.retry_exceptions.is_some());
        let grant = if has_predicate { head.take_own_grant() } else { None };
        let Some(grant) = grant else { return f() };
        self.scheduler.finished(grant.id);
        // If a waiter runs the task, this thread holds the waiter's CPU instead. `f` keeps that CPU, since it must be able to lend it.
        if context::cpu() == context::Cpu::Granted(grant.id) {
            context::with_cpu(context::Cpu::None, f)
        } else {
            f()
        }
    }

    /// Wakes a worker thread for the work that this thread has submitted. This is for threads that run no tasks themselves. Without this
    /// call, the monitor finds the work up to a millisecond later.
    pub fn rouse(&self) {
        context::hand_over();
        let run_queue = &self.run_queue;
        if run_queue.has_runnable() && run_queue.searching() == 0 {
            run_queue.wake_one();
        }
    }

    /// Frees the grant of a task that has ended.
    pub fn task_done(&self, head: &TaskHead) {
        if let Some(grant) = head.grant() {
            self.scheduler.finished(grant.id);
        }
    }

    /// The object store. The first call opens it.
    ///
    /// # Errors
    /// If the segment cannot be created.
    pub fn store(&self) -> Result<&Arc<ObjectStore>, StoreError> {
        self.store.open(&self.config.store)
    }

    /// The object store, if it is open.
    #[must_use]
    pub fn store_if_open(&self) -> Option<&Arc<ObjectStore>> {
        self.store.get()
    }

    /// Creates the counters of a thread.
    pub fn add_counters(&self) -> Arc<Counters> {
        self.observer.statistics.add_thread()
    }

    /// The sum of all counters.
    #[must_use]
    pub fn stats(&self) -> RuntimeStats {
        self.observer.statistics.sum()
    }

    /// Returns a CPU permit to the run queue. If the scheduler has reclaimed a permit, the scheduler gets it.
    pub fn put_permit(&self) {
        self.run_queue.put_permit();
        if self.run_queue.owes_permits() {
            self.settle_permits();
        }
    }

    /// Passes free permits to the scheduler, up to the number that the scheduler has reclaimed.
    pub fn settle_permits(&self) {
        let settled = self.run_queue.settle();
        if settled > 0 {
            self.scheduler.permits_returned(settled);
        }
    }

    /// Finds another thread for the queued work, because this thread is about to block.
    pub fn note_blocked(&self) {
        let needs_thread = self.run_queue.has_runnable() && self.run_queue.searching() == 0;
        if !needs_thread {
            return;
        }
        let has_woken = self.run_queue.wake_one();
        if !has_woken {
            self.threads.note_blocked();
            self.run_queue.wake_monitor();
        }
    }

    /// The index of the id range for this engine's supervisors. The first engine of a process gets the smallest ids.
    #[must_use]
    pub fn supervisor_range(&self) -> u32 {
        self.tag.saturating_sub(1)
    }

    /// The number of whole CPUs.
    #[must_use]
    pub fn cpus_whole(&self) -> usize {
        (self.config.resources.of(actinic_gcs::resources::CPU).units() as usize).max(1)
    }

    /// Ends all tasks. Tasks that never started get the error `unstarted`. Started tasks get an error that says they may have run in part.
    pub fn end_all(&self, reason: &str, unstarted: &TaskError) {
        for task in task_registry::snapshot(self.tag) {
            shutdown::end(task.as_ref(), self, reason, unstarted);
        }
    }

    #[must_use]
    #[inline]
    pub fn is_down(&self) -> bool {
        self.threads.are_ending()
    }

    /// Shuts the engine down: threads end, and each unfinished task gets an error, which says whether it had started.
    pub fn shut_down(&self) {
        let is_first_shutdown = self.threads.end();
        if !is_first_shutdown {
            return;
        }
        self.end_all(shutdown::SHUT_DOWN, &shutdown::not_run());
        if let Some(cluster) = &self.config.cluster {
            cluster.close();
        }
        while self.run_queue.wake_one() {}
        self.run_queue.wake_monitor();
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::runtime::thread_origin;

    #[test]
    fn an_engine_leaves_out_the_tag_that_its_process_has_inherited() {
        for _ in 0..10 {
            let _inherited = thread_origin::mark_for_now(NEXT_TAG.load(Ordering::Relaxed));
            assert!(!Origin::current().is_task_of(new_tag()));
        }
    }
}
