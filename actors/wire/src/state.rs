//! The records of the state API, and everything about them that needs neither an engine nor a node.
//!
//! A tool sends a [`Want`] to any node. That node asks all nodes, and each node asks its processes. All answer with a [`Report`], and
//! reports are merged on the way back. Tasks, objects and logs are filtered where they are kept, so only one page travels.
//!
//! Finished tasks, counters and output go from the processes to the [`History`] of their node in batches. None of it passes through
//! the control store.
//!
//! Invariants:
//! - Each fact has one source, so merging reports is addition. An attempt is reported by the process that runs it, or else by its
//!   owner. The outcome of a task is counted by its owner.
//! - No decision of the runtime depends on these records. Records are dropped under load, and the dropped records are counted.

pub mod archive;
#[cfg(feature = "cluster")]
pub mod dashboard_access;
pub mod demand;
pub mod gpu_metrics;
pub mod history;
pub mod machine;
pub mod metrics;
pub mod query;
pub mod report;
pub mod rows;
pub mod submission;

use std::time::{SystemTime, UNIX_EPOCH};

pub use self::{
    history::{Batch, History},
    report::{Report, Want},
};

/// Microseconds since the Unix epoch.
#[must_use]
pub fn now_us() -> u64 {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_micros() as u64,
        Err(_) => 0,
    }
}

/// Fills in the CPU time, the threads and the memory of the process `row.pid`, from `/proc/PID/stat` (proc(5)).
pub(crate) fn measure(row: &mut rows::WorkerRow) {
    /// proc(5) numbers the fields from 1. The process id and the name come first.
    const FIRST_FIELD_AFTER_NAME: usize = 3;
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", row.pid)).unwrap_or_default();
    // The name is in parentheses, and can contain spaces. If the file is unreadable, every field counts as 0.
    let (_, after_name) = stat.rsplit_once(')').unwrap_or_default();
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let field = |number: usize| match fields.get(number - FIRST_FIELD_AFTER_NAME) {
        Some(text) => text.parse::<u64>().unwrap_or(0),
        None => 0,
    };
    let user_ticks = field(14);
    let system_ticks = field(15);
    let resident_pages = field(24);
    row.cpu_us = (user_ticks + system_ticks) * 1_000_000 / rustix::param::clock_ticks_per_second();
    row.threads = field(20);
    row.resident_bytes = resident_pages * rustix::param::page_size() as u64;
}
