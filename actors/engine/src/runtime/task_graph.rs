//! The dynamic task graph (OSDI 2018, section 3.2): tasks and objects with data, control and stateful edges.
//!
//! The graph of all living tasks is computed from the [registry](crate::runtime::task_registry) on request, so it costs nothing
//! otherwise. The graph of a whole run is recorded only if that is enabled, up to a limit.

use std::{borrow::Cow, fmt::Write as _};

use actinic_actors_base::sorted::{OrderBy, SortedMap};
use actinic_gcs::{ActorId, ObjectId, TaskId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::runtime::{
    engine::Engine,
    task::{TaskHead, TaskKind, TaskState},
    task_registry,
};

/// A task of the graph.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskNode {
    /// The id of the task.
    pub id: String,
    /// The name of the function.
    pub name: String,
    /// The task that submitted this one: the control edge.
    pub parent: String,
    /// The object references among the arguments: the data edges.
    pub takes: Vec<String>,
    /// The actor, for a method or a constructor.
    pub actor: Option<String>,
    /// The number of this call among its actor's calls; the constructor has 0. The stateful edge comes from the call with the previous
    /// number.
    pub sequence: Option<u64>,
    /// The state of the task. In the graph of a whole run, its last recorded state.
    pub state: String,
}

/// A task graph.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskGraph {
    /// The id of the driver: the root of all control edges.
    pub driver: String,
    /// The tasks, ordered by id.
    pub tasks: Vec<TaskNode>,
    /// The number of tasks that exceeded the limit of the record.
    pub left_out: u64,
}

#[derive(Clone)]
struct Recorded {
    id: TaskId,
    parent: TaskId,
    name: Cow<'static, str>,
    kind: TaskKind,
    takes: Box<[ObjectId]>,
}

#[derive(Default)]
struct Record {
    tasks: Vec<Recorded>,
    left_out: u64,
}

/// The tasks of a whole run, up to a limit.
pub struct Recorder {
    record: Mutex<Record>,
    tasks_max: usize,
}

impl Recorder {
    /// Records at most `tasks_max` tasks. Later ones are only counted.
    #[must_use]
    pub fn new(tasks_max: usize) -> Self {
        Self { record: Mutex::default(), tasks_max }
    }

    /// Records a new task.
    pub fn record(&self, head: &TaskHead) {
        let mut record = self.record.lock();
        if record.tasks.len() >= self.tasks_max {
            record.left_out += 1;
            return;
        }
        let takes = head.dependencies().unwrap_or_default().into();
        let has_own_name = head.options.as_ref().is_some_and(|options| options.name.is_some());
        let name = if has_own_name { Cow::Owned(head.name().to_owned()) } else { Cow::Borrowed(*head.function()) };
        record.tasks.push(Recorded { id: head.id, parent: head.parent, name, kind: head.kind(), takes });
    }
}

/// The graph of all living tasks, and of the whole run if it was recorded.
#[must_use]
pub fn graph_of(engine: &Engine) -> TaskGraph {
    let mut graph = TaskGraph { driver: engine.driver.id().to_string(), ..TaskGraph::default() };
    let mut alive: Vec<TaskNode> =
        task_registry::snapshot(engine.tag).iter().map(|task| describe(task.head())).collect();
    alive.order_by(|a, b| a.id.cmp(&b.id));
    if let Some(recorder) = engine.observer.statistics.recorder() {
        let record = recorder.record.lock();
        graph.left_out = record.left_out;
        let mut call_counts = SortedMap::<ActorId, u64>::new();
        graph.tasks = record.tasks.iter().map(|task| describe_recorded(task, &mut call_counts, &alive)).collect();
        let mut known: Vec<String> = graph.tasks.iter().map(|task| task.id.clone()).collect();
        known.order();
        alive.retain(|task| known.binary_search(&task.id).is_err());
    }
    graph.tasks.extend(alive);
    graph
}

/// The node of a recorded task. Counts the task in `call_counts` if it is a call. `alive` is ordered by id.
fn describe_recorded(task: &Recorded, call_counts: &mut SortedMap<ActorId, u64>, alive: &[TaskNode]) -> TaskNode {
    let id = task.id.to_string();
    if let Ok(at) = alive.binary_search_by(|other| other.id.cmp(&id)) {
        if let TaskKind::Method(actor) = task.kind {
            *call_counts.entry(actor).or_default() += 1;
        }
        return alive[at].clone();
    }
    let (actor, sequence) = match task.kind {
        TaskKind::Function => (None, None),
        TaskKind::Creation(actor) => (Some(actor), Some(0)),
        TaskKind::Method(actor) => {
            let count = call_counts.entry(actor).or_default();
            *count += 1;
            (Some(actor), Some(*count))
        }
    };
    TaskNode {
        id,
        name: task.name.to_string(),
        parent: task.parent.to_string(),
        takes: task.takes.iter().map(ToString::to_string).collect(),
        actor: actor.map(|actor| actor.to_string()),
        sequence,
        state: "Done".to_owned(),
    }
}

fn describe(head: &TaskHead) -> TaskNode {
    let (actor, sequence) = match head.kind() {
        TaskKind::Function => (None, None),
        TaskKind::Creation(actor) => (Some(actor), Some(0)),
        TaskKind::Method(actor) => (Some(actor), Some(head.sequence.load(std::sync::atomic::Ordering::Relaxed))),
    };
    let state = match head.state() {
        TaskState::Notified => TaskState::Running,
        other => other,
    };
    TaskNode {
        id: head.id.to_string(),
        name: head.name().to_owned(),
        parent: head.parent.to_string(),
        takes: head.dependencies().unwrap_or_default().iter().map(ToString::to_string).collect(),
        actor: actor.map(|actor| actor.to_string()),
        sequence,
        state: format!("{state:?}"),
    }
}

fn short(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

impl TaskGraph {
    /// Data edges as pairs of task ids, the producer first. The producer of a `put` object is the task that put it.
    #[must_use]
    pub fn data_edges(&self) -> Vec<(String, String)> {
        let mut edges = Vec::new();
        for task in &self.tasks {
            for object in &task.takes {
                // The id of an object begins with the id of its producer.
                let producer = object.split_once(':').map_or(object.as_str(), |(producer, _)| producer);
                edges.push((producer.to_owned(), task.id.clone()));
            }
        }
        edges
    }

    /// Control edges as pairs of task ids, the parent first.
    #[must_use]
    pub fn control_edges(&self) -> Vec<(String, String)> {
        self.tasks.iter().map(|task| (task.parent.clone(), task.id.clone())).collect()
    }

    /// Stateful edges as pairs of task ids: successive calls to the same actor.
    #[must_use]
    pub fn stateful_edges(&self) -> Vec<(String, String)> {
        let mut calls: Vec<(&str, u64, &str)> = Vec::new();
        for task in &self.tasks {
            if let Some(actor) = &task.actor
                && let Some(sequence) = task.sequence
            {
                calls.push((actor, sequence, &task.id));
            }
        }
        calls.order();
        let mut edges = Vec::new();
        for &[earlier, later] in calls.array_windows() {
            let (actor, sequence, id) = earlier;
            let (next_actor, next_sequence, next_id) = later;
            if actor == next_actor && sequence + 1 == next_sequence {
                edges.push((id.to_owned(), next_id.to_owned()));
            }
        }
        edges
    }

    /// The graph in the DOT language. Data edges are solid, control edges dashed and stateful edges bold.
    #[must_use]
    pub fn to_dot(&self) -> String {
        let mut dot = String::from("digraph tasks {\n  rankdir=LR;\n  node [shape=box, fontname=\"sans-serif\"];\n");
        let _ = writeln!(dot, "  \"{}\" [label=\"driver\", shape=house];", short(&self.driver));
        for task in &self.tasks {
            let shape = if task.actor.is_some() { ", style=rounded" } else { "" };
            let name = task.name.replace('\\', "\\\\").replace('"', "\\\"");
            let _ = writeln!(dot, "  \"{}\" [label=\"{}\\n{}\"{shape}];", short(&task.id), name, task.state);
        }
        for (edges, style) in [
            (self.data_edges(), "color=black"),
            (self.control_edges(), "style=dashed, color=gray"),
            (self.stateful_edges(), "style=bold, color=blue"),
        ] {
            for (from, to) in edges {
                let _ = writeln!(dot, "  \"{}\" -> \"{}\" [{style}];", short(&from), short(&to));
            }
        }
        dot.push_str("}\n");
        dot
    }

    /// The graph as JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_else(|error| format!("{{\"error\": \"{error}\"}}"))
    }
}
