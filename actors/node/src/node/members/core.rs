//! The list of nodes, from complete listings and from single changes.
//!
//! All nodes are listed once. After that, a subscription delivers each change, so the traffic grows with the number of nodes, not
//! with its square. The nodes are listed again if changes were missed, and after [`list_interval_ms`] as a precaution.
//!
//! A node joins once and dies once. So listings and changes can arrive in any order: the state "dead" is always newer than "alive".
//!
//! Invariant: a node that is known to be dead never counts as alive again.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{spec::NodeInfo, Millis, NodeId};

use crate::node::topology::list_interval_ms;

#[derive(Debug, Default)]
pub(crate) struct NodeList {
    alive: SortedMap<NodeId, NodeInfo>,
    dead: SortedSet<NodeId>,
    /// Time of the last listing, and the number of missed changes at that time.
    listed: Option<(Millis, u64)>,
}

impl NodeList {
    /// Whether to list all nodes; `missed` is the total number of missed changes.
    pub(crate) fn is_list_due(&self, now: Millis, missed: u64) -> bool {
        let Some((listed_at, missed_before)) = self.listed else { return true };
        missed != missed_before || now.0 >= listed_at.0 + list_interval_ms(self.alive.len())
    }

    /// Applies a listing that was requested at `asked`. Returns whether anything has changed.
    pub(crate) fn on_list(&mut self, asked: Millis, missed: u64, nodes: Vec<NodeInfo>) -> bool {
        self.listed = Some((asked, missed));
        let mut changed = false;
        for info in nodes {
            let is_news = self.on_node(info);
            changed |= is_news;
        }
        changed
    }

    /// Applies the state of one node. Returns whether anything has changed.
    pub(crate) fn on_node(&mut self, info: NodeInfo) -> bool {
        let node = info.spec.id;
        if !info.is_alive() {
            let was_alive = self.alive.remove(&node).is_some();
            let is_newly_dead = self.dead.insert(node);
            return was_alive || is_newly_dead;
        }
        if self.dead.contains(&node) {
            return false;
        }
        let previous = self.alive.insert(node, info);
        previous.is_none()
    }

    /// Nodes that were declared dead.
    pub(crate) fn dead(&self) -> &SortedSet<NodeId> {
        &self.dead
    }

    /// Nodes that are alive.
    pub(crate) fn alive(&self) -> Vec<NodeInfo> {
        self.alive.values().cloned().collect()
    }
}

/// Orders the silent nodes for checking; `silent` must be sorted by id. The order begins after the node that was checked `last`, since
/// there may not be enough time for all nodes.
pub(crate) fn in_turn(mut silent: Vec<&NodeInfo>, last: Option<NodeId>) -> Vec<&NodeInfo> {
    let next_in_turn = match last {
        Some(last) => silent.partition_point(|info| info.spec.id <= last),
        None => 0,
    };
    silent.rotate_left(next_in_turn);
    silent
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{
        spec::{NodeDeath, NodeSpec, NodeState},
        ResourceSet,
    };
    use proptest::prelude::*;

    use super::*;

    const LIST_AGAIN_MS: u64 = 30_000;

    fn alive(number: u128) -> NodeInfo {
        let spec = NodeSpec {
            id: NodeId(number),
            address: String::new(),
            hostname: String::new(),
            head: false,
            resources: ResourceSet::new(),
            labels: Default::default(),
            object_store_bytes: 0,
            shared_memory: None,
        };
        NodeInfo { spec, registered_at: Millis(0), state: NodeState::Alive }
    }

    fn dead(number: u128) -> NodeInfo {
        NodeInfo { state: NodeState::Dead { at: Millis(1), cause: NodeDeath::Left }, ..alive(number) }
    }

    #[test]
    fn the_node_list_is_read_once_and_after_missed_changes() {
        let mut node_list = NodeList::default();
        assert!(node_list.is_list_due(Millis(0), 0));
        assert!(node_list.on_list(Millis(0), 0, vec![alive(1)]));
        assert!(!node_list.is_list_due(Millis(LIST_AGAIN_MS - 1), 0));
        assert!(node_list.is_list_due(Millis(1), 1), "missed");
        assert!(node_list.is_list_due(Millis(LIST_AGAIN_MS), 0));
        assert!(!node_list.on_list(Millis(LIST_AGAIN_MS), 1, vec![alive(1)]), "nothing has changed");
        assert!(!node_list.is_list_due(Millis(LIST_AGAIN_MS + 1), 1));
    }

    #[test]
    fn a_list_older_than_a_change_revives_no_node() {
        let mut node_list = NodeList::default();
        assert!(node_list.on_node(alive(1)));
        assert!(node_list.on_node(dead(1)));
        assert!(!node_list.on_list(Millis(0), 0, vec![alive(1)]));
        assert!(node_list.alive().is_empty());
    }

    #[test]
    fn silent_nodes_are_checked_in_turn() {
        let nodes = [1, 4, 7].map(alive);
        let order = |last: Option<u128>| {
            let order = in_turn(nodes.iter().collect(), last.map(NodeId));
            order.iter().map(|info| info.spec.id.0).collect::<Vec<_>>()
        };
        assert_eq!(order(None), [1, 4, 7]);
        assert_eq!(order(Some(1)), [4, 7, 1]);
        assert_eq!(order(Some(5)), [7, 1, 4], "the last one has connected again");
        assert_eq!(order(Some(7)), [1, 4, 7]);
    }

    proptest! {
        // Guarantee on a cluster: Nodes are notified when another node joins or is declared dead, and do not poll. A dead node never
        // counts as alive again.
        // Also tested by `the_node_list_is_read_once_and_after_missed_changes`.
        #[test]
        fn lists_and_changes_give_the_same_in_any_order(changes in proptest::collection::vec((0..5_u128, any::<bool>()), 0..20)) {
            let alive_after = |changes: &mut dyn Iterator<Item = &(u128, bool)>| {
                let mut node_list = NodeList::default();
                for (node, is_alive) in changes {
                    node_list.on_node(if *is_alive { alive(*node) } else { dead(*node) });
                }
                node_list.alive()
            };
            prop_assert_eq!(alive_after(&mut changes.iter()), alive_after(&mut changes.iter().rev()));
        }
    }
}
