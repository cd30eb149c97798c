//! Messages between the processes of a cluster, as plain records encoded with MessagePack.
//!
//! | type | from | to |
//! |---|---|---|
//! | [`WorkerToNode`] | a driver or worker | its node |
//! | [`NodeToWorker`] | a node | its drivers and workers |
//! | [`WorkerToWorker`] | a driver or worker | another one, over a peer connection or relayed by nodes |
//! | [`NodeToNode`] | a node | another node |
//!
//! [`crate::net::connection`] divides the byte stream into frames and checks their lengths before it allocates memory.
//!
//! Invariant: demands and loads are absolute values, never increments. A message that arrives late or twice does no harm.

use std::{collections::BTreeMap, fmt, num::NonZeroU32, sync::Arc};

use actinic_gcs::{
    spec::LabelSelector, ActorId, FunctionId, JobId, NodeId, ObjectId, PlacementGroupId, ResourceSet, TaskId, WorkerId,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

mod actor;
mod checkpoint;
pub mod compact;
pub mod hello;
mod label_match;
pub mod node;
pub mod objects;
mod output;
pub mod placement_groups;
mod query;
pub mod run_dir;
mod trace;
mod value;
pub mod waits;
pub mod workload;

pub use self::objects::{Locator, StoredId};
pub use self::{
    actor::{
        ActorNotice, ActorRequest, ActorStatus, ExitReport, Failure, HostActor, LinkedActor, NewActor, SavedAnswer,
        SavedAnswers, StateUpdate, SupervisorCommand, ANSWERS_BYTES_MAX, ANSWERS_MAX, LOG_BYTES_MAX,
    },
    checkpoint::CheckpointHeader,
    hello::{anonymous_namespace, is_anonymous, Caller, Hello, HelloReply, DEFAULT_NAMESPACE, ENTITY_NAMESPACE},
    node::{
        Adoption, ClusterStatus, DrainMessage, GcsStatus, InheritedPriority, NodeLoad, NodeStatus, NodeToNode,
        ReplicaReport, SpilledDemand, SpreadMessage,
    },
    output::WorkerOutput,
    query::{CancelMode, DrainStep, LeftWork, Query, QueryResult, TaskCount, WorkReport},
    trace::{Surroundings, TraceContext},
    value::{BequeathedCall, Bequest, Fingerprint, WireActor, WireArg, WireRef, WireValue, VALUES_BYTES_MAX},
};
use self::{
    objects::{ObjectFigures, ObjectMessage, ObjectRequest, ObjectUpdate},
    placement_groups::{PlacementGroupMessage, PlacementGroupRequest, PlacementGroupUpdate},
    workload::Workload,
};
use crate::{error::TaskError, net::connection::OUTGOING_BYTES_MAX, options::SchedulingStrategy, recent::Recent};

/// The worker number of a node's `ActorManager`.
pub const MANAGER: WorkerId = WorkerId(0);
/// Number of ended processes that are remembered. Messages arrive seconds late at most.
const DEAD_PROCESSES_MAX: usize = 4_096;

/// One process of a cluster: a driver or a worker, numbered by its node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProcessId {
    pub node: NodeId,
    /// Unique during the node's life; never reused.
    pub worker: WorkerId,
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.short();
        match self.worker.0.checked_sub(Self::FIRST_DRIVER) {
            _ if self.is_manager() => write!(f, "{node}/manager"),
            Some(driver) => write!(f, "{node}/driver{driver}"),
            None => write!(f, "{node}/{}", self.worker.0),
        }
    }
}

impl fmt::Debug for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ProcessId {
    /// Worker numbers of drivers start here; those of workers are smaller.
    pub const FIRST_DRIVER: u32 = 1 << 31;

    /// The address of a node's actor manager.
    #[must_use]
    pub const fn manager(node: NodeId) -> Self {
        Self { node, worker: MANAGER }
    }

    #[must_use]
    pub fn is_manager(self) -> bool {
        self.worker == MANAGER
    }
}

/// Processes that have ended, to recognize late messages from or about them. Process ids are never reused.
pub type DeadProcesses = Recent<ProcessId, (), DEAD_PROCESSES_MAX>;

/// The right of an owner to send tasks of one scheduling class to one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId {
    /// The node that granted the lease.
    pub node: NodeId,
    /// Unique on that node.
    pub number: u64,
}

/// What a lease is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseFor {
    /// Tasks, one after the other.
    Tasks,
    /// One actor, in a worker of its own.
    Actor,
    /// One actor without resource demands; it shares its worker with others.
    LightActor,
}

/// A scheduling class: tasks of one owner with the same [`ClassSpec`]. The owner assigns the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClassId(pub u32);

/// The requirements of the tasks in a scheduling class.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClassSpec {
    /// Resources that each task holds while it runs.
    pub demand: ResourceSet,
    pub strategy: SchedulingStrategy,
    /// Label constraints in addition to those of the strategy.
    pub labels: LabelSelector,
    /// The node that stores most input bytes of each task, if the inputs are large ([`workload::HOME_BYTES_MIN`]).
    pub near: Option<NodeId>,
    /// Whether a task runs again after the loss of its worker.
    pub retriable: bool,
}

/// The total number of leases that an owner needs for a scheduling class. A newer demand replaces the older one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    pub class: ClassId,
    pub spec: ClassSpec,
    /// Leases in total, including those that the owner already holds.
    pub want: u32,
    /// Leases that the owner holds from other nodes.
    pub elsewhere: u32,
    pub work: Workload,
    /// Orders the demands of a class: the greater number is newer.
    pub revision: u64,
}

/// The BLAKE3 hash of an executable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExecutableHash(pub [u8; 32]);

impl fmt::Display for ExecutableHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ExecutableHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ExeHash({self:.8})")
    }
}

/// A connection between processes of two nodes, and its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectionId {
    /// The process that opened the connection.
    pub caller: ProcessId,
    /// Counts the connections that this process opened.
    pub number: u32,
}

/// The executable and the environment of a job's workers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobCode {
    pub job: JobId,
    /// The driver's executable.
    pub exe: ExecutableHash,
    pub exe_bytes: u64,
    pub namespace: String,
    /// The driver: source of the executable, and receiver of the workers' output.
    pub driver: ProcessId,
    /// The driver's working directory. Workers use it if it exists on their machine.
    pub cwd: String,
    /// Environment variables of the workers, in addition to those of their node.
    pub env: Vec<(String, String)>,
    /// Number of remote functions in the driver's executable. A worker with fewer was built from other code and exits.
    pub functions: u32,
    #[serde(default)]
    pub share: JobShare,
}

/// The claim of a job on resources that other jobs request, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobShare {
    /// A job with a greater number is served first.
    pub priority: i32,
    /// Jobs of one priority get resources in the ratio of their weights.
    pub weight: NonZeroU32,
}

impl JobShare {
    /// The largest fraction of any resource that is held, divided by the weight. The whole is 2^48.
    #[must_use]
    pub fn dominant_share(&self, held: &ResourceSet, total: &ResourceSet) -> u128 {
        let fractions =
            held.iter().map(|(name, held)| (u128::from(held.0) << 48) / u128::from(total.of(name).0.max(1)));
        fractions.max().unwrap_or(0) / u128::from(self.weight.get())
    }
}

impl Default for JobShare {
    fn default() -> Self {
        Self { priority: 0, weight: NonZeroU32::MIN }
    }
}

/// Addresses for direct connections to a process. If both are missing, nodes relay its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoints {
    /// Its Unix socket, for processes of the same machine.
    pub socket: Option<String>,
    /// `host:port`, for processes of other machines.
    pub address: Option<String>,
}

/// In what state an owner returns a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseEnd {
    /// No task runs under it.
    Idle,
    /// The owner has lost its worker. Tasks may still run there, so the worker must get no further lease.
    Abandoned,
}

/// From a driver or worker to its node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WorkerToNode {
    /// Requests leases.
    Demand(Demand),
    /// Returns a lease.
    Return(LeaseId, LeaseEnd),
    /// Sent by a driver before it exits: forward everything that its workers have written so far. Each node replies with
    /// [`NodeToWorker::LogsFlushed`].
    FlushLogs,
    /// The reply to [`NodeToWorker::MayExit`].
    MayExit {
        /// The number in the question.
        question: u64,
        /// False while the worker has objects, references or placement groups that are in use, or unfinished tasks.
        may: bool,
    },
    /// The worker is ready for tasks.
    Ready {
        /// The TCP address for processes of other nodes.
        address: Option<String>,
    },
    /// Creates or removes a placement group.
    Group(PlacementGroupRequest),
    /// All tasks under this lease are blocked, so the node can lend the lease's CPUs.
    Blocked(LeaseId),
    /// Tasks under this lease run again.
    Unblocked(LeaseId),
    /// A retired worker no longer uses the resources of its last lease.
    Vacated,
    /// The reply to [`NodeToWorker::Revoked`] if tasks still run, and no other process needs this worker.
    Expendable(LeaseId),
    /// The reply to [`NodeToWorker::Probe`] if the lease has had no task since the last one.
    Quiet(LeaseId),
    /// The reply to the next probe of a quiet lease, unless its owner has answered. The worker runs no more tasks under it.
    Expired(LeaseId),
    /// A message for a process without a direct connection.
    Relay {
        to: ProcessId,
        /// An encoded [`WorkerToWorker`] message.
        body: Bytes,
        /// Whether a node may refuse it ([`WorkerToWorker::is_refusable`]).
        is_refusable: bool,
    },
    /// A segment of a [session](crate::net::session) that has lost its TCP connection.
    Segment {
        to: ProcessId,
        session: ConnectionId,
        segment: Bytes,
    },
    Object(ObjectRequest),
    /// A request to an actor manager.
    Actor {
        /// The node of that actor manager.
        managing_node: NodeId,
        request: ActorRequest,
    },
    /// A request of a caller for a detached actor, which another node may have taken over.
    DetachedActor {
        actor: ActorId,
        /// The managing node in the caller's handle.
        managing_node: NodeId,
        request: ActorRequest,
    },
    /// The reply to [`NodeToWorker::NodeDied`]: the tasks and calls in flight to this node count as lost.
    LossConfirmed(NodeId),
    State(StateMessage),
    /// The sender has a direct connection to a process of this other node, and needs the notice of its end.
    Uses(NodeId),
    /// User code of the sender does not end: kill the sender, for this reason.
    Stuck(String),
}

/// From a node to one of its drivers or workers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodeToWorker {
    /// The connection is accepted.
    Accepted(Box<HelloReply>),
    /// The connection is refused, for this reason.
    Refused(String),
    /// A lease was granted.
    Granted {
        class: ClassId,
        lease: LeaseId,
        worker: ProcessId,
        /// Addresses for a direct connection to the worker.
        endpoints: Endpoints,
        /// Indices of the GPUs assigned to the lease.
        gpus: Vec<u32>,
        /// Whether its CPUs are lent by other leases, so that none is free.
        are_cpus_lent: bool,
    },
    /// Asks a worker that has been idle for long whether it may exit.
    MayExit {
        /// The reply repeats this number.
        question: u64,
        /// Whether the worker's actor has ended, or the owner of its task was lost. Then the tasks and calls that still run there do
        /// not matter. Those that the worker has submitted itself do.
        retired: bool,
    },
    /// The node needs the lease back. Tasks that were already sent to its worker may finish.
    Recall(LeaseId),
    /// To the worker of a lease: its placement group was removed, so its tasks must end.
    Revoked(LeaseId),
    /// To the worker of a lease: another job claims its resources. The tasks that the worker submits need leases of their own.
    Yield(LeaseId),
    /// Checks whether a lease for tasks is in use.
    Probe(LeaseId),
    /// A lease of this process is quiet. The process answers its worker with [`WorkerToWorker::KeepLease`].
    ProbeOwner {
        lease: LeaseId,
        worker: ProcessId,
    },
    /// A node lacks resources for a class for which it has granted the owner no lease yet, while the owner holds other leases
    /// there.
    ResourceShortage {
        class: ClassId,
        node: NodeId,
        /// The resources missing for one more lease.
        lacking: ResourceSet,
    },
    /// These nodes have room for tasks of a class that is to be spread.
    SpreadNodes {
        /// Which class.
        class: ClassId,
        /// Which nodes.
        nodes: Vec<NodeId>,
    },
    /// No node can ever run the tasks of this class.
    Infeasible {
        class: ClassId,
        reason: String,
    },
    /// The state of a placement group that the receiver created.
    Group(PlacementGroupId, PlacementGroupUpdate),
    /// No node of the cluster can run the tasks of this class at present.
    Unschedulable {
        class: ClassId,
        /// Names the demand and the resources of the cluster.
        reason: String,
    },
    /// No node of the cluster can run an actor at present that the receiver created.
    ActorUnschedulable {
        actor: ActorId,
        /// Names the demand and the resources of the cluster.
        reason: String,
    },
    /// A process has ended, and all leases on it with it.
    ProcessDied {
        process: ProcessId,
        reason: String,
    },
    /// A session of the node is suspended, so messages can be late by [`DELAY_MS_MAX`](crate::net::session::DELAY_MS_MAX).
    SessionSuspended,
    /// A node has ended, and all its processes with it.
    NodeDied {
        node: NodeId,
        reason: String,
    },
    /// A message from another process, relayed by nodes.
    Relay {
        from: ProcessId,
        /// An encoded [`WorkerToWorker`] message.
        body: Bytes,
        /// Whether a node may refuse it ([`WorkerToWorker::is_refusable`]).
        is_refusable: bool,
    },
    /// A [`WorkerToNode::Segment`] of another process.
    Segment {
        from: ProcessId,
        session: ConnectionId,
        segment: Bytes,
    },
    /// A node had no room for a message of the receiver to another process.
    NotRelayed {
        to: ProcessId,
        /// The message.
        body: Bytes,
    },
    /// Output of one of the job's workers.
    Output(Box<WorkerOutput>),
    /// A node has forwarded all output of this driver's workers.
    LogsFlushed {
        /// The node that replies.
        by: NodeId,
        /// The other nodes that will reply; set by the driver's own node only.
        others: Option<Vec<NodeId>>,
    },
    Status(Box<ClusterStatus>),
    Object(ObjectUpdate),
    /// Create this actor in the receiving worker.
    Host(Box<HostActor>),
    /// The managing node has a checkpoint of an actor that this worker hosts, so answers need not wait for it.
    CheckpointSaved {
        actor: ActorId,
        /// The number of calls that it includes.
        calls: u64,
    },
    /// End an actor that this worker hosts.
    EndActor {
        actor: ActorId,
        reason: String,
        /// Whether pending calls run before the actor ends.
        drain: bool,
    },
    /// The location of an actor to which the receiver has a handle.
    Actor {
        actor: ActorId,
        place: ActorStatus,
    },
    /// The sender now manages a detached actor that this worker hosts. The worker repeats reports that may have been lost.
    TakeOver {
        actor: ActorId,
        lease: LeaseId,
    },
    /// End the detached actor with this lease without answers to its callers, since it may restart elsewhere.
    AbandonActor(LeaseId),
    ActorNotice(ActorId, ActorNotice),
    /// To an actor manager: the node of this lease is drained, so its actor must move. To a worker without a lease: the node is
    /// drained, so other processes must take over its objects. Older releases ignore that.
    Vacate(LeaseId),
    State(StateMessage),
}

/// A message of the [state API](crate::state). Its contents stay encoded until a thread has time for them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum StateMessage {
    Request {
        number: u64,
        want: Bytes,
    },
    /// The answer to the request with this number.
    Report {
        number: u64,
        report: Bytes,
    },
    /// From a process to its node.
    Batch(Bytes),
}

/// Unsent bytes to a process or node, beyond which the output of workers is dropped. It must not displace other messages.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

impl NodeToWorker {
    /// The message is refused if more bytes than this are unsent. The receiver may wait for any other message, so these always have
    /// room.
    #[must_use]
    pub fn queued_bytes_max(&self) -> usize {
        match self {
            Self::Output(_) => OUTPUT_BYTES_MAX,
            Self::Relay { is_refusable, .. } => relay_bytes_max(*is_refusable),
            _ => usize::MAX,
        }
    }
}

/// The limit of the unsent bytes before a message between two processes.
#[must_use]
pub fn relay_bytes_max(is_refusable: bool) -> usize {
    if is_refusable {
        OUTGOING_BYTES_MAX
    } else {
        usize::MAX
    }
}

/// A task or an actor call, as sent to a worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunTask {
    pub id: TaskId,
    /// The task that submitted it.
    pub parent: TaskId,
    /// The caller of a method, if that is not `parent`: outside of tasks, each thread is a caller.
    pub caller: Option<TaskId>,
    /// The number of earlier attempts.
    pub attempt: u32,
    pub function: FunctionId,
    /// Number of objects, for functions that return a variable number of them; otherwise ignored.
    pub num_returns: u32,
    pub args: Vec<WireArg>,
    /// Indices of the GPUs assigned to the task.
    pub gpus: Vec<u32>,
    /// Whether the worker can run the task's children on the task's CPU, while it waits.
    pub has_cpu: bool,
    /// Whether it runs beside other tasks of its worker, which wait. It takes no CPU permit. For a call: whether it is essential.
    pub is_additional: bool,
    /// The name that the caller gave this call.
    pub name: Option<Arc<str>>,
    /// The first objects among the arguments, for the state API. Small ones arrive as values.
    #[serde(default)]
    pub inputs: Vec<ObjectId>,
    /// The span in which the call was made.
    #[serde(default)]
    pub trace: Option<Box<TraceParent>>,
    /// Bytes that only the importer of `function` reads. Unlike an argument, they cost a single allocation. Usually empty.
    /// In any other call: see [`RunTask::trace_context`].
    #[serde(default, with = "as_bytes")]
    pub payload: Payload,
}

/// See [`RunTask::payload`]. A short one needs no allocation.
pub type Payload = smallvec::SmallVec<[u8; PAYLOAD_INLINE_BYTES]>;
pub const PAYLOAD_INLINE_BYTES: usize = 48;

/// Encodes bytes as one binary value, not as a sequence of numbers.
mod as_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<super::Payload, D::Error> {
        Ok(Vec::from(bytes::Bytes::deserialize(deserializer)?).into())
    }
}

/// A span of a distributed trace (W3C Trace Context, section 3.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceParent {
    pub trace: u128,
    pub span: u64,
    pub flags: u8,
}

impl RunTask {
    /// The maximum length of `inputs`.
    pub const INPUTS_MAX: usize = 16;

    /// Arguments in object stores, with their sizes in bytes.
    #[must_use]
    pub fn large_inputs(&self) -> BTreeMap<StoredId, u64> {
        let values = self.args.iter().flat_map(WireArg::values);
        // Unlike `collect`, this costs nothing for a task without any.
        let mut inputs = BTreeMap::new();
        inputs.extend(values.filter_map(|value| value.remote.as_ref()).map(|remote| (remote.stored, remote.bytes)));
        inputs
    }
}

/// The value of an object, or the error of its task.
pub type WireOutcome = Result<WireValue, TaskError>;

/// How far the task of a stream may run ahead of its consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCredit {
    /// The number of items that have reached the owner, over all attempts.
    pub delivered: u32,
    /// Items with a smaller index may be sent.
    pub limit: u32,
    /// Whether the consumer has dropped the stream.
    pub is_over: bool,
    /// For a repeatable stream: the hash of the delivered items.
    #[serde(default)]
    pub digest: Option<u64>,
}

/// Between two drivers or workers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WorkerToWorker {
    /// Run a task under this lease.
    Run(LeaseId, Box<RunTask>),
    /// A task has finished.
    Done {
        lease: LeaseId,
        task: TaskId,
        /// Run time in microseconds.
        ran_us: u64,
        /// One for each object that the task returns, in order.
        outcomes: Vec<WireOutcome>,
    },
    /// To the worker of a streaming task.
    Credit(TaskId, StreamCredit),
    /// An item of a streaming task.
    Item {
        task: TaskId,
        index: u32,
        outcome: WireOutcome,
        /// For a repeatable stream: the hash of all items up to this one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        digest: Option<u64>,
    },
    /// Drop the task if it has not started; otherwise request its cancellation.
    Cancel(TaskId),
    /// A task of the receiver is about to end, and tasks that it has submitted are not done. [`WorkerToWorker::Cancel`] reaches them
    /// here.
    HasChildren(TaskId),
    /// Run a method of an actor.
    Call(ActorId, Box<RunTask>),
    /// A call has finished.
    Answer {
        actor: ActorId,
        task: TaskId,
        /// One for each object that the call returns, in order.
        outcomes: Vec<WireOutcome>,
    },
    /// The answer to a call that did not run because the actor had ended.
    ActorDied {
        actor: ActorId,
        task: TaskId,
        /// Why the actor ended.
        reason: String,
    },
    /// Drop an actor's state and build it again, for this reason.
    RestartActor(ActorId, String),
    /// The sender shuts down: end those of these calls that have not started.
    WithdrawCalls(ActorId, Vec<TaskId>),
    /// The owner requests tasks back that have not started, to run them elsewhere.
    StealTasks {
        /// The lease under which they were sent.
        lease: LeaseId,
        tasks: Vec<TaskId>,
    },
    /// The reply to [`WorkerToWorker::StealTasks`]: these tasks have not started, and will not start at the sender.
    TasksStolen {
        /// The lease under which they were sent.
        lease: LeaseId,
        tasks: Vec<TaskId>,
    },
    /// This lease has lent its CPUs for a while, so it may not get them back.
    LongLoan(LeaseId),
    /// The owner of a probed lease is responsive, so the lease must not expire. It may still encode a task.
    KeepLease(LeaseId),
    /// All tasks that the sender has under this lease wait at an `await`, so it can run more of them.
    WaitingTasks {
        lease: LeaseId,
        /// Their number. Zero if some continue.
        count: u32,
    },
    /// The sender has closed these connections. Messages in flight on them are lost.
    ConnectionsClosed(Vec<ConnectionId>),
    /// Requests the value of an object; [`WorkerToWorker::Object`] follows as soon as the value exists.
    Fetch(ObjectId),
    /// The process from which the sender borrowed its reference has ended. The owner keeps the object until the sender releases it.
    Borrow(ObjectId),
    /// The sender releases references that the receiver passed to it.
    Release {
        object: ObjectId,
        /// The number of references. Zero goes the other way: the sender is about to leave a drained node, and offers the object.
        count: u32,
    },
    /// The value or error of a requested object.
    Object { id: ObjectId, outcome: WireOutcome },
    /// To the owner: the sender cannot read the object. Answered by [`WorkerToWorker::Recovered`].
    Recover { stored: StoredId, object: ObjectId },
    /// The object as it was computed again, or its error. Nothing if a copy of the object exists.
    Recovered { stored: StoredId, outcome: Result<Option<WireValue>, TaskError> },
    /// To the process that has lent an object: its owner has ended. Answered by [`WorkerToWorker::Orphan`].
    FetchOrphan(ObjectId),
    /// The value of the object that replaces an orphan, or an error.
    Orphan { id: ObjectId, outcome: WireOutcome },
    /// A query about objects of the receiver, answered immediately with [`WorkerToWorker::QueryResult`].
    Query {
        /// Repeated in the answer.
        number: u64,
        query: Query,
    },
    QueryResult {
        /// The number in the query.
        number: u64,
        result: QueryResult,
    },
    /// As [`WorkerToWorker::Cancel`] for a function. If it does not end, its process does.
    ForceCancel(TaskId),
    /// As [`WorkerToWorker::Cancel`] for a function, since its caller has left. Its worker has the same executable.
    CallerLeft(TaskId),
    /// The host of an actor is about to end, and has not started these calls. They can be sent to the next one.
    NotStarted(ActorId, Vec<TaskId>),
    /// Precedes a result that refers to the object. Only for the owner of a function, which has the same executable.
    Bequest(Box<Bequest>),
    /// The reply to the offer of an object: the number of references that the sender has from the receiver. Zero if the sender still
    /// needs the receiver.
    TakenOver { object: ObjectId, count: u32 },
    /// This function of the receiver has returned no reference, and tasks that it has submitted are not done. They would be lost
    /// with the sender. `None` follows when all are done. Only for the owner of a function, which has the same executable.
    UnreturnedChildren(Option<String>),
}

impl WorkerToWorker {
    /// Whether the message can be refused if the receiver reads nothing for long: it brings work. Without any other message the
    /// receiver would wait for ever, or keep an object.
    #[must_use]
    pub fn is_refusable(&self) -> bool {
        matches!(self, Self::Run(..) | Self::Call(..))
    }

    /// The encoded values inside the message.
    #[must_use]
    pub fn values(&self) -> Vec<&WireValue> {
        let outcomes = match self {
            Self::Run(_, run) | Self::Call(_, run) => return run.args.iter().flat_map(WireArg::values).collect(),
            Self::Done { outcomes, .. } | Self::Answer { outcomes, .. } => outcomes.as_slice(),
            Self::Object { outcome, .. } | Self::Orphan { outcome, .. } | Self::Item { outcome, .. } => {
                std::slice::from_ref(outcome)
            }
            Self::Bequest(bequest) => return bequest.values().collect(),
            Self::Recovered { outcome, .. } => return outcome.iter().flatten().collect(),
            _ => &[],
        };
        outcomes.iter().flatten().collect()
    }
}
