//! Chooses a source for each node that fetches the executable of a driver on this node.
//!
//! Each copy serves [`FETCHES_PER_COPY`] nodes at a time, and a node that has fetched the executable serves further nodes. So the number
//! of copies grows exponentially.
//!
//! Invariants:
//! - A node waits only while no source is free.
//! - A source is only a hint. If it fails, the fetching node turns to others.
//! - An executable is listed only while a node fetches it, so no list names copies that were deleted long ago.

use std::collections::VecDeque;

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{ExecutableHash, SpreadMessage};
use actinic_gcs::NodeId;

use super::WorkerPoolEffect;

const FETCHES_PER_COPY: usize = 2;

#[derive(Default)]
struct Tree {
    /// The free sources. A node appears once for each further fetch that it can serve.
    free: VecDeque<NodeId>,
    waiting: VecDeque<NodeId>,
    /// The source of each node that fetches.
    sources: SortedMap<NodeId, NodeId>,
}

#[derive(Default)]
pub(super) struct Spread(SortedMap<ExecutableHash, Tree>);

impl Spread {
    pub(super) fn on_wanted(
        &mut self,
        exe: ExecutableHash,
        fetcher: NodeId,
        this_node: NodeId,
        effects: &mut Vec<WorkerPoolEffect>,
    ) {
        let new = || Tree { free: [this_node; FETCHES_PER_COPY].into(), ..Tree::default() };
        let tree = self.0.entry(exe).or_insert_with(new);
        tree.waiting.push_back(fetcher);
        self.assign(effects);
    }

    pub(super) fn on_ended(
        &mut self,
        exe: ExecutableHash,
        fetcher: NodeId,
        has_copy: bool,
        effects: &mut Vec<WorkerPoolEffect>,
    ) {
        let Some(tree) = self.0.get_mut(&exe) else { return };
        tree.remove(fetcher);
        if has_copy {
            tree.free.extend([fetcher; FETCHES_PER_COPY]);
        }
        self.assign(effects);
    }

    pub(super) fn on_node_disconnected(&mut self, node: NodeId, effects: &mut Vec<WorkerPoolEffect>) {
        for tree in self.0.values_mut() {
            tree.remove(node);
            tree.free.retain(|source| *source != node);
            tree.sources.retain(|_, source| *source != node);
        }
        self.assign(effects);
    }

    /// Gives the free sources to the waiting nodes, and forgets the executables that no node fetches.
    fn assign(&mut self, effects: &mut Vec<WorkerPoolEffect>) {
        for (exe, tree) in &mut self.0 {
            let count = tree.free.len().min(tree.waiting.len());
            for (node, source) in tree.waiting.drain(..count).zip(tree.free.drain(..count)) {
                tree.sources.insert(node, source);
                effects.push(WorkerPoolEffect::Spread(node, *exe, SpreadMessage::Source(source)));
            }
        }
        self.0.retain(|_, tree| !tree.sources.is_empty());
    }
}

impl Tree {
    /// Ends the fetch or the wait of `node`. Its source becomes free.
    fn remove(&mut self, node: NodeId) {
        match self.sources.remove(&node) {
            Some(source) => self.free.push_front(source),
            None => self.waiting.retain(|waiting| *waiting != node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXE: ExecutableHash = ExecutableHash([0; 32]);

    /// The pairs of a node and its source.
    fn assigned(event: impl FnOnce(&mut Vec<WorkerPoolEffect>)) -> Vec<(u128, u128)> {
        let mut effects = Vec::new();
        event(&mut effects);
        let pair = |effect| match effect {
            WorkerPoolEffect::Spread(node, _, SpreadMessage::Source(source)) => (node.0, source.0),
            other => panic!("{other:?}"),
        };
        effects.into_iter().map(pair).collect()
    }

    #[test]
    fn complete_copies_serve_others_and_lost_nodes_block_none() {
        let mut spread = Spread::default();
        let first = assigned(|effects| {
            for node in 1..=8 {
                spread.on_wanted(EXE, NodeId(node), NodeId(0), effects);
            }
        });
        assert_eq!(first, [(1, 0), (2, 0)]);
        assert_eq!(assigned(|effects| spread.on_ended(EXE, NodeId(1), true, effects)), [(3, 0), (4, 1), (5, 1)]);
        assert_eq!(assigned(|effects| spread.on_node_disconnected(NodeId(2), effects)), [(6, 0)]);
        assert_eq!(assigned(|effects| spread.on_node_disconnected(NodeId(1), effects)), []);
        assert_eq!(assigned(|effects| spread.on_ended(EXE, NodeId(7), false, effects)), []);
        assert_eq!(assigned(|effects| spread.on_ended(EXE, NodeId(4), true, effects)), [(8, 4)]);
        assigned(|effects| {
            for node in [3, 5, 6, 8] {
                spread.on_ended(EXE, NodeId(node), true, effects);
            }
        });
        assert!(spread.0.is_empty());
    }
}
