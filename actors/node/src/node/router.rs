//! Sends messages to the processes of this node and to other nodes. All components of a node share it.
//!
//! - A message for a process of another node goes through that node.
//! - If a relayed message from one process to another cannot be delivered, its sender is notified that the receiver is gone. The
//!   notice is repeated because the sender may have sent the message after the first notice.
//! - Tasks and calls to a node that was lost are undeliverable until their sender has confirmed the loss ([`core`]).
//! - A segment of a session that cannot be delivered is answered with a reset.
//! - If a node requests a source from an owner that has ended, the router answers that the owner has ended. The node may have joined
//!   after the owner's end, and so have missed the notice.
//! - All other undeliverable messages are dropped, because the loss of the receiver is reported anyway.
//! - If a receiver reads too slowly, tasks and calls return to their senders, and the output of workers is dropped, with a
//!   notice of the number of lines. All other messages wait, because their receiver would wait for them for ever.
//! - The end of a process is not reported over a session that was never used. At the first use of the session, the latest ends are
//!   reported. A [broadcast](NodeToNode::is_broadcast) does not count as a use.

pub mod core;

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::{
    net::{
        connection::{FrameSender, SendError},
        session::core::RESET,
    },
    protocol::{
        objects::{ObjectMessage, ObjectUpdate},
        NodeToNode, NodeToWorker, ProcessId, WorkerOutput,
    },
};
use actinic_gcs::{NodeId, WorkerId};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use self::core::UnconfirmedLosses;

/// Maximum number of ended processes that are reported at the first use of a session.
const ENDS_MAX: usize = 1_024;

/// The sessions that have carried nothing but broadcasts so far.
#[derive(Default)]
struct UnusedSessions {
    /// The nodes with an unused session. The sender is dropped at the first message to that node, which wakes the session.
    nodes: SortedMap<NodeId, Option<oneshot::Sender<()>>>,
    /// The latest reports of ended processes. A session receives them at its first use.
    ends: VecDeque<NodeToNode>,
}

/// The lines of output that were dropped for one driver since the last line that had room.
#[derive(Default)]
struct DroppedLines {
    reported: usize,
    unreported: usize,
}

/// The connections of a node.
pub struct Router {
    pub node: NodeId,
    processes: RwLock<SortedMap<WorkerId, FrameSender>>,
    nodes: RwLock<SortedMap<NodeId, FrameSender>>,
    unused: Mutex<UnusedSessions>,
    losses: RwLock<UnconfirmedLosses>,
    dropped_lines: Mutex<SortedMap<ProcessId, DroppedLines>>,
    manager: OnceLock<Box<dyn Fn(NodeToWorker) + Send + Sync>>,
}

impl Router {
    /// A router without connections.
    #[must_use]
    pub fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            node,
            processes: RwLock::default(),
            nodes: RwLock::default(),
            unused: Mutex::default(),
            losses: RwLock::default(),
            dropped_lines: Mutex::default(),
            manager: OnceLock::new(),
        })
    }

    /// Sets the receiver of messages to this node's actor manager.
    pub fn set_manager(&self, handler: impl Fn(NodeToWorker) + Send + Sync + 'static) {
        let _ = self.manager.set(Box::new(handler));
    }

    pub fn add_process(&self, worker: WorkerId, sender: FrameSender) {
        self.processes.write().insert(worker, sender);
    }

    /// Returns whether the process was connected.
    pub fn remove_process(&self, worker: WorkerId) -> bool {
        self.losses.write().on_process_ended(worker);
        self.dropped_lines.lock().remove(&ProcessId { node: self.node, worker });
        self.processes.write().remove(&worker).is_some()
    }

    /// Whether the process is connected.
    #[must_use]
    pub fn has_process(&self, worker: WorkerId) -> bool {
        self.processes.read().contains_key(&worker)
    }

    /// All connected processes.
    #[must_use]
    pub fn processes(&self) -> Vec<WorkerId> {
        self.processes.read().keys().copied().collect()
    }

    pub fn add_node(&self, node: NodeId, sender: FrameSender) {
        self.nodes.write().insert(node, sender);
    }

    /// Marks the next session with `node` as unused, which means that it has no connection. The returned receiver completes at the first
    /// message to the node.
    pub(super) fn mark_unused(&self, node: NodeId) -> oneshot::Receiver<()> {
        let (signal, first_use) = oneshot::channel();
        self.unused.lock().nodes.insert(node, Some(signal));
        first_use
    }

    /// Returns the sender of the session with a node, and marks that session as used.
    pub(super) fn use_node(&self, node: NodeId) -> Option<FrameSender> {
        let sender = self.nodes.read().get(&node).cloned()?;
        let mut unused = self.unused.lock();
        let was_unused = unused.nodes.remove(&node).is_some();
        if was_unused {
            let _ = sender.send(&NodeToNode::Uses);
            for message in &unused.ends {
                let _ = sender.send(message);
            }
        }
        Some(sender)
    }

    /// A session gets its first connection. Sends `Uses` unless the session is unused here, since the other node may count it as unused.
    pub(super) fn on_session_started(&self, node: NodeId) {
        if !self.unused.lock().nodes.contains_key(&node) {
            self.to_node(node, &NodeToNode::Uses);
        }
    }

    fn sender_to(&self, node: NodeId, is_broadcast: bool) -> Option<FrameSender> {
        if !is_broadcast {
            return self.use_node(node);
        }
        let sender = self.nodes.read().get(&node).cloned()?;
        if let Some(signal) = self.unused.lock().nodes.get_mut(&node) {
            // Dropping the signal wakes the session.
            *signal = None;
        }
        Some(sender)
    }

    pub fn remove_node(&self, node: NodeId) {
        for process in self.processes() {
            self.losses.write().on_notice(process, node);
        }
        self.nodes.write().remove(&node);
        self.dropped_lines.lock().retain(|driver, _| driver.node != node);
        self.unused.lock().nodes.remove(&node);
    }

    /// A process has handled the notice that `node` is lost.
    pub fn on_loss_confirmed(&self, process: WorkerId, node: NodeId) {
        self.losses.write().on_confirmed(process, node);
    }

    /// Whether there is a session with the node, even a suspended one.
    #[must_use]
    pub fn has_node(&self, node: NodeId) -> bool {
        self.nodes.read().contains_key(&node)
    }

    /// All connected nodes.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.read().keys().copied().collect()
    }

    /// The connected node after `node` in a cyclic order.
    #[must_use]
    pub fn node_after(&self, node: Option<NodeId>) -> Option<NodeId> {
        use std::ops::Bound::{Excluded, Unbounded};
        let nodes = self.nodes.read();
        if let Some(node) = node
            && let Some((next, _)) = nodes.range((Excluded(node), Unbounded)).next()
        {
            return Some(*next);
        }
        nodes.keys().next().copied()
    }

    /// Sends a message to a process on any node.
    pub fn to_process(&self, to: ProcessId, frame: NodeToWorker) {
        if to.node == self.node && to.is_manager() {
            if let Some(handler) = self.manager.get() {
                handler(frame);
            }
            return;
        }
        let mut bytes_max = frame.queued_bytes_max();
        let mut is_of_worker = false;
        match &frame {
            // A notice of dropped lines is never dropped itself.
            NodeToWorker::Output(output) if output.worker.is_manager() => bytes_max = usize::MAX,
            NodeToWorker::Output(_) => is_of_worker = true,
            NodeToWorker::LogsFlushed { .. } => self.end_gap(to),
            _ => {}
        }
        if to.node == self.node {
            let sender = self.processes.read().get(&to.worker).cloned();
            let sent = sender.map(|sender| sender.send_within(bytes_max, &frame));
            match sent {
                Some(Ok(())) if is_of_worker => self.end_gap(to),
                Some(Ok(())) => {}
                Some(Err(error)) => self.on_refused(to, frame, error),
                None => {
                    let reason = "it has ended".to_owned();
                    self.on_unreachable(to, &frame, NodeToWorker::ProcessDied { process: to, reason });
                }
            }
            return;
        }
        let is_broadcast = matches!(frame, NodeToWorker::LogsFlushed { .. });
        let mut sender = self.sender_to(to.node, is_broadcast);
        if let NodeToWorker::Relay { from, is_refusable: true, .. } = &frame
            && (sender.is_none() || self.losses.read().blocks(from.worker, to.node))
        {
            self.losses.write().on_notice(from.worker, to.node);
            // Without a sender, the `match` below drops the message and sends the notice.
            sender = None;
        }
        let frame = NodeToNode::ForProcess { to, frame: Box::new(frame) };
        let sent = sender.map(|sender| sender.send_within(bytes_max, &frame));
        // The pattern always matches. It takes the message back out of its envelope.
        let NodeToNode::ForProcess { frame, .. } = frame else { return };
        match sent {
            Some(Ok(())) if is_of_worker => self.end_gap(to),
            Some(Ok(())) => {}
            Some(Err(error)) => self.on_refused(to, *frame, error),
            None => {
                let reason = "its node is not connected".to_owned();
                self.on_unreachable(to, &frame, NodeToWorker::NodeDied { node: to.node, reason });
            }
        }
    }

    /// There is no room for a message. A task or call is returned to its sender.
    fn on_refused(&self, to: ProcessId, frame: NodeToWorker, error: SendError) {
        match frame {
            NodeToWorker::Relay { from, body, is_refusable: true } => {
                self.to_process(from, NodeToWorker::NotRelayed { to, body });
            }
            NodeToWorker::Output(output) if !output.worker.is_manager() => {
                self.on_dropped(to, output.text.split('\n').count());
            }
            _ => tracing::warn!(%to, %error, "cannot send a message"),
        }
    }

    /// Counts dropped lines of output. They are reported each time that their number has doubled, so a long gap needs few notices.
    fn on_dropped(&self, driver: ProcessId, lines: usize) {
        let mut all = self.dropped_lines.lock();
        let dropped = all.entry(driver).or_default();
        dropped.unreported += lines;
        if dropped.unreported < dropped.reported {
            return;
        }
        let lines = std::mem::take(&mut dropped.unreported);
        dropped.reported += lines;
        drop(all);
        self.report_dropped(driver, lines);
    }

    /// Reports the rest of the dropped lines, since the driver reads again, or is about to exit.
    fn end_gap(&self, driver: ProcessId) {
        let Some(dropped) = self.dropped_lines.lock().remove(&driver) else { return };
        if dropped.unreported > 0 {
            self.report_dropped(driver, dropped.unreported);
        }
    }

    /// The notice is a line of output from the node itself.
    fn report_dropped(&self, driver: ProcessId, lines: usize) {
        let text =
            format!("{lines} lines of worker output were dropped: this process did not receive them fast enough");
        let notice = WorkerOutput { worker: ProcessId::manager(self.node), name: None, stderr: true, text };
        self.to_process(driver, NodeToWorker::Output(Box::new(notice)));
    }

    /// The receiver has ended. The sender of a relayed message gets `notice`. A node that reads the receiver's objects gets an error.
    fn on_unreachable(&self, to: ProcessId, frame: &NodeToWorker, notice: NodeToWorker) {
        match frame {
            NodeToWorker::Relay { from, .. } => self.to_process(*from, notice),
            NodeToWorker::Segment { from, session, segment } if segment != RESET => {
                self.to_process(*from, NodeToWorker::Segment { from: to, session: *session, segment: RESET.into() });
            }
            NodeToWorker::Object(ObjectUpdate::Locate { stored, to: reader, .. }) => {
                let from = Err("its owner has ended".to_owned());
                self.to_node(*reader, &NodeToNode::Object(ObjectMessage::Source { stored: *stored, from }));
            }
            _ => tracing::debug!(%to, "dropped a message for a process that has ended"),
        }
    }

    /// Sends a message to another node, if it is connected.
    pub fn to_node(&self, to: NodeId, frame: &NodeToNode) {
        let Some(sender) = self.sender_to(to, frame.is_broadcast()) else {
            tracing::debug!(%to, "dropped a message for a node that is not connected");
            return;
        };
        if let Err(error) = sender.send(frame) {
            tracing::warn!(%to, %error, "cannot send a message");
        }
    }

    /// Sends a message to every process of this node.
    pub fn to_all_processes(&self, frame: &NodeToWorker) {
        for sender in self.processes.read().values() {
            let _ = sender.send(frame);
        }
    }

    /// Sends a message to every other node.
    pub fn to_all_nodes(&self, frame: &NodeToNode) {
        for node in self.nodes() {
            self.to_node(node, frame);
        }
    }

    /// Reports the end of a process to the nodes that may depend on it.
    pub(super) fn report_end(&self, process: ProcessId, reason: String) {
        let end = NodeToNode::ProcessDied { process, reason };
        let mut unused = self.unused.lock();
        for (node, sender) in self.nodes.read().iter() {
            if !unused.nodes.contains_key(node) {
                let _ = sender.send(&end);
            }
        }
        if unused.ends.len() == ENDS_MAX {
            unused.ends.pop_front();
        }
        unused.ends.push_back(end);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use actinic_actors_wire::protocol::StoredId;

    fn process(node: u128, worker: u32) -> ProcessId {
        ProcessId { node: NodeId(node), worker: WorkerId(worker) }
    }

    #[test]
    fn a_request_to_an_owner_that_has_ended_is_answered() {
        let router = Router::new(NodeId(1));
        let reader = FrameSender::new();
        router.add_node(NodeId(2), reader.clone());
        let stored = StoredId { node: NodeId(1), serial: 1 };
        let locate = ObjectUpdate::Locate { stored, to: NodeId(2), failed: None, near: vec![] };
        router.to_process(process(1, 9), NodeToWorker::Object(locate));
        assert!(reader.waiting_bytes() > 0);
    }

    #[test]
    fn ends_of_processes_wait_for_the_first_use_of_a_session() {
        let router = Router::new(NodeId(1));
        let sender = FrameSender::new();
        let mut first_use = router.mark_unused(NodeId(2));
        router.add_node(NodeId(2), sender.clone());
        router.report_end(process(1, 1), String::new());
        assert_eq!(sender.waiting_bytes(), 0);
        assert_eq!(first_use.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        router.to_all_nodes(&NodeToNode::DetachedActorsChanged);
        assert_eq!(first_use.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        let bytes_of = |action: &dyn Fn()| {
            let before = sender.waiting_bytes();
            action();
            sender.waiting_bytes() - before
        };
        assert_eq!(bytes_of(&|| router.report_end(process(1, 2), String::new())), 0, "a broadcast is no use");
        let bytes_at_first_use = bytes_of(&|| {
            router.use_node(NodeId(2));
        });
        let bytes_of_one_end = bytes_of(&|| router.report_end(process(1, 3), String::new()));
        assert!(bytes_of_one_end > 0);
        assert!(bytes_at_first_use > 2 * bytes_of_one_end);
    }

    #[test]
    fn a_full_queue_returns_work_and_accepts_answers() {
        let router = Router::new(NodeId(1));
        let sender = FrameSender::new();
        let other_node = FrameSender::new();
        router.add_process(WorkerId(1), sender.clone());
        router.add_node(NodeId(2), other_node.clone());
        let body = Bytes::from(vec![0; 30 << 20]);
        let relay = |is_refusable| {
            let relayed = NodeToWorker::Relay { from: process(1, 1), body: body.clone(), is_refusable };
            router.to_process(process(2, 1), relayed);
            let forwarded = other_node.waiting_bytes() / body.len();
            let returned = sender.waiting_bytes() / body.len();
            (forwarded, returned)
        };
        for sent in 1..=9 {
            assert_eq!(relay(true), (sent, 0));
        }
        assert_eq!(relay(true), (9, 1), "the sender gets the message back");
        assert_eq!(relay(false), (10, 1));
    }
}
