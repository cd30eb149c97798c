//! Submissions: programs that a cluster runs as drivers.

#[cfg(feature = "cluster")]
pub(super) mod requests;

use actinic_actors::state::{
    now_us,
    submission::{Submission, SubmissionState},
};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

use super::{rows::rows, Column, ColumnType, Result, Row, RowPage, State, StateQuery, StateSource};

rows! {
    /// A program that was submitted to the cluster. The latest 1,000 ended ones are kept.
    SubmissionRow("submissions", key(id), sort("-submitted_at_us"), brief("id state exit_code attempt node jobs started_at_us duration_us command detail")) {
        /// The id, such as s1.
        id: String as Text,
        /// QUEUED, RUNNING, SUCCEEDED, FAILED, STOPPED, or LOST with its node and without a retry.
        state: String as Text,
        /// The exit code of the program, as a shell reports it.
        exit_code: Option<u8> as Integer,
        /// How often the program was started.
        attempt: u32 as Integer,
        /// The node of the last attempt.
        node: Option<String> as Id,
        /// The process id on that machine.
        pid: Option<u32> as Integer,
        /// The latest jobs that the last attempt has started.
        jobs: Vec<u32> as List,
        /// The command line.
        command: String as Text,
        /// When the cluster has accepted it.
        submitted_at_us: u64 as Integer,
        /// When the last attempt has started.
        started_at_us: Option<u64> as Integer,
        /// The time from then until its end, or until now.
        duration_us: Option<u64> as Integer,
        /// What it waits for, or why it has failed or was repeated.
        detail: Option<String> as Text,
    }
}

impl SubmissionRow {
    fn new(record: Submission, now_us: u64) -> Self {
        let mut details = Vec::new();
        if let Some(detail) = record.detail {
            details.push(detail);
        }
        if record.state == SubmissionState::Queued {
            let wait_reason = if record.spec.labels.is_empty() {
                "it waits for a node with a replica of the control store, its upload and a free place".to_owned()
            } else {
                format!("it waits for a node with {}, its upload and a free place", record.spec.labels)
            };
            details.push(wait_reason);
        }
        let until_us = record.ended_at_us.unwrap_or(now_us);
        Self {
            id: format!("s{}", record.id),
            state: format!("{:?}", record.state).to_uppercase(),
            exit_code: record.exit_code,
            attempt: record.attempt,
            node: record.node.map(|node| node.to_string()),
            pid: record.pid,
            jobs: record.jobs.iter().map(|job| job.0).collect(),
            command: record.spec.command,
            submitted_at_us: record.spec.submitted_at_us,
            started_at_us: record.started_at_us,
            duration_us: record.started_at_us.map(|start| until_us.saturating_sub(start)),
            detail: if details.is_empty() { None } else { Some(details.join("; ")) },
        }
    }

    /// Whether the submission is neither queued nor running. If so, its log is complete.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !["QUEUED", "RUNNING"].contains(&self.state.as_str())
    }
}

impl State {
    pub(super) fn submissions(&self, query: &StateQuery) -> Result<RowPage<SubmissionRow>> {
        let records = match &self.0 {
            StateSource::Embedded(_) => Vec::new(),
            StateSource::Cluster(nodes) => nodes.submissions(self)?,
            StateSource::Files(files) => files.submissions(None),
        };
        let now_us = now_us();
        let rows: Vec<_> = records.into_iter().map(|record| SubmissionRow::new(record, now_us)).collect();
        Ok(RowPage::select(query, &rows)?)
    }
}
