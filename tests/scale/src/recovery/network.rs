//! Messages and their delivery: ordered channels with random delays, sessions between nodes, cuts and pauses.

use actinic_actors::{
    protocol::{ActorRequest, LeaseId, NodeToWorker, ProcessId, SpilledDemand, StoredId},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{
    shard::{Request, RequestError, RequestId},
    tables::Reply,
    ActorId, NodeId, TaskId,
};
use bytes::Bytes;

use super::{planned::PlannedMessage, Event, World};
use crate::agenda::Agenda;

#[derive(Debug)]
pub(super) enum Message {
    Tick,
    /// To the node of a process or of an actor manager.
    ForProcess(ProcessId, NodeToWorker),
    FromNode(NodeToWorker),
    /// From a process to its own node, which finds the managing node.
    Route {
        owner: ProcessId,
        actor: ActorId,
        request: ActorRequest,
    },
    /// To an actor manager, in the name of a process.
    Request(ProcessId, ActorRequest),
    Place(Box<SpilledDemand>),
    Return(LeaseId),
    WorkerReady(LeaseId, ProcessId),
    /// From a process to its node, after all its other messages. To a worker: it must end.
    Closed,
    ProcessDied(ProcessId),
    SessionEnded(NodeId),
    Connected(NodeId),
    Call {
        call: TaskId,
        is_retry: bool,
    },
    Answer {
        actor: ActorId,
        call: TaskId,
        /// `None` if the host no longer knows whether the call has run.
        position: Option<u64>,
    },
    /// Run an attempt of a task with these inputs.
    Run {
        attempt: u64,
        task: usize,
        inputs: Vec<StoredId>,
    },
    /// `None` if an input was missing.
    Done {
        attempt: u64,
        result: Option<StoredId>,
    },
    Free(StoredId),
    Planned(PlannedMessage),
    Raft(Bytes),
    GcsRequest(RequestId, Request),
    GcsReply(RequestId, Result<Reply, RequestError>),
}

/// The session of messages that need none: those within a node, and those of the control store.
const NO_SESSION: u64 = u64::MAX;

pub(super) struct Network {
    queue: Agenda<Event>,
    delay_ms_max: u64,
    /// The arrival of the last message on each channel.
    arrivals: SortedMap<(ProcessId, ProcessId), u64>,
    /// The number of sessions that two nodes have had before.
    sessions: SortedMap<(NodeId, NodeId), u64>,
    closed: SortedSet<(NodeId, NodeId)>,
    cut_until: SortedMap<NodeId, u64>,
    /// The unread messages of paused processes.
    paused: SortedMap<ProcessId, Vec<(ProcessId, Message)>>,
}

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

impl Network {
    pub(super) fn new(delay_ms_max: u64) -> Self {
        let (queue, arrivals, sessions, closed, cut_until, paused) = Default::default();
        Self { queue, delay_ms_max, arrivals, sessions, closed, cut_until, paused }
    }

    pub(super) fn at(&mut self, at: u64, event: Event) {
        self.queue.push(at, event);
    }

    pub(super) fn pop(&mut self) -> Option<(u64, Event)> {
        self.queue.next()
    }

    fn session(&self, one: NodeId, other: NodeId) -> u64 {
        self.sessions.get(&pair(one, other)).copied().unwrap_or(0)
    }

    pub(super) fn is_open(&self, one: NodeId, other: NodeId) -> bool {
        !self.closed.contains(&pair(one, other))
    }

    /// Ends a session with its messages in flight, or begins the next one.
    pub(super) fn set_open(&mut self, one: NodeId, other: NodeId, is_open: bool) {
        *self.sessions.entry(pair(one, other)).or_insert(0) += 1;
        match is_open {
            true => self.closed.remove(&pair(one, other)),
            false => self.closed.insert(pair(one, other)),
        };
    }

    pub(super) fn cut(&mut self, node: NodeId, until: u64) {
        self.cut_until.insert(node, until);
    }

    pub(super) fn pause(&mut self, process: ProcessId, until: u64) {
        self.paused.entry(process).or_default();
        self.at(until, Event::Resume(process));
    }

    pub(super) fn is_paused(&self, process: ProcessId) -> bool {
        self.paused.contains_key(&process)
    }

    pub(super) fn resume(&mut self, process: ProcessId) -> Vec<(ProcessId, Message)> {
        self.paused.remove(&process).unwrap_or_default()
    }

    /// A message has arrived. Returns it if its receiver reads it now.
    pub(super) fn accept(
        &mut self,
        from: ProcessId,
        to: ProcessId,
        session: u64,
        message: Box<Message>,
    ) -> Option<Box<Message>> {
        if session != NO_SESSION && (session != self.session(from.node, to.node) || !self.is_open(from.node, to.node)) {
            return None;
        }
        let Some(unread) = self.paused.get_mut(&to) else { return Some(message) };
        unread.push((from, *message));
        None
    }
}

impl World {
    /// Sends a message behind the earlier ones between the two processes.
    pub(super) fn send(&mut self, from: ProcessId, to: ProcessId, message: Message) {
        let is_gcs = matches!(message, Message::Raft(_) | Message::GcsRequest(..) | Message::GcsReply(..));
        let network = &mut self.network;
        let is_local = from.node == to.node;
        let cut_until = |node| network.cut_until.get(&node).copied().filter(|_| !is_local).unwrap_or(0);
        let leaves = self.now.max(cut_until(from.node)).max(cut_until(to.node));
        if is_gcs && leaves > self.now {
            return;
        }
        let last = network.arrivals.entry((from, to)).or_insert(0);
        *last = (leaves + self.rng.below(network.delay_ms_max + 1)).max(*last);
        let at = *last;
        let session = if is_local || is_gcs { NO_SESSION } else { network.session(from.node, to.node) };
        network.at(at, Event::Deliver { from, to, session, message: Box::new(message) });
    }

    /// A node has a message for itself after some time.
    pub(super) fn remind(&mut self, node: NodeId, after_ms: u64, message: Message) {
        self.remind_process(ProcessId::manager(node), after_ms, message);
    }

    pub(super) fn remind_process(&mut self, to: ProcessId, after_ms: u64, message: Message) {
        let message = Box::new(message);
        self.network.at(self.now + after_ms, Event::Deliver { from: to, to, session: NO_SESSION, message });
    }
}
