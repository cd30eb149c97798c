//! The events of the simulation, and their order.
//!
//! The event queue, and the channels for messages. Events with the same time happen in the order in which they were
//! added. Messages on one channel arrive in the order in which they were sent.

use actinic_actors::{
    node::{
        global_scheduler::GlobalSchedulerEvent, local_scheduler::LocalSchedulerEvent, worker_pool::WorkerPoolEvent,
    },
    protocol::{ConnectionId, LeaseId, NodeToNode, NodeToWorker, ProcessId, WorkerToNode},
};
use actinic_gcs::{ObjectId, TaskId, WorkerId};
use rustc_hash::FxHashMap;

use super::{actors::ActorManagerMessage, connections::PeerConnectionId, objects::ObjectManagerMessage, refs::SimRef};
use crate::{agenda::Agenda, plan::SimTask, rng::Rng};

/// Messages between two processes about tasks and references.
#[derive(Clone, Debug)]
pub(crate) enum Data {
    /// Run this task.
    Run(LeaseId, SimTask),
    /// Return these tasks if they have not started.
    TakeBack(LeaseId, Vec<TaskId>),
    /// These tasks have not started, and will not.
    GivenBack(LeaseId, Vec<TaskId>),
    /// A task has ended.
    Done {
        /// The lease of the task.
        lease: LeaseId,
        task: TaskId,
        /// The duration of the task.
        ran_us: u64,
        /// The references in its result.
        refs: Vec<SimRef>,
    },
    /// This number of references to an object was dropped.
    Release(ObjectId, u32),
    /// Keep an object for the sender, which has lost its parent process.
    Borrow(ObjectId),
    /// The sender has closed these connections.
    GivenUp(Vec<ConnectionId>),
    /// The sender requests an object.
    Fetch(ObjectId),
    /// The requested object with its references.
    Object(ObjectId, Vec<SimRef>),
}

/// From a process to its node.
#[derive(Debug)]
pub(crate) enum Up {
    /// A frame for the node.
    Frame(WorkerToNode),
    /// For another process on another machine.
    Relay(ProcessId, Vec<Data>),
    /// The process has ended.
    Closed,
}

/// To a process, from its node or from another process.
#[derive(Debug)]
pub(crate) enum Down {
    /// A frame of the node.
    Frame(NodeToWorker),
    /// From another process.
    Data(ProcessId, Vec<Data>),
    /// A direct connection to another process has ended.
    ConnectionEnded(ProcessId, PeerConnectionId),
}

/// Between two nodes.
#[derive(Debug)]
pub(crate) enum Between {
    /// A frame for the node.
    Frame(Box<NodeToNode>),
    /// For a process of the node.
    Relay { to: ProcessId, from: ProcessId, data: Vec<Data> },
    /// The connection has ended.
    Closed,
}

/// The faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// This node ends with all its processes.
    Node(u32),
    /// A process of this node ends. The number selects it.
    Process(u32, u64),
    /// This driver's process ends.
    Driver(u32),
    /// The connection between two nodes ends.
    Cut(u32, u32),
    /// A direct connection between processes breaks. The number selects it.
    PeerConnection(u64),
}

/// An event. Nodes and processes are identified by their index.
#[derive(Debug)]
pub(crate) enum Event {
    /// An event for a local scheduler.
    Local(u32, LocalSchedulerEvent),
    /// The local scheduler processes all received events.
    LocalPass(u32),
    /// A timer of the local scheduler, by its number.
    LocalTimer(u32, u64),
    /// The local scheduler reports the load of its node.
    Report(u32),
    /// An event for a global scheduler.
    Global(u32, GlobalSchedulerEvent),
    /// The global scheduler processes all received events.
    GlobalPass(u32),
    /// An event for a worker pool.
    Pool(u32, WorkerPoolEvent),
    /// The worker pool checks for surplus workers.
    PoolCheck(u32),
    /// A worker process is ready to connect.
    Started(u32, WorkerId),
    /// A worker process has ended.
    Exited(u32, WorkerId),
    /// A node receives a message of one of its processes.
    Up(u32, u32, Up),
    /// A node receives a message of another node.
    Between {
        /// The receiver.
        to: u32,
        /// The sender.
        from: u32,
        /// The number of the connection between the two.
        conn: u32,
        what: Between,
    },
    /// A message arrives at a process.
    Down(u32, Down),
    /// A process has decoded a message.
    Decoded(u32, Down),
    /// A driver submits its next tasks.
    Drive(u32),
    /// Tasks are ready after the delay of a slow scheduler.
    Ready(u32, Vec<u32>),
    /// The tick of an owner.
    Tick(u32),
    /// A worker has run these tasks for their owner.
    Ran(u32, Vec<(ProcessId, Data)>),
    /// The nodes list all nodes, and connect to missing ones.
    CheckMembers,
    /// An event for an object manager.
    Objects(u32, ObjectManagerMessage),
    /// An event for the actor manager.
    ActorManager(u32, ActorManagerMessage),
    /// The actor manager processes all received events.
    ActorManagerPass(u32),
    /// The timer of the actor manager.
    ActorManagerTimer(u32),
    /// Waiting placement groups are tried again.
    GroupRetry(u32),
    /// A driver creates its next actors.
    Script(u32),
    /// A driver creates its next placement group.
    NextGroup(u32),
    /// A node renews its lease.
    Renew(u32),
    /// A node lists all nodes.
    Members(u32),
    /// Checks a worker in which all tasks wait for their inputs: whether none has started since.
    Rest(u32, u64),
    /// A message of a direct connection arrives at a process.
    PeerConnection(u32, PeerConnectionId, Down),
    /// A process has accepted a connection of another one.
    ConnectionAttempted(u32, ProcessId),
    /// A process checks which processes with lost connections are still alive.
    ConnectionsDue(u32),
    /// A fault.
    Fault(Fault),
}

/// The future events.
#[derive(Default)]
pub(crate) struct Queue {
    agenda: Agenda<Event>,
    channels: FxHashMap<u64, u64>,
}

/// The channel of a message. Each channel keeps the order of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    /// To an actor of a node, from one of its arbiters.
    Mail(u32, u8, u8),
    /// From a process to its node.
    Up(u32),
    /// From a node to its process.
    Down(u32),
    /// From one node to another.
    Between(u32, u32),
    /// From one process to another on the same machine.
    Beside(u32, u32),
    /// Chunks of objects from one node to another.
    Bulk(u32, u32),
    /// A direct connection, in one direction.
    PeerConnection(PeerConnectionId, u32),
}

impl Channel {
    fn key(self) -> u64 {
        let (kind, a, b) = match self {
            Self::Mail(node, from, to) => (0, node, u32::from(from) << 8 | u32::from(to)),
            Self::Up(process) => (1, process, 0),
            Self::Down(process) => (2, process, 0),
            Self::Between(from, to) => (3, from, to),
            Self::Beside(from, to) => (4, from, to),
            Self::Bulk(from, to) => (5, from, to),
            Self::PeerConnection(connection, back) => (6, connection, back),
        };
        kind << 60 | u64::from(a) << 30 | u64::from(b)
    }
}

impl Queue {
    /// Adds an event with its time.
    pub(crate) fn at(&mut self, at: u64, event: Event) {
        self.agenda.push(at, event);
    }

    /// Sends a message at `from`. It takes `takes_ns`, and up to `jitter` times this in addition.
    pub(crate) fn post(
        &mut self,
        channel: Channel,
        from: u64,
        takes_ns: u64,
        (jitter, rng): (u64, &mut Rng),
        event: Event,
    ) {
        let more = if jitter == 0 { 0 } else { rng.below(takes_ns * jitter + 1) };
        let last = self.channels.entry(channel.key()).or_insert(0);
        *last = (from + takes_ns + more).max(*last + 1);
        let at = *last;
        self.at(at, event);
    }

    /// The next event and its time.
    pub(crate) fn next(&mut self) -> Option<(u64, Event)> {
        self.agenda.next()
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<u64> {
        self.agenda.next_at()
    }
}
