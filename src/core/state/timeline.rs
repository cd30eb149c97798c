//! Task events in the Trace Event Format of Chrome, which Perfetto opens.

use actinic_actors::sorted::{SortedMap, SortedSet};
use serde_json::{json, Value};

use super::{Result, Row, State, StateQuery, TaskRow, LIMIT_MAX};

const PAGES_MAX: usize = 20;

/// A process in the trace.
struct TraceProcess {
    pid: usize,
    /// For each row: the time at which it becomes free, and its number.
    rows: SortedSet<(u64, usize)>,
}

impl State {
    /// The latest 200,000 attempts that match the filters of `query`, as JSON for <https://ui.perfetto.dev> or `chrome://tracing`.
    /// Each process gets as many rows as the largest number of tasks that it has run at once.
    ///
    /// # Errors
    /// As [`State::list`].
    pub fn timeline(&self, query: &StateQuery) -> Result<String> {
        // The filter leaves out the attempts without a duration.
        let mut query = query.clone().filter("duration_us>=0").sort("-started_at_us").limit(LIMIT_MAX);
        let mut tasks = Vec::new();
        let mut dropped = 0;
        for _ in 0..PAGES_MAX {
            let page = self.list::<TaskRow>(&query)?;
            dropped = page.dropped;
            tasks.extend(page.rows);
            let Some(next) = page.next else { break };
            query = query.after(next);
        }
        let mut processes = SortedMap::new();
        let mut events: Vec<String> = Vec::new();
        for task in tasks.iter().rev() {
            let next_pid = processes.len() + 1;
            let TraceProcess { pid, rows } =
                processes.entry(task.worker).or_insert_with(|| TraceProcess { pid: next_pid, rows: SortedSet::new() });
            let start = task.started_at_us.unwrap_or(0);
            let duration = task.duration_us.unwrap_or(0);
            // The task takes the row that becomes free first. If that row is still busy, the task gets a new row.
            let tid = match rows.first().copied() {
                Some((free_from, row)) if free_from <= start => {
                    rows.remove(&(free_from, row));
                    row
                }
                _ => rows.len() + 1,
            };
            rows.insert((start + duration, tid));
            let args: Value = task.to_json();
            let event = json!({ "ph": "X", "name": task.name, "cat": task.kind, "pid": pid, "tid": tid, "ts": start, "dur": duration, "args": args });
            events.push(event.to_string());
        }
        for (process, TraceProcess { pid, .. }) in processes {
            let event =
                json!({ "ph": "M", "name": "process_name", "pid": pid, "args": { "name": process.to_string() } });
            events.push(event.to_string());
        }
        Ok(format!("{{\"otherData\":{{\"dropped\":{dropped}}},\"traceEvents\":[\n{}\n]}}\n", events.join(",\n")))
    }
}
