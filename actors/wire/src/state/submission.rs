//! A submission: a program that the cluster runs as a driver. Its record is in the control store, as JSON.

use std::{collections::BTreeSet, ffi::OsString};

use actinic_gcs::{spec::LabelSelector, JobId, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::protocol::ExecutableHash;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SubmissionState {
    Queued,
    Running,
    Succeeded,
    Failed,
    Stopped,
    /// The submission's node was lost, and no retry is left.
    Lost,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    pub id: u64,
    pub state: SubmissionState,
    pub spec: SubmissionSpec,
    /// The nodes that have had a copy of the submission's package.
    pub holders: BTreeSet<NodeId>,
    pub retries: u32,
    /// The number of starts.
    pub attempt: u32,
    /// The node, the process and the latest jobs of the last attempt.
    pub node: Option<NodeId>,
    pub pid: Option<u32>,
    pub jobs: Vec<JobId>,
    pub is_stopping: bool,
    /// The exit code in the form that a shell reports.
    pub exit_code: Option<u8>,
    pub started_at_us: Option<u64>,
    pub ended_at_us: Option<u64>,
    /// The stored size of the log, once the submission has ended.
    pub log_bytes: u64,
    pub detail: Option<String>,
}

/// The part of a record that never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmissionSpec {
    /// The command line, for display only. The actual arguments and environment variables are in the package.
    pub command: String,
    pub package: ExecutableHash,
    /// For a program that was not uploaded: the only node that can run it.
    pub home: Option<NodeId>,
    /// Selects the nodes that may run the program. An empty selector selects the nodes with a replica of the control store.
    pub labels: LabelSelector,
    /// The id of the submission's cluster. A restored cluster has another id, and lacks the package.
    pub cluster: NodeId,
    pub submitted_at_us: u64,
}

impl Submission {
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !matches!(self.state, SubmissionState::Queued | SubmissionState::Running)
    }
}

/// How to start the program. These settings can contain secrets, so they are in the package and not in the record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    pub command: Vec<OsString>,
    /// The environment variables for the driver and its workers.
    pub env: Vec<(String, String)>,
    /// For a program that was not uploaded: the folder and the whole environment of its caller.
    pub place: Option<(OsString, Vec<(OsString, OsString)>)>,
}

/// The request for a submission.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SubmissionRequest {
    pub launch: Launch,
    pub labels: LabelSelector,
    pub retries: u32,
}

/// Where a read of a log begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogStart {
    Offset(u64),
    /// This number of bytes before the end of the log.
    Tail(u64),
}

/// A part of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPart {
    /// The offset of `bytes`. It is greater than the requested offset if earlier output was dropped.
    pub start: u64,
    pub bytes: Bytes,
}

impl Submission {
    #[must_use]
    pub fn ended(&self, state: SubmissionState, detail: Option<String>, now_us: u64) -> Self {
        Self { state, detail, ended_at_us: Some(now_us), ..self.clone() }
    }

    /// The record after a request to stop the submission.
    #[must_use]
    pub fn stopping(&self, now_us: u64) -> Self {
        match self.state {
            SubmissionState::Queued => self.ended(SubmissionState::Stopped, None, now_us),
            _ => Self { is_stopping: true, ..self.clone() },
        }
    }

    /// The record after the program has ended with this code, or has failed to start.
    #[must_use]
    pub fn exited(&self, outcome: Result<u8, String>, now_us: u64) -> Self {
        let (state, detail) = match &outcome {
            _ if self.is_stopping => (SubmissionState::Stopped, None),
            Ok(0) => (SubmissionState::Succeeded, None),
            Ok(code) => (SubmissionState::Failed, Some(format!("its program has exited with code {code}"))),
            Err(why) => (SubmissionState::Failed, Some(why.clone())),
        };
        Self { exit_code: outcome.ok(), ..self.ended(state, detail, now_us) }
    }
}
