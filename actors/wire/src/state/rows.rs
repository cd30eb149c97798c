//! The kinds of rows. Each is defined once; filters, JSON, OpenAPI, the command line and the dashboard follow its [`Column`]s.
//!
//! The name of a column tells its unit: `_at_us` is a time in microseconds since the Unix epoch, `_us` a duration, `_bytes` a size.
//!
//! # What the rows omit
//!
//! - Plain Actix actors are listed with the class `ActixActor`, but their messages are not listed. On a cluster, in-process actors are
//!   not listed.
//! - An embedded runtime has no workers, so it has no `logs`.
//! - On a cluster, each call to an entity also counts as one `EntityHost.call`. A few of these count as failed when hosts start, move
//!   or end.
//! - Only a runtime of the service lists `messages`, `reminders` and `runs`, in `rt.state()` and its own dashboard. It reads up to
//!   10,000 rows of each kind, failed messages first.
//! - Entities are not listed as actors. Their calls are counted.
//! - On a cluster, a synchronous call can keep running after its actor is killed. It then counts as failed for its caller, and as
//!   running until it returns.
//! - On a cluster, an actor's `waiting` counts the calls that have reached its process. `tasks` also lists calls that wait at a caller.
//! - An actor's log lines are found by its class and name. So unnamed actors of one class in one worker share their lines.
//! - A constructor that has not started is not counted, and on a cluster it is not listed. Its actor is listed.
//! - Attempts and output of a detached actor are listed under the job that has created it. Its calls are counted for their callers.
//! - Each request reaches every process, and scans that process's unfinished tasks. The dashboard polls less often if a request is slow.

use std::{borrow::Cow, collections::BTreeMap};

use actinic_actors_base::{
    supervision::Exit,
    text::{shortened, REASON_BYTES_MAX},
};
use actinic_gcs::{spec::ActorState, ActorId, JobId, NodeId, ObjectId, PlacementGroupId, ResourceSet, TaskId};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

use crate::protocol::ProcessId;

/// The type of a column in JSON. A value can also be `null`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ColumnType {
    /// A string.
    Text,
    /// A string of hexadecimal digits. Filters accept its beginning.
    Id,
    /// A whole number.
    Integer,
    /// `true` or `false`.
    Boolean,
    /// An array.
    List,
    /// An object.
    Map,
}

/// A column of a kind of row.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Column {
    /// The name of the field.
    pub name: &'static str,
    /// Its type.
    pub of: ColumnType,
    /// Its meaning.
    pub doc: &'static str,
}

/// A kind of row.
pub trait Row: Clone {
    /// The name of the kind, such as `tasks`.
    const KIND: &'static str;
    /// What a row stands for.
    const DOC: &'static str;
    /// All columns.
    const COLUMNS: &'static [Column];
    /// The names of the columns to show in a narrow table, separated by spaces.
    const BRIEF: &'static str;
    /// The default order.
    const SORT: &'static str;

    /// The value of the column with this index.
    fn cell(&self, column: usize) -> Value;

    /// Distinguishes the rows of one kind.
    fn key(&self) -> String;

    /// The row as a JSON object.
    fn to_json(&self) -> Value {
        json_object(Self::COLUMNS, &|index| self.cell(index))
    }
}

/// The object with the value `cell(index)` for each column. It is not generic, so that all kinds of rows share its code.
#[inline(never)]
fn json_object(columns: &[Column], cell: &dyn Fn(usize) -> Value) -> Value {
    let mut object = serde_json::Map::new();
    for (index, column) in columns.iter().enumerate() {
        object.insert(column.name.to_owned(), cell(index));
    }
    Value::Object(object)
}

trait Cell {
    const TYPE: ColumnType;
    fn value(&self) -> Value;
}

macro_rules! cells {
    ($($of:ident: $($type:ty),+ => |$it:ident| $value:expr;)*) => {$($(
        impl Cell for $type {
            const TYPE: ColumnType = ColumnType::$of;
            fn value(&self) -> Value {
                let $it = self;
                $value.into()
            }
        }
    )+)*};
}

cells! {
    Id: TaskId, ActorId, NodeId, ObjectId, PlacementGroupId => |id| id.to_string();
    Text: String, Cow<'static, str>, ProcessId, ActorState => |text| text.to_string();
    Text: TaskStatus => |status| status.name();
    Integer: u32, u64 => |number| *number;
    Integer: JobId => |job| job.0;
    Boolean: bool => |flag| *flag;
    Map: BTreeMap<String, String> => |map| json!(map);
    Map: ResourceSet => |set| set.iter().map(|(name, quantity)| (name, quantity.units())).collect::<Value>();
}

impl<T: Cell> Cell for Option<T> {
    const TYPE: ColumnType = T::TYPE;
    fn value(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::value)
    }
}

impl<T: Cell> Cell for Vec<T> {
    const TYPE: ColumnType = ColumnType::List;
    fn value(&self) -> Value {
        self.iter().map(T::value).collect()
    }
}

macro_rules! rows {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident($kind:literal, key($($key:ident),+), sort($sort:literal), brief($brief:literal)) {
            $($(#[doc = $about:literal])+ $field:ident: $type:ty $(=> #[$form:meta])?,)+
        }
    )*) => {$(
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub struct $name {
            $($(#[doc = $about])+ $(#[$form])? pub $field: $type,)+
        }

        impl Row for $name {
            const KIND: &'static str = $kind;
            const DOC: &'static str = concat!($($doc),+).trim_ascii();
            const COLUMNS: &'static [Column] =
                &[$(Column { name: stringify!($field), of: <$type>::TYPE, doc: concat!($($about),+).trim_ascii() }),+];
            const BRIEF: &'static str = $brief;
            const SORT: &'static str = $sort;

            fn cell(&self, column: usize) -> Value {
                const CELLS: &[fn(&$name) -> Value] = &[$(|row| row.$field.value()),+];
                CELLS[column](self)
            }

            fn key(&self) -> String {
                [$(self.$key.value().to_string()),+].join(" ")
            }
        }
    )*};
}

/// The state of an attempt of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskStatus {
    /// An argument is missing.
    Waiting,
    /// The task has its arguments, and waits for resources or for its actor.
    Queued,
    /// The task has started. It may wait in a `get` or at an `await`.
    Running,
    /// The task has returned its results.
    Finished,
    /// The attempt has ended with an error.
    Failed,
    /// The task was cancelled.
    Cancelled,
}

impl TaskStatus {
    /// The name in JSON and in filters.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "WAITING",
            Self::Queued => "QUEUED",
            Self::Running => "RUNNING",
            Self::Finished => "FINISHED",
            Self::Failed => "FAILED",
            Self::Cancelled => "CANCELLED",
        }
    }
}

rows! {
    /// A node of the cluster. An embedded runtime is one node.
    NodeRow("nodes", key(id), sort("started_at_us"), brief("id state is_head address hostname workers free resources")) {
        /// The id, for one life of the node's process.
        id: NodeId,
        /// ALIVE, DRAINING, UNRESPONSIVE or DEAD. In a history, UNKNOWN instead of ALIVE.
        state: String,
        /// Whether the node has founded the cluster.
        is_head: bool,
        /// The address for other nodes.
        address: String,
        /// The name of the machine.
        hostname: String,
        /// All resources of the node.
        resources: ResourceSet,
        /// The resources that no task or actor holds.
        free: ResourceSet,
        /// The labels by which tasks choose a node.
        labels: BTreeMap<String, String>,
        /// The number of worker processes.
        workers: u64,
        /// The capacity of the object store.
        store_bytes: u64,
        /// The memory of the object store that is in use.
        store_used_bytes: u64,
        /// The size of the objects that are only on disk.
        spilled_bytes: u64,
        /// When the node has joined.
        started_at_us: u64,
        /// Whether the node is dead because it has left the cluster in order.
        has_left: bool,
        /// Why the node is dead, or what its drain or its demands wait for.
        detail: Option<String>,
    }

    /// A process: a worker, a driver or a node.
    WorkerRow("workers", key(id), sort("id"), brief("id role state job pid running actors resident_bytes cpu_us")) {
        /// The node and the number of the process.
        id: ProcessId,
        /// WORKER, DRIVER or NODE.
        role: String,
        /// BUSY, IDLE or UNRESPONSIVE.
        state: String,
        /// The node of the process.
        node: NodeId,
        /// The job that the process belongs to.
        job: Option<JobId>,
        /// The process id on its machine.
        pid: u32,
        /// Some functions and methods that run there.
        running: Vec<String>,
        /// The number of actors in the process.
        actors: u64,
        /// The number of finished tasks that the process owns and still has references to.
        held_results: u64,
        /// The size of the large objects that the process has references to.
        object_bytes: u64,
        /// The resident memory, including mapped objects.
        resident_bytes: u64,
        /// The processor time since the start.
        cpu_us: u64,
        /// The number of threads.
        threads: u64,
    }

    /// One run of a driver.
    JobRow("jobs", key(id), sort("-id"), brief("id state is_stuck started_at_us duration_us pending running finished failed entrypoint detail")) {
        /// The number of the job.
        id: JobId,
        /// RUNNING, FINISHED (the driver has exited, with any status), FAILED, LOST or STOPPED. In a history, UNKNOWN instead of RUNNING.
        state: String,
        /// The command line of the driver.
        entrypoint: String,
        /// The namespace of its named actors.
        namespace: String,
        /// The node of the driver.
        node: NodeId,
        /// The process id of the driver on that machine.
        pid: Option<u32>,
        /// When the driver has connected.
        started_at_us: u64,
        /// The time until its end, or until now.
        duration_us: u64,
        /// Tasks and calls that have not started.
        pending: u64,
        /// Tasks and calls that run.
        running: u64,
        /// Tasks and calls that have returned their results.
        finished: u64,
        /// Tasks and calls that have failed, after all retries.
        failed: u64,
        /// Tasks and calls that were cancelled.
        cancelled: u64,
        /// Whether the job runs, and some of its work waits for something that may never come.
        is_stuck: bool,
        /// Why the job has failed or is stuck, or why its counts may be too low.
        detail: Option<String>,
    }

    /// An actor of a class. The latest dead ones are kept.
    ActorRow("actors", key(id), sort("-waiting"), brief("id class name state job worker waiting running restarts detail")) {
        /// The id, through all restarts.
        id: ActorId,
        /// The type of the actor.
        class: String,
        /// The name by which programs find the actor.
        name: Option<String>,
        /// DEPENDENCIES_UNREADY, PENDING_CREATION, ALIVE, RESTARTING or DEAD.
        state: ActorState,
        /// The job that the actor ends with; none for a detached actor.
        job: Option<JobId>,
        /// The node on which the actor runs.
        node: Option<NodeId>,
        /// The process in which the actor runs.
        worker: Option<ProcessId>,
        /// The calls in the mailbox.
        waiting: u64,
        /// The calls that run.
        running: u64,
        /// The capacity of the mailbox.
        max_pending_calls: Option<u32>,
        /// The number of restarts.
        restarts: u32,
        /// The supervisors above the actor, the outermost first.
        supervisors: Vec<String>,
        /// The resources that the actor holds for its life.
        resources: ResourceSet,
        /// When the actor has entered its state.
        since_at_us: u64,
        /// Whether the actor is dead because of a failure.
        has_failed: bool,
        /// Why the actor is dead, or why its constructor has failed.
        detail: Option<String>,
    }

    /// An attempt of a task, of an actor's call or of a constructor.
    TaskRow("tasks", key(id, attempt), sort("-started_at_us"), brief("id name state job worker started_at_us duration_us detail")) {
        /// The id, for all attempts.
        id: TaskId,
        /// The number of earlier attempts.
        attempt: u32,
        /// The function or method, or the name that the call was given.
        name: Cow<'static, str>,
        /// FUNCTION, METHOD or CONSTRUCTOR.
        kind: Cow<'static, str>,
        /// WAITING (for an argument), QUEUED, RUNNING, FINISHED, FAILED or CANCELLED.
        state: TaskStatus,
        /// The job of the task.
        job: JobId,
        /// The task that has submitted this one; none for a driver.
        parent: Option<TaskId>,
        /// The actor of a method or constructor.
        actor: Option<ActorId>,
        /// The first 16 object references among the arguments.
        inputs: Vec<ObjectId>,
        /// The node of the worker.
        node: NodeId,
        /// The process that runs the task; before that, the one in which it waits.
        worker: ProcessId,
        /// The number of the thread on which the task has started.
        thread: Option<u32>,
        /// When the task has started, or has failed without a start.
        started_at_us: Option<u64>,
        /// The time until its end, or until now.
        duration_us: Option<u64>,
        /// The error. For the first 100 unfinished tasks of a page: what they wait for, unless the query uses this column.
        detail: Option<String>,
        // Version 1 of the history lacks the next two. A record can omit only its last fields, so `origin` is never set without the other.
        /// For an attempt that has ended with an error: whether the task runs again after it.
        is_retried: Option<bool> => #[serde(default, skip_serializing_if = "Option::is_none")],
        /// The function or method in which the error has begun, if this attempt has only inherited it or passed it on.
        origin: Option<String> => #[serde(default, skip_serializing_if = "Option::is_none")],
    }

    /// The tasks of one function or method in one job. These counts are exact, also if task events are dropped.
    FunctionRow("functions", key(job, name), sort("-job"), brief("job name waiting queued running finished failed cancelled mean_us")) {
        /// The job.
        job: JobId,
        /// The function, method or constructor.
        name: String,
        /// Tasks that wait for an argument.
        waiting: u64,
        /// Tasks that wait for resources or for their actor.
        queued: u64,
        /// Tasks that run.
        running: u64,
        /// Tasks that have returned their results.
        finished: u64,
        /// Tasks that have failed, after all retries.
        failed: u64,
        /// Tasks that were cancelled.
        cancelled: u64,
        /// The number of attempts with a measured duration.
        timed: u64,
        /// The sum of these durations.
        timed_us: u64,
        /// Their mean.
        mean_us: Option<u64>,
    }

    /// An entity that is in memory. A passivated one is not listed.
    EntityRow("entities", key(actor), sort("-waiting"), brief("class key is_durable worker waiting running actor")) {
        /// The name of its class in the storage.
        class: String,
        /// Its key, as JSON without the quotes of a text.
        key: String,
        /// Whether its state is in the storage.
        is_durable: bool,
        /// The actor that runs its calls until it is passivated.
        actor: ActorId,
        /// The job of its host.
        job: JobId,
        /// The node of its host.
        node: NodeId,
        /// The process of its host.
        worker: ProcessId,
        /// The calls in its mailbox.
        waiting: u64,
        /// The calls that have started and not ended.
        running: u64,
    }

    /// A process that has a reference to an object in shared memory. Objects of up to 100 KiB are not listed.
    ObjectRow("objects", key(id, worker), sort("-size_bytes"), brief("id size_bytes worker reference made_by created_at_us")) {
        /// The task that has made the object, and an index.
        id: ObjectId,
        /// The encoded size.
        size_bytes: u64,
        /// The process with the reference.
        worker: ProcessId,
        /// OWNER, or BORROWER if another process keeps the object alive for this one.
        reference: String,
        /// The job of that process.
        job: JobId,
        /// The node on which the object was written.
        node: NodeId,
        /// The function that has returned it, or the place of the `put` in the source. Borrowers do not have this.
        made_by: Option<String>,
        /// When the process has got its reference.
        created_at_us: u64,
    }

    /// Bundles of resources that are reserved together.
    PlacementGroupRow("placement-groups", key(id), sort("-since_at_us"), brief("id name state strategy job bundles nodes")) {
        /// The id.
        id: PlacementGroupId,
        /// The name, for display.
        name: Option<String>,
        /// PENDING, CREATED, RESCHEDULING or REMOVED.
        state: String,
        /// PACK, SPREAD, STRICT_PACK or STRICT_SPREAD.
        strategy: String,
        /// The job that the group ends with; none for a detached group.
        job: Option<JobId>,
        /// The resources of each bundle.
        bundles: Vec<ResourceSet>,
        /// The node of each bundle.
        nodes: Vec<Option<NodeId>>,
        /// When the group has entered its state.
        since_at_us: u64,
    }

    /// A replica of a shard of the control store. An embedded runtime lists none.
    ShardRow("shards", key(shard, address), sort("shard"), brief("shard node address role term committed applied lag")) {
        /// The number of the shard.
        shard: u64,
        /// The node of the replica.
        node: Option<NodeId>,
        /// The address of that node.
        address: String,
        /// LEADER, FOLLOWER, LEARNER (without a vote) or LOST.
        role: String,
        /// The Raft term. It grows with each election.
        term: Option<u64>,
        /// The index of the last committed entry.
        committed: Option<u64>,
        /// The index of the last entry that is applied to the tables.
        applied: Option<u64>,
        /// Entries that any replica has committed and this one has not applied.
        lag: Option<u64>,
        /// The size of the log in memory.
        log_bytes: Option<u64>,
    }

    /// A change of a node, job, worker or actor.
    EventRow("events", key(label, subject, occurred_at_us), sort("-occurred_at_us"), brief("occurred_at_us severity label subject message")) {
        /// When it has happened.
        occurred_at_us: u64,
        /// INFO, WARNING or ERROR.
        severity: String,
        /// NODE_JOINED, NODE_ENDED, JOB_STARTED, JOB_ENDED, WORKER_DIED, ACTOR_RESTARTED, ACTOR_DIED or LEADER_ELECTED.
        label: String,
        /// The id of the node, job, worker or actor, or the number of the shard.
        subject: String,
        /// One sentence.
        message: String,
    }

    /// A line of a worker's output. Drivers and embedded runtimes write to their own terminal instead.
    LogRow("logs", key(node, line), sort("-written_at_us"), brief("written_at_us worker name text")) {
        /// When the node has read the line. Later lines of a node have later times.
        written_at_us: u64,
        /// The node of the worker.
        node: NodeId,
        /// The number of the line on that node.
        line: u64,
        /// The process that has written the line.
        worker: ProcessId,
        /// The job of that process.
        job: JobId,
        /// The task or actor that has written the line.
        name: Option<String>,
        /// Whether the line comes from standard error.
        is_stderr: bool,
        /// The line, up to 4 KiB.
        text: String,
    }
}

impl WorkerRow {
    /// The row of an idle process. Its memory, processor time and threads are read from the kernel.
    #[must_use]
    pub fn of(id: ProcessId, job: Option<JobId>, pid: u32) -> Self {
        let role = if id.is_manager() {
            "NODE"
        } else if id.worker.0 >= ProcessId::FIRST_DRIVER {
            "DRIVER"
        } else {
            "WORKER"
        };
        let mut row = Self {
            id,
            role: role.to_owned(),
            state: "IDLE".to_owned(),
            node: id.node,
            job: job.map(JobId::origin),
            pid,
            running: Vec::new(),
            actors: 0,
            held_results: 0,
            object_bytes: 0,
            resident_bytes: 0,
            cpu_us: 0,
            threads: 0,
        };
        super::measure(&mut row);
        row
    }
}

impl EventRow {
    /// The event of a restart. Its message does not name the actor's class, since the state API puts the class in front.
    #[doc(hidden)]
    #[must_use]
    pub fn restart(actor: ActorId, number: u32, cause: &str) -> Self {
        Self {
            occurred_at_us: super::now_us(),
            severity: "WARNING".to_owned(),
            label: "ACTOR_RESTARTED".to_owned(),
            subject: actor.to_string(),
            message: format!("restart number {number}: {}", shortened(cause, REASON_BYTES_MAX)),
        }
    }

    /// As [`EventRow::restart`], after a life that has ended with `exit`.
    #[doc(hidden)]
    #[must_use]
    pub fn restart_after(actor: ActorId, number: u32, exit: Option<&Exit>) -> Self {
        let cause = match exit {
            Some(Exit::Failed(reason)) => reason.as_str(),
            // A `kill` is final, so only a supervisor or a link ends a life in this way before a restart.
            Some(Exit::Killed) => "it was stopped because another actor has failed",
            Some(Exit::Normal) => "it has stopped",
            _ => "its cause is unknown",
        };
        Self::restart(actor, number, cause)
    }
}

impl FunctionRow {
    /// A row without tasks.
    #[must_use]
    pub fn empty(job: JobId, name: &str) -> Self {
        Self {
            job,
            name: name.to_owned(),
            waiting: 0,
            queued: 0,
            running: 0,
            finished: 0,
            failed: 0,
            cancelled: 0,
            timed: 0,
            timed_us: 0,
            mean_us: None,
        }
    }

    /// Adds the counts of another row.
    pub fn add(&mut self, other: &Self) {
        self.waiting = self.waiting.saturating_add(other.waiting);
        self.queued = self.queued.saturating_add(other.queued);
        self.running = self.running.saturating_add(other.running);
        self.finished = self.finished.saturating_add(other.finished);
        self.failed = self.failed.saturating_add(other.failed);
        self.cancelled = self.cancelled.saturating_add(other.cancelled);
        self.timed = self.timed.saturating_add(other.timed);
        self.timed_us = self.timed_us.saturating_add(other.timed_us);
        self.mean_us = self.timed_us.checked_div(self.timed);
    }
}
