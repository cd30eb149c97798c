//! The answer of one process to a request for state.
//!
//! Unfinished tasks come from the [registry](task_registry), so they cost nothing before a request. A report may hold the last reference to
//! a task, and dropping that reference runs user code. So a report must not be made on a thread of the runtime.

use std::sync::Arc;

use actinic_actors_base::{sorted::SortedMap, text::shortened};
use actinic_actors_wire::{
    protocol::{objects::ObjectFigures, CancelMode},
    state::{
        metrics::{self, MetricType},
        query::{RowPage, Selection, StateQuery},
        report::{ActorUsage, GcsRows, NodeUsage},
        rows::{EntityRow, FunctionRow, ObjectRow, TaskRow, TaskStatus, WorkerRow},
        Report, Want,
    },
};
use actinic_gcs::resources::CPU;

use super::{forget_released, Ending, DETAIL_BYTES_MAX};
use crate::runtime::{
    cancel, context,
    engine::Engine,
    explain::situation,
    long_waits,
    task::{RunMark, Task, TaskHead, TaskKind, TaskState},
    task_registry,
};

/// The maximum number of tasks in a page that get an explanation. Each explanation may need an answer from the scheduler.
const EXPLAINED_MAX: usize = 100;
const RUNNING_NAMES_MAX: usize = 8;

impl Engine {
    /// The report of this process. The report of an embedded runtime also has the parts that a node would add.
    #[must_use]
    pub fn report(self: &Arc<Self>, want: &Want) -> Report {
        let _entered = context::enter(self);
        let mut report = Report::default();
        match want {
            Want::Usage | Want::Actors => self.add_usage(&mut report, want),
            Want::Tasks(query) => report.tasks = self.unfinished_tasks(query),
            Want::Objects(query) => report.objects = RowPage::select(query, &self.large_objects()).unwrap_or_default(),
            Want::Entities(query) => report.entities = self.entities(query),
            Want::CancelTask(id) | Want::ForceCancelTask(id) => {
                let mode = if matches!(want, Want::CancelTask(_)) { CancelMode::Settle } else { CancelMode::Force };
                let mut tasks = task_registry::snapshot(self.tag);
                tasks.retain(|task| task.head().id == *id && self.may_cancel(task.head()));
                for task in &tasks {
                    if cancel::cancel_as(task, mode) {
                        report.is_found = true;
                    }
                }
            }
            Want::KillActor(id) => {
                if let Some(actor) = self.actors.get(*id)
                    && self.managing_worker(*id).is_none()
                {
                    actor.kill("it was killed");
                    report.is_found = true;
                }
            }
            Want::Flush(_) => {
                self.abandon_unfinished();
                self.observer.flush();
                if let Some(export_spans) = self.observer.on_job_end.get() {
                    export_spans();
                }
            }
            Want::Logs(..) | Want::StopJob(_) | Want::StopNode(_) | Want::Demand | Want::JobOutcome(..) => {}
        }
        self.observer.flush();
        if self.config.cluster.is_none() {
            report.merge(self.observer.flushed.lock().history.report(want), want);
            if want.has_usage() {
                self.add_node(&mut report, want);
            }
        }
        report
    }

    /// Whether this process may cancel the task. Usually the task's owner cancels it. A call to an entity is cancelled by the entity's
    /// host, since the call has a different id in the host than in the caller.
    fn may_cancel(&self, head: &TaskHead) -> bool {
        if !head.is_kept_here() {
            return true;
        }
        let TaskKind::Method(actor) = head.kind() else { return false };
        self.actors.get(actor).is_some_and(|actor| actor.companion().is_some())
    }

    /// Records the unfinished tasks as abandoned, at the end of the job.
    pub(super) fn abandon_unfinished(&self) {
        for task in task_registry::snapshot(self.tag).iter().filter(|task| task.head().state() != TaskState::Done) {
            // With this mark, `on_end_elsewhere` stores no event for a task that this process does not report.
            if self.status_of(task.head()).is_none() {
                task.head().set_run_mark(RunMark::Elsewhere);
            }
            self.observer.on_end_elsewhere(task.head(), Ending::Abandoned("its job has ended"));
            // With this mark, later reports omit the task.
            task.head().set_run_mark(RunMark::Elsewhere);
        }
    }

    /// The status of a task. `None` if the task has ended, or if another process reports it.
    fn status_of(&self, head: &TaskHead) -> Option<TaskStatus> {
        let state = head.state();
        if state == TaskState::Done {
            return None;
        }
        match head.run_mark() {
            RunMark::Elsewhere => return None,
            RunMark::Untimed | RunMark::Timed { .. } => return Some(TaskStatus::Running),
            RunMark::NotStarted => {}
        }
        // The call's actor was killed during an earlier call of the same batch. The caller has already counted the call as failed.
        if let TaskKind::Method(actor) = head.kind()
            && head.is_kept_here()
            && self.actors.get(actor).is_none()
        {
            return None;
        }
        match state {
            TaskState::Waiting => Some(TaskStatus::Waiting),
            TaskState::Queued => Some(TaskStatus::Queued),
            // The task is claimed: it is about to start here, or was sent to a worker.
            _ if self.runs_here(head) => Some(TaskStatus::Queued),
            _ => None,
        }
    }

    /// Whether a claimed task runs in this process.
    fn runs_here(&self, head: &TaskHead) -> bool {
        if self.config.cluster.is_none() || head.is_kept_here() {
            return true;
        }
        match head.kind() {
            TaskKind::Method(actor) | TaskKind::Creation(actor) => self.actors.get(actor).is_some(),
            TaskKind::Function => false,
        }
    }

    fn unfinished_tasks(self: &Arc<Self>, query: &StateQuery) -> RowPage<TaskRow> {
        let Ok(mut selection) = Selection::new(query) else { return RowPage::default() };
        let tasks = task_registry::snapshot(self.tag);
        let now = query.at_us();
        for head in tasks.iter().map(|task| task.head()) {
            if let Some(status) = self.status_of(head) {
                selection.offer(&self.task_row(head, status, now));
            }
        }
        let mut page = selection.finish();
        let explained_max = if query.uses("detail") { 0 } else { EXPLAINED_MAX };
        let mut to_explain: SortedMap<_, _> =
            page.rows.iter_mut().take(explained_max).map(|row| (row.id, row)).collect();
        for task in tasks.iter().filter(|task| task.head().state() != TaskState::Done) {
            if let Some(row) = to_explain.remove(&task.head().id) {
                row.detail = situation(self, task, 0).map(|text| shortened(&text, DETAIL_BYTES_MAX));
            }
        }
        page
    }

    fn entities(&self, query: &StateQuery) -> RowPage<EntityRow> {
        let Ok(mut selection) = Selection::new(query) else { return RowPage::default() };
        let Some(services) = self.actors.port.services.get() else { return RowPage::default() };
        services.each_entity(&mut |row| selection.offer(&row));
        selection.finish()
    }

    fn large_objects(&self) -> Vec<ObjectRow> {
        let mut objects = self.observer.objects.lock();
        forget_released(&mut objects);
        // A process can have received the same object several times.
        let mut rows = SortedMap::new();
        for (_, row) in objects.iter() {
            rows.entry(row.id).or_insert_with(|| row.clone());
        }
        rows.into_values().collect()
    }

    fn add_usage(&self, report: &mut Report, want: &Want) {
        let mut worker = WorkerRow::of(self.process(), Some(self.config.job), std::process::id());
        let tasks = task_registry::snapshot(self.tag);
        report.functions = self.count_tasks(&tasks, &mut worker.held_results);
        let job = self.config.job.origin();
        report.stuck = long_waits::lasting(self, &tasks).into_iter().map(|why| (job, why)).collect();
        let running = report.functions.iter().filter(|row| row.running > 0).take(RUNNING_NAMES_MAX);
        worker.running = running.map(|row| row.name.clone()).collect();
        if !worker.running.is_empty() {
            "BUSY".clone_into(&mut worker.state);
        }
        worker.actors = self.actors.len() as u64;
        worker.object_bytes = self.large_objects().iter().map(|row| row.size_bytes).sum();
        for (mut series, sample) in metrics::snapshot() {
            if sample.of != MetricType::Gauge {
                continue;
            }
            series.labels.insert("worker".to_owned(), worker.id.to_string());
            report.metrics.push((series, sample));
        }
        if *want == Want::Actors {
            for actor in self.actors.all() {
                report.has_entities |= actor.companion().is_some();
                let (waiting, running) = actor.load();
                let constructor_failure = actor.constructor_failure();
                let waiting = waiting as u64;
                let running = running as u64;
                let has_arguments = actor.clone().creation().head().state() != TaskState::Waiting;
                report.actors.push(ActorUsage {
                    has_arguments,
                    actor: actor.id(),
                    worker: worker.id,
                    waiting,
                    running,
                    constructor_failure,
                });
            }
            report.supervised = self.supervisor.supervised();
        }
        report.workers.push(worker);
    }

    /// Counts the unfinished tasks by function. Also adds the finished tasks whose results this process holds to `held_results`.
    fn count_tasks(&self, tasks: &[Arc<dyn Task>], held_results: &mut u64) -> Vec<FunctionRow> {
        let mut rows = SortedMap::new();
        for head in tasks.iter().map(|task| task.head()) {
            let Some(status) = self.status_of(head) else {
                let has_result = head.state() == TaskState::Done && !matches!(head.kind(), TaskKind::Creation(_));
                if has_result && !head.is_kept_here() {
                    *held_results += 1;
                }
                continue;
            };
            let row = rows
                .entry(head.function())
                .or_insert_with(|| FunctionRow::empty(self.config.job.origin(), head.function()));
            match status {
                TaskStatus::Waiting => row.waiting += 1,
                TaskStatus::Queued => row.queued += 1,
                _ => row.running += 1,
            }
        }
        rows.into_values().collect()
    }

    fn add_node(&self, report: &mut Report, want: &Want) {
        let with_actors = *want == Want::Actors;
        match GcsRows::read(&self.gcs, with_actors) {
            Ok(rows) => report.gcs = rows,
            Err(error) => report.on_silent_control_store(&error),
        }
        report.metrics.extend(self.observer.flushed.lock().history.counters(self.id));
        let stats = self.store_if_open().map(|store| store.stats()).unwrap_or_default();
        let store = ObjectFigures {
            capacity_bytes: self.config.store.capacity_bytes as u64,
            used_bytes: stats.used_bytes as u64,
            pinned_bytes: stats.pinned_bytes as u64,
            spilled_bytes: stats.spilled_bytes,
            objects: stats.objects as u64,
            ..ObjectFigures::default()
        };
        let mut free = self.scheduler.free().unwrap_or_default();
        // Ordinary tasks take a permit of the run queue, without the scheduler.
        let scheduler_cpus = free.of(CPU).units();
        let free_permits = self.run_queue.free_permits().max(0) as f64;
        let free_cpus = scheduler_cpus.min(free_permits + scheduler_cpus.fract());
        free = free.with(CPU, free_cpus);
        report.nodes.push(NodeUsage {
            node: self.id,
            free,
            store,
            is_draining: false,
            waiting: Vec::new(),
            demand: None,
        });
    }
}
