//! Requests for state, and the answers of processes and nodes.

use std::collections::BTreeMap;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{
    msgpack,
    spec::{ActorInfo, JobInfo, NodeInfo, PlacementGroupInfo},
    ActorId, JobId, NodeId, ResourceSet, TaskId,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    demand::NodeDemand,
    history::Forgotten,
    metrics::{Sample, Series},
    query::{RowPage, StateQuery},
    rows::{EntityRow, EventRow, FunctionRow, LogRow, ObjectRow, ShardRow, TaskRow, WorkerRow},
};
use crate::{
    gcs::client::{GcsError, GcsPort},
    net::frame::FRAME_BYTES_MAX,
    protocol::{objects::ObjectFigures, GcsStatus, ProcessId},
};

/// The part of a frame that is reserved for the message around a report.
const ENVELOPE_BYTES: usize = 1_024;

/// A request to all nodes and processes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Want {
    /// Nodes, processes, jobs, counts of tasks, replicas and metrics.
    Usage,
    /// As `Usage`, plus all actors.
    Actors,
    Tasks(StateQuery),
    Objects(StateQuery),
    Entities(StateQuery),
    /// The map has, for each node, the number of the last line that the tool already has.
    Logs(StateQuery, BTreeMap<NodeId, u64>),
    CancelTask(TaskId),
    KillActor(ActorId),
    StopJob(JobId),
    StopNode(NodeId),
    /// The job is about to end: its processes record their unfinished tasks, and pass their last events and spans on.
    Flush(JobId),
    /// The demands that wait for resources. Only nodes answer.
    Demand,
    ForceCancelTask(TaskId),
    /// From a driver to its own node: the outcome of its job. A later request can replace the outcome.
    JobOutcome(JobId, actinic_gcs::spec::JobOutcome),
}

impl Want {
    #[must_use]
    pub fn has_usage(&self) -> bool {
        matches!(self, Self::Usage | Self::Actors)
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        msgpack::to_vec(self).unwrap_or_default().into()
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        msgpack::from_slice(bytes).ok()
    }
}

/// The rows of the control store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GcsRows {
    pub nodes: Vec<NodeInfo>,
    pub jobs: Vec<JobInfo>,
    pub groups: Vec<PlacementGroupInfo>,
    pub actors: Vec<ActorInfo>,
    pub replicas: GcsStatus,
}

impl GcsRows {
    /// Blocks until the control store has answered.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn read(gcs: &GcsPort, with_actors: bool) -> Result<Self, GcsError> {
        let actors = if with_actors { gcs.actors()? } else { Vec::new() };
        let nodes = gcs.nodes()?;
        let jobs = gcs.jobs()?;
        let groups = gcs.groups()?;
        Ok(Self { nodes, jobs, groups, actors, ..Self::default() })
    }
}

/// The figures of a node that only the node itself knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeUsage {
    pub node: NodeId,
    pub free: ResourceSet,
    pub store: ObjectFigures,
    pub is_draining: bool,
    /// What the node's drain and its demands wait for.
    pub waiting: Vec<String>,
    /// Set only for [`Want::Demand`].
    pub demand: Option<NodeDemand>,
}

/// The figures of an actor that only the actor's process knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ActorUsage {
    pub actor: ActorId,
    pub worker: ProcessId,
    pub waiting: u64,
    pub running: u64,
    /// Whether the arguments of the actor's constructor are ready.
    pub has_arguments: bool,
    pub constructor_failure: Option<String>,
}

/// The answer to a [`Want`]. Parts that were not requested are empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// These rows come from the node that the tool has asked.
    pub gcs: GcsRows,
    /// Whether `gcs` lacks its rows, because the control store has not answered.
    pub is_gcs_silent: bool,
    pub nodes: Vec<NodeUsage>,
    pub workers: Vec<WorkerRow>,
    pub actors: Vec<ActorUsage>,
    /// The detached actors that wait for a new build, each with a text for users.
    pub missing_builds: Vec<(ActorId, String)>,
    /// The supervisors above each supervised actor.
    pub supervised: Vec<(ActorId, Vec<String>)>,
    /// The waits of each job that may never end, as texts for users.
    pub stuck: Vec<(JobId, String)>,
    /// Whether a process has an entity in memory. It is set for [`Want::Actors`].
    pub has_entities: bool,
    pub forgotten: Forgotten,
    /// Several rows can be about the same function.
    pub functions: Vec<FunctionRow>,
    pub shards: Vec<ShardRow>,
    pub events: Vec<EventRow>,
    pub metrics: Vec<(Series, Sample)>,
    /// The number of dropped task events is set for [`Want::Usage`], too.
    pub tasks: RowPage<TaskRow>,
    pub objects: RowPage<ObjectRow>,
    pub entities: RowPage<EntityRow>,
    pub logs: RowPage<LogRow>,
    /// Whether a command has found the task, actor, job or node to end.
    pub is_found: bool,
    pub warnings: Vec<String>,
}

/// Removes the rows of `page` for which `other` has a later state, since an attempt can advance between two reports.
fn drop_outdated(page: &mut RowPage<TaskRow>, other: &RowPage<TaskRow>) {
    // `TaskStatus` declares its variants in the order in which an attempt advances, so a greater number is a later state.
    let other_states: SortedMap<_, _> = other.rows.iter().map(|row| ((row.id, row.attempt), row.state as u8)).collect();
    let before = page.rows.len();
    page.rows.retain(|row| {
        let other_state = other_states.get(&(row.id, row.attempt));
        other_state.is_none_or(|other_state| *other_state <= row.state as u8)
    });
    let removed = before - page.rows.len();
    page.total = page.total.saturating_sub(removed as u64);
}

impl Report {
    #[must_use]
    pub fn warning(text: String) -> Self {
        Self { warnings: vec![text], ..Self::default() }
    }

    pub fn on_silent_control_store(&mut self, why: &dyn std::fmt::Display) {
        self.is_gcs_silent = true;
        self.warnings.push(format!("the control store does not answer: {why}"));
    }

    /// Adds the answer of another process or node to the same request.
    pub fn merge(&mut self, mut other: Self, want: &Want) {
        match want {
            Want::Tasks(query) => {
                drop_outdated(&mut self.tasks, &other.tasks);
                drop_outdated(&mut other.tasks, &self.tasks);
                self.tasks.merge(other.tasks, query);
            }
            Want::Objects(query) => self.objects.merge(other.objects, query),
            Want::Entities(query) => self.entities.merge(other.entities, query),
            Want::Logs(query, _) => self.logs.merge(other.logs, query),
            _ => self.tasks.dropped += other.tasks.dropped,
        }
        self.nodes.extend(other.nodes);
        self.workers.extend(other.workers);
        self.actors.extend(other.actors);
        self.missing_builds.extend(other.missing_builds);
        self.supervised.extend(other.supervised);
        self.stuck.extend(other.stuck);
        self.has_entities |= other.has_entities;
        self.forgotten.add(other.forgotten);
        self.functions.extend(other.functions);
        self.shards.extend(other.shards);
        self.events.extend(other.events);
        self.metrics.extend(other.metrics);
        self.is_gcs_silent |= other.is_gcs_silent;
        self.is_found |= other.is_found;
        self.warnings.extend(other.warnings);
    }

    /// A report that does not fit into a frame is replaced by a warning.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match msgpack::to_vec(self) {
            Ok(bytes) if bytes.len() < FRAME_BYTES_MAX - ENVELOPE_BYTES => bytes.into(),
            _ => Self::warning("an answer exceeds 32 MiB and is left out; use a lower limit".to_owned()).encode(),
        }
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        msgpack::from_slice(bytes).unwrap_or_else(|error| Self::warning(format!("an answer is invalid: {error}")))
    }
}
