//! Moves bundles away from drained nodes.
//!
//! A bundle on a drained node counts as missing, but stays there until another node has reserved it. So a group without room elsewhere
//! keeps working. The former node frees the bundle when the bundle's tasks have ended and its actors have moved.
//!
//! Invariant: an attempt either places lost bundles or moves bundles from drained nodes, never both. Lost bundles come first.

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::{Millis, NodeId, PlacementGroupId};

use super::{abort, release, Group, PlacementGroupCore, PlacementGroupEffect};

impl Group {
    /// The indices of the bundles that need a node.
    pub(super) fn missing(&self) -> SortedSet<usize> {
        if self.is_placed() {
            self.leaving.clone()
        } else {
            (0..self.at.len()).filter(|index| self.at[*index].is_none()).collect()
        }
    }

    /// The nodes of the bundles that are not missing, with repetitions.
    pub(super) fn staying(&self) -> Vec<NodeId> {
        let missing = self.missing();
        self.at.iter().enumerate().filter(|(index, _)| !missing.contains(index)).filter_map(|(_, at)| *at).collect()
    }

    /// Whether each bundle is on a node that is not drained.
    pub(super) fn is_settled(&self) -> bool {
        self.is_placed() && self.leaving.is_empty()
    }

    /// Updates which bundles are on drained nodes. Returns whether that has changed.
    pub(super) fn find_leaving(&mut self, draining: &SortedSet<NodeId>) -> bool {
        let is_leaving = |index: &usize| self.at[*index].is_some_and(|node| draining.contains(&node));
        let leaving: SortedSet<usize> = (0..self.at.len()).filter(is_leaving).collect();
        let has_changed = leaving != self.leaving;
        self.leaving = leaving;
        has_changed
    }
}

impl PlacementGroupCore {
    /// The drain of a node begins or is cancelled. `node` may be this node.
    pub fn on_draining(&mut self, node: NodeId, is_draining: bool, effects: &mut Vec<PlacementGroupEffect>) {
        if is_draining {
            self.draining.insert(node);
        } else {
            self.draining.remove(&node);
        }
        for (id, group) in &mut self.groups {
            let has_changed = group.find_leaving(&self.draining);
            if has_changed && group.is_placed() {
                abort(*id, group, effects);
                group.next = Millis(0);
                group.refusals = 0;
                group.refused_by = None;
            }
        }
    }

    /// A text for users about each group that would end with this node.
    #[must_use]
    pub fn managed(&self) -> Vec<String> {
        let attached = self.groups.iter().filter(|(_, group)| !group.is_detached);
        attached
            .map(|(id, group)| {
                format!("placement group {id} would end with its creator, process {}", group.asker.process)
            })
            .collect()
    }
}

/// Records a move and releases the `former` places of the bundles, after other nodes have reserved the bundles.
pub(super) fn leave(
    id: PlacementGroupId,
    former: Vec<(usize, NodeId)>,
    nodes: Vec<NodeId>,
    effects: &mut Vec<PlacementGroupEffect>,
) {
    // The group's creator may have ended, so this node writes the row.
    if let Some(&(_, from)) = former.first() {
        effects.push(PlacementGroupEffect::RecordMove { group: id, from, nodes });
    }
    release(id, former.into_iter(), effects);
}
