//! `Observer`: records what the tasks of one engine do, for the [state API](actinic_actors_wire::state).
//!
//! Every task is counted under its function, in thread-local counters. An *event*, which has the start and duration of a task, costs about
//! as much as an empty task. So events have a budget (a token bucket). While the budget is used up, a task reads no clock and takes no
//! lock. Failures have a budget of their own, so successes never displace them before they are stored. Beyond that budget, each function
//! still gets an event for the first error that begins in it.
//!
//! A timer passes events and counts on in batches and refills the budgets. In an embedded runtime, the timer stops once all budgets are
//! full.

pub(super) mod counters;
mod origin;
mod report;

use std::{
    any::Any,
    borrow::Cow,
    sync::{
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
        Arc, OnceLock, Weak,
    },
    time::Duration,
};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    recent::push_pruned,
    sorted::{SortedMap, SortedSet},
    text::shortened,
};
use actinic_actors_wire::{
    protocol::{ProcessId, RunTask},
    state::{
        archive::ArchiveWriter,
        metrics::{self, MetricType, Sample, Series},
        now_us,
        report::GcsRows,
        rows::{EventRow, FunctionRow, ObjectRow, TaskRow, TaskStatus},
        Batch, History,
    },
};
use actinic_gcs::{NodeId, ObjectId, TaskId, WorkerId};
use parking_lot::Mutex;

use self::{
    counters::{FunctionCounters, FunctionCounts, Tally},
    origin::origin_of,
};
use super::{
    context,
    counters::{Count, TaskStatistics},
    engine::{Engine, EngineConfig},
    log_label,
    long_waits::LongWait,
    task::{RunMark, TaskHead, TaskKind, ATTEMPTS_OF_RECOVERY},
};

/// The default size of the budget, and of the history of an embedded runtime.
pub const TASK_EVENTS_DEFAULT: usize = 10_000;
const FLUSH_EVERY: Duration = Duration::from_millis(500);
/// The number of flushes after which an empty budget is full again.
const REFILLS: i64 = 8;
/// Inline calls from outside of tasks get `1 / INLINE_SHARE` of the budget.
const INLINE_SHARE: i64 = 10;
const STARTS_MAX: usize = 1 << 30;
const FAILURES_MAX: i64 = 1_000;
const DETAIL_BYTES_MAX: usize = 600;
const NAME_BYTES_MAX: usize = 200;
/// The number of latest objects that `on_object_made` searches.
const SEARCHED_OBJECTS_MAX: usize = 1_024;
/// Bits 16 to 29 of an attempt number count the recoveries of a lost object. This mask selects them once they are shifted down.
const RECOVERIES_MASK: u32 = 0x3fff;
/// A batch of this size fits into a frame.
const BATCH_TASKS_MAX: usize = 10_000;

struct Budget {
    left: AtomicI64,
    max: i64,
}

impl Budget {
    fn new(max: i64) -> Self {
        Self { left: AtomicI64::new(max), max }
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.left.load(Relaxed) <= 0
    }

    #[inline]
    fn take(&self) -> bool {
        if self.is_empty() {
            return false;
        }
        let left_before = self.left.fetch_sub(1, Relaxed);
        left_before > 0
    }

    fn refill(&self) {
        let portion = (self.max / REFILLS).max(1);
        let _ = self.left.try_update(Relaxed, Relaxed, |left| Some((left + portion).min(self.max)));
    }

    fn is_full(&self) -> bool {
        self.left.load(Relaxed) == self.max
    }
}

/// What was passed on so far.
struct Flushed {
    functions: FunctionCounts,
    metrics: SortedMap<Series, Sample>,
    /// Empty in a cluster, where the node keeps the history.
    history: History,
    archive: Option<ArchiveWriter>,
    /// The counts and first errors of the batches that the node has not taken.
    unsent: Option<History>,
}

pub struct Observer {
    engine: Weak<Engine>,
    pub(super) statistics: TaskStatistics,
    starts: Budget,
    /// The share of `starts` for inline calls from outside of tasks. Without this limit, a busy web server would leave no event for other
    /// tasks.
    inline_starts: Budget,
    failures: Budget,
    /// The functions that have had their one event beyond the budget of failures.
    beyond_budget: Mutex<SortedSet<&'static str>>,
    has_timer: AtomicBool,
    events: Mutex<Vec<TaskRow>>,
    restarts: Mutex<Vec<EventRow>>,
    /// What the latest look for long waits has found.
    pub(super) long_waits: Mutex<Vec<LongWait>>,
    /// The counters for threads without counters of their own.
    shared_counters: Mutex<FunctionCounters>,
    flushed: Mutex<Flushed>,
    /// Exports the last spans.
    pub on_job_end: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The large objects. Each row comes with a value that lives as long as this process has a reference to the object.
    objects: Mutex<Vec<(Weak<dyn Any + Send + Sync>, ObjectRow)>>,
}

/// How an attempt has ended.
#[derive(Clone, Copy)]
pub enum Ending<'a> {
    Finished,
    Failed(&'a TaskError),
    /// The attempt has failed with this error, and another attempt follows.
    Retried(&'a TaskError),
    /// The task's job or host has ended before the task. The text says which.
    Abandoned(&'static str),
}

impl Observer {
    pub(super) fn new(engine: Weak<Engine>, config: &EngineConfig) -> Self {
        let events_max = config.task_events;
        let starts = Budget::new(events_max.min(STARTS_MAX) as i64);
        Self {
            engine,
            statistics: TaskStatistics::new(config.record_graph),
            failures: Budget::new(starts.max.min(FAILURES_MAX)),
            inline_starts: Budget::new(starts.max / INLINE_SHARE),
            starts,
            beyond_budget: Mutex::default(),
            has_timer: AtomicBool::new(false),
            events: Mutex::default(),
            restarts: Mutex::default(),
            long_waits: Mutex::default(),
            shared_counters: Mutex::default(),
            flushed: Mutex::new(Flushed {
                functions: FunctionCounts::new(),
                metrics: SortedMap::new(),
                history: History::new(events_max),
                archive: None,
                unsent: None,
            }),
            on_job_end: OnceLock::new(),
            objects: Mutex::default(),
        }
    }

    /// Marks an attempt that starts on this thread as timed or untimed, depending on the budget.
    #[inline]
    pub fn on_start(&self, head: &TaskHead) {
        if self.starts.is_empty() {
            head.set_run_mark(RunMark::Untimed);
        } else {
            self.start_within_budget(head);
        }
    }

    fn start_within_budget(&self, head: &TaskHead) {
        // `on_inline` marks a call as untimed before its start if the call must get no event.
        let is_excluded = head.run_mark() == RunMark::Untimed && matches!(head.kind(), TaskKind::Method(_));
        let has_event = if is_excluded { false } else { self.starts.take() };
        let mark = if has_event { self.stamp() } else { RunMark::Untimed };
        head.set_run_mark(mark);
    }

    /// A call is about to run inline. It gets no event if inline calls have used up their share of the events.
    pub(super) fn on_inline(&self, head: &TaskHead) {
        if context::current_task().is_some() {
            return;
        }
        let has_event = self.inline_starts.take();
        if !has_event {
            head.set_run_mark(RunMark::Untimed);
        }
    }

    #[inline(never)]
    fn stamp(&self) -> RunMark {
        static THREADS: AtomicU64 = AtomicU64::new(0);
        thread_local!(static THREAD: u16 = THREADS.fetch_add(1, Relaxed) as u16);
        self.start_timer();
        let at_us = now_us();
        let thread = THREAD.try_with(|thread| *thread).unwrap_or(0);
        RunMark::Timed { at_us, thread }
    }

    /// Records an attempt that has ended on this thread: the task has its results, or will run again.
    pub fn on_end(&self, head: &TaskHead, ending: Ending<'_>) {
        let _ = context::with_thread(|thread| {
            match ending {
                Ending::Finished => thread.counters.add(Count::TasksFinished, 1),
                Ending::Failed(_) => {
                    thread.counters.add(Count::TasksFinished, 1);
                    thread.counters.add(Count::TasksFailed, 1);
                }
                Ending::Retried(_) | Ending::Abandoned(_) => {}
            }
            if std::ptr::eq(self, &thread.engine().observer) {
                self.record(&thread.counters.functions, head, ending);
            } else {
                self.on_end_elsewhere(head, ending);
            }
        });
    }

    /// Counts a successful call that has no event, and the call's empty result. Returns `false` if this thread belongs to another engine.
    pub(super) fn count_unread(&self, head: &TaskHead) -> bool {
        let Some(thread) = context::state() else { return false };
        if !std::ptr::eq(self, &thread.engine().observer) {
            return false;
        }
        thread.counters.add(Count::TasksFinished, 1);
        thread.counters.add(Count::Objects, 1);
        let tallies = thread.counters.functions.of(head.function());
        tallies.add(Tally::Finished, 1);
        tallies.add(Tally::Dropped, 1);
        true
    }

    /// As [`Observer::on_end`], on any thread and without the statistics of the runtime.
    pub fn on_end_elsewhere(&self, head: &TaskHead, ending: Ending<'_>) {
        self.record(&self.shared_counters.lock(), head, ending);
    }

    /// Counts each failed input of a map as a failed task. `errors` has the positions of the inputs in `chunk`, which continues to run.
    pub fn on_failed_inputs(&self, chunk: &TaskHead, errors: &[(usize, TaskError)]) {
        for (at, error) in errors {
            // These ids count down from the maximum, since the ids of the tasks that the chunk submits count up from zero.
            let id = chunk.id.attempt(chunk.attempts()).child(u64::MAX - *at as u64);
            let head = TaskHead::new(id, chunk.id, chunk.function(), TaskKind::Function, None, chunk.options.clone());
            self.on_end_elsewhere(&head, Ending::Failed(error));
        }
    }

    /// Records a failed attempt of a call that runs again after a crash or the loss of its actor's process.
    pub fn on_call_retried(&self, head: &TaskHead) {
        let (actor, method) = head.function().split_once('.').unwrap_or((head.function(), head.function()));
        let actor = actor.to_owned();
        let method = method.to_owned();
        let reason = "it has crashed or was lost; the call runs again".to_owned();
        let error = TaskErrorKind::ActorUnavailable { actor, method, reason }.into();
        self.on_end_elsewhere(head, Ending::Retried(&error));
    }

    /// Records the outcome of an actor's constructor. The constructor is counted again after each restart.
    pub(super) fn on_constructed(&self, head: &TaskHead, node: &str, failure: Option<&str>) {
        let Some(message) = failure else {
            self.on_end_elsewhere(head, Ending::Finished);
            return;
        };
        let error = TaskError::from(TaskErrorKind::Failed {
            task: head.function().to_string(),
            node: node.to_owned(),
            message: message.into(),
            causes: vec![],
        });
        self.on_end_elsewhere(head, Ending::Failed(&error));
    }

    #[inline]
    fn record(&self, counters: &FunctionCounters, head: &TaskHead, ending: Ending<'_>) {
        let is_constructor = matches!(head.kind(), TaskKind::Creation(_));
        let is_counted_once = !matches!(ending, Ending::Retried(_)) && !is_constructor;
        if is_counted_once {
            let is_first = head.mark_counted();
            if !is_first {
                return;
            }
        }
        let tallies = counters.of(head.function());
        let (status, tally) = match ending {
            Ending::Finished => (TaskStatus::Finished, Some(Tally::Finished)),
            Ending::Failed(error) if error.is_cancelled() || head.is_cancelled() || self.is_of_shutdown(error) => {
                (TaskStatus::Cancelled, Some(Tally::Cancelled))
            }
            Ending::Failed(_) => (TaskStatus::Failed, Some(Tally::Failed)),
            Ending::Retried(_) => (TaskStatus::Failed, None),
            Ending::Abandoned(_) => (TaskStatus::Cancelled, Some(Tally::Cancelled)),
        };
        let is_tallied_here = !head.is_kept_here() || is_constructor;
        if is_tallied_here && let Some(tally) = tally {
            tallies.add(tally, 1);
        }
        match head.run_mark() {
            RunMark::Elsewhere => {}
            RunMark::Timed { .. } => {
                let duration_us = self.add_event(head, status, ending);
                tallies.add_duration(duration_us);
            }
            _ if status == TaskStatus::Finished => tallies.add(Tally::Dropped, 1),
            _ => {
                let has_event = self.failures.take() || self.admits_beyond_budget(head, status, ending);
                if has_event {
                    self.add_event(head, status, ending);
                } else {
                    tallies.add(Tally::Dropped, 1);
                }
            }
        }
    }

    /// Whether an attempt gets an event although the budget of failures is used up.
    #[cold]
    fn admits_beyond_budget(&self, head: &TaskHead, status: TaskStatus, ending: Ending<'_>) -> bool {
        let (Ending::Failed(error) | Ending::Retried(error)) = ending else { return false };
        let is_cause = status == TaskStatus::Failed && origin_of(head, error).is_none();
        is_cause && self.failures.max > 0 && self.beyond_budget.lock().insert(*head.function())
    }

    /// Records the restart of an actor that no node manages.
    pub(super) fn on_restart(&self, event: EventRow) {
        self.restarts.lock().push(event);
        self.start_timer();
    }

    /// Whether the end of this runtime has caused `error`. That end also ends the actors that other processes host for this runtime.
    fn is_of_shutdown(&self, error: &TaskError) -> bool {
        match error.kind() {
            TaskErrorKind::NoRuntime { .. } => true,
            TaskErrorKind::ActorDied { .. } | TaskErrorKind::ActorUnavailable { .. } => {
                self.engine.upgrade().is_some_and(|engine| engine.actors.port.is_ending())
            }
            _ => false,
        }
    }

    /// Stores the event of an attempt that has ended, and returns the attempt's duration in microseconds.
    #[inline(never)]
    fn add_event(&self, head: &TaskHead, status: TaskStatus, ending: Ending<'_>) -> u64 {
        let Some(engine) = self.engine.upgrade() else { return 0 };
        let now = now_us();
        let mut row = engine.task_row(head, status, now);
        match ending {
            Ending::Finished => {}
            Ending::Failed(error) | Ending::Retried(error) => {
                row.detail = Some(shortened(&error.to_string(), DETAIL_BYTES_MAX));
                row.is_retried = Some(matches!(ending, Ending::Retried(_)));
                row.origin = origin_of(head, error).map(|name| shortened(name, NAME_BYTES_MAX));
            }
            Ending::Abandoned(why) => row.detail = Some(why.to_owned()),
        }
        row.started_at_us.get_or_insert(now);
        let duration = row.duration_us.unwrap_or(0);
        self.events.lock().push(row);
        self.start_timer();
        duration
    }

    /// Records a large object to which this process has a reference as long as `held` lives. `node` has written the object.
    pub fn on_object<T: Any + Send + Sync>(
        &self,
        held: &Arc<T>,
        (id, size_bytes, node): (ObjectId, u64, NodeId),
        is_owner: bool,
    ) {
        let Some(engine) = self.engine.upgrade() else { return };
        let reference = if is_owner { "OWNER" } else { "BORROWER" };
        let row = ObjectRow {
            id,
            size_bytes,
            worker: engine.process(),
            reference: reference.to_owned(),
            job: engine.config.job.origin(),
            node,
            made_by: None,
            created_at_us: now_us(),
        };
        let held: Weak<dyn Any + Send + Sync> = Arc::<T>::downgrade(held);
        push_pruned(&mut self.objects.lock(), (held, row), forget_released);
    }

    /// Names the origin of an object that was just passed to [`Observer::on_object`].
    pub fn on_object_made(&self, id: ObjectId, made_by: String) {
        let mut objects = self.objects.lock();
        let mut latest = objects.iter_mut().rev().take(SEARCHED_OBJECTS_MAX);
        if let Some((_, row)) = latest.find(|(_, row)| row.id == id) {
            row.made_by = Some(made_by);
        }
    }

    /// Writes the history of this embedded runtime to files, too.
    pub fn write_to(&self, archive: ArchiveWriter) {
        self.flushed.lock().archive = Some(archive);
        self.save();
    }

    /// Completes the files of the history, if this runtime writes any.
    pub(super) fn save(&self) {
        let Some(engine) = self.engine.upgrade() else { return };
        let has_archive = self.flushed.lock().archive.is_some();
        if !has_archive {
            return;
        }
        engine.abandon_unfinished();
        self.flush();
        let with_actors = true;
        let Ok(rows) = GcsRows::read(&engine.gcs, with_actors) else { return };
        if let Some(archive) = &self.flushed.lock().archive
            && let Err(error) = archive.save(&rows)
        {
            tracing::warn!(%error, "cannot write the history");
        }
    }

    pub fn start_timer(&self) {
        if self.has_timer.load(Relaxed) {
            return;
        }
        let had_timer = self.has_timer.swap(true, Relaxed);
        if had_timer {
            return;
        }
        let Some(engine) = self.engine.upgrade() else { return };
        let weak = self.engine.clone();
        super::own_tasks::spawn(&engine.io, async move {
            loop {
                tokio::time::sleep(FLUSH_EVERY).await;
                let Some(engine) = weak.upgrade() else { return };
                let is_in_cluster = engine.config.cluster.is_some();
                let continues = engine.observer.on_timer(is_in_cluster);
                if !continues {
                    return;
                }
            }
        });
    }

    /// Flushes the events and counts, and refills the budgets. Returns whether the timer continues.
    fn on_timer(&self, is_in_cluster: bool) -> bool {
        let budgets = [&self.starts, &self.inline_starts, &self.failures];
        let is_idle = !is_in_cluster && budgets.into_iter().all(Budget::is_full);
        self.has_timer.store(!is_idle, Relaxed);
        self.flush();
        for budget in budgets {
            budget.refill();
        }
        log_label::name_process();
        !is_idle
    }

    /// Passes all events and counts to the node's history or, without a cluster, to the history of this runtime.
    pub fn flush(&self) {
        let Some(engine) = self.engine.upgrade() else { return };
        let mut flushed = self.flushed.lock();
        if let Some(unsent) = flushed.unsent.take() {
            flushed.pass_on(&engine, unsent.totals());
        }
        let mut counts = self.statistics.functions();
        self.shared_counters.lock().sum_into(&mut counts);
        let mut batch = flushed.increments(&engine, counts);
        batch.events = std::mem::take(&mut *self.restarts.lock());
        let mut events = std::mem::take(&mut *self.events.lock());
        // Only the first batch has the counts, metrics and restarts. The loop ends when nothing is left to pass on.
        loop {
            let rest = events.split_off(events.len().min(BATCH_TASKS_MAX));
            batch.tasks = events;
            events = rest;
            if batch == Batch::default() {
                return;
            }
            flushed.pass_on(&engine, std::mem::take(&mut batch));
        }
    }
}

/// Removes the objects to which this process no longer has a reference.
fn forget_released(objects: &mut Vec<(Weak<dyn Any + Send + Sync>, ObjectRow)>) {
    objects.retain(|(held, _)| held.strong_count() > 0);
}

impl Flushed {
    /// Stores the current counts and metrics, and returns their growth since the previous flush.
    fn increments(&mut self, engine: &Engine, counts: FunctionCounts) -> Batch {
        let mut batch = Batch::default();
        for (name, current) in counts {
            let before = self.functions.insert(name, current).unwrap_or_default();
            // The counts are in the order of `Tally`.
            let [finished, failed, cancelled, timed, timed_us, dropped] =
                std::array::from_fn(|at| current[at] - before[at]);
            if current != before {
                let empty = FunctionRow::empty(engine.config.job.origin(), name);
                batch.functions.push(FunctionRow { finished, failed, cancelled, timed, timed_us, ..empty });
                batch.dropped_tasks += dropped;
            }
        }
        for (series, mut sample) in metrics::snapshot() {
            if sample.of == MetricType::Gauge {
                continue;
            }
            match self.metrics.insert(series.clone(), sample.clone()) {
                Some(before) if before == sample => continue,
                // The factor -1 subtracts the earlier sample.
                Some(before) => sample.add(&before, -1.0),
                None => {}
            }
            batch.metrics.push((series, sample));
        }
        batch
    }

    fn pass_on(&mut self, engine: &Engine, batch: Batch) {
        if let Some(cluster) = &engine.config.cluster {
            if !cluster.send_batch(&batch) {
                self.unsent.get_or_insert_with(|| History::new(0)).add(batch);
            }
            return;
        }
        if let Some(archive) = &mut self.archive
            && let Err(error) = archive.append(&batch, &self.history)
        {
            tracing::warn!(%error, "cannot write the history; it is kept in memory from now on");
            self.archive = None;
        }
        self.history.add(batch);
    }
}

/// Records a task that has ended with an error. Any thread may call this function.
pub fn on_failed(head: &TaskHead, error: &TaskError) {
    if let Some(engine) = context::engine_of(head) {
        engine.observer.on_end_elsewhere(head, Ending::Failed(error));
    }
}

impl Engine {
    /// The id of this process. An embedded runtime is the first driver of its node.
    #[must_use]
    pub fn process(&self) -> ProcessId {
        let embedded = ProcessId { node: self.id, worker: WorkerId(ProcessId::FIRST_DRIVER) };
        self.config.cluster.as_ref().map_or(embedded, |cluster| cluster.me())
    }

    fn task_row(&self, head: &TaskHead, state: TaskStatus, now_us: u64) -> TaskRow {
        let (kind, actor) = match head.kind() {
            TaskKind::Function => ("FUNCTION", None),
            TaskKind::Method(actor) => ("METHOD", Some(actor)),
            TaskKind::Creation(actor) => ("CONSTRUCTOR", Some(actor)),
        };
        let (started_at_us, thread) = match head.run_mark() {
            RunMark::Timed { at_us, thread } => (Some(at_us), Some(thread.into())),
            _ => (None, None),
        };
        let name = match head.options.as_ref().and_then(|options| options.name.as_deref()) {
            Some(given) => shortened(given, NAME_BYTES_MAX).into(),
            None => Cow::Borrowed(*head.function()),
        };
        let retries = head.attempts() % ATTEMPTS_OF_RECOVERY;
        let recoveries = (head.attempts() / ATTEMPTS_OF_RECOVERY) & RECOVERIES_MASK;
        let is_of_driver = head.parent == TaskId::driver(self.config.job);
        let worker = self.process();
        TaskRow {
            id: head.id,
            // The first recovery adds nothing, since it continues the count of retries.
            attempt: retries + recoveries.saturating_sub(1),
            name,
            kind: kind.into(),
            state,
            job: self.config.job.origin(),
            parent: if is_of_driver { None } else { Some(head.parent) },
            actor,
            inputs: head.dependencies().unwrap_or_default().iter().take(RunTask::INPUTS_MAX).copied().collect(),
            node: worker.node,
            worker,
            thread,
            started_at_us,
            duration_us: started_at_us.map(|start| now_us.saturating_sub(start)),
            detail: None,
            is_retried: None,
            origin: None,
        }
    }
}
