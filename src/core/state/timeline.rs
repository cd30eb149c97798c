//! Task events in the Trace Event Format of Chrome, which Perfetto opens.

use actinic_actors::sorted::{SortedMap, SortedSet};
use serde_json::{json, Value};

use super::{Result, Row, State, StateQuery, TaskRow, LIMIT_MAX};

const PAGES_MAX: usize = 20;

impl State {
    /// The latest 200,000 attempts that match the filters of `query`, as JSON for <https://ui.perfetto.dev> or `chrome://tracing`.
    /// Each process gets as many rows as the largest number of tasks that it has run at once.
    ///
    /// # Errors
    /// As [`State::list`].
    pub fn timeline(&self, query: &StateQuery) -> Result<String> {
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
        // For each process: its number in the trace, and its rows, ordered by the time at which they become free.
        let mut processes = SortedMap::new();
        let mut events: Vec<String> = Vec::new();
        for task in tasks.iter().rev() {
            let next_pid = processes.len() + 1;
            let (pid, rows) = processes.entry(task.worker).or_insert_with(|| (next_pid, SortedSet::new()));
            let start = task.started_at_us.unwrap_or(0);
            let duration = task.duration_us.unwrap_or(0);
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
        for (process, (pid, _)) in processes {
            let event =
                json!({ "ph": "M", "name": "process_name", "pid": pid, "args": { "name": process.to_string() } });
            events.push(event.to_string());
        }
        Ok(format!("{{\"otherData\":{{\"dropped\":{dropped}}},\"traceEvents\":[\n{}\n]}}\n", events.join(",\n")))
    }
}
