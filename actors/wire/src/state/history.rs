//! The past of one node, or of an embedded runtime: its latest task events and output, and the counts of all its tasks.
//!
//! Invariants:
//! - Each part has a bound. The oldest records make room for new ones, and each report says what was dropped.
//! - The first errors of a job are kept apart, so later events do not displace them.
//!
//! Each process records a burst of 10,000 events, then 2,500 each second. Failures have an extra budget of 1,000, then 250 each second.
//! Inline calls outside of tasks get a tenth of the budget. If a process is killed, the records of its last half second and of its
//! unfinished tasks are lost. When a job ends in an orderly way, its unfinished tasks count as cancelled.

mod first_errors;

use std::collections::VecDeque;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{JobId, NodeId};
use serde::{Deserialize, Serialize};

use self::first_errors::FirstErrors;
use super::{
    metrics::{Sample, Series, SERIES_MAX},
    query::RowPage,
    report::{Report, Want},
    rows::{EventRow, FunctionRow, LogRow, TaskRow},
};

/// The number of task events that a node keeps (as Ray's control store does).
pub const NODE_TASKS_MAX: usize = 100_000;
const LOG_BYTES_MAX: usize = 16 << 20;
const EVENTS_MAX: usize = 1_000;
const FUNCTIONS_MAX: usize = 10_000;

/// What has happened since the previous batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    pub tasks: Vec<TaskRow>,
    pub logs: Vec<LogRow>,
    pub events: Vec<EventRow>,
    /// The increments of each function's counts.
    pub functions: Vec<FunctionRow>,
    /// Increments of counters and histograms.
    pub metrics: Vec<(Series, Sample)>,
    pub dropped_tasks: u64,
    pub dropped_logs: u64,
    /// Version 1 of the history lacks this field.
    #[serde(default, skip_serializing_if = "Forgotten::is_nothing")]
    pub forgotten: Forgotten,
}

/// What a history has dropped besides task events and output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    /// The number of dropped [`EventRow`]s.
    pub events: u64,
    /// Counts or first errors of this job and of any earlier job may be missing.
    pub through_job: Option<JobId>,
}

impl Forgotten {
    fn is_nothing(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn add(&mut self, other: Self) {
        self.events = self.events.saturating_add(other.events);
        self.through_job = self.through_job.max(other.through_job);
    }
}

pub struct History {
    tasks: VecDeque<TaskRow>,
    tasks_max: usize,
    first_errors: FirstErrors,
    forgotten: Forgotten,
    logs: VecDeque<LogRow>,
    log_bytes: usize,
    events: VecDeque<EventRow>,
    functions: SortedMap<(JobId, String), FunctionRow>,
    metrics: SortedMap<Series, Sample>,
    dropped_tasks: u64,
    dropped_logs: u64,
}

fn bytes_of(line: &LogRow) -> usize {
    size_of::<LogRow>() + line.text.len() + line.name.as_ref().map_or(0, String::len)
}

impl History {
    #[must_use]
    pub fn new(tasks_max: usize) -> Self {
        Self {
            tasks: VecDeque::new(),
            tasks_max,
            first_errors: FirstErrors::default(),
            forgotten: Forgotten::default(),
            logs: VecDeque::new(),
            log_bytes: 0,
            events: VecDeque::new(),
            functions: SortedMap::new(),
            metrics: SortedMap::new(),
            dropped_tasks: 0,
            dropped_logs: 0,
        }
    }

    pub fn add(&mut self, mut batch: Batch) {
        batch.tasks = batch.tasks.into_iter().filter_map(|row| self.first_errors.offer(row)).collect();
        self.forgotten.add(batch.forgotten);
        while let Some((job, rows)) = self.first_errors.pop_surplus() {
            self.forget_job(job);
            self.dropped_tasks = self.dropped_tasks.saturating_add(rows.len() as u64);
        }
        let surplus_tasks = (self.tasks.len() + batch.tasks.len()).saturating_sub(self.tasks_max);
        let surplus_in_history = surplus_tasks.min(self.tasks.len());
        let surplus_in_batch = surplus_tasks - surplus_in_history;
        self.tasks.drain(..surplus_in_history);
        self.tasks.extend(batch.tasks.into_iter().skip(surplus_in_batch));
        self.dropped_tasks =
            self.dropped_tasks.saturating_add(batch.dropped_tasks).saturating_add(surplus_tasks as u64);
        self.dropped_logs = self.dropped_logs.saturating_add(batch.dropped_logs);
        self.log_bytes += batch.logs.iter().map(bytes_of).sum::<usize>();
        self.logs.extend(batch.logs);
        while self.log_bytes > LOG_BYTES_MAX
            && let Some(oldest) = self.logs.pop_front()
        {
            self.log_bytes -= bytes_of(&oldest);
            self.dropped_logs += 1;
        }
        self.events.extend(batch.events);
        let surplus_events = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..surplus_events);
        self.forgotten.events = self.forgotten.events.saturating_add(surplus_events as u64);
        for row in batch.functions {
            let key = (row.job, row.name.clone());
            let sum = self.functions.entry(key).or_insert_with(|| FunctionRow::empty(row.job, &row.name));
            sum.add(&row);
            if self.functions.len() > FUNCTIONS_MAX
                && let Some(((job, _), _)) = self.functions.pop_first()
            {
                self.forget_job(job);
            }
        }
        for (series, sample) in batch.metrics {
            if let Some(sum) = self.metrics.get_mut(&series) {
                sum.add(&sample, 1.0);
            } else if self.metrics.len() < SERIES_MAX {
                self.metrics.insert(series, sample);
            }
        }
    }

    fn forget_job(&mut self, job: JobId) {
        self.forgotten.add(Forgotten { events: 0, through_job: Some(job) });
    }

    /// The number of rows that are kept as first errors.
    pub(super) fn first_error_count(&self) -> usize {
        self.first_errors.len()
    }

    /// The number of all lines so far, kept or dropped.
    pub(super) fn line_count(&self) -> u64 {
        self.dropped_logs + self.logs.len() as u64
    }

    /// The sums of all batches and the first errors, as one batch. That batch counts all other rows as dropped.
    #[must_use]
    pub fn totals(&self) -> Batch {
        Batch {
            tasks: self.first_errors.rows().cloned().collect(),
            forgotten: Forgotten { events: self.forgotten.events + self.events.len() as u64, ..self.forgotten },
            functions: self.functions.values().cloned().collect(),
            metrics: self.metrics.clone().into_iter().collect(),
            dropped_tasks: self.dropped_tasks + self.tasks.len() as u64,
            dropped_logs: self.line_count(),
            ..Batch::default()
        }
    }

    /// The whole history except the metrics, in batches that each fit into a frame.
    #[must_use]
    pub fn into_batches(mut self) -> Vec<Batch> {
        const ROWS_MAX: usize = 256;
        self.tasks.extend(self.first_errors.rows().cloned());
        let mut batches = vec![Batch {
            events: self.events.into(),
            functions: self.functions.into_values().collect(),
            dropped_tasks: self.dropped_tasks,
            dropped_logs: self.dropped_logs,
            forgotten: self.forgotten,
            ..Batch::default()
        }];
        while !self.tasks.is_empty() || !self.logs.is_empty() {
            let task_count = self.tasks.len().min(ROWS_MAX);
            let log_count = self.logs.len().min(ROWS_MAX);
            batches.push(Batch {
                tasks: self.tasks.drain(..task_count).collect(),
                logs: self.logs.drain(..log_count).collect(),
                ..Batch::default()
            });
        }
        batches
    }

    /// The counters of `node`. They carry the node as a label, since a sum over all nodes would decrease when a node is lost.
    #[must_use]
    pub fn counters(&self, node: NodeId) -> Vec<(Series, Sample)> {
        let mut functions = SortedMap::new();
        for row in self.functions.values() {
            let sum = functions.entry(row.name.as_str()).or_insert_with(|| FunctionRow::empty(row.job, ""));
            sum.add(row);
        }
        let mut counters: Vec<_> = self.metrics.clone().into_iter().collect();
        let mut add =
            |name, help, labels: &[(&str, &str)], value| counters.push(Series::of_runtime(name, help, labels, value));
        add("task_events_dropped_total", "Task events that were dropped.", &[], self.dropped_tasks as f64);
        for (name, row) in functions {
            let function = ("function", name);
            for (state, count) in [("FINISHED", row.finished), ("FAILED", row.failed), ("CANCELLED", row.cancelled)] {
                add(
                    "tasks_ended_total",
                    "Tasks and calls that have ended.",
                    &[function, ("state", state)],
                    count as f64,
                );
            }
            add("tasks_timed_total", "Attempts with a measured duration.", &[function], row.timed as f64);
            add("tasks_timed_seconds_total", "The duration of these attempts.", &[function], row.timed_us as f64 / 1e6);
        }
        for (series, _) in &mut counters {
            series.labels.insert("node".to_owned(), node.short());
        }
        counters
    }

    #[must_use]
    pub fn report(&self, want: &Want) -> Report {
        let mut report = Report::default();
        // The rows are offered from the newest to the oldest, so that most queries copy only a few of them.
        match want {
            Want::Tasks(query) => {
                let rows = self.tasks.iter().rev().chain(self.first_errors.rows());
                report.tasks = RowPage::select(query, rows).unwrap_or_default();
            }
            Want::Logs(query, last_seen_lines) => {
                let unseen = self.logs.iter().rev().filter(|row| match last_seen_lines.get(&row.node) {
                    Some(last_line) => row.line > *last_line,
                    None => true,
                });
                report.logs = RowPage::select(query, unseen).unwrap_or_default();
            }
            _ if want.has_usage() => {
                report.functions = self.functions.values().cloned().collect();
                report.events = self.events.iter().cloned().collect();
            }
            _ => {}
        }
        report.forgotten = self.forgotten;
        report.tasks.dropped = self.dropped_tasks;
        report.logs.dropped = self.dropped_logs;
        report
    }
}
