//! Decides when the messages in flight to a process of another node are lost. This module does no I/O.
//!
//! A connection ends either because its process has ended, or because its session has ended while both processes live. The node
//! reports which. In both cases the messages in flight are lost, but the end of a process must not be handled twice. So after the end
//! of a connection, the core waits for the node's report, for [`GONE_MS_MAX`]. After that time the process counts as alive.
//!
//! The two ends may notice a cut seconds apart. Therefore each connection has an id. A process that has given up connections sends
//! their ids before anything else: in the handshake of a new connection, or through the nodes. A process that connects again is
//! alive, and its messages are answered over the new connection.
//!
//! Invariants:
//!
//! - The core never reports lost messages for a process that has ended.
//! - The end of one connection ends all connections between the two processes. The other end may have given up any of them, and
//!   would not wait for answers to what it had sent over that connection.
//! - There is no connection to a process as long as it is unknown whether that process is alive.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{ConnectionId, ProcessId};
use actinic_gcs::{Millis, NodeId};

/// How long to wait, after a connection has ended, for the node's report that its process has ended, in milliseconds.
pub const GONE_MS_MAX: u64 = 2_000;
/// Time without connection attempts to the workers of an unreachable node, in milliseconds.
pub const UNREACHABLE_MS: u64 = 60_000;
/// Limit of the closed connections that are reported to a process. The latest ones are kept.
pub const GIVEN_UP_MAX: usize = 16;

#[derive(Debug, PartialEq, Eq)]
pub enum ConnectionEnd<L> {
    /// The end of the connection, or of the process, was handled before.
    Known,
    /// The connection did not go to another node, or the process has ended.
    NotOurs,
    /// Close these connections, and call [`RemoteConnectionsCore::due`] after [`GONE_MS_MAX`].
    First(Vec<L>),
}

/// `L` is a handle to a connection.
#[derive(Debug)]
pub struct RemoteConnectionsCore<L> {
    connections: SortedMap<ProcessId, Vec<(ConnectionId, L)>>,
    /// The deadline for the node's report, for each process whose connections have ended. Such a process may have ended too.
    doubtful: SortedMap<ProcessId, Millis>,
    closed_connections: SortedMap<ProcessId, Vec<ConnectionId>>,
    /// For each unreachable node, the time at which one of its workers did not answer.
    unreachable: SortedMap<NodeId, Millis>,
    /// The number of connection attempts so far.
    attempts: u32,
}

impl<L> Default for RemoteConnectionsCore<L> {
    fn default() -> Self {
        Self {
            connections: SortedMap::new(),
            doubtful: SortedMap::new(),
            closed_connections: SortedMap::new(),
            unreachable: SortedMap::new(),
            attempts: 0,
        }
    }
}

impl<L> RemoteConnectionsCore<L> {
    /// A connection attempt begins. Returns its number, and the closed connections to report in the handshake.
    pub fn on_call(&mut self, process: ProcessId) -> (u32, Vec<ConnectionId>) {
        self.attempts += 1;
        (self.attempts, self.closed_connections(process))
    }

    /// A worker of the node did not answer.
    pub fn on_unreachable(&mut self, now: Millis, node: NodeId) {
        self.unreachable.insert(node, now);
    }

    /// Whether the nodes must relay the messages to new workers of this node. After [`UNREACHABLE_MS`] another attempt is made, since
    /// the worker may only have been overloaded.
    #[must_use]
    pub fn is_unreachable(&self, now: Millis, node: NodeId) -> bool {
        self.unreachable.get(&node).is_some_and(|since| now.0 < since.0 + UNREACHABLE_MS)
    }

    /// A connection was opened. Returns true if earlier connections had ended and it was not known whether the process is alive.
    /// Then messages in flight are lost, as for a process that is [due](RemoteConnectionsCore::due).
    #[must_use]
    pub fn on_connection(&mut self, process: ProcessId, name: ConnectionId, peer: L) -> bool {
        self.connections.entry(process).or_default().push((name, peer));
        self.doubtful.remove(&process).is_some()
    }

    /// The other process has closed these connections. Returns those to close here; `None` if nothing new is lost.
    #[must_use]
    pub fn on_given_up(&mut self, process: ProcessId, names: &[ConnectionId]) -> Option<Vec<L>> {
        let connections = self.connections.remove(&process).unwrap_or_default();
        let (gone, kept): (Vec<_>, Vec<_>) = connections.into_iter().partition(|(name, _)| names.contains(name));
        if !kept.is_empty() {
            self.connections.insert(process, kept);
        }
        let was_doubtful = self.doubtful.remove(&process).is_some();
        let is_new_loss = was_doubtful || !gone.is_empty();
        let to_close = self.give_up(process, gone);
        if is_new_loss {
            Some(to_close)
        } else {
            None
        }
    }

    /// A connection has ended. `is_its_handle` is true for the handle of that connection.
    pub fn on_ended(
        &mut self,
        now: Millis,
        process: ProcessId,
        is_its_handle: impl Fn(&L) -> bool,
    ) -> ConnectionEnd<L> {
        let is_still_listed = self.connections(process).any(is_its_handle);
        if is_still_listed {
            let connections = self.connections.remove(&process).unwrap_or_default();
            self.doubtful.entry(process).or_insert(Millis(now.0 + GONE_MS_MAX));
            return ConnectionEnd::First(self.give_up(process, connections));
        }
        let is_known = self.doubtful.contains_key(&process) || self.connections.contains_key(&process);
        if is_known {
            ConnectionEnd::Known
        } else {
            ConnectionEnd::NotOurs
        }
    }

    /// Records the connections as closed, and returns their handles.
    fn give_up(&mut self, process: ProcessId, connections: Vec<(ConnectionId, L)>) -> Vec<L> {
        let (names, handles): (Vec<_>, Vec<_>) = connections.into_iter().unzip();
        if !names.is_empty() {
            let closed = self.closed_connections.entry(process).or_default();
            closed.extend(names);
            let excess = closed.len().saturating_sub(GIVEN_UP_MAX);
            closed.drain(..excess);
        }
        handles
    }

    /// The closed connections to a process.
    #[must_use]
    pub fn closed_connections(&self, process: ProcessId) -> Vec<ConnectionId> {
        self.closed_connections.get(&process).cloned().unwrap_or_default()
    }

    /// A process has ended.
    pub fn on_process_died(&mut self, process: ProcessId) {
        self.connections.remove(&process);
        self.doubtful.remove(&process);
        self.closed_connections.remove(&process);
    }

    /// A node was lost, and with it all its processes.
    pub fn on_node_died(&mut self, node: NodeId) {
        self.connections.retain(|process, _| process.node != node);
        self.doubtful.retain(|process, _| process.node != node);
        self.closed_connections.retain(|process, _| process.node != node);
        self.unreachable.remove(&node);
    }

    /// Takes the processes whose deadline has passed without a report of the node. They count as alive, with their messages in flight lost.
    pub fn due(&mut self, now: Millis) -> Vec<ProcessId> {
        let due = self.doubtful.iter().filter(|(_, until)| **until <= now).map(|(process, _)| *process).collect();
        self.doubtful.retain(|_, until| *until > now);
        due
    }

    /// The open connections to a process.
    pub fn connections(&self, process: ProcessId) -> impl Iterator<Item = &L> {
        self.connections.get(&process).into_iter().flatten().map(|(_, peer)| peer)
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::WorkerId;

    use super::*;

    const OTHER: ProcessId = ProcessId { node: NodeId(2), worker: WorkerId(7) };
    const LATER: Millis = Millis(GONE_MS_MAX);

    fn name(number: u32) -> ConnectionId {
        ConnectionId { caller: OTHER, number }
    }

    /// Adds a connection that the other process has opened. Returns whether messages in flight are lost.
    fn connect_reports_loss(core: &mut RemoteConnectionsCore<char>, peer: char) -> bool {
        core.on_connection(OTHER, name(peer.into()), peer)
    }

    fn end_connection(core: &mut RemoteConnectionsCore<char>, at: u64, peer: char) -> ConnectionEnd<char> {
        core.on_ended(Millis(at), OTHER, |other| *other == peer)
    }

    #[test]
    fn a_node_counts_as_unreachable_for_a_limited_time() {
        let mut core = RemoteConnectionsCore::<char>::default();
        core.on_unreachable(Millis(5), OTHER.node);
        assert!(core.is_unreachable(Millis(5), OTHER.node));
        assert!(core.is_unreachable(Millis(4 + UNREACHABLE_MS), OTHER.node));
        assert!(!core.is_unreachable(Millis(5 + UNREACHABLE_MS), OTHER.node));
        core.on_node_died(OTHER.node);
        assert!(!core.is_unreachable(Millis(5), OTHER.node));
    }

    #[test]
    fn a_lost_connection_closes_the_others_and_is_reported_once() {
        let mut core = RemoteConnectionsCore::default();
        assert!(!connect_reports_loss(&mut core, 'a'));
        assert!(!connect_reports_loss(&mut core, 'b'));
        assert_eq!(end_connection(&mut core, 0, 'a'), ConnectionEnd::First(vec!['a', 'b']));
        assert_eq!(end_connection(&mut core, 1, 'b'), ConnectionEnd::Known, "it was closed already");
        assert_eq!(core.due(Millis(GONE_MS_MAX - 1)), []);
        assert_eq!(core.due(LATER), [OTHER]);
        assert_eq!(core.due(LATER), []);
    }

    #[test]
    fn an_ended_process_is_not_reported_as_lost() {
        let mut core = RemoteConnectionsCore::default();
        assert!(!connect_reports_loss(&mut core, 'a'));
        assert_eq!(end_connection(&mut core, 0, 'a'), ConnectionEnd::First(vec!['a']));
        core.on_process_died(OTHER);
        assert_eq!(core.due(LATER), []);
        assert_eq!(end_connection(&mut core, GONE_MS_MAX, 'a'), ConnectionEnd::NotOurs);
        assert_eq!(core.closed_connections(OTHER), []);
    }

    #[test]
    fn each_disconnection_restarts_the_time_limit() {
        let mut core = RemoteConnectionsCore::default();
        assert!(!connect_reports_loss(&mut core, 'a'));
        assert_eq!(end_connection(&mut core, 0, 'a'), ConnectionEnd::First(vec!['a']));
        core.on_process_died(OTHER);
        assert!(!connect_reports_loss(&mut core, 'b'));
        assert_eq!(end_connection(&mut core, 1_500, 'b'), ConnectionEnd::First(vec!['b']));
        assert_eq!(core.due(LATER), [], "the time counts from the second end");
        assert_eq!(core.due(Millis(1_500 + GONE_MS_MAX)), [OTHER]);
    }

    #[test]
    fn a_new_connection_replaces_a_lost_one_at_once() {
        let mut core = RemoteConnectionsCore::default();
        assert!(!connect_reports_loss(&mut core, 'a'));
        assert_eq!(end_connection(&mut core, 0, 'a'), ConnectionEnd::First(vec!['a']));
        assert!(connect_reports_loss(&mut core, 'b'), "the first connection is replaced");
        assert!(core.connections(OTHER).eq(&['b']));
        assert_eq!(core.due(LATER), []);
        assert_eq!(end_connection(&mut core, 1, 'a'), ConnectionEnd::Known, "the first connection ends late");
        assert_eq!(end_connection(&mut core, GONE_MS_MAX, 'b'), ConnectionEnd::First(vec!['b']));
    }

    #[test]
    fn connections_closed_by_the_peer_are_lost_and_others_stay() {
        let mut core = RemoteConnectionsCore::default();
        assert!(!connect_reports_loss(&mut core, 'a'));
        assert!(!connect_reports_loss(&mut core, 'b'));
        assert_eq!(core.on_given_up(OTHER, &[name('a'.into())]), Some(vec!['a']));
        assert_eq!(core.on_given_up(OTHER, &[name('a'.into())]), None, "it is known");
        assert!(core.connections(OTHER).eq(&['b']));
        assert_eq!(end_connection(&mut core, 0, 'a'), ConnectionEnd::Known);
        assert_eq!(core.closed_connections(OTHER), [name('a'.into())]);
    }

    #[test]
    fn a_message_from_a_process_shows_that_it_lives() {
        let mut core = RemoteConnectionsCore::default();
        assert!(!connect_reports_loss(&mut core, 'a'));
        assert_eq!(end_connection(&mut core, 0, 'a'), ConnectionEnd::First(vec!['a']));
        assert_eq!(core.on_given_up(OTHER, &[]), Some(Vec::new()));
        assert_eq!(core.due(LATER), []);
    }

    #[test]
    fn ids_of_closed_connections_are_bounded() {
        let mut core = RemoteConnectionsCore::default();
        for number in 0..100_u8 {
            let _ = connect_reports_loss(&mut core, char::from(number));
            let _ = end_connection(&mut core, 0, char::from(number));
        }
        assert_eq!(core.closed_connections(OTHER).len(), GIVEN_UP_MAX);
        assert_eq!(core.closed_connections(OTHER).last(), Some(&name(99)));
        core.on_node_died(OTHER.node);
        assert_eq!(core.closed_connections(OTHER), []);
    }
}
