//! The messages between the nodes and the processes of a cluster.

use std::num::NonZeroU64;

use actinic_actors_base::error::KnownCause;
use actinic_gcs::{ActorId, PlacementGroupId};

use super::{
    objects::{ObjectMessage, ObjectRequest, ObjectUpdate},
    placement_groups::{PlacementGroupMessage, PlacementGroupRequest, PlacementGroupUpdate},
    *,
};
use crate::net::frame::OUTGOING_BYTES_MAX;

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
    /// The reply to [`NodeToWorker::Revoked`] if tasks still run and no other process needs this worker.
    Expendable(LeaseId),
    /// The reply to [`NodeToWorker::Probe`] if the lease has had no task since the previous probe.
    Quiet(LeaseId),
    /// The reply to the next probe of a quiet lease, unless its owner has answered. The worker runs no more tasks under the lease.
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
    /// The sender has a direct connection to a process of this other node, and must be notified when that process ends.
    Uses(NodeId),
    /// User code in the sender does not end. The node must kill the sender, and the text gives the reason.
    Stuck(String),
    /// The sender has ended work in this process by force. Its node kills the process if that does not answer a [`NodeToWorker::Ping`].
    Forced(ProcessId),
    Pong,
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
        /// Whether the lease's CPUs are on loan from other leases, so that no CPU is free.
        are_cpus_lent: bool,
    },
    /// Asks a worker that has been idle for long whether it may exit.
    MayExit {
        /// The reply repeats this number.
        question: u64,
        /// Whether the worker's actor has ended, or the owner of its task was lost. If so, the tasks and calls that still run in the
        /// worker do not prevent the exit. Tasks and calls that the worker has submitted still prevent it.
        retired: bool,
    },
    /// The node needs the lease back. Tasks that were already sent to its worker may finish.
    Recall(LeaseId),
    /// To the worker of a lease: the lease's placement group was removed, so the lease's tasks must end.
    Revoked(LeaseId),
    /// To the worker of a lease: another job claims the lease's resources. The tasks that the worker submits need leases of their own.
    Yield(LeaseId),
    /// The worker must answer [`WorkerToNode::Pong`] at once.
    Ping,
    /// Checks whether a lease for tasks is in use.
    Probe(LeaseId),
    /// A lease of this process is quiet. The process sends [`WorkerToWorker::KeepLease`] to the lease's worker.
    ProbeOwner {
        lease: LeaseId,
        worker: ProcessId,
    },
    /// A node lacks the resources to grant the owner a first lease for this class, while the owner holds other leases on that node.
    ResourceShortage {
        class: ClassId,
        node: NodeId,
        /// The resources missing for one more lease.
        lacking: ResourceSet,
    },
    /// These nodes have room for tasks of a class that is to be spread.
    SpreadNodes {
        class: ClassId,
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
    /// No node of the cluster can at present run an actor that the receiver created.
    ActorUnschedulable {
        actor: ActorId,
        /// Names the demand and the resources of the cluster.
        reason: String,
    },
    /// A process has ended, so all leases on that process have ended too.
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
    /// A node had no room to relay a message that the receiver had sent to another process.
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
    /// The managing node has a checkpoint of an actor that this worker hosts, so answers need not wait for that checkpoint.
    CheckpointSaved {
        actor: ActorId,
        /// The number of calls that the checkpoint includes.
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
    /// End the detached actor with this lease without answers to its callers, since the actor may restart elsewhere.
    AbandonActor(LeaseId),
    ActorNotice(ActorId, ActorNotice),
    /// To an actor manager: the node of this lease is draining, so the lease's actor must move.
    Vacate(LeaseId),
    /// To a worker without a lease: its node is draining, so other processes must take over its objects.
    HandOver,
    /// To the owner of a lease on this worker, before the worker's end is reported: the node ends the worker because its grace time
    /// is over. So the tasks of the worker use up no retry.
    Evicted(ProcessId),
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

/// The output of workers is dropped while more bytes than this wait to be sent to a process or node. Output must not displace other
/// messages.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

impl NodeToWorker {
    /// The size of the send queue above which this message is refused. Only output and refusable relays have a limit, since the receiver
    /// may be waiting for any other message.
    #[must_use]
    pub fn queued_bytes_max(&self) -> usize {
        match self {
            Self::Output(_) => OUTPUT_BYTES_MAX,
            Self::Relay { is_refusable, .. } => relay_bytes_max(*is_refusable),
            _ => usize::MAX,
        }
    }
}

/// The size of the send queue above which a message between two processes is refused.
#[must_use]
pub fn relay_bytes_max(is_refusable: bool) -> usize {
    if is_refusable {
        OUTGOING_BYTES_MAX
    } else {
        usize::MAX
    }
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
        /// The hash of this item.
        digest: u64,
    },
    /// Drop the task if it has not started; otherwise request its cancellation.
    Cancel(TaskId),
    /// A task of the receiver is about to end, but its children are not done. The receiver can still cancel the children by sending a
    /// [`WorkerToWorker::Cancel`] for the task to the sender.
    HasChildren(TaskId),
    /// Run a method of an actor. The number is the time of the call's [stamp](super::CallStamp), if it has one.
    Call(ActorId, Box<RunTask>, Option<NonZeroU64>),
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
        cause: Option<KnownCause>,
    },
    /// Drop an actor's state and build it again, for this reason.
    RestartActor(ActorId, String),
    /// The sender shuts down: end those of these calls that have not started.
    WithdrawCalls(ActorId, Vec<TaskId>),
    /// The owner asks for the return of tasks that have not started, to run them elsewhere.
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
    /// This lease has lent its CPUs for a while, so it might not get them back.
    LongLoan(LeaseId),
    /// The owner of a probed lease is responsive, so the lease must not expire. The owner may still be encoding a task.
    KeepLease(LeaseId),
    /// All tasks that the sender has under this lease wait at an `await`, so the sender can run more tasks.
    WaitingTasks {
        lease: LeaseId,
        /// The number of waiting tasks. Zero if some of the tasks continue.
        count: u32,
    },
    /// The sender has closed these connections. Messages in flight on them are lost.
    ConnectionsClosed(Vec<ConnectionId>),
    /// Requests the value of an object; [`WorkerToWorker::Object`] follows as soon as the value exists.
    Fetch(ObjectId),
    /// The process from which the sender borrowed its reference has ended. The owner keeps the object until the sender releases it.
    Borrow(ObjectId),
    /// The sender releases references that the receiver passed to it.
    Release { object: ObjectId, count: u32 },
    /// The value or error of a requested object.
    Object { id: ObjectId, outcome: WireOutcome },
    /// To the owner: the sender cannot read the object. Answered by [`WorkerToWorker::Recovered`].
    Recover { stored: StoredId, object: ObjectId },
    /// The recomputed object, or its error. The outcome is `Ok(None)` if a copy of the object exists.
    Recovered { stored: StoredId, outcome: Result<Option<WireValue>, TaskError> },
    /// To the process that has lent an object: the object's owner has ended. Answered by [`WorkerToWorker::Orphan`].
    FetchOrphan(ObjectId),
    /// The reply to [`WorkerToWorker::FetchOrphan`]: the value of the object that replaces the ownerless one, or an error.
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
    /// As [`WorkerToWorker::Cancel`] for a function. If the function does not end, its process is ended.
    ForceCancel(TaskId),
    /// As [`WorkerToWorker::Cancel`] for a function whose caller has left.
    CallerLeft(TaskId),
    /// The host of an actor is about to end, and has not started these calls. They can be sent to the next host.
    NotStarted(ActorId, Vec<TaskId>),
    /// Precedes a result that refers to the object.
    Bequest(Box<Bequest>),
    /// The sender is leaving a draining node, and offers an object to which it has sent a reference.
    Offer(ObjectId),
    /// The reply to [`WorkerToWorker::Offer`]. `count` is the number of references that the sender has got from the receiver. It is zero
    /// if the sender has not taken the object over.
    TakenOver { object: ObjectId, count: u32 },
    /// The receiver owns the named function, which has ended with unfinished children and has returned no reference. The children would
    /// be lost with the sender. `None` follows when all children are done.
    UnreturnedChildren(Option<String>),
}

impl WorkerToWorker {
    /// Whether the message can be refused if the receiver reads nothing for a long time. This holds only for messages that bring work.
    /// If any other message were lost, the receiver would wait for ever, or keep an object.
    #[must_use]
    pub fn is_refusable(&self) -> bool {
        matches!(self, Self::Run(..) | Self::Call(..))
    }

    /// The encoded values inside the message.
    #[must_use]
    pub fn values(&self) -> Vec<&WireValue> {
        match self {
            Self::Run(_, run) | Self::Call(_, run, _) => run.args.iter().flat_map(WireArg::values).collect(),
            Self::Done { outcomes, .. } | Self::Answer { outcomes, .. } => {
                outcomes.iter().filter_map(|outcome| outcome.as_ref().ok()).collect()
            }
            Self::Object { outcome: Ok(value), .. }
            | Self::Orphan { outcome: Ok(value), .. }
            | Self::Item { outcome: Ok(value), .. }
            | Self::Recovered { outcome: Ok(Some(value)), .. } => vec![value],
            Self::Bequest(bequest) => bequest.values().collect(),
            _ => Vec::new(),
        }
    }
}

/// Between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodeToNode {
    /// The first message: the node that connected.
    Hello(Box<actinic_gcs::spec::NodeSpec>),
    /// The load of the sender.
    Load(NodeLoad),
    /// The state of the sender's replicas of the control store.
    Replicas(Vec<ReplicaReport>),
    /// To a global scheduler: choose nodes for this demand.
    Spilled(Box<SpilledDemand>),
    /// From a global scheduler: grant this many leases for the demand.
    Place(Box<SpilledDemand>),
    Group(PlacementGroupMessage),
    /// A message for a process of the receiving node.
    ForProcess {
        to: ProcessId,
        frame: Box<NodeToWorker>,
    },
    /// Returns a lease of the receiving node.
    Return(LeaseId, LeaseEnd),
    /// Workers of this job fail to start at the sender. The global scheduler places their demands on other nodes.
    CannotRunJob(JobId),
    /// A process of the sender has ended.
    ProcessDied {
        process: ProcessId,
        reason: String,
    },
    /// The job has ended; end its workers.
    JobEnded(JobId),
    /// A driver of the sender is about to exit: forward all output of its workers to it.
    FlushLogs(ProcessId),
    /// Passes on [`WorkerToNode::Forced`].
    Forced(ProcessId),
    /// A request to the receiver's actor manager.
    Actor {
        from: ProcessId,
        /// Set if the request creates an actor: the job that the sender belongs to.
        code: Option<Box<JobCode>>,
        request: ActorRequest,
    },
    /// The sender has created or ended a detached actor.
    DetachedActorsChanged,
    /// From the node that leads a shard of the control store: start a replica.
    HostReplica {
        shard: usize,
    },
    /// Requests a part of an executable.
    FetchExecutable {
        exe: ExecutableHash,
        offset: u64,
    },
    /// A part of an executable; empty at its end.
    ExecutableChunk {
        exe: ExecutableHash,
        offset: u64,
        /// The bytes, or why they cannot be read.
        bytes: Result<Bytes, String>,
    },
    Object(ObjectMessage),
    Drain(DrainMessage),
    State(StateMessage),
    /// To a hub, which is a node with connections from all others: requests the loads of the next few nodes after the given one.
    /// The order of the nodes is cyclic.
    LoadsAfter(NodeId),
    Loads(Vec<(NodeId, NodeLoad)>),
    /// Through a hub: node `from` cannot reach node `to`.
    Unreachable {
        from: NodeId,
        to: NodeId,
    },
    /// The sender may depend on processes of the receiver. From now on, the receiver reports when its processes end.
    Uses,
    Spread(ExecutableHash, SpreadMessage),
}

impl NodeToNode {
    /// Whether the message goes to all nodes, or answers such a message. A broadcast does not make one node depend on another's processes.
    #[must_use]
    pub fn is_broadcast(&self) -> bool {
        matches!(
            self,
            Self::JobEnded(_)
                | Self::FlushLogs(_)
                | Self::Forced(_)
                | Self::DetachedActorsChanged
                | Self::Replicas(_)
                | Self::State(_)
                | Self::Drain(DrainMessage::IsDraining(_))
                | Self::Group(PlacementGroupMessage::Where(_) | PlacementGroupMessage::Gone(_))
        )
    }
}
