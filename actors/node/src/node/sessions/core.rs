//! Decides which session a new connection between two nodes belongs to. This module does no I/O.
//!
//! Both nodes count the sessions between them that have ended. The connecting node states its count in the handshake. So a repeated
//! attempt names the same session, whether or not the other node has seen the first attempt.
//!
//! Invariants:
//!
//! - Two nodes have at most one session. The next session opens only after the end of the previous session was handled.
//! - A session that has ended is never resumed, and a dead node gets no further session.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::NodeId;

/// What to do with a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionUse {
    Open,
    Resume,
    /// The connection's session has ended here: send a reset.
    Reset,
    /// The other node has ended the open session: end it here, too, and close the connection. The caller connects again.
    EndFormer,
}

#[derive(Clone, Copy, Debug, Default)]
struct SessionCount {
    ended: u64,
    is_open: bool,
    is_dead: bool,
}

#[derive(Debug, Default)]
pub(super) struct NodeSessionsCore {
    nodes: SortedMap<NodeId, SessionCount>,
}

impl NodeSessionsCore {
    /// The handshake of a connection has succeeded, in either direction.
    pub(super) fn on_connection(&mut self, node: NodeId, number: u64) -> ConnectionUse {
        let count = self.nodes.entry(node).or_default();
        if count.is_dead || number < count.ended {
            return ConnectionUse::Reset;
        }
        if count.is_open && number == count.ended {
            return ConnectionUse::Resume;
        }
        if count.is_open {
            return ConnectionUse::EndFormer;
        }
        // Sessions are numbered from 0, so the number of this session is also the count of those that have ended.
        count.ended = number;
        count.is_open = true;
        ConnectionUse::Open
    }

    pub(super) fn on_ended(&mut self, node: NodeId) {
        let count = self.nodes.entry(node).or_default();
        count.ended = count.ended.saturating_add(1);
        count.is_open = false;
    }

    pub(super) fn on_declared_dead(&mut self, node: NodeId) {
        self.nodes.entry(node).or_default().is_dead = true;
    }

    /// The number of the open or the next session.
    pub(super) fn number(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |count| count.ended)
    }

    /// Whether the last session with `node` has ended, or the node was declared dead. False for a new node that has not connected yet.
    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|count| !count.is_open)
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionUse::*, *};

    const OTHER: NodeId = NodeId(2);

    #[test]
    fn a_session_is_resumed_until_either_node_has_ended_it() {
        let mut core = NodeSessionsCore::default();
        assert!(!core.is_lost(OTHER));
        assert_eq!([0, 0, 1].map(|number| core.on_connection(OTHER, number)), [Open, Resume, EndFormer]);
        core.on_ended(OTHER);
        assert!(core.is_lost(OTHER));
        assert_eq!([0, 2, 1, 2].map(|number| core.on_connection(OTHER, number)), [Reset, Open, Reset, Resume]);
        assert!(!core.is_lost(OTHER));
    }

    #[test]
    fn a_dead_node_gets_no_session() {
        let mut core = NodeSessionsCore::default();
        core.on_declared_dead(OTHER);
        assert_eq!(core.on_connection(OTHER, core.number(OTHER)), Reset);
        assert!(core.is_lost(OTHER));
    }
}
